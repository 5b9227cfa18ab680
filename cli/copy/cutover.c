/* The cutover, which ends an import. The source pauses writes until the target has all of them and
 * the two were compared. Then the source refuses writes permanently, so that none goes to the old
 * server unnoticed, and the target resumes expiring and evicting keys. */
#include <stdio.h>

#include "cli/copy/compare.h"
#include "cli/copy/dead_letters.h"
#include "cli/copy/standby.h"

#define NEAR_BYTES (1u << 20) /* Writes are paused only once the replication lag is below this. */
#define NEAR_S 1.5
#define APPROACH_S 30.0
#define CATCH_UP_S 5.0
#define SAMPLE_S 0.1
#define PAUSE_MS "30000" /* The timeout of CLIENT PAUSE, which ends the pause if moonctl dies. */
#define LONG_PAUSE_MS "86400000"
#define TOO_MANY_REPLICAS "9999"

/* A pause of the writes does not hold back a transaction across nodes that has begun to commit. */
static bool has_undecided(struct import *im)
{
    EACH_FEED (f, im) {
        if (im->from_moon && im->from_cluster &&
            (!feed_connect(f) ||
             fields_number(PEER_CALL(&f->peer, "INFO", "txn")->text, "txn_across_undecided") > 0))
            return true;
    }
    return false;
}

static bool is_within(struct import *im, uint64_t bytes)
{
    if (bytes == 0 && has_undecided(im)) return false;
    if (!im->uses_wal) return feeds_lag(im) <= bytes;
    double asked_s = cli_now_s();
    im->hurries = bytes == 0;
    bool follows =
        standby_step(im->standby) == CLI_OK && standby_follows(im->standby, &(uint64_t){0});
    im->hurries = false;
    return follows && im->equal_s >= asked_s - (bytes > 0 ? NEAR_S : 0);
}

static bool await_lag(struct import *im, uint64_t bytes, double seconds)
{
    for (double end_s = cli_now_s() + seconds; cli_now_s() < end_s && !cli_interrupted;
         cli_sleep(0.002)) {
        if (bytes > 0) (void)feeds_follow_topology(im);
        if (is_within(im, bytes)) return true;
    }
    return false;
}

static bool report_all(struct import *im, const char *const *words)
{
    bool ok = true;
    EACH_FEED (f, im) {
        ok &= feed_connect(f) && peer_try(&f->peer, words)->type == RESP_SIMPLE;
    }
    return ok;
}
#define REPORT_ALL(im, ...) report_all(im, (const char *const[]){__VA_ARGS__, NULL})

/* True if each source primary reports that it still owns its slots, and none of them is migrating
 * key by key. */
static bool is_settled(struct import *im)
{
    bool settled = true;
    EACH_FEED (f, im) {
        settled &= bytes_is(fields_text(PEER_CALL(&f->peer, "INFO", "replication")->text, "role"),
                            "master");
        if (!im->from_cluster) break;
        struct members list = members_read(&f->peer, false);
        struct bytes ranges = list.self->ranges;
        struct slot_set own = slot_set_parse(ranges, ' ');
        settled &= memcmp(&own, &f->slots, sizeof own) == 0 &&
                   memchr(ranges.data, '[', ranges.len) == NULL;
        members_free(&list);
    }
    return settled;
}

static struct peer *any_source(struct import *im)
{
    return im->feeds.len > 0 ? &(*(struct feed **)(void *)im->feeds.data)->peer : &im->source;
}

/* Compares source and target. An expired key is counted until it is deleted, but a snapshot may
 * have left it out. So if the key counts differ, all key names are compared. */
static enum cli_exit verify(struct import *im, bool compares_all, struct buf *said)
{
    struct sink *target = sink_open(&im->target);
    struct comparison c = {.by_digest = im->from.is_kept && im->to.is_kept};
    double keys = 0, seconds = SAMPLE_S * sizeof(struct feed *) / (double)im->feeds.len;
    uint64_t refused = im->refused;
    const char *trouble = NULL;
    EACH_FEED (f, im) {
        keys += fields_keys(PEER_CALL(&f->peer, "INFO", "keyspace")->text);
        if (!im->uses_wal) refused += f->follower->refused;
    }
    double found = (double)sink_count_keys(target);
    c.names_only = found < keys && !compares_all;
    if (c.names_only) (void)REPORT_ALL(im, "CLIENT", "PAUSE", LONG_PAUSE_MS, "WRITE");
    for (uint32_t passes = 1u + c.names_only; passes > 0 && c.differing <= refused; passes--) {
        EACH_FEED (f, im) {
            compare_keys(&f->peer, target, compares_all || c.names_only ? 0 : seconds, &c);
            if (f->peer.failure != CLI_OK) trouble = f->peer.why;
        }
        if (c.names_only && c.differing <= refused) c.compared = c.differing = 0;
        c.names_only = false;
    }
    compare_definitions(any_source(im), target, true, said);
    if (im->from_moon && im->epoch != 0)
        site_copy_users(any_source(im), &im->target, im->epoch, &im->users, said);
    if (im->to.has_places) site_copy_backup_job(any_source(im), &im->target);
    if (!sink_is_ok(target)) trouble = target->entry.why;
    buf_addf(said,
             "the source has %s and the target %.0f; of %llu that were compared %llu "
             "differ%s%s\n",
             keys_text((uint64_t)keys).text, found, (unsigned long long)c.compared,
             (unsigned long long)c.differing, c.differing > 0 ? ", such as " : "", c.example);
    if (refused > 0)
        buf_addf(said, "%llu commands were refused by the target, and skipped\n",
                 (unsigned long long)refused);
    if (trouble != NULL) buf_addf(said, "%s\n", trouble);
    sink_close(target);
    bool fits = found <= keys && c.differing <= refused;
    return trouble != NULL ? CLI_FAILED : fits ? CLI_OK : CLI_UNHEALTHY;
}

