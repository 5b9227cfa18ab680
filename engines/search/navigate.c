/* engines/search/navigate.c: FT.NAVIGATE: the k nearest documents and, breadth first, those they link to; one question to all
 * shards a hop. A nearest one scores its distance, a linked one its hops times a penalty, and the k lowest are shown. */
#include <math.h>

#include "engines/search/similar.h"

#define HOPS_MAX 5u
#define LINKS_MAX 4096u /* followed in one hop */

struct navigation {
    struct asking *reply;
    struct bytes field; /* the TAG field whose tags are keys */
    uint32_t hops, hop;
    double penalty;
    uint32_t linked;      /* documents found by links */
    struct table seen;    /* keys: struct bytes in the reply's arena */
    struct args frontier; /* the keys that are `hop` links away */
};

static struct bytes key_of(const void *item)
{
    return *(const struct bytes *)item;
}

static uint64_t hash_of(const void *item)
{
    return hash_bytes(key_of(item));
}

static void forget(void *ctx, void *item)
{
    (void)ctx, (void)item;
}

static void end(struct call *c, struct navigation *n, bool ok)
{
    while (table_drain(&n->seen, UINT32_MAX, forget, NULL))
        continue;
    if (ok)
        asking_show_page(c, n->reply);
    else
        asking_free(n->reply);
}

static struct bytes *new_frontier(struct navigation *n)
{
    struct bytes *keys = arena_alloc(&n->reply->arena, LINKS_MAX * sizeof *keys);
    n->frontier = (struct args){.v = keys};
    return keys;
}

static void reach(struct navigation *n, struct bytes *frontier, struct bytes key)
{
    uint64_t hash = hash_bytes(key);
    if (table_find(&n->seen, hash, key, key_of, NULL) != NULL) return;
    struct bytes *copy = &frontier[n->frontier.count++];
    *copy = copy_bytes(key, &n->reply->arena);
    if (!table_insert(&n->seen, hash, copy, hash_of, NULL)) mem_die(sizeof *copy);
}

static void add_linked(struct navigation *n, struct bytes key)
{
    double score = n->hop * n->penalty;
    struct hit one = {.place = SIMILAR_K_MAX + n->linked++,
                      .key = key,
                      .distance = score,
                      .yields = {0, n->hop, score}};
    hits_add(&n->reply->hits, &one);
}

static void join_hop(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct navigation *n = arg;
    struct args keys = n->frontier;
    struct field field = {0};
    struct bytes *links = arena_alloc(&n->reply->arena, keys.count * sizeof *links + 1), key;
    memset(links, 0, keys.count * sizeof *links);
    if (!lookup_join(c, parts, count, &field, links)) {
        end(c, n, false);
        return;
    }
    for (uint32_t i = 0; i < keys.count && n->hop > 0; i++)
        if (links[i].data != NULL) add_linked(n, keys.v[i]);
    /* Documents further away cannot displace k linked ones. */
    bool goes_on = n->hop++ < n->hops && n->linked < n->reply->hits.keep;
    struct bytes *next = new_frontier(n);
    for (uint32_t i = 0; i < keys.count && goes_on; i++)
        while (n->frontier.count < LINKS_MAX && tags_split(&links[i], field.separator, &key))
            reach(n, next, key);
    if (n->frontier.count > 0)
        lookup_ask(c, n->reply, FIELD_TAG, n->field, n->frontier, join_hop, n);
    else
        end(c, n, true);
}

static void start_from(struct call *c, void *arg, const struct asking *found)
{
    struct navigation *n = arg;
    if (found == NULL) {
        end(c, n, false);
        return;
    }
    struct bytes *frontier = new_frontier(n);
    for (uint32_t i = 0; i < found->hits.count; i++) {
        struct hit one = found->hits.v[i];
        one.place = i;
        one.yields[1] = 0;
        one.yields[2] = one.distance;
        hits_add(&n->reply->hits, &one);
        reach(n, frontier, one.key);
    }
    lookup_ask(c, n->reply, FIELD_TAG, n->field, n->frontier, join_hop, n);
}

/* ---- arguments */

static bool read_option(void *ctx, struct args *a, struct buf *why)
{
    struct navigation *n = ctx;
    if (args_word(a, "HOPS")) {
        if (!args_u32(a, HOPS_MAX, &n->hops))
            buf_addf(why, "ERR HOPS needs a number up to %u", HOPS_MAX);
    } else if (args_word(a, "HOP_PENALTY")) {
        if (!args_double(a, &n->penalty) || !isfinite(n->penalty) || n->penalty < 0)
            buf_addf(why, "ERR HOP_PENALTY needs a number that is not negative");
    } else if (args_word(a, "LINKS")) {
        if (!args_field(a, &n->field)) buf_addf(why, "ERR LINKS needs the name of a TAG field");
    } else if (args_word(a, "DECAY")) {
        buf_addf(why, "ERR DECAY is not supported by this version: links in a field have no age");
    } else {
        return false;
    }
    return true;
}

void search__run_navigate(struct call *c)
{
    struct navigation options = {.hops = 1, .penalty = 0.1};
    struct asking *reply = similar_new(c, 3, read_option, &options);
    if (reply == NULL) return;
    if (options.field.len == 0) {
        similar_refuse(c, reply,
                       "ERR this version cannot follow the edges of a graph: name a TAG field "
                       "that holds the keys of linked documents with LINKS field");
        return;
    }
    struct navigation *n = arena_alloc(&reply->arena, sizeof *n);
    *n = options;
    n->reply = reply;
    n->field = copy_bytes(options.field, &reply->arena);
    struct asking *a = similar_search(c, reply, c->argv[2], (struct args){0}, start_from, n);
    if (a == NULL) return;
    if (a->query.knn.k > SIMILAR_K_MAX) {
        asking_free(a);
        similar_refuse(c, reply, "ERR FT.NAVIGATE takes KNN up to 1000");
        return;
    }
    reply->hits.keep = a->query.knn.k;
    reply->yields[reply->yields_count++] = BYTES_LIT("__hop_depth");
    reply->yields[reply->yields_count++] = BYTES_LIT("__final_score");
    asking_begin(c, a);
}
