/* Peeks: reads that have run on the stored values, and need no copy and no txn_key. A shard counts its
 * changes, and a small table keeps the count at the last change of each key. The draft keeps only the
 * hashes of its keys, with the count at which it has read them. */
#include "engines/txn/draft_priv.h"

#define STAMPS 2048u

struct stamp {
    uint64_t hash, changed;  /* The last key that has changed among those that share this entry. */
    uint64_t others_changed; /* None of the others has changed later. */
};

void peeks__note_change(struct engine_state *e, uint64_t hash)
{
    if (e->stamps == NULL) return;
    struct stamp *s = &e->stamps[hash % STAMPS];
    *s = (struct stamp){hash, ++e->changes, s->hash == hash ? s->others_changed : s->changed};
}

static void note_peek(struct draft *d, const struct db_key *key, size_t count)
{
    struct overlay *o = draft__overlay(d, slot_shard(key->slot, d->shard[0]->count));
    struct engine_state *e = o->engine;
    const struct record *r = db_peek(o->shard->ks, key);
    const struct peek peek = {key->hash, e->changes, key->slot};
    int64_t now_ms = draft__passed_ms(o);
    int64_t due_ms = r != NULL && !record_expired(r, now_ms) ? draft__due_ms(r, now_ms) : -1;
    assert(o->listens);
    if (e->stamps == NULL) e->stamps = mem_zalloc(MEM_ENGINE, STAMPS * sizeof *e->stamps);
    if (due_ms >= 0 && due_ms < o->peeks_due_ms) o->peeks_due_ms = due_ms;
    if (o->peeks.cap == 0) (void)buf_room(&o->peeks, (count / o->shard->count + 1) * sizeof peek);
    buf_add(&o->peeks, &peek, sizeof peek);
}

void draft_note_peeks(struct draft *d, const struct db_key *keys, size_t count)
{
    for (size_t i = 0; i < count; i++)
        note_peek(d, &keys[i], count);
}

static bool has_changed(const struct engine_state *e, const struct peek *p)
{
    if (e->changes == p->seen) return false;
    const struct stamp *s = &e->stamps[p->hash % STAMPS];
    return e->flushed > p->seen || (s->hash == p->hash ? s->changed : s->others_changed) > p->seen;
}

bool peeks__hold(const struct overlay *o, struct reply *reply)
{
    bool holds = draft__passed_ms(o) < o->peeks_due_ms;
    EACH_IN (const struct peek, p, &o->peeks)
        holds = holds && !has_changed(o->engine, p);
    if (!holds) reply_error(reply, "TXNCONFLICT a key has changed or expired since it was read");
    return holds;
}

void peeks__close(struct engine_state *e)
{
    if (e->stamps != NULL) mem_free(MEM_ENGINE, e->stamps, STAMPS * sizeof *e->stamps);
    e->stamps = NULL;
}
