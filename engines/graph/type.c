/* Graphs as a key type (shard/types/engine_value.h). */
#include "engines/graph/commands.h"
#include "engines/graph/job.h"
#include "engines/graph/store/derived.h"
#include "shard/base/compact.h"
#include "shard/base/xxh3.h"
#include "shard/exec/job.h"
#include "shard/types/section.h"

#define LARGE_BYTES (512u << 10) /* A graph of this size takes a few milliseconds to copy. */

struct graph *graph_of(const struct engine_value *v)
{
    return ((const struct graph_value *)v)->graph;
}

void graph_value_fork(struct engine_value *to, const struct engine_value *from)
{
    graph_fork(graph_of(to), graph_of(from));
}

static struct engine_value *create(void)
{
    struct graph_value *v = mem_zalloc(MEM_ENGINE, sizeof *v);
    v->graph = graph_new();
    return &v->value;
}

static void count_as_large(struct graph_value *v, bool is_large)
{
    if (is_large && !v->is_large) exec_job_large_values++;
    if (!is_large && v->is_large) exec_job_large_values--;
    v->is_large = is_large;
}

static void committed(struct engine_value *v, const struct exec *x, const struct db_key *key)
{
    graph_charge_derived(graph_of(v), work_memory_for(key->name).tenant);
    gpostpone_if_restored(graph_of(v), x, key->name);
    ((struct graph_value *)v)->commits++;
    count_as_large((struct graph_value *)v, graph_own_bytes(graph_of(v)) >= LARGE_BYTES);
}

/* Queries that still read the graph hold references of their own. */
static bool free_slice(struct engine_value *value, uint32_t max)
{
    struct graph_value *v = (struct graph_value *)value;
    count_as_large(v, false);
    if (graph_is_shared(v->graph)) graph_charge_unkeyed(v->graph, 0);
    if (!graph_release(v->graph, max)) return false;
    gslowlog_reset(v);
    mem_free(MEM_ENGINE, v, sizeof *v);
    return true;
}

static enum rc apply(struct engine_value *v, struct bytes effect)
{
    return graph_apply(graph_of(v), effect);
}

/* No upkeep follows a snapshot, so its last steps free the old blocks that only it has kept. */
static bool save_frozen(struct graph_value *v, struct engine_cursor *cursor, struct buf *out)
{
    if (v->frozen != NULL && graph_save_with_links(v->frozen, cursor->at, out)) return true;
    if (v->frozen != NULL) graph_end(v->frozen);
    v->frozen = NULL;
    return graph_collect_some(v->graph);
}

static bool save(struct engine_value *value, struct engine_cursor *cursor, struct buf *out)
{
    struct graph_value *v = (struct graph_value *)value;
    if (cursor->frozen) return save_frozen(v, cursor, out);
    if (v->saved != NULL) {
        buf_add_bytes(out, gtransfer_piece(v->saved, &cursor->at[0]));
        return cursor->at[0] != 0;
    }
    struct graph_txn *t = graph_begin(v->graph, false);
    bool more = true;
    for (size_t end = out->len + ENGINE_PIECE_BYTES; more && out->len < end;)
        more = graph_save(t, &cursor->at[0], out);
    graph_end(t);
    return more;
}

static void freeze(struct engine_value *value, bool on)
{
    struct graph_value *v = (struct graph_value *)value;
    if (v->frozen != NULL) { /* The snapshot was abandoned. */
        graph_end(v->frozen);
        graph_collect(v->graph);
    }
    v->frozen = on ? graph_begin(v->graph, false) : NULL;
}

static bool work(struct engine_value *v, uint32_t budget_us)
{
    return graph_upkeep(graph_of(v), budget_us);
}

static bool compact(struct engine_value **v, uint64_t at[static 2])
{
    if (at[0] == 0 && at[1] == 0 && (*v)->activity == NULL)
        *v = mem_move(*v, sizeof(struct graph_value));
    return graph_compact(&((struct graph_value *)*v)->graph, at);
}

static uint64_t len(const struct engine_value *v)
{
    struct graph_summary s = graph_summary(graph_of(v));
    return s.nodes + s.edges;
}

static size_t bytes(const struct engine_value *v)
{
    return sizeof(struct graph_value) + graph_own_bytes(graph_of(v));
}

/* Returns an upper bound of the serialized size. The memory size is one, because every element is
 * larger in memory. */
static size_t saved_bytes(const struct engine_value *v)
{
    const struct gsaving *saved = ((const struct graph_value *)v)->saved;
    return saved != NULL ? gtransfer_bytes(saved) : bytes(v);
}

static uint64_t digest(const struct engine_value *v)
{
    struct graph_txn *t = graph_begin(graph_of(v), false);
    struct buf element;
    uint64_t sum = 0;
    buf_init(&element, MEM_EXEC);
    for (uint64_t cursor = 0; graph_save(t, &cursor, &element); element.len = 0)
        sum += xxh3(buf_bytes(&element));
    buf_free(&element);
    graph_end(t);
    return sum;
}

static bool digest_section(const struct engine_value *v, struct value_section *p)
{
    struct graph_txn *t = graph_begin(graph_of(v), false);
    struct buf element = {.tag = MEM_EXEC};
    for (; !value_section_is_full(p) && graph_save(t, &p->at[0], &element); element.len = 0)
        value_section_add(p, buf_bytes(&element));
    buf_free(&element);
    graph_end(t);
    return value_section_is_full(p);
}

static bool check(const struct engine_value *v)
{
    return graph_check(graph_of(v));
}

const struct engine_type graph_type = {
    .name = "graphdata",
    .dump_name = "moongraph",
    .id = 7,
    .may_be_empty = true,
    .create = create,
    .free_slice = free_slice,
    .apply = apply,
    .as_json = graph_effect_as_json,
    .save = save,
    .freeze = freeze,
    .work = work,
    .compact = compact,
    .compacts_while_active = true, /* Under steady writes, a graph always awaits upkeep. */
    .committed = committed,
    .begin_dump = gtransfer_begin_dump,
    .begin_copy = gtransfer_begin_copy,
    .len = len,
    .bytes = bytes,
    .saved_bytes = saved_bytes,
    .digest = digest,
    .digest_section = digest_section,
    .check = check,
};
