#include "cli/copy/follower.h"

#include <stdio.h>
#include <stdlib.h>

#include "cli/backup/store.h"
#include "cli/copy/definitions.h"
#include "cli/copy/indexes.h"
#include "cli/copy/replay.h"
#include "shard/base/thread.h"
#include "shard/base/xxh3.h"
#include "shard/resp/parse.h"

#define RETRY_S 0.2
#define POLL_MS 20
#define ACK_S 0.1
#define SILENT_S 70.0 /* A primary pings every ten seconds. */

struct session {
    struct follower *f;
    struct peer source;
    char host[256];
    struct snapshot snapshot;
    struct stream_place place; /* behind what the target has */
    struct replay replay;
    struct buf copied; /* hashes of the keys of the snapshot, if the target may have others */
    /* How far the unread input was scanned, and where its last whole transaction ends. */
    struct resp_parser parser;
    struct arena args;
    size_t scanned, whole;
    bool in_multi;
};

static const struct resp_limits limits = {
    .multibulk_max = INT32_MAX, .bulk_max = INT64_MAX / 4, .authenticated = true};

static bool is_redirected(struct session *s)
{
    (void)pthread_mutex_lock(&s->f->lock);
    bool other = s->f->from.port != s->source.target.port || strcmp(s->f->host, s->host) != 0;
    (void)pthread_mutex_unlock(&s->f->lock);
    return other;
}

static bool goes_on(struct session *s)
{
    return !s->f->stops && s->source.failure == CLI_OK && sink_is_ok(s->replay.sink);
}

/* ---- the snapshot */

static uint64_t hash_of(uint32_t db, struct bytes key)
{
    return xxh3(key) + db;
}

static int by_number(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return (x > y) - (x < y);
}

static bool is_stale(void *session, uint32_t db, struct bytes key)
{
    const struct session *s = session;
    uint64_t hash = hash_of(db, key);
    return slot_set_has(&s->f->slots, slot_of_key(key)) &&
           (s->copied.len == 0 || bsearch(&hash, s->copied.data, COUNT_IN(uint64_t, &s->copied),
                                          sizeof hash, by_number) == NULL);
}

static void keep_alive(void *snapshot)
{
    snapshot_keep_alive(snapshot);
}

static void take(struct session *s, enum rdb_what what, struct buf *args)
{
    const struct rdb_file *file = &s->snapshot.file;
    struct wal_record u;
    if (what == RDB_FUNCTIONS) library_load(s->replay.sink, file->value);
    if (what == RDB_COMMANDS) indexes_load(s->replay.sink, file->value, s->f->overwrites);
    if (what == RDB_ABOUT && bytes_is(file->key, RECORD_FIELD) &&
        record_of_field(file->value, args, &u)) {
        /* The source may have made the index anew since the last copy, with other fields. */
        if (s->f->overwrites && u.engine == ENGINE_SEARCH && u.kind == SEARCH_INDEX && u.argc >= 2)
            (void)definition_call(s->replay.sink, u.db,
                                  (const struct bytes[]){BYTES_LIT("FT.DROPINDEX"), u.args[1]}, 2);
        replay_record(&s->replay, &u);
    }
    if (what != RDB_KEY ||
        (s->f->from_cluster && !slot_set_has(&s->f->slots, slot_of_key(file->key))))
        return;
    if (s->f->overwrites)
        buf_add(&s->copied, &(uint64_t){hash_of(file->db, file->key)}, sizeof(uint64_t));
    sink_replace(s->replay.sink, &s->snapshot);
    if (++s->f->keys % 1024 == 0) snapshot_keep_alive(&s->snapshot);
}

