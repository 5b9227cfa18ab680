/* node/operator/http/metrics.c: /metrics in Prometheus's text format. A worker answers one INFO, and
 * everything else is done on the connection's thread. */
#include "node/operator/http/http_priv.h"

#include <ctype.h>
#include <math.h>
#include <stdio.h>

#include "node/core/commands.h"
#include "node/core/worker.h"
#include "shard/resp/problems.h"

#define SAME ""
/* The fields of INFO with this prefix add up to the resident size. */
#define MEMORY_KIND "resident_"

static const struct metric {
    const char *field, *name, *redis_name, *help;
    double factor;
    const char *word, *label, *item;
} metrics[] = {
#define SCALED(field, factor_, ...) {field, __VA_ARGS__, .factor = factor_},
#define VALUE(field, ...) SCALED(field, 1, __VA_ARGS__)
#define IS(field, word_, ...) {field, __VA_ARGS__, .word = word_},
#define ITEM(prefix, label_, item_, factor_, ...)                                                  \
    {prefix, __VA_ARGS__, .factor = factor_, .label = label_, .item = item_},
#include "node/operator/http/metrics.def"
};

/* A Prometheus metric family: the samples with one name. HELP and TYPE are written with the first
 * sample. */
struct family {
    struct buf *out;
    const char *prefix, *name, *help;
    bool begun;
};

static void begin_sample(struct family *f)
{
    size_t len = strlen(f->name);
    bool counts = len > 6 && strcmp(f->name + len - 6, "_total") == 0;
    if (!f->begun)
        buf_addf(f->out, "# HELP %s_%s %s\n# TYPE %s_%s %s\n", f->prefix, f->name, f->help,
                 f->prefix, f->name, counts ? "counter" : "gauge");
    f->begun = true;
    buf_addf(f->out, "%s_%s", f->prefix, f->name);
}

/* Escapes the value, because scripts choose the names of errors, and one byte that is not UTF-8
 * would make Prometheus drop the whole scrape. */
static void add_label(struct buf *out, char before, const char *name, struct bytes value)
{
    buf_addf(out, "%c%s=\"", before, name);
    for (size_t i = 0; i < value.len; i++) {
        uint8_t c = value.data[i];
        if (isprint(c) && strchr("\"\\%", c) == NULL)
            buf_add_byte(out, c);
        else
            buf_addf(out, "%%%02X", c);
    }
    buf_add_byte(out, '"');
}

static void add_plain(struct family *f, double value)
{
    begin_sample(f);
    buf_addf(f->out, " %.15g\n", value);
}

static void add_labelled(struct family *f, const char *label, struct bytes text, double value)
{
    begin_sample(f);
    add_label(f->out, '{', label, text);
    buf_addf(f->out, "} %.15g\n", value);
}

/* Adds a sample for each line of INFO with the metric's prefix. A metric without a prefix takes the
 * lines that begin with its label's name: the INFO line "db0:keys=1" gets the label db="db0". */
static void add_items(struct family *f, const struct metric *m, struct bytes info)
{
    bool whole_name = m->field[0] == 0;
    for (struct bytes name, list; fields_next(&info, &name, &list);) {
        struct bytes rest = name;
        if (fields_skip(&rest, whole_name ? m->label : m->field) &&
            fields_item_text(list, m->item).len > 0)
            add_labelled(f, m->label, whole_name ? name : rest,
                         fields_item(list, m->item) * m->factor);
    }
    if (whole_name && !f->begun)
        add_labelled(f, m->label, BYTES_LIT("db0"), 0); /* INFO omits empty databases. */
}

static void add_metric(struct family *f, const struct metric *m, struct bytes info)
{
    double number;
    struct bytes text = fields_text(info, m->field);
    if (m->item != NULL)
        add_items(f, m, info);
    else if (m->word != NULL && text.len > 0)
        add_plain(f, bytes_is(text, m->word));
    else if (num_parse_double(text, &number))
        add_plain(f, number * m->factor);
}

static void add_table(struct buf *out, struct bytes info, bool redis_names)
{
    static const char *const facts[] = {
        "moon_version", "redis_version",   "redis_mode", "role", "tcp_port",
        "os",           "maxmemory_policy"};
    const char *prefix = redis_names ? "redis" : "moon";
    add_plain(&(struct family){out, prefix, "up", .help = "1: a shard has answered this scrape."},
              1);
    add_plain(&(struct family){out, prefix, "start_time_seconds", .help = "When the node started."},
              floor((double)node.start_wall_us / 1e6));
    begin_sample(
        &(struct family){out, prefix, "instance_info", .help = "Version and role, as labels."});
    for (size_t i = 0; i < COUNT_OF(facts); i++)
        add_label(out, i == 0 ? '{' : ',', facts[i], fields_text(info, facts[i]));
    buf_addf(out, "} 1\n");
    for (const struct metric *m = metrics; m < metrics + COUNT_OF(metrics); m++) {
        if (redis_names && m->redis_name == NULL) continue;
        const char *name = redis_names && m->redis_name[0] != 0 ? m->redis_name : m->name;
        add_metric(&(struct family){out, prefix, name, .help = m->help}, m, info);
    }
}

static bool has_metric(struct bytes field)
{
    if (fields_skip(&field, MEMORY_KIND)) return true;
    for (size_t i = 0; i < COUNT_OF(metrics); i++)
        if (bytes_is(field, metrics[i].field)) return true;
    return false;
}

