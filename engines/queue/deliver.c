/* Leases: taking messages and giving them back. A message keeps its id; a receipt, "id/n", names its n-th delivery. */
#include "engines/queue/dead_letters.h"
#include "engines/queue/edit.h"
#include "engines/workspace/workspace.h"
#include "shard/cmd/stream_args.h"
#include "shard/exec/links.h"
#include "shard/exec/reply_room.h"

#define ERR_LEASE_EXPIRED                                                                          \
    "LEASEEXPIRED the lease of %.*s has expired, so nothing was changed: leave that message to "   \
    "its next consumer and "                                                                       \
    "repeat the call for any others; POP with a longer LEASE, or EXTEND sooner"

/* ---- POP, PEEK */

#define MESSAGE_HEAD_BYTES 160u /* The most that a message takes in a reply beside its body. */

static void reply_message(struct reply *r, const struct message *m, bool with_receipt)
{
    char text[STREAM_ID_TEXT_MAX + 1 + NUM_I64_TEXT_MAX];
    size_t len = stream_id_text(text, queue_id_split(m->head.id));
    reply_array(r, with_receipt ? 4 : 2);
    reply_bulk(r, bytes_view(text, len));
    reply_array(r, queue_words_count(message_body(m)));
    for (struct bytes word, words = message_body(m); queue_words_next(&words, &word);)
        reply_bulk(r, word);
    if (!with_receipt) return;
    text[len++] = '/';
    len += num_format_u64(text + len, m->head.deliveries);
    reply_bulk(r, bytes_view(text, len));
    reply_i64(r, m->head.deliveries);
}

struct batch {
    struct message **messages;
    uint32_t count;
};

static struct batch ready_batch(struct exec *x, const struct queue *q, int64_t wanted)
{
    uint32_t max = (uint32_t)(wanted < QUEUE_BATCH_MAX ? wanted : QUEUE_BATCH_MAX);
    struct batch b = {.messages = arena_alloc(x->scratch, max * sizeof(struct message *))};
    b.count = queue_ready(q, x->now_ms, b.messages, max);
    return b;
}

static void reply_batch(struct reply *r, struct batch b, bool with_receipts)
{
    reply_array(r, b.count);
    for (uint32_t i = 0; i < b.count; i++)
        reply_message(r, b.messages[i], with_receipts);
}

/* Makes room for the reply. Returns false after an error reply. */
static bool afford_batch(struct exec *x, struct batch b)
{
    size_t bytes = (size_t)b.count * MESSAGE_HEAD_BYTES;
    for (uint32_t i = 0; i < b.count; i++)
        for (struct bytes word, words = message_body(b.messages[i]);
             queue_words_next(&words, &word);)
            bytes += reply_bulk_bytes(word.len);
    return exec_afford_reply(x, bytes);
}

/* A message takes more memory from its first lease on. A workspace without room for that still gets
 * the others. Returns false after an error reply. */
static bool afford_leases(struct exec *x, struct batch *b)
{
    uint32_t timed = 0;
    if (!(x->access & ACCESS_SCOPED)) return true;
    while (timed < b->count && b->messages[timed]->head.state != MESSAGE_FRESH)
        timed++;
    struct reply *reply = timed == 0 ? x->reply : &(struct reply){.muted = true};
    if (timed < b->count && !workspace_takes_leases(x->shard, scope_of(x->argv[2]), reply))
        b->count = timed;
    return b->count > 0;
}

/* Returns how many messages were leased, which is fewer if memory runs out. */
static uint32_t lease_batch(struct queue_edit *e, struct batch b, int64_t lease_ms)
{
    const struct queue_settings *settings = &e->q->settings;
    for (uint32_t i = 0; i < b.count; i++) {
        struct message_head head = b.messages[i]->head;
        head.deliveries += head.deliveries < UINT32_MAX;
        head.due_ms = e->x->now_ms + (lease_ms > 0 ? lease_ms : settings->lease_ms);
        bool last = settings->max_deliveries > 0 && head.deliveries >= settings->max_deliveries;
        head.state = last ? MESSAGE_LAST_LEASE : MESSAGE_LEASED;
        if (!queue_change(e, QUEUE_MOVE, &head)) return i;
    }
    return b.count;
}

