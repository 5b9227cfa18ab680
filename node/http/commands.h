/* node/http/commands.h: commands in the form in which the admin port receives them, as JSON
 * arrays. Any thread may use it. */
#ifndef MOON_NODE_HTTP_COMMANDS_H
#define MOON_NODE_HTTP_COMMANDS_H

#include <jansson.h>

#include "shard/base/buf.h"

struct http_command {
    const char *name;      /* The full name, such as "config|set"; empty for an unknown command. */
    uint32_t argc, traits; /* The traits are bits of enum cmd_trait. */
    bool subscribes;       /* The command subscribes or unsubscribes, so push messages answer it. */
};
/* Appends the command to `out` as RESP. `lasting` says that the connection can carry pushes.
 * Returns NULL, or the reason for refusing the command. */
const char *http_command_encode(const json_t *words, bool lasting, struct buf *out,
                                struct http_command *command_out);
/* Estimates the memory that the parsed JSON will take, which can be 80 times the size of its
 * text. */
size_t http_json_bytes(struct bytes text);
#define HTTP_JSON_BYTES_MAX (96u << 20)
/* The caller owns the result. On failure it returns NULL and fills *error_out. */
json_t *http_json_parse(struct bytes text, json_error_t *error_out);
/* Returns the text of a member, or `preset` if the member is missing or is not a string. */
struct bytes http_json_text(const json_t *object, const char *name, const char *preset);

#endif
