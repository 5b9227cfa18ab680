/* node/cluster/placement/keys.c: this node's keys that other tag rules move. Each worker scans its own shard
 * for them. Worker 0 packs and deletes them, in slices. */
#include <stdarg.h>
#include <stdio.h>

#include "engines/cdc/group.h"
#include "engines/engines.h"
#include "engines/queue/dead_letters.h"
#include "engines/temporal/temporal.h"
#include "engines/workspace/workspace.h"
#include "node/cluster/placement/placement_priv.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/scope.h"
#include "shard/db/cold.h"
#include "shard/db/reserved.h"
#include "shard/exec/log_value.h"
#include "shard/exec/replay.h"
#include "shard/exec/tap.h"
#include "shard/types/cold.h"

#define SCAN_BUCKETS 2048u /* The hash buckets scanned in one event-loop iteration. */
#define PACKED_COPIES 3u   /* A value is packed whole, in a buffer that doubles. */
#define READ_AHEAD_KEYS 64u

struct moving moving;

static struct scan {
    _Alignas(64) struct shard *shard;
    uint32_t db; /* From DATABASES_MAX on, the scan is in the history of each database. */
    uint32_t slot;
    uint64_t cursor;
    struct key_text stranded; /* A queue that keeps its slot, but would lose its dead letters. */
} scans[SHARDS_MAX];

struct place { /* A position in the noted keys of all shards. */
    uint32_t shard;
    size_t at;
};
static struct place packed, deleted;

void keys__refuse(const char *format, ...)
{
    va_list args;
    va_start(args, format);
    (void)vsnprintf(moving.refusal, sizeof moving.refusal, format, args);
    va_end(args);
}

struct key_text keys__text(struct bytes key)
{
    struct key_text out = {{0}};
    for (size_t i = 0; i < key.len && i + 1 < sizeof out.text; i++)
        out.text[i] = key.data[i] >= ' ' && key.data[i] <= '~' ? (char)key.data[i] : '?';
    return out;
}

/* ---- Noting */

void keys__reset(bool notes)
{
    assert(workers_are_paused());
    for (uint32_t i = 0; i < node.shards; i++) {
        scans[i] = (struct scan){.shard = &node.workers[i]->shard};
        rules_watch(scans[i].shard, notes ? &moving.to : NULL);
    }
    packed = deleted = (struct place){.shard = 0};
    moving.keys = moving.bytes = moving.freed = moving.handled = 0;
    moving.refusal[0] = 0;
    parcels__reset();
}

static bool is_queue(const struct record *r)
{
    return record_is_engine(r) && engine_value_of(r)->type == &queue_type;
}

/* The name of a queue's dead letters depends on whether the queue has a legacy rule. */
static bool loses_dead_letters(struct shard *s, const struct db_key *key)
{
    struct arena_mark mark = arena_mark(&s->scratch);
    struct exec x = {.key = *key, .scratch = &s->scratch};
    struct db_key dead;
    bool is_renamed = tag_rules_match(slot_rules(), key->name).rule.is_legacy !=
                      tag_rules_match(&moving.to, key->name).rule.is_legacy;
    bool loses = queue_dead_key(&x, key->name, &dead) &&
                 (moving.keeps_queues || db_peek(s->ks, &dead) != NULL) &&
                 (is_renamed ||
                  slot_by_rules(&moving.to, dead.name) != slot_by_rules(&moving.to, key->name));
    arena_rewind(&s->scratch, mark);
    return loses;
}

static void refuse_queue(struct key_text queue)
{
    keys__refuse("ERR The queue '%s' would lose its dead letters, whose key is named by the rules. "
                 "Replay or read them, and delete that key first",
                 queue.text);
}

static void note_record(void *scan, struct record *r)
{
    struct scan *s = scan;
    const struct slotmap *m = worker_self()->map;
    uint16_t slot = slot_by_rules(&moving.to, record_key(r));
    if (slot == s->slot) {
        if (!is_queue(r)) return;
        struct db_key key = db_key((uint8_t)s->db, record_key(r));
        if (loses_dead_letters(s->shard, &key)) s->stranded = keys__text(key.name);
        return;
    }
    rules_note(s->shard, (uint8_t)s->db, record_key(r));
    moving.keys++;
    moving.bytes += value_stored_bytes(r);
    if (m != NULL && m->group_of[slot] != m->group_of[s->slot]) moving.freed += value_bytes(r);
}

static void note_history(void *scan, const struct db_key *key)
{
    const struct scan *s = scan;
    if (slot_by_rules(&moving.to, key->name) == key->slot || db_peek(s->shard->ks, key) != NULL)
        return;
    rules_note(s->shard, key->db, key->name);
    moving.keys++;
}

