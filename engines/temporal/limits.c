/* Refuses commands whose history there is no memory to record. */
#include "engines/temporal/history_priv.h"
#include "engines/timeseries/undo.h"
#include "engines/workspace/workspace.h"
#include "shard/base/budget.h"
#include "shard/base/headroom.h"
#include "shard/base/minmax.h"
#include "shard/base/scope.h"
#include "shard/db/cold.h"
#include "shard/exec/cross.h"
#include "shard/exec/images.h"
#include "shard/exec/log_value.h"
#include "shard/exec/long_names.h"
#include "shard/types/cold.h"
#include "shard/types/hash.h"
#include "shard/types/list.h"
#include "shard/types/stream.h"

#define RULES_MAX 1024u /* Limited because a write to a key without history checks every rule. */
#define WORKSPACE_RULES_MAX 64u
#define NUMBER_BYTES 16u     /* What a number takes in an image beyond its packed form. */
#define DENSE_ITEM_BYTES 24u /* A value whose items take more is hardly larger as an image. */
#define LENGTH_BYTES 4u
#define UNDO_BYTES 48u
#define TIME_BYTES 64u
#define SAMPLES 16u
#define SHORT_NAMES_BYTES 256u
#define CHAIN_BYTES 176u /* A chain, its places in tables, and the entries around an image. */
#define KEY_EXCESS_BYTES_MAX (64u << 20) /* For the repeats of one long key in a checkpoint. */
#define PIECE_BYTES 2048u                /* About the smallest piece in which a value is logged. */
#define STEP_BYTES (256 << 10)
#define LARGE_REQUEST_BYTES (16u << 10)
#define GROWTH_MAX 4 /* A deletion adds at most so many times the size of its key and value. */
#define IMAGE_PAUSE_MS 1000u

#define ERR_FAR_OVER                                                                               \
    "ERR workspace quota exceeded by far, and this would add to the history of keys. Shorten "     \
    "TEMPORAL.RETAIN, or have the quota raised with WS QUOTA id BYTES n"
#define ERR_NO_ROOM                                                                                \
    "OOM there is no room for the copy of this value that its history needs: retry later, "        \
    "raise maxmemory, or end its retention with TEMPORAL.RETAIN prefix 0"

bool temporal_rules_fit(struct exec *x, struct bytes scope, const struct bytes *prefixes,
                        uint32_t count)
{
    const struct history *h = history_of(x->shard);
    uint64_t in_workspace = count;
    for (uint32_t i = 0; i < count; i++) {
        if (prefixes[i].len <= TEMPORAL_PREFIX_BYTES_MAX) continue;
        reply_errorf(x->reply, "ERR a retained prefix has at most %u bytes: use a shorter one",
                     TEMPORAL_PREFIX_BYTES_MAX);
        return false;
    }
    for (const struct rule *r = h->rules; r != NULL; r = r->next)
        in_workspace += scope_holds(scope, r->prefix);
    if (h->stats.rules + count <= RULES_MAX &&
        (scope.len == 0 || in_workspace <= WORKSPACE_RULES_MAX))
        return true;
    reply_errorf(x->reply,
                 "ERR too many retention rules (%u a node, %u a workspace): use shorter prefixes, "
                 "or remove one with TEMPORAL.RETAIN prefix 0",
                 RULES_MAX, WORKSPACE_RULES_MAX);
    return false;
}

static bool names_database(struct bytes text, uint8_t db)
{
    int64_t n;
    return num_parse_i64(text, &n) && n == db;
}

static bool writes_retained_key(const struct history *h, const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    struct arena *scratch = &h->shard->scratch;
    struct arena_mark mark = arena_mark(scratch);
    uint32_t *at = arena_alloc(scratch, rq->argc * sizeof *at);
    uint32_t count = spec_key_positions(spec, rq->argv, rq->argc, at);
    bool writes = false;
    for (const struct rule *r = h->rules; r != NULL && !writes; r = r->next) {
        if (r->db != rq->key.db &&
            !((spec->traits & TRAIT_DB_ARGUMENT) && names_database(rq->argv[2], r->db)))
            continue;
        for (uint32_t i = 0; i < count && !writes; i++)
            writes = scope_holds(r->prefix, rq->argv[at[i]]);
    }
    arena_rewind(scratch, mark);
    return writes;
}

/* Returns true if a flush or SWAPDB might have to load offloaded values to record their history. It
 * looks only at rules and settings, so all shards agree. */
