/* shard/resp/problems.c: decides what is wrong with a node (see problems.h). Each code has a row in
 * docs/operating/troubleshooting.md. A field that an older release lacks reads as 0 or as empty. */
#include "shard/resp/problems.h"

#include <stdarg.h>
#include <stdio.h>

#include "shard/resp/fields.h"

/* Memory use hovers around this share of maxmemory while writes are refused. */
#define FULL_SHARE 0.99
#define DAY_S 86400.0
#define SIZE_OF(text) (int)(text).len, (const char *)(text).data

const char *const severity_names[] = {"info", "notice", "warning", "critical"};

void problems_add(struct buf *list, const char *code, enum severity severity, const char *fmt, ...)
{
    char text[800];
    va_list args;
    va_start(args, fmt);
    (void)vsnprintf(text, sizeof text, fmt, args);
    va_end(args);
    buf_addf(list, "%d%s\t%.*s\n", (int)severity, code, (int)strcspn(text, "\n"), text);
}

bool problems_next(struct bytes *list, struct problem *out)
{
    if (list->len == 0) return false;
    out->severity = (enum severity)(list->data[0] - '0');
    *list = bytes_view(list->data + 1, list->len - 1);
    out->text = fields_cut(list, '\n');
    out->code = fields_cut(&out->text, '\t');
    return true;
}

enum severity problems_severity_in_cluster(struct bytes code)
{
    bool is_outage =
        bytes_is(code, "unserved") || bytes_is(code, "hangs") || bytes_is(code, "refuses");
    return is_outage ? SEVERITY_CRITICAL : SEVERITY_WARNING;
}

static bool is(struct bytes info, const char *name, const char *value)
{
    return bytes_is(fields_text(info, name), value);
}

void problems_of_readiness(struct bytes info, struct buf *list)
{
    // clang-format off
    static const struct {
        const char *field, *value, *code;
        enum severity severity;
        const char *text;
    } faults[] = {
        {"loading", "1", "loading", SEVERITY_WARNING, "the data is still being loaded"},
        {"aof_last_write_status", "err", "wal-unwritable", SEVERITY_CRITICAL, "writes are refused because the WAL cannot be written: check the disk"},
        {"master_sync_in_progress", "1", "full-sync", SEVERITY_WARNING, "this replica is receiving a full copy"},
        {"master_link_status", "down", "primary-link", SEVERITY_WARNING, "this replica has no link to its primary"},
        {"cluster_definitions", "pending", "definitions", SEVERITY_WARNING, "this node has not applied the users, indexes and functions of the cluster yet: see its log"},
        {"cluster_node_placed", "0", "unplaced", SEVERITY_WARNING, "this node does not have its role and its copy yet: see `moonctl cluster jobs`"},
        {"cluster_raft_awaits_vote", "1", "no-vote", SEVERITY_WARNING, "this node does not have its vote in the Raft log yet: see `moonctl raft status`"},
        {"cluster_state", "fail", "cluster-down", SEVERITY_CRITICAL, "the cluster does not serve all slots: see CLUSTER NODES"},
    };
    // clang-format on
    for (size_t i = 0; i < COUNT_OF(faults); i++)
        if (is(info, faults[i].field, faults[i].value))
            problems_add(list, faults[i].code, faults[i].severity, "%s", faults[i].text);
}

static void find_in_memory(struct bytes info, struct buf *list)
{
    double limit = fields_number(info, "maxmemory"),
           used = fields_number(info, "used_memory") -
                  fields_number(info, "mem_not_counted_for_evict"),
           share = limit > 0 ? used / limit : 0;
    bool evicts = !is(info, "maxmemory_policy", "noeviction");
    if (is(info, "refuses_for_memory", "1") || (share >= FULL_SHARE && !evicts))
        problems_add(list, "memory-full", SEVERITY_CRITICAL,
                     "memory is full and writes are refused%s: see `moonctl keys big`, or raise %s",
                     evicts ? ", because no more keys can be evicted" : "",
                     share > 0.9 ? "maxmemory"
                     : limit > 0 ? "maxmemory or the memory limit of its process"
                                 : "the memory limit of its process");
    else if (share > 0.9 && !evicts)
        problems_add(list, "memory-high", SEVERITY_NOTICE,
                     "it uses over 90 %% of maxmemory, and will refuse writes there: see `moonctl "
                     "keys big`, or raise maxmemory");
    double quotas = fields_number(info, "workspace_quotas"),
           room = fields_number(info, "effective_memory_limit");
    if (quotas > room && !is(info, "offload_enabled", "1"))
        problems_add(
            list, "oversold", SEVERITY_NOTICE,
            "the quotas of its workspaces add up to %.0f MiB, but its limit (%.*s) is %.0f "
            "MiB, so one can take the room of another: lower them with WS QUOTA id BYTES "
            "n, or raise the limit",
            quotas / (1 << 20), SIZE_OF(fields_text(info, "effective_memory_limit_source")),
            room / (1 << 20));
    struct bytes rule = fields_text(info, "tag_rule_crowded");
    if (rule.len > 0 && fields_number(info, "cluster_size") > 1)
        problems_add(
            list, "tag-rule", share > 0.8 ? SEVERITY_WARNING : SEVERITY_NOTICE,
            "a tag rule keeps %.0f keys of %.1f MB in one of its slots, which no rebalancing can "
            "divide: `moonctl cluster tag-rules remove --force -- %.*s` spreads them",
            fields_number(info, "tag_rule_crowded_keys"),
            fields_number(info, "tag_rule_crowded_bytes") / 1e6, SIZE_OF(rule));
}

