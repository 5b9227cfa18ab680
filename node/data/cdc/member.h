/* node/data/cdc/member.h: serves CDC.PART, with which a stream's coordinator (coordinator.c) queries
 * one member about its group. It runs on the reader thread. Each request carries the stream
 * cursor, and the reply returns it with this group's position updated. */
#ifndef MOON_NODE_DATA_CDC_MEMBER_H
#define MOON_NODE_DATA_CDC_MEMBER_H

#include "node/data/cdc/reader.h"

/* Errors that only the coordinator sees. */
#define PART_NO_SLOT "NOSLOT"
/* This member's WAL lacks the requested changes. The error code is followed by the newest confirmed
 * tick. */
#define PART_HOLE "HOLE"
/* Another group's changes must be read first. The error code is followed by that group's number. */
#define PART_WAITS "WAITS"

enum {
    PART_AS_RESP = 1,
    PART_SHOWS_PARTS = 2,
    PART_FOR_STANDBY = 4
}; /* The bits of a READ's argument `form`. */

enum progress cdc_member_run(const struct cdc_log *log, struct cdc_job *job, uint64_t now_ms);
/* Releases WAL that is no longer needed, marks CDC slots that lag too far as broken, and updates
 * the INFO figures. Returns true if it should be called again at once. */
bool cdc_member_upkeep(const struct cdc_log *log);
/* Appends the group's CDC slots to the reply of CDC.SLOT LIST, and returns their number. */
uint32_t cdc_member_list(const struct cdc_request *rq, struct reply *r);
/* Drops a CDC slot of the group so that it can become a slot of this node, which happens when it
 * is advanced with a node cursor. Returns false if there is no such slot or it cannot be
 * converted. */
bool cdc_member_give_up(const char *name);
/* If `changes` is the first tick of a CDC slot that was widened from this node to the cluster, turns
 * a read of this node into one of the cluster's stream, at that tick. */
bool cdc_member_takes_over(struct cdc_request *rq, struct buf *changes);
/* Advances a widened CDC slot to a cursor of this node. Returns false if it is no such slot. */
bool cdc_member_advances_widened(const struct cdc_log *log, struct cdc_job *job);

#endif
