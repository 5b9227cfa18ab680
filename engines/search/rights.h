/* engines/search/rights.h: the keys that a search command needs ACL access to. Access to an index
 * means access to all keys that its prefixes cover. */
#ifndef MOON_SEARCH_RIGHTS_H
#define MOON_SEARCH_RIGHTS_H

#include "shard/exec/spec.h"

struct request;
struct shard;

/* Returns true if the user may read, or with `writes` also change, every key that begins with
 * `prefix`. */
typedef bool search_may(const void *ctx, struct bytes prefix, bool writes);
/* Runs on the thread that works on `s`. An index that does not exist needs no access: the command
 * will report it as unknown. */
bool search_allows(const struct shard *s, const struct request *rq, search_may *may,
                   const void *ctx);

/* An ACL check, supplied by the node, for keys that are known only while the command runs. If
 * name.data is NULL, it checks all keys of the workspace `scope`. */
extern bool (*search_caller_may_read)(const struct call *c, struct bytes scope, struct bytes name);

#endif
