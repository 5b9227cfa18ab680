/* Moves messages between a queue and its dead-letter stream. Both keys are in one slot, where only
 * one key can be open at a time. So a move changes the keys one after the other within one record
 * group, and does the step that can fail first. */
#include "engines/queue/dead_letters.h"

#include "engines/workspace/workspace.h"
#include "shard/base/dead_name.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/allowance.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/scope.h"
#include "shard/cmd/stream_args.h"
#include "shard/db/cold.h"
#include "shard/exec/images.h"
#include "shard/exec/log_stream.h"
#include "shard/exec/long_names.h"

/* Extra WAL space for a move: the headers of two records, ids and small effects. */
#define MOVE_LOG_SLACK 512u
#define BATCH_EXCESS_BYTES (1u << 20)
#define MOVE_COPIES 4u /* The new value, its effect, the WAL and the backlog for replicas. */

/* The records of all moves of one command stay in memory until it ends, so they are measured together. Each
 * move is a write of its own, so a workspace's moves stop where its other writes do. */
static bool try_reserve_move(struct exec *x, size_t bytes)
{
    if (account_payer() != 0 && !x->shard->runs_to_end && headroom_is_spent()) return false;
    return allowance_takes_effects(account_payer()) && headroom_has_copies(MOVE_COPIES, bytes) &&
           exec_try_reserve(x, bytes);
}

/* Returns how many of `wanted` messages may move at once. The log repeats the key for each. */
static uint64_t batch_of(struct bytes key, uint64_t wanted)
{
    uint64_t excess = name_excess(key.len);
    return wanted * excess <= BATCH_EXCESS_BYTES ? wanted : 1 + BATCH_EXCESS_BYTES / excess;
}

bool queue_dead_key(struct exec *x, struct bytes key, struct db_key *out)
{
    *out = exec_key(x, dead_name_of(key, x->scratch));
    return out->slot == slot_of_key(key);
}

const char *queue_dead_refusal(struct exec *x, struct bytes key)
{
    struct db_key dead;
    if (!queue_dead_key(x, key, &dead))
        return "ERR the dead letters of this queue would lie in another slot: choose a name that "
               "is not empty and has "
               "either a {hash tag} or no '}'";
    enum value_type type = exec_peek_type(x, &dead);
    if (type == VALUE_NONE || type == VALUE_STREAM) return NULL;
    return "WRONGTYPE the key for this queue's dead letters (it ends in " DEAD_NAME_SUFFIX
           ") is not a stream: rename or delete it";
}

static const struct stream *find_stream(struct exec *x, struct bytes key, struct db_key *dead)
{
    const struct record *r = queue_dead_key(x, key, dead) ? exec_peek(x, dead) : NULL;
    return r != NULL && record_type(r) == VALUE_STREAM ? stream_of(r) : NULL;
}

/* Returns NULL, or why the queue may have dead letters although their key is not here. */
static const char *doubt_of(struct exec *x, struct bytes key)
{
    struct db_key dead;
    const char *doubt = queue_hooks != NULL ? queue_hooks->dead_doubt(key) : NULL;
    return doubt != NULL && queue_dead_key(x, key, &dead) && exec_peek_type(x, &dead) == VALUE_NONE
               ? doubt
               : NULL;
}

bool queue_dead_are_here(struct exec *x, struct bytes key)
{
    const char *doubt = doubt_of(x, key);
    if (doubt != NULL) reply_error(x->reply, doubt);
    return doubt == NULL;
}

bool queue_dead_may_change(struct exec *x, struct bytes key)
{
    struct db_key dead;
    struct images image = {.bytes = 0};
    if (queue_dead_key(x, key, &dead)) images_add(x, &dead, &image);
    return images_admit(x, scope_of(key), image);
}

uint64_t queue_dead_count(struct exec *x, struct bytes key)
{
    struct db_key dead;
    const struct stream *s = find_stream(x, key, &dead);
    return s != NULL ? s->count : 0;
}

void queue_delete_dead(struct exec *x, struct bytes key)
{
    struct change c;
    if (find_stream(x, key, &c.key) == NULL) return;
    exec_open_at(x, c.key, &c);
    exec_log(x, &c, OP_DEL, &c.key.name, 1);
    exec_delete(x, &c, NOTIFY_GENERIC, "del");
}

/* ---- Reading the stream from disk. */

/* Returns false if the message must wait for room in its workspace. The stream is then neither read nor
 * touched, so that it stays on disk or returns there. */
static bool may_grow(const struct shard *s, const struct record *stream, const struct message *m)
{
    if (!record_is_cold(stream)) return workspace_may_grow_value(s, stream, m->len);
    struct bytes scope = scope_of(record_key(stream));
    size_t room = workspace_room_to_load(s, stream, m->len);
    return room > 0 ? workspace_keys_may_exceed(s, scope, (int64_t)room)
                    : !workspace_is_overloaded(s, scope);
}

