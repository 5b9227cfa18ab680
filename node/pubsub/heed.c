#include "node/pubsub/heed.h"

#include <stdio.h>

#include "node/admin/pause.h"
#include "node/commands.h"
#include "node/dispatch/dispatch.h"
#include "node/pubsub/monitor.h"
#include "node/pubsub/subscribers.h"
#include "node/pubsub/tracking.h"
#include "node/push.h"
#include "node/workspace/workspace.h"

void heed_conn(struct conn *c)
{
    if (c->flags & CONN_CLOSING) return;
    bool heeded = workspace_is_bound(c) || channel_any(c) || tracking_of(c) != NULL ||
                  monitor_on() || pause_on();
    c->flags = heeded ? c->flags | CONN_HEEDED : c->flags & ~(uint32_t)CONN_HEEDED;
}

static void heed_one(struct conn *c, void *ctx)
{
    (void)ctx;
    c->flags |= CONN_HEEDED;
}

void heed_everyone(struct worker *w)
{
    worker_each_conn(w, heed_one, NULL);
}

/* In RESP2 a message looks like a reply: clients that get some may send only what is answered in the same form. */
static bool fits_subscriber(struct conn *c, const struct request *rq)
{
    if (c->session.proto != 2 || (rq->spec->flags & CMD_WHILE_SUBSCRIBED) || !channel_any(c))
        return true;
    char text[256];
    (void)snprintf(text, sizeof text,
                   "ERR Can't execute '%s': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / "
                   "RESET are allowed in this context",
                   commands_full_name(rq->spec));
    dispatch_refuse(c, rq, text);
    return false;
}

/* What it, or a neighbour, published before it unsubscribes is still for it: that arrives in the next pass. */
static bool hears_first(struct worker *w, struct conn *c, const struct request *rq)
{
    if (!(rq->spec->flags & CMD_WHILE_SUBSCRIBED) || !push_waits(w)) return false;
    if (!channel_waits_once(c)) return false;
    c->skip_batch = w->batch_id;
    return true;
}

bool heed_request(struct worker *w, struct conn *c, const struct request *rq)
{
    if (!fits_subscriber(c, rq) || pause_holds(w, c, rq) || hears_first(w, c, rq)) return false;
    if (!tracking_request(w, c, rq)) return false;
    if (monitor_on()) {
        if (dispatch_waits_for_pushes(w, c)) return false; /* reads tell, too */
        monitor_request(w, c, rq);
    } else if (!pause_on()) {
        heed_conn(c); /* the reason may be gone */
    }
    return true;
}

void heed_call(const struct request *rq)
{
    struct worker *w = worker_self();
    tracking_call(w, rq);
    if (monitor_on()) monitor_call(w, rq);
}
