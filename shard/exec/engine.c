/* Connects the engines to a shard: notifies those that listen, logs and replays their WAL
 * records, and runs their work in slices. Each engine has a host, which is all that it knows of
 * the shard. This runs on the thread that holds the shard.
 *
 * In a cross-shard command (cross.c), x->shard is the shard of the current key, so that shard's
 * engines are notified. */
#include "shard/exec/engines.h"

#include <stdio.h>

#include "shard/base/memory/account.h"
#include "shard/base/memory/allowance.h"
#include "shard/base/memory/veto.h"
#include "shard/db/cold.h"
#include "shard/exec/ask_hints.h"
#include "shard/exec/engine_key.h"
#include "shard/exec/exec_priv.h"
#include "shard/exec/shard.h"
#include "shard/types/cold.h"

#define ANSWER_SLICE_US 50u /* Duration of a query's first slice, which runs immediately. */

struct engine_host {
    struct shard *shard;
    const struct engine *engine;
    struct engine_state *state;
    struct task work;
    bool listens;
    atomic_bool woken;
};

struct answering;
struct engines {
    struct task answers; /* One task runs all queries in flight, a slice of each in turn. */
    struct answering *asked, **asked_tail;
    struct task upkeep;       /* The task that gives each value in `queue` a slice in turn. */
    struct engine_link queue; /* Head of a circular list of values with pending work. */
    /* engine_answer_held() is running, so this shard's event loop is paused. */
    bool is_held;
    uint32_t count;
    uint64_t listening; /* A bit for each host that listens. */
    uint64_t judging;   /* Those among them that may refuse a write. */
    struct engine_host *by_id[ENGINE_ID_MAX + 1];
    struct engine_host host[];
};

/* Runs the next statement for each host that listens, in their order. */
#define EACH_LISTENER(h, s)                                                                        \
    for (uint64_t left_ = (s)->engines->listening; left_ != 0; left_ &= left_ - 1)                 \
        for (const struct engine_host *h = &(s)->engines->host[__builtin_ctzll(left_)]; h != NULL; \
             h = NULL)

static engine_ask_all *ask_all;
_Thread_local const struct exec *engine_opener;

/* ---- Background work on engines' values */

static struct engine_value *first_queued(struct engines *all)
{
    struct engine_link *first = all->queue.next;
    return first == &all->queue ? NULL : container_of(first, struct engine_activity, queue)->value;
}

static void enqueue(struct engines *all, struct engine_value *v)
{
    struct engine_link *link = &engine_value_activity(v)->queue;
    if (link->next != NULL) return;
    *link = (struct engine_link){.next = &all->queue, .prev = all->queue.prev};
    link->prev->next = link->next->prev = link;
}

static bool run_upkeep(struct task *t, uint32_t budget_us)
{
    struct engines *all = container_of(t, struct engines, upkeep);
    struct engine_value *v = first_queued(all);
    if (v == NULL) return false;
    engine_value_dequeue(v);
    if (v->type->work(v, budget_us)) enqueue(all, v);
    return first_queued(all) != NULL;
}

void engine__committed(const struct exec *x, const struct change *c)
{
    struct shard *s = x->shard;
    struct engine_value *v = engine_value_of(c->e.record);
    if (s->engines == NULL && s->origin == NULL) return;
    if (v->type->committed != NULL) v->type->committed(v, x, &c->key);
    if (s->origin != NULL || v->type->work == NULL) return;
    enqueue(s->engines, v);
    task_wake(&s->reactor.tasks, &s->engines->upkeep);
}

/* ---- Opening and closing a shard's engines */

static bool run_work(struct task *t, uint32_t budget_us)
{
    struct engine_host *h = container_of(t, struct engine_host, work);
    return h->engine->work(h->state, budget_us);
}

static bool run_answers(struct task *t, uint32_t budget_us);

static size_t engines_bytes(uint32_t count)
{
    return sizeof(struct engines) + count * sizeof(struct engine_host);
}

void engine__open_all(struct shard *s, const struct engine *const *table)
{
    uint32_t count = 0;
    while (table != NULL && table[count] != NULL)
        count++;
    if (count == 0) return;
    s->engines = mem_zalloc(MEM_ENGINE, engines_bytes(count));
    s->engines->answers = (struct task){.run = run_answers, .name = "answers of engines"};
    s->engines->asked_tail = &s->engines->asked;
    s->engines->upkeep = (struct task){.run = run_upkeep, .name = "values of engines"};
    s->engines->queue.next = s->engines->queue.prev = &s->engines->queue;
    for (uint32_t i = 0; i < count; i++) {
        struct engine_host *h = &s->engines->host[i];
        assert(table[i]->id != 0);
        assert(table[i]->id <= ENGINE_ID_MAX);
        *h = (struct engine_host){
            .shard = s, .engine = table[i], .work = {.run = run_work, .name = table[i]->name}};
        if (table[i]->open != NULL) h->state = table[i]->open(h);
        s->engines->by_id[table[i]->id] = h;
        s->engines->count++;
    }
}

