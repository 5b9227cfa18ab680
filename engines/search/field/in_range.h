/* engines/search/field/in_range.h: SIMD kernels that test the values of a column against a range.
 * Any thread may call them. */
#ifndef MOON_SEARCH_FIELD_IN_RANGE_H
#define MOON_SEARCH_FIELD_IN_RANGE_H

#include <stdint.h>

/* Returns a bit for each of 64 values that is from `min` to `max`. NaN is in no range. */
typedef uint64_t range_kernel(const double *values, double min, double max);

#define RANGE_KERNELS_MAX 3u
/* Lists the kernels that this processor can run, the best first. Returns their number. */
uint32_t range_kernels_usable(range_kernel *out[RANGE_KERNELS_MAX]);
range_kernel *range_kernel_best(void);

/* Moves the lowest of `bits`, in their order, to the positions that are set in `places`. */
typedef uint64_t spread_kernel(uint64_t bits, uint64_t places);
spread_kernel spread_plain;
spread_kernel *spread_kernel_best(void);

#endif
