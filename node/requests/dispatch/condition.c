/* The conditions of EXEC (condition.h): their syntax, their meaning, and their place in the queue. */
#include "node/requests/dispatch/condition.h"

#include "node/core/commands.h"
#include "node/requests/dispatch/dispatch_priv.h"
#include "node/requests/dispatch/forward.h"
#include "node/requests/dispatch/multi_priv.h"

struct bytes condition_word(enum condition_kind kind)
{
    static const char *const words[] = {"", "IFEQ", "IFNE", "NX", "XX"};
    return bytes_of(words[kind]);
}

enum condition_kind condition_at(const struct bytes *argv, uint32_t argc, uint32_t at)
{
    for (enum condition_kind kind = IF_EQUAL; kind <= IF_PRESENT; kind++)
        if (bytes_is(argv[at], (const char *)condition_word(kind).data))
            return at + 1 + condition_has_value(kind) < argc ? kind : NO_CONDITION;
    return NO_CONDITION;
}

bool condition_holds(struct condition c, struct bytes read, struct reply *exec)
{
    if (read.data[0] == '-') {
        reply_errorf(exec, "EXECABORT Transaction discarded because of: %.*s", (int)read.len - 3,
                     (const char *)read.data + 1);
        return false;
    }
    int64_t number;
    size_t head = dispatch_wire_head(read, &number);
    bool matches =
        condition_has_value(c.kind)
            ? number >= 0 && bytes_equal(bytes_view(read.data + head, (size_t)number), c.value)
            : number > 0;
    if (matches == (c.kind == IF_EQUAL || c.kind == IF_PRESENT)) return true;
    reply_null_array(exec);
    return false;
}

/* ---- Conditions in the queue of a MULTI, on the connection's worker */

static void add_condition(struct conn *c, enum condition_kind kind, const struct bytes *args)
{
    struct worker *w = c->worker;
    struct multi *m = multi_of(c);
    struct arena_mark mark = arena_mark(&w->args);
    const struct cmd_spec *spec =
        commands_by_own_name(condition_has_value(kind) ? "get" : "exists");
    /* Another member has added the workspace's prefix already. */
    struct bytes key =
        conn_is_peer(c) ? args[0] : scope_add(scope_bytes(&c->scope), args[0], &w->args);
    const struct bytes argv[] = {bytes_of(spec->name), key, args[condition_has_value(kind)]};
    struct request rq = {.spec = spec, .argv = argv, .argc = 2, .key = db_key(c->session.db, key)};
    m->keys |= dispatch__shards_of(w, &rq);
    rq.argc += condition_has_value(kind);
    struct entry *e = multi__add_entry(m, &rq);
    e->is_data = false;
    e->condition = (uint8_t)kind;
    e->db = c->session.db;
    e->access = c->session.access;
    e->proto = 2;
    arena_rewind(&w->args, mark);
}

static uint32_t words_of(enum condition_kind kind)
{
    return 2 + condition_has_value(kind);
}

bool multi__take_conditions(struct conn *c, const struct request *rq)
{
    struct multi *m = multi_of(c);
    enum condition_kind kind;
    for (uint32_t at = 1; at < rq->argc; at += words_of(kind)) {
        if ((kind = condition_at(rq->argv, rq->argc, at)) != NO_CONDITION) continue;
        multi__refuse_exec(c, "wrong number of arguments for 'exec' command"); /* As in Redis. */
        return false;
    }
    if (!(c->flags & CONN_MULTI) || m->aborted || m->has_conditions) return true;
    for (uint32_t at = 1; at < rq->argc; at += words_of(kind))
        add_condition(c, kind = condition_at(rq->argv, rq->argc, at), rq->argv + at + 1);
    m->has_conditions = true;
    return true;
}

void multi_each_condition(struct conn *c, multi_condition_taker *each, void *ctx)
{
    const struct buf *queue = &multi_of(c)->queue;
    if (likely(!multi_of(c)->has_conditions)) return;
    for (size_t at = sizeof(struct body); at < queue->len; at += entry_at(queue, at)->bytes) {
        struct entry *e = entry_at(queue, at);
        if (e->condition == NO_CONDITION) continue;
        if (!acl_may_all(c->session.user)) multi__check_again(c, e, &c->session);
        struct arena_mark mark = arena_mark(&c->worker->args);
        struct request rq = multi__request_of(c->worker, e);
        each(ctx, &rq, (struct condition){e->condition, rq.argv[e->argc - 1]}, e->denied);
        arena_rewind(&c->worker->args, mark);
    }
}

struct judging {
    struct cross *shards;
    struct reply *reply;
    bool all_hold;
};

static void judge(void *judging, const struct request *read, struct condition condition,
                  const char *denied)
{
    struct judging *j = judging;
    struct buf out = {.tag = MEM_REPLY};
    struct reply reply = {.out = &out, .proto = 2};
    if (!j->all_hold) return;
    if (denied != NULL)
        reply_error(&reply, denied);
    else
        dispatch_run_held(j->shards, read, &reply);
    j->all_hold = condition_holds(condition, buf_bytes(&out), j->reply);
    buf_free(&out);
}

bool multi__conditions_hold(struct conn *c, struct reply *reply)
{
    struct judging j = {&c->worker->cross, reply, true};
    multi_each_condition(c, judge, &j);
    return j.all_hold;
}
