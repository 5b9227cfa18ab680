/* tests/sim/io_sim.h: the io table on a simulated machine. It has a disk in memory (disk.h), a
 * clock that only the test and waiting advance, completions in an order that the seed decides, and
 * faults on demand. A machine may have one struct io for each simulated thread, but they all run on
 * the test's thread.
 *
 * io_turn(io, t) dispatches what is due. If nothing is due, it advances the clock until something
 * is, by at most t µs. With t < 0 it advances to the next completion, or returns 0 if none is in
 * flight. Blocking calls take no time. Only files are simulated, not streams. */
#ifndef MOON_TESTS_SIM_IO_SIM_H
#define MOON_TESTS_SIM_IO_SIM_H

#include "shard/base/clock.h"
#include "shard/rt/io.h"

struct io_sim;

struct io_sim_opts {
    uint64_t disk_bytes; /* Writes beyond this size get ENOSPC. 0 is unlimited. */
    /* the delay of a completion; 20 to 2,000 if the maximum is 0 */
    uint32_t delay_us_min, delay_us_max;
    bool short_io; /* Reads and writes sometimes move fewer bytes than requested. */
    /* With O_DIRECT, EINVAL refuses a request that is not a multiple of 4,096 B, aligned to 512
     * B. */
    bool check_direct;
};

/* If opts is NULL, the disk is unlimited and has no faults. */
struct io_sim *io_sim_new(uint64_t seed, const struct io_sim_opts *opts);
void io_sim_free(struct io_sim *sim); /* Call io_free() on all its ios first. */
struct io *io_sim_open(struct io_sim *sim);
const struct clock *io_sim_clock(struct io_sim *sim);
void io_sim_advance(struct io_sim *sim,
                    uint64_t us); /* No callback runs until the next io_turn(). */

/* Sets the delay of future operations. */
void io_sim_set_delay(struct io_sim *sim, uint32_t us_min, uint32_t us_max);
/* Returns when the next completion is due on the machine's clock, or UINT64_MAX if nothing is in
 * flight. */
uint64_t io_sim_next_ns(const struct io_sim *sim);

/* Simulates a power loss. Operations in flight never complete, and their io_op belongs to the
 * caller again. Every descriptor is closed, and the disk holds only what survived. Each struct io
 * stays usable, as after a reboot. */
void io_sim_crash(struct io_sim *sim);
/* Returns a new machine with what a power loss could leave on the disk now. The original keeps
 * running. The two share their pages, so thousands of copies a second are possible. */
struct io_sim *io_sim_crash_copy(struct io_sim *sim, uint64_t seed);
/* Schedules a power loss in the middle of the nth file operation from now, where 1 is the next and
 * 0 is never. That operation and all later ones fail with -EIO, or never complete if they are
 * asynchronous. Call io_sim_crash() afterwards. */
void io_sim_crash_at(struct io_sim *sim, uint64_t nth);
bool io_sim_is_off(const struct io_sim *sim);

/* Kinds of file operations, for faults. */
enum {
    IO_SIM_WRITE = 1 << 0,
    IO_SIM_READ = 1 << 1,
    IO_SIM_SYNC = 1 << 2,  /* fdatasync, fsync and file_sync, but not writes with O_DSYNC */
    IO_SIM_ALLOC = 1 << 3, /* fallocate */
    IO_SIM_OPEN = 1 << 4,
    IO_SIM_META = 1 << 5, /* rename, unlink, mkdir, truncate, list, lock */
    IO_SIM_ALL = (1 << 6) - 1,
};
/* Makes the nth operation of the kinds `ops` from now fail with `err`, such as -EIO or -ENOSPC. If
 * `sticky` is set, all later ones fail too, until io_sim_heal(). A write that fails with -EIO may
 * have written a part. With -ENOSPC it writes a part and returns that count, or writes nothing.
 * Only one fault can be armed at a time. */
void io_sim_fault(struct io_sim *sim, uint32_t ops, uint64_t nth, int err, bool sticky);
/* Disarms the fault, and returns true if it has fired. */
bool io_sim_heal(struct io_sim *sim);
uint64_t io_sim_ops(const struct io_sim *sim); /* Returns the number of file operations so far. */
/* Flips one bit on the disk. Returns false if the file is missing or too short. */
bool io_sim_flip_bit(struct io_sim *sim, const char *path, uint64_t bit);

#endif
