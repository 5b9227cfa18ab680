#include "cli/copy/sink.h"

#include <stdio.h>

#include "cli/output.h"
#include "cli/tag_rules.h"
#include "shard/base/num.h"
#include "shard/rdb/types.h"

#define SEND_BYTES (64u << 10)
#define UNANSWERED_MAX 8192u
/* Batches are small because the target serves no other client while it loads one. */
#define BATCH_BYTES (32u << 10)
/* The overhead of one key in a batch: three RESP headers, the expiry and the type. */
#define KEY_OVERHEAD_BYTES 128u
#define KEY_BYTES_SHOWN 64u
/* The minimum reply timeout. A large value or a slow disk can delay a reply for long. */
#define REPLY_S_MIN 120.0

struct bytes number_text(char text[static 24], int64_t n)
{
    return bytes_view(text, num_format_i64(text, n));
}

struct keys_text keys_text(uint64_t count)
{
    struct keys_text t;
    snprintf(t.text, sizeof t.text, "%llu key%s", (unsigned long long)count, count == 1 ? "" : "s");
    return t;
}

static void take_failure(struct sink *s, const struct peer *p)
{
    if (p->failure == CLI_OK || !sink_is_ok(s)) return;
    s->may_pass = p->failure != CLI_AUTH;
    (void)peer_fail(&s->entry, p->failure, p->next_step, "%s", p->why);
}

static void add_lane(struct sink *s, struct member *m)
{
    struct slot_set slots = s->members.cluster ? slot_set_parse(m->ranges, ' ') : slot_set_all();
    uint16_t first = 0;
    for (uint16_t slot = SLOT_COUNT; slot-- > 0;)
        if (slot_set_has(&slots, slot)) s->lane_of[first = slot] = (uint16_t)s->count;
    if (m->peer == &s->entry) m->own.target = s->entry.target;
    /* Do not reuse the entry connection: each lane (the pipeline to one primary) opens its own. */
    m->peer = NULL;
    m->own.verb = s->entry.verb;
    struct peer *p = member_peer(m);
    /* Keeps a node in proxy mode from forwarding; see peer_ask_node_only(). */
    if (s->members.cluster) (void)PEER_CALL(p, "READONLY");
    if (p->target.timeout_s > 0 && p->target.timeout_s < REPLY_S_MIN)
        p->target.timeout_s = REPLY_S_MIN;
    s->lanes[s->count++] = (struct lane){.peer = p, .first_slot = first, .keys.tag = MEM_CONN};
    take_failure(s, p);
}

struct sink *sink_open(const struct peer *like)
{
    struct sink *s = mem_zalloc(MEM_CONN, sizeof *s);
    uint32_t slots = 0;
    s->entry = (struct peer){.verb = like->verb, .target = like->target, .link.fd = -1};
    s->entry.target.db = 0;
    s->payload.tag = s->batch.text.tag = MEM_CONN;
    (void)peer_connect(&s->entry);
    s->members = members_read(&s->entry, false);
    if (s->members.cluster) tag_rules_use_for_target(&s->entry);
    s->has_databases =
        !s->members.cluster || PEER_TRY(&s->entry, "SELECT", "1")->type != RESP_ERROR;
    if (s->members.cluster) (void)PEER_CALL(&s->entry, "SELECT", "0");
    s->may_pass = !sink_is_ok(s);
    s->lanes = mem_zalloc(MEM_CONN, s->members.count * sizeof *s->lanes);
    EACH_MEMBER (m, &s->members) {
        if (m->primary_id[0] == 0 && m->slots > 0) add_lane(s, m);
        slots += m->slots;
    }
    if (slots < SLOT_COUNT)
        (void)peer_fail(&s->entry, CLI_REFUSED,
                        "Form the cluster first, and wait for `moonctl health`.",
                        "only %u of %u slots of the target have an owner", slots, SLOT_COUNT);
    if (s->count == 0) s->lanes[s->count++] = (struct lane){.peer = &s->entry};
    return s;
}

void sink_close(struct sink *s)
{
    if (s == NULL) return;
    EACH_LANE (l, s) {
        buf_free(&l->keys);
    }
    mem_free(MEM_CONN, s->lanes, s->members.count * sizeof *s->lanes);
    members_free(&s->members);
    peer_close(&s->entry);
    buf_free(&s->payload);
    buf_free(&s->batch.text);
    mem_free(MEM_CONN, s, sizeof *s);
}

/* ---- Reading replies */

