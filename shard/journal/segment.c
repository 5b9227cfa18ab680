/* shard/journal/segment.c: prepares segment files before they are needed. It runs on the shard's
 * thread as a sequence of asynchronous operations:
 *
 *   open → allocate → header → zeros (O_DIRECT only) → sync → sync the directory → ready
 *
 * The name, size and header of a ready segment survive a crash. Under `appendfsync always` the
 * file is opened with O_DIRECT and filled with zeros, so that later writes change no metadata.
 * Under the other policies, or if the file system refuses O_DIRECT, it is buffered and only
 * allocated. */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>

#include "shard/base/assert.h"
#include "shard/base/file_mode.h"
#include "shard/base/log.h"
#include "shard/journal/writer_priv.h"

#define SMALL_SEGMENT_BYTES (4u << 20)
#define SEGMENTS_PER_SIZE 16u
#define ZERO_SLICE_BYTES (256u << 10)
/* A source of zeros for all threads. It is never written, so it maps only the kernel's zero
 * page. */
static uint8_t zeros[ZERO_SLICE_BYTES] __attribute__((aligned(BLOCK_BYTES)));

static void on_step(struct io_op *op, int32_t result);

static uint32_t wanted(const struct journal *j)
{
    if (j->closing) return j->current == NULL && j->written < journal__lsn(j) ? 1 : 0;
    /* Prepare extra segments if more data is buffered than the usual number can hold. */
    uint64_t capacity = journal_file_capacity(j->set->opts.segment_bytes);
    uint64_t gathered = (journal__lsn(j) - j->written) / capacity;
    /* A checkpoint prepares no segments ahead, so that a small checkpoint uses little disk
     * space. */
    uint32_t ahead = j->background ? 0 : JOURNAL_SEGMENTS_AHEAD;
    return ahead + (uint32_t)gathered + (j->current == NULL ? 1 : 0);
}

uint64_t journal__prepared_end(const struct journal *j)
{
    if (j->ready != NULL) return container_of(j->ready_tail, struct journal__segment, next)->end;
    return j->current != NULL ? j->current->end : j->written;
}

static void start_open(struct journal *j)
{
    const struct journal__segment *s = j->making;
    struct journal__name name = {.generation = j->generation, .log = j->log, .lsn = s->lsn};
    journal__file_path(j->make_path, j->set->dir, name);
    int flags = O_RDWR | O_CREAT | O_CLOEXEC;
    if (s->direct) flags |= O_DIRECT;
    if (!j->reopen) flags |= O_EXCL; /* Never overwrite an existing file: it holds log data. */
    j->io->ops->open(j->io, &j->step_op, j->make_path, flags, FILE_MODE);
}

static void start_head(struct journal *j)
{
    struct journal_file_head h = {
        .log = j->log,
        .logs = j->logs,
        .generation = j->generation,
        .epoch = j->epoch,
        .lsn = j->making->lsn,
        .file_bytes = j->making->bytes,
        .created_us = clock_wall_us(j->clock),
        .prewritten = j->making->direct,
    };
    memcpy(h.cluster_id, j->set->manifest.cluster_id, sizeof h.cluster_id);
    memcpy(h.node_id, j->set->manifest.node_id, sizeof h.node_id);
    journal_file_head_encode(j->head_block, &h);
    j->step_offset = 0;
    j->step_iov = (struct iovec){.iov_base = j->head_block, .iov_len = BLOCK_BYTES};
    j->io->ops->write(j->io, &j->step_op, j->making->fd, &j->step_iov, 1, 0, false);
}

static void start_zero(struct journal *j)
{
    uint64_t rest = j->making->bytes - j->step_offset;
    size_t n = rest < ZERO_SLICE_BYTES ? (size_t)rest : ZERO_SLICE_BYTES;
    j->step_iov = (struct iovec){.iov_base = zeros, .iov_len = n};
    j->io->ops->write(j->io, &j->step_op, j->making->fd, &j->step_iov, 1, j->step_offset, false);
}

/* Starts the operation of j->step. */
static void start_step(struct journal *j)
{
    assert(!j->step_busy && j->making != NULL);
    j->step_busy = true;
    j->step_op.done = on_step;
    switch (j->step) {
    case STEP_OPEN:
        start_open(j);
        return;
    case STEP_ALLOCATE:
        j->io->ops->fallocate(j->io, &j->step_op, j->making->fd, 0, j->making->bytes);
        return;
    case STEP_HEAD:
        start_head(j);
        return;
    case STEP_ZERO:
        start_zero(j);
        return;
    case STEP_SYNC:
        j->io->ops->fdatasync(j->io, &j->step_op, j->making->fd);
        return;
    case STEP_SYNC_DIR:
        j->io->ops->fsync(j->io, &j->step_op, j->dir_fd);
        return;
    case STEP_CLOSE_TO_REOPEN:
        j->io->ops->close(j->io, &j->step_op, j->making->fd);
        return;
    case STEP_NONE:
        break;
    }
    assert(false); /* There is no step to start. */
}

