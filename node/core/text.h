/* node/core/text.h: reply texts and helpers that several of the node's commands share. */
#ifndef MOON_NODE_CORE_TEXT_H
#define MOON_NODE_CORE_TEXT_H

#include "shard/resp/reply.h"

/* The Redis version whose behaviour clients may rely on. HELLO and INFO report it. */
#define REDIS_VERSION_SPOKEN "8.10.0"

/* Replies an array of status lines, as the HELP subcommands do. */
void reply_text_lines(struct reply *r, const char *const *lines, size_t count);

#endif
