/* Commands about whole graphs, and GRAPH.CONFIG. */
#include <inttypes.h>
#include <stdlib.h>

#include "engines/graph/job.h"
#include "shard/base/scope.h"
#include "shard/types/value.h"

struct graph_value *graph__require(struct exec *x)
{
    struct engine_value *v;
    if (!engine_key_read(x, x->argv[x->spec->keys.first], &graph_type, &v)) return NULL;
    if (v == NULL) reply_error(x->reply, ERR_NO_GRAPH);
    return (struct graph_value *)v;
}

void graph__run_create(struct exec *x)
{
    struct engine_key k;
    if (!engine_key_open(x, x->argv[1], &graph_type, &k)) return;
    if (k.value != NULL)
        reply_error(x->reply, "ERR graph already exists");
    else if (engine_key_apply(x, &k, BYTES_LIT(""), "graph.modified"))
        reply_ok(x->reply);
}

void graph__run_delete(struct exec *x)
{
    struct engine_key k;
    if (graph__require(x) == NULL || !engine_key_open(x, x->argv[1], &graph_type, &k)) return;
    engine_key_delete(x, &k, "graph.deleted");
    reply_ok(x->reply);
}

void graph__run_copy(struct exec *x)
{
    struct db_key from = exec_key(x, x->argv[1]), to = exec_key(x, x->argv[2]);
    if (exec_job_resumes(x) || graph__require(x) == NULL) return;
    if (exec_peek(x, &to) != NULL) {
        reply_error(x->reply, ERR_COPY_EXISTS);
        return;
    }
    const struct record *source = exec_peek(x, &from);
    if (gtransfer_begin_copy(x, source, false) ||
        !exec_reserve(x, exec_value_log_bytes_as(source, to.name) + 2 * to.name.len))
        return;
    exec_build_for(x, to.name);
    struct record *copy = value_try_copy(source, to.name);
    if (copy == NULL) {
        exec_reply_nomem(x);
        return;
    }
    copy->flags &= (uint8_t)~RECORD_BLESSED; /* As with COPY, the mark stays with the source. */
    if (exec_put_value(x, to, copy, NOTIFY_GENERIC, "copy_to")) reply_ok(x->reply);
}

void graph__run_info(struct exec *x)
{
    const struct graph_value *v = graph__require(x);
    if (v == NULL) return;
    struct graph_summary s = graph_summary(v->graph);
    reply_map(x->reply, 8);
    reply_bulk_text(x->reply, "name");
    reply_bulk(x->reply, exec_shown(x, x->argv[1]));
    reply_pair_u64(x->reply, "node_count", s.nodes);
    reply_pair_u64(x->reply, "edge_count", s.edges);
    reply_pair_u64(x->reply, "label_count", s.labels);
    reply_pair_u64(x->reply, "relationship_type_count", s.types);
    reply_pair_u64(x->reply, "property_key_count", s.keys);
    reply_pair_u64(x->reply, "index_count", s.indexes);
    reply_pair_u64(x->reply, "memory_bytes", s.bytes + graph_derived_bytes(v->graph));
}

void graph__run_memory(struct exec *x)
{
    if (!bytes_is(x->argv[1], "USAGE") ||
        (x->argc > 3 && (x->argc != 5 || !bytes_is(x->argv[3], "SAMPLES")))) {
        reply_error(x->reply, "ERR syntax error: use GRAPH.MEMORY USAGE key");
        return;
    }
    const struct graph_value *v = graph__require(x);
    if (v == NULL) return;
    struct graph_summary s = graph_summary(v->graph);
    size_t derived = graph_derived_bytes(v->graph);
    reply_map(x->reply, 4);
    reply_pair_u64(x->reply, "total_graph_sz_mb", (s.bytes + derived) >> 20);
    reply_pair_u64(x->reply, "indices_sz_mb", (s.index_bytes + derived) >> 20);
    reply_pair_u64(x->reply, "total_bytes", s.bytes + derived);
    reply_pair_u64(x->reply, "index_bytes", s.index_bytes + derived);
}

/* ---- GRAPH.LIST. Each shard scans its keys in slices, and returns names that are each preceded by
 * their length. The question is LIST_QUESTION, the database's number and the workspace's prefix. An
 * answer begins with a plus, or is an error that begins with a minus. */

#define LIST_SLICE_BYTES (256u << 10) /* The memory of an answer is judged between its slices. */

struct listing {
    struct buf *out;
    struct bytes scope;
    int64_t now_ms;
    uint64_t cursor;
};

static void list_record(void *ctx, struct record *r)
{
    const struct listing *l = ctx;
    struct bytes name = record_key(r);
    if (record_type(r) != graph_type.id || record_expired(r, l->now_ms) ||
        !scope_holds(l->scope, name))
        return;
    buf_add(l->out, &name.len, sizeof name.len);
    buf_add_bytes(l->out, name);
}

bool graph__answer_list(struct engine_state *e, struct engine_answer *a, uint32_t budget_us)
{
    const uint8_t *db = a->question.data + strlen(LIST_QUESTION);
    if (a->job == NULL) {
        a->job = mem_zalloc(MEM_EXEC, sizeof(struct listing));
        buf_add_byte(a->out, '+');
    }
    struct listing *l = a->job;
    l->out = a->out;
    l->scope = bytes_view(db + 1, a->question.len - strlen(LIST_QUESTION) - 1);
    l->now_ms = engine_now_ms(e->host);
    size_t before = a->out->len;
    for (uint32_t buckets = 0; !a->cancelled; buckets++) {
        if (buckets > 2 * budget_us || a->out->len - before > LIST_SLICE_BYTES) return true;
        l->cursor = engine_scan(e->host, *db, l->cursor, list_record, l);
        if (l->cursor == 0) break;
    }
    if (a->cancelled) {
        a->out->len = 0;
        buf_add_bytes(a->out, BYTES_LIT("-" ERR_CANCELLED));
    }
    mem_free(MEM_EXEC, l, sizeof *l);
    return false;
}

