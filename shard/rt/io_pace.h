/* shard/rt/io_pace.h: bounds what a stream receives in one turn. */
#ifndef MOON_RT_IO_PACE_H
#define MOON_RT_IO_PACE_H

#include "shard/rt/io.h"

/* With io_uring, a fast sender can fill all receive buffers before a pause takes effect. From the
 * next turn on, this stream gets one buffer in each. epoll always has such a bound. */
void io_stream_pace(struct io *io, struct io_stream *s);

#endif
