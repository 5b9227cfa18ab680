/* node/operator/admin/debug_cmd.c: the DEBUG subcommands about the whole node, which start on the
 * connection's worker. Those about one shard or key are in shard/cmd/debug.c. */
#include <stdio.h>

#include "node/core/commands.h"
#include "node/core/text.h"
#include "node/core/worker.h"
#include "node/requests/dispatch/barrier.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/crc.h"
#include "shard/db/cold.h"
#include "shard/types/value.h"

/* ---- DIGEST adds up a hash of each key, so the order of the keys does not matter */

static uint64_t mix(uint64_t h, uint64_t v)
{
    h = (h ^ v) * 0x9E3779B97F4A7C15u;
    return h ^ (h >> 29);
}

struct digest {
    const struct keyspace *ks;
    uint64_t sum;
    uint8_t db;
};

static void digest_record(void *ctx, struct record *r)
{
    struct digest *d = ctx;
    struct bytes key = record_key(r);
    /* The hash tables' own hash function cannot be used, because its seed differs between
     * processes. */
    uint64_t h = mix(mix(d->db + 1u, key.len), crc64(0, key.data, key.len));
    /* Include whether the key has a TTL, but not its value. */
    d->sum += mix(mix(h, value_digest(r)), record_expire_ms(r) != -1);
}

static void digest_key(void *ctx, struct record *r)
{
    db_with_value(((const struct digest *)ctx)->ks, r, digest_record, ctx);
}

static void digest_on_worker(struct worker *w, void *arg, struct buf *out)
{
    struct digest d = {.ks = w->shard.ks};
    (void)arg;
    for (uint32_t db = 0; db < w->shard.databases; db++) {
        uint64_t cursor = 0;
        d.db = (uint8_t)db;
        do
            cursor = db_scan(w->shard.ks, (uint8_t)db, cursor, digest_key, &d);
        while (cursor != 0);
    }
    buf_add(out, &d.sum, sizeof d.sum);
}

static void digest_join(struct call *c, void *arg, const struct bytes *answers, uint32_t count)
{
    uint64_t sum = 0, one;
    char text[64];
    (void)arg;
    for (uint32_t i = 0; i < count; i++) {
        memcpy(&one, answers[i].data, sizeof one);
        sum += one;
    }
    (void)snprintf(text, sizeof text, "%040llx", (unsigned long long)sum);
    reply_status(c->reply, text);
}

static void run_digest(struct call *c)
{
    worker_everywhere(c, digest_on_worker, digest_join, NULL);
}

/* ---- PROTOCOL replies with a sample of any RESP type, for testing client libraries */

static void reply_numbers(struct reply *r)
{
    for (int64_t i = 0; i < 3; i++)
        reply_i64(r, i);
}

static void show_string(struct reply *r)
{
    reply_bulk_text(r, "Hello World");
}

static void show_integer(struct reply *r)
{
    reply_i64(r, 12345);
}

static void show_double(struct reply *r)
{
    reply_double(r, 3.141);
}

static void show_array(struct reply *r)
{
    reply_array(r, 3);
    reply_numbers(r);
}

static void show_set(struct reply *r)
{
    reply_set(r, 3);
    reply_numbers(r);
}

static void show_map(struct reply *r)
{
    reply_map(r, 3);
    for (int64_t i = 0; i < 3; i++) {
        reply_i64(r, i);
        reply_bool(r, i == 1);
    }
}

static void show_attribute(struct reply *r)
{
    if (r->proto > 2) {
        reply_raw(r, BYTES_LIT("|1\r\n"));
        reply_bulk_text(r, "key-popularity");
        reply_array(r, 2);
        reply_bulk_text(r, "key:123");
        reply_i64(r, 90);
    }
    reply_bulk_text(r, "Some real reply following the attribute");
}

static void show_push(struct reply *r)
{
    if (r->proto < 3) {
        reply_error(r, "ERR RESP2 is not supported by this command");
        return;
    }
    reply_push(r, 2);
    reply_bulk_text(r, "server-cpu-usage");
    reply_i64(r, 42);
    reply_bulk_text(r, "Some real reply following the push reply");
}

static void show_verbatim(struct reply *r)
{
    reply_verbatim(r, "txt", BYTES_LIT("This is a verbatim\nstring"));
}

static void show_true(struct reply *r)
{
    reply_bool(r, true);
}

static void show_false(struct reply *r)
{
    reply_bool(r, false);
}

static void show_big_number(struct reply *r)
{
    reply_big_number(r, BYTES_LIT("1234567999999999999999999999999999999"));
}

