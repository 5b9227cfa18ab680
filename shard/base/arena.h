/* shard/base/arena.h: scratch memory with marks: all temporaries of a command, freed at once. */
#ifndef MOON_BASE_ARENA_H
#define MOON_BASE_ARENA_H

#include "shard/base/mem.h"

struct arena_block;
/* Counts the blocks of one or several arenas. `grows` is called before each is allocated, and need not return. */
struct arena_meter {
    size_t bytes;
    void (*grows)(struct arena_meter *m, size_t more);
};
struct arena {
    struct arena_block *head;
    uint8_t *next, *end;
    /* Optional: NULL if the arena's blocks are not counted. Set it only while the arena is
     * empty. */
    struct arena_meter *meter;
};
struct arena_mark {
    struct arena_block *head;
    uint8_t *next;
};

void arena_init(struct arena *a);
void arena_free(struct arena *a);
/* Returns uninitialised memory, aligned to 16 bytes. Aborts when out of memory, so callers must
 * bound the size. */
void *arena_alloc_slow(struct arena *a, size_t bytes);
static inline void *arena_alloc(struct arena *a, size_t bytes)
{
    size_t n = (bytes + 15) & ~(size_t)15;
    if (likely((size_t)(a->end - a->next) >= n)) {
        void *p = a->next;
        a->next += n;
        return p;
    }
    return arena_alloc_slow(a, n);
}
static inline struct arena_mark arena_mark(const struct arena *a)
{
    return (struct arena_mark){.head = a->head, .next = a->next};
}
void arena_rewind_slow(struct arena *a, struct arena_mark mark);
/* Frees everything that was allocated since the mark. Keeps at most one spare block. */
static inline void arena_rewind(struct arena *a, struct arena_mark mark)
{
    if (likely(a->head == mark.head))
        a->next = mark.next;
    else
        arena_rewind_slow(a, mark);
}

#endif
