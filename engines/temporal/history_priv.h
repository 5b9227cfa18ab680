/* engines/temporal/history_priv.h: declarations shared by the files of the temporal engine. */
#ifndef MOON_TEMPORAL_HISTORY_PRIV_H
#define MOON_TEMPORAL_HISTORY_PRIV_H

#include "engines/temporal/entry.h"
#include "engines/temporal/temporal.h"
#include "engines/workspace/workspace.h"
#include "shard/exec/images.h"
#include "shard/exec/shard.h"
#include "shard/exec/tap.h"

#define NEVER INT64_MAX /* The horizon of a key that no rule covers, or whose slot is moving. */

/* The undo entries of one change of a small stream or time series take about its size, up to this. */
#define USUAL_UNDO_BYTES_MAX (64u << 10)
#define LARGE_BYTES (1u << 20) /* Images of this size ask the process for their room. */

/* The history of a key, oldest first and never empty. The key did not exist before the first entry,
 * unless that entry is ENTRY_BACKWARD. As long as a chain exists, every change of its key is added
 * to it. */
struct chain {
    struct chain *next;
    struct entry **entries;
    uint32_t first, end, cap;
    uint32_t key_len;
    uint64_t change_bytes; /* The size of the changes since the last base, without images. */
    /* The shard's `ticks` when the key was last opened. Distinguishes one command from the next. */
    uint64_t opened_ticks;
    /* The entry serial at which the chain was dropped from the table, or 0 if it is live. */
    uint64_t forgotten;
    /* A snapshot may save a dropped chain after the tag rules have given its key another slot. */
    uint16_t slot;
    uint8_t db;
    uint8_t key[];
};

struct rule {
    struct rule *next;
    int64_t retain_ms;
    int64_t horizon_ms; /* The earliest time that the rule keeps readable. It never decreases. */
    int64_t expired_ms; /* The same by age alone, which holds for the rule of any other node too. */
    /* Both are stored after the struct. index.data is NULL for a rule of TEMPORAL.RETAIN. */
    struct bytes prefix, index;
    uint8_t db;
    /* True if the source of the last migration to this node has the same rule. */
    bool source_has_it;
};

struct slot_horizons {
    int64_t ms[SLOT_COUNT], latest_ms;
    uint32_t moving; /* The number of slots whose horizon is NEVER. */
    uint64_t changes;
    /* For a slot that is being migrated here, its horizon on the source node. */
    int64_t source_ms[SLOT_COUNT];
    uint8_t state[SLOT_COUNT]; /* Each is an enum temporal_slot. */
    bool unlogged[SLOT_COUNT], any_unlogged;
};

struct history {
    struct engine_host *host;
    struct shard *shard;
    struct shard_tap tap;
    bool on, started, paused, owns_slots;
    struct rule *rules;
    struct slot_horizons *slots;        /* NULL until a slot has migrated. */
    struct table by_key[DATABASES_MAX]; /* Each is a table of struct chain. */
    /* All chains, including dropped ones that are not freed yet. */
    struct chain *chains;
    uint64_t serial;
    int64_t newest_ms;
    int64_t newest_rule_ms; /* The time of the last command that set a rule. */
    /* The clock's doubt_until_us as last seen, and the history's time when that value was first
     * seen. */
    int64_t doubt_us, doubted_newest_ms;
    int64_t watched_ms; /* The time that temporal_watch_past() watches. */
    uint64_t late_entries;
    int64_t pass_us;
    /* The bytes logged in the current event-loop iteration, which pass_us identifies. */
    size_t iteration_bytes;
    _Atomic uint64_t *claim; /* The memory that is set aside for this shard's next images. */
    struct shard *sandbox;   /* The shard in which values are rebuilt. */
    struct chain **sweep;    /* Where garbage collection continues, or NULL while it rests. */
    uint64_t swept_bytes;    /* What the last sweep left. */
    int64_t freeing_bytes;   /* What the running sweep adds to shard_shared.freeing. */
    struct timer sweep_timer;
    struct history_lap {     /* Where compaction continues. */
        struct chain **link; /* NULL between laps. */
        uint32_t done;       /* The number of the chain's entries that it has visited. */
    } lap;
    /* The progress of a snapshot of the history. No history is freed while a snapshot runs. */
    struct history_save {
        bool on;
        uint64_t serial;
        const struct chain *chain;
        uint32_t done; /* The number of the chain's entries that are saved. */
    } save;
    struct {
        uint64_t cursor;
        bool done;
    } purge;
    struct history_stats { /* Counters that other threads may read. */
        uint64_t bytes, keys, entries, rules, horizon_ms;
    } stats;
};

