/* Compares Lua's struct library with Redis's. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "shard/base/attr.h"
#include "tests/unit/shard/script/cases.h"

// clang-format off
static const struct case_of_redis cases[] = {
    CASE("return struct.pack('b')", "-ERR user_script:1: bad argument #2 to 'pack' (number expected, got nil)"),
    CASE("return struct.pack()", "-ERR user_script:1: bad argument #1 to 'pack' (string expected, got no value)"),
    CASE("return struct.pack('b',1)", "$1\r\n\001\r\n"),
    CASE("return struct.pack('b',300)", "$1\r\n,\r\n"),
    CASE("return struct.pack('>h',1)", "$2\r\n\000\001\r\n"),
    CASE("return struct.pack('<i',1)", "$4\r\n\001\000\000\000\r\n"),
    CASE("return struct.pack('>l',1)", "$8\r\n\000\000\000\000\000\000\000\001\r\n"),
    CASE("return struct.pack('>T',1)", "$8\r\n\000\000\000\000\000\000\000\001\r\n"),
    CASE("return struct.pack('>i3',1)", "$3\r\n\000\000\001\r\n"),
    CASE("return struct.pack('>I3',-1)", "$3\r\n\377\377\377\r\n"),
    CASE("return struct.pack('i33',1)", "-ERR user_script:1: integral size 33 is larger than limit of 32"),
    CASE("return struct.pack('i32',1)", "$32\r\n\001\000\000\000\000\000\000\000\000\000\000\000\000\000\000\000\000\000\000\000\000\000\000\000\000\000\000\000\000\000\000\000\r\n"),
    CASE("return struct.pack('<i16',-2)", "$16\r\n\376\377\377\377\377\377\377\377\000\000\000\000\000\000\000\000\r\n"),
    CASE("return struct.pack('i0',1)", "$0\r\n\r\n"),
    CASE("return struct.pack('>f',1.5)", "$4\r\n?\300\000\000\r\n"),
    CASE("return struct.pack('>d',1.5)", "$8\r\n?\370\000\000\000\000\000\000\r\n"),
    CASE("return struct.pack('s','abc')", "$4\r\nabc\000\r\n"),
    CASE("return struct.pack('c2','abc')", "$2\r\nab\r\n"),
    CASE("return struct.pack('c5','abc')", "-ERR user_script:1: bad argument #3 to 'pack' (string too short)"),
    CASE("return struct.pack('c0','abc')", "$3\r\nabc\r\n"),
    CASE("return struct.pack('c','abc')", "$1\r\na\r\n"),
    CASE("return struct.pack('x')", "$1\r\n\000\r\n"),
    CASE("return struct.pack('bxb',1,2)", "$3\r\n\001\000\002\r\n"),
    CASE("return struct.pack('!bi',1,2)", "$8\r\n\001\000\000\000\002\000\000\000\r\n"),
    CASE("return struct.pack('!4bl',1,2)", "$12\r\n\001\000\000\000\002\000\000\000\000\000\000\000\r\n"),
    CASE("return struct.pack('!3b',1)", "-ERR user_script:1: alignment 3 is not a power of 2"),
    CASE("return struct.pack('!64b',1)", "$1\r\n\001\r\n"),
    CASE("return struct.pack('bi',1,2)", "$5\r\n\001\002\000\000\000\r\n"),
    CASE("return struct.pack('y',1)", "-ERR user_script:1: bad argument #1 to 'pack' (invalid format option 'y')"),
    CASE("return struct.pack(' b b',1,2)", "$2\r\n\001\002\r\n"),
    CASE("return struct.pack('=b',1)", "-ERR user_script:1: bad argument #1 to 'pack' (invalid format option '=')"),
    CASE("return struct.pack('@b',1)", "-ERR user_script:1: bad argument #1 to 'pack' (invalid format option '@')"),
    CASE("return struct.pack('b','x')", "-ERR user_script:1: bad argument #2 to 'pack' (number expected, got string)"),
    CASE("return struct.pack('>I',4294967295)", "$4\r\n\377\377\377\377\r\n"),
    CASE("return struct.pack('>I',4294967296)", "$4\r\n\000\000\000\000\r\n"),
    CASE("return struct.pack('>L',18446744073709551615)", "$8\r\n\000\000\000\000\000\000\000\000\r\n"),
    CASE("return struct.pack('>b',-1)", "$1\r\n\377\r\n"),
    CASE("return {struct.unpack('bb','\\1\\2')}", "*3\r\n:1\r\n:2\r\n:3\r\n"),
    CASE("return {struct.unpack('bb','\\1')}", "-ERR user_script:1: bad argument #2 to 'unpack' (data string too short)"),
    CASE("return {struct.unpack('b','\\1\\2',2)}", "*2\r\n:2\r\n:3\r\n"),
    CASE("return {struct.unpack('b','\\1\\2',3)}", "-ERR user_script:1: bad argument #2 to 'unpack' (data string too short)"),
    CASE("return {struct.unpack('b','\\1\\2',0)}", "-ERR user_script:1: bad argument #3 to 'unpack' (offset must be 1 or greater)"),
    CASE("return {struct.unpack('b','\\1\\2',-1)}", "-ERR user_script:1: bad argument #2 to 'unpack' (data string too short)"),
    CASE("return {struct.unpack('B','\\255')}", "*2\r\n:255\r\n:2\r\n"),
    CASE("return {struct.unpack('b','\\255')}", "*2\r\n:-1\r\n:2\r\n"),
    CASE("return {struct.unpack('>I3','\\1\\2\\3')}", "*2\r\n:66051\r\n:4\r\n"),
    CASE("return {struct.unpack('>i3','\\255\\255\\254')}", "*2\r\n:-2\r\n:4\r\n"),
    CASE("return {struct.unpack('s','abc\\0def')}", "*2\r\n$3\r\nabc\r\n:5\r\n"),
    CASE("return {struct.unpack('s','abc')}", "-ERR user_script:1: unfinished string in data"),
    CASE("return {struct.unpack('c2','abc')}", "*2\r\n$2\r\nab\r\n:3\r\n"),
    CASE("return {struct.unpack('c0','abc')}", "-ERR user_script:1: format 'c0' needs a previous size"),
    CASE("return {struct.unpack('bc0','\\2abc')}", "*2\r\n$2\r\nab\r\n:4\r\n"),
    CASE("return {struct.unpack('c','abc')}", "*2\r\n$1\r\na\r\n:2\r\n"),
    CASE("return {struct.unpack('c5','abc')}", "-ERR user_script:1: bad argument #2 to 'unpack' (data string too short)"),
    CASE("return {struct.unpack('xb','\\1\\2')}", "*2\r\n:2\r\n:3\r\n"),
    CASE("return {tostring(struct.unpack('>f','\\63\\192\\0\\0'))}", "*1\r\n$3\r\n1.5\r\n"),
    CASE("return {struct.unpack('>d','\\63\\248\\0\\0\\0\\0\\0\\0')}", "*2\r\n:1\r\n:9\r\n"),
    CASE("return {struct.unpack('!4bi','\\1\\0\\0\\0\\2\\0\\0\\0')}", "*3\r\n:1\r\n:2\r\n:9\r\n"),
    CASE("return struct.size('bhilT')", ":23\r\n"),
    CASE("return struct.size('!8bd')", ":16\r\n"),
    CASE("return struct.size('s')", "-ERR user_script:1: bad argument #1 to 'size' (option 's' has no fixed size)"),
    CASE("return struct.size('c0')", "-ERR user_script:1: bad argument #1 to 'size' (option 'c0' has no fixed size)"),
    CASE("return struct.size('c10i3')", ":13\r\n"),
    CASE("return struct.size('fd')", ":12\r\n"),
    CASE("return struct.size('')", ":0\r\n"),
    CASE("return struct.size('c999999999999')", "-ERR user_script:1: integral size overflow"),
    CASE("return struct.size('c2147483647c2147483647')", ":4294967294\r\n"),
    CASE("return struct.size('i99999999999999999999')", "-ERR user_script:1: integral size overflow"),
    CASE("return struct.unpack('c2147483647c2147483647','a')", "-ERR user_script:1: bad argument #2 to 'unpack' (data string too short)"),
    CASE("return {struct.unpack('>L','\\255\\255\\255\\255\\255\\255\\255\\255')}", "*2\r\n:-9223372036854775808\r\n:9\r\n"),
    CASE("return {struct.unpack('>l','\\255\\255\\255\\255\\255\\255\\255\\255')}", "*2\r\n:-1\r\n:9\r\n"),
    CASE("return {struct.unpack('<i16','\\1\\0\\0\\0\\0\\0\\0\\0\\0\\0\\0\\0\\0\\0\\0\\0')}", "*2\r\n:1\r\n:17\r\n"),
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
