/* cluster/control/member_file.c: reads and replaces the files `member`, `incarnation` and
 * `refused-clone`, on the ctl's thread. */
#include "cluster/control/member_file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>

#include "raftlog/raftlog.h"
#include "shard/base/crc.h"
#include "shard/base/file_mode.h"
#include "shard/rt/cipher.h"

enum { FORMAT_PLAIN = 1, FORMAT_SEALED = 2 };
static const char magic[8] = {'M', 'O', 'O', 'N', 'M', 'E', 'M', 'B'};

/* The header of the member file. A topology snapshot with its own checksum follows it. */
struct header {
    char magic[8];
    uint32_t format, zero;
    uint64_t raft_id;
    struct topo_cluster_id cluster;
    struct topo_id node;
    uint32_t crc;
};
static_assert(sizeof(struct header) == 64, "no padding");

void member_file_init(struct member_file *f, struct io *io, const char *dir)
{
    *f = (struct member_file){.io = io, .dir = dir, .fd = -1};
    (void)snprintf(f->path, sizeof f->path, "%s/member", dir);
    (void)snprintf(f->temporary, sizeof f->temporary, "%s/member.new", dir);
}

/* A node may go back to 0.3.0 until its cluster's upgrade is finished, and that reads only plain files. */
static bool seals(const struct topology *t)
{
    return t != NULL && cipher_writes() && topology_level(t) >= LEVEL_0_4;
}

/* ---- Reading the member file. */

static enum rc parse_sealed(struct bytes sealed, struct member *out, struct buf *why)
{
    struct buf plain = {.tag = MEM_CLUSTER};
    enum rc rc = cipher_unseal(&plain, sealed);
    if (rc == RC_OK)
        rc = topology_restore(buf_bytes(&plain), &out->topology, why);
    else
        buf_addf(why, "%s", cipher_failure(rc));
    buf_free(&plain);
    return rc == RC_NOTFOUND ? RC_INVALID : rc;
}

static enum rc parse(struct bytes file, struct member *out, struct buf *why)
{
    struct header h = {0};
    if (file.len >= sizeof h) memcpy(&h, file.data, sizeof h);
    if (memcmp(h.magic, magic, sizeof magic) != 0 ||
        h.crc != crc32c(0, &h, offsetof(struct header, crc))) {
        buf_addf(why, "its header is damaged");
        return RC_CORRUPT;
    }
    if (h.format != FORMAT_PLAIN && h.format != FORMAT_SEALED) {
        buf_addf(why, "written by a newer version");
        return RC_UNSUPPORTED;
    }
    *out = (struct member){.raft_id = h.raft_id, .cluster = h.cluster, .node = h.node};
    if (h.raft_id == 0) return RC_OK;
    struct bytes body = bytes_view(file.data + sizeof h, file.len - sizeof h);
    bool is_sealed = h.format == FORMAT_SEALED;
    enum rc rc =
        is_sealed ? parse_sealed(body, out, why) : topology_restore(body, &out->topology, why);
    out->needs_rewrite = rc == RC_OK && (is_sealed != seals(out->topology) ||
                                         (is_sealed && !cipher_has_first_key(body.data)));
    return rc;
}

enum rc member_file_read(const struct member_file *f, struct member *out, char *why_out,
                         size_t why_bytes)
{
    struct buf file, why;
    buf_init(&file, MEM_CLUSTER);
    buf_init(&why, MEM_CLUSTER);
    int err = rl_read_file(f->io, f->path, &file);
    if (err < 0) buf_addf(&why, "%s", strerror(-err));
    enum rc rc = err == -ENOENT ? RC_NOTFOUND
                 : err < 0      ? RC_IO
                                : parse(buf_bytes(&file), out, &why);
    if (rc != RC_OK && rc != RC_NOTFOUND)
        (void)snprintf(why_out, why_bytes, "%s: %.*s", f->path, (int)why.len,
                       (const char *)why.data);
    buf_free(&file);
    buf_free(&why);
    return rc;
}

/* ---- Replacing a file: write and sync a temporary file, rename it, sync the directory. */

static void finish(struct member_file *f, int error)
{
    if (f->fd >= 0) (void)f->io->ops->file_close(f->io, f->fd);
    f->fd = -1;
    f->error = error;
    f->busy = false;
    buf_free(&f->bytes);
}

static void dir_synced(struct io_op *op, int32_t result)
{
    finish(container_of(op, struct member_file, op), result);
}

