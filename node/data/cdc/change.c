/* node/data/cdc/change.c: translates each WAL record into commands, on the reader thread. Most
 * effects already are commands (shard/exec/opcode.def). Unlike
 * node/data/replication/psync/translate.c, this code cannot look at the key and has only the record.
 * Cursors count changes, so a record must always produce the same number of them. */
#include "node/data/cdc/change.h"

#include <stdio.h>

#include "engines/cdc/group.h"
#include "engines/cdc/images.h"
#include "engines/rules/rules.h"
#include "node/core/commands.h"
#include "node/data/cdc/fold.h"
#include "node/data/replication/group/flow.h"
#include "shard/base/crc.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"
#include "shard/base/steady.h"
#include "shard/cmd/stream_args.h"
#include "shard/db/reserved.h"
#include "shard/exec/log_stream.h"
#include "shard/exec/undone.h"
#include "shard/journal/part_record.h"

#define WORD BYTES_LIT
/* Some records become a change for each element, which repeats the names of the key, the group and
 * the consumer. Changes of over LONG_BYTES may take SPARE_BYTES plus a multiple of their records. */
#define LONG_BYTES 1024u
#define SPARE_BYTES (64 << 20)
#define SPARE_PER_BYTE 8
#define UNCHECKED_BYTES (64u << 10) /* A buffer grows to this size however full the process is. */
#define MODEST_BYTES (4u << 20)     /* Up to this size, it may use the process's reserve. */
#define STEP_BYTES (1u << 20)       /* It is checked when it grows, and after each such step. */

bool cdc_try_room(struct buf *b, size_t more, size_t copies)
{
    size_t bytes = b->len + more;
    size_t growth = bytes <= b->cap ? 0 : bytes > 2 * b->cap ? bytes - b->cap : b->cap;
    bool is_due =
        bytes > UNCHECKED_BYTES && (growth > 0 || bytes / STEP_BYTES > b->len / STEP_BYTES);
    if (!is_due) return buf_try_room(b, more);
    /* The events of other consumers may not have been copied yet either. */
    uint64_t replies = b->tag == MEM_REPLY ? mem_live_bytes(MEM_REPLY) : 0;
    size_t others = replies > b->cap ? replies - b->cap : 0;
    size_t reserve = bytes + others > MODEST_BYTES ? headroom_reserve() / 2 : 0;
    return headroom_has(growth + copies * (bytes + others) + reserve) && buf_try_room(b, more);
}

struct adding {
    struct cdc_changes *to;
    struct journal_record u;
    enum change_scope scope;
    struct bytes first_word;
    enum rc rc;
};

static uint8_t *put_words(uint8_t *to, const struct bytes *words, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        uint32_t len = (uint32_t)words[i].len;
        memcpy(to, &len, sizeof len);
        if (len > 0) memcpy(to + sizeof len, words[i].data, len);
        to += sizeof len + len;
    }
    return to;
}

static size_t words_bytes(const struct bytes *words, uint32_t count)
{
    size_t bytes = count * sizeof(uint32_t);
    for (uint32_t i = 0; i < count; i++)
        bytes += words[i].len;
    return bytes;
}

static size_t size_of(size_t words_bytes)
{
    return (sizeof(struct cdc_change) + words_bytes + 7) & ~(size_t)7;
}

/* Appends a change of `size` bytes, for which there must be room. Returns the place of its words. */
static uint8_t *append(struct adding *a, size_t size, uint8_t key_at, uint32_t argc)
{
    const struct journal_record *u = &a->u;
    struct buf *all = &a->to->all;
    struct cdc_change *c = cdc_change_at(all, all->len);
    *c = (struct cdc_change){.size = size,
                             .lsn = a->to->lsn + a->to->count++,
                             .txid = u->txid,
                             .parts = u->shards_mask,
                             .ms = steady_time_of(u->wall_ms * 1000) / 1000,
                             .argc = argc,
                             .log = u->log,
                             .slot = u->slot,
                             .db = u->db,
                             .opcode = (uint8_t)u->opcode,
                             .scope = a->to->in_shift ? CHANGE_NOTHING : (uint8_t)a->scope,
                             .key_at = key_at,
                             .joined = u->joined,
                             .is_move = a->to->in_move};
    all->len += size;
    a->u.joined = true;
    return c->words;
}

