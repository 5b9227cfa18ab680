/* shard/exec/log_value.h: a whole value as ordinary effects, one unit after the other: for who has to let others come
 * between. exec_log_value() is all of them at once. */
#ifndef MOON_EXEC_LOG_VALUE_H
#define MOON_EXEC_LOG_VALUE_H

#include "shard/exec/exec.h"
#include "shard/exec/log_stream.h"
#include "shard/types/hash.h"
#include "shard/types/list.h"
#include "shard/types/set.h"
#include "shard/types/zset.h"

struct shard_tap;

struct value_times { /* of the fields of a hash, behind them; what comes next */
    struct hash_times_iter it;
    struct bytes field;
    int64_t time_ms;
    bool more;
};
/* How far it is. Good as long as the value does not change. */
struct value_pieces {
    bool begun, in_times; /* both false at first */
    union {
        size_t string; /* so many bytes are left, from its begin */
        struct list_iter list;
        struct set_iter set;
        struct hash_iter hash;
        struct value_times times;
        struct zset_iter zset;
        struct stream_pieces stream;
    } at;
};
/* The next unit of c->e.record, of about 64 KiB (a string: 256 KiB) at most, and the expiry with the last. True: more.
 * A value of an engine comes whole: walk a large one (types/value_walk.h). */
MUST_CHECK bool exec_log_piece(struct exec *x, const struct change *c, struct value_pieces *p);
/* The same outside of any command, or in the midst of one, for `to` alone: not for the shard's log or taps. */
MUST_CHECK bool shard_save_piece(struct shard *s, struct shard_tap *to, uint8_t db, uint16_t slot,
                                 const struct record *r, struct value_pieces *p);

#endif