void queue_run_pop(struct exec *x)
{
    int64_t count = 1, block_ms = -1, lease_ms = 0, receipts = 0;
    const struct queue_option options[] = {{"COUNT", &count, 1, INT64_MAX},
                                           {"BLOCK", &block_ms, 0, QUEUE_SPAN_MAX_MS},
                                           {"LEASE", &lease_ms, 1, QUEUE_SPAN_MAX_MS},
                                           {"WITHRECEIPTS", &receipts, 0, 0}};
    struct queue_edit e;
    if (!queue_options(x, 3, options, COUNT_OF(options)) || !queue_open_existing(&e, x, x->argv[2]))
        return;
    struct batch b = ready_batch(x, e.q, count);
    if (b.count == 0) {
        if (block_ms < 0)
            reply_array(x->reply, 0);
        else if (!exec_wait_in_line(x, (enum value_type)queue_type.id, 2))
            reply_null_array(x->reply);
    } else if (afford_leases(x, &b) && afford_batch(x, b) &&
               exec_reserve(x, x->argv[2].len + (size_t)b.count * QUEUE_EFFECT_BYTES) &&
               exec_take_reply(x)) {
        b.count = lease_batch(&e, b, lease_ms);
        if (b.count > 0)
            reply_batch(x->reply, b, receipts);
        else
            exec_reply_nomem(x);
    }
    queue_close(&e, "mq-pop");
}

void queue_run_peek(struct exec *x)
{
    int64_t count = 1;
    struct engine_value *v;
    if (!queue_options(x, 3, &(struct queue_option){"COUNT", &count, 1, INT64_MAX}, 1) ||
        !engine_key_read(x, x->argv[2], &queue_type, &v))
        return;
    if (v == NULL)
        reply_error(x->reply, ERR_NOQUEUE);
    else
        reply_batch(x->reply, ready_batch(x, queue_of(v), count), false);
}

/* ---- ACK, NACK, EXTEND */

bool (*_Atomic queue_is_in_txn)(const struct exec *x);

enum verb { ACK, NACK, EXTEND };
struct receipt {
    uint64_t id;       /* 0 if no message can have the id that the client gave. */
    uint64_t delivery; /* 0 if the client gave only an id, which means the newest delivery. */
};

static bool parse_receipt(struct bytes text, struct receipt *out)
{
    const uint8_t *slash = text.len > 0 ? memchr(text.data, '/', text.len) : NULL;
    size_t id_len = slash != NULL ? (size_t)(slash - text.data) : text.len;
    struct stream_id id;
    *out = (struct receipt){.id = 0};
    if (!stream_parse_id(bytes_view(text.data, id_len), UINT64_MAX, &id) || id.seq == UINT64_MAX)
        return false;
    uint64_t joined = id.ms << QUEUE_SEQ_BITS | id.seq;
    if (stream_id_compare(queue_id_split(joined), id) == 0) out->id = joined;
    return slash == NULL ||
           (num_parse_u64(bytes_view(slash + 1, text.len - id_len - 1), &out->delivery) &&
            out->delivery > 0);
}

static bool is_leased(const struct message *m)
{
    return m != NULL && (m->head.state == MESSAGE_LEASED || m->head.state == MESSAGE_LAST_LEASE);
}

/* Returns true if the receipt is stale. An ACK after the lease has expired is still accepted until
 * the message is redelivered: the work is done, and refusing would only cause it to be done
 * twice. A TXN would commit its work although it has settled nothing, so there the message must still
 * be leased. */
static bool has_lost_lease(const struct queue_edit *e, enum verb verb, struct receipt r)
{
    const struct message *m = e->q != NULL ? queue_find(e->q, r.id) : NULL;
    if (!is_leased(m) && exec_in_txn(e->x) && queue_is_in_txn(e->x)) return true;
    if (m != NULL && r.delivery != 0 && r.delivery != m->head.deliveries) return true;
    return verb != ACK && is_leased(m) && m->head.due_ms <= e->x->now_ms;
}

