/* node/cluster/across/command.c: runs one data command in an attempt, on its fiber. A command with the keys
 * of one group goes there. Any other runs in one of its groups, which borrows the values of the other
 * keys as guests. The commands that are common on large values are taken apart instead, so that no
 * value has to travel. */
#include <stdio.h>

#include "node/cluster/across/across_priv.h"
#include "node/core/commands.h"
#include "shard/cmd/sort.h"
#include "shard/cmd/stream_args.h"
#include "shard/cmd/zset_reply.h"

#define POP_KEYS_MAX 16u

struct scratch {
    struct scratch *next;
    struct buf buf;
};

struct gathering { /* Replies that are yet to be merged. The job is never submitted. */
    struct gathering *next;
    struct proxy_job job;
    struct reply reply;
};

struct command {
    struct attempt *attempt;
    const struct request *rq;
    const uint32_t *at; /* The positions of its keys. */
    uint32_t keys;
    struct reply reply;
};

static const struct cmd_spec *lmove, *blmove, *rpoplpush, *brpoplpush, *smove, *renames[2],
    *zset_moves[3];

void command__init(void)
{
    lmove = commands_by_own_name("lmove");
    blmove = commands_by_own_name("blmove");
    rpoplpush = commands_by_own_name("rpoplpush");
    brpoplpush = commands_by_own_name("brpoplpush");
    smove = commands_by_own_name("smove");
    renames[0] = commands_by_own_name("rename");
    renames[1] = commands_by_own_name("renamenx");
    zset_moves[0] = commands_by_own_name("zmove");
    zset_moves[1] = commands_by_own_name("bzmove");
    zset_moves[2] = commands_by_own_name("zmovemember");
}

struct buf *command__scratch(struct attempt *a)
{
    struct scratch *s = mem_alloc(MEM_CONN, sizeof *s);
    *s = (struct scratch){.next = a->scratch, .buf.tag = MEM_REPLY};
    a->scratch = s;
    return &s->buf;
}

void command__free_scratch(struct attempt *a, const struct scratch *until)
{
    for (struct scratch *s; (s = a->scratch) != until; mem_free(MEM_CONN, s, sizeof *s)) {
        a->scratch = s->next;
        buf_free(&s->buf);
    }
}

struct item command__call(const struct request *like, uint8_t how, const struct bytes *argv,
                          uint32_t argc)
{
    struct item item = {.kind = ITEM_CALL,
                        .db = like->key.db,
                        .proto = how & 3,
                        .flags = how & 0xfc,
                        .argc = argc,
                        .argv = argv};
    if (!bytes_equal(argv[0], like->argv[0]))
        item.flags |= ITEM_IS_HELPER | (like->spec->flags & CMD_DENYOOM ? 0 : ITEM_ALLOWS_OOM);
    return item;
}

struct buf *command__queue(struct attempt *a, const struct request *like, uint8_t how,
                           struct buf *out, uint32_t key, const struct bytes *argv, uint32_t argc)
{
    struct item item = command__call(like, how, argv, argc);
    steps__queue(a, slot_of_key(argv[key]), &item, out, NULL);
    return out;
}

/* Returns true if the command that runs is all of its client's request. */
static bool is_by_itself(const struct attempt *a)
{
    return a->has_socket && a->conn != NULL && !a->is_exec && !a->is_in_txn && a->item_flags == 0;
}

/* ---- Reading replies */

void command__must_succeed(struct attempt *a, const struct buf *reply)
{
    if (steps__flush(a) && reply_is(reply, "-"))
        steps__fail_with(a, FAILED_FINAL, buf_bytes(reply));
}

bool command__is_null(const struct buf *reply)
{
    return reply_is(reply, "*-1") || reply_is(reply, "$-1") || reply_is(reply, "_");
}

struct bytes command__text(const struct buf *reply)
{
    int64_t len;
    size_t head = dispatch_wire_head(buf_bytes(reply), &len);
    return bytes_view(reply->data + head, reply_is(reply, "$") && len > 0 ? (size_t)len : 0);
}

struct resp_value command__parse(struct arena *arena, const struct buf *reply)
{
    struct resp_value value = {.count = 0};
    (void)resp_value_parse(arena, reply->data, reply->len, &value, &(size_t){0});
    return value;
}

static int64_t number_of(const struct buf *reply)
{
    int64_t number;
    (void)dispatch_wire_head(buf_bytes(reply), &number);
    return number;
}

