/* The keys of open transactions, and the engine that detects when another client changes them. The
 * engine receives changes only while a transaction has keys on its shard. */
#include "engines/txn/draft_priv.h"

#include "engines/engines.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/allowance.h"
#include "shard/base/memory/headroom.h"
#include "shard/db/cold.h"

#define LOADED_LIMITS 4 /* Loaded values may take so many times the limit of a workspace. */

struct txn_settings txn_settings;

/* The discarded overlays that each shard has to free. They are not in the engine's state, because
 * at shutdown a connection on another thread may outlive it. */
static struct inbox discarded[SHARDS_MAX];

/* ---- keys */

static struct bytes name_of(const void *item)
{
    return ((const struct txn_key *)item)->key.name;
}

static uint64_t hash_of(const void *item)
{
    return ((const struct txn_key *)item)->key.hash;
}

static struct txn_key *first_named(const struct engine_state *e, const struct db_key *key,
                                   struct table_pos *pos_out)
{
    return table_find(&e->keys, key->hash, key->name, name_of, pos_out);
}

struct txn_key *draft__first_named(const struct engine_state *e, const struct db_key *key)
{
    return first_named(e, key, NULL);
}

struct overlay *draft__overlay(struct draft *d, uint64_t shard)
{
    if (d->overlay[shard] != NULL) return d->overlay[shard];
    struct overlay *o = mem_zalloc(MEM_EXEC, sizeof *o);
    o->shard = d->shard[shard];
    o->engine = engine_state_on(o->shard, &txn_engine);
    o->scope = d->scope;
    o->listens = !d->is_alone;
    o->sees_expired = d->sees_expired;
    o->peeks.tag = MEM_EXEC;
    o->peeks_due_ms = INT64_MAX;
    ++*(o->listens ? &o->engine->overlays : &o->engine->deaf_overlays);
    if (o->listens) engine_listen(o->engine->host, true);
    draft_collect(o->shard);
    d->shards |= UINT64_C(1) << shard;
    return d->overlay[shard] = o;
}

struct txn_key *draft__find(const struct draft *d, const struct db_key *key)
{
    const struct overlay *o = d->overlay[slot_shard(key->slot, d->shard[0]->count)];
    struct txn_key *k = o != NULL ? first_named(o->engine, key, NULL) : NULL;
    while (k != NULL && (k->overlay != o || k->key.db != key->db))
        k = k->same_name;
    return k;
}

struct txn_key *draft__key(struct draft *d, const struct db_key *key, struct reply *reply)
{
    struct overlay *o = draft__overlay(d, slot_shard(key->slot, d->shard[0]->count));
    struct txn_key *k = draft__find(d, key);
    struct table_pos pos;
    size_t bytes = sizeof *k + key->name.len;
    (void)slab_use(o->shard->slab);
    if (k != NULL) return k;
    if (d->keys >= txn_settings.keys_max && !d->is_part) {
        reply_errorf(reply,
                     "ERR transaction too large: more than %lld keys. Split it, or raise "
                     "txn-max-keys",
                     (long long)txn_settings.keys_max);
        return NULL;
    }
    if (!draft__fits(d, bytes, reply)) return NULL;
    k = mem_alloc(MEM_EXEC, bytes);
    *k = (struct txn_key){.key = *key, .overlay = o, .next = o->keys, .due_ms = -1};
    if (key->name.len > 0) memcpy(k->name, key->name.data, key->name.len);
    k->key.name.data = k->name;
    k->same_name = first_named(o->engine, key, &pos);
    if (k->same_name != NULL) {
        table_replace(&o->engine->keys, &pos, k);
    } else if (!table_insert(&o->engine->keys, key->hash, k, hash_of, &pos)) {
        mem_free(MEM_EXEC, k, bytes);
        shard_reply_refused(reply, RC_NOMEM);
        return NULL;
    }
    d->keys++;
    d->bytes += (int64_t)bytes;
    return o->keys = k;
}

struct record *draft__stored(const struct txn_key *k)
{
    struct shard *s = k->overlay->shard;
    uint8_t access = s->run.access; /* That of the last request, which may be another client's. */
    s->run.access &= (uint8_t)~ACCESS_EXPIRED;
    if (k->overlay->sees_expired) s->run.access |= ACCESS_EXPIRED;
    bool exists = !draft__is_flushed(k->overlay, k->key.db) && shard_has_key(s, &k->key);
    s->run.access = access;
    return exists ? db_find(s->ks, &k->key) : NULL;
}

