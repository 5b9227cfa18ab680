/* The table `bit`: operations on 32 bits. A number is taken modulo 2^32, rounded to the nearest; results are signed. */
#include "shard/script/script_priv.h"

static uint32_t bits(lua_State *l, int at)
{
    /* Adding this constant leaves no fraction, so the lowest 32 bits of the sum are those of the
     * number, whatever its sign. */
    double n = luaL_checknumber(l, at) + 6755399441055744.0; /* The constant is 2^52 + 2^51. */
    uint64_t all;
    memcpy(&all, &n, sizeof all);
    return (uint32_t)all;
}

static int push(lua_State *l, uint32_t n)
{
    lua_pushnumber(l, (int32_t)n);
    return 1;
}

static int tobit(lua_State *l)
{
    return push(l, bits(l, 1));
}

static int bnot(lua_State *l)
{
    return push(l, ~bits(l, 1));
}

static int bswap(lua_State *l)
{
    return push(l, __builtin_bswap32(bits(l, 1)));
}

#define OVER_ALL(name, op)                                                                         \
    static int name(lua_State *l)                                                                  \
    {                                                                                              \
        uint32_t n = bits(l, 1);                                                                   \
        for (int i = lua_gettop(l); i > 1; i--)                                                    \
            n op bits(l, i);                                                                       \
        return push(l, n);                                                                         \
    }
OVER_ALL(band, &=)
OVER_ALL(bor, |=)
OVER_ALL(bxor, ^=)

/* Defines a shift or rotate function. The shift count is taken modulo 32. */
#define SHIFT(name, result)                                                                        \
    static int name(lua_State *l)                                                                  \
    {                                                                                              \
        uint32_t n = bits(l, 1), by = bits(l, 2) & 31;                                             \
        return push(l, result);                                                                    \
    }
SHIFT(lshift, n << by)
SHIFT(rshift, n >> by)
SHIFT(arshift, (uint32_t)((int32_t)n >> by))
SHIFT(rol, n << by | n >> (-by & 31))
SHIFT(ror, n >> by | n << (-by & 31))

/* Implements bit.tohex(x, n), which gives up to 8 hex digits, in upper case if n is negative. */
static int tohex(lua_State *l)
{
    uint32_t n = bits(l, 1);
    int32_t digits = lua_isnone(l, 2) ? 8 : (int32_t)bits(l, 2);
    const char *from = digits < 0 ? "0123456789ABCDEF" : "0123456789abcdef";
    if (digits < 0) digits = digits < -8 ? 8 : -digits;
    if (digits > 8) digits = 8;
    char text[8];
    for (int32_t i = digits; i > 0; n >>= 4)
        text[--i] = from[n & 15];
    lua_pushlstring(l, text, (size_t)digits);
    return 1;
}

static const luaL_Reg functions[] = {
    {"tobit", tobit},   {"bnot", bnot},       {"band", band}, {"bor", bor}, {"bxor", bxor},
    {"lshift", lshift}, {"rshift", rshift},   {"rol", rol},   {"ror", ror}, {"bswap", bswap},
    {"tohex", tohex},   {"arshift", arshift}, {NULL, NULL}};

void script__open_bit(lua_State *l)
{
    luaL_newlib(l, functions);
}
