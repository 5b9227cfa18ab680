/* node/cdc/coordinator.h: serves requests about the change stream of a group or of the whole
 * cluster. Each request runs on its own thread, as a client of the members that have the changes
 * (member.h). */
#ifndef MOON_NODE_CDC_COORDINATOR_H
#define MOON_NODE_CDC_COORDINATOR_H

#include "node/cdc/reader.h"

/* Starts a thread for the job. Its result returns as with cdc_reader_submit(). */
void cdc_coordinate(struct cdc_job *job);
/* Closes connections that have been idle too long. Any thread may call it. */
void cdc_close_idle_links(void);

#endif
