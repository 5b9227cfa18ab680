/* The engine, its command table, and the commands that change an array. */
#include "engines/array/commands.h"

#include "engines/engines.h"
#include "shard/base/num.h"

bool array__arg_index(struct exec *x, uint32_t i, uint64_t *out)
{
    return (num_parse_u64(x->argv[i], out) && *out <= ARRAY_INDEX_MAX) ||
           exec_refuse(x, "ERR invalid array index");
}

bool array__arg_limit(struct exec *x, uint32_t i, int64_t *out)
{
    return exec_arg_i64(x, i, out) && (*out > 0 || exec_refuse(x, "ERR LIMIT must be positive"));
}

bool array__read(struct exec *x, struct array **out)
{
    struct engine_value *v;
    if (!engine_key_read(x, x->argv[1], &array_type, &v)) return false;
    *out = array_of(v);
    return true;
}

void array__reply_index(struct reply *r, uint64_t index)
{
    char digits[NUM_I64_TEXT_MAX];
    if (index <= INT64_MAX)
        reply_i64(r, (int64_t)index);
    else
        reply_big_number(r, bytes_view(digits, num_format_u64(digits, index)));
}

/* ---- Checking a change. */

struct edit {
    struct engine_key key;
    struct array *array; /* NULL if the key does not exist. */
    struct buf effect;
    uint64_t count_before, count;
};

static bool edit_begin(struct exec *x, struct edit *e)
{
    if (!engine_key_open(x, x->argv[1], &array_type, &e->key)) return false;
    e->array = array_of(e->key.value);
    e->count = e->count_before = e->array != NULL ? e->array->count : 0;
    buf_init(&e->effect, MEM_EXEC);
    return true;
}

static bool perform(struct exec *x, struct edit *e, const char *event)
{
    struct bytes effect = buf_bytes(&e->effect);
    if (!x->replay && !exec_reserve(x, x->argv[1].len + effect.len)) return false;
    if (!engine_key_create(x, &e->key)) return false;
    if (array_type.apply(e->key.value, effect) != RC_OK) {
        engine_key_put_back(x, &e->key);
        exec_reply_nomem(x);
        return false;
    }
    e->count = array_of(e->key.value)->count;
    if (e->count > 0 && !engine_key_commit(x, &e->key, effect, NULL)) return false;
    exec_notify(x, &e->key.change.key, NOTIFY_ARRAY, event);
    if (e->count == 0) engine_key_delete(x, &e->key, NULL);
    return true;
}

/* Applies and logs the effect that the command has built, unless it is empty. */
static bool edit_end(struct exec *x, struct edit *e, const char *event)
{
    bool done = e->effect.len == 0 || perform(x, e, event);
    buf_free(&e->effect);
    return done;
}

/* Checks that argv[2], argv[2 + step] and so on are valid indexes. */
static bool check_indexes(struct exec *x, uint32_t step)
{
    uint64_t index;
    for (uint32_t i = 2; i < x->argc; i += step)
        if (!array__arg_index(x, i, &index)) return false;
    return true;
}

static uint64_t checked_index(const struct exec *x, uint32_t i)
{
    uint64_t index;
    return num_parse_u64(x->argv[i], &index) ? index : 0;
}

static bool check_pairs(struct exec *x)
{
    if (x->argc % 2 != 0) exec_reply_arity(x);
    return x->argc % 2 == 0;
}

/* ---- Commands that address elements by index. */

static void run_set(struct exec *x)
{
    struct edit e;
    uint64_t index;
    if (!array__arg_index(x, 2, &index)) return;
    if (x->argc - 4 > ARRAY_INDEX_MAX - index) {
        reply_error(x->reply, "ERR array index overflow");
        return;
    }
    if (!edit_begin(x, &e)) return;
    for (uint32_t i = 3; i < x->argc; i++)
        array_effect_set(&e.effect, index++, x->argv[i]);
    if (edit_end(x, &e, "arset")) array__reply_index(x->reply, e.count - e.count_before);
}

static void run_mset(struct exec *x)
{
    struct edit e;
    if (!check_pairs(x) || !check_indexes(x, 2) || !edit_begin(x, &e)) return;
    for (uint32_t i = 2; i < x->argc; i += 2)
        array_effect_set(&e.effect, checked_index(x, i), x->argv[i + 1]);
    if (edit_end(x, &e, "armset")) array__reply_index(x->reply, e.count - e.count_before);
}

/* Deletes index ranges. `step` is the number of arguments per range: 1 for a single index, 2 for a
 * pair of bounds. */
