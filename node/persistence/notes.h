/* node/persistence/notes.h: a few timestamps that survive restarts, kept in the file `notes` in
 * the data directory. Any thread may use them. */
#ifndef MOON_NODE_PERSISTENCE_NOTES_H
#define MOON_NODE_PERSISTENCE_NOTES_H

#include <stdbool.h>
#include <stdint.h>

enum note {
    NOTE_COPIED,   /* When the data was last copied from another node; INT64_MAX during the copy. */
    NOTE_BACKUP,   /* The time of the last backup. */
    NOTE_ARCHIVED, /* The time up to which the WAL is archived. */
    NOTE_UNLOGGED, /* Since when a member of a cluster has kept no WAL; 0 while it keeps one. */
    NOTES
};
void notes_load(const char *dir);
int64_t note_get(enum note which); /* Returns µs since 1970, or 0 for never. */
/* Does not block: a background thread writes the file. */
void note_set(enum note which, int64_t us);
/* Updates NOTE_UNLOGGED, and returns true if it is set. A node that last ran with `appendonly no`
 * has no WAL to miss, so the note stays until its first WAL holds the group's data. */
bool note_unlogged(bool has_data);

#endif
