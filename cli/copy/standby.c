/* cli/copy/standby.c: see standby.h. A standby is EMPTY until it has loaded an RDB file of each of the
 * source's primaries. Each file names a note in its group's changes, and the events before that are
 * skipped. Once all notes have passed, the standby is whole. */
#include "cli/copy/standby.h"

#include <stdio.h>

#include "cli/backup/store.h"
#include "cli/copy/batch.h"
#include "cli/copy/check.h"
#include "cli/copy/dead_letters.h"
#include "cli/copy/definitions.h"
#include "cli/copy/replay.h"
#include "shard/base/clock.h"
#include "shard/base/num.h"
#include "shard/base/rng.h"
#include "shard/base/xxh3.h"
#include "shard/resp/parse.h"

#define RETRY_S 0.3
#define SLICE_S 0.2
#define NOTE_S 1.0
#define FACTS_S 0.02
#define ADVANCE_S 1.0
#define STUCK_S 60.0
#define DOUBTS_MAX 5u /* A place that is missed while slots move is found at the next try. */
#define HELD_BYTES_MAX (512u << 20)
#define NOTES_MAX 64u

enum stage { UNKNOWN, EMPTY, LOADS, CATCHES_UP, WHOLE };
struct asked { /* A note that was asked of each primary. */
    uint64_t id;
    double asked_s;
    uint32_t missing;
};
struct standby {
    struct import *im;
    enum stage stage;
    struct sink *sink;
    struct place place;
    struct replay replay; /* For definitions. */
    uint32_t doubts;
    char trouble[700], copy_cause[700];
    double retry_s, saved_s, advanced_s, noted_s, facts_s, reported_s, copy_s, copy_rest_s;
    uint64_t awaited; /* A hash of the first held event at the end of the changes, or 0. */
    double awaited_s;
    struct buf to_confirm; /* The cursor for the next CDC.SLOT ADVANCE. */
    bool is_unsaved;

    /* The copy. `notes` has a struct standby_note for each file whose moment is still to come. */
    struct buf files, notes;
    struct peer loading;
    struct snapshot snapshot;
    bool is_loading;
    uint64_t layout, keys;

    uint64_t next_id;
    struct asked asked[NOTES_MAX];
    struct check check;
};
struct file { /* One that is still to be loaded. */
    char host[256];
    uint32_t port;
    struct slot_set slots;
};

const char *standby_name(const struct site *standby)
{
    static char name[40];
    snprintf(name, sizeof name, STANDBY_PREFIX "%.12s", standby->name);
    return name;
}

static uint64_t wall_ms_of(double time_s)
{
    return (uint64_t)((double)clock_wall_us(&clock_real) / 1000 - (cli_now_s() - time_s) * 1000);
}

/* Always returns false. */
static bool note_trouble(struct standby *s, const char *why)
{
    if (strcmp(s->trouble, why) != 0 && !cli_interrupted)
        (void)cli_fail(CLI_FAILED, NULL, "import: %s; trying again", why);
    snprintf(s->trouble, sizeof s->trouble, "%s", why);
    s->retry_s = cli_now_s() + RETRY_S;
    s->awaited = 0;
    return false;
}

static void close_file(struct standby *s)
{
    if (s->is_loading) snapshot_close(&s->snapshot);
    s->is_loading = false;
    peer_close(&s->loading);
}

static bool copy_again(struct standby *s, struct bytes why)
{
    cli_progress_end();
    fprintf(stderr, "all keys are copied again: %.*s\n", BYTES_ARG(why));
    snprintf(s->copy_cause, sizeof s->copy_cause, "%.*s", BYTES_ARG(why));
    close_file(s);
    s->stage = EMPTY;
    return false;
}

/* ---- The copy */

/* Returns 0 if a primary does not answer, or keys are moving. */
static uint64_t layout_of(struct standby *s)
{
    uint64_t sum = 0, number;
    EACH_FEED (f, s->im) {
        struct bytes info =
            feed_connect(f) ? PEER_TRY(&f->peer, "SITE", "INFO")->text : BYTES_LIT("");
        if (!num_parse_u64(fields_text(info, "site_layout"), &number) || number == 0) return 0;
        sum += number;
    }
    return sum;
}

