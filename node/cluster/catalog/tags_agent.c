/* node/cluster/catalog/tags_agent.c: the agent that gives a tag rule to a family of keys whose requests keep
 * crossing nodes (node/cluster/placement/families.h). It runs on worker 0 of every node, and judges what that
 * node has seen. The primaries then measure the family's size and use, and may call the change off.
 *
 * The agent tries each rule once and lifts none, so keys never go back and forth. */
#include <inttypes.h>
#include <stdio.h>

#include "node/cluster/catalog/tags.h"
#include "node/cluster/placement/families.h"
#include "node/core/commands.h"
#include "node/data/site/site.h"
#include "node/operator/agent/agent.h"
#include "node/operator/config/rows.h"
#include "shard/base/num.h"

#define KEYS_MAX 20000u
#define BYTES_MAX (32u << 20)
#define MEMORY_SHARES 16u /* A family may fill one of this many shares of a node's maxmemory. */
#define TRIES_MAX 64u
#define USES_PER_SECOND_MAX 20000u
#define USES_PER_CROSSING_MAX 100u
#define DIRECT_USES_MIN 2u /* A single direct request may be an operator reading a key. */
#define READS_PER_WRITE_MAX 3u
#define BORN_NEW BYTES_LIT("new")

enum { AGENT_AUTO, AGENT_YES, AGENT_NO };
NAMES(mode_names, {"auto", AGENT_AUTO}, {"yes", AGENT_YES}, {"no", AGENT_NO});
static uint32_t mode;
static _Atomic uint32_t window_ms = 3000;
static atomic_bool is_stepped; /* Only DEBUG FAMILY-WINDOW ends windows. */
static struct tags_order order;
static bool is_ordering, has_seen_older_level;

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

/* ---- Choosing a family */

static bool covers(const struct tag_rules *rules, struct bytes family)
{
    struct rule_text prefix = rule_prefix(family);
    return tag_rules_match(rules, rule_bytes(&prefix)).rule.reach > 0;
}

static bool overlaps(const struct tag_rules *rules, struct bytes family)
{
    for (struct bytes rest = tag_rules_text(rules); rest.len > 0;) {
        struct rule_text prefix = rule_prefix(tag_rules_next(&rest));
        if (rule_has_key(family, rule_bytes(&prefix))) return true;
    }
    return covers(rules, family);
}

/* Returns why the agent gives this family no rule, or NULL. */
static const char *bar_to(const struct tags *s, struct bytes family)
{
    uint32_t tries = 0;
    for (struct bytes rest = tag_rules_text(&s->tried); rest.len > 0; tries++)
        (void)tag_rules_next(&rest);
    if (overlaps(&s->wanted, family)) return "some of its keys have a rule";
    if (overlaps(&s->lifted, family)) return "an operator has lifted such a rule";
    if (tag_rules_has(&s->tried, family))
        return "the agent has tried it, and an event says why not";
    return tries >= TRIES_MAX ? "the agent has tried 64 rules, which is its limit" : NULL;
}

/* A rule for a part of a family would be in the way of a rule for the whole. So a wider family is
 * chosen, if it has a tenth of the requests. */
static const struct family *choose(const struct tags *s, const struct family *all, uint32_t count)
{
    const struct family *best = NULL, *widest;
    for (const struct family *f = all; f < all + count; f++)
        if (f->streak >= FAMILY_WINDOWS && bar_to(s, family_name(f)) == NULL &&
            (best == NULL || f->last.requests > best->last.requests))
            best = f;
    widest = best;
    for (const struct family *f = all; best != NULL && f < all + count; f++)
        if (rule_includes(family_name(f), family_name(widest)) && f->streak > 0 &&
            f->last.requests >= best->last.requests / 10 && bar_to(s, family_name(f)) == NULL)
            widest = f;
    return widest;
}