static void add_other_fields(struct buf *out, struct bytes info)
{
    struct family f = {out, "moon", "info_field",
                       .help =
                           "Numbers of INFO that have no metric of their own, in INFO's units."};
    for (struct bytes name, value; fields_next(&info, &name, &value);) {
        char field[80];
        double number;
        (void)snprintf(field, sizeof field, "%.*s", (int)name.len, (const char *)name.data);
        bool is_id = value.len > NUM_I64_TEXT_MAX || strstr(field, "sha1") != NULL;
        if (is_id || !num_parse_double(value, &number) || has_metric(name)) continue;
        if (fields_text(info, field).len == 0)
            /* A field that occurs again is reported at its last occurrence. */
            add_labelled(&f, "field", name, number);
    }
}

static void add_memory_kinds(struct buf *out, struct bytes info)
{
    struct family f = {out, "moon", "memory_bytes",
                       .help = "Resident memory by what it is used for."};
    double bytes;
    for (struct bytes name, value; fields_next(&info, &name, &value);)
        if (fields_skip(&name, MEMORY_KIND) && num_parse_double(value, &bytes))
            add_labelled(&f, "kind", name, bytes);
}

static void add_replica_lag(struct buf *out, struct bytes info)
{
    struct family f = {out, "moon", "replication_lag_bytes",
                       .help = "Changes that a replica has not confirmed."};
    struct fields_replica replica;
    for (uint32_t i = 0; fields_replica(info, i, &replica); i++)
        add_labelled(&f, "replica", bytes_of(replica.address), replica.lag_bytes);
}

static void add_readiness(struct buf *out, struct bytes info)
{
    struct buf reasons;
    buf_init(&reasons, MEM_CONN);
    problems_of_readiness(info, &reasons);
    add_plain(&(struct family){out, "moon", "ready", .help = "1 if /readyz answers 200."},
              reasons.len == 0);
    buf_free(&reasons);
}

static void add_problem(struct family *f, struct bytes code, enum severity severity)
{
    begin_sample(f);
    add_label(f->out, '{', "code", code);
    buf_addf(f->out, ",severity=\"%s\"} 1\n", severity_names[severity]);
}

static void add_problems(struct buf *out, struct bytes info)
{
    struct family f = {out, "moon", "problem",
                       .help =
                           "1 for each problem of this node, or of its cluster as it sees that."};
    struct buf list = {.tag = MEM_CONN};
    struct problem p, last = {.code = BYTES_LIT("")};
    problems_of_node(info, &list);
    for (struct bytes rest = buf_bytes(&list); problems_next(&rest, &p); last = p)
        if (p.severity > SEVERITY_INFO && !bytes_equal(p.code, last.code))
            add_problem(&f, p.code, p.severity);
    for (struct bytes codes = fields_text(info, "cluster_problems"); codes.len > 0;) {
        struct bytes code = fields_cut(&codes, ',');
        add_problem(&f, code, problems_severity_in_cluster(code));
    }
    buf_free(&list);
}

#define DURATION "moon_command_duration_seconds"

static void add_durations(struct buf *out)
{
    static const double edges_s[] = {1e-6, 4e-6,  16e-6, 64e-6, 250e-6, 1e-3,
                                     4e-3, 16e-3, 64e-3, 0.25,  1};
    buf_addf(out, "# HELP " DURATION " Time a command ran on its shard.\n# TYPE " DURATION
                  " histogram\n");
    for (uint32_t id = 0; id < commands_count(); id++) {
        const char *name = commands_full_name(commands_by_id(id));
        struct stat_histogram sum = {.count = 0};
        for (uint32_t i = 0; i < node.shards; i++) {
            const struct stat_histogram *one = shard_latency(&node.workers[i]->shard.cmd_stats[id]);
            if (one != NULL) stat_merge(&sum, one);
        }
        if (sum.count == 0) continue;
        /* Compute the count from the buckets, so that they agree even though the shards kept
         * counting during the merge. */
        unsigned long long count = 0;
        for (size_t k = 0; k < STAT_BUCKETS; k++)
            count += sum.bucket[k];
        for (size_t k = 0; k < COUNT_OF(edges_s); k++)
            buf_addf(out, DURATION "_bucket{cmd=\"%s\",le=\"%g\"} %llu\n", name, edges_s[k],
                     (unsigned long long)stat_count_below(&sum, (uint64_t)(edges_s[k] * 1e9)));
        buf_addf(out, DURATION "_bucket{cmd=\"%s\",le=\"+Inf\"} %llu\n", name, count);
        buf_addf(out, DURATION "_sum{cmd=\"%s\"} %.9f\n", name, (double)sum.sum_ns / 1e9);
        buf_addf(out, DURATION "_count{cmd=\"%s\"} %llu\n", name, count);
    }
}

void http__metrics(struct exchange *x)
{
    /* console-auth-required does not cover /metrics; admin-metrics-login does. */
    x->policy.auth_required = false;
    if (!x->policy.metrics_login) x->who.kind = HTTP_NODE;
    if (x->policy.metrics_login ? !http__log_in(x) : http__connect(x) != HTTP_ADMITTED) return;
    struct buf text;
    buf_init(&text, MEM_CONN);
    if (http__read_info(x, "everything", &text) && !http__refuses_tenant(x, buf_bytes(&text))) {
        struct bytes info = buf_bytes(&text);
        add_table(&x->body, info, false);
        add_readiness(&x->body, info);
        add_problems(&x->body, info);
        add_memory_kinds(&x->body, info);
        add_replica_lag(&x->body, info);
        add_durations(&x->body);
        add_other_fields(&x->body, info);
        if (x->policy.redis_names) add_table(&x->body, info, true);
        http__respond(x, 200, "text/plain; version=0.0.4; charset=utf-8", buf_bytes(&x->body));
    }
    buf_free(&text);
}
