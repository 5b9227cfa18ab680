/* shard/rt/brief.h: short turns of all event loops, for the latency of tenants. Any thread may call this. */
#ifndef MOON_RT_BRIEF_H
#define MOON_RT_BRIEF_H

#include <stdint.h>

/* Until that monotonic time, each turn runs only one slice of background work. */
void reactors_keep_brief(uint64_t until_ns);

#endif
