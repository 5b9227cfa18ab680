/* node/operator/admin/config_cmd.c: CONFIG GET, SET, REWRITE and RESETSTAT, on the connection's worker.
 * Workers read settings as plain fields, so SET pauses the others while it changes them. */
#include "node/operator/admin/config_cmd.h"

#include <stdio.h>

#include "node/core/commands.h"
#include "node/core/secure.h"
#include "node/core/worker.h"
#include "node/operator/admin/slowlog.h"
#include "node/operator/config/config_priv.h"
#include "node/operator/config/tls.h"
#include "node/requests/dispatch/barrier.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/glob.h"
#include "shard/base/log.h"
#include "shard/exec/meter.h"

/* ---- GET replies with every setting that matches any pattern, in table order */

static bool is_pattern(struct bytes text)
{
    for (size_t i = 0; i < text.len; i++)
        if (strchr("[*?", text.data[i]) != NULL && text.data[i] != 0) return true;
    return false;
}

/* Returns true if any pattern asks for `name`. *shown_out gets the name for the reply, which
 * keeps the client's spelling if it was asked for literally. */
static bool is_asked(const struct directive *d, const char *name, const struct bytes *patterns,
                     uint32_t n, int64_t *steps_left, struct bytes *shown_out)
{
    for (uint32_t i = 0; i < n && *steps_left >= 0; i++) {
        bool pattern = is_pattern(patterns[i]);
        *steps_left -= (int64_t)patterns[i].len / 8;
        if (pattern ? d->hidden || !glob_match_steps(patterns[i], bytes_of(name), true, steps_left)
                    : !bytes_is(patterns[i], name))
            continue;
        *shown_out = pattern ? bytes_of(name) : patterns[i];
        return true;
    }
    return false;
}

static int64_t reply_directive(struct call *c, const struct directive *d, const char *name,
                               int64_t *steps_left)
{
    struct bytes shown;
    if (name == NULL || !is_asked(d, name, c->argv + 2, c->argc - 2, steps_left, &shown)) return 0;
    struct buf value;
    buf_init(&value, MEM_NODE);
    config__print(d, &value);
    reply_bulk(c->reply, shown);
    reply_bulk(c->reply, buf_bytes(&value));
    buf_free(&value);
    return 1;
}

static void run_get(struct call *c)
{
    struct reply_later map = reply_later(c->reply, '%');
    int64_t pairs = 0, steps_left = EXEC_STEPS;
    config_lock();
    for (uint32_t i = 0; i < config__count; i++) {
        pairs += reply_directive(c, &config__table[i], config__table[i].name, &steps_left);
        pairs += reply_directive(c, &config__table[i], config__table[i].alias, &steps_left);
    }
    config_unlock();
    reply_later_within(c->reply, map, pairs, steps_left);
}

/* ---- SET is all or nothing. As in Redis, it checks all names first and then all values. */

static bool is_secret_value(const struct bytes *argv, uint32_t i)
{
    const struct directive *d = i % 2 == 1 ? config__find(argv[i - 1]) : NULL;
    return d != NULL && d->sensitive;
}

static int64_t reply_plain_names(struct reply *r)
{
    int64_t count = 0;
    for (const struct directive *d = config__table; d < config__table + config__count; d++) {
        if (d->sensitive) continue;
        reply_bulk_text(r, d->name);
        if (d->alias != NULL) reply_bulk_text(r, d->alias);
        count += 1 + (d->alias != NULL);
    }
    return count;
}

static void reply_failed(struct call *c, struct bytes name, const char *error)
{
    reply_errorf(c->reply, "ERR CONFIG SET failed (possibly related to argument '%.*s') - %s",
                 (int)(name.len < 128 ? name.len : 128), (const char *)name.data, error);
}

static bool may_set_guarded(struct call *c)
{
    if (config.enable_protected_configs == DEBUG_LOCAL) return conn_is_local(call_conn(c));
    return config.enable_protected_configs == DEBUG_YES;
}

static bool needs_restart(const struct directive *d)
{
    return d->mode == MODE_START && (!d->before_cluster || config.cluster_enabled);
}

static bool check_name(struct call *c, uint32_t i, bool *denied_out)
{
    const struct directive *d = config__find(c->argv[i]);
    if (d == NULL) {
        reply_errorf(c->reply, "ERR Unknown option or number of arguments for CONFIG SET - '%.*s'",
                     (int)(c->argv[i].len < 128 ? c->argv[i].len : 128),
                     (const char *)c->argv[i].data);
        return false;
    }
    const char *error = NULL;
    if (d->immutable || (needs_restart(d) && !config__is_value(d, c->argv[i + 1])))
        error = "can't set immutable config";
    else if (d->guarded && !may_set_guarded(c))
        error = "can't set protected config";
    for (uint32_t k = 2; k < i && error == NULL; k += 2)
        if (bytes_equal_nocase(c->argv[k], c->argv[i])) error = "duplicate parameter";
    if (error != NULL) reply_failed(c, c->argv[i], error);
    *denied_out |= d->denied_loading && node_loading();
    return error == NULL;
}

