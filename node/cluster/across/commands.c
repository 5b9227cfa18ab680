/* node/cluster/across/commands.c: what operators see of transactions across nodes: CLUSTER TRANSACTIONS and
 * the fields of INFO. DEBUG HOLD-COMMITS lets tests stop a commit between two steps.
 * `moonctl restore` sends BACKUP.FINISH to its temporary nodes. */
#include "node/core/commands.h"

#include "node/cluster/across/across_priv.h"
#include "node/cluster/placement/placement.h"
#include "node/operator/admin/info.h"
#include "node/requests/dispatch/barrier.h"
#include "node/requests/dispatch/claims.h"
#include "shard/db/reserved.h"

static void reply_part(struct reply *r, const struct part *p, uint64_t now_ms)
{
    static const char *const stages[] = {"open", "prepared", "decided", "applied"};
    const uint16_t *peers = (const void *)p->commit.peers.data;
    struct buf id = {.tag = MEM_REPLY};
    buf_addf(&id, "%016llx%016llx", (unsigned long long)p->commit.id.origin,
             (unsigned long long)p->commit.id.serial);
    reply_map(r, 5);
    reply_pair(r, "id", buf_bytes(&id));
    reply_pair_text(r, "stage", stages[p->commit.stage]);
    reply_pair_u64(r, "age-ms", now_ms > p->since_ms ? now_ms - p->since_ms : 0);
    reply_pair_u64(r, "claimed-keys",
                   p->commit.is_released ? 0 : COUNT_IN(struct commit_claim, &p->commit.claims));
    reply_bulk_text(r, "awaits-slots");
    /* Only the home waits for all its peers. The other parts wait for the home. */
    size_t count = p->commit.peers.len / sizeof *peers;
    if (p->commit.stage != COMMIT_DECIDED && count > 1) count = 1;
    reply_array(r, (int64_t)count);
    for (size_t i = 0; i < count; i++)
        reply_i64(r, peers[i]);
    buf_free(&id);
}

static void run_transactions(struct call *c)
{
    struct worker *w = worker_self();
    if (!cluster_is_on(c)) return;
    if (!barrier_begin(w)) {
        reply_error(c->reply, STOPS_ERROR);
        return;
    }
    reply_array(c->reply, claims.parts);
    EACH_PART(p)
    reply_part(c->reply, container_of(p, struct part, commit), reactor_mono_ms(&w->shard.reactor));
    barrier_end();
}

static void run_finish(struct call *c)
{
    struct buf decided = {.tag = MEM_REPLY};
    uint32_t prepared = 0;
    if (config.cluster_enabled || config.databases > RESERVED_DB) {
        reply_error(c->reply, "ERR only the temporary node of a restore takes this command");
        return;
    }
    if (!barrier_begin(worker_self())) {
        reply_error(c->reply, STOPS_ERROR);
        return;
    }
    bool ok = store__finish(c->argv[1], &decided, &prepared);
    placement_finish(c->argv[1]);
    barrier_end();
    if (ok) {
        reply_array(c->reply, 2);
        reply_bulk(c->reply, buf_bytes(&decided));
        reply_i64(c->reply, prepared);
    } else {
        reply_error(c->reply, "OOM a transaction across nodes could not be finished");
    }
    buf_free(&decided);
}

_Atomic enum commit_verb across_held_verb;

static void run_hold_commits(struct call *c)
{
    static const char *const verbs[] = {"none",  "vote", "decide", "ask",  "apply",
                                        "abort", "end",  "leave",  "batch"};
    for (enum commit_verb verb = 0; verb <= HOLD_BATCH; verb++) {
        if (!bytes_is(c->argv[2], verbs[verb])) continue;
        across_held_verb = verb;
        reply_ok(c->reply);
        return;
    }
    reply_error(c->reply, ERR_SYNTAX);
}

_Atomic enum shortcut across_lacks;

