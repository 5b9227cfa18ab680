/* node/data/persistence/dump_record.c: encodes engine records as auxiliary RDB fields and decodes them,
 * on any thread. dump_record.h shows the format. */
#include "node/data/persistence/dump_record.h"

#include "engines/engines.h"
#include "shard/rdb/rdb.h"

#define HEAD_BYTES 10u

static void add_u32(struct buf *out, uint32_t v)
{
    buf_add(out, &v, sizeof v);
}

void dump_record_write(void *out, uint8_t engine, const struct engine_record *u)
{
    struct buf field;
    if (engine == ENGINE_ID(rules)) return; /* Whoever loads a dump places its keys anew. */
    buf_init(&field, MEM_NODE);
    buf_add_byte(&field, engine);
    buf_add_byte(&field, u->db);
    add_u32(&field, u->kind);
    add_u32(&field, u->argc);
    for (uint32_t i = 0; i < u->argc; i++) {
        add_u32(&field, (uint32_t)u->args[i].len);
        buf_add_bytes(&field, u->args[i]);
    }
    if (u->slot != ENGINE_SLOT_ALL) buf_add(&field, &u->slot, sizeof u->slot);
    rdb_save_about(out, DUMP_RECORD, buf_bytes(&field));
    buf_free(&field);
}

static bool read_args(struct bytes rest, struct bytes *args, uint32_t argc, uint16_t *slot)
{
    for (uint32_t i = 0; i < argc; i++) {
        uint32_t len;
        if (rest.len < sizeof len) return false;
        memcpy(&len, rest.data, sizeof len);
        rest = bytes_view(rest.data + sizeof len, rest.len - sizeof len);
        if (rest.len < len) return false;
        args[i] = bytes_view(rest.data, len);
        rest = bytes_view(rest.data + len, rest.len - len);
    }
    if (rest.len != sizeof *slot) return rest.len == 0;
    memcpy(slot, rest.data, sizeof *slot);
    return *slot < SLOT_COUNT;
}

bool dump_record_read(struct bytes field, struct journal_record *u, struct bytes **args_out)
{
    uint32_t argc;
    if (field.len < HEAD_BYTES) return false;
    *u = (struct journal_record){
        .engine = field.data[0], .db = field.data[1], .slot = JOURNAL_SLOT_ALL};
    memcpy(&u->opcode, field.data + 2, sizeof u->opcode);
    memcpy(&argc, field.data + 6, sizeof argc);
    if (argc > field.len / sizeof argc) return false;
    struct bytes *args = mem_alloc(MEM_NODE, argc * sizeof *args + 1);
    if (read_args(bytes_view(field.data + HEAD_BYTES, field.len - HEAD_BYTES), args, argc,
                  &u->slot)) {
        u->args = args;
        u->argc = argc;
        *args_out = args;
        return true;
    }
    mem_free(MEM_NODE, args, argc * sizeof *args + 1);
    return false;
}
