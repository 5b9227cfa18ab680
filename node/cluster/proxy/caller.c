/* node/cluster/proxy/caller.c: lets the node itself ask a member, over the links that carry its clients'
 * requests. A caller is a client without a socket, with one job at a time. */
#include "node/cluster/proxy/proxy_priv.h"

#define LOOK_MS 250u

struct proxy_caller {
    struct conn conn; /* It is on none of the worker's lists, and only gives jobs their session. */
    struct timer look;
    uint64_t until_ms;
    proxy_hear *hear;
    void *arg;
};

/* Gives up a member that is silent for too long. */
static void on_look(struct timer *t)
{
    struct proxy_caller *k = container_of(t, struct proxy_caller, look);
    struct proxy_client *p = proxy__of(&k->conn);
    struct reactor *r = &p->worker->shard.reactor;
    reactor_arm(r, t, LOOK_MS);
    if (reactor_mono_ms(r) < k->until_ms && !node.stopping) return;
    for (struct upstream *u = p->upstreams; u != NULL; u = u->next)
        u->lost |= u->sent != NULL;
    proxy__wake(p);
}

struct proxy_caller *proxy_caller_new(struct worker *w)
{
    struct proxy_caller *k = mem_alloc(MEM_CONN, sizeof *k);
    *k = (struct proxy_caller){.conn = {.worker = w, .session = {.proto = 2, .user = ACL_NODE}},
                               .look.fire = on_look};
    return k;
}

void proxy_caller_free(struct proxy_caller *k)
{
    assert(!timer_armed(&k->look));
    proxy__forget(&k->conn);
    mem_free(MEM_CONN, k, sizeof *k);
}

static void deliver(struct proxy_job *j)
{
    struct proxy_caller *k = container_of(j->client->conn, struct proxy_caller, conn);
    struct bytes reply = buf_bytes(&j->fragments[0].reply);
    timer_cancel(k->conn.worker->shard.reactor.timers, &k->look);
    bool is_lost = bytes_begins(reply, "-IOERR Node ") || bytes_begins(reply, "-CLUSTERDOWN Node ");
    k->hear(k->arg, is_lost ? BYTES_LIT("") : reply);
}

void proxy_call(struct proxy_caller *k, struct topo_id member, const struct bytes *argv,
                uint32_t argc, uint32_t wait_ms, proxy_hear *hear, void *arg)
{
    struct reactor *r = &k->conn.worker->shard.reactor;
    struct proxy_job *j = job__new(&k->conn, JOB_ONCE | JOB_MAY_FAIL, NULL);
    job__add_at(j, member, argv, argc)->is_optional = true;
    j->deliver = deliver;
    k->hear = hear;
    k->arg = arg;
    k->until_ms = reactor_mono_ms(r) + wait_ms;
    reactor_arm(r, &k->look, LOOK_MS);
    job__submit(j);
}
