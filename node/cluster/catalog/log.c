/* node/cluster/catalog/log.c: the catalog's side on the control thread. It copies the definitions out of
 * the topology for worker 0, and proposes worker 0's changes. It then asks the other nodes
 * whether they have applied a change, so that a client that has its reply finds the definition
 * on whichever node it asks next. */
#include <stdio.h>

#include "cluster/control/meta.h"
#include "node/cluster/catalog/catalog_priv.h"
#include "node/cluster/member/bus.h"

#define ASK_AGAIN_MS 250u
/* The client's reply waits at most this long for a node that does not answer. */
#define CONFIRM_MS 3000u
/* The reply waits this long for a node that reports that it is still applying the change. */
#define CONFIRM_SLOW_MS 20000u
/* The timeout for a change that deletes keys, which takes longer. It replaces the two timeouts
 * above. */
#define CONFIRM_DELETE_MS 60000u

/* ---- Copying the definitions out of the topology. */

static pthread_mutex_t newest_lock = PTHREAD_MUTEX_INITIALIZER;
static struct defs *newest; /* The newest list of definitions. Only the control thread writes it. */

struct defs *log__newest(void)
{
    (void)pthread_mutex_lock(&newest_lock);
    struct defs *list = newest != NULL ? defs_hold(newest) : NULL;
    (void)pthread_mutex_unlock(&newest_lock);
    return list;
}

static void set_newest(struct defs *list)
{
    (void)pthread_mutex_lock(&newest_lock);
    struct defs *old = newest;
    newest = list;
    (void)pthread_mutex_unlock(&newest_lock);
    defs_release(old);
}

/* Copies the topology's definitions into `list`. Unchanged ones are shared with the previous
 * list. */
static void copy_items(const struct topology *t, const struct defs *old, struct defs *list)
{
    uint32_t at = 0, end = topology_items_from(t, TOPO_CATALOG, TOPO_CATALOG_DEFINITION + 1);
    for (uint32_t i = topology_items_from(t, TOPO_CATALOG, TOPO_CATALOG_DEFINITION); i < end; i++) {
        const struct topo_item *item = topology_item_at(t, i);
        bool is_old = old != NULL && item->version <= old->generation;
        int order = 1;
        while (is_old && at < old->count &&
               (order = bytes_compare(key_bytes(&old->at[at]->key), item->name)) < 0)
            at++;
        struct def *d = order == 0 ? def_hold(old->at[at++])
                                   : def_decode(item->name, item->value, item->version);
        if (d != NULL) defs_add(list, d);
    }
}

static void publish(struct loop *l)
{
    const struct topology *t = ctl_topology(loop_ctl(l));
    bool confirmed = ctl_listed_incarnation(loop_ctl(l)) != 0;
    bool same_cluster =
        newest != NULL && topo_cluster_equal(newest->cluster, topology_cluster_id(t));
    if (same_cluster && newest->generation == topology_generation(t) &&
        newest->level == topology_level(t) && newest->confirmed == confirmed)
        return;
    struct defs *list = defs_new();
    list->cluster = topology_cluster_id(t);
    list->generation = topology_generation(t);
    list->level = topology_level(t);
    list->confirmed = confirmed;
    copy_items(t, same_cluster ? newest : NULL, list);
    if (same_cluster) tags__note_news(newest, list);
    set_newest(list);
    catalog__wake();
}

/* ---- Answering whether this node has applied a generation of the definitions. */

struct question {
    struct topo_id node;
    uint64_t generation;
    bool is_data;
};
enum {
    /* A message is a generation and a byte: is_data in a question, an enum answer in an answer. */
    MESSAGE_BYTES = 9
};
enum answer {
    ANSWER_APPLIED,
    /* The node is loading, failing or not answering. It will apply the data definitions later. */
    ANSWER_UNABLE,
    ANSWER_FOLLOWS, /* The node is a replica, so its primary applies the data definitions. */
    /* Applied, but a drop with DD has left documents. Release 0.2 takes this for ANSWER_UNABLE. */
    ANSWER_KEPT
};

