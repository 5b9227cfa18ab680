/* Streams, as Redis 5, 7.0 and 7.2 write them (RDB_STREAM_1 to _3):
 *
 *   nodes: count | (16 bytes, ID | listpack as text)…
 *   entries | last ID | from 7.0: first ID | greatest deleted ID | entries added
 *   groups: count | (name | last ID | from 7.0: entries read
 *     | pending: count | (16 bytes, ID | time u64 | deliveries)…
 *     | consumers: count | (name | seen u64 | from 7.2: active u64 | pending: count | 16 bytes, ID …)… )…
 *
 * An ID of 16 bytes is big-endian, and any other is two lengths. A group's list of pending entries
 * does not name their owners: only the consumers' lists do. */
#include "shard/types/stream.h"
#include "shard/rdb/packed.h"
#include "shard/rdb/rdb.h"
#include "shard/rdb/types.h"
#include "shard/types/stream_load.h"

#define ID_BYTES 16u

static bool damaged(struct rdb_in *in, const char *what)
{
    return rdb_fail(in, RC_CORRUPT, "%s of a stream is damaged", what);
}

static bool no_memory(struct rdb_in *in)
{
    return rdb_fail(in, RC_NOMEM, "no memory for a stream");
}

/* ---- Reading a stream. */

static uint64_t get_u64(const uint8_t *p)
{
    uint64_t v;
    memcpy(&v, p, sizeof v);
    return __builtin_bswap64(v);
}

static bool take_raw_id(struct rdb_in *in, struct stream_id *out)
{
    struct bytes b;
    if (!rdb_take(in, ID_BYTES, &b)) return false;
    *out = (struct stream_id){.ms = get_u64(b.data), .seq = get_u64(b.data + 8)};
    return true;
}

static bool take_id(struct rdb_in *in, struct stream_id *out)
{
    return rdb_take_length(in, &out->ms) && rdb_take_length(in, &out->seq);
}

static bool take_time(struct rdb_in *in, int64_t *out)
{
    uint64_t v;
    if (!rdb_take_u64(in, &v)) return false;
    *out = (int64_t)v;
    return true;
}

static bool take_count(struct rdb_packed *p, uint32_t *out)
{
    struct bytes text;
    uint64_t v;
    if (rdb_packed_next(p, &text) != RDB_PACKED_ONE || !num_parse_u64(text, &v)) return false;
    *out = (uint32_t)v;
    return v <= UINT32_MAX;
}

/* Converts the elements of a Redis listpack to the format of ds/listpack.h. */
static enum rc repack(struct rdb_packed *p, struct buf *out)
{
    struct bytes text;
    struct lp_item item;
    enum rdb_packed_next next;
    out->len = 0;
    while ((next = rdb_packed_next(p, &text)) == RDB_PACKED_ONE) {
        lp_item_text(text, &item);
        if (!buf_try_room(out, item.size)) return RC_NOMEM;
        (void)lp_write(out->data + out->len, &item);
        out->len += item.size;
    }
    return next == RDB_PACKED_END ? RC_OK : RC_CORRUPT;
}

static bool load_node(struct rdb_in *in, struct stream *s, struct buf *elements)
{
    struct stream_node n;
    struct bytes id, blob;
    struct rdb_packed p;
    if (!rdb_take_text(in, RDB_KEPT, &id) || !rdb_take_text(in, RDB_PASSING, &blob)) return false;
    if (id.len != ID_BYTES || !rdb_packed_start(&p, RDB_LISTPACK, blob) ||
        !take_count(&p, &n.live) || !take_count(&p, &n.dead))
        return damaged(in, "a node");
    n.first = (struct stream_id){.ms = get_u64(id.data), .seq = get_u64(id.data + 8)};
    enum rc rc = repack(&p, elements);
    n.elements = buf_bytes(elements);
    if (rc == RC_OK) rc = stream_try_add_node(s, &n);
    if (rc == RC_OK) return true;
    return rc == RC_NOMEM ? no_memory(in) : damaged(in, "a node");
}

static bool load_entries(struct rdb_in *in, struct stream *s)
{
    uint64_t count;
    struct buf elements;
    if (!rdb_take_length(in, &count)) return false;
    buf_init(&elements, MEM_EXEC);
    bool ok = true;
    for (; count > 0 && ok; count--)
        ok = load_node(in, s, &elements);
    buf_free(&elements);
    return ok;
}

