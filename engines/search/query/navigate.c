/* engines/search/query/navigate.c: follows links from some documents to others, breadth first.
 * Links in a TAG field cost one request to all shards per hop. Graph edges are traversed by the
 * graph engine.
 *
 * FT.NAVIGATE ranks the documents: a KNN hit scores its distance, a linked document scores its hops
 * times a penalty, and the k lowest are returned. FT.SEARCH … EXPAND GRAPH appends the linked
 * documents to its page, and FT.EXPAND returns only them. A linked document must pass the options
 * FILTER, GEOFILTER and INKEYS, which costs one more search per hop. */
#include <math.h>
#include <stdlib.h>

#include "engines/search/query/links.h"
#include "engines/search/query/similar.h"
#include "engines/search/rights.h"
#include "shard/base/limits.h"

/* The most links followed in one hop, and the most documents reached through graphs. */
#define LINKS_MAX 4096u

links_ask *search_ask_graphs;

struct navigation {
    struct asking *reply;
    struct bytes field; /* The TAG field whose tags are keys. If it is empty, edges are followed. */
    struct bytes graph; /* The graph to follow. If its data is NULL, all graphs are used. */
    bool expands;       /* The reply's last named distance is __graph_hops. */
    uint8_t *hops_of;   /* The hop count of each key that was reached through a graph. */
    uint32_t hops, hop;
    double penalty;
    uint32_t linked;      /* The number of documents found by links. */
    struct table seen;    /* The keys visited so far, as struct bytes in the reply's arena. */
    struct args frontier; /* The keys that are `hop` links away. */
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
    n->reply->total += n->linked;
    if (!ok) asking_free(n->reply);
    /* LIMIT has already chosen the starting documents, so it is not applied again. */
    else if (n->reply->find.expand_hops > 0)
        asking_show(c, n->reply);
    else
        asking_show_page(c, n->reply);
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
    if (n->expands) {
        one.number = (double)NAN;
        for (uint32_t i = 0; i < n->reply->yields_count; i++)
            one.yields[i] = i + 1 < n->reply->yields_count ? (double)NAN : n->hop;
    }
    hits_add(&n->reply->hits, &one);
}

/* ---- Applying the filters to the frontier */

static engine_join join_hop, join_present;

static void look_up_frontier(struct call *c, struct navigation *n)
{
    if (n->field.len > 0)
        lookup_ask(c, n->reply, FIELD_TAG, n->field, n->frontier, join_hop, n);
    else
        lookup_ask_present(c, n->reply, n->frontier, join_present, n);
}

static int by_bytes(const void *a, const void *b)
{
    return bytes_compare(key_of(a), key_of(b));
}

static void keep_passing(struct call *c, void *arg, const struct asking *found)
{
    struct navigation *n = arg;
    if (found == NULL) {
        end(c, n, false);
        return;
    }
    uint32_t count = found->hits.count;
    struct args all = n->frontier;
    struct bytes *passing = arena_alloc(&n->reply->arena, count * sizeof *passing + 1),
                 *kept = new_frontier(n);
    for (uint32_t i = 0; i < count; i++)
        passing[i] = found->hits.v[i].key;
    qsort(passing, count, sizeof *passing, by_bytes);
    for (uint32_t i = 0; i < all.count; i++) {
        if (bsearch(&all.v[i], passing, count, sizeof *passing, by_bytes) == NULL) continue;
        if (n->hops_of != NULL) n->hops_of[n->frontier.count] = n->hops_of[i];
        kept[n->frontier.count++] = all.v[i];
    }
    look_up_frontier(c, n);
}

/* Copies the reply's filters, and the options that they depend on. Returns the number of words. */
static uint32_t copy_filters(struct asking *reply, struct bytes *to)
{
    static const char *const words[] = {"FILTER",   "GEOFILTER", "INKEYS",      "PARAMS", "DIALECT",
                                        "LANGUAGE", "VERBATIM",  "NOSTOPWORDS", "TIMEOUT"};
    struct args a = {.v = reply->argv, .count = reply->argc, .at = 3};
    struct find seen = {.count = 0};
    struct buf why = {.tag = MEM_EXEC};
    uint32_t count = 0;
    while (args_left(&a)) {
        struct args option = a;
        uint32_t from = a.at;
        bool is_read = find_read_option(&seen, &a, &reply->arena, &why);
        assert(is_read); /* The same arguments were parsed before. */
        if (!args_any_word(&option, words, COUNT_OF(words))) continue;
        while (from < a.at)
            to[count++] = a.v[from++];
    }
    return count;
}