/* Returns true if `reply` is an error, which then is the command's. */
static bool passes_error(struct command *c, const struct buf *reply)
{
    if (reply_is(reply, "-")) reply_raw(&c->reply, buf_bytes(reply));
    return reply_is(reply, "-");
}

static struct bytes key_of(const struct command *c, uint32_t k)
{
    return c->rq->argv[c->at[k]];
}

static uint16_t group_of(const struct command *c, uint32_t k)
{
    return c->attempt->map->group_of[slot_of_key(key_of(c, k))];
}

/* ---- Commands that treat each key by itself: MGET, MSET, DEL, EXISTS */

struct proxy_job *command__gather(struct attempt *a, job_merge *merge, uint32_t most,
                                  const struct reply *reply)
{
    struct gathering *g = arena_alloc(&a->arena, sizeof *g);
    *g = (struct gathering){
        .next = a->gatherings, .reply = *reply, .job = {.map = a->map, .merge = merge}};
    g->job.fragments = arena_alloc(&a->arena, most * sizeof *g->job.fragments);
    a->gatherings = g;
    return &g->job;
}

void command__gather_from(struct attempt *a, struct proxy_job *j, uint16_t slot, struct item call)
{
    struct fragment *f = &j->fragments[j->count++];
    *f = (struct fragment){
        .job = j, .slot = slot, .node = steps__member(a, slot)->node, .reply.tag = MEM_REPLY};
    steps__queue(a, slot, &call, &f->reply, NULL);
    j->done++;
}

bool command__finish(struct attempt *a)
{
    (void)steps__flush(a);
    for (struct gathering *g; (g = a->gatherings) != NULL; a->gatherings = g->next) {
        if (a->failure == FAILED_NOT) {
            g->job.client = proxy__of(a->conn);
            job__merge(&g->job, &g->reply);
        }
        if (g->job.malformed) steps__fail(a, FAILED_FINAL, &MALFORMED_ERROR[1]);
        for (uint32_t i = 0; i < g->job.count; i++)
            buf_free(&g->job.fragments[i].reply);
    }
    return a->failure == FAILED_NOT;
}

/* For MSETNX: returns true if none of the keys exists, and otherwise replies. */
static bool are_new(struct command *c)
{
    struct buf *counts = command__scratch(c->attempt);
    for (uint32_t k = 0; k < c->keys; k++)
        command__queue(c->attempt, c->rq, 2, counts, 1,
                       (struct bytes[]){BYTES_LIT("EXISTS"), key_of(c, k)}, 2);
    if (!steps__flush(c->attempt) || passes_error(c, counts)) return false;
    bool exists = memchr(counts->data, '1', counts->len) != NULL;
    if (exists) reply_i64(&c->reply, 0);
    return !exists;
}

static void reply_one(struct proxy_job *j, struct reply *r)
{
    (void)j;
    reply_i64(r, 1);
}

static void run_split(struct command *c, const struct cmd_spec *spec)
{
    struct attempt *a = c->attempt;
    bool only_new = spec->spread == SPREAD_ALL_NEW;
    const char *error = split__refusal(c->rq);
    if (error != NULL) reply_error(&c->reply, error);
    if (error != NULL || (only_new && !are_new(c))) return;
    struct pieces all = split__deal(a->worker, a->map, c->rq, &a->arena);
    struct proxy_job *j =
        command__gather(a, only_new ? reply_one : split__merge_of(spec), all.count, &c->reply);
    j->keys = all.keys;
    j->fragment_of = all.of_key;
    for (const struct piece *p = all.piece; p < all.piece + all.count; p++) {
        if (only_new) p->argv[0] = BYTES_LIT("MSET");
        command__gather_from(a, j, p->keys.slot,
                             command__call(c->rq, c->reply.proto, p->argv, p->argc));
    }
}

/* ---- Pops and reads that try their keys in order: BLPOP, ZMPOP, XREAD */

bool command__is_pop(const struct cmd_spec *spec)
{
    const uint32_t pops = CMD_WRITE | CMD_SHRINKS | CMD_MOVABLE_KEYS;
    spec = commands_by_id(spec->id);
    return spec->spread == SPREAD_WAIT ||
           (spec->spread == SPREAD_KEY && (spec->flags & pops) == pops);
}

