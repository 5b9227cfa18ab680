/* A document's second and later vectors (several.h). The vectors of one document form a linked
 * list, and so do the free vector numbers. */
#include "engines/search/index/several.h"

#include <math.h>

#include "engines/search/field/docset.h"
#include "engines/search/index/past.h"
#include "engines/search/search.h"
#include "engines/search/vector/inspect.h"
#include "engines/search/vector/nearest.h"
#include "shard/base/hash.h"
#include "shard/exec/engines.h"
#include "shard/types/value.h"

#define TAKEN_AT_ONCE 128u /* At least this many hits are passed on between two pauses. */
#define MERGED_AT_ONCE 2048u
#define NONE UINT32_MAX
#define FREED_NODES 1024u

struct owner {
    /* The first number of the document that owns the vector, or NONE if this vector number is
     * free. */
    uint32_t first;
    uint32_t which, next;
};

struct several {
    struct vectors *vectors;
    /* The head of each document's list, indexed by the document's first number. */
    struct numbers *heads;
    struct buf owners; /* A struct owner for each vector number. */
    uint32_t first_free, freed;
};

static struct owner *owner_at(const struct several *v, uint32_t number)
{
    return (struct owner *)(void *)v->owners.data + number;
}

static uint32_t count_numbers(const struct several *v)
{
    return (uint32_t)(v->owners.len / sizeof(struct owner));
}

static uint32_t head_of(const struct several *v, uint32_t first)
{
    double head = numbers_get(v->heads, first);
    return isnan(head) ? NONE : (uint32_t)head;
}

static struct bytes further_vector(void *store, uint32_t number)
{
    const struct owner *o = owner_at(((union store *)store)->several, number);
    return o->first == NONE ? bytes_view(NULL, 0) : index_vector_at(store, o->first, o->which);
}

static bool vector_is_at_hand(void *store, uint32_t first)
{
    const struct index *ix = ((union store *)store)->owner;
    const struct doc *doc = docs_by_first(&ix->docs, first);
    return doc == NULL || index_prefetch(ix, doc);
}

static bool further_is_at_hand(void *store, uint32_t number)
{
    const struct owner *o = owner_at(((union store *)store)->several, number);
    return o->first == NONE || vector_is_at_hand(store, o->first);
}

/* ---- Storing documents with several vectors. */

bool several_put(union store *s, uint32_t first, uint32_t which, struct bytes blob)
{
    if (s->several == NULL) {
        s->several = mem_alloc(MEM_ENGINE, sizeof *s->several);
        *s->several =
            (struct several){vectors_new(&s->owner->def->fields[s - s->owner->stores].vector),
                             numbers_new(), .owners.tag = MEM_ENGINE, .first_free = NONE};
    }
    struct several *v = s->several;
    struct owner owner = {first, which, head_of(v, first)};
    uint32_t number = v->first_free != NONE ? v->first_free : count_numbers(v);
    if ((s->owner->loads ? vectors_put_later : vectors_put)(v->vectors, number, blob) != RC_OK)
        return false;
    if (number == v->first_free)
        v->first_free = owner_at(v, number)->next;
    else
        buf_add(&v->owners, &owner, sizeof owner);
    *owner_at(v, number) = owner;
    numbers_put(v->heads, first, number);
    return true;
}

void several_remove(union store *s, uint32_t first)
{
    struct several *v = s->several;
    if (v == NULL) return;
    for (uint32_t number = head_of(v, first), next; number != NONE; number = next) {
        next = owner_at(v, number)->next;
        vectors_remove(v->vectors, number);
        *owner_at(v, number) = (struct owner){.first = NONE, .next = v->first_free};
        v->first_free = number;
    }
    numbers_remove(v->heads, first);
}

bool several_work(union store *s, uint32_t budget_us)
{
    return s->several != NULL && vectors_work(s->several->vectors, budget_us);
}

bool several_free_some(union store *s)
{
    struct several *v = s->several;
    if (v == NULL) return false;
    if (!vectors_free_slice(v->vectors, &v->freed, FREED_NODES)) return true;
    numbers_free(v->heads);
    buf_free(&v->owners);
    mem_free(MEM_ENGINE, v, sizeof *v);
    s->several = NULL;
    return true;
}

