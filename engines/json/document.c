/* The key type. A document is its root value. A snapshot keeps a second reference to that root and saves it piece by piece. */
#include "engines/json/document.h"

#include "engines/json/tree.h"
#include "shard/base/compact.h"
#include "shard/base/minmax.h"
#include "shard/base/xxh3.h"
#include "shard/types/section.h"
#include "shard/types/value_walk.h"

#define GROWTH_MAX 6u /* One byte of an effect takes at most this much memory. */
#define COMPACT_STEP_BYTES 8192
#define PIECE_BYTES (ENGINE_PIECE_BYTES / 2)
#define LONG_STRING_BYTES (1u << 20)
#define STRING_PIECES_MAX 32u

struct frozen {
    uint8_t root[JSON_PACKED_MAX];
    bool has_root, begun;
    /* The pieces stay in memory, so they are large, and long strings are always cut. */
    bool is_kept;
    struct buf place; /* The encoded path of the innermost container that is being saved. */
    uint32_t depth;
    struct level {
        json_ref container;
        uint32_t next;
        size_t place_len;
    } levels[JSON_DEPTH_MAX + 1]; /* The last one in use can be a long string. */
};

/* A document takes 64 bytes, and the root of a small one is stored within them. */
#define INSIDE_BYTES 31u
enum root_place { ROOT_NONE, ROOT_INSIDE, ROOT_OUTSIDE, ROOT_DYING };

struct document {
    struct engine_value value;
    union {
        struct {
            uint8_t inside[INSIDE_BYTES];
            uint8_t place; /* An enum root_place. */
        };
        struct {
            uint8_t *outside;
            uint32_t size; /* The bytes that are allocated for the root. */
        };
        struct buf *dying; /* The nodes that are still to be freed. */
    };
};
static_assert(sizeof(struct document) == 64, "a size class of the allocator");

static struct document *document_of(const struct engine_value *v)
{
    return (struct document *)(uintptr_t)v;
}

json_ref json_root(const struct engine_value *document)
{
    const struct document *d = document_of(document);
    return d->place == ROOT_OUTSIDE ? d->outside : d->place == ROOT_INSIDE ? d->inside : NULL;
}

/* ---- Creating and freeing. */

static struct engine_value *create(void)
{
    struct document *d = mem_zalloc(MEM_ENGINE, sizeof *d);
    return &d->value;
}

static uint32_t outside_bytes(const struct document *d)
{
    return d->place == ROOT_OUTSIDE ? d->size : 0;
}

static void move_root(struct document *d, enum root_place place)
{
    if (d->place == ROOT_OUTSIDE) mem_free(MEM_ENGINE, d->outside, d->size);
    d->place = (uint8_t)place;
}

static void set_root(struct document *d, struct bytes root)
{
    uint32_t size = outside_bytes(d);
    if (root.len <= INSIDE_BYTES) {
        move_root(d, ROOT_INSIDE);
    } else if (root.len > size || root.len + 16 < size - size / 4) {
        move_root(d, ROOT_OUTSIDE);
        d->size = (uint32_t)mem_good_size(root.len);
        d->outside = mem_alloc(MEM_ENGINE, d->size);
    }
    memcpy(d->place == ROOT_INSIDE ? d->inside : d->outside, root.data, root.len);
}

void json_fork(struct engine_value *to, const struct engine_value *from)
{
    if (json_root(from) == NULL) return;
    set_root(document_of(to), json_bytes(json_root(from)));
    tree_retain(json_root(to));
}

static void thaw(struct engine_value *v)
{
    struct frozen *f = v->activity != NULL ? v->activity->frozen : NULL;
    if (f == NULL) return;
    if (f->has_root) tree_release(f->root, NULL);
    buf_free(&f->place);
    mem_free(MEM_EXEC, f, sizeof *f);
    v->activity->frozen = NULL;
    engine_value_rest(v);
}

