/* node/cluster/across/pipeline.c: runs a pipeline over several nodes in two or three round trips, and in strict
 * order. Its queued jobs form a *batch*, which seems to run at one moment:
 *
 * 1. All nodes at once, and without waiting, claim the keys that it writes and read the others.
 * 2. If it has read any, the nodes confirm that those are unchanged.
 * 3. The other jobs are sent as usual, but all at once. Their claims end after the last reply, so nobody can
 *    tell in which order the nodes have worked.
 *
 * If one of the first two steps fails, nothing has happened, and the jobs are sent in turn.
 *
 * A job runs only under its claim. One that has lost it is *renewed*: it claims its key again, and
 * runs if the claims that hide the later jobs have lasted until then. */
#include "node/cluster/across/across_priv.h"
#include "node/cluster/migration/migration.h"
#include "node/operator/admin/pause.h"
#include "node/requests/dispatch/claims.h"
#include "shard/exec/block.h"
#include "shard/exec/cross.h"

#define JOBS_MAX 1024u
#define TURNS_MIN 4u  /* A pipeline that changes its node less often is sent in turn. */
#define CLAIM_MS 250u /* A slow node keeps the keys of the others claimed for this long. */
#define PAUSE_JOBS_MIN 16u
#define HOT_MS 500u

/* ---- On the client's node */

bool pipeline__takes(const struct conn *c, const struct request *rq)
{
    const struct slotmap *m = c->worker->map;
    return config.strict_order && across_uses(SHORTCUT_BATCH) && m->marks_count == 0 &&
           (spec_is_simple(rq->spec, rq->argc) ||
            (rq->argc == 2 && split__merge_of(rq->spec) != NULL)) &&
           rq->spec->keys.first == 1 && !(rq->spec->flags & CMD_LINKED) && !c->session.readonly &&
           across_is_on(c);
}

/* Returns the first job after those that are to run as a batch, or the oldest job if none are. A large
 * request could travel for longer than the claims last. */
static struct proxy_job *end_of_batch(const struct proxy_client *p)
{
    const struct slotmap *m = p->worker->map;
    struct proxy_job *j = p->jobs;
    uint32_t turns = 0, last = UINT32_MAX;
    for (uint32_t count = 0; j != NULL && count < JOBS_MAX; j = j->next, count++) {
        const struct fragment *f = j->fragments;
        if (!(j->flags & JOB_BATCHES) || j->map != m || f->state != FRAGMENT_UNSENT ||
            j->bytes >= WINDOW_BYTES || f->reply.len > 0 || f->group == SLOTMAP_NONE)
            break;
        turns += f->group != last;
        last = f->group;
    }
    return turns >= TURNS_MIN ? j : p->jobs;
}

/* Returns the fragment of a batch's claim or peek that is for the job's key, or the end of its fragments. */
static struct fragment *fragment_for(const struct proxy_job *of, const struct proxy_job *j)
{
    struct fragment *f = of->fragments;
    while (f < of->fragments + of->count && f->group != j->fragments->group)
        f++;
    return f;
}

/* Adds the job to the items of its group, which collect in the reply of that group's fragment. */
static void add_item(struct proxy_job *to, const struct proxy_job *j, struct arena *arena)
{
    const struct session *s = &j->client->conn->session;
    struct fragment *f = fragment_for(to, j);
    if (f == to->fragments + to->count)
        f = job__add(to, (struct whereabouts){.slot = j->fragments->slot});
    struct arena_mark mark = arena_mark(arena);
    struct request rq = fragment__parse(j->fragments, arena);
    uint8_t flags = j->flags & JOB_LISTS ? ITEM_LISTS : j->flags & JOB_READS ? 0 : ITEM_WRITES;
    wire__add_item(&f->reply,
                   j->is_peeked
                       ? &(struct item){ITEM_CALL, s->db, (uint8_t)s->proto, 0, rq.argc, rq.argv}
                       : &(struct item){ITEM_CLAIM, s->db, 0, flags, 1, rq.argv + 1});
    arena_rewind(arena, mark);
}

static void on_late(struct timer *t)
{
    proxy__wake(container_of(t, struct proxy_job, deadline)->client);
}

/* Returns a job that claims the keys of the oldest jobs up to `end`, or with HEAD_PEEKS runs those that need no
 * claim. Either may have no fragment. */
