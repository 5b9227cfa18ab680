/* engines/search/query/hybrid_args.c: parses the three syntaxes of a hybrid query: FT.HYBRID,
 * FT.SEARCH … HYBRID, and FT.SEARCH … SPARSE. */
#include <ctype.h>
#include <math.h>

#include "engines/search/query/hybrid.h"

#define RRF_CONSTANT 60.0
#define WINDOW_MIN 20u
#define SEARCH_WINDOW_MIN 60u
#define FILTER_DEPTH_MAX 4u
#define FILTER_LEAVES_MAX 16u

static bool refuse(struct call *c, const char *text)
{
    reply_error(c->reply, text);
    return false;
}

static struct bytes keep(struct hybrid *h, struct buf *text)
{
    struct bytes copy = copy_bytes(buf_bytes(text), &h->arena);
    buf_free(text);
    return copy;
}

static struct hybrid *hybrid_new(const struct call *c, enum spelling spelling, struct args *a)
{
    struct hybrid *h = mem_zalloc(MEM_EXEC, sizeof *h);
    arena_init(&h->arena);
    *a = (struct args){.v = copy_args(c->argv, c->argc, &h->arena), .count = c->argc, .at = 2};
    h->spelling = spelling;
    h->begin_ns = clock_mono_ns(&clock_real);
    h->index = a->v[1];
    h->k = h->count = 10;
    h->constant = RRF_CONSTANT;
    h->radius = -1;
    for (uint32_t leg = 0; leg < LEGS; leg++)
        h->legs[leg].weight = 1;
    return h;
}

/* ---- The vector searches of a hybrid query */

static bool read_field(struct call *c, struct leg *leg, struct args *a)
{
    bool marked = args_left(a) && bytes_has_prefix(a->v[a->at], BYTES_LIT("@"));
    return (marked && args_field(a, &leg->field) && args_take(a, &leg->vector)) ||
           refuse(c, "Expected @field and a vector");
}

/* True if the text is a $parameter. A binary vector may begin with `$` too, but is unlikely to
 * consist only of printable ASCII. */
static bool is_parameter(struct bytes text)
{
    for (size_t i = 0; i < text.len; i++)
        if (text.data[i] <= ' ' || text.data[i] > '~') return false;
    return bytes_has_prefix(text, BYTES_LIT("$"));
}

static bool resolve_vector(struct call *c, const struct hybrid *h, struct leg *leg)
{
    if (!is_parameter(leg->vector)) return true;
    struct bytes name = bytes_view(leg->vector.data + 1, leg->vector.len - 1);
    for (uint32_t i = 0; i + 1 < h->params.count; i += 2)
        if (bytes_equal(h->params.v[i], name)) {
            leg->vector = h->params.v[i + 1];
            return true;
        }
    reply_errorf(c->reply, "No such parameter `%.*s`", (int)name.len, (const char *)name.data);
    return false;
}

/* Builds the query of a vector leg: the nearest of the documents that match `among`. */
static struct bytes vector_query(struct hybrid *h, uint32_t leg, struct bytes among)
{
    bool ranged = leg == DENSE && h->radius >= 0;
    struct buf text;
    buf_init(&text, MEM_EXEC);
    if (!ranged) {
        buf_add_bytes(&text, among);
        buf_addf(&text, "=>[KNN %u ", leg == DENSE ? h->k : h->window);
    }
    buf_add_byte(&text, '@');
    query_escape(h->legs[leg].field, &text);
    if (ranged)
        buf_addf(&text, ":[VECTOR_RANGE %.17g $%s]=>{$yield_distance_as: %s}", h->radius, OWN_PARAM,
                 RANGE_DISTANCE);
    else if (h->ef > 0)
        buf_addf(&text, " $%s EF_RUNTIME %u]", OWN_PARAM, h->ef);
    else
        buf_addf(&text, " $%s]", OWN_PARAM);
    return keep(h, &text);
}

/* A leg joins its filters into one text. Each must be a query by itself, or a stray parenthesis in one
 * could undo the others. */
static bool check_filters(struct call *c, struct hybrid *h)
{
    struct buf why = {.tag = MEM_EXEC};
    struct query query;
    bool ok = true;
    for (uint32_t i = 0; ok && h->filters_count > 1 && i < h->filters_count; i++)
        ok = query_read(&query, h->filters[i], QUERY_DIALECT_2, h->params, &h->arena, &why);
    if (!ok) reply_errorf(c->reply, "%.*s", (int)why.len, (const char *)why.data);
    buf_free(&why);
    return ok;
}

