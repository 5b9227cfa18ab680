/* History during slot migration. An atomic migration brings the source's rules and chains along. If
 * the source lacks one of this node's rules, or the keys came one by one, their past is unknown, so
 * the slot gets its own horizon (earliest readable time). During the migration that horizon is
 * NEVER. */
#include "engines/temporal/history_priv.h"
#include "shard/base/minmax.h"

static struct slot_horizons *slots_of(struct history *h)
{
    if (h->slots == NULL) h->slots = mem_zalloc(MEM_ENGINE, sizeof *h->slots);
    return h->slots;
}

void slot_horizon_set(struct history *h, uint16_t slot, int64_t ms)
{
    struct slot_horizons *all = slots_of(h);
    all->moving += (uint32_t)(ms == NEVER) - (uint32_t)(all->ms[slot] == NEVER);
    all->ms[slot] = ms;
    all->changes++;
    if (ms != NEVER && ms > all->latest_ms) all->latest_ms = ms;
}

uint64_t temporal_slots_version(const struct shard *s)
{
    const struct history *h = history_of(s);
    return h->slots != NULL ? h->slots->changes : 0;
}

void slot_horizon_put(const struct history *h, uint16_t slot, engine_put *put, void *to)
{
    char text[NUM_I64_TEXT_MAX];
    struct bytes ms = bytes_view(text, num_format_i64(text, h->slots->ms[slot]));
    put(to, &(struct engine_record){.kind = TEMPORAL_SLOT, .slot = slot, .args = &ms, .argc = 1});
}

void slot_horizons_log(struct history *h)
{
    if (h->slots == NULL || !h->slots->any_unlogged || !h->on || !history_may_log(h)) return;
    for (uint16_t slot = 0; slot < SLOT_COUNT; slot++) {
        if (h->slots->unlogged[slot]) slot_horizon_put(h, slot, history_log, h);
        h->slots->unlogged[slot] = false;
    }
    h->slots->any_unlogged = false;
}

/* ---- the slot map */

static int64_t horizon_on_arrival(const struct history *h, uint16_t slot)
{
    bool complete = h->slots->state[slot] == TEMPORAL_STAGED;
    for (const struct rule *r = h->rules; r != NULL; r = r->next)
        complete &= r->source_has_it;
    return complete ? h->slots->source_ms[slot] : history_now_ms(h);
}

static void update_horizon(struct history *h, uint16_t slot, enum temporal_slot state)
{
    bool moves = state > TEMPORAL_OURS;
    if (moves == (slot_horizon(h, slot) == NEVER) ||
        slot_shard(slot, h->shard->count) != h->shard->index)
        return;
    slot_horizon_set(h, slot,
                     moves                    ? NEVER
                     : state == TEMPORAL_OURS ? horizon_on_arrival(h, slot)
                                              : 0);
    h->slots->unlogged[slot] = h->slots->any_unlogged = true;
    engine_wake(h->host);
}

void temporal_follow_slots(struct shard *s,
                           enum temporal_slot (*state_of)(const void *ctx, uint16_t slot),
                           const void *ctx)
{
    struct history *h = history_of(s);
    bool migration_begins = false;
    if (h == NULL) return;
    h->owns_slots = false;
    for (uint16_t slot = 0; slot < SLOT_COUNT; slot++) {
        enum temporal_slot state = state_of(ctx, slot);
        h->owns_slots |= state == TEMPORAL_OURS;
        if (h->slots == NULL && state <= TEMPORAL_OURS) continue;
        struct slot_horizons *all = slots_of(h);
        update_horizon(h, slot, state);
        if (state == TEMPORAL_STAGED && all->state[slot] != state) {
            migration_begins = true;
            all->source_ms[slot] = 0;
        }
        all->state[slot] = (uint8_t)state;
    }
    for (struct rule *r = h->rules; migration_begins && r != NULL; r = r->next)
        r->source_has_it = false;
    h->purge.cursor = 0;
    h->purge.done = false;
}

/* ---- The target of a slot migration. */

void temporal_pause(struct shard *s, bool on)
{
    struct history *h = history_of(s);
    if (h != NULL) h->paused = on;
}

/* Merges a rule from the migration's source. A node that owns no slots has no history that its own
 * later horizon would protect, so it adopts the source's horizon. */
static void import_rule(struct history *h, const struct rule *theirs)
{
    struct rule **link = rules_find(h, theirs), removed = *theirs, adopted = *theirs;
    if (*link == NULL) return;
    adopted.expired_ms = (*link)->expired_ms; /* Earlier arrivals may be trimmed that far. */
    adopted.horizon_ms = max_i64(adopted.horizon_ms, adopted.expired_ms);
    bool same = (*link)->retain_ms == theirs->retain_ms;
    bool replaces = same && !h->owns_slots && !(*link)->source_has_it;
    removed.retain_ms = 0;
    if (replaces) rules_set_logged(h, &removed);
    if (same) rules_set_logged(h, &adopted);
    (*rules_find(h, theirs))->source_has_it = same;
}

