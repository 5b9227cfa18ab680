/* module number | (kind, what it says)* | 0. Data beside the keys has the moment when it is read behind the number, as an
 * unsigned one. */
#include "shard/rdb/module.h"

#include "shard/base/log.h"
#include "shard/rdb/rdb.h"

enum { PART_END, PART_SIGNED, PART_UNSIGNED, PART_FLOAT, PART_DOUBLE, PART_TEXT };

/* A module's number spells 9 of these, and a version. */
static const char letters[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
#define NAME_LETTERS 9u
#define VERSION_BITS 10u

uint64_t rdb_module_id(const struct engine_type *type)
{
    uint64_t id = 0;
    for (uint32_t i = 0; i < NAME_LETTERS; i++)
        id = id << 6 | (uint64_t)(strchr(letters, type->dump_name[i]) - letters);
    return id << VERSION_BITS;
}

/* ---- writing */

void rdb_save_module_effect(struct buf *out, struct bytes effect)
{
    buf_add_byte(out, PART_TEXT);
    rdb_add_length(out, effect.len);
    buf_add_bytes(out, effect);
}

void rdb_save_module_end(struct buf *out)
{
    buf_add_byte(out, PART_END);
}

static bool save_piece(void *out, struct bytes effect)
{
    rdb_save_module_effect(out, effect);
    return true;
}

void rdb_save_module(struct buf *out, struct engine_value *v)
{
    rdb_add_length(out, rdb_module_id(v->type));
    (void)engine_value_save(v, save_piece, out);
    rdb_save_module_end(out);
}

/* ---- reading */

static void spell(uint64_t id, char name_out[static NAME_LETTERS + 1])
{
    id >>= VERSION_BITS;
    name_out[NAME_LETTERS] = 0;
    for (uint32_t i = NAME_LETTERS; i-- > 0; id >>= 6)
        name_out[i] = letters[id & 63];
}

/* NULL: `in` has failed. */
static const struct engine_type *take_type(struct rdb_in *in)
{
    char name[NAME_LETTERS + 1] = "";
    uint64_t id, at = rdb_offset(in);
    if (!rdb_take_length(in, &id)) return NULL;
    for (uint32_t t = ENGINE_TYPE_FIRST; t <= ENGINE_TYPE_LAST; t++) {
        const struct engine_type *type = engine_type_by_id(t);
        if (type != NULL && rdb_module_id(type) == id) return type;
    }
    spell(id, name);
    rdb_fail_at(in, at, RC_UNSUPPORTED, "a value of the module type %s", name);
    return NULL;
}

bool rdb_load_module(struct rdb_in *in, struct bytes key, int64_t expire_ms, struct record **out)
{
    const struct engine_type *type = take_type(in);
    if (type == NULL) return false;
    *out = engine_record_try_new(type, key, expire_ms);
    enum rc rc = *out != NULL ? RC_OK : RC_NOMEM;
    while (rc == RC_OK) {
        uint64_t kind;
        struct bytes effect;
        if (!rdb_take_length(in, &kind)) return false;
        if (kind == PART_END) return true;
        if (kind != PART_TEXT) break;
        if (!rdb_take_text(in, RDB_PASSING, &effect)) return false;
        rc = engine_value_apply(engine_value_of(*out), effect);
    }
    if (rc == RC_NOMEM) return rdb_fail(in, rc, "no memory for a value");
    return rdb_fail(in, RC_CORRUPT, "a %s is damaged, or of a newer version", type->name);
}

static bool skip_part(struct rdb_in *in, uint64_t kind)
{
    uint64_t unused;
    switch (kind) {
    case PART_SIGNED:
    case PART_UNSIGNED:
        return rdb_take_length(in, &unused);
    case PART_FLOAT:
        return rdb_skip(in, 4);
    case PART_DOUBLE:
        return rdb_skip(in, 8);
    case PART_TEXT:
        return rdb_skip_text(in);
    default:
        return rdb_fail(in, RC_CORRUPT, "data of a module is damaged");
    }
}

static bool skip_parts(struct rdb_in *in)
{
    for (uint64_t kind;;) {
        if (!rdb_take_length(in, &kind)) return false;
        if (kind == PART_END) return true;
        if (!skip_part(in, kind)) return false;
    }
}

bool rdb_skip_module(struct rdb_in *in)
{
    return take_type(in) != NULL && skip_parts(in);
}

/* ---- data beside the keys */

#define SEARCH_MODULE "ft_index0"
#define INDEX_NAME_MAX 100u

/* RediSearch saves the number of its indexes, and then each one. The layout changes with its versions, but every index begins
 * with its name, its flags, the number of its fields and the name of the first. Other texts are followed by a 0 or a 1, or by more numbers. */
struct index_names {
    uint64_t count, found;
    struct buf all;
    /* The last text, and how many parts have followed it as they follow the name of an index. -1: it is no such name. */
    char last[INDEX_NAME_MAX + 1];
    int32_t fitting;
};

static void note_text(struct index_names *n, struct bytes text)
{
    if (n->fitting == 2) buf_addf(&n->all, "%s%s", n->found++ > 0 ? ", " : "", n->last);
    size_t len = 0;
    for (; len < text.len && len < INDEX_NAME_MAX && text.data[len] >= ' '; len++)
        n->last[len] = (char)text.data[len];
    n->last[len] = 0;
    n->fitting = 0;
}

static bool read_index_part(struct rdb_in *in, uint64_t kind, bool is_first, struct index_names *n)
{
    struct bytes text;
    uint64_t number;
    if (kind == PART_TEXT) {
        if (!rdb_take_text(in, RDB_PASSING, &text)) return false;
        note_text(n, text);
    } else if (kind == PART_UNSIGNED) {
        if (!rdb_take_length(in, &number)) return false;
        if (is_first) n->count = number;
        bool fits =
            (n->fitting == 0 && (number > 1 || n->found == 0)) || (n->fitting == 1 && number > 0);
        n->fitting = fits ? n->fitting + 1 : -1;
    } else {
        n->fitting = -1;
        return skip_part(in, kind);
    }
    return true;
}

static bool report_indexes(struct rdb_in *in)
{
    struct index_names n = {.all.tag = MEM_EXEC, .fitting = -1};
    uint64_t kind;
    bool ok = rdb_take_length(in, &kind);
    for (bool is_first = true; ok && kind != PART_END; is_first = false)
        ok = read_index_part(in, kind, is_first, &n) && rdb_take_length(in, &kind);
    if (n.found != n.count) n.all.len = 0;
    if (n.all.len == 0) buf_addf(&n.all, "FT._LIST on Redis names them");
    if (ok && n.count > 0)
        log_warning("rdb",
                    "search indexes of Redis are NOT taken over: make them again with FT.CREATE. "
                    "It has %llu: %.*s",
                    (unsigned long long)n.count, (int)n.all.len, (const char *)n.all.data);
    buf_free(&n.all);
    return ok;
}

bool rdb_skip_module_aux(struct rdb_in *in)
{
    char name[NAME_LETTERS + 1];
    uint64_t id, kind;
    if (!rdb_take_length(in, &id) || !rdb_take_length(in, &kind) || !skip_part(in, kind))
        return false;
    if (!in->reports) return skip_parts(in);
    spell(id, name);
    if (strcmp(name, SEARCH_MODULE) == 0) return report_indexes(in);
    log_notice("rdb", "what the module type %s keeps beside its keys is left out", name);
    return skip_parts(in);
}
