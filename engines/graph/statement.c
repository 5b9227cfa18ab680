/* GRAPH.QUERY, RO_QUERY, EXPLAIN and PROFILE: their options and the outer structure of their
 * replies. */
#include "engines/graph/job.h"
#include "engines/temporal/temporal.h"

#define COLUMN_SCALAR 1 /* The only column type in the header of a compact reply. */

static const char *const counter_names[GRAPH_COUNTER_COUNT] = {
    [GRAPH_LABELS_ADDED] = "Labels added: ",
    [GRAPH_LABELS_REMOVED] = "Labels removed: ",
    [GRAPH_NODES_CREATED] = "Nodes created: ",
    [GRAPH_PROPERTIES_SET] = "Properties set: ",
    [GRAPH_PROPERTIES_REMOVED] = "Properties removed: ",
    [GRAPH_EDGES_CREATED] = "Relationships created: ",
    [GRAPH_NODES_DELETED] = "Nodes deleted: ",
    [GRAPH_EDGES_DELETED] = "Relationships deleted: ",
    [GRAPH_INDEXES_CREATED] = "Indices created: ",
    [GRAPH_INDEXES_DELETED] = "Indices deleted: ",
};

static _Thread_local size_t timing_bytes;

static void reply_statistic(struct reply *r, const char *name, uint64_t n, const char *tail)
{
    char text[96], *end = mempcpy(text, name, strlen(name));
    end += num_format_u64(end, n);
    end = mempcpy(end, tail, strlen(tail));
    reply_bulk(r, bytes_view(text, (size_t)(end - text)));
}

static void reply_statistics(const struct gjob *j, struct reply *r)
{
    int64_t count = 2;
    for (uint32_t i = 0; i < GRAPH_COUNTER_COUNT; i++)
        count += graph_counter(j->txn, i) > 0;
    reply_array(r, count);
    for (uint32_t i = 0; i < GRAPH_COUNTER_COUNT; i++)
        if (graph_counter(j->txn, i) > 0)
            reply_statistic(r, counter_names[i], graph_counter(j->txn, i), "");
    size_t timing_start = r->out->len;
    reply_statistic(r, "Cached execution: ", gquery_was_cached(j->query), "");
    char fraction[] = ".000000 milliseconds";
    uint64_t time = gjob_elapsed_ns(j);
    for (uint32_t digit = 6; digit > 0; digit--, time /= 10)
        fraction[digit] = (char)('0' + time % 10);
    reply_statistic(r, "Query internal execution time: ", time, fraction);
    timing_bytes = r->out->len - timing_start;
}

size_t graph_take_timing_bytes(void)
{
    size_t bytes = timing_bytes;
    timing_bytes = 0;
    return bytes;
}

static void reply_rows(const struct gjob *j, struct reply *r)
{
    reply_array(r, (int64_t)j->rows);
    reply_raw(r, buf_bytes(&j->out.wire));
}

static void reply_result(const struct gjob *j, struct reply *r)
{
    uint32_t columns = gquery_column_count(j->query);
    reply_array(r, columns > 0 ? 3 : 1);
    if (columns > 0) reply_array(r, columns);
    for (uint32_t i = 0; i < columns; i++) {
        if (j->request.compact) {
            reply_array(r, 2);
            reply_i64(r, COLUMN_SCALAR);
        }
        reply_bulk(r, gquery_column(j->query, i));
    }
    if (columns > 0) reply_rows(j, r);
    reply_statistics(j, r);
}

static bool take_row(void *arg, struct gctx *c, const struct gvalue *values, uint32_t count)
{
    struct gjob *j = arg;
    (void)c;
    /* At the row limit, a read stops. A statement that writes must still run to its end. */
    if (j->rows >= (uint64_t)graph_settings.result_rows) return j->writes;
    j->rows++;
    reply_array(&j->out.r, count);
    for (uint32_t i = 0; i < count; i++)
        if (!greply_cell(&j->out, values[i])) return false;
    return true;
}

static bool take_line(void *arg, struct gctx *c, const struct gvalue *values, uint32_t count)
{
    struct gjob *j = arg;
    j->rows++;
    return greply_line(&j->out, gv_bytes(values[0])) && gctx_work(c, count);
}

/* A client that caches the ids of labels, types and keys sends the version of its cache. If that is
 * outdated, the reply is "version mismatch". */
static bool check_version(struct exec *x, uint32_t i)
{
    struct engine_value *v;
    int64_t given;
    if (exec_deferred(x) != NULL) return true;
    if (!exec_arg_i64(x, i, &given) || !engine_key_read(x, x->argv[1], &graph_type, &v))
        return false;
    int64_t version = v != NULL ? graph_summary(graph_of(v)).names_version : 0;
    if (given == version) return true;
    reply_array(x->reply, 2);
    reply_raw(x->reply, BYTES_LIT("-version mismatch\r\n"));
    reply_i64(x->reply, version);
    return false;
}

static void run_statement(struct exec *x, enum gquery_mode mode)
{
    struct gjob_request request = {
        .answer = mode == GQUERY_RUN ? reply_result : reply_rows,
        .options = {.mode = mode, .row = mode == GQUERY_RUN ? take_row : take_line},
        .creates = (x->spec->flags & CMD_WRITE) != 0};
    for (uint32_t i = 3; i < x->argc; i++) {
        struct bytes word = x->argv[i];
        if (bytes_is(word, "--compact")) {
            request.compact = true;
        } else if (bytes_is(word, "--iso-times")) {
            request.iso_times = true;
        } else if (bytes_is(word, "--strict")) {
            request.options.strict = true;
        } else if (bytes_is(word, "--no-indexes")) {
            request.options.no_indexes = true;
        } else if (bytes_is(word, "--no-optimizer")) {
            request.options.no_optimizer = true;
        } else if (bytes_is(word, "TIMEOUT") && i + 1 < x->argc) {
            if (!gjob_arg_timeout(x, ++i, &request)) return;
        } else if (bytes_is(word, "VALID_AT") && i + 1 < x->argc) {
            request.has_valid_at = true;
            if (!exec_arg_range(x, ++i, INT64_MIN, INT64_MAX,
                                "ERR VALID_AT takes a Unix time in milliseconds",
                                &request.valid_at_ms))
                return;
        } else if (bytes_is(word, "AS_OF") && i + 1 < x->argc) {
            request.has_as_of = true;
            if (!exec_arg_range(x, ++i, 0, INT64_MAX, ERR_AS_OF, &request.as_of_ms)) return;
        } else if (bytes_is(word, "VERSION") && i + 1 < x->argc) {
            if (!check_version(x, ++i)) return;
        } else {
            reply_errorf(x->reply,
                         "ERR unknown or incomplete option '%.*s': the query is one argument, in "
                         "quotes; TIMEOUT ms, VALID_AT ms, AS_OF ms and --compact may follow it",
                         GARGS_SHOWN(word));
            return;
        }
    }
    gjob_run(x, &request);
}

void graph__run_query(struct exec *x)
{
    run_statement(x, GQUERY_RUN);
}

void graph__run_explain(struct exec *x)
{
    run_statement(x, GQUERY_EXPLAIN);
}

void graph__run_profile(struct exec *x)
{
    run_statement(x, GQUERY_PROFILE);
}
