/* The commands of top-k lists (TOPK.*). */
#include <stdlib.h>

#include "engines/sketch/commands.h"
#include "engines/sketch/edit.h"
#include "engines/sketch/topk.h"
#include "shard/base/minmax.h"
#include "shard/exec/element.h"
#include "shard/exec/foreign.h"

#define ERR_MISSING "TopK: key does not exist"
#define ERR_INCREMENT                                                                              \
    "TopK: increment must be an integer greater or equal to 0 and smaller or equal to 100,000"

static const struct topk *read_topk(struct exec *x)
{
    return (const struct topk *)sketch_read_existing(x, x->argv[1], TYPE_TOPK, ERR_MISSING);
}

static bool take_dimensions(struct exec *x, int64_t *width, int64_t *depth, double *decay)
{
    if (x->argc != 6) exec_reply_arity(x);
    return x->argc == 6 && exec_arg_range(x, 3, 1, UINT32_MAX, "TopK: invalid width", width) &&
           exec_arg_range(x, 4, 1, TOPK_DEPTH_MAX, "TopK: invalid depth", depth) &&
           ((num_parse_double(x->argv[5], decay) && *decay > 0 && *decay <= 1) ||
            exec_refuse(x, "TopK: invalid decay value. must be '<= 1' & '> 0'"));
}

/* The leaders and their names are saved together, as one element. */
static bool takes_leaders(struct exec *x, uint64_t k, uint64_t names_bytes)
{
    const char *refusal =
        element_refusal(x, x->argv[1], k * sizeof(struct topk_leader) + names_bytes);
    return refusal == NULL || exec_refuse(x, refusal);
}

void topk_reserve(struct exec *x)
{
    int64_t k, width = 8, depth = 7;
    double decay = 0.9;
    if (!exec_arg_range(x, 2, 1, TOPK_K_MAX, "TopK: invalid k", &k)) return;
    if (x->argc > 3 && !take_dimensions(x, &width, &depth, &decay)) return;
    if (!takes_leaders(x, (uint64_t)k, 0)) return;
    const struct topk_shape shape = {(uint32_t)k, (uint32_t)width, (uint32_t)depth, decay};
    edit_create(x, TYPE_TOPK, PAYLOAD(shape), "TopK: key already exists", "topk.reserve");
}

/* ---- Commands that count items. */

struct counted {
    struct bytes item, expelled; /* expelled.data is NULL if no item left the list. */
    struct topk_increment inc;
};

/* Collects every step-th argument as an item. If step is above 1, each item is followed by its
 * increment. */
static struct counted *take_items(struct exec *x, uint32_t step, uint32_t count)
{
    struct counted *all = arena_alloc(x->scratch, count * sizeof *all);
    for (uint32_t i = 0, at = 2; i < count; i++, at += step) {
        int64_t by = 1;
        if (step > 1 && !exec_arg_range(x, at + 1, 0, TOPK_INCREMENT_MAX, ERR_INCREMENT, &by))
            return NULL;
        if (x->argv[at].len > TOPK_NAME_BYTES_MAX) {
            reply_error(x->reply, "TopK: an item may have 64 KiB: count a hash of it instead");
            return NULL;
        }
        all[i] = (struct counted){.item = x->argv[at],
                                  .inc = {(uint32_t)by, (uint32_t)rng_next(x->rng)}};
    }
    return all;
}

static bool takes_names(struct exec *x, const struct topk *t, const struct counted *all,
                        uint32_t count)
{
    uint64_t sum = 0, longest = 0;
    for (uint32_t i = 0; i < count; i++) {
        sum += all[i].item.len;
        longest = max_u64(longest, all[i].item.len);
    }
    return takes_leaders(x, t->shape.k, t->names_bytes + min_u64(sum, t->shape.k * longest));
}

/* If memory runs out, the error ends the reply, and later items are not counted. */
static void count_items(struct exec *x, struct counted *all, uint32_t count, const char *event)
{
    struct edit e;
    uint32_t done = 0;
    if (all == NULL || !edit_open_existing(&e, x, TYPE_TOPK, ERR_MISSING)) return;
    for (uint32_t i = 0; i < count; i++)
        if (!sketch_afford(x, 1, topk_steps((struct topk *)e.s, all[i].inc.by))) return;
    if (!sketch_afford_hashes(x, ((struct topk *)e.s)->shape.depth)) return;
    if (!takes_names(x, (struct topk *)e.s, all, count)) return;
    for (struct counted *c = all; done < count; c++, done++) {
        if (topk_increase((struct topk *)e.s, c->item, c->inc, x->scratch, &c->expelled) != RC_OK)
            break;
        edit_note(&e, SKETCH_ADD, PAYLOAD(c->inc), c->item);
    }
    if (!edit_close(&e, event)) return;
    reply_array(x->reply, done + (done < count));
    for (uint32_t i = 0; i < done; i++) {
        if (all[i].expelled.data != NULL)
            reply_bulk(x->reply, all[i].expelled);
        else
            reply_null(x->reply);
    }
    if (done < count) reply_error(x->reply, sketch_error(RC_NOMEM));
    /* An error for one item in the reply does not count as a failed command. */
    x->reply->errored = false;
}

