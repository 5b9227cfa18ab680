/* A command of a transaction runs, unchanged, in a sandbox: a shard with an empty keyspace and no
 * WAL. The transaction's copies of the command's keys are *mounted* (inserted) there for that one
 * command, and a tap collects the effects that it would have logged. */
#include "engines/queue/queue.h"
#include "engines/search/version.h"
#include "engines/txn/draft_priv.h"
#include "engines/workspace/workspace.h"
#include "shard/base/arena_steps.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/aside.h"
#include "shard/exec/cross.h"
#include "shard/exec/engines.h"
#include "shard/exec/links.h"
#include "shard/exec/long_names.h"
#include "shard/exec/rename.h"
#include "shard/exec/tap.h"
#include "shard/types/engine_value.h"
#include "shard/types/value_walk.h"

/* A value up to this size is copied whole on first use. That takes a few µs and makes reads of it
 * repeatable. */
#define SMALL_BYTES 8192u
#define RECORD_OVERHEAD_BYTES 64u
#define STEPS_PER_ARGUMENT 16u /* Passing over the effect of another key is one step. */

struct sandbox {
    struct shard shard;
    struct shard_shared shared;
    struct shard_tap tap;
    struct draft *draft; /* If NULL, effects and events are not collected. */
    /* Takes the statistics of helpers. It is indexed by command id, like shard.cmd_stats. */
    struct shard_cmd_stats *uncounted;
    uint32_t uncounted_count;
    const struct saved_args *renamed; /* The latest OP_RENAME that was kept. */
    bool strayed;                     /* The command wrote a key that it did not name. */
};

struct command {
    struct draft *draft;
    const struct request *rq;
    struct reply *reply;
    struct txn_key **keys; /* The keys that are placed in the sandbox for this command. */
    uint32_t count, room;
    struct cross *sandboxes;
    struct origin origin;
    bool is_repeated; /* redo.c is running the command again. */
};

/* ---- Keeping a command's effects and events. */

static void keep_effect(struct shard_tap *tap, const struct journal_head *head, bool joined,
                        const struct bytes *args, uint32_t argc)
{
    struct sandbox *b = container_of(tap, struct sandbox, tap);
    struct txn_key *k = NULL;
    (void)joined;
    if (b->draft == NULL || argc == 0) return;
    for (uint32_t i = head->opcode == OP_DEL ? argc : 1; i-- > 0;) {
        struct db_key key = db_key(head->db, args[i]);
        k = draft__find(b->draft, &key);
        b->strayed |= k == NULL || !k->mounted;
        if (b->strayed) return;
        if (!k->written) b->draft->documents += search_covers(k->overlay->shard, &key);
        k->written = true;
        if (head->opcode == OP_DEL || head->opcode == OP_SET) k->kind = COPY_WHOLE;
    }
    struct saved_args *effect = draft__save(b->draft, &k->overlay->effects, args, argc);
    effect->key = k;
    effect->opcode = head->opcode;
    if (head->opcode == OP_RENAME) b->renamed = effect;
    k->overlay->log_bytes += effect->bytes + k->key.name.len + RECORD_OVERHEAD_BYTES;
    b->draft->written |= UINT64_C(1) << b->shard.index;
}

static void keep_event(void *ctx, const struct exec_event *e)
{
    struct sandbox *b = ctx;
    struct txn_key *k = b->draft != NULL ? draft__find(b->draft, &e->key) : NULL;
    if (k == NULL || b->draft->is_silent) return;
    struct saved_args *saved =
        draft__save(b->draft, &k->overlay->events, e->fields.first, e->fields.count);
    saved->key = k;
    saved->cls = e->cls;
    saved->event = e->name;
}

static void report_notable(struct shard *s, const struct request *rq, uint64_t duration_ns,
                           uint64_t reply_bytes)
{
    struct shard *origin = s->origin;
    if (origin->on_notable != NULL && s->cmd_stats == origin->cmd_stats &&
        shard_is_notable(origin->shared, rq, duration_ns, reply_bytes))
        origin->on_notable(origin, rq, duration_ns, reply_bytes);
}

/* ---- sandboxes */

