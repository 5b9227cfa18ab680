/* shard/script/library.h: the node's function libraries, which FUNCTION LOAD creates. A registered
 * library is immutable and reference-counted. Any thread may call these functions. */
#ifndef MOON_SCRIPT_LIBRARY_H
#define MOON_SCRIPT_LIBRARY_H

#include <stdatomic.h>

#include "shard/base/attr.h"
#include "shard/base/buf.h"

struct library_function {
    struct library_function *next; /* the next function in the same bucket of the registry */
    uint64_t hash;                 /* the hash of the name in lower case */
    struct library *library;
    uint32_t flags; /* bits of enum script_flag */
    bool described;
    struct buf name, description;
};
struct library {
    _Atomic uint32_t refs;
    uint32_t count, cap; /* The functions are in the order in which the source registers them. */
    struct library_function **functions;
    struct buf name, text;
    size_t skip; /* the length of the first line, which is not Lua */
    /* A JavaScript library is only stored here. Cypher queries call its functions, which are named
     * "library.function". */
    bool is_javascript;
    uint64_t order; /* Its position among the JavaScript libraries. */
    /* The function names in the library's first line, separated by commas. */
    struct bytes declared;
};

/* ---- Building a library */
struct library *library_new(struct bytes name, struct bytes text, size_t skip);
void library_drop(struct library *l);
uint64_t library_hash(struct bytes function);
/* Adds a function to the library. Returns NULL on success, and otherwise the error. */
const char *library_add(struct library *l, struct bytes name, const struct bytes *description,
                        uint32_t flags);

/* Returns whether the text is a valid name for a library or a function. */
bool library_is_name(struct bytes text);
/* Reads the text "#!javascript name=… order=… functions=a,b", a newline and the code, which is not evaluated. Returns NULL with
 * the error in *why. */
struct library *library_of_javascript(struct bytes text, struct buf *why);

/* ---- The registry of libraries */

enum library_policy { LIBRARY_APPEND, LIBRARY_REPLACE, LIBRARY_FLUSH };
/* Registers all the new libraries and takes over their references, or registers none and puts the
 * error in *why. With LIBRARY_FLUSH, all other Lua libraries are removed. */
MUST_CHECK bool libraries_put(struct library *const *new, uint32_t count,
                              enum library_policy policy, struct buf *why);
struct call;
struct shard;
/* Compiles the libraries of a FUNCTION LOAD, RESTORE or FLUSH and passes each to `each`, without
 * keeping any. Returns false after replying with an error. */
MUST_CHECK bool script_read_libraries(struct shard *s, const struct call *c,
                                      enum library_policy *policy_out,
                                      void (*each)(void *ctx, const struct library *l), void *ctx);
bool libraries_have(struct bytes name);
bool libraries_have_javascript(struct bytes name);
/* Returns false if there is no such library. */
MUST_CHECK bool libraries_remove(struct bytes name);
void libraries_flush(void);
/* Returns a new reference to the library that has a function of this name, ignoring case, or NULL
 * if there is none. */
struct library *libraries_find(struct bytes function);
/* Calls `each` for every library, in name order. It runs under the registry's mutex, so it must not
 * call the functions of this file. */
void libraries_each(void (*each)(void *ctx, const struct library *l), void *ctx);
/* Adds the names of the libraries of one language, each followed by a space. */
void libraries_names(bool of_javascript, struct buf *out);
uint64_t libraries_version(void); /* The version changes whenever the libraries do. */
/* Only Lua libraries are counted. */
void libraries_counts(uint32_t *libraries_out, uint32_t *functions_out);

#endif
