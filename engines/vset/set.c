#include "engines/vset/set.h"

#include "engines/search/vector/saved.h"
#include "engines/vset/links.h"
#include "engines/vset/narrow.h"
#include "shard/base/assert.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"
#include "shard/db/db.h"
#include "shard/ds/compact.h"

#define ELEMENTS_MAX (1u << VSET_NUMBER_BITS)
/* A set of up to this many elements gets no index: scanning it costs no more than a search. */
#define UNINDEXED_MAX 256u
#define PUTS_PER_SLICE 8u
#define FREED_PER_SLICE 256u
#define SHRUNK_SHARE 4u
/* Renumbering is not done in slices, so it is limited to sets of this size. */
#define RENUMBERED_MAX 65536u
/* Vectors with fewer dimensions are too close together for 4-bit quantization. */
#define CODED_DIM_MIN 33u
/* Caps on M and EF. A VADD may have to wait for one graph insertion, whose cost grows with both. */
#define INDEX_M_MAX 128u
#define INDEX_EF_MAX 1000u
/* What an index takes for an element besides its code and links, and once for each dimension. */
#define NODE_BYTES 96u
#define DIMENSION_BYTES 24u
#define SPARE_BYTES_MAX (2u << 20)

static_assert(offsetof(struct vset, value) == 0, "vset_of()");
static_assert(offsetof(struct vset_element, name) % 8 == 0, "vectors are aligned");

struct vset_element *vset_by_rank(const struct vset *s, uint64_t rank)
{
    struct bptree_cursor cursor;
    double score;
    void *element;
    bptree_seek(&s->names, rank, 1, &cursor);
    return bptree_next(&cursor, 1, &score, &element) ? element : NULL;
}

struct vset_element *vset_find(const struct vset *s, struct bytes name)
{
    if (s == NULL) return NULL;
    struct vset_element *e = vset_by_rank(s, bptree_count_keys(&s->names, name, false, vset_name));
    return e != NULL && bytes_equal(vset_name(e), name) ? e : NULL;
}

/* ---- the index */

struct bytes vset_index_blob(const struct vset *s, const struct embedding *vector, struct buf *room)
{
    if (s->shape.quant != QUANT_BIN) return bytes_view(vector->data, embedding_bytes(&s->shape));
    int8_t *signs = buf_room(room, s->shape.dim);
    for (uint32_t i = 0; i < s->shape.dim; i++)
        signs[i] = (int8_t)embedding_at(&s->shape, vector, i);
    return bytes_view(signs, s->shape.dim);
}

static bool index_put(struct vset *s, uint32_t number, const struct embedding *vector)
{
    struct buf room;
    buf_init(&room, MEM_ENGINE);
    enum rc rc = vectors_put(s->index, number, vset_index_blob(s, vector, &room));
    buf_free(&room);
    return rc == RC_OK;
}

struct bytes vset_index_source(void *set, uint32_t number)
{
    struct vset *s = set;
    const struct vset_element *e = number < s->slots_count ? vset_at(s, number) : NULL;
    return e != NULL ? vset_index_blob(s, &e->vector, &s->signs) : bytes_view(NULL, 0);
}

static struct vectors *index_new(struct vset *s)
{
    const struct vset_shape *shape = &s->shape;
    const struct vector_opts opts = {
        .dim = shape->dim,
        .metric = VECTOR_COSINE,
        .type = shape->quant == QUANT_F32 ? VECTOR_FLOAT32 : VECTOR_INT8,
        .bits = shape->dim < CODED_DIM_MIN ? 0 : 4,
        .m = (uint16_t)(shape->m < INDEX_M_MAX ? shape->m : INDEX_M_MAX),
        .ef_construction = (uint16_t)(shape->ef < INDEX_EF_MAX ? shape->ef : INDEX_EF_MAX),
        .seed = 1,
        .blob_of = vset_index_source,
        .ctx = s,
    };
    struct vectors *index = vectors_new(&opts);
    vectors_hold(index, s->links.records.len > 0);
    return index;
}

