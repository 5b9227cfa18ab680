/* The file has blocks that each follow their length and checksum. The newest block is in memory.
 * The queue consists of batches of one or more blocks. A batch has whole records:
 * the head, the number of arguments, and each argument after its length. */
#include "shard/snapshot/spill.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

#include "shard/base/assert.h"
#include "shard/base/minmax.h"
#include "shard/base/xxh3.h"
#include "shard/rt/cipher.h"

#define SPILL_BLOCK_BYTES (128u << 10)

struct block_head {
    uint64_t len, sum;
};

struct spill {
    int fd;
    enum rc rc;
    struct spill_range unread;
    struct buf newest;
    struct buf batch_sizes; /* A size_t for each batch in the file. */
    size_t batches_moved, open_bytes;
};

static void fail(struct spill *s, int error)
{
    s->rc = error == ENOSPC || error == EDQUOT ? RC_NOSPACE : RC_IO;
}

struct spill *spill_new(void)
{
    char name[] = "spill-XXXXXX";
    struct spill *s = mem_alloc(MEM_JOURNAL, sizeof *s);
    *s = (struct spill){.fd = mkostemp(name, O_CLOEXEC),
                        .rc = RC_OK,
                        .newest.tag = MEM_JOURNAL,
                        .batch_sizes.tag = MEM_JOURNAL};
    if (s->fd < 0 || unlink(name) != 0) fail(s, errno);
    return s;
}

void spill_free(struct spill *s)
{
    if (s->fd >= 0) (void)close(s->fd);
    buf_free(&s->newest);
    buf_free(&s->batch_sizes);
    mem_free(MEM_JOURNAL, s, sizeof *s);
}

/* ---- Writing */

static void write_bytes(struct spill *s, const void *from, size_t len)
{
    if (s->rc != RC_OK) return;
    ssize_t done = pwrite(s->fd, from, len, s->unread.end);
    if (done != (ssize_t)len) fail(s, done < 0 ? errno : ENOSPC);
    s->unread.end += (off_t)len;
}

enum rc spill_write(struct spill *s, struct bytes block, struct spill_range *out)
{
    struct buf sealed = {.tag = MEM_JOURNAL};
    if (cipher_writes()) {
        (void)buf_room(&sealed, block.len + CIPHER_BYTES);
        if (!cipher_seal(&sealed, block)) s->rc = RC_NOMEM;
        block = buf_bytes(&sealed);
    }
    const struct block_head head = {block.len, xxh3(block)};
    out->begin = s->unread.end;
    write_bytes(s, &head, sizeof head);
    write_bytes(s, block.data, block.len);
    out->end = s->unread.end;
    buf_free(&sealed);
    return s->rc;
}

static void write_newest(struct spill *s)
{
    s->rc = spill_write(s, buf_bytes(&s->newest), &(struct spill_range){0});
    s->newest.len = 0;
}

static void add_bytes(struct spill *s, const void *from, size_t len)
{
    s->open_bytes += len;
    for (size_t at = 0, n; at < len; at += n) {
        if (s->newest.len == SPILL_BLOCK_BYTES) write_newest(s);
        n = min_u64(len - at, SPILL_BLOCK_BYTES - s->newest.len);
        buf_add(&s->newest, (const uint8_t *)from + at, n);
    }
}

void spill_add(struct spill *s, const struct journal_head *head, const struct bytes *args,
               uint32_t argc)
{
    if (s->rc != RC_OK) return;
    add_bytes(s, head, sizeof *head);
    add_bytes(s, &argc, sizeof argc);
    for (uint32_t i = 0; i < argc; i++) {
        add_bytes(s, &args[i].len, sizeof args[i].len);
        add_bytes(s, args[i].data, args[i].len);
    }
    if (s->open_bytes < SPILL_BLOCK_BYTES / 8 * 7) return;
    write_newest(s);
    buf_add(&s->batch_sizes, &s->open_bytes, sizeof s->open_bytes);
    s->open_bytes = 0;
}

/* ---- Reading */

static bool read_bytes(const struct spill *s, struct spill_range *from, void *into, size_t len)
{
    if (pread(s->fd, into, len, from->begin) != (ssize_t)len) return false;
    from->begin += (off_t)len;
    return true;
}

enum rc spill_read(const struct spill *s, struct spill_range *from, struct buf *out)
{
    struct buf sealed = {.tag = MEM_JOURNAL}, *stored = cipher_writes() ? &sealed : out;
    struct block_head head;
    if (!read_bytes(s, from, &head, sizeof head) || head.len > (uint64_t)(from->end - from->begin))
        return RC_IO;
    enum rc rc = read_bytes(s, from, buf_room(stored, head.len), head.len) ? RC_OK : RC_IO;
    stored->len = head.len;
    if (rc == RC_OK && xxh3(buf_bytes(stored)) != head.sum) rc = RC_CORRUPT;
    if (rc == RC_OK && stored != out) rc = cipher_unseal(out, buf_bytes(&sealed));
    buf_free(&sealed);
    return rc;
}

