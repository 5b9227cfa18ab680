/* moonctl backup run: makes backups on a schedule, archives the WAL between them (archive.h), and
 * runs trial restores (proof.h). Scheduled backups and pruning run in a child process (chore.h),
 * while the archive goes on. A new primary joins the archive (joins.h). Every member keeps its WAL
 * from before the last whole round, so that its base, or a backup that replaces the archive, reaches
 * back to there. A failure is printed and retried. */
#include <stdio.h>
#include <stdlib.h>

#include "cli/backup/archive.h"
#include "cli/backup/chore.h"
#include "cli/backup/create.h"
#include "cli/backup/joins.h"
#include "cli/backup/proof.h"
#include "shard/base/xxh3.h"

#define RETRY_S_MAX 30.0
#define WATCH_S 0.1
#define CHORE_TOKEN 3u /* A scheduled backup's leases have the archive's token plus this. */
/* The store is searched for backups made by others at least this often. */
#define LOOK_S 3600.0

struct runner {
    const struct schedule *schedule;
    struct peer *node;
    struct archive archive;
    struct sources sources;
    struct joins joins;
    struct buf seeds;
    /* The token of the archive's WAL leases. The leases of `held` use the next two numbers. */
    uint64_t token;
    /* The members' leased WALs as of two rounds. `good` indexes the last round that covered the
     * whole cluster. */
    struct manifest held[2];
    uint32_t good;
    /* The time base (struct clocks) that the current archive uses, and the latest agreed one. */
    int64_t epoch_us, next_epoch_us;
    int64_t backups;
    int64_t
        gap_us; /* The start of a gap before the newest backup that is not yet reported, or 0. */
    double looked_s, version;
    bool must_resume, has_said_wait;
    bool must_look;  /* A base was not made, perhaps because a newer backup has appeared. */
    bool is_joining; /* The last round has lacked a primary that can join. */
    struct proof proof;
    /* The child that makes a scheduled backup, and the one that prunes. At most one runs. */
    pid_t creator, pruner;
    double create_s; /* After a child has failed to make a backup, the next waits until then. */
    bool is_disproven, must_prune;
    /* A scheduled backup is made. The old archive gets one more piece, which ends after that
     * backup's moment. Then the new archive catches up at once. */
    bool has_successor, must_catch_up;
    bool has_chore_lease; /* The leases of a scheduled backup have yet to be ended. */
};

/* ---- One round of archiving. */

static bool is_kept(const struct repository *repository, const char *name)
{
    EACH_IN (const struct backup, b, &repository->backups) {
        if (b->kind == BACKUP_WHOLE && strcmp(b->name, name) == 0) return true;
    }
    return false;
}

/* Takes a fresh WAL lease on every member, except those in a full sync. Returns the highest count
 * of backups that any member has been told about. */
static int64_t hold_members(struct runner *r, uint32_t which)
{
    struct sources leasing = {.token = r->token + 1 + which, .clocks = r->sources.clocks};
    int64_t backups = 0;
    manifest_free(&r->held[which]);
    EACH_MEMBER (m, &r->sources.members) {
        struct source s = {.member = m};
        if (m->failed || member_peer(m)->failure != CLI_OK) continue;
        /* Only for a primary with slots is a missing WAL a failure. */
        bool has_slots = m->primary_id[0] == 0 && m->slots > 0;
        if (has_slots ? source_is_loading(m->peer)
                      : PEER_TRY(m->peer, "BACKUP.STATE", SINCE_NOW)->type == RESP_ERROR)
            continue;
        source_hold(&leasing, &s, 0, NULL);
        source_hold(&leasing, &s, SOURCE_LEASE_S, NULL);
        struct group_copy *p = manifest_add_part(&r->held[which]);
        source_ask(&leasing, &s, INT64_MAX, p);
        if (m->peer->failure != CLI_OK) snprintf(p->node, sizeof p->node, "none");
        if (s.origin.len > 0)
            snprintf(r->held[which].origin, sizeof r->held[which].origin, "%.*s",
                     BYTES_ARG(s.origin));
        if (s.backups > backups) backups = s.backups;
    }
    return backups;
}

/* Checks that the archive still continues the newest backup, which a restore uses and a prune
 * keeps. Returns ROUND_WHOLE if so, ROUND_WAITS if a newer backup has appeared, and ROUND_ENDS if
 * its own backup is gone. */
static enum round look_for_others(struct runner *r, int64_t backups)
{
    struct repository *repository = r->archive.repository;
    bool is_due = r->must_look && r->creator == 0 && !r->has_successor;
    if (backups == r->backups && !is_due && cli_now_s() < r->looked_s + LOOK_S) return ROUND_WHOLE;
    if (repository_read(repository) != CLI_OK) return ROUND_FAILED;
    if (!is_kept(repository, r->archive.name)) return ROUND_ENDS;
    if (strcmp(repository_newest(repository)->name, r->archive.name) != 0) return ROUND_WAITS;
    r->backups = backups;
    r->must_look = false;
    r->looked_s = cli_now_s();
    return ROUND_WHOLE;
}

