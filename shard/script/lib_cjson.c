/* The table `cjson`, which converts between JSON and Lua values by the rules that Redis scripts
 * rely on:
 *
 *   - {} is an object. Keys 1 to n make an array, with null for gaps, unless most are missing.
 *   - Numbers have 14 digits. "/" is written "\/". null is cjson.null, which is not nil.
 *   - inf, nan and hexadecimal numbers are read, but not written.
 *
 * Settings that a script changes (cjson.encode_sparse_array …) last until it ends. */
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "shard/script/script_priv.h"

/* The maximum nesting depth, which scripts cannot raise. Each level takes 200 bytes of the C
 * stack. */
#define DEPTH_MAX 2600
#define ARRAY_MARK "__is_cjson_array"

static const struct json_config at_first = {.sparse_ratio = 2,
                                            .sparse_safe = 10,
                                            .encode_depth = 1000,
                                            .decode_depth = 1000,
                                            .precision = 14,
                                            .decode_invalid = 1,
                                            .keep_buffer = 1};

void script__reset_cjson(struct script *s)
{
    s->json = at_first;
}

static struct json_config *config_of(lua_State *l)
{
    return lua_touserdata(l, lua_upvalueindex(1));
}

/* ---- Encoding */

struct encoder {
    lua_State *l;
    const struct json_config *config;
    struct buf *out;
};

static void put(struct encoder *e, const char *text, size_t len)
{
    memcpy(script__room(e->l, e->out, len), text, len);
    e->out->len += len;
}

static void put_byte(struct encoder *e, char c)
{
    *(char *)script__room(e->l, e->out, 1) = c;
    e->out->len++;
}

static void refuse(struct encoder *e, int at, const char *why)
{
    luaL_error(e->l, "Cannot serialise %s: %s", luaL_typename(e->l, at), why);
}

static void put_escaped(struct encoder *e, unsigned char c)
{
    static const char letters[] = "btn\0fr"; /* the escapes of the bytes 8 to 13 */
    char text[8] = {'\\', (char)c};
    if (c >= 8 && c <= 13 && c != 11)
        text[1] = letters[c - 8];
    else if (c < 32 || c == 127)
        snprintf(text, sizeof text, "\\u%04x", c);
    put(e, text, strlen(text));
}

static void put_string(struct encoder *e, int at)
{
    size_t len;
    const char *text = lua_tolstring(e->l, at, &len);
    put_byte(e, '"');
    script__work(e->l, len);
    size_t plain = 0; /* the start of the bytes that need no escaping */
    for (size_t i = 0; i < len; i++) {
        unsigned char c = (unsigned char)text[i];
        if (likely(c >= 32 && c != '"' && c != '\\' && c != '/' && c != 127)) continue;
        put(e, text + plain, i - plain);
        put_escaped(e, c);
        plain = i + 1;
    }
    put(e, text + plain, len - plain);
    put_byte(e, '"');
}

static void put_number(struct encoder *e, int at)
{
    double n = lua_tonumber(e->l, at);
    char text[SCRIPT_NUMBER_TEXT];
    if (unlikely(!isfinite(n))) {
        if (e->config->encode_invalid == 0) refuse(e, at, "must not be NaN or Inf");
        const char *name = e->config->encode_invalid == 2 ? "null"
                           : isnan(n)                     ? "nan"
                           : n > 0                        ? "inf"
                                                          : "-inf";
        put(e, name, strlen(name));
        return;
    }
    size_t len = e->config->precision == 14
                     ? script__number_text(text, n)
                     : (size_t)snprintf(text, sizeof text, "%.*g", e->config->precision, n);
    put(e, text, len);
}

/* Returns the array length of the table on top of the stack, or -1 if it must be encoded as an
 * object. */
static lua_Integer array_length(struct encoder *e)
{
    lua_State *l = e->l;
    double max = 0, items = 0;
    for (lua_pushnil(l); lua_next(l, -2); lua_pop(l, 1)) {
        double key = lua_type(l, -2) == LUA_TNUMBER ? lua_tonumber(l, -2) : 0;
        if (key < 1 || key != floor(key)) {
            lua_pop(l, 2);
            return -1;
        }
        if (key > max) max = key;
        items++;
    }
    script__work(l, (size_t)items * 8);
    const struct json_config *c = e->config;
    if (c->sparse_ratio > 0 && max > items * c->sparse_ratio && max > c->sparse_safe) {
        if (!c->sparse_convert) refuse(e, -1, "excessively sparse array");
        return -1;
    }
    return script__to_i64(max);
}

