/* shard/base/memory/huge.h: a helper thread that turns fully used memory into huge pages, so that
 * lookups in a large data set miss the TLB less often. */
#ifndef MOON_BASE_MEMORY_HUGE_H
#define MOON_BASE_MEMORY_HUGE_H

#include <stdbool.h>

/* True if the kernel gives this process huge pages when it asks, and only then. It is set before
 * the first thread starts. */
extern bool huge_pages_come_on_request;
/* Starts the thread once the process is large enough. One thread calls it now and then. */
void huge_pages_start_if_useful(void);

#endif
