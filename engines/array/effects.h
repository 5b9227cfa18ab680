/* engines/array/effects.h: the key type, and the effects that change an array (engines/FORMAT.md). */
#ifndef MOON_ARRAY_EFFECTS_H
#define MOON_ARRAY_EFFECTS_H

#include "engines/array/array.h"
#include "shard/rdb/form.h"

extern const struct engine_type array_type;

struct array_effect {
    enum array_effect_kind { ARRAY_SET = 1, ARRAY_DELETE, ARRAY_SEEK } kind;
    /* The index that the effect addresses. DELETE removes the range from `index` to `last`. */
    uint64_t index, last;
    struct bytes text; /* The element that SET stores. */
};
/* Each array_effect_*() function appends one encoded effect to `out`. */
#define ARRAY_SET_HEAD_BYTES 21u /* The most that a SET takes beside its text. */
void array_effect_set(struct buf *out, uint64_t index, struct bytes text);
void array_effect_delete(struct buf *out, uint64_t low, uint64_t high);
void array_effect_seek(struct buf *out, uint64_t next);
/* Decodes the next effect from `in`. Returns false, without advancing, if `in` is empty or
 * damaged. */
bool array_take_effect(struct bytes *in, struct array_effect *out);

void array_save_before_change(struct array *a, const struct idtree_entry *slice);

/* Defined in foreign.c. */
extern const struct rdb_form array_form;
bool array_as_commands(struct bytes effect, struct engine_commands *to);

#endif
