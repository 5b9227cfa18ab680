/* shard/types/types_priv.h: the operations of full encodings, which value.c and record.c need and
 * which are private to this folder. Each type defines one table of them, next to its full
 * encoding. */
#ifndef MOON_TYPES_TYPES_PRIV_H
#define MOON_TYPES_TYPES_PRIV_H

#include "shard/types/record.h"

/* The operations of a full encoding. `full` is the record's record_out.ptr. For hashes, sets and
 * sorted sets, it begins with their struct table. */
struct full_ops {
    uint64_t (*len)(const void *full);  /* Returns the number of elements. */
    size_t (*bytes)(const void *full);  /* Returns all its memory, in O(1). */
    uint64_t (*cost)(const void *full); /* Returns the number of steps that freeing takes. */
    /* Frees up to `max` steps' worth; true when `full` itself is gone. */
    bool (*free_slice)(void *full, uint32_t max);
    void *(*try_copy)(const void *full); /* Returns NULL if memory runs out. */
    bool (*check)(const void *full);
    /* Optional: one step of value_compact(). It may move `full` itself. */
    bool (*compact)(void **full, uint64_t at[static 4]);
};
extern const struct full_ops list_full_ops, hash_full_ops, set_full_ops, zset_full_ops,
    stream_full_ops, engine_full_ops;

/* Implements `compact` for a struct of `bytes` bytes that begins with its table. `tree_offset` is
 * the offset of a B+ tree over the same nodes, or 0 if it has none. */
bool full_compact_table(void **full, size_t bytes, uint64_t at[static 2],
                        void *(*move)(void *full, void *node), size_t tree_offset);

/* Returns the operations of a full record's type. It is defined in value.c. */
const struct full_ops *full_ops_of(const struct record *r);
/* Frees the structure at record_out.ptr, whatever its size; not the record. */
void full_free(struct record *r);

/* value_walk_begin() and value_walk_step() for a value of an engine. */
struct engine_value;
struct value_walk;
void engine_walk_begin(struct value_walk *w, struct engine_value *v);
bool engine_walk_step(struct value_walk *w);

struct engine_value;
/* Returns the snapshot walk that is saving the value, or NULL. */
struct value_walk *engine_value_walk(const struct engine_value *v);

#endif
