/* shard/journal/copy.c: copies a WAL without the help of the node that writes it (see copy.h). It
 * blocks, and runs outside the serving shards.
 *
 * At any moment the source files look as they would after a kill of the node, and recovery can read
 * that. Copying adds two rules. Frames later than `until_us` are ignored, so that all logs end at
 * the same moment. And a file that is being written may look damaged, so it is copied again before
 * damage is reported.
 *
 * A copy stores the source's manifest under the name SOURCE, which records the copy's position in
 * the history of that WAL. */
#include "shard/journal/copy.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "shard/base/assert.h"
#include "shard/base/file_mode.h"
#include "shard/journal/journal_priv.h"

#define PIECE_BYTES (1u << 20)
#define BLANK_BYTES (64u << 10)
/* The number of attempts, since a checkpoint commit or a concurrent write can disturb the copy. */
#define TRIES_MAX 8u

struct file {
    struct journal__name name;
    int fd;
    uint64_t bytes;
    bool from_base, is_last; /* `is_last`: the last known file of its log. */
};
struct copying {
    const struct journal_copy *c;
    struct io *io;
    struct journal__manifest m;
    char source[JOURNAL_PATH_MAX], target[JOURNAL_PATH_MAX], base[JOURNAL_PATH_MAX],
        previous[JOURNAL_PATH_MAX];
    struct buf files; /* Array of struct file. */
    uint8_t *piece;
    struct journal_copied out;
    uint64_t total;
    struct buf *why;
};

static struct file *file_at(const struct copying *k, size_t i)
{
    return (struct file *)(void *)k->files.data + i;
}

static size_t files_count(const struct copying *k)
{
    return k->files.len / sizeof(struct file);
}

static void close_files(struct copying *k)
{
    for (size_t i = 0; i < files_count(k); i++)
        if (file_at(k, i)->fd >= 0) (void)k->io->ops->file_close(k->io, file_at(k, i)->fd);
    k->files.len = 0;
}

/* ---- Choosing the files. */

struct listing {
    struct copying *k;
    bool of_base;
};

static void add_file(void *ctx, const char *text)
{
    const struct listing *l = ctx;
    struct file f = {.fd = -1, .from_base = l->of_base};
    if (!journal__name_parse(text, &f.name)) return;
    const struct journal__log *log = journal__find_log(&l->k->m, &f.name);
    if (log == NULL || (log->end != JOURNAL_LSN_OPEN && f.name.lsn >= log->end)) return;
    buf_add(&l->k->files, &f, sizeof f);
}

/* Sorts files by generation, log and LSN. At equal positions the source's file comes before that of
 * the base (the earlier copy). */
static int by_place(const void *a, const void *b)
{
    const struct file *x = a, *y = b;
    if (x->name.generation != y->name.generation)
        return x->name.generation < y->name.generation ? -1 : 1;
    if (x->name.log != y->name.log) return x->name.log < y->name.log ? -1 : 1;
    if (x->name.lsn != y->name.lsn) return x->name.lsn < y->name.lsn ? -1 : 1;
    return (int)x->from_base - (int)y->from_base;
}

static bool same_log(const struct file *a, const struct file *b)
{
    return a->name.generation == b->name.generation && a->name.log == b->name.log;
}

/* Drops the files of the base (the earlier copy) from the point where the source's segments begin.
 * A backup splits a log at its own segment boundaries, so the two sets cannot be mixed. */
static void prefer_source(struct copying *k)
{
    size_t kept = 0;
    for (size_t i = 0; i < files_count(k); i++) {
        const struct file *f = file_at(k, i), *before = kept > 0 ? file_at(k, kept - 1) : NULL;
        if (!f->from_base || before == NULL || before->from_base || !same_log(before, f))
            *file_at(k, kept++) = *f;
    }
    k->files.len = kept * sizeof(struct file);
}

/* Sorts the files and drops the redundant ones, including those entirely before the start of
 * their log. */
static void choose_files(struct copying *k)
{
    if (files_count(k) > 1) qsort(k->files.data, files_count(k), sizeof(struct file), by_place);
    prefer_source(k);
    size_t count = files_count(k), kept = 0;
    for (size_t i = 0; i < count; i++) {
        struct file f = *file_at(k, i);
        size_t next = i + 1;
        f.is_last = next == count || !same_log(file_at(k, next), &f);
        uint64_t end = f.is_last ? UINT64_MAX : file_at(k, next)->name.lsn;
        if (end > journal__find_log(&k->m, &f.name)->start) *file_at(k, kept++) = f;
    }
    k->files.len = kept * sizeof(struct file);
}

