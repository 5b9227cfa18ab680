/* Splits a stream into elements and rebuilds it (stream_codec.h). Each encoding stage has the same
 * name as the kind of element that it produces. */
#include "shard/offload/stream_codec.h"

#include "shard/base/assert.h"

enum stage { BLOCK, GROUP, CONSUMER, TIMED_PENDING, OTHER_PENDING, PRODUCER, IID, COUNTERS };

/* ---- Encoding. Each function returns false if it produced no element and only advanced to another
 * stage. */

struct element {
    struct bytes head, text;
};

#define EMIT(e, out, text_, ...)                                                                   \
    emit(e, out, text_, (const uint64_t[]){__VA_ARGS__}, sizeof((const uint64_t[]){__VA_ARGS__}))

static bool emit(struct stream_encoder *e, struct element *out, struct bytes text,
                 const uint64_t *numbers, size_t bytes)
{
    assert(bytes <= sizeof e->head.n);
    e->head.kind = e->stage;
    memcpy(e->head.n, numbers, bytes);
    *out = (struct element){bytes_view(&e->head, sizeof e->head.kind + bytes), text};
    return true;
}

static bool go_to(struct stream_encoder *e, enum stage stage)
{
    e->stage = stage;
    return false;
}

static const struct stream_group *group_of(const struct stream_encoder *e)
{
    return stream_names_at(&e->stream->groups, e->outer - 1);
}

static bool next_block(struct stream_encoder *e, struct element *out)
{
    struct stream_node n;
    if (e->at.leaf == NULL) return go_to(e, GROUP);
    stream_node_at(e->at, &n);
    idtree_step(&e->at, false);
    return EMIT(e, out, n.elements, n.first.ms, n.first.seq, n.live, n.dead);
}

static bool next_group(struct stream_encoder *e, struct element *out)
{
    if (e->outer++ == e->stream->groups.count) {
        e->outer = 0;
        return go_to(e, PRODUCER);
    }
    const struct stream_group *g = group_of(e);
    EMIT(e, out, stream_group_name(g), g->last.ms, g->last.seq, (uint64_t)g->read);
    e->stage = CONSUMER;
    e->inner = 0;
    return true;
}

static bool next_consumer(struct stream_encoder *e, struct element *out)
{
    const struct stream_group *g = group_of(e);
    if (e->inner == g->consumers.count) {
        e->at = idtree_from(&g->times, STREAM_ID_MIN);
        return go_to(e, TIMED_PENDING);
    }
    const struct stream_consumer *c = stream_names_at(&g->consumers, e->inner++);
    return EMIT(e, out, stream_consumer_name(c), (uint64_t)c->seen_ms, (uint64_t)c->active_ms);
}

/* Pending entries are encoded in the order of their delivery, which decides ties when they are
 * claimed. Entries whose messages are known to be deleted have no place in that order, and come
 * last. */
static bool next_pending(struct stream_encoder *e, struct element *out)
{
    const struct stream_group *g = group_of(e);
    if (e->at.leaf == NULL) {
        if (e->stage == OTHER_PENDING || g->times.count == g->pending.count) return go_to(e, GROUP);
        e->at = idtree_from(&g->pending, STREAM_ID_MIN);
        return go_to(e, OTHER_PENDING);
    }
    const struct stream_nack *n = idtree_at(e->at)->item;
    idtree_step(&e->at, false);
    if (e->stage == OTHER_PENDING && stream_nack_is_timed(g, n)) return false;
    return EMIT(e, out, stream_consumer_name(n->consumer), n->id.ms, n->id.seq,
                (uint64_t)n->delivered_ms, n->deliveries);
}

static bool next_producer(struct stream_encoder *e, struct element *out)
{
    const struct stream_idmp *m = e->stream->idmp;
    if (m == NULL || e->outer == m->producers.count) return go_to(e, COUNTERS);
    const struct stream_producer *p = stream_names_at(&m->producers, e->outer++);
    EMIT(e, out, bytes_view(p->name, p->name_len), 0);
    e->stage = IID;
    e->iid = p->oldest;
    return true;
}

static bool next_iid(struct stream_encoder *e, struct element *out)
{
    const struct stream_iid *i = e->iid;
    if (i == NULL) return go_to(e, PRODUCER);
    e->iid = i->newer;
    return EMIT(e, out, bytes_view(i->name, i->name_len), i->id.ms, i->id.seq);
}

