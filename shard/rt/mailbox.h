/* shard/rt/mailbox.h: a bounded ring of bytes from one thread to another, with one producer, one
 * consumer and no locks. A message has any length, is contiguous and 8-byte aligned, and owns its
 * bytes. The producer publishes its messages once per event-loop iteration, and the consumer
 * releases their space once per drain. */
#ifndef MOON_RT_MAILBOX_H
#define MOON_RT_MAILBOX_H

#include "shard/base/attr.h"
#include "shard/base/bytes.h"

struct mailbox;

struct mailbox *mailbox_new(size_t bytes); /* `bytes` must be a power of two. */
void mailbox_free(struct mailbox *m);

/* For the producer. Returns space for one message of `bytes` (at most a quarter of the ring), or
 * NULL if the ring is full. Fill it in place, then call mailbox_push() with the bytes actually
 * used. The consumer sees the message only after mailbox_publish(). */
MUST_CHECK void *mailbox_reserve(struct mailbox *m, size_t bytes);
void mailbox_push(struct mailbox *m, size_t bytes);
/* Makes the pushed messages visible. Returns true if there were any, so the consumer may need
 * waking. */
bool mailbox_publish(struct mailbox *m);
/* Returns the ring's pages to the kernel if it is empty and nothing was sent since the last call.
 * Call it about once a second. */
void mailbox_rest(struct mailbox *m);
/* Tells the producer the largest message that is sure to fit now. */
size_t mailbox_room(const struct mailbox *m);
/* Returns whether 5/8 of the ring would still be free after a message of `bytes`. Optional messages
 * check this, because half of the ring is reserved for other messages. */
bool mailbox_has_spare(struct mailbox *m, size_t bytes);

/* For the consumer. Gets the next message, valid until mailbox_release(), or returns false if there
 * is none. */
MUST_CHECK bool mailbox_next(struct mailbox *m, void **message_out, size_t *bytes_out);
/* Frees the space of the consumed messages. Returns true if the ring was so full that the producer
 * may be asleep waiting for space; the caller must then wake it. This works for producers that wait
 * for at most a sixteenth of the ring, and check again just before they sleep. */
bool mailbox_release(struct mailbox *m);
/* For the consumer. True if a published message is unread. It is safe as the last check before
 * sleeping. */
bool mailbox_pending(const struct mailbox *m);

#endif