/* Searches among the keys of the frontier, and looks up those that the filters let through. */
static void filter_frontier(struct call *c, struct navigation *n)
{
    struct asking *reply = n->reply;
    if (n->frontier.count == 0 || (reply->find.queries_count == 0 && reply->find.filters == NULL)) {
        look_up_frontier(c, n);
        return;
    }
    char digits[NUM_I64_TEXT_MAX];
    struct bytes count = bytes_view(digits, num_format_u64(digits, n->frontier.count));
    const struct bytes head[] = {reply->argv[0],
                                 reply->argv[1],
                                 BYTES_LIT("*"),
                                 BYTES_LIT("NOCONTENT"),
                                 BYTES_LIT("LIMIT"),
                                 BYTES_LIT("0"),
                                 count,
                                 BYTES_LIT("INKEYS"),
                                 count};
    uint32_t argc = COUNT_OF(head) + n->frontier.count;
    struct bytes *argv = arena_alloc(&reply->arena, (argc + reply->argc) * sizeof *argv);
    memcpy(argv, head, sizeof head);
    memcpy(argv + COUNT_OF(head), n->frontier.v, n->frontier.count * sizeof *argv);
    struct asking *a = asking_new(c, argv, argc + copy_filters(reply, argv + argc));
    if (a == NULL) {
        end(c, n, false);
        return;
    }
    a->then = keep_passing;
    a->arg = n;
    asking_begin(c, a);
}

/* ---- Following the links of a TAG field */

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
    /* Stop once k linked documents are found: documents more hops away cannot outrank them. */
    bool goes_on = n->hop++ < n->hops && n->linked < n->reply->hits.keep;
    struct bytes *next = new_frontier(n);
    for (uint32_t i = 0; i < keys.count && goes_on; i++)
        while (n->frontier.count < LINKS_MAX && tags_split(&links[i], field.separator, &key))
            reach(n, next, key);
    if (n->frontier.count > 0)
        filter_frontier(c, n);
    else
        end(c, n, true);
}

/* ---- Following graph edges */

static void join_present(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct navigation *n = arg;
    struct field field;
    size_t bytes = n->frontier.count * sizeof(struct bytes);
    struct bytes *present = memset(arena_alloc(&n->reply->arena, bytes + 1), 0, bytes);
    bool ok = lookup_join(c, parts, count, &field, present);
    for (uint32_t i = 0; ok && i < n->frontier.count; i++) {
        n->hop = n->hops_of[i];
        if (present[i].data != NULL) add_linked(n, n->frontier.v[i]);
    }
    end(c, n, ok);
}

/* Adds the keys in one shard's answer that are `hop` edges away. Returns how many graphs the shard
 * traversed. */
static uint32_t reach_part(struct navigation *n, struct bytes *keys, struct bytes part,
                           uint32_t hop)
{
    struct reader r = {part.data, part.data + part.len};
    uint32_t graphs = read_u32(&r);
    while (r.at < r.end && n->frontier.count < LINKS_MAX) {
        bool due = read_u32(&r) == hop;
        struct bytes key = read_bytes(&r);
        n->hops_of[n->frontier.count] = (uint8_t)hop;
        if (due) reach(n, keys, key);
    }
    return graphs;
}

static void join_graphs(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct navigation *n = arg;
    struct bytes part[SHARDS_MAX], *keys = new_frontier(n);
    bool ok = !is_abandoned(c) && !answers_failed(c, part, parts, count), any_graph = false;
    n->hops_of = arena_alloc(&n->reply->arena, LINKS_MAX);
    for (uint32_t hop = 0; ok && hop <= n->hops; hop++)
        for (uint32_t i = 0; i < count; i++)
            any_graph |= reach_part(n, keys, part[i], hop) > 0;
    /* "All graphs" may be none, but a graph that is named must exist. */
    if (any_graph || (ok && n->graph.data == NULL)) {
        filter_frontier(c, n);
        return;
    }
    if (ok) reply_error(c->reply, "ERR graph not found: GRAPH.LIST names the graphs");
    end(c, n, false);
}

