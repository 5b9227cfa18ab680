/* Undo entries for the common commands of streams. No effect can put an entry back or lower a
 * stream's last ID, so most of them are notes (OP_NOTE), which rewind_stream() applies. */
#include <stdlib.h>

#include "engines/temporal/history_priv.h"
#include "shard/cmd/stream_args.h"
#include "shard/exec/meter.h"
#include "shard/types/value.h"

#define ENTRIES_MAX 1024u   /* A command that deletes more gets a full copy. */
#define NAME_BYTES_MAX 256u /* Longer names are not repeated for each acknowledged entry. */

struct counters {
    struct stream_id last, max_deleted;
    uint64_t added;
};

struct reader {
    struct stream_id last;
    int64_t read, seen_ms, active_ms;
    uint64_t is_known; /* The consumer existed. */
};

#define VIEW(value) bytes_view(&(value), sizeof(value))

/* ---- Recording. */

static void note_counters(struct recording *to, const struct stream *s)
{
    struct counters c = {s->last, s->max_deleted, s->added};
    recording_add(to, OP_NOTE, (struct bytes[]){BYTES_LIT(NOTE_COUNTERS), VIEW(c)}, 2);
}

static void note_entry(struct recording *to, struct arena *scratch, struct stream_iter *it)
{
    struct arena_mark mark = arena_mark(scratch);
    uint32_t count = 2 + 2 * it->pairs;
    struct bytes *args = arena_alloc(scratch, count * sizeof *args);
    char(*numbers)[NUM_I64_TEXT_MAX] = arena_alloc(scratch, count * sizeof *numbers);
    args[0] = BYTES_LIT(NOTE_ENTRY);
    args[1] = VIEW(it->id);
    for (uint32_t i = 2; i < count; i += 2)
        stream_iter_pair(it, numbers[i], numbers[i + 1], &args[i], &args[i + 1]);
    recording_add(to, OP_NOTE, args, count);
    arena_rewind(scratch, mark);
}

/* Returns the most entries that the trimming can delete, after `added` entries are added. */
static uint64_t count_trimmed(const struct stream *s, const struct stream_trim *how, uint32_t added)
{
    uint64_t count = 0, whole = 0;
    struct stream_iter it;
    struct stream_node block;
    if (how->max_len != UINT64_MAX && s->count + added > how->max_len)
        count = s->count + added - how->max_len;
    stream_iter_start(s, STREAM_ID_MIN, STREAM_ID_MAX, false, &it);
    while (how->max_len == UINT64_MAX && count <= ENTRIES_MAX && stream_iter_next(&it) &&
           stream_id_compare(it.id, how->min_id) < 0)
        count++;
    if (!how->blocks || count > ENTRIES_MAX) return count;
    for (struct idtree_cursor at = idtree_from(&s->blocks, STREAM_ID_MIN); at.leaf != NULL;
         idtree_step(&at, false)) {
        stream_node_at(at, &block);
        if (whole + block.live > count) break;
        whole += block.live;
    }
    return whole;
}

/* XADD and XTRIM. Their trimming options follow the key. */
static bool undo_trimming(struct recording *to, const struct exec *x, const struct stream *s)
{
    struct stream_trim_args trim = {.given = false};
    struct stream_iter it;
    uint32_t i = 2;
    for (uint32_t at = 0; i > at && i < x->argc;) {
        at = i;
        if (bytes_is(x->argv[i], "IDMP") || bytes_is(x->argv[i], "IDMPAUTO")) return false;
        if (bytes_is(x->argv[i], "NOMKSTREAM"))
            i++;
        else if (stream_trim_option(x, &i, &trim) != NULL)
            return false;
    }
    if (stream_trim_close(x, &trim) != NULL || trim.how.refs != STREAM_KEEPREF) return false;
    uint64_t count = trim.given ? count_trimmed(s, &trim.how, x->spec->opcode == OP_XADD) : 0;
    if (count > ENTRIES_MAX) return false;
    note_counters(to, s);
    stream_iter_start(s, STREAM_ID_MIN, STREAM_ID_MAX, false, &it);
    for (; count > 0 && stream_iter_next(&it); count--)
        note_entry(to, x->scratch, &it);
    return true;
}

static bool undo_deletion(struct recording *to, const struct exec *x, const struct stream *s)
{
    struct stream_iter it;
    struct stream_id id;
    /* Beyond a few IDs, repeats of a large entry could exceed the size of a copy many times. */
    if (x->argc > 2 + FREE_REPEATS) return false;
    note_counters(to, s);
    for (uint32_t i = 2; i < x->argc && stream_parse_id(x->argv[i], 0, &id); i++) {
        stream_iter_start(s, id, id, false, &it);
        if (stream_iter_next(&it)) note_entry(to, x->scratch, &it);
    }
    return true;
}

