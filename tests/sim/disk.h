/* tests/sim/disk.h: an in-memory disk that can lose power. Every page of a file has two versions:
 * the current one that programs see, and the one that is known to be durable. A sync makes the
 * current version durable. A crash leaves each unsynced page old, new or torn.
 *
 * Directory changes (create, rename, unlink, mkdir) are durable only after a sync of their
 * directory. A crash keeps a random prefix of the unsynced ones. Pages are copy-on-write, so copies
 * and syncs are cheap. */
#ifndef MOON_TESTS_SIM_DISK_H
#define MOON_TESTS_SIM_DISK_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "shard/base/attr.h"

struct disk;
struct disk_file; /* A file or directory exists while it has a name or a reference. */

struct disk *disk_new(uint64_t seed, uint64_t capacity_bytes); /* A capacity of 0 is unlimited. */
/* All references must have been released. */
void disk_free(struct disk *d);
/* Returns a copy of the disk with its own random seed. The copy has no outstanding file
 * references. */
struct disk *disk_copy(struct disk *d, uint64_t seed);
/* Simulates a power loss: only what reached the medium remains. Existing file references must then
 * be released and not used. */
void disk_crash(struct disk *d);

/* The calls on file names return 0 or -errno. The caller gets a reference to *out. */
MUST_CHECK int disk_open(struct disk *d, const char *path, int flags, struct disk_file **out);
struct disk_file *disk_hold(struct disk_file *f);
void disk_release(struct disk *d, struct disk_file *f);
MUST_CHECK int disk_rename(struct disk *d, const char *from, const char *to);
MUST_CHECK int disk_unlink(struct disk *d, const char *path);
MUST_CHECK int disk_mkdir(struct disk *d, const char *path);
MUST_CHECK int disk_list(struct disk *d, const char *path,
                         void (*each)(void *ctx, const char *name), void *ctx);
bool disk_is_dir(const struct disk_file *f);
/* The name is valid until the next change, and is NULL if the file is unlinked. */
const char *disk_name(const struct disk *d, const struct disk_file *f);
/* Returns the flag that stands for the file's advisory lock. */
bool *disk_lock(struct disk_file *f);

/* Reads and writes return the number of bytes transferred, or -errno. The count is short if the
 * disk is full or the file ends. */
int64_t disk_write(struct disk *d, struct disk_file *f, const void *data, size_t len,
                   uint64_t offset);
int64_t disk_read(struct disk *d, struct disk_file *f, void *into, size_t len, uint64_t offset);
uint64_t disk_size(const struct disk_file *f);
MUST_CHECK int disk_truncate(struct disk *d, struct disk_file *f, uint64_t size);
MUST_CHECK int disk_allocate(struct disk *d, struct disk_file *f, uint64_t offset, uint64_t len);
/* Flips one bit, which readers see at once. Returns false if the file is missing or too short. */
bool disk_flip_bit(struct disk *d, const char *path, uint64_t bit);

/* A sync covers what was written before it began, and ends exactly once. After a failed sync it is
 * unknown which pages reached the disk, and the kernel forgets that the others are dirty. */
struct disk_sync;
struct disk_sync *disk_sync_begin(struct disk *d, struct disk_file *f);
void disk_sync_done(struct disk *d, struct disk_sync *s);
void disk_sync_failed(struct disk *d, struct disk_sync *s);
/* Ends a sync that had no effect because the power failed first. */
void disk_sync_dropped(struct disk *d, struct disk_sync *s);
/* Makes this byte range durable, and enough of the file size to include it, as a write with
 * RWF_DSYNC does. */
void disk_persist(struct disk *d, struct disk_file *f, uint64_t offset, uint64_t len);

#endif
