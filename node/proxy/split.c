/* node/proxy/split.c: splits a multi-key command such as MGET, MSET or DEL into one command per
 * group, on the client's worker. It splits by slot where a node would refuse keys of several
 * slots. */
#include <stdio.h>

#include "node/commands.h"
#include "node/proxy/proxy_priv.h"

static job_merge *merge_of(const struct cmd_spec *spec)
{
    /* Use the original spec: in a workspace the spec is a copy with a different spread. */
    spec = commands_by_id(spec->id);
    if (spec->spread == SPREAD_SUM) return replies__sum;
    if (spec->spread == SPREAD_GATHER || (spec->traits & TRAIT_REPLIES_BY_KEY))
        return replies__by_key;
    return spec->spread == SPREAD_ALL_OK ? replies__first : NULL;
}

bool split__is_possible(const struct request *rq)
{
    return merge_of(rq->spec) != NULL && rq->spec->keys.first == 1 && rq->spec->keys.last < 0;
}

/* ---- The scratch table, which finds the fragment of a slot or group. */

static uint16_t *table_of(const struct proxy_job *j)
{
    struct proxy_worker *pw = part_state(j->client->worker, proxy);
    if (pw->fragment_of_slot == NULL)
        pw->fragment_of_slot =
            mem_zalloc(MEM_CLUSTER, SPLIT_TABLE_SIZE * sizeof *pw->fragment_of_slot);
    return pw->fragment_of_slot;
}

/* Returns the index of the fragment for a key of that slot, creating the fragment if necessary. */
static uint32_t fragment_for(struct proxy_job *j, uint16_t slot, bool by_group)
{
    uint16_t group = j->map->group_of[slot];
    by_group = by_group && group != SLOTMAP_NONE && !route__is_migrating(j->map, slot);
    uint16_t *entry = &table_of(j)[by_group ? SLOT_COUNT + group : slot];
    if (*entry == 0) {
        (void)job__add(j, slot);
        *entry = (uint16_t)j->count;
    }
    j->fragments[*entry - 1].several |= j->fragments[*entry - 1].slot != slot;
    return *entry - 1u;
}

static void reset_table(struct proxy_job *j)
{
    uint16_t *table = table_of(j);
    for (const struct fragment *f = j->fragments; f < j->fragments + j->count; f++) {
        uint16_t group = j->map->group_of[f->slot];
        table[f->slot] = 0;
        if (group != SLOTMAP_NONE) table[SLOT_COUNT + group] = 0;
    }
}

/* ---- Distributing a command's keys over fragments. */

static void add_words(struct fragment *f, const struct bytes *words, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        reply_bulk(&(struct reply){.out = &f->request, .proto = 2}, words[i]);
}

/* Returns the number of arguments after the keys, which every fragment repeats. */
static uint32_t trailing_of(const struct cmd_spec *spec)
{
    return (uint32_t)(-spec->keys.last - 1);
}

/* Distributes the command's keys over fragments, and writes each fragment's command. Stores each
 * key's fragment index in `owners_out`. */
static void deal(struct proxy_job *j, const struct bytes *argv, uint32_t argc, bool by_group,
                 uint32_t *owners_out)
{
    uint32_t step = (uint32_t)j->split->keys.step, trailing = trailing_of(j->split);
    uint32_t keys = (argc - 1 - trailing) / step;
    for (uint32_t k = 0; k < keys; k++) {
        owners_out[k] = fragment_for(j, slot_of_key(argv[1 + k * step]), by_group);
        j->fragments[owners_out[k]].keys++;
    }
    reset_table(j);
    for (uint32_t k = 0; k < keys; k++) {
        struct fragment *f = &j->fragments[owners_out[k]];
        if (f->commands == 0) {
            f->commands = 1;
            reply_array(&(struct reply){.out = &f->request, .proto = 2},
                        1 + f->keys * step + trailing);
            add_words(f, argv, 1);
        }
        add_words(f, &argv[1 + k * step], step);
        if (--f->keys == 0) add_words(f, argv + argc - trailing, trailing);
    }
}

void split__start(struct conn *c, const struct request *rq)
{
    uint32_t step = (uint32_t)rq->spec->keys.step, words = rq->argc - 1 - trailing_of(rq->spec);
    if (words % step != 0) {
        char error[128];
        (void)snprintf(error, sizeof error, "ERR wrong number of arguments for '%s' command",
                       commands_full_name(rq->spec));
        (void)route__refuse(c, rq, error);
        return;
    }
    struct proxy_job *j = job__new(c, JOB_HAS_RECEIPT, merge_of(rq->spec));
    j->split = rq->spec;
    j->keys = words / step;
    j->fragment_of = mem_alloc(MEM_REPLY, j->keys * sizeof *j->fragment_of);
    deal(j, rq->argv, rq->argc, cluster_crosses_slots(), j->fragment_of);
    job__submit(j);
}

/* Splits a fragment into one fragment per slot. The original keeps the keys of its first slot. */
static void split_by_slot(struct proxy_job *j, uint32_t index)
{
    struct arena *arena = &j->client->worker->args;
    struct arena_mark mark = arena_mark(arena);
    struct fragment *f = &j->fragments[index];
    struct buf request = f->request;
    struct resp_request parsed = fragment__parse(f);
    buf_init(&f->request, MEM_REPLY);
    f->commands = 0;
    f->several = false;
    table_of(j)[f->slot] = (uint16_t)(index + 1);
    uint32_t *owners = arena_alloc(arena, parsed.argc * sizeof *owners);
    deal(j, parsed.argv, parsed.argc, false, owners);
    for (uint32_t k = 0; k < j->keys; k++)
        if (j->fragment_of[k] == index) j->fragment_of[k] = *owners++;
    buf_free(&request);
    arena_rewind(arena, mark);
}

void split__again(struct proxy_job *j)
{
    for (uint32_t i = 0, count = j->count; i < count; i++) {
        const struct fragment *f = &j->fragments[i];
        if (f->several && f->state == FRAGMENT_UNSENT && !f->inquires &&
            proxy__begins(buf_bytes(&f->reply), "-TRYAGAIN"))
            split_by_slot(j, i);
    }
}
