/* node/cluster/across/txn.c: a TXN that has shares on several nodes. A command with keys of several groups,
 * and the commit, run on a fiber of the client's worker. At the commit each share becomes a part,
 * which claims its keys only then and is validated as any TXN is. There is one attempt, because only
 * the client can run the transaction again. */
#include "node/requests/txn/txn.h"

#include "node/cluster/across/across_priv.h"
#include "node/requests/dispatch/ask_held.h"
#include "node/requests/dispatch/barrier.h"

#define CONFLICT_ERROR                                                                             \
    "-TXNCONFLICT a key of this transaction has changed, or a node of its keys cannot commit "     \
    "now. "                                                                                        \
    "Nothing was committed: retry the transaction\r\n"

static struct bytes error_of(const struct attempt *a)
{
    return a->failure == FAILED_FINAL ? buf_bytes(&a->error) : BYTES_LIT(CONFLICT_ERROR);
}

/* ---- A command */

static void run_command(struct attempt *a)
{
    const struct queued_call *call = (const void *)a->calls.data;
    if (a->conn == NULL) return;
    steps__begin(a);
    command__run(a, &call->rq, call->proto, &a->reply);
    bool has_run = command__finish(a);
    steps__end(a);
    if (a->conn == NULL) return;
    struct bytes reply = has_run ? buf_bytes(&a->reply) : error_of(a);
    txn_note_reply(a->conn, &call->rq, reply, has_run);
    conn_answer(a->conn, a->pend, reply);
}

void across_run_in_txn(struct conn *c, const struct request *rq)
{
    struct attempt *a = request__take(c, rq, run_command);
    if (a != NULL) a->is_in_txn = true;
}

/* ---- A query, such as a search. The client's node runs it as outside a transaction. Each primary
 * registers it in its share, and answers with that share's documents in the index. */

struct asker { /* The start of away__query(). The query follows as an item. */
    struct topo_id node;
    struct for_conn client;
    bool reads_committed;
};

/* Returns true if the transaction may get shares on any primaries, whatever others it has. A share
 * on a replica could not take part in the commit. */
bool across_may_span(const struct conn *c)
{
    const struct worker *w = c->worker;
    return !conn_is_peer(c) && across_is_on(c) && !w->map->unconfirmed &&
           (txn_is_empty(c) || cluster_is_primary(w));
}

bool across_asks_shares(const struct conn *c, const struct cmd_spec *spec)
{
    return (c->flags & CONN_TXN) && ask_is_query(spec) && !route__covers_all_keys(spec) &&
           across_may_span(c);
}

void across_note_query(struct conn *c, const struct request *rq)
{
    if (proxy__of(c) != NULL) proxy__of(c)->query.len = 0;
    if (!across_asks_shares(c, rq->spec)) return;
    struct buf *out = &proxy__client(c)->query;
    struct asker asker;
    memset(&asker, 0, sizeof asker);
    asker.node = c->worker->map->nodes[c->worker->map_me].info.id;
    asker.client.id = c->id;
    asker.reads_committed = txn_reads_committed(c);
    asker.client.index = c->index;
    buf_add(out, &asker, sizeof asker);
    wire__add_request(out, rq);
}

struct search {
    struct step step; /* Must be first: the step is cast back to its search. */
    struct conn *peer;
    struct for_conn holder;
    const struct request *asked;
    struct request query;
};

static void run_search(struct step *step, struct worker *w, struct reply *reply)
{
    const struct search *s = (struct search *)step;
    struct conn *holder = serve__find_conn(w, s->holder);
    struct draft *d = holder != NULL ? txn_use_draft(holder) : NULL;
    if (d == NULL) {
        reply_raw(reply, BYTES_LIT(CONFLICT_ERROR));
        return;
    }
    if (draft_show_documents(d, &s->query, reply)) ask_run_held(s->peer, s->asked, reply);
    draft_withdraw_documents(d, &s->query);
}

static bool read_search(struct search *s, struct bytes text, struct asker *asker)
{
    struct conn *c = s->peer;
    struct item item;
    if (!bytes_take_into(&text, asker, sizeof *asker)) return false;
    if (!wire__take_item(&text, &c->worker->args, &item)) return false;
    s->query = (struct request){.spec = wire__command(item.argv, item.argc),
                                .argv = item.argv,
                                .argc = item.argc,
                                .key.db = c->session.db,
                                .access = c->session.access};
    s->holder = topo_id_equal(asker->node, c->worker->map->nodes[c->worker->map_me].info.id)
                    ? asker->client
                    : (struct for_conn){.id = c->id, .index = c->index};
    return s->query.spec != NULL && ask_is_query(s->query.spec) &&
           spec_fits_arity(s->query.spec, item.argc);
}

static enum admission refuse(struct conn *c, const char *error)
{
    dispatch__reply_error(c, error);
    return ADMISSION_TAKEN;
}

