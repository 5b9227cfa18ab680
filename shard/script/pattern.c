/* This file implements string.find, match, gmatch and gsub with the patterns of Lua 5.1. Lua's own
 * matcher cannot be interrupted, and a pattern with a few stars can run for hours. This matcher
 * counts its steps, so the time limit of scripts applies to it.
 *
 * A pattern ends at its first NUL, as in Lua 5.1, and %z matches a NUL. */
#include <ctype.h>

#include "shard/script/script_priv.h"

#define CAPTURES_MAX 32u
/* This limits the recursion of match(). Each level takes 100 bytes of the C stack. */
#define DEPTH_MAX 2000u
#define OPEN (-1)
#define POSITION (-2)
#define SPECIALS "^$*+?.([%-"

struct matching {
    lua_State *l;
    const char *text, *end, *pattern_end;
    uint32_t depth, count;
    struct {
        const char *at;
        ptrdiff_t len; /* the length, or OPEN or POSITION */
    } captures[CAPTURES_MAX];
};

static const char *match(struct matching *m, const char *s, const char *p);

/* ---- Matching one character. */

/* Returns the end of the character class that begins at p. */
static const char *class_end(struct matching *m, const char *p)
{
    char c = *p++;
    if (c == '%') {
        if (p >= m->pattern_end) luaL_error(m->l, "malformed pattern (ends with '%%')");
        return p + 1;
    }
    if (c != '[') return p;
    if (*p == '^') p++;
    do {
        if (p >= m->pattern_end) luaL_error(m->l, "malformed pattern (missing ']')");
        if (*p++ == '%' && p < m->pattern_end) p++;
    } while (*p != ']');
    return p + 1;
}

static bool is_of_class(int c, int class)
{
    bool is;
    switch (tolower(class)) {
    case 'a':
        is = isalpha(c);
        break;
    case 'c':
        is = iscntrl(c);
        break;
    case 'd':
        is = isdigit(c);
        break;
    case 'l':
        is = islower(c);
        break;
    case 'p':
        is = ispunct(c);
        break;
    case 's':
        is = isspace(c);
        break;
    case 'u':
        is = isupper(c);
        break;
    case 'w':
        is = isalnum(c);
        break;
    case 'x':
        is = isxdigit(c);
        break;
    case 'z':
        is = c == 0;
        break;
    default:
        return class == c;
    }
    return islower(class) ? is : !is;
}

/* p points to the '[' of the set, and `last` to its ']'. */
static bool is_in_set(int c, const char *p, const char *last)
{
    bool found = true;
    if (*++p == '^') {
        found = false;
        p++;
    }
    for (; p < last; p++) {
        if (*p == '%') {
            if (is_of_class(c, (uint8_t)*++p)) return found;
        } else if (p[1] == '-' && p + 2 < last) {
            if ((uint8_t)*p <= c && c <= (uint8_t)p[2]) return found;
            p += 2;
        } else if ((uint8_t)*p == c) {
            return found;
        }
    }
    return !found;
}

static bool matches_one(const struct matching *m, const char *s, const char *p, const char *behind)
{
    if (s >= m->end) return false;
    int c = (uint8_t)*s;
    switch (*p) {
    case '.':
        return true;
    case '%':
        return is_of_class(c, (uint8_t)p[1]);
    case '[':
        return is_in_set(c, p, behind - 1);
    default:
        return (uint8_t)*p == c;
    }
}

/* ---- Repetitions */

static const char *most(struct matching *m, const char *s, const char *p, const char *behind)
{
    const char *at = s;
    while (matches_one(m, at, p, behind))
        at++;
    script__work(m->l, (size_t)(at - s) + 1);
    for (; at >= s; at--) {
        const char *to = match(m, at, behind + 1);
        if (to != NULL) return to;
    }
    return NULL;
}

