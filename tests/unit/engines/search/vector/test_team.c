/* Several threads put, remove, link and search in one graph at the same time. This also runs under TSan. */
#include "tests/unit/engines/search/vector/vfix.h"

#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "engines/search/vector/saved.h"
#include "tests/lib/draws.h"

enum { SEATS = 4, DOCS = 300, DIM = 16, K = 5, GROUPS = 12 };
enum data { SPREAD, NEAR_COPIES, COPIES };

struct shard {
    /* This field must be first, because its address is the context of all callbacks. */
    struct vfix fix;
    struct team *team;
    pthread_mutex_t token;
    pthread_t thread;
    struct rng rng;
    uint32_t seat, missed;
    _Atomic bool woken;
};

struct team {
    struct shard shards[SEATS];
    float centres[GROUPS][DIM];
    enum data data;
    uint32_t steps;
};

static void wake(void *ctx)
{
    ((struct shard *)ctx)->woken = true;
}

static void team_open(struct team *t, enum data data, uint64_t seed)
{
    const struct vector_opts opts = {.dim = DIM,
                                     .metric = VECTOR_L2,
                                     .bits = 4,
                                     .m = 8,
                                     .ef_construction = 40,
                                     .ef = 12,
                                     .samples_recall = true,
                                     .wake = wake};
    struct rng r;
    rng_seed(&r, seed);
    t->data = data;
    for (uint32_t i = 0; i < GROUPS * DIM; i++)
        t->centres[i / DIM][i % DIM] = normal(&r);
    for (uint32_t seat = 0; seat < SEATS; seat++) {
        struct shard *s = &t->shards[seat];
        *s = (struct shard){.team = t, .token = PTHREAD_MUTEX_INITIALIZER, .seat = seat};
        rng_seed(&s->rng, seed * SEATS + seat);
        vfix_open(&s->fix, &opts, DOCS);
        vectors_free(s->fix.v);
        s->fix.v = vectors_join(&s->fix.opts, BYTES_LIT("field"), seat, SEATS);
        s->fix.v->few = 40;
    }
}

static void team_close(struct team *t)
{
    for (uint32_t seat = 0; seat < SEATS; seat++)
        vfix_close(&t->shards[seat].fix);
}

static void put(struct shard *s, uint32_t doc)
{
    static const float noise[] = {[SPREAD] = 0.7f, [NEAR_COPIES] = 0.002f, [COPIES] = 0};
    const struct team *t = s->team;
    vfix_draw(&s->fix, doc, &s->rng, t->centres[rng_below(&s->rng, GROUPS)], noise[t->data]);
    vfix_put(&s->fix, doc);
}

/* Runs the background work of all shards to its end. As in a node, an idle shard works again only
 * when it is woken. */
static void team_settle(struct team *t)
{
    for (bool first = true, any = true; any; first = false) {
        any = false;
        for (struct shard *s = t->shards; s < t->shards + SEATS; s++)
            if (atomic_exchange(&s->woken, false) || first) {
                vfix_settle(&s->fix);
                any = true;
            }
    }
}

static struct vector_plan *walk(struct shard *lead, const float *query, bool *has_walked)
{
    struct vector_query q = vfix_query(&lead->fix, query, K);
    struct vector_plan *plan;
    q.ef = 12;
    pthread_mutex_lock(&lead->token);
    assert_int_equal(vector_plan_new(lead->fix.v, &q, &plan), RC_OK);
    vector_plan_walk(lead->fix.v, plan, &q, NULL);
    while (vector_plan_step(lead->fix.v, plan, 1)) {
    }
    pthread_mutex_unlock(&lead->token);
    *has_walked = plan->stage == PLAN_HAS_WALKED;
    return plan;
}

static uint32_t search(struct shard *s, struct vector_plan *plan, const float *query,
                       struct vector_hit *out)
{
    struct vector_query q = vfix_query(&s->fix, query, K);
    q.plan = plan;
    pthread_mutex_lock(&s->token);
    uint32_t count = vfix_search(&s->fix, &q, 5, out, K);
    pthread_mutex_unlock(&s->token);
    return count;
}

static int by_distance(const void *a, const void *b)
{
    float x = ((const struct vector_hit *)a)->distance,
          y = ((const struct vector_hit *)b)->distance;
    return (x > y) - (x < y);
}

static double recall(struct team *t)
{
    uint32_t right = 0, asked = 0;
    for (uint32_t doc = 0; doc < DOCS; doc += 3) {
        struct shard *lead = &t->shards[doc % SEATS];
        struct vector_hit found[SEATS * K], exact[SEATS * K];
        const float *query = lead->fix.rows + doc * DIM;
        uint32_t found_count = 0, exact_count = 0;
        bool has_walked;
        struct vector_plan *plan = walk(lead, query, &has_walked);
        for (struct shard *s = t->shards; s < t->shards + SEATS; s++) {
            found_count += search(s, plan, query, found + found_count);
            exact_count += vfix_exact(&s->fix, query, NULL, exact + exact_count, K);
        }
        assert_false(vector_plan_failed(plan));
        vector_plan_free(plan);
        assert_true(found_count >= K);
        qsort(found, found_count, sizeof *found, by_distance);
        qsort(exact, exact_count, sizeof *exact, by_distance);
        for (uint32_t i = 0; has_walked && i < K; i++, asked++)
            right += found[i].distance <= exact[K - 1].distance * 1.0001f;
    }
    assert_true(asked > DOCS / 3 * K / 2);
    return (double)right / asked;
}

