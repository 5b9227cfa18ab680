/* Loads the cold values that requests wait for. All requests for a key share one fetch, which reads
 * from its own copy of the key's stub (the reference to the bytes on disk). The key may be
 * overwritten, deleted or moved on disk meanwhile, so the result is used only if the key still
 * points to the same bytes. */
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"
#include "shard/offload/tier_priv.h"

#define READING_MAX 128u /* The maximum number of fetches per shard with reads in flight. */
/* No fetch of a multi-chunk value starts while such fetches in flight total this many chunks. The
 * last one started may be of any size. */
#define LARGE_CHUNKS_MAX 96u
#define CHAINS_MIN 256u
#define POLL_NS 200000u
#define LINGER_MS 50u
#define BACKGROUND_PART 4
#define BACKGROUND_BYTES_MIN (4 << 20)

struct tier_fetch {
    struct tier_fetch *next, *queue_next;
    struct tier *tier;
    struct db_key key; /* The key's name points into `stub`. */
    struct record *stub;
    struct loader *loader;
    /* The key's record after the value was loaded. NULL once the key has been opened for a
     * change. */
    struct record *unchanged;
    struct tier_pin *waiting; /* The pins that wait for this read. NULL once it has finished. */
    int64_t transient_bytes;
    uint32_t pins;
    bool queued;
    bool is_wanted; /* Background work has asked for this value since the last fetch__sweep(). */
};

static void push(struct fetch_queue *q, struct tier_fetch *f)
{
    f->queue_next = NULL;
    f->queued = true;
    *(q->first == NULL ? &q->first : &q->last->queue_next) = f;
    q->last = f;
}

static struct tier_fetch *pop(struct fetch_queue *q)
{
    struct tier_fetch *f = q->first;
    q->first = f->queue_next;
    f->queued = false;
    return f;
}

/* ---- Tracking fetches by key. */

static struct tier_fetch **chain_of(const struct fetches *all, uint64_t hash)
{
    return &all->chains[hash & (all->chains_count - 1)];
}

static struct tier_fetch *first_near(const struct fetches *all, uint64_t hash)
{
    return all->count == 0 ? NULL : *chain_of(all, hash);
}

static void insert(struct fetches *all, struct tier_fetch *f)
{
    f->next = *chain_of(all, f->key.hash);
    *chain_of(all, f->key.hash) = f;
}

static void resize(struct fetches *all, uint32_t chains)
{
    struct fetches old = *all;
    all->chains_count = chains;
    all->chains = mem_zalloc(MEM_EXEC, chains * sizeof(void *));
    for (uint32_t i = 0; i < old.chains_count; i++)
        for (struct tier_fetch *f = old.chains[i], *next; f != NULL; f = next) {
            next = f->next;
            insert(all, f);
        }
    mem_free(MEM_EXEC, old.chains, old.chains_count * sizeof(void *));
}

bool fetch__is_pinned(const struct tier *t, uint64_t hash)
{
    for (const struct tier_fetch *f = first_near(&t->fetches, hash); f != NULL; f = f->next)
        if (f->key.hash == hash) return true;
    return false;
}

void fetch__opened(struct tier *t, uint64_t hash)
{
    for (struct tier_fetch *f = first_near(&t->fetches, hash); f != NULL; f = f->next) {
        if (f->key.hash != hash) continue;
        f->unchanged = NULL;
        t->fetches.has_changed = true;
    }
}

/* ---- Reading values from disk. */

static void queue_if_steppable(void *ctx)
{
    struct tier_fetch *f = ctx;
    if (!f->queued && loader_can_step(f->loader)) push(&f->tier->fetches.steppable, f);
}

static void start(struct fetches *all, struct tier_fetch *f)
{
    all->reading++;
    all->large_chunks += stub_chunks(f->stub) - 1;
    f->loader = mem_alloc(MEM_EXEC, sizeof *f->loader);
    loader_begin(f->loader, f->stub, queue_if_steppable, f);
    queue_if_steppable(f);
}

static void start_reads(struct fetches *all)
{
    while (all->large.first != NULL && all->reading < READING_MAX &&
           all->large_chunks < LARGE_CHUNKS_MAX)
        start(all, pop(&all->large));
    while (all->small.first != NULL && all->reading < READING_MAX)
        start(all, pop(&all->small));
}

static void aim_at(struct tier_fetch *f, const struct record *cold)
{
    if (f->stub != NULL) stub_free(f->stub);
    f->stub = stub_clone(cold);
    f->key.name = record_key(f->stub);
    f->unchanged = NULL;
    push(stub_chunks(cold) > 1 ? &f->tier->fetches.large : &f->tier->fetches.small, f);
}

