/* cli/backup/room.h: tells whether a restore fits its target, before anything is deleted. The
 * backup's keys are weighed on scratch nodes, slot by slot. The sums are then compared with the
 * limits of each primary. A limit that a target does not report is not checked. */
#ifndef MOON_CLI_BACKUP_ROOM_H
#define MOON_CLI_BACKUP_ROOM_H

#include "cli/backup/load.h"

struct room {
    const struct load *load; /* It says which keys are restored, and into which target. */
    struct weight *slots;
    struct buf rules; /* The target's retention rules. */
    uint32_t last_db; /* The highest database with a restored key. */
};
void room_open(struct room *r, const struct load *l);
void room_close(struct room *r);
/* Adds the keys of these slots. The scratch node must show all its keys to commands. Prints why
 * that fails. */
enum cli_exit room_weigh(struct room *r, struct peer *scratch, const struct slot_set *slots);
/* Prints why the keys do not fit. A failure of the target is stored in the sink. */
enum cli_exit room_check(struct room *r);
/* Waits until the target has freed the deleted values, which room_check() has counted on. */
void room_await(const struct load *l);

#endif
