/* Memory management of sketches and their planes, and the five key types that are built on them. */
#include "engines/sketch/sketch.h"

#include "engines/sketch/edit.h"
#include "shard/base/assert.h"
#include "shard/base/compact.h"
#include "shard/base/minmax.h"
#include "shard/types/section.h"

struct sketch *sketch_new(const struct sketch_kind *kind)
{
    struct sketch *s = mem_zalloc(MEM_ENGINE, kind->size);
    s->kind = kind;
    return s;
}

void *sketch_try_resize(struct sketch *s, void *p, size_t old_bytes, size_t bytes)
{
    p = p != NULL ? mem_try_resize(MEM_ENGINE, p, old_bytes, bytes)
                  : mem_try_alloc(MEM_ENGINE, bytes);
    if (p != NULL) mem_recount(&s->bytes, old_bytes, bytes);
    return p;
}

void sketch_release(struct sketch *s, void *p, size_t bytes)
{
    if (p == NULL) return;
    mem_free(MEM_ENGINE, p, bytes);
    mem_recount(&s->bytes, bytes, 0);
}

static size_t plane_block_bytes(uint64_t bytes)
{
    return bytes + bytes / SKETCH_PAGE_BYTES / 8 + 1;
}

#define ANNOUNCED_BYTES (1u << 20) /* A start paces planes like the large blocks of other values. */

enum rc sketch_add_plane(struct sketch *s, struct exec *x, uint64_t bytes)
{
    if (bytes == 0) return RC_CORRUPT;
    if (bytes > SKETCH_PLANE_BYTES_MAX || s->planes_count == SKETCH_PLANES_MAX) return RC_TOOBIG;
    size_t grown = s->bytes > s->opened_bytes ? s->bytes - s->opened_bytes : 0;
    if (x != NULL && !edit_has_room(x, grown + plane_block_bytes(bytes))) return RC_NOMEM;
    if (bytes >= ANNOUNCED_BYTES && mem_before_large_data != NULL) mem_before_large_data(bytes);
    uint8_t *data = mem_try_zalloc(MEM_ENGINE, plane_block_bytes(bytes));
    if (data == NULL) return RC_NOMEM;
    mem_recount(&s->bytes, 0, plane_block_bytes(bytes));
    size_t old_bytes = s->planes_count * sizeof *s->planes;
    struct plane *planes = sketch_try_resize(s, s->planes, old_bytes, old_bytes + sizeof *planes);
    if (planes == NULL) {
        sketch_release(s, data, plane_block_bytes(bytes));
        return RC_NOMEM;
    }
    s->planes = planes;
    planes[s->planes_count++] = (struct plane){.data = data, .bytes = bytes};
    return RC_OK;
}

void sketch_drop_last_plane(struct sketch *s)
{
    assert(s->planes_count > 1);
    const struct plane *last = &s->planes[--s->planes_count];
    size_t bytes = s->planes_count * sizeof *last;
    sketch_release(s, last->data, plane_block_bytes(last->bytes));
    s->planes = mem_resize(MEM_ENGINE, s->planes, bytes + sizeof *last, bytes);
    mem_recount(&s->bytes, bytes + sizeof *last, bytes);
}

/* Maps an offset in the concatenated planes to a plane, and makes *offset relative to that plane.
 * Returns planes_count if it is past the end. */
static uint32_t locate(const struct sketch *s, uint64_t *offset)
{
    uint32_t i = 0;
    for (; i < s->planes_count && *offset >= s->planes[i].bytes; i++)
        *offset -= s->planes[i].bytes;
    return i;
}

struct bytes sketch_bytes_at(const struct sketch *s, uint64_t offset)
{
    uint32_t i = locate(s, &offset);
    if (i == s->planes_count) return bytes_view(NULL, 0);
    return bytes_view(s->planes[i].data + offset, s->planes[i].bytes - offset);
}

enum rc sketch_put_piece(struct sketch *s, uint64_t offset, struct bytes piece)
{
    uint32_t i = locate(s, &offset);
    if (i == s->planes_count || piece.len > s->planes[i].bytes - offset) return RC_CORRUPT;
    if (piece.len == 0) return RC_OK;
    for (uint64_t at = offset - offset % SKETCH_PAGE_BYTES; at < offset + piece.len;
         at += SKETCH_PAGE_BYTES)
        (void)sketch_touch(s, i, at);
    memcpy(s->planes[i].data + offset, piece.data, piece.len);
    return RC_OK;
}

