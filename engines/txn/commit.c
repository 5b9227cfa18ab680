/* Commits a transaction. If no key that it used has changed, its effects are applied the way a
 * replica applies them, as one atomic transaction in the WALs. Effects depend on no clock and no
 * randomness, so the committed data matches the commands' replies. */
#include "engines/txn/draft_priv.h"
#include "shard/base/log.h"
#include "shard/base/memory/veto.h"
#include "shard/base/planted.h"
#include "shard/exec/cross.h"
#include "shard/exec/images.h"
#include "shard/exec/log_value.h"
#include "shard/exec/rename.h"
#include "shard/exec/replay.h"
#include "shard/types/cold.h"

void draft__reply_conflict(const struct overlay *o, struct reply *reply, const char *what,
                           struct bytes name, const char *how)
{
    name = scope_remove(scope_bytes(&o->scope), name);
    reply_errorf(reply,
                 "TXNCONFLICT %s '%.*s' %s since this transaction first used it. Nothing was "
                 "committed: retry the transaction",
                 what, SHOWN(name), how);
}

static bool is_unchanged(const struct overlay *o, struct reply *reply)
{
    for (const struct txn_key *k = o->keys; k != NULL; k = k->next) {
        bool expired = k->due_ms >= 0 && k->due_ms <= draft__passed_ms(o);
        if (!k->changed && !expired) continue;
        draft__reply_conflict(o, reply, "key", k->key.name,
                              expired ? "has expired" : "has changed");
        return false;
    }
    return peeks__hold(o, reply) && predicates__hold(o, reply);
}

void draft_growth(const struct draft *d, int64_t *keys_out, int64_t *bytes_out)
{
    *keys_out = *bytes_out = 0;
    EACH_SHARD (i, d->written) {
        for (const struct saved_args *p = d->overlay[i]->pushes.first; p != NULL; p = p->next)
            *bytes_out += (int64_t)p->bytes;
        for (const struct txn_key *k = d->overlay[i]->keys; k != NULL; k = k->next) {
            if (!k->written) continue;
            const struct record *stored = db_peek(d->shard[i]->ks, &k->key);
            *keys_out += (k->copy != NULL) - (stored != NULL);
            *bytes_out += k->bytes + (k->kind == COPY_PARTIAL ? k->partial.growth : 0);
            if (stored != NULL && k->kind == COPY_WHOLE)
                *bytes_out -= (int64_t)(record_is_cold(stored) ? value_stored_bytes(stored)
                                                               : value_bytes(stored));
        }
    }
}

bool draft__apply(struct shard *s, const struct db_key *key, uint32_t opcode,
                  const struct bytes *args, uint32_t argc)
{
    struct journal_record record = {.args = args,
                                    .argc = argc,
                                    .opcode = opcode,
                                    .slot = key->slot,
                                    .db = key->db,
                                    .log = (uint16_t)s->index,
                                    .logs = (uint16_t)s->count};
    return shard_apply_admitted(s, record);
}

/* Sends the keyspace notifications that the original commands produced, not those of the replayed
 * effects. */
static void report_events(const struct overlay *o)
{
    struct shard *s = o->shard;
    for (const struct saved_args *e = o->events.first; e != NULL; e = e->next) {
        struct exec_event event = {.shard = s,
                                   .key = e->key->key,
                                   .cls = e->cls,
                                   .name = e->event,
                                   .fields = {.first = e->argv, .count = e->argc, .step = 1},
                                   .lsn = shard_newest_lsn(s)};
        if (s->events & e->cls) s->on_event(s->on_event_ctx, &event);
    }
}

static bool push_all(const struct overlay *o, const struct cmd_spec *spec)
{
    struct buf none = {.tag = MEM_EXEC};
    struct reply reply = {.out = &none, .proto = 2, .muted = true};
    for (const struct saved_args *p = o->pushes.first; p != NULL && !reply.errored; p = p->next) {
        struct request rq = {.spec = spec,
                             .argv = p->argv,
                             .argc = p->argc,
                             .wire_bytes = (uint32_t)p->bytes,
                             .key = p->key->key};
        veto_begin_exemption();
        shard_run_admitted(o->shard, &rq, &reply);
        veto_end_exemption();
    }
    return !reply.errored;
}

/* Effects ignore TTLs, and would build on a value that the transaction saw as expired. */
static bool hides_expired(const struct txn_key *k)
{
    return k->written && k->was_absent && db_peek(k->overlay->shard->ks, &k->key) != NULL;
}

