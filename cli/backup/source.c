#include "cli/backup/source.h"

#include <stdio.h>

#include "cli/copy/sink.h"
#include "shard/base/num.h"

void sources_open(struct sources *list, struct peer *node, uint64_t token, int64_t known_epoch_us)
{
    *list = (struct sources){
        .node = node, .members = members_read(node, false), .token = token, .begun_s = cli_now_s()};
    list->leased_s = list->begun_s;
    list->all = mem_zalloc(MEM_CONN, list->members.count * sizeof *list->all);
    const struct member *self = list->members.self,
                        *first = members_primary_of(&list->members, self);
    EACH_MEMBER (m, &list->members) {
        if (m->primary_id[0] != 0) continue;
        if (m->slots == 0 && m != self && (m->failed || member_peer(m)->failure != CLI_OK))
            continue;
        list->all[list->count++].member = m;
        (void)member_peer(m);
        if (m != self && m != first) continue;
        list->all[list->count - 1] = list->all[0];
        list->all[0].member = m;
    }
    clocks_survey(&list->clocks, &list->members, known_epoch_us);
}

bool sources_keep_only(struct sources *list, const char *id)
{
    size_t count = list->count;
    list->count = 0;
    for (size_t i = 0; i < count; i++)
        if (strcmp(list->all[i].member->id, id) == 0) list->all[list->count++] = list->all[i];
    return list->count > 0;
}

/* Returns the replica of `primary` with the most data. The result's `member` is NULL if no replica
 * has a complete copy. */
static struct source fullest_replica(struct sources *list, const struct member *primary)
{
    struct source best = {.member = NULL};
    double most = -1;
    EACH_MEMBER (m, &list->members) {
        if (strcmp(m->primary_id, primary->id) != 0 || primary->slots == 0) continue;
        struct peer *p = member_peer(m);
        bool asks_anyway = PEER_TRY(p, "BACKUP.STATE", "0")->type != RESP_MAP;
        if (asks_anyway && PEER_TRY(p, "BACKUP.STATE", "0", "ANYWAY")->type != RESP_MAP) continue;
        double offset =
            fields_number(PEER_TRY(p, "INFO", "replication")->text, "slave_repl_offset");
        if (offset > most)
            best = (struct source){.member = m, .stands_in = true, .asks_anyway = asks_anyway};
        if (offset > most) most = offset;
    }
    return best;
}

uint32_t sources_replace_lost(struct sources *list)
{
    size_t kept = 0;
    uint32_t slots = 0;
    for (size_t i = 0; i < list->count && list->node->failure == CLI_OK; i++) {
        const struct member *m = list->all[i].member;
        struct source other =
            m->peer->failure != CLI_OK ? fullest_replica(list, m) : (struct source){.member = NULL};
        if (other.member != NULL) {
            fprintf(stderr,
                    "%u slots are read from the replica %s, which may lack the newest writes: %s\n",
                    m->slots, other.member->address, m->peer->why);
            list->all[i] = other;
        }
        kept += list->all[i].member->peer->failure == CLI_OK;
    }
    if (kept == 0) return 0;
    kept = 0;
    for (size_t i = 0; i < list->count; i++) {
        const struct member *m = list->all[i].member;
        if (m->peer->failure == CLI_OK)
            list->all[kept++] = list->all[i];
        else
            fprintf(stderr, "%u slots are left out: %s\n", m->slots, m->peer->why);
        slots += m->peer->failure != CLI_OK ? m->slots : 0;
    }
    list->count = kept;
    return slots;
}

void sources_close(struct sources *list)
{
    clocks_free(&list->clocks);
    mem_free(MEM_CONN, list->all, list->members.count * sizeof *list->all);
    members_free(&list->members);
    sealed_forget(&list->users);
    sealed_forget(&list->settings);
    peer_forget(list->node);
}

const struct peer *sources_failed(const struct sources *list)
{
    for (size_t i = 0; i < list->count && list->node->failure == CLI_OK; i++)
        if (list->all[i].member->peer->failure != CLI_OK) return list->all[i].member->peer;
    return list->node->failure != CLI_OK ? list->node : NULL;
}

