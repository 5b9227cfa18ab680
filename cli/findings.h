/* cli/findings.h: what one node's INFO and CLUSTER INFO say about taking the next node down, for
 * `health`, `status` and `doctor`. Each finding is a line of the form "fact: remedy". */
#ifndef MOON_CLI_FINDINGS_H
#define MOON_CLI_FINDINGS_H

#include "shard/base/buf.h"

/* Appends problems, which make a node unhealthy, and notes, which do not. */
void findings_of_node(struct bytes info, struct buf *problems, struct buf *notes);
/* Appends the problem of the Raft log as this node sees it, if there is one. */
void findings_of_votes(struct bytes info, struct buf *problems);

struct certificate_kind {
    const char *field, *name, *remedy;
};
extern const struct certificate_kind certificate_kinds[2];
#define CERTIFICATE_DAYS_MIN 14

#endif
