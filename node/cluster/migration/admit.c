/* node/cluster/migration/admit.c: decides, on the client's worker, what happens to a request while its
 * slot moves: it runs, waits, or gets ASK, TRYAGAIN or MOVED. */
#include "node/access/acl/acl.h"
#include "node/cluster/migration/migration_priv.h"
#include "node/core/cluster_hooks.h"
#include "node/requests/dispatch/block.h"
#include "node/requests/dispatch/borrow.h"
#include "node/requests/dispatch/dispatch.h"
#include "node/requests/pubsub/subscribers.h"
#include "shard/journal/record.h"

#define TRY_AGAIN "TRYAGAIN Multiple keys request during rehashing of slot"
#define NOT_LOCAL "Script attempted to access a non local key in a cluster node"
#define NO_FLUSH "Slots of this node are being migrated: wait, or send CLUSTER CANCELSLOTMIGRATIONS"
#define FLUSH_WAITS_MS 5000u

struct keys { /* The keys of a request. For EXEC, this covers all queued commands. */
    struct worker *worker;
    struct buf *names; /* If not NULL, receives all key names, encoded like WAL record arguments. */
    struct bytes first;
    uint32_t count, missing;
    uint16_t slot;
    bool several, cross_slot, apart; /* `apart` is true if the keys belong to several groups. */
    /* `marked`: some key's slot is being migrated key by key. `frozen`: some key's slot is about to
     * change owner in an atomic migration. */
    bool marked, frozen;
    bool other_database;      /* The request may use another database than the selected one. */
    bool flushes, undeclared; /* `undeclared`: the request may touch keys that it does not name. */
};

static void add_key(struct keys *k, struct bytes name)
{
    uint16_t slot = slot_of_key(name);
    uint8_t length[10];
    if (k->count++ == 0) {
        k->first = name;
        k->slot = slot;
    }
    enum slot_state state = migration__of(k->worker)->state[slot];
    k->marked |= state == SLOT_MIGRATING || state == SLOT_IMPORTING;
    k->frozen |= state == SLOT_FROZEN;
    k->cross_slot |= slot != k->slot;
    k->apart |= k->worker->map->group_of[slot] != k->worker->map->group_of[k->slot];
    k->several |= !bytes_equal(name, k->first);
    if (k->names == NULL) return;
    buf_add(k->names, length, (size_t)(varint_put(length, name.len) - length));
    buf_add_bytes(k->names, name);
}

static bool names_other_database(const struct request *rq, uint8_t selected)
{
    uint32_t traits = rq->spec->traits, at = traits & TRAIT_SELECTS_DB ? 1 : 0;
    int64_t db;
    if (traits & TRAIT_DB_ARGUMENT) at = 2;
    for (uint32_t i = 3; (traits & TRAIT_DB_OPTION) && i + 1 < rq->argc; i++)
        if (bytes_is(rq->argv[i], "db")) at = i + 1;
    return at != 0 && num_parse_i64(rq->argv[at], &db) && db != selected;
}

static void add_keys(struct conn *c, const struct request *rq, void *ctx)
{
    struct keys *k = ctx;
    const struct cmd_spec *spec = rq->spec;
    if ((spec->flags & CMD_PUBSUB) || (spec->key_flags & KEY_NOT_KEY)) return;
    k->undeclared |= spec->spread == SPREAD_SCRIPT ||
                     (spec->any_key != NULL && spec->any_key(rq->argv, rq->argc));
    k->other_database |= names_other_database(rq, c != NULL ? c->session.db : rq->key.db);
    if (spec->keys.first == 0 && spec->key_specs_count == 0) {
        k->flushes |= (spec->flags & CMD_WRITE) && (spec->acl & ACL_KEYSPACE);
        k->undeclared |= (spec->flags & CMD_WRITE) != 0;
        return;
    }
    struct arena_mark mark = arena_mark(&k->worker->args);
    uint32_t *at = arena_alloc(&k->worker->args, rq->argc * sizeof *at);
    for (uint32_t i = 0, n = spec_key_positions(spec, rq->argv, rq->argc, at); i < n; i++)
        add_key(k, rq->argv[at[i]]);
    arena_rewind(&k->worker->args, mark);
}

static struct keys keys_of(struct conn *c, const struct request *rq, struct buf *names)
{
    assert(worker_is_self(c->worker));
    struct keys k = {.worker = c->worker, .names = names};
    add_keys(c, rq, &k);
    multi_each_of_exec(c, rq, add_keys, &k);
    return k;
}

