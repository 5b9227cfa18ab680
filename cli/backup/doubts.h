/* cli/backup/doubts.h: finds the moments that an archive of moonctl 0.2.0 cannot vouch for. That
 * program took all of a restarted node's earlier WAL for a primary's, although the node may have
 * been a replica that lagged, or may have lost the WAL's end. The pieces show where it may have done
 * so, but not whether the node did lag. */
#ifndef MOON_CLI_BACKUP_DOUBTS_H
#define MOON_CLI_BACKUP_DOUBTS_H

#include "cli/backup/repository.h"

/* Notes the doubts about that moment in the parts of `whole`. Call it before the piece is added.
 * `has_all` says that the piece reaches further than the one before it for all groups. */
void doubts_note(struct manifest *whole, const struct manifest *piece, bool has_all, int64_t at_us);
/* Prints a warning for each doubted part that gives slots. It takes resolved candidates (owners.h). */
void doubts_report(const struct buf *candidates, int64_t at_us);
/* True if moonctl 0.2.0 wrote the archive's last piece. It noted no slots that move key by key. */
bool doubts_are_at_end(struct repository *r, const struct backup *b);

#endif
