/* node/persistence/notes.h: a few timestamps that survive restarts, kept in the file `notes` in
 * the data directory. Any thread may use them. */
#ifndef MOON_NODE_PERSISTENCE_NOTES_H
#define MOON_NODE_PERSISTENCE_NOTES_H

#include <stdint.h>

enum note {
    NOTE_COPIED,   /* When the data was last copied from another node; INT64_MAX during the copy. */
    NOTE_BACKUP,   /* The time of the last backup. */
    NOTE_ARCHIVED, /* The time up to which the WAL is archived. */
    NOTES
};
void notes_load(const char *dir);
int64_t note_get(enum note which); /* Returns µs since 1970, or 0 for never. */
/* Does not block: a background thread writes the file. */
void note_set(enum note which, int64_t us);

#endif
