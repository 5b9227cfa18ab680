/* shard/types/stream.h: streams. A stream has entries of fields and values, in the order of their
 * IDs. Consumer groups remember what they delivered until it is acknowledged, and producers'
 * repeated messages are recognised.
 *
 * Entries are packed in blocks of a few kilobytes, in a tree by their first ID (stream_priv.h has
 * the format). A call that runs out of memory changes nothing. An empty stream is not deleted. */
#ifndef MOON_TYPES_STREAM_H
#define MOON_TYPES_STREAM_H

#include "shard/base/buf.h"
#include "shard/base/num.h"
#include "shard/base/rc.h"
#include "shard/ds/bptree.h"
#include "shard/ds/idtree.h"
#include "shard/types/record.h"

/* The number of entries that a group has read is unknown. */
#define STREAM_READ_UNKNOWN INT64_C(-1)

struct stream_idmp;
struct stream {
    struct idtree blocks;
    uint64_t count; /* The number of entries. */
    uint64_t added; /* The number of entries that were ever added. */
    struct stream_id first, last, max_deleted;
    struct bptree groups;
    /* The state for idempotent producers. It is NULL until a producer is named or a default is
     * changed. */
    struct stream_idmp *idmp;
    struct idtree_node *loose; /* Trimmed tree leaves, whose blocks are still to be freed. */
    uint64_t bytes;            /* The memory of the blocks, the groups and idmp. */
    /* What a transaction's partial copy lacks, for the commands that report counts. The `omitted`
     * fields here and below are 0 in every other stream. */
    uint32_t omitted_blocks, omitted_nodes, omitted_groups;
    uint32_t longest_name; /* Of all groups, consumers and producers that it has had. */
};
static inline void stream_note_name(struct stream *s, struct bytes name)
{
    if (name.len > s->longest_name) s->longest_name = (uint32_t)name.len;
}
static inline struct stream *stream_of(const struct record *r)
{
    return record_out(r)->ptr;
}
/* Returns an empty stream. */
MUST_CHECK struct record *stream_try_new(struct bytes key, int64_t expire_ms);

/* ---- entries */

/* More than this is too large for one entry, as in Redis. */
#define STREAM_ENTRY_BYTES_MAX (1u << 30)
/* The ID must be above s->last; `pairs` holds fields and values in turn. */
MUST_CHECK bool stream_try_add(struct stream *s, struct stream_id id, const struct bytes *pairs,
                               uint32_t count);
/* Returns false if there is no such entry. */
bool stream_remove(struct stream *s, struct stream_id id);
MUST_CHECK bool stream_has(const struct stream *s, struct stream_id id);
MUST_CHECK bool stream_has_after(const struct stream *s, struct stream_id id);
/* Returns 0-0 for an empty stream. */
struct stream_id stream_last_entry(const struct stream *s);

/* Iterates over a range of entries in either direction. Any change of the stream, except of its
 * groups, invalidates the iterator. */
struct stream_iter {
    struct idtree_cursor at;
    /* The position in the current block; NULL at its start or, backwards, its end. */
    const uint8_t *next;
    struct stream_id from, to;
    bool back;
    /* These fields describe the current entry. */
    struct stream_id id;
    const uint8_t *entry; /* The current entry's packed bytes. */
    const uint8_t *value; /* What stream_iter_pair() reads next. */
    /* The next field name, if the entry uses its block's shared field names. Otherwise NULL. */
    const uint8_t *names;
    uint32_t pairs;
};
void stream_iter_start(const struct stream *s, struct stream_id from, struct stream_id to,
                       bool back, struct stream_iter *it);
MUST_CHECK bool stream_iter_next(struct stream_iter *it);
/* Reads a field and its value. Call it it->pairs times for each entry. */
void stream_iter_pair(struct stream_iter *it, char tmp_f[NUM_I64_TEXT_MAX],
                      char tmp_v[NUM_I64_TEXT_MAX], struct bytes *field, struct bytes *value);

/* What happens to the groups' references to an entry that is deleted. */
enum stream_refs {
    STREAM_KEEPREF, /* The groups keep their references. */
    STREAM_DELREF,  /* The references are deleted too. */
    STREAM_ACKED,   /* The entry is deleted only if all groups have read and acknowledged it. */
};
/* How to trim a stream, from its first entry on. */
struct stream_trim {
    /* Trimming stops at this length. With UINT64_MAX only min_id counts. */
    uint64_t max_len;
    struct stream_id min_id; /* Trimming stops at this ID. */
    uint64_t limit;          /* The most entries to remove, or 0 for no limit. */
    bool blocks;             /* Remove only whole blocks. */
    enum stream_refs refs;
    /* If not NULL, it receives the IDs that ACKED removes from a stream with groups, or a struct
     * stream_reference for each pending entry that DELREF removes. */
    struct buf *ids_out;
};
struct stream_reference {
    uint64_t group; /* The group's rank. */
    struct stream_id id;
};
/* Returns the number of removed entries. If they are slow to free, *rest_out is a record that holds
 * them, for value_free_slice(). Otherwise it is NULL. */
