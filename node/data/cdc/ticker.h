/* node/data/cdc/ticker.h: writes the ticks of a group's change stream (engines/cdc/group.h). A tick
 * is a marker logged on all shards at once, and names the same position on every member. Worker
 * 0 of the primary writes them while the group has CDC slots.
 *
 * A tick is confirmed once every replica that could be promoted has it. Only then do consumers
 * get the changes before it. */
#ifndef MOON_NODE_DATA_CDC_TICKER_H
#define MOON_NODE_DATA_CDC_TICKER_H

#include "engines/cdc/group.h"
#include "node/core/worker.h"
#include "node/operator/agent/flags.h"

/* Worker 0 calls this at the end of each event-loop iteration, in cluster mode. */
void ticker_pass(struct worker *w);
bool ticker_has_news(const struct worker *w);

/* Returns the enum vitals_flag bits that the cluster agent needs in order not to lose unread
 * changes. Any thread may call it. */
agent_flags_of cdc_vitals_flags;

/* ---- Any thread may call these under cdc_group_lock(). A ticket identifies a past or future
 * tick. */
bool ticker_leads(void);
/* Returns false while this node may lack some of its group's CDC slots: a full sync drops them
 * before it copies them again. The WAL must then stay retained for those that are missing. */
bool ticker_knows_slots(void);
/* Notes that the CDC slots have changed, and returns the ticket (sequence number) of the tick that
 * will log the change. Unless `urgent`, that may take up to a second. */
uint64_t ticker_note_change(bool urgent);
/* For a slot migration: orders this group's next tick after tick `time` of the source group, and
 * returns that next tick's ticket. If the migration begins a CDC slot here, the ticket is for the
 * tick after the next. */
uint64_t ticker_note_arrival(uint32_t group, uint64_t time, bool begins_slot);
/* Returns the ticket (sequence number) of a tick that comes after all writes so far. */
uint64_t ticker_ticket_for_writes(void);
/* For a cursor that is ahead of this primary's last tick. Either a recovery has lost that position,
 * or it is from a successor of which this node has not heard yet. Returns the ticket of a new tick,
 * which can be confirmed only in the first case. */
uint64_t ticker_prove_office(void);
/* TICKET_LOST means that this node stopped being the primary. */
enum ticket { TICKET_WAITS, TICKET_CONFIRMED, TICKET_LOST };
enum ticket ticker_look(uint64_t ticket);
/* Returns the oldest tick that a CDC slot needs, or UINT64_MAX. Acknowledgements that a crash
 * could undo are ignored. */
uint64_t ticker_oldest_needed(void);
/* Estimates the age of the oldest write after tick `acked`. Returns 0 if there is none or this
 * node is not the primary. */
uint64_t ticker_lag_ms(uint64_t acked);
uint64_t ticker_confirmed(void); /* Returns the time of the newest confirmed tick. */

#endif
