/* engines/sketch/sketch.h: what the five probabilistic key types have in common. All of it runs on
 * the thread of the key's shard.
 *
 * A sketch is a small *head* (a header with parameters and counts) and any number of *planes*,
 * which are large byte arrays that start as zeros. The common code saves, restores and freezes
 * both, so each kind of sketch supplies only its head and its operations. An effect is a sequence
 * of operations (ops.h): a head, a piece of a plane, or an update such as "add this item"
 * (engines/sketch/FORMAT.md). */
#ifndef MOON_SKETCH_SKETCH_H
#define MOON_SKETCH_SKETCH_H

#include "engines/ops/ops.h"
#include "shard/exec/engine_key.h"
#include "shard/rdb/form.h"

#define SKETCH_PAGE_BYTES 8192u
#define SKETCH_PLANE_BYTES_MAX (UINT64_C(16) << 30)
#define SKETCH_PLANES_MAX 1024u

enum sketch_op {
    SKETCH_HEAD = 1,
    SKETCH_PIECE,
    SKETCH_CREATE,
    SKETCH_ADD,
    SKETCH_REMOVE,
    SKETCH_TIDY
};

/* A large byte array of a sketch. `data` is followed by one bit for each page, which is set while
 * the running snapshot has not saved that page yet. */
struct plane {
    uint8_t *data;
    uint64_t bytes;
};

struct sketch {
    struct engine_value value;
    const struct sketch_kind *kind;
    bool frozen, head_unsaved;
    struct ops_resume resume;
    struct sketch_fork *fork; /* NULL unless this sketch is a TXN's copy-on-write fork. */
    size_t
        opened_bytes; /* `bytes` before the running command, which is what the quota has counted. */
    /* The fields from here to the end of the kind's own struct are the content, which a SKETCH_HEAD
     * operation replaces. */
    bool has_head;
    uint32_t planes_count;
    struct plane *planes;
    size_t bytes; /* The memory that sketch_try_resize() has allocated. */
};

/* What history notes of a change: the head, and at most this many words of planes for each item. */
struct sketch_footprint {
    uint64_t head_bytes, item_words;
};

struct sketch_kind {
    size_t size; /* The size of the kind's struct, which begins with a struct sketch. */
    /* Fills an empty sketch from a SKETCH_HEAD or SKETCH_CREATE. It checks everything, because the bytes may be a client's. */
    enum rc (*build)(struct sketch *s, struct exec *x, uint8_t op, struct bytes in);
    void (*add_head)(const struct sketch *s, struct buf *out);
    struct sketch_footprint (*footprint)(const struct sketch *s);
    /* Performs an update operation (SKETCH_ADD or a higher one). After RC_NOMEM the content is
     * unchanged. */
    enum rc (*perform)(struct sketch *s, uint8_t op, struct bytes in);
    /* Frees what the kind has allocated apart from the planes. May be NULL. */
    void (*clear)(struct sketch *s);
    /* Makes the head of a fork independent of the origin's, of which it starts as a bytewise copy.
     * It is called again before each use, without `is_new`. Returns false if memory runs out. May
     * be NULL. */
    bool (*fork_head)(struct sketch *s, const struct sketch *origin, bool is_new);
    /* Moves the block of that number among those that `clear` frees (shard/base/compact.h). Returns
     * true if there are more. May be NULL. */
    bool (*move_block)(struct sketch *s, uint64_t number);
    op_wording *word;
};

enum sketch_type { TYPE_BLOOM, TYPE_CUCKOO, TYPE_COUNTS, TYPE_TOPK, TYPE_TDIGEST, SKETCH_TYPES };
extern const struct engine_type sketch_types[SKETCH_TYPES];
extern const struct sketch_kind bloom_kind, cuckoo_kind, counts_kind, topk_kind, tdigest_kind;
extern const struct rdb_form bloom_form, cuckoo_form, counts_form, topk_form, tdigest_form;

/* ---- sketch.c: memory and planes */

static inline struct sketch *sketch_of(const struct engine_value *v)
{
    return (struct sketch *)(uintptr_t)v;
}
struct sketch *sketch_new(const struct sketch_kind *kind);
void sketch_free(struct sketch *s);
/* Like realloc() and free(), but they also keep s->bytes up to date. */
MUST_CHECK void *sketch_try_resize(struct sketch *s, void *p, size_t old_bytes, size_t bytes);
void sketch_release(struct sketch *s, void *p, size_t bytes);
/* Appends a plane of zeros. For a request (`x`), it must also fit maxmemory and the workspace's
 * quota. Returns RC_TOOBIG if it is larger than SKETCH_PLANE_BYTES_MAX, or there are too many. */
MUST_CHECK enum rc sketch_add_plane(struct sketch *s, struct exec *x, uint64_t bytes);
void sketch_drop_last_plane(struct sketch *s);
/* Treats the planes as one concatenated array, and returns the bytes from `offset` to the end of
 * the plane that contains it. The result is empty past the last plane. */
struct bytes sketch_bytes_at(const struct sketch *s, uint64_t offset);
MUST_CHECK enum rc sketch_put_piece(struct sketch *s, uint64_t offset, struct bytes piece);
/* `s` takes the content of `fresh`, which is freed. */
void sketch_replace(struct sketch *s, struct sketch *fresh);

/* ---- fork.c */

