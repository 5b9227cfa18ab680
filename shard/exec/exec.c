/* The API of data commands (exec.h): key lookup with lazy expiry, commits, keyspace events, WAL
 * records and argument parsing. It runs on the thread that holds the shard. */
#include "shard/exec/exec.h"
#include "shard/exec/images.h"

#include <limits.h>
#include <math.h>

#include "shard/base/memory/headroom.h"
#include "shard/base/memory/veto.h"
#include "shard/base/scope.h"
#include "shard/db/cold.h"
#include "shard/exec/cross.h"
#include "shard/exec/engine_key.h"
#include "shard/exec/engines.h"
#include "shard/exec/exec_priv.h"
#include "shard/exec/log_value.h"
#include "shard/exec/meter.h"
#include "shard/exec/shard.h"
#include "shard/exec/tap.h"
#include "shard/exec/timed_kind.h"
#include "shard/exec/undone.h"
#include "shard/types/trail.h"

/* A value of up to this many elements is freed at once, which takes a few microseconds. Larger
 * ones go to the background task. */
#define FREE_AT_ONCE_MAX 64
/* A command deletes at most this many expired fields, unless it needs them all gone. */
#define FIELDS_AT_ONCE_MAX 256u
#define FIELD_NAMES_BYTES_MAX (256u << 10)
/* When this many bytes already wait to be freed in the background, exec_free_copy() frees its
 * record immediately instead. */
#define FREEING_BYTES_MAX (8 << 20)
#define UNASKED_LOG_BYTES (1u << 20)

/* True if `name` is the key by which the request was routed, so that its hash is known. */
static inline bool is_routed(const struct exec *x, struct bytes name)
{
    return name.data == x->key.name.data && name.len == x->key.name.len;
}

struct db_key exec_key_db(const struct exec *x, struct bytes name, uint8_t db)
{
    if (is_routed(x, name)) {
        struct db_key key = x->key;
        key.db = db;
        return key;
    }
    return db_key(db, name);
}

struct db_key exec_key(const struct exec *x, struct bytes name)
{
    return exec_key_db(x, name, x->key.db);
}

struct bytes exec_shown(const struct exec *x, struct bytes key)
{
    return x->access & ACCESS_SCOPED ? scope_strip(key) : key;
}

/* A reply may show only durable data, so it waits for the last write to each slot that the
 * command accessed. */
static inline void commit_wait_on(struct shard *s, uint16_t slot)
{
    if (unlikely(s->awaits_commit) && s->slot_lsn[slot] > s->commit_lsn)
        s->commit_lsn = s->slot_lsn[slot];
}

static inline struct shard *shard_of_slot(const struct exec *x, uint16_t slot)
{
    return likely(x->cross == NULL) ? x->shard : exec__core_of(x, slot);
}

/* ---- Keyspace events. Each keeps a copy of the key name, which may be freed with its record. */

void exec_name_fields(struct exec *x, const struct bytes *first, uint32_t count, uint32_t step)
{
    x->fields = (struct exec_fields){.first = first, .count = count, .step = step};
}

/* Copies the field names, which may point into the record. */
static struct exec_fields copy_fields(struct exec *x, const struct exec_fields *from)
{
    struct bytes *all = arena_alloc(x->scratch, from->count * sizeof *all);
    for (uint32_t i = 0; i < from->count; i++) {
        struct bytes field = from->first[(size_t)i * from->step];
        uint8_t *own = arena_alloc(x->scratch, field.len + 1);
        if (field.len > 0) memcpy(own, field.data, field.len);
        all[i] = bytes_view(own, field.len);
    }
    return (struct exec_fields){.first = all, .count = from->count, .step = 1};
}

static void queue_event(struct exec *x, struct exec_event *e)
{
    if (x->events == NULL) x->events_tail = &x->events;
    *x->events_tail = e;
    x->events_tail = &e->next;
}

COLD static void note_event(struct exec *x, const struct db_key *key, enum notify_class cls,
                            const char *event)
{
    if (x->replay & REPLAY_UNLOGGED) return; /* Recovery reports no events. */
    struct exec_event *e = arena_alloc(x->scratch, sizeof *e + key->name.len);
    *e = (struct exec_event){
        .shard = shard_of_slot(x, key->slot), .key = *key, .cls = cls, .name = event};
    if (key->name.len > 0) memcpy(e + 1, key->name.data, key->name.len);
    e->key.name.data = (uint8_t *)(e + 1);
    if (cls == NOTIFY_HASH && (x->shard->events & NOTIFY_FIELDS))
        e->fields = copy_fields(x, &x->fields);
    queue_event(x, e);
}

static inline void report(struct exec *x, const struct db_key *key, enum notify_class cls,
                          const char *event)
{
    if (likely(!(x->shard->events & cls)) || event == NULL) return;
    note_event(x, key, cls, event);
}

