/* cli/copy/import.h: what the files of `moonctl import` share. All of it is the main thread's. */
#ifndef MOON_CLI_COPY_IMPORT_H
#define MOON_CLI_COPY_IMPORT_H

#include "cli/copy/follower.h"
#include "cli/copy/site.h"
#include "cli/tag_rules.h"

/* This channel of the target carries requests to the moonctl that follows. */
#define IMPORT_CHANNEL "moonctl:import"
#define IMPORT_ANSWERS "moonctl:import:answers"

struct feed { /* A primary of the source that has slots. */
    struct follower *follower;
    struct peer peer; /* A connection for queries. */
    char host[256], id[41];
    bool has_slots;
    uint64_t goal;          /* The end of its stream at the time import.goal_s. */
    uint64_t end;           /* The end of its stream, when it was last asked. */
    char last_trouble[600]; /* The follower's last error that was printed. */
};
struct import {
    struct tag_rules tag_rules; /* The source's. */
    struct peer source, target;
    bool replaces, replaces_live, skips_refused, cuts_over;
    bool from_cluster, from_moon;
    bool is_tracked;  /* The source's streams say how its slots move (tracker.h). */
    bool is_way_back; /* The source was promoted as the standby of the target. */
    bool sets_aside;  /* The target's keys are not a copy of the source's. */
    struct site from, to;
    uint64_t epoch; /* The target's epoch while this import follows, or 0 if it keeps no roles. */
    _Atomic double equal_s; /* The target has all that the source had at this time. */
    double goal_s;
    struct buf users;       /* The names of those that were copied. */
    struct buf feeds;       /* An array of pointers to struct feed. */
    struct slot_set copied; /* The slots of which the target may have keys. */
    /* The commands that were refused, counted by followers that have ended. */
    uint64_t refused;
};
#define EACH_FEED(f, im)                                                                           \
    for (struct feed **at_ = (void *)(im)->feeds.data, *f;                                         \
         at_ != NULL && (uint8_t *)at_ < (im)->feeds.data + (im)->feeds.len && (f = *at_) != NULL; \
         at_++)

/* ---- survey.c: prints what will not come along. Refuses a source or a target that cannot work. */
enum cli_exit import_survey(struct import *im);

/* ---- feeds.c */
/* Reads the source's topology, and starts, redirects and ends followers. Returns whether none had to be started or ended. */
bool feeds_follow_topology(struct import *im);
struct peer *feeds_reach_source(struct import *im); /* Returns any node of it, or NULL. */
void feeds_stop(struct import *im);
/* Bytes of the source's streams that the target lacks. UINT64_MAX: a primary is not being followed at the moment. */
uint64_t feeds_lag(struct import *im);
/* Appends a line for each feed, as of the last feeds_lag(). */
void feeds_describe(struct import *im, struct buf *out);
/* Sets import-mode on all members of the target that can be reached. Returns false if some could
 * not. */
bool import_set_mode(const struct peer *target, const char *value);

/* ---- cutover.c. Both append their report to `said`. After a failure of the first the source takes writes again. */
enum cli_exit import_cut_over(struct import *im, bool compares_all, struct buf *said);
enum cli_exit import_break_off(struct import *im, struct buf *said);

#endif
