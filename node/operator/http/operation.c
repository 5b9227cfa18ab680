/* node/operator/http/operation.c: /api/v1/operation, by which the console rebalances, fails over, drains,
 * backs up and restores. moonctl does these things already, so the node runs it as a child
 * process, logged in as the user who asked. The request chooses from a table of actions; it
 * never names a program, a host or a folder.
 *
 * An action that only plans or lists runs on the thread of the request. An action that changes
 * something runs on a thread of its own, one at a time, and outlasts the request. */
#include "node/operator/http/http_priv.h"

#include <ctype.h>
#include <stdio.h>

#include "node/core/node.h"
#include "node/operator/jobs/child.h"
#include "shard/base/log.h"
#include "shard/base/thread.h"

enum { PLACE = 1, BACKUP = 2, NODE = 4, ASKS = 8, ONLY_READS = 16 };
static const struct action {
    const char *name, *words[2];
    /* Says which arguments follow the action's words, and whether moonctl has --dry-run and
     * --yes for the action (ASKS). */
    uint32_t flags;
} actions[] = {
    {"rebalance", {"slots", "rebalance"}, ASKS},      {"failover", {"failover"}, NODE | ASKS},
    {"drain", {"node", "drain"}, NODE | ASKS},        {"remove", {"node", "remove"}, NODE | ASKS},
    {"backup", {"backup", "create"}, PLACE},          {"verify", {"backup", "verify"}, BACKUP},
    {"list", {"backup", "list"}, PLACE | ONLY_READS}, {"restore", {"restore"}, BACKUP | ASKS},
};

/* The latest operation that changes something. The lock guards the pointer; a running child is
 * never replaced. */
static struct child *current;
static pthread_t current_thread;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

/* Returns true for the replies that BACKUP.STATE gives only after the ACL check has passed. */
static bool has_run(struct resp_value reply)
{
    return reply.type != RESP_ERROR || fields_skip(&reply.text, "ERR the node keeps no ") ||
           fields_skip(&reply.text, "LOADING") || fields_skip(&reply.text, "MISCONF");
}

/* Checks that the user may start moonctl and read its output. Each command that moonctl then sends
 * is checked separately. */
static bool may_operate(struct exchange *x)
{
    struct resp_value reply;
    LINK_ADD(&x->upstream, BYTES_LIT("BACKUP.STATE"), BYTES_LIT("0"));
    if (!http__reply(x, &reply)) return false;
    if (reply.type == RESP_ERROR && fields_skip(&reply.text, "ERR unknown command"))
        return http__refuse(x, 403,
                            "Operations are off, because rename-command has removed BACKUP.STATE, "
                            "by which this node checks who may start them. Use moonctl.");
    if (has_run(reply)) return true;
    if (fields_skip(&reply.text, "NOPERM"))
        return http__refuse(x, 403,
                            "NOPERM operations need a user with +@admin and ~*, and no workspace");
    return http__refuse(x, 503, "The node cannot check your rights now: %.*s", (int)reply.text.len,
                        (const char *)reply.text.data);
}

static void backup_place(char *out, size_t cap)
{
    const char *url = http_opts.backup_url;
    bool as_given = url[0] == '/' || strncmp(url, "s3://", 5) == 0;
    (void)snprintf(out, cap, "%s%s%s", as_given ? "" : node.dir, as_given ? "" : "/", url);
}

static bool is_backup_name(struct bytes name)
{
    for (size_t i = 0; i < name.len; i++)
        if (!isalnum(name.data[i]) && (i == 0 || (name.data[i] != '.' && name.data[i] != '-')))
            return false;
    return name.len > 0 && name.len < 100;
}

static bool add_place(struct exchange *x, struct child *c, bool of_one_backup)
{
    char place[1024];
    struct bytes name = http_json_text(x->json, "backup", "");
    backup_place(place, sizeof place);
    if (of_one_backup && !is_backup_name(name))
        return http__refuse(x, 400, "\"backup\" must be a name that the action \"list\" shows.");
    child_add(c, "%s%s%.*s", place, of_one_backup ? "/" : "", of_one_backup ? (int)name.len : 0,
              (const char *)name.data);
    return true;
}

