/* The findings of `moonctl health` beyond a node's readiness (see findings.h). */
#include "cli/findings.h"

#include "shard/resp/fields.h"

/* Memory use hovers around this share of maxmemory while writes are refused. */
#define FULL_SHARE 0.99
#define DAY_S 86400.0

const struct certificate_kind certificate_kinds[2] = {
    {"tls_certificate_expires_in_seconds", "its certificate",
     "renew the files; the node reloads them"},
    {"tls_ca_expires_in_seconds", "the certificate of its CA",
     "add the new CA to tls-ca-cert-file on all nodes, and then renew their certificates"}};

static bool is(struct bytes info, const char *name, const char *value)
{
    return bytes_is(fields_text(info, name), value);
}

static void find_in_disk(struct bytes info, struct buf *problems, struct buf *notes)
{
    double free = fields_number(info, "disk_free_bytes");
    if (is(info, "disk_low", "1"))
        buf_addf(problems, "its disk is nearly full, and writes are refused: free some space, or "
                           "delete keys\n");
    else if (is(info, "aof_enabled", "1") && free < 2 * fields_number(info, "disk_reserve_bytes"))
        buf_addf(problems,
                 "its disk has %.0f MB free, hardly more than a checkpoint or a new copy needs: "
                 "free some space, or enlarge it\n",
                 free / (1 << 20));
    if (is(info, "rdb_last_bgsave_status", "err") || is(info, "aof_last_bgrewrite_status", "err"))
        buf_addf(problems,
                 "the last save or checkpoint failed: see the node's log and `moonctl doctor`\n");
    if (is(info, "scrub_damage_left", "1"))
        buf_addf(problems, "its files are damaged, and it writes them anew: do not stop it before "
                           "that is done. Its log names the file\n");
    else if (fields_number(info, "scrub_damage_found") > 0)
        buf_addf(notes, "it has found and repaired damage in its files: check its disk\n");
    if (fields_number(info, "scrub_offload_blocks_damaged") > 0)
        buf_addf(problems, "offloaded values are damaged, and it stops when it needs them: check "
                           "its disk, and restart it to load them from its WAL\n");
    if (is(info, "aside_last_status", "err"))
        buf_addf(is(info, "master_link_status", "down") ? problems : notes,
                 "it could not set its files aside before a new copy: its log says why; usually "
                 "the disk needs space\n");
    if (fields_number(info, "aside_copies") > 0)
        buf_addf(notes,
                 "it has set aside %.0f copies of data that may exist nowhere else: see `moonctl "
                 "data list DIR` there, and restore or delete them\n",
                 fields_number(info, "aside_copies"));
}

static void find_in_comparison(struct bytes info, struct buf *problems, struct buf *notes)
{
    struct bytes slots = fields_text(info, "compare_slots");
    const char *other =
        is(info, "site_role", "standby") && is(info, "role", "master") ? "source" : "primary";
    if (fields_number(info, "compare_slots_left") > 0)
        buf_addf(problems, "it differs from its %s, and will copy these slots again: %.*s\n", other,
                 (int)slots.len, (const char *)slots.data);
    else if (fields_number(info, "compare_slots_found") > 0)
        buf_addf(notes, "it has differed from its %s in %.0f slots: its log names them\n", other,
                 fields_number(info, "compare_slots_found"));
}

/* A node whose certificate has expired keeps its links, but cannot rejoin after a restart. */
static void find_in_certificates(struct bytes info, struct buf *problems, struct buf *notes)
{
    for (size_t i = 0; i < COUNT_OF(certificate_kinds); i++) {
        const struct certificate_kind *kind = &certificate_kinds[i];
        double days = fields_number(info, kind->field) / DAY_S;
        if (fields_text(info, kind->field).len == 0 || days >= CERTIFICATE_DAYS_MIN) continue;
        if (days < 0)
            buf_addf(problems, "%s has expired: %s\n", kind->name, kind->remedy);
        else
            buf_addf(days <= 1 ? problems : notes, "%s ends in %.1f days: %s\n", kind->name, days,
                     kind->remedy);
    }
}

