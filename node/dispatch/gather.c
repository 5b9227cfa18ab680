/* Optimistic multi-shard reads ("gathers"): MGET, EXISTS, TOUCH, and pipelined single-key reads
 * such as GET ("glances"). The connection's worker coordinates. Each other shard runs its part
 * on arrival, without locks, and the coordinator runs its own part last. The result is a
 * consistent snapshot if:
 *
 * - No key has changed or been write-locked since its part ran (shard/exec/stamps.h).
 * - No part met a write lock, or an earlier command of its connection that waits for locks.
 * - No key expires between the time of its part and the latest time of all parts.
 *
 * The snapshot is that of the moment when the stamps are checked. If validation fails, the read
 * is retried as a transaction (multishard.c), which always gets through. A connection's reads
 * finish in order: those after a retried one are validated once it is done, so none shows older
 * data.
 *
 * Consecutive MGETs or GETs of a connection travel as one request with all their keys. Each
 * command is still validated by its own keys, and retried alone.
 *
 *   request   struct msg_request, the keys' hashes, slots (padded to 8), lengths and bytes
 *   answer    struct gather_answer, then the part's reply */
#include "node/dispatch/admit.h"
#include "node/dispatch/multishard_priv.h"

struct gather_answer {
    uint64_t since; /* The result of stamps_begin(). */
    int64_t now_ms; /* The time at which the part ran. */
    /* The earliest expiry among the part's live keys, or INT64_MAX. */
    int64_t alive_till_ms;
    /* Bit i % 64 is set if key i was refused. UINT64_MAX means that the part did not run. */
    uint64_t refused;
};
struct gather_part {
    /* The part's keys are `count` entries of gather.hashes, from `first` on. */
    uint32_t shard, first, count;
    uint32_t done, now; /* The part's keys in finished calls, and in the calls being validated. */
    size_t wire_at;     /* Offset in `wire` after the elements of the finished calls. */
    struct gather_answer answer;
    /* `wire` points into the mailbox's ring, and is valid only until the ring is released. */
    bool in_ring;
    struct bytes wire; /* The part's reply, without the struct gather_answer. */
    uint8_t *block;    /* The heap block that holds `wire`, if it is not in the ring. */
    size_t block_bytes;
};
struct gather_call { /* One command of the connection. */
    uint32_t pend, elements;
};
struct gather { /* One allocation: this struct, its parts, and then the arrays that it points to. */
    struct gather *next;
    const struct cmd_spec *spec;
    const struct bytes *argv;
    uint64_t *hashes; /* The keys' hashes, grouped by shard. */
    struct gather_call *call;
    uint32_t *element; /* For each entry of `hashes`, its index among the keys. */
    uint16_t *slots;   /* In the order of `hashes`. The arguments' bytes follow. */
    uint8_t *shard_of; /* The shard of each key, in argument order. */
    size_t bytes;
    /* `left` counts the parts that have not answered. */
    uint32_t elements, wire_bytes, parts, left;
    uint32_t calls, calls_done, elements_done;
    uint8_t proto, db;
    uint8_t access;          /* Bits of enum exec_access. */
    bool loaded;             /* The keys of our own part are prefetched. */
    bool one_by_one;         /* Validating the calls together failed, so each is validated alone. */
    struct gather_part *own; /* This shard's part, or NULL. */
    struct gather_part part[];
};

/* With more keys in flight, gather__has_key() assumes a match instead of searching. */
#define OPEN_KEYS_MAX 1024u
/* Limits the keys of calls that travel together, so that no part takes long. */
#define WRITE_BATCH_KEYS_MAX 256u
/* Single-key replies are usually small but unbounded. This limits their bytes per message and
 * per step. */
#define GLANCES_BYTES_MAX (256u << 10)

static bool fits(size_t wire_bytes, size_t argc)
{
    return wire_bytes + argc * 16 <= REQUEST_INLINE_MAX;
}

/* True for single-key reads whose replies are usually small: GET, TTL, LLEN, … */
static bool is_glance(const struct cmd_spec *spec)
{
    return spec->spread == SPREAD_KEY && spec->arity == 2 && (spec->flags & CMD_FAST);
}

bool gather__may(const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    return (spec->flags & CMD_READONLY) && spec->keys.first == 1 && spec->keys.step == 1 &&
           (spec->spread == SPREAD_GATHER || spec->spread == SPREAD_SUM || is_glance(spec)) &&
           fits(rq->wire_bytes, rq->argc);
}

static size_t padded(size_t bytes)
{
    return (bytes + 7) & ~(size_t)7;
}

/* ---- Starting a read, on the coordinator */

/* Counts q and the requests directly after it in the batch that can travel with it. */
static uint32_t count_together(const struct worker *w, const struct conn *c, const struct queued *q)
{
    assert_slow(q >= w->batch && q < w->batch + w->batch_count && q->conn == c);
    const struct queued *end = w->batch + w->batch_count;
    size_t argc = q->rq.argc, wire_bytes = q->rq.wire_bytes;
    uint32_t most = multishard__room(c), calls = 1;
    if (q->rq.spec->spread == SPREAD_SUM || !backpressure__takes_parts(w) ||
        (c->flags & CONN_INSPECTED))
        return 1;
    for (const struct queued *n = q + 1; n < end && n->conn == c && calls < most; n++) {
        if (n->rq.spec != q->rq.spec || !admit__is_free(w, c, &n->rq)) break;
        argc += n->rq.argc - 1;
        wire_bytes += n->rq.wire_bytes;
        if (argc > WRITE_BATCH_KEYS_MAX || !fits(wire_bytes, argc)) break;
        calls++;
    }
    return calls;
}

