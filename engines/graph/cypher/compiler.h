/* engines/graph/cypher/compiler.h: what lexer, parser, checker and planner share: memory, and the way out at an error.
 * All that they build lives in pools, so the first error simply jumps back to compiler_run(). */
#ifndef MOON_GRAPH_COMPILER_H
#define MOON_GRAPH_COMPILER_H

#include <setjmp.h>

#include "engines/graph/value/value.h"

#define CYPHER_NESTING_MAX 200 /* brackets, CASE and subqueries in each other */
#define CYPHER_HEIGHT_MAX                                                                          \
    4000 /* operators in a chain such as a + b + …; AND and OR have no limit */

struct compiler {
    struct gctx *c;
    struct gpool *pool;
    struct bytes text;
    jmp_buf failure;
};

/* False: `pass` failed, and the error is in cc->c. The calls below are for use inside of it. */
bool compiler_run(struct compiler *cc, void (*pass)(struct compiler *cc, void *arg), void *arg);
/* Leaves with the error that the context has. */
_Noreturn void compiler_abort(struct compiler *cc);
/* Leaves with an error of one of openCypher's classes about the place `at` of the text. */
_Noreturn void compiler_fail_as(struct compiler *cc, const char *error_class, uint32_t at,
                                const char *fmt, ...) PRINTF_LIKE(4, 5);
#define compiler_fail(cc, ...) compiler_fail_as(cc, "SyntaxError", __VA_ARGS__)
static inline void compiler_work(struct compiler *cc, size_t units)
{
    if (!gctx_work(cc->c, units)) compiler_abort(cc);
}
void *compiler_alloc(struct compiler *cc, size_t bytes)
    __attribute__((returns_nonnull)); /* zeroed */
void *compiler_room(struct compiler *cc, void *items, size_t count, size_t item_bytes)
    __attribute__((returns_nonnull));

#define NEW(cc, type) ((type *)compiler_alloc(cc, sizeof(type)))
#define ARRAY(type)                                                                                \
    struct {                                                                                       \
        type *at;                                                                                  \
        uint32_t count;                                                                            \
    }
#define APPEND(cc, array, item)                                                                    \
    do {                                                                                           \
        typeof(*(array).at) appended = (item);                                                     \
        (array).at = compiler_room(cc, (array).at, (array).count, sizeof appended);                \
        (array).at[(array).count++] = appended;                                                    \
    } while (0)

/* For "%.*s": the beginning of a user's text, cut between characters. */
int quoted_length(struct bytes text);
#define QUOTED(text) quoted_length(text), (const char *)(text).data

/* Room for one more in an array that has only ever grown by this call: it doubles when `count` is a power of two.
 * Returns the array, or NULL. Like gpool_zeroed() it counts its work, so the query may be suspended. */
void *gpool_room(struct gctx *c, struct gpool *pool, void *items, size_t count, size_t item_bytes);
void *gpool_zeroed(struct gctx *c, struct gpool *pool, size_t bytes);

#endif