uint64_t several_bytes(const union store *s)
{
    const struct several *v = s->several;
    return v == NULL ? 0 : vectors_bytes(v->vectors) + numbers_bytes(v->heads) + v->owners.cap;
}

/* ---- searching */

/* The last three stages merge the hits of both vector stores. They run only if some document has
 * more than one vector. */
enum stage { SEARCH, COLLECT, SORT, PICK };

struct field_search {
    enum stage stage;
    uint64_t done;      /* The steps that this stage has taken. */
    struct nearest all; /* The hits of all searches so far, by document. */
    struct docset picked;
    union store *store;
    struct vector_query query;
    struct vector_search *search;
    uint32_t taken;  /* The number of hits that field_search_take() has passed on. */
    bool is_further; /* The search has reached the store of additional vectors. */
    uint32_t asked;  /* The number of vectors that the search asked for. */
    struct buf hits, only;
};

static void prefetch_field(const struct record **records, uint32_t count, const struct field *f)
{
    uint64_t hash = hash_bytes(f->path);
    for (uint32_t i = 0; i < count; i++)
        __builtin_prefetch(record_out(records[i])->ptr);
    for (uint32_t i = 0; i < count; i++)
        value_prefetch_bucket(records[i], hash);
    for (uint32_t i = 0; i < count; i++)
        (void)value_prefetch_item(records[i], hash);
}

/* Getting from a document's number to its vector takes eight dependent cache misses. This
 * prefetches one level at a time for all documents, so that the misses overlap. */
static void prefetch_vectors(void *store, const uint32_t *firsts, uint32_t count)
{
    const union store *s = store;
    const struct index *ix = s->owner;
    const struct keyspace *ks = engine_shard(ix->host)->ks;
    const struct doc *docs[VECTOR_PREFETCH_MAX];
    const struct table_bucket *buckets[VECTOR_PREFETCH_MAX];
    const struct record *records[VECTOR_PREFETCH_MAX];
    UNINITIALIZED struct db_key keys[VECTOR_PREFETCH_MAX];
    uint64_t hashes[VECTOR_PREFETCH_MAX];
    uint32_t found = 0, full = 0;
    docs_prefetch_firsts(&ix->docs, firsts, count, docs);
    for (uint32_t i = 0; i < count; i++)
        if (docs[i] != NULL) keys[found++] = db_key(ix->def->db, doc_key(docs[i]));
    for (uint32_t i = 0; i < found; i++)
        db_prefetch_slot(ks, &keys[i]);
    for (uint32_t i = 0; i < found; i++) {
        buckets[i] = db_prefetch_bucket(ks, &keys[i]);
        hashes[i] = keys[i].hash;
    }
    db_prefetch_records(buckets, hashes, found);
    for (uint32_t i = 0; i < found; i++) {
        const struct record *r = records[full] = db_peek(ks, &keys[i]);
        full += r != NULL && record_type(r) == VALUE_HASH && (r->flags & RECORD_OUT);
    }
    prefetch_field(records, full, &ix->def->fields[s - ix->stores]);
}

struct field_search *field_search_new(union store *s, const struct vector_query *q)
{
    struct field_search own = {.store = s,
                               .query = *q,
                               .all.want = NEAREST_ALL,
                               .hits.tag = MEM_EXEC,
                               .only.tag = MEM_EXEC};
    own.query.blob_of = index_vector;
    own.query.is_at_hand = index_may_be_offloaded(s->owner) ? vector_is_at_hand : NULL;
    own.query.prefetch =
        own.query.is_at_hand == NULL && s->owner->view == NULL ? prefetch_vectors : NULL;
    own.query.has_cheap_blobs = own.query.prefetch != NULL && !s->owner->def->on_json;
    own.query.ctx = s;
    if (vector_search_new(s->vectors, &own.query, &own.search) != RC_OK) return NULL;
    return memcpy(mem_alloc(MEM_EXEC, sizeof own), &own, sizeof own);
}

static struct vector_hit *hits_of(const struct field_search *f, uint32_t *count_out)
{
    *count_out = (uint32_t)(f->hits.len / sizeof(struct vector_hit));
    return (void *)f->hits.data;
}

/* Translates the query's filter from document numbers into the vector numbers of the second
 * store. */
