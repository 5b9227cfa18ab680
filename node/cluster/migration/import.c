/* node/cluster/migration/import.c: changes the keys of slots that this group does not own, on each
 * shard's thread. The target of a migration applies the source's effects. When the migration
 * ends, the side that does not own the slots purges their keys. Both are logged as ordinary
 * effects, so they reach the replicas. */
#include "engines/cdc/group.h"
#include "engines/engines.h"
#include "engines/search/loading.h"
#include "engines/temporal/entry.h"
#include "engines/temporal/temporal.h"
#include "node/cluster/member/durability.h"
#include "node/cluster/member/fence.h"
#include "node/cluster/migration/export.h"
#include "node/data/persistence/checkpoint.h"
#include "node/data/persistence/lives.h"
#include "node/data/replication/group/flow.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/memory/veto.h"
#include "shard/db/cold.h"
#include "shard/db/reserved.h"
#include "shard/exec/evict.h"
#include "shard/exec/replay.h"
#include "shard/journal/record.h"
#include "shard/journal/ship.h"

#define PURGE_SLICE_NS 300000u
#define PURGE_SLICE_BYTES (256u << 10) /* A slice ends sooner if the names of its keys are long. */
#define DELIVERY_COPIES 3u /* Records are copied for the shards, into values and into the WAL. */
#define MARGIN_SHARE 32u   /* An import leaves 1/MARGIN_SHARE of maxmemory free for clients. */
#define OVERDRAFT_SHARE 8u

/* Checks the argument count. Most effects have the same arguments as their commands; opcode.def
 * describes the exceptions. */
static bool has_arguments(const struct shard *s, const struct journal_record *u)
{
    if (u->opcode == OP_EFFECT || u->opcode == OP_XGROUP) return u->argc >= 3;
    if (u->opcode == OP_XCLAIM) return u->argc >= 4;
    if (u->opcode == OP_XREADGROUP) return u->argc >= 5;
    if ((u->opcode == OP_HPEXPIREAT || u->opcode == OP_SPEXPIREAT) && u->argc == 3) return true;
    const struct cmd_spec *spec = u->opcode < s->opcodes ? s->by_opcode[u->opcode] : NULL;
    return spec != NULL && u->argc + 1 >= (uint32_t)(spec->arity < 0 ? -spec->arity : spec->arity);
}

/* Validates a record. The replay code trusts its input, but these records come from a client. */
static bool is_well_formed(const struct shard *s, const struct journal_record *u)
{
    if (u->argc == 0 || !has_arguments(s, u)) return false;
    bool all_are_keys = u->opcode == OP_DEL || u->opcode == OP_RENAME;
    for (uint32_t i = 0, keys = all_are_keys ? u->argc : 1; i < keys; i++)
        if (slot_of_key(u->args[i]) != u->slot) return false;
    return true;
}

/* Validates and applies one effect. `args` is an array of struct bytes. The caller has called
 * shard_tx_begin(). */
static enum rc apply(struct shard *s, uint32_t opcode, uint8_t db, uint16_t slot,
                     const struct buf *args, struct buf *why)
{
    assert(slot < SLOT_COUNT && slot_shard(slot, s->count) == s->index);
    const struct journal_record u = {.args = (const void *)args->data,
                                     .argc = (uint32_t)(args->len / sizeof(struct bytes)),
                                     .opcode = opcode,
                                     .slot = slot,
                                     .db = db,
                                     .log = (uint16_t)s->index,
                                     .logs = (uint16_t)s->count};
    bool marks = cdc_marks_moves();
    temporal_pause(s, true);
    if (marks) cdc_mark_move(s, slot, true);
    veto_judge_large_blocks(true); /* The source still has the keys. */
    enum rc rc = is_well_formed(s, &u) ? shard_apply(s, &u, why) : RC_CORRUPT;
    veto_judge_large_blocks(false);
    if (marks) cdc_mark_move(s, slot, false);
    temporal_pause(s, false);
    return rc;
}