static bool is_one_of(struct bytes word, const char *list)
{
    for (struct bytes rest = bytes_of(list); rest.len > 0;)
        if (bytes_equal(fields_cut(&rest, ' '), word)) return true;
    return false;
}

static bool may_pass(struct bytes error)
{
    return is_one_of(fields_cut(&error, ' '),
                     "MOVED ASK TRYAGAIN CLUSTERDOWN LOADING READONLY NOREPLICAS "
                     "NOQUORUM MASTERDOWN UNBLOCKED IOERR BUSY");
}

bool sink_error_is_final(struct bytes error)
{
    return !may_pass(error) && !is_one_of(fields_cut(&error, ' '), "OOM MISCONF NOPERM");
}

static void take_error(struct sink *s, struct bytes error, struct bytes what, bool is_batch)
{
    struct bytes rest = error;
    if (!sink_is_ok(s)) return;
    if (s->skips_refused && sink_error_is_final(error)) {
        s->refused++;
        fprintf(stderr, "skipped %s: %.*s\n", output_name(what).text, BYTES_ARG(error));
        return;
    }
    s->may_pass = may_pass(error);
    (void)peer_fail(&s->entry, peer_exit_of(error),
                    fields_skip(&rest, "OOM ") ? "Give the target more memory, or more primaries."
                                               : NULL,
                    "the target refuses %s%s: %.*s", output_name(what).text,
                    is_batch ? " or another key of its slot" : "", BYTES_ARG(error));
}

void sink_expect(struct sink *s, const struct resp_value *reply, struct bytes what)
{
    if (reply->type == RESP_ERROR) take_error(s, reply->text, what, false);
}

static void read_replies(struct sink *s, struct lane *l, uint32_t left)
{
    struct bytes reply;
    if (!peer_flush(l->peer)) take_failure(s, l->peer);
    for (; l->unanswered > left && sink_is_ok(s); l->unanswered--) {
        const uint8_t *note = l->keys.data + l->keys_read;
        struct bytes key = bytes_view(note + 2, note[1]);
        bool is_batch = note[0] != 0;
        l->keys_read += 2 + key.len;
        uint64_t number;
        if (!peer_read_bytes(l->peer, &reply))
            take_failure(s, l->peer);
        else if (reply.data[0] == ':' &&
                 num_parse_u64(bytes_view(reply.data + 1, reply.len - 3), &number))
            *(is_batch ? &s->kept : &l->sum) += number;
        else if (reply.data[0] == '-')
            take_error(s, bytes_view(reply.data + 1, reply.len - 3), key, is_batch);
    }
    if (l->keys_read < l->keys.len / 2 + 1) return;
    buf_consume(&l->keys, l->keys_read);
    l->keys_read = 0;
}

/* ---- Sending commands */

static void expect_reply(struct lane *l, struct bytes what, bool is_batch)
{
    uint8_t len = what.len < KEY_BYTES_SHOWN ? (uint8_t)what.len : KEY_BYTES_SHOWN;
    buf_add_byte(&l->keys, is_batch);
    buf_add_byte(&l->keys, len);
    buf_add(&l->keys, what.data, len);
    l->unanswered++;
}

static void queue(struct lane *l, struct bytes what, const struct bytes *argv, uint32_t argc)
{
    link_add(&l->peer->link, argv, argc);
    expect_reply(l, what, false);
}

/* A refused SELECT must stop the commands after it, so its reply is awaited. */
static void select_db(struct sink *s, struct lane *l, uint32_t db)
{
    if (l->db == db) return;
    bool skips = s->skips_refused;
    read_replies(s, l, 0);
    s->skips_refused = false;
    queue(l, BYTES_LIT("a database of the source"),
          (const struct bytes[]){BYTES_LIT("SELECT"), NUMBER(db)}, 2);
    read_replies(s, l, 0);
    s->skips_refused = skips;
    l->db = db;
}

static void send_about(struct sink *s, struct lane *l, uint32_t db, struct bytes what,
                       const struct bytes *argv, uint32_t argc)
{
    select_db(s, l, db);
    if (!sink_is_ok(s)) return;
    queue(l, what, argv, argc);
    if (l->peer->link.out.len >= SEND_BYTES) read_replies(s, l, UNANSWERED_MAX);
}

void sink_send_to(struct sink *s, struct lane *l, uint32_t db, const struct bytes *argv,
                  uint32_t argc)
{
    send_about(s, l, db, argv[0], argv, argc);
}

