#include "cli/copy/follower.h"

#include <stdio.h>
#include <stdlib.h>

#include "cli/backup/store.h"
#include "cli/copy/check.h"
#include "cli/copy/commits.h"
#include "cli/copy/dead_letters.h"
#include "cli/copy/definitions.h"
#include "cli/copy/indexes.h"
#include "cli/copy/replay.h"
#include "cli/copy/site.h"
#include "cli/copy/source_rules.h"
#include "cli/members.h"
#include "shard/base/thread.h"
#include "shard/base/xxh3.h"
#include "shard/resp/parse.h"

#define RETRY_S 0.2
#define POLL_MS 20
#define GATE_POLL_MS 2 /* The same while a transaction waits for another follower's stream. */
#define ACK_S 0.1
/* How long to wait for another follower to hand over a slot that has moved. */
#define PASS_S 5.0
#define RULES_S 20.0 /* The same for a change of the tag rules. */
/* The source counts as lost after this long without data. A primary pings every ten seconds. */
#define SILENT_S 70.0

struct span { /* Some bytes, by their offset from the start of a transaction. */
    size_t at, len;
};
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
    struct gate gate;
    /* The landmarks of parts in the transaction that is being scanned. Each is a struct span. */
    struct buf part_landmarks;
    struct tracker *tracker; /* NULL unless the source's stream reports slot moves (tracker.h). */
    struct slot_set copying; /* The slots of the snapshot that is being read. */
    /* The slots that this follower has reported to the target as incomplete. */
    struct slot_set gaps;
    /* The number of keys in the snapshot, and of keys that only the target has. */
    uint64_t seen, stale;
    double reported_s;
    /* The offset at which this follower joined the stream of a newly promoted primary. */
    uint64_t forked_at;
    /* The sink has failed, but the target has exactly the stream up to `place`. */
    bool is_exact;
    uint64_t target_runs; /* A sum over the run IDs of the target's primaries. */
    /* What the target must keep before the next full copy, and when the stream last ended. */
    enum site_aside keeps;
    double streamed_s;
    struct check check;
    bool must_copy;    /* The target differs, so the stream is not resumed. */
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

/* A primary without slots has no part of any transaction. */
static bool has_slots(const struct session *s)
{
    return slot_set_count(&s->f->slots) > 0 ||
           (s->tracker != NULL && slot_set_count(&s->tracker->owned) > 0);
}

