/* Writes a series as operations, for checkpoints and copies. Also translates its operations into
 * commands, for change capture and for a redis-server that replicates this node. During a snapshot,
 * a series saves its header and each chunk just before they change. */
#include <math.h>

#include "engines/timeseries/series.h"
#include "shard/base/scope.h"
#include "shard/base/xxh3.h"
#include "shard/types/section.h"

static void add_head(const struct series *s, struct buf *out)
{
    op_add(out, SERIES_CREATE, PAYLOAD(s->settings), s->labels);
    if (s->lost_before > 0) op_add(out, SERIES_LOST_BEFORE, PAYLOAD(s->lost_before), NO_BYTES);
    if (s->has_source) op_add(out, SERIES_SAVED_SOURCE, NO_BYTES, s->source);
    for (uint32_t i = 0; i < s->rules_count; i++)
        op_add(out, SERIES_SAVED_RULE, PAYLOAD(s->rules[i].state), s->rules[i].destination);
}

static void add_chunk(const struct chunk *c, struct buf *out)
{
    const struct chunk_head head = {
        .first = c->first, .count = c->coder.count, .raw = c->coder.raw};
    op_add(out, SERIES_CHUNK, PAYLOAD(head), bytes_view(c->data, coder_bytes(&c->coder)));
}

uint32_t chunk_take(struct bytes in, struct sample out[static CHUNK_SAMPLES_MAX])
{
    struct chunk_head head;
    if (!bytes_take_into(&in, &head, sizeof head) || head.count > CHUNK_SAMPLES_MAX) return 0;
    struct decoder d = decoder_new(head.first, head.raw, in);
    return decoder_take(&d, out, head.count) ? head.count : 0;
}

static void add_unsaved(struct series *s, struct chunk *c, struct buf *out)
{
    if (s->head_unsaved) add_head(s, out);
    s->head_unsaved = false;
    if (c == NULL || c->epoch == s->epoch) return;
    c->epoch = s->epoch;
    add_chunk(c, out);
}

void series__save_early(struct series *s, struct chunk *c)
{
    struct buf effect = {.tag = MEM_EXEC};
    add_unsaved(s, c, &effect);
    if (effect.len > 0) engine_value_save_early(&s->value, buf_bytes(&effect));
    buf_free(&effect);
}

void series_freeze(struct engine_value *v, bool on)
{
    struct series *s = series_of(v);
    s->frozen = on;
    s->head_unsaved = on && s->made;
    s->epoch += on;
}

/* Saves one chunk in each call. The cursor is a timestamp, not an index, because chunks may be
 * added or removed between calls. */
bool series_save(struct engine_value *v, struct engine_cursor *cursor, struct buf *out)
{
    struct series *s = series_of(v);
    uint64_t *begun = &cursor->at[0], *next_time = &cursor->at[1];
    uint32_t at = series_chunk_at(s, (int64_t)*next_time);
    struct chunk *c = at < s->chunks_count ? s->chunks[at] : NULL;
    if (cursor->frozen) add_unsaved(s, c, out);
    if (!cursor->frozen && !*begun && s->made) add_head(s, out);
    if (!cursor->frozen && c != NULL) add_chunk(c, out);
    *begun = true;
    if (c == NULL || at + 1 == s->chunks_count) return false;
    *next_time = (uint64_t)c->coder.last.time + 1;
    return true;
}

/* The digest leaves out the open buckets, because Redis's RDB format keeps only part of their
 * state. */
static uint64_t digest_head(const struct series *s)
{
    uint64_t digest =
        xxh3(PAYLOAD(s->settings)) * 31 + xxh3(s->labels) * 7 + xxh3(s->source) + s->has_source;
    for (uint32_t i = 0; i < s->rules_count; i++) {
        const struct rule *r = &s->rules[i];
        digest = digest * 31 + xxh3(r->destination) + xxh3(PAYLOAD(r->state.buckets)) +
                 r->state.aggregator;
    }
    return digest;
}

uint64_t series_digest(const struct engine_value *v)
{
    struct cursor c;
    uint64_t digest = digest_head(series_of(v));
    cursor_open(&c, series_of(v), NULL);
    for (const struct sample *sample = cursor_from(&c, 0); sample != NULL; sample = cursor_next(&c))
        digest = digest * 31 + xxh3(PAYLOAD(*sample));
    return digest;
}

