/* node/cluster/proxy/written.c: WAIT and WAITAOF at the one address, on the client's worker. They go to the
 * groups to which the client has written, and the reply is the smallest count.
 *
 * A primary confirms all that it has, which after a failover need not be all that the client was promised. So
 * the client remembers which primary has taken its writes, and gets an error if they may be lost. */
#include "node/cluster/proxy/proxy_priv.h"

#define LOST_ERROR                                                                                 \
    "IOERR A primary was lost after this connection had written to it, so those writes may be "    \
    "gone. Write them again, and then wait"

static struct written state_of(const struct slotmap *m, const struct slotmap_group *g)
{
    return (struct written){.group = g->id,
                            .history = g->history,
                            .incarnation = m->nodes[g->primary].info.incarnation,
                            .slots = inquiry__slots_of(m, g) + m->rules_version};
}

static struct written *find(const struct proxy_client *p, struct topo_id group)
{
    EACH_IN (struct written, w, &p->written)
        if (topo_id_equal(w->group, group)) return w;
    return NULL;
}

/* A client that has been told of a loss keeps getting that error until it writes again. */
void written__add(struct proxy_client *p, const struct written *w)
{
    if (p->knows_of_loss) p->written.len = 0;
    p->knows_of_loss = false;
    struct written *known = find(p, w->group);
    if (known == NULL)
        buf_add(&p->written, w, sizeof *w);
    else if (known->is_confirmed)
        *known = *w;
}

void written__note(struct proxy_client *p, const struct slotmap *m, uint16_t group)
{
    if (group == SLOTMAP_NONE) return;
    const struct written *known = find(p, m->groups[group].id);
    if (likely(known != NULL && !known->is_confirmed && !p->knows_of_loss)) return;
    const struct written now = state_of(m, &m->groups[group]);
    written__add(p, &now);
}

/* A write on this node only sets a flag, which stands for `own` until that changes. */
static void note_own_writes(struct conn *c, void *own)
{
    if (!(c->flags & CONN_WROTE) || !proxy_is_one_address(c)) return;
    c->flags &= ~(uint32_t)CONN_WROTE;
    if (!topo_id_is_none(((const struct written *)own)->group)) written__add(proxy__client(c), own);
}

static const struct slotmap_group *group_of(const struct slotmap *m, const struct written *w)
{
    uint16_t group = slotmap_group_find(m, w->group);
    return group != SLOTMAP_NONE ? &m->groups[group] : NULL;
}

/* A primary that has restarted is either yet to be replaced, or has no replica and only its own disk. */
static bool may_be_lost(const struct slotmap *m, const struct written *w)
{
    const struct slotmap_group *g = group_of(m, w);
    if (w->is_copied || g == NULL) return !w->is_confirmed;
    if (g->history != w->history) return g->history - w->history > g->lossless;
    return !w->is_confirmed && m->nodes[g->primary].info.incarnation != w->incarnation &&
           (g->members_count == 1 || g->mode == TOPO_ASYNC);
}

/* A group that has handed over all its slots may leave the map, and then could vouch for nothing. So the
 * remaining groups answer for its writes. */
static void pass_writes_on(struct conn *c, void *unused)
{
    struct proxy_client *p = proxy__of(c);
    const struct slotmap *m = c->worker->map;
    bool has_passed = false;
    (void)unused;
    if (p == NULL || p->knows_of_loss) return;
    EACH_IN (struct written, w, &p->written) {
        const struct slotmap_group *g = group_of(m, w);
        if (g != NULL && g->slots_count == 0 && !w->is_confirmed && !may_be_lost(m, w))
            has_passed = w->is_confirmed = true;
    }
    if (!has_passed) return;
    EACH_OWNER (g, m)
        written__note(p, m, (uint16_t)(g - m->groups));
}

