/* node/pubsub/book.h: names, and who is entered under each: channels and their subscribers, keys and those who keep a copy.
 * Used by one thread at a time. */
#ifndef MOON_NODE_PUBSUB_BOOK_H
#define MOON_NODE_PUBSUB_BOOK_H

#include "shard/base/attr.h"
#include "shard/base/bytes.h"

/* ---- a set of numbers, each with something beside it. One takes no memory of its own, as most have no more. */
struct entry {
    uint64_t id; /* not 0 */
    uint64_t with;
};
struct idset {
    uint32_t count, cap; /* cap 0: `one` */
    union {
        struct entry one;
        struct entry *at; /* by hash, id 0: free */
    };
};
struct entry *idset_find(struct idset *s, uint64_t id); /* NULL: not there. Until the next change */
bool idset_add(struct idset *s, uint64_t id, uint64_t with); /* false: it was there */
bool idset_drop(struct idset *s, uint64_t id);               /* false: it was not */
void idset_free(struct idset *s);
/* All of them in any order: for (uint32_t i = 0; (e = idset_next(s, &i)) != NULL;). Not across a change. */
static inline const struct entry *idset_next(const struct idset *s, uint32_t *i)
{
    if (s->cap == 0) return (*i)++ < s->count ? &s->one : NULL;
    while (*i < s->cap) {
        const struct entry *e = &s->at[(*i)++];
        if (e->id != 0) return e;
    }
    return NULL;
}

/* ---- the book. It grows page by page: no insertion takes long. */
struct page {
    struct page *next;
    uint64_t hash; /* hash_bytes() of the name */
    struct idset who;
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
struct page *book_find(const struct book *b, uint64_t hash, struct bytes name); /* NULL: none */
/* The same; makes it. NULL: no memory. Who enters nobody then closes it again. */
MUST_CHECK struct page *book_open(struct book *b, uint64_t hash, struct bytes name);
void book_close(struct book *b, struct page *p); /* with all who are entered; p is gone */
/* All pages: for (uint32_t i = 0; i < b->chains; i++) for (p = b->chain[i]; p != NULL; p = p->next). */

#endif