static bool load_counters(struct rdb_in *in, uint8_t type, struct stream *s)
{
    uint64_t entries;
    /* `newest` is the ID of the last entry that still exists. The stream's stored last ID may be
     * higher, but not lower. */
    struct stream_id first, newest = s->last;
    if (!rdb_take_length(in, &entries) || !take_id(in, &s->last)) return false;
    if (stream_id_compare(s->last, newest) < 0) return damaged(in, "the last ID");
    /* The stored count is not checked against the entries, because prereleases of Redis 5 counted
     * too many. */
    s->added = entries;
    if (type == RDB_STREAM_1) return true;
    return take_id(in, &first) && take_id(in, &s->max_deleted) && rdb_take_length(in, &s->added);
}

/* ---- groups */

static bool load_pending(struct rdb_in *in, struct stream *s, struct stream_group *g)
{
    uint64_t count, deliveries;
    struct stream_id id, last = STREAM_ID_MIN;
    int64_t when_ms;
    if (!rdb_take_length(in, &count)) return false;
    for (; count > 0; count--, last = id) {
        if (!take_raw_id(in, &id) || !take_time(in, &when_ms) || !rdb_take_length(in, &deliveries))
            return false;
        if (g->pending.count > 0 && stream_id_compare(id, last) <= 0)
            return damaged(in, "what is pending");
        struct stream_nack *n = stream_try_list_pending(s, g, id, when_ms);
        if (n == NULL) return no_memory(in);
        n->deliveries = deliveries;
    }
    return true;
}

static bool load_owned(struct rdb_in *in, struct stream *s, struct stream_group *g,
                       struct stream_consumer *c)
{
    uint64_t count;
    struct stream_id id;
    if (!rdb_take_length(in, &count)) return false;
    for (; count > 0; count--) {
        if (!take_raw_id(in, &id)) return false;
        struct stream_nack *n = idtree_find(&g->pending, id);
        if (n == NULL || n->consumer != NULL) return damaged(in, "what is pending");
        if (!stream_try_own_pending(s, g, c, n)) return no_memory(in);
    }
    return true;
}

static bool load_consumer(struct rdb_in *in, uint8_t type, struct stream *s, struct stream_group *g)
{
    struct bytes name;
    int64_t seen_ms, active_ms;
    if (!rdb_take_text(in, RDB_KEPT, &name) || !take_time(in, &seen_ms)) return false;
    active_ms = seen_ms;
    if (type >= RDB_STREAM_3 && !take_time(in, &active_ms)) return false;
    if (stream_consumer_find(g, name) != NULL) return damaged(in, "a consumer");
    struct stream_consumer *c = stream_consumer_try_new(s, g, name, seen_ms);
    if (c == NULL) return no_memory(in);
    c->active_ms = active_ms;
    return load_owned(in, s, g, c);
}

/* Loads the pending entries that XNACK has released. They belong to the nameless consumer
 * (stream_nobody()). */
static bool load_released(struct rdb_in *in, struct stream *s, struct stream_group *g)
{
    struct stream_consumer *c = stream_consumer_find(g, BYTES_LIT(""));
    bool is_new = c == NULL;
    if (is_new) c = stream_consumer_try_new(s, g, BYTES_LIT(""), -1);
    if (c == NULL) return no_memory(in);
    if (!load_owned(in, s, g, c)) return false;
    if (is_new && c->pending.count == 0) stream_consumer_remove(s, g, c);
    return true;
}

static bool load_group(struct rdb_in *in, uint8_t type, struct stream *s)
{
    struct bytes name;
    struct stream_id last;
    uint64_t read, consumers;
    if (!rdb_take_text(in, RDB_KEPT, &name) || !take_id(in, &last)) return false;
    if (type == RDB_STREAM_1)
        read = (uint64_t)stream_read_at(s, last);
    else if (!rdb_take_length(in, &read))
        return false;
    if (stream_group_find(s, name) != NULL) return damaged(in, "a group");
    struct stream_group *g = stream_group_try_new(s, name, last, (int64_t)read);
    if (g == NULL) return no_memory(in);
    if (!load_pending(in, s, g) || !rdb_take_length(in, &consumers)) return false;
    for (; consumers > 0; consumers--)
        if (!load_consumer(in, type, s, g)) return false;
    if (type >= RDB_STREAM_5 && !load_released(in, s, g)) return false;
    return g->times.count == g->pending.count || damaged(in, "what is pending");
}

