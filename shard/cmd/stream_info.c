/* XINFO describes a stream, its groups and their consumers. */
#include "shard/cmd/cmd.h"
#include "shard/cmd/stream_args.h"

/* ---- Helpers for the replies. */

static void put_id(struct reply *r, const char *name, struct stream_id id)
{
    reply_bulk_text(r, name);
    stream_reply_id(r, id);
}

static void put_known(struct reply *r, const char *name, int64_t n)
{
    reply_bulk_text(r, name);
    if (n == STREAM_READ_UNKNOWN)
        reply_null(r);
    else
        reply_i64(r, n);
}

/* Replies with the fields that describe a group's read position. */
static void put_progress(struct reply *r, const struct stream *s, const struct stream_group *g)
{
    put_id(r, "last-delivered-id", g->last);
    put_known(r, "entries-read", g->read);
    put_known(r, "lag", stream_group_lag(s, g));
}

/* ---- STREAM */

#define HEAD_FACTS 13

/* Replies with the numbers of tracked producers and idempotency IDs. Expired IDs are not counted,
 * although they stay in memory until a later write frees them. */
static void put_tracked(struct reply *r, const struct stream_idmp *m, int64_t now_ms)
{
    uint64_t producers = 0, iids = m->tracked;
    for (uint64_t k = 0; k < m->producers.count; k++) {
        const struct stream_producer *p = stream_names_at(&m->producers, k);
        const struct stream_iid *i = p->oldest;
        for (; i != NULL && i->id.ms < (uint64_t)now_ms &&
               (uint64_t)now_ms - i->id.ms > m->duration_s * UINT64_C(1000);
             i = i->newer)
            iids--;
        producers += i != NULL;
    }
    reply_pair_u64(r, "pids-tracked", producers);
    reply_pair_u64(r, "iids-tracked", iids);
}

static void put_head(struct reply *r, const struct stream *s, int64_t now_ms)
{
    static const struct stream_idmp preset = {.duration_s = STREAM_IDMP_DURATION_S,
                                              .max_size = STREAM_IDMP_SIZE};
    reply_pair_u64(r, "length", s->count);
    reply_pair_u64(r, "radix-tree-keys", s->blocks.count + s->omitted_blocks);
    reply_pair_u64(r, "radix-tree-nodes", idtree_nodes(&s->blocks) + s->omitted_nodes);
    put_id(r, "last-generated-id", s->last);
    put_id(r, "max-deleted-entry-id", s->max_deleted);
    reply_pair_u64(r, "entries-added", s->added);
    put_id(r, "recorded-first-entry-id", s->first);
    const struct stream_idmp *m = s->idmp != NULL ? s->idmp : &preset;
    reply_pair_u64(r, "idmp-duration", m->duration_s);
    reply_pair_u64(r, "idmp-maxsize", m->max_size);
    put_tracked(r, m, now_ms);
    reply_pair_u64(r, "iids-added", m->added);
    reply_pair_u64(r, "iids-duplicates", m->duplicates);
}

static void put_end(struct reply *r, const char *name, const struct stream *s, bool last)
{
    struct stream_iter it;
    reply_bulk_text(r, name);
    stream_iter_start(s, STREAM_ID_MIN, STREAM_ID_MAX, last, &it);
    if (stream_iter_next(&it))
        stream_reply_entry(r, &it);
    else
        reply_null(r);
}

static void reply_stream(struct reply *r, const struct stream *s, int64_t now_ms)
{
    reply_map(r, HEAD_FACTS + 3);
    put_head(r, s, now_ms);
    reply_pair_u64(r, "groups", s->groups.count + s->omitted_groups);
    put_end(r, "first-entry", s, false);
    put_end(r, "last-entry", s, true);
}

/* ---- STREAM … FULL shows up to `max` items of each list, or all if it is 0. */

static uint64_t bounded(uint64_t count, uint64_t max)
{
    return max != 0 && count > max ? max : count;
}

