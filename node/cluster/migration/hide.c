/* node/cluster/migration/hide.c: hides imported keys of slots that are not owned yet, and keys waiting to
 * be purged, from DBSIZE, SCAN, KEYS and RANDOMKEY on each worker's shard.
 *
 * Workers adopt a new map at different times, and a scan may repeat a key but must not miss one.
 * The target therefore shows a slot from the freeze on, and the source hides it only after all
 * requests admitted under an older map have run. */
#include "engines/search/loading.h"
#include "node/cluster/migration/migration_priv.h"
#include "shard/db/hidden.h"

static bool is_foreign(const struct migration_worker *s, uint32_t slot)
{
    uint16_t owner = s->map->group_of[slot];
    return s->state[slot] == SLOT_STABLE && owner != s->group && owner != SLOTMAP_NONE;
}

static void set_hiding(struct worker *w)
{
    assert(worker_is_self(w));
    struct migration_worker *s = migration__of(w);
    s->hides = s->imports || db_has_keys_in(w->shard.ks, s->hidden);
    db_hide_slots(w->shard.ks, s->hides ? s->hidden : NULL);
}

void migration__hide_staged(struct worker *w)
{
    assert(migration__of(w)->map == w->map);
    struct migration_worker *s = migration__of(w);
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
        s->hidden[slot] = s->state[slot] == SLOT_STAGED || (s->hidden[slot] && is_foreign(s, slot));
    s->hide_due = true;
    set_hiding(w);
    search_note_arrival(&w->shard);
}

void migration__hide_departed(struct worker *w)
{
    assert(worker_is_self(w) && migration__of(w)->map != NULL);
    struct migration_worker *s = migration__of(w);
    if (node_loading() || !migration__drained(s->map->version)) return;
    EACH_MIGRATION (m, s->map) {
        if (!migration__is_ours(s, m->source) && !migration__is_ours(s, m->target)) continue;
        EACH_SLOT (slot, m) {
            s->hidden[slot] |= is_foreign(s, slot);
        }
    }
    s->hide_due = false;
    set_hiding(w);
}