void engine__close_all(struct shard *s)
{
    struct engines *all = s->engines;
    if (all == NULL) return;
    while (first_queued(all) != NULL)
        engine_value_dequeue(first_queued(all));
    for (uint32_t i = all->count; i-- > 0;) {
        engine_listen(&all->host[i], false);
        if (all->host[i].engine->close != NULL) all->host[i].engine->close(all->host[i].state);
    }
    mem_free(MEM_ENGINE, all, engines_bytes(all->count));
    s->engines = NULL;
}

static const struct engine_host *find_host(const struct shard *s, const struct engine *engine)
{
    const struct engine_host *h = s->engines != NULL ? s->engines->by_id[engine->id] : NULL;
    return h != NULL && h->engine == engine ? h : NULL;
}

struct engine_state *engine_state_on(const struct shard *s, const struct engine *engine)
{
    const struct engine_host *h = find_host(s, engine);
    return h != NULL ? h->state : NULL;
}

struct engine_state *engine_state_of(const struct exec *x, const struct engine *engine)
{
    const struct engine_host *h = find_host(x->shard, engine);
    assert(h != NULL); /* An engine's commands are registered only together with the engine. */
    return h->state;
}

struct shard *engine_shard(const struct engine_host *h)
{
    return h->shard;
}

/* ---- Notification of the listening engines */

bool engine_needs_no_value(const struct engine_state *e, const struct db_key *key)
{
    (void)e;
    (void)key;
    return false;
}

bool engines_need_value(const struct shard *s, const struct db_key *key)
{
    for (uint32_t i = 0; s->engines_listen > 0 && i < s->engines->count; i++) {
        const struct engine_host *h = &s->engines->host[i];
        if (h->listens && (h->engine->needs_value == NULL || h->engine->needs_value(h->state, key)))
            return true;
    }
    return false;
}

void engines_resized(const struct shard *s, const struct db_key *key, int64_t bytes)
{
    for (uint32_t i = 0; s->engines_listen > 0 && i < s->engines->count; i++) {
        const struct engine_host *h = &s->engines->host[i];
        if (h->listens && h->engine->resized != NULL) h->engine->resized(h->state, key, bytes);
    }
}

static void report_before(void *ctx, const struct db_key *key, const struct record *was)
{
    const struct shard *s = ctx;
    if (was != NULL && record_is_cold(was) && engines_need_value(s, key)) was = db_find(s->ks, key);
    EACH_LISTENER (h, s)
        if (h->listens && h->engine->before != NULL) h->engine->before(h->state, key, was);
}

void engine_listen(struct engine_host *h, bool on)
{
    struct shard *s = h->shard;
    if (h->listens == on) return;
    h->listens = on;
    uint64_t bit = UINT64_C(1) << (h - s->engines->host);
    s->engines->listening ^= bit;
    if (h->engine->admit != NULL || h->engine->refusal != NULL) s->engines->judging ^= bit;
    s->engines_listen += on ? 1 : UINT32_MAX;
    db_on_open(s->ks, s->engines_listen > 0 ? report_before : NULL, s);
}

static void report_change(const struct shard *s, const struct engine_change *c)
{
    EACH_LISTENER (h, s)
        if (h->listens && h->engine->on_change != NULL) h->engine->on_change(h->state, c);
}

void engine__changed(struct exec *x, struct change *c, enum engine_why why,
                     const struct record *was)
{
    struct db_before *before = &c->e.before;
    struct engine_change change = {.key = &c->key,
                                   .record = was == NULL ? c->e.record : NULL,
                                   .was = was,
                                   .why = why,
                                   .type_before = before->type,
                                   .expire_before_ms = before->expire_ms,
                                   .bytes_before = before->bytes,
                                   .now_ms = x->now_ms,
                                   .is_replayed = x->replay && !(x->replay & REPLAY_COMMIT)};
    before->bytes = change.bytes = change.record != NULL ? value_stored_bytes(change.record) : 0;
    if (why == ENGINE_WRITTEN && x->move != NULL) {
        const struct exec_move *m = x->move;
        change.why = m->from->db == m->to->db ? ENGINE_RENAMED : ENGINE_MOVED;
        change.other = change.record == NULL ? m->to : m->from;
    }
    veto_begin_exemption(); /* The change is made, so indexes and history must follow it. */
    /* A key that one command created and removed again is not reported. */
    if (change.record != NULL || before->type != VALUE_NONE) report_change(x->shard, &change);
    veto_end_exemption();
    /* The open key may be changed and committed again, so update its `before` state. */
    before->type = change.record != NULL ? record_type(change.record) : VALUE_NONE;
    before->expire_ms = change.record != NULL ? record_expire_ms(change.record) : -1;
}

