/* FT.PROFILE: runs a query as FT.SEARCH or FT.AGGREGATE does, and reports on it in the format of
 * Redis 8, as that of one shard. It runs on the coordinator. The time of each query node is the sum over all
 * shards. In a cluster, "Nodes" has the time of each node that was asked. */
#include "engines/search/query/find.h"
#include "engines/search/question.h"

void profile_start(struct profile *p, uint64_t begin_ns, struct find *f, struct query *q,
                   struct arena *arena)
{
    *p = (struct profile){.on = true, .begin_ns = begin_ns, .query = q, .nodes.arena = arena};
    f->times = &p->nodes;
    p->parsed_ns = slice_until(0);
    p->stages = arena_alloc(arena, PROFILE_STAGES_MAX * sizeof *p->stages);
    p->stages[0] = (struct profile_stage){0};
    figures_attach(&p->figures, q, arena);
    p->last_ns = p->stage_ns = p->prepared_ns = slice_until(0);
}

void profile_stage(struct profile *p, const char *name, uint64_t rows)
{
    if (!p->on || p->stages_count == PROFILE_STAGES_MAX) return;
    uint64_t now = slice_until(0);
    p->stages[p->stages_count++] = (struct profile_stage){name, now - p->stage_ns, rows};
    p->stage_ns = now;
}

void profile_note(struct profile *p, const char *name)
{
    if (!p->on || p->count == PROFILE_NOTES_MAX) return;
    uint64_t now = clock_mono_ns(&clock_real);
    p->notes[p->count].name = name;
    p->notes[p->count++].ns = now - p->last_ns;
    p->last_ns = now;
}

void profile_begin_reply(const struct profile *p, struct reply *r)
{
    if (!p->on) return;
    if (r->proto != 3) {
        reply_array(r, 2);
        return;
    }
    reply_map(r, 2);
    reply_status(r, "Results");
}

static void reply_note(struct reply *r, const char *name, uint64_t ns)
{
    reply_status(r, name);
    reply_double(r, (double)ns / 1e6);
}

/* ---- The tree of the query */

static const char *type_of(const struct node *n)
{
    static const char *const types[] = {
        [NODE_ALL] = "WILDCARD", [NODE_NONE] = "EMPTY",      [NODE_AND] = "INTERSECT",
        [NODE_OR] = "UNION",     [NODE_NOT] = "NOT",         [NODE_OPTIONAL] = "OPTIONAL",
        [NODE_WORD] = "TEXT",    [NODE_TAG] = "TAG",         [NODE_RANGE] = "NUMERIC",
        [NODE_PLACE] = "GEO",    [NODE_SHAPE] = "GEO-SHAPE", [NODE_NEAR] = "VECTOR-RANGE",
        [NODE_KEYS] = "ID-LIST", [NODE_MISSING] = "MISSING", [NODE_PATH] = "EXISTS"};
    return types[n->kind];
}

static void reply_term(struct reply *r, const struct node *n)
{
    struct buf text = {.tag = MEM_EXEC};
    if (n->kind == NODE_RANGE)
        buf_addf(&text, "%g - %g", n->range.min, n->range.max);
    else if (n->kind == NODE_PLACE)
        buf_addf(&text, "%g,%g within %g m", n->longitude, n->latitude, n->radius_m);
    else
        buf_add_bytes(&text, n->kind == NODE_WORD ? n->term.text : n->text);
    reply_status(r, "Term");
    reply_bulk(r, buf_bytes(&text));
    buf_free(&text);
}

static void reply_figures(struct reply *r, uint64_t ns, uint64_t count)
{
    reply_status(r, "Time");
    reply_double(r, (double)ns / 1e6);
    reply_status(r, "Counter");
    reply_i64(r, (int64_t)count);
}

/* Writes one query node. Its children are in an array, except for node types that always have one. */
static void reply_node(struct reply *r, const struct node *n)
{
    bool has_term = n->kind >= NODE_WORD && n->kind <= NODE_SHAPE,
         has_list = n->kind == NODE_AND || n->kind == NODE_OR;
    int64_t kids = 0, pairs = has_term ? 5 : 3;
    for (const struct node *kid = n->kids; kid != NULL; kid = kid->next)
        kids++;
    reply_map(r, pairs + (kids > 0));
    reply_status(r, "Type");
    reply_status(r, type_of(n));
    if (has_term) reply_term(r, n);
    reply_figures(r, n->figures->ns, n->figures->matches);
    if (has_term) reply_status(r, "Size");
    if (has_term) reply_i64(r, (int64_t)n->figures->size);
    if (kids > 0) reply_status(r, has_list ? "Child iterators" : "Child iterator");
    if (kids > 0 && has_list) reply_array(r, kids);
    for (const struct node *kid = n->kids; kid != NULL; kid = kid->next)
        reply_node(r, kid);
}

