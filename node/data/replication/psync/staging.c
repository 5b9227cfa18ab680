/* node/data/replication/psync/staging.c: builds the keys of a full sync on each shard's thread, and
 * swaps them in on worker 0 (see staging.h). */
#include "node/data/replication/psync/staging.h"

#include <fcntl.h>
#include <unistd.h>

#include "node/core/conn_memory.h"
#include "node/data/persistence/import/import.h"
#include "node/data/replication/hooks.h"
#include "node/data/replication/options.h"
#include "node/data/replication/psync/apply.h"
#include "node/data/replication/psync/backlog.h"
#include "node/data/replication/psync/feed.h"
#include "node/operator/config/config.h"
#include "shard/base/durable.h"
#include "shard/base/file_mode.h"
#include "shard/base/log.h"
#include "shard/base/memory/headroom.h"
#include "shard/db/reserved.h"
#include "shard/exec/arrival.h"
#include "shard/exec/engines.h"
#include "shard/exec/replay.h"
#include "shard/rdb/rdb.h"
#include "shard/resp/fields.h"
#include "shard/script/library.h"
#include "shard/types/value.h"

/* This file tells the next startup that keys in databases from STAGING_FIRST_DB on are left over
 * from a full sync, and are not user data from a run with more databases. */
#define MARKER_FILE "REPLICA"
#define LOG_WAIT_MS 2u
#define PURGE_BLOCKS 8u
#define LARGE_BYTES (1u << 20)
#define KEPT_PART 16u /* Old data up to this part of the memory is too little to make room. */

static struct builder {
    _Alignas(64) struct inbox inbox;
    struct inbox_link *taken;
    struct shard *shard;
    struct task task;
    struct timer timer;
    struct arrival arrival;
} builders[SHARDS_MAX];
static atomic_bool needs_sweep;
/* The last load has kept much old data, and it has run out of memory. */
static atomic_bool kept_much, lacked_memory;

static bool is_in_place(void)
{
    return config.databases > STAGING_FIRST_DB;
}

uint8_t staging_db(uint8_t db)
{
    assert(db < config.databases);
    return is_in_place() ? db : (uint8_t)(db + STAGING_FIRST_DB);
}

bool staging_owns(uint8_t db)
{
    return db >= STAGING_FIRST_DB && atomic_load(&node.load.stages);
}

bool staging_claim(void)
{
    assert(worker_is_self(NULL));
    if (is_in_place()) return true;
    atomic_store(&node.load.stages, true);
    int fd = open(MARKER_FILE, O_WRONLY | O_CREAT | O_CLOEXEC, FILE_MODE);
    bool ok = fd >= 0 && fsync(fd) == 0 && durable_sync(".");
    if (fd >= 0) (void)close(fd);
    return ok || !stat_get(&node.workers[0]->shard.log_stats.is_on);
}

/* ---- building keys, on each shard */

struct staged_batch *staging_batch_new(struct staging_load *load)
{
    struct staged_batch *b = mem_zalloc(MEM_JOURNAL, sizeof *b);
    b->load = load;
    buf_init(&b->keys, MEM_JOURNAL);
    buf_init(&b->bytes, MEM_JOURNAL);
    buf_init(&b->blocks, MEM_JOURNAL);
    return b;
}

bool staging_add_block(struct staged_batch *b, struct bytes part)
{
    struct buf block = {.tag = MEM_JOURNAL};
    if (!headroom_has(part.len) || !buf_try_room(&block, part.len)) return false;
    buf_add_bytes(&block, part);
    buf_add(&b->blocks, &block, sizeof block);
    b->block_bytes += part.len;
    return true;
}

static struct buf *next_block(struct staged_batch *b)
{
    if (b->blocks_done * sizeof(struct buf) == b->blocks.len) return NULL;
    return (struct buf *)(void *)b->blocks.data + b->blocks_done++;
}

static void free_batch(struct staged_batch *b)
{
    for (struct buf *block; (block = next_block(b)) != NULL;)
        buf_free(block);
    buf_free(&b->blocks);
    buf_free(&b->keys);
    buf_free(&b->bytes);
    mem_free(MEM_JOURNAL, b, sizeof *b);
}

struct reader {
    struct rdb_in in;
    struct staged_batch *batch;
    struct buf window;
};

