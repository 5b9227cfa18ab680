/* This file has the base functions of Lua 5.1. Tables that scripts may only read are wrapped in
 * views (sandbox.c). */
#include <ctype.h>
#include <stdlib.h>

#include "shard/script/script_priv.h"

/* ---- Strings and numbers */

void script__push_text(lua_State *l, int at)
{
    switch (lua_type(l, at)) {
    case LUA_TNUMBER:
    case LUA_TSTRING:
        lua_pushvalue(l, at);
        lua_tostring(l, -1);
        break;
    case LUA_TBOOLEAN:
        lua_pushstring(l, lua_toboolean(l, at) ? "true" : "false");
        break;
    case LUA_TNIL:
        lua_pushliteral(l, "nil");
        break;
    default:
        lua_pushfstring(l, "%s: %p", luaL_typename(l, at), lua_topointer(l, at));
    }
}

static int to_string(lua_State *l)
{
    luaL_checkany(l, 1);
    if (!luaL_callmeta(l, 1, "__tostring")) script__push_text(l, 1);
    return 1;
}

static int to_number(lua_State *l)
{
    lua_Integer base = luaL_optinteger(l, 2, 10);
    if (base == 10) {
        luaL_checkany(l, 1);
        if (lua_isnumber(l, 1))
            lua_pushnumber(l, lua_tonumber(l, 1));
        else
            lua_pushnil(l);
        return 1;
    }
    const char *text = luaL_checkstring(l, 1);
    luaL_argcheck(l, 2 <= base && base <= 36, 2, "base out of range");
    char *end;
    unsigned long n = strtoul(text, &end, (int)base);
    bool some = end != text;
    while (isspace((uint8_t)*end))
        end++;
    if (some && *end == 0)
        lua_pushnumber(l, (lua_Number)n);
    else
        lua_pushnil(l);
    return 1;
}

/* ---- Errors */

/* Implements error(). As in Lua 5.1, a number is treated like a string and gets the source position
 * as a prefix. */
static int raise_error(lua_State *l)
{
    lua_Integer level = luaL_optinteger(l, 2, 1);
    lua_settop(l, 1);
    if (lua_isstring(l, 1) && level > 0) {
        luaL_where(l, (int)level);
        lua_pushvalue(l, 1);
        lua_concat(l, 2);
    }
    return lua_error(l);
}

/* Implements pcall(). An error table raised by redis.call is returned as its message string. */
static int protected_call(lua_State *l)
{
    luaL_checkany(l, 1);
    lua_pushboolean(l, true);
    lua_insert(l, 1);
    if (lua_pcall(l, lua_gettop(l) - 2, LUA_MULTRET, 0) == LUA_OK) return lua_gettop(l);
    lua_settop(l, 2);
    if (lua_istable(l, 2)) {
        lua_pushliteral(l, "err");
        lua_rawget(l, 2);
        lua_replace(l, lua_isstring(l, 3) ? 2 : 3);
    }
    lua_settop(l, 2);
    lua_pushboolean(l, false);
    lua_replace(l, 1);
    return 2;
}

/* Implements xpcall(). The handler runs after the stack is unwound. Lua would run it on top of the
 * function that has failed, so that the deep recursions of cjson or patterns could add up. */
static int handled_call(lua_State *l)
{
    enum { HANDLER_CALLS_MAX = 200 }; /* A handler also gets its own errors. */
    luaL_checktype(l, 2, LUA_TFUNCTION);
    lua_pushboolean(l, true);
    lua_pushvalue(l, 1);
    lua_rotate(l, 3, 2);
    int rc = lua_pcall(l, lua_gettop(l) - 4, LUA_MULTRET, 0);
    if (rc == LUA_OK) return lua_gettop(l) - 2;
    for (int i = 0; rc == LUA_ERRRUN && i < HANDLER_CALLS_MAX; i++) {
        script__look_at_clock(l);
        lua_pushvalue(l, 2);
        lua_insert(l, -2);
        rc = lua_pcall(l, 1, 1, 0);
    }
    if (rc == LUA_ERRRUN) lua_pushliteral(l, "error in error handling");
    lua_pushboolean(l, false);
    lua_insert(l, -2);
    return 2;
}

