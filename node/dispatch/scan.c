/* SCAN over several shards, coordinated by the connection's worker. Each shard walks its own
 * slots and ends with a cursor at the next shard's first slot. If COUNT is not used up, the scan
 * continues there within the same reply. So a COUNT above the number of keys returns them all
 * with cursor 0, as many clients expect. If the next shard cannot be asked at once, the reply
 * ends early, which SCAN always allows. */
#include "node/dispatch/borrow.h"
#include "node/dispatch/multishard_priv.h"
#include "shard/db/cursor.h"

#define COUNT_PRESET 10 /* The default COUNT, as in shard/cmd/scan_args.c. */
#define TEXT_MAX NUM_I64_TEXT_MAX

struct scan {
    const struct cmd_spec *spec;
    struct bytes *argv; /* The client's arguments, plus a COUNT with the number still wanted. */
    uint32_t argc;
    uint32_t wire_bytes;
    uint8_t db, access;
    uint64_t cursor;
    int64_t left, found;
    struct buf keys; /* The keys found so far, in RESP. */
    bool failed;     /* `keys` holds an error reply instead. */
    uint32_t asked;  /* The shard that is being asked. */
    size_t bytes;    /* Size of the allocation, including argv and the arguments' bytes. */
    char cursor_text[TEXT_MAX], left_text[TEXT_MAX];
};

static uint32_t shard_of(uint64_t cursor, uint32_t shards)
{
    return slot_shard(db_scan_slot(cursor_place(cursor)), shards);
}

uint32_t dispatch__shard_of_cursor(const struct worker *w, const struct request *rq)
{
    uint64_t cursor;
    if (rq->argc < 2 || !num_parse_u64(rq->argv[1], &cursor))
        return w->index; /* The command itself replies the error. */
    return shard_of(cursor, w->shard.count);
}

/* Returns the last COUNT given. The shard refuses one that is not a number. */
static int64_t count_of(const struct request *rq)
{
    int64_t count = COUNT_PRESET, v;
    for (uint32_t i = 2; i + 1 < rq->argc; i += 2)
        if (bytes_is(rq->argv[i], "COUNT") && num_parse_i64(rq->argv[i + 1], &v)) count = v;
    return count;
}

static struct scan *scan_new(const struct request *rq, uint32_t shard)
{
    size_t bytes = sizeof(struct scan) + (rq->argc + 2) * sizeof *rq->argv;
    for (uint32_t i = 0; i < rq->argc; i++)
        bytes += rq->argv[i].len;
    struct scan *s = mem_alloc(MEM_REPLY, bytes);
    *s = (struct scan){.spec = rq->spec,
                       .argv = (struct bytes *)(void *)(s + 1),
                       .argc = rq->argc,
                       .wire_bytes = rq->wire_bytes,
                       .db = rq->key.db,
                       .access = rq->access,
                       .left = count_of(rq),
                       .asked = shard,
                       .bytes = bytes};
    buf_init(&s->keys, MEM_REPLY);
    uint8_t *data = (uint8_t *)(s->argv + rq->argc + 2);
    for (uint32_t i = 0; i < rq->argc; i++) {
        s->argv[i] = bytes_view(data, rq->argv[i].len);
        if (rq->argv[i].len > 0) memcpy(data, rq->argv[i].data, rq->argv[i].len);
        data += rq->argv[i].len;
    }
    return s;
}

void scan__free(struct scan *s)
{
    buf_free(&s->keys);
    mem_free(MEM_REPLY, s, s->bytes);
}

static struct request request_of(const struct scan *s)
{
    return (struct request){.spec = s->spec,
                            .argv = s->argv,
                            .argc = s->argc,
                            .wire_bytes = s->wire_bytes,
                            .key = {.db = s->db},
                            .access = s->access};
}

/* Parses a shard's reply: "*2", the cursor as a bulk string, "*n", and n keys. */
static void take_keys(struct scan *s, struct bytes wire)
{
    int64_t count, digits;
    size_t at = merge__head(wire, &count);
    at += merge__head(bytes_view(wire.data + at, wire.len - at), &digits);
    bool ok = num_parse_u64(bytes_view(wire.data + at, (size_t)digits), &s->cursor);
    assert(ok);
    at += (size_t)digits + 2;
    at += merge__head(bytes_view(wire.data + at, wire.len - at), &count);
    assert(at <= wire.len && count >= 0);
    buf_add(&s->keys, wire.data + at, wire.len - at);
    s->found += count;
    s->left -= count;
}

/* Takes in a shard's reply. Returns true if the next shard should be asked. */
static bool takes_more(struct scan *s, struct bytes wire, uint32_t shards)
{
    assert(wire.len > 0 && !s->failed && s->asked < shards);
    if (wire.data[0] == '-') {
        /* Return the keys found so far. The cursor leads back to the shard that failed. */
        if (s->found > 0) return false;
        s->failed = true;
        buf_add_bytes(&s->keys, wire);
        return false;
    }
    take_keys(s, wire);
    uint32_t next = shard_of(s->cursor, shards);
    if (s->cursor == 0 || next == s->asked || s->left <= 0) return false;
    if (s->argv[s->argc - 1].data != (uint8_t *)s->left_text) {
        s->argv[s->argc++] = BYTES_LIT("COUNT");
        s->argv[s->argc++].data = (uint8_t *)s->left_text;
    }
    s->argv[1] = bytes_view(s->cursor_text, num_format_u64(s->cursor_text, s->cursor));
    s->argv[s->argc - 1].len = num_format_i64(s->left_text, s->left);
    s->asked = next;
    return true;
}

