#include "engines/queue/queue.h"

#include "engines/queue/effects.h"
#include "shard/ds/compact.h"
#include "shard/types/section.h"

const struct queue_settings queue_defaults = {
    .max_deliveries = 3, .lease_ms = 30000, .dedup_window_ms = 600000};

static struct stream_id id_key(uint64_t id)
{
    return (struct stream_id){id, 0};
}

static struct stream_id due_key(struct message_head head)
{
    return (struct stream_id){(uint64_t)head.due_ms, head.id};
}

static void *item_at(struct idtree_cursor at)
{
    return at.leaf != NULL ? idtree_at(at)->item : NULL;
}

/* ---- Reading a queue. */

void *queue_item_from(const struct idtree *by_id, uint64_t id)
{
    return item_at(idtree_from(by_id, id_key(id)));
}

struct message *queue_find(const struct queue *q, uint64_t id)
{
    if (id > q->last_id) return NULL;
    /* Fast path: POP usually leases the first fresh message. */
    struct message *m = queue_first(&q->fresh);
    if (m != NULL && m->head.id == id) return m;
    m = idtree_find(&q->timed, id_key(id));
    return m != NULL ? m : idtree_find(&q->fresh, id_key(id));
}

struct message *queue_message_from(const struct queue *q, uint64_t id)
{
    struct message *a = queue_item_from(&q->fresh, id), *b = queue_item_from(&q->timed, id);
    return a == NULL || (b != NULL && b->head.id < a->head.id) ? b : a;
}

static struct idtree_cursor after(const struct idtree *by_due, int64_t now_ms)
{
    return idtree_from(by_due, (struct stream_id){(uint64_t)now_ms + 1, 0});
}

struct message *queue_due_after(const struct queue *q, enum message_state state, int64_t now_ms)
{
    return item_at(after(&q->by_due[state], now_ms));
}

uint64_t queue_count_due(const struct queue *q, enum message_state state, int64_t now_ms)
{
    struct idtree_cursor end = after(&q->by_due[state], now_ms);
    if (end.leaf == NULL) return q->by_due[state].count;
    uint64_t count = end.index;
    for (const struct idtree_node *leaf = end.leaf->prev; leaf != NULL; leaf = leaf->prev)
        count += leaf->count;
    return count;
}

static struct message *ready_at(struct idtree_cursor at, int64_t now_ms)
{
    struct message *m = item_at(at);
    return m != NULL && (m->head.state == MESSAGE_FRESH || m->head.due_ms <= now_ms) ? m : NULL;
}

static uint32_t merge_ready(const struct idtree *one, const struct idtree *other, int64_t now_ms,
                            struct message **out, uint32_t max)
{
    struct idtree_cursor at[2] = {{.leaf = one->first}, {.leaf = other->first}};
    uint32_t count = 0;
    while (count < max) {
        struct message *a = ready_at(at[0], now_ms), *b = ready_at(at[1], now_ms);
        if (a == NULL && b == NULL) break;
        bool second =
            a == NULL || (b != NULL && stream_id_compare(due_key(b->head), due_key(a->head)) < 0);
        out[count++] = second ? b : a;
        idtree_step(&at[second], false);
    }
    return count;
}

uint32_t queue_ready(const struct queue *q, int64_t now_ms, struct message **out, uint32_t max)
{
    uint32_t again =
        merge_ready(&q->by_due[MESSAGE_LEASED], &q->by_due[MESSAGE_RETURNED], now_ms, out, max);
    return again +
           merge_ready(&q->fresh, &q->by_due[MESSAGE_DELAYED], now_ms, out + again, max - again);
}

int64_t queue_dedup_end_ms(const struct queue *q, const struct dedup *d)
{
    return queue_id_ms(d->head.id) + q->settings.dedup_window_ms;
}

/* ---- Changing a queue. */

static size_t message_bytes(size_t body_len)
{
    return slab_good_size(offsetof(struct message, body) + body_len);
}

static bool try_add_both(struct idtree *one, struct stream_id one_key, struct idtree *other,
                         struct stream_id other_key, void *item)
{
    if (!idtree_try_add(one, one_key, item)) return false;
    if (idtree_try_add(other, other_key, item)) return true;
    (void)idtree_remove(one, one_key);
    return false;
}

