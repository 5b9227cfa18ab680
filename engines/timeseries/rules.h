/* engines/timeseries/rules.h: changing series from commands, with what follows for the destinations of their rules.
 *
 * A source and its destination name each other, and a rule counts only while both do. So a key that is deleted, copied or restored
 * under another name needs no care. The two may lie on different shards, which the command then holds both (shard/exec/links.h). */
#ifndef MOON_TIMESERIES_RULES_H
#define MOON_TIMESERIES_RULES_H

#include "engines/timeseries/series.h"
#include "shard/exec/links.h"

#define ERR_NO_SERIES ERR_TSDB "the key does not exist"

/* Functions that return a text return NULL or the error, and reply nothing. */

/* Returns NULL if the key is missing or of another type. It does not count as a use of the key. */
struct series *series_peek(struct exec *x, struct bytes key);
/* Returns NULL after an error reply. */
struct series *series_read(struct exec *x, struct bytes key);
/* Performs one operation on a key that is a series or missing, and logs it. Room in the log was reserved. */
const char *series_change(struct exec *x, struct bytes key, uint8_t op, struct bytes fixed,
                          struct bytes rest, const char *event);
/* What a change of the series may log beyond its request. */
size_t series_log_bytes(const struct series *s, struct bytes key);

/* These two change the source and then its destinations. The caller has opened a group of the log if there are rules. */
const char *rules_put(struct exec *x, struct bytes key, const struct series *s,
                      struct sample sample, const char *event);
const char *rules_remove(struct exec *x, struct bytes key, const struct series *s, int64_t from,
                         int64_t to);

/* Makes a rule between two series that may have one. The caller has opened a group of the log. */
const char *rules_link(struct exec *x, struct bytes from, struct bytes to,
                       const struct rule_state *rule);
/* Why the command, which names `key`, cannot use `other`. */
const char *refusal_to_reach(struct exec *x, struct bytes key, struct bytes other);

/* The key that a series names, in the workspace of its own key. */
struct bytes linked_key(struct arena *arena, struct bytes own_key, struct bytes name);
/* The rule by which `source` writes to `destination`, or NULL. Either series may be NULL. */
const struct rule *rule_between(const struct series *source, struct bytes source_key,
                                const struct series *destination, struct bytes destination_key);
/* False only if the command can see that the link is broken. */
bool rule_seems_alive(struct exec *x, struct bytes key, const struct series *s,
                      const struct rule *r);
bool source_seems_alive(struct exec *x, struct bytes key, const struct series *s);
/* For LATEST: the open bucket of the rule that writes to this series. out->time is -1 if there is none. */
const char *rules_latest(struct exec *x, struct bytes key, const struct series *s,
                         struct sample *out);

/* The hooks of the key type. */
void rules_note_links(const struct series *s, const struct exec *x, const struct db_key *key);
const char *rules_may_rename(struct exec *x, const struct engine_value *v, struct bytes key);
void rules_follow_rename(struct exec *x, struct bytes from, struct bytes to);

#endif
