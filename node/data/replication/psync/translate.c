/* node/data/replication/psync/translate.c: translates each kind of effect into commands for Redis 7
 * (see translate.h). It runs on the thread that produced the effect, so it can read the key's
 * new value. */
#include "node/data/replication/psync/translate.h"

#include <stdlib.h>

#include "engines/engines.h"
#include "node/data/replication/options.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/planted.h"
#include "shard/cmd/stream_args.h"
#include "shard/exec/log_stream.h"
#include "shard/journal/record.h"
#include "shard/rdb/form.h"
#include "shard/rdb/rdb.h"
#include "shard/script/library.h"
#include "shard/types/stream.h"
#include "shard/types/value.h"

/* The most hash fields in one EVAL-wrapped command. Lua's unpack() handles only a few thousand
 * values. */
#define TRY_FIELDS_MAX 1024u
/* What the commands for an engine's effect may take beyond the size of its value: a fixed part, and
 * a part for each byte of the effect. */
#define COMMANDS_BYTES (1u << 20)
#define COMMANDS_PER_BYTE 32u
#define SLACK_BYTES (1u << 20)
#define UNASKED_BYTES (4u << 20)
#define ARGUMENT_BYTES 16u /* Its length and line ends. */

/* ---- writing commands */

size_t translate_words_bytes(const struct bytes *words, uint32_t count)
{
    size_t bytes = 0;
    for (uint32_t i = 0; i < count; i++)
        bytes += words[i].len + ARGUMENT_BYTES;
    return bytes;
}

bool translate_try_room(struct buf *out, size_t bytes)
{
    size_t need = out->len + bytes + SLACK_BYTES;
    return likely(need < UNASKED_BYTES || need <= out->cap) ||
           (headroom_has(3 * need) && buf_try_room(out, bytes + SLACK_BYTES));
}

static void add_command(struct buf *out, const struct bytes *words, uint32_t count,
                        const struct bytes *rest, uint32_t rest_count)
{
    struct reply r = {.out = out, .proto = 2};
    reply_array(&r, count + rest_count);
    for (uint32_t i = 0; i < count; i++)
        reply_bulk(&r, words[i]);
    for (uint32_t i = 0; i < rest_count; i++)
        reply_bulk(&r, rest[i]);
}

/* Appends a command made of the variadic arguments followed by `rest`. */
#define COMMAND_WITH(out, rest, rest_count, ...)                                                   \
    do {                                                                                           \
        const struct bytes words_[] = {__VA_ARGS__};                                               \
        add_command(out, words_, COUNT_OF(words_), rest, rest_count);                              \
    } while (0)
#define COMMAND(out, ...) COMMAND_WITH(out, NULL, 0, __VA_ARGS__)
#define WORD BYTES_LIT
#define TRY WORD("EVAL"), WORD(TRY_SCRIPT), WORD("0")
#define NOT_MOON WORD("EVAL"), WORD(NOT_MOON_SCRIPT), WORD("0")
#define NUMBER(v) number_in((char[NUM_I64_TEXT_MAX]){0}, (int64_t)(v))
#define ID(id) id_in((char[STREAM_ID_TEXT_MAX]){0}, id)

static struct bytes number_in(char *text, int64_t v)
{
    return bytes_view(text, num_format_i64(text, v));
}

static struct bytes id_in(char *text, struct stream_id id)
{
    return bytes_view(text, stream_id_text(text, id));
}

static bool add_as_it_is(struct buf *out, const struct effect *e)
{
    assert(e->head->engine == 0 && e->head->opcode < e->shard->opcodes);
    COMMAND_WITH(out, e->args, e->argc, bytes_of(e->shard->by_opcode[e->head->opcode]->name));
    return true;
}

static bool add_for_moon(struct buf *out, const struct effect *e)
{
    uint8_t small[RECORD_HEAD_BYTES_MAX];
    struct journal_head head = *e->head;
    struct buf record;
    head.txid = head.shards_mask = 0;
    size_t size = journal_record_size(&head, e->args, e->argc);
    buf_init(&record, MEM_JOURNAL);
    buf_add_bytes(&record, WORD(RECORD_PREFIX));
    buf_add(&record, small, journal_record_encode_head(small, &head, false, size));
    for (uint32_t i = 0; i < e->argc; i++) {
        buf_add(&record, small, (size_t)(varint_put(small, e->args[i].len) - small));
        buf_add_bytes(&record, e->args[i]);
    }
    COMMAND(out, WORD("PING"), buf_bytes(&record));
    buf_free(&record);
    return true;
}

