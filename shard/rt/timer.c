/* shard/rt/timer.c: a timer wheel with eleven levels of 64 slots. Each level covers six bits of the
 * time, so every 64-bit time has a place.
 *
 * A timer is on the level of the highest six-bit digit in which its time differs from the wheel's
 * time, in the slot of its own digit. So all timers of a level fire before those of higher levels,
 * and the first used slot of the lowest used level holds the earliest timers. Arming and cancelling
 * are O(1), and a timer moves down at most ten times. The wheel advances from one used slot to the
 * next, so a clock that jumps ahead by years costs only the timers that are due.
 *
 * A slot keeps its timers in the order of arming, and so does moving down. Timers with equal times
 * therefore fire first in, first out. */
#include "shard/rt/timer.h"

#include <stddef.h>

#include "shard/base/assert.h"
#include "shard/base/mem.h"

#define DIGIT_BITS 6u
#define SLOTS (1u << DIGIT_BITS)
#define LEVELS ((64 + DIGIT_BITS - 1) / DIGIT_BITS)

struct list {
    struct timer *head, **tail;
};
struct timer_wheel {
    uint64_t now_ms;
    struct list due;       /* timers that were armed for a past time; the next advance fires them */
    struct list firing;    /* timers that the current advance has taken out */
    uint64_t used[LEVELS]; /* one bit for each slot that has timers */
    struct list slot[LEVELS][SLOTS];
};

static void list_init(struct list *l)
{
    l->head = NULL;
    l->tail = &l->head;
}

static void list_push(struct list *l, struct timer *t)
{
    t->next = NULL;
    t->prev_link = l->tail;
    *l->tail = t;
    l->tail = &t->next;
}

static void list_remove(struct list *l, struct timer *t)
{
    *t->prev_link = t->next;
    if (t->next != NULL)
        t->next->prev_link = t->prev_link;
    else
        l->tail = t->prev_link;
    t->next = NULL;
    t->prev_link = NULL;
}

/* Moves all timers of `from` to the end of `to`. */
static void list_append(struct list *to, struct list *from)
{
    if (from->head == NULL) return;
    *to->tail = from->head;
    from->head->prev_link = to->tail;
    to->tail = from->tail;
    list_init(from);
}

struct timer_wheel *timer_wheel_new(uint64_t now_ms)
{
    struct timer_wheel *w = mem_zalloc(MEM_RT, sizeof *w);
    w->now_ms = now_ms;
    list_init(&w->due);
    list_init(&w->firing);
    for (uint32_t level = 0; level < LEVELS; level++)
        for (uint32_t i = 0; i < SLOTS; i++)
            list_init(&w->slot[level][i]);
    return w;
}

void timer_wheel_free(struct timer_wheel *w)
{
    mem_free(MEM_RT, w, sizeof *w);
}

static uint32_t level_of(const struct timer_wheel *w, uint64_t at_ms)
{
    assert(at_ms > w->now_ms);
    return (63u - (uint32_t)__builtin_clzll(at_ms ^ w->now_ms)) / DIGIT_BITS;
}

static uint32_t digit(uint64_t time_ms, uint32_t level)
{
    return (uint32_t)(time_ms >> (level * DIGIT_BITS)) & (SLOTS - 1);
}

static void wheel_push(struct timer_wheel *w, struct timer *t)
{
    uint32_t level = level_of(w, t->at_ms);
    uint32_t i = digit(t->at_ms, level);
    list_push(&w->slot[level][i], t);
    w->used[level] |= 1ull << i;
}

void timer_arm(struct timer_wheel *w, struct timer *t, uint64_t at_ms)
{
    if (timer_armed(t)) timer_cancel(w, t);
    t->at_ms = at_ms;
    if (at_ms <= w->now_ms)
        list_push(&w->due, t);
    else
        wheel_push(w, t);
}

void timer_cancel(struct timer_wheel *w, struct timer *t)
{
    if (!timer_armed(t)) return;
    if (t->at_ms <= w->now_ms) {
        /* Naming the right list matters only if the timer is its last entry, and then the list's
         * tail pointer identifies it. */
        list_remove(w->due.tail == &t->next ? &w->due : &w->firing, t);
        return;
    }
    uint32_t level = level_of(w, t->at_ms);
    uint32_t i = digit(t->at_ms, level);
    struct list *l = &w->slot[level][i];
    list_remove(l, t);
    if (l->head == NULL) w->used[level] &= ~(1ull << i);
}

/* Finds the first used slot of the lowest used level, and the time at which it begins. Returns
 * false if the wheel is empty. */
static bool first_slot(const struct timer_wheel *w, uint32_t *level_out, uint32_t *slot_out,
                       uint64_t *at_out)
{
    uint32_t level = 0;
    while (level < LEVELS && w->used[level] == 0)
        level++;
    if (level == LEVELS) return false;
    uint32_t i = (uint32_t)__builtin_ctzll(w->used[level]);
    uint32_t shift = level * DIGIT_BITS;
    uint64_t above =
        shift + DIGIT_BITS < 64 ? w->now_ms >> (shift + DIGIT_BITS) << (shift + DIGIT_BITS) : 0;
    *level_out = level;
    *slot_out = i;
    *at_out = above | (uint64_t)i << shift;
    return true;
}

/* Advances the wheel to the start of a slot. Its timers that are due move to `firing`, and the
 * others to lower levels. */
static void take_slot(struct timer_wheel *w, uint32_t level, uint32_t i, uint64_t at_ms)
{
    struct list taken;
    list_init(&taken);
    list_append(&taken, &w->slot[level][i]);
    w->used[level] &= ~(1ull << i);
    w->now_ms = at_ms;
    while (taken.head != NULL) {
        struct timer *t = taken.head;
        list_remove(&taken, t);
        if (t->at_ms <= at_ms)
            list_push(&w->firing, t);
        else
            wheel_push(w, t);
    }
}

void timer_advance(struct timer_wheel *w, uint64_t now_ms)
{
    assert(w->firing.head == NULL); /* A callback must not call this function. */
    list_append(&w->firing, &w->due);
    uint32_t level = 0, i = 0;
    uint64_t at_ms = 0;
    while (first_slot(w, &level, &i, &at_ms) && at_ms <= now_ms)
        take_slot(w, level, i, at_ms);
    if (now_ms > w->now_ms) w->now_ms = now_ms;
    while (w->firing.head != NULL) {
        struct timer *t = w->firing.head;
        list_remove(&w->firing, t);
        t->fire(t);
    }
}

uint64_t timer_wait_ms(const struct timer_wheel *w, uint64_t now_ms)
{
    if (w->due.head != NULL) return 0;
    uint32_t level = 0, i = 0;
    uint64_t at_ms = 0;
    if (!first_slot(w, &level, &i, &at_ms)) return UINT64_MAX;
    return at_ms > now_ms ? at_ms - now_ms : 0;
}
