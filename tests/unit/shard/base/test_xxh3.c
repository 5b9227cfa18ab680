/* Compares with the digests that DIGEST returns in redis-server 8.4. The input is the alphabet,
 * repeated to lengths on both sides of each point where XXH3 changes its method. */
#include "shard/base/xxh3.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static const struct {
    size_t len;
    uint64_t digest;
} known[] = {
    {0, 0x2d06800538d394c2},    {1, 0xe6c632b61e964e1f},    {2, 0xa873719c24d5735c},
    {3, 0x78af5f94892f3950},    {4, 0x6497a96f53a89890},    {7, 0x5a40dc3fd44c052f},
    {8, 0x6f45a76842a96483},    {9, 0xe0dde4fc174590a0},    {16, 0x3d3ccac9af14d8a8},
    {17, 0xca7f3571df47cacf},   {31, 0x7486490ed1524498},   {32, 0x721f9b13256c3123},
    {33, 0x058046b5385c21f9},   {64, 0x101fc40ce7f1f785},   {65, 0x1035caa3cab1636f},
    {96, 0xdd382c734addd887},   {97, 0x997d5af28f0816ff},   {127, 0xc37a64e55d388ae5},
    {128, 0x3e99edc6c76f21c6},  {129, 0x852cb20608c9d2c7},  {144, 0x1b673535414321d9},
    {160, 0x67dfffff88ffa5d5},  {239, 0x07a82bb3630514cb},  {240, 0xea0e0f78188232ed},
    {241, 0xbb0a906af5b5c211},  {255, 0xa5322cf317f47b15},  {256, 0x81c9c1c2f95365a6},
    {511, 0x729d485ff1ce07d0},  {512, 0x169887a206a45c62},  {1023, 0x72071fc15ab79164},
    {1024, 0x5e6a406e127165a8}, {1025, 0xc180534771fac3f5}, {1088, 0x94de54c04a05382f},
    {2047, 0xf65126737a988d12}, {2048, 0x98938f19774cafef}, {2049, 0xa8593caffc7bb0b4},
    {5000, 0xeb0f5845c1ec4cc2},
};

static void test_known_digests(void **state)
{
    (void)state;
    uint8_t text[5000];
    for (size_t i = 0; i < sizeof text; i++)
        text[i] = (uint8_t)('a' + i % 26);
    for (size_t i = 0; i < sizeof known / sizeof *known; i++)
        assert_true(xxh3(bytes_view(text, known[i].len)) == known[i].digest);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_known_digests)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
