/* engines/graph/value/regex.c: `text =~ pattern` and the regular expression functions. PCRE2 calls
 * back before each item of the pattern, so a match with runaway backtracking is suspended and times
 * out like any other work of the query. */
#include "engines/graph/value/value_priv.h"

#define PCRE2_CODE_UNIT_WIDTH 8
#include <pcre2.h>

#define PATTERN_BYTES_MAX 8192
/* Limits the nesting of groups, because PCRE2's compiler recurses on the query's stack. */
#define PARENTHESES_MAX 50

struct match {
    struct gctx *c;
    struct gpool pool;
    struct bytes text, pattern;
    pcre2_code *code;
    pcre2_match_context *matching;
    pcre2_match_data *data;
    const size_t *spans; /* The offsets of the last match and its groups. */
    size_t from;         /* The offset at which the next search starts. */
    uint32_t options;
    size_t position; /* The offset up to which work was counted. */
};

static void *allocate(size_t bytes, void *arg)
{
    struct match *m = arg;
    return gpool_alloc(m->c, &m->pool, bytes);
}

static void release(void *block, void *arg)
{
    (void)block; /* Nothing to do: the block is freed with the pool. */
    (void)arg;
}

static int count_work(pcre2_callout_block *at, void *arg)
{
    struct match *m = arg;
    size_t read = at->current_position > m->position ? at->current_position - m->position : 0;
    m->position = at->current_position;
    return gctx_work(m->c, 1 + read / 8) ? 0 : PCRE2_ERROR_CALLOUT;
}

static bool fail(struct match *m, int error)
{
    uint8_t why[160] = "";
    pcre2_get_error_message(error, why, sizeof why);
    return gctx_fail(m->c, "ArgumentError: Invalid regex '%.*s': %s", QUOTED(m->pattern),
                     (const char *)why);
}

static bool compile(struct match *m, uint32_t options)
{
    if (m->pattern.len > PATTERN_BYTES_MAX)
        return gctx_fail(m->c,
                         "ArgumentError: a regular expression is longer than the limit of %d bytes",
                         PATTERN_BYTES_MAX);
    if (!gctx_work(m->c, 50 + 4 * m->pattern.len + m->text.len / 32)) return false;
    if (m->text.len == 0) m->text = BYTES_LIT("");
    pcre2_general_context *memory = pcre2_general_context_create(allocate, release, m);
    pcre2_compile_context *compiling = memory != NULL ? pcre2_compile_context_create(memory) : NULL;
    m->matching = memory != NULL ? pcre2_match_context_create(memory) : NULL;
    if (compiling == NULL || m->matching == NULL) return fail(m, PCRE2_ERROR_NOMEMORY);
    pcre2_set_parens_nest_limit(compiling, PARENTHESES_MAX);
    pcre2_set_callout(m->matching, count_work, m);
    options |= PCRE2_UTF | PCRE2_AUTO_CALLOUT | PCRE2_NEVER_BACKSLASH_C;
    size_t offset = 0;
    int error = 0;
    m->code = pcre2_compile(m->pattern.len > 0 ? m->pattern.data : (PCRE2_SPTR) "", m->pattern.len,
                            options, &error, &offset, compiling);
    if (m->code == NULL) return fail(m, error);
    m->data = pcre2_match_data_create_from_pattern(m->code, memory);
    return m->data != NULL || fail(m, PCRE2_ERROR_NOMEMORY);
}

/* Returns false if there is no further match, or the query has failed. Text that is not UTF-8
 * matches nothing. */
static bool next_match(struct match *m)
{
    if (m->c->failed || !gctx_work(m->c, 4)) return false;
    int rc =
        pcre2_match(m->code, m->text.data, m->text.len, m->from, m->options, m->data, m->matching);
    bool binary = rc <= PCRE2_ERROR_UTF8_ERR1 && rc >= PCRE2_ERROR_UTF8_ERR21;
    if (rc < 0) return rc != PCRE2_ERROR_NOMATCH && !binary && fail(m, rc);
    m->spans = pcre2_get_ovector_pointer(m->data);
    m->from = m->spans[1];
    m->options = PCRE2_NO_UTF_CHECK | (m->spans[0] == m->spans[1] ? PCRE2_NOTEMPTY_ATSTART : 0);
    return true;
}

static struct bytes between(const struct match *m, size_t from, size_t until)
{
    return bytes_view(m->text.data + from, until - from);
}

static bool finish(struct match *m)
{
    gpool_free(m->c, &m->pool);
    return !m->c->failed;
}

bool gv__matches(struct gctx *c, struct bytes text, struct bytes pattern, struct gvalue *out)
{
    struct match m = {.c = c, .text = text, .pattern = pattern};
    *out = gv_bool(compile(&m, PCRE2_ANCHORED | PCRE2_ENDANCHORED) && next_match(&m));
    return finish(&m);
}

/* Returns the whole match and then each group, with null for a group that did not match. */
static struct gvalue groups_of(struct match *m)
{
    uint32_t count = pcre2_get_ovector_count(m->data);
    struct gvalue *groups = gv__alloc(m->c, count, sizeof *groups);
    if (groups == NULL) return gv_null();
    for (size_t i = 0; i < count; i++) {
        size_t from = m->spans[2 * i], until = m->spans[2 * i + 1];
        groups[i] = from == PCRE2_UNSET ? gv_null() : gv_string(between(m, from, until));
    }
    struct gvalue list = gv_list(groups, count);
    return gv_nest(m->c, &list) ? list : gv_null();
}

GFUNCTION(fn_match)
{
    struct match m = {.c = c, .text = gv_bytes(args[0]), .pattern = gv_bytes(args[1])};
    struct gtext found = {.c = c};
    if (args[0].type != GV_NULL && args[1].type != GV_NULL && compile(&m, 0))
        while (next_match(&m)) {
            struct gvalue groups = groups_of(&m);
            gtext_add(&found, bytes_view(&groups, sizeof groups));
        }
    *out = gv_list((const void *)found.data, (uint32_t)(found.len / sizeof(struct gvalue)));
    return finish(&m) && gv_nest(c, out);
}

/* The replacement is literal text, without group references. */
GFUNCTION(fn_replace)
{
    struct match m = {.c = c, .text = gv_bytes(args[0]), .pattern = gv_bytes(args[1])};
    struct gtext text = {.c = c};
    size_t done = 0;
    if (compile(&m, 0))
        for (; next_match(&m); done = m.from) {
            gtext_add(&text, between(&m, done, m.spans[0]));
            if (count > 2) gtext_add(&text, gv_bytes(args[2]));
        }
    gtext_add(&text, between(&m, done, m.text.len));
    *out = gv_string(text.len > 0 ? bytes_view(text.data, text.len) : BYTES_LIT(""));
    return finish(&m);
}

const struct gfunction gv__regex_functions[] = {
    {"string.matchRegEx", 2, 2, {T_STRING, T_STRING}, T_LIST, .takes_null = true, .run = fn_match},
    {"string.replaceRegEx", 2, 3, {T_STRING, T_STRING, T_STRING}, T_STRING, .run = fn_replace},
    {0},
};
