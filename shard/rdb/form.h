/* shard/rdb/form.h: how Redis stores a value that Moon keeps in an engine. A key type lists its forms (engine_value.h), and files,
 * DUMP, RESTORE and full syncs then read and write them. The functions run on the thread of the value's shard.
 *
 *     static bool load(struct rdb_in *in, struct rdb_loading l) { return rdb_module_take_unsigned(in, &count) && …; }
 *     static void save(struct buf *out, const struct engine_value *v, struct bytes key) { rdb_module_add_unsigned(out, …); }
 *     static const struct rdb_form forms[] = {{.module = "CMSk-TYPE", .load = load, .save = save}};
 *
 * The number of the module before the value and the mark of its end are not the form's business. */
#ifndef MOON_RDB_FORM_H
#define MOON_RDB_FORM_H

#include "shard/rdb/in.h"
#include "shard/types/engine_value.h"

struct rdb_loading {
    struct engine_value *value; /* It starts empty, and its memory is counted afterwards. */
    struct bytes key;
    uint32_t version;
};

struct rdb_form {
    const char
        *module; /* The module type's name of 9 characters, or NULL if the value is an RDB_ARRAY. */
    /* Versions from `oldest` to `newest` are read, and others are refused by name. `written` lies between them. */
    uint16_t oldest, newest, written;
    /* The bytes may come from a client. If it returns false and `in` has not failed, the value
     * counts as damaged; it is freed as it is. rdb_fail() with RC_UNSUPPORTED or RC_NOMEM gives
     * another reason. */
    bool (*load)(struct rdb_in *in, struct rdb_loading l);
    /* Saves the whole value at once, and is called again for each long text of
     * rdb_module_add_own_text(). It is NULL if this form is only read. */
    void (*save)(struct buf *out, const struct engine_value *v, struct bytes key);
    /* Returns false if `load` would not give this value back. Such a value is written as effects,
     * which only Moon reads. If this is NULL, all values fit. */
    bool (*fits)(const struct engine_value *v);
    /* Instead of all three, for a module type that Moon keeps in a plain key type. *out is freed by the caller, also after a failure. */
    bool (*load_record)(struct rdb_in *in, struct bytes key, int64_t expire_ms,
                        struct record **out);
};
/* Makes the one form with `load_record` known, before any shard runs. */
void rdb_form_register(const struct rdb_form *form);

/* Returns the form in which the value of r is written, or NULL if r belongs to no engine or is
 * written as effects. */
const struct rdb_form *rdb_form_of(const struct record *r);

enum rdb_part {
    RDB_PART_END,
    RDB_PART_SIGNED,
    RDB_PART_UNSIGNED,
    RDB_PART_FLOAT,
    RDB_PART_DOUBLE,
    RDB_PART_TEXT
};
/* Returns the kind of the next part. Every integer is RDB_PART_UNSIGNED, and damaged input is
 * RDB_PART_END. */
enum rdb_part rdb_module_peek(struct rdb_in *in);
MUST_CHECK bool rdb_module_skip_part(struct rdb_in *in);

/* The parts of a module's value. A part of another kind is damage. A text is borrowed as rdb_take_text() says. */
MUST_CHECK bool rdb_module_take_unsigned(struct rdb_in *in, uint64_t *out);
MUST_CHECK bool rdb_module_take_signed(struct rdb_in *in, int64_t *out);
MUST_CHECK bool rdb_module_take_float(struct rdb_in *in, float *out);
MUST_CHECK bool rdb_module_take_double(struct rdb_in *in, double *out);
MUST_CHECK bool rdb_module_take_text(struct rdb_in *in, enum rdb_place place, struct bytes *out);
void rdb_module_add_unsigned(struct buf *out, uint64_t v);
void rdb_module_add_signed(struct buf *out, int64_t v);
void rdb_module_add_float(struct buf *out, float v);
void rdb_module_add_double(struct buf *out, double v);
void rdb_module_add_text(struct buf *out, struct bytes v);
/* Adds a string that is stored in the value itself. A long string is written in pieces, without a
 * copy. */
void rdb_module_add_own_text(struct buf *out, struct bytes v);

#endif
