#include "cli/copy/follower.h"

#include <stdio.h>
#include <stdlib.h>

#include "cli/backup/store.h"
#include "cli/copy/dead_letters.h"
#include "cli/copy/definitions.h"
#include "cli/copy/indexes.h"
#include "cli/copy/replay.h"
#include "cli/copy/site.h"
#include "cli/members.h"
#include "shard/base/thread.h"
#include "shard/base/xxh3.h"
#include "shard/resp/parse.h"

#define RETRY_S 0.2
#define POLL_MS 20
#define ACK_S 0.1
/* The source counts as lost after this long without data. A primary pings every ten seconds. */
#define SILENT_S 70.0

struct session {
    struct follower *f;
    struct peer source;
    char host[256];
    struct snapshot snapshot;
    /* The position in the source's stream up to which the target has everything. */
    struct stream_place place;
    struct replay replay;
    /* The hashes of the snapshot's keys, collected if the target may have other keys that must be
     * deleted. */
    struct buf copied;
    /* How far the unread input was scanned, and where its last whole transaction ends. */
    struct resp_parser parser;
    struct arena args;
    size_t scanned, whole;
    bool in_multi;
    /* The number of keys in the snapshot, and of keys that only the target has. */
    uint64_t seen, stale;
    double reported_s;
    /* The sink has failed, but the target has exactly the stream up to `place`. */
    bool is_exact;
    uint64_t target_runs; /* A sum over the run IDs of the target's primaries. */
    /* What the target must keep before the next full copy, and when the stream last ended. */
    enum site_aside keeps;
    double streamed_s;
    char seen_at[300]; /* The address of the node of which f->seen is a mark. */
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

/* Ends the connection to a source that has become a cluster, or a single node again. The import
 * then replaces this follower. It would take the keys that move to other nodes for deleted. */
static void leave_reshaped_source(struct session *s)
{
    (void)peer_fail(&s->source, CLI_FAILED, NULL, "%s has become %s", s->source.address,
                    s->f->from_cluster ? "a single node" : "a cluster");
}

/* ---- Keeping what the source may have lost. */

/* One safety copy serves all followers whose streams had ended before it. More would push it out. */
void follower_set_aside(struct sink *sink, enum site_aside kind, double since_s)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static double made_s[SITE_KEEPS_ALL + 1];
    while (pthread_mutex_trylock(&lock) != 0) {
        if (sink->tick != NULL) sink->tick(sink->tick_ctx);
        cli_sleep(0.02);
    }
    double now_s = cli_now_s();
    if (made_s[kind] <= since_s && made_s[SITE_KEEPS_ALL] <= since_s) {
        site_set_aside(sink, kind);
        if (sink_is_ok(sink)) made_s[kind] = now_s;
    }
    (void)pthread_mutex_unlock(&lock);
}

void follower_note_source(struct follower *f, struct ancestry_mark now)
{
    (void)pthread_mutex_lock(&f->lock);
    if (now.era == f->seen.era && now.position > f->seen.position) f->seen = now;
    (void)pthread_mutex_unlock(&f->lock);
}

/* Asks whether the source still has what this follower last saw of it. The mark is a moment old, so
 * only a process that has kept running is sure to have everything. */
static void judge_source(struct session *s)
{
    struct ancestry source = {.count = 0};
    if (s->f->from_moon) site_ancestry_of(&s->source, &source);
    if (s->source.failure != CLI_OK) return;
    (void)pthread_mutex_lock(&s->f->lock);
    struct ancestry_mark seen = s->f->seen, now = s->f->seen = ancestry_head(&source);
    (void)pthread_mutex_unlock(&s->f->lock);
    if (strcmp(s->seen_at, s->source.address) == 0 && seen.era != now.era &&
        ancestry_contains(&source, seen) == ANCESTRY_NO)
        s->keeps = SITE_KEEPS_ALL;
    else if ((now.era == 0 || now.era != seen.era) && s->keeps == SITE_KEEPS_NOTHING)
        s->keeps = SITE_PRECAUTION;
    snprintf(s->seen_at, sizeof s->seen_at, "%s", s->source.address);
}

/* A source that was resumed from a snapshot of its memory keeps its era and its stream. */
static bool has_stream_shrunk(const struct session *s)
{
    return s->place.id[0] != 0 && strcmp(s->place.id, s->snapshot.place.id) == 0 &&
           s->snapshot.place.offset < s->place.offset;
}

