/* cli/bench_report.h: formats benchmark results for people and for programs. The functions only
 * write into a buffer. */
#ifndef MOON_CLI_BENCH_REPORT_H
#define MOON_CLI_BENCH_REPORT_H

#include "cli/bench_load.h"

/* If the load generator's CPU share is above this, it is the bottleneck and a warning is
 * printed. */
#define BENCH_SHARE_WARN 0.70

double bench_ops_per_s(const struct bench_result *r);
/* Server CPU microseconds per request; 0 if unknown. */
double bench_server_us(const struct bench_result *r);

/* The table format: a header, then one line per test. */
void bench_table_head(struct buf *out, const struct bench_plan *plan,
                      const struct bench_shape *shape);
void bench_table_row(struct buf *out, const char *name, const struct bench_result *r);

/* The JSON format: one object with the schema "moonctl.bench/1", written as head, rows and tail. */
void bench_json_head(struct buf *out, const struct bench_plan *plan,
                     const struct bench_shape *shape, int64_t wall_us);
void bench_json_row(struct buf *out, const char *name, const struct bench_result *r, bool first);
void bench_json_tail(struct buf *out);

#endif
