/* node/cluster/member/slots_cmd.c: CLUSTERSCAN and CLUSTER SLOT-STATS, which report what this node's
 * slots hold. Every worker answers for its own slots, and the connection's worker merges the
 * answers. */
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "node/cluster/member/cluster.h"
#include "node/core/commands.h"
#include "shard/base/glob.h"
#include "shard/exec/meter.h"
#include "shard/types/value.h"

#define ERR_SLOT "ERR Invalid or out of range slot"

static const struct slotmap *map_of(const struct call *c)
{
    return call_conn(c)->worker->map;
}

/* Without cluster mode, replies with an error and returns false. */
static bool is_on(struct call *c)
{
    if (map_of(c) != NULL) return true;
    reply_error(c->reply, "ERR This instance has cluster support disabled");
    return false;
}

static bool owns(const struct call *c, uint32_t slot)
{
    const struct slotmap *m = map_of(c);
    return m->group_of[slot] == m->nodes[call_conn(c)->worker->map_me].group;
}

static bool parse_slot(struct call *c, uint32_t i, uint16_t *out)
{
    uint64_t slot;
    if (num_parse_u64(c->argv[i], &slot) && slot < SLOT_COUNT) {
        *out = (uint16_t)slot;
        return true;
    }
    reply_error(c->reply, ERR_SLOT);
    return false;
}

/* ---- CLUSTERSCAN. A cursor has the form fingerprint-{tag}-position. The tag hashes to the
 * slot, so that clients route the command to the right node. The position in the slot's hash
 * table is valid only in the process with that fingerprint; any other process starts the slot
 * over. A tag rule can move keys into slots that are done, so the position's upper half has the rules'
 * version, and the whole scan starts over when that changes. */

#define TAG_LEN 3u
#define CURSOR_MAX 64u

static char tags[SLOT_COUNT][TAG_LEN];

static void find_tags(void)
{
    static const char letters[] = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    const uint32_t n = sizeof letters - 1;
    for (uint32_t i = 0, left = SLOT_COUNT; left > 0 && i < n * n * n; i++) {
        const char tag[TAG_LEN] = {letters[i / n / n], letters[i / n % n], letters[i % n]};
        char *to = tags[slot_of_name(bytes_view(tag, TAG_LEN))];
        if (to[0] != 0) continue;
        memcpy(to, tag, TAG_LEN);
        left--;
    }
}

static uint32_t fingerprint(void)
{
    /* The hash function's key is random for each process, so this value identifies the process. */
    return (uint32_t)hash_bytes(BYTES_LIT("clusterscan"));
}

/* Returns the upper half of a cursor's position. Members of 0.3.0 do not pass it on. */
static uint64_t rules_mark(const struct call *c)
{
    return map_of(c)->level >= LEVEL_0_4 ? map_of(c)->rules_version << 32 : 0;
}

struct slot_scan {
    uint64_t at;    /* The cursor for db_scan(). */
    uint64_t rules; /* rules_mark() when this call began. */
    uint16_t slot;
    uint8_t db;
    bool alone;           /* The SLOT option was given, so the scan ends with this slot. */
    enum value_type type; /* VALUE_NONE matches any type. */
    uint64_t count;
    size_t pattern_len;
    bool matches;
    uint8_t pattern[];
};

struct found { /* The header of one worker's answer. */
    uint64_t at;
    int64_t keys;       /* How many key names follow the header. */
    int64_t steps_left; /* Negative if the pattern took too many steps. */
    uint32_t next;      /* This worker's next slot that has keys. */
};

struct scan_walk {
    const struct slot_scan *s;
    struct reply names;
    int64_t now_ms, keys, steps_left;
    uint64_t seen;
};