static void written(struct io_op *op, int32_t result)
{
    struct member_file *f = container_of(op, struct member_file, op);
    if (result >= 0 && (size_t)result != f->bytes.len) result = -ENOSPC;
    if (result >= 0) result = f->io->ops->file_rename(f->io, f->temporary, f->path);
    if (result >= 0) result = f->io->ops->file_open(f->io, f->dir, O_RDONLY | O_DIRECTORY, 0);
    if (result < 0) {
        finish(f, result);
        return;
    }
    (void)f->io->ops->file_close(f->io, f->fd);
    f->fd = result;
    op->done = dir_synced;
    f->io->ops->fsync(f->io, op, f->fd);
}

static void opened(struct io_op *op, int32_t result)
{
    struct member_file *f = container_of(op, struct member_file, op);
    if (result < 0) {
        finish(f, result);
        return;
    }
    f->fd = result;
    f->iov = (struct iovec){.iov_base = f->bytes.data, .iov_len = f->bytes.len};
    op->done = written;
    f->io->ops->write(f->io, op, f->fd, &f->iov, 1, 0, true);
}

static void replace(struct member_file *f)
{
    f->busy = true;
    f->op.done = opened;
    f->io->ops->open(f->io, &f->op, f->temporary, O_WRONLY | O_CREAT | O_TRUNC, FILE_MODE);
}

static bool add_topology(struct buf *out, const struct topology *t)
{
    if (!seals(t)) return t == NULL || topology_snapshot(t, out) == RC_OK;
    struct buf plain = {.tag = MEM_CLUSTER};
    bool ok = topology_snapshot(t, &plain) == RC_OK && cipher_seal(out, buf_bytes(&plain));
    buf_free(&plain);
    return ok;
}

void member_file_save(struct member_file *f, const struct member *m)
{
    struct header h = {.format = seals(m->topology) ? FORMAT_SEALED : FORMAT_PLAIN,
                       .raft_id = m->raft_id,
                       .cluster = m->cluster,
                       .node = m->node};
    memcpy(h.magic, magic, sizeof magic);
    h.crc = crc32c(0, &h, offsetof(struct header, crc));
    buf_init(&f->bytes, MEM_CLUSTER);
    buf_add(&f->bytes, &h, sizeof h);
    if (!add_topology(&f->bytes, m->topology)) {
        finish(f, -ENOMEM);
        return;
    }
    replace(f);
}

void member_file_wait(struct member_file *f)
{
    while (f->busy)
        (void)io_turn(f->io, -1);
}

int member_file_commit(struct member_file *f, const struct member *m)
{
    member_file_wait(f);
    member_file_save(f, m);
    member_file_wait(f);
    return f->error;
}

int member_file_remove(struct member_file *f)
{
    int err = f->io->ops->file_unlink(f->io, f->path);
    return err < 0 ? err : rl_sync_dir(f->io, f->dir);
}

/* ---- the file `incarnation` */

int member_claim_incarnation(struct io *io, const char *dir, uint64_t *incarnation)
{
    struct member_file f = {.io = io, .dir = dir, .fd = -1};
    uint64_t last[2] = {0}; /* The incarnation, and its complement as a check. */
    (void)snprintf(f.path, sizeof f.path, "%s/incarnation", dir);
    (void)snprintf(f.temporary, sizeof f.temporary, "%s/incarnation.new", dir);
    buf_init(&f.bytes, MEM_CLUSTER);
    if (rl_read_file(io, f.path, &f.bytes) >= 0 && f.bytes.len == sizeof last)
        memcpy(last, f.bytes.data, sizeof last);
    if (last[0] == ~last[1] && last[0] >= *incarnation) *incarnation = last[0] + 1;

    const uint64_t next[2] = {*incarnation, ~*incarnation};
    f.bytes.len = 0;
    buf_add(&f.bytes, next, sizeof next);
    replace(&f);
    member_file_wait(&f);
    return f.error;
}

/* ---- the file `refused-clone` */

int member_mark_as_clone(struct io *io, const char *dir)
{
    struct member_file f = {.io = io, .dir = dir, .fd = -1, .bytes.tag = MEM_CLUSTER};
    (void)snprintf(f.path, sizeof f.path, "%s/" MEMBER_CLONE_FILE, dir);
    (void)snprintf(f.temporary, sizeof f.temporary, "%s/" MEMBER_CLONE_FILE ".new", dir);
    buf_addf(&f.bytes, "The cluster refused this node, because another process had its id.\n");
    replace(&f);
    member_file_wait(&f);
    return f.error;
}

bool member_is_clone(struct io *io, const char *dir)
{
    char path[PATH_MAX];
    struct buf text = {.tag = MEM_CLUSTER};
    (void)snprintf(path, sizeof path, "%s/" MEMBER_CLONE_FILE, dir);
    bool exists = rl_read_file(io, path, &text) >= 0;
    buf_free(&text);
    return exists;
}
