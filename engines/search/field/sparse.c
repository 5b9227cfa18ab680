/* engines/search/field/sparse.c: sparse vectors as an inverted index: for each dimension and
 * window, the documents that have a weight there. A query adds up exact dot products, window by
 * window. Once it knows the score needed to enter the results (the "bar"), it skips long lists of
 * small weights, and looks up in them only the documents that come close to that score. */
#include <math.h>
#include <stdlib.h>

#include "engines/search/field/field.h"
#include "engines/search/field/lap.h"
#include "shard/base/hash.h"
#include "shard/ds/table.h"

/* One (dimension, weight) pair, laid out as in a client's blob. In a posting list, `number` is
 * instead the document's offset in its window. */
struct pair {
    uint32_t number;
    float weight;
};

struct list {
    uint64_t id; /* The dimension and the window. */
    uint32_t count, cap;
    struct pair *docs; /* In ascending order of document. */
    float most;        /* An upper bound on the absolute weights in the list. */
};

struct sparse {
    struct table lists;
    uint64_t bytes; /* The memory of the lists. */
};

static struct pair pair_at(struct bytes blob, size_t at)
{
    struct pair p;
    memcpy(&p, blob.data + at, sizeof p);
    return p;
}

bool sparse_is_valid(struct bytes blob, uint32_t dim)
{
    if (blob.len % sizeof(struct pair) != 0 || blob.len / sizeof(struct pair) > SPARSE_PAIRS_MAX)
        return false;
    for (size_t at = 0; at < blob.len; at += sizeof(struct pair)) {
        struct pair p = pair_at(blob, at);
        if (!isfinite(p.weight) || (dim != 0 && p.number >= dim)) return false;
    }
    return true;
}

/* ---- lists */

static struct bytes key_of(const void *item)
{
    const struct list *l = item;
    return bytes_view(&l->id, sizeof l->id);
}

static uint64_t hash_of(const void *item)
{
    return hash_bytes(key_of(item));
}

static uint64_t list_id(uint32_t dimension, uint32_t doc)
{
    return (uint64_t)dimension << 32 | doc / WINDOW_DOCS;
}

static struct list *find_list(const struct sparse *s, uint64_t id, struct table_pos *pos)
{
    struct list like = {.id = id};
    return table_find(&s->lists, hash_of(&like), key_of(&like), key_of, pos);
}

static struct list *list_with_room(struct sparse *s, uint64_t id)
{
    struct list *l = find_list(s, id, NULL);
    if (l == NULL) {
        l = mem_zalloc(MEM_ENGINE, sizeof *l);
        l->id = id;
        if (!table_insert(&s->lists, hash_of(l), l, hash_of, NULL)) mem_die(sizeof *l);
        s->bytes += sizeof *l;
    }
    if (l->count < l->cap) return l;
    uint32_t cap = l->cap + l->cap / 2 + 2;
    l->docs = mem_resize(MEM_ENGINE, l->docs, l->cap * sizeof *l->docs, cap * sizeof *l->docs);
    s->bytes += (cap - l->cap) * sizeof *l->docs;
    l->cap = cap;
    return l;
}

/* Returns the index at which the document is stored or would be inserted. */
static uint32_t place_in(const struct list *l, uint32_t number)
{
    uint32_t from = 0, to = l->count;
    if (to == 0 || l->docs[to - 1].number < number) return to;
    while (from < to) {
        uint32_t middle = from + (to - from) / 2;
        if (l->docs[middle].number < number)
            from = middle + 1;
        else
            to = middle;
    }
    return from;
}

static void halve_list(struct sparse *s, struct list *l)
{
    size_t was = l->cap * sizeof *l->docs;
    l->cap /= 2;
    l->docs = mem_resize(MEM_ENGINE, l->docs, was, l->cap * sizeof *l->docs);
    s->bytes -= was - l->cap * sizeof *l->docs;
}

