/* shard/base/durable.h: makes files survive a power failure. These calls block, so no serving shard
 * makes them for data. They return false with errno set. */
#ifndef MOON_BASE_DURABLE_H
#define MOON_BASE_DURABLE_H

#include <sys/types.h>

#include "shard/base/attr.h"
#include "shard/base/bytes.h"

MUST_CHECK bool durable_sync(const char *path); /* The path may name a file or a folder. */
bool durable_sync_folder_of(const char *path);
bool durable_make_folder(const char *path, mode_t mode); /* It may exist already. */
/* Atomically replaces or creates a file. It keeps its owner and mode, except that secrets are closed to
 * others. */
MUST_CHECK bool durable_replace(const char *path, struct bytes text, bool has_secrets);

#endif