uint64_t stream_trim(struct stream *s, const struct stream_trim *how, struct record **rest_out);

/* ---- Consumer groups. Groups and their consumers are kept in trees, ordered by name. */

struct stream_group {
    struct stream_id last; /* The last delivered ID. */
    /* The number of entries ever added up to that ID, or STREAM_READ_UNKNOWN. */
    int64_t read;
    struct idtree pending; /* The pending entries by ID, as struct stream_nack. */
    /* The pending entries by {delivered_ms, order}, so the oldest comes first. */
    struct idtree times;
    uint64_t orders; /* The number of `order` values given out so far. */
    struct bptree consumers;
    uint64_t bytes; /* All of the group's memory. */
    uint64_t omitted_pending;
    uint32_t omitted_consumers, name_len;
    uint8_t name[];
};
struct stream_consumer {
    /* When the consumer last tried to read, and when it last got entries (or -1). */
    int64_t seen_ms, active_ms;
    struct idtree pending; /* The group's pending entries that this consumer owns. */
    uint64_t omitted_pending;
    uint32_t name_len;
    uint8_t name[];
};
struct stream_nack { /* An entry that was delivered and not yet acknowledged. */
    struct stream_consumer *consumer;
    struct stream_id id;
    int64_t delivered_ms;
    uint64_t order;
    uint64_t deliveries;
};
static inline struct bytes stream_group_name(const struct stream_group *g)
{
    return bytes_view(g->name, g->name_len);
}
static inline struct bytes stream_consumer_name(const struct stream_consumer *c)
{
    return bytes_view(c->name, c->name_len);
}
static inline uint64_t stream_group_pending(const struct stream_group *g)
{
    return g->pending.count + g->omitted_pending;
}
static inline uint64_t stream_consumer_pending(const struct stream_consumer *c)
{
    return c->pending.count + c->omitted_pending;
}
/* Counts one more delivery. The count saturates. */
static inline void stream_nack_again(struct stream_nack *n)
{
    n->deliveries += n->deliveries < INT64_MAX;
}

struct stream_group *stream_group_find(const struct stream *s, struct bytes name);
MUST_CHECK struct stream_group *stream_group_try_new(struct stream *s, struct bytes name,
                                                     struct stream_id last, int64_t read);
/* Makes the group continue after `last`. `read` is clamped to the number of entries ever added. */
void stream_group_place(const struct stream *s, struct stream_group *g, struct stream_id last,
                        int64_t read);
/* Leaves in *rest_out what is slow to free, as stream_trim() does. */
void stream_group_remove(struct stream *s, struct stream_group *g, struct record **rest_out);
struct stream_consumer *stream_consumer_find(const struct stream_group *g, struct bytes name);
MUST_CHECK struct stream_consumer *stream_consumer_try_new(struct stream *s, struct stream_group *g,
                                                           struct bytes name, int64_t now_ms);
/* Returns the consumer that holds released entries (XNACK), or NULL. It has an empty name, so it
 * sorts first, and it is never shown to clients. */
struct stream_consumer *stream_nobody(const struct stream_group *g);
void stream_consumer_remove(struct stream *s, struct stream_group *g, struct stream_consumer *c);
/* Returns the group or consumer of that rank in a tree of names. */
void *stream_names_at(const struct bptree *names, uint64_t rank);

/* Makes the entry pending for the consumer, delivered at that time. The caller sets the delivery
 * count, which starts at 0. Returns NULL if memory runs out. */
MUST_CHECK struct stream_nack *stream_try_pend(struct stream *s, struct stream_group *g,
                                               struct stream_consumer *c, struct stream_id id,
                                               int64_t when_ms);
/* Returns true if the pending entry is in its group's `times` tree. A search for idle entries
 * removes it from there once its stream entry is deleted. */
MUST_CHECK bool stream_nack_is_timed(const struct stream_group *g, const struct stream_nack *n);
/* Returns true if an existing entry has been pending since `until_ms` or longer. */
MUST_CHECK bool stream_has_pending(const struct stream *s, const struct stream_group *g,
                                   int64_t until_ms);
/* Returns the existing entry that has been pending longest, if that is since `until_ms` or earlier,
 * or else NULL. Ties go to the one that became pending first. Older pending IDs whose entries are
 * deleted are dropped from `times`, so that they are not visited again. */
struct stream_nack *stream_oldest_pending(struct stream *s, struct stream_group *g,
                                          int64_t until_ms);
bool stream_ack(struct stream *s, struct stream_group *g, struct stream_id id);
/* Adds a pending entry of another stream's group, with its delivery count and its place among equal
 * delivery times. This is for a partial copy, whose group has taken over that group's `orders`. */
MUST_CHECK bool stream_try_copy_nack(struct stream *s, struct stream_group *g,
                                     struct stream_consumer *c, const struct stream_nack *from);
