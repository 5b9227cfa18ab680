/* node/cluster/catalog/tags.c: the cluster's tag rules, and the phases of their change, on worker 0.
 *
 * The definition names the wanted rules, a phase (node/cluster/placement/placement.h), and the groups that
 * have yet to finish it. Each primary takes its group off that list, and the last one begins the
 * next phase. So no node coordinates, and a change goes on after the loss of any. */
#include "node/cluster/catalog/tags.h"

#include <inttypes.h>
#include <stdio.h>

#include "node/cluster/member/fence.h"
#include "node/cluster/member/silence.h"
#include "node/operator/agent/agent.h"
#include "node/operator/config/rows.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/crc.h"
#include "shard/base/log.h"
#include "shard/base/minmax.h"

#define POLL_MS 20u
#define TRIES_MAX 10u
/* A step of a change moves about this much, and holds the keys' clients for a fraction of a second. */
#define STEP_KEYS 20000u
#define STEP_BYTES (16u << 20)
#define STEPS_MAX 512u
#define HINDERED_MS_MAX 10000u
#define STILL_WAITS                                                                                \
    "TRYAGAIN The change waits for a primary that is down, or for moving slots, and then goes "    \
    "on. CLUSTER TAGRULES LIST shows its phase"

/* The words of the definition, after its empty name. Version 0.2.0 has those before CHANGE. */
enum { ACTIVE = 1, WANTED, AWAITED, OBSTACLE, CHANGE, TICKS, LIFTED, NEWS, OWN, GOAL, WORDS };

static const struct def_key version_key = {sizeof SLOTMAP_RULES_ITEM - 1, SLOTMAP_RULES_ITEM};
static char initial_text[TAG_RULES_BYTES_MAX + 1];
static struct tags_order *order;
static bool is_proposing;
/* What this node has last reported, and in which attempt and phase. */
static struct placement_report report;
static struct tags_change reported;

void tags__read(const struct defs *list, struct tags *s)
{
    const struct def *d = defs_find(list, def_key(DEF_TAGS, BYTES_LIT("")));
    memset(s, 0, sizeof *s);
    s->is_defined = d != NULL && list->level >= LEVEL_0_2;
    if (!s->is_defined) {
        /* The rules may have come with the data, such as a restored directory. */
        s->active = s->wanted = s->goal = *slot_rules();
        return;
    }
    (void)tag_rules_parse(def_word(d, ACTIVE), &s->active);
    (void)tag_rules_parse(def_word(d, WANTED), &s->wanted);
    (void)tag_rules_parse(def_word(d, LIFTED), &s->lifted);
    (void)tag_rules_parse(def_word(d, OWN), &s->own);
    size_t len = def_word(d, CHANGE).len;
    if (len >= offsetof(struct tags_change, watch_ms)) { /* The agent's fields may be missing. */
        memcpy(&s->change, d->words[CHANGE].data, len < sizeof s->change ? len : sizeof s->change);
        s->awaited = def_word(d, AWAITED);
    }
    (void)tag_rules_parse(def_word(d, s->change.stride > 0 ? GOAL : WANTED), &s->goal);
    s->obstacle = def_word(d, OBSTACLE);
    s->ticks = def_word(d, TICKS);
    s->news = def_word(d, NEWS);
}

const struct tags *tags__now(void)
{
    static struct tags now;
    tags__read(catalog__wanted, &now);
    return &now;
}

const struct slotmap_group *tags__next_awaited(struct bytes *ids)
{
    const struct slotmap *m = worker_self()->map;
    for (struct topo_id id; ids->len >= sizeof id;) {
        memcpy(&id, ids->data, sizeof id);
        *ids = bytes_view(ids->data + sizeof id, ids->len - sizeof id);
        uint16_t group = slotmap_group_find(m, id);
        if (group != SLOTMAP_NONE && m->groups[group].slots_count > 0) return &m->groups[group];
    }
    return NULL;
}

static bool awaits_me(const struct tags *s)
{
    struct bytes ids = s->awaited;
    for (const struct slotmap_group *g; (g = tags__next_awaited(&ids)) != NULL;)
        if (g->primary == worker_self()->map_me) return true;
    return false;
}

/* ---- What the slot map says about a change. */

