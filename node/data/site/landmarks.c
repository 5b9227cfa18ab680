/* node/data/site/landmarks.c: adds landmarks to the PSYNC stream (see landmarks.h). They show `moonctl
 * import` which group owns each slot, and how the PSYNC stream relates to the group's own
 * replication. The backlog lock guards the state. */
#include "node/data/site/landmarks.h"

#include "node/cluster/member/cluster.h"
#include "node/data/replication/group/flow.h"
#include "node/data/replication/group/plan.h"
#include "node/data/replication/psync/backlog.h"
#include "node/data/replication/psync/feed.h"
#include "node/data/site/site.h"
#include "shard/rdb/landmark.h"
#include "shard/rdb/rdb.h"

#define POSITION_MS 10u
static_assert(SHARDS_MAX <= LANDMARK_FLOWS_MAX, "a fork has an offset for each flow");

static struct buf owners = {.tag = MEM_CLUSTER};
static struct landmark_fork *fork_point;
static _Thread_local struct landmark_position stated;

static bool has_reader(void)
{
    assert(backlog_is_locked());
    for (const struct replica *r = backlog.replicas; r != NULL; r = r->next)
        if (r->takes_landmarks && !r->rdb_only) return true;
    return false;
}

void landmarks_add(const char *prefix, struct bytes head, struct bytes body)
{
    assert(backlog_is_locked());
    struct buf ping = {.tag = MEM_CLUSTER};
    buf_addf(&ping, "*2\r\n$4\r\nPING\r\n$%zu\r\n%s", strlen(prefix) + head.len + body.len, prefix);
    buf_add_bytes(&ping, head);
    buf_add_bytes(&ping, body);
    buf_addf(&ping, "\r\n");
    backlog_add(buf_bytes(&ping));
    buf_free(&ping);
}

/* ---- The owners of the slots. */

static uint64_t number_of(const struct slotmap *map, uint16_t group)
{
    uint64_t number = 0;
    if (group != SLOTMAP_NONE) memcpy(&number, &map->groups[group].id, sizeof number);
    return number;
}

static void write_owners(const struct slotmap *map, uint16_t me, struct buf *out)
{
    struct landmark_owners head = {.own_group = number_of(map, map->nodes[me].group)};
    struct landmark_run run = {.end = 0};
    buf_add(out, &head, sizeof head);
    for (uint32_t slot = 0, mark = 0; slot < SLOT_COUNT; slot++) {
        bool is_marked = mark < map->marks_count && map->marks[mark].slot == slot;
        uint64_t group = is_marked ? 0 : number_of(map, map->group_of[slot]);
        mark += is_marked;
        if (slot > 0 && group != run.group) buf_add(out, &run, sizeof run);
        run = (struct landmark_run){.end = slot + 1, .group = group};
    }
    buf_add(out, &run, sizeof run);
}

static void on_map(const struct slotmap *map, uint16_t me)
{
    struct buf fresh = {.tag = MEM_CLUSTER};
    const size_t skip = sizeof map->version;
    if (me == SLOTMAP_NONE) return;
    write_owners(map, me, &fresh);
    memcpy(fresh.data, &map->version, skip);
    backlog_lock();
    if (fresh.len != owners.len ||
        memcmp(fresh.data + skip, owners.data + skip, fresh.len - skip) != 0) {
        owners.len = 0;
        buf_add_bytes(&owners, buf_bytes(&fresh));
        /* Add the new slot owners even while no import is connected. One that has lost its link
         * must find them in the backlog when it resumes. */
        if (backlog.has_landmarks)
            landmarks_add(LANDMARK_OWNERS, buf_bytes(&owners), BYTES_LIT(""));
    }
    backlog_unlock();
    buf_free(&fresh);
}

/* The slot map names a restarted member as its group's primary until one is elected. Its disk may
 * lack writes that the others have, so nobody may follow it yet. */
static bool awaits_election(void)
{
    const struct worker *w = worker_self();
    return w->map != NULL && w->map->nodes[w->map_me].group != SLOTMAP_NONE && flow_office() == 0;
}

static void describe(struct buf *about)
{
    assert(backlog_is_locked());
    /* This holds for a single node too, whose first slot map tells the import that it has become a
     * cluster. */
    backlog.has_landmarks |= has_reader();
    if (owners.len > 0) rdb_save_about(about, LANDMARK_OWNERS, buf_bytes(&owners));
}

/* ---- Positions in the group's replication stream. */

static void state_position(struct timer *t)
{
    struct worker *w = worker_self();
    struct landmark_position at = {.flows = node.shards, .flow = w->index};
    at.stream = flow_own_position(w, &at.offset);
    dispatch_flush_feed();
    backlog_lock();
    bool is_read = has_reader();
    if (is_read && at.stream != 0 && memcmp(&at, &stated, sizeof at) != 0)
        landmarks_add(LANDMARK_POSITION, bytes_view(&at, sizeof at), BYTES_LIT(""));
    stated = at;
    backlog_unlock();
    if (is_read && !node.stopping) reactor_arm(&w->shard.reactor, t, POSITION_MS);
}

/* Makes the worker add its group replication position to the PSYNC stream periodically, while
 * `moonctl import` reads that stream. */
static void begin_positions(struct worker *w)
{
    static _Thread_local struct timer timer = {.fire = state_position};
    stated.stream = 0;
    if (w->map != NULL && !timer_armed(&timer)) reactor_arm(&w->shard.reactor, &timer, 1);
}

/* Begins the PSYNC stream when this node is promoted, so that `moonctl import` misses none of the
 * new writes. */
static void on_fork(const struct flow_changes *at)
{
    assert(workers_are_paused());
    if ((site_flags() & SITE_FOLLOWED) == 0 || at->at.stream == 0) return;
    feed_switch(true);
    backlog_lock();
    if (fork_point == NULL) fork_point = mem_zalloc(MEM_CLUSTER, sizeof *fork_point);
    memcpy(fork_point->psync_id, backlog.id, sizeof fork_point->psync_id);
    fork_point->psync_offset = backlog.ring.end;
    fork_point->stream = at->at.stream;
    fork_point->flows = at->at.flows;
    memcpy(fork_point->offset, at->at.offset, sizeof at->at.offset);
    memcpy(fork_point->wide, at->wide, sizeof at->wide);
    memcpy(fork_point->slot, at->slot, sizeof fork_point->slot);
    backlog.used_ms = replication_now_ms();
    backlog.has_landmarks = true;
    landmarks_add(LANDMARK_OWNERS, buf_bytes(&owners), BYTES_LIT(""));
    backlog_unlock();
}

void landmarks_write_fork(struct buf *out)
{
    backlog_lock();
    if (fork_point != NULL) buf_add(out, fork_point, sizeof *fork_point);
    backlog_unlock();
}

void landmarks_open(void)
{
    flow_on_fork = on_fork;
    cluster_before_map = on_map;
    role_site.awaits_election = awaits_election;
    role_site.describe_snapshot = describe;
    role_site.begin_positions = begin_positions;
}