static bool check_pairs(struct call *c)
{
    bool denied = false;
    for (uint32_t i = 2; i < c->argc; i += 2)
        if (!check_name(c, i, &denied)) return false;
    if (denied) {
        reply_error(c->reply, "LOADING Redis is loading the dataset in memory");
        return false;
    }
    for (uint32_t i = 2; i < c->argc; i += 2) {
        const struct directive *d = config__find(c->argv[i]);
        const char *error = NULL;
        bool ok = config__set(d, c->argv[i + 1], false, &error);
        if (ok && d->check_live != NULL) ok = d->check_live(c->argv[i + 1], &error);
        if (ok) continue;
        bool alias = d->alias != NULL && bytes_is(c->argv[i], d->alias);
        /* The error uses the canonical spelling, not the client's. */
        reply_failed(c, bytes_of(alias ? d->alias : d->name), error);
        return false;
    }
    return true;
}

bool config_check_pairs(struct call *c)
{
    config_lock();
    bool ok = check_pairs(c);
    config_unlock();
    return ok;
}

static void warn_without_effect(const struct directive *d)
{
    log_warning("config", "CONFIG SET: '%s{name}' is accepted but has no effect here%s%s{reason}",
                d->name, d->why != NULL ? ": " : "", d->why != NULL ? d->why : "");
}

static void apply_pair(const struct directive *d, struct bytes value)
{
    const char *error = NULL;
    if (d->mode == MODE_KEPT && !config__is_value(d, value)) warn_without_effect(d);
    bool ok = config__set(d, value, true, &error);
    assert(ok); /* check_pairs() has accepted the same text. */
}

/* Call this once the whole command has succeeded. A setting that needs a restart was only repeated. */
static void note_stated(const struct directive *d)
{
    if (!needs_restart(d)) config__note_source(d, FROM_COMMAND);
}

/* Pauses the other workers, which read settings as plain fields. Returns false if the node is
 * stopping. */
static bool set_begin(struct worker *w)
{
    if (!barrier_begin(w)) return false;
    config_lock(); /* This cannot deadlock: a worker releases the lock before it pauses. */
    return true;
}

static void set_end(void)
{
    config_unlock();
    barrier_end();
}

static void set_fsync_on_worker(struct worker *w, void *arg, struct buf *out)
{
    (void)arg;
    (void)out;
    if (w->shard.journal != NULL) worker_policy_changed(w);
}

/* ---- SET of port, bind or tls-*. Worker 0 owns the listeners and reads the certificates, so it
 * tries these first. The other settings of the command are applied only if it succeeds. */

static bool is_tls(const struct directive *d)
{
    const char *target = d->target, *opts = (const char *)&tls_opts;
    return target >= opts && target < opts + sizeof tls_opts;
}

bool config_needs_listeners(const struct directive *d)
{
    return d->listens || is_tls(d);
}

struct relisten {
    uint32_t pairs;
    /* A copy of each name and value, because argv is gone when worker 0 answers. */
    struct buf text[];
};

static const struct directive *pair_of(const struct relisten *r, uint32_t i)
{
    return config__find(buf_bytes(&r->text[2 * i]));
}

static void apply_listening(const struct relisten *r)
{
    for (uint32_t i = 0; i < r->pairs; i++)
        if (config_needs_listeners(pair_of(r, i)))
            apply_pair(pair_of(r, i), buf_bytes(&r->text[2 * i + 1]));
}

static bool same_addresses(const struct config *a, const struct config *b)
{
    return a->port == b->port && a->tls_port == b->tls_port && a->bind_count == b->bind_count &&
           memcmp(a->bind, b->bind, a->bind_count * sizeof *a->bind) == 0;
}

static void listen_as_before(struct worker *w, const struct config *before)
{
    config.port = before->port;
    config.tls_port = before->tls_port;
    config.bind_count = before->bind_count;
    memcpy(config.bind, before->bind, sizeof before->bind);
    if (!listen_again(w)) log_warning("net", "cannot listen on the previous addresses again");
}

enum { CANNOT_SECURE = 1, CANNOT_LISTEN };

/* Applies the listener settings, and rolls them back on failure. Returns 0 or a CANNOT_* code.
 * Closing a listener drops its pending connections, so it is reopened only if an address has
 * changed. */
