/* Undo entries avoid copying a large collection when its history begins. Before a command that
 * names the elements it changes, they record how to restore those elements. They are correct
 * whether or not the command then succeeds, and are applied last to first. */
#include "engines/timeseries/undo.h"
#include "engines/sketch/sketch.h"
#include "engines/temporal/history_priv.h"
#include "shard/types/hash.h"
#include "shard/types/list.h"
#include "shard/types/set.h"
#include "shard/types/zset.h"

#define VALUE_BYTES_MIN 1024u /* A smaller value is simply copied. */
#define USUAL_KEY_BYTES 256u
#define SKETCH_ITEMS_MAX 20000u /* A command with more items copies its sketch. */

struct undo {
    const struct exec *x;
    const struct record *value;
    struct recording *to;
};

static void undo_field(const struct undo *u, struct bytes field)
{
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes args[2] = {field};
    bool has = hash_get(u->value, field, tmp, &args[1]);
    recording_add(u->to, has ? OP_HSET : OP_HDEL, args, has ? 2 : 1);
}

static void undo_member(const struct undo *u, struct bytes member)
{
    recording_add(u->to, set_has(u->value, member) ? OP_SADD : OP_SREM, &member, 1);
}

static void undo_score(const struct undo *u, struct bytes member)
{
    char text[NUM_DOUBLE_TEXT_MAX];
    double score;
    if (zset_score(u->value, member, &score))
        recording_add(u->to, OP_ZADD,
                      (struct bytes[]){bytes_view(text, num_format_double(text, score)), member},
                      2);
    else
        recording_add(u->to, OP_ZREM, &member, 1);
}

/* Records the undo of a single list push or pop: trim the list to the elements that the command
 * does not touch, then push the current end element back. */
static void undo_end(const struct undo *u, struct bytes unused)
{
    char tmp[NUM_I64_TEXT_MAX], text[NUM_I64_TEXT_MAX];
    uint8_t how = u->x->spec->temporal;
    bool left = how == HISTORY_PUSH_HEAD || how == HISTORY_POP_HEAD;
    int64_t others = (int64_t)value_len(u->value) - 1;
    struct bytes end, bound = bytes_view(text, num_format_i64(text, left ? -others : others - 1));
    struct list_iter it;
    bool found = list_iter_start(u->value, left ? 0 : -1, 1, &it) && list_iter_next(&it, tmp, &end);
    assert(found);
    (void)unused;
    recording_add(u->to, left ? OP_LPUSH : OP_RPUSH, &end, 1);
    recording_add(u->to, OP_LTRIM,
                  (struct bytes[]){left ? bound : BYTES_LIT("0"), left ? BYTES_LIT("-1") : bound},
                  2);
}

#define ONCE INT32_MAX
static const struct inverse {
    void (*undo)(const struct undo *u, struct bytes argument);
    enum value_type type;
    /* Which arguments `undo` is called for: every step-th one, starting from_end before the
     * last. */
    uint32_t from_end, step;
    uint32_t argc; /* The required argument count, or 0 for any. */
} inverses[HISTORY_KINDS] = {
    [HISTORY_FIELDS] = {undo_field, VALUE_HASH, 0, 1, 0},
    [HISTORY_FIELD_PAIRS] = {undo_field, VALUE_HASH, 1, 2, 0},
    [HISTORY_MEMBERS] = {undo_member, VALUE_SET, 0, 1, 0},
    [HISTORY_SCORES] = {undo_score, VALUE_ZSET, 0, 1, 0},
    /* A ZADD option may be mistaken for a member. That only adds a harmless undo entry. */
    [HISTORY_SCORE_PAIRS] = {undo_score, VALUE_ZSET, 0, 2, 0},
    [HISTORY_PUSH_HEAD] = {undo_end, VALUE_LIST, 0, ONCE, 0},
    [HISTORY_PUSH_TAIL] = {undo_end, VALUE_LIST, 0, ONCE, 0},
    [HISTORY_POP_HEAD] = {undo_end, VALUE_LIST, 0, ONCE, 2},
    [HISTORY_POP_TAIL] = {undo_end, VALUE_LIST, 0, ONCE, 2},
};