static void run_without_shortcut(struct call *c)
{
    static const char *const names[] = {"none",     "batch",      "peek",       "line",
                                        "in-place", "early-vote", "early-reply"};
    for (enum shortcut s = 0; s < COUNT_OF(names); s++) {
        if (!bytes_is(c->argv[2], names[s])) continue;
        across_lacks = s;
        reply_ok(c->reply);
        return;
    }
    reply_error(c->reply, ERR_SYNTAX);
}

// clang-format off
static const struct cmd_spec cluster_subs[] = {
    {.name = "TRANSACTIONS", .run_conn = run_transactions, .arity = 2, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_STALE | CMD_NO_MULTI, .group = "cluster", .preset = PRESET_ADMIN, .since = "1.0.0", .complexity = "O(N), N the parts", .summary = "Lists this node's parts of transactions across nodes.", .syntax = "", .tips = "nondeterministic_output"},
};
static const struct cmd_spec debug_subs[] = {
    {.name = "HOLD-COMMITS", .run_conn = run_hold_commits, .arity = 3, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE | CMD_PROTECTED, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "server", .since = "1.0.0", .preset = PRESET_ADMIN, .complexity = "O(1)", .summary = "Makes the commits that this node coordinates wait before a step.", .syntax = "<NONE | VOTE | DECIDE | ASK | APPLY | END | BATCH>"},
    {.name = "WITHOUT-SHORTCUT", .run_conn = run_without_shortcut, .arity = 3, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE | CMD_PROTECTED, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "server", .since = "1.0.0", .preset = PRESET_ADMIN, .complexity = "O(1)", .summary = "Makes this node's requests across nodes do without one shortcut.", .syntax = "<NONE | BATCH | PEEK | LINE | IN-PLACE | EARLY-VOTE | EARLY-REPLY>"},
};
static const struct cmd_spec rows[] = {
    {.name = "BACKUP.FINISH", .run_conn = run_finish, .arity = 2, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_NO_MULTI, .spread = SPREAD_CONN, .rights = NEEDS_CAPTURE, .group = "server", .preset = PRESET_ADMIN, .since = "1.0.0", .complexity = "O(N), N the parts", .summary = "Finishes the transactions across nodes that a restore has cut.", .syntax = "ids"},
    {.name = "CLUSTER", .subs = cluster_subs, .subs_count = COUNT_OF(cluster_subs)},
    {.name = "DEBUG", .subs = debug_subs, .subs_count = COUNT_OF(debug_subs)},
};
// clang-format on

const struct cmd_table across_cmds = {.rows = rows, .count = COUNT_OF(rows)};

void across_info(struct info_writer *w, const struct info_sums *t)
{
    uint64_t undecided = 0;
    (void)t;
    EACH_STORE(s) undecided += s->table.count[COMMIT_PREPARED];
    info_u64(w, "txn_across_commits", across_stats.commits);
    info_u64(w, "txn_across_retries", across_stats.retries);
    info_u64(w, "txn_across_refusals", across_stats.refusals);
    info_u64(w, "txn_across_waits", across_stats.waits);
    info_u64(w, "txn_across_recoveries", across_stats.recoveries);
    info_u64(w, "txn_across_batched", across_stats.batched);
    info_u64(w, "txn_across_undos", across_stats.undos);
    info_u64(w, "txn_across_trips", across_stats.trips);
    info_u64(w, "txn_across_pipeline_trips", across_stats.pipeline_trips);
    info_u64(w, "txn_across_parts", claims.parts);
    info_u64(w, "txn_across_undecided", undecided);
    info_u64(w, "txn_across_in_doubt", claims.in_doubt);
}

const struct across_hooks across = {.is_on = across_is_on,
                                    .asks_shares = across_asks_shares,
                                    .threatens = across_threatens,
                                    .may_leak = across_may_leak,
                                    .holds_slot = across_holds_slot,
                                    .is_settled = across_is_settled,
                                    .hold = across_hold,
                                    .release = across_release,
                                    .is_held = across_is_held,
                                    .has_part_of = across_has_part_of,
                                    .loaded = across_loaded};
