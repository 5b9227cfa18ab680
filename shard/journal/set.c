/* shard/journal/set.c: opens a node's WAL directory: takes the lock, runs recovery and begins
 * the next generation. Everything here blocks, so it never runs on a serving shard. */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>

#include "shard/base/assert.h"
#include "shard/base/file_mode.h"
#include "shard/base/log.h"
#include "shard/base/planted.h"
#include "shard/base/rng.h"
#include "shard/base/slot.h"
#include "shard/journal/checkpoint.h"
#include "shard/journal/journal_priv.h"
#include "shard/rt/cipher.h"

#define PIECE_BYTES (256u << 10)

static bool is_zero(const uint8_t *id, size_t bytes)
{
    while (bytes > 0 && id[bytes - 1] == 0)
        bytes--;
    return bytes == 0;
}

static enum rc check_opts(const struct journal_opts *opts, struct buf *why)
{
    if (opts->logs == 0 || opts->logs > SHARDS_MAX) {
        buf_addf(why, "%" PRIu32 " logs: 1 to %u are possible", opts->logs, SHARDS_MAX);
        return RC_INVALID;
    }
    bool blocks = opts->segment_bytes % BLOCK_BYTES == 0 && opts->segment_bytes >= 2 * BLOCK_BYTES;
    if (!blocks) {
        buf_addf(why, "a segment has whole blocks of %u bytes, at least 2", BLOCK_BYTES);
        return RC_INVALID;
    }
    if (strlen(opts->dir) + 128 > JOURNAL_PATH_MAX) {
        buf_addf(why, "the path of the data directory is too long");
        return RC_INVALID;
    }
    return RC_OK;
}

static enum rc take_lock(struct journal_set *set, struct buf *why)
{
    char path[JOURNAL_PATH_MAX];
    int err = set->io->ops->file_mkdir(set->io, set->opts.dir);
    if (err == 0) err = set->io->ops->file_mkdir(set->io, set->dir);
    if (err < 0) return journal__error(why, err, "cannot create", set->dir);
    journal__path(path, set->dir, "LOCK");
    set->lock_fd = set->io->ops->file_open(set->io, path, O_RDWR | O_CREAT, FILE_MODE);
    if (set->lock_fd < 0) return journal__error(why, set->lock_fd, "cannot open", path);
    err = set->io->ops->file_lock(set->io, set->lock_fd);
    if (err == -EWOULDBLOCK) {
        buf_addf(why, "%s is in use by another process", set->opts.dir);
        return RC_LOCKED;
    }
    return err < 0 ? journal__error(why, err, "cannot lock", path) : RC_OK;
}

static enum rc agree_on_ids(struct journal_set *set, struct buf *why)
{
    struct journal__manifest *m = &set->manifest;
    const struct journal_opts *o = &set->opts;
    bool cluster_given = !is_zero(o->cluster_id, sizeof o->cluster_id);
    bool node_given = !is_zero(o->node_id, sizeof o->node_id);
    if (set->fresh) {
        m->tags = *slot_base_rules();
        rng_secret(m->cluster_id, sizeof m->cluster_id);
        rng_secret(m->node_id, sizeof m->node_id);
        if (cluster_given) memcpy(m->cluster_id, o->cluster_id, sizeof m->cluster_id);
        if (node_given) memcpy(m->node_id, o->node_id, sizeof m->node_id);
        return RC_OK;
    }
    bool same =
        (!cluster_given || memcmp(m->cluster_id, o->cluster_id, sizeof m->cluster_id) == 0) &&
        (!node_given || memcmp(m->node_id, o->node_id, sizeof m->node_id) == 0);
    if (same) return RC_OK;
    buf_addf(why, "%s belongs to another node", set->dir);
    return RC_INVALID;
}

uint32_t journal_dir_logs(struct io *io, const char *dir)
{
    struct journal__manifest m = {.count = 0};
    struct buf why = {.tag = MEM_JOURNAL};
    char logs_dir[JOURNAL_PATH_MAX];
    journal__path(logs_dir, dir, "log");
    bool known = journal__manifest_read(io, logs_dir, "MANIFEST", &m, &why) == RC_OK && m.count > 0;
    uint32_t logs = known ? m.generations[m.count - 1].logs : 0;
    journal__manifest_free(&m);
    buf_free(&why);
    return logs;
}

static enum rc load_all(struct journal_set *set, struct buf *why)
{
    enum rc rc = journal__manifest_read(set->io, set->dir, "MANIFEST", &set->manifest, why);
    set->fresh = rc == RC_NOTFOUND;
    if (rc != RC_OK && !set->fresh) return rc;
    set->newest = journal__manifest_newest(&set->manifest);
    rc = agree_on_ids(set, why);
    if (rc == RC_OK) rc = journal__files_list(set, why);
    if (rc == RC_OK) journal__history_load(set);
    if (rc == RC_OK) rc = journal__recover(set, why);
    return rc;
}

