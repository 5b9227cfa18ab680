/* cli/backup/claims.h: which part of a backup has which slots at a moment. Pure. */
#ifndef MOON_CLI_BACKUP_CLAIMS_H
#define MOON_CLI_BACKUP_CLAIMS_H

#include "cli/backup/manifest.h"
#include "cli/slot_set.h"

/* The line of a part's `slots` that is in force at that time, without the time; empty if there is none. */
struct bytes claims_line(const struct buf *slots, int64_t at_us);
/* Do two such lines name the same slots? */
bool claims_equal(struct bytes a, struct bytes b);
/* Fills one set for each part. *shared_out gets the slots that were moving key by key, which two parts have. Returns a slot
 * that no part can give, or -1. */
int32_t claims_resolve(const struct manifest *m, int64_t at_us, struct slot_set *sets_out,
                       struct slot_set *shared_out);

#endif
