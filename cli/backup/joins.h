/* cli/backup/joins.h: lets new primaries join an archive. A member's WAL continues no other, so a
 * child process first copies its checkpoint and WAL, the base. That needs no pause and no other
 * group, and goes on if the member is replaced meanwhile. The archive then follows the member as a
 * further part. Functions print the reason for a failure. */
#ifndef MOON_CLI_BACKUP_JOINS_H
#define MOON_CLI_BACKUP_JOINS_H

#include "cli/backup/archive.h"
#include "cli/backup/create.h"

struct joins {
    struct buf all, gaps;
    char backup[256];   /* The backup that the bases are for. */
    int64_t covered_us; /* An earlier archive has the moments up to this time. */
};
void joins_init(struct joins *j);
/* Stops the children, and forgets their work. */
void joins_stop(struct joins *j);
void joins_free(struct joins *j);

/* Starts a child for each primary that the last round has wanted, unless it has one. */
void joins_begin(struct joins *j, const struct archive *a, const struct peer *node,
                 const struct create_options *options);
/* Adds the finished bases to the archive. Returns false if a child has failed. With `waits` it
 * first lets all children finish. */
bool joins_collect(struct joins *j, struct archive *a, bool waits);
/* Finds the gaps of recent joins in an archive that was just resumed. An earlier process may have ended
 * before it reported them. */
void joins_recall_gaps(struct joins *j, const struct archive *a);
/* Call this after each round that did not fail. It forgets the joins that are over, and reports the
 * gaps that they have left. */
void joins_settle(struct joins *j, const struct archive *a, struct sources *sources, bool is_last);
bool joins_are_running(const struct joins *j);
bool joins_have_news(const struct joins *j); /* A child has ended. */
/* True while a former primary that is down may still close a gap. */
bool joins_await_former(const struct joins *j);

void gap_report(struct sources *sources, int64_t from_us, int64_t until_us);

#endif
