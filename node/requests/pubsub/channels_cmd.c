/* The commands SUBSCRIBE, UNSUBSCRIBE and their variants, PUBLISH and PUBSUB. They run on the
 * connection's worker, and use the subscription tables in subscribers.c. */
#include "node/access/workspace/workspace.h"
#include "node/core/cluster_hooks.h"
#include "node/core/commands.h"
#include "node/requests/pubsub/channels.h"
#include "node/requests/pubsub/pubsub_priv.h"
#include "shard/base/glob.h"
#include "shard/exec/meter.h"

/* ---- SUBSCRIBE and UNSUBSCRIBE: each channel gets its own confirmation */

/* Returns the count for a confirmation. Shard channels are counted separately from the others. */
static int64_t count_shown(const struct conn *c, enum channel_kind kind)
{
    if (kind == CHANNEL_SHARD) return channel_count(c, kind);
    return (int64_t)channel_count(c, CHANNEL_PLAIN) + channel_count(c, CHANNEL_PATTERN);
}

/* Replies one confirmation. `name` is NULL if there was nothing to unsubscribe from. */
static void confirm(struct call *c, enum channel_kind kind, const char *word,
                    const struct bytes *name)
{
    static const char *const prefix[CHANNEL_KINDS] = {"", "p", "s"};
    char full[16];
    size_t n = strlen(prefix[kind]);
    memcpy(full, prefix[kind], n);
    memcpy(full + n, word, strlen(word) + 1);
    c->reply->pushed = true;
    reply_push(c->reply, 3);
    reply_bulk_text(c->reply, full);
    if (name != NULL)
        reply_bulk(c->reply, scope_remove(workspace_scope(call_conn(c)), *name));
    else
        reply_null(c->reply);
    reply_i64(c->reply, count_shown(call_conn(c), kind));
}

static void subscribe(struct call *c, enum channel_kind kind)
{
    size_t start = c->reply->out->len;
    for (uint32_t i = 1; i < c->argc; i++) {
        if (channel_subscribe(call_conn(c), kind, c->argv[i]) == CHANNEL_NOMEM) {
            reply_error(c->reply, "OOM out of memory: cannot store this subscription. Unsubscribe "
                                  "from other names first");
            return;
        }
        confirm(c, kind, "subscribe", &c->argv[i]);
    }
    if (!call_conn(c)->in_exec) one_address.announce(c, start);
}

struct leaving {
    struct call *call;
    enum channel_kind kind;
};

static void confirm_left(void *ctx, struct bytes name)
{
    const struct leaving *l = ctx;
    confirm(l->call, l->kind, "unsubscribe", &name);
}

static void unsubscribe_all(struct call *c, enum channel_kind kind)
{
    if (channel_count(call_conn(c), kind) == 0) confirm(c, kind, "unsubscribe", NULL);
    channel_leave_kind(call_conn(c), kind, confirm_left, &(struct leaving){c, kind});
}

static void unsubscribe(struct call *c, enum channel_kind kind)
{
    if (c->argc == 1) unsubscribe_all(c, kind);
    for (uint32_t i = 1; i < c->argc; i++) {
        (void)channel_unsubscribe(call_conn(c), kind, c->argv[i]);
        confirm(c, kind, "unsubscribe", &c->argv[i]);
    }
}

static void run_subscribe(struct call *c)
{
    subscribe(c, CHANNEL_PLAIN);
}

static void run_psubscribe(struct call *c)
{
    subscribe(c, CHANNEL_PATTERN);
}

static void run_ssubscribe(struct call *c)
{
    subscribe(c, CHANNEL_SHARD);
}

static void run_unsubscribe(struct call *c)
{
    unsubscribe(c, CHANNEL_PLAIN);
}

static void run_punsubscribe(struct call *c)
{
    unsubscribe(c, CHANNEL_PATTERN);
}

static void run_sunsubscribe(struct call *c)
{
    unsubscribe(c, CHANNEL_SHARD);
}

/* ---- PUBLISH */

static void publish(struct call *c, enum channel_kind kind)
{
    size_t start = c->reply->out->len;
    channel__publish_for_client(call_conn(c)->worker, kind, c->argv, c->reply);
    if (likely(!one_address.has_listeners())) return;
    const struct bytes question[] = {
        BYTES_LIT("@AUDIENCE"), bytes_of(kind == CHANNEL_SHARD ? "shard" : "plain"), c->argv[1]};
    one_address.merge_with_nodes(c, start, MERGE_SUM, question, COUNT_OF(question));
}

void channel__publish(struct call *c)
{
    publish(c, CHANNEL_PLAIN);
}

void channel__spublish(struct call *c)
{
    publish(c, CHANNEL_SHARD);
}

/* ---- PUBSUB */

struct listing {
    struct reply *reply;
    const struct bytes *pattern; /* NULL lists all channels. */
    struct bytes scope;
    int64_t count, steps_left;
};

