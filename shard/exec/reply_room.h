/* shard/exec/reply_room.h: a write whose reply hands out stored data, such as a pop, gets the memory
 * for that reply before it changes anything. It runs on the thread that holds the shard. */
#ifndef MOON_EXEC_REPLY_ROOM_H
#define MOON_EXEC_REPLY_ROOM_H

#include "shard/base/memory/account.h"
#include "shard/exec/exec.h"

#define SMALL_REPLY_BYTES (SMALL_OUTPUT_BYTES / 2)

/* Returns the most that a string of this length takes in a reply. */
static inline size_t reply_bulk_bytes(size_t len)
{
    return len + (len < 1000 ? 8 : 16);
}

bool exec__afford_large_reply(struct exec *x, size_t bytes);
/* Makes room for a reply of `bytes`, beside a few headers. Call it before the reply begins. Returns false
 * after an error reply, and the command must then change nothing. A small reply is never refused. */
MUST_CHECK static inline bool exec_afford_reply(struct exec *x, size_t bytes)
{
    return likely(bytes <= SMALL_REPLY_BYTES) || exec__afford_large_reply(x, bytes);
}

/* Returns true if any part of this value fits into a reply, so that the command need not measure it. */
bool exec_affords_any_reply(const struct exec *x, const struct record *r);

#endif