enum cli_exit sources_check(const struct sources *list)
{
    const struct peer *p = sources_failed(list);
    if (p == NULL) return CLI_OK;
    cli_progress_end();
    if (strncmp(p->why, "LOGGONE a checkpoint", 20) == 0)
        return cli_fail(CLI_NOT_FOUND, NULL, "%s: %s: %s", p->verb, p->address, p->why);
    if (strstr(p->why, "keeps no log") != NULL)
        return cli_fail(CLI_REFUSED, "`moonctl export rdb` writes its keys to a file.",
                        "%s: %s: %s", p->verb, p->address, p->why);
    return strstr(p->why, p->address) != NULL
               ? peer_check(p)
               : cli_fail(p->failure, p->next_step, "%s: %s: %s", p->verb, p->address, p->why);
}

static void refuse(struct peer *p, const char *text)
{
    (void)peer_expect(p, &(struct resp_value){.type = RESP_ERROR, .text = bytes_of(text)});
}

void source_hold(const struct sources *list, struct source *s, uint32_t seconds,
                 const struct group_copy *part)
{
    char texts[3 + SHARDS_MAX][24];
    int64_t numbers[3 + SHARDS_MAX] = {(int64_t)list->token, seconds};
    struct bytes words[4 + SHARDS_MAX] = {BYTES_LIT("BACKUP.HOLD")};
    struct buf ranges = {.tag = MEM_CONN};
    struct log_facts facts;
    uint32_t count = 2;
    if (part != NULL && journal_ranges(buf_bytes(&part->log), &ranges, &facts)) {
        const struct log_range *last =
            (const struct log_range *)(void *)(ranges.data + ranges.len) - 1;
        numbers[2] = last->generation;
        count = 4u + last->log;
        EACH_IN (const struct segment, tip, &part->segments) {
            if (tip->generation == last->generation)
                numbers[3 + tip->log] = (int64_t)tip->frames.end;
        }
    }
    for (uint32_t i = 0; i < count; i++)
        words[1 + i] = number_text(texts[i], numbers[i]);
    link_add(&s->member->peer->link, words, 1 + count);
    (void)peer_expect(s->member->peer, peer_read(s->member->peer));
    buf_free(&ranges);
}

static void replace(struct buf *b, struct bytes text)
{
    b->len = 0;
    buf_add_bytes(b, text);
}

bool source_is_loading(struct peer *node)
{
    const struct resp_value *state = PEER_TRY(node, "BACKUP.STATE", SINCE_NOW);
    struct bytes error = state->text;
    return state->type == RESP_ERROR && fields_skip(&error, "LOADING");
}

/* Copies the node's clock offsets into the part, adjusted to the agreed time. A 0.1.0 node reports
 * none. */
static void take_clock(const struct sources *list, struct source *s, const struct resp_value *state,
                       int64_t asked_us, struct group_copy *part)
{
    struct bytes lines = fields_get(state, "clock")->text;
    if (lines.len == 0) lines = BYTES_LIT("0 0\n");
    replace(&part->clock, lines);
    int64_t skew_us = clocks_skew_us(&list->clocks, s->member, asked_us,
                                     part_time_of(part, part->until_us)),
            ahead_us;
    s->step_us = skew_us == 0 ? fields_get(state, "step")->integer : 0;
    s->step_by_us = fields_get(state, "step-by")->integer;
    for (part->clock.len = 0; lines.len > 0;) {
        struct bytes line = fields_cut(&lines, '\n'), stamp = fields_cut(&line, ' ');
        if (num_parse_i64(line, &ahead_us))
            buf_addf(&part->clock, "%.*s %lld\n", BYTES_ARG(stamp), (long long)ahead_us + skew_us);
    }
}

void source_queue_question(const struct sources *list, struct source *s, int64_t since_us)
{
    s->asked_us = clocks_now_us(&list->clocks);
    link_add(
        &s->member->peer->link,
        (const struct bytes[]){BYTES_LIT("BACKUP.STATE"), NUMBER(since_us), BYTES_LIT("ANYWAY")},
        s->asks_anyway ? 3 : 2);
}

