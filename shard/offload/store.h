/* shard/offload/store.h: one shard's file, an array of blocks. Entries are appended to a block in memory, which is written once,
 * when it is full, and used again when none of its entries is referenced any more. The file has no name, so it goes with
 * the process however that ends, and it is never synced. Spare blocks become holes, so the file takes less space when
 * values go. */
#ifndef MOON_OFFLOAD_STORE_H
#define MOON_OFFLOAD_STORE_H

#include "shard/base/buf.h"
#include "shard/offload/stats.h"
#include "shard/rt/cipher.h"
#include "shard/rt/io.h"
#include "shard/types/cold.h"

#define STORE_BLOCK_BYTES (256u << 10)
#define STORE_GRADES 8u /* Written blocks are listed by how many eighths of them are live. */

struct block {
    struct cold_owner owner; /* It must be the first field. */
    struct store *store;
    /* These link one of the store's lists. `link` is NULL if it is in none. */
    struct block *next, **link;
    struct block_write *write; /* Its bytes, until they are on disk. */
    struct unsaved *unsaved;   /* The values in it that a snapshot wants (saving.c). */
    struct block *unsaved_next;
    uint64_t serial; /* It changes each time the block is filled. */
    uint32_t index, used;
    uint32_t live; /* The live bytes, counted once for each reference. */
    bool graded;
};

struct extent {
    struct block *block;
    uint32_t offset, bytes;
};

struct store {
    struct io *io;
    struct tier_stats *stats;
    uint32_t shards; /* Each shard gets an equal share of the size limit. */
    int fd;          /* -1 until the file is created. */
    uint32_t align;  /* The alignment of reads and writes. */
    uint32_t blocks; /* Holes do not count. */
    uint32_t free_count, writing, failed_count;
    uint64_t serials;
    struct block *open, *free, *holes, *failed, *set_aside, *graded[STORE_GRADES];
    struct block *punched; /* The block that is becoming a hole, or NULL. */
    struct io_op punch;
    bool lacks_holes; /* The file system cannot punch holes. */
    /* entry.c */
    struct cipher *encrypts, *decrypts;
    uint8_t cipher_head[CIPHER_HEAD_BYTES];
    struct buf packed, plain, unpacked;
    uint32_t incompressible; /* The number of chunks since the last one that was compressed. */
};

/* Creates an unnamed file in the directory. Returns -1 and sets errno if that fails. */
MUST_CHECK int store_open_file(const char *dir);
/* Creates the store's file unless it exists. Returns false if that fails. */
bool store_has_file(struct store *s);
/* Call it once a second. It retries failed writes, lets blocks that were set aside be compacted
 * again, and gives spare blocks back to the file system. */
void store_tend(struct store *s);

/* Are so many blocks free? Grows the file if it may. */
bool store_has_free(struct store *s, uint32_t blocks);
/* Enough writes are under way: one more would block. */
bool store_is_busy(const struct store *s);
/* Room for an entry, to be filled at once. The caller has seen a free block, and owns a reference to *at_out. */
uint8_t *store_append(struct store *s, uint32_t bytes, struct extent *at_out);
void store_flush(struct store *s); /* Writes the open block even though it is not full. */

void extent_retain(struct extent e);
void extent_release(struct extent e);
/* Returns the extent of a cold record whose value is one entry. The record owns a reference. */
static inline struct extent extent_of(const struct record_out *place)
{
    return (struct extent){.block = place->ptr, .offset = place->len, .bytes = place->cap};
}
static inline struct record_out extent_place(struct extent e)
{
    return (struct record_out){.ptr = e.block, .len = e.offset, .cap = e.bytes};
}

/* The emptiest written block with fewer than so many eighths live, or NULL. */
struct block *store_emptiest(const struct store *s, uint32_t eighths);
void store_set_aside(struct block *b); /* store_emptiest() then skips the block for a while. */

/* A read keeps its block from being used again until store_read_end(). If it fails the process ends. */
struct store_read {
    struct io_op op;
    struct extent at;
    const uint8_t *data;     /* It is NULL until the data has arrived. */
    void (*done)(void *ctx); /* It may be NULL, and is not called if the data was there at once. */
    void *ctx;
    uint8_t *buffer;
    uint32_t buffer_bytes;
};
void store_read(struct store_read *r, struct extent at, void (*done)(void *ctx), void *ctx);
void store_read_now(struct store_read *r, struct extent at); /* This call blocks. */
void store_read_end(struct store_read *r);
COLD void store_lost(struct extent at, const char *why) __attribute__((noreturn));

#endif
