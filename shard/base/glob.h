/* shard/base/glob.h: Redis's stringmatchlen: * ? [abc] [^a] [a-z] \x; backtracking is bounded
 * (CVE-2022-36021, CVE-2024-31228): after GLOB_NESTING_MAX nested stars the answer is false. */
#ifndef MOON_BASE_GLOB_H
#define MOON_BASE_GLOB_H

#include "shard/base/bytes.h"

/* The work can reach the product of both lengths, so the pattern must not be a client's. */
bool glob_match(struct bytes pattern, struct bytes text, bool nocase);
/* Subtracts the work from *steps_left. If that ends up negative, the match was abandoned and the
 * result is false. */
bool glob_match_steps(struct bytes pattern, struct bytes text, bool nocase, int64_t *steps_left);
/* Like glob_match_steps(), case-sensitively, but the few steps for each byte of the text that an
 * ordinary pattern needs are free. */
bool glob_match_within(struct bytes pattern, struct bytes text, int64_t *steps_left);

#endif
