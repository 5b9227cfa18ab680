/* node/data/replication/psync/receive.c: loads the snapshot of a full sync straight from the socket.
 * The link thread only finds where each value ends and verifies the checksum. The shards build
 * the values in parallel (staging.h). */
#include <errno.h>
#include <unistd.h>

#include "engines/search/loading.h"
#include "node/data/persistence/aside.h"
#include "node/data/persistence/dump_record.h"
#include "node/data/persistence/notes.h"
#include "node/data/replication/hooks.h"
#include "node/data/replication/options.h"
#include "node/data/replication/psync/apply.h"
#include "node/data/replication/psync/feed.h"
#include "node/data/replication/psync/staging.h"
#include "node/data/replication/psync/upstream.h"
#include "node/operator/config/config.h"
#include "shard/base/log.h"
#include "shard/base/memory/headroom.h"
#include "shard/exec/arrival.h"
#include "shard/rdb/rdb.h"
#include "shard/rdb/types.h"
#include "shard/snapshot/spill.h"

#define BATCH_BYTES (96u << 10)
#define BATCHES_PER_SHARD 16u
#define GROWTH 4u /* A value commonly takes up to this many times its size in the snapshot. */
#define UNKNOWN_SIZE (UINT64_MAX / 2)

struct receiver {
    struct upstream *u;
    /* A view of the link's input, in which link.used marks the start of the current value. */
    struct rdb_in in;
    struct rdb_file file;
    char mark[REPL_ID_LEN];
    struct staging_load load;
    struct staged_batch *batch[SHARDS_MAX];
    struct staged_batch *filling; /* The batch whose value is being read, or NULL. */
    /* Function libraries and engine records, kept as RDB strings until the new data replaces the
     * old. */
    struct buf libraries;
    struct spill_blocks records;
    size_t logged_bytes;  /* About how much the records add to the WALs of all shards. */
    bool has_dropped_old; /* The old data has made room for the records. */
    /* The words that the primary saved for its search indexes. They bypass the WAL. */
    struct segment *words;
    /* The commands of RDB_COMMANDS entries (index definitions), kept until the new data replaces
     * the old. */
    struct buf commands;
    uint64_t keys;
};

static bool fail_for_memory(struct upstream *u)
{
    staging_note_no_memory();
    return upstream_fail(u, "its data does not fit into memory: give this node more memory");
}

/* ---- Reading the snapshot from the socket. */

/* Sends an empty line each second, which tells the primary that the load is still going on. With
 * `checks`, it also checks that the data still fits in memory. */
static bool keep_alive(struct upstream *u, bool checks)
{
    assert(worker_is_self(NULL));
    int64_t now_ms = replication_now_ms();
    if (now_ms - u->spoke_ms < 1000) return true;
    u->spoke_ms = now_ms;
    buf_add_byte(&u->link.out, '\n');
    if (checks && !replication_memory_fits(0)) return fail_for_memory(u);
    return link_send(&u->link) || upstream_fail(u, "%s", u->link.error);
}

/* Moves what has been read of a long value out of the link's input: whole blocks, or with `all` the rest too. */
static bool move_to_blocks(struct receiver *r, bool all)
{
    for (;;) {
        const uint8_t *from = upstream_unread(r->u).data;
        size_t len = (size_t)(r->in.at - from);
        if (len < (all ? 1 : STAGING_BLOCK_BYTES)) return true;
        if (len > STAGING_BLOCK_BYTES) len = STAGING_BLOCK_BYTES;
        if (!staging_add_block(r->filling, bytes_view(from, len))) return fail_for_memory(r->u);
        r->u->link.used += len;
    }
}

static bool read_more(struct rdb_in *in, size_t need)
{
    struct receiver *r = container_of(in, struct receiver, in);
    struct upstream *u = r->u;
    bool ok = r->filling == NULL || move_to_blocks(r, false);
    uint64_t offset = rdb_offset(in);
    size_t kept = (size_t)(in->at - upstream_unread(u).data);
    rdb_sum(in);
    while (ok && upstream_unread(u).len - kept < need)
        ok = keep_alive(u, true) && upstream_receive(u);
    uint64_t have = upstream_unread(u).len - kept;
    /* Do not read beyond the snapshot: the bytes after it are the command stream. */
    if (have > in->size - offset) have = in->size - offset;
    in->summed = in->at = upstream_unread(u).data + kept;
    in->end = in->at + have;
    in->end_offset = offset + have;
    atomic_store(&u->sync_bytes, in->end_offset);
    return ok || rdb_fail(in, RC_IO, "the connection is over");
}