void exec__publish_events(struct exec *x)
{
    struct exec_event *e = x->events;
    x->events = NULL;
    for (; e != NULL; e = e->next) {
        if (e->copy != NULL) {
            struct slab *own = slab_use(e->shard->slab);
            record_free(e->copy);
            (void)slab_use(own);
            continue;
        }
        e->lsn = shard_newest_lsn(e->shard);
        e->shard->on_event(e->shard->on_event_ctx, e);
    }
}

/* In a cross-shard command, switches x to the shard of that slot. */
static inline void switch_shard(struct exec *x, uint16_t slot)
{
    if (unlikely(x->cross != NULL)) exec__switch_shard(x, slot);
}

static inline bool is_on_shard(const struct exec *x, uint16_t slot)
{
    return shard_of_slot(x, slot) == x->shard;
}

void exec_build_for(struct exec *x, struct bytes key)
{
    if (x->cross != NULL) exec__switch_shard(x, slot_of_key(key));
    veto_cover_value();
}

bool exec_same_shard(const struct exec *x, const struct db_key *a, const struct db_key *b)
{
    return shard_of_slot(x, a->slot) == shard_of_slot(x, b->slot);
}

/* ---- Reading keys */

bool exec_try_reserve(struct exec *x, size_t bytes)
{
    return shard__reserve(x->shard, x->shard, bytes) == RC_OK;
}

/* True if an expired key must not be deleted now, and only reads as absent. That applies to a
 * locked key, and to all keys on a replica or while clients are paused. */
static inline bool must_stay(const struct exec *x, const struct db_key *key)
{
    return key_locks_hold(&x->shard->locks, key->hash, key->name) ||
           shard_keeps_keys(x->shard->shared);
}

/* True if the command uses only the fields or members that it names, or else skips the expired ones
 * itself. The spec says so for SADD and the like, which then need no instruction for it. */
static bool minds_fields(const struct exec *x, const struct record *r)
{
    return (x->access & ACCESS_FIELDS) ||
           (record_type(r) == VALUE_SET && x->spec != NULL && x->spec->element != 0);
}

/* True if the command may leave expired fields or members for the background task to delete, because
 * they cannot change its result. */
static bool may_leave_fields(const struct exec *x, const struct record *r)
{
    if (timed_count(r) <= FIELDS_AT_ONCE_MAX) return false;
    if (!minds_fields(x, r))
        return x->spec != NULL && (x->spec->flags & CMD_NO_VALUE) &&
               (x->spec->flags & CMD_READONLY) && value_len(r) > timed_count(r);
    for (uint32_t i = 2; (x->spec->flags & CMD_WRITE) && i < x->argc; i++)
        if (timed_is_expired(r, x->argv[i], x->now_ms)) return false;
    return true;
}

/* Deletes the expired hash fields that a write command names, so that the command sees them as
 * absent. */
static void expire_named_fields(struct exec *x, struct change *c)
{
    const struct timed_kind *kind = timed_kind_of(record_type(c->e.record));
    struct bytes *args = arena_alloc(x->scratch, x->argc * sizeof *args);
    uint32_t count = 0;
    args[0] = c->key.name;
    for (uint32_t i = 2; i < x->argc; i++)
        if (timed_is_expired(c->e.record, x->argv[i], x->now_ms) &&
            timed_delete(&c->e.record, x->argv[i]))
            args[++count] = x->argv[i];
    stat_bump(&x->shard->stats.expired_fields, count);
    exec_name_fields(x, args + 1, count, 1);
    exec_log(x, c, kind->remove_op, args, 1 + count);
    (void)exec_commit(x, c, kind->events, kind->expired_event);
}

/* Expires the open key, or expired fields of its hash. The key may be gone afterwards. */
static void see_to_due(struct exec *x, struct change *c)
{
    if (record_expired(c->e.record, x->now_ms))
        exec__expire_open(x, c);
    else if (may_leave_fields(x, c->e.record))
        exec__expire_fields(x, c, FIELDS_AT_ONCE_MAX);
    else if (minds_fields(x, c->e.record) && timed_count(c->e.record) > FIELDS_AT_ONCE_MAX)
        expire_named_fields(x, c);
    else
        exec__expire_fields(x, c, UINT64_MAX);
}

/* True if all fields of the hash have expired. A write must learn that before it opens the key, which
 * deletes it. A read does not pay for looking at many. */
static bool has_no_field_left(const struct exec *x, const struct record *r)
{
    struct hash_times_iter it;
    struct bytes field;
    int64_t time_ms;
    bool writes = x->spec != NULL && (x->spec->flags & CMD_WRITE) && !minds_fields(x, r);
    if (timed_count(r) < value_len(r) || (timed_count(r) > FIELDS_AT_ONCE_MAX && !writes))
        return false;
    for (timed_start(r, &it); hash_times_next(&it, &field, &time_ms);)
        if (time_ms > x->now_ms) return false;
    return true;
}

/* Handles a record that has expired or has expired fields. Nothing is deleted if the WAL has no
 * space or the key must stay. An expired key then only reads as absent, and readers of a hash
 * check timed_is_expired(). */
