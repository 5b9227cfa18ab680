/* A store in an S3 bucket, by libcurl, which signs the requests. Requests that fail for a passing reason are tried again. */
#include <ctype.h>
#include <endian.h>
#include <stdio.h>

#include "cli/backup/credentials.h"
#include "cli/backup/store.h"
#include "shard/base/base64.h"
#include "shard/base/crc.h"
#include "shard/base/sha.h"
#include "shard/link/curl.h"
#include "shard/resp/fields.h"

#define TRIES 4u
#define CONNECT_S 10L
#define SILENT_S 60L
#define REPLY_BYTES_MAX (1u << 30)

#define SET(s3, option, value) (void)libcurl.easy_setopt((s3)->curl, option, value)

struct s3 {
    CURL *curl;
    struct credentials credentials;
    struct buf url, reply;
    struct bytes unsent;
    char error[CURL_ERROR_SIZE];
};

static struct bytes bucket_of(const struct store *s, struct bytes *prefix_out)
{
    *prefix_out = bytes_of(s->root);
    (void)fields_skip(prefix_out, "s3://");
    return fields_cut(prefix_out, '/');
}

static bool is_name(struct bytes text)
{
    for (size_t i = 0; i < text.len; i++)
        if (!isalnum(text.data[i]) && strchr(".-_", text.data[i]) == NULL) return false;
    return text.len > 0;
}

enum cli_exit s3_open(struct store *s)
{
    struct credentials c;
    struct bytes prefix;
    if (strlen(s->root) < 5 || !is_name(bucket_of(s, &prefix)))
        return cli_fail(CLI_USAGE, "The form is s3://bucket/prefix.", "%s names no bucket",
                        s->root);
    enum cli_exit code = credentials_read(&c);
    if (code != CLI_OK) return code;
    if (!is_name(bytes_of(c.region)))
        return cli_fail(CLI_USAGE, NULL, "\"%.64s\" is no name of a region", c.region);
    if (c.endpoint != NULL && strncmp(c.endpoint, "http://", 7) != 0 &&
        strncmp(c.endpoint, "https://", 8) != 0)
        return cli_fail(CLI_USAGE, NULL, "the endpoint of S3 must begin with https:// or http://");
    CURL *curl = libcurl_open();
    if (curl == NULL)
        return cli_fail(CLI_FAILED, "Install libcurl 7.88 or later (Debian: libcurl4).",
                        "S3 needs libcurl, which cannot be loaded");
    s->s3 = mem_alloc(MEM_CONN, sizeof *s->s3);
    *s->s3 =
        (struct s3){.curl = curl, .credentials = c, .url.tag = MEM_CONN, .reply.tag = MEM_CONN};
    return CLI_OK;
}

void s3_close(struct store *s)
{
    libcurl.easy_cleanup(s->s3->curl);
    buf_free(&s->s3->url);
    buf_free(&s->s3->reply);
    mem_free(MEM_CONN, s->s3, sizeof *s->s3);
    s->s3 = NULL;
}

/* ---- URLs. libcurl 7.88 signs them as they are, so they are written in the canonical form. */

static void add_encoded(struct buf *out, struct bytes text, bool keeps_slashes)
{
    for (size_t i = 0; i < text.len; i++) {
        uint8_t ch = text.data[i];
        bool plain = (ch < 128 && isalnum(ch)) || (ch != 0 && strchr("-._~", ch) != NULL) ||
                     (ch == '/' && keeps_slashes);
        buf_addf(out, plain ? "%c" : "%%%02X", ch);
    }
}

static void add_key(struct store *s, const char *path, bool keeps_slashes)
{
    struct bytes prefix;
    (void)bucket_of(s, &prefix);
    add_encoded(&s->s3->url, prefix, keeps_slashes);
    if (prefix.len > 0) add_encoded(&s->s3->url, BYTES_LIT("/"), keeps_slashes);
    add_encoded(&s->s3->url, bytes_of(path), keeps_slashes);
}

/* Amazon's certificate does not cover the name of a bucket with dots. */
static void begin_url(struct store *s)
{
    const struct credentials *c = &s->s3->credentials;
    struct buf *url = &s->s3->url;
    struct bytes prefix, bucket = bucket_of(s, &prefix);
    bool in_path = c->endpoint != NULL || memchr(bucket.data, '.', bucket.len) != NULL;
    url->len = 0;
    if (c->endpoint != NULL)
        buf_add_bytes(url, bytes_of(c->endpoint));
    else
        buf_addf(url, "https://%.*s%ss3.%s.amazonaws.com", in_path ? 0 : (int)bucket.len,
                 (const char *)bucket.data, in_path ? "" : ".", c->region);
    if (url->data[url->len - 1] != '/') buf_add_byte(url, '/');
    if (in_path) buf_addf(url, "%.*s/", BYTES_ARG(bucket));
}

/* ---- a request */

