/* cli/copy/compare.h: checks that the target of an import has the same keys as a primary of the
 * source, by type, expiry and contents. Values are read with ordinary commands, because two servers
 * may encode one value differently. The source must take no writes meanwhile. */
#ifndef MOON_CLI_COPY_COMPARE_H
#define MOON_CLI_COPY_COMPARE_H

#include "cli/copy/sink.h"

struct comparison {
    bool by_digest;  /* Both servers support SITE DIGEST, which covers every type. */
    bool names_only; /* Check only whether the keys exist. */
    uint64_t compared, differing;
    char example[96]; /* The first key that differs. */
};
/* Compares keys and adds the results to *c. With seconds > 0 it checks random keys for that long,
 * and skips the contents of large values. Otherwise it checks all keys. */
void compare_keys(struct peer *source, struct sink *target, double seconds, struct comparison *c);
/* Adds a warning for each library and each index of database 0 that only the target has. With
 * names_missing, it also warns about those that the target lacks. */
void compare_definitions(struct peer *source, struct sink *target, bool names_missing,
                         struct buf *said);

#endif