static const struct record *record_of(const struct effect *e)
{
    struct db_key key = db_key(e->head->db, e->args[0]);
    return db_find(e->shard->ks, &key);
}

void translate_select(struct buf *out, uint8_t db)
{
    COMMAND(out, WORD("SELECT"), NUMBER(db));
}

void translate_publish(struct buf *out, bool sharded, struct bytes channel, struct bytes message)
{
    COMMAND(out, bytes_of(sharded ? "SPUBLISH" : "PUBLISH"), channel, message);
}

static bool add_blessing(struct buf *out, struct bytes key, struct bytes verb)
{
    COMMAND(out, TRY, WORD("BLESS"), verb, key, WORD("NO-EVICT"));
    return true;
}

/* Adds a RESTORE. If `script` is not empty, that script runs it. An import's RESTORE clears the
 * mark of BLESS, so that follows, unless the value is an engine's, which only Redis restores. */
static bool add_restore(struct buf *out, struct bytes key, const struct record *r,
                        struct bytes script)
{
    struct buf payload;
    int64_t expire_ms = record_expire_ms(r);
    buf_init(&payload, MEM_JOURNAL);
    bool ok = rdb_try_dump(&payload, r);
    const struct bytes words[] = {
        WORD("RESTORE"), key,           NUMBER(expire_ms < 0 ? 0 : expire_ms), buf_bytes(&payload),
        WORD("REPLACE"), WORD("ABSTTL")};
    if (ok && script.len > 0)
        COMMAND_WITH(out, words, COUNT_OF(words), WORD("EVAL"), script, WORD("0"));
    else if (ok)
        add_command(out, words, COUNT_OF(words), NULL, 0);
    buf_free(&payload);
    bool blesses = (r->flags & RECORD_BLESSED) && !record_is_engine(r);
    return ok && (!blesses || add_blessing(out, key, WORD("SET")));
}

bool translate_value(struct buf *out, struct bytes key, const struct record *r)
{
    if (record_is_engine(r))
        return !replication_opts.sends_modules || add_restore(out, key, r, WORD(NOT_MOON_SCRIPT));
    return add_restore(out, key, r, WORD(""));
}

/* ---- Translating the effects on engines' values. */

#define VALUE_COPIES 4u /* Its text, its RDB form, the command, and the backlog. */

struct for_redis {
    struct engine_commands commands;
    struct buf *out;
    size_t end;          /* No more commands are added once `out` is this long. */
    size_t record_bytes; /* The record for Moon follows the commands. */
};

static void add_for_redis(struct engine_commands *to, const struct bytes *words, uint32_t count)
{
    struct for_redis *r = container_of(to, struct for_redis, commands);
    assert(count <= ENGINE_COMMAND_WORDS_MAX);
    if (r->out->len >= r->end) return;
    if (translate_try_room(r->out, translate_words_bytes(words, count) + r->record_bytes))
        COMMAND_WITH(r->out, words, count, NOT_MOON);
    else
        r->end = 0;
}

/* Sends an engine's effect. Moon applies the record itself; Redis gets the equivalent module
 * commands, if the type has any. Each command repeats the key, so if they take far more than the
 * effect and the value, or more memory than there is, Redis gets the whole value instead. */
static bool add_engine_effect(struct buf *out, const struct effect *e)
{
    const struct engine_type *type = engine_type_by_id(e->args[1].data[0]);
    if (!replication_opts.sends_modules || type->as_commands == NULL || e->restored)
        return add_for_moon(out, e);
    const struct record *r = record_of(e);
    size_t start = out->len, most = COMMANDS_BYTES + COMMANDS_PER_BYTE * e->args[2].len;
    struct for_redis to = {{.add = add_for_redis, .key = e->args[0]},
                           out,
                           start + most + (r != NULL ? value_bytes(r) : 0),
                           translate_words_bytes(e->args, e->argc)};
    if (!type->as_commands(e->args[2], &to.commands) || out->len >= to.end) {
        out->len = start;
        bool has_form = r != NULL && rdb_form_of(r) != NULL;
        if (has_form && !(headroom_has_copies(VALUE_COPIES, value_bytes(r)) &&
                          translate_value(out, e->args[0], r)))
            return false;
    }
    return add_for_moon(out, e);
}

