/* Bounds the history that an unbound connection causes. No quota stops such a connection, and
 * maxmemory stops no deletion, but a small key takes three times as much as history. */
#include "engines/temporal/history_priv.h"
#include "shard/base/budget.h"
#include "shard/base/buf_array.h"
#include "shard/base/headroom.h"
#include "shard/base/minmax.h"
#include "shard/base/scope.h"

#define ENTRY_BYTES 64u
#define WAY_OUT                                                                                    \
    "give the node more memory, or end the retention with TEMPORAL.RETAIN prefix 0 (see "          \
    "TEMPORAL.RULES)"
#define ERR_PROCESS                                                                                \
    "OOM there is no room for the copy of these keys that their history needs: delete fewer at "   \
    "once, " WAY_OUT
#define ERR_NEIGHBOURS                                                                             \
    "OOM the history of these keys would take a workspace far above its quota, into memory that "  \
    "others need: raise it with WS QUOTA id BYTES n, " WAY_OUT

struct tenant {
    const struct workspace_totals *totals;
    int64_t growth;
};
struct tally {
    const struct request *rq;
    const struct history *history;
    struct images all;
    struct buf tenants; /* An array of struct tenant, for the workspaces with a BYTES quota. */
    bool meets_full;    /* The history of one of the workspaces may not grow at all. */
    uint8_t db;
    int32_t to_db; /* Where SWAPDB puts the keys of `db`, or -1. */
};

/* It searches from the end, because the keys of a TAGGED workspace follow each other. */
static struct tenant *tenant_of(struct tally *t, const struct workspace_totals *totals)
{
    struct tenant *all = (void *)t->tenants.data;
    for (size_t i = COUNT_IN(struct tenant, &t->tenants); i-- > 0;)
        if (all[i].totals == totals) return &all[i];
    buf_add(&t->tenants, &(struct tenant){totals, 0}, sizeof *all);
    return (struct tenant *)(void *)(t->tenants.data + t->tenants.len) - 1;
}

static void add_key(struct tally *t, struct bytes name, struct images one)
{
    if (one.bytes == 0) return;
    t->all.bytes += one.bytes + name.len;
    t->all.growth += one.growth;
    const struct workspace *ws = workspace_find(t->history->shard, scope_of(name));
    t->meets_full = t->meets_full || workspace_history_is_full(t->history->shard, scope_of(name));
    if (one.growth > 0 && ws != NULL && ws->totals->quota > 0)
        tenant_of(t, ws->totals)->growth += (int64_t)one.growth;
}

/* Workspaces may go as far above their quotas as they could by themselves. Beyond that, they get
 * what is free, as dropped ones do. */
static bool spares_neighbours(const struct tally *t)
{
    int64_t over = 0, excess = memory_budget.excess + memory_budget.keys_excess;
    bool each_may = true;
    EACH_IN (const struct tenant, w, &t->tenants) {
        over += max_i64(0, w->growth + min_i64(0, w->totals->bytes - w->totals->quota));
        each_may &= workspace_totals_may_exceed(w->totals, w->growth);
    }
    return over == 0 || (each_may && excess + over <= (int64_t)memory_budget.maxmemory / 8) ||
           workspace_is_unclaimed(over);
}

/* Frees the tally. Small images add up, within one script too, so each asks for room. */
static const char *judge(const struct history *h, struct tally *t)
{
    bool spares = !t->meets_full && spares_neighbours(t);
    buf_free(&t->tenants);
    if (history_follows_site(h->shard))
        return headroom_has(t->all.bytes + t->all.growth) ? NULL : ERR_PROCESS;
    if (t->all.growth > 0 && !headroom_has(t->all.growth + headroom_reserve() / 2))
        return ERR_PROCESS;
    if (!spares) return ERR_NEIGHBOURS;
    if (history_fills_process(t->all.bytes)) return ERR_PROCESS;
    return history_fits_node(h, t->all) ? NULL : ERR_PROCESS;
}

void history_note_tenant(struct images *to, const struct shard *s, struct bytes key,
                         uint64_t growth)
{
    const struct workspace *ws = growth > 0 ? workspace_find(s, scope_of(key)) : NULL;
    if (ws == NULL || ws->totals->quota == 0) return;
    to->tenant = ws->totals;
    to->tenant_growth += growth;
}

const char *history_refuse_unscoped(const struct history *h, struct images all)
{
    struct tally t = {.all = all, .tenants.tag = MEM_EXEC};
    if (all.tenant != NULL) tenant_of(&t, all.tenant)->growth = (int64_t)all.tenant_growth;
    return judge(h, &t);
}

/* ---- Commands that name their keys */