COLD static struct record *find_due(struct exec *x, const struct db_key *key, struct record *r)
{
    if (x->access & ACCESS_EXPIRED) return r;
    bool expired = record_expired(r, x->now_ms);
    bool has_log = x->shard->origin == NULL;
    if (must_stay(x, key) || (undone_may_follow && has_log && expired) ||
        images_delay_change(x->shard, key, expired) || !exec_try_reserve(x, key->name.len + 64))
        return expired || has_no_field_left(x, r) ? NULL : r;
    undone_may_follow &= !has_log;
    struct change c = {.key = *key};
    uint32_t veto = veto_lift();
    db_open_key(x->ks, key, &c.e);
    see_to_due(x, &c);
    veto_resume(veto);
    return expired ? NULL : db_peek(x->ks, key);
}

void exec__expire_open(struct exec *x, struct change *c)
{
    struct bytes name = c->key.name;
    /* Log before deleting, because `name` may point into the record. */
    exec_log(x, c, OP_DEL, &name, 1);
    exec_delete(x, c, NOTIFY_EXPIRED, "expired");
    stat_bump(&x->shard->stats.expired, 1);
}

static bool wants_field_names(const struct shard *s)
{
    return (s->events & NOTIFY_FIELDS) || s->taps.first != NULL;
}

/* Collects the names of the expiring fields for events and taps. The WAL records only a time and
 * a count, because fields expire in the same order everywhere. */
static void name_due_fields(struct exec *x, const struct record *r, int64_t due_ms, uint64_t max)
{
    struct hash_times_iter it;
    struct bytes field, *all;
    int64_t time_ms;
    uint64_t n = 0, most = timed_count(r) < max ? timed_count(r) : max;
    all = arena_alloc(x->scratch, most * sizeof *all);
    timed_start(r, &it);
    while (n < most && hash_times_next(&it, &field, &time_ms) && time_ms <= due_ms) {
        /* An event outlives its fields, and a short name may lie in the iterator. */
        if (field.len > 0 && ((x->shard->events & NOTIFY_FIELDS) || field.len <= NUM_I64_TEXT_MAX))
            field.data = memcpy(arena_alloc(x->scratch, field.len), field.data, field.len);
        all[n++] = field;
    }
    exec_name_fields(x, all, (uint32_t)n, 1);
}

uint64_t exec_drop_due_fields(struct exec *x, struct change *c, int64_t due_ms, uint64_t max)
{
    if (unlikely(wants_field_names(x->shard))) name_due_fields(x, c->e.record, due_ms, max);
    for (const struct shard_tap *t = x->shard->taps.first; t != NULL; t = t->next)
        if (t->fields_expire != NULL)
            t->fields_expire(&c->key, record_type(c->e.record), x->fields.first, x->fields.count);
    if (!(x->shard->events & NOTIFY_FIELDS)) exec_name_fields(x, NULL, 0, 1);
    return timed_drop_due(c->e.record, due_ms, max);
}

/* Returns how many of the next `max` fields to expire make one step, by the size of their names. */
static uint64_t fields_of_step(const struct record *r, uint64_t max)
{
    struct hash_times_iter it;
    struct bytes field;
    int64_t time_ms;
    uint64_t n = 0, bytes = 0;
    timed_start(r, &it);
    for (; n < max && bytes < FIELD_NAMES_BYTES_MAX && hash_times_next(&it, &field, &time_ms); n++)
        bytes += field.len;
    return n;
}

void exec__expire_fields(struct exec *x, struct change *c, uint64_t max)
{
    const struct timed_kind *kind = timed_kind_of(record_type(c->e.record));
    char when[NUM_I64_TEXT_MAX], many[NUM_I64_TEXT_MAX];
    if (max != UINT64_MAX && wants_field_names(x->shard)) max = fields_of_step(c->e.record, max);
    uint64_t dropped = exec_drop_due_fields(x, c, x->now_ms, max);
    stat_bump(&x->shard->stats.expired_fields, dropped);
    struct bytes args[3] = {c->key.name, bytes_view(when, num_format_i64(when, x->now_ms)),
                            bytes_view(many, num_format_u64(many, dropped))};
    /* Log before committing, because the name may point into the record. */
    exec_log(x, c, kind->expire_op, args, 3);
    /* The commit cannot fail, because the key already exists. */
    (void)exec_commit(x, c, kind->events, kind->expired_event);
}

/* True if the command needs a value that is on disk. Dispatch normally loads values before a
 * request runs. If one is still cold, it is read here, which blocks the shard. */
static bool must_load(const struct exec *x, const struct record *r)
{
    return r != NULL && record_is_cold(r) &&
           (x->spec == NULL || spec_reads_values(x->spec, x->argv, x->argc));
}

/* Most records are in memory and have no TTL, so a single flag test rules them out. */
static inline bool is_due_or_cold(const struct record *r, int64_t now_ms)
{
    return r != NULL && unlikely(r->flags & (RECORD_TIMES | RECORD_COLD)) &&
           (record_is_cold(r) || record_due_ms(r) <= now_ms);
}

