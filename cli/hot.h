/* cli/hot.h: the keys that take most of a node's time, by HOTKEYS. A node runs one such measurement at a time. */
#ifndef MOON_CLI_HOT_H
#define MOON_CLI_HOT_H

#include "cli/peer.h"

/* Starts a hot-key measurement and returns the node's reply. The node ends it shortly after
 * `seconds`, even if moonctl is killed. */
const struct resp_value *hot_start(struct peer *p, double seconds, uint32_t count);
/* Ends the measurement. Returns the keys, each followed by its time in microseconds. */
const struct resp_value *hot_stop(struct peer *p);

#endif