static size_t on_reply(char *data, size_t size, size_t count, void *reply)
{
    struct buf *b = reply;
    if (b->len > REPLY_BYTES_MAX) return 0;
    buf_add(b, data, size * count);
    return size * count;
}

static size_t on_upload(char *to, size_t size, size_t count, void *unsent)
{
    struct bytes *rest = unsent;
    size_t n = size * count < rest->len ? size * count : rest->len;
    if (n > 0) memcpy(to, rest->data, n);
    *rest = bytes_view(rest->data + n, rest->len - n);
    return n;
}

/* The body is not hashed for the signature; the server checks it by its CRC. */
static struct curl_slist *headers_of(const struct s3 *s3, bool puts, struct bytes body)
{
    struct buf line = {.tag = MEM_CONN};
    char empty[SHA256_TEXT + 1] = "";
    uint32_t crc = htobe32(crc32c(0, body.data, body.len));
    sha256_text(BYTES_LIT(""), empty);
    buf_addf(&line, "x-amz-content-sha256: %s%c", puts ? "UNSIGNED-PAYLOAD" : empty, 0);
    if (puts) {
        buf_addf(&line, "x-amz-checksum-crc32c: ");
        base64_encode(&line, bytes_view(&crc, sizeof crc));
        buf_add_byte(&line, 0);
    }
    if (s3->credentials.token != NULL)
        buf_addf(&line, "x-amz-security-token: %s%c", s3->credentials.token, 0);
    struct curl_slist *list = NULL;
    for (size_t at = 0; at < line.len; at += strlen((char *)line.data + at) + 1)
        list = libcurl.slist_append(list, (char *)line.data + at);
    buf_free(&line);
    return list;
}

static void set_method(struct s3 *s3, const char *method, struct bytes body)
{
    s3->unsent = body;
    if (strcmp(method, "HEAD") == 0) SET(s3, CURLOPT_NOBODY, 1L);
    if (strcmp(method, "DELETE") == 0) SET(s3, CURLOPT_CUSTOMREQUEST, method);
    if (strcmp(method, "PUT") != 0) return;
    SET(s3, CURLOPT_UPLOAD, 1L);
    SET(s3, CURLOPT_READFUNCTION, on_upload);
    SET(s3, CURLOPT_READDATA, &s3->unsent);
    SET(s3, CURLOPT_INFILESIZE_LARGE, (curl_off_t)body.len);
}

static CURLcode perform(struct s3 *s3, const char *method, struct bytes body, struct buf *reply,
                        long *status_out)
{
    const struct credentials *c = &s3->credentials;
    struct curl_slist *headers = headers_of(s3, strcmp(method, "PUT") == 0, body);
    libcurl.easy_reset(s3->curl);
    reply->len = 0;
    s3->error[0] = 0;
    SET(s3, CURLOPT_URL, (const char *)s3->url.data);
    SET(s3, CURLOPT_AWS_SIGV4, store_path("aws:amz:%s:s3", c->region).text);
    SET(s3, CURLOPT_USERNAME, c->key_id);
    SET(s3, CURLOPT_PASSWORD, c->secret);
    SET(s3, CURLOPT_HTTPHEADER, headers);
    SET(s3, CURLOPT_WRITEFUNCTION, on_reply);
    SET(s3, CURLOPT_WRITEDATA, reply);
    SET(s3, CURLOPT_ERRORBUFFER, s3->error);
    SET(s3, CURLOPT_CONNECTTIMEOUT, CONNECT_S);
    SET(s3, CURLOPT_LOW_SPEED_LIMIT, 1L);
    SET(s3, CURLOPT_LOW_SPEED_TIME, SILENT_S);
    if (c->ca_file != NULL) SET(s3, CURLOPT_CAINFO, c->ca_file);
    set_method(s3, method, body);
    CURLcode result = libcurl.easy_perform(s3->curl);
    (void)libcurl.easy_getinfo(s3->curl, CURLINFO_RESPONSE_CODE, status_out);
    libcurl.slist_free_all(headers);
    if (result != CURLE_OK && s3->error[0] == 0)
        snprintf(s3->error, sizeof s3->error, "%s", libcurl.easy_strerror(result));
    return result;
}

/* Takes the text of the next element of that name off *xml. Its data is NULL if there is none. */
static struct bytes take_element(struct bytes *xml, const char *name)
{
    struct store_path tag = store_path("<%s>", name);
    const uint8_t *end = xml->data + xml->len;
    const uint8_t *from =
        xml->len > 0 ? memmem(xml->data, xml->len, tag.text, strlen(tag.text)) : NULL;
    const uint8_t *to = from != NULL ? memchr(from + 1, '<', (size_t)(end - from - 1)) : NULL;
    if (to == NULL) return bytes_view(NULL, 0);
    from += strlen(tag.text);
    *xml = bytes_view(to, (size_t)(end - to));
    return bytes_view(from, (size_t)(to - from));
}

