/* shard/types/set.h: sets. Encodings: intset, listpack, hashtable (struct table of member nodes).
 *
 * A member given to set_add must not point into the record that it changes; set_remove may be given
 * what set_random has returned. */
#ifndef MOON_TYPES_SET_H
#define MOON_TYPES_SET_H

#include "shard/base/num.h"
#include "shard/base/rng.h"
#include "shard/types/record.h"
#include "shard/types/window.h"

/* Returns an empty set in the encoding that Redis chooses for this first member, which the caller
 * must then add. `expected` is the number of members to come, or 0 if unknown. */
MUST_CHECK struct record *set_try_new(struct bytes key, struct bytes first, uint64_t expected,
                                      int64_t expire_ms);
/* Converts a packed set to a table before `count` members are added, if that number alone exceeds
 * the packed limit. Returns false, with nothing changed, if memory runs out. */
MUST_CHECK bool set_try_expect(struct record **r, uint64_t count);
MUST_CHECK bool set_try_unpack(struct record **r); /* Converts to a table, whatever the size. */
uint64_t set_len(const struct record *r);
bool set_has(const struct record *r, struct bytes member);
/* Returns 1 if the member was added, 0 if it existed, and -1 if memory runs out. */
int set_add(struct record **r, struct bytes member);
/* Returns true if the member existed. If the set becomes empty, the caller must delete it. */
bool set_remove(struct record **r, struct bytes member);

/* ---- TTLs of members, as hash.h describes them for fields. A set that gets one becomes a table. */
int64_t set_time(const struct record *r, struct bytes member);
MUST_CHECK bool set_try_set_time(struct record **r, struct bytes member, int64_t time_ms);
uint64_t set_drop_due(struct record *r, int64_t now_ms, uint64_t max);
/* Returns a hash whose fields are the members that have a TTL. The set must have RECORD_TIMED. */
const struct record *set_times(const struct record *r);

struct set_iter { /* Any change of the set invalidates an iterator. */
    const struct record *record;
    uint64_t at; /* The index in an intset, or the offset in a listpack. */
    struct window window;
};
void set_iter_start(const struct record *r, struct set_iter *it_out);
/* Integers of packed sets are written into tmp. */
MUST_CHECK bool set_iter_next(struct set_iter *it, char tmp[NUM_I64_TEXT_MAX],
                              struct bytes *member_out);

/* A member that is passed from one set to others. Its text, hash and number are each computed when
 * first needed, so an integer that moves between intsets is never converted to text. The struct
 * must not be moved, since the text may be in `tmp`. It is valid until the source set changes. */
enum { SET_KNOWS_TEXT = 1, SET_KNOWS_HASH = 2, SET_KNOWS_NUMBER = 4, SET_IS_NUMBER = 8 };
struct set_member {
    struct bytes text; /* Read it with set_member_text(). */
    uint64_t hash;     /* Read it with set_member_hash(). */
    int64_t number;    /* Valid after set_member_is_number() has returned true. */
    uint8_t knows;
    char tmp[NUM_I64_TEXT_MAX];
};
void set_member_of(struct set_member *m_out, struct bytes text);
struct bytes set_member_text(struct set_member *m);
uint64_t set_member_hash(struct set_member *m);
bool set_member_is_number(struct set_member *m);
MUST_CHECK bool set_iter_next_member(struct set_iter *it, struct set_member *m_out);
bool set_has_member(const struct record *r, struct set_member *m);
/* Like set_add(), for a struct set_member. */
int set_add_member(struct record **r, struct set_member *m);
/* Adds a member that must not exist yet. Returns false, with nothing changed, if memory runs
 * out. */
MUST_CHECK bool set_add_absent(struct record **r, struct set_member *m);
/* Returns an empty set for a result of at least `at_least` members that are not known yet. */
MUST_CHECK struct record *set_try_new_result(struct bytes key, uint64_t at_least);
/* Returns an empty set in the encoding that a new one would have with all members of r. */
MUST_CHECK struct record *set_try_new_like(struct bytes key, const struct record *r);

/* Returns the member in a node of a large set's table. */
struct bytes set_node_member(const void *node);
uint64_t set_scan(const struct record *r, uint64_t cursor,
                  void (*each)(void *ctx, struct bytes member), void *ctx);
/* The set must not be empty. */
struct bytes set_random(const struct record *r, struct rng *rng, char tmp[NUM_I64_TEXT_MAX]);

#endif
