/* shard/rdb/module.h: values of modules. Those of Moon's engines are written in Redis's form (form.h), or else with an
 * effect in each string. A module type that no engine reads is refused by its name. */
#ifndef MOON_RDB_MODULE_H
#define MOON_RDB_MODULE_H

#include "shard/rdb/form.h"

/* A value is this number as a length, its effects, and the end. */
uint64_t rdb_module_id(const struct engine_type *type);
void rdb_save_module_effect(struct buf *out, struct bytes effect);
/* The number of any module type, whose name has 9 characters. */
void rdb_module_add_name(struct buf *out, const char *name, uint32_t version);
/* Adds the string with a terminating zero byte. */
void rdb_module_add_c_text(struct buf *out, struct bytes text);
void rdb_save_module_end(struct buf *out);
/* Appends until `out` has at least `end` bytes. Returns true if more remains. */
struct rdb_pieces;
MUST_CHECK bool rdb_save_module(struct buf *out, const struct record *r, struct rdb_pieces *p,
                                size_t end);
/* *out is the caller's to free, also after a failure. */
MUST_CHECK bool rdb_load_module(struct rdb_in *in, struct bytes key, int64_t expire_ms,
                                struct record **out);
/* From its number on; `aux`: data that is no key's. */
MUST_CHECK bool rdb_skip_module(struct rdb_in *in);
/* The same for a value of any module, whose type gets named. */
MUST_CHECK bool rdb_skip_any_module(struct rdb_in *in, char name_out[static 10]);
#define RDB_MODULE_NAME_BYTES 10u
MUST_CHECK bool rdb_take_module_name(struct rdb_in *in, char name_out[static RDB_MODULE_NAME_BYTES],
                                     uint32_t *version_out);
/* Skips the remaining parts and the end marker. */
MUST_CHECK bool rdb_module_skip_parts(struct rdb_in *in);
/* An RDB_ARRAY, by the form that has no module. */
MUST_CHECK bool rdb_load_array(struct rdb_in *in, struct bytes key, int64_t expire_ms,
                               struct record **out);

#endif
