/* Stand-ins: versions of documents that an index shows in place of the stored ones (stand_ins.h).
 *
 * Expired fields: the index knows when the next field of each hash expires. Before a query runs,
 * each hash that is due is reindexed from a copy without the expired fields. The copy is kept until
 * the key changes.
 *
 * Uncommitted versions: a TXN's version is added as a second document. Meanwhile the committed one
 * counts as expired, but keeps its number, its postings and its vector links. So other clients'
 * paused queries are not disturbed. */
#include "engines/search/index/stand_ins.h"

#include <math.h>

#include "engines/search/index/room.h"
#include "engines/search/search.h"
#include "shard/types/hash.h"
#include "shard/types/value.h"

#define FREED_AT_ONCE 64u

struct stand_in {
    struct db_key key;
    struct record *unexpired; /* NULL, or the hash without its expired fields. */
    /* The remaining fields are set while a TXN's uncommitted version is in the index. */
    bool is_shown;
    const struct record *uncommitted;
    struct doc *hidden; /* The committed document, or NULL. */
    int64_t hidden_expire_ms;
    struct stand_in *next_shown;
    uint8_t name[];
};

struct stand_ins {
    struct table by_key;
    struct stand_in *shown;
    struct numbers *due_ms; /* By document: when its next field expires. */
    /* Lower bounds for the next field expiry: `soonest_ms` for the whole index, and `windows` for
     * each window. */
    int64_t soonest_ms;
    struct buf windows;
    uint64_t copies_bytes; /* The size of all `unexpired`. */
};

/* ---- The table */

static struct bytes name_of(const void *item)
{
    return ((const struct stand_in *)item)->key.name;
}

static uint64_t hash_of(const void *item)
{
    return ((const struct stand_in *)item)->key.hash;
}

static struct stand_ins *all_of(struct index *ix)
{
    if (ix->stand_ins != NULL) return ix->stand_ins;
    ix->stand_ins = mem_alloc(MEM_ENGINE, sizeof *ix->stand_ins);
    *ix->stand_ins = (struct stand_ins){
        .due_ms = numbers_new(), .soonest_ms = INT64_MAX, .windows.tag = MEM_ENGINE};
    return ix->stand_ins;
}

static struct stand_in *find(const struct stand_ins *all, const struct db_key *key)
{
    return table_find(&all->by_key, key->hash, key->name, name_of, NULL);
}

static struct stand_in *find_or_add(struct stand_ins *all, const struct db_key *key)
{
    struct stand_in *s = find(all, key);
    if (s != NULL) return s;
    s = mem_zalloc(MEM_ENGINE, sizeof *s + key->name.len);
    s->key = *key;
    s->key.name.data = s->name;
    if (key->name.len > 0) memcpy(s->name, key->name.data, key->name.len);
    if (!table_insert(&all->by_key, key->hash, s, hash_of, NULL)) mem_die(sizeof *s);
    return s;
}

static void free_one(void *ctx, void *item)
{
    struct stand_in *s = item;
    (void)ctx;
    if (s->unexpired != NULL) record_free(s->unexpired);
    mem_free(MEM_ENGINE, s, sizeof *s + s->key.name.len);
}

static void remove_key(struct stand_ins *all, const struct db_key *key)
{
    struct table_pos pos;
    struct stand_in *s = table_find(&all->by_key, key->hash, key->name, name_of, &pos);
    if (s == NULL) return;
    assert(!s->is_shown);
    table_remove(&all->by_key, &pos, hash_of);
    if (s->unexpired != NULL) all->copies_bytes -= value_bytes(s->unexpired);
    free_one(NULL, s);
}

const struct record *stand_ins_choose(const struct index *ix, const struct db_key *key,
                                      const struct record *stored)
{
    const struct stand_in *s = ix->stand_ins != NULL ? find(ix->stand_ins, key) : NULL;
    return s == NULL ? stored : s->is_shown ? s->uncommitted : s->unexpired;
}

uint64_t stand_ins_bytes(const struct index *ix)
{
    return ix->stand_ins != NULL ? ix->stand_ins->copies_bytes : 0;
}

