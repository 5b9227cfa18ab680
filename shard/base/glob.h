/* shard/base/glob.h: Redis's stringmatchlen: * ? [abc] [^a] [a-z] \x; backtracking is bounded
 * (CVE-2022-36021, CVE-2024-31228): after GLOB_NESTING_MAX nested stars the answer is false. */
#ifndef MOON_BASE_GLOB_H
#define MOON_BASE_GLOB_H

#include "shard/base/bytes.h"

bool glob_match(struct bytes pattern, struct bytes text, bool nocase);
/* Matches case-sensitively with a bound on the work, which could otherwise reach the product of
 * both lengths. The few steps that an ordinary pattern needs are not charged. Further steps are
 * subtracted from *steps_left. If it ends up negative, the match was abandoned and the result is
 * false. */
bool glob_match_within(struct bytes pattern, struct bytes text, int64_t *steps_left);

#endif
