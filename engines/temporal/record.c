/* Records history on a primary. Before a retained key first changes, it stores an image (a full
 * copy) of the value, or undo entries (undo.c). After that it stores each effect with its time.
 * Entries are logged in one record group with their effect, so recovery and replicas have both or
 * neither. */
#include "engines/json/json.h"
#include "engines/temporal/history_priv.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/steady.h"
#include "shard/exec/engines.h"
#include "shard/exec/images.h"
#include "shard/exec/log_value.h"

/* A new image (full copy) is taken when the changes since the last one are larger than the value.
 * That bounds the work of a read and lets old entries be freed, at a constant amortized cost per
 * change. */
#define IMAGE_AFTER_SIZES 2u
#define IMAGE_AFTER_BYTES 2048u

struct recording {
    struct shard_tap pieces;
    struct history *history;
    struct db_key key;
    struct chain *chain;
    int64_t time_ms;
    uint8_t flags;
    bool has_base;
};

/* Makes `key` the key being recorded. Returns false if its history is not retained. */
static bool select_key(struct recording *r, struct db_key key)
{
    const struct slot_horizons *slots = r->history->slots;
    if (slots != NULL && slots->state[key.slot] == TEMPORAL_PURGED) return false;
    r->key = key;
    r->chain = chain_find(r->history, &key);
    return r->chain != NULL || rules_horizon(r->history, &key) != NEVER;
}

static bool is_absent(const struct chain *c)
{
    return c == NULL || chain_last(c)->opcode == OP_DEL;
}

static bool lacks_image(const struct chain *c)
{
    return c == NULL || (chain_last(c)->flags & ENTRY_BACKWARD);
}

/* Returns true if the last rule of the key's chain is gone, and the collector has yet to drop it. */
static bool is_abandoned(const struct recording *r)
{
    return r->chain != NULL && slot_horizon(r->history, r->key.slot) != NEVER &&
           rules_horizon(r->history, &r->key) == NEVER;
}

/* Like select_key() for a key that is about to change. An abandoned chain is dropped if it would
 * need an image, which nobody could read. */
static bool select_changing_key(struct recording *r, struct db_key key)
{
    if (!select_key(r, key)) return false;
    if (!lacks_image(r->chain) || !is_abandoned(r)) return true;
    history_forget(r->history, &key);
    return false;
}

static _Thread_local int64_t fixed_ms;

void temporal_fix_time(int64_t ms)
{
    fixed_ms = ms;
}

/* Returns the time under which a change is recorded. That is normally the command's time, even if
 * it precedes this shard's last change, so that a transaction has one time on all shards. It is
 * raised to the last change only if the clock was set back or lags that of a former primary. It is
 * also raised to the time of the newest rule, because a script's time does not advance. */
int64_t history_time_of_change(const struct history *h, int64_t command_ms)
{
    if (unlikely(fixed_ms != 0)) return fixed_ms > h->newest_rule_ms ? fixed_ms : h->newest_rule_ms;
    if (command_ms > 0) command_ms = steady_believed(command_ms * 1000) / 1000;
    if (command_ms > 0 && command_ms < h->newest_rule_ms) command_ms = h->newest_rule_ms;
    if (likely(command_ms >= h->newest_ms && command_ms > 0)) return command_ms;
    int64_t clock_ms = history_clock_ms(h);
    if (clock_ms < h->newest_ms) return h->newest_ms;
    return command_ms > 0 ? command_ms : clock_ms;
}

static bool is_base(uint32_t opcode, const struct bytes *args, uint32_t argc)
{
    return opcode == OP_DEL ||
           (opcode == OP_SET && (argc == 1 || !bytes_is(args[argc - 1], "KEEPTTL")));
}

void recording_add(struct recording *r, uint32_t opcode, const struct bytes *args, uint32_t argc)
{
    int64_t last_ms = r->chain != NULL ? chain_last(r->chain)->time_ms : 0;
    uint8_t flags = (uint8_t)(r->flags | (is_base(opcode, args, argc) ? ENTRY_BASE : 0));
    struct entry *e =
        entry_new(r->time_ms > last_ms ? r->time_ms : last_ms, opcode, flags, args, argc);
    r->chain = chain_append(r->history, r->chain, &r->key, e);
}

/* Logs the entries of the key that were added since `serial`. */
static void log_since(const struct recording *r, uint64_t serial)
{
    struct history *h = r->history;
    for (uint64_t left = h->serial - serial; left > 0; left--) {
        shard_tap_group(h->shard, &h->tap);
        history_put_entry(&r->key, r->chain->entries[r->chain->end - left], history_log, h);
    }
}