static void freeze(struct engine_value *v, bool on)
{
    thaw(v);
    if (!on) return;
    struct frozen *f = mem_zalloc(MEM_EXEC, sizeof *f);
    json_ref root = json_root(v);
    engine_value_activity(v)->frozen = f;
    if (root == NULL) return;
    f->has_root = true;
    buf_init(&f->place, MEM_EXEC);
    tree_retain(memcpy(f->root, root, json_bytes(root).len));
}

static bool free_slice(struct engine_value *v, uint32_t max)
{
    struct document *d = document_of(v);
    json_ref root = json_root(v);
    thaw(v);
    if (root != NULL && json_is_large(root)) {
        struct buf *dying = mem_alloc(MEM_EXEC, sizeof *dying);
        buf_init(dying, MEM_EXEC);
        tree_release(root, dying);
        move_root(d, ROOT_DYING);
        d->dying = dying;
    }
    if (d->place == ROOT_DYING) {
        if (!tree_free_some(d->dying, max)) return false;
        buf_free(d->dying);
        mem_free(MEM_EXEC, d->dying, sizeof *d->dying);
    }
    move_root(d, ROOT_NONE);
    mem_free(MEM_ENGINE, d, sizeof *d);
    return true;
}

static bool compact(struct engine_value **v, uint64_t at[static 2])
{
    if (at[0] == 0) *v = mem_move(*v, sizeof(struct document));
    struct document *d = document_of(*v);
    if (d->place == ROOT_OUTSIDE && at[0] == 0) d->outside = mem_move(d->outside, d->size);
    json_ref root = json_root(*v);
    if (root == NULL) return false;
    tree_compact(root, (int64_t)at[0], (int64_t)at[0] + COMPACT_STEP_BYTES);
    at[0] += COMPACT_STEP_BYTES;
    return at[0] < tree_bytes_below(root);
}

/* ---- Applying edits. */

bool json_may_apply(size_t effect_bytes)
{
    return json_can_allocate(2 * effect_bytes);
}

/* An edit copies the nodes that it shares with a snapshot, which can be the whole document. If there
 * is no room for that, the snapshot takes the rest now. */
static void make_room_to_edit(struct engine_value *document)
{
    struct value_walk *walk = document->activity != NULL ? document->activity->walk : NULL;
    if (likely(walk == NULL)) return;
    const struct frozen *f = document->activity->frozen;
    if (!f->has_root || value_walk_may_copy(tree_bytes_below(f->root))) return;
    while (value_walk_step(walk, 1))
        continue;
}

bool json_apply_edits(struct engine_value *document, struct json_edits all)
{
    uint8_t root[JSON_PACKED_MAX];
    make_room_to_edit(document);
    for (size_t len; (len = json_edits_apply(json_root(document), &all, root)) > 0;)
        set_root(document_of(document), bytes_view(root, len));
    return !all.is_damaged;
}

static size_t count_bytes(const struct engine_value *v)
{
    const struct document *d = document_of(v);
    json_ref root = json_root(v);
    return sizeof *d + outside_bytes(d) + (root != NULL ? tree_bytes_below(root) : 0);
}

static enum rc apply(struct engine_value *v, struct bytes effect)
{
    if (count_bytes(v) + GROWTH_MAX * effect.len > UINT32_MAX) return RC_CORRUPT;
    if (!json_may_apply(effect.len)) return RC_NOMEM;
    return json_apply_edits(v, json_edits_of(effect, false)) ? RC_OK : RC_CORRUPT;
}

/* ---- Saving a document. */

static void add_string(struct buf *out, struct bytes text)
{
    uint8_t head[JSON_HEAD_MAX];
    buf_add(out, head, (size_t)(json_put_string_head(head, text.len) - head));
    buf_add_bytes(out, text);
}

/* Each piece repeats its place, so it must outweigh that. */
static size_t piece_bytes(const struct frozen *f)
{
    return f->is_kept ? LONG_STRING_BYTES + 16 * f->place.len : PIECE_BYTES;
}

