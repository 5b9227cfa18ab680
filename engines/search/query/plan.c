/* engines/search/query/plan.c: traverses the shared vector graph for a query, once for the node, on
 * the shard of the client's connection (plan.h). This planning step reports no errors. It makes no
 * plan for a query that it cannot parse, and the shards' answers then carry the error. */
#include "engines/search/query/plan.h"

#include <strings.h>

#include "engines/search/aggregate/rows.h"
#include "shard/base/memory/account.h"

#define WALKS_MAX 4u /* The most graph traversals for one KNN. After that, all shards scan. */
/* After this many rounds the shards stop sharing one KNN search, and each repeats its own if
 * needed. */
#define SHARED_ROUNDS_MAX (WALKS_MAX + 2)
#define RANGE_ROOM_BYTES (32u << 20) /* The plans of ranges leave this much for the shards. */

/* ---- filters */

static size_t filter_bytes(const struct knn_filter *f)
{
    return (f->docs / 64 + 1) * sizeof *f->only;
}

void knn_filter_init(struct knn_filter *f, const struct index *ix)
{
    *f = (struct knn_filter){.docs = ix->docs.end, .changes = ix->changes + ix->stamp};
    f->only = mem_zalloc(MEM_EXEC, filter_bytes(f));
}

void knn_filter_free(struct knn_filter *f)
{
    if (f->only != NULL) mem_free(MEM_EXEC, f->only, filter_bytes(f));
    f->only = NULL;
}

void plan_give_filter(struct plan *p, const struct vectors *v, struct knn_filter *f)
{
    if (p == NULL) return;
    assert(vectors_seats(v) == p->shards);
    struct plan_filter *left = &p->left[vectors_seat(v)];
    knn_filter_free(&left->filter);
    *left = (struct plan_filter){vectors_team_id(v), *f};
    if (f->only == NULL) left->filter.count = vectors_count(v);
    f->only = NULL;
}

uint32_t plan_filter_end(const struct plan *p, const struct vectors *v, uint32_t end)
{
    const struct plan_filter *left = p != NULL ? &p->left[vectors_seat(v)] : NULL;
    bool has = left != NULL && left->graph_id == vectors_team_id(v) && left->filter.only != NULL;
    return has && left->filter.docs < end ? left->filter.docs : end;
}

bool plan_take_filter(struct plan *p, const union store *s, struct knn_filter *out)
{
    const struct vectors *v = s->vectors;
    struct plan_filter *left = p != NULL ? &p->left[vectors_seat(v)] : NULL;
    if (left == NULL || left->graph_id != vectors_team_id(v) || left->filter.only == NULL ||
        left->filter.changes != s->owner->changes + s->owner->stamp)
        return false;
    *out = left->filter;
    *left = (struct plan_filter){0};
    return true;
}

bool plan_waits_for_filters(struct plan *p, const struct vectors *v, const struct vector_query *q)
{
    if (p == NULL || !p->lacks_filters) return false;
    if (!p->again && vector_plan_would_walk(v, q)) p->again = true;
    return p->again;
}

/* ---- Creating and freeing a plan */

static bool has_word(struct bytes text, const char *word)
{
    size_t len = strlen(word);
    for (size_t at = 0; at + len <= text.len; at++)
        if (strncasecmp((const char *)text.data + at, word, len) == 0) return true;
    return false;
}

/* True if the request may have a vector search, judged by a keyword scan of the query without
 * parsing it. With one shard there is no plan: the search traverses the graph itself. */
static bool needs_plan(struct bytes question, uint32_t shards)
{
    enum question kind = (enum question)question.data[0];
    struct reader r = {question.data + 2, question.data + question.len};
    uint32_t argc = read_u32(&r);
    if (kind == ASK_TAGS) return argc > 3; /* FT.TRACE */
    if ((kind != ASK_FIND && kind != ASK_ROWS) || shards == 1 || argc < 3) return false;
    (void)read_bytes(&r);
    (void)read_bytes(&r);
    struct bytes text = read_bytes(&r);
    return has_word(text, "KNN") || has_word(text, "VECTOR_RANGE");
}

static size_t plan_bytes(uint32_t shards)
{
    return sizeof(struct plan) + shards * sizeof(struct plan_filter);
}

void *plan_new(struct bytes question, uint32_t shards)
{
    if (!needs_plan(question, shards)) return NULL;
    struct plan *p = mem_zalloc(MEM_EXEC, plan_bytes(shards));
    p->shards = shards;
    arena_init(&p->arena);
    return p;
}

