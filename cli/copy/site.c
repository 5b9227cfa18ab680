/* cli/copy/site.c: reads and changes the roles of sites, and copies users (see site.h). */
#include "cli/copy/site.h"

#include <stdio.h>

#include "shard/base/clock.h"
#include "shard/resp/job.h"

#define SPREAD_S 5.0
#define ASIDE_S 600.0

struct site site_of(struct peer *p)
{
    const struct resp_value *reply = PEER_TRY(p, "SITE", "INFO");
    struct site s = {.name = SITE_UNNAMED};
    if (reply->type == RESP_ERROR && sink_error_is_final(reply->text)) return s;
    if (reply->type == RESP_ERROR && strncmp((const char *)reply->text.data, "NOPERM", 6) != 0)
        (void)peer_expect(p, reply);
    struct bytes info = reply->text;
    if (reply->type == RESP_ERROR || !bytes_is(fields_text(info, "site_supported"), "1")) return s;
    s.is_kept = true;
    s.is_standby = bytes_is(fields_text(info, "site_role"), "standby");
    s.is_closed = bytes_is(fields_text(info, "site_closed"), "1");
    s.has_misnamed_letters = bytes_is(fields_text(info, "site_dead_letters_misnamed"), "1");
    s.has_notes = fields_number(info, "site_notes") != 0;
    s.has_places = fields_number(info, "site_places") != 0;
    s.resumes = s.is_standby && fields_number(info, "site_resumes") != 0;
    s.version = (uint64_t)fields_number(info, "site_version");
    s.epoch = (uint64_t)fields_number(info, "site_epoch");
    snprintf(s.name, sizeof s.name, "%.*s", BYTES_ARG(fields_text(info, "site_name")));
    snprintf(s.peer, sizeof s.peer, "%.*s", BYTES_ARG(fields_text(info, "site_peer")));
    return s;
}

void site_ancestry_of(struct peer *p, struct ancestry *out)
{
    ancestry_parse(fields_text(PEER_TRY(p, "SITE", "INFO")->text, "site_ancestry"), out);
}

/* True if two site names mean the same site. A standalone node that becomes a cluster loses the
 * part of its name from the "-" on. */
bool site_names_match(const char *a, const char *b)
{
    size_t len = strcspn(a, "-");
    return strcmp(a, b) == 0 ||
           (len == strcspn(b, "-") && strncmp(a, b, len) == 0 && (a[len] == 0 || b[len] == 0));
}

/* A node of 0.3.0 tells no version. */
static bool is_behind(struct peer *p, const struct site *now)
{
    const struct site own = site_of(p);
    return own.epoch < now->epoch || (own.has_places && own.version < now->version);
}

bool site_change(const struct peer *like, const char *const *words, struct buf *said)
{
    struct peer p = {.verb = like->verb, .target = like->target, .link.fd = -1};
    (void)peer_connect(&p);
    (void)peer_expect(&p, peer_try(&p, words));
    const struct site now = site_of(&p);
    bool ok = p.failure == CLI_OK;
    if (!ok) buf_addf(said, "SITE %s fails: %s\n", words[1], p.why);
    struct members list = members_read(&p, false);
    double end_s = cli_now_s() + SPREAD_S;
    EACH_MEMBER (m, &list) {
        /* Clients may be waiting, and a silent node without slots takes none of their writes. */
        if (m->slots == 0) m->own.target.timeout_s = 1;
        while (ok && !m->failed && is_behind(member_peer(m), &now) && m->peer->failure == CLI_OK &&
               cli_now_s() < end_s)
            cli_sleep(0.005);
    }
    members_free(&list);
    peer_close(&p);
    return ok;
}

bool site_resume(const struct peer *like, struct site *site, const char *source, struct buf *said)
{
    char epoch[24];
    snprintf(epoch, sizeof epoch, "%llu", (unsigned long long)site->epoch++);
    return SITE_CHANGE(like, said, "RESUME", epoch, source);
}

