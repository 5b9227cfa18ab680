/* shard/exec/ask_hints.h: what an engine and the node exchange about a query that may go to other
 * nodes, beside the question itself. Shards need none of it. */
#ifndef MOON_EXEC_ASK_HINTS_H
#define MOON_EXEC_ASK_HINTS_H

#include <stdbool.h>
#include <stdint.h>

struct arena;

/* The time that one node has taken to answer, over all rounds of a query. */
struct ask_time {
    struct ask_time *next;
    const char *node, *address;
    bool is_replica;
    uint64_t ns, rounds;
};
struct ask_times {
    struct arena *arena; /* The entries go here. */
    struct ask_time *first;
};

struct ask_hints {
    uint64_t deadline_ns; /* On the monotonic clock, or 0 if there is none. */
    struct ask_times
        *times; /* NULL, or where to add each node's time. It must outlive the round. */
};
extern _Thread_local struct ask_hints engine_ask_hints; /* Set during a call of engine_ask(). */

/* Who can answer a question (engine_indexes.reach). */
#define ASK_SLOTS_MAX 16u
struct ask_reach {
    bool spares_primaries; /* A replica can answer, and its primary need not hear of it. */
    uint32_t slots_count;  /* 0 if the keys in question can be in any slot. */
    uint16_t slots[ASK_SLOTS_MAX];
};

#endif
