/* engines/json/document.h: declarations shared by the JSON key type and its commands. */
#ifndef MOON_JSON_DOCUMENT_H
#define MOON_JSON_DOCUMENT_H

#include "engines/json/edit.h"
#include "engines/json/json.h"
#include "shard/rdb/form.h"

/* Returns true if there is memory for an effect of this size. */
bool json_may_apply(size_t effect_bytes);
/* Returns false if the edits end in a damaged one. Those before it are applied. */
bool json_apply_edits(struct engine_value *document, struct json_edits all);

/* Reads the text into an empty document. On failure `in` has the cause. */
MUST_CHECK bool json_load(struct rdb_in *in, struct rdb_text text, struct engine_value *document);
extern const struct rdb_form json_form;
bool json_as_commands(struct bytes effect, struct engine_commands *to);

/* Appends one CBOR value (RFC 8949) as JSON text. Returns false if it is damaged, or JSON has no
 * such value. */
MUST_CHECK bool json_text_of_cbor(struct bytes cbor, struct buf *out);
float json_from_half(uint16_t bits);

#endif