void site_copy_backup_job(struct peer *source, const struct peer *target)
{
    struct peer to = {.verb = target->verb, .target = target->target, .link.fd = -1};
    const struct resp_value *theirs = PEER_TRY(source, "SITE", "JOB", "backup");
    const struct resp_value *ours = theirs->type == RESP_BULK && peer_connect(&to)
                                        ? PEER_TRY(&to, "SITE", "JOB", "backup")
                                        : NULL;
    struct buf lines = {.tag = MEM_CONN};
    for (struct bytes rest = theirs->text; rest.len > 0;) {
        struct bytes line = fields_cut(&rest, '\n');
        if (!bytes_begins(line, "adopt:") && !bytes_begins(line, JOB_INHERITED))
            buf_addf(&lines, "%.*s\n", BYTES_ARG(line));
    }
    if (lines.len > 0) buf_addf(&lines, JOB_INHERITED ":1\n");
    if (ours != NULL && ours->type == RESP_BULK && !bytes_equal(ours->text, buf_bytes(&lines)) &&
        (ours->text.len == 0 || fields_number(ours->text, JOB_INHERITED) != 0 ||
         bytes_equal(fields_text(ours->text, "url"), fields_text(theirs->text, "url")))) {
        buf_add_byte(&lines, 0);
        (void)PEER_TRY(&to, "SITE", "JOB", "backup", (const char *)lines.data);
    }
    buf_free(&lines);
    peer_close(&to);
}

/* A backup of an incomplete copy would be the newest, which a restore takes and a prune keeps. */
static void end_inherited_backups(struct peer *p, struct buf *said)
{
    struct bytes job = PEER_TRY(p, "SITE", "JOB", "backup")->text;
    if (fields_number(job, JOB_INHERITED) == 0 || !SITE_CHANGE(p, said, "JOB", "backup", ""))
        return;
    buf_addf(said,
             "WARNING: so it has not taken over the backups in %.*s, and makes none. Once its keys "
             "are whole, declare them with `moonctl cluster set --backup`\n",
             BYTES_ARG(fields_text(job, "url")));
}

void site_report_missing(const struct peer *like, uint64_t equal_ms, struct buf *said)
{
    struct sink *s = sink_open(like);
    struct slot_set gaps = {{0}};
    double lag_s = 0;
    bool is_known = true, is_standby = false;
    EACH_LANE (l, s) {
        struct bytes info = SINK_CALL(s, l, 0, BYTES_LIT("SITE"), BYTES_LIT("INFO"))->text;
        struct slot_set some = slot_set_parse(fields_text(info, "site_gaps"), ',');
        slot_set_unite(&gaps, &some);
        is_standby |= bytes_is(fields_text(info, "site_role"), "standby");
        is_known &= bytes_is(fields_text(info, "site_lag_known"), "1");
        if (fields_number(info, "site_lag_seconds") > lag_s)
            lag_s = fields_number(info, "site_lag_seconds");
    }
    if (!is_known && equal_ms != 0) {
        lag_s = ((double)clock_wall_us(&clock_real) / 1000 - (double)equal_ms) / 1000;
        is_known = lag_s >= 0;
    }
    if (slot_set_count(&gaps) > 0)
        buf_addf(said,
                 "WARNING: %u slots were being copied, and are incomplete: %s. Their keys may be "
                 "missing or old. If it had a whole copy before, `moonctl data list DIR` shows "
                 "that on each primary: run FLUSHALL, and then `moonctl data restore DIR NAME "
                 "--merge` on each, before clients connect\n",
                 slot_set_count(&gaps), slot_set_text(&gaps).text);
    if (slot_set_count(&gaps) > 0) end_inherited_backups(&s->entry, said);
    if (is_standby && is_known)
        buf_addf(said, "writes that the source took in the last %.0f s may be missing\n",
                 lag_s + 1);
    else if (is_standby)
        buf_addf(said,
                 "the target has not caught up since it started or began to follow, %.0f s ago: "
                 "the source's writes from before that may be missing too\n",
                 lag_s);
    sink_close(s);
}

