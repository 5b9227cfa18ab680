/* engines/cdc/json.h: helpers that write the JSON of change events. */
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
/* Appends a member to a JSON object that is already open. */
void cdc_json_field(struct buf *out, const char *name, int64_t v);
void cdc_json_double(struct buf *out, double v); /* A number that is not finite becomes a string. */
/* Ends an array or object in which a comma follows each item. */
void cdc_json_close(struct buf *out, char bracket);
/* Appends a string if the data is UTF-8, or else {"_b64": …}. */
void cdc_json_bytes(struct buf *out, struct bytes data);

#endif
