/* shard/offload/store.h: one shard's offload file, an array of blocks. Entries are appended to a
 * block in memory, which is written once, when it is full, and reused when none of its entries is
 * referenced any more. The file has no name, so it disappears however the process ends, and it is
 * never synced. Spare blocks become holes, so the file takes less space after values are
 * deleted. */
#ifndef MOON_OFFLOAD_STORE_H
#define MOON_OFFLOAD_STORE_H

#include "shard/base/buf.h"
#include "shard/offload/scrub.h"
#include "shard/offload/stats.h"
#include "shard/rt/cipher.h"
#include "shard/rt/io.h"
#include "shard/types/cold.h"

#define STORE_BLOCK_BYTES (256u << 10)
#define STORE_PAGE_BYTES 4096u
/* A block's entries are followed by a page of parity, the XOR of their pages (scrub.c). */
#define STORE_ENTRIES_BYTES (STORE_BLOCK_BYTES - STORE_PAGE_BYTES)
/* Written blocks are kept in lists by their share of live data, in eighths. */
#define STORE_GRADES 8u

struct block {
    struct cold_owner owner; /* It must be the first field. */
    struct store *store;
    /* Links in one of the store's block lists. `link` is NULL if the block is in no list. */
    struct block *next, **link;
    struct block_write *write; /* The block's contents, until they are on disk. */
    /* The values in this block that a snapshot has yet to save (saving.c). */
    struct unsaved *unsaved;
    struct block *unsaved_next;
    uint64_t serial; /* Changes each time the block is refilled. */
    uint32_t index, used;
    uint32_t live; /* The live bytes, counted once for each reference. */
    bool graded, is_damaged;
    struct block *older; /* The block that was allocated before this one. */
};

struct extent {
    struct block *block;
    uint32_t offset, bytes;
};

/* The state of scrub.c. `buffer` is NULL unless `block` is being read. */
struct store_scrub {
    struct io_op op;
    struct block *block;
    uint8_t *buffer;
    uint64_t serial, round;
};

struct store {
    struct io *io;
    struct tier_stats *stats;
    uint32_t shards; /* Each shard gets an equal share of the size limit. */
    int fd;          /* -1 until the file is created. */
    uint32_t align;  /* The alignment of reads and writes. */
    uint32_t blocks; /* The number of blocks in the file, not counting holes. */
    uint32_t free_count, writing, failed_count;
    uint64_t serials;
    struct block *open, *free, *holes, *failed, *set_aside, *graded[STORE_GRADES];
    /* The block whose disk space is being released by punching a hole, or NULL. */
    struct block *punched;
    struct io_op punch;
    struct block *newest;
    struct store_scrub scrub;
    bool lacks_holes; /* The file system cannot punch holes. */
    bool has_overdrawn;
    uint32_t granted_blocks; /* The size of the file before it was overdrawn. */
    /* The encryption state, used by entry.c. */
    struct cipher *encrypts, *decrypts;
    uint8_t cipher_head[CIPHER_HEAD_BYTES];
    struct buf packed, plain, unpacked;
    uint32_t incompressible; /* The number of chunks since the last one that was compressed. */
};

/* Creates an unnamed file in the directory. Returns -1 and sets errno if that fails. */
MUST_CHECK int store_open_file(const char *dir);
/* Creates the store's file unless it exists. Returns false if that fails. */
bool store_has_file(struct store *s);
/* Call it once a second. It retries failed writes, undoes store_set_aside(), and gives spare blocks
 * back to the file system. */
void store_tend(struct store *s);
void store_scrub(struct store *s); /* Verifies the next block, if a scrub is in progress. */
/* Pads the block's entries in `data` and adds their parity. Returns the number of bytes to write. */
uint32_t store_add_parity(const struct block *b, uint8_t *data);
/* Repairs a damaged page of the extent's block on the disk, and copies the extent's bytes to `out`.
 * Returns false if the damage is more than the parity can undo. It blocks. */
COLD bool store_mend(struct extent at, uint8_t *out);

/* True if at least `blocks` blocks are free. Grows the file for that if the limits allow. */
bool store_has_free(struct store *s, uint32_t blocks);
/* The same without the size limit, and with half of the space that is left for the WAL. */
bool store_overdraw(struct store *s, uint32_t blocks);
/* Like store_has_free(), but it leaves out the blocks that store_overdraw() has added. */
bool store_has_granted(struct store *s, uint32_t blocks);
/* True if the maximum number of writes is in flight, so that one more would block. */
bool store_is_busy(const struct store *s);
/* Returns space for an entry, which the caller must fill at once. The caller must have checked that
 * a block is free, and gets a reference to *at_out. */
uint8_t *store_append(struct store *s, uint32_t bytes, struct extent *at_out);
void store_flush(struct store *s); /* Writes the open block even though it is not full. */

void extent_retain(struct extent e);
void extent_release(struct extent e);
/* Returns the extent of a cold record whose value is one entry. The record owns a reference. */
static inline struct extent extent_of(const struct record_out *place)
{
    struct cold_place p = cold_unpack(place);
    return (struct extent){.block = place->ptr, .offset = p.offset, .bytes = p.bytes};
}

/* Returns the emptiest written block whose live data is below `eighths` eighths of its size, or
 * NULL. */
struct block *store_emptiest(const struct store *s, uint32_t eighths);
/* Makes store_emptiest() skip the block until the next store_tend(). */
void store_set_aside(struct block *b);

/* A read from the offload file. It keeps its block from being reused until store_read_end(). If the
 * read fails and the block cannot be repaired, the process exits. */
struct store_read {
    struct io_op op;
    struct extent at;
    const uint8_t *data; /* NULL until the data has arrived. */
    /* Optional completion callback. It is not called if the data was available immediately. */
    void (*done)(void *ctx);
    void *ctx;
    uint8_t *buffer;
    uint32_t buffer_bytes;
};
void store_read(struct store_read *r, struct extent at, void (*done)(void *ctx), void *ctx);
void store_read_now(struct store_read *r, struct extent at); /* This call blocks. */
void store_read_end(struct store_read *r);
COLD void store_lost(struct extent at, const char *why) __attribute__((noreturn));

#endif
