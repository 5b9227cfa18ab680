/* shard/offload/stub.h: stubs: cold records, in the keyspace or beside it. A stub names one extent, or a list of them if the
 * value has several chunks, and keeps them from being used again. */
#ifndef MOON_OFFLOAD_STUB_H
#define MOON_OFFLOAD_STUB_H

#include "shard/offload/codec.h"
#include "shard/offload/entry.h"

/* Both make a stub beside the keyspace, which stub_free() frees. The first takes over the references to the extents. */
struct record *stub_new(const struct record *like, const struct extent *chunks, uint32_t count);
struct record *stub_clone(const struct record *stub);
/* Clones a stub of one chunk, without its stand-in. Unlike stub_clone(), the clone never shares a
 * list of chunks, so it keeps naming the same extent when compaction moves the original. */
struct record *stub_clone_in_place(const struct record *stub);
void stub_free(struct record *stub);

uint32_t stub_chunks(const struct record *stub);
struct extent stub_chunk(const struct record *stub, uint32_t number);
void stub_move_chunk(struct record *stub, uint32_t number, struct extent to);
/* Returns true if r, which may be NULL or resident, is a stub of the same bytes on disk. */
bool stub_is_same(const struct record *stub, const struct record *r);

/* A resident record of the stub's key and value. Blocks. */
struct record *stub_read_now(const struct record *stub);

/* The same without blocking, a few chunks ahead. The stub must outlive it. */
#define LOADER_READS 4u
struct loader {
    const struct record *stub;
    void (*can_step)(void *ctx); /* Is called when a read has finished. It may be NULL. */
    void *ctx;
    uint32_t started, fed;
    struct decoder decoder;
    struct store_read reads[LOADER_READS];
};
void loader_begin(struct loader *l, const struct record *stub, void (*can_step)(void *), void *ctx);
bool loader_can_step(const struct loader *l);
/* Takes in one chunk. Returns the record after the last one, else NULL. */
struct record *loader_step(struct loader *l);

#endif
