/* Runs a data command on held shards, according to its spread. A command about all keys, such as
 * KEYS, runs on each shard in turn, and its results are merged here. */
#include "node/requests/dispatch/dispatch_priv.h"
#include "shard/base/memory/budget.h"
#include "shard/db/cursor.h"

#define HEAD_BYTES 128u /* Room for a cursor and the lengths of arrays. */

size_t dispatch_wire_head(struct bytes wire, int64_t *count_out)
{
    const uint8_t *end = memchr(wire.data, '\n', wire.len);
    size_t len = end == NULL ? wire.len : (size_t)(end - wire.data) + 1;
    if (len < 3 || !num_parse_i64(bytes_view(wire.data + 1, len - 3), count_out)) *count_out = 0;
    return len;
}

/* The shards' replies were judged one by one, but not the copy that joins them. */
static bool takes_copy(struct reply *reply, size_t bytes)
{
    if (bytes <= WORK_STEP_BYTES || reply->muted || reply->out == NULL ||
        buf_try_room(reply->out, bytes + HEAD_BYTES))
        return true;
    reply_error(reply, ERR_BUDGET);
    return false;
}

/* ---- Commands about all keys */

/* Adds the shards' integers, or concatenates their arrays. */
static void merge_counted(const struct buf *answer, uint32_t count, struct reply *reply)
{
    assert_slow(count > 0 && answer[0].len > 2);
    int64_t total = 0, one;
    size_t bytes = 0;
    for (uint32_t i = 0; i < count; i++) {
        (void)dispatch_wire_head(buf_bytes(&answer[i]), &one);
        total += one;
        bytes += answer[i].len;
    }
    if (!takes_copy(reply, bytes)) return;
    if (answer[0].data[0] == ':')
        reply_i64(reply, total);
    else
        reply_array(reply, total);
    for (uint32_t i = 0; i < count; i++) {
        size_t head = dispatch_wire_head(buf_bytes(&answer[i]), &one);
        reply_raw(reply, bytes_view(answer[i].data + head, answer[i].len - head));
    }
}

/* For RANDOMKEY: picks one of the shards' results, each a key or null. A key's chance is
 * proportional to the size of its shard. */
static uint32_t pick_random(const struct cross *s, const struct buf *answer, uint8_t db)
{
    assert_slow(workers_are_paused());
    uint64_t total = 0;
    uint32_t chosen = 0;
    for (uint32_t i = 0; i < s->count; i++) {
        if (answer[i].data[0] != '$' || answer[i].data[1] == '-') continue;
        uint64_t keys = db_count(s->shard[i]->ks, db);
        total += keys += keys == 0;
        if (rng_below(&s->home->rng, total) < keys) chosen = i;
    }
    return chosen;
}

/* A write is admitted for all shards at once, so that none of them refuses it alone. */
static void run_everywhere(struct cross *s, const struct request *rq, struct reply *reply)
{
    assert_slow(workers_are_paused() && s->count == node.shards);
    struct buf answer[SHARDS_MAX] = {{.len = 0}};
    const struct buf *error = NULL;
    bool was_admitted = s->home->runs_to_end;
    if (rq->spec->flags & CMD_WRITE) {
        if (!cross_admit(s, rq->spec->flags, shard_log_bytes(rq), reply)) {
            stat_bump(&s->home->cmd_stats[rq->spec->id].rejected, 1);
            return;
        }
        s->home->runs_to_end = true;
    }
    for (uint32_t i = 0; i < s->count; i++) {
        struct reply one = {.out = &answer[i], .proto = reply->proto};
        buf_init(&answer[i], MEM_REPLY);
        cross_run_on(s, i, rq, &one, i > 0);
        if (one.errored && error == NULL) error = &answer[i];
    }
    s->home->runs_to_end = was_admitted;
    reply->errored = error != NULL;
    if (error != NULL || rq->spec->spread == SPREAD_EVERY_OK)
        reply_raw(reply, buf_bytes(error != NULL ? error : &answer[0]));
    else if (rq->spec->spread == SPREAD_ANY)
        reply_raw(reply, buf_bytes(&answer[pick_random(s, answer, rq->key.db)]));
    else
        merge_counted(answer, s->count, reply);
    for (uint32_t i = 0; i < s->count; i++)
        buf_free(&answer[i]);
}

/* ---- SCAN. Each shard walks its own slots and ends with a cursor at the next shard's first slot.
 * If COUNT is not used up and that shard is held, the scan continues there. */

static uint32_t shard_of_cursor(uint64_t cursor)
{
    return slot_shard(db_scan_slot(cursor_place(cursor)), node.shards);
}

/* Returns the shard of the SCAN cursor. A bad cursor is left for the command itself to refuse. */
static uint32_t first_shard(const struct request *rq)
{
    uint64_t cursor;
    return num_parse_u64(rq->argv[spec_cursor_at(rq->spec)], &cursor) ? shard_of_cursor(cursor) : 0;
}

