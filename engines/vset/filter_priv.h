/* engines/vset/filter_priv.h: a compiled filter, which filter.c runs and narrow.c analyses. Its steps are in postfix order. */
#ifndef MOON_VSET_FILTER_PRIV_H
#define MOON_VSET_FILTER_PRIV_H

#include "engines/vset/filter.h"
#include "engines/vset/json.h"

// clang-format off
enum op { LITERAL, FIELD, OPEN, NOT, OR, AND, EQ, NE, LE, GE, LT, GT, IN, ADD, SUB, MUL, DIV, MOD, POW };
// clang-format on

struct step {
    enum op op;
    struct json_value value; /* The value of a LITERAL, or the name of a FIELD. */
};
struct vset_filter {
    struct arena *arena;
    struct step *stack; /* The operands, each a LITERAL or a FIELD. */
    uint32_t count;
    struct step steps[];
};

/* Converts a value to a number for arithmetic and comparisons. Anything but a number or a numeric
 * string becomes 0. */
double vset_filter_number(const struct json_value *v);

#endif
