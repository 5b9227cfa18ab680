/* A recursive-descent parser for paths. A name after a dot may contain + - / %, so arithmetic
 * operators need spaces around them. */
#include "engines/json/path_priv.h"
#include "engines/json/text.h"
#include "shard/base/num.h"
#include "shard/base/utf8.h"

#define NESTING_MAX 32u
#define HEIGHT_MAX 128u

struct reader {
    const uint8_t *at, *end;
    struct arena *arena;
    /* If set, parsing has failed at `failed_at`, and this says what was expected there. */
    const char *expected;
    const uint8_t *failed_at;
    uint32_t nesting, filters;
};

static void *fail(struct reader *r, const char *expected)
{
    if (r->expected == NULL) {
        r->expected = expected;
        r->failed_at = r->at;
    }
    r->at = r->end;
    return NULL;
}

static int peek(struct reader *r)
{
    while (r->at < r->end && (*r->at == ' ' || *r->at == '\t' || *r->at == '\n' || *r->at == '\r'))
        r->at++;
    return r->at < r->end ? *r->at : -1;
}

static bool is_digit(int c)
{
    return c >= '0' && c <= '9';
}

static bool is_letter(int c)
{
    return ((c | 32) >= 'a' && (c | 32) <= 'z') || c == '_';
}

static bool is_in_name(uint8_t c)
{
    return is_letter(c) || is_digit(c) || c >= 0x80 || (c != 0 && strchr("-+/%$^:#`;", c) != NULL);
}

/* Consumes c if it is the very next character, without skipping white space. */
static bool take_now(struct reader *r, char c)
{
    if (r->at == r->end || *r->at != (uint8_t)c) return false;
    r->at++;
    return true;
}

static bool take(struct reader *r, const char *token)
{
    size_t len = strlen(token);
    if (peek(r) != *token || (size_t)(r->end - r->at) < len || memcmp(r->at, token, len) != 0)
        return false;
    if (is_letter(*token) && r->at + len < r->end && is_letter(r->at[len])) return false;
    r->at += len;
    return true;
}

static struct bytes take_name(struct reader *r)
{
    const uint8_t *first = r->at;
    /* A trailing tilde is not part of the name: it is the operator that selects an object's
     * keys. */
    while (r->at < r->end && (is_in_name(*r->at) || (*r->at == '~' && r->at > first &&
                                                     r->at + 1 < r->end && is_in_name(r->at[1]))))
        r->at++;
    return bytes_view(first, (size_t)(r->at - first));
}

/* Writes the character of the escape at the start of `raw`, and returns the escape's length, or 0
 * if JSON has no such escape. */
static size_t put_escape(struct reader *r, struct bytes raw, uint8_t **to)
{
    /* A surrogate pair is two escapes. */
    for (size_t len = raw.data[1] == 'u' ? 6 : 2; len <= raw.len && len <= 12; len += 6) {
        uint8_t quoted[14] = {'"'};
        memcpy(quoted + 1, raw.data, len);
        quoted[len + 1] = '"';
        json_ref value = json_parse(bytes_view(quoted, len + 2), r->arena).value;
        if (value == NULL) continue;
        struct bytes character = json_string_of(value);
        *to = mempcpy(*to, character.data, character.len);
        return len;
    }
    return 0;
}

/* Reads a string in single or double quotes. A literal may be a regular expression, so in literals
 * \b and non-JSON escapes are left undecoded. */
static struct bytes take_quoted(struct reader *r, bool is_name)
{
    uint8_t quote = *r->at++;
    const uint8_t *first = r->at;
    while (r->at < r->end && *r->at != quote)
        r->at += *r->at == '\\' && r->at + 1 < r->end ? 2 : 1;
    struct bytes raw = bytes_view(first, (size_t)(r->at - first));
    if (!take_now(r, (char)quote)) (void)fail(r, "the end of the string");
    if (memchr(raw.data, '\\', raw.len) == NULL) return raw;
    uint8_t *text = arena_alloc(r->arena, raw.len), *to = text;
    for (size_t i = 0, taken; i < raw.len; i += taken) {
        uint8_t next = raw.data[i] == '\\' && i + 1 < raw.len ? raw.data[i + 1] : 0;
        bool is_escape = next != 0 && (next != 'b' || is_name);
        taken = is_escape ? put_escape(r, bytes_view(raw.data + i, raw.len - i), &to) : 0;
        bool is_other_quote = (next == '"' || next == '\'') && next != quote;
        if (is_name && next != 0 && next != quote && (taken == 0 || is_other_quote)) {
            r->at = raw.data + i;
            (void)fail(r, "an escape of JSON, such as \\\\ or \\u00e9");
            break;
        }
        if (taken > 0) continue;
        taken = 1u + (next == '\'');
        *to++ = raw.data[i + taken - 1];
    }
    return bytes_view(text, (size_t)(to - text));
}

