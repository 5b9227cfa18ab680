/* engines/vset/commands.h: what the files of commands share. False, of each: the error was replied. */
#ifndef MOON_VSET_COMMANDS_H
#define MOON_VSET_COMMANDS_H

#include "engines/vset/effects.h"
#include "shard/exec/engine_key.h"

struct vset_numbers { /* a vector as a request has it; in scratch */
    const float *at;
    uint32_t count;
};

bool vset__refuse(struct exec *x, const char *error);
/* The set of the command's key; NULL: there is none. */
MUST_CHECK bool vset__read(struct exec *x, struct vset **out);
/* Applies the effect, frees it, and replies `answer`. */
bool vset__change(struct exec *x, struct engine_key *k, struct buf *effect, const char *event,
                  bool answer);
void vset__reply_attributes(struct exec *x, const struct vset_element *e); /* e may be NULL */
/* FP32 blob | VALUES count number …, from argument *at, which moves behind it. */
MUST_CHECK bool vset__arg_vector(struct exec *x, uint32_t *at, struct vset_numbers *out);
MUST_CHECK bool vset__embed(struct exec *x, const struct vset_shape *shape,
                            struct vset_numbers numbers, bool project, struct embedding *out);

cmd_run vset__run_vadd, vset__run_vsim, vset__run_vlinks;

#endif