/* Queues the command with key k alone, followed by `rest`. */
static struct buf *queue_one(struct command *c, uint32_t k, const struct bytes *rest,
                             uint32_t count)
{
    const struct request *rq = c->rq;
    uint32_t first = c->at[0];
    struct buf *reply = command__scratch(c->attempt);
    if (c->attempt->failure != FAILED_NOT) return reply;
    struct arena_mark mark = arena_mark(&c->attempt->arena);
    struct bytes *argv = arena_alloc(&c->attempt->arena, (first + 1 + count) * sizeof *argv);
    memcpy(argv, rq->argv, first * sizeof *argv);
    if (rq->spec->key_specs_count > 0 && rq->spec->key_specs[0].keynum)
        argv[first - 1] = BYTES_LIT("1");
    argv[first] = key_of(c, k);
    if (count > 0) memcpy(argv + first + 1, rest, count * sizeof *argv);
    command__queue(c->attempt, rq, c->reply.proto, reply, first, argv, first + 1 + count);
    arena_rewind(&c->attempt->arena, mark);
    return reply;
}

/* Trying a key takes a round trip. So a pop by itself tries at once as many keys as its client's last
 * one has needed. Returns their number. If two of them have something, the attempt fails. */
static uint32_t try_at_once(struct command *c, uint32_t depth, struct buf **replies)
{
    struct attempt *a = c->attempt;
    uint32_t end = c->at[c->keys - 1] + 1, count = depth < c->keys ? depth : c->keys;
    for (uint32_t k = 0; k < count; k++)
        replies[k] = queue_one(c, k, c->rq->argv + end, c->rq->argc - end);
    if (count > 0 && !steps__flush(a)) a->failure = FAILED_RETRY; /* It may need fewer groups. */
    for (uint32_t k = 0, found = 0; k < count; k++)
        if (!command__is_null(replies[k]) && found++ > 0) steps__fail(a, FAILED_RETRY, BUSY_ERROR);
    return count;
}

/* A pop with many keys asks first which of them exist. */
static void run_pop(struct command *c)
{
    struct attempt *a = c->attempt;
    uint32_t end = c->at[c->keys - 1] + 1, asked = c->keys > POP_KEYS_MAX ? c->keys - 1 : 0;
    struct buf **replies = arena_alloc(&a->arena, c->keys * sizeof(struct buf *));
    bool is_alone = is_by_itself(a) && asked == 0;
    uint32_t depth = is_alone ? across__conn(a->conn)->pop_depth : 0;
    if (is_alone) across__conn(a->conn)->pop_depth = 0;
    uint32_t tried = try_at_once(c, depth, replies);
    for (uint32_t i = 0; i < asked; i++)
        replies[i] = COMMAND_QUEUE(a, c->rq, 0, BYTES_LIT("EXISTS"), key_of(c, i));
    if (asked > 0) (void)steps__flush(a);
    for (uint32_t k = 0; a->failure == FAILED_NOT; k++) {
        if (k < asked && reply_is(replies[k], ":0")) continue;
        if (k >= tried) replies[k] = queue_one(c, k, c->rq->argv + end, c->rq->argc - end);
        if (!steps__flush(a)) return;
        if (command__is_null(replies[k]) && k + 1 < c->keys) continue;
        reply_raw(&c->reply, buf_bytes(replies[k]));
        if (is_alone) across__conn(a->conn)->pop_depth = k + 1;
        return;
    }
}

/* Returns the first stream on which XREADGROUP would fail, or the number of streams. */
static uint32_t find_bad_stream(struct command *c, const struct bytes *ids, struct buf **replies)
{
    const struct bytes *group = c->rq->argv + 1;
    while (group + 2 < ids && !bytes_is(*group, "GROUP"))
        group++;
    for (uint32_t k = 0; k < c->keys; k++)
        replies[k] = COMMAND_QUEUE(c->attempt, c->rq, 0, BYTES_LIT("XPENDING"), key_of(c, k),
                                   group[1], BYTES_LIT("-"), BYTES_LIT("+"), BYTES_LIT("0"));
    (void)steps__flush(c->attempt);
    uint32_t k = 0;
    while (k < c->keys && !reply_is(replies[k], "-") &&
           (bytes_is(ids[k], ">") || stream_parse_id(ids[k], 0, &(struct stream_id){0})))
        k++;
    return k;
}

