/* node/cluster/placement/families.c: counts the requests across nodes by the family of their keys
 * (families.h). The table is small, and the least active family makes room for a new one. */
#include "node/cluster/placement/families.h"

#include "node/cluster/member/cluster.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/crc.h"

#define WINDOW_REQUESTS_MIN 15u

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct family families[FAMILIES_MAX];

void families_add_command(struct family_use *use, const struct request *rq, const uint32_t *key_at,
                          uint32_t keys)
{
    const struct slotmap *m = worker_self()->map;
    if (keys > 0 && rq->spec->spread != SPREAD_SCRIPT) {
        use->writes |= (rq->spec->flags & CMD_WRITE) != 0;
        use->has_structure |= !(rq->spec->acl & (ACL_STRING | ACL_KEYSPACE));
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
    return f->len == 0 ? 0 : 1u + (uint64_t)f->now.requests + f->last.requests;
}

static struct family *find_or_add(struct bytes name)
{
    struct family *least = families;
    for (struct family *f = families; f < families + FAMILIES_MAX; f++) {
        if (bytes_equal(family_name(f), name)) return f;
        if (activity_of(f) < activity_of(least)) least = f;
    }
    *least = (struct family){.len = (uint32_t)name.len};
    memcpy(least->name, name.data, name.len);
    return least;
}

void families_note(const struct family_use *use, uint64_t spent_us)
{
    struct bytes name = kinship_family(&use->kinship);
    uint32_t count =
        use->kinship.keys < COUNT_OF(use->hashes) ? use->kinship.keys : COUNT_OF(use->hashes);
    bool repeats = false;
    if (name.len == 0 || !use->is_apart || !use->has_structure) return;
    (void)pthread_mutex_lock(&lock);
    struct family *f = find_or_add(name);
    for (uint32_t i = 0; i < count; i++)
        repeats |= f->recent[use->hashes[i] % COUNT_OF(f->recent)] == use->hashes[i];
    for (uint32_t i = 0; i < count; i++)
        f->recent[use->hashes[i] % COUNT_OF(f->recent)] = use->hashes[i];
    f->requests++;
    f->spent_us += spent_us;
    f->now.requests++;
    f->now.writes += use->writes;
    f->now.repeats += repeats;
    (void)pthread_mutex_unlock(&lock);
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
    if (f->last.requests < WINDOW_REQUESTS_MIN) return "it has few such requests now";
    if (f->last.writes < f->last.requests / 2) return "most of these requests write nothing";
    /* Such a family is a data set, which grows, rather than a structure such as a queue. */
    return f->last.repeats < f->last.requests / 2 ? "its requests have no keys in common" : NULL;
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
        if (f->len > 0) out[count++] = *f;
    (void)pthread_mutex_unlock(&lock);
    return count;
}

void families_start_over(struct bytes name)
{
    (void)pthread_mutex_lock(&lock);
    for (struct family *f = families; f < families + FAMILIES_MAX; f++)
        if (family_has(name, family_name(f))) f->streak = 0;
    (void)pthread_mutex_unlock(&lock);
}
