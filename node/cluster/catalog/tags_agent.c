/* node/cluster/catalog/tags_agent.c: the agent that keeps keys together whose requests cross nodes, on worker 0
 * of every node. It places what this node has seen (node/cluster/placement/means.h), and undoes what takes
 * too much of this node's memory (crowding.h). Each decision is a change of its record (tags_placed.c). */
#include <inttypes.h>
#include <stdio.h>

#include "node/cluster/catalog/tags.h"
#include "node/cluster/member/fence.h"
#include "node/cluster/placement/crowding.h"
#include "node/core/commands.h"
#include "node/data/site/site.h"
#include "node/operator/agent/agent.h"
#include "node/operator/config/rows.h"
#include "shard/base/buf_array.h"
#include "shard/base/minmax.h"
#include "shard/base/num.h"

#define PLACED_MAX 128u
#define OWN_RULES_BYTES_MAX 2000u /* Each rule costs a little for every key that begins like it. */
/* The pause after a decision doubles with every second point of doubt, up to about three hours. */
#define DOUBT_OF_SETBACK 8u
#define DOUBT_MAX 24u
#define DOUBT_LASTS_MS 86400000u
#define EARLY_FENCE_MS 3000u
/* Entities stay spread, so far more of their keys may move. */
#define ENTITIES_MAX ((struct db_slot_stats){500000, 256u << 20})
#define UNLIMITED ((struct db_slot_stats){UINT64_MAX, UINT64_MAX})
#define BORN_NEW BYTES_LIT("new")

enum { AGENT_AUTO, AGENT_YES, AGENT_NO };
NAMES(mode_names, {"auto", AGENT_AUTO}, {"yes", AGENT_YES}, {"no", AGENT_NO});
static uint32_t mode;
static _Atomic uint32_t window_ms = 3000;
static atomic_bool is_stepped; /* Only DEBUG FAMILY-WINDOW ends windows. */
static atomic_bool has_new_window;
static bool has_seen_older_level, is_measured;
static struct buf wishes = {.tag = MEM_CLUSTER}; /* Each is a struct means. */
static struct tags next;                         /* What a plan makes of the rules. */

void tags__mark_new_cluster(struct plan *p)
{
    if (p->base->level >= LEVEL_0_3 && !has_seen_older_level) plan__put(p, DEF_TAGS, &BORN_NEW, 1);
}

static bool is_on(const struct defs *list)
{
    return !(site_flags() & SITE_STANDBY) &&
           (mode == AGENT_AUTO ? defs_find(list, def_key(DEF_TAGS, BORN_NEW)) != NULL
                               : mode == AGENT_YES);
}

/* Returns why the agent does nothing, or NULL. */
static const char *rest_of(const struct defs *list)
{
    return !is_on(list)              ? "the agent is off"
           : agent_is_paused         ? "the agent is paused"
           : list->level < LEVEL_0_4 ? "the agent waits for the end of the upgrade"
                                     : NULL;
}

static bool is_own(const struct tags *s, struct bytes rule)
{
    return tag_rules_has(&s->active, rule) && tag_rules_has(&s->own, rule) &&
           !tag_rules_has(&s->lifted, rule);
}

static bool pauses(const struct placed *e)
{
    return placed__age_ms(e) < (uint64_t)window_ms << e->doubt / 2;
}

static void add_rule(struct tag_rules *rules, struct bytes rule, uint32_t reach)
{
    (void)tag_rules_put(rules, (struct tag_rule){rule, reach, false});
}

/* Records the decision and its event, and begins the change to next.goal. */
static void decide(struct plan *p, struct placed *e, uint32_t doubt, struct db_slot_stats most,
                   const char *why)
{
    const struct means *m = &e->means;
    struct buf news = {.tag = MEM_CLUSTER};
    e->doubt =
        (uint16_t)min_u64(doubt + (placed__age_ms(e) < DOUBT_LASTS_MS ? e->doubt : 0), DOUBT_MAX);
    e->at_ms = (uint64_t)clock_wall_us(&clock_real) / 1000;
    buf_addf(&news, "the agent %s keys such as ", e->is_lifted ? "spreads" : "places");
    for (uint32_t i = 0; i < m->name.len; i++)
        buf_addf(&news, m->name.data[i] > ' ' && m->name.data[i] < 127 ? "%c" : "\\x%02x",
                 m->name.data[i]);
    if (m->slots_count > 1) buf_addf(&news, ", in %u slots", m->slots_count);
    if (m->rules_len > 0) buf_addf(&news, ", with the tag rule %.*s", m->rules_len, m->rules);
    buf_addf(&news, ", because %s", why);
    placed__put(p, e);
    tags__plan_unasked(p, &next, most, buf_bytes(&news));
    buf_free(&news);
}

