/* engines/json/json.h: the key type, for the engines that read documents. A document belongs to the thread of its shard. */
#ifndef MOON_JSON_JSON_H
#define MOON_JSON_JSON_H

#include "engines/json/value.h"
#include "shard/types/engine_value.h"

#define VALUE_JSON ((enum value_type)9)
extern const struct engine_type json_type;

/* Returns NULL while the document is still being loaded. */
json_ref json_root(const struct engine_value *document);
/* Returns the root of the document in a record, or NULL if r is NULL, of another type or still
 * being loaded. */
static inline json_ref json_of_record(const struct record *r)
{
    return r != NULL && record_type(r) == VALUE_JSON ? json_root(engine_value_of(r)) : NULL;
}
/* Makes the empty document `to` a copy-on-write copy of `from`. Both must belong to the same
 * shard. */
void json_fork(struct engine_value *to, const struct engine_value *from);
/* Passes on effects of about a megabyte each, which together create the document. */
void json_save_in_pieces(const struct engine_value *document,
                         void (*each)(void *ctx, struct bytes effect), void *ctx);

#endif
