/* node/data/persistence/disk.h: keeps a reserve of free space on the disk of the data directory, so that
 * a node never fills it with its own WAL to the point at which nothing can be deleted any more.
 *
 * The reserve is what the next checkpoint needs, within bounds. When the WAL reaches it, the disk
 * is "low": writes that add data are refused, deletions are still accepted, and a checkpoint is
 * tried. */
#ifndef MOON_NODE_DATA_PERSISTENCE_DISK_H
#define MOON_NODE_DATA_PERSISTENCE_DISK_H

#include <stdbool.h>
#include <stdint.h>

#define ERR_DISK_LOW                                                                               \
    "MISCONF Errors writing to the log: no space left on device, except for a reserve. Free some " \
    "space, or delete keys: DEL and FLUSHALL work, and a checkpoint follows by itself"

/* Implements journal_opts.fit_segment, on the thread that writes the WAL. */
uint32_t disk_fit_segment(uint32_t bytes, bool of_checkpoint);

#endif
