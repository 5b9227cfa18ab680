/* shard/exec/running.h: the node's queries in flight, for QUERY LIST and QUERY KILL. Any thread
 * may call these functions, even while a query occupies its shard. A query is identified by its
 * client's id. */
#ifndef MOON_EXEC_RUNNING_H
#define MOON_EXEC_RUNNING_H

#include <stdatomic.h>

#include "shard/base/scope.h"
#include "shard/exec/spec.h"

struct shard;

struct query_facts {
    uint64_t client, start_ns; /* start_ns is a monotonic clock time. */
    const struct cmd_spec *spec;
    struct scope scope;
    uint8_t name_len, text_len;
    char name[64], text[160]; /* The first bytes of the index or key name, and of the query text. */
};
/* `name_at` is the argument that names the index or the key. The query follows it. */
void query_facts_init(struct query_facts *f, const struct cmd_spec *spec, const struct bytes *argv,
                      uint32_t argc, uint32_t name_at);

/* An entry of the list of queries. It must not move in memory while it is listed. */
struct running_query {
    struct running_query *next, **link; /* `link` is NULL while the query is not listed. */
    struct query_facts facts;
    _Atomic bool killed;
    bool holds_thread;
    uint64_t listened_ns;
};
/* Adds the query to the list. `facts` must be filled in, and the other fields zero. */
void running_begin(struct running_query *q);
void running_end(struct running_query *q); /* Removes the query from the list, if it is there. */
/* A query inside EXEC or a script cannot pause, so it calls this function periodically. After
 * busy-reply-threshold the node answers BUSY, and this call serves QUERY LIST and QUERY KILL. */
void running_hold(struct running_query *q, const struct shard *s);

/* running_each() and running_kill() see only the queries of the workspace `scope`; an empty scope
 * sees all. `each` runs under a lock. */
void running_each(struct bytes scope, void (*each)(void *ctx, const struct running_query *q),
                  void *ctx);
/* Returns false if that client has no query. */
bool running_kill(struct bytes scope, uint64_t client);
bool running_holds_a_thread(void);

/* Returns how many more milliseconds a workspace's script or unpausable query may run, or 0 for
 * no limit. Everything that the workspace runs in one loop iteration shares one
 * busy-reply-threshold, so a workspace never makes the node answer BUSY. */
uint64_t running_tenant_limit_ms(const struct shard *s, struct bytes scope);

/* Callbacks that the node supplies. They are NULL in programs without a node. */
extern struct running_host {
    uint64_t (*client)(void); /* Returns the id of the client whose command this thread runs. */
    void (*set_busy)(bool on), (*listen)(void);
} running_host;

#endif
