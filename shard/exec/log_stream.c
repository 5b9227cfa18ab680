/* Logs a whole stream as effects, on the thread that holds the shard. The order is: groups and
 * consumers, entries block by block, counters, pending entries by delivery time, and producers'
 * idempotency ids. An empty stream is created by its groups or its counters.
 *
 * Pending entries whose messages were deleted come before the blocks. Redis commands can create
 * those only while the stream is empty, and a replica may be a redis-server. */
#include "shard/exec/log_stream.h"

#include "shard/exec/exec_priv.h"
#include "shard/exec/shard.h"
#include "shard/resp/fields.h"

#define ID_TEXT_MAX (2 * NUM_I64_TEXT_MAX)
#define RECORD_BYTES 128u /* Allowance for a WAL record's header, keywords, numbers and one ID. */
#define PIECE_BYTES (64u << 10)
/* With longer names in each record, the estimate of WAL space counts the records of pending entries. */
#define USUAL_NAMES_BYTES 1024u

struct bytes log_number(struct exec *x, int64_t v)
{
    char *text = arena_alloc(x->scratch, NUM_I64_TEXT_MAX);
    return bytes_view(text, num_format_i64(text, v));
}

static struct bytes id_in(char *text, struct stream_id id)
{
    size_t n = num_format_u64(text, id.ms);
    text[n++] = '-';
    return bytes_view(text, n + num_format_u64(text + n, id.seq));
}

struct bytes log_id(struct exec *x, struct stream_id id)
{
    return id_in(arena_alloc(x->scratch, ID_TEXT_MAX), id);
}

/* ---- Pending entries */

size_t log_pending_bytes(uint64_t entries, size_t names_len)
{
    return entries * RECORD_BYTES + (2 + entries / LOG_PENDING_MAX) * (names_len + RECORD_BYTES);
}

void log_claims_begin(struct log_claims *k, struct exec *x, const struct change *c,
                      const struct stream_group *group, int64_t seen_ms)
{
    k->x = x;
    k->c = c;
    k->group = group;
    k->seen_ms = seen_ms;
    k->of = NULL;
    k->argc = 4;
    k->mark = arena_mark(x->scratch);
}

void log_claims_end(struct log_claims *k)
{
    if (k->argc > 4) exec_log(k->x, k->c, OP_XCLAIM, k->args, k->argc);
    k->argc = 4;
    arena_rewind(k->x->scratch, k->mark);
}

void log_claims_add(struct log_claims *k, const struct stream_nack *n)
{
    if (k->of != n->consumer || k->argc == COUNT_OF(k->args)) log_claims_end(k);
    if (k->argc == 4) {
        k->of = n->consumer;
        k->args[0] = k->c->key.name;
        k->args[1] = stream_group_name(k->group);
        k->args[2] = stream_consumer_name(n->consumer);
        k->args[3] = log_number(k->x, k->seen_ms);
    }
    k->args[k->argc++] = log_id(k->x, n->id);
    k->args[k->argc++] = log_number(k->x, n->delivered_ms);
    k->args[k->argc++] = log_number(k->x, (int64_t)n->deliveries);
}

void log_acks(struct exec *x, const struct change *c, const struct stream_group *group,
              const struct stream_id *ids, uint32_t count)
{
    struct arena_mark mark = arena_mark(x->scratch);
    struct bytes args[2 + LOG_PENDING_MAX] = {c->key.name, stream_group_name(group)};
    for (uint32_t i = 0, n = 0; i < count; i++) {
        args[2 + n++] = log_id(x, ids[i]);
        if (n < LOG_PENDING_MAX && i + 1 < count) continue;
        exec_log(x, c, OP_XACK, args, 2 + n);
        arena_rewind(x->scratch, mark);
        n = 0;
    }
}

/* ---- Stages of logging a stream. Each function logs a few records and returns their approximate
 * size. */

struct dump {
    struct exec *x;
    const struct change *c;
    const struct stream *s;
    struct stream_pieces *p;
};

static void go_to(const struct dump *d, enum stream_part part)
{
    d->p->part = part;
    d->p->index = 0;
}