/* A search walks the shared graph first and collects its results afterwards. It must find a vector
 * that was added before the walk, even if that vector is linked into the graph between the two
 * steps. */
static void put_and_find(struct shard *s, uint32_t doc)
{
    struct vector_hit hits[K];
    float query[DIM];
    bool has_walked;
    pthread_mutex_lock(&s->token);
    put(s, doc);
    memcpy(query, s->fix.rows + doc * DIM, sizeof query);
    bool waits =
        store_node(&s->fix.v->store, store_find(&s->fix.v->store, doc))->state == NODE_TAIL;
    pthread_mutex_unlock(&s->token);
    struct vector_plan *plan = walk(s, query, &has_walked);
    pthread_mutex_lock(&s->token);
    (void)vectors_work(s->fix.v, (uint32_t)rng_below(&s->rng, 60));
    pthread_mutex_unlock(&s->token);
    uint32_t count = search(s, plan, query, hits);
    s->missed += waits && (count == 0 || hits[0].distance != 0);
    (void)search(&s->team->shards[rng_below(&s->rng, SEATS)], plan, query, hits);
    vector_plan_free(plan);
}

static void *churn(void *shard)
{
    struct shard *s = shard;
    for (uint32_t step = 0; step < s->team->steps; step++) {
        uint32_t doc = step < DOCS ? step : (uint32_t)rng_below(&s->rng, DOCS);
        if (step % 5 == 4) {
            put_and_find(s, doc);
            continue;
        }
        pthread_mutex_lock(&s->token);
        if (step >= DOCS && step % 5 == 0)
            vfix_remove(&s->fix, doc);
        else
            put(s, doc);
        (void)vectors_work(s->fix.v, 20);
        pthread_mutex_unlock(&s->token);
    }
    return NULL;
}

static void run_threads(struct team *t, void *(*each)(void *shard))
{
    for (struct shard *s = t->shards; s < t->shards + SEATS; s++)
        assert_int_equal(pthread_create(&s->thread, NULL, each, s), 0);
    for (struct shard *s = t->shards; s < t->shards + SEATS; s++)
        assert_int_equal(pthread_join(s->thread, NULL), 0);
}

/* The counts agree with the nodes, and no link leads to a node that has left the graph. */
static void check_graph(struct team *t)
{
    struct vectors *v = t->shards[0].fix.v;
    uint32_t linked = 0, dead = 0, count, *known = calloc(store_end(&v->store), sizeof *known);
    for (uint32_t id = 0; (id = store_next(&v->store, id)) != NO_NODE; id++) {
        struct node *n = store_node(&v->store, id);
        assert_true(n->state != NODE_LEFT && n->state != NODE_SPENT && n->state != NODE_TAIL);
        linked += n->state == NODE_LINKED;
        dead += n->state == NODE_DEAD;
        for (uint32_t level = 0; level <= node_level(n); level++) {
            const node_link *links = links_of(v, n, level, &count);
            for (uint32_t i = 0; i < count; i++) {
                const struct node *other = store_node(&v->store, links[i]);
                assert_true(other->state == NODE_LINKED || other->state == NODE_DEAD);
                assert_true(node_level(other) >= level);
                known[links[i]] += level == 0;
            }
        }
    }
    for (uint32_t id = 0; (id = store_next(&v->store, id)) != NO_NODE; id++)
        assert_int_equal(store_node(&v->store, id)->known, known[id]);
    assert_int_equal(linked, v->graph->linked);
    assert_int_equal(dead, v->graph->dead);
    assert_int_equal(v->graph->readers[0] + v->graph->readers[1], 0);
    free(known);
}

static void test_threads(void **state)
{
    (void)state;
    for (uint32_t seed = 0; seed < draws_usual_or_full(1, 60); seed++) {
        static struct team t;
        team_open(&t, (enum data)(seed % 3), seed);
        t.steps = 2 * DOCS;
        run_threads(&t, churn);
        team_settle(&t);
        check_graph(&t);
        double found = t.data == COPIES ? 1 : recall(&t);
        print_message("data %d: %.3f\n", t.data, found);
        /* Near copies get a lower bound, because a narrow beam may end in the wrong group of them.
         * With the quantized codes alone, recall would be 0.1. */
        assert_true(found > (t.data == NEAR_COPIES ? 0.5 : 0.85));
        for (struct shard *s = t.shards; s < t.shards + SEATS; s++) {
            assert_int_equal(s->missed, 0);
            for (uint32_t doc = 0; doc < DOCS; doc++)
                vfix_remove(&s->fix, doc);
        }
        team_settle(&t);
        for (struct shard *s = t.shards; s < t.shards + SEATS; s++)
            assert_int_equal(s->fix.v->store.bytes, 0);
        team_close(&t);
    }
}

