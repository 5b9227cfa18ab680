/* cli/backup/load.h: the snapshots of a backup's parts, written into a target. Keys come first. Indexes, quotas and retention rules
 * follow, so that the restore itself is neither refused nor recorded; the history of the keys comes last. Failures stick to the sink
 * or to the connection of the snapshot. */
#ifndef MOON_CLI_BACKUP_LOAD_H
#define MOON_CLI_BACKUP_LOAD_H

#include <stdio.h>

#include "cli/copy/sink.h"

struct load {
    /* Set by the caller. */
    struct sink *sink;
    struct bytes prefix;     /* of the keys that are wanted */
    bool of_workspace;       /* The prefix is one, whose definitions are wanted too. */
    bool merges;             /* Keys of the target stay. */
    bool replaces;           /* Definitions of the target go. */
    bool repeats;            /* An earlier attempt has written some of this. */
    bool owns_rules;         /* That attempt has made the target's retention rules. */
    void (*tick)(void *ctx); /* It is called now and then. */
    void *tick_ctx;
    FILE *spool;       /* an empty file, for history */
    uint64_t expected; /* keys, for the progress; 0: not known */
    /* The result. */
    uint64_t sent, definitions, entries;
    bool
        kept_history; /* The target records history of these keys itself, so that of the backup was left out. */

    struct buf fields, args, expiries;
    int64_t *slot_horizon_ms; /* For each slot; 0 unless a migration has cut its history short. */
    bool has_part, has_crossing_rule;
    double begun_s;
};
void load_begin(struct load *l);
/* Deletes the target's indexes and libraries. */
void load_drop_definitions(struct sink *s);

struct load_part {
    struct peer *scratch;
    const struct slot_set *slots;
    struct snapshot snapshot;
    bool is_first, is_open;
};
/* Takes turns between the parts, so that their scratch nodes and the target's groups all work at once. If the sink fails, the load is
 * as it was before, and the same parts can be given again. */
void load_parts(struct load *l, struct load_part *parts, size_t count);
void load_start_over(struct load *l);
void load_finish(struct load *l);
uint64_t
load_count_volatile(const struct load *l); /* keys that were sent and may have expired by now */
void load_free(struct load *l);
/* Users that the target lacks, except `default`; with a workspace's id only those of that workspace. Returns how many. */
uint32_t load_users(struct sink *s, struct bytes lines, const char *workspace);
uint32_t load_settings(struct sink *s, struct bytes lines);

#endif
