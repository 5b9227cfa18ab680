/* A shard's part of a query by labels, on that shard's thread. Each series is read in one step, and
 * a time slice reads as many series as it can. So each series is consistent in itself, but two
 * series may be read at different moments. */
#include <stdlib.h>

#include "engines/timeseries/commands.h"
#include "engines/timeseries/query.h"
#include "engines/timeseries/rules.h"
#include "shard/base/clock.h"
#include "shard/base/scope.h"
#include "shard/exec/engines.h"
#include "shard/exec/shard.h"
#include "shard/types/cold.h"

struct latest {
    struct bytes key; /* Must be the first field, for bytes_order(). */
    struct sample sample;
};

struct job {
    struct engine_state *state;
    const struct engine_answer *answer;
    struct query_head head;
    struct query query;
    struct arena arena;
    struct label_scan scan;
    /* The operations of the request that ROUND_SOURCES has not handled yet. */
    struct bytes unread;
    struct latest *latest; /* The open buckets supplied for LATEST, sorted by key. */
    size_t latest_count;
    struct rows out;
    /* While `waits` is set: the key of the series that is being read from disk. */
    struct buf awaited;
    bool waits;
    const char *error;
};

static const struct record *peek(const struct job *j, struct bytes key)
{
    struct db_key address = db_key(j->head.db, key);
    if (j->answer->hidden_slots != NULL && j->answer->hidden_slots[address.slot]) return NULL;
    const struct record *r = engine_peek(j->state->host, &address);
    if (r == NULL || record_type(r) != series_type.id ||
        record_expired(r, engine_now_ms(j->state->host)))
        return NULL;
    return r;
}

/* Looks up a series. If it is offloaded, the shard blocks until it is loaded. */
static struct series *find(const struct job *j, struct bytes key)
{
    struct db_key address = db_key(j->head.db, key);
    return peek(j, key) != NULL ? series_of(engine_value_of(engine_find(j->state->host, &address)))
                                : NULL;
}

static bool is_current(const struct job *j, const struct series *s)
{
    const struct record *r = peek(j, s->key);
    return r != NULL && (record_is_cold(r) ? cold_stand_in(r) : engine_value_of(r)) == &s->value;
}

static bool make_room(struct job *j, size_t bytes)
{
    if (!rows_make_room(&j->out, OP_HEAD_BYTES + 8 + bytes)) j->error = ERR_BUDGET;
    return j->error == NULL;
}

/* ---- LATEST */

static void read_latest(struct job *j)
{
    struct bytes left = j->unread, payload;
    uint8_t op;
    if (j->head.round != ROUND_AGAIN) return;
    j->latest = arena_alloc(&j->arena, (left.len / (OP_HEAD_BYTES + sizeof(struct sample)) + 1) *
                                           sizeof *j->latest);
    while (op_take(&left, &op, &payload)) {
        struct latest *l = &j->latest[j->latest_count];
        if (op != QUERY_LATEST || !bytes_take_into(&payload, &l->sample, sizeof l->sample))
            continue;
        l->key = payload;
        j->latest_count++;
    }
    qsort(j->latest, j->latest_count, sizeof *j->latest, bytes_order);
}

/* In ROUND_SOURCES, gives the open bucket of the next pair if its source is here. Returns false if
 * no pair is left. */
static bool offer_latest(struct job *j)
{
    struct bytes destination, source_key;
    struct sample sample;
    uint8_t op;
    if (!op_take(&j->unread, &op, &destination)) return false;
    if (op != QUERY_PAIR || !payload_take_text(&destination, &source_key)) return true;
    const struct series *source = find(j, source_key);
    const struct rule *r = source != NULL ? series_rule(source, scope_strip(destination)) : NULL;
    if (r != NULL && rule_result(&r->state, NULL, &sample) &&
        make_room(j, sizeof sample + destination.len))
        op_add(&j->out.cells, QUERY_LATEST, PAYLOAD(sample), destination);
    return true;
}

/* Finds the open bucket of a destination's source, for LATEST. Returns false if the source is not
 * on this shard and has been requested for the next round. */
static bool find_latest(struct job *j, const struct series *s, struct sample *out)
{
    struct arena_mark mark = arena_mark(&j->arena);
    struct bytes key = linked_key(&j->arena, s->key, s->source);
    const struct series *source = find(j, key);
    const struct rule *r = rule_between(source, key, s, s->key);
    bool asks = source == NULL && j->head.round == ROUND_FIRST;
    const struct latest *given =
        j->latest != NULL ? bsearch(&s->key, j->latest, j->latest_count, sizeof *given, bytes_order)
                          : NULL;
    if (r == NULL || !rule_result(&r->state, NULL, out))
        *out = given != NULL ? given->sample : (struct sample){.time = -1};
    if (asks && make_room(j, key.len + s->key.len)) {
        size_t begun = op_begin(&j->out.cells, QUERY_PAIR);
        payload_add_text(&j->out.cells, key);
        buf_add_bytes(&j->out.cells, s->key);
        op_end(&j->out.cells, begun);
    }
    arena_rewind(&j->arena, mark);
    return !asks;
}

