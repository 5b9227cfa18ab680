/* cli/backup/source.h: the members of a cluster that a backup or its archive is read from, one for each part. Failures stick to
 * their connections, as in peer.h. */
#ifndef MOON_CLI_BACKUP_SOURCE_H
#define MOON_CLI_BACKUP_SOURCE_H

#include "cli/backup/clocks.h"
#include "cli/backup/manifest.h"
#include "cli/backup/sealed.h"
#include "cli/members.h"

#define SOURCE_LEASE_S 600u /* A node keeps its log so long for a reader that is silent. */

#define SINCE_NOW "9000000000000000000" /* For BACKUP.STATE: only the present is of interest. */

struct source {
    struct member *member;
    /* By the last source_ask(). Texts lie in the connection's memory until the next call with it. */
    uint64_t ends[SHARDS_MAX];
    uint32_t logs;
    /* the stamps of its last copy, of its last frame before its start, and of the end of its
     * lease */
    int64_t copied_us, woke_us, led_us;
    int64_t step_us, step_by_us; /* a step of its clock that no other clock explains */
    int64_t backups;             /* the backups that `backup create` has reported to it */
    bool paused;
    bool stands_in,
        asks_anyway; /* It is a replica whose primary is lost; it has not heard from its cluster. */
    struct bytes history, origin;
};
struct sources {
    struct peer *node; /* that was named */
    struct members members;
    struct source *all; /* one for each primary; the group of `node` is the first */
    size_t count;
    uint64_t token; /* of the leases */
    double max_rate, begun_s, leased_s;
    struct clocks clocks;
    uint64_t read_bytes;
    struct sealing users, settings;
};
/* Finds the primaries. One without slots that cannot be reached is left out. */
void sources_open(struct sources *list, struct peer *node, uint64_t token, int64_t known_epoch_us);
/* Replaces each primary that cannot be reached by its fullest replica, or leaves it out, and says so. Returns the number of slots
 * that are left out. */
uint32_t sources_replace_lost(struct sources *list);
void sources_close(struct sources *list);
enum cli_exit sources_check(const struct sources *list);       /* says the first failure */
const struct peer *sources_failed(const struct sources *list); /* or NULL */

/* Takes or renews the lease; 0 ends it. `part` NULL keeps what it has kept; else the log behind the part's segments. */
void source_hold(const struct sources *list, struct source *s, uint32_t seconds,
                 const struct part *part);
/* Returns true if the node loads, copies its primary or has not heard from its cluster. That is no failure of the connection. */
bool source_is_loading(struct peer *node);
/* Sets all of *part but its segments. */
void source_ask(const struct sources *list, struct source *s, int64_t since_us, struct part *part);
/* Reads frames of a range from seen->end on and checks them, until `out` has bytes_max. Returns whether there may be more. */
bool source_read(struct sources *list, struct source *s, const struct log_range *range,
                 int64_t until_us, struct log_frames *seen, size_t bytes_max, struct buf *out);
/* Does the node's log hold this segment's last frame? Then it has all before it, too. */
bool source_has(struct source *s, const struct segment *segment);
/* The ranges of a part's manifest, ending where the node's logs did. False: they do not fit the node. */
MUST_CHECK bool source_ranges(struct source *s, const struct part *part, struct buf *ranges_out);
/* Sets the users and, in a cluster, the settings of *m. The WAL has neither. */
void sources_read_definitions(struct sources *list, struct manifest *m);
/* Tells all members that can be reached, for their metrics. archived_us may be 0. */
void sources_note(struct sources *list, int64_t backup_us, int64_t archived_us);
/* The word must be one that BACKUP.NOTE knows. */
void sources_note_event(struct sources *list, const char *word);

/* The addresses of all members, should the one that was named go. */
void seeds_remember(struct buf *seeds, const struct members *members);
/* Connects to `given`, or else to a seed. */
bool seeds_connect(const struct buf *seeds, struct peer *p, const struct target *given);

#endif
