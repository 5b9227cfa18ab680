/* engines/search/index/document.h: how the search reads a key, whether it holds a hash or a JSON document. No other file of the
 * search knows either type. It runs on the thread of the key's shard. */
#ifndef MOON_SEARCH_INDEX_DOCUMENT_H
#define MOON_SEARCH_INDEX_DOCUMENT_H

#include "engines/json/path.h"
#include "engines/search/index/define.h"
#include "shard/types/record.h"

struct exec;

/* The first returns true if keys of this type can be documents. The second returns true if r, which
 * may be NULL, has this index's type. */
bool document_is_type(enum value_type type);
bool document_fits(const struct definition *d, const struct record *r);

/* ---- Values as an index takes them. They point into the record or the arena, and have NULL data
 * if the document has none. */

struct bytes document_field(const struct field *f, const struct record *r, struct arena *arena);
/* What a field gives that holds the wrong type of JSON value. */
extern const struct bytes document_misfit;
/* The same for all fields of a definition. Those after the ones that take too much together are misfits. */
void document_fields(const struct definition *d, const struct record *r, struct arena *arena,
                     struct bytes *out);
/* Stands for the value of a field that a change of JSON spares, so that it is read neither before nor after it. */
extern const struct bytes document_spared;
uint32_t document_overlap(const struct definition *d);
/* Like document_fields(), for a document that `opener` is about to change. Returns false, having
 * read nothing, if no field is spared. */
bool document_touched_fields(const struct definition *d, const struct record *r,
                             const struct exec *opener, struct arena *arena, struct bytes *out);
/* Takes the next of a JSON field's values from `rest`. Returns false if there is none. */
bool document_next(const struct field *f, struct bytes *rest, struct bytes *one);
/* One of its vectors alone, which costs only that one. */
struct bytes document_vector(const struct field *f, const struct record *r, uint32_t which,
                             struct arena *arena);

/* ---- Values as replies show them. */

/* `name`: of a field of d (which may be NULL), of the hash, or a JSONPath. From dialect 3 on, JSON gives an array of all matches.
 * Returns document_misfit if the path is too costly, which DOCUMENT_TOO_COSTLY says to a client. */
#define DOCUMENT_TOO_COSTLY                                                                        \
    "ERR a path takes too many steps, or selects far more than its document holds: use fewer `..`"
struct bytes document_show(const struct definition *d, const struct record *r, struct bytes name,
                           uint32_t dialect, struct arena *arena, struct json_meter *meter);
/* Every field of a hash; or the whole of a JSON document, named `$`. */
void document_show_all(const struct record *r, uint32_t dialect,
                       void (*each)(void *ctx, struct bytes name, struct bytes value), void *ctx);
uint64_t document_count_all(const struct record *r);

/* Returns 1 if the path has a match in r, 0 if not, and -1 if it takes too many steps. */
int document_has(const struct record *r, const struct json_path *path, struct arena *arena,
                 struct json_meter *meter);

#endif
