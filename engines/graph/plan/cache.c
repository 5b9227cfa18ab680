/* engines/graph/plan/cache.c: the plan cache. A plan is reused until a label, type, property key or
 * index of its graph changes, or the graph has doubled or halved in size. */
#include "engines/graph/plan/cache.h"

#include "shard/base/mem.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"
#include "shard/base/xxh3.h"

/* Larger statements are not cached: they carry their data in their text, and will not repeat. */
#define CACHED_BYTES_MAX ((size_t)128 << 10)
/* No workspace pays for a shard's cache, so it gets only a small part of the process's memory. */
#define PROCESS_PART 128u
#define SMALL_GRAPH_ENTITIES 16

/* Frees a pool through a dummy context, because the query that allocated it may have ended long
 * ago. */
static void free_pool(struct gpool pool)
{
    struct gctx owner = {.scratch = pool, .bytes = SIZE_MAX};
    gctx_free(&owner);
}

void cache_release_plan(struct cached_plan *p)
{
    if (p == NULL || --p->references > 0) return;
    free_pool(p->pool);
    mem_free(MEM_EXEC, p, sizeof *p);
}

void cache_release_statement(struct cached_statement *s)
{
    if (s == NULL || --s->references > 0) return;
    for (size_t i = 0; i < CACHE_PLANS; i++)
        cache_release_plan(s->plans[i]);
    free_pool(s->pool);
    mem_free(MEM_EXEC, s, sizeof *s);
}

static void evict(struct cached_statement **place)
{
    struct cached_statement *s = *place;
    if (s == NULL) return;
    s->cache->bytes -= s->bytes;
    s->cache = NULL;
    *place = NULL;
    cache_release_statement(s);
}

void cache_clear(struct statement_cache *cache)
{
    for (size_t set = 0; set < CACHE_SETS; set++)
        for (size_t way = 0; way < CACHE_WAYS; way++)
            evict(&cache->sets[set][way]);
}

static void compile_statement(struct compiler *cc, void *arg)
{
    struct cached_statement *s = arg;
    cc->text.data = memcpy(compiler_alloc(cc, cc->text.len), cc->text.data, cc->text.len);
    s->text = cc->text;
    cypher_parse(cc, &s->statement);
    cypher_check(cc, &s->statement);
}

/* Puts the statement first in its set and takes a reference. The entry at `way` is overwritten. */
static struct cached_statement *put_first(struct cached_statement **set, size_t way,
                                          struct cached_statement *s)
{
    for (; way > 0; way--)
        set[way] = set[way - 1];
    s->references++;
    return set[0] = s;
}

static COLD struct cached_statement *new_statement(struct gctx *c, struct bytes text)
{
    struct cached_statement *s = mem_zalloc(MEM_EXEC, sizeof *s);
    s->references = 1;
    if (compiler_run(&(struct compiler){.c = c, .pool = &s->pool, .text = text}, compile_statement,
                     s))
        return s;
    cache_release_statement(s);
    return NULL;
}

/* Evicts the oldest statement of one set after another, until the cache fits its memory. */
static void trim(struct statement_cache *cache)
{
    uint64_t most = memory_budget.process_bytes / PROCESS_PART;
    while (most != 0 && cache->bytes > most) {
        struct cached_statement **set = cache->sets[cache->trims++ % CACHE_SETS];
        size_t way = CACHE_WAYS - 1;
        while (way > 0 && set[way] == NULL)
            way--;
        evict(&set[way]);
    }
}

struct cached_statement *cache_statement(struct gctx *c, struct statement_cache *cache,
                                         struct bytes text, bool *found_out)
{
    uint64_t hash = text.len < CACHED_BYTES_MAX ? xxh3(text) : 0;
    struct cached_statement **set = cache->sets[hash % CACHE_SETS];
    *found_out = true;
    for (size_t way = 0; way < CACHE_WAYS && set[way] != NULL; way++)
        if (set[way]->hash == hash && bytes_equal(set[way]->text, text))
            return put_first(set, way, set[way]);
    *found_out = false;
    size_t before = c->bytes;
    struct cached_statement *s = new_statement(c, text);
    if (s == NULL || c->bytes - before > CACHED_BYTES_MAX) return s;
    s->hash = hash;
    s->bytes = c->bytes - before;
    trim(cache);
    account_disown(s, sizeof *s);
    gpool_disown(&s->pool);
    evict(&set[CACHE_WAYS - 1]);
    s->cache = cache;
    cache->bytes += s->bytes;
    return put_first(set, CACHE_WAYS - 1, s);
}

static void compile_plan(struct compiler *cc, void *plan)
{
    plan_build(cc, plan);
}

struct cached_plan *cache_plan(struct gctx *c, struct cached_statement *s,
                               const struct gquery_options *options)
{
    uint64_t stamp = graph_schema_stamp(c->txn);
    uint64_t entities = SMALL_GRAPH_ENTITIES + graph_node_count(c->txn, GRAPH_ANY) +
                        graph_edge_count(c->txn, GRAPH_ANY);
    for (size_t i = 0; i < CACHE_PLANS && s->plans[i] != NULL; i++) {
        struct cached_plan *p = s->plans[i];
        if (p->schema_stamp != stamp || entities > 2 * p->entities || p->entities > 2 * entities)
            continue;
        if (p->plan.no_indexes != options->no_indexes ||
            p->plan.no_optimizer != options->no_optimizer)
            continue;
        p->references++;
        return p;
    }
    size_t before = c->bytes;
    struct cached_plan *p = mem_alloc(MEM_EXEC, sizeof *p);
    *p = (struct cached_plan){
        .plan = {.statement = &s->statement,
                 .no_indexes = options->no_indexes,
                 .no_optimizer = options->no_optimizer},
        .references = 1,
        .schema_stamp = stamp,
        .entities = entities,
    };
    if (!compiler_run(&(struct compiler){.c = c, .pool = &p->pool, .text = s->text}, compile_plan,
                      &p->plan)) {
        cache_release_plan(p);
        return NULL;
    }
    account_disown(p, sizeof *p);
    gpool_disown(&p->pool);
    struct cached_plan **place = &s->plans[s->plans_made++ % CACHE_PLANS];
    p->bytes = c->bytes - before;
    size_t growth = p->bytes - (*place != NULL ? (*place)->bytes : 0);
    s->bytes += growth;
    if (s->cache != NULL) s->cache->bytes += growth;
    cache_release_plan(*place);
    p->references++;
    return *place = p;
}
