/* Garbage collection: sweeps over all chains, in slices. Every node trims its own chains. Only a
 * primary drops a whole chain, and it logs that, because its next entry for the key depends on what
 * its replicas still have. */
#include "engines/temporal/history_priv.h"

#define CHAINS_PER_CLOCK_READING 16u
#define SWEEPS_PER_RETENTION 8
#define REST_MS_MIN 100
#define REST_MS_MAX 10000
/* The collector rests 1 ms for this many keys. That keeps sweeps to about a tenth of a shard's
 * time. */
#define KEYS_PER_REST_MS 500u
/* A value of this size or more keeps its history image (a full copy) even while it is unchanged, so
 * that the next small change need not copy it again. */
#define LARGE_VALUE_BYTES (64u << 10)

static bool is_obsolete(const struct history *h, const struct chain *c, const struct db_key *key,
                        int64_t horizon_ms)
{
    if (chain_last(c)->time_ms >= horizon_ms) return false;
    if (horizon_ms == NEVER || (chain_last(c)->flags & (ENTRY_BASE | ENTRY_BACKWARD))) return true;
    /* Peek only, so that an offloaded value is not loaded. */
    const struct record *r = db_peek(h->shard->ks, key);
    return r == NULL || value_bytes(r) < LARGE_VALUE_BYTES;
}

/* Returns true if the key's history may be dropped now. */
static bool may_forget(const struct history *h, const struct db_key *key)
{
    const struct shard *s = h->shard;
    return history_may_log(h) && !shard_keeps_history(s->shared) &&
           (!key_locks_any(&s->locks) || !key_locks_hold(&s->locks, key->hash, key->name)) &&
           engine_reserve(h->host, key->name.len);
}

static void sweep_step(struct history *h)
{
    struct chain *c = *h->sweep;
    if (c->forgotten != 0) {
        chain_free_some(h, h->sweep);
        return;
    }
    struct db_key key = chain_key(c);
    /* A slot that is on its way here may bring an earlier horizon, and its source drops whole chains. */
    bool is_moving = slot_horizon(h, key.slot) == NEVER;
    int64_t horizon_ms = is_moving ? rules_expired(h, &key) : rules_horizon(h, &key);
    if (!is_moving && is_obsolete(h, c, &key, horizon_ms) && may_forget(h, &key)) {
        history_forget(h, &key);
        return;
    }
    /* A chain that no rule covers is not trimmed, because a lagging replica may still receive a new
     * rule for it. */
    uint32_t end = horizon_ms == NEVER ? c->first : chain_after(c, horizon_ms - 1);
    if (end == c->first || !chain_trim(h, c, end - 1 - c->entries[end - 1]->depth))
        h->sweep = &c->next;
}

static void count_as_freeing(struct history *h, int64_t bytes)
{
    h->shard->shared->freeing += bytes - h->freeing_bytes;
    h->freeing_bytes = bytes;
}

/* Trimming is not logged. So a crowded replica waits for the sweep before it applies writes for
 * which its primary had that memory back (shard_awaits_freeing()). */
void history_collect_now(struct history *h)
{
    h->sweep = &h->chains;
    if (h->started && !h->paused && !history_may_log(h) && history_is_crowded(h))
        count_as_freeing(h, (int64_t)h->stats.bytes);
    if (h->started) engine_wake(h->host);
}

/* The clock alone would free too much, because a later record may lengthen a rule. */
void temporal_collect_replayed(struct shard *s, int64_t at_ms)
{
    if (!temporal_is_on(s)) return;
    struct history *h = history_of(s);
    assert(!h->started && !h->save.on);
    int64_t now_ms = history_now_ms(h);
    rules_advance_to(h, at_ms < now_ms ? at_ms : now_ms);
    for (h->sweep = &h->chains; *h->sweep != NULL;)
        sweep_step(h);
    h->sweep = NULL;
}

static void on_rested(struct timer *t)
{
    struct history *h = container_of(t, struct history, sweep_timer);
    if (h->sweep == NULL) history_collect_now(h);
}

static void rest(struct history *h)
{
    int64_t ms = h->rules != NULL ? REST_MS_MAX : 0;
    for (const struct rule *r = h->rules; r != NULL; r = r->next)
        if (r->retain_ms / SWEEPS_PER_RETENTION < ms) ms = r->retain_ms / SWEEPS_PER_RETENTION;
    h->sweep_timer.fire = on_rested;
    reactor_arm(&h->shard->reactor, &h->sweep_timer,
                (uint64_t)(REST_MS_MIN + ms) + h->stats.keys / KEYS_PER_REST_MS);
}

bool history_collect(struct engine_state *e, uint32_t budget_us)
{
    struct history *h = history_from(e);
    const struct clock *clock = h->shard->reactor.clock;
    uint64_t until_ns = clock_mono_ns(clock) + (uint64_t)budget_us * 1000;
    history_end_claim(h);
    slot_horizons_log(h);
    if (!h->started || h->sweep == NULL) return false;
    rules_advance(h);
    for (uint32_t n = 1; *h->sweep != NULL && !h->save.on; n++) {
        sweep_step(h);
        if (n % CHAINS_PER_CLOCK_READING == 0 && clock_mono_ns(clock) >= until_ns) return true;
    }
    h->sweep = NULL;
    count_as_freeing(h, 0);
    h->swept_bytes = h->stats.bytes;
    history_free_sandbox(h);
    if (h->rules == NULL && h->chains == NULL)
        history_switch(h, false);
    else
        rest(h);
    return false;
}
