/* engines/timeseries/labels.h: finds the series of a shard by their labels.
 *
 * The index is a table of lists. A series has a posting in the list of each of its labels, chosen
 * by the hash of name and value, and one in the list of all series. The index ignores databases and
 * is not notified of deletions: a query looks up each candidate's key, and accepts it only if the
 * key still holds that same series. So FLUSHDB, SWAPDB, MOVE and expiry cannot make it stale.
 *
 * While a series is offloaded, a stand-in (a stub with its labels and last sample) replaces it in
 * the lists. */
#ifndef MOON_TIMESERIES_LABELS_H
#define MOON_TIMESERIES_LABELS_H

#include "engines/timeseries/series.h"
#include "shard/engine.h"

struct posting {
    struct posting *next, *previous;
    /* NULL if this posting is a list head or marks the position of a scan. */
    struct series *series;
    uint64_t hash;
};

struct engine_state {
    struct engine_host *host;
    struct label_index *index; /* NULL until the shard has a series. */
};
extern const struct engine timeseries_engine;

/* Adds the series to the label index under this key, or updates its entries. */
void labels_publish(struct series *s, const struct exec *x, struct bytes key);
void labels_withdraw(struct series *s);
/* Replaces `from` by `to`, which has the same labels, in all lists. A running scan finds exactly
 * one of the two. */
void labels_hand_over(struct series *from, struct series *to);
/* Moves the series' postings and its copy of the key, and points them to the series' new address. */
void labels_compact(struct series *s);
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
/* Parses a label filter, which points into `words`. Returns NULL or the error. */
const char *filter_parse(const struct bytes *words, uint32_t count, struct arena *arena,
                         struct filter *out);
bool filter_matches(const struct filter *f, struct bytes labels);

/* Iterates over the candidates of a filter, while series may be created and deleted. A series whose
 * labels change during the scan may be returned twice. */
struct label_scan {
    struct label_index *index;
    /* The matcher whose postings are scanned. If NULL, all series are candidates. */
    const struct matcher *seed;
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
