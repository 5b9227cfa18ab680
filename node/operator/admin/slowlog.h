/* node/operator/admin/slowlog.h: the logs of notable commands: slow ones, those with a large request, and
 * those with a large reply. Each worker keeps the newest entries of its own connections, and
 * SLOWLOG and COMMANDLOG merge them. Secret arguments are redacted. */
#ifndef MOON_NODE_OPERATOR_ADMIN_SLOWLOG_H
#define MOON_NODE_OPERATOR_ADMIN_SLOWLOG_H

#include "node/core/worker.h"

enum slowlog_kind { SLOWLOG_SLOW, SLOWLOG_LARGE_REQUEST, SLOWLOG_LARGE_REPLY, SLOWLOG_KINDS };

extern struct slowlog_opts {
    /* The threshold in microseconds or bytes; -1 turns that log off. */
    int64_t from[SLOWLOG_KINDS];
    uint32_t max_len[SLOWLOG_KINDS];
    /* Limits on the logged arguments. If some are cut off, the last one shown says how many more
     * there were. */
    uint32_t args_max, arg_bytes_max;
} slowlog_opts;
/* slowlog_report_from() sets the one listener that is also called for every command that takes at
 * least `ns`, on the thread that ran it. Any thread may set it. */
struct request;
struct shard;
typedef void slowlog_listener(struct shard *s, const struct request *rq, uint64_t ns);
void slowlog_report_from(uint64_t ns, slowlog_listener *listener);
void slowlog_apply(void); /* Call after changing `from` or the latency monitor's threshold. */

/* The slow commands since the last CONFIG RESETSTAT. Any thread may ask for them. */
struct slowlog_totals {
    uint64_t count, sum_us, max_us;
};
struct slowlog_totals slowlog_totals_of(uint32_t command_id);
void slowlog_reset_totals(void);

/* ---- Functions for slowlog_cmd.c. Call them on the thread of worker w. */

struct slowlog_head { /* Precedes the RESP bytes of each entry that slowlog_copy() appends. */
    uint64_t id;
    size_t len;
};
/* Appends up to count_max entries, newest first. */
void slowlog_copy(const struct worker *w, enum slowlog_kind kind, uint64_t count_max,
                  struct buf *out);
uint32_t slowlog_count(const struct worker *w, enum slowlog_kind kind);
void slowlog_clear(struct worker *w, enum slowlog_kind kind);

#endif
