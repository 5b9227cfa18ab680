#include "cli/copy/snapshot.h"

#include <stdio.h>

#include "shard/base/crc.h"
#include "shard/base/num.h"
#include "shard/base/slot.h"
#include "shard/journal/record.h"
#include "shard/rdb/module.h"
#include "shard/rdb/types.h"

#define UNKNOWN_SIZE (UINT64_MAX / 2)
#define LINE_BYTES 256u
/* The minimum read timeout. A server that is already saving makes a new replica wait. */
#define SILENT_S_MIN 60.0

/* ---- Reading the input. link.used is the offset at which the current value begins. */

static struct bytes unread(const struct snapshot *s)
{
    const struct link *l = &s->peer->link;
    return bytes_view(l->in.data + l->used, l->in.len - l->used);
}

void snapshot_keep_alive(struct snapshot *s)
{
    if (!s->follows || cli_now_s() - s->spoke_s < 1) return;
    s->spoke_s = cli_now_s();
    buf_add_byte(&s->peer->link.out, '\n');
    (void)peer_flush(s->peer);
}

static bool receive(struct snapshot *s, size_t bytes)
{
    double limit_s = s->peer->target.timeout_s, heard_s = cli_now_s();
    while (unread(s).len < bytes) {
        size_t before = unread(s).len;
        snapshot_keep_alive(s);
        if (!peer_receive(s->peer, 100)) return false;
        if (unread(s).len > before) heard_s = cli_now_s();
        if (limit_s > 0 && cli_now_s() - heard_s > limit_s + SILENT_S_MIN)
            return peer_fail(s->peer, CLI_TIMEOUT, NULL, "%s has stopped sending its data",
                             s->peer->address);
    }
    return true;
}

static bool read_more(struct rdb_in *in, size_t need)
{
    struct snapshot *s = container_of(in, struct snapshot, in);
    uint64_t offset = rdb_offset(in);
    size_t kept = (size_t)(in->at - unread(s).data);
    rdb_sum(in);
    bool ok = receive(s, kept + need);
    uint64_t have = unread(s).len - kept;
    /* Stop at the end of the RDB file, which replication commands follow. */
    if (have > in->size - offset) have = in->size - offset;
    in->summed = in->at = unread(s).data + kept;
    in->end = in->at + have;
    in->end_offset = offset + have;
    return ok || rdb_fail(in, RC_IO, "the connection is over");
}

static void drop_read(struct snapshot *s)
{
    s->peer->link.used = (size_t)(s->in.at - s->peer->link.in.data);
}

/* Reads the next line that is not empty. */
static bool take_line(struct snapshot *s, char out[static LINE_BYTES])
{
    for (size_t len = 0; len + 1 < LINE_BYTES && receive(s, 1);) {
        char ch = (char)s->peer->link.in.data[s->peer->link.used++];
        out[len] = 0;
        if (ch == '\n' && len > 0) return true;
        if (ch != '\r' && ch != '\n') out[len++] = ch;
    }
    return peer_fail(s->peer, CLI_FAILED, NULL, "%s does not answer as a primary does",
                     s->peer->address);
}

/* ---- The replication handshake */

static bool ask(struct snapshot *s, const struct stream_place *from)
{
    struct peer *p = s->peer;
    char line[LINE_BYTES], next[NUM_I64_TEXT_MAX];
    bool known = from != NULL && from->id[0] != 0;
    /* Errors are ignored, because a server need not know these options. */
    (void)PEER_TRY(p, "REPLCONF", "capa", "eof", "capa", "psync2", "capa", "moon");
    /* Valkey chooses its RDB format by the replica's version. */
    (void)PEER_TRY(p, "REPLCONF", "version", "9.0.0");
    if (from == NULL) (void)PEER_CALL(p, "REPLCONF", "rdb-only", "1");
    snprintf(next, sizeof next, "%lld", known ? (long long)from->offset + 1 : -1LL);
    PEER_SEND(p, BYTES_LIT("PSYNC"), bytes_of(known ? from->id : "?"), bytes_of(next));
    if (!peer_flush(p) || !take_line(s, line)) return false;
    struct bytes rest = bytes_of(line), word = fields_cut(&rest, ' '), id = fields_cut(&rest, ' ');
    s->is_full = bytes_is(word, "+FULLRESYNC");
    if (known && !s->is_full) s->place = *from;
    if (id.len == SNAPSHOT_ID_BYTES) memcpy(s->place.id, id.data, id.len);
    if (s->is_full ? num_parse_u64(rest, &s->place.offset) : known && bytes_is(word, "+CONTINUE"))
        return true;
    return peer_fail(p, peer_exit_of(bytes_of(line + 1)),
                     "The user needs the commands PSYNC and REPLCONF.", "%s answers PSYNC with %s",
                     p->address, line + 1);
}

