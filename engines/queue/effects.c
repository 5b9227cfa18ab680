/* Queue effects are idempotent, because a replica that runs out of memory partway through a batch
 * applies the whole batch again. The effects that `save` writes may come in any order, so a
 * snapshot can save an item early, just before a command changes it. */
#include "engines/queue/effects.h"

#include "engines/cdc/json.h"
#include "shard/base/assert.h"
#include "shard/base/codec.h"
#include "shard/base/xxh3.h"

struct effect {
    uint8_t kind;
    union {
        struct message_head message;
        struct dedup_head dedup;
        struct queue_settings settings;
        uint64_t id;
        int64_t ms;
    } fixed;
    struct bytes words;
};
static const uint8_t fixed_bytes[] = {
    [QUEUE_PUT] = 21,      [QUEUE_MOVE] = 21,   [QUEUE_REMOVE] = 8,
    [QUEUE_REMEMBER] = 24, [QUEUE_FORGET] = 8,  [QUEUE_SETTINGS] = 40,
    [QUEUE_LAST_ID] = 8,   [QUEUE_TRIGGER] = 8, [QUEUE_TRIGGER_DUE] = 8,
};
static_assert(sizeof(struct message_head) == 21 && sizeof(struct dedup_head) == 24 &&
                  sizeof(struct queue_settings) == 40,
              "the format is frozen");

/* ---- Writing effects. */

void queue_effect(struct buf *out, enum queue_effect kind, const void *fixed)
{
    buf_add_byte(out, (uint8_t)kind);
    buf_add(out, fixed, fixed_bytes[kind]);
}

static void add_length(struct buf *out, size_t len)
{
    uint8_t *end = varint_put(buf_room(out, varint_len(len)), len);
    out->len = (size_t)(end - out->data);
}

static void add_word(struct buf *out, struct bytes word)
{
    add_length(out, word.len);
    buf_add_bytes(out, word);
}

bool queue_effect_try_words(struct buf *out, const struct bytes *words, uint32_t count)
{
    size_t total = 0;
    for (uint32_t i = 0; i < count; i++)
        total += varint_len(words[i].len) + words[i].len;
    /* Also reserve space for the small effects that follow a PUT. */
    if (!buf_try_room(out, total + (size_t)2 * QUEUE_EFFECT_BYTES)) return false;
    add_length(out, total);
    for (uint32_t i = 0; i < count; i++)
        add_word(out, words[i]);
    return true;
}

/* ---- Saving a queue. */

static void add_header(struct buf *out, const struct queue *q, uint64_t last_id)
{
    queue_effect(out, QUEUE_SETTINGS, &q->settings);
    queue_effect(out, QUEUE_LAST_ID, &last_id);
    queue_effect(out, QUEUE_TRIGGER, &q->trigger_debounce_ms);
    add_word(out, buf_bytes(&q->trigger));
    queue_effect(out, QUEUE_TRIGGER_DUE, &q->trigger_due_ms);
}

static void add_message(struct buf *out, const struct message *m)
{
    queue_effect(out, QUEUE_PUT, &m->head);
    add_word(out, message_body(m));
}

/* Returns true if the running snapshot still needs the item that has this stamp, and stamps the
 * item as saved. */
static bool take_for_snapshot(const struct queue *q, uint32_t *snapshot)
{
    if (!q->frozen || *snapshot == q->snapshot) return false;
    *snapshot = q->snapshot;
    return true;
}

void queue_freeze(struct engine_value *v, bool on)
{
    struct queue *q = queue_of(v);
    q->frozen = on;
    q->snapshot += on;
    q->header_saved = false;
    q->frozen_last_id = q->last_id;
}

bool queue_save(struct engine_value *v, struct engine_cursor *cursor, struct buf *out)
{
    struct queue *q = queue_of(v);
    uint64_t *calls = &cursor->at[0], *next_message = &cursor->at[1], *next_dedup = &cursor->at[2];
    uint64_t last_id = cursor->frozen ? q->frozen_last_id : q->last_id;
    if ((*calls)++ == 0 && !(cursor->frozen && q->header_saved)) add_header(out, q, last_id);
    q->header_saved |= cursor->frozen;
    struct message *m = queue_message_from(q, *next_message);
    if (m != NULL && m->head.id <= last_id) {
        if (!cursor->frozen || take_for_snapshot(q, &m->snapshot)) add_message(out, m);
        *next_message = m->head.id + 1;
        return true;
    }
    struct dedup *d = queue_item_from(&q->dedup_by_id, *next_dedup);
    if (d == NULL || d->head.id > last_id) return false;
    if (!cursor->frozen || take_for_snapshot(q, &d->snapshot))
        queue_effect(out, QUEUE_REMEMBER, &d->head);
    *next_dedup = d->head.id + 1;
    return true;
}

