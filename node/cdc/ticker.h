/* node/cdc/ticker.h: the primary of a group makes the ticks of its change stream (engines/cdc/group.h), on worker 0, while the group
 * has slots. A tick is confirmed when every replica that could be promoted has it; only then do consumers get what lies before it. */
#ifndef MOON_NODE_CDC_TICKER_H
#define MOON_NODE_CDC_TICKER_H

#include "engines/cdc/group.h"
#include "node/worker.h"

void ticker_pass(struct worker *w); /* at the end of each pass of worker 0, in cluster mode */
bool ticker_has_news(const struct worker *w);

/* ---- any thread, under the lock of the group. A ticket stands for a tick that is made or will be. */
bool ticker_leads(void);
/* The slots have changed. Unless it is urgent, that is logged within a second. */
uint64_t ticker_note_change(bool urgent);
uint64_t ticker_note_arrival(uint32_t group, uint64_t time); /* the `after` of the next tick */
uint64_t ticker_ticket_for_writes(void);                     /* It covers all writes so far. */
enum ticket { TICKET_WAITS, TICKET_CONFIRMED, TICKET_LOST /* with the primary's role */ };
enum ticket ticker_look(uint64_t ticket);
/* Acknowledgements that a crash could take back do not count. UINT64_MAX: none is needed. */
uint64_t ticker_oldest_needed(void);
/* About the age of the oldest write behind that tick. 0: there is none, or this node is no primary. */
uint64_t ticker_lag_ms(uint64_t acked);
uint64_t ticker_confirmed(void); /* the time of the newest such tick */

#endif
