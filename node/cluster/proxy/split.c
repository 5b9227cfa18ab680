/* node/cluster/proxy/split.c: splits a multi-key command such as MGET, MSET or DEL into one command per
 * group, on the client's worker. It splits by slot where a node would refuse keys of several
 * slots. */
#include <stdio.h>

#include "node/cluster/proxy/proxy_priv.h"
#include "node/core/commands.h"

static_assert(TOPOLOGY_NODES_MAX < SLOTMAP_NONE % SLOT_COUNT, "each group has an entry of its own");

job_merge *split__merge_of(const struct cmd_spec *spec)
{
    /* Use the original spec: in a workspace the spec is a copy with a different spread. */
    spec = commands_by_id(spec->id);
    if (spec->keys.first != 1 || spec->keys.last >= 0) return NULL;
    if (spec->spread == SPREAD_SUM) return replies__sum;
    if (spec->spread == SPREAD_GATHER || (spec->traits & TRAIT_REPLIES_BY_KEY))
        return replies__by_key;
    return spec->spread == SPREAD_ALL_OK ? replies__first : NULL;
}

const char *split__refusal(const struct request *rq)
{
    static _Thread_local char error[128];
    if (((int64_t)rq->argc + rq->spec->keys.last) % rq->spec->keys.step == 0) return NULL;
    (void)snprintf(error, sizeof error, "ERR wrong number of arguments for '%s' command",
                   commands_full_name(rq->spec));
    return error;
}

/* Returns the index of the piece for a key of that slot, and adds the piece if it is new. An entry of
 * the table counts only if its piece points back to it, so the table is never cleared. */
static uint32_t piece_for(struct pieces *all, uint16_t *table, uint16_t slot, uint32_t entry)
{
    if (table[entry] >= all->count || all->piece[table[entry]].entry != entry) {
        table[entry] = (uint16_t)all->count;
        all->piece[all->count++] = (struct piece){.keys.slot = slot, .entry = entry};
    }
    all->piece[table[entry]].keys.several |= all->piece[table[entry]].keys.slot != slot;
    return table[entry];
}

struct pieces split__deal(struct worker *w, const struct slotmap *by_group,
                          const struct request *rq, struct arena *arena)
{
    struct proxy_worker *pw = module_state(w, proxy);
    uint32_t step = (uint32_t)rq->spec->keys.step, trailing = (uint32_t)(-rq->spec->keys.last - 1);
    uint32_t keys = (rq->argc - 1 - trailing) / step;
    size_t most = by_group != NULL ? by_group->groups_count + 1u : SLOT_COUNT;
    struct pieces all = {.piece =
                             arena_alloc(arena, (keys < most ? keys : most) * sizeof *all.piece),
                         .of_key = arena_alloc(arena, keys * sizeof *all.of_key),
                         .keys = keys};
    if (pw->split_table == NULL) pw->split_table = mem_zalloc(MEM_CLUSTER, SPLIT_TABLE_BYTES);
    for (uint32_t k = 0; k < keys; k++) {
        uint16_t slot = slot_of_key(rq->argv[1 + k * step]);
        uint32_t entry = by_group != NULL ? by_group->group_of[slot] % SLOT_COUNT : slot;
        all.piece[all.of_key[k] = piece_for(&all, pw->split_table, slot, entry)].argc += step;
    }
    for (struct piece *p = all.piece; p < all.piece + all.count; p++) {
        p->argv = arena_alloc(arena, (1 + p->argc + trailing) * sizeof *p->argv);
        p->argv[0] = rq->argv[0];
        memcpy(p->argv + 1 + p->argc, rq->argv + rq->argc - trailing, trailing * sizeof *p->argv);
        p->argc = 1;
    }
    for (uint32_t i = 0; i < keys * step; i++) {
        struct piece *p = &all.piece[all.of_key[i / step]];
        p->argv[p->argc++] = rq->argv[1 + i];
    }
    for (uint32_t i = 0; i < all.count; i++)
        all.piece[i].argc += trailing;
    return all;
}

/* ---- Forwarding the pieces, which is not atomic. */

void split__start(struct conn *c, const struct request *rq)
{
    struct worker *w = c->worker;
    struct arena_mark mark = arena_mark(&w->args);
    bool by_group = cluster_crosses_slots() && w->map->marks_count == 0;
    struct pieces all = split__deal(w, by_group ? w->map : NULL, rq, &w->args);
    struct proxy_job *j =
        job__new(c, JOB_HAS_RECEIPT | job__flags_of_merged(rq->spec), split__merge_of(rq->spec));
    proxy__count(w, WAY_SPLIT);
    size_t bytes = all.keys * sizeof *all.of_key;
    j->split = rq->spec;
    j->keys = all.keys;
    j->fragment_of = memcpy(mem_alloc(MEM_REPLY, bytes), all.of_key, bytes);
    for (const struct piece *p = all.piece; p < all.piece + all.count; p++)
        fragment__add_command(job__add(j, p->keys), p->argv, p->argc);
    arena_rewind(&w->args, mark);
    job__submit(j);
}

/* Splits a fragment into one fragment per slot. The original keeps the keys of its first slot. */
static void split_by_slot(struct proxy_job *j, uint32_t index)
{
    struct worker *w = j->client->worker;
    struct arena_mark mark = arena_mark(&w->args);
    struct fragment *f = &j->fragments[index];
    struct buf request = f->request;
    struct request rq = fragment__parse(f, &w->args);
    struct pieces all = split__deal(w, NULL, &rq, &w->args);
    for (uint32_t k = 0, *piece = all.of_key; k < j->keys; k++)
        if (j->fragment_of[k] == index && *piece++ > 0)
            j->fragment_of[k] = j->count + piece[-1] - 1;
    buf_init(&f->request, MEM_REPLY);
    f->commands = 0;
    f->several = false;
    for (const struct piece *p = all.piece; p < all.piece + all.count; p++)
        fragment__add_command(p == all.piece ? f : job__add(j, p->keys), p->argv, p->argc);
    buf_free(&request);
    arena_rewind(&w->args, mark);
}

void split__again(struct proxy_job *j)
{
    for (uint32_t i = 0, count = j->count; i < count; i++) {
        const struct fragment *f = &j->fragments[i];
        if (f->several && f->state == FRAGMENT_UNSENT && !f->inquires &&
            reply_is(&f->reply, "-TRYAGAIN"))
            split_by_slot(j, i);
    }
}
