/* node/data/cdc/event.c: applies a consumer's filters to changes and writes them as JSON or RESP
 * events (see event.h). Only the reader thread runs it. */
#include "node/data/cdc/event.h"

#include "engines/cdc/images.h"
#include "engines/cdc/json.h"
#include "node/core/node.h"
#include "shard/base/minmax.h"
#include "shard/rdb/standby_event.h"
#include "shard/types/engine_value.h"
#include "version.h"

/* A larger effect gets no readable "changes" field, whose JSON would be many times its size. */
#define READABLE_BYTES_MAX (8u << 20)
#define ESCAPED_BYTES 6u  /* JSON takes this much for a control character. */
#define FRAME_BYTES 512u  /* About what an event takes beside its change. */
#define SHORT_BYTES 4096u /* The control characters of a longer text are counted. */
/* How often events are copied: into the reply, and for a group also through its coordinator. */
#define NODE_COPIES 1u
#define GROUP_COPIES 3u

/* The hash slot ranges of the current event. It is too large for the stack. */
static uint16_t flushed[SLOT_COUNT / 2][2];

struct event {
    const struct cdc_change *change;
    const struct cdc_cursor *at;
    uint64_t seq, total;
    struct bytes before;
    const uint8_t *words;
    /* Number of ranges in `flushed` if a CHANGE_DATABASES covers only some hash slots, else 0. */
    uint32_t ranges;
    const struct cdc_view *view;
};

static struct cdc_blocks blocks_of(const struct cdc_view *v, const struct cdc_change *c)
{
    struct cdc_blocks b;
    memcpy(&b, c->words + sizeof(uint32_t), sizeof b);
    if (v->shard >= 0) cdc_blocks_narrow(&b, (uint32_t)v->shard, node.shards);
    return b;
}

static bool is_owned(const struct cdc_view *v, uint32_t slot)
{
    return v->owned == NULL || (v->owned[slot / 64] >> slot % 64 & 1);
}

/* Fills `flushed` with the hash slot ranges that a CHANGE_DATABASES affects, and returns their
 * number. */
static uint32_t find_ranges(const struct cdc_view *v, const struct cdc_change *c)
{
    struct cdc_blocks b = blocks_of(v, c);
    uint32_t count = 0;
    for (uint16_t slot = 0; slot < SLOT_COUNT; slot++) {
        uint32_t block = slot / SLOT_BLOCK;
        if (!(b.bits[block / 64] >> block % 64 & 1) || !is_owned(v, slot)) continue;
        if (count == 0 || flushed[count - 1][1] + 1 != slot) flushed[count++][0] = slot;
        flushed[count - 1][1] = slot;
    }
    return count;
}

/* True if a key can have both prefixes. */
static bool overlaps(const struct cdc_view *v, struct bytes prefix)
{
    return memcmp(prefix.data, v->prefix, min_u64(prefix.len, v->prefix_len)) == 0;
}

/* Returns true if the change passes the consumer's filters. Every group has the same function
 * libraries, so in a cluster's stream only the owner of hash slot 0 reports their changes. */
static bool passes(const struct cdc_view *v, const struct cdc_change *c)
{
    if (c->scope >= CHANGE_TICK || (c->is_move && v->hides_moves)) return false;
    if (c->scope == CHANGE_PART) return v->shows_parts;
    if (c->scope == CHANGE_RECORD) return v->for_standby;
    if (c->scope == CHANGE_FOLDED) return overlaps(v, cdc_change_key(c));
    if (c->scope == CHANGE_FUNCTIONS)
        return v->shard <= 0 && v->db < 0 && v->prefix_len == 0 && is_owned(v, 0);
    bool several_dbs = c->opcode == OP_FLUSHALL || c->opcode == OP_SWAPDB || c->opcode == OP_MOVE;
    if (v->db >= 0 && c->db != v->db && !several_dbs) return false;
    if (c->scope == CHANGE_DATABASES) return find_ranges(v, c) > 0;
    if (v->only_owned_keys && !is_owned(v, c->slot)) return false;
    if (v->shard >= 0 && slot_shard(c->slot, node.shards) != v->shard) return false;
    return v->prefix_len == 0 ||
           (cdc_change_key(c).len >= v->prefix_len && overlaps(v, cdc_change_key(c)));
}

