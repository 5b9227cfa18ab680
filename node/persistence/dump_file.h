/* node/persistence/dump_file.h: an RDB file as it lies on the disk: as it is, or, where encryption-at-rest is on, in blocks that are encrypted
 * one by one, so that any place of it can be read:
 *
 *     MOONENC1 | head of the cipher, 16 bytes | 8 zeros | block 0 | tag | block 1 | tag | …
 *
 * Blocks have 65,536 bytes, the last one what is left. One thread. */
#ifndef MOON_NODE_PERSISTENCE_DUMP_FILE_H
#define MOON_NODE_PERSISTENCE_DUMP_FILE_H

#include "shard/rt/cipher.h"
#include "shard/rt/io.h"

#define DUMP_BLOCK_BYTES (64u << 10)

struct dump_file {
    int fd;
    struct cipher *cipher; /* NULL: it is not encrypted, or nothing was read yet */
    uint8_t head[CIPHER_HEAD_BYTES];
    bool encrypted;
    uint8_t *block; /* the one that is being filled, or was read last */
    size_t used;
    uint64_t number;      /* of that block */
    uint64_t plain_bytes; /* reading: of the whole */
};

/* An empty file, open for writing. 0, or an errno. What was given last counts after dump_file_end(). */
int dump_file_begin(struct dump_file *f, int fd);
int dump_file_write(struct dump_file *f, struct bytes b);
int dump_file_end(struct dump_file *f);

/* An open file of `size` bytes. Then bytes as they were before they were encrypted, or -errno; *why (static text) if the
 * reason is no errno. */
int64_t dump_file_open(struct dump_file *f, struct io *io, int fd, uint64_t size);
int64_t dump_file_pread(struct dump_file *f, struct io *io, void *into, size_t len, uint64_t offset,
                        const char **why);
void dump_file_free(struct dump_file *f); /* does not close fd */

/* `moon --decrypt-dump SOURCE TARGET`, for moonctl export. The exit status. */
int dump_file_decrypt(struct io *io, const char *source, const char *target);

#endif
