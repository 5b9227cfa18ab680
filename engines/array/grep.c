/* ARGREP. Regular expressions are PCRE2's, which may backtrack: their steps are counted, and bounded by the bytes searched. */
#include "engines/array/commands.h"

#include "shard/base/glob.h"
#include "shard/exec/meter.h"

#define PCRE2_CODE_UNIT_WIDTH 8
#include <pcre2.h>

#define CONDITIONS_MAX 250u
#define PATTERN_BYTES_MAX 2048u
#define PARENTHESES_MAX 50u
#define HEAP_KB_MAX 8192u
/* Each condition may read an element once. All conditions share the steps for backtracking. */
#define PASS_STEPS_PER_BYTE 8
#define STEPS_PER_BYTE 100
/* A call from PCRE2 takes about as long as this many steps, so time limits are checked that much sooner. */
#define CALLOUT_STEPS 4
#define COMPILING_STEPS 40 /* What compiling takes for each byte of a pattern. */
#define GLOB_STEPS_PER_BYTE 16

struct condition {
    enum { EXACT, MATCH, GLOB, RE } kind;
    struct bytes text;
    pcre2_code *code;
};

struct grep {
    struct condition conditions[CONDITIONS_MAX];
    uint32_t count;
    bool all, with_values, nocase;
    const struct exec *x;
    int64_t limit, steps_left;
    int64_t unpolled; /* The steps since exec_must_stop() was last asked. */
    size_t position;  /* The offset in the text at the previous PCRE2 callout. */
    pcre2_match_context *matching;
    pcre2_match_data *data;
};

static bool spend(struct grep *g, int64_t steps)
{
    g->steps_left -= steps;
    if ((g->unpolled += steps) >= EXEC_POLL_STEPS) {
        g->unpolled = 0;
        if (exec_must_stop(g->x)) g->steps_left = -1;
    }
    return g->steps_left >= 0;
}

/* ---- Parsing the request. */

static bool parse_bound(struct exec *x, uint32_t i, uint64_t *out)
{
    *out = bytes_is(x->argv[i], "+") ? ARRAY_INDEX_MAX : 0;
    return *out != 0 || bytes_is(x->argv[i], "-") || array__arg_index(x, i, out);
}

static bool parse_condition(struct exec *x, uint32_t i, struct grep *g)
{
    static const char *const names[] = {"EXACT", "MATCH", "GLOB", "RE"};
    struct condition c = {.kind = EXACT, .text = x->argv[i + 1]};
    for (; !bytes_is(x->argv[i], names[c.kind]); c.kind++)
        if (c.kind == RE) return exec_refuse(x, ERR_SYNTAX);
    if (g->count == CONDITIONS_MAX)
        return exec_refuse(x, "ERR too many predicates, maximum is 250");
    g->conditions[g->count++] = c;
    return true;
}

static bool parse_options(struct exec *x, struct grep *g)
{
    for (uint32_t i = 4; i < x->argc; i++) {
        struct bytes word = x->argv[i];
        if (bytes_is(word, "AND") || bytes_is(word, "OR"))
            g->all = bytes_is(word, "AND");
        else if (bytes_is(word, "WITHVALUES"))
            g->with_values = true;
        else if (bytes_is(word, "NOCASE"))
            g->nocase = true;
        else if (++i == x->argc)
            return exec_refuse(x, ERR_SYNTAX);
        else if (bytes_is(word, "LIMIT") ? !array__arg_limit(x, i, &g->limit)
                                         : !parse_condition(x, i - 1, g))
            return false;
    }
    return g->count > 0 || exec_refuse(x, ERR_SYNTAX);
}

/* ---- regular expressions */

static int count_step(pcre2_callout_block *at, void *arg)
{
    struct grep *g = arg;
    /* One pattern item, such as [a-z]+, can read the whole text, so the bytes it read are charged
     * too. */
    size_t read = at->current_position > g->position ? at->current_position - g->position : 0;
    g->position = at->current_position;
    g->unpolled += CALLOUT_STEPS;
    return spend(g, 1 + (int64_t)(read / 2)) ? 0 : PCRE2_ERROR_CALLOUT;
}

static bool compile(struct exec *x, struct grep *g, struct condition *c)
{
    if (c->text.len == 0) return exec_refuse(x, "ERR regular expression is empty");
    if (c->text.len > PATTERN_BYTES_MAX)
        return exec_refuse(x, "ERR regular expression is too long, maximum is 2048 bytes");
    pcre2_compile_context *compiling = pcre2_compile_context_create(NULL);
    if (g->matching == NULL) g->matching = pcre2_match_context_create(NULL);
    if (g->data == NULL) g->data = pcre2_match_data_create(1, NULL);
    if (compiling == NULL || g->matching == NULL || g->data == NULL) mem_die(sizeof *g);
    pcre2_set_parens_nest_limit(compiling, PARENTHESES_MAX);
    pcre2_set_callout(g->matching, count_step, g);
    pcre2_set_heap_limit(g->matching, HEAP_KB_MAX);
    uint32_t references, options = PCRE2_AUTO_CALLOUT | PCRE2_NEVER_UTF | PCRE2_DOTALL |
                                   PCRE2_DOLLAR_ENDONLY | (g->nocase ? PCRE2_CASELESS : 0);
    size_t offset;
    int error;
    c->code = pcre2_compile(c->text.data, c->text.len, options, &error, &offset, compiling);
    pcre2_compile_context_free(compiling);
    if (c->code == NULL) {
        uint8_t why[128];
        pcre2_get_error_message(error, why, sizeof why);
        reply_errorf(x->reply, "ERR invalid regular expression: %s", why);
        return false;
    }
    pcre2_pattern_info(c->code, PCRE2_INFO_BACKREFMAX, &references);
    return references == 0 ||
           exec_refuse(x, "ERR regular expression backreferences are not supported");
}

