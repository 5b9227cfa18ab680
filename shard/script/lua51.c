/* Makes the Lua 5.4 library behave like Lua 5.1, for which scripts are written. The library is
 * linked statically, so the linker can wrap some of its functions with ours (lua51.wrap). Every
 * call from one of its files to another then goes through the wrapper.
 *
 *   luaO_str2num,      Literals, tonumber() and all results of C functions are floats. So there
 *   lua_pushinteger    is one number type, and no integer wraparound. source51.c handles #t.
 *   luaO_tostring      A number is formatted with %.14g, without ".0".
 *   luaL_checkinteger, A float argument is truncated, not refused.
 *   luaL_optinteger
 *   luaK_finish,       a % b is a - floor(a/b)*b, so 1 % 0.1 is 0.
 *   luaT_trybin…TM,
 *   luaV_modf
 *   luaS_hash          A state's hash seed is 0, so pairs() has the same order on every shard
 *                      and after every start. Scripts that build keys with cjson.encode()
 *                      rely on that.
 *   luaK_indexed       t[1] keeps its fast instruction.
 *   luaO_push(v)fstring  Errors have the wording of 5.1.
 *   lua_resume         Records which coroutine is running.
 *
 * The wrappers apply to all C code of the program, but only this folder calls those functions. */
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "shard/base/num.h"
#include "shard/script/script_priv.h"

/* The following definitions mirror Lua's internal layouts, which are the same in all 5.4 releases.
 * test_lua51 fails if they differ. */
static_assert(LUA_VERSION_NUM == 504, "another Lua: look at each of these again");
struct tvalue {
    union {
        void *gc;
        lua_Number n;
        lua_Integer i;
    } v;
    uint8_t tag;
};
enum { TAG_INT = 3, TAG_FLOAT = 19, TAG_SHORT_STRING = 4 | 64 };
struct expression {
    int kind;
    union {
        lua_Integer i;
        lua_Number n;
    } v;
    int if_true, if_false;
};
enum { EXPRESSION_FLOAT = 5, EXPRESSION_INT = 6 };
struct prototype {
    void *next;
    uint8_t flags[5];
    int sizes_and_lines[9];
    struct tvalue *constants;
    uint32_t *code;
};
struct function_state {
    struct prototype *prototype;
    void *enclosing, *lexer, *block;
    int instructions;
};
/* An instruction has its opcode in bits 0 to 6, its target A in 7 to 14, and B in 16 to 23. */
enum { LUA_OP_MOVE = 0, LUA_OP_MODK = 25, LUA_OP_MOD = 37, EVENT_MOD = 9 };
#define STRING_HEAD 24 /* the size of a Lua string's header */
/* The offset in a Lua string's header of its reserved-word number, which is 0 for an ordinary
 * name. */
#define STRING_WORD 10

void *luaS_newlstr(lua_State *l, const char *text, size_t len);
const char *luaO_pushfstring(lua_State *l, const char *format, ...);
void __real_lua_pushinteger(lua_State *l, lua_Integer n);
const char *__real_luaO_pushvfstring(lua_State *l, const char *format, va_list args);
const char *__real_luaO_pushfstring(lua_State *l, const char *format, ...);
void __real_luaK_indexed(void *function, struct expression *table, struct expression *key);
int __real_lua_resume(lua_State *l, lua_State *from, int given, int *results);
void __real_luaK_finish(struct function_state *f);
void __real_luaT_trybinTM(lua_State *l, const struct tvalue *a, const struct tvalue *b,
                          struct tvalue *out, int event);
void __real_luaT_trybinassocTM(lua_State *l, const struct tvalue *a, const struct tvalue *b,
                               int flip, struct tvalue *out, int event);

size_t __wrap_luaO_str2num(const char *text, struct tvalue *out);
void __wrap_lua_pushinteger(lua_State *l, lua_Integer n);
void __wrap_luaO_tostring(lua_State *l, struct tvalue *o);
lua_Integer __wrap_luaL_checkinteger(lua_State *l, int at);
lua_Integer __wrap_luaL_optinteger(lua_State *l, int at, lua_Integer otherwise);
double __wrap_luaV_modf(lua_State *l, double a, double b);
void __wrap_luaK_finish(struct function_state *f);
void __wrap_luaT_trybinTM(lua_State *l, const struct tvalue *a, const struct tvalue *b,
                          struct tvalue *out, int event);