static void put_value(struct encoder *e, int depth);

static void put_array(struct encoder *e, lua_Integer len, int depth)
{
    put_byte(e, '[');
    for (lua_Integer i = 1; i <= len; i++) {
        if (i > 1) put_byte(e, ',');
        lua_rawgeti(e->l, -1, i);
        put_value(e, depth);
        lua_pop(e->l, 1);
    }
    put_byte(e, ']');
}

static void put_object(struct encoder *e, int depth)
{
    bool first = true;
    put_byte(e, '{');
    for (lua_pushnil(e->l); lua_next(e->l, -2); lua_pop(e->l, 1), first = false) {
        if (!first) put_byte(e, ',');
        int type = lua_type(e->l, -2);
        if (type == LUA_TNUMBER) {
            put_byte(e, '"');
            put_number(e, -2);
            put_byte(e, '"');
        } else if (type == LUA_TSTRING) {
            put_string(e, -2);
        } else {
            refuse(e, -2, "table key must be a number or string");
        }
        put_byte(e, ':');
        put_value(e, depth);
    }
    put_byte(e, '}');
}

static void put_table(struct encoder *e, int depth)
{
    if (depth > e->config->encode_depth || depth > DEPTH_MAX || !lua_checkstack(e->l, 8))
        luaL_error(e->l, "Cannot serialise, excessive nesting (%d)", depth);
    bool is_marked = false;
    if (luaL_getmetafield(e->l, -1, ARRAY_MARK) != LUA_TNIL) {
        is_marked = lua_toboolean(e->l, -1);
        lua_pop(e->l, 1);
    }
    lua_Integer len = is_marked ? (lua_Integer)lua_rawlen(e->l, -1) : array_length(e);
    if (len > 0 || is_marked)
        put_array(e, len, depth);
    else
        put_object(e, depth);
}

/* Encodes the value on top of the stack, without popping it. */
static void put_value(struct encoder *e, int depth)
{
    script__work(e->l, 16);
    switch (lua_type(e->l, -1)) {
    case LUA_TSTRING:
        put_string(e, -1);
        break;
    case LUA_TNUMBER:
        put_number(e, -1);
        break;
    case LUA_TBOOLEAN:
        lua_toboolean(e->l, -1) ? put(e, "true", 4) : put(e, "false", 5);
        break;
    case LUA_TTABLE:
        put_table(e, depth + 1);
        break;
    case LUA_TLIGHTUSERDATA:
        if (lua_touserdata(e->l, -1) != NULL) refuse(e, -1, "type not supported");
        put(e, "null", 4);
        break;
    case LUA_TNIL:
        put(e, "null", 4);
        break;
    default:
        refuse(e, -1, "type not supported");
    }
}

static int encode(lua_State *l)
{
    luaL_argcheck(l, lua_gettop(l) == 1, 1, "expected 1 argument");
    struct encoder e = {.l = l, .config = config_of(l), .out = script__text(l)};
    put_value(&e, 0);
    lua_pushlstring(l, (const char *)e.out->data, e.out->len);
    return 1;
}

/* ---- Decoding */

enum token {
    OBJECT_BEGIN,
    OBJECT_END,
    ARRAY_BEGIN,
    ARRAY_END,
    STRING, /* The string's value is on the Lua stack, as for NUMBER. */
    NUMBER,
    BOOLEAN,
    NONE,
    COLON,
    COMMA,
    END,
    WRONG, /* An invalid token. The decoder's `wrong` field has the error. */
};
static const char *const token_names[] = {"T_OBJ_BEGIN", "T_OBJ_END", "T_ARR_BEGIN", "T_ARR_END",
                                          "T_STRING",    "T_NUMBER",  "T_BOOLEAN",   "T_NULL",
                                          "T_COLON",     "T_COMMA",   "T_END"};
struct decoder {
    lua_State *l;
    const struct json_config *config;
    const char *text, *at, *token_at;
    const char *wrong;
    int depth;
};

static enum token fail(struct decoder *d, const char *at, const char *why)
{
    d->token_at = at;
    d->wrong = why;
    return WRONG;
}

