/* shard/journal/follow.c: reads frames from the WAL files of a running node, and decides which
 * files must be kept for readers (see follow.h). It blocks, so it runs on background threads. */
#include "shard/journal/follow.h"

#include <errno.h>
#include <fcntl.h>

#include "shard/journal/journal_priv.h"

#define READ_BYTES (32u * BLOCK_BYTES)

/* ---- Describing the WAL's generations to a reader. */

uint32_t journal_identity(const struct journal_set *set)
{
    return journal_seed(set->manifest.cluster_id, set->manifest.node_id, 0, 0);
}

static void describe(const struct journal__generation *g, struct log_generation *out)
{
    *out = (struct log_generation){.number = g != NULL ? g->number : 0,
                                   .logs = g != NULL ? g->logs : 0};
    for (uint32_t l = 0; g != NULL && l < g->logs; l++) {
        out->log[l].start = g->log[l].start;
        out->log[l].end = g->log[l].end;
        out->log[l].chain = g->log[l].start_crc;
    }
}

void journal_origin(struct journal_set *set, struct log_generation *checkpoint,
                    struct log_generation *first)
{
    journal__lock(set);
    const struct journal__generation *g = set->manifest.generations;
    describe(g->checkpoint ? g : NULL, checkpoint);
    describe(g->checkpoint ? g + 1 : g, first);
    journal__unlock(set);
}

static const struct journal__generation *first_from(const struct journal__manifest *m,
                                                    uint32_t number)
{
    for (uint32_t i = 0; i < m->count; i++)
        if (!m->generations[i].checkpoint && m->generations[i].number >= number)
            return &m->generations[i];
    return NULL;
}

static const struct journal__generation *known_from(const struct journal_set *set, uint32_t number)
{
    if (number < set->resumed_at) number = set->resumed_at;
    const struct journal__generation *now = first_from(&set->manifest, number),
                                     *past = first_from(&set->history, number);
    return now == NULL || past == NULL || now->number <= past->number ? now : past;
}

void journal_generation_from(struct journal_set *set, uint32_t number, struct log_generation *out)
{
    journal__lock(set);
    const struct journal__generation *g = known_from(set, number);
    describe(g, out);
    out->follows_gap = g == known_from(set, 0);
    journal__unlock(set);
}

/* ---- Reading frames. */

struct log_follower {
    struct journal_set *set;
    struct io *io;
    struct journal__name file;
    uint64_t file_end;
    int fd;
    uint8_t *raw;
    /* Log bytes that end at LSN `loaded`. The first `used` of them were already returned. */
    struct buf window;
    size_t used;
    uint64_t loaded;
    void (*between_steps)(void); /* Called before each read step. May be NULL. */
    bool on_disk;
};

struct log_follower *log_follower_open(struct journal_set *set, struct io *io,
                                       const struct log_pos *from)
{
    struct log_follower *f = mem_alloc(MEM_JOURNAL, sizeof *f);
    *f = (struct log_follower){.set = set,
                               .io = io,
                               .file = {.generation = (uint32_t)from->generation, .log = from->log},
                               .fd = -1,
                               .raw = mem_alloc_aligned(MEM_JOURNAL, BLOCK_BYTES, READ_BYTES),
                               .window.tag = MEM_JOURNAL,
                               .loaded = from->lsn};
    return f;
}

void log_follower_in_steps(struct log_follower *f, void (*between_steps)(void))
{
    f->between_steps = between_steps;
    /* Allocate the full window now, because growing it later would copy most of a frame in one
     * step. */
    (void)buf_room(&f->window, FRAME_BYTES_MAX + 2 * LOG_STEP_BYTES);
}

void journal__follow_on_disk(struct log_follower *f)
{
    f->on_disk = true;
}

size_t log_follower_bytes(const struct log_follower *f)
{
    return READ_BYTES + f->window.cap;
}

