/* node/data/replication/psync/apply.c: runs a primary's commands and WAL records on worker 0, with
 * all shards paused (see apply.h). It accepts only writes and publishes, and refuses the rest. */
#include "node/data/replication/psync/apply.h"

#include <stdio.h>

#include "node/core/commands.h"
#include "node/data/persistence/import/import.h"
#include "node/requests/dispatch/dispatch.h"
#include "node/requests/pubsub/channels.h"
#include "shard/base/log.h"
#include "shard/base/memory/veto.h"
#include "shard/db/cold.h"
#include "shard/exec/engine_key.h"
#include "shard/exec/links.h"
#include "shard/exec/replay.h"
#include "shard/journal/record.h"

#define REPLY_KEEP_BYTES (64u << 10)

static _Atomic uint64_t refusals;
static char refusal[200];

uint64_t apply_refusals(void)
{
    return atomic_load(&refusals);
}

const char *apply_last_refusal(void)
{
    return refusal;
}

static enum rc refuse(const struct worker *w, enum rc rc, struct bytes name, struct bytes why)
{
    assert(w->index == 0 && rc != RC_OK);
    atomic_fetch_add(&refusals, 1);
    (void)snprintf(refusal, sizeof refusal, "%.*s is refused: %.*s",
                   (int)(name.len < 40 ? name.len : 40), (const char *)name.data,
                   (int)(why.len < 140 ? why.len : 140), (const char *)why.data);
    return rc;
}

struct request apply_prepare(uint8_t db, const struct bytes *argv, uint32_t argc)
{
    struct request rq = {
        .argv = argv, .argc = argc, .key = {.db = db}, .access = ACCESS_NO_TOUCH | ACCESS_FOREIGN};
    const struct cmd_spec *spec = import_find_internal(argv[0]);
    if (spec == NULL) spec = commands_find(argv[0]);
    size_t bytes = 0;
    char name[32];
    /* rename-command applies to clients only, so try the original name. */
    if (spec == NULL && argv[0].len < sizeof name) {
        (void)snprintf(name, sizeof name, "%.*s", (int)argv[0].len, (const char *)argv[0].data);
        spec = commands_by_own_name(name);
    }
    if (spec != NULL && spec->subs != NULL)
        spec = argc > 1 ? commands_find_sub(spec, argv[1]) : NULL;
    if (spec == NULL || !spec_fits_arity(spec, argc)) return rq;
    for (uint32_t i = 0; i < argc; i++)
        bytes += argv[i].len + 16;
    rq.wire_bytes = (uint32_t)(bytes < UINT32_MAX ? bytes : UINT32_MAX);
    rq.spec = spec;
    if (spec->keys.first > 0 && (uint32_t)spec->keys.first < argc)
        rq.key = db_key(db, argv[spec->keys.first]);
    return rq;
}

bool apply_has_room(void)
{
    assert(workers_are_paused());
    if (atomic_load(&node.shared.refusing) != 0) return false;
    for (uint32_t i = 0; i < node.shards; i++) {
        const struct shard *s = &node.workers[i]->shard;
        if (s->journal != NULL && (s->wal_failed || journal_behind(s->journal))) return false;
    }
    return true;
}

static bool stamps_consumers(const struct cmd_spec *spec)
{
    return (spec->acl & ACL_STREAM) && spec->opcode != OP_XADD && spec->opcode != OP_XTRIM;
}

static void run_on_its_shard(struct worker *w, const struct request *rq, int64_t now_ms,
                             struct reply *reply)
{
    struct cross *all = &w->cross;
    struct shard *s = all->shard[slot_shard(rq->key.slot, all->count)];
    int64_t own_ms = all->home_ms;
    if (unlikely(stamps_consumers(rq->spec))) {
        const struct record *r = db_peek(s->ks, &rq->key);
        if (now_ms < own_ms) now_ms = own_ms;
        if (r != NULL && record_expired(r, now_ms)) now_ms = record_expire_ms(r) - 1;
    }
    all->home_ms = all->others_ms = now_ms;
    s->ticks = w->shard.ticks;
    veto_begin_exemption();
    bool makes_room = db_begin_making_room(s->ks, &rq->key);
    cross_run_on(all, s->index, rq, reply, false);
    if (unlikely(makes_room)) db_end_making_room();
    veto_end_exemption();
    w->shard.ticks = s->ticks;
    all->home_ms = all->others_ms = s->run.now_ms = own_ms;
}

static void set_time(struct cross *all, int64_t now_ms)
{
    all->home_ms = all->others_ms = now_ms;
    for (uint32_t i = 0; i < all->count; i++)
        all->shard[i]->run.now_ms = now_ms;
}

static void run_on_all(struct worker *w, const struct request *rq, int64_t now_ms,
                       struct reply *reply)
{
    assert(__builtin_popcountll(w->cross.mask) == (int)node.shards);
    struct cross *all = &w->cross;
    int64_t own_ms = all->home_ms;
    bool alone = !all->in_tx;
    set_time(all, now_ms);
    if (alone) cross_tx_begin(all, node_txid(w));
    dispatch_run_held(all, rq, reply);
    if (alone) cross_tx_end(all);
    set_time(all, own_ms);
}

