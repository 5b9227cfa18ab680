/* raftlog/repair.c: checks the files of a Raft log, and repairs those of a stopped node. These
 * functions block. A running member rewrites its files from memory instead (store_rewrite()). */
#include <fcntl.h>
#include <stdio.h>

#include "raftlog/store_priv.h"

struct names {
    struct io *io;
    const char *dir;
    struct buf text; /* The names of the log's files, each with its terminator. */
};

static void add_name(void *ctx, const char *name)
{
    struct names *n = ctx;
    if (strncmp(name, "seg-", 4) == 0 || strncmp(name, "snap-", 5) == 0 ||
        strncmp(name, "meta.", 5) == 0)
        buf_add(&n->text, name, strlen(name) + 1);
}

/* Calls `each` for the log's files until it fails. Returns their number, or -errno. */
static int each_file(struct io *io, const char *dir, int (*each)(struct names *n, const char *name))
{
    struct names n = {.io = io, .dir = dir, .text.tag = MEM_RAFT};
    int err = io->ops->file_list(io, dir, add_name, &n), count = 0;
    for (size_t at = 0; at < n.text.len && err >= 0; count++) {
        const char *name = (const char *)n.text.data + at;
        at += strlen(name) + 1;
        err = each(&n, name);
    }
    buf_free(&n.text);
    return err < 0 ? err : count;
}

/* Drops a file from the page cache, so that the check reads what is on the disk. */
static int uncache(struct names *n, const char *name)
{
    char path[STORE_PATH_MAX];
    (void)snprintf(path, sizeof path, "%s/%s", n->dir, name);
    int fd = n->io->ops->file_open(n->io, path, O_RDONLY, 0);
    if (fd < 0) return 0;
    (void)posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
    (void)n->io->ops->file_close(n->io, fd);
    return 0;
}

static int set_aside(struct names *n, const char *name)
{
    char from[STORE_PATH_MAX], to[STORE_PATH_MAX];
    (void)snprintf(from, sizeof from, "%s/%s", n->dir, name);
    (void)snprintf(to, sizeof to, "%s/dropped-%s", n->dir, name);
    return n->io->ops->file_rename(n->io, from, to);
}

enum rc rl_check(struct io *io, const char *dir, bool is_open, char *why_out, size_t why_bytes)
{
    struct store s;
    struct store_load load;
    if (each_file(io, dir, uncache) <= 0) return RC_OK;
    enum rc rc = store__read(&s, io, dir, &load);
    if (rc == RC_OK && is_open && s.why[0] != '\0') rc = RC_CORRUPT;
    (void)snprintf(why_out, why_bytes, "%s", s.why);
    store_load_free(&load);
    store_abandon(&s);
    return rc;
}

/* Writes a new log with the term and vote of `old`, and with what was loaded before the damage. */
static COLD enum rc write_rest(const struct store *old, const struct store_load *load, char *why,
                               size_t why_bytes)
{
    struct store s;
    struct store_load none;
    uint64_t base = load->has_snapshot ? load->snapshot.index : 0;
    uint64_t skipped = base - load->base_index;
    struct store_op vote = {.kind = OP_META, .term = old->meta.term, .vote = old->meta.vote};
    struct store_op install = {.kind = OP_SNAPSHOT, .snapshot = load->snapshot, .install = true};
    struct store_op append = {.kind = OP_APPEND, .index = base + 1};
    enum rc rc = store_open(&s, old->io, old->dir, &old->ids, RAFT_SEGMENT_BYTES, &none);
    store_load_free(&none);
    if (rc == RC_OK) store_submit(&s, &vote);
    if (rc == RC_OK && load->has_snapshot) store_submit(&s, &install);
    if (rc == RC_OK && skipped < load->count && (base == 0 || store__log_agrees(load))) {
        append.entries = load->entries + skipped;
        append.count = load->count - (uint32_t)skipped;
        store_submit(&s, &append);
    }
    while (s.busy)
        (void)io_turn(old->io, -1);
    (void)snprintf(why, why_bytes, "%s", s.why);
    rc = s.failed ? RC_IO : RC_OK;
    store_close(&s);
    return rc;
}

enum rc rl_repair(struct io *io, const char *dir, char *why_out, size_t why_bytes)
{
    struct store s;
    struct store_load load;
    int lock_fd;
    enum rc rc = rl_lock(io, dir, &lock_fd, why_out, why_bytes);
    if (rc != RC_OK) return rc;
    rc = store__read(&s, io, dir, &load);
    (void)snprintf(why_out, why_bytes, "%s", s.why);
    if (rc == RC_CORRUPT) {
        int err = each_file(io, dir, set_aside);
        if (err >= 0) err = rl_sync_dir(io, dir);
        if (err < 0) (void)snprintf(why_out, why_bytes, "%s: %s", dir, strerror(-err));
        /* Without an intact meta file nothing was loaded, and the next start begins a new log. */
        rc = err < 0                ? RC_IO
             : s.meta.sequence == 0 ? RC_OK
                                    : write_rest(&s, &load, why_out, why_bytes);
    }
    store_load_free(&load);
    store_abandon(&s);
    rl_unlock(io, lock_fd);
    return rc;
}
