/* The table `string` of Lua 5.1. The pattern-matching functions are in pattern.c. */
#include <ctype.h>
#include <stdio.h>

#include "shard/script/script_priv.h"

#define FLAGS "-+ #0"
#define ITEM_MAX 512 /* This holds any formatted number, even the largest with "%99.99f". */

/* ---- string.format */

/* The format strings come from the script. That is safe because read_item() accepts only
 * conversions that match the argument types below. */
#pragma GCC diagnostic ignored "-Wformat-nonliteral"

struct item { /* An item is one conversion, from its '%' to its letter. */
    char text[24];
    char letter;
};

static const char *read_item(lua_State *l, const char *at, struct item *out)
{
    const char *end = at + strspn(at, FLAGS);
    if (end - at >= (ptrdiff_t)sizeof FLAGS) luaL_error(l, "invalid format (repeated flags)");
    for (int i = 0; i < 2 && isdigit((uint8_t)*end); i++)
        end++;
    if (*end == '.') {
        end++;
        for (int i = 0; i < 2 && isdigit((uint8_t)*end); i++)
            end++;
    }
    if (isdigit((uint8_t)*end)) luaL_error(l, "invalid format (width or precision too long)");
    int len = (int)(end - at);
    out->letter = *end;
    bool whole = *end != 0 && strchr("diouxX", *end) != NULL;
    snprintf(out->text, sizeof out->text, "%%%.*s%s%c", len, at, whole ? "ll" : "", *end);
    return *end == 0 ? end : end + 1;
}

static void add_quoted(lua_State *l, luaL_Buffer *b, int at)
{
    size_t len;
    const char *text = luaL_checklstring(l, at, &len);
    luaL_addchar(b, '"');
    for (size_t i = 0; i < len; i++) {
        if (text[i] == '"' || text[i] == '\\' || text[i] == '\n') luaL_addchar(b, '\\');
        if (text[i] == '\r')
            luaL_addstring(b, "\\r");
        else if (text[i] == 0)
            luaL_addstring(b, "\\000");
        else
            luaL_addchar(b, text[i]);
    }
    luaL_addchar(b, '"');
}

/* Formats a %s item. A short string ends at its first NUL, as in C. */
static void add_string(lua_State *l, luaL_Buffer *b, int at, const struct item *item)
{
    size_t len;
    const char *text = luaL_checklstring(l, at, &len);
    if (len >= 100 && strchr(item->text, '.') == NULL) {
        lua_pushvalue(l, at);
        luaL_addvalue(b);
        return;
    }
    char out[ITEM_MAX];
    luaL_addlstring(b, out, (size_t)snprintf(out, sizeof out, item->text, text));
}

static void add_item(lua_State *l, luaL_Buffer *b, int at, const struct item *item)
{
    char out[ITEM_MAX];
    int len = 0;
    switch (item->letter) {
    case 'c':
        len = snprintf(out, sizeof out, item->text, (int)(uint8_t)luaL_checkinteger(l, at));
        if (strlen(out) < (size_t)len) len = (int)strlen(out);
        break;
    case 'd':
    case 'i':
        len = snprintf(out, sizeof out, item->text,
                       (long long)script__to_i64(luaL_checknumber(l, at)));
        break;
    case 'o':
    case 'u':
    case 'x':
    case 'X':
        len = snprintf(out, sizeof out, item->text,
                       (unsigned long long)script__to_u64(luaL_checknumber(l, at)));
        break;
    case 'e':
    case 'E':
    case 'f':
    case 'g':
    case 'G':
        len = snprintf(out, sizeof out, item->text, luaL_checknumber(l, at));
        break;
    case 'q':
        add_quoted(l, b, at);
        return;
    case 's':
        add_string(l, b, at, item);
        return;
    default:
        luaL_error(l, "invalid option '%%%c' to 'format'", item->letter);
    }
    luaL_addlstring(b, out, (size_t)len);
}