/* Takes the slot's lock (its "turn") and counts the request's missing keys. Returns false if `c`
 * must wait. */
static bool look_up(struct conn *c, const struct request *rq, struct keys *k)
{
    assert(k->count > 0 && !k->cross_slot);
    struct worker *w = c->worker;
    uint32_t shard = slot_shard(k->slot, node.shards);
    struct buf names = {.tag = MEM_CONN};
    if (!migration__take_turn(c, k->slot, false)) return false;
    *k = keys_of(c, rq, &names);
    k->names = NULL;
    bool known = shard == w->index || borrow__take(w, shard);
    if (known)
        k->missing =
            migration__count_missing(&node.workers[shard]->shard, c->session.db, buf_bytes(&names));
    else
        known = migration__ask_missing(c, buf_bytes(&names), &k->missing);
    assert(!known || k->missing <= k->count);
    buf_free(&names);
    return known;
}

/* Replies with `error`, or with a redirection if `error` is NULL. */
static enum migration_verdict reject(struct conn *c, const struct request *rq, const char *error,
                                     enum route route, uint16_t slot)
{
    assert(error != NULL || route == ROUTE_MOVED || route == ROUTE_ASK);
    struct shard *shard = &c->worker->shard;
    size_t start;
    if ((c->flags & CONN_MULTI) && (rq->spec->traits & TRAIT_RUNS_MULTI)) multi_reset(c);
    struct reply reply = conn__reply_begin(c, &start);
    if (error != NULL)
        reply_error(&reply, error);
    else
        cluster_reply_route(c, route, slot, &reply);
    stat_bump(&shard->cmd_stats[rq->spec->id].rejected, 1);
    shard_count_error(shard, reply.out->data + start, reply.out->len - start);
    conn_reply_end(c, &reply, start);
    return MIGRATION_STOPPED;
}

static enum migration_verdict refuse(struct conn *c, const struct request *rq, const char *error)
{
    return reject(c, rq, error, ROUTE_HERE, 0);
}

static enum migration_verdict hold(struct conn *c, const struct request *rq)
{
    return migration__hold(c) ? MIGRATION_STOPPED
                              : refuse(c, rq, "TRYAGAIN The slot is changing its owner");
}

/* Returns true while no key may leave, and no tool may conclude that a slot is empty. */
static bool awaits_replicas(const struct migration_worker *s, uint16_t slot)
{
    return s->gives && s->state[slot] == SLOT_MIGRATING && !migration__replicated(s->map->version);
}

/* Admits a request for a MIGRATING slot. The request holds the slot's lock (its "turn") until it
 * has run, so no MIGRATE or DEL can come between the key lookup and the command. */
static enum migration_verdict admit_migrating(struct conn *c, const struct request *rq,
                                              struct keys *k)
{
    assert(migration__of(c->worker)->map->group_of[k->slot] == migration__of(c->worker)->group);
    if (!migration__of(c->worker)->primary) return reject(c, rq, NULL, ROUTE_MOVED, k->slot);
    /* The request comes from the thread of a MIGRATE, which already holds the slot's lock. */
    if (c->session.user == ACL_NODE) return MIGRATION_ROUTE;
    if (!migration__drained(c->worker->map->version)) return hold(c, rq);
    if (rq->spec->traits & TRAIT_SENDS_KEYS) {
        if (awaits_replicas(migration__of(c->worker), k->slot)) return hold(c, rq);
        return migration__take_turn(c, k->slot, true) ? MIGRATION_ROUTE : MIGRATION_STOPPED;
    }
    if (!look_up(c, rq, k)) return MIGRATION_STOPPED;
    if (k->missing == 0) return MIGRATION_ROUTE;
    return reject(c, rq, k->missing < k->count ? TRY_AGAIN : NULL, ROUTE_ASK, k->slot);
}

static enum migration_verdict admit_importing(struct conn *c, const struct request *rq,
                                              struct keys *k)
{
    assert(migration__of(c->worker)->primary);
    const struct slotmap *map = c->worker->map;
    if (map->unconfirmed || slotmap_owner(map, k->slot) == NULL) return MIGRATION_ROUTE;
    if (c->session.user == ACL_NODE || (rq->spec->traits & TRAIT_SENDS_KEYS))
        return MIGRATION_ASKED;
    if (!migration__is_asking(c) && !(rq->spec->flags & CMD_ASKING))
        return reject(c, rq, NULL, ROUTE_MOVED, k->slot);
    const char *error = cluster_refuses(rq);
    if (error != NULL) return refuse(c, rq, error);
    if (!migration__ready(map->version)) return hold(c, rq);
    if (k->several && !look_up(c, rq, k)) return MIGRATION_STOPPED;
    return k->missing > 0 ? refuse(c, rq, TRY_AGAIN) : MIGRATION_ASKED;
}