bool stand_ins_free_some(struct index *ix)
{
    struct stand_ins *all = ix->stand_ins;
    if (all == NULL) return false;
    if (table_drain(&all->by_key, FREED_AT_ONCE, free_one, NULL)) return true;
    numbers_free(all->due_ms);
    buf_free(&all->windows);
    mem_free(MEM_ENGINE, all, sizeof *all);
    ix->stand_ins = NULL;
    return false;
}

/* Replaces one version of a key by another in the index. NULL means that the key is not a document
 * in that version. */
static void reindex(struct index *ix, const struct db_key *key, const struct record *was,
                    const struct record *now)
{
    struct engine_state *e = ix->engine;
    if (was != NULL) values_read(&e->was, ix->def, was);
    if (now != NULL && !index_wants(ix, key->db, now)) now = NULL;
    if (now != NULL) values_read(&e->now, ix->def, now);
    ix->loads = true;
    index_change(ix, key, was != NULL ? &e->was : NULL, now != NULL ? &e->now : NULL,
                 now != NULL ? record_expire_ms(now) : -1);
    search_give_work(e, ix);
}

/* ---- Expired fields */

static int64_t *soonest_in(const struct stand_ins *all, uint32_t window)
{
    return (int64_t *)(void *)all->windows.data + window;
}

static void note_due(struct stand_ins *all, uint32_t number, int64_t due_ms)
{
    static const int64_t never = INT64_MAX;
    while (all->windows.len / sizeof never <= number / WINDOW_DOCS)
        buf_add(&all->windows, &never, sizeof never);
    int64_t *soonest_ms = soonest_in(all, number / WINDOW_DOCS);
    if (due_ms < *soonest_ms) *soonest_ms = due_ms;
    if (due_ms < all->soonest_ms) all->soonest_ms = due_ms;
}

void stand_ins_forget(struct index *ix, const struct db_key *key)
{
    const struct doc *doc = docs_find(&ix->docs, key);
    if (doc != NULL) numbers_remove(ix->stand_ins->due_ms, doc->number);
    remove_key(ix->stand_ins, key);
}

void stand_ins_watch(struct index *ix, const struct db_key *key, const struct record *r)
{
    const struct doc *doc = docs_find(&ix->docs, key);
    if (doc == NULL || !(r->flags & RECORD_TIMED)) return;
    numbers_put(all_of(ix)->due_ms, doc->number, (double)record_due_ms(r));
    note_due(ix->stand_ins, doc->number, record_due_ms(r));
}

/* Returns false if the index is suspended. */
static bool expire_doc(struct index *ix, const struct doc *doc, int64_t now_ms)
{
    struct db_key key = db_key(ix->def->db, doc_key(doc));
    const struct record *was = index_record(ix, &key);
    if (!room_for_copy(ix, value_bytes(was))) return false;
    room_begin(ix);
    numbers_remove(ix->stand_ins->due_ms, doc->number);
    struct record *now = value_try_copy(was, key.name);
    if (now == NULL) mem_die(value_bytes(was));
    (void)hash_drop_due(now, now_ms, UINT64_MAX);
    struct stand_in *s = find_or_add(ix->stand_ins, &key);
    struct record *older = s->unexpired;
    s->unexpired = now;
    reindex(ix, &s->key, was, hash_len(now) > 0 ? now : NULL);
    ix->stand_ins->copies_bytes += value_bytes(now) - (older != NULL ? value_bytes(older) : 0);
    if (older != NULL) record_free(older);
    if (record_due_ms(now) > now_ms) stand_ins_watch(ix, &s->key, now);
    if (docs_find(&ix->docs, &s->key) == NULL) remove_key(ix->stand_ins, &s->key);
    return room_end(ix);
}

/* Removes the expired fields of one window's documents from the index. Returns false if the
 * deadline `until` comes first, or the index is suspended. */
