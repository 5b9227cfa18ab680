/* node/data/site/site.c: keeps this node's copy of the site's record (see site.h), and refuses the
 * requests that it forbids. The thread of the Raft log writes the copy, and workers read it. */
#include "node/data/site/site.h"

#include <inttypes.h>

#include "node/access/acl/acl.h"
#include "node/cluster/member/cluster.h"
#include "node/data/persistence/lives.h"
#include "node/data/replication/group/facts.h"
#include "node/data/replication/group/flow.h"
#include "node/data/replication/role.h"
#include "node/data/site/compare.h"
#include "node/data/site/notes.h"
#include "node/operator/admin/info.h"
#include "shard/base/log.h"
#include "shard/base/sha.h"
#include "shard/db/reserved.h"
#include "shard/journal/follow.h"

#define ERR_STANDBY                                                                                \
    "READONLY This site is a standby, and takes writes only from its import. Write to its "        \
    "source, or promote it with moonctl import cutover."

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct { /* Guarded by the lock. */
    struct site_record record;
    uint64_t version;
    uint32_t level, attached;
    uint64_t equal_ms; /* The standby has all the data that its source had at this time. */
    bool has_report;
} site;
static _Atomic uint64_t flags, epoch, last_move;
/* The site epoch in which CONFIG SET reopened the site for writes. */
static _Atomic uint64_t opened_in;

uint64_t site_flags(void)
{
    return flags;
}

uint64_t site_epoch(void)
{
    return epoch;
}

static bool is_closed(void)
{
    return (flags & SITE_CLOSED) != 0 && opened_in != epoch;
}

/* ---- The site's record in the Raft log. */

static void set_fence(void)
{
    role_set_limit(ROLE_FENCED, (flags & (SITE_CLOSED | SITE_STANDBY)) != 0 || site.attached > 0);
}

uint64_t site_read(const struct topology *t, struct site_record *out)
{
    const struct topo_item *item =
        topology_item_find(t, TOPO_CATALOG, TOPO_CATALOG_AGENT, BYTES_LIT(SITE_ITEM));
    *out = (struct site_record){.name = topology_cluster_id(t)};
    if (item != NULL && item->value.len >= SITE_PLAIN_BYTES)
        memcpy(out, item->value.data,
               item->value.len >= sizeof *out ? sizeof *out : SITE_PLAIN_BYTES);
    out->peer[SITE_NAME_BYTES - 1] = 0;
    return item != NULL ? item->version : 0;
}

uint64_t site_last_move(void)
{
    return last_move;
}

static uint64_t last_move_in(const struct topology *t)
{
    uint64_t last = 0;
    for (uint32_t i = 0; i < topology_migrations(t); i++) {
        const struct topo_migration *m = topology_migration_at(t, i);
        if (m->state < TOPO_MIG_DONE) return UINT64_MAX;
        if (m->changed > last) last = m->changed;
    }
    return last;
}

void site_observe(const struct topology *t)
{
    last_move = last_move_in(t);
    (void)pthread_mutex_lock(&lock);
    site.version = site_read(t, &site.record);
    site.level = topology_level(t);
    uint64_t now = site.record.flags, changed = atomic_exchange(&flags, now) ^ now;
    bool is_new = atomic_exchange(&epoch, site.record.epoch) != site.record.epoch;
    if (changed & SITE_STANDBY) {
        node.shared.key_holds ^= KEY_HOLD_STANDBY;
        site.equal_ms = clock_now_ms();
        site.has_report = false;
        facts_forget(NULL);
    }
    set_fence();
    (void)pthread_mutex_unlock(&lock);
    if (is_new)
        log_notice("site",
                   "in epoch %" PRIu64 "{epoch} this site is %s{site_role}, and %s{door} to writes",
                   site_epoch(), now & SITE_STANDBY ? "a standby" : "on its own",
                   now & (SITE_CLOSED | SITE_STANDBY) ? "closed" : "open");
}

