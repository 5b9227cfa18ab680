/* tests/sim/group/history.h: records what clients have written and seen, and checks every reply
 * against that record.
 *
 * Each write appends its own number, called a version, to a key. A value therefore lists all writes
 * that made it, and reveals any that was lost, repeated or reordered. Version 0 means a missing
 * key. */
#ifndef MOON_TESTS_SIM_GROUP_HISTORY_H
#define MOON_TESTS_SIM_GROUP_HISTORY_H

#include "shard/base/bytes.h"

#define HISTORY_KEYS 12u

struct world;

struct history {
    struct version {
        uint16_t parent;
        uint32_t seen_ms; /* when a primary first returned this version to a client, or 0 */
    } versions[8192];
    uint16_t versions_count;
    uint16_t seen[HISTORY_KEYS]; /* the newest version that a primary has replied with */
    uint64_t seen_tenure;        /* group_orders.history of the newest primary that has answered */
    uint64_t written_ms;
    /* This is the last CLIENT TOKEN, with the versions that had been seen by then. */
    struct history_token {
        char text[128];
        uint16_t seen[HISTORY_KEYS];
    } token;
};

/* A command that was admitted. */
struct operation {
    uint16_t key;
    uint16_t version; /* the version that it wrote or read */
    uint16_t floor;   /* the oldest version that it may return */
    bool on_replica, on_partial_copy;
    uint64_t tenure, floor_tenure;
};

void history_violation(struct world *w, const char *what);
uint16_t history_new_version(struct world *w, uint16_t parent);
/* Returns the version that a value represents, and checks that the value is intact. */
uint16_t history_version_of(struct world *w, struct bytes value);
bool history_contains(const struct world *w, uint16_t version, uint16_t earlier);
uint16_t history_seen_ago(const struct world *w, uint16_t key, uint32_t ms);
void history_reply(struct world *w, const struct operation *op);
void history_forget(struct world *w); /* Call this after a promotion that may lose writes. */

#endif