static struct proxy_job *parts_of(struct proxy_client *p, const struct proxy_job *end,
                                  struct commit_id id, uint8_t flags)
{
    /* It is never queued. As a pipelined job it shares its writes to the link with other clients'. */
    struct proxy_job *parts = job__new(p->conn, JOB_ONCE | JOB_PIPELINED, NULL);
    parts->flags &= ~(uint32_t)JOB_WRITES;
    for (const struct proxy_job *j = p->jobs; j != end; j = j->next)
        if (j->is_peeked == ((flags & HEAD_PEEKS) != 0)) add_item(parts, j, &p->worker->args);
    EACH_FRAGMENT (f, parts) {
        const struct head head = {id, f->slot, COMMIT_NOTHING, HEAD_FIRST | HEAD_PIPELINE | flags,
                                  0};
        const struct bytes argv[] = {BYTES_LIT("@PART"), bytes_view(&head, sizeof head),
                                     buf_bytes(&f->reply)};
        fragment__add_command(f, argv, COUNT_OF(argv));
    }
    return parts;
}

static uint64_t key_hash_of(const struct proxy_job *j)
{
    struct arena *arena = &j->client->worker->args;
    struct arena_mark mark = arena_mark(arena);
    uint64_t hash = hash_bytes(fragment__parse(j->fragments, arena).argv[1]);
    arena_rewind(arena, mark);
    return hash;
}

/* Counts the batch's jobs, and marks those that read a key which none of the others has to claim. */
static void find_peeks(struct proxy_client *p, const struct proxy_job *end)
{
    struct key_locks claimed = {.count = 0};
    uint32_t reads = 0;
    for (const struct proxy_job *j = p->jobs; j != end; j = j->next, p->batch.jobs++)
        reads += j->may_peek;
    for (const struct proxy_job *j = p->jobs; j != end && reads > 0; j = j->next)
        if (!j->may_peek && !key_locks_has(&claimed, key_hash_of(j)))
            key_locks_add(&claimed, key_hash_of(j), LOCK_CLAIM);
    for (struct proxy_job *j = p->jobs; j != end && reads > 0; j = j->next)
        j->is_peeked =
            j->may_peek && (claimed.count == 0 || !key_locks_has(&claimed, key_hash_of(j)));
    key_locks_free(&claimed);
}

static void begin_batch(struct proxy_client *p, const struct proxy_job *end)
{
    assert(p->batch.jobs == 0 && p->batch.claim == NULL && p->in_flight == 0);
    find_peeks(p, end);
    struct proxy_job *claim = p->batch.claim = parts_of(p, end, p->batch.id = steps__new_id(), 0);
    p->batch.peek = parts_of(p, end, p->batch.peek_id = steps__new_id(), HEAD_PEEKS);
    p->batch.peeks = p->batch.peek->count;
    claim->deadline.fire = on_late;
    reactor_arm(&p->worker->shard.reactor, &claim->deadline, CLAIM_MS);
    if (p->batch.peeks > 0) job__send(p->batch.peek);
    if (claim->count > 0) job__send(claim);
}

static uint32_t count_unanswered(const struct proxy_client *p)
{
    const struct proxy_job *claim = p->batch.claim, *peek = p->batch.peek;
    return claim != NULL ? claim->count - claim->done + peek->count - peek->done : 0;
}

/* A claim lives on the channel that has carried it. */
static bool is_granted(const struct fragment *f)
{
    const struct upstream *u = upstream__find(f->job->client, f->node);
    return f->state == FRAGMENT_DONE && wire__answer(&f->reply).status == STATUS_YES && u != NULL &&
           !u->lost && u->has_heard;
}

static void end_claim(const struct fragment *f, struct commit_id id)
{
    if (f->state == FRAGMENT_SENT || is_granted(f))
        steps__tell(f->job->client, f->node, (struct head){id, f->slot, COMMIT_ABORT, 0, 0});
}

static void release(struct proxy_client *p)
{
    p->batch.jobs = 0;
    EACH_FRAGMENT (f, p->batch.claim)
        end_claim(f, p->batch.id);
}

