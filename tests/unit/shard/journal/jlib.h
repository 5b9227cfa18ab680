/* tests/unit/shard/journal/jlib.h: shared code of the WAL tests: a node's WALs on a simulated
 * machine, and a plain model of what was appended to them. */
#ifndef MOON_TESTS_JLIB_H
#define MOON_TESTS_JLIB_H

#include "shard/base/rng.h"
#include "shard/journal/journal.h"
#include "shard/journal/track.h"
#include "shard/journal/writer_priv.h"
#include "tests/sim/io_sim.h"

#define JLIB_LOGS_MAX 4u
#define JLIB_DIR "/data"

/* One appended WAL record. Its arguments follow from run, log and number. */
struct junit {
    /* These LSNs enclose the record. `begin` is the earliest position at which it or its frame can
     * start. */
    uint64_t begin, end;
    uint64_t txid, mask;
    int64_t at_us;  /* when its iteration ended, or INT64_MAX if it has not */
    uint32_t bytes; /* the size of its second argument */
    bool joined;
};
struct jlog {
    struct junit *record;
    uint32_t count, cap;
};
/* One run of the model: what was appended between one opening of the WALs and the next. */
struct jrun {
    uint32_t logs;
    struct jlog log[JLIB_LOGS_MAX];
};
struct jmodel {
    struct jrun *run;
    uint32_t count, cap;
};
void jmodel_free(struct jmodel *m);
struct jmodel jmodel_copy(const struct jmodel *m);
struct jrun *jmodel_add_run(struct jmodel *m, uint32_t logs);

struct jopen { /* This is one open log, with what it has reported. */
    struct journal *j;
    struct journal_tail tail; /* used only if jworld.tracks is set */
    uint64_t durable;
    uint32_t refusals;
    bool refusing;
    enum rc refuse_rc;
};
/* The open WALs of one node. */
struct jworld {
    struct io_sim *sim;
    struct io *io;
    struct timer_wheel *timers;
    struct journal_set *set;
    uint32_t logs;
    uint32_t segment_bytes;
    enum journal_fsync fsync;
    bool repair;
    bool tracks; /* The cut is tracked, as on a node. */
    struct journal_track *track;
    struct jopen log[JLIB_LOGS_MAX];
    struct buf why;
};
/* Takes ownership of the simulated machine. */
void jworld_init(struct jworld *w, struct io_sim *sim);
void jworld_free(struct jworld *w); /* Abandons the open logs, and frees the machine. */
struct journal_opts jworld_opts(const struct jworld *w, uint32_t logs);
/* The two steps of a start: recovery, and opening for writes. On failure nothing is left open, and
 * w->why has the reason. */
enum rc jworld_recover(struct jworld *w, uint32_t logs);
enum rc jworld_start(struct jworld *w);
/* Drops the logs without any I/O, as if the process had died. */
void jworld_abandon(struct jworld *w);
void jworld_close(struct jworld *w, bool clean);
/* Runs one turn of the reactor: completions, an iteration of every log, and timers. Waits at most
 * wait_us. */
void jworld_turn(struct jworld *w, int64_t wait_us);
/* Runs reactor turns until everything appended is durable, or until `us` have passed. */
bool jworld_settle(struct jworld *w, uint64_t us);

/* Appends the next test record to a WAL, and records it in the newest run of the model. */
void jmodel_append(struct jmodel *m, struct jworld *w, uint32_t log, uint32_t bytes, uint64_t txid,
                   uint64_t mask, bool joined);
/* Records that this log's iteration has ended. */
void jmodel_passed(struct jmodel *m, uint32_t log, int64_t now_us);

/* Counts the WAL records of a recovered set for each run and log of the model. The test fails
 * unless they come in order and exactly as they were appended. */
struct jfound {
    uint32_t *count; /* The index is run * JLIB_LOGS_MAX + log. */
    uint32_t runs;
    uint64_t records;
};
struct jreading { /* This is the ctx of jfound_record(). */
    const struct jmodel *m;
    struct jfound f;
    struct buf text;
};
void jreading_init(struct jreading *r, const struct jmodel *m, uint32_t runs);
/* The test fails unless the record is the next one of its log. */
bool jfound_record(void *ctx, const struct journal_record *u);
struct jfound jfound_read(struct jworld *w, const struct jmodel *m);
void jfound_free(struct jfound *f);
static inline uint32_t jfound_at(const struct jfound *f, uint32_t run, uint32_t log)
{
    return f->count[run * JLIB_LOGS_MAX + log];
}

/* A replay callback that only counts the records, in the uint64_t at ctx. */
bool jlib_count(void *ctx, const struct journal_record *u);
void jlib_args(uint32_t run, uint32_t log, uint32_t number, uint32_t bytes, struct buf *out);
uint16_t jlib_slot(struct rng *r, uint32_t log, uint32_t logs);

#endif
