/* Commands on keys of engine types, on the thread that holds the shard. Every change is an
 * OP_EFFECT record, which replay passes to the type's apply(). */
#include "shard/exec/engine_key.h"

#include "shard/exec/exec_priv.h"

bool engine_key_read(struct exec *x, struct bytes key, const struct engine_type *type,
                     struct engine_value **out)
{
    struct record *r;
    if (!exec_read_as(x, key, (enum value_type)type->id, &r)) return false;
    *out = r != NULL ? engine_value_of(r) : NULL;
    return true;
}

bool engine_key_open(struct exec *x, struct bytes key, const struct engine_type *type,
                     struct engine_key *k)
{
    if (!exec_open_as(x, key, (enum value_type)type->id, &k->change)) return false;
    k->type = type;
    k->value = k->change.e.record != NULL ? engine_value_of(k->change.e.record) : NULL;
    k->data_before = mem_thread_data_bytes();
    return true;
}

bool engine_key_create(struct exec *x, struct engine_key *k)
{
    if (k->value != NULL) return true;
    k->change.e.record = engine_record_try_new(k->type, k->change.key.name, -1);
    if (k->change.e.record == NULL) {
        exec_reply_nomem(x);
        return false;
    }
    k->value = engine_value_of(k->change.e.record);
    k->data_before = mem_thread_data_bytes();
    return true;
}

static void recount(struct engine_key *k)
{
    if (k->value != NULL) engine_value_recount(k->value, k->data_before);
}

static void log_effect(struct exec *x, const struct change *c, struct bytes effect)
{
    uint8_t id = (uint8_t)record_type(c->e.record);
    const struct bytes args[] = {c->key.name, bytes_view(&id, 1), effect};
    exec_log(x, c, OP_EFFECT, args, COUNT_OF(args));
}

bool engine_key_commit(struct exec *x, struct engine_key *k, struct bytes effect, const char *event)
{
    recount(k);
    if (!exec_commit(x, &k->change, NOTIFY_MODULE, event)) return false;
    k->data_before = mem_thread_data_bytes();
    log_effect(x, &k->change, effect);
    return true;
}

void engine_key_put_back(struct exec *x, struct engine_key *k)
{
    recount(k);
    exec_put_back(x, &k->change);
}

void engine_key_delete(struct exec *x, struct engine_key *k, const char *event)
{
    recount(k);
    exec_log(x, &k->change, OP_DEL, &k->change.key.name, 1);
    exec_notify(x, &k->change.key, NOTIFY_MODULE, event);
    exec_delete(x, &k->change, NOTIFY_GENERIC, "del");
    k->value = NULL;
}

bool engine_key_apply(struct exec *x, struct engine_key *k, struct bytes effect, const char *event)
{
    if (!x->replay && !exec_reserve(x, k->change.key.name.len + effect.len + EXEC_RESERVE_SLACK))
        return false;
    if (!engine_key_create(x, k)) return false;
    enum rc rc = k->type->apply(k->value, effect);
    if (rc == RC_OK) return engine_key_commit(x, k, effect, event);
    engine_key_put_back(x, k);
    if (rc == RC_NOMEM)
        exec_reply_nomem(x);
    else
        reply_errorf(x->reply, "ERR a change of a %s that this version cannot read", k->type->name);
    return false;
}

void engine_key_upkeep(struct shard *s, const struct db_key *key, cmd_run *change)
{
    struct reply muted = {.muted = true};
    struct exec x;
    shard__exec_init(s, &x, &muted);
    x.key = *key;
    struct arena_mark mark = arena_mark(x.scratch);
    change(&x);
    if (x.events != NULL) exec__publish_events(&x);
    arena_rewind(x.scratch, mark);
}

/* ---- Replay and logging of effects */

static void run_effect(struct exec *x)
{
    struct engine_key k;
    bool well_formed = x->argc == 4 && x->argv[2].len == 1;
    const struct engine_type *type = well_formed ? engine_type_by_id(x->argv[2].data[0]) : NULL;
    if (type == NULL)
        reply_error(x->reply, "ERR a key type that this version does not have");
    else if (engine_key_open(x, x->argv[1], type, &k) && engine_key_apply(x, &k, x->argv[3], NULL))
        reply_ok(x->reply);
}

const struct cmd_spec engine__effect_spec = {
    .name = "EFFECT",
    .run = run_effect,
    .arity = 4,
    .flags = CMD_WRITE,
    .keys = {1, 1, 1},
    .spread = SPREAD_KEY,
};

struct logging {
    struct exec *x;
    const struct change *change;
    struct buf
        joined; /* Pieces wait here until they outweigh the key, which each record repeats. */
};

static void log_joined(struct logging *l)
{
    if (l->joined.len > 0) log_effect(l->x, l->change, buf_bytes(&l->joined));
    l->joined.len = 0;
}

static bool log_piece(void *ctx, struct bytes effect)
{
    struct logging *l = ctx;
    size_t key_len = l->change->key.name.len;
    bool waits =
        key_len > ENGINE_PIECE_BYTES && effect.len > 0 && buf_try_room(&l->joined, effect.len);
    if (waits) buf_add_bytes(&l->joined, effect);
    if (!waits || l->joined.len >= key_len) log_joined(l);
    if (!waits) log_effect(l->x, l->change, effect);
    return true;
}

void engine__log_value(struct exec *x, const struct change *c)
{
    struct logging l = {.x = x, .change = c, .joined.tag = MEM_EXEC};
    (void)engine_value_save(engine_value_of(c->e.record), log_piece, &l);
    log_joined(&l);
    buf_free(&l.joined);
}
