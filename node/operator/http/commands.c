/* node/operator/http/commands.c: turns JSON arrays into RESP commands, and serves /api/v1/command and
 * /api/v1/batch. It runs on the thread of the HTTP connection. */
#include "node/operator/http/http_priv.h"

#include "node/core/commands.h"
#include "shard/base/base64.h"
#include "shard/base/minmax.h"

#define BATCH_COMMANDS_MAX 10000u
#define VALUE_GROWTH_BYTES 8u /* A parsed value is at most so much longer than its text. */

size_t http_json_bytes(struct bytes text)
{
    size_t values = 1;
    for (size_t i = 0; i < text.len; i++)
        values += text.data[i] == ',' || text.data[i] == ':' || text.data[i] == '[';
    return text.len + min_u64(text.len, VALUE_GROWTH_BYTES * values);
}

json_ref http_json_parse(struct bytes text, struct arena *arena, struct buf *why)
{
    (void)fields_skip(&text, "\xef\xbb\xbf");
    struct json_parsed parsed = json_parse(text, arena);
    if (parsed.value == NULL && why != NULL) json_say_error(why, text, &parsed);
    return parsed.value;
}

struct bytes http_json_text(json_ref object, const char *name, const char *preset)
{
    return json_text_or(json_get(object, name), preset);
}

bool http_json_is_true(json_ref object, const char *name)
{
    json_ref member = json_get(object, name);
    return member != NULL && *member == TAG_TRUE;
}

/* Sets *out to a string in place, and to anything else in `scratch`. */
static bool read_argument(json_ref word, struct buf *scratch, struct bytes *out)
{
    char number[JSON_NUMBER_TEXT_MAX];
    json_ref encoded = json_get(word, "base64");
    bool ok = true;
    scratch->len = 0;
    if (json_is(word, KIND_INTEGER))
        buf_add(scratch, number, json_format_number(number, word));
    else if (json_is(word, KIND_NUMBER))
        buf_add(scratch, number, num_format_double(number, json_number(word)));
    else if (!json_is(word, KIND_STRING))
        ok = json_is(encoded, KIND_STRING) && base64_decode(scratch, json_string_of(encoded));
    *out = json_is(word, KIND_STRING) ? json_string_of(word) : buf_bytes(scratch);
    return ok;
}

static void add_header(struct http_pieces *out, char type, uint64_t count)
{
    char text[1 + NUM_I64_TEXT_MAX] = {type};
    http_pieces_add(out, bytes_view(text, 1 + num_format_u64(text + 1, count)));
    http_pieces_add(out, BYTES_LIT("\r\n"));
}