/* Translates RENAME. Redis may lack an engine's value, in which case RENAME would fail and leave
 * the destination's old value, so the destination is deleted first. */
static bool add_rename(struct buf *out, const struct effect *e)
{
    struct db_key to = db_key(e->head->db, e->args[1]);
    if (!record_is_engine(db_peek(e->shard->ks, &to))) return add_as_it_is(out, e);
    COMMAND(out, WORD("DEL"), e->args[1]);
    COMMAND(out, TRY, WORD("RENAME"), e->args[0], e->args[1]);
    return true;
}

/* ---- TTLs of hash fields and set members */

void translate_expired(struct buf *out, struct bytes key, enum value_type type,
                       const struct bytes *names, uint32_t count)
{
    assert(count > 0);
    COMMAND_WITH(out, names, count, type == VALUE_SET ? WORD("SREM") : WORD("HDEL"), key);
}

static void add_times(struct buf *out, const struct record *r, int64_t time_ms, struct bytes name)
{
    bool is_set = record_type(r) == VALUE_SET;
    COMMAND(out, TRY, is_set ? WORD("SPEXPIREAT") : WORD("HPEXPIREAT"), record_key(r),
            NUMBER(time_ms), is_set ? WORD("MEMBERS") : WORD("FIELDS"), WORD("1"), name);
}

/* Sends a whole hash or set with its TTLs, if a command for each of `count` fields would repeat a long key
 * for far more bytes than the hash has. Returns false if those commands are needed. */
static bool sends_hash_instead(struct buf *out, const struct record *hash, uint64_t count)
{
    struct bytes key = record_key(hash);
    return count * key.len > COMMANDS_BYTES + COMMANDS_PER_BYTE * value_bytes(hash) &&
           add_restore(out, key, hash, WORD(TRY_SCRIPT));
}

void translate_field_times(struct buf *out, const struct record *r)
{
    if (sends_hash_instead(out, r, timed_count(r))) return;
    struct hash_times_iter it;
    struct bytes name;
    int64_t time_ms;
    for (timed_start(r, &it); hash_times_next(&it, &name, &time_ms);)
        add_times(out, r, time_ms, name);
}

/* Translates HPEXPIREAT, HPERSIST and their twins for sets: key [ms] FIELDS n field …, where the count is
 * at `count_at`. The form without fields is an expiry, which translate_expired() has already sent. */
static bool add_changed_times(struct buf *out, const struct effect *e, uint32_t count_at)
{
    struct bytes words[8] = {TRY, bytes_of(e->shard->by_opcode[e->head->opcode]->name)};
    memcpy(words + 4, e->args, count_at * sizeof *words);
    for (uint32_t i = count_at + 1; i < e->argc; i += TRY_FIELDS_MAX) {
        uint32_t n = e->argc - i < TRY_FIELDS_MAX ? e->argc - i : TRY_FIELDS_MAX;
        words[4 + count_at] = NUMBER(n);
        add_command(out, words, 5 + count_at, e->args + i, n);
    }
    return true;
}

/* Translates HSETEX, whose arguments are: key KEEPTTL FIELDS n field value … */
static bool add_hsetex(struct buf *out, const struct effect *e)
{
    const struct record *hash = record_of(e);
    COMMAND_WITH(out, e->args + 4, e->argc - 4, WORD("HSET"), e->args[0]);
    if (hash == NULL || sends_hash_instead(out, hash, (e->argc - 4) / 2)) return true;
    for (uint32_t i = 4; i < e->argc; i += 2) {
        int64_t time_ms = hash_time(hash, e->args[i]);
        if (time_ms >= 0) add_times(out, hash, time_ms, e->args[i]);
    }
    return true;
}

/* ---- Translating the effects on streams. */

/* A command that is sent with many IDs at once, so that the names of the key, the group and the
 * consumer, which can be long, are not repeated for each ID. */
#define BATCH_IDS_MAX 512u
struct batch {
    struct buf *out;
    const struct bytes *words; /* The words before the IDs. */
    uint32_t words_count;
    bool claims; /* The options of XCLAIM follow the IDs. */
    int64_t time_ms, deliveries;
    struct buf ids;
};
#define BATCH(to, ...)                                                                             \
    ((struct batch){.out = (to),                                                                   \
                    .words = (const struct bytes[]){__VA_ARGS__},                                  \
                    .words_count = sizeof((struct bytes[]){__VA_ARGS__}) / sizeof(struct bytes),   \
                    .ids.tag = MEM_JOURNAL})