/* Validates a history entry, including the effect inside it, which will be run too. */
static bool is_well_formed_entry(const struct shard *s, struct bytes encoded)
{
    struct entry *e = entry_decode(encoded);
    struct bytes arg;
    if (e == NULL) return false;
    struct journal_record effect = {.opcode = e->opcode, .argc = 1};
    for (uint32_t at = 0; entry_next_arg(e, &at, &arg);)
        effect.argc++;
    /* A note is never run, and is checked when a past value is rebuilt from it. */
    bool is_note = e->opcode == OP_NOTE && e->flags == (ENTRY_BACKWARD | ENTRY_UNDO);
    entry_free(e);
    if (is_note) return effect.argc > 1;
    return effect_is_of_key(effect.opcode) && effect.opcode != OP_MOVE && has_arguments(s, &effect);
}

bool migration_is_well_formed(const struct shard *s, const struct journal_record *u)
{
    return u->engine == 0 ? is_well_formed(s, u)
                          : u->argc == 2 && is_well_formed_entry(s, u->args[1]);
}

static enum rc apply_history(struct shard *s, const struct journal_record_raw *raw,
                             const struct buf *args)
{
    assert(raw->engine == ENGINE_ID(temporal));
    const struct engine_record u = {.kind = raw->opcode,
                                    .slot = raw->slot,
                                    .db = raw->db,
                                    .args = (const void *)args->data,
                                    .argc = (uint32_t)(args->len / sizeof(struct bytes))};
    if (u.kind == TEMPORAL_ENTRY && (u.argc != 2 || !is_well_formed_entry(s, u.args[1])))
        return RC_CORRUPT;
    return temporal_import(s, &u);
}

/* ---- CLUSTER IMPORTSLOTS id <EFFECTS units | SYNC version | ROOM bytes> */

/* A full cache takes a few slots, and evicts for them after the import. */
static bool frees_memory_for(const struct shard *s, uint64_t bytes)
{
    uint64_t limit = s->shared->maxmemory;
    return db_tier(s->ks) != NULL ||
           (bytes <= limit / MARGIN_SHARE && shard_node_is_full_cache(s) &&
            budget_use().lasting <= limit + limit / OVERDRAFT_SHARE);
}

/* Returns true if this node can take `bytes` more and still stay clear of maxmemory, or if it
 * can free memory itself. Otherwise it replies with an error. */
static bool has_room(struct call *c, uint64_t bytes)
{
    uint64_t limit = atomic_load(&node.shared.maxmemory), used = budget_use().lasting;
    uint64_t room = limit - limit / MARGIN_SHARE > used ? limit - limit / MARGIN_SHARE - used : 0;
    if (limit == 0 || bytes <= room || frees_memory_for(&call_conn(c)->worker->shard, bytes))
        return true;
    reply_errorf(c->reply,
                 "OOM The slots need %.1f MB more, and %.1f MB are free below maxmemory. Move "
                 "fewer slots, or raise maxmemory",
                 (double)bytes / (1 << 20), (double)room / (1 << 20));
    return false;
}

struct delivery {
    struct topo_id id;
    bool sync;
    struct buf records;
    int64_t synced_us[SHARDS_MAX]; /* For a SYNC: the timestamp of each shard's newest frame. */
};

static bool is_expected(const struct journal_record_raw *u, const uint8_t *states)
{
    bool staged = u->slot < SLOT_COUNT && states[u->slot] >= SLOT_STAGED;
    uint32_t flags = u->flags & ~(uint32_t)RECORD_DB;
    if (flags == 0) return staged && effect_is_of_key(u->opcode);
    return flags == RECORD_ENGINE && u->engine == ENGINE_ID(temporal) &&
           (staged || u->slot == JOURNAL_SLOT_ALL);
}

/* Short records can create or load large values, so memory is judged again as they are applied. */
static enum rc keep_up(struct shard *s, int64_t *grown_max)
{
    shard_tx_end(s);
    db_keep_up(s->ks, 0);
    shard_tx_begin(s, 0, 0);
    *grown_max = db_grown_bytes(s->ks) + DB_KEEP_UP_BYTES;
    uint64_t limit = s->shared->maxmemory;
    bool is_full = limit != 0 && budget_use().lasting > limit && !frees_memory_for(s, 0);
    return !is_full && headroom_has(0) ? RC_OK : RC_NOMEM;
}