static uint64_t scan_keys(struct scan *s)
{
    const struct keyspace *ks = s->shard->ks;
    if (db_count(ks, (uint8_t)s->db) == 0) return 0;
    s->slot = db_next_slot(ks, (uint8_t)s->db, db_scan_slot(s->cursor));
    if (s->slot == SLOT_COUNT) return 0;
    if (s->slot != db_scan_slot(s->cursor)) s->cursor = db_scan_from_slot((uint16_t)s->slot);
    return db_scan(ks, (uint8_t)s->db, s->cursor, note_record, s);
}

bool keys__scan(struct worker *w)
{
    struct scan *s = &scans[w->index];
    for (uint32_t n = 0; s->db < DATABASES_MAX * (1u + temporal_is_on(s->shard)); n++) {
        if (n == SCAN_BUCKETS) return false;
        s->cursor = s->db < DATABASES_MAX
                        ? scan_keys(s)
                        : temporal_scan(s->shard, (uint8_t)s->db, s->cursor, note_history, s);
        s->db += s->cursor == 0;
    }
    return true;
}

struct rules_watched keys__watched(void)
{
    struct rules_watched sum = {.changes = 0};
    for (uint32_t i = 0; i < node.shards; i++) {
        sum.changes += rules_watched(scans[i].shard).changes;
        sum.is_spoilt |= rules_watched(scans[i].shard).is_spoilt;
    }
    return sum;
}

static bool next_key(struct place *p, struct db_key *out)
{
    for (; p->shard < node.shards; *p = (struct place){.shard = p->shard + 1})
        if (rules_next_noted(scans[p->shard].shard, &p->at, out)) return true;
    return false;
}

bool keys__first(struct db_key *out)
{
    return next_key(&(struct place){.shard = 0}, out);
}

/* ---- Packing */

struct packing {
    struct shard_tap tap;
    uint16_t group;
};

static void pack_effect(struct shard_tap *t, const struct journal_head *head, bool joined,
                        const struct bytes *args, uint32_t argc)
{
    const struct journal_head plain = {.opcode = head->opcode, .db = head->db};
    (void)joined;
    parcels__add(container_of(t, struct packing, tap)->group, &plain, args, argc);
}

static void pack_history(void *packing, const struct engine_record *u)
{
    const struct journal_head head = {
        .opcode = u->kind, .db = u->db, .engine = ENGINE_ID(temporal)};
    parcels__add(((const struct packing *)packing)->group, &head, u->args, u->argc);
}

/* A queue finds its dead letters, and a time series its compactions, only in its own slot. */
static void check_neighbours(struct shard *s, const struct db_key *key, const struct record *r)
{
    if (!record_is_engine(r)) return;
    const struct engine_value *v = engine_value_of(r);
    struct bytes other;
    if (is_queue(r) && loses_dead_letters(s, key)) refuse_queue(keys__text(key->name));
    for (uint32_t i = 0; v->type->link != NULL && v->type->link(v, i, &other); i++) {
        other = scope_add(scope_of(key->name), other, &s->scratch);
        if (slot_of_key(other) == key->slot &&
            slot_by_rules(&moving.to, other) != slot_by_rules(&moving.to, key->name))
            keys__refuse("ERR The time series '%s' would be in another slot than '%s', with which "
                         "it has a compaction rule. Remove that with TS.DELETERULE first",
                         keys__text(key->name).text, keys__text(other).text);
    }
}

/* The records begin with a deletion, so it does no harm if a key is packed twice. */
static void pack_key(const struct db_key *key, uint16_t group)
{
    struct shard *s = shard_of_key(key);
    struct packing p = {.tap.record = pack_effect, .group = group};
    struct value_pieces pieces = {.begun = false};
    struct arena_mark mark = arena_mark(&s->scratch);
    const struct record *r = db_find(s->ks, key);
    if (r != NULL && !headroom_has_copies(PACKED_COPIES, value_bytes(r))) {
        keys__refuse("OOM A node lacks the memory to move the key '%s'. Give it more first",
                     keys__text(key->name).text);
        return;
    }
    if (r != NULL) {
        check_neighbours(s, key, r);
        parcels__add(group, &(struct journal_head){.opcode = OP_DEL, .db = key->db}, &key->name, 1);
        while (shard_save_piece(s, &p.tap, key->db, key->slot, r, &pieces))
            continue;
    }
    temporal_export_key(s, key, pack_history, &p);
    arena_rewind(&s->scratch, mark);
}

/* Returns the group that gets the key, or SLOTMAP_NONE. */
static uint16_t group_for(const struct slotmap *map, uint16_t own, const struct db_key *key)
{
    uint16_t group = map->group_of[slot_by_rules(&moving.to, key->name)];
    if (moving.sends_nothing && (group != own || own == SLOTMAP_NONE)) {
        if (!moving.skips_foreign)
            keys__refuse("they put its key '%s' on another node", keys__text(key->name).text);
        return SLOTMAP_NONE;
    }
    /* A slot move has left this key behind, and the slot's owner has its true value. */
    if (!moving.sends_nothing && map->group_of[key->slot] != own) return SLOTMAP_NONE;
    if (group == SLOTMAP_NONE)
        keys__refuse("CLUSTERDOWN The new slot of the key '%s' has no owner",
                     keys__text(key->name).text);
    return group;
}

