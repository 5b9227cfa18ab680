/* shard/exec/timed_kind.h: the words, records and events in which the TTLs of a hash's fields differ
 * from those of a set's members. */
#ifndef MOON_EXEC_TIMED_KIND_H
#define MOON_EXEC_TIMED_KIND_H

#include "shard/exec/exec.h"
#include "shard/types/timed.h"

struct timed_kind {
    const char *list_word; /* It precedes the number of elements. */
    enum opcode remove_op, expire_op, persist_op;
    enum notify_class events;
    const char *remove_event, *expire_event, *persist_event, *expired_event;
};

static inline const struct timed_kind *timed_kind_of(enum value_type type)
{
    // clang-format off
    static const struct timed_kind
        fields = {"FIELDS", OP_HDEL, OP_HPEXPIREAT, OP_HPERSIST, NOTIFY_HASH, "hdel", "hexpire", "hpersist", "hexpired"},
        members = {"MEMBERS", OP_SREM, OP_SPEXPIREAT, OP_SPERSIST, NOTIFY_SET, "srem", "sexpire", "spersist", "sexpired"};
    // clang-format on
    return type == VALUE_SET ? &members : &fields;
}

/* Returns the type on which a command about fields or members works. */
static inline enum value_type timed_type_of(const struct cmd_spec *spec)
{
    return spec->acl & ACL_SET ? VALUE_SET : VALUE_HASH;
}

#endif
