/* Converts replies to Lua values and back, following "Data type conversion" in Redis's manual.
 *
 * Replies going to Lua come from our own commands and are well formed, but they are checked anyway.
 * A table going to the client may be anything that a script can build: it may contain itself, or
 * the same table a million times. So depth and size are bounded. */
#include <math.h>
#include <stdlib.h>

#include "shard/base/limits.h"
#include "shard/script/script_priv.h"

#define TABLE_COSTS 16u
#define TIMED_ELEMENTS (1u << 16) /* The clock is read after so many. */
#define STACK_LIMIT "ERR reached lua stack limit"

/* ---- Converting replies to Lua values. */

struct wire {
    lua_State *l;
    const uint8_t *at, *end;
};

/* Reads the text between the type byte and CRLF. */
static bool read_line(struct wire *w, struct bytes *line_out)
{
    const uint8_t *cr = memchr(w->at, '\r', (size_t)(w->end - w->at));
    if (cr == NULL || cr + 1 >= w->end || cr[1] != '\n') return false;
    *line_out = bytes_view(w->at, (size_t)(cr - w->at));
    w->at = cr + 2;
    return true;
}

static bool read_bulk(struct wire *w, int64_t len, struct bytes *out)
{
    if (len < 0 || len > w->end - w->at - 2) return false;
    *out = bytes_view(w->at, (size_t)len);
    w->at += len + 2;
    return w->at[-2] == '\r';
}

/* Replaces the value on top of the stack with the table {[name]=value}. */
static void wrap(lua_State *l, const char *name)
{
    lua_createtable(l, 0, 1);
    lua_insert(l, -2);
    lua_setfield(l, -2, name);
}

static void push_text(lua_State *l, struct bytes text, const char *name)
{
    lua_pushlstring(l, (const char *)text.data, text.len);
    if (name != NULL) wrap(l, name);
}

/* The field that marks an error table as already counted in the statistics. Redis uses the same
 * name. */
#define COUNTED "ignore_error_stats_update"

void script__mark_counted(lua_State *l)
{
    lua_pushboolean(l, true);
    lua_setfield(l, -2, COUNTED);
}

static void push_error(lua_State *l, struct bytes text)
{
    push_text(l, text, "err");
    script__mark_counted(l);
}

static bool push_verbatim(lua_State *l, struct bytes text)
{
    if (text.len < 4) return false;
    lua_createtable(l, 0, 2);
    push_text(l, bytes_view(text.data, 3), NULL);
    lua_setfield(l, -2, "format");
    push_text(l, bytes_view(text.data + 4, text.len - 4), NULL);
    lua_setfield(l, -2, "string");
    wrap(l, "verbatim_string");
    return true;
}

static bool push_double(lua_State *l, struct bytes text)
{
    double v;
    if (bytes_is(text, "nan") || bytes_is(text, "-nan"))
        v = NAN;
    else if (!num_parse_double(text, &v))
        return false;
    lua_pushnumber(l, v);
    wrap(l, "double");
    return true;
}

static bool push_value(struct wire *w, uint32_t depth);

static bool push_array(struct wire *w, int64_t count, uint32_t depth)
{
    lua_createtable(w->l, count > INT32_MAX ? 0 : (int)count, 0);
    for (int64_t i = 1; i <= count; i++) {
        if (!push_value(w, depth)) return false;
        lua_rawseti(w->l, -2, i);
    }
    return true;
}

/* Pushes a map reply as a table of its pairs, or a set reply as a table whose members map to
 * true. */
static bool push_keyed(struct wire *w, int64_t count, bool is_map, uint32_t depth)
{
    lua_newtable(w->l);
    for (int64_t i = 0; i < count; i++) {
        if (!push_value(w, depth)) return false;
        if (!is_map)
            lua_pushboolean(w->l, true);
        else if (!push_value(w, depth))
            return false;
        if (lua_isnil(w->l, -2)) return false; /* Lua does not allow nil as a key. */
        lua_rawset(w->l, -3);
    }
    wrap(w->l, is_map ? "map" : "set");
    return true;
}

static bool push_counted(struct wire *w, char type, int64_t n, uint32_t depth)
{
    struct bytes text;
    if (n == -1 && (type == '$' || type == '*')) {
        lua_pushboolean(w->l, false);
        return true;
    }
    if (n < 0) return false;
    switch (type) {
    case '$':
        if (!read_bulk(w, n, &text)) return false;
        push_text(w->l, text, NULL);
        return true;
    case '=':
        return read_bulk(w, n, &text) && push_verbatim(w->l, text);
    case '*':
        return n <= w->end - w->at && push_array(w, n, depth + 1);
    case '%':
        return n <= w->end - w->at && push_keyed(w, n, true, depth + 1);
    default:
        return n <= w->end - w->at && push_keyed(w, n, false, depth + 1);
    }
}

