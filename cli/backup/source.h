/* cli/backup/source.h: the members of a cluster that a backup or its archive is read from, one for
 * each group. Failures are stored in their connections, as in peer.h. */
#ifndef MOON_CLI_BACKUP_SOURCE_H
#define MOON_CLI_BACKUP_SOURCE_H

#include "cli/backup/clocks.h"
#include "cli/backup/manifest.h"
#include "cli/backup/sealed.h"
#include "cli/members.h"

/* A node keeps its WAL this long for a backup reader that has gone silent. */
#define SOURCE_LEASE_S 600u

/* A far-future argument for BACKUP.STATE, which asks for only the current state. */
#define SINCE_NOW "9000000000000000000"

struct source {
    struct member *member;
    /* The last source_ask() sets the following fields. Their texts point into the connection's
     * memory, and are valid until its next command. */
    int64_t asked_us;
    uint64_t ends[SHARDS_MAX];
    uint32_t logs;
    /* The node's tenure as primary, and how far it had written its replication streams. */
    int64_t office, written[SHARDS_MAX];
    /* The WAL timestamps of the node's last full sync, of its last frame before it started, and of
     * the end of its lease as primary. */
    int64_t copied_us, woke_us, led_us;
    /* When the node was last promoted before it started, and when it was then demoted, or 0.
     * The first is 0 for a primary too, if it ran 0.2.0 then. */
    int64_t promoted_us, demoted_us;
    /* Its slot history shows slots that leave key by key. That of 0.2.0 does not. */
    bool lists_leaving;
    /* A jump of the node's clock that no other clock explains: when, and by how much. */
    int64_t step_us, step_by_us;
    /* The number of backups that `backup create` has reported to the node. */
    int64_t backups;
    bool paused;
    bool undecided; /* A transaction across nodes has yet to be applied or dropped there. */
    /* stands_in: a replica that is read because its primary is lost. asks_anyway: it is read
     * although it has not heard from its cluster. */
    bool stands_in, asks_anyway;
    struct bytes history, origin;
};
struct sources {
    struct peer *node; /* The node that the user named. */
    struct members members;
    struct source *all; /* One source for each primary. The group of `node` comes first. */
    size_t count;
    uint64_t token; /* The token of the WAL leases. */
    double max_rate, begun_s, leased_s;
    struct clocks clocks;
    uint64_t read_bytes;
    struct sealing users, settings;
    /* The member whose WAL could not be read, and the number of its scrubs before that. */
    struct member *damaged;
    double scrubs;
};
/* Finds the primaries. An unreachable primary without slots is left out. */
void sources_open(struct sources *list, struct peer *node, uint64_t token, int64_t known_epoch_us);
/* Leaves out all primaries but one. Returns false if that member is not among them. */
bool sources_keep_only(struct sources *list, const char *id);
/* Replaces each unreachable primary by its replica with the most data, or leaves it out, and prints
 * a notice. Returns the number of slots that are left out. */
uint32_t sources_replace_lost(struct sources *list);
void sources_close(struct sources *list);
/* Prints the first failure, if there is one. */
enum cli_exit sources_check(const struct sources *list);
/* Returns a connection that has failed, or NULL. */
const struct peer *sources_failed(const struct sources *list);

/* Takes or renews the lease on a node's WAL; 0 seconds ends it. The lease keeps the WAL after the
 * segments of `part`. If `part` is NULL, its range is unchanged. */
void source_hold(const struct sources *list, struct source *s, uint32_t seconds,
                 const struct group_copy *part);
/* Returns true if the node is loading, is in a full sync, or has not heard from its cluster. That
 * does not count as a failure of the connection. */
bool source_is_loading(struct peer *node);
/* Queries the node's backup state, and sets all of *part except its segments. */
void source_ask(const struct sources *list, struct source *s, int64_t since_us,
                struct group_copy *part);
/* The two halves of source_ask(), for asking many members at once. */
void source_queue_question(const struct sources *list, struct source *s, int64_t since_us);
void source_take_answer(const struct sources *list, struct source *s, struct group_copy *part);
/* Returns true once the group has committed all that the node had written at the last source_ask().
 * Gives up at that time, or when the node is no longer the primary. */
bool source_await_commit(const struct source *s, double until_s);
/* Reads frames of a range from seen->end on and checks them, until `out` has bytes_max. Returns whether there may be more. */
bool source_read(struct sources *list, struct source *s, const struct log_range *range,
                 int64_t until_us, struct log_frames *seen, size_t bytes_max, struct buf *out);
/* Returns true once the member whose WAL could not be read has found its files intact. */
bool sources_await_repair(struct sources *list);
/* True if the node's WAL holds this segment's last frame, and therefore all frames before it. */
bool source_has(struct source *s, const struct segment *segment);
/* Lists the WAL ranges of a part's manifest, ending where the node's logs ended. Returns false if
 * they do not match the node. */
MUST_CHECK bool source_ranges(struct source *s, const struct group_copy *part,
                              struct buf *ranges_out);
/* Sets the users and, in a cluster, the settings of *m. The WAL has neither. */
void sources_read_definitions(struct sources *list, struct manifest *m);
/* Reports the backup and archive times to all reachable members, for their metrics. archived_us may
 * be 0. */
void sources_note(struct sources *list, int64_t backup_us, int64_t archived_us);
/* Reports an event to the members. `word` must be an event name that BACKUP.NOTE knows. */
void sources_note_event(struct sources *list, const char *word);

/* Remembers the addresses of all members, in case the node that the user named goes away. */
void seeds_remember(struct buf *seeds, const struct members *members);
/* Connects to `given`, or else to one of the remembered members. */
bool seeds_connect(const struct buf *seeds, struct peer *p, const struct target *given);

#endif