static void each_about_all_keys(const struct overlay *o, draft_effect *each, void *ctx)
{
    char a[NUM_I64_TEXT_MAX], b[NUM_I64_TEXT_MAX];
    if (o->swaps)
        each(ctx, &(struct db_key){.db = 0}, OP_SWAPDB,
             (struct bytes[]){bytes_view(a, num_format_u64(a, o->swapped[0])),
                              bytes_view(b, num_format_u64(b, o->swapped[1]))},
             2);
    if (o->has_flushed_all) each(ctx, &(struct db_key){.db = 0}, OP_FLUSHALL, NULL, 0);
    for (uint32_t db = 0; o->has_flushed && !o->has_flushed_all && db < DATABASES_MAX; db++)
        if (draft__is_flushed(o, db))
            each(ctx, &(struct db_key){.db = (uint8_t)db}, OP_FLUSHDB, NULL, 0);
}

void draft_apply_to_all_keys(void *shard, const struct db_key *key, uint32_t opcode,
                             const struct bytes *args, uint32_t argc)
{
    const struct db_key all = {.slot = JOURNAL_SLOT_ALL, .db = key->db};
    bool ok = draft__apply(shard, &all, opcode, args, argc);
    assert(ok); /* A replayed flush or swap refuses nothing. */
    shard_free_some(shard);
}

void draft_each_effect(const struct draft *d, draft_effect *each, void *ctx)
{
    if (d->overlay[0] != NULL) each_about_all_keys(d->overlay[0], each, ctx);
    EACH_SHARD (i, d->written) {
        assert(d->overlay[i]->pushes.first == NULL);
        for (const struct txn_key *k = d->overlay[i]->keys; k != NULL; k = k->next)
            if (hides_expired(k)) each(ctx, &k->key, OP_DEL, &k->key.name, 1);
        for (const struct saved_args *e = d->overlay[i]->effects.first; e != NULL; e = e->next)
            each(ctx, &e->key->key, e->opcode, e->argv, e->argc);
    }
}

/* A part's keys have left the CPU's cache while it waited for the decision. */
static void prefetch_written(const struct overlay *o)
{
    struct db_key keys[EXEC_KEYS_AHEAD];
    uint32_t count = 0;
    for (const struct txn_key *k = o->keys; k != NULL && count < COUNT_OF(keys); k = k->next)
        if (k->written) keys[count++] = k->key;
    if (count > 1) exec_load(o->shard->ks, keys, count, true);
}

static bool apply_overlay(const struct overlay *o, bool announces)
{
    struct shard *s = o->shard;
    uint32_t events = s->events;
    bool ok = true;
    (void)slab_use(s->slab);
    s->events = 0;
    prefetch_written(o);
    each_about_all_keys(o, draft_apply_to_all_keys, s);
    for (const struct txn_key *k = o->keys; k != NULL; k = k->next)
        if (hides_expired(k)) ok &= draft__apply(s, &k->key, OP_DEL, &k->key.name, 1);
    for (const struct saved_args *e = o->effects.first; e != NULL; e = e->next) {
        /* An effect on a key that was not checked for conflicts could undo another client's write. */
        assert(e->key->overlay == o && e->key->watched && e->key->written);
        ok &= draft__apply(s, &e->key->key, e->opcode, e->argv, e->argc);
    }
    s->events = events;
    if (announces) report_events(o);
    return ok;
}

/* Returns the size of the value if the effect is a RENAME that must log it, and otherwise 0. */
static size_t renamed_log_bytes(const struct shard *s, const struct saved_args *e)
{
    if (e->opcode != OP_RENAME) return 0;
    struct db_key to = db_key(e->key->key.db, e->argv[1]);
    const struct record *r = db_peek(s->ks, &e->key->key);
    if (r == NULL ||
        (rename_host.may_log_names != NULL && rename_host.may_log_names(s, &e->key->key, &to)))
        return 0;
    return record_is_cold(r) ? e->key->stored_bytes : exec_value_log_bytes_as(r, to.name);
}

static void add_images(const struct shard *s, const struct saved_args *first, struct images *to)
{
    for (const struct saved_args *e = first; e != NULL; e = e->next) {
        uint64_t before = to->count;
        if (!e->key->needs_image)
            image_judge->add(s, &e->key->key, e->opcode, e->argv + 1, e->argc - 1, to);
        e->key->needs_image |= to->count > before;
    }
}