/* Expired members must sometimes stay, as on a replica. A command that reads the whole set then gets
 * a copy without them, which lasts until it ends. */
static struct record *without_expired(struct exec *x, struct record *r)
{
    if (r == NULL || record_type(r) != VALUE_SET || !record_is_due(r, exec_passed_ms(x)) ||
        x->spec == NULL || !(x->spec->acl & (ACL_SET | ACL_SORTEDSET)) || minds_fields(x, r))
        return r;
    struct record *copy = value_try_copy(r, record_key(r));
    if (copy == NULL) return r;
    struct exec_event *e = arena_alloc(x->scratch, sizeof *e);
    *e = (struct exec_event){.shard = x->shard, .copy = copy};
    queue_event(x, e);
    (void)set_drop_due(copy, x->now_ms, UINT64_MAX);
    return set_len(copy) > 0 ? copy : NULL;
}

COLD static struct record *find_due_or_cold(struct exec *x, const struct db_key *key,
                                            struct record *r)
{
    if (record_is_due(r, x->now_ms)) r = without_expired(x, find_due(x, key, r));
    return must_load(x, r) ? db_find(x->ks, key) : r;
}

/* Finds a key without loading its value from disk, so the record may be cold. */
static struct record *find_key(struct exec *x, const struct db_key *key)
{
    switch_shard(x, key->slot);
    commit_wait_on(x->shard, key->slot);
    struct record *r = db_peek(x->ks, key);
    return r != NULL && record_is_due(r, x->now_ms) ? find_due(x, key, r) : r;
}

static struct record *find_live(struct exec *x, const struct db_key *key)
{
    switch_shard(x, key->slot);
    commit_wait_on(x->shard, key->slot);
    struct record *r = db_peek(x->ks, key);
    return unlikely(is_due_or_cold(r, x->now_ms)) ? find_due_or_cold(x, key, r) : r;
}

struct record *exec_peek(struct exec *x, const struct db_key *key)
{
    return find_live(x, key);
}

enum value_type exec_peek_type(struct exec *x, const struct db_key *key)
{
    const struct record *r = find_key(x, key);
    return r == NULL ? VALUE_NONE : record_type(r);
}

struct record *exec__peek_outside(struct exec *x, const struct db_key *key)
{
    struct arena_mark mark = arena_mark(x->scratch);
    struct record *r = find_key(x, key);
    if (unlikely(x->events != NULL)) exec__publish_events(x);
    arena_rewind(x->scratch, mark);
    return r;
}

struct record *exec_look_at(struct exec *x, const struct db_key *key)
{
    struct record *r = find_live(x, key);
    if (r == NULL) {
        stat_bump(&x->shard->stats.misses, 1);
        report(x, key, NOTIFY_KEY_MISS, "keymiss");
    } else {
        stat_bump(&x->shard->stats.hits, 1);
    }
    return r;
}

struct record *exec_read_at(struct exec *x, const struct db_key *key)
{
    struct record *r = exec_look_at(x, key);
    if (likely(r != NULL) && !(x->access & ACCESS_NO_TOUCH)) db_touch_read(r, x->now_ms, x->rng);
    return r;
}

struct record *exec_look(struct exec *x, struct bytes name)
{
    if (likely(is_routed(x, name))) return exec_look_at(x, &x->key);
    struct db_key key = db_key(x->key.db, name);
    return exec_look_at(x, &key);
}

struct record *exec_read(struct exec *x, struct bytes name)
{
    if (likely(is_routed(x, name))) return exec_read_at(x, &x->key);
    struct db_key key = db_key(x->key.db, name);
    return exec_read_at(x, &key);
}

bool exec_read_as(struct exec *x, struct bytes name, enum value_type type,
                  struct record **record_out)
{
    struct record *r = exec_read(x, name);
    *record_out = r;
    if (likely(r == NULL || record_type(r) == type)) return true;
    reply_error(x->reply, ERR_WRONGTYPE);
    return false;
}

/* ---- Iterating over many keys with prefetching */

void exec_keys_begin(struct exec_keys *k, uint32_t first, uint32_t step)
{
    k->key = NULL;
    k->step = step;
    k->next = first;
    k->known = k->at = 0;
}

/* Prefetches buckets and records. The caller has prefetched the keys' slots. */
static void load_keys(const struct keyspace *const *ks, const struct db_key *key, uint32_t n,
                      bool writes)
{
    const struct table_bucket *bucket[EXEC_KEYS_AHEAD] UNINITIALIZED;
    uint64_t hash[EXEC_KEYS_AHEAD] UNINITIALIZED;
    for (uint32_t i = 0; i < n; i++) {
        bucket[i] = db_prefetch_bucket(ks[i], &key[i]);
        hash[i] = key[i].hash;
        if (writes) db_prefetch_counters(ks[i], &key[i]);
    }
    db_prefetch_records(bucket, hash, n);
}