static struct bytes element_of(const struct buf *xml, const char *name)
{
    struct bytes rest = buf_bytes(xml), text = take_element(&rest, name);
    return text.data != NULL ? text : BYTES_LIT("");
}

/* S3 has no code for a full bucket. Servers use their own, with statuses such as 400 and 403. */
static bool means_full(long status, struct bytes code)
{
    return status == 507 || memmem(code.data, code.len, "Quota", 5) != NULL;
}

static enum cli_exit explain(struct store *s, const char *method, const char *path, long status,
                             const struct buf *reply)
{
    struct bytes name = element_of(reply, "Code");
    snprintf(s->why, sizeof s->why, "%s %s/%.500s: the server answers %ld %.*s: %.*s", method,
             s->root, path, status, BYTES_ARG(name), BYTES_ARG(element_of(reply, "Message")));
    if (means_full(status, name)) {
        s->next_step =
            "The bucket is full. Raise its quota, or make room with `moonctl backup prune`.";
        return CLI_FAILED;
    }
    s->next_step =
        status == 403 || status == 401
            ? "Check the credentials, their rights on the bucket, and this machine's clock."
        : status == 301 || status == 400 ? "Check --s3-region and --s3-endpoint."
        : bytes_is(name, "NoSuchBucket") ? "Create the bucket first."
                                         : NULL;
    if (status == 403 || status == 401) return CLI_AUTH;
    return status == 404 && !bytes_is(name, "NoSuchBucket") ? CLI_NOT_FOUND : CLI_FAILED;
}

static enum cli_exit send_url(struct store *s, const char *method, const char *path,
                              struct bytes body, struct buf *reply)
{
    CURLcode result = CURLE_OK;
    long status = 0;
    buf_add_byte(&s->s3->url, 0);
    for (uint32_t i = 0; i < TRIES; i++) {
        if (i > 0) cli_sleep(0.1 * (1u << 2 * (i - 1)));
        result = perform(s->s3, method, body, reply, &status);
        if (cli_interrupted || (result == CURLE_OK && status < 500 && status != 429)) break;
    }
    if (result == CURLE_OK)
        return status / 100 == 2 ? CLI_OK : explain(s, method, path, status, reply);
    snprintf(s->why, sizeof s->why, "%s %s/%.500s: %s", method, s->root, path, s->s3->error);
    s->next_step = "Check the network and --s3-endpoint.";
    return result == CURLE_OPERATION_TIMEDOUT ? CLI_TIMEOUT : CLI_FAILED;
}

enum cli_exit s3_request(struct store *s, const char *method, const char *path, struct bytes body,
                         struct buf *reply_out, uint64_t *size_out)
{
    curl_off_t size = 0;
    begin_url(s);
    add_key(s, path, true);
    enum cli_exit code =
        send_url(s, method, path, body, reply_out != NULL ? reply_out : &s->s3->reply);
    if (size_out == NULL) return code;
    (void)libcurl.easy_getinfo(s->s3->curl, CURLINFO_CONTENT_LENGTH_DOWNLOAD_T, &size);
    *size_out = (uint64_t)size;
    return code;
}

/* ---- listing */

static void add_last_name(struct buf *out, struct bytes key, bool is_folder)
{
    if (is_folder && key.len > 0) key.len--;
    const uint8_t *slash = key.len > 0 ? memrchr(key.data, '/', key.len) : NULL;
    if (slash != NULL) key = bytes_view(slash + 1, (size_t)(key.data + key.len - slash - 1));
    store_add_name(out, key, is_folder);
}

static void add_names(struct buf *out, const struct buf *xml)
{
    struct bytes rest = buf_bytes(xml), key;
    while ((key = take_element(&rest, "Key")).data != NULL)
        add_last_name(out, key, false);
    for (rest = buf_bytes(xml); take_element(&rest, "CommonPrefixes").data != NULL;)
        add_last_name(out, take_element(&rest, "Prefix"), true);
}

enum cli_exit s3_list(struct store *s, const char *folder, struct buf *out)
{
    struct s3 *s3 = s->s3;
    struct bytes token = BYTES_LIT("");
    do {
        begin_url(s);
        buf_add_byte(&s3->url, '?');
        if (token.len > 0) buf_addf(&s3->url, "continuation-token=");
        add_encoded(&s3->url, token, false);
        buf_addf(&s3->url, "%sdelimiter=%%2F&list-type=2&prefix=", token.len > 0 ? "&" : "");
        add_key(s, store_path("%s/", folder).text, false);
        enum cli_exit code = send_url(s, "GET", folder, BYTES_LIT(""), &s3->reply);
        if (code != CLI_OK) return code == CLI_NOT_FOUND ? CLI_FAILED : code;
        add_names(out, &s3->reply);
        token = element_of(&s3->reply, "NextContinuationToken");
    } while (token.len > 0 && bytes_is(element_of(&s3->reply, "IsTruncated"), "true"));
    return CLI_OK;
}
