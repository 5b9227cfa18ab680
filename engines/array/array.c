#include "engines/array/array.h"

#include "engines/array/effects.h"
#include "shard/base/compact.h"
#include "shard/ds/compact.h"

static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "a word's first byte is its lowest");

struct long_text {
    uint32_t len;
    uint8_t data[];
};

/* ---- Element words (a short text inline, or a pointer to a longer one). */

static struct bytes text_of(const array_word *word)
{
    if (*word & 1) return bytes_view((const uint8_t *)word + 1, (uint8_t)*word >> 1);
    const struct long_text *t = (const void *)(uintptr_t)*word;
    return bytes_view(t->data, t->len);
}

static array_word try_make_word(struct array *a, struct bytes text)
{
    array_word word = text.len << 1 | 1;
    if (text.len < sizeof word) {
        if (text.len > 0) memcpy((uint8_t *)&word + 1, text.data, text.len);
    } else {
        struct long_text *t = mem_try_alloc(MEM_ENGINE, sizeof *t + text.len);
        if (t == NULL) return 0;
        t->len = (uint32_t)text.len;
        memcpy(t->data, text.data, text.len);
        a->bytes += mem_good_size(sizeof *t + text.len);
        word = (uintptr_t)t;
    }
    a->text_bytes += text.len;
    return word;
}

static void free_word(struct array *a, array_word word)
{
    if (word == 0) return;
    size_t len = text_of(&word).len;
    a->text_bytes -= len;
    if (word & 1) return;
    a->bytes -= mem_good_size(sizeof(struct long_text) + len);
    mem_free(MEM_ENGINE, (void *)(uintptr_t)word, sizeof(struct long_text) + len);
}

/* ---- slices */

static struct stream_id slice_id(uint64_t index)
{
    return (struct stream_id){.ms = index - index % ARRAY_SLICE};
}

static size_t slice_bytes(uint32_t cap)
{
    return sizeof(struct array_slice) + cap * sizeof(array_word);
}

static uint64_t bit_of(uint64_t index)
{
    return 1ull << index % ARRAY_SLICE;
}

static uint32_t count_bits(uint64_t bits)
{
    return (uint32_t)__builtin_popcountll(bits);
}

static array_word *word_at(struct array_slice *s, uint64_t index)
{
    return &s->words[count_bits(s->used & (bit_of(index) - 1))];
}

/* Returns the bits of a slice's elements that are in the range, which must overlap the slice. */
static uint64_t bits_within(const struct idtree_entry *e, uint64_t low, uint64_t high)
{
    uint64_t bits = ((const struct array_slice *)e->item)->used;
    if (low > e->id.ms) bits &= ~(bit_of(low) - 1);
    if (high - e->id.ms < ARRAY_SLICE) bits &= bit_of(high) | (bit_of(high) - 1);
    return bits;
}

static struct idtree_entry *find_slice(const struct array *a, uint64_t index)
{
    struct idtree_cursor c = idtree_from(&a->slices, slice_id(index));
    return c.leaf != NULL && idtree_at(c)->id.ms == slice_id(index).ms ? idtree_at(c) : NULL;
}

static void free_slice(struct array *a, struct array_slice *s)
{
    a->bytes -= slice_bytes(s->cap);
    mem_free(MEM_ENGINE, s, slice_bytes(s->cap));
}

static bool try_resize(struct array *a, struct idtree_entry *e, uint32_t cap)
{
    struct array_slice *s = e->item;
    s = mem_try_resize(MEM_ENGINE, s, slice_bytes(s->cap), slice_bytes(cap));
    if (s == NULL) return false;
    a->bytes += slice_bytes(cap) - slice_bytes(s->cap);
    s->cap = cap;
    e->item = s;
    return true;
}

static struct array_slice *try_add_slice(struct array *a, uint64_t index)
{
    struct array_slice *s = mem_try_alloc(MEM_ENGINE, slice_bytes(2));
    if (s == NULL) return NULL;
    *s = (struct array_slice){.epoch = a->epoch, .cap = 2};
    a->bytes += slice_bytes(s->cap);
    if (idtree_try_add(&a->slices, slice_id(index), s)) return s;
    free_slice(a, s);
    return NULL;
}

/* Removes the slice's elements whose bits are set in `bits`, and frees the slice if it becomes
 * empty. */
static void remove_bits(struct array *a, struct idtree_entry *e, uint64_t bits)
{
    struct array_slice *s = e->item;
    uint32_t from = 0, to = 0;
    for (uint64_t rest = s->used; rest != 0; rest &= rest - 1, from++) {
        if (rest & -rest & bits)
            free_word(a, s->words[from]);
        else
            s->words[to++] = s->words[from];
    }
    a->count -= from - to;
    s->used &= ~bits;
    if (to == 0) free_slice(a, idtree_remove(&a->slices, e->id));
}

/* ---- Reading an array. */

struct bytes array_get(const struct array *a, uint64_t index)
{
    struct array_slice *s = a != NULL ? idtree_find(&a->slices, slice_id(index)) : NULL;
    if (s == NULL || !(s->used & bit_of(index))) return (struct bytes){.data = NULL};
    return text_of(word_at(s, index));
}

uint64_t array_len(const struct array *a)
{
    struct array_walk w = array_walk(a, ARRAY_INDEX_MAX, 0);
    return array_next(&w) ? w.index + 1 : 0;
}