size_t queue_longest_save(const struct engine_value *v)
{
    struct queue *q = queue_of((struct engine_value *)(uintptr_t)v);
    size_t longest = 0;
    for (struct message *m = queue_message_from(q, 0); m != NULL;
         m = queue_message_from(q, m->head.id + 1))
        if (m->len > longest) longest = m->len;
    return longest + (size_t)8 * QUEUE_EFFECT_BYTES; /* The header comes with the first message. */
}

/* Saves the header, m and d for the snapshot before they change. m and d may be NULL. */
static void save_early(struct queue *q, struct message *m, struct dedup *d)
{
    if (likely(!q->frozen)) return;
    struct buf out = {.tag = MEM_EXEC};
    if (!q->header_saved) add_header(&out, q, q->frozen_last_id);
    q->header_saved = true;
    if (m != NULL && take_for_snapshot(q, &m->snapshot)) add_message(&out, m);
    if (d != NULL && take_for_snapshot(q, &d->snapshot))
        queue_effect(&out, QUEUE_REMEMBER, &d->head);
    if (out.len > 0) engine_value_save_early(&q->value, buf_bytes(&out));
    buf_free(&out);
}

static bool digest_piece(void *ctx, struct bytes piece)
{
    uint64_t *digest = ctx;
    *digest = *digest * 31 + xxh3(piece);
    return true;
}

uint64_t queue_digest(const struct engine_value *v)
{
    uint64_t digest = 0;
    (void)engine_value_save((struct engine_value *)(uintptr_t)v, digest_piece, &digest);
    return digest;
}

/* ---- Reading effects. */

bool queue_words_next(struct bytes *words, struct bytes *word_out)
{
    if (words->len == 0) return false;
    uint64_t len;
    const uint8_t *end = words->data + words->len, *at = varint_get(words->data, end, &len);
    if (at == NULL || len > (size_t)(end - at)) return false;
    *word_out = bytes_view(at, len);
    *words = bytes_view(at + len, (size_t)(end - at) - len);
    return true;
}

uint32_t queue_words_count(struct bytes words)
{
    uint32_t count = 0;
    for (struct bytes word; queue_words_next(&words, &word);)
        count++;
    return words.len == 0 ? count : 0;
}

static bool take_effect(struct bytes *in, struct effect *e)
{
    e->kind = in->data[0];
    size_t len = e->kind < COUNT_OF(fixed_bytes) ? fixed_bytes[e->kind] : 0;
    if (len == 0 || in->len <= len) return false;
    memcpy(&e->fixed, in->data + 1, len);
    *in = bytes_view(in->data + 1 + len, in->len - 1 - len);
    return (e->kind != QUEUE_PUT && e->kind != QUEUE_TRIGGER) || queue_words_next(in, &e->words);
}

/* ---- Effects as CDC events. Internal bookkeeping, such as DEDUP ids, is left out. */

static void begin_json(struct buf *out, const char *what, uint64_t id)
{
    buf_addf(out, "{\"op\":\"%s\",\"id\":\"%llu-%llu\"", what,
             (unsigned long long)(id >> QUEUE_SEQ_BITS),
             (unsigned long long)(id & ((1u << QUEUE_SEQ_BITS) - 1)));
}

static void add_json_words(struct buf *out, const char *name, struct bytes words)
{
    buf_addf(out, ",\"%s\":[", name);
    for (struct bytes word; queue_words_next(&words, &word); buf_add_byte(out, ','))
        cdc_json_bytes(out, word);
    cdc_json_close(out, ']');
}

static void add_json(struct buf *out, const struct effect *e)
{
    static const char *const states[] = {"delayed", "returned", "leased", "last-lease", "ready"};
    const struct message_head *m = &e->fixed.message;
    if (e->kind == QUEUE_PUT || e->kind == QUEUE_MOVE) {
        begin_json(out, e->kind == QUEUE_PUT ? "push" : "state", m->id);
        buf_addf(out, ",\"state\":\"%s\"", states[m->state % COUNT_OF(states)]);
        cdc_json_field(out, "due_ms", m->due_ms);
        cdc_json_field(out, "deliveries", m->deliveries);
        if (e->kind == QUEUE_PUT) add_json_words(out, "fields", e->words);
    } else if (e->kind == QUEUE_REMOVE) {
        begin_json(out, "remove", e->fixed.id);
    } else if (e->kind == QUEUE_SETTINGS) {
        JSON_PUT(out, "{\"op\":\"settings\"");
        cdc_json_field(out, "maxdelivery", e->fixed.settings.max_deliveries);
        cdc_json_field(out, "maxlen", e->fixed.settings.max_len);
        cdc_json_field(out, "lease", e->fixed.settings.lease_ms);
        cdc_json_field(out, "debounce", e->fixed.settings.debounce_ms);
        cdc_json_field(out, "dedupwindow", e->fixed.settings.dedup_window_ms);
    } else if (e->kind == QUEUE_TRIGGER) {
        JSON_PUT(out, "{\"op\":\"trigger\"");
        cdc_json_field(out, "debounce", e->fixed.ms);
        add_json_words(out, "words", e->words);
    } else {
        return;
    }
    JSON_PUT(out, "},");
}

