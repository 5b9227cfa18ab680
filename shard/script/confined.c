/* Proves from a script's source that it uses only its declared keys. Such a script never needs
 * another shard, so it may write without first getting the node's permission to take further shards
 * (node/requests/dispatch/script.c). The check runs once for each script, after the compiler has accepted
 * the source.
 *
 * The proof looks at tokens only, and fails whenever it is in doubt. It requires that:
 *
 *   - `redis.call` and `redis.pcall` are always called directly, with a literal command name;
 *   - each argument that this command takes as a key is `KEYS[…]`, or a variable that is never
 *     bound to anything else;
 *   - KEYS is only read, and nothing accesses the table of globals or compiles more source. */
#include <ctype.h>

#include "shard/script/script_priv.h"

#define TOKENS_MAX 2048u
/* The number of END tokens that pad both ends of the token array, so that looking at a token's
 * neighbours is always valid. */
#define MARGIN 8u

enum kind { END, NAME, FIELD, KEYWORD, STRING, NUMBER, SIGN };
struct token {
    struct bytes text;
    enum kind kind;
    /* For an opening bracket: the distance in tokens to its closing bracket. */
    uint32_t span;
    /* The token is a function's parameter or name. */
    bool is_bound;
};

static bool is(const struct token *t, const char *text)
{
    return t->kind != STRING && t->kind != FIELD && bytes_equal(t->text, bytes_of(text));
}

/* True if the token is one of `words`, a string in which each word has a space before and after
 * it. */
static bool is_among(const struct token *t, const char *words)
{
    if (t->kind == STRING || t->kind == END) return false;
    for (const char *at = words + 1, *end; (end = strchr(at, ' ')) != NULL; at = end + 1)
        if (bytes_equal(t->text, bytes_view(at, (size_t)(end - at)))) return true;
    return false;
}

/* ---- Tokens */

static bool is_word(uint8_t c)
{
    return c < 128 && (isalnum(c) || c == '_');
}

static size_t quoted_bytes(struct bytes text)
{
    size_t at = 1;
    while (at < text.len && text.data[at] != text.data[0])
        at += text.data[at] == '\\' ? 2 : 1;
    return at < text.len ? at + 1 : text.len;
}

static size_t blank_bytes(struct bytes text)
{
    if (!bytes_begins(text, "--")) return text.data[0] <= ' ';
    size_t len = script__long_bracket(bytes_view(text.data + 2, text.len - 2));
    if (len > 0) return 2 + len;
    while (len < text.len && text.data[len] != '\n' && text.data[len] != '\r')
        len++;
    return len;
}

static struct token next_token(struct bytes text, const struct token *before)
{
    struct token t = {.text = bytes_view(text.data, script__long_bracket(text)), .kind = STRING};
    uint8_t first = text.data[0];
    if (first == '"' || first == '\'') t.text.len = quoted_bytes(text);
    if (t.text.len > 0) return t;
    if (!is_word(first)) {
        bool pair = bytes_begins(text, "..") ||
                    (text.len > 1 && text.data[1] == '=' && memchr("=~<>", first, 4) != NULL);
        return (struct token){bytes_view(text.data, bytes_begins(text, "...") ? 3 : 1u + pair),
                              SIGN, 0, 0};
    }
    t.kind = isdigit(first) ? NUMBER : is(before, ".") || is(before, ":") ? FIELD : NAME;
    while (t.text.len < text.len &&
           (is_word(text.data[t.text.len]) || (t.kind == NUMBER && text.data[t.text.len] == '.')))
        t.text.len++;
    if (t.kind == NAME && is_among(&t, " and break do else elseif end false for function if in "
                                       "local nil not or repeat return then true until while "))
        t.kind = KEYWORD;
    return t;
}

/* Returns false if there are too many tokens, or a token that the analysis does not know. */
static bool read_tokens(struct bytes text, struct token *all)
{
    uint32_t count = 0, depth = 0, open[TOKENS_MAX];
    while (text.len > 0) {
        size_t len = blank_bytes(text);
        if (len == 0 && count == TOKENS_MAX) return false;
        if (len == 0) {
            struct token *t = &all[count];
            *t = next_token(text, t - 1);
            len = t->text.len;
            /* Give up on `<close>`: the attribute would hide from the analysis that the variable is
             * assigned. */
            if (is_among(t, " const close ") && is(t - 1, "<")) return false;
            if (t->kind == SIGN && is_among(t, " ( [ { ")) open[depth++] = count;
            if (t->kind == SIGN && is_among(t, " ) ] } ")) {
                if (depth-- == 0) return false;
                all[open[depth]].span = count - open[depth];
            }
            count++;
        }
        text = bytes_view(text.data + len, text.len - len);
    }
    return depth == 0;
}

static void mark_functions(struct token *all)
{
    for (struct token *t = all; t->kind != END; t++) {
        if (!is(t, "function")) continue;
        for (; t[1].kind != END && !is(t, ")"); t++)
            t[1].is_bound = true;
    }
}

/* ---- Variables */

static const struct token *after(const struct token *t)
{
    return t + t->span + 1;
}

/* True if the expression before t is assigned to, or is a loop variable: its comma-separated list
 * ends in `=` or `in`. */
static bool is_target(const struct token *t)
{
    if (!is(t, ",")) return is(t, "=") || is(t, "in");
    for (; t->kind != END; t = after(t)) {
        if (is(t, "=") || is(t, "in")) return true;
        if (t->kind == NAME ? !is(t - 1, ",")
                            : t->kind != FIELD && t->kind != STRING &&
                                  (t->kind != SIGN || !is_among(t, " , . : ( [ { ")))
            return false;
    }
    return false;
}

