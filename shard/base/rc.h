/* shard/base/rc.h: the result codes of all modules, generated from the X-macro list in rc.def, and
 * their texts. */
#ifndef MOON_BASE_RC_H
#define MOON_BASE_RC_H

#define X(name, text) RC_##name,
enum rc {
#include "shard/base/rc.def"
    RC_COUNT
};
#undef X

/* Static text, never NULL. */
const char *rc_text(enum rc rc);
/* Returns the result code closest to a negative errno, as io_uring and our system call wrappers
 * return it. */
enum rc rc_from_errno(int negative_errno);

#endif
