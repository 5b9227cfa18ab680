/* node/data/persistence/bypass.c: see bypass.h. Both passes run on each worker, for its own slots.
 *
 * The first pass counts the records that name each key in a table of two-bit counters, which is
 * indexed by a hash. Keys that share a counter are replayed as usual, so a collision costs only
 * time. Each slot has its own run of counters, which stays in the CPU's cache because a
 * checkpoint lists its keys slot by slot. */
#include "node/data/persistence/bypass.h"

#include <sys/mman.h>

#include "engines/engines.h"
#include "engines/workspace/records.h"
#include "node/core/node.h"
#include "shard/base/hash.h"
#include "shard/base/num.h"
#include "shard/base/slot.h"
#include "shard/exec/engines.h"
#include "shard/exec/replay.h"
#include "shard/journal/checkpoint.h"
#include "shard/rdb/rdb.h"
#include "shard/rdb/rules_step.h"
#include "shard/rdb/types.h"

#define WAL_BYTES_PER_COUNTER 2u
#define PIECE_BYTES (1u << 20)
#define PAGE_BYTES 4096u
#define SLICE_US 10000u
/* The mark of an RDB length of two bytes, and the first length that does not fit them. */
#define RDB_LENGTH_14 0x40u
#define RDB_LENGTH_14_END (1u << 14)
/* The two bits of a key's counter: one WAL record names the key, and more than one does. */
#define NAMED 1u
#define NAMED_AGAIN 2u

struct piece {
    struct piece *next;
    struct buf bytes;
};
struct bypass {
    struct shard *shard;
    struct journal_replay *first_pass;
    struct shard_replay *replay;
    uint64_t checkpoint_bytes;
    uint8_t *counters;
    size_t counters_bytes;
    uint32_t counters_per_slot;
    /* Some WAL record changes keys that it does not name, so no key of this shard can skip the
     * replay. */
    bool is_useless;
    bool has_history; /* The replay has met a retention rule, so some keys may need it. */
    uint64_t hash;    /* The hash of the first argument of the record in hand. */
    /* Whether the previous record may have created a key, and whether that record went straight to
     * the dump. */
    bool has_previous, took_previous;
    size_t previous_at; /* The offset of that key's RDB bytes in the last output piece. */
    struct piece *first, *last;
};

bool bypass_is_on;
static struct bypass bypasses[SHARDS_MAX];

/* ---- Classifying WAL records, for both passes */

static uint64_t counter_of(const struct bypass *b, uint32_t slot, uint64_t hash)
{
    uint64_t own_slot = slot / SLOT_BLOCK / node.shards * SLOT_BLOCK + slot % SLOT_BLOCK;
    return own_slot * b->counters_per_slot + ((hash >> 32) * b->counters_per_slot >> 32);
}

/* Returns the RDB type of the value that the record creates for a new key, or -1 if the record must
 * be replayed. Keys outside database 0 are always replayed, because moonctl asks the keyspace
 * whether any exist. */
static int type_of(const struct journal_record *u)
{
    if (u->engine != 0 || u->db != 0 || u->argc < 2) return -1;
    switch (u->opcode) {
    case OP_SET:
        return u->argc == 2 ? RDB_STRING : -1;
    case OP_RPUSH:
        return RDB_LIST;
    case OP_SADD:
        return RDB_SET;
    case OP_HSET:
        return u->argc % 2 == 1 ? RDB_HASH : -1;
    case OP_ZADD:
        return u->argc % 2 == 1 ? RDB_ZSET : -1;
    default:
        return -1;
    }
}

/* A checkpoint logs a key's expiry directly after its value, and the two count as one record. Call
 * this for every record, in order. */
static bool is_expiry_of_previous(struct bypass *b, const struct journal_record *u, int64_t *ms_out)
{
    uint64_t previous = b->hash;
    b->hash = u->argc > 0 ? hash_bytes(u->args[0]) : 0;
    bool is_expiry = b->has_previous && u->engine == 0 && u->opcode == OP_PEXPIREAT && u->db == 0 &&
                     u->argc == 2 && b->hash == previous && num_parse_i64(u->args[1], ms_out) &&
                     *ms_out > 0;
    b->has_previous = type_of(u) >= 0;
    return is_expiry;
}

/* ---- The first pass, which counts the records that name each key */

