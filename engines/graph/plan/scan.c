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

/* Emits the id unless it is in `seen`. `seen` is NULL if ids cannot repeat. */
static bool emit_once(struct run *r, const struct op *op, uint32_t id, struct row_table *seen)
{
    if (seen == NULL) return emit_id(r, op, id);
    struct gvalue key = gv_node(id);
    return row_table_add(r, seen, &key) != NULL && (!seen->added || emit_id(r, op, id));
}

/* One seek of an operator, which may have several. */
struct seeking {
    struct graph_walk walk; /* Must be the first field. */
    struct run *r;
    const struct op *op;
    const struct seek *seek;
    struct row_table *seen;
};

static struct graph_index_key index_of(const struct run *r, const struct seek *s)
{
    return (struct graph_index_key){s->edges, run_name(r, s->label), run_name(r, s->key)};
}

static bool emit_sought(struct graph_walk *walk, uint32_t id)
{
    const struct seeking *k = (const struct seeking *)walk;
    struct gctx *c = k->r->c;
    /* For IN, recheck the value here. The plan has no Filter for it, which would search the list
     * for every row. */
    if (k->seek->among != NULL) {
        struct gvalue v;
        if (!graph_property(c, walk->index.edges ? gv_edge(id) : gv_node(id), walk->index.key, &v))
            return false;
        v = gv_compare(c, GV_EQ, v, walk->low);
        if (v.type != GV_BOOL || !v.b) return true;
    }
    return emit_once(k->r, k->op, id, k->seen);
}

/* Emits each entry as it is read, so that a LIMIT ends the walk. The index cannot change meanwhile,
 * because an Eager operator precedes later writes. */
static bool seek_range(const struct seeking *k, struct gvalue low, struct gvalue high)
{
    struct seeking range = *k;
    range.walk = (struct graph_walk){
        .index = index_of(k->r, k->seek), .low = low, .high = high, .visit = emit_sought};
    return graph_index_walk(k->r->c, &range.walk);
}

/* Converts a value to an entity id. Returns GRAPH_NONE if no entity has that id. */
static uint32_t id_named(const struct run *r, bool edges, struct gvalue v)
{
    double number = gv_is_number(v) ? gv_double(v) : -1;
    if (!(number >= 0 && number < GRAPH_ANY)) return GRAPH_NONE;
    uint32_t id = (uint32_t)number;
    return id == number && graph_exists(r->c->txn, edges ? gv_edge(id) : gv_node(id)) ? id
                                                                                      : GRAPH_NONE;
}

/* Seeks in the index or, without a key, by the id. */
static bool seek_equal(const struct seeking *k, struct gvalue v)
{
    if (!gctx_work(k->r->c, 8)) return false;
    if (k->seek->key != NULL) return v.type == GV_NULL || seek_range(k, v, v);
    uint32_t id = id_named(k->r, k->seek->edges, v);
    return id == GRAPH_NONE || emit_once(k->r, k->op, id, k->seen);
}

static bool seek_among(const struct seeking *k)
{
    struct gvalue list;
    bool ok = eval_typed(k->r, k->seek->among, GV_LIST, &list);
    for (uint32_t i = 0; ok && i < list.len; i++)
        ok = seek_equal(k, list.items[i]);
    return ok;
}

/* Gives the range of strings with a prefix. Returns false if the query has failed, or the prefix is
 * not a string. */
static bool eval_prefix(struct run *r, const struct expr *prefix, struct gvalue *low,
                        struct gvalue *high)
{
    if (!eval(r, prefix, low) || low->type != GV_STRING) return false;
    uint32_t len = low->len;
    while (len > 0 && low->text[len - 1] == UINT8_MAX)
        len--;
    if (len == 0) return true;
    uint8_t *after = gctx_alloc(r->c, len);
    if (after == NULL) return false;
    memcpy(after, low->text, len);
    after[len - 1]++;
    *high = gv_string(bytes_view(after, len));
    return true;
}

static bool seek_ids(const struct seeking *k, struct gvalue low, struct gvalue high)
{
    struct gctx *c = k->r->c;
    if ((low.type != GV_NULL && !gv_is_number(low)) ||
        (high.type != GV_NULL && !gv_is_number(high)))
        return true;
    double first = low.type != GV_NULL ? gv_double(low) : 0,
           last = high.type != GV_NULL ? gv_double(high) : GRAPH_ANY;
    uint32_t label = k->seek->label != NULL ? run_name(k->r, k->seek->label) : GRAPH_ANY;
    uint32_t ids[SCAN_BATCH], count = first <= last && first < GRAPH_ANY ? SCAN_BATCH : 0;
    for (uint64_t cursor = count > 0 && first > 0 ? (uint64_t)first : 0; count == SCAN_BATCH;) {
        count = k->seek->edges ? graph_scan_edges(c->txn, &cursor, ids, SCAN_BATCH)
                               : graph_scan_nodes(c->txn, label, &cursor, ids, SCAN_BATCH);
        for (uint32_t i = 0; i < count; i++)
            if (ids[i] > last || !emit_once(k->r, k->op, ids[i], k->seen)) return ids[i] > last;
    }
    return gctx_work(c, 4);
}

/* Returns false if the query has failed, or if a bound is null, which makes the range empty. */
static bool eval_range(struct run *r, const struct seek *s, struct gvalue *low, struct gvalue *high)
{
    *low = *high = gv_null();
    if (s->prefix != NULL) return eval_prefix(r, s->prefix, low, high);
    return (s->low == NULL || (eval(r, s->low, low) && low->type != GV_NULL)) &&
           (s->high == NULL || (eval(r, s->high, high) && high->type != GV_NULL));
}