static bool may_fit(struct standby *s)
{
    double room = 0, need = 0;
    EACH_FEED (f, s->im) {
        if (feed_connect(f))
            need +=
                fields_number(PEER_TRY(&f->peer, "INFO", "memory")->text, "used_memory_dataset");
    }
    EACH_LANE (l, s->sink) {
        struct bytes info = SINK_CALL(s->sink, l, 0, BYTES_LIT("INFO"), BYTES_LIT("all"))->text;
        if (fields_number(info, "maxmemory") == 0 || fields_number(info, "offload_enabled") != 0)
            return true;
        room += fields_number(info, "maxmemory");
    }
    if (need <= room) return true;
    return peer_fail(
        &s->sink->entry, CLI_REFUSED, "Give the target more memory, or more primaries.",
        "OOM the source has %.0f MB of data, and the target's maxmemory is %.0f MB. It "
        "keeps the keys that it has",
        need / 1e6, room / 1e6);
}

/* A new CDC slot begins outside all transactions. */
static bool begin_slot(struct standby *s, struct peer *source)
{
    const char *name = standby_name(&s->im->to);
    (void)PEER_TRY(source, "CDC.SLOT", "DROP", name);
    const struct resp_value *made =
        PEER_TRY(source, "CDC.SLOT", "CREATE", name, "$", s->im->from_cluster ? "CLUSTER" : NULL);
    if (source->failure != CLI_OK) return note_trouble(s, source->why);
    if (made->type == RESP_ERROR) return note_trouble(s, cli_keep(made->text));
    s->place.cursor.len = s->place.held.len = s->to_confirm.len = 0;
    buf_addf(&s->place.cursor, "@%s", name);
    return true;
}

/* Only a whole copy is set aside, so no broken one can push it out. */
static bool empty_target(struct standby *s)
{
    const struct slot_set all = slot_set_all();
    struct bytes info =
        SINK_CALL(s->sink, s->sink->lanes, 0, BYTES_LIT("SITE"), BYTES_LIT("INFO"))->text;
    if (fields_number(info, "site_slots_incomplete") == 0) site_set_aside(s->sink, SITE_KEEPS_ALL);
    site_note_gaps(s->sink, &all, true);
    EACH_LANE (l, s->sink) {
        sink_send_to(s->sink, l, 0, &BYTES_LIT("FLUSHALL"), 1);
    }
    check_note_copied(&s->check, s->sink, &all);
    s->place.number = (uint64_t)clock_wall_us(&clock_real);
    s->place.equal_ms = s->keys = 0;
    s->im->equal_s = 0;
    return sink_drain(s->sink);
}

static bool begin_copy(struct standby *s, struct peer *source)
{
    struct slot_set covered = {{0}};
    if (cli_now_s() < s->copy_s) return note_trouble(s, s->copy_cause);
    if (!may_fit(s) || !begin_slot(s, source)) return false;
    /* The primaries are listed between two equal layouts, so their slots are those of the files. */
    s->layout = layout_of(s);
    (void)feeds_follow_topology(s->im);
    s->files.len = s->notes.len = 0;
    EACH_FEED (f, s->im) {
        struct file file = {.port = f->peer.target.port, .slots = f->slots};
        memcpy(file.host, f->host, sizeof file.host);
        buf_add(&s->files, &file, sizeof file);
        slot_set_unite(&covered, &f->slots);
    }
    if (s->layout == 0 || s->layout != layout_of(s) || slot_set_count(&covered) < SLOT_COUNT)
        return note_trouble(s, "a primary of the source does not answer, or its keys are moving");
    s->copy_s = cli_now_s() + s->copy_rest_s;
    s->copy_rest_s += s->copy_rest_s < 60 ? 1 + s->copy_rest_s / 2 : 0;
    snprintf(s->copy_cause, sizeof s->copy_cause, "a copy has broken off");
    if (!empty_target(s)) return false;
    s->stage = LOADS;
    return true;
}

static void take_from_file(struct standby *s, enum rdb_what what)
{
    const struct rdb_file *file = &s->snapshot.file;
    struct buf args = {.tag = MEM_CONN};
    struct wal_record u;
    if (what == RDB_FUNCTIONS) library_load(s->sink, file->value);
    if (what == RDB_KEY) {
        dead_letters_notice(s->sink, &s->snapshot.tag_rules, file->key);
        sink_replace(s->sink, &s->snapshot);
        s->keys++;
    }
    if (what != RDB_ABOUT) return;
    if (bytes_is(file->key, NOTE_FIELD) && file->value.len == sizeof(struct standby_note))
        buf_add_bytes(&s->notes, file->value);
    if (bytes_is(file->key, RECORD_FIELD) && record_of_field(file->value, &args, &u))
        replay_definition_anew(&s->replay, &u);
    buf_free(&args);
}