/* Streams that need room take turns, or they would all be read for the same room, and none could grow.
 * A turn is the time at which it lapses, above some bits of the key's hash. Each poll renews it. */
#define TURN_MS 100u
#define TURN_KEYS (UINT64_C(1) << 20)

static bool is_turn_of(uint64_t turn, const struct db_key *dead)
{
    return turn % TURN_KEYS == dead->hash % TURN_KEYS;
}

static bool take_turn(const struct shard *s, struct workspace_totals *t, const struct db_key *dead)
{
    uint64_t turn = t->dead_letters_turn, now_ms = s->reactor.mono_ns / 1000000;
    return (is_turn_of(turn, dead) || turn / TURN_KEYS <= now_ms) &&
           atomic_compare_exchange_strong(&t->dead_letters_turn, &turn,
                                          (now_ms + TURN_MS) * TURN_KEYS + dead->hash % TURN_KEYS);
}

static void end_turn(struct workspace_totals *t, const struct db_key *dead)
{
    uint64_t turn = t->dead_letters_turn;
    if (is_turn_of(turn, dead))
        (void)atomic_compare_exchange_strong(&t->dead_letters_turn, &turn, 0);
}

bool queue_dead_awaits_read(const struct shard *s, const struct db_key *dead,
                            const struct message *m)
{
    const struct record *r = db_peek(s->ks, dead);
    if (r == NULL || !may_grow(s, r, m)) return false;
    const struct workspace *ws = workspace_find(s, scope_of(dead->name));
    if (ws != NULL && ws->totals->quota > 0) {
        if (!record_is_cold(r))
            end_turn(ws->totals, dead);
        else if (workspace_room_to_load(s, r, m->len) > 0 && !take_turn(s, ws->totals, dead))
            return true;
    }
    return !db_prefetch_value(s->ks, dead);
}

/* ---- Moving messages to the stream. */

/* Appends a message to the dead-letter stream. The entry gets the message's id, unless the stream's
 * last id is already past it. The caller frees `room`, because a command's scratch memory would keep
 * the words of all messages. */
static bool append(struct exec *x, struct db_key dead, const struct message *m, struct buf *room)
{
    struct bytes words = message_body(m);
    uint32_t count = queue_words_count(words);
    if (!buf_try_room(room, (2 + (size_t)count) * sizeof(struct bytes))) return false;
    struct bytes *args = (void *)room->data;
    for (uint32_t i = 0; i < count; i++)
        queue_words_next(&words, &args[2 + i]);
    /* A message only moves, but a new stream takes more memory. */
    if (exec_peek_type(x, &dead) == VALUE_NONE &&
        !workspace_keys_may_exceed(x->shard, scope_of(dead.name), (int64_t)dead.name.len))
        return false;
    const struct record *stored = db_peek(x->shard->ks, &dead);
    if (stored != NULL && !may_grow(x->shard, stored, m)) return false;
    struct change c;
    exec_open_at(x, dead, &c);
    if (c.e.record == NULL) c.e.record = stream_try_new(dead.name, -1);
    if (c.e.record == NULL || record_type(c.e.record) != VALUE_STREAM) return false;
    if (!workspace_may_grow_value(x->shard, c.e.record, m->len)) {
        exec_put_back(x, &c);
        return false;
    }
    struct stream *s = stream_of(c.e.record);
    if (!exec_afford_stream(x, dead.name, s, (struct stream_growth){.records = 1})) return false;
    struct stream_id id = queue_id_split(m->head.id);
    if (stream_id_compare(id, s->last) <= 0) id = stream_id_next(s->last);
    if (stream_id_is_zero(id) || !stream_try_add(s, id, args + 2, count / 2)) {
        exec_put_back(x, &c);
        return false;
    }
    if (!exec_commit(x, &c, NOTIFY_STREAM, "xadd")) return false;
    args[0] = dead.name;
    args[1] = log_id(x, id);
    exec_log(x, &c, OP_XADD, args, 2 + count);
    return true;
}

static bool move_first(struct exec *x, struct bytes key, const struct queue *q)
{
    const struct message *m = queue_first(&q->by_due[MESSAGE_LAST_LEASE]);
    struct db_key dead;
    if (m == NULL || m->head.due_ms > x->now_ms || !queue_dead_key(x, key, &dead) ||
        images_delay_change(x->shard, &dead, false) ||
        !try_reserve_move(x, m->len + 3 * key.len + MOVE_LOG_SLACK))
        return false;
    uint64_t id = m->head.id;
    struct queue_edit e;
    struct buf room = {.tag = MEM_EXEC};
    exec_log_group_begin(x);
    bool moved = append(x, dead, m, &room) && queue_open_existing(&e, x, key);
    buf_free(&room);
    if (moved) {
        queue_change(&e, QUEUE_REMOVE, &id);
        queue_close(&e, "mq-dead");
    }
    exec_log_group_end(x);
    return moved;
}

