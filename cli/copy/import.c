/* moonctl import replicates a live Redis, Valkey or Moon into the target until the cutover. The
 * moonctl process that replicates subscribes to a channel of the target, so `status` and `cutover`
 * reach it from any machine. A request is "ID action". Its answer is "ID code text", where the code
 * -1 only acknowledges the request. */
#include "cli/copy/import.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "cli/copy/standby.h"
#include "cli/output.h"
#include "shard/base/num.h"
#include "shard/base/rng.h"
#include "shard/base/sha.h"
#include "shard/base/xxh3.h"

#define USAGE "moonctl import follow|status|cutover [SOURCE] [OPTION…]"
#define NEXT_USAGE "`moonctl import --help` shows the form."
#define LOOK_S 0.5
#define CONFIRM_S 5.0
/* Whoever asked for a cutover this long ago may have been told that there is no answer. */
#define LATE_S (CONFIRM_S - 1)
#define SAID_LATE "no cutover: the request has waited while a node did not answer. Try again\n"
#define USERS_S 2.0
#define NEAR_BYTES (1u << 20)
enum action { FOLLOW, STATUS, CUTOVER };

static const char epilogue[] =
    "SOURCE is redis[s]://[user@]host[:port] of a Redis, Valkey or Moon, or of any node of such a "
    "cluster.\n"
    "Its password is read from MOONCTL_SOURCE_AUTH ([user:]password). The other options name the "
    "target.\n"
    "  follow   copies all keys and then every change, until the cutover\n"
    "  status   shows the lag of each primary; exit 10 unless all are followed\n"
    "  cutover  holds the source's writes, waits for the rest, compares, and makes the source "
    "refuse writes\n"
    "\nexamples:\n"
    "  moonctl import follow redis://old:6379 -h new\n"
    "  moonctl import status -h new\n"
    "  moonctl import cutover -h new\n";

struct import_args {
    struct import im;
    const char *words[2];
    bool forces, compares_all, dry_run, yes;
};

static void publish(struct peer *target, const char *channel, struct bytes text)
{
    struct peer p = {.verb = "import", .target = target->target, .link.fd = -1};
    if (peer_connect(&p)) PEER_SEND(&p, BYTES_LIT("PUBLISH"), bytes_of(channel), text);
    (void)peer_read(&p);
    peer_close(&p);
}

/* Returns the next message on a subscribed connection. Its data is NULL if none arrived in time. */
static struct bytes channel_next(struct peer *p, int wait_ms)
{
    peer_forget(p);
    if (p->link.used == p->link.in.len && !peer_receive(p, wait_ms)) cli_sleep(wait_ms / 1000.0);
    const struct resp_value *push =
        p->failure == CLI_OK && p->link.used < p->link.in.len ? peer_read(p) : NULL;
    return push != NULL && push->count == 3 && bytes_is(push->items[0].text, "message")
               ? push->items[2].text
               : bytes_view(NULL, 0);
}

/* Ends the declared job of a site that is no standby any more. Returns true if one is left. */
static bool has_job(const struct peer *target, const struct site *site)
{
    struct peer p = {.verb = "import", .target = target->target, .link.fd = -1};
    const struct resp_value *job =
        site->has_places && peer_connect(&p) ? PEER_TRY(&p, "SITE", "JOB", "standby") : NULL;
    bool has = job != NULL && job->type == RESP_BULK && job->text.len > 0;
    if (has && !site_of(&p).is_standby)
        has = PEER_TRY(&p, "SITE", "JOB", "standby", "")->type != RESP_SIMPLE;
    peer_close(&p);
    return has;
}

/* ---- moonctl import follow */

struct address {
    char host[256];
    uint32_t port;
};
struct following {
    struct import *im;
    /* The target's addresses (struct address), in case its first one goes down. */
    struct buf members;
    struct peer asked; /* A second connection to the target, as the first is subscribed. */
    bool was_near;
    /* When requests were last read, and the time before that, after which those were sent. */
    double read_s, since_s;
    double users_s;
    uint64_t users_reported; /* A hash of the last warnings about users. */
};

