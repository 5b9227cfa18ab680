/* engines/search/vector/vectors.c: vectors come and go. */
#include "engines/search/vector/vector.h"

#include "engines/search/vector/blob.h"
#include "engines/search/vector/graph.h"
#include "shard/base/assert.h"
#include "shard/base/crc.h"
#include "shard/base/mem.h"

#define LINKS_MAX 1024u /* m; more finds no more */
#define FEW 2000u       /* take as long, looked at one by one, as a walk through the graph */
/* Two vectors are blurred if 1 - cosine is below so many times what a code loses. Who chooses codes of less than 4 bits wants the
 * memory, and gets floats no sooner. */
#define BLUR_LOSSES 4.0f
#define LOSS_MAX 0.01f
#define QUERY_LOSS 0.0003f

struct vectors *vectors_new(const struct vector_opts *opts)
{
    const struct kernels *usable[KERNELS_MAX];
    struct vectors *v = mem_zalloc(MEM_ENGINE, sizeof *v);
    v->opts = *opts;
    v->opts.m = opts->m < 2 ? 2 : opts->m < LINKS_MAX ? opts->m : LINKS_MAX;
    if (v->opts.ef_construction < v->opts.m) v->opts.ef_construction = v->opts.m;
    (void)kernels_usable(usable);
    codec_init(&v->codec, opts->dim, opts->bits, opts->seed, usable[0]);
    store_init(&v->store, v->codec.bytes, links_most(v, 0));
    v->entry = NO_NODE;
    v->floats_width = (opts->dim + 7) & ~7u;
    float loss = v->codec.error * (float)v->codec.width + QUERY_LOSS;
    v->blur = 2 * BLUR_LOSSES * (loss < LOSS_MAX ? loss : LOSS_MAX);
    v->is_centred = v->codec.bits == 0;
    v->few = FEW;
    v->insert.id = NO_NODE;
    v->build.v = v;
    return v;
}

static size_t build_bytes(const struct vectors *v)
{
    return v->probes == NULL ? 0 : (size_t)(2u * v->opts.m + 2) * v->codec.width;
}

void vectors_free(struct vectors *v)
{
    if (v == NULL) return;
    sample_stop(v);
    restore_free(v);
    assert(v->searches == 0);
    for (uint32_t id = 0; (id = store_next(&v->store, id)) != NO_NODE; id++)
        graph_strip(v, store_node(&v->store, id));
    insert_free(v);
    repair_free(&v->repair);
    seen_free(&v->spare);
    store_free(&v->store);
    codec_free(&v->codec);
    mem_free(MEM_ENGINE, v->centre, sizeof *v->centre * v->floats_width);
    mem_free(MEM_ENGINE, v->tail, sizeof *v->tail * v->tail_cap);
    mem_free(MEM_ENGINE, v, sizeof *v);
}

static void tail_add(struct vectors *v, uint32_t id)
{
    if (v->tail_count == v->tail_cap) {
        uint32_t cap = v->tail_cap == 0 ? 16 : v->tail_cap * 2;
        v->tail =
            mem_resize(MEM_ENGINE, v->tail, sizeof *v->tail * v->tail_cap, sizeof *v->tail * cap);
        v->tail_cap = cap;
    }
    store_rest(&v->store, store_node(&v->store, id))->place = v->tail_count;
    v->tail[v->tail_count++] = id;
}

void tail_remove(struct vectors *v, uint32_t id)
{
    if (v->opts.flat) return;
    uint32_t place = store_rest(&v->store, store_node(&v->store, id))->place;
    assert(v->tail[place] == id);
    v->tail[place] = v->tail[--v->tail_count];
    store_rest(&v->store, store_node(&v->store, v->tail[place]))->place = place;
}

static void strays_remove(struct vectors *v, uint32_t id)
{
    for (uint32_t i = 0; i < v->strays_count; i++)
        if (v->strays[i] == id) v->strays[i--] = v->strays[--v->strays_count];
}

/* No document has this node any more. */
static void drop(struct vectors *v, uint32_t id)
{
    struct node *n = store_node(&v->store, id);
    v->count--;
    v->changes++;
    if (n->state == NODE_TWIN) {
        twin_leave(v, id);
        return;
    }
    if (n->state == NODE_LINKED) {
        if (twin_inherit(v, id)) return;
        strays_remove(v, id);
        n->state = NODE_DEAD;
        v->linked--;
        v->dead++;
        v->unproven++;
        return;
    }
    tail_remove(v, id);
    if (id == v->insert.id) { /* others link to it already */
        n->state = NODE_DEAD;
        v->dead++;
        return;
    }
    node_give(v, id);
}

