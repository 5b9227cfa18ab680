/* shard/types/stream_priv.h: declarations shared by the stream files: stream.c (entries),
 * stream_group.c (consumer groups), stream_idmp.c (producers), stream_node.c (importing and
 * exporting blocks), stream_compact.c and stream_full.c (the operations that all types have). */
#ifndef MOON_TYPES_STREAM_PRIV_H
#define MOON_TYPES_STREAM_PRIV_H

#include "shard/types/stream.h"

/* A block of stream entries, packed (ds/listpack.h) as Redis packs them, but without the two counts
 * that Redis writes in front. The layout of `data` is:
 *
 *     n | field 1 … field n | 0 |  entry  entry  …                    the names of the first entry's fields
 *     entry:  flags | ms | seq | value 1 … value n | 3 + n                     flags 2: it has these fields
 *             flags | ms | seq | n | field | value | … | 4 + 2 n               others
 *
 * ms and seq are relative to the block's first ID. An entry's last number is its count of elements,
 * for iterating backwards. Flag 1 marks a deleted entry. The flags take two bytes whatever they
 * are, so nothing moves when an entry is deleted. */
struct stream_block {
    struct stream_id first; /* The block's key in the tree. */
    uint32_t live, dead;    /* The numbers of live and deleted entries. */
    uint32_t begin;         /* The offset of the first entry in `data`. */
    uint32_t used, cap;     /* The used and allocated bytes of `data`. */
    uint8_t data[];
};
enum { ENTRY_DELETED = 1, ENTRY_SAME_FIELDS = 2 };

size_t stream__block_bytes(const struct stream_block *b); /* Returns the block's memory. */

/* Appends a copy of a block, without updating the stream's own counts. */
MUST_CHECK bool stream__try_append_block(struct stream *s, const struct stream_block *head,
                                         const uint8_t *data);
/* Returns an empty stream to hold parts that are freed later, or NULL if memory runs out. */
struct record *stream__try_new_rest(void);
/* Frees about *max elements of a group. Returns true when the group is completely freed. */
bool stream__free_group_slice(struct stream *s, struct stream_group *g, uint32_t *max);
bool stream__free_idmp_slice(struct stream *s, uint32_t *max);
MUST_CHECK bool stream__try_copy_groups(const struct stream *from, struct stream *to);
MUST_CHECK bool stream__try_copy_idmp(const struct stream *from, struct stream *to);
bool stream__check_groups(const struct stream *s, uint64_t *bytes);
bool stream__check_idmp(const struct stream *s, uint64_t *bytes);

bool stream__compact(void **full, uint64_t at[static 4]); /* See value_compact(). */

/* Returns a pending entry's key in its group's `times`. */
static inline struct stream_id stream__time_key(const struct stream_nack *n)
{
    return (struct stream_id){.ms = (uint64_t)n->delivered_ms, .seq = n->order};
}

struct bytes stream__group_key(const void *item);
struct bytes stream__consumer_key(const void *item);
struct bytes stream__producer_key(const void *item);
struct bytes stream__iid_key(const void *item);
/* Returns the item with this name in a tree of names, whose scores are all 0, or NULL. */
void *stream__name_find(const struct bptree *names, struct bytes name, bptree_key_fn key_of);
/* Adds an item, and adds the tree's growth to *bytes. */
MUST_CHECK bool stream__name_try_add(struct bptree *names, void *item, bptree_key_fn key_of,
                                     uint64_t *bytes);
void stream__name_remove(struct bptree *names, const void *item, bptree_key_fn key_of,
                         uint64_t *bytes);

#endif