static struct request joined(struct worker *w, const struct queued *q, uint32_t calls)
{
    struct request all = q->rq;
    for (uint32_t i = 1; i < calls; i++) {
        all.argc += q[i].rq.argc - 1;
        all.wire_bytes += q[i].rq.wire_bytes;
    }
    struct bytes *argv = arena_alloc(&w->args, all.argc * sizeof *argv), *to = argv;
    *to++ = q->rq.argv[0];
    for (uint32_t i = 0; i < calls; i++) {
        memcpy(to, q[i].rq.argv + 1, (q[i].rq.argc - 1) * sizeof *to);
        to += q[i].rq.argc - 1;
    }
    assert_slow(to == argv + all.argc);
    all.argv = argv;
    return all;
}

/* If the arguments are all in the input buffer, as they usually are, returns the span from the
 * first to the end of the last. Otherwise returns 0. */
static size_t piece_bytes(const struct conn *c, const struct request *rq)
{
    uintptr_t in = (uintptr_t)conn_input(c).data;
    size_t len = conn_input(c).len;
    uintptr_t begin = (uintptr_t)rq->argv[0].data;
    const struct bytes *last = &rq->argv[rq->argc - 1];
    size_t bytes = (uintptr_t)last->data + last->len - begin;
    bool together = begin - in <= len && bytes <= len - (begin - in);
    for (uint32_t i = 0; i < rq->argc; i++)
        together &= (uintptr_t)rq->argv[i].data - begin + rq->argv[i].len <= bytes;
    return together ? bytes : 0;
}

static void keep_args(struct bytes *argv, uint8_t *to, const struct request *rq, size_t piece)
{
    if (likely(piece > 0)) memcpy(to, rq->argv[0].data, piece);
    for (uint32_t i = 0; i < rq->argc; i++) {
        struct bytes from = rq->argv[i];
        if (likely(piece > 0)) {
            argv[i] = bytes_view(to + (from.data - rq->argv[0].data), from.len);
            continue;
        }
        if (from.len > 0) memcpy(to, from.data, from.len);
        argv[i] = bytes_view(to, from.len);
        to += from.len;
    }
}

static struct gather *gather_new(const struct conn *c, const struct request *rq,
                                 const struct deal *d, uint32_t calls)
{
    assert_slow(d->elements == rq->argc - 1 && calls <= d->elements);
    const struct worker *w = c->worker;
    size_t piece = piece_bytes(c, rq), data = piece, parts = d->used * sizeof(struct gather_part);
    for (uint32_t i = 0; i < rq->argc && piece == 0; i++)
        data += rq->argv[i].len;
    size_t views = rq->argc * sizeof(struct bytes), hashes = d->elements * sizeof(uint64_t),
           slots = d->elements * sizeof(uint16_t), ends = calls * sizeof(struct gather_call),
           order = d->elements * sizeof(uint32_t);
    size_t bytes =
        sizeof(struct gather) + parts + views + hashes + ends + order + slots + data + d->elements;
    struct gather *k = mem_alloc(MEM_REPLY, bytes);
    uint8_t *at = (uint8_t *)&k->part[d->used];
    struct bytes *argv = (struct bytes *)(void *)at;
    *k = (struct gather){.spec = rq->spec,
                         .argv = argv,
                         .hashes = (uint64_t *)(void *)(at + views),
                         .call = (struct gather_call *)(void *)(at + views + hashes),
                         .element = (uint32_t *)(void *)(at + views + hashes + ends),
                         .slots = (uint16_t *)(void *)(at + views + hashes + ends + order),
                         .shard_of = at + views + hashes + ends + order + slots + data,
                         .bytes = bytes,
                         .elements = d->elements,
                         .calls = calls,
                         .wire_bytes = rq->wire_bytes};
    keep_args(argv, at + views + hashes + ends + order + slots, rq, piece);
    memcpy(k->shard_of, d->shard_of, d->elements);
    uint32_t first = 0;
    for (uint32_t s = 0; s < w->shard.count; s++) {
        if (d->keys[s] == 0) continue;
        struct gather_part *p = &k->part[k->parts++];
        *p = (struct gather_part){.shard = s, .first = first};
        first += d->keys[s];
        if (s == w->index) k->own = p;
    }
    assert_slow(first == k->elements && k->parts == d->used);
    return k;
}

static struct bytes key_of(const struct gather *k, uint32_t at)
{
    assert_slow(at < k->elements && k->element[at] < k->elements);
    return k->argv[1 + k->element[at]];
}

/* Returns that shard's part, which must exist. */
static struct gather_part *part_of(struct gather *k, uint32_t shard)
{
    struct gather_part *p = k->part;
    while (p->shard != shard)
        p++;
    assert_slow(p < k->part + k->parts);
    return p;
}

static void fill_keys(struct gather *k, const struct deal *d)
{
    struct gather_part *by_shard[SHARDS_MAX] UNINITIALIZED;
    for (uint32_t i = 0; i < k->parts; i++)
        by_shard[k->part[i].shard] = &k->part[i];
    for (uint32_t e = 0; e < k->elements; e++) {
        struct gather_part *p = by_shard[k->shard_of[e]];
        uint32_t at = p->first + p->count++;
        k->hashes[at] = d->hash_of != NULL ? d->hash_of[e] : hash_bytes(k->argv[1 + e]);
        k->element[at] = e;
        k->slots[at] = d->slot_of[e];
    }
}

