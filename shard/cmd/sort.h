/* shard/cmd/sort.h: finds the keys that a SORT will read, so that offloaded ones can be loaded
 * first. It runs on the thread that holds the sorted key's shard. */
#ifndef MOON_CMD_SORT_H
#define MOON_CMD_SORT_H

#include "shard/base/arena.h"
#include "shard/exec/spec.h"
#include "shard/types/record.h"

bool sort_has_patterns(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc);

struct sort_ahead {
    /* Returns the resident record of a key, or NULL. It sets has_missed if a value may exist that it
     * cannot show. */
    const struct record *(*peek)(struct sort_ahead *ahead, struct bytes name);
    struct arena *arena; /* The names are allocated here. */
    int64_t now_ms;
    bool has_missed;
    /* Which keys GET reads depends on values of BY that were missed, so look again later. */
    bool is_unfinished;
};
/* Calls `peek` with the names that BY and GET make of the elements of r. It changes nothing. */
void sort_look_ahead(const struct bytes *argv, uint32_t argc, const struct record *r,
                     struct sort_ahead *ahead);

#endif
