/* Private copies of cold values (see glance.h). A copy's own stub keeps the bytes on disk. A timer
 * works on one copy at a time, and frees those that nobody needs. */
#include "shard/offload/glance.h"

#include "shard/offload/tier_priv.h"

#define IDLE_MS 20000u
#define IDLE_MS_IF_WANTED 1000u    /* The same while another copy waits for room. */
#define HELD_BYTES_MAX (32u << 20) /* For all copies of a node. A larger one is held alone. */
#define BUSY_TICK_MS 1u
#define IDLE_TICK_MS 20u
#define VISITS_PER_TICK 4u
#define WAITING_BYTES_MAX (8u << 20)
#define NOTE_BYTES_MIN 1024u /* Each note counts as at least this much. */

struct glance {
    struct glance *next;
    const void *reader; /* NULL once it has let go. */
    uint64_t asked_ms;
    struct record *stub, *value;
    struct loader loader;
    int64_t transient_bytes;
    uint64_t held_bytes; /* Its share of HELD_BYTES_MAX, or 0 while it waits for room. */
    glance_visit *visit;
    struct buf notes; /* Each has its length before it, as a size_t. */
    size_t visited;   /* The offset of the next one. */
};

_Atomic uint64_t glance_cpu_ns;

static _Atomic uint64_t held_bytes, wanted_ms;

static bool find_room(struct glance *g, uint64_t now_ms)
{
    uint64_t bytes = (uint64_t)stub_chunks(g->stub) * ENTRY_CHUNK_BYTES, held = held_bytes;
    if (g->held_bytes > 0) return true;
    if ((held == 0 || held + bytes <= HELD_BYTES_MAX) &&
        atomic_compare_exchange_strong(&held_bytes, &held, held + bytes))
        g->held_bytes = bytes;
    else
        wanted_ms = now_ms;
    return g->held_bytes > 0;
}

static bool load_some(struct glance *g)
{
    if (g->loader.stub == NULL) loader_begin(&g->loader, g->stub, NULL, NULL);
    for (uint32_t i = 0; i < LOADER_READS && g->value == NULL && loader_can_step(&g->loader); i++)
        g->value = tier__load_step(&g->loader, &g->transient_bytes);
    return g->value != NULL;
}

static void visit_some(struct tier *t, struct glance *g)
{
    for (uint32_t i = 0; i < VISITS_PER_TICK && g->visited < g->notes.len; i++) {
        size_t len;
        memcpy(&len, g->notes.data + g->visited, sizeof len);
        g->visit(t->shard, g->value, bytes_view(g->notes.data + g->visited + sizeof len, len));
        g->visited += sizeof len + len;
        t->glances.waiting_bytes -= NOTE_BYTES_MIN + len;
    }
    if (g->visited == g->notes.len) g->visited = g->notes.len = 0;
}

static void discard(struct tier *t, struct glance *g)
{
    if (g->value != NULL) tier__free_value(t, g->value);
    tier__add_transient(-g->transient_bytes);
    held_bytes -= g->held_bytes;
    stub_free(g->stub);
    buf_free(&g->notes);
    mem_free(MEM_EXEC, g, sizeof *g);
}

/* A read cannot be called off, so a copy that has begun to load is finished before it is freed. */
static void on_tick(struct timer *timer)
{
    struct tier *t = container_of(timer, struct tier, glances.timer);
    struct reactor *reactor = &t->shard->reactor;
    struct glance *busy = NULL;
    uint64_t cpu_ns = clock_thread_cpu_ns(), now_ms = reactor_mono_ms(reactor);
    uint64_t idle_ms = now_ms < wanted_ms + IDLE_MS_IF_WANTED ? IDLE_MS_IF_WANTED : IDLE_MS;
    for (struct glance **link = &t->glances.first, *g; (g = *link) != NULL;) {
        bool is_over = g->reader == NULL || now_ms > g->asked_ms + idle_ms;
        bool has_work = g->notes.len > 0 || (is_over && g->loader.stub != NULL && g->value == NULL);
        if (has_work && busy == NULL && find_room(g, now_ms)) busy = g;
        if (has_work || !is_over) {
            link = &g->next;
        } else {
            *link = g->next;
            discard(t, g);
        }
    }
    if (busy != NULL && load_some(busy)) visit_some(t, busy);
    if (t->glances.first != NULL)
        reactor_arm(reactor, timer, busy != NULL ? BUSY_TICK_MS : IDLE_TICK_MS);
    glance_cpu_ns += clock_thread_cpu_ns() - cpu_ns;
}

/* The caller may be another thread that holds the shard. */
static struct glance *turn_to(struct tier *t, const void *reader, const struct record *cold,
                              bool *is_new_out)
{
    struct reactor *reactor = &t->shard->reactor;
    struct glance **link = &t->glances.first, *g;
    for (; (g = *link) != NULL; link = &g->next) {
        if (g->reader == reader && stub_is_same(g->stub, cold)) break;
        if (g->reader == reader) g->reader = NULL;
    }
    *is_new_out = g == NULL;
    if (g == NULL) {
        struct slab *own = slab_use(t->shard->slab);
        g = *link = mem_alloc(MEM_EXEC, sizeof *g);
        *g = (struct glance){.reader = reader, .stub = stub_clone(cold), .notes.tag = MEM_EXEC};
        (void)slab_use(own);
    }
    g->asked_ms = reactor_mono_ms(reactor);
    if (timer_armed(&t->glances.timer)) return g;
    t->glances.timer.fire = on_tick;
    reactor_arm(reactor, &t->glances.timer, BUSY_TICK_MS);
    reactor_wake(reactor);
    return g;
}

const struct record *glance_read(const struct keyspace *ks, const void *reader,
                                 const struct record *cold, bool *is_new_out)
{
    struct glance *g = turn_to(tier__of(db_tier(ks)), reader, cold, is_new_out);
    return find_room(g, g->asked_ms) && load_some(g) ? g->value : NULL;
}

void glance_end(const struct keyspace *ks, const void *reader)
{
    if (db_tier(ks) == NULL) return;
    for (struct glance *g = tier__of(db_tier(ks))->glances.first; g != NULL; g = g->next)
        if (g->reader == reader) g->reader = NULL;
}

bool glance_later(const struct keyspace *ks, const void *reader, const struct record *cold,
                  glance_visit *visit, struct bytes note)
{
    struct tier *t = tier__of(db_tier(ks));
    if (t->glances.waiting_bytes > WAITING_BYTES_MAX) return false;
    struct glance *g = turn_to(t, reader, cold, &(bool){false});
    t->glances.waiting_bytes += NOTE_BYTES_MIN + note.len;
    g->visit = visit;
    buf_add(&g->notes, &note.len, sizeof note.len);
    buf_add_bytes(&g->notes, note);
    return true;
}
