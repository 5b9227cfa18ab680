/* cli/demo.c: `moonctl demo` loads the sample data (shard/sample) into a node or a cluster, or removes it. Commands are pipelined
 * to the primary of each key, and the replies are read back in the order of the commands. */
#include <stdio.h>

#include "cli/copy/sink.h"
#include "cli/output.h"
#include "shard/sample/sample.h"

struct loader {
    struct sample sample;
    struct sink *sink; /* Supplies the connections and the slot map. */
    struct buf order;  /* The connection of each command sent in this step, in order. */
    size_t answered;   /* Bytes of `order` whose replies were read. */
    struct peer *last; /* The peer that was read last, and holds the failure if there is one. */
};

static void send_command(struct sample *s, struct bytes key, const struct bytes *argv,
                         uint32_t argc)
{
    struct loader *l = container_of(s, struct loader, sample);
    void *peer = sink_lane(l->sink, key)->peer;
    link_add(&((struct peer *)peer)->link, argv, argc);
    buf_add(&l->order, &peer, sizeof peer);
}

static bool receive_reply(struct sample *s, struct resp_value *out)
{
    struct loader *l = container_of(s, struct loader, sample);
    void *peer;
    memcpy(&peer, l->order.data + l->answered, sizeof peer);
    l->answered += sizeof peer;
    l->last = peer;
    *out = *peer_read(l->last);
    return l->last->failure == CLI_OK;
}

static enum cli_exit explain(const struct loader *l, enum sample_result result)
{
    const struct sample *s = &l->sample;
    if (result == SAMPLE_BROKEN) return peer_check(l->last);
    if (result == SAMPLE_ERROR)
        return cli_fail(peer_exit_of(bytes_of(s->why)),
                        "`moonctl demo --remove` deletes what was loaded. Then try again.",
                        "demo: %s", s->why);
    if (s->removes) return cli_fail(CLI_NOT_FOUND, NULL, "demo: %s", s->why);
    return cli_fail(CLI_REFUSED,
                    "`moonctl demo --remove` deletes earlier sample data. If the name is yours, "
                    "use another database (-n 1) or node.",
                    "demo: %s", s->why);
}

static enum cli_exit run_steps(struct loader *l)
{
    struct sample *s = &l->sample;
    enum sample_result result = SAMPLE_OK;
    for (uint32_t step = 0; result == SAMPLE_OK && (step == 0 || step < s->steps); step++) {
        l->order.len = l->answered = 0;
        EACH_LANE (lane, l->sink) {
            peer_forget(lane->peer);
        }
        result = sample_run(s, step);
        if (result == SAMPLE_OK) cli_progress("%s: %u %%", s->doing, 100 * (step + 1) / s->steps);
    }
    cli_progress_end();
    return result == SAMPLE_OK ? CLI_OK : explain(l, result);
}

static void report(const struct sample *s)
{
    output_begin("demo");
    output_fact("sample_data", AS_WORDS(s->removes ? "removed" : "loaded", STYLE_GREEN));
    output_fact("keys", AS_NUMBER(s->sizes.keys));
    output_fact("vectors", AS_NUMBER(s->sizes.vectors));
    output_fact("graph_nodes", AS_NUMBER(s->sizes.nodes));
    const struct {
        bool there;
        const char *what, *command;
    } hints[] = {
        {s->sizes.keys > 4, "keys", "HGETALL demo:user:0"},
        {s->sizes.vectors > 0, "index", "FT.SEARCH demo:articles comets RETURN 1 title"},
        {s->sizes.vectors > 0, "vector set", "VSIM demo:similar ELE demo:article:0"},
        {s->sizes.nodes > 0, "graph",
         "GRAPH.QUERY demo:people 'MATCH (p)-[:WORKS_AT]->(c) RETURN p.name, c.name LIMIT 5'"},
        {true, "queue", "MQ PEEK demo:orders"},
    };
    output_table("examples", "data try_in_moonctl_shell");
    for (size_t i = 0; i < COUNT_OF(hints) && !s->removes; i++)
        if (hints[i].there)
            OUTPUT_ROW(AS_WORDS(hints[i].what, STYLE_PLAIN),
                       AS_WORDS(hints[i].command, STYLE_PLAIN));
    output_end();
}

static enum cli_exit load(struct loader *l, const struct peer *node)
{
    char db[16];
    l->sink = sink_open(node);
    enum cli_exit code = peer_check(&l->sink->entry);
    snprintf(db, sizeof db, "%u", node->target.db);
    EACH_LANE (lane, l->sink) {
        if (code != CLI_OK || node->target.db == TARGET_NO_DB || node->target.db == 0) break;
        PEER_CALL(lane->peer, "SELECT", db);
        code = peer_check(lane->peer);
    }
    buf_init(&l->order, MEM_CONN);
    if (code == CLI_OK) code = run_steps(l);
    if (code == CLI_OK) report(&l->sample);
    buf_free(&l->order);
    sink_close(l->sink);
    return code;
}

// clang-format off
#define SIZE_OPTION(name_, field, max_, help_) {.name = (name_), .kind = ARGS_U32, .target = &(field), .max = (max_), .help = (help_)}
// clang-format on

enum cli_exit cli_demo(int argc, char **argv)
{
    struct peer node = PEER("demo");
    struct loader l = {
        .sample = {.sizes = SAMPLE_DEFAULT_SIZES, .send = send_command, .receive = receive_reply}};
    struct sample_sizes *sizes = &l.sample.sizes;
    const struct args_option options[] = {
        SIZE_OPTION("keys", sizes->keys, SAMPLE_KEYS_MAX, "plain keys of all types (2000)"),
        SIZE_OPTION("vectors", sizes->vectors, SAMPLE_VECTORS_MAX,
                    "articles with a vector, up to 50000 (5000)"),
        SIZE_OPTION("nodes", sizes->nodes, SAMPLE_NODES_MAX,
                    "nodes of the graph, up to 10000 (1000)"),
        {.name = "remove",
         .kind = ARGS_FLAG,
         .target = &l.sample.removes,
         .help = "delete the sample data again"},
        TARGET_DB_OPTION(&node.target),
        PEER_OPTIONS(&node),
        OUTPUT_OPTIONS,
    };
    struct args args = ARGS(
        "moonctl demo [OPTION…]", options,
        "Loads generated keys, a search index with vectors, a graph and a queue into a node or\n"
        "its cluster. All names begin with demo:. If one of them is taken, nothing is written.\n"
        "\nexamples:\n"
        "  moonctl demo\n"
        "  moonctl demo -p 7000 --vectors 50000 --nodes 10000\n"
        "  moonctl demo --remove\n");
    enum cli_exit code;
    if (!args_read(&args, argc, argv, NULL, 0, &code)) return code;
    code = target_resolve(&node.target);
    return code == CLI_OK ? load(&l, &node) : code;
}
