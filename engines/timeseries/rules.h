/* engines/timeseries/rules.h: how commands change a series and update the destinations of its
 * compaction rules.
 *
 * A source and its destination name each other, and a rule is valid only while both do. So a key
 * that is deleted, copied or restored under another name needs no cleanup. The two may be on
 * different shards; the command then holds both shards (shard/exec/links.h). */
#ifndef MOON_TIMESERIES_RULES_H
#define MOON_TIMESERIES_RULES_H

#include "engines/timeseries/series.h"
#include "shard/exec/links.h"

#define ERR_NO_SERIES ERR_TSDB "the key does not exist"
/* The most destination writes for one rule and one change: a removal, a reopening, and the buckets
 * at and next to both ends of the range. */
#define WRITES_FOR_A_RULE 8u

/* The functions here that return a string return NULL or an error text, and send no reply. */

/* Returns NULL if the key is missing or of another type. It does not count as a use of the key. */
struct series *series_peek(struct exec *x, struct bytes key);
/* Returns NULL after an error reply. */
struct series *series_read(struct exec *x, struct bytes key);
/* Applies one operation to a key that is a series or missing, and logs it. The caller must have
 * reserved WAL space. */
const char *series_change(struct exec *x, struct bytes key, uint8_t op, struct bytes fixed,
                          struct bytes rest, const char *event);
/* The same for a change that no other series follows. It first asks for room in history. */
const char *series_change_alone(struct exec *x, struct bytes key, uint8_t op, struct bytes fixed,
                                struct bytes rest, const char *event);
/* Returns the most WAL bytes that a change of the series may need beyond the request's own size. */
size_t series_log_bytes(const struct series *s, struct bytes key);

/* rules_put() and rules_remove() change the source and then its destinations. If the series has
 * rules, the caller must have opened a WAL record group. */
const char *rules_put(struct exec *x, struct bytes key, const struct series *s,
                      struct sample sample, const char *event);
const char *rules_remove(struct exec *x, struct bytes key, const struct series *s, int64_t from,
                         int64_t to);
/* Does the work of both for a command of a foreign log. `op` is SERIES_PUT or SERIES_REMOVE. */
const char *rules_change_foreign(struct exec *x, struct bytes key, const struct series *s,
                                 uint8_t op, struct bytes payload, const char *event);

/* Creates a rule between two series, which the caller has validated. The caller must have opened a
 * WAL record group. */
const char *rules_link(struct exec *x, struct bytes from, struct bytes to,
                       const struct rule_state *rule);
/* Returns NULL, or the reason why a command on `key` cannot access the linked key `other`. */
const char *refusal_to_reach(struct exec *x, struct bytes key, struct bytes other);

/* Returns the full key for a name that a series stores: the name with the workspace prefix of
 * own_key. */
struct bytes linked_key(struct arena *arena, struct bytes own_key, struct bytes name);
/* The rule by which `source` writes to `destination`, or NULL. Either series may be NULL. */
const struct rule *rule_between(const struct series *source, struct bytes source_key,
                                const struct series *destination, struct bytes destination_key);
/* Returns false only if the rule is known to be stale. A destination that the command cannot reach
 * counts as alive. */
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
