/* engines/graph/procedures/fulltext.c: db.idx.fulltext.*. Queries use the syntax of FT.SEARCH. Each
 * property has its own index, so each node of the query is evaluated to a set of ids with scores,
 * and the sets are combined. */
#include "engines/graph/procedures/derived_priv.h"

#include "engines/graph/store/valid.h"
#include "engines/search/query/proximity.h"
#include "engines/search/query/query.h"
#include "shard/base/assert.h"
#include "shard/base/memory/allowance.h"

#define QUERY_BYTES_MAX 65536
#define STEP_WORK 1000 /* One step of the text index counts as this many units of query work. */

struct fulltext {
    struct gctx *c;
    struct gidset indexes;
    /* If `indexes` are private copies, these are the graph's own indexes, whose statistics are
     * included in scoring. */
    struct gidset shared;
    double *scores; /* The scores of one window. */
};

static bool add_score(struct gctx *c, struct gidset *set, uint32_t id, double score)
{
    struct gid *hit = id != GRAPH_NONE ? gidset_add(c, set, id) : NULL;
    if (hit != NULL) hit->score += score;
    return !c->failed;
}

static bool read_part(struct fulltext *f, const struct gderived *d, struct leaf *part,
                      struct gidset *out)
{
    for (uint32_t base = part->ops->next(part, 0); base != NO_DOC;
         base = part->ops->next(part, base + WINDOW_DOCS)) {
        struct verdicts verdicts = {.base = NO_DOC};
        struct doc_window w = {.base = base,
                               .verdicts = &verdicts,
                               .scores = memset(f->scores, 0, WINDOW_DOCS * sizeof(double))};
        part->ops->look(part, &w);
        if (verdicts.is_too_costly) return gctx_fail(f->c, "ArgumentError: " ERR_TOO_MANY_PLACES);
        for (uint32_t i = 0; i < WINDOW_DOCS; i++)
            if ((w.bits[i / 64] >> i % 64 & 1) != 0 &&
                !add_score(f->c, out, gderived__owner(f->c, d, base + i), w.scores[i]))
                return false;
        if (!gctx_work(f->c, STEP_WORK)) return false;
    }
    return true;
}

/* Adds the index's statistics for the term to `counts` and the scorer. */
static void count_term(struct fulltext *f, const struct gderived *d, const struct text_term *term,
                       struct buf *counts, struct text_scorer *scorer)
{
    struct buf own = {.tag = MEM_EXEC};
    struct text_steps steps = {0};
    uint64_t docs, words;
    while (gctx_work(f->c, STEP_WORK) && text_count_some(d->text, term, &own, &steps))
        continue;
    enum rc rc = f->c->failed ? RC_OK : text_counts_add(counts, buf_bytes(&own));
    assert(rc == RC_OK);
    buf_free(&own);
    text_totals(d->text, &docs, &words);
    scorer->docs += docs;
    scorer->words += words;
}

static bool find_term(struct fulltext *f, const struct gderived *d, const struct node *n,
                      struct gidset *out)
{
    struct text_term term = n->term;
    term.fields = 1;
    struct buf counts = {.tag = MEM_EXEC};
    struct text_scorer scorer = {.how = TEXT_BM25STD, .weight = n->weight * d->weight};
    const struct gid *shared = gidset_find(&f->shared, d->on.key);
    count_term(f, d, &term, &counts, &scorer);
    if (shared != NULL) count_term(f, shared->item, &term, &counts, &scorer);
    allowance_begin_query();
    struct leaf *part =
        f->c->failed ? NULL : text_leaf(d->text, &term, buf_bytes(&counts), &scorer);
    (void)allowance_end();
    if (part == NULL && !f->c->failed) gctx_fail(f->c, "%s", ERR_BUDGET);
    if (part != NULL) {
        for (uint64_t bytes = 0; gctx_work(f->c, STEP_WORK) && part_prepare(part, &bytes);)
            continue;
        if (!f->c->failed) read_part(f, d, part, out);
        part->ops->free(part);
    }
    buf_free(&counts);
    return !f->c->failed;
}

static bool find_word(struct fulltext *f, const struct node *n, struct gidset *out)
{
    for (uint32_t i = 0; n->fields.count == 0 && i < f->indexes.count; i++)
        if (!find_term(f, f->indexes.items[i].item, n, out)) return false;
    for (uint32_t i = 0; i < n->fields.count; i++) {
        struct bytes name = n->fields.v[i];
        const struct gid *index =
            gidset_find(&f->indexes, graph_name_find(f->c->txn, GRAPH_KEYS, name));
        if (index == NULL)
            return gctx_fail(f->c, "ArgumentError: the property '%.*s' has no full-text index",
                             (int)name.len, (const char *)name.data);
        if (!find_term(f, index->item, n, out)) return false;
    }
    return true;
}

