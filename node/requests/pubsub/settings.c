/* node/requests/pubsub/settings.c: the settings of keyspace notifications and client tracking. They are
 * parsed at startup and by CONFIG SET. */
#include "node/operator/config/rows.h"
#include "node/requests/pubsub/events.h"
#include "node/requests/pubsub/tracked.h"

#define EVENTS_ALL                                                                                 \
    (NOTIFY_GENERIC | NOTIFY_STRING | NOTIFY_LIST | NOTIFY_SET | NOTIFY_HASH | NOTIFY_ZSET |       \
     NOTIFY_EXPIRED | NOTIFY_EVICTED | NOTIFY_STREAM | NOTIFY_MODULE | NOTIFY_ARRAY)

/* The letters of notify-keyspace-events, in the order in which Redis prints them. */
static const struct {
    uint8_t letter;
    uint32_t events;
} letters[] = {
    {'A', EVENTS_ALL},      {'g', NOTIFY_GENERIC},     {'$', NOTIFY_STRING},
    {'l', NOTIFY_LIST},     {'s', NOTIFY_SET},         {'h', NOTIFY_HASH},
    {'z', NOTIFY_ZSET},     {'x', NOTIFY_EXPIRED},     {'e', NOTIFY_EVICTED},
    {'t', NOTIFY_STREAM},   {'d', NOTIFY_MODULE},      {'a', NOTIFY_ARRAY},
    {'n', NOTIFY_NEW},      {'o', NOTIFY_OVERWRITTEN}, {'c', NOTIFY_TYPE_CHANGED},
    {'K', EVENTS_BY_KEY},   {'E', EVENTS_BY_NAME},     {'m', NOTIFY_KEY_MISS},
    {'S', FIELDS_BY_KEY},   {'T', FIELDS_BY_NAME},     {'I', FIELDS_BY_ITEM},
    {'V', FIELDS_BY_EVENT},
};

static bool parse_events(struct bytes text, bool apply, const char **error_out)
{
    uint32_t wanted = 0;
    *error_out = "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.";
    for (size_t i = 0; i < text.len; i++) {
        size_t k = 0;
        while (k < COUNT_OF(letters) && letters[k].letter != text.data[i])
            k++;
        if (k == COUNT_OF(letters)) return false;
        wanted |= letters[k].events;
    }
    if (apply) events_opts.wanted = wanted;
    return true;
}

static void print_events(struct buf *out)
{
    uint32_t left = events_opts.wanted;
    for (size_t k = 0; k < COUNT_OF(letters); k++) {
        if ((left & letters[k].events) != letters[k].events) continue;
        buf_add_byte(out, letters[k].letter);
        left &= ~letters[k].events;
    }
}

// clang-format off
static const struct directive rows[] = {
    {.name = "notify-keyspace-events", .type = CONFIG_LIST, LIVE, .shared = true, .preset = "", .parse = parse_events, .print = print_events, .applied = events_apply},
    {.name = "tracking-table-max-keys", .type = CONFIG_I64, LIVE, .preset = "1000000", .target = &tracked_opts.keys_max, .max = INT64_MAX},
};
// clang-format on

CONFIG_SUBJECT(pubsub);
