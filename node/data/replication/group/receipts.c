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
#define ASYNC_REPLY_BYTES_MAX (64u << 10) /* In async mode a receipt leaves out a longer reply. */
/* A shard keeps two generations of replies. One is full at the least size, but in the sync modes it first
 * has to last for a while, or to reach one of the two limits. */
#define GENERATION_BYTES_MIN (256u << 10)
#define GENERATION_BYTES_MAX (16u << 20)
#define GENERATION_REPLIES_MAX 65536u
#define GENERATION_MS 1000u
/* A channel that has not written for this long is forgotten. No connection survives holding back a
 * reply for such a time. */
#define IDLE_MS_MAX (3600u * 1000)

struct ledger { /* A hash table by channel, with linear probing. */
    struct ledger_entry {
        struct ticket last;
        uint64_t seen_ms;
        uint64_t unknown; /* On a replica: the highest serial number whose reply it lacks. */
    } *entries;
    uint32_t count, capacity;
};
struct reply_head { /* The reply's bytes follow. */
    struct ticket ticket;
    uint64_t len;
};
struct receipts {
    _Alignas(64) struct ledger ledger;
    struct buf replies[2];          /* The newer and the older generation. */
    uint64_t newer_ms, newer_count; /* When the newer one began, and its replies. */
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

static void enter(struct ledger *l, struct ticket ticket, bool lacks_reply)
{
    uint64_t now_ms = reactor_mono_ms(&worker_self()->shard.reactor);
    if (unlikely(2 * l->count >= l->capacity)) rebuild(l, now_ms);
    struct ledger_entry *e = entry_of(l, ticket.channel);
    l->count += e->last.channel == 0;
    if (ticket.serial >= e->last.serial) e->last = ticket;
    if (lacks_reply && ticket.serial > e->unknown) e->unknown = ticket.serial;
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
static void append_as(struct flow_worker *fw, struct journal_head head, bool joins,
                      const struct bytes *args, uint32_t argc)
{
    uint32_t flow = fw->worker->index;
    struct byte_window *backlog = &flow_primary.sources[flow].backlog;
    flow_backlog_add(backlog, &head, joins, args, argc);
    stat_set(&fw->applied[flow], backlog->end);
    fw->last.is_open = false;
    fw->moved = true;
    flow__want_output(fw);
}

static void append(struct flow_worker *fw, bool joins, const struct bytes *args, uint32_t argc)
{
    uint16_t slot = joins ? fw->last.slot : (uint16_t)(fw->worker->index * SLOT_BLOCK);
    append_as(fw, (struct journal_head){.opcode = OP_TX, .slot = slot}, joins, args, argc);
}

/* A request on several shards that has written nothing has no transaction in their flows. Its reply may
 * rest on writes that one of them loses, so the receipt needs an empty transaction to go with. */
static void begin_empty_transaction(uint64_t shards)
{
    const struct journal_head mark = {.opcode = OP_TX,
                                      .slot = JOURNAL_SLOT_ALL,
                                      .txid = node_txid(worker_self()),
                                      .shards_mask = shards};
    EACH_SHARD (i, shards) {
        stat_bump(&flow__worker(i)->tx_records, 1);
        append_as(flow__worker(i), mark, false, NULL, 0);
    }
}

void receipts_issue(struct ticket ticket, uint64_t shards, struct bytes reply)
{
    const struct worker *w = worker_self();
    struct flow_worker *fw = flow__worker((uint32_t)__builtin_ctzll(shards));
    bool is_async = flows.orders.mode == TOPO_ASYNC, joins = fw->last.is_open;
    assert_slow(worker_is_held(fw->worker));
    if (flows.leads && (shards & (shards - 1)) != 0 && reply.len > 0 &&
        fw->last.txid != (w->txids << 6 | w->index) /* The last node_txid(). */) {
        if (is_async) return; /* It is sent again. */
        begin_empty_transaction(shards);
        fw->last.slot = (uint16_t)(fw->worker->index * SLOT_BLOCK);
        joins = true;
    }
    enter(&issued[fw->worker->index].ledger, ticket, false);
    if (!flows.leads) return;
    const struct bytes args[] = {BYTES_LIT(RECEIPT_TAG), bytes_view(&ticket, sizeof ticket), reply};
    append(fw, joins, args,
           reply.len > 0 && (!is_async || reply.len <= ASYNC_REPLY_BYTES_MAX) ? 3 : 2);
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

static void begin_generation(struct receipts *r, uint64_t now_ms)
{
    struct buf oldest = r->replies[1];
    struct reply_head head;
    for (size_t at = 0; at < oldest.len; at += sizeof head + head.len) {
        memcpy(&head, oldest.data + at, sizeof head);
        enter(&r->ledger, head.ticket, true);
    }
    if (oldest.cap > 2 * GENERATION_BYTES_MIN) buf_free(&oldest);
    r->replies[1] = r->replies[0];
    r->replies[0] = oldest;
    r->replies[0].len = 0;
    r->newer_ms = now_ms;
    r->newer_count = 0;
}

static void keep_reply(struct receipts *r, struct ticket ticket, struct bytes reply)
{
    uint64_t now_ms = reactor_mono_ms(&worker_self()->shard.reactor);
    bool is_young = flows.orders.mode != TOPO_ASYNC && now_ms < r->newer_ms + GENERATION_MS &&
                    r->newer_count++ < GENERATION_REPLIES_MAX;
    if (r->replies[0].len > (is_young ? GENERATION_BYTES_MAX : GENERATION_BYTES_MIN))
        begin_generation(r, now_ms);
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
        if (ticket.channel != 0) enter(&heard[shard].ledger, ticket, args.len == 0);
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
        if (finding != RECEIPT_UNKNOWN)
            finding = entry_of(&r->ledger, ticket.channel)->unknown >= ticket.serial
                          ? RECEIPT_UNKNOWN
                          : RECEIPT_OVERTAKEN;
    }
    return finding;
}
