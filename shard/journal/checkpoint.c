/* shard/journal/checkpoint.c: writes checkpoints; checkpoint.h says which thread runs each step.
 * A checkpoint is a special generation. Its logs are written, recovered and replayed by the same
 * code as all other logs, except that the writes are asynchronous because no reply waits for
 * them.
 *
 *   generation 4   ──────────────┬───────────────▶      written throughout
 *                                │cut, all shards paused
 *   checkpoint 7                 └ keys as of the cut ┘
 *
 *   MANIFEST before: 3, then all of 4        after: 7, then 4 from the cut
 *
 * Replacing the manifest is the commit point. Files that it no longer lists are deleted
 * afterwards, or at the next startup. */
#include "shard/journal/checkpoint.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>

#include "shard/base/assert.h"
#include "shard/base/log.h"
#include "shard/base/planted.h"
#include "shard/journal/follow.h"
#include "shard/journal/writer_priv.h"

/* A sync of much more than this keeps a CPU in the kernel for a millisecond or longer. */
#define SYNC_EVERY_BYTES (2u << 20)

struct journal_checkpoint {
    struct journal_set *set;
    /* The next manifest: the checkpoint, then the open generation from the cut on. */
    struct journal__manifest kept;
    struct journal__generation *keys, *open;
};

enum rc journal_checkpoint_begin(struct journal_set *set, struct journal_checkpoint **out)
{
    const struct journal__generation *now = &set->manifest.generations[set->manifest.count - 1];
    if (set->newest >= UINT32_MAX - 2) return RC_TOOBIG;
    struct journal_checkpoint *cp = mem_try_zalloc(MEM_JOURNAL, sizeof *cp);
    if (cp == NULL) return RC_NOMEM;
    struct journal__manifest *m = &cp->kept;
    memcpy(m->cluster_id, set->manifest.cluster_id, sizeof m->cluster_id);
    memcpy(m->node_id, set->manifest.node_id, sizeof m->node_id);
    m->tags = *slot_base_rules();
    bool there = journal__manifest_add(m, ++set->newest, now->logs) != NULL &&
                 journal__manifest_add(m, now->number, now->logs) != NULL;
    if (!there) {
        journal__manifest_free(m);
        mem_free(MEM_JOURNAL, cp, sizeof *cp);
        return RC_NOMEM;
    }
    cp->set = set;
    cp->keys = &m->generations[0];
    cp->open = &m->generations[1];
    cp->keys->checkpoint = cp->keys->ended = true;
    cp->keys->epoch = cp->open->epoch = now->epoch;
    cp->keys->encrypted = cp->open->encrypted = now->encrypted;
    for (uint32_t l = 0; l < now->logs; l++) {
        uint32_t seed = journal_seed(m->cluster_id, m->node_id, cp->keys->number, (uint16_t)l);
        cp->keys->log[l].start_crc = cp->keys->log[l].frames_crc = seed;
    }
    *out = cp;
    return RC_OK;
}

struct journal *journal_checkpoint_log(struct journal_checkpoint *cp, const struct journal *j,
                                       struct io *io, struct timer_wheel *timers)
{
    assert(!j->in_group && j->generation == cp->open->number);
    const struct journal_events none = {.ctx = NULL};
    assert(j->sealed == journal__lsn(j));
    cp->open->log[j->log].start = planted(CUT_FORGOTTEN) ? 0 : j->sealed;
    cp->open->log[j->log].start_crc = j->crc;
    struct journal *k = journal__new(cp->set, cp->keys, j->log, io, timers, &none);
    const struct journal__generation *last = &cp->set->manifest.generations[0];
    if (last->checkpoint && last->logs == j->logs) k->expected_end = last->log[j->log].end;
    k->background = true;
    k->fsync = JOURNAL_NO;
    /* Not a copy of the descriptor: `j` owns it and outlives the checkpoint. */
    k->dir_fd = j->dir_fd;
    return k;
}

/* ---- Writing the checkpoint. */

void journal_beside(struct journal *j, const struct journal *k)
{
    j->beside = k;
    if (k != NULL) j->cut_lsn = journal__lsn(j);
}

uint64_t journal_checkpoint_write(struct journal *k, int64_t wall_us)
{
    assert(k->background && !k->closing);
    journal_end_iteration(k, wall_us);
    if (k->written - k->sync_goal >= SYNC_EVERY_BYTES) journal__sync(k, k->written);
    return journal__lsn(k) - k->written;
}

enum rc journal_checkpoint_fault(const struct journal *k)
{
    return k->refusing ? k->refuse_rc : RC_OK;
}

