/* shard/base/num_priv.h: the digits of a double, for num.c. */
#ifndef MOON_BASE_NUM_PRIV_H
#define MOON_BASE_NUM_PRIV_H

#include <stddef.h>

#define NUM__DIGITS_MAX 18 /* 17 digits suffice for every double. */

/* Writes the decimal digits d1..dn of `v`, such that d1..dn * 10^power parses back to `v`, and
 * returns n. There is no leading zero and no needless trailing zero. `v` must be finite and
 * positive. */
size_t num__shortest(double v, char digits[NUM__DIGITS_MAX], int *power_out);

#endif
