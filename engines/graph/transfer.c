/* engines/graph/transfer.c: DUMP, COPY and GRAPH.COPY of a large graph, as jobs (shard/exec/job.h).
 *
 * The source's shard pins the graph's current version, and serializes it in slices into a list of
 * pieces. The job reads that list; for a copy it runs on the destination's shard. The two sides
 * share nothing else, and whichever ends last frees the list. A copy gets its key in one final step
 * that holds both shards and writes the same pieces to the WAL. If that step finds that the source
 * has changed, the command discards the copy and redoes its work without slices.
 *
 * Slices run outside the allocator's veto, so both sides ask for each piece, and charge the workspace. */
#include "engines/graph/job.h"
#include "engines/workspace/workspace.h"
#include "shard/base/clock.h"
#include "shard/base/crc.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/pin.h"
#include "shard/rdb/module.h"
#include "shard/rdb/rdb.h"
#include "shard/types/cold.h"

#define PIECE_BYTES 4096u /* The size of a piece. Applying one takes a fraction of a millisecond. */

struct gpiece {
    struct gpiece *_Atomic next;
    size_t len;
    uint8_t data[];
};
struct gsaving {
    struct gpiece *_Atomic first;
    _Atomic uint32_t references;
    _Atomic enum { SAVING_RUNS, SAVING_IS_DONE, SAVING_FAILED } state;
    size_t bytes; /* The total size. The job reads it only after everything is serialized. */
    /* The workspace that pays, or 0. */
    uint64_t tenant;
    /* The remaining fields belong to the source's shard. */
    struct gsaving *next;
    struct gpiece *_Atomic *tail;
    struct graph *graph;
    struct graph_txn *txn;
    uint64_t cursor;
    bool is_dump; /* The pieces are framed as in a DUMP payload. */
};

struct transfer {
    struct exec_job deferred; /* Must be the first field. */
    struct shared_job shared;
    struct gsaving *saving;
    struct gpiece *_Atomic *link; /* The link to the next piece to read. */
    bool failed;
    struct buf wire; /* The reply of DUMP. */
    uint64_t crc;
    struct engine_state *engine; /* The following fields are used only for a copy. */
    struct graph *copy;
    struct pin unkeyed;         /* The copy, until it gets its key. */
    uint64_t identity, commits; /* These describe the source when the job began. */
    bool replaces;
};

static bool is_over(uint64_t began, uint32_t budget_us)
{
    return clock_ticks_to_ns(clock_ticks() - began) / 1000 >= budget_us;
}

/* ---- on the source's shard */

static void drop_saving(struct gsaving *s)
{
    if (--s->references > 0) return;
    for (struct gpiece *p = s->first, *next; p != NULL; p = next) {
        next = p->next;
        mem_free(MEM_EXEC, p, sizeof *p + p->len);
    }
    mem_free(MEM_EXEC, s, sizeof *s);
}

static bool try_add_piece(struct gsaving *s, struct bytes content)
{
    if (!account_takes_work(s->tenant, content.len)) return false;
    uint64_t before = account_enter(s->tenant);
    struct gpiece *p = mem_try_alloc(MEM_EXEC, sizeof *p + content.len);
    (void)account_enter(before);
    if (p == NULL) return false;
    atomic_init(&p->next, NULL);
    p->len = content.len;
    memcpy(p->data, content.data, content.len);
    s->bytes += content.len;
    *s->tail = p;
    s->tail = &p->next;
    return true;
}

