/* The shard's side of WATCH, on the thread that holds it. Commits and deletes mark watchers
 * directly. This file handles the other changes: a watched key that expires, and a database that
 * is flushed or swapped. */
#include "shard/exec/exec_priv.h"
#include "shard/exec/shard.h"

bool shard_watch(struct shard *s, uint64_t watcher, uint8_t db, const struct bytes *keys,
                 uint32_t count)
{
    int64_t now_ms = reactor_now_ms(&s->reactor);
    for (uint32_t i = 0; i < count; i++) {
        struct db_key key = db_key(db, keys[i]);
        const struct record *r = db_peek(s->ks, &key);
        if (!watch_add(&s->watches, watcher, &key, r != NULL && record_expired(r, now_ms)))
            return false;
    }
    return true;
}

struct judge {
    const struct keyspace *ks;
    int64_t now_ms;
    int32_t with; /* The other database of a SWAPDB, or -1 for a flush. */
};

static enum watch_verdict check_time(void *ctx, const struct db_key *key, bool expired)
{
    const struct judge *j = ctx;
    if (expired) return WATCH_SAME;
    const struct record *r = db_peek(j->ks, key);
    return r != NULL && record_expired(r, j->now_ms) ? WATCH_CHANGED : WATCH_SAME;
}

void shard_unwatch(struct shard *s, uint64_t watcher)
{
    (void)watch_drop(&s->watches, watcher);
}

bool shard_watch_changed(struct shard *s, uint64_t watcher, int64_t now_ms)
{
    struct judge j = {.ks = s->ks, .now_ms = now_ms};
    watch_check_watcher(&s->watches, watcher, check_time, &j);
    return watch_has_changed(&s->watches, watcher);
}

bool shard_unwatch_changed(struct shard *s, uint64_t watcher, int64_t now_ms)
{
    (void)shard_watch_changed(s, watcher, now_ms);
    return watch_drop(&s->watches, watcher);
}

/* Decides whether a flush or swap changes a watched key. An expired key counts as absent, both
 * before and after. */
static enum watch_verdict check_db(void *ctx, const struct db_key *key, bool expired)
{
    const struct judge *j = ctx;
    const struct record *before = db_peek(j->ks, key), *after = NULL;
    if (j->with >= 0) {
        struct db_key other = *key;
        other.db = (uint8_t)j->with;
        after = db_peek(j->ks, &other);
    }
    if (before == NULL && after == NULL) return WATCH_SAME;
    bool late = after != NULL && record_expired(after, j->now_ms);
    if (expired) return after == NULL ? WATCH_NOT_EXPIRED : late ? WATCH_SAME : WATCH_CHANGED;
    return before == NULL && late ? WATCH_IS_EXPIRED : WATCH_CHANGED;
}

void exec_touch_db(struct exec *x, uint8_t db, int32_t with)
{
    if (unlikely(x->shard->engines_listen != 0)) engine__flushed(x, db, with);
    if (unlikely(x->shard->waiters.count != 0)) waiters_ready_db(&x->shard->waiters, db);
    struct watches *ws = &x->shard->watches;
    if (ws->count == 0) return;
    if (ws->hear != NULL) ws->hear(ws->hear_ctx, NULL, false);
    int64_t now_ms = x->replay & REPLAY_COMMIT ? x->shard->run.now_ms : x->now_ms;
    struct judge j = {.ks = x->ks, .now_ms = now_ms, .with = with};
    watch_check_db(ws, db, check_db, &j);
}
