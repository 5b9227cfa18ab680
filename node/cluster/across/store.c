/* node/cluster/across/store.c: this node's parts of transactions: their claims, drafts and records. It is
 * the host of the state machine in cluster/commit. Each shard has a table of the parts that are
 * named by its slots. The calling thread holds all shards of the part. */
#include "engines/temporal/temporal.h"
#include "node/cluster/across/across_priv.h"
#include "node/cluster/migration/migration.h"
#include "node/requests/dispatch/ask.h"
#include "node/requests/dispatch/barrier.h"
#include "node/requests/dispatch/claims.h"
#include "node/requests/txn/txn.h"
#include "shard/base/log.h"
#include "shard/db/reserved.h"
#include "shard/exec/replay.h"
#include "shard/journal/part_record.h"
#include "shard/types/str.h"

static_assert((int)COMMIT_PREPARED == PART_PREPARED && (int)COMMIT_APPLIED == PART_APPLIED &&
                  sizeof(struct commit_id) == PART_ID_BYTES,
              "readers of the WAL must agree on the records");

#define LOCKS_CAP_MIN 8192u /* Requests for other keys then seldom have to search the table. */

/* A record's name is RESERVED_PREFIX, a hash tag and the id. Its value is a version byte, the
 * stage, the peers as a chunk, and for PREPARED an item for each effect. */
struct record_name {
    uint8_t bytes[sizeof RESERVED_PREFIX - 1 + 4 + sizeof(struct commit_id)];
};

static struct part *part_of(struct commit_part *p)
{
    return container_of(p, struct part, commit);
}

static struct commit_table *table_of(const struct part *p)
{
    return &store__of(p->commit.slot)->table;
}

/* ---- Records */

static uint16_t tag_of_slot[SLOT_COUNT];

/* CRC16 maps the strings of two bytes onto all its values, so each slot has four such tags. */
static void find_tags(void)
{
    for (uint32_t tag = 0; tag <= UINT16_MAX; tag++) {
        const uint8_t name[] = {'{', (uint8_t)tag, (uint8_t)(tag >> 8), '}'};
        if (name[1] != '}' && name[2] != '}')
            tag_of_slot[slot_of_key(bytes_view(name, sizeof name))] = (uint16_t)tag;
    }
}

static struct db_key record_key_of(struct commit_id id, uint16_t slot, struct record_name *out)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    (void)pthread_once(&once, find_tags);
    const uint8_t tag[] = {'{', (uint8_t)tag_of_slot[slot], (uint8_t)(tag_of_slot[slot] >> 8), '}'};
    memcpy(out->bytes, RESERVED_PREFIX, sizeof RESERVED_PREFIX - 1);
    memcpy(out->bytes + sizeof RESERVED_PREFIX - 1, tag, sizeof tag);
    memcpy(out->bytes + sizeof out->bytes - sizeof id, &id, sizeof id);
    struct db_key key = db_key(RESERVED_DB, bytes_view(out->bytes, sizeof out->bytes));
    assert(key.slot == slot);
    return key;
}

bool store__apply(const struct db_key *key, uint32_t opcode, const struct bytes *args,
                  uint32_t argc)
{
    struct shard *s = store__shard(key->slot);
    (void)slab_use(s->slab);
    return shard_apply_admitted(s, (struct journal_record){.args = args,
                                                           .argc = argc,
                                                           .opcode = opcode,
                                                           .slot = key->slot,
                                                           .db = key->db,
                                                           .log = (uint16_t)s->index,
                                                           .logs = (uint16_t)s->count});
}

/* Stores a record, or deletes it if `value` is empty. */
static void put_record(struct commit_id id, uint16_t slot, struct bytes value)
{
    struct record_name name;
    struct db_key key = record_key_of(id, slot, &name);
    bool ok = store__apply(&key, value.len > 0 ? OP_SET : OP_DEL, (struct bytes[]){key.name, value},
                           value.len > 0 ? 2 : 1);
    /* Only the allocator can fail. Going on would announce a record that does not exist. */
    assert(ok);
}