bool draft__is_offloaded(const struct txn_key *k)
{
    const struct keyspace *ks = k->overlay->shard->ks;
    const struct record *r = unlikely(db_tier(ks) != NULL) ? db_peek(ks, &k->key) : NULL;
    return r != NULL && record_is_cold(r);
}

bool draft__affords_loads(const struct draft *d, size_t bytes, struct reply *reply)
{
    uint64_t limit = account_limit(work_memory_for(scope_bytes(&d->scope)).tenant);
    if (bytes == 0 ||
        ((limit == 0 || bytes / LOADED_LIMITS < limit) && headroom_has(bytes + headroom_reserve())))
        return true;
    reply_error(reply, ERR_BUDGET);
    return false;
}

void draft__drop_copy(struct txn_key *k)
{
    struct exec x = {.shard = k->overlay->shard};
    if (k->copy != NULL) exec_free_copy(&x, k->copy);
    if (k->partial.fetched != NULL) exec_free_record(&x, k->partial.fetched);
    k->partial = (struct partial){.fetched = NULL};
    k->copy = NULL;
    k->kind = COPY_NONE;
}

void draft__set_copy_bytes(struct txn_key *k, int64_t bytes)
{
    budget_count_as_work(bytes - k->bytes);
    k->bytes = bytes;
}

static void free_saved(const struct saved_list *list)
{
    for (struct saved_args *s = list->first, *next; s != NULL; s = next) {
        next = s->next;
        mem_free(MEM_EXEC, s, s->bytes);
    }
}

static void free_key(struct engine_state *e, struct txn_key *k)
{
    struct table_pos pos;
    struct txn_key *first = first_named(e, &k->key, &pos), **link = &first;
    assert(first != NULL && !k->mounted);
    while (*link != k)
        link = &(*link)->same_name;
    *link = k->same_name;
    if (first == NULL)
        table_remove(&e->keys, &pos, hash_of);
    else
        table_replace(&e->keys, &pos, first);
    draft__drop_copy(k);
    draft__set_copy_bytes(k, 0);
    free_saved(&k->redo.commands);
    graph_ids_free(&k->redo.new_ids);
    mem_free(MEM_EXEC, k, sizeof *k + k->key.name.len);
}

static void remove_key(struct draft *d, struct txn_key **link)
{
    struct txn_key *k = *link;
    *link = k->next;
    d->bytes -= k->bytes + (int64_t)(sizeof *k + k->key.name.len);
    d->keys--;
    free_key(k->overlay->engine, k);
}

void draft__forget_absent(struct draft *d, struct txn_key *k)
{
    const struct saved_args *event = k->overlay->events.last;
    if (k->overlay->keys != k || !k->was_absent || k->written || k->is_guest || k->pushes > 0 ||
        (event != NULL && event->key == k))
        return;
    (void)slab_use(k->overlay->shard->slab);
    remove_key(d, &k->overlay->keys);
}

bool draft_each_key(const struct draft *d, bool (*each)(void *ctx, const struct db_key *key),
                    void *ctx)
{
    EACH_SHARD (i, d->shards) {
        for (const struct txn_key *k = d->overlay[i]->keys; k != NULL; k = k->next)
            if (!each(ctx, &k->key)) return false;
        EACH_IN (const struct peek, p, &d->overlay[i]->peeks)
            if (!each(ctx, &(struct db_key){.hash = p->hash, .slot = p->slot})) return false;
    }
    return true;
}

/* ---- Saving effects and messages for the commit. */

static bool holds_memory(struct draft *d, size_t bytes)
{
    if (d->memory.held == 0) d->memory = work_memory_for(scope_bytes(&d->scope));
    if (d->memory.tenant == 0) return work_memory_resize(&d->memory, bytes);
    return bytes - d->memory.held <= (d->is_part ? WORK_STEP_BYTES : DRAFT_TENANT_STEP_BYTES) ||
           work_memory_keep(&d->memory, bytes);
}

bool draft__fits(struct draft *d, size_t bytes, struct reply *reply)
{
    if (d->has_no_limit || d->bytes + (int64_t)bytes <= txn_settings.bytes_max) {
        if (holds_memory(d, (size_t)d->bytes + bytes)) return true;
        reply_error(reply, ERR_BUDGET);
        return false;
    }
    reply_errorf(reply,
                 "ERR transaction too large: its changes and its copies of values need more than "
                 "%lld bytes. Split it, or raise txn-max-bytes",
                 (long long)txn_settings.bytes_max);
    return false;
}

