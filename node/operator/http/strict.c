/* The strict checks of a request's head and of chunked framing. They run on the thread of the
 * connection. */
#include "node/operator/http/strict.h"

#include <ctype.h>

#include "shard/resp/fields.h"

#define EXTRA_BYTES_MAX (32u << 10)

static struct http_fault bad(const char *why)
{
    return (struct http_fault){400, why};
}

static bool consists_of(struct bytes text, const char *beside_alnum)
{
    for (size_t i = 0; i < text.len; i++)
        if (!isalnum(text.data[i]) &&
            (text.data[i] == 0 || strchr(beside_alnum, text.data[i]) == NULL))
            return false;
    return true;
}

static bool is_control(uint8_t c)
{
    return (c < ' ' && c != '\t') || c == 0x7f;
}

/* Returns the next line without its end, which is CRLF or LF. Blanks stay. */
static struct bytes next_line(struct bytes *rest)
{
    const uint8_t *lf = memchr(rest->data, '\n', rest->len);
    struct bytes line = bytes_view(rest->data, lf != NULL ? (size_t)(lf - rest->data) : rest->len);
    size_t taken = line.len + (lf != NULL);
    *rest = bytes_view(rest->data + taken, rest->len - taken);
    if (line.len > 0 && line.data[line.len - 1] == '\r') line.len--;
    return line;
}

struct fields_seen {
    uint32_t hosts, lengths, codings;
    bool ends_chunked;
};

static struct http_fault check_field(struct bytes line, struct fields_seen *seen)
{
    const uint8_t *colon = memchr(line.data, ':', line.len);
    struct bytes name = bytes_view(line.data, colon != NULL ? (size_t)(colon - line.data) : 0);
    if (name.len == 0 || !consists_of(name, "!#$%&'*+-.^_`|~"))
        return bad("a header's name must be followed by its colon, on a line of its own");
    struct bytes rest = bytes_view(colon + 1, line.len - name.len - 1);
    for (size_t i = 0; i < rest.len; i++)
        if (is_control(rest.data[i])) return bad("a header holds a control character");
    struct bytes value = fields_cut(&rest, '\n');
    if (bytes_is(name, "Host") && (++seen->hosts > 1 || !consists_of(value, "-._~%!$&'()*+,;=:[]")))
        return bad("there must be one valid Host header");
    seen->lengths += bytes_is(name, "Content-Length");
    if (!bytes_is(name, "Transfer-Encoding")) return (struct http_fault){0};
    do {
        if (seen->ends_chunked) return bad("chunked must be the last Transfer-Encoding");
        seen->codings++;
        seen->ends_chunked = bytes_is(fields_cut(&value, ','), "chunked");
    } while (value.len > 0);
    return (struct http_fault){0};
}

/* A request line must be the method, the target and the version, with one blank between them. */
static struct http_fault check_request_line(struct bytes line, bool *is_old_out)
{
    uint32_t blanks = 0;
    for (size_t i = 0; i < line.len; i++) {
        if (is_control(line.data[i]) || line.data[i] == '\t')
            return bad("the request line holds a control character");
        blanks += line.data[i] == ' ';
    }
    const size_t version_len = sizeof " HTTP/1.1" - 1;
    const uint8_t *version = line.data + (line.len > version_len ? line.len - version_len : 0);
    if (blanks != 2 || line.len <= version_len || memcmp(version, " HTTP/", 6) != 0)
        return bad("the request line must be a method, a path and a version");
    if (version[6] != '1') return (struct http_fault){505, "only HTTP/1.0 and HTTP/1.1 are spoken"};
    *is_old_out = version[8] == '0';
    return (struct http_fault){0};
}

struct http_fault http_check_head(struct bytes head)
{
    struct fields_seen seen = {0};
    struct bytes line = {0};
    bool is_old = false;
    while (line.len == 0 && head.len > 0)
        line = next_line(&head);
    struct http_fault fault = check_request_line(line, &is_old);
    while (fault.status == 0 && head.len > 0 && (line = next_line(&head)).len > 0)
        fault = check_field(line, &seen);
    if (fault.status != 0) return fault;
    if (seen.hosts == 0 && !is_old) return bad("there must be one valid Host header");
    if (seen.lengths + (seen.codings > 0) > 1) return bad("the length of the body is given twice");
    if (seen.codings > 0 && (is_old || !seen.ends_chunked))
        return bad("Transfer-Encoding needs HTTP/1.1 and must end in chunked");
    if (seen.codings > 1)
        return (struct http_fault){501, "the only Transfer-Encoding taken is chunked"};
    return fault;
}

/* ---- Checking the framing of a chunked body */

static bool take_size_byte(struct http_chunks *c, uint8_t byte)
{
    if (isxdigit(byte)) {
        if (c->left >> 56 != 0) return false;
        c->left = c->left * 16 + (uint64_t)(isdigit(byte) ? byte - '0' : tolower(byte) - 'a' + 10);
        c->state = CHUNK_SIZE;
        return true;
    }
    if (c->state == CHUNK_START) return false;
    c->state = byte == '\r' ? CHUNK_SIZE_LF : CHUNK_EXTENSION;
    return byte == '\r' || byte == ';' || byte == ' ';
}

static bool take_byte(struct http_chunks *c, uint8_t byte)
{
    switch (c->state) {
    case CHUNK_START:
    case CHUNK_SIZE:
        return take_size_byte(c, byte);
    case CHUNK_EXTENSION:
    case CHUNK_TRAILER:
        if (byte == '\r') c->state = c->state == CHUNK_TRAILER ? CHUNK_TRAILER_LF : CHUNK_SIZE_LF;
        return ++c->extra_bytes <= EXTRA_BYTES_MAX && (byte == '\r' || !is_control(byte));
    case CHUNK_SIZE_LF:
        c->state = c->left > 0 ? CHUNK_DATA : CHUNK_TRAILER_START;
        return byte == '\n';
    case CHUNK_DATA_CR:
        c->state = CHUNK_DATA_LF;
        return byte == '\r';
    case CHUNK_TRAILER_START:
        c->state = byte == '\r' ? CHUNK_END_LF : CHUNK_TRAILER;
        return byte == '\r' || byte > ' ';
    case CHUNK_DATA_LF:
    case CHUNK_TRAILER_LF:
    case CHUNK_END_LF:
        c->state = c->state == CHUNK_DATA_LF  ? CHUNK_START
                   : c->state == CHUNK_END_LF ? CHUNK_END
                                              : CHUNK_TRAILER_START;
        return byte == '\n';
    case CHUNK_DATA:
    case CHUNK_END:
        break;
    }
    return false;
}

bool http_check_chunks(struct http_chunks *c, struct bytes bytes)
{
    for (size_t at = 0; at < bytes.len;) {
        if (c->state != CHUNK_DATA) {
            if (!take_byte(c, bytes.data[at++])) return false;
            continue;
        }
        size_t skipped = c->left < bytes.len - at ? c->left : bytes.len - at;
        at += skipped;
        c->left -= skipped;
        if (c->left == 0) c->state = CHUNK_DATA_CR;
    }
    return true;
}
