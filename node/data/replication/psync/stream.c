/* node/data/replication/psync/stream.c: applies the primary's command stream. The link thread splits
 * the input at transaction boundaries, parses the commands and hashes their keys. Worker 0 runs
 * them in slices, in the primary's order, and adds their bytes to this node's backlog. */
#include "node/data/persistence/import/import.h"
#include "node/data/replication/psync/apply.h"
#include "node/data/replication/psync/translate.h"
#include "node/data/replication/psync/upstream.h"
#include "node/operator/admin/pause.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/ask.h"
#include "shard/db/cold.h"
#include "shard/exec/engines.h"
#include "shard/exec/replay.h"
#include "shard/journal/record.h"

#define SLICE_NS 250000u
/* The number of commands whose offloaded values are read from disk together. */
#define READ_AHEAD_STEPS 512u
#define ACK_EVERY_MS 1000
/* ACK interval during the first second. Redis starts streaming only on an ACK that arrives after
 * it has finished the snapshot. */
#define ACK_SOON_MS 50

enum step_kind { STEP_NONE, STEP_REQUEST, STEP_RECORD, STEP_MULTI, STEP_EXEC };
struct step {
    enum step_kind kind;
    /* For every kind of step (a parsed command), rq.key.db is the database selected after it. */
    struct request rq;
    /* The command's clock: 0, so that no key expires, unless it sets a relative time. */
    int64_t now_ms;
    size_t end; /* The command's end offset in the unread input. */
};
struct stream_reader {
    struct upstream *u;
    struct arena args;
    /* Scan state. `scanned` is how far the unread input was scanned, and `whole` is the end of
     * the last command outside MULTI. */
    struct resp_parser parser;
    size_t scanned, whole;
    bool in_multi;
    struct buf steps;
    size_t done;
    bool asked; /* The primary has asked for an ACK. */
    int64_t begin_ms;
    /* For WAITAOF: `mark` is the WAL position that covers stream offset `marked`. `synced` is the
     * stream offset that is on disk, or -1. */
    struct role_mark mark;
    int64_t marked, synced;
};

static const struct resp_limits limits = {
    .multibulk_max = INT32_MAX, .bulk_max = INT64_MAX / 4, .authenticated = true};

/* ---- Running the parsed commands, on worker 0. */

static void prefetch(const struct step *steps, size_t count)
{
    const struct keyspace *ks[EXEC_KEYS_AHEAD];
    const struct table_bucket *bucket[EXEC_KEYS_AHEAD];
    uint64_t hash[EXEC_KEYS_AHEAD];
    if (count > EXEC_KEYS_AHEAD) count = EXEC_KEYS_AHEAD;
    for (size_t i = 0; i < count; i++) {
        ks[i] = node.workers[slot_shard(steps[i].rq.key.slot, node.shards)]->shard.ks;
        db_prefetch_slot(ks[i], &steps[i].rq.key);
    }
    for (size_t i = 0; i < count; i++) {
        bucket[i] = db_prefetch_bucket(ks[i], &steps[i].rq.key);
        hash[i] = steps[i].rq.key.hash;
        db_prefetch_counters(ks[i], &steps[i].rq.key);
    }
    db_prefetch_records(bucket, hash, (uint32_t)count);
}

static struct bytes record_of(const struct step *s)
{
    const size_t prefix = sizeof RECORD_PREFIX - 1;
    return bytes_view(s->rq.argv[1].data + prefix, s->rq.argv[1].len - prefix);
}

static struct shard *shard_of(uint16_t slot)
{
    return &node.workers[slot_shard(slot, node.shards)]->shard;
}

/* Starts reading the offloaded values that a parsed command (a step) needs. Returns true if there
 * are none. */