bool vset_index_next(struct vset *s)
{
    if (s->indexed == s->slots_count || s->slots_count <= UNINDEXED_MAX) return false;
    if (s->index == NULL) s->index = index_new(s);
    const struct vset_element *e = vset_at(s, s->indexed);
    if (e != NULL && !index_put(s, e->number, &e->vector)) return false;
    s->indexed++;
    return true;
}

/* ---- Shrinking. The index and the `slots` array never shrink in place, so a set that has lost
 * most of its elements renumbers the rest and rebuilds its index. */

static void begin_fields(struct vset *s, const struct vset_element *changed);

static bool is_shrunk(const struct vset *s)
{
    return s->slots_count > UNINDEXED_MAX && s->names.count < s->slots_count / SHRUNK_SHARE &&
           s->names.count <= RENUMBERED_MAX && s->with_attributes <= RENUMBERED_MAX / 8 &&
           !s->frozen && s->readers == NULL && s->narrowings == NULL && s->links.records.len == 0;
}

static void renumber(struct vset *s)
{
    uint32_t count = 0, cap = 4;
    for (uint32_t i = 0; i < s->slots_count; i++) {
        struct vset_element *e = vset_at(s, i);
        if (e != NULL) s->slots[e->number = count++] = (uintptr_t)e;
    }
    while (cap < count)
        cap *= 2;
    s->slots =
        mem_resize(MEM_ENGINE, s->slots, s->slots_cap * sizeof *s->slots, cap * sizeof *s->slots);
    s->slots_count = count;
    s->slots_cap = cap;
    s->first_free = s->indexed = 0;
    s->old_index = s->index;
    s->index = NULL;
    while (s->fields != NULL && !vset_fields_free_slice(s->fields, UINT32_MAX))
        continue;
    if (s->fields != NULL) mem_free(MEM_ENGINE, s->fields, sizeof *s->fields);
    s->fields = NULL;
    if (count > 0) begin_fields(s, vset_at(s, 0));
}

/* Frees part of the old index. Returns true when all of it is freed. */
static bool free_old_index(struct vset *s, uint32_t max)
{
    if (s->old_index != NULL && !vectors_free_slice(s->old_index, &s->index_freed, max))
        return false;
    if (s->old_index != NULL) s->index_freed = 0;
    s->old_index = NULL;
    return true;
}

void vset_committed(struct engine_value *v, const struct exec *x, const struct db_key *key)
{
    (void)x;
    vset_of(v)->has_quota = account_quota(work_memory_for(key->name).tenant) != 0;
}

/* Nearly equal vectors are also kept as floats, which no quota has counted yet. If the index may not
 * grow, searches scan the rest, and the next change counts the set and tries again. */
static bool may_grow(const struct vset *s)
{
    int64_t counted = s->value.counted;
    return (!s->has_quota || s->index == NULL ||
            (int64_t)vset_bytes(&s->value) <= counted + counted / 4) &&
           headroom_fits_pages(SPARE_BYTES_MAX);
}

bool vset_work(struct engine_value *v, uint32_t budget_us)
{
    struct vset *s = vset_of(v);
    uint32_t given = 0;
    if (s->old_index == NULL && is_shrunk(s)) renumber(s);
    if (!free_old_index(s, FREED_PER_SLICE)) return true;
    if (s->slots_count > UNINDEXED_MAX && !may_grow(s)) return false;
    if (s->index != NULL && vectors_work(s->index, budget_us)) return true;
    while (given < PUTS_PER_SLICE && vset_index_next(s))
        given++;
    return given > 0 || vset_links_restore(s);
}

/* ---- memory of elements */

static void *block_try_new(struct vset *s, size_t bytes)
{
    void *p = slab_try_alloc(slab_good_size(bytes));
    if (p != NULL) s->elements_bytes += slab_good_size(bytes);
    return p;
}

