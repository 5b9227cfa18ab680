/* cli/copy/site.h: the roles of the two sites of an import, as node/data/site stores them. Redis and
 * Moon 0.1.0 have no site roles, and for them an import relies on settings alone. */
#ifndef MOON_CLI_COPY_SITE_H
#define MOON_CLI_COPY_SITE_H

#include "cli/copy/sink.h"
#include "shard/base/ancestry.h"

#define SITE_UNNAMED "other" /* The site name used for a source that has no site roles. */
/* Begins the names of a standby's CDC slot and of its user at the source. */
#define STANDBY_PREFIX "moon-standby-"
struct site {
    bool is_kept, is_standby, is_closed, has_misnamed_letters;
    bool has_notes,
        has_places; /* It can be the source of a standby that resumes, or that standby. */
    bool resumes;   /* It is whole, and has its place in its source's changes. */
    uint64_t epoch, version;
    char name[48], peer[48];
};
struct site site_of(struct peer *p);
/* Reads the ancestry of the node's WAL, which is empty if the node tells none. */
void site_ancestry_of(struct peer *p, struct ancestry *out);
bool site_names_match(const char *a, const char *b);
/* Sends a SITE command that changes the role, and waits until all running members know the new
 * role. On false, the reason has been appended to `said`. */
bool site_change(const struct peer *like, const char *const *words, struct buf *said);
#define SITE_CHANGE(like, said, ...)                                                               \
    site_change(like, (const char *const[]){"SITE", __VA_ARGS__, NULL}, said)
/* Appends a description of the data that a standby lacks. `equal_ms` is that of its place, or 0.
 * One that is incomplete gives up the backups that it would take over. */
void site_report_missing(const struct peer *like, uint64_t equal_ms, struct buf *said);
/* Begins a standby's next epoch, and updates *site. `source` is its source's name, or NULL. */
bool site_resume(const struct peer *like, struct site *site, const char *source, struct buf *said);
/* Gives the standby the backup job of its source, unless it has its own for another URL. */
void site_copy_backup_job(struct peer *source, const struct peer *target);

/* ---- Functions that use a sink and store their failures in it. site_attach() does nothing with
 * epoch 0. */
void site_attach(struct sink *s, uint64_t epoch);
/* The same, and makes expiry and quotas let the writes of these connections pass. */
void site_attach_import(struct sink *s, uint64_t epoch);
/* Tells the primaries that they have all that the source had at that time. */
void site_report_lag(struct sink *s, double equal_s);
void site_note_gaps(struct sink *s, const struct slot_set *slots, bool are_gaps);
/* A precaution raises no alert, and later ones replace it. A target of 0.2 takes none. */
enum site_aside { SITE_KEEPS_NOTHING, SITE_PRECAUTION, SITE_KEEPS_ALL };
/* Makes every primary set a copy of its data files aside, and waits for that. */
void site_set_aside(struct sink *s, enum site_aside kind);

/* Copies the users of a Moon source to the target, except `default` and the one that moonctl uses.
 * `copied` holds the names from the last call, so that deletions are copied too. */
void site_copy_users(struct peer *source, const struct peer *target, uint64_t epoch,
                     struct buf *copied, struct buf *said);

#endif
