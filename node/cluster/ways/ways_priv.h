/* node/cluster/ways/ways_priv.h: declarations shared by the files of this folder. */
#ifndef MOON_NODE_CLUSTER_WAYS_WAYS_PRIV_H
#define MOON_NODE_CLUSTER_WAYS_WAYS_PRIV_H

#include "node/cluster/across/across_priv.h"

/* ---- Choosing a request's way (way.c). */
struct needs { /* What a command or an EXEC needs, as far as that is known before it runs. */
    struct whereabouts keys;
    bool writes;
    bool is_for_all;  /* It goes to every primary, as DBSIZE does. */
    bool roams;       /* It may use keys that it does not name. */
    bool may_commit;  /* It can be a transaction across nodes. */
    bool may_split;   /* It treats each key by itself. */
    bool must_leave;  /* It has to be forwarded, even if this node serves its keys. */
    bool needs_reply; /* This node must have its reply before it takes effect. */
};
enum way way__of(const struct conn *c, const struct needs *n);

/* ---- A client's requests (request.c, exec.c, txn.c). */
enum proxy_verdict ways__request(struct conn *c, const struct request *rq);
enum proxy_verdict ways__watch(struct conn *c, const struct request *rq);
/* Unless `may_stay`, a transaction with keys is forwarded even if a replica could serve it. */
enum proxy_verdict ways__exec(struct conn *c, const struct request *rq, bool may_stay);
enum proxy_verdict ways__in_txn(struct conn *c, const struct request *rq);
/* Returns true if a peer's EXEC can run across nodes, and has to unless it has been taken back. */
bool ways__exec_is_parted(struct conn *c, const struct request *rq);
/* These two implement struct cluster_proxy. */
bool ways__takes_request(struct conn *c, const struct request *rq);
bool ways__takes_blocked(struct conn *c);

/* ---- The requests that other nodes forward here (peer.c). */
enum proxy_verdict ways__for_peer(struct conn *c, const struct request *rq);
admit_step ways__peer_command; /* Resolves the commands that only other nodes may send. */

#endif
