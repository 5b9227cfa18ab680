/* node/data/replication/group/receipts.c: the receipts of forwarded writes. A receipt is an OP_TX record
 * that exists only in the replication stream, where it joins the atomic group of its write.
 *
 * A replica keeps the latest replies, and a ledger with each channel's highest serial number. The
 * ledger proves that a later request has not run. For that it must be complete, so a primary keeps
 * one too, and restates it whenever a replica connects. A shard's token guards its tables. */
#include "node/data/replication/group/receipts.h"

#include "node/data/replication/group/client.h"
#include "node/data/replication/group/primary.h"

#define RECEIPT_TAG "@receipt"
#define LEDGER_TAG "@ledger"
#define REPLY_BYTES_MAX (64u << 10)    /* A receipt leaves out a longer reply. */
#define REPLIES_BYTES_MAX (256u << 10) /* The size of one generation of a shard's replies. */
/* A channel that has not written for this long is forgotten. No connection survives holding back a
 * reply for such a time. */
#define IDLE_MS_MAX (3600u * 1000)

struct ledger { /* A hash table by channel, with linear probing. */
    struct ledger_entry {
        struct ticket last;
        uint64_t seen_ms;
    } * entries;
    uint32_t count, capacity;
};
struct reply_head { /* The reply's bytes follow. */
    struct ticket ticket;
    uint64_t len;
};
struct receipts {
    _Alignas(64) struct ledger ledger;
    struct buf replies[2]; /* The newer and the older generation. */
};

/* For each shard: what it has issued as a primary, what it has heard as a replica, and what it had
 * heard when this node was promoted. `inherited` changes only in a pause. */
static struct receipts issued[SHARDS_MAX], heard[SHARDS_MAX], inherited[SHARDS_MAX];
static struct topo_member predecessor; /* The primary whose receipts are in `inherited`. */
/* For each flow: the primary that has last restated its ledger, and copy_id() at that time. */
static struct {
    struct topo_member primary;
    uint64_t copy;
} restated[SHARDS_MAX];

/* ---- Ledgers */

/* Returns the channel's entry, or the empty one where it belongs. */
static struct ledger_entry *entry_of(const struct ledger *l, uint64_t channel)
{
    uint32_t at = (uint32_t)(channel * UINT64_C(0x9e3779b97f4a7c15) >> 32) & (l->capacity - 1);
    while (l->entries[at].last.channel != 0 && l->entries[at].last.channel != channel)
        at = (at + 1) & (l->capacity - 1);
    return &l->entries[at];
}

static bool is_kept(const struct ledger_entry *e, uint64_t now_ms)
{
    return e->last.channel != 0 && e->seen_ms + IDLE_MS_MAX > now_ms;
}

static COLD void rebuild(struct ledger *l, uint64_t now_ms)
{
    struct ledger old = *l;
    *l = (struct ledger){.capacity = 64};
    for (uint32_t i = 0; i < old.capacity; i++)
        l->count += is_kept(&old.entries[i], now_ms);
    while (l->capacity < 3 * l->count)
        l->capacity *= 2;
    l->entries = mem_zalloc(MEM_CLUSTER, l->capacity * sizeof *l->entries);
    for (uint32_t i = 0; i < old.capacity; i++)
        if (is_kept(&old.entries[i], now_ms))
            *entry_of(l, old.entries[i].last.channel) = old.entries[i];
    mem_free(MEM_CLUSTER, old.entries, old.capacity * sizeof *old.entries);
}

static void enter(struct ledger *l, struct ticket ticket)
{
    uint64_t now_ms = reactor_mono_ms(&worker_self()->shard.reactor);
    if (unlikely(2 * l->count >= l->capacity)) rebuild(l, now_ms);
    struct ledger_entry *e = entry_of(l, ticket.channel);
    l->count += e->last.channel == 0;
    if (ticket.serial >= e->last.serial) e->last = ticket;
    e->seen_ms = now_ms;
}

static void clear(struct receipts *r)
{
    mem_free(MEM_CLUSTER, r->ledger.entries, r->ledger.capacity * sizeof *r->ledger.entries);
    buf_free(&r->replies[0]);
    buf_free(&r->replies[1]);
    *r = (struct receipts){.ledger.count = 0};
}

/* ---- On a primary */

/* Appends a record that changes no slot, so no resync has to copy anything for it. */
static void append(struct flow_worker *fw, bool joins, const struct bytes *args, uint32_t argc)
{
    uint32_t flow = fw->worker->index;
    struct byte_window *backlog = &flow_primary.sources[flow].backlog;
    const struct journal_head head = {
        .opcode = OP_TX, .slot = joins ? fw->last.slot : (uint16_t)(flow * SLOT_BLOCK)};
    flow_backlog_add(backlog, &head, joins, args, argc);
    stat_set(&fw->applied[flow], backlog->end);
    fw->last.is_open = false;
    fw->moved = true;
    flow__want_output(fw);
}

void receipts_issue(struct ticket ticket, uint64_t shards, struct bytes reply)
{
    const struct worker *w = worker_self();
    struct flow_worker *fw = flow__worker((uint32_t)__builtin_ctzll(shards));
    assert_slow(worker_is_held(fw->worker));
    /* Without a transaction in their flows, a request on several shards has written nothing. Its
     * reply may rest on writes that other flows lose, so it is better sent again. */
    if (flows.leads && (shards & (shards - 1)) != 0 && reply.len > 0 &&
        fw->last.txid != (w->txids << 6 | w->index) /* The last node_txid(). */)
        return;
    enter(&issued[fw->worker->index].ledger, ticket);
    if (!flows.leads) return;
    const struct bytes args[] = {BYTES_LIT(RECEIPT_TAG), bytes_view(&ticket, sizeof ticket), reply};
    append(fw, fw->last.is_open, args, reply.len > 0 && reply.len <= REPLY_BYTES_MAX ? 3 : 2);
}