static const char *least(struct matching *m, const char *s, const char *p, const char *behind)
{
    for (;;) {
        const char *to = match(m, s, behind + 1);
        if (to != NULL) return to;
        if (!matches_one(m, s, p, behind)) return NULL;
        s++;
    }
}

/* ---- Captures */

static const char *open_capture(struct matching *m, const char *s, const char *p, ptrdiff_t what)
{
    if (m->count >= CAPTURES_MAX) luaL_error(m->l, "too many captures");
    m->captures[m->count].at = s;
    m->captures[m->count++].len = what;
    const char *to = match(m, s, p);
    if (to == NULL) m->count--;
    return to;
}

static const char *close_capture(struct matching *m, const char *s, const char *p)
{
    uint32_t i = m->count;
    while (i > 0 && m->captures[i - 1].len != OPEN)
        i--;
    if (i == 0) luaL_error(m->l, "invalid pattern capture");
    m->captures[i - 1].len = s - m->captures[i - 1].at;
    const char *to = match(m, s, p);
    if (to == NULL) m->captures[i - 1].len = OPEN;
    return to;
}

/* Matches a back reference such as %1. Returns NULL if the captured text does not follow. */
static const char *repeated(struct matching *m, const char *s, int digit)
{
    int i = digit - '1';
    if (i < 0 || i >= (int)m->count || m->captures[i].len == OPEN)
        luaL_error(m->l, "invalid capture index");
    /* A position capture has a negative length, which the cast makes too long to match any text. */
    size_t len = (size_t)m->captures[i].len;
    if ((size_t)(m->end - s) < len || memcmp(m->captures[i].at, s, len) != 0) return NULL;
    return s + len;
}

/* Matches %b(), a balanced pair of delimiters, and returns the end of the match. */
static const char *balanced(struct matching *m, const char *s, const char *p)
{
    if (p >= m->pattern_end || p + 1 >= m->pattern_end) luaL_error(m->l, "unbalanced pattern");
    if (s >= m->end || *s != *p) return NULL;
    script__work(m->l, 64);
    for (size_t open = 1; ++s < m->end;) {
        if (*s == p[1]) {
            if (--open == 0) return s + 1;
        } else if (*s == *p) {
            open++;
        }
    }
    script__work(m->l, (size_t)(m->end - m->text));
    return NULL;
}

static bool at_frontier(struct matching *m, const char *s, const char *p, const char **behind)
{
    if (*p != '[') luaL_error(m->l, "missing '[' after '%%f' in pattern");
    *behind = class_end(m, p);
    int before = s == m->text ? 0 : (uint8_t)s[-1], now = s == m->end ? 0 : (uint8_t)*s;
    return !is_in_set(before, p, *behind - 1) && is_in_set(now, p, *behind - 1);
}

/* ---- Matching a whole pattern. */

/* Matches one item. An item that is neither repeated nor captured lets the caller's loop continue.
 * Any other item completes the match and sets *result. */
static bool step(struct matching *m, const char **s, const char **p, const char **result)
{
    *result = NULL;
    if (**p == '%' && (*p)[1] == 'b') {
        *s = balanced(m, *s, *p + 2);
        *p += 4;
        return *s != NULL;
    }
    if (**p == '%' && (*p)[1] == 'f') return at_frontier(m, *s, *p + 2, p);
    if (**p == '%' && isdigit((uint8_t)(*p)[1])) {
        *s = repeated(m, *s, (*p)[1]);
        *p += 2;
        return *s != NULL;
    }
    const char *behind = class_end(m, *p);
    switch (*behind) {
    case '?':
        if (matches_one(m, *s, *p, behind) && (*result = match(m, *s + 1, behind + 1)) != NULL)
            return false;
        *p = behind + 1;
        return true;
    case '*':
        *result = most(m, *s, *p, behind);
        return false;
    case '+':
        *result = matches_one(m, *s, *p, behind) ? most(m, *s + 1, *p, behind) : NULL;
        return false;
    case '-':
        *result = least(m, *s, *p, behind);
        return false;
    default:
        if (!matches_one(m, *s, *p, behind)) return false;
        ++*s;
        *p = behind;
        return true;
    }
}

