/* Runs the fuzz target of the script libraries on random inputs from a fixed seed, so that every
 * test run includes some fuzzing. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "shard/base/attr.h"
#include "shard/base/bytes.h"
#include "shard/base/rng.h"
#include "tests/unit/shard/script/libs.h"

#define INPUTS 20000u

static const struct bytes seeds[] = {
    BYTES_LIT("\000{\"a\":[1,2.5,null,true,\"\\u20ac\\n\"],\"b\":{}}"),
    BYTES_LIT("\000[[[[]]],-1e5,\"\\ud83d\\ude00\",0x10,nan]"),
    BYTES_LIT("\001\202\241a\223\001\313\077\271\231\231\231\231\231\232\300\241b\332\000\002xy"),
    BYTES_LIT("\002>!4bhi3Lfdsc2bc0x;aaaabbbbccccddddeeeeffffgggghhhh\000iiii\002jj"),
    BYTES_LIT("\003^(%a+)%s*=%s*([^,]-)%b()%f[%w]x*$;key = value(a(b)c) xx"),
    BYTES_LIT("\003(a*)(b-)%1[a-c]?;aaabbbaaabcc"),
    BYTES_LIT("\004%5.2f %-10s %q %x %d%%;text"),
    BYTES_LIT(
        "\005local function f(a, ...) --[[x]] local s = \"\\d\\n\" .. [=[ ]] ]=] return arg.n end"),
};

static void change(struct rng *r, uint8_t *data, size_t *len)
{
    static const char likely_ones[] = "{}[]()\"\\%*+-?.,:;0189aZ\377\200\n";
    size_t at = 1 + (size_t)rng_below(r, *len - 1);
    switch (rng_below(r, 4)) {
    case 0:
        data[at] = (uint8_t)rng_next(r);
        break;
    case 1:
        data[at] = (uint8_t)likely_ones[rng_below(r, sizeof likely_ones)];
        break;
    case 2:
        memmove(data + at, data + at + 1, *len - at - 1);
        *len -= *len > 2;
        break;
    default:
        memmove(data + at + 1, data + at, *len - at);
        ++*len;
    }
}

static void test_drawn(void **state)
{
    (void)state;
    struct rng r;
    rng_seed(&r, 51);
    for (uint32_t i = 0; i < INPUTS; i++) {
        uint8_t data[256];
        struct bytes seed = seeds[rng_below(&r, COUNT_OF(seeds))];
        size_t len = seed.len;
        memcpy(data, seed.data, len);
        for (uint64_t n = rng_below(&r, 12); n > 0; n--)
            change(&r, data, &len);
        libs_try(data, len);
    }
    libs_close();
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_drawn)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
