/* engines/graph/cypher/compiler.h: the memory and error handling that lexer, parser, checker and
 * planner share. Everything that they build is in pools, so the first error can simply longjmp()
 * back to compiler_run(). */
#ifndef MOON_GRAPH_COMPILER_H
#define MOON_GRAPH_COMPILER_H

#include <setjmp.h>

#include "engines/graph/value/value.h"

#define CYPHER_NESTING_MAX 200 /* The deepest nesting of brackets, CASE and subqueries. */
/* The most operators in a chain such as a + b + …. AND and OR have no limit. */
#define CYPHER_HEIGHT_MAX 4000

struct compiler {
    struct gctx *c;
    struct gpool *pool;
    struct bytes text;
    jmp_buf failure;
};

/* Runs a pass. Returns false if it failed, with the error in cc->c. The calls below are for use
 * inside a pass. */
bool compiler_run(struct compiler *cc, void (*pass)(struct compiler *cc, void *arg), void *arg);
/* Aborts the pass with the error that the context already has. */
_Noreturn void compiler_abort(struct compiler *cc);
/* Aborts the pass with an error of one of openCypher's classes, about the offset `at` of the
 * text. */
_Noreturn void compiler_fail_as(struct compiler *cc, const char *error_class, uint32_t at,
                                const char *fmt, ...) PRINTF_LIKE(4, 5);
#define compiler_fail(cc, ...) compiler_fail_as(cc, "SyntaxError", __VA_ARGS__)
static inline void compiler_work(struct compiler *cc, size_t units)
{
    if (!gctx_work(cc->c, units)) compiler_abort(cc);
}
void *compiler_alloc(struct compiler *cc, size_t bytes)
    __attribute__((returns_nonnull)); /* The memory is zeroed. */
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

/* Returns how much of a user's text to quote with "%.*s". It cuts between characters. */
int quoted_length(struct bytes text);
#define QUOTED(text) quoted_length(text), (const char *)(text).data

/* Makes space for one more item in an array that only this function has grown. The array doubles
 * when `count` is a power of two. Returns the array, or NULL. Like gpool_zeroed() it counts its
 * work, so the query may be suspended. */
void *gpool_room(struct gctx *c, struct gpool *pool, void *items, size_t count, size_t item_bytes);
void *gpool_zeroed(struct gctx *c, struct gpool *pool, size_t bytes);

#endif