bool plan_again(void *plan)
{
    struct plan *p = plan;
    p->round++;
    return atomic_exchange(&p->again, false) || (p->knn != NULL && vector_plan_failed(p->knn));
}

static void free_walks(struct plan *p)
{
    vector_plan_free(p->knn);
    for (uint32_t i = 0; i < p->nears_count; i++)
        vector_plan_free(p->nears[i]);
    mem_free(MEM_EXEC, p->nears, p->nears_count * sizeof *p->nears);
    p->knn = NULL;
    p->nears = NULL;
    p->nears_count = 0;
    p->lacks_filters = false;
}

void plan_free(void *plan)
{
    struct plan *p = plan;
    free_walks(p);
    tracing_free(p->tracing);
    arena_free(&p->arena);
    for (uint32_t i = 0; i < p->shards; i++)
        knn_filter_free(&p->left[i].filter);
    mem_free(MEM_EXEC, p, plan_bytes(p->shards));
}

/* ---- A query's vector searches */

uint32_t plan_number_nears(struct node *n, uint32_t next)
{
    for (; n != NULL; n = n->next) {
        if (n->kind == NODE_NEAR) n->number = next++;
        next = plan_number_nears(n->kids, next);
    }
    return next;
}

static const struct node *near_at(const struct node *n, uint32_t number)
{
    for (; n != NULL; n = n->next) {
        const struct node *found =
            n->kind == NODE_NEAR && n->number == number ? n : near_at(n->kids, number);
        if (found != NULL) return found;
    }
    return NULL;
}

struct vector_query plan_near_query(const struct plan *p, const struct node *near)
{
    bool is_planned = p != NULL && near->number < p->nears_count;
    return (struct vector_query){.blob = near->blob,
                                 .radius = (float)near->radius,
                                 .plan = is_planned ? p->nears[near->number] : NULL};
}

static bool shares_knn(const struct plan *p)
{
    return p != NULL && p->knn != NULL && p->round < SHARED_ROUNDS_MAX;
}

bool plan_repeat_knn(struct plan *p)
{
    if (shares_knn(p)) p->again = true;
    return shares_knn(p);
}

struct vector_query plan_knn_query(const struct plan *p, const struct index *ix, uint32_t field,
                                   const struct knn *knn)
{
    return (struct vector_query){.blob = knn->blob,
                                 .k = knn->k,
                                 .ef = knn->ef != 0 ? knn->ef : ix->def->fields[field].vector.ef,
                                 .plan = shares_knn(p) ? p->knn : NULL};
}

/* ---- The planning step that precedes each round of shard answers */

struct planning {
    struct arena *arena; /* The plan's arena. */
    struct index *ix;
    /* Registered as a reader, to keep the index and its graph from being freed. */
    struct reading reading;
    struct query query;
    uint32_t next; /* The number of the next VECTOR_RANGE to search. The KNN comes after them. */
    struct vectors *vectors;
    struct vector_plan *walks; /* The graph traversal in progress, or NULL. */
};

static bool read_query(struct planning *j, struct plan *p, struct asked *q)
{
    struct buf why = {.tag = MEM_EXEC};
    struct aggregate rows;
    bool ok;
    if (q->kind == ASK_ROWS) {
        ok = aggregate_read(&rows, q->argv, q->argc, j->ix->def, j->arena, &why);
        if (ok) j->query = rows.query;
    } else {
        ok = find_read(&p->find, q->argv, q->argc, j->arena, &why) && !p->find.has_as_of &&
             find_read_query(&p->find, &j->query, j->arena, &why);
        p->is_read = ok && j->query.root->kind == NODE_ALL;
        p->asked = *q;
        p->query = j->query;
        (void)read_bytes(&q->rest);
        j->query.knn.k = read_u32(&q->rest);
        j->query.key_prefix = read_bytes(&q->rest);
    }
    buf_free(&why);
    return ok;
}

/* Returns false if the query has no vector search to plan. */
static bool begin_planning(struct planning *j, struct engine_state *e,
                           const struct engine_answer *a)
{
    struct plan *p = a->plan;
    struct asked q;
    free_walks(p);
    p->is_read = false;
    arena_rewind(&p->arena, (struct arena_mark){0});
    question_read(&q, a->question, j->arena);
    if (q.kind == ASK_TAGS && p->round == 1) p->tracing = tracing_new(e, &q);
    j->ix = catalog_look(e, q.db, q.argv[1]);
    if (q.kind == ASK_TAGS || j->ix == NULL || !read_query(j, p, &q)) return false;
    p->nears_count = plan_number_nears(j->query.root, 0);
    if (p->nears_count > 0) p->nears = mem_zalloc(MEM_EXEC, p->nears_count * sizeof *p->nears);
    return true;
}

