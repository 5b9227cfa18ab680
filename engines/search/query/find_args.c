#include "engines/search/query/find.h"
#include "engines/search/query/proximity.h"
#include "engines/search/question.h"
#include "engines/temporal/temporal.h"

#include <ctype.h>
#include <inttypes.h>
#include <math.h>

static bool refuse(struct buf *why, const char *text)
{
    buf_addf(why, "%s", text);
    return false;
}

/* ---- The options FILTER and GEOFILTER, which become query nodes */

/* Parses one bound of a range. A leading `(` excludes the bound, and is removed from the text. */
static bool read_bound(struct bytes *text, double *out, bool *excluded)
{
    *excluded = text->len > 0 && text->data[0] == '(';
    if (*excluded) *text = bytes_view(text->data + 1, text->len - 1);
    return num_parse_double(*text, out);
}

static bool refuse_bound(struct buf *why, const char *which, struct bytes text)
{
    buf_addf(why, "Bad %s range: %.*s", which, (int)text.len, (const char *)text.data);
    return false;
}

static struct node *add_filter(struct find *f, struct arena *arena, enum node_kind kind,
                               struct buf *why)
{
    if (++f->filters_count > QUERY_PARTS_MAX) {
        (void)refuse(why, "Query has too many filters");
        return NULL;
    }
    struct node *n = arena_alloc(arena, sizeof *n);
    *n = (struct node){.kind = kind, .next = f->filters, .weight = 1, .slop = -1};
    f->filters = n;
    return n;
}

/* A field name may have a leading @. */
static bool looks_like_name(struct bytes text)
{
    for (size_t i = 0; i < text.len; i++) {
        uint8_t c = text.data[i];
        if (c < 0x80 && !isalnum(c) && c != '_' && c != '.' && c != '$' &&
            c != (i == 0 ? '@' : '-'))
            return false;
    }
    return true;
}

/* True if FILTER's argument is a query. The other form is the name of a NUMERIC field followed by
 * two bounds. A bare name always begins that form, so that wrong or missing bounds are an error. */
static bool is_query(const struct args *a)
{
    double bound;
    bool excluded;
    if (!args_left(a) || looks_like_name(a->v[a->at])) return false;
    if (a->count - a->at < 2) return true;
    struct bytes next = a->v[a->at + 1];
    return !read_bound(&next, &bound, &excluded) && !excluded;
}

static bool read_filter(struct find *f, struct args *a, struct arena *arena, struct buf *why)
{
    if (is_query(a)) {
        if (f->queries_count == FILTER_QUERIES_MAX) return refuse(why, FIND_TOO_MANY_FILTERS);
        return args_take(a, &f->queries[f->queries_count++]);
    }
    if (a->count - a->at < 3) return refuse(why, "FILTER requires 3 arguments");
    struct node *n = add_filter(f, arena, NODE_RANGE, why);
    if (n == NULL) return false;
    struct bytes *name = arena_alloc(arena, sizeof *name);
    n->fields = (struct args){.v = name, .count = 1};
    if (!args_field(a, name)) return false;
    struct bytes from = a->v[a->at++], to = a->v[a->at++];
    struct range *r = &n->range;
    return (read_bound(&from, &r->min, &r->above_min) || refuse_bound(why, "lower", from)) &&
           (read_bound(&to, &r->max, &r->below_max) || refuse_bound(why, "upper", to));
}

static bool read_geofilter(struct find *f, struct args *a, struct arena *arena, struct buf *why)
{
    double unit;
    if (a->count - a->at < 5) return refuse(why, "GEOFILTER requires 5 arguments");
    struct node *n = add_filter(f, arena, NODE_PLACE, why);
    if (n == NULL) return false;
    n->fields = (struct args){.v = a->v + a->at++, .count = 1};
    const char *wrong = !args_double(a, &n->longitude)  ? "lon"
                        : !args_double(a, &n->latitude) ? "lat"
                        : !args_double(a, &n->radius_m) ? "radius"
                                                        : NULL;
    struct bytes name = a->v[a->at++];
    if (wrong != NULL)
        buf_addf(why, "Bad arguments for <%s>: Could not convert argument to expected type", wrong);
    else if (!query_unit(name, &unit))
        buf_addf(why, "Bad arguments for GEOFILTER: Unknown distance unit %.*s", (int)name.len,
                 (const char *)name.data);
    else
        n->radius_m *= unit;
    return why->len == 0;
}

