/* This file builds the environment of scripts. A script cannot reach the real tables of globals and
 * libraries. It gets empty proxy tables, whose metatables read from the real tables and refuse
 * every write. So no script can leave anything behind for the next one. */
#include "shard/base/clock.h"
#include "shard/script/script_priv.h"

#define READ_ONLY "Attempt to modify a readonly table"

/* The address of this variable is the key under which a read-only view's metatable stores the real
 * table. */
static const char marker;
/* The address of this variable is the registry key of the real table of globals. */
static const char globals;

/* ---- Read-only tables */

void script__real_table(lua_State *l, int at)
{
    if (!lua_getmetatable(l, at)) return;
    if (lua_rawgetp(l, -1, &marker) != LUA_TNIL) {
        lua_replace(l, at);
        lua_pop(l, 1);
    } else {
        lua_pop(l, 2);
    }
}

/* Raises an error if the table is read-only. The message has no line number, as in Redis, where Lua
 * itself refuses the write. */
void script__check_writable(lua_State *l, int at)
{
    if (!lua_getmetatable(l, at)) return;
    bool is_protected = lua_rawgetp(l, -1, &marker) != LUA_TNIL;
    lua_pop(l, 2);
    if (!is_protected) return;
    lua_pushliteral(l, READ_ONLY);
    lua_error(l);
}

static int refuse_write(lua_State *l)
{
    return luaL_error(l, READ_ONLY);
}

void script__protect(lua_State *l)
{
    int real = lua_gettop(l);
    lua_newtable(l);
    lua_createtable(l, 0, 4);
    lua_pushvalue(l, real);
    lua_setfield(l, -2, "__index");
    lua_pushcfunction(l, refuse_write);
    lua_setfield(l, -2, "__newindex");
    lua_pushboolean(l, false);
    lua_setfield(l, -2, "__metatable");
    lua_pushvalue(l, real);
    lua_rawsetp(l, -2, &marker);
    lua_setmetatable(l, -2);
    lua_replace(l, real);
}

static int no_such_global(lua_State *l)
{
    const char *name = lua_isstring(l, 2) ? lua_tostring(l, 2) : luaL_typename(l, 2);
    return luaL_error(l, "Script attempted to access nonexistent global variable '%s'", name);
}

void script__push_globals(lua_State *l)
{
    lua_rawgetp(l, LUA_REGISTRYINDEX, &globals);
}

static void forbid_unknown(lua_State *l)
{
    lua_createtable(l, 0, 2);
    lua_pushcfunction(l, no_such_global);
    lua_setfield(l, -2, "__index");
    lua_pushboolean(l, false);
    lua_setfield(l, -2, "__metatable");
    lua_setmetatable(l, -2);
}

/* Pushes the globals for loading a library: only what its source needs to register functions. */
void script__push_load_globals(lua_State *l)
{
    static const char key;
    if (lua_rawgetp(l, LUA_REGISTRYINDEX, &key) != LUA_TNIL) return;
    lua_pop(l, 1);
    lua_newtable(l);
    script__open_load_redis(l);
    forbid_unknown(l);
    script__protect(l);
    lua_pushvalue(l, -1);
    lua_setfield(l, -3, "server");
    lua_setfield(l, -2, "redis");
    forbid_unknown(l);
    script__protect(l);
    lua_pushvalue(l, -1);
    lua_rawsetp(l, LUA_REGISTRYINDEX, &key);
}

/* ---- Building the sandbox. */

/* Implements os.clock(), in seconds. Scripts need it to measure durations, because TIME does not
 * advance in a script. */
static int clock_now(lua_State *l)
{
    lua_pushnumber(l, (lua_Number)clock_ticks_to_ns(clock_ticks()) / 1e9);
    return 1;
}

static void open_os(lua_State *l)
{
    lua_createtable(l, 0, 1);
    lua_pushcfunction(l, clock_now);
    lua_setfield(l, -2, "clock");
}

/* The libraries that scripts see. Each `open` function pushes the library's table. */
static const struct {
    const char *name;
    void (*open)(lua_State *l);
} libraries[] = {
    {LUA_STRLIBNAME, script__open_string},
    {LUA_TABLIBNAME, script__open_table},
    {LUA_MATHLIBNAME, script__open_math},
    {LUA_COLIBNAME, script__open_coroutine},
    {"redis", script__open_redis},
    {"cjson", script__open_cjson},
    {"cmsgpack", script__open_cmsgpack},
    {"struct", script__open_struct},
    {"bit", script__open_bit},
    {LUA_OSLIBNAME, open_os},
};

/* getmetatable(_G) returns a table that scripts can read but not change. */
static void show_metatable(lua_State *l)
{
    lua_getmetatable(l, -1);
    lua_createtable(l, 0, 1);
    lua_pushcfunction(l, no_such_global);
    lua_setfield(l, -2, "__index");
    script__protect(l);
    lua_setfield(l, -2, "__metatable");
    lua_pop(l, 1);
}

static void protect_globals(lua_State *l)
{
    lua_pushglobaltable(l);
    lua_pushvalue(l, -1);
    lua_rawsetp(l, LUA_REGISTRYINDEX, &globals);
    forbid_unknown(l);
    script__protect(l);
    show_metatable(l);
    lua_pushvalue(l, -1);
    lua_rawseti(l, LUA_REGISTRYINDEX, LUA_RIDX_GLOBALS);
    script__push_globals(l);
    lua_insert(l, -2);
    lua_setfield(l, -2, LUA_GNAME);
    lua_pop(l, 1);
}

void script__sandbox(lua_State *l)
{
    script__free_goto(l);
    script__open_base(l);
    for (size_t i = 0; i < COUNT_OF(libraries); i++) {
        libraries[i].open(l);
        script__protect(l);
        lua_setglobal(l, libraries[i].name);
    }
    lua_getglobal(l, "redis");
    lua_setglobal(l, "server"); /* `server` is Valkey's name for the table `redis`. */
    protect_globals(l);
}
