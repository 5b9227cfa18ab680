/* engines/search/query/trace.c: FT.TRACE. In a first round, all shards finish indexing their keys.
 * Then one shard records the graph search, each shard fills in the keys of the visited nodes that
 * it owns, and the last one writes this node's part of the reply.
 *
 * The request is sent as ASK_TAGS with an empty field name and more arguments. An older node
 * answers that with an error, whereas it would abort on an unknown kind of request. */
#include "engines/search/query/trace.h"

#include "engines/search/index/room.h"
#include "engines/search/query/plan.h"
#include "shard/exec/engines.h"

enum { INDEX = 1, FIELD = 3, BLOB, ARGS };

void trace_reply(struct reply *r, const struct vector_trace *t, trace_name *name_of,
                 const void *ctx)
{
    reply_map(r, 4);
    reply_bulk_text(r, "vectors");
    reply_i64(r, (int64_t)t->vectors);
    reply_bulk_text(r, "linked");
    reply_i64(r, (int64_t)t->linked);
    reply_bulk_text(r, "m");
    reply_i64(r, t->m);
    reply_bulk_text(r, "steps");
    reply_array(r, t->count);
    for (const struct vector_step *s = t->steps; s < t->steps + t->count; s++) {
        struct bytes name = s->removed ? bytes_view(NULL, 0) : name_of(ctx, s->doc);
        reply_array(r, 5);
        if (name.data != NULL)
            reply_bulk(r, name);
        else
            reply_null(r);
        reply_i64(r, s->layer);
        reply_i64(r, s->from);
        reply_double(r, (double)s->distance);
        reply_i64(r, s->followed);
    }
}

struct tracing {
    uint64_t graph_id;
    _Atomic uint32_t named; /* The number of shards that have filled in their keys. */
    /* Once a step has its key, its `doc` is replaced by the step's own index in `keys`. */
    struct vector_trace trace;
    struct buf keys[TRACE_STEPS_MAX];
};

void tracing_free(struct tracing *t)
{
    for (uint32_t i = 0; t != NULL && i < t->trace.count; i++)
        buf_free(&t->keys[i]);
    mem_free(MEM_EXEC, t, sizeof *t);
}

/* Returns NULL if there is no such field. */
static union store *store_of(const struct engine_state *e, const struct asked *q)
{
    const struct index *ix = catalog_look(e, q->db, q->argv[INDEX]);
    const struct field *f = ix != NULL ? definition_field(ix->def, q->argv[FIELD]) : NULL;
    return f != NULL && f->kind == FIELD_VECTOR ? &ix->stores[f - ix->def->fields] : NULL;
}

struct tracing *tracing_new(const struct engine_state *e, struct asked *q)
{
    const union store *s = store_of(e, q);
    struct tracing *t = mem_zalloc(MEM_EXEC, sizeof *t);
    if (s == NULL ||
        vectors_trace(s->vectors, q->argv[BLOB], read_u32(&q->rest), &t->trace) != RC_OK) {
        tracing_free(t);
        return NULL;
    }
    t->graph_id = vectors_team_id(s->vectors);
    return t;
}

static void name_steps(struct tracing *t, const union store *s, uint32_t seat)
{
    for (uint32_t i = 0; i < t->trace.count; i++) {
        struct vector_step *step = &t->trace.steps[i];
        if (step->seat != seat) continue;
        const struct doc *doc = docs_by_first(&s->owner->docs, step->doc);
        step->removed |= doc == NULL || vectors_team_id(s->vectors) != t->graph_id;
        step->doc = i;
        t->keys[i].tag = MEM_EXEC;
        if (doc != NULL)
            buf_add_bytes(&t->keys[i], scope_remove(s->owner->def->scope, doc_key(doc)));
    }
}

static struct bytes key_of(const void *tracing, uint32_t step)
{
    const struct buf *key = &((const struct tracing *)tracing)->keys[step];
    return key->len > 0 ? buf_bytes(key) : BYTES_LIT("");
}

bool answer_trace(struct engine_state *e, struct engine_answer *a, struct asked *q,
                  uint32_t budget_us)
{
    struct plan *plan = a->plan;
    const struct shard *shard = engine_shard(e->host);
    const union store *s = store_of(e, q);
    if (s == NULL) {
        answer_error(a->out, catalog_look(e, q->db, q->argv[INDEX]) == NULL
                                 ? "Unknown Index name"
                                 : "ERR the index has no such vector field: see FT.INFO");
        return false;
    }
    if (!search_build(e, s->owner, slice_until(budget_us))) {
        if (a->cancelled) answer_error(a->out, ERR_CANCELLED);
        return !a->cancelled;
    }
    if (room_refuses_answer(s->owner, a->out)) return false;
    struct tracing *t = plan->tracing;
    if (plan->round == 0) plan->again = true;
    if (t == NULL) {
        answer_error(a->out, "ERR the vector does not have the TYPE and DIM of the field");
        return false;
    }
    name_steps(t, s, shard->index);
    buf_add_byte(a->out, '+');
    (void)read_u32(&q->rest);
    struct reply r = {.out = a->out, .proto = (uint8_t)read_u32(&q->rest)};
    if (++t->named == shard->count) trace_reply(&r, &t->trace, key_of, t);
    return false;
}

static void join(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct bytes part[ANSWER_PARTS_MAX];
    (void)arg;
    if (answers_failed(c, part, parts, count)) return;
    uint32_t graphs = 0;
    for (uint32_t i = 0; i < count; i++)
        graphs += part[i].len > 0;
    reply_array(c->reply, graphs);
    for (uint32_t i = 0; i < count; i++)
        reply_raw(c->reply, part[i]);
}

void search__run_trace(struct call *c)
{
    struct args a = {.v = c->argv, .count = c->argc, .at = 4};
    uint32_t ef = TRACE_EF_PRESET;
    if ((args_word(&a, "EF_RUNTIME") && (!args_u32(&a, TRACE_EF_MAX, &ef) || ef == 0)) ||
        args_left(&a)) {
        reply_errorf(c->reply, "ERR the only option is EF_RUNTIME, from 1 to %u", TRACE_EF_MAX);
        return;
    }
    const struct bytes argv[ARGS] = {c->argv[0], c->argv[1], BYTES_LIT(""), c->argv[2], c->argv[3]};
    struct buf question = {.tag = MEM_EXEC};
    question_write(&question, ASK_TAGS, c->db, argv, ARGS);
    write_u32(&question, ef);
    write_u32(&question, c->reply->proto);
    engine_ask(c, &search_engine, buf_bytes(&question), join, NULL);
    buf_free(&question);
}
