/* The file has blocks that each follow their length and checksum. The newest block is in memory.
 * A block has whole records: the head, the number of arguments, and each argument after its length. */
#include "shard/snapshot/spill.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

#include "shard/base/assert.h"
#include "shard/base/xxh3.h"
#include "shard/rt/cipher.h"

#define SPILL_BLOCK_BYTES (128u << 10)

struct block_head {
    uint64_t len, sum;
};

struct spill {
    int fd;
    enum rc rc;
    off_t begin, end; /* The part of the file that is yet to be read. */
    struct buf newest;
};

static void fail(struct spill *s, int error)
{
    s->rc = error == ENOSPC || error == EDQUOT ? RC_NOSPACE : RC_IO;
}

struct spill *spill_new(void)
{
    char name[] = "spill-XXXXXX";
    struct spill *s = mem_alloc(MEM_JOURNAL, sizeof *s);
    *s = (struct spill){.fd = mkostemp(name, O_CLOEXEC), .rc = RC_OK, .newest.tag = MEM_JOURNAL};
    if (s->fd < 0 || unlink(name) != 0) fail(s, errno);
    return s;
}

void spill_free(struct spill *s)
{
    if (s->fd >= 0) (void)close(s->fd);
    buf_free(&s->newest);
    mem_free(MEM_JOURNAL, s, sizeof *s);
}

/* ---- Writing */

static void write_bytes(struct spill *s, const void *from, size_t len)
{
    if (s->rc != RC_OK) return;
    ssize_t done = pwrite(s->fd, from, len, s->end);
    if (done != (ssize_t)len) fail(s, done < 0 ? errno : ENOSPC);
    s->end += (off_t)len;
}

static void write_block(struct spill *s)
{
    struct buf sealed = {.tag = MEM_JOURNAL};
    struct bytes block = buf_bytes(&s->newest);
    if (cipher_writes()) {
        (void)buf_room(&sealed, block.len + CIPHER_BYTES);
        if (!cipher_seal(&sealed, block)) s->rc = RC_NOMEM;
        block = buf_bytes(&sealed);
    }
    const struct block_head head = {block.len, xxh3(block)};
    write_bytes(s, &head, sizeof head);
    write_bytes(s, block.data, block.len);
    buf_free(&sealed);
    s->newest.len = 0;
}

void spill_add(struct spill *s, const struct journal_head *head, const struct bytes *args,
               uint32_t argc)
{
    if (s->rc != RC_OK) return;
    buf_add(&s->newest, head, sizeof *head);
    buf_add(&s->newest, &argc, sizeof argc);
    for (uint32_t i = 0; i < argc; i++) {
        buf_add(&s->newest, &args[i].len, sizeof args[i].len);
        buf_add_bytes(&s->newest, args[i]);
    }
    if (s->newest.len >= SPILL_BLOCK_BYTES) write_block(s);
}

/* ---- Reading */

static bool read_bytes(struct spill *s, void *into, size_t len)
{
    if (pread(s->fd, into, len, s->begin) != (ssize_t)len) return false;
    s->begin += (off_t)len;
    return true;
}

static enum rc read_block(struct spill *s, struct buf *out)
{
    struct buf sealed = {.tag = MEM_JOURNAL}, *stored = cipher_writes() ? &sealed : out;
    struct block_head head;
    if (!read_bytes(s, &head, sizeof head) || head.len > (uint64_t)(s->end - s->begin))
        return RC_IO;
    enum rc rc = read_bytes(s, buf_room(stored, head.len), head.len) ? RC_OK : RC_IO;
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

static void append_block(struct journal *log, const struct buf *block)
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
        journal_append(log, &head, (const void *)args.data, argc);
    }
    buf_free(&args);
}

enum rc spill_move(struct spill *s, struct journal *log)
{
    struct buf block = {.tag = MEM_JOURNAL};
    if (s->rc != RC_OK) return s->rc;
    if (s->begin == s->end) {
        append_block(log, &s->newest);
        s->newest.len = 0;
        return RC_OK;
    }
    s->rc = read_block(s, &block);
    if (s->rc == RC_OK) append_block(log, &block);
    buf_free(&block);
    return s->rc == RC_OK ? RC_AGAIN : s->rc;
}