void site_get(struct site_record *out)
{
    (void)pthread_mutex_lock(&lock);
    *out = site.record;
    (void)pthread_mutex_unlock(&lock);
}

static bool is_job(struct bytes name, struct bytes password)
{
    char given[SHA256_TEXT], own[SHA256_TEXT];
    if (!bytes_is(name, JOB_USER) || password.len == 0) return false;
    sha256_text(password, given);
    (void)pthread_mutex_lock(&lock);
    sha256_text(bytes_of(site.record.job_password), own);
    (void)pthread_mutex_unlock(&lock);
    return memcmp(given, own, sizeof own) == 0;
}

void site_open_soon(void)
{
    if ((flags & (SITE_CLOSED | SITE_STANDBY)) == SITE_CLOSED) opened_in = epoch;
}

/* ---- Refusing requests on a closed or standby site. */

uint64_t site_attached_to(const struct conn *c)
{
    const uint64_t *attached = c->module[CONN_MODULE(site)];
    return attached != NULL ? *attached : 0;
}

static void count_attached(uint32_t more)
{
    (void)pthread_mutex_lock(&lock);
    site.attached += more;
    set_fence();
    (void)pthread_mutex_unlock(&lock);
}

void site_attach(struct conn *c, uint64_t to)
{
    assert(to != 0);
    if (c->module[CONN_MODULE(site)] == NULL) {
        c->module[CONN_MODULE(site)] = mem_alloc(MEM_CONN, sizeof to);
        count_attached(1);
    }
    *(uint64_t *)c->module[CONN_MODULE(site)] = to;
}

static void detach(struct conn *c)
{
    if (c->module[CONN_MODULE(site)] == NULL) return;
    mem_free(MEM_CONN, c->module[CONN_MODULE(site)], sizeof(uint64_t));
    c->module[CONN_MODULE(site)] = NULL;
    count_attached(UINT32_MAX);
}

/* Returns the error for a client's write, or NULL. */
static const char *write_refusal(void)
{
    return is_closed() ? ERR_SITE_CLOSED : flags & SITE_STANDBY ? ERR_STANDBY : NULL;
}

const char *site_refuses(const struct conn *c, bool writes)
{
    uint64_t attached = c != NULL ? site_attached_to(c) : 0;
    if (attached != 0 && attached != epoch)
        return "NOPERM This site was promoted, or follows another import, since this one began";
    /* The node's connections to itself are exempt, because they apply the definitions from the Raft
     * log. */
    bool is_exempt = attached != 0 || (c != NULL && c->session.user == ACL_NODE);
    return writes && !is_exempt ? write_refusal() : NULL;
}

/* ---- INFO */

void site_report(uint64_t age_ms)
{
    (void)pthread_mutex_lock(&lock);
    site.equal_ms = clock_now_ms() > age_ms ? clock_now_ms() - age_ms : 0;
    site.has_report = true;
    (void)pthread_mutex_unlock(&lock);
}

static bool is_gap(uint32_t slot)
{
    return slot < SLOT_COUNT && (site.record.gaps[slot / 8] >> slot % 8 & 1);
}

static void add_state(struct buf *out)
{
    uint32_t gaps = 0;
    bool follows = (flags & SITE_STANDBY) != 0 && !role_is_replica();
    for (size_t i = 0; i < sizeof site.record.gaps; i++)
        gaps += (uint32_t)__builtin_popcount(site.record.gaps[i]);
    buf_addf(out,
             "site_role:%s\r\nsite_closed:%d\r\nsite_epoch:%" PRIu64 "\r\n"
             "site_slots_incomplete:%u\r\nsite_lag_seconds:%" PRIu64 "\r\n",
             flags & SITE_STANDBY ? "standby" : "own", is_closed(), site.record.epoch, gaps,
             follows ? (clock_now_ms() - site.equal_ms) / 1000 : 0);
}