static void free_list(void *ctx, void *item)
{
    struct sparse *s = ctx;
    struct list *l = item;
    s->bytes -= sizeof *l + l->cap * sizeof *l->docs;
    mem_free(MEM_ENGINE, l->docs, l->cap * sizeof *l->docs);
    mem_free(MEM_ENGINE, l, sizeof *l);
}

/* ---- vectors */

struct sparse *sparse_new(void)
{
    return mem_zalloc(MEM_ENGINE, sizeof(struct sparse));
}

bool sparse_free_some(struct sparse *s)
{
    if (table_drain(&s->lists, 256, free_list, s)) return true;
    mem_free(MEM_ENGINE, s, sizeof *s);
    return false;
}

void sparse_put(struct sparse *s, uint32_t doc, struct bytes blob)
{
    for (size_t at = 0; at < blob.len; at += sizeof(struct pair)) {
        struct pair p = pair_at(blob, at);
        struct list *l = list_with_room(s, list_id(p.number, doc));
        uint32_t i = place_in(l, doc % WINDOW_DOCS);
        if (i < l->count && l->docs[i].number == doc % WINDOW_DOCS) {
            l->docs[i].weight += p.weight; /* The blob names the dimension twice. */
        } else {
            memmove(l->docs + i + 1, l->docs + i, (l->count++ - i) * sizeof *l->docs);
            l->docs[i] = (struct pair){doc % WINDOW_DOCS, p.weight};
        }
        l->most = fmaxf(l->most, fabsf(l->docs[i].weight));
    }
}

void sparse_remove(struct sparse *s, uint32_t doc, struct bytes was)
{
    for (size_t at = 0; at < was.len; at += sizeof(struct pair)) {
        struct table_pos pos;
        struct list *l = find_list(s, list_id(pair_at(was, at).number, doc), &pos);
        if (l == NULL) continue;
        uint32_t i = place_in(l, doc % WINDOW_DOCS);
        if (i < l->count && l->docs[i].number == doc % WINDOW_DOCS)
            memmove(l->docs + i, l->docs + i + 1, (--l->count - i) * sizeof *l->docs);
        if (l->count > 0 && l->count < l->cap / 4) halve_list(s, l);
        if (l->count > 0) continue;
        table_remove(&s->lists, &pos, hash_of);
        free_list(s, l);
    }
}

static void *move_list(void *step, void *item)
{
    struct list *l = item;
    (void)step;
    l->docs = mem_move(l->docs, l->cap * sizeof *l->docs);
    return mem_move(l, sizeof *l);
}

bool sparse_compact(struct sparse *s, struct lap *lap)
{
    return lap_table(lap, &s->lists, move_list, s);
}

/* ---- Queries */

/* Skipped lists may together contribute at most this share of the score needed to enter the
 * results. */
#define LEFT_OUT_SHARE 0.5
/* Looking up one document in a list costs as much as scoring this many entries in sequence. */
#define LOOKUP_COST 16u
#define ROUNDING 1e-9

struct leg { /* A dimension of the query that has a list in this window. */
    const struct list *list;
    double weight, most;
};

static void add_leg(const struct leg *leg, struct doc_window *w)
{
    const struct pair *docs = leg->list->docs;
    const double weight = leg->weight;
    for (uint32_t i = 0, count = leg->list->count; i < count; i++) {
        uint32_t doc = docs[i].number;
        w->bits[doc / 64] |= UINT64_C(1) << doc % 64;
        w->scores[doc] += weight * (double)docs[i].weight;
    }
}

/* Computes one document's exact score. It adds in the order of the query, as add_leg() does, so
 * that both give bit-identical scores. */
static double score_of(const struct leg *legs, uint32_t count, uint32_t doc)
{
    double sum = 0;
    for (const struct leg *leg = legs; leg < legs + count; leg++) {
        uint32_t i = place_in(leg->list, doc);
        if (i < leg->list->count && leg->list->docs[i].number == doc)
            sum += leg->weight * (double)leg->list->docs[i].weight;
    }
    return sum;
}

