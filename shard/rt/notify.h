/* shard/rt/notify.h: a node's status notifications to the service manager that started it (systemd,
 * Type=notify). */
#ifndef MOON_RT_NOTIFY_H
#define MOON_RT_NOTIFY_H

#include "shard/base/attr.h"

/* Sends lines in the format of sd_notify(3), such as "READY=1", without waiting for an answer. It
 * does nothing unless NOTIFY_SOCKET is set in the environment. */
void notify_service(const char *fmt, ...) PRINTF_LIKE(1, 2);

#endif