static void finish(struct tier *t, struct tier_fetch *f, struct record *value)
{
    struct record *r = db_peek(t->shard->ks, &f->key);
    mem_free(MEM_EXEC, f->loader, sizeof *f->loader);
    t->fetches.reading--;
    t->fetches.large_chunks -= stub_chunks(f->stub) - 1;
    if (stub_is_same(f->stub, r)) {
        tier__make_resident(t, &f->key, r, value);
        if (record_expire_ms(r) == record_expire_ms(f->stub)) f->unchanged = r;
    } else {
        tier__free_value(t, value);
    }
    if (r != NULL && record_is_cold(r)) {
        aim_at(f, r);
        return;
    }
    struct tier_pin *p = f->waiting;
    f->waiting = NULL;
    for (struct tier_pin *next; p != NULL; p = next) {
        next = p->next;
        p->ready(p);
    }
}

bool tier_pending(const struct tier *t)
{
    return t->fetches.steppable.first != NULL;
}

static void release_changed(struct tier *t);

void fetch__poll(struct tier *t)
{
    if (unlikely(t->fetches.has_put_off) && t->fetches.has_changed) release_changed(t);
    if (!tier_pending(t)) return;
    const struct clock *clock = t->shard->reactor.clock;
    uint64_t until_ns = clock_mono_ns(clock) + POLL_NS;
    do {
        struct tier_fetch *f = pop(&t->fetches.steppable);
        struct record *value = tier__load_step(f->loader, &f->transient_bytes);
        if (value != NULL)
            finish(t, f, value);
        else
            queue_if_steppable(f);
    } while (tier_pending(t) && clock_mono_ns(clock) < until_ns);
    start_reads(&t->fetches);
}

/* ---- Pins, which keep a loaded value in memory */

static struct tier_fetch *find(const struct fetches *all, const struct db_key *key)
{
    struct tier_fetch *f = first_near(all, key->hash);
    while (f != NULL && (f->key.db != key->db || !bytes_equal(f->key.name, key->name)))
        f = f->next;
    return f;
}

static struct tier_fetch *fetch_of(struct tier *t, const struct db_key *key)
{
    struct fetches *all = &t->fetches;
    struct tier_fetch *f = find(all, key);
    if (f != NULL) return f;
    if (all->count == all->chains_count) resize(all, all->count == 0 ? CHAINS_MIN : all->count * 2);
    f = mem_alloc(MEM_EXEC, sizeof *f);
    *f = (struct tier_fetch){.tier = t, .key = *key};
    insert(all, f);
    all->count++;
    return f;
}

/* Switches to this shard's allocator, because the caller may be in the middle of a script that last
 * used another shard's. */
void tier_pin(struct tier *t, const struct db_key *key, struct tier_pin *p)
{
    struct slab *own = slab_use(t->shard->slab);
    struct tier_fetch *f = p->fetch = fetch_of(t, key);
    if (f->waiting == NULL) aim_at(f, db_peek(t->shard->ks, &f->key));
    f->pins++;
    p->next = f->waiting;
    f->waiting = p;
    start_reads(&t->fetches);
    (void)slab_use(own);
}

/* True if a value that was loaded and only read should be dropped from memory again, because memory
 * is short. Its bytes are still on disk. So reads cannot push the node over its limit, even when
 * the disk is full. Nor can they leave a workspace above its quota with values that were offloaded under
 * other limits. */
static bool is_to_be_dropped(const struct tier *t, const struct tier_fetch *f)
{
    const struct keyspace *ks = t->shard->ks;
    return f->unchanged != NULL && db_peek(ks, &f->key) == f->unchanged &&
           !db_walk_holds(ks, f->unchanged) &&
           (t->is_tight || tier__takes_all() || spill__strands(t, f->unchanged));
}

void tier_unpin(struct tier *t, struct tier_pin *p)
{
    struct tier_fetch *f = p->fetch;
    if (--f->pins > 0) return;
    struct tier_fetch **link = chain_of(&t->fetches, f->key.hash);
    while (*link != f)
        link = &(*link)->next;
    *link = f->next;
    if (--t->fetches.count == 0 && t->fetches.chains_count > CHAINS_MIN * 16)
        resize(&t->fetches, CHAINS_MIN);
    if (is_to_be_dropped(t, f)) {
        tier__make_cold(t, &f->key, f->unchanged, f->stub);
    } else {
        tier__add_missed(t, f->transient_bytes);
        stub_free(f->stub);
    }
    tier__add_transient(-f->transient_bytes);
    mem_free(MEM_EXEC, f, sizeof *f);
    tier__may_find(t);
}

