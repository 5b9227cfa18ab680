/* shard/exec/images.h: history copies a retained value before its first change (engines/temporal), and
 * cannot fail then. So whatever changes keys outside a command's own admission adds up those images
 * first, and asks whether they fit. The thread must hold the keys' shards. */
#ifndef MOON_EXEC_IMAGES_H
#define MOON_EXEC_IMAGES_H

#include "shard/exec/shard.h"

struct images {
    uint64_t count, bytes;
    uint64_t growth;  /* How much larger they are than their values, where that matters. */
    bool is_retained; /* One of the keys has history, whether or not it needs an image. */
    bool keeps_keys;  /* One of those is changed, and not deleted. */
    bool in_slices;   /* They are those of a whole deletion that will run in slices. */
    bool is_slice;    /* They are those of one such slice, which no quota stops. */
};

/* It is NULL until a node first retains a key. */
extern const struct image_judge {
    /* Adds what history needs for an effect, if anything. `args` are those after the key. */
    void (*add)(const struct shard *s, const struct db_key *key, uint32_t opcode,
                const struct bytes *args, uint32_t argc, struct images *to);
    /* Adds what a blocked request needs for the key that has woken it. */
    void (*add_woken)(const struct shard *s, const struct request *rq, const struct db_key *key,
                      struct images *to);
    /* Returns the error if they do not fit the process or that workspace, and otherwise NULL. */
    const char *(*refusal)(const struct shard *s, struct bytes scope, struct images all);
    /* Returns false if there is surely room for the history of deleting all keys of the workspace. It is
     * quick, whereas adding up their images holds the shards. */
    bool (*may_outgrow)(const struct shard *s, struct bytes scope);
} *_Atomic image_judge;

/* For a command that changes keys which its arguments do not name. The first adds the image that a
 * deletion of one needs. If they do not fit, the second returns the error, and the third replies it
 * and returns false. */
void images_add(const struct exec *x, const struct db_key *key, struct images *to);
const char *images_refusal(const struct exec *x, struct bytes scope, struct images all);
MUST_CHECK bool images_admit(struct exec *x, struct bytes scope, struct images all);

/* Returns the first key's value if opening it would make history copy it, and otherwise NULL. A write
 * that is admitted as a deletion checks its condition on this first, or both would stay. */
const struct record *images_peek(struct exec *x);

/* Returns true if expiry or other upkeep must leave a key alone for now, because its image does not
 * fit, or the WAL is still busy with earlier ones. `is_whole` says that the key would be deleted. */
bool images_delay_change(const struct shard *s, const struct db_key *key, bool is_whole);

#endif
