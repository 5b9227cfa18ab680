/* Commands on all keys of one workspace on one shard. A TAGGED workspace has all its keys in one
 * slot; for a SPREAD one, all slots are searched. */
#include "engines/workspace/workspace.h"
#include "shard/base/memory/headroom.h"
#include "shard/db/hidden.h"
#include "shard/exec/engines.h"
#include "shard/exec/images.h"
#include "shard/exec/log_value.h"
#include "shard/exec/meter.h"
#include "shard/exec/shard.h"
#include "shard/types/cold.h"

#define SLICE_BUCKETS 256u       /* One slice of a flush covers about 1,000 keys. */
#define SLICE_BYTES (256u << 10) /* It ends sooner if their names are long. */
#define ERR_ONE_STEP                                                                               \
    "OOM there is no memory to delete so many keys in one step: flush again outside MULTI and "    \
    "scripts, or DEL some keys first"

struct walk {
    struct exec *x;
    struct bytes scope;
    uint8_t db;
    void (*visit)(struct walk *w, const struct record *r);
    int64_t unseen, found;
    struct buf doomed; /* An array of struct db_key, with names in scratch memory. */
    size_t log_bytes;
    const struct record *drawn;
    struct images images;
};

static struct walk walk_new(struct exec *x, void (*visit)(struct walk *w, const struct record *r))
{
    return (struct walk){.x = x,
                         .scope = scope_of(x->argv[x->argc - 1]),
                         .db = x->key.db,
                         .visit = visit,
                         .doomed.tag = MEM_EXEC};
}

static int64_t keys_here(const struct walk *w)
{
    return workspace_keys_in(workspace_find(w->x->shard, w->scope), w->db);
}

static void visit_if_inside(void *ctx, struct record *r)
{
    struct walk *w = ctx;
    if (!scope_holds(w->scope, record_key(r))) return;
    w->unseen--;
    w->visit(w, r);
}

/* Scans one bucket. Cursor 0 is both the start and the end. */
static uint64_t step(struct walk *w, uint64_t cursor)
{
    if (!scope_is_tagged(w->scope))
        return db_scan_visible(w->x->ks, w->db, cursor, visit_if_inside, w);
    uint16_t slot = slot_of_key(w->scope);
    cursor = db_scan_visible(w->x->ks, w->db, db_scan_from_slot(slot) | (uint32_t)cursor,
                             visit_if_inside, w);
    return db_scan_slot(cursor) == slot ? cursor : 0;
}

static void walk_all(struct walk *w)
{
    uint64_t cursor = 0;
    for (w->unseen = keys_here(w); w->unseen > 0 && (cursor = step(w, cursor)) != 0;)
        continue;
}

/* ---- Listing a workspace's keys. */

static void count(struct walk *w, const struct record *r)
{
    (void)r;
    w->found++;
}

/* The usage includes the copies of slots that move. It is not kept by slot, which every write would
 * pay for, so those slots are searched. */
static int64_t keys_in_slots(struct walk *w, const bool *by_slot)
{
    if (by_slot == NULL) return 0;
    if (scope_is_tagged(w->scope)) return by_slot[slot_of_key(w->scope)] ? keys_here(w) : 0;
    if (db_count_in(w->x->ks, w->db, by_slot) == 0) return 0;
    w->unseen = keys_here(w);
    for (uint16_t slot = 0; slot < SLOT_COUNT && w->unseen > 0; slot++)
        if (by_slot[slot]) db_slot_each(w->x->ks, w->db, slot, visit_if_inside, w);
    return w->found;
}

bool *(*workspace_foreign_slots)(const struct exec *x);

void workspace_run_dbsize(struct exec *x)
{
    struct walk w = walk_new(x, count);
    bool *foreign = workspace_foreign_slots != NULL ? workspace_foreign_slots(x) : NULL;
    int64_t copies = keys_in_slots(&w, foreign != NULL ? foreign : db_hidden_slots(x->ks));
    if (foreign != NULL) mem_free(MEM_REPLY, foreign, SLOT_COUNT);
    reply_i64(x->reply, keys_here(&w) - copies);
}

static void reply_if_matches(struct walk *w, const struct record *r)
{
    if (record_expired(r, w->x->now_ms) ||
        !exec_matches(w->x, w->x->reply, w->x->argv[1], record_key(r)))
        return;
    reply_bulk(w->x->reply, scope_strip(record_key(r)));
    w->found++;
}

void workspace_run_keys(struct exec *x)
{
    struct walk w = walk_new(x, reply_if_matches);
    struct reply_later later = reply_later(x->reply, '*');
    walk_all(&w);
    reply_later_done(x->reply, later, w.found);
}

static void draw(struct walk *w, const struct record *r)
{
    if (!record_expired(r, w->x->now_ms) && rng_below(w->x->rng, (uint64_t)++w->found) == 0)
        w->drawn = r;
}

