/* node/cluster/migration/driver.c: the driver thread, which takes an atomic migration through its steps.
 * It acts as a client of the target, over the cluster bus. On any failure it proposes an abort;
 * if both a commit and an abort reach the Raft log, only the first takes effect. */
#include <poll.h>
#include <semaphore.h>
#include <stdio.h>
#include <time.h>

#include "node/cluster/member/links.h"
#include "node/cluster/member/sizes.h"
#include "node/cluster/migration/export.h"
#include "node/data/cdc/cdc.h"
#include "shard/base/log.h"
#include "shard/link/link.h"
#include "shard/resp/fields.h"

#define PATIENCE_MS 60000
#define FROZEN_PATIENCE_MS 8000
#define NAP_NS 1000000
#define FROZEN_NAP_NS 100000
#define RETRY_MS 100
#define DIAL_MS 10000u
#define WINDOW 16u            /* The maximum number of commands in flight to the target. */
#define LAG_BYTES (64u << 10) /* The catch-up phase ends once a round sends less than this. */
/* Catch-up also ends after this many rounds, if writes keep the lag high. */
#define CATCH_UP_ROUNDS_MAX 16u
/* This many catch-up rounds at the start end with an fsync on the target, which shortens the fsync
 * during the freeze. */
#define CATCH_UP_SYNCS 3u

struct driver {
    const struct topo_migration *migration;
    struct topo_hex id;
    struct link link;
    uint32_t unanswered;
    uint64_t version; /* The map version of the migration's last step. */
    bool ended;       /* The topology shows the migration as finished. */
    bool frozen;      /* The slots are frozen, so clients are waiting. */
    char why[TOPOLOGY_NOTE_BYTES_MAX];
    char synced[TOPOLOGY_NOTE_BYTES_MAX]; /* The target's answer to the last SYNC. */
    /* The current proposal, while the control thread handles it. */
    struct loop_post post;
    struct ctl_call call;
    struct ctl *ctl;
    uint32_t type;
    const void *body;
    bool applied;
    sem_t answered;
};

/* Records the failure reason, unless one is already set. Always returns false. */
static bool fail(struct driver *d, const char *what, struct bytes detail)
{
    if (d->why[0] == '\0')
        (void)snprintf(d->why, sizeof d->why, "%s%.*s", what, (int)detail.len,
                       (const char *)detail.data);
    return false;
}

static bool goes_on(struct driver *d)
{
    const char *fault = node.stopping ? "the source is shutting down" : slot_export.fault;
    return fault == NULL || fail(d, "", bytes_of(fault));
}

static bool nap(struct driver *d)
{
    assert(worker_is_self(NULL));
    (void)nanosleep(&(struct timespec){.tv_nsec = d->frozen ? FROZEN_NAP_NS : NAP_NS}, NULL);
    return goes_on(d);
}

/* ---- Proposing the migration's steps to the Raft log. */

static void on_result(struct ctl_call *call, const struct ctl_result *result)
{
    assert(worker_is_self(NULL));
    struct driver *d = container_of(call, struct driver, call);
    d->applied = result->outcome == CTL_APPLIED || fail(d, "", bytes_of(result->text));
    if (!node.stopping) {
        const struct topo_migration *m =
            topology_migration_find(ctl_topology(d->ctl), d->migration->id);
        d->ended = m == NULL || !migration_is_open(m);
        if (m != NULL) d->version = m->changed;
    }
    (void)sem_post(&d->answered);
}

static void on_post(struct loop_post *post, struct loop *l)
{
    assert(worker_is_self(NULL));
    struct driver *d = container_of(post, struct driver, post);
    struct ctl_result result = {.outcome = CTL_UNKNOWN};
    d->ctl = loop_ctl(l);
    if (!ctl_propose(d->ctl, &d->call, d->type, d->body, &result.text))
        on_result(&d->call, &result);
}

static bool propose(struct driver *d, uint32_t type, const void *body)
{
    assert(worker_is_self(NULL));
    d->post = (struct loop_post){.run = on_post};
    d->call = (struct ctl_call){.done = on_result};
    d->type = type;
    d->body = body;
    if (!cluster_post(&d->post)) return false;
    while (sem_wait(&d->answered) != 0) {
    }
    return d->applied;
}

static bool step_to(struct driver *d, uint8_t state)
{
    assert(state >= TOPO_MIG_COPY && state <= TOPO_MIG_SWITCH);
    assert(d->unanswered == 0 && !d->frozen);
    const struct topo_mig_step step = {d->migration->id, (uint8_t)(state - 1), state};
    return propose(d, TOPO_MIG_STEP, &step) && goes_on(d);
}

/* ---- Talking to the target node. */

static bool fail_link(struct driver *d)
{
    return goes_on(d) &&
           fail(d, "the connection to the target: ",
                bytes_of(d->link.error != NULL ? d->link.error : "a malformed reply"));
}

static bool exchange(struct driver *d, struct resp_value *reply)
{
    return (link_send(&d->link) && link_read(&d->link, reply)) || fail_link(d);
}

static bool accepted(struct driver *d, const struct resp_value *reply)
{
    return reply->type != RESP_ERROR || fail(d, "the target answers: ", reply->text);
}

