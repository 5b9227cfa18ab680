/* cli/connect.h: opens a connection to a node. Connecting blocks; the resulting socket is
 * non-blocking. */
#ifndef MOON_CLI_CONNECT_H
#define MOON_CLI_CONNECT_H

#include "shard/base/attr.h"

#include <stdatomic.h>
#include <stdint.h>

/* Connects to the Unix socket at `path`, or if that is NULL, by TCP with TCP_NODELAY. A timeout of
 * 0 means none. Another thread may set `gives_up`, unless that is NULL, to end a wait for TCP. Returns
 * the descriptor, which the caller owns, or -1 with errno and a static text in *why_out. */
MUST_CHECK int connect_open(const char *host, uint16_t port, const char *path, double timeout_s,
                            const atomic_bool *gives_up, const char **why_out);

#endif