static void fold_group(struct cdc_changes *to, enum fold_cause cause)
{
    if (to->all.len == to->group_at) return;
    to->all.len =
        to->group_at + cdc_fold(to->all.data + to->group_at, to->all.len - to->group_at, cause);
}

/* Folds the record group together with a further change, of which only the key is needed. */
static void add_folded(struct adding *a, struct bytes key, enum fold_cause cause)
{
    const struct bytes words[] = {WORD(""), bytes_view(key.data, min_u64(key.len, CDC_PREFIX_MAX))};
    size_t size = size_of(words_bytes(words, COUNT_OF(words)));
    fold_group(a->to, cause);
    if (!cdc_try_room(&a->to->all, size, 1)) {
        a->rc = RC_NOMEM;
        return;
    }
    put_words(append(a, size, 0, 1), words, COUNT_OF(words));
    fold_group(a->to, cause);
}

static void add(struct adding *a, uint8_t key_at, const struct bytes *words, uint32_t count,
                const struct bytes *rest, uint32_t rest_count)
{
    size_t size = size_of(words_bytes(&a->first_word, 1) + words_bytes(words, count) +
                          words_bytes(rest, rest_count));
    bool is_long = size > LONG_BYTES, is_too_long = is_long && (int64_t)size > a->to->spare_bytes;
    if (!is_too_long && cdc_try_room(&a->to->all, size, 1)) {
        if (is_long) a->to->spare_bytes -= (int64_t)size;
        uint8_t *at = put_words(append(a, size, key_at, count + rest_count), &a->first_word, 1);
        put_words(put_words(at, words, count), rest, rest_count);
    } else if (a->scope == CHANGE_KEY) {
        add_folded(a, key_at < count ? words[key_at] : rest[key_at - count],
                   is_too_long ? FOLD_LONG_NAMES : FOLD_NO_MEMORY);
    } else if (a->scope == CHANGE_NOTHING) {
        add_folded(a, WORD(""), FOLD_NO_MEMORY);
    } else {
        a->rc = RC_NOMEM;
    }
    a->first_word.len = 0;
}

/* Adds a change (a command) whose arguments are the variadic ones followed by `rest`. Argument
 * number key_at is the key. */
#define ADD(a, key_at, rest, rest_count, ...)                                                      \
    do {                                                                                           \
        const struct bytes words_[] = {__VA_ARGS__};                                               \
        add(a, key_at, words_, COUNT_OF(words_), rest, rest_count);                                \
    } while (0)

static void add_plain(struct adding *a)
{
    const struct cmd_spec *spec =
        a->u.opcode < commands_opcodes() ? commands_by_opcode()[a->u.opcode] : NULL;
    if (spec == NULL)
        a->rc = RC_UNSUPPORTED;
    else
        ADD(a, 1, a->u.args, a->u.argc, bytes_of(spec->name));
}

/* ---- Translating the effects on streams. */

/* Translates XADD without its IDMP option, which a client may not combine with an explicit ID. */
static void add_xadd(struct adding *a, const struct bytes *args, uint32_t argc)
{
    struct bytes words[5] = {WORD("XADD")};
    uint32_t n = 1u + (bytes_is(args[1], "DELREF") || bytes_is(args[1], "ACKED"));
    if (bytes_is(args[n], "MAXLEN")) n += 2;
    memcpy(words + 1, args, n * sizeof *args);
    uint32_t id_at = bytes_is(args[n], "IDMP") ? n + 3 : n;
    add(a, 1, words, 1 + n, args + id_at, argc - id_at);
}

static void add_entry(void *a, const struct bytes *words, uint32_t count)
{
    ADD(a, 1, words, count, WORD("XADD"));
}