static bool has_mounted(const struct exec *x, struct bytes name)
{
    const struct sandbox *b = container_of(x->shard, struct sandbox, shard);
    struct db_key key = db_key(x->key.db, name);
    return b->draft != NULL && draft_is_mounted(b->draft, &key);
}

static bool is_interactive(const struct exec *x)
{
    const struct sandbox *b = container_of(x->shard, struct sandbox, shard);
    return b->draft != NULL && b->draft->is_interactive;
}

static struct sandbox *sandbox_new(struct shard *origin)
{
    uint64_t payer = account_enter(0); /* It stays for all workspaces. */
    struct sandbox *b = mem_zalloc(MEM_EXEC, sizeof *b);
    struct shard *s = &b->shard;
    links_txn_has = has_mounted;
    queue_is_in_txn = is_interactive;
    b->tap.record = keep_effect;
    /* Keep reads from deleting expired keys, as on a replica, because they may see the committed
     * values and not copies. */
    b->shared.key_holds = 1;
    s->origin = origin;
    s->shared = &b->shared;
    s->ks = keyspace_new(DATABASES_MAX);
    s->slab = origin->slab;
    s->index = origin->index;
    s->count = origin->count;
    s->databases = origin->databases;
    s->engines = origin->engines;
    s->by_opcode = origin->by_opcode;
    s->opcodes = origin->opcodes;
    s->on_event = keep_event;
    s->on_event_ctx = b;
    s->on_notable = report_notable;
    arena_init_shared(&s->scratch);
    rng_seed_random(&s->rng);
    shard_tap_add(s, &b->tap);
    (void)account_enter(payer);
    return b;
}

void sandbox__free(struct sandbox *b)
{
    keyspace_free(b->shard.ks);
    arena_free(&b->shard.scratch);
    for (uint32_t i = 0; i < b->uncounted_count; i++)
        mem_free(MEM_NODE, b->uncounted[i].latency,
                 b->uncounted[i].latency != NULL ? sizeof(struct stat_histogram) : 0);
    mem_free(MEM_EXEC, b->uncounted, b->uncounted_count * sizeof *b->uncounted);
    mem_free(MEM_EXEC, b, sizeof *b);
}

static void stop_counting(struct shard *s, const struct cmd_spec *spec)
{
    struct sandbox *b = container_of(s, struct sandbox, shard);
    size_t had = b->uncounted_count * sizeof *b->uncounted,
           needs = (spec->id + 1u) * sizeof *b->uncounted;
    if (needs > had) {
        b->uncounted = mem_resize(MEM_EXEC, b->uncounted, had, needs);
        memset((uint8_t *)b->uncounted + had, 0, needs - had);
        account_disown(b->uncounted, needs);
        b->uncounted_count = spec->id + 1u;
    }
    s->cmd_stats = b->uncounted;
}

static struct shard *enter(struct draft *d, struct shard *origin)
{
    struct engine_state *e = engine_state_on(origin, &txn_engine);
    if (e->sandbox == NULL) e->sandbox = sandbox_new(origin);
    struct sandbox *b = e->sandbox;
    b->draft = d;
    b->shared.string_bytes_max = origin->shared->string_bytes_max;
    b->shared.hll_sparse_max = origin->shared->hll_sparse_max;
    b->shared.script_ms_max = origin->shared->script_ms_max;
    b->shared.has_old_members = origin->shared->has_old_members;
    b->shard.events = origin->events;
    b->shard.cmd_stats = origin->cmd_stats;
    b->shard.reactor.wall_us = (d->now_ms != 0 ? d->now_ms : origin->run.now_ms) * 1000;
    shard_begin_iteration(&b->shard);
    b->shard.run.in_script = d->is_in_script;
    return &b->shard;
}

/* Returns false if the command wrote a key that it did not name. */
static bool leave(struct shard *s)
{
    struct sandbox *b = container_of(s, struct sandbox, shard);
    if (s->cmd_stats != s->origin->cmd_stats) s->stats = (struct shard_stats){.commands = 0};
    stat_bump(&s->origin->stats.commands, s->stats.commands);
    stat_bump(&s->origin->stats.hits, s->stats.hits);
    stat_bump(&s->origin->stats.misses, s->stats.misses);
    s->stats = (struct shard_stats){.commands = 0};
    if (!b->strayed) return true;
    (void)slab_use(s->slab);
    keyspace_free(s->ks);
    s->ks = keyspace_new(DATABASES_MAX);
    b->strayed = false;
    return false;
}

