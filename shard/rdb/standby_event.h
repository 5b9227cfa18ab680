/* shard/rdb/standby_event.h: what a source sends to a standby (cli/copy/standby.h), beside its RDB
 * files. CDC.READ with FORMAT STANDBY returns each event as one string. A standby stores events that
 * it has yet to apply, so these structs are also a format on disk. */
#ifndef MOON_SHARD_RDB_STANDBY_EVENT_H
#define MOON_SHARD_RDB_STANDBY_EVENT_H

#include "shard/base/bytes.h"

enum event_kind {
    EVENT_KEY,    /* The body is a command in RESP that writes the key. */
    EVENT_RENAME, /* The same, but the command also takes another key's value. */
    /* The body is a flush or a swap. The key is empty, or a bitmap if it covers only some slots. */
    EVENT_DATABASES,
    EVENT_PART,       /* The key is the id of a transaction across nodes that has `count` parts. */
    EVENT_FUNCTIONS,  /* The body is a FUNCTION command. */
    EVENT_DEFINITION, /* The body has the engine, the kind and the arguments of a WAL record. */
    EVENT_NOTE,       /* The key is a struct standby_note, which the source has logged here. */
};
struct
    standby_event { /* The key and the body follow, and then zeros up to a multiple of 8 bytes. */
    uint64_t body_bytes;
    uint32_t key_bytes, group, count;
    uint8_t kind, db;
    uint8_t begins;    /* It is the first event of a transaction, or of a part of one. */
    uint8_t is_copied; /* The standby sets this on a part whose writes came with the RDB file. */
};

static inline size_t event_size(const struct standby_event *e)
{
    return (sizeof *e + e->key_bytes + e->body_bytes + 7) & ~(size_t)7;
}
static inline struct bytes event_key(const struct standby_event *e)
{
    return bytes_view(e + 1, e->key_bytes);
}
static inline struct bytes event_body(const struct standby_event *e)
{
    return bytes_view((const uint8_t *)(e + 1) + e->key_bytes, e->body_bytes);
}

/* A note marks one state of a group in its changes. An RDB file for a standby names the note of its
 * moment in an auxiliary field. */
#define NOTE_FIELD "moon-note"
struct standby_note {
    uint64_t id;
    uint64_t group; /* As in the events of that group. */
};

/* Facts about the keys of one shard follow this struct (node/data/replication/group/facts.h). `rules`
 * is the XXH3 of the tag rules. */
struct facts_head {
    uint64_t flows, flow, rules, by_key;
};

#endif