/* Keys that the source no longer has go last, so the target is never emptied. */
static bool copy(struct session *s)
{
    struct sink *sink = s->replay.sink;
    struct buf args = {.tag = MEM_CONN};
    enum rdb_what what = RDB_ABOUT;
    s->f->state = FOLLOWER_COPIES;
    s->f->keys = 0;
    s->place.id[0] = 0;
    while (goes_on(s) && (what = snapshot_next(&s->snapshot)) != RDB_END)
        take(s, what, &args);
    if (s->copied.len > 0)
        qsort(s->copied.data, COUNT_IN(uint64_t, &s->copied), sizeof(uint64_t), by_number);
    if (what == RDB_END && s->f->overwrites) (void)sink_scan(sink, BYTES_LIT(""), is_stale, s);
    s->f->overwrites = true;
    buf_free(&args);
    buf_free(&s->copied);
    buf_init(&s->copied, MEM_CONN);
    return sink_drain(sink) && what == RDB_END;
}

/* ---- the stream */

static bool scan(struct session *s, struct bytes in)
{
    for (struct resp_request c; s->scanned < in.len;) {
        enum resp_result result = resp_parse(&s->parser, &limits, &s->args, in.data + s->scanned,
                                             in.len - s->scanned, &c);
        if (result == RESP_MORE) break;
        if (result == RESP_BAD)
            return peer_fail(&s->source, CLI_FAILED, NULL, "%s sends no commands: %s",
                             s->source.address, s->parser.error);
        if (c.argc == 1 && (bytes_is(c.argv[0], "MULTI") || bytes_is(c.argv[0], "EXEC")))
            s->in_multi = bytes_is(c.argv[0], "MULTI");
        s->scanned += c.wire_bytes;
        if (!s->in_multi) s->whole = s->scanned;
    }
    return true;
}

static void apply_whole(struct session *s, struct bytes in)
{
    struct resp_parser parser = {.resume_at = 0};
    struct resp_request c;
    for (size_t at = 0; at < s->whole && resp_parse(&parser, &limits, &s->args, in.data + at,
                                                    s->whole - at, &c) == RESP_DONE;
         at += c.wire_bytes)
        if (c.argc > 0) replay_command(&s->replay, c.argv, c.argc);
    if (!sink_drain(s->replay.sink)) return;
    s->source.link.used += s->whole;
    s->place.offset += s->whole;
    s->place.db = s->replay.db;
    s->scanned -= s->whole;
    s->whole = 0;
    s->f->applied = s->place.offset;
}

static void stream(struct session *s)
{
    struct link *l = &s->source.link;
    struct arena_mark empty = arena_mark(&s->args);
    double heard_s = cli_now_s(), acked_s = 0;
    s->replay.db = s->place.db;
    s->parser = (struct resp_parser){.resume_at = 0};
    s->scanned = s->whole = s->in_multi = 0;
    s->f->applied = s->place.offset;
    s->f->state = FOLLOWER_STREAMS;
    do {
        struct bytes in = bytes_view(l->in.data + l->used, l->in.len - l->used);
        if (in.len > s->scanned) heard_s = cli_now_s();
        if (scan(s, in) && s->whole > 0) apply_whole(s, in);
        arena_rewind(&s->args, empty);
        s->f->refused += s->replay.sink->refused;
        s->replay.sink->refused = 0;
        if (cli_now_s() - acked_s < ACK_S) continue;
        acked_s = cli_now_s();
        PEER_SEND(&s->source, BYTES_LIT("REPLCONF"), BYTES_LIT("ACK"), NUMBER(s->place.offset));
        if (!peer_flush(&s->source) || is_redirected(s)) break;
        if (acked_s - heard_s > SILENT_S)
            (void)peer_fail(&s->source, CLI_TIMEOUT, NULL, "%s is silent", s->source.address);
    } while (goes_on(s) && peer_receive(&s->source, POLL_MS));
}

/* ---- one connection after the other */