/* ---- The remaining arguments. */

struct flag {
    const char *word;
    size_t at;
};

static bool read_flag(struct find *f, struct args *a)
{
    static const struct flag flags[] = {
        {"NOCONTENT", offsetof(struct find, no_content)},
        {"WITHSCORES", offsetof(struct find, with_scores)},
        {"WITHSORTKEYS", offsetof(struct find, with_sort_keys)},
        {"WITHPAYLOADS", offsetof(struct find, with_payloads)},
        {"EXPLAINSCORE", offsetof(struct find, explains_score)},
        {"WITHRAWIDS", offsetof(struct find, with_raw_ids)},
        {"VERBATIM", offsetof(struct find, verbatim)},
    };
    for (uint32_t i = 0; i < COUNT_OF(flags); i++)
        if (args_word(a, flags[i].word)) return *(bool *)((char *)f + flags[i].at) = true;
    return false;
}

static bool read_count(struct args *a, uint32_t *out)
{
    struct bytes text;
    uint64_t n;
    if (!args_take(a, &text) || !num_parse_u64(text, &n)) return false;
    *out = n < LIMIT_MAX ? (uint32_t)n : LIMIT_MAX;
    return true;
}

bool find_read_limit(struct args *a, uint32_t *offset, uint32_t *count, struct buf *why)
{
    return (read_count(a, offset) && read_count(a, count)) ||
           refuse(why, "LIMIT needs two numeric arguments");
}

/* True if another field of SORTBY follows, which has an @ or a direction. */
static bool sort_goes_on(const struct args *a)
{
    static const char *const options[] = {"FILTER", "GEOFILTER", "PAYLOAD", "SORTBY"};
    struct args ahead = *a;
    struct bytes name;
    return !args_any_word(&ahead, options, COUNT_OF(options)) && args_take(&ahead, &name) &&
           (bytes_has_prefix(name, BYTES_LIT("@")) || args_next_is(&ahead, "ASC") ||
            args_next_is(&ahead, "DESC"));
}

static bool read_sort(struct find *f, struct args *a, struct buf *why)
{
    if (f->sorts_count > 0)
        return refuse(
            why,
            "Multiple SORTBY steps are not allowed. Name all fields in one: SORTBY a DESC b ASC");
    /* FT.AGGREGATE's form has a count, and then fields that begin with @. */
    struct args rest = *a, listed;
    bool is_counted = args_list(&rest, &listed) && listed.count > 0 &&
                      bytes_has_prefix(listed.v[0], BYTES_LIT("@"));
    struct args *from = is_counted ? &listed : a;
    if (is_counted) *a = rest;
    do {
        if (f->sorts_count == SORT_FIELDS_MAX) return refuse(why, "SORTBY takes at most 8 fields");
        struct sort_field *by = &f->sorts[f->sorts_count++];
        if (!args_field(from, &by->name) || by->name.len == 0)
            return refuse(why, "Bad SORTBY arguments");
        by->descending = args_word(from, "DESC");
        if (!by->descending) (void)args_word(from, "ASC");
    } while (is_counted ? args_left(from) : sort_goes_on(a));
    return !args_next_is(a, "MAX") || refuse(why, "SORTBY MAX is not supported by FT.SEARCH");
}

static bool read_list(struct args *a, struct args *to, struct buf *why, const char *name)
{
    if (args_list(a, to)) return true;
    buf_addf(why, "Bad arguments for %s: Expected an argument, but none provided", name);
    return false;
}

static bool read_keys(struct find *f, struct args *a, struct arena *arena, struct buf *why)
{
    struct args keys;
    if (!read_list(a, &keys, why, "INKEYS")) return false;
    struct node *n = add_filter(f, arena, NODE_KEYS, why);
    if (n != NULL) n->fields = keys;
    return n != NULL;
}

