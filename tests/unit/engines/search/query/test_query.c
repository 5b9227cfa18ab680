/* Tests that the parser of queries asks for memory before it copies a long parameter. */
#include "engines/search/query/query.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"

#define TAG_BYTES (4u << 20)

/* Returns false if the query is refused for memory, while the process has `room` bytes left. */
static bool reads_long_tag(size_t room)
{
    static uint8_t tag[TAG_BYTES];
    struct bytes params[] = {BYTES_LIT("p"), bytes_view(memset(tag, 'x', sizeof tag), sizeof tag)};
    struct buf why = {.tag = MEM_EXEC};
    struct arena arena;
    struct query q;
    arena_init(&arena);
    struct pages pages = headroom_read_pages();
    headroom_set_limit(pages.resident - pages.of_files + room);
    bool ok = query_read(&q, BYTES_LIT("@g:{$p}"), QUERY_DIALECT_2,
                         (struct args){.v = params, .count = 2}, &arena, &why);
    headroom_set_limit(0);
    assert_true(bytes_equal(buf_bytes(&why), bytes_of(ok ? "" : ERR_BUDGET)));
    arena_free(&arena);
    buf_free(&why);
    return ok;
}

static void test_a_long_parameter_needs_room_for_its_copies(void **state)
{
    (void)state;
    assert_false(reads_long_tag(TAG_BYTES));
    assert_true(reads_long_tag(16 * TAG_BYTES));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_long_parameter_needs_room_for_its_copies),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
