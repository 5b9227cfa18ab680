/* node/requests/pubsub/book.h: a book is a hash table from names to sets of ids, and a page is one of its
 * entries. It maps channels to their subscribers, and keys to the clients that cache them. It
 * has no lock, so only one thread may use it at a time. */
#ifndef MOON_NODE_REQUESTS_PUBSUB_BOOK_H
#define MOON_NODE_REQUESTS_PUBSUB_BOOK_H

#include "shard/base/attr.h"
#include "shard/base/bytes.h"

/* ---- idset: a set of ids, each with one value. Most sets have one entry, which is stored
 * inline. */
struct entry {
    uint64_t id; /* Never 0. */
    uint64_t with;
};
struct idset {
    uint32_t count, cap; /* If cap is 0, the entry is in `one`. */
    union {
        struct entry one;
        struct entry *at; /* An open-addressing table. An id of 0 marks a free place. */
    };
};
/* Returns the entry for `id`, valid until the set changes, or NULL. */
struct entry *idset_find(struct idset *s, uint64_t id);
/* Returns false if the id was already there. */
bool idset_add(struct idset *s, uint64_t id, uint64_t with);
bool idset_drop(struct idset *s, uint64_t id); /* Returns false if the id was not there. */
void idset_free(struct idset *s);
/* Iterates in no particular order; the set must not change meanwhile:
 *   for (uint32_t i = 0; (e = idset_next(s, &i)) != NULL;) */
static inline const struct entry *idset_next(const struct idset *s, uint32_t *i)
{
    if (s->cap == 0) return (*i)++ < s->count ? &s->one : NULL;
    while (*i < s->cap) {
        const struct entry *e = &s->at[(*i)++];
        if (e->id != 0) return e;
    }
    return NULL;
}

/* ---- book: the hash table. It grows by one chain at a time, so no insertion has to rehash all
 * of it. */
struct page {
    struct page *next;
    uint64_t hash; /* hash_bytes() of the name. */
    struct idset who;
    uint64_t since_ns; /* For a subscribed name: when its first subscriber came. */
    uint32_t len;
    uint8_t name[];
};
struct book {
    struct page **chain;
    uint32_t pages, chains, cap;
};
static inline struct bytes page_name(const struct page *p)
{
    return bytes_view(p->name, p->len);
}
/* Returns the entry (page) for that name, or NULL. */
struct page *book_find(const struct book *b, uint64_t hash, struct bytes name);
/* Finds or creates the entry (page) for a name. Returns NULL if memory runs out. If the caller adds
 * no id to a new entry, it must remove it again with book_close(). */
MUST_CHECK struct page *book_open(struct book *b, uint64_t hash, struct bytes name);
void book_close(struct book *b, struct page *p); /* Removes and frees an entry with all its ids. */
/* To visit all entries of a book, follow `next` from each of b->chain[0 … b->chains - 1]. */

#endif