/* Translates XCFGSET. The IDs recorded for idempotent producers are not captured. */
static void add_xcfgset(struct adding *a, const struct bytes *args)
{
    if (bytes_is(args[1], "NODE")) {
        enum rc rc = log_unpack_block(args, add_entry, a);
        if (rc != RC_OK) a->rc = rc;
    } else if (!bytes_is(args[1], "RECORD")) {
        add_plain(a);
    }
}

/* Translates XSETID. When an empty stream's whole value is logged, this effect comes first and must
 * create the stream, which a client can only do with MKSTREAM. */
static void add_xsetid(struct adding *a, const struct bytes *args)
{
    if (a->u.argc == 6 && !a->to->after_entries) {
        ADD(a, 2, NULL, 0, WORD("XGROUP"), WORD("CREATE"), args[0], WORD("moon-cdc-mkstream"),
            WORD("0"), WORD("MKSTREAM"));
        ADD(a, 2, NULL, 0, WORD("XGROUP"), WORD("DESTROY"), args[0], WORD("moon-cdc-mkstream"));
    }
    add_plain(a);
}

static void add_xgroup(struct adding *a, const struct bytes *args)
{
    bool creates = bytes_is(args[1], "CREATE");
    if (creates || bytes_is(args[1], "SETID"))
        ADD(a, 2, &WORD("MKSTREAM"), creates, WORD("XGROUP"), args[1], args[0], args[2], args[3],
            WORD("ENTRIESREAD"), args[4]);
    /* Only XNACK can create the pseudo-consumer that holds released entries. */
    else if (a->u.argc > 4 && args[3].len == 0 && bytes_is(args[4], "-1"))
        ADD(a, 1, NULL, 0, WORD("XNACK"), args[0], args[2], WORD("FAIL"), WORD("IDS"), WORD("1"),
            WORD("0-0"));
    else
        ADD(a, 2, args + 3, a->u.argc > 3, WORD("XGROUP"), args[1], args[0], args[2]);
}

/* Translates XCLAIM. A pending entry whose message is deleted needs CDC.APPLY, because the XCLAIM
 * command would acknowledge it. */
static void add_xclaim(struct adding *a, const struct bytes *args, uint32_t argc)
{
    for (uint32_t i = 4; i + 2 < argc; i += 3) {
        if (log_claims_are_gone(args))
            ADD(a, 1, args + i, 3, WORD("CDC.APPLY"), args[0], WORD("XPENDING"), args[1], args[2]);
        else if (log_claim_is_release(args, i))
            ADD(a, 1, NULL, 0, WORD("XNACK"), args[0], args[1], WORD("FAIL"), WORD("IDS"),
                WORD("1"), args[i], WORD("RETRYCOUNT"), args[i + 2], WORD("FORCE"));
        else
            ADD(a, 1, NULL, 0, WORD("XCLAIM"), args[0], args[1], args[2], WORD("0"), args[i],
                WORD("TIME"), args[i + 1], WORD("RETRYCOUNT"), args[i + 2], WORD("FORCE"),
                WORD("JUSTID"));
    }
}

static void add_xreadgroup(struct adding *a, const struct bytes *args, uint32_t argc)
{
    struct bytes words[8] = {WORD("XREADGROUP"), WORD("GROUP"), args[1], args[2],
                             WORD("COUNT"),      args[4]};
    const struct bytes rest[] = {WORD("STREAMS"), args[0], argc > 6 ? args[6] : WORD(">")};
    uint8_t count = 6;
    if (argc == 6) words[count++] = args[5];
    if (argc == 6 && bytes_is(args[5], "CLAIM")) words[count++] = WORD("0");
    if (!bytes_is(args[4], "0")) add(a, (uint8_t)(count + 1), words, count, rest, COUNT_OF(rest));
}

/* ---- Choosing the translation for each kind of effect. */

uint32_t cdc_checksum(uint8_t type, struct bytes effect)
{
    return crc32c(type, effect.data, effect.len);
}

struct readable {
    struct engine_commands commands;
    struct adding *a;
};

static void add_readable(struct engine_commands *to, const struct bytes *words, uint32_t count)
{
    add(container_of(to, struct readable, commands)->a, 1, words, count, NULL, 0);
}