static void block_free(struct vset *s, void *p, size_t bytes)
{
    slab_free(p, slab_good_size(bytes));
    s->elements_bytes -= slab_good_size(bytes);
}

static size_t vector_offset(size_t name_len)
{
    return sizeof(struct vset_element) + (name_len + 7) / 8 * 8;
}

static void drop_attributes(struct vset *s, struct vset_element *e)
{
    if (e->attributes == NULL) return;
    block_free(s, e->attributes, e->attributes_len);
    s->with_attributes--;
}

/* Points the element at a new copy of the attributes, without freeing the old ones. On failure the
 * element is unchanged. */
static bool try_copy_attributes(struct vset *s, struct vset_element *e, struct bytes text)
{
    uint8_t *copy = NULL;
    if (text.len > 0) {
        copy = block_try_new(s, text.len);
        if (copy == NULL) return false;
        memcpy(copy, text.data, text.len);
        s->with_attributes++;
    }
    e->attributes = copy;
    e->attributes_len = (uint32_t)text.len;
    return true;
}

static void reindex_attributes(struct vset *s, uint32_t number, struct bytes old, struct bytes now)
{
    if (s->fields == NULL || (old.len == now.len && (old.len == 0 || bytes_equal(old, now))))
        return;
    vset_fields_change(s->fields, number, old, false);
    vset_fields_change(s->fields, number, now, true);
    vset_narrow_note_change(s, number);
}

/* Creates the index of attributes when the set first needs one. That is cheap, because the set is
 * then still small, or `changed` is the only element with attributes. */
static void begin_fields(struct vset *s, const struct vset_element *changed)
{
    if (s->fields != NULL || s->with_attributes == 0 || s->slots_count <= UNINDEXED_MAX) return;
    s->fields = mem_zalloc(MEM_ENGINE, sizeof *s->fields);
    if (s->with_attributes == 1 && changed->attributes != NULL) {
        vset_fields_change(s->fields, changed->number, vset_attributes(changed), true);
        return;
    }
    for (uint32_t i = 0; i < s->slots_count; i++)
        if (vset_at(s, i) != NULL)
            vset_fields_change(s->fields, i, vset_attributes(vset_at(s, i)), true);
}

bool vset_try_set_attributes(struct vset *s, struct vset_element *e, struct bytes text)
{
    struct vset_element old = *e;
    if (!try_copy_attributes(s, e, text)) return false;
    reindex_attributes(s, e->number, vset_attributes(&old), vset_attributes(e));
    drop_attributes(s, &old);
    begin_fields(s, e);
    return true;
}

static void element_free(struct vset *s, struct vset_element *e)
{
    drop_attributes(s, e);
    block_free(s, e, vector_offset(e->name_len) + embedding_bytes(&s->shape));
}

static struct vset_element *element_try_new(struct vset *s, struct bytes name,
                                            const struct embedding *vector)
{
    size_t offset = vector_offset(name.len), bytes = embedding_bytes(&s->shape);
    struct vset_element *e = block_try_new(s, offset + bytes);
    if (e == NULL) return NULL;
    *e =
        (struct vset_element){.vector = *vector, .name_len = (uint32_t)name.len, .epoch = s->epoch};
    memcpy(e->name, name.data, name.len);
    e->vector.data = memcpy((uint8_t *)e + offset, vector->data, bytes);
    e->vector.square = embedding_dot(&s->shape, e->vector.data, e->vector.data);
    return e;
}

/* ---- changes */

static bool reserve_slot(struct vset *s)
{
    if (s->first_free != 0 || s->slots_count < s->slots_cap) return true;
    if (s->slots_cap == ELEMENTS_MAX) return false;
    uint32_t cap = s->slots_cap == 0 ? 4 : 2 * s->slots_cap;
    uintptr_t *slots =
        mem_try_resize(MEM_ENGINE, s->slots, s->slots_cap * sizeof *slots, cap * sizeof *slots);
    if (slots == NULL) return false;
    s->slots = slots;
    s->slots_cap = cap;
    return true;
}