static void add_effect(void *value, const struct db_key *key, uint32_t opcode,
                       const struct bytes *args, uint32_t argc)
{
    assert(opcode <= UINT8_MAX);
    wire__add_item(
        value, &(struct item){.kind = (uint8_t)opcode, .db = key->db, .argc = argc, .argv = args});
}

static void store_record(const struct part *p)
{
    struct buf value = {.tag = MEM_CLUSTER};
    const uint8_t head[] = {PART_RECORD_VERSION, (uint8_t)p->commit.stage};
    buf_add(&value, head, sizeof head);
    wire__add_chunk(&value, buf_bytes(&p->commit.peers));
    if (p->commit.stage == COMMIT_PREPARED) draft_each_effect(&p->draft, add_effect, &value);
    put_record(p->commit.id, p->commit.slot, buf_bytes(&value));
    buf_free(&value);
}

struct stored { /* A copy of a record. Its stage is COMMIT_OPEN if it cannot be read. */
    struct buf value;
    struct commit_id id;
    uint16_t slot;
    enum commit_stage stage;
    struct bytes peers, effects;
};

static struct stored read_record(const struct record_name *name)
{
    char digits[NUM_I64_TEXT_MAX];
    struct db_key key = db_key(RESERVED_DB, bytes_view(name->bytes, sizeof name->bytes));
    struct stored s = {.value.tag = MEM_CLUSTER, .slot = key.slot};
    memcpy(&s.id, name->bytes + sizeof name->bytes - sizeof s.id, sizeof s.id);
    (void)slab_use(store__shard(key.slot)->slab);
    const struct record *r = db_find(store__shard(key.slot)->ks, &key);
    if (r != NULL && record_type(r) == VALUE_STRING) buf_add_bytes(&s.value, str_view(r, digits));
    if (s.value.len < 2 || s.value.data[0] != PART_RECORD_VERSION) return s;
    s.effects = bytes_view(s.value.data + 2, s.value.len - 2);
    if (wire__take_chunk(&s.effects, &s.peers) && s.peers.len >= sizeof(uint16_t))
        s.stage = s.value.data[1];
    return s;
}

static inline bool has_record(const struct part *p)
{
    struct record_name name;
    struct db_key key = record_key_of(p->commit.id, p->commit.slot, &name);
    return db_peek(store__shard(key.slot)->ks, &key) != NULL;
}

static bool apply_record(struct commit_id id, uint16_t slot)
{
    struct arena *arena = &worker_self()->args;
    struct arena_mark mark = arena_mark(arena);
    struct record_name name;
    struct db_key key = record_key_of(id, slot, &name);
    struct stored s = read_record(&name);
    bool ok = s.stage == COMMIT_PREPARED;
    for (struct item e; wire__take_item(&s.effects, arena, &e); arena_rewind(arena, mark)) {
        EACH_SHARD (i, draft_is_about_all_keys(e.kind) ? shards_all() : 0) {
            (void)slab_use(node.workers[i]->shard.slab);
            draft_apply_to_all_keys(&node.workers[i]->shard, &(struct db_key){.db = e.db}, e.kind,
                                    e.argv, e.argc);
        }
        if (draft_is_about_all_keys(e.kind)) continue;
        key = db_key(e.db, e.argv[0]);
        assert(store__shard(key.slot)->tx.admitted); /* A crash must keep all effects or none. */
        ok &= store__apply(&key, e.kind, e.argv, e.argc);
    }
    buf_free(&s.value);
    return ok;
}

/* ---- Claims */

static struct commit_claim claim_of_key(const struct db_key *key)
{
    return (struct commit_claim){key->hash, key->slot, key_locks_scope(key->name)};
}

static struct commit_claim wide_claim_of(const struct part *p)
{
    return (struct commit_claim){key_locks_wide(p->scope), p->commit.slot, p->scope};
}