static void send(struct conn *c, const struct gather *k, const struct gather_part *p)
{
    assert_slow(p->count > 0 && backpressure__has(c->worker, p->shard));
    struct worker *w = c->worker;
    struct peer *peer = &w->peers[p->shard];
    size_t hashes = p->count * sizeof *k->hashes, slots = p->count * sizeof *k->slots;
    size_t bytes =
        sizeof(struct msg_request) + hashes + padded(slots) + p->count * sizeof(uint32_t);
    for (uint32_t i = 0; i < p->count; i++)
        bytes += key_of(k, p->first + i).len;
    struct msg_request *m = mailbox_reserve(peer->requests_out, bytes);
    assert(m != NULL); /* The caller has checked for space, and gather__may() for the size. */
    *m = (struct msg_request){.kind = MSG_GATHER,
                              .db = k->db,
                              .proto = k->proto,
                              .access = k->access,
                              .argc = p->count,
                              .conn_index = c->index,
                              .conn_id = c->id,
                              .user = c->session.user,
                              .pend = k->call[0].pend,
                              .wire_bytes = k->wire_bytes,
                              .spec = k->spec,
                              .round = c->round};
    uint8_t *to = (uint8_t *)(m + 1);
    memcpy(to, k->hashes + p->first, hashes);
    memcpy(to + hashes, k->slots + p->first, slots);
    uint32_t *lengths = (uint32_t *)(void *)(to + hashes + padded(slots));
    uint8_t *data = (uint8_t *)(lengths + p->count);
    for (uint32_t i = 0; i < p->count; i++) {
        struct bytes key = key_of(k, p->first + i);
        *lengths++ = (uint32_t)key.len;
        if (key.len > 0) memcpy(data, key.data, key.len);
        data += key.len;
    }
    message__push(w, peer, bytes);
    peer->outstanding++;
    w->outstanding++;
    c->due++;
}

static void open_places(struct conn *c, struct gather *k, const struct queued *q)
{
    for (uint32_t i = 0; i < k->calls; i++)
        k->call[i] =
            (struct gather_call){.pend = conn_pend(c, 1, NULL), .elements = q[i].rq.argc - 1};
    conn_pend_at(c, k->call[0].pend)->gather = k;
}

static void start(struct worker *w, struct conn *c, struct queued *q, uint32_t calls,
                  const struct request *all, const struct deal *d)
{
    assert_slow(*c->gathers_tail == NULL && (c->gathers == NULL) == (c->gathers_count == 0));
    struct gather *k = gather_new(c, all, d, calls);
    k->db = c->session.db;
    k->proto = c->session.proto;
    k->access = c->session.access;
    fill_keys(k, d);
    stat_bump(&w->txn.gathers, calls);
    *c->gathers_tail = k;
    c->gathers_tail = &k->next;
    c->gathers_count += calls;
    c->txns += calls;
    w->txn.bytes += k->bytes;
    open_places(c, k, q);
    if (calls > 1) dispatch__take_along(c, q, calls);
    for (uint32_t i = 0; i < k->parts; i++) {
        if (k->part[i].shard == w->index) continue;
        k->left++;
        send(c, k, &k->part[i]);
    }
    assert_slow(k->left > 0 || c->gathers != k);
}

void gather__start(struct worker *w, struct conn *c, struct request *rq, const struct deal *d,
                   bool together)
{
    assert_slow(gather__may(rq));
    struct queued *q = container_of(rq, struct queued, rq);
    uint32_t calls = together ? count_together(w, c, q) : 1;
    if (calls == 1) {
        start(w, c, q, 1, rq, d);
        return;
    }
    struct request all = joined(w, q, calls);
    struct deal all_d UNINITIALIZED;
    split__count(w, &all, &all_d);
    start(w, c, q, calls, &all, &all_d);
}

/* Distributes single-key reads by shard. The parser has already hashed their keys. */
static void distribute_glances(struct worker *w, const struct queued *q, uint32_t calls,
                               struct deal *d)
{
    d->elements = calls;
    d->shard_of = arena_alloc(&w->args, calls);
    d->slot_of = arena_alloc(&w->args, calls * sizeof *d->slot_of);
    d->hash_of = arena_alloc(&w->args, calls * sizeof *d->hash_of);
    d->used = 0;
    memset(d->keys, 0, w->shard.count * sizeof *d->keys);
    for (uint32_t i = 0; i < calls; i++) {
        const struct db_key *key = &q[i].rq.key;
        uint32_t s = slot_shard(key->slot, w->shard.count);
        d->slot_of[i] = key->slot;
        d->hash_of[i] = key->hash;
        d->shard_of[i] = (uint8_t)s;
        d->used += d->keys[s]++ == 0;
    }
}

bool gather__glance(struct worker *w, struct conn *c, struct request *rq)
{
    assert_slow(gather__may(rq));
    struct queued *q = container_of(rq, struct queued, rq);
    struct deal d UNINITIALIZED;
    uint32_t calls = count_together(w, c, q);
    if (calls == 1 && c->gathers_count == 0) return false;
    if (multishard__is_full(w, c)) {
        dispatch__stall(w, c, CONN_WAIT_ORDER);
        return true;
    }
    distribute_glances(w, q, calls, &d);
    if (backpressure__must_wait_for_parts(w, c, d.keys)) return true;
    struct request all = calls > 1 ? joined(w, q, calls) : *rq;
    start(w, c, q, calls, &all, &d);
    return true;
}

bool gather__has_key(const struct conn *c, uint64_t hash)
{
    uint32_t seen = 0;
    for (const struct gather *k = c->gathers; k != NULL; k = k->next) {
        seen += k->elements;
        if (seen > OPEN_KEYS_MAX) return true;
        for (uint32_t i = 0; i < k->elements; i++)
            if (k->hashes[i] == hash) return true;
    }
    return false;
}

/* ---- Running one shard's part of a read, on that shard */

