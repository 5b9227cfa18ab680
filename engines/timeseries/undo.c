/* The inverse of a change of samples. */
#include "engines/timeseries/undo.h"

#include "engines/timeseries/series.h"

#define SAMPLES_MAX 1024u /* Putting back more than this is slower than reading a copy. */

_Thread_local struct series_operation series_next_operation;

static bool put_back(const struct series *s, int64_t from, int64_t to, struct buf *out)
{
    struct cursor c UNINITIALIZED;
    uint32_t count = 0;
    cursor_open(&c, s, NULL);
    for (const struct sample *old = cursor_from(&c, from); old != NULL && old->time <= to;
         old = cursor_next(&c)) {
        if (++count > SAMPLES_MAX) return false;
        op_add(out, SERIES_PUT, PAYLOAD(*old), NO_BYTES);
    }
    return true;
}

static bool undo_put(const struct series *s, int64_t time, struct buf *out)
{
    const int64_t range[] = {time, time}, retention = s->settings.retention;
    struct sample old = {.time = time};
    if (time < series_floor(s)) return false;
    if (series_find(s, time, &old.value)) {
        op_add(out, SERIES_PUT, PAYLOAD(old), NO_BYTES);
        return true;
    }
    op_add(out, SERIES_REMOVE, PAYLOAD(range), NO_BYTES);
    /* A newer sample moves the retention's floor, which drops the samples before it. */
    return retention == 0 || time - retention <= series_floor(s) ||
           put_back(s, series_floor(s), time - retention - 1, out);
}

bool series_may_undo(const struct record *r)
{
    return record_type(r) == series_type.id;
}

static bool undo_operation(const struct series *s, struct series_operation next, struct buf *out)
{
    struct sample sample;
    int64_t range[2];
    bool is_known = false;
    if (next.op == SERIES_PUT || next.op == SERIES_RULED_PUT)
        is_known =
            payload_is(next.payload, &sample, sizeof sample) && undo_put(s, sample.time, out);
    if (next.op == SERIES_REMOVE || next.op == SERIES_RULED_REMOVE)
        is_known =
            payload_is(next.payload, range, sizeof range) && put_back(s, range[0], range[1], out);
    for (uint32_t i = 0; is_known && i < s->rules_count; i++)
        op_add(out, SERIES_SAVED_RULE, PAYLOAD(s->rules[i].state), s->rules[i].destination);
    return is_known && s->made;
}

/* Returns the effect's operation if it has only one. */
static struct series_operation series_operation_of(struct bytes effect)
{
    struct series_operation only;
    return op_take(&effect, &only.op, &only.payload) && effect.len == 0 ? only : SERIES_ANY_CHANGE;
}

bool series_has_undo(const struct engine_value *v, struct series_operation next)
{
    struct buf undo = {.tag = MEM_EXEC};
    bool has_undo = undo_operation(series_of(v), next, &undo);
    buf_free(&undo);
    return has_undo;
}

bool series_undo(const struct exec *x, const struct engine_value *v, struct buf *out)
{
    if (v->type != &series_type) return false;
    /* A TXN commits its changes as effects, which are the last argument. */
    struct series_operation next =
        x->replay ? series_operation_of(x->argv[x->argc - 1]) : series_next_operation;
    return undo_operation(series_of(v), next, out);
}