/* ---- keys */

bool sandbox__exchange(const struct txn_key *k, struct record **r)
{
    struct keyspace *ks = k->overlay->engine->sandbox->shard.ks;
    struct db_entry entry;
    db_open(ks, &k->key, &entry);
    struct record *was = entry.record;
    entry.record = *r;
    if (!db_commit(ks, &k->key, &entry)) return false;
    *r = was;
    return true;
}

int64_t sandbox__mounted_bytes(const struct txn_key *k)
{
    const struct record *r = db_peek(k->overlay->engine->sandbox->shard.ks, &k->key);
    return r != NULL ? (int64_t)value_bytes(r) : 0;
}

bool sandbox__apply(void *overlay, const struct db_key *key, uint32_t opcode,
                    const struct bytes *args, uint32_t argc)
{
    struct sandbox *b = ((struct overlay *)overlay)->engine->sandbox;
    struct draft *d = b->draft;
    b->draft = NULL;
    bool ok = draft__apply(&b->shard, key, opcode, args, argc);
    b->draft = d;
    return ok;
}

bool sandbox__repeat_effects(struct txn_key *k, uint64_t *steps)
{
    const struct saved_args *e = k->partial.renamed;
    for (e = e != NULL ? e->next : k->overlay->effects.first; e != NULL; e = e->next) {
        *steps += e->key == k ? STEPS_PER_ARGUMENT * e->argc : 1;
        if (e->key == k && !sandbox__apply(k->overlay, &k->key, e->opcode, e->argv, e->argc))
            return false;
    }
    return true;
}

/* Replays the effects made on a key's partial copy onto its new whole copy. */
static bool repeat_effects(struct txn_key *k)
{
    if (!sandbox__exchange(k, &k->copy)) return false;
    bool ok = sandbox__repeat_effects(k, &(uint64_t){0});
    return sandbox__exchange(k, &k->copy) && ok;
}

static void recount(struct draft *d, struct txn_key *k)
{
    int64_t bytes = k->copy != NULL ? (int64_t)value_bytes(k->copy) : 0;
    d->bytes += bytes - k->bytes;
    draft__set_copy_bytes(k, bytes);
}

/* Returns the stored value that a copy of the key builds on. */
static struct record *base_of(const struct txn_key *k)
{
    if (k->partial.renamed == NULL) return draft__stored(k);
    return k->partial.renamed->key->stale ? NULL : draft__stored(k->partial.renamed->key);
}

/* Returns a whole copy with the key's effects so far, or NULL if memory runs out. */
static struct record *try_whole_copy(struct txn_key *k, const struct record *stored)
{
    struct record *old = k->copy;
    k->copy = value_try_copy(stored, k->key.name);
    bool ok = k->copy != NULL && (!k->written || repeat_effects(k));
    struct record *whole = k->copy;
    k->copy = old;
    if (!ok && whole != NULL) exec_free_copy(&(struct exec){.shard = k->overlay->shard}, whole);
    return ok ? whole : NULL;
}

/* A failure leaves the key as it was, because later commands still read it. */
static bool copy_whole(const struct command *c, struct txn_key *k, const struct record *stored)
{
    const struct saved_args *renamed = k->partial.renamed;
    struct record *whole = NULL;
    if (stored != NULL) {
        int64_t more = (int64_t)value_bytes(stored) - k->bytes;
        if (!draft__fits(c->draft, more > 0 ? (size_t)more : 0, c->reply)) return false;
        if ((whole = try_whole_copy(k, stored)) == NULL) {
            shard_reply_refused(c->reply, RC_NOMEM);
            return false;
        }
    }
    draft__drop_copy(k);
    k->partial.renamed = renamed;
    k->kind = COPY_WHOLE;
    k->copy = whole;
    recount(c->draft, k);
    return true;
}