static void add_argument(struct http_pieces *out, struct bytes word)
{
    add_header(out, '$', word.len);
    http_pieces_add(out, word);
    http_pieces_add(out, BYTES_LIT("\r\n"));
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

const char *http_command_encode(json_ref words, bool lasting, struct http_pieces *out,
                                struct http_command *command_out)
{
    uint32_t argc = json_is(words, KIND_ARRAY) ? json_count(words) : 0;
    const char *why =
        argc == 0 ? "a command is an array of words, as in {\"command\": [\"GET\", \"key\"]}"
                  : NULL;
    const struct cmd_spec *spec = NULL;
    size_t start = out->len;
    struct buf scratch = {.tag = MEM_CONN};
    struct bytes word;
    add_header(out, '*', argc);
    struct json_iter it;
    if (argc > 0) json_begin(&it, words, 0);
    for (uint32_t i = 0; why == NULL && json_next(&it); i++) {
        if (!read_argument(it.value, &scratch, &word))
            why = "an argument is a string, a number or {\"base64\": \"…\"}";
        if (i == 0) spec = commands_find(word);
        if (i == 1 && spec != NULL && spec->subs_count > 0) spec = commands_find_sub(spec, word);
        add_argument(out, word);
    }
    buf_free(&scratch);
    *command_out = (struct http_command){.name = "", .argc = argc};
    if (spec != NULL)
        *command_out =
            (struct http_command){commands_full_name(spec), argc, spec->traits,
                                  spec->flags & CMD_ONE_IN_MULTI, spec->flags & CMD_READONLY};
    if (why == NULL) why = why_refused(command_out, lasting);
    if (why != NULL) http_pieces_cut(out, start);
    return why;
}

/* Applies the request's "scope" member. A node outside a cluster has all keys, so it only validates
 * the value. */
static bool select_scope(struct exchange *x)
{
    struct resp_value reply;
    struct bytes scope = http_json_text(x->json, "scope", "");
    if (json_get(x->json, "scope") == NULL) return true;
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
    json_ref db = json_get(x->json, "db");
    int64_t index = 0;
    if (db != NULL && !json_integer_of(db, &index))
        return http__refuse(x, 400, "\"db\" must be a whole number.");
    if (index == 0) return select_scope(x);
    LINK_ADD(&x->upstream, BYTES_LIT("SELECT"), bytes_view(number, num_format_i64(number, index)));
    return http__good_reply(x, &reply) && select_scope(x);
}

static bool add_command(struct exchange *x, json_ref words, size_t index)
{
    struct http_command command;
    const char *why = http_command_encode(words, false, &x->unsent, &command);
    x->first_reads += command.only_reads && x->first_reads == index;
    return why == NULL || http__refuse(x, 400, "Nothing was run. Command %zu: %s.", index + 1, why);
}

/* ---- A response that is sent while its replies arrive. It ends with the connection. */

static bool send_body(struct http_pour *p)
{
    bool is_sent = http__send(p->x->stream, buf_bytes(&p->x->body));
    buf_free(&p->x->body);
    return is_sent;
}

static bool drop_body(struct http_pour *p)
{
    p->x->body.len = 0;
    return true;
}

/* Skips pushes. The client gets the earlier replies before a wait, which may be long. */
static bool await_reply(struct http_pour *p)
{
    struct http_pour nowhere = {p->x, drop_body};
    while (send_body(p) && http__upstream_fill(p->x, 1)) {
        if (http__unread(p->x).data[0] != RESP_PUSH) return true;
        bool is_skipped = http__pour(&nowhere, "", "");
        p->x->body.len = 0;
        if (!is_skipped) break;
    }
    return false;
}

static void pour_replies(struct exchange *x, size_t count, const char *after)
{
    struct http_pour p = {x, send_body};
    size_t i = x->replies_count;
    http__release(x);
    x->keep_alive = false;
    buf_addf(&x->headers, "Content-Type: " HTTP_JSON "\r\nConnection: close\r\n");
    if (!http__begin_stream(x, 200)) return;
    for (; i < count && await_reply(&p); i++)
        if (!http__pour(&p, i > 0 ? "," : "", "")) return;
    buf_addf(
        &x->body, "%s\n",
        i == count
            ? after
            : "],\"error\":\"The node did not answer all commands. The others may have run.\"}");
    (void)send_body(&p);
}

static void respond_with_replies(struct exchange *x, const char *before, size_t count,
                                 const char *after)
{
    struct resp_value reply;
    /* The commands are encoded. Their JSON would count against them when the worker admits them. */
    x->json = NULL;
    arena_free(&x->json_arena);
    arena_init(&x->json_arena);
    x->has_writes = x->first_reads < count;
    buf_add_bytes(&x->body, bytes_of(before));
    for (size_t i = 0; i < count && x->body.len <= HTTP_REPLIES_BYTES_MAX; i++) {
        if (!http__reply(x, &reply)) {
            if (x->must_pour) pour_replies(x, count, after);
            return;
        }
        if (i > 0) buf_add_byte(&x->body, ',');
        to_json_reply(&x->body, &reply);
        x->replies_count++;
    }
    if (x->has_writes && x->replies_count < count) {
        pour_replies(x, count, after);
        return;
    }
    buf_add_bytes(&x->body, bytes_of(after));
    http__upstream_tidy(&x->upstream);
    http__release(x);
    if (x->body.len > HTTP_REPLIES_BYTES_MAX && !x->has_writes)
        (void)http__refuse_large_reply(x);
    else
        http__respond_json(x);
}

void http__command(struct exchange *x)
{
    if (http__select_db(x) && add_command(x, json_get(x->json, "command"), 0))
        respond_with_replies(x, "{\"reply\":", 1, "}");
}

void http__batch(struct exchange *x)
{
    json_ref commands = json_get(x->json, "commands");
    size_t count = json_is(commands, KIND_ARRAY) ? json_count(commands) : 0;
    if (!json_is(commands, KIND_ARRAY) || count > BATCH_COMMANDS_MAX) {
        (void)http__refuse(x, 400,
                           "Send {\"commands\": [[\"GET\", \"a\"], …]} with at most %u commands.",
                           BATCH_COMMANDS_MAX);
        return;
    }
    if (!http__select_db(x)) return;
    JSON_EACH (it, commands)
        if (!add_command(x, it.value, it.index)) return;
    respond_with_replies(x, "{\"replies\":[", count, "]}");
}
