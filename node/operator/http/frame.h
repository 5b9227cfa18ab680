/* node/operator/http/frame.h: the server's side of WebSocket frames (RFC 6455), without extensions. It
 * keeps no state. */
#ifndef MOON_NODE_OPERATOR_HTTP_FRAME_H
#define MOON_NODE_OPERATOR_HTTP_FRAME_H

#include "shard/base/buf.h"

enum ws_opcode {
    WS_CONTINUATION = 0,
    WS_TEXT = 1,
    WS_BINARY = 2,
    WS_CLOSE = 8,
    WS_PING = 9,
    WS_PONG = 10
};
enum ws_parsed { WS_WHOLE, WS_PARTIAL, WS_MALFORMED, WS_TOO_BIG };
struct ws_frame {
    uint8_t opcode;
    bool last; /* The frame is the last of its message. */
    struct bytes payload;
    size_t wire_bytes;
};

/* Parses the frame at the start of `in`. A whole frame is unmasked in place. */
enum ws_parsed ws_frame_parse(uint8_t *in, size_t len, size_t payload_max, struct ws_frame *out);
void ws_frame_add(struct buf *out, enum ws_opcode opcode, struct bytes payload);
void ws_fragment_add(struct buf *out, enum ws_opcode opcode, bool last, struct bytes payload);

#endif