static void keep_before_copy(struct session *s)
{
    if (has_stream_shrunk(s)) s->keeps = SITE_KEEPS_ALL;
    if (s->keeps == SITE_KEEPS_NOTHING || !s->f->overwrites || s->f->epoch == 0) return;
    if (s->keeps == SITE_KEEPS_ALL)
        fprintf(stderr,
                "%s lacks writes that it had before: it was rolled back, or is a clone. The target "
                "sets its files aside first\n",
                s->source.address);
    follower_set_aside(s->replay.sink, s->keeps, s->streamed_s);
}

/* ---- Copying the snapshot. */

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
    return slot_set_has(&s->f->slots, slot_by_rules(s->f->rules, key)) &&
           (s->copied.len == 0 || bsearch(&hash, s->copied.data, COUNT_IN(uint64_t, &s->copied),
                                          sizeof hash, by_number) == NULL);
}

static void keep_alive(void *snapshot)
{
    snapshot_keep_alive(snapshot);
}

static bool count_stale(void *session, uint32_t db, struct bytes key)
{
    ((struct session *)session)->stale += is_stale(session, db, key);
    return false;
}

static void note_gaps(struct session *s, bool are_gaps)
{
    if (s->f->epoch != 0) site_note_gaps(s->replay.sink, &s->f->slots, are_gaps);
}

static void take_key(struct session *s, const struct snapshot *from)
{
    const struct rdb_file *file = &from->file;
    if (s->f->from_cluster && !slot_set_has(&s->f->slots, slot_by_rules(s->f->rules, file->key)))
        return;
    if (s->f->overwrites)
        buf_add(&s->copied, &(uint64_t){hash_of(file->db, file->key)}, sizeof(uint64_t));
    dead_letters_notice(s->replay.sink, &from->tag_rules, file->key);
    sink_replace(s->replay.sink, from);
    s->seen++;
    if (++s->f->keys % 1024 == 0) snapshot_keep_alive(&s->snapshot);
}

static void take(struct session *s, enum rdb_what what, struct buf *args)
{
    const struct rdb_file *file = &s->snapshot.file;
    struct wal_record u;
    if (what == RDB_FUNCTIONS) library_load(s->replay.sink, file->value);
    if (what == RDB_COMMANDS) indexes_load(s->replay.sink, file->value, s->f->overwrites);
    if (what == RDB_KEY) take_key(s, &s->snapshot);
    if (what == RDB_ABOUT && bytes_is(file->key, RECORD_FIELD) &&
        record_of_field(file->value, args, &u))
        (s->f->overwrites ? replay_definition_anew : replay_record)(&s->replay, &u);
}

/* Finishes a copy by deleting the keys that the source no longer has. They are deleted last, so the
 * target is never emptied. If they outnumber the keys of a full copy, the source may have lost
 * data, so the target first sets its files aside. */
static bool end_copy(struct session *s, bool is_whole)
{
    struct sink *sink = s->replay.sink;
    bool deletes = is_whole && s->f->overwrites;
    if (s->copied.len > 0)
        qsort(s->copied.data, COUNT_IN(uint64_t, &s->copied), sizeof(uint64_t), by_number);
    s->stale = 0;
    if (deletes && s->f->epoch != 0) {
        (void)sink_scan(sink, BYTES_LIT(""), count_stale, s);
        deletes = s->stale > 0;
    }
    if (s->stale > s->seen) {
        fprintf(stderr,
                "%s lacks most keys that the target has of it: the target sets its files "
                "aside first\n",
                s->source.address);
        follower_set_aside(sink, SITE_KEEPS_ALL, s->streamed_s);
    }
    if (deletes) (void)sink_scan(sink, BYTES_LIT(""), is_stale, s);
    s->f->overwrites = true;
    s->seen = 0;
    buf_free(&s->copied);
    buf_init(&s->copied, MEM_CONN);
    return sink_drain(sink) && is_whole;
}

static bool copy(struct session *s)
{
    struct buf args = {.tag = MEM_CONN};
    enum rdb_what what = RDB_ABOUT;
    s->f->state = FOLLOWER_COPIES;
    keep_before_copy(s);
    s->f->keys = 0;
    s->place.id[0] = 0;
    note_gaps(s, true);
    while (goes_on(s) && what != RDB_END)
        take(s, what = snapshot_next(&s->snapshot), &args);
    buf_free(&args);
    bool is_whole = end_copy(s, what == RDB_END);
    if (is_whole) note_gaps(s, false);
    return is_whole;
}

