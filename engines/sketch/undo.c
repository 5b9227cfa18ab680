/* Notes what a change overwrites in a sketch, so that history need not copy a large one. The notes
 * are the old header and the old content of each word that is written. For a t-digest they are the old
 * header without its centroids, and the values that are added. */
#include "engines/sketch/tdigest.h"

#define REPEATED_BYTES (64u << 10) /* Beyond this size, the notes have no word a second time. */
#define COMMITTED_HEAD_BYTES 1024u

_Thread_local const struct sketch *sketch__noted;
static _Thread_local struct {
    struct buf head, words;
    uint32_t planes; /* Planes that the change adds need no notes. */
    struct buf seen; /* One bit for each word of those planes, once the notes are long. */
} noted = {.head.tag = MEM_EXEC, .words.tag = MEM_EXEC, .seen.tag = MEM_EXEC};

struct __attribute__((packed)) old_word {
    uint64_t at;
    uint32_t plane;
    uint8_t data[8];
};

static size_t word_bytes(const struct plane *p, uint64_t at)
{
    return p->bytes - at < 8 ? p->bytes - at : 8;
}

/* Returns NULL for another kind of sketch. */
static struct tdigest *as_tdigest(const struct engine_value *v)
{
    return sketch_of(v)->kind == &tdigest_kind ? (struct tdigest *)sketch_of(v) : NULL;
}

static uint64_t notes_bytes(const struct engine_value *v, struct sketch_footprint f, uint64_t items)
{
    const struct tdigest *t = as_tdigest(v);
    if (t != NULL && t->count + items >= tdigest_capacity(t)) return SKETCH_NO_NOTES;
    return f.head_bytes + items * f.item_words * sizeof(struct old_word);
}

uint64_t sketch_notes_bytes(const struct engine_value *v, uint64_t items)
{
    return notes_bytes(v, sketch_of(v)->kind->footprint(sketch_of(v)), items);
}

uint64_t sketch_effect_notes_bytes(const struct engine_value *v, struct bytes effect)
{
    struct sketch_footprint f = sketch_of(v)->kind->footprint(sketch_of(v));
    struct bytes payload;
    uint64_t items = 0;
    uint8_t op;
    for (; effect.len > 0; items++)
        if (!op_take(&effect, &op, &payload) || (op != SKETCH_ADD && op != SKETCH_REMOVE))
            return SKETCH_NO_NOTES;
    /* A commit is judged by the value before it, but each effect can put longer names into this head. */
    if (sketch_of(v)->kind == &topk_kind) {
        if (f.head_bytes > COMMITTED_HEAD_BYTES) return SKETCH_NO_NOTES;
        f.head_bytes = COMMITTED_HEAD_BYTES;
    }
    return notes_bytes(v, f, items);
}

void sketch_begin_notes(const struct engine_value *v)
{
    const struct tdigest *t = as_tdigest(v);
    sketch_end_notes();
    sketch__noted = sketch_of(v);
    if (t != NULL)
        buf_add(&noted.head, &t->head, sizeof t->head);
    else
        sketch__noted->kind->add_head(sketch__noted, &noted.head);
    noted.planes = sketch__noted->planes_count;
}

void sketch__note_value(double value)
{
    buf_add(&noted.words, &value, sizeof value);
}

static uint64_t words_before(uint32_t plane)
{
    uint64_t words = 0;
    for (uint32_t i = 0; i < plane; i++)
        words += (sketch__noted->planes[i].bytes + 7) / 8;
    return words;
}

static bool is_noted_already(uint32_t plane, uint64_t at)
{
    if (noted.words.len < REPEATED_BYTES) return false;
    if (noted.seen.len == 0) {
        size_t bytes = words_before(noted.planes) / 8 + 1;
        memset(buf_room(&noted.seen, bytes), 0, bytes);
        noted.seen.len = bytes;
    }
    uint64_t word = words_before(plane) + at / 8;
    bool is_seen = noted.seen.data[word / 8] >> word % 8 & 1;
    noted.seen.data[word / 8] |= (uint8_t)(1u << word % 8);
    return is_seen;
}

void sketch__note_word(uint32_t plane, uint64_t at)
{
    const struct plane *p = &sketch__noted->planes[plane];
    struct old_word w = {.at = at - at % 8, .plane = plane};
    if (plane >= noted.planes || is_noted_already(plane, at)) return;
    memcpy(w.data, p->data + w.at, word_bytes(p, w.at));
    buf_add(&noted.words, &w, sizeof w);
}

void sketch_notes(struct bytes *head_out, struct bytes *words_out)
{
    *head_out = buf_bytes(&noted.head);
    *words_out = buf_bytes(&noted.words);
}

void sketch_end_notes(void)
{
    sketch__noted = NULL;
    buf_free(&noted.head);
    buf_free(&noted.words);
    buf_free(&noted.seen);
}

bool sketch_restore_words(struct engine_value *v, struct bytes words)
{
    const struct sketch *s = sketch_of(v);
    struct tdigest *t = as_tdigest(v);
    struct old_word w;
    for (double value; t != NULL && words.len > 0;)
        if (!bytes_take_into(&words, &value, sizeof value) || !tdigest_take_back(t, value))
            return false;
    for (; words.len >= sizeof w; words.len -= sizeof w) {
        memcpy(&w, words.data + words.len - sizeof w, sizeof w);
        if (w.plane >= s->planes_count || w.at >= s->planes[w.plane].bytes) return false;
        memcpy(s->planes[w.plane].data + w.at, w.data, word_bytes(&s->planes[w.plane], w.at));
    }
    return words.len == 0;
}

static bool restore_tdigest_head(struct tdigest *t, struct bytes in)
{
    struct tdigest_head head;
    if (!payload_is(in, &head, sizeof head) || head.compression != t->head.compression)
        return false;
    tdigest_rewind(t, &head);
    return true;
}

bool sketch_restore_head(struct engine_value *v, struct bytes head)
{
    if (as_tdigest(v) != NULL) return restore_tdigest_head(as_tdigest(v), head);
    struct sketch *s = sketch_of(v), *old = sketch_new(s->kind);
    bool ok = s->kind->build(old, NULL, SKETCH_HEAD, head) == RC_OK &&
              old->planes_count <= s->planes_count;
    for (uint32_t i = 0; ok && i < old->planes_count; i++) {
        struct plane empty = old->planes[i];
        ok = empty.bytes == s->planes[i].bytes;
        if (ok) old->planes[i] = s->planes[i];
        if (ok) s->planes[i] = empty;
    }
    if (ok)
        sketch_replace(s, old);
    else
        sketch_free(old);
    return ok;
}