static bool load(struct standby *s)
{
    const struct file *file = (struct file *)(void *)(s->files.data + s->files.len) - 1;
    size_t notes = s->notes.len;
    enum rdb_what what = RDB_ABOUT;
    bool is_first = !s->is_loading;
    if (is_first) {
        s->loading.target = s->im->source.target;
        s->loading.target.host = file->host;
        s->loading.target.port = file->port;
        s->is_loading = true;
        if (peer_connect(&s->loading) && s->im->from_cluster) peer_ask_node_only(&s->loading);
        if (!snapshot_open_for_standby(&s->snapshot, &s->loading,
                                       bytes_view(&file->slots, sizeof file->slots)))
            what = RDB_BAD;
    }
    for (double end_s = cli_now_s() + SLICE_S; what != RDB_END && what != RDB_BAD &&
                                               sink_is_ok(s->sink) &&
                                               (!s->snapshot.is_past_head || cli_now_s() < end_s);)
        take_from_file(s, what = snapshot_next(&s->snapshot));
    if (!sink_drain(s->sink)) return false;
    if (what == RDB_BAD)
        return note_trouble(s, s->loading.why) || copy_again(s, bytes_of(s->trouble));
    if (is_first && s->notes.len == notes)
        return copy_again(s, BYTES_LIT("a primary of the source has stopped serving"));
    if (what != RDB_END) return true;
    close_file(s);
    s->files.len -= sizeof *file;
    if (s->files.len == 0) s->stage = CATCHES_UP;
    return true;
}

/* Keys that have moved between two files may be in both or in neither. */
static bool has_kept_layout(struct standby *s)
{
    uint64_t layout = layout_of(s);
    if (layout == 0) return note_trouble(s, "a primary of the source does not answer");
    if (layout != s->layout) return copy_again(s, BYTES_LIT("keys have moved during the copy"));
    s->layout = 0;
    return true;
}

/* ---- Reading the changes */

/* Returns true if the group's RDB file has the writes of this event. */
static bool is_in_file(struct standby *s, const struct standby_event *e)
{
    EACH_IN (struct standby_note, n, &s->notes) {
        if (n->group != e->group) continue;
        if (e->kind == EVENT_NOTE && bytes_equal(event_key(e), bytes_view(n, sizeof *n))) {
            s->notes.len -= sizeof *n;
            memmove(n, s->notes.data + s->notes.len, sizeof *n);
        }
        return true;
    }
    return false;
}

/* Appends a transaction's writes to the held events, and then those of its events that stand alone. */
static bool take_events(struct standby *s, const struct resp_value *items, uint32_t count)
{
    struct buf alone = {.tag = MEM_CONN}, *held = &s->place.held;
    bool ok = true, begins = true;
    for (uint32_t i = 0; i <= count && ok; i++) {
        struct standby_event head = {.begins = true};
        ok = i == count || items[i].text.len >= sizeof head;
        if (ok && i < count) memcpy(&head, items[i].text.data, sizeof head);
        if (head.begins && alone.len > 0) buf_add_bytes(held, buf_bytes(&alone));
        if (head.begins) alone.len = 0;
        begins |= head.begins;
        ok = ok && (i == count || (head.body_bytes < items[i].text.len &&
                                   event_size(&head) == items[i].text.len));
        if (!ok || i == count) break;
        struct buf *to = event_stands_alone(&head) ? &alone : held;
        struct standby_event *e =
            memcpy(buf_room(to, items[i].text.len), items[i].text.data, items[i].text.len);
        e->is_copied = is_in_file(s, e);
        if (e->is_copied && e->kind != EVENT_PART) continue;
        e->begins = begins || to == &alone;
        begins &= to == &alone;
        to->len += items[i].text.len;
    }
    buf_free(&alone);
    return ok;
}

