/* node/operator/http/pieces.h: bytes that wait to be sent. They lie in small pieces, so they take little
 * more memory than their length, and give it back as they go. */
#ifndef MOON_NODE_OPERATOR_HTTP_PIECES_H
#define MOON_NODE_OPERATOR_HTTP_PIECES_H

#include "shard/base/buf.h"

struct http_pieces { /* It starts zeroed. */
    struct http_piece *first, *last;
    size_t len;
};
void http_pieces_add(struct http_pieces *all, struct bytes more);
/* Drops all but the first `len` bytes. With 0, that frees everything. */
void http_pieces_cut(struct http_pieces *all, size_t len);
/* Moves the first piece into `out`, which must be empty. Returns false if there is none. */
bool http_pieces_take(struct http_pieces *all, struct buf *out);

#endif
