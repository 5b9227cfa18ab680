/* node/cluster/across/script.c: runs a script in an attempt. The script has the Lua state of the attempt's
 * fiber, and each of its calls goes to the primary of its keys. Nothing takes effect before the
 * commit, so a script that cannot finish leaves nothing behind. */
#include "node/access/workspace/workspace.h"
#include "node/cluster/across/across_priv.h"
#include "node/core/commands.h"
#include "node/requests/pubsub/channels.h"
#include "node/requests/txn/txn.h"

#define TURN_MS 3u
#define BATCHED_MS_MAX 100u /* A longer script fails its batch, whose members then go on alone. */

/* The hashes of scripts that were undone, and have not kept to one group since. All workers share
 * them. They are only a hint, so one may displace another. */
static _Atomic uint64_t roamers[256];

bool scripts__have_one_tag(struct worker *w, const struct request *rq)
{
    struct arena_mark mark = arena_mark(&w->args);
    uint32_t *at, count = route__keys(&w->args, rq, &at);
    bool has = true;
    for (uint32_t i = 0; has && i < count; i++) {
        struct bytes key = rq->argv[at[i]];
        has = (slot_has_tag(key) || slot_is_ruled(key)) &&
              slot_of_key(key) == slot_of_key(rq->argv[at[0]]);
    }
    arena_rewind(&w->args, mark);
    return has;
}

void scripts__note(struct bytes script, bool roams)
{
    uint64_t hash = hash_bytes(script);
    _Atomic uint64_t *place = &roamers[hash % COUNT_OF(roamers)];
    if (roams != (*place == hash)) *place = roams ? hash : 0;
}

static bool begins_in_place(struct conn *c, const struct request *rq)
{
    const struct across_conn *own = c->module[CONN_MODULE(across)];
    if (own != NULL && own->left_ticks != 0) return false;
    /* The client's node has forwarded it by its own hint, and only that node learns how it has ended. */
    if (conn_is_peer(c) && proxy__of(c)->peer.gives_back) return true;
    if (!across_uses(SHORTCUT_IN_PLACE)) return false;
    if (scripts__have_one_tag(c->worker, rq)) return true;
    uint64_t hash = hash_bytes(rq->argv[1]);
    return roamers[hash % COUNT_OF(roamers)] != hash;
}

/* An undo list cannot take back the other commands of an EXEC. */
bool across_wants_script(struct conn *c, const struct request *rq)
{
    struct bytes scope = workspace_scope(c);
    if (rq->spec->spread != SPREAD_SCRIPT || !across_is_on(c) || scope_is_tagged(scope))
        return false;
    if (!(c->flags & CONN_MULTI) && begins_in_place(c, rq)) return false;
    return !script_keeps_to_keys(&c->worker->shard, rq, scope);
}

/* Returns how long the running script has taken, apart from its waits for others. */
static uint64_t own_time_ms(const struct attempt *a)
{
    return attempt__now_ms(a) - a->script_since_ms;
}

/* Other clients get a turn while a script computes, since its keys are safe behind their claims. */
static bool goes_on(struct shard *s, const char *killed)
{
    struct attempt *a = attempt__of_script(s);
    uint64_t tenant_ms = node.shared.script_ms_max;
    if (attempt__now_ms(a) >= a->resumed_ms + TURN_MS) attempt__yield(a);
    if (killed != NULL && !a->has_socket && a->failure != FAILED_FINAL)
        a->running->was_killed = true;
    if (killed != NULL) steps__fail(a, FAILED_FINAL, killed);
    if (a->conn != NULL && workspace_is_bound(a->conn) && tenant_ms > 0 &&
        own_time_ms(a) >= tenant_ms)
        steps__fail(a, FAILED_FINAL,
                    "ERR Script ended: in a workspace it may not run for longer than "
                    "busy-reply-threshold. Nothing was changed");
    if (own_time_ms(a) >= (a->has_socket ? ACROSS_PATIENCE_MS : BATCHED_MS_MAX))
        steps__fail(a, FAILED_FINAL,
                    "ERR A script across nodes may run for ten seconds. Nothing was changed. "
                    "Give its keys one hash tag, so that it runs on one node");
    attempt__charge_runner(a);
    if (account_must_stop(a->memory.tenant, 0)) steps__fail(a, FAILED_FINAL, ERR_BUDGET);
    if (steps__touch(a)) (void)steps__flush(a);
    return a->failure == FAILED_NOT && a->conn != NULL;
}

static const char *refuse(const struct request *rq)
{
    const char *error = module_steps.admit_call[CALL_RIGHTS](worker_self(), rq, false);
    return error != NULL ? error : module_steps.admit_call[CALL_MONITOR](worker_self(), rq, false);
}

