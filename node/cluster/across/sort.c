/* node/cluster/across/sort.c: runs a SORT whose patterns name other keys, on the attempt's fiber. The sorted
 * key's primary sends the elements, the keys that BY and GET name are read where they are, and the
 * coordinator puts the result in order. Only the strings and fields that are named travel. */
#include "shard/cmd/sort.h"

#include "node/cluster/across/across_priv.h"

#define READS_PER_ROUND 2048u
#define VALUE_OVERHEAD_BYTES 32u

struct sorting {
    struct attempt *attempt;
    const struct request *rq;
    struct exec x; /* The command as shard/cmd/sort.c takes it, without a shard. */
    struct bytes *elements;
    uint64_t count;
    size_t bytes; /* The size of the values and key names so far. */
    struct buf *replies[READS_PER_ROUND];
};

bool across_wants_sort(const struct conn *c, const struct request *rq)
{
    return unlikely(rq->spec->any_key != NULL) && rq->spec->any_key(rq->argv, rq->argc) &&
           across_is_on(c);
}

/* Returns false, and ends the attempt, if the command has become too large. */
static bool count_bytes(struct sorting *s, uint64_t bytes)
{
    s->bytes += bytes;
    s->attempt->result_bytes += bytes;
    if ((int64_t)s->bytes > txn_settings.bytes_max)
        steps__fail(s->attempt, FAILED_FINAL, ACROSS_TOO_LARGE);
    if (!attempt__fits(s->attempt)) steps__fail(s->attempt, FAILED_FINAL, ERR_BUDGET);
    return s->attempt->failure == FAILED_NOT;
}

/* Returns false after an error reply, or if the attempt has failed. */
static bool fetch_elements(struct sorting *s, const struct sort_plan *plan)
{
    struct attempt *a = s->attempt;
    int64_t count, len;
    /* A set gets the same order for STORE as for a script. */
    uint8_t how = 2 | (plan->store.data != NULL ? ITEM_IN_SCRIPT : 0);
    struct buf *reply =
        command__queue(a, s->rq, how, command__scratch(a), 1, plan->argv, plan->argc);
    if (!steps__flush(a)) return false;
    if (reply_is(reply, "-")) {
        reply_raw(s->x.reply, buf_bytes(reply));
        return false;
    }
    size_t at = dispatch_wire_head(buf_bytes(reply), &count);
    s->elements = arena_alloc(&a->arena, (size_t)(count + 1) * sizeof *s->elements);
    for (; s->count < (uint64_t)count; at += (size_t)len + 2) {
        at += dispatch_wire_head(bytes_view(reply->data + at, reply->len - at), &len);
        s->elements[s->count++] = bytes_view(reply->data + at, (size_t)len);
    }
    return true;
}

static void queue_read(struct sorting *s, struct bytes pattern, struct bytes element,
                       struct buf *reply)
{
    struct attempt *a = s->attempt;
    struct arena_mark mark = arena_mark(&a->arena);
    struct bytes field, name = sort_name_of(&s->x, pattern, element, &field);
    const struct bytes argv[] = {bytes_of(field.data != NULL ? "HGET" : "GET"), name, field};
    reply->len = 0;
    if (count_bytes(s, name.len + field.len))
        command__queue(a, s->rq, 2, reply, 1, argv, field.data != NULL ? 3 : 2);
    arena_rewind(&a->arena, mark);
}

/* A key of another type counts as missing. */
static struct bytes take_value(struct sorting *s, const struct buf *reply)
{
    if (reply_is(reply, "-") && !reply_is(reply, "-WRONGTYPE"))
        steps__fail_with(s->attempt, FAILED_FINAL, buf_bytes(reply));
    if (reply_is(reply, "-") || command__is_null(reply)) return bytes_view(NULL, 0);
    struct bytes text = command__text(reply);
    if (!count_bytes(s, text.len)) return bytes_view(NULL, 0);
    return bytes_view(memcpy(arena_alloc(&s->attempt->arena, text.len + 1), text.data, text.len),
                      text.len);
}

/* Writes the pattern's value for each element to every `step`th place of `out`. The data of a missing
 * value is NULL. Returns false if the attempt has failed. */
