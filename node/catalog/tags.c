/* node/catalog/tags.c: the cluster's tag rules, and CLUSTER TAGRULES, on worker 0.
 *
 * A change has two phases. The definition first names the wanted rules and all members. Each member
 * adopts them (adopt.c) and removes itself from that list, and the last one makes them the
 * cluster's rules. Until then, requests for keys whose slot would change are not admitted. A
 * primary that has such a key cancels the change. Replicas begin after the primaries, once they
 * have received all of their writes. */
#include <stdio.h>

#include "node/catalog/catalog_priv.h"
#include "node/cluster/fence.h"
#include "node/config/rows.h"
#include "node/dispatch/dispatch.h"
#include "node/replication/group/flow.h"
#include "shard/base/log.h"

#define POLL_MS 20u
#define BAD_RULE                                                                                   \
    "ERR A tag rule is a prefix such as bull:*: of up to 64 characters. It has no blank or "       \
    "brace, "                                                                                      \
    "and * stands between other characters. A cluster has up to 255 characters of rules"

/* The words of the definition, after its empty name. */
enum { ACTIVE = 1, WANTED, AWAITED, OBSTACLE, WORDS };

struct state {
    bool is_defined;
    struct tag_rules active, wanted;
    struct bytes awaited;  /* The ids of the members that have yet to adopt `wanted`. */
    struct bytes obstacle; /* The error with which the last change was cancelled. */
};

static char initial_text[TAG_RULES_BYTES_MAX + 1];

/* The client's ADD or DEL that this node is carrying out. */
static struct order {
    struct everywhere *ask;
    struct tag_rules rule;
    bool adds, is_proposed;
    char error[320];
} * order;
static bool is_proposing;
static bool has_adopted; /* This node has adopted the wanted rules. */

static struct state state_of(const struct defs *list)
{
    const struct def *d = defs_find(list, def_key(DEF_TAGS, BYTES_LIT("")));
    struct state s = {.is_defined = d != NULL && list->level >= LEVEL_0_2};
    if (s.is_defined) {
        (void)tag_rules_parse(def_word(d, ACTIVE), &s.active);
        (void)tag_rules_parse(def_word(d, WANTED), &s.wanted);
        s.awaited = def_word(d, AWAITED);
        s.obstacle = def_word(d, OBSTACLE);
    } else if (list->level >= LEVEL_0_2) {
        /* Without configured rules, keep those that came with the data, such as a restored
         * directory. */
        (void)tag_rules_parse(bytes_of(initial_text), &s.wanted);
        if (s.wanted.len == 0) s.wanted = *slot_rules();
    }
    return s;
}

static bool is_changing(const struct state *s)
{
    return !tag_rules_equal(&s->active, &s->wanted);
}

/* Takes the next awaited node that is still a member. Returns false if there is none. */
static bool next_awaited(struct bytes *ids, uint16_t *index_out)
{
    struct topo_id id;
    for (*index_out = SLOTMAP_NONE; *index_out == SLOTMAP_NONE;) {
        if (ids->len < sizeof id) return false;
        memcpy(&id, ids->data, sizeof id);
        *ids = bytes_view(ids->data + sizeof id, ids->len - sizeof id);
        *index_out = slotmap_node_find(worker_self()->map, id);
    }
    return true;
}

struct waits {
    bool me, primaries, any;
    const struct slotmap_node *down;
};

static struct waits waits_of(const struct state *s)
{
    const struct worker *w = worker_self();
    struct waits waits = {.me = false};
    struct bytes ids = s->awaited;
    for (uint16_t i; next_awaited(&ids, &i);) {
        uint16_t group = w->map->nodes[i].group;
        waits.any = true;
        waits.me |= i == w->map_me;
        waits.primaries |= group != SLOTMAP_NONE && w->map->groups[group].primary == i;
        if (w->map->nodes[i].down) waits.down = &w->map->nodes[i];
    }
    return waits;
}

/* ---- Planning the steps of a change. */

static void put(struct plan *p, const struct state *s)
{
    const struct bytes words[WORDS] = {BYTES_LIT(""), tag_rules_text(&s->active),
                                       tag_rules_text(&s->wanted), s->awaited, s->obstacle};
    plan__put(p, DEF_TAGS, words, WORDS);
}

static void put_beginning(struct plan *p, struct state s)
{
    const struct slotmap *m = worker_self()->map;
    struct buf ids = {.tag = MEM_CLUSTER};
    for (uint32_t i = 0; is_changing(&s) && i < m->nodes_count; i++)
        buf_add(&ids, &m->nodes[i].info.id, sizeof(struct topo_id));
    s.awaited = buf_bytes(&ids);
    s.obstacle = BYTES_LIT("");
    put(p, &s);
    buf_free(&ids);
}

static bool begins_with(struct bytes text, struct bytes start)
{
    return text.len >= start.len && bytes_equal(bytes_view(text.data, start.len), start);
}

/* Returns true if a tag rule overlaps a history retention rule. The history of a deleted key stays
 * in the key's slot, where the scan for keys would not find it. */
