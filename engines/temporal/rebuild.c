/* A past value is rebuilt by running its entries, from the last base on, in a sandbox: a shard with an empty keyspace and no
 * log, clients or engines. So every type is rebuilt by the code that recovery uses. */
#include "engines/temporal/history_priv.h"
#include "shard/exec/replay.h"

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
    s->stamps = mem_zalloc(MEM_ENGINE, sizeof *s->stamps);
    arena_init(&s->scratch);
    return s;
}

void history_free_sandbox(struct history *h)
{
    struct shard *s = h->sandbox;
    if (s == NULL) return;
    keyspace_free(s->ks);
    arena_free(&s->scratch);
    mem_free(MEM_ENGINE, s->stamps, sizeof *s->stamps);
    mem_free_aligned(MEM_ENGINE, s, _Alignof(struct shard), sizeof *s);
    h->sandbox = NULL;
}

static bool run_entry(struct shard *sandbox, const struct db_key *key, const struct entry *e,
                      struct buf *args)
{
    struct bytes arg = key->name;
    uint32_t at = 0;
    args->len = 0;
    do
        buf_add(args, &arg, sizeof arg);
    while (entry_next_arg(e, &at, &arg));
    return shard_run_unit(sandbox, (struct journal_unit){.args = (const void *)args->data,
                                                         .argc = (uint32_t)(args->len / sizeof arg),
                                                         .opcode = e->opcode,
                                                         .slot = key->slot,
                                                         .logs = 1});
}

static struct record *take_value(struct shard *sandbox, struct db_key key)
{
    struct db_entry entry;
    key.db = 0;
    db_open(sandbox->ks, &key, &entry);
    struct record *r = entry.record;
    entry.record = NULL;
    bool ok = db_commit(sandbox->ks, &key, &entry);
    assert(ok); /* only inserts allocate */
    return r;
}

bool temporal_copy(const struct shard *s, const struct db_key *key, int64_t at_ms,
                   struct record **out)
{
    struct history *h = history_of(s);
    const struct chain *c = chain_find(h, key);
    *out = NULL;
    if (c == NULL) {
        const struct record *now = engine_find(h->host, key);
        return now == NULL || (*out = value_try_copy(now, key->name)) != NULL;
    }
    uint32_t end = chain_after(c, at_ms);
    if (end == c->first) return true;
    uint32_t depth = c->entries[end - 1]->depth;
    assert(depth < end - c->first); /* what the horizon needs was not collected */
    struct shard *sandbox = sandbox_of(h);
    struct buf args = {.tag = MEM_ENGINE};
    bool ok = true;
    for (uint32_t i = end - 1 - depth; ok && i < end; i++)
        ok = run_entry(sandbox, key, c->entries[i], &args);
    buf_free(&args);
    struct record *r = take_value(sandbox, *key);
    if (ok)
        *out = r;
    else if (r != NULL)
        record_free(r);
    return ok;
}

uint64_t temporal_version(const struct shard *s, const struct db_key *key, int64_t at_ms)
{
    const struct chain *c = chain_find(history_of(s), key);
    if (c == NULL) return 0;
    uint32_t end = chain_after(c, at_ms);
    return end == c->first ? UINT64_MAX : c->entries[end - 1]->serial;
}

uint64_t temporal_watch_past(const struct shard *s, int64_t at_ms)
{
    struct history *h = history_of(s);
    if (at_ms > h->watched_ms) h->watched_ms = at_ms;
    return h->late_entries;
}
