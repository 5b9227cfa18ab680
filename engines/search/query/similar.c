#include "engines/search/query/similar.h"

#define HEAD_ARGS 3u /* The leading arguments of FT.SEARCH: its name, the index and the query. */

void similar_refuse(struct call *c, struct asking *reply, const char *text)
{
    reply_error(c->reply, text);
    asking_free(reply);
}

static void reply_similar(struct call *c, const struct asking *a, const struct bytes *fields)
{
    asking_reply_resp2(c->reply, a, fields, 0);
}

struct asking *similar_new(struct call *c, uint32_t first, similar_option *own, void *ctx)
{
    struct args a = {.v = c->argv, .count = c->argc, .at = first};
    struct find seen = {.count = FIND_RESULTS_MAX};
    struct arena arena;
    struct buf why;
    arena_init(&arena);
    buf_init(&why, MEM_EXEC);
    struct bytes *argv = arena_alloc(&arena, (c->argc + HEAD_ARGS) * sizeof *argv);
    uint32_t argc = HEAD_ARGS;
    argv[0] = c->argv[0];
    argv[1] = c->argv[1];
    argv[2] = BYTES_LIT("*");
    while (args_left(&a) && why.len == 0) {
        uint32_t from = a.at;
        if (own(ctx, &a, &why) || !find_read_option(&seen, &a, &arena, &why)) continue;
        while (from < a.at)
            argv[argc++] = a.v[from++];
    }
    if (why.len == 0 && (seen.sorts_count > 0 || seen.has_sparse || seen.expand_hops > 0 ||
                         seen.has_as_of || seen.explains_score))
        buf_addf(&why,
                 "ERR %s takes neither SORTBY nor SPARSE nor EXPAND nor AS_OF nor EXPLAINSCORE",
                 c->spec->name);
    if (why.len > 0) reply_errorf(c->reply, "%.*s", (int)why.len, (const char *)why.data);
    struct asking *reply = why.len > 0 ? NULL : asking_new(c, argv, argc);
    buf_free(&why);
    arena_free(&arena);
    if (reply == NULL) return NULL;
    reply->find.count = seen.count; /* All hits are returned, unless the client gave a LIMIT. */
    reply->reply = reply_similar;
    reply->shows_scores = reply->reads_at_match = true;
    reply->yields[0] = BYTES_LIT(ANY_SCORE);
    reply->yields_count = 1;
    hits_init(&reply->hits, (struct order){.by = BY_DISTANCE}, FIND_RESULTS_MAX);
    return reply;
}

struct asking *similar_search(struct call *c, struct asking *reply, struct bytes query,
                              struct args more, asking_then *then, void *arg)
{
    uint32_t argc = reply->argc + more.count;
    struct bytes *argv = arena_alloc(&reply->arena, argc * sizeof *argv);
    for (uint32_t i = 0; i < argc; i++)
        argv[i] = i < reply->argc ? reply->argv[i] : more.v[i - reply->argc];
    argv[2] = query;
    struct asking *a = asking_new(c, argv, argc);
    if (a == NULL) {
        asking_free(reply);
        return NULL;
    }
    if (a->query.knn.k == 0) {
        asking_free(a);
        similar_refuse(c, reply, "ERR invalid KNN query syntax: expected *=>[KNN k @field $blob]");
        return NULL;
    }
    struct bytes alias = a->query.knn.score_as;
    if (alias.len > 0) reply->yields[0] = copy_bytes(alias, &reply->arena);
    a->find.offset = 0; /* LIMIT applies only to the reply. */
    a->find.count = FIND_RESULTS_MAX;
    a->reads_at_match = true;
    a->then = then;
    a->arg = arg;
    return a;
}
