/* cli/copy/import.h: what the files of `moonctl import` share. Only the main thread uses it. */
#ifndef MOON_CLI_COPY_IMPORT_H
#define MOON_CLI_COPY_IMPORT_H

#include "cli/copy/follower.h"
#include "cli/copy/site.h"
#include "cli/tag_rules.h"

/* This pub/sub channel on the target carries requests to the running `moonctl import follow`. */
#define IMPORT_CHANNEL "moonctl:import"
#define IMPORT_ANSWERS "moonctl:import:answers"

struct feed {                  /* One primary of the source that is being followed. */
    struct follower *follower; /* NULL if the import has a `standby`. */
    struct slot_set slots;
    struct peer peer; /* A connection for queries. */
    char host[256], id[41];
    bool is_of_cluster;
    bool has_left;          /* The node answers, but not as a member of the source. */
    bool had_given_up;      /* The follower had failed before the topology was last read. */
    uint64_t goal;          /* The end offset of the primary's stream at the time import.goal_s. */
    uint64_t end;           /* The end offset of the primary's stream at the last poll. */
    char last_trouble[600]; /* The follower's last error that was printed. */
};
struct standby;
struct import {
    struct tag_rules tag_rules; /* The source's hash tag rules. */
    struct peer source, target;
    bool replaces, replaces_live, skips_refused, cuts_over;
    bool from_cluster, from_moon;
    /* Both sites support standby.h. Otherwise each feed has a follower. */
    bool uses_wal, resumes;
    struct standby *standby;
    bool hurries;              /* Clients are waiting for a cutover. */
    struct buf source_members; /* Their addresses, each followed by a blank. */
    uint64_t equal_ms;         /* What standby_finish() has found in the target's place. */
    /* The source has become a cluster or a single node, or has other tag rules. */
    bool is_reshaped;
    /* This is a failback: the source was the target's standby, and was promoted. */
    bool is_way_back;
    /* The target's keys are not a copy of the source's, so it sets its files aside first. */
    bool sets_aside;
    struct site from, to;
    /* The target's site epoch during this import, or 0 if it does not support site roles. */
    uint64_t epoch;
    /* The latest time as of which the target has all of the source's data. */
    _Atomic double equal_s;
    double goal_s;
    /* `source` has been silent or out of touch, so until then the primaries are asked first. */
    double source_due_s;
    struct buf users;       /* The names of the users that were copied. */
    struct buf feeds;       /* An array of pointers to struct feed. */
    struct slot_set copied; /* The slots of which the target may have keys. */
    /* The number of commands that the target refused, summed over the followers that have ended. */
    uint64_t refused;
};
#define EACH_FEED(f, im)                                                                           \
    for (struct feed **at_ = (void *)(im)->feeds.data, *f;                                         \
         at_ != NULL && (uint8_t *)at_ < (im)->feeds.data + (im)->feeds.len && (f = *at_) != NULL; \
         at_++)

/* ---- Initial checks (survey.c). Prints what cannot be imported, and refuses a source or target
 * that cannot work. */
enum cli_exit import_survey(struct import *im);
/* Checks the sites for `moonctl cluster set --follow`, and makes the target a standby. *source then has
 * the login for the job. Prints any error. */
enum cli_exit import_prepare_job(struct target *source, const struct peer *target,
                                 bool replaces_live, bool yes, bool dry_run);
/* Notes whether the source is a cluster, and what follows from that. No follower may be running. */
void import_take_shape(struct import *im, bool is_cluster);

/* ---- Following the source's primaries (feeds.c) */
/* Reads the source's topology, and starts, redirects and ends followers. Returns true if none had
 * to be started or ended. If it sets `is_reshaped`, `source` is a node of the new shape. */
bool feeds_follow_topology(struct import *im);
bool feed_connect(struct feed *f);
#define FEEDS_OTHER_DATA                                                                           \
    "the source no longer has the data that the target is a copy of. The target keeps its keys: "  \
    "promote it with `moonctl import cutover --force`, or give --replace-live"
/* Returns a connection to any node of the source, or NULL. */
struct peer *feeds_reach_source(struct import *im);
/* True if the source's slots have gone to nodes that the import has never heard of. */
bool feeds_have_all_left(struct import *im);
void feeds_stop(struct import *im);
/* Returns the bytes of the source's streams that the target lacks, or UINT64_MAX if some primary is
 * not being followed now. */
uint64_t feeds_lag(struct import *im);
/* The same, and also advances `equal_s`. */
uint64_t feeds_track(struct import *im);
/* Appends a status line for each followed primary, as of the last feeds_lag(). */
void feeds_describe(struct import *im, struct buf *out);
/* Sets import-mode on all members of the target that can be reached. Returns false if some could
 * not. */
bool import_set_mode(const struct peer *target, const char *value);

/* ---- Ending an import (cutover.c). Both functions append their report to `said`. If
 * import_cut_over() fails, the source takes writes again. */
enum cli_exit import_cut_over(struct import *im, bool compares_all, struct buf *said);
enum cli_exit import_break_off(struct import *im, struct buf *said);

#endif