static bool compile_all(struct exec *x, struct grep *g)
{
    for (struct condition *c = g->conditions; c < g->conditions + g->count; c++) {
        if (c->kind != RE) continue;
        if (!compile(x, g, c)) return false;
        g->unpolled += COMPILING_STEPS * (int64_t)c->text.len;
        if (!spend(g, 0)) return exec_refuse(x, ERR_STEPS);
    }
    return true;
}

/* ---- searching */

static bool contains_nocase(struct grep *g, struct bytes text, struct bytes part)
{
    for (size_t i = 0; i + part.len <= text.len && g->steps_left >= 0; i++) {
        size_t same = 0;
        while (same < part.len && bytes_equal_nocase(bytes_view(text.data + i + same, 1),
                                                     bytes_view(part.data + same, 1)))
            same++;
        if (same == part.len) return true;
        (void)spend(g, 2 * ((int64_t)same + 1));
    }
    return false;
}

static bool matches_glob(struct grep *g, struct bytes text, struct bytes pattern)
{
    /* One match cannot be interrupted, so it may not use the steps that others have left over. */
    int64_t most = EXEC_STEPS / 2 + GLOB_STEPS_PER_BYTE * (int64_t)text.len, left = most;
    bool matches = glob_match_steps(pattern, text, g->nocase, &left);
    if (left < 0) g->steps_left = -1;
    return spend(g, most - left) && matches;
}

static bool holds(struct grep *g, const struct condition *c, struct bytes text)
{
    g->steps_left += PASS_STEPS_PER_BYTE * ((int64_t)text.len + 1);
    if (!spend(g, 4 + (int64_t)text.len / 8)) return false;
    if (c->kind == EXACT) return (g->nocase ? bytes_equal_nocase : bytes_equal)(text, c->text);
    if (c->kind == GLOB) return matches_glob(g, text, c->text);
    if (c->kind == MATCH && g->nocase) return contains_nocase(g, text, c->text);
    /* With a repetitive needle, memmem() takes about a step for each byte. */
    if (c->kind == MATCH)
        return c->text.len == 0 || (spend(g, (int64_t)text.len) &&
                                    memmem(text.data, text.len, c->text.data, c->text.len) != NULL);
    g->position = 0;
    int rc = pcre2_match(c->code, text.data, text.len, 0, 0, g->data, g->matching);
    /* PCRE2 hit one of its own limits. */
    if (rc < 0 && rc != PCRE2_ERROR_NOMATCH) g->steps_left = -1;
    return rc >= 0;
}

static bool matches(struct grep *g, struct bytes text)
{
    g->steps_left += STEPS_PER_BYTE * ((int64_t)text.len + 1);
    for (uint32_t i = 0; i < g->count && g->steps_left >= 0; i++)
        if (holds(g, &g->conditions[i], text) != g->all) return !g->all;
    return g->all;
}

/* Collects the matching indexes before it replies, because the search may still run out of steps
 * and must then reply with an error. */
static void search(struct exec *x, struct grep *g, const struct array *a, struct array_walk w)
{
    struct buf found = {.tag = MEM_EXEC};
    int64_t count = 0;
    while (count < g->limit && g->steps_left >= 0 && array_next(&w)) {
        if (!matches(g, w.text)) continue;
        if (!buf_try_room(&found, sizeof w.index)) {
            buf_free(&found);
            exec_reply_nomem(x);
            return;
        }
        buf_add(&found, &w.index, sizeof w.index);
        count++;
    }
    if (g->steps_left < 0)
        reply_error(x->reply, "ERR the pattern takes too many steps: make it simpler");
    else
        reply_array(x->reply, count);
    for (size_t at = 0; g->steps_left >= 0 && at < found.len; at += sizeof w.index) {
        memcpy(&w.index, found.data + at, sizeof w.index);
        if (g->with_values) reply_array(x->reply, 2);
        array__reply_index(x->reply, w.index);
        if (g->with_values) reply_bulk(x->reply, array_get(a, w.index));
    }
    buf_free(&found);
}

void array__run_grep(struct exec *x)
{
    struct grep g = {.x = x, .limit = INT64_MAX, .steps_left = EXEC_STEPS};
    struct array *a;
    uint64_t from, to;
    if (parse_bound(x, 2, &from) && parse_bound(x, 3, &to) && parse_options(x, &g) &&
        compile_all(x, &g) && array__read(x, &a)) {
        uint64_t last = higher(array_len(a), 1) - 1;
        search(x, &g, a,
               array_walk(a, bytes_is(x->argv[2], "+") ? last : from,
                          bytes_is(x->argv[3], "+") ? last : to));
    }
    for (uint32_t i = 0; i < g.count; i++)
        pcre2_code_free(g.conditions[i].code);
    pcre2_match_context_free(g.matching);
    pcre2_match_data_free(g.data);
}
