/* Undo entries for the commands of streams. No effect can put an entry back or lower a
 * stream's last ID, so most of them are notes (OP_NOTE), which rewind_stream() applies. The IDs of
 * idempotent producers need none, because neither TEMPORAL.GET nor its DUMP shows them. */
#include <stdlib.h>

#include "engines/temporal/history_priv.h"
#include "shard/base/minmax.h"
#include "shard/cmd/stream_reach.h"
#include "shard/exec/meter.h"
#include "shard/types/value.h"

/* Notes cost more for each byte than an image. A command gets a full copy if its notes would take
 * this share of the stream more than the usual (USUAL_UNDO_BYTES_MAX). */
#define STREAM_SHARES 8u
#define ENTRY_BYTES 48u /* About what an entry takes besides its arguments. */

struct counters {
    struct stream_id last, max_deleted;
    uint64_t added;
};

enum {
    HAD_CONSUMER = 1,
    LACKED_GROUP = 2,
    /* Without this flag, no entry after the group's last delivered ID was pending. */
    KEEPS_PENDING = 4,
};
struct reader {
    struct stream_id last;
    int64_t read, seen_ms, active_ms;
    uint64_t flags;
};

#define VIEW(value) bytes_view(&(value), sizeof(value))

/* ---- Recording. */

struct noting {
    struct recording *to; /* NULL in the first pass, which only adds up the size. */
    const struct exec *x;
    const struct stream *s;
    struct stream_reach reach;
    size_t key_len; /* The WAL record of each note repeats the key. */
    int64_t room;   /* How many more bytes the notes may take. */
};

static void add(struct noting *n, uint32_t opcode, const struct bytes *args, uint32_t argc)
{
    if (n->to != NULL) {
        recording_add(n->to, opcode, args, argc);
        return;
    }
    n->room -= (int64_t)(ENTRY_BYTES + n->key_len);
    for (uint32_t i = 0; i < argc; i++)
        n->room -= (int64_t)args[i].len;
}

static void note_entry(struct noting *n, struct stream_iter *it)
{
    struct arena *scratch = n->x->scratch;
    struct arena_mark mark = arena_mark(scratch);
    uint32_t count = 2 + 2 * it->pairs;
    struct bytes *args = arena_alloc(scratch, count * sizeof *args);
    char (*numbers)[NUM_I64_TEXT_MAX] = arena_alloc(scratch, count * sizeof *numbers);
    args[0] = BYTES_LIT(NOTE_ENTRY);
    args[1] = VIEW(it->id);
    for (uint32_t i = 2; i < count; i += 2)
        stream_iter_pair(it, numbers[i], numbers[i + 1], &args[i], &args[i + 1]);
    add(n, OP_NOTE, args, count);
    arena_rewind(scratch, mark);
}

/* Returns how many entries lie in the first blocks that together have at most `count`. */
static uint64_t count_in_whole_blocks(const struct stream *s, uint64_t count)
{
    uint64_t whole = 0;
    struct stream_node block;
    for (struct idtree_cursor at = idtree_from(&s->blocks, STREAM_ID_MIN); at.leaf != NULL;
         idtree_step(&at, false)) {
        stream_node_at(at, &block);
        if (whole + block.live > count) break;
        whole += block.live;
    }
    return whole;
}

/* Records an effect that makes the entry pending as it is now, or not pending. */
static void note_pending(struct noting *n, const struct stream_group *g, struct stream_id id)
{
    char text[STREAM_ID_TEXT_MAX], delivered[NUM_I64_TEXT_MAX], times[NUM_I64_TEXT_MAX];
    struct bytes id_text = bytes_view(text, stream_id_text(text, id));
    const struct stream_nack *nack = idtree_find(&g->pending, id);
    if (nack == NULL) {
        if (n->reach.has_consumer)
            add(n, OP_XACK, (struct bytes[]){stream_group_name(g), id_text}, 2);
        return;
    }
    const struct bytes args[] = {
        stream_group_name(g),
        stream_consumer_name(nack->consumer),
        BYTES_LIT("-1"),
        id_text,
        bytes_view(delivered, num_format_i64(delivered, nack->delivered_ms)),
        bytes_view(times, num_format_i64(times, (int64_t)nack->deliveries))};
    add(n, OP_XCLAIM, args, COUNT_OF(args));
}

