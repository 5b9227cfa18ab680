/* Admits changes of retained keys. History is data: it is measured after each write, and stops the
 * next one. Only the copy (image) that history takes of a value before its first change is
 * estimated, because taking it cannot fail. This runs on the thread that holds the keys' shards. */
#include "engines/temporal/history_priv.h"
#include "engines/timeseries/undo.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"
#include "shard/base/scope.h"
#include "shard/db/cold.h"
#include "shard/exec/cross.h"
#include "shard/exec/log_value.h"
#include "shard/types/cold.h"

#define CHAIN_BYTES 176u      /* A chain, its places in tables, and the entries around an image. */
#define PACKED_ITEM_BYTES 24u /* A value whose items take more is hardly larger as an image. */
#define UNPACKING_BYTES 8u    /* What an image adds to each item of the other values. */
#define GROWTH_MAX 4 /* A deletion adds at most so many times the size of its key and value. */

#define ERR_FAR_OVER                                                                               \
    "ERR workspace quota exceeded by far, and this would add to the history of keys. Shorten "     \
    "TEMPORAL.RETAIN, or have the quota raised with WS QUOTA id BYTES n"
#define ERR_NO_ROOM                                                                                \
    "OOM there is no room for the copy of this value that its history needs: retry later, "        \
    "raise maxmemory, or end its retention with TEMPORAL.RETAIN prefix 0"
#define ERR_NO_ROOM_TO_FLUSH                                                                       \
    "OOM there is no room for the copy of these keys that their history needs: delete fewer at "   \
    "once, give the node more memory, or end the retention with TEMPORAL.RETAIN prefix 0 (see "    \
    "TEMPORAL.RULES)"

/* ---- The estimate */

static uint64_t image_bytes(const struct record *value)
{
    if (record_is_cold(value)) return record_key(value).len + cold_loaded_bytes(value);
    uint64_t own = value_bytes(value);
    enum value_type type = record_type(value);
    if (record_is_engine(value) || type == VALUE_STRING || type == VALUE_STREAM) return own;
    uint64_t items = value_len(value) * (type == VALUE_HASH || type == VALUE_ZSET ? 2 : 1);
    return own < PACKED_ITEM_BYTES * items ? own + UNPACKING_BYTES * items : own;
}

static void add_image(struct images *to, const struct record *value)
{
    uint64_t own = value_bytes(value), bytes = CHAIN_BYTES + image_bytes(value);
    to->is_retained = true;
    to->count++;
    to->bytes += bytes;
    if (bytes > own + own / 8) to->growth += bytes - own;
}

/* Undo entries are small, apart from the former values of fields. */
static void add_former(struct images *to, const struct cmd_spec *spec, const struct bytes *args,
                       uint32_t argc, const struct record *value)
{
    to->bytes += min_u64(undo_former_bytes(spec, args, argc, value), value_bytes(value));
}

/* ---- The limits */

/* A workspace can always delete keys that take no more as history, unless they may have been loaded
 * from disk. It can delete any while it has little history, or it could never get below its quota. */
static bool outgrows_quota(const struct shard *s, const struct workspace *ws, struct images all)
{
    return (all.keeps_keys || all.growth > 0 || db_tier(s->ks) != NULL) &&
           ws->totals->history_bytes + (int64_t)all.growth > ws->totals->quota / 4 &&
           !workspace_may_exceed(s, scope_bytes(&ws->def.scope), (int64_t)all.growth);
}

/* With offload, a quota can lie far above maxmemory. History stays in memory, and must leave room
 * for the values that are loaded. */
static bool displaces_loads(const struct shard *s, const struct workspace *ws, uint64_t bytes)
{
    uint64_t most = s->shared->maxmemory / 3 * 2;
    return db_tier(s->ks) != NULL && most != 0 &&
           (uint64_t)ws->totals->history_bytes + bytes > most;
}

/* Like any write, a small copy may exceed maxmemory a little. */
static bool outgrows_maxmemory(const struct shard *s, uint64_t bytes)
{
    uint64_t limit = s->shared->maxmemory;
    return bytes >= LARGE_BYTES && limit != 0 && bytes > limit / 8 &&
           budget_use().lasting + bytes > limit;
}

/* What each thread is about to take for images. Without it, shards that ask at the same moment would
 * all count on the same free memory. */