static void watch(struct txn_key *k, const struct record *stored)
{
    k->watched = true;
    k->was_absent = stored == NULL;
    k->stored_bytes = stored != NULL ? value_bytes(stored) : 0;
    k->type_before = (uint8_t)(stored != NULL ? record_type(stored) : VALUE_NONE);
    if (stored != NULL) k->due_ms = draft__due_ms(stored, k->overlay->shard->run.now_ms);
}

/* Some edits can copy all that their value shares with the stored one. Without room for that, the
 * limits are checked before the command as well as after it. Returns false after an error reply. */
static bool may_edit_shared(const struct command *c, const struct txn_key *k,
                            const struct record *stored)
{
    const struct cmd_spec *spec = c->rq->spec;
    const struct engine_type *type = engine_type_by_id(record_type(stored));
    bool forks = k->kind == COPY_NONE && type != NULL && type->edit_may_copy_all &&
                 !(spec->flags & CMD_NO_VALUE);
    return !forks || c->draft->has_no_limit || value_walk_may_copy(value_bytes(stored)) ||
           draft__fits(c->draft, value_bytes(stored), c->reply);
}

/* Copies as much as the command needs, or begins a loan. Returns false after an error reply. */
static bool copy(const struct command *c, struct txn_key *k, const struct record *stored)
{
    if (!k->watched) watch(k, stored);
    if (k->kind == COPY_PARTIAL && (k->stale || stored == NULL)) {
        draft__reply_conflict(k->overlay, c->reply, "key", k->key.name, "has changed");
        return false;
    }
    /* Nobody changes the keys of a part, so it copies even a small value only if it has to. */
    bool needs_none = c->draft->is_part &&
                      ((c->rq->spec->flags & CMD_READONLY) || c->rq->spec->copy == COPIES_NOTHING);
    if (stored == NULL || (value_bytes(stored) <= SMALL_BYTES && !needs_none))
        return copy_whole(c, k, stored);
    if (k->kind == COPY_NONE && (c->rq->spec->flags & CMD_READONLY)) return true;
    if (!may_edit_shared(c, k, stored)) return false;
    struct shard *home = c->sandboxes->home;
    if (partial__prepare(c->draft, k, stored, c->rq, home->run.now_ms)) return true;
    if (!loan__prepare(c->draft, k, stored, c->rq, home->run.now_ms))
        return copy_whole(c, k, stored);
    if (loan__begin(k, &home->scratch)) return true;
    shard_reply_refused(c->reply, RC_NOMEM);
    return false;
}

static void note_mounted(struct command *c, struct txn_key *k)
{
    if (c->count == c->room) {
        c->room = 2 * c->room + 4;
        struct txn_key **keys =
            arena_alloc(&c->sandboxes->home->scratch, c->room * sizeof(struct txn_key *));
        c->keys = c->count > 0 ? memcpy(keys, c->keys, c->count * sizeof(struct txn_key *)) : keys;
    }
    c->keys[c->count++] = k;
}

static bool mount(struct command *c, uint8_t db, struct bytes name)
{
    struct db_key key = db_key(db, name);
    struct txn_key *k = draft__key(c->draft, &key, c->reply);
    struct record *stored = NULL;
    if (k == NULL || k->mounted) return k != NULL;
    if (k->redo.has_failed) {
        draft__reply_conflict(k->overlay, c->reply, "key", k->key.name, "has changed");
        return false;
    }
    if (k->kind != COPY_WHOLE) {
        bool loads = draft__is_offloaded(k);
        if (loads && !draft__affords_loads(c->draft, c->draft->loaded_bytes, c->reply))
            return false;
        stored = base_of(k);
        if (loads && stored != NULL) c->draft->loaded_bytes += value_bytes(stored);
        if (!copy(c, k, stored)) return false;
    }
    k->mounted = k->loan != NULL || sandbox__exchange(k, k->kind == COPY_NONE ? &stored : &k->copy);
    if (k->mounted)
        note_mounted(c, k);
    else
        shard_reply_refused(c->reply, RC_NOMEM);
    return k->mounted;
}

/* Mounts a key that is linked to k. One that the command cannot reach is skipped, and links_reach()
 * later gives the command the reason. */