static void save_piece(struct gsaving *s, uint8_t rdb_type)
{
    struct buf effect = {.tag = MEM_EXEC}, framed = {.tag = MEM_EXEC};
    bool more = true;
    (void)buf_room(&effect, 2 * (size_t)PIECE_BYTES);
    while (more && effect.len < PIECE_BYTES)
        more = graph_save(s->txn, &s->cursor, &effect);
    if (s->is_dump && s->first == NULL) {
        buf_add_byte(&framed, rdb_type);
        rdb_add_length(&framed, rdb_module_id(&graph_type));
    }
    if (s->is_dump) rdb_save_module_effect(&framed, buf_bytes(&effect));
    if (s->is_dump && !more) rdb_save_module_end(&framed);
    if (!try_add_piece(s, buf_bytes(s->is_dump ? &framed : &effect)))
        s->state = SAVING_FAILED;
    else if (!more)
        s->state = SAVING_IS_DONE;
    buf_free(&effect);
    buf_free(&framed);
}

static struct gsaving *begin_saving(struct exec *x, const struct record *source, bool is_dump)
{
    exec_build_for(x, x->argv[1]);
    struct engine_state *e = engine_state_of(x, &graph_engine);
    struct gsaving *s = mem_alloc(MEM_EXEC, sizeof *s), **link = &e->savings;
    uint64_t tenant = x->access & ACCESS_SCOPED ? work_memory_for(x->argv[1]).tenant : 0;
    *s = (struct gsaving){.references = 2,
                          .tenant = tenant,
                          .tail = &s->first,
                          .graph = graph_of(engine_value_of(source)),
                          .is_dump = is_dump};
    graph_retain(s->graph);
    s->txn = graph_begin(s->graph, false);
    graph_charge_txn(s->txn, tenant);
    save_piece(s, rdb_type_of(source));
    while (*link != NULL)
        link = &(*link)->next;
    *link = s;
    engine_wake(e->host);
    return s;
}

void gtransfer_end_saving(struct engine_state *e)
{
    struct gsaving *s = e->savings;
    e->savings = s->next;
    if (s->state == SAVING_RUNS) s->state = SAVING_FAILED;
    graph_end(s->txn);
    gjob_drop_graph(e, s->graph);
    drop_saving(s);
}

void gtransfer_save_some(struct engine_state *e, uint32_t budget_us)
{
    struct gsaving *s = e->savings;
    for (uint64_t began = clock_ticks(); s->state == SAVING_RUNS && s->references > 1;) {
        save_piece(s, 0);
        if (is_over(began, budget_us)) return;
    }
    gtransfer_end_saving(e);
}

struct bytes gtransfer_piece(const struct gsaving *s, uint64_t *cursor)
{
    const struct gpiece *p = *cursor == 0 ? s->first : (const struct gpiece *)(uintptr_t)*cursor;
    *cursor = (uintptr_t)p->next;
    return bytes_view(p->data, p->len);
}

size_t gtransfer_bytes(const struct gsaving *s)
{
    return s->bytes;
}

/* ---- The job that copies or dumps a graph. */

static bool try_reserve_reply(struct transfer *t)
{
    size_t bytes = t->saving->bytes + 64;
    return account_takes_work(t->saving->tenant, bytes) && buf_try_room(&t->wire, bytes);
}

/* Appends a piece to DUMP's reply. The reply begins with its length, so this starts only after the
 * whole graph is serialized. */
static bool try_add_to_reply(struct transfer *t, struct bytes piece)
{
    if (t->wire.len == 0) {
        if (!try_reserve_reply(t)) return false;
        buf_addf(&t->wire, "$%zu\r\n", t->saving->bytes + RDB_SEAL_BYTES);
    }
    buf_add_bytes(&t->wire, piece);
    t->crc = crc64(t->crc, piece.data, piece.len);
    return true;
}

static bool try_add_to_copy(struct transfer *t, struct bytes piece)
{
    if (!account_takes_work(t->saving->tenant, piece.len) || graph_apply(t->copy, piece) != RC_OK)
        return false;
    size_t bytes = graph_own_bytes(t->copy) + graph_derived_bytes(t->copy);
    if (bytes > t->unkeyed.bytes) pin_add(&t->unkeyed, t->saving->tenant, bytes - t->unkeyed.bytes);
    return true;
}

