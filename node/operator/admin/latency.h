/* node/operator/admin/latency.h: the data behind LATENCY and INFO latencystats: a histogram for each
 * command, and the latency monitor, which records events that exceed its threshold. Each worker
 * records its own. */
#ifndef MOON_NODE_OPERATOR_ADMIN_LATENCY_H
#define MOON_NODE_OPERATOR_ADMIN_LATENCY_H

#include <stdbool.h>
#include <stdint.h>

#define LATENCY_PERCENTILES_MAX 16
extern struct latency_opts {
    bool tracking;
    uint64_t threshold_ms;                      /* The monitor's threshold; 0 turns it off. */
    double percentile[LATENCY_PERCENTILES_MAX]; /* The percentiles that INFO latencystats shows. */
    uint32_t percentile_count;
} latency_opts;

struct worker;
struct call;
struct cmd_spec;
/* Records a command's duration if it reaches the monitor's threshold. Call it on the thread that
 * ran the command on w's shard. */
void latency_judge(struct worker *w, const struct cmd_spec *spec, uint64_t ms);

/* ---- latency_events.c: handlers for the command specs in latency_cmd.c */
void latency_run_doctor(struct call *c);
void latency_run_graph(struct call *c);
void latency_run_history(struct call *c);
void latency_run_latest(struct call *c);
void latency_run_reset(struct call *c);

#endif
