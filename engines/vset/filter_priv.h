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
    struct json_value *stack;
    uint32_t count;
    struct step steps[];
};

/* What a value counts as in arithmetic and comparisons. That is 0 unless it is a number, or a string that spells one. */
double vset_filter_number(const struct json_value *v);

#endif