static bool has_wide_claim(const struct part *p, const struct db_key *key)
{
    return p->claims_all && (p->scope == 0 || p->scope == key_locks_scope(key->name));
}

bool store__is_locked(const struct part *p, const struct db_key *key)
{
    const struct key_locks *locks = &store__shard(key->slot)->locks;
    /* Parts that only read leave one lock, and looking each key up would miss the cache. */
    if (locks->count == 1 && key_locks_has(locks, claim_of_presence(0))) return false;
    return key_locks_hold(locks, key->hash, key->name) &&
           (p == NULL || !(has_wide_claim(p, key) || key_locks_has(&p->own, key->hash)));
}

void store__claim(struct part *p, const struct db_key *key)
{
    p->shards |= shard_bit(store__shard(key->slot)->index);
    if (p->peeks || key_locks_has(&p->own, key->hash)) return;
    assert_slow(worker_holds(worker_self()) & shard_bit(store__shard(key->slot)->index));
    assert(has_wide_claim(p, key) ||
           !key_locks_claim(&store__shard(key->slot)->locks, key->hash, key->name));
    p->claimed |= shard_bit(store__shard(key->slot)->index);
    key_locks_add(&p->own, key->hash, LOCK_CLAIM);
    commit_claim(table_of(p), &p->commit, claim_of_key(key));
}

void store__claim_all(struct part *p)
{
    assert(store__rival(p->scope, p) == NULL && worker_holds(worker_self()) == shards_all());
    p->claims_all = true;
    claims_end_gap(p->scope);
    if (p->scope == 0) store.awaits_gap = false;
    commit_claim(table_of(p), &p->commit, wide_claim_of(p));
}

static bool works_in(const struct part *p, uint32_t scope)
{
    if (scope == 0) return true;
    if (p->scope != 0) return p->scope == scope;
    EACH_IN (const struct commit_claim, claim, &p->commit.claims)
        if (claim->scope == scope) return true;
    return p->claims_all;
}

const struct part *store__rival(uint32_t scope, const struct part *except)
{
    const struct part *oldest = NULL;
    EACH_PART(other)
    {
        const struct part *p = part_of(other);
        if (p == except || !works_in(p, scope)) continue;
        if (oldest == NULL || p->since_ms < oldest->since_ms) oldest = p;
    }
    return oldest;
}

bool across_has_part_of(uint64_t mono_ms)
{
    const struct part *oldest = store__rival(0, NULL);
    return oldest != NULL && oldest->since_ms <= mono_ms;
}

bool across_threatens(const struct draft *d)
{
    if (claims.parts == 0 || !draft_has_predicates(d)) return false;
    EACH_PART(other)
    {
        const struct part *p = part_of(other);
        if (&p->draft != d && other->stage <= COMMIT_PREPARED &&
            (p->commit.is_inherited || draft_is_threatened_by(d, &p->draft)))
            return true;
    }
    return false;
}

/* A key that was only peeked at has no name here. It need not meet its workspace's wide claim, whose
 * part also claims each key that it writes. */
static bool claim_unless_locked(void *part, const struct db_key *key)
{
    /* Without a claim, nothing has kept the key's slot here. */
    if (store__is_locked(part, key) ||
        (((struct part *)part)->peeks && !migration_is_stable(worker_self(), key->slot)))
        return false;
    store__claim(part, key);
    return true;
}

bool store__claim_draft(struct part *p)
{
    return draft_each_key(&p->draft, claim_unless_locked, p);
}

bool store__has_written_claims(const struct part *p)
{
    return p->commit.writes && p->layout == 0 && !draft_has_predicates(&p->draft) &&
           draft_count_if_all_written(&p->draft) == p->own.count;
}

