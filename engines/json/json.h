/* engines/json/json.h: the key type, for the engines that read documents. A document belongs to the thread of its shard. */
#ifndef MOON_JSON_JSON_H
#define MOON_JSON_JSON_H

#include "engines/json/value.h"
#include "shard/types/engine_value.h"

#define VALUE_JSON ((enum value_type)9)
extern const struct engine_type json_type;

/* Returns NULL while the document is still being loaded. */
json_ref json_root(const struct engine_value *document);
/* Also returns NULL if r is NULL or of another type. */
static inline json_ref json_of_record(const struct record *r)
{
    return r != NULL && record_type(r) == VALUE_JSON ? json_root(engine_value_of(r)) : NULL;
}
/* Makes an empty document equal to another of its shard. They share all that neither changes. */
void json_fork(struct engine_value *to, const struct engine_value *from);

#endif