void flow__restate_ledgers(void)
{
    assert(workers_are_paused() && flows.leads);
    for (uint32_t i = 0; i < node.shards; i++) {
        const struct ledger *l = &issued[i].ledger;
        struct buf tickets = {.tag = MEM_CLUSTER};
        for (uint32_t k = 0; k < l->capacity; k++)
            if (l->entries[k].last.channel != 0)
                buf_add(&tickets, &l->entries[k].last, sizeof(struct ticket));
        append(flow__worker(i), false, (struct bytes[]){BYTES_LIT(LEDGER_TAG), buf_bytes(&tickets)},
               2);
        buf_free(&tickets);
    }
}

void receipts_await_replicas(struct conn *c)
{
    if (!flows.leads) return;
    /* A replica that acknowledges this record has left the history of any earlier primary. */
    append(flow__worker(c->worker->index), false, (struct bytes[]){BYTES_LIT(RECEIPT_TAG)}, 1);
    flow_commit_wait_output(c);
    if (flow__client(c)->level < TOPO_SYNC) flow__client(c)->level = TOPO_SYNC;
}

/* ---- On a replica */

/* Returns a number that changes whenever this replica may have missed records. */
static uint64_t copy_id(void)
{
    return flows.stream + flow_copies(&(bool){false});
}

static void keep_reply(struct receipts *r, struct ticket ticket, struct bytes reply)
{
    if (r->replies[0].len > REPLIES_BYTES_MAX) {
        struct buf oldest = r->replies[1];
        r->replies[1] = r->replies[0];
        r->replies[0] = oldest;
        r->replies[0].len = 0;
    }
    r->replies[0].tag = MEM_CLUSTER;
    buf_add(&r->replies[0], &(struct reply_head){ticket, reply.len}, sizeof(struct reply_head));
    buf_add_bytes(&r->replies[0], reply);
}

bool flow__take_receipt(uint32_t shard, uint32_t flow, struct bytes args)
{
    struct bytes tag, tickets, reply;
    struct ticket ticket = {0};
    if (!journal_record_arg(&args, &tag)) return false;
    bool is_ledger = bytes_equal(tag, BYTES_LIT(LEDGER_TAG));
    if (!is_ledger && !bytes_equal(tag, BYTES_LIT(RECEIPT_TAG))) return false;
    if (args.len == 0 || !journal_record_arg(&args, &tickets)) return true;
    for (size_t at = 0; at + sizeof ticket <= tickets.len; at += sizeof ticket) {
        memcpy(&ticket, tickets.data + at, sizeof ticket);
        if (ticket.channel != 0) enter(&heard[shard].ledger, ticket);
    }
    if (args.len > 0 && journal_record_arg(&args, &reply)) keep_reply(&heard[shard], ticket, reply);
    if (!is_ledger) return true;
    restated[flow].primary = flows.orders.primary;
    restated[flow].copy = copy_id();
    return true;
}

void flow__receipts_obey(void)
{
    assert(workers_are_paused());
    bool inherits = flows.orders.role == GROUP_PRIMARY && flows.stream != 0 && !flows.loading;
    for (uint32_t i = 0; i < flows.count; i++)
        inherits &= restated[i].copy == copy_id() &&
                    flow__same_member(restated[i].primary, restated[0].primary);
    if (!inherits && flows.orders.role != GROUP_REPLICA) return;
    predecessor = inherits ? restated[0].primary : (struct topo_member){.incarnation = 0};
    for (uint32_t i = 0; i < node.shards; i++) {
        clear(&inherited[i]);
        if (!inherits) continue;
        inherited[i] = heard[i];
        heard[i] = (struct receipts){.ledger.count = 0};
    }
    if (inherits) memset(restated, 0, sizeof restated);
}

void flow__receipts_free(uint32_t shard)
{
    clear(&issued[shard]);
    clear(&heard[shard]);
    clear(&inherited[shard]);
}

/* ---- On a promoted replica */

static bool find_reply(const struct buf *replies, struct ticket ticket, struct bytes *reply_out)
{
    struct reply_head head;
    for (size_t at = 0; at < replies->len; at += sizeof head + head.len) {
        memcpy(&head, replies->data + at, sizeof head);
        if (head.ticket.channel != ticket.channel || head.ticket.serial != ticket.serial) continue;
        *reply_out = bytes_view(replies->data + at + sizeof head, head.len);
        return head.len > 0;
    }
    return false;
}

enum receipt_finding receipts_find(struct topo_member primary, struct ticket ticket,
                                   struct bytes *reply_out)
{
    if (topo_id_is_none(primary.node) || !flow__same_member(primary, predecessor))
        return RECEIPT_UNKNOWN;
    enum receipt_finding finding = RECEIPT_NOT_RUN;
    for (const struct receipts *r = inherited; r < inherited + node.shards; r++) {
        if (r->ledger.count == 0 ||
            entry_of(&r->ledger, ticket.channel)->last.serial < ticket.serial)
            continue;
        if (find_reply(&r->replies[0], ticket, reply_out) ||
            find_reply(&r->replies[1], ticket, reply_out))
            return RECEIPT_FOUND;
        finding = RECEIPT_UNKNOWN;
    }
    return finding;
}
