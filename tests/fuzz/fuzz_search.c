/* tests/fuzz/fuzz_search.c: fuzzes the parsers of the FT.* commands: queries, expressions, index
 * definitions and options. The first byte selects the parser, and each line is an argument. The
 * sanitizers check memory accesses. An error must have a message, and accepted input must be
 * explainable or parse again. */
#include "engines/search/aggregate/rows.h"
#include "shard/base/mem.h"

#define ARGS_MAX 256u

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static uint32_t any_name(void *ctx, struct bytes name, struct buf *why)
{
    (void)ctx, (void)why;
    return (uint32_t)name.len % 4;
}

static bool read_expr(struct bytes text, struct arena *arena, struct buf *why)
{
    const struct value row[4] = {
        {0}, value_number(2), value_text(BYTES_LIT("a,b")), value_text(BYTES_LIT("7"))};
    struct value v;
    const struct expr *e = expr_read(text, any_name, NULL, arena, why);
    if (e == NULL) return false;
    struct buf late;
    buf_init(&late, MEM_TEST);
    bool ok = expr_eval(e, row, arena, &v, &late);
    assert(ok == (late.len == 0));
    buf_free(&late);
    return true;
}

static bool read_definition(const struct bytes *argv, uint32_t argc, struct buf *why)
{
    struct definition *d = definition_new(0, 1, argv, argc, why);
    if (d == NULL) return false;
    struct definition *again = definition_new(0, 1, d->argv, d->argc, why);
    assert(again != NULL);
    assert(again->fields_count == d->fields_count);
    definition_free(again);
    definition_free(d);
    return true;
}

static uint32_t split(struct bytes text, struct bytes *argv)
{
    uint32_t argc = 3; /* The arguments begin with the command, the index and a query. */
    argv[0] = argv[1] = BYTES_LIT("i");
    argv[2] = BYTES_LIT("a @b:{c}");
    while (text.len > 0 && argc < ARGS_MAX) {
        const uint8_t *end = memchr(text.data, '\n', text.len);
        size_t len = end == NULL ? text.len : (size_t)(end - text.data);
        argv[argc++] = bytes_view(text.data, len);
        len += end != NULL;
        text = bytes_view(text.data + len, text.len - len);
    }
    return argc;
}

static bool read_one(uint8_t kind, struct bytes text, struct arena *arena, struct buf *why)
{
    static const struct bytes params[] = {{(const uint8_t *)"p", 1}, {(const uint8_t *)"7", 1}};
    struct bytes argv[ARGS_MAX];
    struct query q;
    struct find f;
    struct aggregate a;
    uint32_t argc = split(text, argv);
    switch (kind % 5) {
    case 0:
        return query_read(&q, text, (enum query_syntax)(text.len % 3),
                          (struct args){.v = params, .count = 2}, arena, why);
    case 1:
        return read_expr(text, arena, why);
    case 2:
        return read_definition(argv + 2, argc - 2, why);
    case 3:
        return find_read(&f, argv, argc, arena, why) && find_read_query(&f, &q, arena, why);
    default:
        return aggregate_read(&a, argv, argc, NULL, arena, why);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size == 0) return 0;
    struct arena arena;
    struct buf why;
    arena_init(&arena);
    buf_init(&why, MEM_TEST);
    bool ok = read_one(data[0], bytes_view(data + 1, size - 1), &arena, &why);
    assert(ok == (why.len == 0));
    buf_free(&why);
    arena_free(&arena);
    return 0;
}