bool series_digest_section(const struct engine_value *v, struct value_section *p)
{
    struct cursor c;
    value_section_add_number(p, digest_head(series_of(v)));
    cursor_open(&c, series_of(v), NULL);
    for (const struct sample *sample = cursor_from(&c, (int64_t)(p->at[0] & INT64_MAX));
         sample != NULL; sample = cursor_next(&c)) {
        p->at[0] = (uint64_t)sample->time;
        if (value_section_is_full(p)) return true;
        value_section_add(p, PAYLOAD(*sample));
    }
    return false;
}

/* ---- Translation to commands. A redis-server that runs them does its own compaction, so the
 * destination's samples only repeat what it has. Change capture gets no command for a write that
 * triggers a rule: the destination's event may come first, and a copy would then compact twice. */

static void add_pair(struct wording *w, const char *option, const char *value)
{
    wording_add(w, bytes_of(option));
    if (value != NULL) wording_add(w, bytes_of(value));
}

static bool word_settings(struct wording *w, bool is_new, struct bytes in)
{
    struct series_settings s;
    struct bytes text;
    if (!bytes_take_into(&in, &s, sizeof s) || s.policy < KEEP_BLOCK || s.policy > KEEP_SUM ||
        labels_count(in) > SERIES_LABELS_MAX)
        return false;
    if (is_new) add_pair(w, "ENCODING", s.raw ? "UNCOMPRESSED" : "COMPRESSED");
    add_pair(w, "DUPLICATE_POLICY", policy_names[s.policy]);
    add_pair(w, "RETENTION", NULL);
    wording_add_u64(w, (uint64_t)s.retention);
    add_pair(w, "CHUNK_SIZE", NULL);
    wording_add_u64(w, s.chunk_size);
    add_pair(w, "IGNORE", NULL);
    wording_add_u64(w, (uint64_t)s.ignore_time);
    wording_add_double(w, s.ignore_value);
    if (in.len > 0 || !is_new) add_pair(w, "LABELS", NULL);
    while (payload_take_text(&in, &text))
        wording_add(w, text);
    return true;
}

static void add_other_key(struct wording *w, struct bytes name)
{
    buf_add_bytes(&w->text, scope_of(w->to->key));
    buf_add_bytes(&w->text, name);
    wording_add(w, buf_bytes(&w->text));
}

static bool word_rule(struct wording *w, struct bytes in)
{
    struct rule_state r;
    if (!bytes_take_into(&in, &r, sizeof r) || r.aggregator < AGG_MIN ||
        r.aggregator >= AGG_PERCENTILE)
        return false;
    add_other_key(w, in);
    add_pair(w, "AGGREGATION", aggregator_name((uint8_t)r.aggregator));
    wording_add_u64(w, (uint64_t)r.buckets.duration);
    wording_add_u64(w, (uint64_t)r.buckets.align);
    return true;
}

const char *series_word(struct wording *w, uint8_t op, struct bytes in)
{
    struct sample sample;
    uint64_t range[2];
    if (w->to->exact && op > SERIES_REMOVE) return NULL;
    if (op == SERIES_RULED_PUT) op = SERIES_PUT;
    if (op == SERIES_RULED_REMOVE) op = SERIES_REMOVE;
    if (op == SERIES_PUT && payload_is(in, &sample, sizeof sample) && !isinf(sample.value)) {
        wording_add_u64(w, (uint64_t)sample.time);
        wording_add_double(w, sample.value);
        add_pair(w, "ON_DUPLICATE", "LAST");
        return "TS.ADD";
    }
    if (op == SERIES_REMOVE && payload_is(in, range, sizeof range)) {
        wording_add_u64(w, range[0]);
        wording_add_u64(w, range[1]);
        return "TS.DEL";
    }
    if (op == SERIES_DROP_RULE) {
        add_other_key(w, in);
        return "TS.DELETERULE";
    }
    if (op == SERIES_CREATE || op == SERIES_ALTER)
        return !word_settings(w, op == SERIES_CREATE, in) ? NULL
               : op == SERIES_CREATE                      ? "TS.CREATE"
                                                          : "TS.ALTER";
    if (op == SERIES_NEW_RULE) return word_rule(w, in) ? "TS.CREATERULE" : NULL;
    return op == SERIES_SET_SOURCE || op == SERIES_DROP_SOURCE ? "" : NULL;
}