static void delete_ranges(struct exec *x, uint32_t step, const char *event)
{
    struct edit e;
    if (!check_indexes(x, 1) || !edit_begin(x, &e)) return;
    for (uint32_t i = 2; i < x->argc; i += step) {
        struct array_walk w =
            array_walk(e.array, checked_index(x, i), checked_index(x, i + step - 1));
        if (array_next(&w)) array_effect_delete(&e.effect, w.low, w.high);
    }
    if (edit_end(x, &e, event)) array__reply_index(x->reply, e.count_before - e.count);
}

static void run_del(struct exec *x)
{
    delete_ranges(x, 1, "ardel");
}

static void run_delrange(struct exec *x)
{
    if (check_pairs(x)) delete_ranges(x, 2, "ardelrange");
}

/* ---- Commands that use the insert cursor. */

static void run_insert(struct exec *x)
{
    struct edit e;
    if (!edit_begin(x, &e)) return;
    uint64_t next = e.array != NULL ? e.array->next : 0;
    if (x->argc - 2 > UINT64_MAX - next) {
        reply_error(x->reply, "ERR insert index overflow");
        return;
    }
    for (uint32_t i = 2; i < x->argc; i++)
        array_effect_set(&e.effect, next++, x->argv[i]);
    array_effect_seek(&e.effect, next);
    if (edit_end(x, &e, "arinsert")) array__reply_index(x->reply, next - 1);
}

static void run_seek(struct exec *x)
{
    struct edit e;
    uint64_t next;
    if (!num_parse_u64(x->argv[2], &next)) {
        reply_error(x->reply, "ERR invalid array index");
        return;
    }
    if (!edit_begin(x, &e)) return;
    if (e.array != NULL) array_effect_seek(&e.effect, next);
    if (edit_end(x, &e, "arseek")) reply_i64(x->reply, e.array != NULL);
}

static uint64_t before(uint64_t index, uint64_t len)
{
    return (index == 0 ? len : index) - 1;
}

/* Rearranges an array that is used as a ring buffer for a new size. The newest elements, back to
 * the first gap, move to the front, oldest first. Returns false if memory runs out. */
static bool unroll_ring(struct edit *e, uint64_t len, uint64_t size, uint64_t *kept_out)
{
    uint64_t next = e->array->next, kept = 0;
    uint64_t oldest = next == 0 ? 0 : (next - 1) % len + 1;
    for (; kept < lower(size, len) && array_get(e->array, before(oldest, len)).data != NULL; kept++)
        oldest = before(oldest, len);
    for (uint64_t i = 0; i < kept; i++, oldest = oldest + 1 == len ? 0 : oldest + 1) {
        struct bytes text = array_get(e->array, oldest);
        if (!buf_try_room(&e->effect, ARRAY_SET_HEAD_BYTES + text.len)) return false;
        array_effect_set(&e->effect, i, text);
    }
    *kept_out = kept;
    return true;
}

static void run_ring(struct exec *x)
{
    struct edit e;
    int64_t given;
    if (!exec_arg_range(x, 2, INT64_MIN, INT64_MAX, "ERR invalid size", &given)) return;
    if (given <= 0) {
        reply_error(x->reply, "ERR size must be positive");
        return;
    }
    if (!edit_begin(x, &e)) return;
    uint64_t size = (uint64_t)given, len = array_len(e.array), filled = len;
    uint64_t next = e.array != NULL ? e.array->next : 0;
    bool has_wrapped = next > 0 && next < len;
    if (len > size || (has_wrapped && len < size)) {
        if (!unroll_ring(&e, len, size, &filled)) {
            buf_free(&e.effect);
            exec_reply_nomem(x);
            return;
        }
        next = filled;
    }
    for (uint32_t i = 3; i < x->argc; i++) {
        next = next % size + 1;
        array_effect_set(&e.effect, next - 1, x->argv[i]);
        filled = higher(filled, next);
    }
    if (filled < len) array_effect_delete(&e.effect, filled, len - 1);
    array_effect_seek(&e.effect, next);
    if (edit_end(x, &e, "arring")) array__reply_index(x->reply, next - 1);
}

