/* cli/top.c: `moonctl top` shows what a node or its whole cluster does right now. Each screen is the difference between two
 * readings of every node's INFO and latency histograms. The members are listed anew for each screen. */
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "cli/hot.h"
#include "cli/members.h"
#include "cli/output.h"
#include "cli/tag_rules.h"
#include "shard/base/slot.h"

#define ROWS 10u
#define HOT_KEYS 5u
#define BUCKETS 40u       /* LATENCY HISTOGRAM has one bucket for each power of two microseconds. */
#define MEMBER_WAIT_S 2.0 /* A node that hangs delays a screen by this much. */

struct reading {
    struct bytes info;
    const struct resp_value *histograms; /* The reply of LATENCY HISTOGRAM. */
};
struct command {
    char name[64];
    double calls, calls_per_s, busy_s, buckets[BUCKETS];
};
/* One node during one interval. */
struct interval {
    struct member *member;
    struct peer *peer;
    struct reading before, after;
    double seconds;
    bool measures_keys;
    const struct resp_value *hot;
    struct command all; /* The statistics summed over all of the node's commands. */
};
struct screen {
    struct members members;
    struct interval *nodes;
    struct buf commands; /* A struct command for each name, summed over the nodes. */
};
#define EACH_INTERVAL(t, s)                                                                        \
    for (struct interval *t = (s)->nodes; t < (s)->nodes + (s)->members.count; t++)

static bool answers(const struct interval *t)
{
    return t->peer->failure == CLI_OK;
}

static struct reading read_node(struct peer *node)
{
    struct bytes info = PEER_CALL(node, "INFO", "everything")->text;
    return (struct reading){info, PEER_TRY(node, "LATENCY", "HISTOGRAM")};
}

/* The next three functions return 0 for a node that does not answer. */
static double level(const struct interval *t, const char *field)
{
    return answers(t) ? fields_number(t->after.info, field) : 0;
}

static double growth(const struct interval *t, const char *field)
{
    return fmax(0, level(t, field) - fields_number(t->before.info, field));
}

static double rate(const struct interval *t, const char *field)
{
    return answers(t) ? growth(t, field) / t->seconds : 0;
}

static double sum(const struct screen *s, double (*of)(const struct interval *, const char *),
                  const char *field)
{
    double total = 0;
    EACH_INTERVAL (t, s) {
        total += of(t, field);
    }
    return total;
}

/* ---- Command statistics */

/* Returns a command's number of calls that took at most edge_us. The reply has pairs of a bucket
 * limit in microseconds and a cumulative count, and omits empty buckets. */
static double calls_up_to(const struct reading *r, const char *command, int64_t edge_us)
{
    const struct resp_value *pairs =
        fields_get(fields_get(r->histograms, command), "histogram_usec");
    int64_t calls = 0;
    for (size_t i = 0; i < pairs->count && pairs->items[2 * i].integer <= edge_us; i++)
        calls = pairs->items[2 * i + 1].integer;
    return (double)calls;
}

/* The buckets are cumulative, so those of several nodes or commands can be added. */
static double percentile_s(const struct command *c, double share)
{
    double wanted = share * c->buckets[BUCKETS - 1];
    for (uint32_t i = 0; i < BUCKETS && wanted > 0; i++)
        if (c->buckets[i] >= wanted) return ldexp(1e-6, (int)i);
    return (double)NAN;
}

static void add_to(struct command *total, const struct command *c)
{
    total->calls += c->calls;
    total->calls_per_s += c->calls_per_s;
    total->busy_s += c->busy_s;
    for (uint32_t i = 0; i < BUCKETS; i++)
        total->buckets[i] += c->buckets[i];
}

static void merge(struct buf *commands, const struct command *c)
{
    struct command *all = (void *)commands->data;
    for (size_t i = 0; i < commands->len / sizeof *c; i++) {
        if (strcmp(all[i].name, c->name) != 0) continue;
        add_to(&all[i], c);
        return;
    }
    buf_add(commands, c, sizeof *c);
}

