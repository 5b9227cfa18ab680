/* node/data/replication/psync/feed.c: collects translated effects in a buffer per worker, and orders
 * them in the backlog (see feed.h). */
#include "node/data/replication/psync/feed.h"

#include "engines/engines.h"
#include "node/data/replication/hooks.h"
#include "node/data/replication/psync/backlog.h"
#include "node/data/replication/psync/translate.h"
#include "node/operator/config/config.h"
#include "shard/base/log.h"
#include "shard/db/reserved.h"
#include "shard/exec/tap.h"
#include "shard/rdb/form.h"
#include "shard/types/value.h"

#define MULTI BYTES_LIT("*1\r\n$5\r\nMULTI\r\n")
#define EXEC BYTES_LIT("*1\r\n$4\r\nEXEC\r\n")
#define PING BYTES_LIT("*1\r\n$4\r\nPING\r\n")
#define SELECT_0 BYTES_LIT("*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n")
#define GETACK BYTES_LIT("*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$1\r\n*\r\n")
#define KEEP_BYTES (1u << 20)

static struct shard_tap taps[SHARDS_MAX];

/* The commands that this thread has collected. Each flushed piece begins and ends in database 0,
 * so that pieces from different threads can be joined in any order. */
static _Thread_local struct collector {
    struct buf out;
    uint8_t db;
    uint32_t depth, muted;
    /* True between the two calls of on_value(), for a stream and for an engine value. */
    bool in_stream, in_engine;
    size_t group_at; /* Offset in `out` of the open MULTI. */
} mine = {.out = {.tag = MEM_JOURNAL}};

static struct { /* Guarded by the backlog lock. */
    /* The offset after the last write, and the offset that the last GETACK covers. */
    uint64_t written, asked;
} order;

/* ---- Adding the collected commands to the backlog. */

static void add_writes(struct bytes b)
{
    assert(backlog_is_locked());
    if (backlog.relays || b.len == 0) return;
    backlog_add(b);
    order.written = backlog.ring.end;
}

static void select_db(uint8_t db)
{
    if (likely(mine.db == db)) return;
    translate_select(&mine.out, db);
    mine.db = db;
}

static void feed__flush(void)
{
    assert(mine.depth == 0 || mine.group_at <= mine.out.len);
    if (mine.depth == 0) select_db(0);
    struct bytes whole = bytes_view(mine.out.data, mine.depth == 0 ? mine.out.len : mine.group_at);
    if (whole.len == 0) return;
    backlog_lock();
    add_writes(whole);
    backlog_unlock();
    buf_consume(&mine.out, whole.len);
    buf_shrink(&mine.out, KEEP_BYTES);
    mine.group_at = 0;
}

/* ---- Collecting the effects of the shards. */

static bool is_muted(void)
{
    return mine.muted > 0 || (unlikely(config.cluster_enabled) && role_is_replica());
}

static struct buf *collect(uint8_t db)
{
    assert_slow(dispatch_feed != NULL);
    if (mine.out.len == 0) replication_wake(UINT64_C(1) << worker_self()->index, WAKE_FEED);
    select_db(db);
    return &mine.out;
}

/* Forces all replicas into a full sync after an effect could not be translated, rather than let
 * them diverge. */
COLD static void give_up_replicas(void)
{
    backlog_lock();
    if (!backlog.relays) backlog_restart(NULL, backlog.ring.end);
    backlog_unlock();
}

/* Makes room for an effect of about `bytes`. If the process cannot hold the collected commands and their
 * copy in the backlog, they are dropped with the replicas, and this returns false. */
static bool make_room(size_t bytes)
{
    if (likely(translate_try_room(&mine.out, bytes))) return true;
    log_warning("replication",
                "there is no memory to send %zu{bytes} bytes of writes at once, so all replicas "
                "need a full sync",
                mine.out.len + bytes);
    give_up_replicas();
    buf_free(&mine.out);
    mine.db = 0;
    mine.group_at = 0;
    if (mine.depth > 0) buf_add_bytes(&mine.out, MULTI);
    return false;
}

/* Returns true if the RESTORE of a whole stream already covers this effect. It covers everything
 * except the state of idempotent producers. */
static bool is_restored(const struct journal_head *head, const struct bytes *args)
{
    return mine.in_stream && head->engine == 0 &&
           (head->opcode != OP_XCFGSET || bytes_is(args[1], "NODE"));
}

