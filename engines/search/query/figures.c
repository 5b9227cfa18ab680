/* Per-node statistics of a running query, for FT.PROFILE and EXPLAINSCORE (figures.h). */
#include "engines/search/query/figures.h"

#include "shard/base/clock.h"

static uint32_t count_nodes(const struct node *n)
{
    uint32_t count = 0;
    for (; n != NULL; n = n->next)
        count += 1 + count_nodes(n->kids);
    return count;
}

static void attach(struct figures *f, struct node *n)
{
    for (; n != NULL; n = n->next) {
        n->figures = &f->v[f->count++];
        *n->figures = (struct node_figures){.node = n, .watched = NO_DOC};
        attach(f, n->kids);
    }
}

void figures_attach(struct figures *f, struct query *q, struct arena *arena)
{
    *f = (struct figures){.v = arena_alloc(arena, count_nodes(q->root) * sizeof *f->v)};
    attach(f, q->root);
}

static double watched_score(const struct node_figures *f, const struct doc_window *w)
{
    return w->scores != NULL ? w->scores[f->watched - w->base] : 0;
}

void figures_before(struct node_figures *f, const struct doc_window *w)
{
    if (f->watched != NO_DOC) f->score = -watched_score(f, w);
    f->began_ns = clock_mono_ns(&clock_real);
}

void figures_after(struct node_figures *f, const struct doc_window *w)
{
    if (f->watched != NO_DOC) {
        uint32_t at = f->watched - w->base;
        f->holds = (w->bits[at / 64] >> at % 64 & 1) != 0;
        f->score += watched_score(f, w);
        return;
    }
    f->ns += clock_mono_ns(&clock_real) - f->began_ns;
    for (uint32_t i = 0; i < WINDOW_WORDS; i++)
        f->matches += (uint64_t)__builtin_popcountll(w->among != NULL ? w->bits[i] & w->among[i]
                                                                      : w->bits[i]);
}

void figures_watch(struct figures *f, uint32_t doc)
{
    for (struct node_figures *one = f->v; one < f->v + f->count; one++) {
        one->watched = doc;
        one->holds = false;
        one->score = 0;
    }
}

void figures_write(const struct figures *f, struct buf *out)
{
    for (const struct node_figures *one = f->v; one < f->v + f->count; one++) {
        const struct leaf *part = one->node->is_prepared ? one->node->part : NULL;
        write_u64(out, one->matches);
        write_u64(out, one->ns);
        write_u64(out, part != NULL ? part->ops->estimate(part) : 0);
    }
}

void figures_add(struct figures *f, struct reader *r)
{
    if ((size_t)(r->end - r->at) != 3 * sizeof(uint64_t) * f->count) return;
    for (struct node_figures *one = f->v; one < f->v + f->count; one++) {
        one->matches += read_u64(r);
        one->ns += read_u64(r);
        one->size += read_u64(r);
    }
}
