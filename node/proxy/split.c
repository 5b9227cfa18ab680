/* node/proxy/split.c: splits a multi-key command such as MGET, MSET or DEL into one command per
 * slot, on the client's worker. */
#include <stdio.h>

#include "node/commands.h"
#include "node/proxy/proxy_priv.h"

static job_merge *merge_of(const struct cmd_spec *spec)
{
    if (spec->spread == SPREAD_SUM) return replies__sum;
    if (spec->spread == SPREAD_GATHER || (spec->traits & TRAIT_REPLIES_BY_KEY))
        return replies__by_key;
    return spec->spread == SPREAD_ALL_OK ? replies__first : NULL;
}

bool split__is_possible(const struct request *rq)
{
    return merge_of(rq->spec) != NULL && rq->spec->keys.first == 1 && rq->spec->keys.last < 0;
}

struct fragment *split__distribute(struct proxy_job *j, uint32_t k, uint16_t slot)
{
    assert(k < j->keys && slot < SLOT_COUNT);
    struct proxy_worker *pw = part_state(j->client->worker, proxy);
    if (pw->fragment_of_slot == NULL)
        pw->fragment_of_slot = mem_zalloc(MEM_CLUSTER, SLOT_COUNT * sizeof *pw->fragment_of_slot);
    if (j->fragment_of == NULL)
        j->fragment_of = mem_alloc(MEM_REPLY, j->keys * sizeof *j->fragment_of);
    if (pw->fragment_of_slot[slot] == 0) {
        (void)job__add(j, slot);
        pw->fragment_of_slot[slot] = (uint16_t)j->count;
    }
    j->fragment_of[k] = pw->fragment_of_slot[slot] - 1u;
    return &j->fragments[j->fragment_of[k]];
}

void split__distributed(struct proxy_job *j)
{
    struct proxy_worker *pw = part_state(j->client->worker, proxy);
    for (uint32_t i = 0; i < j->count; i++)
        pw->fragment_of_slot[j->fragments[i].slot] = 0;
}

static void add_words(struct fragment *f, const struct bytes *words, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        reply_bulk(&(struct reply){.out = &f->request, .proto = 2}, words[i]);
}

void split__by_slot(struct conn *c, const struct request *rq)
{
    uint32_t step = (uint32_t)rq->spec->keys.step;
    /* Arguments after the keys, which every fragment repeats. */
    uint32_t trailing = (uint32_t)(-rq->spec->keys.last - 1);
    if ((rq->argc - 1 - trailing) % step != 0) {
        char error[128];
        (void)snprintf(error, sizeof error, "ERR wrong number of arguments for '%s' command",
                       commands_full_name(rq->spec));
        (void)route__refuse(c, rq, error);
        return;
    }
    struct proxy_job *j = job__new(c, 0, merge_of(rq->spec));
    j->keys = (rq->argc - 1 - trailing) / step;
    for (uint32_t k = 0; k < j->keys; k++)
        split__distribute(j, k, slot_of_key(rq->argv[1 + k * step]))->keys++;
    split__distributed(j);
    for (struct fragment *f = j->fragments; f < j->fragments + j->count; f++) {
        f->commands = 1;
        buf_addf(&f->request, "*%u\r\n", 1 + f->keys * step + trailing);
        add_words(f, rq->argv, 1);
    }
    for (uint32_t k = 0; k < j->keys; k++)
        add_words(&j->fragments[j->fragment_of[k]], &rq->argv[1 + k * step], step);
    for (uint32_t i = 0; i < j->count; i++)
        add_words(&j->fragments[i], rq->argv + rq->argc - trailing, trailing);
    job__submit(j);
}
