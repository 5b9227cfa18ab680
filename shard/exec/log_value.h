/* shard/exec/log_value.h: logs a whole value as ordinary effects, one WAL record at a time, for
 * callers that must let other work run in between. exec_log_value() logs all records at once. It
 * runs on the thread that holds the shard. */
#ifndef MOON_EXEC_LOG_VALUE_H
#define MOON_EXEC_LOG_VALUE_H

#include "shard/exec/exec.h"
#include "shard/exec/log_stream.h"
#include "shard/types/hash.h"
#include "shard/types/list.h"
#include "shard/types/set.h"
#include "shard/types/zset.h"

struct shard_tap;

/* Position in the fields of a hash that expire, which are logged after the others. */
struct value_times {
    struct hash_times_iter it, values;
    uint64_t ahead; /* So many fields are logged, and their times are not. */
    struct bytes field;
    int64_t time_ms;
    bool more;
};
/* Progress through a value. It is valid only while the value does not change. */
struct value_pieces {
    bool begun, in_times; /* Both must start as false. */
    union {
        /* For a string: the number of bytes at its start that are still to be logged. */
        size_t string;
        struct list_iter list;
        struct set_iter set;
        struct hash_iter hash;
        struct value_times times;
        struct zset_iter zset;
        struct stream_pieces stream;
    } at;
};
/* Logs the next piece of c->e.record, at most about 64 KiB, or 256 KiB of a string. The expiry
 * follows the last piece. Returns true if there is more. An engine's value is logged whole, so
 * walk a large one instead (shard/types/value_walk.h). */
MUST_CHECK bool exec_log_piece(struct exec *x, const struct change *c, struct value_pieces *p);
/* Logs the expiry of c->e.record, if it has one. */
void exec_log_key_marks(struct exec *x, const struct change *c);
/* Like exec_log_piece(), but the records go only to the tap `to`, not to the shard's WAL or
 * taps. It may be called inside or outside a command. */
MUST_CHECK bool shard_save_piece(struct shard *s, struct shard_tap *to, uint8_t db, uint16_t slot,
                                 const struct record *r, struct value_pieces *p);
/* Returns how often a record can be in memory while the shard logs it. */
size_t shard_log_copies(const struct shard *s);
/* Returns true if exec_reserve() would find no room in the process for all copies of `bytes`. */
bool exec_lacks_room_to_log(const struct exec *x, size_t bytes);

#endif