void __wrap_luaT_trybinassocTM(lua_State *l, const struct tvalue *a, const struct tvalue *b,
                               int flip, struct tvalue *out, int event);
int __wrap_lua_resume(lua_State *l, lua_State *from, int given, int *results);
unsigned __wrap_luaS_hash(const char *text, size_t len, unsigned seed);
void __wrap_luaK_indexed(void *function, struct expression *table, struct expression *key);
const char *__wrap_luaO_pushvfstring(lua_State *l, const char *format, va_list args);
const char *__wrap_luaO_pushfstring(lua_State *l, const char *format, ...);

/* ---- Numbers */

static double number_of(const struct tvalue *o)
{
    return o->tag == TAG_INT ? (double)o->v.i : o->v.n;
}

static bool is_space(char c)
{
    return c == ' ' || (c >= '\t' && c <= '\r');
}

/* Parses a number. Returns the length including the NUL, or 0 if the text is not a number. Lua 5.1
 * accepts what strtod() accepts, including "inf" and "nan". */
size_t __wrap_luaO_str2num(const char *text, struct tvalue *out)
{
    const char *end = text;
    uint64_t whole = 0;
    while (*end >= '0' && *end <= '9' && end - text < 15)
        whole = whole * 10 + (uint64_t)(*end++ - '0');
    double n = (double)whole;
    if (*end != 0 || end == text) {
        char *stop;
        n = strtod(text, &stop);
        if (stop == text) return 0;
        for (end = stop; is_space(*end);)
            end++;
        if (*end != 0) return 0;
    }
    *out = (struct tvalue){.v.n = n, .tag = TAG_FLOAT};
    return (size_t)(end - text) + 1;
}

void script__normalize_key(lua_State *l, int at)
{
    double n = lua_tonumber(l, at);
    if (n != (double)script__to_i64(n)) return;
    __real_lua_pushinteger(l, script__to_i64(n));
    lua_replace(l, at);
}

void __wrap_lua_pushinteger(lua_State *l, lua_Integer n)
{
    lua_pushnumber(l, (lua_Number)n);
}

size_t script__number_text(char out[static SCRIPT_NUMBER_TEXT], double n)
{
    if (n > -1e14 && n < 1e14 && n == (double)(int64_t)n && (n != 0 || !signbit(n)))
        return num_format_i64(out, (int64_t)n);
    return (size_t)snprintf(out, SCRIPT_NUMBER_TEXT, "%.14g", n);
}

void __wrap_luaO_tostring(lua_State *l, struct tvalue *o)
{
    /* At 40 bytes or less, the result is always what Lua calls a short string. */
    char text[SCRIPT_NUMBER_TEXT];
    size_t len = script__number_text(text, number_of(o));
    *o = (struct tvalue){.v.gc = luaS_newlstr(l, text, len), .tag = TAG_SHORT_STRING};
}

int64_t script__to_i64(double n)
{
    if (n > -9223372036854775808.0 && n < 9223372036854775808.0) return (int64_t)n;
    return INT64_MIN; /* Redis's cast gives this value on x86. */
}

uint64_t script__to_u64(double n)
{
    if (!(n >= 9223372036854775808.0)) return (uint64_t)script__to_i64(n);
    return (uint64_t)script__to_i64(n - 9223372036854775808.0) ^ UINT64_C(1) << 63;
}

lua_Integer __wrap_luaL_checkinteger(lua_State *l, int at)
{
    return script__to_i64(luaL_checknumber(l, at));
}

lua_Integer __wrap_luaL_optinteger(lua_State *l, int at, lua_Integer otherwise)
{
    return lua_isnoneornil(l, at) ? otherwise : __wrap_luaL_checkinteger(l, at);
}