static const char *op_of(const struct event *e)
{
    uint8_t opcode = e->change->opcode;
    if (e->at->checkpoint != 0) return "r";
    if (e->change->scope == CHANGE_PART) return "m";
    if (opcode == OP_DEL || opcode == OP_FLUSHDB || opcode == OP_FLUSHALL) return "d";
    return bytes_equal(e->before, BYTES_LIT("null")) ? "c" : "u";
}

/* The numeric fields of an event's "source". */
#define SOURCE_FIELDS(X, e)                                                                        \
    X("node", (e)->at->identity)                                                                   \
    X("generation", (e)->at->checkpoint != 0 ? (e)->at->checkpoint : (e)->at->generation)          \
    X("shard", (e)->change->log)                                                                   \
    X("lsn", (e)->change->lsn)                                                                     \
    X("db", (e)->change->db)                                                                       \
    X("txid", (e)->change->txid)                                                                   \
    X("seq", (e)->seq)                                                                             \
    X("total", (e)->total)
#define SOURCE_FIELDS_COUNT 8
/* The extra "source" fields in the stream of a group or cluster. */
#define GROUP_FIELDS(X, e) X("group", (e)->view->group) X("tick", (e)->view->tick)

/* ---- Formatting an event as JSON. */

static const struct engine_type *type_named(struct bytes name)
{
    for (uint32_t id = 0; id <= UINT8_MAX; id++)
        if (engine_type_by_id(id) != NULL && bytes_is(name, engine_type_by_id(id)->name))
            return engine_type_by_id(id);
    return NULL;
}

/* Adds a readable description of a CDC.APPLY effect, for consumers other than Moon. */
static void json_changes(struct buf *out, const struct event *e)
{
    const uint8_t *at = e->words;
    if (e->change->argc != 5 || !bytes_is(cdc_next_word(&at), "CDC.APPLY")) return;
    (void)cdc_next_word(&at);
    const struct engine_type *type = type_named(cdc_next_word(&at));
    struct bytes effect = cdc_next_word(&at);
    size_t len = out->len;
    if (type == NULL || type->as_json == NULL || effect.len > READABLE_BYTES_MAX) return;
    JSON_PUT(out, ",\"changes\":[");
    if (type->as_json(effect, out))
        cdc_json_close(out, ']');
    else
        out->len = len;
}

static void json_after(struct buf *out, const struct event *e)
{
    const uint8_t *at = e->words;
    JSON_PUT(out, ",\"after\":{\"command\":\"");
    buf_add_bytes(out, cdc_next_word(&at));
    JSON_PUT(out, "\",\"args\":[");
    for (uint32_t i = 1; i < e->change->argc; i++) {
        if (i > 1) buf_add_byte(out, ',');
        cdc_json_bytes(out, cdc_next_word(&at));
    }
    for (uint32_t i = 0; i < e->ranges; i++)
        buf_addf(out, "%s[%u,%u]", i == 0 ? "],\"slots\":[" : ",", flushed[i][0], flushed[i][1]);
    JSON_PUT(out, "],\"key\":");
    if (e->change->scope == CHANGE_KEY)
        cdc_json_bytes(out, cdc_change_key(e->change));
    else
        JSON_PUT(out, "null");
    json_changes(out, e);
    buf_add_byte(out, '}');
}