static void list_one(void *ctx, struct bytes name)
{
    struct listing *l = ctx;
    if (!scope_holds(l->scope, name)) return;
    name = scope_remove(l->scope, name);
    if (l->pattern != NULL && !glob_match_within(*l->pattern, name, &l->steps_left)) return;
    reply_bulk(l->reply, name);
    l->count++;
}

static void list(struct call *c, enum channel_kind kind)
{
    if (c->argc > 3) {
        reply_errorf(c->reply,
                     "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try PUBSUB "
                     "HELP.",
                     (int)c->argv[1].len, (const char *)c->argv[1].data);
        return;
    }
    struct listing l = {.reply = c->reply,
                        .pattern = c->argc == 3 ? &c->argv[2] : NULL,
                        .scope = workspace_scope(call_conn(c)),
                        .steps_left = EXEC_STEPS};
    size_t start = c->reply->out->len;
    struct reply_later later = reply_later(c->reply, '*');
    channels_each(kind, list_one, &l);
    reply_later_within(c->reply, later, l.count, l.steps_left);
    if (kind != CHANNEL_PATTERN && l.steps_left >= 0)
        one_address.merge_with_nodes(c, start, MERGE_NAMES, c->argv, c->argc);
}

static void count_each(struct call *c, enum channel_kind kind)
{
    size_t start = c->reply->out->len;
    reply_array(c->reply, (int64_t)(c->argc - 2) * 2);
    for (uint32_t i = 2; i < c->argc; i++) {
        reply_bulk(c->reply, scope_remove(workspace_scope(call_conn(c)), c->argv[i]));
        reply_i64(c->reply, (int64_t)channel_subscribers(kind, c->argv[i]));
    }
    one_address.merge_with_nodes(c, start, MERGE_COUNTS, c->argv, c->argc);
}

static void run_channels(struct call *c)
{
    list(c, CHANNEL_PLAIN);
}

static void run_shardchannels(struct call *c)
{
    list(c, CHANNEL_SHARD);
}

static void run_numsub(struct call *c)
{
    count_each(c, CHANNEL_PLAIN);
}

static void run_shardnumsub(struct call *c)
{
    count_each(c, CHANNEL_SHARD);
}

void channel_run_patterns(struct call *c)
{
    list(c, CHANNEL_PATTERN);
}

static void run_numpat(struct call *c)
{
    if (one_address.needs_shares(c)) {
        size_t start = c->reply->out->len;
        channel_run_patterns(c);
        one_address.merge_with_nodes(c, start, MERGE_DISTINCT, &BYTES_LIT("@PATTERNS"), 1);
        return;
    }
    struct listing l = {.reply = &(struct reply){.muted = true},
                        .scope = workspace_scope(call_conn(c))};
    if (l.scope.len > 0) channels_each(CHANNEL_PATTERN, list_one, &l);
    reply_i64(c->reply, l.scope.len > 0 ? l.count : (int64_t)channels_total(CHANNEL_PATTERN));
}

