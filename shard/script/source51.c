/* Rewrites the constructs that Lua 5.1 and 5.4 read differently, so that 5.4 gives them the 5.1
 * meaning. Line numbers do not change.
 *
 *   "\d"                  An escape that 5.1 does not know means its letter: "d".
 *   #t                    Becomes (#t+0), a float like every other number, so that products of
 *                         lengths do not wrap around.
 *   function (...) … arg  A vararg function gets a table `arg` of its arguments. If its body
 *                         uses `...`, then `arg` is nil.
 *
 * The table is built by a string method that is named "..." (lib_string.c), which no script can
 * replace. */
#include "shard/script/script_priv.h"

#define DEPTH_MAX 200u /* the deepest nesting of functions, which is also the compiler's limit */

struct frame {       /* The state of one function being translated, or of the script's top level. */
    uint32_t opened; /* how many blocks still lack their `end` */
    bool vararg, says_dots, says_arg;
    size_t insert; /* The index of this function's entry in `inserts`. */
};
/* An insert is the text to add after the parameters of a function, or NULL if nothing is added. */
struct insert {
    size_t at;
    const char *text;
};
struct translation {
    const uint8_t *at, *end;
    struct buf out, inserts;
    uint32_t depth;
    struct frame frames[DEPTH_MAX];
    /* A stack with the end positions of the operands of # that are being copied. */
    const uint8_t *length_ends[DEPTH_MAX];
    uint32_t lengths;
    /* The brackets are unbalanced, so the source will not compile and lookahead stops. */
    bool is_unbalanced;
};

static bool is_name(int c)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '_';
}

static void copy(struct translation *t, size_t len)
{
    buf_add(&t->out, t->at, len);
    t->at += len;
}

static int peek(const struct translation *t, size_t ahead)
{
    return (size_t)(t->end - t->at) > ahead ? t->at[ahead] : -1;
}

/* Returns the length of the long string [[…]] or [=[…]=] at `from`, or 0 if there is none. An
 * unclosed one extends to the end of the text. */
static size_t long_bracket(const struct translation *t, size_t from)
{
    size_t level = 0, at = from + 1;
    while (peek(t, at) == '=')
        at = from + 1 + ++level;
    if (peek(t, from) != '[' || peek(t, at) != '[') return 0;
    for (at++; peek(t, at) >= 0; at++) {
        if (peek(t, at) != ']') continue;
        size_t marks = 0;
        while (peek(t, at + 1 + marks) == '=')
            marks++;
        if (marks == level && peek(t, at + 1 + marks) == ']') return at + marks + 2 - from;
        at += marks;
    }
    return at - from;
}

size_t script__long_bracket(struct bytes text)
{
    struct translation t UNINITIALIZED;
    t.at = text.data;
    t.end = text.data + text.len;
    return text.len > 0 && text.data[0] == '[' ? long_bracket(&t, 0) : 0;
}

static size_t behind_comment(const struct translation *t, size_t at)
{
    size_t len = long_bracket(t, at + 2);
    if (len > 0) return at + 2 + len;
    while (peek(t, at) >= 0 && peek(t, at) != '\n')
        at++;
    return at;
}

static void comment(struct translation *t)
{
    copy(t, behind_comment(t, 0));
}

/* ---- Lookahead to find the end of the operand of # */

static bool is_one_of(int c, const char *marks)
{
    return c > 0 && strchr(marks, c) != NULL;
}

static size_t behind_space(const struct translation *t, size_t at)
{
    while (true) {
        if (peek(t, at) == '-' && peek(t, at + 1) == '-')
            at = behind_comment(t, at);
        else if (is_one_of(peek(t, at), " \t\n\v\f\r"))
            at++;
        else
            return at;
    }
}

static size_t behind_name(const struct translation *t, size_t at)
{
    while (is_name(peek(t, at)))
        at++;
    return at;
}

