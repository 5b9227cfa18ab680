/* node/data/persistence/dump_file.c: block-wise encryption and decryption of RDB files, on the
 * caller's thread. dump_file.h shows the format. */
#include "node/data/persistence/dump_file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

#include "shard/base/file_mode.h"
#include "shard/base/mem.h"

#define MAGIC "MOONENC1"
#define HEAD_BYTES 32u
#define STORED_BYTES (DUMP_BLOCK_BYTES + CIPHER_TAG_BYTES)

static int put(int fd, const uint8_t *data, size_t len)
{
    while (len > 0) {
        ssize_t n = write(fd, data, len < 1u << 30 ? len : 1u << 30);
        if (n < 0 && errno != EINTR) return errno;
        if (n <= 0) continue;
        data += n;
        len -= (size_t)n;
    }
    return 0;
}

static void block_make(struct dump_file *f)
{
    f->block = mem_alloc(MEM_NODE, STORED_BYTES);
}

/* ---- Writing a file, with optional encryption. */

int dump_file_begin(struct dump_file *f, int fd)
{
    uint8_t head[HEAD_BYTES] = MAGIC;
    *f = (struct dump_file){.fd = fd, .encrypted = cipher_writes()};
    if (!f->encrypted) return 0;
    f->cipher = cipher_new(f->head);
    memcpy(head + sizeof MAGIC - 1, f->head, sizeof f->head);
    block_make(f);
    return put(fd, head, sizeof head);
}

static int put_block(struct dump_file *f)
{
    cipher_encrypt(f->cipher, f->number++, bytes_view(NULL, 0), f->block, f->used,
                   f->block + f->used);
    size_t len = f->used + CIPHER_TAG_BYTES;
    f->used = 0;
    return put(f->fd, f->block, len);
}

int dump_file_write(struct dump_file *f, struct bytes b)
{
    if (!f->encrypted) return put(f->fd, b.data, b.len);
    int err = 0;
    while (b.len > 0 && err == 0) {
        size_t n = DUMP_BLOCK_BYTES - f->used < b.len ? DUMP_BLOCK_BYTES - f->used : b.len;
        memcpy(f->block + f->used, b.data, n);
        f->used += n;
        b = bytes_view(b.data + n, b.len - n);
        if (f->used == DUMP_BLOCK_BYTES) err = put_block(f);
    }
    return err;
}

int dump_file_end(struct dump_file *f)
{
    return f->encrypted && f->used > 0 ? put_block(f) : 0;
}

void dump_file_free(struct dump_file *f)
{
    cipher_free(f->cipher);
    mem_free(MEM_NODE, f->block, STORED_BYTES);
    f->cipher = NULL;
    f->block = NULL;
}

/* ---- Reading a file, decrypting it if needed. */

static int64_t read_all(struct io *io, int fd, uint8_t *into, size_t len, uint64_t offset)
{
    size_t done = 0;
    while (done < len) {
        int64_t n = io->ops->file_pread(io, fd, into + done, len - done, offset + done);
        if (n < 0 && n != -EINTR) return n;
        if (n == 0) break;
        if (n > 0) done += (size_t)n;
    }
    return (int64_t)done;
}

int64_t dump_file_open(struct dump_file *f, struct io *io, int fd, uint64_t size)
{
    uint8_t head[HEAD_BYTES];
    *f = (struct dump_file){.fd = fd, .plain_bytes = size, .number = UINT64_MAX};
    int64_t n = read_all(io, fd, head, sizeof head, 0);
    if (n < (int64_t)sizeof head || memcmp(head, MAGIC, sizeof MAGIC - 1) != 0)
        return n < 0 ? n : 0;
    f->encrypted = true;
    memcpy(f->head, head + sizeof MAGIC - 1, sizeof f->head);
    uint64_t body = size - HEAD_BYTES, rest = body % STORED_BYTES;
    f->plain_bytes = body / STORED_BYTES * DUMP_BLOCK_BYTES +
                     (rest > CIPHER_TAG_BYTES ? rest - CIPHER_TAG_BYTES : 0);
    block_make(f);
    return 0;
}

static int64_t load_block(struct dump_file *f, struct io *io, uint64_t number, const char **why)
{
    int64_t n = read_all(io, f->fd, f->block, STORED_BYTES, HEAD_BYTES + number * STORED_BYTES);
    f->number = UINT64_MAX;
    if (n < 0) return n;
    *why = "it ends within an encrypted block";
    if (n <= (int64_t)CIPHER_TAG_BYTES) return -EIO;
    f->used = (size_t)n - CIPHER_TAG_BYTES;
    enum rc rc = cipher_decrypt(&f->cipher, f->head, number, bytes_view(NULL, 0),
                                bytes_view(f->block, f->used), f->block + f->used, f->block);
    *why = rc == RC_NOTFOUND ? "encrypted with a key that encryption-key-file does not hold"
                             : "damaged: an encrypted block fails authentication";
    if (rc != RC_OK) return -EIO;
    f->number = number;
    *why = NULL;
    return 0;
}

int64_t dump_file_pread(struct dump_file *f, struct io *io, void *into, size_t len, uint64_t offset,
                        const char **why)
{
    *why = NULL;
    if (!f->encrypted) return io->ops->file_pread(io, f->fd, into, len, offset);
    uint64_t number = offset / DUMP_BLOCK_BYTES;
    size_t at = (size_t)(offset % DUMP_BLOCK_BYTES);
    int64_t err = f->number == number ? 0 : load_block(f, io, number, why);
    if (err < 0) return err;
    size_t n = at < f->used ? f->used - at : 0;
    if (n > len) n = len;
    memcpy(into, f->block + at, n);
    return (int64_t)n;
}

/* ---- moon --decrypt-dump */

static int64_t copy(struct dump_file *f, struct io *io, int to, const char **why)
{
    uint8_t *piece = mem_alloc(MEM_NODE, DUMP_BLOCK_BYTES);
    int64_t n = 1;
    for (uint64_t at = 0; at < f->plain_bytes && n > 0; at += (uint64_t)n) {
        n = dump_file_pread(f, io, piece, DUMP_BLOCK_BYTES, at, why);
        int err = n > 0 ? put(to, piece, (size_t)n) : 0;
        if (err != 0) n = -err;
    }
    mem_free(MEM_NODE, piece, DUMP_BLOCK_BYTES);
    return n < 0 ? n : 0;
}

int dump_file_decrypt(struct io *io, const char *source, const char *target)
{
    struct dump_file f = {.fd = -1};
    const char *why = NULL;
    int from = open(source, O_RDONLY | O_CLOEXEC);
    int to = open(target, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, SECRET_FILE_MODE);
    int64_t size = from < 0 || to < 0 ? -errno : io->ops->file_size(io, from);
    int64_t err = size < 0 ? size : dump_file_open(&f, io, from, (uint64_t)size);
    if (err == 0) err = copy(&f, io, to, &why);
    if (err == 0 && fsync(to) != 0) err = -errno;
    dump_file_free(&f);
    if (err == 0) return 0;
    (void)fprintf(stderr, "moon: %s: %s\n", source, why != NULL ? why : strerror((int)-err));
    return 1;
}
