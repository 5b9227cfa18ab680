/* The key type of a time series, and the operations that change one (engines/timeseries/FORMAT.md). Their bytes may be a
 * client's, so each is checked. An operation that fails changes nothing. */
#include <math.h>

#include "engines/timeseries/labels.h"
#include "engines/timeseries/rules.h"
#include "shard/base/assert.h"
#include "shard/base/compact.h"

const char *const policy_names[KEEP_SUM + 1] = {NULL,  "block", "last", "first",
                                                "min", "max",   "sum"};

/* ---- settings and labels */

uint32_t labels_count(struct bytes labels)
{
    struct bytes name, value;
    uint32_t count = 0;
    for (; labels.len > 0 && count <= SERIES_LABELS_MAX; count++)
        if (!payload_take_text(&labels, &name) || !payload_take_text(&labels, &value))
            return UINT32_MAX;
    return count;
}

static bool are_sound(const struct series_settings *s)
{
    return s->retention >= 0 && s->ignore_time >= 0 && s->ignore_value >= 0 &&
           s->chunk_size >= CHUNK_SIZE_MIN && s->chunk_size <= CHUNK_SIZE_MAX &&
           s->policy >= KEEP_BLOCK && s->policy <= KEEP_SUM && s->raw <= 1;
}

static enum rc remove_hidden(struct series *s)
{
    if (series_floor(s) > s->lost_before) s->lost_before = series_floor(s);
    return series_remove(s, 0, series_floor(s) - 1);
}

static void free_postings(struct series *s)
{
    labels_withdraw(s);
    series_release(s, s->postings, (s->labels_count + 1) * sizeof *s->postings);
}

static enum rc set_labels(struct series *s, struct bytes labels, uint32_t count)
{
    struct posting *postings = series_try_resize(s, NULL, 0, (count + 1) * sizeof *postings);
    if (postings == NULL || series_set_text(s, &s->labels, labels) != RC_OK) {
        series_release(s, postings, (count + 1) * sizeof *postings);
        return RC_NOMEM;
    }
    free_postings(s);
    s->postings = postings;
    s->labels_count = count;
    return RC_OK;
}

static enum rc configure(struct series *s, struct bytes in)
{
    struct series_settings settings;
    if (!bytes_take_into(&in, &settings, sizeof settings) || !are_sound(&settings))
        return RC_CORRUPT;
    uint32_t count = labels_count(in);
    if (count > SERIES_LABELS_MAX) return RC_CORRUPT;
    if (remove_hidden(s) != RC_OK || set_labels(s, in, count) != RC_OK) return RC_NOMEM;
    s->settings = settings;
    s->made = true;
    series_trim(s);
    return RC_OK;
}

/* ---- samples */

static enum rc put(struct series *s, struct bytes in)
{
    struct sample sample, previous = {.time = -1};
    double old = 0;
    if (!payload_is(in, &sample, sizeof sample) || sample.time < series_floor(s)) return RC_CORRUPT;
    if (s->chunks_count > 0) previous = *series_last(s);
    bool replaces = s->rules_count > 0 && series_find(s, sample.time, &old);
    enum rc rc = series_put(s, sample);
    if (rc != RC_OK) return rc;
    if (s->rules_count > 0)
        rules_follow_put(s, sample, previous.time >= 0 ? &previous : NULL, replaces ? &old : NULL);
    series_trim(s);
    return RC_OK;
}

static enum rc remove_range(struct series *s, struct bytes in)
{
    int64_t range[2];
    if (!payload_is(in, range, sizeof range) || range[0] < 0) return RC_CORRUPT;
    enum rc rc = remove_hidden(s);
    if (rc == RC_OK) rc = series_remove(s, range[0], range[1]);
    if (rc == RC_OK) rules_follow_removal(s, range[1]);
    return rc;
}

static enum rc put_chunk(struct series *s, struct bytes in)
{
    struct sample samples[CHUNK_SAMPLES_MAX];
    uint32_t count = chunk_take(in, samples);
    return count > 0 ? series_put_run(s, samples, count) : RC_CORRUPT;
}

/* ---- rules */

struct rule *series_rule(const struct series *s, struct bytes destination)
{
    for (uint32_t i = 0; i < s->rules_count; i++)
        if (bytes_equal(s->rules[i].destination, destination)) return &s->rules[i];
    return NULL;
}

static bool is_sound_rule(const struct rule_state *r)
{
    const struct summary *s = &r->summary;
    if (r->buckets.duration <= 0 || r->buckets.align < 0 || r->aggregator < AGG_MIN ||
        r->aggregator >= AGG_PERCENTILE)
        return false;
    return r->open > -r->buckets.duration && r->is_open <= 1 && s->begin >= 0 && s->edge.time >= 0;
}