static void note_copy(struct session *s)
{
    if (has_slots(s)) gate_note_copy(&s->gate);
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
    return slot_set_has(&s->copying, source_slot(key)) &&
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

/* Tells the target which of this follower's slots are incomplete, if that has changed. */
static void note_gaps(struct session *s, const struct slot_set *gaps)
{
    struct slot_set more = *gaps, fewer = s->gaps;
    const struct slot_set *own = s->tracker != NULL ? &s->tracker->owned : &s->f->slots;
    for (size_t i = 0; i < COUNT_OF(more.bits); i++) {
        more.bits[i] &= ~s->gaps.bits[i];
        fewer.bits[i] &= ~gaps->bits[i] & own->bits[i];
    }
    if (s->f->epoch == 0) return;
    site_note_gaps(s->replay.sink, &more, true);
    check_note_copied(&s->check, s->replay.sink, &fewer);
    site_note_gaps(s->replay.sink, &fewer, false);
    if (sink_is_ok(s->replay.sink)) s->gaps = *gaps;
}

static void take_key(struct session *s, const struct snapshot *from)
{
    const struct rdb_file *file = &from->file;
    if (s->f->from_cluster && !slot_set_has(&s->copying, source_slot(file->key))) return;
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
    if (what == RDB_ABOUT && !s->f->from_cluster && bytes_is(file->key, LANDMARK_OWNERS))
        leave_reshaped_source(s);
    if (what == RDB_ABOUT && s->tracker != NULL && bytes_is(file->key, LANDMARK_OWNERS)) {
        tracker_begin(s->tracker, file->value);
        s->copying = s->tracker->live;
        note_gaps(s, &s->tracker->owned);
    }
    if (what == RDB_ABOUT && bytes_is(file->key, RECORD_FIELD) &&
        record_of_field(file->value, args, &u)) {
        /* Drop the target's index first: the source may have recreated it with other fields since
         * the last copy. */
        if (s->f->overwrites && u.engine == ENGINE_SEARCH && u.kind == SEARCH_INDEX && u.argc >= 2)
            (void)definition_call(s->replay.sink, u.db,
                                  (const struct bytes[]){BYTES_LIT("FT.DROPINDEX"), u.args[1]}, 2);
        replay_record(&s->replay, &u);
    }
}

/* Finishes a copy by deleting the keys that the source no longer has. They are deleted last, so the
 * target is never emptied. If they outnumber the keys of a full copy, the source may have lost
 * data, so the target first sets its files aside. */
static bool end_copy(struct session *s, bool is_whole, bool is_full)
{
    struct sink *sink = s->replay.sink;
    bool deletes = is_whole && s->f->overwrites && slot_set_count(&s->copying) > 0;
    if (s->copied.len > 0)
        qsort(s->copied.data, COUNT_IN(uint64_t, &s->copied), sizeof(uint64_t), by_number);
    s->stale = 0;
    if (deletes && is_full && s->f->epoch != 0) {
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
    note_copy(s);
    keep_before_copy(s);
    s->f->keys = 0;
    s->place.id[0] = 0;
    s->copying = s->tracker != NULL ? (struct slot_set){{0}} : s->f->slots;
    if (s->tracker != NULL) tracker_begin(s->tracker, BYTES_LIT(""));
    note_gaps(s, &s->copying);
    for (bool has_rules = false; goes_on(s) && what != RDB_END; take(s, what, &args)) {
        what = snapshot_next(&s->snapshot);
        if (has_rules || !s->snapshot.is_past_head) continue;
        source_rules_take_copy(&s->snapshot.tag_rules, &s->copying, true);
        has_rules = true;
    }
    buf_free(&args);
    bool is_whole = end_copy(s, what == RDB_END, true);
    note_copy(s);
    if (is_whole && s->tracker == NULL) note_gaps(s, &(struct slot_set){{0}});
    return is_whole;
}

/* Copies some slots on a second connection, while the stream waits. */
static void copy_slots(struct session *s, const struct slot_set *slots)
{
    struct peer p = {.verb = "import", .target = s->source.target, .link.fd = -1};
    static _Thread_local struct snapshot part; /* It is too large for the stack. */
    enum rdb_what what = RDB_BAD;
    s->copying = (struct slot_set){{0}};
    s->f->overwrites = true;
    (void)peer_connect(&p);
    peer_ask_node_only(&p);
    bool is_open = snapshot_open_slots(&part, &p, bytes_view(slots, sizeof *slots)) &&
                   strcmp(part.place.id, s->place.id) == 0;
    while (is_open && goes_on(s) && (what = snapshot_next(&part)) != RDB_END && what != RDB_BAD) {
        if (what == RDB_KEY) take_key(s, &part);
        if (what != RDB_ABOUT || !bytes_is(part.file.key, LANDMARK_OWNERS)) continue;
        tracker_begin_copy(s->tracker, slots, part.file.value, part.place.offset);
        s->copying = s->tracker->pending;
    }
    if (part.is_past_head) source_rules_take_copy(&part.tag_rules, slots, false);
    if (!end_copy(s, what == RDB_END, false)) {
        tracker_undo_copy(s->tracker);
        (void)peer_fail(&s->source, CLI_FAILED, NULL, "some slots could not be copied: %s", p.why);
    }
    snapshot_close(&part);
    peer_close(&p);
}

/* Publishes the tracker's state, and copies again the slots for which the target has missed
 * writes. */
static void catch_up_slots(struct session *s)
{
    struct tracker *t = s->tracker;
    struct slot_set gaps = t->owned;
    tracker_reach(t, s->place.offset);
    enum source_rules_verdict verdict = source_rules_judge(&t->owned);
    for (size_t i = 0; i < COUNT_OF(gaps.bits) && verdict == SOURCE_RULES_HOLD; i++)
        gaps.bits[i] &= ~t->live.bits[i];
    if (verdict == SOURCE_RULES_COPY && !s->must_copy)
        fprintf(
            stderr,
            "%s is copied again, because its tag rules have changed during a copy or a failure\n",
            s->source.address);
    s->must_copy |= verdict == SOURCE_RULES_COPY;
    bool has_gaps = slot_set_count(&gaps) > 0;
    (void)pthread_mutex_lock(&s->f->lock);
    s->f->slots = t->owned;
    (void)pthread_mutex_unlock(&s->f->lock);
    if (has_gaps) s->f->state = FOLLOWER_COPIES;
    if (s->f->state == FOLLOWER_COPIES) note_copy(s);
    note_gaps(s, &gaps);
    if (!has_gaps) s->f->state = FOLLOWER_STREAMS;
    if (!has_gaps || t->resumes || verdict != SOURCE_RULES_HOLD) return;
    gaps = tracker_next_copy(t);
    if (slot_set_count(&gaps) > 0) copy_slots(s, &gaps);
}

/* ---- Applying the stream of changes. */

/* Gives the gate the landmarks of parts, once their transaction has arrived whole. */
static void find_parts(struct session *s, struct bytes in, const struct resp_request *c)
{
    struct bytes text = c->argc == 2 && bytes_is(c->argv[0], "PING") ? c->argv[1] : BYTES_LIT("");
    const size_t skip = sizeof LANDMARK_PART - 1;
    if (text.len > skip && memcmp(text.data, LANDMARK_PART, skip) == 0)
        buf_add(&s->part_landmarks,
                &(struct span){(size_t)(text.data - in.data) + skip - s->whole, text.len - skip},
                sizeof(struct span));
    if (s->in_multi) return;
    EACH_IN (const struct span, p, &s->part_landmarks) {
        gate_add(&s->gate, s->place.offset + s->whole, &s->tracker->owned,
                 bytes_view(in.data + s->whole + p->at, p->len));
    }
    s->part_landmarks.len = 0;
}

static bool names_owners(const struct resp_request *c)
{
    struct bytes text = c->argc == 2 && bytes_is(c->argv[0], "PING") ? c->argv[1] : BYTES_LIT("");
    return fields_skip(&text, LANDMARK_OWNERS);
}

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
        if (!s->f->from_cluster && names_owners(&c)) {
            leave_reshaped_source(s);
            break;
        }
        if (s->tracker != NULL) find_parts(s, in, &c);
        s->scanned += c.wire_bytes;
        if (!s->in_multi) s->whole = s->scanned;
    }
    return true;
}