enum rc temporal_import(struct shard *s, const struct engine_record *u)
{
    struct history *h = history_of(s);
    struct rule rule;
    if (h == NULL || (u->kind == TEMPORAL_RULE) != (u->slot == ENGINE_SLOT_ALL)) return RC_CORRUPT;
    /* Log the slot horizons first, so that replicas do not trim the imported history by their
     * current rules. */
    slot_horizons_log(h);
    if (u->kind == TEMPORAL_RULE) {
        if (!rule_decode(u, &rule)) return RC_CORRUPT;
        import_rule(h, &rule);
        return RC_OK;
    }
    if (u->kind == TEMPORAL_SLOT) {
        int64_t ms;
        if (u->argc != 1 || !num_parse_i64(u->args[0], &ms)) return RC_CORRUPT;
        slots_of(h)->source_ms[u->slot] = ms != NEVER ? ms : history_now_ms(h);
        return RC_OK;
    }
    enum rc rc = u->kind == TEMPORAL_ENTRY || u->kind == TEMPORAL_FORGET
                     ? history_apply_to_chain(h, u)
                     : RC_CORRUPT;
    if (rc == RC_OK) history_log(h, u);
    return rc;
}

/* ---- One key that changes its slot. */

static int64_t key_horizon(const struct history *h, const struct db_key *key)
{
    int64_t of_rule = rules_horizon(h, key), of_slot = slot_horizon(h, key->slot);
    return of_rule > of_slot ? of_rule : of_slot;
}

void temporal_export_key(const struct shard *s, const struct db_key *key, engine_put *put, void *to)
{
    const struct history *h = history_of(s);
    char text[NUM_I64_TEXT_MAX];
    if (h == NULL || !h->on) return;
    const struct chain *c = chain_find(h, key);
    const struct bytes args[] = {key->name,
                                 bytes_view(text, num_format_i64(text, key_horizon(h, key)))};
    struct engine_record u = {.kind = TEMPORAL_SLOT, .db = key->db, .args = args, .argc = 2};
    if (key_horizon(h, key) != NEVER) put(to, &u);
    if (c == NULL) return;
    u.kind = TEMPORAL_FORGET;
    u.argc = 1;
    put(to, &u);
    for (uint32_t i = c->first; i < c->end; i++)
        history_put_entry(key, c->entries[i], put, to);
}

/* The key's past is known only from its old horizon on, and a horizon belongs to a whole slot. */
bool temporal_adopt_key(struct shard *s, const struct engine_record *u)
{
    struct db_key key = db_key(u->db, u->args[0]);
    int64_t ms;
    if (u->kind != TEMPORAL_SLOT) return temporal_import(s, u) == RC_OK;
    if (u->argc != 2 || !num_parse_i64(u->args[1], &ms) || ms == NEVER) return false;
    rules_advance(history_of(s));
    if (ms > key_horizon(history_of(s), &key)) temporal_raise_slot_horizon(s, key.slot, ms);
    return true;
}

void temporal_forget_key(struct shard *s, const struct db_key *key)
{
    struct history *h = history_of(s);
    if (h != NULL && chain_find(h, key) != NULL) history_forget(h, key);
}

/* ---- Restoring history from a backup. */

bool temporal_set_horizon(struct exec *x, struct bytes prefix, struct bytes index,
                          int64_t horizon_ms)
{
    struct history *h = history_of(x->shard);
    struct rule like = {.db = x->key.db, .prefix = prefix, .index = index};
    const struct rule *old = *rules_find(h, &like);
    if (old == NULL) return false;
    int64_t retain_ms = old->retain_ms;
    /* A rule's horizon never decreases, so the rule is removed and created again. */
    rules_set_logged(h, &like);
    like.retain_ms = retain_ms;
    like.horizon_ms = horizon_ms;
    rules_set_logged(h, &like);
    rules_advance(h);
    return true;
}

void temporal_raise_slot_horizon(struct shard *s, uint16_t slot, int64_t horizon_ms)
{
    struct history *h = history_of(s);
    assert(horizon_ms != NEVER);
    if (h == NULL || horizon_ms <= slot_horizon(h, slot)) return;
    slot_horizon_set(h, slot, horizon_ms);
    slot_horizon_put(h, slot, history_log, h);
}

bool temporal_may_append(const struct shard *s, const struct engine_record *u)
{
    struct db_key key = db_key(u->db, u->args[0]);
    const struct chain *c = chain_find(history_of(s), &key);
    int64_t ms;
    memcpy(&ms, u->args[1].data, sizeof ms);
    return c == NULL || c->end == c->first || ms == 0 || ms >= c->entries[c->end - 1]->time_ms;
}

/* ---- Dropping the history of slots that this node does not keep. */

static void add_key(void *keys, const struct db_key *key)
{
    buf_add(keys, key, sizeof *key);
}

bool temporal_purge_step(struct shard *s, const bool *slots)
{
    struct history *h = history_of(s);
    struct buf keys = {.tag = MEM_ENGINE};
    if (h == NULL || h->purge.done) return false;
    h->purge.cursor = temporal_scan(s, 0, h->purge.cursor, add_key, &keys);
    h->purge.done = h->purge.cursor == 0;
    const struct db_key *key = (const void *)keys.data;
    for (size_t i = 0; i < keys.len / sizeof *key; i++)
        if (slots[key[i].slot]) history_forget(h, &key[i]);
    buf_free(&keys);
    return !h->purge.done;
}