static uint64_t layout_of(const struct slotmap *m)
{
    uint64_t sum = 0;
    for (const struct slotmap_group *g = m->groups; g < m->groups + m->groups_count; g++) {
        const struct topo_node_info *primary = &m->nodes[g->primary].info;
        const uint64_t lives[] = {g->epoch, primary->incarnation};
        if (g->slots_count == 0) continue;
        sum = crc64(crc64(sum, &primary->id, sizeof primary->id), lives, sizeof lives);
        sum = crc64(sum, m->ranges + g->first_range, g->ranges_count * sizeof *m->ranges);
    }
    return sum;
}

/* Returns why keys cannot move now, or NULL. */
static const char *hindrance_of(const struct slotmap *m)
{
    bool moves = m->marks_count > 0;
    for (uint32_t i = 0; i < m->migrations_count; i++)
        moves |= m->migrations[i].state < TOPO_MIG_DONE;
    if (m->slots_up < m->slots_count)
        return "CLUSTERDOWN Tag rules can change only while all primaries are up";
    return moves ? "TRYAGAIN Tag rules cannot change while slots are moving" : NULL;
}

bool tags__are_hindered(void)
{
    return hindrance_of(worker_self()->map) != NULL;
}

/* ---- Planning the steps of a change. */

struct edit {
    struct tags s;
    struct buf awaited, ticks, obstacle, news; /* What the new definition's words borrow from. */
};

static struct edit *edit_of(const struct plan *p)
{
    static struct edit e = {.awaited.tag = MEM_CLUSTER,
                            .ticks.tag = MEM_CLUSTER,
                            .obstacle.tag = MEM_CLUSTER,
                            .news.tag = MEM_CLUSTER};
    tags__read(p->base, &e.s);
    return &e;
}

static void put(struct plan *p, struct edit *e)
{
    const struct tags *s = &e->s;
    const struct bytes words[WORDS] = {BYTES_LIT(""),
                                       tag_rules_text(&s->active),
                                       tag_rules_text(&s->wanted),
                                       s->awaited,
                                       e->obstacle.len > 0 ? buf_bytes(&e->obstacle) : s->obstacle,
                                       bytes_view(&s->change, sizeof s->change),
                                       s->ticks,
                                       tag_rules_text(&s->lifted),
                                       e->news.len > 0 ? buf_bytes(&e->news) : s->news,
                                       tag_rules_text(&s->own),
                                       s->change.stride > 0 ? tag_rules_text(&s->goal)
                                                            : BYTES_LIT("")};
    plan__put(p, DEF_TAGS, words, WORDS);
    buf_free(&e->awaited);
    buf_free(&e->ticks);
    buf_free(&e->obstacle);
    buf_free(&e->news);
}

static void enter(struct edit *e, enum placement_phase phase)
{
    const struct slotmap *m = worker_self()->map;
    e->s.change.phase = phase;
    e->awaited.len = 0;
    for (uint32_t i = 0; phase >= PLACEMENT_NOTE && i < m->groups_count; i++)
        if (m->groups[i].slots_count > 0)
            buf_add(&e->awaited, &m->groups[i].id, sizeof(struct topo_id));
    e->s.awaited = buf_bytes(&e->awaited);
    if (phase == PLACEMENT_IDLE) e->s.change.stride = 0;
    if (phase != PLACEMENT_MOVE) e->s.ticks = BYTES_LIT("");
}

static void begin_attempt(struct edit *e)
{
    const struct slotmap *m = worker_self()->map;
    struct tags_change *c = &e->s.change;
    c->attempt++;
    c->layout = layout_of(m);
    c->map_version = m->version;
    c->keys = c->bytes = 0;
    enter(e, hindrance_of(m) == NULL ? PLACEMENT_NOTE : PLACEMENT_WAITS);
}

static void begin_change(struct edit *e, const struct tag_rules *wanted, const struct tags_order *o)
{
    e->s.wanted = e->s.goal = *wanted;
    e->s.change.moved = 0;
    e->s.obstacle = BYTES_LIT("");
    e->s.change.keys_max = o != NULL ? o->keys_max : UINT64_MAX;
    e->s.change.bytes_max = o != NULL ? o->bytes_max : UINT64_MAX;
    e->s.change.watch_ms = e->s.change.is_unasked = 0;
    e->s.change.tries = 0;
    begin_attempt(e);
}

/* Adds the rules that reach further in `more` to the news. Returns false if there is none. */
static bool name_rules(struct edit *e, const struct tag_rules *more, const struct tag_rules *less)
{
    size_t len = e->news.len;
    for (struct bytes rest = tag_rules_text(more); rest.len > 0;) {
        struct tag_rule rule = tag_rules_take(&rest);
        if (rule.reach > tag_rules_find(less, rule.text).reach)
            buf_addf(&e->news, " %.*s", (int)rule.text.len, (const char *)rule.text.data);
    }
    return e->news.len > len;
}