static void count_name(struct bypass *b, uint32_t slot, uint64_t hash)
{
    uint64_t i = counter_of(b, slot, hash);
    uint8_t *four = &b->counters[i / 4];
    uint32_t shift = (uint32_t)(i % 4 * 2);
    *four |= (uint8_t)(((uint32_t)*four >> shift & NAMED ? NAMED_AGAIN : NAMED) << shift);
}

/* Returns true if a record that applies to all slots is known to change no key. */
static bool spares_keys(const struct bypass *b, const struct journal_record *u)
{
    struct rules_view step;
    if (u->engine == 0) return u->opcode == OP_TX;
    if (u->engine == ENGINE_ID(workspace))
        return u->opcode == WORKSPACE_RECORD_DEFINE || u->opcode == WORKSPACE_RECORD_COUNT;
    /* History records are harmless only inside the checkpoint. It lists its retention rules before
     * its keys, so take_record() knows them in time. */
    if (u->engine == ENGINE_ID(temporal))
        return journal_replay_done_bytes(b->first_pass) < b->checkpoint_bytes;
    if (u->engine == ENGINE_ID(rules))
        return u->argc == 0 ||
               (rules_view_of(u->args[0], &step) && step.head.stage == RULES_SETTLED);
    return u->engine == ENGINE_ID(search) || u->engine == ENGINE_ID(cdc);
}

static bool count_record(void *bypass, const struct journal_record *u)
{
    struct bypass *b = bypass;
    if (is_expiry_of_previous(b, u, &(int64_t){0})) return true;
    if (u->slot == JOURNAL_SLOT_ALL) {
        b->is_useless |= !spares_keys(b, u);
        return true;
    }
    bool names_more =
        u->engine != 0 || u->opcode == OP_DEL || u->opcode == OP_RENAME || u->opcode == OP_RENAMED;
    if (u->argc > 0) count_name(b, u->slot, b->hash);
    for (uint32_t i = 1; names_more && i < u->argc; i++) {
        /* In a cluster all keys have the record's slot, by tag rules that this pass does not know. */
        count_name(b, u->slot, hash_bytes(u->args[i]));
        count_name(b, slot_of_key(u->args[i]), hash_bytes(u->args[i]));
    }
    return true;
}

static enum rc count_all(struct bypass *b, struct buf *why)
{
    const struct journal_replay_opts opts = {
        .shard = b->shard->index, .shards = node.shards, .apply = count_record, .ctx = b};
    enum rc rc = journal_replay_open(node.journal_set, b->shard->io, &opts, &b->first_pass);
    if (rc != RC_OK) return rc;
    for (bool more = true; rc == RC_OK && more && !b->is_useless;) {
        rc = journal_replay_step(b->first_pass, SLICE_US, &more, why);
        reactor_turn(&b->shard->reactor, false);
        b->is_useless |= atomic_load(&node.stopping);
    }
    journal_replay_close(b->first_pass);
    b->has_previous = false;
    return rc;
}

/* ---- The replay */

static struct buf *piece_with_room(struct bypass *b)
{
    if (b->last != NULL && b->last->bytes.len < PIECE_BYTES - PIECE_BYTES / 16)
        return &b->last->bytes;
    struct piece *p = mem_alloc(MEM_EXEC, sizeof *p);
    *p = (struct piece){.bytes.tag = MEM_EXEC};
    *(b->last != NULL ? &b->last->next : &b->first) = p;
    b->last = p;
    /* One call for all pages costs less than a fault for each. */
    uint8_t *pages = buf_room(&p->bytes, PIECE_BYTES);
    (void)madvise(pages - (uintptr_t)pages % PAGE_BYTES, PIECE_BYTES, MADV_POPULATE_WRITE);
    buf_add_byte(&p->bytes, RDB_OP_DB);
    rdb_add_length(&p->bytes, 0);
    return &p->bytes;
}

/* Returns false if a score is not a number. The normal replay then reports the error. */
static bool add_scored_members(struct buf *out, const struct journal_record *u)
{
    for (uint32_t i = 1; i < u->argc; i += 2) {
        double score;
        if (!num_parse_double(u->args[i], &score)) return false;
        rdb_add_text(out, u->args[i + 1]);
        buf_add(out, &score, sizeof score);
    }
    return true;
}

