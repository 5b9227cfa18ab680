/* node/data/persistence/dump_file.h: reads and writes an RDB file on disk, with optional encryption.
 * With encryption-at-rest, the file consists of separately encrypted blocks, so that it can be
 * read at any offset:
 *
 *   MOONENC1 | cipher header, 16 bytes | 8 zeros | block 0 | tag | block 1 | tag | …
 *
 * Every block but the last has 65,536 bytes. The calls block, and a dump_file belongs to one
 * thread. */
#ifndef MOON_NODE_DATA_PERSISTENCE_DUMP_FILE_H
#define MOON_NODE_DATA_PERSISTENCE_DUMP_FILE_H

#include "shard/rt/cipher.h"
#include "shard/rt/io.h"

#define DUMP_BLOCK_BYTES (64u << 10)

struct dump_file {
    int fd;
    struct cipher *cipher; /* NULL if the file is not encrypted, or nothing was read yet. */
    uint8_t head[CIPHER_HEAD_BYTES];
    bool encrypted;
    uint8_t *block; /* The block being filled, or the one read last. */
    size_t used;
    uint64_t number;      /* Index of the block in `block`. */
    uint64_t plain_bytes; /* When reading: the size of the decrypted file. */
};

/* The next functions write to an empty, open file and return 0 or an errno. The last block is
 * written only by dump_file_end(). */
int dump_file_begin(struct dump_file *f, int fd);
int dump_file_write(struct dump_file *f, struct bytes b);
int dump_file_end(struct dump_file *f);

/* The next functions read an open file of `size` bytes, decrypting it if needed. They return -errno
 * on failure. If the errno does not explain the failure, *why is set to a static text. */
int64_t dump_file_open(struct dump_file *f, struct io *io, int fd, uint64_t size);
int64_t dump_file_pread(struct dump_file *f, struct io *io, void *into, size_t len, uint64_t offset,
                        const char **why);
void dump_file_free(struct dump_file *f); /* Does not close the descriptor. */

/* Implements `moon --decrypt-dump SOURCE TARGET`, for moonctl export. Returns the exit status. */
int dump_file_decrypt(struct io *io, const char *source, const char *target);

#endif