void exec_load(const struct keyspace *ks, const struct db_key *keys, uint32_t count, bool writes)
{
    const struct keyspace *of[EXEC_KEYS_AHEAD];
    for (; count > 0;) {
        uint32_t n = count < EXEC_KEYS_AHEAD ? count : EXEC_KEYS_AHEAD;
        for (uint32_t i = 0; i < n; i++)
            db_prefetch_slot(of[i] = ks, &keys[i]);
        load_keys(of, keys, n, writes);
        keys += n;
        count -= n;
    }
}

static void keys_ahead(const struct exec *x, struct exec_keys *k)
{
    const struct keyspace *of[EXEC_KEYS_AHEAD];
    k->at = k->known = 0;
    for (uint32_t i = k->next; i < x->argc && k->known < EXEC_KEYS_AHEAD; i += k->step) {
        struct db_key *key = &k->ahead[k->known];
        *key = exec_key(x, x->argv[i]);
        of[k->known] = x->cross == NULL ? x->ks : exec__core_of(x, key->slot)->ks;
        db_prefetch_slot(of[k->known], key);
        k->known++;
    }
    if (k->known > 1) /* A single key was prefetched by dispatch. */
        load_keys(of, k->ahead, k->known, x->spec->flags & CMD_WRITE);
}

bool exec_keys_next(struct exec *x, struct exec_keys *k)
{
    if (k->next >= x->argc) return false;
    if (k->at == k->known) keys_ahead(x, k);
    k->key = &k->ahead[k->at++];
    k->arg = k->next;
    k->next += k->step;
    return true;
}

/* ---- Changing keys */

COLD static void open_due_or_cold(struct exec *x, struct change *c)
{
    if (record_is_due(c->e.record, x->now_ms) && !(x->access & ACCESS_EXPIRED)) {
        /* The request's own reservation covers this small WAL record; see EXEC_RESERVE_SLACK. */
        see_to_due(x, c);
        db_open_key(x->ks, &c->key, &c->e);
    }
    if (must_load(x, c->e.record)) db_load(x->ks, &c->key, &c->e);
}

HOT_INLINE void open_key(struct exec *x, struct change *c)
{
    switch_shard(x, c->key.slot);
    commit_wait_on(x->shard, c->key.slot);
    db_open_key(x->ks, &c->key, &c->e);
    if (unlikely(is_due_or_cold(c->e.record, x->now_ms))) open_due_or_cold(x, c);
}

void exec_open_at(struct exec *x, struct db_key key, struct change *c)
{
    (void)veto_lift();
    c->key = key;
    open_key(x, c);
}

void exec_open_unvetoed(struct exec *x, struct bytes name, struct change *c)
{
    if (likely(is_routed(x, name)))
        c->key = x->key;
    else
        c->key = db_key(x->key.db, name);
    open_key(x, c);
}

void exec_open(struct exec *x, struct bytes name, struct change *c)
{
    (void)veto_lift();
    exec_open_unvetoed(x, name, c);
}

bool exec_open_as(struct exec *x, struct bytes name, enum value_type type, struct change *c)
{
    engine_opener = x;
    exec_open(x, name, c);
    engine_opener = NULL;
    if (likely(c->e.record == NULL || record_type(c->e.record) == type)) return true;
    reply_error(x->reply, ERR_WRONGTYPE);
    return false;
}

bool exec_read_fields(struct exec *x, struct record **record_out)
{
    x->access |= ACCESS_FIELDS;
    bool ok = exec_read_as(x, x->argv[1], timed_type_of(x->spec), record_out);
    x->access &= (uint8_t)~ACCESS_FIELDS;
    return ok;
}

bool exec_open_fields(struct exec *x, struct change *c)
{
    x->access |= ACCESS_FIELDS;
    bool ok = exec_open_as(x, x->argv[1], timed_type_of(x->spec), c);
    x->access &= (uint8_t)~ACCESS_FIELDS;
    return ok;
}

__attribute__((noinline)) static void notify_listeners(struct exec *x, struct change *c,
                                                       enum engine_why why,
                                                       const struct record *was, bool is_there)
{
    struct shard *s = x->shard;
    if (s->watches.count != 0)
        watch_touch(&s->watches, &c->key, is_there,
                    x->spec != NULL && (x->spec->flags & CMD_READONLY));
    if (s->waiters.count != 0) waiters_ready(&s->waiters, &c->key);
    if (s->engines_listen != 0) engine__changed(x, c, why, was);
}

/* Notifies watchers, waiters and engines. `was` is the
 * deleted record, still intact, or NULL. */
static inline void note_change(struct exec *x, struct change *c, enum engine_why why,
                               const struct record *was, bool is_there)
{
    const struct shard *s = x->shard;
    if (unlikely((s->watches.count | s->waiters.count | s->engines_listen) != 0))
        notify_listeners(x, c, why, was, is_there);
}

void exec_touch_removed(struct exec *x, struct change *c)
{
    note_change(x, c, ENGINE_WRITTEN, NULL, false);
}

