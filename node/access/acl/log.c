/* node/access/acl/log.c: ACL LOG and the error texts of denials. The node has one log, which all
 * workers share under a mutex. It is written only on a denial, so allowed requests never take
 * the lock. */
#include <pthread.h>
#include <stdio.h>

#include "node/access/acl/acl_priv.h"
#include "node/core/commands.h"
#include "node/core/push.h"
#include "node/operator/admin/client.h"
#include "node/operator/admin/info.h"
#include "shard/base/log.h"

#define SAME_MS 60000          /* Identical denials within this time share one entry. */
#define SAME_LOOKED_AT 10      /* Only this many of the newest entries are compared. */
#define CLIENT_BYTES_MAX 4096u /* A client chooses its names, which can be far longer. */
#define OBJECT_BYTES_MAX 1024u

struct refusal {
    struct refusal *older;
    uint64_t id, count;
    int64_t created_ms, last_ms;
    enum acl_denied denied;
    enum acl_context context;
    struct buf user, object, client;
};
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct refusal *newest;
static int64_t count;
static uint64_t next_id;
static _Atomic uint64_t denials[ACL_DENIED_AUTH + 1];

void refusals_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    info_u64(w, "acl_access_denied_auth", denials[ACL_DENIED_AUTH]);
    info_u64(w, "acl_access_denied_cmd", denials[ACL_DENIED_COMMAND]);
    info_u64(w, "acl_access_denied_key", denials[ACL_DENIED_KEY]);
    info_u64(w, "acl_access_denied_channel", denials[ACL_DENIED_CHANNEL]);
    info_u64(w, "acl_access_denied_db", denials[ACL_DENIED_DATABASE]);
}

void acl_reset_denials(void)
{
    for (size_t i = 0; i < COUNT_OF(denials); i++)
        atomic_store_explicit(&denials[i], 0, memory_order_relaxed);
}

/* ---- these functions need the mutex */

static void free_from(struct refusal **link)
{
    while (*link != NULL) {
        struct refusal *r = *link;
        *link = r->older;
        buf_free(&r->user);
        buf_free(&r->object);
        buf_free(&r->client);
        mem_free(MEM_NODE, r, sizeof *r);
        count--;
    }
}

static bool is_same(const struct refusal *a, const struct refusal *b)
{
    return a->denied == b->denied && a->context == b->context &&
           b->last_ms - a->last_ms < SAME_MS &&
           bytes_equal(buf_bytes(&a->user), buf_bytes(&b->user)) &&
           bytes_equal(buf_bytes(&a->object), buf_bytes(&b->object));
}

/* Unlinks and returns a recent entry for the same denial as r, or returns NULL. */
static struct refusal *take_same(const struct refusal *r)
{
    struct refusal **link = &newest;
    for (int i = 0; i < SAME_LOOKED_AT && *link != NULL; i++, link = &(*link)->older) {
        struct refusal *same = *link;
        if (!is_same(same, r)) continue;
        *link = same->older;
        return same;
    }
    return NULL;
}

/* Adds r to the log, which takes ownership. Returns the id of its entry. */
static uint64_t keep(struct refusal *r)
{
    struct refusal *same = take_same(r);
    r->count = 1;
    if (same != NULL) {
        r->id = same->id;
        r->count += same->count;
        r->created_ms = same->created_ms;
        same->older = NULL;
        free_from(&same);
    } else {
        r->id = next_id++;
    }
    r->older = newest;
    newest = r;
    count++;
    uint64_t id = r->id;
    struct refusal **link = &newest;
    for (int64_t i = 0; i < acl_opts.log_max && *link != NULL; i++)
        link = &(*link)->older;
    free_from(link);
    return id;
}

/* ---- recording denials */

/* Records a denial and returns the id of its entry. The strings need not be NUL-terminated. */
static uint64_t add(struct acl_verdict v, enum acl_context context, struct bytes user,
                    struct bytes object, struct bytes client)
{
    struct refusal *r = mem_zalloc(MEM_NODE, sizeof *r);
    r->denied = v.denied;
    r->context = context;
    r->created_ms = r->last_ms = clock_wall_us(&clock_real) / 1000;
    buf_init(&r->user, MEM_NODE);
    buf_init(&r->object, MEM_NODE);
    buf_init(&r->client, MEM_NODE);
    if (object.len > OBJECT_BYTES_MAX) object.len = OBJECT_BYTES_MAX;
    if (user.len > OBJECT_BYTES_MAX) user.len = OBJECT_BYTES_MAX;
    if (client.len > CLIENT_BYTES_MAX) client.len = CLIENT_BYTES_MAX;
    buf_add_bytes(&r->user, user);
    buf_add_bytes(&r->object, object);
    buf_add_bytes(&r->client, client);
    atomic_fetch_add_explicit(&denials[v.denied], 1, memory_order_relaxed);
    (void)pthread_mutex_lock(&mutex);
    uint64_t id = keep(r);
    (void)pthread_mutex_unlock(&mutex);
    return id;
}

/* A message about a denial in a script on another shard. Only the connection's worker can
 * describe the client, so it completes the entry. */
struct far_note {
    uint64_t entry, conn_id;
    uint32_t conn_index;
};