void store__set_pending(struct part *p, bool on)
{
    struct store_shard *s = store__of(p->commit.slot);
    if (on == (p->pending != 0)) return;
    assert(on ? p->newer == NULL : *store__pending_in(p->scope) > 0);
    *store__pending_in(p->scope) += on ? 1 : UINT32_MAX;
    if (on) p->older = s->newest;
    *(p->older != NULL ? &p->older->newer : &s->oldest) = on ? p : p->newer;
    *(p->newer != NULL ? &p->newer->older : &s->newest) = on ? p : p->older;
    p->pending = on ? ++store.last_pending : 0;
    s->first_pending = s->oldest != NULL ? s->oldest->pending : 0;
    if (!on) claims_wake();
}

static void set_lock(struct shard *s, uint64_t hash, bool on)
{
    if (on)
        key_locks_add(&s->locks, hash, LOCK_CLAIM);
    else
        shard_unlock_key(s, hash, LOCK_CLAIM);
}

static bool is_wide(struct commit_claim claim)
{
    return claim.hash == key_locks_wide(claim.scope);
}

static void lock_wide(uint64_t hash, bool on)
{
    assert(on || store.wide_claims > 0);
    store.wide_claims += on ? 1 : UINT32_MAX;
    EACH_SHARD (i, shards_all()) {
        node.workers[i]->shard.locks.wide += on ? 1 : UINT32_MAX;
        set_lock(&node.workers[i]->shard, hash, on);
    }
}

static void host_lock(struct commit_table *t, struct commit_claim claim, bool on)
{
    struct shard *s = store__shard(claim.slot);
    (void)t;
    if (is_wide(claim)) {
        lock_wide(claim.hash, on);
        return;
    }
    s->locks.cap_min = LOCKS_CAP_MIN;
    set_lock(s, claim.hash, on);
    set_lock(s, claim_of_slot(claim.scope, claim.slot), on);
    if (claim.scope != 0) set_lock(s, claim_of_presence(claim.scope), on);
}

/* A part locks the hash of no key for as long as it exists, so that no flush deletes its record. */
static void set_presence(const struct part *p, bool on)
{
    struct shard *s = store__shard(p->commit.slot);
    assert(on ? store.is_primary : claims.parts > 0);
    claims.parts += on ? 1 : UINT32_MAX;
    s->locks.cap_min = LOCKS_CAP_MIN;
    set_lock(s, claim_of_presence(0), on);
    if (p->scope != 0) set_lock(s, claim_of_presence(p->scope), on);
}

static void mark_in_doubt(struct commit_claim claim, bool on)
{
    struct shard *s = store__shard(claim.slot);
    EACH_SHARD (i, is_wide(claim) ? shards_all() : shard_bit(s->index))
        set_lock(&node.workers[i]->shard, claim_in_doubt(claim.hash), on);
    set_lock(s, claim_in_doubt(claim_of_slot(claim.scope, claim.slot)), on);
}

static void set_doubt(struct part *p, bool on)
{
    if (p->is_in_doubt == on) return;
    p->is_in_doubt = on;
    claims.in_doubt += on ? 1 : UINT32_MAX;
    if (on && !p->commit.is_released && p->commit.claims.len > 0)
        buf_add_bytes(&p->doubted, buf_bytes(&p->commit.claims));
    EACH_IN (const struct commit_claim, claim, &p->doubted)
        mark_in_doubt(*claim, on);
    if (!on) buf_free(&p->doubted);
    /* An unlock wakes the requests that already wait, so that they are refused too. */
    EACH_SHARD (i, p->shards) {
        key_locks_add(&node.workers[i]->shard.locks, 0, LOCK_CLAIM);
        shard_unlock_key(&node.workers[i]->shard, 0, LOCK_CLAIM);
    }
}

void store__note_doubt(struct part *p)
{
    if (p->is_in_doubt) return;
    log_warning("cluster",
                "a transaction across nodes has been unfinished for ten seconds, because "
                "another primary does not answer. CLUSTER TRANSACTIONS lists it");
    set_doubt(p, true);
    claims_wake();
}

/* ---- The host of the state machine */

