/* Compares Lua's cjson library with Redis's. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "shard/base/attr.h"
#include "tests/unit/shard/script/cases.h"

// clang-format off
static const struct case_of_redis cases[] = {
    CASE("return cjson.encode()", "-ERR user_script:1: bad argument #1 to 'encode' (expected 1 argument)"),
    CASE("return cjson.encode(1,2)", "-ERR user_script:1: bad argument #1 to 'encode' (expected 1 argument)"),
    CASE("return cjson.encode({[1.5]=1})", "$9\r\n{\"1.5\":1}\r\n"),
    CASE("return cjson.encode({[true]=1})", "-ERR user_script:1: Cannot serialise boolean: table key must be a number or string"),
    CASE("return cjson.encode({[-1]=1,[3]=2})", "$14\r\n{\"-1\":1,\"3\":2}\r\n"),
    CASE("return cjson.encode({[10]=1})", "$48\r\n[null,null,null,null,null,null,null,null,null,1]\r\n"),
    CASE("return cjson.encode(0/0)", "-ERR user_script:1: Cannot serialise number: must not be NaN or Inf"),
    CASE("return cjson.encode(-1/0)", "-ERR user_script:1: Cannot serialise number: must not be NaN or Inf"),
    CASE("return cjson.encode(function() end)", "-ERR user_script:1: Cannot serialise function: type not supported"),
    CASE("return cjson.encode({a=string.rep})", "-ERR user_script:1: Cannot serialise function: type not supported"),
    CASE("return cjson.encode(1e100)", "$6\r\n1e+100\r\n"),
    CASE("return cjson.encode(0.1)", "$3\r\n0.1\r\n"),
    CASE("return cjson.encode(123456789012345678)", "$19\r\n1.2345678901235e+17\r\n"),
    CASE("return cjson.encode('a/b\\127\\1\\\"\\\\\\200')", "$23\r\n\"a\\/b\\u007f\\u0001\\\"\\\\\310\"\r\n"),
    CASE("local t={} for i=1,2000 do t={t} end return cjson.encode(t)", "-ERR user_script:1: Cannot serialise, excessive nesting (1001)"),
    CASE("local t={} for i=1,999 do t={t} end return #cjson.encode(t)", ":2000\r\n"),
    CASE("local t={} for i=1,1000 do t={t} end return #cjson.encode(t)", "-ERR user_script:1: Cannot serialise, excessive nesting (1001)"),
    CASE("return cjson.decode('')", "-ERR user_script:1: Expected value but found T_END at character 1"),
    CASE("return cjson.decode('  ')", "-ERR user_script:1: Expected value but found T_END at character 3"),
    CASE("return cjson.decode('{')", "-ERR user_script:1: Expected object key string but found T_END at character 2"),
    CASE("return cjson.decode('[1')", "-ERR user_script:1: Expected comma or array end but found T_END at character 3"),
    CASE("return cjson.decode('[1,]')", "-ERR user_script:1: Expected value but found T_ARR_END at character 4"),
    CASE("return cjson.decode('{1:2}')", "-ERR user_script:1: Expected object key string but found T_NUMBER at character 2"),
    CASE("return cjson.decode('{\"a\" 2}')", "-ERR user_script:1: Expected colon but found T_NUMBER at character 6"),
    CASE("return cjson.decode('{\"a\":2 \"b\"}')", "-ERR user_script:1: Expected comma or object end but found T_STRING at character 8"),
    CASE("return cjson.decode('[1] x')", "-ERR user_script:1: Expected the end but found invalid token at character 5"),
    CASE("return cjson.decode('nul')", "-ERR user_script:1: Expected value but found invalid token at character 1"),
    CASE("return cjson.decode('\"abc')", "-ERR user_script:1: Expected value but found unexpected end of string at character 5"),
    CASE("return cjson.decode('\"a\\\\qc\"')", "-ERR user_script:1: Expected value but found invalid escape code at character 3"),
    CASE("return cjson.decode('\"a\\\\u12x4\"')", "-ERR user_script:1: Expected value but found invalid unicode escape code at character 3"),
    CASE("return cjson.decode('\"\\\\ud800\"')", "-ERR user_script:1: Expected value but found invalid unicode escape code at character 2"),
    CASE("return cjson.decode('\"\\\\ud83d\\\\ude00\"')", "$4\r\n\360\237\230\200\r\n"),
    CASE("return cjson.decode('\"\\\\ude00\"')", "-ERR user_script:1: Expected value but found invalid unicode escape code at character 2"),
    CASE("return cjson.decode('\"a\\nb\"')", "$3\r\na\nb\r\n"),
    CASE("return tostring(cjson.decode('nan'))", "$3\r\nnan\r\n"),
    CASE("return tostring(cjson.decode('-inf'))", "$4\r\n-inf\r\n"),
    CASE("return tostring(cjson.decode('+1'))", "$1\r\n1\r\n"),
    CASE("return tostring(cjson.decode('.5'))", "-ERR user_script:1: Expected value but found invalid token at character 1"),
    CASE("return tostring(cjson.decode('1.'))", "$1\r\n1\r\n"),
    CASE("return tostring(cjson.decode('1.e3x'))", "-ERR user_script:1: Expected the end but found invalid token at character 5"),
    CASE("return tostring(cjson.decode('-'))", "-ERR user_script:1: Expected value but found invalid number at character 1"),
    CASE("return tostring(cjson.decode('1 2'))", "-ERR user_script:1: Expected the end but found T_NUMBER at character 3"),
    CASE("return tostring(cjson.decode('NaN'))", "$3\r\nnan\r\n"),
    CASE("return tostring(cjson.decode('Infinity'))", "$3\r\ninf\r\n"),
    CASE("return cjson.decode('a\\0')", "-ERR user_script:1: JSON parser does not support UTF-16 or UTF-32"),
    CASE("return cjson.decode('\\0\\0')", "-ERR user_script:1: JSON parser does not support UTF-16 or UTF-32"),
    CASE("return cjson.decode(string.rep('[',1001))", "-ERR user_script:1: Found too many nested data structures (1001) at character 1001"),
    CASE("return cjson.decode(string.rep('[',1000))", "-ERR user_script:1: Expected value but found T_END at character 1001"),
    CASE("return cjson.decode()", "-ERR user_script:1: bad argument #1 to 'decode' (expected 1 argument)"),
    CASE("return cjson.decode({})", "-ERR user_script:1: bad argument #1 to 'decode' (string expected, got table)"),
    CASE("return cjson.decode('1','2')", "-ERR user_script:1: bad argument #1 to 'decode' (expected 1 argument)"),
    CASE("return tostring(cjson.decode('null'))", "$15\r\nuserdata: (nil)\r\n"),
    CASE("return cjson.decode('null')==cjson.null", ":1\r\n"),
    CASE("return type(cjson.null)", "$8\r\nuserdata\r\n"),
    CASE("return cjson.null", "$-1\r\n"),
    CASE("return cjson.encode_max_depth()", ":1000\r\n"),
    CASE("return cjson.encode_max_depth(0)", "-ERR user_script:1: bad argument #1 to 'encode_max_depth' (expected integer between 1 and 2147483647)"),
    CASE("return cjson.encode_max_depth('x')", "-ERR user_script:1: bad argument #1 to 'encode_max_depth' (number expected, got string)"),
    CASE("return cjson.decode_max_depth()", ":1000\r\n"),
    CASE("return cjson.encode_number_precision()", ":14\r\n"),
    CASE("return cjson.encode_number_precision(17)", "-ERR user_script:1: bad argument #1 to 'encode_number_precision' (expected integer between 1 and 14)"),
    CASE("return cjson.encode(0.1)", "$3\r\n0.1\r\n"),
    CASE("return cjson.encode_number_precision(0)", "-ERR user_script:1: bad argument #1 to 'encode_number_precision' (expected integer between 1 and 14)"),
    CASE("return cjson.encode_number_precision(18)", "-ERR user_script:1: bad argument #1 to 'encode_number_precision' (expected integer between 1 and 14)"),
    CASE("return cjson.encode_number_precision(14)", ":14\r\n"),
    CASE("return tostring(cjson.decode('1e400'))", "$3\r\ninf\r\n"),
    CASE("local c=cjson.new() return c.encode({1})", "$3\r\n[1]\r\n"),
    CASE("return cjson.new(1)", "*0\r\n"),
    CASE("return cjson.encode({1,2,nil,4})", "$12\r\n[1,2,null,4]\r\n"),
    CASE("return cjson.encode({a=1,[1]=2})", "$13\r\n{\"a\":1,\"1\":2}\r\n"),
    CASE("return cjson.encode({['1']=1,[2]=5})", "$13\r\n{\"1\":1,\"2\":5}\r\n"),
    CASE("return cjson.encode({[1]=1,[2.5]=5})", "$15\r\n{\"1\":1,\"2.5\":5}\r\n"),
    CASE("return cjson.encode({{},{}, a=nil})", "$7\r\n[{},{}]\r\n"),
    CASE("return cjson.encode(cjson.decode('[]'))", "$2\r\n{}\r\n"),
    CASE("return cjson.encode(cjson.decode('{}'))", "$2\r\n{}\r\n"),
    CASE("return cjson.encode(cjson.decode('{\"a\":null}'))", "$10\r\n{\"a\":null}\r\n"),
    CASE("return cjson.decode('{\"1\":5}')['1']", ":5\r\n"),
    CASE("return cjson.decode('{\"1\":5}')[1]", "$-1\r\n"),
    CASE("return cjson.encode('')", "$2\r\n\"\"\r\n"),
    CASE("return cjson.encode(nil)", "$4\r\nnull\r\n"),
    CASE("return cjson.encode(true)", "$4\r\ntrue\r\n"),
    CASE("return cjson.encode(-0.0)", "$2\r\n-0\r\n"),
    CASE("return cjson.encode({[0]=1})", "$7\r\n{\"0\":1}\r\n"),
    CASE("return cjson.encode({x={y={function() end}}})", "-ERR user_script:1: Cannot serialise function: type not supported"),
    CASE("return cjson.decode('{\"a\":1}x')", "-ERR user_script:1: Expected the end but found invalid token at character 8"),
    CASE("return cjson.decode(5)", ":5\r\n"),
    CASE("return cjson.decode('tru')", "-ERR user_script:1: Expected value but found invalid token at character 1"),
    CASE("return cjson.decode('truex')", "-ERR user_script:1: Expected the end but found invalid token at character 5"),
    CASE("return cjson.decode('[1}')", "-ERR user_script:1: Expected comma or array end but found T_OBJ_END at character 3"),
    CASE("return cjson.decode(']')", "-ERR user_script:1: Expected value but found T_ARR_END at character 1"),
    CASE("return cjson.decode(':')", "-ERR user_script:1: Expected value but found T_COLON at character 1"),
    CASE("return cjson.decode(\"{'a':1}\")", "-ERR user_script:1: Expected object key string but found invalid token at character 2"),
    CASE("return cjson.decode('{\"a\":}')", "-ERR user_script:1: Expected value but found T_OBJ_END at character 6"),
    CASE("return cjson.decode('{\"a\":1,}')", "-ERR user_script:1: Expected object key string but found T_OBJ_END at character 8"),
    CASE("return cjson.decode('{,}')", "-ERR user_script:1: Expected object key string but found T_COMMA at character 2"),
    CASE("return cjson.decode('//')", "-ERR user_script:1: Expected value but found invalid token at character 1"),
    CASE("return cjson.decode('\"\\\\/\\\\b\\\\f\\\\n\\\\r\\\\t\\\\\"\\\\\\\\\"')", "$8\r\n/\010\014\n\r\011\"\\\r\n"),
    CASE("return cjson.decode('\"\\\\u0000a\"')", "$2\r\n\000a\r\n"),
    CASE("return cjson.decode('\"\\\\u00e9\\\\u20ac\"')", "$5\r\n\303\251\342\202\254\r\n"),
    CASE("return cjson.decode('\"\\\\ud83d\\\\u0041\"')", "-ERR user_script:1: Expected value but found invalid unicode escape code at character 2"),
    CASE("return cjson.decode('\"\\\\ud83dx\"')", "-ERR user_script:1: Expected value but found invalid unicode escape code at character 2"),
};
// clang-format on

static void test_cases(void **state)
{
    (void)state;
    cases_check(cases, COUNT_OF(cases));
}

/* A script's settings end with the script, and each table from cjson.new() has its own. */
static const struct case_of_redis settings[] = {
    CASE("return cjson.encode({[11]=1})",
         "-ERR user_script:1: Cannot serialise table: excessively sparse array"),
    CASE("cjson.encode_sparse_array(true) return cjson.encode({[1000]=1})",
         "$10\r\n{\"1000\":1}\r\n"),
    CASE("cjson.encode_sparse_array(false,0) return #cjson.encode({[11]=1})", ":53\r\n"),
    CASE("return cjson.encode({[11]=1})",
         "-ERR user_script:1: Cannot serialise table: excessively sparse array"),
    CASE("cjson.encode_invalid_numbers(true) return {cjson.encode(0/0),cjson.encode(-1/0)}",
         "*2\r\n$3\r\nnan\r\n$4\r\n-inf\r\n"),
    CASE("cjson.encode_invalid_numbers('null') return cjson.encode(1/0)", "$4\r\nnull\r\n"),
    CASE("cjson.decode_invalid_numbers(false) return cjson.decode('01')",
         "-ERR user_script:1: Expected value but found invalid number at character 1"),
    CASE("cjson.decode_invalid_numbers(false) return cjson.decode('nan')",
         "-ERR user_script:1: Expected value but found invalid token at character 1"),
    CASE("cjson.encode_number_precision(3) return cjson.encode(1/3)", "$5\r\n0.333\r\n"),
    CASE("cjson.encode_max_depth(1) return cjson.encode({{}})",
         "-ERR user_script:1: Cannot serialise, excessive nesting (2)"),
    CASE("local c = cjson.new() c.encode_max_depth(1) return cjson.encode({{}})", "$4\r\n[{}]\r\n"),
};

static void test_settings(void **state)
{
    (void)state;
    cases_check(settings, COUNT_OF(settings));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_cases),
        cmocka_unit_test(test_settings),
    };
    return cmocka_run_group_tests(tests, cases_set_up, cases_tear_down);
}
