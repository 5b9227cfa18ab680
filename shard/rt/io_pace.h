/* shard/rt/io_pace.h: makes up for what io_uring's long operations lack. */
#ifndef MOON_RT_IO_PACE_H
#define MOON_RT_IO_PACE_H

#include "shard/rt/io.h"

/* With io_uring, a fast sender can fill all receive buffers before a pause takes effect. From the
 * next turn on, this stream gets one buffer in each. epoll always has such a bound. */
void io_stream_pace(struct io *io, struct io_stream *s);

/* A multishot receive can miss a reset that arrives together with data, and then waits for good.
 * This replaces a receive that has delivered data, because a new one sees the reset. Call it when
 * the stream has fallen silent. */
void io_stream_renew(struct io *io, struct io_stream *s);

#endif