/* Opens a file. A last segment that is written with O_DIRECT is read with O_DIRECT too. */
static int open_one(struct copying *k, const char *path, struct file *f)
{
    struct journal_file_head h;
    struct io *io = k->io;
    f->fd = io->ops->file_open(io, path, O_RDONLY, 0);
    if (f->fd < 0) return f->fd;
    int64_t n = io->ops->file_size(io, f->fd);
    f->bytes = n < 0 ? 0 : (uint64_t)n;
    if (n >= 0) n = journal__pread(io, f->fd, k->piece, BLOCK_BYTES, 0);
    if (n < 0) return (int)n;
    if (n < (int64_t)BLOCK_BYTES || journal_file_head_decode(k->piece, &h) != RC_OK) return 0;
    if (!h.prewritten || !f->is_last) return 0;
    int direct = io->ops->file_open(io, path, O_RDONLY | O_DIRECT, 0);
    if (direct < 0) return 0;
    (void)io->ops->file_close(io, f->fd);
    f->fd = direct;
    return 0;
}

static enum rc open_files(struct copying *k)
{
    char path[JOURNAL_PATH_MAX];
    k->total = 0;
    for (size_t i = 0; i < files_count(k); i++) {
        struct file *f = file_at(k, i);
        journal__file_path(path, f->from_base ? k->base : k->source, f->name);
        int err = open_one(k, path, f);
        if (err == -ENOENT) return RC_AGAIN; /* A checkpoint deleted the file. */
        if (err < 0) return journal__error(k->why, err, "cannot read", path);
        k->total += f->bytes;
    }
    return RC_OK;
}

/* ---- Checking that the files form one history. */

static enum rc read_manifests(struct copying *k)
{
    enum rc rc = journal__manifest_read(k->io, k->source, "MANIFEST", &k->m, k->why);
    if (rc == RC_NOTFOUND) buf_addf(k->why, "there is no WAL in %s", k->c->source);
    if (rc != RC_OK || k->c->base == NULL) return rc;
    /* Extend the manifest of the base (the earlier copy) with the source's HISTORY file. */
    struct journal__manifest base = {0}, *past = mem_zalloc(MEM_JOURNAL, sizeof *past);
    rc = journal__manifest_read(k->io, k->source, "HISTORY", past, k->why);
    if (rc == RC_NOTFOUND) rc = RC_OK;
    if (rc == RC_OK) rc = journal__manifest_extend(past, &k->m);
    if (rc == RC_OK) rc = journal__manifest_read(k->io, k->base, "SOURCE", &base, k->why);
    if (rc == RC_NOTFOUND) buf_addf(k->why, "%s is not a backup", k->c->base);
    bool other = rc == RC_OK && memcmp(base.node_id, k->m.node_id, sizeof base.node_id) != 0;
    if (other) buf_addf(k->why, "%s is a backup of another node", k->c->base);
    if (rc == RC_OK && !tag_rules_equal(&base.tags, &k->m.tags)) rc = RC_INVALID;
    if (rc == RC_OK) rc = other ? RC_INVALID : journal__manifest_extend(&base, past);
    if (rc == RC_INVALID && !other)
        buf_addf(k->why, "%s has not kept its WAL since that backup: use a later backup",
                 k->c->source);
    journal__manifest_free(past);
    mem_free(MEM_JOURNAL, past, sizeof *past);
    journal__manifest_free(&k->m);
    k->m = base;
    return rc;
}

/* Verifies that each file begins no later than the previous one ends. */
static enum rc check_gaps(struct copying *k)
{
    for (size_t i = 0; i < files_count(k); i++) {
        const struct file *f = file_at(k, i), *before = i == 0 ? NULL : file_at(k, i - 1);
        const struct journal__log *log = journal__find_log(&k->m, &f->name);
        bool follows = before != NULL && same_log(before, f);
        uint64_t reached =
            follows ? before->name.lsn + journal_file_capacity(before->bytes) : log->start;
        if (f->name.lsn <= reached) continue;
        buf_addf(k->why, "%s has not kept all of its WAL since that backup: use a later backup",
                 k->c->source);
        return RC_INVALID;
    }
    return RC_OK;
}