static bool mount_beside(struct command *c, const struct txn_key *k, struct bytes name)
{
    uint16_t slot = slot_of_key(name);
    if (links_need_one_slot != NULL && *links_need_one_slot && slot != k->key.slot) return true;
    return !(c->sandboxes->mask >> slot_shard(slot, c->sandboxes->count) & 1) ||
           mount(c, k->key.db, name);
}

/* Mounts the keys that k's value links to, and those that a command would create together with
 * k. The linked keys of a guest are on its own node. */
static bool mount_linked(struct command *c, const struct txn_key *k)
{
    if (k->is_guest) return true;
    struct arena *arena = &c->sandboxes->home->scratch;
    const struct record *r = db_peek(k->overlay->engine->sandbox->shard.ks, &k->key);
    const struct engine_value *v = r != NULL && record_is_engine(r) ? engine_value_of(r) : NULL;
    struct bytes name, *names;
    uint32_t count = r == NULL && links_companions != NULL
                         ? links_companions(c->rq->spec, k->key.name, arena, &names)
                         : 0;
    bool ok = true;
    for (uint32_t i = 0; ok && i < count; i++)
        ok = mount_beside(c, k, names[i]);
    for (uint32_t i = 0; ok && v != NULL && v->type->link != NULL && v->type->link(v, i, &name);
         i++)
        ok = mount_beside(c, k, scope_add(scope_of(k->key.name), name, arena));
    return ok;
}

static void unmount(const struct command *c, struct txn_key *k)
{
    struct record *stored = NULL;
    (void)slab_use(k->overlay->shard->slab);
    k->mounted = false;
    if (k->loan != NULL) {
        loan__end(k);
    } else {
        /* Only inserts can fail. */
        (void)sandbox__exchange(k, k->kind == COPY_NONE ? &stored : &k->copy);
        if (k->kind == COPY_PARTIAL && !c->reply->errored) partial__correct(k, c->rq, c->reply);
    }
    if (k->kind == COPY_PARTIAL && !k->written) draft__drop_copy(k);
    recount(c->draft, k);
}

bool draft_is_mounted(const struct draft *d, const struct db_key *key)
{
    const struct txn_key *k = draft__find(d, key);
    return k != NULL && k->mounted;
}

/* ---- Running one command. */

/* Returns false for most commands that redo__keep() would refuse, which saves reading the CPU clock. */
static bool may_be_kept(const struct command *c)
{
    return c->count == 1 && !c->keys[0]->redo.is_ruled_out &&
           (c->keys[0]->was_absent || c->keys[0]->type_before > VALUE_STREAM);
}

/* Returns the database that a MOVE or COPY writes to. For any other command, and for a number that the
 * command will refuse, it returns the request's own. */
static uint8_t target_db_of(const struct request *rq, uint32_t databases)
{
    uint32_t at = rq->spec->traits & TRAIT_DB_ARGUMENT ? 2 : 0;
    int64_t db;
    for (uint32_t i = 3; (rq->spec->traits & TRAIT_DB_OPTION) && i + 1 < rq->argc; i++)
        if (bytes_is(rq->argv[i], "DB")) at = ++i;
    bool is_valid = at != 0 && num_parse_i64(rq->argv[at], &db) && db >= 0 && db < databases;
    return is_valid ? (uint8_t)db : rq->key.db;
}

/* Mounts a key as if the command had these further flags and needed that much of the value. */
static bool mount_as(struct command *c, struct bytes name, uint32_t flags, enum cmd_copy need)
{
    const struct request *rq = c->rq;
    struct request role = *rq;
    struct cmd_spec spec = *rq->spec;
    spec.flags |= flags;
    spec.copy = (uint8_t)need;
    role.spec = &spec;
    c->rq = &role;
    bool ok = mount(c, rq->key.db, name);
    c->rq = rq;
    return ok;
}

/* Mounts a key of a command like SINTERSTORE or BITOP, which only reads its sources and never reads
 * its target. `at` has the positions of the keys, of which the target is the first. */