bool find_next_narrows(const struct args *a)
{
    static const char *const words[] = {"INFIELDS", "INKEYS", "INORDER", "NOSTOPWORDS", "SLOP"};
    struct args ahead = *a;
    return args_any_word(&ahead, words, COUNT_OF(words));
}

bool find_read_narrowing(struct find *f, struct args *a, struct arena *arena, struct buf *why)
{
    if (args_word(a, "INFIELDS")) return read_list(a, &f->fields, why, "INFIELDS");
    if (args_word(a, "INKEYS")) return read_keys(f, a, arena, why);
    if (args_word(a, "INORDER")) return f->in_order = true;
    if (args_word(a, "NOSTOPWORDS")) return f->no_stop_words = true;
    (void)args_word(a, "SLOP");
    f->slop = -1;
    return args_word(a, "-1") || args_u32(a, INT32_MAX, (uint32_t *)&f->slop) ||
           refuse(why, "SLOP requires a non negative integer, or -1 for any distance");
}

/* These options do not affect what is found, and are accepted because clients send them. */
static bool read_ignored(struct args *a, struct buf *why)
{
    /* Moon's total is exact by default, and all shards answer or the query fails. */
    static const char *const words[] = {"WITHCOUNT", "ALLSHARDS", "SOMESHARDS", "CONSISTENT",
                                        "INCONSISTENT"};
    struct bytes value;
    if (args_any_word(a, words, COUNT_OF(words))) return true;
    if (args_word(a, "FORMAT")) {
        if (!args_word(a, "STRING")) (void)refuse(why, "FORMAT of hashes can only be STRING");
        return true;
    }
    bool took = args_word(a, "EXPANDER") || args_word(a, "PAYLOAD");
    if (took && !args_take(a, &value)) (void)refuse(why, "Bad arguments: Expected an argument");
    return took;
}

static bool read_scorer(struct find *f, struct args *a, bool has_payload, struct buf *why)
{
    struct bytes name;
    if (!args_take(a, &name)) return refuse(why, "Bad arguments for SCORER: Expected an argument");
    f->by_hamming = has_payload && bytes_is(name, "HAMMING");
    /* With HAMMING, DOCSCORE makes the matcher ignore word scores and skip no document. */
    if (f->by_hamming) name = BYTES_LIT("DOCSCORE");
    if (text_scoring_named(name, &f->scoring)) return true;
    buf_addf(why, "No such scorer %.*s", (int)name.len, (const char *)name.data);
    return false;
}

bool find_read_common(struct find *f, struct args *a, struct buf *why, bool *took)
{
    *took = true;
    if (args_word(a, "VERBATIM")) return f->verbatim = true;
    if (args_word(a, "LENIENT")) return f->lenient = true;
    if (args_word(a, "WITHOUTCOUNT")) return f->without_count = true;
    if (args_word(a, "SCORER")) return read_scorer(f, a, false, why);
    if (args_word(a, "LANGUAGE"))
        return (args_take(a, &f->language) && text_knows_language(f->language)) ||
               refuse(why, "No such language");
    if (args_word(a, "PARAMS"))
        return read_list(a, &f->params, why, "PARAMS") &&
               (f->params.count % 2 == 0 ||
                refuse(why, "Parameters must be specified in PARAM VALUE pairs"));
    if (args_word(a, "DIALECT"))
        return (args_u32(a, 4, &f->dialect) && f->dialect > 0) ||
               refuse(why, !args_left(a) && f->dialect == 0 && bytes_is(a->v[a->at - 1], "DIALECT")
                               ? "Need an argument for DIALECT"
                               : "DIALECT requires a non negative integer >=1 and <= 4");
    if (args_word(a, "TIMEOUT"))
        return args_u32(a, INT32_MAX, &f->timeout_ms) ||
               refuse(why, "TIMEOUT requires a non negative integer");
    *took = read_ignored(a, why);
    return why->len == 0;
}

