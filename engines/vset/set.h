/* engines/vset/set.h: a vector set in memory. Elements are found by name in a B+ tree, and by
 * number in an array; the graph index uses the numbers. The index covers the elements below
 * `indexed` and adds the others in the background, so that loading or copying a set does not wait
 * for the graph. Searches scan the elements that are not indexed yet. */
#ifndef MOON_VSET_SET_H
#define MOON_VSET_SET_H

#include "engines/search/vector/inspect.h"
#include "engines/vset/embedding.h"
#include "engines/vset/fields.h"
#include "shard/ds/bptree.h"
#include "shard/types/engine_value.h"

struct vset_element {
    struct embedding vector; /* The vector's data is stored after the element's name. */
    uint8_t *attributes;     /* NULL if the element has no attributes. */
    uint32_t attributes_len, name_len;
    uint32_t number;
    /* Equals the set's epoch if the running snapshot does not need this element: it has been saved
     * already, or is newer than the snapshot. */
    uint32_t epoch;
    uint8_t name[];
};

/* A search that continues in later slices. Before the set is freed, it calls `stop`, which must
 * remove the reader from the list. */
struct vset_reader {
    struct vset_reader *next, **link;
    void (*stop)(struct vset_reader *r);
};

struct vset {
    struct engine_value value;
    struct vset_shape shape;
    struct bptree names;
    /* Indexed by element number: a pointer to the element or, if odd, a link in the list of free
     * numbers. */
    uintptr_t *slots;
    uint32_t slots_count, slots_cap;
    uint32_t first_free;   /* The first free number + 1, or 0. */
    struct vectors *index; /* NULL if the set has always been small. */
    /* The previous index, which is freed in slices after the set has shrunk. */
    struct vectors *old_index;
    struct buf signs;           /* A buffer for vset_index_source(). */
    struct vset_fields *fields; /* NULL until a set that is not small has attributes. */
    struct vset_narrowing *narrowings;
    struct vset_reader *readers;
    uint32_t indexed, index_freed;
    uint32_t epoch; /* Incremented each time a snapshot freezes the set. */
    bool frozen;
    bool has_quota;        /* Its workspace had a BYTES quota at its last change. */
    uint32_t frozen_count; /* The number of elements when the set was frozen. */
    /* Loaded graph links, kept until their elements have arrived (links.h). */
    struct {
        struct buf records;
        uint32_t linked, missing;
    } links;
    uint64_t with_attributes;
    size_t elements_bytes;
};

static inline struct vset *vset_of(const struct engine_value *v)
{
    return (struct vset *)(uintptr_t)v;
}
/* Returns NULL if that number is free. */
static inline struct vset_element *vset_at(const struct vset *s, uint32_t number)
{
    return s->slots[number] & 1 ? NULL : (struct vset_element *)s->slots[number];
}
static inline struct bytes vset_name(const void *element)
{
    const struct vset_element *e = element;
    return bytes_view(e->name, e->name_len);
}
static inline struct bytes vset_attributes(const struct vset_element *e)
{
    return bytes_view(e->attributes, e->attributes_len);
}

struct vset_element *vset_by_rank(const struct vset *s,
                                  uint64_t rank); /* Returns NULL if the rank equals the count. */
struct vset_element *vset_find(const struct vset *s, struct bytes name); /* s may be NULL. */

/* Adds or replaces an element. Commands do not call this directly; they use effects.h. `e` is the
 * result of vset_find(). Returns false, with nothing changed, if memory runs out. */
MUST_CHECK bool vset_try_put(struct vset *s, struct vset_element *e, struct bytes name,
                             const struct embedding *vector, struct bytes attributes);
MUST_CHECK bool vset_try_set_attributes(struct vset *s, struct vset_element *e, struct bytes text);
void vset_remove(struct vset *s, struct vset_element *e);

/* Adds one more element to the graph index. Returns false if all are indexed, or memory runs
 * out. */
bool vset_index_next(struct vset *s);
/* Returns the vector in the index's input format. The result may point into `room`. */
struct bytes vset_index_blob(const struct vset *s, const struct embedding *vector,
                             struct buf *room);

/* The index's vector_source callback. For a binary set, the result is valid only until the next
 * call. */
struct bytes vset_index_source(void *set, uint32_t number);

/* Hooks of the key type. */
struct engine_value *vset_create(void);
bool vset_free_slice(struct engine_value *v, uint32_t max);
void vset_committed(struct engine_value *v, const struct exec *x, const struct db_key *key);
bool vset_work(struct engine_value *v, uint32_t budget_us);
bool vset_compact(struct engine_value **v, uint64_t at[static 2]);
size_t vset_bytes(const struct engine_value *v);
bool vset_check(const struct engine_value *v);

#endif
