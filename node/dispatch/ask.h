/* node/dispatch/ask.h: a search sees all documents of a commit or none. Shards answer at different moments, so a search that
 * such a commit overtook is repeated, and further ones wait for it. While they wait no other search is overtaken, so neither
 * side starves. Any thread may call these. */
#ifndef MOON_NODE_DISPATCH_ASK_H
#define MOON_NODE_DISPATCH_ASK_H

#include <stdbool.h>
#include <stdint.h>

/* Several documents were committed; the caller still holds their shards. */
void ask_note_commit(void);
bool ask_holds_commits(void);
/* Grows whenever the last repeated search ends. */
uint64_t ask_releases(void);

#endif
