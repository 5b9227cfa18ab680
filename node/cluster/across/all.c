/* node/cluster/across/all.c: the commands about all keys: FLUSHALL, FLUSHDB, SWAPDB, DBSIZE, KEYS and
 * RANDOMKEY. Every group with slots takes part, and claims all its keys, or all of the client's workspace.
 * A request that only reads first tries without claims, and is valid if no key that it covers has come or gone. */
#include "node/access/workspace/workspace.h"
#include "node/cluster/across/across_priv.h"
#include "node/cluster/migration/migration.h"
#include "node/core/commands.h"
#include "shard/cmd/db_args.h"
#include "shard/db/cursor.h"
#include "shard/db/hidden.h"
#include "shard/exec/engines.h"

#define DRAWS_MAX 64u

static bool is_flush(const struct cmd_spec *spec)
{
    return spec->opcode == OP_FLUSHALL || spec->opcode == OP_FLUSHDB;
}

/* A workspace is flushed in slices, and a slot that moves key by key has no one owner. */
bool across_covers(const struct conn *c, const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    bool is_alone = !(c->flags & (CONN_MULTI | CONN_TXN)) && c->last_spec->id == spec->id;
    bool scans = !is_alone && !(c->flags & CONN_TXN);
    if (c->worker->map->marks_count > 0) return false;
    if (spec->spread == SPREAD_CURSOR || workspace_is_bound(c))
        return spec->txn == IN_TXN_LISTING && scans;
    return spec->txn == IN_TXN_LISTING || is_flush(spec) ||
           (is_alone ? spec->opcode == OP_SWAPDB : spec->spread == SPREAD_ANY);
}

/* ---- The coordinator's side, on its fiber */

void all__claim(struct attempt *a)
{
    uint64_t layout = peer__layout(a->map);
    const struct bytes argument = bytes_view(&layout, sizeof layout);
    a->replies_early = false;
    EACH_OWNER (g, a->map)
        steps__queue(a, slotmap_first_slot(a->map, g),
                     &(struct item){.kind = ITEM_ALL, .argc = 1, .argv = &argument}, NULL, NULL);
}

/* With a hash tag in its pattern, a script's SCAN may also run in place, and so has the cursors of
 * that one node. */
static void scan(struct attempt *a, const struct request *rq, struct reply *reply)
{
    struct scan_step step = {.slot = route__slot_of_listing(BYTES_LIT(""), rq)};
    bool is_whole = step.slot == NO_SLOT || !(a->item_flags & ITEM_IN_SCRIPT);
    const char *error = is_whole ? cluster_scan__step(a->map, rq, &a->arena, &step) : NULL;
    uint64_t cursor;
    if (!is_whole && a->map->level >= LEVEL_0_4 &&
        num_parse_u64(rq->argv[spec_cursor_at(rq->spec)], &cursor) &&
        !cursor_is_of_slot(cursor, step.slot))
        error = ERR_CURSOR_OF_OTHER_SLOT;
    if (error != NULL) {
        reply_error(reply, error);
        return;
    }
    struct proxy_job *j = command__gather(a, is_whole ? replies__scan : replies__first, 1, reply);
    j->cursor = step.cursor;
    command__gather_from(
        a, j, step.slot,
        command__call(rq, reply->proto, is_whole ? step.argv : rq->argv, rq->argc));
}

void all__run(struct attempt *a, const struct request *rq, struct reply *reply)
{
    all__claim(a);
    if (rq->spec->spread == SPREAD_CURSOR) {
        scan(a, rq, reply);
        return;
    }
    struct proxy_job *j =
        command__gather(a, route__merge_of(rq->spec), a->map->groups_count, reply);
    EACH_OWNER (g, a->map)
        command__gather_from(a, j, slotmap_first_slot(a->map, g),
                             command__call(rq, reply->proto, rq->argv, rq->argc));
}

/* ---- A group's side, while all its shards are held */