static void read_ahead(struct place p)
{
    struct db_key key;
    for (uint32_t n = 0; n < READ_AHEAD_KEYS && next_key(&p, &key); n++) {
        (void)slab_use(shard_of_key(&key)->slab);
        (void)db_read_ahead(shard_of_key(&key)->ks, &key);
    }
}

bool keys__pack(const struct slotmap *map, uint16_t own_group, uint64_t until_ns)
{
    struct slab *own = slab_use(NULL);
    struct db_key key;
    bool is_left = true;
    for (uint32_t i = 0; i < node.shards; i++)
        if (scans[i].stranded.text[0] != 0) refuse_queue(scans[i].stranded);
    for (struct place p = packed; moving.refusal[0] == 0 && (is_left = next_key(&p, &key));) {
        (void)slab_use(shard_of_key(&key)->slab);
        if (!db_prefetch_value(shard_of_key(&key)->ks, &key)) {
            read_ahead(p);
            break;
        }
        uint16_t group = group_for(map, own_group, &key);
        if (group != SLOTMAP_NONE) pack_key(&key, group);
        packed = p;
        moving.handled++;
        if (parcels__are_due() || slice_is_over(until_ns)) break;
    }
    (void)slab_use(own);
    return !is_left;
}

/* ---- Writing */

static struct {
    struct cross logs;
    struct slab *own;
    const struct conn *running;
    uint32_t events[SHARDS_MAX];
} writing;

void keys__begin_writing(void)
{
    struct worker *w = worker_self();
    assert(workers_are_paused());
    writing.running = w->running;
    worker_runs_for_nobody(w);
    writing.own = slab_use(NULL);
    writing.logs = (struct cross){.mask = shards_all()};
    EACH_SHARD (i, writing.logs.mask) {
        struct shard *s = writing.logs.shard[i] = &node.workers[i]->shard;
        writing.events[i] = s->events;
        s->events = 0;
        temporal_pause(s, true);
    }
    cross_tx_begin(&writing.logs, node_txid(w));
}

void keys__end_writing(void)
{
    cross_tx_end(&writing.logs);
    EACH_SHARD (i, writing.logs.mask) {
        node.workers[i]->shard.events = writing.events[i];
        temporal_pause(&node.workers[i]->shard, false);
        db_keep_up(node.workers[i]->shard.ks, 0);
        reactor_wake(&node.workers[i]->shard.reactor);
    }
    (void)slab_use(writing.own);
    worker_self()->running = writing.running;
}

/* Returns true if the key that is leaving or arriving has both its slots in this group. */
static bool stays_in_group(struct bytes key)
{
    const struct slotmap *m = worker_self()->map;
    return m != NULL && m->group_of[slot_by_rules(&rules_state.last.from, key)] ==
                            m->group_of[slot_by_rules(&rules_state.last.to, key)];
}

bool keys__apply(uint8_t db, uint32_t opcode, const struct bytes *args, uint32_t argc)
{
    struct db_key key = {.slot = slot_of_key(args[0])};
    struct shard *s = shard_of_key(&key);
    bool is_seen = !key_is_reserved(db, args[0]), stays = is_seen && stays_in_group(args[0]);
    bool marks = stays || (is_seen && cdc_marks_moves());
    (void)slab_use(s->slab);
    if (marks)
        cdc_log_record(s,
                       &(struct engine_record){.kind = stays ? CDC_SHIFT_BEGINS : CDC_MOVE_BEGINS,
                                               .slot = key.slot});
    bool ok = shard_apply_admitted(s, (struct journal_record){.args = args,
                                                              .argc = argc,
                                                              .opcode = opcode,
                                                              .slot = key.slot,
                                                              .db = db,
                                                              .log = (uint16_t)s->index,
                                                              .logs = (uint16_t)s->count});
    if (marks) cdc_mark_move(s, key.slot, false);
    if (is_seen) workspace_note_arrival(s, args[0]);
    return ok;
}

bool keys__delete(uint64_t until_ns)
{
    struct db_key key;
    bool is_left;
    if (deleted.shard == 0 && deleted.at == 0) moving.handled = 0;
    for (uint32_t i = 0; i < node.shards; i++)
        rules_stop_watching(scans[i].shard);
    keys__begin_writing();
    while ((is_left = next_key(&deleted, &key))) {
        struct shard *s = shard_of_key(&key);
        (void)slab_use(s->slab);
        temporal_forget_key(s, &key);
        bool ok = db_peek(s->ks, &key) == NULL || keys__apply(key.db, OP_DEL, &key.name, 1);
        assert(ok);
        if (++moving.handled % 16 == 0 && slice_is_over(until_ns)) break;
    }
    keys__end_writing();
    return !is_left;
}
