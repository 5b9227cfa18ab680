/* engines/graph/value/context.h: what all code that works for one query shares: scratch memory under a cap, the first
 * error, and the count of work done. A function that takes a context and returns false or NULL has left its error there. */
#ifndef MOON_GRAPH_CONTEXT_H
#define MOON_GRAPH_CONTEXT_H

#include "shard/base/attr.h"
#include "shard/base/budget.h"
#include "shard/base/bytes.h"

#define GRAPH_ERROR_BYTES 400

/* An arena whose blocks count against the cap of a context. All zero is empty. A copy of it is a mark to rewind to. */
struct gpool {
    struct gpool_block *head;
    uint8_t *next, *end;
};

/* All zero is a context without limits. */
struct gctx {
    struct gpool *pool;        /* where gctx_alloc() takes from; NULL: `scratch` */
    struct gpool scratch;      /* operators rewind it after each row */
    struct gpool_block *spare; /* blocks to use again */
    size_t bytes, bytes_max;   /* in pools now; 0: no cap */
    int64_t fuel;              /* work left until `refuel` is called */
    bool (*refuel)(struct gctx *c);
    struct graph_txn *txn;
    int64_t now_us;            /* wall clock at the start of the statement */
    uint64_t random;           /* state of rand() */
    struct work_memory memory; /* its owner releases it */
    /* The part of `bytes` in the graph's uncommitted pages, and how much of that the budget counts as work. */
    size_t fresh_bytes, fresh_counted;
    struct { /* VALID_AT: store/valid.h */
        int64_t at_ms;
        uint32_t from_key, to_key;
        bool on;
    } valid;
    bool holds_thread; /* It is never suspended, as in MULTI. */
    bool strict;       /* What openCypher forbids and FalkorDB allows is an error. */
    bool failed;
    char error[GRAPH_ERROR_BYTES];
};

/* Frees `scratch` and the spare blocks. */
void gctx_free(struct gctx *c);
/* Is there room for c->bytes and `more`, under its own cap and in the node's budget? `advice` goes into the error. */
bool gctx_fits(struct gctx *c, size_t more, const char *advice);
/* Keeps the first error; returns false. The text begins with openCypher's class: "TypeError: …". */
bool gctx_fail(struct gctx *c, const char *fmt, ...) PRINTF_LIKE(2, 3);

/* Puts `lead` behind the class of a TypeError or ArgumentError that the context has. Returns false. */
bool gctx_lead_error(struct gctx *c, const char *lead);

/* Counts work, a unit being about 20 ns (an item of a list, 32 bytes of text). Every loop whose length users choose calls
 * it. The query runs on a stack of its own and MAY BE SUSPENDED in here while the shard serves others, writers to this
 * graph too. False: timed out or cancelled. */
static inline bool gctx_work(struct gctx *c, size_t units)
{
    c->fuel -= (int64_t)units;
    return likely(c->fuel > 0) || c->refuel == NULL || c->refuel(c);
}

void *gpool_grow(struct gctx *c, struct gpool *p, size_t bytes);
/* 8-byte aligned, uninitialised. NULL: over the cap. Never suspends. */
static inline void *gpool_alloc(struct gctx *c, struct gpool *p, size_t bytes)
{
    if (unlikely(bytes >= (size_t)(p->end - p->next))) return gpool_grow(c, p, bytes);
    void *at = p->next;
    p->next += (bytes + 7) & ~(size_t)7;
    return at;
}
/* Frees the newest block of a pool that is no longer used. False: it is empty now. */
bool gpool_drop_block(struct gctx *c, struct gpool *p);
void gpool_drop_blocks(struct gctx *c, struct gpool *p, const struct gpool_block *until);
static inline void gpool_rewind(struct gctx *c, struct gpool *p, struct gpool mark)
{
    if (unlikely(p->head != mark.head)) gpool_drop_blocks(c, p, mark.head);
    *p = mark;
}
static inline void gpool_free(struct gctx *c, struct gpool *p)
{
    gpool_rewind(c, p, (struct gpool){0});
}
static inline void *gctx_alloc(struct gctx *c, size_t bytes)
{
    return gpool_alloc(c, c->pool != NULL ? c->pool : &c->scratch, bytes);
}

#endif