/* Returns the end of the string, or of the bracketed group of any kind, that begins at `at`. */
static size_t behind_group(struct translation *t, size_t at)
{
    size_t open = 0;
    do {
        at = behind_space(t, at);
        int c = peek(t, at);
        size_t len = c == '[' ? long_bracket(t, at) : 0;
        t->is_unbalanced |= c < 0;
        if (c == '"' || c == '\'') {
            for (len = 1; peek(t, at + len) >= 0 && peek(t, at + len) != c; len++)
                len += peek(t, at + len) == '\\';
            t->is_unbalanced |= peek(t, at + len++) < 0;
        } else if (len == 0) {
            open = open + is_one_of(c, "([{") - is_one_of(c, ")]}");
            len = 1;
        }
        at += len;
    } while (open > 0 && !t->is_unbalanced);
    return at;
}

/* Returns the end of the operand of #, or 0 if it is not a string, a table or a chain of names,
 * indexes and calls. No other expression has a length. */
static size_t behind_operand(struct translation *t)
{
    size_t at = behind_space(t, 1), end = behind_name(t, at);
    int c = peek(t, at);
    struct bytes name = bytes_view(t->at + at, end - at);
    if (bytes_equal(name, BYTES_LIT("not")) || bytes_equal(name, BYTES_LIT("function"))) return 0;
    if (name.len == 0 && !is_one_of(c, "({\"'") && (c != '[' || long_bracket(t, at) == 0)) return 0;
    if (name.len == 0) end = behind_group(t, at);
    while ((name.len > 0 || c == '(') && !t->is_unbalanced) {
        at = behind_space(t, end);
        if (is_one_of(peek(t, at), "([{\"'"))
            end = behind_group(t, at);
        else if (is_one_of(peek(t, at), ".:") && peek(t, at + 1) != peek(t, at))
            end = behind_name(t, behind_space(t, at + 1));
        else
            break;
    }
    return t->is_unbalanced || peek(t, behind_space(t, end)) == '^' ? 0 : end;
}

static void length(struct translation *t)
{
    size_t end = t->is_unbalanced || t->lengths == DEPTH_MAX ? 0 : behind_operand(t);
    if (end > 0) {
        t->length_ends[t->lengths++] = t->at + end;
        buf_add_byte(&t->out, '(');
    }
    copy(t, 1);
}

static void end_lengths(struct translation *t)
{
    for (; t->lengths > 0 && t->length_ends[t->lengths - 1] <= t->at; t->lengths--)
        buf_add_bytes(&t->out, BYTES_LIT("+0)"));
}

/* ---- Copying the source */

static void quoted(struct translation *t)
{
    int mark = peek(t, 0), c;
    copy(t, 1);
    while ((c = peek(t, 0)) >= 0 && c != mark && c != '\n') {
        if (c != '\\' || peek(t, 1) < 0) {
            copy(t, 1);
            continue;
        }
        if (memchr("abfnrtv\\\"'\n\r0123456789", peek(t, 1), 22) == NULL)
            t->at++;
        else
            copy(t, 1);
        copy(t, 1);
    }
    if (c == mark) copy(t, 1);
}

static struct frame *top(struct translation *t)
{
    return &t->frames[t->depth];
}

static void end_function(struct translation *t)
{
    struct frame *f = top(t);
    if (f->vararg && f->says_arg)
        ((struct insert *)(void *)t->inserts.data)[f->insert].text =
            f->says_dots ? " local arg " : " local arg=(\"\")[\"...\"](...) ";
    t->depth--;
}

/* Reads up to the parenthesis that closes the parameters. Returns false if it is missing, which the
 * compiler then reports. */