/* ---- The operator %
 *
 * The interpreter has the rule of Lua 5.4 inlined, and Debian 13's build does not even call fmod(). But each of its
 * instructions for % is followed by one that calls a metamethod, and that call can be wrapped. */

/* Lua calls this function to fold constants, and for operands that are strings. */
double __wrap_luaV_modf(lua_State *l, double a, double b)
{
    (void)l;
    return a - floor(a / b) * b;
}

/* Replaces each % of a compiled function with a move of its target to itself, so that the call of the metamethod always follows. */
void __wrap_luaK_finish(struct function_state *f)
{
    __real_luaK_finish(f);
    uint32_t *code = f->prototype->code;
    for (int i = 0; i < f->instructions; i++) {
        uint32_t opcode = code[i] & 0x7f, target = code[i] >> 7 & 0xff;
        if (opcode == LUA_OP_MOD || opcode == LUA_OP_MODK)
            code[i] = LUA_OP_MOVE | target << 7 | target << 16;
    }
}

static bool is_number(const struct tvalue *o)
{
    return o->tag == TAG_FLOAT || o->tag == TAG_INT;
}

/* Returns false unless both operands are numbers. */
HOT_INLINE bool try_modulo(const struct tvalue *a, const struct tvalue *b, struct tvalue *out)
{
    if (!is_number(a) || !is_number(b)) return false;
    out->v.n = __wrap_luaV_modf(NULL, number_of(a), number_of(b));
    out->tag = TAG_FLOAT;
    return true;
}

void __wrap_luaT_trybinTM(lua_State *l, const struct tvalue *a, const struct tvalue *b,
                          struct tvalue *out, int event)
{
    if (event != EVENT_MOD || !try_modulo(a, b, out)) __real_luaT_trybinTM(l, a, b, out, event);
}

/* Here `b` is a constant. Lua flips only the operands of commutative operators. */
void __wrap_luaT_trybinassocTM(lua_State *l, const struct tvalue *a, const struct tvalue *b,
                               int flip, struct tvalue *out, int event)
{
    if (event != EVENT_MOD || !try_modulo(a, b, out))
        __real_luaT_trybinassocTM(l, a, b, flip, out, event);
}

/* ---- Tables */

/* Makes the state's hash seed 0. Outside its string code, Lua calls luaS_hash only to compute that
 * seed. */
unsigned __wrap_luaS_hash(const char *text, size_t len, unsigned seed)
{
    (void)text;
    (void)len;
    (void)seed;
    return 0;
}

void __wrap_luaK_indexed(void *function, struct expression *table, struct expression *key)
{
    if (key->kind == EXPRESSION_FLOAT && key->v.n >= 0 && key->v.n < 256 &&
        key->v.n == (double)(int)key->v.n) {
        key->v.i = (lua_Integer)key->v.n;
        key->kind = EXPRESSION_INT;
    }
    __real_luaK_indexed(function, table, key);
}

/* ---- Error messages with the wording of Lua 5.1. */

/* Rewords a type error. Lua 5.4 appends " (local 'x')", whereas 5.1 names the variable before the
 * type. */
static const char *type_error(lua_State *l, va_list args)
{
    const char *what = va_arg(args, const char *);
    const char *type = va_arg(args, const char *);
    const char *who = va_arg(args, const char *);
    if (*who == 0 || strncmp(who, " (constant ", 11) == 0)
        return __real_luaO_pushfstring(l, "attempt to %s a %s value", what, type);
    if (strcmp(who, " (field 'integer index')") == 0) who = " (field '?')";
    char name[80];
    snprintf(name, sizeof name, "%.*s", (int)strlen(who) - 3, who + 2);
    return __real_luaO_pushfstring(l, "attempt to %s %s (a %s value)", what, name, type);
}

/* Rewords the error for arithmetic on a non-numeric string. Lua 5.1 names the type of the bad
 * operand. */
static const char *string_error(lua_State *l, va_list args)
{
    va_arg(args, const char *); /* Skip the name of the operation. */
    const char *a = va_arg(args, const char *), *b = va_arg(args, const char *);
    bool is_b = strcmp(a, "number") == 0 || (strcmp(b, "number") != 0 && strcmp(b, "string") != 0);
    return __real_luaO_pushfstring(l, "attempt to perform arithmetic on a %s value", is_b ? b : a);
}