static bool expire_window(struct index *ix, uint32_t window, int64_t now_ms, uint64_t until)
{
    struct stand_ins *all = ix->stand_ins;
    *soonest_in(all, window) = INT64_MAX;
    for (uint32_t number = window * WINDOW_DOCS; number / WINDOW_DOCS == window; number++) {
        double due_ms = numbers_get(all->due_ms, number);
        if (isnan(due_ms)) continue;
        if (due_ms > (double)now_ms) {
            note_due(all, number, (int64_t)due_ms);
            continue;
        }
        if (!expire_doc(ix, docs_at(&ix->docs, number), now_ms)) return false;
        if (!slice_over(until)) continue;
        *soonest_in(all, window) = now_ms;
        return false;
    }
    return true;
}

bool stand_ins_expire(struct index *ix, uint64_t until)
{
    struct stand_ins *all = ix->stand_ins;
    int64_t now_ms = engine_now_ms(ix->host);
    if (all == NULL || all->soonest_ms > now_ms || all->shown != NULL || room_is_suspended(ix))
        return true;
    for (uint32_t i = 0; i < all->windows.len / sizeof now_ms; i++)
        if (*soonest_in(all, i) <= now_ms && !expire_window(ix, i, now_ms, until))
            return room_is_suspended(ix);
    all->soonest_ms = INT64_MAX;
    for (uint32_t i = 0; i < all->windows.len / sizeof now_ms; i++)
        if (*soonest_in(all, i) < all->soonest_ms) all->soonest_ms = *soonest_in(all, i);
    return true;
}

/* ---- Uncommitted versions */

/* Removes or restores the tags of the hidden committed document. Marking it as expired is not
 * enough, because FT.TAGVALS lists tags without checking their documents. */
static void set_tags(struct index *ix, const struct stand_in *s, bool on)
{
    const struct record *r = s->unexpired != NULL ? s->unexpired : engine_find(ix->host, &s->key);
    struct values *v = &ix->engine->was;
    values_read(v, ix->def, r);
    for (uint32_t i = 0; i < ix->def->fields_count; i++) {
        const struct field *f = &ix->def->fields[i];
        for (struct bytes one;
             f->kind == FIELD_TAG && !f->unindexed && document_next(f, &v->v[i], &one);)
            (on ? tags_put : tags_remove)(ix->stores[i].tags, s->hidden->number, one);
    }
}

static void withdraw(struct index *ix)
{
    struct stand_ins *all = ix->stand_ins;
    struct stand_in *s = all->shown;
    struct doc *doc = docs_find(&ix->docs, &s->key);
    all->shown = s->next_shown;
    /* A suspended index may have only a part of the document, and paused queries still read it. */
    if (doc != NULL && room_is_suspended(ix))
        docs_set_expire(&ix->docs, doc, 0);
    else if (doc != NULL)
        reindex(ix, &s->key, s->uncommitted, NULL);
    s->is_shown = false;
    if (s->hidden != NULL) {
        docs_unhide(&ix->docs, s->hidden, s->hidden_expire_ms);
        set_tags(ix, s, true);
    }
    if (s->unexpired == NULL) remove_key(all, &s->key);
}

void stand_ins_show(struct index *ix, const struct db_key *key, const struct record *r)
{
    struct stand_in *s = find_or_add(all_of(ix), key);
    assert(!s->is_shown && !ix->scans);
    s->is_shown = true;
    s->uncommitted = r;
    s->next_shown = ix->stand_ins->shown;
    ix->stand_ins->shown = s;
    s->hidden = docs_find(&ix->docs, key);
    if (s->hidden != NULL) {
        s->hidden_expire_ms = s->hidden->expire_ms;
        set_tags(ix, s, false);
        docs_hide(&ix->docs, s->hidden);
    }
    ix->hides_failures = true;
    room_begin(ix);
    reindex(ix, key, NULL, r);
    if (!room_end(ix)) stand_ins_withdraw(ix);
    ix->hides_failures = false;
}

void stand_ins_withdraw(struct index *ix)
{
    while (ix->stand_ins != NULL && ix->stand_ins->shown != NULL)
        withdraw(ix);
}