/* Reads an index. A number too large for any array is clamped, which does not change what it
 * selects. */
static bool take_integer(struct reader *r, int64_t *out)
{
    bool negative = peek(r) == '-' && r->at + 1 < r->end && is_digit(r->at[1]);
    r->at += negative;
    if (r->at == r->end || !is_digit(*r->at)) return false;
    if (*r->at == '0' && r->at + 1 < r->end && is_digit(r->at[1]))
        (void)fail(r, "a number without leading zeros");
    for (*out = 0; r->at < r->end && is_digit(*r->at); r->at++)
        if (*out <= UINT32_MAX) *out = *out * 10 + (*r->at - '0');
    if (negative) *out = -*out;
    return true;
}

/* ---- segments */

static struct json_expr *read_expr(struct reader *r);

static struct json_segment *new_segment(struct reader *r, struct json_segment s)
{
    return memcpy(arena_alloc(r->arena, sizeof s), &s, sizeof s);
}

static struct json_segment *read_selector(struct reader *r)
{
    struct json_segment s = {.kind = SEGMENT_INDEX, .end = INT64_MAX, .step = 1};
    if (peek(r) == '"' || peek(r) == '\'') {
        s.kind = SEGMENT_NAME;
        s.name = take_quoted(r, true);
    } else if (take(r, "*")) {
        s.kind = SEGMENT_ALL;
    } else if (take(r, "?")) {
        s.kind = SEGMENT_FILTER;
        r->filters++;
        s.filter = read_expr(r);
        r->filters--;
        enum json_operator op = s.filter != NULL ? s.filter->op : DO_LITERAL;
        if (op == DO_COUNT || op == DO_LENGTH || op == DO_VALUE)
            return fail(r, "a comparison, since even 0 and false exist");
    } else {
        bool has_index = take_integer(r, &s.index);
        if (take(r, ":")) {
            s.kind = SEGMENT_SLICE;
            bool has_end = take_integer(r, &s.end);
            if (take(r, ":")) (void)take_integer(r, &s.step);
            if (s.step < 0 && !has_index) s.index = INT64_MAX;
            if (s.step < 0 && !has_end) s.end = -INT64_MAX;
        } else if (!has_index) {
            return fail(r, "a name in quotes, an index, a slice, `*` or `?`");
        }
    }
    return new_segment(r, s);
}

static struct json_segment *read_brackets(struct reader *r)
{
    struct json_segment *first = read_selector(r);
    for (struct json_segment *last = first; last != NULL && take(r, ","); last = last->sibling)
        last->sibling = read_selector(r);
    return take(r, "]") ? first : fail(r, "`]`");
}

static struct json_segment *read_behind_dot(struct reader *r)
{
    if (take_now(r, '[')) return read_brackets(r);
    if (take_now(r, '*')) return new_segment(r, (struct json_segment){.kind = SEGMENT_ALL});
    struct bytes name = take_name(r);
    if (name.len == 0) return fail(r, "a name or `*`");
    return new_segment(r, (struct json_segment){.kind = SEGMENT_NAME, .name = name});
}

/* Reads path segments, and stops before a method call (a name followed by `(`). */
static struct json_segment *read_segments(struct reader *r)
{
    struct json_segment *first = NULL, **link = &first;
    for (const uint8_t *start = r->at;; start = r->at, link = &(*link)->next) {
        if (peek(r) != '.' && peek(r) != '[') {
            r->at = r->expected == NULL ? start : r->end;
            return first;
        }
        bool dotted = *r->at++ == '.', descends = dotted && take_now(r, '.');
        struct json_segment *s = dotted ? read_behind_dot(r) : read_brackets(r);
        if (s == NULL) return NULL;
        if (dotted && !descends && r->at < r->end && *r->at == '(') {
            r->at = start;
            return first;
        }
        s->descends = descends;
        *link = s;
    }
}