static void reply_list(struct call *c, struct bytes scope, const struct bytes *parts,
                       uint32_t count)
{
    struct buf found;
    struct bytes name;
    buf_init(&found, MEM_EXEC);
    for (uint32_t i = 0; i < count; i++)
        for (size_t at = 1; at < parts[i].len; at += sizeof name.len + name.len) {
            memcpy(&name.len, parts[i].data + at, sizeof name.len);
            name.data = parts[i].data + at + sizeof name.len;
            buf_add(&found, &name, sizeof name);
        }
    struct bytes *names = (void *)found.data;
    size_t total = found.len / sizeof name, distinct = 0;
    if (total > 0) qsort(names, total, sizeof name, bytes_order);
    for (size_t i = 0; i < total; i++) /* A scan may return a key twice. */
        if (i == 0 || !bytes_equal(names[i], names[distinct - 1])) names[distinct++] = names[i];
    reply_array(c->reply, (int64_t)distinct);
    for (size_t i = 0; i < distinct; i++)
        reply_bulk(c->reply, scope_remove(scope, names[i]));
    buf_free(&found);
}

static void join_list(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    uint32_t i = 0;
    while (i < count && (parts[i].len == 0 || parts[i].data[0] != '-'))
        i++;
    if (i < count)
        reply_errorf(c->reply, "%.*s", (int)parts[i].len - 1, (const char *)parts[i].data + 1);
    else
        reply_list(c, scope_bytes(arg), parts, count);
    mem_free(MEM_EXEC, arg, sizeof(struct scope));
}

void graph__run_list(struct call *c)
{
    struct scope *scope = mem_zalloc(MEM_EXEC, sizeof *scope);
    /* node/access/workspace appends this argument, which names the workspace. */
    if (c->argc > 1) *scope = scope_copy(c->argv[1]);
    struct buf question = {.tag = MEM_EXEC};
    buf_add_bytes(&question, BYTES_LIT(LIST_QUESTION));
    buf_add_byte(&question, c->db);
    buf_add_bytes(&question, scope_bytes(scope));
    engine_ask(c, &graph_engine, buf_bytes(&question), join_list, scope);
    buf_free(&question);
}

/* ---- GRAPH.CONFIG: the settings of node/operator/config/graph.c by FalkorDB's names */

struct graph_settings graph_settings = {.result_rows = -1};

static const struct setting {
    const char *name;
    _Atomic int64_t *value;
    int64_t min, max;
} settings[] = {
    {"TIMEOUT", &graph_settings.timeout_ms, 0, INT32_MAX},
    {"TIMEOUT_DEFAULT", &graph_settings.timeout_ms, 0, INT32_MAX},
    {"TIMEOUT_MAX", &graph_settings.timeout_max_ms, 0, INT32_MAX},
    {"QUERY_MEM_CAPACITY", &graph_settings.query_bytes, 0, INT64_MAX},
    {"RESULTSET_SIZE", &graph_settings.result_rows, -1, INT64_MAX},
};

/* Returns NULL after an error reply. */
static const struct setting *find_setting(struct call *c, uint32_t arg)
{
    for (uint32_t i = 0; i < COUNT_OF(settings); i++)
        if (bytes_is(c->argv[arg], settings[i].name)) return &settings[i];
    reply_errorf(c->reply, "ERR Unknown configuration field '%.*s': GRAPH.CONFIG GET * lists them",
                 GARGS_SHOWN(c->argv[arg]));
    return NULL;
}

static void get_settings(struct call *c)
{
    bool all = bytes_is(c->argv[2], "*");
    const struct setting *first = all ? settings : find_setting(c, 2);
    if (all) reply_array(c->reply, COUNT_OF(settings));
    for (size_t i = 0; first != NULL && i < (all ? COUNT_OF(settings) : 1); i++) {
        reply_array(c->reply, 2);
        reply_bulk_text(c->reply, first[i].name);
        reply_i64(c->reply, *first[i].value);
    }
}

static bool set_settings(struct call *c, bool dry_run)
{
    for (uint32_t i = 2; i < c->argc; i += 2) {
        const struct setting *s = find_setting(c, i);
        int64_t n;
        if (s == NULL) return false;
        if (!num_parse_i64(c->argv[i + 1], &n) || n < s->min || n > s->max) {
            reply_errorf(c->reply, "ERR %s must be an integer from %" PRId64 " to %" PRId64,
                         s->name, s->min, s->max);
            return false;
        }
        if (!dry_run) *s->value = n;
    }
    return true;
}

void graph__run_config(struct call *c)
{
    if (bytes_is(c->argv[1], "GET") && c->argc == 3)
        get_settings(c);
    else if (!bytes_is(c->argv[1], "SET") || c->argc % 2 != 0)
        reply_error(c->reply, "ERR syntax error: use GRAPH.CONFIG GET name, or SET name value");
    else if (set_settings(c, true) && set_settings(c, false))
        reply_ok(c->reply);
}