static void enter_slice(struct array_walk *w)
{
    if (w->at.leaf == NULL) return;
    const struct idtree_entry *e = idtree_at(w->at);
    if (e->id.ms > w->high || e->id.ms < slice_id(w->low).ms)
        w->at.leaf = NULL;
    else
        w->left = bits_within(e, w->low, w->high);
}

struct array_walk array_walk(const struct array *a, uint64_t from, uint64_t to)
{
    struct array_walk w = {.low = lower(from, to), .high = higher(from, to), .back = from > to};
    if (a != NULL) w.at = (w.back ? idtree_until : idtree_from)(&a->slices, slice_id(from));
    enter_slice(&w);
    return w;
}

bool array_next(struct array_walk *w)
{
    while (w->left == 0) {
        if (w->at.leaf == NULL) return false;
        idtree_step(&w->at, w->back);
        enter_slice(w);
    }
    const struct idtree_entry *e = idtree_at(w->at);
    w->index =
        e->id.ms + (uint64_t)(w->back ? 63 - __builtin_clzll(w->left) : __builtin_ctzll(w->left));
    w->left &= ~bit_of(w->index);
    w->text = text_of(word_at(e->item, w->index));
    return true;
}

/* ---- Changing an array. */

static bool try_make_room(struct array *a, uint64_t index)
{
    struct idtree_entry *e = find_slice(a, index);
    struct array_slice *s = e != NULL ? e->item : try_add_slice(a, index);
    if (s == NULL) return false;
    if (e != NULL) array_save_before_change(a, e);
    if (s->used & bit_of(index)) return true;
    uint32_t count = count_bits(s->used);
    if (e != NULL && count == s->cap) {
        if (!try_resize(a, e, (uint32_t)lower(2 * count + 2, ARRAY_SLICE))) return false;
        s = e->item;
    }
    array_word *word = word_at(s, index);
    memmove(word + 1, word, (size_t)(s->words + count - word) * sizeof *word);
    *word = 0;
    s->used |= bit_of(index);
    a->count++;
    return true;
}

bool array_try_reserve(struct array *a, uint64_t index, struct bytes text, array_word *out)
{
    *out = try_make_word(a, text);
    if (*out != 0 && try_make_room(a, index)) return true;
    free_word(a, *out);
    return false;
}

void array_put(struct array *a, uint64_t index, array_word word)
{
    array_word *place = word_at(idtree_find(&a->slices, slice_id(index)), index);
    free_word(a, *place);
    *place = word;
}

void array_release(struct array *a, uint64_t index, array_word word)
{
    free_word(a, word);
    struct idtree_entry *e = find_slice(a, index);
    if (e != NULL && bits_within(e, index, index) != 0 && *word_at(e->item, index) == 0)
        remove_bits(a, e, bit_of(index));
}

void array_delete(struct array *a, uint64_t low, uint64_t high)
{
    for (struct stream_id id = slice_id(low);; id.seq = 1) {
        struct idtree_cursor c = idtree_from(&a->slices, id);
        if (c.leaf == NULL || idtree_at(c)->id.ms > high) return;
        id = idtree_at(c)->id;
        array_save_before_change(a, idtree_at(c));
        remove_bits(a, idtree_at(c), bits_within(idtree_at(c), low, high));
    }
}

/* ---- The hooks of the value type. */

struct engine_value *array_create(void)
{
    struct array *a = mem_zalloc(MEM_ENGINE, sizeof *a);
    return &a->value;
}

bool array_free_slice(struct engine_value *v, uint32_t max)
{
    struct array *a = array_of(v);
    for (uint64_t before = a->count; a->count > 0;) {
        if (before - a->count >= max) return false;
        remove_bits(a, &a->slices.first->entries[0], UINT64_MAX);
    }
    mem_free(MEM_ENGINE, a, sizeof *a);
    return true;
}

/* Defragments one slice and its texts in each call. at[0] is the first index of the next slice. */
bool array_compact(struct engine_value **v, uint64_t at[static 2])
{
    if (at[0] == 0) *v = mem_move(*v, sizeof(struct array));
    struct idtree_cursor c = idtree_from(&array_of(*v)->slices, slice_id(at[0]));
    if (c.leaf == NULL) return false;
    struct array_slice *s = idtree_at(c)->item;
    s = mem_move(s, slice_bytes(s->cap));
    for (array_word *w = s->words; w < s->words + count_bits(s->used); w++)
        if (!(*w & 1))
            *w = (uintptr_t)mem_move((void *)(uintptr_t)*w,
                                     sizeof(struct long_text) + text_of(w).len);
    struct stream_id id = idtree_at(c)->id;
    idtree_step(&c, false);
    if (c.leaf != NULL) at[0] = idtree_at(c)->id.ms;
    idtree_compact(&array_of(*v)->slices, id, s);
    return c.leaf != NULL;
}

bool array_check(const struct engine_value *v)
{
    const struct array *a = array_of(v);
    uint64_t count = 0, text_bytes = 0;
    for (struct idtree_cursor c = idtree_from(&a->slices, STREAM_ID_MIN); c.leaf != NULL;
         idtree_step(&c, false)) {
        const struct array_slice *s = idtree_at(c)->item;
        if (s->used == 0 || count_bits(s->used) > s->cap) return false;
    }
    for (struct array_walk w = array_walk(a, 0, UINT64_MAX); array_next(&w); count++)
        text_bytes += w.text.len;
    return idtree_check(&a->slices) && count == a->count && text_bytes == a->text_bytes;
}