static bool read_pieces(struct shared_job *job, uint32_t budget_us)
{
    struct transfer *t = container_of(job, struct transfer, shared);
    for (uint64_t began = clock_ticks(); !t->failed;) {
        bool is_saving = t->saving->state == SAVING_RUNS;
        struct gpiece *p = *t->link;
        if (is_saving && (p == NULL || t->copy == NULL)) return true;
        t->failed = t->saving->state == SAVING_FAILED;
        if (p == NULL || t->failed) break;
        struct bytes piece = bytes_view(p->data, p->len);
        t->failed = t->copy != NULL ? !try_add_to_copy(t, piece) : !try_add_to_reply(t, piece);
        t->link = &p->next;
        if (is_over(began, budget_us)) return true;
    }
    return false;
}

static void on_all_read(struct shared_job *job)
{
    struct transfer *t = container_of(job, struct transfer, shared);
    t->deferred.needs_source = t->copy != NULL;
    exec_job_wake(&t->deferred);
}

static void release(struct exec_job *deferred)
{
    struct transfer *t = (struct transfer *)deferred;
    shared_job_cancel(&t->shared);
    if (t->copy != NULL) { /* It is freed in slices, and must evict no key meanwhile. */
        graph_take_pin(t->copy, &t->unkeyed);
        gjob_drop_graph(t->engine, t->copy);
    }
    pin_release(&t->unkeyed);
    drop_saving(t->saving);
    buf_free(&t->wire);
    mem_free(MEM_EXEC, t, sizeof *t);
}

static void reply_dump(struct exec *x, struct transfer *t)
{
    struct buf empty = *x->reply->out;
    rdb_add_seal(&t->wire, t->crc);
    buf_add(&t->wire, "\r\n", 2);
    /* A resumed job has an empty reply buffer of its own, so the payload can be moved in instead of
     * copied. */
    assert(empty.len == 0);
    *x->reply->out = t->wire;
    t->wire = empty;
}

static struct record *try_make_record(struct transfer *t, struct bytes key, int64_t expire_ms)
{
    struct record *r = engine_record_try_new(&graph_type, key, expire_ms);
    if (r == NULL) return NULL;
    struct graph_value *v = (struct graph_value *)engine_value_of(r);
    graph_release(v->graph, UINT32_MAX);
    v->graph = t->copy;
    v->saved = t->saving;
    t->copy = NULL;
    engine_value_recount(&v->value, mem_thread_data_bytes());
    return r;
}

/* True for COPY, and false for GRAPH.COPY. */
static bool is_generic_copy(const struct exec *x)
{
    return (x->spec->traits & TRAIT_DB_OPTION) != 0;
}

/* True if the prepared copy is still valid. COPY takes effect now, so the source must be unchanged.
 * GRAPH.COPY may miss later writes, but must not bring back a deleted graph. */
static bool is_copy_of(const struct exec *x, const struct transfer *t, const struct record *source)
{
    if (source == NULL || !record_is_engine(source) || engine_value_of(source)->type != &graph_type)
        return false;
    const struct graph_value *v = (const struct graph_value *)engine_value_of(source);
    return v->identity == t->identity && (v->commits == t->commits || !is_generic_copy(x));
}

static void commit_copy(struct exec *x, struct transfer *t, int64_t expire_ms)
{
    bool is_generic = is_generic_copy(x);
    struct db_key to = exec_key(x, x->argv[2]);
    enum value_type was = exec_peek_type(x, &to);
    if (was != VALUE_NONE && !t->replaces) {
        is_generic ? reply_i64(x->reply, 0) : reply_error(x->reply, ERR_COPY_EXISTS);
        return;
    }
    exec_build_for(x, to.name);
    struct record *r = try_make_record(t, to.name, expire_ms);
    if (r == NULL) {
        exec_reply_nomem(x);
        return;
    }
    struct graph_value *v = (struct graph_value *)engine_value_of(r);
    if (!exec_reserve(x, exec_value_log_bytes(r) + 2 * to.name.len)) {
        exec_free_record(x, r);
        return;
    }
    pin_release(&t->unkeyed); /* Only now may the copy count as data, which evicts other keys. */
    if (!exec_put_value(x, to, r, NOTIFY_GENERIC, NULL)) return;
    v->saved = NULL;
    if (was != VALUE_NONE) exec_notify(x, &to, NOTIFY_NEW, "new");
    exec_notify(x, &to, NOTIFY_GENERIC, "copy_to");
    if (is_generic) exec_notify_replaced(x, &to, was, (enum value_type)graph_type.id);
    is_generic ? reply_i64(x->reply, 1) : reply_ok(x->reply);
}