/* Each refusal in a row sends more jobs in turn, so that clients do not keep fighting for hot keys. */
static void give_up(struct proxy_client *p)
{
    struct proxy_job *j = p->jobs;
    for (uint32_t i = 0; i < p->batch.jobs; i++, j = j->next)
        j->is_peeked = false;
    for (const struct fragment *f = p->batch.peek->fragments;
         f < p->batch.peek->fragments + p->batch.peeks; f++)
        steps__tell(
            p, f->node,
            (struct head){p->batch.peek_id, f->slot, COMMIT_ABORT, HEAD_PIPELINE | HEAD_PEEKS, 0});
    release(p);
    if (p->batch.pause < JOBS_MAX) p->batch.pause = 2 * p->batch.pause + PAUSE_JOBS_MIN;
    p->batch.skips = p->batch.pause;
}

/* The reads are only as durable as each would be by itself. */
static void validate(struct proxy_client *p)
{
    struct proxy_job *peek = p->batch.peek;
    for (uint32_t i = 0; i < p->batch.peeks; i++)
        steps__add_message(peek, peek->fragments[i].node,
                           (struct head){p->batch.peek_id, peek->fragments[i].slot, COMMIT_VOTE,
                                         HEAD_PIPELINE | HEAD_PEEKS | HEAD_ALONE, 0},
                           BYTES_LIT(""));
    across_stats.pipeline_trips++;
    job__send(peek);
}

static void take_peeked(struct proxy_job *j)
{
    struct fragment *f = fragment_for(j->client->batch.peek, j);
    struct bytes rest = wire__answer(&f->reply).chunks, reply;
    const uint8_t *start = rest.data;
    bool is_whole =
        bytes_take(&rest, f->merged, &reply) && wire__take_chunk(&rest, &reply) && reply.len > 0;
    f->merged = (size_t)(rest.data - start);
    job__answer(j, is_whole ? reply : BYTES_LIT(MALFORMED_ERROR "\r\n"));
}

static void run_batch(struct proxy_client *p)
{
    struct proxy_job *j = p->jobs;
    p->batch.pause = 0;
    across_stats.pipeline_trips += p->batch.claim->count > 0;
    for (uint32_t i = 0; i < p->batch.jobs; i++, j = j->next) {
        j->is_claimed = true;
        proxy__count(p->worker, j->is_peeked ? WAY_PIPELINE_READ : WAY_PIPELINE_CLAIMED);
        (j->is_peeked ? take_peeked : job__send)(j);
    }
    proxy__wake(p);
}

/* Runs the batch once it has all its claims and its reads are valid, and gives up if that cannot be. */
static void take_claims(struct proxy_client *p)
{
    const struct proxy_job *claim = p->batch.claim, *peek = p->batch.peek;
    struct reactor *r = &p->worker->shard.reactor;
    if (unlikely(across_held_verb == HOLD_BATCH)) {
        if (!timer_armed(&p->retry)) reactor_arm(r, &p->retry, 2);
        return;
    }
    bool is_valid = (claim->map == p->worker->map ||
                     peer__layout(claim->map) == peer__layout(p->worker->map)) &&
                    (count_unanswered(p) == 0 || timer_armed(&claim->deadline));
    EACH_FRAGMENT (f, claim)
        is_valid &= f->state == FRAGMENT_SENT || is_granted(f);
    EACH_FRAGMENT (f, peek)
        is_valid &= f->state == FRAGMENT_SENT || is_granted(f);
    if (!is_valid)
        give_up(p);
    else if (count_unanswered(p) == 0)
        (peek->count < 2 * p->batch.peeks ? validate : run_batch)(p);
}

/* Returns true if the fragment of the batch's claim is the one for that job's key. */
static bool covers(const struct fragment *f, const struct proxy_job *j)
{
    return f->job->map->group_of[f->slot] == f->job->map->group_of[j->fragments->slot];
}

/* No later job has run where the oldest was first sent, so what is left of those claims can end. */
static void begin_renewal(struct proxy_client *p)
{
    EACH_FRAGMENT (f, p->batch.claim)
        if (covers(f, p->jobs)) end_claim(f, p->batch.id);
    p->batch.waited_ms = p->waited_ms;
    p->batch.renewal = parts_of(p, p->jobs->next, p->batch.renewal_id = steps__new_id(),
                                HEAD_MAY_WAIT | HEAD_MAY_BLOCK);
    job__send(p->batch.renewal);
}

