/* engines/search/query/lookup.c: fetches one field of several documents from the shards that have
 * them. */
#include "engines/search/index/room.h"
#include "engines/search/index/stand_ins.h"
#include "engines/search/query/similar.h"
#include "shard/base/limits.h"
#include "shard/base/memory/budget.h"
#include "shard/types/hash.h"

#define NO_FIELD ((enum field_kind)UINT8_MAX)
#define KEYS_AT_ONCE 16u /* This many keys are read between two reads of the clock. */

void lookup_ask(struct call *c, const struct asking *a, enum field_kind kind, struct bytes field,
                struct args keys, engine_join *join, void *arg)
{
    const struct bytes names[] = {a->find.index, field};
    struct buf question;
    buf_init(&question, MEM_EXEC);
    question_write(&question, ASK_LOOKUP, a->db, names, COUNT_OF(names));
    write_u32(&question, kind);
    for (uint32_t i = 0; i < keys.count; i++)
        write_bytes(&question, keys.v[i]);
    engine_ask(c, &search_engine, buf_bytes(&question), join, arg);
    buf_free(&question);
}

void lookup_ask_present(struct call *c, const struct asking *a, struct args keys, engine_join *join,
                        void *arg)
{
    lookup_ask(c, a, NO_FIELD, BYTES_LIT(""), keys, join, arg);
}

bool lookup_join(struct call *c, const struct bytes *parts, uint32_t count, struct field *field,
                 struct bytes *values)
{
    struct bytes part[ANSWER_PARTS_MAX];
    if (is_abandoned(c) || answers_failed(c, part, parts, count)) return false;
    for (uint32_t i = 0; i < count; i++) {
        struct reader r = {part[i].data, part[i].data + part[i].len};
        field->name = read_bytes(&r);
        field->separator = (char)read_u32(&r);
        field->vector.dim = read_u32(&r);
        field->vector.type = (enum vector_type)read_u32(&r);
        field->vector.metric = (enum vector_metric)read_u32(&r);
        while (r.at < r.end) {
            uint32_t at = read_u32(&r);
            values[at] = read_bytes(&r);
        }
    }
    return true;
}

/* ---- on each shard */

struct lookup {
    struct arena arena;
    struct asked asked;
    enum field_kind kind;
    uint32_t next; /* The index of the next key. */
    struct work_memory memory;
};

/* Returns NULL after writing an error as the answer. */
static const struct field *field_asked(const struct lookup *l, const struct index *ix,
                                       struct buf *out)
{
    static const struct field none;
    struct bytes name = l->asked.argv[1];
    if (ix != NULL && room_refuses_answer(ix, out)) return NULL;
    if (ix != NULL && l->kind == NO_FIELD) return &none;
    for (uint32_t i = 0; ix != NULL && i < ix->def->fields_count; i++) {
        const struct field *f = &ix->def->fields[i];
        if (f->kind == l->kind && (name.len == 0 || bytes_equal(f->name, name))) return f;
    }
    answer_error(out, ix == NULL ? "Unknown index name" : "ERR the index has no ");
    if (ix == NULL) return NULL;
    buf_addf(out, "%s field", field_kind_name(l->kind));
    if (name.len > 0) buf_addf(out, " `%.*s`", (int)name.len, (const char *)name.data);
    return NULL;
}

static void write_field(const struct field *f, struct buf *out)
{
    buf_add_byte(out, '+');
    write_bytes(out, f->name);
    write_u32(out, (uint8_t)f->separator);
    write_u32(out, f->vector.dim);
    write_u32(out, f->vector.type);
    write_u32(out, f->vector.metric);
}

static void write_next_value(const struct engine_state *e, struct lookup *l, const struct index *ix,
                             const struct field *f, struct buf *out)
{
    struct bytes name = scope_add(ix->def->scope, read_bytes(&l->asked.rest), &l->arena);
    struct db_key key = db_key(l->asked.db, name);
    const struct record *r = docs_find(&ix->docs, &key) ? index_record(ix, &key) : NULL;
    if (r == NULL || record_expired(r, engine_now_ms(e->host))) return;
    write_u32(out, l->next);
    struct bytes one,
        all = l->kind != NO_FIELD ? document_field(f, r, &l->arena) : bytes_view(NULL, 0);
    struct buf value = {.tag = MEM_EXEC};
    /* Of several vectors, only the first is used. Several tags are joined into one string, as in a
     * hash. */
    while (document_next(f, &all, &one) && (value.len == 0 || f->kind == FIELD_TAG)) {
        if (value.len > 0) buf_add_byte(&value, (uint8_t)f->separator);
        buf_add_bytes(&value, one);
    }
    write_bytes(out, value.len > 0 ? buf_bytes(&value) : BYTES_LIT(""));
    buf_free(&value);
}

bool answer_lookup(struct engine_state *e, struct engine_answer *a, uint32_t budget_us)
{
    uint64_t until = slice_until(budget_us);
    struct lookup *l = a->job;
    if (l == NULL) {
        a->job = l = mem_zalloc(MEM_EXEC, sizeof *l);
        arena_init(&l->arena);
        question_read(&l->asked, a->question, &l->arena);
        l->memory = work_memory_for(l->asked.argv[0]);
        l->kind = (enum field_kind)read_u32(&l->asked.rest);
    }
    struct index *ix = catalog_look(e, l->asked.db, l->asked.argv[0]);
    if (ix != NULL) search_keep_alive(ix);
    const struct field *f = field_asked(l, ix, a->out);
    if (f != NULL && l->next == 0) write_field(f, a->out);
    while (f != NULL && l->asked.rest.at < l->asked.rest.end) {
        write_next_value(e, l, ix, f, a->out);
        if (!work_memory_resize(&l->memory, 3 * a->out->len)) { /* A key can be named many times. */
            answer_error(a->out, ERR_BUDGET);
            break;
        }
        if (++l->next % KEYS_AT_ONCE == 0 && slice_over(until)) return true;
    }
    work_memory_release(&l->memory);
    arena_free(&l->arena);
    mem_free(MEM_EXEC, l, sizeof *l);
    return false;
}