static void batch_send(struct batch *b)
{
    struct reply r = {.out = b->out, .proto = 2};
    const struct stream_id *ids = (const void *)b->ids.data;
    size_t count = b->ids.len / sizeof *ids;
    if (count == 0) return;
    const struct bytes options[] = {WORD("TIME"),          NUMBER(b->time_ms), WORD("RETRYCOUNT"),
                                    NUMBER(b->deliveries), WORD("FORCE"),      WORD("JUSTID")};
    reply_array(&r, (int64_t)(b->words_count + count + (b->claims ? COUNT_OF(options) : 0)));
    for (uint32_t i = 0; i < b->words_count; i++)
        reply_bulk(&r, b->words[i]);
    for (size_t i = 0; i < count; i++)
        stream_reply_id(&r, ids[i]);
    for (uint32_t i = 0; b->claims && i < COUNT_OF(options); i++)
        reply_bulk(&r, options[i]);
    buf_free(&b->ids);
}

static void batch_add(struct batch *b, struct stream_id id)
{
    if (b->ids.len == BATCH_IDS_MAX * sizeof id) batch_send(b);
    buf_add(&b->ids, &id, sizeof id);
}

static void batch_add_claim(struct batch *b, struct stream_id id, int64_t time_ms,
                            int64_t deliveries)
{
    if (time_ms != b->time_ms || deliveries != b->deliveries) batch_send(b);
    b->claims = true;
    b->time_ms = time_ms;
    b->deliveries = deliveries;
    batch_add(b, id);
}

static int by_group(const void *left, const void *right)
{
    const struct stream_reference *a = left, *b = right;
    return (a->group > b->group) - (a->group < b->group);
}

static void add_acks(struct buf *out, const struct record *r, struct bytes references)
{
    size_t count = references.len / sizeof(struct stream_reference);
    struct stream_reference *all = (void *)(uintptr_t)references.data;
    if (count > 1) qsort(all, count, sizeof *all, by_group);
    for (size_t i = 0; i < count;) {
        uint64_t rank = all[i].group;
        struct bytes group = stream_group_name(stream_names_at(&stream_of(r)->groups, rank));
        struct batch acks = BATCH(out, WORD("XACK"), record_key(r), group);
        for (; i < count && all[i].group == rank; i++)
            batch_add(&acks, all[i].id);
        batch_send(&acks);
    }
}

void translate_trimmed(struct buf *out, const struct record *r, struct bytes ids, bool delref)
{
    const struct stream *s = stream_of(r);
    const struct stream_id *id = (const void *)ids.data;
    struct batch deletions = BATCH(out, WORD("XDEL"), record_key(r));
    if (delref) add_acks(out, r, ids);
    /* If the ACKED option kept an older entry, XTRIM would not remove the later ones. */
    for (size_t i = 0; !delref && i < ids.len / sizeof *id; i++)
        if (s->count > 0 && stream_id_compare(id[i], s->first) > 0) batch_add(&deletions, id[i]);
    batch_send(&deletions);
    COMMAND(out, WORD("XTRIM"), record_key(r), WORD("MAXLEN"), NUMBER(s->count));
}

/* Translates XADD, whose arguments are: key [[DELREF|ACKED] MAXLEN left] [IDMP producer iid] id
 * field value …. It also translates XTRIM, whose arguments end after `left`. */
static bool add_xadd(struct buf *out, const struct effect *e)
{
    struct bytes words[4] = {bytes_of(e->head->opcode == OP_XADD ? "XADD" : "XTRIM"), e->args[0]};
    uint32_t count = 2, i = 1;
    struct journal_head head = *e->head;
    bool by_groups = false; /* If set, translate_trimmed() sends the trim afterwards. */
    if (bytes_is(e->args[i], "DELREF") || bytes_is(e->args[i], "ACKED")) {
        by_groups = stream_of(record_of(e))->groups.count > 0;
        i++;
    }
    if (by_groups && head.opcode == OP_XTRIM) return add_for_moon(out, e);
    if (by_groups) {
        i += 2;
    } else if (bytes_is(e->args[i], "MAXLEN")) {
        words[count++] = e->args[i++];
        words[count++] = e->args[i++];
    }
    bool idempotent = i < e->argc && bytes_is(e->args[i], "IDMP");
    if (idempotent) i += 3;
    add_command(out, words, count, e->args + i, e->argc - i);
    head.opcode = OP_XTRIM;
    if (by_groups) (void)add_for_moon(out, &(struct effect){e->shard, &head, e->args, 4, false});
    if (!idempotent) return true;
    struct bytes args[] = {e->args[0], WORD("RECORD"), e->args[i - 2], e->args[i - 1], e->args[i]};
    head.opcode = OP_XCFGSET;
    return add_for_moon(out, &(struct effect){e->shard, &head, args, COUNT_OF(args), false});
}

