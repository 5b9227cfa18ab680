/* cluster/bus/loss.c: tells a link that keeps losing packets, on the control thread. It goes by
 * what the kernel has to send again and the other end did lack, which no paused process can cause. */
#include "cluster/bus/bus_priv.h"
#include "shard/rt/packets.h"

#define SAMPLE_MS 1000u
#define RESENT_PERCENT 5u /* A sample with this share of resent packets is bad. */
/* The score rises by 2 with each bad sample, and falls by 1 with each other one. A link is lossy from
 * this score until it is back at 0. An outage that is too short to close the link stays below it. */
#define SCORE_MAX 8u

void bus__measure_loss(struct bus_link *l)
{
    if (l->bus->now_ms - l->loss.sampled_ms < SAMPLE_MS) return;
    l->loss.sampled_ms = l->bus->now_ms;
    struct packets now = packets_of(l->stream.fd);
    uint64_t sent = now.sent - l->loss.sent;
    int32_t resent = (int32_t)(now.resent - (uint32_t)l->loss.resent);
    l->loss.sent = now.sent;
    l->loss.resent = now.resent;
    if (resent > 0 && 100 * (uint64_t)resent >= RESENT_PERCENT * sent)
        l->loss.score = l->loss.score + 2 < SCORE_MAX ? l->loss.score + 2 : SCORE_MAX;
    else
        l->loss.score -= l->loss.score > 0;
    l->talk.node.is_lossy = l->loss.score >= (l->talk.node.is_lossy ? 1 : SCORE_MAX);
}