enum rc journal_set_open(const struct journal_opts *opts, struct io *io, struct journal_set **out,
                         struct buf *why)
{
    assert(opts->clock != NULL);
    enum rc rc = check_opts(opts, why);
    if (rc != RC_OK) return rc;
    struct journal_set *set = mem_try_zalloc(MEM_JOURNAL, sizeof *set);
    if (set == NULL) return RC_NOMEM;
    set->opts = *opts;
    set->io = io;
    set->lock_fd = -1;
    int err = pthread_mutex_init(&set->mutex, NULL);
    assert(err == 0);
    /* Copy the path, because the caller may free its string. */
    (void)snprintf(set->root, sizeof set->root, "%s", opts->dir);
    (void)snprintf(set->dir, sizeof set->dir, "%s/log", opts->dir);
    set->opts.dir = set->root;
    rc = set->opts.beside ? RC_OK : take_lock(set, why);
    if (rc == RC_OK) rc = load_all(set, why);
    if (rc != RC_OK) {
        journal_set_close(set);
        return rc;
    }
    *out = set;
    return RC_OK;
}

uint64_t journal_set_txid(const struct journal_set *set)
{
    return set->txid;
}

void journal_set_close(struct journal_set *set)
{
    if (set->lock_fd >= 0) (void)set->io->ops->file_close(set->io, set->lock_fd);
    (void)pthread_mutex_destroy(&set->mutex);
    journal__manifest_free(&set->manifest);
    journal__manifest_free(&set->history);
    buf_free(&set->holds);
    buf_free(&set->leases);
    mem_free(MEM_JOURNAL, set, sizeof *set);
}

void journal__lock(struct journal_set *set)
{
    int err = pthread_mutex_lock(&set->mutex);
    assert(err == 0);
}

void journal__unlock(struct journal_set *set)
{
    int err = pthread_mutex_unlock(&set->mutex);
    assert(err == 0);
}

void journal_set_forget(struct journal_set *set)
{
    assert(!set->started);
    set->resumed_at = set->newest + 1;
    while (set->manifest.count > 0)
        journal__manifest_drop(&set->manifest, set->manifest.count - 1);
}

/* ---- Ending the old generation and beginning the next. */

static bool may_continue(const struct journal_set *set)
{
    const struct journal__manifest *m = &set->manifest;
    if (m->count == 0) return false;
    const struct journal__generation *g = &m->generations[m->count - 1];
    if (g->ended || g->repaired || g->logs != set->opts.logs || g->epoch != set->opts.epoch ||
        g->encrypted != cipher_writes())
        return false;
    for (uint32_t l = 0; l < g->logs; l++)
        if (!g->log[l].closed && !planted(SAME_GENERATION)) return false;
    return true;
}

/* Reads the file's bytes in [at, end) and writes them back, to make the pages dirty. Returns 0
 * or -errno. */
static int64_t write_again(struct io *io, int fd, uint64_t at, uint64_t end)
{
    uint8_t *piece = mem_try_alloc(MEM_JOURNAL, PIECE_BYTES);
    int64_t n = piece == NULL ? -ENOMEM : 1;
    while (at < end && n > 0) {
        uint64_t len = end - at < PIECE_BYTES ? end - at : PIECE_BYTES;
        n = journal__pread(io, fd, piece, (size_t)len, at);
        if (n > 0) n = io->ops->file_pwrite(io, fd, piece, (size_t)n, at);
        if (n > 0) at += (uint64_t)n;
    }
    mem_free(MEM_JOURNAL, piece, PIECE_BYTES);
    return n < 0 ? n : 0;
}

/* Rewrites and syncs the part of file k that no frame header reports as synced. */
static enum rc sync_file(struct journal_set *set, const struct journal__generation *g,
                         uint32_t log_index, uint32_t k, struct buf *why)
{
    const struct journal__log *log = &g->log[log_index];
    uint64_t lsn = log->files[k].lsn;
    uint64_t from = log->synced > lsn ? log->synced - lsn : 0;
    uint64_t to =
        journal__file_end(log, k) < log->frames_end ? journal__file_end(log, k) : log->frames_end;
    char path[JOURNAL_PATH_MAX];
    journal__file_path(
        path, set->dir,
        (struct journal__name){.generation = g->number, .log = log_index, .lsn = lsn});
    int fd = set->io->ops->file_open(set->io, path, O_RDWR, 0);
    if (fd < 0) return journal__error(why, fd, "cannot open", path);
    /* Include the block's 4-byte stamp, which may follow the last byte. */
    int64_t err = write_again(set->io, fd, journal_file_offset(from),
                              journal_file_offset(to - lsn - 1) + 1 + sizeof(uint32_t));
    if (err == 0) err = set->io->ops->file_sync(set->io, fd);
    (void)set->io->ops->file_close(set->io, fd);
    return err < 0 ? journal__error(why, err, "cannot sync", path) : RC_OK;
}

