/* engines/graph/cypher/parse_pattern.c: parses names, and patterns such as p = (a:Label {key:
 * 1})-[r:TYPE*1..3]->(b). */
#include "engines/graph/cypher/parser_priv.h"

struct symbol *parse__symbol(struct parser *p)
{
    if (!token_is_name(p->t)) token_unexpected(p->cc, p->t, "a name");
    return symbol_intern(p->cc, &p->statement->symbols, p->t++->text);
}

struct name *parse__name(struct parser *p, enum graph_names kind)
{
    struct symbol *s = parse__symbol(p);
    if (s->names[kind] == NULL) {
        s->names[kind] = NEW(p->cc, struct name);
        *s->names[kind] = (struct name){s, kind, p->statement->names.count};
        APPEND(p->cc, p->statement->names, s->names[kind]);
    }
    return s->names[kind];
}

void parse__drop_duplicates(struct names *names, struct exprs *values)
{
    uint32_t kept = 0;
    for (uint32_t i = 0; i < names->count; i++) {
        struct symbol *s = names->at[i]->symbol;
        if (s->position == 0) s->position = ++kept;
        names->at[s->position - 1] = names->at[i];
        if (values != NULL) values->at[s->position - 1] = values->at[i];
    }
    for (uint32_t i = 0; i < kept; i++)
        names->at[i]->symbol->position = 0;
    names->count = kept;
    if (values != NULL) values->count = kept;
}

static void parse_labels(struct parser *p, struct element *e, enum graph_names kind)
{
    if (!take(p, ':')) return;
    APPEND(p->cc, e->labels, parse__name(p, kind));
    e->any_label = kind == GRAPH_TYPES || p->t->kind == '|';
    while (e->any_label ? take(p, '|') : take(p, ':') || take(p, '&')) {
        if (e->any_label) take(p, ':');
        APPEND(p->cc, e->labels, parse__name(p, kind));
    }
    parse__drop_duplicates(&e->labels, NULL);
}

static bool take_hops(struct parser *p, uint32_t *hops_out)
{
    if (!take(p, TOKEN_INTEGER)) return false;
    *hops_out = p->t[-1].magnitude < HOPS_UNBOUNDED ? (uint32_t)p->t[-1].magnitude : HOPS_UNBOUNDED;
    return true;
}

static void parse_length(struct parser *p, struct element *e)
{
    e->variable_length = true;
    e->hops_max = HOPS_UNBOUNDED;
    bool has_min = take_hops(p, &e->hops_min);
    if (take(p, TOKEN_DOTS))
        take_hops(p, &e->hops_max);
    else if (has_min)
        e->hops_max = e->hops_min;
}

static void parse_inside(struct parser *p, struct element *e, enum graph_names kind)
{
    if (token_is_name(p->t)) e->symbol = parse__symbol(p);
    parse_labels(p, e, kind);
    if (kind == GRAPH_TYPES && take(p, '*')) parse_length(p, e);
    if (p->t->kind == '{' || p->t->kind == '$') e->properties = parse__atom(p);
    if (!e->variable_length) e->where = parse__where(p);
}

static struct element *parse_node(struct parser *p)
{
    struct element *e = NEW(p->cc, struct element);
    e->at = p->t->start;
    expect(p, '(');
    parse_inside(p, e, GRAPH_LABELS);
    expect(p, ')');
    return e;
}

static struct element *parse_relationship(struct parser *p)
{
    struct element *e = NEW(p->cc, struct element);
    e->at = p->t->start;
    e->hops_min = e->hops_max = 1;
    bool left = take(p, '<');
    expect(p, '-');
    if (take(p, '[')) {
        parse_inside(p, e, GRAPH_TYPES);
        expect(p, ']');
    }
    expect(p, '-');
    bool right = take(p, '>');
    e->direction = left == right ? DIRECTION_BOTH : left ? DIRECTION_IN : DIRECTION_OUT;
    return e;
}

enum shortest parse__shortest_kind(const struct token *t)
{
    return token_is(t, "SHORTESTPATH")       ? SHORTEST_ONE
           : token_is(t, "ALLSHORTESTPATHS") ? SHORTEST_ALL
                                             : SHORTEST_NO;
}

struct path *parse__path(struct parser *p)
{
    struct path *path = NEW(p->cc, struct path);
    path->at = p->t->start;
    if (token_is_name(p->t) && p->t[1].kind == '=') {
        path->symbol = parse__symbol(p);
        p->t++;
    }
    path->shortest = parse__shortest_kind(p->t);
    if (path->shortest != SHORTEST_NO) p->t++;
    bool bracketed = path->shortest != SHORTEST_NO || (p->t->kind == '(' && p->t[1].kind == '(');
    if (bracketed) expect(p, '(');
    APPEND(p->cc, path->elements, parse_node(p));
    while (p->t->kind == '-' || (p->t->kind == '<' && p->t[1].kind == '-')) {
        APPEND(p->cc, path->elements, parse_relationship(p));
        APPEND(p->cc, path->elements, parse_node(p));
    }
    if (bracketed) expect(p, ')');
    if (path->shortest == SHORTEST_NO) return path;
    if (path->elements.count != 3 || path->elements.at[1]->hops_min > 1)
        compiler_fail(p->cc, path->at,
                      "A shortest path takes one relationship with a minimal length of 0 or 1, as "
                      "in (a)-[*]->(b)");
    path->elements.at[1]->variable_length = true;
    return path;
}

static bool is_node(const struct token *t)
{
    if (t->kind != '(' || t->span == 0) return false;
    t += 1 + token_is_name(t + 1);
    return t->kind == ')' || t->kind == ':' || t->kind == '{' || token_is(t, "WHERE");
}

bool parse__is_pattern(const struct token *t)
{
    if (!is_node(t)) return false;
    t += t->span + 1;
    t += t->kind == '<';
    if (t++->kind != '-') return false;
    if (t->kind == '[') t += t->span + 1;
    if (t++->kind != '-') return false;
    return t->kind == '>' || is_node(t);
}
