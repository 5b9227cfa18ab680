/* Prefetches what a batch's requests will read, a group at a time, on the worker's thread. Each
 * key costs two cache misses, which then overlap with those of the other keys. */
#include "node/dispatch/borrow.h"
#include "node/dispatch/multishard_priv.h"

/* Returns the keyspace of the request's first key, borrowing its shard if possible. Returns NULL
 * if this thread may not access it. */
static struct keyspace *keyspace_of(struct worker *w, const struct request *rq)
{
    if (rq->argc == 0 || rq->spec == NULL || !request_has_key(rq)) return NULL;
    uint32_t shard = worker_shard_of(w, rq->key.slot);
    if (likely(shard == w->index)) return w->shard.ks;
    return dispatch__borrows(w, rq, shard) ? borrow__core(w, shard)->ks : NULL;
}

/* For HGET, SADD, ZSCORE and the like on large collections, also prefetches the element's bucket
 * and node. */
__attribute__((noinline)) static void prefetch_elements(struct keyspace *const *ks,
                                                        const struct queued *q,
                                                        const uint32_t *here, uint32_t keys)
{
    const struct record *record[PREFETCH_GROUP];
    uint64_t hash[PREFETCH_GROUP];
    uint32_t n = 0, more = 0;
    for (uint32_t k = 0; k < keys; k++) {
        const struct request *rq = &q[here[k]].rq;
        if (likely(rq->spec->element == 0) || rq->spec->element >= rq->argc) continue;
        struct record *r = db_peek(ks[k], &rq->key);
        if (r == NULL || !(r->flags & RECORD_OUT))
            continue; /* A small value is inside the record, which is already cached. */
        record[n] = r;
        hash[n] = hash_bytes(rq->argv[rq->spec->element]);
        value_prefetch_bucket(r, hash[n++]);
    }
    for (uint32_t k = 0; k < n; k++) {
        if (!value_prefetch_item(record[k], hash[k])) continue;
        record[more] = record[k];
        hash[more++] = hash[k];
    }
    for (uint32_t k = 0; k < more; k++)
        value_prefetch_overflow(record[k], hash[k]);
}

/* The slots were prefetched during parsing. This prefetches the buckets, then the records, and
 * then the records of the few keys in overflow buckets. */
__attribute__((flatten)) void prefetch__group(struct worker *w, const struct queued *q, uint32_t n)
{
    assert_slow(n <= PREFETCH_GROUP);
    struct keyspace *ks[PREFETCH_GROUP] UNINITIALIZED;
    const struct table_bucket *bucket[PREFETCH_GROUP] UNINITIALIZED;
    uint64_t hash[PREFETCH_GROUP] UNINITIALIZED;
    uint32_t here[PREFETCH_GROUP] UNINITIALIZED;
    uint32_t keys = 0, elements = 0;
    for (uint32_t i = 0; i < n; i++) {
        if (q[i].conn == NULL && q[i].known.hashes != NULL)
            continue; /* gather.c prefetches these keys itself. */
        ks[keys] = keyspace_of(w, &q[i].rq);
        if (ks[keys] == NULL) {
            if (q[i].conn == NULL && q[i].rq.argc == 0) multishard__prefetch(q[i].part_here);
            continue;
        }
        bucket[keys] = db_prefetch_bucket(ks[keys], &q[i].rq.key);
        hash[keys] = q[i].rq.key.hash;
        if (q[i].rq.spec->flags & CMD_WRITE) db_prefetch_counters(ks[keys], &q[i].rq.key);
        elements |= q[i].rq.spec->element;
        here[keys++] = i;
    }
    db_prefetch_records(bucket, hash, keys);
    if (elements != 0) prefetch_elements(ks, q, here, keys);
}
