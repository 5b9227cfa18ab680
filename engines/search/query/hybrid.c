/* engines/search/query/hybrid.c: runs a hybrid query. Its searches ("legs") run one after the
 * other, each over all shards, and their ranks or scores are then fused. Fusing on each shard would
 * use local ranks, which differ from the global ones. */
#include "engines/search/query/hybrid.h"
#include "engines/search/aggregate/rows.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#define SPARES_MIN 8u
#define LIMIT_AT 5u /* The position of LIMIT's count in a leg's FT.SEARCH arguments. */

void hybrid_free(struct hybrid *h)
{
    for (uint32_t leg = 0; leg < LEGS; leg++)
        hits_free(&h->legs[leg].hits);
    arena_free(&h->arena);
    mem_free(MEM_EXEC, h, sizeof *h);
}

/* ---- Fusing the legs. */

static int by_key(const void *a, const void *b)
{
    const struct hit *x = a, *y = b;
    pace();
    int order = bytes_compare(x->key, y->key);
    return order != 0 ? order : (x->place > y->place) - (x->place < y->place);
}

/* Returns what a leg's hit at rank `at` adds to the fused score: by reciprocal rank (RRF), or for
 * LINEAR its score scaled to 0…1. If all scores are equal, each hit gets the leg's full weight. */
static double worth(const struct hybrid *h, const struct leg *leg, uint32_t at)
{
    if (!h->linear) return leg->weight / (h->constant + at + 1);
    double best = leg->hits.v[0].score, worst = leg->hits.v[leg->hits.count - 1].score;
    return leg->weight * (best > worst ? (leg->hits.v[at].score - worst) / (best - worst) : 1);
}

/* Returns the hits of all legs, sorted by key. In each, `place` is the leg, `score` its
 * contribution to the fused score, and `number` the leg's own score. */
static struct hit *all_hits(struct hybrid *h, uint32_t *count_out)
{
    uint32_t count = 0;
    for (uint32_t leg = 0; leg < LEGS; leg++)
        count += h->legs[leg].hits.count;
    struct hit *all = arena_alloc(&h->arena, count * sizeof *all + 1), *to = all;
    for (uint32_t leg = 0; leg < LEGS; leg++)
        for (uint32_t i = 0; i < h->legs[leg].hits.count; i++, to++, pace()) {
            *to = h->legs[leg].hits.v[i];
            to->place = leg;
            to->score = worth(h, &h->legs[leg], i);
        }
    qsort(all, count, sizeof *all, by_key);
    *count_out = count;
    return all;
}

/* Fuses the legs' hits into one ranking. Ties are broken by key, so the order does not depend on
 * the shards. */
static void fuse(struct hybrid *h, struct hits *out)
{
    uint32_t count;
    const struct hit *all = all_hits(h, &count);
    hits_init(out, (struct order){.by = BY_SCORE}, count);
    for (uint32_t i = 0; i < count; pace()) {
        struct hit one = {.place = i, .key = all[i].key, .yields = {0, NAN, NAN, NAN}};
        for (; i < count && bytes_equal(all[i].key, one.key); i++) {
            one.score += all[i].score;
            one.stamp = all[i].stamp;
            one.fields = all[i].fields;
            if (h->legs[all[i].place].score_as.len > 0)
                one.yields[1 + all[i].place] = all[i].number;
        }
        one.yields[0] = one.score;
        hits_add(out, &one);
    }
}

/* ---- replies */

struct facts { /* What the reply shows besides the hits. */
    uint64_t begin_ns;
    uint32_t hits[LEGS];
    uint32_t first_leg; /* The first leg whose number of hits is reported. */
};

void hybrid_reply_head(struct reply *r, uint64_t total, uint32_t count)
{
    reply_map(r, 4);
    reply_status(r, "total_results");
    reply_i64(r, (int64_t)total);
    reply_status(r, "results");
    reply_array(r, count);
}

void hybrid_reply_tail(struct reply *r, uint64_t begin_ns)
{
    char number[48];
    reply_status(r, "warnings");
    reply_array(r, 0);
    reply_status(r, "execution_time");
    double ms = (double)(clock_mono_ns(&clock_real) - begin_ns) / 1e6;
    reply_bulk(r, bytes_view(number, (size_t)snprintf(number, sizeof number, "%.3f", ms)));
}

static void reply_hybrid(struct call *c, const struct asking *a, const struct bytes *fields)
{
    const struct facts *facts = a->arg;
    hybrid_reply_head(c->reply, a->total, a->hits.count);
    for (uint32_t i = 0; i < a->hits.count; i++, pace()) {
        static const struct bytes none = {(const uint8_t *)"", 0};
        asking_reply_fields(c->reply, a, &a->hits.v[i], fields == NULL ? none : fields[i]);
    }
    hybrid_reply_tail(c->reply, facts->begin_ns);
}