/* Logs a block of stream entries in its packed form, which neither this function nor replay
 * unpacks. */
static uint32_t log_block(const struct dump *d)
{
    struct stream_node n;
    struct exec *x = d->x;
    if (d->p->at.leaf == NULL) {
        go_to(d, STREAM_PART_COUNTERS);
        return 0;
    }
    stream_node_at(d->p->at, &n);
    struct bytes args[] = {d->c->key.name,        BYTES_LIT("NODE"),     log_id(x, n.first),
                           log_number(x, n.live), log_number(x, n.dead), n.elements};
    exec_log(x, d->c, OP_XCFGSET, args, COUNT_OF(args));
    idtree_step(&d->p->at, false);
    return (uint32_t)n.elements.len;
}

static uint32_t log_counters(const struct dump *d)
{
    struct bytes args[] = {d->c->key.name,
                           log_id(d->x, d->s->last),
                           BYTES_LIT("ENTRIESADDED"),
                           log_number(d->x, (int64_t)d->s->added),
                           BYTES_LIT("MAXDELETEDID"),
                           log_id(d->x, d->s->max_deleted)};
    exec_log(d->x, d->c, OP_XSETID, args, COUNT_OF(args));
    go_to(d, STREAM_PART_PLACE);
    d->p->group = 0;
    return RECORD_BYTES;
}

static const struct stream_group *group_of(const struct dump *d)
{
    return stream_names_at(&d->s->groups, d->p->group);
}

static void log_place(const struct dump *d, const char *word, const struct stream_group *g)
{
    struct bytes args[] = {d->c->key.name, bytes_of(word), stream_group_name(g),
                           log_id(d->x, g->last), log_number(d->x, g->read)};
    exec_log(d->x, d->c, OP_XGROUP, args, COUNT_OF(args));
}

static uint32_t log_group(const struct dump *d)
{
    if (d->p->group == d->s->groups.count) {
        go_to(d, STREAM_PART_BLOCKS);
        d->p->at = idtree_from(&d->s->blocks, STREAM_ID_MIN);
        return 0;
    }
    log_place(d, "CREATE", group_of(d));
    go_to(d, STREAM_PART_CONSUMERS);
    return RECORD_BYTES;
}

/* Logs a consumer group's position again, after the entries. At XGROUP CREATE the stream was still
 * empty, and servers cap a group's entries-read at the number of entries added so far. */
static uint32_t log_place_again(const struct dump *d)
{
    if (d->p->group == d->s->groups.count) {
        go_to(d, STREAM_PART_PRODUCERS);
        return 0;
    }
    const struct stream_group *g = group_of(d);
    if (g->read > 0) log_place(d, "SETID", g);
    go_to(d, STREAM_PART_PENDING);
    d->p->at = idtree_from(&g->times, STREAM_ID_MIN);
    return RECORD_BYTES;
}

static uint32_t log_consumer(const struct dump *d)
{
    struct exec *x = d->x;
    const struct stream_group *g = group_of(d);
    if (d->p->index == g->consumers.count) {
        go_to(d, STREAM_PART_GONE);
        d->p->at = idtree_from(&g->pending, STREAM_ID_MIN);
        return 0;
    }
    const struct stream_consumer *c = stream_names_at(&g->consumers, d->p->index++);
    struct bytes args[] = {
        d->c->key.name,          BYTES_LIT("CREATECONSUMER"), stream_group_name(g),
        stream_consumer_name(c), log_number(x, c->seen_ms),   log_number(x, c->active_ms)};
    exec_log(x, d->c, OP_XGROUP, args, COUNT_OF(args));
    return RECORD_BYTES;
}

/* True if a pending entry's message was deleted. Once a claim command has noticed that, the entry
 * is missing from the group's index by delivery time. */
static bool is_gone(const struct dump *d, const struct stream_group *g, const struct stream_nack *n)
{
    return !stream_has(d->s, n->id) ||
           (g->times.count < g->pending.count && !stream_nack_is_timed(g, n));
}

/* Logs the next batch of a group's pending entries: those whose messages were deleted if `gone` is
 * set, and otherwise the others. */
