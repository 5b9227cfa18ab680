#include "engines/graph/args.h"

#include <inttypes.h>
#include <math.h>

#include "engines/graph/named.h"
#include "shard/base/num.h"

#define NAME_HINT "GRAPH.ADDNODE key name :Label makes a node with a name"
#define VECTOR_BYTES_MAX (1u << 20)

bool gargs_more(struct gargs *a)
{
    return a->at < a->argc && !a->c->failed && gctx_work(a->c, 1);
}

bool gargs_take(struct gargs *a, const char *word)
{
    bool found = gargs_more(a) && bytes_is(a->argv[a->at], word);
    a->at += found;
    return found;
}

struct bytes gargs_text(struct gargs *a, const char *what)
{
    if (gargs_more(a)) return a->argv[a->at++];
    gctx_fail(a->c, "ERR syntax error: %s is missing", what);
    return BYTES_LIT("");
}

bool gargs_end(struct gargs *a)
{
    if (gargs_more(a)) gctx_fail(a->c, "ERR syntax error at '%.*s'", GARGS_SHOWN(a->argv[a->at]));
    return !a->c->failed;
}

int64_t gargs_integer(struct gargs *a, const char *what, int64_t min, int64_t max)
{
    int64_t n;
    if (num_parse_i64(gargs_text(a, what), &n) && n >= min && n <= max) return n;
    gctx_fail(a->c, "ERR %s must be an integer from %" PRId64 " to %" PRId64, what, min, max);
    return min;
}

double gargs_float(struct gargs *a, const char *what)
{
    double f;
    if (num_parse_double(gargs_text(a, what), &f) && isfinite(f)) return f;
    gctx_fail(a->c, "ERR %s must be a finite number", what);
    return 0;
}

/* Reads a node's name or an id. A name takes precedence over an id with the same spelling. A
 * numeric name is looked up only in indexes, so that passing an id never costs a scan. */
struct gvalue gargs_entity(struct gargs *a, bool edge)
{
    if (!edge && gargs_more(a)) {
        uint32_t node = GRAPH_NONE;
        int64_t unused;
        bool is_number = num_parse_i64(a->argv[a->at], &unused);
        if (!is_number && !gnamed_in_use(a->c))
            gctx_fail(a->c,
                      "ERR the id must be an integer, as this graph has no names. " NAME_HINT);
        if (gnamed_find(a->c, a->argv[a->at], !is_number, &node) || !is_number) {
            a->at++;
            return gv_node(node);
        }
    }
    uint32_t id = (uint32_t)gargs_integer(a, "the id", 0, UINT32_MAX);
    return edge ? gv_edge(id) : gv_node(id);
}

struct gvalue gargs_existing(struct gargs *a, bool edge)
{
    struct gvalue v = gargs_entity(a, edge);
    if (a->c->failed || graph_exists(a->c->txn, v)) return v;
    if (edge || v.id != GRAPH_NONE)
        gctx_fail(a->c, "ERR %s not found: %u", edge ? "edge" : "node", v.id);
    else
        gctx_fail(a->c, "ERR node not found: '%.*s' is neither an id nor a name. " NAME_HINT,
                  GARGS_SHOWN(a->argv[a->at - 1]));
    return v;
}

/* Returns the count of numbers, or 0 if the text is not a list of numbers. */
static uint32_t parse_floats(struct bytes text, float *floats)
{
    static const char separators[] = " ,[]\t\r\n";
    uint32_t count = 0;
    for (size_t start = 0, end = 0; start < text.len; start = ++end) {
        double f;
        while (end < text.len && memchr(separators, text.data[end], sizeof separators - 1) == NULL)
            end++;
        if (end == start) continue;
        if (!num_parse_double(bytes_view(text.data + start, end - start), &f)) return 0;
        floats[count++] = (float)f;
    }
    return count;
}

struct gvalue gargs_vector(struct gargs *a)
{
    struct bytes text = gargs_text(a, "the vector");
    float *floats =
        text.len <= VECTOR_BYTES_MAX ? gctx_alloc(a->c, (text.len / 2 + 1) * sizeof *floats) : NULL;
    uint32_t count = floats != NULL ? parse_floats(text, floats) : 0;
    if (floats != NULL && count == 0 && text.len % sizeof *floats == 0) {
        memcpy(floats, text.data, text.len);
        count = (uint32_t)(text.len / sizeof *floats);
    }
    for (uint32_t i = 0; i < count; i++)
        if (!isfinite(floats[i])) count = 0;
    if (count == 0)
        gctx_fail(a->c, "ERR a vector is up to 1 MiB of finite numbers, as text (\"0.1 0.2\") or "
                        "as little-endian 32-bit floats");
    return (struct gvalue){.type = GV_VECTOR, .len = count, .floats = floats};
}
