/* shard/base/base64.h: base64 with the standard alphabet (RFC 4648). */
#ifndef MOON_BASE_BASE64_H
#define MOON_BASE_BASE64_H

#include "shard/base/buf.h"

void base64_encode(struct buf *out, struct bytes data);
/* Appends the decoded bytes. Padding is optional and line breaks are skipped. Returns false if the
 * text is not base64. */
MUST_CHECK bool base64_decode(struct buf *out, struct bytes text);

#endif
