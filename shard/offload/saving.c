/* Reads cold values for a snapshot. For each cold key, the snapshot's key walk queues a stub here
 * (a reference to the bytes on disk), which preserves the value of that moment whatever happens to
 * the key. Stubs are grouped by block, so that one read serves many. Each value is in memory only
 * while it is being saved. */
#include "shard/offload/tier_priv.h"

#define STEP_VALUES 16u

struct unsaved {
    struct unsaved *next;
    struct record *stub;
    uint16_t slot;
    uint8_t db;
};

static struct unsaved **list_for(struct saving *s, const struct record *stub)
{
    if (stub_chunks(stub) > 1) return &s->large;
    struct block *b = stub_chunk(stub, 0).block;
    if (b->unsaved == NULL) {
        b->unsaved_next = NULL;
        *(s->first == NULL ? &s->first : &s->last->unsaved_next) = b;
        s->last = b;
    }
    return &b->unsaved;
}

/* Queues a cold key for the snapshot. It may run on another shard's thread, and while keys are open
 * for a change. */
void saving__add(struct db_tier *plug, uint8_t db, uint16_t slot, const struct record *r)
{
    struct tier *t = tier__of(plug);
    struct slab *own = slab_use(t->shard->slab);
    struct unsaved *u = mem_alloc(MEM_JOURNAL, sizeof *u), **list = list_for(&t->saving, r);
    struct record *stub = list == &t->saving.large ? stub_clone(r) : stub_clone_in_place(r);
    *u = (struct unsaved){.next = *list, .stub = stub, .slot = slot, .db = db};
    *list = u;
    plug->unsaved++;
    /* Account for the stub as a snapshot buffer rather than as data, so that it does not cause
     * values to be offloaded. */
    mem_retag(MEM_DATA, MEM_JOURNAL, (int64_t)record_block_bytes(u->stub));
    (void)slab_use(own);
}

/* Passes the first key of the list to the snapshot with `value`, and removes it from the list.
 * `value` is NULL if the snapshot was abandoned. */
static void save_first(struct tier *t, struct unsaved **list, struct record *value)
{
    struct unsaved *u = *list;
    *list = u->next;
    t->saving.shown = value;
    if (value != NULL) db_walk_save(t->shard->ks, u->db, u->slot, value);
    stat_bump(&t->stats.saved, value != NULL);
    mem_retag(MEM_JOURNAL, MEM_DATA, (int64_t)record_block_bytes(u->stub));
    stub_free(u->stub);
    mem_free(MEM_JOURNAL, u, sizeof *u);
    t->plug.unsaved--;
}

/* Frees the value that was last passed to the snapshot. Returns false if the snapshot is still
 * reading it. */
static bool free_shown(struct tier *t)
{
    struct saving *s = &t->saving;
    if (s->shown == NULL) return true;
    if (db_walk_holds(t->shard->ks, s->shown)) return false;
    tier__free_value(t, s->shown);
    s->shown = NULL;
    if (s->loading == NULL && s->transient_bytes != 0) {
        tier__add_transient(-s->transient_bytes);
        s->transient_bytes = 0;
    }
    return true;
}

static void read_next_block(struct saving *s, struct saving_read *r)
{
    struct block *b = s->first;
    uint32_t from = UINT32_MAX, to = 0;
    s->first = b->unsaved_next;
    r->values = b->unsaved;
    b->unsaved = NULL;
    for (const struct unsaved *u = r->values; u != NULL; u = u->next) {
        struct extent at = stub_chunk(u->stub, 0);
        if (at.offset < from) from = at.offset;
        if (at.offset + at.bytes > to) to = at.offset + at.bytes;
    }
    store_read(&r->read, (struct extent){b, from, to - from}, NULL, NULL);
}

static void save_some_of(struct tier *t, struct saving_read *r)
{
    size_t bytes = 0;
    for (uint32_t n = 0;
         n < STEP_VALUES && bytes < ENTRY_CHUNK_BYTES && r->values != NULL && free_shown(t); n++) {
        const struct record *stub = r->values->stub;
        struct bytes chunk = entry_chunk(&r->read, stub_chunk(stub, 0).offset);
        struct decoder d = {.record = NULL};
        decoder_feed(&d, stub, chunk);
        bytes += chunk.len;
        save_first(t, &r->values, decoder_end(&d));
    }
    if (r->values == NULL) store_read_end(&r->read);
}

static void step_small(struct tier *t)
{
    struct saving *s = &t->saving;
    struct saving_read *done = NULL;
    bool gathered = t->plug.unsaved >= DB_UNSAVED_MAX / 2 || !db_walk_has_buckets(t->shard->ks);
    for (struct saving_read *r = s->reads; r < s->reads + SAVING_READS; r++) {
        if (r->values == NULL && s->first != NULL && gathered) read_next_block(s, r);
        if (r->read.data != NULL) done = r;
    }
    if (done != NULL) save_some_of(t, done);
}

static void step_large(struct tier *t)
{
    struct saving *s = &t->saving;
    if (s->loading != NULL) {
        struct record *value =
            loader_can_step(&s->loader) ? tier__load_step(&s->loader, &s->transient_bytes) : NULL;
        if (value != NULL) save_first(t, &s->loading, value);
    } else if (s->large != NULL && !db_walk_is_wanted(t->shard->ks)) {
        (void)tier__awaits_room(t, &s->room, 0);
        save_first(t, &s->large, NULL);
    } else if (s->large != NULL &&
               !tier__awaits_room(t, &s->room, cold_loaded_bytes(s->large->stub))) {
        s->loading = s->large;
        s->large = s->large->next;
        s->loading->next = NULL;
        loader_begin(&s->loader, s->loading->stub, NULL, NULL);
    }
}

bool saving__step(struct db_tier *plug)
{
    struct tier *t = tier__of(plug);
    if (free_shown(t)) step_large(t);
    step_small(t);
    return !free_shown(t) || plug->unsaved > 0;
}