/* Notes the pending entries of all groups from the stream's first entry up to and including `to`. */
static void note_references(struct noting *n, struct stream_id to)
{
    for (uint64_t i = 0; i < n->s->groups.count; i++) {
        const struct stream_group *g = stream_names_at(&n->s->groups, i);
        for (struct idtree_cursor at = idtree_from(&g->pending, n->s->first);
             at.leaf != NULL && stream_id_compare(idtree_at(at)->id, to) <= 0 && n->room >= 0;
             idtree_step(&at, false))
            note_pending(n, g, idtree_at(at)->id);
    }
}

static void note_trimmed(struct noting *n)
{
    const struct stream_trim *how = &n->reach.trim;
    uint64_t count = stream_reach_trimmed(&n->reach, n->s);
    bool by_id = how->max_len == UINT64_MAX, only_acked = how->refs == STREAM_ACKED;
    bool trims_added = n->reach.adds && (by_id || how->max_len == 0);
    struct stream_id top = STREAM_ID_MIN;
    struct stream_iter it;
    if (how->blocks && !by_id && !only_acked) count = count_in_whole_blocks(n->s, count);
    stream_iter_start(n->s, STREAM_ID_MIN, only_acked ? stream_read_by_all(n->s) : STREAM_ID_MAX,
                      false, &it);
    while (count > 0 && n->room >= 0 && stream_iter_next(&it) &&
           !(by_id && stream_id_compare(it.id, how->min_id) >= 0)) {
        if (only_acked && stream_is_wanted(n->s, it.id)) continue;
        note_entry(n, &it);
        top = it.id;
        count--;
    }
    /* After XSETID, the ID of the entry that XADD adds and trims can be pending already. */
    if (trims_added && stream_id_compare(top, stream_last_entry(n->s)) == 0) top = STREAM_ID_MAX;
    if (how->refs == STREAM_DELREF) note_references(n, top);
}

static void note_entries(struct noting *n)
{
    struct counters c = {n->s->last, n->s->max_deleted, n->s->added};
    struct stream_iter it;
    struct stream_id id;
    add(n, OP_NOTE, (struct bytes[]){BYTES_LIT(NOTE_COUNTERS), VIEW(c)}, 2);
    if (n->reach.walk == WALK_TRIMMED) note_trimmed(n);
    if (n->reach.sets_last) {
        id = stream_last_entry(n->s);
        add(n, OP_NOTE, (struct bytes[]){BYTES_LIT(NOTE_TOP), VIEW(id)}, 2);
    }
    for (uint32_t at = 0;
         n->reach.deletes && n->room >= 0 && stream_reach_next_id(&n->reach, n->x, &at, &id);) {
        stream_iter_start(n->s, id, id, false, &it);
        if (stream_iter_next(&it)) note_entry(n, &it);
    }
}

static void note_named_pendings(struct noting *n, const struct stream_group *g)
{
    struct stream_id id;
    for (uint32_t at = 0; n->room >= 0 && stream_reach_next_id(&n->reach, n->x, &at, &id);)
        note_pending(n, g, id);
}

static void note_walked_pendings(struct noting *n, const struct stream_group *g,
                                 const struct idtree *pending)
{
    uint64_t count = n->reach.count;
    for (struct idtree_cursor at = idtree_from(pending, n->reach.from);
         at.leaf != NULL && count-- > 0 && n->room >= 0; idtree_step(&at, false))
        note_pending(n, g, idtree_at(at)->id);
}

