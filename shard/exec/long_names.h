/* shard/exec/long_names.h: keeps a small value from becoming a huge checkpoint. A value is logged as
 * records, and each record repeats the key. Those of a stream also repeat the names of groups,
 * consumers and producers. A command that adds such records asks here before its first change.
 *
 * The functions return false after an error reply. They never refuse a replayed command. */
#ifndef MOON_EXEC_LONG_NAMES_H
#define MOON_EXEC_LONG_NAMES_H

#include "shard/exec/exec.h"
#include "shard/types/stream.h"

#define USUAL_NAME_BYTES 1024u /* A name up to this length may be repeated without limit. */
#define ERR_LONG_NAMES                                                                             \
    "ERR the names are too long for this value: the log would repeat them for each of its parts. " \
    "Use a shorter key, and shorter names for groups, consumers and producers"

/* Returns the bytes that count against a limit each time a name of this length is repeated. */
static inline uint64_t name_excess(size_t len)
{
    return len > USUAL_NAME_BYTES ? len - USUAL_NAME_BYTES : 0;
}

/* What a command may add to a stream. */
struct stream_growth {
    const struct stream_group *group; /* The group that grows, or NULL. */
    struct bytes consumer, producer;  /* Empty if the command names none. */
    uint64_t records;                 /* New records, at most. */
    uint64_t pending;                 /* Entries that `consumer` may get, at most. */
};
MUST_CHECK bool exec__afford_stream(struct exec *x, struct bytes key, const struct stream *s,
                                    const struct stream_growth *more);
MUST_CHECK static inline bool exec_afford_stream(struct exec *x, struct bytes key,
                                                 const struct stream *s, struct stream_growth more)
{
    return likely(key.len <= USUAL_NAME_BYTES && more.consumer.len <= USUAL_NAME_BYTES &&
                  more.producer.len <= USUAL_NAME_BYTES &&
                  (more.group == NULL || more.group->name_len <= USUAL_NAME_BYTES)) ||
           exec__afford_stream(x, key, s, &more);
}

/* Asks for one more expiry time among the elements of a hash or set. `hash` may be NULL. */
MUST_CHECK bool exec_afford_field_time(struct exec *x, struct bytes key, const struct record *hash);

/* Applies a workspace's limit to a whole stream or hash that a tenant stores under `key`. */
MUST_CHECK bool exec_afford_tenants_value(struct exec *x, struct bytes key, const struct record *r);

#endif
