#include "engines/queue/edit.h"

/* The initial size of the effect buffer. Most commands never need to grow it. */
#define EFFECTS_FIRST_BYTES 256u

bool queue_open(struct queue_edit *e, struct exec *x, struct bytes key)
{
    if (!engine_key_open(x, key, &queue_type, &e->key)) return false;
    e->x = x;
    e->q = queue_of(e->key.value);
    buf_init(&e->effects, MEM_EXEC);
    return true;
}

bool queue_open_existing(struct queue_edit *e, struct exec *x, struct bytes key)
{
    if (!queue_open(e, x, key)) return false;
    if (e->q == NULL) reply_error(x->reply, ERR_NOQUEUE);
    return e->q != NULL;
}

enum rc queue_change_words(struct queue_edit *e, enum queue_effect kind, const void *fixed,
                           const struct bytes *words, uint32_t count)
{
    struct buf *out = &e->effects;
    size_t start = out->len;
    enum rc rc = RC_NOMEM;
    if (start == 0) (void)buf_room(out, EFFECTS_FIRST_BYTES);
    queue_effect(out, kind, fixed);
    if (words == NULL || queue_effect_try_words(out, words, count))
        rc = queue_apply(&e->q->value, bytes_view(out->data + start, out->len - start));
    if (rc != RC_OK) out->len = start;
    return rc;
}

bool queue_change(struct queue_edit *e, enum queue_effect kind, const void *fixed)
{
    return queue_change_words(e, kind, fixed, NULL, 0) == RC_OK;
}

const char *queue_push(struct queue_edit *e, const struct bytes *pairs, uint32_t count,
                       int64_t delay_ms)
{
    const struct queue *q = e->q;
    if (queue_is_full(q, 0)) return ERR_QUEUEFULL;
    uint64_t id = (uint64_t)e->x->now_ms << QUEUE_SEQ_BITS;
    struct message_head head = {.id = id > q->last_id ? id : q->last_id + 1,
                                .due_ms = e->x->now_ms + delay_ms,
                                .state = delay_ms > 0 ? MESSAGE_DELAYED : MESSAGE_FRESH};
    enum rc rc = queue_change_words(e, QUEUE_PUT, &head, pairs, count);
    if (rc == RC_NOMEM) return "OOM out of memory: the allocator refused this message";
    if (rc != RC_OK)
        return "ERR a message may take 512 MiB: store the data elsewhere and send its name";
    if (q->trigger.len > 0) queue_hooks->pushed(e, head.due_ms);
    return NULL;
}

bool queue_close(struct queue_edit *e, const char *event)
{
    bool ok = true;
    if (e->effects.len > 0)
        ok = engine_key_commit(e->x, &e->key, buf_bytes(&e->effects), event);
    else
        engine_key_put_back(e->x, &e->key);
    buf_free(&e->effects);
    return ok;
}

/* ---- options */

bool queue_option_value(struct exec *x, struct bytes text, const struct queue_option *o)
{
    if (num_parse_i64(text, o->value) && *o->value >= o->min && *o->value <= o->max) return true;
    reply_errorf(x->reply, "ERR invalid %s value: give an integer from %lld to %lld", o->name,
                 (long long)o->min, (long long)o->max);
    return false;
}

bool queue_options(struct exec *x, uint32_t from, const struct queue_option *options, size_t count)
{
    for (uint32_t i = from; i < x->argc; i++) {
        const struct queue_option *o = options;
        while (o < options + count && !bytes_is(x->argv[i], o->name))
            o++;
        if (o == options + count || (o->max != 0 && i + 1 == x->argc)) {
            reply_errorf(x->reply, ERR_SYNTAX ": use MQ %s %s", x->spec->name, x->spec->syntax);
            return false;
        }
        if (o->max == 0)
            *o->value = 1;
        else if (!queue_option_value(x, x->argv[++i], o))
            return false;
    }
    return true;
}