/* Sorts the query's dimensions by maximum contribution per list entry, lowest first. Those are the
 * best to skip. */
static int by_thrift(const void *a, const void *b)
{
    const struct leg *x = a, *y = b;
    double left = x->most * y->list->count, right = y->most * x->list->count;
    return (left > right) - (left < right);
}

/* Keeps the bits of the documents that score more than `need`, and returns their count. Resets the
 * scores to 0. */
static uint32_t keep_above(struct doc_window *w, double need)
{
    uint32_t kept = 0;
    for (uint32_t i = 0; i < WINDOW_WORDS; i++) {
        uint64_t above = 0;
        for (uint64_t bits = w->bits[i]; bits != 0; bits &= bits - 1) {
            uint32_t b = (uint32_t)__builtin_ctzll(bits);
            above |= (uint64_t)(w->scores[i * 64 + b] > need) << b;
            w->scores[i * 64 + b] = 0;
        }
        w->bits[i] = w->among != NULL ? above & w->among[i] : above;
        kept += (uint32_t)__builtin_popcountll(w->bits[i]);
    }
    return kept;
}

/* Scores a window while skipping low-weight lists. Returns false, with the window still empty, if
 * scoring all lists is cheaper. */
static bool look_pruned(const struct leg *legs, uint32_t count, double bar, struct leg *sorted,
                        struct doc_window *w)
{
    double all = 0, left_out = 0;
    uint64_t postings = 0, saved = 0;
    uint32_t first = 0;
    for (uint32_t i = 0; i < count; i++) {
        all += legs[i].most;
        postings += legs[i].list->count;
    }
    bar -= all * ROUNDING;
    if (all <= bar) return true;
    if (!(bar > 0)) return false;
    qsort(memcpy(sorted, legs, count * sizeof *legs), count, sizeof *legs, by_thrift);
    for (; first < count && left_out + sorted[first].most <= bar * LEFT_OUT_SHARE; first++) {
        left_out += sorted[first].most;
        saved += sorted[first].list->count;
    }
    if (saved < postings / 2) return false;
    for (uint32_t i = first; i < count; i++)
        add_leg(&sorted[i], w);
    if ((uint64_t)keep_above(w, bar - left_out) * count * LOOKUP_COST > postings) {
        memset(w->bits, 0, sizeof w->bits);
        return false;
    }
    for (uint32_t i = 0; i < WINDOW_WORDS; i++)
        for (uint64_t bits = w->bits[i]; bits != 0; bits &= bits - 1) {
            uint32_t doc = i * 64 + (uint32_t)__builtin_ctzll(bits);
            w->scores[doc] = score_of(legs, count, doc);
        }
    return true;
}

void sparse_look(const struct sparse *s, struct bytes query, double bar, struct doc_window *w)
{
    size_t pairs = query.len / sizeof(struct pair), bytes = (2 * pairs + 1) * sizeof(struct leg);
    struct leg *legs = mem_alloc(MEM_EXEC, bytes);
    uint32_t count = 0;
    for (size_t at = 0; at < query.len; at += sizeof(struct pair)) {
        struct pair p = pair_at(query, at);
        const struct list *l = find_list(s, list_id(p.number, w->base), NULL);
        if (l != NULL)
            legs[count++] = (struct leg){l, p.weight, fabs((double)p.weight) * (double)l->most};
    }
    if (!look_pruned(legs, count, bar, legs + pairs, w))
        for (uint32_t i = 0; i < count; i++)
            add_leg(&legs[i], w);
    mem_free(MEM_EXEC, legs, bytes);
}

uint64_t sparse_bytes(const struct sparse *s)
{
    return sizeof *s + s->bytes + table_bytes(&s->lists);
}