static bool next_counters(struct stream_encoder *e, struct element *out)
{
    const struct stream *s = e->stream;
    const struct stream_idmp *m = s->idmp != NULL ? s->idmp : &(const struct stream_idmp){0};
    return EMIT(e, out, bytes_view(NULL, 0), s->first.ms, s->first.seq, s->last.ms, s->last.seq,
                s->max_deleted.ms, s->max_deleted.seq, s->added, s->idmp != NULL, m->duration_s,
                m->max_size, m->added, m->duplicates, m->next);
}

void stream_encoder_begin(struct stream_encoder *e, const struct stream *s)
{
    *e = (struct stream_encoder){.stream = s, .at = idtree_from(&s->blocks, STREAM_ID_MIN)};
}

bool stream_encoder_next(struct stream_encoder *e, struct bytes *head, struct bytes *text)
{
    static bool (*const next[])(struct stream_encoder *,
                                struct element *) = {[BLOCK] = next_block,
                                                     [GROUP] = next_group,
                                                     [CONSUMER] = next_consumer,
                                                     [TIMED_PENDING] = next_pending,
                                                     [OTHER_PENDING] = next_pending,
                                                     [PRODUCER] = next_producer,
                                                     [IID] = next_iid,
                                                     [COUNTERS] = next_counters};
    struct element out;
    while (!next[e->stage](e, &out))
        continue;
    *head = out.head;
    *text = out.text;
    return e->head.kind != COUNTERS;
}

/* ---- Decoding */

static struct stream_id id_at(const uint64_t *n)
{
    return (struct stream_id){n[0], n[1]};
}

/* Enables the stream's idempotency state without limits, so that no producer ID is dropped before
 * the real limits are decoded with the counters. */
static bool begin_producers(struct stream *s)
{
    return s->idmp != NULL || stream_idmp_try_set(s, UINT32_MAX, UINT32_MAX);
}

static bool add_consumer(struct stream *s, struct stream_group *g, const uint64_t *n,
                         struct bytes name)
{
    struct stream_consumer *c = stream_consumer_try_new(s, g, name, (int64_t)n[0]);
    if (c != NULL) c->active_ms = (int64_t)n[1];
    return c != NULL;
}

static bool add_pending(struct stream *s, struct stream_group *g, const uint64_t *n,
                        struct bytes consumer)
{
    struct stream_nack *nack =
        stream_try_pend(s, g, stream_consumer_find(g, consumer), id_at(n), (int64_t)n[2]);
    if (nack != NULL) nack->deliveries = n[3];
    return nack != NULL;
}

static bool set_counters(struct stream *s, const uint64_t *n)
{
    s->first = id_at(n);
    s->last = id_at(n + 2);
    s->max_deleted = id_at(n + 4);
    s->added = n[6];
    if (n[7] == 0) return true;
    if (!begin_producers(s)) return false;
    s->idmp->duration_s = (uint32_t)n[8];
    s->idmp->max_size = (uint32_t)n[9];
    s->idmp->added = n[10];
    s->idmp->duplicates = n[11];
    s->idmp->next = n[12];
    return true;
}

bool stream_decoder_add(struct stream_decoder *d, struct stream *s, struct bytes head,
                        struct bytes text)
{
    struct stream_head h = {0};
    assert(head.len <= sizeof h);
    memcpy(&h, head.data, head.len);
    switch ((enum stage)h.kind) {
    case BLOCK:
        return stream_try_add_node(s, &(struct stream_node){id_at(h.n), (uint32_t)h.n[2],
                                                            (uint32_t)h.n[3], text}) == RC_OK;
    case GROUP:
        d->group = stream_group_try_new(s, text, id_at(h.n), 0);
        /* Set entries-read directly. The constructor would cap it at the stream's entries-added
         * counter, which is decoded last. */
        if (d->group != NULL) d->group->read = (int64_t)h.n[2];
        return d->group != NULL;
    case CONSUMER:
        return add_consumer(s, d->group, h.n, text);
    case TIMED_PENDING:
    case OTHER_PENDING:
        return add_pending(s, d->group, h.n, text);
    case PRODUCER:
        d->producer.tag = MEM_EXEC;
        d->producer.len = 0;
        buf_add_bytes(&d->producer, text);
        return begin_producers(s);
    case IID:
        return stream_idmp_try_add(s, buf_bytes(&d->producer), text, id_at(h.n));
    case COUNTERS:
        break;
    }
    buf_free(&d->producer);
    return set_counters(s, h.n);
}