/* After the hits, the reply says how many each leg had. */
static void reply_search(struct call *c, const struct asking *a, const struct bytes *fields)
{
    static const char *const names[LEGS] = {"bm25_hits", "dense_hits", "sparse_hits"};
    const struct facts *facts = a->arg;
    asking_reply_resp2(c->reply, a, fields, 2 * (LEGS - facts->first_leg));
    for (uint32_t leg = facts->first_leg; leg < LEGS; leg++) {
        reply_bulk_text(c->reply, names[leg]);
        reply_i64(c->reply, facts->hits[leg]);
    }
}

/* Writes the option RETURN, unless all fields are shown. Returns the number of arguments, which is
 * at most h->loads_count + 2. */
static uint32_t write_return(struct hybrid *h, struct bytes *argv)
{
    if (h->loads_all) return 0;
    char *count = arena_alloc(&h->arena, NUM_I64_TEXT_MAX);
    argv[0] = BYTES_LIT("RETURN");
    argv[1] = bytes_view(count, num_format_u64(count, h->loads_count));
    if (h->loads_count > 0) memcpy(argv + 2, h->loads, h->loads_count * sizeof *argv);
    return 2 + h->loads_count;
}

/* Builds the FT.SEARCH that loads and returns the fields of the fused hits. */
static struct asking *new_show(struct call *c, struct hybrid *h)
{
    struct bytes *argv = arena_alloc(&h->arena, (h->loads_count + 5) * sizeof *argv);
    argv[0] = BYTES_LIT("FT.SEARCH");
    argv[1] = h->index;
    argv[2] = BYTES_LIT("*");
    return asking_new(c, argv, 3 + write_return(h, argv + 3));
}

static void fuse_shown(void *asking)
{
    struct asking *a = asking;
    fuse(a->hybrid, &a->hits);
}

static void show_fused(struct call *c, void *asking)
{
    !is_abandoned(c) ? asking_show_page(c, asking) : asking_free(asking);
}

static void show(struct call *c, struct hybrid *h)
{
    struct asking *a = new_show(c, h);
    assert(a != NULL); /* The names of the fields were validated before. */
    struct facts *facts = a->arg = arena_alloc(&a->arena, sizeof *facts);
    facts->begin_ns = h->begin_ns;
    facts->first_leg = h->spelling == AS_SEARCH_SPARSE ? DENSE : WORDS;
    a->yields[a->yields_count++] = copy_bytes(h->score_as, &a->arena);
    for (uint32_t leg = 0; leg < LEGS; leg++) {
        facts->hits[leg] = h->legs[leg].hits.count;
        a->yields[a->yields_count++] = copy_bytes(h->legs[leg].score_as, &a->arena);
    }
    a->reply = h->spelling == AS_HYBRID ? reply_hybrid : reply_search;
    a->names_keys = h->spelling == AS_HYBRID;
    a->shows_scores = true;
    if (h->spelling != AS_HYBRID) a->find.no_content = h->no_content;
    a->find.offset = h->offset;
    a->find.count = h->count;
    a->hybrid = h;
    a->reads_at_match = h->repeats > 0;
    uint32_t hits = facts->hits[WORDS] + facts->hits[DENSE] + facts->hits[SPARSE];
    paced_call(c, hits > LONG_ITEMS, fuse_shown, show_fused, a);
}

/* ---- Steps after the fusion, which run as an FT.AGGREGATE over the keys that were found. */

struct command {
    struct bytes *argv;
    uint32_t argc;
    struct arena *arena;
};

static void add_word(struct command *to, const char *word)
{
    to->argv[to->argc++] = bytes_of(word);
}

static void add_number(struct command *to, uint32_t n)
{
    char *text = arena_alloc(to->arena, NUM_I64_TEXT_MAX);
    to->argv[to->argc++] = bytes_view(text, num_format_u64(text, n));
}

static void add_all(struct command *to, const struct bytes *v, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        to->argv[to->argc++] = v[i];
}

static void add_loads(struct command *to, const struct hybrid *h, const struct fused *f)
{
    for (uint32_t i = 0; i <= FUSED_SCORES; i++) {
        const struct bytes load[] = {BYTES_LIT("LOAD"), BYTES_LIT("1"),
                                     i == 0 ? BYTES_LIT("__key") : f->names[i - 1]};
        if (load[2].len > 0) add_all(to, load, COUNT_OF(load));
    }
    add_word(to, "LOAD");
    if (h->loads_all) {
        add_word(to, "*");
        return;
    }
    add_number(to, h->loads_count);
    add_all(to, h->loads, h->loads_count);
}

