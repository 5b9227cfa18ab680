/* node/cdc/member.h: CDC.PART, by which the coordinator of a stream (coordinator.c) asks one member about its group. It runs on the
 * reader's thread. Each request has a cursor of the stream, and gets it back with this group's position renewed. */
#ifndef MOON_NODE_CDC_MEMBER_H
#define MOON_NODE_CDC_MEMBER_H

#include "node/cdc/reader.h"

/* Errors that only the coordinator sees. */
#define PART_NO_SLOT "NOSLOT"
#define PART_HOLE "HOLE"   /* This member's log lacks it. The newest confirmed tick follows. */
#define PART_WAITS "WAITS" /* for the group whose number follows */

enum progress cdc_member_run(const struct cdc_log *log, struct cdc_job *job, uint64_t now_ms);
/* Moves holds, breaks slots that lag too far, renews the figures of INFO. Returns whether there is more to do at once. */
bool cdc_member_upkeep(const struct cdc_log *log);
/* Appends the slots of the group to the reply of CDC.SLOT LIST, and returns how many. */
uint32_t cdc_member_list(const struct cdc_request *rq, struct reply *r);
/* A slot of the group that is advanced by a cursor of this node becomes a slot of this node. False: there is no such slot. */
bool cdc_member_give_up(const char *name);

#endif