static const char *argument_error(lua_State *l, va_list args)
{
    int at = va_arg(args, int);
    const char *name = va_arg(args, const char *), *why = va_arg(args, const char *);
    if (strcmp(why, "value out of range") == 0) why = "invalid value";
    return __real_luaO_pushfstring(l, "bad argument #%d to '%s' (%s)", at, name, why);
}

static const struct {
    const char *format;
    const char *(*write)(lua_State *l, va_list args);
} sentences[] = {
    {"attempt to %s a %s value%s", type_error},
    {"attempt to %s a '%s' with a '%s'", string_error},
    {"bad argument #%d to '%s' (%s)", argument_error},
};
static const struct {
    const char *format, *in_51;
} words[] = {
    {"bad 'for' %s (number expected, got %s)", "'for' %s must be a number"},
    {"attempt to yield from outside a coroutine",
     "attempt to yield across metamethod/C-call boundary"},
    {"attempt to yield across a C-call boundary",
     "attempt to yield across metamethod/C-call boundary"},
    {"C stack overflow", "stack overflow"},
    {"break outside loop at line %d", "no loop to break"},
    {"unfinished long %s (starting at line %d)", "unfinished long %s"},
};

const char *__wrap_luaO_pushvfstring(lua_State *l, const char *format, va_list args)
{
    for (size_t i = 0; i < COUNT_OF(sentences); i++)
        if (strcmp(format, sentences[i].format) == 0) return sentences[i].write(l, args);
    for (size_t i = 0; i < COUNT_OF(words); i++)
        if (strcmp(format, words[i].format) == 0) format = words[i].in_51;
    return __real_luaO_pushvfstring(l, format, args);
}

static const char *in_51(const char *text)
{
    static const char *const pairs[][2] = {
        {"syntax error", "'=' expected"},
        {"decimal escape too large", "escape sequence too large"},
    };
    for (size_t i = 0; i < COUNT_OF(pairs); i++)
        if (strcmp(text, pairs[i][0]) == 0) return pairs[i][1];
    return text;
}

/* Words a compiler error as Lua 5.1 does, which quotes every token, even <eof> and <name>. */
static const char *compiler_error(lua_State *l, const char *format, va_list args)
{
    const char *a = va_arg(args, const char *);
    if (strcmp(format, "%s:%d: %s") == 0) {
        int line = va_arg(args, int);
        return __real_luaO_pushfstring(l, format, a, line, in_51(va_arg(args, const char *)));
    }
    if (strcmp(format, "%s near %s") == 0) {
        const char *token = va_arg(args, const char *);
        return __real_luaO_pushfstring(l, token[0] == '\'' ? format : "%s near '%s'", a, token);
    }
    if (strcmp(format, "%s expected") == 0)
        return __real_luaO_pushfstring(l, a[0] == '\'' ? format : "'%s' expected", a);
    return NULL;
}

const char *__wrap_luaO_pushfstring(lua_State *l, const char *format, ...)
{
    va_list args;
    const char *text = NULL;
    if (format[0] == '%' && format[1] == 's') {
        va_start(args, format);
        text = compiler_error(l, format, args);
        va_end(args);
    }
    if (text != NULL) return text;
    va_start(args, format);
    text = __wrap_luaO_pushvfstring(l, format, args);
    va_end(args);
    return text;
}

/* ---- Tracking the running coroutine, on which the time-limit hook must be set */

int __wrap_lua_resume(lua_State *l, lua_State *from, int given, int *results)
{
    struct script *s = script__of(l);
    lua_State *before = s->running;
    s->running = l;
    int rc = __real_lua_resume(l, from, given, results);
    s->running = before;
    return rc;
}

void script__free_goto(lua_State *l)
{
    lua_pushliteral(l, "goto");
    *(uint8_t *)((uintptr_t)lua_tostring(l, -1) - STRING_HEAD + STRING_WORD) = 0;
    lua_pop(l, 1);
}
