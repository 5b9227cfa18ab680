/* cli/copy/proposals.h: the tag rules that an import proposes for a target of several primaries. */
#ifndef MOON_CLI_COPY_PROPOSALS_H
#define MOON_CLI_COPY_PROPOSALS_H

#include "cli/peer.h"

/* Samples the key names and the traffic of a single server, on a connection of its own, and prints
 * the rules. The target's rules must be the current ones. A failure only leaves rules out. */
void proposals_print(const struct peer *source);

#endif