static bool has_database(const struct shard *s, uint8_t db, struct bytes key, struct buf *why)
{
    if (db < s->databases || key_is_place(db, key)) return true;
    buf_addf(why, "The slots have keys in database %u: raise `databases` on the target", db);
    return false;
}

/* A replay takes any database, but no client could select one that the target lacks. */
static bool has_databases(const struct shard *s, const struct journal_record_raw *u,
                          const struct buf *args, struct buf *why)
{
    const struct bytes *argv = (const void *)args->data;
    size_t argc = args->len / sizeof *argv;
    uint64_t to;
    if (!has_database(s, u->db, argc > 0 ? argv[0] : BYTES_LIT(""), why)) return false;
    if (u->engine != 0 || u->opcode != OP_MOVE || argc < 2) return true;
    return num_parse_u64(argv[1], &to) && to < DATABASES_MAX &&
           has_database(s, (uint8_t)to, argv[0], why);
}

/* Every shard reads all the records and applies those of its own slots. */
enum rc migration__apply_records(struct shard *s, const uint8_t *states, struct bytes records,
                                 struct buf *why)
{
    struct buf args = {.tag = MEM_CLUSTER};
    struct journal_record_raw u;
    enum rc rc = shard_may_run(s, CMD_WRITE | CMD_DENYOOM, records.len);
    if (rc != RC_OK) return rc;
    int64_t grown_max = db_grown_bytes(s->ks) + DB_KEEP_UP_BYTES;
    shard_tx_begin(s, 0, 0);
    for (size_t at = 0; at < records.len && rc == RC_OK; at += u.bytes) {
        if (journal_record_decode(records.data + at, records.len - at, &u) != RC_OK ||
            !is_expected(&u, states)) {
            rc = RC_CORRUPT;
            break;
        }
        if (u.slot != JOURNAL_SLOT_ALL && slot_shard(u.slot, s->count) != s->index) continue;
        args.len = 0;
        for (struct bytes arg; journal_record_arg(&u.args, &arg);)
            buf_add(&args, &arg, sizeof arg);
        if (!has_databases(s, &u, &args, why) || u.args.len > 0)
            rc = RC_CORRUPT;
        else
            rc = u.engine != 0 ? apply_history(s, &u, &args)
                               : apply(s, u.opcode, u.db, u.slot, &args, why);
        if (rc == RC_OK && db_grown_bytes(s->ks) >= grown_max) rc = keep_up(s, &grown_max);
    }
    if (rc == RC_NOMEM)
        buf_addf(
            why,
            "The slots have outgrown the target's memory. Move fewer slots, or raise maxmemory");
    shard_tx_end(s);
    buf_free(&args);
    return rc;
}

static void deliver(struct worker *w, void *arg, struct buf *error)
{
    assert(worker_is_self(w));
    struct delivery *d = arg;
    const struct migration_worker *s = migration__of(w);
    const struct topo_migration *m = migration__migration_of(s->map, s->group);
    if (m == NULL || !topo_id_equal(m->id, d->id) || !s->primary ||
        !migration__is_ours(s, m->target)) {
        buf_addf(error, "This node is not the target of that migration");
    } else if (s->map->groups[s->group].mode == TOPO_SYNC_FSYNC && w->shard.journal == NULL) {
        buf_addf(error, DURABILITY_NEEDS_LOG);
    } else if (atomic_exchange(&search_has_deleted_arrivals, false)) {
        buf_addf(error, "FT.DROPINDEX has deleted documents of the slots. Move them again");
    } else if (!d->sync) {
        enum rc rc = migration__apply_records(&w->shard, s->state, buf_bytes(&d->records), error);
        if (rc == RC_OK && w->index == 0) checkpoint_imported_bytes += d->records.len;
        if (rc != RC_OK && error->len == 0) buf_addf(error, "%s", rc_text(rc));
    } else if (w->shard.journal != NULL) {
        shard_end_iteration(&w->shard);
        d->synced_us[w->index] = journal_newest_us(w->shard.journal);
        journal_sync_now(w->shard.journal);
    }
}

