/* shard/rdb/module.h: module values in RDB files. The values of Moon's engines are written in
 * Redis's format (form.h), or else as a sequence of strings that each hold an effect. A module type
 * that no engine reads is refused with an error that names it. */
#ifndef MOON_RDB_MODULE_H
#define MOON_RDB_MODULE_H

#include "shard/rdb/form.h"

/* Returns the module ID for values that are written as effects. Such a value consists of this ID,
 * encoded as a length, then its effects, then the end marker. */
uint64_t rdb_module_id(const struct engine_type *type);
void rdb_save_module_effect(struct buf *out, struct bytes effect);
/* Appends the module ID for a type name of 9 characters and a version. */
void rdb_module_add_name(struct buf *out, const char *name, uint32_t version);
/* Adds the string with a terminating zero byte. */
void rdb_module_add_c_text(struct buf *out, struct bytes text);
void rdb_save_module_end(struct buf *out);
/* True for a large value whose form writes it in pieces, without a copy. */
bool rdb_module_has_pieces(const struct record *r);
/* Appends until `out` has at least `end` bytes. Returns true if more remains. */
struct rdb_pieces;
MUST_CHECK bool rdb_save_module(struct buf *out, const struct record *r, struct rdb_pieces *p,
                                size_t end);
/* *out is the caller's to free, also after a failure. */
MUST_CHECK bool rdb_load_module(struct rdb_in *in, struct bytes key, int64_t expire_ms,
                                struct record **out);
/* Skips a module value, starting at its module ID. */
MUST_CHECK bool rdb_skip_module(struct rdb_in *in);
/* Like rdb_skip_module(), but accepts a value of any module, and returns the name of its type. */
MUST_CHECK bool rdb_skip_any_module(struct rdb_in *in, char name_out[static 10]);
#define RDB_MODULE_NAME_BYTES 10u
MUST_CHECK bool rdb_take_module_name(struct rdb_in *in, char name_out[static RDB_MODULE_NAME_BYTES],
                                     uint32_t *version_out);
/* Skips the remaining parts and the end marker. */
MUST_CHECK bool rdb_module_skip_parts(struct rdb_in *in);
/* Loads an RDB_ARRAY, using the rdb_form that has no module name. */
MUST_CHECK bool rdb_load_array(struct rdb_in *in, struct bytes key, int64_t expire_ms,
                               struct record **out);

#endif