/* ---- Idempotent producers, which are skipped if `s` is NULL. The layout is: duration | size |
 * count { name | count { iid | ID } } | added | duplicates. */

static bool take_producer(struct rdb_in *in, struct stream *s)
{
    struct bytes name, iid;
    struct stream_id id;
    uint64_t count;
    if (!rdb_take_text(in, RDB_KEPT, &name) || !rdb_take_length(in, &count)) return false;
    for (; count > 0; count--) {
        if (!rdb_take_text(in, RDB_VALUE, &iid) || !take_id(in, &id)) return false;
        if (s == NULL) continue;
        if (name.len == 0 || iid.len == 0) return damaged(in, "a producer");
        if (!stream_idmp_try_add(s, name, iid, id)) return no_memory(in);
    }
    return true;
}

static bool take_producers(struct rdb_in *in, struct stream *s)
{
    uint64_t duration_s, size, count, added, duplicates;
    if (!rdb_take_length(in, &duration_s) || !rdb_take_length(in, &size) ||
        !rdb_take_length(in, &count))
        return false;
    /* These are the limits of XCFGSET. */
    if (duration_s < 1 || duration_s > 86400 || size < 1 || size > 10000)
        return damaged(in, "the settings for producers");
    bool preset = duration_s == STREAM_IDMP_DURATION_S && size == STREAM_IDMP_SIZE && count == 0;
    if (s != NULL && !preset && !stream_idmp_try_set(s, (uint32_t)duration_s, (uint32_t)size))
        return no_memory(in);
    for (; count > 0; count--)
        if (!take_producer(in, s)) return false;
    if (!rdb_take_length(in, &added) || !rdb_take_length(in, &duplicates)) return false;
    if (s == NULL || s->idmp == NULL) return true;
    s->idmp->added = added;
    s->idmp->duplicates = duplicates;
    return true;
}

bool rdb_load_stream(struct rdb_in *in, uint8_t type, struct stream *s)
{
    uint64_t groups;
    if (!load_entries(in, s) || !load_counters(in, type, s) || !rdb_take_length(in, &groups))
        return false;
    for (; groups > 0; groups--)
        if (!load_group(in, type, s)) return false;
    return type < RDB_STREAM_4 || take_producers(in, s);
}

/* ---- Skipping a stream. */

static bool skip_pairs(struct rdb_in *in, uint64_t bytes, uint64_t lengths)
{
    uint64_t count, unused;
    if (!rdb_take_length(in, &count)) return false;
    for (; count > 0; count--) {
        if (!rdb_skip(in, bytes)) return false;
        for (uint64_t i = 0; i < lengths; i++)
            if (!rdb_take_length(in, &unused)) return false;
    }
    return true;
}

static bool skip_lengths(struct rdb_in *in, uint32_t count)
{
    uint64_t unused;
    for (; count > 0; count--)
        if (!rdb_take_length(in, &unused)) return false;
    return true;
}

static bool skip_group(struct rdb_in *in, uint8_t type)
{
    uint64_t consumers;
    if (!rdb_skip_text(in) || !skip_lengths(in, type == RDB_STREAM_1 ? 2 : 3) ||
        !skip_pairs(in, ID_BYTES + 8, 1) || !rdb_take_length(in, &consumers))
        return false;
    for (; consumers > 0; consumers--)
        if (!rdb_skip_text(in) || !rdb_skip(in, type >= RDB_STREAM_3 ? 16 : 8) ||
            !skip_pairs(in, ID_BYTES, 0))
            return false;
    return type < RDB_STREAM_5 || skip_pairs(in, ID_BYTES, 0);
}

bool rdb_skip_stream(struct rdb_in *in, uint8_t type)
{
    uint64_t count;
    if (!rdb_take_length(in, &count)) return false;
    for (; count > 0; count--)
        if (!rdb_skip_text(in) || !rdb_skip_text(in)) return false;
    if (!skip_lengths(in, type == RDB_STREAM_1 ? 3 : 8) || !rdb_take_length(in, &count))
        return false;
    for (; count > 0; count--)
        if (!skip_group(in, type)) return false;
    return type < RDB_STREAM_4 || take_producers(in, NULL);
}

/* ---- Writing a stream as RDB_STREAM_2. */

