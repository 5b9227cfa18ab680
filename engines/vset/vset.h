/* engines/vset/vset.h: vector sets, as Redis 8 has them. */
#ifndef MOON_VSET_VSET_H
#define MOON_VSET_VSET_H

#include "shard/engine.h"

extern const struct engine vset_engine;

/* ---- copies of some elements of a set, for transactions */
bool is_vset(const struct record *r);
/* Gives an empty set the shape of `from`, and one element with that name. Returns false if memory
 * runs out. */
MUST_CHECK bool vset_try_begin_copy(struct engine_value *to, const struct engine_value *from,
                                    struct bytes name);
/* Returns 1 if the element was copied, 0 if there is none, and -1 if memory runs out. */
int vset_copy_element(struct engine_value *to, const struct engine_value *from, struct bytes name);

#endif