void source_take_answer(const struct sources *list, struct source *s, struct group_copy *part)
{
    struct peer *p = s->member->peer;
    const struct resp_value *state = peer_expect(p, peer_read(p)),
                            *ends = fields_get(state, "ends");
    s->logs = ends->count <= SHARDS_MAX ? ends->count : 0;
    for (uint32_t l = 0; l < s->logs; l++)
        s->ends[l] = (uint64_t)ends->items[l].integer;
    const struct resp_value *written = fields_get(state, "written"); /* 0.3.0 has none. */
    for (uint32_t l = 0; l < s->logs; l++)
        s->written[l] = l < written->count ? written->items[l].integer : 0;
    s->office = fields_get(state, "office")->integer;
    s->copied_us = fields_get(state, "copied")->integer;
    s->paused = fields_get(state, "paused")->integer != 0;
    s->undecided = fields_get(state, "undecided")->integer != 0;
    s->woke_us = fields_get(state, "woke")->integer;
    s->promoted_us = fields_get(state, "promoted")->integer;
    s->lists_leaving = fields_get(state, "promoted")->type == RESP_INTEGER;
    s->demoted_us = fields_get(state, "demoted")->integer;
    s->led_us = fields_get(state, "led")->type == RESP_INTEGER ? fields_get(state, "led")->integer
                                                               : INT64_MAX;
    s->backups = fields_get(state, "backups")->integer;
    s->origin = fields_get(state, "origin")->text;
    s->history = fields_get(state, "history")->text;
    snprintf(part->node, sizeof part->node, "%s", s->member->id);
    snprintf(part->address, sizeof part->address, "%s", s->member->address);
    part->from_replica = s->member->primary_id[0] != 0;
    part->has_lease = s->led_us == INT64_MAX;
    part->keys = (uint64_t)fields_get(state, "keys")->integer;
    part->from_us = fields_get(state, "from")->integer;
    part->until_us = fields_get(state, "until")->integer;
    const struct resp_value *async = fields_get(state, "async"); /* A node of 0.1.0 has none. */
    part->async_until_us = async->type == RESP_INTEGER ? async->integer
                           : part->from_replica        ? INT64_MAX
                                                       : 0;
    replace(&part->log, fields_get(state, "manifest")->text);
    replace(&part->slots, fields_get(state, "slots")->text);
    part->ancestry.len = 0;
    buf_addf(&part->ancestry, "%.*s %lld %.*s", BYTES_ARG(wal_identity(buf_bytes(&part->log))),
             (long long)s->copied_us, BYTES_ARG(fields_get(state, "ancestry")->text));
    take_clock(list, s, state, s->asked_us, part);
}

void source_ask(const struct sources *list, struct source *s, int64_t since_us,
                struct group_copy *part)
{
    source_queue_question(list, s, since_us);
    source_take_answer(list, s, part);
}

static bool has_committed(const struct source *s, const struct resp_value *committed)
{
    for (uint32_t l = 0; l < s->logs; l++)
        if (s->written[l] > (l < committed->count ? committed->items[l].integer : 0)) return false;
    return true;
}

bool source_await_commit(const struct source *s, double until_s)
{
    for (uint32_t pause_ms = 10;; pause_ms *= pause_ms < 200 ? 2 : 1) {
        const struct resp_value *state = PEER_TRY(s->member->peer, "BACKUP.STATE", SINCE_NOW);
        if (state->type != RESP_MAP || fields_get(state, "office")->integer != s->office)
            return false;
        if (has_committed(s, fields_get(state, "committed"))) return true;
        if (cli_now_s() > until_s || cli_interrupted) return false;
        cli_sleep(pause_ms / 1000.0);
    }
}