static void collect_commands(struct screen *s, struct interval *t)
{
    for (struct bytes rest = t->after.info, name, now; fields_next(&rest, &name, &now);) {
        char field[80];
        struct command c;
        snprintf(field, sizeof field, "%.*s", BYTES_ARG(name));
        if (!fields_skip(&name, "cmdstat_")) continue;
        struct bytes then = fields_text(t->before.info, field);
        snprintf(c.name, sizeof c.name, "%.*s", BYTES_ARG(name));
        c.calls = fields_item(now, "calls") - fields_item(then, "calls");
        c.calls_per_s = c.calls / t->seconds;
        c.busy_s = (fields_item(now, "usec") - fields_item(then, "usec")) / 1e6;
        bool is_ours = bytes_is(name, "info") || bytes_is(name, "latency|histogram");
        if (c.calls <= is_ours) continue;
        for (uint32_t i = 0; i < BUCKETS; i++)
            c.buckets[i] = calls_up_to(&t->after, c.name, INT64_C(1) << i) -
                           calls_up_to(&t->before, c.name, INT64_C(1) << i);
        add_to(&t->all, &c);
        merge(&s->commands, &c);
    }
}

static int busiest_first(const void *left, const void *right)
{
    const struct command *a = left, *b = right;
    return (a->busy_s < b->busy_s) - (a->busy_s > b->busy_s);
}

static void show_commands(struct screen *s)
{
    struct command *all = (void *)s->commands.data;
    size_t count = s->commands.len / sizeof *all;
    if (count > 0) qsort(all, count, sizeof *all, busiest_first);
    output_table("commands", "command calls_per_s mean_seconds p50_seconds p99_seconds");
    for (size_t i = 0; i < count && i < ROWS; i++)
        OUTPUT_ROW(AS_WORDS(all[i].name, STYLE_PLAIN), AS_NUMBER(all[i].calls_per_s),
                   AS_SECONDS(all[i].busy_s / all[i].calls), AS_SECONDS(percentile_s(&all[i], 0.5)),
                   AS_SECONDS(percentile_s(&all[i], 0.99)));
}

/* ---- Nodes and hot keys */

static void show_nodes(const struct screen *s)
{
    output_table("nodes", "node role state keys memory_bytes clients ops_per_s cpu_percent "
                          "p99_seconds errors_per_s");
    EACH_INTERVAL (t, s) {
        double known = answers(t) ? 1 : (double)NAN;
        OUTPUT_ROW(AS_WORDS(t->member->address, STYLE_PLAIN),
                   AS_WORDS(t->member->primary_id[0] != 0 ? "replica" : "primary", STYLE_PLAIN),
                   answers(t) ? AS_WORDS("up", STYLE_GREEN) : AS_WORDS("no answer", STYLE_RED),
                   AS_NUMBER(known * fields_keys(t->after.info)),
                   AS_BYTES(known * level(t, "used_memory")),
                   AS_NUMBER(known * level(t, "connected_clients")),
                   AS_NUMBER(known * rate(t, "total_commands_processed")),
                   AS_NUMBER(known * 100 * (rate(t, "used_cpu_sys") + rate(t, "used_cpu_user"))),
                   AS_SECONDS(percentile_s(&t->all, 0.99)),
                   AS_NUMBER(known * rate(t, "total_error_replies")));
    }
}

struct hot_key {
    struct bytes key;
    double seconds;
    const char *node;
};

static int hottest_first(const void *left, const void *right)
{
    const struct hot_key *a = left, *b = right;
    return (a->seconds < b->seconds) - (a->seconds > b->seconds);
}

static void show_hot_keys(const struct screen *s)
{
    struct hot_key top[HOT_KEYS + 1];
    size_t count = 0;
    EACH_INTERVAL (t, s) {
        for (uint32_t i = 0; t->hot != NULL && i + 1 < t->hot->count; i += 2) {
            top[count] =
                (struct hot_key){t->hot->items[i].text, (double)t->hot->items[i + 1].integer / 1e6,
                                 t->member->address};
            qsort(top, count + 1, sizeof *top, hottest_first);
            count += count < HOT_KEYS;
        }
    }
    output_table("hot_keys",
                 s->members.cluster ? "key slot cpu_seconds node" : "key slot cpu_seconds");
    for (const struct hot_key *k = top; k < top + count; k++)
        OUTPUT_ROW(AS_TEXT(k->key), AS_NUMBER(slot_of_key(k->key)), AS_SECONDS(k->seconds),
                   AS_WORDS(k->node, STYLE_PLAIN));
}

