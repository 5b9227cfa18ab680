/* engines/graph/cypher/lexer.h: the tokens of Cypher. Keywords are lexed as ordinary words; the
 * parser recognizes them by context. */
#ifndef MOON_GRAPH_LEXER_H
#define MOON_GRAPH_LEXER_H

#include "engines/graph/cypher/compiler.h"

/* A single-character token uses that character as its kind. */
enum {
    TOKEN_END = 256,
    TOKEN_WORD,
    TOKEN_QUOTED_NAME,
    TOKEN_STRING,
    TOKEN_INTEGER,
    TOKEN_FLOAT,
    TOKEN_DOTS,
    TOKEN_NE,
    TOKEN_LE,
    TOKEN_GE,
    TOKEN_MATCHES,
    TOKEN_PLUS_ASSIGN,
};

struct token {
    int kind;
    uint32_t start, end;
    /* For an opening bracket, the parser sets the distance to its closing one, or 0. */
    uint32_t span;
    union {
        struct bytes text; /* The text of a name or string, without quotes and escapes. */
        uint64_t magnitude;
        double real;
    };
};

/* Returns the first token of cc->text at or after `from`. */
struct token token_read(struct compiler *cc, uint32_t from);
struct gvalue token_number(struct compiler *cc, const struct token *t, bool negative);
/* Gives the value of true, false or null. Returns false for other tokens. */
bool token_constant(const struct token *t, struct gvalue *out);
_Noreturn void token_unexpected(struct compiler *cc, const struct token *t, const char *expected);

/* `keyword` may be in either case. */
static inline bool token_is(const struct token *t, const char *keyword)
{
    return t->kind == TOKEN_WORD && ((t->text.data[0] ^ keyword[0]) & ~0x20) == 0 &&
           bytes_is(t->text, keyword);
}
static inline bool token_is_name(const struct token *t)
{
    return t->kind == TOKEN_WORD || t->kind == TOKEN_QUOTED_NAME;
}
static inline bool token_is_number(const struct token *t)
{
    return t->kind == TOKEN_INTEGER || t->kind == TOKEN_FLOAT;
}

#endif
