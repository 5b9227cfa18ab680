/* Rebuilds a past value by replaying its entries, starting at the last base entry, in a sandbox: a
 * shard with an empty keyspace and no WAL, clients or engines. Every type is thus rebuilt by the
 * same code that recovery uses. */
#include "engines/sketch/sketch.h"
#include "engines/temporal/history_priv.h"
#include "shard/base/memory/allowance.h"
#include "shard/exec/replay.h"
#include "shard/types/stream.h"

static struct shard *sandbox_of(struct history *h)
{
    if (h->sandbox != NULL) return h->sandbox;
    struct shard *s = h->sandbox = mem_alloc_aligned(MEM_ENGINE, _Alignof(struct shard), sizeof *s);
    memset(s, 0, sizeof *s);
    s->count = 1;
    s->shared = h->shard->shared;
    s->by_opcode = h->shard->by_opcode;
    s->opcodes = h->shard->opcodes;
    s->ks = keyspace_new(1);
    arena_init(&s->scratch);
    return s;
}

void history_free_sandbox(struct history *h)
{
    struct shard *s = h->sandbox;
    if (s == NULL) return;
    keyspace_free(s->ks);
    arena_free(&s->scratch);
    mem_free_aligned(MEM_ENGINE, s, _Alignof(struct shard), sizeof *s);
    h->sandbox = NULL;
}

struct rebuild {
    struct shard *sandbox;
    struct db_key key; /* The sandbox has the key in database 0. */
    const struct chain *chain;
    uint64_t until_ns;
    struct buf args;
    /* Restoring a sketch's header or a stream's entries takes a pass over the value, so it is done
     * once, by the oldest note. `deleted` has the notes of the stream's entries. */
    const struct entry *oldest;
    struct buf deleted;
};

static bool run_entry(struct rebuild *r, const struct entry *e)
{
    struct bytes arg = r->key.name;
    uint32_t at = 0;
    if (allowance_refuses(e->args_bytes) ||
        (r->until_ns != 0 && clock_mono_ns(&clock_real) > r->until_ns))
        return false;
    r->args.len = 0;
    do
        buf_add(&r->args, &arg, sizeof arg);
    while (entry_next_arg(e, &at, &arg));
    const struct journal_record u = {.args = (const void *)r->args.data,
                                     .argc = (uint32_t)(r->args.len / sizeof arg),
                                     .opcode = e->opcode,
                                     .slot = r->key.slot,
                                     .logs = 1};
    return shard_run_record(r->sandbox, u);
}

/* Stores `value` (or NULL) under the key in the sandbox. Returns the previous value, or `value`
 * itself if it could not be stored. */
static struct record *exchange(const struct rebuild *r, struct record *value)
{
    struct db_entry entry;
    db_open(r->sandbox->ks, &r->key, &entry);
    struct record *old = entry.record;
    entry.record = value;
    return db_commit(r->sandbox->ks, &r->key, &entry) ? old : value;
}

struct record *history_try_copy(const struct record *value)
{
    return allowance_refuses(value_bytes(value)) ? NULL : value_try_copy(value, record_key(value));
}

static bool copy_value(const struct record *value, struct record **out)
{
    *out = value != NULL ? history_try_copy(value) : NULL;
    return value == NULL || *out != NULL;
}

static bool run_forward(struct rebuild *r, uint32_t end)
{
    const struct chain *c = r->chain;
    if (end == c->first) return true;
    uint32_t depth = c->entries[end - 1]->depth;
    /* Garbage collection keeps the base entry of every time after the horizon. */
    assert(depth < end - c->first);
    for (uint32_t i = end - 1 - depth; i < end; i++)
        if (!run_entry(r, c->entries[i])) return false;
    return true;
}

static bool is_sketch(const struct record *value)
{
    return record_is_engine(value) && sketch_may_fork(engine_value_of(value));
}

