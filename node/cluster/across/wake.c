/* node/cluster/across/wake.c: how a client that is blocked on keys of several groups waits. It sends each
 * group a blocking command that takes nothing, and tries again when the first of them answers. These are
 * the peers' commands below, which wait in their keys' queues like any client. For a client that takes
 * elements they answer with a baton (shard/exec/serve.c), which it passes on after its attempt. */
#include <stdio.h>

#include "node/access/acl/acl.h"
#include "node/cluster/across/across_priv.h"
#include "node/core/commands.h"
#include "shard/cmd/mpop_args.h"
#include "shard/cmd/stream_args.h"

#define RECHECK_MS 2000u

/* ---- The peers' commands, which run on a shard:
 *
 *   @WAKELIST key [key …] timeout, and @WAKEZSET likewise
 *   @WAKEGROUP GROUP group consumer BLOCK ms STREAMS key [key …] id [id …]
 *   @WAKEREAD BLOCK ms STREAMS key [key …] id [id …] */

#define GROUP_KEYS_AT 7u
#define READ_KEYS_AT 4u

enum { WAKE_LIST, WAKE_ZSET, WAKE_GROUP, WAKE_READ, WAKE_KINDS };
static const char *const names[] = {"@WAKELIST", "@WAKEZSET", "@WAKEGROUP", "@WAKEREAD"};
static struct cmd_spec specs[WAKE_KINDS];

static bool awaits_element(struct exec *x)
{
    const struct mpop_args args = {.first = 1, .keys = x->argc - 2};
    enum value_type type = x->spec == &specs[WAKE_LIST] ? VALUE_LIST : VALUE_ZSET;
    return !exec_arg_timeout(x, x->argc - 1) || !mpop_find_or_wait(x, &args, type, &(uint32_t){0});
}

/* A group that is gone ends the wait too, because the client must get its error. */
static bool awaits_entry(struct exec *x)
{
    uint32_t first = GROUP_KEYS_AT, count = (x->argc - GROUP_KEYS_AT) / 2;
    exec_wait_keys(x, &first, &count);
    for (uint32_t i = first; i < first + count; i++) {
        const struct stream *s;
        if (!stream_read(x, i, &s)) return true;
        const struct stream_group *g = s != NULL ? stream_group_find(s, x->argv[2]) : NULL;
        if (g == NULL || stream_has_after(s, g->last)) return false;
    }
    return exec_wait_any(x, VALUE_STREAM, first, count);
}

static void run_wake(struct exec *x)
{
    if (x->wait != NULL) x->wait->takes_baton = true;
    if (!(x->spec == &specs[WAKE_GROUP] ? awaits_entry : awaits_element)(x) && exec_take_reply(x))
        reply_ok(x->reply);
}

static bool awaits_later_entry(struct exec *x)
{
    uint32_t keys = (x->argc - READ_KEYS_AT) / 2, first = READ_KEYS_AT, count = keys;
    exec_wait_keys(x, &first, &count);
    for (uint32_t i = first; i < first + count; i++) {
        const struct stream *s;
        struct stream_id id;
        if (!stream_arg_id(x, i + keys, 0, &id) || !stream_read(x, i, &s)) return true;
        if (s != NULL && stream_has_after(s, id)) return false;
    }
    return exec_wait_any(x, VALUE_STREAM, first, count);
}

/* XREAD itself would send a copy of the entry for each waiter. */
static void run_wake_read(struct exec *x)
{
    if (!awaits_later_entry(x) && exec_take_reply(x)) reply_i64(x->reply, 1);
}

void wake__init(void)
{
    static const char *const models[] = {"blpop", "bzpopmin", "xreadgroup", "xread"};
    for (uint32_t i = 0; i < WAKE_KINDS; i++) {
        specs[i] = *commands_by_own_name(models[i]);
        specs[i].run = i == WAKE_READ ? run_wake_read : run_wake;
        specs[i].flags |= CMD_SKIP_MONITOR;
    }
}

const struct cmd_spec *wake__find(struct bytes name)
{
    for (uint32_t i = 0; i < WAKE_KINDS; i++)
        if (bytes_equal(name, bytes_of(names[i]))) return &specs[i];
    return NULL;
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
        bool means_end = bytes_is(*given, "$") || (bytes_is(*given, "+") && bytes_is(id, "0-0"));
        if (!means_end || (rq->spec->flags & CMD_WRITE)) continue;
        memcpy((void *)(uintptr_t)given->data, id.data, id.len);
        given->len = id.len;
    }
}

/* Writes the words before the keys of a wait for streams. An entry becomes idle for CLAIM without any
 * event, so such a wait is short. */
