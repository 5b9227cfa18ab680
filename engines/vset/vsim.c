/* VSIM and VLINKS: commands that reply with elements and their similarity.
 *
 * A slow VSIM becomes a job (shard/exec/job.h) and continues in slices. So does any VSIM while
 * others are queued on its shard, and another thread may then walk the graph for it. A job restarts
 * if its key is replaced by another set, or if one of its result elements has changed. */
#include "engines/paced/shared_job.h"
#include "engines/search/query/trace.h"
#include "engines/vset/commands.h"
#include "engines/vset/similar.h"
#include "shard/base/arena_steps.h"
#include "shard/exec/job.h"

#define DEFAULT_COUNT 10
#define QUOTED_BYTES_MAX 200u
#define FIRST_RUN_US 1000u
#define RESCORING_US 200u
/* The last attempt of a search runs without yielding, so the set cannot change during it. */
#define ATTEMPTS_MAX 4u

struct vsim {
    struct vset_query query;
    double epsilon; /* Scores below 1 - epsilon are left out. */
    bool with_scores, with_attributes, traces;
    struct arena *arena; /* For the query's vector and filter. */
};

struct vsim_job {
    struct exec_job deferred; /* It must be the first field. */
    struct shared_job shared;
    struct vset_reader reader;
    struct arena arena;
    struct vsim vsim;
    struct vset_search search; /* search.set is NULL until the search has begun. */
    uint32_t attempts;
};

static struct bytes keep(struct arena *arena, struct bytes text)
{
    uint8_t *copy = arena_alloc(arena, text.len + 1);
    if (text.len > 0) memcpy(copy, text.data, text.len);
    return bytes_view(copy, text.len);
}

static double score_of(uint64_t key)
{
    return 1 - (double)near_distance(key) / 2;
}

/* `keys` holds near_key(distance, element number) values, as in vset_search.best. */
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
        if (e == NULL) return exec_refuse(x, "ERR element not found in set");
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

static bool parse_filter(struct exec *x, struct bytes text, struct vsim *v)
{
    struct bytes rest;
    if (text.len > VSET_FILTER_BYTES_MAX) {
        reply_errorf(x->reply, "ERR a FILTER expression may have at most %u bytes",
                     VSET_FILTER_BYTES_MAX);
        return false;
    }
    v->query.filter = vset_filter_compile(keep(v->arena, text), v->arena, &rest);
    if (v->query.filter != NULL) return true;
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
            ok = parse_filter(x, x->argv[++i], v);
        else if (more && bytes_is(word, "EPSILON"))
            ok = (num_parse_double(x->argv[++i], &v->epsilon) && v->epsilon > 0) ||
                 exec_refuse(x, "ERR invalid EPSILON");
        /* NOTHREAD is accepted and ignored, because it cannot change the reply. */
        else if (!bytes_is(word, "NOTHREAD"))
            ok = exec_refuse(x, "ERR syntax error in VSIM command");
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
    struct buf room = {.tag = MEM_EXEC};
    uint32_t ef = q->ef > 0 ? (uint32_t)q->ef : TRACE_EF_PRESET;
    if (s->index == NULL ||
        vectors_trace(s->index, vset_index_blob(s, &q->vector, &room), ef, &trace) == RC_OK)
        trace_reply(x->reply, &trace, name_at, s);
    else
        reply_error(x->reply, "ERR the vector holds something that is no number");
    buf_free(&room);
}

/* ---- VSIM as a job */

static void end_attempt(struct vsim_job *j)
{
    shared_job_cancel(&j->shared);
    vset_search_end(&j->search);
    arena_free(&j->arena);
    arena_init(&j->arena);
    if (j->reader.link == NULL) return;
    *j->reader.link = j->reader.next;
    if (j->reader.next != NULL) j->reader.next->link = j->reader.link;
    j->reader.link = NULL;
}

static void release(struct exec_job *deferred)
{
    end_attempt((struct vsim_job *)deferred);
    mem_free(MEM_EXEC, deferred, sizeof(struct vsim_job));
}

static void on_set_freed(struct vset_reader *r)
{
    struct vsim_job *j = container_of(r, struct vsim_job, reader);
    end_attempt(j);
    exec_job_wake(&j->deferred);
}

static bool walk_anywhere(struct shared_job *e, uint32_t budget_us)
{
    return vector_plan_step_detached(container_of(e, struct vsim_job, shared)->search.plan,
                                     budget_us);
}

static bool search_at_home(struct shared_job *e, uint32_t budget_us)
{
    return vset_search_step(&container_of(e, struct vsim_job, shared)->search, budget_us);
}