static bool undo_acknowledgement(struct recording *to, const struct exec *x, const struct stream *s)
{
    const struct stream_group *g = stream_group_find(s, x->argv[2]);
    char delivered[NUM_I64_TEXT_MAX], times[NUM_I64_TEXT_MAX];
    struct stream_id id;
    if (g == NULL || g->name_len > NAME_BYTES_MAX) return false;
    for (uint32_t i = 3; i < x->argc && stream_parse_id(x->argv[i], 0, &id); i++) {
        const struct stream_nack *n = idtree_find(&g->pending, id);
        if (n != NULL && n->consumer->name_len > NAME_BYTES_MAX) return false;
    }
    for (uint32_t i = 3; i < x->argc && stream_parse_id(x->argv[i], 0, &id); i++) {
        const struct stream_nack *n = idtree_find(&g->pending, id);
        if (n == NULL) continue;
        const struct bytes args[] = {
            x->argv[2],
            stream_consumer_name(n->consumer),
            BYTES_LIT("-1"),
            x->argv[i],
            bytes_view(delivered, num_format_i64(delivered, n->delivered_ms)),
            bytes_view(times, num_format_i64(times, (int64_t)n->deliveries))};
        recording_add(to, OP_XCLAIM, args, COUNT_OF(args));
    }
    return true;
}

static bool has_pending_after(const struct stream_group *g, struct stream_id id)
{
    return stream_id_compare(id, STREAM_ID_MAX) < 0 &&
           idtree_from(&g->pending, stream_id_next(id)).leaf != NULL;
}

/* XREADGROUP of the new entries of one stream. */
static bool undo_reading(struct recording *to, const struct exec *x, const struct stream *s)
{
    if (x->replay || !bytes_is(x->argv[1], "GROUP") || !bytes_is(x->argv[x->argc - 1], ">") ||
        !bytes_is(x->argv[x->argc - 3], "STREAMS"))
        return false;
    for (uint32_t i = 4; i < x->argc - 3; i++)
        if (bytes_is(x->argv[i], "CLAIM") || bytes_is(x->argv[i], "GROUP") ||
            bytes_is(x->argv[i], "STREAMS"))
            return false;
    const struct stream_group *g = stream_group_find(s, x->argv[2]);
    if (g == NULL || has_pending_after(g, g->last)) return false;
    const struct stream_consumer *c = stream_consumer_find(g, x->argv[3]);
    struct reader r = {g->last, g->read, c != NULL ? c->seen_ms : 0, c != NULL ? c->active_ms : 0,
                       c != NULL};
    recording_add(to, OP_NOTE,
                  (struct bytes[]){BYTES_LIT(NOTE_READER), VIEW(r), x->argv[2], x->argv[3]}, 4);
    return true;
}

bool recording_add_stream_undo(struct recording *to, const struct exec *x, const struct stream *s)
{
    switch (x->spec->opcode) {
    case OP_XADD:
    case OP_XTRIM:
        return undo_trimming(to, x, s);
    case OP_XDEL:
        return undo_deletion(to, x, s);
    case OP_XACK:
        return undo_acknowledgement(to, x, s);
    case OP_XREADGROUP:
        return undo_reading(to, x, s);
    default:
        return false;
    }
}

/* ---- Rewinding. */

static bool copy_argument(const struct entry *e, uint32_t *at, void *out, size_t len)
{
    struct bytes arg;
    if (!entry_next_arg(e, at, &arg) || arg.len != len) return false;
    memcpy(out, arg.data, len);
    return true;
}

bool rewind_reader(struct stream *s, const struct entry *e, uint32_t at)
{
    struct reader r;
    struct bytes group, consumer;
    if (!copy_argument(e, &at, &r, sizeof r) || !entry_next_arg(e, &at, &group) ||
        !entry_next_arg(e, &at, &consumer))
        return false;
    struct stream_group *g = stream_group_find(s, group);
    if (g == NULL) return false;
    while (has_pending_after(g, r.last)) {
        const struct stream_nack *n =
            idtree_at(idtree_from(&g->pending, stream_id_next(r.last)))->item;
        (void)stream_ack(s, g, n->id);
    }
    g->last = r.last;
    g->read = r.read;
    struct stream_consumer *c = stream_consumer_find(g, consumer);
    if (c != NULL && !r.is_known) stream_consumer_remove(s, g, c);
    if (c != NULL && r.is_known) c->seen_ms = r.seen_ms;
    if (c != NULL && r.is_known) c->active_ms = r.active_ms;
    return true;
}

struct deleted {
    struct stream_id id;
    const struct entry *note;
    uint32_t at; /* Where the fields and values begin in the note. */
};

bool rewind_entry(struct buf *deleted, const struct entry *e, uint32_t at)
{
    struct deleted d = {.note = e, .at = at};
    if (!copy_argument(e, &d.at, &d.id, sizeof d.id)) return false;
    buf_add(deleted, &d, sizeof d);
    return true;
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
    char(*numbers)[NUM_I64_TEXT_MAX] = (void *)(pairs + count);
    for (size_t i = 0; i < count; i += 2)
        stream_iter_pair(it, numbers[i], numbers[i + 1], &pairs[i], &pairs[i + 1]);
    return stream_try_add(to, it->id, pairs, it->pairs);
}

/* Adds the entries of `from` and the deleted ones up to the ID `last`, in order. */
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
        for (; ok && i < count && stream_id_compare(d[i].id, more ? it.id : last) <= 0; i++)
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
    struct record *copy = value_try_copy(value, record_key(value));
    if (copy == NULL) return false;
    (void)stream_trim(s, &(struct stream_trim){.max_len = 0}, &rest);
    if (rest != NULL) record_free(rest);
    s->last = STREAM_ID_MIN;
    bool ok = merge(s, stream_of(copy), deleted, c.last);
    record_free(copy);
    s->last = c.last;
    s->max_deleted = c.max_deleted;
    s->added = c.added;
    return ok;
}
