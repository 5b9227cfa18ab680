/* node/operator/admin/collector.c: the HTTP side of OTLP, and the syntax of its two settings. See collector.h. */
#include "node/operator/admin/collector.h"

#include <errno.h>
#include <stdio.h>

#include "engines/json/text.h"
#include "node/core/node.h"
#include "node/operator/admin/spans.h"
#include "shard/base/num.h"
#include "shard/base/text_file.h"
#include "shard/link/curl.h"
#include "shard/resp/fields.h"
#include "version.h"

#define TIMEOUT_MS 10000L
#define WAIT_S_MAX 3600
#define REPLY_BYTES_MAX (64u << 10) /* The rest of a reply is read and dropped. */
#define AUTHORITIES_BYTES_MAX (64u << 20)
#define SET(c, option, value) (void)libcurl.easy_setopt((c)->curl, option, value)

struct collector {
    CURL *curl;
    struct curl_slist *headers;
    struct buf reply;
    char error[CURL_ERROR_SIZE];
};

/* ---- otel-endpoint and otel-headers */

static bool is_printable(struct bytes text, uint8_t lowest)
{
    for (size_t i = 0; i < text.len; i++)
        if (text.data[i] < lowest || text.data[i] > '~') return false;
    return true;
}

/* Validates otel-endpoint. A password in the URL is refused, because the server log shows the
 * URL. */
bool spans_check_endpoint(struct bytes url, const char **error_out)
{
    uint64_t port = 1;
    *error_out = "give the OTLP/HTTP address of a collector, as http://localhost:4318";
    if (url.len == 0) return true;
    if (!fields_skip(&url, "https://") && !fields_skip(&url, "http://")) return false;
    if (!is_printable(url, '!')) return false;
    struct bytes rest = fields_cut(&url, '/');
    bool bracketed = fields_skip(&rest, "[");
    struct bytes host = fields_cut(&rest, bracketed ? ']' : ':');
    if (bracketed && rest.len > 0 && !fields_skip(&rest, ":")) return false;
    if (rest.len > 0 && !num_parse_u64(rest, &port)) return false;
    return port > 0 && port <= 65535 && host.len > 0 && memchr(host.data, '@', host.len) == NULL;
}

bool spans_check_headers(struct bytes text, const char **error_out)
{
    *error_out = "give pairs of name=value in printable ASCII, with commas between them";
    if (!is_printable(text, ' ')) return false;
    while (text.len > 0) {
        struct bytes value = fields_cut(&text, ','), name = fields_cut(&value, '=');
        if (name.len == 0 || value.len == 0 || !is_printable(name, '!')) return false;
    }
    return true;
}

static void set_url(struct collector *c)
{
    char url[sizeof spans_opts.endpoint + sizeof "/v1/traces"];
    const char *slash = strchr(strstr(spans_opts.endpoint, "//") + 2, '/');
    (void)snprintf(url, sizeof url, "%s%s", spans_opts.endpoint,
                   slash == NULL   ? "/v1/traces"
                   : slash[1] == 0 ? "v1/traces"
                                   : "");
    SET(c, CURLOPT_URL, url);
}

static void set_headers(struct collector *c)
{
    char line[sizeof spans_opts.headers + 2];
    c->headers = libcurl.slist_append(NULL, "Content-Type: application/json");
    c->headers = libcurl.slist_append(c->headers, "Expect:");
    for (struct bytes rest = bytes_of(spans_opts.headers); rest.len > 0;) {
        struct bytes value = fields_cut(&rest, ','), name = fields_cut(&value, '=');
        (void)snprintf(line, sizeof line, "%.*s: %.*s", (int)name.len, (const char *)name.data,
                       (int)value.len, (const char *)value.data);
        c->headers = libcurl.slist_append(c->headers, line);
    }
    SET(c, CURLOPT_HTTPHEADER, c->headers);
}

/* ---- The connection */

static size_t on_reply(char *data, size_t size, size_t count, void *reply)
{
    struct buf *b = reply;
    if (b->len < REPLY_BYTES_MAX) buf_add(b, data, size * count);
    return size * count;
}

static int on_progress(void *unused, curl_off_t to_receive, curl_off_t received, curl_off_t to_send,
                       curl_off_t sent)
{
    (void)unused, (void)to_receive, (void)received, (void)to_send, (void)sent;
    return atomic_load(&node.stopping);
}