static bool has_one_key(const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    if (spec->keys.first <= 0 || (spec->flags & CMD_MOVABLE_KEYS)) return false;
    if ((spec->flags & CMD_LINKED) && links_cross_shards) return false;
    return spec->keys.first == spec->keys.last || rq->argc == 2;
}

/* Returns true for a command that changes data; apart from publishing, a primary may send
 * nothing else. CMD_MAY_REPLICATE admits PFCOUNT, which stores its estimate. */
static bool changes_data(const struct cmd_spec *spec)
{
    return spec->run != NULL && spec->spread != SPREAD_SCRIPT && !(spec->flags & CMD_ADMIN) &&
           (spec->flags & (CMD_WRITE | CMD_MAY_REPLICATE));
}

enum rc apply_request(struct worker *w, const struct request *rq, int64_t now_ms)
{
    assert_slow(w->index == 0 && workers_are_paused());
    static struct buf said = {.tag = MEM_NODE};
    struct reply reply = {.out = &said, .proto = 2};
    said.len = 0;
    buf_shrink(&said, REPLY_KEEP_BYTES);
    if (unlikely(rq->spec == NULL || !changes_data(rq->spec))) {
        if (rq->spec != NULL && channel_run_in_script(&w->shard, rq, &reply)) return RC_OK;
        return refuse(w, RC_INVALID, rq->argv[0], BYTES_LIT("Moon has no such write command"));
    }
    if (has_one_key(rq))
        run_on_its_shard(w, rq, now_ms, &reply);
    else
        run_on_all(w, rq, now_ms, &reply);
    if (likely(!reply.errored)) return RC_OK;
    bool passing = memcmp(said.data, "-OOM", 4) == 0 || memcmp(said.data, "-MIS", 4) == 0;
    return refuse(w, passing ? RC_NOMEM : RC_INVALID, rq->argv[0],
                  bytes_view(said.data + 1, said.len - 3));
}

enum rc apply_words(struct worker *w, uint8_t db, const struct bytes *argv, uint32_t argc)
{
    struct request rq = apply_prepare(db, argv, argc);
    return apply_request(w, &rq, 0);
}

/* ---- WAL records sent by a Moon primary */

enum rc apply_record(struct worker *w, struct journal_record u)
{
    assert(w->index == 0 && workers_are_paused());
    struct buf why;
    enum rc rc = RC_OK;
    bool alone = !w->cross.in_tx;
    buf_init(&why, MEM_NODE);
    if (alone) cross_tx_begin(&w->cross, node_txid(w));
    for (uint32_t i = 0; i < node.shards && rc == RC_OK; i++) {
        struct shard *s = w->cross.shard[i];
        if (u.slot != JOURNAL_SLOT_ALL && slot_shard(u.slot, node.shards) != i) continue;
        struct slab *own = slab_use(s->slab);
        u.log = (uint16_t)i;
        u.logs = (uint16_t)node.shards;
        rc = shard_apply(s, &u, &why);
        (void)slab_use(own);
    }
    if (alone) cross_tx_end(&w->cross);
    if (rc != RC_OK) {
        buf_addf(&why, " (%s)", rc_text(rc));
        rc =
            refuse(w, rc == RC_NOMEM ? rc : RC_INVALID, BYTES_LIT("a WAL record"), buf_bytes(&why));
    }
    buf_free(&why);
    return rc;
}

/* Validates a record, because the replay code trusts its input. A keyspace record must affect a
 * single key and have the arguments that its command needs. */
static bool is_well_formed(const struct shard *s, const struct journal_record *u)
{
    if (u->engine != 0) return u->slot < SLOT_COUNT || u->slot == JOURNAL_SLOT_ALL;
    const struct cmd_spec *spec = u->opcode < s->opcodes ? s->by_opcode[u->opcode] : NULL;
    if (u->opcode == OP_EFFECT) spec = &engine__effect_spec;
    return spec != NULL && u->argc >= 3 && u->slot == slot_of_key(u->args[0]) &&
           spec->keys.first == spec->keys.last &&
           u->argc + 1 >= (uint32_t)(spec->arity < 0 ? -spec->arity : spec->arity);
}

enum rc apply_encoded_record(struct worker *w, struct bytes encoded)
{
    assert(workers_are_paused());
    struct journal_record_raw raw = {.bytes = 0};
    struct bytes arg;
    struct buf args;
    buf_init(&args, MEM_NODE);
    bool whole = journal_record_decode(encoded.data, encoded.len, &raw) == RC_OK;
    while (whole && journal_record_arg(&raw.args, &arg))
        buf_add(&args, &arg, sizeof arg);
    struct journal_record u = {.args = (const void *)args.data,
                               .argc = (uint32_t)(args.len / sizeof arg),
                               .opcode = raw.opcode,
                               .slot = raw.slot,
                               .db = raw.db,
                               .engine = raw.engine};
    enum rc rc = whole && raw.args.len == 0 && is_well_formed(&w->shard, &u)
                     ? apply_record(w, u)
                     : refuse(w, RC_INVALID, BYTES_LIT("a WAL record"), BYTES_LIT("it is damaged"));
    buf_free(&args);
    return rc;
}