static bool fetch_values(struct worker *w, const struct step *s, bool is_next)
{
    const struct request *rq = &s->rq;
    struct journal_record_raw u;
    if (s->kind == STEP_RECORD)
        return journal_record_decode(record_of(s).data, record_of(s).len, &u) != RC_OK ||
               u.slot >= SLOT_COUNT || shard_prefetch_for(shard_of(u.slot), &u, is_next);
    if (s->kind != STEP_REQUEST || rq->spec == NULL) return true;
    struct arena_mark mark = arena_mark(&w->shard.scratch);
    uint32_t *at = arena_alloc(&w->shard.scratch, rq->argc * sizeof *at);
    bool reads = spec_reads_values(rq->spec, rq->argv, rq->argc), resident = true;
    for (uint32_t i = spec_key_positions(rq->spec, rq->argv, rq->argc, at); i-- > 0;) {
        struct db_key key = db_key(rq->key.db, rq->argv[at[i]]);
        const struct shard *owner = shard_of(key.slot);
        if (reads || engines_need_value(owner, &key))
            resident &= (is_next ? db_prefetch_value : db_read_ahead)(owner->ks, &key);
    }
    arena_rewind(&w->shard.scratch, mark);
    return resident;
}

/* Returns the index of the first command that has to wait for the disk, either for its values or
 * because offloading lags. That command is never inside a transaction. */
static size_t end_of_ready(struct worker *w, const struct stream_reader *r, size_t count)
{
    const struct step *steps = (const void *)r->steps.data;
    size_t end = r->done;
    bool resident = true, in_multi = false, is_next = true;
    if (likely(db_tier(w->shard.ks) == NULL)) return count;
    if (db_is_behind(w->shard.ks)) return end;
    for (size_t i = r->done; i < count && (in_multi || i < r->done + READ_AHEAD_STEPS); i++) {
        in_multi = steps[i].kind == STEP_MULTI || (in_multi && steps[i].kind != STEP_EXEC);
        resident &= fetch_values(w, &steps[i], is_next);
        is_next &= in_multi;
        if (resident && !in_multi) end = i + 1;
    }
    return end;
}

static enum rc run_step(struct worker *w, const struct step *s)
{
    assert(s->kind != (w->cross.in_tx ? STEP_MULTI : STEP_EXEC));
    if (s->kind == STEP_REQUEST) return apply_request(w, &s->rq, s->now_ms);
    if (s->kind == STEP_RECORD) return apply_encoded_record(w, record_of(s));
    if (s->kind == STEP_MULTI) {
        ask_replay_begins(shards_all());
        cross_tx_begin(&w->cross, node_txid(w));
    } else if (s->kind == STEP_EXEC) {
        cross_tx_end(&w->cross);
        ask_replay_ends(shards_all());
    }
    return RC_OK;
}

/* Returns true if the replica may skip a command that failed. An index definition that Moon refuses
 * is always skipped, because an index holds no data of its own. */
static bool skip_step(struct upstream *u, const struct step *s)
{
    const struct request *rq = &s->rq;
    struct bytes about = s->kind == STEP_REQUEST ? rq->argv[rq->argc > 1 ? 1 : 0] : BYTES_LIT("");
    bool is_of_index =
        rq->spec != NULL && rq->spec->keys.first == 0 && rq->spec->preset == PRESET_SEARCH;
    if (is_of_index || import_may_skip(RC_INVALID)) {
        import_note_skipped("a command about", about, rq->key.db, apply_last_refusal());
        return true;
    }
    struct buf name = {.tag = MEM_NODE};
    import_add_name(&name, about);
    (void)upstream_fail(u, "%s (about %.*s)", apply_last_refusal(), (int)name.len,
                        (const char *)name.data);
    buf_free(&name);
    atomic_store(&u->is_stopped, true);
    return false;
}

/* Freeing and background offloading cannot run during a slice. */
static bool awaits_memory(const struct worker *w, int64_t data_max)
{
    static uint64_t freeing_since_ms;
    if (shard_awaits_freeing(&w->shard, &freeing_since_ms)) return true;
    return unlikely(db_tier(w->shard.ks) != NULL) && mem_thread_data_bytes() > data_max;
}

static void keep_up(void)
{
    for (uint32_t i = 0; i < node.shards; i++)
        db_keep_up(node.workers[i]->shard.ks, 0);
}

