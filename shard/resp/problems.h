/* shard/resp/problems.h: the one list of what is wrong with a node. It is a pure function of the
 * node's INFO and CLUSTER INFO, so the node, its admin port and moonctl come to the same list, and
 * moonctl also for a node of an older release. cluster/agent/survey.c adds what concerns several
 * nodes. */
#ifndef MOON_RESP_PROBLEMS_H
#define MOON_RESP_PROBLEMS_H

#include "shard/base/buf.h"

enum severity {
    SEVERITY_INFO,     /* Only `health` and `status` mention it, and there is nothing to do. */
    SEVERITY_NOTICE,   /* It needs attention, but any node may be taken down. */
    SEVERITY_WARNING,  /* Requests are served, but taking a node down may not be safe. */
    SEVERITY_CRITICAL, /* Requests fail or wait. */
};
extern const char *const severity_names[SEVERITY_CRITICAL + 1];

struct problem {
    struct bytes code;
    enum severity severity;
    struct bytes text; /* It has the form "fact: remedy". */
};
/* Takes the first problem off a list. Returns false at its end. */
bool problems_next(struct bytes *list, struct problem *out);
void problems_add(struct buf *list, const char *code, enum severity severity, const char *fmt, ...)
    PRINTF_LIKE(4, 5);

/* Appends the reasons why the node should get no traffic. */
void problems_of_readiness(struct bytes info, struct buf *list);
/* Appends its other problems, except that of the Raft log. */
void problems_of_condition(struct bytes info, struct buf *list);
/* What moonctl has learnt from all members together. */
struct problems_census {
    size_t silent;   /* Members that gave no answer for an unknown reason, and may be running. */
    size_t stopped;  /* Their machines refuse the connection, so they are known not to run. */
    size_t voters;   /* Members that answer and have a Raft vote. */
    bool has_leader; /* Some member knows a Raft leader. */
};
/* Appends the problem of the Raft log as this node sees it, if there is one. */
void problems_of_votes(struct bytes info, const struct problems_census *census, struct buf *list);
/* Appends all three, as far as the node alone can tell. */
void problems_of_node(struct bytes info, struct buf *list);
/* Returns the severity of a code of CLUSTER AGENT PROBLEMS. */
enum severity problems_severity_in_cluster(struct bytes code);
/* Returns true if the node that gave this INFO has a Raft vote. */
bool problems_has_vote(struct bytes info);

#endif
