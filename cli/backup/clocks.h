/* cli/backup/clocks.h: the time by which backups are labelled. It is what most clocks say, among those of the members and of this
 * machine, so one wrong clock mislabels nothing. */
#ifndef MOON_CLI_BACKUP_CLOCKS_H
#define MOON_CLI_BACKUP_CLOCKS_H

#include "cli/members.h"

#define CLOCKS_AGREE_US INT64_C(1000000) /* Clocks that differ by less count as equal. */

struct clocks {
    int64_t epoch_us; /* The agreed time is this plus the monotonic clock. */
    struct buf readings;
};
/* known_epoch_us comes from an earlier survey, or is 0. It breaks the tie when two clocks
 * disagree. */
void clocks_survey(struct clocks *c, struct members *members, int64_t known_epoch_us);
void clocks_free(struct clocks *c);
int64_t clocks_now_us(const struct clocks *c);
/* Both return how far a member's clock is ahead, or 0 if it agrees. The second takes a reading that was made since asked_us, because
 * the clock may have been set since the survey. */
int64_t clocks_known_skew_us(const struct clocks *c, const struct member *m);
int64_t clocks_skew_us(const struct clocks *c, const struct member *m, int64_t asked_us,
                       int64_t read_us);

#endif
