/* node/cluster/proxy/scan.c: SCAN over all primaries, one group after another, on the client's worker.
 * The client's cursor encodes the group, that node's own cursor and a tag of the slot layout. If
 * slots move, or the primary of a half-scanned group changes, the tag no longer matches and the scan starts over: SCAN may
 * repeat keys but must not miss any. */
#include "node/cluster/proxy/proxy_priv.h"
#include "node/core/commands.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/crc.h"
#include "shard/base/memory/budget.h"
#include "shard/cmd/scan_args.h"

#define TAGS 16381u
#define FEW_KEYS 5u /* A page that lacks no more is not worth another round trip. */

struct place {
    uint32_t group;
    uint64_t at;      /* The position within the node: slot << 32 | position (shard/db/cursor.h). */
    uint32_t replica; /* See struct scan_step. */
};

/* Returns a tag of all that a place depends on. It is never 0. */
static uint64_t tag_of(const struct slotmap *m, struct place p)
{
    uint64_t sum = m->groups_count + (m->rules_version << 16) + ((uint64_t)p.replica << 48);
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

static struct place decode(const struct slotmap *m, uint64_t cursor, uint32_t replica)
{
    uint64_t upper = cursor / TAGS / SLOT_COUNT;
    struct place p = {.group = (uint32_t)(upper % m->groups_count),
                      .at = db_scan_from_slot((uint16_t)(cursor / TAGS % SLOT_COUNT)) |
                            cursor_mirror(upper / m->groups_count),
                      .replica = replica};
    return cursor % TAGS == tag_of(m, p) ? p : (struct place){.replica = replica};
}

static uint32_t group_with_slots(const struct slotmap *m, uint32_t from)
{
    while (from < m->groups_count && m->groups[from].slots_count == 0)
        from++;
    return from;
}

uint64_t cluster_scan__next(const struct slotmap *m, struct scan_step step, uint64_t node_cursor)
{
    struct place p = {
        .group = m->group_of[step.slot], .at = cursor_place(node_cursor), .replica = step.replica};
    if (encode(m, decode(m, step.cursor, step.replica)) != step.cursor)
        return encode(m, (struct place){.replica = step.replica});
    if (p.at == 0) p.group = group_with_slots(m, p.group + 1);
    return p.group == m->groups_count ? 0 : encode(m, p);
}

const char *cluster_scan__step(const struct slotmap *m, const struct request *rq,
                               struct arena *arena, struct scan_step *out)
{
    uint64_t cursor;
    if (m->slots_count == 0) return "CLUSTERDOWN Hash slot not served";
    bool is_number = num_parse_u64(rq->argv[spec_cursor_at(rq->spec)], &cursor);
    struct place p = decode(m, is_number ? cursor : 0, out->replica);
    p.group = group_with_slots(m, p.group);
    if (!is_number || p.group == m->groups_count) return "ERR invalid cursor";
    char *text = arena_alloc(arena, NUM_I64_TEXT_MAX);
    *out = (struct scan_step){encode(m, p), slotmap_first_slot(m, &m->groups[p.group]),
                              arena_alloc(arena, rq->argc * sizeof *rq->argv), p.replica};
    memcpy(out->argv, rq->argv, rq->argc * sizeof *rq->argv);
    out->argv[spec_cursor_at(rq->spec)] =
        bytes_view(text, num_format_u64(text, cursor_of_place(p.at)));
    return NULL;
}

static void add_step(struct proxy_job *j, struct scan_step step, uint32_t argc)
{
    j->cursor = step.cursor;
    fragment__add_command(job__add(j, (struct whereabouts){.slot = step.slot}), step.argv, argc);
}

static int64_t count_of(const struct request *rq)
{
    int64_t count = spec_scan_count(rq->spec);
    for (uint32_t i = 2; i + 1 < rq->argc; i += 2)
        if (bytes_is(rq->argv[i], "COUNT") && !num_parse_i64(rq->argv[i + 1], &count)) return 0;
    return count;
}

/* Sends the call on to the next group if it has finished one, and has fewer keys than COUNT. */
static bool asks_next_group(struct proxy_job *j, struct bytes cursor)
{
    struct arena *arena = &j->client->worker->args;
    struct arena_mark mark = arena_mark(arena);
    struct fragment done = *j->fragments;
    struct request rq = fragment__parse(&done, arena);
    struct scan_step step = {.replica = 0};
    rq.spec = commands_find_call(rq.argv, rq.argc);
    ((struct bytes *)(uintptr_t)rq.argv)[spec_cursor_at(rq.spec)] = cursor;
    bool asks = j->keys + FEW_KEYS < count_of(&rq) &&
                cluster_scan__step(j->map, &rq, arena, &step) == NULL &&
                j->map->group_of[step.slot] > j->map->group_of[done.slot];
    buf_init(&j->fragments->request, MEM_REPLY);
    job__drop_fragments(j);
    if (asks) add_step(j, step, rq.argc);
    buf_free(&done.request);
    arena_rewind(arena, mark);
    return asks;
}

/* The job keeps the keys that it has found so far, and counts them in `keys`. */
static void take_page(struct proxy_job *j)
{
    struct fragment page = {.job = j, .reply.tag = MEM_REPLY};
    job__merge(j, &(struct reply){.out = &page.reply, .proto = 2});
    if (reply_is(&page.reply, "-")) {
        job__drop_fragments(j);
        job__add_answered(j, buf_bytes(&page.reply));
    } else {
        (void)fragment__next_count(&page);
        struct bytes cursor = fragment__next_string(&page), head = {page.reply.data, page.merged};
        j->keys += (uint32_t)fragment__next_count(&page);
        buf_add(&j->kept, page.reply.data + page.merged, page.reply.len - page.merged);
        if (!asks_next_group(j, cursor)) {
            job__add_answered(j, head);
            buf_addf(&j->fragments->reply, "*%u\r\n", j->keys);
            buf_add_bytes(&j->fragments->reply, buf_bytes(&j->kept));
            j->merge = replies__first;
            j->next_step = NULL;
        }
    }
    buf_free(&page.reply);
}

enum proxy_verdict cluster_scan__start(struct conn *c, const struct request *rq)
{
    struct scan_step step = {.replica = 0};
    const char *error = cluster_scan__step(c->worker->map, rq, &c->worker->args, &step);
    if (error != NULL) return route__refuse(c, rq, error);
    if (!route__may_start(c, rq, false)) return PROXY_TAKEN;
    proxy__count(c->worker, WAY_PRIMARIES);
    struct proxy_job *j = job__new(c, JOB_SAME_LAYOUT | JOB_MAY_FAIL, replies__scan);
    j->next_step = take_page;
    add_step(j, step, rq->argc);
    job__submit(j);
    return PROXY_TAKEN;
}

/* ---- In a cluster of one group, a script or a MULTI scans in place. Its cursors are still the cluster's,
 * which may grow or have shrunk between two calls. */

static void replace_cursor(const struct slotmap *m, struct scan_step step, struct bytes page,
                           struct reply *reply)
{
    int64_t len;
    uint64_t cursor;
    size_t at = dispatch_wire_head(page, &len);
    at += dispatch_wire_head(bytes_view(page.data + at, page.len - at), &len);
    bool is_number = num_parse_u64(bytes_view(page.data + at, (size_t)len), &cursor);
    assert(is_number);
    at += (size_t)len + 2;
    reply_array(reply, 2);
    reply_bulk_i64(reply, (int64_t)cluster_scan__next(m, step, cursor));
    reply_raw(reply, bytes_view(page.data + at, page.len - at));
}

static void run_in_place(struct shard *s, struct cross *held, const struct request *rq,
                         struct reply *reply)
{
    if (held != NULL)
        dispatch_run_held(held, rq, reply);
    else
        shard_run(s, rq, reply);
}

/* A script's SCAN of one hash tag keeps the cursors of that slot, as in any cluster. */
void proxy_scan_in_place(struct shard *s, struct cross *held, const struct request *rq,
                         struct reply *reply)
{
    if (s->run.in_script && route__slot_of_listing(BYTES_LIT(""), rq) != NO_SLOT) {
        run_in_place(s, held, rq, reply);
        return;
    }
    struct worker *w = worker_self();
    struct arena_mark mark = arena_mark(&w->args);
    struct buf page = {.tag = MEM_REPLY};
    struct reply own = {.out = &page, .proto = reply->proto};
    struct request call = *rq;
    struct scan_step step = {.replica = cluster_is_primary(w) ? 0 : scan_tag};
    const char *error = cluster_scan__step(w->map, rq, &w->args, &step);
    if (error == NULL && w->map->group_of[step.slot] != w->map->nodes[w->map_me].group)
        error = "TRYAGAIN SCAN did not run, because slots have just moved. Send it again";
    call.argv = step.argv;
    if (error == NULL) run_in_place(s, held, &call, &own);
    if (error == NULL && !buf_try_room(reply->out, page.len)) error = ERR_BUDGET;
    if (error != NULL)
        reply_error(reply, error);
    else if ((reply->errored = own.errored))
        reply_raw(reply, buf_bytes(&page));
    else
        replace_cursor(w->map, step, buf_bytes(&page), reply);
    buf_free(&page);
    arena_rewind(&w->args, mark);
}
