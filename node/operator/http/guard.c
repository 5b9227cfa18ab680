/* node/operator/http/guard.c: the checks of Host, Origin and request rate, which apply with or without a
 * password. They run on the connection's thread. */
#include "node/operator/http/http_priv.h"

#include <math.h>
#include <pthread.h>
#include <stdio.h>
#include <unistd.h>

#include "shard/base/glob.h"
#include "shard/base/hash.h"
#include "shard/rt/sock.h"

#define BUCKETS 4096u /* Addresses that hash to one bucket share their limit. */
#define BURST_MS 2000.0
#define FAILED_LOGIN_MS 200.0

/* These are leaky buckets: a request adds its share of a second, and time drains it. Each stores
 * the time at which it will be empty. */
static double empty_at_ms[BUCKETS], logins_empty_at_ms[2][BUCKETS];
static pthread_mutex_t buckets_lock = PTHREAD_MUTEX_INITIALIZER;

/* Turns "name:80" into "name", and "[::1]:80" into "::1". */
static struct bytes without_port(struct bytes address)
{
    return fields_cut(&address, fields_skip(&address, "[") ? ']' : ':');
}

static uint64_t address_of(const struct exchange *x)
{
    return hash_bytes(without_port(bytes_of(x->stream->peer)));
}

/* Returns false if the bucket is full. A full bucket is charged only if `forced` is set. */
static bool charge(double *bucket, double ms, double burst_ms, bool forced)
{
    double now_ms = (double)http__now_ms();
    pthread_mutex_lock(&buckets_lock);
    bool fits = *bucket - now_ms < burst_ms;
    if (fits || forced) *bucket = fmax(*bucket, now_ms) + ms;
    pthread_mutex_unlock(&buckets_lock);
    return fits;
}

/* ---- Limiting failed logins. Behind a proxy all users share an address, so the limit is per
 * address and user name. Existing sessions are not affected. */

/* A name has a bucket in each of two rows, and is refused only if both are full. With one row, the
 * guesses at a name would lock out one other name in 4,096. */
static double *login_bucket_of(const struct exchange *x, uint32_t row)
{
    uint64_t hash = address_of(x) ^ hash_bytes(bytes_of(x->who.user));
    return &logins_empty_at_ms[row][(hash >> 32 * row) % BUCKETS];
}

bool http__may_try_login(struct exchange *x)
{
    bool may_be_a_guess = x->who.kind == HTTP_PASSWORD || x->who.kind == HTTP_SECRET;
    if (x->policy.rate_limit == 0 || !may_be_a_guess || x->who.token[0] != 0) return true;
    for (uint32_t row = 0; row < 2; row++)
        if (charge(login_bucket_of(x, row), 0, BURST_MS, false)) return true;
    buf_addf(&x->headers, "Retry-After: 1\r\n");
    return http__refuse(x, 429,
                        "Too many failed logins as this user from this address. Wait a second.");
}

void http__count_failed_login(const struct exchange *x)
{
    for (uint32_t row = 0; row < 2 && x->policy.rate_limit > 0; row++)
        (void)charge(login_bucket_of(x, row), FAILED_LOGIN_MS, BURST_MS, true);
}

/* Returns the next item of a setting whose items are separated by blanks or commas. It is empty
 * at the end. */
static struct bytes next_item(const char **list)
{
    *list += strspn(*list, " ,");
    struct bytes item = bytes_view(*list, strcspn(*list, " ,"));
    *list += item.len;
    return item;
}

/* Checking the host prevents DNS rebinding: the owner of another name could point it at this
 * machine, and that site's pages would then have the console's origin. */
static bool is_known_host(const struct exchange *x, struct bytes name)
{
    char text[256], own[256] = "";
    (void)snprintf(text, sizeof text, "%.*s", (int)name.len, (const char *)name.data);
    (void)gethostname(own, sizeof own - 1);
    if (name.len == 0 || sock_scope_of(text) != SOCK_NO_ADDRESS || bytes_is(name, "localhost") ||
        bytes_is(name, own))
        return true;
    const char *list = x->policy.hosts;
    for (struct bytes item; (item = next_item(&list)).len > 0;)
        if (glob_match(without_port(item), name, true)) return true;
    return false;
}

static bool is_listed_origin(const char *list, struct bytes origin)
{
    for (struct bytes item; (item = next_item(&list)).len > 0;) {
        if (item.data[item.len - 1] == '/') item.len--;
        if (origin.len > 0 && bytes_equal_nocase(item, origin)) return true;
    }
    return false;
}

/* An https origin is accepted on a plain port, because a proxy in front may have added TLS. The
 * reverse is refused. */
static bool is_own_origin(struct bytes origin, struct bytes host)
{
    return (fields_skip(&origin, "https://") ||
            (!http_opts.tls && fields_skip(&origin, "http://"))) &&
           bytes_equal_nocase(origin, host);
}

bool http__guard(struct exchange *x)
{
    struct bytes host = http_request_host(&x->request), name = without_port(host);
    struct bytes origin = http_request_header(&x->request, "Origin");
    if (is_listed_origin(x->policy.origins, origin) ||
        is_listed_origin(x->policy.console_origins, origin))
        buf_addf(&x->headers, "Access-Control-Allow-Origin: %.*s\r\n", (int)origin.len,
                 (const char *)origin.data);
    else if (origin.len > 0 && !is_own_origin(origin, host))
        return http__refuse(x, 403,
                            "Pages of %.*s may not use this port. If they should, add that origin "
                            "to admin-cors-origins.",
                            (int)origin.len, (const char *)origin.data);
    if (!is_known_host(x, name))
        return http__refuse(x, 403,
                            "This node does not go by the name %.*s. Use its IP address, or add "
                            "the name to admin-hosts.",
                            (int)name.len, (const char *)name.data);
    if (x->policy.rate_limit == 0) return true;
    double request_ms = 1000.0 / x->policy.rate_limit;
    double burst_ms =
        x->policy.rate_burst > 0 ? (x->policy.rate_burst - 0.5) * request_ms : BURST_MS;
    if (charge(&empty_at_ms[address_of(x) % BUCKETS], request_ms, burst_ms, false)) return true;
    buf_addf(&x->headers, "Retry-After: 1\r\n");
    return http__refuse(x, 429,
                        "Too many requests from this address (admin-rate-limit %u a second).",
                        x->policy.rate_limit);
}