static bool insert(struct vset *s, struct vset_element *e)
{
    if (!reserve_slot(s) || !bptree_try_insert(&s->names, 0, e, vset_name)) return false;
    e->number = s->first_free != 0 ? s->first_free - 1 : s->slots_count;
    if (e->number < s->indexed && !index_put(s, e->number, &e->vector)) {
        bptree_remove(&s->names, 0, e, vset_name);
        return false;
    }
    if (s->first_free != 0)
        s->first_free = (uint32_t)(s->slots[e->number] >> 1);
    else
        s->slots_count++;
    s->links.missing -= s->links.missing > 0;
    return true;
}

static bool replace(struct vset *s, struct vset_element *old, struct vset_element *e)
{
    bool moves = memcmp(old->vector.data, e->vector.data, embedding_bytes(&s->shape)) != 0;
    e->number = old->number;
    if (moves && e->number < s->indexed && !index_put(s, e->number, &e->vector)) return false;
    bool replaced = bptree_try_move(&s->names, 0, old, 0, e, vset_name);
    assert(replaced); /* The score is unchanged, so this cannot fail. */
    return true;
}

bool vset_try_put(struct vset *s, struct vset_element *e, struct bytes name,
                  const struct embedding *vector, struct bytes attributes)
{
    struct vset_element *fresh = element_try_new(s, name, vector);
    if (fresh == NULL) return false;
    if (!try_copy_attributes(s, fresh, attributes) ||
        !(e != NULL ? replace(s, e, fresh) : insert(s, fresh))) {
        element_free(s, fresh);
        return false;
    }
    s->slots[fresh->number] = (uintptr_t)fresh;
    reindex_attributes(s, fresh->number, e != NULL ? vset_attributes(e) : BYTES_LIT(""),
                       vset_attributes(fresh));
    if (e != NULL) element_free(s, e);
    begin_fields(s, fresh);
    return true;
}

void vset_remove(struct vset *s, struct vset_element *e)
{
    if (e->number < s->indexed) vectors_remove(s->index, e->number);
    bptree_remove(&s->names, 0, e, vset_name);
    s->slots[e->number] = (uintptr_t)s->first_free << 1 | 1;
    s->first_free = e->number + 1;
    reindex_attributes(s, e->number, vset_attributes(e), BYTES_LIT(""));
    element_free(s, e);
}

/* ---- the whole set */

struct engine_value *vset_create(void)
{
    struct vset *s = mem_zalloc(MEM_ENGINE, sizeof *s);
    bptree_init(&s->names);
    buf_init(&s->signs, MEM_ENGINE);
    buf_init(&s->links.records, MEM_ENGINE);
    return &s->value;
}

bool vset_free_slice(struct engine_value *v, uint32_t max)
{
    struct vset *s = vset_of(v);
    while (s->readers != NULL)
        s->readers->stop(s->readers);
    if (!free_old_index(s, max)) return false;
    if (s->index != NULL && !vectors_free_slice(s->index, &s->index_freed, max)) return false;
    s->index = NULL;
    if (s->fields != NULL && !vset_fields_free_slice(s->fields, max)) return false;
    if (s->fields != NULL) mem_free(MEM_ENGINE, s->fields, sizeof *s->fields);
    s->fields = NULL;
    if (!bptree_free_slice(&s->names, max)) return false;
    while (s->slots_count > 0) {
        if (max-- == 0) return false;
        struct vset_element *e = vset_at(s, --s->slots_count);
        if (e != NULL) element_free(s, e);
    }
    mem_free(MEM_ENGINE, s->slots, s->slots_cap * sizeof *s->slots);
    buf_free(&s->signs);
    vset_links_drop(s);
    mem_free(MEM_ENGINE, s, sizeof *s);
    return true;
}