/* ---- Undoing */

/* Takes the agent's rules for these keys out of `rules`. Returns false if there is none. */
static bool without_rules(const struct tags *s, const struct placed *e, struct tag_rules *rules)
{
    bool has_any = false;
    for (struct bytes rest = means_rules(&e->means); rest.len > 0;) {
        struct bytes rule = tag_rules_next(&rest);
        if (is_own(s, rule)) add_rule(rules, rule, 0);
        has_any |= is_own(s, rule);
    }
    return has_any;
}

/* Returns what the agent's rules for these keys have brought to this node. */
static struct db_slot_stats ruled_size(const struct tags *s, const struct placed *e)
{
    const struct crowd worst = crowding_worst();
    struct db_slot_stats size = {0};
    for (struct bytes rest = means_rules(&e->means); rest.len > 0;) {
        struct bytes rule = tag_rules_next(&rest);
        if (!is_own(s, rule)) continue;
        if (rule_is_for_one_slot(rule))
            crowding_add_slot(&size, slot_of_name(rule));
        else if (bytes_equal(rule, rule_bytes(&worst.rule)))
            size = worst.size;
    }
    return size;
}

static bool is_too_large(const struct tags *s, const struct placed *e)
{
    uint16_t own = placed__own_group();
    struct db_slot_stats ruled = ruled_size(s, e), brought = {0}, limit = crowding_limit();
    for (uint32_t i = 0; i < e->means.slots_count; i++) {
        uint16_t slot = e->means.slots[i] % SLOT_COUNT;
        if (worker_self()->map->group_of[slot] == own && e->target == placed__mark(own) &&
            e->homes[i] != e->target)
            crowding_add_slot(&brought, slot);
    }
    return own != SLOTMAP_NONE && (crowding_exceeds(ruled, limit) || brought.bytes > limit.bytes);
}

static bool plan_undoing(struct plan *p)
{
    struct tag_rules unknown = next.own;
    struct placed e;
    EACH_PLACED (d, &e, p->base) {
        bool has_rules = without_rules(&next, &e, &unknown);
        if (e.is_lifted ? pauses(&e) || !(has_rules || is_too_large(&next, &e))
                        : !is_too_large(&next, &e))
            continue;
        const char *why =
            e.is_lifted ? "its last attempt has failed" : "they take too much of one node";
        e.is_lifted = true;
        (void)without_rules(&next, &e, &next.goal);
        decide(p, &e, DOUBT_OF_SETBACK, UNLIMITED, why);
        return true;
    }
    /* The agent of release 0.3 kept no record. What its rule is good for is soon seen again. */
    for (struct bytes rest = tag_rules_text(&unknown); rest.len > 0;) {
        struct bytes rule = tag_rules_next(&rest);
        e = (struct placed){.means.name = rule_text_of(rule), .is_lifted = true};
        if (!means_add_rule(&e.means, rule) || !without_rules(&next, &e, &next.goal)) continue;
        decide(p, &e, 0, UNLIMITED, "it has no record of the need for that rule");
        return true;
    }
    return false;
}

/* Slots that are too large to move draw the others to them. */
static bool plan_anchor(struct plan *p)
{
    uint16_t slots[MEANS_SLOTS_MAX], to;
    struct placed e;
    EACH_PLACED (d, &e, p->base) {
        if (e.is_lifted || e.is_anchored || !placed__is_moving(&e) ||
            !placed__are_heavy(slots, placed__leaving(&e, slots, &to)))
            continue;
        e.is_anchored = true;
        e.target = placed__mark(placed__own_group());
        placed__put(p, &e);
        return true;
    }
    return false;
}

const struct tag_rules *tags__early_fence(const struct tags *s)
{
    static struct tag_rules fenced;
    static uint64_t until_ms;
    struct placed e;
    bool is_urgent = false;
    if (!is_measured || rest_of(catalog__wanted) != NULL || tags__are_hindered() ||
        s->change.phase > PLACEMENT_NOTE || s->change.stride > 0)
        return &s->active;
    const struct db_slot_stats limit = {UINT64_MAX, 2 * crowding_limit().bytes};
    fenced = s->active;
    EACH_PLACED (d, &e, catalog__wanted)
        if ((!e.is_lifted || (e.doubt > 0 && placed__age_ms(&e) < EARLY_FENCE_MS)) &&
            crowding_exceeds(ruled_size(s, &e), limit))
            is_urgent |= without_rules(s, &e, &fenced);
    if (!is_urgent || (until_ms == 0 && !fence_is_up()))
        until_ms = is_urgent ? catalog__now_ms() + EARLY_FENCE_MS : 0;
    return catalog__now_ms() < until_ms ? &fenced : &s->active;
}

