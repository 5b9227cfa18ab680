/* shard/types/engine_value.h: key types that engines define (vector sets, graphs).
 *
 * A type describes its values by *effects*: bytes in its own format that say what changed.
 * Concatenated effects are an effect too. `apply` performs one; `save` writes those that build a
 * value from nothing. The WAL, replicas, checkpoints, dumps, DUMP, RESTORE, COPY and RENAME are all
 * built on these two hooks. Commands reach values through shard/exec/engine_key.h.
 *
 * A type's struct embeds a struct engine_value. A value stays on the shard that it was made for,
 * and knows neither its key nor its expiry. Its memory is MEM_ENGINE, or that of the containers of
 * shard/ds. */
#ifndef MOON_TYPES_ENGINE_VALUE_H
#define MOON_TYPES_ENGINE_VALUE_H

#include "shard/base/buf.h"
#include "shard/base/rc.h"
#include "shard/types/record.h"

#define ENGINE_TYPE_FIRST 6u
/* The highest type id for engines. VALUE_NONE is within their range, but is not an engine's
 * type. */
#define ENGINE_TYPE_LAST 31u
#define ENGINE_PIECE_BYTES (32u << 10)

struct db_key;
struct exec;
struct rdb_form;
struct value_section;
struct value_walk;
struct engine_link {
    struct engine_link *next, *prev; /* NULL while not in a list. */
};
/* The state that a value needs only while it is being saved or has background work. It is a
 * separate allocation, so that small values stay small. */
struct engine_activity {
    struct engine_value *value;
    struct value_walk *walk;  /* The walk that saves the frozen version, or NULL. */
    struct engine_link queue; /* A link in the shard's queue of values whose `work` hook is due. */
    void *frozen;             /* A type may keep its frozen version here. */
};
struct engine_value { /* The keyspace owns these fields. A type must not change them. */
    const struct engine_type *type;
    struct engine_activity *activity; /* NULL while the value is idle. */
    int64_t counted;                  /* The value's size at the last commit. */
    /* The bytes of `counted` that were retagged from MEM_ENGINE to MEM_DATA. */
    int64_t retagged;
};

struct engine_cursor {
    /* If set, save the version that was frozen for a snapshot. Otherwise save the current version,
     * which does not change meanwhile. */
    bool frozen;
    uint64_t at[3]; /* The type's own position, which starts zeroed. */
};

/* Receives the Redis commands that an effect is translated into. */
struct engine_commands {
    void (*add)(struct engine_commands *to, const struct bytes *words, uint32_t count);
    struct bytes key; /* The key, which is argument 1 of every command. */
    /* Set for CDC: the commands must reproduce the value exactly, even if the type uses random
     * numbers. */
    bool exact;
};
#define ENGINE_COMMAND_WORDS_MAX 1024u

struct engine_type {
    const char *name;      /* The name in TYPE and SCAN TYPE. */
    const char *dump_name; /* The module type in dumps: 9 characters of A-Z, a-z, 0-9, - and _. */
    /* The type's enum value_type, from ENGINE_TYPE_FIRST to ENGINE_TYPE_LAST. It is stored in the
     * WAL, so an id is never reused. */
    uint8_t id;
    /* Without this, RESTORE refuses an empty value. Commands delete empty values themselves. */
    bool may_be_empty;
    bool never_evicted;
    /* Values may be offloaded to disk. The type must have no `work` hook, and nothing may point to
     * its values unless it has `stand_in`. */
    bool may_be_offloaded;
    /* One edit of a copy-on-write copy can duplicate all that it shares with the original. */
    bool edit_may_copy_all;
    bool saves_one_piece; /* `save` appends the whole current version in one call. */
    /* For the `committed` hook: whether it keeps a copy of the key, and how much more it allocates.
     * `bytes` covers neither, but a workspace pays for both (value_stored_bytes()). */
    bool copies_key;
    uint16_t aside_bytes;

    struct engine_value *(*create)(void); /* Returns a small, empty value, and cannot fail. */
    /* Frees about `max` elements, and returns true when the value is gone. No other hook is called
     * after the first call. */
    bool (*free_slice)(struct engine_value *v, uint32_t max);
    /* Applies an effect, which may come from a client (RESTORE). After RC_CORRUPT or RC_NOMEM the
     * value must be consistent. After RC_NOMEM a replica applies the same effect again. */
    enum rc (*apply)(struct engine_value *v, struct bytes effect);
    /* Appends the effects of the next few elements, or none. Returns true if there is more. */
    bool (*save)(struct engine_value *v, struct engine_cursor *cursor, struct buf *out);
    /* While the value is frozen, `save` with cursor->frozen must show it as it was at the freeze,
     * although commands go on changing it. A versioned type pins a version; others call
     * engine_value_save_early(). There is one freeze at a time, and it may end before everything is
     * saved. */
    void (*freeze)(struct engine_value *v, bool on);
    /* Optional. Does a slice of background maintenance, which changes no content and allocates only
     * MEM_ENGINE. Each commit of the key schedules it. Returns true to be called again. */
    bool (*work)(struct engine_value *v, uint32_t budget_us);
    /* Optional. Moves a few of the value's blocks (shard/base/compact.h), and perhaps the value
     * itself, which is not frozen. `at` starts zeroed, and must stay valid whatever changes between
     * two calls. Returns true to be called again. */
    bool (*compact)(struct engine_value **v, uint64_t at[static 2]);
    /* `compact` is also called for a value with an activity, and then moves only its parts. */
    bool compacts_while_active;
    /* Optional. Called when a command or a replay commits the value under this key, before the
     * change is logged. */
    void (*committed)(struct engine_value *v, const struct exec *x, const struct db_key *key);