static bool run_note(struct rebuild *r, const struct entry *e)
{
    const struct record *value = db_peek(r->sandbox->ks, &r->key);
    struct bytes kind, head, words;
    uint32_t at = 0;
    if (value == NULL || !entry_next_arg(e, &at, &kind)) return false;
    if (bytes_is(kind, NOTE_SKETCH) || bytes_is(kind, NOTE_COUNTERS)) r->oldest = e;
    if (bytes_is(kind, NOTE_SKETCH))
        return is_sketch(value) && entry_next_arg(e, &at, &head) &&
               entry_next_arg(e, &at, &words) &&
               sketch_restore_words(engine_value_of(value), words);
    return record_type(value) == VALUE_STREAM &&
           rewind_note(stream_of(value), kind, e, at, &r->deleted);
}

static bool finish_notes(struct rebuild *r, struct record *value)
{
    struct bytes kind, head;
    uint32_t at = 0;
    if (value == NULL || !entry_next_arg(r->oldest, &at, &kind)) return false;
    if (record_type(value) == VALUE_STREAM) return rewind_stream(value, r->oldest, at, &r->deleted);
    int64_t data_before = mem_thread_data_bytes();
    bool ok = is_sketch(value) && entry_next_arg(r->oldest, &at, &head) &&
              sketch_restore_head(engine_value_of(value), head);
    if (ok) engine_value_recount(engine_value_of(value), data_before);
    return ok;
}

/* Rebuilds backwards from the next image, or else from the current value. */
static bool run_backward(struct rebuild *r, uint32_t end, const struct record *now)
{
    const struct chain *c = r->chain;
    struct record *copy;
    uint32_t image = end;
    while (image < c->end && (c->entries[image]->flags & ENTRY_BACKWARD))
        image++;
    if (!copy_value(image == c->end ? now : NULL, &copy)) return false;
    if (exchange(r, copy) != NULL) {
        record_free(copy);
        return false;
    }
    for (uint32_t i = image; i < c->end && (c->entries[i]->flags & ENTRY_IMAGE); i++)
        if (!run_entry(r, c->entries[i])) return false;
    for (uint32_t i = image; i-- > end;) {
        const struct entry *e = c->entries[i];
        if ((e->flags & ENTRY_UNDO) && !(e->opcode == OP_NOTE ? run_note : run_entry)(r, e))
            return false;
    }
    return true;
}

bool temporal_copy(const struct shard *s, const struct db_key *key, int64_t at_ms,
                   uint64_t until_ns, struct record **out)
{
    struct history *h = history_of(s);
    const struct chain *c = chain_find(h, key);
    if (c == NULL) return copy_value(engine_find(h->host, key), out);
    struct rebuild r = {.sandbox = sandbox_of(h),
                        .key = *key,
                        .chain = c,
                        .until_ns = until_ns,
                        .args.tag = MEM_ENGINE,
                        .deleted.tag = MEM_ENGINE};
    uint32_t end = chain_after(c, at_ms);
    bool backward = c->entries[end > c->first ? end - 1 : end]->flags & ENTRY_BACKWARD;
    r.key.db = 0;
    bool ok = backward ? run_backward(&r, end, engine_find(h->host, key)) : run_forward(&r, end);
    buf_free(&r.args);
    *out = exchange(&r, NULL);
    ok = ok && (r.oldest == NULL || finish_notes(&r, *out));
    buf_free(&r.deleted);
    if (ok || *out == NULL) return ok;
    record_free(*out);
    *out = NULL;
    return false;
}

uint64_t temporal_version(const struct shard *s, const struct db_key *key, int64_t at_ms)
{
    const struct chain *c = chain_find(history_of(s), key);
    if (c == NULL) return 0;
    uint32_t end = chain_after(c, at_ms);
    return end == c->first ? ~c->entries[end]->serial : c->entries[end - 1]->serial;
}

uint64_t temporal_watch_past(const struct shard *s, int64_t at_ms)
{
    struct history *h = history_of(s);
    if (at_ms > h->watched_ms) h->watched_ms = at_ms;
    return h->late_entries;
}