static void add_engine_change(struct adding *a, const struct bytes *args)
{
    char crc[NUM_I64_TEXT_MAX];
    const struct engine_type *type = engine_type_by_id(args[1].data[0]);
    struct readable to = {{.add = add_readable, .key = args[0], .exact = true}, a};
    if (type != NULL && type->as_commands != NULL && type->as_commands(args[2], &to.commands))
        return;
    ADD(a, 1, NULL, 0, WORD("CDC.APPLY"), args[0], bytes_of(value_type_name(args[1].data[0])),
        args[2], bytes_view(crc, num_format_u64(crc, cdc_checksum(args[1].data[0], args[2]))));
}

static void add_deletions(struct adding *a, const struct bytes *keys, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        ADD(a, 1, NULL, 0, WORD("DEL"), keys[i]);
}

/* Adds a RENAME for the new key and a DEL for the old one. The DEL changes nothing, but it
 * informs a consumer whose filter shows only the old key. */
static void add_rename(struct adding *a, const struct bytes *names)
{
    uint16_t old_slot = a->u.slot;
    a->u.slot = slot_of_key(names[1]);
    ADD(a, 2, names, 2, WORD("RENAME"));
    a->u.slot = old_slot;
    a->u.opcode = OP_DEL;
    add_deletions(a, names, 1);
}

static void add_element_times(struct adding *a, const struct bytes *args, uint32_t argc)
{
    if (argc == 3)
        ADD(a, 1, args + 1, 2, WORD("CDC.APPLY"), args[0],
            a->u.opcode == OP_SPEXPIREAT ? WORD("SEXPIRED") : WORD("HEXPIRED"));
    else
        add_plain(a);
}

/* The switch has no default, so a new opcode does not compile until it has a translation. */
#pragma GCC diagnostic error "-Wswitch"
// clang-format off
static void add_of_key(struct adding *a, const struct bytes *args, uint32_t argc)
{
    switch ((enum opcode)a->u.opcode) {
    case OP_SET: case OP_PEXPIREAT: case OP_PERSIST: case OP_MOVE:
    case OP_APPEND: case OP_SETRANGE: case OP_INCRBY: case OP_BITFIELD: case OP_PFADD:
    case OP_LPUSH: case OP_RPUSH: case OP_LPOP: case OP_RPOP: case OP_LSET: case OP_LINSERT: case OP_LREM: case OP_LTRIM:
    case OP_SADD: case OP_SREM: case OP_SPERSIST: case OP_ZADD: case OP_ZREM: case OP_ZREMRANGEBYRANK:
    case OP_HSET: case OP_HDEL: case OP_HINCRBY: case OP_HPERSIST: case OP_HSETEX:
    case OP_XTRIM: case OP_XDEL: case OP_XACK: case OP_XDELEX: case OP_XACKDEL:
        add_plain(a); return;
    case OP_BLESS: ADD(a, 2, NULL, 0, WORD("BLESS"), args[1], args[0], WORD("NO-EVICT")); return;
    case OP_DEL: add_deletions(a, args, argc); return;
    case OP_RENAME: add_rename(a, args); return;
    case OP_RENAMED: return;
    case OP_EFFECT: add_engine_change(a, args); return;
    case OP_HPEXPIREAT: case OP_SPEXPIREAT: add_element_times(a, args, argc); return;
    case OP_XADD: add_xadd(a, args, argc); return;
    case OP_XSETID: add_xsetid(a, args); return;
    case OP_XGROUP: add_xgroup(a, args); return;
    case OP_XREADGROUP: add_xreadgroup(a, args, argc); return;
    case OP_XCLAIM: add_xclaim(a, args, argc); return;
    case OP_XCFGSET: add_xcfgset(a, args); return;
    case OP_NONE: case OP_TX: case OP_SOME: case OP_FLUSHDB: case OP_FLUSHALL: case OP_SWAPDB:
    case OP_FUNCTION_LOAD: case OP_FUNCTION_DELETE: case OP_FUNCTION_FLUSH:
        break; /* These opcodes have no key. */
    }
    a->rc = RC_UNSUPPORTED;
}
// clang-format on