static struct progress own;
/* The unanswered questions of other nodes, as struct question. */
static struct buf questions = {.tag = MEM_CLUSTER};
static struct {
    struct proposal *proposal; /* NULL if no proposal is in flight. */
    struct loop_post post;
    struct ctl_call call;
    struct loop *loop;
    struct buf awaited;   /* The nodes that have yet to confirm, as struct topo_id. */
    struct buf appliers;  /* The nodes that have applied the change as primaries. */
    struct buf followers; /* The nodes that have answered as replicas. */
    /* The deadline for confirmations (0 until the entry is applied), and when to ask again. */
    uint64_t until_ms, ask_at_ms;
    uint64_t latest_ms; /* The latest time to which a slow node can extend the deadline. */
} run = {.awaited.tag = MEM_CLUSTER, .appliers.tag = MEM_CLUSTER, .followers.tag = MEM_CLUSTER};

static bool has_applied(uint64_t generation, bool is_data)
{
    return topo_cluster_equal(own.cluster, newest->cluster) &&
           (is_data ? own.data : own.node) >= generation;
}

/* A node starts with the users and settings of its member file, and serves them before it has
 * reached a majority. So it confirms their changes only when that file has them. */
static bool may_confirm(struct loop *l, uint64_t generation, bool is_data)
{
    return has_applied(generation, is_data) && (is_data || ctl_store(loop_ctl(l), generation));
}

static enum answer own_answer(uint64_t generation)
{
    if (own.data_follows) return ANSWER_FOLLOWS;
    if (own.data_failed) return ANSWER_UNABLE;
    return own.kept >= generation ? ANSWER_KEPT : ANSWER_APPLIED;
}

static bool is_applying(struct loop *l, uint64_t generation, bool is_data)
{
    if (is_data) return !has_applied(generation, true) && !own.data_waits;
    return !has_applied(generation, false) || ctl_is_storing(loop_ctl(l));
}

static void send_message(struct loop *l, struct topo_id to, uint8_t type, uint64_t generation,
                         uint8_t detail)
{
    uint8_t body[MESSAGE_BYTES] = {[8] = detail};
    memcpy(body, &generation, sizeof generation);
    if (loop_link(l, to))
        (void)bus_send(loop_bus(l), to, BUS_META, type, bytes_view(body, sizeof body));
}

static void answer_questions(struct loop *l)
{
    struct question *all = (void *)questions.data;
    size_t kept = 0;
    for (size_t i = 0; i < questions.len / sizeof *all; i++) {
        if (may_confirm(l, all[i].generation, all[i].is_data))
            send_message(l, all[i].node, META_HAS_APPLIED, all[i].generation,
                         (uint8_t)own_answer(all[i].generation));
        else
            all[kept++] = all[i];
    }
    questions.len = kept * sizeof *all;
}

/* Stores another node's question. A repeated question replaces the earlier one, and the asker is
 * told that this node is still applying the change. */
static void take_question(struct loop *l, struct question q)
{
    struct question *all = (void *)questions.data;
    for (size_t i = 0; i < questions.len / sizeof q; i++) {
        if (!topo_id_equal(all[i].node, q.node)) continue;
        all[i] = q;
        if (is_applying(l, q.generation, q.is_data) && loop_link(l, q.node))
            (void)bus_send(loop_bus(l), q.node, BUS_META, META_IS_APPLYING, BYTES_LIT(""));
        return;
    }
    buf_add(&questions, &q, sizeof q);
}

/* ---- proposing a change and waiting for confirmations */

static void end_proposal(void)
{
    struct proposal *p = run.proposal;
    run.proposal = NULL;
    run.until_ms = 0;
    buf_free(&run.awaited);
    buf_free(&run.appliers);
    buf_free(&run.followers);
    atomic_store(&p->ended, true);
    catalog__wake();
}

