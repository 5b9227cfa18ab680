/* Compares Lua's `bit` library (32-bit operations) with Redis's. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "shard/base/attr.h"
#include "tests/unit/shard/script/cases.h"

// clang-format off
static const struct case_of_redis cases[] = {
    CASE("return bit.tobit(4294967295)", ":-1\r\n"),
    CASE("return bit.tobit(1.5)", ":2\r\n"),
    CASE("return bit.tobit(2.5)", ":2\r\n"),
    CASE("return bit.tobit(-1.5)", ":-2\r\n"),
    CASE("return bit.tobit(2^33+1)", ":1\r\n"),
    CASE("return bit.tobit(2^60)", ":0\r\n"),
    CASE("return bit.tobit(1/0)", ":0\r\n"),
    CASE("return bit.tobit(0/0)", ":0\r\n"),
    CASE("return bit.tobit('5')", ":5\r\n"),
    CASE("return bit.tobit('x')", "-ERR user_script:1: bad argument #1 to 'tobit' (number expected, got string)"),
    CASE("return bit.tobit()", "-ERR user_script:1: bad argument #1 to 'tobit' (number expected, got no value)"),
    CASE("return bit.tohex(255)", "$8\r\n000000ff\r\n"),
    CASE("return bit.tohex(255,4)", "$4\r\n00ff\r\n"),
    CASE("return bit.tohex(255,-4)", "$4\r\n00FF\r\n"),
    CASE("return bit.tohex(255,0)", "$0\r\n\r\n"),
    CASE("return bit.tohex(255,20)", "$8\r\n000000ff\r\n"),
    CASE("return bit.tohex(255,-20)", "$8\r\n000000FF\r\n"),
    CASE("return bit.tohex(-1)", "$8\r\nffffffff\r\n"),
    CASE("return bit.band(7,3,1)", ":1\r\n"),
    CASE("return bit.band()", "-ERR user_script:1: bad argument #1 to 'band' (number expected, got no value)"),
    CASE("return bit.band(5)", ":5\r\n"),
    CASE("return bit.bor(1,2,4)", ":7\r\n"),
    CASE("return bit.bxor(1,3)", ":2\r\n"),
    CASE("return bit.bnot(0)", ":-1\r\n"),
    CASE("return bit.lshift(1,31)", ":-2147483648\r\n"),
    CASE("return bit.lshift(1,32)", ":1\r\n"),
    CASE("return bit.lshift(1,33)", ":2\r\n"),
    CASE("return bit.lshift(1,-1)", ":-2147483648\r\n"),
    CASE("return bit.rshift(-1,1)", ":2147483647\r\n"),
    CASE("return bit.arshift(-8,1)", ":-4\r\n"),
    CASE("return bit.rol(1,1)", ":2\r\n"),
    CASE("return bit.ror(1,1)", ":-2147483648\r\n"),
    CASE("return bit.bswap(1)", ":16777216\r\n"),
    CASE("return bit.lshift(1)", "-ERR user_script:1: bad argument #2 to 'lshift' (number expected, got no value)"),
    CASE("return bit.band(1,nil)", "-ERR user_script:1: bad argument #2 to 'band' (number expected, got nil)"),
    CASE("return bit.band({},1)", "-ERR user_script:1: bad argument #1 to 'band' (number expected, got table)"),
    CASE("return bit.tohex(255,1.5)", "$2\r\nff\r\n"),
};
// clang-format on

static void test_cases(void **state)
{
    (void)state;
    cases_check(cases, COUNT_OF(cases));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_cases),
    };
    return cmocka_run_group_tests(tests, cases_set_up, cases_tear_down);
}
