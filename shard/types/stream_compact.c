/* Moves the parts of a stream off sparse pages (shard/base/compact.h), one element in each step.
 * Positions are ranks and IDs, so a change between two steps can only make a lap miss an element or
 * visit it twice. */
#include "shard/base/assert.h"
#include "shard/ds/compact.h"
#include "shard/types/stream_priv.h"

/* Each pending entry points to its consumer, so a consumer with more of them stays. It is small
 * beside them. */
#define MOVED_PENDING_MAX 512u

enum stage { HEAD, BLOCKS, GROUP, CONSUMERS, PENDING, PRODUCER, IIDS, DONE };

struct place {
    uint64_t stage;
    uint64_t owner; /* The rank of the group or producer. */
    union {
        struct stream_id id; /* The least ID that is still to come. */
        uint64_t rank;       /* Of the next consumer, or of the producer's next message. */
    };
};
static_assert(sizeof(struct place) == 4 * sizeof(uint64_t), "it is kept in a value_cursor");

static struct place start_of(enum stage stage, uint64_t owner)
{
    return (struct place){.stage = stage, .owner = owner};
}

/* Returns the item at *id or after it, or NULL. Sets *id to the following one, if *is_last is false. */
static void *take_item(const struct idtree *t, struct stream_id *id, bool *is_last)
{
    struct idtree_cursor c = idtree_from(t, *id);
    void *item = c.leaf != NULL ? idtree_at(c)->item : NULL;
    if (c.leaf != NULL) idtree_step(&c, false);
    if (c.leaf != NULL) *id = idtree_at(c)->id;
    *is_last = c.leaf == NULL;
    return item;
}

/* Moves an item of a tree of names, and returns its new address. */
static void *move_named(struct bptree *names, void *item, size_t head_bytes, bptree_key_fn key_of)
{
    size_t bytes = slab_good_size(head_bytes + key_of(item).len);
    void *to = slab_begin_move(item, bytes);
    if (to == NULL) return item;
    bool moved = bptree_try_move(names, 0, item, 0, to, key_of);
    assert(moved); /* The score is unchanged, so this cannot fail. */
    slab_end_move(item, bytes);
    return to;
}

/* Compacts the tree's nodes on the way to that rank, and returns the item there. */
static void *visit_name(struct bptree *names, uint64_t rank)
{
    (void)bptree_compact(names, rank);
    return stream_names_at(names, rank);
}

/* ---- The stages. Each does one step, and returns the next place. */

static struct place move_block(struct stream *s, struct place p)
{
    bool is_last;
    struct stream_block *b = take_item(&s->blocks, &p.id, &is_last);
    if (b != NULL) {
        b = slab_move(b, stream__block_bytes(b));
        idtree_compact(&s->blocks, b->first, b);
    }
    return is_last ? start_of(GROUP, 0) : p;
}

static struct place move_group(struct stream *s, struct place p)
{
    struct stream_group *g = visit_name(&s->groups, p.owner);
    (void)move_named(&s->groups, g, sizeof *g, stream__group_key);
    return start_of(CONSUMERS, p.owner);
}

static struct place move_consumer(struct stream *s, struct place p)
{
    struct stream_group *g = stream_names_at(&s->groups, p.owner);
    if (p.rank >= g->consumers.count) return start_of(PENDING, p.owner);
    struct stream_consumer *was = visit_name(&g->consumers, p.rank++);
    if (was->pending.count > MOVED_PENDING_MAX) return p;
    struct stream_consumer *c = move_named(&g->consumers, was, sizeof *c, stream__consumer_key);
    if (c == was) return p;
    for (struct idtree_cursor at = {.leaf = c->pending.first}; at.leaf != NULL;
         idtree_step(&at, false))
        ((struct stream_nack *)idtree_at(at)->item)->consumer = c;
    return p;
}

static struct place move_pending(struct stream *s, struct place p)
{
    bool is_last;
    struct stream_group *g = stream_names_at(&s->groups, p.owner);
    struct stream_nack *n = take_item(&g->pending, &p.id, &is_last);
    if (n != NULL) {
        bool is_timed = stream_nack_is_timed(g, n);
        n = slab_move(n, sizeof *n);
        idtree_compact(&g->pending, n->id, n);
        idtree_compact(&n->consumer->pending, n->id, n);
        if (is_timed) idtree_compact(&g->times, stream__time_key(n), n);
    }
    return is_last ? start_of(GROUP, p.owner + 1) : p;
}

/* Moves the message that a link of the producer's list points to, if any. */
static void move_iid(struct stream_producer *producer, struct stream_iid **link)
{
    if (*link == NULL) return;
    *link = move_named(&producer->iids, *link, sizeof **link, stream__iid_key);
    if ((*link)->newer == NULL) producer->newest = *link;
}

static struct place move_producer(struct stream *s, struct place p)
{
    struct bptree *all = &s->idmp->producers;
    struct stream_producer *producer =
        move_named(all, visit_name(all, p.owner), sizeof *producer, stream__producer_key);
    move_iid(producer, &producer->oldest);
    return start_of(IIDS, p.owner);
}

/* The list has no links backwards, so each message is moved when its predecessor is visited. */
static struct place move_newer_iid(struct stream *s, struct place p)
{
    struct stream_producer *producer = stream_names_at(&s->idmp->producers, p.owner);
    if (p.rank >= producer->iids.count) return start_of(PRODUCER, p.owner + 1);
    struct stream_iid *older = visit_name(&producer->iids, p.rank++);
    move_iid(producer, &older->newer);
    return p;
}

/* Leaves the stages of groups, or of producers, if there is none of that rank. */
static struct place skip_missing(const struct stream *s, struct place p)
{
    if (p.stage >= GROUP && p.stage < PRODUCER && p.owner >= s->groups.count)
        p = start_of(PRODUCER, 0);
    if (p.stage >= PRODUCER && (s->idmp == NULL || p.owner >= s->idmp->producers.count))
        p = start_of(DONE, 0);
    return p;
}

static struct stream *move_head(struct stream *s)
{
    if (s->idmp != NULL) s->idmp = slab_move(s->idmp, slab_good_size(sizeof *s->idmp));
    return slab_move(s, sizeof *s);
}

bool stream__compact(void **full, uint64_t at[static 4])
{
    static struct place (*const steps[DONE])(struct stream *, struct place) = {
        [BLOCKS] = move_block,    [GROUP] = move_group,       [CONSUMERS] = move_consumer,
        [PENDING] = move_pending, [PRODUCER] = move_producer, [IIDS] = move_newer_iid};
    struct place p;
    memcpy(&p, at, sizeof p);
    if (p.stage == HEAD) {
        *full = move_head(*full);
        p = start_of(BLOCKS, 0);
    }
    p = skip_missing(*full, p);
    if (p.stage < DONE) p = skip_missing(*full, steps[p.stage](*full, p));
    memcpy(at, &p, sizeof p);
    return p.stage < DONE;
}
