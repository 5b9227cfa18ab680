/* tests/sim/group/history.c: see history.h. */
#include "tests/sim/group/history.h"

#include <stdio.h>

#include "shard/base/assert.h"
#include "tests/sim/group/world.h"

void history_violation(struct world *w, const char *what)
{
    if (w->violation == NULL) w->violation = what;
}

uint16_t history_new_version(struct world *w, uint16_t parent)
{
    struct history *h = &w->history;
    assert(h->versions_count + 1u < COUNT_OF(h->versions));
    h->versions[++h->versions_count].parent = parent;
    return h->versions_count;
}

uint16_t history_version_of(struct world *w, struct bytes value)
{
    uint16_t version = 0, next;
    for (size_t at = 0; at < value.len; at += sizeof next, version = next) {
        memcpy(&next, value.data + at, sizeof next);
        if (next <= w->history.versions_count && w->history.versions[next].parent == version)
            continue;
        history_violation(w, "a value that no primary has written");
        break;
    }
    return version;
}

bool history_contains(const struct world *w, uint16_t version, uint16_t earlier)
{
    while (version > earlier && earlier != 0)
        version = w->history.versions[version].parent;
    return version == earlier || earlier == 0;
}

uint16_t history_seen_ago(const struct world *w, uint16_t key, uint32_t ms)
{
    const struct version *versions = w->history.versions;
    uint16_t v = w->history.seen[key];
    while (v != 0 && (versions[v].seen_ms == 0 || versions[v].seen_ms + ms >= w->now_ms))
        v = versions[v].parent;
    return v;
}

static const char *judge(const struct world *w, const struct operation *op)
{
    uint16_t seen = w->history.seen[op->key];
    bool stale = !history_contains(w, op->version, op->floor);
    if (op->on_partial_copy && !w->accepts_half_copy) return "an answer from half a copy";
    if (op->on_replica) return stale ? "a replica is further behind than READONLY allows" : NULL;
    if (op->tenure < op->floor_tenure) return "a deposed primary answers";
    if (stale) return "an acknowledged write is missing";
    if (!history_contains(w, op->version, seen) && !history_contains(w, seen, op->version))
        return "two replies fit no one order of writes";
    return NULL;
}

void history_reply(struct world *w, const struct operation *op)
{
    struct history *h = &w->history;
    const char *wrong = judge(w, op);
    if (wrong != NULL) {
        SAY(w, "key %u is answered with version %u, after %u", op->key, op->version, op->floor);
        history_violation(w, wrong);
    }
    w->counts->replies++;
    w->counts->replica_reads += op->on_replica;
    if (op->on_replica) return;
    if (op->tenure > h->seen_tenure) h->seen_tenure = op->tenure;
    if (op->version <= h->seen[op->key]) return;
    SAY(w, "key %u: version %u is seen", op->key, op->version);
    h->seen[op->key] = op->version;
    h->written_ms = h->versions[op->version].seen_ms = (uint32_t)w->now_ms;
}

void history_forget(struct world *w)
{
    memset(w->history.seen, 0, sizeof w->history.seen);
    memset(w->history.token.seen, 0, sizeof w->history.token.seen);
}
