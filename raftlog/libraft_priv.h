/* raftlog/libraft_priv.h: is the only file that includes libraft's header, and hides all
 * differences between its versions 0.15 (Debian 12) and 0.22 (Debian 13). Moon calls the functions
 * that both have, and reads no field of struct raft. */
#ifndef MOON_RAFTLOG_LIBRAFT_PRIV_H
#define MOON_RAFTLOG_LIBRAFT_PRIV_H

#include <raft.h>

#include "shard/base/limits.h"

#if defined(RAFT_VERSION_MINOR) && RAFT_VERSION_MINOR >= 22

#define LIBRAFT_VERSION 22
#define LIBRAFT_ENTRIES_PER_CALL 1u
/* The status with which disk operations end after raft_close(). */
#define LIBRAFT_CANCELLED RAFT_CANCELED
#define LIBRAFT_PRE_VOTE true
#define LIBRAFT_REAL_VOTE false
/* Without this struct version, libraft ignores whether a result is for a pre-vote or a real
 * vote. */
#define LIBRAFT_VOTE_RESULT .version = 2,
/* A full disk stops a member like any other disk error, so libraft need not watch the free space. */
#define libraft_ignore_capacity(r) raft_set_capacity_threshold(r, 0)

#else

#define LIBRAFT_VERSION 15
#define LIBRAFT_ENTRIES_PER_CALL RAFT_BATCH_ENTRIES_MAX
/* An error status would make libraft truncate a log that may already be shorter. */
#define LIBRAFT_CANCELLED 0
#define LIBRAFT_PRE_VOTE raft_tribool_true
#define LIBRAFT_REAL_VOTE raft_tribool_false
#define LIBRAFT_VOTE_RESULT
#define libraft_ignore_capacity(r) (void)(r)
#define RAFT_APPEND_ENTRIES RAFT_IO_APPEND_ENTRIES
#define RAFT_APPEND_ENTRIES_RESULT RAFT_IO_APPEND_ENTRIES_RESULT
#define RAFT_REQUEST_VOTE RAFT_IO_REQUEST_VOTE
#define RAFT_REQUEST_VOTE_RESULT RAFT_IO_REQUEST_VOTE_RESULT
#define RAFT_INSTALL_SNAPSHOT RAFT_IO_INSTALL_SNAPSHOT
#define RAFT_TIMEOUT_NOW RAFT_IO_TIMEOUT_NOW

#endif

#endif