static void open_links(struct session *s)
{
    struct follower *f = s->f;
    (void)pthread_mutex_lock(&f->lock);
    const struct peer to = {.verb = "import", .target = f->to};
    (void)pthread_mutex_unlock(&f->lock);
    struct sink *sink = s->replay.sink = sink_open(&to);
    sink->skips_refused = f->skips_refused;
    sink->tick = keep_alive;
    sink->tick_ctx = &s->snapshot;
    s->snapshot = (struct snapshot){.peer = &s->source};
    EACH_LANE (l, sink) { /* A node that has restarted has forgotten the mode. */
        sink_expect(sink,
                    SINK_CALL(sink, l, 0, BYTES_LIT("CONFIG"), BYTES_LIT("SET"),
                              BYTES_LIT("import-mode"), BYTES_LIT("yes")),
                    BYTES_LIT("import-mode"));
        sink_send_to(sink, l, 0,
                     (const struct bytes[]){BYTES_LIT("CLIENT"), BYTES_LIT("IMPORT-SOURCE"),
                                            BYTES_LIT("ON")},
                     3);
    }
    (void)pthread_mutex_lock(&f->lock);
    s->source.target = f->from;
    s->source.target.host = memcpy(s->host, f->host, sizeof s->host);
    (void)pthread_mutex_unlock(&f->lock);
    s->source.failure = CLI_OK;
    if (sink_drain(sink) && peer_connect(&s->source)) s->source.link.interrupted = &f->stops;
}

static void tell(struct follower *f, enum cli_exit failure, const char *why)
{
    (void)pthread_mutex_lock(&f->lock);
    f->failure = failure;
    snprintf(f->why, sizeof f->why, "%s", why);
    (void)pthread_mutex_unlock(&f->lock);
}

/* Returns whether another try can help. What the target has of a batch that failed is unknown, so a full copy follows that. */
static bool run_session(struct session *s)
{
    open_links(s);
    struct sink *sink = s->replay.sink;
    bool readable = true;
    if (goes_on(s) && snapshot_open(&s->snapshot, &s->source, &s->place)) {
        tell(s->f, CLI_OK, "");
        bool whole = !s->snapshot.is_full || copy(s);
        readable = s->snapshot.in.rc == RC_OK || s->snapshot.in.rc == RC_IO;
        if (whole) s->place = s->snapshot.place;
        if (whole) stream(s);
        if (!sink_is_ok(sink)) s->place.id[0] = 0;
    }
    const struct peer *failed = sink_is_ok(sink) ? &s->source : &sink->entry;
    bool again = sink_is_ok(sink) ? readable && failed->failure != CLI_AUTH : sink->may_pass;
    if (!s->f->stops) tell(s->f, failed->failure, failed->failure != CLI_OK ? failed->why : "");
    s->f->state = again || s->f->stops ? FOLLOWER_CONNECTS : FOLLOWER_FAILED;
    snapshot_close(&s->snapshot);
    peer_close(&s->source);
    sink_close(sink);
    return again;
}

static void *follow(void *follower)
{
    struct follower *f = follower;
    struct session s = {
        .f = f,
        .source = PEER("import"),
        .copied.tag = MEM_CONN,
        .replay = {.slots = f->slots, .from_cluster = f->from_cluster, .from_moon = f->from_moon}};
    replay_init(&s.replay);
    arena_init(&s.args);
    while (!f->stops && run_session(&s) && !f->stops)
        cli_sleep(RETRY_S);
    arena_free(&s.args);
    replay_free(&s.replay);
    return NULL;
}

void follower_redirect(struct follower *f, const struct target *from)
{
    (void)pthread_mutex_lock(&f->lock);
    f->from = *from;
    f->from.db = 0;
    snprintf(f->host, sizeof f->host, "%s", from->host);
    (void)pthread_mutex_unlock(&f->lock);
}

bool follower_start(struct follower *f, const struct target *from)
{
    (void)pthread_mutex_init(&f->lock, NULL);
    follower_redirect(f, from);
    return thread_start("follower", follow, f, &f->thread) == 0;
}

void follower_stop(struct follower *f)
{
    f->stops = true;
    (void)pthread_join(f->thread, NULL);
    (void)pthread_mutex_destroy(&f->lock);
}
