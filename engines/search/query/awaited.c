/* The queue of matches that wait for offloaded documents (awaited.h). It holds keys instead of
 * pointers, because a document may be deleted meanwhile. It is drained before matching continues,
 * so it never holds more than one slice's matches. */
#include "engines/search/query/awaited.h"

#include "engines/search/index/past.h"
#include "shard/exec/engines.h"

#define READ_AHEAD 128u   /* This many documents are read from disk together. */
#define TAKEN_AT_ONCE 16u /* This many documents are processed between two reads of the clock. */

struct waiting_match { /* A queue entry. The document's key follows it in the buffer. */
    double score, distance;
    size_t key_len;
};

static struct db_key read_match(const struct awaited *a, size_t *at, struct waiting_match *out)
{
    memcpy(out, a->queue.data + *at, sizeof *out);
    *at += sizeof *out + out->key_len;
    return db_key(a->ix->def->db, bytes_view(a->queue.data + *at - out->key_len, out->key_len));
}

static bool is_ready(const struct awaited *a, const struct db_key *key, double score,
                     double distance)
{
    return !a->reads(a->ctx, key, score, distance) || engine_prefetch(a->ix->host, key);
}

static void offer(void *awaited, const struct doc *doc, double score, double distance)
{
    struct awaited *a = awaited;
    struct db_key key = db_key(a->ix->def->db, doc_key(doc));
    if (a->queue.len == 0 && is_ready(a, &key, score, distance)) {
        a->take(a->ctx, doc, score, distance);
        return;
    }
    struct waiting_match one = {score, distance, key.name.len};
    buf_add(&a->queue, &one, sizeof one);
    buf_add_bytes(&a->queue, key.name);
}

static void read_ahead(struct awaited *a)
{
    struct waiting_match one;
    for (; a->ahead < READ_AHEAD && a->fetched < a->queue.len; a->ahead++) {
        struct db_key key = read_match(a, &a->fetched, &one);
        (void)is_ready(a, &key, one.score, one.distance);
    }
}

/* Returns true if the queue is empty. */
static bool take_waiting(struct awaited *a, struct match *m, uint64_t until)
{
    for (uint32_t n = 1; a->taken < a->queue.len; n++) {
        struct waiting_match one;
        size_t end = a->taken;
        struct db_key key = read_match(a, &end, &one);
        read_ahead(a);
        if (!is_ready(a, &key, one.score, one.distance)) return false;
        const struct doc *doc = docs_find(&a->ix->docs, &key);
        if (doc != NULL && match_still_holds(m, doc, &one.score, &one.distance))
            a->take(a->ctx, doc, one.score, one.distance);
        a->taken = end;
        a->ahead--;
        if (n % TAKEN_AT_ONCE == 0 && slice_over(until)) return false;
    }
    a->queue.len = a->taken = a->fetched = 0;
    return true;
}

bool awaited_step(struct awaited *a, struct match *m, uint64_t until)
{
    if (likely(!index_may_be_offloaded(a->ix))) return match_step(m, until, a->take, a->ctx);
    a->queue.tag = MEM_EXEC;
    if (a->queue.len > 0) return !take_waiting(a, m, until) || !a->matched;
    a->matched = a->matched || !match_step(m, until, offer, a);
    return !a->matched || a->queue.len > 0;
}

void awaited_free(struct awaited *a)
{
    buf_free(&a->queue);
}
