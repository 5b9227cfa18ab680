/* engines/vset/fields.c: keeps the index of attributes (fields.h) up to date with the elements, on
 * the set's shard. To remove an element's entries, it computes them again from the attributes. */
#include "engines/vset/fields.h"

#include <float.h>
#include <math.h>

#include "engines/vset/json.h"
#include "shard/base/hash.h"
#include "shard/base/num.h"

#define ITEMS_MAX 64u
#define HASHES (UINT32_MAX - 1)
/* Positive doubles sort like their bit patterns. Adding this offset keeps an entry from being a
 * subnormal double. */
#define ENTRY_OFFSET (UINT64_C(1) << 52)

double vset_entry(uint64_t key, uint32_t number)
{
    uint64_t bits = (key << VSET_NUMBER_BITS | number) + ENTRY_OFFSET;
    double entry;
    memcpy(&entry, &bits, sizeof entry);
    return entry;
}

uint32_t vset_entry_number(double entry)
{
    uint64_t bits;
    memcpy(&bits, &entry, sizeof bits);
    return (uint32_t)(bits & ((1u << VSET_NUMBER_BITS) - 1));
}

/* Returns an order-preserving key made from the nearest float. Tiny numbers are rounded away from
 * zero, so that only zero gets zero's key. */
uint64_t vset_key_of_number(double number)
{
    float size = (float)fmin(fmax(fabs(number), (double)FLT_MIN), (double)FLT_MAX);
    uint32_t bits = 0;
    if (number != 0) memcpy(&bits, &size, sizeof bits);
    return number < 0 ? (UINT64_C(1) << 31) - bits : (UINT64_C(1) << 31) + bits;
}

uint64_t vset_key_of_string(struct bytes text)
{
    return KEY_STRINGS + hash_bytes(text) % HASHES;
}

uint64_t vset_key_of_string_item(struct bytes text)
{
    return KEY_ITEMS + hash_bytes(text) % HASHES;
}

uint64_t vset_key_of_number_item(double number)
{
    if (number == 0) number = 0; /* Minus zero equals zero. */
    return vset_key_of_string_item(bytes_view(&number, sizeof number));
}

static struct bytes no_name(const void *item)
{
    (void)item;
    return BYTES_LIT("");
}

struct change {
    struct vset_field *field;
    uint32_t number;
    bool add;
};

/* Adds or removes one index entry. An element may produce the same key twice, as with the list [1,
 * 1]. */
static void change_entry(struct change c, uint64_t key)
{
    struct bptree *t = &c.field->entries;
    double entry = vset_entry(key, c.number), next;
    struct bptree_cursor cursor;
    void *item;
    bptree_seek(t, bptree_count_scores(t, entry, false), 1, &cursor);
    bool is_there = bptree_next(&cursor, 1, &next, &item) && next == entry;
    if (is_there && !c.add) bptree_remove(t, entry, c.field, no_name);
    if (!is_there && c.add && !bptree_try_insert(t, entry, c.field, no_name))
        c.field->is_incomplete = true;
}

static void change_scalar(struct change c, const struct json_value *v, bool is_item)
{
    double number = v->kind == JSON_NUMBER ? v->number : 0;
    if (v->kind == JSON_STRING)
        change_entry(c, (is_item ? vset_key_of_string_item : vset_key_of_string)(v->string));
    if (v->kind == JSON_NUMBER || (v->kind == JSON_STRING && num_parse_double(v->string, &number)))
        change_entry(c, (is_item ? vset_key_of_number_item : vset_key_of_number)(number));
}

static void change_value(struct change c, const struct json_value *v)
{
    change_scalar(c, v, false);
    if (v->kind == JSON_NULL || v->kind == JSON_LIST) change_entry(c, KEY_NO_SCALAR);
    if (v->kind != JSON_LIST) return;
    uint32_t count = 0;
    for (const struct json_item *item = v->list; item != NULL; item = item->next)
        count++;
    if (count > ITEMS_MAX) change_entry(c, KEY_LONG_LIST);
    for (const struct json_item *item = v->list; count <= ITEMS_MAX && item != NULL;
         item = item->next)
        change_scalar(c, &item->value, true);
}

static uint32_t place_of(const struct vset_fields *f, struct bytes name)
{
    uint32_t i = 0;
    while (i < f->count && !bytes_equal(name, bytes_view(f->at[i].name, f->at[i].name_len)))
        i++;
    return name.len <= VSET_FIELD_NAME_MAX ? i : VSET_FIELDS_MAX;
}

static struct vset_field *field_for(struct vset_fields *f, struct bytes name)
{
    uint32_t i = place_of(f, name);
    if (i == VSET_FIELDS_MAX) return NULL;
    if (i == f->count) {
        f->at[f->count++] = (struct vset_field){.name_len = (uint8_t)name.len};
        if (name.len > 0) memcpy(f->at[i].name, name.data, name.len);
    }
    return &f->at[i];
}

void vset_fields_change(struct vset_fields *f, uint32_t number, struct bytes attributes, bool add)
{
    if (attributes.len == 0) return;
    struct arena arena;
    struct json_reader r = {attributes.data, attributes.data + attributes.len, &arena};
    struct bytes name;
    uint64_t seen = 0; /* If a name repeats, filters read its first value. */
    arena_init(&arena);
    for (bool more = json_first_field(&r, &name); more; more = json_next_field(&r, &name)) {
        struct vset_field *field = field_for(f, name);
        struct json_reader value_reader = r;
        struct json_value value;
        if (field == NULL || (seen >> (field - f->at) & 1) != 0) continue;
        seen |= UINT64_C(1) << (field - f->at);
        struct arena_mark mark = arena_mark(&arena);
        f->tree_bytes -= field->entries.bytes;
        if (json_read(&value_reader, &value))
            change_value((struct change){field, number, add}, &value);
        f->tree_bytes += field->entries.bytes;
        arena_rewind(&arena, mark);
    }
    arena_free(&arena);
}

const struct bptree *vset_fields_find(const struct vset_fields *f, struct bytes name)
{
    static const struct bptree none;
    uint32_t i = place_of(f, name);
    if (i == VSET_FIELDS_MAX) return NULL;
    return i == f->count ? &none : f->at[i].is_incomplete ? NULL : &f->at[i].entries;
}

bool vset_fields_free_slice(struct vset_fields *f, uint32_t max)
{
    for (; f->count > 0; f->count--)
        if (!bptree_free_slice(&f->at[f->count - 1].entries, max)) return false;
    return true;
}
