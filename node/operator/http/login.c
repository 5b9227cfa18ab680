/* node/operator/http/login.c: finds the user of a request, on the connection's thread. A session keeps a
 * user's name and the hash of the password. A worker checks both again for every request, so a
 * changed password or a deleted user ends the session. Sessions live in memory only. */
#include "node/operator/http/http_priv.h"

#include <pthread.h>
#include <stdio.h>

#include "shard/base/base64.h"
#include "shard/base/hash.h"
#include "shard/base/rng.h"
#include "shard/rt/cipher.h"

#define SESSIONS_MAX 1024u
/* The name includes the port, because browsers share cookies between the ports of a host. */
#define COOKIE_NAME "moon_session_%u"

static struct http_session {
    struct http_credentials who;
    int64_t ends_ms;
} sessions[SESSIONS_MAX];
static pthread_mutex_t sessions_lock = PTHREAD_MUTEX_INITIALIZER;

/* The caller holds the lock. The comparison takes the same time however much of a token is
 * right. */
static struct http_session *find_session(struct bytes token)
{
    int64_t now_ms = http__now_ms();
    for (uint32_t i = 0; i < SESSIONS_MAX && token.len == HTTP_TOKEN_CHARS; i++) {
        if (sessions[i].ends_ms <= now_ms) continue;
        int differs = 0;
        for (size_t k = 0; k < HTTP_TOKEN_CHARS; k++)
            differs |= token.data[k] ^ sessions[i].who.token[k];
        if (differs == 0) return &sessions[i];
    }
    return NULL;
}

static bool read_session(struct bytes token, struct http_credentials *out)
{
    pthread_mutex_lock(&sessions_lock);
    const struct http_session *s = find_session(token);
    if (s != NULL) *out = s->who;
    pthread_mutex_unlock(&sessions_lock);
    return s != NULL;
}

/* Returns a place for a new session: a free one, or else that of the oldest session of the user who
 * has the most. So no user can log the others out. The caller holds the lock. */
static struct http_session *choose_place(void)
{
    uint64_t users[SESSIONS_MAX];
    int64_t now_ms = http__now_ms();
    for (uint32_t i = 0; i < SESSIONS_MAX; i++) {
        if (sessions[i].ends_ms <= now_ms) return &sessions[i];
        users[i] = hash_bytes(bytes_of(sessions[i].who.user));
    }
    uint32_t best = 0, most = 0;
    for (uint32_t i = 0; i < SESSIONS_MAX; i++) {
        uint32_t count = 0;
        for (uint32_t k = 0; k < SESSIONS_MAX; k++)
            count += users[k] == users[i];
        if (count < most || (count == most && sessions[i].ends_ms >= sessions[best].ends_ms))
            continue;
        best = i;
        most = count;
    }
    return &sessions[best];
}

static void add_session(struct exchange *x)
{
    rng_hex(x->who.token, HTTP_TOKEN_CHARS);
    pthread_mutex_lock(&sessions_lock);
    *choose_place() = (struct http_session){
        .who = x->who, .ends_ms = http__now_ms() + (int64_t)x->policy.session_s * 1000};
    pthread_mutex_unlock(&sessions_lock);
}

bool http__session_is_over(const struct exchange *x)
{
    struct http_credentials unused;
    return x->who.token[0] != 0 && !read_session(bytes_of(x->who.token), &unused);
}

/* ---- credentials of a request */

/* Compares two secrets in a time that does not depend on where they differ. */
static bool same_secret(struct bytes a, struct bytes b)
{
    char hash_a[SHA256_TEXT], hash_b[SHA256_TEXT];
    int differs = 0;
    sha256_text(a, hash_a);
    sha256_text(b, hash_b);
    for (size_t i = 0; i < SHA256_TEXT; i++)
        differs |= hash_a[i] ^ hash_b[i];
    return differs == 0;
}

/* A signed token is `name.signature`. The signature is HMAC-SHA256(secret, name) in base64url
 * without padding. */
