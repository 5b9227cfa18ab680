/* node/cluster/across/lane.c: lets a workspace's requests begin one after the other, on their worker.
 *
 * A request is small when it is admitted, and takes its memory later. So in a workspace with a BYTES quota
 * each runs up to its first wait before the next is judged, and that begins only while the workspace
 * has room to grow. One can always run. That is too much for a full process, where all workspaces share one lane. */
#include "node/cluster/across/across_priv.h"
#include "shard/base/headroom.h"

#define GROWTH 3u /* The workspace must have room for so many times what it holds. */
#define SHARED 0u /* The `tenant` of the shared lane. */
#define SHARED_RUNNING_MIN 16u

struct lane {
    struct lane *next;
    uint64_t tenant;
    uint32_t running;
    uint32_t computing; /* The running scripts that have only paused for other clients. */
    struct attempt *first, **tail; /* Those that wait, linked by `next_ready`. */
};

static _Thread_local struct lane *buckets[256];

static struct lane **link_to(uint64_t tenant)
{
    struct lane **link = &buckets[tenant % COUNT_OF(buckets)];
    while (*link != NULL && (*link)->tenant != tenant)
        link = &(*link)->next;
    return link;
}

static bool is_process_full(void)
{
    return headroom_is_tight() && headroom_is_short((int64_t)headroom_left());
}

static bool has_room(const struct lane *l)
{
    if (l->tenant == SHARED) return l->running < SHARED_RUNNING_MIN || !is_process_full();
    if (l->running == 0) return true;
    return l->computing == 0 && budget_takes_growth(l->tenant, GROWTH) &&
           !account_would_exhaust(l->tenant, GROWTH * (size_t)account_holding(l->tenant));
}

void lane__advance(struct lane *l)
{
    if (l == NULL || l->first == NULL || !has_room(l)) return;
    struct attempt *a = l->first;
    l->first = a->next_ready;
    l->running++;
    a->is_ready = false;
    attempt__wake(a);
}

bool lane__enter(struct attempt *a)
{
    if (account_quota(a->memory.tenant) == 0) return true;
    uint64_t tenant =
        *link_to(a->memory.tenant) == NULL && is_process_full() ? SHARED : a->memory.tenant;
    struct lane **link = link_to(tenant);
    if (*link == NULL) *link = mem_zalloc(MEM_CONN, sizeof **link);
    struct lane *l = a->lane = *link;
    l->tenant = tenant;
    if (l->first == NULL && has_room(l)) {
        l->running++;
        return true;
    }
    a->is_ready = true; /* Nobody else may wake it. */
    a->next_ready = NULL;
    *(l->first == NULL ? &l->first : l->tail) = a;
    l->tail = &a->next_ready;
    return false;
}

/* Where a script pauses depends on the machine's speed, so its size there says nothing about its needs. */
void lane__pause(struct attempt *a)
{
    if (a->lane != NULL) a->lane->computing++;
    attempt__sleep(a, 0);
    if (a->lane != NULL) a->lane->computing--;
}

void lane__leave(struct lane *l)
{
    if (l == NULL) return;
    l->running--;
    lane__advance(l);
    if (l->running > 0) return;
    *link_to(l->tenant) = l->next;
    mem_free(MEM_CONN, l, sizeof *l);
}
