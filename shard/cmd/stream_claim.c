/* XCLAIM and XAUTOCLAIM transfer pending entries from one consumer to another. */
#include "shard/cmd/cmd.h"
#include "shard/cmd/stream_deliver.h"
#include "shard/cmd/stream_reach.h"
#include "shard/exec/log_stream.h"
#include "shard/exec/long_names.h"
#include "shard/exec/meter.h"
#include "shard/exec/reply_room.h"

struct claim {
    struct exec *x;
    struct change c;
    const struct stream *stream;
    struct stream_group *group;
    struct stream_consumer *consumer;
    int64_t min_idle;
    int64_t when_ms;    /* The delivery time to record. */
    int64_t deliveries; /* The delivery count to record, or -1 to increment it. */
    bool ids_only;      /* JUSTID, under which a claim does not count as a delivery. */
    bool by_force;      /* FORCE also claims entries that are not pending. */
    struct log_claims log;
    /* The IDs that were claimed, and the pending IDs whose entries had been deleted. */
    struct stream_id *taken, *gone;
    uint32_t taken_count, gone_count;
};

/* ---- Helpers of both commands. */

static struct stream *stream_in(const struct claim *k)
{
    return stream_of(k->c.e.record);
}

/* Returns false after an error reply. */
static bool find_group(struct claim *k)
{
    struct exec *x = k->x;
    if (!stream_read(x, 1, &k->stream)) return false;
    if (k->stream != NULL) k->group = stream_group_find(k->stream, x->argv[2]);
    if (k->group == NULL) stream_reply_no_group(x, x->argv[1], x->argv[2], "");
    return k->group != NULL;
}

/* Prepares a claim of at most this many entries. Returns false after an error reply. */
static bool begin(struct claim *k, uint64_t entries, bool are_adjacent)
{
    struct exec *x = k->x;
    size_t names = x->argv[1].len + x->argv[2].len + x->argv[3].len;
    struct stream_growth more = {.group = k->group,
                                 .consumer = x->argv[3],
                                 .pending = entries,
                                 .records = are_adjacent ? log_adjacent_claims(entries)
                                                         : log_scattered_claims(entries)};
    if (!exec_afford_stream(x, x->argv[1], k->stream, more) ||
        !exec_reserve(x, 3 * names + 512 + log_pending_bytes(entries, names)))
        return false;
    k->taken = arena_alloc(x->scratch, (entries + 1) * sizeof *k->taken);
    k->gone = arena_alloc(x->scratch, (entries + 1) * sizeof *k->gone);
    exec_log_group_begin(x);
    k->consumer = stream_consumer_find(k->group, x->argv[3]);
    if (k->consumer == NULL)
        k->consumer = stream_make_consumer(x, x->argv[1], k->group, x->argv[3]);
    if (k->consumer == NULL) {
        exec_log_group_end(x);
        return false;
    }
    k->consumer->seen_ms = x->now_ms;
    bool is_stream = exec_open_as(x, x->argv[1], VALUE_STREAM, &k->c);
    assert(is_stream);
    log_claims_begin(&k->log, x, &k->c, k->group, x->now_ms);
    return true;
}

static void end(struct claim *k)
{
    log_claims_end(&k->log);
    log_acks(k->x, &k->c, k->group, k->gone, k->gone_count);
    exec_log_group_end(k->x);
    exec_commit_aside(k->x, &k->c);
}

/* Claims one entry. `n` is NULL if it is not pending. Returns false if memory runs out. */
static bool take(struct claim *k, struct stream_nack *n, struct stream_id id)
{
    bool again = n != NULL;
    n = stream_try_pend(stream_in(k), k->group, k->consumer, id, k->when_ms);
    if (n == NULL) return false;
    if (!again) n->deliveries = 1;
    if (k->deliveries >= 0)
        n->deliveries = (uint64_t)k->deliveries;
    else if (!k->ids_only)
        stream_nack_again(n);
    k->consumer->active_ms = k->x->now_ms;
    log_claims_add(&k->log, n);
    k->taken[k->taken_count++] = id;
    return true;
}

static void reply_taken(const struct claim *k)
{
    struct reply *r = k->x->reply;
    reply_array(r, k->taken_count);
    for (uint32_t i = 0; i < k->taken_count; i++) {
        if (k->ids_only)
            stream_reply_id(r, k->taken[i]);
        else
            stream_reply_entry_of(r, stream_in(k), k->taken[i]);
    }
}