/* Returns the token after `KEYS[…]`, or NULL if no such expression begins at t. */
static const struct token *after_declared(const struct token *t)
{
    return is(t, "KEYS") && is(t + 1, "[") ? after(t + 1) : NULL;
}

static bool ends_value(const struct token *t)
{
    if (t->kind == KEYWORD) return !is(t, "and") && !is(t, "or");
    return t->kind == NAME || t->kind == END || is(t, ";") || is(t, ",");
}

/* True if the variable at t is declared as in `local a, b = KEYS[1], KEYS[2]`, with plain keys for
 * it and all variables before it. */
static bool is_local_key(const struct token *t)
{
    const struct token *first = t, *value = t + 1;
    while (is(first - 1, ",") && first[-2].kind == NAME)
        first -= 2;
    while (is(value, ",") && value[1].kind == NAME)
        value += 2;
    if (!is(first - 1, "local") || !is(value, "=")) return false;
    for (; first <= t; first += 2) {
        value = after_declared(value + 1);
        if (value == NULL || !(first == t ? ends_value(value) : is(value, ","))) return false;
    }
    return true;
}

/* True if the variable at t is the `key` of `for _, key in ipairs(KEYS) do`. */
static bool is_loop_key(const struct token *t)
{
    return is(t - 3, "for") && is(t - 1, ",") && is(t + 1, "in") &&
           (is(t + 2, "ipairs") || is(t + 2, "pairs")) && is(t + 3, "(") && is(t + 4, "KEYS") &&
           is(t + 5, ")") && is(t + 6, "do");
}

/* True if every binding of the variable `name` is a declared key. Outside those scopes the name
 * would be a global, and the only global that is a string is _VERSION, so names that begin with `_`
 * are rejected. */
static bool is_key_variable(const struct token *all, const struct token *name)
{
    if (name->kind != NAME || name->text.data[0] == '_') return false;
    for (const struct token *t = all; t->kind != END; t++) {
        if (t->kind != NAME || !bytes_equal(t->text, name->text)) continue;
        if (t->is_bound || (is_target(t + 1) && !is_local_key(t) && !is_loop_key(t))) return false;
    }
    return !is(name, "self") && !is(name, "arg");
}

/* ---- Calls */

/* Returns the `,` or `)` after the argument at t if it is a declared key, else NULL. */
static const struct token *after_key(const struct token *all, const struct token *t)
{
    const struct token *next = after_declared(t);
    if (next == NULL && is_key_variable(all, t)) next = t + 1;
    return next != NULL && (is(next, ",") || is(next, ")")) ? next : NULL;
}

static bool unpacks_keys(const struct token *t)
{
    return is(t, "unpack") && is(t + 1, "(") && is(t + 2, "KEYS") && is(t + 3, ")") &&
           is(t + 4, ")");
}

/* True if the redis.call whose opening parenthesis is at t uses only declared keys. */
static bool calls_declared(const struct token *all, const struct token *t)
{
    if (!is(t, "(") || t[1].kind != STRING || t[1].text.data[0] == '[' || t[1].text.len < 2)
        return false;
    const struct cmd_spec *spec =
        script__host()->find(bytes_view(t[1].text.data + 1, t[1].text.len - 2));
    if (spec == NULL || spec->subs != NULL || spec->any_key != NULL || spec->find_keys != NULL ||
        (spec->flags & (CMD_MOVABLE_KEYS | CMD_LINKED)) ||
        (spec->run != NULL ? spec->spread >= SPREAD_EVERY_SUM : spec->txn == IN_TXN_DATABASE))
        return false;
    t += 2;
    if (spec->keys.first == 0 || spec->run == NULL) return is(t, ",") || is(t, ")");
    if (spec->keys.first != 1 || !is(t, ",")) return false;
    for (int32_t i = 1; is(t, ",") && (spec->keys.last < 0 || i <= spec->keys.last); i++) {
        if (unpacks_keys(t + 1)) return true;
        t = after_key(all, t + 1);
        if (t == NULL) return false;
    }
    return true;
}

static bool only_reads_keys(const struct token *t)
{
    if (is(t + 1, "[")) return !is_target(after(t + 1));
    return is(t - 1, "#") || (is(t - 1, "(") && is(t + 1, ")") && t[-2].kind == NAME &&
                              is_among(t - 2, " ipairs pairs unpack "));
}

static bool is_harmless(const struct token *all, const struct token *t)
{
    if (is_among(t, " _G _ENV getfenv setfenv load loadstring debug ")) return false;
    if (is_among(t, " ipairs pairs unpack ")) return !t->is_bound && is(t + 1, "(");
    if (is(t, "KEYS")) return !t->is_bound && only_reads_keys(t);
    if (!is(t, "redis") && !is(t, "server")) return true;
    if (t->is_bound || !is(t + 1, ".") || t[2].kind != FIELD) return false;
    return !is_among(t + 2, " call pcall ") || calls_declared(all, t + 3);
}

bool script__is_confined(struct bytes code)
{
    size_t bytes =
        ((code.len < TOKENS_MAX ? code.len : TOKENS_MAX) + 2 * MARGIN) * sizeof(struct token);
    struct token *room = mem_try_zalloc(MEM_SCRIPT, bytes);
    if (room == NULL) return false;
    struct token *all = room + MARGIN;
    bool confined = read_tokens(code, all);
    if (confined) mark_functions(all);
    for (const struct token *t = all; confined && t->kind != END; t++)
        confined = t->kind != NAME || is_harmless(all, t);
    mem_free(MEM_SCRIPT, room, bytes);
    return confined;
}