static void answer(struct import *im, struct bytes number, int code, struct bytes text)
{
    struct buf message = {.tag = MEM_CONN};
    buf_addf(&message, "%.*s %d ", BYTES_ARG(number), code);
    buf_add_bytes(&message, text);
    publish(&im->target, IMPORT_ANSWERS, buf_bytes(&message));
    buf_free(&message);
}

static enum cli_exit cut_over(struct import *im, bool compares_all, bool is_late, struct buf *said)
{
    if (is_late) {
        buf_addf(said, SAID_LATE);
        return CLI_REFUSED;
    }
    return import_cut_over(im, compares_all, said);
}

/* Handles a `status` or `cutover` request. Returns whether the import is over. */
static bool serve(struct import *im, struct bytes request, bool is_late, enum cli_exit *code_out)
{
    struct bytes number = fields_cut(&request, ' ');
    struct buf said = {.tag = MEM_CONN};
    size_t feeds = im->feeds.len;
    answer(im, number, -1, BYTES_LIT(""));
    if (bytes_is(request, "status") && im->uses_wal) {
        *code_out = standby_follows(im->standby, &(uint64_t){0}) ? CLI_OK : CLI_UNHEALTHY;
        standby_describe(im->standby, &said);
    } else if (bytes_is(request, "status")) {
        *code_out = feeds_lag(im) == UINT64_MAX ? CLI_UNHEALTHY : CLI_OK;
        feeds_describe(im, &said);
    } else {
        *code_out = bytes_is(request, "force")
                        ? import_break_off(im, &said)
                        : cut_over(im, bytes_is(request, "cutover all"), is_late, &said);
        cli_progress_end();
        printf("%.*s", BYTES_ARG(buf_bytes(&said)));
        (void)fflush(stdout);
    }
    answer(im, number, (int)*code_out, buf_bytes(&said));
    buf_free(&said);
    return im->feeds.len == 0 && feeds > 0 && !bytes_is(request, "status");
}

/* Remembers the target's members. Returns false if the node knows of no slots, because it has left
 * the target. */
static bool note_members(struct following *w, struct peer *p)
{
    peer_forget(p);
    struct members list = members_read(p, false);
    uint32_t slots = 0;
    EACH_MEMBER (m, &list) {
        slots += m->slots;
    }
    if (slots > 0 && list.all[0].id[0] != 0) {
        w->members.len = 0;
        EACH_MEMBER (m, &list) {
            struct address a = {.port = m->own.target.port};
            snprintf(a.host, sizeof a.host, "%s", m->own.target.host);
            buf_add(&w->members, &a, sizeof a);
        }
    }
    members_free(&list);
    return slots > 0;
}

/* Reconnects to any member of the target that answers, and gives its address to the followers. */
static void listen_on_target(struct following *w)
{
    struct peer *p = &w->im->target;
    const struct address *known = (const void *)w->members.data;
    size_t count = w->members.len / sizeof *known;
    for (size_t i = 0; !(peer_connect(p) && note_members(w, p)) && i < count; i++) {
        p->target.host = cli_keep(bytes_of(known[i].host));
        p->target.port = known[i].port;
        p->target.socket = NULL;
    }
    peer_close(&w->asked);
    w->asked.target = p->target;
    (void)PEER_CALL(p, "SUBSCRIBE", IMPORT_CHANNEL);
    EACH_FEED (f, w->im) {
        if (f->follower == NULL) break;
        (void)pthread_mutex_lock(&f->follower->lock);
        f->follower->to = p->target;
        (void)pthread_mutex_unlock(&f->follower->lock);
    }
}

/* Returns false if the target was promoted, or follows another import. */
static bool watch_target(struct following *w)
{
    bool is_lost = w->im->target.failure != CLI_OK;
    if (!is_lost &&
        ((w->asked.link.fd >= 0 && w->asked.failure == CLI_OK) || peer_connect(&w->asked)))
        is_lost = !note_members(w, &w->asked);
    if (is_lost) listen_on_target(w);
    return is_lost || w->im->epoch == 0 || site_of(&w->asked).epoch <= w->im->epoch;
}

