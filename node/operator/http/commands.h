/* node/operator/http/commands.h: commands in the form in which the admin port receives them, as JSON
 * arrays. Any thread may use it. */
#ifndef MOON_NODE_OPERATOR_HTTP_COMMANDS_H
#define MOON_NODE_OPERATOR_HTTP_COMMANDS_H

#include "engines/json/text.h"
#include "node/operator/http/pieces.h"

struct http_command {
    const char *name;      /* The full name, such as "config|set"; empty for an unknown command. */
    uint32_t argc, traits; /* The traits are bits of enum cmd_trait. */
    bool subscribes;       /* The command subscribes or unsubscribes, so push messages answer it. */
    bool only_reads;
};
/* Appends the command to `out` as RESP. `lasting` says that the connection can carry pushes.
 * Returns NULL, or the reason for refusing the command. */
const char *http_command_encode(json_ref words, bool lasting, struct http_pieces *out,
                                struct http_command *command_out);
/* Returns the memory that the parsed value can take. */
size_t http_json_bytes(struct bytes text);
/* Parses a text that may begin with a byte order mark. The value is in the arena. On failure it returns NULL, and appends the reason
 * to `why` unless that is NULL. */
json_ref http_json_parse(struct bytes text, struct arena *arena, struct buf *why);
/* Returns the text of a member, or `preset` if the member is missing or is not a string. */
struct bytes http_json_text(json_ref object, const char *name, const char *preset);
bool http_json_is_true(json_ref object, const char *name);

#endif
