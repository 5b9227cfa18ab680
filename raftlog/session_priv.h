/* raftlog/session_priv.h: the envelope (header) of each entry, and the per-proposer sessions that
 * detect repeated proposals (session.c). */
#ifndef MOON_RAFTLOG_SESSION_PRIV_H
#define MOON_RAFTLOG_SESSION_PRIV_H

#include "raftlog/raftlog.h"

#define ENVELOPE_BYTES 40u /* The payload follows the envelope. */
void envelope_put(uint8_t *out, const struct rl_request *r, struct bytes payload);

struct session {
    uint64_t node, incarnation, done_below;
    uint32_t count;
    struct session_entry {
        uint64_t counter, index;
        uint32_t code;
    } *entry; /* Up to RAFT_SESSION_WINDOW results, sorted by counter. */
};
struct sessions { /* A zeroed struct has no sessions. */
    struct session *at;
    uint32_t count, cap;
};
/* Applies the entry at `index` to the machine, or returns its former result. Returns false if the
 * entry has no valid envelope. */
MUST_CHECK bool sessions_apply(struct sessions *ss, const struct rl_machine *machine,
                               uint64_t index, struct bytes entry, struct rl_result *out);
/* Returns 0 for an unknown node. */
uint64_t sessions_incarnation(const struct sessions *ss, uint64_t node);
void sessions_save(const struct sessions *ss, struct buf *out);
/* Reads the sessions from the front of *in, and advances it. */
MUST_CHECK bool sessions_load(struct sessions *ss, struct bytes *in);
void sessions_free(struct sessions *ss);

#endif
