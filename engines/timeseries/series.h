/* engines/timeseries/series.h: a time series as a value: chunks of samples, labels, and compaction rules. It is used on the thread
 * of its key's shard only.
 *
 * Samples older than the retention are hidden at once and freed by whole chunks. Where chunks begin is no part of the content, so
 * whatever could uncover a hidden sample removes them exactly first. */
#ifndef MOON_TIMESERIES_SERIES_H
#define MOON_TIMESERIES_SERIES_H

#include "engines/ops/ops.h"
#include "engines/timeseries/aggregate.h"
#include "shard/exec/engine_key.h"
#include "shard/rdb/form.h"

#define SERIES_LABELS_MAX 500u
#define SERIES_RULES_MAX 100u
#define CHUNK_SIZE_MIN 48
#define CHUNK_SIZE_MAX 1048576
#define ERR_TSDB "ERR TSDB: "

/* What happens to a sample whose time is taken. The numbers are those of Redis's dumps, and are logged. */
enum duplicate_policy { KEEP_BLOCK = 1, KEEP_LAST, KEEP_FIRST, KEEP_MIN, KEEP_MAX, KEEP_SUM };
extern const char *const policy_names[KEEP_SUM + 1];

struct series_settings { /* The struct is logged as it is. */
    int64_t retention;   /* 0 means forever. */
    int64_t ignore_time;
    double ignore_value;
    uint32_t chunk_size;
    uint16_t policy, raw;
};

/* A rule writes a sample into its destination whenever a bucket of its source closes. It counts only while the destination names
 * this series as its source. Names of other keys are kept without the prefix of the workspace. */
struct rule_state { /* The struct is logged as it is. */
    struct buckets buckets;
    uint32_t aggregator, is_open;
    int64_t open; /* The start of the newest bucket. */
    struct summary summary;
};
struct rule {
    struct rule_state state;
    struct bytes destination;
};

struct posting;
struct label_index;

struct series {
    struct engine_value value;
    struct series_settings settings;
    bool made; /* It is false while the series is still being loaded. */
    bool frozen, head_unsaved;
    bool changed_names; /* Labels or links changed since the last commit. */
    bool has_source, can_undo;
    bool is_stand_in; /* It keeps the labels of an offloaded series in the index (labels.h). */
    uint32_t epoch;
    struct chunk **chunks; /* They are in order, and none is empty. */
    uint32_t chunks_count, chunks_room;
    int64_t
        lost_before; /* The retention has taken samples up to here, although it may be longer now. */
    uint64_t samples; /* The count includes hidden samples. */
    union {
        /* With can_undo: the state of the last chunk before its last sample. */
        struct coder undo;
        /* A stand-in's last sample. Its time is -1 if there is none. */
        struct sample offloaded_last;
    };
    struct bytes labels; /* Alternating names and values, each a text of ops.h. */
    uint32_t labels_count, rules_count;
    struct rule *rules;
    struct bytes source;
    size_t bytes;
    struct ops_resume resume;
    /* labels.c */
    struct posting *postings;  /* There are labels_count + 1 of them. */
    struct label_index *index; /* It is NULL if the series is in no index. */
    struct bytes key;
};

extern const struct engine_type series_type;
extern const struct rdb_form series_form;

static inline struct series *series_of(const struct engine_value *v)
{
    return (struct series *)(uintptr_t)v;
}
/* Returns NULL if the series is empty. */
static inline const struct sample *series_last(const struct series *s)
{
    return s->chunks_count > 0 ? &s->chunks[s->chunks_count - 1]->coder.last : NULL;
}
/* The earliest time that is not hidden. */
static inline int64_t series_floor(const struct series *s)
{
    const struct sample *last = series_last(s);
    int64_t retention = s->settings.retention;
    return last != NULL && retention > 0 && last->time > retention ? last->time - retention : 0;
}

/* Returns true if the series has all samples that it was given from this time on. */
static inline bool series_is_whole_from(const struct series *s, int64_t time)
{
    if (time < 0) time = 0;
    return time >= series_floor(s) && time >= s->lost_before;
}

/* ---- series.c: memory and samples. After RC_NOMEM the content is as it was. */

/* As realloc() and free(), and counted. */
MUST_CHECK void *series_try_resize(struct series *s, void *p, size_t old_bytes, size_t bytes);
void series_release(struct series *s, const void *p, size_t bytes);
/* *text, which the series owns, becomes a copy of `to`. */
MUST_CHECK enum rc series_set_text(struct series *s, struct bytes *text, struct bytes to);
/* The first chunk that ends at this time or later, or chunks_count. */
uint32_t series_chunk_at(const struct series *s, int64_t time);
/* Adds a sample, or replaces the one of that time. It drops no chunk: series_trim() does. */
MUST_CHECK enum rc series_put(struct series *s, struct sample sample);
/* Adds ascending samples into a gap between two chunks. Returns RC_CORRUPT if there is no such
 * gap. */
MUST_CHECK enum rc series_put_run(struct series *s, const struct sample *samples, uint32_t count);
MUST_CHECK enum rc series_remove(struct series *s, int64_t from, int64_t to);
void series_trim(struct series *s);
MUST_CHECK bool series_share_chunks(struct series *s, const struct series *from);
/* Frees this many chunks from the end. Returns true if none is left. */
bool series_free_chunks(struct series *s, uint32_t max);

