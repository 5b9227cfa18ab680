/* moonctl top: what a node does right now, from the difference between two looks at it. */
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "cli/hot.h"
#include "cli/output.h"
#include "shard/base/slot.h"

#define ROWS 10u
#define HOT_KEYS 5u

struct look {
    struct bytes info;
    const struct resp_value *histograms; /* LATENCY HISTOGRAM */
};
struct interval {
    struct look before, after;
    double seconds;
};
struct command {
    char name[64];
    double calls, busy_s;
};

static struct look look_at(struct peer *node)
{
    struct bytes info = PEER_CALL(node, "INFO", "everything")->text;
    return (struct look){info, PEER_TRY(node, "LATENCY", "HISTOGRAM")};
}

static double growth(const struct interval *t, const char *field)
{
    return fmax(0, fields_number(t->after.info, field) - fields_number(t->before.info, field));
}

/* Buckets are pairs of an edge in microseconds and the calls up to it; those that add nothing are left out. */
static int64_t calls_up_to(const struct resp_value *buckets, int64_t edge_us)
{
    int64_t calls = 0;
    for (size_t i = 0; i < buckets->count && buckets->items[2 * i].integer <= edge_us; i++)
        calls = buckets->items[2 * i + 1].integer;
    return calls;
}

static double percentile_s(const struct interval *t, const char *command, double share)
{
    const struct resp_value *before =
        fields_get(fields_get(t->before.histograms, command), "histogram_usec");
    const struct resp_value *after =
        fields_get(fields_get(t->after.histograms, command), "histogram_usec");
    double wanted =
        share * (double)(calls_up_to(after, INT64_MAX) - calls_up_to(before, INT64_MAX));
    for (size_t i = 0; i < after->count && wanted > 0; i++) {
        int64_t edge_us = after->items[2 * i].integer;
        if ((double)(calls_up_to(after, edge_us) - calls_up_to(before, edge_us)) >= wanted)
            return (double)edge_us / 1e6;
    }
    return (double)NAN;
}

static int busiest_first(const void *left, const void *right)
{
    const struct command *a = left, *b = right;
    return (a->busy_s < b->busy_s) - (a->busy_s > b->busy_s);
}

static void show_commands(const struct interval *t)
{
    struct command top[ROWS + 1];
    size_t count = 0;
    for (struct bytes rest = t->after.info, name, now; fields_next(&rest, &name, &now);) {
        char field[80];
        struct command *c = &top[count];
        snprintf(field, sizeof field, "%.*s", BYTES_ARG(name));
        if (!fields_skip(&name, "cmdstat_")) continue;
        struct bytes then = fields_text(t->before.info, field);
        snprintf(c->name, sizeof c->name, "%.*s", BYTES_ARG(name));
        c->calls = fields_item(now, "calls") - fields_item(then, "calls");
        c->busy_s = (fields_item(now, "usec") - fields_item(then, "usec")) / 1e6;
        bool is_ours = bytes_is(name, "info") || bytes_is(name, "latency|histogram");
        if (c->calls <= is_ours) continue;
        qsort(top, count + 1, sizeof *top, busiest_first);
        count += count < ROWS;
    }
    output_table("commands", "command calls_per_s mean_seconds p50_seconds p99_seconds");
    for (const struct command *c = top; c < top + count; c++)
        OUTPUT_ROW(AS_WORDS(c->name, STYLE_PLAIN), AS_NUMBER(c->calls / t->seconds),
                   AS_SECONDS(c->busy_s / c->calls), AS_SECONDS(percentile_s(t, c->name, 0.5)),
                   AS_SECONDS(percentile_s(t, c->name, 0.99)));
}

static void show(const struct peer *node, const struct interval *t, const struct resp_value *hot)
{
    double hits = growth(t, "keyspace_hits");
    output_clear_screen();
    output_begin("top");
    output_fact("node", AS_WORDS(node->address, STYLE_BOLD));
    output_fact("ops_per_s", AS_NUMBER(growth(t, "total_commands_processed") / t->seconds));
    output_fact(
        "cpu_percent",
        AS_NUMBER(100 * (growth(t, "used_cpu_sys") + growth(t, "used_cpu_user")) / t->seconds));
    output_fact("hit_percent", AS_NUMBER(100 * hits / (hits + growth(t, "keyspace_misses"))));
    output_fact("memory_bytes", AS_BYTES(fields_number(t->after.info, "used_memory")));
    output_fact("clients", AS_NUMBER(fields_number(t->after.info, "connected_clients")));
    show_commands(t);
    output_table("hot_keys", "key slot cpu_seconds");
    for (uint32_t i = 0; hot != NULL && i + 1 < hot->count; i += 2)
        OUTPUT_ROW(AS_TEXT(hot->items[i].text), AS_NUMBER(slot_of_key(hot->items[i].text)),
                   AS_SECONDS((double)hot->items[i + 1].integer / 1e6));
    output_end();
}

/* Hot keys are left out while somebody else measures them. */
static enum cli_exit measure(struct peer *node, double seconds)
{
    peer_forget(node);
    bool has_hot = hot_start(node, seconds, HOT_KEYS)->type != RESP_ERROR;
    struct interval t = {.before = look_at(node)};
    if (node->failure == CLI_OK) cli_sleep(seconds);
    t.after = look_at(node);
    t.seconds = growth(&t, "server_time_usec") / 1e6;
    const struct resp_value *hot = has_hot ? hot_stop(node) : NULL;
    if (node->failure == CLI_OK) show(node, &t, hot);
    return peer_check(node);
}

enum cli_exit cli_top(int argc, char **argv)
{
    struct peer node = PEER("top");
    double interval_s = 1;
    uint64_t count = UINT64_MAX;
    const struct args_option options[] = {
        {.letter = 'i',
         .name = "interval",
         .kind = ARGS_SECONDS,
         .target = &interval_s,
         .min = 0.1,
         .max = 3600,
         .help = "of one screen (1s)"},
        {.name = "count", .kind = ARGS_U64, .target = &count, .help = "end after so many screens"},
        PEER_OPTIONS(&node),
        OUTPUT_OPTIONS,
    };
    struct args args = ARGS("moonctl top [OPTION…]", options,
                            "Shows the busiest commands and keys of one node, until Ctrl-C. "
                            "Percentiles are those of the\n"
                            "last interval, rounded up to a power of two.\n"
                            "\nexamples:\n"
                            "  moonctl top\n"
                            "  moonctl top -h 10.0.0.5 -i 5s\n"
                            "  moonctl top --count 1 -o json\n");
    enum cli_exit code;
    if (!args_read(&args, argc, argv, NULL, 0, &code)) return code;
    for (code = peer_open(&node); code == CLI_OK && count > 0; count--)
        code = measure(&node, interval_s);
    peer_close(&node);
    return code;
}
