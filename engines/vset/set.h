/* engines/vset/set.h: a vector set in memory. Elements are found by name in a B+ tree, and by number in an array; the index
 * knows the numbers. It holds those below `indexed` and takes the others in the background, so that loading or copying a set
 * does not wait for a graph. Searches scan what it lacks. */
#ifndef MOON_VSET_SET_H
#define MOON_VSET_SET_H

#include "engines/search/vector/inspect.h"
#include "engines/vset/embedding.h"
#include "engines/vset/fields.h"
#include "shard/ds/bptree.h"
#include "shard/types/engine_value.h"

struct vset_element {
    struct embedding vector; /* Its data is stored after the name. */
    uint8_t *attributes;     /* It is NULL if there are none. */
    uint32_t attributes_len, name_len;
    uint32_t number;
    /* If it equals the set's epoch, the element is not an unsaved part of the frozen version. */
    uint32_t epoch;
    uint8_t name[];
};

/* A search that has outlasted its command's first run. `stop` takes it off the list, and is called before the set is freed. */
struct vset_reader {
    struct vset_reader *next, **link;
    void (*stop)(struct vset_reader *r);
};

struct vset {
    struct engine_value value;
    struct vset_shape shape;
    struct bptree names;
    uintptr_t *slots; /* By number: an element or, if odd, a link in the list of free numbers. */
    uint32_t slots_count, slots_cap;
    uint32_t first_free;        /* The first free number + 1, or 0. */
    struct vectors *index;      /* It is NULL if the set has always been small. */
    struct vectors *old_index;  /* It is being freed, after the set has shrunk. */
    struct buf signs;           /* A buffer for vset_index_source(). */
    struct vset_fields *fields; /* NULL until a set that is not small has attributes. */
    struct vset_narrowing *narrowings;
    struct vset_reader *readers;
    uint32_t indexed, index_freed;
    uint32_t epoch; /* Counts how often the set was frozen. */
    bool frozen;
    uint32_t frozen_count; /* Its elements at that time. */
    struct {               /* Saved links that wait for their elements (links.h). */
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

/* Commands change a set through effects.h. `e` is what vset_find() gave. Returns false, with
 * nothing changed, if memory runs out. */
MUST_CHECK bool vset_try_put(struct vset *s, struct vset_element *e, struct bytes name,
                             const struct embedding *vector, struct bytes attributes);
MUST_CHECK bool vset_try_set_attributes(struct vset *s, struct vset_element *e, struct bytes text);
void vset_remove(struct vset *s, struct vset_element *e);

/* Gives the index one more element. Returns false if there is none to give, or no memory. */
bool vset_index_next(struct vset *s);
/* The vector as the index takes it; it may lie in `room`. */
struct bytes vset_index_blob(const struct vset *s, const struct embedding *vector,
                             struct buf *room);

/* A vector_source. That of a binary set is valid until the next call. */
struct bytes vset_index_source(void *set, uint32_t number);

/* Hooks of the key type. */
struct engine_value *vset_create(void);
bool vset_free_slice(struct engine_value *v, uint32_t max);
bool vset_work(struct engine_value *v, uint32_t budget_us);
size_t vset_bytes(const struct engine_value *v);
bool vset_check(const struct engine_value *v);

#endif
