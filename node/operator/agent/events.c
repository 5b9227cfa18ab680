/* node/operator/agent/events.c: records the events of the cluster, on the control thread. Every node
 * compares the cluster with what it saw last, and writes the differences to its server log. The
 * leader also stores them in the Raft log, where they survive restarts. The other nodes keep
 * theirs until they see a later batch there, so a new leader can add what happened while there
 * was no leader. */
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "node/operator/agent/agent.h"
#include "shard/base/log.h"
#include "shard/resp/fields.h"

#define COMPARE_MS 100u
#define STORE_MS 1000u
#define BATCHES_KEPT 128u
/* Limits the events in one Raft log batch. Further events appear only in the server logs. */
#define PENDING_BYTES_MAX 16384u

/* seen_node and seen_group both begin with the id by which they are sorted. */
struct seen_node {
    struct topo_id id;
    uint64_t incarnation;
    bool down, hangs;
    struct agent_address address;
};
struct seen_group {
    struct topo_id id, primary;
    uint32_t slots, members, in_sync;
    uint8_t mode;
};
struct seen {
    struct topo_cluster_id cluster;
    struct topo_id leader;
    uint32_t unserved;
    struct buf nodes, groups;
};

static struct seen last;
/* True once all slots have been served. Before that, the cluster is reported as forming, not as
 * down. */
static bool was_whole;
static struct buf pending = {.tag = MEM_CLUSTER};
static uint64_t compared_ms, stored_ms, batch_version;
static struct ctl_call store_call;
static bool storing;

static void keep_text(struct bytes text)
{
    if (pending.len < PENDING_BYTES_MAX)
        buf_addf(&pending, "%" PRId64 "\t%.*s\n", clock_wall_us(&clock_real) / 1000, (int)text.len,
                 (const char *)text.data);
}

/* Keeps an event for CLUSTER EVENTS. `format` may name fields for the server log, as in
 * "%s{node}"; the kept text leaves those names out. */
PRINTF_LIKE(1, 2) static void keep(const char *format, ...)
{
    char text[700], *to = text;
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    /* The values are ids, addresses and numbers, so every brace comes from the format. */
    for (const char *from = text; *from != 0; from++) {
        const char *close = *from == '{' ? strchr(from, '}') : NULL;
        if (close != NULL)
            from = close;
        else
            *to++ = *from;
    }
    *to = 0;
    keep_text(bytes_of(text));
}

#define NOTE(grave, ...)                                                                           \
    (log_write((grave) ? LOG_WARNING : LOG_NOTICE, "cluster", __VA_ARGS__), keep(__VA_ARGS__))

void agent_note_event(struct bytes sentence)
{
    log_notice("cluster", "%.*s{sentence}", (int)sentence.len, (const char *)sentence.data);
    keep_text(sentence);
}

/* ---- Comparing the cluster with what this node saw last. */

static struct seen look(struct loop *l)
{
    const struct topology *t = agent_topology(l);
    struct seen s = {.cluster = topology_cluster_id(t),
                     .leader = loop_leader(l),
                     .unserved = SLOT_COUNT,
                     .nodes.tag = MEM_CLUSTER,
                     .groups.tag = MEM_CLUSTER};
    for (uint32_t i = 0; i < topology_nodes(t); i++) {
        const struct topo_node *n = topology_node_at(t, i);
        const struct node_vitals *v = membership_sighting(l, n->info.id).vitals;
        bool hangs = v != NULL && (v->flags & (VITALS_SHARD_HANGS | VITALS_DISK_HANGS)) != 0;
        struct seen_node seen = {n->info.id, n->info.incarnation, n->down, hangs,
                                 agent_address_of(&n->info)};
        buf_add(&s.nodes, &seen, sizeof seen);
    }
    for (uint32_t i = 0; i < topology_groups(t); i++) {
        const struct topo_group *g = topology_group_at(t, i);
        struct seen_group seen = {
            g->id, g->primary, g->slots_count, g->members_count, topo_group_isr(g), g->mode};
        buf_add(&s.groups, &seen, sizeof seen);
        if (!topology_node_find(t, g->primary)->down) s.unserved -= g->slots_count;
    }
    return s;
}