/* Converts the hits of one leg to the form of fused hits, with the leg's own score. */
static void take_leg(const struct hybrid *h, uint32_t leg, struct hits *out)
{
    const struct hits *own = &h->legs[leg].hits;
    hits_init(out, (struct order){.by = BY_SCORE}, own->count);
    for (uint32_t i = 0; i < own->count; i++) {
        struct hit one = own->v[i];
        for (uint32_t n = 0; n < FUSED_SCORES; n++)
            one.yields[n] = n == 0 || n == 1 + leg ? one.number : (double)NAN;
        hits_add(out, &one);
    }
}

/* Runs the FT.AGGREGATE steps over the fused hits or, with WITHCURSOR, over those of leg h->at
 * alone. */
static void run_steps(struct call *c, struct hybrid *h)
{
    static_assert(FUSED_SCORES == 1 + LEGS, "as fuse() fills the yields");
    struct fused f = {.names = {h->score_as}, .hybrid = h};
    for (uint32_t leg = 0; leg < LEGS; leg++)
        f.names[1 + leg] = h->legs[leg].score_as;
    h->has_cursor ? take_leg(h, h->at, &f.hits) : fuse(h, &f.hits);
    hits_sort(&f.hits);
    size_t most = 32 + (size_t)h->loads_count + h->steps_count + f.hits.count;
    struct command to = {.argv = arena_alloc(&h->arena, most * sizeof *to.argv),
                         .arena = &h->arena};
    add_all(&to,
            (struct bytes[]){BYTES_LIT("FT.AGGREGATE"), h->index, BYTES_LIT("*"),
                             BYTES_LIT(FUSED_KEYS)},
            4);
    add_number(&to, f.hits.count);
    for (uint32_t i = 0; i < f.hits.count; i++)
        add_all(&to, &f.hits.v[i].key, 1);
    add_loads(&to, h, &f);
    add_all(&to, h->steps, h->steps_count);
    add_word(&to, "LIMIT");
    add_number(&to, h->offset);
    add_number(&to, h->has_cursor && !h->has_limit ? FIND_RESULTS_MAX : h->count);
    search__aggregate_fused(c, to.argv, to.argc, &f);
}

/* As in Redis, the reply has a cursor for each leg, and nothing is fused. */
void hybrid_cursor_opened(struct call *c, struct hybrid *h, uint64_t id)
{
    static const char *const names[] = {[WORDS] = "SEARCH", [DENSE] = "VSIM", [SPARSE] = "SPARSE"};
    uint32_t legs = h->legs[SPARSE].field.len > 0 ? LEGS : SPARSE;
    h->legs[h->at++].cursor = id;
    if (h->at < legs) {
        run_steps(c, h);
        return;
    }
    reply_map(c->reply, legs + 1);
    for (uint32_t leg = 0; leg < legs; leg++) {
        reply_status(c->reply, names[leg]);
        reply_i64(c->reply, (int64_t)h->legs[leg].cursor);
    }
    reply_status(c->reply, "warnings");
    reply_array(c->reply, 0);
    hybrid_free(h);
}

/* ---- Running the legs of a hybrid query. */

struct hit hybrid_leg_hit(const struct hybrid *h, uint32_t leg, struct hit one)
{
    double distance = leg == DENSE && h->radius >= 0 ? one.number : one.distance;
    if (leg != WORDS) one.score = 1 - distance;
    one.number = one.score;
    if (leg == DENSE) /* A distance is shown as a similarity from 0 to 1. */
        one.number = h->legs[leg].metric == VECTOR_L2 ? 1 / (1 + distance) : 1 - distance / 2;
    return one;
}

static void note_versions(struct hybrid *h, const struct asking *found)
{
    uint32_t count = found->parts.count;
    if (h->shards == 0 && found->versions != NULL)
        h->versions = memcpy(arena_alloc(&h->arena, count * sizeof *h->versions), found->versions,
                             count * sizeof *h->versions);
    else if (found->versions == NULL || count != h->shards)
        h->versions = NULL;
    h->shards = count;
    for (uint32_t i = 0; h->versions != NULL && i < count; i++)
        h->versions[i].ended = found->versions[i].ended;
}

static void end_leg(struct call *c, void *arg, const struct asking *found)
{
    struct hybrid *h = arg;
    if (found == NULL) {
        hybrid_free(h);
        return;
    }
    struct leg *leg = &h->legs[h->at];
    leg->metric = found->metric;
    leg->question = copy_bytes(found->question, &h->arena);
    note_versions(h, found);
    hits_init(&leg->hits, (struct order){.by = BY_SCORE}, found->hits.count);
    for (uint32_t i = 0; i < found->hits.count; i++) {
        struct hit one = hybrid_leg_hit(h, h->at, found->hits.v[i]);
        hits_add(&leg->hits, &one);
    }
    h->at++;
    hybrid_run(c, h);
}

