/* engines/search/search.h: the engine's state for one shard, which is private to this folder. */
#ifndef MOON_SEARCH_SEARCH_H
#define MOON_SEARCH_SEARCH_H

#include "engines/search/field/lap.h"
#include "engines/search/index/coverage.h"
#include "engines/search/index/saved.h"
#include "engines/search/settings.h"
#include "engines/search/text/lexicon.h"
#include "shard/base/clock.h"
#include "shard/engine.h"
#include "shard/exec/exec.h"
#include "shard/exec/shard.h"

struct alias {
    struct alias *next;
    uint64_t version;
    uint8_t db;
    /* Both strings are stored after the struct, in the same allocation. */
    struct bytes name, index;
};

struct dictionary {
    struct dictionary *next;
    uint8_t db;
    struct bytes name; /* The name is stored after the struct. */
    struct lexicon words;
    uint64_t counted_bytes;
};

#define SAVED_KEYS 8u /* A command has at most two keys open at the same time. */
/* The values of a key's indexed fields at the time when the key was opened for writing. */
struct saved {
    struct buf key, values;
    uint8_t db;
    bool used;
};

struct graphs { /* The state of graphs.c. */
    /* The vector store whose graph is being saved. */
    const union store *saved;
    uint32_t cursor;
    uint16_t slot;
    /* Linking is suspended for some field, because its saved links have arrived and wait for its
     * vectors. */
    bool holds;
    uint64_t stops_seen;
    struct timer tick;
};

struct compacting {   /* The state of compact.c. */
    struct index *ix; /* If it is NULL, the lap goes on after the first `passed` indexes. */
    uint32_t passed, piece;
    struct lap lap;
};

struct engine_state {
    struct engine_host *host;
    struct index *indexes; /* In the order of their creation. */
    struct index *dropped; /* Dropped indexes that wait to be freed in slices. */
    /* The indexes that may have background work, because they changed or are scanning. A dropped
     * one stays listed until the next slice. */
    struct index *busy;
    struct coverage coverage;
    struct view *views; /* The AS_OF views (past.h). */
    struct graphs graphs;
    struct words_saving saving;
    struct compacting compacting;
    _Atomic bool builds, wants_checkpoint; /* For search_wants_checkpoint(). */
    bool loads;                            /* The node is loading its data (loading.h). */
    /* The number of saved segments that segments_notice() has seen. */
    uint64_t segments_seen;
    _Atomic bool is_woken; /* Some index has its own is_woken set. */
    struct alias *aliases;
    struct dictionary *dictionaries;
    uint64_t version;     /* Counts the changes of the catalog. */
    uint16_t version_log; /* During a replay: the WAL that supplied `version`. */
    struct saved saved[SAVED_KEYS];
    uint32_t next_saved;
    struct values was, now;
    /* For search_take_changed(): how many documents have changed, and the hash of the last key. */
    uint64_t changed_docs, changed_key;
    bool has_suspended;         /* Some index has been suspended since the start (room.h). */
    _Atomic size_t yield_bytes; /* The room that another shard needs for its keys, or 0. */
    int64_t unchecked_bytes;    /* The indexes' growth since the process's memory was checked. */
    struct {
        uint64_t turn, tenant, ns;
    } passes; /* The time that one workspace's indexes have taken in a loop iteration (room.c). */
    uint64_t index_bytes; /* The sum of the indexes' counted_bytes. */
    uint64_t bytes, indexes_count, docs_count,
        restored_docs; /* Counters for INFO, which other threads read. */
};

extern const struct engine search_engine;

/* ---- catalog.c: the list of indexes. All shards have the same list, because they run the same
 * commands in the same order. */
struct index *catalog_find(const struct engine_state *e, uint8_t db, struct bytes name);
/* Finds an index by its name or by an alias. */
struct index *catalog_look(const struct engine_state *e, uint8_t db, struct bytes name);
/* Finds the index that a command names, on another shard that the command holds. */
struct index *catalog_index_on(const struct exec *x, const struct shard *s);
/* Returns an error if the history of all its documents would not fit when they are deleted. */
const char *catalog_refuse_history(const struct exec *x, bool in_slices);
/* Replaces the index by an empty one, which reads its documents again. */
void catalog_restart(struct engine_state *e, struct index **link);
/* Like catalog_restart(), and returns the new index. It stays empty if `suspension` has a cause. */
struct index *catalog_replace(struct index *ix, struct suspension suspension);
void catalog_free(struct engine_state *e);
enum rc catalog_apply(struct engine_state *e, const struct engine_record *u);
void catalog_clear(struct engine_state *e);
void catalog_restate(const struct engine_state *e, engine_put *put, void *to);

/* argv: the name of a dictionary, then words. */
void catalog_log_dict(struct engine_state *e, bool adds, uint8_t db, const struct bytes *argv,
                      uint32_t argc);

