/* cli/copy/compare.h: whether the target of an import has what a primary of the source has, by type, expiry and contents. Values are read
 * by their commands, because two servers may encode one value differently. Nobody writes to the source meanwhile. */
#ifndef MOON_CLI_COPY_COMPARE_H
#define MOON_CLI_COPY_COMPARE_H

#include "cli/copy/sink.h"

struct comparison {
    bool by_digest;  /* Both sides know SITE DIGEST, which covers every type. */
    bool names_only; /* It only asks whether the keys exist. */
    uint64_t compared, differing;
    char example[96]; /* The first key that differs. */
};
/* Adds to *c. With seconds > 0 it looks at random keys for so long, and leaves the contents of large values out; else at all keys. */
void compare_keys(struct peer *source, struct sink *target, double seconds, struct comparison *c);
/* Adds a warning for each library and each index of database 0 that only the target has, and with names_missing for those that it lacks. */
void compare_definitions(struct peer *source, struct sink *target, bool names_missing,
                         struct buf *said);

#endif