// clang-format off
#define ROW .acl = ACL_PUBSUB, .group = "pubsub"
#define ONE_PUSH_EACH .flags = CMD_PUBSUB | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE | CMD_ONE_IN_MULTI | CMD_WHILE_SUBSCRIBED, ROW
#define SEND .flags = CMD_PUBSUB | CMD_LOADING | CMD_STALE | CMD_FAST | CMD_MAY_REPLICATE, ROW
#define LOOK .flags = CMD_PUBSUB | CMD_LOADING | CMD_STALE, ROW
#define SHARD_CHANNELS .keys = {1, -1, 1}, .key_flags = KEY_NOT_KEY
static const struct cmd_spec pubsub_subs[] = {
    {.name = "CHANNELS", .run_conn = run_channels, .arity = -2, LOOK, .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT, .since = "2.8.0", .complexity = "O(N), N the number of channels", .summary = "Lists the channels that have subscribers.", .syntax = "[pattern]"},
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, .group = "pubsub", .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT, .script = IN_SCRIPT_RUNS, .since = "6.2.0", .complexity = "O(1)", .summary = "Returns helpful text about the subcommands.", .syntax = ""},
    {.name = "NUMPAT", .run_conn = run_numpat, .arity = 2, LOOK, .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT, .since = "2.8.0", .complexity = "O(1)", .summary = "Returns the number of patterns that have subscribers.", .syntax = ""},
    {.name = "NUMSUB", .run_conn = run_numsub, .arity = -2, LOOK, .preset = PRESET_ADMIN, .workspace = IN_WS_FROM_SECOND, .since = "2.8.0", .complexity = "O(N), N the number of channels asked for", .summary = "Returns the number of subscribers of each channel, not counting patterns.", .syntax = "[channel [channel ...]]"},
    {.name = "SHARDCHANNELS", .run_conn = run_shardchannels, .arity = -2, LOOK, .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT, .since = "7.0.0", .complexity = "O(N), N the number of shard channels", .summary = "Lists the shard channels that have subscribers.", .syntax = "[pattern]"},
    {.name = "SHARDNUMSUB", .run_conn = run_shardnumsub, .arity = -2, LOOK, .preset = PRESET_ADMIN, .workspace = IN_WS_FROM_SECOND, .since = "7.0.0", .complexity = "O(N), N the number of shard channels asked for", .summary = "Returns the number of subscribers of each shard channel.", .syntax = "[shardchannel [shardchannel ...]]"},
};
static const struct cmd_spec rows[] = {
    {.name = "PSUBSCRIBE", .run_conn = run_psubscribe, .arity = -2, ONE_PUSH_EACH, .preset = PRESET_ADMIN, .workspace = IN_WS_ALL, .rights = NEEDS_PATTERNS, .since = "2.0.0", .complexity = "O(N), N the number of patterns", .summary = "Subscribes to all channels that match one of the patterns.", .syntax = "pattern [pattern ...]"},
    {.name = "PUBLISH", .run_conn = channel__publish, .arity = 3, SEND, .preset = PRESET_ADMIN, .txn = IN_TXN_MESSAGE, .workspace = IN_WS_FIRST, .proxy = VIA_ANY_NODE, .script = IN_SCRIPT_PUBLISH, .rights = NEEDS_CHANNEL, .since = "2.0.0", .complexity = "O(N+M), N the number of subscribers and M that of the patterns whose literal beginning and end fit", .summary = "Sends a message to the subscribers of a channel, and returns their number.", .syntax = "channel message"},
    {.name = "PUBSUB", .arity = -2, .group = "pubsub", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN, .since = "2.8.0", .complexity = "Depends on subcommand.", .summary = "A container for commands about channels.", .syntax = "", .subs = pubsub_subs, .subs_count = COUNT_OF(pubsub_subs)},
    {.name = "PUNSUBSCRIBE", .run_conn = run_punsubscribe, .arity = -1, ONE_PUSH_EACH, .preset = PRESET_ADMIN, .workspace = IN_WS_ALL, .traits = TRAIT_SETS_MODE, .since = "2.0.0", .complexity = "O(N), N the number of patterns", .summary = "Unsubscribes from the given patterns, or from all.", .syntax = "[pattern [pattern ...]]"},
    {.name = "SPUBLISH", .run_conn = channel__spublish, .arity = 3, SEND, .keys = {1, 1, 1}, .key_flags = KEY_NOT_KEY, .preset = PRESET_ADMIN, .txn = IN_TXN_MESSAGE, .workspace = IN_WS_FIRST, .proxy = VIA_ANY_NODE, .script = IN_SCRIPT_PUBLISH, .rights = NEEDS_CHANNEL, .since = "7.0.0", .complexity = "O(N), N the number of subscribers", .summary = "Sends a message to the subscribers of a shard channel, and returns their number.", .syntax = "shardchannel message"},
    {.name = "SSUBSCRIBE", .run_conn = run_ssubscribe, .arity = -2, ONE_PUSH_EACH, SHARD_CHANNELS, .preset = PRESET_ADMIN, .workspace = IN_WS_ALL, .rights = NEEDS_CHANNELS, .since = "7.0.0", .complexity = "O(N), N the number of channels", .summary = "Subscribes to shard channels.", .syntax = "shardchannel [shardchannel ...]"},
    {.name = "SUBSCRIBE", .run_conn = run_subscribe, .arity = -2, ONE_PUSH_EACH, .preset = PRESET_ADMIN, .workspace = IN_WS_ALL, .rights = NEEDS_CHANNELS, .since = "2.0.0", .complexity = "O(N), N the number of channels", .summary = "Subscribes to channels.", .syntax = "channel [channel ...]"},
    {.name = "SUNSUBSCRIBE", .run_conn = run_sunsubscribe, .arity = -1, ONE_PUSH_EACH, SHARD_CHANNELS, .preset = PRESET_ADMIN, .workspace = IN_WS_ALL, .traits = TRAIT_SETS_MODE, .since = "7.0.0", .complexity = "O(N), N the number of channels", .summary = "Unsubscribes from the given shard channels, or from all.", .syntax = "[shardchannel [shardchannel ...]]"},
    {.name = "UNSUBSCRIBE", .run_conn = run_unsubscribe, .arity = -1, ONE_PUSH_EACH, .preset = PRESET_ADMIN, .workspace = IN_WS_ALL, .traits = TRAIT_SETS_MODE, .since = "2.0.0", .complexity = "O(N), N the number of channels", .summary = "Unsubscribes from the given channels, or from all.", .syntax = "[channel [channel ...]]"},
};
// clang-format on

const struct cmd_table pubsub_cmds = {.rows = rows, .count = COUNT_OF(rows)};