static bool copies_from_disk(const struct history *h, const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    uint32_t op = spec->traits & TRAIT_FLUSHES_SLOTS ? OP_FLUSHDB : spec->opcode;
    if ((op != OP_FLUSHALL && op != OP_FLUSHDB && op != OP_SWAPDB) ||
        db_tier(h->shard->ks) == NULL || h->shard->shared->maxmemory == 0)
        return false;
    /* A workspace's flush has its prefix as the last argument. */
    struct bytes scope =
        rq->access & ACCESS_SCOPED ? scope_of(rq->argv[rq->argc - 1]) : BYTES_LIT("");
    for (const struct rule *r = h->rules; r != NULL; r = r->next) {
        bool concerned = op == OP_SWAPDB ? names_database(rq->argv[1], r->db) ||
                                               names_database(rq->argv[2], r->db)
                                         : op == OP_FLUSHALL || r->db == rq->key.db;
        if (concerned && bytes_equal(scope_of(r->prefix), scope)) return true;
    }
    return false;
}

/* ---- The images that one command adds to history */

/* Each record of a pending entry, a consumer or a producer's ID repeats its names. */
static bool repeats_long_names(const struct record *value)
{
    return record_type(value) == VALUE_STREAM && !record_is_cold(value) &&
           record_key(value).len + 2 * (size_t)stream_of(value)->longest_name > SHORT_NAMES_BYTES;
}

static uint64_t count_times(const struct record *value)
{
    return record_type(value) == VALUE_HASH && !record_is_cold(value) ? hash_times(value) : 0;
}

/* A list packs numbers and short strings alike, so it is sampled in several places. */
static uint64_t list_image_bytes(const struct record *list)
{
    char tmp[NUM_I64_TEXT_MAX];
    struct list_iter it;
    struct bytes item;
    uint64_t len = list_len(list), count = 0, growth = 0;
    for (uint64_t i = 0; i < SAMPLES && list_iter_start(list, (int64_t)(len * i / SAMPLES), 1, &it);
         i++)
        for (uint32_t n = 0; n < SAMPLES && list_iter_next(&it, tmp, &item); n++, count++)
            growth += LENGTH_BYTES + ((const char *)item.data == tmp ? item.len * 2 / 3 : 0);
    return value_bytes(list) + len * growth / max_u64(count, 1);
}

/* Each time can have an entry of its own, which repeats the field. */
static uint64_t times_image_bytes(const struct record *hash)
{
    struct hash_times_iter it;
    struct bytes field;
    uint64_t count = 0, bytes = 0;
    hash_times_start(hash, &it);
    for (int64_t ms; count < (uint64_t)SAMPLES * SAMPLES && hash_times_next(&it, &field, &ms);
         count++)
        bytes += TIME_BYTES + field.len;
    return hash_times(hash) * bytes / max_u64(count, 1);
}

static uint64_t image_bytes(const struct record *value)
{
    uint64_t own = value_bytes(value), bytes = own;
    enum value_type type = record_type(value);
    /* An offloaded value takes at least that, and is measured afterwards. */
    if (record_is_cold(value)) return own + 2 * (uint64_t)cold_disk_bytes(value);
    if (record_is_engine(value) || repeats_long_names(value)) return exec_value_log_bytes(value);
    if (type == VALUE_STRING || type == VALUE_STREAM) return own;
    if (type == VALUE_LIST && own >= LARGE_BYTES) return list_image_bytes(value);
    /* Packed numbers are written out. */
    uint64_t items = value_len(value) * (type == VALUE_HASH || type == VALUE_ZSET ? 2 : 1);
    if (own < DENSE_ITEM_BYTES * items) bytes += min_u64(4 * own, NUMBER_BYTES * items);
    return count_times(value) == 0 ? bytes : bytes + times_image_bytes(value);
}

void history_add_image(struct images *to, const struct record *value, bool is_deleted)
{
    /* A long key counts for each entry: the image, its expiry, and the change. */
    uint64_t entries = 2 + (record_expire_ms(value) >= 0), own = value_bytes(value);
    uint64_t bytes =
        image_bytes(value) + CHAIN_BYTES + entries * name_excess(record_key(value).len);
    /* An image is logged in pieces, and each repeats the key. */
    to->bytes += bytes + record_key(value).len * (own / PIECE_BYTES + count_times(value));
    /* What takes little more as history than it did as data can always be deleted. */
    to->growth += !is_deleted ? bytes : bytes > own + own / 8 ? bytes - own : 0;
}

static void add_growth(struct images *to, uint64_t bytes)
{
    to->bytes += bytes;
    to->growth += bytes;
}

