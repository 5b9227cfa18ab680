/* engines/search/rights.h: which keys a search command needs the rights to. An index stands for all keys that its prefixes cover. */
#ifndef MOON_SEARCH_RIGHTS_H
#define MOON_SEARCH_RIGHTS_H

#include "shard/exec/spec.h"

struct request;
struct shard;

/* Returns true if the user may read, or with `writes` also change, every key that begins with
 * `prefix`. */
typedef bool search_may(const void *ctx, struct bytes prefix, bool writes);
/* Runs on the thread that works on `s`. An index that does not exist needs no right: the command will say that it is unknown. */
bool search_allows(const struct shard *s, const struct request *rq, search_may *may,
                   const void *ctx);

/* For keys that only the running command knows. The node supplies it. name.data NULL means all keys of the workspace `scope`. */
extern bool (*search_caller_may_read)(const struct call *c, struct bytes scope, struct bytes name);

#endif
