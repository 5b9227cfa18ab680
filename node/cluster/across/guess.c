/* node/cluster/across/guess.c: lets a script's loop run ahead of its calls, on the attempt's fiber. A call that
 * repeats the command of the one before it is only queued, and gets that one's reply as a guess. Many
 * such calls then share a round trip.
 *
 * If a guess was wrong, the script is *replayed* from its start with the real replies. Should it then
 * make other calls than before, the attempt fails, and the script is never guessed for again. So what
 * commits is always a run that has seen only real replies. */
#include "node/cluster/across/across_priv.h"

#define AHEAD_MIN 16u /* The calls of one round trip. The limit doubles with each. */
#define AHEAD_MAX 4096u
#define REPLAYS_MAX 16u
/* Nothing more is guessed once the calls that have waited for their replies fill this much of the log. */
#define NOTED_BYTES_MAX (256u << 10)
#define LOG_BYTES_MAX (32u << 20)

struct open_call {
    uint64_t hash;
    struct buf *reply;
};

/* The hashes of scripts whose calls depend on such replies. All workers share them as a hint. */
static _Atomic uint64_t dependents[256];

void guess__begin(struct attempt *a, struct guesses *g, struct bytes script)
{
    const struct buf empty = {.tag = MEM_CONN};
    *g = (struct guesses){.script = hash_bytes(script), .scratch = a->scratch, .ahead = AHEAD_MIN};
    g->log = g->open = g->guess = empty;
    g->is_off = a->is_in_txn || a->has_guessed_badly ||
                dependents[g->script % COUNT_OF(dependents)] == g->script;
    a->guesses = g;
}

static uint64_t hash_of(const struct request *rq, uint8_t proto)
{
    uint64_t hash = (uint64_t)rq->key.db << 8 | proto;
    for (uint32_t i = 0; i < rq->argc; i++)
        hash = hash * UINT64_C(0x9e3779b97f4a7c15) + hash_bytes(rq->argv[i]);
    return hash;
}

static void add_to_log(struct guesses *g, uint64_t hash, struct bytes reply)
{
    buf_add(&g->log, &hash, sizeof hash);
    wire__add_chunk(&g->log, reply);
    g->replayed = g->log.len;
}

static void diverge(struct attempt *a)
{
    dependents[a->guesses->script % COUNT_OF(dependents)] = a->guesses->script;
    a->has_guessed_badly = true;
    steps__fail(a, FAILED_RETRY, "TRYAGAIN The script did not run, because its time was up");
}

bool guess__replays(struct attempt *a, const struct request *rq, struct reply *reply)
{
    struct guesses *g = a->guesses;
    if (g->replayed == g->log.len) return false;
    struct bytes rest = bytes_view(g->log.data + g->replayed, g->log.len - g->replayed), wire;
    uint64_t hash;
    if (bytes_take_into(&rest, &hash, sizeof hash) && hash == hash_of(rq, reply->proto) &&
        wire__take_chunk(&rest, &wire))
        reply_raw(reply, wire);
    else
        diverge(a);
    g->replayed = g->log.len - rest.len;
    return true;
}

/* Gets the real replies of the open calls. Returns false if the script cannot go on. */
static bool settle(struct attempt *a)
{
    struct guesses *g = a->guesses;
    size_t result_bytes = a->result_bytes;
    if (g->open.len == 0) return true;
    if (!steps__flush(a)) return false;
    EACH_IN (const struct open_call, call, &g->open) {
        g->is_wrong |= !bytes_equal(buf_bytes(call->reply), buf_bytes(&g->guess));
        add_to_log(g, call->hash, buf_bytes(call->reply));
    }
    command__free_scratch(a, g->scratch);
    a->result_bytes = result_bytes;
    g->open.len = 0;
    if (g->ahead < AHEAD_MAX) g->ahead *= 2;
    return !g->is_wrong;
}

bool guess__stop(struct attempt *a)
{
    a->guesses->is_off = true;
    return settle(a);
}

static bool has_one_key(const struct request *rq)
{
    return rq->spec->keys.first == 1 && (rq->argc == 2 || spec_is_simple(rq->spec, rq->argc));
}

bool guess__answers(struct attempt *a, const struct request *rq, struct reply *reply)
{
    struct guesses *g = a->guesses;
    if (g->is_off || g->guess.len == 0 || rq->spec->id != g->command || !has_one_key(rq) ||
        !command__fits_draft(rq) || COUNT_IN(struct open_call, &g->open) == g->ahead)
        return !settle(a);
    const struct open_call call = {hash_of(rq, reply->proto), command__scratch(a)};
    command__queue(a, rq, reply->proto, call.reply, 1, rq->argv, rq->argc);
    buf_add(&g->open, &call, sizeof call);
    reply_raw(reply, buf_bytes(&g->guess));
    return true;
}

void guess__note(struct attempt *a, const struct request *rq, uint8_t proto, struct bytes wire)
{
    struct guesses *g = a->guesses;
    g->noted_bytes += wire.len + sizeof(struct open_call);
    g->is_off |=
        g->noted_bytes > NOTED_BYTES_MAX || g->log.len > LOG_BYTES_MAX || a->failure != FAILED_NOT;
    if (g->is_off) return;
    add_to_log(g, hash_of(rq, proto), wire);
    g->command = rq->spec->id;
    g->guess.len = 0;
    if (bytes_begins(wire, ":") || bytes_begins(wire, "+")) buf_add_bytes(&g->guess, wire);
}

bool guess__end_run(struct attempt *a)
{
    struct guesses *g = a->guesses;
    if (a->failure == FAILED_NOT && g->replayed < g->log.len) diverge(a);
    /* The parts vote with the last calls. If a replay then makes more, they refuse, and the next attempt
     * goes in order. */
    a->is_complete = g->replays == 0 && a->has_socket && !a->is_exec;
    (void)settle(a);
    a->is_complete = false;
    if (g->is_wrong && a->failure == FAILED_NOT) {
        g->is_wrong = false;
        g->is_off |= ++g->replays == REPLAYS_MAX;
        g->replayed = 0;
        return true;
    }
    buf_free(&g->log);
    buf_free(&g->open);
    buf_free(&g->guess);
    a->guesses = NULL;
    return false;
}
