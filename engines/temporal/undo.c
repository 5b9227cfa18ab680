/* Undo entries avoid copying a large collection when its history begins. Before a command that
 * names the elements it changes, they record how to restore those elements. They are correct
 * whether or not the command then succeeds, and are applied last to first. */
#include "engines/timeseries/undo.h"
#include "engines/sketch/sketch.h"
#include "engines/temporal/history_priv.h"
#include "shard/exec/inverse.h"
#include "shard/types/hash.h"

#define VALUE_BYTES_MIN 1024u /* A smaller value is simply copied. */
#define USUAL_KEY_BYTES 256u
#define SKETCH_ITEMS_MAX 20000u /* A command with more items copies its sketch. */

/* For each kind of command: its type, and which arguments name elements. They are every step-th one,
 * starting from_end before the last. A list has no names. */
static const struct naming {
    enum value_type type;
    uint32_t from_end, step;
} namings[HISTORY_KINDS] = {
    [HISTORY_FIELDS] = {VALUE_HASH, 0, 1},
    [HISTORY_FIELD_PAIRS] = {VALUE_HASH, 1, 2},
    [HISTORY_MEMBERS] = {VALUE_SET, 0, 1},
    [HISTORY_SCORES] = {VALUE_ZSET, 0, 1},
    /* A ZADD option may be mistaken for a member. That only adds a harmless undo entry. */
    [HISTORY_SCORE_PAIRS] = {VALUE_ZSET, 0, 2},
    [HISTORY_PUSH_HEAD] = {.type = VALUE_LIST},
    [HISTORY_PUSH_TAIL] = {.type = VALUE_LIST},
    [HISTORY_POP_HEAD] = {.type = VALUE_LIST},
    [HISTORY_POP_TAIL] = {.type = VALUE_LIST},
};

struct undo {
    struct inverse inverse;
    struct recording *to;
};

static void add_entry(struct inverse *v, enum opcode op, const struct bytes *args, uint32_t argc)
{
    recording_add(container_of(v, struct undo, inverse)->to, op, args, argc);
}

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

/* Undo entries cannot restore a key that the command deletes entirely, nor the TTLs of hash fields. */
static bool has_undo_by_element(const struct cmd_spec *spec, uint32_t argc,
                                const struct record *value)
{
    uint8_t how = spec->temporal;
    return how >= HISTORY_FIELDS && (how < HISTORY_POP_HEAD || argc == 2) &&
           namings[how].type == record_type(value) &&
           !(value->flags & (RECORD_TIMED | RECORD_COLD)) && value_len(value) > argc &&
           !is_key_too_long(value, argc);
}

static bool effect_has_notes(const struct record *sketch, struct bytes effect)
{
    if (effect.len > 64 * SKETCH_ITEMS_MAX) return false;
    uint64_t bytes = sketch_effect_notes_bytes(engine_value_of(sketch), effect);
    return bytes > 0 && bytes <= value_bytes(sketch);
}

bool undo_is_certain(const struct cmd_spec *spec, uint32_t argc, const struct record *value)
{
    if (value_bytes(value) < VALUE_BYTES_MIN) return false;
    if (is_sketch(value))
        return argc <= SKETCH_ITEMS_MAX && sketch_command_names_items(spec) &&
               sketch_notes_bytes(engine_value_of(value), argc - 2) <= value_bytes(value);
    return has_undo_by_element(spec, argc, value);
}

uint64_t undo_former_bytes(const struct cmd_spec *spec, const struct bytes *args, uint32_t argc,
                           const struct record *value)
{
    const struct naming *naming = &namings[spec->temporal];
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes former;
    uint64_t bytes = 0;
    if (naming->step == 0 || record_type(value) != VALUE_HASH) return 0;
    for (int64_t at = (int64_t)argc - 1 - naming->from_end; at >= 0; at -= naming->step)
        if (hash_get(value, args[at], tmp, &former)) bytes += former.len;
    return bytes;
}

static bool begin_sketch_undo(const struct exec *x, const struct record *value)
{
    if (x->replay ? !effect_has_notes(value, x->argv[x->argc - 1])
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
    bool ok = series_undo(x, engine_value_of(value), &undo) && undo.len <= value_bytes(value);
    if (ok) recording_add(to, OP_EFFECT, (struct bytes[]){PAYLOAD(type), buf_bytes(&undo)}, 2);
    buf_free(&undo);
    return ok;
}

/* True for PERSIST and the EXPIRE family. */
static bool command_sets_expiry(const struct cmd_spec *spec)
{
    return (spec->acl & ACL_KEYSPACE) && (spec->flags & CMD_NO_VALUE) &&
           (spec->key_flags & KEY_UPDATE);
}

bool recording_add_undo(struct recording *to, const struct exec *x, const struct record *value)
{
    if (value_bytes(value) < VALUE_BYTES_MIN || record_is_due(value, x->now_ms)) return false;
    struct undo u = {.inverse.note = add_entry, .to = to};
    if (command_sets_expiry(x->spec) && bytes_equal(x->argv[1], record_key(value))) {
        inverse_of_expiry(&u.inverse, value);
        return true;
    }
    if (is_sketch(value)) return begin_sketch_undo(x, value);
    if (record_is_engine(value)) return add_series_undo(to, x, value);
    if (record_type(value) == VALUE_STREAM) return recording_add_stream_undo(to, x, value);
    if (!has_undo_by_element(x->spec, x->argc, value) ||
        undo_former_bytes(x->spec, x->argv + 2, x->argc - 2, value) > value_bytes(value))
        return false;
    uint8_t how = x->spec->temporal;
    const struct naming *naming = &namings[how];
    bool pops = how >= HISTORY_POP_HEAD,
         is_head = how == HISTORY_PUSH_HEAD || how == HISTORY_POP_HEAD;
    if (naming->type == VALUE_LIST)
        inverse_of_end(&u.inverse, value, is_head ? LIST_HEAD : LIST_TAIL, pops);
    else
        for (int64_t at = x->argc - 1 - naming->from_end; at > 1; at -= naming->step)
            inverse_of_element(&u.inverse, value, x->argv[at]);
    return true;
}