/* ---- Commands on a connection that site_attach() has prepared. */

void site_attach(struct sink *s, uint64_t epoch)
{
    EACH_LANE (l, s) {
        if (epoch == 0) break;
        sink_expect(s, SINK_CALL(s, l, 0, BYTES_LIT("SITE"), BYTES_LIT("ATTACH"), NUMBER(epoch)),
                    BYTES_LIT("this import"));
    }
}

void site_attach_import(struct sink *s, uint64_t epoch)
{
    site_attach(s, epoch);
    /* Set import-mode on every connect, because a restarted node has forgotten it. */
    EACH_LANE (l, s) {
        sink_expect(s,
                    SINK_CALL(s, l, 0, BYTES_LIT("CONFIG"), BYTES_LIT("SET"),
                              BYTES_LIT("import-mode"), BYTES_LIT("yes")),
                    BYTES_LIT("import-mode"));
        sink_send_to(s, l, 0,
                     (const struct bytes[]){BYTES_LIT("CLIENT"), BYTES_LIT("IMPORT-SOURCE"),
                                            BYTES_LIT("ON")},
                     3);
    }
    (void)sink_drain(s);
}

void site_report_lag(struct sink *s, double equal_s)
{
    EACH_LANE (l, s) {
        sink_send_to(s, l, l->db,
                     (const struct bytes[]){BYTES_LIT("SITE"), BYTES_LIT("REPORT"),
                                            NUMBER((cli_now_s() - equal_s) * 1000)},
                     3);
    }
    (void)sink_drain(s);
}

void site_note_gaps(struct sink *s, const struct slot_set *slots, bool are_gaps)
{
    if (slot_set_count(slots) == 0 || !sink_drain(s)) return;
    sink_expect(s,
                SINK_CALL(s, s->lanes, s->lanes->db, BYTES_LIT("SITE"), BYTES_LIT("GAPS"),
                          bytes_of(are_gaps ? "ADD" : "REMOVE"), bytes_view(slots, sizeof *slots)),
                BYTES_LIT("this import"));
}

void site_set_aside(struct sink *s, enum site_aside kind)
{
    double end_s = cli_now_s() + ASIDE_S;
    EACH_LANE (l, s) {
        while (sink_drain(s)) {
            const struct resp_value *done =
                kind != SITE_KEEPS_ALL
                    ? SINK_CALL(s, l, l->db, BYTES_LIT("SITE"), BYTES_LIT("ASIDE"),
                                BYTES_LIT("PRECAUTION"))
                    : SINK_CALL(s, l, l->db, BYTES_LIT("SITE"), BYTES_LIT("ASIDE"));
            struct bytes error = done->text;
            if (kind != SITE_KEEPS_ALL && fields_skip(&error, "ERR wrong number")) break;
            sink_expect(s, done, BYTES_LIT("this import"));
            if (done->integer == 1) break;
            if (cli_now_s() > end_s || cli_interrupted)
                (void)peer_fail(&s->entry, CLI_FAILED, "Its server log says why.",
                                "%s has not set its files aside", l->peer->address);
            if (s->tick != NULL) s->tick(s->tick_ctx);
            cli_sleep(0.02);
        }
    }
}

/* ---- Users. ACL LIST has a line "user NAME RULE…" for each, and before them one for each role. */

static struct bytes name_in(struct bytes line)
{
    (void)fields_cut(&line, ' ');
    return fields_cut(&line, ' ');
}

static bool is_role(struct bytes line)
{
    return bytes_begins(line, "role ");
}

static struct bytes line_of(const struct resp_value *list, struct bytes name, bool of_role)
{
    for (uint32_t i = 0; i < list->count; i++)
        if (bytes_equal(name_in(list->items[i].text), name) &&
            is_role(list->items[i].text) == of_role)
            return list->items[i].text;
    return BYTES_LIT("");
}