/* Takes ownership of h. If `ok` is false, an error has been sent. */
static void begin(struct call *c, struct hybrid *h, struct bytes among, bool ok)
{
    ok = ok && check_filters(c, h);
    for (uint32_t leg = DENSE; leg < LEGS && ok; leg++) {
        if (h->legs[leg].field.len == 0) continue;
        ok = resolve_vector(c, h, &h->legs[leg]);
        h->legs[leg].query = vector_query(h, leg, among);
    }
    if (ok)
        hybrid_run(c, h);
    else
        hybrid_free(h);
}

/* ---- Options that all three syntaxes share */

static bool read_value(struct call *c, struct args *a, struct bytes *out)
{
    struct bytes name = a->v[a->at - 1];
    if (args_take(a, out)) return true;
    reply_errorf(c->reply, "Bad arguments for %.*s: Expected an argument", (int)name.len,
                 (const char *)name.data);
    return false;
}

static bool read_weight(struct args *a, struct leg *leg)
{
    return args_double(a, &leg->weight) && isfinite(leg->weight) && leg->weight >= 0;
}

static bool read_combine(struct call *c, struct hybrid *h, struct args *a)
{
    struct args o;
    h->is_combined = true;
    h->linear = args_next_is(a, "LINEAR");
    if (!args_word(a, "LINEAR") && !args_word(a, "RRF"))
        return refuse(c, "Unknown method of COMBINE: there are RRF and LINEAR");
    if (!args_list(a, &o)) return refuse(c, "Bad arguments for COMBINE: Expected an argument");
    for (uint32_t leg = 0; leg < LEGS && h->linear; leg++)
        h->legs[leg].weight = 0.5;
    while (args_left(&o)) {
        bool ok = args_word(&o, "CONSTANT") ? args_double(&o, &h->constant) && h->constant >= 0
                  : args_word(&o, "WINDOW") ? args_u32(&o, FIND_RESULTS_MAX, &h->window)
                  : args_word(&o, "ALPHA")  ? read_weight(&o, &h->legs[WORDS])
                  : args_word(&o, "BETA")   ? read_weight(&o, &h->legs[DENSE])
                  : args_word(&o, "GAMMA")
                      ? read_weight(&o, &h->legs[SPARSE])
                      : args_word(&o, "YIELD_SCORE_AS") && args_take(&o, &h->score_as);
        if (!ok) return refuse(c, "Bad arguments for COMBINE: Unknown or wrong option");
    }
    return !args_word(a, "YIELD_SCORE_AS") || read_value(c, a, &h->score_as);
}

/* Adds a condition to the rankings from `first` on. It is wrapped in parentheses, so that FT.SEARCH reads
 * even a bare word as a query. */
static bool add_filter(struct call *c, struct hybrid *h, uint32_t first, struct bytes query)
{
    if (h->filters_count == FILTER_QUERIES_MAX) return refuse(c, FIND_TOO_MANY_FILTERS);
    h->filters[h->filters_count++] = query;
    for (uint32_t leg = first; leg < LEGS; leg++) {
        struct buf text = {.tag = MEM_EXEC};
        buf_add_bytes(&text, h->legs[leg].filter);
        buf_add_byte(&text, '(');
        buf_add_bytes(&text, query);
        buf_add_byte(&text, ')');
        h->legs[leg].filter = keep(h, &text);
    }
    return true;
}

static bool read_query_filter(struct call *c, struct hybrid *h, struct args *a, uint32_t first)
{
    struct bytes query;
    struct args counted;
    /* In the counted form, the query comes first, and the hints after it are ignored. */
    if (h->spelling == AS_HYBRID && args_list(a, &counted))
        query = counted.count > 0 ? counted.v[0] : BYTES_LIT("*");
    else if (!read_value(c, a, &query))
        return false;
    return add_filter(c, h, first, query);
}

/* Each LOAD adds to those before it. */
static bool read_loads(struct call *c, struct hybrid *h, struct args *a)
{
    struct args more;
    if (args_word(a, "*")) return h->loads_all = true;
    if (!args_list(a, &more)) return refuse(c, "Bad arguments for LOAD: Expected an argument");
    if (h->loads == NULL) h->loads = arena_alloc(&h->arena, a->count * sizeof *h->loads);
    while (args_take(&more, &h->loads[h->loads_count]))
        h->loads_count++;
    h->loads_all = false;
    return true;
}

