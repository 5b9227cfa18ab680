/* The commands that treat a string as a bitmap. BITFIELD is in bitfield.c. */
#include "shard/ds/bits.h"

#include "shard/cmd/bit_args.h"
#include "shard/cmd/cmd.h"
#include "shard/cmd/store.h"
#include "shard/exec/exec.h"
#include "shard/exec/meter.h"
#include "shard/types/str.h"
#include "shard/types/trail.h"

/* ---- one bit */

static void run_setbit(struct exec *x)
{
    uint64_t at;
    int64_t bit;
    if (!bit_arg_offset(x, 2, 0, &at)) return;
    if (!exec_arg_range(x, 3, 0, 1, "ERR bit is not an integer or out of range", &bit)) return;
    struct change c;
    if (!exec_open_as(x, x->argv[1], VALUE_STRING, &c)) return;
    uint8_t *byte;
    bool grown;
    if (!bit_try_edit(x, &c, at / 8 + 1, &byte, &grown)) return;
    byte += at / 8;
    unsigned mask = 0x80u >> (at & 7);
    bool was = *byte & mask;
    if (was == bit && !grown) {
        exec_put_back(x, &c);
        reply_i64(x->reply, was);
        return;
    }
    if (unlikely(value_trail != NULL)) value_trail->bytes_change(c.e.record, at / 8, 1);
    *byte = (uint8_t)(bit ? *byte | mask : *byte & ~mask);
    char offset[NUM_I64_TEXT_MAX];
    uint8_t now = *byte;
    if (!exec_commit(x, &c, NOTIFY_STRING, "setbit")) return;
    struct bytes args[3] = {c.key.name,
                            bytes_view(offset, num_format_i64(offset, (int64_t)(at / 8))),
                            bytes_view(&now, 1)};
    exec_log(x, &c, OP_SETRANGE, args, 3);
    reply_i64(x->reply, was);
}

static void run_getbit(struct exec *x)
{
    uint64_t at;
    struct record *r;
    if (!bit_arg_offset(x, 2, 0, &at) || !exec_read_as(x, x->argv[1], VALUE_STRING, &r)) return;
    char tmp[NUM_I64_TEXT_MAX];
    reply_i64(x->reply, r == NULL ? 0 : (int64_t)bits_get(str_view(r, tmp), at, 1));
}

/* ---- a range: BITCOUNT and BITPOS */

struct range {
    /* The range as the client gave it: inclusive, and from the end if negative. */
    int64_t start, end;
    bool in_bits;
};

static bool read_unit(struct exec *x, uint32_t i, struct range *range)
{
    if (i >= x->argc) return true;
    range->in_bits = bytes_is(x->argv[i], "BIT");
    if (range->in_bits || bytes_is(x->argv[i], "BYTE")) return true;
    reply_error(x->reply, ERR_SYNTAX);
    return false;
}

/* Converts the range to the bits [from, to). Returns false if it is empty. */
static bool resolve(const struct range *range, struct bytes s, uint64_t *from, uint64_t *to)
{
    int64_t len = (int64_t)s.len * (range->in_bits ? 8 : 1);
    int64_t start = range->start < 0 ? range->start + len : range->start;
    int64_t end = range->end < 0 ? range->end + len : range->end;
    if (start < 0) start = 0;
    if (end < 0) end = 0;
    if (end >= len) end = len - 1;
    if (start > end) return false;
    uint64_t unit = range->in_bits ? 1 : 8;
    *from = (uint64_t)start * unit;
    *to = (uint64_t)(end + 1) * unit;
    return true;
}

static void run_bitcount(struct exec *x)
{
    struct range range = {.start = 0, .end = -1};
    if (x->argc == 3 || x->argc > 5) {
        reply_error(x->reply, ERR_SYNTAX);
        return;
    }
    if (x->argc > 3 && (!exec_arg_i64(x, 2, &range.start) || !exec_arg_i64(x, 3, &range.end) ||
                        !read_unit(x, 4, &range)))
        return;
    struct record *r;
    if (!exec_read_as(x, x->argv[1], VALUE_STRING, &r)) return;
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes s = r == NULL ? bytes_view("", 0) : str_view(r, tmp);
    uint64_t from, to;
    /* Check for an inverted range here. If both ends are before the first bit, resolve() would
     * clamp both to that bit and count it. */
    bool inverted = range.start < 0 && range.end < 0 && range.start > range.end;
    bool any = !inverted && resolve(&range, s, &from, &to);
    reply_i64(x->reply, any ? (int64_t)bits_count(s, from, to) : 0);
}