/* A load copies a string again for each of its pieces, so it is cut only if there is no room for
 * the copies of one record, and then into few pieces. */
static bool is_saved_whole(const struct frozen *f, json_ref v)
{
    size_t bytes = json_memory(v);
    if (json_is_container(v) || f->is_kept) return bytes <= piece_bytes(f);
    return bytes <= LONG_STRING_BYTES || value_walk_may_copy(2 * bytes);
}

/* Adds a value to the saved output. A large container or a long string is written empty, and later
 * pieces fill it; the function returns true in that case. */
static bool add_or_enter(struct frozen *f, json_ref v, struct buf *out)
{
    if (is_saved_whole(f, v)) {
        json_flatten(out, v);
        return false;
    }
    if (json_kind(v) == KIND_STRING)
        add_string(out, BYTES_LIT(""));
    else
        json_close(out, json_open(out), json_kind(v) == KIND_ARRAY ? TAG_ARRAY : TAG_OBJECT, 0);
    f->levels[f->depth++] = (struct level){.container = v};
    return true;
}

static void save_items(struct frozen *f, struct level *level, struct buf *out)
{
    struct json_iter it;
    uint32_t first = level->next;
    bool entered = false;
    json_add_edit_head(out, &(struct json_edit){EDIT_APPEND, buf_bytes(&f->place), NULL, 0, 0});
    size_t opened = json_open(out);
    json_begin(&it, level->container, first);
    while (!entered && out->len - opened < piece_bytes(f) && json_next(&it)) {
        if (it.name.data != NULL) json_add_name(out, it.name);
        entered = add_or_enter(f, it.value, out);
        level->next++;
    }
    uint8_t tag = json_kind(level->container) == KIND_ARRAY ? TAG_ARRAY : TAG_OBJECT;
    json_close(out, opened, tag, level->next - first);
    if (!entered) return;
    json_add_step(&f->place, (struct json_step){it.name, it.index});
    level[1].place_len = f->place.len;
}

/* Each piece ends with a whole UTF-8 character. */
static void save_characters(struct frozen *f, struct level *level, struct buf *out)
{
    struct bytes text = json_string_of(level->container);
    size_t piece = text.len / STRING_PIECES_MAX;
    piece = max_u64(piece, max_u64(LONG_STRING_BYTES, piece_bytes(f)));
    size_t end = text.len - level->next > piece ? level->next + piece : text.len;
    while (end < text.len && (text.data[end] & 0xc0) == 0x80)
        end++;
    json_add_edit_head(out, &(struct json_edit){EDIT_APPEND, buf_bytes(&f->place), NULL, 0, 0});
    add_string(out, bytes_view(text.data + level->next, end - level->next));
    level->next = (uint32_t)end;
    if (end == text.len) f->depth--;
}

static bool save_frozen(struct frozen *f, struct buf *out)
{
    if (!f->begun) {
        f->begun = true;
        json_add_edit_head(out, &(struct json_edit){.verb = EDIT_SET});
        return add_or_enter(f, f->root, out);
    }
    struct level *level = &f->levels[f->depth - 1];
    f->place.len = level->place_len;
    if (json_kind(level->container) == KIND_STRING)
        save_characters(f, level, out);
    else if (level->next < json_count(level->container))
        save_items(f, level, out);
    else
        f->depth--;
    return f->depth > 0;
}

/* A frozen (snapshot) version is saved in pieces. The current version is saved as one edit, because
 * its caller waits for all of it anyway. */
static bool save(struct engine_value *v, struct engine_cursor *cursor, struct buf *out)
{
    struct frozen *f = cursor->frozen ? v->activity->frozen : NULL;
    if (f != NULL) return f->has_root && save_frozen(f, out);
    if (json_root(v) != NULL)
        json_add_edit(out, &(struct json_edit){.verb = EDIT_SET, .value = json_root(v)});
    return false;
}