/* Accepts a depth in the form "2" or "depth:2". */
static bool is_depth(const struct args *a, uint32_t at, uint64_t *out)
{
    struct bytes text = at < a->count ? a->v[at] : BYTES_LIT("");
    if (text.len > 6 && bytes_is(bytes_view(text.data, 6), "depth:"))
        text = bytes_view(text.data + 6, text.len - 6);
    return num_parse_u64(text, out);
}

static bool read_expand(struct find *f, struct args *a, struct buf *why)
{
    uint64_t hops = 0;
    bool ok = args_word(a, "GRAPH");
    if (ok && is_depth(a, a->at + 1, &hops)) f->graph = a->v[a->at++];
    if (!ok || !is_depth(a, a->at, &hops) || hops == 0 || hops > HOPS_MAX)
        return refuse(why, "ERR write EXPAND GRAPH [key] depth, with a depth from 1 to 5");
    a->at++;
    f->expand_hops = (uint32_t)hops;
    return true;
}

static bool read_as_of(struct find *f, struct args *a, struct buf *why)
{
    struct bytes ms;
    f->has_as_of = true;
    return (args_take(a, &ms) && num_parse_i64(ms, &f->as_of_ms) && f->as_of_ms >= 0) ||
           refuse(why, ERR_AS_OF);
}

bool find_read_option(struct find *f, struct args *a, struct arena *arena, struct buf *why)
{
    bool is_show;
    if (!show_read(&f->show, a, arena, why, &is_show)) return false;
    if (is_show || read_flag(f, a)) return true;
    if (args_word(a, "LIMIT")) return f->has_limit = find_read_limit(a, &f->offset, &f->count, why);
    if (args_word(a, "ADDSCORES")) return refuse(why, "ADDSCORES is not supported on FT.SEARCH");
    if (args_word(a, "AS_OF")) return read_as_of(f, a, why);
    if (args_word(a, "EXPAND")) return read_expand(f, a, why);
    if (args_word(a, "SORTBY")) return read_sort(f, a, why);
    if (args_word(a, "FILTER")) return read_filter(f, a, arena, why);
    if (args_word(a, "GEOFILTER")) return read_geofilter(f, a, arena, why);
    if (args_word(a, "PAYLOAD"))
        return args_take(a, &f->payload) || refuse(why, "Bad arguments: Expected an argument");
    if (args_word(a, "SCORER")) return read_scorer(f, a, true, why);
    if (find_next_narrows(a)) return find_read_narrowing(f, a, arena, why);
    if (args_word(a, "RETURN")) {
        f->has_return = true;
        return read_list(a, &f->returns, why, "RETURN");
    }
    if (args_word(a, "SPARSE")) { /* hybrid_args.c parses this option. */
        if (a->count - a->at < 2) return refuse(why, "SPARSE needs @field and a vector");
        a->at += 2;
        return f->has_sparse = true;
    }
    bool took;
    if (!find_read_common(f, a, why, &took)) return false;
    if (took) return true;
    buf_addf(why, "Unknown argument `%.*s` at position %u for <main>", (int)a->v[a->at].len,
             (const char *)a->v[a->at].data, a->at - 2);
    return false;
}

bool find_read(struct find *f, const struct bytes *argv, uint32_t argc, struct arena *arena,
               struct buf *why)
{
    struct args a = {.v = argv, .count = argc, .at = 3};
    *f = (struct find){.index = argv[1],
                       .text = argv[2],
                       .count = 10,
                       .slop = -1,
                       .timeout_ms = (uint32_t)search_settings.timeout_ms};
    while (args_left(&a))
        if (!find_read_option(f, &a, arena, why)) return false;
    if (f->has_as_of && (f->has_sparse || f->expand_hops > 0))
        return refuse(why, "ERR AS_OF cannot be combined with SPARSE or EXPAND GRAPH");
    if (f->explains_score && !f->with_scores)
        return refuse(why, "EXPLAINSCORE must be accompanied with WITHSCORES");
    if (f->explains_score && (f->has_as_of || f->has_sparse || f->expand_hops > 0 || f->by_hamming))
        return refuse(
            why, "ERR EXPLAINSCORE cannot be combined with AS_OF, SPARSE, EXPAND GRAPH or HAMMING");
    if (f->has_return && f->returns.count == 0) f->no_content = true;
    return true;
}