/* ---- Tables */

static int next_pair(lua_State *l)
{
    luaL_checktype(l, 1, LUA_TTABLE);
    lua_settop(l, 2);
    script__real_table(l, 1);
    if (lua_type(l, 2) == LUA_TNUMBER) script__normalize_key(l, 2);
    if (!lua_next(l, 1)) return lua_pushnil(l), 1;
    /* Convert an integer key to a float. Iteration is the only place where a script could get a Lua
     * 5.4 integer from a table. */
    if (lua_isinteger(l, -2)) {
        lua_pushnumber(l, lua_tonumber(l, -2));
        lua_replace(l, -3);
    }
    return 2;
}

static int all_pairs(lua_State *l)
{
    luaL_checktype(l, 1, LUA_TTABLE);
    lua_settop(l, 1);
    lua_pushcfunction(l, next_pair);
    lua_insert(l, 1);
    lua_pushnil(l);
    return 3;
}

static int next_item(lua_State *l)
{
    lua_Integer i = luaL_checkinteger(l, 2) + 1;
    luaL_checktype(l, 1, LUA_TTABLE);
    lua_pushnumber(l, (lua_Number)i);
    return lua_rawgeti(l, 1, i) == LUA_TNIL ? 0 : 2;
}

static int all_items(lua_State *l)
{
    luaL_checktype(l, 1, LUA_TTABLE);
    lua_settop(l, 1);
    lua_pushcfunction(l, next_item);
    lua_insert(l, 1);
    lua_pushnumber(l, 0);
    return 3;
}

static int raw_set(lua_State *l)
{
    luaL_checktype(l, 1, LUA_TTABLE);
    luaL_checkany(l, 2);
    luaL_checkany(l, 3);
    script__check_writable(l, 1);
    lua_settop(l, 3);
    lua_rawset(l, 1);
    return 1;
}

static int raw_get(lua_State *l)
{
    luaL_checktype(l, 1, LUA_TTABLE);
    luaL_checkany(l, 2);
    lua_settop(l, 2);
    script__real_table(l, 1);
    lua_rawget(l, 1);
    return 1;
}

static int unpack(lua_State *l)
{
    luaL_checktype(l, 1, LUA_TTABLE);
    lua_Integer i = luaL_optinteger(l, 2, 1);
    lua_Integer e = lua_isnoneornil(l, 3) ? (lua_Integer)lua_rawlen(l, 1) : luaL_checkinteger(l, 3);
    if (i > e) return 0;
    uint64_t n = (uint64_t)e - (uint64_t)i;
    if (n >= INT32_MAX || !lua_checkstack(l, (int)n + 1))
        return luaL_error(l, "too many results to unpack");
    for (uint64_t k = 0; k <= n; k++)
        lua_rawgeti(l, 1, i + (lua_Integer)k);
    return (int)n + 1;
}

/* Implements setmetatable(). Tables have no finalizers in Lua 5.1, and here a finalizer would run
 * inside some other script. So __gc is removed from the metatable while Lua looks for it, and then
 * put back. */
static int set_metatable(lua_State *l)
{
    int type = lua_type(l, 2);
    luaL_checktype(l, 1, LUA_TTABLE);
    luaL_argcheck(l, type == LUA_TNIL || type == LUA_TTABLE, 2, "nil or table expected");
    script__check_writable(l, 1);
    if (luaL_getmetafield(l, 1, "__metatable") != LUA_TNIL)
        return luaL_error(l, "cannot change a protected metatable");
    lua_settop(l, 2);
    bool has_gc = false;
    if (type == LUA_TTABLE) {
        lua_pushliteral(l, "__gc");
        has_gc = lua_rawget(l, 2) != LUA_TNIL; /* The value of __gc stays at stack index 3. */
    }
    if (has_gc) {
        lua_pushliteral(l, "__gc");
        lua_pushnil(l);
        lua_rawset(l, 2);
    }
    lua_pushvalue(l, 2);
    lua_setmetatable(l, 1);
    if (has_gc) {
        lua_pushliteral(l, "__gc");
        lua_pushvalue(l, 3);
        lua_rawset(l, 2);
    }
    lua_settop(l, 1);
    return 1;
}

/* ---- Loading code. */