void cdc_blocks_narrow(struct cdc_blocks *b, uint32_t shard, uint32_t shards)
{
    for (uint32_t block = 0; block < SLOT_COUNT / SLOT_BLOCK; block++)
        if (slot_shard((uint16_t)(block * SLOT_BLOCK), shards) != shard)
            b->bits[block / 64] &= ~(UINT64_C(1) << block % 64);
}

static void add_of_databases(struct adding *a)
{
    struct cdc_blocks blocks;
    memset(&blocks, 0xff, sizeof blocks);
    cdc_blocks_narrow(&blocks, a->u.log, a->u.logs);
    /* OP_SOME wraps an effect that applies to only some hash slots (shard/exec/replay.c). */
    if (a->u.opcode == OP_SOME) {
        struct bytes slots = *a->u.args++;
        uint16_t opcode;
        struct exec_share part;
        memcpy(&opcode, slots.data, sizeof opcode);
        for (size_t at = sizeof opcode; at < slots.len; at += sizeof part) {
            memcpy(&part, slots.data + at, sizeof part);
            cdc_blocks_narrow(&blocks, part.log, part.logs);
        }
        a->u.opcode = opcode;
        a->u.argc--;
    }
    a->scope = CHANGE_DATABASES;
    a->first_word = bytes_view(&blocks, sizeof blocks);
    add_plain(a);
    a->first_word = bytes_view(NULL, 0);
}

static void add_effect(struct adding *a, const struct journal_record *u)
{
    a->scope = CHANGE_FUNCTIONS;
    if (u->opcode == OP_FUNCTION_LOAD) {
        ADD(a, 0, u->args, u->argc, WORD("FUNCTION"), WORD("LOAD"), WORD("REPLACE"));
    } else if (u->opcode == OP_FUNCTION_DELETE || u->opcode == OP_FUNCTION_FLUSH) {
        ADD(a, 0, u->args, u->argc, WORD("FUNCTION"),
            bytes_of(commands_by_opcode()[u->opcode]->name));
    } else if (u->slot == JOURNAL_SLOT_ALL) {
        add_of_databases(a);
    } else {
        a->scope = CHANGE_KEY;
        a->first_word = buf_bytes(&a->to->image);
        add_of_key(a, u->args, u->argc);
    }
    a->to->image.len = 0;
    a->to->after_entries = u->opcode == OP_XCFGSET && bytes_is(u->args[1], "NODE");
}

static void add_own_record(struct adding *a, const struct journal_record *u)
{
    if (u->opcode == CDC_IMAGE) buf_add_bytes(&a->to->image, u->args[0]);
    if (u->opcode >= CDC_MOVE_BEGINS && u->opcode <= CDC_SHIFT_BEGINS) {
        a->to->in_move = u->opcode == CDC_MOVE_BEGINS;
        a->to->in_shift = u->opcode == CDC_SHIFT_BEGINS;
    }
    a->scope = CHANGE_TICK;
    if (u->opcode == CDC_TICK && u->argc == 3 && u->args[0].len == sizeof(struct cdc_tick))
        add(a, 0, u->args, 2, NULL, 0);
}

/* Translates the record that a part logs with its writes. The record's other stages and its deletion
 * are no changes. */
static void add_part(struct adding *a, const struct journal_record *u)
{
    struct part_record r;
    uint64_t halves[2];
    char id[2 * PART_ID_BYTES + 1], count[NUM_I64_TEXT_MAX];
    a->to->image.len = 0;
    if (u->opcode != OP_SET || u->argc < 2 || !part_record_of(u->args[0], u->args[1], &r) ||
        r.stage == PART_PREPARED)
        return;
    memcpy(halves, r.id, sizeof halves);
    (void)snprintf(id, sizeof id, "%016llx%016llx", (unsigned long long)halves[0],
                   (unsigned long long)halves[1]);
    a->scope = CHANGE_PART;
    a->u.db = 0;
    ADD(a, 0, NULL, 0, WORD("PART"), bytes_of(id),
        bytes_view(count, num_format_i64(count, part_record_writers(&r))));
}

