/* node/data/persistence/notes.h: a few timestamps that survive restarts, kept in the file `notes` in
 * the data directory. Any thread may use them. */
#ifndef MOON_NODE_DATA_PERSISTENCE_NOTES_H
#define MOON_NODE_DATA_PERSISTENCE_NOTES_H

#include <stdbool.h>
#include <stdint.h>

enum note {
    NOTE_COPIED,   /* When the data was last copied from another node; INT64_MAX during the copy. */
    NOTE_BACKUP,   /* The time of the last backup. */
    NOTE_ARCHIVED, /* The time up to which the WAL is archived. */
    /* The time since which this cluster member has run without a WAL; 0 while it has one. */
    NOTE_UNLOGGED,
    NOTE_PROVEN,    /* When a trial restore last succeeded. */
    NOTE_DISPROVEN, /* When a trial restore last failed. */
    NOTE_GAP,       /* When the WAL archive last had a gap. */
    NOTE_RESTORING, /* The number that moonctl has given an unfinished restore into this node. */
    /* The last tick (position marker) of the group's change stream when this node last finished
     * copying data from another node. */
    NOTE_COPIED_TICK,
    /* The next four notes store the fields of struct steady_memory (shard/base/steady.h). */
    NOTE_LEAD,
    NOTE_LEAD_SINCE,
    NOTE_DOUBT_FROM,
    NOTE_DOUBT_UNTIL,
    /* When this node last turned from a replica into a primary, and when it then ceased to be one.
     * The second is 0 while it is a primary. */
    NOTE_PROMOTED,
    NOTE_DEMOTED,
    NOTES
};
void notes_load(const char *dir);
/* Returns a note's value. Times are WAL timestamps (shard/base/steady.h); 0 means never. */
int64_t note_get(enum note which);
/* Does not block: a background thread writes the file. */
void note_set(enum note which, int64_t us);
/* Waits until the file has all changes, for a few seconds at most. */
void notes_flush(void);
/* Updates NOTE_UNLOGGED, and returns true if it is set. A node that last ran with `appendonly no`
 * has not lost a WAL, since it had none. So the note stays set until its first WAL holds the
 * group's data. */
bool note_unlogged(bool has_data);

#endif
