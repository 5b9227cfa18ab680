/* engines/graph/value/regex.c: `text =~ pattern`. PCRE2 calls back before each item of the pattern, so a match that
 * backtracks without end pauses and times out like any other work of the query. */
#include "engines/graph/value/value_priv.h"

#define PCRE2_CODE_UNIT_WIDTH 8
#include <pcre2.h>

#define PATTERN_BYTES_MAX 8192
#define PARENTHESES_MAX 50 /* the compiler recurses on the query's stack */

struct match {
    struct gctx *c;
    struct gpool pool;
    size_t position;
};

static void *allocate(size_t bytes, void *arg)
{
    struct match *m = arg;
    return gpool_alloc(m->c, &m->pool, bytes);
}

static void release(void *block, void *arg)
{
    (void)block; /* freed with the pool */
    (void)arg;
}

static int count_work(pcre2_callout_block *at, void *arg)
{
    struct match *m = arg;
    size_t read = at->current_position > m->position ? at->current_position - m->position : 0;
    m->position = at->current_position;
    return gctx_work(m->c, 1 + read / 8) ? 0 : PCRE2_ERROR_CALLOUT;
}

/* PCRE2's result; a positive code in *error_out if the pattern is wrong. */
static int run(struct match *m, struct bytes text, struct bytes pattern, int *error_out)
{
    pcre2_general_context *memory = pcre2_general_context_create(allocate, release, m);
    if (memory == NULL) return PCRE2_ERROR_NOMEMORY;
    pcre2_compile_context *compiling = pcre2_compile_context_create(memory);
    pcre2_match_context *matching = pcre2_match_context_create(memory);
    pcre2_match_data *data = pcre2_match_data_create(1, memory);
    if (compiling == NULL || matching == NULL || data == NULL) return PCRE2_ERROR_NOMEMORY;
    pcre2_set_parens_nest_limit(compiling, PARENTHESES_MAX);
    pcre2_set_callout(matching, count_work, m);
    uint32_t options = PCRE2_ANCHORED | PCRE2_ENDANCHORED | PCRE2_UTF | PCRE2_AUTO_CALLOUT |
                       PCRE2_NEVER_BACKSLASH_C;
    size_t offset = 0;
    pcre2_code *code =
        pcre2_compile(pattern.data, pattern.len, options, error_out, &offset, compiling);
    if (code == NULL) return PCRE2_ERROR_NULL;
    *error_out = 0;
    return pcre2_match(code, text.len > 0 ? text.data : (PCRE2_SPTR) "", text.len, 0, 0, data,
                       matching);
}

bool gv__matches(struct gctx *c, struct bytes text, struct bytes pattern, struct gvalue *out)
{
    if (pattern.len == 0) return result(out, gv_bool(text.len == 0));
    if (pattern.len > PATTERN_BYTES_MAX)
        return gctx_fail(c,
                         "ArgumentError: a regular expression is longer than the limit of %d bytes",
                         PATTERN_BYTES_MAX);
    if (!gctx_work(c, 50 + 4 * pattern.len + text.len / 32)) return false;
    struct match m = {.c = c};
    int error = 0, rc = run(&m, text, pattern, &error);
    gpool_free(c, &m.pool);
    bool binary = rc <= PCRE2_ERROR_UTF8_ERR1 && rc >= PCRE2_ERROR_UTF8_ERR21;
    if (rc >= 0 || rc == PCRE2_ERROR_NOMATCH || binary) return result(out, gv_bool(rc >= 0));
    uint8_t why[160] = "";
    pcre2_get_error_message(error != 0 ? error : rc, why, sizeof why);
    return gctx_fail(c, "ArgumentError: regular expression '%.*s': %s", QUOTED(pattern),
                     (const char *)why);
}