static void reply_json(struct reply *r, const struct event *e)
{
    struct buf *out = r->out;
    size_t start = out->len;
    /* Reserve three digits for the length, which fits most events and avoids moving the text. */
    JSON_PUT(out, "$000\r\n");
    size_t text = out->len;
    JSON_PUT(out, "{\"op\":\"");
    buf_add(out, op_of(e), 1);
    JSON_PUT(out, "\",\"ts_ms\":");
    cdc_json_number(out, (uint64_t)e->change->ms);
    JSON_PUT(out, ",\"before\":");
    buf_add_bytes(out, e->before.len > 0 ? e->before : BYTES_LIT("null"));
    json_after(out, e);
    JSON_PUT(out, ",\"source\":{\"version\":\"" MOON_VERSION "\",\"connector\":\"moon\"");
#define X(name, value)                                                                             \
    JSON_PUT(out, ",\"" name "\":");                                                               \
    cdc_json_number(out, value);
    SOURCE_FIELDS(X, e)
    if (e->view->group != 0) {
        GROUP_FIELDS(X, e)
    }
#undef X
    JSON_PUT(out, "}}\r\n");
    char digits[NUM_I64_TEXT_MAX];
    size_t count = num_format_u64(digits, out->len - text - 2), more = count - 3;
    if (more > 0) {
        (void)buf_room(out, more);
        memmove(out->data + text - 2 + more, out->data + text - 2, out->len - text + 2);
        out->len += more;
    }
    memcpy(out->data + start + 1, digits, count);
}

/* ---- Formatting an event as RESP: an array of the same fields, without names. */

static void reply_resp(struct reply *r, const struct event *e)
{
    const uint8_t *at = e->words;
    reply_array(r, 5 + (e->ranges > 0));
    reply_bulk_text(r, op_of(e));
    reply_i64(r, e->change->ms);
    if (e->before.len > 0 && e->before.data[0] == '{')
        reply_bulk(r, e->before);
    else
        reply_null(r);
    reply_array(r, e->change->argc);
    for (uint32_t i = 0; i < e->change->argc; i++)
        reply_bulk(r, cdc_next_word(&at));
    reply_array(r, SOURCE_FIELDS_COUNT + (e->view->group != 0 ? 2 : 0));
#define X(name, value) reply_i64(r, (int64_t)(value));
    SOURCE_FIELDS(X, e)
    if (e->view->group != 0) {
        GROUP_FIELDS(X, e)
    }
#undef X
    if (e->ranges > 0) reply_array(r, e->ranges);
    for (uint32_t i = 0; i < e->ranges; i++) {
        reply_array(r, 2);
        reply_i64(r, flushed[i][0]);
        reply_i64(r, flushed[i][1]);
    }
}

/* ---- Formatting an event for a standby. */

static void reply_for_standby(struct reply *r, const struct event *e)
{
    static struct buf out = {.tag = MEM_REPLY};
    static uint8_t slots[SLOT_COUNT / 8];
    const struct cdc_change *c = e->change;
    struct standby_event head = {.group = e->view->group, .db = c->db, .begins = e->seq == 1};
    struct bytes key = c->scope == CHANGE_KEY ? cdc_change_key(c) : BYTES_LIT(""), word[4] = {{0}};
    const uint8_t *words = e->words, *at;
    uint32_t argc = c->exact != 0 ? c->exact : c->argc;
    uint64_t count = 0;
    for (uint32_t i = 0; c->exact != 0 && i < c->argc; i++)
        (void)cdc_next_word(&words);
    at = words;
    for (uint32_t i = 0; i < COUNT_OF(word) && i < argc; i++)
        word[i] = cdc_next_word(&at);
    if (c->scope == CHANGE_PART) {
        head.kind = EVENT_PART;
        key = word[1];
        head.count = num_parse_u64(word[2], &count) ? (uint32_t)count : 0;
    } else if (c->scope == CHANGE_RECORD && c->slot == JOURNAL_SLOT_ALL) {
        bool is_note = num_parse_u64(word[0], &count) && count == cdc_engine.id && argc > 3;
        head.kind = is_note ? EVENT_NOTE : EVENT_DEFINITION;
        if (is_note) key = word[3];
    } else if (c->scope == CHANGE_RECORD) {
        key = word[1];
    } else {
        head.kind = c->scope == CHANGE_FUNCTIONS   ? EVENT_FUNCTIONS
                    : c->scope == CHANGE_DATABASES ? EVENT_DATABASES
                    : c->opcode == OP_RENAME       ? EVENT_RENAME
                                                   : EVENT_KEY;
    }
    if (e->ranges > 0) key = bytes_view(memset(slots, 0, sizeof slots), sizeof slots);
    for (uint32_t i = 0; i < e->ranges; i++)
        for (uint32_t slot = flushed[i][0]; slot <= flushed[i][1]; slot++)
            slots[slot / 8] |= (uint8_t)(1u << slot % 8);
    struct reply body = {.out = &out, .proto = 2};
    buf_add(&out, &head, sizeof head);
    buf_add_bytes(&out, key);
    reply_array(&body, argc);
    for (uint32_t i = 0; i < argc; i++)
        reply_bulk(&body, cdc_next_word(&words));
    head.key_bytes = (uint32_t)key.len;
    head.body_bytes = out.len - sizeof head - key.len;
    memcpy(out.data, &head, sizeof head);
    buf_add(&out, &(uint64_t){0}, event_size(&head) - out.len);
    reply_bulk(r, buf_bytes(&out));
    out.len = 0;
    buf_shrink(&out, SHORT_BYTES);
}