static bool add_restore_options(struct exchange *x, struct child *c)
{
    static const char *const options[] = {"at", "prefix"};
    struct bytes mode = http_json_text(x->json, "existing", "refuse");
    if (bytes_is(mode, "replace") || bytes_is(mode, "merge"))
        child_add(c, bytes_is(mode, "merge") ? "--merge" : "--replace");
    else if (!bytes_is(mode, "refuse"))
        return http__refuse(x, 400, "\"existing\" must be \"refuse\", \"merge\" or \"replace\".");
    for (size_t i = 0; i < COUNT_OF(options); i++) {
        json_ref given = json_get(x->json, options[i]);
        struct bytes value = http_json_text(x->json, options[i], "");
        if (given != NULL && (!json_is(given, KIND_STRING) || value.len > 4096 ||
                              memchr(value.data, 0, value.len) != NULL))
            return http__refuse(x, 400, "\"%s\" must be a short text without a zero byte.",
                                options[i]);
        if (value.len > 0)
            child_add(c, "--%s=%.*s", options[i], (int)value.len, (const char *)value.data);
    }
    return true;
}

/* ---- How moonctl connects to the node. */

/* Adds a member's address to moonctl's arguments. The address comes from CLUSTER NODES, so the
 * user's password goes to members only. An empty id means this node. */
static bool add_member(struct exchange *x, struct child *c, struct bytes id)
{
    struct resp_value nodes;
    LINK_ADD(&x->upstream, BYTES_LIT("CLUSTER"), BYTES_LIT("NODES"));
    if (!http__good_reply(x, &nodes)) return false;
    for (struct bytes rest = nodes.text; rest.len > 0;) {
        struct bytes line = fields_cut(&rest, '\n'), own_id = fields_cut(&line, ' '),
                     both = fields_cut(&line, ' '), address = fields_cut(&both, '@');
        if (id.len > 0 ? !bytes_equal(id, own_id) : !fields_skip(&line, "myself")) continue;
        const uint8_t *colon = memrchr(address.data, ':', address.len);
        if (colon == NULL) break;
        int host_len = (int)(colon - address.data);
        if (host_len > 0) child_add(c, "--host=%.*s", host_len, (const char *)address.data);
        child_add(c, "--port=%.*s", (int)address.len - host_len - 1, (const char *)colon + 1);
        return true;
    }
    return http__refuse(x, 400, "\"node\" must be the id of a member: see CLUSTER NODES.");
}

static bool add_target(struct exchange *x, struct child *c, const struct action *a)
{
    struct bytes id = http_json_text(x->json, "node", "");
    if ((a->flags & NODE) && id.len == 0)
        return http__refuse(x, 400, "This action needs \"node\": the id of a member.");
    bool by_member = config.cluster_enabled || (a->flags & NODE);
    child_add_own_node(c, !by_member);
    return !by_member || add_member(x, c, a->flags & NODE ? id : BYTES_LIT(""));
}

/* A session keeps only the hash of its password, and moonctl needs the password itself. */
static bool add_login(struct exchange *x, struct child *c)
{
    char hash[SHA256_TEXT];
    struct bytes password = http_json_text(x->json, "password", "");
    /* console-auth-secret acts as the default user, but is not that user's password. The request
     * must supply the password. */
    if (x->who.kind == HTTP_SECRET && password.len > 0 &&
        !bytes_equal(password, bytes_of(http_opts.secret))) {
        child_add(c, "--user=default");
        child_set(c, "MOONCTL_AUTH", password);
    }
    if (x->who.kind != HTTP_PASSWORD) return true;
    sha256_text(password, hash);
    if (memcmp(hash, x->who.password_hash, sizeof hash) != 0) {
        http__count_failed_login(x);
        return http__refuse(x, 403, "This action needs the password that you logged in with.");
    }
    child_add(c, "--user=%s", x->who.user);
    /* A user with nopass accepts any password. */
    child_set(c, "MOONCTL_AUTH", password.len > 0 ? password : BYTES_LIT("-"));
    return true;
}

