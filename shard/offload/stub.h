/* shard/offload/stub.h: a stub is a cold record, either in the keyspace or detached from it. It
 * references one extent of the offload file, or a list of them if the value has several chunks, and
 * keeps them from being reused. */
#ifndef MOON_OFFLOAD_STUB_H
#define MOON_OFFLOAD_STUB_H

#include "shard/offload/codec.h"
#include "shard/offload/entry.h"

/* Both functions create a stub outside the keyspace, which stub_free() frees. stub_new() takes over
 * the references to the extents. */
struct record *stub_new(const struct record *like, const struct extent *chunks, uint32_t count);
struct record *stub_clone(const struct record *stub);
/* Clones a single-chunk stub, without its stand-in (an engine's in-memory placeholder). Unlike with
 * stub_clone(), the clone never shares a list of chunks, so it keeps pointing to the same extent
 * when compaction moves the original. */
struct record *stub_clone_in_place(const struct record *stub);
void stub_free(struct record *stub);

uint32_t stub_chunks(const struct record *stub);
struct extent stub_chunk(const struct record *stub, uint32_t number);
void stub_move_chunk(struct record *stub, uint32_t number, struct extent to);
/* Returns true if r, which may be NULL or resident, is a stub of the same bytes on disk. */
bool stub_is_same(const struct record *stub, const struct record *r);

/* Reads the stub's value from disk and returns it as a new in-memory record. Blocks. */
struct record *stub_read_now(const struct record *stub);

/* A loader reads a stub's value without blocking, up to this many chunks ahead. The stub must
 * outlive the loader. */
#define LOADER_READS 4u
struct loader {
    const struct record *stub;
    void (*can_step)(void *ctx); /* Optional. Called when a read has finished. */
    void *ctx;
    uint32_t started, fed;
    struct decoder decoder;
    struct store_read reads[LOADER_READS];
};
void loader_begin(struct loader *l, const struct record *stub, void (*can_step)(void *), void *ctx);
bool loader_can_step(const struct loader *l);
/* Decodes one chunk. Returns the record after the last chunk, and otherwise NULL. */
struct record *loader_step(struct loader *l);

#endif
