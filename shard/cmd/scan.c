/* The commands on whole databases: SCAN, KEYS, RANDOMKEY, DBSIZE, FLUSHDB, FLUSHALL and SWAPDB.
 * Each runs on one shard and sees only that shard's slots. spec.spread says how the node combines
 * the shards' replies. */
#include <limits.h>

#include "shard/base/scope.h"
#include "shard/cmd/cmd.h"
#include "shard/cmd/db_args.h"
#include "shard/cmd/scan_args.h"
#include "shard/db/hidden.h"
#include "shard/db/reserved.h"
#include "shard/exec/engines.h"
#include "shard/exec/shard.h"

/* ---- SCAN and KEYS */

struct filter {
    struct scan_args args;
    /* The value type that TYPE names. It is VALUE_NONE for an unknown name, which no key
     * matches. */
    enum value_type type;
    uint8_t flags; /* A record must have these. */
};

/* The records that a walk has found. They do not move while nothing is changed. */
struct found {
    struct found *next;
    uint32_t count;
    struct record *at[60];
};

struct walk {
    struct exec *x;
    struct filter filter;
    /* The number of keys visited, before filtering. COUNT limits this number, not the matches. */
    int64_t seen;
    int64_t kept_count;
    struct found *kept, **kept_tail;
    struct found *expired;
};

static struct found *found_new(struct exec *x, struct found *next)
{
    struct found *f = arena_alloc(x->scratch, sizeof *f);
    f->next = next;
    f->count = 0;
    return f;
}

static void keep(struct walk *w, struct record *r)
{
    struct found *f = *w->kept_tail;
    if (f == NULL) {
        f = *w->kept_tail = found_new(w->x, NULL);
    } else if (f->count == COUNT_OF(f->at)) {
        w->kept_tail = &f->next;
        f = f->next = found_new(w->x, NULL);
    }
    f->at[f->count++] = r;
    w->kept_count++;
}

static void keep_expired(struct walk *w, struct record *r)
{
    if (w->expired == NULL || w->expired->count == COUNT_OF(w->expired->at))
        w->expired = found_new(w->x, w->expired);
    w->expired->at[w->expired->count++] = r;
}

static bool passes(const struct filter *f, const struct record *r)
{
    if ((r->flags & f->flags) != f->flags) return false;
    if (f->args.type.data != NULL && record_type(r) != f->type) return false;
    return scan_wants(&f->args, record_key(r));
}

static void scan_record(void *ctx, struct record *r)
{
    struct walk *w = ctx;
    w->seen++;
    if (record_expired(r, exec_passed_ms(w->x)))
        keep_expired(w, r);
    else if (passes(&w->filter, r))
        keep(w, r);
}

static void reply_kept(struct walk *w)
{
    reply_array(w->x->reply, w->kept_count);
    for (const struct found *f = w->kept; f != NULL; f = f->next)
        for (uint32_t i = 0; i < f->count; i++)
            reply_bulk(w->x->reply, exec_shown(w->x, record_key(f->at[i])));
}

/* Deletes the expired keys that the scan met. This must wait until the scan is over and the reply
 * is written, because deleting may merge buckets. */
static void delete_expired(struct walk *w)
{
    for (const struct found *f = w->expired; f != NULL; f = f->next) {
        for (uint32_t i = 0; i < f->count; i++) {
            struct db_key key = exec_key(w->x, record_key(f->at[i]));
            const struct record *gone = exec_peek(w->x, &key);
            assert(gone == NULL); /* The lookup deletes an expired key. */
        }
    }
}

/* Returns the cursor of the next shard's first slot, or 0 after the last shard. The node finds a
 * cursor's shard by its slot. */
static uint64_t place_after_shard(const struct exec *x)
{
    if (x->shard_index + 1 >= x->shards) return 0;
    return db_scan_from_slot((uint16_t)((x->shard_index + 1) * SLOT_BLOCK));
}

/* Returns the next cursor, or 0 when the scan has reached the slot `until` or the end. */
static uint64_t scan_until(struct walk *w, uint64_t place, uint32_t until)
{
    uint64_t steps_max = scan_steps_max(&w->filter.args);
    for (uint64_t steps = 1;; steps++) {
        place = db_scan_visible(w->x->ks, w->x->key.db, place, scan_record, w);
        if (place == 0 || db_scan_slot(place) >= until) return 0;
        bool enough = steps >= steps_max || w->seen >= w->filter.args.count;
        if (enough && cursor_is_small_at(place)) return place;
    }
}

static uint64_t scan_shard(struct walk *w, uint64_t place)
{
    place = scan_until(w, place, SLOT_COUNT);
    return place != 0 ? place : place_after_shard(w->x);
}

