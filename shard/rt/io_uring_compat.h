/* shard/rt/io_uring_compat.h: io_uring kernel constants that the packaged liburing (2.3) lacks.
 * Each is used only if the running kernel reports support for it. */
#ifndef MOON_RT_IO_URING_COMPAT_H
#define MOON_RT_IO_URING_COMPAT_H

/* Linux 6.14 sets this bit in io_uring_params.features. Moon needs no attributes, but the bit shows
 * that the kernel releases resources one by one. Linux 6.13 introduced that without a bit of its
 * own. */
#define COMPAT_FEAT_RW_ATTR (1u << 16)
/* Since Linux 6.15, a thread that sleeps in io_uring_enter() need not count as waiting for a
 * disk. */
#define COMPAT_FEAT_NO_IOWAIT (1u << 17)
#define COMPAT_ENTER_NO_IOWAIT (1u << 7)
/* The type of the size arguments of io_uring_prep_fallocate(). A liburing without version macros is
 * 2.3. */
#ifdef IO_URING_VERSION_MAJOR
#define COMPAT_FALLOCATE_SIZE uint64_t
#else
#define COMPAT_FALLOCATE_SIZE off_t
#endif

#endif
