/* This file implements the table `struct`, which converts values to and from bytes according to a
 * format.
 *
 *     > <    big or little endian (native by default)     b h i l T    signed, of 1 2 4 8 8 bytes; i3 has 3
 *     !4     align values to their size, up to 4          B H I L      unsigned
 *     x      a zero byte                                  f d          float, double
 *     s      a string that ends in NUL                    c5 c0        5 bytes; c0 packs the whole string, and
 *                                                                      unpacks as many as the previous number */
#include <limits.h>

#include "shard/script/script_priv.h"

#define INT_BYTES_MAX 32
#define ALIGN_MAX 8

struct format {
    lua_State *l;
    const char *at;
    bool big;
    int align;
};
/* One value of a format. */
struct option {
    char letter;
    size_t size, padding;
};

static struct format format_at(lua_State *l, int at)
{
    return (struct format){.l = l, .at = luaL_checkstring(l, at), .align = 1};
}

static int number(struct format *f, int otherwise)
{
    if (*f->at < '0' || *f->at > '9') return otherwise;
    int n = 0;
    for (; *f->at >= '0' && *f->at <= '9'; f->at++)
        if (__builtin_mul_overflow(n, 10, &n) || __builtin_add_overflow(n, *f->at - '0', &n))
            luaL_error(f->l, "integral size overflow");
    return n;
}

static int size_of(struct format *f, char letter)
{
    int size;
    switch (letter) {
    case 'b':
    case 'B':
    case 'x':
        return 1;
    case 'h':
    case 'H':
        return 2;
    case 'l':
    case 'L':
    case 'T':
    case 'd':
        return 8;
    case 'f':
        return 4;
    case 'c':
        return number(f, 1);
    case 'i':
    case 'I':
        size = number(f, 4);
        if (size > INT_BYTES_MAX)
            luaL_error(f->l, "integral size %d is larger than limit of %d", size, INT_BYTES_MAX);
        return size;
    default:
        return 0;
    }
}

/* Handles a format letter that has no value of its own, but changes how the following values are
 * read. */
static void control(struct format *f, char letter)
{
    switch (letter) {
    case ' ':
        return;
    case '>':
    case '<':
        f->big = letter == '>';
        return;
    case '!':
        f->align = number(f, ALIGN_MAX);
        if (f->align == 0 || (f->align & (f->align - 1)) != 0)
            luaL_error(f->l, "alignment %d is not a power of 2", f->align);
        return;
    default:
        luaL_argerror(f->l, 1, lua_pushfstring(f->l, "invalid format option '%c'", letter));
    }
}

/* Reads the next option, whose value would be at offset `at`. Returns false at the end of the
 * format. */
static bool next_option(struct format *f, size_t at, struct option *out)
{
    for (char letter; (letter = *f->at) != 0;) {
        f->at++;
        int size = size_of(f, letter);
        if (strchr("bBhHlLTfdxciIs", letter) == NULL) {
            control(f, letter);
            continue;
        }
        *out = (struct option){.letter = letter, .size = (size_t)size};
        if (size == 0 || letter == 'c') return true;
        size_t to = (size_t)(size > f->align ? f->align : size);
        out->padding = (to - (at & (to - 1))) & (to - 1);
        return true;
    }
    return false;
}

/* ---- Packing */

static void put_int(struct format *f, struct buf *out, uint64_t n, size_t size)
{
    if (size == 0) return; /* The buffer may have no memory yet. */
    uint8_t *to = script__room(f->l, out, size);
    for (size_t i = 0; i < size; i++, n = n >> 8)
        to[f->big ? size - 1 - i : i] = (uint8_t)n;
    out->len += size;
}

static void put_float(struct format *f, struct buf *out, double n, size_t size)
{
    float narrow = (float)n;
    uint32_t narrow_bits;
    uint64_t bits;
    memcpy(&narrow_bits, &narrow, sizeof narrow_bits);
    memcpy(&bits, &n, sizeof bits);
    put_int(f, out, size == 4 ? narrow_bits : bits, size);
}

static void put_text(struct format *f, struct buf *out, int at, const struct option *o)
{
    size_t len;
    const char *text = luaL_checklstring(f->l, at, &len);
    size_t size = o->size == 0 ? len : o->size;
    luaL_argcheck(f->l, len >= size, at + 1, "string too short");
    memcpy(script__room(f->l, out, size + 1), text, size);
    out->len += size;
    if (o->letter == 's') out->data[out->len++] = 0;
}