static bool read_option(struct call *c, struct hybrid *h, struct args *a)
{
    struct bytes ignored;
    struct leg *last = &h->legs[h->legs[SPARSE].field.len > 0 ? SPARSE : DENSE];
    if (args_word(a, "SPARSE")) return read_field(c, &h->legs[SPARSE], a);
    if (args_word(a, "YIELD_SCORE_AS")) return read_value(c, a, &last->score_as);
    if (args_word(a, "FILTER")) return read_query_filter(c, h, a, WORDS);
    if (args_word(a, "COMBINE")) return read_combine(c, h, a);
    if (args_word(a, "LOAD") || args_word(a, "RETURN")) return read_loads(c, h, a);
    if (args_word(a, "NOCONTENT")) return h->no_content = true;
    if (args_word(a, "LENIENT")) return h->lenient = true;
    if (args_word(a, "WITHCOUNT") || args_word(a, "WITHOUTCOUNT")) return true;
    if (args_word(a, "TIMEOUT")) return read_value(c, a, &h->timeout);
    if (args_word(a, "DIALECT") || args_word(a, "POLICY") || args_word(a, "BATCH_SIZE"))
        return read_value(c, a, &ignored);
    h->has_limit |= args_next_is(a, "LIMIT");
    if (args_word(a, "LIMIT"))
        return (args_u32(a, FIND_RESULTS_MAX, &h->offset) &&
                args_u32(a, FIND_RESULTS_MAX, &h->count)) ||
               refuse(c, "LIMIT needs two numeric arguments");
    if (args_word(a, "PARAMS"))
        return (args_list(a, &h->params) && h->params.count % 2 == 0) ||
               refuse(c, "Parameters must be specified in PARAM VALUE pairs");
    if (args_word(a, "AS_OF")) return refuse(c, FIND_NO_AS_OF);
    reply_errorf(c->reply, "Unknown argument `%.*s`", (int)a->v[a->at].len,
                 (const char *)a->v[a->at].data);
    return false;
}

/* ---- FT.HYBRID */

static bool read_vector_options(struct call *c, struct hybrid *h, struct args *a)
{
    struct args o;
    bool range = args_next_is(a, "RANGE");
    if (!args_word(a, "KNN") && !args_word(a, "RANGE")) return true;
    if (!args_list(a, &o)) return refuse(c, "Bad arguments for VSIM: Expected an argument");
    while (args_left(&o)) {
        struct bytes ignored;
        bool ok = args_word(&o, "K")            ? args_u32(&o, FIND_RESULTS_MAX, &h->k) && h->k > 0
                  : args_word(&o, "EF_RUNTIME") ? args_u32(&o, UINT16_MAX, &h->ef)
                  : args_word(&o, "RADIUS")     ? args_double(&o, &h->radius) && h->radius >= 0
                  : args_word(&o, "EPSILON") || args_word(&o, "SHARD_K_RATIO")
                      ? args_take(&o, &ignored)
                      : args_word(&o, "YIELD_SCORE_AS") && args_take(&o, &h->legs[DENSE].score_as);
        if (!ok) return refuse(c, "Bad arguments for VSIM: Unknown or wrong option");
    }
    return !range || h->radius >= 0 || refuse(c, "Missing required argument RADIUS");
}

/* True if the next FILTER is an aggregation step. Before COMBINE and the steps, FILTER is a query.
 * After them it is an expression, unless it has the query syntax
 * `@field:`. */
static bool is_filter_step(const struct hybrid *h, const struct args *a)
{
    if (!args_next_is(a, "FILTER") || a->at + 1 == a->count) return false;
    struct bytes text = a->v[a->at + 1];
    const uint8_t *at = text.len > 0 ? memchr(text.data, '@', text.len) : NULL,
                  *end = text.data + text.len;
    if (h->steps_count > 0 || at == NULL) return h->steps_count > 0;
    while (++at < end && (isalnum(*at) || *at == '_' || *at == '|' || *at >= 0x80))
        continue;
    return (h->is_combined || h->loads != NULL || h->loads_all) && (at == end || *at != ':');
}