    /* Optional, for values that an index points at. `stand_in` makes a small value, or NULL, that
     * represents v in the index while v is on disk. `hand_over` moves the index entry from either
     * of the two to the other. The keyspace frees the stand-in. */
    struct engine_value *(*stand_in)(const struct engine_value *v);
    void (*hand_over)(struct engine_value *from, struct engine_value *to);

    /* Optional, for values that name each other's keys. Gives the i-th name, without the
     * workspace's prefix, or returns false if there is none. */
    bool (*link)(const struct engine_value *v, uint32_t i, struct bytes *name_out);
    /* Optional, for values that name each other's keys (shard/exec/links.h). `may_rename` returns
     * the error that refuses a RENAME, or NULL. `renamed` runs after a RENAME. Neither is called in
     * a replay. */
    const char *(*may_rename)(struct exec *x, const struct engine_value *v, struct bytes key);
    void (*renamed)(struct exec *x, struct bytes from, struct bytes to);

    /* Optional: the RDB formats in which Redis and Valkey store such a value (shard/rdb/form.h).
     * Dumps and DUMP use the first one. */
    const struct rdb_form *forms;
    uint8_t forms_count;
    /* Optional. Translates an effect into Redis commands, for CDC and for a redis-server that
     * replicates this node. It has no access to the value. If it returns false it must have added
     * nothing; CDC then gets the effect itself, and the replica the whole value. */
    bool (*as_commands)(struct bytes effect, struct engine_commands *to);
    /* Optional. Translates an effect into JSON objects for CDC, each followed by a comma
     * (docs/guides/cdc.md). It has no access to the value, and runs on any thread. If it returns
     * false, its output is discarded. */
    bool (*as_json)(struct bytes effect, struct buf *out);

    /* Optional. These run DUMP, or COPY within a database, as a job (shard/exec/job.h). If they
     * return false, the command does its work at once. */
    bool (*begin_dump)(struct exec *x, const struct record *source);
    bool (*begin_copy)(struct exec *x, const struct record *source, bool replaces);

    /* len, bytes and saved_bytes must take O(1). */
    uint64_t (*len)(const struct engine_value *v); /* Returns the number of elements. */
    /* Returns the value's memory. It must never overestimate. */
    size_t (*bytes)(const struct engine_value *v);
    /* Returns an upper bound of all that `save` appends. */
    size_t (*saved_bytes)(const struct engine_value *v);

    /* Optional, for types whose elements can be large. Returns an upper bound of what one call of
     * `save` appends, and may look at every element. */
    size_t (*longest_save)(const struct engine_value *v);

    /* Returns a hash of the content, which is the same on any node. */
    uint64_t (*digest)(const struct engine_value *v);
    /* Adds the content from p->at on to a section (section.h), and advances that position, which means
     * the same on any node. Returns true if there is more. */
    bool (*digest_section)(const struct engine_value *v, struct value_section *p);
    /* Checks the structure, for tests and DEBUG. */
    bool (*check)(const struct engine_value *v);
};

/* Must be called before any shard runs. The node does that for the `types` of its engines. */
void engine_type_register(const struct engine_type *type);
const struct engine_type *engine_type_by_id(uint32_t id); /* Returns NULL for an unknown id. */

static inline bool record_is_engine(const struct record *r)
{
    return record_encoding(r) == ENC_ENGINE;
}
static inline struct engine_value *engine_value_of(const struct record *r)
{
    return record_out(r)->ptr;
}

/* Returns the value's activity, creating it if necessary. engine_value_rest() frees an activity
 * that is empty. */
struct engine_activity *engine_value_activity(struct engine_value *v);
void engine_value_rest(struct engine_value *v);

/* Saves a part of the frozen version now, because it is about to change. The value must be
 * frozen. */
void engine_value_save_early(struct engine_value *v, struct bytes effect);

/* ---- Functions for the keyspace */

/* Returns a record with an empty value, or NULL if memory runs out. */
MUST_CHECK struct record *engine_record_try_new(const struct engine_type *type, struct bytes key,
                                                int64_t expire_ms);
/* Counts all of the value's memory as data after a change. `data_before` is mem_thread_data_bytes()
 * before the change. */
void engine_value_recount(struct engine_value *v, int64_t data_before);
/* An effect that can take many times its size, and ends the allocator's veto, fails with RC_NOMEM once it has
 * allocated more than this. Only a caller that can drop the value lowers it. */
extern _Thread_local int64_t engine_effect_bytes_max;
MUST_CHECK enum rc engine_value_apply(struct engine_value *v,
                                      struct bytes effect); /* This also recounts the value. */
/* Passes the current version to `each` in one or more pieces, all but the last of at least
 * ENGINE_PIECE_BYTES. Returns false if `each` does. */
bool engine_value_save(struct engine_value *v, bool (*each)(void *ctx, struct bytes effect),
                       void *ctx);
/* Returns true if there is memory for the pieces of engine_value_save(), beside `more` bytes. */
bool engine_value_can_save(const struct engine_value *v, size_t more);
/* Returns an upper bound on the total size of the pieces that engine_value_save() produces, with
 * `overhead` bytes for each. */
size_t engine_value_saved_bytes(const struct engine_value *v, size_t overhead);
void engine_value_dequeue(struct engine_value *v);

#endif
