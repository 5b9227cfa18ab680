/* The inverses of changes to collections (inverse.h). It runs inside commands, on their thread. */
#include "shard/exec/inverse.h"

#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"
#include "shard/exec/long_names.h"
#include "shard/exec/shard.h"
#include "shard/exec/timed_kind.h"
#include "shard/types/str.h"
#include "shard/types/trail.h"
#include "shard/types/value.h"
#include "shard/types/zset.h"

#define BATCH_ARGS_MAX 128u
#define FEW_ARGS_MAX 16u

/* ---- The inverse of each type */

static void note_score(struct inverse *v, struct bytes member, double score)
{
    char text[NUM_DOUBLE_TEXT_MAX];
    v->note(v, OP_ZADD, (struct bytes[]){bytes_view(text, num_format_double(text, score)), member},
            2);
}

/* HSET also removes a TTL that the field has got since. */
void inverse_of_element(struct inverse *v, const struct record *r, struct bytes name)
{
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes pair[2] = {name};
    double score;
    if (record_type(r) == VALUE_SET)
        v->note(v, set_has(r, name) ? OP_SADD : OP_SREM, &name, 1);
    else if (record_type(r) == VALUE_ZSET && zset_score(r, name, &score))
        note_score(v, name, score);
    else if (record_type(r) == VALUE_HASH && hash_get(r, name, tmp, &pair[1]))
        v->note(v, OP_HSET, pair, 2);
    else
        v->note(v, record_type(r) == VALUE_HASH ? OP_HDEL : OP_ZREM, &name, 1);
}

/* The list is trimmed to its other elements, and the `count` are pushed back. */
void inverse_of_end(struct inverse *v, const struct record *r, enum list_end end, uint64_t count)
{
    char tmp[NUM_I64_TEXT_MAX];
    bool is_head = end == LIST_HEAD;
    int64_t others = (int64_t)(list_len(r) - count);
    struct list_iter it;
    struct bytes element;
    if (list_iter_start(r, is_head ? 0 : -1, is_head ? 1 : -1, &it))
        while (count-- > 0 && list_iter_next(&it, tmp, &element))
            v->note(v, is_head ? OP_LPUSH : OP_RPUSH, &element, 1);
    struct bytes bound = bytes_view(tmp, num_format_i64(tmp, is_head ? -others : others - 1));
    const struct bytes range[] = {is_head ? bound : BYTES_LIT("0"),
                                  is_head ? BYTES_LIT("-1") : bound};
    v->note(v, others > 0 ? OP_LTRIM : OP_DEL, range, others > 0 ? 2 : 0);
}

void inverse_of_expiry(struct inverse *v, const struct record *r)
{
    char text[NUM_I64_TEXT_MAX];
    int64_t ms = r != NULL ? record_expire_ms(r) : -1;
    struct bytes time = bytes_view(text, num_format_i64(text, ms));
    v->note(v, ms >= 0 ? OP_PEXPIREAT : OP_PERSIST, &time, ms >= 0);
}

/* ---- Following commands */

static _Thread_local struct inverse *begun;

static struct inverse *inverse_for(const struct record *r)
{
    struct inverse *v = begun;
    while (v != NULL && !bytes_equal(v->key.name, record_key(r)))
        v = v->next;
    return v;
}

static void end_changes(const struct record *r, enum list_end end, uint64_t count)
{
    struct inverse *v = inverse_for(r);
    if (v != NULL) inverse_of_end(v, r, end, count);
}

static void note_index(struct inverse *v, const struct record *r, int64_t index)
{
    char tmp[NUM_I64_TEXT_MAX], text[NUM_I64_TEXT_MAX];
    struct bytes args[2] = {bytes_view(text, num_format_i64(text, index))};
    struct list_iter it;
    if (v != NULL && list_iter_start(r, index, 1, &it) && list_iter_next(&it, tmp, &args[1]))
        v->note(v, OP_LSET, args, 2);
}

