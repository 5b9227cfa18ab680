/* shard/db/watch.h: the registry of watched keys (WATCH). Keys carry no version: a change checks
 * `count` first, and looks here only if any key is watched. A watcher is identified by a number
 * that is never reused. */
#ifndef MOON_DB_WATCH_H
#define MOON_DB_WATCH_H

#include "shard/db/db.h"

struct watched;
struct watcher;
/* A listener that is notified of every changed key, in any database. `key` is NULL if a whole
 * database changed. `is_by_read` means that a read has found something expired. */
typedef void watch_hear(void *ctx, const struct db_key *key, bool is_by_read);
struct watches {
    /* The number of pairs of watcher and key, plus one for a listener to all keys. */
    uint32_t count;
    watch_hear *hear;
    void *hear_ctx;
    uint32_t keys, keys_cap, watchers, watchers_cap;
    struct watched **key;       /* A hash table with chains. */
    struct watcher **by_number; /* Another hash table with chains. */
};
void watches_free(struct watches *ws);
void watch_all(struct watches *ws, watch_hear *hear, void *ctx); /* NULL removes the listener. */

/* Adds a key to a watcher. `expired` means that the key has already expired, so deleting it will
 * not count as a change. Returns false, with nothing added, if memory runs out. */
MUST_CHECK bool watch_add(struct watches *ws, uint64_t watcher, const struct db_key *key,
                          bool expired);
/* Forgets all keys of a watcher; true if one of them was changed. */
bool watch_drop(struct watches *ws, uint64_t watcher);
bool watch_has_changed(struct watches *ws, uint64_t watcher); /* Like it, but keeps the keys. */
/* Reports that the key was changed, or deleted if `is_there` is false. */
void watch_touch(struct watches *ws, const struct db_key *key, bool is_there, bool is_by_read);

/* The result of rechecking a watched key. WATCH_CHANGED makes the watcher's transaction fail. The
 * last two set and clear the `expired` state that watch_add() takes. */
enum watch_verdict { WATCH_SAME, WATCH_CHANGED, WATCH_IS_EXPIRED, WATCH_NOT_EXPIRED };
typedef enum watch_verdict watch_check(void *ctx, const struct db_key *key, bool expired);
void watch_check_watcher(struct watches *ws, uint64_t watcher, watch_check *judge, void *ctx);
void watch_check_db(struct watches *ws, uint8_t db, watch_check *judge, void *ctx);

#endif
