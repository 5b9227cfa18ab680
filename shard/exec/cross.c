/* Runs a command on several shards whose run tokens one thread holds. The tokens also order what
 * other threads see.
 *
 * During the command, x->shard, x->ks and the thread's slab allocator follow the key last
 * accessed, so memory is allocated and freed on that key's shard. Commands commit one key before
 * they open the next, so they need to take care in only two cases. One is a value built before
 * its key is opened (exec_build_for()). The other is a record that would move to another shard,
 * which RENAME copies instead. Each WAL record goes to the shard of its key's slot, so records
 * may be logged in any order. */
#include "shard/exec/cross.h"

#include "shard/exec/block.h"
#include "shard/exec/exec_priv.h"

#define EACH_OF(sh, s, mask)                                                                       \
    for (uint64_t left_ = (mask); left_ != 0; left_ &= left_ - 1)                                  \
        for (struct shard *sh = (s)->shard[__builtin_ctzll(left_)]; sh != NULL; sh = NULL)

static uint64_t bit_of(const struct shard *sh)
{
    return UINT64_C(1) << sh->index;
}

static int64_t time_on(const struct cross *s, const struct shard *sh)
{
    if (sh == s->home) return s->home_ms;
    return s->added >> sh->index & 1 ? sh->run.now_ms : s->others_ms;
}

struct shard *exec__core_of(const struct exec *x, uint16_t slot)
{
    return x->cross->shard[slot_shard(slot, x->cross->count)];
}

void exec__switch_shard(struct exec *x, uint16_t slot)
{
    struct shard *s = exec__core_of(x, slot);
    if (s == x->shard) return;
    assert_slow(s->origin != NULL || (x->cross->held & bit_of(s)));
    x->shard = s;
    x->ks = s->ks;
    x->now_ms = time_on(x->cross, s);
    (void)slab_use(s->slab);
}

enum rc exec__reserve_cross(struct exec *x, size_t bytes)
{
    for (uint64_t left = x->cross->mask; left != 0; left &= left - 1) {
        struct shard *s = x->cross->shard[__builtin_ctzll(left)];
        enum rc rc = shard__reserve(x->cross->home, s, bytes);
        if (rc != RC_OK) return rc;
    }
    return RC_OK;
}

/* Advances a shard's clock to now_ms. The shard's paused thread will resume an event-loop iteration
 * that may have begun earlier, and its later commands must not see a time before that of this
 * cross-shard command. */
static void raise_time(struct shard *s, int64_t now_ms)
{
    if (reactor_now_ms(&s->reactor) < now_ms) s->reactor.wall_us = now_ms * 1000;
    if (s->run.now_ms < now_ms) s->run.now_ms = now_ms;
}

void cross_begin(struct cross *s)
{
    struct exec *x = &s->home->run;
    s->in_tx = s->binds_home = false;
    s->held = s->mask | bit_of(s->home);
    s->added = s->open_txid = 0;
    s->home_ms = s->others_ms = x->now_ms;
    EACH_OF (sh, s, s->held & ~bit_of(s->home)) {
        raise_time(sh, sh->run.now_ms);
        shard_begin_iteration(sh);
        /* Use the latest clock of all the shards, so that no shard's time goes backwards. */
        if (sh->run.now_ms > s->others_ms) s->others_ms = sh->run.now_ms;
    }
    if (!s->inside) s->home_ms = s->others_ms;
    EACH_OF (sh, s, s->held)
        if (sh != s->home || !s->inside) raise_time(sh, s->others_ms);
    x->cross = s;
}

void cross_make_room(struct cross *s)
{
    s->home->run.cross = NULL;
    EACH_OF (sh, s, s->mask)
        if (unlikely(sh->pressure == PRESSURE_EVICTS)) (void)shard_make_room(sh);
    s->home->run.cross = s;
}

static void go_home(struct cross *s)
{
    struct exec *x = &s->home->run;
    x->shard = s->home;
    x->ks = s->home->ks;
    x->now_ms = s->home_ms;
    (void)slab_use(s->home->slab);
}

void cross_end(struct cross *s)
{
    assert(!s->in_tx);
    go_home(s);
    s->home->run.cross = NULL;
    s->inside = false;
}

bool cross_admit(struct cross *s, uint32_t flags, size_t log_bytes, struct reply *reply)
{
    if (!shard_admit(s->home, flags, log_bytes, reply)) return false;
    if (!(flags & CMD_WRITE)) return true;
    enum rc rc = exec__reserve_cross(&s->home->run, log_bytes);
    if (rc != RC_OK) exec__reply_refused(reply, rc);
    return rc == RC_OK;
}

void cross_tx_begin(struct cross *s, uint64_t txid)
{
    bool several = (s->mask & (s->mask - 1)) != 0;
    for (uint64_t left = s->mask; left != 0; left &= left - 1)
        shard_tx_begin(s->shard[__builtin_ctzll(left)], several ? txid : 0, several ? s->mask : 0);
    s->in_tx = true;
}

static void open_groups(struct cross *s, uint64_t shards)
{
    EACH_OF (sh, s, shards) {
        if (!sh->tx.open) shard_tx_begin(sh, 0, 0);
        assert(sh->tx.txid == 0);
        sh->tx.shared = true;
    }
}

void cross_tx_begin_open(struct cross *s, uint64_t txid)
{
    assert(!s->in_tx && txid != 0);
    open_groups(s, s->mask | bit_of(s->home));
    s->open_txid = txid;
    s->in_tx = true;
}