static void take(const struct buf *block, size_t *at, void *into, size_t len)
{
    assert(*at + len <= block->len);
    memcpy(into, block->data + *at, len);
    *at += len;
}

static void pass_block(struct shard_tap *to, const struct buf *block)
{
    struct buf args = {.tag = MEM_JOURNAL};
    for (size_t at = 0; at < block->len; args.len = 0) {
        struct journal_head head;
        uint32_t argc;
        take(block, &at, &head, sizeof head);
        take(block, &at, &argc, sizeof argc);
        for (uint32_t i = 0; i < argc; i++) {
            struct bytes arg;
            take(block, &at, &arg.len, sizeof arg.len);
            arg.data = block->data + at;
            at += arg.len;
            buf_add(&args, &arg, sizeof arg);
        }
        to->record(to, &head, false, (const void *)args.data, argc);
    }
    buf_free(&args);
}

size_t spill_next_bytes(const struct spill *s)
{
    size_t bytes = s->open_bytes, at = s->batches_moved * sizeof bytes;
    if (at < s->batch_sizes.len) take(&s->batch_sizes, &at, &bytes, sizeof bytes);
    return bytes;
}

static enum rc read_batch(struct spill *s, struct buf *out)
{
    struct buf block = {.tag = MEM_JOURNAL};
    size_t bytes = spill_next_bytes(s);
    enum rc rc = buf_try_room(out, bytes) ? RC_OK : RC_NOMEM;
    for (; rc == RC_OK && out->len < bytes; block.len = 0) {
        rc = spill_read(s, &s->unread, &block);
        buf_add_bytes(out, buf_bytes(&block));
    }
    s->batches_moved++;
    buf_free(&block);
    return rc;
}

enum rc spill_move(struct spill *s, struct shard_tap *to)
{
    struct buf batch = {.tag = MEM_JOURNAL};
    if (s->rc != RC_OK) return s->rc;
    if (s->unread.begin == s->unread.end) {
        pass_block(to, &s->newest);
        s->newest.len = s->open_bytes = 0;
        return RC_OK;
    }
    s->rc = read_batch(s, &batch);
    if (s->rc == RC_OK) pass_block(to, &batch);
    buf_free(&batch);
    return s->rc == RC_OK ? RC_AGAIN : s->rc;
}

/* ---- Blocks that stay in memory while there is room */

void spill_blocks_init(struct spill_blocks *b, enum mem_tag tag)
{
    *b = (struct spill_blocks){.open.tag = tag, .kept.tag = tag};
}

static size_t count_kept(const struct spill_blocks *b)
{
    return b->kept.len / sizeof(struct buf);
}

static struct buf *next_kept(struct spill_blocks *b)
{
    return b->taken < count_kept(b) ? (struct buf *)(void *)b->kept.data + b->taken++ : NULL;
}

void spill_blocks_cut(struct spill_blocks *b)
{
    /* The last item should fit without the buffer doubling. */
    if (b->open.len < SPILL_BLOCK_BYTES / 8 * 7) return;
    if (b->file == NULL && spill_is_due(count_kept(b) * SPILL_BLOCK_BYTES)) b->file = spill_new();
    if (b->file != NULL) {
        b->file->rc = spill_write(b->file, buf_bytes(&b->open), &(struct spill_range){0});
        b->open.len = 0;
        return;
    }
    buf_add(&b->kept, &b->open, sizeof b->open);
    buf_init(&b->open, b->open.tag);
}

enum rc spill_blocks_take(struct spill_blocks *b, struct buf *out)
{
    struct spill *s = b->file;
    buf_init(out, b->open.tag);
    if (s != NULL && s->rc != RC_OK) return s->rc;
    const struct buf *kept = next_kept(b);
    if (kept != NULL) {
        *out = *kept;
        return RC_AGAIN;
    }
    if (s != NULL && s->unread.begin < s->unread.end) {
        s->rc = spill_read(s, &s->unread, out);
        return s->rc == RC_OK ? RC_AGAIN : s->rc;
    }
    *out = b->open;
    buf_init(&b->open, out->tag);
    return RC_OK;
}

void spill_blocks_free(struct spill_blocks *b)
{
    for (struct buf *kept; (kept = next_kept(b)) != NULL;)
        buf_free(kept);
    buf_free(&b->kept);
    buf_free(&b->open);
    if (b->file != NULL) spill_free(b->file);
}