/* A listing without claims could see a pipeline's later write on one node before its earlier one. */
static bool meets_pipeline(const struct part *p)
{
    if (!p->peeks || !draft_has_predicates(&p->draft)) return false;
    EACH_PART(other)
    if (other->stage == COMMIT_OPEN && part_of(other)->pending != 0 &&
        works_in(part_of(other), p->scope))
        return true;
    return false;
}

static bool host_is_valid(struct commit_table *t, struct commit_part *commit)
{
    struct part *p = part_of(commit);
    struct reply reply = {.out = &store__refusal, .proto = 2};
    (void)t;
    assert(commit->stage == COMMIT_OPEN && !commit->is_inherited && store__refusal.len == 0);
    if (across_threatens(&p->draft) || meets_pipeline(p) ||
        (p->layout != 0 && p->layout != peer__layout(worker_self()->map)))
        return false;
    return store__claim_draft(p) && txn_fits_quota(&p->draft, &reply) &&
           draft_may_commit(&p->draft, &reply);
}

static void host_write(struct commit_table *t, struct commit_part *commit, uint32_t what)
{
    struct part *p = part_of(commit);
    struct slab *own = slab_use(NULL);
    struct cross logs = {.mask = 0};
    (void)t;
    if (what & (COMMIT_STORE | COMMIT_ERASE))
        logs.mask |= shard_bit(store__shard(commit->slot)->index);
    if (what & COMMIT_EFFECTS) logs.mask |= p->commit.is_inherited ? p->shards : p->draft.written;
    if (what & COMMIT_AFTER_READS) logs.mask |= p->draft.shards;
    if (what & COMMIT_AFTER_CLAIMS) logs.mask |= p->claims_all ? shards_all() : p->claimed;
    assert((logs.mask & ~worker_holds(worker_self())) == 0 && store.is_primary);
    assert(!(what & COMMIT_EFFECTS) || (commit->stage >= COMMIT_DECIDED && !commit->is_released));
    assert(!(what & COMMIT_EFFECTS) || !commit->is_inherited || p->pending != 0);
    assert_slow(has_record(p) == ((what & COMMIT_ERASE) != 0));
    if ((what & COMMIT_ERASE) && commit->stage != COMMIT_DECIDED)
        outcome__remember(commit->id, what & COMMIT_EFFECTS ? COMMIT_COMMITTED : COMMIT_ABORTED);
    EACH_SHARD (i, logs.mask)
        logs.shard[i] = &node.workers[i]->shard;
    cross_tx_begin(&logs, node_txid(worker_self()));
    temporal_fix_time(p->time_ms);
    if ((what & COMMIT_EFFECTS) && !(p->commit.is_inherited ? apply_record(commit->id, commit->slot)
                                                            : draft_apply(&p->draft, false)))
        log_warning(
            "cluster",
            "a transaction across nodes was applied in part: the allocator refused a value");
    /* A record that is erased with the effects is stored once more. That tells readers of the WAL
     * which transaction the effects belong to (shard/journal/part_record.h). */
    if ((what & COMMIT_STORE) || what == (COMMIT_EFFECTS | COMMIT_ERASE)) store_record(p);
    if (what & COMMIT_ERASE) put_record(commit->id, commit->slot, BYTES_LIT(""));
    temporal_fix_time(0);
    cross_tx_end(&logs);
    store__set_pending(p, commit->stage == COMMIT_PREPARED);
    if ((what & COMMIT_EFFECTS) && (p->draft.documents > 1 || p->commit.is_inherited))
        ask_note_commit();
    (void)slab_use(own);
}

static void host_announce(struct commit_table *t, struct commit_part *commit)
{
    struct part *p = part_of(commit);
    (void)t;
    assert((p->shards & ~worker_holds(worker_self())) == 0 && commit->stage >= COMMIT_DECIDED);
    set_doubt(p, false);
    draft_announce(&p->draft);
    draft_discard(&p->draft);
}

