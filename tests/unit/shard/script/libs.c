#include "tests/unit/shard/script/libs.h"

#include "shard/base/assert.h"
#include "shard/db/db.h"
#include "shard/script/script_priv.h"

/* As in Redis, tables nested deeper than 16 levels are packed as nil. */
static const char checks[] =
    "local kind, s = ...\n"
    "local function is_deeper(value, levels)\n"
    "  if type(value) ~= 'table' then return false end\n"
    "  if levels == 0 then return true end\n"
    "  for k, v in pairs(value) do\n"
    "    if is_deeper(k, levels - 1) or is_deeper(v, levels - 1) then return true end\n"
    "  end\n"
    "end\n"
    "local function pack(...)\n"
    "  local text = cmsgpack.pack(...)\n"
    "  assert(not is_deeper({...}, 17))\n"
    "  return text\n"
    "end\n"
    "local function stays(read, write)\n"
    "  local ok, text = pcall(function() return write(read(s)) end)\n"
    "  return not ok or #write(read(text)) == #text\n"
    "end\n"
    "local format, data = s:match('^([^;]*);?(.*)$')\n"
    "if kind == 0 then return stays(cjson.decode, cjson.encode) end\n"
    "if kind == 1 then return stays(cmsgpack.unpack, pack) end\n"
    "if kind == 2 then\n"
    "  pcall(struct.size, format)\n"
    "  pcall(function() return struct.pack(format, unpack({struct.unpack(format, data)})) end)\n"
    "elseif kind == 3 then\n"
    "  pcall(string.find, data, format)\n"
    "  pcall(string.gsub, data, format, '%1<%0>')\n"
    "  pcall(function() for a, b in data:gmatch(format) do end end)\n"
    "elseif kind == 4 then\n"
    "  pcall(string.format, format, data, 1.5, -7, data, 2^60)\n"
    "else\n"
    "  loadstring(s)\n"
    "end\n"
    "return true\n";

static struct script fuzzed;
static struct shard shard;
/* A script run that times out at its first reading of the clock, which comes after a fixed amount
 * of work. It runs in a workspace, because only there is an overdue script killed. */
static struct run out_of_time = {.limit_ns = 1, .scope = {.data = (const uint8_t *)"w", .len = 1}};

static int set_up(lua_State *l)
{
    script__sandbox(l);
    if (script__load(l, BYTES_LIT(checks), "=checks") != LUA_OK) return lua_error(l);
    return 1;
}

static void open_state(void)
{
    struct script *s = &fuzzed;
    shard.ks = keyspace_new(1); /* Without one, the script would count as running across nodes. */
    *s = (struct script){.lua = luaL_newstate(), .shard = &shard, .run = &out_of_time};
    s->running = s->lua;
    buf_init(&s->text, MEM_SCRIPT);
    memcpy(lua_getextraspace(s->lua), &s, sizeof s);
    lua_pushcfunction(s->lua, set_up);
    int rc = lua_pcall(s->lua, 0, 1, 0);
    assert(rc == LUA_OK);
}

void libs_try(const uint8_t *data, size_t size)
{
    if (size == 0) return;
    if (fuzzed.lua == NULL) open_state();
    lua_State *l = fuzzed.lua;
    script__reset_cjson(&fuzzed);
    fuzzed.work = 0;
    out_of_time.timed_out = false;
    lua_sethook(l, NULL, 0, 0);
    lua_settop(l, 1);
    lua_pushvalue(l, 1);
    lua_pushnumber(l, data[0] % 6);
    lua_pushlstring(l, (const char *)data + 1, size - 1);
    int rc = lua_pcall(l, 2, 1, 0);
    assert(rc == LUA_OK || out_of_time.timed_out);
    assert(rc != LUA_OK || lua_toboolean(l, -1));
    lua_settop(l, 1);
}

void libs_close(void)
{
    lua_close(fuzzed.lua);
    buf_free(&fuzzed.text);
    keyspace_free(shard.ks);
    fuzzed.lua = NULL;
}
