/* shard/types/stream.h: streams: entries in the order of their IDs, each some fields and values; groups of consumers,
 * which remember what they were given until they acknowledge it; producers, whose repeated messages are known.
 *
 * Entries lie packed in blocks of some kilobytes, in a tree by their first ID (stream.c has the format). Calls that may
 * fail for want of memory have then changed nothing. A stream without entries stays. */
#ifndef MOON_TYPES_STREAM_H
#define MOON_TYPES_STREAM_H

#include "shard/base/buf.h"
#include "shard/base/num.h"
#include "shard/base/rc.h"
#include "shard/ds/bptree.h"
#include "shard/ds/idtree.h"
#include "shard/types/record.h"

#define STREAM_READ_UNKNOWN INT64_C(-1) /* how many entries a group has read */

struct stream_idmp;
struct stream {
    struct idtree blocks;
    uint64_t count; /* entries */
    uint64_t added; /* ever */
    struct stream_id first, last, max_deleted;
    struct bptree groups;
    struct stream_idmp *idmp;  /* NULL: no producer ever named itself, all is preset */
    struct idtree_node *loose; /* of what waits to be freed: leaves of blocks */
    uint64_t bytes;            /* blocks and all that hangs off groups and idmp */
};
static inline struct stream *stream_of(const struct record *r)
{
    return record_out(r)->ptr;
}
MUST_CHECK struct record *stream_try_new(struct bytes key, int64_t expire_ms); /* empty */

/* ---- entries */

/* More than this is too large for one entry, as in Redis. */
#define STREAM_ENTRY_BYTES_MAX (1u << 30)
/* The ID must be above s->last; `pairs` holds fields and values in turn. */
MUST_CHECK bool stream_try_add(struct stream *s, struct stream_id id, const struct bytes *pairs,
                               uint32_t count);
/* False: it is not there. */
bool stream_remove(struct stream *s, struct stream_id id);
MUST_CHECK bool stream_has(const struct stream *s, struct stream_id id);
MUST_CHECK bool stream_has_after(const struct stream *s, struct stream_id id);
/* Zero in an empty one. */
struct stream_id stream_last_entry(const struct stream *s);

/* Entries from … to, or backwards. Invalid after any change but of groups. */
struct stream_iter {
    struct idtree_cursor at;
    const uint8_t *next; /* in the current block; NULL: at its begin or, backwards, end */
    struct stream_id from, to;
    bool back;
    /* Of the current entry. */
    struct stream_id id;
    const uint8_t *entry; /* its packed form */
    const uint8_t *value; /* what stream_iter_pair() reads next */
    const uint8_t *names; /* of fields, if they are those of the block; else NULL */
    uint32_t pairs;
};
void stream_iter_start(const struct stream *s, struct stream_id from, struct stream_id to,
                       bool back, struct stream_iter *it);
MUST_CHECK bool stream_iter_next(struct stream_iter *it);
/* Called it->pairs times after each next. */
void stream_iter_pair(struct stream_iter *it, char tmp_f[NUM_I64_TEXT_MAX],
                      char tmp_v[NUM_I64_TEXT_MAX], struct bytes *field, struct bytes *value);

/* What becomes of what groups remember of an entry that is deleted. */
enum stream_refs {
    STREAM_KEEPREF, /* nothing */
    STREAM_DELREF,  /* it goes, too */
    STREAM_ACKED,   /* if any group has not read and acknowledged the entry, it is not deleted */
};
/* From the first entry on. */
struct stream_trim {
    uint64_t max_len;        /* ends at this length; UINT64_MAX: by min_id alone */
    struct stream_id min_id; /* ends at this ID */
    uint64_t limit;          /* removes no more than this; 0: any number */
    bool blocks;             /* whole blocks only */
    enum stream_refs refs;
    struct buf *ids_out; /* may be NULL; gets the IDs that go, if groups have a say */
};
/* Returns how many went. What takes long to free is left in *rest_out, for value_free_slice(); else NULL. */
uint64_t stream_trim(struct stream *s, const struct stream_trim *how, struct record **rest_out);

/* ---- groups. Their names and those of consumers are in order in the trees. */

