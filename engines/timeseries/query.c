/* Sends a label query to all shards and gathers their answers, on the worker of the client's
 * connection. Answers may come from other nodes, so they are validated. */
#include "engines/timeseries/query.h"

#include <stdlib.h>

#include "engines/timeseries/commands.h"
#include "shard/base/scope.h"

#define ERR_MALFORMED ERR_TSDB "another node gave an answer that this version cannot read"

struct asking {
    struct buf question;
    /* The offset in the shard request where the command's arguments end. Key pairs or samples for
     * LATEST follow. */
    size_t words_end;
};

struct gathered {
    struct buf found;
    /* The source/destination pairs or samples to send in the next round of LATEST. */
    struct buf passed_on;
    struct bytes error;
};

static void gather_op(struct gathered *g, const struct query *q, uint8_t op, struct bytes payload)
{
    struct found f;
    if (op == QUERY_PAIR || op == QUERY_LATEST) {
        op_add(&g->passed_on, op, NO_BYTES, payload);
    } else if (op == QUERY_SERIES && payload_take_text(&payload, &f.key) &&
               payload_take_text(&payload, &f.labels) &&
               labels_count(f.labels) <= SERIES_LABELS_MAX &&
               payload.len % row_bytes(row_width(&q->aggregators)) == 0) {
        f.rows = payload;
        if (f.rows.len > 0 || !q->without_empty) buf_add(&g->found, &f, sizeof f);
    } else {
        g->error = BYTES_LIT(ERR_MALFORMED);
    }
}

static void gather_part(struct gathered *g, const struct query *q, struct bytes part)
{
    struct bytes payload;
    uint8_t op;
    if (!bytes_take_into(&part, &op, 1) || op != 0)
        g->error = part.len > 0 ? part : BYTES_LIT(ERR_MALFORMED);
    while (g->error.len == 0 && part.len > 0) {
        if (op_take(&part, &op, &payload))
            gather_op(g, q, op, payload);
        else
            g->error = BYTES_LIT(ERR_MALFORMED);
    }
}

bool (*ts_caller_may_read)(const struct call *c, struct bytes scope, struct bytes name);

/* A call from a script has no connection either, but its reply is wanted. */
static bool is_abandoned(const struct call *c)
{
    return c->conn == NULL && c->reply->muted;
}

static bool may_read(const struct call *c, struct bytes key)
{
    return ts_caller_may_read == NULL || is_abandoned(c) ||
           ts_caller_may_read(c, scope_of(key), scope_strip(key));
}

/* Removes duplicates, since a scan may return a series twice, and checks permissions. Queries for
 * keys or labels omit the series that the user may not read. Queries for samples fail instead. */
static void reply_found(const struct call *c, const struct query *q, const struct buf *found)
{
    struct reply *reply = c->reply;
    struct found *all = (void *)found->data;
    size_t count = found->len / sizeof *all, distinct = 0;
    if (count > 0) qsort(all, count, sizeof *all, bytes_order);
    for (size_t i = 0; i < count; i++) {
        if (distinct > 0 && bytes_equal(all[i].key, all[distinct - 1].key)) continue;
        if (may_read(c, all[i].key)) {
            all[distinct++] = all[i];
        } else if (q->kind < QUERY_KEYS) {
            reply_error(reply, "NOPERM TSDB: current user doesn't have read permission to one or "
                               "more keys that match the specified filter");
            return;
        }
    }
    reply->start = reply->muted ? 0 : reply->out->len;
    reply->may_refuse = true;
    query_reply(reply, q, all, distinct);
    reply->may_refuse = false;
    if (reply->too_large) reply_refuse_large(reply);
}

static void join(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct asking *a = arg;
    struct gathered g = {.found.tag = MEM_EXEC, .passed_on.tag = MEM_EXEC};
    struct arena arena;
    struct query q;
    arena_init(&arena);
    (void)query_of_question(&q, buf_bytes(&a->question), &arena);
    for (uint32_t i = 0; g.error.len == 0 && i < count; i++)
        gather_part(&g, &q, parts[i]);
    uint8_t *round = a->question.data + offsetof(struct query_head, round);
    bool goes_on = g.error.len == 0 && !is_abandoned(c) &&
                   (*round == ROUND_SOURCES || (*round == ROUND_FIRST && g.passed_on.len > 0));
    if (goes_on) {
        ++*round;
        a->question.len = a->words_end;
        buf_add_bytes(&a->question, buf_bytes(&g.passed_on));
    } else if (g.error.len > 0) {
        reply_errorf(c->reply, "%.*s", (int)g.error.len, (const char *)g.error.data);
    } else {
        reply_found(c, &q, &g.found);
    }
    buf_free(&g.found);
    buf_free(&g.passed_on);
    arena_free(&arena);
    if (goes_on) {
        engine_ask(c, &timeseries_engine, buf_bytes(&a->question), join, a);
        return;
    }
    buf_free(&a->question);
    mem_free(MEM_EXEC, a, sizeof *a);
}

static void ask(struct call *c, enum query_kind kind)
{
    const struct query_head head = {.kind = (uint8_t)kind, .round = ROUND_FIRST, .db = c->db};
    struct arena arena;
    struct query q;
    arena_init(&arena);
    const char *error = query_parse(&q, kind, c->argv + 1, c->argc - 1, &arena);
    arena_free(&arena);
    if (error != NULL) {
        reply_error(c->reply, error);
        return;
    }
    struct asking *a = mem_alloc(MEM_EXEC, sizeof *a);
    buf_init(&a->question, MEM_EXEC);
    buf_add(&a->question, &head, sizeof head);
    for (uint32_t i = 1; i < c->argc; i++)
        op_add(&a->question, QUERY_WORD, NO_BYTES, c->argv[i]);
    a->words_end = a->question.len;
    engine_ask(c, &timeseries_engine, buf_bytes(&a->question), join, a);
}

void ts_mget(struct call *c)
{
    ask(c, QUERY_GET);
}

void ts_mrange(struct call *c)
{
    ask(c, QUERY_RANGE);
}

void ts_mrevrange(struct call *c)
{
    ask(c, QUERY_REVERSE_RANGE);
}

void ts_queryindex(struct call *c)
{
    ask(c, QUERY_KEYS);
}

void ts_querylabels(struct call *c)
{
    ask(c, QUERY_LABELS);
}