/* Scans the one slot that holds all keys of a TAGGED workspace, or of a pattern with a hash tag. */
static uint64_t scan_slot(struct walk *w, uint64_t place, uint16_t slot)
{
    if (db_scan_slot(place) != slot) place = db_scan_from_slot(slot);
    return exec_owns_slot(w->x, slot) ? scan_until(w, place, slot + 1u) : place;
}

void scan_keys(struct exec *x, uint32_t at, uint32_t allowed)
{
    uint64_t cursor;
    struct walk w = {.x = x, .kept_tail = &w.kept};
    struct scan_args *args = &w.filter.args;
    if (!scan_parse_cursor(x, at, &cursor) || !scan_parse_options(x, 2 * at, allowed, args)) return;
    w.filter.flags = allowed & SCAN_BLESSED ? RECORD_BLESSED : 0;
    w.filter.type = value_type_by_name(args->type);
    bool one_slot = (x->access & ACCESS_SCOPED) && scope_is_tagged(scope_of(args->pattern));
    uint16_t slot = one_slot ? slot_of_key(args->pattern) : 0;
    if (!one_slot && (x->access & scan_tagged_access) && slot_of_pattern(args->pattern, &slot)) {
        one_slot = true;
        if (x->in_script && !cursor_is_of_slot(cursor, slot)) {
            reply_error(x->reply, ERR_CURSOR_OF_OTHER_SLOT);
            return;
        }
    }
    uint64_t place = cursor_place(cursor);
    if (cursor >> 32 != 0 && cursor >> 32 != scan_tag)
        place = db_scan_from_slot(db_scan_slot(place));
    place = one_slot ? scan_slot(&w, place, slot) : scan_shard(&w, place);
    uint64_t tag = (x->access & scan_tagged_access) && (uint32_t)place != 0 ? scan_tag : 0;
    scan_reply_cursor(x, tag << 32 | cursor_of_place(place));
    reply_kept(&w);
    delete_expired(&w);
}

static void run_scan(struct exec *x)
{
    scan_keys(x, 1, SCAN_TYPE);
}

static void keys_record(void *ctx, struct record *r)
{
    struct walk *w = ctx;
    if (record_expired(r, exec_passed_ms(w->x)) || !passes(&w->filter, r)) return;
    reply_bulk(w->x->reply, record_key(r));
    w->kept_count++;
}

static void run_keys(struct exec *x)
{
    struct walk w = {.x = x, .filter.args = {.x = x, .reply = x->reply}};
    w.filter.args.pattern = x->argv[1];
    w.filter.args.matches = !bytes_equal(x->argv[1], BYTES_LIT("*"));
    struct reply_later later = reply_later(x->reply, '*');
    uint64_t cursor = 0;
    do {
        cursor = db_scan_visible(x->ks, x->key.db, cursor, keys_record, &w);
    } while (cursor != 0);
    reply_later_done(x->reply, later, w.kept_count);
}

/* ---- RANDOMKEY and DBSIZE */

/* RANDOMKEY deletes the expired keys that it meets. If the WAL has no space for that, it gives up
 * after this many tries. */
#define RANDOM_TRIES_MAX 100

static void run_randomkey(struct exec *x)
{
    uint32_t tries = 0;
    for (;;) {
        uint64_t before = db_count(x->ks, x->key.db);
        const struct record *r = db_random_visible(x->ks, x->key.db, x->rng);
        if (r == NULL) break;
        struct db_key key = exec_key(x, record_key(r));
        if (exec_peek(x, &key) != NULL) {
            reply_bulk(x->reply, record_key(r));
            return;
        }
        if (db_count(x->ks, x->key.db) == before && ++tries == RANDOM_TRIES_MAX) break;
    }
    reply_null(x->reply);
}

static void run_dbsize(struct exec *x)
{
    reply_i64(x->reply, (int64_t)db_count_visible(x->ks, x->key.db));
}

/* ---- FLUSHDB, FLUSHALL and SWAPDB. A serving shard holds only its own slots. In a replay, the
 * record concerns the slots of the WAL that it came from, which may be some of this shard's, or
 * none. */

static bool owns_slot(const void *ctx, uint16_t slot)
{
    const struct exec *x = ctx;
    return exec_owns_slot(x, slot);
}

