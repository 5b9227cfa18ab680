/* The graph engine and its commands. */
#include "engines/graph/commands.h"

#include "engines/engines.h"
#include "engines/graph/job.h"

// clang-format off
#define OF_GRAPH .group = "graph", .since = "1.0.0"
#define KEYS(first, last) .keys = {first, last, 1}, .spread = SPREAD_KEY, OF_GRAPH
#define JOB(key) .keys = {key, key, 1}, .spread = SPREAD_JOB, OF_GRAPH
#define READS .flags = CMD_READONLY, .key_flags = KEY_RO | KEY_ACCESS
#define WRITES .flags = CMD_WRITE | CMD_DENYOOM, .key_flags = KEY_RW | KEY_ACCESS | KEY_UPDATE, .traits = TRAIT_NO_ELEMENTS
#define DELETES .flags = CMD_WRITE | CMD_SHRINKS, .key_flags = KEY_RW | KEY_DELETE
static const struct cmd_spec rows[] = {
    {.name = "GRAPH.ADDEDGE", .run = graph__run_addedge, .arity = -5, WRITES, JOB(1), .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .complexity = "O(log N), N the nodes and edges", .summary = "Adds an edge and returns its id.",
     .syntax = "key source target type [json | property value [property value ...]] [WEIGHT weight]"},
    {.name = "GRAPH.ADDNODE", .run = graph__run_addnode, .arity = -3, WRITES, JOB(1), .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .complexity = "O(log N), N the nodes and edges", .summary = "Adds a node and returns its id.",
     .syntax = "key <label [json | property value [property value ...]] | name label [json]> [VECTOR field vector]"},
    {.name = "GRAPH.BULK", .run = graph__run_bulk, .arity = -6, WRITES, JOB(1), .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .complexity = "O(N log N), N the nodes and edges", .summary = "Adds a batch of nodes and edges in the binary form of falkordb-bulk-loader.",
     .syntax = "key [BEGIN] nodes edges node-blobs edge-blobs [blob [blob ...]]"},
    {.name = "GRAPH.CONFIG", .run_conn = graph__run_config, .arity = -3, .flags = CMD_ADMIN | CMD_NOSCRIPT, OF_GRAPH, .preset = PRESET_ADMIN,
     .complexity = "O(1)", .summary = "Reads or changes the limits of graph queries.", .syntax = "<GET name | SET name value>"},
    {.name = "GRAPH.CONSTRAINT", .run = graph__run_constraint, .arity = -9, WRITES, JOB(2), .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .complexity = "O(N log N), N the entities covered", .summary = "Creates or drops a constraint.",
     .syntax = "<CREATE | DROP> key <UNIQUE | MANDATORY> <NODE label | RELATIONSHIP type> PROPERTIES count property [property ...]"},
    {.name = "GRAPH.COPY", .run = graph__run_copy, .arity = 3, .flags = CMD_WRITE | CMD_DENYOOM | CMD_SELDOM_JOB, .key_flags = KEY_RW | KEY_ACCESS | KEY_INSERT,
     .keys = {1, 2, 1}, .spread = SPREAD_JOB, OF_GRAPH, .preset = PRESET_DATA,
     .complexity = "O(N), N the nodes and edges", .summary = "Copies a graph to a new key.", .syntax = "source destination"},
    {.name = "GRAPH.CREATE", .run = graph__run_create, .arity = 2, WRITES, KEYS(1, 1), .preset = PRESET_DATA,
     .complexity = "O(1)", .summary = "Creates an empty graph.", .syntax = "key"},
    {.name = "GRAPH.DEGREE", .run = graph__run_degree, .arity = -3, READS, JOB(1), .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .complexity = "O(N), N the edges walked", .summary = "Counts the edges of a node.",
     .syntax = "key id [TYPE type] [DIRECTION <IN | OUT | BOTH>]"},
    {.name = "GRAPH.DELEDGE", .run = graph__run_del, .arity = 3, DELETES, JOB(1), .preset = PRESET_DATA, .temporal = HISTORY_RECORDED, .copy = COPIES_NOTHING,
     .complexity = "O(log N), N the nodes and edges", .summary = "Deletes an edge.", .syntax = "key id"},
    {.name = "GRAPH.DELETE", .run = graph__run_delete, .arity = 2, DELETES, KEYS(1, 1), .preset = PRESET_DATA, .temporal = HISTORY_RECORDED, .copy = COPIES_NOTHING,
     .complexity = "O(1)", .summary = "Deletes a graph.", .syntax = "key"},
    {.name = "GRAPH.DELNODE", .run = graph__run_del, .arity = 3, DELETES, JOB(1), .preset = PRESET_DATA, .temporal = HISTORY_RECORDED, .copy = COPIES_NOTHING,
     .complexity = "O(N), N its edges", .summary = "Deletes a node and its edges.", .syntax = "key id"},
    {.name = "GRAPH.DROP", .run = graph__run_delete, .arity = 2, DELETES, KEYS(1, 1), .preset = PRESET_DATA, .temporal = HISTORY_RECORDED, .copy = COPIES_NOTHING,
     .complexity = "O(1)", .summary = "Deletes a graph.", .syntax = "key"},
    {.name = "GRAPH.EXPLAIN", .run = graph__run_explain, .arity = -3, READS, JOB(1), .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .complexity = "Depends on the query.", .summary = "Returns the plan of a query without running it.", .syntax = "key query"},
    {.name = "GRAPH.GETEDGE", .run = graph__run_get, .arity = 3, READS, JOB(1), .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .complexity = "O(log N), N the nodes and edges", .summary = "Returns an edge.", .syntax = "key id"},
    {.name = "GRAPH.GETNODE", .run = graph__run_get, .arity = 3, READS, JOB(1), .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .complexity = "O(log N), N the nodes and edges", .summary = "Returns a node.", .syntax = "key id"},
    {.name = "GRAPH.HYBRID", .run = graph__run_hybrid, .arity = -7, READS, JOB(1), .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .complexity = "O(N), N the edges walked; with RERANK all nodes", .summary = "Ranks nodes by vector similarity and by their distance from a node.",
     .syntax = "key <FILTER start hops count | WALK start depth beam similarity | RERANK start hops alpha count> vector [FIELD field] [TYPE type] [DIRECTION <IN | OUT | BOTH>]"},
    {.name = "GRAPH.INFO", .run = graph__run_info, .arity = 2, READS, KEYS(1, 1), .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .complexity = "O(1)", .summary = "Returns the counts of a graph.", .syntax = "key"},
    {.name = "GRAPH.LIST", .run_conn = graph__run_list, .arity = 1, .flags = CMD_READONLY | CMD_NOSCRIPT, .acl = ACL_KEYSPACE, OF_GRAPH, .preset = PRESET_ADMIN, .txn = IN_TXN_NAMES, .workspace = IN_WS_SCOPED, .proxy = VIA_ALL_JOIN,
     .complexity = "O(N), N the keys of the database", .summary = "Returns the names of the graphs on this node.", .syntax = ""},
    {.name = "GRAPH.MEMORY", .run = graph__run_memory, .arity = -3, READS, KEYS(2, 2), .preset = PRESET_DATA,
     .complexity = "O(1)", .summary = "Returns the memory that a graph takes.", .syntax = "USAGE key [SAMPLES count]"},
    {.name = "GRAPH.NEIGHBORS", .run = graph__run_neighbors, .arity = -3, READS, JOB(1), .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .complexity = "O(N), N the edges walked", .summary = "Returns the nodes near a node, and the edges that lead there.",
     .syntax = "key id [TYPE type] [DIRECTION <IN | OUT | BOTH>] [DEPTH depth] [TIMEOUT milliseconds]"},
    {.name = "GRAPH.PROFILE", .run = graph__run_profile, .arity = -3, WRITES, JOB(1), .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .complexity = "Depends on the query.", .summary = "Runs a query and returns its plan with rows and times.",
     .syntax = "key query [TIMEOUT milliseconds]"},
    {.name = "GRAPH.QUERY", .run = graph__run_query, .arity = -3, WRITES, JOB(1), .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .complexity = "Depends on the query.", .summary = "Runs a Cypher query.",
     .syntax = "key query [TIMEOUT milliseconds] [VERSION version] [VALID_AT unix-time-milliseconds] [AS_OF unix-time-milliseconds] [--compact]"},
    {.name = "GRAPH.RO_QUERY", .run = graph__run_query, .arity = -3, READS, JOB(1), .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .complexity = "Depends on the query.", .summary = "Runs a Cypher query that only reads.",
     .syntax = "key query [TIMEOUT milliseconds] [VERSION version] [VALID_AT unix-time-milliseconds] [AS_OF unix-time-milliseconds] [--compact]"},
    {.name = "GRAPH.SETPROP", .run = graph__run_setprop, .arity = -5, WRITES, JOB(1), .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .complexity = "O(log N), N the nodes and edges", .summary = "Sets properties of a node or an edge.",
     .syntax = "key <NODE | EDGE> id <json | property value [property value ...]>"},
    {.name = "GRAPH.SLOWLOG", .run = graph__run_slowlog, .arity = -2, READS, KEYS(1, 1), .preset = PRESET_DATA, .rights = NEEDS_GRAPH_WRITE,
     .complexity = "O(1)", .summary = "Returns or forgets the slowest queries of a graph.", .syntax = "key [RESET]"},
    {.name = "GRAPH.VSEARCH", .run = graph__run_vsearch, .arity = -6, READS, JOB(1), .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .complexity = "O(N), N the edges walked", .summary = "Returns the nodes near a node whose vectors are most similar to one.",
     .syntax = "key start hops count vector [FIELD field] [TYPE type] [DIRECTION <IN | OUT | BOTH>]"},
    {.name = "TEMPORAL.INVALIDATE", .run = graph__run_invalidate, .arity = -4, WRITES, JOB(3), .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .complexity = "O(log N), N the nodes and edges", .summary = "Ends the valid time of a node or an edge.",
     .syntax = "id <NODE | EDGE> key [AT unix-time-milliseconds]"},
};
// clang-format on
static const struct cmd_table cmds = {.rows = rows, .count = COUNT_OF(rows)};

/* Answers this shard's part of a request to all shards. It comes from GRAPH.LIST, or from a search
 * that follows a graph's edges. */
static bool answer(struct engine_state *e, struct engine_answer *a, uint32_t budget_us)
{
    size_t len = strlen(LIST_QUESTION);
    bool lists = a->question.len > len && memcmp(a->question.data, LIST_QUESTION, len) == 0;
    return (lists ? graph__answer_list : graph__answer_linked)(e, a, budget_us);
}

static void init(void)
{
    search_ask_graphs = graph_ask_linked;
}

const struct engine graph_engine = {
    .name = "graph",
    .id = ENGINE_ID(graph),
    .cmds = &cmds,
    .types = &graph_type,
    .types_count = 1,
    .init = init,
    .open = gjob_open,
    .close = gjob_close,
    .work = gjob_work,
    .answer = answer,
};