static bool is_idle(const struct claim *k, const struct stream_nack *n)
{
    return k->min_idle == 0 || k->x->now_ms - n->delivered_ms >= k->min_idle;
}

/* Returns the most that an entry adds to the reply. `n` is NULL if it is not pending. */
static size_t reply_bytes_of(const struct claim *k, const struct stream_nack *n,
                             struct stream_id id)
{
    bool shows_pairs = !k->ids_only && (n == NULL ? k->by_force : is_idle(k, n));
    return ENTRY_HEAD_BYTES + (shows_pairs ? stream_pairs_reply_bytes_of(k->stream, id) : 0);
}

static void forget(struct claim *k, struct stream_id id)
{
    if (stream_ack(stream_in(k), k->group, id)) k->gone[k->gone_count++] = id;
}

static bool read_min_idle(struct claim *k, const char *error)
{
    if (!exec_arg_range(k->x, 4, INT64_MIN, INT64_MAX, error, &k->min_idle)) return false;
    if (k->min_idle < 0) k->min_idle = 0;
    return true;
}

/* ---- XCLAIM */

struct claim_options {
    struct stream_id last; /* LASTID: the group's last delivered ID is raised to this. */
    struct stream_id *ids;
    uint32_t count;
};

static const char *read_number(const struct exec *x, uint32_t i, const char *error, int64_t *out)
{
    return num_parse_i64(x->argv[i], out) ? NULL : error;
}

/* Parses the option at argv[*i] and advances *i. Returns false after an error reply. */
static bool read_option(struct claim *k, uint32_t *i, struct claim_options *o)
{
    struct exec *x = k->x;
    struct bytes word = x->argv[(*i)++];
    bool more = *i < x->argc;
    const char *error = NULL;
    if (bytes_is(word, "FORCE")) {
        k->by_force = true;
    } else if (bytes_is(word, "JUSTID")) {
        k->ids_only = true;
    } else if (more && bytes_is(word, "IDLE")) {
        int64_t idle;
        error = read_number(x, (*i)++, "ERR Invalid IDLE option argument for XCLAIM", &idle);
        if (error == NULL && __builtin_sub_overflow(x->now_ms, idle, &k->when_ms)) k->when_ms = -1;
    } else if (more && bytes_is(word, "TIME")) {
        error = read_number(x, (*i)++, "ERR Invalid TIME option argument for XCLAIM", &k->when_ms);
    } else if (more && bytes_is(word, "RETRYCOUNT")) {
        error = read_number(x, (*i)++, "ERR Invalid RETRYCOUNT option argument for XCLAIM",
                            &k->deliveries);
    } else if (more && bytes_is(word, "LASTID")) {
        return stream_arg_id(x, (*i)++, 0, &o->last);
    } else {
        reply_errorf(x->reply, "ERR Unrecognized XCLAIM option '%.*s'", (int)word.len,
                     (const char *)word.data);
        return false;
    }
    if (error != NULL) reply_error(x->reply, error);
    return error == NULL;
}

/* Parses IDs up to the first word that is not one, and then options. Returns false after an error
 * reply. */
static bool read_claim(struct claim *k, struct claim_options *o)
{
    struct exec *x = k->x;
    uint32_t i = 5;
    o->ids = arena_alloc(x->scratch, x->argc * sizeof *o->ids);
    for (; i < x->argc && stream_parse_id(x->argv[i], 0, &o->ids[o->count]); i++)
        o->count++;
    while (i < x->argc)
        if (!read_option(k, &i, o)) return false;
    if (k->when_ms < 0 || k->when_ms > x->now_ms) k->when_ms = x->now_ms;
    return true;
}

static void advance_group(struct claim *k, struct stream_id last)
{
    struct exec *x = k->x;
    if (stream_id_compare(last, k->group->last) <= 0) return;
    k->group->last = last;
    struct arena_mark mark = arena_mark(x->scratch);
    struct bytes args[] = {k->c.key.name, BYTES_LIT("SETID"), stream_group_name(k->group),
                           log_id(x, last), log_number(x, k->group->read)};
    exec_log(x, &k->c, OP_XGROUP, args, COUNT_OF(args));
    arena_rewind(x->scratch, mark);
}

/* Returns false if memory runs out. */
static bool claim_id(struct claim *k, struct stream_id id)
{
    struct stream_nack *n = idtree_find(&k->group->pending, id);
    if (!stream_has(stream_in(k), id)) {
        if (n != NULL) forget(k, id);
        return true;
    }
    if (n == NULL ? !k->by_force : !is_idle(k, n)) return true;
    return take(k, n, id);
}

