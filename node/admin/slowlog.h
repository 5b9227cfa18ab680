/* node/admin/slowlog.h: the logs of notable commands: slow ones, those with a large request, those with a large reply. Each worker
 * keeps the newest ones of its connections, SLOWLOG and COMMANDLOG gather them. Secrets are not kept. On the worker's thread. */
#ifndef MOON_NODE_ADMIN_SLOWLOG_H
#define MOON_NODE_ADMIN_SLOWLOG_H

#include "node/worker.h"

enum slowlog_kind { SLOWLOG_SLOW, SLOWLOG_LARGE_REQUEST, SLOWLOG_LARGE_REPLY, SLOWLOG_KINDS };

extern struct slowlog_opts {
    int64_t from[SLOWLOG_KINDS]; /* microseconds or bytes; -1: none are kept */
    uint32_t max_len[SLOWLOG_KINDS];
} slowlog_opts;
/* One listener also hears of every command that took so long, on the thread that ran it. Any thread may set it. */
struct request;
struct shard;
typedef void slowlog_listener(struct shard *s, const struct request *rq, uint64_t ns);
void slowlog_tell_from(uint64_t ns, slowlog_listener *listener);
void slowlog_apply(void); /* after a change of from, or of the latency monitor's threshold */

/* ---- slowlog_cmd.c */

struct slowlog_head { /* before each entry's wire */
    uint64_t id;
    size_t len;
};
void slowlog_copy(const struct worker *w, enum slowlog_kind kind, uint64_t count_max,
                  struct buf *out); /* the newest first */
uint32_t slowlog_count(const struct worker *w, enum slowlog_kind kind);
void slowlog_clear(struct worker *w, enum slowlog_kind kind);

#endif