static _Atomic uint64_t claims[SHARDS_MAX];

void history_end_claim(struct history *h)
{
    if (h->claim != NULL) *h->claim = 0;
    h->claim = NULL;
}

/* The claim ends when a large value has been opened, or else with the collector's next turn. */
static bool claim_room(struct history *h, uint64_t bytes)
{
    uint64_t all = 0;
    history_end_claim(h);
    h->claim = &claims[reactor_core() % SHARDS_MAX];
    *h->claim = bytes;
    for (uint32_t i = 0; i < SHARDS_MAX; i++)
        all += claims[i];
    if (!headroom_has(all)) history_end_claim(h);
    if (h->claim != NULL) engine_wake(h->host);
    return h->claim != NULL;
}

static bool fits_process(const struct shard *s, struct images all)
{
    /* The WAL is written between slices, and their deleted values are freed. Otherwise the WAL's
     * buffers hold the images too, and so do those of any other tap, which double. */
    const struct shard_tap *own = &history_of(s)->tap;
    uint64_t copies = own->next != NULL || s->taps.first != own ? 5 : 2;
    uint64_t bytes = all.in_slices ? all.growth + all.growth / 2 : copies * all.bytes;
    if (all.bytes >= LARGE_BYTES)
        return all.in_slices ? headroom_has(bytes) : claim_room(history_of(s), bytes);
    return all.is_slice || s->runs_to_end ? !headroom_is_gone() : headroom_lately() > 0;
}

static const char *refuse_images(const struct shard *s, struct bytes scope, struct images all)
{
    if (!all.is_retained) return NULL;
    const struct workspace *ws = all.is_slice ? NULL : workspace_active(s, scope);
    if (ws != NULL && ws->totals->quota > 0) {
        if (outgrows_quota(s, ws, all)) return ERR_FAR_OVER;
        if (displaces_loads(s, ws, all.bytes)) return ERR_NO_ROOM;
    }
    return fits_process(s, all) ? NULL : ERR_NO_ROOM;
}

bool history_has_room(const struct history *h, const struct record *value)
{
    struct images one = {.bytes = 0};
    add_image(&one, value);
    one.growth = one.bytes; /* The value stays. */
    return refuse_images(h->shard, scope_of(record_key(value)), one) == NULL;
}

/* ---- Commands that name their keys */

const struct history *history_at(const struct history *h, uint16_t slot)
{
    const struct cross *cross = h->shard->run.cross;
    uint32_t index = slot_shard(slot, h->shard->count);
    if (index == h->shard->index) return h;
    return cross != NULL && (cross->held >> index & 1) ? history_of(cross->shard[index]) : NULL;
}

/* A write first deletes what has expired, whatever else it does. */
static bool is_copied_anyway(const struct shard *s, const struct record *value)
{
    return record_is_cold(value) || record_is_due(value, reactor_now_ms(&s->reactor));
}

/* Returns false if undo entries take the place of an image. The commands of time series ask for
 * themselves, before each change. */
static bool is_copied(struct shard *s, const struct request *rq, const struct record *value)
{
    if (value_bytes(value) < USUAL_UNDO_BYTES_MAX || is_copied_anyway(s, value)) return true;
    if (record_type(value) == VALUE_STREAM) return !stream_has_undo(s, rq, value);
    if (series_may_undo(value)) return !series_command_judges_history(rq->spec);
    return !undo_is_certain(rq->spec, rq->argc, value);
}

static void add_written(const struct shard *s, const struct request *rq, const struct db_key *key,
                        struct images *to)
{
    const struct history *h = history_at(history_of(s), key->slot);
    if (h == NULL || !temporal_records(h->shard, key)) return;
    const struct record *value = db_peek(h->shard->ks, key);
    if (value == NULL && !(rq->spec->flags & CMD_DENYOOM)) return;
    to->is_retained = true;
    to->keeps_keys |= !(rq->spec->key_flags & KEY_RM);
    if (value == NULL || !history_lacks_image(h, key)) return;
    if (is_copied(h->shard, rq, value))
        add_image(to, value);
    else
        add_former(to, rq->spec, rq->argv + 2, rq->argc - 2, value);
}