static void write_reply(const struct scan *s, struct reply *reply)
{
    char text[TEXT_MAX];
    if (!s->failed) {
        reply_array(reply, 2);
        reply_bulk(reply, bytes_view(text, num_format_u64(text, s->cursor)));
        reply_array(reply, s->found);
    }
    reply_raw(reply, buf_bytes(&s->keys));
}

/* ---- SCAN from a connection */

static void end(struct conn *c, uint32_t number, struct merge *m)
{
    struct buf out;
    buf_init(&out, MEM_REPLY);
    struct reply reply = {.out = &out, .proto = m->proto};
    write_reply(m->scan, &reply);
    dispatch_merge_drop(m);
    conn_answer(c, number, buf_bytes(&out));
    buf_free(&out);
}

/* Runs one step on this shard or on a borrowed one. */
static void run(struct worker *w, struct conn *c, const struct scan *s, struct reply *reply)
{
    assert(s->asked == w->index || (w->borrowed >> s->asked & 1));
    struct request rq = request_of(s);
    w->running = c;
    if (s->asked == w->index)
        shard_run(&w->shard, &rq, reply);
    else
        borrow__run(w, s->asked, &rq, reply);
    w->running = NULL;
    if (s->asked == w->index && w->shard.commit_lsn > c->commit_lsn)
        c->commit_lsn = w->shard.commit_lsn;
}

static bool run_here(struct worker *w, struct conn *c, struct merge *m)
{
    assert(w->part_reply.len == 0);
    struct reply reply = {.out = &w->part_reply, .proto = m->proto};
    run(w, c, m->scan, &reply);
    if (reply.errored) shard_count_error(&w->shard, w->part_reply.data, w->part_reply.len);
    bool more = takes_more(m->scan, buf_bytes(&w->part_reply), w->shard.count);
    w->part_reply.len = 0;
    return more;
}

/* True if this thread can scan that shard now: it is ours or borrowed, and no transaction has
 * locked all its keys. */
static bool may_run_here(struct worker *w, const struct conn *c, uint32_t shard)
{
    struct wait wait = {.mode = SCHED_READ, .conn_id = c->id};
    if (shard != w->index) return borrow__take(w, shard) && !borrow__core(w, shard)->waits;
    return sched_is_empty(&w->shard.sched) || !wait__must(w, &wait);
}

/* Continues the scan on the current shard and the following ones. */
static void go_on(struct worker *w, struct conn *c, uint32_t number, struct merge *m)
{
    assert(worker_is_self(w) && c->worker == w);
    bool more = true;
    while (more && may_run_here(w, c, m->scan->asked))
        more = run_here(w, c, m);
    borrow__give_back(w); /* This may run outside a batch, whose end would give the shards back. */
    if (more && m->scan->asked != w->index && backpressure__has(w, m->scan->asked)) {
        struct request rq = request_of(m->scan);
        message__send_request(w, m->scan->asked, &rq, c, number, 0);
        return;
    }
    end(c, number, m);
}

void scan__start(struct worker *w, struct conn *c, struct request *rq)
{
    uint32_t shard = dispatch__shard_of_cursor(w, rq);
    rq->key.db = c->session.db;
    rq->access = c->session.access;
    if (shard != w->index && !backpressure__has(w, shard)) {
        backpressure__stall(w, c, shard);
        return;
    }
    if (shard == w->index && !sched_is_empty(&w->shard.sched) && wait__here(w, c, rq)) return;
    struct merge *m = merge__new(SPREAD_CURSOR, 0, 0, c->session.proto);
    m->scan = scan_new(rq, shard);
    go_on(w, c, conn_pend(c, 1, m), m);
}

void scan__part(struct conn *c, uint32_t number, struct merge *m, struct bytes wire)
{
    assert(m->spread == SPREAD_CURSOR && m->scan->asked != c->worker->index);
    struct worker *w = c->worker;
    if (takes_more(m->scan, wire, w->shard.count))
        go_on(w, c, number, m);
    else
        end(c, number, m);
}

/* ---- SCAN on held shards */

void scan__run_all(struct cross *cross, const struct request *rq, uint32_t shard,
                   struct reply *reply)
{
    assert(workers_are_paused());
    struct scan *s = scan_new(rq, shard);
    struct buf part;
    buf_init(&part, MEM_REPLY);
    bool more = true;
    for (bool first = true; more; first = false) {
        struct request next = request_of(s);
        struct reply r = {.out = &part, .proto = reply->proto};
        part.len = 0;
        cross_run_on(cross, s->asked, &next, &r, !first);
        reply->errored |= r.errored;
        more = takes_more(s, buf_bytes(&part), cross->count);
    }
    write_reply(s, reply);
    buf_free(&part);
    scan__free(s);
}
