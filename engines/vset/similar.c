/* engines/vset/similar.c: one search of a set, in slices on its shard. The index supplies
 * candidates, which are then ranked by the stored vectors. A filter parses JSON, which costs far
 * more than comparing quantized vectors, so it runs only on candidates. If the index of attributes
 * shows that few elements can pass, or too few candidates do, the search is narrowed to those
 * elements (narrow.h). If still too few pass, the index is asked for more, and finally all
 * remaining elements are scanned. */
#include "engines/vset/similar.h"

#include "shard/base/clock.h"

#define CANDIDATES_MIN 64u
/* Asking the index for more than 1/SCAN_SHARE of the elements costs as much as a scan. */
#define SCAN_SHARE 8u
#define FILTER_SCAN_MAX 100000u /* A larger set is scanned only if FILTER-EF asks for it. */
/* If at most one element in this many can pass the filter, the search uses the index of attributes
 * from the start. */
#define NARROW_SHARE 16u
/* Up to this many narrowed elements are scanned exactly instead of searched. */
#define NARROW_SCAN_MAX 1024u
#define FILTER_EFFORT_MIN 4096u
#define AHEAD 8u /* This many elements are prefetched. */
#define STEP_US 25u
/* The tolerated rounding difference between the index's exact distances and the set's. */
#define ROUNDING_MAX 0.001f