/* True if the agreed time has jumped. The current archive then ends on the old time base, and the
 * next backup begins with the new one. */
static bool time_has_stepped(struct runner *r)
{
    int64_t known_us = r->epoch_us;
    bool has_stepped = llabs(r->sources.clocks.epoch_us - known_us) >= CLOCKS_AGREE_US;
    if (has_stepped)
        r->sources.clocks.epoch_us = known_us;
    else
        r->epoch_us = r->sources.clocks.epoch_us;
    return has_stepped;
}

static void say_wait(struct runner *r, enum round result)
{
    if (result == ROUND_WAITS && !r->has_said_wait && sources_check(&r->sources) == CLI_OK)
        fprintf(stderr, "a group has no primary that serves; the others are archived meanwhile\n");
    r->has_said_wait = result == ROUND_WAITS;
}

static bool is_backup_due(const struct runner *r)
{
    double age_us = (double)(clocks_now_us(&r->sources.clocks) - r->archive.backup_us);
    return (r->is_disproven || age_us >= r->schedule->every_s * 1e6) && cli_now_s() >= r->create_s;
}

/* True if --adopt allows a new backup of data that does not continue this archive. */
static bool is_adopted(const struct runner *r)
{
    const char *name = r->schedule->create.adopted;
    return name != NULL && strcmp(name, r->archive.name) == 0;
}

static enum round archive(struct runner *r, bool is_last)
{
    struct archive *a = &r->archive;
    bool has_stepped = time_has_stepped(r);
    enum round others = look_for_others(r, hold_members(r, !r->good));
    if (others == ROUND_FAILED || others == ROUND_ENDS) return others;
    if (clocks_now_us(&r->sources.clocks) + CLOCKS_AGREE_US < a->tips.until_us) return ROUND_ENDS;
    bool ends = has_stepped || others != ROUND_WHOLE;
    bool proves = !is_last && !ends && r->creator == 0 && !is_backup_due(r) &&
                  proof_sample(&r->proof, &r->sources, a);
    enum round result = archive_round(a, &r->sources, &r->held[!r->good],
                                      is_last || ends || proves || r->has_successor);
    say_wait(r, result);
    if (result != ROUND_FAILED) joins_settle(&r->joins, a, &r->sources, is_last);
    /* The old archive need not grow when it is about to be replaced. */
    if (result == ROUND_LACKS && !r->has_successor && (ends || is_adopted(r)))
        return a->has_all_primaries ? ROUND_ENDS : ROUND_WAITS;
    if (result != ROUND_WHOLE) return result;
    /* A child that copies a base relies on the leases of the earlier round. */
    if (!joins_are_running(&r->joins)) r->good = !r->good;
    sources_note(&r->sources, a->backup_us, a->tips.until_us);
    if (proves) proof_start(&r->proof, a->repository->store.root);
    r->is_disproven |= proof_collect(&r->proof, &r->sources, &a->repository->store);
    return !is_last && ends ? ROUND_ENDS : ROUND_WHOLE;
}

/* ---- Making the next backup */

/* Lets the archive continue the backup that has just been made. */
static enum cli_exit follow_new_backup(struct runner *r)
{
    struct archive before = r->archive;
    joins_stop(&r->joins);
    archive_init(&r->archive, before.repository);
    enum cli_exit code = archive_resume(&r->archive);
    r->must_resume = code != CLI_OK;
    r->is_disproven = r->has_successor = false;
    r->create_s = 0;
    r->must_prune = r->schedule->keep.seconds > 0 || r->schedule->keep.count > 0;
    bool continues = before.name[0] != 0 && before.tips.era == r->archive.tips.era;
    r->joins.covered_us = continues ? before.tips.until_us : 0;
    r->gap_us = continues ? archive_find_gap(&before.tips, &r->archive.tips) : 0;
    archive_free(&before);
    return code;
}

/* A base, and a backup that replaces an ended archive, reach back to the last whole round. */
static struct create_options reaching_options(const struct runner *r, int64_t epoch_us)
{
    struct create_options options = r->schedule->create;
    options.from_primaries = true;
    options.token = r->token + 1 + r->good;
    options.held = &r->held[r->good];
    options.epoch_us = epoch_us;
    return options;
}