static bool set_user(struct peer *to, struct bytes line, struct buf *said)
{
    const struct bytes head[] = {BYTES_LIT("ACL"), bytes_of(is_role(line) ? "SETROLE" : "SETUSER"),
                                 name_in(line)};
    struct buf words = {.tag = MEM_CONN};
    buf_add(&words, head, sizeof head);
    for (struct bytes reset = bytes_of(
             is_role(line) ? "resetkeys resetchannels alldbs -@all clearselectors" : "reset");
         reset.len > 0;)
        buf_add(&words, (struct bytes[]){fields_cut(&reset, ' ')}, sizeof reset);
    for (uint32_t i = 0; line.len > 0; i++) {
        struct bytes word = fields_cut(&line, ' ');
        if (i >= 2) buf_add(&words, &word, sizeof word);
    }
    link_add(&to->link, (const void *)words.data, (uint32_t)(words.len / sizeof line));
    buf_free(&words);
    const struct resp_value *reply = peer_read(to);
    if (reply->type == RESP_ERROR)
        buf_addf(said, "WARNING: the user %.*s has not come along: %.*s\n", BYTES_ARG(head[2]),
                 BYTES_ARG(reply->text));
    return reply->type != RESP_ERROR;
}

void site_copy_users(struct peer *source, const struct peer *target, uint64_t epoch,
                     struct buf *copied, struct buf *said)
{
    struct peer to = {.verb = target->verb, .target = target->target, .link.fd = -1};
    const struct resp_value *theirs = PEER_TRY(source, "ACL", "LIST");
    char number[24];
    bool changed = false;
    if (theirs->type == RESP_ERROR)
        buf_addf(said, "WARNING: the users do not come along: %.*s\n", BYTES_ARG(theirs->text));
    if (theirs->count == 0 || !peer_connect(&to)) {
        peer_close(&to);
        return;
    }
    snprintf(number, sizeof number, "%llu", (unsigned long long)epoch);
    (void)PEER_CALL(&to, "SITE", "ATTACH", number);
    struct bytes own = PEER_CALL(&to, "ACL", "WHOAMI")->text;
    const struct resp_value *ours = PEER_CALL(&to, "ACL", "LIST");
    for (struct bytes names = buf_bytes(copied); names.len > 0;) {
        struct bytes name = fields_cut(&names, ' ');
        if (line_of(theirs, name, false).len > 0) continue;
        PEER_SEND(&to, BYTES_LIT("ACL"), BYTES_LIT("DELUSER"), name);
        changed |= peer_expect(&to, peer_read(&to))->integer > 0;
    }
    if (to.failure == CLI_OK) copied->len = 0;
    for (uint32_t i = 0; i < theirs->count && to.failure == CLI_OK; i++) {
        struct bytes line = theirs->items[i].text, name = name_in(line);
        if (!is_role(line) && (bytes_equal(name, BYTES_LIT("default")) || bytes_equal(name, own) ||
                               bytes_begins(name, STANDBY_PREFIX)))
            continue;
        if (!bytes_equal(line_of(ours, name, is_role(line)), line))
            changed |= set_user(&to, line, said);
        if (!is_role(line)) buf_addf(copied, "%.*s ", BYTES_ARG(name));
    }
    /* A standalone node may keep its users in an ACL file. */
    if (changed) (void)PEER_TRY(&to, "ACL", "SAVE");
    ours = PEER_CALL(&to, "ACL", "LIST");
    for (uint32_t i = 0; i < ours->count; i++) {
        struct bytes name = name_in(ours->items[i].text);
        if (!is_role(ours->items[i].text) && line_of(theirs, name, false).len == 0 &&
            !bytes_equal(name, own) && !bytes_begins(name, STANDBY_PREFIX))
            buf_addf(said, "WARNING: the target has the user %.*s, which the source lacks\n",
                     BYTES_ARG(name));
    }
    peer_close(&to);
}
