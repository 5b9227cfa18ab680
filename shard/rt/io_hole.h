/* shard/rt/io_hole.h: gives a range of a file back to the file system, asynchronously like the
 * other file operations of io.h. Simulations have no such operation. */
#ifndef MOON_RT_IO_HOLE_H
#define MOON_RT_IO_HOLE_H

#include "shard/rt/io.h"

/* The file keeps its size, and the range reads as zeros. */
void io_punch_hole(struct io *io, struct io_op *op, int fd, uint64_t offset, uint64_t len);

#endif