/* ---- Applying the stream of changes. */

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

/* Applies the whole transactions that have arrived. */
static void apply_whole(struct session *s)
{
    struct resp_parser parser = {.resume_at = 0};
    struct resp_request c;
    const uint8_t *in = s->source.link.in.data + s->source.link.used;
    size_t len = s->whole;
    if (len == 0) return;
    for (size_t at = 0;
         at < len && resp_parse(&parser, &limits, &s->args, in + at, len - at, &c) == RESP_DONE;
         at += c.wire_bytes)
        if (c.argc > 0) replay_command(&s->replay, c.argv, c.argc);
    if (!sink_drain(s->replay.sink)) return;
    s->source.link.used += len;
    s->place.offset += len;
    s->place.db = s->replay.db;
    s->scanned -= len;
    s->whole -= len;
}

static void report_lag(struct session *s)
{
    double equal_s = *s->f->equal_s;
    if (s->f->epoch == 0 || equal_s <= s->reported_s) return;
    s->reported_s = equal_s;
    site_report_lag(s->replay.sink, equal_s);
    /* No command of the stream is in flight, so a failure here needs no full copy. */
    s->is_exact = !sink_drain(s->replay.sink);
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
        if (scan(s, in)) apply_whole(s);
        arena_rewind(&s->args, empty);
        s->f->applied = s->place.offset;
        s->f->refused += s->replay.sink->refused;
        s->replay.sink->refused = 0;
        if (cli_now_s() - acked_s < ACK_S) continue;
        acked_s = cli_now_s();
        PEER_SEND(&s->source, BYTES_LIT("REPLCONF"), BYTES_LIT("ACK"), NUMBER(s->place.offset));
        if (sink_is_ok(s->replay.sink)) report_lag(s);
        if (!peer_flush(&s->source) || is_redirected(s)) break;
        if (acked_s - heard_s > SILENT_S)
            (void)peer_fail(&s->source, CLI_TIMEOUT, NULL, "%s is silent", s->source.address);
    } while (goes_on(s) && peer_receive(&s->source, POLL_MS));
    if (s->whole > 0) s->is_exact = false;
}

/* ---- Connecting and reconnecting */

static void open_links(struct session *s)
{
    struct follower *f = s->f;
    (void)pthread_mutex_lock(&f->lock);
    const struct peer to = {.verb = "import", .target = f->to};
    (void)pthread_mutex_unlock(&f->lock);
    struct sink *sink = s->replay.sink = sink_open(&to);
    /* That node may have left the target. The import then gives this follower another. */
    sink->may_pass |= sink->entry.failure == CLI_REFUSED;
    sink->skips_refused = f->skips_refused;
    sink->tick = keep_alive;
    sink->tick_ctx = &s->snapshot;
    s->snapshot = (struct snapshot){.peer = &s->source};
    site_attach_import(sink, f->epoch);
    (void)pthread_mutex_lock(&f->lock);
    s->source.target = f->from;
    s->source.target.host = memcpy(s->host, f->host, sizeof s->host);
    (void)pthread_mutex_unlock(&f->lock);
    s->source.failure = CLI_OK;
    if (sink_drain(sink)) (void)peer_connect(&s->source);
    /* A node in proxy mode would refuse PSYNC, because it has only a part of the keys. */
    if (goes_on(s) && f->from_moon && f->from_cluster) peer_ask_node_only(&s->source);
}

/* Only processes that have kept running are sure to have all that they acknowledged. Others may
 * have lost their power, or come from a snapshot. */
static void judge_target(struct session *s)
{
    struct sink *sink = s->replay.sink;
    uint64_t runs = 0;
    EACH_LANE (l, sink) {
        runs += xxh3(fields_text(
            SINK_CALL(sink, l, l->db, BYTES_LIT("INFO"), BYTES_LIT("server"))->text, "run_id"));
    }
    if (!sink_is_ok(sink)) return;
    if (runs != s->target_runs) s->place.id[0] = 0;
    s->target_runs = runs;
}

static void report(struct follower *f, enum cli_exit failure, const char *why)
{
    (void)pthread_mutex_lock(&f->lock);
    f->failure = failure;
    snprintf(f->why, sizeof f->why, "%s", why);
    (void)pthread_mutex_unlock(&f->lock);
}

