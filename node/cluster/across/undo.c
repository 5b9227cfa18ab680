/* node/cluster/across/undo.c: the undo list of a script that runs in place because its declared keys are on
 * this node. If the script then names a key of another node, or a claimed one, all that it has done is
 * taken back, and it runs again across nodes. This code runs inside the script, on its thread.
 *
 * A small value is changed in place, after a copy has been put on the list. So are the elements
 * of a large collection, whose changes have inverses. Any other change is made on a draft, which is
 * applied when the script ends. A list that outgrows the work budget makes the script leave too. */
#include "engines/search/version.h"
#include "engines/temporal/temporal.h"
#include "node/access/workspace/workspace.h"
#include "node/cluster/across/across_priv.h"
#include "node/data/cdc/cdc.h"
#include "node/requests/dispatch/forward.h"
#include "node/requests/dispatch/script.h"
#include "node/requests/pubsub/channels.h"
#include "node/requests/txn/txn.h"
#include "shard/base/log.h"
#include "shard/base/memory/veto.h"
#include "shard/exec/cross.h"
#include "shard/exec/inverse.h"
#include "shard/exec/replay.h"
#include "shard/exec/undone.h"

#define SMALL_BYTES 8192u
#define SEARCHED_MAX 16u /* A longer list is searched through `hashes`. */

struct saved_value {
    struct db_key key;     /* Its name is in the arena. */
    struct record *record; /* NULL if the key was absent. */
};

struct inverted { /* What one command has done to one large value. It is in the arena. */
    struct inverse inverse;
    struct inverted *earlier;
};

static _Thread_local struct undo {
    struct conn *conn;   /* NULL while no list is kept. */
    bool is_keyless;     /* The script declares no keys, and leaves at its first command on data. */
    struct request call; /* The script's own request. */
    struct buf values;   /* Each entry is a struct saved_value. */
    struct key_locks hashes;
    struct key_locks inverted;         /* The hashes of the keys whose changes have inverses. */
    struct inverted *latest, *stopped; /* Those after `stopped` are still taking notes. */
    struct arena names;
    struct arena_mark start;
    size_t bytes;
    uint64_t shards; /* Those with changes in place, whose atomic groups hold nothing else. */
    uint64_t began_ticks;
    struct buf messages; /* What the script has published, as items. */
    struct draft draft;
    struct work_memory memory;
} undo;

static size_t count_values(void)
{
    return COUNT_IN(struct saved_value, &undo.values);
}

/* ---- Ending the list */

static void restore(struct saved_value *v)
{
    struct shard *s = store__shard(v->key.slot);
    uint32_t events = s->events;
    s->events = 0;
    bool is_whole = v->record != NULL ? shard_put_admitted(s, &v->key, v->record)
                                      : store__apply(&v->key, OP_DEL, &v->key.name, 1);
    assert(is_whole);
    s->events = events;
    v->record = NULL;
}

static void stop_inverses(void)
{
    for (const struct inverted *i = undo.latest; unlikely(i != undo.stopped); i = i->earlier) {
        inverse_stop(&i->inverse);
        undo.bytes += sizeof *i + i->inverse.key.name.len + i->inverse.notes.cap;
    }
    undo.stopped = undo.latest;
}

static bool apply(void *unused, const struct db_key *key, uint32_t opcode, const struct bytes *args,
                  uint32_t argc)
{
    (void)unused;
    return store__apply(key, opcode, args, argc);
}

static void drop_list(bool undoes)
{
    struct slab *own = slab_use(NULL);
    stop_inverses();
    for (struct inverted *i = undo.latest; unlikely(i != NULL); i = i->earlier) {
        bool is_whole = !undoes || inverse_apply(&i->inverse, apply, NULL);
        assert(is_whole);
        buf_free(&i->inverse.notes);
    }
    undo.latest = undo.stopped = NULL;
    if (unlikely(undo.inverted.count > 0)) key_locks_free(&undo.inverted);
    if (unlikely(undo.memory.held > 0)) work_memory_release(&undo.memory);
    EACH_IN (struct saved_value, v, &undo.values) {
        if (v->record == NULL && !undoes) continue;
        (void)slab_use(store__shard(v->key.slot)->slab);
        if (undoes)
            restore(v);
        else
            record_free(v->record);
    }
    EACH_SHARD (i, undoes && undone_may_follow ? undo.shards : 0)
        undone_mark(&node.workers[i]->shard);
    (void)slab_use(own);
    if (count_values() > SEARCHED_MAX) key_locks_free(&undo.hashes);
    if (count_values() > SEARCHED_MAX) buf_free(&undo.values);
    arena_rewind(&undo.names, undo.start);
    undo.values.len = undo.bytes = undo.shards = 0;
    undone_may_follow = false;
    undo.conn = NULL;
}

static void drop_draft(void)
{
    uint64_t shards = undo.draft.shards;
    draft_discard(&undo.draft);
    EACH_SHARD (i, shards)
        draft_collect(&node.workers[i]->shard);
}