static void add_piece(struct shard_tap *t, const struct journal_head *head, bool joined,
                      const struct bytes *args, uint32_t argc)
{
    struct recording *r = container_of(t, struct recording, pieces);
    (void)joined;
    if (!r->has_base && head->opcode != OP_SET) recording_add(r, OP_DEL, NULL, 0);
    r->has_base = true;
    recording_add(r, head->opcode, args + 1, argc - 1);
}

static void add_json_piece(void *recording, struct bytes effect)
{
    struct recording *r = recording;
    const struct bytes args[] = {r->key.name, bytes_view(&(uint8_t){VALUE_JSON}, 1), effect};
    add_piece(&r->pieces, &(struct journal_head){.opcode = OP_EFFECT}, false, args, COUNT_OF(args));
}

/* The WAL gets a document as one effect. An entry of that size would have to be copied whole by each
 * snapshot. Returns false if the value is no large document. */
static bool record_large_json(struct recording *r, const struct record *value)
{
    char digits[NUM_I64_TEXT_MAX];
    if (json_of_record(value) == NULL || value_bytes(value) <= ELEMENT_MAX_LEAST) return false;
    json_save_in_pieces(engine_value_of(value), add_json_piece, r);
    struct bytes when = bytes_view(digits, num_format_i64(digits, record_expire_ms(value)));
    if (record_expire_ms(value) >= 0) recording_add(r, OP_PEXPIREAT, &when, 1);
    return true;
}

/* Records an image of the whole value. NULL records that the key does not exist. */
static void record_value(struct recording *r, const struct record *value)
{
    struct value_pieces at = {.begun = false};
    uint64_t serial = r->history->serial;
    r->pieces.record = add_piece;
    r->has_base = is_absent(r->chain);
    if (value == NULL && !r->has_base) recording_add(r, OP_DEL, NULL, 0);
    for (bool more = value != NULL && !record_large_json(r, value); more;)
        more = shard_save_piece(r->history->shard, &r->pieces, r->key.db, r->key.slot, value, &at);
    log_since(r, serial);
}

/* ---- Recording before a change. */

/* Returns true if it is time for another full copy of the value. That only makes reads cheaper, so
 * it is postponed while memory is short. */
static bool is_image_due(const struct recording *r, const struct record *value)
{
    return r->chain != NULL &&
           r->chain->change_bytes > IMAGE_AFTER_BYTES + IMAGE_AFTER_SIZES * value_bytes(value) &&
           history_has_room(r->history, value);
}

bool history_lacks_image(const struct history *h, const struct db_key *key)
{
    struct recording r = {.history = history_of(h->shard)};
    return select_key(&r, *key) && lacks_image(r.chain) && !is_abandoned(&r);
}

static bool record_undo(struct recording r, const struct record *was)
{
    const struct exec *x = engine_opener;
    uint64_t serial = r.history->serial;
    if (x == NULL || x->spec == NULL || was == NULL || is_image_due(&r, was)) return false;
    r.flags = ENTRY_BACKWARD | ENTRY_UNDO;
    /* A TXN commits by replaying its effects, so take the time from the shard then. */
    r.time_ms = history_time_of_change(r.history, x->replay ? x->shard->run.now_ms : x->now_ms);
    if (!recording_add_undo(&r, x, was)) return false;
    log_since(&r, serial);
    return true;
}

bool history_covers(const struct engine_state *e, const struct db_key *key)
{
    return temporal_records(history_from((struct engine_state *)(uintptr_t)e)->shard, key);
}

void history_before(struct engine_state *e, const struct db_key *key, const struct record *was)
{
    struct history *h = history_from(e);
    struct recording r = {.history = h, .flags = ENTRY_IMAGE};
    undo_forget(key);
    if (!history_may_log(h) || !select_changing_key(&r, *key)) return;
    if (lacks_image(r.chain)) {
        if (!record_undo(r, was)) record_value(&r, was);
        /* If this command has opened the key before, the value may have a change that is not logged
     * yet. */
    } else if (r.chain->opened_ticks != h->shard->ticks) {
        if (was == NULL || is_image_due(&r, was)) record_value(&r, was);
    }
    if (h->claim != NULL && was != NULL && value_bytes(was) >= LARGE_BYTES) history_end_claim(h);
    if (r.chain != NULL) r.chain->opened_ticks = h->shard->ticks;
    shard_tap_group_end(h->shard, &h->tap);
}

struct scan {
    struct recording *recording;
    uint8_t db;
};

static void record_scanned(void *recording, struct record *value)
{
    record_value(recording, value);
}