static bool host_is_awaited(struct commit_table *t, struct commit_part *commit)
{
    const struct part *p = container_of(commit, struct part, commit);
    (void)t;
    if (p->has_run)
        return false; /* Its claims hide writes that others have yet to catch up with. */
    EACH_IN (const struct commit_claim, claim, &commit->claims)
        if (claims.met_ms[claim->slot % COUNT_OF(claims.met_ms)] >= p->since_ms) return true;
    return p->claims_all || (p->pending != 0 && p->pending <= store.last_awaited);
}

static void host_mark(struct commit_table *t, uint16_t slot)
{
    struct slab *own = slab_use(NULL);
    (void)t;
    shard_tx_begin(store__shard(slot), 0, 0);
    put_record((struct commit_id){0}, slot, BYTES_LIT("-"));
    put_record((struct commit_id){0}, slot, BYTES_LIT(""));
    shard_tx_end(store__shard(slot));
    (void)slab_use(own);
}

static void host_free(struct commit_table *t, struct commit_part *commit)
{
    struct part *p = part_of(commit);
    (void)t;
    assert(commit->is_released && commit->claims.len == 0);
    set_doubt(p, false);
    draft_discard(&p->draft);
    EACH_SHARD (i, p->shards)
        draft_collect(&node.workers[i]->shard);
    set_presence(p, false);
    store__set_pending(p, false);
    key_locks_free(&p->own);
    mem_free(MEM_CLUSTER, p, sizeof *p);
    if (migration_moving[worker_self()->index]) migration_wake();
}

static const struct commit_host host = {host_is_valid, host_write,      host_mark, host_lock,
                                        host_announce, host_is_awaited, host_free};
struct across_store store;
_Thread_local struct buf store__refusal = {.tag = MEM_CLUSTER};

void store__init(void)
{
    EACH_STORE(s) s->table.host = &host;
}

/* ---- Creating parts */

static struct part *part_new(struct worker *w, struct commit_id id, uint16_t slot,
                             struct bytes scope)
{
    struct part *p = mem_alloc(MEM_CLUSTER, sizeof *p);
    *p = (struct part){
        .commit = {.id = id, .slot = slot, .claims.tag = MEM_CLUSTER, .peers.tag = MEM_CLUSTER},
        .draft = txn_empty_draft(w, scope),
        .scope = key_locks_scope(scope),
        .gaps_asked = claims.gaps_asked,
        .doubted.tag = MEM_CLUSTER,
        .shards = shard_bit(store__shard(slot)->index),
        .since_ms = reactor_mono_ms(&w->shard.reactor)};
    p->draft.is_part = true;
    set_presence(p, true);
    recover__note_part(slot);
    return p;
}

struct part *store__open(struct worker *w, const struct head *h, struct bytes scope)
{
    struct part *p = part_new(w, h->id, h->slot, scope);
    p->peeks = h->flags & HEAD_PEEKS;
    p->draft.is_alone = !p->peeks;
    p->draft.now_ms = w->shard.run.now_ms;
    commit_open(table_of(p), &p->commit, p->since_ms);
    return p;
}

static void add_claims(struct part *p, const struct item *effect)
{
    struct commit_claim claim = wide_claim_of(p);
    if (draft_is_about_all_keys(effect->kind)) {
        if (!p->claims_all) buf_add(&p->commit.claims, &claim, sizeof claim);
        p->claims_all = true;
        p->shards = shards_all();
        return;
    }
    for (uint32_t i = 0; i < (effect->kind == OP_DEL ? effect->argc : 1); i++) {
        struct db_key key = db_key(effect->db, effect->argv[i]);
        claim = claim_of_key(&key);
        p->shards |= shard_bit(store__shard(key.slot)->index);
        buf_add(&p->commit.claims, &claim, sizeof claim);
    }
}