/* Returns the lowest last-delivered ID of all groups, or STREAM_ID_MAX if there is no group. */
struct stream_id stream_read_by_all(const struct stream *s);
/* Returns true if the entry is pending in any group, or some group has yet to read it. */
bool stream_is_wanted(const struct stream *s, struct stream_id id);
/* Removes the entry from all groups' pending lists. */
void stream_forget(struct stream *s, struct stream_id id);
/* The result of deleting an entry with regard to the groups' references. */
enum stream_deleted { STREAM_ABSENT = -1, STREAM_DELETED = 1, STREAM_STILL_WANTED = 2 };
enum stream_deleted stream_delete_by(struct stream *s, struct stream_id id, enum stream_refs refs);

/* Returns an ID's position since the first entry ever, as Redis counts it, or
 * STREAM_READ_UNKNOWN. */
int64_t stream_read_at(const struct stream *s, struct stream_id id);
/* Returns true if an entry after `id` was deleted, so that positions after `id` cannot be computed
 * by counting. */
bool stream_has_gap(const struct stream *s, struct stream_id id);
/* Returns how many entries a group has yet to read, or STREAM_READ_UNKNOWN. */
int64_t stream_group_lag(const struct stream *s, const struct stream_group *g);
/* Records that the entry was delivered to the group. */
void stream_group_advance(const struct stream *s, struct stream_group *g, struct stream_id id);

/* ---- Idempotent producers. The ID that a producer gave to a message is remembered for some time,
 * to detect retries. */

struct stream_idmp {
    uint32_t duration_s, max_size;
    uint64_t added, duplicates, tracked;
    uint64_t next; /* The next producer to check for inactivity. */
    struct bptree producers;
};
struct stream_iid {
    struct stream_iid *newer;
    struct stream_id id; /* The entry's ID, whose ms part gives the age. */
    uint32_t name_len;
    uint8_t name[];
};
struct stream_producer {
    struct bptree iids;
    struct stream_iid *oldest, *newest;
    uint32_t name_len;
    uint8_t name[];
};
#define STREAM_IDMP_DURATION_S 100u
#define STREAM_IDMP_SIZE 100u

/* Returns true, with the entry's ID, if the message was sent recently enough to be remembered. */
MUST_CHECK bool stream_idmp_find(const struct stream *s, struct bytes producer, struct bytes iid,
                                 int64_t now_ms, struct stream_id *id_out);
/* Remembers a message. It forgets those that are too old at the time of `id`, or too many. */
MUST_CHECK bool stream_idmp_try_add(struct stream *s, struct bytes producer, struct bytes iid,
                                    struct stream_id id);
/* Forgets the producer's newest message, when there was no memory to add its entry. */
void stream_idmp_forget(struct stream *s, struct bytes producer);
const struct stream_producer *stream_producer_find(const struct stream *s, struct bytes name);
/* Changes the settings, and forgets all messages. */
MUST_CHECK bool stream_idmp_try_set(struct stream *s, uint32_t duration_s, uint32_t max_size);

/* ---- Serializing and loading streams (DUMP, RDB)
 *
 * To write a stream, take its entries node by node, as shown below, and s->count, first, last,
 * max_deleted and added. stream_names_at(&s->groups, i) gives the groups, and their consumers in
 * the same way. A cursor over g->pending or k->pending gives the pending entries, as struct
 * stream_nack. s->idmp has the producers and their IDs, or is NULL.
 *
 *     struct idtree_cursor at = idtree_from(&s->blocks, STREAM_ID_MIN);
 *     for (; at.leaf != NULL; idtree_step(&at, false)) { struct stream_node n; stream_node_at(at, &n); … }
 *
 * To load a stream, call stream_try_new(), then stream_try_add_node() for each node, and set last,
 * max_deleted and added. Create groups and consumers with stream_group_try_new() and
 * stream_consumer_try_new(). Add each pending entry with stream_try_pend(), preferably in order of
 * delivery time, and set its `deliveries`. Restore producers with stream_idmp_try_set() and
 * stream_idmp_try_add(). */

/* A run of stream entries: the content of one of Redis's stream listpacks, without its first two
 * elements, the counts of live and dead entries. The elements are packed as in ds/listpack.h:
 * integers and texts as in Redis, but with a different back length. */
struct stream_node {
    struct stream_id first; /* The ID to which the IDs in this node are relative. */
    uint32_t live, dead;
    struct bytes elements;
};
void stream_node_at(struct idtree_cursor at, struct stream_node *out); /* *out borrows the block. */
/* Appends a node. Returns RC_CORRUPT if it is invalid or its IDs are not the highest, or RC_NOMEM.
 * Nothing has changed then. */
MUST_CHECK enum rc stream_try_add_node(struct stream *s, const struct stream_node *n);
/* Inserts a copy of another stream's block at its place, without updating the counts of `s`. This
 * is for a partial copy. The block's IDs must not overlap with those of a block of `s`. */
MUST_CHECK bool stream_try_insert_block(struct stream *s, struct idtree_cursor from);

#endif
