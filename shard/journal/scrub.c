/* shard/journal/scrub.c: reads the WAL of a running node again (see scrub.h), and keeps the file
 * ENDS, by which recovery knows that the open generation has lost files or parts of them. */
#include "shard/journal/scrub.h"

#include <fcntl.h>

#include "shard/base/crc.h"
#include "shard/base/file_mode.h"
#include "shard/journal/journal_priv.h"
#include "shard/journal/ship.h"

/* ---- ENDS has one record for each log. It is never synced: an older record is still true, and a
 * torn one is ignored. */

struct end_record {
    uint64_t lsn;
    uint32_t begins_file, crc;
};

static uint32_t record_crc(const struct journal_set *set, uint32_t generation, uint32_t log,
                           const struct end_record *r)
{
    const struct journal__manifest *m = &set->manifest;
    return crc32c(journal_seed(m->cluster_id, m->node_id, generation, (uint16_t)log), r,
                  offsetof(struct end_record, crc));
}

void journal__note_end(const struct journal_set *set, struct io *io, struct journal__name end,
                       bool begins_file)
{
    char path[JOURNAL_PATH_MAX];
    struct end_record r = {.lsn = end.lsn, .begins_file = begins_file};
    r.crc = record_crc(set, end.generation, end.log, &r);
    journal__path(path, set->dir, "ENDS");
    int fd = io->ops->file_open(io, path, O_WRONLY | O_CREAT, FILE_MODE);
    if (fd < 0) return;
    (void)io->ops->file_pwrite(io, fd, &r, sizeof r, end.log * sizeof r);
    (void)io->ops->file_close(io, fd);
}

bool journal__ends_early(const struct journal_set *set, const struct journal__walk *w)
{
    char path[JOURNAL_PATH_MAX];
    struct end_record r;
    journal__path(path, set->dir, "ENDS");
    int fd = set->io->ops->file_open(set->io, path, O_RDONLY, 0);
    if (fd < 0) return false;
    bool known = journal__pread(set->io, fd, &r, sizeof r, w->log * sizeof r) == sizeof r &&
                 r.crc == record_crc(set, w->generation, w->log, &r);
    (void)set->io->ops->file_close(set->io, fd);
    if (known && r.begins_file && r.lsn == w->lsn) return !journal__has_file_at(w->r.log, r.lsn);
    return known && w->lsn < r.lsn;
}

/* ---- Reading the files again. */

/* Any failure to read is damage, except a lack of descriptors or memory. */
static enum rc verdict_on(enum rc rc)
{
    return rc == RC_OK || rc == RC_FULL || rc == RC_NOMEM ? rc : RC_CORRUPT;
}

static enum rc scrub_range(struct journal_set *set, struct io *io, const struct log_range *range,
                           const struct journal_scrub *scrub, struct buf *why)
{
    const struct log_pos from = {
        .generation = range->generation, .lsn = range->from, .log = range->log};
    struct log_follower *f = log_follower_open(set, io, &from);
    struct log_frames seen = {.end = range->from, .chain = range->chain};
    struct bytes frame;
    enum rc rc = RC_OK;
    journal__follow_on_disk(f);
    while (rc == RC_OK && seen.end < range->to) {
        /* A recorded end may be inside a frame, and then that whole frame is needed. */
        rc = verdict_on(log_follower_next(f, range->is_open ? range->to : UINT64_MAX, &frame));
        if (rc == RC_OK && !journal_check_frames(frame, &seen)) rc = RC_CORRUPT;
        if (rc == RC_OK && !scrub->pace(frame.len)) rc = RC_CLOSED;
    }
    if (rc == RC_CORRUPT)
        buf_addf(why, "a file %s/log-%08u-%02u-… is damaged or missing at position %llu", set->dir,
                 range->generation, range->log, (unsigned long long)seen.end);
    log_follower_close(f);
    return rc;
}

static uint32_t first_generation(struct journal_set *set)
{
    journal__lock(set);
    uint32_t number = set->manifest.generations[0].number;
    journal__unlock(set);
    return number;
}

enum rc journal_scrub(struct journal_set *set, struct io *io, const struct journal_scrub *scrub,
                      struct buf *why)
{
    struct buf manifest = {.tag = MEM_JOURNAL}, history = {.tag = MEM_JOURNAL},
               ranges = {.tag = MEM_JOURNAL};
    struct journal__manifest on_disk = {.count = 0};
    struct log_facts facts;
    uint32_t first = first_generation(set);
    enum rc rc = journal__manifest_read(io, set->dir, "MANIFEST", &on_disk, why);
    journal__manifest_free(&on_disk);
    if (rc != RC_OK) {
        why->len = 0;
        buf_addf(why, "%s/MANIFEST is damaged or missing", set->dir);
        return verdict_on(rc);
    }
    journal_outline(set, &manifest, &history);
    if (!journal_ranges(buf_bytes(&manifest), &ranges, &facts)) rc = RC_NOMEM;
    for (size_t at = 0; rc == RC_OK && at < ranges.len; at += sizeof(struct log_range)) {
        struct log_range *r = (void *)(ranges.data + at);
        if (r->is_open && r->generation != scrub->generation) continue;
        if (r->is_open) r->to = scrub->written[r->log];
        rc = scrub_range(set, io, r, scrub, why);
        if (r->is_open && scrub->synced[r->log] > r->from)
            journal__note_end(set, io,
                              (struct journal__name){r->generation, r->log, scrub->synced[r->log]},
                              false);
    }
    buf_free(&manifest);
    buf_free(&history);
    buf_free(&ranges);
    /* A checkpoint may have replaced the files meanwhile. */
    return rc == RC_CORRUPT && first != first_generation(set) ? RC_OK : rc;
}