static bool seek_one(const struct seeking *k)
{
    const struct seek *s = k->seek;
    struct gvalue low, high;
    if (s->equal != NULL) return eval(k->r, s->equal, &low) && seek_equal(k, low);
    if (s->among != NULL) return seek_among(k);

    if (!eval_range(k->r, s, &low, &high)) return !k->r->c->failed;
    return s->key != NULL ? seek_range(k, low, high) : seek_ids(k, low, high);
}

static bool seek(struct run *r, const struct op *op)
{
    struct seeking k = {.r = r, .op = op, .seek = &op->seek};
    if (op->seek.among == NULL && op->seek.choices.count == 0) return seek_one(&k);
    struct gpool pool = {0};
    k.seen = &(struct row_table){.pool = &pool, .width = 1};
    bool ok = op->seek.among == NULL || seek_one(&k);
    for (uint32_t i = 0; ok && i < op->seek.choices.count; i++) {
        k.seek = &op->seek.choices.at[i];
        ok = seek_one(&k);
    }
    pool_release(r->c, &pool);
    return ok;
}

static bool emit_walked(struct graph_walk *walk, uint32_t id)
{
    const struct seeking *k = (const struct seeking *)walk;
    return emit_id(k->r, k->op, id);
}

static bool emit_without_key(struct run *r, const struct op *op, uint32_t id)
{
    struct run_mark mark = run_mark(r);
    struct gvalue v;
    if (!gctx_work(r->c, 2) || !graph_property(r->c, op->seek.edges ? gv_edge(id) : gv_node(id),
                                               run_name(r, op->seek.key), &v))
        return false;
    run_discard(r, mark);
    return v.type != GV_NULL || emit_id(r, op, id);
}

static bool emit_all_without_key(struct run *r, const struct op *op)
{
    struct graph_index_key index = index_of(r, &op->seek);
    uint64_t all = (index.edges ? graph_edge_count : graph_node_count)(r->c->txn, index.label);
    if (graph_index_count(r->c, index) == all || r->c->failed) return !r->c->failed;
    if (!index.edges) return each_node(r, op, emit_without_key);
    uint32_t edge;
    for (uint64_t cursor = 0; graph_scan_edges(r->c->txn, &cursor, &edge, 1) == 1;)
        if (!gctx_work(r->c, 1) ||
            (graph_edge(r->c->txn, edge).type == index.label && !emit_without_key(r, op, edge)))
            return false;
    return true;
}

/* Scans in index order. Without a range, entities that lack the property are included too, as
 * nulls, which sort after all values. */
static bool ordered_scan(struct run *r, const struct op *op)
{
    const struct seek *s = &op->seek;
    struct seeking k = {
        .walk = {.index = index_of(r, s), .descending = s->descending, .visit = emit_walked},
        .r = r,
        .op = op};
    if (!eval_range(r, s, &k.walk.low, &k.walk.high)) return !r->c->failed;
    if (s->low != NULL || s->high != NULL || s->prefix != NULL)
        return graph_index_walk(r->c, &k.walk);
    if (!s->descending) return graph_index_walk(r->c, &k.walk) && emit_all_without_key(r, op);
    return emit_all_without_key(r, op) && graph_index_walk(r->c, &k.walk);
}

struct few {
    struct graph_walk walk; /* Must be the first field. */
    uint32_t *ids, count, room;
};

static bool add_to_few(struct graph_walk *walk, uint32_t id)
{
    struct few *f = (struct few *)walk;
    if (f->count < f->room) f->ids[f->count] = id;
    return f->count++ < f->room;
}

bool run_seek_few(struct run *r, const struct seek *s, uint32_t *ids, uint32_t *count)
{
    struct few f = {.walk.visit = add_to_few, .ids = ids, .room = *count};
    if (!eval(r, s->equal, &f.walk.low)) return false;
    f.walk.high = f.walk.low;
    if (s->key == NULL) {
        ids[0] = id_named(r, false, f.walk.low);
        f.count = ids[0] != GRAPH_NONE;
    } else if (f.walk.low.type != GV_NULL) {
        f.walk.index = index_of(r, s);
        if (!graph_index_walk(r->c, &f.walk)) return false;
    }
    *count = f.count;
    return true;
}

const struct op_type op_ordered_scan = {"Ordered Index Scan", .run = ordered_scan,
                                        .shows = SHOWS_SEEK};
const struct op_type op_id_range = {"Id Range Scan", .run = seek, .shows = SHOWS_SEEK};
const struct op_type op_any_seek = {"Union Of Index Scans", .run = seek, .shows = SHOWS_SEEK};
const struct op_type op_id_seek = {"NodeByIdSeek", .run = seek, .shows = SHOWS_SEEK};
const struct op_type op_edge_id_seek = {"EdgeByIdSeek", .run = seek, .shows = SHOWS_SEEK};
const struct op_type op_index_scan = {"Node By Index Scan", .run = seek, .shows = SHOWS_SEEK};
const struct op_type op_edge_index_scan = {"Edge By Index Scan", .run = seek, .shows = SHOWS_SEEK};

/* A temporary index for one statement, which finds nodes by the hash of a property. */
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

/* The first input row uses a scan, since it may be the only one. Later rows use a hash table,
 * unless that would take much of the query's memory. */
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

/* Checks a node variable from an earlier clause, which may be null, deleted, or not a node. */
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