static bool mount_to_store(struct command *c, const uint32_t *at, uint32_t count, uint32_t i)
{
    const struct request *rq = c->rq;
    bool is_source = i > 0;
    for (uint32_t other = 1; !is_source && other < count; other++)
        is_source = bytes_equal(rq->argv[at[0]], rq->argv[at[other]]);
    return mount_as(c, rq->argv[at[i]], i > 0 || count == 1 ? CMD_READONLY : 0,
                    !is_source && count > 1 ? COPIES_NOTHING : rq->spec->copy);
}

/* The values of engines may be linked to other keys. */
static bool is_large_and_plain(const struct draft *d, const struct db_key *key)
{
    const struct record *r = db_peek(d->shard[slot_shard(key->slot, d->shard[0]->count)]->ks, key);
    return r != NULL && !record_is_engine(r) && (record_is_cold(r) || value_bytes(r) > SMALL_BYTES);
}

/* RENAME never reads its target. An unwritten source is not copied either, if the commit can move it:
 * within a shard, and in a cluster under one hash tag, which holds at a second site too. */
static bool mount_to_rename(struct command *c)
{
    const struct request *rq = c->rq;
    struct db_key from = db_key(rq->key.db, rq->argv[1]), to = db_key(rq->key.db, rq->argv[2]);
    uint32_t shards = c->sandboxes->count;
    bool is_near = links_need_one_slot != NULL && *links_need_one_slot
                       ? from.slot == to.slot && slot_has_tag(from.name) && slot_has_tag(to.name)
                       : slot_shard(from.slot, shards) == slot_shard(to.slot, shards);
    bool moves = is_near && is_large_and_plain(c->draft, &from) &&
                 !draft_has_written(c->draft, &from) && to.name.len <= USUAL_NAME_BYTES;
    bool ok =
        mount_as(c, from.name, 0, moves ? COPIES_NOTHING : COPIES_VALUE) &&
        mount_as(c, to.name, 0, is_large_and_plain(c->draft, &to) ? COPIES_NOTHING : COPIES_VALUE);
    rename_is_drafted = ok && moves && c->keys[0]->kind == COPY_PARTIAL;
    return ok;
}

static void finish_rename(struct txn_key *from, struct txn_key *to)
{
    const struct record *replaced = draft__stored(to);
    const struct partial moved = from->partial;
    from->partial = to->partial;
    draft__drop_copy(from);
    from->kind = COPY_WHOLE;
    to->kind = COPY_PARTIAL;
    to->partial = moved;
    to->partial.renamed = to->overlay->engine->sandbox->renamed;
    to->partial.growth = (int64_t)value_bytes(draft__stored(from)) - to->bytes -
                         (replaced != NULL ? (int64_t)value_bytes(replaced) : 0);
}

