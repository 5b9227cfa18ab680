/* node/cluster/placement/families.c: samples the requests across nodes, and counts them by the family of
 * their keys (families.h). The table is small, and the least active family makes room for a new one. */
#include "node/cluster/placement/families.h"

#include "node/cluster/member/cluster.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/clock.h"
#include "shard/base/scope.h"

/* Placement saves a pipeline only a round trip, so this many count as one request. */
#define PIPELINES_PER_REQUEST 10u
#define PIPELINE_COMMANDS_MAX 8u
#define POP_WEIGHT 8u
/* A window's sample takes only so much of each kind of request, so that rare kinds are seen too. */
#define KINDS 64u
#define KIND_BYTES 2048u
#define WINDOW_BYTES 12288u

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct family families[FAMILIES_MAX];
static struct buf windows[SAMPLE_WINDOWS + 1]; /* The first one is open. */
static struct kind {
    uint32_t seen, taken, bytes;
} kinds[KINDS];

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

uint32_t families_add_key(struct family_use *use, struct bytes key)
{
    const struct slotmap *m = worker_self()->map;
    struct sample *s = &use->sample;
    uint16_t slot = slot_of_key(key);
    for (uint32_t i = 0; i < s->keys; i++)
        if (use->slots[i] == slot) return i;
    if (s->keys == SAMPLE_KEYS_MAX || key.len > UINT8_MAX ||
        s->names_len + 1 + key.len > sizeof use->names || scope_of(key).len > 0)
        return SAMPLE_KEYS_MAX;
    use->names[s->names_len] = (uint8_t)key.len;
    if (key.len > 0) memcpy(use->names + s->names_len + 1, key.data, key.len);
    s->names_len = (uint16_t)(s->names_len + 1 + key.len);
    use->slots[s->keys] = slot;
    use->is_apart |= m->group_of[slot] != m->group_of[use->slots[0]];
    return s->keys++;
}

void families_add_command(struct family_use *use, const struct request *rq, const uint32_t *key_at,
                          uint32_t keys)
{
    const struct cmd_spec *spec = rq->spec;
    struct sample *s = &use->sample;
    bool is_volatile = false;
    use->commands++;
    if (keys == 0 || s->keys == SAMPLE_KEYS_MAX) return;
    if (spec->spread != SPREAD_SCRIPT) {
        s->has_structure |= !(spec->acl & (ACL_STRING | ACL_KEYSPACE));
        s->takes |= weigh_taking(spec);
        is_volatile = (spec->acl & ACL_STRING) ||
                      ((spec->acl & ACL_KEYSPACE) && strcasestr(spec->name, "expire") != NULL);
    }
    for (uint32_t i = 0; i < keys && s->keys < SAMPLE_KEYS_MAX; i++)
        s->volatiles |= (uint32_t)is_volatile << families_add_key(use, rq->argv[key_at[i]]);
}

static struct family *find_or_add(const struct rule_text *name)
{
    struct family *least = families;
    for (struct family *f = families; f < families + FAMILIES_MAX; f++) {
        if (bytes_equal(family_name(f), rule_bytes(name))) return f;
        if (f->activity + (f->name.len > 0) < least->activity + (least->name.len > 0)) least = f;
    }
    *least = (struct family){.name = *name};
    return least;
}

/* Requests of a kind have first keys that begin with the same letters, and about as many keys. */
static uint8_t kind_of(const struct family_use *use)
{
    struct bytes first = sample_next_name(&(const uint8_t *){use->names});
    uint32_t hash = (use->sample.keys > 2) + 2u * use->is_pipeline + 4u * use->sample.takes;
    for (size_t i = 0, words = 0, word = 0; i < first.len && words < 2; i++) {
        if (first.data[i] >= '0' && first.data[i] <= '9') break;
        word = word * 31 + first.data[i];
        if (!rule_is_in_word(first.data[i]) && ++words > 0) hash = hash * 31 + (uint32_t)word;
    }
    return (uint8_t)(hash * 0x9e3779b1u >> 26) % KINDS;
}

