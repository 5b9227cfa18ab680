/* engines/graph/udf/call.c: a call of a user-defined function, on the query's stack. The query sends a request to a JavaScript
 * process and answers its questions about the graph, until the process sends a result or an error.
 *
 *   requests:  ["load", libraries, name of a new one or null]   ["call", [function, argument…]]
 *   questions: [word, argument…], as in the table below
 *   endings:   ["result", value]   ["error", text] */
#include "engines/graph/procedures/follow.h"
#include "engines/graph/udf/udf_priv.h"
#include "shard/base/log.h"

/* The work counted for each round trip, which is enough to make the query check its deadline. */
#define CALL_WORK 512
#define LOGGED_BYTES_MAX 2000u
#define TEXT(literal) gv_string(BYTES_LIT(literal))
#define LIST(...)                                                                                  \
    gv_list((struct gvalue[]){__VA_ARGS__},                                                        \
            sizeof((struct gvalue[]){__VA_ARGS__}) / sizeof(struct gvalue))

const struct gudf_source *gudf_source;

/* ---- Answering the JavaScript process's questions. */

static bool copy_list(struct gctx *c, struct gvalue list, struct gvalue *out)
{
    struct gvalue *items = gctx_alloc(c, list.len * sizeof *items);
    if (items != NULL)
        *out = gv_list(memcpy(items, list.items, list.len * sizeof *items), list.len);
    return items != NULL;
}

static bool report_labels(struct gctx *c, const struct gvalue *args, struct gvalue *out)
{
    return gfunction_call(c, gfunction_find(BYTES_LIT("labels")), args, 1, out);
}

static bool report_attributes(struct gctx *c, const struct gvalue *args, struct gvalue *out)
{
    return gv_properties(c, args[0], out);
}

static bool report_edge(struct gctx *c, const struct gvalue *args, struct gvalue *out)
{
    struct graph_edge e = graph_edge(c->txn, args[0].id);
    struct gvalue type = gv_string(graph_name(c->txn, GRAPH_TYPES, e.type));
    return copy_list(c, LIST(type, gv_node(e.source), gv_node(e.target)), out);
}

static bool has_any_label(struct gctx *c, uint32_t node, const struct gidset *labels)
{
    for (uint32_t i = 0; i < labels->count && gctx_work(c, 1); i++)
        if (graph_has_label(c->txn, node, labels->items[i].id)) return true;
    return false;
}

static bool neighbors_of(struct gctx *c, struct gfollow *edges, const struct gidset *labels,
                         bool wants_edges, struct gvalue *out)
{
    struct gidset found = {0};
    for (struct graph_hop hop; gfollow_next(c, edges, &hop);)
        if (has_any_label(c, hop.node, labels) &&
            gidset_add(c, &found, wants_edges ? hop.edge : hop.node) == NULL)
            return false;
    struct gvalue *items = c->failed ? NULL : gctx_alloc(c, found.count * sizeof *items);
    for (uint32_t i = 0; items != NULL && i < found.count && gctx_work(c, 1); i++)
        items[i] = (wants_edges ? gv_edge : gv_node)(found.items[i].id);
    *out = gv_list(items, found.count);
    return !c->failed;
}

/* The arguments are the nodes, a direction, edge types, labels, and whether edges are wanted rather than nodes. */
static bool report_neighbors(struct gctx *c, const struct gvalue *args, struct gvalue *out)
{
    struct gidset types = {0}, labels = {0};
    struct gvalue *lists = gctx_alloc(c, args[0].len * sizeof *lists);
    enum gdirection direction = bytes_is(gv_bytes(args[1]), "incoming") ? GDIRECTION_IN
                                : bytes_is(gv_bytes(args[1]), "both")   ? GDIRECTION_BOTH
                                                                        : GDIRECTION_OUT;
    if (lists == NULL || !gfollow_names(c, GRAPH_TYPES, args[2], &types) ||
        !gfollow_names(c, GRAPH_LABELS, args[3], &labels))
        return false;
    for (uint32_t i = 0; i < args[0].len; i++) {
        struct gfollow edges = {
            .types = &types, .direction = direction, .node = args[0].items[i].id};
        if (args[0].items[i].type != GV_NODE)
            return gctx_fail(c, UDF_ERROR "graph.traverse takes an array of nodes");
        if (!neighbors_of(c, &edges, &labels, args[4].b, &lists[i])) return false;
    }
    *out = gv_list(lists, args[0].len);
    return true;
}

static bool write_log(struct gctx *c, const struct gvalue *args, struct gvalue *out)
{
    log_notice("graph", "a user-defined function says: %.*s{message}",
               (int)(args[0].len < LOGGED_BYTES_MAX ? args[0].len : LOGGED_BYTES_MAX),
               (const char *)args[0].text);
    *out = gv_null();
    return gctx_work(c, CALL_WORK);
}

static const struct question {
    const char *word;
    bool (*answer)(struct gctx *c, const struct gvalue *args, struct gvalue *out);
    uint8_t count, types[5];
} questions[] = {
    {"labels", report_labels, 1, {GV_NODE}},
    {"attributes", report_attributes, 1, {GV_NODE}},
    {"attributes", report_attributes, 1, {GV_EDGE}},
    {"edge", report_edge, 1, {GV_EDGE}},
    {"neighbors", report_neighbors, 5, {GV_LIST, GV_STRING, GV_LIST, GV_LIST, GV_BOOL}},
    {"log", write_log, 1, {GV_STRING}},
};

static bool says(struct gvalue message, const char *word, uint32_t count)
{
    return message.type == GV_LIST && message.len == 1 + count &&
           message.items[0].type == GV_STRING && bytes_is(gv_bytes(message.items[0]), word);
}