static uint8_t try_to_listen(struct worker *w, const struct relisten *r)
{
    static struct config before; /* Only worker 0 uses these saved copies of the settings. */
    static struct tls_opts tls_before;
    before = config;
    tls_before = tls_opts;
    apply_listening(r);
    uint8_t failed = secure_load() ? 0 : CANNOT_SECURE;
    if (failed == 0 && !same_addresses(&config, &before) && !listen_again(w))
        failed = CANNOT_LISTEN;
    if (failed != 0) tls_opts = tls_before;
    if (failed == CANNOT_LISTEN) {
        listen_as_before(w, &before);
        (void)secure_load();
    } else if (failed != 0) {
        /* Restoring the settings is enough, because the old listeners are still open. */
        config = before;
    }
    return failed;
}

static void relisten_on_worker(struct worker *w, void *arg, struct buf *out)
{
    if (w->index != 0) return;
    if (!set_begin(w)) {
        buf_add_byte(out, CANNOT_LISTEN);
        return;
    }
    uint8_t failed = try_to_listen(w, arg);
    if (failed != 0) buf_add_byte(out, failed);
    set_end();
}

static const char *why_not(const struct directive *d, uint8_t failed)
{
    if (failed == CANNOT_SECURE) return "Unable to update TLS configuration. Check server logs.";
    return d->type == CONFIG_LIST ? "Failed to bind to specified addresses."
                                  : "Unable to listen on this port. Check server logs.";
}

static void relisten_join(struct call *c, void *arg, const struct bytes *answers, uint32_t count)
{
    (void)count;
    struct relisten *r = arg;
    uint8_t failed = answers[0].len > 0 ? answers[0].data[0] : 0;
    bool stops = !set_begin(worker_self());
    for (uint32_t i = 0; i < r->pairs; i++) {
        const struct directive *d = pair_of(r, i);
        if (stops) {
            reply_error(c->reply, STOPS_ERROR);
            break;
        }
        if (failed != 0 && (failed == CANNOT_SECURE ? config_needs_listeners(d) : d->listens)) {
            reply_failed(c, bytes_of(d->name), why_not(d, failed));
            break;
        }
        if (failed == 0 && !config_needs_listeners(d))
            apply_pair(d, buf_bytes(&r->text[2 * i + 1]));
        if (failed == 0) note_stated(d);
    }
    if (!stops) set_end();
    if (failed == 0 && !stops) reply_ok(c->reply);
    for (uint32_t i = 0; i < 2 * r->pairs; i++)
        buf_free(&r->text[i]);
    mem_free(MEM_NODE, r, sizeof *r + (size_t)r->pairs * 2 * sizeof *r->text);
}

static void relisten(struct call *c)
{
    uint32_t pairs = (c->argc - 2) / 2;
    struct relisten *r = mem_zalloc(MEM_NODE, sizeof *r + (size_t)pairs * 2 * sizeof *r->text);
    r->pairs = pairs;
    for (uint32_t i = 0; i < 2 * pairs; i++) {
        buf_init(&r->text[i], MEM_NODE);
        buf_add_bytes(&r->text[i], c->argv[2 + i]);
    }
    worker_everywhere(c, relisten_on_worker, relisten_join, r);
}

/* ---- CONFIG SET itself */

static bool changes(struct call *c, bool (*is_kind)(const struct directive *d))
{
    for (uint32_t i = 2; i < c->argc; i += 2) {
        const struct directive *d = config__find(c->argv[i]);
        if (is_kind(d) && !config__is_value(d, c->argv[i + 1])) return true;
    }
    return false;
}

/* Returns true if worker 0 must apply the command. Any TLS setting counts even if its value is
 * the same, because the files may have changed. */
static bool asks_for_listeners(struct call *c)
{
    for (uint32_t i = 2; i < c->argc; i += 2)
        if (is_tls(config__find(c->argv[i]))) return true;
    return changes(c, config_needs_listeners);
}

static bool is_fsync(const struct directive *d)
{
    return d->target == &config.appendfsync;
}

static void set_pairs(struct call *c)
{
    if (!set_begin(call_conn(c)->worker)) {
        reply_error(c->reply, STOPS_ERROR);
        return;
    }
    bool ok = check_pairs(c), listens = ok && asks_for_listeners(c),
         fsync = ok && changes(c, is_fsync);
    if (ok && listens && fsync)
        reply_error(c->reply, "ERR appendfsync cannot be set together with port, bind or tls-…");
    for (uint32_t i = 2; ok && !listens && i < c->argc; i += 2) {
        const struct directive *d = config__find(c->argv[i]);
        apply_pair(d, c->argv[i + 1]);
        note_stated(d);
    }
    set_end();
    if (!ok || (listens && fsync)) return;
    if (listens)
        relisten(c);
    else if (fsync)
        worker_everywhere(c, set_fsync_on_worker, everywhere_reply_ok, NULL);
    else
        reply_ok(c->reply);
}