void gather__take(struct worker *w, uint32_t from, const struct msg_request *m)
{
    assert_slow(w->batch_count < BATCH_MAX && m->argc > 0);
    struct queued *q = &w->batch[w->batch_count++];
    const uint64_t *hashes = (const uint64_t *)(const void *)(m + 1);
    const uint16_t *slots = (const uint16_t *)(const void *)(hashes + m->argc);
    assert_slow(slot_shard(slots[0], node.shards) == w->index);
    *q = (struct queued){
        .conn_id = m->conn_id,
        .conn_index = m->conn_index,
        .user = m->user,
        .pend = m->pend,
        .from = from,
        .round = m->round,
        .proto = m->proto,
        .known = {.hashes = hashes, .slots = slots},
        .rq = {.spec = m->spec,
               .argc = m->argc + 1,
               .wire_bytes = m->wire_bytes,
               .access = m->access},
    };
    struct bytes *argv = arena_alloc(&w->args, (m->argc + 1) * sizeof *argv);
    argv[0] = bytes_of(m->spec->name);
    message__read_args((const uint8_t *)slots + padded(m->argc * sizeof *slots), argv + 1, m->argc);
    q->rq.argv = argv;
    q->rq.key = (struct db_key){.name = argv[1], .hash = hashes[0], .slot = slots[0], .db = m->db};
}

static uint32_t add_keys(struct db_key *keys, uint32_t n, const struct exec_known *known,
                         uint32_t count, uint8_t db)
{
    assert_slow(n + count <= EXEC_KEYS_AHEAD);
    for (uint32_t i = 0; i < count; i++)
        keys[n++] = (struct db_key){.hash = known->hashes[i], .slot = known->slots[i], .db = db};
    return n;
}

/* Prefetches the keys of q and of the following parts in the batch, up to EXEC_KEYS_AHEAD. */
static void load_batch(struct worker *w, struct queued *q)
{
    struct db_key keys[EXEC_KEYS_AHEAD];
    uint32_t n = 0;
    for (struct queued *end = w->batch + w->batch_count; q < end && n < EXEC_KEYS_AHEAD; q++) {
        if (q->conn != NULL || q->known.hashes == NULL) continue;
        if (n + q->rq.argc - 1 > EXEC_KEYS_AHEAD) break;
        n = add_keys(keys, n, &q->known, q->rq.argc - 1, q->rq.key.db);
        q->known.loaded = true;
    }
    exec_load(w->shard.ks, keys, n, false);
}

static bool must_wait(const struct worker *w, const struct queued *q, uint32_t first,
                      uint32_t count)
{
    assert_slow(first + count < q->rq.argc);
    struct wait wait = {.mode = SCHED_READ,
                        .hashes = q->known.hashes + first,
                        .count = count,
                        .conn_id = q->conn_id};
    return wait__must(w, &wait);
}

/* Returns the mask of the locked keys, so that only the calls that use them are retried. */
static COLD uint64_t refused_keys(const struct worker *w, const struct queued *q)
{
    uint64_t refused = 0;
    if (must_wait(w, q, 0, 0)) return UINT64_MAX;
    for (uint32_t i = 0; i + 1 < q->rq.argc; i++)
        if (must_wait(w, q, i, 1)) refused |= UINT64_C(1) << i % 64;
    return refused;
}

static uint64_t must_refuse(const struct worker *w, const struct queued *q)
{
    if (unlikely(w->peers[q->from].over > 0) &&
        answer__gives_back(w, q->from, q->conn_index, q->conn_id, q->round))
        return UINT64_MAX;
    if (likely(sched_is_empty(&w->shard.sched)) || planted(COLLECT_BLIND)) return 0;
    return must_wait(w, q, 0, q->rq.argc - 1) ? refused_keys(w, q) : 0;
}

/* Returns the earliest expiry among the keys that are still live. An expired key stays absent,
 * so it does not matter. */
static int64_t alive_till(const struct keyspace *ks, const struct queued *q, int64_t now_ms)
{
    int64_t till_ms = INT64_MAX;
    if (likely(db_count_expires(ks, q->rq.key.db) == 0)) return till_ms;
    for (uint32_t i = 0; i + 1 < q->rq.argc; i++) {
        struct db_key key = {.name = q->rq.argv[1 + i],
                             .hash = q->known.hashes[i],
                             .slot = q->known.slots[i],
                             .db = q->rq.key.db};
        const struct record *r = db_peek(ks, &key);
        if (r == NULL || !(r->flags & RECORD_EXPIRES)) continue;
        int64_t expire_ms = record_expire_ms(r);
        if (expire_ms > now_ms && expire_ms < till_ms) till_ms = expire_ms;
    }
    return till_ms;
}

/* Prefetches up to EXEC_KEYS_AHEAD keys, starting at `from`. */
static void load_some(struct keyspace *ks, const struct exec_known *known, uint32_t from,
                      uint32_t count, uint8_t db)
{
    assert_slow(from < count);
    struct db_key keys[EXEC_KEYS_AHEAD];
    struct exec_known next = {.hashes = known->hashes + from, .slots = known->slots + from};
    uint32_t left = count - from;
    uint32_t n = add_keys(keys, 0, &next, left < EXEC_KEYS_AHEAD ? left : EXEC_KEYS_AHEAD, db);
    exec_load(ks, keys, n, false);
}

/* Runs one of the single-key reads that were combined into the request `all`. */
static void run_glance(struct shard *shard, const struct request *all, struct db_key key,
                       int64_t now_ms, struct reply *reply)
{
    struct bytes argv[] = {all->argv[0], key.name};
    struct request rq = *all;
    rq.argv = argv;
    rq.argc = 2;
    rq.key = key;
    shard_run_admitted(shard, &rq, now_ms, reply, true);
}

