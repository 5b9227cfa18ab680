/* Carries fetches between workers. A fetch lists the offloaded keys on one shard that a connection
 * is about to use. That shard reads and pins their values on its own thread, and then sends the
 * fetch back. */
#include "node/core/node.h"
#include "node/data/offload/offload_priv.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/types/cold.h"

/* A value that is larger than this on disk is not read ahead. It is loaded only when its request is
 * next to run. */
#define READ_AHEAD_BYTES_MAX (32u << 10)
/* The size of a small value is only known once it is loaded. So a request loads its values in waves, and
 * goes on only if there is memory for more. The waves of all shards may always take this much, and those of
 * a workspace no more. */
#define WAVES_BYTES (8u << 20)
#define FREE_BYTES (1u << 20)

struct fetched_key {
    struct tier_pin pin; /* pin.ready is NULL if the value is not pinned. */
    struct fetch *fetch;
    struct db_key key; /* The names are stored consecutively in fetch.names. */
    uint64_t request;
};

struct fetch *fetch__new(struct client *client, uint32_t home, uint32_t shard, uint64_t first)
{
    struct fetch *fetch = mem_alloc(MEM_REPLY, sizeof *fetch);
    *fetch = (struct fetch){.client = client, .home = home, .shard = shard, .first = first};
    buf_init(&fetch->keys, MEM_REPLY);
    buf_init(&fetch->names, MEM_REPLY);
    (void)buf_room(&fetch->names, 1); /* Allocate now, so that even an empty name has an address. */
    return fetch;
}

void fetch__add(struct fetch *fetch, const struct db_key *key, uint64_t request)
{
    struct fetched_key k = {.fetch = fetch, .key = *key, .request = request};
    buf_add(&fetch->keys, &k, sizeof k);
    buf_add_bytes(&fetch->names, key->name);
    fetch->last = request;
}

static struct fetched_key *key_at(const struct fetch *fetch, size_t offset)
{
    return (void *)(fetch->keys.data + offset);
}

static void post(struct fetch *fetch, uint32_t to)
{
    inbox_add(&offload_of(node.workers[to])->fetches, &fetch->link);
    reactor_wake(&node.workers[to]->shard.reactor);
}

static void grant(struct fetch *fetch)
{
    fetch->stage = FETCH_GRANTED;
    post(fetch, fetch->home);
}

static void on_ready(struct tier_pin *pin)
{
    const struct fetched_key *k = container_of(pin, struct fetched_key, pin);
    struct fetch *fetch = k->fetch;
    const struct record *r = db_peek(node.workers[fetch->shard]->shard.ks, &k->key);
    size_t bytes = r != NULL ? value_bytes(r) : 0;
    fetch->loaded_bytes += bytes;
    if (k->request == fetch->first) *fetch->request_bytes += bytes;
    if (--fetch->unready > 0) return;
    if (fetch->asked < fetch->keys.len)
        post(fetch, fetch->shard);
    else
        grant(fetch);
}

static void name_keys(struct fetch *fetch)
{
    const uint8_t *name = fetch->names.data;
    for (size_t at = 0; at < fetch->keys.len; at += sizeof(struct fetched_key)) {
        key_at(fetch, at)->key.name.data = name;
        name += key_at(fetch, at)->key.name.len;
    }
}

static bool has_room_for_wave(const struct fetch *fetch, uint64_t tenant)
{
    uint64_t bytes = *fetch->request_bytes;
    return bytes < FREE_BYTES || (!account_must_stop(tenant, bytes) && headroom_has(bytes));
}

/* One wave on each shard takes at most half of what the process has left. */
static bool is_wave_full(uint64_t bytes, uint64_t tenant)
{
    bytes *= node.shards;
    return bytes >= WAVES_BYTES && (tenant != 0 || 2 * bytes >= headroom_left());
}

static void pin_all(struct fetch *fetch)
{
    struct offload *o = offload_of(node.workers[fetch->shard]);
    if (fetch->asked == 0) name_keys(fetch);
    uint64_t tenant = fetch->is_bound ? work_memory_for(key_at(fetch, 0)->key.name).tenant : 0;
    uint64_t wave_bytes = 0;
    fetch->is_too_large = !has_room_for_wave(fetch, tenant);
    for (bool is_full = false; !fetch->is_too_large && fetch->asked < fetch->keys.len;) {
        struct fetched_key *k = key_at(fetch, fetch->asked);
        bool is_ahead = k->request != fetch->first;
        if (is_full && !is_ahead) break;
        fetch->asked += sizeof *k;
        const struct record *cold = tier_find_cold(o->tier, &k->key);
        stat_bump(&o->memory_hits, cold == NULL);
        if (cold == NULL) continue;
        if (is_ahead &&
            (is_full || headroom_is_tight() || cold_disk_bytes(cold) > READ_AHEAD_BYTES_MAX)) {
            fetch->put_off = k->request;
            fetch->asked = fetch->keys.len;
            break;
        }
        wave_bytes += cold_loaded_bytes(cold);
        is_full = is_wave_full(wave_bytes, tenant);
        k->pin.ready = on_ready;
        tier_pin(o->tier, &k->key, &k->pin);
        fetch->unready++;
    }
    fetch->pinned += fetch->unready;
    stat_bump(&o->disk_hits, fetch->unready);
    if (fetch->unready == 0) grant(fetch);
}

static void unpin_and_free(struct fetch *fetch)
{
    struct tier *tier = offload_of(node.workers[fetch->shard])->tier;
    for (size_t at = 0; at < fetch->keys.len; at += sizeof(struct fetched_key))
        if (key_at(fetch, at)->pin.ready != NULL) tier_unpin(tier, &key_at(fetch, at)->pin);
    buf_free(&fetch->keys);
    buf_free(&fetch->names);
    mem_free(MEM_REPLY, fetch, sizeof *fetch);
}

void fetch__ask(struct fetch *fetch)
{
    if (fetch->shard == fetch->home)
        pin_all(fetch);
    else
        post(fetch, fetch->shard);
}

void fetch__end(struct fetch *fetch)
{
    fetch->stage = FETCH_OVER;
    if (fetch->shard == fetch->home || fetch->pinned == 0)
        unpin_and_free(fetch);
    else
        post(fetch, fetch->shard);
}

void fetch__take_all(struct worker *w)
{
    for (struct inbox_link *l = inbox_take(&offload_of(w)->fetches), *next; l != NULL; l = next) {
        struct fetch *fetch = container_of(l, struct fetch, link);
        next = l->next;
        if (fetch->stage == FETCH_ASKS)
            pin_all(fetch);
        else if (fetch->stage == FETCH_GRANTED)
            offload__granted(fetch);
        else
            unpin_and_free(fetch);
    }
}
