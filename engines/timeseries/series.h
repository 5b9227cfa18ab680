/* engines/timeseries/series.h: a time series as a value: chunks of samples, labels, and compaction
 * rules. It is used only on the thread of its key's shard.
 *
 * Samples older than the retention are hidden at once, but freed only in whole chunks. Chunk
 * boundaries must not affect the visible content, so any change that could reveal hidden samples
 * first deletes exactly those samples. */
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

/* What happens to a sample whose timestamp already exists. The numbers match Redis's RDB format and
 * are stored in the WAL. */
enum duplicate_policy { KEEP_BLOCK = 1, KEEP_LAST, KEEP_FIRST, KEEP_MIN, KEEP_MAX, KEEP_SUM };
extern const char *const policy_names[KEEP_SUM + 1];

struct series_settings { /* Written to the WAL verbatim. */
    int64_t retention;   /* 0 means forever. */
    int64_t ignore_time;
    double ignore_value;
    uint32_t chunk_size;
    uint16_t policy, raw;
};

/* A compaction rule writes a sample into its destination whenever a bucket of its source closes. It
 * is valid only while the destination names this series as its source. Names of other keys are
 * stored without the workspace prefix. */
struct rule_state { /* Written to the WAL verbatim. */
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
    bool made; /* False while the series is still being loaded. */
    bool frozen, head_unsaved;
    bool changed_names; /* Labels or links changed since the last commit. */
    bool has_source, can_undo;
    /* True for the stub that keeps an offloaded series in the label index (labels.h). */
    bool is_stand_in;
    uint32_t epoch;
    struct chunk **chunks; /* In time order. No chunk is empty. */
    uint32_t chunks_count, chunks_room;
    /* Retention has deleted samples before this time, even if it has since been lengthened. */
    int64_t lost_before;
    uint64_t samples; /* The count includes hidden samples. */
    union {
        /* If can_undo is set: the encoder state of the last chunk before its last sample. */
        struct coder undo;
        /* In the stub of an offloaded series: its last sample, with time -1 if it has none. */
        struct sample offloaded_last;
    };
    struct bytes labels; /* Alternating names and values, each with a length prefix (see ops.h). */
    uint32_t labels_count, rules_count;
    struct rule *rules;
    struct bytes source;
    size_t bytes;
    struct ops_resume resume;
    /* The following fields are maintained by labels.c. */
    struct posting *postings;  /* An array of labels_count + 1 postings. */
    struct label_index *index; /* NULL if the series is not in a label index. */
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
/* Returns the earliest time that retention does not hide. */
static inline int64_t series_floor(const struct series *s)
{
    const struct sample *last = series_last(s);
    int64_t retention = s->settings.retention;
    return last != NULL && retention > 0 && last->time > retention ? last->time - retention : 0;
}

/* Returns true if retention has removed no sample at or after `time`. */
static inline bool series_is_whole_from(const struct series *s, int64_t time)
{
    if (time < 0) time = 0;
    return time >= series_floor(s) && time >= s->lost_before;
}

/* ---- series.c: memory and samples. After RC_NOMEM the content is as it was. */

/* Like realloc() and free(), but they also keep the series' memory count up to date. */
MUST_CHECK void *series_try_resize(struct series *s, void *p, size_t old_bytes, size_t bytes);
void series_release(struct series *s, const void *p, size_t bytes);
/* *text, which the series owns, becomes a copy of `to`. */
MUST_CHECK enum rc series_set_text(struct series *s, struct bytes *text, struct bytes to);
void series_move_text(struct bytes *text); /* For compaction (shard/base/compact.h). */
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

/* ---- cursor.c: reading samples. A cursor is valid until the series changes. */

struct cursor {
    const struct series *series;
    const struct sample
        *extra; /* NULL, or an extra sample after all others: the open bucket, for LATEST. */
    int64_t floor;
    int64_t until;  /* An optional hint: decoding may stop at the first sample after this time. */
    uint32_t chunk; /* The chunk whose samples are decoded. */
    uint32_t count, at;
    struct sample samples[CHUNK_SAMPLES_MAX];
};
void cursor_open(struct cursor *c, const struct series *s, const struct sample *extra);
/* These functions move the cursor: to the first sample at or after a time, to the last at or before
 * it, or to the next or previous one. They return the sample, valid until the next move, or NULL.
 * After NULL, only the two that take a time may be called. */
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
/* For the time-weighted average: extends the summary to the bucket edge `time`, or starts an empty
 * one there, by interpolating between the samples around it. */
void cursor_draw_edge(struct cursor *c, struct summary *s, int64_t time);
bool series_find(const struct series *s, int64_t time, double *value_out);
uint64_t series_count(const struct series *s, int64_t from, int64_t to);

/* ---- effects.c */

enum series_op {
    SERIES_CREATE = 1, /* Payload: the settings and the labels. */
    SERIES_ALTER,      /* Payload: the settings and the labels. */
    SERIES_PUT,        /* Payload: a sample. */
    SERIES_REMOVE,     /* Payload: the first and last time to delete. */
    SERIES_CHUNK,      /* Payload: a struct chunk_head and the chunk's bytes. */
    SERIES_NEW_RULE,   /* Payload: a struct rule_state and the destination's name. */
    SERIES_SAVED_RULE, /* Payload: a struct rule_state and the destination's name. */
    SERIES_DROP_RULE,  /* Payload: the destination's name. */
    /* Payload: the old destination's name with a length prefix, then the new name. */
    SERIES_RENAME_RULE,
    SERIES_SET_SOURCE, /* Payload: the source's name. */
    SERIES_SAVED_SOURCE,
    SERIES_DROP_SOURCE,
    SERIES_LOST_BEFORE, /* Payload: a time. */
    /* RULED_PUT and RULED_REMOVE are PUT and REMOVE on a series with compaction rules. */
    SERIES_RULED_PUT,
    SERIES_RULED_REMOVE,
};
enum rc series_perform(struct engine_value *v, uint8_t op, struct bytes in);
/* Makes the empty series `to` a copy-on-write copy of `from`, on the same shard. They share
 * unchanged chunks. If it returns false, the caller frees `to`. */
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
/* Call before changing or freeing a chunk, or with NULL before any other change, so that a running
 * snapshot can save the old state. */
static inline void series_will_change(struct series *s, struct chunk *c)
{
    if (unlikely(s->frozen)) series__save_early(s, c);
}
bool series_save(struct engine_value *v, struct engine_cursor *cursor, struct buf *out);
void series_freeze(struct engine_value *v, bool on);
uint64_t series_digest(const struct engine_value *v);
bool series_digest_section(const struct engine_value *v, struct value_section *p);
op_wording series_word;
bool series_as_json(struct bytes effect, struct buf *out); /* Defined in changes.c. */

/* ---- compaction.c: the open buckets of rules */

/* Updates the rules' open buckets after `sample` was stored. `previous` is the former last sample,
 * and `replaced` the value that was overwritten. Either may be NULL. */
void rules_follow_put(struct series *s, struct sample sample, const struct sample *previous,
                      const double *replaced);
/* Returns the start of the rule's first bucket that is not closed. The series must have samples, or
 * the rule an open bucket. */
int64_t rule_newest(const struct series *s, const struct rule_state *r);
void rules_follow_removal(struct series *s, int64_t to);
/* Computes the destination's sample for the open bucket: the final one if `next` closes the bucket,
 * or the value so far if `next` is NULL. Returns false if there is nothing to write. */
bool rule_result(const struct rule_state *r, const struct sample *next, struct sample *out);
/* Like rule_result(), but for a closed bucket, which it recomputes from the series' samples. */
bool rule_recompute(const struct series *s, const struct rule_state *r, int64_t start,
                    struct sample *out);

#endif
