/* node/persistence/notes.h: a few times that a node remembers between starts, in the file `notes` of its directory. Any thread. */
#ifndef MOON_NODE_PERSISTENCE_NOTES_H
#define MOON_NODE_PERSISTENCE_NOTES_H

#include <stdint.h>

enum note {
    NOTE_COPIED,   /* the data last became a copy of another node's; INT64_MAX while that lasts */
    NOTE_BACKUP,   /* the moment of the last backup */
    NOTE_ARCHIVED, /* up to when the WAL is archived */
    NOTES
};
void notes_load(const char *dir);
int64_t note_get(enum note which);          /* in µs since 1970; 0: never */
void note_set(enum note which, int64_t us); /* does not block: a thread writes the file */

#endif