/* Begins the news with the rules that are added, or else lifted. Returns the word for that. */
static const char *name_change(struct edit *e)
{
    buf_addf(&e->news, "the tag rule");
    if (name_rules(e, &e->s.goal, &e->s.active)) return "added";
    (void)name_rules(e, &e->s.active, &e->s.goal);
    return "lifted";
}

/* Only rules in force remain the agent's. */
static void forget_own(struct tags *s)
{
    const struct tag_rules own = s->own;
    for (struct bytes rest = tag_rules_text(&own); rest.len > 0;) {
        struct bytes rule = tag_rules_next(&rest);
        if (!tag_rules_has(&s->active, rule)) (void)tag_rules_change(&s->own, rule, false);
    }
}

/* The error is in e->obstacle. */
static void call_off(struct edit *e)
{
    if (e->s.change.moved > 0)
        buf_addf(&e->obstacle,
                 ". The rule now applies to some of its keys: add or remove it again");
    const uint8_t *text = memchr(e->obstacle.data, ' ', e->obstacle.len);
    const char *verb = name_change(e);
    buf_addf(&e->news, " is not %s:%.*s", verb, (int)(e->obstacle.data + e->obstacle.len - text),
             (const char *)text);
    e->s.wanted = e->s.active;
    forget_own(&e->s);
    enter(e, PLACEMENT_IDLE);
}

/* Returns true if the keys that the nodes have found are too many for one step. */
static bool divide(struct tags_change *c)
{
    uint64_t steps = 1 + max_u64(c->keys / STEP_KEYS, c->bytes / STEP_BYTES);
    if (steps == 1 || c->stride > 0 || catalog__wanted->level < LEVEL_0_4) return false;
    c->stride = (uint32_t)(SLOT_COUNT / min_u64(steps, STEPS_MAX) + 1);
    c->keys_max = c->bytes_max = UINT64_MAX;
    return true;
}

static void begin_step(struct edit *e)
{
    e->s.wanted = e->s.active;
    if (!tag_rules_approach(&e->s.wanted, &e->s.goal, e->s.change.stride)) e->s.wanted = e->s.goal;
    e->s.change.tries = 0;
    begin_attempt(e);
}

static void end_phase(struct plan *p, struct edit *e)
{
    struct tags_change *c = &e->s.change;
    if (c->phase == PLACEMENT_NOTE && (c->keys > c->keys_max || c->bytes > c->bytes_max)) {
        buf_addf(&e->obstacle, "ERR %" PRIu64 " keys of %.1f MB would move%s", c->keys,
                 (double)c->bytes / 1e6,
                 c->is_unasked ? "" : ". To allow that, give FORCE (moonctl: --force)");
        call_off(e);
    } else if (c->phase == PLACEMENT_NOTE && divide(c)) {
        begin_step(e);
    } else if (c->phase == PLACEMENT_MOVE && !tag_rules_equal(&e->s.wanted, &e->s.goal)) {
        c->moved += c->keys;
        e->s.active = e->s.wanted;
        begin_step(e);
    } else if (c->phase == PLACEMENT_MOVE) {
        const char *verb = name_change(e);
        buf_addf(&e->news, " is %s, and %" PRIu64 " keys have moved", verb, c->moved + c->keys);
        e->s.active = e->s.wanted;
        forget_own(&e->s);
        c->moved = 0;
        enter(e, PLACEMENT_IDLE);
    } else {
        enter(e, c->phase + 1);
    }
    if (c->phase != PLACEMENT_MOVE) return;
    c->committed = c->attempt;
    defs_add(
        p->edit,
        def_new(version_key, (struct bytes[]){BYTES_LIT(""), bytes_view(c, sizeof c->attempt)}, 2));
}

static void take_report(struct edit *e)
{
    struct tags *s = &e->s;
    if (report.outcome == PLACEMENT_AGAIN && ++s->change.tries < TRIES_MAX) {
        begin_attempt(e);
    } else if (report.outcome != PLACEMENT_DONE) {
        buf_addf(&e->obstacle,
                 report.outcome == PLACEMENT_AGAIN ? "TRYAGAIN The keys did not move: %s" : "%s",
                 report.why);
        call_off(e);
    } else {
        for (const struct slotmap_group *g; (g = tags__next_awaited(&s->awaited)) != NULL;)
            if (g->primary != worker_self()->map_me) buf_add(&e->awaited, &g->id, sizeof g->id);
        s->awaited = buf_bytes(&e->awaited);
        s->change.keys += report.keys;
        s->change.bytes += report.bytes;
        buf_add_bytes(&e->ticks, s->ticks);
        if (report.tick.time != 0) buf_add(&e->ticks, &report.tick, sizeof report.tick);
        s->ticks = buf_bytes(&e->ticks);
    }
}

