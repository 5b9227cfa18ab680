/* shard/journal/recover.c: the first phase of recovery, on the thread that opens the WAL. It
 * verifies every frame of every generation, finds the ends of the last generation, and computes
 * the cut up to which replay.c applies records. It writes nothing; journal_set_start() makes the
 * cut final. */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>

#include "shard/base/assert.h"
#include "shard/base/log.h"
#include "shard/base/planted.h"
#include "shard/journal/journal_priv.h"
#include "shard/journal/scrub.h"
#include "shard/journal/ship.h"

#define WHERE_BYTES (JOURNAL_PATH_MAX + 64)
#define WATCH_STEP_BYTES (1u << 20)

bool journal_trusts_checkpoint;

/* The parts (one log's share of a cross-shard transaction) found in one generation. */
struct tally {
    struct journal_share *parts;
    size_t count, cap;
    uint64_t txid; /* The largest txid seen. */
    uint16_t log;
    bool no_memory;
    bool keeps; /* If false, only the largest txid is tracked and no parts are stored. */
};

static bool tally_room(struct tally *t)
{
    if (t->count < t->cap) return true;
    size_t cap = t->cap == 0 ? 256 : t->cap * 2;
    void *grown =
        mem_try_resize(MEM_JOURNAL, t->parts, t->cap * sizeof *t->parts, cap * sizeof *t->parts);
    if (grown == NULL) return false;
    t->parts = grown;
    t->cap = cap;
    return true;
}

static bool note_part(void *ctx, const struct journal_record_raw *raw,
                      const struct journal_record *record, uint64_t group_at)
{
    struct tally *t = ctx;
    (void)record;
    if ((raw->flags & RECORD_TX) == 0) return true;
    if (raw->txid > t->txid) t->txid = raw->txid;
    if (!t->keeps) return true;
    struct journal_share *last = t->count == 0 ? NULL : &t->parts[t->count - 1];
    bool same =
        last != NULL && last->log == t->log && last->lsn == group_at && last->txid == raw->txid;
    if (same) {
        last->shards_mask |= raw->shards_mask;
        return true;
    }
    t->no_memory = !tally_room(t);
    if (t->no_memory) return false;
    t->parts[t->count++] = (struct journal_share){
        .txid = raw->txid, .lsn = group_at, .shards_mask = raw->shards_mask, .log = t->log};
    return true;
}

/* ---- Validating the headers of the segment files. */

static bool is_whole_of(const struct journal_file_head *h, const struct journal__generation *g,
                        uint32_t log_index, uint64_t lsn)
{
    return h->generation == g->number && h->log == log_index && h->lsn == lsn;
}

static enum rc check_head(struct journal_set *set, const struct journal__generation *g,
                          uint32_t log_index, struct journal__file *f, const uint8_t *block,
                          const char *path, struct buf *why)
{
    struct journal_file_head h;
    enum rc rc = journal_file_head_decode(block, &h);
    if (rc == RC_UNSUPPORTED) {
        buf_addf(why, "%s was written by a newer version", path);
        return rc;
    }
    /* A bad file header is not an error here; head_ok just stays false. */
    if (rc != RC_OK) return RC_OK;
    bool ours = memcmp(h.cluster_id, set->manifest.cluster_id, sizeof h.cluster_id) == 0 &&
                memcmp(h.node_id, set->manifest.node_id, sizeof h.node_id) == 0;
    if (!ours) {
        buf_addf(why, "%s belongs to another node", path);
        return RC_INVALID;
    }
    f->head_ok = is_whole_of(&h, g, log_index, f->lsn);
    return RC_OK;
}

/* Returns 1 if block `index` of the file is all zeros, 0 if not, or -errno. */
static int is_blank(struct io *io, int fd, uint8_t *block, uint64_t index)
{
    int64_t n = journal__pread(io, fd, block, BLOCK_BYTES, index * BLOCK_BYTES);
    if (n < 0) return (int)n;
    for (int64_t i = 0; i < n; i++)
        if (block[i] != 0) return 0;
    return 1;
}

