/* node/core/background.h: the `daemonize` setting. The main thread forks, and the parent exits once
 * the child has started or has failed to, so the exit status tells the caller which. */
#ifndef MOON_NODE_CORE_BACKGROUND_H
#define MOON_NODE_CORE_BACKGROUND_H

/* Forks, and returns in a child that has no controlling terminal. Call it before any thread
 * exists. The child's output reaches the terminal until background_started(). If the fork fails,
 * the node stays in the foreground and says so on stderr. */
void background_begin(void);
/* Lets the parent exit with success, because the node now listens. Does nothing unless
 * background_begin() forked. */
void background_started(void);

#endif
