/* cli/backup/sealed.h: the users and settings of an encrypted backup, which hold passwords and their hashes. The node encrypts
 * them, because moonctl needs no key to make a backup. They are then one line: "sealed" and base64. */
#ifndef MOON_BACKUP_SEALED_H
#define MOON_BACKUP_SEALED_H

#include "cli/peer.h"

/* The last lines and what became of them. The same lines give the same result, so that an archive sees that nothing has changed. */
struct sealing {
    struct buf plain, sealed;
};
/* Replaces the lines if the node encrypts what it writes. If it then refuses, that is the peer's failure. */
void sealed_make(struct peer *node, struct sealing *last, struct buf *lines);
void sealed_forget(struct sealing *last);
/* Replaces sealed lines by the plain ones. False: the file, which may be NULL, lacks their key. */
MUST_CHECK bool sealed_open(struct buf *lines, const char *key_file);
bool sealed_is(const struct buf *lines);

#endif
