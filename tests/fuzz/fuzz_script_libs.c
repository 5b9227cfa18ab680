/* tests/fuzz/fuzz_script_libs.c: fuzzes the C functions that Lua scripts can call: cjson, cmsgpack,
 * struct, patterns and format. The unit test test_script_drawn runs the same checks on random
 * inputs. */
#include "tests/unit/shard/script/libs.c"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    libs_try(data, size);
    return 0;
}
