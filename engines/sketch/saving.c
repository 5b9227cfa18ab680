/* Saves a sketch as its header plus the pages that are not all zeros. During a checkpoint, a page
 * that is about to change is saved first, so a filter of a gigabyte is never copied or written in
 * one step. */
#include "engines/sketch/sketch.h"
#include "shard/base/xxh3.h"

static uint64_t pages_of(const struct plane *p)
{
    return (p->bytes + SKETCH_PAGE_BYTES - 1) / SKETCH_PAGE_BYTES;
}

static void add_head(const struct sketch *s, struct buf *out)
{
    size_t begun = op_begin(out, SKETCH_HEAD);
    s->kind->add_head(s, out);
    op_end(out, begun);
}

static void add_page(const struct sketch *s, uint32_t plane, uint64_t page, struct buf *out)
{
    const struct plane *p = &s->planes[plane];
    uint64_t offset = page * SKETCH_PAGE_BYTES;
    const uint8_t *data = p->data + offset;
    size_t len = p->bytes - offset < SKETCH_PAGE_BYTES ? p->bytes - offset : SKETCH_PAGE_BYTES;
    if (data[0] == 0 && memcmp(data, data + 1, len - 1) == 0) return;
    for (uint32_t i = 0; i < plane; i++)
        offset += s->planes[i].bytes;
    size_t begun = op_begin(out, SKETCH_PIECE);
    buf_add(out, &offset, sizeof offset);
    buf_add(out, data, len);
    op_end(out, begun);
}

/* Returns whether the page was unsaved, and marks it as saved. */
static bool take_mark(const struct plane *p, uint64_t page)
{
    uint8_t *marks = p->data + p->bytes + page / 8, bit = (uint8_t)(1u << page % 8);
    bool unsaved = *marks & bit;
    *marks &= (uint8_t)~bit;
    return unsaved;
}

void sketch_freeze(struct engine_value *v, bool on)
{
    struct sketch *s = sketch_of(v);
    s->frozen = on;
    s->head_unsaved = on && s->has_head;
    for (uint32_t i = 0; on && i < s->planes_count; i++)
        memset(s->planes[i].data + s->planes[i].bytes, 0xff, (pages_of(&s->planes[i]) + 7) / 8);
}

bool sketch_save(struct engine_value *v, struct engine_cursor *cursor, struct buf *out)
{
    struct sketch *s = sketch_of(v);
    uint64_t *begun = &cursor->at[0], *plane = &cursor->at[1], *page = &cursor->at[2];
    if (!*begun && (cursor->frozen ? s->head_unsaved : s->has_head)) add_head(s, out);
    if (cursor->frozen) s->head_unsaved = false;
    *begun = true;
    if (*plane >= s->planes_count) return false;
    const struct plane *p = &s->planes[*plane];
    /* The plane may have been replaced by a shorter one since the last call. */
    if (*page < pages_of(p) && (!cursor->frozen || take_mark(p, *page)))
        add_page(s, (uint32_t)*plane, *page, out);
    if (++*page >= pages_of(p)) {
        *page = 0;
        ++*plane;
    }
    return *plane < s->planes_count;
}

static void hand_over(struct sketch *s, struct buf *effect)
{
    if (effect->len > 0) engine_value_save_early(&s->value, buf_bytes(effect));
    buf_free(effect);
}

void sketch__save_head_early(struct sketch *s)
{
    struct buf effect = {.tag = MEM_EXEC};
    s->head_unsaved = false;
    add_head(s, &effect);
    hand_over(s, &effect);
}

void sketch__save_page_early(struct sketch *s, uint32_t plane, uint64_t page)
{
    struct buf effect = {.tag = MEM_EXEC};
    sketch_will_change(s);
    if (take_mark(&s->planes[plane], page)) add_page(s, plane, page, &effect);
    hand_over(s, &effect);
}

void sketch_save_all_early(struct sketch *s)
{
    sketch_will_change(s);
    for (uint32_t i = 0; s->frozen && i < s->planes_count; i++)
        for (uint64_t page = 0; page < pages_of(&s->planes[i]); page++)
            sketch__save_page_early(s, i, page);
}

uint64_t sketch_digest(const struct engine_value *v)
{
    const struct sketch *s = sketch_of(v);
    struct buf head = {.tag = MEM_EXEC};
    if (!s->has_head) return 0;
    add_head(s, &head);
    uint64_t digest = xxh3(buf_bytes(&head));
    buf_free(&head);
    for (uint32_t i = 0; i < s->planes_count; i++)
        digest = digest * 31 + xxh3(sketch_plane(s, i));
    return digest;
}