static bool error_begins(const struct resp_value *reply, const char *prefix)
{
    struct bytes text = reply->text;
    return reply->type == RESP_ERROR && fields_skip(&text, prefix);
}

static bool await_replies(struct driver *d, uint32_t left)
{
    assert(d->unanswered <= WINDOW + 1);
    for (struct resp_value reply; d->unanswered > left; d->unanswered--)
        if (!exchange(d, &reply) || !accepted(d, &reply)) return false;
    return link_send(&d->link) || fail_link(d);
}

static bool dial(struct driver *d)
{
    const struct slotmap *map = slot_export.map;
    uint16_t target = slotmap_group_find(map, d->migration->target);
    assert(target != SLOTMAP_NONE);
    if (!cluster_dial(&d->link, map->nodes[map->groups[target].primary].info.id, DIAL_MS))
        return goes_on(d) && fail(d, "", BYTES_LIT("the target cannot be reached at its bus port"));
    /* Data that the target acknowledges must survive a failover of the target. */
    LINK_ADD(&d->link, BYTES_LIT("CLIENT"), BYTES_LIT("DURABILITY"), BYTES_LIT("sync"));
    d->unanswered = 1;
    return await_replies(d, 0);
}

static void add_import(struct driver *d, const char *verb, struct bytes argument)
{
    LINK_ADD(&d->link, BYTES_LIT("CLUSTER"), BYTES_LIT("IMPORTSLOTS"), bytes_of(d->id.text),
             bytes_of(verb), argument);
}

/* Waits until the target has seen the migration's latest state, and has everything sent so far on
 * its disk and on its in-sync replicas. */
static bool sync_target(struct driver *d)
{
    assert(d->unanswered == 0);
    char version[NUM_I64_TEXT_MAX];
    struct resp_value reply;
    uint64_t until_ms = clock_now_ms() + (uint64_t)d->link.idle_ms_max;
    do {
        add_import(d, "SYNC", bytes_view(version, num_format_u64(version, d->version)));
        if (!exchange(d, &reply)) return false;
    } while (error_begins(&reply, "TRYAGAIN") && clock_now_ms() < until_ms && nap(d));
    if (!accepted(d, &reply)) return false;
    if (reply.type == RESP_BULK)
        (void)snprintf(d->synced, sizeof d->synced, "%.*s", (int)reply.text.len,
                       (const char *)reply.text.data);
    LINK_ADD(&d->link, BYTES_LIT("WAITAOF"), BYTES_LIT("1"), BYTES_LIT("0"), BYTES_LIT("0"));
    if (!exchange(d, &reply)) return false;
    /* The target has no WAL to sync. */
    if (error_begins(&reply, "ERR WAITAOF cannot be used when numlocal")) return true;
    return accepted(d, &reply) && ((reply.count == 2 && reply.items[0].integer == 1) ||
                                   fail(d, "", BYTES_LIT("the target has not synced its WAL")));
}

/* Asks the target whether the slots fit into its memory, before it gets any of them. */
static bool ask_for_room(struct driver *d)
{
    uint64_t *sizes = mem_alloc(MEM_CLUSTER, SLOT_COUNT * sizeof *sizes);
    uint64_t total = 0;
    char bytes[NUM_I64_TEXT_MAX];
    bool measured = true;
    for (uint64_t ticket = sizes_ask(); measured && !sizes_read(ticket, sizes);)
        measured = nap(d);
    EACH_SLOT (slot, d->migration) {
        if (measured) total += sizes[slot];
    }
    mem_free(MEM_CLUSTER, sizes, SLOT_COUNT * sizeof *sizes);
    if (!measured) return false;
    add_import(d, "ROOM", bytes_view(bytes, num_format_u64(bytes, total)));
    d->unanswered++;
    return await_replies(d, 0);
}

/* ---- Sending the slots' data. */

/* Sends the queue's current contents, in chunks of whole records. */
static bool send_queue(struct driver *d, struct export_lane *lane, struct export_queue *q)
{
    assert(q == &lane->snapshot || (!lane->walks && lane->snapshot.unsent == 0));
    for (uint64_t end = q->sent + q->unsent; q->sent < end;) {
        bool more;
        (void)pthread_mutex_lock(&lane->lock);
        assert(q->sent + q->unsent == q->records.end && q->sent == q->records.begin);
        struct bytes chunk = byte_window_view(&q->records, q->sent, SIZE_MAX, &more);
        add_import(d, "EFFECTS", chunk);
        q->sent += chunk.len;
        q->unsent -= chunk.len;
        byte_window_trim(&q->records, q->sent);
        (void)pthread_mutex_unlock(&lane->lock);
        slot_export.sent_bytes += chunk.len;
        d->unanswered++;
        if (lane->walks) migration_wake();
        if (!await_replies(d, WINDOW)) return false;
    }
    return true;
}

/* Sends from the queues of all workers. A shard's changes are sent only after its whole
 * snapshot. */