static int compare_ids(const void *a, const void *b)
{
    return memcmp(a, b, sizeof(struct topo_id));
}

static const void *find(const struct buf *all, size_t size, struct topo_id id)
{
    return all->len > 0 ? bsearch(&id, all->data, all->len / size, size, compare_ids) : NULL;
}

static const char *address_in(const struct seen *s, struct topo_id id)
{
    const struct seen_node *n = find(&s->nodes, sizeof *n, id);
    return n != NULL ? n->address.text : "a node that has left";
}

static const char *news_of_node(const struct seen_node *old, const struct seen_node *n)
{
    if (old == NULL) return "has joined";
    if (n->incarnation != old->incarnation) return "has restarted";
    if (n->down != old->down) return n->down ? "has failed" : "is back";
    if (n->hangs != old->hangs) return n->hangs ? "hangs" : "makes progress again";
    return NULL;
}

static void compare_nodes(const struct seen *now)
{
    const struct seen_node *nodes = (const void *)now->nodes.data,
                           *before = (const void *)last.nodes.data;
    for (size_t i = 0; i < now->nodes.len / sizeof *nodes; i++) {
        const struct seen_node *n = &nodes[i];
        const char *news = news_of_node(find(&last.nodes, sizeof *n, n->id), n);
        if (news != NULL)
            NOTE(n->down || n->hangs, "node %s{node} at %s{address} %s{change}",
                 topo_id_hex(n->id).text, n->address.text, news);
    }
    for (size_t i = 0; i < last.nodes.len / sizeof *before; i++)
        if (find(&now->nodes, sizeof *nodes, before[i].id) == NULL)
            NOTE(false, "node %s{node} at %s{address} has left", topo_id_hex(before[i].id).text,
                 before[i].address.text);
}

static void compare_group(const struct seen *now, const struct seen_group *old,
                          const struct seen_group *g)
{
    const char *primary = address_in(now, g->primary);
    if (!topo_id_equal(g->primary, old->primary))
        NOTE(false, "%s{primary} has taken over from %s{former}", primary,
             address_in(&last, old->primary));
    if (g->slots != old->slots)
        NOTE(false, "the group of %s{primary} now has %u{slots} slots, previously %u{former_slots}",
             primary, g->slots, old->slots);
    if (g->mode != old->mode)
        NOTE(false, "the group of %s{primary} has mode %s{mode}", primary, topo_mode_name(g->mode));
    if (g->in_sync != old->in_sync || g->members != old->members)
        NOTE(false, "the group of %s{primary} has %u{in_sync} of %u{members} members in sync",
             primary, g->in_sync, g->members);
}

static void compare_state(const struct seen *now)
{
    if (!topo_id_equal(now->leader, last.leader) && topo_id_is_none(now->leader))
        NOTE(true, "the Raft log has no leader");
    else if (!topo_id_equal(now->leader, last.leader))
        NOTE(false, "%s{leader} leads the Raft log", address_in(now, now->leader));
    if (now->unserved == 0 && last.unserved > 0)
        NOTE(false, "cluster state changed: ok, all slots are served");
    if (now->unserved > 0 && last.unserved == 0 && was_whole)
        NOTE(true,
             "cluster state changed: fail, %u{slots} slots are not served. `moonctl health` says "
             "why",
             now->unserved);
    was_whole |= now->unserved == 0;
}