/* ---- The values of engines. A TXN commits their changes as effects, which are the last argument. */

static _Thread_local uint64_t noted_key; /* The hash of the key whose sketch is noted, or 0. */

static bool is_sketch(const struct record *value)
{
    return record_is_engine(value) && sketch_may_fork(engine_value_of(value));
}

/* The WAL record of each undo entry repeats the key. Returns true if that outweighs a copy. */
static bool is_key_too_long(const struct record *value, uint32_t argc)
{
    size_t key_len = record_key(value).len;
    return key_len > USUAL_KEY_BYTES && key_len * (argc - 2) > value_bytes(value);
}

bool undo_is_certain(const struct cmd_spec *spec, uint32_t argc, const struct record *value)
{
    if (is_sketch(value))
        return argc <= SKETCH_ITEMS_MAX && sketch_command_names_items(spec) &&
               sketch_may_be_noted(engine_value_of(value), argc);
    return spec->temporal >= HISTORY_FIELDS && !(value->flags & RECORD_TIMED) &&
           !is_key_too_long(value, argc);
}

static bool begin_sketch_undo(const struct exec *x, const struct record *value)
{
    struct bytes effect = x->argv[x->argc - 1];
    if (x->replay ? effect.len > 64 * SKETCH_ITEMS_MAX ||
                        !sketch_effect_may_be_noted(engine_value_of(value), effect)
                  : !undo_is_certain(x->spec, x->argc, value))
        return false;
    sketch_begin_notes(engine_value_of(value));
    noted_key = hash_bytes(record_key(value)) | 1;
    return true;
}

void undo_forget(const struct db_key *key)
{
    if (noted_key != (key->hash | 1)) return;
    sketch_end_notes();
    noted_key = 0;
}

void recording_add_late_undo(struct recording *to, const struct db_key *key)
{
    struct bytes args[3] = {BYTES_LIT(NOTE_SKETCH)};
    if (noted_key != (key->hash | 1)) return;
    sketch_notes(&args[1], &args[2]);
    recording_add(to, OP_NOTE, args, COUNT_OF(args));
    undo_forget(key);
}

static bool add_series_undo(struct recording *to, const struct exec *x, const struct record *value)
{
    uint8_t type = (uint8_t)record_type(value);
    struct buf undo = {.tag = MEM_EXEC};
    bool ok = series_undo(x, engine_value_of(value), &undo);
    if (ok) recording_add(to, OP_EFFECT, (struct bytes[]){PAYLOAD(type), buf_bytes(&undo)}, 2);
    buf_free(&undo);
    return ok;
}

bool recording_add_undo(struct recording *to, const struct exec *x, const struct record *value)
{
    if (value_bytes(value) < VALUE_BYTES_MIN || record_is_due(value, x->now_ms)) return false;
    if (is_sketch(value)) return begin_sketch_undo(x, value);
    if (record_is_engine(value)) return add_series_undo(to, x, value);
    if (record_type(value) == VALUE_STREAM) return recording_add_stream_undo(to, x, value);
    /* Undo entries cannot restore a key that the command or expiry deletes entirely, nor the TTLs
     * of hash fields. */
    if (value_len(value) <= x->argc || (value->flags & RECORD_TIMED) ||
        is_key_too_long(value, x->argc))
        return false;
    const struct inverse *inverse = &inverses[x->spec->temporal];
    if (inverse->undo == NULL || inverse->type != record_type(value)) return false;
    if (inverse->argc != 0 && inverse->argc != x->argc) return false;
    int64_t at = x->argc - 1 - inverse->from_end;
    do
        inverse->undo(&(struct undo){x, value, to}, x->argv[at]);
    while ((at -= inverse->step) > 1);
    return true;
}