/* Copies one step of FT.AGGREGATE, which parses it later. Returns false if none begins here. */
static bool take_step(struct hybrid *h, struct args *a)
{
    static const struct {
        const char *word;
        uint32_t values;
        bool has_list, begins;
    } words[] = {{"SORTBY", 0, true, true},   {"GROUPBY", 0, true, true},
                 {"APPLY", 1, false, true},   {"WITHCURSOR", 0, false, true},
                 {"FILTER", 1, false, false}, {"REDUCE", 1, true, false},
                 {"AS", 1, false, false},     {"MAX", 1, false, false},
                 {"COUNT", 1, false, false},  {"MAXIDLE", 1, false, false}};
    uint32_t from = a->at, i = 0;
    struct args list;
    while (i < COUNT_OF(words) && !args_next_is(a, words[i].word))
        i++;
    if (i == COUNT_OF(words) || (!words[i].begins && h->steps_count == 0 && !is_filter_step(h, a)))
        return false;
    h->has_cursor |= args_next_is(a, "WITHCURSOR");
    a->at = a->at + 1 + words[i].values < a->count ? a->at + 1 + words[i].values : a->count;
    if (words[i].has_list && args_list(a, &list) && list.count == 0 && i == 0)
        return true; /* NOSORT needs no step. */
    if (h->steps == NULL) h->steps = arena_alloc(&h->arena, a->count * sizeof *h->steps);
    while (from < a->at)
        h->steps[h->steps_count++] = a->v[from++];
    return true;
}

/* Reads the options that Redis has in its VSIM clause, whose FILTER restricts the vectors alone. */
static bool read_vsim_clause(struct call *c, struct hybrid *h, struct args *a)
{
    for (bool ok = true; ok;)
        if (args_word(a, "FILTER"))
            ok = read_query_filter(c, h, a, DENSE);
        else if (args_next_is(a, "YIELD_SCORE_AS") || args_next_is(a, "POLICY") ||
                 args_next_is(a, "BATCH_SIZE"))
            ok = read_option(c, h, a);
        else
            return true;
    return false;
}

void search__run_hybrid(struct call *c)
{
    struct args a;
    struct hybrid *h = hybrid_new(c, AS_HYBRID, &a);
    h->score_as = BYTES_LIT("__score");
    bool ok = (args_word(&a, "SEARCH") && args_take(&a, &h->legs[WORDS].query)) ||
              refuse(c, "Missing mandatory parameter: SEARCH");
    while (ok && !args_word(&a, "VSIM"))
        ok = args_word(&a, "SCORER")           ? read_value(c, &a, &h->scorer)
             : args_word(&a, "YIELD_SCORE_AS") ? read_value(c, &a, &h->legs[WORDS].score_as)
                                               : refuse(c, "Missing mandatory parameter: VSIM");
    ok = ok && read_field(c, &h->legs[DENSE], &a) && read_vector_options(c, h, &a) &&
         read_vsim_clause(c, h, &a);
    while (ok && args_left(&a))
        ok = args_word(&a, "NOSORT") || take_step(h, &a) || read_option(c, h, &a);
    /* Redis has neither option, so its meaning of FILTER does not bind such a query. */
    if (h->lenient || h->legs[SPARSE].field.len > 0) h->legs[WORDS].filter = h->legs[DENSE].filter;
    if (h->window == 0) h->window = h->k > WINDOW_MIN ? h->k : WINDOW_MIN;
    begin(c, h, BYTES_LIT("*"), ok);
}

/* ---- FT.SEARCH index words HYBRID VECTOR @field $vector FUSION RRF … */

/* Translates "TAG @f v" or "NUMERIC @f min max" into a query. */
static bool read_leaf(struct args *a, struct buf *out)
{
    struct bytes field, tag;
    double min, max;
    bool is_tag = args_word(a, "TAG");
    if ((!is_tag && !args_word(a, "NUMERIC")) || !args_field(a, &field)) return false;
    buf_add_byte(out, '@');
    query_escape(field, out);
    if (!is_tag) {
        if (!args_double(a, &min) || !args_double(a, &max)) return false;
        buf_addf(out, ":[%.17g %.17g]", min, max);
        return true;
    }
    if (!args_take(a, &tag)) return false;
    bool is_prefix = tag.len > 0 && tag.data[tag.len - 1] == '*';
    buf_addf(out, ":{");
    query_escape(bytes_view(tag.data, tag.len - is_prefix), out);
    buf_addf(out, is_prefix ? "*}" : "}");
    return true;
}

