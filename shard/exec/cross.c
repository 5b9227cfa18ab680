/* While a command runs, x->shard and x->ks are those of the key it looked at last, and the thread's slab is that
 * of this shard: what is made or freed then belongs there. Commands open a key, change it and commit before they
 * open another, so this needs no care of theirs but in two cases: a value made before its key is opened
 * (exec_build_for), and a record that would move to another shard (RENAME copies it). Logs are named by the
 * slot of the key told, so units may come in any order.
 *
 * What another thread sees of it is ordered by the barrier: a pause lies between a release of its own and an acquire. */
#include "shard/exec/cross.h"

#include "shard/exec/block.h"
#include "shard/exec/exec_priv.h"

static int64_t time_on(const struct cross *s, const struct shard *sh)
{
    return sh == s->home ? s->home_ms : s->others_ms;
}

struct shard *exec__core_of(const struct exec *x, uint16_t slot)
{
    return x->cross->shard[slot_shard(slot, x->cross->count)];
}

void exec__switch_shard(struct exec *x, uint16_t slot)
{
    struct shard *s = exec__core_of(x, slot);
    if (s == x->shard) return;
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

/* Who was paused goes on with a pass that may have begun before: nothing that was seen here is earlier there, nor a transaction
 * that is granted there only then. */
static void raise_time(struct shard *s, int64_t now_ms)
{
    if (reactor_now_ms(&s->reactor) < now_ms) s->reactor.wall_us = now_ms * 1000;
    if (s->run.now_ms < now_ms) s->run.now_ms = now_ms;
}

void cross_begin(struct cross *s)
{
    struct exec *x = &s->home->run;
    s->in_tx = false;
    s->home_ms = s->others_ms = x->now_ms;
    for (uint32_t i = 0; i < s->count; i++) {
        struct shard *sh = s->shard[i];
        if (sh == s->home) continue;
        shard_pass_begin(sh);
        /* No shard's time goes back by what ran here. */
        if (sh->run.now_ms > s->others_ms) s->others_ms = sh->run.now_ms;
    }
    if (!s->inside) s->home_ms = s->others_ms;
    for (uint32_t i = 0; i < s->count; i++)
        if (s->shard[i] != s->home || !s->inside) raise_time(s->shard[i], s->others_ms);
    x->cross = s;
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

static bool has_logged(const struct cross *s)
{
    bool logged = false;
    for (uint64_t left = s->mask; left != 0; left &= left - 1)
        logged |= shard_tx_has_logged(s->shard[__builtin_ctzll(left)]);
    return logged;
}

void cross_widen(struct cross *s, uint64_t txid)
{
    uint64_t all = UINT64_MAX >> (64 - s->count);
    bool logged = s->in_tx && has_logged(s);
    for (uint32_t i = 0; i < s->count && s->in_tx; i++) {
        struct shard *sh = s->shard[i];
        if (sh->tx.open && logged)
            shard_tx_mark(sh); /* what others logged names its part of what was begun */
        if (sh->tx.open)
            shard_tx_widen(sh, txid, all);
        else
            shard_tx_begin(sh, txid, all);
    }
    s->mask = all;
}

/* If no shard has logged anything there is no transaction: no part of it is marked anywhere. */
void cross_tx_end(struct cross *s)
{
    bool logged = has_logged(s);
    for (uint64_t left = s->mask; left != 0; left &= left - 1) {
        struct shard *sh = s->shard[__builtin_ctzll(left)];
        if (logged)
            shard_tx_end(sh);
        else
            shard_tx_cancel(sh);
    }
    s->in_tx = false;
}

void cross_run(struct cross *s, const struct request *rq, struct reply *reply)
{
    if (!cross_admit(s, rq->spec->flags, shard_log_bytes(rq), reply)) {
        stat_bump(&s->home->cmd_stats[rq->spec->id].rejected, 1);
        return;
    }
    /* What it says of time counts from that of its key. */
    if (s->inside && rq->spec->keys.first > 0) exec__switch_shard(&s->home->run, rq->key.slot);
    shard_run(s->home, rq, reply);
    go_home(s);
}

void cross_run_on(struct cross *s, uint32_t shard, const struct request *rq, struct reply *reply,
                  bool part)
{
    struct shard *sh = s->shard[shard];
    struct exec *x = &s->home->run;
    bool own = sh->runs_to_end;
    x->cross = NULL; /* sh may be home */
    sh->run.now_ms = time_on(s, sh);
    sh->runs_to_end = s->home->runs_to_end; /* the home shard has decided for all */
    (void)slab_use(sh->slab);
    if (part)
        shard_run_part(sh, rq, reply);
    else
        shard_run(sh, rq, reply);
    sh->runs_to_end = own;
    (void)slab_use(s->home->slab);
    x->cross = s;
}

/* On its own, as its thread would. */
static void serve_on(struct cross *s, struct shard *sh, void (*serve)(struct shard *sh))
{
    struct exec *x = &s->home->run;
    x->cross = NULL; /* c may be home */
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
        for (uint32_t i = 0; i < s->count; i++) {
            if (!shard_has_ready(s->shard[i])) continue;
            serve_on(s, s->shard[i], shard_serve_waiters);
            again |= !shard_has_ready(s->shard[i]); /* else its log takes nothing */
        }
    }
}

void cross_serve_kept(struct cross *s, struct shard *sh)
{
    serve_on(s, sh, shard_serve_kept);
}