static void run_bitpos(struct exec *x)
{
    struct range range = {.start = 0, .end = -1};
    int64_t bit;
    if (!exec_arg_i64(x, 2, &bit)) return;
    if (bit != 0 && bit != 1) {
        reply_error(x->reply, "ERR The bit argument must be 1 or 0.");
        return;
    }
    if (x->argc > 6) {
        reply_error(x->reply, ERR_SYNTAX);
        return;
    }
    if (x->argc > 3 && (!exec_arg_i64(x, 3, &range.start) || !read_unit(x, 5, &range))) return;
    if (x->argc > 4 && !exec_arg_i64(x, 4, &range.end)) return;
    struct record *r;
    if (!exec_read_as(x, x->argv[1], VALUE_STRING, &r)) return;
    if (r == NULL) { /* A missing key is an endless run of zeros. */
        reply_i64(x->reply, bit ? -1 : 0);
        return;
    }
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes s = str_view(r, tmp);
    uint64_t from, to, at = BITS_NONE;
    if (resolve(&range, s, &from, &to)) {
        at = bits_find(s, bit, from, to);
        /* If the client gave no end, the string counts as padded with zeros, so a clear bit is
         * found just past it. */
        if (at == BITS_NONE && bit == 0 && x->argc < 5) at = to;
    }
    reply_i64(x->reply, at == BITS_NONE ? -1 : (int64_t)at);
}

/* ---- BITOP */

static const struct op {
    const char *name;
    enum bits_op op;
    uint32_t sources_min;
} ops[] = {
    {"AND", BITS_AND, 1}, {"OR", BITS_OR, 1},       {"XOR", BITS_XOR, 1},
    {"NOT", BITS_NOT, 1}, {"DIFF", BITS_DIFF, 2},   {"DIFF1", BITS_DIFF1, 2},
    {"ONE", BITS_ONE, 1}, {"ANDOR", BITS_ANDOR, 2},
};

/* Returns NULL after an error reply. */
static const struct op *read_op(struct exec *x, uint32_t sources)
{
    const struct op *op = NULL;
    for (size_t i = 0; i < COUNT_OF(ops) && op == NULL; i++)
        if (bytes_is(x->argv[1], ops[i].name)) op = &ops[i];
    if (op == NULL) {
        reply_error(x->reply, ERR_SYNTAX);
    } else if (op->op == BITS_NOT && sources != 1) {
        reply_error(x->reply, "ERR BITOP NOT must be called with a single source key.");
        op = NULL;
    } else if (sources < op->sources_min) {
        reply_errorf(x->reply, "ERR BITOP %s must be called with at least two source keys.",
                     op->name);
        op = NULL;
    }
    return op;
}

/* Returns views of the sources, valid until the first change, or NULL after an error reply. */
static struct bytes *read_sources(struct exec *x, uint32_t count, size_t *longest)
{
    struct bytes *from = arena_alloc(x->scratch, count * sizeof *from);
    *longest = 0;
    for (uint32_t i = 0; i < count; i++) {
        struct record *r;
        if (!exec_read_as(x, x->argv[3 + i], VALUE_STRING, &r)) return NULL;
        from[i] = bytes_view("", 0);
        if (r == NULL) continue;
        char tmp[NUM_I64_TEXT_MAX];
        from[i] = str_view(r, tmp);
        if (record_encoding(r) == ENC_INT) {
            uint8_t *own = arena_alloc(x->scratch, from[i].len);
            memcpy(own, from[i].data, from[i].len);
            from[i].data = own;
        }
        if (from[i].len > *longest) *longest = from[i].len;
    }
    return from;
}

