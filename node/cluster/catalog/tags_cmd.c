/* node/cluster/catalog/tags_cmd.c: CLUSTER TAGRULES, which begins on the connection's worker. */
#include <stdio.h>

#include "engines/rules/rules.h"
#include "node/cluster/catalog/tags.h"

/* About as much moves in a second. More needs FORCE. */
#define KEYS_MAX 100000u
#define BYTES_MAX (64u << 20)

struct client_order {
    struct tags_order order;
    struct everywhere *ask;
};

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

static void reply_awaited(struct reply *r, struct bytes ids)
{
    const struct slotmap *m = worker_self()->map;
    int64_t count = 0;
    reply_bulk_text(r, "awaited");
    struct reply_later later = reply_later(r, '*');
    for (const struct slotmap_group *g; (g = tags__next_awaited(&ids)) != NULL; count++)
        reply_bulk_text(r, topo_id_hex(m->nodes[g->primary].info.id).text);
    reply_later_done(r, later, count);
}

static void list(struct reply *r)
{
    static const char *const phases[] = {"none",    "waiting",   "noting",
                                         "sending", "preparing", "moving"};
    static const char *const stages[] = {"settled", "prepared", "leaving", "arriving"};
    struct defs *all = log__newest();
    struct tags *s = mem_alloc(MEM_CLUSTER, sizeof *s);
    tags__read(all, s);
    reply_map(r, 14);
    reply_rules(r, "rules", &s->active);
    reply_rules(r, "wanted", &s->goal);
    reply_awaited(r, s->awaited);
    tags__reply_families(r, all);
    reply_bulk_text(r, "phase");
    reply_bulk_text(r, phases[s->change.phase]);
    reply_pair_u64(r, "keys", s->change.keys);
    reply_pair_u64(r, "bytes", s->change.bytes);
    reply_bulk_text(r, "stage-here");
    reply_bulk_text(r, stages[rules_state.stage]);
    reply_pair_u64(r, "done-here", placement_progress(s->change.phase));
    reply_pair_u64(r, "moved", s->change.moved);
    reply_pair(r, "stored", tag_rules_text(&s->active));
    placed__reply(r, all, s);
    mem_free(MEM_CLUSTER, s, sizeof *s);
    defs_release(all);
}

static void answer(struct tags_order *o)
{
    worker_answer(worker_self(), container_of(o, struct client_order, order)->ask);
}

static void arrives(struct worker *w, struct everywhere *ask, void *arg)
{
    struct client_order *o = arg;
    o->ask = ask;
    if (tags__take_order(&o->order)) return;
    (void)snprintf(o->order.error, sizeof o->order.error,
                   "TRYAGAIN Another change of the tag rules is in progress on this node");
    worker_answer(w, ask);
}

static void reply_outcome(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct client_order *o = arg;
    (void)parts, (void)count;
    if (o->order.error[0] != 0)
        reply_error(c->reply, o->order.error);
    else
        reply_ok(c->reply);
    mem_free(MEM_CLUSTER, o, sizeof *o);
}

static struct client_order *order_of(struct client_order *o, struct bytes rule)
{
    o->order.rule = rule_text_of(rule);
    return memcpy(mem_alloc(MEM_CLUSTER, sizeof *o), o, sizeof *o);
}

void tags__run(struct call *c)
{
    bool forces = c->argc == 5 && bytes_is(c->argv[4], "force");
    bool is_legacy = c->argc == 5 && bytes_is(c->argv[4], "legacy");
    struct client_order o = {.order = {.adds = bytes_is(c->argv[2], "add"),
                                       .is_legacy = is_legacy,
                                       .keys_max = forces ? UINT64_MAX : KEYS_MAX,
                                       .bytes_max = forces ? UINT64_MAX : BYTES_MAX,
                                       .done = answer}};
    if (!cluster_is_on(c)) return;
    if (c->argc == 3 && bytes_is(c->argv[2], "list"))
        list(c->reply);
    else if (c->argc == 5 && bytes_is(c->argv[2], "parcels"))
        placement_run_parcels(c);
    else if (c->argc != 4u + forces + is_legacy || !(o.order.adds || bytes_is(c->argv[2], "del")))
        reply_error(c->reply,
                    "ERR Try CLUSTER TAGRULES ADD rule [FORCE | LEGACY], DEL rule [FORCE] or LIST");
    else if (!tag_rules_change(&(struct tag_rules){0}, c->argv[3], true))
        reply_error(c->reply, BAD_RULE);
    else
        worker_ask(c, 0, arrives, reply_outcome, order_of(&o, c->argv[3]));
}