bool queue_as_json(struct bytes effects, struct buf *out)
{
    for (struct effect e = {.kind = 0}; effects.len > 0; add_json(out, &e))
        if (!take_effect(&effects, &e)) return false;
    return true;
}

/* ---- Applying effects. The bytes are untrusted: a client can send them with RESTORE. */

static bool is_span(int64_t ms)
{
    return ms >= 0 && ms <= QUEUE_SPAN_MAX_MS;
}

static bool is_id(uint64_t id)
{
    return id > 0 && id <= INT64_MAX;
}

static bool is_head(struct message_head h)
{
    return is_id(h.id) && h.state <= MESSAGE_FRESH && h.due_ms >= 0 && h.due_ms < INT64_MAX / 2;
}

static enum rc apply_put(struct queue *q, struct message_head head, struct bytes body)
{
    uint32_t count = queue_words_count(body);
    if (!is_head(head) || count == 0 || count % 2 != 0 || body.len > QUEUE_BODY_BYTES_MAX)
        return RC_CORRUPT;
    return queue_find(q, head.id) != NULL || queue_try_add(q, head, body) ? RC_OK : RC_NOMEM;
}

static enum rc apply_move(struct queue *q, struct message_head to)
{
    if (!is_head(to) || to.state == MESSAGE_FRESH) return RC_CORRUPT;
    struct message *m = queue_find(q, to.id);
    save_early(q, m, NULL);
    return m == NULL || queue_try_move(q, m, to) ? RC_OK : RC_NOMEM;
}

static void apply_remove(struct queue *q, uint64_t id)
{
    struct message *m = queue_find(q, id);
    save_early(q, m, NULL);
    if (m != NULL) queue_remove(q, m);
}

static void apply_forget(struct queue *q, uint64_t id)
{
    struct dedup *d = queue_item_from(&q->dedup_by_id, id);
    if (d == NULL || d->head.id != id) return;
    save_early(q, NULL, d);
    queue_forget(q, d);
}

static enum rc apply_remember(struct queue *q, struct dedup_head head)
{
    if (!is_id(head.id)) return RC_CORRUPT;
    const struct dedup *old = idtree_find(&q->dedup_by_hash, head.hash);
    if (old != NULL) apply_forget(q, old->head.id);
    apply_forget(q, head.id);
    return queue_try_remember(q, head) ? RC_OK : RC_NOMEM;
}

static enum rc apply_settings(struct queue *q, const struct queue_settings *s)
{
    if (s->max_deliveries < 0 || s->max_len < 0 || !is_span(s->lease_ms) ||
        !is_span(s->debounce_ms) || !is_span(s->dedup_window_ms))
        return RC_CORRUPT;
    q->settings = *s;
    return RC_OK;
}

static enum rc apply_trigger(struct queue *q, int64_t debounce_ms, struct bytes words)
{
    if (!is_span(debounce_ms) || words.len > QUEUE_TRIGGER_BYTES_MAX ||
        (words.len > 0 && queue_words_count(words) == 0))
        return RC_CORRUPT;
    q->trigger_debounce_ms = debounce_ms;
    q->trigger.len = 0;
    buf_add_bytes(&q->trigger, words);
    return RC_OK;
}

static enum rc apply_one(struct queue *q, const struct effect *e)
{
    switch ((enum queue_effect)e->kind) {
    case QUEUE_PUT:
        return apply_put(q, e->fixed.message, e->words);
    case QUEUE_MOVE:
        return apply_move(q, e->fixed.message);
    case QUEUE_REMOVE:
        apply_remove(q, e->fixed.id);
        return RC_OK;
    case QUEUE_REMEMBER:
        return apply_remember(q, e->fixed.dedup);
    case QUEUE_FORGET:
        apply_forget(q, e->fixed.id);
        return RC_OK;
    case QUEUE_SETTINGS:
        return apply_settings(q, &e->fixed.settings);
    case QUEUE_LAST_ID:
        if (e->fixed.id > INT64_MAX) return RC_CORRUPT;
        if (e->fixed.id > q->last_id) q->last_id = e->fixed.id;
        return RC_OK;
    case QUEUE_TRIGGER:
        return apply_trigger(q, e->fixed.ms, e->words);
    case QUEUE_TRIGGER_DUE:
        if (e->fixed.ms < 0) return RC_CORRUPT;
        q->trigger_due_ms = e->fixed.ms;
        return RC_OK;
    }
    return RC_CORRUPT;
}

enum rc queue_apply(struct engine_value *v, struct bytes effects)
{
    enum rc rc = RC_OK;
    save_early(queue_of(v), NULL, NULL);
    while (effects.len > 0 && rc == RC_OK) {
        struct effect e = {.kind = 0};
        rc = take_effect(&effects, &e) ? apply_one(queue_of(v), &e) : RC_CORRUPT;
    }
    return rc;
}