static bool refuse(struct snapshot *s)
{
    return peer_fail(s->peer, CLI_REFUSED, NULL, "the data of %s cannot be read: %s",
                     s->peer->address, s->in.bad);
}

bool snapshot_open(struct snapshot *s, struct peer *p, const struct stream_place *from)
{
    char line[LINE_BYTES];
    uint64_t size = UNKNOWN_SIZE;
    *s = (struct snapshot){.peer = p, .spoke_s = cli_now_s()};
    rdb_in_init(&s->in, BYTES_LIT(""));
    if (!ask(s, from)) return false;
    s->follows = from != NULL;
    if (!s->is_full) return true;
    if (!take_line(s, line)) return false;
    if (strncmp(line, "$EOF:", 5) == 0 && strlen(line) == 5 + SNAPSHOT_ID_BYTES)
        memcpy(s->mark, line + 5, SNAPSHOT_ID_BYTES);
    else if (line[0] != '$' || !num_parse_u64(bytes_of(line + 1), &size) || size >= UNKNOWN_SIZE)
        return peer_fail(p, CLI_FAILED, NULL, "%s sends \"%s\" instead of its data", p->address,
                         line);
    rdb_in_init(&s->in, bytes_view(unread(s).data, 0));
    s->in.size = size;
    s->in.more = read_more;
    s->in.sums = true;
    return rdb_open(&s->file, &s->in) || refuse(s);
}

bool snapshot_open_for_standby(struct snapshot *s, struct peer *p, struct bytes bitmap)
{
    PEER_SEND(p, BYTES_LIT("REPLCONF"), BYTES_LIT("moon-slots"), bitmap, BYTES_LIT("capa"),
              BYTES_LIT("moon-standby"));
    (void)peer_expect(p, peer_read(p));
    return snapshot_open(s, p, NULL);
}

void snapshot_close(struct snapshot *s)
{
    rdb_in_free(&s->in);
}

/* ---- Reading the RDB file. */

static bool take_end(struct snapshot *s)
{
    struct bytes mark;
    bool ends = s->in.size != UNKNOWN_SIZE ? rdb_offset(&s->in) == s->in.size
                                           : rdb_take(&s->in, SNAPSHOT_ID_BYTES, &mark) &&
                                                 memcmp(mark.data, s->mark, mark.len) == 0;
    drop_read(s);
    return ends || rdb_fail(&s->in, RC_CORRUPT, "it does not end as announced");
}

static bool take_value(struct snapshot *s)
{
    s->type = s->file.type == RDB_HASH_TIMES_VALKEY ? RDB_HASH_TIMES_1 : s->file.type;
    s->module[0] = 0;
    struct bytes rewritten = {0};
    drop_read(s);
    if (!(s->type == RDB_MODULE ? rdb_skip_any_module(&s->in, s->module)
                                : rdb_pass_value(&s->file, &rewritten)))
        return false;
    s->value = bytes_view(unread(s).data, (size_t)(s->in.at - unread(s).data));
    if (rewritten.data == NULL) return true;
    s->value = rewritten;
    s->type = RDB_HASH;
    return true;
}

/* Skips an uncompressed RDB string whose length takes one or two bytes. Returns NULL for any other,
 * or if it does not end before `end`. */
static inline const uint8_t *skip_short_text(const uint8_t *at, const uint8_t *end,
                                             struct bytes *out)
{
    if (end - at < 2 || at[0] >= 0x80) return NULL;
    size_t len = at[0] < 0x40 ? at[0] : (size_t)(at[0] & 0x3f) << 8 | at[1];
    at += at[0] < 0x40 ? 1 : 2;
    *out = bytes_view(at, len);
    return len <= (size_t)(end - at) ? at + len : NULL;
}

