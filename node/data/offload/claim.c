/* Carries claims between workers. A claim lists the offloaded keys on one shard that a connection
 * is about to use. That shard reads and pins their values on its own thread, and then sends the
 * claim back. */
#include "node/core/node.h"
#include "node/data/offload/offload_priv.h"
#include "shard/base/account.h"
#include "shard/base/budget.h"
#include "shard/base/headroom.h"
#include "shard/types/cold.h"

/* A value that is larger than this on disk is not read ahead. It is loaded only when its request is
 * next to run. */
#define READ_AHEAD_BYTES_MAX (32u << 10)
/* A value's size on disk may be a 255th of that in memory. So a request loads its values in waves,
 * and goes on only if there is memory for more. */
#define EXPANSION 255u
#define WAVE_DISK_BYTES_MIN (16u << 10)
#define TENANT_WAVE_DISK_BYTES_MAX (256u << 10)
#define FREE_BYTES (1u << 20)

struct claimed_key {
    struct tier_pin pin; /* pin.ready is NULL if the value is not pinned. */
    struct claim *claim;
    struct db_key key; /* The names are stored consecutively in claim.names. */
    uint64_t request;
};

struct claim *claim__new(struct client *client, uint32_t home, uint32_t shard, uint64_t first)
{
    struct claim *claim = mem_alloc(MEM_REPLY, sizeof *claim);
    *claim = (struct claim){.client = client, .home = home, .shard = shard, .first = first};
    buf_init(&claim->keys, MEM_REPLY);
    buf_init(&claim->names, MEM_REPLY);
    (void)buf_room(&claim->names, 1); /* Allocate now, so that even an empty name has an address. */
    return claim;
}

void claim__add(struct claim *claim, const struct db_key *key, uint64_t request)
{
    struct claimed_key k = {.claim = claim, .key = *key, .request = request};
    buf_add(&claim->keys, &k, sizeof k);
    buf_add_bytes(&claim->names, key->name);
    claim->last = request;
}

static struct claimed_key *key_at(const struct claim *claim, size_t offset)
{
    return (void *)(claim->keys.data + offset);
}

static void post(struct claim *claim, uint32_t to)
{
    inbox_add(&offload_of(node.workers[to])->claims, &claim->link);
    reactor_wake(&node.workers[to]->shard.reactor);
}

static void grant(struct claim *claim)
{
    claim->stage = CLAIM_GRANTED;
    post(claim, claim->home);
}

static void on_ready(struct tier_pin *pin)
{
    const struct claimed_key *k = container_of(pin, struct claimed_key, pin);
    struct claim *claim = k->claim;
    const struct record *r = db_peek(node.workers[claim->shard]->shard.ks, &k->key);
    if (r != NULL) claim->loaded_bytes += value_bytes(r);
    if (--claim->unready > 0) return;
    if (claim->asked < claim->keys.len)
        post(claim, claim->shard);
    else
        grant(claim);
}

static void name_keys(struct claim *claim)
{
    const uint8_t *name = claim->names.data;
    for (size_t at = 0; at < claim->keys.len; at += sizeof(struct claimed_key)) {
        key_at(claim, at)->key.name.data = name;
        name += key_at(claim, at)->key.name.len;
    }
}

static bool has_room_for_wave(const struct claim *claim, uint64_t tenant)
{
    return claim->loaded_bytes < FREE_BYTES ||
           (!account_would_exhaust(tenant, claim->loaded_bytes) &&
            headroom_has(claim->loaded_bytes));
}

/* One wave on each shard takes at most half of what the process has left. */
static bool is_wave_full(uint64_t disk_bytes, uint64_t tenant)
{
    return disk_bytes >= WAVE_DISK_BYTES_MIN &&
           ((tenant != 0 && disk_bytes >= TENANT_WAVE_DISK_BYTES_MAX) ||
            disk_bytes * 2 * EXPANSION * node.shards >= headroom_left());
}

static void pin_all(struct claim *claim)
{
    struct offload *o = offload_of(node.workers[claim->shard]);
    if (claim->asked == 0) name_keys(claim);
    uint64_t tenant = claim->is_bound ? work_memory_for(key_at(claim, 0)->key.name).tenant : 0;
    uint64_t disk_bytes = 0;
    claim->is_too_large = !has_room_for_wave(claim, tenant);
    for (bool is_full = false; !claim->is_too_large && claim->asked < claim->keys.len;) {
        struct claimed_key *k = key_at(claim, claim->asked);
        bool is_ahead = k->request != claim->first;
        if (is_full && !is_ahead) break;
        claim->asked += sizeof *k;
        const struct record *cold = tier_find_cold(o->tier, &k->key);
        stat_bump(&o->memory_hits, cold == NULL);
        if (cold == NULL) continue;
        if (is_ahead && (is_full || cold_disk_bytes(cold) > READ_AHEAD_BYTES_MAX)) {
            claim->put_off = k->request;
            claim->asked = claim->keys.len;
            break;
        }
        disk_bytes += cold_disk_bytes(cold);
        is_full = is_wave_full(disk_bytes, tenant);
        k->pin.ready = on_ready;
        tier_pin(o->tier, &k->key, &k->pin);
        claim->unready++;
    }
    claim->pinned += claim->unready;
    stat_bump(&o->disk_hits, claim->unready);
    if (claim->unready == 0) grant(claim);
}

static void unpin_and_free(struct claim *claim)
{
    struct tier *tier = offload_of(node.workers[claim->shard])->tier;
    for (size_t at = 0; at < claim->keys.len; at += sizeof(struct claimed_key))
        if (key_at(claim, at)->pin.ready != NULL) tier_unpin(tier, &key_at(claim, at)->pin);
    buf_free(&claim->keys);
    buf_free(&claim->names);
    mem_free(MEM_REPLY, claim, sizeof *claim);
}

void claim__ask(struct claim *claim)
{
    if (claim->shard == claim->home)
        pin_all(claim);
    else
        post(claim, claim->shard);
}

void claim__end(struct claim *claim)
{
    claim->stage = CLAIM_OVER;
    if (claim->shard == claim->home || claim->pinned == 0)
        unpin_and_free(claim);
    else
        post(claim, claim->shard);
}

void claim__take_all(struct worker *w)
{
    for (struct inbox_link *l = inbox_take(&offload_of(w)->claims), *next; l != NULL; l = next) {
        struct claim *claim = container_of(l, struct claim, link);
        next = l->next;
        if (claim->stage == CLAIM_ASKS)
            pin_all(claim);
        else if (claim->stage == CLAIM_GRANTED)
            offload__granted(claim);
        else
            unpin_and_free(claim);
    }
}