/* Lowers the value of XREAD's option `name` by `spent`, and to `most`. Returns the new value, or
 * INT64_MAX if there is no such option. */
static int64_t lower_option(struct command *c, const char *name, int64_t spent, int64_t most)
{
    struct bytes *word = (struct bytes *)(uintptr_t)c->rq->argv + 1;
    int64_t value = INT64_MAX;
    for (; word + 2 < c->rq->argv + c->at[0];
         word += bytes_is(*word, "GROUP") ? 3 : 2 - bytes_is(*word, "NOACK")) {
        if (!bytes_is(*word, name) || !num_parse_i64(word[1], &value) || value <= 0) continue;
        char *text = arena_alloc(&c->attempt->arena, NUM_I64_TEXT_MAX);
        value = value - spent < most ? value - spent : most;
        word[1] = bytes_view(text, num_format_i64(text, value));
    }
    return value;
}

/* Takes one stream's reply off MAXCOUNT and MAXSIZE. Returns false if one of them is used up. */
static bool spend_budget(struct command *c, const struct buf *reply)
{
    if (reply->len == 0 || reply_is(reply, "-") || command__is_null(reply)) return true;
    size_t at = reply_is(reply, "%") ? strlen("%1\r\n") : strlen("*1\r\n*2\r\n");
    int64_t entries;
    at += (size_t)resp_value_skip(reply->data + at, reply->len - at);
    (void)dispatch_wire_head(bytes_view(reply->data + at, reply->len - at), &entries);
    int64_t left = lower_option(c, "MAXCOUNT", entries, INT64_MAX);
    (void)lower_option(c, "COUNT", 0, left);
    return left > 0 && lower_option(c, "MAXSIZE", (int64_t)reply->len, INT64_MAX) > 0;
}

/* Reads the streams one after another, because they share a budget. */
static void read_in_turn(struct command *c, const struct bytes *ids, struct buf **replies)
{
    for (uint32_t k = 0; k < c->keys; k++) {
        replies[k] = queue_one(c, k, &ids[k], 1);
        if (!steps__flush(c->attempt)) return;
        if (!spend_budget(c, replies[k])) c->keys = k + 1;
    }
}

/* An error on any stream must leave all unread and without a new consumer. So that stream alone is
 * asked, for its error. */
static void run_read(struct command *c)
{
    const struct bytes *ids = c->rq->argv + c->at[c->keys - 1] + 1;
    struct buf **replies = arena_alloc(&c->attempt->arena, c->keys * sizeof(struct buf *));
    uint32_t bad = c->rq->spec->flags & CMD_WRITE ? find_bad_stream(c, ids, replies) : c->keys;
    int64_t found = 0;
    struct request rq = *c->rq; /* Its options change, and a retry needs the original ones. */
    size_t bytes = rq.argc * sizeof *rq.argv;
    rq.argv = memcpy(arena_alloc(&c->attempt->arena, bytes), rq.argv, bytes);
    c = &(struct command){c->attempt, &rq, c->at, c->keys, c->reply};
    if (bad == c->keys && (lower_option(c, "MAXCOUNT", 0, INT64_MAX) < INT64_MAX ||
                           lower_option(c, "MAXSIZE", 0, INT64_MAX) < INT64_MAX))
        read_in_turn(c, ids, replies);
    else
        for (uint32_t k = 0; k < c->keys; k++)
            replies[k] = bad == c->keys || bad == k ? queue_one(c, k, &ids[k], 1)
                                                    : command__scratch(c->attempt);
    if (!steps__flush(c->attempt)) return;
    for (uint32_t k = 0; k < c->keys; k++)
        if (passes_error(c, replies[k])) return;
    if (bad < c->keys) reply_error(&c->reply, ERR_SYNTAX);
    if (bad < c->keys) return;
    for (uint32_t k = 0; k < c->keys; k++)
        found += !command__is_null(replies[k]);
    if (found == 0)
        reply_null_array(&c->reply);
    else
        (c->reply.proto == 3 ? reply_map : reply_array)(&c->reply, found);
    for (uint32_t k = 0; k < c->keys; k++) {
        size_t head = dispatch_wire_head(buf_bytes(replies[k]), &(int64_t){0});
        reply_raw(&c->reply, bytes_view(replies[k]->data + head, replies[k]->len - head));
    }
}

/* ---- Moves of one element: LMOVE, SMOVE */

