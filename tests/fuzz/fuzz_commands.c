/* Fuzzes the arguments of data commands. Each line is a request, with arguments separated by
 * spaces. The sanitizers check memory accesses and arithmetic. Each request must get one complete
 * reply in the client's RESP version, and the values and the keyspace must be consistent at the
 * end. */
#include "shard/cmd/cmd.h"
#include "shard/exec/shard.h"
#include "shard/resp/value.h"

#define WORDS_MAX 64u
#define LINES_MAX 24u
#define START_MS INT64_C(1700000000000)

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static const struct cmd_table *const tables[] = {
#define X(table) &table,
#include "shard/cmd/families.def"
#undef X
};

static struct {
    struct shard shard;
    struct shard_shared shared;
    struct clock clock;
    int64_t now_ms;
    struct buf out;
} node;

static int64_t clock_wall(void *ctx)
{
    (void)ctx;
    return node.now_ms * 1000;
}

static uint64_t clock_mono(void *ctx)
{
    (void)ctx;
    return (uint64_t)(node.now_ms - START_MS) * 1000000;
}

static void no_pass(void *ctx)
{
    (void)ctx;
}

static void start(void)
{
    struct io *io;
    const char *why;
    struct io_opts io_opts = {.kind = IO_EPOLL, .entries = 64, .buffers = 16, .buffer_bytes = 4096};
    enum rc rc = io_open(&io_opts, &io, &why);
    assert(rc == RC_OK);
    /* Keep strings short: this tests the parsing of arguments, and LCS on long strings is slow. */
    node.shared.string_bytes_max = 2048;
    node.shared.hll_sparse_max = 3000;
    node.shared.notable = NOTABLE_NOTHING;
    node.clock = (struct clock){.wall_us = clock_wall, .mono_ns = clock_mono};
    struct shard_opts opts = {.count = 1, .databases = 2, .shared = &node.shared, .cmd_count = 1};
    shard_init(&node.shard, &opts, io, &node.clock, (struct reactor_handler){.pass = no_pass});
    rng_seed(&node.shard.rng, 1);
    buf_init(&node.out, MEM_TEST);
}

/* Looks up a command. It leaves out those whose arguments can make them run very long: DEBUG SLEEP
 * and other subcommands, and the RAND commands, whose count may be millions. */
static const struct cmd_spec *find(struct bytes name)
{
    for (size_t t = 0; t < COUNT_OF(tables); t++)
        for (uint32_t i = 0; i < tables[t]->count; i++) {
            const struct cmd_spec *s = &tables[t]->rows[i];
            if (!bytes_is(name, s->name)) continue;
            bool draws = strstr(s->name, "RAND") != NULL;
            return s->run == NULL || s->subs_count > 0 || draws ? NULL : s;
        }
    return NULL;
}

static uint32_t split(struct bytes line, struct bytes *words)
{
    uint32_t n = 0;
    size_t from = 0;
    for (size_t i = 0; i <= line.len && n < WORDS_MAX; i++) {
        if (i < line.len && line.data[i] != ' ') continue;
        words[n++] = bytes_view(line.data + from, i - from);
        from = i + 1;
    }
    return n;
}

static void check_reply(void)
{
    struct resp_value v;
    struct arena arena;
    size_t used = 0;
    arena_init(&arena);
    int got = resp_value_parse(&arena, node.out.data, node.out.len, &v, &used);
    assert(got > 0);
    assert(used == node.out.len);
    arena_free(&arena);
}

static void run(struct bytes line, uint8_t proto)
{
    struct bytes argv[WORDS_MAX];
    uint32_t at[WORDS_MAX], argc = split(line, argv);
    const struct cmd_spec *spec = find(argv[0]);
    if (spec == NULL) return;
    if (spec->arity > 0 ? argc != (uint32_t)spec->arity : argc < (uint32_t)-spec->arity) return;
    struct cmd_spec row = *spec; /* All commands share one row of statistics. */
    row.id = 0;
    struct request rq = {.spec = &row, .argv = argv, .argc = argc, .wire_bytes = 1 << 16};
    if (spec_key_positions(spec, argv, argc, at) > 0) rq.key = db_key(0, argv[at[0]]);
    struct reply reply = {.out = &node.out, .proto = proto};
    node.out.len = 0;
    shard_begin_iteration(&node.shard);
    shard_run(&node.shard, &rq, &reply);
    shard_end_iteration(&node.shard);
    check_reply();
}

/* Checking all slots takes longer than running an input, so it is done once in this many inputs. */
#define CHECK_EVERY 64u

/* Checks and deletes the keys one by one. A flush would free the hash tables, which is as slow as
 * checking all slots. */
static void check_and_empty(void)
{
    static uint32_t inputs;
    struct keyspace *ks = node.shard.ks;
    if (inputs++ % CHECK_EVERY == 0) assert(keyspace_check(ks));
    for (uint8_t db = 0; db < 2; db++) {
        for (struct record *r; (r = db_random(ks, db, &node.shard.rng)) != NULL;) {
            assert(value_check(r));
            struct db_key key = db_key(db, record_key(r));
            struct db_entry e;
            db_open(ks, &key, &e);
            assert(e.record == r);
            e.record = NULL;
            bool ok = db_commit(ks, &key, &e);
            assert(ok);
            record_free(r);
        }
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (node.shared.string_bytes_max == 0) start();
    node.now_ms = START_MS;
    (void)slab_use(node.shard.slab);
    size_t from = 0;
    uint32_t lines = 0;
    for (size_t i = 0; i <= size && lines < LINES_MAX; i++) {
        if (i < size && data[i] != '\n') continue;
        run(bytes_view(data + from, i - from), lines % 2 == 0 ? 2 : 3);
        from = i + 1;
        lines++;
        node.now_ms += 7;
    }
    check_and_empty();
    return 0;
}