/* Skips an attribute or a push that precedes a reply, because scripts do not see them. */
static bool pass_over(struct wire *w, int64_t values, uint32_t depth)
{
    if (values < 0 || values > w->end - w->at) return false;
    for (int64_t i = 0; i < values; i++) {
        if (!push_value(w, depth + 1)) return false;
        lua_pop(w->l, 1);
    }
    return push_value(w, depth);
}

static bool push_value(struct wire *w, uint32_t depth)
{
    struct bytes line;
    int64_t n;
    if (w->at == w->end || depth > SCRIPT_REPLY_DEPTH_MAX) return false;
    char type = (char)*w->at++;
    if (!read_line(w, &line)) return false;
    luaL_checkstack(w->l, 8, "a reply is nested too deep");
    switch (type) {
    case '+':
        push_text(w->l, line, "ok");
        return true;
    case '-':
        push_error(w->l, line);
        return true;
    case ':':
        if (!num_parse_i64(line, &n)) return false;
        lua_pushnumber(w->l, (lua_Number)n);
        return true;
    case '_':
        lua_pushnil(w->l);
        return true;
    case '#':
        lua_pushboolean(w->l, bytes_equal(line, BYTES_LIT("t")));
        return true;
    case ',':
        return push_double(w->l, line);
    case '(':
        push_text(w->l, line, "big_number");
        return true;
    case '|':
        return num_parse_i64(line, &n) && n <= INT32_MAX && pass_over(w, 2 * n, depth);
    case '>':
        return num_parse_i64(line, &n) && pass_over(w, n, depth);
    case '$':
    case '=':
    case '*':
    case '%':
    case '~':
        return num_parse_i64(line, &n) && push_counted(w, type, n, depth);
    default:
        return false;
    }
}

size_t script__push_reply(lua_State *l, struct bytes wire)
{
    struct wire w = {.l = l, .at = wire.data, .end = wire.data + wire.len};
    int top = lua_gettop(l);
    if (push_value(&w, 0)) return (size_t)(w.at - wire.data);
    lua_settop(l, top);
    return 0;
}

/* ---- Converting Lua values to replies. */

struct writer {
    lua_State *l;
    struct reply *reply;
    size_t start;
    uint32_t elements, timed_elements;
    uint8_t script_proto;
    bool over;
};

/* Writes an error. One nested in an array is just an element, and does not mark the whole reply as
 * an error. */
static void write_error(struct writer *w, const char *text, uint32_t depth)
{
    bool before = w->reply->errored;
    reply_error(w->reply, text);
    if (depth > 0) w->reply->errored = before;
}

/* Pushes field `name` of the table on top of the stack, and returns its Lua type. */
static int field(lua_State *l, const char *name)
{
    lua_pushstring(l, name);
    return lua_rawget(l, -2);
}

static void write_value(struct writer *w, uint32_t depth);

static void write_map(struct writer *w, uint32_t depth)
{
    int64_t pairs = 0;
    for (lua_pushnil(w->l); lua_next(w->l, -2); lua_pop(w->l, 1))
        pairs++;
    reply_map(w->reply, pairs);
    lua_pushnil(w->l);
    while (lua_next(w->l, -2)) {
        lua_pushvalue(w->l, -2);
        write_value(w, depth);
        write_value(w, depth);
    }
}

static void write_set(struct writer *w, uint32_t depth)
{
    int64_t members = 0;
    for (lua_pushnil(w->l); lua_next(w->l, -2); lua_pop(w->l, 1))
        members++;
    reply_set(w->reply, members);
    lua_pushnil(w->l);
    while (lua_next(w->l, -2)) {
        lua_pop(w->l, 1);
        lua_pushvalue(w->l, -1);
        write_value(w, depth);
    }
}

static void write_array(struct writer *w, uint32_t depth)
{
    lua_Integer n = 0;
    while (lua_rawgeti(w->l, -1, n + 1) != LUA_TNIL) {
        lua_pop(w->l, 1);
        n++;
    }
    lua_pop(w->l, 1);
    reply_array(w->reply, n);
    for (lua_Integer i = 1; i <= n && !w->over; i++) {
        lua_rawgeti(w->l, -1, i);
        write_value(w, depth);
    }
}

/* Writes a verbatim string from the `format` and `string` fields of the table on top of the
 * stack. */
static bool write_verbatim(struct writer *w)
{
    lua_State *l = w->l;
    bool ok = field(l, "format") == LUA_TSTRING;
    lua_pushliteral(l, "string");
    ok = lua_rawget(l, -3) == LUA_TSTRING && ok;
    if (ok) {
        size_t len, format_len;
        const char *text = lua_tolstring(l, -1, &len);
        const char *format = lua_tolstring(l, -2, &format_len);
        char three[3] = {' ', ' ', ' '};
        memcpy(three, format, format_len < 3 ? format_len : 3);
        reply_verbatim(w->reply, three, bytes_view(text, len));
    }
    lua_pop(l, 2);
    return ok;
}