/* Returns true for a command that counts or lists a slot's keys, and must wait for in-flight
 * requests or for the replicas, because resharding tools take an empty answer as final. */
static bool counts_too_early(const struct migration_worker *s, const struct request *rq)
{
    uint64_t slot;
    if (!(rq->spec->traits & TRAIT_COUNTS_SLOT)) return false;
    return !migration__ready(s->map->version) ||
           (rq->argc > 2 && num_parse_u64(rq->argv[2], &slot) && slot < SLOT_COUNT &&
            awaits_replicas(s, (uint16_t)slot));
}

/* Returns true if the request scans a frozen slot. If it ran just before the owner changes, it
 * could reach the shard after the deletion of the slot's keys has begun. */
static bool scans_frozen_slot(const struct migration_worker *s, const struct request *rq)
{
    return (rq->spec->traits & TRAIT_SCANS_SLOT) &&
           s->state[slot_of_key(rq->argv[1])] == SLOT_FROZEN;
}

bool migration_delays_flush(const struct worker *w)
{
    const struct migration_worker *s = migration__of(w);
    return (s->exports || s->imports) &&
           reactor_mono_ms(&w->shard.reactor) < s->began_ms + FLUSH_WAITS_MS;
}

enum migration_verdict migration_admit(struct conn *c, const struct request *rq)
{
    assert(worker_is_self(c->worker) && migration_moving[c->worker->index]);
    const struct migration_worker *s = migration__of(c->worker);
    if (node_loading()) return MIGRATION_ROUTE;
    if (migration__is_asking(c) &&
        (c->flags & CONN_MULTI ? !(rq->spec->flags & CMD_AT_ONCE)
                               : (rq->spec->traits & TRAIT_BEGINS_MULTI)))
        migration_asking(c); /* ASKING covers the whole transaction. */
    struct keys k = keys_of(c, rq, NULL);
    if (k.flushes && migration_delays_flush(c->worker)) return hold(c, rq);
    if (k.flushes && (s->exports || s->imports)) return refuse(c, rq, "ERR " NO_FLUSH);
    if (k.undeclared && s->freezes) return hold(c, rq);
    if (k.count == 0 && counts_too_early(s, rq)) return hold(c, rq);
    if (k.count == 0 && scans_frozen_slot(s, rq)) return hold(c, rq);
    if (k.count == 0 || (k.cross_slot && !cluster_crosses_slots())) return MIGRATION_ROUTE;
    if (k.frozen) return hold(c, rq);
    /* This node can tell whether it has all of a request's keys only if they are in one slot and
     * one database. */
    if (k.marked && (k.cross_slot || k.other_database) && !k.apart) return refuse(c, rq, TRY_AGAIN);
    if (k.cross_slot) return MIGRATION_ROUTE;
    switch ((enum slot_state)s->state[k.slot]) {
    case SLOT_MIGRATING:
        return admit_migrating(c, rq, &k);
    case SLOT_IMPORTING:
        return admit_importing(c, rq, &k);
    case SLOT_FROZEN:
    case SLOT_STABLE:
    case SLOT_STAGED:
        break;
    }
    return MIGRATION_ROUTE;
}

const char *migration_refuses_script(struct worker *w, const struct request *rq)
{
    assert(worker_is_self(w));
    const struct migration_worker *s = migration__of(w);
    struct keys k = {.worker = w};
    add_keys(NULL, rq, &k);
    if (k.flushes && (s->exports || s->imports)) return NO_FLUSH;
    if (k.marked && (k.cross_slot || k.other_database)) return NOT_LOCAL;
    if (k.count == 0 || s->state[k.slot] != SLOT_MIGRATING) return NULL;
    /* The script was already in flight when the slot was marked as migrating, and no key is moved
     * away before the script has run. */
    if (w->running == NULL && !migration__drained(s->map->version) &&
        !migration__is_in_turn(k.slot))
        return NULL;
    uint32_t shard = slot_shard(k.slot, node.shards);
    struct buf names = {.tag = MEM_CONN};
    k.names = &names;
    add_keys(NULL, rq, &k);
    bool here =
        worker_is_held(node.workers[shard]) &&
        migration__count_missing(&node.workers[shard]->shard, rq->key.db, buf_bytes(&names)) == 0;
    buf_free(&names);
    return here ? NULL : NOT_LOCAL;
}