/* During replay of a record about all slots: returns a bitmap of the slots that it covers on this
 * shard, or NULL if it covers all of them. */
static const uint64_t *slots_meant(const struct exec *x)
{
    if (!x->replay || exec__means_all(x)) return NULL;
    uint64_t *bits = arena_alloc(x->scratch, SLOT_COUNT / 8);
    memset(bits, 0, SLOT_COUNT / 8);
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
        if (exec_owns_slot(x, (uint16_t)slot)) bits[slot / 64] |= UINT64_C(1) << slot % 64;
    return bits;
}

void engine__flushed(struct exec *x, uint8_t db, int32_t with)
{
    /* A database swap is reported once, for the lower database number. */
    if (with >= 0 && with < db) return;
    const uint64_t *slots = slots_meant(x);
    for (uint32_t i = 0; i < x->shard->engines->count; i++) {
        const struct engine_host *h = &x->shard->engines->host[i];
        if (h->listens && h->engine->flushed != NULL) h->engine->flushed(h->state, db, with, slots);
    }
}

bool engines_flush_request(struct exec *x, int32_t db)
{
    if (x->replay || x->shard->engines == NULL) return true;
    for (uint32_t i = 0; i < x->shard->engines->count; i++) {
        const struct engine *engine = x->shard->engines->host[i].engine;
        if (engine->flush_request != NULL && !engine->flush_request(x, db)) return false;
    }
    return true;
}

bool engine__any_judges(const struct shard *s)
{
    return s->engines->judging != 0;
}

bool engine__admits(struct shard *s, const struct engine_write *w)
{
    EACH_LISTENER (h, s)
        if (h->engine->admit != NULL && !h->engine->admit(h->state, w)) return false;
    return true;
}

bool engines_refuse(const struct shard *s, const struct request *rq, struct reply *reply)
{
    const char *error = NULL;
    EACH_LISTENER (h, s)
        if (error == NULL && h->engine->refusal != NULL) error = h->engine->refusal(h->state, rq);
    if (error != NULL) reply_error(reply, error);
    return error != NULL;
}

bool engines_keep(const struct shard *s, uint8_t db, struct bytes name)
{
    for (uint32_t i = 0; i < s->engines->count; i++) {
        const struct engine_host *h = &s->engines->host[i];
        if (!h->listens || h->engine->keeps == NULL) continue;
        struct db_key key = db_key(db, name);
        if (h->engine->keeps(h->state, &key)) return true;
    }
    return false;
}

/* ---- Services that the shard provides to its engines (struct engine_host) */

void engine_wake(struct engine_host *h)
{
    assert(h->engine->work != NULL);
    task_wake(&h->shard->reactor.tasks, &h->work);
}

void engine_wake_remote(struct engine_host *h)
{
    if (atomic_exchange(&h->woken, true)) return;
    h->shard->has_woken_engine = true;
    reactor_wake(&h->shard->reactor);
}

void engines_run_remote_wakes(struct shard *s)
{
    s->has_woken_engine = false;
    for (uint32_t i = 0; i < s->engines->count; i++)
        if (atomic_exchange(&s->engines->host[i].woken, false)) engine_wake(&s->engines->host[i]);
}

int64_t engine_now_ms(const struct engine_host *h)
{
    return reactor_now_ms(&h->shard->reactor);
}

const struct record *engine_find(const struct engine_host *h, const struct db_key *key)
{
    return db_find(h->shard->ks, key);
}

const struct record *engine_peek(const struct engine_host *h, const struct db_key *key)
{
    return db_peek(h->shard->ks, key);
}

uint64_t engine_scan(const struct engine_host *h, uint8_t db, uint64_t cursor,
                     void (*each)(void *ctx, struct record *r), void *ctx)
{
    return db_scan(h->shard->ks, db, cursor, each, ctx);
}

bool engine_is_held(const struct engine_host *h)
{
    return h->shard->engines->is_held;
}

bool engine_prefetch(const struct engine_host *h, const struct db_key *key)
{
    if (!engine_is_held(h)) return db_prefetch_value(h->shard->ks, key);
    /* A query on held shards loads values itself. It is cancelled once they take too much. */
    return db_tier(h->shard->ks) == NULL || allowance_takes_loads(account_payer());
}

