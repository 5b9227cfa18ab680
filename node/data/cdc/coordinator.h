/* node/data/cdc/coordinator.h: serves requests about the change stream of a group or of the whole
 * cluster. Each request runs on a fiber, as a client of the members that have the changes
 * (member.h). */
#ifndef MOON_NODE_DATA_CDC_COORDINATOR_H
#define MOON_NODE_DATA_CDC_COORDINATOR_H

#include "node/data/cdc/reader.h"

/* Starts the job on its worker. Its result returns as with cdc_reader_submit(). */
void cdc_coordinate(struct cdc_job *job);
module_step cdc_free_idle_coordinators;

#endif
