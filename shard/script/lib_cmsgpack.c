/* The table `cmsgpack`: MessagePack without its binary and extension types, as in Redis. Numbers
 * without a fraction are packed as integers, and tables with the keys 1 to n as arrays. */
#include "shard/script/script_priv.h"

#define PACK_DEPTH_MAX 16 /* Deeper tables are packed as nil. */
#define UNPACK_DEPTH_MAX 2000u

/* ---- Packing */

struct packer {
    lua_State *l;
    struct buf *out;
};

/* Writes a type byte, then n as a big-endian integer of `bytes` bytes. */
static void put(struct packer *p, uint8_t type, uint64_t n, size_t bytes)
{
    uint8_t *to = script__room(p->l, p->out, bytes + 1);
    *to = type;
    for (size_t i = bytes; i > 0; i--, n >>= 8)
        to[i] = (uint8_t)n;
    p->out->len += bytes + 1;
}

/* Returns 0 to 3 for the smallest of 1, 2, 4 or 8 bytes that holds n. MessagePack numbers the sizes
 * of a type consecutively. */
static uint8_t size_class(uint64_t n)
{
    return n <= UINT8_MAX ? 0 : n <= UINT16_MAX ? 1 : n <= UINT32_MAX ? 2 : 3;
}

static void put_int(struct packer *p, int64_t n)
{
    if (n >= -32 && n <= 127) {
        put(p, (uint8_t)n, 0, 0);
        return;
    }
    /* A negative number also needs a sign bit. */
    uint8_t size = size_class(n < 0 ? (uint64_t)~n << 1 : (uint64_t)n);
    put(p, (uint8_t)((n < 0 ? 0xD0 : 0xCC) + size), (uint64_t)n, (size_t)1 << size);
}

static void put_number(struct packer *p, double n)
{
    int64_t whole = script__to_i64(n);
    float narrow = (float)n;
    uint32_t narrow_bits;
    uint64_t bits;
    memcpy(&narrow_bits, &narrow, sizeof narrow_bits);
    memcpy(&bits, &n, sizeof bits);
    if ((double)whole == n)
        put_int(p, whole);
    else if ((double)narrow == n)
        put(p, 0xCA, narrow_bits, 4);
    else
        put(p, 0xCB, bits, 8);
}

static void put_text(struct packer *p)
{
    size_t len;
    const char *text = lua_tolstring(p->l, -1, &len);
    if (len < 32)
        put(p, (uint8_t)(0xA0 | len), 0, 0);
    else
        put(p, (uint8_t)(0xD9 + size_class(len)), len, (size_t)1 << size_class(len));
    memcpy(script__room(p->l, p->out, len), text, len);
    p->out->len += len;
}

/* `fixed` is the type byte for counts up to 15, `larger` is the one for 16-bit counts, and larger +
 * 1 is the one for 32-bit counts. */
static void put_count(struct packer *p, uint8_t fixed, uint8_t larger, size_t n)
{
    if (n < 16)
        put(p, (uint8_t)(fixed | n), 0, 0);
    else if (n <= UINT16_MAX)
        put(p, larger, n, 2);
    else
        put(p, larger + 1, n, 4);
}

/* Counts the table's pairs, and returns true if their keys are exactly 1 to that count. */
static bool is_array(lua_State *l, size_t *pairs_out)
{
    double max = 0;
    size_t pairs = 0;
    bool whole = true;
    for (lua_pushnil(l); lua_next(l, -2); lua_pop(l, 1)) {
        pairs++;
        double key = lua_type(l, -2) == LUA_TNUMBER ? lua_tonumber(l, -2) : 0;
        if (key < 1 || key != (double)script__to_i64(key)) whole = false;
        if (key > max) max = key;
    }
    *pairs_out = pairs;
    return whole && max == (double)pairs;
}

static void put_value(struct packer *p, int depth);

static void put_table(struct packer *p, int depth)
{
    size_t pairs;
    if (is_array(p->l, &pairs)) {
        put_count(p, 0x90, 0xDC, pairs);
        for (size_t i = 1; i <= pairs; i++) {
            lua_rawgeti(p->l, -1, (lua_Integer)i);
            put_value(p, depth + 1);
        }
        return;
    }
    put_count(p, 0x80, 0xDE, pairs);
    lua_pushnil(p->l);
    while (lua_next(p->l, -2)) {
        lua_pushvalue(p->l, -2);
        put_value(p, depth + 1);
        put_value(p, depth + 1);
    }
}

/* Packs the value on top of the stack, and pops it. */
static void put_value(struct packer *p, int depth)
{
    script__work(p->l, 32);
    luaL_checkstack(p->l, 5, "in function put_value");
    int type = lua_type(p->l, -1);
    if (type == LUA_TSTRING)
        put_text(p);
    else if (type == LUA_TBOOLEAN)
        put(p, lua_toboolean(p->l, -1) ? 0xC3 : 0xC2, 0, 0);
    else if (type == LUA_TNUMBER)
        put_number(p, lua_tonumber(p->l, -1));
    else if (type == LUA_TTABLE && depth < PACK_DEPTH_MAX)
        put_table(p, depth);
    else
        put(p, 0xC0, 0, 0);
    lua_pop(p->l, 1);
}

static int pack(lua_State *l)
{
    int n = lua_gettop(l);
    if (n == 0) return luaL_argerror(l, 0, "MessagePack pack needs input.");
    struct packer p = {.l = l, .out = script__text(l)};
    for (int i = 1; i <= n; i++) {
        lua_pushvalue(l, i);
        put_value(&p, 0);
    }
    lua_pushlstring(l, (const char *)p.out->data, p.out->len);
    return 1;
}

/* ---- Unpacking */

