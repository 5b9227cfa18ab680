/* engines/graph/cypher/parser_priv.h: a recursive-descent parser over an array of tokens. It never
 * backtracks. Where a pattern and an expression begin alike, it looks ahead past the closing
 * bracket, whose position each opening bracket records. */
#ifndef MOON_GRAPH_PARSER_PRIV_H
#define MOON_GRAPH_PARSER_PRIV_H

#include "engines/graph/cypher/ast.h"
#include "engines/graph/cypher/lexer.h"

struct parser {
    struct compiler *cc;
    struct statement *statement;
    const struct token *t; /* The next token. The last one is TOKEN_END. */
    uint32_t nesting;
    uint32_t height_max; /* The greatest height among the expressions of the current subquery. */
};

static inline bool take(struct parser *p, int kind)
{
    bool found = p->t->kind == kind;
    p->t += found;
    return found;
}
static inline bool take_word(struct parser *p, const char *keyword)
{
    bool found = token_is(p->t, keyword);
    p->t += found;
    return found;
}
static inline void expect(struct parser *p, char kind)
{
    if (!take(p, kind)) token_unexpected(p->cc, p->t, (char[]){'\'', kind, '\'', '\0'});
}
static inline void expect_word(struct parser *p, const char *keyword)
{
    if (!take_word(p, keyword)) token_unexpected(p->cc, p->t, keyword);
}
/* Enters one level of nesting, and fails if there are too many. The caller decrements `nesting`
 * afterwards. */
static inline void descend(struct parser *p)
{
    if (++p->nesting > CYPHER_NESTING_MAX)
        compiler_fail(p->cc, p->t->start, "The query is nested more than %d levels deep",
                      CYPHER_NESTING_MAX);
}
/* Returns the text from a token up to the last one consumed. */
static inline struct bytes text_since(const struct parser *p, const struct token *first)
{
    return bytes_view(p->cc->text.data + first->start, p->t[-1].end - first->start);
}

/* parse_pattern.c */
struct symbol *parse__symbol(struct parser *p);
struct name *parse__name(struct parser *p, enum graph_names kind);
/* Removes repeated names. If there are values, each name keeps its last one. */
void parse__drop_duplicates(struct names *names, struct exprs *values);
struct path *parse__path(struct parser *p);
/* Returns true if a node followed by a relationship begins at `t`. */
bool parse__is_pattern(const struct token *t);
enum shortest parse__shortest_kind(const struct token *t);

/* parse_expr.c */
struct expr *parse__expr(struct parser *p);
struct expr *parse__where(struct parser *p); /* Returns NULL if there is no WHERE. */
struct expr *parse__postfix(struct parser *p);
struct expr *parse__atom(struct parser *p);
struct expr *parse__variable(struct parser *p);
struct bytes parse__dotted_name(struct parser *p);

/* parse_clause.c */
struct query *parse__query(struct parser *p);
/* Parses a MATCH whose keyword has already been consumed. */
void parse__match(struct parser *p, struct clause *c);

#endif
