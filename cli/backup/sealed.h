/* cli/backup/sealed.h: the users and settings of an encrypted backup, which hold passwords and their hashes. The node encrypts
 * them, because moonctl needs no key to make a backup. They are then one line: "sealed" and base64. */
#ifndef MOON_BACKUP_SEALED_H
#define MOON_BACKUP_SEALED_H

#include "cli/peer.h"

/* Caches the last plain lines and their ciphertext. The same lines then give the same result, so an
 * archive sees that nothing has changed. */
struct sealing {
    struct buf plain, sealed;
};
/* Replaces the lines by their ciphertext if the node uses encryption at rest. A refusal is stored
 * as the connection's failure. */
void sealed_make(struct peer *node, struct sealing *last, struct buf *lines);
void sealed_forget(struct sealing *last);
/* Replaces encrypted lines by the plain ones. Returns false if key_file is NULL or lacks their
 * key. */
MUST_CHECK bool sealed_open(struct buf *lines, const char *key_file);
bool sealed_is(const struct buf *lines);

#endif
