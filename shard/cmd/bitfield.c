/* BITFIELD reads and writes numbers of 1 to 64 bits anywhere in a string. The command itself is
 * logged, because what it writes depends only on the string. */
#include "shard/cmd/bit_args.h"
#include "shard/cmd/cmd.h"
#include "shard/ds/bits.h"
#include "shard/exec/exec.h"
#include "shard/types/str.h"
#include "shard/types/trail.h"

/* ---- Helpers that SETBIT shares. */

bool bit_arg_offset(struct exec *x, uint32_t i, uint32_t width, uint64_t *at_out)
{
    struct bytes text = x->argv[i];
    bool grouped = width > 0 && text.len > 0 && text.data[0] == '#';
    if (grouped) text = bytes_view(text.data + 1, text.len - 1);
    int64_t at, last, beyond_first = width > 0 ? (int64_t)width - 1 : 0;
    bool ok = num_parse_i64(text, &at) && at >= 0 &&
              (!grouped || !__builtin_mul_overflow(at, (int64_t)width, &at)) &&
              !__builtin_add_overflow(at, beyond_first, &last) &&
              (uint64_t)last / 8 < x->string_bytes_max;
    if (ok)
        *at_out = (uint64_t)at;
    else
        reply_error(x->reply, "ERR bit offset is not an integer or out of range");
    return ok;
}

bool bit_try_edit(struct exec *x, struct change *c, uint64_t len, uint8_t **bytes_out,
                  bool *grown_out)
{
    *grown_out = c->e.record == NULL || str_len(c->e.record) < len;
    if (c->e.record == NULL) c->e.record = str_try_new(c->key.name, bytes_view("", 0), -1);
    *bytes_out = c->e.record == NULL ? NULL : str_try_edit(&c->e.record, len);
    if (likely(*bytes_out != NULL)) return true;
    exec_abandon(x, c);
    return false;
}

/* ---- the operations */

enum kind { GET, SET, INCRBY };
enum overflow { WRAP, SAT, FAIL };

struct operation {
    enum kind kind;
    enum overflow overflow;
    bool is_signed;
    uint32_t width;
    uint64_t at;
    int64_t number;
};

struct field {
    struct operation *ops;
    uint32_t count;
    bool writes;
    uint64_t bytes; /* The length that the string must have. */
};

/* Parses a type such as "u8" or "i64". Redis has no u64, because replies are signed. */
static bool read_type(struct exec *x, uint32_t i, struct operation *op)
{
    struct bytes text = x->argv[i];
    int64_t width = 0;
    op->is_signed = text.len > 0 && text.data[0] == 'i';
    if ((op->is_signed || (text.len > 0 && text.data[0] == 'u')) &&
        num_parse_i64(bytes_view(text.data + 1, text.len - 1), &width) && width >= 1 &&
        width <= (op->is_signed ? 64 : 63)) {
        op->width = (uint32_t)width;
        return true;
    }
    reply_error(x->reply, "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is "
                          "not supported but i64 is.");
    return false;
}

static bool read_overflow(struct exec *x, uint32_t i, enum overflow *overflow)
{
    static const char *const names[] = {[WRAP] = "WRAP", [SAT] = "SAT", [FAIL] = "FAIL"};
    for (uint32_t k = 0; k < COUNT_OF(names); k++) {
        if (!bytes_is(x->argv[i], names[k])) continue;
        *overflow = (enum overflow)k;
        return true;
    }
    reply_error(x->reply, "ERR Invalid OVERFLOW type specified");
    return false;
}

/* Parses the name of the operation at argv[i], which is followed by `left` arguments. */
static bool read_kind(struct exec *x, uint32_t i, uint32_t left, enum kind *kind)
{
    static const char *const names[] = {[GET] = "GET", [SET] = "SET", [INCRBY] = "INCRBY"};
    for (uint32_t k = 0; k < COUNT_OF(names); k++) {
        if (!bytes_is(x->argv[i], names[k]) || left < (k == GET ? 2u : 3u)) continue;
        *kind = (enum kind)k;
        return true;
    }
    reply_error(x->reply, ERR_SYNTAX);
    return false;
}

static bool read_operations(struct exec *x, struct field *f)
{
    enum overflow overflow = WRAP;
    f->ops = arena_alloc(x->scratch, x->argc / 3 * sizeof *f->ops + 1);
    for (uint32_t i = 2; i < x->argc;) {
        uint32_t left = x->argc - i - 1;
        if (bytes_is(x->argv[i], "OVERFLOW") && left > 0) {
            if (!read_overflow(x, i + 1, &overflow)) return false;
            i += 2;
            continue;
        }
        struct operation op = {.overflow = overflow};
        if (!read_kind(x, i, left, &op.kind) || !read_type(x, i + 1, &op) ||
            !bit_arg_offset(x, i + 2, op.width, &op.at))
            return false;
        if (op.kind != GET) {
            if (!exec_arg_i64(x, i + 3, &op.number)) return false;
            uint64_t bytes = (op.at + op.width - 1) / 8 + 1;
            if (bytes > f->bytes) f->bytes = bytes;
            f->writes = true;
        }
        f->ops[f->count++] = op;
        i += op.kind == GET ? 3 : 4;
    }
    return true;
}

/* ---- Arithmetic, in a type that is wider than any field. */

typedef __int128 wide;

static wide as_number(const struct operation *op, uint64_t bits)
{
    if (!op->is_signed) return bits;
    uint32_t unused = 64 - op->width;
    return (int64_t)(bits << unused) >> unused;
}

