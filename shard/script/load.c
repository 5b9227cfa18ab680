/* Function libraries in a shard's Lua state. FUNCTION LOAD runs a library's source once, to learn
 * which functions it has. Each other shard runs the source when one of those functions is first
 * called there. While it loads, the source sees little more than redis.register_function.
 * Afterwards its functions, which share its upvalue of globals, see the same globals as scripts. */
#include "shard/base/log.h"
#include "shard/script/script_priv.h"

#define CHUNK_NAME "@user_function"
/* The time limit for loading a library, as in Redis. */
#define LOAD_NS_MAX (500u * UINT64_C(1000000))
/* What the libraries that workspaces call may keep in their variables, on each shard. */
#define VARIABLES_BYTES_MAX (2u << 20)

struct loading {
    /* The library that registered functions are added to, unless it already has them. */
    struct library *library;
    /* the callbacks' registry references (int), in the order of the functions */
    struct buf refs;
    struct buf *why;
};

/* ---- redis.register_function(name, callback), or ({function_name=…, callback=…, description=…, flags={…}}) */

struct registration {
    struct bytes name, description;
    bool described;
    uint32_t flags;
    int callback; /* The callback's index on the Lua stack, or 0 if none was given yet. */
};

static int raise(lua_State *l, const char *error)
{
    script__push_error(l, error);
    return lua_error(l);
}

static struct bytes text_at(lua_State *l, int at)
{
    size_t len;
    const char *text = lua_tolstring(l, at, &len);
    return bytes_view(text, len);
}

static uint32_t read_flags(lua_State *l, int at)
{
    uint32_t flags = 0;
    if (!lua_istable(l, at))
        raise(l, "flags argument to redis.register_function must be a table representing function "
                 "flags");
    for (lua_Integer i = 1; lua_rawgeti(l, at, i) != LUA_TNIL; i++) {
        const char *name = lua_type(l, -1) == LUA_TSTRING ? lua_tostring(l, -1) : "";
        size_t k = 0;
        while (k < SCRIPT_FLAGS_COUNT && strcmp(name, script__flags[k].name) != 0)
            k++;
        if (k == SCRIPT_FLAGS_COUNT) raise(l, "unknown flag given");
        flags |= script__flags[k].flag;
        lua_pop(l, 1);
    }
    lua_pop(l, 1);
    return flags;
}

/* Reads one named argument of register_function. Its name and value are on top of the stack, and
 * stay there. */
static void read_named(lua_State *l, struct registration *r)
{
    const char *name = lua_type(l, -2) == LUA_TSTRING ? lua_tostring(l, -2) : "";
    int value = lua_gettop(l);
    if (strcmp(name, "function_name") == 0) {
        if (!lua_isstring(l, value))
            raise(l, "function_name argument given to redis.register_function must be a string");
        r->name = text_at(l, value);
    } else if (strcmp(name, "description") == 0) {
        if (!lua_isstring(l, value))
            raise(l, "description argument given to redis.register_function must be a string");
        r->description = text_at(l, value);
        r->described = true;
    } else if (strcmp(name, "callback") == 0) {
        if (!lua_isfunction(l, value))
            raise(l, "callback argument given to redis.register_function must be a function");
        r->callback = value;
    } else if (strcmp(name, "flags") == 0) {
        r->flags = read_flags(l, value);
    } else {
        raise(l, "unknown argument given to redis.register_function");
    }
}

/* Reads the table form of register_function's arguments. The values stay on the stack; there are at
 * most four, because keys are unique. */
static void read_table(lua_State *l, struct registration *r)
{
    luaL_checkstack(l, 16, NULL);
    lua_pushnil(l);
    while (lua_next(l, 1) != 0) {
        read_named(l, r);
        lua_pushvalue(l, -2);
    }
    if (r->name.data == NULL) raise(l, "redis.register_function must get a function name argument");
    if (r->callback == 0) raise(l, "redis.register_function must get a callback argument");
}

static void read_positions(lua_State *l, struct registration *r)
{
    if (!lua_isstring(l, 1)) raise(l, "first argument to redis.register_function must be a string");
    if (!lua_isfunction(l, 2))
        raise(l, "second argument to redis.register_function must be a function");
    r->name = text_at(l, 1);
    r->callback = 2;
}