void topk_add(struct exec *x)
{
    count_items(x, take_items(x, 1, x->argc - 2), x->argc - 2, "topk.add");
}

/* Redis counts the items before the first bad increment, and logs the whole command. */
static uint32_t items_that_redis_counted(const struct exec *x)
{
    uint32_t count = 0;
    int64_t by;
    while (2 * count + 3 < x->argc && num_parse_i64(x->argv[2 * count + 3], &by) && by >= 0 &&
           by <= TOPK_INCREMENT_MAX)
        count++;
    return count;
}

void topk_incrby(struct exec *x)
{
    uint32_t count = exec_is_foreign(x) ? items_that_redis_counted(x) : x->argc / 2 - 1;
    if (x->argc % 2 != 0)
        exec_reply_arity(x);
    else if (count == 0)
        reply_array(x->reply, 0);
    else
        count_items(x, take_items(x, 2, count), count, "topk.incrby");
}

void topk_replay(struct exec *x)
{
    int64_t seed;
    if (!bytes_is(x->argv[4], "SEED")) {
        reply_error(x->reply, ERR_SYNTAX);
        return;
    }
    if (!exec_arg_range(x, 5, 0, UINT32_MAX, "TopK: invalid seed", &seed)) return;
    struct counted *one = take_items(x, 2, 1);
    if (one != NULL) one->inc.seed = (uint32_t)seed;
    count_items(x, one, 1, "topk.incrby");
}

/* ---- Reading. */

void topk_query(struct exec *x)
{
    const struct topk *t = read_topk(x);
    if (t == NULL || !sketch_afford(x, x->argc - 2, topk_steps(t, 0))) return;
    reply_array(x->reply, x->argc - 2);
    for (uint32_t i = 2; i < x->argc; i++)
        reply_bool(x->reply, topk_find(t, x->argv[i]) != NULL);
}

void topk_count(struct exec *x)
{
    const struct topk *t = read_topk(x);
    if (t == NULL || !sketch_afford(x, x->argc - 2, topk_steps(t, 0)) ||
        !sketch_afford_hashes(x, t->shape.depth))
        return;
    reply_array(x->reply, x->argc - 2);
    for (uint32_t i = 2; i < x->argc; i++)
        reply_i64(x->reply, topk_estimate(t, x->argv[i]));
}

/* Equal counts stay in the order of the heap. */
static int most_first(const void *a, const void *b)
{
    const struct topk_leader *l = *(const struct topk_leader *const *)a,
                             *r = *(const struct topk_leader *const *)b;
    if (l->count != r->count) return l->count > r->count ? -1 : 1;
    return (l > r) - (l < r);
}

void topk_list(struct exec *x)
{
    bool with_counts = x->argc == 3 && bytes_is(x->argv[2], "WITHCOUNT");
    if (x->argc > 2 && !with_counts) {
        reply_error(x->reply, "ERR WITHCOUNT keyword expected");
        return;
    }
    const struct topk *t = read_topk(x);
    if (t == NULL) return;
    const struct topk_leader **sorted =
        arena_alloc(x->scratch, t->shape.k * sizeof(const struct topk_leader *));
    uint32_t count = 0;
    for (uint32_t i = 0; i < t->shape.k; i++)
        if (t->heap[i].count > 0) sorted[count++] = &t->heap[i];
    qsort(sorted, count, sizeof(const struct topk_leader *), most_first);
    reply_array(x->reply, (int64_t)count * (1 + with_counts));
    for (uint32_t i = 0; i < count; i++) {
        reply_bulk(x->reply, topk_name(sorted[i]));
        if (with_counts) reply_i64(x->reply, sorted[i]->count);
    }
}

void topk_info(struct exec *x)
{
    const struct topk *t = read_topk(x);
    if (t == NULL) return;
    reply_map(x->reply, 4);
    sketch_reply_field(x, "k", t->shape.k);
    sketch_reply_field(x, "width", t->shape.width);
    sketch_reply_field(x, "depth", t->shape.depth);
    reply_status(x->reply, "decay");
    reply_double(x->reply, t->shape.decay);
}
