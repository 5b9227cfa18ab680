/* engines/search/index/docs.h: the documents of an index in one shard: a mapping between keys and
 * document numbers. Numbers rise and are never reused. Posting lists must be in ascending order, so
 * a document whose text changes gets a new number. Its vectors stay under its first number, because
 * reinserting them would be expensive. */
#ifndef MOON_SEARCH_INDEX_DOCS_H
#define MOON_SEARCH_INDEX_DOCS_H

#include "engines/search/field/docmap.h"
#include "shard/db/db.h"

struct doc {
    uint32_t number, first;
    uint64_t has;      /* The missing_bit of each field that the document has. */
    int64_t expire_ms; /* -1 if the document does not expire. */
    /* When the document got its number. It breaks ties between hits from different shards. */
    int64_t written_us;
    uint16_t slot;
    uint32_t len;
    uint32_t stamp; /* The document's version: the index's stamp at its last change. Never 0. */
    uint8_t key[];
};
static inline struct bytes doc_key(const struct doc *d)
{
    return bytes_view(d->key, d->len);
}

struct docs {
    struct table by_key;
    struct docmap by_number; /* By their current and by their first numbers. */
    uint32_t end;            /* The next number to assign. */
    /* The written_us of the newest document. It keeps these times ascending even if the clock goes
     * back. */
    int64_t written_us;
    bool keeps_first;
    uint32_t count, timed; /* `timed` counts the documents with an expiry. */
    uint64_t bytes;
};

/* Frees up to `max` documents. Returns true if there are more. */
bool docs_free_some(struct docs *d, uint32_t max);
struct doc *docs_find(const struct docs *d, const struct db_key *key);
struct doc *docs_add(struct docs *d, const struct db_key *key);
void docs_remove(struct docs *d, struct doc *doc);
/* A hidden document keeps its numbers, but counts as expired and is not found by its key. */
void docs_hide(struct docs *d, struct doc *doc);
void docs_unhide(struct docs *d, struct doc *doc, int64_t expire_ms);
void docs_renumber(struct docs *d, struct doc *doc);
/* Moves a document (shard/base/compact.h). The caller stores its new address in `by_key`. */
MUST_CHECK struct doc *docs_move(struct docs *d, struct doc *doc);
void docs_set_expire(struct docs *d, struct doc *doc, int64_t expire_ms);
/* docs_at() finds a document by its current number, docs_by_first() by its first number. Both
 * return NULL if there is none. */
struct doc *docs_at(const struct docs *d, uint32_t number);
struct doc *docs_by_first(const struct docs *d, uint32_t first);
/* A batched docs_by_first() whose cache misses overlap. It prefetches the documents without reading
 * them, so it does not check that firsts[i] really was the first number of out[i]. */
void docs_prefetch_firsts(const struct docs *d, const uint32_t *firsts, uint32_t count,
                          const struct doc **out);
/* Returns the bits of a window's documents, or NULL if there are none. */
const uint64_t *docs_live(const struct docs *d, uint32_t base);
/* Clears the bits of a window's documents that were removed or have expired. */
void docs_keep_alive(struct docs *d, uint32_t base, int64_t now_ms, uint64_t *bits);
/* Returns a bit for each of the 64 documents from `number` on that has been renumbered. */
uint64_t docs_moved(const struct docs *d, uint32_t number);
/* Prefetches the documents that `bits` selects among the 64 from `number` on. */
void docs_prefetch(const struct docs *d, uint32_t number, uint64_t bits);
bool docs_may_have_expired(const struct docs *d, int64_t now_ms);
/* Returns the base of the first window at or after `base` that may have documents, or NO_DOC. */
uint32_t docs_next(const struct docs *d, uint32_t base);
uint64_t docs_bytes(const struct docs *d);

#endif