static bool parameters(struct translation *t)
{
    struct frame *f = top(t);
    while (peek(t, 0) >= 0 && peek(t, 0) != ')') {
        if (peek(t, 0) == '-' && peek(t, 1) == '-') {
            comment(t);
            continue;
        }
        if (peek(t, 0) == '.' && peek(t, 1) == '.' && peek(t, 2) == '.') f->vararg = true;
        copy(t, 1);
    }
    if (peek(t, 0) < 0) return false;
    copy(t, 1);
    struct insert behind = {.at = t->out.len};
    f->insert = t->inserts.len / sizeof behind;
    buf_add(&t->inserts, &behind, sizeof behind);
    return true;
}

static void says_arg(struct translation *t)
{
    for (uint32_t i = t->depth; i > 0; i--)
        if (t->frames[i].vararg) {
            t->frames[i].says_arg = true;
            return;
        }
}

/* Handles one name or keyword. Returns false if the rest of the source must be copied unchanged. */
static bool word(struct translation *t, bool is_field)
{
    size_t len = 1;
    while (is_name(peek(t, len)))
        len++;
    struct bytes name = bytes_view(t->at, len);
    copy(t, len);
    if (is_field) return true;
    if (bytes_equal(name, BYTES_LIT("function"))) {
        if (t->depth + 1 == DEPTH_MAX) return false;
        t->frames[++t->depth] = (struct frame){.opened = 1};
        return parameters(t);
    }
    if (bytes_equal(name, BYTES_LIT("do")) || bytes_equal(name, BYTES_LIT("if"))) {
        top(t)->opened++;
    } else if (bytes_equal(name, BYTES_LIT("end"))) {
        if (--top(t)->opened == 0) {
            if (t->depth == 0) return false;
            end_function(t);
        }
    } else if (bytes_equal(name, BYTES_LIT("arg"))) {
        says_arg(t);
    }
    return true;
}

static void translate(struct translation *t)
{
    bool is_field = false;
    int c;
    while (end_lengths(t), (c = peek(t, 0)) >= 0) {
        size_t len;
        if (c == '-' && peek(t, 1) == '-') {
            comment(t);
            continue;
        }
        if (c == '"' || c == '\'') {
            quoted(t);
        } else if (c == '[' && (len = long_bracket(t, 0)) > 0) {
            copy(t, len);
        } else if (c == '.' && peek(t, 1) == '.') {
            bool dots = peek(t, 2) == '.';
            if (dots) top(t)->says_dots = true;
            copy(t, dots ? 3 : 2);
        } else if (c == '#') {
            length(t);
        } else if (is_name(c)) {
            if (!word(t, is_field)) break;
        } else {
            copy(t, 1);
            if (c == '.' || c == ':') {
                is_field = true;
                continue;
            }
            if (c == ' ' || c == '\t' || c == '\n' || c == '\r') continue;
        }
        is_field = false;
    }
    copy(t, (size_t)(t->end - t->at));
}

static void put_together(const struct translation *t, struct buf *out)
{
    const struct insert *inserts = (const void *)t->inserts.data;
    size_t done = 0;
    for (size_t i = 0; i < t->inserts.len / sizeof *inserts; i++) {
        if (inserts[i].text == NULL) continue;
        buf_add(out, t->out.data + done, inserts[i].at - done);
        buf_add_bytes(out, bytes_of(inserts[i].text));
        done = inserts[i].at;
    }
    buf_add(out, t->out.data + done, t->out.len - done);
}

struct bytes script__translate(struct bytes text, struct buf *room)
{
    if (text.len == 0 ||
        (memchr(text.data, '\\', text.len) == NULL && memchr(text.data, '#', text.len) == NULL &&
         memmem(text.data, text.len, "arg", 3) == NULL))
        return text;
    struct translation t = {.at = text.data, .end = text.data + text.len};
    buf_init(&t.out, MEM_SCRIPT);
    buf_init(&t.inserts, MEM_SCRIPT);
    t.frames[0].opened = 1;
    translate(&t);
    put_together(&t, room);
    buf_free(&t.out);
    buf_free(&t.inserts);
    return buf_bytes(room);
}
