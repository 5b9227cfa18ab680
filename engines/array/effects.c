/* Array effects are idempotent. A replica that runs out of memory partway through a batch applies
 * the whole batch again. */
#include "engines/array/effects.h"

#include "shard/base/xxh3.h"
#include "shard/types/section.h"

#define NUMBER_BYTES_MAX 10u
#define WORDS_ON_STACK 16u

/* ---- Encoding: a kind byte, then varints. */

static void add_number(struct buf *out, uint64_t v)
{
    for (; v >= 0x80; v >>= 7)
        buf_add_byte(out, (uint8_t)(v | 0x80));
    buf_add_byte(out, (uint8_t)v);
}

static bool take_number(struct bytes *in, uint64_t *out)
{
    *out = 0;
    for (size_t i = 0; i < lower(in->len, NUMBER_BYTES_MAX); i++) {
        *out |= (uint64_t)(in->data[i] & 0x7f) << 7 * i;
        if (in->data[i] & 0x80) continue;
        *in = bytes_view(in->data + i + 1, in->len - i - 1);
        return true;
    }
    return false;
}

void array_effect_set(struct buf *out, uint64_t index, struct bytes text)
{
    buf_add_byte(out, ARRAY_SET);
    add_number(out, index);
    add_number(out, text.len);
    buf_add_bytes(out, text);
}

void array_effect_delete(struct buf *out, uint64_t low, uint64_t high)
{
    buf_add_byte(out, ARRAY_DELETE);
    add_number(out, low);
    add_number(out, high);
}

void array_effect_seek(struct buf *out, uint64_t next)
{
    buf_add_byte(out, ARRAY_SEEK);
    add_number(out, next);
}

bool array_take_effect(struct bytes *in, struct array_effect *out)
{
    if (in->len == 0 || in->data[0] < ARRAY_SET || in->data[0] > ARRAY_SEEK) return false;
    struct bytes rest = bytes_view(in->data + 1, in->len - 1);
    *out = (struct array_effect){.kind = in->data[0]};
    if (!take_number(&rest, &out->index)) return false;
    if (out->kind != ARRAY_SEEK &&
        (out->index > ARRAY_INDEX_MAX || !take_number(&rest, &out->last)))
        return false;
    if (out->kind == ARRAY_DELETE && (out->last < out->index || out->last > ARRAY_INDEX_MAX))
        return false;
    if (out->kind == ARRAY_SET) {
        if (out->last > lower(rest.len, UINT32_MAX)) return false;
        out->text = bytes_view(rest.data, out->last);
    }
    *in = bytes_view(rest.data + out->text.len, rest.len - out->text.len);
    return true;
}

/* ---- Saving an array as effects. */

/* Adds the elements of the slice at `first`, from *from on, until a piece is full. Returns true if the
 * slice has more, and then sets *from to the next. */
static bool add_piece(struct buf *out, const struct array *a, uint64_t first, uint64_t *from)
{
    size_t end = out->len + ENGINE_PIECE_BYTES;
    for (struct array_walk w = array_walk(a, higher(first, *from), first + ARRAY_SLICE - 1);
         array_next(&w);) {
        if (out->len >= end) {
            *from = w.index;
            return true;
        }
        array_effect_set(out, w.index, w.text);
    }
    return false;
}

/* Saves at most one slice in each call. The insert cursor is saved last, because the command that sets it
 * needs an existing key. */
static bool save(struct engine_value *v, struct engine_cursor *cursor, struct buf *out)
{
    struct array *a = array_of(v);
    struct idtree_cursor c =
        idtree_from(&a->slices, (struct stream_id){cursor->at[0], cursor->at[1]});
    if (c.leaf == NULL) {
        array_effect_seek(out, cursor->frozen ? a->frozen_next : a->next);
        return false;
    }
    struct array_slice *s = idtree_at(c)->item;
    cursor->at[0] = idtree_at(c)->id.ms;
    bool has_more = (!cursor->frozen || s->epoch != a->epoch) &&
                    add_piece(out, a, cursor->at[0], &cursor->at[2]);
    cursor->at[1] = !has_more;
    if (cursor->frozen) a->frozen_from = cursor->at[2];
    if (cursor->frozen && !has_more) s->epoch = a->epoch;
    return true;
}

static size_t longest_save(const struct engine_value *v)
{
    uint64_t longest = 0;
    for (struct array_walk w = array_walk(array_of(v), 0, ARRAY_INDEX_MAX); array_next(&w);)
        longest = higher(longest, w.text.len);
    return ENGINE_PIECE_BYTES + ARRAY_SET_HEAD_BYTES + longest;
}

