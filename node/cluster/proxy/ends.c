/* node/cluster/proxy/ends.c: pins the "$" and "+" of a blocking XREAD or TS.READ, on the client's worker. They
 * mean the end at the time of the request. A job can be sent again to another node much later, which would
 * skip what has come meanwhile. So it first asks for the ends, and then names them. */
#include "node/cluster/proxy/proxy_priv.h"
#include "shard/cmd/stream_args.h"
#include "shard/exec/block.h"
#include "shard/resp/value.h"

struct reading {
    bool of_streams;
    uint32_t first_key, keys; /* The position for each key follows all keys. */
};
struct kept_job { /* The start of proxy_job.kept. The request follows. */
    struct reading reading;
    struct whereabouts keys;
    uint32_t flags;
};

static bool is_end(struct bytes word)
{
    return word.len == 1 && (word.data[0] == '$' || word.data[0] == '+');
}

/* Has no keys unless the request blocks and names an end. */
static struct reading reading_of(struct arena *arena, const struct request *rq)
{
    struct reading r = {.of_streams = bytes_is(bytes_of(rq->spec->name), "XREAD")};
    if (!(r.of_streams || bytes_is(bytes_of(rq->spec->name), "TS.READ")) ||
        block_read_place(rq) == 0)
        return r;
    uint32_t *at, keys = route__keys(arena, rq, &at);
    for (uint32_t k = 0; k < keys && at[0] + 2 * keys <= rq->argc; k++)
        if (is_end(rq->argv[at[k] + keys])) return (struct reading){r.of_streams, at[0], keys};
    return r;
}

/* Returns the position for `word`, given the reply of XREVRANGE or TS.GET. */
static struct bytes position_of(struct reading r, struct bytes word, const struct buf *reply,
                                struct arena *arena)
{
    struct resp_value v = {.count = 0};
    (void)resp_value_parse(arena, reply->data, reply->len, &v, &(size_t){0});
    if (reply_is(reply, "-") && !reply_is(reply, "-ERR TSDB")) return word;
    if (!reply_is(reply, "*") || v.count == 0)
        return BYTES_LIT("0"); /* The key is empty or missing. */
    if (r.of_streams)
        return word.data[0] == '$' && v.items->count > 0 ? v.items->items->text : word;
    int64_t time = v.items->integer;
    char *text = arena_alloc(arena, NUM_I64_TEXT_MAX);
    return bytes_view(text, num_format_i64(text, time + (word.data[0] == '$' && time < INT64_MAX)));
}

static void send_pinned(struct proxy_job *j)
{
    struct arena *arena = &j->client->worker->args;
    struct arena_mark mark = arena_mark(arena);
    struct kept_job kept;
    memcpy(&kept, j->kept.data, sizeof kept);
    buf_consume(&j->kept, sizeof kept);
    struct request rq = fragment__parse(&(struct fragment){.job = j, .request = j->kept}, arena);
    struct bytes *words =
        (struct bytes *)(uintptr_t)rq.argv + kept.reading.first_key + kept.reading.keys;
    const struct fragment *answer = j->fragments;
    for (struct bytes *word = words; word < words + kept.reading.keys; word++)
        if (is_end(*word)) *word = position_of(kept.reading, *word, &answer++->reply, arena);
    assert(answer == j->fragments + j->count);
    job__drop_fragments(j);
    j->flags = kept.flags;
    j->next_step = NULL;
    fragment__add_command(job__add(j, kept.keys), rq.argv, rq.argc);
    arena_rewind(arena, mark);
}

/* The questions need none of the user's rights. If one fails, as for a key of another type, the
 * request itself says what is right. */
static void ask_for_ends(struct proxy_job *j, const struct request *rq, struct reading r)
{
    const struct kept_job kept = {r,
                                  {.slot = j->fragments->slot, .several = j->fragments->several},
                                  j->flags & ~(uint32_t)JOB_PIPELINED};
    buf_add(&j->kept, &kept, sizeof kept);
    buf_add_bytes(&j->kept, buf_bytes(&j->fragments->request));
    job__drop_fragments(j);
    j->flags = JOB_READS | JOB_AS_NODE | JOB_UNTRACKED | JOB_PROBES;
    j->next_step = send_pinned;
    for (const struct bytes *key = rq->argv + r.first_key; key < rq->argv + r.first_key + r.keys;
         key++) {
        const struct bytes argv[] = {bytes_of(r.of_streams ? "XREVRANGE" : "TS.GET"),
                                     *key,
                                     BYTES_LIT("+"),
                                     BYTES_LIT("-"),
                                     BYTES_LIT("COUNT"),
                                     BYTES_LIT("1")};
        if (is_end(key[r.keys]))
            fragment__add_command(job__add(j, (struct whereabouts){.slot = slot_of_key(*key)}),
                                  argv, r.of_streams ? COUNT_OF(argv) : 2);
    }
}

/* XREAD keeps an ID for each key, and TS.READ a time. */
static void take_kept(struct fragment *f, const struct request *rq, struct reading r,
                      struct bytes kept, struct arena *arena)
{
    struct bytes *argv =
        memcpy(arena_alloc(arena, rq->argc * sizeof *argv), rq->argv, rq->argc * sizeof *argv);
    struct stream_id id;
    int64_t time;
    for (struct bytes *word = argv + r.first_key + r.keys; word < argv + r.first_key + 2 * r.keys;
         word++) {
        char *text = arena_alloc(arena, STREAM_ID_TEXT_MAX);
        if (r.of_streams && bytes_take_into(&kept, &id, sizeof id))
            *word = bytes_view(text, stream_id_text(text, id));
        else if (!r.of_streams && bytes_take_into(&kept, &time, sizeof time))
            *word = bytes_view(text, num_format_i64(text, time));
    }
    f->request.len = f->commands = 0;
    fragment__add_command(f, argv, rq->argc);
}

bool ends__are_named(struct worker *w, const struct request *rq)
{
    struct arena_mark mark = arena_mark(&w->args);
    bool are_named = rq->spec->spread == SPREAD_WAIT_READ && reading_of(&w->args, rq).keys > 0;
    arena_rewind(&w->args, mark);
    return are_named;
}

void ends__pin(struct proxy_job *j, const struct request *rq, struct bytes kept)
{
    struct arena *arena = &j->client->worker->args;
    struct arena_mark mark = arena_mark(arena);
    struct reading r = reading_of(arena, rq);
    assert(j->count == 1 && j->fragments->state == FRAGMENT_UNSENT);
    if (r.keys > 0 && kept.len > 0)
        take_kept(j->fragments, rq, r, kept, arena);
    else if (r.keys > 0)
        ask_for_ends(j, rq, r);
    arena_rewind(arena, mark);
}
