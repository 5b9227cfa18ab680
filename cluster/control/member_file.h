/* cluster/control/member_file.h: `member`, beside the control log of a node that has met others: who the node is, and the last
 * topology that it knew. With it a restarted node finds its peers before anybody leads. Replacing the file is also the
 * commit point of joining and leaving a cluster. Bytes: docs/internals/formats/raftlog.md. */
#ifndef MOON_CLUSTER_CONTROL_MEMBER_FILE_H
#define MOON_CLUSTER_CONTROL_MEMBER_FILE_H

#include <limits.h>
#include <sys/uio.h>

#include "cluster/topology/topology.h"
#include "shard/rt/io.h"

struct member {
    uint64_t raft_id; /* 0: the node is leaving its cluster, to be the only node of `cluster` */
    struct topo_cluster_id cluster;
    struct topo_id node;
    struct topology *topology; /* NULL if raft_id is 0 */
};

struct member_file {
    struct io *io;
    const char *dir;
    char path[PATH_MAX], temporary[PATH_MAX];
    bool busy;
    int error; /* of the last save: 0 or -errno */
    int fd;
    struct io_op op;
    struct iovec iov;
    struct buf bytes;
};

void member_file_init(struct member_file *f, struct io *io, const char *dir);
/* Blocking. RC_NOTFOUND: there is none. Other errors: why_out says what is wrong. The caller frees out->topology. */
MUST_CHECK enum rc member_file_read(const struct member_file *f, struct member *out, char *why_out,
                                    size_t why_bytes);
/* Replaces the file in the background; not while it is busy. A power loss may bring the former file back. */
void member_file_save(struct member_file *f, const struct member *m);
/* Replaces it durably, turning io meanwhile. 0 or -errno. */
MUST_CHECK int member_file_commit(struct member_file *f, const struct member *m);
void member_file_wait(struct member_file *f); /* turns io until it is not busy */
MUST_CHECK int member_file_remove(struct member_file *f);

/* Raises *incarnation above all that were claimed in this directory, and stores it durably, turning io meanwhile. 0 or -errno. */
MUST_CHECK int member_claim_incarnation(struct io *io, const char *dir, uint64_t *incarnation);

#endif
