/* shard/cmd/sort.h: finds the keys that a SORT will read, so that offloaded ones can be loaded
 * first, and those of other nodes fetched. */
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
 * changes nothing, and runs on the thread that holds the sorted key's shard. */
void sort_look_ahead(const struct bytes *argv, uint32_t argc, const struct record *r,
                     struct sort_ahead *ahead);

/* ---- A SORT over several nodes. Of `x`, only the command, the reply and the arena are used. */

struct exec;
struct sort_plan {
    /* The command that returns the elements, in their final order unless there is `by`. */
    const struct bytes *argv;
    uint32_t argc;
    const struct bytes *gets; /* The patterns of GET, or "#" if there is none. */
    uint32_t gets_count;
    struct bytes by,
        store; /* The pattern to sort by, and the destination. Their data may be NULL. */
};
/* Returns false after an error reply. */
MUST_CHECK bool sort_plan(struct exec *x, struct sort_plan *out);
bool sort_is_pattern(struct bytes text);
/* Builds a key's name from "pre*post->field", where the element replaces the star. */
struct bytes sort_name_of(struct exec *x, struct bytes pattern, struct bytes element,
                          struct bytes *field_out);
/* Sorts the elements by their values, of which missing ones have NULL as data, and keeps those that
 * LIMIT selects. Returns false after an error reply. */
MUST_CHECK bool sort_by_values(struct exec *x, struct bytes *elements, const struct bytes *values,
                               uint64_t *count);

#endif