/* Returns false after an error reply if the copies that history needs of the keys do not fit. */
static bool fits_history(const struct draft *d, struct reply *reply)
{
    const struct image_judge *judge = image_judge;
    struct images all = {.bytes = 0};
    if (judge == NULL || d->written == 0) return true;
    EACH_SHARD (i, d->written) {
        for (struct txn_key *k = d->overlay[i]->keys; k != NULL; k = k->next)
            k->needs_image = false;
        add_images(d->shard[i], d->overlay[i]->effects.first, &all);
        add_images(d->shard[i], d->overlay[i]->pushes.first, &all);
    }
    const char *error =
        judge->refusal(d->shard[__builtin_ctzll(d->written)], scope_bytes(&d->scope), all);
    if (error != NULL) reply_error(reply, error);
    return error == NULL;
}

/* Asks for the room to log all effects, as one command of the workspace would. */
static bool affords_logging(const struct draft *d, struct reply *reply)
{
    struct exec x = {.access = ACCESS_SCOPED};
    size_t bytes = 0;
    EACH_SHARD (i, d->written) {
        x.shard = d->shard[i];
        bytes += d->overlay[i]->log_bytes;
        for (const struct saved_args *e = d->overlay[i]->effects.first; e != NULL; e = e->next)
            bytes += renamed_log_bytes(x.shard, e);
    }
    if (bytes == 0 || !exec_lacks_room_to_log(&x, bytes)) return true;
    shard_reply_refused(reply, RC_NOMEM);
    return false;
}

/* The effects load the values that have been offloaded since the commands ran. */
static bool affords_loads(const struct draft *d, struct reply *reply)
{
    size_t bytes = 0;
    EACH_SHARD (i, d->written)
        for (const struct txn_key *k = d->overlay[i]->keys; k != NULL; k = k->next)
            if (k->written && draft__is_offloaded(k)) bytes += k->stored_bytes;
    return draft__affords_loads(d, bytes, reply);
}

/* Runs admission before the conflict check, because admission may evict keys. */
static bool may_commit(struct draft *d, struct reply *reply)
{
    draft_catch_up(d);
    if (d->scope.len > 0 && !affords_logging(d, reply)) return false;
    EACH_SHARD (i, d->written) {
        (void)slab_use(d->shard[i]->slab);
        if (!shard_admit(d->shard[i], d->flags | CMD_WRITE, d->overlay[i]->log_bytes, reply))
            return false;
    }
    EACH_SHARD (i, d->shards)
        if (!planted(WATCH_UNCHECKED) && !is_unchanged(d->overlay[i], reply)) return false;
    EACH_SHARD (i, d->written)
        for (const struct saved_args *p = d->overlay[i]->pushes.first; p != NULL; p = p->next)
            if (!sandbox__may_push(d, p, reply)) return false;
    return affords_loads(d, reply) && fits_history(d, reply);
}

bool draft_may_commit(struct draft *d, struct reply *reply)
{
    struct slab *own = slab_use(NULL);
    bool ok = may_commit(d, reply);
    (void)slab_use(own);
    return ok;
}

void draft_announce(const struct draft *d)
{
    EACH_SHARD (i, d->written)
        report_events(d->overlay[i]);
}

bool draft_apply(const struct draft *d, bool announces)
{
    bool ok = true;
    /* Effects build on the values that were validated, so nothing may have slipped past a claim. */
    EACH_SHARD (i, d->is_part ? d->written : 0)
        for (const struct txn_key *k = d->overlay[i]->keys; k != NULL; k = k->next)
            assert_slow(!k->written || !k->changed || planted(WATCH_UNCHECKED));
    EACH_SHARD (i, d->written)
        ok &= apply_overlay(d->overlay[i], announces) && push_all(d->overlay[i], d->queues->push);
    return ok;
}

static bool apply_all(const struct draft *d, uint64_t txid, struct reply *reply)
{
    struct cross logs = {.mask = d->written};
    assert((d->written & ~d->shards) == 0);
    EACH_SHARD (i, d->shards & ~d->written)
        assert(d->overlay[i]->effects.first == NULL && d->overlay[i]->pushes.first == NULL);
    EACH_SHARD (i, d->written)
        logs.shard[i] = d->shard[i];
    cross_tx_begin(&logs, txid);
    bool ok = draft_apply(d, true);
    cross_tx_end(&logs);
    if (ok) return true;
    log_warning("txn", "a transaction was committed in part: the allocator refused a value");
    reply_error(reply, "ERR TXN.COMMIT partial: the allocator refused a value, and some writes are "
                       "missing. Check the keys, and set maxmemory below the machine's memory");
    return false;
}

bool draft_commit(struct draft *d, uint64_t txid, struct reply *reply)
{
    struct slab *own = slab_use(NULL);
    bool ok = may_commit(d, reply) && apply_all(d, txid, reply);
    (void)slab_use(own);
    return ok;
}
