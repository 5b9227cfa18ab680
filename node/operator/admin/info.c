/* node/operator/admin/info.c: INFO, on the connection's worker. It sums the counters of all shards in
 * place, without pausing them, and then calls the functions that write the requested sections. */
#include "node/operator/admin/info.h"

#include <stdio.h>

#include "node/core/cluster_hooks.h"
#include "node/core/commands.h"
#include "shard/resp/fields.h"

/* ---- sums over the shards */

static void add_log(struct info_sums *t, const struct shard_log_stats *one)
{
    struct shard_log_stats *sum = &t->log;
    uint64_t last_sync_us = stat_get(&one->last_sync_us);
    if (stat_get(&one->is_on) == 0) return;
    sum->is_on = 1;
    sum->lsn += stat_get(&one->lsn);
    sum->durable_lsn += stat_get(&one->durable_lsn);
    sum->generation = stat_get(&one->generation);
    sum->frames += stat_get(&one->frames);
    sum->records += stat_get(&one->records);
    sum->bytes += stat_get(&one->bytes);
    sum->syncs += stat_get(&one->syncs);
    sum->segments += stat_get(&one->segments);
    sum->delayed_syncs += stat_get(&one->delayed_syncs);
    if (last_sync_us > sum->last_sync_us) sum->last_sync_us = last_sync_us;
    sum->refusing |= stat_get(&one->refusing);
}

static void sum_up(struct info_sums *t)
{
    struct worker *self = worker_self(); /* NULL if this thread is not a worker. */
    *t = (struct info_sums){.ops = 0};
    if (self != NULL && self->shard.journal != NULL)
        /* Publish this shard's WAL figures, so that they include this connection's writes. */
        shard_show_log(&self->shard);
    for (uint32_t i = 0; i < node.shards; i++) {
        const struct worker *w = node.workers[i];
        const struct shard_stats *s = &w->shard.stats;
        t->s.commands += stat_get(&s->commands);
        t->s.hits += stat_get(&s->hits);
        t->s.misses += stat_get(&s->misses);
        t->s.expired += stat_get(&s->expired);
        t->s.expired_fields += stat_get(&s->expired_fields);
        t->s.evicted += stat_get(&s->evicted);
        t->s.dirty += stat_get(&s->dirty);
        t->s.error_replies += stat_get(&s->error_replies);
        t->s.expire_cycle_us += stat_get(&s->expire_cycle_us);
        t->s.lazy_freed += stat_get(&s->lazy_freed);
        t->s.lazy_pending += stat_get(&s->lazy_pending);
        t->s.net_in_bytes += stat_get(&s->net_in_bytes);
        t->s.net_out_bytes += stat_get(&s->net_out_bytes);
        t->s.connections_received += stat_get(&s->connections_received);
        t->s.connections_rejected += stat_get(&s->connections_rejected);
        t->ops += stat_get(&w->ops.commands_per_s);
        t->in_per_s += stat_get(&w->ops.in_per_s);
        t->out_per_s += stat_get(&w->ops.out_per_s);
        t->connections += stat_get32(&w->conns_count);
        add_log(t, &w->shard.log_stats);
    }
}

/* ---- Selecting and writing the sections */

