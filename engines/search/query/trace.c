/* engines/search/query/trace.c: FT.TRACE. Each shard has a graph of its own, so each writes its part of the reply on its thread,
 * and the connection's worker puts the parts into one array.
 *
 * The question travels as ASK_TAGS with an empty field name and more arguments. A node of an older version, which would abort
 * on an unknown kind of question, answers that with an error. */
#include "engines/search/query/trace.h"

#include "engines/search/question.h"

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

static struct bytes key_of(const void *index, uint32_t first)
{
    const struct index *ix = index;
    const struct doc *doc = docs_by_first(&ix->docs, first);
    return doc != NULL ? scope_remove(ix->def->scope, doc_key(doc)) : bytes_view(NULL, 0);
}

bool answer_trace(struct engine_state *e, struct engine_answer *a, struct asked *q,
                  uint32_t budget_us)
{
    struct index *ix = catalog_look(e, q->db, q->argv[INDEX]);
    const struct field *f = ix != NULL ? definition_field(ix->def, q->argv[FIELD]) : NULL;
    if (f == NULL || f->kind != FIELD_VECTOR) {
        answer_error(a->out, ix == NULL ? "Unknown Index name"
                                        : "ERR the index has no such vector field: see FT.INFO");
        return false;
    }
    if (!search_build(e, ix, slice_until(budget_us))) {
        if (a->cancelled) answer_error(a->out, ERR_CANCELLED);
        return !a->cancelled;
    }
    struct vector_trace trace;
    uint32_t ef = read_u32(&q->rest), proto = read_u32(&q->rest);
    if (vectors_trace(ix->stores[f - ix->def->fields].vectors, q->argv[BLOB], ef, &trace) !=
        RC_OK) {
        answer_error(a->out, "ERR the vector does not have the TYPE and DIM of the field");
        return false;
    }
    buf_add_byte(a->out, '+');
    trace_reply(&(struct reply){.out = a->out, .proto = (uint8_t)proto}, &trace, key_of, ix);
    return false;
}

static void join(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct bytes part[ANSWER_PARTS_MAX];
    (void)arg;
    if (answers_failed(c, part, parts, count)) return;
    reply_array(c->reply, count);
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
    struct buf question = {.tag = MEM_ENGINE};
    question_write(&question, ASK_TAGS, c->db, argv, ARGS);
    write_u32(&question, ef);
    write_u32(&question, c->reply->proto);
    engine_ask(c, &search_engine, buf_bytes(&question), join, NULL);
    buf_free(&question);
}