static enum cli_exit replace_archive(struct runner *r)
{
    struct repository *repository = r->archive.repository;
    const struct create_options options = reaching_options(r, r->next_epoch_us);
    chore_stop(&r->creator);
    joins_stop(&r->joins);
    if (!peer_connect(r->node)) return peer_check(r->node);
    enum cli_exit code = repository_read(repository);
    if (code == CLI_OK) code = backup_create(repository, r->node, &options);
    (void)fflush(stdout);
    if (code == CLI_OK) r->epoch_us = r->next_epoch_us;
    /* The WAL that the leases described is gone, so forget them. */
    if (code == CLI_NOT_FOUND) manifest_free(&r->held[r->good]);
    return code == CLI_OK ? follow_new_backup(r) : code;
}

/* ---- The work of the child processes */

/* The archive goes on past a scheduled backup's moment, so that need not reach back. Its leases keep
 * the WAL after it until the archive has taken that over. */
static enum cli_exit create_in_child(void *runner)
{
    const struct runner *r = runner;
    struct create_options options = r->schedule->create;
    options.from_primaries = options.may_stop = true;
    options.token = r->token + CHORE_TOKEN;
    options.epoch_us = r->epoch_us;
    return backup_create_apart(r->archive.repository, r->node, &options);
}

static enum cli_exit prune_in_child(void *runner)
{
    const struct runner *r = runner;
    struct repository repository;
    enum cli_exit code = repository_open(&repository, r->archive.repository->verb,
                                         r->archive.repository->store.root);
    return code == CLI_OK ? repository_prune(&repository, &r->schedule->keep) : code;
}

/* A child prints its own errors. What a prune has left is removed by the next. */
static void collect_chores(struct runner *r)
{
    enum cli_exit code;
    double retry_s = r->schedule->every_s < RETRY_S_MAX ? r->schedule->every_s : RETRY_S_MAX;
    (void)chore_has_ended(&r->pruner, &code);
    if (!chore_has_ended(&r->creator, &code)) return;
    r->has_successor = code == CLI_OK;
    if (code != CLI_OK) r->create_s = cli_now_s() + retry_s;
}

/* A scheduled backup that is under way has the former primary, so the new one would have to join
 * its archive too. It is made again later. */
static void begin_joins(struct runner *r)
{
    const struct create_options options = reaching_options(r, r->epoch_us);
    chore_interrupt(r->creator);
    joins_begin(&r->joins, &r->archive, r->node, &options);
}

static void end_chore_leases(struct runner *r)
{
    const struct sources leasing = {.token = r->token + CHORE_TOKEN};
    EACH_MEMBER (m, &r->sources.members) {
        if (!m->failed && m->primary_id[0] == 0 && m->slots > 0)
            source_hold(&leasing, &(struct source){.member = m}, 0, NULL);
    }
    r->has_chore_lease = false;
}

/* Runs after a whole round, when the archive of the newest backup has all that an older one has. */
static void begin_chores(struct runner *r)
{
    if (r->creator != 0 || r->pruner != 0) return;
    if (r->has_chore_lease) end_chore_leases(r);
    if (r->must_prune) {
        /* A trial restore may read an older backup. */
        if (strcmp(r->proof.backup, r->archive.name) != 0) proof_stop(&r->proof);
        r->pruner = chore_start("the prune", prune_in_child, r);
        r->must_prune = r->pruner == 0;
    } else if (is_backup_due(r) && !joins_are_running(&r->joins) &&
               !joins_await_former(&r->joins)) {
        r->creator = chore_start("the backup", create_in_child, r);
        r->has_chore_lease = true;
    }
}

/* ---- The schedule */

/* Returns a number that rises with every change of a group's primary, slots or in-sync set. */
static double version_of(struct peer *node)
{
    peer_forget(node);
    return fields_number(PEER_TRY(node, "CLUSTER", "INFO")->text, "cluster_meta_version");
}

/* The bases of one backup are of no use to another, which may have appeared. */
static enum cli_exit resume(struct runner *r)
{
    enum cli_exit code = archive_resume(&r->archive);
    if (code == CLI_OK && strcmp(r->archive.name, r->joins.backup) != 0) joins_stop(&r->joins);
    if (code == CLI_OK && r->archive.name[0] != 0 && !joins_await_former(&r->joins))
        joins_recall_gaps(&r->joins, &r->archive);
    return code;
}

static void report_gap(struct runner *r)
{
    if (r->gap_us != 0) gap_report(&r->sources, r->gap_us, r->archive.backup_us);
    r->gap_us = 0;
}