void sink_send_encoded(struct sink *s, struct lane *l, struct bytes what, struct bytes command)
{
    if (!sink_is_ok(s)) return;
    buf_add_bytes(&l->peer->link.out, command);
    expect_reply(l, what, false);
    if (l->peer->link.out.len >= SEND_BYTES) read_replies(s, l, UNANSWERED_MAX);
}

struct lane *sink_lane(struct sink *s, struct bytes key)
{
    return &s->lanes[s->count > 1 ? s->lane_of[slot_of_key(key)] : 0];
}

void sink_send(struct sink *s, uint32_t db, struct bytes key, const struct bytes *argv,
               uint32_t argc)
{
    send_about(s, sink_lane(s, key), db, key, argv, argc);
}

void sink_replace(struct sink *s, const struct snapshot *from)
{
    const struct rdb_file *f = &from->file;
    snapshot_payload(from, &s->payload);
    const struct bytes words[] = {BYTES_LIT("RESTORE"),
                                  f->key,
                                  NUMBER(f->expire_ms < 0    ? 0
                                         : f->expire_ms == 0 ? 1
                                                             : f->expire_ms),
                                  buf_bytes(&s->payload),
                                  BYTES_LIT("REPLACE"),
                                  BYTES_LIT("ABSTTL")};
    sink_send(s, f->db, f->key, words, f->expire_ms >= 0 ? 6 : 5);
    const struct bytes bless[] = {BYTES_LIT("BLESS"), BYTES_LIT("SET"), f->key,
                                  BYTES_LIT("NO-EVICT")};
    if (f->is_blessed) sink_send(s, f->db, f->key, bless, COUNT_OF(bless));
}

static void send_batch(struct sink *s)
{
    struct batch *b = &s->batch;
    if (b->keys == 0) return;
    struct lane *l = &s->lanes[s->lane_of[b->slot]];
    select_db(s, l, b->db);
    if (sink_is_ok(s)) {
        buf_addf(&l->peer->link.out, "*%u\r\n$11\r\nBACKUP.LOAD\r\n", 1 + 3 * b->keys);
        buf_add_bytes(&l->peer->link.out, buf_bytes(&b->text));
        expect_reply(l, bytes_view(b->text.data + b->first_key_at, b->first_key_len), true);
        if (l->peer->link.out.len >= SEND_BYTES) read_replies(s, l, UNANSWERED_MAX);
    }
    b->text.len = b->keys = 0;
}

/* Writes the header of a bulk string, and returns its end. */
static inline char *put_length(char *at, size_t len)
{
    *at++ = '$';
    if (len >= 100) {
        at += num_format_u64(at, len);
    } else {
        if (len >= 10) *at++ = (char)('0' + len / 10);
        *at++ = (char)('0' + len % 10);
    }
    return mempcpy(at, "\r\n", 2);
}

static inline char *put_line(char *at, struct bytes text)
{
    if (text.len > 0) at = mempcpy(at, text.data, text.len);
    return mempcpy(at, "\r\n", 2);
}

void sink_load(struct sink *s, const struct snapshot *from, uint32_t slot)
{
    const struct rdb_file *f = &from->file;
    struct batch *b = &s->batch;
    if (b->slot != slot || b->db != f->db || b->text.len + from->value.len > BATCH_BYTES)
        send_batch(s);
    b->slot = slot;
    b->db = f->db;
    struct bytes expiry = f->expire_ms < 0 ? BYTES_LIT("") : NUMBER(f->expire_ms);
    char *start = buf_room(&b->text, f->key.len + from->value.len + KEY_OVERHEAD_BYTES);
    char *at = put_length(start, f->key.len);
    if (b->keys++ == 0) {
        b->first_key_at = (size_t)(at - start);
        b->first_key_len = f->key.len;
    }
    at = put_line(at, f->key);
    at = put_line(put_length(at, expiry.len), expiry);
    at = put_length(at, 1u + f->is_blessed + from->value.len);
    if (f->is_blessed) *at++ = (char)RDB_OP_AUX;
    *at++ = (char)from->type;
    b->text.len += (size_t)(put_line(at, from->value) - start);
}

bool sink_drain(struct sink *s)
{
    send_batch(s);
    EACH_LANE (l, s) {
        if (!peer_flush(l->peer)) take_failure(s, l->peer);
    }
    EACH_LANE (l, s) {
        read_replies(s, l, 0);
    }
    return sink_is_ok(s);
}

