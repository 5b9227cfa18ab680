/* shard/db/watch.h: which keys somebody watches (WATCH). Keys carry no stamp: a change asks `count` first
 * and looks here only while somebody watches something. A watcher is a number that is never used twice. */
#ifndef MOON_DB_WATCH_H
#define MOON_DB_WATCH_H

#include "shard/db/db.h"

struct watched;
struct watcher;
/* Somebody who wants to hear of every change: of a key (any database), of a whole database (key NULL). */
typedef void watch_hear(void *ctx, const struct db_key *key);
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

/* `expired` says that the key has expired already, so that its removal will not be a change.
 * Returns false, with nothing added, if memory runs out. */
MUST_CHECK bool watch_add(struct watches *ws, uint64_t watcher, const struct db_key *key,
                          bool expired);
/* Forgets all keys of a watcher; true if one of them was changed. */
bool watch_drop(struct watches *ws, uint64_t watcher);
/* The key was changed, or (!is_there) removed. */
void watch_touch(struct watches *ws, const struct db_key *key, bool is_there);

/* What has become of a watched key: WATCH_SAME, or the watcher's transaction will fail, or the key counts from
 * now on as one that was past its time when it was watched, or no longer. */
enum watch_verdict { WATCH_SAME, WATCH_CHANGED, WATCH_IS_EXPIRED, WATCH_NOT_EXPIRED };
typedef enum watch_verdict watch_check(void *ctx, const struct db_key *key, bool expired);
void watch_check_watcher(struct watches *ws, uint64_t watcher, watch_check *judge, void *ctx);
void watch_check_db(struct watches *ws, uint8_t db, watch_check *judge, void *ctx);

#endif