static int pack(lua_State *l)
{
    struct format f = format_at(l, 1);
    struct buf *out = script__text(l);
    struct option o;
    lua_pushnil(l); /* This marks the end of the arguments. */
    for (int arg = 2; next_option(&f, out->len, &o);) {
        put_int(&f, out, 0, o.padding);
        if (o.letter == 'x')
            put_int(&f, out, 0, 1);
        else if (o.letter == 'c' || o.letter == 's')
            put_text(&f, out, arg++, &o);
        else if (o.letter == 'f' || o.letter == 'd')
            put_float(&f, out, luaL_checknumber(l, arg++), o.size);
        else
            put_int(&f, out, script__to_u64(luaL_checknumber(l, arg++)), o.size);
    }
    lua_pushlstring(l, (const char *)out->data, out->len);
    return 1;
}

/* ---- Unpacking */

static uint64_t get_int(const struct format *f, const uint8_t *from, size_t size)
{
    uint64_t n = 0;
    for (size_t i = 0; i < size; i++)
        n = n << 8 | from[f->big ? i : size - 1 - i];
    return n;
}

static double get_number(const struct format *f, const uint8_t *from, const struct option *o)
{
    uint64_t n = get_int(f, from, o->size);
    if (o->letter == 'd') {
        double wide;
        memcpy(&wide, &n, sizeof wide);
        return wide;
    }
    if (o->letter == 'f') {
        uint32_t bits = (uint32_t)n;
        float narrow;
        memcpy(&narrow, &bits, sizeof narrow);
        return (double)narrow;
    }
    if (strchr("BHILT", o->letter) != NULL) return (double)n;
    uint64_t sign = UINT64_MAX << ((o->size * 8 - 1) & 63);
    return (double)(int64_t)(n & sign ? n | sign : n);
}

static void check_left(lua_State *l, size_t len, size_t at, size_t size)
{
    luaL_argcheck(l, size <= len && at <= len - size, 2, "data string too short");
}

static int unpack(lua_State *l)
{
    struct format f = format_at(l, 1);
    size_t len;
    const char *data = luaL_checklstring(l, 2, &len);
    size_t at = (size_t)luaL_optinteger(l, 3, 1);
    luaL_argcheck(l, at > 0, 3, "offset must be 1 or greater");
    at--;
    lua_settop(l, 2);
    struct option o;
    int values = 0;
    while (next_option(&f, at, &o)) {
        at += o.padding;
        check_left(l, len, at, o.size);
        luaL_checkstack(l, 2, "too many results");
        if (o.letter == 'c' && o.size == 0) {
            if (values == 0 || !lua_isnumber(l, -1))
                return luaL_error(l, "format 'c0' needs a previous size");
            o.size = (size_t)script__to_u64(lua_tonumber(l, -1));
            lua_pop(l, 1);
            values--;
            check_left(l, len, at, o.size);
        }
        values += o.letter != 'x';
        if (o.letter == 's') {
            const char *end = memchr(data + at, 0, len - at);
            if (end == NULL) return luaL_error(l, "unfinished string in data");
            o.size = (size_t)(end - (data + at)) + 1;
            lua_pushlstring(l, data + at, o.size - 1);
        } else if (o.letter == 'c') {
            lua_pushlstring(l, data + at, o.size);
        } else if (o.letter != 'x') {
            lua_pushnumber(l, get_number(&f, (const uint8_t *)data + at, &o));
        }
        at += o.size;
    }
    lua_pushnumber(l, (lua_Number)at + 1);
    return values + 1;
}

static int size(lua_State *l)
{
    struct format f = format_at(l, 1);
    struct option o;
    size_t at = 0;
    while (next_option(&f, at, &o)) {
        if (o.letter == 's') luaL_argerror(l, 1, "option 's' has no fixed size");
        if (o.letter == 'c' && o.size == 0) luaL_argerror(l, 1, "option 'c0' has no fixed size");
        at += o.padding + o.size;
    }
    lua_pushnumber(l, (lua_Number)at);
    return 1;
}

static const luaL_Reg functions[] = {
    {"pack", pack}, {"unpack", unpack}, {"size", size}, {NULL, NULL}};

void script__open_struct(lua_State *l)
{
    luaL_newlib(l, functions);
}