static uint32_t log_claims_of(const struct dump *d, bool gone)
{
    struct log_claims k;
    const struct stream_group *g = group_of(d);
    uint32_t n = 0;
    log_claims_begin(&k, d->x, d->c, g, gone ? LOG_SEEN_GONE : -1);
    for (; d->p->at.leaf != NULL && n < 4 * LOG_PENDING_MAX; idtree_step(&d->p->at, false), n++) {
        const struct stream_nack *nack = idtree_at(d->p->at)->item;
        if (((gone || d->p->any_gone) && is_gone(d, g, nack)) != gone) continue;
        d->p->any_gone |= gone;
        log_claims_add(&k, nack);
    }
    log_claims_end(&k);
    if (d->p->at.leaf == NULL) {
        go_to(d, gone ? STREAM_PART_GROUP : STREAM_PART_PLACE);
        d->p->group++;
    }
    return n * RECORD_BYTES;
}

/* Logs the idempotency settings first. Each later call logs one producer with all its IDs, of
 * which there are at most 10,000. */
static uint32_t log_producer(const struct dump *d)
{
    struct exec *x = d->x;
    const struct stream_idmp *m = d->s->idmp;
    uint32_t n = 1;
    if (m == NULL || d->p->index > m->producers.count) {
        go_to(d, STREAM_PART_END);
        return 0;
    }
    if (d->p->index++ == 0) {
        struct bytes args[] = {d->c->key.name, BYTES_LIT("IDMP-DURATION"),
                               log_number(x, m->duration_s), BYTES_LIT("IDMP-MAXSIZE"),
                               log_number(x, m->max_size)};
        exec_log(x, d->c, OP_XCFGSET, args, COUNT_OF(args));
        return RECORD_BYTES;
    }
    const struct stream_producer *p = stream_names_at(&m->producers, d->p->index - 2);
    for (const struct stream_iid *i = p->oldest; i != NULL; i = i->newer, n++) {
        struct arena_mark mark = arena_mark(x->scratch);
        struct bytes args[] = {d->c->key.name, BYTES_LIT("RECORD"),
                               bytes_view(p->name, p->name_len), bytes_view(i->name, i->name_len),
                               log_id(x, i->id)};
        exec_log(x, d->c, OP_XCFGSET, args, COUNT_OF(args));
        arena_rewind(x->scratch, mark);
    }
    return n * RECORD_BYTES;
}

static uint32_t log_some(const struct dump *d)
{
    switch (d->p->part) {
    case STREAM_PART_BLOCKS:
        return log_block(d);
    case STREAM_PART_COUNTERS:
        return log_counters(d);
    case STREAM_PART_GROUP:
        return log_group(d);
    case STREAM_PART_CONSUMERS:
        return log_consumer(d);
    case STREAM_PART_GONE:
        return log_claims_of(d, true);
    case STREAM_PART_PLACE:
        return log_place_again(d);
    case STREAM_PART_PENDING:
        return log_claims_of(d, false);
    case STREAM_PART_PRODUCERS:
        return log_producer(d);
    case STREAM_PART_END:
        break;
    }
    return 0;
}

bool exec__log_stream(struct exec *x, const struct change *c, struct stream_pieces *p, bool begun)
{
    struct dump d = {.x = x, .c = c, .s = stream_of(c->e.record), .p = p};
    if (!begun) *p = (struct stream_pieces){.part = STREAM_PART_GROUP};
    for (uint32_t bytes = 0; p->part != STREAM_PART_END && bytes < PIECE_BYTES;) {
        struct arena_mark mark = arena_mark(x->scratch);
        bytes += log_some(&d);
        arena_rewind(x->scratch, mark);
    }
    return p->part != STREAM_PART_END;
}

/* ---- WAL space estimate */

/* Counts the runs of one consumer's entries in a tree of pending entries. */
static uint64_t count_runs(const struct idtree *pending)
{
    const struct stream_consumer *last = NULL;
    uint64_t runs = 0;
    for (struct idtree_cursor at = idtree_from(pending, STREAM_ID_MIN); at.leaf != NULL;
         idtree_step(&at, false)) {
        const struct stream_nack *n = idtree_at(at)->item;
        runs += n->consumer != last;
        last = n->consumer;
    }
    return runs;
}