/* Returns true if the source has something and both keys have the right type. Otherwise it replies
 * the error or `nothing`. `length` is a command that checks the type. */
static bool may_move(struct command *c, struct bytes length, struct bytes nothing)
{
    /* Only the destination needs free memory. */
    const struct buf *from =
        COMMAND_QUEUE(c->attempt, c->rq, ITEM_ALLOWS_OOM, length, key_of(c, 0));
    const struct buf *to = COMMAND_QUEUE(c->attempt, c->rq, 0, length, key_of(c, 1));
    if (!steps__flush(c->attempt) || passes_error(c, from)) return false;
    if (number_of(from) == 0) reply_raw(&c->reply, nothing);
    return number_of(from) > 0 && !passes_error(c, to);
}

static void run_list_move(struct command *c, bool has_ends)
{
    const struct request *rq = c->rq;
    struct attempt *a = c->attempt;
    struct bytes from = has_ends ? rq->argv[3] : BYTES_LIT("right"),
                 to = has_ends ? rq->argv[4] : BYTES_LIT("left");
    int64_t timeout_ms;
    const char *error =
        rq->spec->flags & CMD_BLOCKING ? block_timeout_of(rq, 0, &timeout_ms) : NULL;
    if (!(bytes_is(from, "left") || bytes_is(from, "right")) ||
        !(bytes_is(to, "left") || bytes_is(to, "right")))
        error = ERR_SYNTAX;
    if (error != NULL) reply_error(&c->reply, error);
    if (error != NULL ||
        !may_move(c, BYTES_LIT("LLEN"), bytes_of(c->reply.proto == 3 ? "_\r\n" : "$-1\r\n")))
        return;
    const struct buf *element =
        COMMAND_QUEUE(a, rq, 0, bytes_of(bytes_is(from, "left") ? "LPOP" : "RPOP"), key_of(c, 0));
    if (!steps__flush(a)) return;
    struct bytes push = bytes_of(bytes_is(to, "left") ? "LPUSH" : "RPUSH");
    command__must_succeed(a, COMMAND_QUEUE(a, rq, 0, push, key_of(c, 1), command__text(element)));
    reply_raw(&c->reply, buf_bytes(element));
}

static void run_set_move(struct command *c)
{
    struct attempt *a = c->attempt;
    if (!may_move(c, BYTES_LIT("SCARD"), BYTES_LIT(":0\r\n"))) return;
    const struct request *rq = c->rq;
    const struct bytes one[] = {BYTES_LIT("MEMBERS"), BYTES_LIT("1"), rq->argv[3]};
    const struct buf *times = a->map->level < LEVEL_0_4
                                  ? NULL
                                  : COMMAND_QUEUE(a, rq, 0, BYTES_LIT("SPEXPIRETIME"), key_of(c, 0),
                                                  one[0], one[1], one[2]);
    const struct buf *removed = COMMAND_QUEUE(a, rq, 0, BYTES_LIT("SREM"), key_of(c, 0), one[2]);
    if (!steps__flush(a)) return;
    reply_raw(&c->reply, buf_bytes(removed));
    if (number_of(removed) <= 0) return;
    const struct buf *added = COMMAND_QUEUE(a, rq, 0, BYTES_LIT("SADD"), key_of(c, 1), one[2]);
    command__must_succeed(a, added);
    if (a->failure != FAILED_NOT || times == NULL || number_of(added) == 0 ||
        reply_is(times, "*1\r\n:-"))
        return;
    struct bytes time =
        bytes_view(times->data + strlen("*1\r\n:"), times->len - strlen("*1\r\n:\r\n"));
    command__must_succeed(a, COMMAND_QUEUE(a, rq, 0, BYTES_LIT("SPEXPIREAT"), key_of(c, 1), time,
                                           one[0], one[1], one[2]));
}

/* ---- Any other command: one group runs it, with the keys of the others as guests */

struct guest {
    struct bytes name;
    struct buf *dump, *expiry, *events;
};

static void queue_fetch(struct command *c, uint16_t slot, enum item_kind kind, struct guest *g)
{
    g->dump = command__scratch(c->attempt);
    g->expiry = command__scratch(c->attempt);
    steps__queue(c->attempt, slot,
                 &(struct item){.kind = (uint8_t)kind,
                                .db = c->rq->key.db,
                                .flags = c->rq->spec->flags & CMD_READONLY ? 0 : ITEM_IS_HELPER,
                                .argc = 1,
                                .argv = &g->name},
                 g->dump, g->expiry);
}