void site_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    (void)pthread_mutex_lock(&lock);
    add_state(w->out);
    (void)pthread_mutex_unlock(&lock);
}

/* Appends the lines of SITE INFO. Outside cluster mode, the site's name ends with the identity of
 * the node's WAL, because the WAL can be lost while the Raft log survives. */
void site_describe(struct buf *out)
{
    (void)pthread_mutex_lock(&lock);
    add_state(out);
    buf_addf(out, "site_resumes:%d\r\nsite_version:%" PRIu64 "\r\n", (flags & SITE_PLACED) != 0,
             site.version);
    buf_addf(out, "site_places:%d\r\nsite_notes:%d\r\nsite_layout:%" PRIu64 "\r\n",
             config.databases <= RESERVED_DB &&
                 (!config.cluster_enabled || site.level >= LEVEL_0_4),
             notes_are_possible(), notes_layout());
    buf_addf(out, "site_supported:%d\r\nsite_lag_known:%d\r\nsite_peer:%s\r\nsite_name:",
             site.level >= LEVEL_0_3, site.has_report, site.record.peer);
    for (size_t i = 0; i < sizeof site.record.name.bytes; i++)
        buf_addf(out, "%02x", site.record.name.bytes[i]);
    if (!config.cluster_enabled && node.journal_set != NULL)
        buf_addf(out, "-%08" PRIx32, journal_identity(node.journal_set));
    buf_addf(out,
             "\r\nsite_dead_letters_misnamed:%d\r\nsite_ancestry:", (flags & SITE_MISNAMED) != 0);
    lives_describe(0, out);
    buf_addf(out, "\r\nsite_gaps:");
    for (uint32_t slot = 0, ranges = 0; slot < SLOT_COUNT; slot++) {
        if (!is_gap(slot)) continue;
        if (!is_gap(slot - 1)) buf_addf(out, "%s%u", ranges++ > 0 ? "," : "", slot);
        if (!is_gap(slot + 1)) buf_addf(out, "-%u", slot);
    }
    buf_addf(out, "\r\n");
    (void)pthread_mutex_unlock(&lock);
}

/* ---- The hooks of the workers and of the control thread. */

/* The slot map names a restarted member as its group's primary until one is elected. Its disk may
 * lack writes that the others have, so nobody may follow it yet. */
static bool awaits_election(void)
{
    const struct worker *w = worker_self();
    return w->map != NULL && w->map->nodes[w->map_me].group != SLOTMAP_NONE && flow_office() == 0;
}

static bool init(void)
{
    role_site.refuses = site_refuses;
    role_site.open_soon = site_open_soon;
    acl_is_job = is_job;
    role_site.awaits_election = awaits_election;
    role_site.mark_snapshot = notes_mark_snapshot;
    return true;
}

static bool open_module(struct worker *w)
{
    if (w->index == 0 && cluster_solo() != NULL) site_observe(ctl_topology(cluster_solo()));
    return true;
}

/* On a closed or standby site, disconnects the clients that are blocked in a pop. They would otherwise take
 * the elements that an import pushes. */
static void cron(struct worker *w, int64_t wall_ms)
{
    uint64_t *released_in = module_state(w, site);
    (void)wall_ms;
    site_compare_cron(w);
    const char *refusal = write_refusal();
    if (refusal == NULL) {
        if (w->index == 0 && (flags & SITE_CLOSED) != 0) site_propose_open();
    } else if (*released_in != epoch) {
        *released_in = epoch;
        role_release_writers(w, refusal);
    }
}

const struct worker_module site_module = {.state_bytes = sizeof(uint64_t),
                                          .init = init,
                                          .open = open_module,
                                          .cron = cron,
                                          .conn_closed = detach};

static void observe(struct loop *l)
{
    site_observe(ctl_topology(loop_ctl(l)));
}

const struct loop_module site_loop_module = {.open = observe, .on_topology = observe};