struct stream_group {
    struct stream_id last; /* delivered */
    int64_t read;          /* entries up to it since the first one ever, or STREAM_READ_UNKNOWN */
    struct idtree pending; /* of struct stream_nack */
    struct idtree times;   /* the same by { delivered_ms, order }: who has waited longest */
    uint64_t orders;       /* given so far */
    struct bptree consumers;
    uint64_t bytes; /* all of it */
    uint32_t name_len;
    uint8_t name[];
};
struct stream_consumer {
    int64_t seen_ms, active_ms; /* last asked; last given something, or -1 */
    struct idtree pending;      /* the same items */
    uint32_t name_len;
    uint8_t name[];
};
struct stream_nack { /* delivered and not acknowledged */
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
/* Given once more; what was set to the greatest count stays there. */
static inline void stream_nack_again(struct stream_nack *n)
{
    n->deliveries += n->deliveries < INT64_MAX;
}

struct stream_group *stream_group_find(const struct stream *s, struct bytes name);
MUST_CHECK struct stream_group *stream_group_try_new(struct stream *s, struct bytes name,
                                                     struct stream_id last, int64_t read);
/* It goes on after `last`, and has read so many, or what there ever was. */
void stream_group_place(const struct stream *s, struct stream_group *g, struct stream_id last,
                        int64_t read);
/* What takes long to free is left in *rest_out, as above. */
void stream_group_remove(struct stream *s, struct stream_group *g, struct record **rest_out);
struct stream_consumer *stream_consumer_find(const struct stream_group *g, struct bytes name);
MUST_CHECK struct stream_consumer *stream_consumer_try_new(struct stream *s, struct stream_group *g,
                                                           struct bytes name, int64_t now_ms);
/* What was released (XNACK) is pending for nobody: it stands under a consumer without a name who was never seen, and whom
 * nobody is told of. He is the first of all. NULL: there is none. */
struct stream_consumer *stream_nobody(const struct stream_group *g);
void stream_consumer_remove(struct stream *s, struct stream_group *g, struct stream_consumer *c);
/* Walks either tree of names. */
void *stream_names_at(const struct bptree *names, uint64_t rank);

/* The entry is the consumer's, delivered at that time; how often is the caller's to set (0 for a new one). NULL: no
 * memory. */
MUST_CHECK struct stream_nack *stream_try_pend(struct stream *s, struct stream_group *g,
                                               struct stream_consumer *c, struct stream_id id,
                                               int64_t when_ms);
/* False: its entry is gone, which was found when somebody asked for what is pending for long. */
MUST_CHECK bool stream_nack_is_timed(const struct stream_group *g, const struct stream_nack *n);
/* Is one pending since then or longer, whose entry is still there? */
MUST_CHECK bool stream_has_pending(const struct stream *s, const struct stream_group *g,
                                   int64_t until_ms);
/* That one; of equal times the one that was pended first. Those before it, whose entries are gone, are not met again.
 * NULL: none. */
struct stream_nack *stream_oldest_pending(struct stream *s, struct stream_group *g,
                                          int64_t until_ms);
bool stream_ack(struct stream *s, struct stream_group *g, struct stream_id id);
/* Is it pending anywhere, or still to be read by a group? */
bool stream_is_wanted(const struct stream *s, struct stream_id id);
/* All groups forget it. */
void stream_forget(struct stream *s, struct stream_id id);
/* Deletes an entry, minding what groups know of it. */
enum stream_deleted { STREAM_ABSENT = -1, STREAM_DELETED = 1, STREAM_STILL_WANTED = 2 };
enum stream_deleted stream_delete_by(struct stream *s, struct stream_id id, enum stream_refs refs);

/* Redis's counting of what a group has read: an ID's number since the first entry ever, or STREAM_READ_UNKNOWN … */
int64_t stream_read_at(const struct stream *s, struct stream_id id);
/* … is an entry after `id` missing, so that counting on is wrong? */
bool stream_has_gap(const struct stream *s, struct stream_id id);
/* How many a group has still to read, or STREAM_READ_UNKNOWN. */
int64_t stream_group_lag(const struct stream *s, const struct stream_group *g);
/* A group is given the entry. */
void stream_group_advance(const struct stream *s, struct stream_group *g, struct stream_id id);

/* ---- producers: an ID that one of them gave to a message is known for some time */

struct stream_idmp {
    uint32_t duration_s, max_size;
    uint64_t added, duplicates, tracked;
    uint64_t next; /* producer to be looked at, whether it is still there */
    struct bptree producers;
};
struct stream_iid {
    struct stream_iid *newer;
    struct stream_id id; /* of the entry; its ms say when */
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

/* True: it was sent at most so long before now_ms, and has this ID. */
MUST_CHECK bool stream_idmp_find(const struct stream *s, struct bytes producer, struct bytes iid,
                                 int64_t now_ms, struct stream_id *id_out);
/* Remembers it; what is older than allowed at the time of id, or too much, is forgotten. */
MUST_CHECK bool stream_idmp_try_add(struct stream *s, struct bytes producer, struct bytes iid,
                                    struct stream_id id);
/* Takes the newest one of the producer back: its entry found no memory. */
void stream_idmp_forget(struct stream *s, struct bytes producer);
/* New settings; all is forgotten. */
MUST_CHECK bool stream_idmp_try_set(struct stream *s, uint32_t duration_s, uint32_t max_size);

/* ---- for who writes streams elsewhere and reads them back (DUMP, RDB)
 *
 * Writing: entries node by node, as below; s->count, first, last, max_deleted, added; groups by
 * stream_names_at(&s->groups, i), their consumers likewise; what is pending by a cursor of g->pending or k->pending, whose
 * items are struct stream_nack; producers and their IDs by s->idmp, or NULL.
 *
 *     struct idtree_cursor at = idtree_from(&s->blocks, STREAM_ID_MIN);
 *     for (; at.leaf != NULL; idtree_step(&at, false)) { struct stream_node n; stream_node_at(at, &n); … }
 *
 * Reading: stream_try_new(), stream_try_add_node() for each, then last, max_deleted and added are the caller's to set;
 * stream_group_try_new(), stream_consumer_try_new(), and for each that is pending, best in the order of their times,
 * stream_try_pend(), whose `deliveries` the caller sets; stream_idmp_try_set() and stream_idmp_try_add(). */

/* A run of entries: what one listpack of a stream in Redis holds, without its first two elements, which are live and dead.
 * The elements are packed as ds/listpack.h tells: integers and texts as in Redis, another way back. */
struct stream_node {
    struct stream_id first; /* base of the IDs in it */
    uint32_t live, dead;
    struct bytes elements;
};
void stream_node_at(struct idtree_cursor at, struct stream_node *out); /* borrows */
/* Behind all others. RC_CORRUPT: this is none, or not behind them; RC_NOMEM. Then nothing has changed. */
MUST_CHECK enum rc stream_try_add_node(struct stream *s, const struct stream_node *n);

#endif