static bool hides_later_job(const struct fragment *f)
{
    const struct proxy_job *oldest = f->job->client->jobs;
    for (const struct proxy_job *j = oldest->next; j != NULL && j->is_claimed; j = j->next)
        if (covers(f, j) && !j->is_peeked &&
            (j->fragments->state != FRAGMENT_UNSENT || j->fragments->inquires))
            return !covers(f, oldest);
    return false;
}

/* Asks the nodes on which later jobs may have run whether they still have their parts. Returns false
 * if there is no such node. */
static bool check_claims(struct proxy_client *p)
{
    EACH_FRAGMENT (f, p->batch.claim)
        if (hides_later_job(f))
            steps__add_message(p->batch.renewal, f->node,
                               (struct head){p->batch.id, f->slot, COMMIT_NOTHING, 0, 0},
                               BYTES_LIT(""));
    if (p->batch.renewal->count > 1) job__send(p->batch.renewal);
    return p->batch.renewal->count > 1;
}

/* The renewal's first fragment is the new claim, and the others are the checks. A job that is sent
 * while it is still `is_resent` gets an error. */
static void renew(struct proxy_client *p)
{
    const struct proxy_job *renewal = p->batch.renewal;
    struct fragment *oldest = p->jobs->fragments;
    bool has_claim =
        is_granted(renewal->fragments) &&
        topo_id_equal(renewal->fragments->node, route__primary_of(p->worker->map, oldest->slot));
    if (has_claim && renewal->count == 1 && check_claims(p)) return;
    if (has_claim) {
        p->jobs->is_resent = false;
        for (uint32_t i = 1; i < renewal->count; i++)
            p->jobs->is_resent |= wire__answer(&renewal->fragments[i].reply).status != STATUS_YES;
        job__send(p->jobs);
    } else {
        if (p->waited_ms < p->batch.waited_ms) p->waited_ms = p->batch.waited_ms;
        oldest->node = renewal->fragments->node;
        p->unsent--;
        fragment__not_delivered(oldest);
        proxy__wake(p);
    }
    end_claim(renewal->fragments, p->batch.renewal_id);
    job__free(p->batch.renewal);
    p->batch.renewal = NULL;
}

static bool advance(struct proxy_client *p)
{
    struct proxy_job *claim = p->batch.claim, *renewal = p->batch.renewal;
    if (unlikely(renewal != NULL)) {
        if (renewal->done < renewal->count) return false;
        if (p->conn != NULL) {
            renew(p);
            return false;
        }
        job__free(renewal);
        p->batch.renewal = NULL;
    }
    if (p->conn == NULL) p->batch.jobs = 0;
    if (p->batch.jobs > 0 && !p->jobs->is_claimed) take_claims(p);
    if (p->batch.jobs > 0 && !p->jobs->is_claimed) return false;
    if (claim != NULL && p->batch.jobs == 0 && count_unanswered(p) == 0) {
        job__free(claim);
        job__free(p->batch.peek);
        claim = p->batch.claim = p->batch.peek = NULL;
    }
    /* The answers to claims that were given up hold nothing back. */
    if (!jobs__may_go_on(p, count_unanswered(p)) || (p->jobs->is_peeked && p->jobs->is_claimed))
        return false;
    if (unlikely(p->jobs->is_claimed) && !p->jobs->fragments->inquires) {
        begin_renewal(p);
        return false;
    }
    const struct proxy_job *end = claim == NULL && p->batch.skips == 0 ? end_of_batch(p) : p->jobs;
    across_stats.pipeline_trips++;
    if (end != p->jobs) begin_batch(p, end);
    return end == p->jobs;
}

void pipeline__offer(struct proxy_job *j, const struct request *rq)
{
    static const struct batcher batcher = {advance, release};
    j->client->batch.hooks = &batcher;
    j->flags |= JOB_BATCHES;
    j->may_peek = (j->flags & JOB_READS) && rq->spec->txn == IN_TXN_KEYS &&
                  j->map->level >= LEVEL_0_4 && across_uses(SHORTCUT_PEEK);
    if ((rq->spec->flags & (CMD_READONLY | CMD_FAST)) == CMD_READONLY) j->flags |= JOB_LISTS;
}

/* ---- On the owner of the keys */

/* A batch ends only when the client's node has all replies, so they must fit into the credit. Clients
 * that wait for a key, or have lately had to, get it first. */
