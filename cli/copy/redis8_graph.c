/* Builds an HNSW graph (Malkov and Yashunin, 2016) in which every link is bidirectional
 * (for_redis8.h). When a full node gains a nearer neighbour, it drops the link to its farthest one,
 * on both sides. The first link of each node is never dropped, so the graph stays connected.
 * Distances are cosines of vectors rounded to 8 bits, which is exact enough to choose links. */
#include <math.h>

#include "cli/cli.h"
#include "cli/copy/for_redis8.h"
#include "shard/base/rng.h"

#define M_MAX 32u
#define CANDIDATES 100u
#define LEVEL_MAX 15u

struct node {
    uint8_t *links; /* One struct mutual_links for each level of the node. */
    float inverse_length;
    uint32_t top_level, visit;
};

struct mutual_graph {
    const int8_t *vectors;
    struct node *nodes;
    uint32_t dim, m, entry, visit;
    struct arena arena;
    uint32_t found_count;
    struct found { /* The search results, nearest first. */
        struct mutual_link link;
        bool is_expanded, is_linked;
    } found[CANDIDATES];
};

static uint32_t room_on(const struct mutual_graph *g, uint32_t level)
{
    return level == 0 ? 2 * g->m : g->m;
}

static size_t bytes_below(const struct mutual_graph *g, uint32_t level)
{
    return level * sizeof(struct mutual_links) +
           (size_t)(level + (level > 0)) * g->m * sizeof(struct mutual_link);
}

struct mutual_links *mutual_graph_links(const struct mutual_graph *g, uint32_t node, uint32_t level)
{
    return (void *)(g->nodes[node].links + bytes_below(g, level));
}

uint32_t mutual_graph_top_level(const struct mutual_graph *g, uint32_t node)
{
    return g->nodes[node].top_level;
}

static float dot(const struct mutual_graph *g, uint32_t a, uint32_t b)
{
    const int8_t *x = g->vectors + (size_t)a * g->dim, *y = g->vectors + (size_t)b * g->dim;
    int32_t sum = 0;
    size_t i = 0;
    for (; i + 32 <= g->dim; i += 32) /* The compiler vectorizes an inner loop of fixed length. */
        for (size_t lane = 0; lane < 32; lane++)
            sum += x[i + lane] * y[i + lane];
    for (; i < g->dim; i++)
        sum += x[i] * y[i];
    return (float)sum;
}

static float distance(const struct mutual_graph *g, uint32_t a, uint32_t b)
{
    return 1 - dot(g, a, b) * g->nodes[a].inverse_length * g->nodes[b].inverse_length;
}

/* ---- Searching the graph */

static void offer(struct mutual_graph *g, uint32_t node, uint32_t other, uint32_t wanted)
{
    if (g->nodes[other].visit == g->visit) return;
    g->nodes[other].visit = g->visit;
    float d = distance(g, node, other);
    if (g->found_count == wanted && d >= g->found[wanted - 1].link.distance) return;
    uint32_t at = g->found_count < wanted ? g->found_count++ : wanted - 1;
    for (; at > 0 && g->found[at - 1].link.distance > d; at--)
        g->found[at] = g->found[at - 1];
    g->found[at] = (struct found){.link = {.to = other, .distance = d}};
}

static void search(struct mutual_graph *g, uint32_t node, uint32_t entry, uint32_t level)
{
    uint32_t wanted = level <= g->nodes[node].top_level ? CANDIDATES : 1;
    g->visit++;
    g->found_count = 0;
    offer(g, node, entry, wanted);
    for (uint32_t at = 0; at < g->found_count;) {
        if (g->found[at++].is_expanded) continue;
        g->found[at - 1].is_expanded = true;
        const struct mutual_links *links = mutual_graph_links(g, g->found[at - 1].link.to, level);
        for (uint32_t i = 0; i < links->count; i++)
            offer(g, node, links->link[i].to, wanted);
        at = 0;
    }
}

/* ---- Linking a node */

static void forget(struct mutual_links *links, uint32_t other)
{
    uint32_t i = 0;
    while (links->link[i].to != other)
        i++;
    links->link[i] = links->link[--links->count];
}

/* Frees a link slot at `node` by dropping its longest link that is longer than `least`. Returns
 * false if the node is full and no link can be dropped. */