static enum job_result run_steps(struct worker *w, struct upstream *u, void *arg)
{
    struct stream_reader *r = arg;
    const struct step *steps = (const void *)r->steps.data;
    size_t count = r->steps.len / sizeof *steps, from = r->done > 0 ? steps[r->done - 1].end : 0;
    uint64_t begin_ticks = w->shard.ticks = clock_ticks();
    bool lost = false;
    if (pause_on() || !apply_has_room()) return JOB_LATER;
    size_t ready = end_of_ready(w, r, count);
    int64_t data_max = mem_thread_data_bytes() + DB_KEEP_UP_BYTES;
    if (ready == r->done || awaits_memory(w, data_max)) return JOB_SOON;
    do {
        assert(r->done < count);
        if (r->done % EXEC_KEYS_AHEAD == 0) prefetch(steps + r->done, count - r->done);
        const struct step *step = &steps[r->done++];
        enum rc rc = run_step(w, step);
        lost |= rc != RC_OK && (rc != RC_INVALID || !skip_step(u, step));
        if (unlikely(db_tier(w->shard.ks) != NULL) && mem_thread_data_bytes() > data_max) keep_up();
    } while (w->cross.in_tx || (!lost && r->done < ready && !awaits_memory(w, data_max) &&
                                clock_ticks_to_ns(w->shard.ticks - begin_ticks) < SLICE_NS));
    const struct step *last = &steps[r->done - 1];
    backlog_lock();
    assert(backlog.relays && u->offset == backlog.ring.end);
    backlog_add(bytes_view(upstream_unread(u).data + from, last->end - from));
    backlog.db = last->rq.key.db;
    u->offset = backlog.ring.end;
    if (lost) backlog_restart(NULL, 0);
    backlog_unlock();
    if (lost)
        (void)upstream_fail(
            u, "a write failed for lack of memory or a writable WAL, so a full sync is needed");
    return lost || r->done == count ? JOB_DONE : JOB_MORE;
}

/* ---- Reading and parsing the stream, on the link thread. */

static bool scan(struct stream_reader *r)
{
    assert(r->whole <= r->scanned && r->scanned <= upstream_unread(r->u).len);
    struct bytes in = upstream_unread(r->u);
    struct resp_request c;
    while (r->scanned < in.len) {
        uint8_t first = in.data[r->scanned];
        if (first != '*' && first != '\n')
            return upstream_fail(r->u, "a command begins with 0x%02x, not with '*'", first);
        enum resp_result result = resp_parse(&r->parser, &limits, &r->args, in.data + r->scanned,
                                             in.len - r->scanned, &c);
        if (result == RESP_MORE) break;
        if (result == RESP_BAD) return upstream_fail(r->u, "%s", r->parser.error);
        bool multi = c.argc == 1 && bytes_is(c.argv[0], "multi");
        if (multi || (c.argc == 1 && bytes_is(c.argv[0], "exec"))) {
            if (multi == r->in_multi) return upstream_fail(r->u, "MULTI and EXEC do not pair");
            r->in_multi = multi;
        }
        r->scanned += c.wire_bytes;
        if (!r->in_multi) r->whole = r->scanned;
    }
    return true;
}

static bool select_db(struct upstream *u, const struct resp_request *c)
{
    uint64_t db;
    if (c->argc != 2 || !num_parse_u64(c->argv[1], &db) || db >= config.databases)
        return upstream_fail(u, "it selects a database that this node lacks: raise `databases`");
    u->db = (uint8_t)db;
    return true;
}

static bool plan_step(struct stream_reader *r, struct resp_request c, struct step *s)
{
    bool is_script = c.argc > 3 && bytes_is(c.argv[0], "eval");
    if (is_script && bytes_is(c.argv[1], NOT_MOON_SCRIPT)) return true;
    if (is_script && bytes_is(c.argv[1], TRY_SCRIPT)) {
        c.argv += 3;
        c.argc -= 3;
    } else if (c.argc == 1 && (bytes_is(c.argv[0], "multi") || bytes_is(c.argv[0], "exec"))) {
        s->kind = bytes_is(c.argv[0], "multi") ? STEP_MULTI : STEP_EXEC;
        return true;
    }
    import_adapt(&r->u->writer, &c, &r->args);
    struct bytes name = c.argv[0];
    s->rq = apply_prepare(r->u->db, c.argv, c.argc);
    if (bytes_is(name, "select")) return select_db(r->u, &c);
    if (bytes_is(name, "replconf")) {
        r->asked = true;
    } else if (bytes_is(name, "ping")) {
        if (c.argc == 2 && c.argv[1].len >= sizeof RECORD_PREFIX &&
            memcmp(c.argv[1].data, RECORD_PREFIX, sizeof RECORD_PREFIX - 1) == 0)
            s->kind = STEP_RECORD;
        /* Skip SCRIPT, which Redis sends before version 7. The scripts' effects follow anyway. PFDEBUG changes only encodings. */
    } else if (!bytes_is(name, "script") && !bytes_is(name, "pfdebug")) {
        s->kind = STEP_REQUEST;
        s->now_ms = import_time_of(&s->rq);
    }
    return true;
}