/* ---- expressions */

struct word {
    const char *text;
    enum json_operator op;
};

static struct json_expr *new_expr(struct reader *r, enum json_operator op)
{
    struct json_expr *e = arena_alloc(r->arena, sizeof *e);
    *e = (struct json_expr){.op = op};
    return e;
}

/* Adds `operand` as the first operand of e, so callers add operands in reverse order. Returns e, or
 * NULL if either is NULL. */
static struct json_expr *prepend(struct reader *r, struct json_expr *e, struct json_expr *operand)
{
    if (e == NULL || operand == NULL) return NULL;
    operand->next = e->first;
    e->first = operand;
    e->operands++;
    if (operand->height >= e->height) e->height = operand->height + 1;
    return e->height <= HEIGHT_MAX ? e : fail(r, "a shorter expression");
}

/* Rejects function calls with wrong arguments inside a filter. Such a call would silently match
 * nothing, and its negation would match everything. */
static struct json_expr *check_call(struct reader *r, struct json_expr *e)
{
    bool takes_two = e->op < DO_ADD || e->op == DO_INDEX;
    if (r->filters == 0 || e->op >= DO_CONCAT) return e;
    if (e->operands != 1u + takes_two) return fail(r, takes_two ? "two arguments" : "one argument");
    return e->op == DO_COUNT && e->first->op == DO_LITERAL ? fail(r, "a path to count") : e;
}

static struct json_expr *read_call(struct reader *r, struct json_expr *receiver)
{
    static const struct word functions[] = {
        {"length", DO_LENGTH}, {"count", DO_COUNT},     {"value", DO_VALUE},
        {"keys", DO_KEYS},     {"match", DO_MATCH},     {"search", DO_SEARCH},
        {"concat", DO_CONCAT}, {"abs", DO_ABS},         {"ceiling", DO_CEILING},
        {"floor", DO_FLOOR},   {"first", DO_FIRST},     {"last", DO_LAST},
        {"index", DO_INDEX},   {"min", DO_MIN},         {"max", DO_MAX},
        {"avg", DO_AVERAGE},   {"sum", DO_SUM},         {"stddev", DO_DEVIATION},
        {"append", DO_APPEND}, {"subsetof", DO_SUBSET}, {"anyof", DO_ANY_OF},
        {"noneof", DO_NONE_OF}};
    struct json_expr *e = NULL, *reversed = receiver;
    for (size_t i = 0; e == NULL && i < COUNT_OF(functions); i++)
        if (take(r, functions[i].text)) e = new_expr(r, functions[i].op);
    if (e == NULL || !take_now(r, '(')) return fail(r, "a path, a value or a function");
    for (bool more = peek(r) != ')'; more; more = take(r, ",")) {
        struct json_expr *operand = read_expr(r);
        if (operand == NULL) return NULL;
        operand->next = reversed;
        reversed = operand;
    }
    for (struct json_expr *next; reversed != NULL; reversed = next) {
        next = reversed->next;
        e = prepend(r, e, reversed);
    }
    return e != NULL && take(r, ")") ? check_call(r, e) : fail(r, "`)`");
}

/* Returns the end of a JSON literal. Brackets within strings do not count. */
static const uint8_t *end_of_literal(const struct reader *r)
{
    const uint8_t *at = r->at;
    bool in_string = false;
    for (int open = 0; at < r->end; at++) {
        if (in_string && *at == '\\' && at + 1 < r->end)
            at++;
        else if (*at == '"')
            in_string = !in_string;
        else if (!in_string && (*at == '[' || *at == '{'))
            open++;
        else if (!in_string && (*at == ']' || *at == '}') && --open <= 0)
            return at + 1;
        else if (open == 0 && strchr(" \t\r\n,)&|=<>!", *at) != NULL)
            break;
    }
    return at;
}

static struct json_expr *read_literal(struct reader *r)
{
    struct json_expr *e = new_expr(r, DO_LITERAL);
    if (*r->at == '"' || *r->at == '\'') {
        struct bytes text = take_quoted(r, false);
        uint8_t *value = arena_alloc(r->arena, JSON_HEAD_MAX + text.len);
        memcpy(json_put_string_head(value, text.len), text.data, text.len);
        e->literal = value;
        return e;
    }
    struct bytes text = bytes_view(r->at, (size_t)(end_of_literal(r) - r->at));
    struct json_parsed parsed = json_parse_first(text, r->arena);
    r->at += parsed.used;
    e->literal = parsed.value;
    return e->literal != NULL ? e : fail(r, "a JSON value");
}