static void index_changes(const struct record *r, int64_t index)
{
    note_index(inverse_for(r), r, index);
}

static void element_changes(const struct record *r, struct bytes name)
{
    struct inverse *v = inverse_for(r);
    if (v != NULL) inverse_of_element(v, r, name);
}

/* No element had a TTL at first (inverse_fits()). */
static void time_changes(const struct record *r, struct bytes field)
{
    struct inverse *v = inverse_for(r);
    const struct timed_kind *kind = timed_kind_of(record_type(r));
    const struct bytes args[] = {bytes_of(kind->list_word), BYTES_LIT("1"), field};
    if (v != NULL) v->note(v, kind->persist_op, args, COUNT_OF(args));
}

static void note_ranks(struct inverse *v, const struct record *r, uint64_t first, uint64_t count)
{
    char tmp[NUM_I64_TEXT_MAX];
    struct zset_iter it;
    struct bytes member;
    double score;
    zset_iter_start(r, first, 1, &it);
    while (v != NULL && count-- > 0 && zset_iter_next(&it, tmp, &member, &score))
        note_score(v, member, score);
}

static void ranks_go(const struct record *r, uint64_t first, uint64_t count)
{
    note_ranks(inverse_for(r), r, first, count);
}

static void bytes_change(const struct record *r, uint64_t first, uint64_t count)
{
    char tmp[NUM_I64_TEXT_MAX], text[NUM_I64_TEXT_MAX];
    struct inverse *v = inverse_for(r);
    struct bytes all = str_view(r, tmp), offset = bytes_view(text, num_format_u64(text, first));
    if (v == NULL || first >= all.len) return;
    if (count > all.len - first) count = all.len - first;
    v->note(v, OP_SETRANGE, (struct bytes[]){offset, bytes_view(all.data + first, count)}, 2);
}

static void note_member(void *v, struct bytes member)
{
    ((struct inverse *)v)->note(v, OP_SADD, &member, 1);
}

static void note_field(void *v, struct bytes field, struct bytes value)
{
    ((struct inverse *)v)->note(v, OP_HSET, (struct bytes[]){field, value}, 2);
}

/* The command may go on to create another value, which the last note deletes. */
static void value_goes(const struct record *r)
{
    char tmp[NUM_I64_TEXT_MAX];
    struct inverse *v = inverse_for(r);
    enum value_type type = record_type(r);
    if (v == NULL) return;
    if (type == VALUE_STRING) v->note(v, OP_SET, (struct bytes[]){str_view(r, tmp)}, 1);
    if (type == VALUE_LIST) end_changes(r, LIST_HEAD, list_len(r));
    if (type == VALUE_ZSET) ranks_go(r, 0, zset_len(r));
    for (uint64_t at = 0; type == VALUE_SET && (at = set_scan(r, at, note_member, v)) != 0;)
        continue;
    for (uint64_t at = 0; type == VALUE_HASH && (at = hash_scan(r, at, note_field, v)) != 0;)
        continue;
    v->note(v, OP_DEL, NULL, 0);
}

static const struct value_trail trail = {end_changes, index_changes, element_changes, time_changes,
                                         ranks_go,    bytes_change,  value_goes};

bool inverse_fits(const struct record *r)
{
    enum value_type type = record_type(r);
    return type >= VALUE_LIST && type <= VALUE_HASH && record_is_full(r) &&
           !(r->flags & (RECORD_COLD | RECORD_TIMED));
}

bool inverse_exists(const struct cmd_spec *spec)
{
    uint32_t key_flags = spec->key_flags;
    for (uint32_t i = 0; i < spec->key_specs_count; i++)
        key_flags |= spec->key_specs[i].flags;
    return (spec->acl & (ACL_LIST | ACL_SET | ACL_SORTEDSET | ACL_HASH | ACL_GEO)) &&
           !(key_flags & KEY_OW);
}

