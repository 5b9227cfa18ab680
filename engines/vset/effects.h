/* engines/vset/effects.h: the key type, and the effects that change a set (engines/FORMAT.md). */
#ifndef MOON_VSET_EFFECTS_H
#define MOON_VSET_EFFECTS_H

#include "engines/vset/set.h"
#include "shard/rdb/form.h"

extern const struct engine_type vset_type;

/* Each vset_effect_*() function appends one effect. The shape (dimension and quantization) must
 * come first, and before every effect with a vector, which cannot be decoded without it. Empty
 * attributes mean no attributes. */
void vset_effect_shape(struct buf *out, const struct vset_shape *shape);
void vset_effect_put(struct buf *out, const struct vset_shape *shape, struct bytes name,
                     const struct embedding *vector, struct bytes attributes);
void vset_effect_attributes(struct buf *out, struct bytes name, struct bytes attributes);
void vset_effect_remove(struct buf *out, struct bytes name);

extern const struct rdb_form vset_form; /* Defined in foreign.c. */

#endif