static bool meets_history(const struct defs *list, struct bytes rule)
{
    const uint8_t *star = memchr(rule.data, '*', rule.len);
    bool meets = false;
    if (star != NULL) rule.len = (size_t)(star - rule.data);
    EACH_DEF(d, defs_of(list, DEF_RULE))
    meets |= begins_with(rule, d->words[0]) || begins_with(d->words[0], rule);
    return meets;
}

static void plan_order(struct plan *p)
{
    struct state s = state_of(p->base);
    struct tag_rules next = s.wanted;
    const char *error = NULL;
    if (order == NULL) return;
    if (!tag_rules_change(&next, tag_rules_text(&order->rule), order->adds))
        error = BAD_RULE;
    else if (tag_rules_equal(&next, &s.wanted))
        return;
    else if (is_changing(&s) && !tag_rules_equal(&next, &s.active))
        error = "TRYAGAIN Another change of the tag rules is in progress";
    else if (!is_changing(&s) && adopt__slots_are_moving(worker_self()->map))
        error = "TRYAGAIN Tag rules cannot change while slots are moving";
    else if (!is_changing(&s) && meets_history(p->base, tag_rules_text(&order->rule)))
        error = "ERR A retention rule keeps the history of such keys. Remove it first";
    s.wanted = next;
    if (error != NULL)
        (void)snprintf(order->error, sizeof order->error, "%s", error);
    else
        put_beginning(p, s);
}

/* Writes the reason why the change must be cancelled. Returns false if it may continue. */
static bool find_obstacle(const struct waits *waits, struct buf *out)
{
    if (waits->me && adopt__obstacle() != NULL && cluster_is_primary(worker_self()))
        buf_addf(out,
                 "ERR The key '%s' would change its slot. Rules can change only while no key "
                 "matches them: delete such keys, or restore a backup into a cluster with the rule",
                 adopt__obstacle());
    else if (order != NULL && waits->down != NULL)
        buf_addf(out, "CLUSTERDOWN Tag rules can change only while all nodes are up, and %s is not",
                 topo_id_hex(waits->down->info.id).text);
    return out->len > 0;
}

static void plan_step(struct plan *p)
{
    const struct worker *w = worker_self();
    struct state s = state_of(p->base);
    struct waits waits = waits_of(&s);
    struct buf text = {.tag = MEM_CLUSTER};
    if (!is_changing(&s) || !adopt__aims_at(&s.wanted)) return;
    if (!s.is_defined) {
        put_beginning(p, s);
    } else if (find_obstacle(&waits, &text)) {
        put(p,
            &(struct state){.active = s.active, .wanted = s.active, .obstacle = buf_bytes(&text)});
    } else if ((waits.me && has_adopted) || !waits.any) {
        for (uint16_t i; next_awaited(&s.awaited, &i);)
            if (i != w->map_me) buf_add(&text, &w->map->nodes[i].info.id, sizeof(struct topo_id));
        s.awaited = buf_bytes(&text);
        if (text.len == 0) s.active = s.wanted;
        put(p, &s);
    }
    buf_free(&text);
}

/* ---- Driving a change. */

static void finish_order(const char *error)
{
    struct order *o = order;
    order = NULL;
    if (error != NULL && error != o->error) (void)snprintf(o->error, sizeof o->error, "%s", error);
    worker_answer(worker_self(), o->ask);
}

static void order_done(bool ok)
{
    is_proposing = false;
    if (order == NULL) return;
    order->is_proposed = true;
    if (order->error[0] != 0)
        finish_order(order->error);
    else if (!ok)
        finish_order("TRYAGAIN This node cannot reach a majority of the cluster. CLUSTER TAGRULES "
                     "LIST shows whether the change has begun");
    catalog__wake();
}

static void step_done(bool ok)
{
    (void)ok; /* A failed step is planned again. */
    is_proposing = false;
    catalog__wake_in(POLL_MS);
}

static void end_order(const struct state *s)
{
    struct tag_rules next = s->active;
    (void)tag_rules_change(&next, tag_rules_text(&order->rule), order->adds);
    struct bytes why = s->obstacle.len > 0
                           ? s->obstacle
                           : BYTES_LIT("ERR Another client has called the change off");
    if (!tag_rules_equal(&next, &s->active))
        (void)snprintf(order->error, sizeof order->error, "%.*s", (int)why.len,
                       (const char *)why.data);
    finish_order(NULL);
}

static bool may_adopt(const struct worker *w, const struct state *s, const struct waits *waits)
{
    static uint64_t since_ms; /* When the primaries were first seen to be done. */
    bool follows = is_changing(s) && waits->me && !cluster_is_primary(w);
    if (!follows || waits->primaries) since_ms = 0;
    if (!follows || waits->primaries) return !follows;
    if (since_ms == 0) since_ms = catalog__now_ms();
    return flow_has_all_until(since_ms);
}

static void report_of_obstacle(const struct state *s)
{
    static uint64_t promised_ms;
    if (is_changing(s) || adopt__obstacle() == NULL || catalog__now_ms() < promised_ms + 60000)
        return;
    promised_ms = catalog__now_ms();
    log_warning("catalog",
                "this node cannot take the cluster's tag rules: they put its key '%s{key}' into "
                "another slot. Empty the node and restart it",
                adopt__obstacle());
}

