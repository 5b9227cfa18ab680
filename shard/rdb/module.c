/* module number | (kind, what it says)* | 0. Data beside the keys has the moment when it is read behind the number, as an
 * unsigned one. */
#include "shard/rdb/module.h"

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
    id >>= VERSION_BITS;
    for (uint32_t i = NAME_LETTERS; i-- > 0; id >>= 6)
        name[i] = letters[id & 63];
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

bool rdb_skip_module(struct rdb_in *in, bool aux)
{
    uint64_t id, kind;
    if (aux ? !rdb_take_length(in, &id) : take_type(in) == NULL) return false;
    if (aux && (!rdb_take_length(in, &kind) || !skip_part(in, kind))) return false;
    for (;;) {
        if (!rdb_take_length(in, &kind)) return false;
        if (kind == PART_END) return true;
        if (!skip_part(in, kind)) return false;
    }
}