bool exec_commit(struct exec *x, struct change *c, enum notify_class cls, const char *event)
{
    struct record *r = c->e.record;
    assert(r != NULL);
    assert_slow(is_on_shard(x, c->key.slot));
    if (record_type(r) != VALUE_STRING) {
        /* Streams and engine values may be empty. */
        if (unlikely(record_type(r) >= VALUE_STREAM)) {
            if (record_is_engine(r)) engine__committed(x, c);
        } else if (unlikely(!record_is_cold(r) && value_len(r) == 0)) {
            report(x, &c->key, cls, event);
            exec_delete(x, c, NOTIFY_GENERIC, "del");
            return true;
        }
    }
    bool added = c->e.was == NULL;
    if (unlikely(!db_commit(x->ks, &c->key, &c->e))) {
        record_free(r);
        exec_reply_nomem(x);
        return false;
    }
    if (likely(!x->replay)) {
        if (added || !(x->access & ACCESS_NO_TOUCH)) db_touch(r, x->now_ms, x->rng);
    } else if (!(x->replay & REPLAY_UNSTAMPED)) {
        db_touch(r, reactor_now_ms(&x->shard->reactor), x->rng);
    }
    stat_bump(&x->shard->stats.dirty, 1);
    note_change(x, c, ENGINE_WRITTEN, NULL, true);
    if (likely(x->shard->events == 0)) return true;
    if (added) report(x, &c->key, NOTIFY_NEW, "new");
    report(x, &c->key, cls, event);
    return true;
}

void exec_commit_uncounted(struct exec *x, struct change *c)
{
    assert(c->e.was != NULL);
    exec_put_back(x, c);
    if (unlikely(x->shard->engines_listen != 0)) engine__changed(x, c, ENGINE_WRITTEN, NULL);
}

void exec_commit_aside(struct exec *x, struct change *c)
{
    exec_commit_uncounted(x, c);
    stat_bump(&x->shard->stats.dirty, 1);
}

void exec_wake(struct exec *x, const struct change *c)
{
    if (unlikely(x->shard->waiters.count != 0)) waiters_ready(&x->shard->waiters, &c->key);
}

void exec_put_back(struct exec *x, struct change *c)
{
    struct record *r = c->e.record;
    assert_slow(is_on_shard(x, c->key.slot));
    if (c->e.was != NULL) {
        assert(r != NULL);
        bool ok = db_commit(x->ks, &c->key, &c->e);
        assert(ok); /* Only an insert allocates memory, so this commit cannot fail. */
        if (!(x->access & ACCESS_NO_TOUCH) && !x->replay) db_touch_read(r, x->now_ms, x->rng);
    } else if (r != NULL) {
        record_free(r);
    }
}

void exec_abandon(struct exec *x, struct change *c)
{
    exec_put_back(x, c);
    exec_reply_nomem(x);
}

static inline enum engine_why why_deleted(enum notify_class cls)
{
    if (cls == NOTIFY_EXPIRED) return ENGINE_EXPIRED;
    return cls == NOTIFY_EVICTED ? ENGINE_EVICTED : ENGINE_DELETED;
}

__attribute__((noinline)) void exec_delete(struct exec *x, struct change *c, enum notify_class cls,
                                           const char *event)
{
    struct record *r = c->e.record;
    assert(r != NULL);
    assert_slow(is_on_shard(x, c->key.slot));
    if (unlikely(value_trail != NULL)) value_trail->value_goes(r);
    /* Notify first: the key's name may point into the record that is about to be freed. */
    report(x, &c->key, cls, event);
    if (c->e.was != NULL) {
        note_change(x, c, why_deleted(cls), r, false);
        /* The value is freed only after the commit. */
        db_move_bytes(x->ks, &c->key, -(int64_t)value_bytes(r));
        c->e.record = NULL;
        bool ok = db_commit(x->ks, &c->key, &c->e);
        assert(ok); /* Only an insert allocates memory, so this commit cannot fail. */
    }
    c->e.record = NULL;
    exec_free_record(x, r);
    stat_bump(&x->shard->stats.dirty, 1);
}

void exec_notify(struct exec *x, const struct db_key *key, enum notify_class cls, const char *event)
{
    report(x, key, cls, event);
}

void exec_notify_replaced(struct exec *x, const struct db_key *key, enum value_type was,
                          enum value_type now)
{
    if (was == VALUE_NONE) return;
    report(x, key, NOTIFY_OVERWRITTEN, "overwritten");
    if (was != now) report(x, key, NOTIFY_TYPE_CHANGED, "type_changed");
}

void exec_free_record(struct exec *x, struct record *r)
{
    if (likely(value_free_cost(r) <= FREE_AT_ONCE_MAX) || (x->replay & REPLAY_FREES)) {
        record_free(r);
        return;
    }
    shard_free_record(x->shard, r);
}

void exec_free_copy(struct exec *x, struct record *r)
{
    const struct shard *s = x->shard->origin != NULL ? x->shard->origin : x->shard;
    if (s->shared->freeing < FREEING_BYTES_MAX) {
        exec_free_record(x, r);
        return;
    }
    while (!value_free_slice(r, UINT32_MAX))
        continue;
}

