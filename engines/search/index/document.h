/* engines/search/index/document.h: how the search reads a key, whether it holds a hash or a JSON document. No other file of the
 * search knows either type. It runs on the thread of the key's shard. */
#ifndef MOON_SEARCH_INDEX_DOCUMENT_H
#define MOON_SEARCH_INDEX_DOCUMENT_H

#include "engines/json/path.h"
#include "engines/search/index/define.h"
#include "shard/types/record.h"

struct exec;

/* document_is_type() is true if keys of this type can be documents. document_fits() is true if `r`,
 * which may be NULL, has the type that this index covers. */
bool document_is_type(enum value_type type);
bool document_fits(const struct definition *d, const struct record *r);

/* ---- Field values for indexing. They point into the record or the arena, and have NULL data if
 * the document lacks the field. */

struct bytes document_field(const struct field *f, const struct record *r, struct arena *arena);
/* The marker that is returned for a field with the wrong type of JSON value. */
extern const struct bytes document_misfit;
/* Reads all fields of a definition into `out`. Once their total size exceeds the limit, the
 * remaining fields are document_misfit. */
void document_fields(const struct definition *d, const struct record *r, struct arena *arena,
                     struct bytes *out);
/* The marker for a field that a JSON command leaves unchanged. Such a field is read neither before
 * nor after the change. */
extern const struct bytes document_spared;
uint32_t document_overlap(const struct definition *d);
/* Like document_fields(), for a document that the command `opener` is about to change. Fields that
 * it leaves unchanged become document_spared. Returns false, having read nothing, if there is no
 * such field. */
bool document_touched_fields(const struct definition *d, const struct record *r,
                             const struct exec *opener, struct arena *arena, struct bytes *out);
/* Takes the next of a JSON field's values from `rest`. Returns false if there is none. */
bool document_next(const struct field *f, struct bytes *rest, struct bytes *one);
/* Reads only vector number `which` of a field, without the cost of converting the others. */
struct bytes document_vector(const struct field *f, const struct record *r, uint32_t which,
                             struct arena *arena);

/* ---- Field values for replies */

/* Reads one field for a reply. `name` is a field of `d` (which may be NULL), a field of the hash,
 * or a JSONPath. From dialect 3 on, JSON gives an array of all matches. Returns document_misfit if
 * the path is too costly; DOCUMENT_TOO_COSTLY is the client's error for that. */
#define DOCUMENT_TOO_COSTLY                                                                        \
    "ERR a path takes too many steps, or selects far more than its document holds: use fewer `..`"
struct bytes document_show(const struct definition *d, const struct record *r, struct bytes name,
                           uint32_t dialect, struct arena *arena, struct json_meter *meter);
/* The same for a value to compute with. A path that can match only once gives a scalar bare in every
 * dialect. If the text is a JSON number or boolean, *number_out gets its value. */
struct bytes document_load(const struct definition *d, const struct record *r, struct bytes name,
                           uint32_t dialect, struct arena *arena, struct json_meter *meter,
                           double *number_out);
/* With a meter, document_show() returns this marker if the process has no room for the text. */
extern const struct bytes document_no_room;
/* Calls `each` for every field of a hash, or once for a whole JSON document, under the name `$`. Returns false if the process has no room for that text. */
MUST_CHECK bool document_show_all(const struct record *r, uint32_t dialect,
                                  void (*each)(void *ctx, struct bytes name, struct bytes value),
                                  void *ctx);
uint64_t document_count_all(const struct record *r);

/* Returns 1 if the path has a match in r, 0 if not, and -1 if it takes too many steps. */
int document_has(const struct record *r, const struct json_path *path, struct arena *arena,
                 struct json_meter *meter);

#endif
