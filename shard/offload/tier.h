/* shard/offload/tier.h: disk offload, as the node sees it. One tier for each shard; it lives as long as the process. All calls
 * are on the shard's own thread unless they say otherwise. */
#ifndef MOON_OFFLOAD_TIER_H
#define MOON_OFFLOAD_TIER_H

#include "shard/exec/shard.h"
#include "shard/offload/stats.h"

struct tier;

/* Tests whether a file can be created in the directory. If not, errno says why. Any thread. */
MUST_CHECK bool tier_can_use(const char *dir);
/* The shard may have data already, and the caller may be another thread that holds it. */
struct tier *tier_open(struct shard *s);
/* Takes in what was read, and checks the memory in use. Call it at the start of each event-loop
 * iteration. */
void tier_poll(struct tier *t);
bool tier_pending(const struct tier *t); /* Returns true if tier_poll() has work. */
/* The node is over maxmemory and offloading will mend that: clients' writes should wait. */
bool tier_is_behind(const struct tier *t);

/* Any thread. */
const struct tier_stats *tier_stats(const struct tier *t);
bool tier_disk_is_full(void);

/* A request's claim on one cold key: the value is read, and stays in memory until tier_unpin(). */
struct tier_pin {
    void (*ready)(struct tier_pin *p); /* A later tier_poll() calls it. */
    struct tier_pin *next;
    struct tier_fetch *fetch;
};
void tier_pin(struct tier *t, const struct db_key *key, struct tier_pin *p);
void tier_unpin(struct tier *t, struct tier_pin *p); /* It must not be called before `ready`. */

/* The key's record if it is cold and not expired, else NULL. For the thread that works on the shard. */
const struct record *tier_find_cold(struct tier *t, const struct db_key *key);
/* Any thread: tier_find_cold() said NULL lately, and the key was not offloaded since. A hint: it may be wrong. */
bool tier_seems_resident(const struct tier *t, const struct db_key *key);

#endif
