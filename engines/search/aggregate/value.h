/* engines/search/aggregate/value.h: the values in the rows of FT.AGGREGATE and in expressions.
 * Texts and lists are stored in an arena. */
#ifndef MOON_SEARCH_AGGREGATE_VALUE_H
#define MOON_SEARCH_AGGREGATE_VALUE_H

#include "engines/search/query/hits.h"
#include "shard/resp/reply.h"

/* A VALUE_PAIRS has alternating names and values as its items. It occurs only in the results of
 * COLLECT. */
enum value_kind { VALUE_NULL, VALUE_NUMBER, VALUE_TEXT, VALUE_ITEMS, VALUE_PAIRS };
struct value {
    enum value_kind kind;
    uint32_t count; /* The number of items. */
    union {
        double number;
        struct bytes text;
        struct value *items;
    };
};

#define VALUE_TEXT_MAX 48u /* The longest text of a number. */
static inline struct value value_number(double v)
{
    return (struct value){.kind = VALUE_NUMBER, .number = v};
}
static inline struct value value_text(struct bytes v)
{
    return (struct value){.kind = VALUE_TEXT, .text = v};
}
static inline bool value_is_null(const struct value *v)
{
    return v->kind == VALUE_NULL;
}
/* Returns v as text, or its first item if v is a list. A number is formatted into tmp. */
struct bytes value_as_text(const struct value *v, char tmp[VALUE_TEXT_MAX]);
MUST_CHECK bool value_as_number(const struct value *v, double *out);
bool value_is_true(const struct value *v);
/* Numbers sort before texts, and null comes last. */
int value_compare(const struct value *a, const struct value *b);
struct value value_copy(const struct value *v, struct arena *arena);

void value_write(const struct value *v, struct buf *out);
struct value value_read(struct reader *r,
                        struct arena *arena); /* Texts keep pointing into the input. */
void value_reply(struct reply *r, const struct value *v);

#endif
