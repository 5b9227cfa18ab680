/* Fuzzes function libraries: the header line with the name, the code that registers the functions,
 * and the payload of FUNCTION RESTORE. The first byte selects how the rest is passed. There must be
 * no invalid memory access and exactly one complete reply, and an accepted library must survive a
 * dump and restore. */
#include "shard/exec/shard.h"
#include "shard/rdb/rdb.h"
#include "shard/resp/value.h"
#include "shard/script/script.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct {
    struct shard shard;
    struct shard_shared shared;
    struct buf out;
} node;

static void no_pass(void *ctx)
{
    (void)ctx;
}

static const struct cmd_spec *find_none(struct bytes name)
{
    (void)name;
    return NULL;
}

static void start(void)
{
    static const struct script_host host = {.find = find_none, .version = "7.4.0"};
    struct io *io;
    const char *why;
    struct io_opts io_opts = {.kind = IO_EPOLL, .entries = 64, .buffers = 16, .buffer_bytes = 4096};
    enum rc rc = io_open(&io_opts, &io, &why);
    assert(rc == RC_OK);
    script_set_host(&host);
    node.shared.string_bytes_max = 1 << 20;
    node.shared.notable = NOTABLE_NOTHING;
    struct shard_opts opts = {.count = 1, .databases = 1, .shared = &node.shared, .cmd_count = 1};
    shard_init(&node.shard, &opts, io, &clock_real, (struct reactor_handler){.pass = no_pass});
    buf_init(&node.out, MEM_TEST);
}

static const struct cmd_spec *find(const char *word)
{
    for (uint32_t i = 0; i < function_cmds.count; i++) {
        const struct cmd_spec *s = &function_cmds.rows[i];
        for (uint32_t k = 0; k < s->subs_count; k++)
            if (strcmp(s->subs[k].name, word) == 0) return &s->subs[k];
    }
    assert(false);
}

/* Runs FUNCTION with this subcommand, and leaves the reply in node.out. Returns false on an
 * error. */
static bool run(const char *word, const struct bytes *args, uint32_t argc)
{
    struct bytes argv[8] = {BYTES_LIT("FUNCTION"), bytes_of(word)};
    struct cmd_spec row = *find(word); /* All commands share one row of statistics. */
    row.id = 0;
    for (uint32_t i = 0; i < argc; i++)
        argv[2 + i] = args[i];
    struct request rq = {.spec = &row, .argv = argv, .argc = 2 + argc, .wire_bytes = 1 << 16};
    struct reply reply = {.out = &node.out, .proto = 3};
    node.out.len = 0;
    shard_begin_iteration(&node.shard);
    shard_run(&node.shard, &rq, &reply);
    shard_end_iteration(&node.shard);
    assert(resp_value_skip(node.out.data, node.out.len) == (int64_t)node.out.len);
    return node.out.data[0] != '-';
}

/* Returns the contents of the last reply, which must be a bulk string. */
static struct bytes text_of_reply(void)
{
    const uint8_t *line_end = memchr(node.out.data, '\n', node.out.len);
    size_t head = (size_t)(line_end - node.out.data) + 1;
    return bytes_view(node.out.data + head, node.out.len - head - 2);
}

static void check_dump(void)
{
    struct buf list, dump;
    struct bytes with_code = BYTES_LIT("WITHCODE"), how[2] = {{.len = 0}, BYTES_LIT("FLUSH")};
    buf_init(&list, MEM_TEST);
    buf_init(&dump, MEM_TEST);
    bool ok = run("LIST", &with_code, 1);
    buf_add_bytes(&list, buf_bytes(&node.out));
    ok = run("DUMP", NULL, 0) && ok;
    buf_add_bytes(&dump, text_of_reply());
    how[0] = buf_bytes(&dump);
    ok = run("RESTORE", how, 2) && ok;
    ok = run("LIST", &with_code, 1) && ok;
    assert(ok);
    assert(bytes_equal(buf_bytes(&node.out), buf_bytes(&list)));
    buf_free(&list);
    buf_free(&dump);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (node.shard.ks == NULL) start();
    if (size == 0) return 0;
    struct buf given;
    struct bytes args[2] = {BYTES_LIT("REPLACE")};
    bool is_payload = data[0] == 'p';
    buf_init(&given, MEM_TEST);
    buf_add(&given, data + 1, size - 1);
    if (is_payload) rdb_seal(&given, 0);
    args[is_payload ? 0 : 1] = buf_bytes(&given);
    if (run(is_payload ? "RESTORE" : "LOAD", args, is_payload ? 1 : 2)) check_dump();
    bool ok = run("FLUSH", NULL, 0);
    assert(ok);
    buf_free(&given);
    return 0;
}
