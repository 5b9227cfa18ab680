/* Running and registering blocking commands, and parsing their timeouts, on the thread that
 * holds the shard. serve.c runs them again when their keys are ready. */
#include "shard/exec/block.h"

#include <math.h>

#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"
#include "shard/base/num.h"
#include "shard/exec/cross.h"
#include "shard/exec/exec_priv.h"
#include "shard/exec/job.h"

#define POLL_MS 25u

/* ---- Functions that blocking commands call */

bool exec_wait(struct exec *x, enum value_type type, uint32_t first, uint32_t count)
{
    struct block_run *run = x->wait;
    if (run == NULL) return false;
    run->waits = true;
    run->type = type;
    run->first = first;
    run->count = count;
    return true;
}

bool exec_wait_any(struct exec *x, enum value_type type, uint32_t first, uint32_t count)
{
    if (!exec_wait(x, type, first, count)) return false;
    x->wait->waits_any = true;
    return true;
}

bool exec_wait_in_line(struct exec *x, enum value_type type, uint32_t place)
{
    if (!exec_wait_any(x, type, place, 1)) return false;
    x->wait->drained = true;
    return true;
}

bool exec_keep(struct exec *x, struct bytes data)
{
    if (x->wait == NULL || exec_kept(x).len > 0) return true;
    uint8_t *copy = mem_try_alloc(MEM_CONN, data.len);
    if (copy == NULL) {
        exec_reply_nomem(x);
        return false;
    }
    memcpy(copy, data.data, data.len);
    struct waiter *waiter = x->wait->waiter;
    *(waiter != NULL ? &waiter->kept : &x->wait->kept) = bytes_view(copy, data.len);
    return true;
}

struct bytes exec_kept(const struct exec *x)
{
    if (x->wait == NULL || x->wait->waiter == NULL) return bytes_view(NULL, 0);
    return x->wait->waiter->kept;
}

void block_kept_free(struct bytes *kept)
{
    mem_free(MEM_CONN, (void *)(uintptr_t)kept->data, kept->len);
    *kept = bytes_view(NULL, 0);
}

void exec_wait_keys(const struct exec *x, uint32_t *first, uint32_t *count)
{
    const struct block_run *run = x->wait;
    if (run == NULL || run->until == 0) return;
    uint32_t end = *first + *count;
    if (run->from > *first) *first = run->from;
    if (run->until < end) end = run->until;
    *count = end - *first;
}

bool exec_take_reply(struct exec *x)
{
    struct block_run *run = x->wait;
    if (run == NULL) return true;
    if (!run->claimed && !run->lost) {
        run->claimed = run->waiter == NULL || waiter_take(run->waiter);
        run->lost = !run->claimed;
    }
    return run->claimed;
}

bool exec_arg_timeout(struct exec *x, uint32_t i)
{
    int64_t ms;
    const char *error = block_timeout(x->argv[i], x->now_ms, &ms);
    if (error == NULL) return true;
    reply_error(x->reply, error);
    return false;
}

const char *block_timeout(struct bytes text, int64_t now_ms, int64_t *ms_out)
{
    long double seconds;
    if (!num_parse_ldouble(text, &seconds)) return "ERR timeout is not a float or out of range";
    long double ms = ceill(seconds * 1000);
    if (ms < 0) return "ERR timeout is negative";
    if (ms > (long double)(INT64_MAX - now_ms)) return "ERR timeout is out of range";
    *ms_out = (int64_t)ms;
    return NULL;
}

/* Like block_timeout(), for the milliseconds of XREAD BLOCK. */
static const char *block_timeout_ms(struct bytes text, int64_t now_ms, int64_t *ms_out)
{
    int64_t ms;
    if (!num_parse_i64(text, &ms)) return "ERR timeout is not an integer or out of range";
    if (ms < 0) return "ERR timeout is negative";
    if (ms > INT64_MAX - now_ms) return "ERR timeout is out of range";
    *ms_out = ms;
    return NULL;
}

const char *exec_refuses_wait_ms(const struct exec *x, struct bytes text)
{
    int64_t ms;
    return block_timeout_ms(text, x->now_ms, &ms);
}

uint32_t block_read_place(const struct request *rq)
{
    /* If the key has a fixed position, as in MQ POP, the options follow the key. */
    for (uint32_t i = (uint32_t)rq->spec->keys.first + 1; i + 1 < rq->argc; i++) {
        if (bytes_is(rq->argv[i], "STREAMS")) break;
        if (bytes_is(rq->argv[i], "BLOCK")) return i + 1;
        if (bytes_is(rq->argv[i], "GROUP"))
            i += 2; /* Skip the group and consumer names, which may look like options. */
        else if (bytes_is(rq->argv[i], "COUNT") || bytes_is(rq->argv[i], "CLAIM"))
            i++;
    }
    return 0;
}

/* Position of a blocking move's timeout. BLMOVEM has options after it, and BZMOVE has it one earlier. */
#define MOVE_TIMEOUT_AT 5u