static bool try_index(struct queue *q, struct message *m, struct message_head as)
{
    if (as.state == MESSAGE_FRESH) return idtree_try_add(&q->fresh, id_key(as.id), m);
    return try_add_both(&q->timed, id_key(as.id), &q->by_due[as.state], due_key(as), m);
}

bool queue_try_add(struct queue *q, struct message_head head, struct bytes body)
{
    size_t bytes = message_bytes(body.len);
    struct message *m = slab_try_alloc(bytes);
    if (m == NULL) return false;
    if (!try_index(q, m, head)) {
        slab_free(m, bytes);
        return false;
    }
    *m = (struct message){.snapshot = q->snapshot, .len = (uint32_t)body.len, .head = head};
    memcpy(m->body, body.data, body.len);
    q->item_bytes += bytes;
    if (head.id > q->last_id) q->last_id = head.id;
    return true;
}

bool queue_try_move(struct queue *q, struct message *m, struct message_head to)
{
    if (m->head.state == MESSAGE_FRESH) {
        if (!try_index(q, m, to)) return false;
        (void)idtree_remove(&q->fresh, id_key(to.id));
    } else if (m->head.state != to.state || m->head.due_ms != to.due_ms) {
        if (!idtree_try_add(&q->by_due[to.state], due_key(to), m)) return false;
        (void)idtree_remove(&q->by_due[m->head.state], due_key(m->head));
    }
    m->head = to;
    return true;
}

void queue_remove(struct queue *q, struct message *m)
{
    bool fresh = m->head.state == MESSAGE_FRESH;
    (void)idtree_remove(fresh ? &q->fresh : &q->timed, id_key(m->head.id));
    if (!fresh) (void)idtree_remove(&q->by_due[m->head.state], due_key(m->head));
    q->item_bytes -= message_bytes(m->len);
    slab_free(m, message_bytes(m->len));
}

bool queue_try_remember(struct queue *q, struct dedup_head head)
{
    struct dedup *d = slab_try_alloc(sizeof *d);
    if (d == NULL) return false;
    if (!try_add_both(&q->dedup_by_hash, head.hash, &q->dedup_by_id, id_key(head.id), d)) {
        slab_free(d, sizeof *d);
        return false;
    }
    *d = (struct dedup){.head = head, .snapshot = q->snapshot};
    q->item_bytes += sizeof *d;
    if (head.id > q->last_id) q->last_id = head.id;
    return true;
}

void queue_forget(struct queue *q, struct dedup *d)
{
    (void)idtree_remove(&q->dedup_by_hash, d->head.hash);
    (void)idtree_remove(&q->dedup_by_id, id_key(d->head.id));
    q->item_bytes -= sizeof *d;
    slab_free(d, sizeof *d);
}

/* ---- the key type */

const struct queue_hooks *queue_hooks;

static struct engine_value *create(void)
{
    struct queue *q = mem_zalloc(MEM_ENGINE, sizeof *q);
    q->settings = queue_defaults;
    q->trigger_due_ms = QUEUE_NEVER;
    buf_init(&q->trigger, MEM_ENGINE);
    return &q->value;
}

static bool free_slice(struct engine_value *v, uint32_t max)
{
    struct queue *q = queue_of(v);
    if (queue_hooks != NULL) queue_hooks->freeing(q);
    for (; max > 0 && queue_len(q) > 0; max--)
        queue_remove(q, queue_first(q->fresh.count > 0 ? &q->fresh : &q->timed));
    for (; max > 0 && q->dedup_by_id.count > 0; max--)
        queue_forget(q, queue_first(&q->dedup_by_id));
    if (q->item_bytes > 0) return false;
    buf_free(&q->trigger);
    mem_free(MEM_ENGINE, q, sizeof *q);
    return true;
}

static void committed(struct engine_value *v, const struct exec *x, const struct db_key *key)
{
    if (queue_hooks != NULL) queue_hooks->committed(queue_of(v), x, key);
}