static void team_fill(struct team *t, enum data data, bool holds)
{
    team_open(t, data, 1);
    for (uint32_t i = 0; i < DOCS * SEATS; i++) {
        vectors_hold(t->shards[i % SEATS].fix.v, holds);
        put(&t->shards[i % SEATS], i / SEATS);
    }
    team_settle(t);
}

/* Equal vectors from all shards share one graph node, which remains after its original document is
 * removed. */
static void test_twins(void **state)
{
    (void)state;
    static struct team t;
    struct vector_hit hits[K];
    bool has_walked;
    team_fill(&t, COPIES, false);
    assert_int_equal(t.shards[0].fix.v->graph->linked, GROUPS);
    for (uint32_t i = 0; i < DOCS * (SEATS - 1); i++)
        vfix_remove(&t.shards[i / DOCS].fix, i % DOCS);
    team_settle(&t);
    check_graph(&t);
    struct shard *last = &t.shards[SEATS - 1];
    struct vector_query q = vfix_query(&last->fix, t.centres[0], K);
    q.ef = 2;
    assert_int_equal(vector_plan_new(t.shards[0].fix.v, &q, &q.plan), RC_OK);
    vector_plan_walk(t.shards[0].fix.v, q.plan, &q, NULL);
    assert_false(vector_plan_step(t.shards[0].fix.v, q.plan, UINT32_MAX));
    has_walked = q.plan->stage == PLAN_HAS_WALKED;
    assert_true(has_walked && search(last, q.plan, t.centres[0], hits) == K);
    assert_true(hits[K - 1].distance == 0);
    vector_plan_free(q.plan);
    team_close(&t);
}

/* The nearest vectors are removed after the walk of the shared graph and before the shards'
 * searches. Then a shard leaves the graph. */
static void test_lost_candidates(void **state)
{
    (void)state;
    static struct team t;
    struct vector_hit hits[K];
    bool has_walked;
    team_fill(&t, SPREAD, false);
    struct vector_plan *plan = walk(&t.shards[0], t.centres[0], &has_walked);
    assert_true(has_walked);
    for (struct shard *s = t.shards; s < t.shards + SEATS; s++) {
        for (uint32_t i = vfix_exact(&s->fix, t.centres[0], NULL, hits, K); i-- > 0;)
            vfix_remove(&s->fix, hits[i].doc);
        (void)search(s, plan, t.centres[0], hits);
    }
    assert_true(vector_plan_failed(plan));
    vector_plan_free(plan);
    t.shards[1].woken = false;
    vectors_leave(t.shards[0].fix.v);
    assert_true(t.shards[1].woken && vectors_team_is_closed(t.shards[1].fix.v));
    plan = walk(&t.shards[1], t.centres[0], &has_walked);
    uint32_t count = search(&t.shards[1], plan, t.centres[0], hits);
    assert_true(!has_walked &&
                vfix_right(&t.shards[1].fix, t.centres[0], NULL, K, hits, count) == K);
    vector_plan_free(plan);
    team_close(&t);
}

static struct bytes name_of(void *shard, uint32_t doc)
{
    static uint32_t name;
    name = doc * SEATS + ((struct shard *)shard)->seat;
    return bytes_view(&name, sizeof name);
}

static uint32_t doc_of(void *shard, struct bytes text)
{
    uint32_t name;
    memcpy(&name, text.data, sizeof name);
    return name % SEATS == ((struct shard *)shard)->seat ? name / SEATS : UINT32_MAX;
}

static void *work_until_restored(void *shard)
{
    struct shard *s = shard;
    vectors_hold(s->fix.v, false);
    while (s->fix.v->graph->restore_stage != RESTORE_NONE)
        if (!vectors_work(s->fix.v, 20)) sched_yield();
    return NULL;
}

static void test_restored(void **state)
{
    (void)state;
    static struct team t;
    struct buf records = {.tag = MEM_ENGINE};
    team_fill(&t, SPREAD, false);
    for (struct shard *s = t.shards; s < t.shards + SEATS; s++)
        for (uint32_t cursor = 0; vectors_save(s->fix.v, &cursor, 7, name_of, &records);)
            continue;
    team_close(&t);
    team_fill(&t, SPREAD, true);
    vectors_restore(t.shards[2].fix.v, &records, SEATS * DOCS, doc_of);
    run_threads(&t, work_until_restored);
    team_settle(&t);
    for (struct shard *s = t.shards; s < t.shards + SEATS; s++)
        assert_int_equal(vectors_restored(s->fix.v), DOCS);
    check_graph(&t);
    assert_true(recall(&t) > 0.85);
    team_close(&t);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_threads), cmocka_unit_test(test_twins),
                                       cmocka_unit_test(test_lost_candidates),
                                       cmocka_unit_test(test_restored)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
