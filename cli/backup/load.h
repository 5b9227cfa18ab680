/* cli/backup/load.h: writes the snapshots of a backup's parts into a target. Keys come first.
 * Indexes, quotas and retention rules follow, so that the restore's own writes are neither refused
 * nor recorded as history. The keys' history comes last. Failures are stored in the sink or in the
 * snapshot's connection. */
#ifndef MOON_CLI_BACKUP_LOAD_H
#define MOON_CLI_BACKUP_LOAD_H

#include <stdio.h>

#include "cli/backup/selection.h"

struct load {
    /* The caller sets the following fields. */
    struct sink *sink;
    struct bytes prefix;         /* Only keys with this prefix are restored. */
    struct selection *selection; /* If it takes only some keys, nothing else is restored. */
    bool is_dry;                 /* The keys are counted, and nothing is sent. */
    bool of_workspace;       /* The prefix is a workspace's, whose definitions are restored too. */
    bool merges;             /* The target's existing keys are kept. */
    bool replaces;           /* The target's definitions are deleted. */
    bool repeats;            /* An earlier attempt has already written some of the data. */
    bool owns_rules;         /* An earlier attempt created the target's retention rules. */
    void (*tick)(void *ctx); /* Called periodically during the load. */
    void *tick_ctx;
    FILE *spool;       /* An empty temporary file that buffers the history entries. */
    uint64_t expected; /* The expected number of keys, for progress reports; 0 if unknown. */
    /* The following fields are results. */
    uint64_t sent, definitions, entries;
    /* The target already records history for these keys, so the backup's history was left out. */
    bool kept_history;
    bool has_misnamed_letters; /* See cli/copy/dead_letters.h. */

    struct buf fields, args, expiries;
    /* The start of each slot's usable history; 0 unless a migration has shortened it. */
    int64_t *slot_horizon_ms;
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
    bool
        has_same_rules; /* The source and the target have the same tag rules, and so the same slots. */
};
/* Loads the parts in alternating batches, so that their scratch nodes and the target's groups all
 * work at once. If the sink fails, `l` is reset, and the same parts can be loaded again. */
void load_parts(struct load *l, struct load_part *parts, size_t count);
void load_start_over(struct load *l);
void load_finish(struct load *l);
/* Returns the number of keys that were sent and may have expired by now. */
uint64_t load_count_volatile(const struct load *l);
void load_free(struct load *l);
/* Creates the users that the target lacks, except `default`. Given a workspace's id, it creates
 * only that workspace's users. Returns their number. */
uint32_t load_users(struct sink *s, struct bytes lines, const char *workspace);
uint32_t load_settings(struct sink *s, struct bytes lines);

#endif
