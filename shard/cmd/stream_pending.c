/* XPENDING shows a group's pending entries, and XACK and XACKDEL acknowledge them. */
#include "shard/cmd/cmd.h"
#include "shard/cmd/stream_args.h"

/* ---- XACK, XACKDEL */

/* Finds the group argv[2], or NULL. Returns false after an error reply. */
static bool open_group(struct exec *x, struct change *c, struct stream_group **group_out)
{
    *group_out = NULL;
    if (!exec_open_as(x, x->argv[1], VALUE_STREAM, c)) return false;
    if (c->e.record != NULL) *group_out = stream_group_find(stream_of(c->e.record), x->argv[2]);
    return true;
}

static void run_xack(struct exec *x)
{
    struct change c;
    struct stream_group *g;
    int64_t acked = 0;
    if (!open_group(x, &c, &g)) return;
    if (c.e.record == NULL) exec_notify(x, &c.key, NOTIFY_KEY_MISS, "keymiss");
    struct stream_id *ids = arena_alloc(x->scratch, x->argc * sizeof *ids);
    for (uint32_t i = 3; i < x->argc && g != NULL; i++)
        if (!stream_arg_id(x, i, 0, &ids[i])) return;
    for (uint32_t i = 3; i < x->argc && g != NULL; i++)
        acked += stream_ack(stream_of(c.e.record), g, ids[i]);
    if (acked > 0) {
        exec_commit_aside(x, &c);
        exec_log_same(x, &c);
    }
    reply_i64(x->reply, acked);
}

/* Acknowledges an entry. Whether it is then deleted depends on the other groups. */
static enum stream_deleted ack_and_delete(struct stream *s, struct stream_group *g,
                                          struct stream_id id, enum stream_refs refs)
{
    if (!stream_ack(s, g, id)) return STREAM_ABSENT;
    enum stream_deleted done = stream_delete_by(s, id, refs);
    return done == STREAM_ABSENT ? STREAM_DELETED : done; /* The entry had been deleted before. */
}

static void run_xackdel(struct exec *x)
{
    struct stream_ids_args a;
    struct change c;
    struct stream_group *g;
    bool acked = false;
    if (!stream_ids_parse(x, 3, &a) || !open_group(x, &c, &g)) return;
    if (g == NULL) {
        stream_reply_all_absent(x->reply, a.count);
        return;
    }
    if (!stream_ids_read(x, stream_of(c.e.record), &a)) return;
    uint64_t before = stream_of(c.e.record)->count;
    reply_array(x->reply, a.count);
    for (uint32_t i = 0; i < a.count; i++) {
        enum stream_deleted done = ack_and_delete(stream_of(c.e.record), g, a.ids[i], a.refs);
        acked |= done != STREAM_ABSENT;
        reply_i64(x->reply, done);
    }
    if (!acked) return;
    if (stream_of(c.e.record)->count == before)
        exec_commit_aside(x, &c);
    else
        exec_commit(x, &c, NOTIFY_STREAM, "xdel"); /* The key exists, so this cannot fail. */
    exec_log_same(x, &c);
}

/* ---- XPENDING */

struct range { /* The pending entries that XPENDING is to show. */
    struct stream_id from, to;
    int64_t min_idle;
    uint64_t count;
    bool given;
    const struct bytes *consumer; /* NULL means all consumers. */
};

/* Parses "[[IDLE min-idle-time] start end count [consumer]]". As in Redis, two further words are
 * ignored without IDLE. Returns false after an error reply. */
static bool read_range(struct exec *x, struct range *r)
{
    int64_t count;
    uint32_t i = 3;
    *r = (struct range){.given = x->argc > 3};
    if (!r->given) return true;
    if (bytes_is(x->argv[3], "IDLE")) {
        if (x->argc > 4 && !exec_arg_i64(x, 4, &r->min_idle)) return false;
        i = 5;
    }
    if (x->argc < i + 3 || x->argc > 9) {
        reply_error(x->reply, ERR_SYNTAX);
        return false;
    }
    if (!exec_arg_i64(x, i + 2, &count) || !stream_arg_start(x, i, &r->from) ||
        !stream_arg_end(x, i + 1, &r->to))
        return false;
    r->count = count < 0 ? 0 : (uint64_t)count;
    if (x->argc >= i + 4) r->consumer = &x->argv[i + 3];
    return true;
}

