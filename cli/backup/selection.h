/* cli/backup/selection.h: which keys a restore takes, by a pattern or from a list, and which of
 * the restored keys the target has already. Those are its conflicts. */
#ifndef MOON_CLI_BACKUP_SELECTION_H
#define MOON_CLI_BACKUP_SELECTION_H

#include "cli/copy/sink.h"

struct selection {
    const char *pattern, *list_file; /* With neither, every key is selected. */
    struct buf text, list;           /* The file, and its keys in order. */
    struct buf existing;             /* The sorted hashes of the target's keys. */
    uint64_t conflicts;
};
static inline bool selection_is_some(const struct selection *s)
{
    return s->pattern != NULL || s->list_file != NULL;
}
enum cli_exit selection_open(struct selection *s); /* Reads the list. Prints why that fails. */
void selection_free(struct selection *s);
bool selection_has(const struct selection *s, struct bytes key);
/* Like sink_scan(), for the selected keys with that prefix. */
uint64_t selection_scan(const struct selection *s, struct sink *sink, struct bytes prefix,
                        sink_deletes *deletes, void *ctx);

/* Remembers the target's keys, before any is restored. */
void selection_note_target(struct selection *s, struct sink *target, struct bytes prefix);
bool selection_is_conflict(const struct selection *s, uint32_t db, struct bytes key);
/* Notes a key that the backup has, and names it if it is a conflict. Only the first hundred are
 * named, unless `names_all` is set. */
void selection_note_key(struct selection *s, uint32_t db, struct bytes key, bool names_all);
/* Names the keys of the list that the backup lacks. */
void selection_report(const struct selection *s, bool names_all);

#endif
