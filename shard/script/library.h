/* shard/script/library.h: libraries of functions: what FUNCTION LOAD has made known to the whole node. Immutable once
 * there, with counted references. Any thread. */
#ifndef MOON_SCRIPT_LIBRARY_H
#define MOON_SCRIPT_LIBRARY_H

#include <stdatomic.h>

#include "shard/base/attr.h"
#include "shard/base/buf.h"

struct library_function {
    struct library_function *next; /* of its bucket: the register's */
    uint64_t hash;                 /* of the name in small letters */
    struct library *library;
    uint32_t flags; /* enum script_flag */
    bool described;
    struct buf name, description;
};
struct library {
    _Atomic uint32_t refs;
    uint32_t count, cap; /* functions, in the order in which the text makes them */
    struct library_function **functions;
    struct buf name, text;
    size_t skip; /* bytes of its first line, which is no Lua */
    /* A library of JavaScript is only stored here. Cypher calls its functions, which are named "library.function". */
    bool is_javascript;
    uint64_t order;        /* Its place among the libraries of JavaScript. */
    struct bytes declared; /* The functions that its first line names, separated by commas. */
};

/* ---- one, while it is made */
struct library *library_new(struct bytes name, struct bytes text, size_t skip);
void library_drop(struct library *l);
uint64_t library_hash(struct bytes function);
/* NULL: done; else the error. */
const char *library_add(struct library *l, struct bytes name, const struct bytes *description,
                        uint32_t flags);

bool library_is_name(struct bytes text); /* of a library or a Lua function */
/* Reads the text "#!javascript name=… order=… functions=a,b", a newline and the code, which is not evaluated. Returns NULL with
 * the error in *why. */
struct library *library_of_javascript(struct bytes text, struct buf *why);

/* ---- those that are known */

enum library_policy { LIBRARY_APPEND, LIBRARY_REPLACE, LIBRARY_FLUSH };
/* Takes them all, and the references to them, or none: *why holds the error. LIBRARY_FLUSH: all others of Lua go. */
MUST_CHECK bool libraries_put(struct library *const *new, uint32_t count,
                              enum library_policy policy, struct buf *why);
struct call;
struct shard;
/* Compiles the libraries that a FUNCTION LOAD, RESTORE or FLUSH brings, shows each, and keeps none. False: replied. */
MUST_CHECK bool script_read_libraries(struct shard *s, const struct call *c,
                                      enum library_policy *policy_out,
                                      void (*each)(void *ctx, const struct library *l), void *ctx);
bool libraries_have(struct bytes name);
bool libraries_have_javascript(struct bytes name);
MUST_CHECK bool libraries_remove(struct bytes name); /* false: it is not there */
void libraries_flush(void);
/* That which has a function of this name, in any case; a reference for the caller. NULL: none. */
struct library *libraries_find(struct bytes function);
/* In the order of their names, under a lock: `each` asks nothing of this file. */
void libraries_each(void (*each)(void *ctx, const struct library *l), void *ctx);
/* Adds the names of the libraries of one language, each followed by a space. */
void libraries_names(bool of_javascript, struct buf *out);
uint64_t libraries_version(void); /* another one after each change */
void libraries_counts(uint32_t *libraries_out, uint32_t *functions_out); /* of Lua */

#endif
