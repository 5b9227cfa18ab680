/* Tests the static proof that a script accesses only its declared keys. The proof must succeed for
 * the usual forms, and fail for every script that can access other keys. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "shard/script/script_priv.h"

static void run_nothing(struct exec *x)
{
    (void)x;
}

static const struct cmd_spec *find(struct bytes name)
{
    static const struct cmd_spec rows[] = {
        {.name = "set", .run = run_nothing, .spread = SPREAD_KEY, .keys = {1, 1, 1}},
        {.name = "rename", .run = run_nothing, .spread = SPREAD_KEY, .keys = {1, 2, 1}},
        {.name = "del", .run = run_nothing, .spread = SPREAD_SUM, .keys = {1, -1, 1}},
        {.name = "zunionstore", .run = run_nothing, .flags = CMD_MOVABLE_KEYS, .keys = {1, 1, 1}},
        {.name = "flushall", .run = run_nothing, .spread = SPREAD_EVERY_OK},
        {.name = "publish", .spread = SPREAD_CONN}};
    for (size_t i = 0; i < COUNT_OF(rows); i++)
        if (bytes_is(name, rows[i].name)) return &rows[i];
    return NULL;
}

static void judge(const char *const *scripts, size_t count, bool confined)
{
    static const struct script_host host = {.find = find};
    script_set_host(&host);
    for (size_t i = 0; i < count; i++)
        if (script__is_confined(bytes_of(scripts[i])) != confined) fail_msg("%s", scripts[i]);
}

static void test_usual_forms_are_proved(void **state)
{
    static const char *const scripts[] = {
        "",
        "return redis.call('SET', KEYS[1], ARGV[1] .. 'x')",
        "server.pcall(\"set\", KEYS[#KEYS], 1) redis.call('publish', 'c', KEYS[1])",
        "local key = KEYS[1]\nlocal n = 1\nredis.call('set', key, n)\nn = 2",
        "local a, b, c = KEYS[1], KEYS[2], ARGV[1] redis.call('rename', a, b)",
        "for _, key in ipairs(KEYS) do redis.call('set', key, 1) end",
        "for i = 1, #KEYS do redis.call('set', KEYS[i], ARGV[i]) end",
        "return redis.call('del', unpack(KEYS))",
        "-- redis.call(x)\n--[==[ _G ]] ]==] return redis.error_reply('_G \\' KEYS')",
    };
    (void)state;
    judge(scripts, COUNT_OF(scripts), true);
}

static void test_no_way_out_is_proved(void **state)
{
    static const char *const scripts[] = {
        "redis.call('set', ARGV[1], 1)",
        "redis.call('set', KEYS[1] .. 'x', 1)",
        "redis.call('set', KEYS[9] or 'x', 1)",
        "redis.call('set' .. 'nx', KEYS[1], 1)",
        "redis.call(ARGV[1], KEYS[1])",
        "redis.call('rename', KEYS[1], 'x')",
        "redis.call('del', KEYS[1], unpack(ARGV))",
        "redis.call('zunionstore', KEYS[1], 1, 'x')",
        "redis.call('flushall')",
        "local call = redis.call call('set', 'x', 1)",
        "local r = redis r.call('set', 'x', 1)",
        "redis['call']('set', 'x', 1)",
        "pcall(redis.call, 'set', 'x', 1)",
        "KEYS[1] = 'x' redis.call('set', KEYS[1], 1)",
        "local t = {} KEYS[1], t.a[1], (t).b = 'x' redis.call('set', KEYS[1], 1)",
        "table.insert(KEYS, 1, 'x') redis.call('set', KEYS[1], 1)",
        "local KEYS = ARGV redis.call('set', KEYS[1], 1)",
        "local function f(KEYS) redis.call('set', KEYS[1], 1) end f(ARGV)",
        "local k = KEYS[1] local k <const> = 'x' redis.call('set', k, 1)",
        "local k = KEYS[1] k = 'x' redis.call('set', k, 1)",
        "local k, n = KEYS[1] n, k = 1, 'x' redis.call('set', k, 1)",
        "local k = KEYS[1]\n.. 'x' redis.call('set', k, 1)",
        "local k = KEYS[1]:upper() redis.call('set', k, 1)",
        "local k = KEYS[1] and 'x' redis.call('set', k, 1)",
        "local a, k = KEYS[1], 'x' redis.call('set', k, 1)",
        "local k = KEYS[1] local function f(k) redis.call('set', k, 1) end f('x')",
        "local t = {} t[1] = string string.f = nil function t:f() redis.call('set', self, 1) end",
        "for k, _ in ipairs(KEYS) do redis.call('set', k, 1) end",
        "for k = 1, 2 do redis.call('set', k, 1) end",
        "for _, k in ipairs(ARGV) do redis.call('set', k, 1) end",
        "local function ipairs(t) t[1] = 'x' end ipairs(KEYS) redis.call('set', KEYS[1], 1)",
        "local unpack = function() return 'x' end redis.call('del', unpack(KEYS))",
        "redis.call('set', _VERSION, 1)",
        "_G.redis.call('set', 'x', 1)",
        "loadstring(ARGV[1])()",
        "local s = '\\\\' redis.call('set', 'x', 1) --'",
        "-- a\rredis.call('set', 'x', 1)",
        "local n = 1. redis.call('set', 'x', 1)",
    };
    (void)state;
    judge(scripts, COUNT_OF(scripts), false);
}

/* In the node the analysis sees only scripts that compile, but it must stay within bounds on any
 * text. */
static void test_any_text_is_read_within_bounds(void **state)
{
    static const char text[] =
        "local a, b = KEYS[1], [[x]] function f(x) redis.call('del', a, \"\\";
    (void)state;
    judge(NULL, 0, true);
    for (size_t from = 0; from < sizeof text; from++)
        for (size_t len = 1; from + len < sizeof text; len++) {
            void *copy = memcpy(mem_alloc(MEM_SCRIPT, len), text + from, len);
            (void)script__is_confined(bytes_view(copy, len));
            mem_free(MEM_SCRIPT, copy, len);
        }
    assert_int_equal(mem_live_bytes(MEM_SCRIPT), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_usual_forms_are_proved),
                                       cmocka_unit_test(test_no_way_out_is_proved),
                                       cmocka_unit_test(test_any_text_is_read_within_bounds)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