/* Translates XGROUP, whose arguments are: key CREATE|SETID group last read; key DESTROY group;
 * or key CREATECONSUMER|DELCONSUMER group consumer … */
static bool add_xgroup(struct buf *out, const struct effect *e)
{
    const struct bytes *a = e->args;
    bool creates = bytes_is(a[1], "CREATE");
    if (creates || bytes_is(a[1], "SETID")) {
        COMMAND_WITH(out, &WORD("MKSTREAM"), creates, WORD("XGROUP"), a[1], a[0], a[2], a[3],
                     WORD("ENTRIESREAD"), a[4]);
        return true;
    }
    /* A time of -1 marks the pseudo-consumer that holds released entries (stream_nobody), which
     * only Moon has. */
    if (e->argc > 4 && bytes_is(a[4], "-1")) return add_for_moon(out, e);
    COMMAND_WITH(out, a + 3, e->argc > 3, WORD("XGROUP"), a[1], a[0], a[2]);
    return true;
}

static void add_place(struct buf *out, struct bytes key, const struct stream_group *g)
{
    COMMAND(out, WORD("XGROUP"), WORD("SETID"), key, stream_group_name(g), ID(g->last),
            WORD("ENTRIESREAD"), NUMBER(g->read));
}

static void add_entry(void *out, const struct bytes *words, uint32_t count)
{
    COMMAND_WITH(out, words, count, WORD("XADD"));
}

/* Translates XCFGSET. The NODE form becomes XADDs. The other forms hold the settings and IDs of
 * idempotent producers, which Redis 7 lacks. */
static bool add_xcfgset(struct buf *out, const struct effect *e)
{
    if (!bytes_is(e->args[1], "NODE") || planted(STREAM_BLOCKS)) return add_for_moon(out, e);
    return log_unpack_block(e->args, add_entry, out) == RC_OK;
}

/* Translates XSETID. Moon's WAL record creates a missing stream and may lower the groups'
 * entries-read counters. Redis 7's command does neither, so further commands are sent for that. */
static bool add_xsetid(struct buf *out, const struct effect *e)
{
    const struct stream *s = stream_of(record_of(e));
    if (s->count == 0 && s->groups.count == 0) {
        COMMAND(out, WORD("XGROUP"), WORD("CREATE"), e->args[0], WORD("moon-mkstream"), WORD("0"),
                WORD("MKSTREAM"));
        COMMAND(out, WORD("XGROUP"), WORD("DESTROY"), e->args[0], WORD("moon-mkstream"));
    }
    (void)add_as_it_is(out, e);
    for (uint64_t i = 0; i < s->groups.count; i++) {
        const struct stream_group *g = stream_names_at(&s->groups, i);
        if (g->read == (int64_t)s->added) add_place(out, e->args[0], g);
    }
    return true;
}

/* The start of an XCLAIM, for an effect whose arguments begin with key, group and consumer. */
#define XCLAIM_OF(e) WORD("XCLAIM"), (e)->args[0], (e)->args[1], (e)->args[2], WORD("0")

/* Translates XCLAIM, whose arguments are: key group consumer time { id delivered deliveries } …
 *
 * In Redis, claiming an entry whose message is deleted acknowledges it. When a whole stream is
 * being rebuilt and is still empty, a placeholder message prevents that. Otherwise only XNACK
 * logs such a claim, and Redis leaves that entry with its consumer.
 *
 * Redis 7 lacks XNACK, so it gets a claim for a consumer with an empty name. A Moon replica skips
 * that claim, so that it does not create that consumer. */
