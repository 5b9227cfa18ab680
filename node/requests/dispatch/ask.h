/* node/requests/dispatch/ask.h: makes a search see all documents of a TXN commit or none. Shards answer
 * at different moments, so a search that overlaps a multi-document commit is repeated, and
 * further such commits wait for it. While they wait no other search is disturbed, so neither
 * side starves. Any thread may call these functions. */
#ifndef MOON_NODE_REQUESTS_DISPATCH_ASK_H
#define MOON_NODE_REQUESTS_DISPATCH_ASK_H

#include <stdbool.h>
#include <stdint.h>

/* Notes that a TXN committed several documents. Call it while their shards are still held. */
void ask_note_commit(void);
bool ask_holds_commits(void);
/* Returns a counter that increases whenever the last repeated search ends. */
uint64_t ask_releases(void);

/* A replica calls ask_replay_begins() before it applies a transaction on those shards, and
 * ask_replay_ends() before it releases them. It cannot tell a TXN from other transactions, so it
 * treats them all alike. */
void ask_replay_begins(uint64_t shards);
void ask_replay_ends(uint64_t shards);
/* True if a replica should pause applying its primary's writes, because a search is being repeated.
 * After each pause, replay runs for at least as long. With `is_urgent` a pause is cut short, and a
 * search that needs longer fails. */
bool ask_holds_replay(bool is_urgent);

#endif
