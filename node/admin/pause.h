/* node/admin/pause.h: CLIENT PAUSE: requests wait, those that may write or all, until a time or CLIENT UNPAUSE. Meanwhile no
 * key is deleted because its time is over: it reads as absent. */
#ifndef MOON_NODE_ADMIN_PAUSE_H
#define MOON_NODE_ADMIN_PAUSE_H

#include "node/worker.h"

bool pause_on(void);            /* any thread */
admit_step pause_admits;        /* false: the connection waits, and its request comes again */
void pause_run(struct call *c); /* CLIENT PAUSE */
void pause_end(struct call *c); /* CLIENT UNPAUSE */
/* A pause of writes that CLIENT UNPAUSE does not end, for a failover or the last dump. Calls pair up. It begins under the
 * barrier; at its end each worker has to look. */
void pause_writes(bool on);
void pause_look_everywhere(void); /* any thread */

#endif