bool pipeline__may_claim(struct conn *c, struct bytes items)
{
    struct across_conn *own = across__conn(c);
    uint64_t now_ms = reactor_mono_ms(&c->worker->shard.reactor), bytes = 0;
    uint64_t since_ms = own->claimed_ms + HOT_MS > now_ms ? own->claimed_ms : now_ms - HOT_MS;
    own->claimed_ms = now_ms;
    /* A slot move needs moments without any claim. */
    if (migration_moving[c->worker->index]) return false;
    for (struct item item; wire__take_item(&items, &c->worker->args, &item);) {
        if (item.kind != ITEM_CLAIM) return false;
        struct db_key key = db_key(item.db, item.argv[0]);
        struct shard *s = store__shard(key.slot);
        const struct record *r = db_peek(s->ks, &key);
        uint64_t elements = r == NULL || (item.flags & ITEM_LISTS) ? 1 : value_free_cost(r);
        if (r != NULL) bytes += value_bytes(r) / (elements > 0 ? elements : 1);
        waiters_ready(&s->waiters, &key); /* They find nothing, and go on waiting. */
        if (shard_has_ready(s) || claims.met_ms[key.slot % COUNT_OF(claims.met_ms)] >= since_ms)
            return false;
    }
    return bytes <= MUX_CREDIT_BYTES / 2 && !pause_on();
}

/* The part has a claim under this hash on each shard of its keys. So a request needs only its key's shard to
 * learn that the part still exists. */
static uint64_t proof_of(struct commit_id id)
{
    return id.origin + id.serial;
}

void pipeline__open(struct conn *c, struct part *p)
{
    uint64_t proven = 0;
    for (size_t i = COUNT_IN(struct commit_claim, &p->commit.claims);
         i-- > 0 && proven != p->claimed;) {
        struct commit_claim claim = ((const struct commit_claim *)(void *)p->commit.claims.data)[i];
        uint64_t shard = shard_bit(store__shard(claim.slot)->index);
        claim.hash = proof_of(p->commit.id);
        if (!(proven & shard)) commit_claim(&store__of(p->commit.slot)->table, &p->commit, claim);
        proven |= shard;
    }
    across__conn(c)->batch = p;
    across__conn(c)->batch_id = p->commit.id;
}

struct claimed_call {
    struct step step; /* Must be first: the step is cast back to its call. */
    struct conn *conn;
    const struct request *rq;
};

/* Without its claim the request is refused, and then renewed. */
static void run_claimed(struct step *step, struct worker *w, struct reply *reply)
{
    const struct claimed_call *call = (struct claimed_call *)step;
    struct across_conn *own = across__conn(call->conn);
    const struct shard *s = store__shard(call->rq->key.slot);
    if (!key_locks_has(&s->locks, proof_of(own->batch_id)) ||
        !key_locks_has(&own->batch->own, call->rq->key.hash)) {
        own->batch = NULL;
        proxy__of(call->conn)->peer.fenced = true;
        reply_error(reply, RESEND_ERROR);
        return;
    }
    own->batch->has_run = true;
    cross_run_on(&w->cross, s->index, call->rq, reply, false);
    receipt_issue(receipt_ticket(call->conn, call->rq->spec->flags), step->shards, reply->out, 0);
}

bool pipeline__has_claim(const struct conn *c, const struct request *rq)
{
    const struct across_conn *own = c->module[CONN_MODULE(across)];
    return unlikely(own != NULL && own->batch != NULL) && rq->spec->run != NULL &&
           request_has_key(rq);
}

enum admission pipeline__admit(struct conn *c, struct request *rq)
{
    if (!pipeline__has_claim(c, rq)) return ADMISSION_RUN;
    if (c->pends_count > 0) return conn_postpone(c, WAIT_ORDER);
    struct claimed_call call = {.conn = c,
                                .rq = rq,
                                .step = {.shards = shard_bit(store__shard(rq->key.slot)->index),
                                         .writes = rq->spec->flags & MAY_WRITE,
                                         .run = run_claimed}};
    rq->key.db = c->session.db;
    rq->access = c->session.access;
    (void)dispatch_step(c, &(struct request){.spec = serve__keyless}, &call.step);
    return conn_is_postponed(c) ? ADMISSION_WAIT : ADMISSION_TAKEN;
}