static const struct section {
    const char *section;
    bool by_default;
    info_lines *write;
} parts[] = {
#define X(section_, by_default_, part_)                                                            \
    {.section = #section_, .by_default = by_default_, .write = part_},
#include "node/operator/admin/sections.def"
#undef X
};

bool info_is_standalone(void)
{
    return worker_self() != NULL && one_address.is_standalone(worker_self()->running);
}

static bool wanted(const struct call *c, const struct section *p)
{
    if (c->argc == 1) return p->by_default;
    for (uint32_t i = 1; i < c->argc; i++) {
        if (bytes_is(c->argv[i], p->section) || bytes_is(c->argv[i], "all") ||
            bytes_is(c->argv[i], "everything"))
            return true;
        if (bytes_is(c->argv[i], "default") && p->by_default) return true;
    }
    return false;
}

/* The engines' sections are part of Modules, and each can also be asked for by its own name. */
static void write_named_engines(const struct call *c, struct info_writer *w,
                                const struct info_sums *t)
{
    if (wanted(c, &(struct section){.section = "Modules", .by_default = true})) return;
    struct buf all = {.tag = MEM_REPLY};
    engines_info(&(struct info_writer){.out = &all, .first = true}, t);
    bool is_wanted = false;
    for (struct bytes rest = buf_bytes(&all); rest.len > 0;) {
        struct bytes line = fields_cut(&rest, '\n'), name = line;
        if (fields_skip(&name, "# ")) {
            char section[64];
            (void)snprintf(section, sizeof section, "%.*s", (int)name.len, (const char *)name.data);
            is_wanted = wanted(c, &(struct section){.section = section});
            if (is_wanted) info_section(w, section);
        } else if (is_wanted && line.len > 0) {
            buf_addf(w->out, "%.*s\r\n", (int)line.len, (const char *)line.data);
        }
    }
    buf_free(&all);
}

/* This section is written only if it is named, because it takes all the others to find it. */
static void write_problems(const struct call *c, struct info_writer *w, const struct info_sums *t)
{
    uint32_t at = 1;
    while (at < c->argc && !bytes_is(c->argv[at], "problems"))
        at++;
    if (at == c->argc) return;
    struct buf all = {.tag = MEM_REPLY};
    for (size_t i = 0; i < COUNT_OF(parts); i++)
        if (parts[i].by_default) parts[i].write(&(struct info_writer){.out = &all}, t);
    info_section(w, "Problems");
    problems_info(w, &all);
    buf_free(&all);
}

static void run_info(struct call *c)
{
    struct buf text;
    struct info_sums t;
    buf_init(&text, MEM_REPLY);
    struct info_writer w = {.out = &text, .first = true};
    sum_up(&t);
    const char *section = "";
    for (size_t i = 0; i < COUNT_OF(parts); i++) {
        if (!wanted(c, &parts[i])) continue;
        if (strcmp(parts[i].section, section) != 0) info_section(&w, parts[i].section);
        section = parts[i].section;
        parts[i].write(&w, &t);
    }
    if (c->argc > 1) write_named_engines(c, &w, &t);
    write_problems(c, &w, &t);
    if (c->conn != NULL && (call_conn(c)->flags & CONN_SENTINEL_PORT) &&
        wanted(c, &(struct section){.section = "Sentinel", .by_default = true}))
        sentinel_port.info(call_conn(c), &w);
    size_t start = c->reply->out->len;
    reply_verbatim(c->reply, "txt", buf_bytes(&text));
    buf_free(&text);
    if (one_address.needs_shares(c) && one_address.searches_other_nodes(call_conn(c)->worker) &&
        wanted(c, &(struct section){.section = "Keyspace", .by_default = true}))
        one_address.add_shares(c, start, MERGE_KEYSPACE,
                               BYTES_LIT("*2\r\n$4\r\ninfo\r\n$8\r\nkeyspace\r\n"));
}

// clang-format off
static const struct cmd_spec rows[] = {
    {.name = "INFO", .run_conn = run_info, .arity = -1, .flags = CMD_LOADING | CMD_STALE, .acl = ACL_DANGEROUS, .group = "server", .since = "1.0.0", .complexity = "O(1)", .preset = PRESET_SESSION, .workspace = IN_WS_INFO, .script = IN_SCRIPT_RUNS,
     .summary = "Returns facts and statistics about the server.", .syntax = "[section [section ...]]", .tips = "nondeterministic_output request_policy:all_shards response_policy:special"},
};
// clang-format on

const struct cmd_table info_cmds = {.rows = rows, .count = COUNT_OF(rows)};
