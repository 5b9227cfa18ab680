/* shard/cmd/bit_args.h: what SETBIT and BITFIELD have in common. */
#ifndef MOON_CMD_BIT_ARGS_H
#define MOON_CMD_BIT_ARGS_H

#include "shard/exec/exec.h"

/* Parses argv[i] as the offset of a field of `width` bits, where "#n" means the n-th such field. A
 * width of 0 means one bit, and allows no "#n". Returns false after an error reply if the offset is
 * out of range. */
MUST_CHECK bool bit_arg_offset(struct exec *x, uint32_t i, uint32_t width, uint64_t *at_out);
/* Returns the bytes of the open string, grown to at least `len`; a missing key is created. If
 * memory runs out, it replies, abandons the change and returns false. */
MUST_CHECK bool bit_try_edit(struct exec *x, struct change *c, uint64_t len, uint8_t **bytes_out,
                             bool *grown_out);

#endif