/* Returns the end of the match, or NULL if there is no match. */
static const char *match(struct matching *m, const char *s, const char *p)
{
    const char *result = NULL;
    if (++m->depth > DEPTH_MAX) luaL_error(m->l, "pattern too complex");
    script__work(m->l, 16);
    for (;;) {
        if (p >= m->pattern_end) {
            result = s;
            break;
        }
        if (*p == '(') {
            bool position = p[1] == ')';
            result = open_capture(m, s, p + 1 + position, position ? POSITION : OPEN);
            break;
        }
        if (*p == ')') {
            result = close_capture(m, s, p + 1);
            break;
        }
        if (*p == '$' && p + 1 == m->pattern_end) {
            result = s == m->end ? s : NULL;
            break;
        }
        if (!step(m, &s, &p, &result)) break;
    }
    m->depth--;
    return result;
}

static void push_capture(struct matching *m, uint32_t i, const char *s, const char *e)
{
    if (i >= m->count) {
        if (i != 0) luaL_error(m->l, "invalid capture index");
        /* Without captures, the result is the whole match. */
        lua_pushlstring(m->l, s, (size_t)(e - s));
        return;
    }
    ptrdiff_t len = m->captures[i].len;
    if (len == OPEN) luaL_error(m->l, "unfinished capture");
    if (len == POSITION)
        lua_pushnumber(m->l, (lua_Number)(m->captures[i].at - m->text + 1));
    else
        lua_pushlstring(m->l, m->captures[i].at, (size_t)len);
}

/* If s is NULL, a pattern without captures pushes nothing instead of the whole match. */
static int push_captures(struct matching *m, const char *s, const char *e)
{
    uint32_t n = m->count == 0 && s != NULL ? 1 : m->count;
    luaL_checkstack(m->l, (int)n, "too many captures");
    for (uint32_t i = 0; i < n; i++)
        push_capture(m, i, s, e);
    return (int)n;
}

/* ---- The Lua functions. */

static struct matching matching(lua_State *l, int text_at, int pattern_at)
{
    size_t len;
    const char *text = luaL_checklstring(l, text_at, &len);
    const char *pattern = luaL_checkstring(l, pattern_at);
    return (struct matching){
        .l = l, .text = text, .end = text + len, .pattern_end = pattern + strlen(pattern)};
}

static int find_or_match(lua_State *l, bool find)
{
    struct matching m = matching(l, 1, 2);
    size_t pattern_len;
    const char *p = lua_tolstring(l, 2, &pattern_len);
    lua_Integer len = m.end - m.text, from = luaL_optinteger(l, 3, 1);
    from = from < 0 ? from + len : from - 1;
    const char *s = m.text + (from < 0 ? 0 : from > len ? len : from);
    if (find && (lua_toboolean(l, 4) || strpbrk(p, SPECIALS) == NULL)) {
        script__work(l, (size_t)(m.end - s));
        const char *at = pattern_len == 0 ? s : memmem(s, (size_t)(m.end - s), p, pattern_len);
        if (at == NULL) return lua_pushnil(l), 1;
        lua_pushnumber(l, (lua_Number)(at - m.text + 1));
        lua_pushnumber(l, (lua_Number)(at - m.text) + (lua_Number)pattern_len);
        return 2;
    }
    bool anchored = *p == '^';
    do {
        m.count = 0;
        const char *e = match(&m, s, p + anchored);
        if (e == NULL) continue;
        if (!find) return push_captures(&m, s, e);
        lua_pushnumber(l, (lua_Number)(s - m.text + 1));
        lua_pushnumber(l, (lua_Number)(e - m.text));
        return push_captures(&m, NULL, NULL) + 2;
    } while (s++ < m.end && !anchored);
    lua_pushnil(l);
    return 1;
}

