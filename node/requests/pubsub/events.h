/* node/requests/pubsub/events.h: keyspace notifications (notify-keyspace-events). The thread that changed
 * a key publishes its events as pub/sub messages. */
#ifndef MOON_NODE_REQUESTS_PUBSUB_EVENTS_H
#define MOON_NODE_REQUESTS_PUBSUB_EVENTS_H

#include <stdint.h>

/* These bits join those of enum notify_class, and select the channels to publish on. */
#define EVENTS_BY_KEY (1u << 0)  /* Publishes the event on __keyspace@<db>__:<key>. */
#define EVENTS_BY_NAME (1u << 1) /* Publishes the key on __keyevent@<db>__:<event>. */
/* Events on hash fields. <fields> is a comma-separated list of <length>:<field>. */
#define FIELDS_BY_KEY (1u << 18) /* Publishes <event>|<fields> on __subkeyspace@<db>__:<key>. */
/* Publishes <length>:<key>|<fields> on __subkeyevent@<db>__:<event>. */
#define FIELDS_BY_NAME (1u << 19)
/* Publishes the event on __subkeyspaceitem@<db>__:<key>\n<field>. */
#define FIELDS_BY_ITEM (1u << 20)
/* Publishes <fields> on __subkeyspaceevent@<db>__:<event>|<key>. */
#define FIELDS_BY_EVENT (1u << 21)
#define EVENTS_BY_ANY                                                                              \
    (EVENTS_BY_KEY | EVENTS_BY_NAME | FIELDS_BY_KEY | FIELDS_BY_NAME | FIELDS_BY_ITEM |            \
     FIELDS_BY_EVENT)

struct events_opts {
    uint32_t wanted;
};
extern struct events_opts events_opts;
/* Applies a changed events_opts. Call it while all shards are paused, or before they exist. */
void events_apply(void);

#endif