/* A checkpoint waits for each of its segments, so they have the full size. Only around its expected
 * end are they small, because the unused part of the last one takes disk space until the commit. */
static uint32_t checkpoint_file_bytes(const struct journal *k, uint64_t lsn)
{
    uint32_t full = k->set->opts.segment_bytes;
    bool is_near_end = lsn + full > k->expected_end && lsn < k->expected_end + full;
    return is_near_end && full > SMALL_SEGMENT_BYTES ? SMALL_SEGMENT_BYTES : full;
}

/* Returns the largest size that the WAL's next segment should have. The unused parts of up to four
 * segments add to the disk space, so they stay small beside what was logged since the last
 * checkpoint. A WAL that has used up its spare segments needs more time to prepare one, so it gets
 * larger ones. */
static uint32_t largest_bytes(const struct journal *j)
{
    uint32_t bytes = j->set->opts.segment_bytes, least = SMALL_SEGMENT_BYTES;
    if (j->ready == NULL) least *= j->current != NULL ? 2 : 4;
    while (bytes / 2 >= least && bytes / 2 % BLOCK_BYTES == 0 &&
           bytes > (journal__lsn(j) - j->cut_lsn) / SEGMENTS_PER_SIZE)
        bytes /= 2;
    return bytes;
}

/* Returns the size of the next segment. Initially all logs of a node together use the space of one
 * full-size segment at most, and each log's segments grow with the amount written to it. Startup
 * waits for the first segment and zeroing is slow, so a first O_DIRECT segment is smaller still. */
static uint32_t file_bytes(const struct journal *j, uint64_t lsn, bool direct)
{
    if (j->background) return checkpoint_file_bytes(j, lsn);
    uint32_t full = j->set->opts.segment_bytes, bytes = largest_bytes(j);
    uint64_t written = journal__lsn(j) - j->run_lsn;
    while (bytes / 2 >= FRAME_BYTES_MAX && bytes / 2 % BLOCK_BYTES == 0 &&
           bytes / 2 >= full / j->logs && bytes / 2 >= 4 * written)
        bytes /= 2;
    return direct && lsn == j->run_lsn && bytes > JOURNAL_FIRST_BYTES ? JOURNAL_FIRST_BYTES : bytes;
}

void journal__prepare(struct journal *j)
{
    if (j->step_busy || j->failed || j->make_stalled) return;
    if (j->step != STEP_NONE) {
        if (j->closing && j->ready_count >= wanted(j))
            return; /* journal_close() deletes the partly prepared file. */
        start_step(j);
        return;
    }
    if (j->ready_count >= wanted(j)) return;
    struct journal__segment *s = mem_alloc(MEM_JOURNAL, sizeof *s);
    uint64_t lsn = journal__prepared_end(j);
    bool direct = j->fsync == JOURNAL_ALWAYS && !j->direct_refused;
    uint32_t bytes = file_bytes(j, lsn, direct);
    if (j->set->opts.fit_segment != NULL) bytes = j->set->opts.fit_segment(bytes, j->background);
    *s = (struct journal__segment){
        .fd = -1,
        .direct = direct,
        .bytes = bytes,
        .lsn = lsn,
        .end = lsn + journal_file_capacity(bytes),
    };
    if (s->direct && j->image == NULL)
        j->image = mem_alloc_aligned(MEM_JOURNAL, BLOCK_BYTES, WRITE_BLOCKS_MAX * BLOCK_BYTES);
    j->making = s;
    j->reopen = false;
    j->step = STEP_OPEN;
    start_step(j);
}

static void made(struct journal *j)
{
    assert(j->making->fd >= 0 && j->making->lsn == journal__prepared_end(j));
    struct journal__segment *s = j->making;
    j->making = NULL;
    j->step = STEP_NONE;
    s->next = NULL;
    *j->ready_tail = s;
    j->ready_tail = &s->next;
    j->ready_count++;
    if (j->background) {
        const struct journal__file f = {.lsn = s->lsn, .bytes = s->bytes, .head_ok = true};
        buf_add(&j->files, &f, sizeof f);
    }
    journal__resume(j);
    journal__flush(j);
    /* Release the replies that waited because no segment was ready. */
    if (j->current != NULL && j->events.on_written != NULL) j->events.on_written(j->events.ctx);
}