static bool is_among(const struct buf *nodes, struct topo_id id)
{
    const struct topo_id *all = (const void *)nodes->data;
    for (size_t i = 0; i < nodes->len / sizeof id; i++)
        if (topo_id_equal(all[i], id)) return true;
    return false;
}

/* Returns a group with slots whose primary has not applied the change, or NULL. */
static const struct topo_group *find_unconfirmed(const struct topology *t)
{
    for (uint32_t i = 0; i < topology_groups(t); i++) {
        const struct topo_group *g = topology_group_at(t, i);
        if (g->slots_count > 0 && !is_among(&run.appliers, g->primary)) return g;
    }
    return NULL;
}

static bool is_reachable(struct loop *l, struct topo_id id)
{
    const struct topo_node *n = topology_node_find(ctl_topology(loop_ctl(l)), id);
    return n != NULL && !n->down &&
           (topo_id_equal(id, ctl_me(loop_ctl(l))) || loop_may_reach(l, id));
}

static void stop_awaiting(size_t place, enum answer answer)
{
    struct topo_id *all = (void *)run.awaited.data;
    run.proposal->has_kept |= answer == ANSWER_KEPT;
    if (answer == ANSWER_APPLIED || answer == ANSWER_KEPT)
        buf_add(&run.appliers, &all[place], sizeof *all);
    if (answer == ANSWER_FOLLOWS) buf_add(&run.followers, &all[place], sizeof *all);
    run.awaited.len -= sizeof *all;
    all[place] = all[run.awaited.len / sizeof *all];
}

static void take_answer(struct topo_id from, enum answer answer)
{
    const struct topo_id *all = (const void *)run.awaited.data;
    for (size_t i = run.awaited.len / sizeof *all; i-- > 0;)
        if (topo_id_equal(all[i], from)) stop_awaiting(i, answer);
}

static void wait_longer(struct loop *l)
{
    uint64_t until_ms = loop_now_ms(l) + CONFIRM_MS;
    if (until_ms > run.latest_ms) until_ms = run.latest_ms;
    if (run.until_ms != 0 && until_ms > run.until_ms) run.until_ms = until_ms;
}

static void ask_nodes(struct loop *l)
{
    const struct proposal *p = run.proposal;
    const struct topo_id *all = (const void *)run.awaited.data;
    bool is_over = loop_now_ms(l) >= run.until_ms || node.stopping;
    run.ask_at_ms = loop_now_ms(l) + ASK_AGAIN_MS;
    for (size_t i = run.awaited.len / sizeof *all; i-- > 0;) {
        if (is_over || !is_reachable(l, all[i]))
            stop_awaiting(i, ANSWER_UNABLE);
        else if (!topo_id_equal(all[i], ctl_me(loop_ctl(l))))
            send_message(l, all[i], META_ASK_APPLIED, p->generation, p->is_data);
        else if (is_applying(l, p->generation, p->is_data))
            wait_longer(l);
    }
}

/* Waits again for nodes that answered as replicas and have since become primaries. During a
 * handover both members can answer as replicas, and then neither has applied the change. */
static void await_promoted(const struct topology *t)
{
    struct topo_id *all = (void *)run.followers.data;
    for (uint32_t g = 0; g < topology_groups(t); g++) {
        for (size_t i = run.followers.len / sizeof *all; i-- > 0;) {
            if (!topo_id_equal(all[i], topology_group_at(t, g)->primary)) continue;
            buf_add(&run.awaited, &all[i], sizeof *all);
            run.followers.len -= sizeof *all;
            all[i] = all[run.followers.len / sizeof *all];
        }
    }
}

