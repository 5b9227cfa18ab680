/* engines/json/path_priv.h: expressions in paths, and the state of a search, for the files that read and follow paths. */
#ifndef MOON_JSON_PATH_PRIV_H
#define MOON_JSON_PATH_PRIV_H

#include "engines/json/path.h"

// clang-format off
enum json_operator {
    DO_LITERAL, DO_ROOT, DO_CURRENT,
    DO_OR, DO_AND, DO_NOT,
    DO_EQUAL, DO_UNEQUAL, DO_LESS, DO_AT_MOST, DO_MORE, DO_AT_LEAST,
    DO_SEARCH, DO_MATCH, DO_IN, DO_NOT_IN, DO_SUBSET, DO_ANY_OF, DO_NONE_OF, DO_SIZE, DO_EMPTY,
    /* The operators from DO_OR up to here are conditions. The following ones compute values. */
    DO_ADD, DO_SUBTRACT, DO_MULTIPLY, DO_DIVIDE, DO_REMAINDER, DO_NEGATE, DO_PLUS,
    DO_ABS, DO_CEILING, DO_FLOOR, DO_LENGTH, DO_COUNT, DO_VALUE, DO_KEYS, DO_FIRST, DO_LAST, DO_INDEX,
    DO_MIN, DO_MAX, DO_SUM, DO_AVERAGE, DO_DEVIATION, DO_CONCAT, DO_APPEND,
};
// clang-format on

struct json_expr {
    enum json_operator op;
    uint32_t operands, height;
    /* This node's first operand, and the next operand of its parent. */
    struct json_expr *first, *next;
    json_ref literal;
    struct json_segment *segments; /* The path of DO_ROOT and DO_CURRENT. */
};

struct json_list {
    json_ref *items;
    uint32_t count, cap;
};

#define JSON_FIGURES_MAX 4u
struct json_search {
    json_ref root;
    struct arena *arena;
    int64_t steps_left; /* Negative once the search has failed. */
    int64_t poll_below; /* The limits are polled when fewer steps are left. Never negative. */
    const struct json_limits *limits;
    struct json_regex *regex;
    size_t bytes; /* The size of the lists and strings in the arena. */
    bool is_charged;
    struct work_memory memory;
    /* A cache of numeric subexpressions such as max($[*].price), which have the same value for
     * every item that a filter tests. */
    uint32_t figures_count;
    struct {
        const struct json_expr *of;
        uint8_t number[JSON_HEAD_MAX];
    } figures[JSON_FIGURES_MAX];
};

bool json__poll(struct json_search *s);
static inline bool json__spend(struct json_search *s, size_t steps)
{
    s->steps_left -= (int64_t)steps;
    return likely(s->steps_left >= s->poll_below) || json__poll(s);
}

struct json_walk {
    struct json_search *search;
    json_found *found;
    void *ctx;
};
/* Returns false to stop the walk. */
bool json__walk(const struct json_walk *w, const struct json_segment *s, json_ref v,
                const struct json_trail *trail);
/* Evaluates an expression to a list of values. The list is empty if nothing matched or the operands
 * were of the wrong kind. */
struct json_list json__evaluate(struct json_search *s, const struct json_expr *e, json_ref current);
bool json__holds(struct json_search *s, const struct json_expr *e, json_ref current);

/* An invalid pattern matches nothing, and one that is too large fails the search. The search keeps the last pattern until json__regex_free(). */
bool json__regex_matches(struct json_search *s, struct bytes text, struct bytes pattern,
                         bool whole);
void json__regex_free(struct json_search *s);

#endif
