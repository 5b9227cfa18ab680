/* shard/types/engine_value.h: key types that engines define (vector sets, graphs).
 *
 * A type describes its values by *effects*: bytes in its own format that say what changed. Effects laid end to end are an
 * effect too. `apply` performs one; `save` writes those that build a value from nothing. The log, replicas, checkpoints, dumps,
 * DUMP, RESTORE, COPY and RENAME are all made of these two. Commands reach values through shard/exec/engine_key.h.
 *
 * A type's struct embeds a struct engine_value. A value stays on the shard that it was made for, and knows neither its key
 * nor its expiry. Its memory is MEM_ENGINE, or that of the containers of shard/ds. */
#ifndef MOON_TYPES_ENGINE_VALUE_H
#define MOON_TYPES_ENGINE_VALUE_H

#include "shard/base/buf.h"
#include "shard/base/rc.h"
#include "shard/types/record.h"

#define ENGINE_TYPE_FIRST 6u
#define ENGINE_TYPE_LAST 31u /* but for VALUE_NONE */
#define ENGINE_PIECE_BYTES (32u << 10)

struct db_key;
struct exec;
struct rdb_form;
struct value_walk;
struct engine_link {
    struct engine_link *next, *prev; /* NULL: in no list */
};
/* What a value needs only while it is being saved or has work. It lies apart, so that small values stay small. */
struct engine_activity {
    struct engine_value *value;
    struct value_walk *walk;  /* that saves the frozen version; NULL: none */
    struct engine_link queue; /* of its shard's values that want `work` */
    void *frozen;             /* A type may keep its frozen version here. */
};
struct engine_value { /* the keyspace's part: a type does not touch it */
    const struct engine_type *type;
    struct engine_activity *activity; /* NULL: it has none */
    int64_t counted;                  /* bytes at the last commit */
    int64_t retagged;                 /* of them, moved from MEM_ENGINE to MEM_DATA */
};

struct engine_cursor {
    bool
        frozen; /* save the frozen version; else the current one, which does not change meanwhile */
    uint64_t at[3]; /* the type's own; zero at first */
};

/* Receives the commands that an effect stands for. */
struct engine_commands {
    void (*add)(struct engine_commands *to, const struct bytes *words, uint32_t count);
    struct bytes key; /* word 1 of every command */
    /* Set for change capture: the commands must give the very same value, also if the type draws random numbers. */
    bool exact;
};
#define ENGINE_COMMAND_WORDS_MAX 1024u

struct engine_type {
    const char *name;      /* as TYPE and SCAN TYPE have it */
    const char *dump_name; /* the module type in dumps: 9 characters of A-Z a-z 0-9 - _ */
    uint8_t id; /* its enum value_type, ENGINE_TYPE_FIRST … LAST; logged, so never reused */
    bool may_be_empty; /* else RESTORE refuses an empty value; commands delete theirs themselves */
    bool never_evicted;
    bool
        may_be_offloaded; /* It has no `work`, and nothing points at a value unless it has `stand_in`. */

    struct engine_value *(*create)(void); /* empty and small: cannot fail */
    /* Frees about `max` elements; true: the value is gone. No other hook follows the first call. */
    bool (*free_slice)(struct engine_value *v, uint32_t max);
    /* The bytes may be a client's (RESTORE). RC_CORRUPT, RC_NOMEM: the value stays consistent, and after RC_NOMEM a replica
     * applies the same effect again. */
    enum rc (*apply)(struct engine_value *v, struct bytes effect);
    /* Appends the effects of the next element, or of a few; may append none. True: there is more. */
    bool (*save)(struct engine_value *v, struct engine_cursor *cursor, struct buf *out);
    /* From on to off, `save` with cursor->frozen shows the value as it is now, while commands go on changing it. A versioned
     * type pins a version; another calls engine_value_save_early(). One at a time; it may end before all is saved. */
    void (*freeze)(struct engine_value *v, bool on);
    /* Optional: a slice of upkeep that changes no content and allocates MEM_ENGINE only. Scheduled by each commit of the
     * key. True: call again. */
    bool (*work)(struct engine_value *v, uint32_t budget_us);
    /* Optional: moves a few of its blocks (shard/base/compact.h), and perhaps the value itself. `at` is zero at first, and must
     * stay valid whatever changes between two calls. The value is not frozen. True: call again. */
    bool (*compact)(struct engine_value **v, uint64_t at[static 2]);
    /* Optional: the value is being committed under this key, by any command or by replay. It is not logged yet. */
    void (*committed)(struct engine_value *v, const struct exec *x, const struct db_key *key);