/* ---- series */

static void count_use(const struct job *j, struct bytes key)
{
    struct shard *shard = (struct shard *)(uintptr_t)engine_shard(j->state->host);
    struct record *r = (struct record *)(uintptr_t)peek(j, key);
    if (r != NULL) db_touch_read(r, engine_now_ms(j->state->host), &shard->rng);
}

static void add_series(struct job *j, const struct series *s)
{
    const struct query *q = &j->query;
    struct buf *out = &j->out.cells;
    struct sample latest = {.time = -1};
    bool needs_labels =
        q->with_labels || q->selected != NULL || q->label != NULL || q->kind == QUERY_LABELS;
    if (q->range.latest && s->has_source && !find_latest(j, s, &latest)) return;
    if (!make_room(j, s->key.len + s->labels.len)) return;
    if (q->kind < QUERY_KEYS && unlikely(db_stamps.mode != DB_STAMP_NONE)) count_use(j, s->key);
    size_t begun = op_begin(out, QUERY_SERIES);
    payload_add_text(out, s->key);
    payload_add_text(out, needs_labels ? s->labels : NO_BYTES);
    const struct sample *last = s->is_stand_in ? &s->offloaded_last : series_last(s);
    /* Use the cached last sample, which avoids decoding its chunk. */
    if (q->kind == QUERY_GET && last != NULL && last->time >= 0 && latest.time < 0 &&
        make_room(j, sizeof latest))
        buf_add(out, last, sizeof latest);
    else if (q->kind < QUERY_KEYS && j->error == NULL && !s->is_stand_in)
        j->error =
            range_run(&q->range, &q->aggregators, s, latest.time >= 0 ? &latest : NULL, &j->out);
    if (out->len - begun > UINT32_MAX) j->error = ERR_BUDGET;
    if (j->error == NULL) op_end(out, begun);
}

static bool needs_samples(const struct query *q, const struct series *s)
{
    return q->kind < QUERY_KEYS && (q->kind != QUERY_GET || (q->range.latest && s->has_source));
}

/* Continues with a series that was being read from disk. Other requests may have changed or deleted
 * it meanwhile, so it is checked again. */
static void take_awaited(struct job *j)
{
    struct db_key address = db_key(j->head.db, buf_bytes(&j->awaited));
    j->waits = peek(j, address.name) != NULL && !engine_prefetch(j->state->host, &address);
    const struct series *s = j->waits ? NULL : find(j, address.name);
    if (s != NULL && s->index != NULL && filter_matches(&j->query.filter, s->labels))
        add_series(j, s);
}

static bool take_step(struct job *j)
{
    struct series *s;
    if (j->head.round == ROUND_SOURCES) return offer_latest(j);
    if (!label_scan_step(&j->scan, &s)) return false;
    if (s == NULL || !scope_holds(j->query.scope, s->key) ||
        !filter_matches(&j->query.filter, s->labels) || !is_current(j, s))
        return true;
    if (s->is_stand_in && needs_samples(&j->query, s)) {
        j->awaited.len = 0;
        buf_add_bytes(&j->awaited, s->key);
        take_awaited(j);
    } else {
        add_series(j, s);
    }
    return true;
}

static struct job *begin(struct engine_state *e, const struct engine_answer *a)
{
    struct job *j = mem_zalloc(MEM_EXEC, sizeof *j);
    j->state = e;
    j->awaited.tag = MEM_EXEC;
    j->unread = a->question;
    arena_init(&j->arena);
    j->error = query_of_question(&j->query, a->question, &j->arena);
    if (j->error == NULL && !bytes_take_into(&j->unread, &j->head, sizeof j->head))
        j->error = ERR_SYNTAX;
    j->out = rows_new(j->query.scope);
    buf_add_byte(&j->out.cells, 0);
    if (j->error != NULL) return j;
    read_latest(j);
    label_scan_begin(&j->scan, e, &j->query.filter);
    return j;
}

static void finish(struct job *j, struct buf *out)
{
    if (j->error == NULL && !buf_try_room(out, j->out.cells.len)) j->error = ERR_BUDGET;
    if (j->error != NULL)
        buf_addf(out, "-%s", j->error);
    else
        buf_add_bytes(out, buf_bytes(&j->out.cells));
    label_scan_end(&j->scan);
    rows_free(&j->out);
    buf_free(&j->awaited);
    arena_free(&j->arena);
    mem_free(MEM_EXEC, j, sizeof *j);
}

bool ts_answer(struct engine_state *e, struct engine_answer *a, uint32_t budget_us)
{
    uint64_t began = clock_ticks();
    if (a->job == NULL) a->job = begin(e, a);
    struct job *j = a->job;
    j->answer = a;
    if (a->cancelled) j->error = ERR_TSDB "the query was given up";
    if (j->error == NULL && j->waits) take_awaited(j);
    while (j->error == NULL && (j->waits || take_step(j)))
        if (j->waits || clock_ticks_to_ns(clock_ticks() - began) > budget_us * UINT64_C(1000))
            return true;
    finish(j, a->out);
    return false;
}