void json_save_in_pieces(const struct engine_value *document,
                         void (*each)(void *ctx, struct bytes effect), void *ctx)
{
    struct frozen f = {.is_kept = true, .place.tag = MEM_ENGINE};
    struct buf piece = {.tag = MEM_ENGINE};
    json_ref root = json_root(document);
    memcpy(f.root, root, json_bytes(root).len);
    for (bool more = true; more; piece.len = 0) {
        more = save_frozen(&f, &piece);
        if (piece.len > 0) each(ctx, buf_bytes(&piece));
    }
    buf_free(&piece);
    buf_free(&f.place);
}

/* ---- Sizes, the digest and checks. */

static uint64_t count_roots(const struct engine_value *v)
{
    return json_root(v) != NULL;
}

static uint64_t mix(uint64_t a, uint64_t b)
{
    const uint64_t both[] = {a, b};
    return xxh3(bytes_view(both, sizeof both));
}

static uint64_t digest_of(json_ref v)
{
    uint64_t sum = json_kind(v);
    int64_t integer;
    if (json_kind(v) == KIND_STRING) return mix(sum, xxh3(json_string_of(v)));
    if (json_integer_of(v, &integer)) return mix(sum, (uint64_t)integer);
    if (json_kind(v) == KIND_NUMBER) {
        double number = json_number(v);
        return mix(sum, xxh3(bytes_view(&number, sizeof number)));
    }
    if (!json_is_container(v)) return xxh3(json_bytes(v));
    JSON_EACH (it, v)
        sum = mix(sum + (it.name.len > 0 ? xxh3(it.name) : 0), digest_of(it.value));
    return sum;
}

static uint64_t digest(const struct engine_value *v)
{
    return json_root(v) != NULL ? digest_of(json_root(v)) : 0;
}

static_assert(JSON_DEPTH_MAX <= VALUE_SECTION_PLACES, "a section has an index for each level");

/* Adds a value from the indexes at `at` on. Returns true if the section ends before the value does.
 * Names and counts come after the content, so that a section which resumes deep inside makes headway. */
static bool add_to_part(json_ref v, uint64_t *at, struct value_section *p)
{
    struct json_iter it;
    if (!json_is_container(v)) {
        value_section_add_number(p, digest_of(v));
        p->weight += json_kind(v) == KIND_STRING ? json_string_of(v).len : 0;
        return false;
    }
    json_begin(&it, v, *at < json_count(v) ? (uint32_t)*at : json_count(v));
    for (; json_next(&it); ++*at) {
        if (value_section_is_full(p) || add_to_part(it.value, at + 1, p)) return true;
        if (it.name.data != NULL) value_section_add(p, it.name);
    }
    *at = 0;
    value_section_add_number(p, (uint64_t)json_kind(v) << 32 | json_count(v));
    return false;
}

static bool digest_section(const struct engine_value *v, struct value_section *p)
{
    return json_root(v) != NULL && add_to_part(json_root(v), p->at, p);
}

static bool check(const struct engine_value *v)
{
    json_ref root = json_root(v);
    return root == NULL || (tree_check(root) && json_depth(root) <= JSON_DEPTH_MAX);
}

const struct engine_type json_type = {
    .name = "ReJSON-RL",
    .dump_name = "moon-json",
    .id = VALUE_JSON,
    .may_be_offloaded = true,
    .edit_may_copy_all = true,
    .saves_one_piece = true,
    .create = create,
    .free_slice = free_slice,
    .apply = apply,
    .save = save,
    .freeze = freeze,
    .compact = compact,
    .forms = &json_form,
    .forms_count = 1,
    .as_commands = json_as_commands,
    .len = count_roots,
    .bytes = count_bytes,
    /* An upper bound: a value's serialized form is never larger than its size in memory. */
    .saved_bytes = count_bytes,
    .digest = digest,
    .digest_section = digest_section,
    .check = check,
};
