/* cli/steps.h: the parts of `health` and `node drain` that `cluster restart` is made of. */
#ifndef MOON_CLI_STEPS_H
#define MOON_CLI_STEPS_H

#include "cli/peer.h"

/* Waits until the node's cluster is healthy, but not for a member that does not answer. On failure
 * it has printed the problems (status.c). */
enum cli_exit step_await_health(struct peer *node, double wait_s);
/* Lets the best replica of this primary take over (node.c). */
enum cli_exit step_hand_over(struct peer *primary, double wait_s);

#endif
