/* engines/search/query/field_map.c: finds repeated names in a map that was just written, and
 * writes it again without them. */
#include "engines/search/query/field_map.h"

#include "shard/base/hash.h"
#include "shard/base/mem.h"
#include "shard/resp/value.h"

#define FEW_PAIRS 32u

/* `name` and `value` are RESP-encoded. */
struct pair {
    struct bytes name, value;
};

static bool take_element(struct bytes *rest, struct bytes *out)
{
    int64_t len = resp_value_skip(rest->data, rest->len);
    if (len <= 0) return false;
    *out = bytes_view(rest->data, (size_t)len);
    *rest = bytes_view(rest->data + len, rest->len - (size_t)len);
    return true;
}

/* Fills `distinct` with one pair per name and returns their count, or 0 if a value is nested too
 * deeply to be skipped. `table` is a zeroed hash table with more slots (`places`) than there are
 * pairs. Each slot holds an index into `distinct`, plus one. */
static size_t find_distinct(struct bytes wire, struct pair *distinct, size_t *table, size_t places)
{
    size_t count = 0;
    while (wire.len > 0) {
        struct bytes name, value;
        if (!take_element(&wire, &name) || !take_element(&wire, &value)) return 0;
        size_t at = (size_t)(((hash_bytes(name) & UINT32_MAX) * places) >> 32);
        while (table[at] != 0 && !bytes_equal(distinct[table[at] - 1].name, name))
            at = at + 1 < places ? at + 1 : 0;
        if (table[at] == 0) table[at] = ++count;
        distinct[table[at] - 1] = (struct pair){name, value};
    }
    return count;
}

static size_t merge_repeats(struct buf *out, size_t start, size_t pairs, struct pair *distinct,
                            size_t *table)
{
    struct bytes wire = bytes_view(out->data + start, out->len - start);
    size_t count = find_distinct(wire, distinct, table, 2 * pairs);
    if (count == pairs || count == 0) return pairs;
    struct buf merged = {.tag = MEM_REPLY};
    for (size_t i = 0; i < count; i++) {
        buf_add_bytes(&merged, distinct[i].name);
        buf_add_bytes(&merged, distinct[i].value);
    }
    out->len = start;
    buf_add_bytes(out, buf_bytes(&merged));
    buf_free(&merged);
    return count;
}

static size_t without_repeats(struct buf *out, size_t start, size_t pairs)
{
    if (pairs <= FEW_PAIRS) {
        struct pair distinct[FEW_PAIRS];
        size_t table[2 * FEW_PAIRS] = {0};
        return merge_repeats(out, start, pairs, distinct, table);
    }
    struct pair *distinct = mem_alloc(MEM_REPLY, pairs * sizeof *distinct);
    size_t *table = mem_zalloc(MEM_REPLY, 2 * pairs * sizeof *table);
    size_t count = merge_repeats(out, start, pairs, distinct, table);
    mem_free(MEM_REPLY, distinct, pairs * sizeof *distinct);
    mem_free(MEM_REPLY, table, 2 * pairs * sizeof *table);
    return count;
}

struct field_map field_map_begin(struct reply *r)
{
    struct reply_later later = reply_later(r, '%');
    return (struct field_map){later, r->out != NULL ? r->out->len : 0};
}

void field_map_end(struct reply *r, struct field_map map, int64_t pairs)
{
    if (r->proto == 3 && pairs > 1 && !r->muted && r->out != NULL)
        pairs = (int64_t)without_repeats(r->out, map.start, (size_t)pairs);
    reply_later_done(r, map.later, pairs);
}
