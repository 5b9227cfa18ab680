/* shard/base/glob.h: Redis's stringmatchlen: * ? [abc] [^a] [a-z] \x; backtracking is bounded
 * (CVE-2022-36021, CVE-2024-31228): after GLOB_NESTING_MAX nested stars the answer is false. */
#ifndef MOON_BASE_GLOB_H
#define MOON_BASE_GLOB_H

#include "shard/base/bytes.h"

bool glob_match(struct bytes pattern, struct bytes text, bool nocase);
/* Matches with case, and with a bound on the work, since that can be the product of both lengths.
 * An ordinary pattern is free. Further steps are taken from *steps_left, and if that ends up
 * negative, the result is false and means nothing. */
bool glob_match_within(struct bytes pattern, struct bytes text, int64_t *steps_left);

#endif