/* Adds the record as it is to its only change, where that lacks something that a standby needs: the
 * delivery times and producers' IDs of streams, and definitions and notes. */
static void add_exact(struct adding *a, size_t at, const struct journal_record *u)
{
    bool of_stream = u->engine == 0 && u->argc > 1 &&
                     (u->opcode == OP_XREADGROUP ||
                      (u->opcode == OP_XCFGSET && bytes_is(u->args[1], "RECORD")) ||
                      (u->opcode == OP_XADD && cdc_change_at(&a->to->all, at)->argc <= u->argc));
    bool of_node =
        u->engine != 0 && u->slot == JOURNAL_SLOT_ALL && u->log == 0 &&
        (u->engine == cdc_engine.id ? u->opcode == CDC_NOTE : u->engine != rules_engine.id);
    if (!of_stream && !of_node) return;
    char engine[NUM_I64_TEXT_MAX], kind[NUM_I64_TEXT_MAX];
    const struct bytes head[] = {WORD("BACKUP.APPLY"), of_stream ? u->args[0] : WORD(""),
                                 bytes_view(engine, num_format_u64(engine, u->engine)),
                                 bytes_view(kind, num_format_u64(kind, u->opcode))};
    uint32_t skip = of_stream ? 0 : 2, argc = u->argc - of_stream;
    size_t more = words_bytes(head, COUNT_OF(head)) + words_bytes(u->args, u->argc);
    more = (more + 7) & ~(size_t)7;
    if (!cdc_try_room(&a->to->all, more, 1)) {
        a->rc = RC_NOMEM;
        return;
    }
    struct cdc_change *c = cdc_change_at(&a->to->all, at);
    const uint8_t *end = c->words;
    for (uint32_t i = 0; i <= c->argc; i++)
        (void)cdc_next_word(&end);
    put_words(put_words(c->words + (end - c->words), head + skip, COUNT_OF(head) - skip),
              u->args + of_stream, argc);
    c->exact = (uint32_t)COUNT_OF(head) - skip + argc;
    c->size += more;
    a->to->all.len += more;
    if (c->scope == CHANGE_NOTHING && !a->to->in_shift) c->scope = CHANGE_RECORD;
}

/* The changes stay in their places, because cursors count them. */
static void hide_group(struct cdc_changes *to)
{
    for (size_t at = to->group_at; at < to->all.len; at += cdc_change_at(&to->all, at)->size)
        cdc_change_at(&to->all, at)->scope = CHANGE_NOTHING;
}

enum rc cdc_changes_add(struct cdc_changes *to, const struct journal_record *u)
{
    struct adding a = {.to = to, .u = *u, .rc = RC_OK};
    uint32_t count = to->count;
    size_t at = to->all.len;
    if (to->all.len == 0) to->spare_bytes = SPARE_BYTES;
    to->spare_bytes += (int64_t)(SPARE_PER_BYTE * words_bytes(u->args, u->argc) + to->image.len);
    if (!u->joined) to->group_at = to->all.len;
    if (u->engine == 0 && u->opcode == OP_TX && u->argc == 2 && bytes_is(u->args[0], UNDONE_TAG))
        hide_group(to);
    if (u->engine == 0 && u->argc > 0 && key_is_reserved(u->db, u->args[0]))
        add_part(&a, u);
    else if (u->engine == 0 && u->opcode != OP_TX)
        add_effect(&a, u);
    if (u->engine == cdc_engine.id) add_own_record(&a, u);
    a.scope = flow_marks_copying(u) ? CHANGE_COPYING : CHANGE_NOTHING;
    if (to->count == count) add(&a, 0, NULL, 0, NULL, 0);
    if (a.rc == RC_OK && to->count == count + 1 && at < to->all.len &&
        cdc_change_at(&to->all, to->group_at)->fold_cause == FOLD_NONE)
        add_exact(&a, at, u);
    return a.rc;
}