static void note_idle_pendings(struct noting *n, const struct stream_group *g)
{
    uint64_t count = n->reach.count;
    for (struct idtree_cursor at = idtree_from(&g->times, STREAM_ID_MIN);
         at.leaf != NULL && count > 0 && n->room >= 0; idtree_step(&at, false)) {
        const struct stream_nack *nack = idtree_at(at)->item;
        if (nack->delivered_ms > n->x->now_ms - n->reach.idle_ms) return;
        if (!stream_has(n->s, nack->id)) continue;
        note_pending(n, g, nack->id);
        count--;
    }
}

static bool has_pending_after(const struct stream_group *g, struct stream_id id)
{
    return stream_id_compare(id, STREAM_ID_MAX) < 0 &&
           idtree_from(&g->pending, stream_id_next(id)).leaf != NULL;
}

/* Entries that the group reads as new can be pending already, after XGROUP SETID. */
static void note_reread_pendings(struct noting *n, const struct stream_group *g)
{
    struct stream_iter it;
    stream_iter_start(n->s, stream_id_next(g->last), STREAM_ID_MAX, false, &it);
    for (uint64_t count = n->reach.count; count > 0 && n->room >= 0 && stream_iter_next(&it);
         count--)
        note_pending(n, g, it.id);
}

/* Notes the group's place and, unless `consumer` is NULL, that consumer's times. */
static void note_reader(struct noting *n, const struct stream_group *g,
                        const struct bytes *consumer)
{
    const struct stream_consumer *c =
        g != NULL && consumer != NULL ? stream_consumer_find(g, *consumer) : NULL;
    struct reader r = {.flags = LACKED_GROUP};
    if (g != NULL) r = (struct reader){.last = g->last, .read = g->read};
    if (g != NULL && has_pending_after(g, g->last)) r.flags |= KEEPS_PENDING;
    if (c != NULL)
        r = (struct reader){r.last, r.read, c->seen_ms, c->active_ms, r.flags | HAD_CONSUMER};
    const struct bytes args[] = {BYTES_LIT(NOTE_READER), VIEW(r),
                                 g != NULL ? stream_group_name(g) : n->reach.group,
                                 consumer != NULL ? *consumer : BYTES_LIT("")};
    add(n, OP_NOTE, args, consumer != NULL ? 4 : 3);
}

/* Undo entries are applied last to first, so a group and its consumers come after their pending
 * entries. */
static void note_group(struct noting *n)
{
    const struct stream_reach *r = &n->reach;
    const struct stream_group *g = stream_group_find(n->s, r->group);
    if (g == NULL) {
        note_reader(n, NULL, NULL);
        return;
    }
    const struct stream_consumer *c = r->has_consumer ? stream_consumer_find(g, r->consumer) : NULL;
    if (!r->has_all_groups) note_named_pendings(n, g);
    if (r->walk == WALK_NEW && has_pending_after(g, g->last)) note_reread_pendings(n, g);
    if (r->walk == WALK_NEW && r->idle_ms >= 0) note_idle_pendings(n, g);
    if (r->walk == WALK_OWNED && c != NULL) note_walked_pendings(n, g, &c->pending);
    if (r->walk == WALK_PENDING || r->walk == WALK_GROUP) note_walked_pendings(n, g, &g->pending);
    for (uint64_t i = 0; r->walk == WALK_GROUP && i < g->consumers.count && n->room >= 0; i++) {
        struct bytes name = stream_consumer_name(stream_names_at(&g->consumers, i));
        note_reader(n, g, &name);
    }
    if (r->has_consumer || r->ids_step == 0)
        note_reader(n, g, r->has_consumer ? &r->consumer : NULL);
}

static void note_all(struct noting *n)
{
    struct stream_reach *r = &n->reach, first_walk = *r;
    if (r->deletes || !r->has_group) note_entries(n);
    for (uint64_t i = 0; r->added != UINT64_MAX && i < n->s->groups.count; i++) {
        const struct stream_group *g = stream_names_at(&n->s->groups, i);
        if (g->read > 0 && (uint64_t)g->read > r->added) note_reader(n, g, NULL);
    }
    for (uint64_t i = 0; r->has_all_groups && i < n->s->groups.count; i++) {
        const struct stream_group *g = stream_names_at(&n->s->groups, i);
        if (g->pending.count > 0) note_named_pendings(n, g);
    }
    for (bool more = r->has_group; more; more = stream_reach_next_walk(r, n->x))
        note_group(n);
    *r = first_walk;
}

