/* shard/exec/inverse.h: the inverse of a change to a list, set, sorted set or hash. It is a series of
 * notes, each an ordinary effect, which restore the value when they are applied last to first. They
 * do so whether or not the change has succeeded. Scripts, drafts and history all use it instead of
 * a copy of a large value. A string has one too, but no effect takes its growth back. */
#ifndef MOON_EXEC_INVERSE_H
#define MOON_EXEC_INVERSE_H

#include "shard/exec/exec.h"
#include "shard/types/list.h"

struct inverse {
    /* Takes a note. `args` are those after the key. */
    void (*note)(struct inverse *v, enum opcode op, const struct bytes *args, uint32_t argc);
    /* The remaining fields belong to inverse_begin(). */
    struct db_key key;
    struct buf notes;
    struct inverse *next;
};

/* ---- Notes about a change that is known in advance. Only `note` needs to be set. */

void inverse_of_element(struct inverse *v, const struct record *r, struct bytes name);
/* Any number of elements may take the place of the `count` at that end. */
void inverse_of_end(struct inverse *v, const struct record *r, enum list_end end, uint64_t count);
void inverse_of_expiry(struct inverse *v, const struct record *r); /* r has any type, or is NULL. */

/* ---- Notes about whatever commands do, taken as it happens (types/trail.h). */

/* Returns false for other types, for packed values, whose order no effect restores, and for a hash
 * with field TTLs. */
bool inverse_fits(const struct record *r);
/* Returns true if the command changes nothing but elements, and so replaces no value. */
bool inverse_exists(const struct cmd_spec *spec);
struct request;
/* Returns false if the notes of that request on r might not fit into the work budget beside others,
 * or if many of them might repeat a long key. */
bool inverse_is_affordable(const struct request *rq, const struct record *r, size_t earlier_bytes);
/* A command asks this before it removes `count` members of a set or sorted set that it does not log by
 * name. Returns false after an error reply if notes are kept, and the process has no room for them. */
MUST_CHECK bool inverse_affords_removal(struct exec *x, const struct record *r, uint64_t count);
/* The same for a run of a sorted set, whose size is measured instead of estimated. */
MUST_CHECK bool inverse_affords_ranks(struct exec *x, const struct record *r, uint64_t first,
                                      uint64_t count);
/* Keeps notes about this thread's changes of the key, whose value is r or NULL, until inverse_stop().
 * The struct and the key's name must stay in place. The caller frees v->notes. */
void inverse_begin(struct inverse *v, const struct db_key *key, const struct record *r);
void inverse_stop(const struct inverse *v);
/* Passes the notes, last to first, as effects whose first argument is the key. Returns false if
 * `apply` has failed for one. */
typedef bool inverse_effect(void *ctx, const struct db_key *key, uint32_t opcode,
                            const struct bytes *args, uint32_t argc);
MUST_CHECK bool inverse_apply(const struct inverse *v, inverse_effect *apply, void *ctx);

#endif