static bool answer(struct gctx *c, struct gvalue message, struct gvalue *out)
{
    for (const struct question *q = questions; q < questions + COUNT_OF(questions); q++) {
        bool fits = says(message, q->word, q->count) && (c->txn != NULL || q->answer == write_log);
        for (uint32_t i = 0; fits && i < q->count; i++)
            fits = message.items[1 + i].type == q->types[i];
        if (fits) return q->answer(c, message.items + 1, out);
    }
    return gctx_fail(c, UDF_ERROR "the JavaScript process sent a message that is not understood");
}

/* ---- requests */

/* Runs one request to its end. Everything on the way is allocated in `c->pool`, which is rewound
 * after each question. */
static bool converse(struct udf_wire *w, struct udf_process *p, struct gvalue request,
                     struct gvalue *out)
{
    struct gctx *c = w->c;
    struct gpool mark = *c->pool;
    struct gvalue message;
    struct bytes text;
    if (!udf__encode(w, request, &text)) return false;
    while (udf__exchange(c, p, text, &text) && udf__decode(w, text, &message)) {
        if (says(message, "result", 1)) {
            *out = message.items[1];
            return true;
        }
        if (says(message, "error", 1) && message.items[1].type == GV_STRING)
            return gctx_fail(c, "%.*s", (int)message.items[1].len,
                             (const char *)message.items[1].text);
        if (!answer(c, message, &request)) break;
        /* Copy the answer aside, so that the memory of the question can be freed. */
        struct gpool aside = {0};
        bool ok = gctx_work(c, CALL_WORK) && gv_copy(c, &aside, &request);
        gpool_rewind(c, c->pool, mark);
        ok = ok && udf__encode(w, request, &text);
        gpool_free(c, &aside);
        if (!ok) break;
    }
    p->version = 0; /* Mark the process to be ended, since it may still be waiting for an answer. */
    return false;
}

struct gathering {
    struct gctx *c;
    struct gvalue *items;
    uint32_t count, room;
};

/* This callback runs under a lock, so it must not count work, which could suspend the query. */
static void gather(void *arg, const struct gudf_library *l)
{
    struct gathering *g = arg;
    uint8_t *text = gctx_alloc(g->c, l->name.len + l->code.len + l->functions.len);
    if (g->count == g->room) {
        g->room = 2 * g->room + 8;
        struct gvalue *more = gctx_alloc(g->c, g->room * sizeof *more);
        if (more != NULL && g->count > 0) memcpy(more, g->items, g->count * sizeof *more);
        g->items = more;
    }
    if (g->c->failed) return;
    const struct bytes parts[] = {l->name, l->code, l->functions};
    struct gvalue row[] = {gv_int((int64_t)l->order), gv_null(), gv_null(), gv_null()};
    for (size_t i = 0; i < COUNT_OF(parts); text += parts[i++].len) {
        if (parts[i].len > 0) memcpy(text, parts[i].data, parts[i].len);
        row[1 + i] = gv_string(bytes_view(text, parts[i].len));
    }
    g->count += copy_list(g->c, gv_list(row, COUNT_OF(row)), &g->items[g->count]);
}

static bool gather_all(struct gctx *c, const struct gudf_library *last, struct gvalue *out)
{
    struct gathering g = {.c = c};
    if (gudf_source != NULL) gudf_source->each(gather, &g);
    if (last != NULL) gather(&g, last);
    *out = gv_list(g.items, g.count);
    return !c->failed;
}

bool gudf_libraries(struct gctx *c, struct gvalue *out)
{
    return gather_all(c, NULL, out);
}

static bool load(struct udf_wire *w, struct udf_process *p, const struct gudf_library *new,
                 struct gvalue *out)
{
    struct gvalue all, name = new != NULL ? gv_string(new->name) : gv_null();
    return gather_all(w->c, new, &all) && converse(w, p, LIST(TEXT("load"), all, name), out);
}

/* Borrows a JavaScript process, and test-loads the library `new` in it or, if that is NULL, makes
 * the call. */
static bool with_process(struct gctx *c, const struct gudf_library *new, struct gvalue call,
                         struct gvalue *out)
{
    uint64_t version = new != NULL ? 0 : gudf_source->version();
    struct udf_process *p = udf__borrow(c, version);
    if (p == NULL) return false;
    struct gpool own = {0}, sets = {0}, *outer = c->pool;
    struct udf_wire w = {.c = c, .deleted = {{.pool = &sets}, {.pool = &sets}}};
    c->pool = &own;
    if (p->version == 0 && load(&w, p, new, out)) p->version = version;
    bool ok = !c->failed && (new != NULL || converse(&w, p, LIST(TEXT("call"), call), out));
    udf__give_back(c, p);
    c->pool = outer;
    ok = ok && gv_copy(c, outer != NULL ? outer : &c->scratch, out);
    gpool_free(c, &own);
    gpool_free(c, &sets);
    return ok && gctx_work(c, CALL_WORK);
}

bool gudf_try(struct gctx *c, const struct gudf_library *l, struct gvalue *out)
{
    return with_process(c, l, gv_null(), out);
}

static bool run_call(struct gctx *c, const struct gvalue *args, uint32_t count, struct gvalue *out)
{
    if (c->memory.tenant != 0)
        return gctx_fail(c, "ERR User-defined functions cannot be called in a workspace");
    return with_process(c, NULL, gv_list(args, count), out);
}

const struct gfunction gudf_call = {"udf", 1, UINT8_MAX, .takes_null = true, .run = run_call};