void cross_add(struct cross *s, uint64_t shards)
{
    assert(!s->in_tx || s->open_txid != 0);
    EACH_OF (sh, s, shards & ~s->held) {
        raise_time(sh, sh->run.now_ms > s->others_ms ? sh->run.now_ms : s->others_ms);
        shard_begin_iteration(sh);
        s->added |= bit_of(sh);
    }
    if (s->in_tx) open_groups(s, shards & ~s->mask);
    s->held |= shards;
    s->mask |= shards;
}

static uint64_t have_logged(const struct cross *s, uint64_t shards)
{
    uint64_t logged = 0;
    EACH_OF (sh, s, shards)
        if (shard_tx_has_logged(sh)) logged |= bit_of(sh);
    return logged;
}

/* True if a crash or a failover could still lose something that can be read on this shard. */
static bool may_lose(const struct shard *sh)
{
    if (sh->taps.first != NULL) return true;
    return sh->journal != NULL &&
           (sh->tail.unfinished || journal_safe_lsn(sh->journal) < journal_lsn(sh->journal));
}

/* Ends a script's transaction. Each participating shard gets a marker with the transaction's id,
 * which covers its whole atomic group. */
static void end_open(struct cross *s)
{
    uint64_t open = s->mask | bit_of(s->home), parts = have_logged(s, open);
    if (parts != 0 || s->binds_home) {
        EACH_OF (sh, s, s->mask)
            if (may_lose(sh)) parts |= bit_of(sh);
    }
    if (parts != 0 && s->binds_home) parts |= bit_of(s->home);
    EACH_OF (sh, s, open) {
        if (!(parts & bit_of(sh))) {
            shard_tx_cancel(sh);
            continue;
        }
        if (parts != bit_of(sh)) shard_tx_widen(sh, s->open_txid, parts);
        shard_tx_end(sh);
    }
    s->open_txid = 0;
}

/* If no shard logged anything, the transaction is cancelled and no marker is written. */
void cross_tx_end(struct cross *s)
{
    s->in_tx = false;
    if (s->open_txid != 0) {
        end_open(s);
        return;
    }
    bool logged = have_logged(s, s->mask) != 0;
    EACH_OF (sh, s, s->mask) {
        if (logged)
            shard_tx_end(sh);
        else
            shard_tx_cancel(sh);
    }
}

void cross_run(struct cross *s, const struct request *rq, struct reply *reply)
{
    if (!cross_admit(s, rq->spec->flags, shard_log_bytes(rq), reply)) {
        stat_bump(&s->home->cmd_stats[rq->spec->id].rejected, 1);
        return;
    }
    /* In a script, the command must start with the time of its first key's shard. */
    if (s->inside && rq->spec->keys.first > 0) exec__switch_shard(&s->home->run, rq->key.slot);
    shard_run(s->home, rq, reply);
    go_home(s);
}

/* Returns the current time for a command on shard `sh`. In a script each shard has its own time. A
 * command that changes all shards needs one common time, because a definition such as a retention
 * rule can store it. */
static int64_t time_for(const struct cross *s, const struct shard *sh, const struct cmd_spec *spec)
{
    int64_t ms = time_on(s, sh);
    if (spec->spread == SPREAD_EVERY_OK && (spec->flags & CMD_WRITE))
        EACH_OF (other, s, s->held)
            if (time_on(s, other) > ms) ms = time_on(s, other);
    return ms;
}

void cross_run_on(struct cross *s, uint32_t shard, const struct request *rq, struct reply *reply,
                  bool part)
{
    struct shard *sh = s->shard[shard];
    struct exec *x = &s->home->run;
    bool own = sh->runs_to_end;
    x->cross = NULL; /* Run as a single-shard command, even if sh is the home shard. */
    int64_t own_ms = time_on(s, sh);
    sh->run.now_ms = time_for(s, sh, rq->spec);
    /* The home shard has admitted the transaction for all shards. */
    sh->runs_to_end = s->home->runs_to_end;
    (void)slab_use(sh->slab);
    if (part)
        shard_run_part(sh, rq, reply);
    else
        shard_run(sh, rq, reply);
    sh->runs_to_end = own;
    sh->run.now_ms = own_ms;
    (void)slab_use(s->home->slab);
    x->cross = s;
}

/* Serves the waiters of one shard as its own thread would. */
static void serve_on(struct cross *s, struct shard *sh, void (*serve)(struct shard *sh))
{
    struct exec *x = &s->home->run;
    x->cross = NULL; /* Run as single-shard commands, even if sh is the home shard. */
    sh->run.now_ms = time_on(s, sh);
    sh->serves_cross = s;
    (void)slab_use(sh->slab);
    serve(sh);
    (void)slab_use(s->home->slab);
    sh->serves_cross = NULL;
    x->cross = s;
}

void cross_serve(struct cross *s)
{
    bool again = true;
    while (again) {
        again = false;
        EACH_OF (sh, s, s->held) {
            if (!shard_has_ready(sh)) continue;
            serve_on(s, sh, shard_serve_waiters);
            /* If keys are still ready, the shard's WAL refuses writes and a retry is futile. */
            again |= !shard_has_ready(sh);
        }
    }
}

void cross_serve_kept(struct cross *s, struct shard *sh)
{
    serve_on(s, sh, shard_serve_kept);
}
