#include "shard/offload/store.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "shard/base/assert.h"
#include "shard/base/file_mode.h"
#include "shard/base/log.h"
#include "shard/base/stat.h"
#include "shard/rt/io_hole.h"

#define WRITES_MAX 8u
/* This many free blocks keep their disk space; further ones become holes in the file. */
#define SPARE_BLOCKS 12u
/* At most this many blocks stay in memory because writing them failed. */
#define FAILED_MAX 16u
/* Offloading leaves 5% of the file system free for the WAL, but no more than this. */
#define SPARE_BYTES_MAX (UINT64_C(1) << 30)
/* I/O buffers have their own bound and, like the WAL's buffers, do not count against maxmemory. */
#define BUFFER_TAG MEM_JOURNAL

struct block_write {
    struct io_op op;
    struct iovec iov;
    struct block *block;
};

struct tier_settings tier_settings;

static uint64_t position_of(const struct block *b)
{
    return (uint64_t)b->index * STORE_BLOCK_BYTES;
}

static uint32_t round_up(uint32_t n, uint32_t step)
{
    return (n + step - 1) / step * step;
}

/* ---- Lists of blocks */

static void unlist(struct block *b)
{
    if (b->link == NULL) return;
    *b->link = b->next;
    if (b->next != NULL) b->next->link = b->link;
    b->link = NULL;
    b->graded = false;
}

static void move_to(struct block **list, struct block *b)
{
    unlist(b);
    b->next = *list;
    if (b->next != NULL) b->next->link = &b->next;
    b->link = list;
    *list = b;
}

static uint32_t grade_of(const struct block *b)
{
    uint32_t grade = b->live / (STORE_BLOCK_BYTES / STORE_GRADES);
    return grade < STORE_GRADES ? grade : STORE_GRADES - 1;
}

static void list_by_use(struct block *b)
{
    struct store *s = b->store;
    move_to(b->live == 0 ? &s->free : &s->graded[grade_of(b)], b);
    b->graded = b->live != 0;
    s->free_count += b->live == 0;
    if (b->live > 0 || !b->is_damaged) return;
    b->is_damaged = false;
    tier_scrubs.damaged_blocks--;
}

static void add_live(struct block *b, int32_t bytes)
{
    uint32_t grade = grade_of(b);
    b->live += (uint32_t)bytes;
    stat_bump(&b->store->stats->live_bytes, (uint64_t)(int64_t)bytes);
    if (b->write == NULL && (b->live == 0 || (b->graded && grade != grade_of(b)))) list_by_use(b);
}

void extent_retain(struct extent e)
{
    add_live(e.block, (int32_t)e.bytes);
}

void extent_release(struct extent e)
{
    assert(e.block->live >= e.bytes);
    add_live(e.block, -(int32_t)e.bytes);
}

static void release_record(const struct record_out *place)
{
    struct extent e = extent_of(place);
    stat_bump(&e.block->store->stats->cold_keys, UINT64_MAX);
    extent_release(e);
}

struct block *store_emptiest(const struct store *s, uint32_t eighths)
{
    for (uint32_t i = 0; i < eighths; i++)
        if (s->graded[i] != NULL) return s->graded[i];
    return NULL;
}

void store_set_aside(struct block *b)
{
    move_to(&b->store->set_aside, b);
}

/* ---- The offload file */

/* Returns the alignment that direct I/O needs. */
static uint32_t alignment_of(int fd)
{
#ifdef STATX_DIOALIGN
    struct statx st;
    if (statx(fd, "", AT_EMPTY_PATH, STATX_DIOALIGN, &st) == 0 && (st.stx_mask & STATX_DIOALIGN) &&
        st.stx_dio_offset_align == 512 && st.stx_dio_mem_align <= 512)
        return 512;
#endif
    (void)fd;
    return STORE_PAGE_BYTES;
}

int store_open_file(const char *dir)
{
    char path[PATH_MAX + 32];
    if (dir[0] == '\0') dir = ".";
    if (mkdir(dir, FOLDER_MODE) != 0 && errno != EEXIST) return -1;
    int fd = open(dir, O_TMPFILE | O_RDWR | O_CLOEXEC, SECRET_FILE_MODE);
    if (fd >= 0) return fd;
    /* Not all file systems have O_TMPFILE. */
    (void)snprintf(path, sizeof path, "%s/offload-XXXXXX", dir);
    fd = mkostemp(path, O_CLOEXEC);
    if (fd >= 0) (void)unlink(path);
    return fd;
}

bool store_has_file(struct store *s)
{
    if (s->fd >= 0) return true;
    s->fd = store_open_file(tier_settings.dir);
    if (s->fd < 0) return false;
    stat_set(&s->stats->direct_files, fcntl(s->fd, F_SETFL, O_DIRECT | O_NOATIME) == 0);
    s->align = alignment_of(s->fd);
    if (cipher_writes()) s->encrypts = cipher_new(s->cipher_head);
    buf_init(&s->packed, BUFFER_TAG);
    buf_init(&s->plain, BUFFER_TAG);
    buf_init(&s->unpacked, BUFFER_TAG);
    return true;
}