/* A chain has a copy of its key, and a long one counts again for each entry. */
static uint64_t chain_bytes(struct bytes key, uint64_t entries)
{
    return CHAIN_BYTES + key.len + entries * name_excess(key.len);
}

/* Even a change that needs no image may begin a chain, and has an undo entry for each element. */
static void add_undo(struct images *to, const struct record *value, const struct cmd_spec *spec,
                     const struct bytes *args, uint32_t argc)
{
    uint64_t bytes = undo_former_bytes(spec, args, argc, value);
    if (bytes > value_bytes(value)) {
        history_add_image(to, value, false);
        return;
    }
    uint64_t entries = record_is_engine(value) ? 2 : argc + UINT64_C(2);
    add_growth(to, bytes + undo_names_bytes(spec, args, argc) + entries * UNDO_BYTES +
                       chain_bytes(record_key(value), entries));
}

/* What each thread is about to take for images. Without it, shards that judge at the same moment
 * would all count on the same free memory. */
static _Atomic uint64_t claims[SHARDS_MAX];

void history_end_claim(struct history *h)
{
    if (h->claim != NULL) *h->claim = 0;
    h->claim = NULL;
}

/* The claim ends when a large value has been opened, or else with the collector's next turn. */
static bool claim_room(struct history *h, uint64_t bytes)
{
    uint64_t all = headroom_reserve() / 2;
    history_end_claim(h);
    h->claim = &claims[reactor_core() % SHARDS_MAX];
    *h->claim = bytes;
    for (uint32_t i = 0; i < SHARDS_MAX; i++)
        all += claims[i];
    if (!headroom_has(all)) {
        history_end_claim(h);
        return false;
    }
    engine_wake(h->host);
    return true;
}

bool history_fits_node(const struct history *h, struct images all)
{
    uint64_t limit = h->shard->shared->maxmemory;
    if (all.bytes < LARGE_BYTES) return true;
    /* Like any write, a small copy may exceed maxmemory a little. */
    if (all.may_grow && limit != 0 && all.bytes > limit / 8 &&
        budget_use().lasting + all.bytes > limit)
        return false;
    /* The WAL's buffers hold the images too, and so do those of another tap, which double. */
    size_t copies = h->tap.next != NULL || h->shard->taps.first != &h->tap ? 5 : 2;
    return claim_room(history_of(h->shard), copies * all.bytes);
}

/* An image takes new pages, while a deleted value may leave only holes. The allocator's counters do
 * not show that, so the kernel is asked after each step, at most once a millisecond. */
bool history_fills_process(uint64_t bytes)
{
    static _Thread_local uint64_t unseen_bytes, seen_ms;
    if (bytes == 0) return false;
    if ((unseen_bytes += bytes) >= STEP_BYTES && clock_now_ms() != seen_ms) {
        seen_ms = clock_now_ms();
        unseen_bytes = 0;
        (void)headroom_measure_waste();
    }
    return headroom_is_short(headroom_lately());
}

static bool has_much_history(const struct shard *s, struct bytes scope)
{
    const struct workspace *ws = workspace_find(s, scope);
    return ws != NULL && ws->totals->history_bytes > STEP_BYTES;
}

/* With offload, a quota can lie far above maxmemory. History stays in memory, and must leave room for loads. */
static bool displaces_loads(const struct shard *s, struct bytes scope, uint64_t growth)
{
    const struct workspace *ws = db_tier(s->ks) != NULL ? workspace_find(s, scope) : NULL;
    uint64_t most = s->shared->maxmemory / 3 * 2;
    return ws != NULL && ws->totals->quota > 0 && most != 0 &&
           (uint64_t)ws->totals->history_bytes + growth > most;
}

bool history_has_room(const struct history *h, const struct record *value)
{
    struct images one = {.bytes = 0};
    history_add_image(&one, value, false);
    return workspace_history_may_exceed(h->shard, scope_of(record_key(value)),
                                        (int64_t)one.bytes) &&
           history_fits_node(h, one);
}

