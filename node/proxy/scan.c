/* node/proxy/scan.c: SCAN over all primaries, one group after another, on the client's worker.
 * The client's cursor encodes the group, that node's own cursor and a tag of the slot layout. If
 * slots move, or the primary of a half-scanned group changes, the tag no longer matches and the scan starts over: SCAN may
 * repeat keys but must not miss any. */
#include "node/proxy/proxy_priv.h"
#include "shard/base/crc.h"
#include "shard/db/cursor.h"

#define TAGS 16381u

struct place {
    uint32_t group;
    uint64_t at; /* The position within the node: slot << 32 | position (shard/db/cursor.h). */
};

/* Returns a tag of all that a place depends on. It is never 0. */
static uint64_t tag_of(const struct slotmap *m, struct place p)
{
    uint64_t sum = m->groups_count;
    for (const struct slotmap_group *g = m->groups; g < m->groups + m->groups_count; g++) {
        const struct topo_node_info *primary = &m->nodes[g->primary].info;
        const uint64_t life[] = {0, primary->incarnation};
        bool is_begun = p.at != 0 && g == m->groups + p.group;
        if (is_begun) sum = crc64(sum, life, sizeof life);
        sum = crc64(sum, is_begun ? &primary->id : &g->id, sizeof g->id);
        sum = crc64(sum, m->ranges + g->first_range, g->ranges_count * sizeof *m->ranges);
    }
    return sum % (TAGS - 1) + 1;
}

static uint64_t encode(const struct slotmap *m, struct place p)
{
    uint64_t upper = cursor_mirror(p.at) * m->groups_count + p.group;
    return (upper * SLOT_COUNT + db_scan_slot(p.at)) * TAGS + tag_of(m, p);
}

static struct place decode(const struct slotmap *m, uint64_t cursor)
{
    uint64_t upper = cursor / TAGS / SLOT_COUNT;
    struct place p = {.group = (uint32_t)(upper % m->groups_count),
                      .at = db_scan_from_slot((uint16_t)(cursor / TAGS % SLOT_COUNT)) |
                            cursor_mirror(upper / m->groups_count)};
    return cursor % TAGS == tag_of(m, p) ? p : (struct place){.group = 0};
}

static uint32_t group_with_slots(const struct slotmap *m, uint32_t from)
{
    while (from < m->groups_count && m->groups[from].slots_count == 0)
        from++;
    return from;
}

uint64_t cluster_scan__next(const struct proxy_job *j, uint64_t node_cursor)
{
    const struct slotmap *m = j->map;
    struct place p = {.group = m->group_of[j->fragments[0].slot], .at = cursor_place(node_cursor)};
    if (encode(m, decode(m, j->cursor)) != j->cursor) return encode(m, (struct place){.group = 0});
    if (p.at == 0) p.group = group_with_slots(m, p.group + 1);
    return p.group == m->groups_count ? 0 : encode(m, p);
}

enum proxy_verdict cluster_scan__route(struct conn *c, const struct request *rq)
{
    const struct slotmap *m = c->worker->map;
    uint64_t cursor;
    char text[NUM_I64_TEXT_MAX];
    if (c->flags & CONN_MULTI) return route__refuse(c, rq, NOT_IN_MULTI);
    if (m->slots_count == 0) return route__refuse(c, rq, "CLUSTERDOWN Hash slot not served");
    bool is_number = num_parse_u64(rq->argv[1], &cursor);
    struct place p = decode(m, is_number ? cursor : 0);
    p.group = group_with_slots(m, p.group);
    if (!is_number || p.group == m->groups_count) return route__refuse(c, rq, "ERR invalid cursor");
    if (!route__may_start(c, rq, false)) return PROXY_TAKEN;
    struct bytes *argv = arena_alloc(&c->worker->args, rq->argc * sizeof *argv);
    memcpy(argv, rq->argv, rq->argc * sizeof *argv);
    argv[1] = bytes_view(text, num_format_u64(text, cursor_of_place(p.at)));
    struct proxy_job *j = job__new(c, JOB_SAME_LAYOUT, replies__scan);
    j->cursor = encode(m, p);
    fragment__add_command(job__add(j, m->ranges[m->groups[p.group].first_range].first), argv,
                          rq->argc);
    job__submit(j);
    return PROXY_TAKEN;
}