/* The fast path for the most common entry: a short string without expiry that has arrived whole. */
static bool take_short_string(struct snapshot *s)
{
    struct bytes key, text;
    const uint8_t *at = s->in.at, *end = s->in.end;
    const uint8_t *value =
        at < end && *at == RDB_STRING ? skip_short_text(at + 1, end, &key) : NULL;
    if (value == NULL || (at = skip_short_text(value, end, &text)) == NULL) return false;
    s->file.key_offset = rdb_offset(&s->in);
    s->file.key = key;
    s->file.expire_ms = s->file.idle_s = s->file.frequency = -1;
    s->file.is_blessed = false;
    s->type = s->file.type = RDB_STRING;
    s->module[0] = 0;
    s->value = bytes_view(value, (size_t)(at - value));
    s->in.at = at;
    return true;
}

enum rdb_what snapshot_next(struct snapshot *s)
{
    uint64_t db;
    drop_read(s);
    if (s->is_past_head && s->in.rc == RC_OK && take_short_string(s)) return RDB_KEY;
    enum rdb_what what = rdb_next(&s->file);
    if (what == RDB_ABOUT && bytes_is(s->file.key, "repl-stream-db") &&
        num_parse_u64(s->file.value, &db))
        s->place.db = (uint32_t)db;
    if (what == RDB_ABOUT && bytes_is(s->file.key, RDB_TAG_RULES))
        (void)tag_rules_parse(s->file.value, &s->tag_rules);
    bool is_data = what != RDB_ABOUT && what != RDB_BAD;
    s->is_past_head |= is_data;
    if (what != RDB_BAD && (what != RDB_KEY || take_value(s)) && (what != RDB_END || take_end(s)))
        return what;
    (void)refuse(s);
    return RDB_BAD;
}

void snapshot_payload(const struct snapshot *s, struct buf *out)
{
    uint16_t version = (uint16_t)rdb_known_version(s->file.version);
    out->len = 0;
    buf_add_byte(out, s->type);
    buf_add_bytes(out, s->value);
    buf_add(out, &version, sizeof version);
    uint64_t crc = crc64(0, out->data, out->len);
    buf_add(out, &crc, sizeof crc);
}

/* ---- WAL records */

/* The encoding is defined in node/data/persistence/dump_record.h. */
bool record_of_field(struct bytes field, struct buf *args, struct wal_record *out)
{
    uint16_t slot = UINT16_MAX;
    args->len = 0;
    if (!bytes_take_into(&field, &out->engine, 1) || !bytes_take_into(&field, &out->db, 1) ||
        !bytes_take_into(&field, &out->kind, 4) || !bytes_take_into(&field, &out->argc, 4))
        return false;
    for (uint32_t i = 0, len; i < out->argc; i++) {
        if (!bytes_take_into(&field, &len, sizeof len) || field.len < len) return false;
        buf_add(args, &(struct bytes){field.data, len}, sizeof field);
        field = bytes_view(field.data + len, field.len - len);
    }
    (void)bytes_take_into(&field, &slot, sizeof slot);
    out->slot = slot;
    out->args = (const void *)args->data;
    return field.len == 0 && (slot < SLOT_COUNT || slot == UINT16_MAX);
}

bool wal_record_of(struct bytes record, struct buf *args, struct wal_record *out)
{
    struct journal_record_raw raw;
    args->len = 0;
    if (journal_record_decode(record.data, record.len, &raw) != RC_OK) return false;
    for (struct bytes arg; journal_record_arg(&raw.args, &arg);)
        buf_add(args, &arg, sizeof arg);
    *out = (struct wal_record){.engine = raw.engine,
                               .db = raw.db,
                               .kind = raw.opcode,
                               .slot = raw.slot,
                               .args = (const void *)args->data,
                               .argc = (uint32_t)(args->len / sizeof record)};
    return raw.args.len == 0 && (raw.slot < SLOT_COUNT || raw.slot == UINT16_MAX);
}