static void drop_read(struct receiver *r)
{
    r->u->link.used = (size_t)(r->in.at - r->u->link.in.data);
}

/* Reads the snapshot's first line: "$length", or "$EOF:" and the marker that will follow the
 * data. */
static bool open_payload(struct receiver *r)
{
    char line[256];
    uint64_t size = UNKNOWN_SIZE;
    if (!upstream_line(r->u, line)) return false;
    if (strncmp(line, "$EOF:", 5) == 0 && strlen(line) == 5 + REPL_ID_LEN)
        memcpy(r->mark, line + 5, REPL_ID_LEN);
    else if (line[0] != '$' || !num_parse_u64(bytes_of(line + 1), &size) || size >= UNKNOWN_SIZE)
        return upstream_fail(r->u, "it sends \"%s\" instead of a snapshot", line);
    rdb_in_init(&r->in, bytes_view(upstream_unread(r->u).data, 0));
    r->in.size = size;
    r->in.more = read_more;
    r->in.sums = r->in.reports = true;
    return rdb_open(&r->file, &r->in);
}

static bool close_payload(struct receiver *r)
{
    struct bytes mark;
    bool ends = r->in.size != UNKNOWN_SIZE ? rdb_offset(&r->in) == r->in.size
                                           : rdb_take(&r->in, REPL_ID_LEN, &mark) &&
                                                 memcmp(mark.data, r->mark, REPL_ID_LEN) == 0;
    drop_read(r);
    return ends || rdb_fail(&r->in, RC_CORRUPT, "it does not end as announced");
}

/* ---- Handing the keys to the shards. */

static bool wait_for_shards(struct receiver *r, uint32_t batches_max)
{
    assert(worker_is_self(NULL));
    bool ok = true;
    while (atomic_load(&r->load.batches) > batches_max) {
        /* A long string counts twice while it is filled from its blocks, but is resident once. */
        ok = ok && keep_alive(r->u, batches_max > 0);
        (void)usleep(1000);
    }
    enum rc rc = (enum rc)atomic_load(&r->load.rc);
    if (rc == RC_NOMEM) return fail_for_memory(r->u);
    return rc == RC_OK ? ok : upstream_fail(r->u, "a key cannot be stored: %s", rc_text(rc));
}

static bool refuse_key(struct receiver *r)
{
    struct buf name = {.tag = MEM_NODE};
    import_add_name(&name, r->file.key);
    (void)upstream_fail(
        r->u, "its snapshot is refused: %s (key %.*s)%s", r->in.bad, (int)name.len,
        (const char *)name.data,
        r->in.rc == RC_UNSUPPORTED && r->file.type == RDB_MODULE ? "; " IMPORT_NEXT_STEP : "");
    buf_free(&name);
    return false;
}

static bool send_batch(struct receiver *r, uint32_t shard)
{
    struct staged_batch *b = r->batch[shard];
    size_t bytes = b->bytes.len + b->block_bytes;
    bool large = bytes > (size_t)BATCH_BYTES * BATCHES_PER_SHARD;
    bool is_tight = b->is_tight = large && !headroom_has(bytes * GROWTH * node.shards);
    /* Batches that wait must not take the memory that their keys need. */
    uint32_t most = node.shards * BATCHES_PER_SHARD;
    if (large || !headroom_has(bytes * most + headroom_reserve())) most = node.shards;
    r->batch[shard] = NULL;
    staging_send(shard, b);
    return wait_for_shards(r, is_tight ? 0 : most);
}

