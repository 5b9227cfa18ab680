/* raftlog/steps.c: runs the file operations (steps) that store.c has planned, in order:
 * asynchronously, or blocking at startup. */
#include "raftlog/store_priv.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>

#include "shard/base/assert.h"
#include "shard/base/file_mode.h"
#include "shard/base/log.h"

static const uint8_t zeros[4096];

static void step_next(struct io_op *op, int32_t result);

void store__fail(struct store *s, const char *path, const char *what, int err)
{
    if (s->failed) return;
    s->failed = true;
    s->lacks_space = false;
    (void)snprintf(s->why, sizeof s->why, "%s: %s: %s", path, what, strerror(-err));
    log_warning("raftlog", "the Raft log of this node stops: %s{reason}", s->why);
}

/* A failed sync or close may have dropped data, so only the other steps can be repeated. */
static void fail_step(struct store *s, const struct step *step, const char *what, int err)
{
    bool lacks_space =
        (err == -ENOSPC || err == -EDQUOT) && step->kind != STEP_SYNC && step->kind != STEP_CLOSE;
    s->failed = lacks_space && s->lacks_space; /* This is in the server log already. */
    store__fail(s, s->path[step->target], what, err);
    s->lacks_space = lacks_space;
}

void store_retry(struct store *s)
{
    if (!s->failed || !s->lacks_space) return;
    s->failed = false;
    store__run(s);
}

void store__step(struct store *s, struct step step)
{
    assert(s->step_count < STORE_STEPS_MAX);
    s->step[s->step_count++] = step;
}

static const char *step_name(enum step_kind kind)
{
    static const char *const names[] = {
        [STEP_OPEN] = "open",  [STEP_ALLOCATE] = "fallocate", [STEP_WRITE] = "write",
        [STEP_ZERO] = "write", [STEP_SYNC] = "sync",          [STEP_CLOSE] = "close",
        [STEP_CALL] = "call",
    };
    return names[kind];
}

/* Returns what is left to write. Zeros are written in slices. */
static struct iovec step_rest(const struct step *step)
{
    uint64_t left = step->len - step->done;
    if (step->kind == STEP_WRITE)
        return (struct iovec){.iov_base = (void *)(uintptr_t)(step->data + step->done),
                              .iov_len = (size_t)left};
    return (struct iovec){.iov_base = (void *)(uintptr_t)zeros,
                          .iov_len = left < sizeof zeros ? (size_t)left : sizeof zeros};
}

static void step_issue(struct store *s, struct step *step)
{
    struct io *io = s->io;
    const struct io_ops *ops = io->ops;
    int fd = s->fd[step->target];
    s->op.done = step_next;
    switch (step->kind) {
    case STEP_OPEN:
        ops->open(io, &s->op, s->path[step->target], step->flags, SECRET_FILE_MODE);
        return;
    case STEP_ALLOCATE:
        ops->fallocate(io, &s->op, fd, 0, step->len);
        return;
    case STEP_WRITE:
    case STEP_ZERO:
        s->iov = step_rest(step);
        ops->write(io, &s->op, fd, &s->iov, 1, step->offset + step->done, false);
        return;
    case STEP_SYNC:
        if (step->target == TARGET_DIR)
            ops->fsync(io, &s->op, fd);
        else
            ops->fdatasync(io, &s->op, fd);
        return;
    case STEP_CLOSE:
        ops->close(io, &s->op, fd);
        return;
    case STEP_CALL:
        break;
    }
    assert(false && "calls are not issued");
}

/* Handles the result of a step. Returns false if the step must be issued again after a short write,
 * or has failed. */
static bool step_take(struct store *s, struct step *step, int64_t result)
{
    bool writes = step->kind == STEP_WRITE || step->kind == STEP_ZERO;
    if (step->kind == STEP_ALLOCATE &&
        (result == -EOPNOTSUPP || result == -ENOSYS || result == -EINVAL)) {
        /* ramfs, NFS and some FUSE file systems lack fallocate. Writing zeros is slower, but has
         * the same effect. */
        step->kind = STEP_ZERO;
        return false;
    }
    if (result < 0 || (writes && result == 0)) {
        int err = result < 0 ? (int)result : -ENOSPC;
        fail_step(s, step, step_name(step->kind), err);
        return false;
    }
    if (writes) {
        step->done += (uint64_t)result;
        return step->done == step->len;
    }
    if (step->kind == STEP_OPEN) s->fd[step->target] = (int)result;
    if (step->kind == STEP_CLOSE) s->fd[step->target] = -1;
    return true;
}

static void step_next(struct io_op *op, int32_t result)
{
    struct store *s = container_of(op, struct store, op);
    s->ops++;
    if (step_take(s, &s->step[s->step_at], result)) s->step_at++;
    store__run(s);
    if (s->on_done != NULL) s->on_done(s);
}

void store__run(struct store *s)
{
    s->busy = true;
    while (!s->failed) {
        if (s->step_at == s->step_count) {
            s->step_at = s->step_count = 0;
            store__complete(s);
            if (!store__plan_next(s)) break;
            continue;
        }
        struct step *step = &s->step[s->step_at];
        if (step->kind != STEP_CALL) {
            step_issue(s, step);
            return;
        }
        if (step->call(s)) s->step_at++;
    }
    s->busy = false;
    if (s->failed || !s->lacks_space) return;
    s->lacks_space = false;
    log_notice("raftlog", "the disk has room again, and the Raft log goes on");
}

static int64_t step_block(struct store *s, struct step *step)
{
    struct io *io = s->io;
    const struct io_ops *ops = io->ops;
    int fd = s->fd[step->target];
    struct iovec rest;
    switch (step->kind) {
    case STEP_OPEN:
        return ops->file_open(io, s->path[step->target], step->flags, SECRET_FILE_MODE);
    case STEP_ALLOCATE: /* struct io has no blocking allocate. */
        return -EOPNOTSUPP;
    case STEP_WRITE:
    case STEP_ZERO:
        rest = step_rest(step);
        return ops->file_pwrite(io, fd, rest.iov_base, rest.iov_len, step->offset + step->done);
    case STEP_SYNC:
        return ops->file_sync(io, fd);
    case STEP_CLOSE:
        return ops->file_close(io, fd);
    case STEP_CALL:
        return step->call(s) ? 0 : -EIO;
    }
    return -EINVAL;
}

bool store__run_blocking(struct store *s)
{
    while (!s->failed && s->step_at < s->step_count) {
        struct step *step = &s->step[s->step_at];
        if (step_take(s, step, step_block(s, step))) s->step_at++;
    }
    s->step_at = s->step_count = 0;
    return !s->failed;
}