static void confirm(struct loop *l)
{
    struct proposal *p = run.proposal;
    if (loop_now_ms(l) >= run.ask_at_ms) ask_nodes(l);
    if (may_confirm(l, p->generation, p->is_data))
        take_answer(ctl_me(loop_ctl(l)), own_answer(p->generation));
    if (p->is_data) await_promoted(ctl_topology(loop_ctl(l)));
    if (run.awaited.len > 0) return;
    const struct topo_group *missing =
        p->destroys ? find_unconfirmed(ctl_topology(loop_ctl(l))) : NULL;
    if (missing != NULL) {
        p->outcome = PROPOSAL_FAILED;
        (void)snprintf(
            p->error, sizeof p->error,
            "ERR It is dropped, but node %s has not confirmed that its keys are deleted. That node "
            "deletes them when it can: do not reuse the name before it is ready",
            topo_id_hex(missing->primary).text);
    }
    end_proposal();
}

/* A change that no client waits for needs no confirmations. But when it ends, the node notes that
 * the cluster has its edited users, so the member file must have them first. */
static void await_own_store(struct loop *l)
{
    const struct proposal *p = run.proposal;
    if (ctl_is_storing(loop_ctl(l))) wait_longer(l);
    if (p->is_data || ctl_store(loop_ctl(l), p->generation) || loop_now_ms(l) >= run.until_ms)
        end_proposal();
}

static void begin_confirming(struct loop *l)
{
    const struct topology *t = ctl_topology(loop_ctl(l));
    for (uint32_t i = 0; i < topology_nodes(t); i++)
        buf_add(&run.awaited, &topology_node_at(t, i)->info.id, sizeof(struct topo_id));
    run.ask_at_ms = 0;
    run.until_ms = loop_now_ms(l) + (run.proposal->destroys ? CONFIRM_DELETE_MS : CONFIRM_MS);
}

static void fail(const char *why, bool may_happen)
{
    struct proposal *p = run.proposal;
    p->outcome = strcmp(why, CTL_JOINING) == 0 ? PROPOSAL_AGAIN : PROPOSAL_FAILED;
    (void)snprintf(p->error, sizeof p->error, "%s %s%s",
                   strcmp(why, CTL_NO_QUORUM) == 0 ? "NOQUORUM" : "ERR", why,
                   may_happen ? ". The change may still take effect" : "");
    end_proposal();
}

/* If the proposal was planned against outdated definitions, ends it with PROPOSAL_AGAIN and
 * returns true. */
static bool is_outdated(struct loop *l)
{
    struct proposal *p = run.proposal;
    publish(l);
    if (topo_cluster_equal(p->cluster, newest->cluster) &&
        p->entry.expect_generation == newest->generation)
        return false;
    p->outcome = PROPOSAL_AGAIN;
    p->generation = newest->generation;
    end_proposal();
    return true;
}

static void entry_done(struct ctl_call *call, const struct ctl_result *result)
{
    struct proposal *p = run.proposal;
    (void)call;
    if (result->outcome == CTL_UNKNOWN) {
        fail(result->text, true);
    } else if (result->outcome == CTL_REFUSED) {
        if (!is_outdated(run.loop)) fail(result->text, false);
    } else {
        publish(run.loop);
        p->outcome = PROPOSAL_APPLIED;
        p->generation = result->value != 0 ? result->value : newest->generation;
        run.latest_ms = loop_now_ms(run.loop) + CONFIRM_SLOW_MS;
        if (loop_bus(run.loop) == NULL)
            end_proposal();
        else if (p->confirms)
            begin_confirming(run.loop);
        else
            run.until_ms = loop_now_ms(run.loop) + CONFIRM_MS;
    }
}

static bool refuse_unreachable(struct loop *l)
{
    const struct topology *t = ctl_topology(loop_ctl(l));
    for (uint32_t i = 0; i < topology_groups(t); i++) {
        const struct topo_group *g = topology_group_at(t, i);
        if (g->slots_count == 0 || is_reachable(l, g->primary)) continue;
        run.proposal->outcome = PROPOSAL_FAILED;
        (void)snprintf(run.proposal->error, sizeof run.proposal->error,
                       "CLUSTERDOWN Node %s is needed for this command and cannot be reached. See "
                       "CLUSTER NODES",
                       topo_id_hex(g->primary).text);
        end_proposal();
        return true;
    }
    return false;
}