/* Starts at a random position, and picks a key from the first bucket that has one of the
 * workspace's keys. */
void workspace_run_randomkey(struct exec *x)
{
    struct walk w = walk_new(x, draw);
    uint64_t cursor =
        db_scan_from_slot((uint16_t)rng_below(x->rng, SLOT_COUNT)) | (uint32_t)rng_next(x->rng);
    for (uint32_t ends = keys_here(&w) > 0 ? 2 : 0; ends > 0 && w.drawn == NULL;
         ends -= cursor == 0)
        cursor = step(&w, cursor);
    if (w.drawn != NULL)
        reply_bulk(x->reply, scope_strip(record_key(w.drawn)));
    else
        reply_null(x->reply);
}

/* ---- Deleting keys. This happens after the scan, because deleting can merge hash buckets. */

static void doom(struct walk *w, const struct record *r)
{
    struct bytes name = record_key(r);
    name.data = memcpy(arena_alloc(w->x->scratch, name.len), name.data, name.len);
    struct db_key key = db_key(w->db, name);
    buf_add(&w->doomed, &key, sizeof key);
    w->log_bytes += name.len + DEL_RECORD_BYTES;
}

/* If `is_tight`, the keys whose history does not fit stay, and it returns false if any has. */
static bool delete_doomed(const struct walk *w, bool is_tight)
{
    bool are_all_gone = true;
    const struct db_key *keys = (const void *)w->doomed.data;
    for (size_t i = 0; i < w->doomed.len / sizeof *keys; i++) {
        struct change c;
        if (is_tight && images_delay_change(w->x->shard, &keys[i], true)) {
            are_all_gone = false;
            continue;
        }
        exec_open_at(w->x, keys[i], &c);
        if (c.e.record == NULL) continue;
        exec_log(w->x, &c, OP_DEL, &keys[i].name, 1);
        exec_delete(w->x, &c, NOTIFY_GENERIC, NULL);
    }
    return are_all_gone;
}

/* Gives the databases of this FLUSHDB or FLUSHALL. Returns false after an error reply. */
static bool parse_flush(struct exec *x, uint32_t *from_out, uint32_t *until_out)
{
    bool all = x->spec->opcode == OP_FLUSHALL;
    *from_out = all ? 0 : x->key.db;
    *until_out = all ? x->databases : x->key.db + 1u;
    if (x->argc == 2 ||
        (x->argc == 3 && (bytes_is(x->argv[1], "SYNC") || bytes_is(x->argv[1], "ASYNC"))))
        return true;
    reply_error(x->reply, ERR_SYNTAX);
    return false;
}

static const char *refuse_history(const struct walk *w, bool is_slice)
{
    const struct image_judge *judge = image_judge;
    const struct db_key *keys = (const void *)w->doomed.data;
    struct images all = {.is_slice = is_slice};
    if (judge == NULL) return NULL;
    for (size_t i = 0; i < w->doomed.len / sizeof *keys; i++)
        judge->add(w->x->shard, &keys[i], OP_DEL, NULL, 0, &all);
    return judge->refusal(w->x->shard, w->scope, all);
}

/* The names are listed once, and then logged. */
bool workspace_may_flush_at_once(const struct shard *s, size_t names_bytes)
{
    return names_bytes <= SLICE_BYTES ||
           headroom_has((1 + shard_log_copies(s)) * names_bytes + headroom_reserve());
}

static void measure(struct walk *w, const struct record *r)
{
    const struct image_judge *judge = image_judge;
    w->log_bytes += record_key(r).len + DEL_RECORD_BYTES;
    if (judge == NULL) return;
    struct db_key key = db_key(w->db, record_key(r));
    judge->add(w->x->shard, &key, OP_DEL, NULL, 0, &w->images);
}

static void walk_databases(struct walk *w, uint32_t from, uint32_t until)
{
    for (uint32_t db = from; db < until; db++) {
        w->db = (uint8_t)db;
        walk_all(w);
    }
}

/* Measures the names and the history of a flush on all shards, which this thread holds. */
static struct walk measure_flush(const struct exec *x, struct bytes scope, uint32_t from,
                                 uint32_t until)
{
    struct exec on = *x;
    struct walk w = {.x = &on, .scope = scope, .visit = measure};
    for (uint32_t i = 0; i < x->shard->count; i++) {
        on.shard = x->shard->shared->shards[i];
        on.ks = on.shard->ks;
        walk_databases(&w, from, until);
    }
    return (struct walk){.scope = scope, .log_bytes = w.log_bytes, .images = w.images};
}