/* Returns false if the command needs no keys, so that the script runs it itself. */
static bool call(struct shard *s, const struct request *rq, struct reply *reply)
{
    struct attempt *a = attempt__of_script(s);
    if (!goes_on(s, NULL)) return true;
    const char *error = refuse(rq);
    if (error == NULL && a->is_in_txn) error = txn_admit_call(a->conn, rq);
    if (error != NULL) {
        reply_error(reply, error);
    } else if (rq->spec->script == IN_SCRIPT_PUBLISH && !channel_may_queue(rq->argv[1])) {
        reply_error(reply, ERR_UNDELIVERED);
    } else if (rq->spec->script == IN_SCRIPT_PUBLISH) {
        wire__add_request(&a->messages, rq);
        if ((int64_t)a->messages.len > txn_settings.bytes_max)
            steps__fail(a, FAILED_FINAL,
                        "ERR transaction too large: its messages are over txn-max-bytes");
        if (!attempt__fits(a)) steps__fail(a, FAILED_FINAL, ERR_BUDGET);
        reply_i64(reply, (int64_t)channel_count_in_script(rq));
    } else if (rq->spec->run == NULL) {
        return false;
    } else {
        size_t result_bytes = a->result_bytes;
        const struct scratch *scratch = a->scratch;
        struct arena_mark mark = arena_mark(&a->arena);
        command__run(a, rq, reply->proto, reply->out);
        (void)command__finish(a);
        command__free_scratch(a, scratch);
        arena_rewind(&a->arena, mark);
        a->result_bytes = result_bytes; /* The script counts what it keeps of the reply. */
    }
    return true;
}

void scripts__init(void)
{
    script_host.call_across = call;
    script_host.goes_on_across = goes_on;
}

/* Moves the counts of the errors that pcall has caught to the shard that INFO reads. */
static void count_errors(struct shard *from, struct shard *to)
{
    for (struct shard_error_count *e = from->errors; e < from->errors + from->errors_used; e++) {
        char wire[1 + sizeof e->prefix] = "-";
        memcpy(wire + 1, e->prefix, sizeof e->prefix);
        for (; e->count > 0; e->count--)
            shard_count_error(to, (const uint8_t *)wire, strlen(wire));
    }
}

void scripts__run(struct attempt *a, const struct request *rq, uint8_t proto, struct buf *out)
{
    struct reply reply = {.out = out, .proto = proto};
    struct exec x = {.shard = attempt__script_shard(a),
                     .spec = rq->spec,
                     .argv = rq->argv,
                     .argc = rq->argc,
                     .reply = &reply,
                     .key.db = rq->key.db,
                     .access = rq->access};
    /* A watched key may have changed, and then the script must not even start. */
    if (a->is_exec && !command__finish(a)) return;
    uint64_t began = clock_ticks();
    a->script_since_ms = attempt__now_ms(a);
    const struct attempt *request = a->running != NULL ? a->running : a;
    x.shard->ticks = request->began_ticks;
    x.scratch = &x.shard->scratch;
    a->item_flags = ITEM_IN_SCRIPT | (script_allows_oom(rq) ? ITEM_ALLOWS_OOM : 0) |
                    (script_says_writes(rq) ? ITEM_DECLARES_WRITES : 0);
    commands_by_id(rq->spec->id)->run(&x);
    a->item_flags = 0;
    if (request->is_exec && reply_is(out, "-" ERR_BUDGET)) steps__fail(a, FAILED_FINAL, ERR_BUDGET);
    if (a->failure == FAILED_NOT && a->members != NULL)
        scripts__note(rq->argv[1], a->members->next != NULL);
    count_errors(x.shard, &a->worker->shard);
    if (reply.errored && a->failure == FAILED_NOT)
        stat_bump(&a->worker->shard.cmd_stats[rq->spec->id].failed, 1);
    /* After SCRIPT FLUSH, the other nodes have forgotten the scripts that they were sent too. */
    for (struct upstream *u = reply.errored && a->conn != NULL ? proxy__of(a->conn)->upstreams
                                                               : NULL;
         u != NULL; u = u->next)
        u->scripts.len = 0;
    uint64_t spent = clock_ticks() - began;
    stat_bump(&a->worker->shard.stats.commands, 1);
    shard_count_call(&a->worker->shard.cmd_stats[rq->spec->id], spent, clock_ticks_to_ns(spent));
    if (a->failure != FAILED_RETRY)
        worker_note_call(a->worker, rq, clock_ticks_to_ns(spent), out->len);
}

void scripts__publish(struct shard *s, struct bytes messages, struct arena *arena)
{
    struct arena_mark mark = arena_mark(arena);
    for (struct item item; wire__take_item(&messages, arena, &item); arena_rewind(arena, mark)) {
        const struct request rq = {
            .spec = wire__command(item.argv, item.argc), .argv = item.argv, .argc = item.argc};
        (void)channel_run_in_script(s, &rq, &(struct reply){.muted = true});
    }
}
