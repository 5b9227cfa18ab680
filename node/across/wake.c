/* node/across/wake.c: how a client that is blocked on keys of several groups waits. It sends each
 * group a blocking command that takes nothing, and tries again when the first of them answers. For
 * lists and sorted sets those are the peers' commands @WAKELIST and @WAKEZSET, and for streams it is
 * XREAD. */
#include <stdio.h>

#include "node/across/across_priv.h"
#include "node/commands.h"
#include "shard/cmd/mpop_args.h"

#define STREAM_ID_TEXT_MAX 41u

/* ---- The peers' commands, which run on a shard: @WAKELIST key [key …] timeout */

static struct cmd_spec wake_list, wake_zset;

static void run_wake(struct exec *x)
{
    const struct mpop_args args = {.first = 1, .keys = x->argc - 2};
    uint32_t place;
    if (exec_arg_timeout(x, x->argc - 1) &&
        mpop_find_or_wait(x, &args, x->spec == &wake_list ? VALUE_LIST : VALUE_ZSET, &place) &&
        exec_claim(x))
        reply_ok(x->reply);
}

void wake__init(void)
{
    wake_list = *commands_by_own_name("blpop");
    wake_zset = *commands_by_own_name("bzpopmin");
    wake_list.run = wake_zset.run = run_wake;
    wake_list.flags |= CMD_SKIP_MONITOR;
    wake_zset.flags |= CMD_SKIP_MONITOR;
}

const struct cmd_spec *wake__find(struct bytes name)
{
    if (bytes_equal(name, BYTES_LIT("@WAKELIST"))) return &wake_list;
    return bytes_equal(name, BYTES_LIT("@WAKEZSET")) ? &wake_zset : NULL;
}

/* ---- The client's side, on its fiber */

/* Returns the ID in the reply of XREVRANGE with COUNT 1. */
static struct bytes last_id(struct attempt *a, const struct buf *reply)
{
    struct resp_value v = command__parse(&a->arena, reply);
    struct bytes id = v.count > 0 && v.items->count > 0 ? v.items->items->text : BYTES_LIT("");
    return id.len > 0 && id.len <= STREAM_ID_TEXT_MAX ? id : BYTES_LIT("0-0");
}

void wake__note_ends(struct attempt *a, struct request *rq, struct buf *ends)
{
    uint32_t *at, keys = route__keys(&a->arena, rq, &at);
    if (commands_by_id(rq->spec->id)->spread != SPREAD_WAIT_READ) return;
    struct buf **replies = arena_alloc(&a->arena, (keys + 1) * sizeof(struct buf *));
    for (uint32_t k = 0; k < keys; k++)
        replies[k] =
            COMMAND_QUEUE(a, rq, 0, BYTES_LIT("XREVRANGE"), rq->argv[at[k]], BYTES_LIT("+"),
                          BYTES_LIT("-"), BYTES_LIT("COUNT"), BYTES_LIT("1"));
    if (!steps__flush(a)) return;
    ends->len = 0;
    for (uint32_t k = 0; k < keys; k++) {
        struct bytes id = last_id(a, replies[k]);
        /* request.c has copied the arguments, and left room for an ID. */
        struct bytes *given = (struct bytes *)(uintptr_t)&rq->argv[at[k] + keys];
        wire__add_chunk(ends, id);
        if (!bytes_is(*given, "$") || (rq->spec->flags & CMD_WRITE)) continue;
        memcpy((void *)(uintptr_t)given->data, id.data, id.len);
        given->len = id.len;
    }
}

/* Writes the command that waits for the keys of one group. */
static void write_wait(struct attempt *a, const struct request *rq, struct bytes ends, uint32_t ms,
                       struct proxy_job *j, struct member *m)
{
    enum cmd_spread spread = commands_by_id(rq->spec->id)->spread;
    uint32_t *at, keys = route__keys(&a->arena, rq, &at);
    struct buf *argv = command__scratch(a), *ids = command__scratch(a);
    char time[32];
    if (spread == SPREAD_WAIT_READ)
        (void)snprintf(time, sizeof time, "%u", ms);
    else
        (void)snprintf(time, sizeof time, "%u.%03u", ms / 1000, ms % 1000);
    const struct bytes timeout = bytes_of(time);
    const struct bytes read[] = {
        BYTES_LIT("XREAD"),  BYTES_LIT("COUNT"), BYTES_LIT("1"), BYTES_LIT("BLOCK"), timeout,
        BYTES_LIT("STREAMS")};
    const struct bytes pop = bytes_of(rq->spec->acl & ACL_SORTEDSET ? "@WAKEZSET" : "@WAKELIST");
    buf_add(argv, spread == SPREAD_WAIT_READ ? read : &pop,
            spread == SPREAD_WAIT_READ ? sizeof read : sizeof pop);
    for (uint32_t k = 0; k < (spread == SPREAD_WAIT_MOVE ? 1 : keys); k++) {
        struct bytes id;
        bool has_id = wire__take_chunk(&ends, &id);
        if (a->map->group_of[slot_of_key(rq->argv[at[k]])] != m->group) continue;
        buf_add(argv, &rq->argv[at[k]], sizeof id);
        if (has_id) buf_add(ids, &id, sizeof id);
    }
    buf_add_bytes(argv, ids->len > 0 ? buf_bytes(ids) : bytes_view(&timeout, sizeof timeout));
    job__add_at(j, m->node, (const void *)argv->data, (uint32_t)COUNT_IN(struct bytes, argv))
        ->taker = &m->reply;
}

bool wake__await(struct attempt *a, const struct request *rq, struct bytes ends, uint32_t ms)
{
    struct arena_mark mark = arena_mark(&a->arena);
    uint32_t *at, keys = route__keys(&a->arena, rq, &at);
    steps__begin(a);
    for (uint32_t k = 0; k < (rq->spec->spread == SPREAD_WAIT_MOVE ? 1 : keys); k++)
        (void)steps__member(a, slot_of_key(rq->argv[at[k]]));
    struct proxy_job *j = job__new(a->conn, JOB_BLOCKS | JOB_AS_NODE | JOB_WAKES, NULL);
    EACH_MEMBER (m, a)
        write_wait(a, rq, ends, ms, j, m);
    attempt__await(a, j);
    EACH_MEMBER (m, a) {
        if (!proxy__begins(buf_bytes(&m->reply), "-UNBLOCKED")) continue;
        a->reply.len = 0;
        buf_add_bytes(&a->reply, buf_bytes(&m->reply));
    }
    steps__end(a);
    arena_rewind(&a->arena, mark);
    return a->conn != NULL && !a->was_unblocked;
}