/* Backup findings are only notes, because none of them makes it unsafe to take a node down. */
static void find_in_backups(struct bytes info, struct buf *notes)
{
    double proven_s = fields_number(info, "backup_proven_age_seconds"),
           archived_s = fields_number(info, "backup_archive_age_seconds"),
           gap_s = fields_number(info, "backup_archive_gap_age_seconds");
    if (fields_text(info, "backup_proof_failed").len == 0) return;
    if (is(info, "backup_proof_failed", "1"))
        buf_addf(
            notes,
            "the last trial restore of its backup has failed or could not run: see the output of "
            "`moonctl backup run`\n");
    else if (proven_s >= 0)
        buf_addf(notes, "its backup was last proven by a trial restore %.1f hours ago\n",
                 proven_s / 3600);
    if (archived_s > 300 && archived_s < 7 * DAY_S) /* The alert has the same bounds. */
        buf_addf(notes,
                 "its archive can restore no moment of the last %.0f minutes: see the output of "
                 "`moonctl backup run`\n",
                 archived_s / 60);
    if (gap_s >= 0 && gap_s < DAY_S)
        buf_addf(notes,
                 "its archive has had a gap within the last day: see `moonctl backup list`\n");
    if (!is(info, "backup_unfinished_restore", "0"))
        buf_addf(notes, "a restore into it is unfinished: run that again, or give it up with "
                        "BACKUP.NOTE 0 0 RESTORING 0\n");
}

void findings_of_node(struct bytes info, struct buf *problems, struct buf *notes)
{
    double limit = fields_number(info, "maxmemory"),
           used = fields_number(info, "used_memory") -
                  fields_number(info, "mem_not_counted_for_evict");
    if (limit > 0 && used >= limit * FULL_SHARE && is(info, "maxmemory_policy", "noeviction"))
        buf_addf(problems, "memory is full and writes are refused: see `moonctl keys big`, or "
                           "raise maxmemory\n");
    if (fields_number(info, "txn_across_in_doubt") > 0)
        buf_addf(problems, "transactions across nodes are in doubt, and their keys are refused: "
                           "see `moonctl cluster transactions`\n");
    find_in_disk(info, problems, notes);
    find_in_comparison(info, problems, notes);
    find_in_backups(info, notes);
    find_in_certificates(info, problems, notes);
}

bool findings_votes(struct bytes info)
{
    return is(info, "cluster_raft_role", "leader") || is(info, "cluster_raft_role", "follower") ||
           is(info, "cluster_raft_role", "candidate");
}

/* `cluster recover` beside a running majority would found a second cluster. So it is suggested only
 * if enough voters are known not to run. Silence may be the fault of the network. */
static const char *why_no_leader(struct bytes info, const struct findings_census *census)
{
    if (census->has_leader)
        return "the others have a Raft leader, but this node is cut off from them or was "
               "forgotten: "
               "check its network, and its log for refused links";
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

void findings_of_votes(struct bytes info, const struct findings_census *census,
                       struct buf *problems)
{
    if (fields_text(info, "cluster_raft_role").len == 0) return;
    struct bytes failure = fields_text(info, "cluster_raft_failure");
    if (failure.len > 0)
        buf_addf(problems, "its Raft log has stopped: %.*s\n", (int)failure.len,
                 (const char *)failure.data);
    else if (fields_text(info, "cluster_raft_leader").len == 0)
        buf_addf(problems, "%s\n", why_no_leader(info, census));
    else if (is(info, "cluster_raft_vote_to_spare", "0") &&
             fields_number(info, "cluster_known_nodes") >= 3)
        buf_addf(problems,
                 "%.0f of %.0f Raft voters are up, so the next stop could lose the majority: start "
                 "the nodes that are down, and wait until a new node has its vote\n",
                 fields_number(info, "cluster_raft_voters_up"),
                 fields_number(info, "cluster_raft_members"));
}
