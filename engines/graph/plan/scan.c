/* engines/graph/plan/scan.c: operators that find where a pattern starts. */
#include "engines/graph/plan/rows.h"
#include "engines/graph/store/valid.h"

#define SCAN_BATCH 64

typedef bool visit_id(struct run *r, const struct op *op, uint32_t id);

static bool emit_id(struct run *r, const struct op *op, uint32_t id)
{
    struct gvalue entity = op->seek.edges ? gv_edge(id) : gv_node(id);
    if (!graph_shows(r->c, entity)) return !r->c->failed;
    r->row[op->seek.variable->slot] = entity;
    return run_emit(r, op);
}

static uint32_t label_of(const struct run *r, const struct op *op)
{
    return op->seek.label != NULL ? run_name(r, op->seek.label) : GRAPH_ANY;
}

static inline bool each_node(struct run *r, const struct op *op, visit_id *visit)
{
    uint32_t label = label_of(r, op), nodes[SCAN_BATCH], count = SCAN_BATCH;
    for (uint64_t cursor = 0; count == SCAN_BATCH;) {
        count = graph_scan_nodes(r->c->txn, label, &cursor, nodes, SCAN_BATCH);
        for (uint32_t i = 0; i < count; i++)
            if (!visit(r, op, nodes[i])) return false;
    }
    return gctx_work(r->c, 4);
}

static bool scan(struct run *r, const struct op *op)
{
    return each_node(r, op, emit_id);
}
const struct op_type op_all_scan = {"All Node Scan", .run = scan, .shows = SHOWS_SEEK};
const struct op_type op_label_scan = {"Node By Label Scan", .run = scan, .shows = SHOWS_SEEK};

/* `seen` is NULL where no id can come twice. */
static bool emit_once(struct run *r, const struct op *op, uint32_t id, struct row_table *seen)
{
    if (seen == NULL) return emit_id(r, op, id);
    struct gvalue key = gv_node(id);
    return row_table_add(r, seen, &key) != NULL && (!seen->added || emit_id(r, op, id));
}

static bool seek_range(struct run *r, const struct op *op, struct gvalue low, struct gvalue high,
                       struct row_table *seen)
{
    struct graph_index_key index = {op->seek.edges, label_of(r, op), run_name(r, op->seek.key)};
    const uint32_t *ids;
    uint32_t count;
    if (!graph_index_seek(r->c, index, low, high, &ids, &count)) return false;
    for (uint32_t i = 0; i < count; i++) {
        if (op->seek.among != NULL) { /* no Filter follows: it would walk the list for every row */
            struct gvalue v;
            if (!graph_property(r->c, index.edges ? gv_edge(ids[i]) : gv_node(ids[i]), index.key,
                                &v))
                return false;
            v = gv_compare(r->c, GV_EQ, v, low);
            if (v.type != GV_BOOL || !v.b) continue;
        }
        if (!emit_once(r, op, ids[i], seen)) return false;
    }
    return true;
}

/* By the index, or without a key by the id. */
static bool seek_equal(struct run *r, const struct op *op, struct gvalue v, struct row_table *seen)
{
    if (!gctx_work(r->c, 8)) return false;
    if (op->seek.key != NULL) return v.type == GV_NULL || seek_range(r, op, v, v, seen);
    double number = v.type == GV_INT ? (double)v.i : v.type == GV_FLOAT ? v.f : -1;
    if (!(number >= 0 && number < GRAPH_ANY)) return true;
    uint32_t id = (uint32_t)number;
    if (id != number) return true;
    return !graph_exists(r->c->txn, op->seek.edges ? gv_edge(id) : gv_node(id)) ||
           emit_once(r, op, id, seen);
}

static bool seek_among(struct run *r, const struct op *op)
{
    struct gvalue list;
    struct gpool pool = {0};
    struct row_table seen = {.pool = &pool, .width = 1};
    bool ok = eval_typed(r, op->seek.among, GV_LIST, &list);
    for (uint32_t i = 0; ok && i < list.len; i++)
        ok = seek_equal(r, op, list.items[i], &seen);
    pool_release(r->c, &pool);
    return ok;
}

static bool seek_prefix(struct run *r, const struct op *op, struct gvalue prefix)
{
    if (prefix.type != GV_STRING) return true;
    uint32_t len = prefix.len;
    while (len > 0 && prefix.text[len - 1] == UINT8_MAX)
        len--;
    if (len == 0) return seek_range(r, op, prefix, gv_null(), NULL);
    uint8_t *after = gctx_alloc(r->c, len);
    if (after == NULL) return false;
    memcpy(after, prefix.text, len);
    after[len - 1]++;
    return seek_range(r, op, prefix, gv_string(bytes_view(after, len)), NULL);
}