struct bytes *find_copy_args(const struct bytes *argv, uint32_t *argc, struct arena *arena)
{
    struct bytes *copy = copy_args(argv, *argc, arena);
    enum text_scoring scorer = search_settings.default_scorer;
    bool is_dialect_1 = search_settings.default_dialect == 1;
    if ((!is_dialect_1 && scorer == TEXT_BM25STD) || *argc < 3) return copy;
    struct bytes *more = arena_alloc(arena, (*argc + 4) * sizeof *more);
    /* Insert the defaults before the client's own options, which therefore override them. */
    uint32_t at = 3;
    memcpy(more, copy, at * sizeof *more);
    if (is_dialect_1) more[at++] = BYTES_LIT("DIALECT");
    if (is_dialect_1) more[at++] = BYTES_LIT("1");
    if (scorer != TEXT_BM25STD) more[at++] = BYTES_LIT("SCORER");
    if (scorer != TEXT_BM25STD) more[at++] = bytes_of(text_scoring_name(scorer));
    memcpy(more + at, copy + 3, (*argc - 3) * sizeof *more);
    *argc += at - 3;
    return more;
}

bool find_check_limit(uint32_t offset, uint32_t count, int64_t setting, struct buf *why)
{
    if (setting < 0 || (int64_t)offset + count <= setting) return true;
    buf_addf(why, "%s exceeds maximum of %" PRId64, offset > setting ? "OFFSET" : "LIMIT", setting);
    return false;
}

bool find_next_shown(struct args *returns, struct shown *out)
{
    if (!args_field(returns, &out->name)) return false;
    out->as = out->name;
    if (returns->count - returns->at >= 2 && args_word(returns, "AS"))
        return args_take(returns, &out->as);
    return true;
}

struct args params_with(struct args params, struct bytes value, struct arena *arena)
{
    char count[NUM_I64_TEXT_MAX];
    struct bytes *v = arena_alloc(arena, (params.count + 4) * sizeof *v);
    v[0] = BYTES_LIT("PARAMS");
    v[1] = copy_bytes(bytes_view(count, num_format_u64(count, params.count + 2)), arena);
    v[2] = BYTES_LIT(OWN_PARAM);
    v[3] = value;
    for (uint32_t i = 0; i < params.count; i++)
        v[4 + i] = params.v[i];
    return (struct args){.v = v, .count = params.count + 4};
}

/* ---- Adding the options to the query. */

static struct node *wrap(struct arena *arena, struct node *root, struct node *filters)
{
    struct node *all = arena_alloc(arena, sizeof *all);
    *all = (struct node){.kind = NODE_AND, .kids = root, .weight = 1, .slop = -1};
    root->next = filters;
    root->is_narrowed = true;
    return all;
}

static struct args common_names(struct args own, struct args allowed, struct arena *arena)
{
    struct bytes *both = arena_alloc(arena, own.count * sizeof *both);
    uint32_t count = 0;
    for (uint32_t i = 0; i < own.count; i++) {
        uint32_t at = 0;
        while (at < allowed.count && !bytes_equal(allowed.v[at], own.v[i]))
            at++;
        if (at < allowed.count) both[count++] = own.v[i];
    }
    return (struct args){.v = both, .count = count};
}

static struct args without_at_signs(struct args names, struct arena *arena)
{
    struct bytes *plain = arena_alloc(arena, names.count * sizeof *plain);
    uint32_t count = 0;
    while (args_left(&names) && args_field(&names, &plain[count]))
        count++;
    return (struct args){.v = plain, .count = count};
}

/* Applies INFIELDS to all words. A word that names its own fields keeps only those that INFIELDS
 * lists too. */