/* Returns NULL after an error reply if a receipt is malformed or stale. */
static const struct receipt *read_receipts(const struct queue_edit *e, enum verb verb,
                                           uint32_t count)
{
    struct exec *x = e->x;
    struct receipt *all = arena_alloc(x->scratch, count * sizeof *all);
    for (uint32_t i = 0; i < count; i++) {
        struct bytes text = x->argv[3 + i];
        if (!parse_receipt(text, &all[i])) {
            reply_error(
                x->reply,
                "ERR invalid message ID format: give an id or a receipt as MQ POP returned it");
            return NULL;
        }
        if (has_lost_lease(e, verb, all[i])) {
            reply_errorf(x->reply, ERR_LEASE_EXPIRED, (int)text.len, (const char *)text.data);
            return NULL;
        }
    }
    return all;
}

static bool settle_one(struct queue_edit *e, enum verb verb, uint64_t id, int64_t ms)
{
    const struct message *m = queue_find(e->q, id);
    if (!is_leased(m)) return false;
    if (verb == ACK) return queue_change(e, QUEUE_REMOVE, &id);
    struct message_head head = m->head;
    /* The lease has already ended: one NACK named this message twice. */
    if (head.due_ms <= e->x->now_ms) return false;
    head.due_ms = e->x->now_ms + (verb == EXTEND && ms == 0 ? e->q->settings.lease_ms : ms);
    if (verb == NACK && head.state == MESSAGE_LAST_LEASE)
        head.due_ms = e->x->now_ms;
    else if (verb == NACK)
        head.state = MESSAGE_RETURNED;
    return queue_change(e, QUEUE_MOVE, &head);
}

/* The receipts are argv[3 … end). */
static void settle(struct exec *x, enum verb verb, uint32_t end, int64_t ms)
{
    static const char *const events[] = {"mq-ack", "mq-nack", "mq-extend"};
    uint32_t count = end - 3, done = 0;
    struct queue_edit e;
    if (!exec_reserve(x, 2 * x->argv[2].len + (size_t)count * QUEUE_EFFECT_BYTES) ||
        !queue_open(&e, x, x->argv[2]))
        return;
    const struct receipt *receipts = read_receipts(&e, verb, count);
    for (uint32_t i = 0; receipts != NULL && e.q != NULL && i < count; i++)
        done += settle_one(&e, verb, receipts[i].id, ms);
    queue_close(&e, events[verb]);
    if (verb == NACK && done > 0) queue_move_dead(x, x->argv[2], e.q, done);
    if (receipts != NULL) reply_i64(x->reply, done);
}

bool queue_parse_id(struct bytes text, uint64_t *id_out)
{
    struct receipt r;
    if (!parse_receipt(text, &r)) return false;
    *id_out = r.id;
    return true;
}

int queue_copy_message(struct engine_value *to, const struct engine_value *from, struct bytes id)
{
    uint64_t number;
    memcpy(&number, id.data, sizeof number);
    const struct message *m = queue_find((const void *)from, number);
    if (m == NULL) return 0;
    return queue_try_add(queue_of(to), m->head, BYTES_LIT("")) ? 1 : -1;
}

void queue_run_ack(struct exec *x)
{
    settle(x, ACK, x->argc, 0);
}

/* Returns the argv index just past the list of ids, which may be followed by `option` and its
 * value. */
static uint32_t end_of_ids(const struct exec *x, const char *option)
{
    return x->argc > 5 && bytes_is(x->argv[x->argc - 2], option) ? x->argc - 2 : x->argc;
}

void queue_run_nack(struct exec *x)
{
    int64_t ms = 0;
    const struct queue_option delay = {"DELAY", &ms, 0, QUEUE_SPAN_MAX_MS};
    uint32_t end = end_of_ids(x, delay.name);
    if (queue_options(x, end, &delay, 1)) settle(x, NACK, end, ms);
}

void queue_run_extend(struct exec *x)
{
    int64_t ms = 0, number;
    const struct queue_option lease = {"LEASE", &ms, 1, QUEUE_SPAN_MAX_MS};
    struct bytes last = x->argv[x->argc - 1];
    uint32_t end = end_of_ids(x, lease.name);
    if (end == x->argc && end > 4 && num_parse_i64(last, &number))
        end--; /* The lease time was given without the LEASE keyword. */
    if (end == x->argc || queue_option_value(x, last, &lease)) settle(x, EXTEND, end, ms);
}
