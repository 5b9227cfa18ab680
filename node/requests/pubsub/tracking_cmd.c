/* CLIENT TRACKING, TRACKINGINFO, CACHING and GETREDIR. They run on the connection's worker.
 * Turning tracking on first asks all workers, so that every shard reports its changes. */
#include <stdlib.h>

#include "node/access/workspace/workspace.h"
#include "node/core/cluster_hooks.h"
#include "node/core/commands.h"
#include "node/operator/admin/client.h"
#include "node/requests/pubsub/subscribers.h"
#include "node/requests/pubsub/tracking.h"
#include "shard/base/memory/account.h"

#define OPT_MODES (TRACKING_OPTIN | TRACKING_OPTOUT)

struct asked {
    struct scope scope; /* The connection's workspace. */
    uint64_t redirect;
    uint32_t how;
    bool on, is_late;
    uint32_t prefixes;
    struct buf names; /* The prefixes, each as a uint32_t length and its bytes. */
};

static struct asked *asked_new(void)
{
    struct asked *a = mem_zalloc(MEM_CONN, sizeof *a);
    buf_init(&a->names, MEM_CONN);
    return a;
}

static void asked_free(struct asked *a)
{
    buf_free(&a->names);
    mem_free(MEM_CONN, a, sizeof *a);
}

/* Returns the prefix at *at, which points into `a`, and advances *at. */
static struct bytes next_prefix(const struct asked *a, size_t *at)
{
    uint32_t len;
    memcpy(&len, a->names.data + *at, sizeof len);
    struct bytes name = bytes_view(a->names.data + *at + sizeof len, len);
    *at += sizeof len + len;
    return name;
}

static void add_prefix(struct asked *a, struct bytes name)
{
    uint32_t len = (uint32_t)name.len;
    buf_add(&a->names, &len, sizeof len);
    buf_add_bytes(&a->names, name);
    a->prefixes++;
}

/* ---- parsing the options */

static uint32_t plain_option(struct bytes word)
{
    static const struct {
        const char *word;
        uint32_t how;
    } options[] = {{"bcast", TRACKING_BCAST},
                   {"optin", TRACKING_OPTIN},
                   {"optout", TRACKING_OPTOUT},
                   {"noloop", TRACKING_NOLOOP}};
    for (size_t i = 0; i < COUNT_OF(options); i++)
        if (bytes_is(word, options[i].word)) return options[i].how;
    return 0;
}

/* Parses the option at argv[*i]. Returns NULL, or the error text. */
static const char *parse_option(const struct call *c, uint32_t *i, struct asked *a)
{
    bool more = *i + 1 < c->argc;
    uint32_t how = plain_option(c->argv[*i]);
    a->how |= how;
    if (how != 0) return NULL;
    if (more && bytes_is(c->argv[*i], "redirect")) {
        int64_t id;
        if (a->redirect != 0) return "ERR A client can only redirect to a single other client";
        if (!num_parse_i64(c->argv[++*i], &id)) return ERR_NOT_INT;
        a->redirect = (uint64_t)id;
        return NULL;
    }
    if (!more || !bytes_is(c->argv[*i], "prefix")) return ERR_SYNTAX;
    add_prefix(a, scope_add(scope_bytes(&a->scope), c->argv[++*i], &call_conn(c)->worker->args));
    return NULL;
}

static const char *parse(const struct call *c, struct asked *a)
{
    for (uint32_t i = 3; i < c->argc; i++) {
        const char *error = parse_option(c, &i, a);
        if (error != NULL) return error;
    }
    a->on = bytes_is(c->argv[2], "on");
    return a->on || bytes_is(c->argv[2], "off") ? NULL : ERR_SYNTAX;
}

/* ---- validating the options */

static const char *check_modes(const struct tracking *now, const struct asked *a)
{
    if (!(a->how & TRACKING_BCAST) && a->prefixes > 0)
        return "ERR PREFIX option requires BCAST mode to be enabled";
    if (now != NULL && ((now->how ^ a->how) & TRACKING_BCAST))
        return "ERR You can't switch BCAST mode on/off before disabling tracking for this client, "
               "and then re-enabling it with a different mode.";
    if ((a->how & TRACKING_BCAST) && (a->how & OPT_MODES))
        return "ERR OPTIN and OPTOUT are not compatible with BCAST";
    if ((a->how & OPT_MODES) == OPT_MODES)
        return "ERR You can't specify both OPTIN mode and OPTOUT mode";
    if (now != NULL && ((now->how | a->how) & OPT_MODES) == OPT_MODES)
        return "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, "
               "and then re-enabling it with a different mode.";
    return NULL;
}