static bool add_xclaim(struct buf *out, const struct effect *e)
{
    const struct stream *s = stream_of(record_of(e));
    bool gone = log_claims_are_gone(e->args), all = true;
    struct batch claims = BATCH(out, XCLAIM_OF(e)), releases = BATCH(out, NOT_MOON, XCLAIM_OF(e));
    for (uint32_t i = 4; i + 2 < e->argc; i += 3) {
        struct stream_id id;
        int64_t time_ms, deliveries;
        bool is_release = log_claim_is_release(e->args, i);
        bool has_message = stream_parse_id(e->args[i], 0, &id) && (gone || stream_has(s, id)) &&
                           num_parse_i64(e->args[i + 1], &time_ms) &&
                           num_parse_i64(e->args[i + 2], &deliveries);
        if (gone) COMMAND(out, WORD("XADD"), e->args[0], e->args[i], WORD(""), WORD(""));
        if (has_message) batch_add_claim(is_release ? &releases : &claims, id, time_ms, deliveries);
        all &= has_message && !is_release;
    }
    batch_send(&releases);
    batch_send(&claims);
    if (gone) {
        COMMAND(out, WORD("XTRIM"), e->args[0], WORD("MAXLEN"), WORD("0"));
        COMMAND(out, WORD("XSETID"), e->args[0], WORD("0-0"));
    }
    return all || add_for_moon(out, e);
}

/* Translates XREADGROUP, whose arguments are: key group consumer time count [NOACK | CLAIM |
 * HISTORY after]. The delivered entries are found as the newest pending entries with that
 * delivery time. */
static bool add_xreadgroup(struct buf *out, const struct effect *e)
{
    const struct stream *s = stream_of(record_of(e));
    const struct stream_group *g = stream_group_find(s, e->args[1]);
    const struct stream_consumer *consumer = stream_consumer_find(g, e->args[2]);
    struct bytes form = e->argc > 5 ? e->args[5] : WORD("");
    uint64_t time_ms, count;
    if (!num_parse_u64(e->args[3], &time_ms) || !num_parse_u64(e->args[4], &count)) return false;
    if (bytes_is(form, "NOACK")) count = 0;
    /* With CLAIM, take all entries of that time: new ones were delivered after the claimed ones. */
    if (bytes_is(form, "CLAIM") || count > g->orders) count = g->orders;
    struct batch claims = BATCH(out, XCLAIM_OF(e));
    struct stream_id from = {.ms = time_ms, .seq = g->orders - count};
    for (struct idtree_cursor at = idtree_from(&g->times, from); at.leaf != NULL;
         idtree_step(&at, false)) {
        const struct stream_nack *n = idtree_at(at)->item;
        if (n->delivered_ms != (int64_t)time_ms) break;
        if (n->consumer == consumer && stream_has(s, n->id))
            batch_add_claim(&claims, n->id, n->delivered_ms, (int64_t)n->deliveries);
    }
    batch_send(&claims);
    add_place(out, e->args[0], g);
    return true;
}

/* If the translation would need more acknowledgements than this, it gives up, because a full sync then
 * costs less memory. The key, which each group's command repeats, counts as several of them. */
#define ACKS_MAX (1u << 18)

/* Translates XDELEX and XACKDEL by sending the resulting state of each ID. Another argument that
 * happens to parse as an ID is harmless, since its commands only repeat the current state. Only
 * DELREF changes other groups than the one that is named. */
static bool add_deletions(struct buf *out, const struct effect *e)
{
    const struct stream *s = stream_of(record_of(e));
    bool in_all = false;
    for (uint32_t i = 1; i < e->argc; i++)
        in_all |= bytes_is(e->args[i], "DELREF");
    const struct stream_group *named = stream_group_find(s, e->args[1]);
    uint64_t groups = in_all ? s->groups.count : named != NULL;
    struct stream_id id;
    if (in_all && groups * (e->argc + e->args[0].len / sizeof id) > ACKS_MAX) return false;
    struct batch deletions = BATCH(out, WORD("XDEL"), e->args[0]);
    for (uint32_t i = 3; i < e->argc; i++)
        if (stream_parse_id(e->args[i], 0, &id) && !stream_has(s, id)) batch_add(&deletions, id);
    batch_send(&deletions);
    for (uint64_t k = 0; k < groups; k++) {
        const struct stream_group *g = in_all ? stream_names_at(&s->groups, k) : named;
        struct batch acks = BATCH(out, WORD("XACK"), e->args[0], stream_group_name(g));
        for (uint32_t i = 3; i < e->argc; i++)
            if (stream_parse_id(e->args[i], 0, &id) && idtree_find(&g->pending, id) == NULL)
                batch_add(&acks, id);
        batch_send(&acks);
    }
    return true;
}

