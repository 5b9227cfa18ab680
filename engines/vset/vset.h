/* engines/vset/vset.h: vector sets, as Redis 8 has them. */
#ifndef MOON_VSET_VSET_H
#define MOON_VSET_VSET_H

#include "shard/engine.h"

extern const struct engine vset_engine;

/* ---- copies of some elements of a set, for transactions */
bool is_vset(const struct record *r);
/* Gives an empty set the shape of `from`, and one element with that name. False: out of memory. */
MUST_CHECK bool vset_try_begin_copy(struct engine_value *to, const struct engine_value *from,
                                    struct bytes name);
/* 1: copied; 0: there is no such element; -1: out of memory. */
int vset_copy_element(struct engine_value *to, const struct engine_value *from, struct bytes name);

#endif
