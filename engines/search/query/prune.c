/* A document's score is a sum over the words of the query, so the sum of their bounds is a bound for
 * it, whatever joins them. Bounds are kept for each 64 documents, which are one word of a bitmap. */
#include "engines/search/query/prune.h"

#define PAUSE_MAX 16u
#define ROUNDING 1.000001 /* A bound is computed in another order than the score. */

static void add_bounds(const struct node *n, uint32_t base, double *most)
{
    if (n->part != NULL && n->part->ops->bound != NULL) n->part->ops->bound(n->part, base, most);
    for (const struct node *kid = n->kids; kid != NULL && n->kind != NODE_NOT; kid = kid->next)
        add_bounds(kid, base, most);
}

bool prune_by_score(struct pruning *p, const struct node *root, uint32_t base, double bar,
                    uint64_t *wanted)
{
    double most[WINDOW_WORDS] = {0};
    uint32_t left = 0;
    if (p->pause_left > 0) {
        p->pause_left--;
        return false;
    }
    add_bounds(root, base, most);
    for (uint32_t i = 0; i < WINDOW_WORDS; i++) {
        wanted[i] = most[i] * ROUNDING <= bar ? 0 : UINT64_MAX;
        left += wanted[i] != 0;
    }
    if (left <= WINDOW_WORDS * 3 / 4) {
        p->pause = 0;
        return true;
    }
    p->pause_left = p->pause;
    if (p->pause < PAUSE_MAX) p->pause++;
    return false;
}