/* Returns the expiry as RESTORE with ABSTTL takes it. A value that cannot be dumped ends the attempt. */
static struct bytes expiry_of(struct command *c, const struct guest *g)
{
    if (reply_is(g->dump, "-")) steps__fail_with(c->attempt, FAILED_FINAL, buf_bytes(g->dump));
    return number_of(g->expiry) < 0 ? BYTES_LIT("0")
                                    : bytes_view(g->expiry->data + 1, g->expiry->len - 3);
}

/* Stores a changed guest on its own node, with the events that the command has raised on it. */
static void send_back(struct command *c, const struct guest *g)
{
    struct attempt *a = c->attempt;
    if (g->dump->len == 0) return;
    const struct buf *reply =
        command__is_null(g->dump)
            ? COMMAND_QUEUE(a, c->rq, ITEM_IS_SILENT, BYTES_LIT("DEL"), g->name)
            : COMMAND_QUEUE(a, c->rq, ITEM_IS_SILENT, BYTES_LIT("RESTORE"), g->name,
                            expiry_of(c, g), command__text(g->dump), BYTES_LIT("REPLACE"),
                            BYTES_LIT("ABSTTL"));
    if (g->events->len > 0)
        steps__queue(a, slot_of_key(g->name),
                     &(struct item){.kind = ITEM_NOTIFY,
                                    .db = c->rq->key.db,
                                    .argc = 2,
                                    .argv = (struct bytes[]){g->name, buf_bytes(g->events)}},
                     NULL, NULL);
    command__must_succeed(a, reply);
}

/* Returns the keys of other groups than that of key `host`, each once. */
static uint32_t find_guests(struct command *c, uint32_t host, struct guest *guests)
{
    struct key_locks seen = {.count = 0};
    uint32_t count = 0;
    for (uint32_t k = 0; k < c->keys; k++) {
        uint64_t hash = hash_bytes(key_of(c, k));
        if (group_of(c, k) == group_of(c, host) || key_locks_has(&seen, hash)) continue;
        key_locks_add(&seen, hash, LOCK_CLAIM);
        guests[count++] = (struct guest){.name = key_of(c, k)};
    }
    key_locks_free(&seen);
    return count;
}

/* The host is the group of the destination, so that the result does not have to travel back. */
static void run_with_guests(struct command *c)
{
    struct attempt *a = c->attempt;
    uint32_t host = c->rq->spec->keys.last == 2 && c->keys == 2 ? 1 : 0;
    uint16_t slot = slot_of_key(key_of(c, host));
    struct guest *guests = arena_alloc(&a->arena, c->keys * sizeof *guests);
    uint32_t count = find_guests(c, host, guests);
    for (struct guest *g = guests; g < guests + count; g++)
        queue_fetch(c, slot_of_key(g->name), ITEM_FETCH, g);
    if (!steps__flush(a)) return;
    for (const struct guest *g = guests; g < guests + count; g++) {
        const struct bytes argv[] = {g->name, command__text(g->dump), expiry_of(c, g)};
        const struct item item = {.kind = ITEM_GUEST,
                                  .db = c->rq->key.db,
                                  .argc = command__is_null(g->dump) ? 1 : 3,
                                  .argv = argv};
        steps__queue(a, slot, &item, NULL, NULL);
    }
    command__queue(a, c->rq, c->reply.proto, c->reply.out, c->at[host], c->rq->argv, c->rq->argc);
    for (struct guest *g = guests; g < guests + count; g++) {
        queue_fetch(c, slot, ITEM_RETURN, g);
        steps__queue(
            a, slot,
            &(struct item){.kind = ITEM_EVENTS, .db = c->rq->key.db, .argc = 1, .argv = &g->name},
            g->events = command__scratch(a), NULL);
    }
    steps__queue(a, slot, &(struct item){.kind = ITEM_DISMISS}, NULL, NULL);
    if (!steps__flush(a)) return;
    for (const struct guest *g = guests; g < guests + count; g++)
        send_back(c, g);
}