/* Replies with pending entries. `with_name` adds the consumer, for a group's list. */
static void put_pending(struct reply *r, const char *name, const struct idtree *pending,
                        uint64_t max, bool with_name)
{
    uint64_t count = bounded(pending->count, max);
    struct idtree_cursor at = idtree_from(pending, STREAM_ID_MIN);
    reply_bulk_text(r, name);
    reply_array(r, (int64_t)count);
    for (uint64_t i = 0; i < count; i++, idtree_step(&at, false)) {
        const struct stream_nack *n = idtree_at(at)->item;
        reply_array(r, with_name ? 4 : 3);
        stream_reply_id(r, n->id);
        if (with_name) reply_bulk(r, stream_consumer_name(n->consumer));
        reply_i64(r, n->delivered_ms);
        reply_i64(r, (int64_t)n->deliveries);
    }
}

static void reply_full_consumer(struct reply *r, const struct stream_consumer *k, uint64_t max)
{
    reply_map(r, 5);
    reply_bulk_text(r, "name");
    reply_bulk(r, stream_consumer_name(k));
    reply_bulk_text(r, "seen-time");
    reply_i64(r, k->seen_ms);
    reply_bulk_text(r, "active-time");
    reply_i64(r, k->active_ms);
    reply_pair_u64(r, "pel-count", stream_consumer_pending(k));
    put_pending(r, "pending", &k->pending, max, false);
}

static void reply_full_group(struct reply *r, const struct stream *s, const struct stream_group *g,
                             uint64_t max)
{
    const struct stream_consumer *nobody = stream_nobody(g);
    reply_map(r, 8);
    reply_bulk_text(r, "name");
    reply_bulk(r, stream_group_name(g));
    put_progress(r, s, g);
    reply_pair_u64(r, "pel-count", stream_group_pending(g));
    reply_pair_u64(r, "nacked-count", nobody != NULL ? stream_consumer_pending(nobody) : 0);
    put_pending(r, "pending", &g->pending, max, true);
    reply_bulk_text(r, "consumers");
    reply_array(r, (int64_t)(g->consumers.count - (nobody != NULL)));
    for (uint64_t i = nobody != NULL; i < g->consumers.count; i++)
        reply_full_consumer(r, stream_names_at(&g->consumers, i), max);
}

static void reply_full(struct exec *x, const struct stream *s, uint64_t max)
{
    struct reply *r = x->reply;
    reply_map(r, HEAD_FACTS + 2);
    put_head(r, s, x->now_ms);
    reply_bulk_text(r, "entries");
    stream_reply_range(x, s, STREAM_ID_MIN, STREAM_ID_MAX, false, max);
    reply_bulk_text(r, "groups");
    reply_array(r, (int64_t)s->groups.count);
    for (uint64_t i = 0; i < s->groups.count; i++)
        reply_full_group(r, s, stream_names_at(&s->groups, i), max);
}

/* Parses "[FULL [COUNT count]]". Returns false after an error reply. */
static bool read_full(struct exec *x, bool *full_out, int64_t *max_out)
{
    *full_out = x->argc > 3;
    *max_out = STREAM_FULL_COUNT;
    if (x->argc == 3) return true;
    if (!bytes_is(x->argv[3], "FULL") || x->argc == 5 || x->argc > 6 ||
        (x->argc == 6 && !bytes_is(x->argv[4], "COUNT"))) {
        reply_errorf(x->reply,
                     "ERR unknown subcommand or wrong number of arguments for '%.*s'. "
                     "Try XINFO HELP.",
                     (int)x->argv[1].len, (const char *)x->argv[1].data);
        return false;
    }
    if (x->argc == 6 && !exec_arg_i64(x, 5, max_out)) return false;
    if (*max_out < 0) *max_out = STREAM_FULL_COUNT;
    return true;
}

/* Returns false after an error reply. */
static bool read_known(struct exec *x, const struct stream **s_out)
{
    if (!stream_read(x, 2, s_out)) return false;
    if (*s_out == NULL) reply_error(x->reply, ERR_NO_KEY);
    return *s_out != NULL;
}

static void run_stream(struct exec *x)
{
    const struct stream *s;
    bool full;
    int64_t max;
    if (!read_known(x, &s) || !read_full(x, &full, &max)) return;
    if (full)
        reply_full(x, s, (uint64_t)max);
    else
        reply_stream(x->reply, s, x->now_ms);
}

/* ---- GROUPS, CONSUMERS */

