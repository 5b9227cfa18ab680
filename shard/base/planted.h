/* shard/base/planted.h: deliberate bugs that tests switch on, in a node or in one module, to check
 * that the tests would find them.
 *
 *     if (planted(LOSE_PART)) …
 *
 * Without MOON_TEST planted() is the constant false: a release contains none of the bugs. With
 * MOON_TEST, a node enables the bugs that MOON_PLANT names (`MOON_PLANT=lose-part,own-wal-only`),
 * and unit tests and simulations call plant(). */
#ifndef MOON_BASE_PLANTED_H
#define MOON_BASE_PLANTED_H

#include <stdbool.h>
#include <stdint.h>

// clang-format off
#define PLANTS(X) \
    X(ORDER_IGNORED, "order-ignored", "a pipeline's requests to several shards do not wait for each other") \
    X(NO_LEASE, "no-lease", "a primary serves without a lease of its replicas") \
    X(TWO_VERDICTS, "two-verdicts", "a primary that the majority cannot reach keeps its lease and is marked as failed") \
    X(ACK_EARLY, "ack-early", "replies of a sync group do not wait for its replicas") \
    X(HANG_UNNOTICED, "hang-unnoticed", "a primary keeps its role when its disk or a shard hangs") \
    X(FSYNC_SKIPPED, "fsync-skipped", "a replica reports writes as durable without syncing them") \
    X(TOKEN_IGNORED, "token-ignored", "a replica answers READONLY AFTER before it has reached the token") \
    X(SNAPSHOT_ONLY, "snapshot-only", "a slot migration drops the changes that follow its snapshot") \
    X(INDEX_SKIPS, "index-skips", "a search index overlooks some new keys") \
    X(OWN_WAL_ONLY, "own-wal-only", "replies wait for the end of their own log, not for the cut") \
    X(LOSE_PART, "lose-part", "recovery loses a part of a transaction now and then") \
    X(KEEP_HALVES, "keep-halves", "recovery replays transactions that lack a part") \
    X(SAME_GENERATION, "same-generation", "a start after an unclean end goes on in its generation") \
    X(CHECKPOINT_UNSYNCED, "checkpoint-unsynced", "a checkpoint counts before it is on the disk") \
    X(CUT_FORGOTTEN, "cut-forgotten", "a checkpoint does not note where the WAL goes on") \
    X(WATCH_UNCHECKED, "watch-unchecked", "EXEC runs whatever became of the watched keys") \
    X(UNLOCK_EARLY, "unlock-early", "the home of a transaction across nodes ends its claims before its replicas have the decision") \
    X(WATCH_UNMARKED, "watch-unmarked", "a transaction across nodes can outlive the value that it watched") \
    X(POP_ALONE, "pop-alone", "a pop across nodes that finds its first key filled does not wait for replicas") \
    X(LAST_WAITER_FIRST, "last-waiter-first", "who came last to a key is served first") \
    X(CUT_LARGE, "cut-large", "the WAL refuses writes inside a transaction once 32 MiB wait for the disk") \
    X(STREAM_BLOCKS, "stream-blocks", "a stream that is logged in blocks does not reach a Redis replica") \
    X(REPEATS_FREE, "repeats-free", "a large value that a command names many times costs no steps") \
    X(REPLIES_FREE, "replies-free", "a reply may grow beyond the work budget") \
    X(MATCHES_FREE, "matches-free", "the matches of a JSON path are not charged to the work budget") \
    X(INDEX_PATHS_FREE, "index-paths-free", "the JSON paths of an index may take any number of steps")
// clang-format on

enum plant {
#define PLANT_ENUM(name, word, what) PLANT_##name,
    PLANTS(PLANT_ENUM)
#undef PLANT_ENUM
        PLANT_COUNT,
};

#ifdef MOON_TEST
/* One bit for each enabled bug. It is set before other threads start. */
extern uint32_t plant_bits;
#define planted(name) ((plant_bits >> PLANT_##name & 1u) != 0)

void plant(enum plant what);
void plant_nothing(void);
/* Enables the bugs in a comma-separated list of names. Returns false if a name is unknown. */
bool plant_words(const char *words);
const char *plant_text(enum plant what); /* Describes what the planted bug does. */
#else
#define planted(name) false
#define plant_words(words) ((void)(words), false)
#endif

#endif
