/* shard/types/list.h: lists. Encodings: listpack (one packed chunk), quicklist (packed chunks in a
 * counted structure: index, range and trim in O(log chunks + chunk)). Elements are bytes; those
 * that are canonical integers are packed as such and read back the same. An element over the chunk
 * size gets a chunk of its own ("plain").
 *
 * Elements given to a changing call must not point into the record that it changes. */
#ifndef MOON_TYPES_LIST_H
#define MOON_TYPES_LIST_H

#include "shard/base/num.h"
#include "shard/types/record.h"

enum list_end { LIST_HEAD, LIST_TAIL };

/* Returns an empty list. */
MUST_CHECK struct record *list_try_new(struct bytes key, int64_t expire_ms);
uint64_t list_len(const struct record *r);
bool list_is_quick(const struct record *r); /* Returns true if Redis would call it a quicklist. */
/* Converts to the full encoding, whatever the size. Returns false if memory runs out. */
MUST_CHECK bool list_try_unpack(struct record **r, bool quick);
MUST_CHECK bool list_try_push(struct record **r, enum list_end end, struct bytes element);
/* Returns how many elements were pushed, which is fewer than `count` if memory runs out. */
MUST_CHECK uint32_t list_push_all(struct record **r, enum list_end end,
                                  const struct bytes *elements, uint32_t count);
/* Reads the element at one end, or returns false if the list is empty. It is borrowed until the
 * list changes, and an integer is written into tmp. */
MUST_CHECK bool list_peek(const struct record *r, enum list_end end, char tmp[NUM_I64_TEXT_MAX],
                          struct bytes *out);
/* Drops `count` existing elements from one end, and cannot fail. If the list becomes empty, the
 * caller must delete it. */
void list_drop(struct record **r, enum list_end end, uint64_t count);

/* Iterates from an index in either direction. A negative index counts from the tail. Any change
 * invalidates the iterator. */
struct list_iter {
    const struct record *record;
    const void *chunk; /* The current chunk, or NULL in a packed list. */
    uint64_t index;    /* The index of the next element. */
    /* The offset of the next element's start, or of its end when going backwards. */
    uint32_t at;
    int8_t step; /* The direction, +1 or -1. */
};
MUST_CHECK bool list_iter_start(const struct record *r, int64_t index, int step,
                                struct list_iter *it_out);
MUST_CHECK bool list_iter_next(struct list_iter *it, char tmp[NUM_I64_TEXT_MAX], struct bytes *out);

MUST_CHECK bool list_try_set(struct record **r, int64_t index,
                             struct bytes element); /* The index must exist. */
/* Inserts so that the new element has `index` (0 … len). */
MUST_CHECK bool list_try_insert(struct record **r, uint64_t index, struct bytes element);
/* Removes `count` elements from `index` on. */
void list_remove(struct record **r, uint64_t index, uint64_t count);
/* Removes up to `count` equal elements (all if it is 0), from the head or the tail, for LREM. */
uint64_t list_remove_equal(struct record **r, struct bytes element, uint64_t count, bool from_tail);

#endif
