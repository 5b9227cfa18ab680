#include "engines/graph/store/record.h"

#include "engines/graph/store/codec.h"

struct bytes grecord_find(const struct grecord *r, uint32_t key)
{
    struct grecord_view v = grecord_view(r);
    for (uint32_t i = 0; i < v.field_count; i++)
        if (v.fields[i].key == key) return grecord_value_at(&v, i);
    return bytes_view(NULL, 0);
}

bool grecord_has_label(const struct grecord *r, uint32_t label)
{
    for (uint32_t i = 0; r != NULL && i < r->head.count; i++)
        if (r->labels[i] == label) return true;
    return false;
}

size_t grecord_bytes(const struct grecord *r)
{
    struct grecord_view v = grecord_view(r);
    return (size_t)(v.values - (const uint8_t *)r) +
           (v.field_count == 0 ? 0 : v.fields[v.field_count - 1].end);
}

void grecord_draft_init(struct grecord_draft *d)
{
    buf_init(&d->labels, MEM_EXEC);
    buf_init(&d->fields, MEM_EXEC);
    buf_init(&d->values, MEM_EXEC);
}

void grecord_draft_free(struct grecord_draft *d)
{
    buf_free(&d->labels);
    buf_free(&d->fields);
    buf_free(&d->values);
}

void grecord_add_label(struct grecord_draft *d, uint32_t label)
{
    uint16_t narrow = (uint16_t)label;
    buf_add(&d->labels, &narrow, sizeof narrow);
}

void grecord_end_field(struct grecord_draft *d, uint32_t key)
{
    struct gfield field = {(uint16_t)key, (uint32_t)d->values.len};
    buf_add(&d->fields, &field, sizeof field);
}

static uint8_t *move_part(uint8_t *to, struct buf *part)
{
    size_t len = part->len;
    if (len > 0) memcpy(to, part->data, len);
    part->len = 0;
    return to + len;
}

struct grecord *grecord_build(struct gctx *c, struct gheap *h, struct grecord_draft *d)
{
    size_t labels = d->labels.len / sizeof(uint16_t),
           fields = d->fields.len / sizeof(struct gfield);
    size_t bytes = offsetof(struct grecord, labels) + d->labels.len + d->fields.len + d->values.len;
    if (labels > GRECORD_LABELS_MAX || fields > GRECORD_FIELDS_MAX || bytes > GCODEC_BYTES_MAX) {
        gctx_fail(c,
                  "ArgumentError: a node or relationship holds at most %u labels, %u properties "
                  "and 512 MiB",
                  GRECORD_LABELS_MAX, GRECORD_FIELDS_MAX);
        return NULL;
    }
    struct grecord *r = gheap_try_alloc(h, bytes);
    if (r == NULL) {
        gctx_fail(c, "OOM out of memory: the allocator refused this value");
        return NULL;
    }
    c->fuel -= (int64_t)(fields + bytes / 64);
    r->head.count = labels & GRECORD_LABELS_MAX;
    r->field_count = (uint16_t)fields;
    move_part(move_part(move_part((uint8_t *)r->labels, &d->labels), &d->fields), &d->values);
    return r;
}