/* The formats jsonl and tsv print only the first table, so for them the table of commands must come
 * first. */
static void show(const struct peer *node, struct screen *s)
{
    double hits = sum(s, growth, "keyspace_hits");
    bool nodes_first = output_format == OUTPUT_TABLE;
    output_clear_screen();
    output_begin("top");
    output_fact("node", AS_WORDS(node->address, STYLE_BOLD));
    output_fact("ops_per_s", AS_NUMBER(sum(s, rate, "total_commands_processed")));
    output_fact("cpu_percent",
                AS_NUMBER(100 * (sum(s, rate, "used_cpu_sys") + sum(s, rate, "used_cpu_user"))));
    output_fact("hit_percent", AS_NUMBER(100 * hits / (hits + sum(s, growth, "keyspace_misses"))));
    output_fact("memory_bytes", AS_BYTES(sum(s, level, "used_memory")));
    output_fact("clients", AS_NUMBER(sum(s, level, "connected_clients")));
    if (s->members.cluster && nodes_first) show_nodes(s);
    show_commands(s);
    if (s->members.cluster && !nodes_first) show_nodes(s);
    show_hot_keys(s);
    output_end();
}

/* ---- Measuring */

/* All connections are made first, so that a node that is down does not stretch the intervals of the others. A node's hot keys
 * are left out while another client measures them. */
static void begin_intervals(struct screen *s, double seconds)
{
    EACH_INTERVAL (t, s) {
        t->member = &s->members.all[t - s->nodes];
        t->member->own.target.timeout_s = MEMBER_WAIT_S;
        t->peer = member_peer(t->member);
    }
    EACH_INTERVAL (t, s) {
        t->measures_keys = hot_start(t->peer, seconds, HOT_KEYS)->type != RESP_ERROR;
        t->before = read_node(t->peer);
    }
}

static enum cli_exit measure(struct peer *node, double seconds, bool local)
{
    peer_forget(node);
    struct screen s = {.members = members_read(node, local)};
    if (s.members.cluster) tag_rules_use_for_target(node);
    s.nodes = mem_zalloc(MEM_CONN, s.members.count * sizeof *s.nodes);
    buf_init(&s.commands, MEM_CONN);
    begin_intervals(&s, seconds);
    if (node->failure == CLI_OK) cli_sleep(seconds);
    EACH_INTERVAL (t, &s) {
        t->after = read_node(t->peer);
        t->seconds = growth(t, "server_time_usec") / 1e6;
        if (t->measures_keys) t->hot = hot_stop(t->peer);
        if (answers(t)) collect_commands(&s, t);
    }
    if (node->failure == CLI_OK) show(node, &s);
    buf_free(&s.commands);
    mem_free(MEM_CONN, s.nodes, s.members.count * sizeof *s.nodes);
    members_free(&s.members);
    return peer_check(node);
}

enum cli_exit cli_top(int argc, char **argv)
{
    struct peer node = PEER("top");
    double interval_s = 1;
    uint64_t count = UINT64_MAX;
    bool local = false;
    const struct args_option options[] = {
        {.letter = 'i',
         .name = "interval",
         .kind = ARGS_SECONDS,
         .target = &interval_s,
         .min = 0.1,
         .max = 3600,
         .help = "of one screen (1s)"},
        {.name = "count", .kind = ARGS_U64, .target = &count, .help = "end after so many screens"},
        {.name = "local", .kind = ARGS_FLAG, .target = &local, .help = "only this node"},
        PEER_OPTIONS(&node),
        OUTPUT_OPTIONS,
    };
    struct args args = ARGS(
        "moonctl top [OPTION…]", options,
        "Shows the busiest commands and keys of a node or of its whole cluster, until Ctrl-C.\n"
        "Percentiles are those of the last interval, rounded up to a power of two.\n"
        "\nexamples:\n"
        "  moonctl top\n"
        "  moonctl top -h 10.0.0.5 --local -i 5s\n"
        "  moonctl top --count 1 -o json\n");
    enum cli_exit code;
    if (!args_read(&args, argc, argv, NULL, 0, &code)) return code;
    for (code = peer_open(&node); code == CLI_OK && count > 0; count--)
        code = measure(&node, interval_s, local);
    peer_close(&node);
    return code;
}
