/* shard/rdb/form.h: how Redis stores a value that Moon keeps in an engine. A key type lists its
 * forms (engine_value.h), and files, DUMP, RESTORE and full syncs then read and write them. The
 * functions run on the thread of the value's shard.
 *
 *     static bool load(struct rdb_in *in, struct rdb_loading l) { return rdb_module_take_unsigned(in, &count) && …; }
 *     static void save(struct buf *out, const struct engine_value *v, struct bytes key) { rdb_module_add_unsigned(out, …); }
 *     static const struct rdb_form forms[] = {{.module = "CMSk-TYPE", .load = load, .save = save}};
 *
 * A form does not handle the module ID before the value, or the end marker after it. */
#ifndef MOON_RDB_FORM_H
#define MOON_RDB_FORM_H

#include "shard/rdb/in.h"
#include "shard/types/engine_value.h"

struct rdb_loading {
    /* The value to load into. It starts empty, and the caller counts its memory afterwards. */
    struct engine_value *value;
    struct bytes key;
    uint32_t version;
};

struct rdb_form {
    const char
        *module; /* The module type's name of 9 characters, or NULL if the value is an RDB_ARRAY. */
    /* Encoding versions from `oldest` to `newest` are read. Others are refused with an error that
     * names them. `written` is the version that Moon writes, and is within that range. */
    uint16_t oldest, newest, written;
    /* Loads a value. The bytes are untrusted, since they may come from a client. Returning false
     * without failing `in` reports the value as damaged, and it is freed in whatever state it is.
     * To give another reason, call rdb_fail() with RC_UNSUPPORTED or RC_NOMEM. */
    bool (*load)(struct rdb_in *in, struct rdb_loading l);
    /* Saves the whole value at once, and is called again for each long text of
     * rdb_module_add_own_text(). It is NULL if this form is only read. */
    void (*save)(struct buf *out, const struct engine_value *v, struct bytes key);
    /* If set, a snapshot calls this instead of `save` for a large value, which does not change
     * meanwhile. It appends until `out` has about `end` bytes, and returns true if more remains.
     * `at` has RDB_FORM_PLACES numbers for its position, which start at zero. */
    bool (*save_piece)(struct buf *out, const struct engine_value *v, struct bytes key,
                       uint64_t *at, size_t end);
    /* Returns false if saving and loading would not reproduce this value. Such a value is written
     * as effects, which only Moon reads. If this hook is NULL, all values fit. */
    bool (*fits)(const struct engine_value *v);
    /* Replaces load, save and fits for a module type that Moon stores as a plain key type. The
     * caller frees *out, even after a failure. */
    bool (*load_record)(struct rdb_in *in, struct bytes key, int64_t expire_ms,
                        struct record **out);
};
/* Registers the one form that has `load_record`. Call it before any shard runs. */
void rdb_form_register(const struct rdb_form *form);

/* Returns the form in which the value of r is written, or NULL if r belongs to no engine or is
 * written as effects. */
const struct rdb_form *rdb_form_of(const struct record *r);

enum rdb_field {
    RDB_FIELD_END,
    RDB_FIELD_SIGNED,
    RDB_FIELD_UNSIGNED,
    RDB_FIELD_FLOAT,
    RDB_FIELD_DOUBLE,
    RDB_FIELD_TEXT
};
/* Returns the kind of the next part. Every integer is RDB_FIELD_UNSIGNED, and damaged input is
 * RDB_FIELD_END. */
enum rdb_field rdb_module_peek(struct rdb_in *in);
MUST_CHECK bool rdb_module_skip_part(struct rdb_in *in);

/* These read the typed parts of a module's value. A part of another kind counts as damage. A text
 * is borrowed, as with rdb_take_text(). */
MUST_CHECK bool rdb_module_take_unsigned(struct rdb_in *in, uint64_t *out);
MUST_CHECK bool rdb_module_take_double(struct rdb_in *in, double *out);
MUST_CHECK bool rdb_module_take_text(struct rdb_in *in, enum rdb_place place, struct bytes *out);
MUST_CHECK bool rdb_module_begin_text(struct rdb_in *in, struct rdb_text *t);
void rdb_module_add_unsigned(struct buf *out, uint64_t v);
void rdb_module_add_signed(struct buf *out, int64_t v);
void rdb_module_add_double(struct buf *out, double v);
void rdb_module_add_text(struct buf *out, struct bytes v);
/* Adds a string that is stored in the value itself. A long string is written in pieces, without a
 * copy. */
void rdb_module_add_own_text(struct buf *out, struct bytes v);

#endif