static void take_note(struct standby *s, struct bytes key, bool is_exact)
{
    struct standby_note note;
    if (key.len != sizeof note) return;
    memcpy(&note, key.data, sizeof note);
    struct asked *a = &s->asked[note.id % NOTES_MAX];
    if (a->id == note.id && --a->missing == 0 && a->asked_s > s->im->equal_s)
        s->im->equal_s = a->asked_s;
    check_at_note(&s->check, s->sink, note, is_exact && s->stage == WHOLE);
}

static void apply_alone(struct standby *s, const struct standby_event *e, bool is_exact)
{
    static const struct resp_limits limits = {
        .multibulk_max = INT32_MAX, .bulk_max = INT64_MAX / 4, .authenticated = true};
    struct resp_parser parser = {.resume_at = 0};
    struct resp_request c = {.argc = 0};
    struct arena args;
    uint64_t engine, kind;
    if (e->kind == EVENT_NOTE) {
        take_note(s, event_key(e), is_exact);
        return;
    }
    arena_init(&args);
    bool ok =
        resp_parse(&parser, &limits, &args, event_body(e).data, e->body_bytes, &c) == RESP_DONE;
    if (ok && e->kind == EVENT_FUNCTIONS)
        (void)definition_call(s->sink, 0, c.argv, c.argc);
    else if (ok && c.argc >= 2 && num_parse_u64(c.argv[0], &engine) &&
             num_parse_u64(c.argv[1], &kind))
        replay_record(&s->replay, &(struct wal_record){.engine = (uint8_t)engine,
                                                       .db = e->db,
                                                       .kind = (uint32_t)kind,
                                                       .slot = UINT16_MAX,
                                                       .args = c.argv + 2,
                                                       .argc = c.argc - 2});
    arena_free(&args);
}

/* True if the target can repeat each event on one primary. */
static bool prepare(struct standby *s, const struct buf *batch)
{
    EACH_EVENT (e, batch) {
        if (e->kind != EVENT_DATABASES)
            dead_letters_notice(s->sink, &s->im->tag_rules, event_key(e));
        struct bytes rest = event_body(e), from = {0};
        uint64_t len;
        if (e->kind != EVENT_RENAME || !fields_skip(&rest, "*3\r\n$6\r\nRENAME\r\n$")) continue;
        if (!num_parse_u64(fields_cut(&rest, '\n'), &len) || !bytes_take(&rest, len, &from) ||
            sink_lane(s->sink, from) != sink_lane(s->sink, event_key(e)))
            return false;
    }
    return true;
}

static bool commit(struct standby *s, const struct buf *batch)
{
    struct buf why = {.tag = MEM_CONN};
    s->place.equal_ms = s->im->equal_s > 0 ? wall_ms_of(s->im->equal_s) : s->place.equal_ms;
    bool ok = place_commit(s->sink, &s->place, batch, &why);
    if (why.len > 0) (void)copy_again(s, buf_bytes(&why));
    buf_free(&why);
    s->saved_s = cli_now_s();
    s->is_unsaved = !ok;
    return ok;
}

/* Applies all that is ready. What stands alone can be repeated, so it needs no transaction. */
static bool apply_held(struct standby *s)
{
    struct buf batch = {.tag = MEM_CONN}, *held = &s->place.held;
    bool ok = true;
    for (bool goes_on = true; ok && goes_on; batch.len = 0) {
        if (!batch_take(held, &batch) || !prepare(s, &batch))
            ok = copy_again(s, BYTES_LIT("the target cannot repeat a flush, swap or rename"));
        if (ok && batch.len > 0) ok = commit(s, &batch);
        goes_on = false;
        EACH_EVENT (e, held) {
            if (!ok || !event_stands_alone(e)) continue;
            size_t size = event_size(e), at = (size_t)((uint8_t *)e - held->data);
            apply_alone(s, e, at == 0);
            memmove(e, held->data + at + size, held->len - at - size);
            held->len -= size;
            ok = goes_on = sink_is_ok(s->sink);
            break;
        }
    }
    buf_free(&batch);
    return ok;
}

static bool has_half_of_file(const struct standby *s)
{
    EACH_EVENT (e, &s->place.held) {
        if (e->is_copied) return true;
    }
    return s->notes.len > 0;
}

static bool become_whole(struct standby *s)
{
    if (!commit(s, &(struct buf){.len = 0})) return false;
    sink_expect(s->sink,
                SINK_CALL(s->sink, s->sink->lanes, 0, BYTES_LIT("SITE"), BYTES_LIT("WHOLE")),
                BYTES_LIT("this import"));
    if (sink_is_ok(s->sink)) s->stage = WHOLE;
    return sink_is_ok(s->sink);
}