/* ---- Keeping the notes. Each is its arguments and then this struct. */

struct note_end {
    uint32_t len[3];
    uint16_t opcode, argc;
};

/* Adds up the size of notes, instead of keeping them. */
struct measure {
    struct inverse inverse;
    size_t bytes;
};

static void measure_note(struct inverse *v, enum opcode op, const struct bytes *args, uint32_t argc)
{
    struct measure *m = container_of(v, struct measure, inverse);
    (void)op;
    m->bytes += sizeof(struct note_end);
    for (uint32_t i = 0; i < argc; i++)
        m->bytes += args[i].len;
}

static size_t bytes_of_end(const struct record *r, enum list_end end, int64_t count)
{
    struct measure m = {.inverse.note = measure_note};
    inverse_of_end(&m.inverse, r, end, (uint64_t)count);
    return m.bytes;
}

static size_t bytes_of_whole(const struct record *r)
{
    return value_len(r) * sizeof(struct note_end) + value_bytes(r);
}

/* The buffer of the notes doubles as it grows. */
static bool affords(struct exec *x, size_t bytes)
{
    if (headroom_has_copies(3, bytes)) return true;
    reply_error(x->reply, ERR_BUDGET);
    return false;
}

bool inverse_affords_removal(struct exec *x, const struct record *r, uint64_t count)
{
    return likely(inverse_for(r) == NULL) || x->replay ||
           affords(x, count * (bytes_of_whole(r) / value_len(r)));
}

bool inverse_affords_ranks(struct exec *x, const struct record *r, uint64_t first, uint64_t count)
{
    if (likely(inverse_for(r) == NULL) || x->replay) return true;
    struct measure m = {.inverse.note = measure_note};
    note_ranks(&m.inverse, r, first, count);
    return affords(x, m.bytes);
}

static size_t bytes_of_trim(const struct request *rq, const struct record *r)
{
    int64_t len = (int64_t)list_len(r), first, last;
    if (!num_parse_i64(rq->argv[2], &first) || !num_parse_i64(rq->argv[3], &last)) return 0;
    first = first < -len ? 0 : first < 0 ? first + len : first;
    last = last < 0 ? last + len : last < len ? last : len - 1;
    if (first > last) return bytes_of_whole(r);
    return bytes_of_end(r, LIST_HEAD, first) + bytes_of_end(r, LIST_TAIL, len - 1 - last);
}

/* Any number among the arguments of a pop or move may be its count, and it may mean either end. */
static size_t bytes_of_pop(const struct request *rq, const struct record *r)
{
    int64_t reach = 1, count;
    for (uint32_t i = 2; i < rq->argc; i++)
        if (num_parse_i64(rq->argv[i], &count) && count > reach) reach = count;
    if ((uint64_t)reach >= list_len(r)) return bytes_of_whole(r);
    return max_u64(bytes_of_end(r, LIST_HEAD, reach), bytes_of_end(r, LIST_TAIL, reach));
}

static size_t bytes_of_list(const struct request *rq, const struct record *r)
{
    struct measure m = {.inverse.note = measure_note};
    uint32_t op = rq->spec->opcode;
    int64_t index;
    if (rq->spec->copy == COPIES_LENGTH) return 0;
    if (op == OP_LREM || op == OP_LINSERT) return bytes_of_whole(r);
    if (op == OP_LTRIM) return bytes_of_trim(rq, r);
    if (op != OP_LSET) return bytes_of_pop(rq, r);
    if (num_parse_i64(rq->argv[2], &index)) note_index(&m.inverse, r, index);
    return m.bytes;
}

/* Returns the size of the notes that the request's own size does not bound. Any argument may name a
 * field of a hash. */