static void find_in_disk(struct bytes info, struct buf *list)
{
    double free = fields_number(info, "disk_free_bytes");
    if (is(info, "disk_low", "1"))
        problems_add(
            list, "disk-full", SEVERITY_CRITICAL,
            "its disk is nearly full, and writes are refused: free some space, or delete keys");
    else if (is(info, "aof_enabled", "1") && free < 2 * fields_number(info, "disk_reserve_bytes"))
        problems_add(list, "disk-low", SEVERITY_WARNING,
                     "its disk has %.0f MB free, hardly more than a checkpoint or a new copy "
                     "needs: free some space, or enlarge it",
                     free / (1 << 20));
    else if (free < fields_number(info, "disk_total_bytes") / 10)
        problems_add(list, "disk-low", SEVERITY_NOTICE,
                     "less than a tenth of its disk is free: free some space, or enlarge it");
    if (is(info, "rdb_last_bgsave_status", "err") || is(info, "aof_last_bgrewrite_status", "err"))
        problems_add(list, "save-failed", SEVERITY_WARNING,
                     "the last save or checkpoint failed: see the node's log and `moonctl doctor`");
    if (is(info, "scrub_damage_left", "1"))
        problems_add(list, "damage", SEVERITY_WARNING,
                     "its files are damaged, and it writes them anew: do not stop it before that "
                     "is done. Its log names the file");
    else if (fields_number(info, "scrub_damage_found") > 0)
        problems_add(list, "damage", SEVERITY_INFO,
                     "it has found and repaired damage in its files: check its disk");
    if (fields_number(info, "scrub_offload_blocks_damaged") > 0)
        problems_add(list, "offload-damage", SEVERITY_WARNING,
                     "offloaded values are damaged, and it stops when it needs them: check its "
                     "disk, and restart it to load them from its WAL");
    if (is(info, "aside_last_status", "err"))
        problems_add(list, "aside-failed",
                     is(info, "master_link_status", "down") ? SEVERITY_WARNING : SEVERITY_NOTICE,
                     "it could not set its files aside before a new copy: its log says why; "
                     "usually the disk needs space");
    if (fields_number(info, "aside_copies") > 0)
        problems_add(list, "aside", SEVERITY_NOTICE,
                     "it has set aside %.0f copies of data that may exist nowhere else: see "
                     "`moonctl data list DIR` there, and restore or delete them",
                     fields_number(info, "aside_copies"));
}

static void find_in_copies(struct bytes info, struct buf *list)
{
    bool is_standby = is(info, "site_role", "standby");
    const char *other = is_standby && is(info, "role", "master") ? "source" : "primary";
    struct bytes slots = fields_text(info, "compare_slots");
    if (fields_number(info, "compare_slots_left") > 0)
        problems_add(list, "differs", SEVERITY_WARNING,
                     "it differs from its %s, and will copy these slots again: %.*s", other,
                     SIZE_OF(slots));
    else if (fields_number(info, "compare_slots_found") > 0)
        problems_add(list, "differs", SEVERITY_INFO,
                     "it has differed from its %s in %.0f slots: its log names them", other,
                     fields_number(info, "compare_slots_found"));
    double gaps = fields_number(info, "site_slots_incomplete"),
           lag_s = fields_number(info, "site_lag_seconds");
    if (is_standby && (gaps > 0 || lag_s > 60))
        problems_add(
            list, "standby", SEVERITY_WARNING,
            "this standby lacks a whole copy of %.0f slots, and is %.0f s behind: see "
            "`moonctl import status`. `moonctl cluster set --follow URL` keeps it following",
            gaps, lag_s);
    if (!is_standby && is(info, "site_closed", "1"))
        problems_add(list, "site-closed", SEVERITY_NOTICE,
                     "it refuses writes, because another site has taken over: let it follow that "
                     "site, or send SITE OPEN");
    if (is(info, "refuses_for_replicas", "1") && !is(info, "cluster_enabled", "1"))
        problems_add(list, "refuses", SEVERITY_CRITICAL,
                     "it refuses writes because of min-replicas-to-write: start its replicas, or "
                     "lower that setting");
    struct fields_replica replica;
    for (uint32_t i = 0; fields_replica(info, i, &replica); i++)
        if (replica.lag_bytes > 64 << 20)
            problems_add(list, "replica-lag", SEVERITY_NOTICE,
                         "its replica %s is over 64 MiB behind: check the load of that node, and "
                         "the network",
                         replica.address);
}

