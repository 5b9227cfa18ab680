/* shard/rt/mailbox.h: a bounded ring of bytes from one core to another, with one producer, one
 * consumer and no locks. A message has any length, is contiguous and 8-byte aligned, and owns its
 * bytes. The producer publishes its messages once per pass, and the consumer releases their room
 * once per drain. */
#ifndef MOON_RT_MAILBOX_H
#define MOON_RT_MAILBOX_H

#include "shard/base/attr.h"
#include "shard/base/bytes.h"

struct mailbox;

struct mailbox *mailbox_new(size_t bytes); /* `bytes` must be a power of two. */
void mailbox_free(struct mailbox *m);

/* Producer. Room for one message of `bytes` (≤ a quarter of the ring), NULL if full. Filled in place,
 * then mailbox_push() with the bytes really used (≤ reserved). Invisible until mailbox_publish(). */
MUST_CHECK void *mailbox_reserve(struct mailbox *m, size_t bytes);
void mailbox_push(struct mailbox *m, size_t bytes);
/* True if something new became visible (so the peer may need a wake). */
bool mailbox_publish(struct mailbox *m);
/* Now and then, a second apart: what a burst has touched goes back to the kernel if nothing was sent since the last
 * call and all was taken. */
void mailbox_rest(struct mailbox *m);
/* Tells the producer the largest message that is sure to fit now. */
size_t mailbox_room(const struct mailbox *m);
/* Returns whether 5/8 of the ring would still be free after a message of `bytes`. Optional messages
 * check this, because half of the ring is reserved for other messages. */
bool mailbox_has_spare(struct mailbox *m, size_t bytes);

/* Consumer. Next message or false; valid until mailbox_release(). */
MUST_CHECK bool mailbox_next(struct mailbox *m, void **message_out, size_t *bytes_out);
/* Returns true if the ring was so full that the producer may be asleep, waiting for this room. The
 * caller must then wake it. This works for producers that wait for at most a sixteenth of the ring,
 * and check again just before they sleep. */
bool mailbox_release(struct mailbox *m);
/* Consumer: anything published and not yet taken? Safe before sleeping (acquire). */
bool mailbox_pending(const struct mailbox *m);

#endif