void exec_free_replaced(struct exec *x, const struct change *c, struct record *r)
{
    db_move_bytes(x->ks, &c->key, -(int64_t)value_bytes(r));
    exec_free_record(x, r);
}

void exec_free_rebuilt(struct exec *x, const struct change *c, struct record *r)
{
    db_move_bytes(x->ks, &c->key, -(int64_t)value_bytes(r));
    (value_free_cost(r) <= 2 * value_free_cost(c->e.record) ? exec_free_copy : exec_free_record)(x,
                                                                                                 r);
}

/* ---- Writing effects to the WAL */

bool exec_may_log_new(struct exec *x)
{
    return x->replay || !x->shard->shared->has_old_members || exec_refuse(x, ERR_OLD_MEMBERS);
}

/* Makes the reply wait for the record just logged. Later commands that access its slot wait for
 * it too. */
COLD static void commit_wait_for_record(struct shard *s, uint16_t slot)
{
    s->commit_lsn = journal_lsn(s->journal);
    if (slot != JOURNAL_SLOT_ALL) {
        s->slot_lsn[slot] = s->commit_lsn;
        return;
    }
    for (uint32_t i = 0; i < SLOT_COUNT; i++)
        s->slot_lsn[i] = s->commit_lsn;
}

__attribute__((noinline)) static void log_tapped(const struct exec *x, struct shard *s,
                                                 const struct journal_head *head,
                                                 const struct bytes *args, uint32_t argc)
{
    struct shard_tap *first = s->taps.first;
    bool precedes = first->precede != NULL && x != NULL;
    if (precedes)
        first->precede(first, head, x->replay & REPLAY_COMMIT ? s->run.now_ms : x->now_ms, args,
                       argc);
    shard__notify_taps(s, head, args, argc);
    if (s->journal != NULL) journal_append(s->journal, head, args, argc);
    if (precedes) shard_tap_group_end(s, first);
    if (s->journal != NULL && s->awaits_commit) commit_wait_for_record(s, head->slot);
}

/* Appends a record to the WAL and the taps. x is NULL for an engine's own record. */
HOT_INLINE void log_record(const struct exec *x, struct shard *s, struct journal_head head,
                           const struct bytes *args, uint32_t argc)
{
    head.txid = s->tx.txid;
    head.shards_mask = s->tx.shards_mask;
    if (unlikely(s->taps.first != NULL)) {
        log_tapped(x, s, &head, args, argc);
        return;
    }
    journal_append(s->journal, &head, args, argc);
    if (unlikely(s->awaits_commit)) commit_wait_for_record(s, head.slot);
}

void shard__log(struct shard *s, struct journal_head head, const struct bytes *args, uint32_t argc)
{
    log_record(NULL, s, head, args, argc);
}

void exec_log(struct exec *x, const struct change *c, enum opcode op, const struct bytes *args,
              uint32_t argc)
{
    struct shard *shard = shard_of_slot(x, c->key.slot);
    if (!shard_has_effects(shard) || (x->replay & REPLAY_UNLOGGED)) return;
    struct journal_head head = {.opcode = op, .slot = c->key.slot, .db = c->key.db};
    log_record(x, shard, head, args, argc);
}

void exec_log_same(struct exec *x, const struct change *c)
{
    assert(x->spec->opcode != OP_NONE);
    exec_log(x, c, (enum opcode)x->spec->opcode, x->argv + 1, x->argc - 1);
}

static bool has_own_group(const struct exec *x)
{
    return shard_has_effects(x->shard) && !(x->replay & REPLAY_UNLOGGED) && !x->shard->tx.open &&
           x->cross == NULL;
}

void exec_log_group_begin(struct exec *x)
{
    if (has_own_group(x)) shard__group_begin(x->shard);
}

void exec_log_group_end(struct exec *x)
{
    if (has_own_group(x)) shard__group_end(x->shard);
}

void exec_log_all(struct exec *x, uint8_t db, enum opcode op, const struct bytes *args,
                  uint32_t argc)
{
    struct shard *shard = x->shard;
    if (!shard_has_effects(shard) || (x->replay & REPLAY_UNLOGGED)) return;
    if (unlikely(x->replay) && op != OP_SOME && !exec__means_all(x)) {
        exec__log_some(x, db, op, args, argc);
        return;
    }
    struct journal_head head = {.opcode = op, .slot = JOURNAL_SLOT_ALL, .db = db};
    log_record(x, shard, head, args, argc);
}

bool exec_owns_slot(const struct exec *x, uint16_t slot)
{
    if (slot_shard(slot, x->shards) != x->shard_index) return false;
    return !x->replay || exec__is_meant(x, slot);
}

/* The WAL's buffers may stay half empty. A tap, such as that of the replicas, collects the records in
 * a buffer that doubles, and then copies them. One that precedes them logs as much again. */
