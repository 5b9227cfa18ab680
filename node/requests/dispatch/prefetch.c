/* Prefetches what a batch's requests will read, a group at a time, on the worker's thread. Each
 * key costs two cache misses, which then overlap with those of the other keys. */
#include "node/requests/dispatch/borrow.h"
#include "node/requests/dispatch/dispatch_priv.h"
#include "shard/base/num.h"

/* The most keys of a script that are prefetched. Scripts with many keys, such as those of job
 * queues, mostly find them in the CPU cache. */
#define SCRIPT_KEYS_MAX 2u

/* Returns the keyspace of one of the request's keys, borrowing its shard if possible. Returns NULL
 * if this thread may not access it. */
static struct keyspace *keyspace_of(struct worker *w, const struct request *rq,
                                    const struct db_key *key)
{
    assert_slow(rq->spec != NULL && key->slot < SLOT_COUNT);
    uint32_t shard = worker_shard_of(w, key->slot);
    if (likely(shard == w->index)) return w->shard.ks;
    return (w->borrowed >> shard & 1) || dispatch__borrows(w, rq, shard)
               ? borrow__core(w, shard)->ks
               : NULL;
}

static bool has_key(const struct request *rq)
{
    return rq->spec != NULL && request_has_key(rq);
}

/* Prefetches the slots of keys on other shards. The parser prefetches only those of this worker's
 * own shard. */
__attribute__((noinline)) static void prefetch_slots(struct worker *w, const struct queued *q,
                                                     uint32_t n)
{
    for (const struct queued *end = q + n; q < end; q++) {
        if (q->conn == NULL || !has_key(&q->rq)) continue;
        const struct keyspace *ks = keyspace_of(w, &q->rq, &q->rq.key);
        if (ks != NULL) db_prefetch_slot(ks, &q->rq.key);
    }
}

/* Returns how many of a script's declared keys are to be prefetched; they begin at argv[3]. */
static uint32_t script_keys_of(const struct queued *q)
{
    uint64_t count;
    if (q->conn == NULL || q->rq.argc < 4 || q->rq.spec == NULL ||
        q->rq.spec->spread != SPREAD_SCRIPT || !num_parse_u64(q->rq.argv[2], &count))
        return 0;
    return count <= SCRIPT_KEYS_MAX && count <= q->rq.argc - 3 ? (uint32_t)count : 0;
}

__attribute__((noinline)) static void prefetch_scripts(struct worker *w, const struct queued *q,
                                                       uint32_t n)
{
    assert_slow(n <= PREFETCH_GROUP);
    const struct keyspace *ks[PREFETCH_GROUP * SCRIPT_KEYS_MAX] UNINITIALIZED;
    struct db_key key[PREFETCH_GROUP * SCRIPT_KEYS_MAX] UNINITIALIZED;
    const struct table_bucket *bucket[PREFETCH_GROUP * SCRIPT_KEYS_MAX] UNINITIALIZED;
    uint64_t hash[PREFETCH_GROUP * SCRIPT_KEYS_MAX] UNINITIALIZED;
    uint32_t keys = 0;
    for (const struct queued *end = q + n; q < end; q++) {
        for (uint32_t i = 0, count = script_keys_of(q); i < count; i++) {
            key[keys] = db_key(q->conn->session.db, q->rq.argv[3 + i]);
            if ((ks[keys] = keyspace_of(w, &q->rq, &key[keys])) == NULL) continue;
            db_prefetch_slot(ks[keys], &key[keys]);
            keys++;
        }
    }
    for (uint32_t k = 0; k < keys; k++) {
        bucket[k] = db_prefetch_bucket(ks[k], &key[k]);
        hash[k] = key[k].hash;
        db_prefetch_counters(ks[k], &key[k]);
    }
    db_prefetch_records(bucket, hash, keys);
}

/* For HGET, SADD, ZSCORE and the like on large collections, also prefetches the element's bucket
 * and node. ks[i] is the keyspace of request i, or NULL. */
__attribute__((noinline)) static void prefetch_elements(struct keyspace *const *ks,
                                                        const struct queued *q, uint32_t requests)
{
    const struct record *record[PREFETCH_GROUP];
    uint64_t hash[PREFETCH_GROUP];
    uint32_t n = 0, more = 0;
    for (uint32_t i = 0; i < requests; i++) {
        const struct request *rq = &q[i].rq;
        if (ks[i] == NULL || rq->spec->element == 0 || rq->spec->element >= rq->argc) continue;
        struct record *r = db_peek(ks[i], &rq->key);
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

/* Strings of this size lie outside their records. The CPU fetches the rest of a longer one by itself. */
#define LONG_STRING_BYTES 512u
#define PREFETCHED_BYTES_MAX 1024u

static bool has_long_strings(const struct conn *c)
{
    return c != NULL && c->in_bytes + c->out_bytes > c->commands * LONG_STRING_BYTES;
}

__attribute__((noinline)) static void prefetch_strings(struct keyspace *const *ks,
                                                       const struct queued *q, uint32_t requests)
{
    for (uint32_t i = 0; i < requests; i++) {
        const struct record *r = ks[i] != NULL ? db_peek(ks[i], &q[i].rq.key) : NULL;
        if (r == NULL || record_type(r) != VALUE_STRING || record_is_cold(r)) continue;
        struct bytes value = record_blob(r);
        for (size_t at = 0; at < value.len && at < PREFETCHED_BYTES_MAX; at += 64)
            __builtin_prefetch(value.data + at);
    }
}

/* The slots were prefetched during parsing. This prefetches the buckets, then the records, and
 * then the records of the few keys in overflow buckets. */
__attribute__((flatten)) void prefetch__group(struct worker *w, const struct queued *q, uint32_t n)
{
    assert_slow(n <= PREFETCH_GROUP);
    struct keyspace *ks[PREFETCH_GROUP] UNINITIALIZED;
    const struct table_bucket *bucket[PREFETCH_GROUP] UNINITIALIZED;
    uint64_t hash[PREFETCH_GROUP] UNINITIALIZED;
    uint32_t keys = 0, elements = 0;
    bool has_scripts = false;
    if (w->shard.count > 1) prefetch_slots(w, q, n);
    for (uint32_t i = 0; i < n; i++) {
        ks[i] = has_key(&q[i].rq) ? keyspace_of(w, &q[i].rq, &q[i].rq.key) : NULL;
        if (ks[i] == NULL) {
            has_scripts |= script_keys_of(&q[i]) > 0;
            continue;
        }
        bucket[keys] = db_prefetch_bucket(ks[i], &q[i].rq.key);
        hash[keys++] = q[i].rq.key.hash;
        if (q[i].rq.spec->flags & CMD_WRITE) db_prefetch_counters(ks[i], &q[i].rq.key);
        elements |= q[i].rq.spec->element;
    }
    db_prefetch_records(bucket, hash, keys);
    if (has_scripts) prefetch_scripts(w, q, n);
    if (elements != 0) prefetch_elements(ks, q, n);
    if (unlikely(has_long_strings(q->conn))) prefetch_strings(ks, q, n);
}
