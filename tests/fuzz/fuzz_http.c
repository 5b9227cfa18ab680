/* Feeds each input to every parser of the admin port. A request must mean the same however it is
 * split, a command must become one whole RESP array, and a reply must become valid JSON. */
#include "node/core/commands.h"
#include "node/operator/http/commands.h"
#include "node/operator/http/frame.h"
#include "node/operator/http/request.h"
#include "shard/base/assert.h"
#include "shard/base/base64.h"
#include "shard/resp/fields.h"
#include "shard/resp/to_json.h"
#include "tests/fuzz/without_main.h"

static void parse_in_pieces(struct http_request *r, struct bytes data, size_t piece, struct buf *in)
{
    http_request_init(r);
    in->len = 0;
    for (size_t at = 0; at < data.len; at += piece) {
        buf_add(in, data.data + at, piece);
        while (in->len > 0)
            if (http_request_parse(r, in) != 0 || r->progress == HTTP_BODY_DONE) return;
    }
}

static void as_request(struct bytes data, struct buf *scratch)
{
    struct http_request whole, bytewise;
    parse_in_pieces(&whole, data, data.len, scratch);
    parse_in_pieces(&bytewise, data, 1, scratch);
    if (whole.progress == HTTP_BODY_DONE && bytewise.progress == HTTP_BODY_DONE) {
        assert(bytes_equal(http_request_path(&whole), http_request_path(&bytewise)));
        assert(bytes_equal(http_request_header(&whole, "Host"),
                           http_request_header(&bytewise, "Host")));
        assert(bytes_equal(buf_bytes(&whole.body), buf_bytes(&bytewise.body)));
        (void)http_request_lists(&whole, "Accept-Encoding", "br");
    }
    http_request_free(&whole);
    http_request_free(&bytewise);
}

static void as_frame(struct bytes data, struct buf *scratch)
{
    struct ws_frame frame;
    buf_add_bytes(scratch, data);
    if (ws_frame_parse(scratch->data, data.len, SIZE_MAX, &frame) != WS_WHOLE) return;
    assert(frame.payload.len < frame.wire_bytes && frame.wire_bytes <= data.len);
    assert(ws_frame_parse(scratch->data, frame.wire_bytes - 1, SIZE_MAX, &frame) == WS_PARTIAL);
}

static void as_command(struct bytes data, struct buf *wire)
{
    struct http_command command;
    struct arena arena;
    arena_init(&arena);
    json_ref words = http_json_parse(data, &arena, NULL);
    struct http_pieces pieces = {.len = 0};
    const char *why = http_command_encode(words, true, &pieces, &command);
    for (struct buf piece = {.tag = MEM_CONN}; http_pieces_take(&pieces, &piece); buf_free(&piece))
        buf_add_bytes(wire, buf_bytes(&piece));
    if (why == NULL)
        assert(resp_value_skip(wire->data, wire->len) == (int64_t)wire->len);
    else
        assert(wire->len == 0);
    arena_free(&arena);
}

static void as_reply(struct bytes data, struct buf *text)
{
    struct arena arena;
    struct resp_value reply = {.type = RESP_BULK, .text = data};
    size_t used;
    arena_init(&arena);
    (void)resp_value_parse(&arena, data.data, data.len, &reply, &used);
    (void)fields_get(&reply, "a");
    (void)fields_keys(data);
    to_json_reply(text, &(struct resp_value){.type = RESP_ARRAY, .items = &reply, .count = 1});
    assert(http_json_parse(buf_bytes(text), &arena, NULL) != NULL);
    arena_free(&arena);
}

static void as_base64(struct bytes data, struct buf *text)
{
    struct buf back;
    buf_init(&back, MEM_TEST);
    base64_encode(text, data);
    assert(base64_decode(&back, buf_bytes(text)) && bytes_equal(buf_bytes(&back), data));
    buf_free(&back);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static void (*const roles[])(struct bytes, struct buf *) = {as_request, as_frame, as_command,
                                                                as_reply, as_base64};
    if (commands_count() == 0) commands_init();
    for (size_t i = 0; i < COUNT_OF(roles); i++) {
        struct buf scratch;
        buf_init(&scratch, MEM_TEST);
        roles[i](bytes_view(data, size), &scratch);
        buf_free(&scratch);
    }
    return 0;
}