static void write_big_number(struct writer *w)
{
    size_t len;
    const char *text = lua_tolstring(w->l, -1, &len);
    struct reply *r = w->reply;
    if (r->proto == 3) buf_add_byte(r->out, '(');
    char *to = r->proto == 3 ? buf_room(r->out, len + 2) : reply_bulk_space(r, len);
    for (size_t i = 0; i < len; i++)
        to[i] = text[i] == '\r' || text[i] == '\n' ? ' ' : text[i];
    if (r->proto != 3) return;
    memcpy(to + len, "\r\n", 2);
    r->out->len += len + 2;
}

/* Undoes the counting of an error from redis.pcall in the statistics, because it is counted again
 * when the reply is sent. */
static void count_off(struct writer *w, const char *text)
{
    struct shard *s = script__of(w->l)->shard;
    size_t len = strcspn(text, " ");
    for (uint32_t i = 0; i < atomic_load_explicit(&s->errors_used, memory_order_relaxed); i++) {
        struct shard_error_count *e = &s->errors[i];
        if (strlen(e->prefix) != len || memcmp(e->prefix, text, len) != 0) continue;
        stat_bump(&e->count, UINT64_MAX);
        stat_bump(&s->stats.error_replies, UINT64_MAX);
        return;
    }
}

static void write_error_table(struct writer *w, uint32_t depth)
{
    const char *text = lua_tostring(w->l, -1);
    write_error(w, text, depth);
    lua_insert(w->l, -2); /* Move the table to the top. */
    bool counted = field(w->l, COUNTED) == LUA_TBOOLEAN;
    lua_pop(w->l, 1);
    lua_insert(w->l, -2);
    if (counted && depth == 0) count_off(w, text);
}

/* Writes the table at the top of the stack if a field such as `err` or `ok` gives its reply
 * type. */
static bool write_named(struct writer *w, uint32_t depth)
{
    static const struct {
        const char *name;
        int type;
    } kinds[] = {{"err", LUA_TSTRING},           {"ok", LUA_TSTRING}, {"double", LUA_TNUMBER},
                 {"big_number", LUA_TSTRING},    {"map", LUA_TTABLE}, {"set", LUA_TTABLE},
                 {"verbatim_string", LUA_TTABLE}};
    uint32_t kind = 0;
    while (kind < COUNT_OF(kinds) && field(w->l, kinds[kind].name) != kinds[kind].type) {
        lua_pop(w->l, 1);
        kind++;
    }
    bool done = true;
    switch (kind) {
    case 0:
        write_error_table(w, depth);
        break;
    case 1:
        reply_status(w->reply, lua_tostring(w->l, -1));
        break;
    case 2:
        reply_double(w->reply, lua_tonumber(w->l, -1));
        break;
    case 3:
        write_big_number(w);
        break;
    case 4:
        write_map(w, depth + 1);
        break;
    case 5:
        write_set(w, depth + 1);
        break;
    case 6:
        done = write_verbatim(w);
        break;
    default:
        return false;
    }
    lua_pop(w->l, 1);
    return done;
}

static bool is_overdue(struct writer *w)
{
    if (likely(w->elements - w->timed_elements < TIMED_ELEMENTS)) return false;
    w->timed_elements = w->elements;
    return script__tenant_is_overdue(script__of(w->l));
}

static void write_value(struct writer *w, uint32_t depth)
{
    lua_State *l = w->l;
    /* A table costs more than other values, because seven special field names are looked up in
     * it. */
    w->elements += lua_istable(l, -1) ? TABLE_COSTS : 1;
    if (w->over || w->elements > SCRIPT_REPLY_ELEMENTS_MAX || is_overdue(w) ||
        w->reply->out->len - w->start > SCRIPT_REPLY_BYTES_MAX ||
        !script__fits_budget(script__of(l), w->reply->out->len - w->start)) {
        w->over = true;
        lua_pop(l, 1);
        return;
    }
    if (depth > SCRIPT_REPLY_DEPTH_MAX || !lua_checkstack(l, 8)) {
        write_error(w, STACK_LIMIT, depth);
        lua_pop(l, 1);
        return;
    }
    size_t len;
    const char *text;
    switch (lua_type(l, -1)) {
    case LUA_TSTRING:
        text = lua_tolstring(l, -1, &len);
        reply_bulk(w->reply, bytes_view(text, len));
        break;
    case LUA_TBOOLEAN:
        if (w->script_proto == 3)
            reply_bool(w->reply, lua_toboolean(l, -1));
        else if (lua_toboolean(l, -1))
            reply_i64(w->reply, 1);
        else
            reply_null(w->reply);
        break;
    case LUA_TNUMBER:
        reply_i64(w->reply, script__to_i64(lua_tonumber(l, -1)));
        break;
    case LUA_TTABLE:
        if (!write_named(w, depth)) write_array(w, depth + 1);
        break;
    default:
        reply_null(w->reply);
    }
    lua_pop(l, 1);
}

bool script__reply_value(lua_State *l, struct reply *reply, uint8_t script_proto)
{
    struct writer w = {
        .l = l, .reply = reply, .start = reply->out->len, .script_proto = script_proto};
    write_value(&w, 0);
    return !w.over;
}