static bool seek(struct run *r, const struct op *op)
{
    const struct seek *s = &op->seek;
    struct gvalue low = gv_null(), high = gv_null();
    if (s->equal != NULL) return eval(r, s->equal, &low) && seek_equal(r, op, low, NULL);
    if (s->among != NULL) return seek_among(r, op);
    if (s->prefix != NULL) return eval(r, s->prefix, &low) && seek_prefix(r, op, low);
    if ((s->low != NULL && !eval(r, s->low, &low)) || (s->high != NULL && !eval(r, s->high, &high)))
        return false;
    if ((s->low != NULL && low.type == GV_NULL) || (s->high != NULL && high.type == GV_NULL))
        return true;
    return seek_range(r, op, low, high, NULL);
}
const struct op_type op_id_seek = {"NodeByIdSeek", .run = seek, .shows = SHOWS_SEEK};
const struct op_type op_edge_id_seek = {"EdgeByIdSeek", .run = seek, .shows = SHOWS_SEEK};
const struct op_type op_index_scan = {"Node By Index Scan", .run = seek, .shows = SHOWS_SEEK};
const struct op_type op_edge_index_scan = {"Edge By Index Scan", .run = seek, .shows = SHOWS_SEEK};

/* An index for the time of the statement: nodes by the hash of a property. */
struct join {
    struct row_table table;
    bool built;
};
struct join_nodes {
    uint32_t *ids;
    uint32_t count;
};

static bool add_to_join(struct run *r, const struct op *op, uint32_t node)
{
    struct join *j = r->states[op->index];
    struct run_mark mark = run_mark(r);
    struct gvalue v;
    if (!gctx_work(r->c, 4) || !graph_property(r->c, gv_node(node), run_name(r, op->seek.key), &v))
        return false;
    if (v.type == GV_NULL) return true;
    v = gv_int((int64_t)gv_hash(r->c, v));
    run_discard(r, mark);
    struct row_entry *e = row_table_add(r, &j->table, &v);
    if (e == NULL) return false;
    struct join_nodes *nodes = row_payload(&j->table, e);
    nodes->ids = gpool_room(r->c, &r->pool, nodes->ids, nodes->count, sizeof node);
    if (nodes->ids == NULL) return false;
    nodes->ids[nodes->count++] = node;
    return true;
}

/* The first row scans: it may be the only one. So do all, if the table would take much of the query's memory. */
static bool hash_join(struct run *r, const struct op *op)
{
    const uint64_t bytes_per_node = 128;
    struct join *j = r->states[op->index];
    if (j == NULL) {
        r->states[op->index] = gpool_zeroed(r->c, &r->pool, sizeof *j);
        return r->states[op->index] != NULL && scan(r, op);
    }
    if (!j->built) {
        uint64_t bytes = graph_node_count(r->c->txn, label_of(r, op)) * bytes_per_node;
        if (r->c->bytes_max != 0 && r->c->bytes + bytes > r->c->bytes_max / 2) return scan(r, op);
        *j = (struct join){
            {.pool = &r->pool, .width = 1, .payload_bytes = sizeof(struct join_nodes)}, true};
        if (!each_node(r, op, add_to_join)) return false;
    }
    struct gvalue v;
    if (j->table.count == 0) return true;
    if (!eval(r, op->seek.equal, &v)) return false;
    v = gv_int((int64_t)gv_hash(r->c, v));
    struct row_entry *e = row_table_find(r, &j->table, &v);
    const struct join_nodes *nodes = e != NULL ? row_payload(&j->table, e) : NULL;
    for (uint32_t i = 0; nodes != NULL && i < nodes->count; i++)
        if (!emit_id(r, op, nodes->ids[i])) return false;
    return true;
}
const struct op_type op_hash_join = {"Value Hash Join", .run = hash_join, .shows = SHOWS_SEEK};

/* A node of an earlier clause may be null, deleted, or no node at all. */
static bool bound_node(struct run *r, const struct op *op)
{
    struct gvalue v = r->row[op->seek.variable->slot];
    if (v.type != GV_NODE) return v.type == GV_NULL || run_mismatch(r, "Node", v);
    return run_deleted(r, v) || run_next(r, op);
}
const struct op_type op_bound_node = {.run = bound_node};

static bool count_store(struct run *r, const struct op *op)
{
    uint64_t count = graph_count_shown(r->c, op->seek.edges, label_of(r, op));
    if (r->c->failed) return false;
    r->row[op->clause->aggregates.at[0]->variable->slot] = gv_int((int64_t)count);
    return run_next(r, op);
}
const struct op_type op_count_store = {"Count From Statistics", .run = count_store,
                                       .shows = SHOWS_SEEK};