static uint64_t larger(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

static uint64_t smaller(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

/* Returns the element's ranking key (distance and number), or 0 if it does not exist or does not
 * pass. */
static uint64_t key_of(const struct vset_search *s, uint32_t number)
{
    const struct vset_query *q = s->query;
    const struct vset_element *e = vset_at(s->set, number);
    if (e == NULL || (q->filter != NULL && !vset_filter_passes(q->filter, vset_attributes(e))))
        return 0;
    return near_key(embedding_distance(&s->set->shape, &q->vector, &e->vector), number);
}

/* Returns how many elements to process between two clock reads. With a filter they are few, because
 * it may be slow. */
static uint32_t at_once(const struct vset_search *s)
{
    return s->query->filter != NULL ? 2 : 32;
}

/* Offers an element to the list of best results. Returns its ranking key, or 0 if it does not
 * pass. */
static uint64_t consider(struct vset_search *s, uint32_t number)
{
    uint64_t key = key_of(s, number);
    if (key != 0) nearest_push(&s->best, key);
    return key;
}

/* ---- Querying the graph index. */

/* Returns how many candidates must pass. It is more than the result count, because candidates are
 * ordered by estimated distance and a true best may come a little later. */
static uint64_t needed_of(const struct vset_search *s)
{
    return s->best.want + s->best.want / 4 + 2;
}

static uint64_t first_candidates(const struct vset_search *s)
{
    return larger(2 * needed_of(s), s->query->ef > 0 ? (uint64_t)s->query->ef : CANDIDATES_MIN);
}

/* How many elements a scan would look at. */
static uint64_t elements_left(const struct vset_search *s)
{
    return s->allowed.bits != NULL ? s->allowed.count : s->set->names.count;
}

/* The most candidates that are tried. */
static uint64_t effort_of(const struct vset_search *s)
{
    if (s->query->filter == NULL) return UINT64_MAX;
    if (s->query->filter_ef > 0) return (uint64_t)s->query->filter_ef;
    return elements_left(s) <= FILTER_SCAN_MAX
               ? UINT64_MAX
               : larger(FILTER_EFFORT_MIN, 100 * (uint64_t)s->best.want);
}

/* Without a filter, the index rescores its candidates itself. Binary vectors are the exception:
 * they are cheaper to compare here. */
static bool index_rescores(const struct vset_search *s)
{
    return s->query->filter == NULL && s->set->shape.quant != QUANT_BIN;
}

static struct vector_query index_query(struct vset_search *s)
{
    return (struct vector_query){.blob = vset_index_blob(s->set, &s->query->vector, &s->room),
                                 .k = index_rescores(s) ? s->best.want : (uint32_t)s->candidates,
                                 .ef = (uint32_t)s->candidates,
                                 .only = s->allowed.bits,
                                 .docs_max = s->allowed.size,
                                 .only_count = s->allowed.count,
                                 .blob_of = index_rescores(s) ? vset_index_source : NULL,
                                 .ctx = s->set,
                                 .plan = s->plan};
}

static void end_round(struct vset_search *s)
{
    vector_search_free(s->search);
    if (s->plan != NULL) vector_plan_stop_detached(s->plan);
    vector_plan_free(s->plan);
    s->search = NULL;
    s->plan = NULL;
}

static void begin_scan(struct vset_search *s, uint32_t from)
{
    if (from == 0) s->best.count = 0;
    s->at = from;
    s->stage = SEARCH_SCANS;
}

/* Asks the index for this many candidates, or starts a scan if that is cheaper. */
static void begin_round(struct vset_search *s, uint64_t candidates)
{
    s->candidates = candidates;
    s->at = s->passed = s->best.count = 0;
    s->stage = SEARCH_ASKS;
    if (s->query->exact || s->set->index == NULL ||
        candidates * SCAN_SHARE >= smaller(elements_left(s), vectors_count(s->set->index)) ||
        (s->allowed.bits != NULL && elements_left(s) <= NARROW_SCAN_MAX))
        begin_scan(s, 0);
}

static void narrow(struct vset_search *s)
{
    if (!vset_narrow_step(&s->allowed, s->set)) begin_round(s, first_candidates(s));
}

static void ask(struct vset_search *s)
{
    if (s->search == NULL) {
        const struct vector_query query = index_query(s);
        if (vector_search_new(s->set->index, &query, &s->search) != RC_OK) {
            end_round(s);
            begin_scan(s, 0); /* Fall back to a scan, which needs no memory. */
            return;
        }
    }
    if (vector_search_step(s->search, STEP_US)) return;
    if (s->plan != NULL && vector_plan_failed(s->plan))
        end_round(s);
    else
        s->stage = SEARCH_RANKS;
}

/* Considers the hits of the index, until enough have passed. */
static void rank(struct vset_search *s)
{
    uint32_t count;
    const struct vector_hit *hits = vector_search_hits(s->search, &count);
    uint64_t needed = needed_of(s), enough = larger(2 * needed, first_candidates(s) / 2);
    for (uint32_t left = at_once(s); s->at < count && s->passed < enough; s->at++) {
        if (left-- == 0) return;
        if (s->at + AHEAD < count) __builtin_prefetch(vset_at(s->set, hits[s->at + AHEAD].doc));
        if (hits[s->at].doc >= s->indexed) continue;
        uint64_t key = consider(s, hits[s->at].doc);
        s->passed += key != 0;
        /* When the index rescores, it returns no spare hits that could replace an element that was
         * deleted or changed. Note the loss. */
        s->has_lost |= index_rescores(s) &&
                       (key == 0 || near_distance(key) > hits[s->at].distance + ROUNDING_MAX);
    }
    end_round(s);
    if (index_rescores(s))
        begin_scan(s, s->passed > 0 ? s->indexed : 0);
    else if (s->passed >= needed || s->candidates >= effort_of(s))
        begin_scan(s, s->indexed);
    else if (s->allowed.term != NULL)
        s->stage = SEARCH_NARROWS;
    else
        begin_round(s, smaller(effort_of(s), 2 * s->candidates * needed / (s->passed + 1)));
}

/* Moves the scan to the next element that may pass. Returns false if it has not reached one yet. */
static bool skip_excluded(struct vset_search *s)
{
    const struct vset_narrowing *n = &s->allowed;
    for (uint32_t words = 0; n->bits != NULL && s->at < n->size; words++) {
        uint64_t bits = n->bits[s->at / 64] >> s->at % 64;
        if (bits != 0) {
            s->at += (uint32_t)__builtin_ctzll(bits);
            return true;
        }
        s->at = (uint32_t)smaller((s->at | 63) + 1, n->size);
        if (words == 4096) return false;
    }
    return s->at < s->set->slots_count;
}

static void scan(struct vset_search *s)
{
    const struct vset *set = s->set;
    for (uint32_t left = at_once(s); s->at < set->slots_count; s->at++) {
        if (left-- == 0 || !skip_excluded(s)) return;
        if (s->at + AHEAD < set->slots_count) __builtin_prefetch(vset_at(set, s->at + AHEAD));
        (void)consider(s, s->at);
    }
    nearest_sort(&s->best);
    s->stage = SEARCH_IS_DONE;
}

/* ---- the whole search */

void vset_search_begin(struct vset_search *s, struct vset *set, const struct vset_query *q)
{
    *s = (struct vset_search){.set = set, .query = q, .indexed = set->indexed};
    s->room.tag = MEM_EXEC;
    s->best.want = (uint32_t)smaller((uint64_t)q->count, set->names.count);
    begin_round(s, first_candidates(s));
    if (q->filter != NULL && vset_narrow_plan(&s->allowed, set, q->filter) &&
        (s->stage == SEARCH_SCANS ||
         s->allowed.count <= larger(NARROW_SCAN_MAX, set->names.count / NARROW_SHARE)))
        s->stage = SEARCH_NARROWS;
}

bool vset_search_step(struct vset_search *s, uint32_t budget_us)
{
    uint64_t began = clock_ticks();
    while (s->stage != SEARCH_IS_DONE) {
        if (s->stage == SEARCH_NARROWS)
            narrow(s);
        else if (s->stage == SEARCH_ASKS)
            ask(s);
        else if (s->stage == SEARCH_RANKS)
            rank(s);
        else
            scan(s);
        if (clock_ticks_to_ns(clock_ticks() - began) / 1000 >= budget_us) break;
    }
    return s->stage != SEARCH_IS_DONE;
}

bool vset_search_detach(struct vset_search *s)
{
    if (s->stage != SEARCH_ASKS || s->search != NULL) return false;
    const struct vector_query query = index_query(s);
    if (vector_plan_new(s->set->index, &query, &s->plan) != RC_OK) return false;
    vector_plan_walk(s->set->index, s->plan, &query, NULL);
    return vector_plan_detach(s->set->index, s->plan);
}

bool vset_search_is_current(const struct vset_search *s)
{
    for (uint32_t i = 0; i < s->best.count; i++)
        if (key_of(s, (uint32_t)s->best.items[i]) != s->best.items[i]) return false;
    return !s->has_lost;
}

void vset_search_end(struct vset_search *s)
{
    end_round(s);
    vset_narrow_end(&s->allowed);
    buf_free(&s->room);
    nearest_free(&s->best);
    *s = (struct vset_search){.set = NULL};
}