static void order_done(struct tags_order *o)
{
    is_ordering = false;
    families_start_over(rule_bytes(&o->rule));
    catalog__wake();
}

static void place(const struct family *f)
{
    uint64_t share = node.shared.maxmemory / MEMORY_SHARES;
    uint32_t rate = (uint32_t)((uint64_t)f->last.requests * 1000 / window_ms);
    memset(&order, 0, sizeof order);
    order.adds = true;
    order.crossings = rate > 0 ? rate : 1;
    order.watch_ms = window_ms;
    order.keys_max = KEYS_MAX;
    order.bytes_max = share > 0 && share < BYTES_MAX ? share : BYTES_MAX;
    order.done = order_done;
    (void)snprintf(order.reason, sizeof order.reason,
                   "%" PRIu32 " requests a second for these keys cross nodes, and take %" PRIu64
                   " microseconds each",
                   order.crossings, f->spent_us / f->requests);
    order.rule = f->name;
    is_ordering = tags__take_order(&order);
}

void tags__run_agent(const struct tags *s)
{
    static uint64_t window_end_ms;
    static struct family all[FAMILIES_MAX];
    uint64_t now_ms = catalog__now_ms();
    has_seen_older_level |= catalog__wanted->level < LEVEL_0_3 && catalog__wanted->confirmed;
    if (!is_stepped && now_ms >= window_end_ms) {
        families_end_window();
        window_end_ms = now_ms + window_ms;
    }
    uint32_t count = families_list(all);
    if (count > 0) catalog__wake_in(is_stepped ? window_ms : (uint32_t)(window_end_ms - now_ms));
    if (is_ordering || node.stopping || s->change.phase != PLACEMENT_IDLE || agent_is_paused ||
        !is_on(catalog__wanted))
        return;
    const struct family *f = choose(s, all, count);
    if (f != NULL) place(f);
}

bool tags__agent_may_try(const struct tags *s, struct bytes rule)
{
    return bar_to(s, rule) == NULL;
}

bool tags__agent_objects(const struct tags_change *c, struct buf *why)
{
    uint64_t rate = c->uses * 1000 / c->watch_ms, read_rate = c->reads * 1000 / c->watch_ms;
    if (c->keys > c->keys_max || c->bytes > c->bytes_max)
        buf_addf(why, "ERR the family is large, with %" PRIu64 " keys of %.1f MB", c->keys,
                 (double)c->bytes / 1e6);
    else if (c->direct_uses >= DIRECT_USES_MIN)
        buf_addf(why, "ERR cluster clients use its keys");
    else if (rate > USES_PER_SECOND_MAX || rate > (uint64_t)c->crossings * USES_PER_CROSSING_MAX)
        buf_addf(why,
                 "ERR its keys also get %" PRIu64 " requests a second that need only one node, "
                 "and the nodes share these now",
                 rate);
    else if (read_rate * (1 + READS_PER_WRITE_MAX) > (rate + c->crossings) * READS_PER_WRITE_MAX)
        buf_addf(why, "ERR its keys are mostly read, %" PRIu64 " times a second", read_rate);
    return why->len > 0;
}

/* ---- What CLUSTER TAGRULES LIST shows */

static const char *verdict_on(const struct defs *list, const struct tags *s, const struct family *f)
{
    const char *bar = bar_to(s, family_name(f));
    if (covers(&s->wanted, family_name(f)))
        return covers(&s->active, family_name(f)) ? "it has a rule" : "a rule is being added";
    if (bar != NULL) return bar;
    if (!is_on(list)) return "the agent is off";
    if (agent_is_paused) return "the agent is paused";
    return family_lacks(f) != NULL ? family_lacks(f) : "the agent is watching it";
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
    return f->has_structure && !covers(slot_rules(), family_name(f));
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

void tags__reply_families(struct reply *r, const struct defs *list, const struct tags *s)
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
        reply_bulk_text(r, verdict_on(list, s, f));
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
