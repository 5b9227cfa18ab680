/* shard/offload/tier.h: the node's interface to disk offload. Each shard has one tier (its offload
 * state), which lasts as long as the process. All calls run on the shard's own thread unless
 * noted. */
#ifndef MOON_OFFLOAD_TIER_H
#define MOON_OFFLOAD_TIER_H

#include "shard/exec/shard.h"
#include "shard/offload/stats.h"

struct tier;

/* Tests whether a file can be created in the directory. If not, errno says why. Any thread may call
 * it. */
MUST_CHECK bool tier_can_use(const char *dir);
/* Enables offloading for a shard, which may already have data. The caller may be another thread
 * that holds the shard. */
struct tier *tier_open(struct shard *s);
/* Processes completed reads, and checks the memory in use. Call it at the start of each event-loop
 * iteration. */
void tier_poll(struct tier *t);
bool tier_pending(const struct tier *t); /* Returns true if tier_poll() has work. */
/* True if the node is over maxmemory and offloading will fix that, so clients' writes should
 * wait. */
bool tier_is_behind(const struct tier *t);

/* Any thread may call this. */
const struct tier_stats *tier_stats(const struct tier *t);
bool tier_disk_is_full(void);

/* A request's pin on one cold key: the value is loaded, and stays in memory until tier_unpin(). */
struct tier_pin {
    /* Called from a later tier_poll(), when the value is in memory. */
    void (*ready)(struct tier_pin *p);
    struct tier_pin *next;
    struct tier_fetch *fetch;
};
void tier_pin(struct tier *t, const struct db_key *key, struct tier_pin *p);
/* Do not call it before the pin's `ready` callback has run. */
void tier_unpin(struct tier *t, struct tier_pin *p);

/* Returns the key's record if it is cold and not expired, or else NULL. Call it on the thread that
 * holds the shard. */
const struct record *tier_find_cold(struct tier *t, const struct db_key *key);
/* True if tier_find_cold() recently returned NULL for the key, and it has not been offloaded since.
 * This is only a hint and may be wrong. Any thread may call it. */
bool tier_seems_resident(const struct tier *t, const struct db_key *key);

#endif