static void ask_graphs(struct call *c, struct navigation *n)
{
    struct graph_links links = {n->reply->db,      n->graph, n->frontier.v,
                                n->frontier.count, n->hops,  scope_of(n->reply->find.index)};
    if (search_caller_may_read(c, links.scope, links.graph)) {
        search_ask_graphs(c, &links, join_graphs, n);
        return;
    }
    reply_error(
        c->reply,
        links.graph.data != NULL
            ? "NOPERM No permissions to read the key of that graph"
            : "NOPERM Following all graphs needs the right to read all keys: name one graph");
    end(c, n, false);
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
        if (n->expands) {
            one.yields[n->reply->yields_count - 1] = 0;
        } else {
            one.yields[1] = 0;
            one.yields[2] = one.distance;
        }
        hits_add(&n->reply->hits, &one);
        reach(n, frontier, one.key);
    }
    n->reply->total = found->total;
    n->reply->order = found->order;
    if (n->field.len > 0)
        look_up_frontier(c, n);
    else
        ask_graphs(c, n);
}

/* ---- arguments */

static struct navigation *navigation_new(struct asking *reply, struct navigation options)
{
    struct navigation *n = arena_alloc(&reply->arena, sizeof *n);
    *n = options;
    n->reply = reply;
    if (n->field.data != NULL) n->field = copy_bytes(n->field, &reply->arena);
    if (n->graph.data != NULL) n->graph = copy_bytes(n->graph, &reply->arena);
    if (n->expands) reply->yields[reply->yields_count++] = BYTES_LIT("__graph_hops");
    return n;
}

static bool read_option(void *ctx, struct args *a, struct buf *why)
{
    struct navigation *n = ctx;
    const char *hops = n->expands ? "DEPTH" : "HOPS";
    if (args_word(a, hops)) {
        if (!args_u32(a, HOPS_MAX, &n->hops))
            buf_addf(why, "ERR %s needs a number up to %u", hops, HOPS_MAX);
    } else if (args_word(a, "GRAPH")) {
        if (!args_take(a, &n->graph)) buf_addf(why, "ERR GRAPH needs the key of a graph");
    } else if (!n->expands && args_word(a, "HOP_PENALTY")) {
        if (!args_double(a, &n->penalty) || !isfinite(n->penalty) || n->penalty < 0)
            buf_addf(why, "ERR HOP_PENALTY needs a number that is not negative");
    } else if (!n->expands && args_word(a, "LINKS")) {
        if (!args_field(a, &n->field)) buf_addf(why, "ERR LINKS needs the name of a TAG field");
    } else if (args_word(a, "DECAY")) {
        buf_addf(why, "ERR DECAY is not supported by this version: links and edges have no age");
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
    if (options.field.len > 0 && options.graph.data != NULL) {
        similar_refuse(c, reply, "ERR FT.NAVIGATE takes either LINKS or GRAPH");
        return;
    }
    struct navigation *n = navigation_new(reply, options);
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

void search__expanded_find(struct call *c, struct asking *reply)
{
    const struct find *f = &reply->find;
    if (f->count > SIMILAR_K_MAX || f->has_sparse || reply->yields_count == YIELDS_MAX) {
        similar_refuse(
            c, reply,
            "ERR EXPAND GRAPH takes a LIMIT up to 1000, up to 7 named distances, and no SPARSE");
        return;
    }
    struct asking *a = asking_new(c, reply->argv, reply->argc);
    assert(a != NULL); /* The same arguments were parsed before. */
    /* These hits are never sorted. */
    hits_init(&reply->hits, (struct order){.by = BY_TEXT}, FIND_RESULTS_MAX);
    a->reads_at_match = reply->reads_at_match = true;
    a->then = start_from;
    a->arg = navigation_new(
        reply, (struct navigation){.expands = true, .hops = f->expand_hops, .graph = f->graph});
    asking_begin(c, a);
}

void search__run_expand(struct call *c)
{
    struct navigation options = {.expands = true};
    uint32_t end_of_keys = 3;
    while (end_of_keys < c->argc && !bytes_is(c->argv[end_of_keys], "DEPTH"))
        end_of_keys++;
    if (end_of_keys == c->argc || end_of_keys - 2 > SIMILAR_K_MAX) {
        reply_error(c->reply, "ERR FT.EXPAND takes up to 1000 keys, then DEPTH and a number");
        return;
    }
    struct asking *reply = similar_new(c, end_of_keys, read_option, &options);
    if (reply == NULL) return;
    struct navigation *n = navigation_new(reply, options);
    struct bytes *frontier = new_frontier(n);
    for (uint32_t i = 2; i < end_of_keys; i++)
        reach(n, frontier, c->argv[i]);
    ask_graphs(c, n);
}