/* Replays "XCLAIM key group consumer seen {id delivered deliveries}…". Each entry may be pending
 * already or not. */
static void replay_claims(struct exec *x)
{
    struct claim k = {.x = x};
    int64_t seen, when, deliveries;
    if (!find_group(&k) || !exec_arg_i64(x, 4, &seen)) return;
    k.consumer = stream_consumer_find(k.group, x->argv[3]);
    if (k.consumer == NULL) {
        reply_error(x->reply, "ERR no such consumer");
        return;
    }
    if (!exec_open_as(x, x->argv[1], VALUE_STREAM, &k.c)) return;
    for (uint32_t i = 5; i + 2 < x->argc; i += 3) {
        struct stream_id id;
        if (!stream_arg_id(x, i, 0, &id) || !exec_arg_i64(x, i + 1, &when) ||
            !exec_arg_i64(x, i + 2, &deliveries))
            return;
        struct stream_nack *n = stream_try_pend(stream_in(&k), k.group, k.consumer, id, when);
        if (n == NULL) {
            exec_abandon(x, &k.c);
            return;
        }
        n->deliveries = (uint64_t)deliveries;
    }
    if (seen >= 0) k.consumer->seen_ms = k.consumer->active_ms = seen;
    exec_commit_aside(x, &k.c);
    exec_log_same(x, &k.c);
}

static uint64_t cost_of_entry(struct exec *x, struct bytes id_bytes, const void *stream)
{
    struct stream_id id;
    (void)x;
    memcpy(&id, id_bytes.data, sizeof id);
    return COPY_STEPS(stream_pairs_reply_bytes_of(stream, id));
}

/* Charges work for repeated IDs, since an entry appears in the reply as often as it is named. */
static bool afford_ids(const struct claim *k, const struct claim_options *o)
{
    if (k->ids_only || o->count <= FREE_REPEATS) return true;
    struct db_key key = exec_key(k->x, k->x->argv[1]);
    struct bytes *names = arena_alloc(k->x->scratch, o->count * sizeof *names);
    for (uint32_t i = 0; i < o->count; i++)
        names[i] = bytes_view(&o->ids[i], sizeof *o->ids);
    return exec_afford_repeats(k->x, names, o->count, cost_of_entry,
                               stream_of(exec_peek(k->x, &key)));
}

/* Makes room for a workspace's reply. Returns false after an error reply. */
static bool afford_claimed(const struct claim *k, const struct claim_options *o)
{
    if (!(k->x->access & ACCESS_SCOPED)) return true;
    size_t bytes = 0;
    for (uint32_t i = 0; i < o->count; i++)
        bytes += reply_bytes_of(k, idtree_find(&k->group->pending, o->ids[i]), o->ids[i]);
    return exec_afford_reply(k->x, bytes);
}

static void run_xclaim(struct exec *x)
{
    struct claim k = {.x = x, .when_ms = -1, .deliveries = -1};
    struct claim_options o = {.count = 0};
    if (x->replay) {
        replay_claims(x);
        return;
    }
    if (!find_group(&k) || !read_min_idle(&k, "ERR Invalid min-idle-time argument for XCLAIM") ||
        !read_claim(&k, &o) || !afford_ids(&k, &o) || !afford_claimed(&k, &o) ||
        !begin(&k, o.count, false))
        return;
    advance_group(&k, o.last);
    for (uint32_t i = 0; i < o.count; i++)
        if (!claim_id(&k, o.ids[i])) break; /* Stop if memory runs out. */
    reply_taken(&k);
    end(&k);
}

/* ---- XAUTOCLAIM */

static bool read_autoclaim(struct claim *k, struct stream_id *start, int64_t *count)
{
    struct exec *x = k->x;
    if (!read_min_idle(k, "ERR Invalid min-idle-time argument for XAUTOCLAIM") ||
        !stream_arg_start(x, 5, start))
        return false;
    for (uint32_t i = 6; i < x->argc; i++) {
        if (i + 1 < x->argc && bytes_is(x->argv[i], "COUNT")) {
            if (!exec_arg_range(x, ++i, 1, INT64_MAX / (int64_t)sizeof(struct stream_id),
                                "ERR COUNT must be > 0", count))
                return false;
        } else if (bytes_is(x->argv[i], "JUSTID")) {
            k->ids_only = true;
        } else {
            reply_error(x->reply, ERR_SYNTAX);
            return false;
        }
    }
    return true;
}