static int load_text(lua_State *l, struct bytes text, const char *name)
{
    if (script__load(l, text, name) == LUA_OK) return 1;
    lua_pushnil(l);
    lua_insert(l, -2);
    return 2;
}

static int load_string(lua_State *l)
{
    size_t len;
    const char *text = luaL_checklstring(l, 1, &len);
    return load_text(l, bytes_view(text, len), luaL_optstring(l, 2, text));
}

/* Implements load(), which compiles the pieces of source that a reader function returns. */
static int load_pieces(lua_State *l)
{
    luaL_checktype(l, 1, LUA_TFUNCTION);
    const char *name = luaL_optstring(l, 2, "=(load)");
    lua_settop(l, 2);
    luaL_Buffer b;
    luaL_buffinit(l, &b);
    for (;;) {
        lua_pushvalue(l, 1);
        lua_call(l, 0, 1);
        size_t len = 0;
        if (!lua_isnil(l, -1) && !lua_isstring(l, -1)) {
            lua_pushnil(l);
            lua_pushliteral(l, "reader function must return a string");
            return 2;
        }
        if (!lua_isnil(l, -1)) lua_tolstring(l, -1, &len);
        if (len == 0) break;
        luaL_addvalue(&b);
    }
    lua_pop(l, 1);
    luaL_pushresult(&b);
    size_t len;
    const char *text = lua_tolstring(l, -1, &len);
    return load_text(l, bytes_view(text, len), name);
}

/* ---- Garbage collection. A script may query memory use, but does not control when collection
 * runs. */

static int count_memory(lua_State *l)
{
    lua_pushnumber(l, (lua_Number)script__of(l)->bytes / 1024);
    return 1;
}

static int collect(lua_State *l)
{
    static const char *const options[] = {"collect", "count",    "step",       "stop",
                                          "restart", "setpause", "setstepmul", NULL};
    switch (luaL_checkoption(l, 1, "collect", options)) {
    case 0:
        lua_gc(l, LUA_GCCOLLECT);
        lua_pushnumber(l, 0);
        return 1;
    case 1:
        lua_pushnumber(l, (lua_Number)script__of(l)->bytes / 1024);
        return 1;
    case 2:
        lua_pushboolean(l, true);
        return 1;
    default:
        lua_pushnumber(l, 0);
        return 1;
    }
}

/* ---- Coroutines */

static int running(lua_State *l)
{
    return lua_pushthread(l) ? 0 : 1; /* In Lua 5.1 the main thread is not a coroutine. */
}

static const luaL_Reg functions[] = {{"tostring", to_string},
                                     {"tonumber", to_number},
                                     {"error", raise_error},
                                     {"pcall", protected_call},
                                     {"xpcall", handled_call},
                                     {"next", next_pair},
                                     {"pairs", all_pairs},
                                     {"ipairs", all_items},
                                     {"rawset", raw_set},
                                     {"rawget", raw_get},
                                     {"unpack", unpack},
                                     {"setmetatable", set_metatable},
                                     {"loadstring", load_string},
                                     {"load", load_pieces},
                                     {"gcinfo", count_memory},
                                     {"collectgarbage", collect},
                                     {NULL, NULL}};
static const char *const removed[] = {"dofile", "loadfile", "print", "warn", "rawlen"};

void script__open_base(lua_State *l)
{
    luaL_requiref(l, LUA_GNAME, luaopen_base, 1);
    luaL_setfuncs(l, functions, 0);
    for (size_t i = 0; i < COUNT_OF(removed); i++) {
        lua_pushnil(l);
        lua_setfield(l, -2, removed[i]);
    }
    lua_pushliteral(l, "Lua 5.1");
    lua_setfield(l, -2, "_VERSION");
    lua_pop(l, 1);
}

void script__open_coroutine(lua_State *l)
{
    static const char *const newer[] = {"close", "isyieldable"};
    luaL_requiref(l, LUA_COLIBNAME, luaopen_coroutine, 0);
    for (size_t i = 0; i < COUNT_OF(newer); i++) {
        lua_pushnil(l);
        lua_setfield(l, -2, newer[i]);
    }
    lua_pushcfunction(l, running);
    lua_setfield(l, -2, "running");
}