static bool read_values(struct sorting *s, struct bytes pattern, struct bytes *out, uint32_t step)
{
    bool is_self = bytes_equal(pattern, BYTES_LIT("#")), names_keys = sort_is_pattern(pattern);
    for (uint64_t i = 0; !names_keys && i < s->count; i++) {
        out[i * step] = is_self ? s->elements[i] : bytes_view(NULL, 0);
        (void)count_bytes(s, out[i * step].len);
    }
    for (uint64_t from = 0; names_keys && from < s->count; from += READS_PER_ROUND) {
        uint64_t count = s->count - from < READS_PER_ROUND ? s->count - from : READS_PER_ROUND;
        for (uint64_t i = 0; i < count; i++) {
            if (s->replies[i] == NULL) s->replies[i] = command__scratch(s->attempt);
            queue_read(s, pattern, s->elements[from + i], s->replies[i]);
        }
        if (!steps__flush(s->attempt)) return false;
        for (uint64_t i = 0; i < count; i++)
            out[(from + i) * step] = take_value(s, s->replies[i]);
    }
    return s->attempt->failure == FAILED_NOT;
}

/* Returns the values of the patterns, element by element, or NULL if the attempt has failed. */
static struct bytes *read_all(struct sorting *s, const struct bytes *patterns, uint32_t count)
{
    if (!count_bytes(s, s->count * count * VALUE_OVERHEAD_BYTES)) return NULL;
    struct bytes *values = arena_alloc(&s->attempt->arena, (s->count * count + 1) * sizeof *values);
    for (uint32_t i = 0; i < count; i++)
        if (!read_values(s, patterns[i], values + i, count)) return NULL;
    return values;
}

/* The destination's primary gets the result as a guest, and stores it with a SORT of its own. So the
 * reply and the keyspace event are those of SORT. */
static void store_values(struct sorting *s, struct bytes key, const struct bytes *values,
                         uint64_t count)
{
    struct attempt *a = s->attempt;
    const struct bytes guest = bytes_view(&a->id, sizeof a->id);
    const struct bytes sort[] = {s->rq->argv[0],     guest, BYTES_LIT("BY"), BYTES_LIT("-"),
                                 BYTES_LIT("STORE"), key};
    struct bytes *push = arena_alloc(&a->arena, (count + 2) * sizeof *push);
    struct buf *pushed = command__scratch(a);
    uint16_t slot = slot_of_key(key);
    push[0] = BYTES_LIT("RPUSH");
    push[1] = guest;
    for (uint64_t i = 0; i < count; i++)
        push[2 + i] = values[i].data != NULL ? values[i] : BYTES_LIT("");
    struct item item = {
        .kind = ITEM_GUEST, .db = s->rq->key.db, .proto = 2, .argc = 1, .argv = &guest};
    steps__queue(a, slot, &item, NULL, NULL);
    item = command__call(s->rq, 2, push, (uint32_t)count + 2);
    item.flags = ITEM_IS_HELPER;
    if (count > 0) steps__queue(a, slot, &item, pushed, NULL);
    command__queue(a, s->rq, s->x.reply->proto, s->x.reply->out, 5, sort, COUNT_OF(sort));
    steps__queue(a, slot, &(struct item){.kind = ITEM_DISMISS}, NULL, NULL);
    command__must_succeed(a, pushed);
}

static void reply_values(struct reply *reply, const struct bytes *values, uint64_t count)
{
    reply_array(reply, (int64_t)count);
    for (uint64_t i = 0; i < count; i++)
        if (values[i].data != NULL)
            reply_bulk(reply, values[i]);
        else
            reply_null(reply);
}

void sort__run(struct attempt *a, const struct request *rq, struct reply *reply)
{
    struct sorting *s = memset(arena_alloc(&a->arena, sizeof *s), 0, sizeof *s);
    struct sort_plan plan;
    s->attempt = a;
    s->rq = rq;
    s->x = (struct exec){
        .spec = rq->spec, .argv = rq->argv, .argc = rq->argc, .reply = reply, .scratch = &a->arena};
    if (!sort_plan(&s->x, &plan) || !fetch_elements(s, &plan)) return;
    if (plan.by.data != NULL) {
        const struct bytes *weights = read_all(s, &plan.by, 1);
        if (weights == NULL || !sort_by_values(&s->x, s->elements, weights, &s->count)) return;
    }
    const struct bytes *values = read_all(s, plan.gets, plan.gets_count);
    if (values == NULL) return;
    if (plan.store.data != NULL)
        store_values(s, plan.store, values, s->count * plan.gets_count);
    else
        reply_values(reply, values, s->count * plan.gets_count);
}
