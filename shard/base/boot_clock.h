/* shard/base/boot_clock.h: time since the machine started. Unlike the monotonic clock of clock.h it goes on while
 * the machine is suspended. */
#ifndef MOON_BASE_BOOT_CLOCK_H
#define MOON_BASE_BOOT_CLOCK_H

#include <stdint.h>

uint64_t clock_boot_ms(void);

#endif
