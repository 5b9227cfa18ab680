/* Logs a large value in pieces and then stores it (arrival.h), on the shard's thread. */
#include "shard/exec/arrival.h"

#include "shard/db/cold.h"
#include "shard/exec/exec_priv.h"
#include "shard/exec/shard.h"
#include "shard/exec/tap.h"
#include "shard/types/engine_value.h"
#include "shard/types/value.h"

#define LARGE_BYTES (4u << 20)
#define PIECE_BYTES (512u << 10)

static _Atomic uint32_t under_way;

bool arrival_is_under_way(void)
{
    return atomic_load(&under_way) > 0;
}

static void open_exec(struct arrival *a, struct exec *x, struct reply *reply)
{
    *reply = (struct reply){.proto = 2, .muted = true};
    shard__exec_init(a->shard, x, reply);
    x->replay = REPLAY_RECORD | REPLAY_UNSTAMPED;
    x->now_ms = 0;
}

static void log_one(struct arrival *a, enum opcode op, const struct bytes *args, uint32_t argc)
{
    struct reply reply;
    struct exec x;
    open_exec(a, &x, &reply);
    exec_log(&x, &a->change, op, args, argc);
}

static void log_effect(struct value_walk *w, void *const *effects, uint32_t count)
{
    struct arrival *a = container_of(w, struct arrival, walk);
    uint8_t type = (uint8_t)record_type(a->change.e.record);
    /* The walk ends with no effect. An empty one creates the key even if the value has none. */
    const struct bytes args[] = {a->change.key.name, bytes_view(&type, 1),
                                 count > 0 ? *(const struct bytes *)effects[0] : BYTES_LIT("")};
    if (count > 0 || !a->pieces.begun) log_one(a, OP_EFFECT, args, COUNT_OF(args));
    a->pieces.begun = true;
}

/* History and CDC images look at the key whenever an effect is logged. */
static bool has_onlookers(const struct shard *s)
{
    return s->taps.first != NULL && s->taps.first->precede != NULL;
}

bool arrival_begin(struct arrival *a, struct shard *s, const struct db_key *key, struct record *r)
{
    if (s->journal == NULL || value_bytes(r) < LARGE_BYTES || key->name.len > ENGINE_PIECE_BYTES ||
        has_onlookers(s) || db_peek(s->ks, key) != NULL)
        return false;
    *a = (struct arrival){
        .shard = s, .change = {.key = *key, .e.record = r}, .walk.see = log_effect};
    if (record_is_engine(r)) value_walk_begin(&a->walk, r);
    atomic_fetch_add(&under_way, 1);
    return true;
}

static void end(struct arrival *a, bool is_stored)
{
    if (!is_stored) log_one(a, OP_DEL, &a->change.key.name, 1);
    atomic_fetch_sub(&under_way, 1);
    a->shard = NULL;
}

void arrival_cancel(struct arrival *a)
{
    a->walk.quiet = true;
    if (a->walk.engine != NULL) (void)value_walk_step(&a->walk, 1);
    end(a, false);
    record_free(a->change.e.record);
}

static bool log_piece(struct arrival *a, struct exec *x)
{
    if (a->walk.engine == NULL) return exec_log_piece(x, &a->change, &a->pieces);
    if (value_walk_step(&a->walk, 1)) return true;
    exec_log_key_marks(x, &a->change);
    return false;
}

enum rc arrival_step(struct arrival *a)
{
    struct shard *s = a->shard;
    struct reply reply;
    struct exec x;
    enum rc rc = s->journal != NULL ? journal_reserve(s->journal, PIECE_BYTES) : RC_OK;
    if (rc != RC_OK) {
        arrival_cancel(a);
        return rc;
    }
    open_exec(a, &x, &reply);
    if (log_piece(a, &x)) return RC_AGAIN;
    struct arena_mark mark = arena_mark(&s->scratch);
    size_t bytes = value_bytes(a->change.e.record);
    x.replay |= REPLAY_UNLOGGED;
    bool ok = exec_put_value(&x, a->change.key, a->change.e.record, NOTIFY_GENERIC, NULL);
    arena_rewind(&s->scratch, mark);
    db_keep_up(s->ks, bytes);
    end(a, ok);
    return ok ? RC_OK : RC_NOMEM;
}