static void freeze(struct engine_value *v, bool on)
{
    struct array *a = array_of(v);
    a->frozen = on;
    a->frozen_next = a->next;
    a->frozen_from = 0;
    a->epoch += on;
}

void array_save_before_change(struct array *a, const struct idtree_entry *slice)
{
    struct array_slice *s = slice->item;
    if (!a->frozen || s->epoch == a->epoch) return;
    s->epoch = a->epoch;
    struct buf effect = {.tag = MEM_EXEC};
    uint64_t from = a->frozen_from;
    for (bool has_more = true; has_more; effect.len = 0) {
        has_more = add_piece(&effect, a, slice->id.ms, &from);
        engine_value_save_early(&a->value, buf_bytes(&effect));
    }
    buf_free(&effect);
}

/* ---- Applying effects. */

static bool take_set(struct bytes *in, struct array_effect *out)
{
    return in->len > 0 && in->data[0] == ARRAY_SET && array_take_effect(in, out);
}

/* Applies consecutive SETs, either all or none. */
static enum rc apply_sets(struct array *a, struct bytes *in)
{
    struct array_effect e;
    struct bytes reserving = *in, putting = *in;
    size_t count = 0, reserved = 0;
    while (take_set(in, &e))
        count++;
    array_word few[WORDS_ON_STACK];
    array_word *words =
        count <= WORDS_ON_STACK ? few : mem_try_alloc(MEM_EXEC, count * sizeof *words);
    if (words == NULL) return RC_NOMEM;
    while (take_set(&reserving, &e) && array_try_reserve(a, e.index, e.text, &words[reserved]))
        reserved++;
    for (size_t i = 0; i < reserved && take_set(&putting, &e); i++)
        (reserved == count ? array_put : array_release)(a, e.index, words[i]);
    if (words != few) mem_free(MEM_EXEC, words, count * sizeof *words);
    return count == 0 ? RC_CORRUPT : reserved == count ? RC_OK : RC_NOMEM;
}

static enum rc apply(struct engine_value *v, struct bytes effect)
{
    struct array *a = array_of(v);
    struct array_effect e;
    enum rc rc = RC_OK;
    while (rc == RC_OK && effect.len > 0) {
        if (effect.data[0] == ARRAY_SET)
            rc = apply_sets(a, &effect);
        else if (!array_take_effect(&effect, &e))
            rc = RC_CORRUPT;
        else if (e.kind == ARRAY_DELETE)
            array_delete(a, e.index, e.last);
        else
            a->next = e.index;
    }
    return rc;
}

/* ---- Sizes and the digest. */

static uint64_t count_elements(const struct engine_value *v)
{
    return array_of(v)->count;
}

static size_t memory_bytes(const struct engine_value *v)
{
    return sizeof(struct array) + array_of(v)->bytes + array_of(v)->slices.bytes;
}

static size_t saved_bytes(const struct engine_value *v)
{
    return (array_of(v)->count + 1) * (1 + NUMBER_BYTES_MAX + 5) + array_of(v)->text_bytes;
}

static uint64_t digest(const struct engine_value *v)
{
    uint64_t pair[2] = {array_of(v)->next}, sum = xxh3(bytes_view(pair, sizeof pair));
    for (struct array_walk w = array_walk(array_of(v), 0, ARRAY_INDEX_MAX); array_next(&w);) {
        pair[0] = w.index;
        pair[1] = xxh3(w.text);
        sum += xxh3(bytes_view(pair, sizeof pair));
    }
    return sum;
}

static bool digest_section(const struct engine_value *v, struct value_section *p)
{
    if (p->at[0] > ARRAY_INDEX_MAX) return false;
    value_section_add_number(p, array_of(v)->next);
    for (struct array_walk w = array_walk(array_of(v), p->at[0], ARRAY_INDEX_MAX);
         array_next(&w);) {
        p->at[0] = w.index;
        if (value_section_is_full(p)) return true;
        value_section_add_number(p, w.index);
        value_section_add(p, w.text);
    }
    return false;
}

const struct engine_type array_type = {
    .name = "array",
    .dump_name = "moon-arry",
    .id = 10,
    .may_be_offloaded = true,
    .compact = array_compact,
    .create = array_create,
    .free_slice = array_free_slice,
    .apply = apply,
    .save = save,
    .freeze = freeze,
    .forms = &array_form,
    .forms_count = 1,
    .as_commands = array_as_commands,
    .len = count_elements,
    .bytes = memory_bytes,
    .saved_bytes = saved_bytes,
    .longest_save = longest_save,
    .digest = digest,
    .digest_section = digest_section,
    .check = array_check,
};
