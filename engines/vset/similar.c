/* The index names candidates; the stored vectors rank them. A filter reads JSON, which costs far more than comparing codes, so
 * it is run on candidates only: if too few pass, the index is asked for more, and at last all elements are scanned. */
#include "engines/vset/similar.h"

#define CANDIDATES_MIN 64u
#define SCAN_SHARE 8u           /* finding more than one in so many costs as much as a scan */
#define FILTER_SCAN_MAX 100000u /* elements: a larger set is scanned only if FILTER-EF asks */
#define FILTER_EFFORT_MIN 4096u
#define AHEAD 8u /* elements that are prefetched */

static uint64_t larger(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

static uint64_t smaller(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

/* False: no element has the number, or it does not pass. */
static bool consider(const struct vset *s, const struct vset_query *q, uint32_t number,
                     struct nearest *best)
{
    const struct vset_element *e = vset_at(s, number);
    if (e == NULL || (q->filter != NULL && !vset_filter_passes(q->filter, vset_attributes(e))))
        return false;
    nearest_push(best, near_key(embedding_distance(&s->shape, &q->vector, &e->vector), number));
    return true;
}

/* Considers the k nearest of so many candidates, or as many as it takes for `enough` to pass. Returns how many did. */
static uint64_t ask_index(struct vset *s, const struct vset_query *q, uint32_t candidates,
                          uint32_t k, uint64_t enough, struct nearest *best)
{
    struct buf room;
    buf_init(&room, MEM_ENGINE);
    const struct vector_query query = {.blob = vset_index_blob(s, &q->vector, &room),
                                       .k = k,
                                       .ef = candidates,
                                       .blob_of = k < candidates ? vset_index_source : NULL,
                                       .ctx = s};
    struct vector_search *search;
    uint32_t count, passed = 0;
    enum rc rc = vector_search_new(s->index, &query, &search);
    buf_free(&room);
    if (rc != RC_OK) return 0; /* a scan needs no memory */
    while (vector_search_step(search, UINT32_MAX))
        continue;
    const struct vector_hit *hits = vector_search_hits(search, &count);
    for (uint32_t i = 0; i < count && passed < enough; i++) {
        if (i + AHEAD < count) __builtin_prefetch(vset_at(s, hits[i + AHEAD].doc));
        passed += consider(s, q, hits[i].doc, best);
    }
    vector_search_free(search);
    return passed;
}

/* The most candidates that are tried. */
static uint64_t effort_of(const struct vset *s, const struct vset_query *q, uint64_t count)
{
    if (q->filter == NULL) return UINT64_MAX;
    if (q->filter_ef > 0) return (uint64_t)q->filter_ef;
    return s->names.count <= FILTER_SCAN_MAX ? UINT64_MAX : larger(FILTER_EFFORT_MIN, 100 * count);
}

/* False: a scan is the better way, and `best` is empty. */
static bool search_index(struct vset *s, const struct vset_query *q, struct nearest *best)
{
    uint64_t count = best->want, effort = effort_of(s, q, count);
    /* Candidates come in the order of estimates, so the best may lie somewhat behind. */
    uint64_t needed = count + count / 4 + 2;
    uint64_t first = larger(2 * needed, q->ef > 0 ? (uint64_t)q->ef : CANDIDATES_MIN);
    for (uint64_t candidates = first; candidates * SCAN_SHARE < vectors_count(s->index);) {
        /* Without a filter the index rescores by itself. Binary vectors are cheaper to compare here. */
        if (q->filter == NULL && s->shape.quant != QUANT_BIN)
            return ask_index(s, q, (uint32_t)candidates, (uint32_t)count, count, best) > 0;
        uint64_t passed = ask_index(s, q, (uint32_t)candidates, (uint32_t)candidates,
                                    larger(2 * needed, first / 2), best);
        if (passed >= needed || candidates >= effort) return true;
        best->count = 0;
        candidates = smaller(effort, 2 * candidates * needed / (passed + 1));
    }
    return false;
}

void vset_similar(struct vset *s, const struct vset_query *q, struct nearest *out)
{
    *out = (struct nearest){.want = (uint32_t)smaller((uint64_t)q->count, s->names.count)};
    bool searched = !q->exact && s->index != NULL && search_index(s, q, out);
    for (uint32_t i = searched ? s->indexed : 0; i < s->slots_count; i++) {
        if (i + AHEAD < s->slots_count) __builtin_prefetch(vset_at(s, i + AHEAD));
        consider(s, q, i, out);
    }
    nearest_sort(out);
}