/* Runs the single-key reads. One that is refused, or beyond the size limit, gets a null that the
 * client never sees. */
static uint64_t serve_glances(struct shard *shard, const struct queued *q, uint64_t refused,
                              struct reply *reply)
{
    uint64_t commit_lsn = 0;
    uint32_t count = q->rq.argc - 1;
    for (uint32_t i = 0; i < count; i++) {
        if (unlikely(reply->out->len > GLANCES_BYTES_MAX) || unlikely(refused >> i % 64 & 1)) {
            refused |= UINT64_C(1) << i % 64;
            reply_null(reply);
            continue;
        }
        if (i % EXEC_KEYS_AHEAD == 0 && !q->known.loaded)
            load_some(shard->ks, &q->known, i, count, q->rq.key.db);
        struct db_key key = {.name = q->rq.argv[1 + i],
                             .hash = q->known.hashes[i],
                             .slot = q->known.slots[i],
                             .db = q->rq.key.db};
        run_glance(shard, &q->rq, key, shard->run.now_ms, reply);
        if (shard->commit_lsn > commit_lsn) commit_lsn = shard->commit_lsn;
    }
    shard->commit_lsn = commit_lsn;
    return refused;
}

static uint64_t serve_keys(struct shard *shard, const struct queued *q, uint64_t refused,
                           struct reply *reply)
{
    if (q->rq.spec->spread == SPREAD_KEY) return serve_glances(shard, q, refused, reply);
    shard->run.known = &q->known;
    shard_run_part(shard, &q->rq, reply);
    shard->run.known = NULL;
    return refused;
}

void gather__serve(struct worker *w, struct queued *q)
{
    assert_slow(worker_is_self(w) && w->part_reply.len == 0);
    struct shard *shard = &w->shard;
    struct buf *out = &w->part_reply;
    struct gather_answer answer = {.refused = must_refuse(w, q)};
    buf_add(out, &answer, sizeof answer);
    shard->commit_lsn = 0;
    if (likely(answer.refused != UINT64_MAX)) {
        struct reply reply = {.out = out, .proto = q->proto};
        if (!q->known.loaded) load_batch(w, q);
        answer.now_ms = shard->run.now_ms;
        worker_runs_for(w, asker_of(q));
        answer.refused = serve_keys(shard, q, answer.refused, &reply);
        worker_runs_for_nobody(w);
        /* Call stamps_begin() after the read, so that keys which the read itself expired do not
         * count as changed. */
        answer.since = stamps_begin(shard->stamps);
        answer.alive_till_ms = alive_till(shard->ks, q, answer.now_ms);
        memcpy(out->data, &answer, sizeof answer);
    }
    answer__send(w, q, out);
}

struct bytes gather__failed(struct bytes error)
{
    static _Thread_local uint8_t wire[sizeof(struct gather_answer) + 128];
    struct gather_answer answer = {.since = UINT64_MAX, .alive_till_ms = INT64_MAX};
    assert(error.len <= sizeof wire - sizeof answer);
    memcpy(wire, &answer, sizeof answer);
    memcpy(wire + sizeof answer, error.data, error.len);
    return bytes_view(wire, sizeof answer + error.len);
}

/* ---- validating and replying, on the coordinator */

static void drop(struct worker *w, struct gather *k)
{
    assert_slow(w->txn.bytes >= k->bytes);
    w->txn.bytes -= k->bytes;
    for (uint32_t i = 0; i < k->parts; i++)
        mem_free(MEM_REPLY, k->part[i].block, k->part[i].block_bytes);
    mem_free(MEM_REPLY, k, k->bytes);
}

static struct gather *pop(struct conn *c)
{
    struct gather *k = c->gathers;
    c->gathers = k->next;
    if (c->gathers == NULL) c->gathers_tail = &c->gathers;
    return k;
}

static void count_ended(struct conn *c, uint32_t calls)
{
    assert_slow(calls <= c->gathers_count && c->gathers_count <= c->txns);
    c->gathers_count -= calls;
    c->txns -= calls;
}

void gather__drop_all(struct conn *c)
{
    while (c->gathers != NULL) {
        struct gather *k = pop(c);
        count_ended(c, k->calls - k->calls_done);
        drop(c->worker, k);
    }
    assert(c->gathers_count == 0);
}

static struct stamps *stamps_of(const struct worker *w, const struct gather_part *p)
{
    assert_slow(p->shard != w->index);
    return w->peers[p->shard].worker->shard.stamps;
}

/* Returns the part's hashes and slots for the calls being validated. */
static struct exec_known known_of(const struct gather *k, const struct gather_part *p)
{
    assert_slow(p->done <= p->count);
    uint32_t at = p->first + p->done;
    return (struct exec_known){
        .hashes = k->hashes + at, .slots = k->slots + at, .loaded = k->loaded};
}

static uint32_t elements_of(const struct gather *k, uint32_t calls)
{
    assert_slow(k->calls_done + calls <= k->calls);
    uint32_t elements = 0;
    for (uint32_t i = 0; i < calls; i++)
        elements += k->call[k->calls_done + i].elements;
    return elements;
}

/* Selects the next `calls` calls for validation. */
static void look_at(struct gather *k, uint32_t calls)
{
    assert_slow(calls > 0 && k->left == 0);
    if (calls == k->calls - k->calls_done) {
        for (uint32_t i = 0; i < k->parts; i++)
            k->part[i].now = k->part[i].count - k->part[i].done;
        return;
    }
    for (uint32_t i = 0; i < k->parts; i++)
        k->part[i].now = 0;
    uint32_t end = k->elements_done + elements_of(k, calls);
    for (uint32_t e = k->elements_done; e < end; e++)
        part_of(k, k->shard_of[e])->now++;
}