/* Estimates how many bytes of the file were written, by a binary search for the preallocated
 * zeros. A value with many zeros can mislead it, so the result is used only for progress
 * reports. Returns -errno on failure. */
static int64_t written_bytes(struct io *io, int fd, uint8_t *block, uint64_t file_bytes)
{
    uint64_t low = 1, high = (file_bytes + BLOCK_BYTES - 1) / BLOCK_BYTES, at = 1;
    while (low < high) { /* Find the first blank block. */
        int blank = is_blank(io, fd, block, at);
        if (blank < 0) return blank;
        if (blank)
            high = at;
        else
            low = at + 1;
        at = low + (high - low) / 2;
    }
    return low > 1 ? (int64_t)(low * BLOCK_BYTES) : 0;
}

/* Reads a file's size and validates its header. `is_full` means that a later file has data. */
static enum rc check_file(struct journal_set *set, const struct journal__generation *g,
                          uint32_t log_index, struct journal__file *f, bool is_full, uint8_t *block,
                          struct buf *why)
{
    struct io *io = set->io;
    char path[JOURNAL_PATH_MAX];
    journal__file_path(
        path, set->dir,
        (struct journal__name){.generation = g->number, .log = log_index, .lsn = f->lsn});
    int fd = io->ops->file_open(io, path, O_RDONLY, 0);
    if (fd < 0) return journal__error(why, fd, "cannot open", path);
    enum rc rc = RC_OK;
    int64_t n = io->ops->file_size(io, fd);
    if (n >= 0) {
        f->bytes = (uint64_t)n;
        n = journal__pread(io, fd, block, BLOCK_BYTES, 0);
    }
    if (n < 0)
        rc = journal__error(why, n, "cannot read", path);
    else if (n == BLOCK_BYTES)
        rc = check_head(set, g, log_index, f, block, path, why);
    if (n >= 0) n = is_full ? (int64_t)f->bytes : written_bytes(io, fd, block, f->bytes);
    if (n < 0 && rc == RC_OK) rc = journal__error(why, n, "cannot read", path);
    f->written = n < 0 ? 0 : (uint64_t)n;
    (void)io->ops->file_close(io, fd);
    return rc;
}

static enum rc check_files(struct journal_set *set, const struct journal__generation *g,
                           uint32_t log_index, struct buf *why)
{
    struct journal__log *log = &g->log[log_index];
    uint8_t *block = mem_try_alloc(MEM_JOURNAL, BLOCK_BYTES);
    if (block == NULL) return RC_NOMEM;
    enum rc rc = RC_OK;
    bool is_full = false;
    for (uint32_t k = log->files_count; k-- > 0 && rc == RC_OK;) {
        rc = check_file(set, g, log_index, &log->files[k], is_full, block, why);
        is_full = is_full || log->files[k].written > 0;
        set->files_bytes += log->files[k].written;
    }
    mem_free(MEM_JOURNAL, block, BLOCK_BYTES);
    return rc;
}

/* ---- Verifying the frames of one log. */

static enum rc refuse(struct journal_set *set, const struct journal__walk *w, const char *what,
                      const char *proof, struct buf *why)
{
    char where[WHERE_BYTES];
    journal__reader_where(&w->r, w->lsn, where, sizeof where);
    buf_addf(why,
             "the WAL is damaged: %s: %s (%s). Restore the file from a backup, or cut the WAL "
             "there with: moonctl data repair %s",
             where, what, proof, set->opts.dir);
    return RC_CORRUPT;
}

static void warn_cut(const struct journal__walk *w, uint64_t bytes, const char *reason)
{
    char where[WHERE_BYTES];
    journal__reader_where(&w->r, w->lsn, where, sizeof where);
    log_warning("journal", "%s{path}: %s{reason}: %" PRIu64 "{bytes} bytes cut off", where, reason,
                bytes);
}

