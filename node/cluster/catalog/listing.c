/* node/cluster/catalog/listing.c: lists this node's indexes, libraries, workspaces and so on as
 * definitions, on worker 0. Every shard has all of them, so worker 0 has the engines of its own
 * shard write them out as records, as they do for a checkpoint. */
#include "engines/engines.h"
#include "engines/search/records.h"
#include "engines/temporal/temporal.h"
#include "engines/workspace/records.h"
#include "node/cluster/catalog/catalog_priv.h"
#include "shard/exec/engines.h"
#include "shard/script/library.h"

struct listing {
    struct defs *out;
    struct arena *arena;
    /* The set being collected. A set arrives in many consecutive engine records. */
    enum def_kind kind;
    struct bytes set;
    struct buf members;
};

static struct bytes keep(struct listing *l, struct bytes text)
{
    void *copy = arena_alloc(l->arena, text.len + 1);
    if (text.len > 0) memcpy(copy, text.data, text.len);
    return bytes_view(copy, text.len);
}

static void end_set(struct listing *l)
{
    if (l->members.len == 0) return;
    (void)defs_change_set(l->out, NULL, l->kind, l->set, (const void *)l->members.data,
                          (uint32_t)(l->members.len / sizeof(struct bytes)), true);
    l->members.len = 0;
}

static void add_member(struct listing *l, enum def_kind kind, struct bytes set, struct bytes member)
{
    if (kind != l->kind || !bytes_equal(set, l->set)) {
        end_set(l);
        l->kind = kind;
        l->set = keep(l, set);
    }
    buf_add(&l->members, &member, sizeof member);
}

static void add_words(struct listing *l, enum def_kind kind, const struct bytes *words,
                      uint32_t count)
{
    defs_add(l->out, def_new(def_key(kind, words[0]), words, count));
}

static void add_search_record(struct listing *l, uint32_t kind, const struct bytes *v,
                              uint32_t count)
{
    if (kind == RECORD_DEFINE) add_words(l, DEF_INDEX, v, count);
    if (kind == RECORD_ALIAS) add_words(l, DEF_ALIAS, v, count);
    for (uint32_t i = 1; kind == RECORD_WORDS && i < count; i++)
        add_member(l, DEF_WORDS, v[0], keep(l, v[i]));
    for (uint32_t i = 2; kind == RECORD_SYNONYMS && i < count; i++)
        add_member(l, DEF_SYNONYMS, v[0], synonym_member(v[1], v[i], l->arena));
    for (uint32_t i = 2; kind == RECORD_SYNONYM_PAIRS && i < count; i += 2)
        add_member(l, DEF_SYNONYMS, v[0], synonym_member(v[i - 1], v[i], l->arena));
}

static void add_record(void *listing, uint8_t engine, const struct engine_record *u)
{
    struct listing *l = listing;
    /* Skip definitions outside database 0. They predate cluster mode and stay local to their
     * group. */
    if (u->db != 0) return;
    if (engine == ENGINE_ID(search) && u->argc >= 2)
        add_search_record(l, u->kind, u->args + 1, u->argc - 1);
    if (engine == ENGINE_ID(workspace) && u->kind == WORKSPACE_RECORD_DEFINE)
        defs_add(l->out, tenants__def_of(u));
    /* A rule with a fourth argument belongs to an index and is created with it. */
    if (engine == ENGINE_ID(temporal) && u->kind == TEMPORAL_RULE && u->argc == 3)
        add_words(l, DEF_RULE, u->args, 2);
}

static void add_library(void *out, const struct library *l)
{
    defs_add(out, functions__def_of(l));
}

void listing__add(const struct shard *s, struct defs *out)
{
    struct listing l = {.out = out, .arena = &worker_self()->args, .members.tag = MEM_CLUSTER};
    struct arena_mark mark = arena_mark(l.arena);
    engines_restate(s, add_record, &l);
    end_set(&l);
    buf_free(&l.members);
    arena_rewind(l.arena, mark);
    libraries_each(add_library, out);
}