static void rebuild(const struct record_name *name)
{
    struct worker *w = worker_self();
    struct arena_mark mark = arena_mark(&w->args);
    struct stored s = read_record(name);
    if (s.stage == COMMIT_PREPARED || s.stage == COMMIT_DECIDED) {
        struct part *p = part_new(w, s.id, s.slot, BYTES_LIT(""));
        p->commit.stage = s.stage;
        p->commit.writes = true;
        buf_add_bytes(&p->commit.peers, s.peers);
        for (struct item e; wire__take_item(&s.effects, &w->args, &e); arena_rewind(&w->args, mark))
            add_claims(p, &e);
        commit_rebuild(table_of(p), &p->commit);
        store__set_pending(p, s.stage == COMMIT_PREPARED);
    }
    buf_free(&s.value);
}

static void note_name(void *names, struct record *r)
{
    if (key_is_reserved(RESERVED_DB, record_key(r)) &&
        record_key(r).len == sizeof(struct record_name))
        buf_add_bytes(names, record_key(r));
}

static void list_records(struct buf *names)
{
    for (uint32_t i = 0; i < node.shards; i++) {
        const struct keyspace *ks = node.workers[i]->shard.ks;
        if (db_count(ks, RESERVED_DB) == 0) continue;
        for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
            db_slot_each(ks, RESERVED_DB, (uint16_t)slot, note_name, names);
    }
}

void store__reset(bool is_primary)
{
    assert(workers_are_paused());
    struct slab *own = slab_use(worker_self()->shard.slab);
    struct buf names = {.tag = MEM_CLUSTER};
    EACH_STORE(s) commit_clear(&s->table);
    assert(claims.parts == 0 && claims.in_doubt == 0 && store.wide_claims == 0);
    EACH_STORE(s) assert(s->oldest == NULL && s->table.unconfirmed == 0 && s->table.inherited == 0);
    store.is_primary = is_primary;
    if (is_primary) list_records(&names);
    EACH_IN (const struct record_name, name, &names)
        rebuild(name);
    buf_free(&names);
    (void)slab_use(own);
}

static bool has_id(struct bytes ids, struct commit_id id)
{
    for (size_t at = 0; at + sizeof id <= ids.len; at += sizeof id)
        if (memcmp(ids.data + at, &id, sizeof id) == 0) return true;
    return false;
}

static bool finish_record(struct commit_id id, uint16_t slot)
{
    struct cross logs = {.mask = shards_all()};
    EACH_SHARD (i, logs.mask)
        logs.shard[i] = &node.workers[i]->shard;
    cross_tx_begin(&logs, node_txid(worker_self()));
    bool ok = apply_record(id, slot);
    put_record(id, slot, BYTES_LIT(""));
    cross_tx_end(&logs);
    return ok;
}

bool store__finish(struct bytes committed, struct buf *decided, uint32_t *prepared)
{
    assert(workers_are_paused());
    struct slab *own = slab_use(NULL);
    struct buf names = {.tag = MEM_CLUSTER};
    bool ok = true;
    list_records(&names);
    EACH_IN (const struct record_name, name, &names) {
        struct stored s = read_record(name);
        buf_free(&s.value);
        if (s.stage == COMMIT_DECIDED) buf_add(decided, &s.id, sizeof s.id);
        if (s.stage != COMMIT_PREPARED) continue;
        if (has_id(committed, s.id))
            ok &= finish_record(s.id, s.slot);
        else
            ++*prepared;
    }
    buf_free(&names);
    (void)slab_use(own);
    return ok;
}

void across_loaded(struct worker *w)
{
    if (!config.cluster_enabled || !barrier_begin(w)) return;
    store__reset(true);
    barrier_end();
}

bool across_holds_slot(uint16_t slot)
{
    EACH_STORE(s) if (commit_holds_slot(&s->table, slot)) return true;
    return store.wide_claims > 0;
}

bool across_may_leak(bool names_no_key)
{
    EACH_STORE(s) if (commit_may_leak(&s->table, names_no_key)) return true;
    return false;
}

bool across_is_settled(void)
{
    EACH_STORE(s) if (!commit_is_settled(&s->table)) return false;
    return true;
}
