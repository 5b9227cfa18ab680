/* cli/members.h: the nodes of a cluster as one of them lists them, each with a connection that is
 * opened on demand. A standalone node gives a list of one. */
#ifndef MOON_CLI_MEMBERS_H
#define MOON_CLI_MEMBERS_H

#include "cli/peer.h"

struct member {
    /* `id` is empty outside a cluster. primary_id is empty for a primary. */
    char id[41], primary_id[41];
    char address[300], bus_port[8];
    bool failed, no_failover;
    bool joins, leaves; /* The member is planned to join or to leave (membership.h). */
    uint32_t slots;
    /* Its slots as in CLUSTER NODES, valid until peer_forget() of the node that was asked. */
    struct bytes ranges;
    struct peer *peer; /* NULL until member_peer() connects. */
    struct peer own;
};
struct members {
    struct member *all, *self; /* Each primary is followed by its replicas. */
    size_t count;
    bool cluster;
};
#define EACH_MEMBER(m, list)                                                                       \
    for (struct member *m = (list)->all; m < (list)->all + (list)->count; m++)

/* Lists the members. `node` is not copied, and serves as the connection of `self`. With `alone`,
 * only that node is listed. A failure is stored in `node`. */
struct members members_read(struct peer *node, bool alone);
/* Keeps a node in proxy mode from forwarding commands. members_read() and member_peer() call it. */
void peer_ask_node_only(struct peer *p);
enum office {
    OFFICE_NONE,   /* The node is a replica, or its group has not elected it since its start. */
    OFFICE_UNSURE, /* It was elected, but has no lease, so it may have been replaced. */
    OFFICE_SERVES, /* It has all of its group's writes. A server that does not tell counts so too. */
};
/* Asks a member of a cluster whether it leads its group. CLUSTER NODES cannot tell. */
enum office peer_ask_office(struct peer *p);
void members_free(struct members *list);
/* Adds a member to the list. Call it before any member_peer(). */
void members_add(struct members *list, const struct member *m);
/* Returns NULL if there is no such member. */
struct member *members_find(const struct members *list, const char *id_or_address);
/* Returns the member's connection, opening it at the first call. A failure is stored in the
 * connection. */
struct peer *member_peer(struct member *m);
/* Returns NULL if the member has no primary. */
const struct member *members_primary_of(const struct members *list, const struct member *m);

#endif