/* A DUMP payload lacks the mark of BLESS, which goes with a renamed key. */
static void run_rename(struct command *c)
{
    struct attempt *a = c->attempt;
    struct buf *marks = command__scratch(a);
    size_t start = c->reply.out->len;
    struct bytes argv[] = {BYTES_LIT("BLESS"), BYTES_LIT("GET"), key_of(c, 0),
                           BYTES_LIT("NO-EVICT")};
    if (a->map->level >= LEVEL_0_4) command__queue(a, c->rq, 0, marks, 2, argv, 3);
    run_with_guests(c);
    if (a->failure != FAILED_NOT || !reply_is(marks, "*1")) return;
    struct bytes said = bytes_view(c->reply.out->data + start, c->reply.out->len - start);
    if (!bytes_begins(said, "+") && !bytes_begins(said, ":1")) return;
    argv[1] = BYTES_LIT("SET");
    argv[2] = key_of(c, 1);
    command__must_succeed(
        a, command__queue(a, c->rq, 0, command__scratch(a), 2, argv, COUNT_OF(argv)));
}

/* Adds the members and scores in the reply of a ZMOVE to its destination, and replies them. */
static void add_moved(struct command *c, const struct resp_value *moved)
{
    struct attempt *a = c->attempt;
    struct bytes *argv = arena_alloc(&a->arena, (2 + 2 * (size_t)moved->count) * sizeof *argv);
    uint32_t argc = 2;
    argv[0] = BYTES_LIT("ZADD");
    argv[1] = key_of(c, 1);
    reply_array(&c->reply, moved->count);
    for (const struct resp_value *pair = moved->items; pair < moved->items + moved->count; pair++) {
        double score;
        if (pair->count != 2 || !num_parse_double(pair->items[1].text, &score)) {
            steps__fail(a, FAILED_FINAL, &MALFORMED_ERROR[1]);
            return;
        }
        argv[argc++] = pair->items[1].text;
        argv[argc++] = pair->items[0].text;
        zset_reply_pair(&c->reply, pair->items[0].text, score);
    }
    command__must_succeed(a, command__queue(a, c->rq, 0, command__scratch(a), 1, argv, argc));
}

static bool is_nx_or_xx(struct bytes word)
{
    return bytes_is(word, "nx") || bytes_is(word, "xx");
}

/* The source's group moves the members to an empty guest, so that neither sorted set travels whole.
 * NX, XX and a destination of another type need the real destination. */
static void run_zset_move(struct command *c)
{
    struct attempt *a = c->attempt;
    const struct request *rq = c->rq;
    struct bytes target = key_of(c, 1);
    uint16_t slot = slot_of_key(key_of(c, 0));
    const struct buf *length = COMMAND_QUEUE(a, rq, 0, BYTES_LIT("ZCARD"), target);
    if (!steps__flush(a)) return;
    if (reply_is(length, "-") || is_nx_or_xx(rq->argv[3]) || is_nx_or_xx(rq->argv[rq->argc - 1])) {
        run_with_guests(c);
        return;
    }
    steps__queue(a, slot,
                 &(struct item){.kind = ITEM_GUEST, .db = rq->key.db, .argc = 1, .argv = &target},
                 NULL, NULL);
    const struct buf *moved =
        command__queue(a, rq, 2, command__scratch(a), c->at[0], rq->argv, rq->argc);
    steps__queue(a, slot, &(struct item){.kind = ITEM_DISMISS}, NULL, NULL);
    if (!steps__flush(a) || passes_error(c, moved)) return;
    struct resp_value members = command__parse(&a->arena, moved);
    if (members.count == 0)
        reply_null_array(&c->reply);
    else
        add_moved(c, &members);
}

/* ---- Choosing the way */

static void run_apart(struct command *c)
{
    const struct cmd_spec *spec = commands_by_id(c->rq->spec->id); /* A workspace has copies. */
    bool moves = spec == lmove || spec == blmove || spec == rpoplpush || spec == brpoplpush;
    /* These three kinds run as helpers only, which no node counts. */
    if (moves || spec == smove || spec->spread == SPREAD_ALL_NEW)
        shard_count_call(&c->attempt->worker->shard.cmd_stats[spec->id], 0, 0);
    if (split__merge_of(spec) != NULL || spec->spread == SPREAD_ALL_NEW)
        run_split(c, spec);
    else if (command__is_pop(spec))
        run_pop(c);
    else if (spec->spread == SPREAD_WAIT_READ)
        run_read(c);
    else if (moves)
        run_list_move(c, spec == lmove || spec == blmove);
    else if (spec == smove)
        run_set_move(c);
    else if (spec == renames[0] || spec == renames[1])
        run_rename(c);
    else if (spec == zset_moves[0] || spec == zset_moves[1] || spec == zset_moves[2])
        run_zset_move(c);
    else
        run_with_guests(c);
}