/* The first pass. Returns false if the command needs an image. */
static bool measure(struct noting *n, const struct exec *x, const struct record *value)
{
    const struct stream *s = stream_of(value);
    uint64_t most = min_u64(s->bytes, USUAL_UNDO_BYTES_MAX) + s->bytes / STREAM_SHARES;
    *n = (struct noting){.x = x, .s = s, .key_len = record_key(value).len, .room = (int64_t)most};
    if (!stream_reach_of(x, record_key(value), &n->reach) ||
        (n->reach.has_all_groups && stream_refs_steps(s, x->argc) > EXEC_STEPS))
        return false;
    note_all(n);
    return n->room >= 0;
}

bool stream_has_undo(struct shard *s, const struct request *rq, const struct record *value)
{
    struct noting n;
    const struct exec x = {.spec = rq->spec,
                           .argv = rq->argv,
                           .argc = rq->argc,
                           .scratch = &s->scratch,
                           .now_ms = reactor_now_ms(&s->reactor),
                           .access = rq->access};
    return measure(&n, &x, value);
}

bool recording_add_stream_undo(struct recording *to, const struct exec *x,
                               const struct record *value)
{
    struct noting n;
    if (!measure(&n, x, value)) return false;
    n.to = to;
    note_all(&n);
    return true;
}

/* ---- Rewinding. */

static bool copy_argument(const struct entry *e, uint32_t *at, void *out, size_t len)
{
    struct bytes arg;
    if (!entry_next_arg(e, at, &arg) || arg.len != len) return false;
    memcpy(out, arg.data, len);
    return true;
}

static bool rewind_consumer(struct stream *s, struct stream_group *g, struct bytes name,
                            const struct reader *r)
{
    struct stream_consumer *c = stream_consumer_find(g, name);
    if (!(r->flags & HAD_CONSUMER)) {
        if (c != NULL) stream_consumer_remove(s, g, c);
        return true;
    }
    if (c == NULL) c = stream_consumer_try_new(s, g, name, r->seen_ms);
    if (c == NULL) return false;
    c->seen_ms = r->seen_ms;
    c->active_ms = r->active_ms;
    return true;
}

static bool rewind_reader(struct stream *s, const struct entry *e, uint32_t at)
{
    struct reader r;
    struct bytes group, consumer;
    struct record *rest = NULL;
    if (!copy_argument(e, &at, &r, sizeof r) || !entry_next_arg(e, &at, &group)) return false;
    struct stream_group *g = stream_group_find(s, group);
    if (r.flags & LACKED_GROUP) {
        if (g != NULL) stream_group_remove(s, g, &rest);
        if (rest != NULL) record_free(rest);
        return true;
    }
    if (g == NULL) g = stream_group_try_new(s, group, r.last, r.read);
    if (g == NULL) return false;
    while (!(r.flags & KEEPS_PENDING) && has_pending_after(g, r.last))
        (void)stream_ack(s, g, idtree_at(idtree_from(&g->pending, stream_id_next(r.last)))->id);
    g->last = r.last;
    g->read = r.read;
    return !entry_next_arg(e, &at, &consumer) || rewind_consumer(s, g, consumer, &r);
}

struct deleted {
    struct stream_id id;
    const struct entry *note; /* NULL for a NOTE_TOP. */
    uint32_t at;              /* Where the fields and values begin in the note. */
};

bool rewind_note(struct stream *s, struct bytes kind, const struct entry *e, uint32_t at,
                 struct buf *deleted)
{
    struct deleted d = {.note = bytes_is(kind, NOTE_ENTRY) ? e : NULL, .at = at};
    if (bytes_is(kind, NOTE_COUNTERS)) return true;
    if (bytes_is(kind, NOTE_READER)) return rewind_reader(s, e, at);
    if (!copy_argument(e, &d.at, &d.id, sizeof d.id)) return false;
    buf_add(deleted, &d, sizeof d);
    return d.note != NULL || bytes_is(kind, NOTE_TOP);
}