static void begin_read(const struct request *rq, uint32_t first, uint32_t ms,
                       char time[static NUM_I64_TEXT_MAX], struct buf *argv)
{
    const struct bytes *group = NULL;
    bool polls = false;
    for (const struct bytes *word = rq->argv + 1; word < rq->argv + first; word++) {
        polls |= bytes_is(*word, "CLAIM");
        if (bytes_is(*word, "GROUP")) word = (group = word) + 2;
    }
    const struct bytes wake = bytes_of(names[group != NULL ? WAKE_GROUP : WAKE_READ]);
    buf_add(argv, &wake, sizeof wake);
    if (group != NULL) buf_add(argv, group, 3 * sizeof *group);
    size_t len = num_format_i64(time, polls && ms > RECHECK_MS ? RECHECK_MS : ms);
    const struct bytes rest[] = {BYTES_LIT("BLOCK"), bytes_view(time, len), BYTES_LIT("STREAMS")};
    buf_add(argv, rest, sizeof rest);
}

/* Writes the command that waits for the keys of one group. */
static void write_wait(struct attempt *a, const struct request *rq, struct bytes ends, uint32_t ms,
                       struct proxy_job *j, struct member *m)
{
    enum cmd_spread spread = commands_by_id(rq->spec->id)->spread;
    uint32_t *at, keys = route__keys(&a->arena, rq, &at);
    struct buf *argv = command__scratch(a), *ids = command__scratch(a);
    char time[32];
    (void)snprintf(time, sizeof time, "%u.%03u", ms / 1000, ms % 1000);
    const struct bytes timeout = bytes_of(time);
    const struct bytes pop = bytes_of(names[rq->spec->acl & ACL_SORTEDSET ? WAKE_ZSET : WAKE_LIST]);
    if (spread == SPREAD_WAIT_READ)
        begin_read(rq, at[0], ms, time, argv);
    else
        buf_add(argv, &pop, sizeof pop);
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

struct recheck {
    struct timer timer;
    struct attempt *attempt;
    const struct request *rq;
};

/* Ends the wait if slots have new owners, or if the user has lost its right. */
static void recheck(struct timer *t)
{
    const struct recheck *r = container_of(t, struct recheck, timer);
    struct attempt *a = r->attempt;
    if (a->job == NULL) return;
    if ((a->map != a->worker->map && peer__layout(a->map) != peer__layout(a->worker->map)) ||
        acl_check(a->conn->session.user, r->rq).denied != ACL_OK)
        job__end_waits(a->job);
    reactor_arm(&a->worker->shard.reactor, t, RECHECK_MS);
}

bool wake__await(struct attempt *a, const struct request *rq, struct bytes ends, uint64_t ms)
{
    struct recheck r = {.timer.fire = recheck, .attempt = a, .rq = rq};
    struct arena_mark mark = arena_mark(&a->arena);
    uint32_t *at, keys = route__keys(&a->arena, rq, &at);
    steps__begin(a);
    for (uint32_t k = 0; k < (rq->spec->spread == SPREAD_WAIT_MOVE ? 1 : keys); k++)
        (void)steps__member(a, slot_of_key(rq->argv[at[k]]));
    struct proxy_job *j = job__new(a->conn, JOB_BLOCKS | JOB_AS_NODE | JOB_WAKES, NULL);
    EACH_MEMBER (m, a)
        write_wait(a, rq, ends, ms < UINT32_MAX ? (uint32_t)ms : UINT32_MAX, j, m);
    reactor_arm(&a->worker->shard.reactor, &r.timer, RECHECK_MS);
    attempt__await(a, j);
    timer_cancel(a->worker->shard.reactor.timers, &r.timer);
    EACH_MEMBER (m, a) {
        if (reply_is(&m->reply, "+")) buf_add(&a->batons, &m->node, sizeof m->node);
        if (!reply_is(&m->reply, "-UNBLOCKED") && !reply_is(&m->reply, "-OOM")) continue;
        a->reply.len = 0;
        buf_add_bytes(&a->reply, buf_bytes(&m->reply));
    }
    steps__end(a);
    arena_rewind(&a->arena, mark);
    return a->conn != NULL && !a->was_unblocked;
}

/* A channel that closes passes its baton on by itself. */
void wake__pass(struct attempt *a)
{
    EACH_IN (const struct topo_id, id, &a->batons)
        if (a->conn != NULL)
            upstream__tell(upstream__find(proxy__of(a->conn), *id), &BYTES_LIT("@PASS"), 1);
    buf_free(&a->batons);
}
