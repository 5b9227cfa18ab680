/* shard/rt/io_uring_compat.h: names of the kernel's interface that the packaged liburing (2.3) lacks.
 * Each is used only after the running kernel has shown that it knows it. */
#ifndef MOON_RT_IO_URING_COMPAT_H
#define MOON_RT_IO_URING_COMPAT_H

/* io_uring_params.features, Linux 6.14. We need no attributes; the bit tells that resources are released
 * one by one (since 6.13, which has no bit of its own). */
#define COMPAT_FEAT_RW_ATTR (1u << 16)
/* Linux 6.15: whoever sleeps in io_uring_enter() need not count as waiting for a disk. */
#define COMPAT_FEAT_NO_IOWAIT (1u << 17)
#define COMPAT_ENTER_NO_IOWAIT (1u << 7)
/* The type of the sizes of io_uring_prep_fallocate(). The liburing that states no version is 2.3. */
#ifdef IO_URING_VERSION_MAJOR
#define COMPAT_FALLOCATE_SIZE uint64_t
#else
#define COMPAT_FALLOCATE_SIZE off_t
#endif

#endif
