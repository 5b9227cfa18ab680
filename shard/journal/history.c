/* shard/journal/history.c: retains the WAL from before a checkpoint, for point-in-time recovery.
 * A file is kept while its last modification is within the journal_set_keep() time. MANIFEST no
 * longer lists these generations, so <dir>/log/HISTORY, a manifest without a checkpoint, records
 * where each one ended. This code blocks; it runs at startup and on the thread that commits
 * checkpoints. */
#include <sys/stat.h>

#include "shard/base/assert.h"
#include "shard/base/log.h"
#include "shard/base/steady.h"
#include "shard/journal/checkpoint.h"
#include "shard/journal/follow.h"
#include "shard/journal/journal_priv.h"

static struct journal__generation *last_of(struct journal__manifest *m)
{
    return m->count == 0 ? NULL : &m->generations[m->count - 1];
}

static void copy_ends(struct journal__generation *to, const struct journal__generation *from)
{
    to->ended = from->ended;
    for (uint32_t l = 0; l < to->logs; l++)
        to->log[l].end = from->log[l].end;
}

enum rc journal__manifest_extend(struct journal__manifest *past, const struct journal__manifest *m)
{
    struct journal__generation *last = last_of(past);
    uint32_t known = last == NULL ? 0 : last->number;
    bool follows = last == NULL || last->ended;
    for (uint32_t i = 0; i < m->count; i++) {
        const struct journal__generation *g = &m->generations[i];
        if (g->checkpoint || g->number < known) continue;
        if (g->number == known) {
            if (g->logs != last->logs) return RC_INVALID;
            copy_ends(last, g);
            follows = true;
            continue;
        }
        if (!follows) return RC_INVALID;
        struct journal__generation *added = journal__manifest_add(past, g->number, g->logs);
        if (added == NULL) return RC_NOMEM;
        added->epoch = g->epoch;
        added->encrypted = g->encrypted;
        for (uint32_t l = 0; l < g->logs; l++) {
            added->log[l].start = g->log[l].start;
            added->log[l].start_crc = g->log[l].start_crc;
        }
        copy_ends(added, g);
    }
    return follows ? RC_OK : RC_INVALID;
}

void journal__history_load(struct journal_set *set)
{
    struct buf why;
    buf_init(&why, MEM_JOURNAL);
    enum rc rc = journal__manifest_read(set->io, set->dir, "HISTORY", &set->history, &why);
    if (rc != RC_OK) journal__manifest_free(&set->history);
    if (rc != RC_OK && rc != RC_NOTFOUND)
        log_warning(
            "journal",
            "the retained WAL is ignored, so point-in-time recovery cannot use it: %.*s{reason}",
            (int)why.len, (const char *)why.data);
    why.len = 0;
    set->awaits_holds = journal_slots_read(set, set->io, &why) == RC_OK;
    buf_free(&why);
}

static bool is_wanted(const struct journal_set *set)
{
    return set->opts.keep_s > 0 || set->awaits_holds || set->holds.len > 0 ||
           journal__next_lease(set, &(size_t){0}) != NULL;
}

static void extend(struct journal_set *set)
{
    struct journal__manifest *h = &set->history;
    memcpy(h->cluster_id, set->manifest.cluster_id, sizeof h->cluster_id);
    memcpy(h->node_id, set->manifest.node_id, sizeof h->node_id);
    if (journal__manifest_extend(h, &set->manifest) == RC_OK) return;
    /* The history has a gap because retention was off for a while, so start a new history. */
    journal__manifest_free(h);
    if (journal__manifest_extend(h, &set->manifest) != RC_OK) journal__manifest_free(h);
}

void journal__history_note(struct journal_set *set)
{
    journal__lock(set);
    if (is_wanted(set)) extend(set);
    /* Drop the generations from before the WAL was last off. After a restart, only the start of
     * HISTORY shows where that gap was. */
    while (set->history.count > 0 && set->history.generations[0].number < set->resumed_at)
        journal__manifest_drop(&set->history, 0);
    journal__unlock(set);
}

/* Drops the oldest generations from the history if they have no files left and no reader needs
 * them. */
static void drop_gone(struct journal_set *set, struct io *io)
{
    struct journal__manifest *h = &set->history;
    while (h->count > 1) {
        struct journal__name first = {.generation = h->generations[0].number};
        if (journal__is_held(set, &first, UINT64_MAX) ||
            journal__has_files(set, io, first.generation))
            return;
        journal__lock(set);
        journal__manifest_drop(h, 0);
        journal__unlock(set);
    }
}

enum rc journal__history_store(struct journal_set *set, struct io *io, struct buf *why)
{
    bool swapped;
    if (set->history.count == 0) return RC_OK;
    journal__lock(set);
    if (!is_wanted(set)) journal__manifest_free(&set->history);
    journal__unlock(set);
    if (set->history.count == 0) {
        char path[JOURNAL_PATH_MAX];
        journal__path(path, set->dir, "HISTORY");
        (void)io->ops->file_unlink(io, path);
        return RC_OK;
    }
    drop_gone(set, io);
    return journal__manifest_write(io, set->dir, "HISTORY", &set->history, &swapped, why);
}

bool journal__is_kept(struct journal_set *set, const struct journal__name *name)
{
    char path[JOURNAL_PATH_MAX];
    struct stat st;
    if (set->opts.keep_s == 0 || journal__find_log(&set->history, name) == NULL) return false;
    journal__file_path(path, set->dir, *name);
    int64_t now_s =
        steady_cautious(clock_wall_us(set->opts.clock), (int64_t)set->opts.keep_s * 1000000) /
        1000000;
    return stat(path, &st) == 0 && now_s - st.st_mtime < set->opts.keep_s;
}

void journal_set_keep(struct journal_set *set, uint32_t seconds)
{
    set->opts.keep_s = seconds;
}

void journal_set_prune(struct journal_set *set, struct io *io)
{
    struct buf why;
    buf_init(&why, MEM_JOURNAL);
    if (set->history.count > 0 && journal__files_remove(set, io, 0) > 0 &&
        journal__history_store(set, io, &why) != RC_OK)
        log_warning("journal", "%.*s", (int)why.len, (const char *)why.data);
    buf_free(&why);
}