static void leave_behind(struct conn *c, struct gather *k, uint32_t calls)
{
    assert_slow(c->gathers == k);
    k->elements_done += elements_of(k, calls);
    k->calls_done += calls;
    for (uint32_t i = 0; i < k->parts; i++)
        k->part[i].done += k->part[i].now;
    assert_slow((k->calls_done == k->calls) == (k->elements_done == k->elements));
    count_ended(c, calls);
    if (k->calls_done == k->calls) (void)pop(c);
}

/* True if no lock conflicts with this shard's own part. */
static bool is_free_here(struct worker *w, const struct conn *c, const struct gather *k)
{
    if (k->own == NULL || likely(sched_is_empty(&w->shard.sched)) || planted(COLLECT_BLIND))
        return true;
    struct wait wait = {.mode = SCHED_READ,
                        .hashes = known_of(k, k->own).hashes,
                        .count = k->own->now,
                        .conn_id = c->id};
    return !wait__must(w, &wait);
}

/* True if the part refused a key of the calls being validated. */
static bool is_refused(const struct gather_part *p)
{
    uint32_t from = p->done % 64;
    if (likely(p->answer.refused == 0)) return false;
    if (p->now + from >= 64) return true; /* The bits wrap around here, so assume the worst. */
    return (p->answer.refused >> from & ((UINT64_C(1) << p->now) - 1)) != 0;
}

/* True if what the parts have read for the selected calls is still current. *now_ms_out gets the
 * snapshot's time. */
static bool still_holds(struct worker *w, const struct conn *c, struct gather *k,
                        int64_t *now_ms_out)
{
    assert_slow(!c->redoing && k->left == 0);
    int64_t now_ms = w->shard.run.now_ms;
    if (unlikely(!is_free_here(w, c, k))) return false;
    for (uint32_t i = 0; i < k->parts; i++)
        if (k->part[i].answer.now_ms > now_ms) now_ms = k->part[i].answer.now_ms;
    for (uint32_t i = 0; i < k->parts; i++) {
        const struct gather_part *p = &k->part[i];
        if (p == k->own || p->now == 0) continue;
        if (unlikely(is_refused(p)) || unlikely(p->answer.alive_till_ms <= now_ms) ||
            unlikely(
                stamps_changed(stamps_of(w, p), p->answer.since, known_of(k, p).hashes, p->now)))
            return false;
    }
    *now_ms_out = now_ms;
    return true;
}

static void load_stamps(const struct worker *w, const struct gather *k)
{
    for (uint32_t i = 0; i < k->parts; i++)
        if (&k->part[i] != k->own)
            stamps_load(stamps_of(w, &k->part[i]), k->hashes + k->part[i].first, k->part[i].count);
}

/* Prefetches the version stamps and local keys of k and of the following reads that are ready,
 * up to EXEC_KEYS_AHEAD keys. */
static void load_ready(struct worker *w, struct gather *k)
{
    struct db_key keys[EXEC_KEYS_AHEAD];
    uint32_t n = 0;
    for (; k != NULL && k->left == 0; k = k->next) {
        uint32_t own = k->own != NULL ? k->own->count : 0;
        load_stamps(w, k);
        /* The remaining keys are prefetched when they are read. */
        if (n + own > EXEC_KEYS_AHEAD) break;
        if (own > 0) {
            struct exec_known known = known_of(k, k->own);
            n = add_keys(keys, n, &known, own, k->db);
        }
        k->loaded = true;
    }
    exec_load(w->shard.ks, keys, n, false);
}

static void count_calls(struct shard *shard, const struct cmd_spec *spec, uint32_t calls,
                        uint64_t ticks)
{
    assert_slow(calls > 0);
    uint64_t ns = clock_ticks_to_ns(ticks) / calls;
    stat_bump(&shard->stats.commands, calls);
    for (uint32_t i = 0; i < calls; i++)
        shard_count_call(&shard->cmd_stats[spec->id], 0, ns);
}

/* Runs this shard's part of the selected calls as one command. */
static struct bytes run_own(struct worker *w, struct conn *c, const struct gather *k,
                            int64_t now_ms)
{
    assert_slow(k->own->done + k->own->now <= k->own->count && w->part_reply.len == 0);
    struct shard *shard = &w->shard;
    struct arena_mark mark = arena_mark(&w->args);
    struct bytes *argv = arena_alloc(&w->args, (k->own->now + 1) * sizeof *argv);
    argv[0] = k->argv[0];
    for (uint32_t i = 0; i < k->own->now; i++)
        argv[1 + i] = key_of(k, k->own->first + k->own->done + i);
    struct exec_known known = known_of(k, k->own);
    struct request rq = {
        .spec = k->spec,
        .argv = argv,
        .argc = k->own->now + 1,
        .wire_bytes = k->wire_bytes,
        .access = k->access,
        .key = {.name = argv[1], .hash = known.hashes[0], .slot = known.slots[0], .db = k->db}};
    struct reply reply = {.out = &w->part_reply, .proto = k->proto};
    w->running = c;
    shard->run.known = &known;
    shard_run_admitted(shard, &rq, now_ms, &reply, true);
    shard->run.known = NULL;
    worker_runs_for_nobody(w);
    if (unlikely(shard->commit_lsn > c->commit_lsn)) c->commit_lsn = shard->commit_lsn;
    arena_rewind(&w->args, mark);
    return buf_bytes(&w->part_reply);
}

/* Finishes a reply that was written to `out` from `start` on. `out` is c->out if the reply is
 * next in order, and otherwise a scratch buffer. */