/* Wraps or saturates the number to the operation's type. Returns false if it did not fit. */
static bool fit(const struct operation *op, wide *number)
{
    wide max = ((wide)1 << (op->is_signed ? op->width - 1 : op->width)) - 1;
    wide min = op->is_signed ? -max - 1 : 0;
    if (*number >= min && *number <= max) return true;
    if (op->overflow == SAT)
        *number = *number > max ? max : min;
    else
        *number = as_number(op, (uint64_t)*number << (64 - op->width) >> (64 - op->width));
    return false;
}

/* Returns the signed number that SET stores. It copies a quirk of Redis: under OVERFLOW SAT, a
 * number so negative that max - number overflows 64 bits is treated as too large. */
static wide set_signed(const struct operation *op)
{
    wide max = ((wide)1 << (op->width - 1)) - 1;
    bool beyond = op->overflow == SAT && op->width < 64 && max - op->number > INT64_MAX;
    return beyond ? INT64_MAX : op->number;
}

/* Runs SET or INCRBY. Returns true if the string has changed, which includes having grown. */
static bool write_number(struct exec *x, const struct operation *op, uint8_t *bytes, size_t len,
                         bool grown)
{
    wide old = as_number(op, bits_get(bytes_view(bytes, len), op->at, op->width));
    /* For an unsigned field, SET reads a negative number as 64 unsigned bits, so it overflows. */
    wide number = op->kind == INCRBY ? old + op->number
                  : op->is_signed    ? set_signed(op)
                                     : (wide)(uint64_t)op->number;
    if (!fit(op, &number) && op->overflow == FAIL) {
        reply_null(x->reply);
        return false;
    }
    reply_i64(x->reply, (int64_t)(op->kind == INCRBY ? number : old));
    if (number == old) return grown;
    bits_put(bytes, op->at, op->width, (uint64_t)number);
    return true;
}

static void read_number(struct exec *x, const struct operation *op, struct bytes s)
{
    reply_i64(x->reply, (int64_t)as_number(op, bits_get(s, op->at, op->width)));
}

/* ---- the commands */

static void only_read(struct exec *x, const struct field *f)
{
    struct record *r;
    char tmp[NUM_I64_TEXT_MAX];
    if (!exec_read_as(x, x->argv[1], VALUE_STRING, &r)) return;
    struct bytes s = r == NULL ? bytes_view("", 0) : str_view(r, tmp);
    reply_array(x->reply, f->count);
    for (uint32_t i = 0; i < f->count; i++)
        read_number(x, &f->ops[i], s);
}

static void run_bitfield_ro(struct exec *x)
{
    struct field f = {0};
    if (!read_operations(x, &f)) return;
    if (f.writes)
        reply_error(x->reply, "ERR BITFIELD_RO only supports the GET subcommand");
    else
        only_read(x, &f);
}

static void run_bitfield(struct exec *x)
{
    struct field f = {0};
    if (!read_operations(x, &f)) return;
    if (!f.writes) {
        only_read(x, &f);
        return;
    }
    struct change c;
    uint8_t *bytes;
    bool grown, changed = false;
    if (!exec_open_as(x, x->argv[1], VALUE_STRING, &c) ||
        !bit_try_edit(x, &c, f.bytes, &bytes, &grown))
        return;
    size_t len = str_len(c.e.record);
    reply_array(x->reply, f.count);
    for (uint32_t i = 0; i < f.count; i++) {
        const struct operation *op = &f.ops[i];
        if (unlikely(value_trail != NULL) && op->kind != GET)
            value_trail->bytes_change(c.e.record, op->at / 8, (op->at % 8 + op->width + 7) / 8);
        if (op->kind == GET)
            read_number(x, op, bytes_view(bytes, len));
        else
            changed |= write_number(x, op, bytes, len, grown);
    }
    if (!changed && !grown) {
        exec_put_back(x, &c);
        return;
    }
    /* If the string only grew and all writes failed, there is no keyspace event. */
    if (exec_commit(x, &c, NOTIFY_STRING, changed ? "setbit" : NULL)) exec_log_same(x, &c);
}

/* ---- Command specs. */

static uint32_t flags_of_bitfield(const struct bytes *argv, uint32_t argc)
{
    for (uint32_t i = 2; i < argc; i++)
        if (bytes_is(argv[i], "SET") || bytes_is(argv[i], "INCRBY"))
            return KEY_RW | KEY_ACCESS | KEY_UPDATE;
    return KEY_RO | KEY_ACCESS;
}

// clang-format off
#define ONE_KEY .acl = ACL_BITMAP, .keys = {1, 1, 1}, .spread = SPREAD_KEY, .group = "bitmap"

static const struct cmd_spec rows[] = {
    {.name = "BITFIELD", .run = run_bitfield, .arity = -2, .flags = CMD_WRITE | CMD_DENYOOM, ONE_KEY, .opcode = OP_BITFIELD, .preset = PRESET_DATA, .call_key_flags = flags_of_bitfield,
     .key_flags = KEY_RW | KEY_ACCESS | KEY_UPDATE | KEY_VARIABLE, .since = "3.2.0", .complexity = "O(1) for each operation",
     .summary = "Reads, sets and adds to integers of any width in a string.",
     .syntax = "key [<GET encoding offset | [OVERFLOW <WRAP | SAT | FAIL>] <SET encoding offset value | INCRBY encoding offset increment>> ...]"},
    {.name = "BITFIELD_RO", .run = run_bitfield_ro, .arity = -2, .flags = CMD_READONLY | CMD_FAST, ONE_KEY, .key_flags = KEY_RO | KEY_ACCESS, .preset = PRESET_DATA,
     .since = "6.0.0", .complexity = "O(1) for each operation", .summary = "Reads integers of any width in a string.",
     .syntax = "key [GET encoding offset [GET encoding offset ...]]"},
};
// clang-format on

const struct cmd_table bitfield_cmds = {.rows = rows, .count = COUNT_OF(rows)};