static bool add_words(struct exchange *x, struct child *c, const struct action *a, bool is_plan)
{
    for (size_t i = 0; i < COUNT_OF(a->words) && a->words[i] != NULL; i++)
        child_add(c, "%s", a->words[i]);
    if ((a->flags & (PLACE | BACKUP)) && !add_place(x, c, a->flags & BACKUP)) return false;
    if (a->flags & BACKUP) child_set(c, "TMPDIR", bytes_of(child_work_place()));
    if (a->flags & ONLY_READS) {
        child_add(c, "--output=json");
        return true;
    }
    if (is_plan && !(a->flags & ASKS))
        return http__refuse(x, 400, "The action \"%s\" has no dry run.", a->name);
    if (a->flags & ASKS) child_add(c, is_plan ? "--dry-run" : "--yes");
    if ((a->flags & BACKUP) && (a->flags & ASKS) && !add_restore_options(x, c)) return false;
    return add_target(x, c, a) && add_login(x, c);
}

/* ---- The request handlers */

static void add_answer(struct exchange *x, struct child *c)
{
    char place[1024];
    backup_place(place, sizeof place);
    buf_addf(&x->body, "{\"backup_url\":");
    to_json_text(&x->body, bytes_of(place));
    buf_addf(&x->body, ",\"operation\":");
    if (c != NULL)
        child_describe(c, &x->body);
    else
        buf_addf(&x->body, "null");
    buf_add_byte(&x->body, '}');
}

void http__operation_show(struct exchange *x)
{
    if (!may_operate(x)) return;
    pthread_mutex_lock(&lock);
    if (current != NULL && x->request.parser.method == HTTP_DELETE) child_cancel(current);
    add_answer(x, current);
    pthread_mutex_unlock(&lock);
    http__respond_json(x);
}

static void *run_change(void *child)
{
    (void)child_run(child, INT64_MAX);
    return NULL;
}

/* The caller holds the lock, or is the only thread left. */
static void forget_current(void)
{
    if (current == NULL) return;
    (void)pthread_join(current_thread, NULL);
    child_free(current);
    current = NULL;
}

/* Takes ownership of the child. */
static void start_change(struct exchange *x, struct child *c, const struct action *a)
{
    pthread_mutex_lock(&lock);
    bool busy = current != NULL && !child_has_ended(current);
    if (!busy) forget_current();
    int error = busy ? 0 : thread_start("operation", run_change, c, &current_thread);
    if (!busy && error == 0) add_answer(x, current = c);
    pthread_mutex_unlock(&lock);
    if (busy || error != 0) child_free(c);
    if (busy) {
        (void)http__refuse(x, 409, "Another operation is running. Wait for its end, or cancel it.");
    } else if (error != 0) {
        (void)http__refuse(x, 503, "The node cannot start a thread: %s.", strerror(error));
    } else {
        log_notice("admin", "user %s at %s{peer} has started the operation \"%s{name}\"",
                   x->who.kind == HTTP_PASSWORD ? x->who.user : "default", x->stream->peer,
                   a->name);
        http__respond_json(x);
    }
}

void http__operation_begin(struct exchange *x)
{
    const struct action *a = actions;
    json_ref dry_run = json_get(x->json, "dry_run");
    while (a < actions + COUNT_OF(actions) &&
           !bytes_is(http_json_text(x->json, "action", ""), a->name))
        a++;
    if (!may_operate(x)) return;
    if (a == actions + COUNT_OF(actions) || (dry_run != NULL && !json_is(dry_run, KIND_BOOLEAN))) {
        (void)http__refuse(x, 400,
                           "\"action\" must be rebalance, failover, drain, remove, backup, verify, "
                           "list or restore, and \"dry_run\" true or false.");
        return;
    }
    bool is_plan = http_json_is_true(x->json, "dry_run");
    struct child *c = child_new(a->name);
    if (!add_words(x, c, a, is_plan)) {
        child_free(c);
    } else if (is_plan || (a->flags & ONLY_READS)) {
        (void)child_run(c, x->deadline_ms);
        add_answer(x, c);
        child_free(c);
        http__respond_json(x);
    } else {
        start_change(x, c, a);
    }
}

void http__end_operation(void)
{
    forget_current();
}