struct saved_args *draft__save(struct draft *d, struct saved_list *list, const struct bytes *argv,
                               uint32_t argc)
{
    size_t bytes = sizeof(struct saved_args) + argc * sizeof *argv;
    for (uint32_t i = 0; i < argc; i++)
        bytes += argv[i].len;
    struct saved_args *s = mem_alloc(MEM_EXEC, bytes);
    *s = (struct saved_args){.bytes = bytes, .argc = argc};
    uint8_t *text = (uint8_t *)(s->argv + argc);
    for (uint32_t i = 0; i < argc; text += argv[i++].len) {
        if (argv[i].len > 0) memcpy(text, argv[i].data, argv[i].len);
        s->argv[i] = bytes_view(text, argv[i].len);
    }
    *(list->first == NULL ? &list->first : &list->last->next) = s;
    d->bytes += (int64_t)bytes;
    return list->last = s;
}

void draft__drop_saved(struct draft *d, struct saved_list *list, const struct txn_key *k)
{
    list->last = NULL;
    for (struct saved_args **at = &list->first, *s; (s = *at) != NULL;) {
        if (s->key != k) {
            list->last = s;
            at = &s->next;
            continue;
        }
        *at = s->next;
        d->bytes -= (int64_t)s->bytes;
        mem_free(MEM_EXEC, s, s->bytes);
    }
}

bool draft_keep_push(struct draft *d, const struct request *rq, struct reply *reply)
{
    struct db_key key = db_key(rq->key.db, rq->argv[rq->spec->keys.first]);
    struct txn_key *k = draft__key(d, &key, reply);
    if (k == NULL || !draft__fits(d, rq->wire_bytes, reply)) return false;
    struct saved_args *push = draft__save(d, &k->overlay->pushes, rq->argv, rq->argc);
    push->key = k;
    k->pushes++;
    k->overlay->log_bytes += shard_log_bytes(rq);
    d->written |= UINT64_C(1) << k->overlay->shard->index;
    d->flags |= CMD_DENYOOM;
    if (!sandbox__may_push(d, push, reply)) return false;
    reply_status(reply, "QUEUED");
    return true;
}

bool draft_keep_message(struct draft *d, const struct request *rq, struct reply *reply)
{
    if (!draft__fits(d, rq->wire_bytes, reply)) return false;
    draft__save(d, &d->messages, rq->argv, rq->argc)->spec = rq->spec;
    reply_status(reply, "QUEUED");
    return true;
}

void draft_each_message(const struct draft *d, void (*each)(void *ctx, const struct request *rq),
                        void *ctx)
{
    for (const struct saved_args *s = d->messages.first; s != NULL; s = s->next)
        each(ctx, &(struct request){.spec = s->spec, .argv = s->argv, .argc = s->argc});
}

bool draft_run_pushes(struct draft *d, struct reply *reply)
{
    bool ok = true;
    EACH_SHARD (i, d->written) {
        struct saved_list pushes = d->overlay[i]->pushes;
        d->overlay[i]->pushes = (struct saved_list){.first = NULL};
        for (const struct saved_args *p = pushes.first; p != NULL && ok; p = p->next) {
            const struct request rq = {.spec = d->queues->push,
                                       .argv = p->argv,
                                       .argc = p->argc,
                                       .wire_bytes = (uint32_t)p->bytes,
                                       .key = p->key->key};
            reply->out->len = 0;
            ok = draft_run(d, UINT64_C(1) << i, &rq, reply);
        }
        free_saved(&pushes);
    }
    return ok;
}

bool draft_has_predicates(const struct draft *d)
{
    EACH_SHARD (i, d->shards)
        if (d->overlay[i]->predicates_count > 0) return true;
    return false;
}

bool draft_has_key(const struct draft *d, const struct db_key *key)
{
    return draft__find(d, key) != NULL;
}

/* ---- Flushes */