/* Returns the time of the checkpoint that the WAL begins with, or 0 without one. That is the
 * creation time of its first files. A checkpoint without keys has no files, so the manifest's
 * modification time is used, which may be later but is never earlier. */
static int64_t moment_of(struct copying *k)
{
    const struct journal__generation *first = &k->m.generations[0];
    struct journal_file_head h;
    struct stat st;
    char path[JOURNAL_PATH_MAX];
    int64_t us = 0;
    if (!first->checkpoint) return 0;
    for (size_t i = 0; i < files_count(k); i++) {
        const struct file *f = file_at(k, i);
        if (f->name.generation != first->number || f->name.lsn != 0) continue;
        if (journal__pread(k->io, f->fd, k->piece, BLOCK_BYTES, 0) < (int64_t)BLOCK_BYTES) continue;
        if (journal_file_head_decode(k->piece, &h) == RC_OK && h.created_us > us) us = h.created_us;
    }
    journal__path(path, k->c->base != NULL ? k->base : k->source, "MANIFEST");
    if (us == 0 && stat(path, &st) == 0) us = (int64_t)st.st_mtime * 1000000;
    return us;
}

static enum rc check_until(struct copying *k)
{
    char text[32];
    struct tm tm;
    k->out.from_us = moment_of(k);
    if (k->out.from_us <= k->c->until_us) return RC_OK;
    time_t s = k->out.from_us / 1000000 + 1;
    (void)strftime(text, sizeof text, "%Y-%m-%dT%H:%M:%SZ", gmtime_r(&s, &tm));
    buf_addf(k->why, "the WAL reaches back to %s only: an earlier backup is needed", text);
    return RC_INVALID;
}

static bool unchanged(struct copying *k)
{
    struct journal__manifest now = {0};
    struct buf a, b, why;
    /* When an earlier copy is rolled forward, check_gaps() detects missing files instead. */
    if (k->c->base != NULL) return true;
    buf_init(&a, MEM_JOURNAL);
    buf_init(&b, MEM_JOURNAL);
    buf_init(&why, MEM_JOURNAL);
    bool same = journal__manifest_read(k->io, k->source, "MANIFEST", &now, &why) == RC_OK;
    if (same) {
        journal__manifest_format(&k->m, &a);
        journal__manifest_format(&now, &b);
        same = bytes_equal(buf_bytes(&a), buf_bytes(&b));
    }
    journal__manifest_free(&now);
    buf_free(&a);
    buf_free(&b);
    buf_free(&why);
    return same;
}

/* Selects and opens the files to copy. Returns RC_AGAIN if a checkpoint was committed meanwhile. */
static enum rc plan(struct copying *k)
{
    struct listing of_source = {.k = k}, of_base = {.k = k, .of_base = true};
    journal__manifest_free(&k->m);
    close_files(k);
    enum rc rc = read_manifests(k);
    if (rc != RC_OK) return rc;
    int err = k->io->ops->file_list(k->io, k->source, add_file, &of_source);
    if (err == 0 && k->c->base != NULL)
        err = k->io->ops->file_list(k->io, k->base, add_file, &of_base);
    if (err < 0) return journal__error(k->why, err, "cannot list", k->source);
    choose_files(k);
    rc = open_files(k);
    if (rc == RC_OK && !unchanged(k)) rc = RC_AGAIN;
    if (rc == RC_OK && k->c->base != NULL) rc = check_gaps(k);
    return rc == RC_OK ? check_until(k) : rc;
}

/* ---- Copying the bytes. */

static bool is_blank(const uint8_t *p, size_t n)
{
    return p[0] == 0 && memcmp(p, p + 1, n - 1) == 0;
}

/* Writes the buffer but skips runs of zeros, so that preallocated space stays sparse. */
static int64_t write_piece(struct copying *k, int fd, uint64_t at, size_t n)
{
    for (size_t from = 0; from < n; from += BLANK_BYTES) {
        size_t part = n - from < BLANK_BYTES ? n - from : BLANK_BYTES;
        if (is_blank(k->piece + from, part)) continue;
        for (size_t done = 0; done < part;) {
            int64_t wrote = k->io->ops->file_pwrite(k->io, fd, k->piece + from + done, part - done,
                                                    at + from + done);
            if (wrote <= 0) return wrote < 0 ? wrote : -ENOSPC;
            done += (size_t)wrote;
        }
    }
    return 0;
}