/* Returns the database of a command's last key. */
static uint8_t database_of_target(const struct request *rq)
{
    uint64_t db = rq->key.db;
    for (uint32_t i = 3; (rq->spec->traits & TRAIT_DB_OPTION) && i + 1 < rq->argc; i++)
        if (bytes_is(rq->argv[i], "DB") && !num_parse_u64(rq->argv[++i], &db)) return rq->key.db;
    return db < DATABASES_MAX ? (uint8_t)db : rq->key.db;
}

/* MOVE logs no value, but the history of its destination needs an image, also of what has expired there. */
static void add_moved(const struct history *h, const struct request *rq, struct images *to)
{
    uint64_t db;
    if (!num_parse_u64(rq->argv[2], &db) || db >= DATABASES_MAX || db == rq->key.db) return;
    struct db_key from = db_key(rq->key.db, rq->argv[1]), target = db_key((uint8_t)db, from.name);
    h = history_at(h, from.slot);
    const struct record *value = h != NULL ? db_peek(h->shard->ks, &from) : NULL;
    if (value == NULL || !temporal_records(h->shard, &target)) return;
    add_image(to, value);
    const struct record *former = db_peek(h->shard->ks, &target);
    if (former != NULL && record_is_due(former, reactor_now_ms(&h->shard->reactor)) &&
        history_lacks_image(h, &target))
        add_image(to, former);
}

/* If a command's keys have different roles, only the first and the last can be written. Keys of a
 * single role are all written, although XREADGROUP calls them read-only. */
static const char *refuse_named(const struct history *h, const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    struct images all = {.bytes = 0};
    struct arena *scratch = &h->shard->scratch;
    struct arena_mark mark = arena_mark(scratch);
    uint32_t *at = arena_alloc(scratch, rq->argc * sizeof *at);
    uint32_t count = spec_key_positions(spec, rq->argv, rq->argc, at), roles = spec_key_specs(spec);
    for (uint32_t i = 0; i < count; i++) {
        uint32_t flags = spec_key_spec_at(spec, i == 0 ? 0 : roles - 1).flags;
        if (roles > 1 && ((flags & KEY_RO) || (i > 0 && i < count - 1))) continue;
        struct db_key key = db_key(i > 0 ? database_of_target(rq) : rq->key.db, rq->argv[at[i]]);
        add_written(h->shard, rq, &key, &all);
    }
    bool is_bound = (rq->access & ACCESS_SCOPED) && count > 0;
    struct bytes scope = is_bound ? scope_of(rq->argv[at[0]]) : BYTES_LIT("");
    arena_rewind(scratch, mark);
    if (spec->opcode == OP_MOVE) add_moved(h, rq, &all);
    if ((spec->flags & CMD_DENYOOM) && outgrows_maxmemory(h->shard, all.bytes)) return ERR_NO_ROOM;
    return refuse_images(h->shard, scope, all);
}

/* ---- Flushes and SWAPDB outside workspaces */

struct flush {
    const struct history *history;
    struct images all;
    uint8_t db;
    int32_t to_db; /* Where SWAPDB puts the keys of `db`, or -1. */
};

static void add_flushed(void *flush, struct record *value)
{
    struct flush *f = flush;
    struct db_key key = db_key(f->db, record_key(value));
    if (history_lacks_image(f->history, &key)) add_image(&f->all, value);
    if (f->to_db < 0) return;
    key.db = (uint8_t)f->to_db;
    if (temporal_records(f->history->shard, &key)) add_image(&f->all, value);
}

static bool covers_slot(const struct request *rq, uint64_t slot)
{
    uint64_t first, last;
    if (!(rq->spec->traits & TRAIT_FLUSHES_SLOTS)) return true;
    for (uint32_t i = 1; i + 1 < rq->argc; i += 2)
        if (num_parse_u64(rq->argv[i], &first) && num_parse_u64(rq->argv[i + 1], &last) &&
            first <= slot && slot <= last)
            return true;
    return false;
}

static void add_database(struct flush *f, const struct request *rq, uint8_t db, int32_t to_db)
{
    const struct keyspace *ks = f->history->shard->ks;
    const struct rule *r = f->history->rules;
    while (r != NULL && r->db != db && r->db != to_db)
        r = r->next;
    if (r == NULL) return;
    f->db = db;
    f->to_db = to_db;
    for (uint32_t slot = 0; (slot = db_next_slot(ks, db, slot)) < SLOT_COUNT; slot++)
        if (covers_slot(rq, slot)) db_slot_each(ks, db, (uint16_t)slot, add_flushed, f);
}

