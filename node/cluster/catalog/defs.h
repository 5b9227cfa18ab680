/* node/cluster/catalog/defs.h: definitions and sorted lists of them. A definition is a key and a
 * sequence of strings (its "words"), the first of which is its name. Definitions and sealed
 * lists are immutable and reference-counted, so any thread may hold them. The topology stores
 * them as items; node/cluster/catalog/FORMAT.md has the encoding. */
#ifndef MOON_NODE_CLUSTER_CATALOG_DEFS_H
#define MOON_NODE_CLUSTER_CATALOG_DEFS_H

#include <stdatomic.h>

#include "cluster/topology/topology.h"
#include "shard/base/limits.h"

/* The kind is the first byte of a key. These letters are stored in the Raft log and never
 * change. Each comment lists the words of that kind. */
enum def_kind {
    DEF_ALIAS = 'a',   /* The alias and its index. */
    DEF_SETTING = 'c', /* The setting and its value. */
    DEF_WORDS = 'd',   /* The dictionary, then the sorted entries of one bucket. */
    DEF_LIBRARY = 'f', /* The library, its code, and the names of its functions. */
    DEF_INDEX = 'i',   /* The arguments of FT.CREATE. */
    /* "", the cluster secret, the previous secret, and a permanent name of the cluster. */
    DEF_SECRET = 'k',
    /* "default", its new hash, its old hashes, and the ids of the members that have yet to
     * restart. */
    DEF_ROTATION = 'o',
    /* Occurs only under DEF_DROPPED, for a password that a user once had. */
    DEF_PASSWORD = 'p',
    DEF_RULE = 'r',     /* A key prefix and its retention in milliseconds. */
    DEF_SYNONYMS = 's', /* The index, then the sorted "group\0word" entries of one bucket. */
    /* "", the tag rules, the wanted ones, and the state of their change (tags.c). */
    DEF_TAGS = 't',
    DEF_USER = 'u',      /* The words that acl_each_user() gives. */
    DEF_WORKSPACE = 'w', /* The workspace's prefix and the arguments of WS CREATE. */
    /* A tombstone: the name, and "DD" if the documents of an index are deleted too. */
    DEF_DROPPED = 'x',
    DEF_ASIDE = 'z', /* A definition that lost a merge: its name, kind, node and remaining words. */
};
/* A set of words is split into this many definitions, so that a change rewrites little. */
#define DEF_BUCKETS 64u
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
/* Returns the key of a tombstone or of a definition set aside: `kind`, then `key`, then
 * `suffix`. */
struct def_key def_key_under(enum def_kind kind, const struct def_key *key, const char *suffix);

struct def {
    _Atomic uint32_t references;
    /* The definition's position in a list that defs_seal() is sorting, to keep the sort stable. */
    uint32_t order;
    /* The generation (Raft index) that wrote the definition; 0 if it is not from the Raft log. */
    uint64_t version;
    struct def_key key;
    struct bytes value;
    /* The number of words. In a list of changes, 0 means that the key is removed. */
    uint32_t count;
    struct bytes words[];
};
struct def *def_new(struct def_key key, const struct bytes *words, uint32_t count);
/* Returns NULL if the bytes are not a valid definition. */
struct def *def_decode(struct bytes key, struct bytes value, uint64_t version);
struct def *def_hold(const struct def *d);
void def_release(struct def *d); /* Accepts NULL. */
static inline enum def_kind def_kind(const struct def *d)
{
    return (enum def_kind)d->key.text[0];
}
/* Returns word i, or an empty string if there is none. */
static inline struct bytes def_word(const struct def *d, uint32_t i)
{
    return i < d->count ? d->words[i] : BYTES_LIT("");
}
/* Compares the values of two definitions, either of which may be NULL. */
static inline bool def_same(const struct def *a, const struct def *b)
{
    return a == b || (a != NULL && b != NULL && bytes_equal(a->value, b->value));
}
/* Returns true if the words of `d` begin with all the words of `start`. */
bool def_extends(const struct def *d, const struct def *start);

struct defs {
    _Atomic uint32_t references;
    struct def **at; /* Sorted by key once the list is sealed. */
    uint32_t count, capacity;
    uint64_t bytes;
    /* The remaining fields are set only in a list built from the Raft log. */
    struct topo_cluster_id cluster;
    uint64_t generation;
    uint32_t level;
    bool confirmed; /* This node has heard from a majority since it started. */
};
struct defs *defs_new(void);
struct defs *defs_hold(const struct defs *list);
void defs_release(struct defs *list);            /* Accepts NULL. */
void defs_add(struct defs *list, struct def *d); /* Takes over the caller's reference to `d`. */
/* Sorts the list. Among equal keys, the one added last is kept. */
void defs_seal(struct defs *list);
const struct def *defs_find(const struct defs *list, struct def_key key);

/* A run of definitions in a list whose keys share a prefix. */
struct def_range {
    struct def *const *at, *const *end;
};
struct def_range defs_under(const struct defs *list, struct bytes prefix);
struct def_range defs_of(const struct defs *list, enum def_kind kind);
#define EACH_DEF(d, range)                                                                         \
    for (struct def_range r_##d = (range); r_##d.at < r_##d.end; r_##d.at = r_##d.end)             \
        for (const struct def *d; r_##d.at < r_##d.end && (d = *r_##d.at) != NULL; r_##d.at++)

/* Advances both ranges past the next key at which they differ, and returns each side's
 * definition, or NULL for a side that lacks the key. Returns false if there is no further
 * difference. */
bool defs_next_difference(struct def_range *a, struct def_range *b, const struct def **a_out,
                          const struct def **b_out);

/* Adds `members` to the set `name` in `base`, or removes them, and appends the changed buckets
 * to `out`. `base` may be NULL. Returns how many members were actually added or removed. */
uint32_t defs_change_set(struct defs *out, const struct defs *base, enum def_kind kind,
                         struct bytes name, const struct bytes *members, uint32_t count, bool adds);
bool def_set_has(const struct def *bucket, struct bytes member); /* `bucket` may be NULL. */

#endif