/* ---- Fetches for background work. The work asks again in each slice, and the value stays pinned
 * until it stops asking. The pinned values get a share of the free memory, and further reads are put off. */

struct background_pin {
    struct tier_pin pin;
    int64_t bytes; /* Until the value is loaded, this is the most that it can take. */
};

static void count_pin(struct fetches *all, struct tier_pin *p, int64_t bytes)
{
    struct background_pin *b = container_of(p, struct background_pin, pin);
    all->background_bytes += bytes - b->bytes;
    b->bytes = bytes;
}

static int64_t background_share(const struct tier *t)
{
    return max_i64(headroom_lately() / BACKGROUND_PART, BACKGROUND_BYTES_MIN) / t->shard->count;
}

static void linger(struct tier_pin *p)
{
    struct tier *t = p->fetch->tier;
    count_pin(&t->fetches, p, p->fetch->transient_bytes);
    t->fetches.background_reads--;
    t->fetches.has_loaded = true;
    p->fetch->is_wanted = true;
    p->next = t->fetches.lingering;
    t->fetches.lingering = p;
    if (!timer_armed(&t->fetches.sweep))
        reactor_arm(&t->shard->reactor, &t->fetches.sweep, LINGER_MS);
}

/* Implements db_prefetch_value(). The caller may be another shard's thread. */
bool fetch__in_background(struct db_tier *plug, const struct db_key *key, bool is_needed)
{
    struct tier *t = tier__of(plug);
    struct fetches *all = &t->fetches;
    struct tier_fetch *f = find(all, key);
    const struct record *r = db_peek(t->shard->ks, key);
    if (f != NULL) f->is_wanted = true;
    if (r == NULL || !record_is_cold(r)) return true;
    if (f != NULL && f->waiting != NULL) return false;
    if (is_needed && all->is_spent) return true;
    if (all->background_bytes - (is_needed ? all->extra_bytes : 0) >= background_share(t)) {
        if (!all->has_put_off || all->has_changed) reactor_wake(&t->shard->reactor);
        all->has_put_off = true;
        all->has_stalled |= is_needed;
        return false;
    }
    struct background_pin *b = mem_alloc(MEM_EXEC, sizeof *b);
    *b = (struct background_pin){.pin.ready = linger};
    count_pin(all, &b->pin, (int64_t)cold_loaded_bytes(r));
    all->background_reads++;
    tier_pin(t, key, &b->pin);
    reactor_wake(&t->shard->reactor);
    return false;
}

static bool is_unwanted(const struct tier_fetch *f)
{
    return !f->is_wanted;
}

static bool is_changed(const struct tier_fetch *f)
{
    return f->unchanged == NULL;
}

static void release_pins(struct tier *t, bool (*is_done)(const struct tier_fetch *f))
{
    for (struct tier_pin **link = &t->fetches.lingering, *p; (p = *link) != NULL;) {
        if (!is_done(p->fetch)) {
            link = &p->next;
            continue;
        }
        *link = p->next;
        count_pin(&t->fetches, p, 0);
        t->fetches.extra_bytes = 0;
        t->fetches.is_spent = false;
        tier_unpin(t, p);
        mem_free(MEM_EXEC, p, sizeof(struct background_pin));
    }
}

/* A replica is done with a value once it has changed it, so its next reads need not wait for a sweep. */
static void release_changed(struct tier *t)
{
    t->fetches.has_changed = false;
    release_pins(t, is_changed);
}

void fetch__sweep(struct timer *timer)
{
    struct tier *t = container_of(timer, struct tier, fetches.sweep);
    struct fetches *all = &t->fetches;
    int64_t before = all->background_bytes;
    release_pins(t, is_unwanted);
    /* Work that kept asking for all its values, and got no new one, needs more of them at once. */
    if (all->has_stalled && all->background_reads == 0 && !all->has_loaded &&
        all->background_bytes == before) {
        all->extra_bytes = before;
        all->is_spent =
            before > 0 && !headroom_has((size_t)before * t->shard->count + headroom_reserve());
    }
    all->has_put_off = all->has_stalled = all->has_loaded = false;
    for (struct tier_pin *p = all->lingering; p != NULL; p = p->next)
        p->fetch->is_wanted = false;
    if (all->lingering != NULL) reactor_arm(&t->shard->reactor, timer, LINGER_MS);
}