int script__register_function(lua_State *l)
{
    struct loading *loading = script__of(l)->loading;
    struct registration r = {.flags = SCRIPT_HAS_FLAGS};
    int args = lua_gettop(l);
    if (loading == NULL)
        return raise(l, "redis.register_function can only be called on FUNCTION LOAD command");
    if (args < 1 || args > 2)
        return raise(l, "wrong number of arguments to redis.register_function");
    if (args == 1 && !lua_istable(l, 1))
        return raise(l, "calling redis.register_function with a single argument is only applicable "
                        "to Lua table (representing named arguments).");
    if (args == 1)
        read_table(l, &r);
    else
        read_positions(l, &r);
    if (!library_is_name(r.name)) return raise(l, BAD_LIBRARY_NAME);
    (void)buf_room(&loading->refs, sizeof(int));
    lua_pushvalue(l, r.callback);
    /* Take the reference last, so that an earlier Lua error leaks nothing. */
    int ref = luaL_ref(l, LUA_REGISTRYINDEX);
    buf_add(&loading->refs, &ref, sizeof ref);
    if (loading->library == NULL) return 0;
    const char *error = library_add(loading->library, r.name, r.described ? &r.description : NULL,
                                    r.flags | SCRIPT_HAS_FLAGS);
    return error != NULL ? raise(l, error) : 0;
}

/* ---- Running a library's source */

static void add_error(lua_State *l, struct buf *why)
{
    const char *text = NULL;
    if (lua_istable(l, -1)) {
        lua_pushliteral(l, "err");
        lua_rawget(l, -2);
    }
    if (lua_isstring(l, -1)) text = lua_tostring(l, -1);
    buf_addf(why, "ERR Error registering functions: %s", text != NULL ? text : "unknown error");
}

static int load_protected(lua_State *l)
{
    const struct bytes *text = lua_touserdata(l, 1);
    struct buf *why = script__of(l)->loading->why;
    lua_settop(l, 0);
    lua_pushcfunction(l, script__on_error);
    if (script__load(l, *text, CHUNK_NAME) != LUA_OK) {
        buf_addf(why, "ERR Error compiling function: %s", lua_tostring(l, -1));
        return 0;
    }
    script__push_load_globals(l);
    lua_setupvalue(l, 2, 1);
    lua_pushvalue(l, 2);
    if (lua_pcall(l, 0, 0, 1) != LUA_OK) {
        add_error(l, why);
        return 0;
    }
    lua_rawgeti(l, LUA_REGISTRYINDEX, LUA_RIDX_GLOBALS);
    lua_setupvalue(l, 2, 1);
    return 0;
}

/* Runs a library's source. The caller owns loading->refs afterwards, even if this fails. */
static bool load(struct script *s, struct loading *loading, struct bytes text, uint64_t limit_ns)
{
    struct run r = {.limit_ns = limit_ns};
    s->loading = loading;
    s->run = &r;
    if (limit_ns > 0) script__start_clock(s);
    lua_pushcfunction(s->lua, load_protected);
    lua_pushlightuserdata(s->lua, &text);
    int rc = lua_pcall(s->lua, 1, 0, 0);
    if (rc == LUA_ERRMEM)
        buf_addf(loading->why, NOT_ENOUGH_MEMORY);
    else if (rc != LUA_OK)
        add_error(s->lua, loading->why);
    lua_sethook(s->lua, NULL, 0, 0);
    lua_settop(s->lua, 0);
    s->run = NULL;
    s->loading = NULL;
    return loading->why->len == 0;
}

static struct bytes code_of(const struct library *l)
{
    return bytes_view(l->text.data + l->skip, l->text.len - l->skip);
}

static int ref_at(const struct loading *loading, uint32_t i)
{
    int ref;
    memcpy(&ref, loading->refs.data + i * sizeof ref, sizeof ref);
    return ref;
}

static uint32_t refs_count(const struct loading *loading)
{
    return (uint32_t)(loading->refs.len / sizeof(int));
}

static void drop_refs(struct script *s, struct loading *loading)
{
    for (uint32_t i = 0; i < refs_count(loading); i++)
        luaL_unref(s->lua, LUA_REGISTRYINDEX, ref_at(loading, i));
    buf_free(&loading->refs);
}

bool script__load_library(struct script *s, struct library *l, bool timed, struct buf *why)
{
    struct loading loading = {.library = l, .why = why};
    buf_init(&loading.refs, MEM_SCRIPT);
    bool ok = load(s, &loading, code_of(l), timed ? LOAD_NS_MAX : 0);
    if (ok && l->count == 0) buf_addf(why, "ERR No functions registered");
    drop_refs(s, &loading);
    return why->len == 0;
}

