/* node/http/commands.c: turns JSON arrays into RESP commands, and serves /api/v1/command and
 * /api/v1/batch. It runs on the thread of the HTTP connection. */
#include "node/http/http_priv.h"

#include "node/commands.h"
#include "shard/base/base64.h"
#include "shard/resp/reply.h"

#define BATCH_COMMANDS_MAX 10000u

json_t *http_json_parse(struct bytes text, json_error_t *error_out)
{
    /* A file saved on Windows may begin with a byte order mark. */
    (void)fields_skip(&text, "\xef\xbb\xbf");
    return json_loadb(text.len > 0 ? (const char *)text.data : "", text.len, JSON_ALLOW_NUL,
                      error_out);
}

/* The sizes are those of jansson's nodes. A string is held twice while it is read. */
size_t http_json_bytes(struct bytes text)
{
    size_t bytes = 2 * text.len;
    bool in_string = false;
    for (size_t i = 0; i < text.len; i++) {
        uint8_t c = text.data[i];
        if (c == '"') in_string = !in_string;
        if (in_string)
            i += c == '\\';
        else
            bytes += c == '{' ? 256 : c == '[' ? 192 : c == ',' || c == ':' ? 64 : 0;
    }
    return bytes;
}

static struct bytes string_of(const json_t *string)
{
    return bytes_view(json_string_value(string), json_string_length(string));
}

struct bytes http_json_text(const json_t *object, const char *name, const char *preset)
{
    const json_t *member = json_object_get(object, name);
    return json_is_string(member) ? string_of(member) : bytes_of(preset);
}

static bool read_argument(const json_t *word, struct buf *out)
{
    char number[NUM_DOUBLE_TEXT_MAX];
    const json_t *encoded = json_object_get(word, "base64");
    out->len = 0;
    if (json_is_string(word))
        buf_add_bytes(out, string_of(word));
    else if (json_is_integer(word))
        buf_add(out, number, num_format_i64(number, json_integer_value(word)));
    else if (json_is_real(word))
        buf_add(out, number, num_format_double(number, json_real_value(word)));
    else
        return json_is_string(encoded) && base64_decode(out, string_of(encoded));
    return true;
}

/* Refuses commands that would switch the user without a login, or that do not get exactly one
 * RESP3 reply. */
static const char *why_refused(const struct http_command *c, bool lasting)
{
    if ((c->traits & TRAIT_SETS_USER) || ((c->traits & TRAIT_HANDSHAKE) && c->argc > 1))
        return "the admin port always speaks RESP3 as the user who logged in; log in again to be "
               "another";
    if (c->traits & TRAIT_BREAKS_REPLIES) return "this command needs a Redis client";
    if (!lasting && (c->subscribes || (c->traits & TRAIT_MONITORS)))
        return "this command needs a connection that lasts: the WebSocket /api/v1/ws";
    return NULL;
}

const char *http_command_encode(const json_t *words, bool lasting, struct buf *out,
                                struct http_command *command_out)
{
    uint32_t argc = (uint32_t)json_array_size(words);
    const char *why =
        argc == 0 ? "a command is an array of words, as in {\"command\": [\"GET\", \"key\"]}"
                  : NULL;
    const struct cmd_spec *spec = NULL;
    size_t start = out->len;
    struct reply writer = {.out = out, .proto = 2};
    struct buf word;
    buf_init(&word, MEM_CONN);
    reply_array(&writer, argc);
    for (uint32_t i = 0; i < argc && why == NULL; i++) {
        if (!read_argument(json_array_get(words, i), &word))
            why = "an argument is a string, a number or {\"base64\": \"…\"}";
        if (i == 0) spec = commands_find(buf_bytes(&word));
        if (i == 1 && spec != NULL && spec->subs_count > 0)
            spec = commands_find_sub(spec, buf_bytes(&word));
        reply_bulk(&writer, buf_bytes(&word));
    }
    buf_free(&word);
    *command_out = (struct http_command){.name = "", .argc = argc};
    if (spec != NULL)
        *command_out = (struct http_command){commands_full_name(spec), argc, spec->traits,
                                             spec->flags & CMD_ONE_IN_MULTI};
    if (why == NULL) why = why_refused(command_out, lasting);
    if (why != NULL) out->len = start;
    return why;
}

/* Applies "scope". A node outside a cluster has all keys, so it only checks the word. */
static bool select_scope(struct exchange *x)
{
    struct resp_value reply;
    struct bytes scope = http_json_text(x->json, "scope", "");
    if (json_object_get(x->json, "scope") == NULL) return true;
    if (!config.cluster_enabled)
        return bytes_is(scope, "cluster") ||
               http__refuse(x, 400, "This node is in no cluster, so \"scope\" can name no node.");
    LINK_ADD(&x->upstream, BYTES_LIT("@SCOPE"), scope);
    return http__good_reply(x, &reply);
}

bool http__cover_cluster(struct exchange *x)
{
    struct resp_value reply;
    if (!config.cluster_enabled) return true;
    LINK_ADD(&x->upstream, BYTES_LIT("@SCOPE"), BYTES_LIT("cluster"));
    return http__good_reply(x, &reply);
}

/* Waits for the reply to SELECT, so that no command runs in database 0 after SELECT has failed. */
bool http__select_db(struct exchange *x)
{
    char number[NUM_I64_TEXT_MAX];
    struct resp_value reply;
    const json_t *db = json_object_get(x->json, "db");
    if (db != NULL && !json_is_integer(db))
        return http__refuse(x, 400, "\"db\" must be a whole number.");
    if (json_integer_value(db) == 0) return select_scope(x);
    LINK_ADD(&x->upstream, BYTES_LIT("SELECT"),
             bytes_view(number, num_format_i64(number, json_integer_value(db))));
    return http__good_reply(x, &reply) && select_scope(x);
}

static bool add_command(struct exchange *x, const json_t *words, size_t index)
{
    struct http_command command;
    const char *why = http_command_encode(words, false, &x->upstream.out, &command);
    return why == NULL || http__refuse(x, 400, "Nothing was run. Command %zu: %s.", index + 1, why);
}

static void respond_with_replies(struct exchange *x, const char *before, size_t count,
                                 const char *after)
{
    struct resp_value reply;
    buf_add_bytes(&x->body, bytes_of(before));
    for (size_t i = 0; i < count && x->body.len <= HTTP_REPLIES_BYTES_MAX; i++) {
        if (!http__reply(x, &reply)) return;
        if (i > 0) buf_add_byte(&x->body, ',');
        to_json_reply(&x->body, &reply);
    }
    buf_add_bytes(&x->body, bytes_of(after));
    if (x->body.len > HTTP_REPLIES_BYTES_MAX)
        (void)http__refuse_large_reply(x);
    else
        http__respond_json(x);
}

void http__command(struct exchange *x)
{
    if (http__select_db(x) && add_command(x, json_object_get(x->json, "command"), 0))
        respond_with_replies(x, "{\"reply\":", 1, "}");
}

void http__batch(struct exchange *x)
{
    const json_t *commands = json_object_get(x->json, "commands");
    size_t count = json_array_size(commands);
    if (!json_is_array(commands) || count > BATCH_COMMANDS_MAX) {
        (void)http__refuse(x, 400,
                           "Send {\"commands\": [[\"GET\", \"a\"], …]} with at most %u commands.",
                           BATCH_COMMANDS_MAX);
        return;
    }
    if (!http__select_db(x)) return;
    for (size_t i = 0; i < count; i++)
        if (!add_command(x, json_array_get(commands, i), i)) return;
    respond_with_replies(x, "{\"replies\":[", count, "]}");
}