static struct json_expr *read_word(struct reader *r)
{
    static const uint8_t tags[] = {TAG_TRUE, TAG_FALSE, TAG_NULL};
    static const char *const words[] = {"true", "false", "null"};
    const uint8_t *start = r->at;
    while (r->at < r->end && is_letter(*r->at))
        r->at++;
    for (size_t i = 0; i < COUNT_OF(words); i++) {
        if (!bytes_is(bytes_view(start, (size_t)(r->at - start)), words[i])) continue;
        struct json_expr *e = new_expr(r, DO_LITERAL);
        e->literal = &tags[i];
        return e;
    }
    r->at = start;
    return read_call(r, NULL);
}

static struct json_expr *read_primary(struct reader *r)
{
    int c = peek(r);
    if (c == '$' || (c == '@' && r->filters > 0)) {
        struct json_expr *e = new_expr(r, *r->at++ == '$' ? DO_ROOT : DO_CURRENT);
        e->segments = read_segments(r);
        return e;
    }
    if (take(r, "(")) {
        struct json_expr *e = read_expr(r);
        return take(r, ")") ? e : fail(r, "`)`");
    }
    if (is_digit(c) || c == '-' || c == '"' || c == '\'' || c == '[' || c == '{')
        return read_literal(r);
    return read_word(r);
}

static struct json_expr *read_postfix(struct reader *r)
{
    struct json_expr *e = read_primary(r);
    if (e != NULL && (e->op == DO_ROOT || e->op == DO_CURRENT) && take_now(r, '~'))
        return prepend(r, new_expr(r, DO_KEYS), e);
    while (e != NULL && take_now(r, '.'))
        e = read_call(r, e);
    return e;
}

/* The levels of precedence, from the loosest to the tightest. `!` applies to a comparison, and a
 * sign to a single operand. */
enum level { LEVEL_OR, LEVEL_AND, LEVEL_COMPARE, LEVEL_SUM, LEVEL_PRODUCT, LEVEL_SIGN };

static bool take_operator(struct reader *r, enum level level, enum json_operator *out)
{
    static const struct word words[] = {
        {"||", DO_OR},          {"&&", DO_AND},      {"==", DO_EQUAL},        {"!=", DO_UNEQUAL},
        {"<=", DO_AT_MOST},     {">=", DO_AT_LEAST}, {"<", DO_LESS},          {">", DO_MORE},
        {"=~", DO_SEARCH},      {"in", DO_IN},       {"nin", DO_NOT_IN},      {"sizeof", DO_SIZE},
        {"size", DO_SIZE},      {"empty", DO_EMPTY}, {"subsetof", DO_SUBSET}, {"anyof", DO_ANY_OF},
        {"noneof", DO_NONE_OF}, {"+", DO_ADD},       {"-", DO_SUBTRACT},      {"*", DO_MULTIPLY},
        {"/", DO_DIVIDE},       {"%", DO_REMAINDER}};
    static const uint8_t starts[] = {0, 1, 2, 17, 19, COUNT_OF(words)};
    for (uint32_t i = starts[level]; peek(r) >= 0 && i < starts[level + 1]; i++) {
        *out = words[i].op;
        if (take(r, words[i].text)) return true;
    }
    return false;
}

static struct json_expr *read_level(struct reader *r, enum level level);

static struct json_expr *read_nested(struct reader *r, enum level level)
{
    if (++r->nesting > NESTING_MAX) return fail(r, "less nesting");
    struct json_expr *e = read_level(r, level);
    r->nesting--;
    return e;
}

static struct json_expr *read_level(struct reader *r, enum level level)
{
    enum json_operator op;
    if (level == LEVEL_COMPARE && take(r, "!"))
        return prepend(r, new_expr(r, DO_NOT), read_nested(r, level));
    if (level == LEVEL_SIGN) {
        int c = peek(r);
        if (c != '+' && (c != '-' || (r->at + 1 < r->end && is_digit(r->at[1]))))
            return read_postfix(r);
        r->at++;
        return prepend(r, new_expr(r, c == '-' ? DO_NEGATE : DO_PLUS), read_nested(r, level));
    }
    struct json_expr *e = read_level(r, level + 1);
    while (e != NULL && take_operator(r, level, &op)) {
        struct json_expr *right = read_level(r, level + 1);
        /* A chain of && or of || becomes one node, since the order of their operands does not
         * matter. */
        bool joins = level <= LEVEL_AND && e->op == op;
        e = joins ? prepend(r, e, right) : prepend(r, prepend(r, new_expr(r, op), right), e);
    }
    return e;
}

