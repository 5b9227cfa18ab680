/* node/across.h: what other modules need for transactions across nodes. node/across implements it,
 * and its README.md has the overview. The functions run on the client's worker unless they say
 * otherwise. */
#ifndef MOON_NODE_ACROSS_H
#define MOON_NODE_ACROSS_H

#include "node/worker.h"

struct draft;
struct proxy_job;

/* ---- For the proxy and TXN */

/* Returns true if c's requests may use the keys of several groups. */
bool across_is_on(const struct conn *c);
/* Returns true for a script that is not to run in place, because it may need other nodes. */
bool across_wants_script(struct conn *c, const struct request *rq);
/* Returns true for a SORT whose patterns may name the keys of any group. */
bool across_wants_sort(const struct conn *c, const struct request *rq);
/* Returns true for a command about all keys that can be a transaction across nodes. */
bool across_covers(const struct conn *c, const struct request *rq);
/* Runs the request, which may be an EXEC, as a transaction across nodes, and answers it later. */
void across_start(struct conn *c, const struct request *rq);
/* The same for the job of a blocking command whose keys a slot move has parted. Returns false if
 * memory runs out. */
bool across_takes_parted(struct conn *c, const struct proxy_job *j);
/* Runs a command of c's TXN on the transaction's shares of several nodes, and answers it later. */
void across_run_in_txn(struct conn *c, const struct request *rq);
/* Returns the argument with which @ASK and its like tell the primaries about the running query of
 * c's TXN, or nothing. */
struct bytes across_describe_query(struct conn *c);
void across_note_query(struct conn *c, const struct request *rq); /* For each request of a TXN. */
admit_step across_ask_in_txn; /* Takes a peer's request that has that argument. */
/* Returns true if an undecided part on this node could change what the draft has searched or listed.
 * The caller holds the draft's shards. */
bool across_threatens(const struct draft *d);
/* Commits c's TXN, which has shares on several nodes, and answers rq later. */
void across_commit_txn(struct conn *c, const struct request *rq);
/* Remembers the keys of a WATCH. `is_here` says that c itself watches them. */
void across_note_watch(struct conn *c, const struct request *rq, bool is_here);
/* Sends a WATCH to the primaries of its keys. */
void across_watch(struct conn *c, const struct request *rq);
cmd_run_conn across_run_outcome; /* Answers @OUTCOME. */
/* Takes a peer's request if it is one of the commands of node/across, and otherwise does nothing. */
admit_step across_peer_command;

/* A read that names no key meets no claim. So it waits for the writes that are on their way to this
 * node, and that a client may know of. Returns true if it has been postponed or refused. */
bool across_stops_read(struct conn *c);

/* ---- Any thread may call the next six functions. */

/* Returns true if a reply could show a commit that may yet abort, and so must wait for the replicas. */
bool across_may_leak(bool names_no_key);
/* Returns true while a transaction keeps the slot from changing its owner. */
bool across_holds_slot(uint16_t slot);
/* Returns true if no part on this node waits for its transaction's outcome. */
bool across_is_settled(void);
/* Makes this node refuse new commits until across_release(), or for three seconds. Their coordinators
 * try again. Returns false if a caller with another token holds them. */
bool across_hold(uint64_t token);
/* Returns true if the commits were held from the token's first across_hold() until now. */
bool across_release(uint64_t token);
bool across_is_held(void);

/* Returns true if a part that began by that time still exists. All shards must be paused. */
bool across_has_part_of(uint64_t mono_ms);
/* Claims the keys of the stored parts. Worker 0 calls it once the data is loaded. */
void across_loaded(struct worker *w);

#endif