static void flush_overlay(struct draft *d, struct overlay *o, int32_t db)
{
    o->has_flushed = true;
    o->has_flushed_all |= db < 0;
    if (db < 0)
        memset(o->flushed, 0xff, sizeof o->flushed);
    else
        o->flushed[db / 64] |= UINT64_C(1) << db % 64;
    for (struct txn_key *k = o->keys; k != NULL; k = k->next) {
        if (db >= 0 && k->key.db != db) continue;
        draft__drop_copy(k);
        k->written = false;
        k->due_ms = -1;
    }
    struct saved_list before = o->effects;
    o->effects = (struct saved_list){.first = NULL};
    for (struct saved_args *e = before.first, *next; e != NULL; e = next) {
        next = e->next;
        e->next = NULL;
        if (e->key->written) {
            *(o->effects.first == NULL ? &o->effects.first : &o->effects.last->next) = e;
            o->effects.last = e;
        } else {
            d->bytes -= (int64_t)e->bytes;
            mem_free(MEM_EXEC, e, e->bytes);
        }
    }
}

void draft_flush(struct draft *d, int32_t db)
{
    struct slab *own = slab_use(NULL);
    for (uint32_t i = 0; i < d->shard[0]->count; i++) {
        struct overlay *o = draft__overlay(d, i);
        (void)slab_use(o->shard->slab);
        flush_overlay(d, o, db);
    }
    d->written = d->shards;
    (void)slab_use(own);
}

void draft_swap(struct draft *d, uint8_t a, uint8_t b)
{
    assert(d->shards == 0);
    for (uint32_t i = 0; i < d->shard[0]->count; i++) {
        struct overlay *o = draft__overlay(d, i);
        o->swaps = true;
        o->swapped[0] = a;
        o->swapped[1] = b;
    }
    d->written = d->shards;
}

bool draft_has_flushed(const struct draft *d, uint8_t db)
{
    return d->overlay[0] != NULL && draft__is_flushed(d->overlay[0], db);
}

/* ---- Guests: the keys of other nodes that a command across nodes needs here. */

bool draft_add_guest(struct draft *d, const struct db_key *key, struct reply *reply)
{
    struct slab *own = slab_use(NULL);
    struct txn_key *k = draft__key(d, key, reply);
    (void)slab_use(own);
    if (k == NULL) return false;
    k->is_guest = true;
    k->watched = true;
    k->kind = COPY_WHOLE;
    return true;
}

void draft_settle_guest(struct draft *d, const struct db_key *key)
{
    struct txn_key *k = draft__find(d, key);
    draft__drop_saved(d, &k->overlay->effects, k);
    k->written = false;
}

void draft_each_event(const struct draft *d, const struct db_key *key, draft_event *each, void *ctx)
{
    const struct txn_key *k = draft__find(d, key);
    for (const struct saved_args *e = k != NULL ? k->overlay->events.first : NULL; e != NULL;
         e = e->next)
        if (e->key == k) each(ctx, e->cls, e->event, e->argv, e->argc);
}

void draft_add_event(struct draft *d, const struct db_key *key, uint32_t cls, struct bytes name,
                     const struct bytes *fields, uint32_t count)
{
    struct txn_key *k = draft__find(d, key);
    if (k == NULL) return;
    /* The name is saved behind the fields, as two arguments of which the second terminates it. */
    struct buf argv = {.tag = MEM_EXEC};
    if (count > 0) buf_add(&argv, fields, count * sizeof *fields);
    buf_add(&argv, (struct bytes[]){name, bytes_view("", 1)}, 2 * sizeof name);
    struct saved_args *e = draft__save(d, &k->overlay->events, (const void *)argv.data, count + 2);
    e->key = k;
    e->cls = (enum notify_class)cls;
    e->event = (const char *)e->argv[count].data;
    e->argc = count;
    buf_free(&argv);
}

bool draft_has_written(const struct draft *d, const struct db_key *key)
{
    const struct txn_key *k = draft__find(d, key);
    return k != NULL && k->written;
}

int64_t draft_count_if_all_written(const struct draft *d)
{
    const struct txn_key *last = NULL;
    EACH_SHARD (i, d->shards)
        for (const struct txn_key *k = d->overlay[i]->keys; k != NULL; last = k, k = k->next)
            if (!k->written || (last != NULL && last->key.db != k->key.db)) return 0;
    return d->keys;
}