void log_follower_close(struct log_follower *f)
{
    if (f->fd >= 0) (void)f->io->ops->file_close(f->io, f->fd);
    mem_free_aligned(MEM_JOURNAL, f->raw, BLOCK_BYTES, READ_BYTES);
    buf_free(&f->window);
    mem_free(MEM_JOURNAL, f, sizeof *f);
}

static void narrow_to_file(void *ctx, const char *text)
{
    struct log_follower *f = ctx;
    struct journal__name name;
    if (!journal__name_parse(text, &name) || name.generation != f->file.generation ||
        name.log != f->file.log)
        return;
    if (name.lsn <= f->loaded && name.lsn > f->file.lsn) f->file.lsn = name.lsn;
    if (name.lsn > f->loaded && name.lsn < f->file_end) f->file_end = name.lsn;
}

static bool read_head(struct log_follower *f, int fd, struct journal_file_head *out)
{
    return f->io->ops->file_pread(f->io, fd, f->raw, BLOCK_BYTES, 0) == BLOCK_BYTES &&
           journal_file_head_decode(f->raw, out) == RC_OK;
}

/* Opens the segment. One that is written with O_DIRECT is read with O_DIRECT too, because cached
 * pages could be stale. */
static int open_segment(struct log_follower *f)
{
    const struct io_ops *ops = f->io->ops;
    char path[JOURNAL_PATH_MAX];
    struct journal_file_head head;
    journal__file_path(path, f->set->dir, f->file);
    int fd = ops->file_open(f->io, path, O_RDONLY | O_DIRECT, 0);
    if (fd >= 0 && read_head(f, fd, &head) && (head.prewritten || f->on_disk)) return fd;
    if (fd >= 0) (void)ops->file_close(f->io, fd);
    fd = ops->file_open(f->io, path, O_RDONLY, 0);
    if (fd < 0 || !f->on_disk || read_head(f, fd, &head)) return fd;
    (void)ops->file_close(f->io, fd);
    return -EIO;
}

static enum rc next_file(struct log_follower *f)
{
    if (f->fd >= 0) (void)f->io->ops->file_close(f->io, f->fd);
    f->file_end = UINT64_MAX;
    int err = f->io->ops->file_list(f->io, f->set->dir, narrow_to_file, f);
    f->fd = err < 0 ? err : open_segment(f);
    int64_t size = f->fd < 0 ? f->fd : f->io->ops->file_size(f->io, f->fd);
    if (size < 0) f->file_end = 0; /* Make the next call open the file again. */
    if (size < 0 && f->on_disk) return rc_from_errno((int)size);
    if (size < 0) return size == -ENOENT ? RC_NOTFOUND : RC_IO;
    uint64_t end = f->file.lsn + journal_file_capacity((uint64_t)size);
    if (end < f->file_end) f->file_end = end;
    return f->loaded < f->file_end ? RC_OK : RC_NOTFOUND;
}

static enum rc load(struct log_follower *f, uint64_t until)
{
    enum rc rc = f->loaded < f->file_end ? RC_OK : next_file(f);
    if (rc != RC_OK) return rc;
    uint64_t wanted = (until < f->file_end ? until : f->file_end) - f->loaded,
             in_file = f->loaded - f->file.lsn;
    size_t skip = in_file % BLOCK_LOG_BYTES;
    size_t bytes = (skip + wanted + BLOCK_LOG_BYTES - 1) / BLOCK_LOG_BYTES * BLOCK_BYTES;
    size_t step = f->between_steps != NULL ? LOG_STEP_BYTES : READ_BYTES;
    if (f->between_steps != NULL) f->between_steps();
    int64_t n = journal__pread(f->io, f->fd, f->raw, bytes < step ? bytes : step,
                               journal_file_offset(in_file - skip));
    if (n <= (int64_t)skip) return RC_IO;
    if (f->used > 0) buf_consume(&f->window, f->used);
    f->used = 0;
    size_t got =
        journal__without_stamps(buf_room(&f->window, (size_t)n), f->raw, (size_t)n, skip, wanted);
    f->window.len += got;
    f->loaded += got;
    return RC_OK;
}

