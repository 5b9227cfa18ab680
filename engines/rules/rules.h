/* engines/rules/rules.h: the tag rules as a part of the data. Each step in a change of them is a
 * record on all shards, so the WAL, checkpoints and replicas have the rules that their keys were
 * placed by. The engine also notes the keys that a change will move. node/cluster/placement drives it. */
#ifndef MOON_ENGINES_RULES_H
#define MOON_ENGINES_RULES_H

#include <stdatomic.h>

#include "shard/engine.h"
#include "shard/rdb/rules_step.h"

struct shard;
extern const struct engine rules_engine;

enum rules_record {
    RULES_RECORD_STEP = 1,  /* Its argument is a struct rules_step. */
    RULES_RECORD_CLEAR = 2, /* A full sync begins, so no change is under way. */
};

/* This state changes while all shards are paused, or while the node is loading. */
extern struct rules_state {
    struct rules_step last;
    bool is_logged;         /* `last` comes from a record. */
    _Atomic uint16_t stage; /* The stage of `last`, for any thread. */
    /* Every step of a change sets this. The node clears it once it may serve the moved keys. */
    atomic_bool is_fenced;
    atomic_bool may_log; /* The node sets this when all members can read the engine's records. */
} rules_state;

/* Returns true while some keys are neither in their old slots nor in their new ones. */
static inline bool rules_are_torn(void)
{
    return unlikely(rules_state.stage >= RULES_LEAVING);
}

/* Logs and applies an encoded step. Call it for all shards, in one transaction. */
void rules_log(struct shard *s, struct bytes step);
/* Call it likewise after a full sync has dropped the keys. A replay with other shards then drops them
 * in all logs before the copy brings their names in other slots. */
void rules_divide(struct shard *s);

/* ---- The keys of one shard that other rules would move. */

/* Forgets the noted keys. From now on each key is noted that is created or deleted and that `to`
 * moves, unless that is NULL. */
void rules_watch(struct shard *s, const struct tag_rules *to);
void rules_stop_watching(struct shard *s); /* The noted keys remain. */
void rules_note(struct shard *s, uint8_t db, struct bytes name);
/* Takes the noted key at *at, which starts as 0. A key may come more than once. Its name is valid
 * until another key is noted. */
bool rules_next_noted(const struct shard *s, size_t *at, struct db_key *out);
struct rules_watched {
    uint64_t changes; /* The changes of keys that move. */
    bool is_spoilt;   /* Keys were flushed or swapped, so some may be missing from the notes. */
};
struct rules_watched rules_watched(const struct shard *s);

#endif
