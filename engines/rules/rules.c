/* engines/rules/rules.c: see rules.h. It runs on the thread that holds the shard. */
#include "engines/rules/rules.h"

#include <pthread.h>

#include "engines/engines.h"
#include "shard/base/memory/budget.h"
#include "shard/exec/engines.h"
#include "shard/exec/shard.h"

#define RECENT_NOTES 4096u

struct rules_state rules_state;

struct note { /* The name follows. */
    uint32_t len, db;
};
struct engine_state {
    struct engine_host *host;
    const struct tag_rules *to;
    struct buf notes;
    /* The offsets of recent notes, by hash. A queue's list may be created for every job. */
    size_t *recent;
    struct rules_watched watched;
};

static struct engine_state *state_of(const struct shard *s)
{
    return engine_state_on(s, &rules_engine);
}

/* ---- Noting keys */

/* The notes count as work memory, so that a full cache evicts nothing for them. */
static void free_notes(struct engine_state *e)
{
    budget_count_as_work(-(int64_t)e->notes.cap);
    buf_free(&e->notes);
    if (e->recent != NULL) mem_free(MEM_CLUSTER, e->recent, RECENT_NOTES * sizeof *e->recent);
}

void rules_watch(struct shard *s, const struct tag_rules *to)
{
    struct engine_state *e = state_of(s);
    free_notes(e);
    *e = (struct engine_state){.host = e->host, .to = to, .notes.tag = MEM_CLUSTER};
    if (to != NULL) e->recent = mem_zalloc(MEM_CLUSTER, RECENT_NOTES * sizeof *e->recent);
    engine_listen(e->host, to != NULL);
}

void rules_stop_watching(struct shard *s)
{
    engine_listen(state_of(s)->host, false);
}

bool rules_next_noted(const struct shard *s, size_t *at, struct db_key *out)
{
    const struct buf *notes = &state_of(s)->notes;
    struct note n;
    if (*at == notes->len) return false;
    memcpy(&n, notes->data + *at, sizeof n);
    *out = db_key((uint8_t)n.db, bytes_view(notes->data + *at + sizeof n, n.len));
    *at += sizeof n + n.len;
    return true;
}

void rules_note(struct shard *s, uint8_t db, struct bytes name)
{
    struct engine_state *e = state_of(s);
    const struct note n = {(uint32_t)name.len, db};
    size_t *at = &e->recent[(hash_bytes(name) + db) % RECENT_NOTES];
    if (e->notes.len > 0 && memcmp(e->notes.data + *at, &n, sizeof n) == 0 &&
        bytes_equal(bytes_view(e->notes.data + *at + sizeof n, name.len), name))
        return;
    size_t before = e->notes.cap;
    *at = e->notes.len;
    buf_add(&e->notes, &n, sizeof n);
    buf_add_bytes(&e->notes, name);
    budget_count_as_work((int64_t)(e->notes.cap - before));
}

struct rules_watched rules_watched(const struct shard *s)
{
    return state_of(s)->watched;
}

/* A scan may miss a key that is created, and the history of one that is deleted. */
static void on_change(struct engine_state *e, const struct engine_change *c)
{
    if (slot_by_rules(e->to, c->key->name) == c->key->slot) return;
    e->watched.changes++;
    if (c->type_before == VALUE_NONE || c->record == NULL)
        rules_note(engine_shard(e->host), c->key->db, c->key->name);
}

static void flushed(struct engine_state *e, uint8_t db, int32_t with, const uint64_t *slots)
{
    (void)db, (void)with, (void)slots;
    e->watched.is_spoilt = true;
}

/* ---- Records */

/* All shards apply the same steps, and so end in the same state. */
static enum rc apply(struct engine_state *e, const struct engine_record *u)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static struct rules_step step;
    struct bytes now = tag_rules_text(slot_rules());
    struct rules_view v = {.from = now, .to = now, .slots = BYTES_LIT("")};
    (void)e;
    if (u->kind != RULES_RECORD_STEP && u->kind != RULES_RECORD_CLEAR) return RC_UNSUPPORTED;
    if (u->kind == RULES_RECORD_STEP && (u->argc != 1 || !rules_view_of(u->args[0], &v)))
        return RC_CORRUPT;
    (void)pthread_mutex_lock(&lock);
    bool ok = rules_step_of(&v, &step);
    if (ok) {
        if (step.head.stage != RULES_SETTLED) rules_state.is_fenced = true;
        slot_set_rules(rules_step_in_force(&step));
        rules_state.last = step;
        rules_state.is_logged |= u->kind == RULES_RECORD_STEP;
        rules_state.stage = step.head.stage;
    }
    (void)pthread_mutex_unlock(&lock);
    return ok ? RC_OK : RC_CORRUPT;
}

static void log_record(struct engine_state *e, enum rules_record kind, const struct bytes *arg)
{
    const struct engine_record u = {
        .kind = kind, .slot = ENGINE_SLOT_ALL, .args = arg, .argc = arg != NULL};
    bool has_room = engine_reserve(e->host, (arg != NULL ? arg->len : 0) + 64);
    (void)has_room; /* A full WAL only makes the record wait in memory. */
    engine_log(e->host, &u);
    enum rc rc = apply(e, &u);
    assert(rc == RC_OK);
}

void rules_log(struct shard *s, struct bytes step)
{
    log_record(state_of(s), RULES_RECORD_STEP, &step);
}

static void clear(struct engine_state *e)
{
    if (rules_state.is_logged || rules_state.may_log) log_record(e, RULES_RECORD_CLEAR, NULL);
}

void rules_divide(struct shard *s)
{
    clear(state_of(s));
}

static void restate(const struct engine_state *e, engine_put *put, void *to)
{
    struct buf step = {.tag = MEM_CLUSTER};
    (void)e;
    if (!rules_state.is_logged) return;
    rules_step_encode(&rules_state.last, &step);
    const struct bytes arg = buf_bytes(&step);
    put(to, &(struct engine_record){
                .kind = RULES_RECORD_STEP, .slot = ENGINE_SLOT_ALL, .args = &arg, .argc = 1});
    buf_free(&step);
}

static struct engine_state *open_state(struct engine_host *host)
{
    struct engine_state *e = mem_alloc(MEM_ENGINE, sizeof *e);
    *e = (struct engine_state){.host = host, .notes.tag = MEM_CLUSTER};
    return e;
}

static void close_state(struct engine_state *e)
{
    free_notes(e);
    mem_free(MEM_ENGINE, e, sizeof *e);
}

const struct engine rules_engine = {
    .name = "rules",
    .id = ENGINE_ID(rules),
    .open = open_state,
    .close = close_state,
    .needs_value = engine_needs_no_value,
    .on_change = on_change,
    .flushed = flushed,
    .apply = apply,
    .restate = restate,
    .clear = clear,
};