/* Parses the four hex digits at p. Returns -1 if they are invalid. */
static int32_t hex4(const char *p)
{
    int32_t n = 0;
    for (int i = 0; i < 4; i++) {
        char c = p[i];
        int digit = c >= '0' && c <= '9'                 ? c - '0'
                    : (c | 32) >= 'a' && (c | 32) <= 'f' ? (c | 32) - 'a' + 10
                                                         : -1;
        if (digit < 0) return -1;
        n = n << 4 | digit;
    }
    return n;
}

/* Decodes the escape \uXXXX at d->at, or a surrogate pair of them. Returns false if it is not a
 * valid character. */
static bool unescape_unicode(struct decoder *d, struct buf *out)
{
    int32_t c = hex4(d->at + 2);
    if (c < 0 || (c & 0xFC00) == 0xDC00) return false;
    d->at += 6;
    if ((c & 0xFC00) == 0xD800) {
        int32_t low = d->at[0] == '\\' && d->at[1] == 'u' ? hex4(d->at + 2) : -1;
        if (low < 0 || (low & 0xFC00) != 0xDC00) return false;
        c = ((c & 0x3FF) << 10 | (low & 0x3FF)) + 0x10000;
        d->at += 6;
    }
    uint8_t *to = script__room(d->l, out, 4);
    size_t len = c < 0x80 ? 1 : c < 0x800 ? 2 : c < 0x10000 ? 3 : 4;
    static const uint8_t heads[] = {0, 0, 0xC0, 0xE0, 0xF0};
    for (size_t i = len - 1; i > 0; i--, c >>= 6)
        to[i] = (uint8_t)(0x80 | (c & 0x3F));
    to[0] = (uint8_t)(heads[len] | c);
    out->len += len;
    return true;
}

static enum token read_string(struct decoder *d)
{
    static const char from[] = "\"\\/bfnrt", to[] = "\"\\/\b\f\n\r\t";
    struct buf *out = NULL; /* The buffer is set up at the first escape. */
    const char *begin = ++d->at;
    for (;;) {
        d->at += strcspn(d->at, "\"\\");
        if (*d->at == 0) return fail(d, d->at, "unexpected end of string");
        if (*d->at == '"' && out == NULL) break;
        if (out == NULL) out = script__text(d->l);
        size_t len = (size_t)(d->at - begin);
        memcpy(script__room(d->l, out, len + 1), begin, len);
        out->len += len;
        if (*d->at == '"') break;
        const char *escape = d->at, *known = strchr(from, escape[1]);
        if (escape[1] == 'u') {
            if (!unescape_unicode(d, out)) return fail(d, escape, "invalid unicode escape code");
        } else {
            if (escape[1] == 0 || known == NULL) return fail(d, escape, "invalid escape code");
            out->data[out->len++] = (uint8_t)to[known - from];
            d->at += 2;
        }
        begin = d->at;
    }
    if (out == NULL)
        lua_pushlstring(d->l, begin, (size_t)(d->at - begin));
    else
        lua_pushlstring(d->l, (const char *)out->data, out->len);
    d->at++;
    return STRING;
}

/* strtod() accepts more than JSON does: a plus sign, leading zeros, hexadecimal numbers, inf and
 * nan. */
static bool is_invalid_number(const char *p)
{
    if (*p == '+') return true;
    if (*p == '-') p++;
    if (*p == '0') return (p[1] | 32) == 'x' || (p[1] >= '0' && p[1] <= '9');
    if (*p >= '0' && *p <= '9') return false;
    return strncasecmp(p, "inf", 3) == 0 || strncasecmp(p, "nan", 3) == 0;
}

static enum token read_number(struct decoder *d)
{
    const char *p = d->at;
    int64_t whole = 0;
    while (*p >= '0' && *p <= '9' && p - d->at < 15)
        whole = whole * 10 + (*p++ - '0');
    double n = (double)whole;
    if (p == d->at || strchr(",]} \n", *p) == NULL) {
        char *end;
        n = strtod(d->at, &end);
        if (end == d->at) return fail(d, d->at, "invalid number");
        p = end;
    }
    d->at = p;
    lua_pushnumber(d->l, n);
    return NUMBER;
}