static bool take_key(struct receiver *r)
{
    const struct rdb_file *f = &r->file;
    if (f->db >= config.databases)
        return upstream_fail(r->u, "it has keys in database %u: raise `databases`", f->db);
    struct staged_key k = {.key = db_key(staging_db((uint8_t)f->db), f->key),
                           .expire_ms = f->expire_ms,
                           .idle_s = f->idle_s,
                           .frequency = (int16_t)f->frequency,
                           .type = f->type,
                           .is_blessed = f->is_blessed};
    uint32_t shard = slot_shard(k.key.slot, node.shards);
    if (r->batch[shard] == NULL) r->batch[shard] = staging_batch_new(&r->load);
    struct staged_batch *b = r->batch[shard];
    buf_add_bytes(&b->bytes, f->key);
    drop_read(r);
    struct bytes rewritten = {0};
    if (f->type != RDB_HASH_ID && f->type != RDB_HASH_ID_LISTPACK) r->filling = b;
    if (!(f->type == RDB_MODULE ? import_skip_value(&r->in, f->type)
                                : rdb_pass_value(&r->file, &rewritten)))
        return refuse_key(r);
    if (b->block_bytes > 0 && !move_to_blocks(r, true)) return false;
    r->filling = NULL;
    const uint8_t *value = rewritten.data != NULL ? rewritten.data : upstream_unread(r->u).data;
    k.value_len = rewritten.data != NULL ? rewritten.len : (size_t)(r->in.at - value);
    if (rewritten.data != NULL) k.type = RDB_HASH;
    if (!buf_try_room(&b->bytes, k.value_len)) return upstream_fail(r->u, "out of memory");
    buf_add(&b->bytes, value, k.value_len);
    buf_add(&b->keys, &k, sizeof k);
    r->keys++;
    return (b->block_bytes == 0 && b->bytes.len + b->keys.len < BATCH_BYTES) ||
           send_batch(r, shard);
}

static void take_record(struct receiver *r, struct bytes field)
{
    struct journal_record record;
    struct bytes *args;
    bool are_words = false;
    if (dump_record_read(field, &record, &args)) {
        const struct engine_record u = {
            .kind = record.opcode, .db = record.db, .args = args, .argc = record.argc};
        are_words = search_collect_words(&r->words, record.engine, &u);
        if (!are_words)
            r->logged_bytes += field.len * (record.slot == JOURNAL_SLOT_ALL ? node.shards : 1);
        mem_free(MEM_NODE, args, record.argc * sizeof *args + 1);
    }
    if (!are_words) rdb_add_text(&r->records.open, field);
    spill_blocks_cut(&r->records);
}

static bool take_about(struct receiver *r)
{
    int64_t db;
    import_note_about(&r->u->writer, r->file.key, r->file.value);
    if (bytes_is(r->file.key, DUMP_RECORD)) take_record(r, r->file.value);
    if (!bytes_is(r->file.key, "repl-stream-db") || !num_parse_i64(r->file.value, &db)) return true;
    r->u->db = (uint8_t)(db < 0 ? 0 : db);
    return db < config.databases ||
           upstream_fail(r->u, "it uses database %lld: raise `databases`", (long long)db);
}

static bool take_all(struct receiver *r)
{
    for (;;) {
        drop_read(r);
        enum rdb_what what = rdb_next(&r->file);
        if (what == RDB_END) return close_payload(r);
        if (what == RDB_COMMANDS) buf_add_bytes(&r->commands, r->file.value);
        if (what == RDB_FUNCTIONS) rdb_add_text(&r->libraries, r->file.value);
        if (what == RDB_BAD || (what == RDB_KEY && !take_key(r)) ||
            (what == RDB_ABOUT && !take_about(r)))
            return false;
    }
}

/* ---- The jobs that run on worker 0. */

static enum job_result begin(struct worker *w, struct upstream *u, void *arg)
{
    (void)arg;
    /* A cancelled load may still have to delete the beginning of a value from the WAL. */
    if (!apply_has_room() || arrival_is_under_way()) return JOB_LATER;
    if (staging_begin(w) != RC_OK) (void)upstream_fail(u, "the old data cannot be dropped");
    return JOB_DONE;
}

static enum rc load_library(struct worker *w, struct bytes source)
{
    const struct bytes argv[] = {BYTES_LIT("FUNCTION"), BYTES_LIT("LOAD"), source};
    return apply_words(w, 0, argv, COUNT_OF(argv));
}

static enum rc wal_load_record(struct worker *w, struct bytes field)
{
    struct journal_record record;
    struct bytes *args;
    if (!dump_record_read(field, &record, &args)) return RC_CORRUPT;
    enum rc rc = record.engine != 0 ? apply_record(w, record) : RC_CORRUPT;
    mem_free(MEM_NODE, args, record.argc * sizeof *args + 1);
    return rc;
}