static void scan_record(void *ctx, struct record *r)
{
    struct scan_walk *k = ctx;
    const struct slot_scan *s = k->s;
    k->seen++;
    if (record_expired(r, k->now_ms) || (s->type != VALUE_NONE && record_type(r) != s->type) ||
        (s->matches &&
         !glob_match_within(bytes_view(s->pattern, s->pattern_len), record_key(r), &k->steps_left)))
        return;
    reply_bulk(&k->names, record_key(r));
    k->keys++;
}

static uint32_t next_with_keys(const struct worker *w, uint8_t db, uint32_t slot)
{
    do
        slot++;
    while (slot < SLOT_COUNT && (slot_shard((uint16_t)slot, node.shards) != w->index ||
                                 db_slot_count(w->shard.ks, db, (uint16_t)slot) == 0));
    return slot;
}

static void scan_on_worker(const struct worker *w, const struct slot_scan *s, struct buf *out)
{
    struct found f = {.next = next_with_keys(w, s->db, s->slot)};
    struct scan_walk k = {.s = s,
                          .names = {.out = out, .proto = 2},
                          .now_ms = reactor_now_ms(&w->shard.reactor),
                          .steps_left = EXEC_STEPS};
    buf_add(out, &f, sizeof f);
    if (slot_shard(s->slot, node.shards) != w->index) return;
    uint64_t steps = s->count > UINT64_MAX / 10 ? UINT64_MAX : 10 * s->count, at = s->at;
    bool more = db_slot_count(w->shard.ks, s->db, s->slot) > 0;
    while (more && steps-- > 0 && k.seen < s->count) {
        at = db_scan(w->shard.ks, s->db, at, scan_record, &k);
        /* A position of 0 means that db_scan() has reached the next slot. */
        more = (at & UINT32_MAX) != 0;
    }
    f.at = more ? at & UINT32_MAX : 0;
    f.keys = k.keys;
    f.steps_left = k.steps_left;
    memcpy(out->data, &f, sizeof f);
}

/* Answers for one worker. Key names are data, so the reply waits for the WAL commit just as that
 * of GET does. */
static void begin_scan(struct worker *w, struct everywhere *ask, void *arg)
{
    const struct slot_scan *s = arg;
    bool shows = slot_shard(s->slot, node.shards) == w->index;
    scan_on_worker(w, s, worker_answer_out(w, ask));
    worker_answer_on_commit(w, ask, shows ? shard_commit_lsn(&w->shard) : 0);
}

static void reply_cursor(struct reply *r, uint32_t mark, uint32_t slot, uint64_t at)
{
    char text[CURSOR_MAX];
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    (void)pthread_once(&once, find_tags);
    int n = snprintf(text, sizeof text, "%x-{%.*s}-%llu", mark, (int)TAG_LEN, tags[slot],
                     (unsigned long long)at);
    reply_bulk(r, bytes_view(text, (size_t)n));
}

/* Returns the next slot to scan. That is `with_keys`, the next slot with keys here, unless an
 * earlier slot belongs to another node. */
static uint32_t next_slot(const struct call *c, uint32_t slot, uint32_t with_keys)
{
    do
        slot++;
    while (slot < with_keys && owns(c, slot));
    return slot;
}

static void scan_join(struct call *c, void *arg, const struct bytes *answers, uint32_t count)
{
    struct slot_scan *s = arg;
    struct found f, mine = {0};
    uint32_t next = SLOT_COUNT, home = slot_shard(s->slot, node.shards);
    for (uint32_t i = 0; i < count; i++) {
        memcpy(&f, answers[i].data, sizeof f);
        if (f.next < next) next = f.next;
        if (i == home) mine = f;
    }
    if (mine.steps_left < 0) {
        reply_error(c->reply, ERR_STEPS);
    } else if (!c->reply->muted) {
        reply_array(c->reply, 2);
        if (mine.at == 0 && !s->alone) next = next_slot(c, s->slot, next);
        if (mine.at != 0)
            reply_cursor(c->reply, fingerprint(), s->slot, s->rules | mine.at);
        else if (s->alone || next == SLOT_COUNT)
            reply_bulk(c->reply, BYTES_LIT("0"));
        else
            reply_cursor(c->reply, 0, next, s->rules);
        reply_array(c->reply, mine.keys);
        reply_raw(c->reply,
                  bytes_view(answers[home].data + sizeof f, answers[home].len - sizeof f));
    }
    mem_free(MEM_EXEC, s, sizeof *s + s->pattern_len);
}

