/* engines/timeseries/labels.h: finds the series of a shard by their labels.
 *
 * The index is a table of lists. A series has a posting in the list of each of its labels, chosen by the hash of name and value, and
 * one in the list of all series. The index knows no database and is not told of deletions: a query looks up the key of each
 * candidate, and counts it only if that key holds this very series. So FLUSHDB, SWAPDB, MOVE and expiry cannot make it stale.
 *
 * While a series is offloaded, a stand-in with its labels and its last sample has its places in the lists. */
#ifndef MOON_TIMESERIES_LABELS_H
#define MOON_TIMESERIES_LABELS_H

#include "engines/timeseries/series.h"
#include "shard/engine.h"

struct posting {
    struct posting *next, *previous;
    struct series *series; /* It is NULL for the head of a list, or the position of a scan. */
    uint64_t hash;
};

struct engine_state {
    struct engine_host *host;
    struct label_index *index; /* It is NULL until the shard has a series. */
};
extern const struct engine timeseries_engine;

/* Enters the series under its key, or brings that up to date. */
void labels_publish(struct series *s, const struct exec *x, struct bytes key);
void labels_withdraw(struct series *s);
/* `to` takes the places of `from`, which has the same labels. A scan meets one of the two, once. */
void labels_hand_over(struct series *from, struct series *to);
void labels_close(struct engine_state *e);
/* Returns false if there is no label of that name. */
bool labels_find(struct bytes labels, struct bytes name, struct bytes *value_out);

/* ---- filters: name=value, name=(a,b), name= for a series without that label, and each with != */

struct matcher {
    struct bytes name, *values; /* The values are sorted. */
    uint32_t count;
    bool negated, any_value;
};
struct filter {
    struct matcher *matchers;
    uint32_t count;
};
/* Returns NULL or the error. The filter borrows the words. */
const char *filter_parse(const struct bytes *words, uint32_t count, struct arena *arena,
                         struct filter *out);
bool filter_matches(const struct filter *f, struct bytes labels);
int bytes_order(const void *a,
                const void *b); /* Compares structs that begin with a struct bytes, for qsort(). */

/* Walks the candidates of a filter while series come and go. One whose labels change meanwhile may be met twice. */
struct label_scan {
    struct label_index *index;
    const struct matcher *seed; /* If it is NULL, all series are candidates. */
    uint32_t next_list, lists;
    uint64_t hash;
    struct posting place, *head;
};
void label_scan_begin(struct label_scan *scan, const struct engine_state *e,
                      const struct filter *f);
/* Takes one step, and returns false when the scan is over. Otherwise *out is a candidate or
 * NULL. */
bool label_scan_step(struct label_scan *scan, struct series **out);
void label_scan_end(struct label_scan *scan);

#endif