/* Replies with this node's incarnation and a mark of its WAL. The source puts them into the commit,
 * so that a later start of this node can tell whether it has the import. */
static void reply_synced(struct call *c, const struct delivery *d)
{
    const struct worker *w = call_conn(c)->worker;
    struct buf text = {.tag = MEM_CLUSTER};
    int64_t newest_us = 0;
    for (uint32_t i = 0; i < node.shards; i++)
        if (d->synced_us[i] > newest_us) newest_us = d->synced_us[i];
    buf_addf(&text, "%llu ", (unsigned long long)w->map->nodes[w->map_me].info.incarnation);
    ancestry_format_mark(lives_mark(newest_us), &text);
    reply_bulk(c->reply, buf_bytes(&text));
    buf_free(&text);
}

static void delivered(struct call *c, void *arg, const struct bytes *errors, uint32_t count)
{
    assert(count == node.shards);
    struct delivery *d = arg;
    uint32_t i = 0;
    while (i < count && errors[i].len == 0)
        i++;
    if (i < count)
        reply_errorf(c->reply, "ERR %.*s", (int)errors[i].len, (const char *)errors[i].data);
    else if (d->sync)
        reply_synced(c, d);
    else
        reply_ok(c->reply);
    buf_free(&d->records);
    mem_free(MEM_CLUSTER, d, sizeof *d);
}

void migration__run_import(struct call *c)
{
    struct delivery d = {.sync = bytes_is(c->argv[3], "sync"), .records.tag = MEM_CLUSTER};
    bool asks = bytes_is(c->argv[3], "room");
    uint64_t number = 0;
    if (!topo_id_parse(c->argv[2], &d.id) ||
        !(d.sync || asks ? num_parse_u64(c->argv[4], &number) : bytes_is(c->argv[3], "effects"))) {
        reply_error(c->reply, ERR_SYNTAX);
    } else if (asks) {
        if (has_room(c, number)) reply_ok(c->reply);
    } else if (!migration__ready(number) || (d.sync && fence_is_up()) ||
               (d.sync && (cluster_definitions.pending || !flow_may_write(call_conn(c)->worker)))) {
        reply_error(c->reply, "TRYAGAIN This node is not ready for that step of the migration");
    } else if (!headroom_has_copies(DELIVERY_COPIES, c->argv[4].len)) {
        reply_error(c->reply, "OOM An element of the slots is too large for the memory that is "
                              "left. Split it, or give the target more memory");
    } else if (d.sync || has_room(c, c->argv[4].len)) {
        if (!d.sync) buf_add_bytes(&d.records, c->argv[4]);
        worker_everywhere(c, deliver, delivered,
                          memcpy(mem_alloc(MEM_CLUSTER, sizeof d), &d, sizeof d));
    }
}

/* ---- Purging the keys of slots that this group does not own. */

static void publish(struct migration_worker *s)
{
    assert(s->purge_slot <= SLOT_COUNT);
    while (s->purge_slot < SLOT_COUNT && !s->stale[s->purge_slot])
        s->purge_slot++;
    if (s->purged == s->map->version || s->map->unconfirmed) return;
    for (uint32_t slot = s->purge_slot; slot < SLOT_COUNT; slot++)
        if (s->stale[slot] && s->state[slot] != SLOT_STABLE) return;
    s->purged = s->map->version;
    migration_wake();
}

/* Finds the slots whose leftover keys must be purged. After a restart or promotion, it examines all
 * migrations that the topology still lists. */
