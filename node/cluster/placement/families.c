/* node/cluster/placement/families.c: counts the requests across nodes by the family of their keys
 * (families.h). The table is small, and the least active family makes room for a new one. */
#include "node/cluster/placement/families.h"

#include "node/cluster/member/cluster.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/clock.h"
#include "shard/base/crc.h"

#define WINDOW_REQUESTS_MIN 15u
/* Distance makes requests few, so fewer suffice if they have taken this long together. */
#define SLOW_REQUESTS_MIN 3u
#define SLOW_US_MIN 1000000u
/* A rule saves a pipeline only a round trip, so this many count as one request. */
#define PIPELINES_PER_REQUEST 10u
#define POP_WEIGHT 8u

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct family families[FAMILIES_MAX];

/* A pop is a surer sign of a queue than a removal, which an index needs too. Removing a range is how
 * a cache or a session store prunes its index, and is no sign at all. */
static uint8_t weigh_taking(const struct cmd_spec *spec)
{
    if (!(spec->flags & CMD_WRITE) || !(spec->acl & (ACL_LIST | ACL_SORTEDSET | ACL_STREAM)))
        return 0;
    if (strcasestr(spec->name, "pop") != NULL || strcasestr(spec->name, "move") != NULL ||
        strcasestr(spec->name, "xack") != NULL)
        return POP_WEIGHT;
    return strcasestr(spec->name, "rem") != NULL && strcasestr(spec->name, "range") == NULL;
}

void families_add_command(struct family_use *use, const struct request *rq, const uint32_t *key_at,
                          uint32_t keys)
{
    const struct slotmap *m = worker_self()->map;
    if (keys > 0 && rq->spec->spread != SPREAD_SCRIPT) {
        use->writes |= (rq->spec->flags & CMD_WRITE) != 0;
        use->has_structure |= !(rq->spec->acl & (ACL_STRING | ACL_KEYSPACE));
        use->takes |= weigh_taking(rq->spec);
    }
    for (uint32_t i = 0; i < keys && (use->kinship.keys == 0 || use->kinship.len > 0); i++) {
        struct bytes key = rq->argv[key_at[i]];
        uint16_t group = m->group_of[slot_of_key(key)];
        if (use->kinship.keys == 0) use->group = group;
        if (use->kinship.keys < COUNT_OF(use->hashes))
            use->hashes[use->kinship.keys] = (uint32_t)crc64(0, key.data, key.len);
        use->is_apart |= group != use->group;
        kinship_add(&use->kinship, key);
    }
}

static uint64_t activity_of(const struct family *f)
{
    return f->name.len == 0 ? 0 : 1u + (uint64_t)f->now.requests + f->last.requests;
}

static struct family *find_or_add(const struct rule_text *name)
{
    struct family *least = families;
    for (struct family *f = families; f < families + FAMILIES_MAX; f++) {
        if (bytes_equal(family_name(f), rule_bytes(name))) return f;
        if (activity_of(f) < activity_of(least)) least = f;
    }
    *least = (struct family){.name = *name};
    return least;
}

/* Returns how many of the keys are recent ones, and makes the others so. */
static uint32_t count_recent(struct family *f, const uint32_t *hashes, uint32_t count)
{
    uint32_t known = 0, before = f->newest;
    for (uint32_t i = 0; i < count; i++) {
        uint32_t age = 0;
        while (age < COUNT_OF(f->recent) &&
               f->recent[(f->newest - age) % COUNT_OF(f->recent)] != hashes[i])
            age++;
        if (age == COUNT_OF(f->recent))
            f->recent[++f->newest % COUNT_OF(f->recent)] = hashes[i];
        else /* A key that this request names twice is no more recent for that. */
            known += age >= f->newest - before;
    }
    return known;
}

void families_note(const struct family_use *use, uint64_t spent_us)
{
    if (!use->is_apart) return;
    struct rule_text name = kinship_family(&use->kinship);
    uint32_t count =
        use->kinship.keys < COUNT_OF(use->hashes) ? use->kinship.keys : COUNT_OF(use->hashes);
    if (name.len == 0) return;
    (void)pthread_mutex_lock(&lock);
    struct family *f = find_or_add(&name);
    f->requests++;
    f->spent_us += spent_us;
    f->now.spent_us += spent_us;
    f->now.requests++;
    f->now.pipelines += use->is_pipeline;
    if (use->has_structure) {
        uint32_t known = count_recent(f, use->hashes, count);
        f->has_structure |= !use->is_pipeline || f->streak > 0;
        f->now.structures++;
        f->now.writes += use->writes;
        f->takes += use->is_pipeline ? 0 : use->takes; /* A cache trims its index like that. */
        f->now.repeats += known > 0;
        f->now.whole_repeats += known == count;
    }
    (void)pthread_mutex_unlock(&lock);
}