/* ---- Placing */

/* A rule for one slot takes the place of the agent's rules for some of its keys. */
static bool replaces(struct bytes rule, struct bytes other)
{
    return rule_is_for_one_slot(rule) && bytes_has_prefix(other, rule) && other.len > rule.len;
}

static bool are_related(const struct means *a, const struct means *b)
{
    for (uint32_t i = 0; i < a->slots_count; i++)
        for (uint32_t j = 0; j < b->slots_count; j++)
            if (a->slots[i] == b->slots[j]) return true;
    for (struct bytes rest = means_rules(a); rest.len > 0;) {
        struct bytes rule = tag_rules_next(&rest);
        for (struct bytes others = means_rules(b); others.len > 0;) {
            struct bytes other = tag_rules_next(&others);
            if (bytes_equal(rule, other) || replaces(rule, other)) return true;
        }
    }
    return bytes_equal(rule_bytes(&a->name), rule_bytes(&b->name));
}

/* Adds what an earlier decision has tied to these keys, so that no decision undoes another. Returns
 * false if that one must stand for now. */
static bool absorb(struct placed *e, const struct means *wish, const struct placed *old)
{
    struct means sum = old->means;
    bool has_rules = placed__has_rules(old, &next);
    for (uint32_t i = 0; i < wish->slots_count; i++)
        (void)means_add_slot(&sum, wish->slots[i]);
    for (struct bytes rest = means_rules(wish); rest.len > 0;)
        (void)means_add_rule(&sum, tag_rules_next(&rest));
    bool is_same =
        sum.slots_count == old->means.slots_count && sum.rules_len == old->means.rules_len;
    bool ends_entities = old->means.slots_count == 0 && wish->slots_count > 0 && !old->is_lifted;
    if (pauses(old) || (is_same && has_rules && !old->is_lifted && placed__is_moving(old)) ||
        (ends_entities && wish->per_minute < old->means.per_minute / 20))
        return false;
    for (struct bytes rest = means_rules(&old->means); rest.len > 0;) {
        struct bytes rule = tag_rules_next(&rest);
        if (is_own(&next, rule) && !means_add_rule(&e->means, rule)) return false;
    }
    for (uint32_t i = 0; i < old->means.slots_count && !old->is_lifted; i++) {
        (void)means_add_slot(&e->means, old->means.slots[i]); /* The oldest ones drop out. */
        for (uint32_t j = 0; j < e->means.slots_count; j++)
            if (e->means.slots[j] == old->means.slots[i]) e->homes[j] = old->homes[i];
    }
    uint32_t setback = !old->is_lifted && (is_same || !has_rules) ? DOUBT_OF_SETBACK / 2 : 0;
    e->doubt = (uint16_t)max_u64(e->doubt, old->doubt + setback);
    e->at_ms = max_u64(e->at_ms, old->at_ms);
    e->means.per_minute = (uint32_t)max_u64(e->means.per_minute, old->means.per_minute);
    return true;
}

/* The first rule that matches counts. So those for entities follow those for one slot, and a rule
 * that ends with {*} comes last, as it also matches the longer names of an entity. */
static void sort_own_rules(void)
{
    const struct tag_rules all = next.goal;
    for (uint32_t is_last = 0; is_last < 2; is_last++)
        for (struct bytes rest = tag_rules_text(&all); rest.len > 0;) {
            struct tag_rule rule = tag_rules_take(&rest);
            if (rule_is_for_one_slot(rule.text) || !tag_rules_has(&next.own, rule.text) ||
                (rule.text.data[rule.text.len - 1] == '}') != is_last)
                continue;
            add_rule(&next.goal, rule.text, 0);
            (void)tag_rules_put(&next.goal, rule);
        }
}

