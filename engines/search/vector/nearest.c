#include "engines/search/vector/nearest.h"

#include "shard/base/assert.h"
#include "shard/base/mem.h"

#define BEAM_MAX 16384u /* Beyond this size the farthest items are dropped, hidden or not. */

/* ---- The list of the nearest hits. */

/* Heap sift-down: places `key` in the hole at `at`, moving greater children up. */
static void sink(uint64_t *items, uint32_t count, uint32_t at, uint64_t key)
{
    for (uint32_t child; (child = 2 * at + 1) < count; at = child) {
        child += child + 1 < count && items[child + 1] > items[child];
        if (items[child] <= key) break;
        items[at] = items[child];
    }
    items[at] = key;
}

void nearest_push(struct nearest *n, uint64_t key)
{
    if (n->count == n->want) {
        if (n->want > 0 && key < n->items[0]) sink(n->items, n->count, 0, key);
        return;
    }
    if (n->count == n->cap) {
        uint32_t cap = n->cap == 0 ? 64 : n->cap * 2;
        n->items =
            mem_resize(MEM_EXEC, n->items, sizeof *n->items * n->cap, sizeof *n->items * cap);
        n->cap = cap;
    }
    uint32_t at = n->count++;
    for (; n->want != NEAREST_ALL && at > 0 && n->items[(at - 1) / 2] < key; at = (at - 1) / 2)
        n->items[at] = n->items[(at - 1) / 2];
    n->items[at] = key;
}

bool nearest_sort_some(struct nearest *n, uint64_t *done, uint64_t steps)
{
    uint64_t inner = n->count / 2, all = inner + n->count;
    for (; *done < all && steps > 0; ++*done, steps--) {
        if (*done < inner) {
            uint32_t i = (uint32_t)(inner - 1 - *done);
            sink(n->items, n->count, i, n->items[i]);
            continue;
        }
        uint32_t left = (uint32_t)(all - 1 - *done);
        uint64_t last = n->items[left];
        n->items[left] = n->items[0];
        sink(n->items, left, 0, last);
    }
    return *done < all;
}

void nearest_sort(struct nearest *n)
{
    (void)nearest_sort_some(n, &(uint64_t){0}, UINT64_MAX);
}

void nearest_free(struct nearest *n)
{
    mem_free(MEM_EXEC, n->items, sizeof *n->items * n->cap);
}

/* ---- The beam of candidates. */

void beam_begin(struct beam *b, uint32_t want)
{
    assert(want > 0);
    b->want = want;
    b->count = b->found = b->next = 0;
}

static void drop_last(struct beam *b)
{
    b->found -= (b->items[--b->count] & BEAM_HIDDEN) == 0;
}

/* Trims the beam to `want` results. Hidden (filtered or removed) nodes beyond the last result are
 * dropped too. */
static void cut(struct beam *b)
{
    while (b->found > b->want)
        drop_last(b);
    while (b->found == b->want && (b->items[b->count - 1] & BEAM_HIDDEN) != 0)
        drop_last(b);
}

void beam_push(struct beam *b, float distance, uint32_t node, bool hidden)
{
    uint64_t key = near_key(distance, node << 2 | (hidden ? BEAM_HIDDEN : 0));
    bool full = b->found == b->want || b->count == BEAM_MAX;
    if (full && key > b->items[b->count - 1]) return;
    if (b->count == BEAM_MAX) drop_last(b);
    if (b->count == b->cap) {
        uint32_t cap = b->cap == 0 ? 128 : b->cap * 2;
        b->items = mem_resize(scratch_tag(b->is_of_index), b->items, sizeof *b->items * b->cap,
                              sizeof *b->items * cap);
        b->cap = cap;
    }
    uint32_t at = beam_place(b, key);
    memmove(b->items + at + 1, b->items + at, sizeof *b->items * (b->count - at));
    b->items[at] = key;
    b->count++;
    b->found += !hidden;
    b->next = at < b->next ? at : b->next;
    cut(b);
}

uint32_t beam_next(struct beam *b)
{
    while (b->next < b->count && (b->items[b->next] & BEAM_WALKED) != 0)
        b->next++;
    if (b->next >= b->count) return UINT32_MAX;
    b->items[b->next] |= BEAM_WALKED;
    return beam_node(b->items[b->next++]);
}

void beam_free(struct beam *b)
{
    mem_free(scratch_tag(b->is_of_index), b->items, sizeof *b->items * b->cap);
}