/* Prints each new error of a follower once. Returns an exit code if the import cannot go on. */
static enum cli_exit report_troubles(struct import *im, uint64_t *keys_out)
{
    enum cli_exit code = CLI_OK;
    EACH_FEED (f, im) {
        struct follower *w = f->follower;
        if (w == NULL) break;
        /* The primary may have left the source since the topology was read, so only a failure from
         * before that counts. */
        bool failed = w->state == FOLLOWER_FAILED;
        *keys_out += w->keys;
        if (failed && !f->had_given_up) continue;
        (void)pthread_mutex_lock(&w->lock);
        if (failed)
            code = cli_fail(w->failure, NULL, "import: %s", w->why);
        else if (w->why[0] != 0 && strcmp(f->last_trouble, w->why) != 0)
            (void)cli_fail(CLI_FAILED, NULL, "import: %s; trying again", w->why);
        memcpy(f->last_trouble, w->why, sizeof f->last_trouble);
        (void)pthread_mutex_unlock(&w->lock);
    }
    if (code != CLI_OK || !feeds_have_all_left(im)) return code;
    cli_progress_end();
    return cli_fail(CLI_REFUSED, "Give the URL of a node that is in it now.",
                    "import: all nodes that it knew have left the source");
}

static void copy_users(struct following *w)
{
    struct import *im = w->im;
    struct buf said = {.tag = MEM_CONN};
    if (!im->from_moon || im->epoch == 0 || cli_now_s() < w->users_s) return;
    w->users_s = cli_now_s() + USERS_S;
    struct peer *source = feeds_reach_source(im);
    if (source != NULL) site_copy_users(source, &im->target, im->epoch, &im->users, &said);
    if (source != NULL && im->to.has_places) site_copy_backup_job(source, &im->target);
    if (said.len > 0 && xxh3(buf_bytes(&said)) != w->users_reported)
        fprintf(stderr, "%.*s", BYTES_ARG(buf_bytes(&said)));
    w->users_reported = xxh3(buf_bytes(&said));
    buf_free(&said);
}

/* Runs the periodic check of the followers. Returns whether the import is over. */
static bool look(struct following *w, bool compares_all, enum cli_exit *code_out)
{
    struct import *im = w->im;
    uint64_t keys = 0;
    *code_out = CLI_REFUSED;
    if (!watch_target(w)) return true;
    (void)feeds_follow_topology(im);
    uint64_t lag = !im->uses_wal                         ? feeds_track(im)
                   : standby_follows(im->standby, &keys) ? 0
                                                         : UINT64_MAX;
    *code_out = report_troubles(im, &keys);
    if (*code_out != CLI_OK) return true;
    if (lag != UINT64_MAX) copy_users(w);
    if (lag != UINT64_MAX) cli_job_is_well();
    if (lag == UINT64_MAX)
        cli_progress("%llu keys copied", (unsigned long long)keys);
    else if (im->uses_wal)
        cli_progress("following, %.1f s behind", im->equal_s > 0 ? cli_now_s() - im->equal_s : 0);
    else
        cli_progress("following, %llu bytes behind", (unsigned long long)lag);
    if (lag > NEAR_BYTES || w->was_near || (im->uses_wal && im->equal_s == 0)) return false;
    w->was_near = true;
    cli_progress_end();
    printf("%s%s, and changes follow.%s\n", im->resumes && keys == 0 ? "resumed" : "copied ",
           im->resumes && keys == 0 ? "" : keys_text(keys).text,
           im->cuts_over ? "" : " `moonctl import cutover` ends that.");
    (void)fflush(stdout);
    if (im->cuts_over)
        (void)serve(im, compares_all ? BYTES_LIT("0 cutover all") : BYTES_LIT("0 cutover"), false,
                    code_out);
    return im->cuts_over;
}

/* Makes the target a standby of the source, unless its role has changed since the initial checks
 * (survey.c). */