/* A target that has skipped what it refused is known to differ. */
static bool is_compared(struct session *s)
{
    s->check.is_off |= s->f->refused + s->replay.sink->refused > 0;
    return s->f->from_moon && s->f->epoch != 0;
}

static void take_rules_step(struct session *s, struct bytes step)
{
    double end_s = cli_now_s() + RULES_S;
    s->tracker->wide_flows = UINT64_MAX;
    if (!source_rules_take_step(step, &s->tracker->live, false)) {
        gates_give_way(true);
        while (!source_rules_take_step(step, &s->tracker->live, cli_now_s() > end_s || s->f->stops))
            cli_sleep(0.002);
        gates_give_way(false);
    }
    source_rules_bring(s->replay.sink); /* The next command may rely on a new rule. */
}

static void take_landmark(struct session *s, struct bytes text)
{
    if (fields_skip(&text, LANDMARK_FACTS)) {
        if (is_compared(s))
            check_facts(&s->check, s->replay.sink,
                        s->tracker != NULL ? &s->tracker->live : &s->f->slots, text);
    } else if (s->tracker == NULL) {
        return;
    } else if (fields_skip(&text, LANDMARK_POSITION)) {
        tracker_take_position(s->tracker, text);
    } else if (fields_skip(&text, LANDMARK_OWNERS) && sink_drain(s->replay.sink)) {
        double end_s = cli_now_s() + PASS_S;
        if (tracker_take_owners(s->tracker, text, false)) return;
        gates_give_way(true);
        while (!tracker_take_owners(s->tracker, text, cli_now_s() > end_s || s->f->stops))
            cli_sleep(0.002);
        gates_give_way(false);
    } else if (fields_skip(&text, LANDMARK_RULES) && sink_drain(s->replay.sink)) {
        take_rules_step(s, text);
    }
}