void written__follow_map(struct worker *w)
{
    struct proxy_worker *pw = module_state(w, proxy);
    struct written now = {.history = 0};
    uint16_t group = w->map->nodes[w->map_me].group;
    uint32_t owners = 0;
    if (group != SLOTMAP_NONE) now = state_of(w->map, &w->map->groups[group]);
    if (!topo_id_equal(now.group, pw->own.group) || now.history != pw->own.history ||
        now.slots != pw->own.slots)
        worker_each_conn(w, note_own_writes, &pw->own);
    pw->own = now;
    EACH_OWNER (g, w->map)
        owners++;
    if (owners < pw->owners && w->map->slots_count == SLOT_COUNT)
        worker_each_conn(w, pass_writes_on, NULL);
    pw->owners = owners;
}

static bool may_have_moved(const struct slotmap *m, const struct written *w)
{
    const struct slotmap_group *g = group_of(m, w);
    return g == NULL || state_of(m, g).slots != w->slots || m->marks_count > 0;
}

static bool has_any(const struct proxy_client *p,
                    bool (*test)(const struct slotmap *m, const struct written *w))
{
    EACH_IN (const struct written, w, &p->written)
        if (test(p->worker->map, w)) return true;
    return false;
}

bool written__may_be_lost(const struct conn *c)
{
    return proxy__of(c) != NULL && has_any(proxy__of(c), may_be_lost);
}

/* The loss is judged after the answers, because a failover may have come while the command waited. */
static void merge_counts(struct proxy_job *j, struct reply *r)
{
    struct proxy_client *p = j->client;
    size_t start = r->out->len;
    if ((p->knows_of_loss = has_any(p, may_be_lost))) {
        reply_error(r, LOST_ERROR);
        return;
    }
    replies__least(j, r);
    struct bytes counts = bytes_view(r->out->data + start, r->out->len - start);
    if (bytes_begins(counts, "-")) return;
    bool is_copied = memcmp(counts.data + counts.len - 4, ":0\r\n", 4) != 0; /* The last count. */
    EACH_IN (struct written, w, &p->written) {
        w->is_copied |= is_copied;
        w->is_confirmed |= is_copied || bytes_begins(counts, "*2\r\n:1");
    }
}

enum proxy_verdict written__wait(struct conn *c, const struct request *rq)
{
    struct worker *w = c->worker;
    struct proxy_client *p = proxy__client(c);
    listeners__follow_map(w);
    if (c->flags & CONN_MULTI) return route__after_jobs(c, rq);
    if (p->jobs == NULL && p->written.len == 0 && cluster_is_primary(w)) return PROXY_LOCAL;
    if (!route__may_start(c, rq, false)) return PROXY_TAKEN;
    note_own_writes(c, &((struct proxy_worker *)module_state(w, proxy))->own);
    if ((p->knows_of_loss = has_any(p, may_be_lost))) return route__refuse(c, rq, LOST_ERROR);
    bool asks_all = p->written.len == 0 || has_any(p, may_have_moved);
    struct proxy_job *j = job__new(c, JOB_BLOCKS | JOB_READS, merge_counts);
    EACH_OWNER (g, w->map)
        if (asks_all || find(p, g->id) != NULL)
            fragment__add_request(
                job__add(j, (struct whereabouts){.slot = slotmap_first_slot(w->map, g)}), rq);
    job__submit(j);
    return PROXY_TAKEN;
}

/* A script does not know what its client has written before. */
bool proxy_wrote_elsewhere(const struct conn *c)
{
    const struct worker *w = worker_self();
    const struct conn *caller = c != NULL ? c : w->running;
    const struct proxy_client *p = caller != NULL ? proxy__of(caller) : NULL;
    if (w->map == NULL || (caller != NULL && !proxy_is_one_address(caller))) return false;
    if (caller != NULL && written__may_be_lost(caller)) return true;
    if (!cluster_has_other_groups(w)) return caller != NULL && !cluster_is_primary(w);
    uint16_t own = w->map->nodes[w->map_me].group;
    if (c == NULL || !cluster_is_primary(w) || own == SLOTMAP_NONE) return true;
    return p != NULL &&
           (COUNT_IN(struct written, &p->written) > (find(p, w->map->groups[own].id) != NULL) ||
            has_any(p, may_have_moved));
}
