/* shard/rt/brief.h: temporarily shortens the iterations of all event loops, to protect the latency
 * of tenants. Any thread may call this. */
#ifndef MOON_RT_BRIEF_H
#define MOON_RT_BRIEF_H

#include <stdint.h>

/* Until that monotonic time, each event-loop iteration runs only one slice of background work. */
void reactors_keep_brief(uint64_t until_ns);

#endif