static void on_record(struct shard_tap *t, const struct journal_head *head, bool joined,
                      const struct bytes *args, uint32_t argc)
{
    assert_slow(dispatch_feed != NULL && worker_is_held(node.workers[t - taps]));
    (void)joined;
    if (is_muted() || is_restored(head, args)) return;
    if (unlikely(head->engine == ENGINE_ID(rules)) ||
        (argc > 0 && key_is_reserved(head->db, args[0])))
        return;
    if (!make_room(translate_words_bytes(args, argc))) return;
    struct effect e = {&node.workers[t - taps]->shard, head, args, argc, mine.in_engine};
    if (!translate_effect(collect(head->db), &e)) give_up_replicas();
}

/* Wraps a record group in MULTI … EXEC. When one thread works on several shards, their groups
 * nest and form one transaction. */
static void on_group(bool begins)
{
    assert(begins || mine.depth > 0);
    if (begins && mine.depth++ == 0) {
        mine.group_at = collect(0)->len;
        buf_add_bytes(&mine.out, MULTI);
    } else if (!begins && --mine.depth == 0) {
        if (mine.out.len == mine.group_at + MULTI.len)
            mine.out.len = mine.group_at;
        else
            buf_add_bytes(&mine.out, EXEC);
    }
}

/* Sends a whole stream or engine value as one RESTORE, which costs a tenth of one XADD per
 * entry. A TXN commit and a slot import log their streams without this callback. */
static void on_value(const struct db_key *key, const struct record *r, bool begins)
{
    bool is_stream = record_type(r) == VALUE_STREAM;
    if (!is_stream && rdb_form_of(r) == NULL) return;
    assert_slow((mine.in_stream || mine.in_engine) != begins);
    if (begins && !is_muted() && make_room(value_bytes(r)) &&
        !translate_value(collect(key->db), key->name, r))
        give_up_replicas();
    mine.in_stream = begins && is_stream;
    mine.in_engine = begins && !is_stream;
}

static void on_fields_expire(const struct db_key *key, enum value_type type,
                             const struct bytes *fields, uint32_t count)
{
    size_t bytes = key->name.len;
    if (is_muted() || count == 0) return;
    for (uint32_t i = 0; i < count; i++)
        bytes += fields[i].len;
    if (make_room(bytes)) translate_expired(collect(key->db), key->name, type, fields, count);
}

static void on_trimmed(const struct db_key *key, const struct record *r, struct bytes ids,
                       bool delref)
{
    if (!is_muted()) translate_trimmed(collect(key->db), r, ids, delref);
}

void feed_mute(bool on)
{
    assert(on || mine.muted > 0);
    mine.muted += on ? 1 : UINT32_MAX;
}

void feed_close(void)
{
    assert(mine.depth == 0 && mine.muted == 0);
    buf_free(&mine.out);
}

/* ---- Node-wide operations on the stream. */

static void feed_publish(bool sharded, struct bytes channel, struct bytes message)
{
    if (!role_is_replica()) translate_publish(collect(mine.db), sharded, channel, message);
}

void feed_field_times(uint8_t db, const struct record *hash)
{
    assert(dispatch_feed != NULL);
    translate_field_times(collect(db), hash);
}

void feed_ping(void)
{
    assert(worker_is_self(node.workers[0]));
    backlog_lock();
    if (dispatch_feed != NULL && !role_is_replica() && backlog.replicas != NULL) backlog_add(PING);
    backlog_unlock();
}

void feed_take_over(void)
{
    assert(workers_are_paused() && !role_is_replica());
    dispatch_flush_feed();
    backlog_lock();
    backlog_rename(NULL);
    backlog.relays = false;
    if (backlog.db != 0) backlog_add(SELECT_0);
    backlog.db = 0;
    order.written = backlog.ring.end;
    order.asked = 0;
    backlog_unlock();
}

void feed_mark(struct role_mark *mark)
{
    mark->ticket = 0;
    if (dispatch_feed == NULL) return;
    feed__flush();
    backlog_lock();
    mark->ticket = order.written;
    if (order.asked < order.written && backlog.replicas != NULL && !role_is_replica()) {
        order.asked = order.written;
        backlog_add(GETACK);
    }
    backlog_unlock();
}

void feed_switch(bool on)
{
    static const struct effect_feed feed = {.flush = feed__flush, .publish = feed_publish};
    if ((dispatch_feed != NULL) == on) return;
    assert(workers_are_paused() && mine.depth == 0);
    dispatch_flush_feed();
    dispatch_feed = on ? &feed : NULL;
    for (uint32_t i = 0; i < node.shards; i++) {
        struct shard *s = &node.workers[i]->shard;
        if (!on) {
            shard_tap_remove(s, &taps[i]);
            continue;
        }
        taps[i] = (struct shard_tap){.record = on_record,
                                     .group = on_group,
                                     .value = on_value,
                                     .fields_expire = on_fields_expire,
                                     .trimmed = on_trimmed};
        shard_tap_add(s, &taps[i]);
    }
}
