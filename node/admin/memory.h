/* node/admin/memory.h: what MEMORY and INFO say alike. */
#ifndef MOON_NODE_ADMIN_MEMORY_H
#define MOON_NODE_ADMIN_MEMORY_H

#include <stdint.h>

/* All shards are there, and no data yet. */
uint64_t memory_at_start(void);
/* The most that was used whenever somebody asked, `used` included. */
uint64_t memory_peak(uint64_t used);

/* The one account of INFO, MEMORY DOCTOR, the metrics and the console. The kinds add up to `resident`. */
#define MEMORY_KINDS 12u
struct memory_account {
    uint64_t resident;
    struct memory_kind {
        const char *name;
        uint64_t bytes;
    } kinds[MEMORY_KINDS];
};
void memory_account_read(struct memory_account *out);

#endif