/* Returns false after replying an error. */
static bool may_put_copy(struct exec *x, const struct transfer *t)
{
    struct db_key to = exec_key(x, x->argv[2]);
    const struct record *old = exec_peek(x, &to);
    int64_t bytes =
        (int64_t)graph_own_bytes(t->copy) - (old != NULL ? (int64_t)value_stored_bytes(old) : 0);
    return exec_job_may_write(x) &&
           (!(x->access & ACCESS_SCOPED) || (old != NULL && !t->replaces) ||
            workspace_has_room(x->shard, scope_of(to.name), old == NULL, bytes, x->reply));
}

/* Returns false, with nothing done, if the copy is outdated. */
static bool end_copy(struct exec *x, struct transfer *t)
{
    if (!may_put_copy(x, t)) return true;
    struct db_key from = exec_key(x, x->argv[1]);
    const struct record *source = exec_peek(x, &from);
    if (!is_copy_of(x, t, source)) return false;
    commit_copy(x, t, record_expire_ms(source));
    return true;
}

static bool resume(struct exec *x)
{
    struct transfer *t = (struct transfer *)exec_deferred(x);
    if (t->copy != NULL ? !t->deferred.needs_source : shared_job_is_running(&t->shared))
        exec_defer_on(x, &t->deferred, t->copy != NULL ? 2 : 1);
    else if (!exec_take_reply(x))
        return true;
    else if (t->failed)
        reply_error(x->reply, ERR_BUDGET);
    else if (t->copy != NULL)
        return end_copy(x, t);
    else
        reply_dump(x, t);
    return true;
}

/* Returns NULL if the command should run without slices. The job waits on the key at
 * argv[place]. */
static struct transfer *begin_job(struct exec *x, const struct record *source, uint32_t place)
{
    if (!exec_may_defer(x) || exec_deferred(x) != NULL ||
        !((const struct graph_value *)engine_value_of(source))->is_large)
        return NULL;
    struct transfer *t = mem_alloc(MEM_EXEC, sizeof *t);
    *t = (struct transfer){
        .deferred = {.release = release, .resume = resume},
        .shared = {.step = read_pieces, .done = on_all_read, .counts_itself = true},
        .saving = begin_saving(x, source, place == 1),
        .wire.tag = MEM_REPLY};
    t->link = &t->saving->first;
    exec_build_for(x, x->argv[place]);
    t->engine = engine_state_of(x, &graph_engine);
    shared_job_begin(x->shard, &t->deferred, &t->shared, false);
    exec_defer_on(x, &t->deferred, place);
    return t;
}

bool gtransfer_begin_dump(struct exec *x, const struct record *source)
{
    return begin_job(x, source, 1) != NULL;
}

bool gtransfer_begin_copy(struct exec *x, const struct record *source, bool replaces)
{
    static _Atomic uint64_t identities;
    struct graph_value *v = (struct graph_value *)engine_value_of(source);
    struct transfer *t = begin_job(x, source, 2);
    if (t == NULL) return false;
    if (v->identity == 0) v->identity = ++identities;
    t->identity = v->identity;
    t->commits = v->commits;
    t->copy = graph_new();
    t->replaces = replaces;
    return true;
}