/* Only primaries with slots take the steps that any node could, so that few compete. */
static bool may_decide(const struct worker *w, const struct tags *s)
{
    uint16_t group = w->map->nodes[w->map_me].group;
    return w->map->version >= s->change.map_version &&
           (w->map->slots_count == 0 ||
            (group != SLOTMAP_NONE && w->map->groups[group].slots_count > 0 &&
             cluster_is_primary(w)));
}

static bool is_reported(const struct tags *s)
{
    return report.outcome != PLACEMENT_WORKS && reported.attempt == s->change.attempt &&
           reported.phase == s->change.phase && awaits_me(s);
}

/* Returns false if there is nothing to change. */
static bool take_step(struct plan *p, struct edit *e)
{
    const struct slotmap *m = worker_self()->map;
    const struct tags *s = &e->s;
    if (!may_decide(worker_self(), s)) return false;
    if (s->change.phase <= PLACEMENT_NOTE && s->change.watch_ms > 0) {
        buf_addf(&e->obstacle, "ERR the agent waits for the end of the upgrade");
        call_off(e);
        return true;
    }
    if (s->change.phase == PLACEMENT_WAITS && hindrance_of(m) != NULL) return false;
    if (s->change.phase == PLACEMENT_WAITS ||
        (s->change.phase < PLACEMENT_MOVE &&
         (hindrance_of(m) != NULL || layout_of(m) != s->change.layout))) {
        begin_attempt(e);
        return true;
    }
    bool reports = is_reported(s);
    if (reports) take_report(e);
    struct bytes ids = s->awaited;
    if (s->change.phase < PLACEMENT_NOTE || tags__next_awaited(&ids) != NULL) return reports;
    end_phase(p, e);
    return true;
}

/* Members of 0.3 know only legacy rules. */
static bool fits_level(struct bytes rule, uint32_t level)
{
    return level >= LEVEL_0_4 || memmem(rule.data, rule.len, "{*}", 3) == NULL;
}

static bool parse_initial(struct tag_rules *out, uint32_t level)
{
    *out = (struct tag_rules){0};
    for (struct bytes rest = bytes_of(initial_text); rest.len > 0;) {
        struct tag_rule rule = {tag_rules_next(&rest), SLOT_COUNT, level < LEVEL_0_4};
        if (rule.text.len > 0 && !(fits_level(rule.text, level) && tag_rules_put(out, rule)))
            return false;
    }
    return true;
}

static bool define_first(struct edit *e, uint32_t level)
{
    struct tag_rules initial;
    if (!parse_initial(&initial, level)) return false;
    if (initial.len > 0 && !tag_rules_equal(&initial, &e->s.active))
        begin_change(e, &initial, NULL);
    return e->s.wanted.len > 0;
}

static void plan_step(struct plan *p)
{
    struct edit *e = edit_of(p);
    bool changes = false;
    if (!e->s.is_defined) {
        changes = p->base->level >= LEVEL_0_3 && define_first(e, p->base->level);
    } else if (e->s.change.phase != PLACEMENT_IDLE) {
        changes = take_step(p, e);
    } else if ((changes = !tag_rules_equal(&e->s.active, &e->s.wanted))) {
        /* A member of 0.2.0 has begun a change in its own way. */
        buf_addf(&e->obstacle, "ERR The upgrade has called this change off. Send it again");
        call_off(e);
    }
    if (changes) put(p, e);
}

/* ---- Orders of the agent or a client. */

void tags__plan_unasked(struct plan *p, const struct tags *next, struct db_slot_stats most,
                        struct bytes news)
{
    struct edit *e = edit_of(p);
    e->s.own = next->own;
    buf_add_bytes(&e->news, news);
    if (!tag_rules_equal(&next->goal, &e->s.active)) {
        begin_change(e, &next->goal,
                     &(struct tags_order){.keys_max = most.keys, .bytes_max = most.bytes});
        e->s.change.is_unasked = 1;
    }
    put(p, e);
}