/* XSETID can lower the last ID, so that later entries get IDs below `last`. This removes those from
 * `deleted`, which has the newest note first, and returns the ID above which the current entries are
 * all later ones. */
static struct stream_id drop_later_entries(struct buf *deleted, struct stream_id last)
{
    struct deleted *d = (void *)deleted->data;
    size_t count = deleted->len / sizeof *d;
    for (size_t i = count; i-- > 0;) {
        bool is_later = stream_id_compare(d[i].id, last) > 0;
        if (d[i].note == NULL && !is_later) last = d[i].id;
        if (d[i].note == NULL || is_later) d[i] = d[--count];
    }
    deleted->len = count * sizeof *d;
    return last;
}

static int by_id(const void *a, const void *b)
{
    return stream_id_compare(((const struct deleted *)a)->id, ((const struct deleted *)b)->id);
}

static bool add_deleted(struct stream *to, const struct deleted *d, struct buf *pairs)
{
    uint32_t at = d->at;
    if (stream_id_compare(d->id, to->last) <= 0) return true; /* The entry was noted twice. */
    pairs->len = 0;
    for (struct bytes arg; entry_next_arg(d->note, &at, &arg);)
        buf_add(pairs, &arg, sizeof arg);
    return stream_try_add(to, d->id, (const void *)pairs->data,
                          (uint32_t)(pairs->len / sizeof(struct bytes) / 2));
}

static bool add_kept(struct stream *to, struct stream_iter *it, struct buf *room)
{
    size_t count = 2 * (size_t)it->pairs;
    if (stream_id_compare(it->id, to->last) <= 0) return true;
    room->len = 0;
    struct bytes *pairs = (void *)buf_room(room, count * (sizeof *pairs + NUM_I64_TEXT_MAX));
    char (*numbers)[NUM_I64_TEXT_MAX] = (void *)(pairs + count);
    for (size_t i = 0; i < count; i += 2)
        stream_iter_pair(it, numbers[i], numbers[i + 1], &pairs[i], &pairs[i + 1]);
    return stream_try_add(to, it->id, pairs, it->pairs);
}

/* Adds the entries of `from` up to the ID `last`, and all deleted ones, in order. */
static bool merge(struct stream *to, const struct stream *from, struct buf *deleted,
                  struct stream_id last)
{
    size_t count = deleted->len / sizeof(struct deleted), i = 0;
    struct deleted *d = (void *)deleted->data;
    struct buf room = {.tag = MEM_EXEC};
    struct stream_iter it;
    if (count > 0) qsort(d, count, sizeof *d, by_id);
    stream_iter_start(from, STREAM_ID_MIN, last, false, &it);
    bool ok = true;
    for (bool more = true; ok && more;) {
        more = stream_iter_next(&it);
        for (; ok && i < count && (!more || stream_id_compare(d[i].id, it.id) <= 0); i++)
            ok = add_deleted(to, &d[i], &room);
        ok = ok && (!more || add_kept(to, &it, &room));
    }
    buf_free(&room);
    return ok;
}

bool rewind_stream(struct record *value, const struct entry *counters, uint32_t at,
                   struct buf *deleted)
{
    struct stream *s = stream_of(value);
    struct record *rest;
    struct counters c;
    if (!copy_argument(counters, &at, &c, sizeof c)) return false;
    /* Entries can only be appended, so the stream is emptied and filled again. Its groups stay. */
    struct record *copy = history_try_copy(value);
    if (copy == NULL) return false;
    (void)stream_trim(s, &(struct stream_trim){.max_len = 0}, &rest);
    if (rest != NULL) record_free(rest);
    s->last = STREAM_ID_MIN;
    bool ok = merge(s, stream_of(copy), deleted, drop_later_entries(deleted, c.last));
    record_free(copy);
    s->last = c.last;
    s->max_deleted = c.max_deleted;
    s->added = c.added;
    return ok;
}
