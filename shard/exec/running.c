/* The list of queries in flight, shared by all threads under one mutex. A graph query enters it
 * only if it outlasts its first slice. */
#include "shard/exec/running.h"

#include <pthread.h>

#include "shard/base/hash.h"
#include "shard/exec/shard.h"

#define MS_NS UINT64_C(1000000)
#define LISTEN_NS (10 * MS_NS)
/* Extra time granted after a workspace's time budget is spent, so that a short command still
 * finishes. */
#define TENANT_MIN_MS 20u

struct running_host running_host;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct running_query *newest;
static _Atomic uint32_t holders;

static uint8_t copy_start(char *to, size_t room, struct bytes text)
{
    size_t len = text.len < room ? text.len : room;
    if (len > 0) memcpy(to, text.data, len);
    return (uint8_t)len;
}

void query_facts_init(struct query_facts *f, const struct cmd_spec *spec, const struct bytes *argv,
                      uint32_t argc, uint32_t name_at)
{
    struct bytes name = name_at < argc ? argv[name_at] : BYTES_LIT("");
    f->client = running_host.client != NULL ? running_host.client() : 0;
    f->start_ns = clock_mono_ns(&clock_real);
    f->spec = spec;
    f->scope = scope_copy(name);
    f->name_len = copy_start(f->name, sizeof f->name, scope_strip(name));
    f->text_len =
        copy_start(f->text, sizeof f->text, name_at + 1 < argc ? argv[name_at + 1] : BYTES_LIT(""));
}

void running_begin(struct running_query *q)
{
    assert(q->link == NULL);
    (void)pthread_mutex_lock(&lock);
    q->next = newest;
    q->link = &newest;
    if (newest != NULL) newest->link = &q->next;
    newest = q;
    (void)pthread_mutex_unlock(&lock);
}

void running_end(struct running_query *q)
{
    if (q->facts.spec == NULL) return;
    (void)pthread_mutex_lock(&lock);
    if (q->link != NULL) *q->link = q->next;
    if (q->link != NULL && q->next != NULL) q->next->link = q->link;
    q->link = NULL;
    (void)pthread_mutex_unlock(&lock);
    if (!q->holds_thread) return;
    q->holds_thread = false;
    holders--;
    running_host.set_busy(false);
}

void running_hold(struct running_query *q, const struct shard *s)
{
    uint64_t now_ns = clock_mono_ns(&clock_real), limit_ms = s->shared->script_ms_max;
    if (running_host.listen == NULL || limit_ms == 0 ||
        now_ns - q->facts.start_ns < limit_ms * MS_NS || now_ns - q->listened_ns < LISTEN_NS)
        return;
    q->listened_ns = now_ns;
    if (!q->holds_thread) {
        q->holds_thread = true;
        holders++;
        running_host.set_busy(true);
    }
    running_host.listen();
}

bool running_holds_a_thread(void)
{
    return holders > 0;
}

static bool is_seen(struct bytes scope, const struct running_query *q)
{
    return scope_holds(scope, scope_bytes(&q->facts.scope));
}

void running_each(struct bytes scope, void (*each)(void *ctx, const struct running_query *q),
                  void *ctx)
{
    (void)pthread_mutex_lock(&lock);
    for (const struct running_query *q = newest; q != NULL; q = q->next)
        if (is_seen(scope, q)) each(ctx, q);
    (void)pthread_mutex_unlock(&lock);
}

bool running_kill(struct bytes scope, uint64_t client)
{
    bool any = false;
    (void)pthread_mutex_lock(&lock);
    for (struct running_query *q = newest; q != NULL; q = q->next)
        if (q->facts.client == client && is_seen(scope, q)) {
            q->killed = true;
            any = true;
        }
    (void)pthread_mutex_unlock(&lock);
    return any;
}

uint64_t running_tenant_limit_ms(const struct shard *s, struct bytes scope)
{
    static _Thread_local uint64_t tenant, pass_ns, first_ns;
    uint64_t limit_ms = s->shared->script_ms_max, now_ns = clock_mono_ns(&clock_real);
    if (s->origin != NULL) s = s->origin;
    if (limit_ms == 0) return 0;
    if (tenant != hash_bytes(scope) || pass_ns != s->reactor.mono_ns) {
        tenant = hash_bytes(scope);
        pass_ns = s->reactor.mono_ns;
        first_ns = now_ns;
    }
    uint64_t used_ms = (now_ns - first_ns) / MS_NS;
    if (used_ms >= 2 * limit_ms) return 1;
    return used_ms + TENANT_MIN_MS < limit_ms ? limit_ms - used_ms : TENANT_MIN_MS;
}