static void record_if_unknown(void *ctx, struct record *value)
{
    const struct scan *s = ctx;
    struct recording *r = s->recording;
    if (select_changing_key(r, db_key(s->db, record_key(value))) && lacks_image(r->chain))
        engine_with_value(r->history->host, value, record_scanned, r);
}

/* Records the retained keys of a database that have no image yet. */
static void record_unknown(struct recording *r, uint8_t db)
{
    const struct rule *rule = r->history->rules;
    uint64_t cursor = 0;
    while (rule != NULL && rule->db != db)
        rule = rule->next;
    if (rule == NULL && r->history->by_key[db].count == 0) return;
    do
        cursor =
            engine_scan(r->history->host, db, cursor, record_if_unknown, &(struct scan){r, db});
    while (cursor != 0);
}

void history_flushed(struct engine_state *e, uint8_t db, int32_t with, const uint64_t *slots)
{
    struct history *h = history_from(e);
    struct recording r = {.history = h, .flags = ENTRY_IMAGE};
    (void)slots; /* Only a replay flushes single slots. */
    if (!history_may_log(h)) return;
    record_unknown(&r, db);
    if (with >= 0) record_unknown(&r, (uint8_t)with);
    shard_tap_group_end(h->shard, &h->tap);
}

/* ---- Recording effects. An effect that spans keys or databases is recorded as the resulting
 * values. */

static void record_result(void *ctx, const struct db_key *key)
{
    struct recording *r = ctx;
    if (select_key(r, *key)) record_value(r, engine_find(r->history->host, key));
}

static void record_database(struct recording *r, uint8_t db)
{
    uint64_t cursor = 0;
    do
        cursor = temporal_scan(r->history->shard, db, cursor, record_result, r);
    while (cursor != 0);
    record_unknown(r, db);
}

static uint8_t database_named(struct bytes text)
{
    int64_t db;
    return num_parse_i64(text, &db) ? (uint8_t)db : 0;
}

static void record_effect(struct recording *r, const struct journal_head *head,
                          const struct bytes *args, uint32_t argc)
{
    struct db_key key = {
        .name = args[0], .hash = hash_bytes(args[0]), .slot = head->slot, .db = head->db};
    uint64_t serial = r->history->serial;
    if (!select_key(r, key) || (head->opcode == OP_DEL && is_absent(r->chain))) return;
    r->flags = ENTRY_BACKWARD | ENTRY_UNDO;
    if (head->opcode == OP_EFFECT) recording_add_late_undo(r, &key);
    r->flags = r->chain != NULL ? chain_last(r->chain)->flags & ENTRY_BACKWARD : 0;
    recording_add(r, head->opcode == OP_MOVE ? OP_DEL : head->opcode, args + 1, argc - 1);
    log_since(r, serial);
}

static void on_effect(struct shard_tap *t, const struct journal_head *head, int64_t now_ms,
                      const struct bytes *args, uint32_t argc)
{
    struct history *h = container_of(t, struct history, tap);
    uint32_t op = head->opcode;
    if (!history_may_log(h) || (op >= OP_FUNCTION_LOAD && op <= OP_FUNCTION_FLUSH)) return;
    struct recording r = {.history = h, .time_ms = history_time_of_change(h, now_ms)};
    if (op == OP_FLUSHALL) {
        for (uint32_t db = 0; db < DATABASES_MAX; db++)
            record_database(&r, (uint8_t)db);
    } else if (op == OP_FLUSHDB) {
        record_database(&r, head->db);
    } else if (op == OP_SWAPDB) {
        record_database(&r, database_named(args[0]));
        record_database(&r, database_named(args[1]));
    } else if (op == OP_MOVE) {
        struct db_key to = db_key(database_named(args[1]), args[0]);
        record_effect(&r, head, args, 1);
        record_result(&r, &to);
    } else if (op == OP_DEL) {
        for (uint32_t i = 0; i < argc; i++)
            record_effect(&r, head, args + i, 1);
    } else if (head->slot != ENGINE_SLOT_ALL) {
        record_effect(&r, head, args, argc);
    }
}

void history_switch(struct history *h, bool on)
{
    if (h->on == on) return;
    h->on = on;
    h->tap.precede = on_effect;
    image_judge = &history_image_judge;
    (on ? shard_tap_add : shard_tap_remove)(h->shard, &h->tap);
    engine_listen(h->host, on);
}

bool temporal_records(const struct shard *s, const struct db_key *key)
{
    return temporal_is_on(s) && select_key(&(struct recording){.history = history_of(s)}, *key);
}
