/* cluster/control/ctl_copy.c: keeps a copy of the topology that does not come from the local
 * Raft log, but from the member file at startup or from other nodes. Only committed states are
 * copied, so the node safely uses whichever is newer: the copy or what its log has applied. Runs
 * on the ctl's thread. */
#include "cluster/control/ctl_halt.h"
#include "cluster/control/ctl_priv.h"
#include "shard/base/log.h"

#define SAVE_REST_MS 100u
/* The interval between saves of the member file grows with the number of nodes, because the file
 * does too. */
#define SAVE_REST_MS_PER_NODE 5u
#define SAVE_RETRY_MS 10000u

void ctl__set_copy(struct ctl *c, struct topology *copy)
{
    if (c->t != c->applied) topology_free(c->t);
    c->t = copy != NULL ? copy : c->applied;
}

void ctl__set_applied(struct ctl *c, struct topology *applied)
{
    if (c->t == c->applied) c->t = applied;
    topology_free(c->applied);
    c->applied = applied;
}

bool ctl__has_bypassed(const struct topology *t, struct ancestry_mark seen)
{
    if (seen.era == 0 || seen.position > topology_version(t)) return false;
    if (seen.position == topology_version(t)) return seen.era != topology_hlc(t);
    return seen.era > topology_hlc(t) || ancestry_contains(&t->ancestry, seen) == ANCESTRY_NO;
}

bool ctl__log_has_parted(const struct ctl *c)
{
    return c->log_has_parted;
}

/* A copy of another history than the log's is kept, until the node has set its data aside. */
void ctl__use_newest(struct ctl *c)
{
    struct ancestry_mark in_use = {topology_hlc(c->t), topology_version(c->t)};
    c->log_has_parted |= ctl__has_bypassed(c->applied, in_use);
    if (topology_version(c->applied) >= in_use.position && !c->log_has_parted)
        ctl__set_copy(c, NULL);
    if (!c->batching) ctl__show_map(c);
}

enum rc ctl__restore(struct bytes snapshot, struct topology **out)
{
    struct buf why;
    buf_init(&why, MEM_CLUSTER);
    enum rc rc = topology_restore(snapshot, out, &why);
    if (rc != RC_OK)
        log_warning("cluster", "a snapshot of the topology: %.*s{reason}", (int)why.len,
                    (const char *)why.data);
    buf_free(&why);
    return rc;
}

void ctl_observe_snapshot(struct ctl *c, struct bytes snapshot)
{
    struct topology *t;
    if (ctl__restore(snapshot, &t) != RC_OK) return;
    if (topology_version(t) <= topology_version(c->t) ||
        !topo_cluster_equal(topology_cluster_id(t), topology_cluster_id(c->t))) {
        topology_free(t);
        return;
    }
    ctl__set_copy(c, t);
    ctl__show_map(c);
    ctl__look_at_calls(c);
}

enum rc ctl__clone(const struct topology *t, struct topology **out)
{
    struct buf snapshot = {.tag = MEM_CLUSTER};
    enum rc rc = topology_snapshot(t, &snapshot);
    if (rc == RC_OK) rc = ctl__restore(buf_bytes(&snapshot), out);
    buf_free(&snapshot);
    return rc;
}

/* Clones the topology so that observed entries can be applied to the clone. c->applied must stay
 * unchanged, because the local log continues from it if this node becomes a voter again. */
static bool make_copy(struct ctl *c)
{
    struct topology *t;
    if (ctl__clone(c->applied, &t) != RC_OK) return false;
    ctl__set_copy(c, t);
    return true;
}

static bool observe_entry(struct ctl *c, const struct ctl_delta *delta)
{
    struct topology_result result;
    if (delta->index <= topology_version(c->t)) return true;
    /* Another history can reach the same version before a status has shown that it has parted. */
    if (delta->after != topology_version(c->t) ||
        ctl__has_bypassed(c->t, (struct ancestry_mark){delta->era, delta->after}))
        return false;
    if (c->t == c->applied && !make_copy(c)) return false;
    return topology_apply(c->t, delta->index, delta->entry, &result) == RC_OK;
}

bool ctl_observe_entries(struct ctl *c, const struct ctl_delta *deltas, uint32_t count)
{
    uint32_t taken = 0;
    while (taken < count && observe_entry(c, &deltas[taken]))
        taken++;
    ctl__show_map(c);
    ctl__look_at_calls(c);
    return taken == count;
}

struct member ctl__member(const struct ctl *c)
{
    return (struct member){.raft_id = c->raft_id,
                           .cluster = topology_cluster_id(c->t),
                           .node = c->me,
                           .topology = c->t};
}

void ctl__save_copy(struct ctl *c)
{
    if (!c->is_member || c->log == NULL || c->file.busy || ctl_is_forgotten(c)) return;
    if (c->file.error < 0) {
        log_warning("cluster",
                    "%s{path} cannot be saved: %s{error}. The node goes on; after a restart it "
                    "would know an "
                    "older topology",
                    c->file.path, strerror(-c->file.error));
        c->file.error = 0;
        c->saved = 0;
        c->save_at_ms = c->now_ms + SAVE_RETRY_MS;
    }
    c->stored = c->saved;
    if (c->saved == topology_version(c->t) || (c->now_ms < c->save_at_ms && !c->ending)) return;
    struct member m = ctl__member(c);
    c->saved = topology_version(c->t);
    c->save_at_ms = c->now_ms + SAVE_REST_MS;
    if (cluster_is_large(c->t))
        c->save_at_ms += (uint64_t)topology_nodes(c->t) * SAVE_REST_MS_PER_NODE;
    member_file_save(&c->file, &m);
}

void ctl_rewrite_files(struct ctl *c)
{
    if (c->log != NULL) c->driver->rewrite(c->log);
    c->saved = 0;
}

bool ctl_store(struct ctl *c, uint64_t version)
{
    if (!c->is_member) return true; /* A node that is alone applies its whole log at its start. */
    if (c->saved != 0 && c->saved < version) c->save_at_ms = 0;
    ctl__save_copy(c);
    return c->stored >= version;
}

bool ctl_is_storing(const struct ctl *c)
{
    return c->file.busy;
}