static bool names_database(const struct request *rq)
{
    return (rq->spec->traits & TRAIT_DB_ARGUMENT) ||
           ((rq->spec->traits & TRAIT_DB_OPTION) && rq->argc > 4);
}

bool command__fits_draft(const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    if (sort_has_patterns(spec, rq->argv, rq->argc) || names_database(rq)) return false;
    return spec->txn == IN_TXN_KEYS || spec->spread == SPREAD_WAIT ||
           spec->spread == SPREAD_WAIT_MOVE;
}

static void run_whole(struct command *c)
{
    struct attempt *a = c->attempt;
    uint8_t how = c->reply.proto;
    if ((a->item_flags & ITEM_IN_SCRIPT) && !a->is_exec && !a->is_in_txn && !steps__have_written(a))
        how |= ITEM_MAY_BE_REFUSED;
    command__queue(a, c->rq, how, c->reply.out, c->at[0], c->rq->argv, c->rq->argc);
}

/* The indexes that go with a flush are dropped after the commit, and only for a flush by itself. A
 * script in a batch is refused, and then runs alone. */
static bool may_cover(const struct attempt *a, const struct request *rq)
{
    return a->has_socket && a->conn != NULL && across_covers(a->conn, rq) &&
           (a->conn->last_spec == rq->spec || !route__drops_indexes(BYTES_LIT(""), rq, rq->key.db));
}

void command__run(struct attempt *a, const struct request *rq, uint8_t proto, struct buf *out)
{
    struct arena_mark mark = arena_mark(&a->arena);
    const struct scratch *scratch = a->scratch;
    const struct gathering *gatherings = a->gatherings;
    uint32_t *at;
    struct command c = {a, rq, NULL, route__keys(&a->arena, rq, &at), {.out = out, .proto = proto}};
    bool is_apart = false, has_keys = rq->spec->keys.first > 0 || rq->spec->key_specs_count > 0;
    char error[256];
    c.at = at;
    /* steps__member() refuses a slot without an owner. */
    for (uint32_t k = 1; k < c.keys && !is_apart; k++)
        is_apart = group_of(&c, k) != group_of(&c, k - 1);
    a->names_several |= is_apart;
    /* Strings alone make no family, and comparing their names would be a sixth of an MGET. */
    if (!is_by_itself(a) || !(rq->spec->acl & ACL_STRING))
        families_add_command(&a->use, rq, at, c.keys);
    if (a->failure != FAILED_NOT) {
        /* Nothing more runs in this attempt. */
    } else if (rq->spec->spread == SPREAD_SCRIPT) {
        scripts__run(a, rq, proto, out);
    } else if (route__covers_all_keys(rq->spec) && may_cover(a, rq)) {
        all__run(a, rq, &c.reply);
    } else if (route__covers_all_keys(rq->spec)) {
        steps__fail(a, FAILED_FINAL,
                    "ERR This command involves all primaries, and cannot be part of a transaction "
                    "or script across nodes. Nothing was changed. Send it by itself");
    } else if (route__loads_script(rq->spec) || rq->spec->proxy == VIA_SCRIPTS_EXIST) {
        shard_run(&a->worker->shard, rq, &c.reply);
    } else if (sort_has_patterns(rq->spec, rq->argv, rq->argc)) {
        sort__run(a, rq, &c.reply);
    } else if (!has_keys || !(command__fits_draft(rq) || names_database(rq))) {
        (void)snprintf(error, sizeof error,
                       "ERR This use of '%s' cannot be part of a transaction or script across "
                       "nodes, so nothing "
                       "was changed. Send it by itself, or give all keys one hash tag",
                       commands_full_name(rq->spec));
        steps__fail(a, FAILED_FINAL, error);
    } else if (c.keys == 0) {
        shard_run(&a->worker->shard, rq, &c.reply); /* Its arguments are bad. */
    } else if (is_apart) {
        run_apart(&c);
    } else {
        run_whole(&c);
    }
    if (a->gatherings != NULL && a->gatherings != gatherings) return;
    command__free_scratch(a, scratch);
    arena_rewind(&a->arena, mark);
}