static enum cli_exit make_standby(struct import *im)
{
    struct buf said = {.tag = MEM_CONN};
    char epoch[24];
    snprintf(epoch, sizeof epoch, "%llu", (unsigned long long)im->to.epoch);
    bool ok = im->resumes ? SITE_CHANGE(&im->target, &said, "RESUME", epoch, im->from.name)
                          : SITE_CHANGE(&im->target, &said, "FOLLOW", epoch, im->from.name,
                                        im->is_way_back ? "CLOSED" : NULL);
    enum cli_exit code =
        ok ? CLI_OK : cli_fail(CLI_REFUSED, NULL, "import: %.*s", BYTES_ARG(buf_bytes(&said)));
    buf_free(&said);
    im->epoch = im->to.epoch + 1;
    /* A former source keeps no WAL for the site that it now follows. */
    if (ok && im->is_way_back)
        (void)PEER_TRY(&im->target, "CDC.SLOT", "DROP", standby_name(&im->from));
    if (!ok || (!im->sets_aside && !(im->uses_wal && im->is_way_back && !im->to.is_standby)))
        return code;
    struct sink *sink = sink_open(&im->target);
    site_attach(sink, im->epoch);
    follower_set_aside(sink, im->sets_aside ? SITE_KEEPS_ALL : SITE_PRECAUTION, 0);
    code = peer_check(&sink->entry);
    sink_close(sink);
    if (code == CLI_OK && im->sets_aside)
        puts("the target has set its files aside: `moonctl data list` shows them");
    return code;
}

static enum cli_exit bring_rules(struct import *im)
{
    struct members target = members_read(&im->target, false);
    if (target.cluster) tag_rules_bring(&im->target, &im->tag_rules);
    members_free(&target);
    return peer_check(&im->target);
}

/* The target lifts the rules that its source has lifted. It keeps those that only it has had. */
static void lift_rules(struct import *im, const struct tag_rules *before)
{
    for (struct bytes rest = tag_rules_text(before); rest.len > 0 && im->from_cluster;) {
        struct bytes rule = tag_rules_next(&rest);
        if (tag_rules_has(&im->tag_rules, rule)) continue;
        PEER_SEND(&im->target, BYTES_LIT("CLUSTER"), BYTES_LIT("TAGRULES"), BYTES_LIT("DEL"), rule,
                  BYTES_LIT("FORCE"));
        (void)peer_read(&im->target);
    }
}

/* Follows a change of the source's shape or tag rules. Followers are ended, and the next look starts
 * new ones, which copy over the target's keys. The target learns the source's name anew, as that may
 * have changed too. */
static enum cli_exit reshape(struct following *w)
{
    struct import *im = w->im;
    const struct site from = site_of(&im->source);
    const struct tag_rules before = im->tag_rules;
    struct members list = members_read(&im->source, false);
    enum cli_exit code = CLI_OK;
    im->is_reshaped = false;
    if (im->source.failure == CLI_OK && site_names_match(from.name, im->from.name) &&
        peer_connect(&im->target)) {
        bool is_renamed = strcmp(from.name, im->from.name) != 0;
        feeds_stop(im);
        im->from = from;
        im->to.epoch = im->epoch;
        im->sets_aside = im->is_way_back = false;
        im->resumes = im->uses_wal;
        import_take_shape(im, list.cluster);
        cli_progress_end();
        if (!im->uses_wal)
            fprintf(stderr, "the source has %s, and is copied again\n",
                    !is_renamed    ? "other tag rules"
                    : list.cluster ? "become a cluster"
                                   : "become a single node");
        if (is_renamed && im->to.is_kept) code = make_standby(im);
        lift_rules(im, &before);
        if (code == CLI_OK) code = bring_rules(im);
        if (im->uses_wal) standby_reconnect(im->standby);
    }
    members_free(&list);
    listen_on_target(w);
    return code;
}

static struct bytes next_request(struct following *w)
{
    const struct link *l = &w->im->target.link;
    if (l->used == l->in.len) {
        w->since_s = w->read_s;
        w->read_s = cli_now_s();
    }
    return channel_next(&w->im->target, w->im->uses_wal ? 0 : 20);
}