static bool apply_whole(struct stream_reader *r)
{
    struct bytes in = upstream_unread(r->u);
    struct resp_parser parser = {.resume_at = 0};
    struct resp_request c;
    if (r->whole == 0) return true;
    r->steps.len = r->done = 0;
    for (size_t at = 0; at < r->whole; at += c.wire_bytes) {
        enum resp_result result =
            resp_parse(&parser, &limits, &r->args, in.data + at, r->whole - at, &c);
        assert(result == RESP_DONE); /* scan() has validated this input. */
        struct step s = {.kind = STEP_NONE, .end = at + c.wire_bytes};
        if (c.argc > 0 && !plan_step(r, c, &s)) return false;
        s.rq.key.db = r->u->db;
        buf_add(&r->steps, &s, sizeof s);
    }
    if (!upstream_call(r->u, run_steps, r)) return false;
    assert(r->done * sizeof(struct step) == r->steps.len);
    r->u->link.used += r->whole;
    r->scanned -= r->whole;
    r->whole = 0;
    return true;
}

/* Returns true if the WAL was restarted. After `appendonly` is switched off and on, LSNs begin
 * again and may never reach the old mark. */
static bool has_new_log(const struct stream_reader *r)
{
    struct role_mark now;
    role_mark_logs(&now);
    for (uint32_t i = 0; i < node.shards; i++)
        if (now.lsn[i] < r->mark.lsn[i]) return true;
    return false;
}

/* Updates `synced`, the stream offset that is on this replica's disk. Returns true if it
 * advanced. */
static bool see_disk(struct stream_reader *r)
{
    assert(r->synced <= r->marked && r->marked <= (int64_t)r->u->offset);
    if ((r->marked == r->synced || has_new_log(r)) && r->synced < (int64_t)r->u->offset) {
        r->marked = (int64_t)r->u->offset;
        role_mark_logs(&r->mark);
    }
    if (r->marked == r->synced || !role_is_durable(&r->mark)) return false;
    r->synced = r->marked;
    return true;
}

static bool acknowledge(struct stream_reader *r)
{
    struct upstream *u = r->u;
    char offset[NUM_I64_TEXT_MAX], synced[NUM_I64_TEXT_MAX];
    int64_t now_ms = replication_now_ms();
    int64_t every_ms = now_ms - r->begin_ms < ACK_EVERY_MS ? ACK_SOON_MS : ACK_EVERY_MS;
    if (!see_disk(r) && !r->asked && now_ms - u->spoke_ms < every_ms) return true;
    const struct bytes argv[] = {BYTES_LIT("REPLCONF"), BYTES_LIT("ACK"),
                                 bytes_view(offset, num_format_u64(offset, u->offset)),
                                 BYTES_LIT("FACK"),
                                 bytes_view(synced, num_format_i64(synced, r->synced))};
    link_add(&u->link, argv, r->synced >= 0 ? 5 : 3);
    r->asked = false;
    u->spoke_ms = now_ms;
    return link_send(&u->link) || upstream_fail(u, "%s", u->link.error);
}

void upstream_stream(struct upstream *u)
{
    assert(worker_is_self(NULL) && atomic_load(&u->state) == ROLE_CONNECTED);
    struct stream_reader r = {
        .u = u, .asked = true, .begin_ms = replication_now_ms(), .marked = -1, .synced = -1};
    arena_init(&r.args);
    buf_init(&r.steps, MEM_NODE);
    struct arena_mark empty = arena_mark(&r.args);
    while (scan(&r) && apply_whole(&r) && acknowledge(&r) && upstream_receive(u))
        arena_rewind(&r.args, empty);
    buf_free(&r.steps);
    arena_free(&r.args);
}
