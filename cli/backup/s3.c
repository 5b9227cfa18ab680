/* A store in an S3 bucket, through libcurl, which signs the requests. No response is trusted for
 * its status alone, because S3 can send an error or half a document with a 200. A request that
 * fails for a transient reason is retried for minutes. */
#include <ctype.h>
#include <endian.h>
#include <stdio.h>

#include "cli/backup/credentials.h"
#include "cli/backup/s3_xml.h"
#include "cli/backup/store.h"
#include "shard/base/base64.h"
#include "shard/base/clock.h"
#include "shard/base/crc.h"
#include "shard/base/md5.h"
#include "shard/base/rng.h"
#include "shard/base/sha.h"
#include "shard/link/curl.h"
#include "shard/resp/fields.h"

#define CONNECT_S 10L
#define SILENT_S 60L
#define PAUSE_S_MIN 0.05
#define PAUSE_S_MAX 20.0
/* Retry only this long if the server has never been reached, since its name is more likely misspelt
 * than down. */
#define FIRST_CONTACT_S 1.0
/* Credentials are renewed this long before they expire. */
#define RENEW_AHEAD_US (INT64_C(300) * 1000000)
#define RENEW_EVERY_S 10.0 /* Credentials are renewed at most this often. */
#define REPLY_BYTES_MAX (1u << 30)

#define SET(s3, option, value) (void)libcurl.easy_setopt((s3)->curl, option, value)