/* True if all groups have long been at the end of their changes, and a transaction still lacks a part. */
static bool is_stuck(struct standby *s)
{
    const struct buf *held = &s->place.held;
    uint64_t first =
        held->len == 0 ? 0 : xxh3(bytes_view(held->data, event_size((const void *)held->data)));
    if (first != s->awaited) s->awaited_s = cli_now_s();
    s->awaited = first;
    return first != 0 && cli_now_s() > s->awaited_s + STUCK_S;
}

static bool read_changes(struct standby *s, struct peer *source)
{
    double asked_s = cli_now_s();
    PEER_SEND(source, BYTES_LIT("CDC.READ"), BYTES_LIT("*"), buf_bytes(&s->place.cursor),
              BYTES_LIT("FORMAT"), BYTES_LIT("STANDBY"), BYTES_LIT("LIMIT"), BYTES_LIT("10000"),
              BYTES_LIT("BLOCK"), bytes_of(s->im->hurries ? "1" : "100"));
    const struct resp_value *reply = peer_read(source);
    if (source->failure != CLI_OK) return note_trouble(s, source->why);
    if (reply->type == RESP_ERROR &&
        (bytes_begins(reply->text, "CURSORTOOOLD") || bytes_begins(reply->text, "ERR ")))
        return copy_again(s, reply->text);
    if (reply->count == 0) return note_trouble(s, cli_keep(reply->text));
    s->is_unsaved |= !bytes_equal(reply->items[0].text, buf_bytes(&s->place.cursor));
    s->place.cursor.len = 0;
    buf_add_bytes(&s->place.cursor, reply->items[0].text);
    bool is_end = reply->count == 1;
    if (!take_events(s, reply->items + 1, reply->count - 1) || s->place.held.len > HELD_BYTES_MAX) {
        standby_reconnect(s);
        return note_trouble(s, "too many changes wait for a group of the source, or are malformed");
    }
    if (is_end && s->notes.len > 0)
        return copy_again(s, BYTES_LIT("a failover has undone writes that were copied"));
    if (!apply_held(s)) return false;
    if (is_end && is_stuck(s)) return copy_again(s, BYTES_LIT("a transaction lacks a part"));
    if (is_end && s->place.held.len == 0) s->im->equal_s = asked_s;
    if (s->stage == CATCHES_UP && !has_half_of_file(s)) return become_whole(s);
    return !s->is_unsaved || cli_now_s() < s->saved_s + 1 || commit(s, &(struct buf){.len = 0});
}

/* ---- What is due from time to time */

/* While the changes never end, notes tell how far they are behind. Others bring facts to compare. */
static void ask_notes(struct standby *s)
{
    double now_s = cli_now_s();
    struct asked *a = &s->asked[s->next_id % NOTES_MAX];
    bool measures = now_s > s->im->equal_s + NOTE_S && now_s > s->noted_s + NOTE_S;
    bool compares = now_s > s->facts_s && check_wants_facts(&s->check) && s->sink->refused == 0 &&
                    now_s < s->im->equal_s + 3 * NOTE_S;
    if (s->im->hurries || (!measures && !compares)) return;
    if (measures) *a = (struct asked){.id = s->next_id, .asked_s = s->noted_s = now_s};
    uint64_t id = measures ? s->next_id++ : s->next_id + (++s->check.asked << 32);
    EACH_FEED (f, s->im) {
        a->missing += measures;
        if (f->peer.failure == CLI_OK && feed_connect(f))
            check_ask(&s->check, &f->peer, id, measures, compares);
    }
    /* A primary rests between the slices of a round. */
    s->facts_s = cli_now_s() + (now_s < s->check.asked_s + NOTE_S ? FACTS_S : NOTE_S);
}