void engine_with_value(const struct engine_host *h, struct record *r,
                       void (*each)(void *ctx, struct record *r), void *ctx)
{
    db_with_value(h->shard->ks, r, each, ctx);
}

bool engine_reserve(struct engine_host *h, size_t bytes)
{
    const struct shard *s = h->shard;
    return s->journal == NULL || journal_reserve(s->journal, bytes + EXEC_RESERVE_SLACK) == RC_OK;
}

void engine_log(struct engine_host *h, const struct engine_record *u)
{
    static_assert(ENGINE_SLOT_ALL == JOURNAL_SLOT_ALL, "a slot means the same in both");
    if (!shard_has_effects(h->shard)) return;
    struct journal_head head = {
        .opcode = u->kind, .slot = u->slot, .db = u->db, .engine = h->engine->id};
    shard__log(h->shard, head, u->args, u->argc);
}

bool engine_owns_slot(const struct engine_host *h, const struct engine_record *u, uint16_t slot)
{
    if (slot_shard(slot, h->shard->count) != h->shard->index) return false;
    return u->logs == 0 || slot_shard(slot, u->logs) == u->log;
}

/* ---- Replaying the engines' WAL records */

static const struct engine_host *host_by_id(const struct shard *s, uint8_t id)
{
    const struct engines *all = s->engines;
    for (uint32_t i = 0; all != NULL && i < all->count; i++)
        if (all->host[i].engine->id == id) return &all->host[i];
    return NULL;
}

bool engine_apply(struct shard *s, const struct journal_record *u, const char **why_out)
{
    const struct engine_host *h = host_by_id(s, u->engine);
    struct engine_record record = {.kind = u->opcode,
                                   .slot = u->slot,
                                   .db = u->db,
                                   .args = u->args,
                                   .argc = u->argc,
                                   .log = u->log,
                                   .logs = u->logs};
    if (h == NULL || h->engine->apply == NULL)
        *why_out = "a WAL record of an engine that this version does not have";
    else if (h->engine->apply(h->state, &record) != RC_OK)
        *why_out = "a WAL record that its engine cannot read";
    else
        return true;
    return false;
}

struct restating {
    engines_visitor *visit;
    void *to;
    uint8_t engine;
};

static void report_record(void *to, const struct engine_record *u)
{
    const struct restating *r = to;
    r->visit(r->to, r->engine, u);
}

void engines_restate(const struct shard *s, engines_visitor *visit, void *to)
{
    for (uint32_t i = 0; s->engines != NULL && i < s->engines->count; i++) {
        const struct engine_host *h = &s->engines->host[i];
        struct restating r = {.visit = visit, .to = to, .engine = h->engine->id};
        if (h->engine->restate != NULL) h->engine->restate(h->state, report_record, &r);
    }
}

void engines_freeze(struct shard *s, bool on)
{
    for (uint32_t i = 0; s->engines != NULL && i < s->engines->count; i++) {
        const struct engine_host *h = &s->engines->host[i];
        if (h->engine->freeze != NULL) h->engine->freeze(h->state, on);
    }
}

bool engines_save(struct shard *s, engines_visitor *visit, void *to)
{
    for (uint32_t i = 0; s->engines != NULL && i < s->engines->count; i++) {
        const struct engine_host *h = &s->engines->host[i];
        struct restating r = {.visit = visit, .to = to, .engine = h->engine->id};
        if (h->engine->save != NULL && h->engine->save(h->state, report_record, &r)) return true;
    }
    return false;
}

bool engines_compact(struct shard *s, uint32_t *at)
{
    for (; s->engines != NULL && *at < s->engines->count; ++*at) {
        const struct engine_host *h = &s->engines->host[*at];
        if (h->engine->compact != NULL && h->engine->compact(h->state)) return true;
    }
    return false;
}

void engines_clear(struct shard *s)
{
    for (uint32_t i = 0; s->engines != NULL && i < s->engines->count; i++) {
        const struct engine_host *h = &s->engines->host[i];
        if (h->engine->clear != NULL) h->engine->clear(h->state);
    }
}

/* ---- Answering queries that go to all shards */

struct answering {
    struct answering *next;
    struct shard *shard;
    const struct engine_host *host;
    struct engine_answer answer;
    const _Atomic bool *cancelled;
    engine_answered *done;
    void *ctx;
    uint64_t tenant; /* The workspace that the query's memory is charged to (account.h). */
};

