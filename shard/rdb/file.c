/* The layout of an RDB file:
 *
 *   "REDIS" | version, 4 digits (or "VALKEY" | 3 digits) | (opcode …)* | ff | checksum
 *   a key: (opcodes about it) | type | name | value
 *
 * The checksum, from version 5 on, is the crc64 of all earlier bytes, or 0 for none. */
#include "shard/base/assert.h"
#include "shard/base/num.h"
#include "shard/rdb/indexes.h"
#include "shard/rdb/rdb.h"
#include "shard/rdb/templates.h"
#include "shard/rdb/types.h"

#define TEXT_KEEP_BYTES (1u << 20)

uint8_t rdb_type_in(uint32_t version, uint8_t byte)
{
    if (version < RDB_VERSION_VALKEY)
        return byte < RDB_TYPE_COUNT || (byte == RDB_SET_TIMES && version <= RDB_VERSION_MAX)
                   ? byte
                   : RDB_UNKNOWN;
    return byte < RDB_HASH_TIMES_1    ? byte
           : byte == RDB_HASH_TIMES_1 ? RDB_HASH_TIMES_VALKEY
                                      : RDB_UNKNOWN;
}

bool rdb_open(struct rdb_file *f, struct rdb_in *in)
{
    struct bytes head;
    uint64_t version = 0;
    *f = (struct rdb_file){.in = in};
    if (in->size - rdb_offset(in) < 9) return rdb_fail(in, RC_CORRUPT, "too short for an RDB file");
    if (!rdb_take(in, 9, &head)) return false;
    bool valkey = memcmp(head.data, "VALKEY", 6) == 0;
    if (!valkey && memcmp(head.data, "REDIS", 5) != 0)
        return rdb_fail_at(in, 0, RC_CORRUPT, "no RDB file: it does not begin with REDIS");
    for (size_t i = valkey ? 6 : 5; i < 9; i++) {
        if (head.data[i] < '0' || head.data[i] > '9')
            return rdb_fail_at(in, 5, RC_CORRUPT, "no version stands behind the name");
        version = version * 10 + (head.data[i] - '0');
    }
    f->version = (uint32_t)version;
    return valkey || version < RDB_VERSION_VALKEY ||
           rdb_fail_at(in, 5, RC_UNSUPPORTED, "RDB version %u is none of Redis's", f->version);
}

/* ---- Entries that are not keys. */

static bool take_db(struct rdb_file *f)
{
    uint64_t db;
    if (!rdb_take_length(f->in, &db)) return false;
    if (db > INT32_MAX) return rdb_fail(f->in, RC_CORRUPT, "no database has such a number");
    f->db = (uint32_t)db;
    return true;
}

static bool skip_lengths(struct rdb_in *in, uint32_t count)
{
    uint64_t unused;
    while (count-- > 0)
        if (!rdb_take_length(in, &unused)) return false;
    return true;
}

static bool take_seconds(struct rdb_file *f)
{
    uint32_t seconds;
    if (!rdb_take_u32(f->in, &seconds)) return false;
    f->expire_ms = (int64_t)seconds * 1000;
    return true;
}

static bool take_ms(struct rdb_file *f)
{
    uint64_t ms;
    if (!rdb_take_u64(f->in, &ms)) return false;
    f->expire_ms = (int64_t)ms;
    return f->expire_ms >= 0 || rdb_fail(f->in, RC_CORRUPT, "a key expires at no time");
}

static bool take_idle(struct rdb_file *f)
{
    uint64_t seconds;
    if (!rdb_take_length(f->in, &seconds)) return false;
    f->idle_s = (int64_t)(seconds < INT32_MAX ? seconds : INT32_MAX);
    return true;
}

static bool take_frequency(struct rdb_file *f)
{
    uint8_t frequency;
    if (!rdb_take_byte(f->in, &frequency)) return false;
    f->frequency = frequency;
    return true;
}

static bool take_about(struct rdb_file *f)
{
    return rdb_take_text(f->in, RDB_NAME, &f->key) && rdb_take_text(f->in, RDB_PASSING, &f->value);
}

static enum rdb_what end(struct rdb_file *f)
{
    struct rdb_in *in = f->in;
    uint64_t want, at = rdb_offset(in);
    if (f->version < 5) return RDB_END;
    rdb_sum(in);
    uint64_t have = in->crc;
    if (!rdb_take_u64(in, &want)) return RDB_BAD;
    if (!in->sums || want == 0 || want == have) return RDB_END;
    (void)rdb_fail_at(in, at, RC_CORRUPT,
                      "the checksum is %016llx, but that of what is there is %016llx: some byte "
                      "before is damaged",
                      (unsigned long long)want, (unsigned long long)have);
    return RDB_BAD;
}

