/* engines/graph/bulk.c: GRAPH.BULK, the command that falkordb-bulk-loader sends. It runs as a
 * job, so one batch is one transaction and other clients are served while it is applied.
 *
 *   GRAPH.BULK key [BEGIN] nodes edges node-blobs edge-blobs blob …
 *
 * A blob has a header and then entities up to its end. The header is a name, a 32-bit number of
 * properties, and their names. A node is one value for each property. An edge is two 64-bit node
 * ids, followed by its values. Names and strings end with a zero byte, and numbers are
 * little-endian. */
#include <stdio.h>

#include "engines/graph/job.h"
#include "shard/resp/fields.h"

#define LABELS_MAX 64u

enum bulk_type { BULK_NULL, BULK_BOOL, BULK_FLOAT, BULK_STRING, BULK_INT, BULK_LIST };

struct blob {
    struct gctx *c;
    struct bytes rest;
    bool has_edges;
    uint32_t labels[LABELS_MAX], label_count; /* An edge blob has a single label: the edge type. */
    uint32_t *keys, key_count;
    struct graph_property *properties;
};

static bool damaged(struct blob *b, const char *what)
{
    return gctx_fail(b->c, "ERR Bulk insert format error: %s", what);
}

static bool read_fixed(struct blob *b, void *out, size_t bytes)
{
    if (b->rest.len < bytes) return damaged(b, "a blob ends in the middle of an entity");
    memcpy(out, b->rest.data, bytes);
    b->rest = bytes_view(b->rest.data + bytes, b->rest.len - bytes);
    return true;
}

static bool read_text(struct blob *b, struct bytes *out)
{
    const uint8_t *end = b->rest.len > 0 ? memchr(b->rest.data, 0, b->rest.len) : NULL;
    if (end == NULL) return damaged(b, "a string lacks its zero byte");
    *out = bytes_view(b->rest.data, (size_t)(end - b->rest.data));
    b->rest = bytes_view(end + 1, b->rest.len - out->len - 1);
    return gctx_work(b->c, 1 + out->len / 32);
}

static bool read_value(struct blob *b, uint32_t depth, struct gvalue *out);

static bool read_list(struct blob *b, uint32_t depth, struct gvalue *out)
{
    uint64_t count = 0;
    if (!read_fixed(b, &count, sizeof count)) return false;
    if (count > b->rest.len) return damaged(b, "a list is longer than its blob");
    if (depth >= GV_DEPTH_MAX) return damaged(b, "lists are nested too deeply");
    struct gvalue *items = gctx_alloc(b->c, count * sizeof *items);
    if (items == NULL) return false;
    for (uint64_t i = 0; i < count; i++)
        if (!read_value(b, depth + 1, &items[i])) return false;
    *out = gv_list(items, (uint32_t)count);
    return gv_nest(b->c, out);
}

static bool read_value(struct blob *b, uint32_t depth, struct gvalue *out)
{
    uint8_t type = BULK_NULL, flag = 0;
    struct bytes text = {0};
    if (!read_fixed(b, &type, 1) || !gctx_work(b->c, 1)) return false;
    *out = type == BULK_FLOAT ? gv_float(0) : type == BULK_INT ? gv_int(0) : gv_null();
    if (type == BULK_FLOAT || type == BULK_INT) return read_fixed(b, &out->i, sizeof out->i);
    if (type == BULK_LIST) return read_list(b, depth, out);
    if (type == BULK_BOOL && read_fixed(b, &flag, 1)) *out = gv_bool(flag != 0);
    if (type == BULK_STRING && read_text(b, &text)) *out = gv_string(text);
    return type <= BULK_LIST ? !b->c->failed : damaged(b, "a value has an unknown type");
}

static bool add_name(struct blob *b, enum graph_names kind, struct bytes name, uint32_t *ids,
                     uint32_t *count)
{
    if (name.len == 0) return damaged(b, "a label, type or property name is empty");
    if (!graph_name_add(b->c, kind, name, &ids[*count]) || !gctx_work(b->c, 1 + *count / 16))
        return false;
    for (uint32_t i = 0; i < *count; i++)
        if (ids[i] == ids[*count])
            return gctx_fail(b->c, "ERR Bulk insert format error: '%.*s' is in a header twice",
                             GARGS_SHOWN(name));
    ++*count;
    return true;
}

/* Reads a blob's edge type, or its node labels, which are separated by colons. */
static bool read_labels(struct blob *b)
{
    struct bytes names = {0};
    if (!read_text(b, &names)) return false;
    if (b->has_edges) return add_name(b, GRAPH_TYPES, names, b->labels, &b->label_count);
    while (names.len > 0) {
        if (b->label_count == LABELS_MAX) return damaged(b, "a header has more than 64 labels");
        if (!add_name(b, GRAPH_LABELS, fields_cut(&names, ':'), b->labels, &b->label_count))
            return false;
    }
    return true;
}

