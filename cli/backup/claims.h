/* cli/backup/claims.h: which part of a backup has which slots at a moment. Pure. */
#ifndef MOON_CLI_BACKUP_CLAIMS_H
#define MOON_CLI_BACKUP_CLAIMS_H

#include "cli/backup/manifest.h"
#include "cli/slot_set.h"

#define AT_THE_END INT64_MAX /* This moment restores each part as far as it reaches. */

/* The line of a part's `slots` that is in force at that stamp, without the stamp; empty if there is none. */
struct bytes claims_line(const struct buf *slots, int64_t stamp_us);
/* Do two such lines name the same slots? */
bool claims_equal(struct bytes a, struct bytes b);
/* Returns true if the line belongs to a primary that owns or imports slots. */
bool claims_serve(struct bytes line);

/* One part among those of one or more backups. */
struct claimant {
    const struct part *part;
    struct slot_set slots; /* claims_resolve() sets them. */
};
void claims_add(struct buf *claimants, const struct manifest *m);
/* Gives each slot to the part that had it at that time; one that was moving key by key goes to two. Returns a slot that no part can
 * give, or -1. */
int32_t claims_resolve(struct buf *claimants, int64_t time_us);
/* The number of slots that the parts have together at their ends. */
uint32_t claims_count(const struct manifest *m);

#endif