static enum rc keep_rule(struct series *s, struct rule_state state, struct bytes destination)
{
    struct rule rule = {.state = state}, *same = series_rule(s, destination);
    if (same != NULL) same->state = rule.state;
    if (same != NULL) return RC_OK;
    if (s->rules_count == SERIES_RULES_MAX) return RC_CORRUPT;
    if (series_set_text(s, &rule.destination, destination) != RC_OK) return RC_NOMEM;
    size_t bytes = s->rules_count * sizeof rule;
    struct rule *rules = series_try_resize(s, s->rules, bytes, bytes + sizeof rule);
    if (rules == NULL) {
        series_release(s, rule.destination.data, rule.destination.len);
        return RC_NOMEM;
    }
    s->rules = rules;
    rules[s->rules_count++] = rule;
    return RC_OK;
}

static enum rc put_rule(struct series *s, struct bytes in)
{
    struct rule_state state;
    bool is_sound = bytes_take_into(&in, &state, sizeof state) && is_sound_rule(&state);
    return is_sound ? keep_rule(s, state, in) : RC_CORRUPT;
}

static void drop_rule(struct series *s, struct rule *r)
{
    if (r == NULL) return;
    series_release(s, r->destination.data, r->destination.len);
    size_t bytes = --s->rules_count * sizeof *r;
    memmove(r, r + 1, (size_t)(s->rules + s->rules_count - r) * sizeof *r);
    if (bytes == 0) mem_free(MEM_ENGINE, s->rules, sizeof *r);
    s->rules = bytes > 0 ? mem_resize(MEM_ENGINE, s->rules, bytes + sizeof *r, bytes) : NULL;
    mem_recount(&s->bytes, bytes + sizeof *r, bytes);
}

/* Renames a rule's destination. If a stale rule already points at the new name, that rule is
 * dropped. */
static enum rc rename_rule(struct series *s, struct bytes in)
{
    struct bytes old;
    if (!payload_take_text(&in, &old)) return RC_CORRUPT;
    struct rule *r = series_rule(s, old), *stale = series_rule(s, in);
    if (r == NULL || r == stale) return RC_OK;
    enum rc rc = series_set_text(s, &r->destination, in);
    if (rc == RC_OK) drop_rule(s, stale);
    return rc;
}

static enum rc set_source(struct series *s, struct bytes name, bool has_one)
{
    enum rc rc = series_set_text(s, &s->source, name);
    if (rc == RC_OK) s->has_source = has_one;
    return rc;
}

enum rc series_perform(struct engine_value *v, uint8_t op, struct bytes in)
{
    struct series *s = series_of(v);
    if (s->made == (op == SERIES_CREATE)) return RC_CORRUPT;
    series_will_change(s, NULL);
    if (likely(op == SERIES_PUT || op == SERIES_RULED_PUT)) return put(s, in);
    s->changed_names = true;
    switch (op) {
    case SERIES_CREATE:
    case SERIES_ALTER:
        return configure(s, in);
    case SERIES_REMOVE:
    case SERIES_RULED_REMOVE:
        return remove_range(s, in);
    case SERIES_CHUNK:
        return put_chunk(s, in);
    case SERIES_NEW_RULE:
    case SERIES_SAVED_RULE:
        return put_rule(s, in);
    case SERIES_DROP_RULE:
        drop_rule(s, series_rule(s, in));
        return RC_OK;
    case SERIES_RENAME_RULE:
        return rename_rule(s, in);
    case SERIES_SET_SOURCE:
    case SERIES_SAVED_SOURCE:
        return set_source(s, in, true);
    case SERIES_LOST_BEFORE:
        return payload_is(in, &s->lost_before, sizeof s->lost_before) ? RC_OK : RC_CORRUPT;
    case SERIES_DROP_SOURCE:
        return set_source(s, NO_BYTES, false);
    default:
        return RC_CORRUPT;
    }
}

/* ---- The hooks of the value type. */

static struct engine_value *create(void)
{
    struct series *s = mem_zalloc(MEM_ENGINE, sizeof *s);
    return &s->value;
}

static bool free_slice(struct engine_value *v, uint32_t max)
{
    struct series *s = series_of(v);
    labels_withdraw(s);
    if (!series_free_chunks(s, max)) return false;
    while (s->rules_count > 0)
        drop_rule(s, &s->rules[s->rules_count - 1]);
    free_postings(s);
    series_release(s, s->chunks, s->chunks_room * sizeof(struct chunk *));
    series_release(s, s->labels.data, s->labels.len);
    series_release(s, s->source.data, s->source.len);
    assert(s->bytes == 0);
    mem_free(MEM_ENGINE, s, sizeof *s);
    return true;
}

static enum rc apply(struct engine_value *v, struct bytes effect)
{
    return ops_apply(v, &series_of(v)->resume, effect, series_perform);
}

bool series_try_fork(struct engine_value *to, const struct engine_value *from)
{
    struct series *s = series_of(to);
    const struct series *o = series_of(from);
    if (!o->made || set_labels(s, o->labels, o->labels_count) != RC_OK ||
        set_source(s, o->source, o->has_source) != RC_OK)
        return false;
    s->settings = o->settings;
    s->lost_before = o->lost_before;
    s->made = s->changed_names = true;
    for (uint32_t i = 0; i < o->rules_count; i++)
        if (keep_rule(s, o->rules[i].state, o->rules[i].destination) != RC_OK) return false;
    return series_share_chunks(s, o);
}