static bool read_blocks(struct rdb_in *in, size_t need)
{
    struct reader *r = container_of(in, struct reader, in);
    struct buf window = {.tag = MEM_JOURNAL};
    if ((!in->fills && !headroom_has(need)) || !buf_try_room(&window, need + STAGING_BLOCK_BYTES))
        return rdb_fail(in, RC_NOMEM, "no memory for a value");
    buf_add(&window, in->at, (size_t)(in->end - in->at));
    buf_free(&r->window);
    while (window.len < need) {
        struct buf *block = next_block(r->batch);
        assert(block != NULL);
        buf_add_bytes(&window, buf_bytes(block));
        in->end_offset += block->len;
        buf_free(block);
        if (r->batch->is_tight && r->batch->blocks_done % PURGE_BLOCKS == 0) mem_purge();
    }
    r->window = window;
    in->at = window.data;
    in->end = window.data + window.len;
    return true;
}

void staging_send(uint32_t shard, struct staged_batch *b)
{
    assert(worker_is_self(NULL) && shard < node.shards);
    atomic_fetch_add(&b->load->batches, 1);
    inbox_add(&builders[shard].inbox, &b->link);
    replication_wake(UINT64_C(1) << shard, WAKE_STAGING);
}

static bool skip_key(const struct staged_key *k, struct rdb_in *in)
{
    if (import_may_skip(in->rc)) {
        import_note_skipped("the key", k->key.name, k->key.db - staging_db(0), in->bad);
        in->rc = RC_OK;
        return true;
    }
    struct buf name = {.tag = MEM_NODE};
    import_add_name(&name, k->key.name);
    log_warning("replication", "the key %.*s{key} of the primary is refused: %s{error}; %s{advice}",
                (int)name.len, (const char *)name.data, in->bad,
                in->rc == RC_NOMEM ? "give this node more memory" : IMPORT_NEXT_STEP);
    buf_free(&name);
    return false;
}

static enum rc build_key(struct shard *s, struct staged_key *k, struct rdb_in *in)
{
    assert(slot_shard(k->key.slot, s->count) == s->index);
    assert(is_in_place() || staging_owns(k->key.db));
    struct record *r = NULL;
    int64_t now_ms = reactor_now_ms(&s->reactor);
    k->key.name.data = in->at;
    in->at += k->key.name.len;
    const uint8_t *end = in->at + k->value_len;
    if (!rdb_load_value(in, k->type, k->key.name, k->expire_ms, &r) && !skip_key(k, in))
        return in->rc;
    in->at = end;
    if (r == NULL) return RC_OK;
    db_touch(r, now_ms, &s->rng);
    if (k->is_blessed) r->flags |= RECORD_BLESSED;
    if (k->idle_s >= 0) db_set_idle(r, (uint64_t)k->idle_s * 1000, now_ms);
    if (k->frequency >= 0) db_set_frequency(r, (uint8_t)k->frequency, now_ms);
    if (!is_in_place() && arrival_begin(&builders[s->index].arrival, s, &k->key, r)) return RC_OK;
    if (s->journal != NULL && value_bytes(r) > LARGE_BYTES && !headroom_has(2 * value_bytes(r))) {
        record_free(r);
        return RC_NOMEM;
    }
    enum rc rc = shard_put(s, &k->key, r);
    if (rc != RC_OK && rc != RC_NOMEM) record_free(r);
    return rc;
}

/* The old data is freed in slices, and large collections take longer than their successors do to load. */
static bool awaits_old_data(const struct shard *s)
{
    if (likely(s->shared->freeing == 0) || !headroom_is_tight()) return false;
    for (uint32_t i = 0; i < node.shards; i++)
        if (stat_get(&node.workers[i]->shard.stats.lazy_pending) > 0) return true;
    return false;
}

/* Builds the next few keys of a batch. Returns RC_NOTFOUND when the batch is done, or RC_AGAIN
 * if it must wait for the WAL or for memory. */