/* Most keys are strings with short names and values, whose RDB form takes two copies. */
static bool add_short_string(struct buf *out, struct bytes key, struct bytes value)
{
    if (key.len >= RDB_LENGTH_14_END || value.len >= RDB_LENGTH_14_END) return false;
    uint8_t *start = buf_room(out, 5 + key.len + value.len), *at = start;
    *at++ = RDB_STRING;
    for (int i = 0; i < 2; i++) {
        struct bytes text = i == 0 ? key : value;
        *at++ = (uint8_t)(RDB_LENGTH_14 | text.len >> 8);
        *at++ = (uint8_t)text.len;
        at = mempcpy(at, text.data, text.len);
    }
    out->len += (size_t)(at - start);
    return true;
}

static bool add_key(struct bypass *b, const struct journal_record *u, int type)
{
    struct buf *out = piece_with_room(b);
    b->previous_at = out->len;
    if (type == RDB_STRING && add_short_string(out, u->args[0], u->args[1])) return true;
    buf_add_byte(out, (uint8_t)type);
    rdb_add_text(out, u->args[0]);
    if (type != RDB_STRING)
        rdb_add_length(out, (u->argc - 1) / (type == RDB_HASH || type == RDB_ZSET ? 2 : 1));
    for (uint32_t i = 1; type != RDB_ZSET && i < u->argc; i++)
        rdb_add_text(out, u->args[i]);
    if (type != RDB_ZSET || add_scored_members(out, u)) return true;
    out->len = b->previous_at;
    return false;
}

/* In RDB the expiry precedes its key. */
static void insert_expiry(struct bypass *b, int64_t ms)
{
    struct buf *out = &b->last->bytes;
    (void)buf_room(out, 1 + sizeof ms);
    uint8_t *at = out->data + b->previous_at;
    memmove(at + 1 + sizeof ms, at, out->len - b->previous_at);
    at[0] = RDB_OP_EXPIRE_MS;
    memcpy(at + 1, &ms, sizeof ms);
    out->len += 1 + sizeof ms;
}

static bool is_final(const struct bypass *b, const struct journal_record *u)
{
    /* Only records of the checkpoint qualify. Later records are not sorted by slot, which the
     * restore target's batches require. */
    if (shard_replay_bytes(b->replay) >= b->checkpoint_bytes) return false;
    uint64_t i = counter_of(b, u->slot, b->hash);
    return !((uint32_t)b->counters[i / 4] >> (i % 4 * 2) & NAMED_AGAIN) &&
           !(b->has_history && engines_keep(b->shard, u->db, u->args[0]));
}

static bool take_record(void *bypass, const struct journal_record *u)
{
    struct bypass *b = bypass;
    int64_t ms = 0;
    b->has_history |= u->engine == ENGINE_ID(temporal);
    if (is_expiry_of_previous(b, u, &ms)) {
        if (b->took_previous) insert_expiry(b, ms);
        return b->took_previous;
    }
    b->took_previous = b->has_previous && u->slot != JOURNAL_SLOT_ALL && is_final(b, u) &&
                       add_key(b, u, type_of(u));
    return b->took_previous;
}

enum rc bypass_begin(struct worker *w, struct shard_replay *replay, struct buf *why)
{
    struct bypass *b = &bypasses[w->index];
    if (!bypass_is_on || !journal_has_checkpoint(node.journal_set)) return RC_OK;
    uint64_t per_slot = journal_set_bytes(node.journal_set) / WAL_BYTES_PER_COUNTER / SLOT_COUNT;
    size_t own_slots = ((size_t)SLOT_COUNT / SLOT_BLOCK / node.shards + 1) * SLOT_BLOCK;
    *b = (struct bypass){.shard = &w->shard,
                         .replay = replay,
                         .checkpoint_bytes = journal_checkpoint_bytes(node.journal_set),
                         .counters_per_slot = (uint32_t)per_slot + 64};
    b->counters_bytes = own_slots * b->counters_per_slot / 4;
    b->counters = mem_zalloc(MEM_EXEC, b->counters_bytes);
    enum rc rc = count_all(b, why);
    if (rc == RC_OK && !b->is_useless) shard_replay_divert(replay, take_record, b);
    return rc;
}

void bypass_end(const struct worker *w)
{
    struct bypass *b = &bypasses[w->index];
    if (b->counters == NULL) return;
    mem_free(MEM_EXEC, b->counters, b->counters_bytes);
    b->counters = NULL;
}

bool bypass_take(struct buf *out)
{
    for (struct bypass *b = bypasses; b < bypasses + node.shards; b++) {
        struct piece *p = b->first;
        if (p == NULL) continue;
        *out = p->bytes;
        b->first = p->next;
        mem_free(MEM_EXEC, p, sizeof *p);
        return true;
    }
    return false;
}