/* Returns true if the space that is left for the WAL, divided by `divisor`, is free. */
static bool file_system_has_room(const struct store *s, uint32_t divisor)
{
    struct statvfs fs;
    /* If the free space is unknown, let the write find out. */
    if (fstatvfs(s->fd, &fs) != 0) return true;
    return fs.f_bavail >= fs.f_blocks / 20 / divisor ||
           fs.f_bavail * fs.f_frsize >= SPARE_BYTES_MAX / divisor;
}

static uint64_t blocks_max(const struct store *s)
{
    uint64_t max = tier_settings.max_disk_bytes;
    return max == 0 ? UINT32_MAX : max / s->shards / STORE_BLOCK_BYTES;
}

static bool may_grow(struct store *s)
{
    return s->blocks < blocks_max(s) && s->failed_count == 0 && store_has_file(s) &&
           file_system_has_room(s, 1);
}

static void grow(struct store *s)
{
    struct block *b = s->holes;
    if (b == NULL) {
        b = mem_alloc(MEM_EXEC, sizeof *b);
        *b = (struct block){
            .owner.release = release_record, .store = s, .index = s->blocks, .older = s->newest};
        s->newest = b;
    }
    s->blocks++;
    stat_bump(&s->stats->file_bytes, STORE_BLOCK_BYTES);
    list_by_use(b);
}

static void shrink(struct store *s);

static void on_punched(struct io_op *op, int32_t result)
{
    struct store *s = container_of(op, struct store, punch);
    struct block *b = s->punched;
    s->punched = NULL;
    if (result < 0) {
        s->lacks_holes = result == -EOPNOTSUPP;
        list_by_use(b);
        return;
    }
    move_to(&s->holes, b);
    s->blocks--;
    stat_bump(&s->stats->file_bytes, -(uint64_t)STORE_BLOCK_BYTES);
    shrink(s);
}

/* Gives one free block back to the file system. Punching one hole at a time lets reads and the WAL
 * use the disk in between. A file above its size limit keeps only the two free blocks that
 * offloading needs. */
static void shrink(struct store *s)
{
    uint32_t spare = s->blocks > blocks_max(s) ? 2 : SPARE_BLOCKS;
    if (s->free_count <= spare || s->punched != NULL || s->lacks_holes) return;
    s->punched = s->free;
    unlist(s->punched);
    s->free_count--;
    s->punch.done = on_punched;
    io_punch_hole(s->io, &s->punch, s->fd, position_of(s->punched), STORE_BLOCK_BYTES);
}

bool store_has_free(struct store *s, uint32_t blocks)
{
    while (s->free_count < blocks && may_grow(s))
        grow(s);
    return s->free_count >= blocks && s->failed_count < FAILED_MAX;
}

bool store_overdraw(struct store *s, uint32_t blocks)
{
    if (store_has_free(s, blocks)) return true;
    if (s->failed_count > 0 || !store_has_file(s) || !file_system_has_room(s, 2)) return false;
    if (!s->has_overdrawn) s->granted_blocks = s->blocks;
    s->has_overdrawn = true;
    while (s->free_count < blocks)
        grow(s);
    return true;
}

bool store_has_granted(struct store *s, uint32_t blocks)
{
    if (unlikely(s->has_overdrawn) && may_grow(s)) s->has_overdrawn = false;
    if (s->has_overdrawn && s->blocks - s->free_count + blocks > s->granted_blocks) return false;
    return store_has_free(s, blocks);
}

/* ---- Writing blocks. */

bool store_is_busy(const struct store *s)
{
    return s->writing >= WRITES_MAX;
}

static void on_written(struct io_op *op, int32_t result)
{
    struct block_write *w = container_of(op, struct block_write, op);
    struct block *b = w->block;
    struct store *s = b->store;
    bool failed_before = b->link != NULL;
    s->writing--;
    if (result != (int32_t)w->iov.iov_len) {
        stat_bump(&s->stats->write_errors, 1);
        s->failed_count += !failed_before;
        move_to(&s->failed, b);
        return;
    }
    s->failed_count -= failed_before;
    stat_bump(&s->stats->written_bytes, w->iov.iov_len);
    mem_free_aligned(BUFFER_TAG, w->iov.iov_base, STORE_PAGE_BYTES, STORE_BLOCK_BYTES);
    mem_free(BUFFER_TAG, w, sizeof *w);
    b->write = NULL;
    list_by_use(b);
}

static void start_write(struct store *s, struct block *b)
{
    struct block_write *w = b->write;
    const struct io_ops *ops = s->io->ops;
    bool blocks = store_is_busy(s);
    s->writing++;
    if (blocks)
        on_written(&w->op, (int32_t)ops->file_pwritev(s->io, s->fd, &w->iov, 1, position_of(b)));
    else
        ops->write(s->io, &w->op, s->fd, &w->iov, 1, position_of(b), false);
}