static void set_fields(struct node *n, struct args allowed, struct arena *arena)
{
    for (; n != NULL; n = n->next) {
        set_fields(n->kids, allowed, arena);
        if (n->kind != NODE_WORD) continue;
        n->written_fields = n->fields;
        n->fields = n->fields.count == 0 ? allowed : common_names(n->fields, allowed, arena);
        n->has_no_fields = n->fields.count == 0;
        n->has_infields = true;
    }
}

static void set_language(struct node *n, struct bytes language)
{
    for (; n != NULL; n = n->next) {
        n->term.language = language;
        set_language(n->kids, language);
    }
}

static void set_exact(struct node *n)
{
    for (; n != NULL; n = n->next) {
        if (n->kind == NODE_WORD && n->term.how == TEXT_WORD) n->term.how = TEXT_EXACT;
        n->term.stems = false;
        set_exact(n->kids);
    }
}

/* A negated word is not stemmed: `-run` does not exclude `running`. */
static void set_exact_in_nots(struct node *n)
{
    for (; n != NULL; n = n->next) {
        if (n->kind == NODE_NOT)
            set_exact(n->kids);
        else
            set_exact_in_nots(n->kids);
    }
}

static void number_words_from(struct node *n, uint32_t first)
{
    for (; n != NULL; n = n->next) {
        n->number = first == WORD_UNCOUNTED || n->number == WORD_UNCOUNTED ? WORD_UNCOUNTED
                                                                           : n->number + first;
        number_words_from(n->kids, first);
    }
}

static enum query_syntax syntax_of(const struct find *f)
{
    return f->dialect == 1 ? QUERY_DIALECT_1 : QUERY_DIALECT_2;
}

static void drop_short_patterns(struct node *n, size_t least)
{
    for (; n != NULL; n = n->next) {
        enum text_how how = n->term.how;
        bool is_word =
            n->kind == NODE_WORD && (how == TEXT_PREFIX || how == TEXT_SUFFIX || how == TEXT_INFIX);
        bool is_tag = n->kind == NODE_TAG && n->how != TAGS_EXACT && n->how != TAGS_WILDCARD;
        if ((is_word && n->term.text.len < least) || (is_tag && n->text.len < least))
            n->kind = NODE_NONE;
        drop_short_patterns(n->kids, least);
    }
}

/* The query of FILTER must match too, and adds nothing to the score. Release 0.3 sees only the last. */
static bool add_filter_query(const struct find *f, uint32_t i, struct query *q, struct arena *arena,
                             struct buf *why)
{
    struct query filter;
    bool is_last = i + 1 == f->queries_count;
    if (!query_read(&filter, f->queries[i], syntax_of(f), f->params, arena, why)) return false;
    if (filter.knn.k > 0) return refuse(why, "KNN stands in the query, not in FILTER");
    proximity_arrange(filter.root, &(struct find){.slop = -1}, arena);
    number_words_from(filter.root, is_last ? q->words : WORD_UNCOUNTED);
    filter.root->weight = 0;
    filter.root->is_narrowed = true;
    if (is_last) q->words += filter.words;
    q->root = wrap(arena, q->root, filter.root);
    return true;
}

bool find_read_query(const struct find *f, struct query *q, struct arena *arena, struct buf *why)
{
    if (!query_read(q, f->text, f->lenient ? QUERY_LENIENT : syntax_of(f), f->params, arena, why))
        return false;
    q->scoring = f->scoring;
    q->keeps_stop_words = f->no_stop_words;
    if (search_settings.min_prefix > 1)
        drop_short_patterns(q->root, (size_t)search_settings.min_prefix);
    if (f->fields.count > 0) set_fields(q->root, without_at_signs(f->fields, arena), arena);
    proximity_arrange(q->root, f, arena);
    for (uint32_t i = 0; i < f->queries_count; i++)
        if (!add_filter_query(f, i, q, arena, why)) return false;
    if (f->language.len > 0) set_language(q->root, f->language);
    if (f->verbatim) set_exact(q->root);
    set_exact_in_nots(q->root);
    if (f->filters != NULL) q->root = wrap(arena, q->root, f->filters);
    return true;
}