/* Returns false if another site has taken the source's address, or the source has lost its WAL. */
static bool is_same_source(struct session *s)
{
    if (strcmp(s->f->source_name, SITE_UNNAMED) == 0) return true;
    struct site now = site_of(&s->source);
    return s->source.failure != CLI_OK || site_names_match(now.name, s->f->source_name) ||
           peer_fail(
               &s->source, CLI_REFUSED, NULL,
               "%s no longer has the data that the target is a copy of. The target keeps its "
               "keys: promote it with `moonctl import cutover --force`, or give --replace-live",
               s->source.address);
}

static void check_shape(struct session *s)
{
    struct bytes mode = fields_get(PEER_CALL(&s->source, "HELLO"), "mode")->text;
    if (goes_on(s) && bytes_is(mode, "cluster") != s->f->from_cluster) leave_reshaped_source(s);
}

/* A node of 0.2.0 gives its data even if its disk is older than those of its replicas. */
static void check_office(struct session *s)
{
    if (peer_ask_office(&s->source) == OFFICE_NONE)
        (void)peer_fail(&s->source, CLI_FAILED, NULL, "%s is not the elected primary of its group",
                        s->source.address);
}

static bool has_old_json(struct peer *source)
{
    struct bytes rest = PEER_TRY(source, "INFO", "modules")->text, name, module;
    while (fields_next(&rest, &name, &module))
        if (bytes_is(fields_item_text(module, "name"), "ReJSON"))
            return fields_item(module, "ver") < 80000;
    return false;
}

/* Follows the source over one connection. Returns whether a retry can help. After a failed batch it
 * is unknown how much of it the target has, so a full copy follows. */
static bool run_session(struct session *s)
{
    open_links(s);
    struct sink *sink = s->replay.sink;
    bool was_attached = sink_is_ok(sink);
    bool readable = !goes_on(s) || is_same_source(s);
    s->is_exact = false;
    if (goes_on(s) && s->f->from_moon) check_shape(s);
    if (goes_on(s) && s->f->from_moon && s->f->from_cluster) check_office(s);
    if (goes_on(s)) judge_source(s);
    if (goes_on(s)) judge_target(s);
    if (goes_on(s) && !s->f->from_moon) s->replay.keeps_empty_json = has_old_json(&s->source);
    if (goes_on(s) && snapshot_open(&s->snapshot, &s->source, &s->place)) {
        report(s->f, CLI_OK, "");
        bool whole = !s->snapshot.is_full || copy(s);
        readable = s->snapshot.in.rc == RC_OK || s->snapshot.in.rc == RC_IO;
        if (whole) {
            s->place = s->snapshot.place;
            s->keeps = SITE_KEEPS_NOTHING;
            stream(s);
            s->streamed_s = cli_now_s();
        }
        if (!sink_is_ok(sink) && !s->is_exact) s->place.id[0] = 0;
    }
    const struct peer *failed = sink_is_ok(sink) ? &s->source : &sink->entry;
    bool again = sink_is_ok(sink) ? readable && failed->failure != CLI_AUTH : sink->may_pass;
    /* A node that has left the target is no standby any more. The next session asks the others. */
    again |= was_attached && !sink_is_ok(sink) && strstr(failed->why, "NOPERM This site") != NULL;
    if (!s->f->stops) report(s->f, failed->failure, failed->failure != CLI_OK ? failed->why : "");
    s->f->state = again || s->f->stops ? FOLLOWER_CONNECTS : FOLLOWER_FAILED;
    snapshot_close(&s->snapshot);
    peer_close(&s->source);
    sink_close(sink);
    return again;
}

static void *follow(void *follower)
{
    struct follower *f = follower;
    struct session *s = mem_zalloc(MEM_CONN, sizeof *s);
    s->f = f;
    s->source = PEER("import");
    s->copied.tag = MEM_CONN;
    s->replay = (struct replay){.slots = f->slots,
                                .from_cluster = f->from_cluster,
                                .from_moon = f->from_moon,
                                .rules = f->rules};
    replay_init(&s->replay);
    arena_init(&s->args);
    while (!f->stops && run_session(s) && !f->stops)
        cli_sleep(RETRY_S);
    arena_free(&s->args);
    replay_free(&s->replay);
    mem_free(MEM_CONN, s, sizeof *s);
    return NULL;
}

void follower_redirect(struct follower *f, const struct target *from)
{
    (void)pthread_mutex_lock(&f->lock);
    f->from = *from;
    f->from.db = 0;
    f->from.gives_up = &f->stops;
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
