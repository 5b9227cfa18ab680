/* cli/members.h: the nodes of a cluster as one of them lists them, each with a connection on demand. A node without
 * cluster mode is a list of one. */
#ifndef MOON_CLI_MEMBERS_H
#define MOON_CLI_MEMBERS_H

#include "cli/peer.h"

struct member {
    /* `id` is empty outside a cluster, and primary_id for a primary. */
    char id[41], primary_id[41];
    char address[300], bus_port[8];
    bool failed;
    bool joins, leaves; /* These are planned changes (membership.h). */
    uint32_t slots;
    /* Its slots as in CLUSTER NODES, valid until peer_forget() of the node that was asked. */
    struct bytes ranges;
    struct peer *peer; /* It is NULL until member_peer(). */
    struct peer own;
};
struct members {
    struct member *all, *self; /* Each primary is followed by its replicas. */
    size_t count;
    bool cluster;
};
#define EACH_MEMBER(m, list)                                                                       \
    for (struct member *m = (list)->all; m < (list)->all + (list)->count; m++)

/* `node` is borrowed, as the connection of `self`. `alone`: leave the others out. A failure sticks to `node`. */
struct members members_read(struct peer *node, bool alone);
void peer_ask_node_only(struct peer *p); /* members_read() and member_peer() call it. */
void members_free(struct members *list);
/* Call it before any member_peer(). */
void members_add(struct members *list, const struct member *m);
/* Returns NULL if there is no such member. */
struct member *members_find(const struct members *list, const char *id_or_address);
/* Connects at the first call; a failure sticks to the result. */
struct peer *member_peer(struct member *m);
const struct member *members_primary_of(const struct members *list,
                                        const struct member *m); /* Returns NULL if it has none. */

#endif
