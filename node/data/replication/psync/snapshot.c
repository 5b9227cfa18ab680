/* node/data/replication/psync/snapshot.c: produces the RDB of a full sync in the form that the
 * replica can load (see snapshot.h). The shards encode keys, the dump's thread buffers the
 * result, and the replicas' workers read it. */
#include "node/data/replication/psync/snapshot.h"

#include <unistd.h>

#include "node/data/persistence/dump.h"
#include "node/data/replication/hooks.h"
#include "node/data/replication/options.h"
#include "node/data/replication/psync/feed.h"
#include "node/data/replication/psync/staging.h"
#include "shard/base/log.h"
#include "shard/rdb/form.h"
#include "shard/snapshot/dump.h"

/* Backpressure: how far the snapshot may run ahead of the slowest replica. */
#define AHEAD_BYTES (8u << 20)
/* Shorter strings are not compressed, because that takes longer than sending them. */
#define PLAIN_BELOW 256u

enum form {
    FORM_WHOLE,
    FORM_PORTABLE, /* The snapshot holds only what Redis 7 with its modules can load. */
    FORM_NO_KEYS,
    /* The snapshot holds only the keys of some slots. No two replicas share such a snapshot. */
    FORM_SLOTS,
};
/* The running snapshot, guarded by the backlog lock. Shards read the fields that are set when the
 * snapshot begins without the lock. */
static struct {
    struct byte_window ring;
    bool runs, whole;
    /* If true, the snapshot is streamed and `mark` ends it. If false, its length is sent first, so
     * all of it is buffered. */
    bool streams;
    enum form form;
    uint8_t slots[SLOT_COUNT / 8];
    char mark[REPL_ID_LEN + 1];
    struct snap_out rdb; /* The standard RDB encoder, which save_piece() wraps. */
    _Atomic uint64_t left_out;
} snapshot;

static enum form form_of(const struct replica *r)
{
    if (r->no_keys) return FORM_NO_KEYS;
    if (r->only_slots != NULL) return FORM_SLOTS;
    return r->is_moon || r->rdb_only ? FORM_WHOLE : FORM_PORTABLE;
}

static struct replica *first_in(enum replica_state state)
{
    assert(backlog_is_locked());
    struct replica *r = backlog.replicas;
    while (r != NULL && r->state != state)
        r = r->next;
    return r;
}

/* ---- Encoding keys, on the shards. */

static bool wants(uint8_t db, const struct record *r)
{
    if (snapshot.form == FORM_NO_KEYS || staging_owns(db)) return false;
    if (snapshot.form == FORM_SLOTS) {
        uint16_t slot = slot_of_key(record_key(r));
        return snapshot.slots[slot / 8] >> slot % 8 & 1;
    }
    if (snapshot.form == FORM_WHOLE || !record_is_engine(r)) return true;
    if (replication_opts.sends_modules && rdb_form_of(r) != NULL) return true;
    atomic_fetch_add(&snapshot.left_out, 1);
    return false;
}

/* Saves a hash or set without the TTLs of its elements, for which Redis 7.0, Redis 7.4 and Valkey share no RDB
 * type. The TTLs are sent as commands in the stream. The key has not changed since the snapshot
 * began, so those commands precede every later change to it. */
static void save_without_times(struct buf *out, int32_t *db, const struct snap_key *k)
{
    const struct record *r = k->record;
    struct record *plain = record_try_new_blob(record_key(r), record_type(r), ENC_LISTPACK,
                                               BYTES_LIT(""), record_expire_ms(r));
    if (plain == NULL) mem_die(record_key(r).len);
    plain->flags |= r->flags & RECORD_BLESSED;
    rdb_save_key(out, db, k->db, plain, (struct rdb_use){.idle_s = -1, .frequency = -1});
    record_free(plain);
    rdb_save_without_times(out, r);
    feed_field_times(k->db, r);
}

static bool save_piece(struct snap_out *to, struct buf *out, int32_t *db, struct snap_key *k)
{
    bool more = false;
    rdb_plain_below = PLAIN_BELOW;
    if (snapshot.form == FORM_PORTABLE && (k->record->flags & RECORD_TIMED))
        save_without_times(out, db, k);
    else
        more = snapshot.rdb.piece(to, out, db, k);
    rdb_plain_below = 0;
    return more;
}

/* ---- the dump_sink callbacks */