static void add_databases(struct flush *f, const struct request *rq)
{
    uint64_t a, b, count = f->history->shard->databases;
    if (rq->spec->opcode != OP_SWAPDB) {
        for (uint32_t db = 0; db < count; db++)
            if (rq->spec->opcode != OP_FLUSHDB || db == rq->key.db)
                add_database(f, rq, (uint8_t)db, -1);
    } else if (num_parse_u64(rq->argv[1], &a) && num_parse_u64(rq->argv[2], &b) && a != b &&
               a < count && b < count) {
        add_database(f, rq, (uint8_t)a, (int32_t)b);
        add_database(f, rq, (uint8_t)b, (int32_t)a);
    }
}

/* One thread runs these on all shards in their order. The first decides for all of them. */
static const char *refuse_flush(const struct history *h, const struct request *rq)
{
    static _Thread_local bool fits;
    if (h->shard->index == 0) {
        struct flush f = {.all.bytes = 0};
        for (uint32_t i = 0; i < h->shard->count; i++) {
            f.history = i == 0 ? h : history_of(h->shard->shared->shards[i]);
            add_databases(&f, rq);
        }
        fits = !f.all.is_retained || fits_process(h->shard, f.all);
    }
    return fits ? NULL : ERR_NO_ROOM_TO_FLUSH;
}

const char *history_refuse_images(const struct history *h, const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    if (h->rules == NULL || (rq->access & ACCESS_FOREIGN)) return NULL;
    if (spec->opcode == OP_FLUSHALL || spec->opcode == OP_FLUSHDB || spec->opcode == OP_SWAPDB ||
        (spec->traits & TRAIT_FLUSHES_SLOTS))
        return rq->access & ACCESS_SCOPED ? NULL : refuse_flush(h, rq);
    /* A slot must be able to leave a full node. */
    if (spec->temporal == HISTORY_NONE || spec->spread == SPREAD_SCRIPT ||
        (spec->traits & TRAIT_SENDS_KEYS))
        return NULL;
    return refuse_named(h, rq);
}

/* ---- Changes outside a command's own admission (shard/exec/images.h) */

static bool is_recording(const struct shard *s)
{
    return s->engines != NULL && temporal_is_on(s) && history_may_log(history_of(s));
}

static void add_effect(const struct shard *s, const struct db_key *key, uint32_t opcode,
                       const struct bytes *args, uint32_t argc, struct images *to)
{
    const struct history *h = is_recording(s) ? history_at(history_of(s), key->slot) : NULL;
    if (h == NULL || !temporal_records(h->shard, key)) return;
    to->is_retained = true;
    to->keeps_keys |= opcode != OP_DEL;
    const struct record *value = db_peek(h->shard->ks, key);
    if (value == NULL || !history_lacks_image(h, key)) return;
    const struct cmd_spec *spec = opcode < s->opcodes ? s->by_opcode[opcode] : NULL;
    if (spec == NULL || is_copied_anyway(s, value) || !undo_is_certain(spec, argc + 2, value))
        add_image(to, value);
    else
        add_former(to, spec, args, argc, value);
}

static void add_woken(const struct shard *s, const struct request *rq, const struct db_key *key,
                      struct images *to)
{
    if (is_recording(s)) add_written(s, rq, key, to);
}

static bool may_outgrow(const struct shard *s, struct bytes scope)
{
    const struct rule *r = is_recording(s) ? history_of(s)->rules : NULL;
    while (r != NULL && !scope_holds(scope, r->prefix) && !scope_holds(r->prefix, scope))
        r = r->next;
    if (r == NULL) return false;
    /* An offloaded value counts with its compressed size, which bounds nothing. */
    if (db_tier(s->ks) != NULL) return true;
    const struct workspace *ws = workspace_find(s, scope);
    uint64_t most = GROWTH_MAX * (ws != NULL ? (uint64_t)ws->totals->bytes : budget_use().lasting);
    const struct images all = {
        .bytes = most, .growth = most, .is_retained = true, .in_slices = true};
    return refuse_images(s, scope, all) != NULL;
}

const struct image_judge history_image_judge = {add_effect, add_woken, refuse_images, may_outgrow};