void draft_drop_guests(struct draft *d)
{
    struct slab *own = slab_use(NULL);
    EACH_SHARD (i, d->shards) {
        struct overlay *o = d->overlay[i];
        (void)slab_use(o->shard->slab);
        for (struct txn_key **link = &o->keys, *k; (k = *link) != NULL;) {
            if (!k->is_guest) {
                link = &k->next;
                continue;
            }
            draft__drop_saved(d, &o->effects, k);
            draft__drop_saved(d, &o->events, k);
            remove_key(d, link);
        }
        if (o->effects.first == NULL && o->pushes.first == NULL && !o->has_flushed)
            d->written &= ~(UINT64_C(1) << i);
    }
    (void)slab_use(own);
}

/* ---- Discarding and freeing a draft. */

void draft_discard(struct draft *d)
{
    EACH_SHARD (i, d->shards)
        inbox_add(&discarded[i], &d->overlay[i]->discarded);
    free_saved(&d->messages);
    work_memory_release(&d->memory);
    *d = (struct draft){.shard = d->shard, .queues = d->queues, .scope = d->scope};
}

static void free_overlay(struct overlay *o)
{
    for (struct txn_key *k = o->keys, *next; k != NULL; k = next) {
        next = k->next;
        free_key(o->engine, k);
    }
    free_saved(&o->effects);
    free_saved(&o->events);
    free_saved(&o->pushes);
    buf_free(&o->peeks);
    predicates__free(o);
    /* A wrong count would hide conflicts from other drafts. */
    assert((o->listens ? o->engine->overlays : o->engine->deaf_overlays) > 0);
    if (o->listens)
        engine_listen(o->engine->host, --o->engine->overlays > 0);
    else
        o->engine->deaf_overlays--;
    mem_free(MEM_EXEC, o, sizeof *o);
}

void draft_collect(struct shard *s)
{
    struct slab *own = slab_use(s->slab);
    for (struct inbox_link *l = inbox_take(&discarded[s->index]), *next; l != NULL; l = next) {
        next = l->next;
        free_overlay(container_of(l, struct overlay, discarded));
    }
    (void)slab_use(own);
}

/* ---- The engine's hooks. */

static void on_change(struct engine_state *e, const struct engine_change *c)
{
    for (struct txn_key *k = first_named(e, c->key, NULL); k != NULL; k = k->same_name) {
        /* Deleting a key that the transaction already saw as expired is no conflict. */
        bool still_absent = k->was_absent && c->record == NULL;
        if (k->key.db == c->key->db && k->watched && !still_absent) k->changed = k->stale = true;
    }
    peeks__note_change(e, c->key->hash);
    predicates__changed(e, c->key->db, c);
}

struct flush {
    int32_t db, with;
    const uint64_t *slots;
};

static void flush_key(void *ctx, void *item)
{
    const struct flush *f = ctx;
    for (struct txn_key *k = item; k != NULL; k = k->same_name) {
        bool in_slots = f->slots == NULL || (f->slots[k->key.slot / 64] >> k->key.slot % 64 & 1);
        if (k->watched && in_slots && (k->key.db == f->db || k->key.db == f->with))
            k->changed = k->stale = true;
    }
}

static void flushed(struct engine_state *e, uint8_t db, int32_t with, const uint64_t *slots)
{
    struct flush f = {.db = db, .with = with, .slots = slots};
    for (uint32_t i = 0; i < e->keys.buckets; i++)
        table_bucket_each(&e->keys, i, flush_key, &f);
    e->flushed = ++e->changes;
    predicates__changed(e, db, NULL);
    if (with >= 0) predicates__changed(e, (uint8_t)with, NULL);
}

static struct engine_state *open_engine(struct engine_host *host)
{
    struct engine_state *e = mem_zalloc(MEM_ENGINE, sizeof *e);
    e->host = host;
    return e;
}

static void close_engine(struct engine_state *e)
{
    if (e->sandbox != NULL) sandbox__free(e->sandbox);
    peeks__close(e);
    /* If overlays remain, connections on other threads are still closing and point at this state.
     * The process is about to exit, so it is not freed. */
    if (e->overlays + e->deaf_overlays == 0) mem_free(MEM_ENGINE, e, sizeof *e);
}

static void init(void)
{
    graph_offer_ids = redo__offer_ids;
}

const struct engine txn_engine = {.name = "txn",
                                  .id = ENGINE_ID(txn),
                                  .init = init,
                                  .open = open_engine,
                                  .close = close_engine,
                                  .needs_value = engine_needs_no_value,
                                  .on_change = on_change,
                                  .flushed = flushed};