static void end_reply(struct worker *w, struct conn *c, uint32_t pend, struct buf *out,
                      size_t start)
{
    assert_slow(start < out->len && (out != &c->out || pend == c->pends_head));
    if (unlikely(out->data[start] == '-'))
        shard_count_error(&w->shard, out->data + start, out->len - start);
    multishard__adapt_window(c, out->len - start);
    if (out == &c->out) {
        conn_answered(c, start);
        return;
    }
    conn_answer(c, pend, buf_bytes(out));
    out->len = 0;
    buf_shrink(out, JOINED_KEEP_BYTES);
}

static void reply_to_call(struct worker *w, struct conn *c, const struct gather_call *call,
                          const struct merge_parts *parts, uint8_t proto)
{
    struct buf *out = conn_is_next(c, call->pend) ? &c->out : &w->txn.joined;
    struct reply reply = {.out = out, .proto = proto};
    size_t start = out->len;
    merge__views(parts, &reply);
    end_reply(w, c, call->pend, out, start);
}

/* Merges the shards' answers into one reply for each call. */
static void join(struct worker *w, struct conn *c, struct gather *k, uint32_t calls,
                 struct bytes own)
{
    struct bytes part[SHARDS_MAX] UNINITIALIZED;
    size_t at[SHARDS_MAX] UNINITIALIZED;
    struct merge_parts parts = {.spread = k->spec->spread,
                                .shards = w->shard.count,
                                .shard_of = k->shard_of + k->elements_done,
                                .part = part,
                                .at = at};
    for (uint32_t s = 0; s < w->shard.count; s++) {
        part[s] = bytes_view(NULL, 0);
        at[s] = 0;
    }
    for (uint32_t i = 0; i < k->parts; i++) {
        const struct gather_part *p = &k->part[i];
        if (p->now == 0) continue;
        part[p->shard] = p == k->own ? own : p->wire;
        at[p->shard] = p->wire_at;
    }
    for (uint32_t i = 0; i < calls; i++) {
        const struct gather_call *call = &k->call[k->calls_done + i];
        parts.elements = call->elements;
        reply_to_call(w, c, call, &parts, k->proto);
        parts.shard_of += call->elements;
    }
    for (uint32_t i = 0; i < k->parts; i++) {
        struct gather_part *p = &k->part[i];
        if (p != k->own && p->now > 0) p->wire_at = at[p->shard];
    }
}

static void reply_to(struct worker *w, struct conn *c, struct gather *k, uint32_t calls,
                     int64_t now_ms)
{
    assert_slow(k->spec->spread != SPREAD_KEY);
    struct bytes own = bytes_view(NULL, 0);
    uint64_t before = w->shard.ticks;
    if (likely(k->own != NULL && k->own->now > 0)) own = run_own(w, c, k, now_ms);
    count_calls(&w->shard, k->spec, calls, w->shard.ticks - before);
    join(w, c, k, calls, own);
    w->part_reply.len = 0;
    leave_behind(c, k, calls);
}

/* Runs the i-th of the selected single-key reads that belong to this shard. */
static void glance_here(struct worker *w, struct conn *c, const struct gather *k, uint32_t i,
                        int64_t now_ms, struct reply *reply)
{
    assert_slow(i < k->own->now);
    struct shard *shard = &w->shard;
    struct exec_known known = known_of(k, k->own);
    if (i % EXEC_KEYS_AHEAD == 0 && !known.loaded)
        load_some(shard->ks, &known, i, k->own->now, k->db);
    struct request all = {
        .spec = k->spec, .argv = k->argv, .wire_bytes = k->wire_bytes, .access = k->access};
    struct db_key key = {.name = key_of(k, k->own->first + k->own->done + i),
                         .hash = known.hashes[i],
                         .slot = known.slots[i],
                         .db = k->db};
    run_glance(shard, &all, key, now_ms, reply);
    if (unlikely(shard->commit_lsn > c->commit_lsn)) c->commit_lsn = shard->commit_lsn;
}

/* Replies to the selected single-key reads, up to GLANCES_BYTES_MAX. Returns how many it
 * answered. */
static uint32_t reply_to_glances(struct worker *w, struct conn *c, struct gather *k, uint32_t calls,
                                 int64_t now_ms)
{
    assert_slow(k->elements == k->calls);
    uint64_t before = w->shard.ticks;
    size_t bytes = 0;
    uint32_t own = 0, i = 0;
    w->running = c;
    for (; i < calls && bytes < GLANCES_BYTES_MAX; i++) {
        uint32_t pend = k->call[k->calls_done + i].pend;
        struct gather_part *p = part_of(k, k->shard_of[k->elements_done + i]);
        struct buf *out = conn_is_next(c, pend) ? &c->out : &w->txn.joined;
        struct reply reply = {.out = out, .proto = k->proto};
        size_t start = out->len;
        if (p == k->own)
            glance_here(w, c, k, own++, now_ms, &reply);
        else
            reply_raw(&reply, merge__next_reply(&p->wire, &p->wire_at));
        bytes += out->len - start;
        end_reply(w, c, pend, out, start);
    }
    worker_runs_for_nobody(w);
    count_calls(&w->shard, k->spec, i, w->shard.ticks - before);
    if (i < calls) look_at(k, i);
    leave_behind(c, k, i);
    return i;
}

static void skip_elements(struct gather *k, uint32_t elements)
{
    assert(k->elements_done + elements <= k->elements);
    for (uint32_t e = k->elements_done; e < k->elements_done + elements; e++) {
        struct gather_part *p = part_of(k, k->shard_of[e]);
        if (p == k->own || p->wire.len == 0) continue; /* That part has not run. */
        if (k->spec->spread == SPREAD_KEY)
            (void)merge__next_reply(&p->wire, &p->wire_at);
        else
            p->wire_at = merge__skip_element(&p->wire, p->wire_at);
    }
}

