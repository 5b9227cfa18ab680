/* The table `table` of Lua 5.1. Its functions use raw access and ignore __index and __len, so a
 * script cannot make their loops longer than its tables. sort() compares and swaps in the same
 * order as 5.1, so equal elements end up in the same places. */
#include <math.h>

#include "shard/script/script_priv.h"

#define ORDERED_MAX 2048u /* Tables with up to this many keys are iterated in Lua 5.1's order. */

static lua_Integer length(lua_State *l)
{
    luaL_checktype(l, 1, LUA_TTABLE);
    return (lua_Integer)lua_rawlen(l, 1);
}

/* ---- insert, remove, concat */

static int insert(lua_State *l)
{
    lua_Integer end = length(l) + 1, at = end;
    script__check_writable(l, 1);
    switch (lua_gettop(l)) {
    case 2:
        break;
    case 3:
        at = luaL_checkinteger(l, 2);
        if (at > end) end = at;
        for (lua_Integer i = end; i > at; i--) {
            script__work(l, 16);
            lua_rawgeti(l, 1, i - 1);
            lua_rawseti(l, 1, i);
        }
        break;
    default:
        return luaL_error(l, "wrong number of arguments to 'insert'");
    }
    lua_rawseti(l, 1, at);
    return 0;
}

static int take_out(lua_State *l)
{
    lua_Integer end = length(l), at = luaL_optinteger(l, 2, end);
    script__check_writable(l, 1);
    if (at < 1 || at > end) return 0;
    lua_rawgeti(l, 1, at);
    for (; at < end; at++) {
        script__work(l, 16);
        lua_rawgeti(l, 1, at + 1);
        lua_rawseti(l, 1, at);
    }
    lua_pushnil(l);
    lua_rawseti(l, 1, end);
    return 1;
}

static int concat(lua_State *l)
{
    size_t between_len;
    const char *between = luaL_optlstring(l, 2, "", &between_len);
    luaL_checktype(l, 1, LUA_TTABLE);
    lua_Integer i = luaL_optinteger(l, 3, 1);
    lua_Integer last = lua_isnoneornil(l, 4) ? length(l) : luaL_checkinteger(l, 4);
    luaL_Buffer b;
    luaL_buffinit(l, &b);
    for (; i <= last; i++) {
        lua_rawgeti(l, 1, i);
        if (!lua_isstring(l, -1))
            return luaL_error(l, "invalid value (%s) at index %d in table for 'concat'",
                              luaL_typename(l, -1), (int)i);
        luaL_addvalue(&b);
        script__work(l, 16);
        /* Test before incrementing, because `last` may be the largest integer. */
        if (i == last) break;
        luaL_addlstring(&b, between, between_len);
    }
    luaL_pushresult(&b);
    return 1;
}

/* ---- sort */

static void put(lua_State *l, lua_Integer i, lua_Integer j)
{
    lua_rawseti(l, 1, i);
    lua_rawseti(l, 1, j);
}

static bool is_less(lua_State *l, int a, int b)
{
    script__work(l, 32 + (lua_type(l, a) == LUA_TSTRING ? lua_rawlen(l, a) / 16 : 0));
    if (lua_isnil(l, 2)) return lua_compare(l, a, b, LUA_OPLT);
    lua_pushvalue(l, 2);
    lua_pushvalue(l, a - 1);
    lua_pushvalue(l, b - 2);
    lua_call(l, 2, 1);
    bool less = lua_toboolean(l, -1);
    lua_pop(l, 1);
    return less;
}

/* Sorts the first, middle and last elements of the range, to choose the pivot. */
static void order_three(lua_State *l, lua_Integer low, lua_Integer high)
{
    lua_rawgeti(l, 1, low);
    lua_rawgeti(l, 1, high);
    if (is_less(l, -1, -2))
        put(l, low, high);
    else
        lua_pop(l, 2);
    if (high - low == 1) return;
    lua_Integer middle = (low + high) / 2;
    lua_rawgeti(l, 1, middle);
    lua_rawgeti(l, 1, low);
    if (is_less(l, -2, -1)) {
        put(l, middle, low);
        return;
    }
    lua_pop(l, 1);
    lua_rawgeti(l, 1, high);
    if (is_less(l, -1, -2))
        put(l, middle, high);
    else
        lua_pop(l, 2);
}

/* Partitions the range around the pivot, and returns the pivot's final index. */
static lua_Integer part(lua_State *l, lua_Integer low, lua_Integer high)
{
    lua_Integer i = low, j = high - 1;
    lua_rawgeti(l, 1, (low + high) / 2);
    lua_pushvalue(l, -1);
    lua_rawgeti(l, 1, high - 1);
    put(l, (low + high) / 2, high - 1);
    for (;;) {
        while (lua_rawgeti(l, 1, ++i), is_less(l, -1, -2)) {
            if (i > high) luaL_error(l, "invalid order function for sorting");
            lua_pop(l, 1);
        }
        while (lua_rawgeti(l, 1, --j), is_less(l, -3, -1)) {
            if (j < low) luaL_error(l, "invalid order function for sorting");
            lua_pop(l, 1);
        }
        if (j < i) break;
        put(l, i, j);
    }
    lua_pop(l, 3);
    lua_rawgeti(l, 1, high - 1);
    lua_rawgeti(l, 1, i);
    put(l, high - 1, i);
    return i;
}