static int format(lua_State *l)
{
    size_t len;
    const char *at = luaL_checklstring(l, 1, &len), *end = at + len;
    int given = lua_gettop(l);
    luaL_Buffer b;
    luaL_buffinit(l, &b);
    for (int arg = 1; at < end;) {
        if (*at != '%') {
            luaL_addchar(&b, *at++);
        } else if (*++at == '%') {
            luaL_addchar(&b, *at++);
        } else {
            if (++arg > given) luaL_argerror(l, arg, "no value");
            struct item item;
            at = read_item(l, at, &item);
            add_item(l, &b, arg, &item);
        }
    }
    luaL_pushresult(&b);
    return 1;
}

/* ---- The other string functions. */

static int rep(lua_State *l)
{
    size_t len;
    const char *text = luaL_checklstring(l, 1, &len);
    lua_Integer n = luaL_checkinteger(l, 2);
    if (n <= 0 || len == 0) {
        lua_pushliteral(l, "");
        return 1;
    }
    if ((size_t)n > script__bytes_max / len) return luaL_error(l, "resulting string too large");
    luaL_Buffer b;
    char *to = luaL_buffinitsize(l, &b, (size_t)n * len);
    if (len == 1)
        memset(to, text[0], (size_t)n);
    else
        for (size_t i = 0; i < (size_t)n; i++)
            memcpy(to + i * len, text, len);
    luaL_pushresultsize(&b, (size_t)n * len);
    return 1;
}

static int add_piece(lua_State *l, const void *piece, size_t bytes, void *to)
{
    (void)l;
    luaL_addlstring(to, piece, bytes);
    return 0;
}

/* Implements string.dump. Its result cannot be loaded, because loadstring accepts only source
 * text. */
static int dump(lua_State *l)
{
    luaL_Buffer b;
    luaL_checktype(l, 1, LUA_TFUNCTION);
    lua_settop(l, 1);
    luaL_buffinit(l, &b);
    lua_pushvalue(l, 1);
    if (lua_dump(l, add_piece, &b, true) != 0)
        return luaL_error(l, "unable to dump given function");
    luaL_pushresult(&b);
    return 1;
}

/* Builds the Lua 5.1 table `arg` of a vararg function. source51.c inserts the calls. */
static int pack_arguments(lua_State *l)
{
    int n = lua_gettop(l);
    lua_createtable(l, n, 1);
    lua_insert(l, 1);
    for (int i = n; i > 0; i--)
        lua_rawseti(l, 1, i);
    lua_pushnumber(l, n);
    lua_setfield(l, 1, "n");
    return 1;
}

static const luaL_Reg functions[] = {{"find", script__find},
                                     {"match", script__match},
                                     {"gmatch", script__gmatch},
                                     {"gfind", script__gmatch},
                                     {"gsub", script__gsub},
                                     {"format", format},
                                     {"rep", rep},
                                     {"dump", dump},
                                     {NULL, NULL}};
static const char *const kept[] = {"byte", "char", "len", "lower", "reverse", "sub", "upper"};

void script__open_string(lua_State *l)
{
    luaL_requiref(l, LUA_STRLIBNAME, luaopen_string, 0);
    luaL_newlib(l, functions);
    for (size_t i = 0; i < COUNT_OF(kept); i++) {
        lua_getfield(l, -2, kept[i]);
        lua_setfield(l, -2, kept[i]);
    }
    /* String methods come from a separate table. No script can reach that table or the strings'
     * metatable. */
    lua_pushliteral(l, "");
    lua_getmetatable(l, -1);
    lua_newtable(l);
    lua_pushnil(l);
    while (lua_next(l, -5)) {
        lua_pushvalue(l, -2);
        lua_insert(l, -2);
        lua_rawset(l, -4);
    }
    lua_pushcfunction(l, pack_arguments);
    lua_setfield(l, -2, "...");
    lua_setfield(l, -2, "__index");
    lua_pushboolean(l, false);
    lua_setfield(l, -2, "__metatable");
    lua_pop(l, 2);
    lua_remove(l, -2);
}