static int64_t copy_bytes(struct copying *k, const struct file *f, int to)
{
    int64_t n = 1, err = 0;
    for (uint64_t at = 0; at < f->bytes && err == 0; at += (uint64_t)n) {
        n = journal__pread(k->io, f->fd, k->piece, PIECE_BYTES, at);
        if (n <= 0) return n;
        err = write_piece(k, to, at, (size_t)n);
        k->out.bytes += (uint64_t)n;
        if (k->c->watch != NULL) k->c->watch(k->c->watch_ctx, k->out.bytes, k->total);
    }
    return err;
}

static enum rc copy_file(struct copying *k, const struct file *f)
{
    char path[JOURNAL_PATH_MAX];
    struct io *io = k->io;
    journal__file_path(path, k->target, f->name);
    int to = io->ops->file_open(io, path, O_WRONLY | O_CREAT | O_TRUNC, FILE_MODE);
    if (to < 0) return journal__error(k->why, to, "cannot create", path);
    int64_t err = copy_bytes(k, f, to);
    if (err == 0) err = io->ops->file_truncate(io, to, f->bytes);
    if (err == 0) err = io->ops->file_sync(io, to);
    (void)io->ops->file_close(io, to);
    return err < 0 ? journal__error(k->why, err, "cannot copy", path) : RC_OK;
}

/* Returns true if the file could no longer change when the previous copy was made: it belongs to
 * a checkpoint, or that copy also has the file after it. */
static bool is_final(const struct copying *k, const struct file *f, size_t i)
{
    const struct journal__generation *first = &k->m.generations[0];
    if (first->checkpoint && f->name.generation == first->number) return true;
    char path[JOURNAL_PATH_MAX];
    if (f->is_last) return false;
    journal__file_path(path, k->previous, file_at(k, i + 1)->name);
    return access(path, F_OK) == 0;
}

/* Compares the size and the header block of two files. Nodes restored from the same backup use
 * the same file names, but their headers differ, at least in the creation time. */
static bool is_same(struct copying *k, const struct file *f, const char *path)
{
    uint8_t *head = k->piece, *other = k->piece + BLOCK_BYTES;
    int fd = k->io->ops->file_open(k->io, path, O_RDONLY, 0);
    if (fd < 0) return false;
    bool same = k->io->ops->file_size(k->io, fd) == (int64_t)f->bytes &&
                journal__pread(k->io, fd, head, BLOCK_BYTES, 0) == (int64_t)BLOCK_BYTES &&
                journal__pread(k->io, f->fd, other, BLOCK_BYTES, 0) == (int64_t)BLOCK_BYTES &&
                memcmp(head, other, BLOCK_BYTES) == 0;
    (void)k->io->ops->file_close(k->io, fd);
    return same;
}

/* Returns true if neither the source nor a recovery of the copy will change the file again.
 * Recovery truncates a log at a torn frame, which may begin in the file before the last one with
 * data. */
static bool is_finished(struct copying *k, const struct file *f, size_t i)
{
    if (journal__find_log(&k->m, &f->name)->end != JOURNAL_LSN_OPEN) return true;
    const struct file *later = i + 2 < files_count(k) ? file_at(k, i + 2) : NULL;
    return later != NULL && same_log(f, later) &&
           journal__pread(k->io, later->fd, k->piece, BLOCK_BYTES, BLOCK_BYTES) ==
               (int64_t)BLOCK_BYTES &&
           !is_blank(k->piece, BLOCK_BYTES);
}

static bool share(struct copying *k, const struct file *f, size_t i)
{
    char from[JOURNAL_PATH_MAX], to[JOURNAL_PATH_MAX];
    if (k->c->links ? !is_finished(k, f, i) : k->c->previous == NULL || !is_final(k, f, i))
        return false;
    journal__file_path(from, k->c->links ? k->source : k->previous, f->name);
    journal__file_path(to, k->target, f->name);
    if (!is_same(k, f, from) || link(from, to) != 0) return false;
    k->out.shared_bytes += f->bytes;
    k->out.bytes += f->bytes;
    return true;
}

static enum rc copy_files(struct copying *k, bool again)
{
    enum rc rc = RC_OK;
    for (size_t i = 0; i < files_count(k) && rc == RC_OK; i++) {
        const struct file *f = file_at(k, i);
        if (again ? f->is_last : !share(k, f, i)) rc = copy_file(k, f);
    }
    return rc;
}