/* Reports progress to opts.watch. Returns false if the callback asks to stop. */
static bool report(struct journal_set *set, uint64_t bytes)
{
    set->checked_bytes += bytes;
    if (set->opts.watch == NULL || set->checked_bytes - set->reported_bytes < WATCH_STEP_BYTES)
        return true;
    set->reported_bytes = set->checked_bytes;
    return set->opts.watch(set->opts.watch_ctx, set->checked_bytes, set->files_bytes);
}

/* Returns true if the current frame is later than opts.until_us. That is never true of checkpoint
 * frames: they describe the moment the checkpoint began, however long writing it took. */
static bool is_too_late(const struct journal_set *set, const struct journal__walk *w,
                        const struct journal__generation *g)
{
    return set->opts.until_us != 0 && !g->checkpoint && w->head.hlc_us > set->opts.until_us;
}

/* Reads frames for as long as they are valid. RC_OK: it reached the recorded end or a frame
 * later than opts.until_us. RC_NOTFOUND or RC_CORRUPT: the valid frames end at w->lsn, and
 * w->what says why. RC_CLOSED: opts.watch asked to stop. */
static enum rc take_frames(struct journal_set *set, struct journal__walk *w,
                           const struct journal__generation *g, struct journal__log *log,
                           struct tally *t)
{
    while (w->lsn < log->end) {
        uint64_t before = w->lsn;
        uint32_t crc_before = w->crc;
        enum rc rc = journal__walk_frame(w);
        if (rc == RC_OK && is_too_late(set, w, g)) {
            w->lsn = before;
            w->crc = crc_before;
            return RC_OK;
        }
        if (rc == RC_OK) rc = journal__walk_records(w, g->logs, note_part, t);
        if (rc == RC_CLOSED) rc = RC_NOMEM; /* note_part() only stops when it is out of memory. */
        if (rc == RC_OK && !report(set, w->lsn - before)) return RC_CLOSED;
        if (rc != RC_OK) {
            w->lsn = before;
            w->crc = crc_before;
            return rc;
        }
        if (w->head.synced > log->synced) log->synced = w->head.synced;
        if (w->head.hlc_us > set->hlc_us) set->hlc_us = w->head.hlc_us;
        log->closed = (w->head.flags & FRAME_CLOSED) != 0;
    }
    return RC_OK;
}

/* Handles the end of a log's valid frames, which comes before its recorded end or in the open
 * generation. A torn tail is cut off. Damage is an error unless opts.repair is set. */
static enum rc check_end(struct journal_set *set, struct journal__walk *w,
                         struct journal__generation *g, struct journal__log *log, bool nonsense,
                         struct buf *why)
{
    struct journal__verdict v = {0};
    const char *what = w->what;
    enum rc rc = journal__verdict(w, &v);
    if (rc != RC_OK) return rc;
    if (nonsense)
        v = (struct journal__verdict){.damage = true,
                                      .proof = "its checksum is valid but its content is not",
                                      .torn_bytes = v.torn_bytes};
    if (!v.damage && (log->end != JOURNAL_LSN_OPEN || journal__ends_early(set, w))) {
        v.damage = true;
        v.proof = "the log of this generation is known to be longer";
    }
    if (v.damage && !set->opts.repair) return refuse(set, w, what, v.proof, why);
    log->apply_end = w->chain_at == JOURNAL_LSN_OPEN ? w->lsn : w->chain_at;
    uint64_t cut = w->lsn - log->apply_end + v.torn_bytes;
    if (v.damage) {
        g->repaired = true;
        warn_cut(w, cut, "damage, the repair cuts here");
    } else if (cut > 0) {
        log->closed = false;
        warn_cut(w, cut, "torn tail of an unclean stop");
    }
    return RC_OK;
}

/* Returns true if no file or block follows the last frame. Only then does a FRAME_CLOSED frame
 * count as a clean shutdown. */
