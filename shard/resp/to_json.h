/* shard/resp/to_json.h: replies written as JSON without loss, for the admin port and moonctl. The mapping is in
 * docs/reference/admin-port.md. All functions append. */
#ifndef MOON_RESP_TO_JSON_H
#define MOON_RESP_TO_JSON_H

#include "shard/base/buf.h"
#include "shard/resp/value.h"

/* Appends a JSON string. Bytes that are not UTF-8 become U+FFFD. */
void to_json_text(struct buf *out, struct bytes text);
void to_json_escaped(struct buf *out, struct bytes text); /* The same without the quotes. */
/* Appends a JSON string if the data is UTF-8, and otherwise {"base64": …}. */
void to_json_bytes(struct buf *out, struct bytes data);
void to_json_reply(struct buf *out, const struct resp_value *reply);

#endif