static enum cli_exit follow(struct import *im, bool compares_all)
{
    struct following w = {.im = im, .members.tag = MEM_CONN, .asked = PEER("import")};
    enum cli_exit code = im->to.is_kept ? make_standby(im) : CLI_OK;
    bool over = false;
    if (code == CLI_OK) code = bring_rules(im);
    if (code != CLI_OK) return code;
    if (!import_set_mode(&im->target, "yes") && !im->uses_wal)
        return cli_fail(CLI_REFUSED, NULL,
                        "import: CONFIG SET import-mode fails on a node of the target");
    cli_catch_stop();
    if (im->uses_wal) im->standby = standby_new(im);
    listen_on_target(&w);
    w.read_s = cli_now_s();
    for (double look_s = 0; !over && !cli_interrupted;) {
        struct bytes request = look_s == 0 ? bytes_view(NULL, 0) : next_request(&w);
        if (request.data != NULL)
            over = serve(im, request, cli_now_s() > w.since_s + LATE_S, &code);
        if (!over && im->uses_wal && look_s != 0 && request.data == NULL)
            over = (code = standby_step(im->standby)) != CLI_OK;
        /* An operator who asks for the status may be about to remove a node. */
        if (over || (request.data == NULL && cli_now_s() < look_s)) continue;
        look_s = cli_now_s() + (w.was_near ? LOOK_S : LOOK_S / 5);
        over = look(&w, compares_all, &code);
        if (over || !im->is_reshaped) continue;
        code = reshape(&w);
        over = code != CLI_OK;
        look_s = 0;
    }
    cli_progress_end();
    standby_free(im->standby);
    buf_free(&w.members);
    peer_close(&w.asked);
    if (over && code == CLI_OK) return code;
    feeds_stop(im);
    const struct site now = over && peer_connect(&im->target) ? site_of(&im->target) : im->to;
    if (im->epoch != 0 && now.epoch > im->epoch && !now.is_standby) {
        puts("the target was promoted, and is no longer the standby of this import");
        return CLI_OK;
    }
    if (cli_is_job()) return code;
    if (im->epoch != 0 && now.epoch > im->epoch)
        return cli_fail(
            CLI_REFUSED, NULL,
            "import: ended, because the target is no longer the standby of this import");
    return cli_fail(
        over ? code : CLI_FAILED,
        "`moonctl import follow … --replace` goes on; `moonctl import cutover --force` lets "
        "the target go on as it is.",
        "import: ended without a cutover; the target stays in import-mode, and expires nothing");
}

/* ---- moonctl import status and cutover */

/* Sends a request to the running import. Returns CLI_NOT_FOUND if there is none. */
static enum cli_exit request(struct peer *p, const char *action, double confirm_s, struct buf *said)
{
    char text[64];
    uint32_t number;
    int64_t got, code;
    rng_secret(&number, sizeof number);
    snprintf(text, sizeof text, "%u %s", number, action);
    (void)PEER_CALL(p, "SUBSCRIBE", IMPORT_ANSWERS);
    publish(p, IMPORT_CHANNEL, bytes_of(text));
    for (double end_s = cli_now_s() + confirm_s; p->failure == CLI_OK && cli_now_s() < end_s;) {
        struct bytes message = channel_next(p, 50);
        if (!num_parse_i64(fields_cut(&message, ' '), &got) || got != number ||
            !num_parse_i64(fields_cut(&message, ' '), &code))
            continue;
        buf_add_bytes(said, message);
        if (code >= 0) return (enum cli_exit)code;
        end_s = strcmp(action, "cutover all") == 0 ? HUGE_VAL : cli_now_s() + 120;
    }
    return p->failure != CLI_OK ? peer_check(p) : CLI_NOT_FOUND;
}

static struct cell take_number(struct bytes *line, bool of_bytes)
{
    int64_t n = -1;
    double value = num_parse_i64(fields_cut(line, ' '), &n) && n >= 0 ? (double)n : (double)NAN;
    return of_bytes ? AS_BYTES(value) : AS_NUMBER(value);
}

static void show_status(struct bytes lines)
{
    output_begin("import.status");
    output_table("primaries", "source slots state keys_copied lag_bytes refused trouble");
    while (lines.len > 0) {
        struct bytes line = fields_cut(&lines, '\n');
        struct cell cells[7];
        for (size_t i = 0; i < 6; i++)
            cells[i] = i < 3 ? AS_TEXT(fields_cut(&line, ' ')) : take_number(&line, i == 4);
        cells[6] = AS_TEXT(line);
        output_row(cells);
    }
    output_end();
}