/* Updates the series' links and its entries in the label index after a commit. A TXN's private
 * copies are not indexed. */
static void committed(struct engine_value *v, const struct exec *x, const struct db_key *key)
{
    struct series *s = series_of(v);
    if (likely(!s->changed_names && bytes_equal(s->key, key->name)) || !s->made) return;
    rules_note_links(s, x, key);
    if (exec_in_txn(x)) return;
    s->changed_names = false;
    labels_publish(s, x, key->name);
}

/* Creates the stub that keeps an offloaded series in the label index. A series without labels needs
 * none, because no filter matches it. */
static struct engine_value *stand_in_for(const struct engine_value *v)
{
    const struct series *s = series_of(v);
    if (s->index == NULL || s->labels_count == 0) return NULL;
    struct series *stand_in = series_of(create());
    if (set_labels(stand_in, s->labels, s->labels_count) != RC_OK) mem_die(s->labels.len);
    stand_in->is_stand_in = true;
    stand_in->has_source = s->has_source;
    stand_in->offloaded_last = s->chunks_count > 0 ? *series_last(s) : (struct sample){.time = -1};
    return &stand_in->value;
}

static void hand_over(struct engine_value *from, struct engine_value *to)
{
    labels_hand_over(series_of(from), series_of(to));
}

/* Moves all of a series but its chunks, and returns its new address. */
static struct series *move_head(struct series *s)
{
    s = mem_move(s, sizeof *s);
    labels_compact(s);
    series_move_text(&s->labels);
    series_move_text(&s->source);
    if (s->rules != NULL) s->rules = mem_move(s->rules, s->rules_count * sizeof *s->rules);
    for (uint32_t i = 0; i < s->rules_count; i++)
        series_move_text(&s->rules[i].destination);
    if (s->chunks != NULL) s->chunks = mem_move(s->chunks, s->chunks_room * sizeof(struct chunk *));
    return s;
}

/* Defragments one chunk in each call. */
static bool compact(struct engine_value **v, uint64_t at[static 2])
{
    if (at[0] == 0) *v = &move_head(series_of(*v))->value;
    struct series *s = series_of(*v);
    if (at[0] >= s->chunks_count) return false;
    struct chunk **c = &s->chunks[at[0]++];
    if ((*c)->forks == 0) *c = mem_move(*c, sizeof **c + (*c)->room);
    return at[0] < s->chunks_count;
}

static bool link_at(const struct engine_value *v, uint32_t i, struct bytes *name_out)
{
    const struct series *s = series_of(v);
    *name_out = i < s->rules_count ? s->rules[i].destination : s->source;
    return i < s->rules_count + s->has_source;
}

static bool as_commands(struct bytes effect, struct engine_commands *to)
{
    return ops_as_commands(effect, to, series_word);
}

/* Counts chunks, not samples, because the chunks determine the cost of freeing. `made` adds one, so
 * that a series without samples does not count as empty. */
static uint64_t count_elements(const struct engine_value *v)
{
    return series_of(v)->made + (uint64_t)series_of(v)->chunks_count;
}

/* Returns the series' memory. This also bounds its saved size, because every part is larger in
 * memory than as an operation. */
static size_t count_bytes(const struct engine_value *v)
{
    return mem_good_size(sizeof(struct series)) + series_of(v)->bytes;
}

static bool check(const struct engine_value *v)
{
    const struct series *s = series_of(v);
    struct sample samples[CHUNK_SAMPLES_MAX];
    uint64_t total = 0;
    int64_t last = -1;
    for (uint32_t i = 0; i < s->chunks_count; i++) {
        const struct chunk *c = s->chunks[i];
        uint32_t count = chunk_decode(c, INT64_MAX, samples);
        if (count == 0 || c->first.time <= last || samples[0].time != c->first.time ||
            samples[count - 1].time != c->coder.last.time)
            return false;
        last = c->coder.last.time;
        total += count;
    }
    return total == s->samples && labels_count(s->labels) == s->labels_count;
}

const struct engine_type series_type = {
    .name = "TSDB-TYPE",
    .dump_name = "moon-tsdb",
    .id = 21,
    .may_be_offloaded = true,
    .copies_key = true,
    .create = create,
    .free_slice = free_slice,
    .apply = apply,
    .save = series_save,
    .freeze = series_freeze,
    .compact = compact,
    .committed = committed,
    .stand_in = stand_in_for,
    .hand_over = hand_over,
    .link = link_at,
    .may_rename = rules_may_rename,
    .renamed = rules_follow_rename,
    .forms = &series_form,
    .forms_count = 1,
    .as_commands = as_commands,
    .as_json = series_as_json,
    .len = count_elements,
    .bytes = count_bytes,
    .saved_bytes = count_bytes,
    .digest = series_digest,
    .digest_section = series_digest_section,
    .check = check,
};
