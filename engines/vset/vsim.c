/* VSIM and VLINKS: commands that reply elements with their similarity. */
#include "engines/search/query/trace.h"
#include "engines/vset/commands.h"
#include "engines/vset/similar.h"

#define DEFAULT_COUNT 10
#define QUOTED_BYTES_MAX 200u

struct vsim {
    struct vset_query query;
    double epsilon; /* scores below 1 - epsilon are left out */
    bool with_scores, with_attributes, traces;
};

static double score_of(uint64_t key)
{
    return 1 - (double)near_distance(key) / 2;
}

/* keys: of vset_similar(). */
static void reply_elements(struct exec *x, const struct vset *s, const struct vsim *v,
                           const uint64_t *keys, uint32_t count)
{
    uint32_t extras = (uint32_t)v->with_scores + v->with_attributes;
    bool as_map = x->reply->proto == 3 && extras > 0;
    if (as_map)
        reply_map(x->reply, count);
    else
        reply_array(x->reply, (int64_t)count * (1 + extras));
    for (uint32_t i = 0; i < count; i++) {
        const struct vset_element *e = vset_at(s, (uint32_t)keys[i]);
        reply_bulk(x->reply, vset_name(e));
        if (as_map && extras == 2) reply_array(x->reply, 2);
        if (v->with_scores) reply_double(x->reply, score_of(keys[i]));
        if (v->with_attributes) vset__reply_attributes(x, e);
    }
}

/* ---- VSIM */

static bool parse_target(struct exec *x, const struct vset *s, uint32_t *at, struct embedding *out)
{
    struct vset_numbers numbers;
    if (bytes_is(x->argv[*at], "ELE")) {
        const struct vset_element *e = vset_find(s, x->argv[*at + 1]);
        if (e == NULL) return vset__refuse(x, "ERR element not found in set");
        *out = e->vector;
        *at += 2;
        return true;
    }
    if (!vset__arg_vector(x, at, &numbers)) return false;
    /* A set with a projection also takes a vector that is projected already. */
    uint32_t input_dim = s->shape.input_dim;
    bool project = input_dim != 0 && (numbers.count == input_dim || numbers.count != s->shape.dim);
    return vset__embed(x, &s->shape, numbers, project, out);
}

static bool parse_filter(struct exec *x, struct bytes text, struct vset_filter **out)
{
    struct bytes rest;
    if (text.len > VSET_FILTER_BYTES_MAX) {
        reply_errorf(x->reply, "ERR a FILTER expression may have at most %u bytes",
                     VSET_FILTER_BYTES_MAX);
        return false;
    }
    *out = vset_filter_compile(text, x->scratch, &rest);
    if (*out != NULL) return true;
    reply_errorf(x->reply, "ERR syntax error in FILTER expression near: %.*s",
                 (int)(rest.len < QUOTED_BYTES_MAX ? rest.len : QUOTED_BYTES_MAX),
                 (const char *)rest.data);
    return false;
}

static bool parse_options(struct exec *x, uint32_t first, struct vsim *v)
{
    struct vset_query *q = &v->query;
    bool ok = true;
    for (uint32_t i = first; ok && i < x->argc; i++) {
        struct bytes word = x->argv[i];
        bool more = i + 1 < x->argc;
        if (bytes_is(word, "WITHSCORES"))
            v->with_scores = true;
        else if (bytes_is(word, "WITHATTRIBS"))
            v->with_attributes = true;
        else if (bytes_is(word, "TRACE"))
            v->traces = true;
        else if (bytes_is(word, "TRUTH"))
            q->exact = true;
        else if (more && bytes_is(word, "COUNT"))
            ok = exec_arg_range(x, ++i, 1, INT64_MAX, "ERR invalid COUNT", &q->count);
        else if (more && bytes_is(word, "EF"))
            ok = exec_arg_range(x, ++i, 1, VSET_EF_MAX, "ERR invalid EF", &q->ef);
        else if (more && bytes_is(word, "FILTER-EF"))
            ok = exec_arg_range(x, ++i, 1, INT64_MAX, "ERR invalid FILTER-EF", &q->filter_ef);
        else if (more && bytes_is(word, "FILTER"))
            ok = parse_filter(x, x->argv[++i], &q->filter);
        else if (more && bytes_is(word, "EPSILON"))
            ok = (num_parse_double(x->argv[++i], &v->epsilon) && v->epsilon > 0) ||
                 vset__refuse(x, "ERR invalid EPSILON");
        else if (!bytes_is(word, "NOTHREAD")) /* it runs on the shard's thread anyway */
            ok = vset__refuse(x, "ERR syntax error in VSIM command");
    }
    return ok;
}