enum admission across_ask_in_txn(struct conn *c, struct request *rq)
{
    struct worker *w = c->worker;
    struct search s = {.step = {.run = run_search, .shards = shards_all()}, .peer = c, .asked = rq};
    struct asker asker;
    if (c->pends_count > 0) return conn_postpone(c, WAIT_ORDER);
    if (across_stops_read(c)) return conn_is_postponed(c) ? ADMISSION_WAIT : ADMISSION_TAKEN;
    if (!read_search(&s, rq->argv[--rq->argc], &asker))
        return refuse(c, "ERR Another node cannot read this query");
    if (!barrier_begin(w)) return refuse(c, STOPS_ERROR);
    struct conn *holder = serve__find_conn(w, s.holder);
    struct draft *d = holder != NULL ? txn_use_draft(holder) : NULL;
    if (d != NULL && !asker.reads_committed) {
        struct predicate p = predicate_of(d, &s.query);
        if (!draft_watches(d, &p)) draft_watch(d, &p);
    }
    barrier_end();
    if (d == NULL && asker.reads_committed) return ADMISSION_RUN;
    if (d == NULL) return refuse(c, "TXNCONFLICT a node has lost its share of the transaction");
    if (draft_is_hidden_from(d, &s.query)) return refuse(c, TXN_HIDDEN_ERROR);
    if (s.query.spec->preset != PRESET_SEARCH || !draft_changes_search(d, &w->shard, &s.query))
        return ADMISSION_RUN;
    if (ask_awaits_index(w, &s.query)) return conn_postpone(c, WAIT_TURN);
    rq->key.db = c->session.db;
    (void)dispatch_step(c, rq, &s.step);
    return conn_is_postponed(c) ? ADMISSION_WAIT : ADMISSION_TAKEN;
}

/* ---- The commit */

static bool take_slot(void *slot_out, const struct db_key *key)
{
    *(uint16_t *)slot_out = key->slot;
    return false;
}

static void queue_share(struct attempt *a, struct txn_place place, struct bytes holder)
{
    struct member *m = steps__member(a, place.slot);
    m->may_write = place.may_write;
    if (!topo_id_equal(m->node, place.node) || m->items.len > 0)
        steps__fail_with(a, FAILED_RETRY, BYTES_LIT(""));
    steps__queue(a, place.slot, &(struct item){.kind = ITEM_ADOPT, .argc = 1, .argv = &holder},
                 &a->messages, NULL);
}

static void queue_shares(struct attempt *a)
{
    const struct worker *w = a->worker;
    EACH_IN (const struct txn_place, place, &proxy__of(a->conn)->txn_places)
        queue_share(a, *place, BYTES_LIT(""));
    struct txn_place here = {.node = w->map->nodes[w->map_me].info.id,
                             .slot = route__home(w, BYTES_LIT("")).slot,
                             .may_write = a->draft->written != 0};
    const struct for_conn client = {.id = a->conn->id, .index = a->conn->index};
    (void)draft_each_key(a->draft, take_slot, &here.slot);
    if (a->draft->shards != 0)
        queue_share(a, here, bytes_view(&client, sizeof client));
    else
        draft_each_message(a->draft, wire__add_request, &a->messages);
}

static void run(struct attempt *a)
{
    steps__begin(a);
    if (a->conn != NULL) queue_shares(a);
    bool is_committed = steps__commit(a);
    steps__end(a);
    if (a->draft != NULL) draft_discard(a->draft);
    a->draft = NULL;
    (*(is_committed ? &across_stats.commits : &across_stats.refusals))++;
    if (a->conn == NULL) return;
    struct bytes reply = is_committed ? BYTES_LIT("+OK\r\n") : error_of(a);
    proxy_abort_txn(a->conn);
    txn_count_outcome(a->conn, reply);
    conn_answer(a->conn, a->pend, reply);
}

void across_commit_txn(struct conn *c, const struct request *rq)
{
    struct proxy_client *p = proxy__of(c);
    struct attempt *a = attempt__new(c, run);
    char error[TXN_ERROR_BYTES];
    if (a == NULL) {
        dispatch_refuse(c, rq, ACROSS_OOM_ERROR);
        return;
    }
    /* The other shares must outlive the end of the transaction here. */
    size_t places = p->txn_places.len;
    p->txn_places.len = 0;
    a->is_orderly = true; /* A refusal would be a conflict, where a wait may find none. */
    a->commits_txn = a->has_socket = a->replies_early = true;
    a->draft = arena_alloc(&a->arena, sizeof *a->draft);
    bool is_handed_over = txn_hand_over(c, a->draft, error);
    assert(is_handed_over); /* TXN COMMIT has just made the same checks. */
    p->txn_places.len = places;
    a->pend = conn_pend(c);
    conn_wait(c, WAIT_ORDER);
}