/* Applies the whole transactions that have arrived, up to the offset `limit` of the stream. */
static void apply_whole(struct session *s, uint64_t limit)
{
    struct resp_parser parser = {.resume_at = 0};
    struct resp_request c;
    const uint8_t *in = s->source.link.in.data + s->source.link.used;
    size_t len = limit - s->place.offset < s->whole ? limit - s->place.offset : s->whole;
    if (len == 0) return;
    for (size_t at = 0;
         at < len && resp_parse(&parser, &limits, &s->args, in + at, len - at, &c) == RESP_DONE;
         at += c.wire_bytes) {
        if (s->tracker != NULL) tracker_reach(s->tracker, s->place.offset + at);
        if (c.argc == 2 && bytes_is(c.argv[0], "PING")) take_landmark(s, c.argv[1]);
        if (c.argc > 0) replay_command(&s->replay, c.argv, c.argc);
    }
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
    EACH_LANE (l, s->replay.sink) {
        sink_send_to(s->replay.sink, l, l->db,
                     (const struct bytes[]){BYTES_LIT("SITE"), BYTES_LIT("REPORT"),
                                            NUMBER((cli_now_s() - equal_s) * 1000)},
                     3);
    }
    /* No command of the stream is in flight, so a failure here needs no full copy. */
    s->is_exact = !sink_drain(s->replay.sink);
}

/* Has the slots that differ copied again. Returns false if that takes a full copy, because the
 * stream of a single node cannot be resumed slot by slot. */
static bool repair(struct session *s)
{
    struct slot_set slots;
    if (!sink_is_ok(s->replay.sink) || !check_begin_repair(&s->check, s->replay.sink, &slots))
        return true;
    if (s->tracker != NULL) tracker_spoil(s->tracker, &slots);
    s->must_copy = s->tracker == NULL;
    return !s->must_copy;
}