static void confirm(struct standby *s, struct peer *source)
{
    if (cli_now_s() < s->advanced_s + ADVANCE_S) return;
    s->advanced_s = cli_now_s();
    if (s->to_confirm.len > 0) {
        PEER_SEND(source, BYTES_LIT("CDC.SLOT"), BYTES_LIT("ADVANCE"),
                  bytes_of(standby_name(&s->im->to)), buf_bytes(&s->to_confirm));
        /* A node whose slot was dropped goes on serving the cursor until its next checkpoint. */
        if (bytes_begins(peer_read(source)->text, "ERR no such slot")) {
            PEER_SEND(source, BYTES_LIT("CDC.SLOT"), BYTES_LIT("CREATE"),
                      bytes_of(standby_name(&s->im->to)), buf_bytes(&s->to_confirm));
            (void)peer_read(source);
        }
    }
    s->to_confirm.len = 0;
    if (!s->is_unsaved) buf_add_bytes(&s->to_confirm, buf_bytes(&s->place.cursor));
    s->place.members.len = 0;
    buf_add_bytes(&s->place.members, buf_bytes(&s->im->source_members));
    /* After CLUSTER ENABLE by hand, the slot would show the keys that move away as deleted. */
    if (s->place.cursor.data[0] == '1' && COUNT_IN(struct feed *, &s->im->feeds) > 1 &&
        s->im->equal_s > s->advanced_s - ADVANCE_S && s->doubts++ > 0)
        (void)copy_again(s, BYTES_LIT("the source has become a cluster"));
}

static bool follow(struct standby *s, struct peer *source)
{
    if (s->stage == CATCHES_UP && s->layout != 0) return has_kept_layout(s);
    if (!read_changes(s, source)) return false;
    if (s->stage != WHOLE) return true;
    confirm(s, source);
    ask_notes(s);
    if (s->im->equal_s > s->reported_s + SLICE_S)
        site_report_lag(s->sink, s->reported_s = s->im->equal_s);
    return !check_wants_repair(&s->check) ||
           copy_again(s, BYTES_LIT("the target differs from its source"));
}

/* ---- Steps */

void standby_reconnect(struct standby *s)
{
    if (s->sink != NULL) s->im->refused += s->sink->refused;
    sink_close(s->sink);
    s->sink = NULL;
    close_file(s);
    check_forget_facts(&s->check);
    if (s->stage != EMPTY) s->stage = UNKNOWN;
}

static bool find_place(struct standby *s)
{
    struct bytes info =
        SINK_CALL(s->sink, s->sink->lanes, 0, BYTES_LIT("SITE"), BYTES_LIT("INFO"))->text;
    bool is_placed = fields_number(info, "site_resumes") != 0;
    if (is_placed && place_recover(s->sink, &s->place)) {
        s->stage = WHOLE;
        s->doubts = 0;
        s->notes.len = s->to_confirm.len = s->is_unsaved = 0;
        return true;
    }
    if (!sink_is_ok(s->sink)) return false;
    if (is_placed && ++s->doubts < DOUBTS_MAX) {
        standby_reconnect(s);
        return note_trouble(s, "the target lacks its place in the source's changes");
    }
    s->doubts = 0;
    s->stage = EMPTY;
    return !is_placed || copy_again(s, BYTES_LIT("a primary of the target has lost writes"));
}

static bool step(struct standby *s)
{
    if (s->sink == NULL) {
        s->replay.sink = s->sink = place_open_sink(&s->im->target, s->im->epoch);
        s->sink->may_pass |= s->sink->entry.failure == CLI_REFUSED;
        s->sink->skips_refused = s->im->skips_refused;
    }
    if (!sink_is_ok(s->sink)) return false;
    if (s->stage == UNKNOWN) return find_place(s) && step(s);
    if (s->stage == LOADS) return load(s);
    struct peer *source = feeds_reach_source(s->im);
    if (source == NULL)
        return note_trouble(s,
                            s->im->source.failure != CLI_OK ? s->im->source.why : FEEDS_OTHER_DATA);
    return s->stage == EMPTY ? begin_copy(s, source) : follow(s, source);
}

enum cli_exit standby_step(struct standby *s)
{
    if (cli_now_s() < s->retry_s) {
        cli_sleep(0.02);
        return CLI_OK;
    }
    if (step(s)) s->trouble[0] = 0;
    if (s->sink == NULL || sink_is_ok(s->sink)) return CLI_OK;
    /* A node that has left the target is no standby any more. The import then finds another. */
    if (!s->sink->may_pass && strstr(s->sink->entry.why, "NOPERM This site") == NULL)
        return peer_check(&s->sink->entry);
    (void)note_trouble(s, s->sink->entry.why);
    standby_reconnect(s);
    return CLI_OK;
}

