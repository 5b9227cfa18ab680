/* node/cluster/catalog/settings.c: cluster-wide settings: the planner of CONFIG SET, and the code that
 * applies settings from the Raft log on worker 0. A node applies each write of a setting only
 * once, so a later CONFIG SET ... LOCAL overrides it there. */
#include "node/cluster/catalog/catalog_priv.h"
#include "node/operator/admin/config_cmd.h"
#include "node/operator/config/config_priv.h"
#include "node/requests/dispatch/barrier.h"
#include "shard/base/log.h"

static bool is_password(const struct directive *d)
{
    return d->target == config.requirepass;
}

static bool ends_with(const struct bytes *argv, uint32_t argc, const char *word)
{
    return argc % 2 != 0 && bytes_is(argv[argc - 1], word);
}

static bool goes_to_log(const struct plan *p, const struct directive *d)
{
    return !is_password(d) && (d->shared || ends_with(p->argv, p->argc, "cluster"));
}

/* ---- Checking a CONFIG SET, on the connection's worker. */

bool settings__are_shared(const struct request *rq)
{
    bool local = ends_with(rq->argv, rq->argc, "local");
    if (rq->argc % 2 != 0 && !local) return ends_with(rq->argv, rq->argc, "cluster");
    for (uint32_t i = 2; i + 1 < rq->argc; i += 2) {
        const struct directive *d = config__find(rq->argv[i]);
        if (d != NULL && (local ? is_password(d) : d->shared)) return true;
    }
    return false;
}

/* Returns true if a setting cannot be cluster-wide, because it names the node's address, is a
 * secret, or cannot be set freely at run time. */
static bool is_of_one_node(const struct directive *d)
{
    return config_needs_listeners(d) || d->sensitive || d->guarded || d->denied_loading ||
           d->mode == MODE_START || strstr(d->name, "announce") != NULL;
}

bool settings__check(struct call *c)
{
    bool all = ends_with(c->argv, c->argc, "cluster");
    if (ends_with(c->argv, c->argc, "local")) {
        reply_error(c->reply, "ERR requirepass is the password of the user default, who is the "
                              "same on all nodes of a cluster: leave out LOCAL");
        return false;
    }
    struct call pairs = *c;
    pairs.argc -= all;
    if (!config_check_pairs(&pairs)) return false;
    for (uint32_t i = 2; i < pairs.argc; i += 2) {
        const struct directive *d = config__find(c->argv[i]);
        if (is_password(d) || !(all ? is_of_one_node(d) : config_needs_listeners(d))) continue;
        reply_errorf(c->reply,
                     "ERR '%s' is a setting of one node, and cannot be set %s. Send it to each "
                     "node by itself",
                     d->name, all ? "for the cluster" : "together with one of the cluster");
        return false;
    }
    return true;
}

/* ---- Planning a CONFIG SET, on worker 0. */

/* Plans a change of requirepass. The Raft log gets only its hash, as the default user's
 * password. */
static void plan_password(struct plan *p, struct bytes password)
{
    struct buf rule = {.tag = MEM_CLUSTER};
    buf_add_bytes(&rule, password.len > 0 ? BYTES_LIT(">") : BYTES_LIT("nopass"));
    buf_add_bytes(&rule, password);
    const struct bytes rules[] = {BYTES_LIT("resetpass"), buf_bytes(&rule)};
    users__edit(p, BYTES_LIT("default"), rules, COUNT_OF(rules));
    buf_free(&rule);
}

void settings__set(struct plan *p)
{
    for (uint32_t i = 2; i + 1 < p->argc && !p->reply->errored; i += 2) {
        const struct directive *d = config__find(p->argv[i]);
        if (is_password(d)) plan_password(p, p->argv[i + 1]);
        if (goes_to_log(p, d))
            plan__put(p, DEF_SETTING, (const struct bytes[]){bytes_of(d->name), p->argv[i + 1]}, 2);
    }
    if (!p->reply->errored) reply_ok(p->reply);
}

static void set_here(struct bytes name, struct bytes value)
{
    const struct directive *d = config__find(name);
    const char *error = "this program does not know it";
    if (d != NULL && config__set(d, value, false, &error) &&
        (config__is_value(d, value) || d->check_live == NULL || d->check_live(value, &error)) &&
        config__set(d, value, true, &error))
        return;
    log_warning("config", "'%.*s{name}' cannot be set on this node: %s{error}", (int)name.len,
                (const char *)name.data, error);
}

static bool pause_others(struct worker *w)
{
    if (!barrier_begin(w)) return false;
    config_lock();
    return true;
}

static void resume_others(void)
{
    config_unlock();
    catalog__begin_review();
    barrier_end();
}

/* Applies the settings of the CONFIG SET that concern only this node. */
void settings__set_rest(struct plan *p)
{
    bool paused = false;
    for (uint32_t i = 2; i + 1 < p->argc; i += 2) {
        const struct directive *d = config__find(p->argv[i]);
        if (goes_to_log(p, d)) continue;
        if (!paused && !(paused = pause_others(worker_self()))) return;
        set_here(p->argv[i], p->argv[i + 1]);
        if (is_password(d)) users__doubt();
    }
    if (paused) resume_others();
}

void settings__unset(struct plan *p)
{
    const struct directive *d = config__find(p->argv[3]);
    const struct def *setting =
        plan__find(p, DEF_SETTING, d != NULL ? bytes_of(d->name) : p->argv[3]);
    if (setting != NULL) plan__drop(p, setting);
    reply_i64(p->reply, setting != NULL);
}

void settings__list(struct plan *p)
{
    struct def_range all = defs_of(p->base, DEF_SETTING);
    reply_map(p->reply, all.end - all.at);
    EACH_DEF(d, all)
    {
        reply_bulk(p->reply, d->words[0]);
        reply_bulk(p->reply, def_word(d, 1));
    }
}

/* ---- applying the settings of the Raft log */

static struct defs *have;

void settings__close(void)
{
    defs_release(have);
    have = NULL;
}

bool settings__go_on(struct worker *w)
{
    const struct defs *want = catalog__wanted;
    if (have == want) return true;
    uint64_t since =
        have != NULL && topo_cluster_equal(have->cluster, want->cluster) ? have->generation : 0;
    bool paused = false;
    EACH_DEF(d, defs_of(want, DEF_SETTING))
    {
        if (d->version <= since || memory__overrides(d)) continue;
        if (!paused && !(paused = pause_others(w))) return false;
        log_notice("config", "the cluster sets %.*s{name} to '%.*s{value}'", (int)d->words[0].len,
                   (const char *)d->words[0].data, (int)def_word(d, 1).len,
                   (const char *)def_word(d, 1).data);
        set_here(d->words[0], def_word(d, 1));
    }
    if (paused) resume_others();
    settings__close();
    have = defs_hold(want);
    return true;
}