struct scan_options {
    struct bytes pattern;
    enum value_type type;
    int64_t count;
    uint16_t slot;
    bool alone;
};

static bool parse_type(struct call *c, struct bytes name, enum value_type *out)
{
    *out = value_type_by_name(name);
    if (*out != VALUE_NONE) return true;
    reply_errorf(c->reply, "ERR unknown type name '%.*s'", (int)(name.len < 64 ? name.len : 64),
                 (const char *)name.data);
    return false;
}

/* Parses the options. On false it has replied with an error. */
static bool parse_scan(struct call *c, struct scan_options *o)
{
    *o = (struct scan_options){.count = 10, .type = VALUE_NONE, .pattern = BYTES_LIT("*")};
    for (uint32_t i = 2; i < c->argc; i += 2) {
        const char *error = i + 1 < c->argc ? NULL : ERR_SYNTAX;
        if (error == NULL && bytes_is(c->argv[i], "SLOT")) {
            if (!parse_slot(c, i + 1, &o->slot)) return false;
            o->alone = true;
        } else if (error == NULL && bytes_is(c->argv[i], "TYPE")) {
            if (!parse_type(c, c->argv[i + 1], &o->type)) return false;
        } else if (error == NULL && bytes_is(c->argv[i], "MATCH")) {
            o->pattern = c->argv[i + 1];
        } else if (error == NULL && bytes_is(c->argv[i], "COUNT")) {
            if (!num_parse_i64(c->argv[i + 1], &o->count)) error = ERR_NOT_INT;
            if (error == NULL && o->count < 1) error = ERR_SYNTAX;
        } else {
            error = ERR_SYNTAX;
        }
        if (error == NULL) continue;
        reply_error(c->reply, error);
        return false;
    }
    return true;
}

/* Extracts the position from a cursor. Its lower half is 0 if the fingerprint is not this process's. */
static bool parse_cursor(struct bytes text, uint64_t *at_out)
{
    char mark[16];
    const uint8_t *first = memchr(text.data, '-', text.len);
    const uint8_t *last = memrchr(text.data, '-', text.len);
    if (first == last ||
        !num_parse_u64(bytes_view(last + 1, (size_t)(text.data + text.len - last - 1)), at_out))
        return false;
    int n = snprintf(mark, sizeof mark, "%x", fingerprint());
    bool known = bytes_equal(bytes_view(text.data, (size_t)(first - text.data)),
                             bytes_view(mark, (size_t)n));
    if (!known) *at_out &= ~(uint64_t)UINT32_MAX;
    return true;
}

static void start_scan(struct call *c, const struct scan_options *o, uint64_t at)
{
    struct slot_scan *s = mem_alloc(MEM_EXEC, sizeof *s + o->pattern.len);
    *s = (struct slot_scan){.db = c->db,
                            .at = db_scan_from_slot(o->slot) | (uint32_t)at,
                            .rules = rules_mark(c),
                            .slot = o->slot,
                            .alone = o->alone,
                            .type = o->type,
                            .count = (uint64_t)o->count,
                            .matches = !bytes_equal(o->pattern, BYTES_LIT("*")),
                            .pattern_len = o->pattern.len};
    if (o->pattern.len > 0) memcpy(s->pattern, o->pattern.data, o->pattern.len);
    worker_ask_all(c, begin_scan, scan_join, s);
}