struct s3 {
    CURL *curl;
    struct credentials credentials;
    double renewed_s;
    bool has_answered, lacks_remove_many, lacks_put_new;
    bool puts_new; /* The present request must not replace a file. */
    /* Whether the last answer had the header ETag, with which S3 confirms that it has stored a file;
     * and whether any has. Some simple servers never send it. */
    bool has_etag, sends_etags;
    struct buf url, reply;
    struct bytes body, unsent;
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
    static struct credentials c; /* Static because it is too large for the stack. */
    struct bytes prefix;
    if (strlen(s->root) < 5 || !is_name(bucket_of(s, &prefix)))
        return cli_fail(CLI_USAGE, "The form is s3://bucket/prefix.", "%s names no bucket",
                        s->root);
    const char *fault = credentials_read(&c);
    if (fault != NULL)
        return cli_fail(CLI_AUTH,
                        "Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or put them or a "
                        "credential_process into ~/.aws/credentials.",
                        "%s", fault);
    if (!is_name(bytes_of(c.region)))
        return cli_fail(CLI_USAGE, NULL, "\"%.64s\" is no name of a region", c.region);
    if (c.endpoint[0] != 0 && strncmp(c.endpoint, "http://", 7) != 0 &&
        strncmp(c.endpoint, "https://", 8) != 0)
        return cli_fail(CLI_USAGE, NULL, "the endpoint of S3 must begin with https:// or http://");
    CURL *curl = libcurl_open();
    if (curl == NULL)
        return cli_fail(CLI_FAILED, "Install libcurl 7.88 or later (Debian: libcurl4).",
                        "S3 needs libcurl, which cannot be loaded");
    s->s3 = mem_zalloc(MEM_CONN, sizeof *s->s3);
    s->s3->curl = curl;
    s->s3->credentials = c;
    s->s3->renewed_s = cli_now_s();
    s->s3->url.tag = s->s3->reply.tag = MEM_CONN;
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

static void add_key(struct store *s, const char *path)
{
    struct bytes prefix;
    (void)bucket_of(s, &prefix);
    add_encoded(&s->s3->url, prefix, true);
    if (prefix.len > 0) buf_add_byte(&s->s3->url, '/');
    add_encoded(&s->s3->url, bytes_of(path), true);
}

/* Starts a request's URL. A bucket name with dots goes in the path, because Amazon's certificate
 * does not cover it as a host name. */
static void begin_url(struct store *s)
{
    const struct credentials *c = &s->s3->credentials;
    struct buf *url = &s->s3->url;
    struct bytes prefix, bucket = bucket_of(s, &prefix);
    bool in_path = c->endpoint[0] != 0 || memchr(bucket.data, '.', bucket.len) != NULL;
    url->len = 0;
    if (c->endpoint[0] != 0)
        buf_add_bytes(url, bytes_of(c->endpoint));
    else
        buf_addf(url, "https://%.*s%ss3.%s.amazonaws.com", in_path ? 0 : (int)bucket.len,
                 (const char *)bucket.data, in_path ? "" : ".", c->region);
    if (url->data[url->len - 1] != '/') buf_add_byte(url, '/');
    if (in_path) buf_addf(url, "%.*s/", BYTES_ARG(bucket));
}

/* ---- Sending one request. */

static size_t on_reply(char *data, size_t size, size_t count, void *reply)
{
    struct buf *b = reply;
    if (b->len > REPLY_BYTES_MAX) return 0;
    buf_add(b, data, size * count);
    return size * count;
}

static size_t on_header(char *line, size_t size, size_t count, void *s3)
{
    ((struct s3 *)s3)->has_etag |= size * count > 5 && strncasecmp(line, "ETag:", 5) == 0;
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

/* A request to remove many files must have a checksum, and MD5 is the one that all servers know. */
static void add_md5(struct buf *line, struct bytes body)
{
    uint8_t digest[MD5_BYTES];
    md5(body, digest);
    buf_addf(line, "Content-MD5: ");
    base64_encode(line, bytes_view(digest, sizeof digest));
    buf_addf(line, "%cContent-Type: application/xml%c", 0, 0);
}

/* Builds the request headers. A file is not hashed for the signature; the server checks it by its
 * CRC. */
static struct curl_slist *headers_of(const struct s3 *s3, const char *method, struct bytes body)
{
    struct buf line = {.tag = MEM_CONN};
    char hash[SHA256_TEXT + 1] = "";
    bool puts = strcmp(method, "PUT") == 0;
    uint32_t crc = htobe32(crc32c(0, body.data, body.len));
    if (!puts) sha256_text(body, hash);
    if (strcmp(method, "POST") == 0) add_md5(&line, body);
    buf_addf(&line, "x-amz-content-sha256: %s%c", puts ? "UNSIGNED-PAYLOAD" : hash, 0);
    if (puts) {
        buf_addf(&line, "x-amz-checksum-crc32c: ");
        base64_encode(&line, bytes_view(&crc, sizeof crc));
        buf_add_byte(&line, 0);
    }
    if (s3->puts_new) buf_addf(&line, "If-None-Match: *%c", 0);
    if (s3->credentials.token[0] != 0)
        buf_addf(&line, "x-amz-security-token: %s%c", s3->credentials.token, 0);
    struct curl_slist *list = NULL;
    for (size_t at = 0; at < line.len; at += strlen((char *)line.data + at) + 1)
        list = libcurl.slist_append(list, (char *)line.data + at);
    buf_free(&line);
    return list;
}

/* libcurl sends a body again if a connection that it has reused turns out to be closed. */
static int on_seek(void *s3, curl_off_t offset, int origin)
{
    struct s3 *own = s3;
    if (origin != SEEK_SET || (size_t)offset > own->body.len) return CURL_SEEKFUNC_CANTSEEK;
    own->unsent = bytes_view(own->body.data + offset, own->body.len - (size_t)offset);
    return CURL_SEEKFUNC_OK;
}

static void set_method(struct s3 *s3, const char *method, struct bytes body)
{
    s3->unsent = s3->body = body;
    if (strcmp(method, "GET") == 0) return;
    SET(s3, CURLOPT_CUSTOMREQUEST, method);
    if (strcmp(method, "DELETE") == 0) return;
    SET(s3, CURLOPT_UPLOAD, 1L);
    SET(s3, CURLOPT_READFUNCTION, on_upload);
    SET(s3, CURLOPT_READDATA, &s3->unsent);
    SET(s3, CURLOPT_SEEKFUNCTION, on_seek);
    SET(s3, CURLOPT_SEEKDATA, s3);
    SET(s3, CURLOPT_INFILESIZE_LARGE, (curl_off_t)body.len);
}

static CURLcode perform(struct s3 *s3, const char *method, struct bytes body, struct buf *reply,
                        long *status_out)
{
    const struct credentials *c = &s3->credentials;
    struct curl_slist *headers = headers_of(s3, method, body);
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
    s3->has_etag = false;
    SET(s3, CURLOPT_HEADERFUNCTION, on_header);
    SET(s3, CURLOPT_HEADERDATA, s3);
    SET(s3, CURLOPT_ERRORBUFFER, s3->error);
    SET(s3, CURLOPT_CONNECTTIMEOUT, CONNECT_S);
    SET(s3, CURLOPT_LOW_SPEED_LIMIT, 1L);
    SET(s3, CURLOPT_LOW_SPEED_TIME, SILENT_S);
    if (c->ca_file[0] != 0) SET(s3, CURLOPT_CAINFO, c->ca_file);
    set_method(s3, method, body);
    CURLcode result = libcurl.easy_perform(s3->curl);
    (void)libcurl.easy_getinfo(s3->curl, CURLINFO_RESPONSE_CODE, status_out);
    libcurl.slist_free_all(headers);
    if (result != CURLE_OK && s3->error[0] == 0)
        snprintf(s3->error, sizeof s3->error, "%s", libcurl.easy_strerror(result));
    return result;
}

/* ---- Checking the response */

struct request {
    const char *method, *path;
    struct bytes body;
    struct buf *reply;
    /* The next fields are set only when requesting a page of a listing. */
    struct bytes prefix;
    struct buf *names, *token;
    bool may_pass; /* The request failed, but a retry may succeed. */
    long status;   /* The HTTP status of the last response. */
};

static bool is_one_of(const char *code, const char *list)
{
    for (struct bytes rest = bytes_of(list); rest.len > 0;)
        if (bytes_is(fields_cut(&rest, ' '), code)) return true;
    return false;
}

/* Reads the credentials again, and returns true if they have changed. The old ones are kept if none
 * are found, as happens while their file is being rewritten. */
static bool renew_credentials(struct s3 *s3)
{
    static struct credentials fresh; /* Static because it is too large for the stack. */
    struct credentials *c = &s3->credentials;
    s3->renewed_s = cli_now_s();
    if (!c->may_change || credentials_read(&fresh) != NULL) return false;
    bool changed = strcmp(fresh.key_id, c->key_id) != 0 || strcmp(fresh.secret, c->secret) != 0 ||
                   strcmp(fresh.token, c->token) != 0;
    memcpy(c, &fresh, offsetof(struct credentials, region));
    c->expires_us = fresh.expires_us;
    return changed;
}

static enum cli_exit judge_error(struct store *s, struct request *r, long status,
                                 const struct s3_error *e)
{
    snprintf(s->why, sizeof s->why, "%s %s/%.500s: the server answers %ld %s: %s", r->method,
             s->root, r->path, status, e->code, e->message);
    /* S3 has no code for a full bucket. Servers use their own, with statuses such as 400 and 403. */
    if (status == 507 || strstr(e->code, "Quota") != NULL) {
        s->next_step =
            "The bucket is full. Raise its quota, or make room with `moonctl backup prune`.";
        return CLI_FAILED;
    }
    bool has_expired = is_one_of(e->code, "ExpiredToken TokenRefreshRequired InvalidToken");
    if (status == 403 || status == 401 || has_expired) {
        s->next_step =
            "Check the credentials, their rights on the bucket, and this machine's clock.";
        r->may_pass = renew_credentials(s->s3) || (has_expired && s->s3->credentials.may_change);
        return CLI_AUTH;
    }
    if (status == 412) return CLI_REFUSED;
    if (status == 404 && r->names == NULL && strcmp(e->code, "NoSuchKey") == 0)
        return CLI_NOT_FOUND;
    r->may_pass =
        (status >= 500 && status != 501) || status / 100 == 2 || status == 408 || status == 429 ||
        status == 307 ||
        is_one_of(e->code, "RequestTimeout IncompleteBody BadDigest OperationAborted SlowDown "
                           "ConditionalRequestConflict");
    s->next_step = strcmp(e->code, "NoSuchBucket") == 0 ? "Create the bucket first."
                   : r->may_pass                        ? NULL
                                                        : "Check --s3-region and --s3-endpoint.";
    return CLI_FAILED;
}

/* Checks a response. No backup file is an XML document, so an XML error body is an error whatever
 * the status. PUT and DELETE must answer without a body. */
static enum cli_exit judge_answer(struct store *s, struct request *r, long status)
{
    struct s3_error error;
    struct bytes reply = buf_bytes(r->reply);
    bool is_get = strcmp(r->method, "GET") == 0, is_post = strcmp(r->method, "POST") == 0;
    bool is_error = s3_read_error(reply, &error);
    if (is_error || (status != 200 && (is_get || status / 100 != 2)))
        return judge_error(s, r, status, &error);
    const char *fault = r->names != NULL ? s3_read_page(reply, r->prefix, r->names, r->token)
                        : !is_get && !is_post && reply.len > 0 ? "it has a body"
                                                               : NULL;
    s->s3->sends_etags |= s->s3->has_etag && fault == NULL;
    if (fault == NULL && strcmp(r->method, "PUT") == 0 && s->s3->sends_etags && !s->s3->has_etag)
        fault = "it lacks an ETag";
    if (fault == NULL) return CLI_OK;
    snprintf(s->why, sizeof s->why, "%s %s/%.500s: the server's answer cannot be trusted: %s",
             r->method, s->root, r->path, fault);
    s->next_step = "Check --s3-endpoint, and any proxy on the way.";
    r->may_pass = true;
    return CLI_FAILED;
}

static enum cli_exit try_once(struct store *s, struct request *r)
{
    struct s3 *s3 = s->s3;
    long status = 0;
    int64_t expires_us = s3->credentials.expires_us;
    if (expires_us != 0 && clock_wall_us(&clock_real) > expires_us - RENEW_AHEAD_US &&
        cli_now_s() > s3->renewed_s + RENEW_EVERY_S)
        (void)renew_credentials(s3);
    CURLcode result = perform(s3, r->method, r->body, r->reply, &status);
    s3->has_answered |= result != CURLE_COULDNT_CONNECT && result != CURLE_COULDNT_RESOLVE_HOST &&
                        result != CURLE_COULDNT_RESOLVE_PROXY &&
                        result != CURLE_SSL_CONNECT_ERROR &&
                        (result != CURLE_OPERATION_TIMEDOUT || status != 0);
    r->may_pass = false;
    r->status = status;
    if (result == CURLE_OK) return judge_answer(s, r, status);
    snprintf(s->why, sizeof s->why, "%s %s/%.500s: %s", r->method, s->root, r->path, s3->error);
    s->next_step = "Check the network and --s3-endpoint.";
    r->may_pass = result != CURLE_PEER_FAILED_VERIFICATION && result != CURLE_SSL_CACERT_BADFILE &&
                  result != CURLE_URL_MALFORMAT && result != CURLE_WRITE_ERROR;
    return result == CURLE_OPERATION_TIMEDOUT ? CLI_TIMEOUT : CLI_FAILED;
}

/* Sends a request, with retries. The delay doubles each time, and is picked at random from its
 * upper half so that many clients do not retry together. */
static enum cli_exit send_request(struct store *s, struct request *r)
{
    double begun_s = cli_now_s(), pause_s = PAUSE_S_MIN;
    buf_add_byte(&s->s3->url, 0);
    for (uint32_t tries = 1;; tries++) {
        uint8_t chance;
        enum cli_exit code = try_once(s, r);
        double left_s =
            begun_s - cli_now_s() + (s->s3->has_answered ? s3_options.patience_s : FIRST_CONTACT_S);
        if (!r->may_pass || cli_interrupted || (left_s <= 0 && tries > 1)) return code;
        if (pause_s > 0.5) fprintf(stderr, "%s; trying again\n", s->why);
        rng_secret(&chance, sizeof chance);
        cli_sleep((pause_s < left_s ? pause_s : left_s) * (256 + chance) / 512);
        pause_s = 2 * pause_s < PAUSE_S_MAX ? 2 * pause_s : PAUSE_S_MAX;
    }
}

enum cli_exit s3_request(struct store *s, const char *method, const char *path, struct bytes body,
                         struct buf *reply_out)
{
    begin_url(s);
    add_key(s, path);
    return send_request(s,
                        &(struct request){.method = method,
                                          .path = path,
                                          .body = body,
                                          .reply = reply_out != NULL ? reply_out : &s->s3->reply});
}

/* A repeated request may meet its own file. A server that knows no conditions refuses the header. */
enum cli_exit s3_put_new(struct store *s, const char *path, struct bytes body)
{
    struct s3 *s3 = s->s3;
    struct request r = {.method = "PUT", .path = path, .body = body, .reply = &s3->reply};
    if (s3->lacks_put_new) return s3_request(s, "PUT", path, body, NULL);
    begin_url(s);
    add_key(s, path);
    s3->puts_new = true;
    enum cli_exit code = send_request(s, &r);
    s3->puts_new = false;
    if (code == CLI_REFUSED) {
        struct buf found = {.tag = MEM_CONN};
        if (s3_request(s, "GET", path, BYTES_LIT(""), &found) == CLI_OK &&
            bytes_equal(buf_bytes(&found), body))
            code = CLI_OK;
        buf_free(&found);
    } else if (code == CLI_FAILED && (r.status == 501 || r.status == 400) && !r.may_pass) {
        code = s3_request(s, "PUT", path, body, NULL);
        s3->lacks_put_new = code == CLI_OK;
    }
    return code;
}

bool s3_remove_many(struct store *s, const char *folder, const struct store_name *names,
                    size_t count)
{
    struct buf body = {.tag = MEM_CONN};
    struct bytes root;
    if (s->s3->lacks_remove_many) return false;
    (void)bucket_of(s, &root);
    buf_addf(&body, "<Delete><Quiet>true</Quiet>");
    for (size_t i = count; i > 0; i--) {
        buf_addf(&body, "<Object><Key>");
        s3_add_text(&body, root);
        if (root.len > 0) buf_add_byte(&body, '/');
        s3_add_text(&body, bytes_of(store_path("%s/%s", folder, names[i - 1].text).text));
        buf_addf(&body, "</Key></Object>");
    }
    buf_addf(&body, "</Delete>");
    begin_url(s);
    buf_addf(&s->s3->url, "?delete=");
    struct request r = {
        .method = "POST", .path = folder, .body = buf_bytes(&body), .reply = &s->s3->reply};
    enum cli_exit code = send_request(s, &r);
    buf_free(&body);
    s->s3->lacks_remove_many = code != CLI_OK && !r.may_pass;
    return code == CLI_OK && s3_says_removed(buf_bytes(r.reply));
}

enum cli_exit s3_list(struct store *s, const char *folder, struct buf *out)
{
    struct s3 *s3 = s->s3;
    struct buf token = {.tag = MEM_CONN}, prefix = {.tag = MEM_CONN};
    struct bytes root;
    enum cli_exit code;
    (void)bucket_of(s, &root);
    buf_addf(&prefix, "%.*s%s%s", BYTES_ARG(root), root.len > 0 ? "/" : "",
             store_path("%s/", folder).text);
    struct request r = {.method = "GET",
                        .path = folder,
                        .body = BYTES_LIT(""),
                        .reply = &s3->reply,
                        .prefix = buf_bytes(&prefix),
                        .names = out,
                        .token = &token};
    do {
        begin_url(s);
        buf_addf(&s3->url, "?%s", token.len > 0 ? "continuation-token=" : "");
        add_encoded(&s3->url, buf_bytes(&token), false);
        buf_addf(&s3->url, "%sdelimiter=%%2F&list-type=2&prefix=", token.len > 0 ? "&" : "");
        add_encoded(&s3->url, r.prefix, false);
        code = send_request(s, &r);
    } while (code == CLI_OK && token.len > 0);
    buf_free(&token);
    buf_free(&prefix);
    return code;
}