/* Returns the mask of the shards that have already run the selected call. A multi-key part has
 * run unless it was refused as a whole. */
static uint64_t ran_on(const struct gather *k)
{
    uint64_t shards = 0;
    for (uint32_t i = 0; i < k->parts; i++) {
        const struct gather_part *p = &k->part[i];
        bool refused =
            k->spec->spread == SPREAD_KEY ? is_refused(p) : p->answer.refused == UINT64_MAX;
        if (p != k->own && p->now > 0 && !refused) shards |= UINT64_C(1) << p->shard;
    }
    return shards;
}

/* Retries the next call as a transaction. */
static void redo(struct worker *w, struct conn *c, struct gather *k)
{
    assert(!c->redoing && k->calls_done < k->calls);
    struct arena_mark mark = arena_mark(&w->args);
    struct gather_call call = k->call[k->calls_done];
    struct bytes *argv = arena_alloc(&w->args, (call.elements + 1) * sizeof *argv);
    argv[0] = k->argv[0];
    memcpy(argv + 1, k->argv + 1 + k->elements_done, call.elements * sizeof *argv);
    struct request rq = {
        .spec = k->spec, .argv = argv, .argc = call.elements + 1, .wire_bytes = k->wire_bytes};
    uint64_t counted = ran_on(k);
    if (k->calls > 1) skip_elements(k, call.elements);
    leave_behind(c, k, 1);
    c->redoing = true;
    c->redo_pend = call.pend;
    stat_bump(&w->txn.redone, 1);
    split__again(w, c, &rq, call.pend, counted);
    arena_rewind(&w->args, mark);
}

/* Validates and answers k's remaining calls together. If that fails, they are taken one by one,
 * and only the affected ones are retried. */
static void settle_next(struct worker *w, struct conn *c, struct gather *k)
{
    int64_t now_ms;
    uint32_t calls = k->one_by_one ? 1 : k->calls - k->calls_done;
    look_at(k, calls);
    if (unlikely(!still_holds(w, c, k, &now_ms))) {
        if (calls > 1) {
            k->one_by_one = true;
            return;
        }
        redo(w, c, k);
    } else if (k->spec->spread == SPREAD_KEY) {
        calls = reply_to_glances(w, c, k, calls, now_ms);
    } else {
        reply_to(w, c, k, calls, now_ms);
    }
    if (k->calls_done == k->calls) drop(w, k);
}

static void remember(struct worker *w, struct conn *c)
{
    if (c->is_gathered) return;
    c->is_gathered = true;
    c->gathered_next = w->txn.gathered;
    w->txn.gathered = c;
}

static bool may_settle(const struct conn *c)
{
    return c->gathers != NULL && c->gathers->left == 0 && !c->redoing;
}

/* Finishes c's oldest reads for which all shards have answered, until one has to be retried. If
 * the replies are large, the rest waits for the next loop iteration. */
static void settle(struct worker *w, struct conn *c)
{
    assert_slow(worker_is_held(w) && c->worker == w);
    size_t most = conn_output_bytes(c) + OUT_PAUSE_BYTES;
    while (may_settle(c) && conn_output_bytes(c) < most) {
        if (!c->gathers->loaded) load_ready(w, c->gathers);
        settle_next(w, c, c->gathers);
    }
}

/* Parts of later reads ran before the retry did. Advance the clock, so that a key that the retry
 * saw as expired does not reappear. */
void gather__go_on(struct worker *w, struct conn *c, int64_t now_ms)
{
    assert(c->redoing);
    c->redoing = false;
    if (now_ms > w->shard.run.now_ms) w->shard.run.now_ms = now_ms;
    settle(w, c);
    if (unlikely(may_settle(c))) remember(w, c);
}

/* Copies the answers of unfinished reads out of the ring, which is about to be released. */
static void keep_parts(const struct conn *c)
{
    for (struct gather *k = c->gathers; k != NULL; k = k->next)
        for (uint32_t i = 0; i < k->parts; i++) {
            struct gather_part *p = &k->part[i];
            if (!p->in_ring) continue;
            p->in_ring = false;
            if (p->wire.len == 0) continue;
            p->block_bytes = p->wire.len;
            p->block = mem_alloc(MEM_REPLY, p->block_bytes);
            memcpy(p->block, p->wire.data, p->wire.len);
            p->wire.data = p->block;
        }
}

void gather__settle(struct worker *w)
{
    struct conn *again = NULL;
    while (w->txn.gathered != NULL) {
        struct conn *c = w->txn.gathered;
        assert_slow(c->is_gathered);
        w->txn.gathered = c->gathered_next;
        c->is_gathered = false;
        settle(w, c);
        keep_parts(c);
        if (likely(!may_settle(c))) continue;
        c->is_gathered = true;
        c->gathered_next = again;
        again = c;
    }
    w->txn.gathered = again;
}

bool gather__part(struct worker *w, struct conn *c, struct gather *k, uint32_t from,
                  const struct msg_answer *a)
{
    assert_slow(k->left > 0 && from != w->index && a->len >= sizeof(struct gather_answer));
    struct gather_part *p = part_of(k, from);
    const uint8_t *wire = a->block != NULL ? a->block : (const uint8_t *)(a + 1);
    memcpy(&p->answer, wire, sizeof p->answer);
    p->wire = bytes_view(wire + sizeof p->answer, a->len - sizeof p->answer);
    p->in_ring = a->block == NULL;
    p->block = a->block;
    p->block_bytes = a->block_bytes;
    k->left--;
    remember(w, c);
    return a->block != NULL;
}