/* Moves to the next step after a successful one. */
static void advance(struct journal *j, int32_t result)
{
    switch (j->step) {
    case STEP_OPEN:
        j->making->fd = result;
        j->step = STEP_ALLOCATE;
        return;
    case STEP_ALLOCATE:
        j->step = STEP_HEAD;
        return;
    case STEP_HEAD:
        j->step_offset = BLOCK_BYTES;
        j->step = j->making->direct ? STEP_ZERO : STEP_SYNC;
        return;
    case STEP_ZERO:
        j->step_offset += (uint64_t)result - (uint64_t)result % BLOCK_BYTES;
        if (j->step_offset >= j->making->bytes) j->step = STEP_SYNC;
        return;
    case STEP_SYNC:
        j->step = STEP_SYNC_DIR;
        return;
    case STEP_SYNC_DIR:
        made(j);
        return;
    case STEP_CLOSE_TO_REOPEN:
        j->making->fd = -1;
        j->step = STEP_OPEN;
        return;
    case STEP_NONE:
        break;
    }
    assert(false); /* No step was in flight. */
}

static bool is_for_lack(int32_t result)
{
    return result == -ENOSPC || result == -EDQUOT || result == -EMFILE || result == -ENFILE ||
           result == -ENOMEM;
}

/* Works around a file system without fallocate or O_DIRECT. Returns false for any other failure. */
static bool step_around(struct journal *j, int32_t result)
{
    bool unknown = result == -EOPNOTSUPP || result == -ENOSYS || result == -EINVAL;
    if (j->step == STEP_ALLOCATE && unknown) {
        j->step = STEP_HEAD;
        return true;
    }
    bool writes = j->step == STEP_OPEN || j->step == STEP_HEAD || j->step == STEP_ZERO;
    if (!writes || !j->making->direct || !unknown) return false;
    log_notice(
        "journal",
        "log %u{wal}: the file system refuses O_DIRECT: appendfsync always writes through the "
        "page cache",
        j->log);
    j->direct_refused = true;
    j->making->direct = false;
    j->reopen = true;
    j->step = j->making->fd < 0 ? STEP_OPEN : STEP_CLOSE_TO_REOPEN;
    return true;
}

static void step_failed(struct journal *j, int32_t result)
{
    if (result == -EINTR || result == -EAGAIN) return; /* Retry at once. */
    if (step_around(j, result)) return;
    bool lack = is_for_lack(result);
    if (!lack || !j->make_stalled)
        log_warning("journal", "log %u{wal}: cannot prepare %s{path}: %s{error}", j->log,
                    j->make_path, strerror(-result));
    j->make_stalled = lack;
    /* Write the file again after a failed sync: the kernel marks the lost pages clean, so a
     * second sync would falsely succeed. */
    if (lack && j->step == STEP_SYNC) j->step = STEP_ALLOCATE;
    /* If preparation failed for lack of resources, keep accepting writes while a spare segment is
     * ready. Otherwise refuse them now, while the current segment still has space for the writes
     * already accepted. */
    if (!lack)
        journal__refuse(j, RC_IO);
    else if (j->ready == NULL)
        journal__refuse(j, RC_NOSPACE);
}

static void on_step(struct io_op *op, int32_t result)
{
    struct journal *j = container_of(op, struct journal, step_op);
    assert(j->step_busy);
    j->step_busy = false;
    bool is_write = j->step == STEP_HEAD || j->step == STEP_ZERO;
    if (is_write && result == 0) result = -ENOSPC;
    if (is_write && result > 0 && result < (int32_t)BLOCK_BYTES)
        result = -EAGAIN; /* Less than one block was written. */
    if (j->step == STEP_OPEN && result >= 0) j->segments++;
    if (result < 0) {
        step_failed(j, result);
    } else {
        j->make_stalled = false;
        advance(j, result);
    }
    journal__prepare(j);
}

void journal__prepare_again(struct journal *j)
{
    /* make_stalled stays set until a step succeeds, so a mere retry does not re-enable writes. */
    if (j->make_stalled && !j->step_busy && !j->failed) start_step(j);
}

struct journal__segment *journal__segment_take(struct journal *j)
{
    assert(j->current == NULL && (j->ready == NULL || j->ready->lsn == j->written));
    assert((j->ready == NULL) == (j->ready_count == 0));
    struct journal__segment *s = j->ready;
    if (s != NULL) {
        j->ready = s->next;
        if (j->ready == NULL) j->ready_tail = &j->ready;
        j->ready_count--;
        s->next = NULL;
        j->current = s;
    }
    journal__prepare(j);
    if (j->make_stalled && j->ready == NULL) journal__refuse(j, RC_NOSPACE);
    return s;
}