/* Returns false if the command did not run. */
static bool run_mounted(struct command c)
{
    struct shard *home = c.sandboxes->home;
    struct arena_mark mark = arena_mark(&home->scratch);
    struct request rq = *c.rq;
    uint32_t *at = arena_alloc(&home->scratch, rq.argc * sizeof *at);
    uint32_t count = spec_key_positions(rq.spec, rq.argv, rq.argc, at);
    uint8_t target_db = target_db_of(&rq, home->databases);
    int64_t known = c.draft->keys;
    bool ok = true, sorts = rq.spec->any_key != NULL;
    if (sorts && count == 2) { /* SORT names its target last. */
        at[0] = at[1];
        at[1] = 1;
    }
    bool stores = (rq.spec->acl & (ACL_SET | ACL_SORTEDSET | ACL_GEO | ACL_BITMAP)) &&
                  rq.spec->key_specs_count > 1 && (rq.spec->key_specs[0].flags & KEY_OW);
    bool renames = (rq.spec->acl & ACL_KEYSPACE) && rq.spec->key_specs_count == 2 &&
                   (rq.spec->key_specs[0].flags & KEY_DELETE) && rq.argc == 3;
    if (renames) ok = mount_to_rename(&c);
    for (uint32_t i = 0; ok && !renames && i < count; i++)
        ok = stores || sorts ? mount_to_store(&c, at, count, i)
                             : mount(&c, i == 0 ? rq.key.db : target_db, rq.argv[at[i]]);
    if (ok && (rq.spec->traits & TRAIT_DB_ARGUMENT)) ok = mount(&c, target_db, rq.argv[1]);
    bool follows =
        rq.spec->spread == SPREAD_SCRIPT || links_are_followed(rq.spec, rq.argv, rq.argc);
    for (uint32_t i = 0, named = c.count; ok && follows && i < named; i++)
        ok = mount_linked(&c, c.keys[i]);
    rq.key = db_key(rq.key.db, rq.argv[sorts ? 1 : count > 0 ? at[0] : 0]);
    (void)slab_use(home->slab);
    if (ok && !c.is_repeated && may_be_kept(&c)) c.origin.cpu_ns = clock_thread_cpu_ns();
    (void)graph_take_timing_bytes();
    if (ok) shard_run(home, &rq, c.reply);
    for (uint32_t i = 0; i < c.count; i++)
        unmount(&c, c.keys[i]);
    if (rename_is_drafted && c.keys[0]->written) finish_rename(c.keys[0], c.keys[1]);
    rename_is_drafted = false;
    for (uint32_t i = 0; !c.is_repeated && i < c.count; i++)
        if (ok && may_be_kept(&c))
            redo__keep(c.draft, c.keys[i], c.rq, &c.origin, c.reply);
        else
            redo__rule_out(c.draft, c.keys[i]);
    /* A claim guards a key that is absent, so a script can look at a million of them. */
    if (c.draft->is_alone && c.count == 1 && c.draft->keys > known)
        draft__forget_absent(c.draft, c.keys[0]);
    arena_rewind(&home->scratch, mark);
    return ok;
}

/* `earlier` is NULL unless the command is run again. */
static bool run(struct draft *d, uint64_t shards, const struct request *rq,
                const struct origin *earlier, struct reply *reply)
{
    struct shard *first = d->shard[__builtin_ctzll(shards)];
    bool several = (shards & (shards - 1)) != 0, writes = !(rq->spec->flags & CMD_READONLY);
    struct cross sandboxes = {.count = first->count,
                              .mask = shards,
                              .home_ms = first->run.now_ms,
                              .others_ms = first->run.now_ms};
    struct slab *own = slab_use(first->slab);
    size_t start = reply->out->len;
    EACH_SHARD (i, sandboxes.mask)
        sandboxes.shard[i] = enter(d, d->shard[i]);
    EACH_SHARD (i, d->is_helper ? sandboxes.mask : 0)
        stop_counting(sandboxes.shard[i], rq->spec);
    sandboxes.home = sandboxes.shard[first->index];
    if (several) sandboxes.home->run.cross = &sandboxes;
    struct rng *rng = &sandboxes.home->rng, live_rng = *rng;
    struct command c = {
        .draft = d,
        .rq = rq,
        .reply = reply,
        .sandboxes = &sandboxes,
        .origin = {.now_ms = first->run.now_ms, .rng = live_rng, .reply_start = start},
        .is_repeated = earlier != NULL};
    if (earlier != NULL) {
        sandboxes.home->run.now_ms = earlier->now_ms;
        *rng = earlier->rng;
    }
    /* A helper that reads may be all that runs of a command which needs memory. */
    bool stands_in = d->is_helper && (rq->spec->flags & CMD_READONLY);
    uint32_t grows = d->allows_oom ? 0 : stands_in ? CMD_DENYOOM : rq->spec->flags & CMD_DENYOOM;
    bool ran = draft__fits(d, rq->wire_bytes, reply) && shard_admit(first, grows, 0, reply);
    aside_begin();
    ran = ran && run_mounted(c);
    aside_end();
    if (earlier != NULL) *rng = live_rng;
    bool stayed = true;
    sandboxes.home->run.cross = NULL;
    EACH_SHARD (i, sandboxes.mask)
        stayed &= leave(sandboxes.shard[i]);
    (void)slab_use(own);
    d->flags |= rq->spec->spread == SPREAD_SCRIPT ? CMD_DENYOOM : grows;
    d->may_grow |= writes && !workspace_runs_when_full(rq->spec);
    /* A small command can make a large copy. */
    bool fits =
        d->has_no_limit || (ran && writes ? draft__fits(d, 0, &(struct reply){.muted = true})
                                          : d->bytes <= txn_settings.bytes_max);
    d->has_run = ran && stayed && fits;
    if (stayed && fits) return ran && !(writes && reply->errored);
    reply->out->len = start;
    if (draft__fits(d, 0, reply))
        reply_error(reply, stayed
                               ? ERR_BUDGET
                               : "ERR inside TXN a command may write only the keys that it names");
    return false;
}