static void on_shared_job_done(struct shared_job *e)
{
    exec_job_wake(&container_of(e, struct vsim_job, shared)->deferred);
}

static void defer(struct exec *x, struct vsim_job *j, bool walks)
{
    struct vset *s = j->search.set;
    if (j->reader.link == NULL) {
        j->reader = (struct vset_reader){s->readers, &s->readers, on_set_freed};
        if (s->readers != NULL) s->readers->link = &j->reader.next;
        s->readers = &j->reader;
    }
    j->shared = (struct shared_job){.step = walks ? walk_anywhere : search_at_home,
                                    .done = on_shared_job_done};
    shared_job_begin(x->shard, &j->deferred, &j->shared, walks);
    exec_defer(x, &j->deferred);
}

#define FILTER_BYTES 1024u /* What a short filter takes in the job's arena. */

/* Starts one attempt of the search. Returns false if it has already replied instead. */
static bool begin_attempt(struct exec *x, struct vsim_job *j, struct vset *s)
{
    struct vsim *v = &j->vsim;
    struct embedding *vector = &v->query.vector;
    uint32_t at = 2;
    end_attempt(j);
    if (s != NULL) arena_begin_small(&j->arena, embedding_bytes(&s->shape) + FILTER_BYTES);
    *v = (struct vsim){.query.count = DEFAULT_COUNT, .epsilon = 1, .arena = &j->arena};
    if (s != NULL && (!parse_target(x, s, &at, vector) || !parse_options(x, at, v))) return false;
    if (s == NULL || v->traces) {
        if (exec_take_reply(x)) s == NULL ? reply_array(x->reply, 0) : reply_trace(x, s, &v->query);
        return false;
    }
    vector->data = keep(&j->arena, bytes_view(vector->data, embedding_bytes(&s->shape))).data;
    vset_search_begin(&j->search, s, &v->query);
    j->attempts++;
    return true;
}

/* Returns false if the job is deferred. */
static bool search_some(struct exec *x, struct vsim_job *j, bool begins)
{
    bool may_defer = exec_may_defer(x) && j->attempts < ATTEMPTS_MAX;
    bool walks = begins && j->search.stage == SEARCH_ASKS;
    if (walks && may_defer && shared_jobs_are_wanted(x->shard) && vset_search_detach(&j->search)) {
        defer(x, j, true);
        return false;
    }
    if (vset_search_step(&j->search, !may_defer ? UINT32_MAX
                                     : begins   ? FIRST_RUN_US
                                                : RESCORING_US)) {
        defer(x, j, false);
        return false;
    }
    if (walks) shared_jobs_note_costly(x->shard);
    return true;
}

/* Returns false if the job is deferred. */
static bool advance(struct exec *x, struct vsim_job *j, struct vset *s)
{
    bool begins = s == NULL || s != j->search.set;
    if (!begins && shared_job_is_running(&j->shared)) {
        exec_defer(x, &j->deferred);
        return false;
    }
    if (!begins && !search_some(x, j, false)) return false;
    if (begins || !vset_search_is_current(&j->search)) {
        if (!begin_attempt(x, j, s)) return true;
        if (!search_some(x, j, true)) return false;
    }
    const struct nearest *best = &j->search.best;
    uint32_t count = best->count;
    while (count > 0 && score_of(best->items[count - 1]) < 1 - j->vsim.epsilon)
        count--;
    if (exec_take_reply(x)) reply_elements(x, s, &j->vsim, best->items, count);
    return true;
}

void vset__run_vsim(struct exec *x)
{
    struct vsim_job *j = (struct vsim_job *)exec_deferred(x);
    struct vset *s;
    bool first_run = j == NULL;
    if (!vset__read(x, &s)) return;
    if (first_run) {
        j = mem_zalloc(MEM_EXEC, sizeof *j);
        j->deferred = (struct exec_job){.release = release, .shard = x->shard};
        arena_init(&j->arena);
    }
    if (advance(x, j, s) && first_run) release(&j->deferred);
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

/* Answers VLINKS for an element that is not in the graph. It has no links, so its nearest
 * neighbours are returned instead. */
static void reply_neighbours(struct exec *x, struct vset *s, const struct vsim *v,
                             const struct vset_element *e)
{
    const struct vset_query q = {.vector = e->vector, .count = s->shape.m + 1};
    struct vset_search search;
    struct nearest *best = &search.best;
    uint32_t count = 0;
    vset_search_begin(&search, s, &q);
    (void)vset_search_step(&search, UINT32_MAX);
    for (uint32_t i = 0; i < best->count; i++)
        if ((uint32_t)best->items[i] != e->number) best->items[count++] = best->items[i];
    reply_elements(x, s, v, best->items, count);
    vset_search_end(&search);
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
