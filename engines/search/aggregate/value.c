#include "engines/search/aggregate/value.h"

#include <math.h>

#include "engines/paced/paced.h"
#include "shard/base/assert.h"
#include "shard/base/num.h"

static bool has_items(const struct value *v)
{
    return v->kind == VALUE_ITEMS || v->kind == VALUE_PAIRS;
}

struct bytes value_as_text(const struct value *v, char tmp[VALUE_TEXT_MAX])
{
    switch (v->kind) {
    case VALUE_NUMBER:
        return bytes_view(tmp, num_format_double(tmp, v->number));
    case VALUE_TEXT:
        return v->text;
    case VALUE_ITEMS:
        if (v->count > 0) return value_as_text(&v->items[0], tmp);
        break;
    case VALUE_PAIRS:
    case VALUE_NULL:
        break;
    }
    return BYTES_LIT("");
}

bool value_as_number(const struct value *v, double *out)
{
    if (v->kind == VALUE_NUMBER) *out = v->number;
    return v->kind == VALUE_NUMBER || (v->kind == VALUE_TEXT && num_parse_double(v->text, out)) ||
           (v->kind == VALUE_ITEMS && v->count > 0 && value_as_number(&v->items[0], out));
}

bool value_is_true(const struct value *v)
{
    if (v->kind == VALUE_NUMBER) return v->number != 0 && !isnan(v->number);
    return v->kind == VALUE_TEXT ? v->text.len > 0 : v->count > 0 && v->kind == VALUE_ITEMS;
}

int value_compare(const struct value *a, const struct value *b)
{
    static const int place[] = {[VALUE_NUMBER] = 0,
                                [VALUE_TEXT] = 1,
                                [VALUE_ITEMS] = 1,
                                [VALUE_PAIRS] = 1,
                                [VALUE_NULL] = 2};
    char x[VALUE_TEXT_MAX], y[VALUE_TEXT_MAX];
    if (place[a->kind] != place[b->kind]) return place[a->kind] - place[b->kind];
    if (a->kind == VALUE_NUMBER) return (a->number > b->number) - (a->number < b->number);
    return a->kind == VALUE_NULL ? 0 : bytes_compare(value_as_text(a, x), value_as_text(b, y));
}

struct value value_copy(const struct value *v, struct arena *arena)
{
    struct value copy = *v;
    if (v->kind == VALUE_TEXT) {
        uint8_t *to = arena_alloc(arena, v->text.len + 1);
        if (v->text.len > 0) memcpy(to, v->text.data, v->text.len);
        copy.text = bytes_view(to, v->text.len);
    } else if (has_items(v)) {
        copy.items = arena_alloc(arena, v->count * sizeof *copy.items + 1);
        for (uint32_t i = 0; i < v->count; i++)
            copy.items[i] = value_copy(&v->items[i], arena);
    }
    return copy;
}

void value_write(const struct value *v, struct buf *out)
{
    buf_add_byte(out, (uint8_t)v->kind);
    if (v->kind == VALUE_NUMBER) write_double(out, v->number);
    if (v->kind == VALUE_TEXT) write_bytes(out, v->text.data == NULL ? BYTES_LIT("") : v->text);
    if (!has_items(v)) return;
    write_u32(out, v->count);
    for (uint32_t i = 0; i < v->count; i++)
        value_write(&v->items[i], out);
}

struct value value_read(struct reader *r, struct arena *arena)
{
    struct value v = {.kind = (enum value_kind) * r->at++};
    if (v.kind == VALUE_NUMBER) v.number = read_double(r);
    if (v.kind == VALUE_TEXT) v.text = read_bytes(r);
    if (!has_items(&v)) return v;
    v.count = read_u32(r);
    v.items = arena_alloc(arena, v.count * sizeof *v.items + 1);
    for (uint32_t i = 0; i < v.count; i++)
        v.items[i] = value_read(r, arena);
    return v;
}

void value_reply(struct reply *r, const struct value *v)
{
    char tmp[VALUE_TEXT_MAX];
    if (v->kind == VALUE_NULL) {
        reply_null(r);
    } else if (has_items(v)) {
        v->kind == VALUE_PAIRS ? reply_map(r, v->count / 2) : reply_array(r, v->count);
        for (uint32_t i = 0; i < v->count; i++, pace()) {
            paced_room(r->out, ITEM_ROOM);
            value_reply(r, &v->items[i]);
        }
    } else {
        reply_bulk(r, value_as_text(v, tmp));
    }
}