static const char *refuse_images(const struct shard *s, struct bytes scope, struct images all)
{
    if (history_follows_site(s)) return headroom_has(all.bytes + all.growth) ? NULL : ERR_NO_ROOM;
    /* With offload even a deletion counts: the value may just have been loaded, and history stays in
     * memory. */
    bool grows = all.growth > 0 || (all.bytes > 0 && db_tier(s->ks) != NULL);
    if (grows && !workspace_history_may_exceed(s, scope, (int64_t)all.growth)) return ERR_FAR_OVER;
    if (all.bytes > 0 && workspace_history_is_full(s, scope)) return ERR_FAR_OVER;
    if (grows && displaces_loads(s, scope, all.bytes)) return ERR_NO_ROOM;
    /* A slice may use up the reserve, because holes and replicas take what no sum foresees. */
    if (has_much_history(s, scope) && history_fills_process(all.bytes) &&
        (!all.is_slice || headroom_lately() < 0))
        return ERR_NO_ROOM;
    if (all.sliced_bytes > STEP_BYTES && headroom_is_short(headroom_lately() - (int64_t)all.growth))
        return ERR_NO_ROOM;
    return all.bytes == 0 || history_fits_node(history_of(s), all) ? NULL : ERR_NO_ROOM;
}

const struct history *history_at(const struct history *h, uint16_t slot)
{
    const struct cross *cross = h->shard->run.cross;
    uint32_t index = slot_shard(slot, h->shard->count);
    if (index == h->shard->index) return h;
    return cross != NULL && (cross->held >> index & 1) ? history_of(cross->shard[index]) : NULL;
}

/* Returns the key's value if it has at least that size, and its next change needs an image of it. */
static const struct record *value_without_image(const struct history *h, const struct db_key *key,
                                                uint64_t least_bytes)
{
    h = history_at(h, key->slot);
    const struct record *value = h != NULL ? db_peek(h->shard->ks, key) : NULL;
    return value != NULL && value_bytes(value) >= least_bytes && history_lacks_image(h, key) ? value
                                                                                             : NULL;
}

/* A write first deletes a value that has expired, whatever else it does. */
static bool has_expired(const struct shard *s, const struct record *value)
{
    return record_expired(value, reactor_now_ms(&s->reactor));
}

/* Returns the database of a command's last key. */
static uint8_t database_of_target(const struct request *rq)
{
    uint64_t db = rq->key.db;
    for (uint32_t i = 3; (rq->spec->traits & TRAIT_DB_OPTION) && i + 1 < rq->argc; i++)
        if (bytes_is(rq->argv[i], "DB") && !num_parse_u64(rq->argv[++i], &db)) return rq->key.db;
    return db < DATABASES_MAX ? (uint8_t)db : rq->key.db;
}

/* MOVE logs no value, but the history of its destination needs an image. */
static void add_moved_image(struct images *to, const struct history *h, const struct request *rq)
{
    uint64_t db;
    if (!num_parse_u64(rq->argv[2], &db) || db >= DATABASES_MAX || db == rq->key.db) return;
    struct db_key from = db_key(rq->key.db, rq->argv[1]), target = db_key((uint8_t)db, from.name);
    h = history_at(h, from.slot);
    const struct record *value = h != NULL ? db_peek(h->shard->ks, &from) : NULL;
    if (value == NULL || !temporal_records(h->shard, &target)) return;
    const struct record *former = value_without_image(h, &target, 0);
    if (former != NULL && has_expired(h->shard, former)) history_add_image(to, former, true);
    struct images one = {.bytes = 0};
    history_add_image(&one, value, false);
    to->bytes += one.bytes;
    to->growth += one.bytes;
    to->may_grow = true;
}

void history_each_written(const struct history *h, const struct request *rq, written_key *each,
                          void *ctx)
{
    const struct cmd_spec *spec = rq->spec;
    struct arena *scratch = &h->shard->scratch;
    struct arena_mark mark = arena_mark(scratch);
    uint32_t *at = arena_alloc(scratch, rq->argc * sizeof *at);
    uint32_t count = spec_key_positions(spec, rq->argv, rq->argc, at), roles = spec_key_specs(spec);
    for (uint32_t i = 0; i < count; i++) {
        uint32_t flags = spec_key_spec_at(spec, i == 0 ? 0 : roles - 1).flags;
        /* Keys of a single role are written, although XREADGROUP calls them read-only. */
        if (roles > 1 && ((flags & KEY_RO) || (i > 0 && i < count - 1))) continue;
        struct db_key key = db_key(i > 0 ? database_of_target(rq) : rq->key.db, rq->argv[at[i]]);
        each(ctx, &key, spec_call_key_flags(spec, flags, rq->argv, rq->argc));
    }
    arena_rewind(scratch, mark);
}