static void clear(struct sketch *s)
{
    if (s->fork != NULL) sketch__end_fork(s);
    if (s->kind->clear != NULL) s->kind->clear(s);
    for (uint32_t i = 0; i < s->planes_count; i++)
        sketch_release(s, s->planes[i].data, plane_block_bytes(s->planes[i].bytes));
    sketch_release(s, s->planes, s->planes_count * sizeof *s->planes);
    assert(s->bytes == 0);
}

void sketch_free(struct sketch *s)
{
    clear(s);
    mem_free(MEM_ENGINE, s, s->kind->size);
}

void sketch_replace(struct sketch *s, struct sketch *fresh)
{
    const size_t from = offsetof(struct sketch, has_head);
    assert(s->kind == fresh->kind);
    sketch_save_all_early(s);
    clear(s);
    memcpy((uint8_t *)s + from, (uint8_t *)fresh + from, s->kind->size - from);
    s->has_head = true;
    mem_free(MEM_ENGINE, fresh, s->kind->size);
}

/* ---- operations */

enum rc sketch_build(struct sketch *s, struct exec *x, uint8_t op, struct bytes in)
{
    struct sketch *fresh = sketch_new(s->kind);
    enum rc rc = s->kind->build(fresh, x, op, in);
    if (rc == RC_OK)
        sketch_replace(s, fresh);
    else
        sketch_free(fresh);
    return rc;
}

static enum rc perform(struct engine_value *v, uint8_t op, struct bytes in)
{
    struct sketch *s = sketch_of(v);
    uint64_t offset;
    if (op == SKETCH_HEAD || op == SKETCH_CREATE) return sketch_build(s, NULL, op, in);
    if (!s->has_head) return RC_CORRUPT;
    if (op != SKETCH_PIECE) return s->kind->perform(s, op, in);
    return bytes_take_into(&in, &offset, sizeof offset) ? sketch_put_piece(s, offset, in)
                                                        : RC_CORRUPT;
}

static enum rc apply(struct engine_value *v, struct bytes effect)
{
    enum rc rc = ops_apply(v, &sketch_of(v)->resume, effect, perform);
    sketch__noted = NULL;
    return rc;
}

/* In LOADCHUNK, the position of the header is 1, and that of a data chunk is 1 plus the chunk's end
 * offset. */
bool wording_add_chunk(struct wording *w, uint8_t op, struct bytes in)
{
    uint64_t offset = 0;
    if (op != SKETCH_HEAD && (op != SKETCH_PIECE || !bytes_take_into(&in, &offset, sizeof offset)))
        return false;
    wording_add_u64(w, op == SKETCH_HEAD ? 1 : 1 + offset + in.len);
    wording_add(w, in);
    return true;
}

/* ---- Redis's RDB format. */

/* Returns true if the sketch can be saved in Redis's RDB format. Each plane is one string there,
 * and Moon cannot read back a string longer than STRING_BYTES_MAX. */
bool sketch_fits_form(const struct engine_value *v)
{
    const struct sketch *s = sketch_of(v);
    for (uint32_t i = 0; i < s->planes_count; i++)
        if (s->planes[i].bytes > STRING_BYTES_MAX) return false;
    return s->has_head;
}

bool sketch_loaded(struct rdb_in *in, enum rc rc)
{
    if (rc == RC_NOMEM) return rdb_fail(in, rc, "no memory for a filter or sketch");
    if (rc == RC_TOOBIG)
        return rdb_fail(in, RC_UNSUPPORTED, "a filter or sketch beyond Moon's limits");
    return rc == RC_OK;
}

bool sketch_load_plane(struct rdb_in *in, struct sketch *s)
{
    struct rdb_text text;
    if (!rdb_module_begin_text(in, &text)) return false;
    rdb_begin_text_room(in);
    enum rc rc = sketch_add_plane(s, NULL, text.piece.len + text.left);
    rdb_end_text_room(in);
    return sketch_loaded(in, rc) && rdb_text_copy(in, &text, s->planes[s->planes_count - 1].data);
}

/* ---- the key types */

static bool free_slice(struct engine_value *v, uint32_t max)
{
    (void)max; /* A sketch has only a few allocations, so it is freed in one call. */
    sketch_free(sketch_of(v));
    return true;
}

static uint64_t count_elements(const struct engine_value *v)
{
    return sketch_of(v)->has_head;
}

static size_t count_bytes(const struct engine_value *v)
{
    return mem_good_size(sketch_of(v)->kind->size) + sketch_of(v)->bytes;
}

/* An upper bound on the saved size. The header is no larger than in memory, and each page adds 13
 * bytes. */
static size_t saved_bytes(const struct engine_value *v)
{
    return count_bytes(v) + count_bytes(v) / 256;
}