/* Returns the last COUNT given. The command itself refuses one that is not a number. */
static int64_t count_of(const struct request *rq)
{
    int64_t count = spec_scan_count(rq->spec), v;
    for (uint32_t i = 2; i + 1 < rq->argc; i += 2)
        if (bytes_is(rq->argv[i], "COUNT") && num_parse_i64(rq->argv[i + 1], &v)) count = v;
    return count;
}

/* Clients expect COUNT keys in each reply but the last. So a scan needs the shard of its cursor,
 * and enough of the following shards to hold COUNT keys. The sizes are read without
 * synchronization. */
uint64_t spread__scan_shards(const struct request *rq, bool may_end_early)
{
    uint32_t at = first_shard(rq);
    uint64_t shards = shard_bit(at);
    for (int64_t left = count_of(rq); ++at < node.shards && (left >= 0 || !may_end_early);) {
        shards |= shard_bit(at);
        left -= left < 0 ? 0 : (int64_t)db_count(node.workers[at]->shard.ks, rq->key.db);
    }
    return shards;
}

/* Parses a shard's reply: "*2", the cursor as a bulk string, "*n", and n keys. Returns n. */
static int64_t take_keys(struct bytes wire, uint64_t *cursor_out, struct buf *keys)
{
    assert_slow(wire.len > 4 && wire.data[0] == '*');
    int64_t count, digits;
    size_t at = dispatch_wire_head(wire, &count);
    at += dispatch_wire_head(bytes_view(wire.data + at, wire.len - at), &digits);
    bool ok = num_parse_u64(bytes_view(wire.data + at, (size_t)digits), cursor_out);
    assert(ok);
    at += (size_t)digits + 2;
    at += dispatch_wire_head(bytes_view(wire.data + at, wire.len - at), &count);
    buf_add(keys, wire.data + at, wire.len - at);
    return count;
}

static void run_scan(struct cross *s, const struct request *rq, struct reply *reply)
{
    assert(rq->argc >= 2 && (s->held >> first_shard(rq) & 1));
    struct arena_mark mark = arena_mark(&s->home->scratch);
    struct bytes *argv = arena_alloc(&s->home->scratch, (rq->argc + 2) * sizeof *argv);
    struct bytes *place = &argv[spec_cursor_at(rq->spec)];
    struct buf answer = {.tag = MEM_REPLY}, keys = {.tag = MEM_REPLY};
    struct reply one = {.out = &answer, .proto = reply->proto};
    struct request next = *rq;
    char cursor_text[NUM_I64_TEXT_MAX], left_text[NUM_I64_TEXT_MAX];
    int64_t found = 0, wanted = count_of(rq);
    uint64_t cursor = 0;
    next.argv = memcpy(argv, rq->argv, rq->argc * sizeof *argv);
    argv[rq->argc] = BYTES_LIT("COUNT");
    for (uint32_t shard = first_shard(rq);; shard = shard_of_cursor(cursor)) {
        answer.len = 0;
        cross_run_on(s, shard, &next, &one, next.argc > rq->argc);
        if (one.errored) break;
        if (!buf_try_room(&keys, answer.len)) {
            answer.len = 0;
            reply_error(&one, ERR_BUDGET);
            break;
        }
        found += take_keys(buf_bytes(&answer), &cursor, &keys);
        *place = bytes_view(cursor_text, num_format_u64(cursor_text, cursor));
        uint32_t then = shard_of_cursor(cursor);
        if (cursor == 0 || then == shard || found >= wanted || !(s->mask >> then & 1)) break;
        argv[rq->argc + 1] = bytes_view(left_text, num_format_i64(left_text, wanted - found));
        next.argc = rq->argc + 2;
    }
    /* After an error the keys found so far are returned. The cursor leads to the failed shard. */
    reply->errored = one.errored && found == 0;
    if (reply->errored) reply_raw(reply, buf_bytes(&answer));
    buf_free(&answer);
    if (!reply->errored && takes_copy(reply, keys.len)) {
        reply_array(reply, 2);
        reply_bulk(reply, *place);
        reply_array(reply, found);
        reply_raw(reply, buf_bytes(&keys));
    }
    buf_free(&keys);
    arena_rewind(&s->home->scratch, mark);
}

void dispatch_run_held(struct cross *s, const struct request *rq, struct reply *reply)
{
    assert_slow(worker_self()->hold.on);
    if (spread_is_everywhere(rq->spec))
        run_everywhere(s, rq, reply);
    else if (rq->spec->spread == SPREAD_FIRST)
        cross_run_on(s, 0, rq, reply, false);
    else if (rq->spec->spread == SPREAD_CURSOR)
        run_scan(s, rq, reply);
    else
        cross_run(s, rq, reply);
}