/* Returns false unless the value is a large stream that the command changes without an image. */
static bool add_stream_undo(struct images *to, const struct history *h, const struct request *rq,
                            const struct record *value)
{
    if (record_type(value) != VALUE_STREAM || record_is_cold(value) ||
        value_bytes(value) < USUAL_UNDO_BYTES_MAX ||
        record_is_due(value, reactor_now_ms(&h->shard->reactor)))
        return false;
    int64_t bytes = stream_undo_bytes(h->shard, rq, false, value);
    if (bytes < 0) return false;
    add_growth(to, chain_bytes(record_key(value), 2) + (uint64_t)bytes);
    return true;
}

void history_add_change(struct images *to, const struct history *h, const struct request *rq,
                        const struct db_key *key, uint32_t flags, uint64_t least_bytes)
{
    const struct record *value = value_without_image(h, key, least_bytes);
    if (value == NULL || add_stream_undo(to, h, rq, value)) return;
    bool is_gone = has_expired(h->shard, value);
    if (!is_gone && series_may_undo(value) && series_command_judges_history(rq->spec) &&
        !(rq->access & (ACCESS_FOREIGN | ACCESS_EXPIRED)))
        return;
    /* A TTL needs an image only if it is in the past, and deletes the value. */
    if (command_sets_expiry(rq->spec) && value_bytes(value) > USUAL_UNDO_BYTES_MAX) flags |= KEY_RM;
    if (is_gone || !undo_is_certain(rq->spec, rq->argc, value))
        history_add_image(to, value, is_gone || (flags & (KEY_RM | KEY_OW)));
    else
        add_undo(to, value, rq->spec, rq->argv + 2, rq->argc - 2);
}

struct command_images {
    const struct history *history;
    const struct request *rq;
    struct bytes scope;
    struct images all;
    uint64_t args_bytes;     /* 0 unless a workspace's request is large. */
    uint64_t replaced_bytes; /* The values that it overwrites. */
    bool keeps_args;
};

static const struct chain *chain_at(const struct history *h, const struct db_key *key)
{
    h = history_at(h, key->slot);
    return h != NULL ? chain_find(h, key) : NULL;
}

/* Returns what history takes for one more effect on a retained key, apart from its arguments. */
static uint64_t effect_bytes(const struct history *h, const struct db_key *key)
{
    return UNDO_BYTES +
           (chain_at(h, key) == NULL ? chain_bytes(key->name, 1) : name_excess(key->name.len));
}

/* Returns the size of the arguments, or 0 if they are few and short. What those add counts only
 * against the next request. */
static uint64_t large_request_bytes(const struct request *rq)
{
    uint64_t bytes = 0;
    for (uint32_t i = 1; i < rq->argc; i++)
        bytes += rq->argv[i].len + LENGTH_BYTES;
    return bytes + rq->argc * (uint64_t)UNDO_BYTES >= LARGE_REQUEST_BYTES ? bytes : 0;
}

static void add_large_write(struct command_images *c, const struct db_key *key, uint32_t flags)
{
    const struct history *h = history_at(c->history, key->slot);
    if (h == NULL || (flags & KEY_RM) || !temporal_records(h->shard, key)) return;
    const struct record *value = flags & KEY_OW ? db_peek(h->shard->ks, key) : NULL;
    if (value != NULL && !history_lacks_image(h, key)) c->replaced_bytes += value_bytes(value);
    add_growth(&c->all, effect_bytes(h, key));
    c->keeps_args = true;
}

/* The quota has admitted the arguments as data, and history keeps them a second time. */
static void add_arguments(struct command_images *c)
{
    add_growth(&c->all, c->args_bytes);
    if (c->all.may_grow && c->args_bytes > c->replaced_bytes)
        c->all.growth += c->args_bytes - c->replaced_bytes;
}

static void add_written(void *ctx, const struct db_key *key, uint32_t flags)
{
    struct command_images *c = ctx;
    const struct cmd_spec *spec = c->rq->spec;
    bool is_bound = c->rq->access & ACCESS_SCOPED;
    bool is_single = spec->keys.first > 0 && spec->keys.first == spec->keys.last;
    if (is_bound && c->scope.len == 0) c->scope = scope_of(key->name);
    history_add_change(&c->all, c->history, c->rq, key, flags,
                       is_single && !is_bound ? LARGE_BYTES / 8 : 0);
    if (c->args_bytes > 0) add_large_write(c, key, flags);
}

