/* Retention rules: which keys have a history, and from what time (the horizon). Every shard has all
 * rules. Each rule alone guarantees the times from its horizon on, so a key's horizon is the
 * earliest among the rules that cover it. */
#include <inttypes.h>

#include "engines/temporal/history_priv.h"
#include "shard/base/minmax.h"
#include "shard/base/scope.h"
#include "shard/base/steady.h"

static bool same_owner(const struct rule *r, uint8_t db, struct bytes index)
{
    return r->db == db && (r->index.data == NULL) == (index.data == NULL) &&
           bytes_equal(r->index, index);
}

struct rule **rules_find(struct history *h, const struct rule *like)
{
    struct rule **link = &h->rules;
    while (*link != NULL && !(same_owner(*link, like->db, like->index) &&
                              bytes_equal((*link)->prefix, like->prefix)))
        link = &(*link)->next;
    return link;
}

static size_t rule_bytes(const struct rule *r)
{
    return sizeof *r + r->prefix.len + r->index.len;
}

static void add_rule(struct history *h, struct rule **link, const struct rule *like)
{
    struct rule *r = *link = mem_alloc(MEM_ENGINE, rule_bytes(like));
    uint8_t *text = (uint8_t *)(r + 1);
    *r = *like;
    r->prefix.data = memcpy(text, like->prefix.data, like->prefix.len);
    if (like->index.data != NULL)
        r->index.data = memcpy(text + like->prefix.len, like->index.data, like->index.len);
    stat_bump(&h->stats.rules, 1);
    history_switch(h, true);
}

static void remove_rule(struct history *h, struct rule **link)
{
    struct rule *r = *link;
    *link = r->next;
    mem_free(MEM_ENGINE, r, rule_bytes(r));
    stat_bump(&h->stats.rules, UINT64_MAX);
}

void rules_set(struct history *h, const struct rule *like)
{
    struct rule **link = rules_find(h, like), *r = *link;
    if (r == NULL) {
        if (like->retain_ms > 0) add_rule(h, link, like);
    } else if (like->retain_ms == 0) {
        remove_rule(h, link);
    } else {
        r->retain_ms = like->retain_ms;
        if (like->horizon_ms > r->horizon_ms) r->horizon_ms = like->horizon_ms;
    }
    history_collect_now(h);
}

void rules_free(struct history *h)
{
    while (h->rules != NULL)
        remove_rule(h, &h->rules);
}

/* ---- horizons */

static int64_t expired_at(const struct rule *r, int64_t now_ms)
{
    return steady_cautious(now_ms * 1000, r->retain_ms * 1000) / 1000 - r->retain_ms;
}

static int64_t horizon_at(const struct rule *r, int64_t now_ms)
{
    return max_i64(expired_at(r, now_ms), r->horizon_ms);
}

void rules_advance(struct history *h)
{
    rules_advance_to(h, history_now_ms(h));
}

void rules_advance_to(struct history *h, int64_t now_ms)
{
    int64_t earliest_ms = 0;
    for (struct rule *r = h->rules; r != NULL; r = r->next) {
        r->expired_ms = max_i64(r->expired_ms, expired_at(r, now_ms));
        r->horizon_ms = max_i64(r->horizon_ms, r->expired_ms);
        if (r == h->rules || r->horizon_ms < earliest_ms) earliest_ms = r->horizon_ms;
    }
    stat_set(&h->stats.horizon_ms, (uint64_t)earliest_ms);
}

static bool covers(const struct rule *r, const struct db_key *key)
{
    return r->db == key->db && r->prefix.len <= key->name.len &&
           bytes_equal(bytes_view(key->name.data, r->prefix.len), r->prefix);
}

int64_t rules_horizon(const struct history *h, const struct db_key *key)
{
    int64_t ms = NEVER;
    for (const struct rule *r = h->rules; r != NULL; r = r->next)
        if (r->horizon_ms < ms && covers(r, key)) ms = r->horizon_ms;
    return ms;
}

