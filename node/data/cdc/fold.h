/* node/data/cdc/fold.h: shrinks a transaction that is too large to keep. What remains lets a feed step
 * over it, and tells which consumers it may concern. So it stops no consumer whose prefix excludes it. */
#ifndef MOON_NODE_DATA_CDC_FOLD_H
#define MOON_NODE_DATA_CDC_FOLD_H

#include "node/data/cdc/change.h"

/* Replaces each run of changes of keys by one CHANGE_FOLDED, in place. The `len` bytes must hold changes of
 * one transaction only. Returns their new length. */
size_t cdc_fold(uint8_t *changes, size_t len, enum fold_cause cause);

#endif
