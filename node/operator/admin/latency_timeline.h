/* node/operator/admin/latency_timeline.h: this node's activity and latency in each five-second interval
 * of the last six hours. Worker 0 records the samples, and any thread may read them. */
#ifndef MOON_NODE_OPERATOR_ADMIN_LATENCY_TIMELINE_H
#define MOON_NODE_OPERATOR_ADMIN_LATENCY_TIMELINE_H

#include <stdint.h>

struct call;
struct worker;

struct timeline_sample {
    uint64_t time_ms, length_ms;     /* The end of the interval, and how long it really was. */
    uint64_t commands, errors;       /* Commands and error replies in the interval. */
    uint64_t p50_ns, p99_ns, max_ns; /* 0 if no command was measured. */
    uint64_t memory, keys;           /* Memory use and key count at the interval's end. */
};

/* Every worker calls this once a second. */
void latency_timeline_tick(struct worker *w, int64_t now_ms);
/* Returns zeros before the first sample. Any thread may call it. */
struct timeline_sample latency_timeline_newest(void);
void latency_run_timeline(struct call *c);

#endif
