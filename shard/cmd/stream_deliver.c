#include "shard/cmd/stream_deliver.h"

#include "shard/cmd/stream_args.h"
#include "shard/exec/log_stream.h"
#include "shard/exec/reply_room.h"

/* ---- Logging. The WAL record holds only the number of delivered entries, since a replay finds the
 * same ones. */

#define EFFECT_ARGS 8u

static void log_delivery(const struct stream_delivery *d, uint64_t count, const char *form,
                         const struct stream_id *after)
{
    char when[NUM_I64_TEXT_MAX], n[NUM_I64_TEXT_MAX], id[STREAM_ID_TEXT_MAX];
    struct bytes args[EFFECT_ARGS] = {d->c.key.name, stream_group_name(d->group),
                                      stream_consumer_name(d->consumer),
                                      bytes_view(when, num_format_i64(when, d->when_ms)),
                                      bytes_view(n, num_format_u64(n, count))};
    uint32_t argc = 5;
    if (form != NULL) args[argc++] = bytes_of(form);
    if (after != NULL) args[argc++] = bytes_view(id, stream_id_text(id, *after));
    exec_log(d->x, &d->c, OP_XREADGROUP, args, argc);
}

static struct stream *stream_in(const struct stream_delivery *d)
{
    return stream_of(d->c.e.record);
}

/* Returns true if one more entry may be delivered after `given`. */
static bool has_room(const struct stream_delivery *d, uint64_t given, uint64_t max)
{
    return (max == 0 || given < max) && stream_budget_allows(d->budget, d->x->reply);
}

/* ---- Delivering new entries. */

/* Returns the number of delivered entries, which is smaller if memory runs out. */
static uint64_t give_new(struct stream_delivery *d, uint64_t max, bool wide)
{
    struct stream *s = stream_in(d);
    struct stream_iter it;
    uint64_t n = 0;
    if (!stream_has_after(s, d->group->last)) return 0;
    stream_iter_start(s, stream_id_next(d->group->last), STREAM_ID_MAX, false, &it);
    while (has_room(d, n, max) && stream_iter_next(&it)) {
        if (!d->noack) {
            struct stream_nack *nack = stream_try_pend(s, d->group, d->consumer, it.id, d->when_ms);
            if (nack == NULL) break;
            nack->deliveries = 1;
        }
        stream_group_advance(s, d->group, it.id);
        n++;
        stream_budget_spend(d->budget);
        if (d->x->replay) continue;
        reply_array(d->x->reply, wide ? 4 : 2);
        stream_reply_entry_body(d->x->reply, &it);
        if (!wide) continue;
        reply_i64(d->x->reply, 0);
        reply_i64(d->x->reply, 0);
    }
    if (n > 0 && !d->noack) d->consumer->active_ms = d->when_ms;
    return n;
}

static void reply_claimed(const struct stream_delivery *d, const struct stream_nack *n)
{
    struct reply *r = d->x->reply;
    struct stream_iter it;
    stream_iter_start(stream_in(d), n->id, n->id, false, &it);
    bool found = stream_iter_next(&it);
    assert(found);
    reply_array(r, 4);
    stream_reply_entry_body(r, &it);
    reply_i64(r, d->when_ms - n->delivered_ms);
    reply_i64(r, (int64_t)n->deliveries);
}

/* Delivers entries that have been pending with any consumer since until_ms or earlier. The WAL
 * record lists their IDs, because a copy made by CDC has other delivery times and would choose
 * other entries. Records in older WALs hold only a count. */
static uint64_t give_idle(struct stream_delivery *d, uint64_t max, int64_t until_ms)
{
    struct stream *s = stream_in(d);
    uint64_t count = 0, first_new = d->group->orders;
    struct log_claims log;
    log_claims_begin(&log, d->x, &d->c, d->group, d->when_ms);
    while (has_room(d, count, max)) {
        struct stream_nack *n = stream_oldest_pending(s, d->group, until_ms);
        if (n == NULL || n->order >= first_new) break;
        struct stream_nack was = *n;
        if (stream_try_pend(s, d->group, d->consumer, n->id, d->when_ms) == NULL) break;
        stream_nack_again(n);
        count++;
        stream_budget_spend(d->budget);
        if (d->x->replay) continue;
        reply_claimed(d, &was);
        log_claims_add(&log, n);
    }
    log_claims_end(&log);
    if (count > 0) d->consumer->active_ms = d->when_ms;
    return count;
}

void stream_deliver_new(struct stream_delivery *d, int64_t idle_ms)
{
    struct reply_later list = reply_later(d->x->reply, '*');
    uint64_t idle = 0, fresh = 0;
    if (idle_ms >= 0) idle = give_idle(d, d->max, d->when_ms - idle_ms);
    if (d->max == 0 || idle < d->max)
        fresh = give_new(d, d->max == 0 ? 0 : d->max - idle, idle_ms >= 0);
    reply_later_done(d->x->reply, list, (int64_t)(idle + fresh));
    exec_commit_aside(d->x, &d->c);
    if (idle > 0 && d->x->replay) log_delivery(d, idle, "CLAIM", NULL);
    if (fresh > 0) log_delivery(d, fresh, d->noack ? "NOACK" : NULL, NULL);
}

/* ---- Delivering pending entries again. */

/* Moves `it` to the entry `id`, and returns false if that entry is gone. Pending entries mostly follow
 * each other, so the next entry is tried before the block is searched from its start. */
