/* A document's score is a sum over the words of the query, so the sum of the words' upper bounds is
 * an upper bound for it, whatever operators join them. There is one bound for every 64 documents,
 * which are one word of a bitmap. */
#include "engines/search/query/prune.h"

#include "engines/search/field/docset.h"

#define PAUSE_MAX 16u
/* A margin for rounding, since a bound is summed in a different order than the score. */
#define ROUNDING 1.000001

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

/* ---- Ordering the children of an AND */

static uint64_t estimate(const struct node *n, uint64_t all)
{
    uint64_t sum = 0;
    switch (n->kind) {
    case NODE_NONE:
        return 0;
    case NODE_AND:
        return estimate(n->kids, all);
    case NODE_OR:
        for (const struct node *kid = n->kids; kid != NULL; kid = kid->next)
            sum += estimate(kid, all);
        return sum;
    case NODE_WORD:
    case NODE_TAG:
    case NODE_RANGE:
    case NODE_PLACE:
    case NODE_SHAPE:
        return n->part->ops->estimate(n->part);
    case NODE_NEAR:
        return all / 16;
    case NODE_KEYS:
        return n->docs->docs;
    case NODE_ALL:
    case NODE_NOT:
    case NODE_OPTIONAL:
    case NODE_MISSING:
        break;
    case NODE_PATH:
        return UINT32_MAX; /* A JSON path must load each document, so it is evaluated last. */
    }
    return all;
}

void prune_order_kids(struct node *n, uint64_t all)
{
    struct node *sorted = NULL;
    while (n->kids != NULL) {
        struct node *kid = n->kids, **link = &sorted;
        uint64_t docs = estimate(kid, all);
        n->kids = kid->next;
        while (*link != NULL && estimate(*link, all) <= docs)
            link = &(*link)->next;
        kid->next = *link;
        *link = kid;
    }
    n->kids = sorted;
}
