/* cli/copy/place.h: writes a batch of events into a standby, together with its place in the source's
 * changes, so that any crash leaves all of the batch to be applied exactly once, or none of it.
 *
 * The place is a hidden key of the target. With several primaries, it is written first and holds the
 * batch, which commits it. Each primary then applies its share in one MULTI, with a receipt: another
 * hidden key, which names the batch and the slots. Hidden keys move with their slots. Failures are
 * stored in the sink. */
#ifndef MOON_CLI_COPY_PLACE_H
#define MOON_CLI_COPY_PLACE_H

#include "cli/copy/sink.h"
#include "shard/rdb/standby_event.h"

#define EACH_EVENT(e, list)                                                                        \
    for (struct standby_event *e = (void *)(list)->data;                                           \
         (list)->len > 0 && (uint8_t *)e < (list)->data + (list)->len;                             \
         e = (void *)((uint8_t *)e + event_size(e)))

struct place {
    uint64_t number;    /* The last batch's number. */
    uint64_t equal_ms;  /* The standby has all that its source had then, by the wall clock. */
    struct buf cursor;  /* For CDC.READ. */
    struct buf members; /* Addresses of the source's nodes, each followed by a blank. */
    struct buf held;    /* Events from before the cursor that are not applied yet. */
};
void place_init(struct place *p);
void place_free(struct place *p);

/* Connects to the target, as the import of that epoch. */
struct sink *place_open_sink(const struct peer *target, uint64_t epoch);
/* Reads the stored place without changing anything. Returns false if there is none. */
bool place_peek(struct sink *s, struct place *out);
/* Reads the stored place, and finishes its batch. Returns false if the keys are not known to be at
 * that place. If the sink has failed, that is not known yet. */
bool place_recover(struct sink *s, struct place *out);
/* Applies the events, and stores `p` as the place after them. Returns false if the sink has failed, or
 * else if the target has refused a command, which *why_out then says. */
bool place_commit(struct sink *s, struct place *p, const struct buf *batch, struct buf *why_out);

#endif