/* True for plain words that must stand in a row, as those of `well-known` do. */
static bool is_row_of_words(const struct node *n)
{
    if (n->kind != NODE_AND || !n->has_slop || n->slop != 0 || !n->in_order) return false;
    for (const struct node *kid = n->kids; kid != NULL; kid = kid->next)
        if (kid->kind != NODE_WORD || kid->term.how != TEXT_WORD || kid->fields.v != n->fields.v)
            return false;
    return n->kids != NULL;
}

/* The text index takes a word that has spaces as a phrase. */
static bool find_row_of_words(struct fulltext *f, const struct node *n, struct gidset *out)
{
    struct gtext text = {.c = f->c};
    for (const struct node *kid = n->kids; kid != NULL; kid = kid->next) {
        gtext_add(&text, kid->term.text);
        gtext_add(&text, BYTES_LIT(" "));
    }
    struct node row = *n->kids;
    row.term.text = bytes_view(text.data, text.len);
    return !f->c->failed && find_word(f, &row, out);
}

static bool find_all(struct fulltext *f, struct gidset *out)
{
    for (uint32_t i = 0; i < f->indexes.count; i++) {
        const struct gderived *d = f->indexes.items[i].item;
        for (uint32_t doc = 0; doc < d->owners.len / sizeof doc; doc++)
            if (!add_score(f->c, out, gderived__owner(f->c, d, doc), 0)) return false;
    }
    return true;
}

static bool only_stop_words(const struct fulltext *f, const struct node *n)
{
    for (const struct node *kid = n->kids; kid != NULL; kid = kid->next)
        if (!only_stop_words(f, kid)) return false;
    for (uint32_t i = 0; n->kind == NODE_WORD && i < f->indexes.count; i++)
        if (!text_is_ignored(((const struct gderived *)f->indexes.items[i].item)->text, &n->term))
            return false;
    return n->kind == NODE_WORD || n->kids != NULL;
}

static bool is_modifier(const struct node *n)
{
    return n->kind == NODE_NOT || n->kind == NODE_OPTIONAL;
}

static bool find(struct fulltext *f, const struct node *n, struct gidset *out);

/* Keeps the ids in `set` that also match the query node `n`. */
static bool narrow(struct fulltext *f, const struct node *n, struct gidset *set)
{
    struct gidset matching = {0}, kept = {0};
    if (!find(f, is_modifier(n) ? n->kids : n, &matching)) return false;
    for (uint32_t i = 0; i < set->count && gctx_work(f->c, 2); i++) {
        const struct gid *one = &set->items[i], *match = gidset_find(&matching, one->id);
        bool stays = n->kind == NODE_OPTIONAL || (match == NULL) == (n->kind == NODE_NOT);
        if (stays &&
            !add_score(f->c, &kept, one->id, one->score + (match != NULL ? match->score : 0)))
            return false;
    }
    *set = kept;
    return !f->c->failed;
}

/* Intersects the query nodes from `first` up to `end`. */
static bool find_intersection(struct fulltext *f, const struct node *first, const struct node *end,
                              struct gidset *out)
{
    struct gidset set = {0};
    const struct node *lead = first;
    while (lead != end && (is_modifier(lead) || only_stop_words(f, lead)))
        lead = lead->next;
    if (!(lead != end ? find(f, lead, &set) : find_all(f, &set))) return false;
    for (const struct node *n = first; n != end; n = n->next)
        if (n != lead && !only_stop_words(f, n) && !narrow(f, n, &set)) return false;
    for (uint32_t i = 0; i < set.count; i++)
        if (!add_score(f->c, out, set.items[i].id, set.items[i].score)) return false;
    return true;
}

/* Adds what matches n to `out`. */
static bool find(struct fulltext *f, const struct node *n, struct gidset *out)
{
    if (n->kind == NODE_NONE || only_stop_words(f, n)) return true;
    if (n->kind == NODE_WORD) return find_word(f, n, out);
    if (is_row_of_words(n)) return find_row_of_words(f, n, out);
    if (n->kind == NODE_ALL) return find_all(f, out);
    if (n->kind == NODE_AND && !n->has_slop && !n->in_order)
        return find_intersection(f, n->kids, NULL, out);
    if (is_modifier(n)) return find_intersection(f, n, n->next, out);
    if (n->kind != NODE_OR)
        return gctx_fail(f->c, "ArgumentError: a full-text query on a graph takes words and "
                               "phrases only: put other conditions in WHERE");
    for (const struct node *kid = n->kids; kid != NULL; kid = kid->next)
        if (!find(f, kid, out)) return false;
    return true;
}

static bool find_text(struct fulltext *f, struct bytes text, struct gidset *out)
{
    struct query query = {0};
    struct arena arena;
    struct buf why;
    arena_init(&arena);
    buf_init(&why, MEM_EXEC);
    if (!query_read(&query, text, QUERY_DIALECT_2, (struct args){0}, &arena, &why))
        gctx_fail(f->c, "ArgumentError: in the full-text query: %.*s", (int)why.len,
                  (const char *)why.data);
    else if (query.root != NULL)
        find(f, query.root, out);
    buf_free(&why);
    arena_free(&arena);
    return !f->c->failed;
}

