/* engines/vset/commands.h: helpers shared by the vector set commands. A function that returns false
 * has replied with an error. */
#ifndef MOON_VSET_COMMANDS_H
#define MOON_VSET_COMMANDS_H

#include "engines/vset/effects.h"
#include "shard/exec/engine_key.h"

struct vset_numbers { /* A vector as parsed from a request, in scratch memory. */
    const float *at;
    uint32_t count;
};

/* Reads the set of the command's key. *out is NULL if the key is missing. */
MUST_CHECK bool vset__read(struct exec *x, struct vset **out);
/* Applies the effect, frees it, and replies `answer`. */
bool vset__change(struct exec *x, struct engine_key *k, struct buf *effect, const char *event,
                  bool answer);
void vset__reply_attributes(struct exec *x, const struct vset_element *e); /* e may be NULL. */
/* Parses "FP32 blob" or "VALUES count number …" from argument *at, and advances *at. */
MUST_CHECK bool vset__arg_vector(struct exec *x, uint32_t *at, struct vset_numbers *out);
MUST_CHECK bool vset__embed(struct exec *x, const struct vset_shape *shape,
                            struct vset_numbers numbers, bool project, struct embedding *out);

cmd_run vset__run_vadd, vset__run_vsim, vset__run_vlinks;

#endif