static bool run_slice(struct answering *a, uint32_t budget_us)
{
    a->answer.cancelled = atomic_load_explicit(a->cancelled, memory_order_relaxed);
    uint64_t begin_ticks = clock_ticks();
    uint64_t before = account_enter(a->tenant);
    bool more = a->host->engine->answer(a->host->state, &a->answer, budget_us);
    (void)account_enter(before);
    a->shard->ticks = clock_ticks(); /* Do not charge this time to the next command. */
    a->done(a->shard, a->ctx, a->shard->ticks - begin_ticks, !more);
    return more;
}

/* Runs one slice of a query. Returns true if there is more to do. If the slice has cost the query its
 * memory, it ends at once, or all others would grow by a slice before anything is freed. */
static bool answer_slice(struct answering *a, uint32_t budget_us)
{
    if (!run_slice(a, budget_us)) return false;
    return a->answer.cancelled || !*a->cancelled || run_slice(a, budget_us);
}

static void push_answering(struct engines *all, struct answering *a)
{
    a->next = NULL;
    *all->asked_tail = a;
    all->asked_tail = &a->next;
}

static bool run_answers(struct task *t, uint32_t budget_us)
{
    struct engines *all = container_of(t, struct engines, answers);
    struct answering *a = all->asked;
    all->asked = a->next;
    if (all->asked == NULL) all->asked_tail = &all->asked;
    if (answer_slice(a, budget_us))
        push_answering(all, a);
    else
        mem_free(MEM_EXEC, a, sizeof *a);
    return all->asked != NULL;
}

void engine_answer_begin(struct shard *s, const struct engine *engine, struct engine_answer answer,
                         const _Atomic bool *cancelled, engine_answered *done, void *ctx)
{
    struct answering first = {.shard = s,
                              .host = find_host(s, engine),
                              .answer = answer,
                              .cancelled = cancelled,
                              .done = done,
                              .ctx = ctx,
                              .tenant = account_payer()};
    assert(first.host != NULL);
    if (!answer_slice(&first, ANSWER_SLICE_US)) return;
    struct answering *a = mem_alloc(MEM_EXEC, sizeof *a);
    *a = first;
    a->answer.is_borrowed = false;
    push_answering(s->engines, a);
    task_wake(&s->reactor.tasks, &s->engines->answers);
}

bool engine_answer_held(struct shard *s, const struct engine *engine, struct engine_answer *a,
                        uint32_t budget_us)
{
    s->engines->is_held = true;
    bool more = engine->answer(engine_state_on(s, engine), a, budget_us);
    s->engines->is_held = false;
    return more;
}

_Thread_local struct engine_joined engine_joined;

bool engine_take_part(struct bytes part, struct buf *out)
{
    for (uint32_t i = 0; i < engine_joined.count; i++) {
        struct buf *own = &engine_joined.parts[i];
        if ((uintptr_t)part.data - (uintptr_t)own->data >= own->len) continue;
        *out = *own;
        buf_init(own, own->tag);
        return true;
    }
    return false;
}

void engine_set_ask(engine_ask_all *ask)
{
    ask_all = ask;
}

_Thread_local struct ask_hints engine_ask_hints;

void engine_ask(struct call *c, const struct engine *engine, struct bytes question,
                engine_join *join, void *arg)
{
    assert(engine->answer != NULL);
    assert(ask_all != NULL);
    ask_all(c, engine, question, join, arg);
}

/* ---- INFO and checks */

bool engines_check(const struct shard *s, struct buf *why_out)
{
    for (uint32_t i = 0; s->engines != NULL && i < s->engines->count; i++) {
        const struct engine_host *h = &s->engines->host[i];
        if (h->engine->check != NULL && !h->engine->check(h->state, why_out)) return false;
    }
    return true;
}

void engines_write_info(const struct shard *const *shards, uint32_t count, struct info_writer *w)
{
    const struct engines *all = shards[0]->engines; /* Every shard has the same engines. */
    const struct engine_state *states[SHARDS_MAX];
    for (uint32_t i = 0; all != NULL && i < all->count; i++) {
        const struct engine *e = all->host[i].engine;
        uint64_t bytes = 0;
        if (e->memory == NULL && e->info == NULL) continue;
        for (uint32_t s = 0; s < count; s++) {
            states[s] = shards[s]->engines->host[i].state;
            if (e->memory != NULL) bytes += e->memory(states[s]);
        }
        info_section(w, e->name);
        char field[64];
        (void)snprintf(field, sizeof field, "%s_used_memory", e->name);
        if (e->memory != NULL) info_u64(w, field, bytes);
        if (e->info != NULL) e->info(states, count, w);
    }
}
