/* node/data/persistence/scrub.h: reads the node's WAL and Raft log again in the background, and has
 * damaged files written anew from memory. */
#ifndef MOON_NODE_DATA_PERSISTENCE_SCRUB_H
#define MOON_NODE_DATA_PERSISTENCE_SCRUB_H

#include <stdbool.h>
#include <stdint.h>

extern struct scrub_opts {
    uint32_t interval_s; /* scrub-interval; 0 leaves only the scrubs that scrub_now() asks for. */
    uint64_t rate;       /* scrub-rate, in bytes per second. */
} scrub_opts;

/* Asks for a scrub at full speed, because a reader has met damage. Any thread may call it. */
void scrub_now(void);
uint64_t scrub_count(void); /* Returns the number of complete scrubs. Any thread may call it. */
/* Returns true from the finding of damage in the WAL until a scrub finds none. */
bool scrub_wal_is_damaged(void);

#endif