static bool ends_there(const struct journal__log *log)
{
    if (log->files_count == 0) return false;
    const struct journal__file *f = &log->files[log->files_count - 1];
    if (f->lsn >= log->frames_end) return false;
    uint64_t used = journal_file_offset(log->frames_end - f->lsn);
    return f->bytes <= (used + BLOCK_BYTES - 1) / BLOCK_BYTES * BLOCK_BYTES;
}

static enum rc recover_log(struct journal_set *set, struct journal__generation *g,
                           uint32_t log_index, struct tally *t, struct buf *why)
{
    struct journal__log *log = &g->log[log_index];
    struct journal__walk w;
    enum rc rc = journal__walk_open(&w, set->io, set, g, log_index);
    if (rc != RC_OK) return rc;
    t->log = (uint16_t)log_index;
    log->apply_end = log->end;
    log->synced = log->start; /* Everything before `start` is in a checkpoint. */
    rc = take_frames(set, &w, g, log, t);
    if (t->txid > set->txid) set->txid = t->txid;
    if (rc == RC_OK && w.lsn < log->end) {
        log->apply_end = w.lsn;
        log->closed = false;
        g->stopped = true;
    }
    if (rc == RC_NOTFOUND || rc == RC_CORRUPT)
        rc = check_end(set, &w, g, log, rc == RC_CORRUPT, why);
    if ((rc == RC_IO || rc == RC_INVALID) && why->len == 0) {
        char where[WHERE_BYTES];
        journal__reader_where(&w.r, w.lsn, where, sizeof where);
        buf_addf(why, "%s %s", rc == RC_IO ? "cannot read" : w.what, where);
    }
    log->frames_end = w.lsn;
    log->frames_crc = w.crc;
    log->closed = log->closed && ends_there(log);
    journal__walk_close(&w);
    return rc;
}

/* ---- Recovering one generation, and then all of them. */

static void warn_dropped(const struct journal__generation *g, uint32_t log_index, uint64_t from,
                         uint64_t to)
{
    log_warning("journal",
                "generation %" PRIu32 "{generation} log %" PRIu32 "{wal}: cut at %" PRIu64
                "{offset}, %" PRIu64
                "{bytes} bytes dropped: they depend on a transaction that other logs do not hold",
                g->number, log_index, to, from - to);
}

static enum rc find_cut(struct journal__generation *g, struct tally *t)
{
    uint64_t ends[SHARDS_MAX];
    size_t kept = 0;
    for (uint32_t l = 0; l < g->logs; l++)
        ends[l] = g->log[l].apply_end;
    for (size_t i = 0; i < t->count; i++)
        if (t->parts[i].lsn < ends[t->parts[i].log]) t->parts[kept++] = t->parts[i];
    enum rc rc = journal_cut_greatest(ends, g->logs, t->parts, kept);
    for (uint32_t l = 0; l < g->logs && rc == RC_OK; l++) {
        if (ends[l] == g->log[l].apply_end) continue;
        warn_dropped(g, l, g->log[l].apply_end, ends[l]);
        g->log[l].apply_end = ends[l];
        g->log[l].closed = false;
    }
    return rc;
}

static enum rc recover_generation(struct journal_set *set, struct journal__generation *g,
                                  struct buf *why)
{
    /* The recorded ends of a finished generation already form a cut. Its transactions need to be
     * collected only if repair or until_us may truncate it further. */
    struct tally t = {.keeps = !g->ended || set->opts.repair || set->opts.until_us != 0};
    enum rc rc = set->opts.watch == NULL ||
                         set->opts.watch(set->opts.watch_ctx, set->checked_bytes, set->files_bytes)
                     ? RC_OK
                     : RC_CLOSED;
    if (g->checkpoint && journal_trusts_checkpoint) {
        for (struct journal__log *log = g->log; log < g->log + g->logs; log++)
            log->apply_end = log->frames_end = log->synced = log->end;
        return rc;
    }
    for (uint32_t l = 0; l < g->logs && rc == RC_OK; l++)
        rc = recover_log(set, g, l, &t, why);
    if (rc == RC_OK && (!g->ended || g->repaired || g->stopped) && !planted(KEEP_HALVES))
        rc = find_cut(g, &t);
    mem_free(MEM_JOURNAL, t.parts, t.cap * sizeof *t.parts);
    return rc;
}