int script__find(lua_State *l)
{
    return find_or_match(l, true);
}

int script__match(lua_State *l)
{
    return find_or_match(l, false);
}

/* The iterator of gmatch. Its upvalues are the text, the pattern and the position at which to
 * continue. */
static int next_match(lua_State *l)
{
    struct matching m = matching(l, lua_upvalueindex(1), lua_upvalueindex(2));
    const char *p = lua_tostring(l, lua_upvalueindex(2));
    for (const char *s = m.text + (size_t)lua_tonumber(l, lua_upvalueindex(3)); s <= m.end; s++) {
        m.count = 0;
        const char *e = match(&m, s, p);
        if (e == NULL) continue;
        /* An empty match advances by one, so that no position matches twice. */
        lua_pushnumber(l, (lua_Number)(e - m.text + (e == s)));
        lua_replace(l, lua_upvalueindex(3));
        return push_captures(&m, s, e);
    }
    return 0;
}

int script__gmatch(lua_State *l)
{
    luaL_checkstring(l, 1);
    luaL_checkstring(l, 2);
    lua_settop(l, 2);
    lua_pushnumber(l, 0);
    lua_pushcclosure(l, next_match, 3);
    return 1;
}

/* Appends a gsub replacement string, expanding %0 to %9. */
static void add_text(struct matching *m, luaL_Buffer *b, const char *s, const char *e)
{
    size_t len;
    const char *with = lua_tolstring(m->l, 3, &len);
    for (size_t i = 0; i < len; i++) {
        if (with[i] != '%' || ++i >= len || !isdigit((uint8_t)with[i])) {
            luaL_addchar(b, i < len ? with[i] : 0);
        } else if (with[i] == '0') {
            luaL_addlstring(b, s, (size_t)(e - s));
        } else {
            push_capture(m, (uint32_t)(with[i] - '1'), s, e);
            luaL_addvalue(b);
        }
    }
}

static void add_replacement(struct matching *m, luaL_Buffer *b, const char *s, const char *e)
{
    lua_State *l = m->l;
    int type = lua_type(l, 3);
    if (type == LUA_TSTRING || type == LUA_TNUMBER) {
        add_text(m, b, s, e);
        return;
    }
    if (type == LUA_TFUNCTION) {
        lua_pushvalue(l, 3);
        lua_call(l, push_captures(m, s, e), 1);
    } else {
        push_capture(m, 0, s, e);
        lua_gettable(l, 3);
    }
    if (!lua_toboolean(l, -1)) {
        lua_pop(l, 1);
        lua_pushlstring(l, s, (size_t)(e - s));
    } else if (!lua_isstring(l, -1)) {
        luaL_error(l, "invalid replacement value (a %s)", luaL_typename(l, -1));
    }
    luaL_addvalue(b);
}

int script__gsub(lua_State *l)
{
    struct matching m = matching(l, 1, 2);
    const char *s = m.text, *p = lua_tostring(l, 2);
    lua_Integer max = luaL_optinteger(l, 4, m.end - m.text + 1), n = 0;
    bool anchored = *p == '^';
    int type = lua_type(l, 3);
    luaL_argcheck(l,
                  type == LUA_TSTRING || type == LUA_TNUMBER || type == LUA_TFUNCTION ||
                      type == LUA_TTABLE,
                  3, "string/function/table expected");
    luaL_Buffer b;
    luaL_buffinit(l, &b);
    while (n < max) {
        m.count = 0;
        const char *e = match(&m, s, p + anchored);
        if (e != NULL) {
            n++;
            add_replacement(&m, &b, s, e);
        }
        if (e != NULL && e > s)
            s = e;
        else if (s < m.end)
            luaL_addchar(&b, *s++);
        else
            break;
        if (anchored) break;
    }
    luaL_addlstring(&b, s, (size_t)(m.end - s));
    luaL_pushresult(&b);
    lua_pushnumber(l, (lua_Number)n);
    return 2;
}