static void hear_of_client(struct worker *w, struct bytes body)
{
    struct far_note n;
    struct buf line;
    memcpy(&n, body.data, sizeof n);
    const struct conn *c = n.conn_index < w->conns_cap ? w->conns[n.conn_index] : NULL;
    if (c == NULL || c->id != n.conn_id) return;
    buf_init(&line, MEM_NODE);
    client_print(c, &line);
    (void)pthread_mutex_lock(&mutex);
    struct refusal *r = newest;
    while (r != NULL && r->id != n.entry)
        r = r->older;
    if (r != NULL) {
        r->client.len = 0;
        buf_add_bytes(&r->client, buf_bytes(&line));
    }
    (void)pthread_mutex_unlock(&mutex);
    buf_free(&line);
}

static void note_far(const struct for_conn *of, uint64_t entry)
{
    struct far_note n = {.entry = entry, .conn_id = of->id, .conn_index = of->index};
    worker_notify(worker_self(), of->home, hear_of_client, bytes_view(&n, sizeof n));
}

void acl_note(const struct conn *c, const struct for_conn *of, struct acl_verdict v,
              const struct request *rq, enum acl_context context)
{
    struct buf client;
    buf_init(&client, MEM_NODE);
    if (c != NULL)
        client_print(c, &client);
    else
        buf_addf(&client, "id=%llu", (unsigned long long)of->id);
    struct bytes object =
        v.denied == ACL_DENIED_COMMAND ? bytes_of(commands_full_name(rq->spec)) : rq->argv[v.at];
    if (commands_is_secret(rq, v.at)) object = BYTES_LIT("(redacted)");
    uint16_t user = c != NULL ? c->session.user : of->user;
    uint64_t entry = add(v, context, bytes_of(acl_user_name(user)), object, buf_bytes(&client));
    if (c == NULL) note_far(of, entry);
    buf_free(&client);
}

void acl__note_login(const struct conn *c, struct bytes name, struct bytes command)
{
    struct buf client;
    buf_init(&client, MEM_NODE);
    client_print(c, &client);
    (void)add((struct acl_verdict){ACL_DENIED_AUTH, 0}, c->in_exec ? ACL_MULTI : ACL_TOPLEVEL, name,
              command, buf_bytes(&client));
    buf_free(&client);
}

void acl__reset_log(void)
{
    (void)pthread_mutex_lock(&mutex);
    free_from(&newest);
    (void)pthread_mutex_unlock(&mutex);
}

static void reply_refusal(struct reply *r, const struct refusal *e, int64_t now_ms)
{
    static const char *const reasons[] = {[ACL_DENIED_COMMAND] = "command",
                                          [ACL_DENIED_DATABASE] = "database",
                                          [ACL_DENIED_KEY] = "key",
                                          [ACL_DENIED_CHANNEL] = "channel",
                                          [ACL_DENIED_AUTH] = "auth"};
    static const char *const contexts[] = {
        [ACL_TOPLEVEL] = "toplevel", [ACL_MULTI] = "multi", [ACL_SCRIPT] = "lua"};
    reply_map(r, 10);
    reply_bulk_text(r, "count");
    reply_i64(r, (int64_t)e->count);
    reply_pair(r, "reason", bytes_of(reasons[e->denied]));
    reply_pair(r, "context", bytes_of(contexts[e->context]));
    reply_pair(r, "object", buf_bytes(&e->object));
    reply_pair(r, "username", buf_bytes(&e->user));
    reply_bulk_text(r, "age-seconds");
    reply_double(r, (double)(now_ms - e->last_ms) / 1000);
    reply_pair(r, "client-info", buf_bytes(&e->client));
    reply_bulk_text(r, "entry-id");
    reply_i64(r, (int64_t)e->id);
    reply_bulk_text(r, "timestamp-created");
    reply_i64(r, e->created_ms);
    reply_bulk_text(r, "timestamp-last-updated");
    reply_i64(r, e->last_ms);
}

void acl__reply_log(struct reply *r, int64_t count_max)
{
    int64_t now_ms = clock_wall_us(&clock_real) / 1000;
    (void)pthread_mutex_lock(&mutex);
    int64_t left = count < count_max ? count : count_max;
    reply_array(r, left);
    for (const struct refusal *e = newest; left > 0; e = e->older, left--)
        reply_refusal(r, e, now_ms);
    (void)pthread_mutex_unlock(&mutex);
}

/* ---- error replies */

const char *acl_why(uint16_t user, struct acl_verdict v, const struct request *rq,
                    enum acl_context context)
{
    static _Thread_local char text[256];
    static const char *const others[] = {
        [ACL_DENIED_DATABASE] = "No permissions to access database",
        [ACL_DENIED_KEY] = "No permissions to access a key",
        [ACL_DENIED_CHANNEL] = "No permissions to access a channel"};
    const char *before = context == ACL_SCRIPT ? "ERR ACL failure in script:" : "NOPERM";
    if (v.denied == ACL_DENIED_COMMAND)
        (void)snprintf(text, sizeof text,
                       "%s User %.128s has no permissions to run the '%s' command", before,
                       acl_user_name(user), commands_full_name(rq->spec));
    else
        (void)snprintf(text, sizeof text, "%s %s", before, others[v.denied]);
    return text;
}

const char *acl_why_not_any_more(enum acl_denied denied)
{
#define CHANGED                                                                                    \
    "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC "   \
    "call. This command is no longer allowed for the following reason: "
    static const char *const texts[] = {
        [ACL_DENIED_COMMAND] = CHANGED "no permission to execute the command or subcommand",
        [ACL_DENIED_DATABASE] = CHANGED "no permission to access the database",
        [ACL_DENIED_KEY] = CHANGED "no permission to touch the specified keys",
        [ACL_DENIED_CHANNEL] =
            CHANGED "no permission to access one of the channels used as arguments"};
    return texts[denied];
}