static void add_id(struct buf *out, struct stream_id id)
{
    rdb_add_length(out, id.ms);
    rdb_add_length(out, id.seq);
}

static void add_raw_id(struct buf *out, struct stream_id id)
{
    uint64_t both[2] = {__builtin_bswap64(id.ms), __builtin_bswap64(id.seq)};
    buf_add(out, both, sizeof both);
}

/* Appends the stream's nodes from *at on, until `out` has `end` bytes. */
static void save_nodes(struct buf *out, struct idtree_cursor *at, size_t end)
{
    struct buf blob;
    buf_init(&blob, MEM_EXEC);
    for (; at->leaf != NULL && out->len < end; idtree_step(at, false)) {
        struct stream_node n;
        stream_node_at(*at, &n);
        rdb_add_length(out, ID_BYTES);
        add_raw_id(out, n.first);
        blob.len = 0;
        rdb_add_listpack(&blob, (const int64_t[]){n.live, n.dead}, 2, n.elements);
        rdb_add_text(out, buf_bytes(&blob));
    }
    buf_free(&blob);
}

static void save_counters(struct buf *out, const struct stream *s)
{
    rdb_add_length(out, s->count);
    add_id(out, s->last);
    add_id(out, s->first);
    add_id(out, s->max_deleted);
    rdb_add_length(out, s->added);
    rdb_add_length(out, s->groups.count);
}

static void begin_pending(struct buf *out, const struct idtree *pending,
                          struct rdb_stream_place *at)
{
    rdb_add_length(out, pending->count);
    at->item = idtree_from(pending, STREAM_ID_MIN);
}

/* Returns true if more remain. A consumer's list has only the IDs. */
static bool save_pending(struct buf *out, struct rdb_stream_place *at, size_t end)
{
    for (; at->item.leaf != NULL && out->len < end; idtree_step(&at->item, false)) {
        const struct stream_nack *n = idtree_at(at->item)->item;
        add_raw_id(out, n->id);
        if (at->part == RDB_AT_OWNED) continue;
        buf_add(out, &n->delivered_ms, sizeof n->delivered_ms);
        rdb_add_length(out, n->deliveries);
    }
    return at->item.leaf != NULL;
}

static void begin_group(struct buf *out, const struct stream_group *g, struct rdb_stream_place *at)
{
    rdb_add_text(out, stream_group_name(g));
    add_id(out, g->last);
    rdb_add_length(out, (uint64_t)g->read);
    begin_pending(out, &g->pending, at);
    at->part = RDB_AT_PENDING;
    at->consumer = 0;
}

static void begin_consumer(struct buf *out, const struct stream_consumer *c,
                           struct rdb_stream_place *at)
{
    rdb_add_text(out, stream_consumer_name(c));
    buf_add(out, &c->seen_ms, sizeof c->seen_ms);
    begin_pending(out, &c->pending, at);
    at->part = RDB_AT_OWNED;
}

static void save_part_of_group(struct buf *out, const struct stream_group *g,
                               struct rdb_stream_place *at, size_t end)
{
    if (at->part == RDB_AT_GROUP) {
        begin_group(out, g, at);
    } else if (at->part != RDB_AT_CONSUMER) {
        if (save_pending(out, at, end)) return;
        if (at->part == RDB_AT_PENDING) rdb_add_length(out, g->consumers.count);
        at->part = RDB_AT_CONSUMER;
    } else if (at->consumer < g->consumers.count) {
        begin_consumer(out, stream_names_at(&g->consumers, at->consumer++), at);
    } else {
        at->part = RDB_AT_GROUP;
        at->group++;
    }
}

bool rdb_save_stream(struct buf *out, const struct stream *s, struct rdb_stream_place *at,
                     bool begun, size_t end)
{
    if (!begun) {
        *at = (struct rdb_stream_place){.item = idtree_from(&s->blocks, STREAM_ID_MIN)};
        rdb_add_length(out, s->blocks.count);
    }
    if (at->part == RDB_AT_NODES) {
        save_nodes(out, &at->item, end);
        if (at->item.leaf != NULL) return true;
        save_counters(out, s);
        at->part = RDB_AT_GROUP;
    }
    while (at->group < s->groups.count && out->len < end)
        save_part_of_group(out, stream_names_at(&s->groups, at->group), at, end);
    return at->group < s->groups.count;
}