static void translate_filter(struct field_search *f, struct vector_query *q)
{
    const struct several *v = f->store->several;
    size_t bytes = (count_numbers(v) / 64 + 1) * sizeof(uint64_t);
    uint64_t *only = memset(buf_room(&f->only, bytes), 0, bytes);
    q->only_count = 0;
    for (uint32_t i = 0; i < count_numbers(v); i++) {
        uint32_t first = owner_at(v, i)->first;
        if (first >= q->docs_max || !(q->only[first / 64] >> first % 64 & 1)) continue;
        only[i / 64] |= UINT64_C(1) << i % 64;
        q->only_count++;
    }
    q->only = only;
    q->docs_max = count_numbers(v);
}

static bool ask_further(struct field_search *f, uint32_t k)
{
    struct vector_query q = f->query;
    q.k = k;
    q.blob_of = further_vector;
    if (q.is_at_hand != NULL) q.is_at_hand = further_is_at_hand;
    q.plan = NULL;
    q.prefetch = NULL;
    if (q.only != NULL) translate_filter(f, &q);
    vector_search_free(f->search);
    f->search = NULL;
    f->is_further = true;
    return (q.only == NULL || q.only_count > 0) &&
           vector_search_new(f->store->several->vectors, &q, &f->search) == RC_OK;
}

static bool begin_stage(struct field_search *f, enum stage stage)
{
    f->stage = stage;
    f->done = 0;
    return true;
}

static bool passes(const struct vector_query *q, uint32_t doc)
{
    return q->only == NULL ? doc != NONE : doc < q->docs_max && (q->only[doc / 64] >> doc % 64 & 1);
}

/* Collects some hits of the finished search. Returns true if it must be called again. */
static bool collect_some(struct field_search *f)
{
    uint32_t count;
    const struct vector_hit *found = vector_search_hits(f->search, &count);
    for (uint32_t left = MERGED_AT_ONCE; left > 0 && f->done < count; left--) {
        struct vector_hit hit = found[f->done++];
        if (f->is_further) hit.doc = owner_at(f->store->several, hit.doc)->first;
        if (!f->is_further || passes(&f->query, hit.doc))
            nearest_push(&f->all, near_key(hit.distance, hit.doc));
    }
    return f->done < count;
}

/* Picks the nearest hit of each document, and of these the nearest k. */
static bool pick_some(struct field_search *f)
{
    size_t most = f->query.k > 0 ? f->query.k * sizeof(struct vector_hit) : SIZE_MAX;
    if (f->done == 0) f->hits.len = 0;
    for (uint32_t left = MERGED_AT_ONCE; f->done < f->all.count && f->hits.len < most; f->done++) {
        if (left-- == 0) return true;
        uint64_t key = f->all.items[f->done];
        struct vector_hit hit = {(uint32_t)key, near_distance(key)};
        if (docset_has(&f->picked, hit.doc)) continue;
        docset_add(&f->picked, hit.doc);
        buf_add(&f->hits, &hit, sizeof hit);
    }
    docset_free(&f->picked);
    f->picked = (struct docset){0};
    return false;
}

/* True if the search must be repeated with a larger k. Many of the vectors found may belong to one
 * document, so an unseen vector could still put another document among the nearest k. */
static bool may_find_nearer(const struct field_search *f)
{
    uint32_t k = f->query.k, count, kept;
    if (f->search == NULL) return false;
    const struct vector_hit *found = vector_search_hits(f->search, &count);
    const struct vector_hit *best = hits_of(f, &kept);
    if (k == 0 || count < f->asked || count == 0 || f->asked > UINT32_MAX / 4) return false;
    return kept < k || !(best[k - 1].distance <= found[count - 1].distance);
}

static bool has_further(const struct field_search *f)
{
    const struct several *v = f->store->several;
    return f->is_further || (v != NULL && vectors_count(v->vectors) > 0);
}

/* Returns true if it must be called again. */
static bool step(struct field_search *f, uint32_t budget_us)
{
    switch (f->stage) {
    case SEARCH:
        if (vector_search_step(f->search, budget_us)) return true;
        return has_further(f) && begin_stage(f, COLLECT);
    case COLLECT:
        if (collect_some(f)) return true;
        return begin_stage(f, !f->is_further && ask_further(f, f->asked = 2 * f->query.k) ? SEARCH
                                                                                          : SORT);
    case SORT:
        return nearest_sort_some(&f->all, &f->done, MERGED_AT_ONCE / 4) || begin_stage(f, PICK);
    case PICK:
        break;
    }
    return pick_some(f) ||
           (may_find_nearer(f) && ask_further(f, f->asked *= 4) && begin_stage(f, SEARCH));
}