static bool reach(const struct stream *s, struct stream_iter *it, bool *is_open,
                  struct stream_id id)
{
    if (*is_open && stream_iter_next(it) && stream_id_compare(it->id, id) == 0) return true;
    stream_iter_start(s, id, STREAM_ID_MAX, false, it);
    *is_open = stream_iter_next(it);
    return *is_open && stream_id_compare(it->id, id) == 0;
}

static uint64_t give_again(struct stream_delivery *d, uint64_t max, struct stream_id after)
{
    struct stream *s = stream_in(d);
    uint64_t count = 0;
    struct stream_iter it;
    bool is_open = false;
    struct idtree_cursor at = idtree_from(&d->consumer->pending, stream_id_next(after));
    for (; at.leaf != NULL && has_room(d, count, max); idtree_step(&at, false), count++) {
        struct stream_nack *n = idtree_at(at)->item;
        bool exists = reach(s, &it, &is_open, n->id);
        if (exists)
            stream_reply_entry(d->x->reply, &it);
        else
            stream_reply_entry_of(d->x->reply, s, n->id);
        stream_budget_spend(d->budget);
        /* If memory runs out, the entry keeps its delivery time. */
        if (exists && stream_try_pend(s, d->group, d->consumer, n->id, d->when_ms) != NULL)
            stream_nack_again(n);
    }
    return count;
}

void stream_deliver_again(struct stream_delivery *d, struct stream_id after)
{
    struct reply_later list = reply_later(d->x->reply, '*');
    uint64_t count = give_again(d, d->max, after);
    reply_later_done(d->x->reply, list, (int64_t)count);
    if (count == 0) return; /* Nothing has changed. */
    /* Redis does not count a redelivery as a change, so it is left out of
     * rdb_changes_since_last_save. */
    exec_commit_uncounted(d->x, &d->c);
    log_delivery(d, count, "HISTORY", &after);
}

/* ---- The size of a reply */

size_t stream_pairs_reply_bytes(struct stream_iter *it)
{
    char field_tmp[NUM_I64_TEXT_MAX], value_tmp[NUM_I64_TEXT_MAX];
    struct bytes field, value;
    size_t bytes = 0;
    for (uint32_t i = 0; i < it->pairs; i++) {
        stream_iter_pair(it, field_tmp, value_tmp, &field, &value);
        bytes += reply_bulk_bytes(field.len) + reply_bulk_bytes(value.len);
    }
    return bytes;
}

size_t stream_pairs_reply_bytes_of(const struct stream *s, struct stream_id id)
{
    struct stream_iter it;
    stream_iter_start(s, id, id, false, &it);
    return stream_iter_next(&it) ? stream_pairs_reply_bytes(&it) : 0;
}

/* ---- consumers */

struct stream_consumer *stream_make_consumer(struct exec *x, struct bytes key,
                                             struct stream_group *g, struct bytes name)
{
    char when[NUM_I64_TEXT_MAX];
    struct change c;
    bool is_stream = exec_open_as(x, key, VALUE_STREAM, &c);
    assert(is_stream);
    struct stream_consumer *made =
        stream_consumer_try_new(stream_of(c.e.record), g, name, x->now_ms);
    if (made == NULL) {
        exec_abandon(x, &c);
        return NULL;
    }
    exec_commit_aside(x, &c);
    exec_notify(x, &c.key, NOTIFY_STREAM, "xgroup-createconsumer");
    struct bytes args[5] = {key, BYTES_LIT("CREATECONSUMER"), stream_group_name(g), name,
                            bytes_view(when, num_format_i64(when, x->now_ms))};
    exec_log(x, &c, OP_XGROUP, args, COUNT_OF(args));
    return made;
}

/* ---- replay */

/* Replays "XREADGROUP key group consumer time count [NOACK | CLAIM | HISTORY after]". */
void stream_redeliver(struct exec *x)
{
    struct stream_delivery d = {.x = x};
    int64_t max;
    if (x->argc < 6) {
        reply_error(x->reply, ERR_SYNTAX);
        return;
    }
    if (!exec_arg_i64(x, 4, &d.when_ms) || !exec_arg_i64(x, 5, &max) ||
        !exec_open_as(x, x->argv[1], VALUE_STREAM, &d.c))
        return;
    if (d.c.e.record != NULL) d.group = stream_group_find(stream_in(&d), x->argv[2]);
    if (d.group != NULL) d.consumer = stream_consumer_find(d.group, x->argv[3]);
    if (d.consumer == NULL) {
        stream_reply_no_group(x, x->argv[1], x->argv[2], "");
        return;
    }
    struct bytes form = x->argc > 6 ? x->argv[6] : bytes_view(NULL, 0);
    d.max = (uint64_t)max;
    d.noack = bytes_is(form, "NOACK");
    d.consumer->seen_ms = d.when_ms;
    if (bytes_is(form, "HISTORY")) {
        struct stream_id after;
        if (x->argc > 7 && stream_arg_id(x, 7, 0, &after)) stream_deliver_again(&d, after);
    } else if (bytes_is(form, "CLAIM")) {
        (void)give_idle(&d, d.max, INT64_MAX);
        exec_commit_aside(x, &d.c);
        log_delivery(&d, d.max, "CLAIM", NULL);
    } else {
        stream_deliver_new(&d, -1);
    }
}