static enum token read_word(struct decoder *d)
{
    static const struct {
        const char *text;
        size_t len;
        enum token token;
    } words[] = {{"true", 4, BOOLEAN}, {"false", 5, BOOLEAN}, {"null", 4, NONE}};
    for (size_t i = 0; i < COUNT_OF(words); i++) {
        if (strncmp(d->at, words[i].text, words[i].len) != 0) continue;
        d->at += words[i].len;
        if (words[i].token == BOOLEAN)
            lua_pushboolean(d->l, i == 0);
        else
            lua_pushlightuserdata(d->l, NULL);
        return words[i].token;
    }
    if (d->config->decode_invalid && is_invalid_number(d->at)) return read_number(d);
    return fail(d, d->at, "invalid token");
}

/* Reads the next token. If it is a scalar, its value is pushed on the Lua stack. */
static enum token next_token(struct decoder *d)
{
    static const char marks[] = "{}[]", others[] = ":,";
    d->at += strspn(d->at, " \t\n\r");
    d->token_at = d->at;
    char c = *d->at;
    if (c == 0) return END;
    if (c == '"') return read_string(d);
    if (c == '-' || (c >= '0' && c <= '9')) {
        if (!d->config->decode_invalid && is_invalid_number(d->at))
            return fail(d, d->at, "invalid number");
        return read_number(d);
    }
    const char *mark = strchr(marks, c), *other = strchr(others, c);
    if (mark == NULL && other == NULL) return read_word(d);
    d->at++;
    return mark != NULL ? (enum token)(mark - marks) : (enum token)(COLON + (other - others));
}

static void expected(struct decoder *d, const char *what, enum token found)
{
    luaL_error(d->l, "Expected %s but found %s at character %d", what,
               found == WRONG ? d->wrong : token_names[found], (int)(d->token_at - d->text) + 1);
}

static void take_value(struct decoder *d, enum token token);

static void take_object(struct decoder *d)
{
    size_t count = 0;
    lua_newtable(d->l);
    enum token token = next_token(d);
    if (token == OBJECT_END) return;
    for (;;) {
        if (token != STRING) expected(d, "object key string", token);
        token = next_token(d);
        if (token != COLON) expected(d, "colon", token);
        take_value(d, next_token(d));
        script__add_pair(d->l, &count);
        token = next_token(d);
        if (token == OBJECT_END) return;
        if (token != COMMA) expected(d, "comma or object end", token);
        token = next_token(d);
    }
}

static void take_array(struct decoder *d)
{
    lua_newtable(d->l);
    if (d->config->marks_arrays) {
        lua_createtable(d->l, 0, 1);
        lua_pushboolean(d->l, true);
        lua_setfield(d->l, -2, ARRAY_MARK);
        lua_setmetatable(d->l, -2);
    }
    enum token token = next_token(d);
    for (lua_Integer i = 1; token != ARRAY_END; i++) {
        take_value(d, token);
        lua_rawseti(d->l, -2, i);
        token = next_token(d);
        if (token == ARRAY_END) return;
        if (token != COMMA) expected(d, "comma or array end", token);
        token = next_token(d);
        if (token == ARRAY_END) expected(d, "value", token);
    }
}

/* Pushes the value that begins with this token. */
static void take_value(struct decoder *d, enum token token)
{
    script__work(d->l, 32);
    if (token >= STRING && token <= NONE) return;
    if (token != OBJECT_BEGIN && token != ARRAY_BEGIN) expected(d, "value", token);
    if (++d->depth > d->config->decode_depth || d->depth > DEPTH_MAX || !lua_checkstack(d->l, 8))
        luaL_error(d->l, "Found too many nested data structures (%d) at character %d", d->depth,
                   (int)(d->at - d->text));
    if (token == OBJECT_BEGIN)
        take_object(d);
    else
        take_array(d);
    d->depth--;
}

static int decode(lua_State *l)
{
    luaL_argcheck(l, lua_gettop(l) == 1, 1, "expected 1 argument");
    size_t len;
    const char *text = luaL_checklstring(l, 1, &len);
    if (len >= 2 && (text[0] == 0 || text[1] == 0))
        return luaL_error(l, "JSON parser does not support UTF-16 or UTF-32");
    struct decoder d = {.l = l, .config = config_of(l), .text = text, .at = text};
    take_value(&d, next_token(&d));
    luaL_checkstack(l, 1, "");
    enum token token = next_token(&d);
    if (token != END) expected(&d, "the end", token);
    return 1;
}

/* ---- Settings. Each function applies the arguments that it is given, and returns the current
 * values. */

static void allow_arguments(lua_State *l, int max)
{
    luaL_argcheck(l, lua_gettop(l) <= max, max + 1, "found too many arguments");
    lua_settop(l, max);
}

