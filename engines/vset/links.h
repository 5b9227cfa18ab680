/* engines/vset/links.h: the links of a set's graph in checkpoints, dumps and full syncs, so that loading need not search for them
 * again. They are a hint, as for search indexes (engines/search/vector/saved.h). They travel as the attributes of an element that the
 * set does not have, which versions that do not know them ignore. */
#ifndef MOON_VSET_LINKS_H
#define MOON_VSET_LINKS_H

#include "engines/vset/set.h"

#define VSET_LINKS_NAME BYTES_LIT("\0moon:links\0\x9e\x37\x79\xb9\x7f\x4a\x7c\x15")

/* Appends an effect with the links of some elements. *cursor is 0 at first. Returns false, and appends nothing, after the last. */
bool vset_links_save(struct vset *s, uint64_t *cursor, struct buf *out);
/* Takes what vset_links_save() wrote as attributes, or any other bytes. */
void vset_links_take(struct vset *s, struct bytes piece);
/* Once the index has all elements, gives it the links, if as many elements have come as were saved.
 * Returns true if it has got them. */
bool vset_links_restore(struct vset *s);
void vset_links_drop(struct vset *s);

#endif