bool sandbox__run_again(struct draft *d, const struct request *rq, const struct origin *origin,
                        struct reply *reply)
{
    return run(d, UINT64_C(1) << slot_shard(rq->key.slot, d->shard[0]->count), rq, origin, reply);
}

/* A sandbox has no history, and the commit measures only keys and images. So a workspace's removal of
 * elements is judged by the stored history, as outside a transaction. */
static bool outgrows_history(const struct draft *d, uint64_t shards, const struct request *rq,
                             struct reply *reply)
{
    if (!(rq->access & ACCESS_SCOPED) ||
        (rq->spec->flags & (CMD_WRITE | CMD_DENYOOM)) != CMD_WRITE ||
        (rq->spec->acl & ACL_KEYSPACE) || spec_key_specs(rq->spec) == 0)
        return false;
    uint32_t own = request_has_key(rq) ? slot_shard(rq->key.slot, d->shard[0]->count) : 0;
    const struct shard *s = d->shard[shards >> own & 1 ? own : (uint32_t)__builtin_ctzll(shards)];
    return s->engines != NULL && engines_refuse(s, rq, reply);
}

/* A copy that others' writes have outdated is made anew first, if its commands can be run again. A
 * partial copy would be unusable otherwise. */
bool draft_run(struct draft *d, uint64_t shards, const struct request *rq, struct reply *reply)
{
    if (!d->is_part) d->loaded_bytes = 0;
    if (shards != 0 && outgrows_history(d, shards, rq, reply)) return d->has_run = false;
    if (request_has_key(rq)) {
        struct db_key key = db_key(rq->key.db, rq->argv[rq->spec->keys.first]);
        struct txn_key *k = draft__find(d, &key);
        if (k != NULL && k->kind != COPY_NONE && k->changed && redo__is_possible(k))
            redo__run(d, k);
    }
    return run(d, shards, rq, NULL, reply);
}

bool draft_try(struct draft *d, uint64_t shards, const struct request *rq, struct reply *reply)
{
    return draft_run(d, shards, rq, reply) || d->has_run;
}

bool sandbox__copy_whole(struct draft *d, struct txn_key *k, struct reply *reply)
{
    assert(k->written && k->kind == COPY_PARTIAL);
    struct shard *s = enter(d, k->overlay->shard);
    const struct record *stored = base_of(k);
    bool ok = !k->stale && stored != NULL;
    if (!ok) draft__reply_conflict(k->overlay, reply, "key", k->key.name, "has changed");
    ok = ok && copy_whole(&(struct command){.draft = d, .reply = reply}, k, stored);
    return leave(s) && ok;
}

bool sandbox__may_push(struct draft *d, const struct saved_args *push, struct reply *reply)
{
    const struct txn_key *k = push->key;
    struct shard *s = enter(d, k->overlay->shard);
    struct exec x = s->run;
    (void)slab_use(s->slab);
    struct record *queue = k->written && k->kind == COPY_WHOLE ? k->copy : draft__stored(k);
    /* A queue's partial copy differs from the stored value only in its TTL and in acknowledged messages. */
    if (k->kind == COPY_PARTIAL && record_expired(k->copy, draft__passed_ms(k->overlay)))
        queue = NULL;
    if (!sandbox__exchange(k, &queue)) {
        shard_reply_refused(reply, RC_NOMEM);
        return false;
    }
    s->events = 0;
    x.spec = d->queues->push;
    x.argv = push->argv;
    x.argc = push->argc;
    x.key = k->key;
    x.reply = reply;
    bool ok = d->queues->may_push(&x, (int64_t)k->pushes - 1 - partial__acknowledged(k));
    return sandbox__exchange(k, &queue) && ok;
}