static struct json_expr *read_expr(struct reader *r)
{
    return read_nested(r, LEVEL_OR);
}

/* ---- paths */

static bool is_at_end(struct reader *r)
{
    if (peek(r) >= 0) (void)fail(r, "the end of the path");
    return r->expected == NULL;
}

static bool read_legacy(struct reader *r, struct json_path *path)
{
    *path = (struct json_path){.is_legacy = true};
    if (r->end - r->at == 1 && *r->at == '.') return true;
    struct json_segment *first = r->at < r->end && *r->at == '.' ? NULL : read_behind_dot(r);
    struct json_segment *rest = read_segments(r);
    if (first != NULL) first->next = rest;
    path->first = first != NULL ? first : rest;
    return is_at_end(r);
}

static bool read_modern(struct reader *r, struct json_path *path)
{
    struct reader plain = *r;
    *path = (struct json_path){.is_legacy = false};
    if (take_now(&plain, '$')) {
        path->first = read_segments(&plain);
        if (plain.at == plain.end && plain.expected == NULL) return true;
    }
    const struct json_expr *e = read_expr(r);
    if (e == NULL || !is_at_end(r)) return false;
    path->first = e->op == DO_ROOT ? e->segments : NULL;
    path->projection = e->op == DO_ROOT ? NULL : e;
    return true;
}

static bool looks_modern(struct bytes text)
{
    size_t at = text.len > 0 && (text.data[0] == '-' || text.data[0] == '+');
    return at < text.len && text.data[at] == '$' &&
           (at + 1 == text.len || !is_in_name(text.data[at + 1]));
}

bool json_path_read(struct json_path *path, struct bytes text, struct arena *arena, struct buf *why)
{
    if (text.len > JSON_PATH_BYTES_MAX || !utf8_is_valid(text)) {
        buf_addf(why, "ERR a path must be UTF-8 of at most %u bytes", JSON_PATH_BYTES_MAX);
        return false;
    }
    if (text.len == 0) text = BYTES_LIT("");
    struct reader r = {.at = text.data, .end = text.data + text.len, .arena = arena}, again = r;
    bool ok = looks_modern(text)
                  ? read_modern(&r, path)
                  : read_legacy(&r, path) ||
                        (memchr(text.data, '$', text.len) != NULL && read_modern(&again, path));
    if (!ok) {
        int at = (int)(r.failed_at - text.data), from = at > 60 ? at - 60 : 0;
        int rest = (int)text.len - at > 60 ? 60 : (int)text.len - at;
        buf_addf(why, "ERR Error occurred on position %d, \"%.*s ---->>>> %.*s\", expected %s", at,
                 at - from, (const char *)text.data + from, rest, (const char *)r.failed_at,
                 r.expected);
        return false;
    }
    path->is_static = path->projection == NULL;
    for (const struct json_segment *s = path->first; s != NULL; s = s->next)
        path->is_static &= s->kind <= SEGMENT_INDEX && !s->descends && s->sibling == NULL;
    return true;
}

void json_print_place(struct buf *out, struct bytes place)
{
    buf_add_byte(out, '$');
    while (place.len > 0) {
        struct json_step step = json_take_step(&place);
        bool is_plain = step.name.len > 0 && is_letter(step.name.data[0]);
        for (size_t i = 0; i < step.name.len; i++)
            is_plain &= is_letter(step.name.data[i]) || is_digit(step.name.data[i]);
        if (step.name.data == NULL) {
            buf_addf(out, "[%u]", step.index);
            continue;
        }
        buf_add_bytes(out, is_plain ? BYTES_LIT(".") : BYTES_LIT("[\""));
        for (size_t i = 0; i < step.name.len; i++) {
            if (step.name.data[i] == '"' || step.name.data[i] == '\\') buf_add_byte(out, '\\');
            buf_add_byte(out, step.name.data[i]);
        }
        if (!is_plain) buf_add_bytes(out, BYTES_LIT("\"]"));
    }
}
