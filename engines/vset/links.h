/* engines/vset/links.h: the links of a set's graph in checkpoints, dumps and full syncs, so that
 * loading need not rebuild the graph. They are only a hint, as for search indexes
 * (engines/search/vector/saved.h). They are encoded as the attributes of a nonexistent element, so
 * older versions ignore them. */
#ifndef MOON_VSET_LINKS_H
#define MOON_VSET_LINKS_H

#include "engines/vset/set.h"

#define VSET_LINKS_NAME BYTES_LIT("\0moon:links\0\x9e\x37\x79\xb9\x7f\x4a\x7c\x15")

/* Appends an effect with the links of some elements. *cursor is 0 at first. Returns false, and appends nothing, after the last. */
bool vset_links_save(struct vset *s, uint64_t *cursor, struct buf *out);
/* Accepts a piece of links that vset_links_save() wrote. The bytes are untrusted and may be
 * anything. */
void vset_links_take(struct vset *s, struct bytes piece);
/* Installs the saved links once the index has all elements, provided that their count matches the
 * saved one. Returns true if it installed them. */
bool vset_links_restore(struct vset *s);
void vset_links_drop(struct vset *s);

#endif