/* Returns the number of deleted keys. */
static uint64_t flush(struct exec *x, uint8_t db)
{
    uint64_t before = db_count(x->ks, db);
    if (x->replay) {
        struct db_garbage *g = db_detach_slots(x->ks, db, owns_slot, x);
        /* The record of a flush across nodes must not be counted among the clients' freed keys. */
        if (!(x->replay & REPLAY_FREES) && !(db == RESERVED_DB && before == 1))
            shard_free_garbage(x->shard, g);
        else
            while (g != NULL && !db_garbage_free_slice(g, UINT32_MAX))
                continue;
    } else {
        shard_free_garbage(x->shard, db_detach(x->ks, db));
    }
    return before - db_count(x->ks, db);
}

/* SYNC and ASYNC are the same: the database is empty at once, and its memory is freed in slices. */
bool db_args_of_flush(struct exec *x)
{
    if (x->argc == 1) return true;
    if (x->argc == 2 && (bytes_is(x->argv[1], "SYNC") || bytes_is(x->argv[1], "ASYNC")))
        return true;
    reply_error(x->reply, ERR_SYNTAX);
    return false;
}

/* Returns true if the flush must be logged. Taps, and readers of all shards' WALs, need the record
 * even from an empty shard, because they may treat one shard's record as the flush of all
 * shards. */
static bool needs_record(const struct exec *x, uint64_t keys)
{
    return keys > 0 || x->shard->taps.first != NULL || x->shard->tx.txid != 0 ||
           x->shard->tx.shared;
}

/* As in Redis, a flush without ASYNC has freed its memory when it replies, unless that takes long. */
static void end_flush(struct exec *x, uint64_t keys)
{
    if (!x->replay && (x->argc == 1 || bytes_is(x->argv[1], "SYNC"))) shard_free_some(x->shard);
    stat_bump(&x->shard->stats.dirty, keys);
    reply_ok(x->reply);
}

static void run_flushdb(struct exec *x)
{
    if (!db_args_of_flush(x) || !engines_flush_request(x, x->key.db)) return;
    exec_touch_db(x, x->key.db, -1);
    uint64_t keys = flush(x, x->key.db);
    if (needs_record(x, keys)) exec_log_all(x, x->key.db, OP_FLUSHDB, NULL, 0);
    end_flush(x, keys);
}

static void run_flushall(struct exec *x)
{
    if (!db_args_of_flush(x) || !engines_flush_request(x, -1)) return;
    uint64_t keys = 0;
    for (uint32_t db = 0; db < DATABASES_MAX; db++) {
        /* A database number beyond the setting `databases` can still hold keys, if the node ran
         * with a higher setting before (replay.c). */
        if (db >= x->shard->databases && db_count(x->ks, (uint8_t)db) == 0) continue;
        exec_touch_db(x, (uint8_t)db, -1);
        keys += flush(x, (uint8_t)db);
    }
    if (needs_record(x, keys)) exec_log_all(x, 0, OP_FLUSHALL, NULL, 0);
    end_flush(x, keys);
}

bool db_args_of_swap(struct exec *x, int64_t *a_out, int64_t *b_out)
{
    if (!exec_arg_range(x, 1, INT_MIN, INT_MAX, "ERR invalid first DB index", a_out) ||
        !exec_arg_range(x, 2, INT_MIN, INT_MAX, "ERR invalid second DB index", b_out))
        return false;
    if (*a_out >= 0 && *a_out < x->databases && *b_out >= 0 && *b_out < x->databases) return true;
    reply_error(x->reply, "ERR DB index is out of range");
    return false;
}

static void run_swapdb(struct exec *x)
{
    int64_t a, b;
    if (!db_args_of_swap(x, &a, &b)) return;
    if (a != b) {
        exec_touch_db(x, (uint8_t)a, (int32_t)b);
        exec_touch_db(x, (uint8_t)b, (int32_t)a);
    }
    if (x->replay)
        db_swap_slots(x->ks, (uint8_t)a, (uint8_t)b, owns_slot, x);
    else
        db_swap(x->ks, (uint8_t)a, (uint8_t)b);
    waiters_ready_db(&x->shard->waiters, (uint8_t)a);
    waiters_ready_db(&x->shard->waiters, (uint8_t)b);
    exec_log_all(x, 0, OP_SWAPDB, x->argv + 1, 2);
    stat_bump(&x->shard->stats.dirty, 1);
    reply_ok(x->reply);
}

/* ---- Command specs. */

#define FLUSH_HISTORY                                                                              \
    "4.0.0:Added the `ASYNC` flushing mode modifier.\n6.2.0:Added the `SYNC` flushing mode "       \
    "modifier."
#define FLUSH_TIPS "request_policy:all_shards response_policy:all_succeeded"

