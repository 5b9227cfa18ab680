/* cli/backup/retained.h: estimates the history that a restore causes under the target's own
 * retention rules. Each deleted key becomes history, and each restored key is recorded too. */
#ifndef MOON_CLI_BACKUP_RETAINED_H
#define MOON_CLI_BACKUP_RETAINED_H

#include "cli/backup/load.h"

struct retained {
    const struct load *load;
    struct buf rules, tenants;
    struct retained_slot {
        double growth; /* The new history, less the deleted keys that it replaces. */
        double pinned; /* The new history and the restored keys: no policy evicts them. */
    } * slots;
};
/* Reads the target's rules and quotas. A failure is stored in the sink. */
void retained_open(struct retained *r, const struct load *l, uint32_t databases);
void retained_close(struct retained *r);
bool retained_covers(const struct retained *r, uint32_t db, struct bytes key);
/* Adds the chosen keys of the target, which are deleted, or of a scratch node, which are restored. */
void retained_weigh(struct retained *r, struct sink *from);
/* Returns the id of a workspace with keys on this primary that history takes above its quota, or NULL. */
const char *retained_over_quota(const struct retained *r, const struct lane *lane);
/* Returns what the workspaces may still write afterwards within their quotas, on one primary. */
double retained_promised(const struct retained *r);

#endif