static bool overlap(struct bytes a, struct bytes b)
{
    a.len = b.len = a.len < b.len ? a.len : b.len;
    return bytes_equal(a, b);
}

struct clash {
    const struct bytes *sorted; /* The new prefixes, of which none overlap. */
    uint32_t count;
    const struct bytes
        *name; /* The first of them that overlaps one of the client's, and that one. */
    struct bytes had;
};

/* In sorted order, a prefix can overlap others only if it overlaps a neighbour. */
static void compare_one(void *ctx, struct bytes had)
{
    struct clash *c = ctx;
    uint32_t low = 0, high = c->count;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if (bytes_compare(c->sorted[middle], had) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    for (uint32_t i = low > 0 ? low - 1 : 0; i <= low && i < c->count && c->name == NULL; i++) {
        if (!overlap(c->sorted[i], had)) continue;
        c->name = &c->sorted[i];
        c->had = had;
    }
}

static bool refuse_overlap(struct call *c, struct bytes name, const char *which, struct bytes other)
{
    reply_errorf(c->reply,
                 "ERR Prefix '%.*s' overlaps with %s prefix '%.*s'. Prefixes for a single client "
                 "must not overlap.",
                 (int)name.len, (const char *)name.data, which, (int)other.len,
                 (const char *)other.data);
    return false;
}

static bool are_apart(struct call *c, const struct bytes *sorted, uint32_t count)
{
    for (uint32_t i = 1; i < count; i++) {
        if (!overlap(sorted[i - 1], sorted[i])) continue;
        bool was_later = sorted[i - 1].data > sorted[i].data; /* The error keeps their order. */
        return refuse_overlap(c, sorted[i - !was_later], "another provided", sorted[i - was_later]);
    }
    struct clash clash = {.sorted = sorted, .count = count};
    channel_each_of(call_conn(c), CHANNEL_KEYS, compare_one, &clash);
    return clash.name == NULL || refuse_overlap(c, *clash.name, "an existing", clash.had);
}

/* Returns false after replying an error if any prefixes overlap. */
static bool check_prefixes(struct call *c, const struct asked *a)
{
    if (a->prefixes == 0) return true;
    struct bytes *sorted = mem_alloc(MEM_CONN, a->prefixes * sizeof *sorted);
    size_t at = 0;
    for (uint32_t i = 0; i < a->prefixes; i++)
        sorted[i] = next_prefix(a, &at);
    qsort(sorted, a->prefixes, sizeof *sorted, bytes_order);
    bool ok = are_apart(c, sorted, a->prefixes);
    mem_free(MEM_CONN, sorted, a->prefixes * sizeof *sorted);
    return ok;
}

/* ---- CLIENT TRACKING ON: every worker starts to report changes, and looks for the REDIRECT
 * target */

static void find_one(struct conn *c, void *ctx)
{
    struct for_conn *to = ctx;
    if (c->id == to->id) {
        c->pinned = true;
        to->index = c->index;
        to->home = (uint16_t)c->worker->index;
    }
}

static void listen_on_worker(struct worker *w, void *arg, struct buf *out)
{
    const struct asked *a = arg;
    struct for_conn to = {.id = a->redirect, .home = UINT16_MAX};
    tracking_listen(w);
    if (a->redirect == 0) return;
    worker_each_conn(w, find_one, &to);
    if (to.home != UINT16_MAX &&
        scope_holds(scope_bytes(&a->scope), workspace_scope(w->conns[to.index])))
        buf_add(out, &to, sizeof to);
}

/* A client whose prefix cannot be stored would keep stale values, so it loses its connection. */
static void subscribe(struct conn *c, const struct asked *a)
{
    size_t at = 0;
    uint64_t before = account_enter(c->unread.tenant);
    for (uint32_t i = 0; i < a->prefixes || i == 0; i++) {
        struct bytes prefix = a->prefixes > 0 ? next_prefix(a, &at) : scope_bytes(&a->scope);
        if (channel_subscribe(c, CHANNEL_KEYS, prefix) == CHANNEL_NOMEM) conn_close_after_reply(c);
    }
    (void)account_enter(before);
}

static void turn_on(struct conn *c, const struct asked *a, const struct for_conn *to)
{
    struct tracking *t = tracking_of(c);
    if (t == NULL) {
        t = c->module[CONN_MODULE(tracking)] = mem_zalloc(MEM_CONN, sizeof *t);
        atomic_fetch_add_explicit(&tracking_clients, 1, memory_order_relaxed);
    }
    t->how = a->how;
    t->to = *to;
    t->version = c->commands;
    if (a->how & TRACKING_BCAST) subscribe(c, a);
    conn_review(c);
}

static void turn_on_for_client(struct call *c, const struct asked *a, const struct for_conn *to)
{
    const char *error = check_modes(tracking_of(call_conn(c)), a);
    if (a->redirect != 0 && to->id == 0)
        error = one_address.needs_shares(c)
                    ? "ERR The client ID you want redirect to does not exist on "
                      "this node. Use RESP3, or connect both to one node"
                    : "ERR The client ID you want redirect to does not exist";
    if (error == NULL && a->prefixes > 0 && !account_has_room(call_conn(c)->unread.tenant, 0))
        error = ERR_ACCOUNT;
    if (error != NULL) {
        reply_error(c->reply, error);
    } else if (check_prefixes(c, a)) {
        turn_on(call_conn(c), a, to);
        reply_ok(c->reply);
        one_address.announce(c, 0);
    }
}

static void listening(struct call *c, void *arg, const struct bytes *answers, uint32_t count)
{
    struct asked *a = arg;
    struct conn *conn = call_conn(c);
    struct for_conn to = {.id = 0};
    for (uint32_t i = 0; i < count; i++)
        if (answers[i].len > 0) memcpy(&to, answers[i].data, sizeof to);
    if (conn != NULL && conn_is_peer(conn)) {
        channel_leave_kind(conn, CHANNEL_KEYS, NULL, NULL);
        turn_on(conn, a, &to);
        if (a->is_late) tracking_report(conn, bytes_view(NULL, 0));
    } else if (conn != NULL) {
        turn_on_for_client(c, a, &to);
    }
    atomic_fetch_sub_explicit(&tracking_clients, 1, memory_order_relaxed);
    asked_free(a);
}

/* Counts the client as tracking at once, so that no shard stops reporting changes meanwhile. The
 * client's later requests wait, so that they are tracked. */
static void begin_listening(struct call *c, struct asked *a)
{
    atomic_fetch_add_explicit(&tracking_clients, 1, memory_order_seq_cst);
    conn_wait(call_conn(c), WAIT_ORDER);
    worker_everywhere(c, listen_on_worker, listening, a);
}

static void run_tracking(struct call *c)
{
    struct asked *a = asked_new();
    a->scope = scope_copy(workspace_scope(call_conn(c)));
    const char *error = parse(c, a);
    if (error == NULL && a->on) {
        begin_listening(c, a);
        return;
    }
    asked_free(a);
    if (error != NULL) {
        reply_error(c->reply, error);
        return;
    }
    tracking_leave(call_conn(c));
    reply_ok(c->reply);
}

/* ---- @TRACK how is-late [prefix …], which makes this node track keys for another node's client.
 * `how` is -1 for off. */

static void write_prefix(void *reply, struct bytes name)
{
    reply_bulk(reply, name);
}

void tracking_write_for_peer(const struct conn *c, const struct tracking *t, bool is_late,
                             struct buf *out)
{
    struct reply r = {.out = out, .proto = 2};
    reply_array(&r, 3 + channel_count(c, CHANNEL_KEYS));
    reply_bulk_text(&r, "@TRACK");
    reply_bulk_i64(&r, t != NULL ? (int64_t)(t->how & (TRACKING_BCAST | TRACKING_NOLOOP)) : -1);
    reply_bulk_i64(&r, is_late);
    channel_each_of(c, CHANNEL_KEYS, write_prefix, &r);
}

void tracking_run_for_peer(struct call *c)
{
    int64_t how;
    if (!num_parse_i64(c->argv[1], &how) || how < 0) {
        tracking_leave(call_conn(c));
        return;
    }
    struct asked *a = asked_new();
    a->how = (uint32_t)how;
    a->is_late = bytes_is(c->argv[2], "1");
    for (uint32_t i = 3; i < c->argc; i++)
        add_prefix(a, c->argv[i]);
    begin_listening(c, a);
}

/* ---- the other subcommands */

static void run_caching(struct call *c)
{
    struct conn *conn = call_conn(c);
    struct tracking *t = tracking_of(conn);
    bool yes = bytes_is(c->argv[2], "yes");
    const char *error = NULL;
    if (t == NULL)
        error = "ERR CLIENT CACHING can be called only when the client is in tracking mode with "
                "OPTIN or OPTOUT mode enabled";
    else if (!yes && !bytes_is(c->argv[2], "no"))
        error = ERR_SYNTAX;
    else if (yes && !(t->how & TRACKING_OPTIN))
        error = "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.";
    else if (!yes && !(t->how & TRACKING_OPTOUT))
        error = "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.";
    if (error != NULL) {
        reply_error(c->reply, error);
        return;
    }
    t->how |= yes ? TRACKING_CACHING_YES : TRACKING_CACHING_NO;
    t->caching_at = conn->commands;
    reply_ok(c->reply);
}

static int64_t redirect_of(const struct conn *c)
{
    return tracking_of(c) == NULL ? -1 : (int64_t)tracking_of(c)->to.id;
}

static void run_getredir(struct call *c)
{
    reply_i64(c->reply, redirect_of(call_conn(c)));
}

static void write_flags(struct reply *r, const struct tracking *t)
{
    static const struct {
        uint32_t how;
        const char *word;
    } flags[] = {{TRACKING_BCAST, "bcast"},
                 {TRACKING_OPTIN, "optin"},
                 {TRACKING_CACHING_YES, "caching-yes"},
                 {TRACKING_OPTOUT, "optout"},
                 {TRACKING_CACHING_NO, "caching-no"},
                 {TRACKING_NOLOOP, "noloop"},
                 {TRACKING_BROKEN, "broken_redirect"}};
    uint32_t how = t != NULL ? t->how : 0;
    reply_set(r, 1 + __builtin_popcount(how));
    reply_bulk_text(r, t != NULL ? "on" : "off");
    for (size_t i = 0; i < COUNT_OF(flags); i++)
        if (how & flags[i].how) reply_bulk_text(r, flags[i].word);
}

struct names {
    struct bytes *at;
    uint32_t count;
};

static void add_name(void *ctx, struct bytes name)
{
    struct names *n = ctx;
    n->at[n->count++] = name;
}

static int by_name(const void *a, const void *b)
{
    const struct bytes *x = a;
    const struct bytes *y = b;
    return bytes_compare(*x, *y);
}

static void write_prefixes(struct reply *r, const struct conn *c)
{
    struct arena *arena = &c->worker->args;
    struct arena_mark mark = arena_mark(arena);
    struct names n = {.at = arena_alloc(arena, channel_count(c, CHANNEL_KEYS) * sizeof *n.at)};
    channel_each_of(c, CHANNEL_KEYS, add_name, &n);
    qsort(n.at, n.count, sizeof *n.at, by_name);
    reply_array(r, n.count);
    for (uint32_t i = 0; i < n.count; i++)
        reply_bulk(r, scope_remove(workspace_scope(c), n.at[i]));
    arena_rewind(arena, mark);
}

static void run_info(struct call *c)
{
    const struct conn *conn = call_conn(c);
    reply_map(c->reply, 3);
    reply_bulk_text(c->reply, "flags");
    write_flags(c->reply, tracking_of(conn));
    reply_bulk_text(c->reply, "redirect");
    reply_i64(c->reply, redirect_of(conn));
    reply_bulk_text(c->reply, "prefixes");
    write_prefixes(c->reply, conn);
}

// clang-format off
static const struct cmd_spec subs[] = {
    {.name = "CACHING", .run_conn = run_caching, .arity = 3, .flags = CONN_FLAGS, CONN_ROW, .preset = PRESET_SESSION, .traits = TRAIT_KEEPS_CACHING, .since = "6.0.0", .summary = "Says whether the next request's keys are tracked.", .syntax = "<YES | NO>"},
    {.name = "GETREDIR", .run_conn = run_getredir, .arity = 2, .flags = CONN_FLAGS, CONN_ROW, .preset = PRESET_SESSION, .traits = TRAIT_KEEPS_CACHING, .since = "6.0.0", .summary = "Returns the id of the connection that receives this one's invalidations.", .syntax = ""},
    {.name = "TRACKING", .run_conn = run_tracking, .arity = -3, .flags = CONN_FLAGS, CONN_ROW, .preset = PRESET_SESSION, .proxy = VIA_TRACKING, .traits = TRAIT_KEEPS_CACHING, .since = "6.0.0", .summary = "Turns on or off the invalidation of keys that this connection has read.", .syntax = "<ON | OFF> [REDIRECT client-id] [PREFIX prefix [PREFIX prefix ...]] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]"},
    {.name = "TRACKINGINFO", .run_conn = run_info, .arity = 2, .flags = CONN_FLAGS, CONN_ROW, .preset = PRESET_SESSION, .traits = TRAIT_KEEPS_CACHING, .since = "6.2.0", .summary = "Returns how the connection tracks keys.", .syntax = ""},
};
static const struct cmd_spec rows[] = {{.name = "CLIENT", .subs = subs, .subs_count = COUNT_OF(subs)}};
// clang-format on

const struct cmd_table tracking_cmds = {.rows = rows, .count = COUNT_OF(rows)};
