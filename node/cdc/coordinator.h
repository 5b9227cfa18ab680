/* node/cdc/coordinator.h: requests about the stream of a group or of the whole cluster. Each runs on a thread of its own, as a client of
 * the members that have the changes (member.h). */
#ifndef MOON_NODE_CDC_COORDINATOR_H
#define MOON_NODE_CDC_COORDINATOR_H

#include "node/cdc/reader.h"

void cdc_coordinate(struct cdc_job *job); /* as cdc_reader_submit() */
void cdc_close_idle_links(void);          /* any thread, now and then */

#endif
