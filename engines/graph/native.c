/* Commands about one node or edge, and GRAPH.CONSTRAINT. */
#include <ctype.h>
#include <math.h>

#include "engines/graph/job.h"
#include "engines/graph/named.h"
#include "engines/graph/store/valid.h"

/* Infers an argument's type: integer, float or string. A float must have a decimal point, so that
 * "007" and "12e4" stay strings. */
static struct gvalue guess_value(struct bytes text)
{
    int64_t i;
    double f;
    if (num_parse_i64(text, &i)) return gv_int(i);
    if (memchr(text.data, '.', text.len) != NULL && num_parse_double(text, &f) && isfinite(f))
        return gv_float(f);
    return gv_string(text);
}

static bool add_name(struct gargs *a, enum graph_names kind, struct bytes name, uint32_t *id_out)
{
    if (name.len == 0) gctx_fail(a->c, "ERR a label, type or property name cannot be empty");
    return !a->c->failed && graph_name_add(a->c, kind, name, id_out);
}

static bool take_name(struct gargs *a, enum graph_names kind, uint32_t *id_out)
{
    return add_name(a, kind, gargs_text(a, "a name"), id_out);
}

static bool begins_json(struct bytes word)
{
    size_t at = 0;
    while (at < word.len && at < 256 && isspace(word.data[at]))
        at++;
    return at < word.len && word.data[at] == '{';
}

/* Tells whether the argument at `at` is a JSON object of properties. Only VECTOR or WEIGHT may follow such an object. */
static bool is_json_at(const struct gargs *a, uint32_t at)
{
    return at < a->argc && begins_json(a->argv[at]) &&
           (at + 1 == a->argc || bytes_is(a->argv[at + 1], "VECTOR") ||
            bytes_is(a->argv[at + 1], "WEIGHT"));
}

/* Sets properties from all remaining arguments. */
static bool set_properties(struct gargs *a, struct gvalue entity)
{
    if (is_json_at(a, a->at) && !gnamed_set_json(a->c, entity, a->argv[a->at++])) return false;
    while (gargs_more(a)) {
        struct gvalue value;
        uint32_t key;
        if (entity.type == GV_EDGE && gargs_take(a, "WEIGHT")) {
            if (!graph_name_add(a->c, GRAPH_KEYS, BYTES_LIT("weight"), &key)) return false;
            value = gv_float(gargs_float(a, "the weight"));
        } else {
            bool vector = gargs_take(a, "VECTOR");
            if (!take_name(a, GRAPH_KEYS, &key)) return false;
            value =
                vector ? gargs_vector(a) : guess_value(gargs_text(a, "the value of a property"));
        }
        if (a->c->failed || !graph_set_property(a->c, entity, key, value)) return false;
    }
    return gargs_end(a);
}

static bool begins_upper(struct bytes word)
{
    return word.len > 0 && isupper(word.data[0]);
}

static bool has_only_letters(struct bytes word)
{
    for (size_t i = 0; i < word.len && i < 256; i++)
        if (word.data[i] < 0x80 && !isalpha(word.data[i]) && word.data[i] != '_') return false;
    return true;
}

/* Tells whether the graph already uses the two words as a label and a property, in that order. */
static bool is_label_and_property(const struct gargs *a, struct bytes first, struct bytes second)
{
    return graph_name_find(a->c->txn, GRAPH_LABELS, first) != GRAPH_NONE &&
           graph_name_find(a->c->txn, GRAPH_KEYS, second) != GRAPH_NONE &&
           graph_name_find(a->c->txn, GRAPH_LABELS, second) == GRAPH_NONE;
}

/* True if the arguments begin with a node name. `name Label {json}` has the same shape as `Label
 * property {json}`, which stores the JSON as a string. The spelling decides:
 * a label begins with a capital or a colon, and has no digits if it begins in lower case. */
static bool begins_with_name(const struct gargs *a)
{
    if (a->at + 2 > a->argc || begins_json(a->argv[a->at + 1])) return false;
    struct bytes first = a->argv[a->at], second = a->argv[a->at + 1];
    bool has_json = is_json_at(a, a->at + 2);
    if (!has_json && a->at + 2 < a->argc) return false;
    if (second.len > 0 && second.data[0] == ':') return true;
    if (has_json && is_label_and_property(a, first, second)) return false;
    if (begins_upper(second)) return true;
    return has_json && !begins_upper(first) && !has_only_letters(first);
}

static bool add_node(struct gargs *a, struct greply *out)
{
    bool named = begins_with_name(a);
    struct bytes name = named ? gargs_text(a, "the name") : BYTES_LIT("");
    struct bytes text = gargs_text(a, "the label");
    uint32_t label, id;
    if (named && text.len > 0 && text.data[0] == ':')
        text = bytes_view(text.data + 1, text.len - 1);
    if (!add_name(a, GRAPH_LABELS, text, &label) ||
        !graph_create_node(a->c, &label, 1, NULL, 0, &id))
        return false;
    reply_i64(&out->r, id);
    return set_properties(a, gv_node(id)) && (!named || gnamed_assign(a->c, id, text, name));
}

