/* engines/search/query/match_open.c: binds a query to one index of a shard, and releases it
 * afterwards. */
#include <math.h>

#include "engines/search/index/past.h"
#include "engines/search/query/figures.h"
#include "engines/search/query/match_priv.h"
#include "engines/search/query/proximity.h"
#include "engines/search/query/word_counts.h"
#include "engines/search/vector/blob.h"

/* ---- Resolving field names */

static const struct field *field_of(const struct match *m, struct bytes name, enum field_kind kind,
                                    uint32_t *at)
{
    const struct definition *d = m->ix->def;
    const struct field *f = definition_field(d, name);
    if (f == NULL || f->kind != kind || f->unindexed) return NULL;
    *at = (uint32_t)(f - d->fields);
    return f;
}

static size_t blob_bytes(const struct vector_opts *v)
{
    return (size_t)v->dim * blob_item_bytes(v->type);
}

static bool check_blob(const struct field *f, struct bytes blob, struct buf *why)
{
    if (blob.len == blob_bytes(&f->vector)) return true;
    buf_addf(why,
             "Error parsing vector similarity query: query vector blob size (%zu) does not match "
             "index's expected size (%zu).",
             blob.len, blob_bytes(&f->vector));
    return false;
}

static void follow_docs(struct match *m, struct docset *set)
{
    m->reading.sets.tag = MEM_EXEC;
    buf_add(&m->reading.sets, &set, sizeof set);
}

static void open_keys(struct match *m, struct node *n)
{
    n->docs = arena_alloc(&m->arena, sizeof *n->docs);
    *n->docs = (struct docset){0};
    follow_docs(m, n->docs);
    for (uint32_t i = 0; i < n->fields.count; i++) {
        struct db_key key =
            db_key(m->ix->def->db, scope_add(m->ix->def->scope, n->fields.v[i], &m->arena));
        const struct doc *doc = docs_find(&m->ix->docs, &key);
        if (doc != NULL) docset_add(n->docs, doc->number);
    }
}

/* ---- Opening the query: each leaf gets an iterator (struct leaf), or becomes NODE_NONE if it
 * cannot match */

static bool open_shape(struct match *m, struct node *n, uint32_t at, struct buf *why)
{
    const char *error;
    n->part = shapes_leaf(m->ix->stores[at].shapes, n->relation, n->text, &m->too_costly, &error);
    if (n->part == NULL) buf_addf(why, "Error querying geoshape index: %s", error);
    return n->part != NULL;
}

static bool refuse_memory(struct buf *why)
{
    buf_addf(why, "%s", ERR_BUDGET);
    return false;
}

bool match__open_leaf(struct match *m, struct node *n, struct buf *why)
{
    struct index *ix = m->ix;
    uint32_t at = 0;
    struct bytes name = n->fields.count > 0 ? n->fields.v[0] : BYTES_LIT("");
    if (n->kind == NODE_WORD) {
        n->term = query_term_of(ix->def, n);
        if (ix->text != NULL && n->term.fields != 0) {
            struct text_scorer scorer = m->scorer;
            scorer.weight = n->weight;
            struct bytes counts =
                n->number != WORD_UNCOUNTED ? m->word_counts[n->number] : BYTES_LIT("");
            n->part = text_leaf(ix->text, &n->term, counts, &scorer);
            if (n->part == NULL) return refuse_memory(why);
        }
    } else if (n->kind == NODE_TAG) {
        const struct field *f = field_of(m, name, FIELD_TAG, &at);
        if (f != NULL) n->part = tags_leaf(ix->stores[at].tags, n->how, n->text);
    } else if (n->kind == NODE_RANGE) {
        if (field_of(m, name, FIELD_NUMERIC, &at) != NULL)
            n->part = numbers_leaf(ix->stores[at].numbers, &n->range);
    } else if (n->kind == NODE_PLACE) {
        if (field_of(m, name, FIELD_GEO, &at) != NULL)
            n->part = places_leaf(ix->stores[at].places, n->longitude, n->latitude, n->radius_m);
    } else if (n->kind == NODE_SHAPE) {
        if (field_of(m, name, FIELD_SHAPE, &at) != NULL && !open_shape(m, n, at, why)) return false;
    } else if (n->kind == NODE_NEAR) {
        const struct field *f = field_of(m, name, FIELD_VECTOR, &at);
        if (f == NULL) {
            n->kind = NODE_NONE;
            return true;
        }
        if (!check_blob(f, n->blob, why)) return false;
        n->near = arena_alloc(&m->arena, sizeof *n->near);
        *n->near = (struct near){.next = m->nears, .node = n, .field = at, .rejudged = NO_DOC};
        n->docs = &n->near->docs;
        follow_docs(m, n->docs);
        m->nears = n->near;
        return true;
    } else if (n->kind == NODE_KEYS) {
        open_keys(m, n);
        return true;
    }
    if (n->part == NULL) n->kind = NODE_NONE;
    return true;
}