static enum rc build_some(struct shard *s, struct staged_batch *b)
{
    assert(b->keys_done * sizeof(struct staged_key) <= b->keys.len &&
           b->bytes_done <= b->bytes.len);
    struct staged_key *keys = (struct staged_key *)(void *)b->keys.data + b->keys_done;
    struct db_key ahead[EXEC_KEYS_AHEAD];
    size_t left = b->keys.len / sizeof *keys - b->keys_done;
    uint32_t count = left < EXEC_KEYS_AHEAD ? (uint32_t)left : EXEC_KEYS_AHEAD;
    if (atomic_load(b->load->cancelled) || atomic_load(&node.stopping)) return RC_CLOSED;
    struct arrival *arrival = &builders[s->index].arrival;
    if ((count == 0 && arrival->shard == NULL) || atomic_load(&b->load->rc) != RC_OK)
        return RC_NOTFOUND;
    if ((s->journal != NULL && journal_behind(s->journal)) || awaits_old_data(s)) return RC_AGAIN;
    if (arrival->shard != NULL) {
        enum rc rc = arrival_step(arrival);
        return rc == RC_AGAIN ? RC_OK : rc;
    }
    /* The allocator refuses small values only when many come without a pause. A compressed batch can
     * take a hundred times its size. */
    if (b->keys_done == 0 ? !headroom_fits_pages(b->bytes.len) : headroom_is_gone())
        return RC_NOMEM;
    for (uint32_t i = 0; i < count; i++)
        ahead[i] = keys[i].key;
    exec_load(s->ks, ahead, count, true);
    struct reader r = {.batch = b, .window.tag = MEM_JOURNAL};
    enum rc rc = RC_OK;
    rdb_in_init(&r.in, bytes_view(b->bytes.data + b->bytes_done, b->bytes.len - b->bytes_done));
    r.in.more = read_blocks;
    r.in.frees_input = true;
    for (uint32_t i = 0; i < count && arrival->shard == NULL; i++) {
        if (i + 1 == left) r.in.size += b->block_bytes;
        rc = build_key(s, &keys[i], &r.in);
        if (rc != RC_OK) break;
        b->bytes_done += keys[i].key.name.len + keys[i].value_len;
        b->keys_done++;
        if (s->journal != NULL && journal_behind(s->journal)) break;
    }
    rdb_in_free(&r.in);
    buf_free(&r.window);
    return rc;
}

static bool build(struct task *t, uint32_t budget_us)
{
    struct builder *x = container_of(t, struct builder, task);
    uint64_t until_ns = clock_mono_ns(&clock_real) + (uint64_t)budget_us * 1000;
    do {
        if (x->taken == NULL) x->taken = inbox_take(&x->inbox);
        struct staged_batch *b = (struct staged_batch *)x->taken;
        if (b == NULL) return false;
        assert(atomic_load(&b->load->batches) > 0);
        feed_mute(true);
        enum rc rc = build_some(x->shard, b);
        if (rc != RC_OK && rc != RC_AGAIN && x->arrival.shard != NULL) arrival_cancel(&x->arrival);
        feed_mute(false);
        if (rc == RC_AGAIN) {
            reactor_arm(&x->shard->reactor, &x->timer, LOG_WAIT_MS);
            return false;
        }
        if (rc == RC_OK) continue;
        if (rc != RC_NOTFOUND) atomic_store(&b->load->rc, rc);
        atomic_fetch_sub(&b->load->batches, 1);
        x->taken = b->link.next;
        free_batch(b);
    } while (clock_mono_ns(&clock_real) < until_ns);
    return true;
}

void staging_wake(struct worker *w)
{
    assert(worker_is_self(w));
    task_wake(&w->shard.reactor.tasks, &builders[w->index].task);
}

static void on_timer(struct timer *t)
{
    staging_wake(node.workers[container_of(t, struct builder, timer)->shard->index]);
}

void staging_open(struct worker *w)
{
    struct builder *x = &builders[w->index];
    x->shard = &w->shard;
    x->task = (struct task){.run = build, .name = "full sync"};
    x->timer = (struct timer){.fire = on_timer};
    if (w->index != 0 || access(MARKER_FILE, F_OK) != 0) return;
    /* With more than 128 databases, the staging databases are ordinary user databases, so the
     * marker file no longer applies. */
    if (is_in_place()) (void)unlink(MARKER_FILE);
    atomic_store(&node.load.stages, !is_in_place());
    atomic_store(&needs_sweep, !is_in_place());
}

/* ---- Operations on all shards at once, which worker 0 runs. */

static bool has_keys(uint32_t db)
{
    assert(workers_are_paused() && db < DATABASES_MAX);
    for (uint32_t i = 0; i < node.shards; i++)
        if (db_count(node.workers[i]->shard.ks, (uint8_t)db) > 0) return true;
    return false;
}

static enum rc flush(struct worker *w, uint32_t from, uint32_t to)
{
    assert(from <= to && to <= DATABASES_MAX);
    enum rc rc = RC_OK;
    for (uint32_t db = from; db < to && rc == RC_OK; db++)
        if (has_keys(db)) rc = apply_words(w, (uint8_t)db, &BYTES_LIT("FLUSHDB"), 1);
    return rc;
}

/* Deletes all function libraries. FUNCTION FLUSH keeps the JavaScript ones, so those are deleted by
 * name. */
