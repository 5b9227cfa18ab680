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
    NOTE_PROVEN,   /* When a trial restore last succeeded. */
    NOTE_DISPROVEN,   /* When a trial restore last failed. */
    NOTE_GAP,         /* When the archive last left a gap. */
    NOTE_RESTORING,   /* The number that moonctl has given an unfinished restore into this node. */
    NOTE_COPIED_TICK, /* The last tick of the group's change stream at the end of the last copy. */
                      /* These are the fields of struct steady_memory. */
    NOTE_LEAD,
    NOTE_LEAD_SINCE,
    NOTE_DOUBT_FROM,
    NOTE_DOUBT_UNTIL,
    NOTES
};
void notes_load(const char *dir);
int64_t note_get(enum note which); /* Times are stamps (shard/base/steady.h); 0 is never. */
/* Does not block: a background thread writes the file. */
void note_set(enum note which, int64_t us);
/* Updates NOTE_UNLOGGED, and returns true if it is set. A node that last ran with `appendonly no`
 * has no WAL to miss, so the note stays until its first WAL holds the group's data. */
bool note_unlogged(bool has_data);

#endif
