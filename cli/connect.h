/* cli/connect.h: opens a connection to a node. Connecting blocks; the resulting socket is
 * non-blocking. */
#ifndef MOON_CLI_CONNECT_H
#define MOON_CLI_CONNECT_H

#include "shard/base/attr.h"

#include <stdint.h>

/* Connects to the Unix socket at `path`, or if that is NULL, by TCP with TCP_NODELAY. A timeout of
 * 0 means none. Returns the descriptor, which the caller owns, or -1 with errno and a static text
 * in *why_out. */
MUST_CHECK int connect_open(const char *host, uint16_t port, const char *path, double timeout_s,
                            const char **why_out);

#endif