static void stream(struct session *s)
{
    struct link *l = &s->source.link;
    struct arena_mark empty = arena_mark(&s->args);
    double heard_s = cli_now_s(), acked_s = 0;
    s->replay.db = s->place.db;
    s->parser = (struct resp_parser){.resume_at = 0};
    s->scanned = s->whole = s->part_landmarks.len = s->in_multi = 0;
    s->f->applied = s->place.offset;
    if (s->tracker == NULL) s->f->state = FOLLOWER_STREAMS;
    do {
        struct bytes in = bytes_view(l->in.data + l->used, l->in.len - l->used);
        if (in.len > s->scanned) heard_s = cli_now_s();
        if (scan(s, in)) apply_whole(s, gate_limit(&s->gate, heard_s));
        arena_rewind(&s->args, empty);
        /* Right after a failover, wait for the new primary's slot owners before copying any
         * slots. */
        if (s->tracker != NULL && s->place.offset != s->forked_at && sink_is_ok(s->replay.sink))
            catch_up_slots(s);
        source_rules_bring(s->replay.sink);
        s->f->applied = s->place.offset;
        s->f->refused += s->replay.sink->refused;
        s->replay.sink->refused = 0;
        if (cli_now_s() - acked_s < ACK_S) continue;
        acked_s = cli_now_s();
        PEER_SEND(&s->source, BYTES_LIT("REPLCONF"), BYTES_LIT("ACK"), NUMBER(s->place.offset));
        if (is_compared(s)) check_ask(&s->check, &s->source);
        if (sink_is_ok(s->replay.sink)) report_lag(s);
        if (!peer_flush(&s->source) || s->must_copy || is_redirected(s) || !repair(s)) break;
        if (acked_s - heard_s > SILENT_S)
            (void)peer_fail(&s->source, CLI_TIMEOUT, NULL, "%s is silent", s->source.address);
    } while (goes_on(s) && peer_receive(&s->source, s->whole > 0 ? GATE_POLL_MS : POLL_MS));
    /* Other followers may have gone on because this one's steps have passed the gate. */
    uint64_t limit = gate_close(&s->gate);
    if (sink_is_ok(s->replay.sink)) {
        apply_whole(s, limit);
    } else if (s->whole > 0) {
        s->is_exact = false;
        note_copy(s);
    }
    arena_rewind(&s->args, empty);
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
    site_attach(sink, f->epoch);
    /* Set import-mode on every connect, because a restarted node has forgotten it. */
    EACH_LANE (l, sink) {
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

/* The source lists a node that joins before that node has taken the source's name. Nothing depends
 * on it until it has slots. */
static bool may_be_joining(const struct session *s)
{
    struct slot_set slots = follower_slots(s->f);
    return s->f->from_cluster && s->place.id[0] == 0 && slot_set_count(&slots) == 0;
}

/* After a failover in the source, translates the stream position to the newly promoted primary's
 * stream. */
static void cross_fork(struct session *s)
{
    const struct resp_value *reply = PEER_TRY(&s->source, "SITE", "FORK");
    if (reply->type != RESP_BULK || reply->text.len != sizeof(struct landmark_fork)) return;
    struct landmark_fork *fork = mem_alloc(MEM_CONN, sizeof *fork);
    memcpy(fork, reply->text.data, sizeof *fork);
    if (memcmp(fork->psync_id, s->place.id, sizeof fork->psync_id) != 0 &&
        tracker_take_fork(s->tracker, fork)) {
        s->place = (struct stream_place){.offset = fork->psync_offset};
        memcpy(s->place.id, fork->psync_id, sizeof fork->psync_id);
        s->forked_at = s->place.offset;
        note_copy(s);
    }
    mem_free(MEM_CONN, fork, sizeof *fork);
    peer_forget(&s->source);
}

static void check_shape(struct session *s)
{
    struct bytes mode = fields_get(PEER_CALL(&s->source, "HELLO"), "mode")->text;
    if (goes_on(s) && bytes_is(mode, "cluster") != s->f->from_cluster) leave_reshaped_source(s);
}

/* A node of 0.2.0 gives its data even if its disk is older than those of its replicas. */
static void check_office(struct session *s)
{
    if (has_slots(s) && peer_ask_office(&s->source) == OFFICE_NONE)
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
    bool readable = !goes_on(s) || is_same_source(s) || may_be_joining(s);
    s->is_exact = s->must_copy = false;
    if (goes_on(s) && s->f->from_moon) check_shape(s);
    if (goes_on(s) && s->tracker != NULL) check_office(s);
    if (goes_on(s)) judge_source(s);
    if (goes_on(s)) judge_target(s);
    if (goes_on(s) && !s->f->from_moon) s->replay.keeps_empty_json = has_old_json(&s->source);
    if (goes_on(s) && s->tracker != NULL && s->place.id[0] != 0) cross_fork(s);
    if (s->place.id[0] == 0) source_rules_will_copy();
    if (goes_on(s) && snapshot_open(&s->snapshot, &s->source, &s->place)) {
        report(s->f, CLI_OK, "");
        if (s->snapshot.is_full) s->forked_at = UINT64_MAX;
        bool whole = !s->snapshot.is_full || copy(s);
        readable = s->snapshot.in.rc == RC_OK || s->snapshot.in.rc == RC_IO;
        if (whole) {
            s->place = s->snapshot.place;
            s->keeps = SITE_KEEPS_NOTHING;
            stream(s);
            s->streamed_s = cli_now_s();
        }
        if (s->must_copy || (!sink_is_ok(sink) && !s->is_exact)) s->place.id[0] = 0;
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
    s->copied.tag = s->part_landmarks.tag = MEM_CONN;
    s->tracker = f->is_tracked ? mem_zalloc(MEM_CONN, sizeof *s->tracker) : NULL;
    s->replay = (struct replay){.slots = f->slots,
                                .from_cluster = f->from_cluster,
                                .from_moon = f->from_moon,
                                .tracker = s->tracker};
    replay_init(&s->replay);
    source_rules_begin();
    arena_init(&s->args);
    while (!f->stops && run_session(s) && !f->stops)
        cli_sleep(RETRY_S);
    arena_free(&s->args);
    buf_free(&s->part_landmarks);
    replay_free(&s->replay);
    source_rules_end();
    if (s->tracker != NULL) {
        tracker_end(s->tracker);
        mem_free(MEM_CONN, s->tracker, sizeof *s->tracker);
    }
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

struct slot_set follower_slots(struct follower *f)
{
    (void)pthread_mutex_lock(&f->lock);
    struct slot_set slots = f->slots;
    (void)pthread_mutex_unlock(&f->lock);
    return slots;
}

void follower_stop(struct follower *f)
{
    f->stops = true;
    (void)pthread_join(f->thread, NULL);
    (void)pthread_mutex_destroy(&f->lock);
}
