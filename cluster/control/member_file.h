/* cluster/control/member_file.h: the file `member`, which is stored next to the Raft log of a
 * node that has met other nodes. It holds the node's identity and the last topology that it
 * knew, so a restarted node can find its peers before there is a leader. Replacing the file is
 * also the commit point for joining or leaving a cluster.
 *
 * Only the ctl's thread uses it. raftlog/FORMAT.md describes the format. */
#ifndef MOON_CLUSTER_CONTROL_MEMBER_FILE_H
#define MOON_CLUSTER_CONTROL_MEMBER_FILE_H

#include <limits.h>
#include <sys/uio.h>

#include "cluster/topology/topology.h"
#include "shard/rt/io.h"

struct member {
    /* 0 means that the node is leaving its cluster to become the only node of `cluster`. */
    uint64_t raft_id;
    struct topo_cluster_id cluster;
    struct topo_id node;
    struct topology *topology; /* NULL if raft_id is 0. */
    bool needs_rewrite; /* The file that was read is not encrypted as the settings now ask. */
};

struct member_file {
    struct io *io;
    const char *dir;
    char path[PATH_MAX], temporary[PATH_MAX];
    bool busy;
    int error; /* The result of the last save: 0 or -errno. */
    int fd;
    struct io_op op;
    struct iovec iov;
    struct buf bytes;
};

void member_file_init(struct member_file *f, struct io *io, const char *dir);
/* Reads the file, blocking. Returns RC_NOTFOUND if there is none; why_out explains other errors.
 * The caller frees out->topology. */
MUST_CHECK enum rc member_file_read(const struct member_file *f, struct member *out, char *why_out,
                                    size_t why_bytes);
/* Replaces the file durably, in the background. Do not call it while f->busy. */
void member_file_save(struct member_file *f, const struct member *m);
/* Replaces the file, running the event loop until that is done. Returns 0 or -errno. */
MUST_CHECK int member_file_commit(struct member_file *f, const struct member *m);
void member_file_wait(struct member_file *f); /* Runs the event loop until no save is in flight. */
MUST_CHECK int member_file_remove(struct member_file *f);

/* Raises *incarnation above every incarnation claimed in this directory before, and stores it
 * durably, running the event loop meanwhile. Returns 0 or -errno. */
MUST_CHECK int member_claim_incarnation(struct io *io, const char *dir, uint64_t *incarnation);

/* This file marks the directory of a clone that the cluster has refused. Both functions run
 * the event loop. The first returns 0 or -errno. */
#define MEMBER_CLONE_FILE "refused-clone"
MUST_CHECK int member_mark_as_clone(struct io *io, const char *dir);
bool member_is_clone(struct io *io, const char *dir);

#endif
