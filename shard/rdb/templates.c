/* This file reads hashes that share their field names through templates.
 *
 *   a template     ID | count | names
 *   a value        [encoding of the names | a listpack of them, or their count and each name] | [ID] | its values
 *
 * The values are strings, or one listpack that begins with an ID. In memory, the names are a u64
 * count and plain strings. */
#include "shard/rdb/templates.h"

#include "shard/base/codec.h"
#include "shard/rdb/packed.h"
#include "shard/rdb/rdb.h"
#include "shard/rdb/types.h"

/* Template IDs must be below this. Redis numbers its templates from 0. */
#define TEMPLATES_MAX (1u << 22)
enum { NAMES_PACKED, NAMES_PLAIN };

static bool damaged(struct rdb_in *in)
{
    return rdb_fail(in, RC_CORRUPT, "a hash with shared names is damaged");
}

static bool add_text(struct rdb_in *in, struct buf *out, struct bytes text)
{
    if (!buf_try_room(out, text.len + 2 * sizeof(uint64_t)))
        return rdb_fail(in, RC_NOMEM, "no memory for a hash");
    rdb_add_length(out, text.len);
    buf_add_bytes(out, text);
    return true;
}

static bool take_names(struct rdb_in *in, uint64_t form, struct buf *out)
{
    struct rdb_packed p;
    struct bytes text;
    uint64_t count = 0;
    size_t start = out->len;
    buf_add(out, &count, sizeof count);
    if (form == NAMES_PLAIN) {
        if (!rdb_take_length(in, &count)) return false;
        for (uint64_t i = 0; i < count; i++)
            if (!rdb_take_text(in, RDB_PASSING, &text) || !add_text(in, out, text)) return false;
    } else {
        if (form != NAMES_PACKED || !rdb_take_text(in, RDB_PASSING, &text) ||
            !rdb_packed_start(&p, RDB_LISTPACK, text))
            return damaged(in);
        for (enum rdb_packed_next next; (next = rdb_packed_next(&p, &text)) != RDB_PACKED_END;
             count++)
            if (next == RDB_PACKED_BAD || !add_text(in, out, text)) return damaged(in);
    }
    store64(out->data + start, count);
    return count > 0 || damaged(in);
}

/* Reads one template. Its offset is stored plus 1, so that 0 means that there is no such
 * template. */
bool rdb_take_template(struct rdb_in *in)
{
    struct buf *offsets = &in->template_offsets;
    uint64_t id, none = 0;
    if (!rdb_take_length(in, &id) || id >= TEMPLATES_MAX) return damaged(in);
    while (offsets->len <= id * sizeof id)
        buf_add(offsets, &none, sizeof none);
    if (load64(offsets->data + id * sizeof id) != 0) return damaged(in);
    store64(offsets->data + id * sizeof id, in->templates.len + 1);
    return take_names(in, NAMES_PLAIN, &in->templates);
}

static struct bytes template_of(const struct rdb_in *in, uint64_t id)
{
    const struct buf *offsets = &in->template_offsets;
    uint64_t at = id < offsets->len / sizeof id ? load64(offsets->data + id * sizeof id) : 0;
    return at == 0 ? bytes_view(NULL, 0)
                   : bytes_view(in->templates.data + at - 1, in->templates.len - at + 1);
}

/* Pairs a template's field names with their values, to form a plain hash. The values are in
 * `packed`, or follow in the file if that is NULL. */
static bool join(struct rdb_in *in, struct bytes names, struct rdb_packed *packed)
{
    struct buf *out = &in->text[RDB_REWRITTEN];
    struct bytes name, value;
    struct rdb_in each;
    uint64_t count = load64(names.data);
    bool ok = true;
    rdb_in_init(&each, bytes_view(names.data + sizeof count, names.len - sizeof count));
    out->len = 0;
    rdb_add_length(out, count);
    for (; ok && count > 0; count--)
        ok = rdb_take_text(&each, RDB_PASSING, &name) && add_text(in, out, name) &&
             (packed != NULL ? rdb_packed_next(packed, &value) == RDB_PACKED_ONE
                             : rdb_take_text(in, RDB_PASSING, &value)) &&
             add_text(in, out, value);
    rdb_in_free(&each);
    return ok && (packed == NULL || rdb_packed_next(packed, &value) == RDB_PACKED_END);
}

bool rdb_rewrite_hash(struct rdb_in *in, uint8_t type)
{
    bool has_names = type == RDB_HASH_NAMES || type == RDB_HASH_NAMES_LISTPACK;
    bool is_packed = type == RDB_HASH_NAMES_LISTPACK || type == RDB_HASH_ID_LISTPACK;
    struct buf own = {.tag = MEM_EXEC};
    struct rdb_packed p;
    struct bytes text;
    uint64_t form, id = 0;
    bool ok = !has_names || (rdb_take_length(in, &form) && take_names(in, form, &own));
    if (ok && type == RDB_HASH_ID) ok = rdb_take_length(in, &id);
    if (ok && is_packed)
        ok = rdb_take_text(in, RDB_PASSING, &text) && rdb_packed_start(&p, RDB_LISTPACK, text) &&
             rdb_packed_next(&p, &text) == RDB_PACKED_ONE &&
             (has_names || num_parse_u64(text, &id));
    struct bytes names = has_names ? buf_bytes(&own) : template_of(in, id);
    ok = ok && names.len > 0 && join(in, names, is_packed ? &p : NULL);
    buf_free(&own);
    return ok || damaged(in);
}