static size_t most_bytes(const struct request *rq, const struct record *r)
{
    struct measure m = {.inverse.note = measure_note};
    if (r == NULL || !(rq->spec->flags & CMD_WRITE)) return 0;
    if (record_type(r) == VALUE_LIST) return bytes_of_list(rq, r);
    for (uint32_t i = 2; record_type(r) == VALUE_HASH && i < rq->argc; i++)
        inverse_of_element(&m.inverse, r, rq->argv[i]);
    return m.bytes;
}

/* A write with no argument but its key pops one element. Others may go by a count or a range. */
static bool takes_few_notes(const struct request *rq, const struct record *r)
{
    if (!(rq->spec->flags & CMD_WRITE) || rq->argc == 2) return true;
    bool names_its_changes = record_type(r) == VALUE_HASH || record_type(r) == VALUE_STRING ||
                             rq->spec->copy == COPIES_ELEMENTS || rq->spec->copy == COPIES_LENGTH;
    return names_its_changes && rq->argc <= FEW_ARGS_MAX;
}

/* Each note compares the key when it is taken, and hashes and may log it when it is applied. The
 * buffer of the notes may be twice their size. */
bool inverse_is_affordable(const struct request *rq, const struct record *r, size_t earlier_bytes)
{
    if (r != NULL && record_key(r).len > USUAL_NAME_BYTES && !takes_few_notes(rq, r)) return false;
    struct work_memory memory = work_memory_for(r != NULL ? record_key(r) : BYTES_LIT(""));
    bool fits = work_memory_resize(&memory, 2 * (earlier_bytes + most_bytes(rq, r)));
    work_memory_release(&memory);
    return fits;
}

static void keep(struct inverse *v, enum opcode op, const struct bytes *args, uint32_t argc)
{
    struct note_end end = {.opcode = (uint16_t)op, .argc = (uint16_t)argc};
    assert(argc <= COUNT_OF(end.len));
    for (uint32_t i = 0; i < argc; i++) {
        buf_add_bytes(&v->notes, args[i]);
        end.len[i] = (uint32_t)args[i].len;
    }
    buf_add(&v->notes, &end, sizeof end);
}

/* The first notes restore the expiry and the mark of BLESS, which an emptied key loses. */
void inverse_begin(struct inverse *v, const struct db_key *key, const struct record *r)
{
    *v = (struct inverse){.note = keep, .key = *key, .notes.tag = MEM_EXEC, .next = begun};
    inverse_of_expiry(v, r);
    struct bytes verb = bytes_of(r != NULL && (r->flags & RECORD_BLESSED) ? "SET" : "CLEAR");
    if (r != NULL) keep(v, OP_BLESS, &verb, 1);
    begun = v;
    value_trail = &trail;
}

void inverse_stop(const struct inverse *v)
{
    struct inverse **link = &begun;
    while (*link != v)
        link = &(*link)->next;
    *link = v->next;
    if (begun == NULL) value_trail = NULL;
}

static bool takes_many(uint32_t opcode)
{
    return opcode == OP_LPUSH || opcode == OP_RPUSH || opcode == OP_SADD || opcode == OP_ZADD;
}

bool inverse_apply(const struct inverse *v, inverse_effect *apply, void *ctx)
{
    struct bytes args[BATCH_ARGS_MAX] = {v->key.name};
    struct note_end end;
    uint32_t argc = 1, opcode = OP_NONE;
    bool ok = true;
    for (size_t at = v->notes.len; at > 0; opcode = end.opcode, argc += end.argc) {
        memcpy(&end, v->notes.data + (at -= sizeof end), sizeof end);
        if (opcode != OP_NONE &&
            (opcode != end.opcode || !takes_many(opcode) || argc + end.argc > COUNT_OF(args))) {
            ok &= apply(ctx, &v->key, opcode, args, argc);
            argc = 1;
        }
        for (uint32_t i = end.argc; i-- > 0;)
            args[argc + i] = bytes_view(v->notes.data + (at -= end.len[i]), end.len[i]);
    }
    return apply(ctx, &v->key, opcode, args, argc) && ok;
}
