/* Shared by the tests of this folder: test elements derived from numbers, and presets of the
 * encoding limits. */
#ifndef MOON_TESTS_TYPES_TEXTS_H
#define MOON_TESTS_TYPES_TEXTS_H

#include "shard/base/bytes.h"
#include "shard/base/rng.h"
#include "shard/types/value.h"

#define TEXT_MAX 4200
/* Returns a distinct text for each n: integers of all widths, short and long strings, binary data,
 * and the empty string for n == 1. The text is in `out` or is static. */
struct bytes text_of(uint32_t n, uint8_t out[TEXT_MAX]);
/* The inverse of text_of(). Fails the test if no number below `count` has this text. */
uint32_t number_of(struct bytes text, uint32_t count);

/* Selects a preset of the encoding thresholds: 0 default, 1 tiny, 2 never packed, 3 large. */
#define LIMITS_COUNT 4
void limits_set(uint32_t which);

/* With a chance of one in `one_in` (0: never), makes one of the next allocations fail. */
bool arm_fault(struct rng *rng, uint32_t one_in);
/* Ends arm_fault(), and checks that the operation failed only if the fault fired. */
void disarm_fault(bool armed, bool ok);

/* Checks that no MEM_DATA or MEM_TABLE memory is still allocated. */
void assert_all_freed(void);

#endif
