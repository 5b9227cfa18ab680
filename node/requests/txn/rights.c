/* The list of a TXN's writes (rights.h), on the connection's thread. Each entry is a struct
 * head, then each argument preceded by its length. Long values are left out, because rights
 * depend only on keys, channels and options. */
#include "node/requests/txn/rights.h"

#include "node/core/commands.h"
#include "node/core/worker.h"

#define WORD_BYTES_MAX 24u /* An argument longer than this cannot be an option or a key count. */

struct head {
    uint16_t command, user;
    uint32_t argc, db;
};

void txn_rights_note(struct buf *list, const struct conn *c, const struct request *rq)
{
    if (!(rq->spec->flags & (CMD_WRITE | CMD_PUBSUB))) return;
    struct arena *arena = &worker_self()->args;
    struct arena_mark mark = arena_mark(arena);
    uint32_t *keys = arena_alloc(arena, rq->argc * sizeof *keys);
    bool *is_name = memset(arena_alloc(arena, rq->argc + 1), 0, rq->argc + 1);
    for (uint32_t n = spec_key_positions(rq->spec, rq->argv, rq->argc, keys); n-- > 0;)
        is_name[keys[n]] = true;
    is_name[1] |= rq->spec->rights == NEEDS_CHANNEL;
    const struct head head = {rq->spec->id, c->session.user, rq->argc, c->session.db};
    buf_add(list, &head, sizeof head);
    for (uint32_t i = 0; i < rq->argc; i++) {
        uint32_t len =
            is_name[i] || rq->argv[i].len <= WORD_BYTES_MAX ? (uint32_t)rq->argv[i].len : 0;
        buf_add(list, &len, sizeof len);
        buf_add(list, rq->argv[i].data, len);
    }
    arena_rewind(arena, mark);
}

const char *txn_rights_recheck(const struct buf *list, const struct conn *c)
{
    struct arena *arena = &c->worker->args;
    const char *error = NULL;
    for (size_t at = 0; at < list->len && error == NULL;) {
        struct head head;
        memcpy(&head, list->data + at, sizeof head);
        at += sizeof head;
        struct arena_mark mark = arena_mark(arena);
        struct bytes *argv = arena_alloc(arena, head.argc * sizeof *argv);
        for (uint32_t i = 0, len; i < head.argc; i++, at += sizeof len + len) {
            memcpy(&len, list->data + at, sizeof len);
            argv[i] = bytes_view(list->data + at + sizeof len, len);
        }
        const struct request rq = {.spec = commands_by_id(head.command),
                                   .argv = argv,
                                   .argc = head.argc,
                                   .key.db = (uint8_t)head.db};
        if (!acl_may_all(head.user)) error = authority->recheck(c, head.user, &rq);
        arena_rewind(arena, mark);
    }
    return error;
}