/* maxmemory bounds the writes that it refuses, but only outside workspaces is that enough. */
static void add_named(void *tally, const struct db_key *key, uint32_t flags)
{
    struct tally *t = tally;
    bool may_grow = t->rq->spec->flags & CMD_DENYOOM;
    if (may_grow && scope_of(key->name).len == 0) return;
    const struct history *h = history_at(t->history, key->slot);
    if (h == NULL || !temporal_records(h->shard, key) || db_peek(h->shard->ks, key) == NULL) return;
    struct images one = {.bytes = 0};
    history_add_change(&one, t->history, t->rq, key, flags, 0);
    if (one.bytes == 0 && !(flags & KEY_RM)) one.bytes = one.growth = ENTRY_BYTES;
    add_key(t, key->name, one);
}

/* ---- Flushes and SWAPDB */

static void add_scanned(void *tally, struct record *value)
{
    struct tally *t = tally;
    const struct shard *s = t->history->shard;
    struct db_key key = db_key(t->db, record_key(value));
    struct images one = {.bytes = temporal_records(s, &key) ? ENTRY_BYTES : 0};
    if (history_lacks_image(t->history, &key)) history_add_image(&one, value, true);
    if (t->to_db >= 0) {
        key.db = (uint8_t)t->to_db;
        if (temporal_records(s, &key)) history_add_image(&one, value, true);
        one.growth = one.bytes; /* The value stays. */
    }
    add_key(t, key.name, one);
}

static bool covers_slot(const struct request *rq, uint64_t slot)
{
    uint64_t first, last;
    if (!(rq->spec->traits & TRAIT_FLUSHES_SLOTS)) return true;
    for (uint32_t i = 1; i + 1 < rq->argc; i += 2)
        if (num_parse_u64(rq->argv[i], &first) && num_parse_u64(rq->argv[i + 1], &last) &&
            first <= slot && slot <= last)
            return true;
    return false;
}

static void add_database(struct tally *t, uint8_t db, int32_t to_db)
{
    const struct keyspace *ks = t->history->shard->ks;
    const struct rule *r = t->history->rules;
    while (r != NULL && r->db != db && r->db != to_db)
        r = r->next;
    if (r == NULL) return;
    t->db = db;
    t->to_db = to_db;
    for (uint32_t slot = 0; (slot = db_next_slot(ks, db, slot)) < SLOT_COUNT; slot++)
        if (covers_slot(t->rq, slot)) db_slot_each(ks, db, (uint16_t)slot, add_scanned, t);
}

static void add_databases(struct tally *t)
{
    const struct request *rq = t->rq;
    uint64_t a, b, count = t->history->shard->databases;
    if (rq->spec->opcode != OP_SWAPDB) {
        for (uint32_t db = 0; db < count; db++)
            if (rq->spec->opcode != OP_FLUSHDB || db == rq->key.db)
                add_database(t, (uint8_t)db, -1);
    } else if (num_parse_u64(rq->argv[1], &a) && num_parse_u64(rq->argv[2], &b) && a != b &&
               a < count && b < count) {
        add_database(t, (uint8_t)a, (int32_t)b);
        add_database(t, (uint8_t)b, (int32_t)a);
    }
}

/* One thread runs these on all shards in their order. The first decides for all of them. */
static const char *refuse_flush(const struct history *h, struct tally *t)
{
    static _Thread_local const char *refusal;
    if (h->shard->index != 0) return refusal;
    for (uint32_t i = 0; i < h->shard->count; i++) {
        t->history = i == 0 ? h : history_of(h->shard->shared->shards[i]);
        add_databases(t);
    }
    return refusal = judge(h, t);
}

const char *history_refuse_unbound(const struct history *h, const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    if ((rq->access & (ACCESS_SCOPED | ACCESS_FOREIGN)) || h->rules == NULL) return NULL;
    if ((spec->flags & CMD_DENYOOM) && spec->keys.first > 0 &&
        spec->keys.first == spec->keys.last && scope_of(rq->argv[spec->keys.first]).len == 0)
        return NULL;
    struct tally t = {.rq = rq, .history = h, .tenants.tag = MEM_EXEC};
    if (spec->opcode == OP_FLUSHALL || spec->opcode == OP_FLUSHDB || spec->opcode == OP_SWAPDB ||
        (spec->traits & TRAIT_FLUSHES_SLOTS))
        return refuse_flush(h, &t);
    /* A slot must be able to leave a full node. */
    if (spec->temporal == HISTORY_NONE || spec->spread == SPREAD_SCRIPT ||
        (spec->traits & TRAIT_SENDS_KEYS))
        return NULL;
    history_each_written(h, rq, add_named, &t);
    return t.all.bytes == 0 ? NULL : judge(h, &t);
}