bool cdc_view_lacks_value(const struct cdc_view *view, const struct buf *changes)
{
    for (size_t i = 0; i < changes->len; i += cdc_change_at(changes, i)->size) {
        const struct cdc_change *c = cdc_change_at(changes, i);
        /* A RENAME is followed by a change that deletes the old key. If the filter hides that
         * change, it hides the old key. */
        if (c->opcode == OP_RENAME && c->scope == CHANGE_KEY && passes(view, c) &&
            !passes(view, cdc_change_at(changes, i + c->size)))
            return true;
    }
    return false;
}

static size_t json_bytes(struct bytes text)
{
    size_t controls = 0;
    if (text.len <= SHORT_BYTES) return ESCAPED_BYTES * text.len;
    for (size_t i = 0; i < text.len; i++)
        controls += text.data[i] < ' ' || text.data[i] == '"' || text.data[i] == '\\';
    return text.len + (ESCAPED_BYTES - 1) * controls;
}

/* Returns about the most that the event takes. JSON has its key twice. */
static size_t event_bytes(const struct event *e)
{
    const struct cdc_change *c = e->change;
    if (e->view->for_standby) return FRAME_BYTES + 2 * (c->size + (size_t)c->argc * 8);
    if (e->view->as_resp) return FRAME_BYTES + c->size + (size_t)c->argc * NUM_I64_TEXT_MAX / 2;
    return FRAME_BYTES + json_bytes(bytes_view(c, c->size)) +
           (c->scope == CHANGE_KEY ? json_bytes(cdc_change_key(c)) : 0);
}

enum rc cdc_add_events(struct buf *out, const struct cdc_view *view, const struct cdc_cursor *at,
                       struct buf *changes, uint64_t *events)
{
    struct reply reply = {.out = out, .proto = view->proto};
    struct event e = {.at = at, .view = view};
    for (size_t i = 0; i < changes->len; i += cdc_change_at(changes, i)->size) {
        struct cdc_change *c = cdc_change_at(changes, i);
        if (!passes(view, c) || (c->scope == CHANGE_PART && at->checkpoint != 0))
            c->scope = CHANGE_NOTHING;
        else if (c->scope == CHANGE_FOLDED)
            return c->fold_cause == FOLD_LONG_NAMES ? RC_TOOBIG : RC_NOMEM;
        else
            e.total++;
    }
    for (size_t i = 0; i < changes->len; i += e.change->size) {
        e.change = cdc_change_at(changes, i);
        if (e.change->scope == CHANGE_NOTHING) continue;
        e.seq++;
        e.words = e.change->words;
        e.before = cdc_next_word(&e.words);
        e.ranges = 0;
        if (e.change->scope == CHANGE_DATABASES) {
            e.before.len = 0;
            e.ranges = find_ranges(view, e.change);
            if (flushed[0][0] == 0 && flushed[0][1] == SLOT_COUNT - 1) e.ranges = 0;
        }
        if (!cdc_try_room(out, event_bytes(&e), view->group != 0 ? GROUP_COPIES : NODE_COPIES))
            return RC_NOMEM;
        (view->for_standby ? reply_for_standby
         : view->as_resp   ? reply_resp
                           : reply_json)(&reply, &e);
    }
    *events += e.total;
    return RC_OK;
}