static struct proposal *posted; /* The proposal that worker 0 has posted. */

static void proposal_arrives(struct loop_post *post, struct loop *l)
{
    const char *why = "the node stops";
    (void)post;
    assert(run.proposal == NULL && run.until_ms == 0);
    run.proposal = posted;
    run.loop = l;
    run.call.done = entry_done;
    if (loop_bus(l) == NULL) {
        fail(why, false);
    } else if (!is_outdated(l) && !(run.proposal->destroys && refuse_unreachable(l))) {
        if (!ctl_propose(loop_ctl(l), &run.call, TOPO_DEFINE, &run.proposal->entry, &why))
            fail(why, false);
    }
}

bool log__propose(struct proposal *p)
{
    posted = p;
    run.post.run = proposal_arrives;
    return cluster_post(&run.post);
}

/* ---- updates from worker 0 */

struct news {
    struct loop_post post;
    bool has_keys;
    union {
        struct progress progress;
        struct bus_keys keys;
    };
};

static void news_arrives(struct loop_post *post, struct loop *l)
{
    struct news *n = container_of(post, struct news, post);
    if (!n->has_keys)
        own = n->progress;
    else if (loop_bus(l) != NULL)
        bus_set_keys(loop_bus(l), &n->keys);
    mem_free(MEM_CLUSTER, n, sizeof *n);
}

static void post_news(const struct news *like)
{
    struct news *n = memcpy(mem_alloc(MEM_CLUSTER, sizeof *n), like, sizeof *n);
    n->post.run = news_arrives;
    if (!cluster_post(&n->post)) mem_free(MEM_CLUSTER, n, sizeof *n);
}

void log__report_progress(const struct progress *progress)
{
    post_news(&(struct news){.progress = *progress});
}

void log__set_keys(const struct bus_keys *keys)
{
    post_news(&(struct news){.has_keys = true, .keys = *keys});
}

/* ---- the hooks of the control thread */

/* Publishes the first list and sets the keys of the bus, while worker 0 waits. The users are
 * still those of the configuration files, so their passwords count only if there is no cluster
 * secret. */
static void open_module(struct loop *l)
{
    struct bus_keys keys;
    publish(l);
    struct def_range secrets = defs_of(newest, DEF_SECRET);
    secret__keys(newest, secrets.at == secrets.end, &keys);
    bus_set_keys(loop_bus(l), &keys);
}

static void on_turn(struct loop *l)
{
    if (questions.len > 0) answer_questions(l);
    if (run.until_ms == 0) return;
    if (run.proposal->confirms)
        confirm(l);
    else
        await_own_store(l);
}

static bool on_message(struct loop *l, const struct bus_node *from, uint16_t channel, uint8_t type,
                       struct bytes body)
{
    uint64_t generation;
    if (channel == BUS_META && type == META_IS_APPLYING) {
        wait_longer(l);
        return true;
    }
    if (channel != BUS_META || (type != META_ASK_APPLIED && type != META_HAS_APPLIED) ||
        body.len != MESSAGE_BYTES)
        return false;
    memcpy(&generation, body.data, sizeof generation);
    if (type == META_ASK_APPLIED)
        take_question(l, (struct question){from->id, generation, body.data[8] != 0});
    else if (run.until_ms != 0 && generation >= run.proposal->generation)
        take_answer(from->id, (enum answer)body.data[8]);
    return true;
}

static void close_module(struct loop *l)
{
    (void)l;
    if (run.proposal != NULL) end_proposal();
    buf_free(&questions);
    set_newest(NULL);
}

const struct loop_module catalog_loop_module = {.open = open_module,
                                                .tick = publish,
                                                .on_topology = publish,
                                                .on_turn = on_turn,
                                                .on_message = on_message,
                                                .close = close_module};