/* Lets all that the script has done so far take effect for good. */
static void keep_all(struct shard *s)
{
    if (undo.conn == NULL) return;
    undone_may_follow = false;
    if (unlikely(undo.draft.shards != 0)) {
        stop_inverses();
        struct slab *own = slab_use(NULL);
        if (!draft_apply(&undo.draft, true))
            log_warning("script", "a script was applied in part: the allocator refused a value");
        (void)slab_use(own);
        drop_draft();
    }
    if (unlikely(undo.messages.len > 0)) {
        scripts__publish(s, buf_bytes(&undo.messages), &undo.names);
        buf_free(&undo.messages);
    }
    drop_list(false);
}

/* A late script leaves too, because across nodes it blocks nobody and can always be killed. A hash
 * tag is the way to let it take its time. */
static bool undo_all(bool is_late)
{
    struct conn *c = undo.conn;
    if (c == NULL || (is_late && scripts__have_one_tag(worker_self(), &undo.call))) return false;
    bool wrote = count_values() > 0 || undo.inverted.count > 0 || undo.draft.written != 0;
    across_stats.undos += wrote;
    if (wrote || is_late) scripts__note(undo.call.argv[1], true);
    drop_draft();
    buf_free(&undo.messages);
    veto_begin_undo();
    drop_list(true);
    veto_end_undo();
    across__conn(c)->left_ticks = is_late ? undo.began_ticks : clock_ticks();
    worker_self()->script.again = true;
    conn_postpone(c, WAIT_TURN);
    return true;
}

/* ---- Before each command */

static bool is_saved(const struct db_key *key)
{
    if (count_values() > SEARCHED_MAX) return key_locks_has(&undo.hashes, key->hash + key->db);
    EACH_IN (const struct saved_value, v, &undo.values)
        if (v->key.hash == key->hash && v->key.db == key->db) return true;
    return false;
}

static bool is_inverted(const struct db_key *key)
{
    return unlikely(undo.inverted.count > 0) && key_locks_has(&undo.inverted, key->hash + key->db);
}

static struct db_key keep_key(struct db_key key)
{
    key.name.data = memcpy(arena_alloc(&undo.names, key.name.len + 1), key.name.data, key.name.len);
    return key;
}

/* Makes the command's changes of that large value leave inverses. Returns false if they have none. */
static bool invert(const struct db_key *key, const struct record *r, const struct request *rq)
{
    if (!inverse_exists(rq->spec) || (r != NULL && record_is_cold(r)) ||
        !inverse_is_affordable(rq, r, 0))
        return false;
    if (!is_inverted(key)) {
        if (!inverse_fits(r) || record_is_due(r, store__shard(key->slot)->run.now_ms)) return false;
        key_locks_add(&undo.inverted, key->hash + key->db, LOCK_CLAIM);
    }
    struct inverted *i = arena_alloc(&undo.names, sizeof *i);
    const struct db_key kept = keep_key(*key);
    inverse_begin(&i->inverse, &kept, r);
    i->earlier = undo.latest;
    undo.latest = i;
    return true;
}

/* Prepares a key for a change in place. Returns false if that could not be taken back. */
static bool save(const struct db_key *key, const struct request *rq)
{
    if (is_saved(key)) return true;
    struct shard *s = store__shard(key->slot);
    const struct record *r = db_peek(s->ks, key);
    size_t bytes = r == NULL ? 0 : record_is_cold(r) ? SIZE_MAX : value_bytes(r);
    /* A draft holds events back, and leaves no trace in history, a change stream or an index. */
    if (s->events != 0 || cdc_has_slots() || temporal_records(s, key) || search_covers(s, key) ||
        (!(undo.shards & shard_bit(s->index)) && shard_tx_has_logged(s)))
        return false;
    undone_may_follow |= undo.shards == 0;
    undo.shards |= shard_bit(s->index);
    if (bytes > SMALL_BYTES || is_inverted(key)) return invert(key, r, rq);
    struct saved_value v = {.key = keep_key(*key)};
    if (r != NULL) {
        struct slab *own = slab_use(s->slab);
        v.record = value_try_copy(r, key->name);
        (void)slab_use(own);
        if (v.record == NULL) return false;
    }
    undo.bytes += bytes + key->name.len + sizeof v;
    buf_add(&undo.values, &v, sizeof v);
    const struct saved_value *all = (const void *)undo.values.data;
    for (size_t i = undo.hashes.count; count_values() > SEARCHED_MAX && i < count_values(); i++)
        key_locks_add(&undo.hashes, all[i].key.hash + all[i].key.db, LOCK_CLAIM);
    return true;
}

static bool fits_in_place(const struct db_key *key, const struct request *rq)
{
    return (likely(undo.draft.shards == 0) || !draft_has_key(&undo.draft, key)) &&
           (!(rq->spec->flags & CMD_WRITE) || save(key, rq));
}