/* Corrects the hits for the ids whose index entries differ from the query's snapshot. It searches
 * private indexes of just those ids, and replaces their hits. */
static bool correct_hits(const struct fulltext *f, struct bytes text, const struct gidset *drifted,
                         struct gidset *hits)
{
    struct fulltext own = {.c = f->c, .shared = f->indexes, .scores = f->scores};
    struct gidset right = {0};
    bool ok =
        gderived__copy(f->c, &f->indexes, drifted, &own.indexes) && find_text(&own, text, &right);
    for (uint32_t i = 0; i < own.indexes.count; i++)
        if (own.indexes.items[i].item != NULL) gderived_free(own.indexes.items[i].item);
    for (uint32_t i = 0; ok && i < hits->count; i++)
        if (gidset_find(drifted, hits->items[i].id) == NULL)
            ok = add_score(f->c, &right, hits->items[i].id, hits->items[i].score);
    *hits = right;
    return ok;
}

static bool find_in_snapshot(struct fulltext *f, struct bytes text, struct gidset *hits)
{
    struct gdrift drift;
    bool ok = gderived__open(f->c, &f->indexes) &&
              gderived__begin_drift(f->c, &f->indexes, &drift) && find_text(f, text, hits) &&
              gderived__end_drift(f->c, &f->indexes, &drift) &&
              (drift.ids.count == 0 || correct_hits(f, text, &drift.ids, hits));
    gderived__close(f->c, &f->indexes);
    return ok;
}

static bool search(struct gctx *c, struct gprocedure_call *call, bool edges)
{
    struct fulltext f = {.c = c, .scores = gctx_alloc(c, WINDOW_DOCS * sizeof(double))};
    struct gvalue text = call->args[1];
    struct gidset hits = {0};
    struct gqueue ranked = {0};
    if (f.scores == NULL || !gproc__expect(c, "the query", text, GV_STRING) ||
        !gproc__expect_range(c, "the length of the query", gv_int(text.len), 0, QUERY_BYTES_MAX) ||
        !gderived__find(c, GRAPH_INDEX_FULLTEXT, edges, call->args[0], gv_null(), &f.indexes) ||
        (f.indexes.count > 0 && !find_in_snapshot(&f, gv_bytes(text), &hits)))
        return false;
    for (uint32_t i = 0; i < hits.count; i++)
        if (graph_shows(c, edges ? gv_edge(hits.items[i].id) : gv_node(hits.items[i].id)) &&
            !gqueue_push(
                c, &ranked,
                (struct gqueued){.first = -hits.items[i].score, .third = hits.items[i].id}))
            return false;
    for (struct gqueued hit; gqueue_pop(c, &ranked, &hit);)
        if (!call->yield(call, (struct gvalue[]){edges ? gv_edge(hit.third) : gv_node(hit.third),
                                                 gv_float(-hit.first)}))
            return false;
    return !c->failed;
}

bool gproc__fulltext_nodes(struct gctx *c, struct gprocedure_call *call)
{
    return search(c, call, false);
}

bool gproc__fulltext_edges(struct gctx *c, struct gprocedure_call *call)
{
    return search(c, call, true);
}

/* Reads an argument that is a name, or a map with the name under `key`. The map's other entries are
 * added to *options. */
static bool read_name(struct gctx *c, struct gvalue arg, const char *key, struct bytes *name_out,
                      struct gvalue *options)
{
    const struct gvalue *name = gv_map_find(arg, bytes_of(key));
    for (uint32_t i = 0; name != NULL && i < arg.len; i++)
        if (&arg.entries[i].value != name &&
            !gv_operate(c, GV_ADD, *options, gv_map(&arg.entries[i], 1), options))
            return false;
    if (name == NULL) name = &arg;
    *name_out = gv_bytes(*name);
    return gproc__expect(c, key, *name, GV_STRING);
}

bool gproc__fulltext_create(struct gctx *c, struct gprocedure_call *call)
{
    struct graph_index_spec common = {.kind = GRAPH_INDEX_FULLTEXT, .options = gv_map(NULL, 0)};
    if (!read_name(c, call->args[0], "label", &common.label, &common.options)) return false;
    for (uint32_t i = 1; i < call->count; i++) {
        struct graph_index_spec spec = common;
        if (!read_name(c, call->args[i], "field", &spec.key, &spec.options) ||
            !graph_create_index(c, &spec))
            return false;
    }
    return true;
}

bool gproc__fulltext_drop(struct gctx *c, struct gprocedure_call *call)
{
    struct gidset indexes = {0};
    if (!gderived__find(c, GRAPH_INDEX_FULLTEXT, false, call->args[0], gv_null(), &indexes))
        return false;
    for (uint32_t i = 0; i < indexes.count; i++) {
        struct graph_index_spec spec = {.kind = GRAPH_INDEX_FULLTEXT,
                                        .label = gv_bytes(call->args[0]),
                                        .key = graph_name(c->txn, GRAPH_KEYS, indexes.items[i].id)};
        if (!graph_drop_index(c, &spec)) return false;
    }
    return true;
}