/* ---- Turning the copy into a data directory. */

static void note_entry(void *ctx, const char *name)
{
    if (strcmp(name, "lost+found") != 0) *(bool *)ctx = true;
}

static enum rc make_target(struct copying *k)
{
    bool used = false;
    struct io *io = k->io;
    int err = io->ops->file_mkdir(io, k->c->target);
    if (err == 0) err = io->ops->file_list(io, k->c->target, note_entry, &used);
    if (err == 0 && used) {
        buf_addf(k->why, "%s is not empty", k->c->target);
        return RC_INVALID;
    }
    if (err == 0) err = io->ops->file_mkdir(io, k->target);
    return err < 0 ? journal__error(k->why, err, "cannot create", k->c->target) : RC_OK;
}

static enum rc write_manifests(struct copying *k)
{
    bool swapped;
    char mark[JOURNAL_PATH_MAX];
    journal__path(mark, k->target, "RESTORED");
    enum rc rc = journal__write_file(k->io, mark, &(struct buf){.len = 0}, k->why);
    if (rc == RC_OK)
        rc = journal__manifest_write(k->io, k->target, "SOURCE", &k->m, &swapped, k->why);
    return rc == RC_OK
               ? journal__manifest_write(k->io, k->target, "MANIFEST", &k->m, &swapped, k->why)
               : rc;
}

/* Runs recovery on the copy: verifies every frame, computes the cut and makes it final. */
static enum rc settle(struct copying *k, const struct journal_opts *given)
{
    struct journal_opts opts = *given;
    struct journal_set *set;
    opts.dir = k->c->target;
    opts.until_us = k->c->until_us;
    opts.repair = false;
    opts.keep_s = 0;
    enum rc rc = journal_set_open(&opts, k->io, &set, k->why);
    if (rc != RC_OK) return rc;
    rc = journal_set_start(set, k->why);
    journal_set_close(set);
    return rc;
}

static enum rc run(struct copying *k, const struct journal_opts *opts)
{
    enum rc rc = RC_AGAIN;
    for (uint32_t i = 0; i < TRIES_MAX && rc == RC_AGAIN; i++)
        rc = plan(k);
    if (rc == RC_AGAIN)
        buf_addf(k->why, "checkpoints keep replacing the files during the copy: try again");
    if (k->c->target == NULL) return rc;
    if (rc == RC_OK) rc = make_target(k);
    if (rc == RC_OK) rc = copy_files(k, false);
    if (rc == RC_OK) rc = write_manifests(k);
    if (rc != RC_OK || k->c->links) return rc;
    size_t said = k->why->len;
    rc = settle(k, opts);
    for (uint32_t i = 0; i < TRIES_MAX && rc == RC_CORRUPT; i++) {
        k->why->len = said;
        rc = copy_files(k, true);
        if (rc == RC_OK) rc = settle(k, opts);
    }
    return rc;
}

static void path_of_log(char out[static JOURNAL_PATH_MAX], const char *root)
{
    (void)snprintf(out, JOURNAL_PATH_MAX, "%s/log", root == NULL ? "" : root);
}

enum rc journal_copy_run(const struct journal_copy *c, const struct journal_opts *opts,
                         struct io *io, struct journal_copied *out, struct buf *why)
{
    const char *const roots[] = {c->source, c->target, c->base, c->previous};
    for (uint32_t i = 0; i < COUNT_OF(roots); i++)
        if (roots[i] != NULL && strlen(roots[i]) + 128 > JOURNAL_PATH_MAX) return RC_TOOBIG;
    struct copying *k = mem_zalloc(MEM_JOURNAL, sizeof *k);
    k->c = c;
    k->io = io;
    k->why = why;
    k->piece = mem_alloc_aligned(MEM_JOURNAL, BLOCK_BYTES, PIECE_BYTES);
    buf_init(&k->files, MEM_JOURNAL);
    path_of_log(k->source, c->source);
    path_of_log(k->target, c->target);
    path_of_log(k->base, c->base);
    path_of_log(k->previous, c->previous);
    enum rc rc = run(k, opts);
    *out = k->out;
    close_files(k);
    buf_free(&k->files);
    journal__manifest_free(&k->m);
    mem_free_aligned(MEM_JOURNAL, k->piece, BLOCK_BYTES, PIECE_BYTES);
    mem_free(MEM_JOURNAL, k, sizeof *k);
    return rc;
}