static enum cli_exit turn(struct runner *r, bool is_last)
{
    collect_chores(r);
    r->must_catch_up = r->is_joining = false;
    enum cli_exit code = r->must_resume ? resume(r) : CLI_OK;
    /* The last round needs the bases, and waits for them. */
    if (code == CLI_OK) r->must_look |= !joins_collect(&r->joins, &r->archive, is_last);
    r->version = version_of(r->node);
    if (code != CLI_OK) return code;
    sources_open(&r->sources, r->node, r->token, r->epoch_us);
    r->sources.max_rate = (double)r->schedule->create.max_rate;
    r->next_epoch_us = r->sources.clocks.epoch_us;
    if (r->epoch_us == 0) r->epoch_us = r->next_epoch_us;
    code = peer_check(r->node);
    if (code == CLI_OK) seeds_remember(&r->seeds, &r->sources.members);
    enum round result = code != CLI_OK            ? ROUND_WAITS
                        : r->archive.name[0] != 0 ? archive(r, is_last)
                                                  : ROUND_ENDS;
    bool lacks = result == ROUND_LACKS || result == ROUND_ENDS;
    if (lacks && r->held[r->good].parts.len == 0) (void)hold_members(r, r->good);
    if (code == CLI_OK) report_gap(r);
    if (result == ROUND_WHOLE && !is_last && !r->has_successor) begin_chores(r);
    sources_close(&r->sources);
    r->must_resume = result == ROUND_FAILED;
    r->is_joining = result == ROUND_LACKS;
    r->must_catch_up = (result == ROUND_WHOLE || r->is_joining) && !is_last && r->has_successor;
    if (r->must_catch_up) return follow_new_backup(r);
    if (!lacks) return result == ROUND_WHOLE ? CLI_OK : CLI_FAILED;
    if (is_last)
        return cli_fail(CLI_FAILED, "The next run goes on with a new copy.",
                        "backup: stopped while the WAL could not be archived");
    if (!r->is_joining) return replace_archive(r);
    begin_joins(r);
    return CLI_FAILED;
}

/* Sleeps between rounds, but wakes early when the cluster changes. The WAL must then be read soon:
 * a replica that has just caught up lacks the earlier WAL, and a primary that has just handed over
 * may be stopped next. It also wakes when a scheduled backup or a base is made. Returns true if it woke early. */
static bool wait_for(struct runner *r, double seconds)
{
    bool watches = r->seeds.len > 0 && r->node->failure == CLI_OK;
    for (double end_s = cli_now_s() + seconds; !cli_interrupted && cli_now_s() < end_s;) {
        cli_sleep(end_s - cli_now_s() < WATCH_S ? end_s - cli_now_s() : WATCH_S);
        if (chore_is_over(r->creator) || joins_have_news(&r->joins)) return true;
        if (watches && version_of(r->node) != r->version) return true;
    }
    return false;
}

enum cli_exit backup_run(struct repository *repository, struct peer *node, const struct schedule *s)
{
    /* The lease token derives from the repository's URL, so the next run takes over the same
     * leases. */
    struct runner r = {.schedule = s,
                       .node = node,
                       .seeds.tag = MEM_CONN,
                       .token = (xxh3(bytes_of(repository->store.root)) >> 2) | 1,
                       .must_resume = true,
                       .looked_s = cli_now_s()};
    const struct target given = node->target;
    double retry_s = WATCH_S;
    archive_init(&r.archive, repository);
    joins_init(&r.joins);
    manifest_init(&r.held[0]);
    manifest_init(&r.held[1]);
    proof_init(&r.proof, s->prove_every_s, s->work_dir);
    cli_catch_stop();
    enum cli_exit code = turn(&r, false);
    for (bool stops = code != CLI_OK && !r.has_said_wait && !r.is_joining; !stops;) {
        /* After a failure, retry with a short and growing delay, because a further node failure
         * could lose the WAL that is not yet read. */
        bool is_calm = code == CLI_OK && r.gap_us == 0 && !joins_await_former(&r.joins);
        if (code == CLI_OK) cli_job_is_well();
        bool archives = r.has_said_wait || code == CLI_OK || r.is_joining;
        double longest_s = archives ? s->interval_s : RETRY_S_MAX;
        retry_s = is_calm ? WATCH_S : retry_s * 1.25 < longest_s ? retry_s * 1.25 : longest_s;
        if (!r.must_catch_up && wait_for(&r, is_calm ? s->interval_s : retry_s)) retry_s = WATCH_S;
        /* After an interrupt, one last round still writes a piece. */
        stops = atomic_exchange(&cli_interrupted, false);
        code = seeds_connect(&r.seeds, node, &given) ? turn(&r, stops) : peer_check(node);
    }
    chore_stop(&r.creator);
    chore_stop(&r.pruner);
    joins_free(&r.joins);
    proof_stop(&r.proof);
    proof_free(&r.proof);
    archive_free(&r.archive);
    manifest_free(&r.held[0]);
    manifest_free(&r.held[1]);
    buf_free(&r.seeds);
    return code;
}
