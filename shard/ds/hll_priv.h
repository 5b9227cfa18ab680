/* shard/ds/hll_priv.h: what hll.c and hll_sparse.c share. */
#ifndef MOON_DS_HLL_PRIV_H
#define MOON_DS_HLL_PRIV_H

#include "shard/ds/hll.h"

#define HLL_SPARSE_VALUE_MAX 32u

/* Raises a register to a value of at most HLL_SPARSE_VALUE_MAX. If the result would exceed
 * sparse_max, it changes nothing and sets *full_out. */
MUST_CHECK enum hll_done hll__raise_sparse(struct hll *h, uint32_t index, uint8_t value,
                                           bool *full_out);

#endif