void migration__find_stale(struct worker *w)
{
    assert(worker_is_self(w) && migration__of(w)->map == w->map);
    struct migration_worker *s = migration__of(w);
    bool may = s->primary && !s->map->unconfirmed;
    EACH_MIGRATION (m, s->map) {
        bool target = migration__is_ours(s, m->target);
        /* Nothing was sent yet, so any keys in these slots are leftovers. */
        bool begins = target && m->state == TOPO_MIG_PLANNED;
        bool ended = !migration_is_open(m) && (target || migration__is_ours(s, m->source));
        if (m->changed <= s->judged || !(begins || ended)) continue;
        EACH_SLOT (slot, m) {
            s->stale[slot] |= begins || s->state[slot] == SLOT_STABLE;
        }
    }
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
        if (s->stale[slot])
            s->stale[slot] = may && s->map->group_of[slot] != s->group &&
                             s->map->group_of[slot] != SLOTMAP_NONE &&
                             slot_shard((uint16_t)slot, node.shards) == w->index;
    s->judged = may ? s->map->version : 0;
    s->purge_slot = 0;
    publish(s);
}

bool migration__may_purge(const struct worker *w)
{
    const struct migration_worker *s = migration__of(w);
    return unlikely(s->purge_slot < SLOT_COUNT) && !node_loading() && w->stage == WORKER_RUNS &&
           flow_may_write(w) && node.shared.refusing == 0 && migration__drained(s->map->version) &&
           !key_locks_any(&w->shard.locks) &&
           (w->shard.journal == NULL || !journal_behind(w->shard.journal));
}

struct doomed {
    struct buf names;
    size_t bytes; /* The size of all names of this slice. */
};

static void add_name(void *doomed, struct record *r)
{
    struct doomed *d = doomed;
    struct bytes key = record_key(r);
    if (d->bytes >= PURGE_SLICE_BYTES) return;
    d->bytes += key.len;
    key.data = memcpy(arena_alloc(&worker_self()->args, key.len + 1), key.data, key.len);
    buf_add(&d->names, &key, sizeof key);
}

void migration__purge(struct worker *w)
{
    struct migration_worker *sw = migration__of(w);
    struct shard *s = &w->shard;
    struct doomed d = {.names.tag = MEM_CLUSTER};
    struct buf why = {.tag = MEM_CLUSTER};
    struct arena_mark mark = arena_mark(&w->args);
    uint64_t until_ns = clock_mono_ns(s->reactor.clock) + PURGE_SLICE_NS;
    assert(worker_is_self(w) && sw->primary && !sw->map->unconfirmed);
    assert(!key_locks_any(&s->locks));
    worker_runs_for_nobody(w);
    shard_tx_begin(s, 0, 0);
    bool history_left = temporal_purge_step(s, sw->stale);
    while (history_left && clock_mono_ns(s->reactor.clock) < until_ns)
        history_left = temporal_purge_step(s, sw->stale);
    while (!history_left && sw->purge_slot < SLOT_COUNT) {
        uint16_t slot = (uint16_t)sw->purge_slot;
        if (!sw->stale[slot] || cluster_slot_keys(s, slot) == 0) {
            sw->stale[sw->purge_slot++] = false;
            continue;
        }
        assert(sw->map->group_of[slot] != sw->group && sw->map->group_of[slot] != SLOTMAP_NONE);
        uint8_t db = 0;
        while (db_slot_count(s->ks, db, slot) == 0)
            db++;
        d.names.len = 0;
        /* The purge may delete imported keys. Reset the count of imported bytes, which would
         * otherwise delay the next checkpoint. */
        checkpoint_imported_bytes = 0;
        if (db_scan_slot(sw->purge_cursor) != slot) sw->purge_cursor = db_scan_from_slot(slot);
        uint64_t next = db_scan(s->ks, db, sw->purge_cursor, add_name, &d);
        if (d.names.len > 0 && apply(s, OP_DEL, db, slot, &d.names, &why) != RC_OK) break;
        if (d.bytes >= PURGE_SLICE_BYTES) break; /* The next slice takes the rest of the bucket. */
        sw->purge_cursor = next;
        if (clock_mono_ns(s->reactor.clock) > until_ns) break;
    }
    shard_tx_end(s);
    arena_rewind(&w->args, mark);
    buf_free(&d.names);
    buf_free(&why);
    publish(sw);
}