static int integer_option(lua_State *l, int at, int *setting, int min, int max)
{
    if (!lua_isnil(l, at)) {
        lua_Integer n = luaL_checkinteger(l, at);
        if (n < min || n > max)
            luaL_argerror(l, 1, lua_pushfstring(l, "expected integer between %d and %d", min, max));
        *setting = (int)n;
    }
    lua_pushnumber(l, *setting);
    return 1;
}

/* Gets or sets an option with named choices. The first two choices may also be given as false and
 * true, and are returned as booleans. */
static int choice_option(lua_State *l, int at, int *setting, const char *const *names)
{
    if (lua_isboolean(l, at))
        *setting = lua_toboolean(l, at);
    else if (!lua_isnil(l, at))
        *setting = luaL_checkoption(l, at, NULL, names);
    if (*setting < 2)
        lua_pushboolean(l, *setting);
    else
        lua_pushstring(l, names[*setting]);
    return 1;
}

static const char *const off_on[] = {"off", "on", NULL};
static const char *const off_on_null[] = {"off", "on", "null", NULL};

static int encode_sparse_array(lua_State *l)
{
    struct json_config *c = config_of(l);
    allow_arguments(l, 3);
    choice_option(l, 1, &c->sparse_convert, off_on);
    integer_option(l, 2, &c->sparse_ratio, 0, INT32_MAX);
    integer_option(l, 3, &c->sparse_safe, 0, INT32_MAX);
    return 3;
}

static int encode_max_depth(lua_State *l)
{
    allow_arguments(l, 1);
    return integer_option(l, 1, &config_of(l)->encode_depth, 1, INT32_MAX);
}

static int decode_max_depth(lua_State *l)
{
    allow_arguments(l, 1);
    return integer_option(l, 1, &config_of(l)->decode_depth, 1, INT32_MAX);
}

static int encode_number_precision(lua_State *l)
{
    allow_arguments(l, 1);
    return integer_option(l, 1, &config_of(l)->precision, 1, 14);
}

static int encode_keep_buffer(lua_State *l)
{
    allow_arguments(l, 1);
    return choice_option(l, 1, &config_of(l)->keep_buffer, off_on);
}

static int encode_invalid_numbers(lua_State *l)
{
    allow_arguments(l, 1);
    return choice_option(l, 1, &config_of(l)->encode_invalid, off_on_null);
}

static int decode_invalid_numbers(lua_State *l)
{
    allow_arguments(l, 1);
    return choice_option(l, 1, &config_of(l)->decode_invalid, off_on);
}

static int decode_array_with_array_mt(lua_State *l)
{
    allow_arguments(l, 1);
    return choice_option(l, 1, &config_of(l)->marks_arrays, off_on);
}

/* ---- The cjson table. */

static int new_table(lua_State *l);

static const luaL_Reg functions[] = {{"encode", encode},
                                     {"decode", decode},
                                     {"encode_sparse_array", encode_sparse_array},
                                     {"encode_max_depth", encode_max_depth},
                                     {"decode_max_depth", decode_max_depth},
                                     {"encode_number_precision", encode_number_precision},
                                     {"encode_keep_buffer", encode_keep_buffer},
                                     {"encode_invalid_numbers", encode_invalid_numbers},
                                     {"decode_invalid_numbers", decode_invalid_numbers},
                                     {"decode_array_with_array_mt", decode_array_with_array_mt},
                                     {"new", new_table},
                                     {NULL, NULL}};

/* Replaces the settings on top of the stack with a cjson table that uses them. */
static void push_table(lua_State *l)
{
    luaL_newlibtable(l, functions);
    lua_insert(l, -2);
    luaL_setfuncs(l, functions, 1);
    lua_pushlightuserdata(l, NULL);
    lua_setfield(l, -2, "null");
    lua_pushliteral(l, "cjson");
    lua_setfield(l, -2, "_NAME");
    lua_pushliteral(l, "2.1.0");
    lua_setfield(l, -2, "_VERSION");
}

/* Implements cjson.new(), which returns a table with its own settings. */
static int new_table(lua_State *l)
{
    struct json_config *c = lua_newuserdatauv(l, sizeof *c, 0);
    *c = at_first;
    push_table(l);
    return 1;
}

void script__open_cjson(lua_State *l)
{
    lua_pushlightuserdata(l, &script__of(l)->json);
    push_table(l);
}
