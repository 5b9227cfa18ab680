/* shard/cmd/sort.h: finds the keys that a SORT will read, so that offloaded ones can be loaded
 * first. It runs on the thread that holds the sorted key's shard. */
#ifndef MOON_CMD_SORT_H
#define MOON_CMD_SORT_H

#include "shard/base/arena.h"
#include "shard/exec/spec.h"
#include "shard/types/record.h"

bool sort_has_patterns(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc);

struct sort_ahead {
    /* Returns a key's record if its value is in memory, or NULL. It sets has_missed if the key may
     * have a value that is not available yet. */
    const struct record *(*peek)(struct sort_ahead *ahead, struct bytes name);
    struct arena *arena; /* The arena for the key names that are built. */
    int64_t now_ms;
    bool has_missed;
    /* Some BY values were not in memory, and they decide which keys GET reads. The caller must look
     * ahead again later. */
    bool is_unfinished;
};
/* Calls `peek` with each key name that the BY and GET patterns build from the elements of `r`. It
 * changes nothing. */
void sort_look_ahead(const struct bytes *argv, uint32_t argc, const struct record *r,
                     struct sort_ahead *ahead);

#endif