static bool has_listener(const struct peer *target)
{
    struct peer p = {.verb = "import", .target = target->target, .link.fd = -1};
    bool found = false;
    (void)peer_connect(&p);
    struct members list = members_read(&p, false);
    EACH_MEMBER (m, &list) {
        if (m->failed) continue;
        const struct resp_value *count =
            PEER_TRY(member_peer(m), "PUBSUB", "NUMSUB", IMPORT_CHANNEL);
        found |= count->count == 2 && count->items[1].integer > 0;
    }
    members_free(&list);
    peer_close(&p);
    return found;
}

static enum cli_exit ask_follower(struct import_args *a, enum action action)
{
    struct buf said = {.tag = MEM_CONN};
    const char *word = action == STATUS  ? "status"
                       : a->forces       ? "force"
                       : a->compares_all ? "cutover all"
                                         : "cutover";
    double timeout_s = a->im.target.target.timeout_s;
    double confirm_s = timeout_s > 0 ? timeout_s / 2 : CONFIRM_S;
    /* The job would begin again, and shut the cutover out. */
    a->im.to = site_of(&a->im.target);
    if (a->forces && has_job(&a->im.target, &a->im.to)) {
        (void)PEER_TRY(&a->im.target, "SITE", "JOB", "standby", "");
        a->im.to = site_of(&a->im.target);
    }
    /* A standby shuts its import out by itself. */
    enum cli_exit code = a->forces && a->im.to.is_standby
                             ? CLI_NOT_FOUND
                             : request(&a->im.target, word, confirm_s, &said);
    /* An import that has stood still cannot tell the age of what its next two reads bring. */
    for (int again = 0; again < 2 && bytes_is(buf_bytes(&said), SAID_LATE); again++) {
        said.len = 0;
        code = request(&a->im.target, word, confirm_s, &said);
    }
    if (code == CLI_NOT_FOUND && !(a->forces && a->im.to.is_standby) && has_listener(&a->im.target))
        return cli_fail(action == STATUS ? CLI_UNHEALTHY : CLI_REFUSED,
                        a->im.to.is_standby
                            ? "If the source is lost, run `moonctl import cutover --force`."
                            : "If the source is lost, end that moonctl; then `cutover --force`.",
                        "import: the moonctl that follows does not answer: is its source silent?");
    if (code == CLI_NOT_FOUND && !a->forces)
        return cli_fail(
            code,
            has_job(&a->im.target, &a->im.to)
                ? "`moonctl status` says why. If the source is lost, run `moonctl import "
                  "cutover --force`."
                : "`moonctl cluster set --follow URL` or `moonctl import follow` starts one.",
            "import: no moonctl that follows a source into %s answers", a->im.target.address);
    if (code == CLI_NOT_FOUND) /* The subscription has made the connection unusable. */
        code = peer_connect(&a->im.target) ? import_break_off(&a->im, &said)
                                           : peer_check(&a->im.target);
    if (action == CUTOVER && code == CLI_OK) (void)has_job(&a->im.target, &a->im.to);
    if (action == STATUS)
        show_status(buf_bytes(&said));
    else
        fprintf(code == CLI_OK ? stdout : stderr, "%.*s", BYTES_ARG(buf_bytes(&said)));
    buf_free(&said);
    return code;
}

/* ---- Parsing the command line. */

static enum cli_exit open_source(struct import_args *a)
{
    struct target *t = &a->im.source.target;
    const char *url = a->words[1], *at = strrchr(url, '@');
    if (at != NULL && strstr(url, "://") != NULL &&
        memchr(strstr(url, "://") + 3, ':', (size_t)(at - strstr(url, "://") - 3)) != NULL)
        return cli_fail(CLI_USAGE, "Use MOONCTL_SOURCE_AUTH or --source-password-file.",
                        "import: the source's URL holds a password, which the list of processes "
                        "shows to everybody");
    t->url = url;
    t->auth_variable = "MOONCTL_SOURCE_AUTH";
    t->auth_advice = "Set MOONCTL_SOURCE_AUTH to [user:]password, of a user with enough rights.";
    t->timeout_s = a->im.target.target.timeout_s;
    enum cli_exit code = target_resolve(t);
    if (code == CLI_OK && t->db != 0)
        return cli_fail(CLI_USAGE, NULL, "import: all databases are copied, so the URL names none");
    if (code != CLI_OK) return code;
    /* The node of the URL may be down, or may have left the source. */
    const struct site to = site_of(&a->im.target);
    if (peer_connect(&a->im.source) &&
        (!to.resumes || site_names_match(site_of(&a->im.source).name, to.peer)))
        return code;
    if (to.resumes && (cli_is_job() || !a->im.replaces_live))
        (void)standby_find_source(&a->im.source, &a->im.target, to.peer);
    if (a->im.source.failure == CLI_FAILED)
        a->im.source.next_step =
            "Is the source running there? With TLS its URL begins with rediss://.";
    return peer_check(&a->im.source);
}