static void reply_tree(const struct profile *p, struct reply *r)
{
    reply_status(r, "Iterators profile");
    if (p->query->knn.k > 0) {
        const struct profile_stage *index = p->stages;
        while (index + 1 < p->stages + p->stages_count && strcmp(index->name, "Index") != 0)
            index++;
        reply_map(r, 4);
        reply_status(r, "Type");
        reply_status(r, "VECTOR");
        reply_figures(r, index->ns, index->rows);
        reply_status(r, "Child iterator");
    }
    reply_node(r, p->query->root);
}

static void reply_nodes(const struct profile *p, struct reply *r)
{
    int64_t count = 0;
    for (const struct ask_time *t = p->nodes.first; t != NULL; t = t->next)
        count++;
    reply_status(r, "Nodes");
    reply_array(r, count);
    for (const struct ask_time *t = p->nodes.first; t != NULL; t = t->next) {
        reply_map(r, 5);
        reply_status(r, "Node");
        reply_bulk_text(r, t->node);
        reply_status(r, "Address");
        reply_bulk_text(r, t->address);
        reply_status(r, "Role");
        reply_status(r, t->is_replica ? "replica" : "master");
        reply_figures(r, t->ns, t->rounds);
    }
}

/* Times are milliseconds. */
void profile_end_reply(const struct profile *p, struct reply *r)
{
    if (!p->on) return;
    if (r->proto == 3) reply_status(r, "Profile");
    reply_map(r, 2);
    reply_status(r, "Shards");
    reply_array(r, 1);
    reply_map(r, p->count + 6 + (p->nodes.first != NULL));
    reply_note(r, "Total profile time", slice_until(0) - p->begin_ns);
    reply_note(r, "Parsing time", p->parsed_ns - p->begin_ns);
    reply_note(r, "Pipeline creation time", p->prepared_ns - p->parsed_ns);
    reply_status(r, "Warning");
    reply_status(r, p->is_partial ? ERR_LATE : "None");
    reply_tree(p, r);
    reply_status(r, "Result processors profile");
    reply_array(r, p->stages_count);
    for (const struct profile_stage *s = p->stages; s < p->stages + p->stages_count; s++) {
        reply_map(r, 3);
        reply_status(r, "Type");
        reply_status(r, s->name);
        reply_figures(r, s->ns, s->rows);
    }
    for (uint32_t i = 0; i < p->count; i++)
        reply_note(r, p->notes[i].name, p->notes[i].ns);
    if (p->nodes.first != NULL) reply_nodes(p, r);
    reply_status(r, "Coordinator");
    reply_map(r, 0);
}

/* Runs the profiled query as a separate command, built from its name, the index, and the arguments
 * after QUERY. */
void search__run_profile(struct call *c)
{
    struct args a = {.v = c->argv, .count = c->argc, .at = 2};
    bool finds = args_word(&a, "SEARCH");
    if (!finds && !args_word(&a, "AGGREGATE")) {
        reply_error(c->reply, "No `SEARCH` or `AGGREGATE` provided");
        return;
    }
    (void)args_word(&a, "LIMITED");
    if (!args_word(&a, "QUERY") || !args_left(&a)) {
        reply_error(c->reply, "The QUERY keyword is expected");
        return;
    }
    uint32_t argc = a.count - a.at + 2;
    struct bytes *argv = mem_alloc(MEM_EXEC, argc * sizeof *argv);
    argv[0] = BYTES_LIT("FT.PROFILE");
    argv[1] = c->argv[1];
    memcpy(argv + 2, a.v + a.at, (argc - 2) * sizeof *argv);
    struct call query = *c;
    query.argv = argv;
    query.argc = argc;
    if (finds)
        search__find(&query, true);
    else
        search__aggregate(&query, true);
    mem_free(MEM_EXEC, argv, argc * sizeof *argv);
}
