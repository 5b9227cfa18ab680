/* node/operator/http/frame.c: parses and writes WebSocket frames. A frame consists of a byte with FIN,
 * three reserved bits and the opcode; a byte with the mask bit and a length, or 126 or 127; a
 * longer length in 0, 2 or 8 bytes; the mask; and the payload. */
#include "node/operator/http/frame.h"

#define FIN 0x80
#define RESERVED 0x70
#define MASKED 0x80
#define MASK_BYTES 4u
#define SHORT_MAX 125u

enum ws_parsed ws_frame_parse(uint8_t *in, size_t len, size_t payload_max, struct ws_frame *out)
{
    if (len < 2) return WS_PARTIAL;
    *out = (struct ws_frame){.opcode = in[0] & 0x0f, .last = in[0] & FIN};
    uint64_t size = in[1] & 0x7f;
    if ((in[0] & RESERVED) || !(in[1] & MASKED)) return WS_MALFORMED;
    if ((out->opcode & 7) > WS_BINARY) return WS_MALFORMED;
    if (out->opcode >= WS_CLOSE && (!out->last || size > SHORT_MAX)) return WS_MALFORMED;
    size_t size_bytes = size == 127 ? 8 : size == 126 ? 2 : 0, head = 2 + size_bytes + MASK_BYTES;
    if (len < head) return WS_PARTIAL;
    if (size_bytes > 0) size = 0;
    for (size_t i = 0; i < size_bytes; i++)
        size = size << 8 | in[2 + i];
    if (size >> 63 != 0 || (size_bytes == 2 && size <= SHORT_MAX) ||
        (size_bytes == 8 && size <= UINT16_MAX))
        return WS_MALFORMED; /* RFC 6455 requires the shortest encoding of the length. */
    if (out->opcode < WS_CLOSE && size > payload_max) return WS_TOO_BIG;
    if (len - head < size) return WS_PARTIAL;
    const uint8_t *mask = in + head - MASK_BYTES;
    for (size_t i = 0; i < size; i++)
        in[head + i] ^= mask[i % MASK_BYTES];
    out->payload = bytes_view(in + head, size);
    out->wire_bytes = head + size;
    return WS_WHOLE;
}

void ws_frame_add(struct buf *out, enum ws_opcode opcode, struct bytes payload)
{
    ws_fragment_add(out, opcode, true, payload);
}

void ws_fragment_add(struct buf *out, enum ws_opcode opcode, bool last, struct bytes payload)
{
    size_t size_bytes = payload.len > UINT16_MAX ? 8 : payload.len > SHORT_MAX ? 2 : 0;
    buf_add_byte(out, (uint8_t)((last ? FIN : 0) | opcode));
    buf_add_byte(out, (uint8_t)(size_bytes == 8 ? 127 : size_bytes == 2 ? 126 : payload.len));
    for (size_t i = size_bytes; i > 0; i--)
        buf_add_byte(out, (uint8_t)(payload.len >> 8 * (i - 1)));
    buf_add_bytes(out, payload);
}