bool source_ranges(struct source *s, const struct group_copy *part, struct buf *ranges_out)
{
    struct log_facts facts;
    uint32_t open = 0;
    ranges_out->len = 0;
    bool ok = journal_ranges(buf_bytes(&part->log), ranges_out, &facts);
    EACH_IN (struct log_range, r, ranges_out) {
        if (r->is_open) r->to = s->ends[open++];
    }
    if (!ok || open != s->logs)
        refuse(s->member->peer, "it describes its log in a way that this moonctl cannot read");
    return s->member->peer->failure == CLI_OK;
}

static const struct resp_value *ask_frames(struct peer *p, uint32_t generation, uint32_t log,
                                           const uint64_t between[2], int64_t until_us)
{
    peer_forget(p);
    PEER_SEND(p, BYTES_LIT("BACKUP.READ"), NUMBER(generation), NUMBER(log), NUMBER(between[0]),
              NUMBER(between[1]), NUMBER(until_us));
    return peer_read(p);
}

/* Renews the WAL leases on all members while one is being read, and throttles to --max-rate. */
static void pace(struct sources *list)
{
    double now_s = cli_now_s();
    if (list->max_rate > 0 && list->begun_s + (double)list->read_bytes / list->max_rate > now_s)
        cli_sleep(list->begun_s + (double)list->read_bytes / list->max_rate - now_s);
    if (now_s - list->leased_s < SOURCE_LEASE_S / 10.0) return;
    list->leased_s = now_s;
    for (size_t i = 0; i < list->count; i++)
        source_hold(list, &list->all[i], SOURCE_LEASE_S, NULL);
}

static bool is_about_files(struct bytes error)
{
    return fields_skip(&error, "IOERR") || fields_skip(&error, "LOGGONE");
}

/* Has the member scrub its files, and fails its connection. */
static void meet_damage(struct sources *list, const struct source *s,
                        const struct resp_value *reply)
{
    struct peer *p = s->member->peer;
    char error[160] = "LOGGONE its log is damaged, or is not the one that was read before";
    if (reply->type == RESP_ERROR) snprintf(error, sizeof error, "%.*s", BYTES_ARG(reply->text));
    double scrubs = fields_number(PEER_TRY(p, "INFO", "persistence")->text, "scrubs");
    if (PEER_TRY(p, "BACKUP.NOTE", "0", "0", "DAMAGE")->type != RESP_ERROR) {
        list->damaged = s->member;
        list->scrubs = scrubs;
    }
    refuse(p, error);
}

bool sources_await_repair(struct sources *list)
{
    if (list->damaged == NULL || !peer_connect(list->damaged->peer)) return false;
    struct peer *p = list->damaged->peer;
    fprintf(stderr,
            "%s has not given an intact WAL; waiting until it has checked and repaired it\n",
            list->damaged->address);
    for (double end_s = cli_now_s() + SOURCE_LEASE_S; !cli_interrupted && cli_now_s() < end_s;) {
        cli_sleep(0.2);
        peer_forget(p);
        struct bytes info = PEER_TRY(p, "INFO", "persistence")->text;
        if (p->failure != CLI_OK || fields_number(info, "aof_rewrites_consecutive_failures") > 0)
            return false;
        if (fields_number(info, "scrubs") > list->scrubs &&
            fields_number(info, "scrub_damage_left") == 0)
            return true;
    }
    return false;
}

bool source_read(struct sources *list, struct source *s, const struct log_range *range,
                 int64_t until_us, struct log_frames *seen, size_t bytes_max, struct buf *out)
{
    struct peer *p = s->member->peer;
    while (seen->end < range->to && p->failure == CLI_OK) {
        if (out->len >= bytes_max) return true;
        pace(list);
        const uint64_t between[2] = {seen->end, range->to};
        const struct resp_value *reply = ask_frames(p, range->generation, range->log, between,
                                                    range->is_open ? until_us : INT64_MAX);
        struct bytes frames = reply->text;
        if (reply->type == RESP_ERROR ? is_about_files(frames)
                                      : !journal_check_frames(frames, seen)) {
            meet_damage(list, s, reply);
            break;
        }
        frames = peer_expect(p, reply)->text;
        if (frames.len == 0) break;
        buf_add_bytes(out, frames);
        list->read_bytes += frames.len;
    }
    return false;
}