static enum cli_exit examine(struct import_args *a)
{
    enum cli_exit code = open_source(a);
    if (code == CLI_OK) code = import_survey(&a->im);
    if (code != CLI_OK || a->dry_run) return code;
    return slot_set_count(&a->im.copied) == 0 || a->yes || cli_confirm("Replace those keys?")
               ? CLI_OK
               : CLI_REFUSED;
}

static enum cli_exit run(struct import_args *a, enum action action)
{
    enum cli_exit code = peer_open(&a->im.target);
    if (code != CLI_OK || action != FOLLOW) return code == CLI_OK ? ask_follower(a, action) : code;
    code = examine(a);
    if (code != CLI_OK || a->dry_run) return code;
    if (cli_is_job() && !a->im.to.is_standby) return CLI_OK;
    if (!cli_is_job() && has_job(&a->im.target, &a->im.to))
        return cli_fail(CLI_REFUSED, "`moonctl cluster set --follow off` ends that.",
                        "import: the target follows its source by itself");
    return follow(&a->im, a->compares_all);
}

static struct import_args *new_args(void)
{
    static struct import_args a; /* Static because it is too large for the stack. */
    a.im.source = a.im.target = PEER("import");
    a.im.feeds.tag = a.im.users.tag = a.im.source_members.tag = MEM_CONN;
    a.im.replaces = a.yes = cli_is_job();
    return &a;
}

/* A user of its own at the source lets the job outlast any change of the operator's password. */
static void make_user(struct import *im, struct target *login)
{
    struct peer *p = &im->source;
    uint8_t secret[32];
    char rule[SHA256_TEXT + 2] = ">";
    const char *name = standby_name(&im->to);
    rng_secret(secret, sizeof secret);
    sha256_text(bytes_view(secret, sizeof secret), rule + 1);
    bool ok = PEER_TRY(p, "ACL", "SETUSER", name, "reset", "on", rule, "~*", "+@read",
                       "+@connection", "+info", "+psync", "+replconf", "+config|get", "+cluster",
                       "-cluster|meet", "+function|list", "+acl|users", "+acl|list", "+module|list",
                       "+site", "+graph.udf|list", "+cdc.read", "+cdc.slot")
                  ->type == RESP_SIMPLE;
    /* A single node with an ACL file forgets a user that is not in it. */
    if (ok && !im->from_cluster &&
        fields_get(PEER_TRY(p, "CONFIG", "GET", "aclfile"), "aclfile")->text.len > 0)
        ok = PEER_TRY(p, "ACL", "SAVE")->type == RESP_SIMPLE;
    if (!ok) return;
    login->user = name;
    login->password = cli_keep(bytes_of(rule + 1));
    printf("the source has the new user %s, for this standby\n", name);
}

/* Without a WAL nothing can be set aside, so each new copy would discard the only whole one. */
static enum cli_exit check_target_wal(struct peer *target)
{
    struct members list = members_read(target, false);
    enum cli_exit code = CLI_OK;
    EACH_MEMBER (m, &list) {
        if (code == CLI_OK && !m->failed &&
            bytes_is(
                fields_text(PEER_TRY(member_peer(m), "INFO", "persistence")->text, "aof_enabled"),
                "0"))
            code = cli_fail(CLI_REFUSED, "Set `appendonly yes` there.",
                            "cluster set: a standby needs a WAL to keep its copy, and %s has none",
                            m->address);
    }
    members_free(&list);
    return code;
}