static void reply_summary(struct reply *r, const struct stream_group *g)
{
    reply_array(r, 4);
    reply_i64(r, (int64_t)stream_group_pending(g));
    if (g->pending.count == 0) {
        reply_null(r);
        reply_null(r);
        reply_null_array(r);
        return;
    }
    stream_reply_id(r, idtree_at(idtree_from(&g->pending, STREAM_ID_MIN))->id);
    stream_reply_id(r, idtree_at(idtree_until(&g->pending, STREAM_ID_MAX))->id);
    struct reply_later list = reply_later(r, '*');
    int64_t n = 0;
    for (uint64_t i = stream_nobody(g) != NULL; i < g->consumers.count; i++) {
        const struct stream_consumer *k = stream_names_at(&g->consumers, i);
        if (stream_consumer_pending(k) == 0) continue;
        reply_array(r, 2);
        reply_bulk(r, stream_consumer_name(k));
        reply_bulk_i64(r, (int64_t)stream_consumer_pending(k));
        n++;
    }
    reply_later_done(r, list, n);
}

static void reply_pending(struct exec *x, const struct stream_group *g,
                          const struct idtree *pending, const struct range *a)
{
    struct reply_later list = reply_later(x->reply, '*');
    uint64_t n = 0;
    const struct stream_consumer *nobody = stream_nobody(g);
    struct idtree_cursor at = idtree_from(pending, a->from);
    for (; at.leaf != NULL && n < a->count; idtree_step(&at, false)) {
        const struct stream_nack *k = idtree_at(at)->item;
        int64_t idle = x->now_ms - k->delivered_ms;
        if (stream_id_compare(k->id, a->to) > 0) break;
        if (idle < a->min_idle) continue;
        reply_array(x->reply, 4);
        stream_reply_id(x->reply, k->id);
        reply_bulk(x->reply, stream_consumer_name(k->consumer));
        reply_i64(x->reply, k->consumer == nobody ? -1 : idle < 0 ? 0 : idle);
        reply_i64(x->reply, (int64_t)k->deliveries);
        n++;
    }
    reply_later_done(x->reply, list, (int64_t)n);
}

static void run_xpending(struct exec *x)
{
    struct range a;
    const struct stream *s;
    if (!read_range(x, &a) || !stream_read(x, 1, &s)) return;
    const struct stream_group *g = s == NULL ? NULL : stream_group_find(s, x->argv[2]);
    if (g == NULL) {
        stream_reply_no_group(x, x->argv[1], x->argv[2], "");
        return;
    }
    const struct stream_consumer *k = NULL;
    if (a.consumer != NULL) k = stream_consumer_find(g, *a.consumer);
    if (k == stream_nobody(g)) k = NULL;
    if (!a.given)
        reply_summary(x->reply, g);
    else if (a.consumer != NULL && k == NULL)
        reply_array(x->reply, 0);
    else
        reply_pending(x, g, k != NULL ? &k->pending : &g->pending, &a);
}

/* ---- Command specs. */

#define OF_GROUP .acl = ACL_STREAM, .keys = {1, 1, 1}, .spread = SPREAD_KEY, .group = "stream"

// clang-format off
static const struct cmd_spec rows[] = {
    {.name = "XACK", .run = run_xack, .traits = TRAIT_RUNS_WHEN_FULL, .copy = COPIES_IF_OPTIONS, .arity = -4, .flags = CMD_WRITE | CMD_FAST, OF_GROUP, .opcode = OP_XACK, .preset = PRESET_DATA, .temporal = HISTORY_RECORDED,
     .key_flags = KEY_RW | KEY_UPDATE, .since = "5.0.0", .complexity = "O(log N) for each ID, N the number of pending entries",
     .summary = "Acknowledges entries: they are no longer pending in the group. Returns how many were.", .syntax = "key group id [id ...]"},
    {.name = "XACKDEL", .run = run_xackdel, .traits = TRAIT_RUNS_WHEN_FULL, .copy = COPIES_IF_OPTIONS, .arity = -6, .flags = CMD_WRITE | CMD_FAST, OF_GROUP, .opcode = OP_XACKDEL, .preset = PRESET_DATA, .temporal = HISTORY_RECORDED,
     .key_flags = KEY_RW | KEY_UPDATE | KEY_DELETE, .since = "8.2.0", .complexity = "O(log N) for each ID and group, N the number of pending entries",
     .summary = "Acknowledges entries and deletes them, as far as other groups are done with them.",
     .syntax = "key group [KEEPREF | DELREF | ACKED] IDS numids id [id ...]"},
    {.name = "XPENDING", .run = run_xpending, .copy = COPIES_IF_OPTIONS, .arity = -3, .flags = CMD_READONLY, OF_GROUP, .key_flags = KEY_RO | KEY_ACCESS,
     .since = "5.0.0", .complexity = "O(N), N the number of entries returned; with IDLE, of those looked at", .preset = PRESET_DATA,
     .summary = "Shows the pending entries of a group, counted by consumer or one by one.",
     .syntax = "key group [[IDLE min-idle-time] start end count [consumer]]", .tips = "nondeterministic_output",
     .history = "6.2.0:Added the `IDLE` option and exclusive range intervals."},
};
// clang-format on

const struct cmd_table stream_pending_cmds = {.rows = rows, .count = COUNT_OF(rows)};