struct collector *collector_open(void)
{
    CURL *curl = libcurl_open();
    if (curl == NULL) return NULL;
    struct collector *c = mem_alloc(MEM_NODE, sizeof *c);
    *c = (struct collector){.curl = curl, .reply.tag = MEM_NODE};
    set_url(c);
    set_headers(c);
    SET(c, CURLOPT_USERAGENT, "moon/" MOON_VERSION);
    /* Ignore any proxy in the environment: it is meant for S3, and can seldom reach a collector. */
    SET(c, CURLOPT_PROXY, "");
    SET(c, CURLOPT_NOSIGNAL, 1L);
    SET(c, CURLOPT_TIMEOUT_MS, TIMEOUT_MS);
    SET(c, CURLOPT_ERRORBUFFER, c->error);
    SET(c, CURLOPT_WRITEFUNCTION, on_reply);
    SET(c, CURLOPT_WRITEDATA, &c->reply);
    SET(c, CURLOPT_XFERINFOFUNCTION, on_progress);
    SET(c, CURLOPT_NOPROGRESS, 0L);
    return c;
}

void collector_close(struct collector *c)
{
    libcurl.easy_cleanup(c->curl);
    libcurl.slist_free_all(c->headers);
    buf_free(&c->reply);
    mem_free(MEM_NODE, c, sizeof *c);
}

/* Loads the CA file. It is read for each request so that it can be renewed. Moon parses it, because
 * it supports more encodings than libcurl. */
static bool set_authorities(struct collector *c)
{
    struct buf text = {.tag = MEM_NODE};
    if (spans_opts.ca_file[0] == 0 || strncmp(spans_opts.endpoint, "https", 5) != 0) return true;
    if (!text_file_read(spans_opts.ca_file, AUTHORITIES_BYTES_MAX, &text)) return false;
    struct curl_blob authorities = {text.data, text.len, CURL_BLOB_COPY};
    SET(c, CURLOPT_CAINFO_BLOB, &authorities);
    SET(c, CURLOPT_CAINFO, (char *)NULL);
    SET(c, CURLOPT_CAPATH, (char *)NULL);
    text_file_free(&text);
    return true;
}

/* ---- The collector's response. */

/* Protobuf's JSON allows both spellings of a field's name. */
static json_ref field_of(json_ref message, const char *camel_case, const char *snake_case)
{
    json_ref found = json_get(message, camel_case);
    return found != NULL ? found : json_get(message, snake_case);
}

/* Protobuf's JSON writes a count as a string or as a number. */
static void read_partial_success(struct bytes reply, struct collector_answer *a)
{
    struct arena arena;
    arena_init(&arena);
    json_ref partial =
        field_of(json_parse(reply, &arena).value, "partialSuccess", "partial_success");
    json_ref count = field_of(partial, "rejectedSpans", "rejected_spans");
    struct bytes message =
        json_text_or(field_of(partial, "errorMessage", "error_message"), "no reason was given");
    int64_t rejected = 0;
    if (count != NULL &&
        (json_integer_of(count, &rejected) || num_parse_i64(json_text_or(count, ""), &rejected)) &&
        rejected > 0)
        a->rejected = (uint64_t)rejected;
    (void)snprintf(a->why, sizeof a->why, "it rejects some: %.*s", (int)message.len,
                   (const char *)message.data);
    arena_free(&arena);
}

/* Posts one batch. OTLP allows a retry after a lost connection and after four specific HTTP
 * statuses. Any other error is final. */
struct collector_answer collector_post(struct collector *c, struct bytes json)
{
    struct collector_answer a = {.outcome = COLLECTOR_ASK_AGAIN};
    long status = 0;
    curl_off_t wait_s = 0;
    if (!set_authorities(c)) {
        (void)snprintf(a.why, sizeof a.why, "otel-ca-cert-file: %s", strerror(errno));
        return a;
    }
    c->reply.len = 0;
    SET(c, CURLOPT_POSTFIELDSIZE_LARGE, (curl_off_t)json.len);
    SET(c, CURLOPT_POSTFIELDS, (const char *)json.data);
    CURLcode result = libcurl.easy_perform(c->curl);
    (void)libcurl.easy_getinfo(c->curl, CURLINFO_RESPONSE_CODE, &status);
    (void)libcurl.easy_getinfo(c->curl, CURLINFO_RETRY_AFTER, &wait_s);
    if (status < 200) {
        (void)snprintf(a.why, sizeof a.why, "%s",
                       result == CURLE_UNSUPPORTED_PROTOCOL
                           ? "the answer is not HTTP/1.1 (OTLP/HTTP is usually on port 4318)"
                       : c->error[0] != 0 ? c->error
                                          : libcurl.easy_strerror(result));
        return a;
    }
    (void)snprintf(a.why, sizeof a.why, "HTTP status %ld", status);
    if (status < 300) {
        a.outcome = COLLECTOR_TOOK;
        read_partial_success(buf_bytes(&c->reply), &a);
    } else if (status == 429 || (status >= 502 && status <= 504)) {
        a.wait_ms = 1000 * (wait_s < 0 ? 0 : wait_s < WAIT_S_MAX ? wait_s : WAIT_S_MAX);
    } else {
        a.outcome = COLLECTOR_REFUSED;
    }
    return a;
}
