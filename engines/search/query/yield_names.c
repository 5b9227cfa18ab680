/* Gives numbers to the distances that a query has named. The coordinator and every shard do this
 * for the same query, so they agree on the order. */
#include <stdio.h>

#include "engines/search/query/find.h"

static void name_yields(struct node *n, struct bytes *names, uint32_t *count)
{
    for (; n != NULL; n = n->next) {
        if (n->kind == NODE_NEAR && n->score_as.len > 0 && *count < YIELDS_MAX) {
            names[(*count)++] = n->score_as;
            n->yield = *count;
        }
        name_yields(n->kids, names, count);
    }
}

uint32_t match_yield_names(struct query *q, struct arena *arena, struct bytes names[YIELDS_MAX])
{
    const struct knn *knn = &q->knn;
    uint32_t count = 0;
    if (knn->k > 0) {
        names[0] = knn->score_as;
        if (knn->score_as.len == 0) {
            size_t len = knn->field.len + sizeof "___score" - 1;
            char *name = arena_alloc(arena, len + 1);
            (void)snprintf(name, len + 1, "__%.*s_score", (int)knn->field.len,
                           (const char *)knn->field.data);
            names[0] = bytes_view(name, len);
        }
        count = 1;
    }
    name_yields(q->root, names, &count);
    return count;
}