/* Calls `load` for each RDB string in `texts`. An item that this node refuses (RC_INVALID) is
 * logged and counted but does not fail the sync, because the keys are still useful. */
static bool load_each(struct worker *w, const struct buf *texts,
                      enum rc (*load)(struct worker *w, struct bytes text))
{
    struct rdb_in in;
    struct bytes text;
    bool ok = true;
    if (texts->len == 0) return true;
    rdb_in_init(&in, buf_bytes(texts));
    while (ok && in.at < in.end) {
        enum rc rc = rdb_take_text(&in, RDB_PASSING, &text) ? load(w, text) : in.rc;
        if (rc != RC_OK)
            log_warning("replication", "a definition of the primary is NOT taken over: %s{reason}",
                        apply_last_refusal());
        ok = rc == RC_OK || rc == RC_INVALID;
    }
    rdb_in_free(&in);
    return ok;
}

/* Loads the next block of records. Returns RC_AGAIN if more remain. */
static enum rc load_block(struct worker *w, struct receiver *r)
{
    struct buf block;
    enum rc rc = spill_blocks_take(&r->records, &block);
    if (rc != RC_OK && rc != RC_AGAIN) {
        (void)upstream_fail(r->u,
                            "memory is short, and a temporary file has failed: %s; check the disk "
                            "of the data directory",
                            rc_text(rc));
    } else if (!load_each(w, &block, wal_load_record)) {
        rc = RC_NOMEM;
    }
    buf_free(&block);
    return rc;
}

static bool load_records(struct worker *w, struct receiver *r)
{
    enum rc rc = RC_AGAIN;
    while (rc == RC_AGAIN)
        rc = load_block(w, r);
    return rc == RC_OK;
}

/* A transaction stays in memory until it ends. If there is no room for that, the old data goes first,
 * and each block of records is a transaction. Returns RC_AGAIN if more remain. */
static enum rc load_block_alone(struct worker *w, struct receiver *r)
{
    enum rc rc = RC_NOMEM;
    cross_tx_begin(&w->cross, node_txid(w));
    if (!r->has_dropped_old) {
        r->has_dropped_old = true;
        staging_stop_serving();
        if (staging_drop_old(w) == RC_OK) rc = RC_AGAIN;
    } else if (headroom_has(0) || !headroom_is_gone()) {
        rc = load_block(w, r);
    }
    cross_tx_end(&w->cross);
    return rc;
}

static enum job_result load_early(struct worker *w, struct upstream *u, void *arg)
{
    if (!apply_has_room()) return JOB_LATER;
    enum rc rc = load_block_alone(w, arg);
    if (rc == RC_NOMEM) (void)fail_for_memory(u);
    return rc == RC_AGAIN ? JOB_MORE : JOB_DONE;
}

static bool fits_one_transaction(const struct receiver *r)
{
    return r->logged_bytes < BATCH_BYTES || replication_opts.load == LOAD_SWAPDB ||
           headroom_has(GROWTH * r->logged_bytes);
}

/* Runs the commands that recreate the primary's indexes. A refused index is logged and counted
 * but does not fail the sync. */
static bool load_commands(struct worker *w, struct bytes commands)
{
    struct buf argv = {.tag = MEM_NODE};
    enum rc rc = RC_OK;
    for (uint32_t argc; rc != RC_NOMEM && (argc = rdb_take_command(&commands, &argv)) > 0;) {
        const struct bytes *words = (const void *)argv.data;
        rc = apply_words(w, 0, words, argc);
        if (rc == RC_INVALID)
            log_warning("replication",
                        "%.*s{name} %.*s{object} of the primary is NOT taken over: %s{reason}",
                        (int)words[0].len, (const char *)words[0].data, (int)words[1].len,
                        (const char *)words[1].data, apply_last_refusal());
    }
    buf_free(&argv);
    return rc != RC_NOMEM;
}

static void offer_words(struct worker *w, struct receiver *r)
{
    search_offer_words(&r->words, &w->shard);
    for (uint32_t i = 0; i < node.shards; i++) {
        struct slab *own = slab_use(w->cross.shard[i]->slab);
        search_set_loading(w->cross.shard[i], false);
        (void)slab_use(own);
    }
}