static void leave(struct journal *k, struct journal__segment **list)
{
    while (*list != NULL) {
        struct journal__segment *s = *list;
        *list = s->next;
        if (s->fd >= 0)
            journal__segment_close(k, s);
        else
            mem_free(MEM_JOURNAL, s, sizeof *s);
    }
}

/* Builds the file list of a checkpoint log, for readers in the running node. */
static enum rc note_files(struct journal__log *log, const struct journal *k)
{
    const struct journal__file *files = (const void *)k->files.data;
    uint32_t count = (uint32_t)(k->files.len / sizeof *files);
    while (count > 0 && files[count - 1].lsn >= log->end)
        count--;
    if (count == 0) return RC_OK;
    log->files = mem_try_zalloc(MEM_JOURNAL, count * sizeof *log->files);
    if (log->files == NULL) return RC_NOMEM;
    log->files_count = log->files_cap = count;
    memcpy(log->files, files, count * sizeof *files);
    return RC_OK;
}

/* Writes and syncs the remaining data, then closes all files. Returns RC_AGAIN until it is done. */
static enum rc wind_up(struct journal *k, bool give_up)
{
    bool whole = (planted(CHECKPOINT_UNSYNCED) ? k->written : k->synced) == journal__lsn(k);
    if (!whole && !give_up && !k->refusing) {
        journal__prepare(k);
        journal__flush(k);
        if (!k->syncing && !planted(CHECKPOINT_UNSYNCED)) journal__sync(k, k->written);
        return RC_AGAIN;
    }
    if (k->writing || k->syncing || k->step_busy) return RC_AGAIN;
    leave(k, &k->current);
    leave(k, &k->ready);
    leave(k, &k->making);
    leave(k, &k->retired);
    return k->leaving != NULL ? RC_AGAIN : RC_OK;
}

enum rc journal_switch_off(struct journal *j)
{
    if (!j->closing) {
        j->events = (struct journal_events){.ctx = NULL};
        journal__append_closed(j);
        journal__seal(j, j->hlc_us);
    }
    j->closing = true;
    if (wind_up(j, false) == RC_AGAIN) return RC_AGAIN;
    (void)j->io->ops->file_close(j->io, j->dir_fd);
    journal__abandon(j);
    return RC_OK;
}

enum rc journal_set_drop(struct journal_set *set, struct io *io, struct buf *why)
{
    struct journal__manifest empty = {.tags = *slot_base_rules()};
    bool swapped;
    memcpy(empty.cluster_id, set->manifest.cluster_id, sizeof empty.cluster_id);
    memcpy(empty.node_id, set->manifest.node_id, sizeof empty.node_id);
    struct journal__generation *g = journal__manifest_add(&empty, ++set->newest, 1);
    if (g == NULL) return RC_NOMEM;
    g->log[0].start_crc = journal_seed(empty.cluster_id, empty.node_id, g->number, 0);
    enum rc rc = journal__manifest_write(io, set->dir, "MANIFEST", &empty, &swapped, why);
    if (rc == RC_OK) {
        journal__manifest_free(&set->manifest);
        set->manifest = empty;
        set->opts.keep_s = 0;
        journal_hold(set, NULL, 0);
        (void)journal__files_remove(set, io, 0);
        return journal__history_store(set, io, why);
    }
    journal__manifest_free(&empty);
    return rc;
}

enum rc journal_checkpoint_close(struct journal_checkpoint *cp, struct journal *k, bool give_up)
{
    assert(k->background && k->generation == cp->keys->number);
    if (!k->closing) (void)journal_checkpoint_write(k, k->hlc_us);
    k->closing = true;
    if (wind_up(k, give_up) == RC_AGAIN) return RC_AGAIN;
    struct journal__log *log = &cp->keys->log[k->log];
    /* An abandoned checkpoint lacks keys even if its log is well-formed, so it must fail. */
    enum rc rc = k->refusing ? k->refuse_rc : give_up ? RC_CLOSED : RC_OK;
    log->end = log->apply_end = log->frames_end = log->synced = journal__lsn(k);
    log->frames_crc = k->crc;
    if (rc == RC_OK) rc = note_files(log, k);
    journal__abandon(k);
    return rc;
}

/* ---- Committing, on a thread that may block. */

static void path_of(const struct journal_checkpoint *cp, char out[static JOURNAL_PATH_MAX],
                    uint32_t generation, uint32_t log, uint64_t lsn)
{
    journal__file_path(out, cp->set->dir,
                       (struct journal__name){.generation = generation, .log = log, .lsn = lsn});
}