/* Makes the tails of the logs durable. After a kill, recovery may have read them from the page
 * cache. They must be on disk before the manifest records their ends, or a power loss would look
 * like damage. They are also rewritten, because after a failed sync the kernel considers those
 * pages clean. */
static enum rc sync_tails(struct journal_set *set, const struct journal__generation *g,
                          struct buf *why)
{
    for (uint32_t l = 0; l < g->logs; l++) {
        const struct journal__log *log = &g->log[l];
        for (uint32_t k = 0; k < log->files_count; k++) {
            bool dirty =
                journal__file_end(log, k) > log->synced && log->files[k].lsn < log->frames_end;
            enum rc rc = dirty ? sync_file(set, g, l, k, why) : RC_OK;
            if (rc != RC_OK) return rc;
        }
    }
    return RC_OK;
}

static bool is_empty(const struct journal__generation *g)
{
    for (uint32_t l = 0; l < g->logs; l++)
        if (g->log[l].end > g->log[l].start) return false;
    return true;
}

static enum rc add_generation(struct journal_set *set)
{
    struct journal__manifest *m = &set->manifest;
    if (set->newest == UINT32_MAX - 1) return RC_TOOBIG;
    struct journal__generation *g =
        journal__manifest_add(m, ++set->newest, (uint16_t)set->opts.logs);
    if (g == NULL) return RC_NOMEM;
    g->epoch = set->opts.epoch;
    g->encrypted = cipher_writes();
    for (uint32_t l = 0; l < g->logs; l++) {
        g->log[l].start_crc = journal_seed(m->cluster_id, m->node_id, g->number, (uint16_t)l);
        g->log[l].frames_crc = g->log[l].start_crc;
    }
    return RC_OK;
}

static enum rc next_generation(struct journal_set *set, struct buf *why)
{
    struct journal__manifest *m = &set->manifest;
    if (m->count > 0) {
        struct journal__generation *g = &m->generations[m->count - 1];
        enum rc rc = sync_tails(set, g, why);
        if (rc != RC_OK) return rc;
        for (uint32_t l = 0; l < g->logs; l++)
            g->log[l].end = g->log[l].apply_end;
        g->ended = true;
        journal__history_note(set);
        if (is_empty(g)) journal__manifest_drop(m, m->count - 1);
    }
    bool swapped;
    enum rc rc = add_generation(set);
    if (rc == RC_OK) {
        journal__history_note(set);
        rc = journal__history_store(set, set->io, why);
    }
    return rc == RC_OK ? journal__manifest_write(set->io, set->dir, "MANIFEST", m, &swapped, why)
                       : rc;
}

/* Uses the marker file REPAIRED to tell the node's next start that a tool has repaired the WAL. */
static void note_repair(struct journal_set *set)
{
    char path[JOURNAL_PATH_MAX];
    struct io *io = set->io;
    journal__path(path, set->dir, "REPAIRED");
    set->was_cut = set->given_up;
    if (!set->opts.by_tool) set->was_cut |= io->ops->file_unlink(io, path) == 0;
    int fd = set->opts.by_tool && set->given_up
                 ? io->ops->file_open(io, path, O_WRONLY | O_CREAT, FILE_MODE)
                 : -1;
    if (fd >= 0) (void)io->ops->file_close(io, fd);
}

bool journal_set_was_cut(const struct journal_set *set)
{
    assert(set->started);
    return set->was_cut;
}

enum rc journal_set_start(struct journal_set *set, struct buf *why)
{
    assert(!set->started);
    bool go_on = may_continue(set);
    note_repair(set);
    enum rc rc = journal__files_unnamed(set, why);
    if (rc == RC_OK && !go_on) rc = next_generation(set, why);
    if (rc == RC_OK && set->fresh) rc = journal__sync_dir(set->io, set->root, why);
    if (rc == RC_OK) rc = journal__files_clean(set, why);
    if (rc != RC_OK) return rc;
    const struct journal__generation *g = &set->manifest.generations[set->manifest.count - 1];
    log_verbose("journal", "generation %" PRIu32 "{generation} with %u logs %s", g->number, g->logs,
                go_on ? "goes on" : "begins");
    journal__reserve_take(set->io, set->dir);
    set->started = true;
    return RC_OK;
}

enum rc journal_set_start_beside(struct journal_set *set, struct buf *why)
{
    enum rc rc = journal_set_start(set, why);
    if (rc != RC_OK) return rc;
    struct journal__generation *last = &set->manifest.generations[set->manifest.count - 1];
    last->ended = true;
    for (uint32_t l = 0; l < last->logs; l++)
        last->log[l].end = last->log[l].apply_end;
    set->resumed_at = set->newest + 1;
    /* The generation stays out of the manifest on disk until checkpoint.c commits. */
    return add_generation(set);
}