static void find_in_clients(struct bytes info, struct buf *list)
{
    if (fields_number(info, "txn_across_in_doubt") > 0)
        problems_add(list, "in-doubt", SEVERITY_CRITICAL,
                     "transactions across nodes are in doubt, and their keys are refused: see "
                     "`moonctl cluster transactions`");
    if (fields_number(info, "connected_clients") > 0.8 * fields_number(info, "maxclients"))
        problems_add(list, "clients", SEVERITY_NOTICE,
                     "over 80 %% of maxclients are connected: raise maxclients, or look for a leak "
                     "with CLIENT LIST");
    if (fields_number(info, "cdc_slots_broken") > 0)
        problems_add(list, "cdc-broken", SEVERITY_NOTICE,
                     "a CDC slot has lost changes that its consumer had not read: drop it "
                     "(CDC.SLOT LIST), and begin again with a snapshot");
    if (fields_number(info, "cdc_lag_ms") > 600e3 || fields_number(info, "cdc_lag_bytes") > 1e9)
        problems_add(
            list, "cdc-lag", SEVERITY_NOTICE,
            "it keeps changes for a CDC consumer that lags: start the consumer, or drop its slot");
}

/* A node whose certificate has expired keeps its links, but cannot rejoin after a restart. */
static void find_in_certificates(struct bytes info, struct buf *list)
{
    static const struct {
        const char *code, *field, *name, *remedy;
        double days_min;
    } kinds[] = {
        {"certificate", "tls_certificate_expires_in_seconds", "its certificate",
         "renew the files; the node reloads them", 14},
        {"ca-certificate", "tls_ca_expires_in_seconds", "the certificate of its CA",
         "add the new CA to tls-ca-cert-file on all nodes, and then renew their certificates", 30}};
    for (size_t i = 0; i < COUNT_OF(kinds); i++) {
        double days = fields_number(info, kinds[i].field) / DAY_S;
        if (fields_text(info, kinds[i].field).len == 0 || days >= kinds[i].days_min) continue;
        if (days < 0)
            problems_add(list, kinds[i].code, SEVERITY_CRITICAL, "%s has expired: %s",
                         kinds[i].name, kinds[i].remedy);
        else
            problems_add(list, kinds[i].code, days <= 1 ? SEVERITY_WARNING : SEVERITY_NOTICE,
                         "%s ends in %.1f days: %s", kinds[i].name, days, kinds[i].remedy);
    }
}

/* These are only notices, because none of them makes it unsafe to take a node down. */
static void find_in_backups(struct bytes info, struct buf *list)
{
    double proven_s = fields_number(info, "backup_proven_age_seconds"),
           archived_s = fields_number(info, "backup_archive_age_seconds"),
           gap_s = fields_number(info, "backup_archive_gap_age_seconds");
    /* A site that has handed its backups over keeps the times of its last ones. */
    if (fields_text(info, "backup_proof_failed").len == 0 || is(info, "backup_job", "dormant"))
        return;
    if (fields_number(info, "backup_age_seconds") > 2 * DAY_S)
        problems_add(list, "backup-old", SEVERITY_NOTICE,
                     "its last backup is over two days old: run `moonctl backup create`, or see "
                     "whether `moonctl backup run` still runs");
    if (is(info, "backup_proof_failed", "1"))
        problems_add(list, "backup-unproven", SEVERITY_NOTICE,
                     "the last trial restore of its backup has failed or could not run: see the "
                     "output of `moonctl backup run`");
    else if (proven_s >= 0)
        problems_add(
            list, "backup-unproven", proven_s > 3 * DAY_S ? SEVERITY_NOTICE : SEVERITY_INFO,
            "its backup was last proven by a trial restore %.1f hours ago%s", proven_s / 3600,
            proven_s > 3 * DAY_S ? ": see the output of `moonctl backup run`" : "");
    /* Nodes keep their WAL for ten minutes without an archiver, so this comes before a gap. After a
     * week, archiving counts as given up. */
    if (archived_s > 300 && archived_s < 7 * DAY_S)
        problems_add(list, "archive-behind", SEVERITY_NOTICE,
                     "its archive can restore no moment of the last %.0f minutes: see the output "
                     "of `moonctl backup run`",
                     archived_s / 60);
    if (gap_s >= 0 && gap_s < DAY_S)
        problems_add(list, "archive-gap", gap_s < 3600 ? SEVERITY_NOTICE : SEVERITY_INFO,
                     "its archive has had a gap within the last day: see `moonctl backup list`");
    if (!is(info, "backup_unfinished_restore", "0"))
        problems_add(list, "restore-unfinished", SEVERITY_NOTICE,
                     "a restore into it is unfinished: run that again, or give it up with "
                     "BACKUP.NOTE 0 0 RESTORING 0");
}

