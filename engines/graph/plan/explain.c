/* engines/graph/plan/explain.c: prints a plan in the form that FalkorDB's clients parse: one
 * operator a line, with its inputs below it, indented by four spaces. It also counts rows and time
 * for PROFILE. */
#include <inttypes.h>

#include "engines/graph/plan/run.h"
#include "engines/graph/procedures/procedures.h"
#include "shard/base/buf.h"
#include "shard/base/clock.h"

void run_charge(struct run *r)
{
    uint64_t now = clock_ticks();
    r->profile[r->profiled_op].ticks += now - r->profiled_since;
    r->profiled_since = now;
}

bool run_profiled(struct run *r, const struct op *op)
{
    uint32_t caller = r->profiled_op;
    if (op->previous != NULL) r->profile[op->previous->index].rows++;
    /* A row is normally counted by the next operator. These two have none, so they count their
     * own. */
    if (op->type == &op_results || (op->type == &op_sink && op->owner->type == &op_subquery))
        r->profile[op->index].rows++;
    run_charge(r);
    r->profiled_op = op->index;
    bool ok = op->type->run(r, op);
    run_charge(r);
    r->profiled_op = caller;
    return ok;
}

static void add_symbol(struct buf *line, const char *before, const struct symbol *s)
{
    buf_add_bytes(line, bytes_of(before));
    if (s != NULL) buf_add_bytes(line, s->text);
}

static void describe_seek(struct buf *line, const struct seek *s)
{
    add_symbol(line, s->edges ? " | [" : " | (", s->variable->symbol);
    if (s->label != NULL) add_symbol(line, ":", s->label->symbol);
    buf_add_byte(line, s->edges ? ']' : ')');
}

static void describe_traversal(struct buf *line, const struct traversal *t)
{
    const struct element *e = t->edge;
    add_symbol(line, " | (", t->from->symbol);
    add_symbol(line, t->direction == DIRECTION_IN ? ")<-[" : ")-[", e->symbol);
    /* Separate types by commas, because clients split the line at `|`. */
    for (uint32_t i = 0; i < e->labels.count; i++)
        add_symbol(line, i == 0 ? ":" : ",", e->labels.at[i]->symbol);
    if (e->variable_length) buf_addf(line, "*%u..", e->hops_min);
    if (e->variable_length && e->hops_max != HOPS_UNBOUNDED) buf_addf(line, "%u", e->hops_max);
    add_symbol(line, t->direction == DIRECTION_OUT ? "]->(" : "]-(", t->to->symbol);
    buf_add_byte(line, ')');
}

static bool send_line(struct run *r, const struct op *op, int depth)
{
    struct buf line;
    buf_init(&line, MEM_EXEC);
    buf_addf(&line, "%*s%s", 4 * depth, "", op->type->name);
    if (op->type->shows == SHOWS_SEEK) describe_seek(&line, &op->seek);
    if (op->type->shows == SHOWS_TRAVERSAL) describe_traversal(&line, &op->traversal);
    if (op->type == &op_procedure) buf_addf(&line, " | %s", op->clause->procedure->name);
    if (r->profile != NULL)
        buf_addf(&line, " | Records produced: %" PRIu64 ", Execution time: %f ms",
                 r->profile[op->index].rows,
                 (double)clock_ticks_to_ns(r->profile[op->index].ticks) / 1e6);
    struct gvalue text = gv_string(buf_bytes(&line));
    bool ok =
        gctx_work(r->c, 16 + line.len / 32) && r->options->row(r->options->arg, r->c, &text, 1);
    buf_free(&line);
    return ok;
}

static bool send_tree(struct run *r, const struct op *op, int depth)
{
    if (op == NULL) return true;
    bool shown = op->type->name != NULL && (op->type != &op_results || op->clause != NULL);
    if ((shown && !send_line(r, op, depth)) || !send_tree(r, op->previous, depth + shown))
        return false;
    for (uint32_t i = 0; i < op->inputs.count; i++)
        if (!send_tree(r, op->inputs.at[i].last, depth + 1)) return false;
    return true;
}

bool run_explain(struct run *r)
{
    bool ok = send_tree(r, r->plan->main.last, 0);
    for (uint32_t i = 0; ok && i < r->plan->statement->subqueries.count; i++)
        ok = send_tree(r, r->plan->subqueries[i], 1);
    return ok;
}