bool tags__go_on(struct worker *w)
{
    static const struct change_kind of_order = {.plan = plan_order}, of_step = {.plan = plan_step};
    if (node.stopping && order != NULL) finish_order(STOPS_ERROR);
    /* An older list or map may lack a change, or a member that is awaited. */
    if (node.stopping || node_loading() || !catalog__wanted->confirmed || w->map->unconfirmed ||
        !topo_cluster_equal(w->map->cluster_id, catalog__wanted->cluster)) {
        struct state known = state_of(catalog__wanted);
        bool has_rules = known.wanted.len + known.active.len > 0;
        if (order != NULL || has_rules) catalog__wake_in(POLL_MS);
        return !has_rules;
    }
    struct state s = state_of(catalog__wanted);
    struct waits waits = waits_of(&s);
    has_adopted = adopt__go_on(w, &s.wanted, &s.active, may_adopt(w, &s, &waits));
    report_of_obstacle(&s);
    if (order != NULL && order->is_proposed && !is_changing(&s) && has_adopted) end_order(&s);
    bool orders = order != NULL && !order->is_proposed;
    if (!is_proposing && (orders || (is_changing(&s) && !change__is_empty(&of_step))))
        is_proposing =
            change__begin_own(orders ? &of_order : &of_step, orders ? order_done : step_done);
    if (order != NULL || is_changing(&s)) catalog__wake_in(POLL_MS);
    return has_adopted && !is_changing(&s);
}

static void take_rules_at_start(void)
{
    struct defs *list = log__newest();
    if (list == NULL) return;
    struct state s = state_of(list);
    if (s.is_defined) slot_set_rules(&s.active);
    defs_release(list);
}

bool tags__init(void)
{
    cluster_take_tag_rules = take_rules_at_start;
    if (tag_rules_parse(bytes_of(initial_text), &(struct tag_rules){0})) return true;
    log_warning("start", "cluster-initial-tag-rules: %s{error}", &BAD_RULE[sizeof "ERR"]);
    return false;
}

/* ---- CLUSTER TAGRULES, which begins on the connection's worker. */

static void reply_rules(struct reply *r, const char *name, const struct tag_rules *rules)
{
    struct bytes rest = tag_rules_text(rules);
    int64_t count = 0;
    reply_bulk_text(r, name);
    struct reply_later later = reply_later(r, '*');
    for (; rest.len > 0; count++)
        reply_bulk(r, tag_rules_next(&rest));
    reply_later_done(r, later, count);
}

static void list(struct call *c)
{
    struct defs *all = log__newest();
    struct state s = state_of(all);
    struct bytes ids = s.awaited;
    int64_t count = 0;
    reply_map(c->reply, 4);
    reply_rules(c->reply, "rules", &s.active);
    reply_rules(c->reply, "wanted", &s.wanted);
    reply_bulk_text(c->reply, "awaited");
    struct reply_later later = reply_later(c->reply, '*');
    for (uint16_t i; next_awaited(&ids, &i); count++)
        reply_bulk_text(c->reply, topo_id_hex(worker_self()->map->nodes[i].info.id).text);
    reply_later_done(c->reply, later, count);
    reply_bulk_text(c->reply, "suggested");
    catalog_suggest_rules(c->reply);
    defs_release(all);
}

static void arrives(struct worker *w, struct everywhere *ask, void *arg)
{
    struct order *o = arg;
    o->ask = ask;
    if (order == NULL) {
        order = o;
        catalog__wake();
        return;
    }
    (void)snprintf(o->error, sizeof o->error,
                   "TRYAGAIN Another change of the tag rules is in progress on this node");
    worker_answer(w, ask);
}

static void reply_outcome(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct order *o = arg;
    (void)parts, (void)count;
    if (o->error[0] != 0)
        reply_error(c->reply, o->error);
    else
        reply_ok(c->reply);
    mem_free(MEM_CLUSTER, o, sizeof *o);
}

void tags__run(struct call *c)
{
    struct order o = {.adds = bytes_is(c->argv[2], "add")};
    if (!cluster_is_on(c)) return;
    if (c->argc == 3 && bytes_is(c->argv[2], "list"))
        list(c);
    else if (c->argc != 4 || !(o.adds || bytes_is(c->argv[2], "del")))
        reply_error(c->reply, "ERR Try CLUSTER TAGRULES ADD rule, DEL rule or LIST");
    else if (!tag_rules_change(&o.rule, c->argv[3], true))
        reply_error(c->reply, BAD_RULE);
    else
        worker_ask(c, 0, arrives, reply_outcome,
                   memcpy(mem_alloc(MEM_CLUSTER, sizeof o), &o, sizeof o));
}

// clang-format off
static const struct directive rows[] = {
    TEXT("cluster-initial-tag-rules", initial_text, "", START),
};
// clang-format on

CONFIG_SUBJECT(tags);
