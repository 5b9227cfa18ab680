/* cli/hot.h: the keys that take most of a node's time, by HOTKEYS. A node runs one such measurement at a time. */
#ifndef MOON_CLI_HOT_H
#define MOON_CLI_HOT_H

#include "cli/peer.h"

/* The node ends it by itself soon after so many seconds, also if moonctl is killed. Returns its reply. */
const struct resp_value *hot_start(struct peer *p, double seconds, uint32_t count);
/* Returns the keys, each followed by its microseconds. */
const struct resp_value *hot_stop(struct peer *p);

#endif