static enum rc need(struct log_follower *f, size_t bytes, uint64_t until)
{
    enum rc rc = RC_OK;
    while (rc == RC_OK && f->window.len - f->used < bytes)
        rc = f->loaded < until ? load(f, until) : RC_AGAIN;
    return rc;
}

enum rc log_follower_peek(struct log_follower *f, uint64_t until, struct journal_frame_head *out)
{
    enum rc rc = need(f, FRAME_HEAD_BYTES, until);
    if (rc != RC_OK) return rc;
    return journal_frame_decode(f->window.data + f->used, out) ? RC_OK : RC_CORRUPT;
}

enum rc log_follower_next(struct log_follower *f, uint64_t until, struct bytes *frame_out)
{
    struct journal_frame_head head;
    enum rc rc = log_follower_peek(f, until, &head);
    if (rc != RC_OK) return rc;
    size_t bytes = FRAME_HEAD_BYTES + (size_t)head.length;
    rc = need(f, bytes, until);
    if (rc != RC_OK) return rc;
    *frame_out = bytes_view(f->window.data + f->used, bytes);
    f->used += bytes;
    return RC_OK;
}

/* ---- Holds, which keep WAL files from being deleted while a reader needs them. */

void journal_hold(struct journal_set *set, const struct log_hold *holds, size_t count)
{
    journal__lock(set);
    buf_free(&set->holds);
    buf_init(&set->holds, MEM_JOURNAL);
    buf_add(&set->holds, holds, count * sizeof *holds);
    set->awaits_holds = false;
    journal__unlock(set);
}

bool journal_awaits_holds(const struct journal_set *set)
{
    return set->awaits_holds;
}

static bool holds(const struct log_hold *h, const struct journal__name *name, bool is_log,
                  uint64_t end)
{
    return name->generation == h->checkpoint ||
           (is_log && (name->generation > h->generation ||
                       (name->generation == h->generation && end > h->lsn[name->log])));
}

bool journal__is_held(struct journal_set *set, const struct journal__name *name, uint64_t end)
{
    journal__lock(set);
    const struct log_hold *h = (const void *)set->holds.data;
    bool held = set->awaits_holds, is_log = journal__find_log(&set->history, name) != NULL;
    for (size_t i = 0; !held && i < set->holds.len / sizeof *h; i++)
        held = holds(&h[i], name, is_log, end);
    for (size_t at = 0; !held && (h = journal__next_lease(set, &at)) != NULL;)
        held = holds(h, name, is_log, end);
    journal__unlock(set);
    return held;
}

enum rc journal_slots_read(struct journal_set *set, struct io *io, struct buf *text_out)
{
    char path[JOURNAL_PATH_MAX];
    journal__path(path, set->dir, "SLOTS");
    int fd = io->ops->file_open(io, path, O_RDONLY, 0);
    if (fd < 0) return fd == -ENOENT ? RC_NOTFOUND : RC_IO;
    int64_t n;
    while ((n = journal__pread(io, fd, buf_room(text_out, BLOCK_BYTES), BLOCK_BYTES,
                               text_out->len)) > 0)
        text_out->len += (size_t)n;
    (void)io->ops->file_close(io, fd);
    return n < 0 ? RC_IO : RC_OK;
}

enum rc journal_slots_write(struct journal_set *set, struct io *io, const struct buf *text,
                            struct buf *why)
{
    char path[JOURNAL_PATH_MAX], fresh[JOURNAL_PATH_MAX];
    journal__path(path, set->dir, "SLOTS");
    journal__path(fresh, set->dir, "SLOTS.tmp");
    enum rc rc = text->len > 0 ? journal__write_file(io, fresh, text, why) : RC_OK;
    if (rc != RC_OK) return rc;
    int err =
        text->len > 0 ? io->ops->file_rename(io, fresh, path) : io->ops->file_unlink(io, path);
    return err < 0 && err != -ENOENT ? journal__error(why, err, "cannot replace", path)
                                     : journal__sync_dir(io, set->dir, why);
}
