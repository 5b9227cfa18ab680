/* node/operator/http/strict.h: checks for the rules of RFC 9112 that http-parser does not enforce. The
 * checks see the same bytes as the parser, on the HTTP connection's thread, and a request that
 * fails one is refused before it is used. So a proxy in front and this port cannot disagree on
 * where a request ends. */
#ifndef MOON_NODE_OPERATOR_HTTP_STRICT_H
#define MOON_NODE_OPERATOR_HTTP_STRICT_H

#include "shard/base/bytes.h"

struct http_fault {
    int status; /* The HTTP status; 0 if there is no fault. */
    const char *why;
};

/* `head` is the request line and the fields. */
struct http_fault http_check_head(struct bytes head);

struct http_chunks { /* The state of the check of a chunked body. It must start zeroed. */
    enum {
        CHUNK_START,
        CHUNK_SIZE,
        CHUNK_EXTENSION,
        CHUNK_SIZE_LF,
        CHUNK_DATA,
        CHUNK_DATA_CR,
        CHUNK_DATA_LF,
        CHUNK_TRAILER_START,
        CHUNK_TRAILER,
        CHUNK_TRAILER_LF,
        CHUNK_END_LF,
        CHUNK_END
    } state;
    uint64_t left;
    uint32_t extra_bytes; /* Bytes of chunk extensions and trailers. */
};
/* Checks the next bytes of the body. Returns false if the framing is wrong. */
bool http_check_chunks(struct http_chunks *c, struct bytes bytes);

#endif