/* ---- Reading the file's entries in order */

/* Consumes an opcode that gives the caller no entry, such as the next key's database or expiry.
 * Returns false for any other opcode. *ok is set to false if reading it failed. */
static bool take_small(struct rdb_file *f, uint8_t opcode, bool *ok)
{
    switch (opcode) {
    case RDB_OP_DB:
        *ok = take_db(f);
        return true;
    case RDB_OP_SIZES:
        *ok = skip_lengths(f->in, 2);
        return true;
    case RDB_OP_SLOT:
        *ok = skip_lengths(f->in, 3);
        return true;
    case RDB_OP_EXPIRE:
        *ok = take_seconds(f);
        return true;
    case RDB_OP_EXPIRE_MS:
        *ok = take_ms(f);
        return true;
    case RDB_OP_IDLE:
        *ok = take_idle(f);
        return true;
    case RDB_OP_FREQUENCY:
        *ok = take_frequency(f);
        return true;
    case RDB_OP_AUX:
        *ok = take_about(f);
        if (!*ok || !bytes_is(f->key, RDB_BLESSED)) return !*ok;
        f->is_blessed = true;
        return true;
    case RDB_OP_TEMPLATE:
        if (f->version >= RDB_VERSION_VALKEY) return false;
        *ok = rdb_take_template(f->in);
        return true;
    case RDB_OP_MODULE_AUX:
        *ok = rdb_take_module_aux(f->in);
        return !*ok || f->in->text[RDB_REWRITTEN].len == 0;
    default:
        return false;
    }
}

static enum rdb_what next_other(struct rdb_file *f, uint8_t opcode)
{
    switch (opcode) {
    case RDB_OP_END:
        return end(f);
    case RDB_OP_AUX:
        return bytes_is(f->key, RDB_JAVASCRIPT) ? RDB_FUNCTIONS : RDB_ABOUT;
    case RDB_OP_FUNCTION:
        return rdb_take_text(f->in, RDB_PASSING, &f->value) ? RDB_FUNCTIONS : RDB_BAD;
    case RDB_OP_MODULE_AUX:
        f->value = buf_bytes(&f->in->text[RDB_REWRITTEN]);
        return RDB_COMMANDS;
    case RDB_OP_KEY_METADATA:
        (void)rdb_fail(f->in, RC_UNSUPPORTED, "a key with metadata of a module");
        return RDB_BAD;
    case RDB_OP_FUNCTION_1:
        (void)rdb_fail(f->in, RC_UNSUPPORTED, "functions in the form of a test version of Redis 7");
        return RDB_BAD;
    default:
        break;
    }
    f->type = rdb_type_in(f->version, opcode);
    if (f->type == RDB_UNKNOWN) {
        if (rdb_known_version(f->version) != f->version)
            (void)rdb_fail_at(
                f->in, f->key_offset, RC_UNSUPPORTED,
                "RDB version %u has a kind of value (0x%02x) that Moon does not know; delete "
                "the keys that use features newer than Redis 8.10 or Valkey 9.1",
                f->version, opcode);
        else
            (void)rdb_fail_at(f->in, f->key_offset, RC_CORRUPT,
                              "0x%02x is no kind of value or of note", opcode);
        return RDB_BAD;
    }
    return rdb_take_text(f->in, RDB_NAME, &f->key) ? RDB_KEY : RDB_BAD;
}

bool rdb_pass_value(struct rdb_file *f, struct bytes *rewritten_out)
{
    if (!rdb_skip_value(f->in, f->type)) return false;
    if (f->type == RDB_HASH_ID || f->type == RDB_HASH_ID_LISTPACK)
        *rewritten_out = buf_bytes(&f->in->text[RDB_REWRITTEN]);
    return true;
}

enum rdb_what rdb_next(struct rdb_file *f)
{
    uint8_t opcode;
    bool ok = true;
    f->expire_ms = f->idle_s = f->frequency = -1;
    f->is_blessed = false;
    for (size_t i = 0; i < COUNT_OF(f->in->text); i++) {
        f->in->text[i].len = 0;
        if (unlikely(f->in->text[i].cap > TEXT_KEEP_BYTES)) buf_free(&f->in->text[i]);
    }
    do {
        f->key_offset = rdb_offset(f->in);
        if (!rdb_take_byte(f->in, &opcode)) return RDB_BAD;
    } while (take_small(f, opcode, &ok) && ok);
    return ok ? next_other(f, opcode) : RDB_BAD;
}