static bool runs_in_place(const struct request *rq)
{
    bool writes = rq->spec->flags & CMD_WRITE, fits = true;
    if (!writes && undo.draft.shards == 0) return true;
    if (rq->spec->flags & CMD_LINKED) return false; /* A draft finds the linked keys. */
    if (spec_is_simple(rq->spec, rq->argc)) return fits_in_place(&rq->key, rq);
    struct arena *arena = &worker_self()->args;
    struct arena_mark mark = arena_mark(arena);
    for (uint32_t *at, n = route__keys(arena, rq, &at); n > 0 && fits; n--) {
        struct db_key key = db_key(rq->key.db, rq->argv[at[n - 1]]);
        fits = fits_in_place(&key, rq);
    }
    arena_rewind(arena, mark);
    return fits;
}

static enum script_call run_on_draft(struct shard *s, const struct request *rq, struct reply *reply)
{
    struct worker *w = worker_self();
    struct draft *d = &undo.draft;
    stop_inverses();
    if (d->shards == 0) *d = txn_empty_draft(w, workspace_scope(undo.conn));
    d->is_part = d->is_alone = d->is_in_script = d->has_no_limit = true;
    d->sees_expired = rq->access & ACCESS_EXPIRED;
    struct arena_mark mark = arena_mark(&w->args);
    uint64_t held = s->run.cross != NULL ? s->run.cross->mask : shard_bit(s->index);
    uint64_t shards = dispatch__shards_of(w, rq) & held;
    arena_rewind(&w->args, mark);
    if (!draft_try(d, shards != 0 ? shards : shard_bit(s->index), rq, reply)) {
        *reply = (struct reply){.out = reply->out, .proto = reply->proto};
        reply->out->len = 0;
        return SCRIPT_CALL_LEAVES;
    }
    return SCRIPT_CALL_DONE;
}

static bool fits_budget(void)
{
    size_t bytes = undo.bytes + undo.messages.len;
    if (likely(bytes < WORK_STEP_BYTES)) return true;
    if (undo.memory.held == 0) undo.memory = work_memory_for(workspace_scope(undo.conn));
    return work_memory_resize(&undo.memory, bytes);
}

static enum script_call before_call(struct shard *s, const struct request *rq, struct reply *reply)
{
    if (undo.conn == NULL) return SCRIPT_CALL_RUNS;
    stop_inverses();
    if (unlikely(!fits_budget())) return SCRIPT_CALL_LEAVES;
    if (unlikely(rq->spec->run == NULL)) {
        if (rq->spec->script != IN_SCRIPT_PUBLISH) return SCRIPT_CALL_RUNS;
        wire__add_request(&undo.messages, rq);
        reply_i64(reply, (int64_t)channel_count_in_script(rq));
        return SCRIPT_CALL_DONE;
    }
    if (undo.is_keyless) return SCRIPT_CALL_LEAVES;
    bool is_plain = spec_is_simple(rq->spec, rq->argc) && !(rq->spec->traits & TRAIT_DB_ARGUMENT);
    if (likely(is_plain ? rq->spec->txn != IN_TXN_REFUSED : command__fits_draft(rq)))
        return likely(runs_in_place(rq)) ? SCRIPT_CALL_RUNS : run_on_draft(s, rq, reply);
    if (!(rq->spec->flags & CMD_WRITE) && undo.draft.written == 0) return SCRIPT_CALL_RUNS;
    /* MQ NACK and its like use more than their key, and cannot run across nodes. So the script stays. */
    if (is_plain) keep_all(s);
    return is_plain ? SCRIPT_CALL_RUNS : SCRIPT_CALL_LEAVES;
}

/* ---- Beginning */

/* All keys of a tagged workspace are in one slot. */
static bool needs_list(const struct conn *c)
{
    return across_is_on(c) && !(workspace_is_bound(c) && scope_is_tagged(workspace_scope(c)));
}

/* An EXEC with such a script has gone across nodes already, and a TXN has its own draft. */
static bool begin(struct shard *s)
{
    const struct conn *c = worker_self()->running;
    if (c == NULL || !proxy_is_one_address(c) || s->origin != NULL ||
        c->last_spec->spread != SPREAD_SCRIPT || !needs_list(c))
        return false;
    if (undo.values.tag != MEM_SCRIPT) {
        undo.values.tag = undo.messages.tag = MEM_SCRIPT;
        arena_init(&undo.names);
    }
    undo.start = arena_mark(&undo.names);
    undo.began_ticks = s->ticks;
    undo.conn = c->worker->conns[c->index];
    undo.call = (struct request){.spec = s->run.spec, .argv = s->run.argv, .argc = s->run.argc};
    undo.is_keyless = bytes_equal(s->run.argv[2], BYTES_LIT("0"));
    return true;
}

static bool may_leave(struct conn *c, const struct request *rq)
{
    return needs_list(c) && !script_keeps_to_keys(&c->worker->shard, rq, workspace_scope(c));
}

void undo__init(void)
{
    script_host.undo_begins = begin;
    script_host.undo_call = before_call;
    script_host.undo_all = undo_all;
    script_host.undo_ends = keep_all;
    script_may_leave = may_leave;
}

void undo__close(void)
{
    buf_free(&undo.values);
    if (undo.values.tag == MEM_SCRIPT) arena_free(&undo.names);
}