/* Judges the images of a command's keys together. A transaction meets this only in a workspace. */
static const char *refuse_images_of(const struct history *h, const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    if (spec->temporal == HISTORY_NONE || spec->spread == SPREAD_SCRIPT ||
        (h->shard->runs_to_end && !(rq->access & ACCESS_SCOPED)))
        return NULL;
    struct command_images c = {
        .history = h, .rq = rq, .scope = BYTES_LIT(""), .all.may_grow = spec->flags & CMD_DENYOOM};
    if (rq->access & ACCESS_SCOPED) c.args_bytes = large_request_bytes(rq);
    history_each_written(h, rq, add_written, &c);
    if (c.keeps_args) add_arguments(&c);
    if (spec->opcode == OP_MOVE) add_moved_image(&c.all, h, rq);
    return c.all.bytes == 0 ? NULL : refuse_images(h->shard, c.scope, c.all);
}

static void add_loaded_image(void *to, struct record *value)
{
    history_add_image(to, value, false);
}

/* An offloaded value may be compressed to almost nothing, so it is read to be measured. That stops
 * once the images cannot fit anyway. */
static void add_cold_image(struct images *to, const struct shard *s, const struct record *value)
{
    struct images one = {.bytes = 0};
    if (to->bytes >= LARGE_BYTES && !headroom_has(to->bytes)) return;
    db_with_value(s->ks, (struct record *)(uintptr_t)value, add_loaded_image, &one);
    uint64_t own = value_stored_bytes(value);
    to->bytes += one.bytes;
    to->growth += one.bytes > own ? one.bytes - own : 0;
}

static bool is_recording(const struct shard *s)
{
    return s->engines != NULL && temporal_is_on(s) && history_may_log(history_of(s));
}

static const struct cmd_spec *spec_of_effect(const struct shard *s, uint32_t opcode)
{
    return opcode < s->opcodes ? s->by_opcode[opcode] : NULL;
}

/* True for the values whose changes mostly need no image. Only their arguments tell. */
static bool mostly_has_undo(const struct shard *s, const struct record *value, uint32_t opcode)
{
    return (series_may_undo(value) || record_type(value) == VALUE_STREAM) &&
           !record_is_cold(value) && !has_expired(s, value) && opcode != OP_DEL && opcode != OP_SET;
}

/* Returns the size of the effect's undo entries, or -1 if it needs an image. */
static int64_t undo_bytes_of_effect(const struct shard *s, const struct record *value,
                                    uint32_t opcode, const struct bytes *args, uint32_t argc)
{
    if (opcode == OP_PEXPIREAT || opcode == OP_PERSIST) return 0;
    if (series_may_undo(value))
        return series_undo_bytes(engine_value_of(value), opcode == OP_EFFECT
                                                             ? series_operation_of(args[argc - 1])
                                                             : SERIES_ANY_CHANGE);
    struct shard *own = history_of(s)->shard;
    struct arena_mark mark = arena_mark(&own->scratch);
    struct bytes *argv = arena_alloc(&own->scratch, (argc + 2) * sizeof *argv);
    argv[0] = BYTES_LIT("");
    argv[1] = record_key(value);
    memcpy(argv + 2, args, argc * sizeof *args);
    const struct request rq = {.spec = spec_of_effect(s, opcode), .argv = argv, .argc = argc + 2};
    int64_t bytes = rq.spec != NULL ? stream_undo_bytes(own, &rq, true, value) : -1;
    arena_rewind(&own->scratch, mark);
    return bytes;
}

/* The value is that from before the commit. So an effect that seems to need an image may instead take
 * all the undo entries that one change can have, once earlier effects have done a part of its work. */
static void add_measured_undo(struct images *to, const struct record *value, int64_t measured)
{
    uint64_t own = value_bytes(value);
    uint64_t bytes = measured >= 0            ? UNDO_BYTES + (uint64_t)measured
                     : series_may_undo(value) ? min_u64(own, USUAL_UNDO_BYTES_MAX / 2)
                                              : stream_undo_bytes_max(own);
    /* `to->bytes` has the image already, and only once however many effects need it. */
    if (measured < 0 && to->bytes > to->growth)
        to->growth += min_u64(image_bytes(value), to->bytes - to->growth);
    add_growth(to, bytes);
}

static void add_image_of_effect(const struct shard *s, const struct db_key *key, uint32_t opcode,
                                uint32_t argc, struct images *to)
{
    if (!is_recording(s)) return;
    const struct cmd_spec *spec = spec_of_effect(s, opcode);
    const struct record *value = value_without_image(history_of(s), key, 0);
    if (value == NULL) return;
    bool is_gone = has_expired(s, value);
    uint64_t before = to->growth;
    if (record_is_cold(value))
        add_cold_image(to, s, value);
    else if (is_gone || spec == NULL || !undo_is_certain(spec, argc + 1, value))
        history_add_image(to, value, is_gone || opcode == OP_DEL || opcode == OP_SET);
    if (mostly_has_undo(s, value, opcode))
        to->growth = min_u64(to->growth, before + USUAL_UNDO_BYTES_MAX);
    history_note_tenant(to, s, key->name, to->growth - before);
}