/* Like a replacement by an equal element, this changes nothing in the indexes or in running searches. */
static void move_element(struct vset *s, struct vset_element *e)
{
    size_t offset = vector_offset(e->name_len);
    size_t bytes = slab_good_size(offset + embedding_bytes(&s->shape));
    if (e->attributes != NULL)
        e->attributes = slab_move(e->attributes, slab_good_size(e->attributes_len));
    struct vset_element *to = slab_begin_move(e, bytes);
    if (to == NULL) return;
    to->vector.data = (uint8_t *)to + offset;
    bool moved = bptree_try_move(&s->names, 0, e, 0, to, vset_name);
    assert(moved); /* The score is unchanged, so this cannot fail. */
    s->slots[to->number] = (uintptr_t)to;
    slab_end_move(e, bytes);
}

/* Background work and running searches point to the set. `fields` stays, because its entries point to it. */
static struct vset *move_head(struct vset *s)
{
    if (s->value.activity != NULL || s->readers != NULL || s->narrowings != NULL) return s;
    s = mem_move(s, sizeof *s);
    s->slots = mem_move(s->slots, s->slots_cap * sizeof *s->slots);
    if (s->index != NULL) s->index = vectors_move(s->index, s);
    return s;
}

bool vset_compact(struct engine_value **v, uint64_t at[static 2])
{
    struct vset *s = vset_of(*v);
    if (s->frozen) return false;
    if (at[0] == 0) s = move_head(s);
    *v = &s->value;
    if (at[0] < s->slots_count) {
        struct vset_element *e = vset_at(s, (uint32_t)at[0]++);
        if (e != NULL) move_element(s, e);
    } else if (at[1] < s->names.count) {
        at[1] = bptree_compact(&s->names, at[1]);
    }
    return at[0] < s->slots_count || at[1] < s->names.count;
}

/* A value is measured only when a command changes it. So what the background has yet to index counts in
 * advance, with the spare pages that a small index gets by doubling. */
static size_t index_bytes(const struct vset *s)
{
    size_t built = s->index != NULL ? vectors_bytes(s->index) : 0;
    if (s->slots_count <= UNINDEXED_MAX || s->indexed == s->slots_count) return built;
    size_t dim = s->shape.dim, links = 2 * min_u64(s->shape.m, INDEX_M_MAX);
    size_t node = (dim < CODED_DIM_MIN ? dim * sizeof(float) : dim / 2) + links * sizeof(uint32_t) +
                  NODE_BYTES;
    size_t all = node * s->slots_count, waiting = node * (s->slots_count - s->indexed);
    if (s->slots_count - s->indexed <= PUTS_PER_SLICE) return built + waiting;
    return max_u64(built + waiting,
                   all + min_u64(all, SPARE_BYTES_MAX) + dim * (links + DIMENSION_BYTES));
}

size_t vset_bytes(const struct engine_value *v)
{
    const struct vset *s = vset_of(v);
    return sizeof *s + s->elements_bytes + s->names.bytes + s->slots_cap * sizeof *s->slots +
           index_bytes(s) + (s->fields != NULL ? sizeof *s->fields + s->fields->tree_bytes : 0);
}

bool vset_check(const struct engine_value *v)
{
    const struct vset *s = vset_of(v);
    uint64_t count = 0, indexed = 0, with_attributes = 0;
    for (uint32_t i = 0; i < s->slots_count; i++) {
        const struct vset_element *e = vset_at(s, i);
        if (e == NULL) continue;
        if (e->number != i || vset_find(s, vset_name(e)) != e) return false;
        count++;
        indexed += i < s->indexed;
        with_attributes += e->attributes != NULL;
    }
    return count == s->names.count && with_attributes == s->with_attributes &&
           indexed == (s->index != NULL ? vectors_count(s->index) : 0) &&
           bptree_check(&s->names, vset_name);
}
