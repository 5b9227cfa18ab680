/* shard/base/ancestry.h: tells whether a copy contains what another party last saw of it. Names and
 * counts cannot tell that, because a clone or a disk snapshot has the same name and can reach the
 * same count. So a copy's history is a list of eras, each with an id that no other history has. The
 * functions are pure. cluster/failover/DESIGN.md gives the reasons. */
#ifndef MOON_BASE_ANCESTRY_H
#define MOON_BASE_ANCESTRY_H

#include "shard/base/buf.h"

#define ANCESTRY_ERAS_MAX 512u /* A full list forgets its older half. */

/* A point in a history: an era, and a position that never falls. An era of 0 means "no mark". */
struct ancestry_mark {
    uint64_t era, position;
};
struct ancestry {
    uint64_t position; /* How far the newest era has come. */
    uint32_t count;
    /* The eras, oldest first. Each has the position at which the one before it ended. */
    struct ancestry_mark eras[ANCESTRY_ERAS_MAX];
};

/* Extends the history to `to`. If that is in a new era, the era begins at the present position. */
void ancestry_advance(struct ancestry *a, struct ancestry_mark to);
struct ancestry_mark ancestry_head(const struct ancestry *a);

enum ancestry_answer {
    ANCESTRY_UNKNOWN, /* There is no mark, or it is older than the history reaches back. */
    ANCESTRY_YES,
    ANCESTRY_NO,
};
enum ancestry_answer ancestry_contains(const struct ancestry *a, struct ancestry_mark seen);

/* The text of a mark is "era-position". That of a history is its newest eras and then its head,
 * separated by commas. A text that cannot be read gives no mark, or an empty history. */
void ancestry_format_mark(struct ancestry_mark m, struct buf *out);
struct ancestry_mark ancestry_parse_mark(struct bytes text);
void ancestry_format(const struct ancestry *a, uint32_t eras_max, struct buf *out);
void ancestry_parse(struct bytes text, struct ancestry *out);

#endif