static void compare(struct loop *l)
{
    struct seen now = look(l);
    const struct seen_group *groups = (const void *)now.groups.data;
    /* A node that is alone has nothing to report, and one that has just changed clusters has
     * nothing to compare with. */
    bool comparable = topo_cluster_equal(now.cluster, last.cluster) &&
                      now.nodes.len + last.nodes.len > 2 * sizeof(struct seen_node);
    if (comparable) compare_nodes(&now);
    for (size_t i = 0; comparable && i < now.groups.len / sizeof *groups; i++) {
        const struct seen_group *old = find(&last.groups, sizeof *old, groups[i].id);
        if (old != NULL) compare_group(&now, old, &groups[i]);
    }
    if (comparable)
        compare_state(&now);
    else
        was_whole = now.unserved == 0;
    buf_free(&last.nodes);
    buf_free(&last.groups);
    last = now;
}

/* ---- Storing events in the Raft log. */

static struct agent_name batch_name(uint32_t index)
{
    struct agent_name name;
    (void)snprintf(name.text, sizeof name.text, "events/%03u", index % BATCHES_KEPT);
    return name;
}

/* Returns the newest stored batch of events, or NULL. *index_out gets its position in the ring. */
static const struct topo_item *newest_batch(const struct topology *t, uint32_t *index_out)
{
    const struct topo_item *newest = NULL;
    *index_out = BATCHES_KEPT - 1;
    for (uint32_t i = 0; i < BATCHES_KEPT; i++) {
        const struct topo_item *item = agent_item(t, batch_name(i).text);
        if (item == NULL || (newest != NULL && item->version < newest->version)) break;
        newest = item;
        *index_out = i;
    }
    return newest;
}

/* Returns how many bytes of the pending events a batch replaces. Only another node's batch is judged
 * by its time, because an event that follows a batch need not have a later one. */
static size_t bytes_replaced_by(const struct topo_item *batch)
{
    struct bytes rest = buf_bytes(&pending), after = rest;
    uint64_t at_ms;
    if (bytes_has_prefix(rest, batch->value)) return batch->value.len;
    while (num_parse_u64(fields_cut(&after, '\t'), &at_ms)) {
        (void)fields_cut(&after, '\n');
        /* This also covers earlier events with a later time, from before a clock was set back. */
        if (at_ms <= batch->hlc / 1000) rest = after;
    }
    return pending.len - rest.len;
}

static void stored(struct ctl_call *call, const struct ctl_result *result)
{
    (void)call, (void)result;
    storing = false;
}

static void store(struct loop *l)
{
    uint32_t index;
    const struct topo_item *newest = newest_batch(agent_topology(l), &index);
    const char *why;
    if (newest != NULL && newest->version != batch_version) {
        batch_version = newest->version;
        buf_consume(&pending, bytes_replaced_by(newest));
    }
    if (pending.len == 0 || storing || !agent_leads(l) || loop_now_ms(l) - stored_ms < STORE_MS)
        return;
    stored_ms = loop_now_ms(l);
    store_call.done = stored;
    storing = agent_put(l, &store_call, batch_name(index + 1).text, buf_bytes(&pending), &why);
}

void agent_events(struct loop *l, struct buf *out)
{
    uint32_t index;
    compare(l);
    store(l);
    (void)newest_batch(agent_topology(l), &index);
    for (uint32_t i = 1; i <= BATCHES_KEPT; i++) {
        const struct topo_item *item = agent_item(agent_topology(l), batch_name(index + i).text);
        if (item != NULL) buf_add_bytes(out, item->value);
    }
    buf_add_bytes(out, buf_bytes(&pending));
}

static void tick(struct loop *l)
{
    if (loop_now_ms(l) - compared_ms < COMPARE_MS + topology_nodes(agent_topology(l))) return;
    compared_ms = loop_now_ms(l);
    compare(l);
    store(l);
}

static void close_module(struct loop *l)
{
    (void)l;
    buf_free(&last.nodes);
    buf_free(&last.groups);
    buf_free(&pending);
}

const struct loop_module agent_events_module = {.tick = tick, .close = close_module};