static bool open_missing(const struct match *m, struct node *n, struct buf *why)
{
    const struct definition *d = m->ix->def;
    struct bytes name = n->fields.v[0];
    const struct field *f = definition_field(d, name);
    n->missing_bit = f->missing_bit;
    if (n->missing_bit != 0) return true;
    buf_addf(why, "'ismissing' requires field '%.*s' to be defined with 'INDEXMISSING'%s",
             (int)name.len, (const char *)name.data,
             f->knows_missing ? " among the first 64 fields that have this option" : "");
    return false;
}

/* True if the node has no effect on the query, as with a stop word. */
static bool is_ignored(const struct match *m, const struct node *n)
{
    if (n->kind == NODE_WORD) {
        struct text_term term = query_term_of(m->ix->def, n);
        return m->ix->text != NULL && !m->q->keeps_stop_words &&
               text_is_ignored(m->ix->text, &term);
    }
    return n->kids == NULL && (node_is_group(n) || n->kind == NODE_NOT || n->kind == NODE_OPTIONAL);
}

static bool open_node(struct match *m, struct node *n, struct buf *why)
{
    bool had = n->kids != NULL;
    if (allowance_is_spent()) return refuse_memory(why);
    if (n->kind == NODE_MISSING) return open_missing(m, n, why);
    if (n->kind == NODE_PATH && !m->ix->def->on_json)
        buf_addf(why, "exists() needs an index ON JSON");
    if (n->kind == NODE_PATH) return m->ix->def->on_json;
    if (!had) return n->kind == NODE_ALL || n->kind == NODE_NONE || match__open_leaf(m, n, why);
    for (struct node **link = &n->kids; *link != NULL;) {
        struct node *kid = *link;
        kid->weight *= n->weight;
        if (!is_ignored(m, kid) && !open_node(m, kid, why)) return false;
        /* An ignored node is normally dropped. In two cases it must match nothing instead: it is
         * a whole query, also that of a FILTER; or it is an empty group
         * after `-` or `~`. */
        if (is_ignored(m, kid) && (kid->is_narrowed || (node_is_group(kid) && !node_is_group(n))))
            kid->kind = NODE_NONE;
        if (is_ignored(m, kid))
            *link = kid->next;
        else
            link = &kid->next;
    }
    if (n->kind == NODE_AND && n->has_slop && !m->ix->def->no_offsets) proximity_open(n, &m->arena);
    return true;
}

/* Expands the patterns in the tree. Returns true if the slice's time is up or the memory budget is
 * exceeded. */
static bool prepare_nodes(struct match *m, struct node *n, uint64_t until)
{
    for (; n != NULL; n = n->next) {
        if (n->is_prepared) continue;
        for (bool more = n->part != NULL && n->part->ops->prepare != NULL; more;) {
            more = part_prepare(n->part, &m->pattern_bytes);
            n->is_prepared = !more;
            m->is_over_budget = !work_memory_resize(&m->memory, m->pattern_bytes);
            if (m->is_over_budget || slice_over(until)) return true;
        }
        if (prepare_nodes(m, n->kids, until)) return true;
        if (n->kind == NODE_AND) prune_order_kids(n, m->ix->docs.count);
        n->is_prepared = true;
    }
    return false;
}

static void close_node(struct node *n)
{
    for (; n != NULL; n = n->next) {
        if (n->part != NULL) n->part->ops->free(n->part);
        n->part = NULL;
        if (n->docs != NULL) docset_free(n->docs);
        close_node(n->kids);
    }
}

/* ---- Document frequencies over all shards */

static void read_counts(struct match *m, struct bytes counts)
{
    m->word_counts = arena_alloc(&m->arena, m->q->words * sizeof *m->word_counts + 1);
    memset(m->word_counts, 0, m->q->words * sizeof *m->word_counts);
    m->has_scores = counts.len > 0;
    if (!m->has_scores) return;
    m->scorer.how = m->q->scoring;
    struct reader r = {counts.data, counts.data + counts.len};
    m->scorer.docs = read_u64(&r);
    m->scorer.words = read_u64(&r);
    uint32_t terms = read_u32(&r);
    assert(terms == m->q->words);
    for (uint32_t i = 0; i < terms; i++)
        m->word_counts[i] = read_bytes(&r);
}

/* ---- Opening and closing a match */