static void add_undo_of_effect(const struct shard *s, const struct db_key *key, uint32_t opcode,
                               const struct bytes *args, uint32_t argc, struct images *to)
{
    const struct cmd_spec *spec = spec_of_effect(s, opcode);
    const struct record *value =
        is_recording(s) ? value_without_image(history_of(s), key, 0) : NULL;
    if (value == NULL) return;
    uint64_t before = to->growth;
    if (spec != NULL && undo_is_certain(spec, argc + 2, value))
        add_undo(to, value, spec, args, argc);
    else if (mostly_has_undo(s, value, opcode))
        add_measured_undo(to, value, undo_bytes_of_effect(s, value, opcode, args, argc));
    else if (opcode == OP_EFFECT)
        add_growth(to, undo_effect_notes_bytes(value, args[argc - 1]));
    history_note_tenant(to, s, key->name, to->growth - before);
}

static void add_copy(const struct shard *s, const struct db_key *key, uint64_t bytes,
                     struct images *to)
{
    if (is_recording(s) && temporal_records(s, key))
        to->growth += bytes + effect_bytes(history_of(s), key);
}

static void add_woken(const struct shard *s, const struct request *rq, const struct db_key *key,
                      struct images *to)
{
    const struct record *value =
        is_recording(s) ? value_without_image(history_of(s), key, 0) : NULL;
    if (value != NULL && !add_stream_undo(to, history_of(s), rq, value))
        add_image_of_effect(s, key, OP_DEL, 1, to);
}

static const char *refuse_effects(const struct shard *s, struct bytes scope, struct images all)
{
    const char *error = refuse_images(s, scope, all);
    return error != NULL || scope.len > 0 || all.bytes + all.growth == 0
               ? error
               : history_refuse_unscoped(history_of(s), all);
}

static bool may_outgrow(const struct shard *s, struct bytes scope)
{
    const struct rule *r = is_recording(s) ? history_of(s)->rules : NULL;
    while (r != NULL && !scope_holds(scope, r->prefix) && !scope_holds(r->prefix, scope))
        r = r->next;
    if (r == NULL) return false;
    if (headroom_is_tight()) return true;
    const struct workspace *ws = workspace_find(s, scope);
    if (ws == NULL) return !headroom_has(GROWTH_MAX * budget_use().lasting);
    /* An offloaded value counts with its compressed size, which bounds nothing. */
    if (ws->totals->quota > 0 && db_tier(s->ks) != NULL) return true;
    int64_t bytes = ws->totals->bytes - ws->totals->history_bytes - ws->totals->index_bytes;
    return !workspace_history_may_exceed(s, scope, GROWTH_MAX * bytes);
}

static bool log_is_behind(const struct shard *s)
{
    return s->journal != NULL && journal_behind(s->journal);
}

/* Measuring an offloaded value blocks the shard, and upkeep asks again and again for the same keys. */
static bool delays_cold_change(const struct shard *s, const struct record *value)
{
    struct bytes scope = scope_of(record_key(value));
    struct workspace *ws = workspace_find(s, scope);
    struct image_pause *pause = ws != NULL ? &ws->image_pause : &history_of(s)->image_pause;
    uint64_t now_ms = reactor_mono_ms(&s->reactor), disk_bytes = cold_disk_bytes(value);
    if (log_is_behind(s) || (now_ms < pause->until_ms && disk_bytes >= pause->disk_bytes))
        return true;
    struct images one = {.bytes = 0};
    add_cold_image(&one, s, value);
    if (refuse_images(s, scope, one) == NULL) return false;
    *pause = (struct image_pause){now_ms + IMAGE_PAUSE_MS, disk_bytes / 2};
    return true;
}

static bool delays_change(const struct shard *s, const struct db_key *key, bool is_whole)
{
    const struct record *value =
        is_recording(s) ? value_without_image(history_of(s), key, 0) : NULL;
    if (value == NULL) return false;
    if (record_is_cold(value)) return delays_cold_change(s, value);
    struct images one = {.bytes = 0};
    add_image_of_effect(s, key, is_whole ? OP_DEL : OP_HPEXPIREAT, 1, &one);
    return (one.bytes > 0 && log_is_behind(s)) ||
           refuse_effects(s, scope_of(key->name), one) != NULL;
}