const struct vector_hit *field_search_hits(const struct field_search *f, uint32_t *count_out)
{
    return f->is_further ? hits_of(f, count_out) : vector_search_hits(f->search, count_out);
}

bool field_search_run(struct field_search *f, uint64_t until)
{
    for (uint64_t now = slice_until(0);
         step(f, now >= until ? 1 : (uint32_t)((until - now) / 1000 + 1));)
        if ((now = slice_until(0)) >= until) return true;
    return false;
}

bool field_search_take(struct field_search *f,
                       void (*take)(void *ctx, const struct vector_hit *hit), void *ctx,
                       bool is_costly, uint64_t until)
{
    uint32_t batch = is_costly ? 1 : VECTOR_PREFETCH_MAX, least = is_costly ? 1 : TAKEN_AT_ONCE;
    uint32_t count, firsts[VECTOR_PREFETCH_MAX];
    const struct doc *docs[VECTOR_PREFETCH_MAX];
    const struct vector_hit *hits = field_search_hits(f, &count);
    while (f->taken < count) {
        uint32_t some = 0;
        for (; some < batch && f->taken + some < count; some++)
            firsts[some] = hits[f->taken + some].doc;
        docs_prefetch_firsts(&f->store->owner->docs, firsts, some, docs);
        for (uint32_t i = 0; i < some; i++)
            take(ctx, &hits[f->taken++]);
        if (f->taken >= least && f->taken < count && slice_over(until)) return true;
    }
    f->taken = 0;
    return false;
}

void field_search_free(struct field_search *f)
{
    if (f->search != NULL) vector_search_free(f->search);
    nearest_free(&f->all);
    docset_free(&f->picked);
    buf_free(&f->hits);
    buf_free(&f->only);
    mem_free(MEM_EXEC, f, sizeof *f);
}

float field_distance(const union store *s, const struct doc *doc, struct bytes query,
                     struct arena *arena)
{
    const struct index *ix = s->owner;
    const struct field *f = &ix->def->fields[s - ix->stores];
    struct arena_mark mark = arena_mark(arena);
    struct bytes one, all = document_field(f, index_hash(ix, doc), arena);
    float least = NAN;
    while (document_next(f, &all, &one))
        least = fminf(least, vectors_distance(s->vectors, query, one));
    arena_rewind(arena, mark);
    return least;
}

static double distance_of_doubles(const struct vector_opts *o, struct bytes a, struct bytes b)
{
    double apart = 0, product = 0, own_a = 0, own_b = 0, x, y;
    for (size_t at = 0; at + sizeof x <= a.len && at + sizeof x <= b.len; at += sizeof x) {
        memcpy(&x, a.data + at, sizeof x);
        memcpy(&y, b.data + at, sizeof y);
        apart += (x - y) * (x - y);
        product += x * y;
        own_a += x * x;
        own_b += y * y;
    }
    if (o->metric != VECTOR_COSINE) return o->metric == VECTOR_L2 ? apart : 1 - product;
    double lengths = sqrt(own_a) * sqrt(own_b);
    return apart == 0 && lengths > 0 ? 0
           : lengths > 0             ? fmax(1 - product / lengths, 0)
                                     : (double)NAN;
}

double field_refine(const union store *s, const struct doc *doc, struct bytes query,
                    double distance)
{
    const struct index *ix = s->owner;
    const struct field *f = &ix->def->fields[s - ix->stores];
    if (likely(f->vector.type != VECTOR_FLOAT64) || isnan(distance)) return distance;
    /* The document is offloaded, so keep the less precise distance. */
    if (!index_prefetch(ix, doc)) return distance;
    struct arena arena;
    double least = NAN;
    arena_init(&arena);
    for (struct bytes one, all = document_field(f, index_hash(ix, doc), &arena);
         document_next(f, &all, &one);)
        least = fmin(least, distance_of_doubles(&f->vector, query, one));
    arena_free(&arena);
    return isnan(least) ? distance : least;
}
