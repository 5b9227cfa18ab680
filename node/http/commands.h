/* node/http/commands.h: commands as the admin port gets them: JSON arrays. */
#ifndef MOON_NODE_HTTP_COMMANDS_H
#define MOON_NODE_HTTP_COMMANDS_H

#include <jansson.h>

#include "shard/base/buf.h"

struct http_command {
    const char *name;      /* in the registry, as "config|set"; "" if it is unknown */
    uint32_t argc, traits; /* enum cmd_trait */
    bool subscribes;       /* or unsubscribes: it is answered by pushes */
};
/* Appends it to `out` as RESP. `lasting`: the connection can carry pushes. NULL, or why it is refused. */
const char *http_command_encode(const json_t *words, bool lasting, struct buf *out,
                                struct http_command *command_out);
/* Parsed JSON takes up to 80 times its text. This estimates how much, without parsing. */
size_t http_json_bytes(struct bytes text);
#define HTTP_JSON_BYTES_MAX (96u << 20)
/* The caller owns the result. NULL: see *error_out. */
json_t *http_json_parse(struct bytes text, json_error_t *error_out);
/* Of a member that is a string; else `preset`. */
struct bytes http_json_text(const json_t *object, const char *name, const char *preset);

#endif
