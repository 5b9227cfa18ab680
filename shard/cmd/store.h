/* shard/cmd/store.h: the last step of the …STORE commands. They must have finished reading by then,
 * because the destination may be one of the sources. */
#ifndef MOON_CMD_STORE_H
#define MOON_CMD_STORE_H

#include "shard/exec/exec.h"

/* Replaces the key's value by `fresh`, or deletes the key if that is empty, and replies with the
 * number of members. Takes ownership of `fresh`, which must have been built for `key` after
 * exec_build_for(). If it is NULL, replies that memory has run out. */
void store_result(struct exec *x, struct bytes key, struct record *fresh, enum notify_class cls,
                  const char *event);
void store_nothing(struct exec *x, struct bytes key);
/* Quotas see only a request's arguments. This returns false after an error reply if the `bytes`
 * that it would store are clearly larger than its workspace's whole quota, or would take the
 * workspace far above it. They replace the value of `replaced`, unless that is NULL. */
MUST_CHECK bool store_fits_quota(struct exec *x, uint64_t bytes, struct bytes key,
                                 const struct db_key *replaced);
/* Like store_fits_quota() for a whole value that the command has built. It also refuses an element that
 * is too large. */
MUST_CHECK bool store_fits_value(struct exec *x, const struct record *r, const struct db_key *key);
/* Returns false after an error reply if a workspace may not store an element of r. The node sets it. */
extern bool (*store_takes_value)(struct exec *x, const struct record *r, const struct db_key *key);
/* Returns true if a workspace may exceed its quota by taking `bytes` more. The node sets it. */
extern bool (*store_has_room)(const struct shard *s, struct bytes scope, int64_t bytes);
/* Returns the size up to which a computed result may exceed its workspace's quota unasked. */
uint64_t store_unchecked_bytes(void);

#endif
