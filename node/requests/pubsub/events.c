/* Publishes keyspace events, on the thread that ran the command. A shard reports only the
 * classes in shard.events, so a command pays one test when notifications are off. */
#include "node/requests/pubsub/events.h"

#include <stdio.h>

#include "node/cluster/member/cluster.h"
#include "node/core/cluster_hooks.h"
#include "node/requests/pubsub/channels.h"
#include "node/requests/pubsub/pubsub_priv.h"
#include "shard/base/scope.h"
#include "shard/db/reserved.h"

struct events_opts events_opts;

static void publish(const struct exec_event *e, struct bytes scope, const char *kind,
                    struct bytes of, struct bytes message)
{
    struct arena *arena = &e->shard->scratch;
    struct arena_mark mark = arena_mark(arena);
    char head[32];
    size_t len = (size_t)snprintf(head, sizeof head, "__%s@%u__:", kind, e->key.db);
    uint8_t *channel = arena_alloc(arena, len + of.len);
    memcpy(channel, head, len);
    if (of.len > 0) memcpy(channel + len, of.data, of.len);
    struct worker *w = node.workers[e->shard->index];
    struct bytes name = scope_add(scope, bytes_view(channel, len + of.len), arena);
    bool is_copy = w->map != NULL && !cluster_is_primary(w);
    channel__publish_event(w, is_copy ? HEARD_AT_THIS_NODE : HEARD_BY_ALL, name, message);
    if (!is_copy && one_address.has_listeners()) cluster_publish(w, BROADCAST_EVENT, name, message);
    arena_rewind(arena, mark);
}

/* ---- events on hash fields */

static void add_counted(struct buf *out, struct bytes text)
{
    buf_addf(out, "%zu:", text.len);
    buf_add_bytes(out, text);
}

static void add_fields(struct buf *out, const struct exec_fields *fields)
{
    for (uint32_t i = 0; i < fields->count; i++) {
        if (i > 0) buf_add_byte(out, ',');
        add_counted(out, fields->first[i]);
    }
}

static void publish_items(const struct exec_event *e, struct bytes scope, struct buf *text)
{
    for (uint32_t i = 0; i < e->fields.count; i++) {
        text->len = 0;
        buf_add_bytes(text, e->key.name);
        buf_add_byte(text, '\n');
        buf_add_bytes(text, e->fields.first[i]);
        publish(e, scope, "subkeyspaceitem", buf_bytes(text), bytes_of(e->name));
    }
}

static void report_of_fields(const struct exec_event *e, struct bytes scope, uint32_t wanted)
{
    struct buf text, channel;
    struct bytes name = bytes_of(e->name);
    buf_init(&text, MEM_REPLY);
    buf_init(&channel, MEM_REPLY);
    if (wanted & FIELDS_BY_KEY) {
        buf_addf(&text, "%s|", e->name);
        add_fields(&text, &e->fields);
        publish(e, scope, "subkeyspace", e->key.name, buf_bytes(&text));
    }
    if (wanted & FIELDS_BY_NAME) {
        text.len = 0;
        add_counted(&text, e->key.name);
        buf_add_byte(&text, '|');
        add_fields(&text, &e->fields);
        publish(e, scope, "subkeyevent", name, buf_bytes(&text));
    }
    /* A newline in the key would make the channel ambiguous. */
    if ((wanted & FIELDS_BY_ITEM) && memchr(e->key.name.data, '\n', e->key.name.len) == NULL)
        publish_items(e, scope, &text);
    if (wanted & FIELDS_BY_EVENT) {
        text.len = 0;
        add_fields(&text, &e->fields);
        buf_addf(&channel, "%s|", e->name);
        buf_add_bytes(&channel, e->key.name);
        publish(e, scope, "subkeyspaceevent", buf_bytes(&channel), buf_bytes(&text));
    }
    buf_free(&text);
    buf_free(&channel);
}

static void report(const struct exec_event *e, struct bytes scope)
{
    struct bytes name = bytes_of(e->name);
    if (events_opts.wanted & EVENTS_BY_KEY) publish(e, scope, "keyspace", e->key.name, name);
    if (events_opts.wanted & EVENTS_BY_NAME) publish(e, scope, "keyevent", name, e->key.name);
    if (e->fields.count > 0) report_of_fields(e, scope, events_opts.wanted);
}

static void on_event(void *ctx, const struct exec_event *e)
{
    (void)ctx;
    if (channels_total(CHANNEL_PLAIN) == 0 && channels_total(CHANNEL_PATTERN) == 0 &&
        !one_address.has_listeners())
        return;
    if (key_is_reserved(e->key.db, e->key.name)) return;
    report(e, BYTES_LIT(""));
    struct bytes scope = scope_of(e->key.name);
    if (scope.len == 0) return;
    /* Publish the event again, on the channels of the key's workspace. */
    struct exec_event inside = *e;
    inside.key.name = scope_strip(e->key.name);
    report(&inside, scope);
}

static void set(struct worker *w)
{
    uint32_t wanted = events_opts.wanted,
             fields = EVENTS_BY_ANY & ~(EVENTS_BY_KEY | EVENTS_BY_NAME);
    w->shard.on_event = on_event;
    w->shard.events = wanted & EVENTS_BY_ANY ? wanted & ~EVENTS_BY_ANY : 0;
    if (wanted & fields) w->shard.events |= NOTIFY_FIELDS;
}

void events_apply(void)
{
    for (uint32_t i = 0; i < node.shards; i++)
        if (node.workers[i] != NULL) set(node.workers[i]);
}

static bool open_module(struct worker *w)
{
    set(w);
    return true;
}

const struct worker_module events_module = {.open = open_module};
