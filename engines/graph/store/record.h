/* engines/graph/store/record.h: the labels and properties of one entity, in one immutable block. A
 * NULL record has none.
 *
 *       head | field count | labels | fields: key, end of its value | encoded values */
#ifndef MOON_GRAPH_RECORD_H
#define MOON_GRAPH_RECORD_H

#include "engines/graph/store/heap.h"

#define GRECORD_LABELS_MAX 2047u
/* The most properties of an entity. The limit is low because they are searched linearly. */
#define GRECORD_FIELDS_MAX 4096u

struct grecord {
    struct gblock head; /* head.count is the number of labels. */
    uint16_t field_count, labels[];
};
struct __attribute__((packed)) gfield {
    uint16_t key;
    uint32_t end;
};
struct grecord_view {
    const uint16_t *labels;
    const struct gfield *fields;
    const uint8_t *values;
    uint32_t label_count, field_count;
};

static inline struct grecord_view grecord_view(const struct grecord *r)
{
    if (r == NULL) return (struct grecord_view){.labels = NULL};
    const struct gfield *fields = (const struct gfield *)(r->labels + r->head.count);
    return (struct grecord_view){r->labels, fields, (const uint8_t *)(fields + r->field_count),
                                 r->head.count, r->field_count};
}
static inline struct bytes grecord_value_at(const struct grecord_view *v, uint32_t index)
{
    uint32_t start = index == 0 ? 0 : v->fields[index - 1].end;
    return bytes_view(v->values + start, v->fields[index].end - start);
}
/* Returns a property's encoded value, which is empty if the property is missing. */
struct bytes grecord_find(const struct grecord *r, uint32_t key);
bool grecord_has_label(const struct grecord *r, uint32_t label);
size_t grecord_bytes(const struct grecord *r);

/* The labels and properties of a record that is being built. */
struct grecord_draft {
    struct buf labels, fields, values;
};
void grecord_draft_init(struct grecord_draft *d);
void grecord_draft_free(struct grecord_draft *d);
void grecord_add_label(struct grecord_draft *d, uint32_t label);
/* Ends a field, after its value was appended to d->values. */
void grecord_end_field(struct grecord_draft *d, uint32_t key);
/* Builds the record and empties the draft. If it returns NULL, the error is in c. */
struct gctx;
struct grecord *grecord_build(struct gctx *c, struct gheap *h, struct grecord_draft *d);

#endif