/* Makes next.goal of the rules that these keys need. Returns how much may move for that. */
static struct db_slot_stats take_rules(struct means *m)
{
    const struct means all = *m;
    bool may_crowd = false;
    m->rules_len = 0;
    for (struct bytes rest = means_rules(&all); rest.len > 0;) {
        struct bytes rule = tag_rules_next(&rest);
        bool is_replaced = false;
        for (struct bytes others = means_rules(&all); others.len > 0;)
            is_replaced |= replaces(tag_rules_next(&others), rule);
        if (is_replaced && is_own(&next, rule)) add_rule(&next.goal, rule, 0);
        if (is_replaced || !means_add_rule(m, rule) ||
            tag_rules_find(&next.active, rule).reach == SLOT_COUNT)
            continue;
        add_rule(&next.goal, rule, SLOT_COUNT);
        (void)tag_rules_change(&next.own, rule, true);
        /* Without a word after the id, a rule may meet other keys that all have the same word there. */
        may_crowd |= rule_is_for_one_slot(rule) || rule.data[rule.len - 2] == '}';
    }
    if (!tag_rules_equal(&next.goal, &next.active)) sort_own_rules();
    return may_crowd ? placed__added_max() : ENTITIES_MAX;
}

static bool plan_placing(struct plan *p, const struct means *wish)
{
    struct placed e = {.means = *wish}, old;
    const struct def *oldest = NULL;
    uint32_t others = 0;
    char why[100];
    for (uint32_t i = 0; i < wish->slots_count; i++)
        e.homes[i] = placed__mark(worker_self()->map->group_of[wish->slots[i]]);
    EACH_PLACED (d, &old, p->base) {
        if (are_related(wish, &old.means)) {
            if (!absorb(&e, wish, &old)) return false;
        } else if (++others > 0 && !pauses(&old) &&
                   !without_rules(&next, &old, &(struct tag_rules){0}) &&
                   (oldest == NULL || d->version < oldest->version)) {
            oldest = d;
        }
    }
    if ((others >= PLACED_MAX && oldest == NULL) ||
        (wish->rules_len > 0 && next.own.len > OWN_RULES_BYTES_MAX))
        return false;
    EACH_PLACED (d, &old, p->base)
        if (are_related(wish, &old.means) || (d == oldest && others >= PLACED_MAX))
            plan__drop(p, d);
    struct db_slot_stats most = take_rules(&e.means);
    placed__choose_target(&e);
    (void)snprintf(why, sizeof why,
                   "%" PRIu32 " requests a minute cross nodes, and take %" PRIu32
                   " microseconds each",
                   wish->per_minute, wish->spent_us);
    decide(p, &e, 1, most, why);
    return true;
}

static void plan_agent(struct plan *p)
{
    tags__read(p->base, &next);
    if (next.change.phase != PLACEMENT_IDLE || tags__are_hindered()) return;
    if (is_measured && (plan_undoing(p) || plan_anchor(p))) return;
    EACH_IN (const struct means, wish, &wishes)
        if (plan_placing(p, wish)) return;
}

void tags__watch(const struct tags *s)
{
    static uint64_t window_end_ms;
    uint64_t now_ms = catalog__now_ms();
    struct placed e;
    bool has_placed = false;
    has_seen_older_level |= catalog__wanted->level < LEVEL_0_3 && catalog__wanted->confirmed;
    EACH_PLACED (d, &e, catalog__wanted)
        has_placed = true;
    is_measured = crowding_watch(has_placed || s->active.len > 0);
    if (!is_stepped && now_ms >= window_end_ms) {
        families_end_window();
        has_new_window = true;
        window_end_ms = now_ms + window_ms;
    }
    if (!is_stepped) catalog__wake_in((uint32_t)(window_end_ms - now_ms));
    if (s->change.phase != PLACEMENT_IDLE) buf_free(&wishes); /* They hold for the former rules. */
    if (s->change.phase != PLACEMENT_IDLE || !atomic_exchange(&has_new_window, false)) return;
    buf_free(&wishes);
    means_find(&s->own, &s->lifted, window_ms, &wishes);
}

const struct change_kind *tags__run_agent(const struct tags *s)
{
    static const struct change_kind of_agent = {.plan = plan_agent};
    if (rest_of(catalog__wanted) != NULL || s->change.phase != PLACEMENT_IDLE ||
        !tag_rules_equal(&s->active, slot_rules()))
        return NULL;
    if (is_measured) placed__move_slots(s);
    return (is_measured || wishes.len > 0) && !change__is_empty(&of_agent) ? &of_agent : NULL;
}

/* ---- What CLUSTER TAGRULES LIST shows */

