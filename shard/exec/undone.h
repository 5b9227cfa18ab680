/* shard/exec/undone.h: the mark that ends an atomic group whose effects have all been taken back. It is an
 * OP_TX record with two arguments. Replay ignores it, and so does 0.2. Replicas and change capture leave
 * the group's effects out. */
#ifndef MOON_EXEC_UNDONE_H
#define MOON_EXEC_UNDONE_H

#include "shard/base/bytes.h"

#define UNDONE_TAG "undone"

/* While it is set, this thread's reads log nothing, and an expired key only reads as absent. Expired
 * fields of a hash cannot be hidden so well. Their deletion clears it, and the group then gets no mark. */
extern _Thread_local bool undone_may_follow;

struct shard;
void undone_mark(struct shard *s); /* Call it inside the shard's transaction. */

#endif