static uint64_t len(const struct engine_value *v)
{
    return queue_len((const void *)v);
}

/* Returns the queue's memory. This also bounds what `save` writes, since nothing is larger as an
 * effect than in memory. */
static size_t bytes(const struct engine_value *v)
{
    const struct queue *q = (const void *)v;
    size_t sum = sizeof *q + q->item_bytes + q->trigger.cap + q->fresh.bytes + q->timed.bytes +
                 q->dedup_by_hash.bytes + q->dedup_by_id.bytes;
    for (uint32_t state = 0; state < TIMED_STATES; state++)
        sum += q->by_due[state].bytes;
    return sum;
}

/* A running trigger points to its queue. */
static struct queue *move_head(struct queue *q)
{
    if (q->trigger_run == NULL) q = mem_move(q, sizeof *q);
    if (q->trigger.cap > 0) q->trigger.data = mem_move(q->trigger.data, q->trigger.cap);
    if (queue_hooks != NULL) queue_hooks->compacted(q);
    return q;
}

/* These two move the first item from that id on, and return its id, or 0 if there is none. */
static uint64_t move_message(struct queue *q, uint64_t id)
{
    struct message *m = queue_message_from(q, id);
    if (m == NULL) return 0;
    m = slab_move(m, message_bytes(m->len));
    bool is_fresh = m->head.state == MESSAGE_FRESH;
    idtree_compact(is_fresh ? &q->fresh : &q->timed, id_key(m->head.id), m);
    if (!is_fresh) idtree_compact(&q->by_due[m->head.state], due_key(m->head), m);
    return m->head.id;
}

static uint64_t move_dedup(struct queue *q, uint64_t id)
{
    struct dedup *d = queue_item_from(&q->dedup_by_id, id);
    if (d == NULL) return 0;
    d = slab_move(d, sizeof *d);
    idtree_compact(&q->dedup_by_id, id_key(d->head.id), d);
    idtree_compact(&q->dedup_by_hash, d->head.hash, d);
    return d->head.id;
}

/* Moves a message and a deduplication id in each call. `at` has the last id of each that is done. */
static bool compact(struct engine_value **v, uint64_t at[static 2])
{
    if (at[0] == 0 && at[1] == 0) *v = &move_head(queue_of(*v))->value;
    struct queue *q = queue_of(*v);
    uint64_t message = at[0] < q->last_id ? move_message(q, at[0] + 1) : 0;
    uint64_t dedup = at[1] < q->last_id ? move_dedup(q, at[1] + 1) : 0;
    at[0] = message != 0 ? message : UINT64_MAX;
    at[1] = dedup != 0 ? dedup : UINT64_MAX;
    return at[0] < q->last_id || at[1] < q->last_id;
}

static bool check(const struct engine_value *v)
{
    const struct queue *q = (const void *)v;
    uint64_t timed = 0;
    for (uint32_t state = 0; state < TIMED_STATES; state++)
        timed += q->by_due[state].count;
    for (struct idtree_cursor at = {.leaf = q->timed.first}; at.leaf != NULL;
         idtree_step(&at, false)) {
        const struct message *m = idtree_at(at)->item;
        if (idtree_find(&q->by_due[m->head.state], due_key(m->head)) != m) return false;
    }
    return timed == q->timed.count && q->dedup_by_hash.count == q->dedup_by_id.count &&
           idtree_check(&q->fresh) && idtree_check(&q->timed);
}

const struct engine_type queue_type = {
    .name = "queue",
    .dump_name = "moonqueue",
    .id = 8,
    .may_be_empty = true,
    .never_evicted = true,
    .copies_key = true,
    .aside_bytes = QUEUE_ALARM_BYTES,
    .create = create,
    .free_slice = free_slice,
    .compact = compact,
    .apply = queue_apply,
    .as_json = queue_as_json,
    .save = queue_save,
    .freeze = queue_freeze,
    .committed = committed,
    .len = len,
    .bytes = bytes,
    .saved_bytes = bytes,
    .longest_save = queue_longest_save,
    .digest = queue_digest,
    .digest_section = value_section_of_saved,
    .check = check,
};
