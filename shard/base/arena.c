/* shard/base/arena.c: an arena is a list of scratch blocks, newest first. Rewinding to the
 * beginning keeps one block of the usual size, so that the next command needs no heap allocation.
 * Under sanitizers every allocation is a separate block, so that overruns and uses after a rewind
 * are detected. */
#include "shard/base/arena.h"

#include "shard/base/arena_steps.h"
#include "shard/base/assert.h"
#include "shard/base/memory/account.h"
#include "shard/base/minmax.h"

#define ARENA_BLOCK_BYTES ((size_t)32 << 10)

struct arena_block {
    struct arena_block *prev;
    size_t bytes; /* The size includes this header. */
};
static_assert(sizeof(struct arena_block) == 16, "what follows is 16-byte aligned");

void arena_init(struct arena *a)
{
    *a = (struct arena){0};
}

static uint8_t *block_start(struct arena_block *b)
{
    return (uint8_t *)(b + 1);
}

static uint8_t *block_end(struct arena_block *b)
{
    return (uint8_t *)b + b->bytes;
}

static void pop(struct arena *a)
{
    struct arena_block *b = a->head;
    a->head = b->prev;
    if (a->meter != NULL) a->meter->bytes -= b->bytes;
    mem_free(MEM_EXEC, b, b->bytes);
}

void *arena_last_block(const struct arena *a, size_t *bytes_out)
{
    if (a->head == NULL) return NULL;
    *bytes_out = a->head->bytes - sizeof *a->head;
    return a->head + 1;
}

void arena_free_step(struct arena *a)
{
    if (a->head != NULL) pop(a);
    if (a->head == NULL) a->next = a->end = NULL;
}

void arena_begin_small(struct arena *a, size_t bytes)
{
    assert(a->head == NULL && a->meter == NULL);
    bytes = mem_good_size(bytes + sizeof *a->head);
    if (bytes >= ARENA_BLOCK_BYTES) return;
    a->head = mem_alloc(MEM_EXEC, bytes);
    *a->head = (struct arena_block){.bytes = bytes};
    a->next = block_start(a->head);
    a->end = block_end(a->head);
}

void arena_init_shared(struct arena *a)
{
    uint64_t payer = account_enter(0);
    arena_init(a);
    (void)arena_alloc(a, 1);
    arena_rewind(a, (struct arena_mark){0});
    (void)account_enter(payer);
}

size_t arena_bytes(const struct arena *a)
{
    size_t bytes = 0;
    for (const struct arena_block *b = a->head; b != NULL; b = b->prev)
        bytes += b->bytes;
    return bytes;
}

void arena_disown(struct arena *a)
{
    for (struct arena_block *b = a->head; b != NULL; b = b->prev)
        account_disown(b, b->bytes);
}

void arena_free(struct arena *a)
{
    while (a->head != NULL)
        pop(a);
    arena_init(a);
}

__attribute__((noinline)) void *arena_alloc_slow(struct arena *a, size_t bytes)
{
    size_t block_bytes = bytes + sizeof(struct arena_block);
    assert(block_bytes > bytes);
#ifndef MOON_SANITIZE
    block_bytes = max_u64(block_bytes, ARENA_BLOCK_BYTES);
#endif
    if (a->meter != NULL) {
        a->meter->grows(a->meter, block_bytes);
        a->meter->bytes += block_bytes;
    }
    struct arena_block *b = mem_alloc(MEM_EXEC, block_bytes);
    *b = (struct arena_block){.prev = a->head, .bytes = block_bytes};
    a->head = b;
    a->next = block_start(b) + bytes;
    a->end = block_end(b);
    return block_start(b);
}

__attribute__((noinline)) void arena_rewind_slow(struct arena *a, struct arena_mark mark)
{
    /* A mark taken on an empty arena has no block. It means the position before the first block. */
#ifndef MOON_SANITIZE
    while (a->head != NULL && a->head->prev != mark.head)
        pop(a);
    if (mark.head == NULL && a->head != NULL && a->head->bytes == ARENA_BLOCK_BYTES) {
        a->next = block_start(a->head);
        a->end = block_end(a->head);
        return;
    }
#endif
    while (a->head != mark.head) {
        /* The assertion fails if the mark belongs to another arena, or if the arena was already
         * rewound past it. */
        assert(a->head != NULL);
        pop(a);
    }
    a->next = mark.next;
    a->end = mark.head != NULL ? block_end(mark.head) : NULL;
}
