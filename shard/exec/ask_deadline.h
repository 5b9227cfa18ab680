/* shard/exec/ask_deadline.h: passes a query's deadline from its engine to whatever engine_ask()
 * sends the query through. Shards time their own work, so only the wait for other nodes needs it. */
#ifndef MOON_EXEC_ASK_DEADLINE_H
#define MOON_EXEC_ASK_DEADLINE_H

#include <stdint.h>

/* During a call of engine_ask(): the deadline on the monotonic clock, or 0 if there is none. */
extern _Thread_local uint64_t engine_ask_deadline_ns;

#endif