static bool has_rule(const struct family *f)
{
    struct rule_text prefix = rule_prefix(family_name(f));
    return slot_is_ruled(rule_bytes(&prefix));
}

static const char *verdict_on(const struct defs *list, const struct family *f)
{
    if (has_rule(f)) return "it has a rule";
    return rest_of(list) != NULL ? rest_of(list)
           : f->verdict != NULL  ? f->verdict
                                 : "the agent is watching it";
}

/* For a family such as bull:mail:, the advice is a rule for all its siblings too. */
static struct rule_text advice_for(const struct family *f)
{
    struct rule_text rule = f->name;
    const uint8_t *colon = memchr(rule.data, ':', rule.len);
    uint32_t len = colon != NULL ? (uint32_t)(colon + 1 - rule.data) : rule.len;
    if (rule.data[0] == '{' || len + 2 > rule.len ||
        memchr(rule.data + len, ':', rule.len - len) == NULL)
        return rule;
    rule.data[len] = '*';
    rule.data[len + 1] = ':';
    rule.len = len + 2;
    return rule;
}

/* A cache's MGET is no reason to put all its keys on one node. */
static bool needs_advice(const struct family *f)
{
    return f->needs_advice && !has_rule(f);
}

static void reply_suggested(struct reply *r, const struct family *all, uint32_t count)
{
    struct reply_later later = reply_later(r, '*');
    int64_t rules = 0;
    for (const struct family *f = all; f < all + count; f++) {
        struct rule_text rule = advice_for(f);
        uint64_t requests = 0;
        bool is_told = !needs_advice(f);
        for (const struct family *g = all; g < all + count; g++) {
            if (!needs_advice(g)) continue;
            struct rule_text other = advice_for(g);
            bool is_same = bytes_equal(rule_bytes(&other), rule_bytes(&rule));
            bool is_wider = !is_same && rule_includes(family_name(g), family_name(f));
            is_told |= (is_same && g < f) || (is_wider && g->requests >= f->requests / 10);
            requests += is_same ? g->requests : 0;
        }
        if (is_told) continue;
        reply_array(r, 2);
        reply_bulk(r, rule_bytes(&rule));
        reply_i64(r, (int64_t)requests);
        rules++;
    }
    reply_later_done(r, later, rules);
}

void tags__reply_families(struct reply *r, const struct defs *list)
{
    struct family *all = mem_alloc(MEM_CLUSTER, FAMILIES_MAX * sizeof *all);
    uint32_t count = families_list(all);
    reply_bulk_text(r, "suggested");
    reply_suggested(r, all, count);
    reply_bulk_text(r, "agent");
    reply_bulk_text(r, is_on(list) ? "on" : "off");
    reply_bulk_text(r, "families");
    reply_array(r, count);
    for (const struct family *f = all; f < all + count; f++) {
        reply_array(r, 4);
        reply_bulk(r, family_name(f));
        reply_i64(r, (int64_t)f->requests);
        reply_i64(r, (int64_t)f->spent_us);
        reply_bulk_text(r, verdict_on(list, f));
    }
    mem_free(MEM_CLUSTER, all, FAMILIES_MAX * sizeof *all);
}

static void run_window(struct call *c)
{
    uint64_t ms;
    if (!num_parse_u64(c->argv[2], &ms) || ms < 10 || ms > 3600000) {
        reply_error(c->reply, ERR_SYNTAX);
        return;
    }
    is_stepped = true;
    window_ms = (uint32_t)ms;
    families_end_window();
    has_new_window = true;
    catalog__wake();
    reply_ok(c->reply);
}

// clang-format off
static const struct cmd_spec debug_subs[] = {
    {.name = "FAMILY-WINDOW", .run_conn = run_window, .arity = 3, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE | CMD_PROTECTED, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "server", .since = "1.0.0", .preset = PRESET_ADMIN, .complexity = "O(1)", .summary = "Ends the window in which this node counts requests across nodes, as if it had lasted that long. The clock then ends no more windows.", .syntax = "milliseconds"},
};
static const struct cmd_spec commands[] = {{.name = "DEBUG", .subs = debug_subs, .subs_count = COUNT_OF(debug_subs)}};

static const struct directive rows[] = {
    ENUM("cluster-tag-rules-agent", mode, mode_names, "auto", LIVE, .shared = true),
};
// clang-format on

const struct cmd_table tags_agent_cmds = {.rows = commands, .count = COUNT_OF(commands)};
CONFIG_SUBJECT(tags_agent);
