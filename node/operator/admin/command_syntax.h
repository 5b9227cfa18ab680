/* node/operator/admin/command_syntax.h: parses the syntax string of a command spec into the argument tree
 * of COMMAND DOCS. Any thread may call it.
 *
 *     SET: "key value [NX | XX] [EX seconds | PX milliseconds]"
 *
 *     syntax    := sequence
 *     sequence  := item*
 *     item      := word
 *                | '<' choice '>'
 *                | '[' choice ']'            optional
 *                | '[' sequence '...' ']'    repeated
 *     choice    := sequence ('|' sequence)*
 *
 * A token is a word without lowercase letters. It takes the plain items after it as its
 * arguments, as in "LIMIT offset count". A repeated sequence that equals the items before it
 * makes those repeatable, as in "key [key ...]"; otherwise it is optional and repeatable.
 *
 * An argument's type follows from its name ("seconds" is an integer). That works because the
 * command specs, like Redis's tables, use each name with one meaning. */
#ifndef MOON_NODE_OPERATOR_ADMIN_COMMAND_SYNTAX_H
#define MOON_NODE_OPERATOR_ADMIN_COMMAND_SYNTAX_H

#include "shard/base/arena.h"
#include "shard/base/attr.h"
#include "shard/base/bytes.h"

enum syntax_type {
    SYNTAX_STRING,
    SYNTAX_INTEGER,
    SYNTAX_DOUBLE,
    SYNTAX_KEY,
    SYNTAX_PATTERN,
    SYNTAX_UNIX_TIME,
    SYNTAX_PURE_TOKEN,
    SYNTAX_ONEOF,
    SYNTAX_BLOCK,
};
struct syntax_arg {
    enum syntax_type type;
    struct bytes name, token;           /* `token` is empty if there is none. */
    bool optional, multiple;            /* The argument may be omitted, or may be repeated. */
    bool multiple_token;                /* Each repetition includes the token. */
    struct syntax_arg *const *children; /* Only for SYNTAX_ONEOF and SYNTAX_BLOCK. */
    uint32_t children_count;
};

/* Returns a block whose children are the arguments, or NULL if the text does not follow the
 * grammar. With `has_keys`, names such as "source" are typed as keys. The result points into
 * `text` and is otherwise allocated from the arena. */
MUST_CHECK const struct syntax_arg *syntax_parse(const char *text, bool has_keys,
                                                 struct arena *arena);
/* Returns Redis's name of the type, such as "pure-token". */
const char *syntax_type_name(enum syntax_type type);

#endif
