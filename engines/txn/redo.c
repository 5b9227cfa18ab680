/* Lets transactions share a graph, a vector set or a queue. Such a key has many independent
 * elements, so most changes by other clients do not concern a transaction. The transaction
 * therefore keeps its commands on the key. When the key has changed, it runs them again on the new
 * value, each with its original time, random numbers, UUIDs and new graph ids. If every reply is what the
 * client was sent, the client cannot tell this from having begun later, and the new effects replace
 * the old ones. Otherwise the transaction conflicts. */
#include "engines/queue/queue.h"
#include "engines/txn/draft_priv.h"
#include "engines/vset/vset.h"
#include "shard/base/xxh3.h"

/* A redo blocks its shard. A key whose commands together took more CPU time, or needed a larger
 * whole copy, is checked for conflicts as a whole instead. */
#define REDO_NS_MAX 20000000u
#define REDO_COPY_BYTES_MAX (1 << 20)

/* The first argument of a kept command. The command's own arguments follow. */
struct kept_command {
    struct origin origin;
    uint64_t reply_digest;
    uint32_t wire_bytes;
    uint8_t access, proto;
    bool muted;
};

/* Returns the digest of the reply that a command has just written, without its timing. */
static uint64_t digest_of(const struct buf *out, size_t start)
{
    size_t len = out->len - start, timing = graph_take_timing_bytes();
    if (len == 0) return 0;
    bool is_error = out->data[start] == '-';
    return xxh3(bytes_view(out->data + start, is_error || timing > len ? len : len - timing));
}

static bool has_independent_elements(const struct txn_key *k)
{
    const struct record *r = k->kind == COPY_NONE ? draft__stored(k) : k->copy;
    if (r == NULL || !record_is_engine(r)) return false;
    const struct engine_type *type = engine_value_of(r)->type;
    return type == &graph_type || type == &queue_type || is_vset(r);
}

void redo__rule_out(struct draft *d, struct txn_key *k)
{
    k->redo.is_ruled_out = true;
    draft__drop_saved(d, &k->redo.commands, k);
    graph_ids_free(&k->redo.new_ids);
}

bool redo__is_possible(const struct txn_key *k)
{
    return k->redo.commands.first != NULL;
}

void redo__keep(struct draft *d, struct txn_key *k, const struct request *rq,
                const struct origin *origin, const struct reply *reply)
{
    if (k->redo.is_ruled_out || d->is_part) return;
    if (rq->spec->spread == SPREAD_SCRIPT || !has_independent_elements(k) ||
        (k->redo.cpu_ns += clock_thread_cpu_ns() - origin->cpu_ns) > REDO_NS_MAX ||
        (k->kind == COPY_WHOLE && k->bytes > REDO_COPY_BYTES_MAX) ||
        d->bytes + rq->wire_bytes > txn_settings.bytes_max / 2) {
        redo__rule_out(d, k);
        return;
    }
    const struct kept_command kept = {.origin = *origin,
                                      .reply_digest = digest_of(reply->out, origin->reply_start),
                                      .wire_bytes = rq->wire_bytes,
                                      .access = rq->access,
                                      .proto = reply->proto,
                                      .muted = reply->muted};
    struct arena *arena = &k->overlay->shard->scratch;
    struct arena_mark mark = arena_mark(arena);
    struct bytes *argv = arena_alloc(arena, (rq->argc + 1) * sizeof *argv);
    argv[0] = bytes_view(&kept, sizeof kept);
    memcpy(argv + 1, rq->argv, rq->argc * sizeof *argv);
    struct saved_args *saved = draft__save(d, &k->redo.commands, argv, rq->argc + 1);
    saved->key = k;
    saved->spec = rq->spec;
    arena_rewind(arena, mark);
}

static bool answers_as_before(struct draft *d, const struct saved_args *command)
{
    struct kept_command kept;
    memcpy(&kept, command->argv[0].data, sizeof kept);
    const struct request rq = {.spec = command->spec,
                               .argv = command->argv + 1,
                               .argc = command->argc - 1,
                               .wire_bytes = kept.wire_bytes,
                               .key = command->key->key,
                               .access = kept.access};
    struct buf out = {.tag = MEM_REPLY};
    struct reply reply = {.out = &out, .proto = kept.proto, .muted = kept.muted};
    bool same =
        sandbox__run_again(d, &rq, &kept.origin, &reply) && digest_of(&out, 0) == kept.reply_digest;
    buf_free(&out);
    return same;
}

/* Leaves the key as if the transaction had never used it, except for its kept commands and ids. */
static void forget_changes(struct draft *d, struct txn_key *k)
{
    draft__drop_saved(d, &k->overlay->effects, k);
    draft__drop_saved(d, &k->overlay->events, k);
    draft__drop_copy(k);
    k->watched = k->written = k->changed = k->stale = false;
    k->due_ms = -1;
    graph_ids_rewind(&k->redo.new_ids);
}

void redo__run(struct draft *d, struct txn_key *k)
{
    assert(!k->mounted && k->changed && redo__is_possible(k));
    struct slab *own = slab_use(k->overlay->shard->slab);
    /* A write must not bring back a key that another client has deleted, or that has expired. */
    bool was_written = k->written, same = k->was_absent || draft__stored(k) != NULL;
    forget_changes(d, k);
    for (const struct saved_args *c = k->redo.commands.first; same && c != NULL; c = c->next)
        same = answers_as_before(d, c);
    (void)slab_use(own);
    /* A transaction that has only read the key was not admitted as a writer of its shard. */
    if (same && (was_written || !k->written)) return;
    k->watched = k->changed = k->redo.has_failed = true;
    redo__rule_out(d, k);
}

void redo__offer_ids(const struct exec *x, struct bytes name, struct graph_txn *t)
{
    struct shard *s = x->shard->origin != NULL ? x->shard->origin : x->shard;
    const struct engine_state *e = engine_state_on(s, &txn_engine);
    if (e->overlays == 0) return;
    struct db_key key = db_key(x->key.db, name);
    for (struct txn_key *k = draft__first_named(e, &key); k != NULL; k = k->same_name) {
        if (k->key.db != key.db) continue;
        if (k->mounted && !k->redo.is_ruled_out)
            graph_record_ids(t, &k->redo.new_ids);
        else if (!k->mounted && redo__is_possible(k))
            graph_avoid_ids(t, &k->redo.new_ids);
    }
}

void draft_catch_up(struct draft *d)
{
    EACH_SHARD (i, d->shards)
        for (struct txn_key *k = d->overlay[i]->keys; k != NULL; k = k->next)
            if (k->changed && redo__is_possible(k)) redo__run(d, k);
}