/* Discards the generations after a repaired one, because their effects depend on the lost data. */
static void give_up_after(struct journal_set *set, uint32_t index)
{
    struct journal__manifest *m = &set->manifest;
    while (m->count > index + 1) {
        log_warning("journal",
                    "generation %" PRIu32 "{generation} follows the damage and is discarded",
                    m->generations[m->count - 1].number);
        journal__manifest_drop(m, m->count - 1);
    }
    set->given_up = true;
}

/* Checks all file headers before any frame is read. The file sizes give the total for progress
 * reports. */
static enum rc check_all_files(struct journal_set *set, struct buf *why)
{
    const struct journal__manifest *m = &set->manifest;
    enum rc rc = RC_OK;
    for (uint32_t i = 0; i < m->count; i++)
        for (uint32_t l = 0; l < m->generations[i].logs && rc == RC_OK; l++)
            rc = check_files(set, &m->generations[i], l, why);
    return rc;
}

enum rc journal__recover(struct journal_set *set, struct buf *why)
{
    struct journal__manifest *m = &set->manifest;
    enum rc checked = check_all_files(set, why);
    if (checked != RC_OK) return checked;
    for (uint32_t i = 0; i < m->count; i++) {
        enum rc rc = recover_generation(set, &m->generations[i], why);
        if (rc != RC_OK) return rc;
        if (m->generations[i].repaired) give_up_after(set, i);
        while (m->generations[i].stopped && m->count > i + 1)
            journal__manifest_drop(m, m->count - 1);
    }
    for (uint32_t i = 0; i < m->count; i++)
        for (uint32_t l = 0; l < m->generations[i].logs; l++)
            set->total_bytes += m->generations[i].log[l].apply_end - m->generations[i].log[l].start;
    return RC_OK;
}

/* ---- Checking the keys of encryption, before a start changes any file. */

static enum rc check_key(struct journal_set *set, const struct journal__generation *g,
                         uint32_t log_index, struct buf *why)
{
    struct journal__walk w;
    char where[WHERE_BYTES];
    if (!g->encrypted || check_files(set, g, log_index, why) != RC_OK ||
        journal__walk_open(&w, set->io, set, g, log_index) != RC_OK)
        return RC_OK;
    enum rc rc = RC_OK;
    while (rc == RC_OK && w.cipher == NULL && w.lsn < g->log[log_index].end)
        rc = journal__walk_frame(&w);
    if (rc == RC_INVALID) {
        journal__reader_where(&w.r, w.lsn, where, sizeof where);
        why->len = 0;
        buf_addf(why, "%s: %s", where, w.what);
    }
    journal__walk_close(&w);
    return rc == RC_INVALID ? rc : RC_OK;
}

enum rc journal_check_keys(struct io *io, const char *dir, struct buf *why)
{
    struct journal_set *set = mem_zalloc(MEM_JOURNAL, sizeof *set);
    const struct journal__manifest *m = &set->manifest;
    set->io = io;
    journal__path(set->dir, dir, "log");
    enum rc rc = journal__manifest_read(io, set->dir, "MANIFEST", &set->manifest, why);
    if (rc == RC_OK) rc = journal__files_list(set, why);
    bool is_listed = rc == RC_OK;
    for (uint32_t i = 0; i < m->count; i++)
        for (uint32_t l = 0; l < m->generations[i].logs && rc == RC_OK; l++)
            rc = check_key(set, &m->generations[i], l, why);
    journal__manifest_free(&set->manifest);
    mem_free(MEM_JOURNAL, set, sizeof *set);
    return is_listed || rc == RC_NOTFOUND ? rc : RC_OK;
}