void families_add_to_pipeline(struct family_pipeline *p, const struct conn *c,
                              const struct request *rq, bool is_first, bool is_last)
{
    uint32_t keys = p->use.kinship.keys;
    if (c->commands == p->command) return; /* The request has had to wait, and is admitted again. */
    bool follows = keys > 0 && keys < COUNT_OF(p->use.hashes) && c->commands == p->command + 1;
    if (!follows && keys > 0) *p = (struct family_pipeline){.is_whole = false};
    p->command = c->commands;
    if (!follows && !is_first) return;
    if (!follows) p->began_ticks = clock_ticks();
    p->is_whole = is_last;
    families_add_command(&p->use, rq, &(uint32_t){(uint32_t)rq->spec->keys.first}, 1);
}

void families_end_pipeline(struct family_pipeline *p)
{
    p->use.is_pipeline = true;
    if (p->use.is_apart)
        families_note(&p->use, clock_ticks_to_ns(clock_ticks() - p->began_ticks) / 1000);
    *p = (struct family_pipeline){.command = p->command};
}

static void add_refused(struct conn *c, const struct request *rq, void *use)
{
    struct arena *arena = &c->worker->args;
    struct arena_mark mark = arena_mark(arena);
    uint32_t *at = arena_alloc(arena, rq->argc * sizeof *at);
    families_add_command(use, rq, at, spec_key_positions(rq->spec, rq->argv, rq->argc, at));
    arena_rewind(arena, mark);
}

void families_note_refused(struct conn *c, const struct request *rq)
{
    struct family_use use = {.is_apart = true, .has_structure = true};
    add_refused(c, rq, &use);
    multi_each_of_exec(c, rq, add_refused, &use);
    use.writes = false; /* It has written nothing, so it leads to advice and not to a rule. */
    families_note(&use, 0);
}

const char *family_lacks(const struct family *f)
{
    const struct family_window *w = &f->last;
    uint32_t weight = w->requests - w->pipelines + w->pipelines / PIPELINES_PER_REQUEST;
    if (w->spent_us < SLOW_US_MIN ? weight < WINDOW_REQUESTS_MIN : w->requests < SLOW_REQUESTS_MIN)
        return "it has few such requests now";
    if (w->structures < w->requests / 2)
        return "most of these requests use only strings, like a cache";
    if (w->writes < w->requests / 4) return "most of these requests write nothing";
    /* A queue has keys that most requests use. A key for each job shows that a worker is running. */
    bool is_fixed = w->whole_repeats >= w->requests - w->requests / 5;
    bool is_queue = w->repeats >= w->requests / 2 && f->takes > f->requests / 20;
    return is_fixed || is_queue ? NULL : "it has ever new keys, like a data set that grows";
}

void families_end_window(void)
{
    (void)pthread_mutex_lock(&lock);
    for (struct family *f = families; f < families + FAMILIES_MAX; f++) {
        f->last = f->now;
        f->now = (struct family_window){.requests = 0};
        f->streak = family_lacks(f) == NULL ? f->streak + 1 : 0;
    }
    (void)pthread_mutex_unlock(&lock);
}

uint32_t families_list(struct family out[FAMILIES_MAX])
{
    uint32_t count = 0;
    (void)pthread_mutex_lock(&lock);
    for (const struct family *f = families; f < families + FAMILIES_MAX; f++)
        if (f->name.len > 0) out[count++] = *f;
    (void)pthread_mutex_unlock(&lock);
    return count;
}

void families_start_over(struct bytes name)
{
    (void)pthread_mutex_lock(&lock);
    for (struct family *f = families; f < families + FAMILIES_MAX; f++)
        if (rule_includes(name, family_name(f))) f->streak = 0;
    (void)pthread_mutex_unlock(&lock);
}