enum cli_exit import_prepare_job(struct target *source, const struct peer *target,
                                 bool replaces_live, bool yes, bool dry_run)
{
    struct import_args *a = new_args();
    struct import *im = &a->im;
    im->target.target = target->target;
    im->source.target = *source;
    im->replaces = true;
    im->replaces_live = replaces_live;
    a->words[1] = source->url;
    a->yes = yes;
    a->dry_run = dry_run;
    enum cli_exit code =
        peer_connect(&im->target) ? check_target_wal(&im->target) : peer_check(&im->target);
    if (code == CLI_OK) code = examine(a);
    if (code == CLI_OK && !dry_run) (void)has_job(&im->target, &im->to);
    if (code == CLI_OK && !dry_run && !im->resumes) code = make_standby(im);
    *source = im->source.target;
    const char *given = source->password;
    if (code == CLI_OK && !dry_run && im->uses_wal) make_user(im, source);
    if (code == CLI_OK && !dry_run && given != NULL && given == source->password)
        puts(
            "WARNING: the job logs in to the source as you did. Declare it anew when that password "
            "changes.");
    peer_close(&im->source);
    peer_close(&im->target);
    return code;
}

enum cli_exit cli_import(int argc, char **argv)
{
    struct import_args *a = new_args();
    struct target *from = &a->im.source.target;
    // clang-format off
    const struct args_option options[] = {
        {.name = "replace", .kind = ARGS_FLAG, .target = &a->im.replaces, .help = "follow: the target has the keys of an earlier import, which give way"},
        {.name = "replace-live", .kind = ARGS_FLAG, .target = &a->im.replaces_live, .help = "follow: the target has keys of its own; it sets its files aside"},
        {.name = "skip-refused", .kind = ARGS_FLAG, .target = &a->im.skips_refused, .help = "follow: count and skip what Moon cannot take"},
        {.name = "cutover", .kind = ARGS_FLAG, .target = &a->im.cuts_over, .help = "follow: cut over as soon as the target has caught up"},
        {.name = "compare-all", .kind = ARGS_FLAG, .target = &a->compares_all, .help = "cutover: compare every key, not a sample, while writes wait"},
        {.name = "force", .kind = ARGS_FLAG, .target = &a->forces, .help = "cutover: the source is lost; go on with what has arrived"},
        {.name = "source-password-file", .kind = ARGS_TEXT, .target = &from->password_file, .value = "FILE", .help = "its first line is the source's password"},
        {.name = "source-cacert", .kind = ARGS_TEXT, .target = &from->ca_file, .value = "FILE", .help = "who signed the source's certificate"},
        {.name = "source-cert", .kind = ARGS_TEXT, .target = &from->cert_file, .value = "FILE", .help = "client certificate for the source"},
        {.name = "source-key", .kind = ARGS_TEXT, .target = &from->key_file, .value = "FILE", .help = "its private key"},
        CONSENT_OPTIONS(a), PEER_OPTIONS(&a->im.target), OUTPUT_OPTIONS,
    };
    // clang-format on
    struct args args = ARGS(USAGE, options, epilogue);
    enum cli_exit code;
    if (!args_read(&args, argc, argv, a->words, COUNT_OF(a->words), &code)) return code;
    if (a->words[0] != NULL && a->words[1] == NULL && strstr(a->words[0], "://") != NULL) {
        a->words[1] = a->words[0];
        a->words[0] = "follow";
    }
    int action = args_action(&args, a->words[0]);
    if (action < 0) return CLI_USAGE;
    if ((a->words[1] != NULL) != (action == FOLLOW) || (a->dry_run && action != FOLLOW) ||
        (a->forces && action != CUTOVER))
        return cli_fail(
            CLI_USAGE, NEXT_USAGE,
            "import: follow takes the URL of a source and --dry-run; cutover takes --force");
    a->im.replaces |= a->im.replaces_live;
    code = run(a, (enum action)action);
    peer_close(&a->im.source);
    peer_close(&a->im.target);
    buf_free(&a->im.feeds);
    buf_free(&a->im.users);
    buf_free(&a->im.source_members);
    return code;
}
