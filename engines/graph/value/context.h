/* engines/graph/value/context.h: what all code that works for one query shares: scratch memory under a cap, the first
 * error, and the count of work done. A function that takes a context and returns false or NULL has left its error there. */
#ifndef MOON_GRAPH_CONTEXT_H
#define MOON_GRAPH_CONTEXT_H

#include "shard/base/attr.h"
#include "shard/base/bytes.h"
#include "shard/base/memory/budget.h"

#define GRAPH_ERROR_BYTES 400

/* An arena whose blocks count against a context's memory cap. A zeroed pool is empty. A copy of the
 * struct serves as a mark to rewind to. */
struct gpool {
    struct gpool_block *head;
    uint8_t *next, *end;
};

/* A zeroed context has no limits. */
struct gctx {
    struct gpool *pool;        /* The pool from which gctx_alloc() takes, or NULL for `scratch`. */
    struct gpool scratch;      /* Per-row memory, which operators rewind after each row. */
    struct gpool_block *spare; /* Blocks that can be reused. */
    size_t bytes, bytes_max;   /* The bytes in pools now, and their cap (0 for none). */
    bool is_unlimited;         /* Neither the work budget nor a veto refuses it memory. */
    /* The units of work left before `refuel` is called to check the clock. */
    int64_t fuel;
    bool (*refuel)(struct gctx *c);
    struct graph_txn *txn;
    int64_t now_us;  /* The wall clock at the start of the statement. */
    uint64_t random; /* The state of rand(). */
    /* The query's charge against the work budget. The context's owner releases it. */
    struct work_memory memory;
    /* The part of `bytes` that is in the graph's uncommitted pages, and how much of that is charged
     * to the work budget. */
    size_t fresh_bytes, fresh_counted;
    struct { /* The state of VALID_AT (store/valid.h). */
        int64_t at_ms;
        uint32_t from_key, to_key;
        bool on;
    } valid;
    bool holds_thread; /* The query cannot be suspended, as in MULTI. */
    bool strict;       /* Reject FalkorDB extensions that openCypher forbids. */
    bool failed;
    char error[GRAPH_ERROR_BYTES];
};

/* Frees `scratch`, and ends all that the context counts as work. */
void gctx_release(struct gctx *c);
/* The same, and frees the spare blocks. */
void gctx_free(struct gctx *c);
/* Calls account_disown() for each block of the pool. */
void gpool_disown(struct gpool *p);
/* Returns true if c->bytes and `more` fit the context's cap and the node's budget. Otherwise
 * `advice` goes into the error. */
bool gctx_fits(struct gctx *c, size_t more, const char *advice);
/* Sets the error unless there is one already, and returns false. The text begins with openCypher's
 * error class: "TypeError: …". */
bool gctx_fail(struct gctx *c, const char *fmt, ...) PRINTF_LIKE(2, 3);

/* If the context's error is a TypeError or ArgumentError, inserts `lead` after that class name.
 * Returns false. */
bool gctx_lead_error(struct gctx *c, const char *lead);

/* Counts work, in units of about 20 ns (an item of a list, or 32 bytes of text). Every loop whose
 * length users choose must call it. The query runs on its own stack and MAY BE SUSPENDED here while
 * the shard serves others, including writers to this graph. Returns false if it has timed out or
 * was cancelled. */
static inline bool gctx_work(struct gctx *c, size_t units)
{
    c->fuel -= (int64_t)units;
    return likely(c->fuel > 0) || c->refuel == NULL || c->refuel(c);
}

void *gpool_grow(struct gctx *c, struct gpool *p, size_t bytes);
/* Returns uninitialised memory, aligned to 8 bytes, or NULL above the cap. It never suspends. */
static inline void *gpool_alloc(struct gctx *c, struct gpool *p, size_t bytes)
{
    if (unlikely(bytes >= (size_t)(p->end - p->next))) return gpool_grow(c, p, bytes);
    void *at = p->next;
    p->next += (bytes + 7) & ~(size_t)7;
    return at;
}
/* Frees the newest block of a pool that is no longer used. Returns false once the pool is empty. */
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