static bool read_header(struct blob *b)
{
    uint32_t count = 0;
    if (!read_labels(b) || !read_fixed(b, &count, sizeof count)) return false;
    if (count > b->rest.len) return damaged(b, "a header is longer than its blob");
    b->keys = gctx_alloc(b->c, count * sizeof *b->keys);
    b->properties = gctx_alloc(b->c, count * sizeof *b->properties);
    for (struct bytes name = {0}; !b->c->failed && b->key_count < count;)
        if (read_text(b, &name)) (void)add_name(b, GRAPH_KEYS, name, b->keys, &b->key_count);
    return !b->c->failed;
}

static bool read_node_id(struct blob *b, uint32_t *out)
{
    uint64_t id = 0;
    if (!read_fixed(b, &id, sizeof id)) return false;
    *out = (uint32_t)id;
    return (id < GRAPH_ANY && graph_exists(b->c->txn, gv_node(*out))) ||
           gctx_fail(b->c, "ERR Bulk insert format error: there is no node with the id %llu",
                     (unsigned long long)id);
}

static bool add_entity(struct blob *b)
{
    struct graph_edge edge = {.type = b->labels[0]};
    uint32_t count = 0, id;
    if (b->has_edges && (!read_node_id(b, &edge.source) || !read_node_id(b, &edge.target)))
        return false;
    for (uint32_t i = 0; i < b->key_count; i++) {
        b->properties[count].key = b->keys[i];
        if (!read_value(b, 0, &b->properties[count].value)) return false;
        count += b->properties[count].value.type != GV_NULL;
    }
    return gctx_work(b->c, 16) &&
           (b->has_edges
                ? graph_create_edge(b->c, edge, b->properties, count, &id)
                : graph_create_node(b->c, b->labels, b->label_count, b->properties, count, &id));
}

/* A node blob needs at least one property. Nodes without any would take no bytes, so their number
 * could not be known. */
bool graph__add_bulk_blob(struct gctx *c, struct bytes bytes, bool has_edges)
{
    struct blob b = {.c = c, .rest = bytes, .has_edges = has_edges};
    if (!read_header(&b)) return false;
    if (!has_edges && b.key_count == 0 && b.rest.len > 0)
        return damaged(&b, "a blob has values, but its header has no properties");
    for (struct gpool mark = c->scratch; b.rest.len > 0; gpool_rewind(c, &c->scratch, mark))
        if (!add_entity(&b)) return false;
    return true;
}

static bool has_made(struct gctx *c, enum graph_counter what, int64_t announced)
{
    uint64_t made = graph_counter(c->txn, what);
    return made == (uint64_t)announced ||
           gctx_fail(
               c, "ERR Bulk insert format error: %lld %s were announced, but the blobs have %llu%s",
               (long long)announced, what == GRAPH_NODES_CREATED ? "nodes" : "relations",
               (unsigned long long)made,
               what == GRAPH_NODES_CREATED ? ". Each node needs at least one property" : "");
}

static bool add_batch(struct gargs *a, struct greply *out)
{
    char text[96];
    (void)gargs_take(a, "BEGIN");
    int64_t nodes = gargs_integer(a, "the number of nodes", 0, GRAPH_ANY);
    int64_t edges = gargs_integer(a, "the number of relations", 0, GRAPH_ANY);
    int64_t node_blobs = gargs_integer(a, "the number of node blobs", 0, a->argc);
    int64_t edge_blobs = gargs_integer(a, "the number of relation blobs", 0, a->argc);
    for (int64_t i = 0; i < node_blobs + edge_blobs; i++) {
        struct bytes blob = gargs_text(a, "a blob");
        if (a->c->failed || !graph__add_bulk_blob(a->c, blob, i >= node_blobs)) return false;
    }
    if (!gargs_end(a) || !has_made(a->c, GRAPH_NODES_CREATED, nodes) ||
        !has_made(a->c, GRAPH_EDGES_CREATED, edges))
        return false;
    (void)snprintf(text, sizeof text, "%lld nodes created, %lld edges created", (long long)nodes,
                   (long long)edges);
    reply_bulk_text(&out->r, text);
    return true;
}

/* Edge blobs refer to nodes by their position in the import, so the first batch (BEGIN) must create
 * a new graph. */
void graph__run_bulk(struct exec *x)
{
    bool begins = bytes_is(x->argv[2], "BEGIN");
    gjob_run(x,
             &(struct gjob_request){.native = add_batch, .creates = begins, .must_create = begins});
}