/* Builds the leg as an FT.SEARCH. Returns NULL after an error reply. */
static struct asking *new_leg(struct call *c, struct hybrid *h, const struct leg *leg)
{
    char window[NUM_I64_TEXT_MAX];
    bool ranged = h->at == DENSE && h->radius >= 0;
    const struct bytes head[] = {
        BYTES_LIT("FT.SEARCH"),
        h->index,
        leg->query,
        BYTES_LIT("LIMIT"),
        BYTES_LIT("0"),
        bytes_view(window, num_format_u64(window, h->window)),
    };
    const struct bytes options[][2] = {
        {BYTES_LIT("FILTER"), leg->filter},
        {BYTES_LIT("SCORER"), h->scorer},
        {BYTES_LIT("TIMEOUT"), h->timeout},
        {BYTES_LIT("SORTBY"), bytes_of(ranged ? RANGE_DISTANCE : "")},
    };
    struct args params = params_with(h->params, leg->vector, &h->arena);
    struct bytes *argv =
        arena_alloc(&h->arena, sizeof head + sizeof options +
                                   (params.count + h->loads_count + 3) * sizeof *argv);
    uint32_t argc = COUNT_OF(head);
    memcpy(argv, head, sizeof head);
    for (uint32_t i = 0; i < COUNT_OF(options); i++) {
        if (options[i][1].len == 0) continue;
        argv[argc++] = options[i][0];
        argv[argc++] = options[i][1];
    }
    if (h->lenient && h->at == WORDS) argv[argc++] = BYTES_LIT("LENIENT");
    bool reads_at_match = h->repeats > 0 && h->steps_count == 0;
    if (reads_at_match) argc += write_return(h, argv + argc);
    memcpy(argv + argc, params.v, params.count * sizeof *argv);
    struct asking *a = asking_new(c, argv, argc + params.count);
    if (a == NULL) return NULL;
    a->reads_at_match = reads_at_match;
    a->find.without_count = true;
    return a;
}

/* On a repeat, asks for more hits than needed, to replace documents that change meanwhile. */
static void ask_for_spares(struct hybrid *h, struct asking *a)
{
    struct leg *leg = &h->legs[h->at];
    uint32_t k = a->query.knn.k;
    leg->asked = leg->wanted = k > 0 && k < h->window ? k : h->window;
    if (h->repeats == 0) return;
    uint64_t more = ((uint64_t)leg->wanted + SPARES_MIN) * (1 + h->repeats);
    char *text = arena_alloc(&a->arena, NUM_I64_TEXT_MAX);
    leg->asked = a->find.count = more < FIND_RESULTS_MAX ? (uint32_t)more : FIND_RESULTS_MAX;
    a->argv[LIMIT_AT] = bytes_view(text, num_format_u64(text, leg->asked));
    if (k > 0) a->query.knn.k = leg->asked;
}

void hybrid_finish(struct call *c, struct hybrid *h)
{
    for (struct leg *leg = h->legs; leg < h->legs + LEGS; leg++)
        if (leg->hits.count > leg->wanted) leg->hits.count = leg->wanted;
    if (h->has_cursor) h->at = WORDS;
    h->steps_count > 0 ? run_steps(c, h) : show(c, h);
}

void hybrid_run_again(struct call *c, struct hybrid *h)
{
    for (uint32_t leg = 0; leg < LEGS; leg++) {
        hits_free(&h->legs[leg].hits);
        h->legs[leg].hits = (struct hits){0};
        h->legs[leg].question = bytes_view(NULL, 0);
    }
    h->at = 0;
    h->repeats++;
    h->shards = 0;
    hybrid_run(c, h);
}

void hybrid_run(struct call *c, struct hybrid *h)
{
    while (h->at < LEGS && (h->legs[h->at].query.data == NULL || h->legs[h->at].weight == 0))
        h->at++;
    if (h->at == LEGS) {
        hybrid_judge(c, h);
        return;
    }
    struct asking *a = new_leg(c, h, &h->legs[h->at]);
    if (a != NULL && h->at == WORDS && a->query.knn.k > 0) {
        reply_error(c->reply, "KNN stands in VSIM, not in SEARCH");
        asking_free(a);
        a = NULL;
    }
    if (a == NULL) {
        hybrid_free(h);
        return;
    }
    ask_for_spares(h, a);
    a->then = end_leg;
    a->arg = h;
    asking_begin(c, a);
}