static void run_groups(struct exec *x)
{
    const struct stream *s;
    if (!read_known(x, &s)) return;
    struct reply *r = x->reply;
    reply_array(r, (int64_t)s->groups.count);
    for (uint64_t i = 0; i < s->groups.count; i++) {
        const struct stream_group *g = stream_names_at(&s->groups, i);
        reply_map(r, 6);
        reply_bulk_text(r, "name");
        reply_bulk(r, stream_group_name(g));
        reply_pair_u64(r, "consumers",
                       g->consumers.count + g->omitted_consumers - (stream_nobody(g) != NULL));
        reply_pair_u64(r, "pending", stream_group_pending(g));
        put_progress(r, s, g);
    }
}

static int64_t since(const struct exec *x, int64_t ms)
{
    return x->now_ms > ms ? x->now_ms - ms : 0;
}

static void run_consumers(struct exec *x)
{
    const struct stream *s;
    if (!read_known(x, &s)) return;
    struct bytes key = exec_shown(x, x->argv[2]), name = x->argv[3];
    const struct stream_group *g = stream_group_find(s, name);
    if (g == NULL) {
        reply_errorf(x->reply, "NOGROUP No such consumer group '%.*s' for key name '%.*s'",
                     (int)name.len, (const char *)name.data, (int)key.len, (const char *)key.data);
        return;
    }
    struct reply *r = x->reply;
    uint64_t first = stream_nobody(g) != NULL;
    reply_array(r, (int64_t)(g->consumers.count - first));
    for (uint64_t i = first; i < g->consumers.count; i++) {
        const struct stream_consumer *k = stream_names_at(&g->consumers, i);
        reply_map(r, 4);
        reply_bulk_text(r, "name");
        reply_bulk(r, stream_consumer_name(k));
        reply_pair_u64(r, "pending", stream_consumer_pending(k));
        reply_pair_u64(r, "idle", (uint64_t)since(x, k->seen_ms));
        reply_bulk_text(r, "inactive");
        reply_i64(r, k->active_ms < 0 ? -1 : since(x, k->active_ms));
    }
}

/* ---- Command specs. */

#define OF_KEY                                                                                     \
    .flags = CMD_READONLY, .acl = ACL_STREAM, .keys = {2, 2, 1}, .spread = SPREAD_KEY,             \
    .key_flags = KEY_RO | KEY_ACCESS, .copy = COPIES_IF_OPTIONS, .group = "stream",                \
    .since = "5.0.0"

// clang-format off
static const struct cmd_spec subs[] = {
    {.name = "CONSUMERS", .run = run_consumers, .arity = 4, OF_KEY, .complexity = "O(N), N the number of consumers", .tips = "nondeterministic_output", .preset = PRESET_DATA,
     .summary = "Returns the consumers of a group.", .syntax = "key group", .history = "7.2.0:Added the `inactive` field."},
    {.name = "GROUPS", .run = run_groups, .arity = 3, OF_KEY, .complexity = "O(N), N the number of groups", .preset = PRESET_DATA,
     .summary = "Returns the groups of a stream.", .syntax = "key", .history = "7.0.0:Added the `entries-read` and `lag` fields"},
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, .acl = ACL_STREAM, .spread = SPREAD_CONN, .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT,
     .group = "stream", .since = "5.0.0", .complexity = "O(1)", .summary = "Tells what the subcommands of XINFO do.", .syntax = ""},
    {.name = "STREAM", .run = run_stream, .arity = -3, OF_KEY, .complexity = "O(1); with FULL O(N), N the number of entries, consumers and pending entries returned", .preset = PRESET_DATA,
     .summary = "Describes a stream.", .syntax = "key [FULL [COUNT count]]",
     .history = "6.0.0:Added the `FULL` modifier.\n7.0.0:Added the `max-deleted-entry-id`, `entries-added`, `recorded-first-entry-id`, `entries-read` and `lag` fields\n7.2.0:Added the `active-time` field, and changed the meaning of `seen-time`."},
};

static const struct cmd_spec rows[] = {
    {.name = "XINFO", .arity = -2, .group = "stream", .since = "5.0.0", .complexity = "Depends on subcommand.", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN,
     .subs = subs, .subs_count = COUNT_OF(subs), .summary = "Container of commands about what streams are like.", .syntax = ""},
};
// clang-format on

const struct cmd_table stream_info_cmds = {.rows = rows, .count = COUNT_OF(rows)};