/* The header is saved in one piece with the first page. That of a t-digest has all its centroids. */
static size_t longest_save(const struct engine_value *v)
{
    const struct sketch *s = sketch_of(v);
    size_t bytes = count_bytes(v) + SKETCH_PAGE_BYTES;
    for (uint32_t i = 0; i < s->planes_count; i++)
        bytes -= min_u64(s->planes[i].bytes, bytes - SKETCH_PAGE_BYTES);
    return bytes;
}

/* Validates a sketch by rebuilding one from its header, since `build` checks all invariants of the
 * sketch's kind. */
static bool check(const struct engine_value *v)
{
    const struct sketch *s = sketch_of(v);
    if (!s->has_head) return s->bytes == 0;
    struct buf head = {.tag = MEM_EXEC};
    struct sketch *twin = sketch_new(s->kind);
    s->kind->add_head(s, &head);
    enum rc rc = s->kind->build(twin, NULL, SKETCH_HEAD, buf_bytes(&head));
    bool sound = rc == RC_NOMEM || (rc == RC_OK && twin->planes_count == s->planes_count);
    for (uint32_t i = 0; sound && i < twin->planes_count; i++)
        sound = twin->planes[i].bytes == s->planes[i].bytes;
    sketch_free(twin);
    buf_free(&head);
    return sound;
}

/* Describes, for CDC, the operations that have no equivalent command: headers and pieces of planes.
 * They are raw state, so the event only says which part was replaced. */
static bool as_json(struct bytes effect, struct buf *out)
{
    struct bytes in;
    uint64_t offset;
    uint8_t op;
    while (effect.len > 0) {
        if (!op_take(&effect, &op, &in)) return false;
        if (op == SKETCH_PIECE && bytes_take_into(&in, &offset, sizeof offset))
            buf_addf(out, "{\"op\":\"fill\",\"offset\":%llu,\"bytes\":%zu},",
                     (unsigned long long)offset, in.len);
        else if (op == SKETCH_HEAD || op == SKETCH_CREATE)
            buf_addf(out, "{\"op\":\"replace\"},");
        else
            return false;
    }
    return true;
}

/* Defragments one plane in each call. */
static bool compact(struct engine_value **v, uint64_t at[static 2])
{
    if (at[0] == 0 && at[1] == 0) *v = mem_move(*v, sketch_of(*v)->kind->size);
    struct sketch *s = sketch_of(*v);
    if (at[0] >= s->planes_count)
        return s->has_head && s->kind->move_block != NULL && s->kind->move_block(s, at[1]++);
    if (at[0] == 0) s->planes = mem_move(s->planes, s->planes_count * sizeof *s->planes);
    struct plane *p = &s->planes[at[0]++];
    p->data = mem_move(p->data, plane_block_bytes(p->bytes));
    return at[0] < s->planes_count || s->kind->move_block != NULL;
}

// clang-format off
#define HOOKS(kind)                                                                              \
    static struct engine_value *kind##_create(void) { return &sketch_new(&kind##_kind)->value; } \
    static bool kind##_as_commands(struct bytes effect, struct engine_commands *to) { return ops_as_commands(effect, to, kind##_kind.word); }
HOOKS(bloom) HOOKS(cuckoo) HOOKS(counts) HOOKS(topk) HOOKS(tdigest)

#define TYPE(kind, number, redis_name, own_name)                                                                                 \
    {.name = redis_name, .dump_name = own_name, .id = number, .create = kind##_create, .free_slice = free_slice,                  \
     .apply = apply,        .save = sketch_save, .freeze = sketch_freeze, .forms = &kind##_form, .forms_count = 1,                \
     .as_commands = kind##_as_commands, .len = count_elements, .bytes = count_bytes, .saved_bytes = saved_bytes,                  \
     .digest = sketch_digest, .digest_section = value_section_of_saved, .check = check, .as_json = as_json, .compact = compact,         \
     .longest_save = longest_save, .may_be_offloaded = true}
const struct engine_type sketch_types[SKETCH_TYPES] = {
    [TYPE_BLOOM] = TYPE(bloom, 16, "MBbloom--", "moon-bf--"),
    [TYPE_CUCKOO] = TYPE(cuckoo, 17, "MBbloomCF", "moon-cf--"),
    [TYPE_COUNTS] = TYPE(counts, 18, "CMSk-TYPE", "moon-cms-"),
    [TYPE_TOPK] = TYPE(topk, 19, "TopK-TYPE", "moon-topk"),
    [TYPE_TDIGEST] = TYPE(tdigest, 20, "TDIS-TYPE", "moon-tdig"),
};
// clang-format on