/* Translates a leaf, "AND n e …" or "OR n e …" into a query. */
static bool read_filter(struct args *a, struct buf *out, uint32_t depth, uint32_t *leaves)
{
    uint32_t count;
    bool any = args_word(a, "OR");
    if (!any && !args_word(a, "AND")) return ++*leaves <= FILTER_LEAVES_MAX && read_leaf(a, out);
    if (depth == FILTER_DEPTH_MAX || !args_u32(a, FILTER_LEAVES_MAX, &count) || count == 0)
        return false;
    buf_add_byte(out, '(');
    for (uint32_t i = 0; i < count; i++) {
        if (i > 0) buf_add_byte(out, any ? '|' : ' ');
        if (!read_filter(a, out, depth + 1, leaves)) return false;
    }
    buf_add_byte(out, ')');
    return true;
}

/* True if FILTER is followed by the prefix form, which released programs use, and not by a query. */
static bool has_prefix_filter(const struct args *a)
{
    static const char *const words[] = {"TAG", "NUMERIC", "AND", "OR"};
    struct args ahead = *a;
    return args_word(&ahead, "FILTER") && args_any_word(&ahead, words, COUNT_OF(words));
}

static bool read_weights(struct call *c, struct hybrid *h, struct args *a)
{
    for (uint32_t leg = 0; leg < LEGS; leg++) {
        uint32_t at = a->at;
        if (read_weight(a, &h->legs[leg])) continue;
        return refuse(c, a->at == at ? "ERR WEIGHTS requires exactly 3 floats"
                                     : "ERR hybrid weights must be finite and non-negative");
    }
    return true;
}

static bool read_search_option(struct call *c, struct hybrid *h, struct args *a)
{
    uint32_t leaves = 0;
    struct bytes mode = {0};
    if (args_word(a, "WEIGHTS")) return read_weights(c, h, a);
    if (args_word(a, "K_PER_STREAM"))
        return (args_u32(a, FIND_RESULTS_MAX, &h->window) && h->window > 0) ||
               refuse(c, "ERR K_PER_STREAM needs a number");
    if (args_word(a, "FUSION")) {
        if (args_word(a, "RRF")) return true;
        if (!args_take(a, &mode)) return refuse(c, "ERR HYBRID requires FUSION RRF");
        reply_errorf(c->reply, "ERR unknown FUSION mode: %.*s", (int)mode.len,
                     (const char *)mode.data);
        return false;
    }
    if (has_prefix_filter(a) && args_word(a, "FILTER")) {
        struct buf text = {.tag = MEM_EXEC};
        bool ok = read_filter(a, &text, 0, &leaves);
        struct bytes query = keep(h, &text);
        return ok ? add_filter(c, h, WORDS, query)
                  : refuse(c, "ERR FILTER too complex or malformed: write it as a query, such as "
                              "\"@owner:{ann}\"");
    }
    return read_option(c, h, a);
}

void search__run_mixed_find(struct call *c)
{
    struct args a;
    struct hybrid *h = hybrid_new(c, AS_SEARCH_HYBRID, &a);
    h->score_as = BYTES_LIT("__rrf_score");
    h->legs[WORDS].query = a.v[2];
    a.at = 4;
    bool ok = args_word(&a, "VECTOR") ? read_field(c, &h->legs[DENSE], &a)
                                      : refuse(c, "ERR HYBRID requires VECTOR @field $blob");
    while (ok && args_left(&a))
        ok = read_search_option(c, h, &a);
    uint32_t wide = (h->legs[WORDS].filter.len > 0 ? 5 : 3) * (h->offset + h->count);
    if (wide > FIND_RESULTS_MAX) wide = FIND_RESULTS_MAX;
    if (h->window == 0) h->window = wide > SEARCH_WINDOW_MIN ? wide : SEARCH_WINDOW_MIN;
    h->k = h->window;
    begin(c, h, BYTES_LIT("*"), ok);
}

/* ---- FT.SEARCH index "filter[=>[KNN …]]" SPARSE @field $vector … */

void search__sparse_find(struct call *c, const struct asking *read)
{
    struct args a;
    struct hybrid *h = hybrid_new(c, AS_SEARCH_SPARSE, &a);
    struct bytes query = a.v[a.at++];
    uint32_t k = read->query.knn.k;
    bool ok = true;
    h->score_as = BYTES_LIT(ANY_SCORE);
    h->loads_all = true;
    if (k > 0) {
        h->legs[DENSE].query = query;
        h->k = h->count = k;
    }
    while (ok && args_left(&a))
        ok = read_option(c, h, &a);
    if (k == 0 && h->offset + h->count > h->k) h->k = h->offset + h->count;
    if (h->window == 0) h->window = h->k;
    begin(c, h, bytes_view(query.data, read->query.knn_at), ok);
}