/* A standby that stays behind becomes a warning of its own. */
static void find_in_jobs(struct bytes info, struct buf *list)
{
    if (is(info, "backup_job", "failing"))
        problems_add(list, "backup-job", SEVERITY_NOTICE,
                     "the declared backups fail, and are tried again: %.*s",
                     SIZE_OF(fields_text(info, "backup_job_error")));
    if (is(info, "standby_job", "failing"))
        problems_add(list, "standby-job", SEVERITY_NOTICE,
                     "it cannot follow its source, and tries again: %.*s",
                     SIZE_OF(fields_text(info, "standby_job_error")));
}

void problems_of_condition(struct bytes info, struct buf *list)
{
    find_in_memory(info, list);
    find_in_clients(info, list);
    find_in_disk(info, list);
    find_in_copies(info, list);
    find_in_backups(info, list);
    find_in_jobs(info, list);
    find_in_certificates(info, list);
}

bool problems_has_vote(struct bytes info)
{
    return is(info, "cluster_raft_role", "leader") || is(info, "cluster_raft_role", "follower") ||
           is(info, "cluster_raft_role", "candidate");
}

/* `cluster recover` beside a running majority would found a second cluster. So it is suggested only
 * if enough voters are known not to run. Silence may be the fault of the network. */
static const char *why_no_leader(struct bytes info, const struct problems_census *census)
{
    if (census->has_leader)
        return "the others have a Raft leader, but this node is cut off from them or was "
               "forgotten: check its network, and its log for refused links. If the others no "
               "longer list it, stop it and move its data directory aside";
    if (2 * (double)census->voters <= fields_number(info, "cluster_raft_members") &&
        census->stopped > 0 && census->silent == 0)
        return "the Raft log has no leader, so no failover can happen: start the nodes that are "
               "down (`moonctl raft status`). If most are lost for good, run `moonctl cluster "
               "recover`";
    return "the Raft log has no leader, as far as can be seen from here: check the network between "
           "the nodes, and ask from another machine. The manual's page on the agent says what to "
           "do "
           "after a lost majority";
}

void problems_of_votes(struct bytes info, const struct problems_census *census, struct buf *list)
{
    if (fields_text(info, "cluster_raft_role").len == 0) return;
    struct bytes failure = fields_text(info, "cluster_raft_failure");
    if (failure.len > 0)
        problems_add(list, "raft-stopped", SEVERITY_CRITICAL,
                     "its Raft log has stopped: %.*s. Mend that, and restart the node",
                     (int)failure.len, (const char *)failure.data);
    else if (fields_text(info, "cluster_raft_leader").len == 0)
        problems_add(list, "no-leader", SEVERITY_CRITICAL, "%s", why_no_leader(info, census));
    else if (is(info, "cluster_raft_vote_to_spare", "0") &&
             fields_number(info, "cluster_known_nodes") >= 3)
        problems_add(
            list, "no-spare-vote", SEVERITY_WARNING,
            "%.0f of %.0f Raft voters are up, so the next stop could lose the majority: start "
            "the nodes that are down, and wait until a new node has its vote",
            fields_number(info, "cluster_raft_voters_up"),
            fields_number(info, "cluster_raft_members"));
}

void problems_of_node(struct bytes info, struct buf *list)
{
    problems_of_readiness(info, list);
    problems_of_condition(info, list);
    problems_of_votes(info, &(struct problems_census){0}, list);
}