    /* Optional, for values that an index points at. `stand_in` makes a small value, or NULL, that has the place of v in the index
     * while v is on disk. `hand_over` moves that place from either of the two to the other. The keyspace frees the stand-in. */
    struct engine_value *(*stand_in)(const struct engine_value *v);
    void (*hand_over)(struct engine_value *from, struct engine_value *to);

    /* Optional, for values that name each other's keys: name i, without the prefix of the workspace. False: there is none. */
    bool (*link)(const struct engine_value *v, uint32_t i, struct bytes *name_out);
    /* Optional, for such values (shard/exec/links.h): the error that refuses a RENAME, or NULL; and what
     * follows one. Neither is called in replay. */
    const char *(*may_rename)(struct exec *x, const struct engine_value *v, struct bytes key);
    void (*renamed)(struct exec *x, struct bytes from, struct bytes to);

    /* Optional: how Redis and Valkey store such a value (shard/rdb/form.h). Dumps and DUMP are written in the first form. */
    const struct rdb_form *forms;
    uint8_t forms_count;
    /* Optional: says an effect as commands of Redis, for change capture and for a redis-server that replicates this node. It
     * sees no value. False: it has added nothing; then the first gets the effect itself, and the second the whole value. */
    bool (*as_commands)(struct bytes effect, struct engine_commands *to);
    /* Optional: says an effect to consumers of changes as JSON objects, each followed by a comma (docs/guides/cdc.md). It sees no
     * value and runs on any thread. False: what it has added is void. */
    bool (*as_json)(struct bytes effect, struct buf *out);

    /* Optional: these make DUMP, or COPY within a database, a job (shard/exec/job.h). False: the command does its work at once. */
    bool (*begin_dump)(struct exec *x, const struct record *source);
    bool (*begin_copy)(struct exec *x, const struct record *source, bool replaces);

    /* These three are O(1). */
    uint64_t (*len)(const struct engine_value *v); /* elements */
    size_t (*bytes)(const struct engine_value *v); /* all its memory; never more than it has */
    size_t (*saved_bytes)(const struct engine_value *v); /* never less than `save` appends in all */

    uint64_t (*digest)(const struct engine_value *v); /* of the content, the same on any node */
    bool (*check)(const struct engine_value *v);      /* walks the structure: tests, DEBUG */
};

/* Before any shard runs. The node does it for the `types` of its engines. */
void engine_type_register(const struct engine_type *type);
const struct engine_type *engine_type_by_id(uint32_t id); /* NULL: none */

static inline bool record_is_engine(const struct record *r)
{
    return record_encoding(r) == ENC_ENGINE;
}
static inline struct engine_value *engine_value_of(const struct record *r)
{
    return record_out(r)->ptr;
}

/* Returns the value's activity, which is made if it has none. engine_value_rest() frees one that has nothing left in it. */
struct engine_activity *engine_value_activity(struct engine_value *v);
void engine_value_rest(struct engine_value *v);

/* While frozen: saves a part of the frozen version now, because it is about to change. */
void engine_value_save_early(struct engine_value *v, struct bytes effect);

/* ---- for the keyspace */

/* With an empty value. NULL: out of memory. */
MUST_CHECK struct record *engine_record_try_new(const struct engine_type *type, struct bytes key,
                                                int64_t expire_ms);
/* After a change: has all its memory counted as data. data_before: mem_thread_data_bytes() before the change. */
void engine_value_recount(struct engine_value *v, int64_t data_before);
MUST_CHECK enum rc engine_value_apply(struct engine_value *v,
                                      struct bytes effect); /* and recounts */
/* The current version in pieces: at least one, all but the last of ENGINE_PIECE_BYTES or more. False: `each` said so. */
bool engine_value_save(struct engine_value *v, bool (*each)(void *ctx, struct bytes effect),
                       void *ctx);
/* Never less than these pieces take with `overhead` bytes around each. */
size_t engine_value_saved_bytes(const struct engine_value *v, size_t overhead);
void engine_value_dequeue(struct engine_value *v);

#endif