static uint64_t looks_for(uint64_t count)
{
    return count > UINT64_MAX / STREAM_LOOKS_PER_CLAIM ? UINT64_MAX
                                                       : count * STREAM_LOOKS_PER_CLAIM;
}

/* Makes room for a workspace's reply. Returns false after an error reply. */
static bool afford_claimed_from(const struct claim *k, struct stream_id start, uint64_t count)
{
    if (!(k->x->access & ACCESS_SCOPED)) return true;
    size_t bytes = 0;
    struct idtree_cursor at = idtree_from(&k->group->pending, start);
    for (uint64_t looks = looks_for(count); at.leaf != NULL && looks > 0 && count > 0; looks--) {
        const struct stream_nack *n = idtree_at(at)->item;
        if (is_idle(k, n) || !stream_has(k->stream, n->id)) {
            bytes += reply_bytes_of(k, n, n->id);
            count--;
        }
        idtree_step(&at, false);
    }
    return exec_afford_reply(k->x, bytes);
}

/* Returns the ID at which the next call continues, or 0-0 at the end. */
static struct stream_id claim_from(struct claim *k, struct stream_id start, uint64_t count)
{
    uint64_t looks = looks_for(count);
    struct idtree_cursor at = idtree_from(&k->group->pending, start);
    for (; at.leaf != NULL && looks > 0 && count > 0; looks--) {
        struct stream_nack *n = idtree_at(at)->item;
        struct stream_id id = n->id;
        if (!stream_has(stream_in(k), id)) {
            forget(k, id);
            count--;
            at = idtree_from(&k->group->pending, id);
            continue;
        }
        if (is_idle(k, n)) {
            if (!take(k, n, id)) return id;
            count--;
        }
        /* The cursor is still valid, because a claim does not change the group's tree of pending
         * entries. */
        idtree_step(&at, false);
    }
    return at.leaf == NULL ? STREAM_ID_MIN : idtree_at(at)->id;
}

static void run_xautoclaim(struct exec *x)
{
    struct claim k = {.x = x, .when_ms = x->now_ms, .deliveries = -1};
    struct stream_id start;
    int64_t count = 100;
    if (!read_autoclaim(&k, &start, &count) || !find_group(&k)) return;
    uint64_t pending = k.group->pending.count, most = (uint64_t)count;
    if (!afford_claimed_from(&k, start, most) ||
        !begin(&k, most < pending ? most : pending, k.min_idle <= 0))
        return;
    struct stream_id next = claim_from(&k, start, most);
    reply_array(x->reply, 3);
    stream_reply_id(x->reply, next);
    reply_taken(&k);
    reply_array(x->reply, k.gone_count);
    for (uint32_t i = 0; i < k.gone_count; i++)
        stream_reply_id(x->reply, k.gone[i]);
    end(&k);
}

/* ---- Command specs. */

#define OF_GROUP                                                                                   \
    .acl = ACL_STREAM, .keys = {1, 1, 1}, .spread = SPREAD_KEY, .group = "stream",                 \
    .flags = CMD_WRITE | CMD_FAST

// clang-format off
static const struct cmd_spec rows[] = {
    {.name = "XAUTOCLAIM", .run = run_xautoclaim, .copy = COPIES_IF_OPTIONS, .arity = -6, OF_GROUP, .key_flags = KEY_RW | KEY_DELETE, .since = "6.2.0",
     .complexity = "O(1) for COUNT entries", .tips = "nondeterministic_output", .preset = PRESET_DATA, .temporal = HISTORY_GROWS,
     .summary = "Transfers entries that have been pending for long to a consumer, starting at an ID.",
     .syntax = "key group consumer min-idle-time start [COUNT count] [JUSTID]",
     .history = "7.0.0:Added an element to the reply array, containing deleted entries the command cleared from the PEL"},
    {.name = "XCLAIM", .run = run_xclaim, .copy = COPIES_IF_OPTIONS, .arity = -6, OF_GROUP, .key_flags = KEY_RW | KEY_UPDATE, .opcode = OP_XCLAIM, .since = "5.0.0",
     .complexity = "O(log N) for each ID, N the number of pending entries", .tips = "nondeterministic_output", .preset = PRESET_DATA, .temporal = HISTORY_GROWS, .traits = TRAIT_TIME_OPTION,
     .summary = "Gives a consumer entries that are pending for others.",
     .syntax = "key group consumer min-idle-time id [id ...] [IDLE ms] [TIME unix-time-milliseconds] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID lastid]"},
};
// clang-format on

const struct cmd_table stream_claim_cmds = {.rows = rows, .count = COUNT_OF(rows)};