// clang-format off
#define OF_ARRAY .keys = {1, 1, 1}, .spread = SPREAD_KEY, .group = "array", .since = "8.8.0", .preset = PRESET_DATA
#define READS(more) .flags = CMD_READONLY | (more), .key_flags = KEY_RO | KEY_ACCESS, OF_ARRAY
#define GROWS(more) .flags = CMD_WRITE | CMD_DENYOOM | (more), .key_flags = KEY_RW | KEY_UPDATE, OF_ARRAY
#define SHRINKS(more) .flags = CMD_WRITE | CMD_SHRINKS | (more), .key_flags = KEY_RW | KEY_DELETE, .temporal = HISTORY_RECORDED, OF_ARRAY
static const struct cmd_spec rows[] = {
    {.name = "ARCOUNT", .run = array__run_count, .arity = 2, READS(CMD_FAST),
     .complexity = "O(1)", .summary = "Returns the number of elements of an array.", .syntax = "key"},
    {.name = "ARDEL", .run = run_del, .arity = -3, SHRINKS(CMD_FAST),
     .complexity = "O(log N) for each index", .summary = "Deletes elements of an array, and leaves gaps.", .syntax = "key index [index ...]"},
    {.name = "ARDELRANGE", .run = run_delrange, .arity = -4, SHRINKS(0),
     .complexity = "O(log N + M), M the elements deleted", .summary = "Deletes the elements in ranges of an array.", .syntax = "key start end [start end ...]"},
    {.name = "ARGET", .run = array__run_get, .arity = 3, READS(CMD_FAST),
     .complexity = "O(log N)", .summary = "Returns the element at an index of an array.", .syntax = "key index"},
    {.name = "ARGETRANGE", .run = array__run_getrange, .arity = 4, READS(0),
     .complexity = "O(log N + M), M the length of the range", .summary = "Returns a range of an array, with nil for its gaps.", .syntax = "key start end"},
    {.name = "ARGREP", .run = array__run_grep, .arity = -6, READS(0),
     .complexity = "O(log N + M), M the elements in the range", .summary = "Returns the indexes of the elements that match.", .syntax = "key start end <EXACT string | MATCH string | GLOB pattern | RE pattern> [<EXACT string | MATCH string | GLOB pattern | RE pattern> ...] [AND | OR] [LIMIT limit] [WITHVALUES] [NOCASE]"},
    {.name = "ARINFO", .run = array__run_info, .arity = -2, READS(0),
     .complexity = "O(1); O(N) with FULL", .summary = "Returns figures of an array.", .syntax = "key [FULL]"},
    {.name = "ARINSERT", .run = run_insert, .arity = -3, GROWS(CMD_FAST),
     .complexity = "O(log N) for each value", .summary = "Sets elements of an array from its cursor on.", .syntax = "key value [value ...]"},
    {.name = "ARLASTITEMS", .run = array__run_lastitems, .arity = -3, READS(0),
     .complexity = "O(log N) for each element returned", .summary = "Returns the elements of an array that were inserted last.", .syntax = "key count [REV]"},
    {.name = "ARLEN", .run = array__run_len, .arity = 2, READS(CMD_FAST),
     .complexity = "O(log N)", .summary = "Returns the highest index of an array, plus one.", .syntax = "key"},
    {.name = "ARMGET", .run = array__run_mget, .arity = -3, READS(CMD_FAST),
     .complexity = "O(log N) for each index", .summary = "Returns the elements at indexes of an array.", .syntax = "key index [index ...]"},
    {.name = "ARMSET", .run = run_mset, .arity = -4, GROWS(CMD_FAST),
     .complexity = "O(log N) for each value", .summary = "Sets elements at indexes of an array.", .syntax = "key index value [index value ...]"},
    {.name = "ARNEXT", .run = array__run_next, .arity = 2, READS(CMD_FAST),
     .complexity = "O(1)", .summary = "Returns the cursor of an array.", .syntax = "key"},
    {.name = "AROP", .run = array__run_op, .arity = -5, READS(0),
     .complexity = "O(log N + M), M the elements in the range", .summary = "Sums up, compares or counts a range of an array.", .syntax = "key start end <SUM | MIN | MAX | AND | OR | XOR | MATCH value | USED>"},
    {.name = "ARRING", .run = run_ring, .arity = -4, GROWS(0),
     .complexity = "O(log N) for each value; O(N) if the size changes", .summary = "Inserts elements into an array that is used as a ring.", .syntax = "key size value [value ...]"},
    {.name = "ARSCAN", .run = array__run_scan, .arity = -4, READS(0),
     .complexity = "O(log N + M), M the elements returned", .summary = "Returns the elements in a range of an array, with their indexes.", .syntax = "key start end [LIMIT limit]"},
    {.name = "ARSEEK", .run = run_seek, .arity = 3, .flags = CMD_WRITE | CMD_FAST, .key_flags = KEY_RW | KEY_UPDATE, .temporal = HISTORY_RECORDED, OF_ARRAY,
     .complexity = "O(1)", .summary = "Sets the cursor of an array.", .syntax = "key index"},
    {.name = "ARSET", .run = run_set, .arity = -4, GROWS(CMD_FAST),
     .complexity = "O(log N) for each value", .summary = "Sets elements of an array from an index on.", .syntax = "key index value [value ...]"},
};
// clang-format on
static const struct cmd_table cmds = {.rows = rows, .count = COUNT_OF(rows)};

const struct engine array_engine = {
    .name = "array",
    .id = ENGINE_ID(array),
    .cmds = &cmds,
    .types = &array_type,
    .types_count = 1,
};