bool source_has(struct source *s, const struct segment *segment)
{
    const uint64_t between[2] = {segment->frames.last_lsn, segment->frames.last_lsn + 1};
    const struct resp_value *reply =
        ask_frames(s->member->peer, segment->generation, segment->log, between, INT64_MAX);
    uint32_t crc;
    return reply->type == RESP_BULK && journal_first_checksum(reply->text, &crc) &&
           crc == segment->frames.chain;
}

/* The times are converted to each member's own clock. */
void sources_note(struct sources *list, int64_t backup_us, int64_t archived_us)
{
    EACH_MEMBER (m, &list->members) {
        if (m->failed) continue;
        struct peer *p = member_peer(m);
        int64_t skew_us = clocks_known_skew_us(&list->clocks, m);
        PEER_SEND(p, BYTES_LIT("BACKUP.NOTE"), NUMBER(backup_us + skew_us),
                  NUMBER(archived_us != 0 ? archived_us + skew_us : 0));
        (void)peer_read(p);
    }
}

void sources_note_event(struct sources *list, const char *word)
{
    EACH_MEMBER (m, &list->members) {
        if (!m->failed) (void)PEER_TRY(member_peer(m), "BACKUP.NOTE", "0", "0", word);
    }
}

struct seed {
    char host[256];
    uint32_t port;
};

void seeds_remember(struct buf *seeds, const struct members *members)
{
    uint32_t slots = 0;
    EACH_MEMBER (m, members) {
        slots += m->slots;
    }
    /* A node without an id is loading, and one that knows of no slots has left its cluster. */
    if (!members->cluster || slots == 0 || members->all[0].id[0] == 0) return;
    seeds->len = 0;
    EACH_MEMBER (m, members) {
        struct seed s = {.port = m->own.target.port};
        snprintf(s.host, sizeof s.host, "%s", m->own.target.host);
        buf_add(seeds, &s, sizeof s);
    }
}

/* A cluster may shrink to one node, and that may then leave cluster mode. */
static bool knows_its_cluster(const struct buf *seeds, struct peer *p)
{
    if (seeds->len == 0) return true;
    const struct resp_value *info = PEER_TRY(p, "CLUSTER", "INFO");
    if (info->type == RESP_ERROR) return COUNT_IN(struct seed, seeds) == 1;
    return (fields_number(info->text, "cluster_known_nodes") > 1 ||
            fields_number(info->text, "cluster_slots_assigned") > 0) &&
           !source_is_loading(p);
}

/* Try the given address first, since it may be a DNS name that follows the cluster. But it may also
 * be a node that has left the cluster. */
bool seeds_connect(const struct buf *seeds, struct peer *p, const struct target *given)
{
    static struct seed chosen;
    p->target = *given;
    if (peer_connect(p) && knows_its_cluster(seeds, p)) return true;
    EACH_IN (const struct seed, s, seeds) {
        chosen = *s;
        p->target.host = chosen.host;
        p->target.port = chosen.port;
        p->target.socket = NULL;
        if (peer_connect(p) && knows_its_cluster(seeds, p)) return true;
    }
    p->target = *given;
    return peer_connect(p);
}

void sources_read_definitions(struct sources *list, struct manifest *m)
{
    const struct resp_value *users = PEER_CALL(list->node, "ACL", "LIST");
    m->users.len = m->settings.len = 0;
    for (uint32_t i = 0; i < users->count; i++)
        buf_addf(&m->users, "%.*s\n", BYTES_ARG(users->items[i].text));
    sealed_make(list->node, &list->users, &m->users);
    if (!list->members.cluster) return;
    const struct resp_value *settings = PEER_CALL(list->node, "CLUSTER", "DEFINITIONS", "SETTINGS");
    for (uint32_t i = 0; settings->type == RESP_MAP && i < settings->count; i++)
        buf_addf(&m->settings, "%.*s %.*s\n", BYTES_ARG(settings->items[2 * i].text),
                 BYTES_ARG(settings->items[2 * i + 1].text));
    sealed_make(list->node, &list->settings, &m->settings);
}