static void list(struct worker *w, const struct draft *d, const struct request *rq,
                 struct reply *reply)
{
    struct buf wire = {.tag = MEM_REPLY};
    struct reply committed = {.out = &wire, .proto = reply->proto};
    int64_t keys = 0;
    if (draft_has_flushed(d, rq->key.db)) {
        if (rq->spec->spread == SPREAD_CURSOR)
            reply_raw(&committed, BYTES_LIT("*2\r\n$1\r\n0\r\n"));
        (rq->spec->spread == SPREAD_EVERY_SUM ? reply_i64 : reply_array)(&committed, 0);
    } else if (rq->spec->spread == SPREAD_EVERY_SUM && !(rq->access & ACCESS_SCOPED)) {
        bool *foreign = proxy_foreign_slots(w);
        EACH_SHARD (i, shards_all())
            keys += (int64_t)(db_count(d->shard[i]->ks, rq->key.db) -
                              db_count_in(d->shard[i]->ks, rq->key.db, foreign));
        mem_free(MEM_REPLY, foreign, SLOT_COUNT);
        shard_count_call(&w->shard.cmd_stats[rq->spec->id], 0, 0);
        reply_i64(&committed, keys);
    } else {
        dispatch_run_held(&w->cross, rq, &committed);
    }
    if (committed.errored || d->written == 0)
        reply_raw(reply, buf_bytes(&wire));
    else
        draft_list_keys(d, rq, buf_bytes(&wire), reply);
    buf_free(&wire);
}

static bool is_own(const struct worker *w, struct bytes key)
{
    return w->map->group_of[slot_of_key(key)] == w->map->nodes[w->map_me].group;
}

/* Draws committed keys, and replies the first that the draft has left alone. Returns false if there
 * are too few of those, and has then replied nothing. */
static bool draw_key(struct worker *w, const struct draft *d, const struct request *rq,
                     struct reply *reply)
{
    struct buf wire = {.tag = MEM_REPLY};
    uint64_t keys = 0;
    bool has_drawn = false;
    EACH_SHARD (i, draft_has_flushed(d, rq->key.db) ? 0 : shards_all())
        keys += db_count(d->shard[i]->ks, rq->key.db);
    for (uint32_t i = 0; !has_drawn && i < DRAWS_MAX && keys > 4 * (uint64_t)d->keys; i++) {
        wire.len = 0;
        dispatch_run_held(&w->cross, rq, &(struct reply){.out = &wire, .proto = 2});
        if (command__is_null(&wire)) break;
        struct db_key key = db_key(rq->key.db, command__text(&wire));
        has_drawn = is_own(w, key.name) && !draft_has_written(d, &key);
        if (has_drawn) reply_bulk(reply, key.name);
    }
    buf_free(&wire);
    return has_drawn;
}

/* Replies a random one of all the keys that the draft sees. */
static void pick_from_list(struct worker *w, const struct draft *d, const struct request *rq,
                           struct reply *reply)
{
    const struct bytes argv[] = {BYTES_LIT("KEYS"), BYTES_LIT("*")};
    struct request keys = *rq;
    struct buf wire = {.tag = MEM_REPLY};
    struct bytes picked = {0};
    keys.spec = commands_by_own_name("keys");
    keys.argv = argv;
    keys.argc = COUNT_OF(argv);
    list(w, d, &keys, &(struct reply){.out = &wire, .proto = 2});
    struct resp_value listed = command__parse(&w->args, &wire);
    for (uint32_t i = 0, found = 0; i < listed.count; i++)
        if (is_own(w, listed.items[i].text) && rng_below(&w->shard.rng, ++found) == 0)
            picked = listed.items[i].text;
    if (wire.data[0] == '-')
        reply_raw(reply, buf_bytes(&wire));
    else if (picked.data != NULL)
        reply_bulk(reply, picked);
    else
        reply_null(reply);
    buf_free(&wire);
}

bool all__answer(struct worker *w, struct draft *d, const struct request *rq, struct reply *reply)
{
    if (rq->spec->spread == SPREAD_ANY) {
        if (!draw_key(w, d, rq, reply)) pick_from_list(w, d, rq, reply);
        return true;
    }
    if (!(rq->spec->flags & CMD_WRITE)) {
        list(w, d, rq, reply);
        return true;
    }
    const char *error = migration_moving[w->index] ? migration_refuses_script(w, rq) : NULL;
    if (error != NULL) reply_errorf(reply, "ERR %s", error);
    EACH_SHARD (i, shards_all())
        if (reply->errored ||
            (d->shard[i]->engines != NULL && engines_refuse(d->shard[i], rq, reply)))
            return false;
    shard_count_call(&w->shard.cmd_stats[rq->spec->id], 0, 0);
    struct exec x = {
        .argv = rq->argv, .argc = rq->argc, .reply = reply, .databases = w->shard.databases};
    int64_t a, b;
    if (is_flush(rq->spec) && db_args_of_flush(&x))
        draft_flush(d, rq->spec->opcode == OP_FLUSHALL ? -1 : rq->key.db);
    else if (!is_flush(rq->spec) && db_args_of_swap(&x, &a, &b))
        draft_swap(d, (uint8_t)a, (uint8_t)b);
    else
        return is_flush(rq->spec); /* The groups can differ in their number of databases. */
    reply_ok(reply);
    return true;
}