bool standby_follows(const struct standby *s, uint64_t *keys_out)
{
    *keys_out = s->keys;
    return s->stage == WHOLE && s->trouble[0] == 0;
}

void standby_describe(const struct standby *s, struct buf *out)
{
    bool follows = standby_follows(s, &(uint64_t){0});
    uint64_t refused = s->im->refused + (s->sink != NULL ? s->sink->refused : 0);
    EACH_FEED (f, s->im) {
        buf_addf(out, "%s:%u %s %s %llu %d %llu %s\n", f->host, f->peer.target.port,
                 slot_set_text(&f->slots).text,
                 follows              ? "following"
                 : s->trouble[0] != 0 ? "connecting"
                                      : "copying",
                 (unsigned long long)s->keys,
                 follows && cli_now_s() < s->im->equal_s + SLICE_S ? 0 : -1,
                 (unsigned long long)refused, s->trouble);
    }
}

struct standby *standby_new(struct import *im)
{
    struct standby *s = mem_zalloc(MEM_CONN, sizeof *s);
    uint32_t id;
    s->im = im;
    s->loading = PEER("import");
    s->to_confirm.tag = s->files.tag = s->notes.tag = s->check.facts.tag = MEM_CONN;
    rng_secret(&id, sizeof id);
    s->next_id = id;
    place_init(&s->place);
    buf_add_bytes(&s->place.members, buf_bytes(&im->source_members));
    replay_init(&s->replay);
    return s;
}

void standby_forget_batch(struct standby *s)
{
    if (s->sink != NULL && s->stage == WHOLE) (void)commit(s, &(struct buf){.len = 0});
}

void standby_drop_slot(struct standby *s)
{
    struct peer *source = feeds_reach_source(s->im);
    if (source != NULL) (void)PEER_TRY(source, "CDC.SLOT", "DROP", standby_name(&s->im->to));
}

void standby_free(struct standby *s)
{
    if (s == NULL) return;
    standby_reconnect(s);
    place_free(&s->place);
    replay_free(&s->replay);
    buf_free(&s->to_confirm);
    buf_free(&s->files);
    buf_free(&s->notes);
    buf_free(&s->check.facts);
    mem_free(MEM_CONN, s, sizeof *s);
}

/* ---- Without a running import */

bool standby_find_source(struct peer *source, const struct peer *target, const char *name)
{
    struct sink *sink = sink_open(target);
    struct peer other = {.verb = source->verb, .target = source->target, .link.fd = -1};
    struct place place;
    bool found = false;
    place_init(&place);
    (void)place_peek(sink, &place);
    for (struct bytes rest = buf_bytes(&place.members); !found && rest.len > 0;)
        found = target_set_address(&other.target, fields_cut(&rest, ' ')) && peer_connect(&other) &&
                site_names_match(site_of(&other).name, name);
    if (found) source->target = other.target;
    peer_close(&other);
    place_free(&place);
    sink_close(sink);
    return found && peer_connect(source);
}

bool standby_finish(struct import *im, struct buf *said)
{
    struct place place;
    struct buf why = {.tag = MEM_CONN};
    bool is_whole = false, is_known = false;
    if (!site_resume(&im->target, &im->to, NULL, said)) return false;
    place_init(&place);
    for (uint32_t tries = 0; !is_whole && tries < DOUBTS_MAX; tries++) {
        struct sink *sink = place_open_sink(&im->target, im->to.epoch);
        is_whole = place_recover(sink, &place);
        if (is_whole) /* As in standby_forget_batch(). */
            (void)place_commit(sink, &place, &(struct buf){.len = 0}, &why);
        is_known = sink_is_ok(sink);
        is_whole &= is_known;
        if (!is_known && tries + 1 == DOUBTS_MAX)
            buf_addf(said,
                     "the last changes cannot be finished: %s. Mend that, and run this again\n",
                     sink->entry.why);
        sink_close(sink);
        if (!is_whole) cli_sleep(RETRY_S);
    }
    if (is_known && !is_whole)
        buf_addf(said,
                 "WARNING: a primary of the target has lost writes, so transactions may be in "
                 "part\n");
    buf_free(&why);
    im->epoch = im->to.epoch;
    im->equal_ms = is_whole ? place.equal_ms : 0;
    place_free(&place);
    return is_known;
}