void store_flush(struct store *s)
{
    struct block *b = s->open;
    if (b == NULL) return;
    struct iovec *iov = &b->write->iov;
    iov->iov_len = store_add_parity(b, iov->iov_base);
    s->open = NULL;
    start_write(s, b);
}

static void open_block(struct store *s)
{
    struct block *b = s->open = s->free;
    assert(b != NULL);
    unlist(b);
    s->free_count--;
    b->used = 0;
    b->serial = ++s->serials;
    b->write = mem_alloc(BUFFER_TAG, sizeof *b->write);
    *b->write = (struct block_write){.op.done = on_written, .block = b};
    b->write->iov.iov_base = mem_alloc_aligned(BUFFER_TAG, STORE_PAGE_BYTES, STORE_BLOCK_BYTES);
}

uint8_t *store_append(struct store *s, uint32_t bytes, struct extent *at_out)
{
    assert(bytes <= STORE_ENTRIES_BYTES);
    if (s->open != NULL && s->open->used + bytes > STORE_ENTRIES_BYTES) store_flush(s);
    if (s->open == NULL) open_block(s);
    struct block *b = s->open;
    *at_out = (struct extent){.block = b, .offset = b->used, .bytes = bytes};
    b->used += bytes;
    extent_retain(*at_out);
    return (uint8_t *)b->write->iov.iov_base + at_out->offset;
}

void store_tend(struct store *s)
{
    shrink(s);
    store_scrub(s);
    while (s->set_aside != NULL)
        list_by_use(s->set_aside);
    /* Do not retry failed blocks yet: the previous retry may still be in flight. */
    if (s->writing > 0) return;
    for (struct block *b = s->failed; b != NULL && !store_is_busy(s); b = b->next)
        start_write(s, b);
}

/* ---- Reading blocks. */

void store_lost(struct extent at, const char *why)
{
    log_warning("offload",
                "a value cannot be read back from disk-offload-dir (offset %llu{offset}: "
                "%s{reason}). The node "
                "stops rather than serve or save wrong data. Check the disk and start it again: "
                "it loads its log or dump, which do not depend on that file",
                (unsigned long long)(position_of(at.block) + at.offset), why);
    _exit(1);
}

/* Returns the number of alignment bytes in the buffer before the requested data. */
static uint32_t lead_of(const struct store_read *r)
{
    return r->at.offset % r->at.block->store->align;
}

static uint64_t start_of(const struct store_read *r)
{
    return position_of(r->at.block) + r->at.offset - lead_of(r);
}

/* Returns true if the block is still in memory, so that the data is available at once. */
static bool begin_read(struct store_read *r, struct extent at)
{
    struct store *s = at.block->store;
    *r = (struct store_read){.at = at};
    r->buffer_bytes = round_up(lead_of(r) + at.bytes, s->align);
    r->buffer = mem_alloc_aligned(BUFFER_TAG, s->align, r->buffer_bytes);
    add_live(at.block, 1);
    if (at.block->write != NULL) {
        const uint8_t *bytes = at.block->write->iov.iov_base;
        r->data = memcpy(r->buffer, bytes + at.offset, at.bytes);
        return true;
    }
    stat_bump(&s->stats->reads, 1);
    stat_bump(&s->stats->read_bytes, r->buffer_bytes);
    return false;
}

static void read_blocking(struct store_read *r)
{
    const struct store *s = r->at.block->store;
    int64_t n = s->io->ops->file_pread(s->io, s->fd, r->buffer, r->buffer_bytes, start_of(r));
    if (n != r->buffer_bytes && !store_mend(r->at, r->buffer + lead_of(r)))
        store_lost(r->at, n < 0 ? strerror((int)-n) : "the file is too short");
    r->data = r->buffer + lead_of(r);
}

static void on_read(struct io_op *op, int32_t result)
{
    struct store_read *r = container_of(op, struct store_read, op);
    if (result == (int32_t)r->buffer_bytes)
        r->data = r->buffer + lead_of(r);
    else
        read_blocking(r); /* The asynchronous read failed or was short, so retry synchronously. */
    if (r->done != NULL) r->done(r->ctx);
}

void store_read(struct store_read *r, struct extent at, void (*done)(void *ctx), void *ctx)
{
    const struct store *s = at.block->store;
    if (begin_read(r, at)) return;
    r->op.done = on_read;
    r->done = done;
    r->ctx = ctx;
    s->io->ops->read(s->io, &r->op, s->fd, r->buffer, r->buffer_bytes, start_of(r));
}

void store_read_now(struct store_read *r, struct extent at)
{
    if (!begin_read(r, at)) read_blocking(r);
}

void store_read_end(struct store_read *r)
{
    mem_free_aligned(BUFFER_TAG, r->buffer, r->at.block->store->align, r->buffer_bytes);
    add_live(r->at.block, -1);
    *r = (struct store_read){.data = NULL};
}