static const char *refuse_flush(const struct exec *x, struct bytes scope, uint32_t from,
                                uint32_t until)
{
    const struct image_judge *judge = image_judge;
    const struct workspace *ws = workspace_find(x->shard, scope);
    if (judge == NULL &&
        (ws == NULL || workspace_may_flush_at_once(x->shard, (size_t)ws->totals->bytes)))
        return NULL;
    const struct walk w = measure_flush(x, scope, from, until);
    const char *refusal = judge != NULL ? judge->refusal(x->shard, w.scope, w.images) : NULL;
    if (refusal != NULL) return refusal;
    return workspace_may_flush_at_once(x->shard, w.log_bytes) ? NULL : ERR_ONE_STEP;
}

static void delete_and_reply(struct walk *w, const char *error)
{
    if (error != NULL) {
        reply_error(w->x->reply, error);
    } else if (exec_reserve(w->x, w->log_bytes)) {
        exec_log_group_begin(w->x);
        (void)delete_doomed(w, false);
        exec_log_group_end(w->x);
        reply_ok(w->x->reply);
    }
    buf_free(&w->doomed);
}

/* One thread runs a flush on all shards in their order. The first decides for all of them, before an
 * index or a key is gone. */
void workspace_run_flush(struct exec *x)
{
    static _Thread_local const char *refusal;
    uint32_t from, until;
    if (!parse_flush(x, &from, &until)) return;
    struct walk w = walk_new(x, doom);
    if (x->shard->index == 0) refusal = refuse_flush(x, w.scope, from, until);
    if (refusal == NULL) {
        if (!engines_flush_request(x, x->spec->opcode == OP_FLUSHALL ? -1 : x->key.db)) return;
        walk_databases(&w, from, until);
    }
    delete_and_reply(&w, refusal);
}

/* The first shard judges the history of all slices before the first one. */
static bool may_begin_slices(const struct exec *x, struct bytes scope, uint32_t from,
                             uint32_t until)
{
    static _Thread_local bool may;
    if (x->shard->index > 0) return may;
    const struct image_judge *judge = image_judge;
    if (judge == NULL || !judge->may_outgrow(x->shard, scope)) return may = true;
    struct images all = measure_flush(x, scope, from, until).images;
    all.in_slices = true;
    return may = judge->refusal(x->shard, scope, all) == NULL;
}

/* Runs one slice of a flush. The slices make a single pass over the keyspace, so the flush ends
 * even if clients keep writing. */
void workspace_run_flush_slice(struct exec *x)
{
    uint32_t from, until;
    if (!parse_flush(x, &from, &until)) return;
    struct walk w = walk_new(x, doom);
    struct workspace *ws = workspace_find(x->shard, w.scope);
    if (ws != NULL) {
        struct flush_position *at = &ws->flushed_to;
        /* Without slices, the flush itself replies the refusal. */
        if (at->flush != ws->totals->flushes)
            *at = (struct flush_position){.flush = ws->totals->flushes,
                                          .db = may_begin_slices(x, w.scope, from, until) ? from
                                                                                          : until};
        for (uint32_t i = 0; i < SLICE_BUCKETS && at->db < until && w.log_bytes < SLICE_BYTES;
             i++) {
            w.db = (uint8_t)at->db;
            at->cursor = workspace_keys_in(ws, at->db) > 0 ? step(&w, at->cursor) : 0;
            at->db += at->cursor == 0;
        }
        if (at->db < until) ws->totals->flush_has_more = true;
    }
    delete_and_reply(&w, refuse_history(&w, true));
}

bool workspace_may_purge_at_once(const struct exec *x, struct bytes scope)
{
    static _Thread_local bool may;
    const struct workspace *ws = workspace_find(x->shard, scope);
    if (x->shard->index == 0)
        may = ws == NULL || ws->state != WORKSPACE_DROPPED ||
              refuse_flush(x, scope, 0, ws->databases) == NULL;
    return may;
}

bool workspace_purge(struct exec *x, struct workspace *ws, uint32_t buckets)
{
    struct walk w = {
        .x = x, .scope = scope_bytes(&ws->def.scope), .visit = doom, .doomed.tag = MEM_EXEC};
    for (uint32_t db = 0; db < ws->databases && buckets > 0; db++) {
        if (workspace_keys_in(ws, db) == 0) continue;
        w.db = (uint8_t)db;
        do {
            ws->purge_cursor = step(&w, ws->purge_cursor);
            buckets = w.log_bytes < SLICE_BYTES ? buckets - 1 : 0;
        } while (buckets > 0 && ws->purge_cursor != 0);
    }
    bool has_room = w.log_bytes == 0 || exec_try_reserve(x, w.log_bytes);
    /* A workspace that is created again must start empty, and has asked for the room before. */
    bool is_tight = ws->state == WORKSPACE_DROPPED && refuse_history(&w, false) != NULL;
    if (has_room) is_tight = !delete_doomed(&w, is_tight);
    buf_free(&w.doomed);
    return has_room && !is_tight && buckets == 0;
}
