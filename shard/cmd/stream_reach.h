/* shard/cmd/stream_reach.h: tells from a write command's arguments which parts of a stream it can
 * look at or change. A TXN copies only those parts, and history records only their old state. Any
 * thread may call it. */
#ifndef MOON_CMD_STREAM_REACH_H
#define MOON_CMD_STREAM_REACH_H

#include "shard/cmd/stream_args.h"

/* What a command finds by itself, besides the IDs that it names. */
enum stream_walk {
    WALK_NOTHING,
    WALK_TRIMMED, /* The oldest entries, as `trim` says. */
    WALK_NEW,     /* Up to `count` entries after the group's last delivered ID. */
    WALK_OWNED,   /* Up to `count` of the consumer's pending entries, starting at `from`. */
    WALK_PENDING, /* Up to `count` of the group's pending entries, starting at `from`. */
    WALK_GROUP,   /* All consumers and pending entries of the group, which is destroyed. */
};

struct stream_reach {
    struct bytes group, consumer;
    bool has_group, has_consumer;
    bool has_all_groups; /* The named IDs matter in every group, as with DELREF and ACKED. */
    bool adds, deletes;  /* The command appends an entry; it deletes the entries that it names. */
    bool skips_entries;  /* The command looks only at the groups. */
    /* Every ids_step-th argument from ids_at on may be an ID. ids_step is 0 if none is. */
    uint32_t ids_at, ids_step;
    enum stream_walk walk;
    struct stream_id from;
    uint64_t count;
    struct stream_trim trim;
    /* With WALK_NEW, the command also takes up to `count` entries that have been pending this long.
     * It is -1 without CLAIM. */
    int64_t idle_ms;
    /* Where XREADGROUP names the key for this walk, and where its keys end and its IDs begin. */
    uint32_t key_at, ids_from;

    bool sets_last; /* XSETID */
    uint64_t added; /* The new count of added entries, or UINT64_MAX. No group has read more. */

    bool has_producer; /* The command looks up or remembers a message of `producer`. */
    struct bytes producer;
    bool sets_idmp; /* XCFGSET, which forgets all messages if a setting changes. */
};

/* Describes what the command, or the effect that `x` replays, can do to the stream `key`. The result
 * may include more than the command touches. Returns false if the command can reach anything. */
MUST_CHECK bool stream_reach_of(const struct exec *x, struct bytes key, struct stream_reach *out);
/* XREADGROUP can name a key several times, each with its own walk. This changes `r` to the next one,
 * or returns false. */
MUST_CHECK bool stream_reach_next_walk(struct stream_reach *r, const struct exec *x);
/* Gives the next ID that the command names. *at must start at 0. */
MUST_CHECK bool stream_reach_next_id(const struct stream_reach *r, const struct exec *x,
                                     uint32_t *at, struct stream_id *out);
/* Returns the most entries that trimming removes by their count. A MINID may stop it earlier. */
uint64_t stream_reach_trimmed(const struct stream_reach *r, const struct stream *s);

/* Returns true if trimming depends on the groups or changes them, as with DELREF and ACKED. */
static inline bool stream_reach_trims_refs(const struct stream_reach *r)
{
    return r->walk == WALK_TRIMMED && r->trim.refs != STREAM_KEEPREF;
}

/* As in Redis, XAUTOCLAIM examines at most this many entries for each one that is wanted. */
#define STREAM_LOOKS_PER_CLAIM 10u

#endif