static void take_sample(const struct family_use *use, struct sample s)
{
    struct kind *k = &kinds[s.kind];
    k->seen++;
    if (k->bytes >= KIND_BYTES || windows->len >= WINDOW_BYTES) return;
    k->taken++;
    k->bytes += (uint32_t)sizeof s + s.names_len;
    windows->tag = MEM_CLUSTER;
    buf_add(windows, &s, sizeof s);
    buf_add(windows, use->names, s.names_len);
}

static void note(const struct family_use *use, uint64_t spent_us, bool has_run)
{
    struct kinship kinship = {.keys = 0};
    struct sample s = use->sample;
    for (const uint8_t *names = use->names; kinship.keys < s.keys;)
        kinship_add(&kinship, sample_next_name(&names));
    struct rule_text name = kinship_family(&kinship);
    s.weight = use->is_pipeline ? 1.0f / PIPELINES_PER_REQUEST : 1;
    s.takes = use->is_pipeline ? 0 : s.takes; /* A cache trims its index like that. */
    s.spent_us = spent_us < UINT32_MAX ? (uint32_t)spent_us : UINT32_MAX;
    s.kind = kind_of(use);
    (void)pthread_mutex_lock(&lock);
    struct family *f = name.len > 0 ? find_or_add(&name) : families + FAMILIES_MAX;
    s.family = (uint8_t)(f - families);
    if (name.len > 0) {
        f->requests++;
        f->activity++;
        f->spent_us += spent_us;
        f->needs_advice |= !has_run || (s.has_structure && !use->is_pipeline);
    }
    if (has_run) take_sample(use, s);
    (void)pthread_mutex_unlock(&lock);
}

void families_note(const struct family_use *use, uint64_t spent_us)
{
    if (use->is_apart) note(use, spent_us, true);
}

void families_add_to_pipeline(struct family_pipeline *p, const struct conn *c,
                              const struct request *rq, bool is_first, bool is_last)
{
    uint32_t commands = p->use.commands;
    if (c->commands == p->command) return; /* The request has had to wait, and is admitted again. */
    bool follows =
        commands > 0 && commands < PIPELINE_COMMANDS_MAX && c->commands == p->command + 1;
    if (!follows && commands > 0) *p = (struct family_pipeline){.is_whole = false};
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
    struct family_use use = {.commands = 0};
    add_refused(c, rq, &use);
    multi_each_of_exec(c, rq, add_refused, &use);
    if (use.sample.keys > 0) note(&use, 0, false); /* It leads only to advice. */
}

void families_end_window(void)
{
    struct sample s;
    (void)pthread_mutex_lock(&lock);
    for (size_t at = 0; at < windows->len; at += sizeof s + s.names_len) {
        memcpy(&s, windows->data + at, sizeof s);
        s.weight *= (float)kinds[s.kind].seen / (float)kinds[s.kind].taken;
        memcpy(windows->data + at, &s, sizeof s);
    }
    buf_free(&windows[SAMPLE_WINDOWS]);
    memmove(windows + 1, windows, SAMPLE_WINDOWS * sizeof *windows);
    *windows = (struct buf){.tag = MEM_CLUSTER};
    memset(kinds, 0, sizeof kinds);
    for (struct family *f = families; f < families + FAMILIES_MAX; f++)
        f->activity /= 2;
    (void)pthread_mutex_unlock(&lock);
}

void families_copy_samples(struct buf *out)
{
    struct sample s;
    (void)pthread_mutex_lock(&lock);
    for (uint8_t age = SAMPLE_WINDOWS; age-- > 0;)
        for (struct bytes rest = buf_bytes(&windows[age + 1]), names;
             bytes_take_into(&rest, &s, sizeof s) && bytes_take(&rest, s.names_len, &names);) {
            s.age = age;
            buf_add(out, &s, sizeof s);
            buf_add_bytes(out, names);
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

void families_judge(uint32_t family, const char *verdict, bool is_together)
{
    if (family == FAMILIES_MAX) return;
    (void)pthread_mutex_lock(&lock);
    families[family].verdict = verdict;
    families[family].needs_advice &= !is_together;
    (void)pthread_mutex_unlock(&lock);
}