void vectors_remove(struct vectors *v, uint32_t doc)
{
    uint32_t id = store_forget(&v->store, doc);
    if (id != NO_NODE) drop(v, id);
}

static bool may_link(const struct vectors *v)
{
    return v->is_centred && !v->is_held && v->restore == NULL;
}

/* Is a graph worth its links? Below that a search looks at all anyway. */
static bool wants_link(const struct vectors *v)
{
    return v->insert.id != NO_NODE ||
           (v->tail_count > 0 && may_link(v) && (v->entry != NO_NODE || v->count > v->few));
}

static void work_once(struct vectors *v)
{
    if (wants_link(v)) insert_step(v);
    if (v->insert.id == NO_NODE && repair_wanted(v)) repair_step(v);
}

static enum rc put_numbers(struct vectors *v, uint32_t doc, double *x, double norm, float *scratch)
{
    uint32_t was, id = store_take(&v->store, doc, &was);
    if (id == NO_NODE) return RC_NOMEM;
    struct node *n = store_node(&v->store, id);
    node_encode(v, n, x, norm, scratch);
    store_rest(&v->store, n)->print = (uint32_t)crc64(0, v->putting.blob.data, v->putting.blob.len);
    n->state = NODE_TAIL;
    if (was != NO_NODE) drop(v, was);
    v->count++;
    v->changes++;
    centre_choose(v);
    if (!v->opts.flat) tail_add(v, id);
    return RC_OK;
}

static enum rc put(struct vectors *v, uint32_t doc, struct bytes blob, bool waits)
{
    uint32_t dim = v->opts.dim, waiting = v->tail_count > v->few ? v->tail_count : v->few;
    size_t bytes = sizeof(double) * dim + sizeof(float) * v->codec.width;
    double *x = mem_try_alloc(MEM_ENGINE, bytes), norm;
    if (x == NULL) return RC_NOMEM;
    enum rc rc = blob_read(v->opts.type, dim, blob, x, &norm);
    v->putting.doc = doc;
    v->putting.blob = blob;
    if (rc == RC_OK) rc = put_numbers(v, doc, x, norm, (float *)(x + dim));
    /* Whoever writes faster than links are made waits for them, so that the tail does not grow. */
    while (waits && v->tail_count > waiting && may_link(v))
        work_once(v);
    v->putting.blob = (struct bytes){0};
    mem_free(MEM_ENGINE, x, bytes);
    return rc;
}

enum rc vectors_put(struct vectors *v, uint32_t doc, struct bytes blob)
{
    return put(v, doc, blob, true);
}

enum rc vectors_put_later(struct vectors *v, uint32_t doc, struct bytes blob)
{
    return put(v, doc, blob, false);
}

uint64_t vectors_backlog(const struct vectors *v)
{
    return v->restore != NULL ? v->count : v->tail_count > 2 * v->few ? v->tail_count : 0;
}

bool vectors_work(struct vectors *v, uint32_t budget_us)
{
    uint64_t before = v->compared;
    for (; v->restore != NULL; restore_step(v))
        if (graph_us(v, before) >= budget_us) return true;
    while (wants_link(v) || repair_wanted(v) || sample_wanted(v)) {
        if (graph_us(v, before) >= budget_us) return true;
        if (wants_link(v) || repair_wanted(v))
            work_once(v);
        else
            sample_step(v);
    }
    if (v->count == 0 && v->dead == 0 && v->searches == 0) {
        store_free(&v->store); /* all were removed: so is their memory */
        store_init(&v->store, v->codec.bytes, links_most(v, 0));
    }
    return false;
}

uint64_t vectors_count(const struct vectors *v)
{
    return v->count;
}

uint64_t vectors_bytes(const struct vectors *v)
{
    return sizeof *v + v->store.bytes + build_bytes(v) + sizeof *v->tail * v->tail_cap +
           sizeof *v->codec.signs * v->codec.rounds * v->codec.width +
           sizeof(float) * v->floats_width * ((uint64_t)v->with_floats + (v->centre != NULL));
}