/* ---- Redirecting blocked clients and subscribers after a slot has changed owner. */

struct departure {
    const struct migration_worker *before;
    const struct worker *worker;
    struct buf channels; /* Each entry is a length followed by the channel name. */
};

static bool is_elsewhere(const struct worker *w, uint16_t slot)
{
    return slotmap_owner(w->map, slot) != NULL &&
           w->map->group_of[slot] != w->map->nodes[w->map_me].group;
}

static bool has_left(const struct departure *d, uint16_t slot)
{
    return d->before->map->group_of[slot] == d->before->group && is_elsewhere(d->worker, slot);
}

/* Returns true if the slot's import was cancelled. A client that followed ASK may be blocked
 * here on that slot. */
static bool import_was_abandoned(const struct departure *d, uint16_t slot)
{
    const struct slotmap *map = d->worker->map;
    if (d->before->state[slot] != SLOT_IMPORTING || !is_elsewhere(d->worker, slot)) return false;
    for (uint32_t i = 0; i < map->marks_count; i++)
        if (map->marks[i].slot == slot)
            return !migration__is_ours(d->before, map->marks[i].importing_to);
    return true;
}

static void note_channel(void *ctx, struct bytes name)
{
    struct departure *d = ctx;
    const struct slotmap *map = d->worker->map;
    uint16_t slot = slot_of_name(name);
    bool was_ours =
        d->before->group != SLOTMAP_NONE && d->before->map->group_of[slot] == d->before->group;
    if (!was_ours || (map->group_of[slot] != SLOTMAP_NONE && !is_elsewhere(d->worker, slot)))
        return;
    buf_add(&d->channels, &name.len, sizeof name.len);
    buf_add_bytes(&d->channels, name);
}

static void unsubscribe(struct conn *c, struct departure *d)
{
    struct bytes name;
    channel_each_of(c, CHANNEL_SHARD, note_channel, d);
    for (size_t at = 0, start; at < d->channels.len && !(c->flags & CONN_CLOSING);
         at += sizeof name.len + name.len) {
        memcpy(&name.len, d->channels.data + at, sizeof name.len);
        name.data = d->channels.data + at + sizeof name.len;
        (void)channel_unsubscribe(c, CHANNEL_SHARD, name);
        struct reply reply = conn__reply_begin(c, &start);
        reply.pushed = true;
        reply_push(&reply, 3);
        reply_bulk_text(&reply, "sunsubscribe");
        reply_bulk(&reply, name);
        reply_i64(&reply, channel_count(c, CHANNEL_SHARD));
        conn_reply_end(c, &reply, start);
    }
    buf_free(&d->channels);
}

/* Returns true if a key of the request in which a client is blocked is no longer served here. */
static bool has_lost_key(const struct departure *d, struct bytes names)
{
    for (struct bytes name; journal_record_arg(&names, &name);)
        if (has_left(d, slot_of_key(name)) || import_was_abandoned(d, slot_of_key(name)))
            return true;
    return false;
}

static void release_blocked(struct conn *c, const struct departure *d)
{
    struct buf names = {.tag = MEM_CONN}, wire = {.tag = MEM_REPLY};
    struct keys k = keys_of(c, block_request(c), &names);
    if (has_lost_key(d, buf_bytes(&names)) && !cluster_proxy.takes_blocked(c)) {
        route_reply(k.apart ? ROUTE_CROSSSLOT : ROUTE_MOVED, c->worker->map, k.slot,
                    cluster_client_of(c), &(struct reply){.out = &wire, .proto = c->session.proto});
        (void)block_let_go(c, buf_bytes(&wire));
    }
    buf_free(&names);
    buf_free(&wire);
}

void migration__redirect(struct conn *c, const struct migration_worker *before)
{
    assert(worker_is_self(c->worker) && before->map != c->worker->map);
    struct departure d = {.before = before, .worker = c->worker, .channels.tag = MEM_REPLY};
    if (channel_count(c, CHANNEL_SHARD) > 0 && !proxy_is_one_address(c)) unsubscribe(c, &d);
    if (block_waits(c)) release_blocked(c, &d);
}