static struct bytes name_at(const void *set, uint32_t number)
{
    const struct vset_element *e = vset_at(set, number);
    return e != NULL ? vset_name(e) : bytes_view(NULL, 0);
}

static void reply_trace(struct exec *x, struct vset *s, const struct vset_query *q)
{
    if (q->filter != NULL || q->exact || q->ef > TRACE_EF_MAX) {
        reply_errorf(x->reply, "ERR TRACE takes neither FILTER nor TRUTH, and an EF up to %u",
                     TRACE_EF_MAX);
        return;
    }
    struct vector_trace trace = {.vectors = s->names.count, .m = s->shape.m};
    struct buf room = {.tag = MEM_ENGINE};
    uint32_t ef = q->ef > 0 ? (uint32_t)q->ef : TRACE_EF_PRESET;
    if (s->index == NULL ||
        vectors_trace(s->index, vset_index_blob(s, &q->vector, &room), ef, &trace) == RC_OK)
        trace_reply(x->reply, &trace, name_at, s);
    else
        reply_error(x->reply, "ERR the vector holds something that is no number");
    buf_free(&room);
}

void vset__run_vsim(struct exec *x)
{
    struct vsim v = {.query.count = DEFAULT_COUNT, .epsilon = 1};
    struct vset *s;
    struct nearest best;
    uint32_t at = 2;
    if (!vset__read(x, &s)) return;
    if (s == NULL) {
        reply_array(x->reply, 0);
        return;
    }
    if (!parse_target(x, s, &at, &v.query.vector) || !parse_options(x, at, &v)) return;
    if (v.traces) {
        reply_trace(x, s, &v.query);
        return;
    }
    vset_similar(s, &v.query, &best);
    while (best.count > 0 && score_of(best.items[best.count - 1]) < 1 - v.epsilon)
        best.count--;
    reply_elements(x, s, &v, best.items, best.count);
    nearest_free(&best);
}

/* ---- VLINKS */

static void reply_level(struct exec *x, const struct vset *s, const struct vsim *v,
                        const struct vset_element *e, uint32_t level)
{
    uint32_t *numbers = arena_alloc(x->scratch, sizeof *numbers * 2 * s->shape.m);
    uint64_t *keys = arena_alloc(x->scratch, sizeof *keys * 2 * s->shape.m);
    uint32_t count = vectors_links(s->index, e->number, level, numbers);
    for (uint32_t i = 0; i < count; i++) {
        const struct embedding *other = &vset_at(s, numbers[i])->vector;
        keys[i] = near_key(embedding_distance(&s->shape, &e->vector, other), numbers[i]);
    }
    reply_elements(x, s, v, keys, count);
}

/* An element outside of the graph has no links: its nearest neighbours stand for them. */
static void reply_neighbours(struct exec *x, struct vset *s, const struct vsim *v,
                             const struct vset_element *e)
{
    const struct vset_query q = {.vector = e->vector, .count = s->shape.m + 1};
    struct nearest best;
    uint32_t count = 0;
    vset_similar(s, &q, &best);
    for (uint32_t i = 0; i < best.count; i++)
        if ((uint32_t)best.items[i] != e->number) best.items[count++] = best.items[i];
    reply_elements(x, s, v, best.items, count);
    nearest_free(&best);
}

void vset__run_vlinks(struct exec *x)
{
    const struct vsim v = {.with_scores = x->argc == 4 && bytes_is(x->argv[3], "WITHSCORES")};
    struct vset *s;
    if (x->argc > 3 && !v.with_scores) {
        exec_reply_arity(x);
        return;
    }
    if (!vset__read(x, &s)) return;
    const struct vset_element *e = vset_find(s, x->argv[2]);
    if (e == NULL) {
        reply_null(x->reply);
        return;
    }
    uint32_t levels = s->index != NULL ? vectors_levels(s->index, e->number) : 0;
    reply_array(x->reply, levels > 0 ? levels : 1);
    if (levels == 0) reply_neighbours(x, s, &v, e);
    for (uint32_t level = levels; level > 0; level--)
        reply_level(x, s, &v, e, level - 1);
}