/* Makes the source refuse writes. Replicas get the setting too, in case one is promoted. */
static bool refuse_writes(struct import *im)
{
    struct members list = members_read(any_source(im), false);
    EACH_MEMBER (m, &list) {
        if (m->primary_id[0] != 0 && !m->failed)
            (void)PEER_TRY(member_peer(m), "CONFIG", "SET", "min-replicas-to-write",
                           TOO_MANY_REPLICAS);
    }
    members_free(&list);
    return REPORT_ALL(im, "CONFIG", "SET", "min-replicas-max-lag", "10") &&
           REPORT_ALL(im, "CONFIG", "SET", "min-replicas-to-write", TOO_MANY_REPLICAS);
}

static enum cli_exit release_target(struct import *im, struct buf *said)
{
    char epoch[24];
    snprintf(epoch, sizeof epoch, "%llu", (unsigned long long)im->epoch);
    feeds_stop(im);
    /* An import that has begun since may be in the middle of a batch. */
    if (im->to.is_kept &&
        !SITE_CHANGE(&im->target, said, "PROMOTE", im->to.has_places ? epoch : NULL)) {
        buf_addf(said, "the target is still a standby: run `moonctl import cutover --force`\n");
        return CLI_FAILED;
    }
    bool is_whole = dead_letters_finish_import(&im->target, said);
    if (import_set_mode(&im->target, "no")) return is_whole ? CLI_OK : CLI_FAILED;
    buf_addf(said, "a node of the target is still in import-mode, and expires nothing: run "
                   "`moonctl import cutover --force` when it is back\n");
    return CLI_FAILED;
}

static enum cli_exit check_in_pause(struct import *im, bool compares_all, struct buf *said)
{
    const char *fault = NULL;
    if (!REPORT_ALL(im, "CLIENT", "PAUSE", compares_all ? LONG_PAUSE_MS : PAUSE_MS, "WRITE"))
        fault = "the source does not take CLIENT PAUSE … WRITE: stop its clients, wait for a lag "
                "of 0, and use --force";
    else if (!await_lag(im, 0, CATCH_UP_S))
        fault = "the target has not caught up within five seconds";
    else if (!is_settled(im))
        fault = "slots of the source are moving, or it is a replica, whose primary would go on "
                "taking writes";
    if (fault != NULL) buf_addf(said, "%s\n", fault);
    enum cli_exit code = fault != NULL ? CLI_REFUSED : verify(im, compares_all, said);
    return code != CLI_OK || await_lag(im, 0, CATCH_UP_S) ? code : CLI_TIMEOUT;
}

enum cli_exit import_cut_over(struct import *im, bool compares_all, struct buf *said)
{
    if (!await_lag(im, NEAR_BYTES, APPROACH_S)) {
        buf_addf(said, "the target is still being filled, or lags by more than 1 MB: see `moonctl "
                       "import status`\n");
        return CLI_REFUSED;
    }
    double paused_s = cli_now_s();
    enum cli_exit code = check_in_pause(im, compares_all, said);
    bool is_closed = code == CLI_OK && im->from.is_kept &&
                     SITE_CHANGE(any_source(im), said, "CLOSE", im->to.name);
    bool refuses = is_closed || (code == CLI_OK && refuse_writes(im));
    /* Check the topology again, because a primary that was promoted meanwhile has not been
     * paused. */
    if (is_closed && im->from_cluster) (void)feeds_follow_topology(im);
    if (is_closed && !await_lag(im, 0, APPROACH_S)) {
        (void)SITE_CHANGE(any_source(im), said, "OPEN");
        code = CLI_TIMEOUT;
    }
    if (code == CLI_OK && !refuses)
        (void)REPORT_ALL(im, "CLIENT", "PAUSE", LONG_PAUSE_MS, "WRITE");
    else
        (void)REPORT_ALL(im, "CLIENT", "UNPAUSE");
    if (code != CLI_OK) {
        buf_addf(said, "no cutover: the source takes writes again, and is still followed\n");
        return code;
    }
    if (im->uses_wal) standby_forget_batch(im->standby);
    code = release_target(im, said);
    buf_addf(said,
             "cut over; nobody could write for %.0f ms. Send the clients to the target now.\n%s\n",
             (cli_now_s() - paused_s) * 1000,
             is_closed ? "The source refuses writes, also after a restart, until `SITE OPEN`."
             : refuses ? "The source refuses writes until `CONFIG SET min-replicas-to-write 0`."
                       : "The source holds writes for a day, or until `CLIENT UNPAUSE`.");
    if (code == CLI_OK && im->uses_wal) standby_drop_slot(im->standby);
    return code;
}

enum cli_exit import_break_off(struct import *im, struct buf *said)
{
    bool is_placed = im->to.resumes;
    if (is_placed && !standby_finish(im, said)) return CLI_FAILED;
    if (im->to.is_kept) site_report_missing(&im->target, im->equal_ms, said);
    if (!is_placed && (im->feeds.len == 0 || (im->from_moon && im->from_cluster)))
        buf_addf(said, "WARNING: the import did not end in a cutover, so its last transactions may "
                       "be in part\n");
    EACH_FEED (f, im) {
        if (!im->to.is_kept && f->follower->state == FOLLOWER_COPIES)
            buf_addf(said, "WARNING: the slots %s were being copied, and are incomplete\n",
                     slot_set_text(&f->slots).text);
    }
    buf_addf(said,
             "the target is on its own now, without a comparison. The source was left as it is.\n");
    return release_target(im, said);
}