struct unpacker {
    lua_State *l;
    const uint8_t *at, *end;
    uint32_t depth;
};

static const uint8_t *take(struct unpacker *u, size_t bytes)
{
    if ((size_t)(u->end - u->at) < bytes) luaL_error(u->l, "Missing bytes in input.");
    u->at += bytes;
    return u->at - bytes;
}

static uint64_t take_int(struct unpacker *u, size_t bytes)
{
    const uint8_t *from = take(u, bytes);
    uint64_t n = 0;
    for (size_t i = 0; i < bytes; i++)
        n = n << 8 | from[i];
    return n;
}

static void push_text(struct unpacker *u, size_t len)
{
    lua_pushlstring(u->l, (const char *)take(u, len), len);
}

static void push_value(struct unpacker *u);

static void push_array(struct unpacker *u, size_t count)
{
    lua_newtable(u->l);
    for (size_t i = 1; i <= count; i++) {
        push_value(u);
        lua_rawseti(u->l, -2, (lua_Integer)i);
    }
}

static void push_map(struct unpacker *u, size_t count)
{
    size_t added = 0;
    lua_newtable(u->l);
    for (size_t i = 0; i < count; i++) {
        push_value(u);
        push_value(u);
        script__add_pair(u->l, &added);
    }
}

static void push_float(struct unpacker *u, uint8_t type)
{
    float narrow;
    double wide;
    uint64_t bits = take_int(u, type == 0xCA ? 4 : 8);
    uint32_t narrow_bits = (uint32_t)bits;
    memcpy(&narrow, &narrow_bits, sizeof narrow);
    memcpy(&wide, &bits, sizeof wide);
    lua_pushnumber(u->l, type == 0xCA ? (double)narrow : wide);
}

/* Pushes an integer of type 0xCC to 0xD3: unsigned and then signed, each of 1, 2, 4 or 8 bytes. */
static void push_int(struct unpacker *u, uint8_t type)
{
    size_t bytes = (size_t)1 << (type & 3);
    uint64_t n = take_int(u, bytes);
    if (type >= 0xD0 && n >> (bytes * 8 - 1) != 0 && bytes < 8) n |= UINT64_MAX << (bytes * 8);
    lua_pushnumber(u->l, (lua_Number)(int64_t)n);
}

static void push_by_type(struct unpacker *u, uint8_t type)
{
    switch (type) {
    case 0xC0:
        lua_pushnil(u->l);
        break;
    case 0xC2:
    case 0xC3:
        lua_pushboolean(u->l, type == 0xC3);
        break;
    case 0xCA:
    case 0xCB:
        push_float(u, type);
        break;
    case 0xD9:
    case 0xDA:
    case 0xDB:
        push_text(u, take_int(u, (size_t)1 << (type - 0xD9)));
        break;
    case 0xDC:
    case 0xDD:
        push_array(u, take_int(u, type == 0xDC ? 2 : 4));
        break;
    case 0xDE:
    case 0xDF:
        push_map(u, take_int(u, type == 0xDE ? 2 : 4));
        break;
    default:
        if (type < 0xCC || type > 0xD3) luaL_error(u->l, "Bad data format in input.");
        push_int(u, type);
    }
}

static void push_value(struct unpacker *u)
{
    script__work(u->l, 32);
    luaL_checkstack(u->l, 4, "too many values to unpack");
    if (++u->depth > UNPACK_DEPTH_MAX) luaL_error(u->l, "stack overflow (nested too deep)");
    uint8_t type = *take(u, 1);
    if (type < 0x80 || type >= 0xE0)
        lua_pushnumber(u->l, (int8_t)type);
    else if (type < 0x90)
        push_map(u, type & 15);
    else if (type < 0xA0)
        push_array(u, type & 15);
    else if (type < 0xC0)
        push_text(u, type & 31);
    else
        push_by_type(u, type);
    u->depth--;
}

/* With a limit and an offset of 0, this unpacks everything and returns no leading offset. */
static int unpack_from(lua_State *l, int64_t limit, int64_t offset)
{
    size_t len;
    const char *text = luaL_checklstring(l, 1, &len);
    bool all = limit == 0 && offset == 0;
    if (offset < 0 || limit < 0)
        return luaL_error(l, "Invalid request to unpack with offset of %d and limit of %d.",
                          (int)offset, (int)len);
    if ((uint64_t)offset > len)
        return luaL_error(l, "Start offset %d greater than input length %d.", (int)offset,
                          (int)len);
    lua_settop(l, 1);
    struct unpacker u = {.l = l, .at = (const uint8_t *)text + offset};
    u.end = (const uint8_t *)text + len;
    int n = 0;
    for (; u.at < u.end && (all || n < limit); n++)
        push_value(&u);
    if (all) return n;
    lua_pushnumber(l, u.at == u.end ? -1 : (lua_Number)(u.at - (const uint8_t *)text));
    lua_insert(l, 2);
    return n + 1;
}

static int unpack(lua_State *l)
{
    return unpack_from(l, 0, 0);
}

static int unpack_one(lua_State *l)
{
    return unpack_from(l, 1, luaL_optinteger(l, 2, 0));
}

static int unpack_limit(lua_State *l)
{
    lua_Integer limit = luaL_checkinteger(l, 2);
    return unpack_from(l, limit, luaL_optinteger(l, 3, 0));
}

static const luaL_Reg functions[] = {{"pack", pack},
                                     {"unpack", unpack},
                                     {"unpack_one", unpack_one},
                                     {"unpack_limit", unpack_limit},
                                     {NULL, NULL}};

void script__open_cmsgpack(lua_State *l)
{
    luaL_newlib(l, functions);
    lua_pushliteral(l, "cmsgpack");
    lua_setfield(l, -2, "_NAME");
}