static bool is_signed(struct bytes token)
{
    const uint8_t *dot = token.len > 0 ? memrchr(token.data, '.', token.len) : NULL;
    if (dot == NULL) return false;
    struct bytes name = bytes_view(token.data, (size_t)(dot - token.data));
    uint8_t mac[CIPHER_HMAC_BYTES];
    struct buf expected;
    cipher_hmac(bytes_of(http_opts.secret), name, mac);
    buf_init(&expected, MEM_CONN);
    base64_encode(&expected, bytes_view(mac, sizeof mac));
    expected.len--; /* Drop the one padding character of 32 bytes in base64. */
    for (uint8_t *c = expected.data; c < expected.data + expected.len; c++)
        *c = *c == '+' ? '-' : *c == '/' ? '_' : *c;
    bool same = same_secret(buf_bytes(&expected), bytes_view(dot + 1, token.len - name.len - 1));
    buf_free(&expected);
    return same;
}

/* Accepts console-auth-secret itself, or a token signed with it. */
static bool read_secret(struct bytes given, struct http_credentials *out)
{
    if (http_opts.secret[0] == 0 ||
        (!same_secret(given, bytes_of(http_opts.secret)) && !is_signed(given)))
        return false;
    *out = (struct http_credentials){.kind = HTTP_SECRET, .user = "default"};
    return true;
}

static bool set_password(struct http_credentials *who, struct bytes user, struct bytes password)
{
    if (user.len == 0) user = BYTES_LIT("default");
    if (bytes_is(user, "default") && read_secret(password, who)) return true;
    if (user.len >= sizeof who->user || memchr(user.data, 0, user.len) != NULL) return false;
    *who = (struct http_credentials){.kind = HTTP_PASSWORD};
    memcpy(who->user, user.data, user.len);
    sha256_text(password, who->password_hash);
    return true;
}

static bool read_basic(struct bytes encoded, struct http_credentials *out)
{
    struct buf pair;
    buf_init(&pair, MEM_CONN);
    bool ok = base64_decode(&pair, encoded) && pair.len > 0;
    struct bytes password = buf_bytes(&pair), user = fields_cut(&password, ':');
    ok = ok && set_password(out, user, password);
    buf_free(&pair);
    return ok;
}

/* Returns false if the Authorization header is invalid. A stale cookie is ignored, because
 * browsers keep cookies over a restart of the node. */
static bool read_credentials(struct exchange *x)
{
    struct bytes given = http_request_header(&x->request, "Authorization");
    if (fields_skip(&given, "Bearer ")) {
        struct bytes token = fields_cut(&given, '\n');
        return read_session(token, &x->who) || read_secret(token, &x->who);
    }
    if (fields_skip(&given, "Basic ")) return read_basic(fields_cut(&given, '\n'), &x->who);
    char prefix[32];
    (void)snprintf(prefix, sizeof prefix, COOKIE_NAME "=", http_opts.port);
    for (struct bytes rest = http_request_header(&x->request, "Cookie"); rest.len > 0;) {
        struct bytes cookie = fields_cut(&rest, ';');
        if (fields_skip(&cookie, prefix) && read_session(cookie, &x->who)) break;
    }
    return given.len == 0;
}

/* A wrong token may be a guess at console-auth-secret, so it counts as a failed login of the default user. */
static enum http_admission admit(struct exchange *x)
{
    if (read_credentials(x)) return http__connect(x);
    if (http_opts.secret[0] == 0) return HTTP_DENIED;
    x->who = (struct http_credentials){.kind = HTTP_SECRET, .user = "default"};
    bool may_try = http__may_try_login(x);
    if (may_try) http__count_failed_login(x);
    x->who = (struct http_credentials){.kind = HTTP_ANONYMOUS};
    return may_try ? HTTP_DENIED : HTTP_UNAVAILABLE;
}