static bool open_sparse(struct match *m, const struct field *f, struct buf *why)
{
    m->sparse = m->ix->stores[m->knn_field].sparse;
    if (sparse_is_valid(m->q->knn.blob, f->vector.dim)) return true;
    buf_addf(why,
             "ERR invalid sparse query blob (must be pairs of u32+f32 LE): up to %u, with finite "
             "weights and dimensions below DIM",
             SPARSE_PAIRS_MAX);
    return false;
}

static bool open_nearest(struct match *m, struct buf *why)
{
    const struct knn *knn = &m->q->knn;
    if (knn->k == 0) return true;
    const struct field *f = field_of(m, knn->field, FIELD_SPARSE, &m->knn_field);
    if (f != NULL) return open_sparse(m, f, why);
    f = field_of(m, knn->field, FIELD_VECTOR, &m->knn_field);
    if (f == NULL) {
        buf_addf(why, "Error parsing vector similarity query: `%.*s` is no VECTOR or SPARSE field",
                 (int)knn->field.len, (const char *)knn->field.data);
        return false;
    }
    if (!check_blob(f, knn->blob, why)) return false;
    if (m->q->root->kind == NODE_ALL && !match__filters_keys(m->q) &&
        !docs_may_have_expired(&m->ix->docs, index_time_ms(m->host, m->ix)))
        return true;
    m->first_end = plan_filter_end(m->q->plan, m->ix->stores[m->knn_field].vectors, m->first_end);
    m->has_filtered = !m->has_scores && m->nears == NULL &&
                      plan_take_filter(m->q->plan, &m->ix->stores[m->knn_field], &m->filter);
    if (!m->has_filtered) knn_filter_init(&m->filter, m->ix);
    if (m->has_scores)
        m->only_scores = mem_zalloc(MEM_EXEC, (m->filter.docs + 1) * sizeof *m->only_scores);
    return true;
}

bool match_open(struct engine_host *host, struct index *ix, struct query *q, struct bytes counts,
                struct match **out, struct buf *why)
{
    struct match *m = mem_zalloc(MEM_EXEC, sizeof *m);
    m->host = host;
    m->word = WINDOW_WORDS;
    m->ix = ix;
    m->q = q;
    m->began = ix->stamp;
    m->first_end = m->known_end = ix->docs.end;
    m->skip_score = NAN;
    m->memory = work_memory_for(ix->def->name);
    q->scoring = scoring_over(ix->def, q);
    m->is_plain = ix->def->score == 1 && ix->def->score_field.data == NULL &&
                  q->scoring != TEXT_DOCSCORE && q->scoring != TEXT_BM25STD_TANH;
    if (definition_within(ix->def, q->key_prefix)) q->key_prefix.len = 0;
    arena_init(&m->arena);
    m->reading.next = ix->readings;
    ix->readings = &m->reading;
    read_counts(m, counts);
    if (q->plan != NULL) (void)plan_number_nears(q->root, 0);
    allowance_begin_query();
    bool is_open = query_check_fields(ix->def, q->root, why) && open_node(m, q->root, why);
    (void)allowance_end();
    if (!is_open || !open_nearest(m, why)) {
        match_close(m);
        return false;
    }
    if (is_ignored(m, q->root)) q->root->kind = NODE_NONE;
    if (m->has_scores || m->sparse != NULL)
        m->reading.scores = mem_alloc(MEM_EXEC, WINDOW_DOCS * sizeof *m->reading.scores);
    m->near = m->nears;
    *out = m;
    return true;
}

void match_close(struct match *m)
{
    for (struct near *n = m->nears; n != NULL; n = n->next)
        distances_free(&n->distances);
    close_node(m->q->root);
    if (m->search != NULL) field_search_free(m->search);
    if (m->only_scores != NULL)
        mem_free(MEM_EXEC, m->only_scores, (m->filter.docs + 1) * sizeof *m->only_scores);
    if (m->stage == OVER && m->q->knn.k > 0 && m->sparse == NULL)
        plan_give_filter(m->q->plan, m->ix->stores[m->knn_field].vectors, &m->filter);
    knn_filter_free(&m->filter);
    arena_free(&m->arena);
    work_memory_release(&m->memory);
    index_end_reading(m->host, m->ix, &m->reading);
    if (m->reading.scores != NULL)
        mem_free(MEM_EXEC, m->reading.scores, WINDOW_DOCS * sizeof *m->reading.scores);
    mem_free(MEM_EXEC, m, sizeof *m);
}

bool match_prepare(struct match *m, uint64_t until)
{
    if (m->stage != IN_PATTERNS) return false;
    if (m->is_over_budget || prepare_nodes(m, m->q->root, until)) return true;
    m->stage = IN_NEARS;
    return false;
}