const struct image_judge history_image_judge = {
    add_image_of_effect, add_undo_of_effect, add_copy,     add_woken,
    refuse_effects,      may_outgrow,        delays_change};

/* ---- Other refusals */

/* Returns true if the command changes a long key on this shard that a checkpoint already repeats too
 * often, once for each entry of its history. Deleting the key is always allowed. */
static bool repeats_key_too_often(const struct history *h, const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    if (spec->keys.first <= 0 || spec->temporal == HISTORY_NONE || (spec->key_flags & KEY_RM) ||
        (rq->access & ACCESS_FOREIGN))
        return false;
    /* A command with several keys may already have run on another shard. */
    if (h->shard->runs_to_end && spec->keys.last != spec->keys.first) return false;
    int32_t last = spec->keys.last < 0 ? (int32_t)rq->argc + spec->keys.last : spec->keys.last;
    for (int32_t i = spec->keys.first; i <= last && (uint32_t)i < rq->argc; i += spec->keys.step) {
        if (likely(rq->argv[i].len <= USUAL_NAME_BYTES)) continue;
        struct db_key key = db_key(rq->key.db, rq->argv[i]);
        const struct chain *c = chain_at(h, &key);
        if (c != NULL && (c->end - c->first) * name_excess(c->key_len) > KEY_EXCESS_BYTES_MAX)
            return true;
    }
    return false;
}

/* True for a pop that names several keys, or counts them, such as BLPOP and LMPOP. */
static bool chooses_key(const struct cmd_spec *spec)
{
    return (spec->flags & CMD_SHRINKS) && (spec->flags & (CMD_BLOCKING | CMD_MOVABLE_KEYS));
}

static bool may_add_history(const struct history *h, const struct request *rq)
{
    struct arena *scratch = &h->shard->scratch;
    struct arena_mark mark = arena_mark(scratch);
    uint32_t *at = arena_alloc(scratch, rq->argc * sizeof *at);
    bool may = spec_key_positions(rq->spec, rq->argv, rq->argc, at) == 0 ||
               workspace_history_may_exceed(h->shard, scope_of(rq->argv[at[0]]), 0);
    arena_rewind(scratch, mark);
    return may;
}

/* Returns true if the command would remove a part of a retained value in a workspace that is far
 * above its quota. Such commands pass the quota, but their history can be far larger than the value. */
static bool outgrows_workspace(const struct history *h, const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    if (likely(!(rq->access & ACCESS_SCOPED)) || (rq->access & ACCESS_FOREIGN)) return false;
    if (chooses_key(spec)) return writes_retained_key(h, rq) && !may_add_history(h, rq);
    if (spec->keys.first <= 0 || spec->temporal == HISTORY_NONE || !(spec->flags & CMD_WRITE) ||
        (spec->flags & CMD_DENYOOM) ||
        (h->shard->runs_to_end && spec->keys.last != spec->keys.first))
        return false;
    /* Deleting a key only moves its bytes into its history, unless they were compressed on disk. */
    bool grows = db_tier(h->shard->ks) != NULL
                     ? writes_retained_key(h, rq)
                     : !(spec->key_flags & KEY_RM) && chain_at(h, &rq->key) != NULL;
    return grows && !workspace_history_may_exceed(h->shard, scope_of(rq->key.name), 0);
}

const char *history_refusal(struct engine_state *e, const struct request *rq)
{
    const struct history *h = history_from(e);
    if (!history_may_log(h)) return NULL;
    if (copies_from_disk(h, rq))
        return "ERR with disk offload, this would load all retained values into memory as history: "
               "first remove what TEMPORAL.RULES lists, with TEMPORAL.RETAIN prefix 0 or "
               "FT.DROPINDEX";
    if (repeats_key_too_often(h, rq))
        return "ERR the key is too long for its history: the log would repeat it for each change. "
               "Use a shorter key, or shorten TEMPORAL.RETAIN";
    const char *error = outgrows_workspace(h, rq) ? ERR_FAR_OVER : refuse_images_of(h, rq);
    if (error == NULL) error = history_refuse_unbound(h, rq);
    if (error != NULL) return error;
    if (h->shard->pressure != PRESSURE_NONE && rq->spec->temporal == HISTORY_GROWS &&
        writes_retained_key(h, rq) && !shard_make_room(h->shard))
        return ERR_OOM
            " It would add to the history of a key: raise maxmemory or shorten TEMPORAL.RETAIN";
    return NULL;
}