static void sort_range(lua_State *l, lua_Integer low, lua_Integer high)
{
    while (low < high) {
        order_three(l, low, high);
        if (high - low <= 2) return;
        lua_Integer at = part(l, low, high);
        if (at - low < high - at) { /* Recursing on the smaller half keeps the depth low. */
            sort_range(l, low, at - 1);
            low = at + 1;
        } else {
            sort_range(l, at + 1, high);
            high = at - 1;
        }
    }
}

static int sort(lua_State *l)
{
    lua_Integer n = length(l);
    luaL_checkstack(l, 40, "");
    if (!lua_isnoneornil(l, 2)) luaL_checktype(l, 2, LUA_TFUNCTION);
    script__check_writable(l, 1);
    lua_settop(l, 2);
    sort_range(l, 1, n);
    return 0;
}

/* ---- Lua 5.1 functions that 5.4 lacks. */

static int getn(lua_State *l)
{
    lua_pushnumber(l, (lua_Number)length(l));
    return 1;
}

static int setn(lua_State *l)
{
    luaL_checktype(l, 1, LUA_TTABLE);
    return luaL_error(l, "'setn' is obsolete");
}

static int maxn(lua_State *l)
{
    lua_Number max = 0;
    luaL_checktype(l, 1, LUA_TTABLE);
    for (lua_pushnil(l); lua_next(l, 1); lua_pop(l, 1))
        if (lua_type(l, -2) == LUA_TNUMBER) max = fmax(max, lua_tonumber(l, -2));
    lua_pushnumber(l, max);
    return 1;
}

/* Calls the function at index 2 with the pair on top of the stack. Returns true if it returned a
 * value, which is then on top. */
static bool call_with_pair(lua_State *l)
{
    lua_pushvalue(l, 2);
    lua_pushvalue(l, -3);
    lua_pushvalue(l, -3);
    lua_call(l, 2, 1);
    if (!lua_isnil(l, -1)) return true;
    lua_pop(l, 2);
    return false;
}

static int foreach(lua_State *l)
{
    luaL_checktype(l, 1, LUA_TTABLE);
    luaL_checktype(l, 2, LUA_TFUNCTION);
    lua_pushnil(l);
    while (lua_next(l, 1))
        if (call_with_pair(l)) return 1;
    return 0;
}

static int foreachi(lua_State *l)
{
    lua_Integer n = length(l);
    luaL_checktype(l, 2, LUA_TFUNCTION);
    for (lua_Integer i = 1; i <= n; i++) {
        lua_pushnumber(l, (lua_Number)i);
        lua_rawgeti(l, 1, i);
        if (call_with_pair(l)) return 1;
        lua_pop(l, 1);
    }
    return 0;
}

/* ---- Lua 5.1's iteration order for pairs() */

/* Replaces the table with one of twice the capacity, filled in Lua 5.1's order. Both versions hash
 * alike, but when a table grows, 5.1 reinserts its pairs from last to first, and 5.4 from first to
 * last. */
static void grow_as_51(lua_State *l, int table, size_t count)
{
    luaL_checkstack(l, (int)count + 4, "too many keys");
    lua_createtable(l, 0, (int)count * 2);
    int larger = lua_gettop(l);
    lua_pushnil(l);
    while (lua_next(l, table)) {
        lua_pop(l, 1);
        /* One copy of the key is stored, and the other continues the iteration. */
        lua_pushvalue(l, -1);
    }
    while (lua_gettop(l) > larger) {
        lua_pushvalue(l, -1);
        lua_rawget(l, table);
        lua_rawset(l, larger);
    }
    lua_replace(l, table);
}

void script__add_pair(lua_State *l, size_t *count)
{
    int table = lua_gettop(l) - 2;
    lua_pushvalue(l, -2);
    bool is_new = lua_type(l, -1) == LUA_TNIL || lua_rawget(l, table) == LUA_TNIL;
    lua_pop(l, 1);
    /* A non-string key may go into the table's array part, so stop imitating Lua 5.1's order. */
    if (lua_type(l, -2) != LUA_TSTRING) *count = ORDERED_MAX;
    if (is_new && *count < ORDERED_MAX) {
        if (*count >= 2 && (*count & (*count - 1)) == 0) grow_as_51(l, table, *count);
        ++*count;
    }
    lua_rawset(l, table);
}

static const luaL_Reg functions[] = {
    {"insert", insert},     {"remove", take_out}, {"concat", concat}, {"sort", sort},
    {"getn", getn},         {"setn", setn},       {"maxn", maxn},     {"foreach", foreach},
    {"foreachi", foreachi}, {NULL, NULL}};

void script__open_table(lua_State *l)
{
    luaL_newlib(l, functions);
}