static void run_clusterscan(struct call *c)
{
    struct scan_options o;
    uint64_t at = 0;
    struct bytes cursor = c->argv[1];
    bool is_first = bytes_equal(cursor, BYTES_LIT("0"));
    if (!is_on(c) || !parse_scan(c, &o)) return;
    if (!is_first && !parse_cursor(cursor, &at)) {
        reply_error(c->reply, "ERR Invalid cursor");
    } else if (is_first || (!o.alone && at >> 32 != rules_mark(c) >> 32)) {
        reply_array(c->reply, 2);
        reply_cursor(c->reply, 0, o.slot, rules_mark(c));
        reply_array(c->reply, 0);
    } else if (o.alone && o.slot != slot_of_name(cursor)) {
        reply_error(c->reply, "ERR Cursor slot mismatch with SLOT argument");
    } else {
        o.slot = slot_of_name(cursor);
        start_scan(c, &o, at);
    }
}

/* ---- CLUSTER SLOT-STATS */

struct stats_query {
    uint32_t from, to;
    uint32_t limit;
    bool sorted, rising;
};
struct slot_keys {
    uint64_t keys;
    uint32_t slot;
};

static void stats_on_worker(struct worker *w, void *arg, struct buf *out)
{
    const struct stats_query *q = arg;
    for (uint32_t slot = q->from; slot <= q->to; slot++) {
        if (slot_shard((uint16_t)slot, node.shards) != w->index) continue;
        uint64_t keys = cluster_slot_keys(&w->shard, (uint16_t)slot);
        buf_add(out, &keys, sizeof keys);
    }
}

static int by_keys(const void *a, const void *b)
{
    const struct slot_keys *x = a, *y = b;
    if (x->keys != y->keys) return x->keys < y->keys ? -1 : 1;
    return x->slot < y->slot ? -1 : 1;
}

static int by_keys_falling(const void *a, const void *b)
{
    const struct slot_keys *x = a, *y = b;
    return x->keys != y->keys ? -by_keys(a, b) : x->slot < y->slot ? -1 : 1;
}

static void reply_stats(struct call *c, const struct stats_query *q, const struct slot_keys *s,
                        uint32_t count)
{
    if (q->limit < count) count = q->limit;
    reply_array(c->reply, count);
    for (uint32_t i = 0; i < count; i++) {
        reply_array(c->reply, 2);
        reply_i64(c->reply, s[i].slot);
        reply_map(c->reply, 1);
        reply_bulk_text(c->reply, "key-count");
        reply_i64(c->reply, (int64_t)s[i].keys);
    }
}

static void stats_join(struct call *c, void *arg, const struct bytes *answers, uint32_t count)
{
    struct stats_query *q = arg;
    size_t at[SHARDS_MAX] = {0}, bytes = (q->to - q->from + 1) * sizeof(struct slot_keys);
    struct slot_keys *all = c->reply->muted ? NULL : mem_alloc(MEM_EXEC, bytes);
    uint32_t n = 0;
    (void)count;
    for (uint32_t slot = q->from; slot <= q->to && all != NULL; slot++) {
        uint32_t shard = slot_shard((uint16_t)slot, node.shards);
        memcpy(&all[n].keys, answers[shard].data + at[shard], sizeof all[n].keys);
        at[shard] += sizeof all[n].keys;
        all[n].slot = slot;
        n += owns(c, slot);
    }
    if (all != NULL) {
        if (q->sorted) qsort(all, n, sizeof *all, q->rising ? by_keys : by_keys_falling);
        reply_stats(c, q, all, n);
        mem_free(MEM_EXEC, all, bytes);
    }
    mem_free(MEM_EXEC, q, sizeof *q);
}

/* Parses "SLOTSRANGE first last". Returns NULL or the error. */
static const char *parse_range(struct call *c, struct stats_query *q, char text[128])
{
    uint64_t from, to;
    if (!num_parse_u64(c->argv[3], &from) || !num_parse_u64(c->argv[4], &to) ||
        from >= SLOT_COUNT || to >= SLOT_COUNT)
        return ERR_SLOT;
    q->from = (uint32_t)from;
    q->to = (uint32_t)to;
    if (from <= to) return NULL;
    (void)snprintf(text, 128, "ERR Start slot number %u is greater than end slot number %u",
                   q->from, q->to);
    return text;
}