static bool is_carried_out(const struct tag_rules *rules)
{
    return tag_rules_find(rules, rule_bytes(&order->rule)).reach == (order->adds ? SLOT_COUNT : 0);
}

static const char *refusal_of_order(const struct tags *s, struct tag_rules *next, uint32_t level)
{
    const struct tag_rule rule = {rule_bytes(&order->rule), order->adds ? SLOT_COUNT : 0,
                                  order->is_legacy || level < LEVEL_0_4};
    if (!tag_rules_put(next, rule)) return BAD_RULE;
    if (!fits_level(rule.text, level))
        return "ERR A rule with {*} needs release 0.4 on all nodes. Finish the upgrade first";
    if (s->change.phase == PLACEMENT_IDLE) return hindrance_of(worker_self()->map);
    return s->change.phase == PLACEMENT_MOVE || !is_carried_out(&s->active)
               ? "TRYAGAIN Another change of the tag rules is in progress"
               : NULL;
}

static void plan_order(struct plan *p)
{
    struct edit *e = edit_of(p);
    struct tag_rules next = e->s.goal;
    if (order == NULL) return;
    struct bytes rule = rule_bytes(&order->rule);
    bool was_own =
        tag_rules_has(&e->s.own, rule); /* From now on the agent leaves the rule alone. */
    (void)tag_rules_change(&e->s.own, rule, false);
    if (is_carried_out(&e->s.goal)) {
        if (was_own) put(p, e);
        return;
    }
    const char *error = refusal_of_order(&e->s, &next, p->base->level);
    if (error != NULL) {
        (void)snprintf(order->error, sizeof order->error, "%s", error);
        return;
    }
    if (!order->adds) (void)tag_rules_change(&e->s.lifted, rule, true);
    /* The agent's rules are older, and would go before the operator's. */
    for (struct bytes rest = tag_rules_text(&e->s.own); rest.len > 0 && order->adds;) {
        struct bytes own = tag_rules_next(&rest);
        if (rules_overlap(own, rule)) (void)tag_rules_change(&next, own, false);
    }
    if (e->s.change.phase == PLACEMENT_IDLE) {
        begin_change(e, &next, order);
    } else {
        buf_addf(&e->obstacle, "ERR Another client has called the change off");
        call_off(e);
    }
    put(p, e);
}

bool tags__take_order(struct tags_order *o)
{
    if (order != NULL) return false;
    order = o;
    catalog__wake();
    return true;
}

static void finish_order(struct bytes error)
{
    struct tags_order *o = order;
    order = NULL;
    if (o->error[0] == 0 && error.len > 0)
        (void)snprintf(o->error, sizeof o->error, "%.*s", (int)error.len, (const char *)error.data);
    o->done(o);
}

static void order_done(bool ok)
{
    is_proposing = false;
    if (order == NULL) return;
    order->is_proposed = true;
    if (order->error[0] != 0 || !ok)
        finish_order(BYTES_LIT("TRYAGAIN This node cannot reach a majority of the cluster. CLUSTER "
                               "TAGRULES LIST shows whether the change has begun"));
    catalog__wake();
}

/* Without a majority the slot map marks nobody as down, so this asks the links. */
static bool awaits_silent_primary(const struct tags *s)
{
    struct bytes ids = s->awaited;
    for (const struct slotmap_group *g; (g = tags__next_awaited(&ids)) != NULL;)
        if (cluster_cut_ms(worker_self()->map->nodes[g->primary].info.id) > 0) return true;
    return false;
}

/* A client does not wait without end for a primary that may never return. The change stays. */
static bool has_waited_enough(const struct tags *s)
{
    bool is_hindered = hindrance_of(worker_self()->map) != NULL || awaits_silent_primary(s);
    uint64_t now_ms = catalog__now_ms();
    if (!is_hindered)
        order->hindered_ms = 0;
    else if (order->hindered_ms == 0)
        order->hindered_ms = now_ms;
    return order->hindered_ms != 0 && now_ms - order->hindered_ms >= HINDERED_MS_MAX;
}

/* `is_served` says that this node serves all keys by the active rules. */
static void follow_order(const struct tags *s, bool is_served)
{
    if (is_carried_out(&s->goal) && !is_carried_out(&s->active)) {
        if (has_waited_enough(s)) finish_order(BYTES_LIT(STILL_WAITS));
        return;
    }
    if (!is_carried_out(&s->active))
        finish_order(s->obstacle.len > 0 ? s->obstacle
                                         : BYTES_LIT("ERR The change was called off"));
    else if (is_served || s->change.phase != PLACEMENT_IDLE)
        finish_order(BYTES_LIT(""));
}