/* argv: the index, the name of a group, words. */
void catalog_log_synonyms(struct engine_state *e, uint8_t db, const struct bytes *argv,
                          uint32_t argc);

/* ---- dicts.c. argv is a dictionary's name, then words. These return how many words were added or
 * removed. A dictionary is deleted with its last word. */
uint32_t dicts_add(struct engine_state *e, uint8_t db, const struct bytes *argv, uint32_t argc);
/* Also appends the struct bytes of each removed word to `removed`, which may be NULL. */
uint32_t dicts_remove(struct engine_state *e, uint8_t db, const struct bytes *argv, uint32_t argc,
                      struct buf *removed);
void dicts_drop(struct engine_state *e, const struct dictionary *d);
void dicts_drop_scope(struct engine_state *e, struct bytes scope);
void dicts_free(struct engine_state *e);
const struct dictionary *dicts_find(const struct engine_state *e, uint8_t db, struct bytes scope,
                                    struct bytes name);
bool dict_has(const struct dictionary *d, struct bytes word);

/* ---- graphs.c: the vector graphs that the shards share */

void graphs_freeze(struct engine_state *e, bool on);
bool graphs_save(struct engine_state *e, engine_put *put, void *to);
void graphs_apply(struct engine_state *e, const struct engine_record *u);
void graphs_work(struct engine_state *e);   /* Call this before the indexes' own background work. */
void graphs_forget(struct engine_state *e); /* Drops the saved links that have arrived. */
void graphs_end_loading(struct engine_state *e);
void graphs_close(struct engine_state *e);

/* ---- compact.c */
bool search_compact(struct engine_state *e); /* The engine's `compact` hook. */

/* ---- search.c */
/* These report that an index was added to or removed from the catalog. With `scans`, background
 * work indexes all existing keys. */
void search_entered(struct engine_state *e, struct index *ix, bool scans);
void search_left(struct engine_state *e, const struct index *ix);
/* Brings the index's share of the statistics and of its workspace's quota up to date. */
void search_count_bytes(struct engine_state *e, struct index *ix);
void search_give_work(struct engine_state *e, struct index *ix);
/* Resets the idle timer of a TEMPORARY index. */
void search_keep_alive(struct index *ix);
/* Counts a query for FT.INFO. Dialect 0 is the default. */
void search_note_use(struct index *ix, uint32_t dialect);
/* Indexes existing keys until the deadline `until`. Returns true once the index has all its
 * documents. */
bool search_build(struct engine_state *e, struct index *ix, uint64_t until);
/* Indexes a key that the index lacks, if it is a document. */
void search_index_key(struct index *ix, const struct db_key *key);
/* Returns the share of the keys that the index has yet to scan. */
double search_unread(const struct index *ix);

/* ---- rows_ask.c: `cursor_stats` of FT.INFO */

void search_reply_cursor_stats(struct reply *r, uint8_t db, struct bytes index);

/* ---- cache.c */
void search_cache_info(struct info_writer *w);

/* ---- commands */
void search__run_create(struct exec *x);
void search__run_alter(struct exec *x);
void search__run_drop(struct exec *x);
void search__run_alias_add(struct exec *x);
void search__run_alias_update(struct exec *x);
void search__run_alias_del(struct exec *x);
void search__run_list(struct exec *x);
void search__run_info(struct call *c);
void search__run_compact(struct call *c);
void search__run_alias_list(struct exec *x);
void search__run_find(struct call *c);
void search__run_explain(struct call *c);
void search__run_profile(struct call *c);
void search__run_config(struct call *c);
void search__run_hybrid(struct call *c);
void search__run_mixed_find(struct call *c);
void search__run_cache(struct call *c);
void search__run_recommend(struct call *c);
void search__run_navigate(struct call *c);
void search__run_expand(struct call *c);
void search__run_aggregate(struct call *c);
void search__run_cursor(struct call *c);
void search__run_tagvals(struct call *c);
void search__run_trace(struct call *c);
void search__run_dict_add(struct exec *x);
void search__run_dict_del(struct exec *x);
void search__run_dict_dump(struct exec *x);
void search__run_spell(struct call *c);
void search__run_syn_update(struct exec *x);
void search__run_syn_dump(struct exec *x);
void search__init(void); /* Defined in suggest.c. */
void search__run_sug_add(struct exec *x);
void search__run_sug_del(struct exec *x);
void search__run_sug_get(struct exec *x);
void search__run_sug_len(struct exec *x);
bool search__answer(struct engine_state *e, struct engine_answer *a, uint32_t budget_us);

/* ---- Slice deadlines */
static inline uint64_t slice_until(uint32_t budget_us)
{
    return clock_mono_ns(&clock_real) + (uint64_t)budget_us * 1000;
}
static inline bool slice_over(uint64_t until)
{
    return clock_mono_ns(&clock_real) >= until;
}

#endif
