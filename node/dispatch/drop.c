/* Drives FT.DROPINDEX with DD in slices, on the connection's worker (ADR 152). The request is
 * admitted again and again, and each time a slice runs in its place, so rights, pauses and roles
 * apply as to any write. When no slice leaves more to do, the request itself runs. */
#include "node/dispatch/drop.h"

#include <pthread.h>

#include "engines/search/version.h"
#include "node/commands.h"
#include "node/dispatch/dispatch.h"
#include "node/node.h"

struct dropping {
    uint64_t conn_id;
    uint64_t unfinished; /* search_unfinished_slices() before the connection's last slice. */
};

/* Drops are rare, so one list serves all workers. */
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct buf droppings = {.tag = MEM_NODE};
static _Atomic size_t droppings_count;
static struct cmd_spec slice_spec;

/* Takes the connection out of the list. Returns false if it was not there. */
static bool take_dropping(const struct conn *c, struct dropping *out)
{
    bool found = false;
    if (droppings_count == 0) return false;
    pthread_mutex_lock(&lock);
    struct dropping *all = (void *)droppings.data;
    assert(droppings.len == droppings_count * sizeof *all);
    for (size_t i = 0; i < droppings_count && !found; i++) {
        found = all[i].conn_id == c->id;
        if (!found) continue;
        *out = all[i];
        all[i] = all[--droppings_count];
        droppings.len -= sizeof *all;
    }
    if (droppings_count == 0) buf_free(&droppings);
    pthread_mutex_unlock(&lock);
    return found;
}

static void add_dropping(const struct dropping *d)
{
    pthread_mutex_lock(&lock);
    buf_add(&droppings, d, sizeof *d);
    droppings_count++;
    if (slice_spec.run == NULL) {
        const struct cmd_spec *drop = commands_find(BYTES_LIT("FT.DROPINDEX"));
        assert(drop != NULL);
        slice_spec = *drop;
        slice_spec.run = search_run_drop_slice;
    }
    pthread_mutex_unlock(&lock);
}

void drop_conn_closed(const struct conn *c)
{
    struct dropping gone;
    (void)take_dropping(c, &gone);
}

/* The connection's slice was stalled and has not run, so it says nothing of what is left. */
static void unsettle(const struct conn *c)
{
    drop_conn_closed(c);
    add_dropping(&(struct dropping){c->id, UINT64_MAX});
}

static bool may_be_large(struct worker *w, const struct request *rq)
{
    for (uint32_t i = 0; i < node.shards; i++)
        if (search_may_have_many(&node.workers[i]->shard)) return true;
    return search_is_building(&w->shard, rq);
}

bool drop_in_slices(struct worker *w, struct conn *c, struct request *rq)
{
    if (!search_drops_keys(rq)) return false;
    assert(c->worker == w && worker_is_held(w));
    assert(rq->spec->spread == SPREAD_EVERY_OK && !c->in_exec);
    if (c->pends_count > 0) { /* Wait for earlier requests, or for the previous slice. */
        c->flags |= CONN_WAIT_ORDER;
        c->skip_batch = w->batch_id;
        return true;
    }
    struct dropping last, now = {c->id, search_unfinished_slices()};
    if (take_dropping(c, &last) ? last.unfinished == now.unfinished : !may_be_large(w, rq))
        return false;
    add_dropping(&now);
    struct request slice = *rq;
    uint8_t reply_mode = c->session.reply_mode;
    slice.spec = &slice_spec;
    c->session.reply_mode = REPLY_OFF;
    dispatch_everywhere(w, c, &slice);
    c->session.reply_mode = reply_mode;
    if (c->skip_batch == w->batch_id) unsettle(c);
    c->skip_batch = w->batch_id;
    return true;
}