static bool accept_or_refuse(struct exchange *x, enum http_admission admission)
{
    if (admission == HTTP_ADMITTED || admission == HTTP_UNAVAILABLE)
        return admission == HTTP_ADMITTED;
    if (admission == HTTP_PROTECTED && x->policy.auth_required) {
        if (x->who.kind == HTTP_PASSWORD) http__count_failed_login(x);
        buf_addf(&x->headers, "WWW-Authenticate: Bearer realm=\"moon-console\"\r\n");
        return http__refuse(
            x, 401,
            "This node has console-auth-required. Log in with console-auth-secret "
            "as the password, with a token signed by it, or as a user with a password.");
    }
    if (admission == HTTP_PROTECTED)
        return http__refuse(
            x, 401,
            "From other machines only users with a password are served. Set one (requirepass), or "
            "set admin-protected-mode no if the network is trusted.");
    if (x->who.kind != HTTP_PASSWORD || x->who.token[0] != 0)
        return http__refuse(
            x, 401,
            "Log in: the request has no valid session. Use POST /api/v1/session, or curl -u USER.");
    http__count_failed_login(x);
    return http__refuse(x, 401, "Wrong user or password, or the user is disabled.");
}

bool http__log_in(struct exchange *x)
{
    return accept_or_refuse(x, admit(x));
}

/* ---- /api/v1/session */

static void set_cookie(struct exchange *x, const char *token, uint32_t seconds)
{
    struct bytes origin = http_request_header(&x->request, "Origin");
    bool secure = http_opts.tls || fields_skip(&origin, "https:");
    buf_addf(&x->headers,
             "Set-Cookie: " COOKIE_NAME "=%s; Max-Age=%u; Path=/; HttpOnly; SameSite=Strict%s\r\n",
             http_opts.port, token, seconds, secure ? "; Secure" : "");
}

static void respond_nobody(struct exchange *x)
{
    buf_addf(&x->body, "{\"user\":null,\"logged_in\":false}");
    http__respond_json(x);
}

static void respond_user(struct exchange *x, bool with_token)
{
    buf_addf(&x->body, "{\"user\":");
    to_json_text(&x->body, bytes_of(x->who.kind == HTTP_PASSWORD ? x->who.user : "default"));
    buf_addf(&x->body, ",\"logged_in\":%s", x->who.token[0] != 0 ? "true" : "false");
    if (with_token)
        buf_addf(&x->body, ",\"token\":\"%s\",\"expires_in\":%u", x->who.token,
                 x->policy.session_s);
    buf_add_byte(&x->body, '}');
    http__respond_json(x);
}

void http__session_show(struct exchange *x)
{
    enum http_admission admission = admit(x);
    if (admission == HTTP_DENIED && x->who.kind == HTTP_PASSWORD) http__count_failed_login(x);
    if (admission == HTTP_ADMITTED)
        respond_user(x, false);
    else if (admission != HTTP_UNAVAILABLE)
        respond_nobody(x);
}

void http__session_begin(struct exchange *x)
{
    if (!json_is(json_get(x->json, "password"), KIND_STRING) ||
        !set_password(&x->who, http_json_text(x->json, "user", ""),
                      http_json_text(x->json, "password", ""))) {
        (void)http__refuse(
            x, 400,
            "Send {\"user\": \"…\", \"password\": \"…\"}, with a name of at most 255 bytes.");
        return;
    }
    if (!accept_or_refuse(x, http__connect(x))) return;
    add_session(x);
    set_cookie(x, x->who.token, x->policy.session_s);
    respond_user(x, true);
}

void http__session_end(struct exchange *x)
{
    (void)read_credentials(x);
    pthread_mutex_lock(&sessions_lock);
    struct http_session *s = find_session(bytes_of(x->who.token));
    if (s != NULL) *s = (struct http_session){.ends_ms = 0};
    pthread_mutex_unlock(&sessions_lock);
    set_cookie(x, "", 0);
    respond_nobody(x);
}