bool queue_move_dead(struct exec *x, struct bytes key, const struct queue *q, uint32_t max)
{
    struct reply *reply = x->reply, muted = {.muted = true};
    uint32_t moved = 0;
    /* A second stream here would be in the way of the first. The queue's timer tries again. */
    if (doubt_of(x, key) != NULL) return false;
    x->reply = &muted;
    allowance_begin_effects();
    while (moved < batch_of(key, max) && move_first(x, key, q))
        moved++;
    allowance_end_effects();
    x->reply = reply;
    return moved > 0;
}

/* ---- Moving entries back to the queue. */

/* Moves one stream entry back to the queue. Returns NULL, or the reason why the entry stays in the
 * stream. */
static const char *replay_entry(struct exec *x, struct bytes key, struct db_key dead,
                                struct stream_iter *it, struct buf *room)
{
    uint32_t count = 2 * it->pairs;
    if (!buf_try_room(room, count * (sizeof(struct bytes) + NUM_I64_TEXT_MAX))) return ERR_BUDGET;
    struct bytes *pairs = (void *)room->data;
    char (*numbers)[NUM_I64_TEXT_MAX] = (void *)(pairs + count);
    size_t bytes = 2 * key.len + MOVE_LOG_SLACK;
    for (uint32_t i = 0; i < count; i += 2) {
        stream_iter_pair(it, numbers[i], numbers[i + 1], &pairs[i], &pairs[i + 1]);
        bytes += pairs[i].len + pairs[i + 1].len + 10;
    }
    if (!try_reserve_move(x, bytes))
        return "OOM out of memory: the allocator refused to buffer this write for the WAL. "
               "Write less at once, or retry later";
    struct queue_edit e;
    bool opened = queue_open_existing(&e, x, key);
    assert(opened); /* The caller has checked the key. */
    exec_log_group_begin(x);
    const char *error = queue_push(&e, pairs, count, 0);
    queue_close(&e, "mq-push");
    if (error == NULL) {
        struct change c;
        exec_open_at(x, dead, &c);
        stream_remove(stream_of(c.e.record), it->id);
        exec_commit(x, &c, NOTIFY_STREAM, "xdel");
        const struct bytes args[] = {dead.name, log_id(x, it->id)};
        exec_log(x, &c, OP_XDEL, args, COUNT_OF(args));
    }
    exec_log_group_end(x);
    return error;
}

static void replay(struct exec *x, struct bytes key, int64_t count)
{
    struct engine_value *queue;
    if (!engine_key_read(x, key, &queue_type, &queue) || !queue_dead_may_change(x, key)) return;
    struct db_key dead;
    const struct stream *s = find_stream(x, key, &dead);
    const char *error = queue == NULL ? ERR_NOQUEUE : NULL;
    int64_t moved = 0;
    struct buf room = {.tag = MEM_EXEC};
    allowance_begin_effects();
    while (s != NULL && error == NULL && moved < count) {
        struct stream_iter it;
        stream_iter_start(s, STREAM_ID_MIN, STREAM_ID_MAX, false, &it);
        if (!stream_iter_next(&it)) break;
        error = replay_entry(x, key, dead, &it, &room);
        moved += error == NULL;
    }
    allowance_end_effects();
    buf_free(&room);
    if (moved == 0 && error != NULL)
        reply_error(x->reply, error);
    else
        reply_i64(x->reply, moved);
}

void queue_run_dlq(struct exec *x)
{
    int64_t count = QUEUE_BATCH_MAX;
    if (!queue_options(x, 4, &(struct queue_option){"COUNT", &count, 1, INT64_MAX}, 1)) return;
    if (!queue_dead_are_here(x, x->argv[3])) return;
    if (count > QUEUE_BATCH_MAX) count = QUEUE_BATCH_MAX;
    if (bytes_is(x->argv[2], "REPLAY")) {
        replay(x, x->argv[3], (int64_t)batch_of(x->argv[3], (uint64_t)count));
        return;
    }
    struct db_key dead;
    const struct stream *s = find_stream(x, x->argv[3], &dead);
    if (!bytes_is(x->argv[2], "READ"))
        reply_errorf(x->reply, ERR_SYNTAX ": use MQ DLQ %s", x->spec->syntax);
    else if (s == NULL)
        reply_array(x->reply, 0);
    else
        stream_reply_range(x, s, STREAM_ID_MIN, STREAM_ID_MAX, false, (uint64_t)count);
}
