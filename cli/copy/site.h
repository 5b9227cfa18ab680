/* cli/copy/site.h: the roles of the two sites of an import, as node/site keeps them. Redis and
 * version 0.1.0 keep none, and for them an import relies on settings alone. */
#ifndef MOON_CLI_COPY_SITE_H
#define MOON_CLI_COPY_SITE_H

#include "cli/copy/sink.h"

#define SITE_UNNAMED "other" /* The name of a source that keeps no roles. */
struct site {
    bool is_kept, is_standby, is_closed;
    uint64_t epoch;
    char name[48], peer[48];
};
struct site site_of(struct peer *p);
bool site_names_match(const char *a, const char *b);
/* Sends a SITE command that changes the role, and waits until the members that are up know it.
 * On false, the reason has been appended to `said`. */
bool site_change(const struct peer *like, const char *const *words, struct buf *said);
#define SITE_CHANGE(like, said, ...)                                                               \
    site_change(like, (const char *const[]){"SITE", __VA_ARGS__, NULL}, said)
/* Appends what a standby lacks. */
void site_report_missing(const struct peer *like, struct buf *said);

/* ---- These use a sink, and their failures stick to it. With epoch 0 the first does nothing. */
void site_attach(struct sink *s, uint64_t epoch);
void site_note_gaps(struct sink *s, const struct slot_set *slots, bool are_gaps);
void site_set_aside(struct sink *s); /* Returns when every primary has set its files aside. */

/* Gives the target the users of a Moon source, except `default` and the one that moonctl uses.
 * `copied` holds the names of the last call, so that deletions come along too. */
void site_copy_users(struct peer *source, const struct peer *target, uint64_t epoch,
                     struct buf *copied, struct buf *said);

#endif