int64_t rules_expired(const struct history *h, const struct db_key *key)
{
    int64_t ms = NEVER;
    for (const struct rule *r = h->rules; r != NULL; r = r->next)
        if (r->expired_ms < ms && covers(r, key)) ms = r->expired_ms;
    return ms;
}

int64_t temporal_index_horizon(const struct shard *s, uint8_t db, struct bytes index)
{
    struct history *h = history_of(s);
    if (h->slots != NULL && h->slots->moving > 0) return NEVER;
    int64_t moved_ms = h->slots != NULL ? h->slots->latest_ms : 0;
    rules_advance(h);
    /* All rules of one index have the same horizon. */
    for (const struct rule *r = h->rules; r != NULL; r = r->next)
        if (same_owner(r, db, index)) return r->horizon_ms > moved_ms ? r->horizon_ms : moved_ms;
    return NEVER;
}

void temporal_explain_horizon(struct buf *why, int64_t at_ms, int64_t horizon_ms)
{
    if (horizon_ms == NEVER)
        buf_addf(why, "TRYAGAIN Slots are moving, and their history is not complete here: try "
                      "again when the migration is over");
    else
        buf_addf(why,
                 "ERR AS_OF %" PRId64 " is before the horizon: history is retained from %" PRId64
                 " on. Ask for a later time, RETAIN for longer from now on, or recover older data "
                 "with moonctl pitr",
                 at_ms, horizon_ms);
}

/* ---- WAL records. */

static void put_rule(const struct rule *r, int64_t horizon_ms, engine_put *put, void *to)
{
    char retain[NUM_I64_TEXT_MAX], horizon[NUM_I64_TEXT_MAX];
    const struct bytes args[] = {
        r->prefix, bytes_view(retain, num_format_i64(retain, r->retain_ms)),
        bytes_view(horizon, num_format_i64(horizon, horizon_ms)), r->index};
    put(to, &(struct engine_record){.kind = TEMPORAL_RULE,
                                    .slot = ENGINE_SLOT_ALL,
                                    .db = r->db,
                                    .args = args,
                                    .argc = r->index.data != NULL ? 4 : 3});
}

/* Writes the rules with their horizons advanced to the current time. A dump holds the rules of only
 * one shard, and other shards may have discarded more history than that one. */
void rules_restate(const struct history *h, engine_put *put, void *to)
{
    for (const struct rule *r = h->rules; r != NULL; r = r->next)
        put_rule(r, horizon_at(r, history_now_ms(h)), put, to);
}

bool rule_decode(const struct engine_record *u, struct rule *r)
{
    if (u->argc < 3) return false;
    *r = (struct rule){.db = u->db, .prefix = u->args[0]};
    if (u->argc > 3) r->index = u->args[3];
    return num_parse_i64(u->args[1], &r->retain_ms) && r->retain_ms >= 0 &&
           num_parse_i64(u->args[2], &r->horizon_ms);
}

void rules_set_logged(struct history *h, const struct rule *like)
{
    put_rule(like, like->horizon_ms, history_log, h);
    rules_set(h, like);
}

void rules_change(struct exec *x, struct rule like)
{
    struct history *h = history_of(x->shard);
    like.db = x->key.db;
    const struct rule *old = *rules_find(h, &like);
    /* Use the command's time, which is the same on all shards. The shards must agree on the
     * horizon, because a snapshot keeps only the latest one. */
    like.horizon_ms = history_time_of_change(h, x->now_ms);
    h->newest_rule_ms = like.horizon_ms;
    if (old != NULL) like.horizon_ms = horizon_at(old, like.horizon_ms);
    rules_set_logged(h, &like);
    rules_advance(h);
}

void temporal_retain_for(struct exec *x, struct bytes index, struct bytes prefix, int64_t retain_ms)
{
    rules_change(x, (struct rule){.prefix = prefix, .index = index, .retain_ms = retain_ms});
}

void temporal_drop_scope(struct exec *x, struct bytes scope)
{
    struct history *h = history_of(x->shard);
    for (struct rule *r = h->rules, *next; r != NULL; r = next) {
        next = r->next;
        if (!scope_holds(scope, r->prefix)) continue;
        r->retain_ms = 0;
        rules_set_logged(h, r);
    }
}
