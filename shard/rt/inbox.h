/* shard/rt/inbox.h: a list to which any thread adds, and which one thread takes whole, in the order
 * of insertion. The link is embedded in the item, so adding never fails or allocates. An item must
 * not be added again before it has been taken. */
#ifndef MOON_RT_INBOX_H
#define MOON_RT_INBOX_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>

struct inbox_link {
    struct inbox_link *next;
};
struct inbox {
    _Atomic(struct inbox_link *) newest;
};

/* Adds several items atomically. Each must already link to the one before it, from `last` back to
 * `first`. */
static inline void inbox_add_all(struct inbox *in, struct inbox_link *first,
                                 struct inbox_link *last)
{
    struct inbox_link *newest = atomic_load_explicit(&in->newest, memory_order_relaxed);
    do
        first->next = newest;
    while (!atomic_compare_exchange_weak_explicit(&in->newest, &newest, last, memory_order_seq_cst,
                                                  memory_order_relaxed));
}

/* Adds one item. The store is sequentially consistent, as in mailbox_publish(), so it is ordered
 * before the wake-up that follows. */
static inline void inbox_add(struct inbox *in, struct inbox_link *link)
{
    inbox_add_all(in, link, link);
}

/* True if the inbox has items. The load is sequentially consistent, so it is safe as the last check
 * before sleeping. */
static inline bool inbox_pending(const struct inbox *in)
{
    return atomic_load_explicit(&in->newest, memory_order_seq_cst) != NULL;
}

/* Returns the oldest item, linked to the later ones, or NULL if the inbox is empty. */
static inline struct inbox_link *inbox_take(struct inbox *in)
{
    if (atomic_load_explicit(&in->newest, memory_order_relaxed) == NULL) return NULL;
    struct inbox_link *newest = atomic_exchange_explicit(&in->newest, NULL, memory_order_acquire);
    struct inbox_link *oldest = NULL;
    while (newest != NULL) {
        struct inbox_link *before = newest->next;
        newest->next = oldest;
        oldest = newest;
        newest = before;
    }
    return oldest;
}

#endif