/* Truncates the last file of log `l` after its last frame, to free preallocated space. */
static enum rc cut_last(struct journal_checkpoint *cp, struct io *io, uint32_t l, struct buf *why)
{
    struct journal__log *log = &cp->keys->log[l];
    if (log->files_count == 0) return RC_OK;
    struct journal__file *f = &log->files[log->files_count - 1];
    char path[JOURNAL_PATH_MAX];
    path_of(cp, path, cp->keys->number, l, f->lsn);
    uint64_t used = journal_file_offset(log->end - f->lsn);
    uint64_t want = (used + BLOCK_BYTES - 1) / BLOCK_BYTES * BLOCK_BYTES;
    int fd = io->ops->file_open(io, path, O_WRONLY, 0);
    if (fd < 0) return journal__error(why, fd, "cannot open", path);
    int err = want < f->bytes ? io->ops->file_truncate(io, fd, want) : 0;
    if (err == 0 && !planted(CHECKPOINT_UNSYNCED)) err = io->ops->file_sync(io, fd);
    (void)io->ops->file_close(io, fd);
    if (err < 0) return journal__error(why, err, "cannot cut", path);
    if (want < f->bytes) f->bytes = want;
    return RC_OK;
}

/* Allocates in advance the manifest space that take_over() needs, because take_over() must not
 * fail. */
static enum rc make_room(struct journal_set *set)
{
    journal__lock(set);
    bool there = journal__manifest_room(&set->manifest, 1);
    journal__unlock(set);
    return there ? RC_OK : RC_NOMEM;
}

/* Updates the in-memory manifest to match the one just written to disk. */
static void take_over(struct journal_checkpoint *cp)
{
    struct journal_set *set = cp->set;
    struct journal__manifest *m = &set->manifest;
    journal__lock(set);
    assert(m->generations[m->count - 1].number == cp->open->number);
    struct journal__generation open = m->generations[m->count - 1];
    for (uint32_t l = 0; l < open.logs; l++) {
        open.log[l].start = cp->open->log[l].start;
        open.log[l].start_crc = cp->open->log[l].start_crc;
    }
    while (m->count > 1)
        journal__manifest_drop(m, 0);
    m->generations[0] = *cp->keys;
    m->generations[1] = open;
    m->count = 2;
    m->tags = cp->kept.tags;
    *cp->keys = (struct journal__generation){.number = 0};
    journal__unlock(set);
}

static void free_all(struct journal_checkpoint *cp)
{
    journal__manifest_free(&cp->kept);
    mem_free(MEM_JOURNAL, cp, sizeof *cp);
}

void journal_checkpoint_drop(struct journal_checkpoint *cp, struct io *io)
{
    journal__files_remove(cp->set, io, cp->keys->number);
    free_all(cp);
}

enum rc journal_checkpoint_commit(struct journal_checkpoint *cp, struct io *io,
                                  struct journal_checkpoint_stats *out, struct buf *why)
{
    struct journal_set *set = cp->set;
    bool swapped = false;
    enum rc rc = make_room(set);
    *out = (struct journal_checkpoint_stats){.bytes = 0};
    for (uint32_t l = 0; l < cp->keys->logs && rc == RC_OK; l++) {
        rc = cut_last(cp, io, l, why);
        out->bytes += cp->keys->log[l].end;
    }
    if (rc == RC_OK) {
        journal__history_note(set);
        rc = journal__history_store(set, io, why);
    }
    if (rc == RC_OK)
        rc = journal__manifest_write(io, set->dir, "MANIFEST", &cp->kept, &swapped, why);
    if (rc != RC_OK && !swapped) {
        journal_checkpoint_drop(cp, io);
        return rc;
    }
    /* If only the directory sync failed, either manifest may survive a power loss, so the files
     * of both are kept. */
    if (rc == RC_OK) {
        take_over(cp);
        out->files_removed = journal__files_remove(set, io, 0);
        journal__reserve_take(io, set->dir);
    }
    free_all(cp);
    return rc;
}

struct tag_rules journal_tag_rules(struct journal_set *set)
{
    journal__lock(set);
    struct tag_rules tags = set->manifest.tags;
    journal__unlock(set);
    return tags;
}

bool journal_has_checkpoint(const struct journal_set *set)
{
    return set->manifest.count > 0 && set->manifest.generations[0].checkpoint;
}

uint64_t journal_checkpoint_bytes(const struct journal_set *set)
{
    const struct journal__manifest *m = &set->manifest;
    uint64_t bytes = 0;
    if (!journal_has_checkpoint(set)) return 0;
    for (uint32_t l = 0; l < m->generations[0].logs; l++)
        bytes += m->generations[0].log[l].end;
    return bytes;
}