static enum job_result finish(struct worker *w, struct upstream *u, void *arg)
{
    struct receiver *r = arg;
    assert(atomic_load(&r->load.batches) == 0 && atomic_load(&r->load.rc) == RC_OK);
    if (!apply_has_room()) return JOB_LATER;
    assert(node.load.syncs && backlog.relays);
    feed_switch(true);
    cross_tx_begin(&w->cross, node_txid(w));
    bool ok = (r->has_dropped_old || (staging_drop_old(w) == RC_OK && load_records(w, r))) &&
              load_each(w, &r->libraries, load_library) && staging_swap_in(w) == RC_OK &&
              load_commands(w, buf_bytes(&r->commands));
    if (ok && r->words != NULL) offer_words(w, r);
    cross_tx_end(&w->cross);
    backlog_lock();
    backlog_restart(ok ? u->id : NULL, ok ? u->offset : 0);
    backlog.db = u->db;
    backlog_unlock();
    if (!ok) (void)upstream_fail(u, "its data could not be put in place");
    return JOB_DONE;
}

/* ---- A safety copy of the old files, in case the primary has far fewer keys. Only the link thread
 * runs this. The size of a snapshot is known only at its end, so the copy is always made first, and
 * deleted again in the usual case. */

static struct {
    /* The name of the safety copy. Empty if none awaits the end of a full sync. */
    char name[ASIDE_NAME_BYTES];
    uint64_t keys;
} aside;

static void set_aside(void)
{
    if (aside.name[0] != '\0' || !stat_get(&node.workers[0]->shard.log_stats.is_on)) return;
    aside.keys = aside_count_keys();
    /* As in Redis, a replica follows its primary even if the safety copy of its files fails. */
    if (aside.keys > 0 && !aside_make(ASIDE_REPLACED, NULL, aside.name)) aside.name[0] = '\0';
}

static void settle_aside(uint64_t loaded_keys)
{
    if (aside.name[0] == '\0') return;
    if (loaded_keys < (aside.keys + 1) / 2)
        aside_announce(aside.name);
    else
        aside_delete(aside.name);
    aside.name[0] = '\0';
}

/* ---- the whole load, on the link thread */

bool upstream_load(struct upstream *u)
{
    struct receiver r = {.u = u, .load = {.cancelled = &u->cancelled}};
    int64_t begin_ms = u->spoke_ms = replication_now_ms();
    assert(worker_is_self(NULL));
    if (!staging_claim())
        return upstream_fail(u, "the data directory cannot be written: %s", strerror(errno));
    buf_init(&r.libraries, MEM_NODE);
    spill_blocks_init(&r.records, MEM_NODE);
    buf_init(&r.commands, MEM_NODE);
    u->db = 0;
    atomic_store(&u->sync_bytes, 0);
    atomic_store(&u->state, ROLE_SYNC);
    bool ok = open_payload(&r);
    if (ok) set_aside();
    ok = ok && upstream_call(u, begin, NULL) && take_all(&r);
    if (r.in.rc != RC_OK) (void)upstream_fail(u, "its snapshot is refused: %s", r.in.bad);
    /* This makes the shards free their batches without building them. */
    if (!ok) atomic_store(&r.load.rc, RC_CLOSED);
    for (uint32_t i = 0; i < node.shards; i++)
        if (r.batch[i] != NULL) staging_send(i, r.batch[i]);
    ok = wait_for_shards(&r, 0) && (fits_one_transaction(&r) || upstream_call(u, load_early, &r)) &&
         upstream_call(u, finish, &r);
    if (ok) settle_aside(r.keys);
    if (ok) note_set(NOTE_COPIED, clock_wall_us(&clock_real));
    if (ok)
        log_notice("replication", "%llu{keys} keys loaded in %lld{ms} ms",
                   (unsigned long long)r.keys, (long long)(replication_now_ms() - begin_ms));
    atomic_store(&u->heard_ms, replication_now_ms());
    assert(atomic_load(&r.load.batches) == 0);
    rdb_in_free(&r.in);
    buf_free(&r.libraries);
    spill_blocks_free(&r.records);
    search_discard_words(&r.words);
    buf_free(&r.commands);
    return ok;
}