size_t shard_log_copies(const struct shard *s)
{
    size_t copies = 2;
    for (const struct shard_tap *t = s->taps.first; t != NULL; t = t->next)
        copies += t->precede != NULL ? 6 : 3;
    return copies;
}

/* `bytes` may be several times too high, so only workspaces must have room for all copies. */
HOT_INLINE bool lacks_room_to_log(const struct exec *x, size_t bytes)
{
    if (likely(bytes <= UNASKED_LOG_BYTES) || x->replay || !shard_has_effects(x->shard))
        return false;
    if (!(x->access & ACCESS_SCOPED)) return !headroom_has_copies(2, bytes);
    size_t copies = shard_log_copies(x->shard->origin != NULL ? x->shard->origin : x->shard);
    /* Each shard that the command holds reserves its own buffers. */
    if (x->cross != NULL) copies += 2 * (size_t)(__builtin_popcountll(x->cross->mask) - 1);
    return !headroom_has(copies * bytes);
}

bool exec_lacks_room_to_log(const struct exec *x, size_t bytes)
{
    return lacks_room_to_log(x, bytes);
}

static enum rc reserve(struct exec *x, size_t bytes)
{
    if (lacks_room_to_log(x, bytes)) return RC_NOMEM;
    if (unlikely(x->cross != NULL)) return exec__reserve_cross(x, bytes);
    return x->replay & REPLAY_UNLOGGED ? RC_OK : shard__reserve(x->shard, x->shard, bytes);
}

/* Discards a partial reply, so that an error can replace it. SET … GET, for example, replies
 * before it can fail. */
static void drop_reply(struct exec *x)
{
    struct reply *r = x->reply;
    if (r->out != NULL && r->out->len > r->start) r->out->len = r->start;
}

bool exec_reserve(struct exec *x, size_t bytes)
{
    enum rc rc = reserve(x, bytes + EXEC_RESERVE_SLACK);
    if (likely(rc == RC_OK)) return true;
    drop_reply(x);
    exec__reply_refused(x->reply, rc);
    return false;
}

__attribute__((noinline)) void exec__reply_refused(struct reply *reply, enum rc rc)
{
    if (rc == RC_NOMEM)
        reply_error(reply,
                    "OOM out of memory: the allocator refused to buffer this write for the WAL. "
                    "Write less at once, or retry later");
    else
        reply_errorf(reply,
                     "MISCONF Errors writing to the log: %s. Writes are refused until %s; see INFO "
                     "persistence",
                     rc_text(rc), rc == RC_IO ? "the node is restarted" : "it works again");
}

void exec_replace_reply(struct exec *x, const char *error)
{
    drop_reply(x);
    reply_error(x->reply, error);
}

void exec_reply_nomem(struct exec *x)
{
    const char *why = veto_error();
    exec_replace_reply(x,
                       why != NULL ? why : "OOM out of memory: the allocator refused this value");
}

/* ---- Parsing arguments */

bool exec_arg_i64(struct exec *x, uint32_t i, int64_t *out)
{
    if (likely(num_parse_i64(x->argv[i], out))) return true;
    reply_error(x->reply, ERR_NOT_INT);
    return false;
}

bool exec_arg_range(struct exec *x, uint32_t i, int64_t min, int64_t max, const char *error,
                    int64_t *out)
{
    if (num_parse_i64(x->argv[i], out) && *out >= min && *out <= max) return true;
    reply_error(x->reply, error != NULL ? error : ERR_NOT_INT);
    return false;
}

bool exec_arg_double(struct exec *x, uint32_t i, double *out)
{
    if (num_parse_double(x->argv[i], out) && !isnan(*out)) return true;
    reply_error(x->reply, ERR_NOT_FLOAT);
    return false;
}

void exec__name(const struct exec *x, char out[static 64])
{
    size_t n = strlen(x->spec->name);
    for (size_t i = 0; i <= n && i < 63; i++) {
        char ch = x->spec->name[i];
        out[i] = (char)(ch >= 'A' && ch <= 'Z' ? ch + 32 : ch);
    }
    out[63] = 0;
}

void exec_reply_arity(struct exec *x)
{
    char name[64];
    exec__name(x, name);
    reply_errorf(x->reply, "ERR wrong number of arguments for '%s' command", name);
}

void exec_reply_bad_time(struct exec *x)
{
    char name[64];
    exec__name(x, name);
    reply_errorf(x->reply, "ERR invalid expire time in '%s' command", name);
}

bool exec_arg_expire(struct exec *x, uint32_t i, int64_t unit_ms, bool absolute,
                     int64_t *when_ms_out)
{
    int64_t v;
    if (!exec_arg_i64(x, i, &v)) return false;
    bool bad = v <= 0 || (unit_ms == 1000 && v > INT64_MAX / 1000);
    if (!bad) {
        v *= unit_ms;
        if (!absolute) bad = __builtin_add_overflow(v, x->now_ms, &v);
    }
    if (bad) {
        exec_reply_bad_time(x);
        return false;
    }
    *when_ms_out = v;
    return true;
}