/* Parses "ORDERBY key-count [LIMIT n] [ASC | DESC]". Valkey's other metrics are not collected.
 * Returns NULL or the error. */
static const char *parse_order(struct call *c, struct stats_query *q)
{
    bool limited = false, directed = false;
    q->sorted = true;
    if (!bytes_is(c->argv[3], "key-count")) return "ERR Unrecognized sort metric for ORDERBY.";
    for (uint32_t i = 4; i < c->argc; i++) {
        bool rising = bytes_is(c->argv[i], "ASC"), limits = bytes_is(c->argv[i], "LIMIT");
        int64_t limit;
        if (!rising && !bytes_is(c->argv[i], "DESC") && !(limits && i + 1 < c->argc))
            return ERR_SYNTAX;
        if (limits ? limited : directed)
            return "ERR Multiple filters of the same type are disallowed.";
        if (!limits) {
            q->rising = rising;
            directed = true;
            continue;
        }
        if (!num_parse_i64(c->argv[++i], &limit) || limit < 1 || limit > SLOT_COUNT)
            return "ERR Limit has to lie in between 1 and 16384 (maximum number of slots).";
        q->limit = (uint32_t)limit;
        limited = true;
    }
    return NULL;
}

static void run_slot_stats(struct call *c)
{
    struct stats_query query = {.to = SLOT_COUNT - 1, .limit = SLOT_COUNT};
    const char *error;
    char text[128];
    if (!is_on(c)) return;
    if (bytes_is(c->argv[2], "SLOTSRANGE") && c->argc == 5)
        error = parse_range(c, &query, text);
    else if (bytes_is(c->argv[2], "ORDERBY"))
        error = parse_order(c, &query);
    else
        error = "ERR unknown subcommand or wrong number of arguments for 'SLOT-STATS'. Try CLUSTER "
                "HELP.";
    if (error != NULL) {
        reply_error(c->reply, error);
        return;
    }
    struct stats_query *q = mem_alloc(MEM_EXEC, sizeof *q);
    *q = query;
    worker_everywhere(c, stats_on_worker, stats_join, q);
}

/* ---- command specs */

// clang-format off
static const struct cmd_spec subs[] = {
    {.name = "SLOT-STATS", .run_conn = run_slot_stats, .arity = -4, .flags = CMD_STALE | CMD_LOADING, .group = "cluster", .since = "8.2.0",
     .complexity = "O(N), N the number of slots; with ORDERBY O(N log N)", .tips = "nondeterministic_output request_policy:all_shards", .preset = PRESET_ADMIN,
     .summary = "Returns how many keys the slots of this node have.", .syntax = "<SLOTSRANGE start-slot end-slot | ORDERBY metric [LIMIT limit] [ASC | DESC]>"},
};
static const struct cmd_spec rows[] = {
    {.name = "CLUSTER", .subs = subs, .subs_count = COUNT_OF(subs)},
    {.name = "CLUSTERSCAN", .run_conn = run_clusterscan, .arity = -2, .flags = CMD_READONLY, .acl = ACL_KEYSPACE, .keys = {1, 1, 1}, .key_flags = KEY_NOT_KEY,
     .group = "generic", .since = "9.1.0", .complexity = "O(1) for every call, O(N) for a whole iteration, N the number of keys",
     .tips = "nondeterministic_output request_policy:special response_policy:special", .preset = PRESET_ADMIN, .proxy = VIA_SLOT, .traits = TRAIT_SCANS_SLOT,
     .summary = "Iterates over the keys of the cluster, slot by slot.", .syntax = "cursor [MATCH pattern] [COUNT count] [TYPE type] [SLOT slot]"},
};
// clang-format on

const struct cmd_table cluster_slots_cmds = {.rows = rows, .count = COUNT_OF(rows)};