/* ---- cursor.c: reading samples. A cursor is good until the series changes. */

struct cursor {
    const struct series *series;
    const struct sample
        *extra; /* NULL, or a sample after all others: the open bucket, for LATEST. */
    int64_t floor;
    int64_t
        until; /* A caller that never goes beyond the first sample after some time may set that here. */
    uint32_t chunk; /* The chunk whose samples are decoded. */
    uint32_t count, at;
    struct sample samples[CHUNK_SAMPLES_MAX];
};
void cursor_open(struct cursor *c, const struct series *s, const struct sample *extra);
/* Each returns the sample that it has moved to, until the next move, or NULL: the first at or after a time, the last at or before
 * it, and the neighbours. After NULL only the first two may be called. */
const struct sample *cursor_from(struct cursor *c, int64_t time);
const struct sample *cursor_until(struct cursor *c, int64_t time);
const struct sample *cursor__next_chunk(struct cursor *c);
static inline const struct sample *cursor_next(struct cursor *c)
{
    return likely(++c->at < c->count) ? &c->samples[c->at] : cursor__next_chunk(c);
}
const struct sample *cursor_previous(struct cursor *c);
/* These give the nearest sample that is not NaN, at or before a time, or at or after it. They
 * return false if there is none nearby. */
bool cursor_number_until(struct cursor *c, int64_t time, struct sample *out);
bool cursor_number_from(struct cursor *c, int64_t time, struct sample *out);
/* For the time-weighted average: begins an empty summary on the line between the samples around `time`, or draws it on to there. */
void cursor_draw_edge(struct cursor *c, struct summary *s, int64_t time);
bool series_find(const struct series *s, int64_t time, double *value_out);
uint64_t series_count(const struct series *s, int64_t from, int64_t to);

/* ---- effects.c */

enum series_op {
    SERIES_CREATE = 1,  /* Its payload is the settings and the labels. */
    SERIES_ALTER,       /* Its payload is the same. */
    SERIES_PUT,         /* Its payload is a sample. */
    SERIES_REMOVE,      /* Its payload is two times. */
    SERIES_CHUNK,       /* Its payload is a struct chunk_head and the chunk's bytes. */
    SERIES_NEW_RULE,    /* Its payload is a struct rule_state and the destination. */
    SERIES_SAVED_RULE,  /* Its payload is the same. */
    SERIES_DROP_RULE,   /* Its payload is the destination. */
    SERIES_RENAME_RULE, /* Its payload is the old destination as a text, and the new one. */
    SERIES_SET_SOURCE,  /* Its payload is the source. */
    SERIES_SAVED_SOURCE,
    SERIES_DROP_SOURCE,
    SERIES_LOST_BEFORE, /* Its payload is a time. */
    SERIES_RULED_PUT,   /* These two are SERIES_PUT and SERIES_REMOVE on a series that has rules. */
    SERIES_RULED_REMOVE,
};
enum rc series_perform(struct engine_value *v, uint8_t op, struct bytes in);
/* Makes an empty series equal to another of its shard. They share the chunks that neither changes.
 * If it returns false, the caller frees the series. */
MUST_CHECK bool series_try_fork(struct engine_value *to, const struct engine_value *from);
/* Returns NULL if there is no such rule. */
struct rule *series_rule(const struct series *s, struct bytes destination);
/* Returns the number of labels, or more than SERIES_LABELS_MAX if they are damaged or too many. */
uint32_t labels_count(struct bytes labels);

/* ---- saving.c */

struct __attribute__((packed)) chunk_head {
    struct sample first;
    uint32_t count;
    uint8_t raw;
};
/* Decodes the payload of SERIES_CHUNK. Returns the number of its samples, or 0 if it is damaged. */
uint32_t chunk_take(struct bytes in, struct sample out[static CHUNK_SAMPLES_MAX]);
void series__save_early(struct series *s, struct chunk *c);
/* Call it before a chunk changes or goes, or with NULL before anything else does. */
static inline void series_will_change(struct series *s, struct chunk *c)
{
    if (unlikely(s->frozen)) series__save_early(s, c);
}
bool series_save(struct engine_value *v, struct engine_cursor *cursor, struct buf *out);
void series_freeze(struct engine_value *v, bool on);
uint64_t series_digest(const struct engine_value *v);
op_wording series_word;
bool series_as_json(struct bytes effect, struct buf *out); /* changes.c */

/* ---- compaction.c: the open buckets of rules */

/* `sample` was put. `previous` is the sample that was the last before, if any; `replaced` the value that it took the place of. */
void rules_follow_put(struct series *s, struct sample sample, const struct sample *previous,
                      const double *replaced);
/* The start of the first bucket that is not closed. The series is not empty, or the rule is open. */
int64_t rule_newest(const struct series *s, const struct rule_state *r);
void rules_follow_removal(struct series *s, int64_t to);
/* Opens the bucket of the series' newest sample, or none if there is no sample. */
void rule_reopen(const struct series *s, struct rule_state *r);
/* Gives what the rule writes for its open bucket if `next` closes it or, with NULL, its value so
 * far. Returns false if that is nothing. */
bool rule_result(const struct rule_state *r, const struct sample *next, struct sample *out);
/* The same for a closed bucket, from the samples of the series. */
bool rule_recompute(const struct series *s, const struct rule_state *r, int64_t start,
                    struct sample *out);

#endif