/* A record ends with a run, when it is full, or with a batch of either pass. */
uint64_t log_claims_count(const struct stream_group *g)
{
    return count_runs(&g->pending) + count_runs(&g->times) +
           2 * (g->pending.count / LOG_PENDING_MAX);
}

/* `head` is the size of a record without the consumer's name. */
static size_t consumers_log_bytes(const struct stream_group *g, size_t head)
{
    size_t names = 0, worst = 0, longest = 0;
    for (uint64_t k = 0; k < g->consumers.count; k++) {
        const struct stream_consumer *c = stream_names_at(&g->consumers, k);
        names += head + c->name_len;
        /* In the worst case, each pending entry needs its own WAL record. */
        worst += c->pending.count * (head + c->name_len);
        if (c->pending.count > 0 && c->name_len > longest) longest = c->name_len;
    }
    if (head + longest > USUAL_NAMES_BYTES) {
        uint64_t records = log_claims_count(g);
        if (records * (head + longest) < worst) worst = records * (head + longest);
    }
    return names + worst + g->pending.count * RECORD_BYTES;
}

size_t exec__stream_log_bytes(const struct record *r, struct bytes key)
{
    const struct stream *s = stream_of(r);
    size_t record = key.len + RECORD_BYTES,
           bytes = 4 * record + s->bytes + s->blocks.count * record;
    for (uint64_t i = 0; i < s->groups.count; i++) {
        const struct stream_group *g = stream_names_at(&s->groups, i);
        size_t head = record + g->name_len;
        bytes += (g->read > 0 ? 2 : 1) * head + consumers_log_bytes(g, head);
    }
    for (uint64_t k = 0; s->idmp != NULL && k < s->idmp->producers.count; k++) {
        const struct stream_producer *p = stream_names_at(&s->idmp->producers, k);
        for (const struct stream_iid *i = p->oldest; i != NULL; i = i->newer)
            bytes += record + p->name_len + i->name_len;
    }
    return bytes + EXEC_RESERVE_SLACK;
}

/* ---- Unpacking a block into single entries, for readers that need ordinary commands */

static void visit_entry(struct bytes key, struct stream_iter *it, log_entry_visitor *each,
                        void *ctx)
{
    char id[ID_TEXT_MAX];
    uint32_t count = 2 + 2 * it->pairs;
    size_t bytes = count * (sizeof(struct bytes) + NUM_I64_TEXT_MAX);
    struct bytes *words = mem_alloc(MEM_JOURNAL, bytes);
    char (*numbers)[NUM_I64_TEXT_MAX] = (void *)(words + count);
    words[0] = key;
    words[1] = id_in(id, it->id);
    for (uint32_t i = 2; i < count; i += 2)
        stream_iter_pair(it, numbers[i], numbers[i + 1], &words[i], &words[i + 1]);
    each(ctx, words, count);
    mem_free(MEM_JOURNAL, words, bytes);
}

/* The arguments are: key NODE first-id live deleted elements. */
enum rc log_unpack_block(const struct bytes *args, log_entry_visitor *each, void *ctx)
{
    struct bytes seq = args[2], ms = fields_cut(&seq, '-');
    struct stream_id first;
    uint64_t live, dead;
    if (!num_parse_u64(ms, &first.ms) || !num_parse_u64(seq, &first.seq) ||
        !num_parse_u64(args[3], &live) || !num_parse_u64(args[4], &dead))
        return RC_CORRUPT;
    struct record *r = stream_try_new(BYTES_LIT("entries"), -1);
    if (r == NULL) return RC_NOMEM;
    enum rc rc = stream_try_add_node(
        stream_of(r), &(struct stream_node){first, (uint32_t)live, (uint32_t)dead, args[5]});
    struct stream_iter it;
    stream_iter_start(stream_of(r), STREAM_ID_MIN, STREAM_ID_MAX, false, &it);
    while (stream_iter_next(&it))
        visit_entry(args[0], &it, each, ctx);
    record_free(r);
    return rc;
}