// clang-format off
static const struct cmd_spec rows[] = {
    {.name = "DBSIZE", .run = run_dbsize, .arity = 1, .flags = CMD_READONLY | CMD_FAST, .acl = ACL_KEYSPACE, .spread = SPREAD_EVERY_SUM,
     .group = "server", .since = "1.0.0", .complexity = "O(1)", .tips = "request_policy:all_shards response_policy:agg_sum", .preset = PRESET_ADMIN, .txn = IN_TXN_LISTING, .workspace = IN_WS_COUNT, .proxy = VIA_ALL_SUM, .traits = TRAIT_SHOWS_PROGRESS,
     .summary = "Returns the number of keys in the database.", .syntax = ""},
    {.name = "FLUSHALL", .run = run_flushall, .arity = -1, .flags = CMD_WRITE | CMD_SHRINKS, .acl = ACL_KEYSPACE | ACL_DANGEROUS,
     .spread = SPREAD_EVERY_OK, .opcode = OP_FLUSHALL, .group = "server", .since = "1.0.0", .preset = PRESET_ADMIN, .workspace = IN_WS_FLUSH, .proxy = VIA_ALL, .temporal = HISTORY_RECORDED,
     .complexity = "O(1); memory of N keys is given back in slices", .tips = FLUSH_TIPS, .history = FLUSH_HISTORY,
     .summary = "Deletes all keys of all databases.", .syntax = "[ASYNC | SYNC]"},
    {.name = "FLUSHDB", .run = run_flushdb, .arity = -1, .flags = CMD_WRITE | CMD_SHRINKS, .acl = ACL_KEYSPACE | ACL_DANGEROUS,
     .spread = SPREAD_EVERY_OK, .opcode = OP_FLUSHDB, .group = "server", .since = "1.0.0", .preset = PRESET_ADMIN, .workspace = IN_WS_FLUSH, .proxy = VIA_ALL, .temporal = HISTORY_RECORDED,
     .complexity = "O(1); memory of N keys is given back in slices", .tips = FLUSH_TIPS, .history = FLUSH_HISTORY,
     .summary = "Deletes all keys of the current database.", .syntax = "[ASYNC | SYNC]"},
    {.name = "KEYS", .run = run_keys, .arity = 2, .flags = CMD_NO_VALUE | CMD_READONLY, .acl = ACL_KEYSPACE | ACL_DANGEROUS, .spread = SPREAD_EVERY_CONCAT,
     .group = "generic", .since = "1.0.0", .complexity = "O(N), N the number of keys in the database",
     .tips = "request_policy:all_shards nondeterministic_output_order", .preset = PRESET_ADMIN, .txn = IN_TXN_LISTING, .workspace = IN_WS_LIST, .proxy = VIA_ALL_JOIN,
     .summary = "Returns all keys whose names match a pattern.", .syntax = "pattern"},
    {.name = "RANDOMKEY", .run = run_randomkey, .arity = 1, .flags = CMD_NO_VALUE | CMD_READONLY, .acl = ACL_KEYSPACE, .spread = SPREAD_ANY,
     .group = "generic", .since = "1.0.0", .complexity = "O(1)", .tips = "request_policy:all_shards response_policy:special nondeterministic_output", .preset = PRESET_ADMIN, .txn = IN_TXN_NAMES, .workspace = IN_WS_PICK, .proxy = VIA_ALL_PICK,
     .summary = "Returns the name of a random key.", .syntax = ""},
    {.name = "SCAN", .run = run_scan, .arity = -2, .flags = CMD_NO_VALUE | CMD_READONLY, .acl = ACL_KEYSPACE, .spread = SPREAD_CURSOR,
     .group = "generic", .since = "2.8.0", .complexity = "O(1) for every call, O(N) for a whole iteration, N the number of keys",
     .tips = "nondeterministic_output request_policy:special response_policy:special", .preset = PRESET_ADMIN, .txn = IN_TXN_LISTING, .workspace = IN_WS_SCAN, .proxy = VIA_SCAN,
     .summary = "Iterates over the keys of the database.", .syntax = "cursor [MATCH pattern] [COUNT count] [TYPE type]",
     .history = "6.0.0:Added the `TYPE` subcommand."},
    {.name = "SWAPDB", .run = run_swapdb, .arity = 3, .flags = CMD_WRITE | CMD_FAST, .acl = ACL_KEYSPACE | ACL_DANGEROUS,
     .spread = SPREAD_EVERY_OK, .opcode = OP_SWAPDB, .proxy = VIA_ALL, .group = "server", .since = "4.0.0", .complexity = "O(1)", .preset = PRESET_ADMIN, .temporal = HISTORY_RECORDED,
     .summary = "Swaps the contents of two databases.", .syntax = "index1 index2"},
};
// clang-format on

const struct cmd_table scan_cmds = {.rows = rows, .count = COUNT_OF(rows)};