/* Returns the field's number, and sets j->vectors to its vector store, or to NULL if there is no
 * such VECTOR field. */
static uint32_t choose_field(struct planning *j, struct bytes name)
{
    const struct field *f = definition_field(j->ix->def, name);
    uint32_t at = f != NULL ? (uint32_t)(f - j->ix->def->fields) : 0;
    j->vectors = f != NULL && f->kind == FIELD_VECTOR ? j->ix->stores[at].vectors : NULL;
    return at;
}

/* The plans of all ranges stay until the query ends. Without one, each shard searches by itself. */
static void begin_near(struct planning *j, struct plan *p, const struct node *n)
{
    if (n->number > 0 && !account_takes_work(account_payer(), RANGE_ROOM_BYTES)) return;
    const struct vector_query q = plan_near_query(NULL, n);
    (void)choose_field(j, n->fields.count > 0 ? n->fields.v[0] : BYTES_LIT(""));
    if (j->vectors == NULL || vector_plan_new(j->vectors, &q, &p->nears[n->number]) != RC_OK)
        return;
    vector_plan_walk(j->vectors, j->walks = p->nears[n->number], &q, NULL);
}

/* Collects the shards' KNN filters. For a shard that has stored none for this graph, all documents
 * pass, and the shard checks its candidates itself. */
static const struct vector_filter *gather_filters(struct planning *j, const struct plan *p)
{
    struct vector_filter *all = arena_alloc(j->arena, p->shards * sizeof *all);
    for (uint32_t i = 0; i < p->shards; i++) {
        const struct knn_filter *f = &p->left[i].filter;
        all[i] = p->left[i].graph_id == vectors_team_id(j->vectors)
                     ? (struct vector_filter){f->only, f->docs, f->count}
                     : (struct vector_filter){0};
    }
    return all;
}

static void begin_knn(struct planning *j, struct plan *p)
{
    const struct query *query = &j->query;
    uint32_t field = choose_field(j, query->knn.field);
    if (j->vectors == NULL) return;
    const struct vector_query q = plan_knn_query(NULL, j->ix, field, &query->knn);
    if (vector_plan_new(j->vectors, &q, &p->knn) != RC_OK) return;
    bool has_prefix =
        query->key_prefix.len > 0 && !definition_within(j->ix->def, query->key_prefix);
    p->lacks_filters = p->round == 0 && (query->root->kind != NODE_ALL || has_prefix);
    if (p->lacks_filters || p->walks == WALKS_MAX) return;
    if (p->walks++ == 0) vector_plan_guess(p->knn);
    vector_plan_walk(j->vectors, j->walks = p->knn, &q, p->round > 0 ? gather_filters(j, p) : NULL);
}

/* Runs the graph traversals. Returns true if the slice's time is up before all are done. */
static bool walk_some(struct planning *j, struct plan *p, uint32_t budget_us)
{
    uint64_t until = slice_until(budget_us);
    while (j->walks == NULL || !vector_plan_step(j->vectors, j->walks, budget_us)) {
        j->walks = NULL;
        if (j->next == p->nears_count + (j->query.knn.k > 0)) return false;
        if (slice_over(until)) break;
        if (j->next < p->nears_count)
            begin_near(j, p, near_at(j->query.root, j->next));
        else
            begin_knn(j, p);
        j->next++;
    }
    return true;
}

bool plan_step(struct engine_state *e, struct engine_answer *a, uint32_t budget_us)
{
    struct planning *j = a->job;
    bool has_work = true;
    if (j == NULL) {
        a->job = j = mem_zalloc(MEM_EXEC, sizeof *j);
        j->arena = &((struct plan *)a->plan)->arena;
        has_work = begin_planning(j, e, a);
        j->reading.next = has_work ? j->ix->readings : NULL;
        if (has_work) j->ix->readings = &j->reading;
    }
    if (has_work && !a->cancelled && walk_some(j, a->plan, budget_us)) return true;
    if (j->walks != NULL) vector_plan_stop(j->vectors, j->walks);
    if (has_work) index_end_reading(e->host, j->ix, &j->reading);
    mem_free(MEM_EXEC, j, sizeof *j);
    return false;
}