/* ---- Driving a change. */

static void step_done(bool ok)
{
    is_proposing = false;
    catalog__wake_in(ok ? 0 : POLL_MS); /* A failed step is planned again. */
}

static uint32_t move_keys(struct worker *w, const struct tags *s)
{
    const struct def *version = defs_find(catalog__wanted, version_key);
    const struct placement_order o = {.phase = s->change.phase,
                                      .attempt = s->change.attempt,
                                      .committed = s->change.committed,
                                      .active = &s->active,
                                      .wanted = &s->wanted,
                                      .ticks = s->ticks,
                                      .fenced = tags__early_fence(s),
                                      .is_unasked = s->change.is_unasked != 0,
                                      .is_awaited = awaits_me(s)};
    /* Searches and scans notice by the slot map that keys have moved. */
    if (version != NULL && w->map->rules_version < version->version) return 1;
    if (is_proposing && is_reported(s)) return POLL_MS;
    reported = s->change;
    return placement_go_on(w, &o, &report);
}

bool tags__go_on(struct worker *w)
{
    static const struct change_kind of_order = {.plan = plan_order}, of_step = {.plan = plan_step};
    if (node.stopping && order != NULL) finish_order(BYTES_LIT(STOPS_ERROR));
    const struct tags *s = tags__now();
    tags__watch(s);
    /* An older list or map may lack a change, or a group that is awaited. */
    if (node.stopping || node_loading() || !catalog__wanted->confirmed || w->map->unconfirmed ||
        !topo_cluster_equal(w->map->cluster_id, catalog__wanted->cluster)) {
        bool has_rules = s->wanted.len + s->active.len > 0 || initial_text[0] != 0 || fence_is_up();
        if (order != NULL || has_rules) catalog__wake_in(POLL_MS);
        return !has_rules;
    }
    uint32_t wait_ms = move_keys(w, s);
    if (order != NULL && order->is_proposed) follow_order(s, wait_ms == UINT32_MAX);
    bool orders = order != NULL && !order->is_proposed;
    bool changes = !tag_rules_equal(&s->active, &s->wanted);
    if (!is_proposing && (orders || ((changes || !s->is_defined) && !change__is_empty(&of_step))))
        is_proposing =
            change__begin_own(orders ? &of_order : &of_step, orders ? order_done : step_done);
    const struct change_kind *unasked = is_proposing || order != NULL ? NULL : tags__run_agent(s);
    if (unasked != NULL) is_proposing = change__begin_own(unasked, step_done);
    if ((order != NULL || changes) && wait_ms > POLL_MS) wait_ms = POLL_MS;
    if (wait_ms != UINT32_MAX) catalog__wake_in(wait_ms);
    return !fence_is_up();
}

bool tags__are_moving(void)
{
    return tags__now()->change.phase >= PLACEMENT_SEND;
}

void tags__note_news(const struct defs *before, const struct defs *now)
{
    struct def_key key = def_key(DEF_TAGS, BYTES_LIT(""));
    const struct def *old = defs_find(before, key), *d = defs_find(now, key);
    if (before->confirmed && d != NULL && def_word(d, NEWS).len > 0 &&
        (old == NULL || !bytes_equal(def_word(old, NEWS), d->words[NEWS])))
        agent_note_event(d->words[NEWS]);
}

/* With a WAL at this feature level, a node's rules change only with its group's stream. */
static void take_rules_at_start(void)
{
    struct defs *list = log__newest();
    if (list == NULL) return;
    static struct tags s;
    tags__read(list, &s);
    if (list->level < LEVEL_0_3 || !config.appendonly)
        slot_set_base_rules(s.change.phase == PLACEMENT_MOVE ? &s.wanted : &s.active);
    defs_release(list);
}

bool tags__init(void)
{
    cluster_take_tag_rules = take_rules_at_start;
    placement_wake = catalog__wake;
    if (parse_initial(&(struct tag_rules){0}, TOPOLOGY_LEVEL)) return true;
    log_warning("start", "cluster-initial-tag-rules: %s{error}", &BAD_RULE[sizeof "ERR"]);
    return false;
}

// clang-format off
static const struct directive rows[] = {
    TEXT("cluster-initial-tag-rules", initial_text, "", START),
};
// clang-format on

CONFIG_SUBJECT(tags);