/* ---- Choosing the translation for each kind of effect. */

/* Translates FUNCTION commands. Redis has no JavaScript, so those libraries are sent inside the TRY
 * script. Redis then skips the command, because its scripts may not call FUNCTION. */
static bool add_function(struct buf *out, const struct effect *e)
{
    if (e->head->opcode == OP_FUNCTION_LOAD && rdb_library_is_javascript(e->args[0]))
        COMMAND(out, TRY, WORD("FUNCTION"), WORD("LOAD"), WORD("REPLACE"), e->args[0]);
    else if (e->head->opcode == OP_FUNCTION_DELETE && libraries_have_javascript(e->args[0]))
        COMMAND(out, TRY, WORD("FUNCTION"), WORD("DELETE"), e->args[0]);
    else if (e->head->opcode == OP_FUNCTION_LOAD)
        COMMAND(out, WORD("FUNCTION"), WORD("LOAD"), WORD("REPLACE"), e->args[0]);
    else
        COMMAND_WITH(out, e->args, e->argc, WORD("FUNCTION"),
                     bytes_of(e->shard->by_opcode[e->head->opcode]->name));
    return true;
}

/* The switch has no default, so a new opcode does not compile until it has a translation. */
#pragma GCC diagnostic error "-Wswitch"
// clang-format off
static bool add_effect(struct buf *out, const struct effect *e, enum opcode op)
{
    switch (op) {
    case OP_SET: case OP_DEL: case OP_PEXPIREAT: case OP_PERSIST: case OP_MOVE: case OP_FLUSHDB: case OP_FLUSHALL: case OP_SWAPDB:
    case OP_APPEND: case OP_SETRANGE: case OP_INCRBY: case OP_BITFIELD: case OP_PFADD:
    case OP_LPUSH: case OP_RPUSH: case OP_LPOP: case OP_RPOP: case OP_LSET: case OP_LINSERT: case OP_LREM: case OP_LTRIM:
    case OP_SADD: case OP_SREM: case OP_ZADD: case OP_ZREM: case OP_ZREMRANGEBYRANK:
    case OP_HSET: case OP_HDEL: case OP_HINCRBY: case OP_XDEL: case OP_XACK:
        return add_as_it_is(out, e);
    case OP_HPEXPIREAT: case OP_SPEXPIREAT: return add_changed_times(out, e, 3);
    case OP_HPERSIST: case OP_SPERSIST: return add_changed_times(out, e, 2);
    case OP_BLESS: return add_blessing(out, e->args[0], e->args[1]);
    case OP_HSETEX: return add_hsetex(out, e);
    case OP_XADD: case OP_XTRIM: return add_xadd(out, e);
    case OP_XSETID: return add_xsetid(out, e);
    case OP_XGROUP: return add_xgroup(out, e);
    case OP_XCLAIM: return add_xclaim(out, e);
    case OP_XREADGROUP: return add_xreadgroup(out, e);
    case OP_XDELEX: case OP_XACKDEL: return add_deletions(out, e);
    case OP_XCFGSET: return add_xcfgset(out, e);
    case OP_FUNCTION_LOAD: case OP_FUNCTION_DELETE: case OP_FUNCTION_FLUSH: return add_function(out, e);
    case OP_EFFECT: return add_engine_effect(out, e);
    case OP_NONE: return add_for_moon(out, e); /* Only Moon has engines. */
    case OP_RENAME: return add_rename(out, e);
    case OP_TX: case OP_RENAMED: return true;
    case OP_SOME: break;
    }
    return false;
}
// clang-format on

bool translate_effect(struct buf *out, const struct effect *e)
{
    enum opcode op = e->head->engine == 0 ? (enum opcode)e->head->opcode : OP_NONE;
    if (e->head->engine == ENGINE_ID(cdc))
        return true; /* These records belong to this group's own change capture. */
    /* Every shard logs the same effect about all slots (such as FLUSHALL) in one transaction, so
     * only shard 0's is sent. */
    if (unlikely(e->head->slot == JOURNAL_SLOT_ALL) && op != OP_SOME && e->shard->index != 0)
        return true;
    return add_effect(out, e, op);
}
