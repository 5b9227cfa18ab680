/* Fuzzes the stream that the target of a slot migration applies. Each input is tried as it is, and
 * then as text. There each line, "opcode key argument …", becomes a WAL record with valid lengths
 * and slot, so that it reaches its command. There must be no invalid memory access, and all values
 * must be consistent and in the slots being imported. */
#include "node/cluster/migration/export.h"
#include "node/core/commands.h"
#include "shard/resp/fields.h"
#include "tests/fuzz/without_main.h"

#define WORDS_MAX 32u
#define LINES_MAX 24u

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct shard target;
static uint8_t states[SLOT_COUNT];

static void no_pass(void *ctx)
{
    (void)ctx;
}

static void start(void)
{
    const struct io_opts io_opts = {
        .kind = IO_EPOLL, .entries = 8, .buffers = 8, .buffer_bytes = 4096};
    struct io *io;
    const char *why;
    enum rc rc = io_open(&io_opts, &io, &why);
    assert(rc == RC_OK);
    commands_init();
    node.shared.string_bytes_max = node.shared.hll_sparse_max = 3000;
    node.shared.notable = NOTABLE_NOTHING;
    node.shared.key_holds = 1;
    const struct shard_opts opts = {.count = 1,
                                    .databases = 1,
                                    .shared = &node.shared,
                                    .cmd_count = commands_count(),
                                    .by_opcode = commands_by_opcode(),
                                    .opcodes = commands_opcodes()};
    shard_init(&target, &opts, io, &clock_real, (struct reactor_handler){.pass = no_pass});
    (void)slab_use(target.slab);
    memset(states + SLOT_COUNT / 8, SLOT_STAGED, SLOT_COUNT - SLOT_COUNT / 8);
}

static bool import(struct bytes records)
{
    struct buf why = {.tag = MEM_TEST};
    shard_begin_iteration(&target);
    enum rc rc = migration__apply_records(&target, states, records, &why);
    shard_end_iteration(&target);
    buf_free(&why);
    return rc == RC_OK;
}

static bool import_record(uint32_t opcode, const struct bytes *args, uint32_t argc)
{
    const struct journal_head head = {.opcode = opcode, .slot = slot_of_key(args[0])};
    struct byte_window record = {0};
    bool more;
    flow_backlog_add(&record, &head, false, args, argc);
    bool applied = import(byte_window_view(&record, 0, SIZE_MAX, &more));
    byte_window_reset(&record, 0);
    return applied;
}

static void import_line(struct bytes line)
{
    struct bytes args[WORDS_MAX];
    uint64_t opcode;
    uint32_t argc = 0;
    if (!num_parse_u64(fields_cut(&line, ' '), &opcode) || opcode > UINT8_MAX) return;
    while (line.len > 0 && argc < WORDS_MAX)
        args[argc++] = fields_cut(&line, ' ');
    if (argc > 0) (void)import_record((uint32_t)opcode, args, argc);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct bytes text = bytes_view(data, size);
    if (target.ks == NULL) start();
    (void)import(text);
    for (uint32_t lines = 0; text.len > 0 && lines < LINES_MAX; lines++)
        import_line(fields_cut(&text, '\n'));
    for (struct record *r; (r = db_random(target.ks, 0, &target.rng)) != NULL;) {
        struct bytes key = record_key(r);
        assert(value_check(r));
        /* The import refuses keys outside the slots being imported, so success proves that this key
         * is inside. */
        bool staged = import_record(OP_DEL, &key, 1);
        assert(staged);
    }
    return 0;
}
