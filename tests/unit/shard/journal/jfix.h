/* tests/unit/shard/journal/jfix.h: the recorded WALs of tests/fixtures/journal-v1 and -v2. It has
 * the scripts that write them on a simulated machine, and functions that load them and list their
 * replay as text. */
#ifndef MOON_TESTS_JFIX_H
#define MOON_TESTS_JFIX_H

#include "tests/unit/shard/journal/jlib.h"

#define JFIX_DIR "tests/fixtures/journal-v"

struct jfix {
    const char *name; /* its folder inside the folder of the format version */
    void (*write)(struct jworld *w);
    uint32_t version;
};
extern const struct jfix jfix_all[];
extern const uint32_t jfix_count;

/* Calls each() with the name and bytes of every WAL file except LOCK. */
void jfix_each_file(struct jworld *w,
                    void (*each)(void *ctx, const char *name, const struct buf *bytes), void *ctx);
void jfix_write_file(struct jworld *w, const char *name, struct bytes bytes);
/* Copies a fixture's files from the source tree to the simulated machine. */
void jfix_load(struct jworld *w, const char *name);
/* Reads the fixture's list of expected WAL records from the source tree. */
void jfix_expected(const char *name, struct buf *out);
/* Lists what the open set replays, with one line for each WAL record. */
void jfix_records(struct jworld *w, struct buf *out);
/* Opens the WAL set. On RC_OK it also lists the replay in `out` and closes the set. */
enum rc jfix_recover(struct jworld *w, struct buf *out);

#endif