static enum rc drop_libraries(struct worker *w)
{
    struct buf names = {.tag = MEM_NODE};
    enum rc rc = RC_OK;
    libraries_names(true, &names);
    for (struct bytes rest = buf_bytes(&names); rc == RC_OK && rest.len > 0;) {
        const struct bytes words[] = {BYTES_LIT("FUNCTION"), BYTES_LIT("DELETE"),
                                      fields_cut(&rest, ' ')};
        rc = apply_words(w, 0, words, COUNT_OF(words));
    }
    buf_free(&names);
    const struct bytes words[] = {BYTES_LIT("FUNCTION"), BYTES_LIT("FLUSH")};
    return rc != RC_OK ? rc : apply_words(w, 0, words, COUNT_OF(words));
}

enum rc staging_drop_old(struct worker *w)
{
    assert(node.load.syncs && w->cross.in_tx);
    for (uint32_t i = 0; i < node.shards; i++) {
        struct slab *own = slab_use(w->cross.shard[i]->slab);
        engines_clear(w->cross.shard[i]);
        (void)slab_use(own);
    }
    enum rc rc = drop_libraries(w);
    return rc != RC_OK || is_in_place() ? rc : flush(w, 0, STAGING_FIRST_DB);
}

/* Returns true if the old data can be served during the load. The memory check assumes that the
 * new data is as large as the old, unless the last load has shown that it is larger. */
static bool keeps_old_data(void)
{
    uint64_t old = mem_limited_bytes(), limit = atomic_load(&node.shared.maxmemory);
    bool any = false;
    if (is_in_place()) return false;
    if (replication_opts.load == LOAD_SWAPDB) return true;
    if (kept_much && lacked_memory) return false;
    for (uint32_t db = 0; db < config.databases; db++)
        any |= has_keys(db);
    return any && replication_memory_fits(old) && headroom_has(old) &&
           (limit == 0 || 2 * old <= limit);
}

void staging_note_no_memory(void)
{
    lacked_memory = true;
}

void staging_stop_serving(void)
{
    role_set_limit(ROLE_LOADING, true);
    backlog_lock();
    backlog_restart(NULL, 0);
    backlog_unlock();
}

enum rc staging_begin(struct worker *w)
{
    assert(workers_are_paused() && role_is_replica() && !node.load.syncs);
    atomic_store(&node.load.syncs, true);
    atomic_store(&needs_sweep, false);
    bool keeps = keeps_old_data();
    uint64_t most = process_memory_bytes(clock_wall_us(&clock_real) / 1000);
    kept_much = keeps && mem_live_bytes(MEM_DATA) > most / KEPT_PART;
    lacked_memory = false;
    if (keeps) return flush(w, STAGING_FIRST_DB, DATABASES_MAX);
    staging_stop_serving();
    return flush(w, 0, DATABASES_MAX);
}

static void set_databases(struct worker *w, uint32_t count)
{
    assert(workers_are_paused());
    for (uint32_t i = 0; i < node.shards; i++)
        w->cross.shard[i]->run.databases = (uint16_t)count;
}

enum rc staging_swap_in(struct worker *w)
{
    assert(node.load.syncs && w->cross.in_tx);
    enum rc rc = RC_OK;
    set_databases(w, DATABASES_MAX);
    for (uint32_t db = 0; db < config.databases && !is_in_place() && rc == RC_OK; db++) {
        char a[NUM_I64_TEXT_MAX], b[NUM_I64_TEXT_MAX];
        const struct bytes argv[] = {BYTES_LIT("SWAPDB"), bytes_view(a, num_format_u64(a, db)),
                                     bytes_view(b, num_format_u64(b, db + STAGING_FIRST_DB))};
        if (has_keys(db + STAGING_FIRST_DB)) rc = apply_words(w, 0, argv, COUNT_OF(argv));
    }
    set_databases(w, config.databases);
    if (rc != RC_OK) return rc;
    atomic_store(&node.load.syncs, false);
    role_set_limit(ROLE_LOADING, false);
    return RC_OK;
}

void staging_abandon(void)
{
    assert(workers_are_paused() || node_loading());
    if (!atomic_exchange(&node.load.syncs, false)) return;
    atomic_store(&needs_sweep, true);
    replication_wake(1, WAKE_CONTROL);
}

bool staging_needs_sweep(void)
{
    return atomic_load(&needs_sweep);
}

void staging_sweep(struct worker *w)
{
    assert(workers_are_paused() && !node.load.syncs);
    /* A member of a cluster stores its parts of transactions across nodes in the last database. */
    uint32_t end =
        config.cluster_enabled && config.databases < DATABASES_MAX ? RESERVED_DB : DATABASES_MAX;
    if (!apply_has_room() || flush(w, staging_db(0), end) != RC_OK) return;
    atomic_store(&needs_sweep, false);
    role_set_limit(ROLE_LOADING, false);
}