static bool on_begin(struct buf *about, struct snap_dump *formats)
{
    assert(workers_are_paused());
    char db[NUM_I64_TEXT_MAX];
    bool followed = false, for_standby = false, with_words = true;
    dispatch_flush_feed();
    backlog_lock();
    assert(snapshot.runs && snapshot.ring.end == 0 && first_in(REPLICA_COPIES) == NULL);
    const struct replica *first = first_in(REPLICA_WAITS);
    snapshot.form = first != NULL ? form_of(first) : FORM_NO_KEYS;
    snapshot.streams = first != NULL && first->takes_eof;
    rng_hex(snapshot.mark, REPL_ID_LEN);
    if (snapshot.form == FORM_SLOTS)
        memcpy(snapshot.slots, first->only_slots, sizeof snapshot.slots);
    for (struct replica *r = backlog.replicas; r != NULL; r = r->next) {
        if (r->state != REPLICA_WAITS || form_of(r) != snapshot.form ||
            r->takes_eof != snapshot.streams || (snapshot.form == FORM_SLOTS && r != first))
            continue;
        backlog_set_state(r, REPLICA_COPIES);
        r->sent = backlog.ring.end;
        r->heard_ms = replication_now_ms();
        followed |= !r->rdb_only;
        with_words &= r->takes_words;
        for_standby |= r->is_standby;
    }
    rdb_save_about(about, "repl-stream-db", bytes_view(db, num_format_u64(db, backlog.db)));
    backlog_unlock();
    if (for_standby) role_site.mark_snapshot(about);
    if (followed) feed_switch(true);
    snapshot.rdb = formats[0].out;
    for (uint32_t i = 0; i < node.shards; i++) {
        formats[i].out.wants = wants;
        formats[i].out.piece = save_piece;
        /* A second site must equal its source, which deletes those keys later. */
        formats[i].out.keeps_expired = for_standby;
    }
    return with_words;
}

static void notify_readers(const char *failure)
{
    assert(backlog_is_locked());
    for (struct replica *r = backlog.replicas; r != NULL; r = r->next) {
        if (r->state != REPLICA_COPIES) continue;
        if (failure != NULL) backlog_drop(r, failure);
        backlog_wake(r);
    }
}

static bool node_ends(void)
{
    return atomic_load(&node.stopping) || dump_is_last();
}

static bool on_write(struct bytes b)
{
    assert(worker_is_self(NULL));
    bool fits = snapshot.streams || replication_memory_fits(b.len);
    backlog_lock();
    assert(snapshot.runs && !snapshot.whole);
    while (snapshot.streams && snapshot.ring.end - snapshot.ring.begin > AHEAD_BYTES &&
           first_in(REPLICA_COPIES) != NULL && !node_ends()) {
        backlog_unlock();
        (void)usleep(1000);
        backlog_lock();
    }
    byte_window_add(&snapshot.ring, b);
    notify_readers(fits ? NULL
                        : "it lacks `REPLCONF capa eof`, and memory cannot hold the snapshot");
    bool wanted = first_in(REPLICA_COPIES) != NULL && !node_ends();
    backlog_unlock();
    return wanted;
}

static void on_end(bool whole)
{
    uint64_t left_out = atomic_exchange(&snapshot.left_out, 0);
    if (left_out > 0)
        log_warning(
            "replication",
            "%llu{keys} keys of types that only Moon has were not sent: the replica is not Moon",
            (unsigned long long)left_out);
    backlog_lock();
    assert(snapshot.runs && !snapshot.whole);
    snapshot.runs = false;
    snapshot.whole = whole;
    notify_readers(whole ? NULL : "the snapshot was cancelled");
    snapshot_trim();
    backlog_unlock();
}

bool snapshot_begin(struct worker *w)
{
    assert(worker_is_self(w) && w->index == 0);
    static const struct dump_sink sink = {.begin = on_begin, .write = on_write, .end = on_end};
    backlog_lock();
    bool wanted = first_in(REPLICA_WAITS) != NULL && !atomic_load(&node.stopping);
    bool begins = wanted && !node_ends() && !snapshot.runs && first_in(REPLICA_COPIES) == NULL &&
                  dump_send(w, &sink);
    if (begins) {
        snapshot.runs = true;
        snapshot.whole = false;
        byte_window_reset(&snapshot.ring, 0);
    }
    backlog_unlock();
    return !wanted;
}

/* ---- Reading the snapshot, on the replicas' workers. */

void snapshot_trim(void)
{
    assert(backlog_is_locked());
    uint64_t slowest = UINT64_MAX;
    for (const struct replica *r = backlog.replicas; r != NULL; r = r->next)
        if (r->state == REPLICA_COPIES && r->copied < slowest) slowest = r->copied;
    if (slowest == UINT64_MAX)
        byte_window_reset(&snapshot.ring, 0);
    else
        byte_window_drop_before(&snapshot.ring, slowest);
}

bool snapshot_read(struct replica *r, size_t max, struct buf *out)
{
    assert(backlog_is_locked() && r->state == REPLICA_COPIES && r->copied <= snapshot.ring.end);
    if (!r->sent_reply && !r->old_sync)
        buf_addf(out, "+FULLRESYNC %s %llu\r\n", backlog.id, (unsigned long long)r->sent);
    r->sent_reply = true;
    if (!snapshot.streams && !snapshot.whole) return false;
    if (!r->sent_length && snapshot.streams)
        buf_addf(out, "$EOF:%s\r\n", snapshot.mark);
    else if (!r->sent_length)
        buf_addf(out, "$%llu\r\n", (unsigned long long)snapshot.ring.end);
    r->sent_length = true;
    byte_window_read(&snapshot.ring, &r->copied, max, out);
    if (!snapshot.whole || r->copied < snapshot.ring.end) return false;
    if (snapshot.streams) buf_add(out, snapshot.mark, REPL_ID_LEN);
    return true;
}