static void run_protocol(struct call *c)
{
    static const struct {
        const char *name;
        void (*show)(struct reply *r);
    } types[] = {
        {"string", show_string},     {"integer", show_integer},   {"double", show_double},
        {"bignum", show_big_number}, {"null", reply_null},        {"array", show_array},
        {"set", show_set},           {"map", show_map},           {"attrib", show_attribute},
        {"push", show_push},         {"verbatim", show_verbatim}, {"true", show_true},
        {"false", show_false}};
    for (size_t i = 0; i < COUNT_OF(types); i++) {
        if (!bytes_is(c->argv[2], types[i].name)) continue;
        types[i].show(c->reply);
        return;
    }
    reply_error(c->reply,
                "ERR Wrong protocol type name. Please use one of the following: "
                "string|integer|double|bignum|null|array|set|map|attrib|push|verbatim|true|false");
}

/* ---- Subcommands that switch a behaviour on or off */

static void set_switch(struct call *c, atomic_bool *to)
{
    int64_t on;
    if (!num_parse_i64(c->argv[2], &on)) {
        reply_error(c->reply, ERR_NOT_INT);
        return;
    }
    atomic_store(to, on != 0);
    reply_ok(c->reply);
}

static void run_pause_cron(struct call *c)
{
    set_switch(c, &node.cron_paused);
}

static void run_set_disable_deny_scripts(struct call *c)
{
    set_switch(c, &node.shared.scripts_call_all);
}

static void run_lock_key(struct call *c)
{
    struct db_key key = db_key(0, c->argv[2]);
    struct shard *s = &node.workers[slot_shard(key.slot, node.shards)]->shard;
    bool locks = bytes_is(c->argv[3], "1");
    if (!locks && !bytes_is(c->argv[3], "0")) {
        reply_error(c->reply, ERR_SYNTAX);
        return;
    }
    if (!barrier_begin(call_conn(c)->worker)) {
        reply_error(c->reply, STOPS_ERROR);
        return;
    }
    bool is_locked = key_locks_kinds(&s->locks, key.hash) >> LOCK_CLAIM & 1;
    if (locks && !is_locked) key_locks_add(&s->locks, key.hash, LOCK_CLAIM);
    if (!locks && is_locked) shard_unlock_key(s, key.hash, LOCK_CLAIM);
    barrier_end();
    reply_ok(c->reply);
}

#define DEBUG_ROW                                                                                  \
    .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE | CMD_PROTECTED,                   \
    .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "server", .since = "1.0.0"
#define DEBUG_ASKS                                                                                 \
    .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE | CMD_PROTECTED,                   \
    .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "server", .since = "1.0.0"

// clang-format off
static const struct cmd_spec subs[] = {
    {.name = "DIGEST", .run_conn = run_digest, .arity = 2, DEBUG_ASKS, .preset = PRESET_ADMIN, .complexity = "O(N), N the number of elements of all values", .summary = "Returns a signature of all keys.", .syntax = ""},
    {.name = "LOCK-KEY", .run_conn = run_lock_key, .arity = 4, DEBUG_ROW, .preset = PRESET_ADMIN, .complexity = "O(1)", .summary = "Locks or unlocks a key. Requests that name a locked key wait.", .syntax = "name <0 | 1>"},
    {.name = "PAUSE-CRON", .run_conn = run_pause_cron, .arity = 3, DEBUG_ROW, .preset = PRESET_ADMIN, .script = IN_SCRIPT_RUNS, .complexity = "O(1)", .summary = "Pauses or resumes the node's periodic tasks.", .syntax = "<0 | 1>"},
    {.name = "PROTOCOL", .run_conn = run_protocol, .arity = 3, DEBUG_ROW, .preset = PRESET_ADMIN, .script = IN_SCRIPT_RUNS, .complexity = "O(1)", .summary = "Replies with a value of a type of the protocol.", .syntax = "type"},
    {.name = "SET-DISABLE-DENY-SCRIPTS", .run_conn = run_set_disable_deny_scripts, .arity = 3, DEBUG_ROW, .preset = PRESET_ADMIN, .script = IN_SCRIPT_RUNS, .complexity = "O(1)", .summary = "Allows or forbids scripts to call commands that are normally denied to them.", .syntax = "<0 | 1>"},
};
static const struct cmd_spec rows[] = {{.name = "DEBUG", .subs = subs, .subs_count = COUNT_OF(subs)}};
// clang-format on

const struct cmd_table debug_node_cmds = {.rows = rows, .count = COUNT_OF(rows)};