void sink_apply(struct sink *s, const struct wal_record *u)
{
    const struct bytes head[] = {BYTES_LIT("BACKUP.APPLY"), u->args[0], NUMBER(u->engine),
                                 NUMBER(u->kind)};
    s->payload.len = 0;
    buf_add(&s->payload, head, sizeof head);
    buf_add(&s->payload, u->args + 1, (u->argc - 1) * sizeof *u->args);
    sink_send(s, u->db, u->args[0], (const void *)s->payload.data, u->argc + 3);
}

const struct resp_value *sink_call(struct sink *s, struct lane *l, uint32_t db,
                                   const struct bytes *argv, uint32_t argc)
{
    static const struct resp_value none = {
        .type = RESP_NULL, .null = true, .text.data = (const uint8_t *)""};
    read_replies(s, l, 0);
    select_db(s, l, db);
    if (!sink_is_ok(s)) return &none;
    /* Queue the command before freeing the last reply, into which the arguments may point. */
    link_add(&l->peer->link, argv, argc);
    return sink_read(s, l);
}

const struct resp_value *sink_read(struct sink *s, struct lane *l)
{
    peer_forget(l->peer);
    const struct resp_value *reply = peer_read(l->peer);
    take_failure(s, l->peer);
    return reply;
}

/* ---- Scanning the target's keys */

void databases_of(struct bytes info, uint64_t out[static 4])
{
    struct bytes name, value;
    memset(out, 0, 4 * sizeof *out);
    for (uint64_t db; fields_next(&info, &name, &value);)
        if (fields_skip(&name, "db") && num_parse_u64(name, &db) && db < 256)
            out[db / 64] |= UINT64_C(1) << db % 64;
}

static struct bytes keyspace_of(struct sink *s, struct lane *l)
{
    const struct resp_value *info =
        SINK_CALL(s, l, l->db, BYTES_LIT("INFO"), BYTES_LIT("keyspace"));
    sink_expect(s, info, BYTES_LIT("INFO"));
    return info->text;
}

uint64_t sink_count_keys(struct sink *s)
{
    double keys = 0;
    EACH_LANE (l, s) {
        keys += fields_keys(keyspace_of(s, l));
    }
    return (uint64_t)keys;
}

static uint64_t scan_db(struct sink *s, struct lane *l, uint32_t db, struct bytes pattern,
                        sink_deletes *deletes, void *ctx)
{
    struct bytes cursor = BYTES_LIT("0");
    uint64_t count = 0;
    do {
        const struct resp_value *reply =
            SINK_CALL(s, l, db, BYTES_LIT("SCAN"), cursor, BYTES_LIT("MATCH"), pattern,
                      BYTES_LIT("COUNT"), BYTES_LIT("1000"));
        sink_expect(s, reply, BYTES_LIT("SCAN"));
        if (reply->count != 2) break;
        cursor = reply->items[0].text;
        count += reply->items[1].count;
        for (uint32_t i = 0; deletes != NULL && i < reply->items[1].count; i++) {
            struct bytes key = reply->items[1].items[i].text;
            if (deletes(ctx, db, key))
                send_about(s, l, db, key, (const struct bytes[]){BYTES_LIT("UNLINK"), key}, 2);
        }
        if (s->tick != NULL) s->tick(s->tick_ctx);
    } while (!bytes_is(cursor, "0"));
    return count;
}

uint64_t sink_scan_matching(struct sink *s, struct bytes pattern, sink_deletes *deletes, void *ctx)
{
    uint64_t count = 0, databases[4];
    EACH_LANE (l, s) {
        databases_of(keyspace_of(s, l), databases);
        for (uint32_t db = 0; db < 256; db++)
            if (databases[db / 64] >> db % 64 & 1)
                count += scan_db(s, l, db, pattern, deletes, ctx);
    }
    (void)sink_drain(s);
    return count;
}

uint64_t sink_scan(struct sink *s, struct bytes prefix, sink_deletes *deletes, void *ctx)
{
    struct buf pattern = {.tag = MEM_CONN};
    for (size_t i = 0; i < prefix.len; i++) {
        if (prefix.data[i] != 0 && strchr("*?[]\\", prefix.data[i]) != NULL)
            buf_add_byte(&pattern, '\\');
        buf_add_byte(&pattern, prefix.data[i]);
    }
    buf_add_byte(&pattern, '*');
    uint64_t count = sink_scan_matching(s, buf_bytes(&pattern), deletes, ctx);
    buf_free(&pattern);
    return count;
}
