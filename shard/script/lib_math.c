/* The table `math` of Lua 5.1, with the same random numbers as in Redis. */
#include <math.h>

#include "shard/script/script_priv.h"

#define ONE(name, f)                                                                               \
    static int name(lua_State *l)                                                                  \
    {                                                                                              \
        lua_pushnumber(l, f(luaL_checknumber(l, 1)));                                              \
        return 1;                                                                                  \
    }
ONE(math_log, log)
ONE(math_log10, log10)
ONE(math_cosh, cosh)
ONE(math_sinh, sinh)
ONE(math_tanh, tanh)
ONE(math_floor, floor)
ONE(math_ceil, ceil)
ONE(math_abs, fabs)
ONE(math_atan, atan)
#define TWO(name, f)                                                                               \
    static int name(lua_State *l)                                                                  \
    {                                                                                              \
        lua_pushnumber(l, f(luaL_checknumber(l, 1), luaL_checknumber(l, 2)));                      \
        return 1;                                                                                  \
    }
TWO(math_pow, pow)
TWO(math_atan2, atan2)
TWO(math_fmod, fmod)

/* `sign` is 1 for the maximum and -1 for the minimum. */
static int extreme(lua_State *l, double sign)
{
    double found = luaL_checknumber(l, 1);
    for (int i = 2; i <= lua_gettop(l); i++) {
        double n = luaL_checknumber(l, i);
        if (n * sign > found * sign) found = n;
    }
    lua_pushnumber(l, found);
    return 1;
}

static int math_max(lua_State *l)
{
    return extreme(l, 1);
}

static int math_min(lua_State *l)
{
    return extreme(l, -1);
}

static int math_ldexp(lua_State *l)
{
    lua_Integer e = luaL_checkinteger(l, 2);
    int bounded = e > 100000 ? 100000 : e < -100000 ? -100000 : (int)e;
    lua_pushnumber(l, ldexp(luaL_checknumber(l, 1), bounded));
    return 1;
}

static int math_frexp(lua_State *l)
{
    int e;
    lua_pushnumber(l, frexp(luaL_checknumber(l, 1), &e));
    lua_pushnumber(l, e);
    return 2;
}

/* ---- Random numbers, from the 48-bit generator of drand48() */

void script__seed_random(struct script *s, int32_t seed)
{
    s->random = (uint64_t)(uint32_t)seed << 16 | 0x330E;
}

static int32_t draw(struct script *s)
{
    s->random = (s->random * 0x5DEECE66Du + 0xB) & 0xFFFFFFFFFFFFu;
    return (int32_t)(s->random >> 17);
}

static int math_random(lua_State *l)
{
    double r = (double)(draw(script__of(l)) % INT32_MAX) / INT32_MAX;
    lua_Integer low = 1, high;
    switch (lua_gettop(l)) {
    case 0:
        lua_pushnumber(l, r);
        return 1;
    case 1:
        high = luaL_checkinteger(l, 1);
        luaL_argcheck(l, 1 <= high, 1, "interval is empty");
        break;
    case 2:
        low = luaL_checkinteger(l, 1);
        high = luaL_checkinteger(l, 2);
        luaL_argcheck(l, low <= high, 2, "interval is empty");
        break;
    default:
        return luaL_error(l, "wrong number of arguments");
    }
    lua_pushnumber(l, floor(r * ((double)high - (double)low + 1)) + (double)low);
    return 1;
}

static int math_randomseed(lua_State *l)
{
    script__seed_random(script__of(l), (int32_t)luaL_checkinteger(l, 1));
    return 0;
}

static const luaL_Reg functions[] = {{"log", math_log},
                                     {"log10", math_log10},
                                     {"cosh", math_cosh},
                                     {"sinh", math_sinh},
                                     {"tanh", math_tanh},
                                     {"floor", math_floor},
                                     {"ceil", math_ceil},
                                     {"abs", math_abs},
                                     {"atan", math_atan},
                                     {"max", math_max},
                                     {"min", math_min},
                                     {"pow", math_pow},
                                     {"atan2", math_atan2},
                                     {"fmod", math_fmod},
                                     {"mod", math_fmod},
                                     {"ldexp", math_ldexp},
                                     {"frexp", math_frexp},
                                     {"random", math_random},
                                     {"randomseed", math_randomseed},
                                     {NULL, NULL}};
static const char *const newer[] = {"type", "tointeger", "ult", "maxinteger", "mininteger"};

void script__open_math(lua_State *l)
{
    luaL_requiref(l, LUA_MATHLIBNAME, luaopen_math, 0);
    luaL_setfuncs(l, functions, 0);
    for (size_t i = 0; i < COUNT_OF(newer); i++) {
        lua_pushnil(l);
        lua_setfield(l, -2, newer[i]);
    }
}
