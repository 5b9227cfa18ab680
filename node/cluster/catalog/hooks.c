/* node/cluster/catalog/hooks.c: hooks the catalog into the workers. Worker 0 takes each new list of
 * definitions, applies it, runs the queue of changes, and reports its progress to the control
 * thread. The other workers only recheck their connections when users or settings have changed,
 * which is called a review. */
#include "node/access/acl/acl.h"
#include "node/access/workspace/workspace.h"
#include "node/cluster/catalog/catalog_priv.h"

struct catalog_worker {
    uint32_t reviewed;
};

struct defs *catalog__wanted;
static atomic_bool has_news;
/* How many reviews have begun, and how many workers have yet to do the last one. */
static _Atomic uint32_t reviews, reviewers;
static struct timer alarm_timer;
static uint64_t alarm_at_ms;
static struct progress published;
static bool has_caught_up; /* The node has been fully up to date at least once in this cluster. */

void catalog__wake(void)
{
    if (!atomic_exchange(&has_news, true)) reactor_wake(&node.workers[0]->shard.reactor);
}

uint64_t catalog__now_ms(void)
{
    return reactor_mono_ms(&node.workers[0]->shard.reactor);
}

static void on_alarm(struct timer *t)
{
    (void)t;
    catalog__wake();
}

void catalog__wake_in(uint32_t ms)
{
    struct reactor *r = &node.workers[0]->shard.reactor;
    if (timer_armed(&alarm_timer) && alarm_at_ms <= catalog__now_ms() + ms) return;
    timer_cancel(r->timers, &alarm_timer);
    alarm_timer.fire = on_alarm;
    alarm_at_ms = catalog__now_ms() + ms;
    reactor_arm(r, &alarm_timer, ms);
}

/* ---- Rechecking connections (a "review"), on every worker. */

void catalog__begin_review(void)
{
    assert(workers_are_paused());
    /* Keep connections from moving between workers, or one could reach a worker that has already
     * reviewed. */
    if (atomic_exchange(&reviewers, node.shards) == 0) atomic_fetch_add(&node.asking, 1);
    reviews++;
    for (uint32_t i = 0; i < node.shards; i++)
        reactor_wake(&node.workers[i]->shard.reactor);
}

static bool review_due(const struct worker *w)
{
    const struct catalog_worker *cw = module_state(w, catalog);
    return cw->reviewed != atomic_load(&reviews);
}

static void review(struct worker *w)
{
    struct catalog_worker *cw = module_state(w, catalog);
    cw->reviewed = reviews;
    acl_review(w, change__is_awaited);
    if (w->shard.journal != NULL) worker_policy_changed(w);
    if (--reviewers != 0) return;
    atomic_fetch_sub(&node.asking, 1);
    catalog__wake();
}

/* ---- Applying new definitions and running changes, on worker 0. */

static void take_newest(void)
{
    struct defs *newest = log__newest(), *old = catalog__wanted;
    if (newest == NULL || newest == old) {
        defs_release(newest);
        return;
    }
    catalog__wanted = newest;
    if (old == NULL) memory__open();
    if (old == NULL || !topo_cluster_equal(old->cluster, newest->cluster) ||
        old->level != newest->level) {
        published = (struct progress){.cluster = newest->cluster};
        has_caught_up = false;
        cluster_definitions.pending = newest->level >= CATALOG_LEVEL;
    } else {
        merge__log_aside(old, newest);
    }
    struct def_range aside = defs_of(newest, DEF_ASIDE);
    cluster_definitions.aside = (uint32_t)(aside.end - aside.at);
    defs_release(old);
}

static void catch_up(struct worker *w, bool has_tag_rules)
{
    const struct defs *want = catalog__wanted;
    struct progress now = published;
    memory__follow_saves();
    bool has_users = users__go_on(w), has_settings = settings__go_on(w);
    if (has_users && has_settings && reviewers == 0) now.node = want->generation;
    if (has_users) rotation__go_on();
    data__go_on(w);
    bool fails = data__progress(&now) != NULL;
    has_caught_up |= want->confirmed && has_tag_rules && memory__has_merged(MERGED_USERS) &&
                     memory__has_merged(MERGED_DATA) && !now.data_failed &&
                     now.node == want->generation && now.data == want->generation;
    cluster_definitions.pending = !has_caught_up || fails;
    if (now.node == published.node && now.data == published.data &&
        now.data_failed == published.data_failed && now.data_waits == published.data_waits &&
        now.data_follows == published.data_follows)
        return;
    published = now;
    log__report_progress(&published);
}

static bool has_work(const struct worker *w)
{
    return w->index == 0 && (atomic_load(&has_news) || data__is_due(w));
}

static void go_on(struct worker *w)
{
    if (unlikely(review_due(w))) review(w);
    if (likely(!has_work(w))) return;
    has_news = false;
    take_newest();
    if (catalog__wanted == NULL) return;
    bool has_tag_rules = tags__go_on(w);
    if (catalog__wanted->level >= CATALOG_LEVEL && !node.stopping) catch_up(w, has_tag_rules);
    secret__go_on();
    change__go_on();
}

static bool pending(const struct worker *w)
{
    return review_due(w) || has_work(w);
}

/* Wakes the catalog once a second, to retry failures and because the keys of the bus also depend
 * on settings. */
static void cron(struct worker *w, int64_t now_ms)
{
    (void)now_ms;
    if (w->index == 0 && catalog__wanted != NULL) catalog__wake();
}

static bool open_module(struct worker *w)
{
    if (w->index != 0) return true;
    take_newest();
    if (catalog__wanted != NULL && catalog__wanted->level >= CATALOG_LEVEL) users__start();
    return true;
}

static void close_files(struct worker *w)
{
    if (w->index != 0 || catalog__wanted == NULL) return;
    memory__follow_saves();
    data__close();
}

static void close_module(struct worker *w)
{
    if (w->index != 0) return;
    timer_cancel(w->shard.reactor.timers, &alarm_timer);
    users__close();
    settings__close();
    memory__close();
    defs_release(catalog__wanted);
    catalog__wanted = NULL;
}

static bool has_workspace(struct bytes scope)
{
    struct defs *newest = log__newest();
    bool found = newest != NULL && defs_find(newest, def_key(DEF_WORKSPACE, scope)) != NULL;
    defs_release(newest);
    return found;
}

static bool init(void)
{
    workspace_is_defined = has_workspace;
    requests__init();
    memory__init();
    return tags__init();
}

const struct worker_module catalog_module = {.state_bytes = sizeof(struct catalog_worker),
                                             .cluster_only = true,
                                             .init = init,
                                             .open = open_module,
                                             .go_on = go_on,
                                             .pending = pending,
                                             .cron = cron,
                                             .close_files = close_files,
                                             .close = close_module};