/* ---- Functions that this shard has compiled */

void script__forget_callables(struct script *s, bool only_of_tenants)
{
    for (uint32_t i = 0; i < CALLABLE_BUCKETS; i++)
        for (struct callable **link = &s->callables[i], *c; (c = *link) != NULL;) {
            if (only_of_tenants && !c->serves_tenants) {
                link = &c->next;
                continue;
            }
            *link = c->next;
            luaL_unref(s->lua, LUA_REGISTRYINDEX, c->ref);
            library_drop(c->library);
            mem_free(MEM_SCRIPT, c, sizeof *c);
        }
}

static const struct callable *find(const struct script *s, uint64_t hash, struct bytes name)
{
    const struct callable *c = s->callables[hash % CALLABLE_BUCKETS];
    while (c != NULL &&
           (c->function->hash != hash || !bytes_equal_nocase(buf_bytes(&c->function->name), name)))
        c = c->next;
    return c;
}

static void add_callable(struct script *s, struct library *l, uint32_t i, int ref)
{
    struct callable *c = mem_alloc(MEM_SCRIPT, sizeof *c);
    struct callable **bucket = &s->callables[l->functions[i]->hash % CALLABLE_BUCKETS];
    *c = (struct callable){.next = *bucket, .library = l, .function = l->functions[i], .ref = ref};
    atomic_fetch_add_explicit(&l->refs, 1, memory_order_relaxed);
    *bucket = c;
}

static bool compile(struct script *s, struct library *l, struct buf *why)
{
    struct loading loading = {.why = why};
    buf_init(&loading.refs, MEM_SCRIPT);
    /* Older garbage that was freed during the load would make the library seem smaller. */
    if (s->bytes > VARIABLES_BYTES_MAX / 2) script__collect_now(s);
    size_t before = s->bytes;
    bool ok = load(s, &loading, code_of(l), 0);
    if (s->bytes > before) s->operator_bytes += s->bytes - before;
    if (ok && refs_count(&loading) != l->count) {
        buf_addf(why, "ERR this library has other functions now than when it was loaded");
        ok = false;
    }
    for (uint32_t i = 0; ok && i < l->count; i++)
        add_callable(s, l, i, ref_at(&loading, i));
    if (ok)
        buf_free(&loading.refs);
    else
        drop_refs(s, &loading);
    return ok;
}

const struct callable *script__callable(struct script *s, struct bytes name, struct buf *why)
{
    uint64_t hash = library_hash(name), version = libraries_version();
    if (unlikely(s->libraries != version)) {
        script__forget_callables(s, false);
        s->libraries = version;
    }
    const struct callable *c = find(s, hash, name);
    if (likely(c != NULL)) return c;
    struct library *l = libraries_find(name);
    if (l == NULL) {
        buf_addf(why, "ERR Function not found");
        return NULL;
    }
    if (l->is_javascript)
        buf_addf(why, "ERR This is a function of graphs: call it in a statement of GRAPH.QUERY");
    else if (compile(s, l, why))
        c = find(s, hash, name);
    library_drop(l);
    return c;
}

/* ---- What libraries keep in their variables for workspaces */

static void mark_library(const struct script *s, const struct library *l)
{
    for (uint32_t i = 0; i < CALLABLE_BUCKETS; i++)
        for (struct callable *c = s->callables[i]; c != NULL; c = c->next)
            c->serves_tenants |= c->library == l;
}

static bool keeps_too_much(const struct script *s)
{
    return s->bytes_kept > s->operator_bytes + s->tenant_bytes + VARIABLES_BYTES_MAX;
}

/* Lua cannot tell who keeps a block, and no workspace could free it. So the libraries start afresh
 * once the last collection has left too much that no compiled code explains. */
void script__limit_libraries(struct script *s, const struct callable *c)
{
    if (!c->serves_tenants) mark_library(s, c->library);
    if (likely(!keeps_too_much(s))) return;
    script__collect_now(s); /* Scripts may have been forgotten since. */
    if (!keeps_too_much(s)) return;
    log_warning("script",
                "the libraries that workspaces call are loaded afresh, because their variables "
                "take too much memory; keep such data in keys. The last call was to %.*s{library}",
                (int)c->library->name.len, (const char *)c->library->name.data);
    script__forget_callables(s, true);
    script__collect_now(s);
    s->operator_bytes = s->bytes > s->tenant_bytes ? s->bytes - s->tenant_bytes : 0;
}
