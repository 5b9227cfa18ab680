/* node/cluster/proxy/shares.c: commands whose reply is merged from a partial result ("share") of every
 * node, such as CLIENT LIST and PUBSUB NUMSUB. A load balancer spreads proxy-mode clients over the
 * nodes, so no node knows them all. The command first runs here, and the client's worker then adds
 * what the other nodes answer. */
#include "node/cluster/proxy/proxy_priv.h"
#include "shard/exec/shapes.h"
#include "shard/resp/fields.h"

#define KEYSPACE "# Keyspace\r\n"

static void merge_any(struct proxy_job *j, struct reply *r)
{
    bool any = false;
    EACH_ANSWER(f, j) any |= fragment__next_number(f) != 0;
    reply_i64(r, any);
}

/* A search runs on every primary. The first field of a query is its client. */
static void merge_queries(struct proxy_job *j, struct reply *r)
{
    struct reply_later later = reply_later(r, '*');
    struct key_locks clients = {.count = 0};
    int64_t count = 0;
    EACH_ANSWER(f, j)
    for (int64_t left = fragment__next_count(f); left > 0; left--) {
        size_t start = f->merged;
        (void)fragment__next_count(f);
        (void)fragment__next_string(f);
        uint64_t client = hash_bytes(fragment__next_value(f));
        f->merged = start;
        struct bytes query = fragment__next_value(f);
        if (key_locks_has(&clients, client)) continue;
        key_locks_add(&clients, client, LOCK_CLAIM);
        reply_raw(r, query);
        count++;
    }
    key_locks_free(&clients);
    reply_later_done(r, later, count);
}

static uint8_t take_text(struct fragment *f, char *to, size_t room)
{
    (void)fragment__next_string(f);
    struct bytes text = fragment__next_string(f);
    if (text.len > room) text.len = room;
    if (text.len > 0) memcpy(to, text.data, text.len);
    return (uint8_t)text.len;
}

static void merge_shapes(struct proxy_job *j, struct reply *r)
{
    struct buf rows = {.tag = MEM_REPLY};
    EACH_ANSWER(f, j)
    for (int64_t left = fragment__next_count(f); left > 0; left--) {
        struct shape_row row = {.calls = 0};
        struct shape *s = &row.shape;
        uint64_t *numbers[] = {&row.calls, &row.total_us, &row.max_us, &row.errors, &row.conflicts};
        char id[SCOPE_ID_TEXT];
        (void)fragment__next_count(f);
        (void)take_text(f, s->command, sizeof s->command - 1);
        s->name_len = take_text(f, s->name, sizeof s->name);
        s->text_len = take_text(f, s->text, sizeof s->text);
        (void)scope_from_id(bytes_view(id, take_text(f, id, sizeof id)), &s->scope);
        for (uint32_t i = 0; i < COUNT_OF(numbers); i++) {
            (void)fragment__next_string(f);
            *numbers[i] = (uint64_t)fragment__next_number(f);
        }
        buf_add(&rows, &row, sizeof row);
    }
    shapes_reply(&rows, r);
    buf_free(&rows);
}

static void merge_distinct(struct proxy_job *j, struct reply *r)
{
    reply_i64(r, replies__list_names(j, &(struct reply){.muted = true}));
}

/* Returns a reply's text, without the format that RESP3 puts before it. */
static struct bytes text_of(struct fragment *f)
{
    struct bytes text = fragment__next_string(f);
    if (f->reply.data[0] == RESP_VERBATIM) (void)fields_skip(&text, "txt:");
    return text;
}

static void merge_lines(struct proxy_job *j, struct reply *r)
{
    struct buf all = {.tag = MEM_REPLY};
    EACH_ANSWER(f, j) buf_add_bytes(&all, text_of(f));
    reply_verbatim(r, "txt", buf_bytes(&all));
    buf_free(&all);
}

/* ---- INFO keyspace. */

struct database {
    double keys, expires, ttl, timed;
};

/* Adds the lines of a Keyspace section at the start of `text`, and returns what follows them. */
static struct bytes add_databases(struct database *all, struct bytes text)
{
    while (bytes_begins(text, "db")) {
        struct bytes line = fields_cut(&text, '\n'), name = fields_cut(&line, ':');
        uint64_t db;
        if (!fields_skip(&name, "db") || !num_parse_u64(name, &db) || db > UINT8_MAX) continue;
        all[db].keys += fields_item(line, "keys");
        all[db].expires += fields_item(line, "expires");
        all[db].ttl += fields_item(line, "avg_ttl") * fields_item(line, "expires");
        all[db].timed += fields_item(line, "subexpiry");
    }
    return text;
}

