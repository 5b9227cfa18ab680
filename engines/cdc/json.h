/* engines/cdc/json.h: pieces of the JSON of change events. */
#ifndef MOON_CDC_JSON_H
#define MOON_CDC_JSON_H

#include "shard/base/buf.h"
#include "shard/base/num.h"

#define JSON_PUT(out, literal) buf_add(out, literal, sizeof(literal) - 1)
static inline void cdc_json_number(struct buf *out, uint64_t v)
{
    char *to = buf_room(out, NUM_I64_TEXT_MAX);
    out->len += num_format_u64(to, v);
}
/* A string if it is UTF-8, else {"_b64": …}. */
void cdc_json_bytes(struct buf *out, struct bytes data);

#endif
