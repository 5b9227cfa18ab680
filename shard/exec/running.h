/* shard/exec/running.h: the queries of the node that are in flight, for QUERY LIST and QUERY KILL. Any thread may call these
 * functions, also while a query holds its shard. A query goes by the id of its client. */
#ifndef MOON_EXEC_RUNNING_H
#define MOON_EXEC_RUNNING_H

#include <stdatomic.h>

#include "shard/base/scope.h"
#include "shard/exec/spec.h"

struct shard;

struct query_facts {
    uint64_t client, start_ns; /* by the monotonic clock */
    const struct cmd_spec *spec;
    struct scope scope;
    uint8_t name_len, text_len;
    char name[64], text[160]; /* the start of its index or key, and of its query */
};
/* `name_at` is the argument that names the index or the key. The query follows it. */
void query_facts_init(struct query_facts *f, const struct cmd_spec *spec, const struct bytes *argv,
                      uint32_t argc, uint32_t name_at);

struct running_query {                  /* stays where it is while it is listed */
    struct running_query *next, **link; /* link NULL: not listed */
    struct query_facts facts;
    _Atomic bool killed;
    bool holds_thread;
    uint64_t listened_ns;
};
void running_begin(struct running_query *q); /* `facts` are filled in; the rest is zero */
void running_end(struct running_query *q);   /* does nothing if it is not listed */
/* For a query inside EXEC or a script, which cannot pause, from time to time. After busy-reply-threshold the node answers BUSY, and
 * this thread hears QUERY LIST and QUERY KILL here. */
void running_hold(struct running_query *q, const struct shard *s);

/* Both see only the queries of that workspace; an empty scope sees all. `each` runs under a lock. */
void running_each(struct bytes scope, void (*each)(void *ctx, const struct running_query *q),
                  void *ctx);
bool running_kill(struct bytes scope, uint64_t client); /* false: it has none */
bool running_holds_a_thread(void);

/* How long a workspace's script or query that cannot pause may run from now; 0: without a limit. All that the workspace runs in one
 * iteration of the event loop share busy-reply-threshold, so it never makes the node answer BUSY. */
uint64_t running_tenant_limit_ms(const struct shard *s, struct bytes scope);

extern struct running_host {
    uint64_t (*client)(void); /* whose command runs on this thread */
    void (*set_busy)(bool on), (*listen)(void);
} running_host; /* NULL members: there is no node */

#endif