static bool make_room(struct mutual_graph *g, uint32_t node, uint32_t level, float least)
{
    struct mutual_links *links = mutual_graph_links(g, node, level);
    struct mutual_link cut = {.to = node, .distance = least};
    if (links->count < room_on(g, level)) return true;
    for (const struct mutual_link *l = links->link; l < links->link + links->count; l++)
        if (!l->stays && l->distance > cut.distance) cut = *l;
    if (cut.to == node) return false;
    forget(links, cut.to);
    forget(mutual_graph_links(g, cut.to, level), node);
    return true;
}

static void add_link(struct mutual_graph *g, uint32_t node, uint32_t level, struct mutual_link link)
{
    struct mutual_links *own = mutual_graph_links(g, node, level),
                        *other = mutual_graph_links(g, link.to, level);
    link.stays = own->count == 0;
    own->link[own->count++] = link;
    link.to = node;
    other->link[other->count++] = link;
}

/* True if the candidate is nearer to an existing neighbour than to the node, and so can be reached
 * through that neighbour. */
static bool is_covered(const struct mutual_graph *g, const struct mutual_links *links,
                       struct mutual_link candidate)
{
    for (uint32_t i = 0; i < links->count; i++)
        if (distance(g, links->link[i].to, candidate.to) < candidate.distance) return true;
    return false;
}

/* Links a node to the search results, in three rounds: first candidates in new directions, then any
 * candidates, and last those that must drop a shorter link to accept this one. */
static void connect_node(struct mutual_graph *g, uint32_t node, uint32_t level)
{
    struct mutual_links *own = mutual_graph_links(g, node, level);
    for (uint32_t round = 0; round < 3; round++) {
        uint32_t wanted = round == 0 ? g->m : g->m / 2;
        for (struct found *f = g->found; f < g->found + g->found_count && own->count < wanted;
             f++) {
            if (f->is_linked || (round == 0 && is_covered(g, own, f->link)) ||
                !make_room(g, f->link.to, level, round == 2 ? -1 : f->link.distance))
                continue;
            add_link(g, node, level, f->link);
            f->is_linked = true;
        }
    }
    /* If no link was made, link to the previously inserted node. That has only one permanent link,
     * so it can always free a slot. */
    if (level == 0 && own->count == 0 && make_room(g, node - 1, 0, -1))
        add_link(g, node, 0,
                 (struct mutual_link){.to = node - 1, .distance = distance(g, node, node - 1)});
}

static void insert(struct mutual_graph *g, uint32_t node, struct rng *rng)
{
    struct node *n = &g->nodes[node];
    float square = dot(g, node, node);
    *n = (struct node){.inverse_length = square > 0 ? 1 / sqrtf(square) : 0};
    while (n->top_level < LEVEL_MAX && rng_below(rng, g->m) == 0)
        n->top_level++;
    size_t bytes = bytes_below(g, n->top_level + 1);
    n->links = memset(arena_alloc(&g->arena, bytes), 0, bytes);
    uint32_t entry = g->entry, top = g->nodes[entry].top_level;
    for (uint32_t level = top + 1; node > 0 && level-- > 0; entry = g->found[0].link.to) {
        search(g, node, entry, level);
        if (level <= n->top_level) connect_node(g, node, level);
    }
    if (n->top_level > top) g->entry = node;
}

struct mutual_graph *mutual_graph_build(const int8_t *vectors, uint32_t count, uint32_t dim,
                                        uint32_t m)
{
    struct mutual_graph *g = mem_zalloc(MEM_CONN, sizeof *g);
    struct rng rng;
    rng_seed(&rng, count);
    arena_init(&g->arena);
    g->vectors = vectors;
    g->dim = dim;
    g->m = m < M_MAX ? m : M_MAX;
    g->nodes = arena_alloc(&g->arena, (count + 1u) * sizeof *g->nodes);
    for (uint32_t node = 0; node < count; node++) {
        insert(g, node, &rng);
        if (node % 256 == 255) cli_progress("%u of %u vectors of a set linked", node + 1, count);
    }
    return g;
}

void mutual_graph_free(struct mutual_graph *g)
{
    arena_free(&g->arena);
    mem_free(MEM_CONN, g, sizeof *g);
}
