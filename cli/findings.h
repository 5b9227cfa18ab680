/* cli/findings.h: what one node's INFO and CLUSTER INFO say about taking the next node down, for
 * `health`, `status` and `doctor`. Each finding is a line of the form "fact: remedy". */
#ifndef MOON_CLI_FINDINGS_H
#define MOON_CLI_FINDINGS_H

#include "shard/base/buf.h"

/* Appends problems, which make a node unhealthy, and notes, which do not. */
void findings_of_node(struct bytes info, struct buf *problems, struct buf *notes);
/* What moonctl has learnt from all members together. */
struct findings_census {
    size_t silent;   /* Members that gave no answer for an unknown reason, and may be running. */
    size_t stopped;  /* Their machines refuse the connection, so they are known not to run. */
    size_t voters;   /* Members that answer and have a Raft vote. */
    bool has_leader; /* Some member knows a Raft leader. */
};
/* Returns true if the node that gave this INFO has a Raft vote. */
bool findings_votes(struct bytes info);
/* Appends the problem of the Raft log as this node sees it, if there is one. */
void findings_of_votes(struct bytes info, const struct findings_census *census,
                       struct buf *problems);

struct certificate_kind {
    const char *field, *name, *remedy;
};
extern const struct certificate_kind certificate_kinds[2];
#define CERTIFICATE_DAYS_MIN 14

#endif