static void merge_keyspace(struct proxy_job *j, struct reply *r)
{
    struct database all[UINT8_MAX + 1] = {{0}};
    struct buf out = {.tag = MEM_REPLY};
    struct bytes tail = {0};
    uint32_t missing = j->count;
    EACH_ANSWER(f, j)
    {
        struct bytes text = text_of(f);
        const uint8_t *title = memmem(text.data, text.len, KEYSPACE, strlen(KEYSPACE));
        size_t head = title != NULL ? (size_t)(title - text.data) + strlen(KEYSPACE) : text.len;
        struct bytes rest = add_databases(all, bytes_view(text.data + head, text.len - head));
        missing--;
        if (f != j->fragments) continue;
        buf_add(&out, text.data, head);
        tail = rest;
    }
    for (const struct database *d = all; d < all + COUNT_OF(all); d++)
        if (d->keys > 0)
            buf_addf(&out, "db%d:keys=%.0f,expires=%.0f,avg_ttl=%.0f,subexpiry=%.0f\r\n",
                     (int)(d - all), d->keys, d->expires, d->expires > 0 ? d->ttl / d->expires : 0,
                     d->timed);
    if (missing > 0) buf_addf(&out, "primaries_not_counted:%u\r\n", missing);
    buf_add_bytes(&out, tail);
    reply_verbatim(r, "txt", buf_bytes(&out));
    buf_free(&out);
}

/* ---- Asking the other nodes. */

static void join(struct call *c, void *job, const struct bytes *none, uint32_t zero)
{
    (void)none, (void)zero;
    if (c->conn != NULL) job__merge(job, c->reply);
}

static bool has_share(const struct worker *w, uint32_t index, enum proxy_merge how)
{
    const struct slotmap *m = w->map;
    uint16_t group = m->nodes[index].group;
    if (how != MERGE_KEYSPACE) return index != w->map_me && !m->nodes[index].down;
    return group != SLOTMAP_NONE && group != m->nodes[w->map_me].group &&
           m->groups[group].primary == index && m->groups[group].slots_count > 0;
}

bool proxy_needs_shares(const struct call *c)
{
    const struct conn *conn = call_conn(c);
    return conn != NULL && proxy_is_one_address(conn) && !(conn->flags & CONN_CLOSING) &&
           conn->worker->map->nodes_count > 1 && !node_is_busy() && !node.stopping;
}

void proxy_add_shares(struct call *c, size_t start, enum proxy_merge how, struct bytes question)
{
    static job_merge *const merges[] = {
        [MERGE_SUM] = replies__sum,        [MERGE_COUNTS] = replies__counts,
        [MERGE_NAMES] = replies__names,    [MERGE_DISTINCT] = merge_distinct,
        [MERGE_LINES] = merge_lines,       [MERGE_SUCCESS] = replies__first,
        [MERGE_QUERIES] = merge_queries,   [MERGE_ANY] = merge_any,
        [MERGE_KEYSPACE] = merge_keyspace, [MERGE_SHAPES] = merge_shapes};
    if (!proxy_needs_shares(c) || (c->reply->errored && how != MERGE_SUCCESS)) return;
    const struct worker *w = call_conn(c)->worker;
    struct buf *out = c->reply->out;
    bool lists = how == MERGE_NAMES || how == MERGE_DISTINCT || how == MERGE_LINES ||
                 how == MERGE_QUERIES || how == MERGE_SHAPES;
    struct proxy_job *j =
        job__new(call_conn(c), JOB_ONE_NODE_EACH | (lists ? JOB_MAY_FAIL : 0), merges[how]);
    job__add_answered(j, bytes_view(out->data + start, out->len - start));
    j->fragments->is_optional = true;
    out->len = start;
    c->reply->errored = false;
    for (uint32_t i = 0; i < w->map->nodes_count; i++) {
        if (!has_share(w, i, how)) continue;
        struct fragment *f = job__add(j, NOWHERE);
        f->node = w->map->nodes[i].info.id;
        f->commands = 1;
        f->is_optional = true;
        buf_add_bytes(&f->request, question);
    }
    j->only_counts = call_conn(c)->last_spec->script == IN_SCRIPT_PUBLISH;
    worker_ask(c, w->index, job__submit_ask, join, j);
    if (j->only_counts) conn_resume(j->client->conn, WAIT_ORDER);
}

bool proxy_may_publish(const struct conn *c, const struct request *rq)
{
    const struct proxy_client *p = proxy__of(c);
    return rq->spec->script == IN_SCRIPT_PUBLISH && p != NULL && p->jobs != NULL &&
           p->last_job->only_counts && p->jobs_bytes < WINDOW_BYTES;
}

void proxy_merge_with_nodes(struct call *c, size_t start, enum proxy_merge how,
                            const struct bytes *argv, uint32_t argc)
{
    if (likely(!proxy_needs_shares(c))) return;
    struct buf question = {.tag = MEM_REPLY};
    resp_write_command(&question, argv, argc);
    proxy_add_shares(c, start, how, buf_bytes(&question));
    buf_free(&question);
}

/* Sends @NOP to the other nodes and waits for them. The session options that precede the command
 * notify them of the client's subscriptions. */
void proxy_announce(struct call *c, size_t start)
{
    struct conn *conn = call_conn(c);
    if (!proxy_needs_shares(c) || conn_is_peer(conn)) return;
    if (conn->session.reply_mode != REPLY_ON)
        listeners__cron(conn); /* There is no reply that could wait, so the nodes are only told. */
    else if (listeners__review(conn))
        proxy_add_shares(c, start, MERGE_SUCCESS, BYTES_LIT("*1\r\n$4\r\n@NOP\r\n"));
}