static inline struct history *history_from(struct engine_state *e)
{
    return (struct history *)(void *)e;
}
static inline struct db_key chain_key(const struct chain *c)
{
    struct bytes name = bytes_view(c->key, c->key_len);
    return (struct db_key){.name = name, .hash = hash_bytes(name), .slot = c->slot, .db = c->db};
}
static inline const struct entry *chain_last(const struct chain *c)
{
    return c->entries[c->end - 1];
}
static inline int64_t slot_horizon(const struct history *h, uint16_t slot)
{
    return h->slots != NULL ? h->slots->ms[slot] : 0;
}

/* ---- temporal.c */
enum rc history_apply_to_chain(struct history *h, const struct engine_record *u);
/* Drops the key's chain, and logs that. */
void history_forget(struct history *h, const struct db_key *key);
struct history *history_of(const struct shard *s); /* Returns NULL in a node without this engine. */
bool history_may_log(const struct history *h);
int64_t history_now_ms(const struct history *h);
/* Writes a record to the WAL. Has the signature of an engine_put callback. */
void history_log(void *history, const struct engine_record *u);
void history_put_entry(const struct db_key *key, const struct entry *e, engine_put *put, void *to);

/* ---- chain.c */
struct chain *chain_find(const struct history *h, const struct db_key *key);
/* Takes ownership of the entry. If c is NULL, the key gets a new chain. */
struct chain *chain_append(struct history *h, struct chain *c, const struct db_key *key,
                           struct entry *e);
/* Returns the index of the first entry later than at_ms, or c->end. */
uint32_t chain_after(const struct chain *c, int64_t at_ms);
void chain_forget(struct history *h, struct chain *c);
/* Frees some of the entries before `end`. Returns true if more are left. */
bool chain_trim(struct history *h, struct chain *c, uint32_t end);
/* Frees part of a dropped chain, and unlinks the chain when nothing is left. */
void chain_free_some(struct history *h, struct chain **link);
bool history_compact(struct engine_state *e); /* The engine's `compact` hook. */

/* ---- rules.c */
struct rule **rules_find(struct history *h, const struct rule *like);
void rules_set(struct history *h, const struct rule *like);
void rules_set_logged(struct history *h, const struct rule *like);
MUST_CHECK bool rule_decode(const struct engine_record *u, struct rule *r);
/* Sets or removes a retention rule. A new rule's horizon is the command's time. */
void rules_change(struct exec *x, struct rule like);
void rules_free(struct history *h);
void rules_advance(struct history *h); /* Moves the horizons with the clock. */
void rules_advance_to(struct history *h, int64_t now_ms);
int64_t rules_horizon(const struct history *h, const struct db_key *key);
int64_t rules_expired(const struct history *h,
                      const struct db_key *key); /* The same for expired_ms. */
void rules_restate(const struct history *h, engine_put *put, void *to);

/* ---- migration.c */
void slot_horizon_set(struct history *h, uint16_t slot, int64_t ms);
void slot_horizon_put(const struct history *h, uint16_t slot, engine_put *put, void *to);
void slot_horizons_log(struct history *h);

/* ---- record.c, undo.c */
struct recording;
/* Returns the wall-clock time. It follows a clock jump only once the jump has persisted. */
int64_t history_clock_ms(const struct history *h);
/* Notices a clock jump, and returns the clock's state. Times from the first call after the jump
 * onwards are not ambiguous. */
struct steady_memory history_note_doubt(struct history *h);
/* Returns the time under which a change is recorded, given the time of its command. */
int64_t history_time_of_change(const struct history *h, int64_t command_ms);
void recording_add(struct recording *r, uint32_t opcode, const struct bytes *args, uint32_t argc);
/* Records undo entries for the command. Returns false if the command needs a full copy (image) of
 * the value instead. */
