/* node/cluster/across/wire.c: encodes the items of @PART, their results, and the effects in a record. A chunk
 * is a length of four bytes and that many bytes. Any thread may call these functions. */
#include <stdio.h>

#include "node/cluster/across/across_priv.h"
#include "node/core/commands.h"

#define SPARE_BYTES 64u /* An ITEM_VOTE then fits behind an item. */

void wire__add_chunk(struct buf *out, struct bytes chunk)
{
    uint32_t len = (uint32_t)chunk.len;
    buf_add(out, &len, sizeof len);
    buf_add_bytes(out, chunk);
}

bool wire__take_chunk(struct bytes *in, struct bytes *out)
{
    uint32_t len;
    return bytes_take_into(in, &len, sizeof len) && bytes_take(in, len, out);
}

void wire__add_item(struct buf *out, const struct item *item)
{
    const uint8_t head[] = {item->kind, item->db, item->proto | item->flags};
    size_t bytes = sizeof head + sizeof item->argc + SPARE_BYTES;
    for (uint32_t i = 0; i < item->argc; i++)
        bytes += sizeof(uint32_t) + item->argv[i].len;
    (void)buf_room(out, bytes);
    buf_add(out, head, sizeof head);
    buf_add(out, &item->argc, sizeof item->argc);
    for (uint32_t i = 0; i < item->argc; i++)
        wire__add_chunk(out, item->argv[i]);
}

void wire__add_request(void *buf, const struct request *rq)
{
    wire__add_item(buf, &(struct item){.argc = rq->argc, .argv = rq->argv});
}

bool wire__take_item(struct bytes *in, struct arena *arena, struct item *out)
{
    struct bytes rest = *in;
    uint8_t head[3];
    uint32_t argc;
    if (!bytes_take_into(&rest, head, sizeof head) || !bytes_take_into(&rest, &argc, sizeof argc) ||
        argc > rest.len / sizeof argc)
        return false;
    struct bytes *argv = arena_alloc(arena, (argc + 1) * sizeof *argv);
    for (uint32_t i = 0; i < argc; i++)
        if (!wire__take_chunk(&rest, &argv[i])) return false;
    *out = (struct item){.kind = head[0],
                         .db = head[1],
                         .proto = head[2] & 3,
                         .flags = head[2] & 0xfc,
                         .argc = argc,
                         .argv = argv};
    *in = rest;
    return true;
}

struct answer wire__answer(const struct buf *reply)
{
    struct bytes text = reply->len > 0 ? command__text(reply) : BYTES_LIT("");
    if (text.len < 2) return (struct answer){.status = STATUS_LOST};
    return (struct answer){text.data[0], text.data[1], bytes_view(text.data + 2, text.len - 2)};
}

/* A coordinator's own commands have their original names, even after rename-command. */
const struct cmd_spec *wire__command(const struct bytes *argv, uint32_t argc)
{
    char name[32];
    if (argc == 0) return NULL;
    const struct cmd_spec *spec = commands_find_call(argv, argc);
    if (spec != NULL || argv[0].len >= sizeof name) return spec;
    (void)snprintf(name, sizeof name, "%.*s", (int)argv[0].len, (const char *)argv[0].data);
    return commands_by_own_name(name);
}
