/* cluster/bus/ping.h: decides when a link is pinged and when it is closed for silence. Runs on
 * the control thread. It uses no socket or clock, so the simulator's bus follows the same rule. */
#ifndef MOON_CLUSTER_BUS_PING_H
#define MOON_CLUSTER_BUS_PING_H

#include "cluster/bus/bus.h"

#define BUS_PING_MS 500u
#define BUS_SILENCE_MS 3000u
#define BUS_PATIENCE_MS 15000u /* See bus_opts.patience_ms. */
#define BUS_KEEPALIVE_S 300u   /* TCP keepalive, so that firewalls do not drop idle links. */

/* With lazy pings an idle link costs nothing: its silence counts only from the first message
 * that we send on it. */
void bus_set_lazy_pings(struct bus *b, bool lazy);

struct bus_ping {
    uint64_t heard_ms, asked_ms;
    bool has_sent; /* We have sent a message since we last heard from the other end. */
};
enum bus_ping_action { BUS_PING_IDLE, BUS_PING_WAIT, BUS_PING_SEND, BUS_PING_CLOSE };

static inline void bus_ping_heard(struct bus_ping *p, uint64_t now_ms)
{
    p->heard_ms = now_ms;
    p->has_sent = false;
}

/* Returns what to do with the link now. A caller that sends the ping must set asked_ms. */
static inline enum bus_ping_action bus_ping_tick(struct bus_ping *p, const struct bus_opts *o,
                                                 bool lazy, uint64_t now_ms)
{
    if (lazy && !p->has_sent) {
        p->heard_ms = now_ms;
        return BUS_PING_IDLE;
    }
    uint64_t silent_ms = now_ms - p->heard_ms;
    if (silent_ms >= o->silence_ms) return BUS_PING_CLOSE;
    /* With lazy pings, wait longer than the one second between status messages, so that a link
     * which carries them needs no ping. */
    bool due = silent_ms >= (lazy ? o->silence_ms / 2 : o->ping_ms);
    return due && now_ms - p->asked_ms >= o->ping_ms ? BUS_PING_SEND : BUS_PING_WAIT;
}

#endif