static bool send_lanes(struct driver *d, bool *copied_out)
{
    assert(slot_export.stage == EXPORT_STREAMS);
    *copied_out = true;
    for (uint32_t i = 0; i < node.shards; i++) {
        struct export_lane *lane = export__lane(i);
        assert(lane->tapped);
        bool walked = !lane->walks;
        assert(walked || !d->frozen);
        if (!send_queue(d, lane, &lane->snapshot)) return false;
        if (walked && !send_queue(d, lane, &lane->changes)) return false;
        *copied_out &= walked;
    }
    return await_replies(d, *copied_out ? 0 : WINDOW);
}

static bool copy(struct driver *d)
{
    assert(slot_export.stage == EXPORT_CONNECTS);
    slot_export.stage = EXPORT_WANTS_SNAPSHOT;
    while (slot_export.stage != EXPORT_STREAMS) {
        migration_wake();
        if (!nap(d)) return false;
    }
    for (bool copied = false; !copied;)
        if (!nap(d) || !send_lanes(d, &copied)) return false;
    /* Sync now, so that the freeze need not wait for the snapshot to reach the disk. */
    return sync_target(d);
}

static bool catch_up(struct driver *d)
{
    for (uint32_t round = 0; round < CATCH_UP_ROUNDS_MAX; round++) {
        uint64_t before = slot_export.sent_bytes;
        bool copied;
        if (!send_lanes(d, &copied)) return false;
        assert(copied);
        if (slot_export.sent_bytes - before < LAG_BYTES) break;
        if (round < CATCH_UP_SYNCS && !sync_target(d)) return false;
    }
    return true;
}

/* Hands change capture over, so that the target's changes to the slots come after the source's
 * in the cluster's change stream. */
static bool hand_over_stream(struct driver *d)
{
    int32_t count = cdc_hand_over(&d->link, &d->migration->source);
    if (count < 0)
        return fail(d, "", BYTES_LIT("the source's replicas do not confirm its change stream"));
    for (struct resp_value reply; count > 0; count--)
        if (!exchange(d, &reply) || !accepted(d, &reply)) return false;
    return true;
}

/* Waits for the requests that were admitted before the last step, and until the source's in-sync
 * replicas have their writes. */
static bool await_source(struct driver *d)
{
    uint64_t until_ms = clock_now_ms() + FROZEN_PATIENCE_MS;
    while (!migration__replicated(d->version))
        if (!nap(d) || clock_now_ms() > until_ms)
            return fail(d, "",
                        bytes_of(migration__drained(d->version)
                                     ? "an in-sync replica of the source is too far behind"
                                     : "a command on the source runs too long"));
    return true;
}

/* Sends the last changes and commits. The workers hold requests for the slots from the moment
 * their map shows TOPO_MIG_SWITCH. */
static bool hand_over(struct driver *d)
{
    assert(!d->frozen && d->unanswered == 0);
    const struct topo_migration *m = d->migration;
    struct topo_mig_commit commit = {
        .id = m->id, .source_epoch = m->source_epoch, .target_epoch = m->target_epoch};
    uint64_t since_ms = clock_now_ms();
    bool copied;
    d->frozen = true;
    d->link.idle_ms_max = FROZEN_PATIENCE_MS;
    if (!await_source(d)) return false;
    bool ok = send_lanes(d, &copied) && hand_over_stream(d) && sync_target(d) && goes_on(d);
    commit.position = bytes_of(d->synced);
    ok = ok && propose(d, TOPO_MIG_COMMIT, &commit);
    slot_export.pause_ms = clock_now_ms() - since_ms;
    return ok;
}

static void abort_migration(struct driver *d)
{
    const struct topo_mig_abort body = {.id = d->migration->id, .reason = bytes_of(d->why)};
    slot_export.interrupted = true;
    log_warning("slots", "giving up migration %s{migration}: %s{reason}", d->id.text, d->why);
    while (!d->ended && !node.stopping && !propose(d, TOPO_MIG_ABORT, &body))
        (void)poll(NULL, 0, RETRY_MS);
}

void *export__drive(void *unused)
{
    assert(slot_export.stage == EXPORT_CONNECTS);
    const struct topo_migration *m = slot_export.migration;
    struct driver d = {.migration = m, .id = topo_id_hex(m->id), .version = m->changed};
    (void)sem_init(&d.answered, 0, 0);
    link_init(&d.link, PATIENCE_MS);
    d.link.interrupted = &slot_export.interrupted;
    if (goes_on(&d) && dial(&d) && sync_target(&d) && ask_for_room(&d) &&
        step_to(&d, TOPO_MIG_COPY) && copy(&d) && step_to(&d, TOPO_MIG_CATCHUP) &&
        await_source(&d) && catch_up(&d) && step_to(&d, TOPO_MIG_SWITCH) && hand_over(&d))
        log_notice(
            "slots",
            "migration %s{migration} is done: %llu{bytes} bytes sent, slots frozen for %llu{ms} ms",
            d.id.text, (unsigned long long)slot_export.sent_bytes,
            (unsigned long long)slot_export.pause_ms);
    else
        abort_migration(&d);
    link_close(&d.link);
    (void)sem_destroy(&d.answered);
    slot_export.stage = EXPORT_OVER;
    migration_wake();
    return unused;
}