bool sketch_may_fork(const struct engine_value *v);
/* Makes the empty value `to` a copy-on-write fork of `origin`. Call it again before each use,
 * because the origin's memory may have moved. A fork supports only the commands that commands.c
 * marks with FORKS. After a failure, `to` can only be freed. */
MUST_CHECK bool sketch_try_fork(struct engine_value *to, const struct engine_value *origin);
uint8_t *sketch__in_fork(const struct sketch *s, uint32_t plane, uint64_t at, bool changes);
void sketch__end_fork(struct sketch *s);
/* Returns a pointer for reading a plane at offset `at`. An aligned number of up to 8 bytes is
 * contiguous there. */
static inline const uint8_t *sketch_at(const struct sketch *s, uint32_t plane, uint64_t at)
{
    return likely(s->fork == NULL) ? s->planes[plane].data + at
                                   : sketch__in_fork(s, plane, at, false);
}
#define SKETCH_LINE_BYTES 64u /* A fork copies a plane in lines of this size. */
/* Returns the bytes from `at` up to `end`, or as many of them as are contiguous in a fork. */
static inline struct bytes sketch_run_at(const struct sketch *s, uint32_t plane, uint64_t at,
                                         uint64_t end)
{
    uint64_t in_line = SKETCH_LINE_BYTES - at % SKETCH_LINE_BYTES;
    return bytes_view(sketch_at(s, plane, at),
                      s->fork != NULL && in_line < end - at ? in_line : end - at);
}
/* Returns the steps for an access that usually takes `steps`. A fork looks each line up in a table. */
static inline uint64_t sketch_steps(const struct sketch *s, uint64_t steps)
{
    return s != NULL && s->fork != NULL ? 4 * steps : steps;
}

/* ---- undo.c: what a change overwrites, for history. One sketch of a thread is noted at a time. */

extern _Thread_local const struct sketch *sketch__noted;
void sketch__note_word(uint32_t plane, uint64_t at);
bool sketch_command_names_items(const struct cmd_spec *spec); /* Defined in commands.c. */
/* Notes a value that is added to the noted t-digest. */
void sketch__note_value(double value);
#define SKETCH_NO_NOTES UINT64_MAX
/* Returns the most that the notes take if this many items are added or removed. It is SKETCH_NO_NOTES
 * if that could merge the centroids of a t-digest, which rewrites all of it and cannot be undone. */
uint64_t sketch_notes_bytes(const struct engine_value *v, uint64_t items);
/* The same for an effect of a commit. One that does more than add and remove items has no notes. */
uint64_t sketch_effect_notes_bytes(const struct engine_value *v, struct bytes effect);
/* Starts to note the next change. The sketch must have a header. */
void sketch_begin_notes(const struct engine_value *v);
/* Gives the notes of that change. They are valid until sketch_end_notes(). */
void sketch_notes(struct bytes *head_out, struct bytes *words_out);
void sketch_end_notes(void);
/* To undo several changes, restore the words of each from last to first, and then the header of the
 * first. These return false if the notes do not fit the sketch. */
MUST_CHECK bool sketch_restore_words(struct engine_value *v, struct bytes words);
MUST_CHECK bool sketch_restore_head(struct engine_value *v, struct bytes head);

/* ---- saving.c */

void sketch__save_head_early(struct sketch *s);
void sketch__save_page_early(struct sketch *s, uint32_t plane, uint64_t page);
/* Call before every change to the header, so that a running snapshot can save the old header
 * first. */
static inline void sketch_will_change(struct sketch *s)
{
    if (unlikely(s->head_unsaved)) sketch__save_head_early(s);
}
/* Returns a pointer for writing to a plane at offset `at`. An aligned number of up to 8 bytes never
 * crosses a page, so it may be written there. */
static inline uint8_t *sketch_touch(struct sketch *s, uint32_t plane, uint64_t at)
{
    if (unlikely(s->fork != NULL)) return sketch__in_fork(s, plane, at, true);
    if (unlikely(s == sketch__noted)) sketch__note_word(plane, at);
    if (unlikely(s->frozen)) sketch__save_page_early(s, plane, at / SKETCH_PAGE_BYTES);
    return s->planes[plane].data + at;
}
void sketch_save_all_early(struct sketch *s);
bool sketch_save(struct engine_value *v, struct engine_cursor *cursor, struct buf *out);
void sketch_freeze(struct engine_value *v, bool on);
uint64_t sketch_digest(const struct engine_value *v);

/* ---- sketch.c: operations */

enum rc sketch_build(struct sketch *s, struct exec *x, uint8_t op, struct bytes in);
/* Adds the arguments of LOADCHUNK for a head or a piece. Returns false if the operation is
 * neither. */
bool wording_add_chunk(struct wording *w, uint8_t op, struct bytes in);

/* ---- Helpers for Redis's RDB formats. */

bool sketch_fits_form(const struct engine_value *v);
/* Returns true for RC_OK. Otherwise reports to `in` why the sketch could not be loaded from the RDB
 * file. */
bool sketch_loaded(struct rdb_in *in, enum rc rc);
/* Reads an RDB string as a new plane. */
MUST_CHECK bool sketch_load_plane(struct rdb_in *in, struct sketch *s);
static inline struct bytes sketch_plane(const struct sketch *s, uint32_t plane)
{
    return bytes_view(s->planes[plane].data, s->planes[plane].bytes);
}

#endif