bool recording_add_undo(struct recording *to, const struct exec *x, const struct record *value);
/* What a change of a sketch overwrites is known only afterwards. recording_add_undo() has then begun
 * to note it, and this records the notes ahead of the key's effect. */
void recording_add_late_undo(struct recording *to, const struct db_key *key);
/* Forgets the notes of a command on this key that has changed nothing. */
void undo_forget(const struct db_key *key);
/* Returns true if the command changes this value without a full copy, undo_former_bytes() aside. */
bool undo_is_certain(const struct cmd_spec *spec, uint32_t argc, const struct record *value);
/* Returns the size of the former values that a change of a hash keeps. `args` are those after the
 * key. If they outweigh the hash, it is copied instead. */
uint64_t undo_former_bytes(const struct cmd_spec *spec, const struct bytes *args, uint32_t argc,
                           const struct record *value);

/* The first argument of a note (OP_NOTE) is one of these kinds. */
#define NOTE_SKETCH "s"   /* The old header and words of a sketch. */
#define NOTE_COUNTERS "c" /* A stream's last ID and counters. */
#define NOTE_ENTRY "e"    /* An entry that is deleted from a stream. */
#define NOTE_TOP "t"      /* A stream had no entry above this ID. */
#define NOTE_READER                                                                                \
    "r" /* Where a group and one of its consumers stood, or that they were missing. */

/* ---- undo_stream.c. `at` is the position after a note's kind. */
struct stream;
/* Returns false if the request needs an image of the stream. */
bool stream_has_undo(struct shard *s, const struct request *rq, const struct record *value);
bool recording_add_stream_undo(struct recording *to, const struct exec *x,
                               const struct record *value);
/* Applies a note. Those about entries are only added to `deleted`, for rewind_stream(). */
MUST_CHECK bool rewind_note(struct stream *s, struct bytes kind, const struct entry *e, uint32_t at,
                            struct buf *deleted);
/* Restores the entries and counters in one pass, given the oldest note of counters. */
MUST_CHECK bool rewind_stream(struct record *value, const struct entry *counters, uint32_t at,
                              struct buf *deleted);

/* ---- record.c */
void history_switch(struct history *h, bool on);
bool history_covers(const struct engine_state *e, const struct db_key *key);
void history_before(struct engine_state *e, const struct db_key *key, const struct record *was);
void history_flushed(struct engine_state *e, uint8_t db, int32_t with, const uint64_t *slots);
/* Returns true if the key's history is retained and its next change must first record a full copy
 * (image) or undo entries. */
bool history_lacks_image(const struct history *h, const struct db_key *key);

/* ---- limits.c, images.c */
const char *history_refusal(struct engine_state *e, const struct request *rq);
const char *history_refuse_images(const struct history *h, const struct request *rq);
/* Returns true if the quota and the process have room for one more image of the value. */
bool history_has_room(const struct history *h, const struct record *value);
/* Gives back the memory that the last admission has set aside. */
void history_end_claim(struct history *h);
extern const struct image_judge history_image_judge;
/* Returns the history of the slot's shard, or NULL if the command does not hold that shard. */
const struct history *history_at(const struct history *h, uint16_t slot);

/* ---- rebuild.c */
void history_free_sandbox(struct history *h);
/* Copies a value for a rebuild. Returns NULL if memory runs out, or the allowance refuses it. */
MUST_CHECK struct record *history_try_copy(const struct record *value);

/* ---- collect.c */
/* Returns true if as much history again would not fit the process. */
bool history_is_crowded(const struct history *h);
void history_collect_now(struct history *h);
bool history_collect(struct engine_state *e, uint32_t budget_us);

/* ---- commands.c, snapshot.c, reply.c */
extern const struct cmd_table history_commands;
void history_run_snapshot(struct call *c);
bool history_answer(struct engine_state *e, struct engine_answer *a, uint32_t budget_us);
void history_reply_value(struct exec *x, const struct record *r, bool dump);

#endif
