/* cli/backup/clocks.h: the time by which backups are labelled. It is the majority time among the
 * members' clocks and this machine's, so one wrong clock mislabels nothing. */
#ifndef MOON_CLI_BACKUP_CLOCKS_H
#define MOON_CLI_BACKUP_CLOCKS_H

#include "cli/members.h"

#define CLOCKS_AGREE_US INT64_C(1000000) /* Clocks that differ by less than this count as equal. */

struct clocks {
    int64_t epoch_us; /* The agreed time is this plus the monotonic clock. */
    struct buf readings;
};
/* known_epoch_us comes from an earlier survey, or is 0. It breaks the tie when two clocks
 * disagree. */
void clocks_survey(struct clocks *c, struct members *members, int64_t known_epoch_us);
void clocks_free(struct clocks *c);
int64_t clocks_now_us(const struct clocks *c);
/* Both functions return how far a member's clock is ahead of the agreed time, or 0 if it agrees.
 * The second uses a reading made after asked_us, because the clock may have been set since
 * clocks_survey(). */
int64_t clocks_known_skew_us(const struct clocks *c, const struct member *m);
int64_t clocks_skew_us(const struct clocks *c, const struct member *m, int64_t asked_us,
                       int64_t read_us);

#endif
