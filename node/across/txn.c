/* node/across/txn.c: commits a TXN that has shares on several nodes, on a fiber of the client's
 * worker. Each share becomes a part, which claims its keys only now and is validated as any TXN is.
 * There is one attempt, because only the client can run the transaction again. */
#include "node/txn/txn.h"

#include "node/across/across_priv.h"

#define CONFLICT_ERROR                                                                             \
    "-TXNCONFLICT a key of this transaction has changed, or a node of its keys cannot commit "     \
    "now. "                                                                                        \
    "Nothing was committed: retry the transaction\r\n"

static bool take_slot(void *slot_out, const struct db_key *key)
{
    *(uint16_t *)slot_out = key->slot;
    return false;
}

static void queue_share(struct attempt *a, struct txn_place place, struct bytes holder)
{
    const struct member *m = steps__member(a, place.slot);
    if (!topo_id_equal(m->node, place.node) || m->items.len > 0)
        steps__fail_with(a, FAILED_RETRY, BYTES_LIT(""));
    steps__queue(a, place.slot, &(struct item){.kind = ITEM_ADOPT, .argc = 1, .argv = &holder},
                 &a->messages, NULL);
}

static void queue_shares(struct attempt *a)
{
    const struct worker *w = a->worker;
    const struct txn_place *places = (const void *)proxy__of(a->conn)->txn_places.data;
    for (size_t i = 0; i < proxy__of(a->conn)->txn_places.len / sizeof *places; i++)
        queue_share(a, places[i], BYTES_LIT(""));
    struct txn_place here = {.node = w->map->nodes[w->map_me].info.id, .slot = route__home(w).slot};
    const struct for_conn client = {.id = a->conn->id, .index = a->conn->index};
    (void)draft_each_key(a->draft, take_slot, &here.slot);
    if (a->draft->shards != 0) queue_share(a, here, bytes_view(&client, sizeof client));
}

static void run(struct attempt *a)
{
    steps__begin(a);
    if (a->conn != NULL) queue_shares(a);
    bool is_committed = steps__commit(a);
    if (is_committed) scripts__publish(a);
    steps__end(a);
    if (a->draft != NULL) draft_discard(a->draft);
    a->draft = NULL;
    (*(is_committed ? &across_stats.commits : &across_stats.refusals))++;
    if (a->conn == NULL) return;
    struct bytes reply = is_committed                 ? BYTES_LIT("+OK\r\n")
                         : a->failure == FAILED_FINAL ? buf_bytes(&a->error)
                                                      : BYTES_LIT(CONFLICT_ERROR);
    proxy_abort_txn(a->conn);
    txn_count_outcome(a->worker, reply);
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
    a->draft = arena_alloc(&a->arena, sizeof *a->draft);
    bool is_handed_over = txn_hand_over(c, a->draft, error);
    assert(is_handed_over); /* TXN COMMIT has just made the same checks. */
    p->txn_places.len = places;
    a->job_flags = JOB_SCRIPT; /* Each share checks the user's rights again. */
    a->pend = conn_pend(c);
    conn_wait(c, WAIT_ORDER);
}