/* Handles CONFIG SET for this node. Cluster-wide changes go to node/cluster/catalog instead. */
static void run_set(struct call *c)
{
    struct call pairs = *c;
    struct bytes scope = c->argc % 2 != 0 ? c->argv[--pairs.argc] : BYTES_LIT("local");
    if (bytes_is(scope, "local"))
        set_pairs(&pairs);
    else if (bytes_is(scope, "cluster"))
        reply_error(c->reply, "ERR CONFIG SET … CLUSTER needs a cluster whose upgrade is finished. "
                              "Send the setting to each node");
    else
        reply_error(c->reply, ERR_SYNTAX);
}

static void rewrite(struct call *c, bool all)
{
    struct buf why;
    buf_init(&why, MEM_NODE);
    if (config__rewrite(all, &why))
        reply_ok(c->reply);
    else
        reply_errorf(c->reply, "ERR %.*s", (int)why.len, (const char *)why.data);
    buf_free(&why);
}

static void run_rewrite(struct call *c)
{
    rewrite(c, false);
}

static void run_rewrite_all(struct call *c)
{
    rewrite(c, true);
}

/* ---- RESETSTAT */

static void reset_on_worker(struct worker *w, void *arg, struct buf *out)
{
    (void)arg;
    (void)out;
    shard_reset_stats(&w->shard);
    stat_clear(&w->shard.reactor.iteration_cpu);
    struct ops_sample *o = &w->ops;
    o->commands = o->in_bytes = o->out_bytes = 0;
    o->at_ms = reactor_now_ms(&w->shard.reactor);
    /* These are atomic stores, because INFO reads the counters on other threads. */
    stat_set(&o->commands_per_s, 0);
    stat_set(&o->in_per_s, 0);
    stat_set(&o->out_per_s, 0);
}

static void run_resetstat(struct call *c)
{
    authority->reset_denials();
    slowlog_reset_totals();
    worker_everywhere(c, reset_on_worker, everywhere_reply_ok, NULL);
}

#define ADMIN (CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE)

// clang-format off
static const struct cmd_spec subs[] = {
    {.name = "GET", .run_conn = run_get, .arity = -3, .flags = ADMIN, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "server", .since = "2.0.0", .preset = PRESET_ADMIN,
     .complexity = "O(N), N the number of directives", .summary = "Returns the values of directives by name or pattern.", .syntax = "parameter [parameter ...]"},
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, .group = "server", .since = "5.0.0", .preset = PRESET_ADMIN, .script = IN_SCRIPT_RUNS,
     .complexity = "O(1)", .summary = "Returns helpful text about the subcommands.", .syntax = ""},
    {.name = "RESETSTAT", .run_conn = run_resetstat, .arity = 2, .flags = ADMIN, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "server", .since = "2.0.0", .preset = PRESET_ADMIN,
     .complexity = "O(1)", .summary = "Sets the statistics that INFO reports to zero.", .syntax = "", .tips = "request_policy:all_nodes response_policy:all_succeeded"},
    {.name = "REWRITE", .run_conn = run_rewrite, .arity = 2, .flags = ADMIN, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "server", .since = "2.8.0", .preset = PRESET_ADMIN,
     .complexity = "O(1)", .summary = "Writes the values in force into the configuration file.", .syntax = "", .tips = "request_policy:all_nodes response_policy:all_succeeded"},
    {.name = "SET", .run_conn = run_set, .arity = -4, .flags = ADMIN, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "server", .since = "2.0.0", .preset = PRESET_ADMIN, .secrets = {.from = 2, .holds = is_secret_value, .plain_names = reply_plain_names},
     .complexity = "O(N), N the number of directives given", .summary = "Sets directives at run time, all or none.", .syntax = "parameter value [parameter value ...]",
     .tips = "request_policy:all_nodes response_policy:all_succeeded"},
};
static const struct cmd_spec debug_subs[] = {
    {.name = "CONFIG-REWRITE-FORCE-ALL", .run_conn = run_rewrite_all, .arity = 2, .flags = ADMIN | CMD_PROTECTED, .acl = ACL_ADMIN | ACL_DANGEROUS, .preset = PRESET_ADMIN,
     .group = "server", .since = "1.0.0", .complexity = "O(1)", .summary = "Writes all values into the configuration file, also built-in ones.", .syntax = ""},
};
static const struct cmd_spec rows[] = {
    {.name = "DEBUG", .subs = debug_subs, .subs_count = COUNT_OF(debug_subs)},
    {.name = "CONFIG", .arity = -2, .group = "server", .since = "2.0.0", .complexity = "Depends on subcommand.", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN,
     .summary = "A container for commands about settings.", .syntax = "", .subs = subs, .subs_count = COUNT_OF(subs)},
};
// clang-format on

const struct cmd_table config_cmds = {.rows = rows, .count = COUNT_OF(rows)};