const char *block_timeout_of(const struct request *rq, int64_t now_ms, int64_t *ms_out)
{
    *ms_out = 0;
    if (rq->spec->spread == SPREAD_JOB) return NULL; /* A job handles its own timeout. */
    if (rq->spec->spread == SPREAD_WAIT_READ)
        return block_timeout_ms(rq->argv[block_read_place(rq)], now_ms, ms_out);
    /* BLMPOP and BZMPOP have the timeout first; the others have it last. */
    uint32_t place = rq->spec->flags & CMD_MOVABLE_KEYS ? 1 : rq->argc - 1;
    uint32_t of_move = MOVE_TIMEOUT_AT - ((rq->spec->acl & ACL_SORTEDSET) != 0);
    if (rq->spec->spread == SPREAD_WAIT_MOVE && place > of_move) place = of_move;
    return block_timeout(rq->argv[place], now_ms, ms_out);
}

uint64_t block_move_needs(const struct request *rq)
{
    uint64_t count;
    return rq->argc > MOVE_TIMEOUT_AT + 2 && bytes_is(rq->argv[MOVE_TIMEOUT_AT + 1], "EXACTLY") &&
                   num_parse_u64(rq->argv[MOVE_TIMEOUT_AT + 2], &count)
               ? count
               : 1;
}

/* ---- Running a blocking command once, and registering its keys */

/* Ends one run of a blocking command. A command that replied with an error or a null has not called
 * exec_take_reply(), but may answer the client only after claiming the waiter too. */
void exec__close_run(struct exec *x, struct block_run *run)
{
    if (!run->waits) run->lost = !exec_take_reply(x);
    x->wait = NULL;
}

/* A job that is under way may have begun to write, so only its own slices can end it. */
bool exec__refuses_waiter(const struct request *rq, const struct waiter *waiter, struct bytes key,
                          struct reply *reply)
{
    if (waiter != NULL && waiter->job != NULL) {
        if (waiter->job->lacks_memory) reply_error(reply, ERR_BUDGET);
        return waiter->job->lacks_memory;
    }
    if (likely(!(rq->access & ACCESS_SCOPED))) return false;
    uint64_t tenant = work_memory_for(key).tenant;
    const char *error = NULL;
    /* A job's client gives up its turn in a full account, so the next job would take its memory at once. */
    if (account_must_stop(tenant, 0))
        error = ERR_OVERRUN;
    else if (spec_works_in_slices(rq->spec) && account_crowds_out_others(tenant))
        error = ERR_BUDGET;
    if (error != NULL) reply_error(reply, error);
    return error != NULL;
}

void shard_run_waiter(struct shard *s, const struct request *rq, struct block_run *run,
                      struct reply *reply)
{
    s->run.wait = run;
    if (!exec__refuses_waiter(rq, run->waiter, rq->key.name, reply)) shard_run(s, rq, reply);
    exec__close_run(&s->run, run);
}

void cross_run_waiter(struct cross *s, const struct request *rq, struct block_run *run,
                      struct reply *reply)
{
    struct exec *x = &s->home->run;
    struct cross *before = x->cross;
    struct slab *slab = slab_use(s->home->slab);
    x->cross = s;
    x->wait = run;
    if (!exec__refuses_waiter(rq, run->waiter, rq->key.name, reply)) cross_run(s, rq, reply);
    exec__close_run(x, run);
    x->cross = before;
    (void)slab_use(slab);
}

/* Aligns the timer to a multiple of POLL_MS. All polling timers then fire in the same event-loop
 * iteration, so a key's waiters run only once per period. */
static void poll_later(struct waiter_entry *p)
{
    struct reactor *r = &p->shard->reactor;
    reactor_arm(r, &p->timer, POLL_MS - reactor_mono_ms(r) % POLL_MS);
}

static void poll_keys(struct timer *t)
{
    struct waiter_entry *p = container_of(t, struct waiter_entry, timer);
    const struct request *rq = &p->waiter->rq;
    for (uint32_t i = p->first; i < p->end; i++) {
        struct db_key key = db_key(rq->key.db, rq->argv[i]);
        waiters_ready(&p->shard->waiters, &key);
    }
    poll_later(p);
    io_wake(p->shard->io);
}

bool shard_wait(struct shard *s, struct waiter_entry *p, const struct request *rq,
                const struct block_run *run)
{
    p->in.type = run->type;
    p->in.any = run->waits_any;
    p->takes_baton = run->takes_baton;
    if (run->job != NULL) {
        p->waiter->job = run->job;
        run->job->key = db_key(rq->key.db, rq->argv[run->first]);
    }
    for (uint32_t i = run->first; i < run->first + run->count; i++) {
        struct db_key key = db_key(rq->key.db, rq->argv[i]);
        if (waiters_try_add(&s->waiters, &p->in, &key, i)) continue;
        shard_unwait(s, p);
        return false;
    }
    if (!run->polls) return true;
    /* This function may be called once for each key, so extend the polled range. */
    p->end = run->first + run->count;
    if (timer_armed(&p->timer)) return true;
    p->timer.fire = poll_keys;
    p->shard = s;
    p->first = run->first;
    poll_later(p);
    io_wake(s->io);
    return true;
}

void shard_unwait(struct shard *s, struct waiter_entry *p)
{
    struct exec_job *job = p->waiter->job;
    if (job != NULL) {
        p->waiter->job = NULL;
        job->release(job);
    }
    if (timer_armed(&p->timer)) timer_cancel(s->reactor.timers, &p->timer);
    waiters_drop(&s->waiters, &p->in);
    /* A key may be locked until this client is served, so retry the locked keys. */
    if (unlikely(s->serving.keys != NULL)) s->serving.due = true;
}