static bool add_edge(struct gargs *a, struct greply *out)
{
    struct graph_edge e;
    uint32_t id;
    e.source = gargs_existing(a, false).id;
    e.target = gargs_existing(a, false).id;
    if (!take_name(a, GRAPH_TYPES, &e.type) || !graph_create_edge(a->c, e, NULL, 0, &id))
        return false;
    reply_i64(&out->r, id);
    return set_properties(a, gv_edge(id));
}

static bool get_entity(struct gargs *a, struct greply *out)
{
    struct gvalue entity = gargs_entity(a, strcmp(a->command, "GRAPH.GETEDGE") == 0);
    if (!gargs_end(a)) return false;
    if (graph_exists(a->c->txn, entity)) return greply_native(out, entity);
    reply_null(&out->r);
    return true;
}

static bool delete_entity(struct gargs *a, struct greply *out)
{
    struct gvalue entity = gargs_entity(a, strcmp(a->command, "GRAPH.DELEDGE") == 0);
    reply_i64(&out->r, graph_exists(a->c->txn, entity));
    return gargs_end(a) && graph_delete(a->c, entity);
}

static bool take_is_edge(struct gargs *a, const char *error)
{
    if (gargs_take(a, "EDGE") || gargs_take(a, "RELATIONSHIP")) return true;
    if (!gargs_take(a, "NODE"))
        gctx_fail(a->c, "ERR %s: expected NODE, EDGE or RELATIONSHIP", error);
    return false;
}

static bool set_property(struct gargs *a, struct greply *out)
{
    reply_ok(&out->r);
    return set_properties(a, gargs_existing(a, take_is_edge(a, "syntax error")));
}

/* Takes the arguments "id NODE|EDGE key [AT ms]". */
static bool invalidate(struct gargs *a, struct greply *out)
{
    bool edge = bytes_is(a->argv[2], "EDGE");
    uint64_t id;
    if (!num_parse_u64(a->argv[1], &id))
        return gctx_fail(a->c, "ERR invalid entity_id (must be u64)");
    if (!edge && !bytes_is(a->argv[2], "NODE"))
        return gctx_fail(a->c, "ERR entity kind must be NODE or EDGE");
    int64_t at_ms = gargs_take(a, "AT") ? gargs_integer(a, "the time", INT64_MIN, INT64_MAX)
                                        : a->c->now_us / 1000;
    struct gvalue entity = edge ? gv_edge((uint32_t)id) : gv_node((uint32_t)id);
    if (!gargs_end(a)) return false;
    if (id > UINT32_MAX || !graph_exists(a->c->txn, entity))
        return gctx_fail(a->c, "ERR entity not found in graph: give the number that id() returns");
    reply_ok(&out->r);
    return graph_invalidate(a->c, entity, at_ms);
}

static bool change_constraint(struct gargs *a, struct greply *out)
{
    bool create = bytes_is(a->argv[1], "CREATE");
    struct graph_index constraint = {.kind =
                                         gargs_take(a, "UNIQUE") ? GRAPH_UNIQUE : GRAPH_MANDATORY};
    if (constraint.kind != GRAPH_UNIQUE && !gargs_take(a, "MANDATORY"))
        return gctx_fail(a->c, "ERR Invalid constraint type: use UNIQUE or MANDATORY");
    constraint.edges = take_is_edge(a, "Invalid constraint entity type");
    if (!take_name(a, constraint.edges ? GRAPH_TYPES : GRAPH_LABELS, &constraint.label))
        return false;
    if (!gargs_take(a, "PROPERTIES"))
        return gctx_fail(a->c, "ERR syntax error: expected PROPERTIES");
    constraint.key_count =
        (uint32_t)gargs_integer(a, "the number of properties", 1, GRAPH_CONSTRAINT_KEYS_MAX);
    for (uint32_t i = 0; i < constraint.key_count; i++)
        if (!take_name(a, GRAPH_KEYS, &constraint.keys[i])) return false;
    /* Reply PENDING as FalkorDB does, although in Moon the constraint is already enforced. */
    reply_status(&out->r, create ? "PENDING" : "OK");
    return gargs_end(a) &&
           (create ? graph_create_constraint : graph_drop_constraint)(a->c, &constraint);
}

void graph__run_addnode(struct exec *x)
{
    gjob_run(x, &(struct gjob_request){.native = add_node, .creates = true});
}

void graph__run_addedge(struct exec *x)
{
    gjob_run(x, &(struct gjob_request){.native = add_edge});
}

void graph__run_get(struct exec *x)
{
    gjob_run(x, &(struct gjob_request){.native = get_entity});
}

void graph__run_del(struct exec *x)
{
    gjob_run(x, &(struct gjob_request){.native = delete_entity});
}

void graph__run_setprop(struct exec *x)
{
    gjob_run(x, &(struct gjob_request){.native = set_property});
}

void graph__run_invalidate(struct exec *x)
{
    gjob_run(x, &(struct gjob_request){.native = invalidate});
}

void graph__run_constraint(struct exec *x)
{
    if (bytes_is(x->argv[1], "CREATE") || bytes_is(x->argv[1], "DROP"))
        gjob_run(x, &(struct gjob_request){.native = change_constraint, .creates = true});
    else
        reply_error(x->reply, "ERR Invalid constraint operation: use CREATE or DROP");
}