static void run_bitop(struct exec *x)
{
    uint32_t count = x->argc - 3;
    size_t longest;
    const struct op *op = read_op(x, count);
    if (op == NULL || !exec_afford_keys(x, 3, count)) return;
    struct bytes *from = read_sources(x, count, &longest);
    if (from == NULL) return;
    if (longest == 0) {
        store_nothing(x, x->argv[2]);
        return;
    }
    exec_build_for(x, x->argv[2]);
    struct record *fresh = str_try_new(x->argv[2], bytes_view("", 0), -1);
    uint8_t *out = fresh == NULL ? NULL : str_try_edit(&fresh, longest);
    if (out == NULL) {
        if (fresh != NULL) record_free(fresh);
        exec_reply_nomem(x);
        return;
    }
    bits_combine(op->op, from, count, out, longest);
    store_result(x, x->argv[2], fresh, NOTIFY_STRING, "set");
}

/* ---- Command specs. */

// clang-format off
#define ONE_KEY .acl = ACL_BITMAP, .keys = {1, 1, 1}, .spread = SPREAD_KEY, .group = "bitmap"
#define RO_ACCESS (KEY_RO | KEY_ACCESS)

static const struct cmd_key_spec bitop_specs[] = {
    {.flags = KEY_OW | KEY_UPDATE, .begin_index = 2, .step = 1},
    {.flags = KEY_RO | KEY_ACCESS, .begin_index = 3, .last_key = -1, .step = 1},
};
static const struct cmd_spec rows[] = {
    {.name = "BITCOUNT", .run = run_bitcount, .arity = -2, .flags = CMD_READONLY, ONE_KEY, .key_flags = RO_ACCESS, .since = "2.6.0", .preset = PRESET_DATA,
     .complexity = "O(N), N the length looked at", .summary = "Counts the bits that are set in a string, or in a part of it.",
     .syntax = "key [start end [BYTE | BIT]]", .history = "7.0.0:Added the `BYTE|BIT` option."},
    {.name = "BITOP", .run = run_bitop, .arity = -4, .flags = CMD_WRITE | CMD_DENYOOM, .acl = ACL_BITMAP, .keys = {2, -1, 1}, .spread = SPREAD_KEY,
     .key_specs = bitop_specs, .key_specs_count = COUNT_OF(bitop_specs), .group = "bitmap", .since = "2.6.0", .preset = PRESET_DATA,
     .complexity = "O(N), N the length of all strings", .summary = "Combines strings bit by bit and stores the result.",
     .syntax = "<AND | OR | XOR | NOT | DIFF | DIFF1 | ANDOR | ONE> destkey key [key ...]",
     .history = "8.2.0:Added the `DIFF`, `DIFF1`, `ANDOR` and `ONE` operations."},
    {.name = "BITPOS", .run = run_bitpos, .arity = -3, .flags = CMD_READONLY, ONE_KEY, .key_flags = RO_ACCESS, .since = "2.8.7", .preset = PRESET_DATA,
     .complexity = "O(N), N the length looked at", .summary = "Finds the first bit of a string that is set, or that is not.",
     .syntax = "key bit [start [end [BYTE | BIT]]]", .history = "7.0.0:Added the `BYTE|BIT` option."},
    {.name = "GETBIT", .run = run_getbit, .arity = 3, .flags = CMD_READONLY | CMD_FAST, ONE_KEY, .key_flags = RO_ACCESS, .since = "2.2.0", .preset = PRESET_DATA,
     .complexity = "O(1)", .summary = "Returns one bit of a string.", .syntax = "key offset"},
    {.name = "SETBIT", .run = run_setbit, .arity = 4, .flags = CMD_WRITE | CMD_DENYOOM, ONE_KEY, .key_flags = KEY_RW | KEY_ACCESS | KEY_UPDATE, .preset = PRESET_DATA, .traits = TRAIT_BIT_OFFSET,
     .since = "2.2.0", .complexity = "O(1)", .summary = "Sets or clears one bit of a string, lengthening it as needed.", .syntax = "key offset value"},
};
// clang-format on

const struct cmd_table bits_cmds = {.rows = rows, .count = COUNT_OF(rows)};
