/* Compares Lua's cmsgpack library with Redis's. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "shard/base/attr.h"
#include "tests/unit/shard/script/cases.h"

// clang-format off
static const struct case_of_redis cases[] = {
    CASE("return cmsgpack.pack()", "-ERR user_script:1: bad argument #0 to 'pack' (MessagePack pack needs input.)"),
    CASE("return cmsgpack.pack(1,2,-1,-33,127,128,255,256,65535,65536,4294967295,4294967296,-128,-129,-32768,-32769,-2147483648,-2147483649)", "$62\r\n\001\002\377\320\337\177\314\200\314\377\315\001\000\315\377\377\316\000\001\000\000\316\377\377\377\377\317\000\000\000\001\000\000\000\000\320\200\321\377\177\321\200\000\322\377\377\177\377\322\200\000\000\000\323\377\377\377\377\177\377\377\377\r\n"),
    CASE("return cmsgpack.pack(9223372036854775807)", "$5\r\n\312_\000\000\000\r\n"),
    CASE("return cmsgpack.pack(9223372036854774784)", "$9\r\n\317\177\377\377\377\377\377\374\000\r\n"),
    CASE("return cmsgpack.pack(-9223372036854775808)", "$9\r\n\323\200\000\000\000\000\000\000\000\r\n"),
    CASE("return cmsgpack.pack(18446744073709551615)", "$5\r\n\312_\200\000\000\r\n"),
    CASE("return cmsgpack.pack(1e300)", "$9\r\n\313~7\344<\210\000u\234\r\n"),
    CASE("return cmsgpack.pack(1.5)", "$5\r\n\312?\300\000\000\r\n"),
    CASE("return cmsgpack.pack(0.1)", "$9\r\n\313?\271\231\231\231\231\231\232\r\n"),
    CASE("return cmsgpack.pack(1/0)", "$5\r\n\312\177\200\000\000\r\n"),
    CASE("return cmsgpack.pack(0/0)", "$9\r\n\313" NAN_FIRST_BYTE "\370\000\000\000\000\000\000\r\n"),
    CASE("return cmsgpack.pack(-0.0)", "$1\r\n\000\r\n"),
    CASE("return cmsgpack.pack(true,false,nil)", "$3\r\n\303\302\300\r\n"),
    CASE("return cmsgpack.pack('',string.rep('a',31))", "$33\r\n\240\277aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa\r\n"),
    CASE("return cmsgpack.pack(string.rep('a',32))", "$34\r\n\331 aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa\r\n"),
    CASE("return #cmsgpack.pack(string.rep('a',256))", ":259\r\n"),
    CASE("return #cmsgpack.pack(string.rep('a',65536))", ":65541\r\n"),
    CASE("return cmsgpack.pack({})", "$1\r\n\220\r\n"),
    CASE("return cmsgpack.pack({1,2,3})", "$4\r\n\223\001\002\003\r\n"),
    CASE("return cmsgpack.pack({1,nil,3})", "$5\r\n\202\001\001\003\003\r\n"),
    CASE("return cmsgpack.pack({a=1})", "$4\r\n\201\241a\001\r\n"),
    CASE("return cmsgpack.pack({[1]=1,[3]=3})", "$5\r\n\202\001\001\003\003\r\n"),
    CASE("return cmsgpack.pack({[0]=1})", "$3\r\n\201\000\001\r\n"),
    CASE("return cmsgpack.pack({[1.5]=1})", "$7\r\n\201\312?\300\000\000\001\r\n"),
    CASE("return cmsgpack.pack(function() end)", "$1\r\n\300\r\n"),
    CASE("return cmsgpack.pack(cjson.null)", "$1\r\n\300\r\n"),
    CASE("local t={} for i=1,20 do t={t} end return cmsgpack.pack(t)", "$17\r\n\221\221\221\221\221\221\221\221\221\221\221\221\221\221\221\221\300\r\n"),
    CASE("local t={} for i=1,20 do t={a=t} end return cmsgpack.pack(t)", "$49\r\n\201\241a\201\241a\201\241a\201\241a\201\241a\201\241a\201\241a\201\241a\201\241a\201\241a\201\241a\201\241a\201\241a\201\241a\201\241a\201\241a\300\r\n"),
    CASE("local t={} for i=1,20 do t[i]=i end return cmsgpack.pack(t)", "$23\r\n\334\000\024\001\002\003\004\005\006\007\010\011\n\013\014\r\016\017\020\021\022\023\024\r\n"),
    CASE("return cmsgpack.unpack('')", "$-1\r\n"),
    CASE("return cmsgpack.unpack()", "-ERR user_script:1: bad argument #1 to 'unpack' (string expected, got no value)"),
    CASE("return cmsgpack.unpack(5)", ":53\r\n"),
    CASE("return {cmsgpack.unpack('\\1\\2\\3')}", "*3\r\n:1\r\n:2\r\n:3\r\n"),
    CASE("return cmsgpack.unpack('\\204')", "-ERR user_script:1: Missing bytes in input."),
    CASE("return cmsgpack.unpack('\\193')", "-ERR user_script:1: Bad data format in input."),
    CASE("return cmsgpack.unpack('\\146\\1')", "-ERR user_script:1: Missing bytes in input."),
    CASE("return cmsgpack.unpack('\\199\\1\\1')", "-ERR user_script:1: Bad data format in input."),
    CASE("return cmsgpack.unpack('\\212\\1\\1')", "-ERR user_script:1: Bad data format in input."),
    CASE("return {cmsgpack.unpack_one('\\1\\2\\3')}", "*2\r\n:1\r\n:1\r\n"),
    CASE("return {cmsgpack.unpack_one('\\1\\2\\3',1)}", "*2\r\n:2\r\n:2\r\n"),
    CASE("return {cmsgpack.unpack_one('\\1\\2\\3',2)}", "*2\r\n:-1\r\n:3\r\n"),
    CASE("return {cmsgpack.unpack_one('\\1\\2\\3',3)}", "*1\r\n:-1\r\n"),
    CASE("return {cmsgpack.unpack_one('\\1\\2\\3',4)}", "-ERR user_script:1: Start offset 4 greater than input length 3."),
    CASE("return {cmsgpack.unpack_one('\\1\\2\\3',-1)}", "-ERR user_script:1: Invalid request to unpack with offset of -1 and limit of 3."),
    CASE("return {cmsgpack.unpack_limit('\\1\\2\\3',2)}", "*3\r\n:2\r\n:1\r\n:2\r\n"),
    CASE("return {cmsgpack.unpack_limit('\\1\\2\\3',2,1)}", "*3\r\n:-1\r\n:2\r\n:3\r\n"),
    CASE("return {cmsgpack.unpack_limit('\\1\\2\\3',0)}", "*3\r\n:1\r\n:2\r\n:3\r\n"),
    CASE("return {cmsgpack.unpack_limit('\\1\\2\\3',-1)}", "-ERR user_script:1: Invalid request to unpack with offset of 0 and limit of 3."),
    CASE("return {cmsgpack.unpack_limit('\\1\\2\\3',5)}", "*4\r\n:-1\r\n:1\r\n:2\r\n:3\r\n"),
    CASE("return {cmsgpack.unpack_limit('\\1\\2\\3',2,5)}", "-ERR user_script:1: Start offset 5 greater than input length 3."),
    CASE("return {cmsgpack.unpack_limit('\\1\\2\\3')}", "-ERR user_script:1: bad argument #2 to 'unpack_limit' (number expected, got no value)"),
    CASE("return tostring(cmsgpack.unpack('\\207\\255\\255\\255\\255\\255\\255\\255\\255'))", "$2\r\n-1\r\n"),
    CASE("return tostring(cmsgpack.unpack('\\211\\255\\255\\255\\255\\255\\255\\255\\254'))", "$2\r\n-2\r\n"),
    CASE("return tostring(cmsgpack.unpack('\\202\\63\\192\\0\\0'))", "$3\r\n1.5\r\n"),
    CASE("return tostring(cmsgpack.unpack('\\203\\63\\185\\153\\153\\153\\153\\153\\154'))", "$3\r\n0.1\r\n"),
    CASE("return cmsgpack.unpack('\\129\\161a\\1').a", ":1\r\n"),
    CASE("return cmsgpack.unpack('\\129\\192\\1')", "-ERR table index is nil"),
    CASE("return cmsgpack.unpack('\\129\\203\\127\\248\\0\\0\\0\\0\\0\\0\\1')", "-ERR table index is NaN"),
    CASE("return cmsgpack.unpack('\\221\\255\\255\\255\\255')", "-ERR user_script:1: Missing bytes in input."),
    CASE("return cmsgpack.unpack('\\219\\255\\255\\255\\255')", "-ERR user_script:1: Missing bytes in input."),
    CASE("return cmsgpack.unpack(string.rep('\\145',20))", "-ERR user_script:1: Missing bytes in input."),
    CASE("return cmsgpack.unpack(string.rep('\\145',300)..'\\1')~=nil", ":1\r\n"),
    CASE("return cmsgpack.unpack('\\196\\2ab')", "-ERR user_script:1: Bad data format in input."),
    CASE("return cmsgpack.unpack('\\197\\0\\2ab')", "-ERR user_script:1: Bad data format in input."),
    CASE("return cmsgpack.unpack('\\217\\2ab')", "$2\r\nab\r\n"),
    CASE("return cmsgpack.unpack('\\192')==nil", ":1\r\n"),
    CASE("return {cmsgpack.unpack('\\194\\195')}", "*2\r\n$-1\r\n:1\r\n"),
    CASE("return {cmsgpack.unpack(cmsgpack.pack(1,'a',{1,2},nil,true))}", "*3\r\n:1\r\n$1\r\na\r\n*2\r\n:1\r\n:2\r\n"),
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
