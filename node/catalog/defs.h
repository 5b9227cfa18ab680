/* node/catalog/defs.h: a definition, and sorted lists of them. A definition is a key and some words, the first of which
 * is its name. Both are immutable and counted once they are made, so any thread may hold them. Their bytes are the
 * values of the topology's items: docs/internals/formats/definitions.md. */
#ifndef MOON_NODE_CATALOG_DEFS_H
#define MOON_NODE_CATALOG_DEFS_H

#include <stdatomic.h>

#include "cluster/topology/topology.h"
#include "shard/base/limits.h"

/* The first byte of a key. These letters are in the Raft log and never change. */
enum def_kind {
    DEF_ALIAS = 'a',   /* name, index */
    DEF_SETTING = 'c', /* name, value */
    DEF_WORDS = 'd',   /* dictionary, then the rising words of one bucket */
    DEF_LIBRARY = 'f', /* name, code, the names of its functions */
    DEF_INDEX = 'i',   /* the arguments of FT.CREATE */
    DEF_SECRET = 'k', /* "", the cluster secret, the one before it, a lasting name of the cluster */
    DEF_ROTATION =
        'o', /* "default", its new hash, the old ones, the ids of the members that are awaited */
    DEF_PASSWORD = 'p',  /* only as DEF_DROPPED: a password that a user had */
    DEF_RULE = 'r',      /* prefix, milliseconds of retention */
    DEF_SYNONYMS = 's',  /* index, then the rising "group\0word" of one bucket */
    DEF_USER = 'u',      /* as acl_each_user() tells them */
    DEF_WORKSPACE = 'w', /* prefix, the arguments of WS CREATE */
    DEF_DROPPED = 'x',   /* a tombstone: name, and "DD" if the documents of an index go too */
    DEF_ASIDE = 'z',     /* what lost a merge: name, kind, node, its further words */
};
#define DEF_BUCKETS                                                                                \
    64u /* a set of words is so many definitions, so that a change rewrites little */
#define DEF_BYTES_MAX (TOPOLOGY_VALUE_BYTES_MAX - 4096u)

struct def_key {
    uint8_t len;
    char text[79];
};
static inline struct bytes key_bytes(const struct def_key *key)
{
    return bytes_view(key->text, key->len);
}
struct def_key def_key(enum def_kind kind, struct bytes name);
/* The key of a tombstone or of something set aside: `kind`, `key`, and a suffix. */
struct def_key def_key_under(enum def_kind kind, const struct def_key *key, const char *suffix);

struct def {
    _Atomic uint32_t references;
    uint32_t order;   /* in a list that is being filled */
    uint64_t version; /* the generation that brought it; 0: it is not from the log */
    struct def_key key;
    struct bytes value;
    uint32_t count; /* 0: it stands for the removal of its key */
    struct bytes words[];
};
struct def *def_new(struct def_key key, const struct bytes *words, uint32_t count);
/* NULL: the bytes are no definition. */
struct def *def_decode(struct bytes key, struct bytes value, uint64_t version);
struct def *def_hold(const struct def *d);
void def_release(struct def *d); /* NULL is fine */
static inline enum def_kind def_kind(const struct def *d)
{
    return (enum def_kind)d->key.text[0];
}
/* Empty if it has no such word. */
static inline struct bytes def_word(const struct def *d, uint32_t i)
{
    return i < d->count ? d->words[i] : BYTES_LIT("");
}
/* Both may be NULL. */
static inline bool def_same(const struct def *a, const struct def *b)
{
    return a == b || (a != NULL && b != NULL && bytes_equal(a->value, b->value));
}
/* Do the words of `d` begin with all those of `start`? */
bool def_extends(const struct def *d, const struct def *start);

struct defs {
    _Atomic uint32_t references;
    struct def **at; /* by rising keys, once it is sealed */
    uint32_t count, capacity;
    uint64_t bytes;
    /* Of the list that the Raft log has built: */
    struct topo_cluster_id cluster;
    uint64_t generation;
    uint32_t level;
    bool confirmed; /* this node has heard from a majority since it started */
};
struct defs *defs_new(void);
struct defs *defs_hold(const struct defs *list);
void defs_release(struct defs *list);            /* NULL is fine */
void defs_add(struct defs *list, struct def *d); /* takes the reference */
void defs_seal(struct defs *list);               /* of equal keys the last one stays */
const struct def *defs_find(const struct defs *list, struct def_key key);

/* Those whose keys begin alike. */
struct def_range {
    struct def *const *at, *const *end;
};
struct def_range defs_under(const struct defs *list, struct bytes prefix);
struct def_range defs_of(const struct defs *list, enum def_kind kind);
#define EACH_DEF(d, range)                                                                         \
    for (struct def_range r_##d = (range); r_##d.at < r_##d.end; r_##d.at = r_##d.end)             \
        for (const struct def *d; r_##d.at < r_##d.end && (d = *r_##d.at) != NULL; r_##d.at++)

/* The next key under which two ranges differ; one of the two results may be NULL. False: there is none. */
bool defs_next_difference(struct def_range *a, struct def_range *b, const struct def **a_out,
                          const struct def **b_out);

/* Adds to `out` the buckets of a set as they are with, or without, these members. `base` may be NULL. Returns how
 * many members that adds or removes. */
uint32_t defs_change_set(struct defs *out, const struct defs *base, enum def_kind kind,
                         struct bytes name, const struct bytes *members, uint32_t count, bool adds);
bool def_set_has(const struct def *bucket, struct bytes member); /* the bucket may be NULL */

#endif
