#include "node/cdc/event.h"

#include "engines/cdc/json.h"
#include "node/node.h"
#include "version.h"

#define BLOCKS (SLOT_COUNT / SLOT_BLOCK)

struct event {
    const struct cdc_change *change;
    const struct cdc_cursor *at;
    uint64_t seq, total;
    struct bytes before;
    const uint8_t *words;
    uint32_t ranges; /* of slots, if a change of databases is not about all */
    uint16_t range[BLOCKS / 2][2];
};

static struct bytes key_of(const struct cdc_change *c)
{
    const uint8_t *at = c->words;
    for (uint32_t i = 0; i <= c->key_at; i++)
        (void)cdc_next_word(&at);
    return cdc_next_word(&at);
}

static struct cdc_blocks blocks_of(const struct cdc_view *v, const struct cdc_change *c)
{
    struct cdc_blocks b;
    memcpy(&b, c->words + sizeof(uint32_t), sizeof b);
    if (v->shard >= 0) cdc_blocks_narrow(&b, (uint32_t)v->shard, node.shards);
    return b;
}

static bool passes(const struct cdc_view *v, const struct cdc_change *c)
{
    if (c->scope == CHANGE_FUNCTIONS) return v->shard <= 0 && v->db < 0 && v->prefix_len == 0;
    bool several_dbs = c->opcode == OP_FLUSHALL || c->opcode == OP_SWAPDB || c->opcode == OP_MOVE;
    if (v->db >= 0 && c->db != v->db && !several_dbs) return false;
    if (c->scope == CHANGE_DATABASES) {
        struct cdc_blocks b = blocks_of(v, c), none = {{0}};
        return memcmp(&b, &none, sizeof b) != 0;
    }
    if (v->shard >= 0 && slot_shard(c->slot, node.shards) != v->shard) return false;
    return v->prefix_len == 0 || (key_of(c).len >= v->prefix_len &&
                                  memcmp(key_of(c).data, v->prefix, v->prefix_len) == 0);
}

static void find_ranges(struct event *e, struct cdc_blocks b)
{
    for (uint32_t block = 0; block < BLOCKS; block++) {
        uint16_t first = (uint16_t)(block * SLOT_BLOCK);
        if (!(b.bits[block / 64] >> block % 64 & 1)) continue;
        if (e->ranges == 0 || e->range[e->ranges - 1][1] + 1 != first)
            e->range[e->ranges++][0] = first;
        e->range[e->ranges - 1][1] = (uint16_t)(first + SLOT_BLOCK - 1);
    }
    if (e->ranges == 1 && e->range[0][0] == 0 && e->range[0][1] == SLOT_COUNT - 1) e->ranges = 0;
}

static const char *op_of(const struct event *e)
{
    uint8_t opcode = e->change->opcode;
    if (e->at->checkpoint != 0) return "r";
    if (opcode == OP_DEL || opcode == OP_FLUSHDB || opcode == OP_FLUSHALL) return "d";
    return bytes_equal(e->before, BYTES_LIT("null")) ? "c" : "u";
}

/* The numbers of "source". */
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

/* ---- JSON */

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
        buf_addf(out, "%s[%u,%u]", i == 0 ? "],\"slots\":[" : ",", e->range[i][0], e->range[i][1]);
    JSON_PUT(out, "],\"key\":");
    if (e->change->scope == CHANGE_KEY)
        cdc_json_bytes(out, key_of(e->change));
    else
        JSON_PUT(out, "null");
    buf_add_byte(out, '}');
}

static void reply_json(struct reply *r, const struct event *e)
{
    struct buf *out = r->out;
    size_t start = out->len;
    JSON_PUT(out, "$000\r\n"); /* most events have a length of three digits: they need not move */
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

/* ---- RESP: an array, without the names */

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
    reply_array(r, SOURCE_FIELDS_COUNT);
#define X(name, value) reply_i64(r, (int64_t)(value));
    SOURCE_FIELDS(X, e)
#undef X
    if (e->ranges > 0) reply_array(r, e->ranges);
    for (uint32_t i = 0; i < e->ranges; i++) {
        reply_array(r, 2);
        reply_i64(r, e->range[i][0]);
        reply_i64(r, e->range[i][1]);
    }
}

bool cdc_view_lacks_value(const struct cdc_view *view, const struct buf *changes)
{
    for (size_t i = 0; i < changes->len; i += cdc_change_at(changes, i)->size) {
        const struct cdc_change *c = cdc_change_at(changes, i);
        /* The next change is the DEL of the old key. */
        if (c->opcode == OP_RENAME && c->scope == CHANGE_KEY && passes(view, c) &&
            !passes(view, cdc_change_at(changes, i + c->size)))
            return true;
    }
    return false;
}

uint64_t cdc_add_events(struct buf *out, const struct cdc_view *view, const struct cdc_cursor *at,
                        struct buf *changes)
{
    struct reply reply = {.out = out, .proto = view->proto};
    struct event e; /* not zeroed: the ranges take 1 KiB */
    e.at = at;
    e.seq = e.total = 0;
    for (size_t i = 0; i < changes->len; i += cdc_change_at(changes, i)->size) {
        struct cdc_change *c = cdc_change_at(changes, i);
        if (passes(view, c))
            e.total++;
        else
            c->scope = CHANGE_NOTHING;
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
            find_ranges(&e, blocks_of(view, e.change));
        }
        (view->as_resp ? reply_resp : reply_json)(&reply, &e);
    }
    return e.total;
}
