/* Regular expressions in filters, by PCRE2. It calls back before each item of a pattern, so backtracking uses up the steps of the
 * search like any other work. */
#include "engines/json/path_priv.h"
#include "shard/base/utf8.h"

#define PCRE2_CODE_UNIT_WIDTH 8
#include <pcre2.h>

#define PATTERN_BYTES_MAX 8192u
#define PARENTHESES_MAX 50u
#define HEAP_KB_MAX 8192u
#define PATTERNS_KEPT 8u

struct json_regex {
    struct json_regex *next;
    struct buf pattern;
    bool whole;
    pcre2_code *code; /* NULL if the pattern is invalid. */
    pcre2_match_context *matching;
    pcre2_match_data *data;
    struct json_search *search;
    size_t position; /* The offset in the text up to which steps have been charged. */
};

static int count_work(pcre2_callout_block *at, void *arg)
{
    struct json_regex *r = arg;
    size_t read = at->current_position > r->position ? at->current_position - r->position : 0;
    r->position = at->current_position;
    return json__spend(r->search, 4 + read / 8) ? 0 : PCRE2_ERROR_CALLOUT;
}

static struct json_regex *compile(struct json_search *s, struct bytes pattern, bool whole)
{
    struct json_regex *r = mem_alloc(MEM_EXEC, sizeof *r);
    *r =
        (struct json_regex){.next = s->regex, .pattern.tag = MEM_EXEC, .whole = whole, .search = s};
    buf_add_bytes(&r->pattern, pattern);
    pcre2_compile_context *compiling = pcre2_compile_context_create(NULL);
    r->matching = pcre2_match_context_create(NULL);
    r->data = pcre2_match_data_create(1, NULL);
    if (compiling == NULL || r->matching == NULL || r->data == NULL) mem_die(sizeof *r);
    pcre2_set_parens_nest_limit(compiling, PARENTHESES_MAX);
    pcre2_set_callout(r->matching, count_work, r);
    pcre2_set_heap_limit(r->matching, HEAP_KB_MAX);
    uint32_t options = PCRE2_UTF | PCRE2_UCP | PCRE2_AUTO_CALLOUT | PCRE2_NEVER_BACKSLASH_C |
                       PCRE2_DOLLAR_ENDONLY | (whole ? PCRE2_ANCHORED | PCRE2_ENDANCHORED : 0);
    size_t offset;
    int error;
    r->code = pcre2_compile(pattern.data, pattern.len, options, &error, &offset, compiling);
    pcre2_compile_context_free(compiling);
    /* A valid pattern that cannot be evaluated must not count as one that matches nothing. */
    if (r->code == NULL &&
        (error == PCRE2_ERROR_PATTERN_TOO_LARGE || error == PCRE2_ERROR_PARENTHESES_NEST_TOO_DEEP ||
         error == PCRE2_ERROR_PATTERN_TOO_COMPLICATED || error == PCRE2_ERROR_HEAP_FAILED ||
         error == PCRE2_ERROR_QUANTIFIER_TOO_BIG))
        s->steps_left = -1;
    (void)json__spend(s, 50 + 4 * pattern.len);
    return r;
}

void json__regex_free(struct json_search *s)
{
    for (struct json_regex *r = s->regex; r != NULL; r = s->regex) {
        s->regex = r->next;
        pcre2_code_free(r->code);
        pcre2_match_context_free(r->matching);
        pcre2_match_data_free(r->data);
        buf_free(&r->pattern);
        mem_free(MEM_EXEC, r, sizeof *r);
    }
}

bool json__regex_matches(struct json_search *s, struct bytes text, struct bytes pattern, bool whole)
{
    struct json_regex *r = s->regex;
    uint32_t kept = 0;
    if (pattern.len > PATTERN_BYTES_MAX) s->steps_left = -1;
    if (!json__spend(s, text.len / 16)) return false;
    for (; r != NULL && (r->whole != whole || !bytes_equal(buf_bytes(&r->pattern), pattern));
         kept++)
        r = r->next;
    if (r == NULL && kept == PATTERNS_KEPT) json__regex_free(s);
    if (r == NULL) r = s->regex = compile(s, pattern, whole);
    if (r->code == NULL) return false;
    r->position = 0;
    /* PCRE2's own UTF-8 check is slow, so skip it for valid text. */
    uint32_t options = utf8_is_valid(text) ? PCRE2_NO_UTF_CHECK : 0;
    int rc = pcre2_match(r->code, text.data, text.len, 0, options, r->data, r->matching);
    /* PCRE2 hit one of its own limits. */
    if (rc < 0 && rc != PCRE2_ERROR_NOMATCH) s->steps_left = -1;
    return rc >= 0;
}
