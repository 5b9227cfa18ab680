/* Replays WAL records by running the commands of the same names: into an empty shard at startup,
 * and into a serving replica (replay.h). It runs on the thread that holds the shard.
 *
 * A record about all slots, such as FLUSHDB, covers the slots of the WAL that it is in. A
 * replica with a different number of shards holds only some of those slots on each shard, and
 * its own WAL must say which. So it wraps the record in OP_SOME. The first argument, { opcode
 * u16, { log u16, logs u16 } … }, names the WALs that those slots came from. */
#include "shard/exec/replay.h"

#include "shard/base/log.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/memory/veto.h"
#include "shard/db/cold.h"
#include "shard/exec/compaction.h"
#include "shard/exec/engine_key.h"
#include "shard/exec/engines.h"
#include "shard/exec/exec_priv.h"
#include "shard/exec/rename.h"
#include "shard/exec/shard.h"
#include "shard/journal/record.h"
#include "shard/types/str.h"

/* The maximum length of a replica chain in which each node has a different number of shards. */
#define PARTS_MAX 8u

/* ---- Deciding which slots a record about all slots covers */

bool exec__is_meant(const struct exec *x, uint16_t slot)
{
    if (slot_shard(slot, x->replay_logs) != x->replay_log) return false;
    for (uint32_t i = 0; i < x->parts_count; i++)
        if (slot_shard(slot, x->parts[i].logs) != x->parts[i].log) return false;
    return true;
}

/* Tells whether the record covers any of this shard's slots or, with `all`, every one of them. */
static bool means(const struct exec *x, bool all)
{
    if (x->replay_logs == x->shards && x->parts_count == 0) return x->replay_log == x->shard_index;
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot += SLOT_BLOCK)
        if (slot_shard((uint16_t)slot, x->shards) == x->shard_index &&
            exec__is_meant(x, (uint16_t)slot) != all)
            return !all;
    return all;
}

bool exec__means_all(const struct exec *x)
{
    return means(x, true);
}

void exec__log_some(struct exec *x, uint8_t db, enum opcode op, const struct bytes *args,
                    uint32_t argc)
{
    struct bytes *all = arena_alloc(x->scratch, (argc + 1) * sizeof *all);
    uint16_t slots[1 + 2 * (PARTS_MAX + 1)] = {(uint16_t)op, x->replay_log, x->replay_logs};
    for (uint32_t i = 0; i < x->parts_count; i++) {
        slots[3 + 2 * i] = x->parts[i].log;
        slots[4 + 2 * i] = x->parts[i].logs;
    }
    all[0] = bytes_view(slots, (3 + 2 * x->parts_count) * sizeof *slots);
    if (argc > 0) memcpy(all + 1, args, argc * sizeof *args);
    exec_log_all(x, db, OP_SOME, all, argc + 1);
}

/* ---- Turning a WAL record into a command */

struct run {
    struct exec x;
    struct exec_share parts[PARTS_MAX];
};

/* Unwraps the record inside an OP_SOME. Returns false if it is malformed. */
static bool unwrap(struct run *r, struct journal_record *u)
{
    if (u->argc == 0) return false;
    struct bytes slots = u->args[0];
    uint16_t opcode;
    size_t parts = slots.len / sizeof *r->parts;
    if (slots.len != sizeof opcode + parts * sizeof *r->parts || parts > PARTS_MAX) return false;
    memcpy(&opcode, slots.data, sizeof opcode);
    memcpy(r->parts, slots.data + sizeof opcode, parts * sizeof *r->parts);
    for (size_t i = 0; i < parts; i++)
        if (r->parts[i].log >= r->parts[i].logs) return false;
    r->x.parts_count = (uint32_t)parts;
    u->opcode = opcode;
    u->args++;
    u->argc--;
    return opcode != OP_SOME;
}

/* Replay ignores the current limits on databases and string size. They restrict new commands,
 * not data that is already logged. */
static void begin(struct shard *s, struct run *r, struct reply *reply, uint8_t how)
{
    shard__exec_init(s, &r->x, reply);
    r->x.replay = how;
    r->x.access = ACCESS_NO_TOUCH;
    r->x.now_ms = 0;
    r->x.databases = DATABASES_MAX;
    r->x.string_bytes_max = STRING_BYTES_MAX;
}

/* Sets up r to run the record. argv must have space for u->argc + 1 entries. Returns NULL, or
 * why the record cannot run. */
static const char *set_record(struct run *r, struct journal_record *u, struct bytes *argv)
{
    struct exec *x = &r->x;
    const struct shard *s = x->shard;
    x->parts = r->parts;
    x->parts_count = 0;
    if (u->opcode == OP_SOME && !unwrap(r, u)) return "a WAL record with a malformed list of slots";
    const struct cmd_spec *spec = u->opcode < s->opcodes ? s->by_opcode[u->opcode] : NULL;
    if (u->opcode == OP_EFFECT) spec = &engine__effect_spec;
    if (spec == NULL) return "an opcode this version does not know";
    argv[0] = bytes_of(spec->name);
    if (u->argc > 0) memcpy(argv + 1, u->args, u->argc * sizeof *u->args);
    x->spec = spec;
    x->argv = argv;
    x->argc = u->argc + 1;
    /* proto-max-bulk-len may be lower now than when the record was logged. */
    x->string_bytes_max = STRING_BYTES_MAX;
    x->key = (struct db_key){.db = u->db};
    x->replay_log = u->log;
    x->replay_logs = u->logs;
    if (u->slot != JOURNAL_SLOT_ALL && u->argc > 0)
        x->key = (struct db_key){
            .name = u->args[0], .hash = hash_bytes(u->args[0]), .slot = u->slot, .db = u->db};
    return NULL;
}

static void run_with_room(struct exec *x)
{
    bool makes_room = x->spec->keys.last == 1 && db_begin_making_room(x->shard->ks, &x->key);
    x->spec->run(x);
    if (unlikely(makes_room)) db_end_making_room();
}

/* A record has already taken effect elsewhere. If it were refused halfway, this copy would differ. */
static void run_exempt(struct exec *x)
{
    veto_begin_exemption();
    run_with_room(x);
    veto_end_exemption();
}

static bool run_record(struct shard *s, struct journal_record u, uint8_t how)
{
    struct buf none = {.tag = MEM_EXEC};
    struct reply reply = {.out = &none, .proto = 2, .muted = true};
    struct arena_mark mark = arena_mark(&s->scratch);
    struct run r;
    begin(s, &r, &reply, how);
    bool known =
        set_record(&r, &u, arena_alloc(&s->scratch, (u.argc + 1) * sizeof *u.args)) == NULL;
    if (known) run_exempt(&r.x);
    arena_rewind(&s->scratch, mark);
    return known && !reply.errored;
}

bool shard_run_record(struct shard *s, struct journal_record u)
{
    return run_record(s, u, REPLAY_AT_START);
}

/* ---- Applying records to a running shard */

/* Checks WAL space and key locks. Inside shard_tx_begin(), admission is already done and no
 * other command can intervene. */
static enum rc may_run(struct shard *s, const struct exec *x, size_t bytes)
{
    if (s->tx.admitted) {
        enum rc rc = s->journal != NULL ? journal_reserve(s->journal, bytes) : RC_OK;
        /* If the disk refuses, the record waits in memory like everything already appended. */
        (void)rc;
        return RC_OK;
    }
    enum rc rc = shard_may_run(s, CMD_WRITE, bytes);
    if (rc != RC_OK || !key_locks_any(&s->locks)) return rc;
    uint32_t *at = arena_alloc(x->scratch, x->argc * sizeof *at);
    uint32_t n = spec_key_positions(x->spec, x->argv, x->argc, at);
    for (uint32_t i = 0; i < n; i++)
        if (key_locks_hold(&s->locks, hash_bytes(x->argv[at[i]]), x->argv[at[i]])) return RC_AGAIN;
    return n > 0 ? RC_OK : RC_AGAIN;
}

/* Runs a failed command again, unmuted, to get its error text. That is safe because commands
 * fail before they change anything. */
static enum rc explain(struct exec *x, const struct journal_record *u, struct buf *why)
{
    struct buf text;
    struct reply reply = {.out = &text, .proto = 2};
    buf_init(&text, MEM_EXEC);
    x->reply = &reply;
    run_exempt(x);
    struct bytes said = buf_bytes(&text);
    enum rc rc = RC_CORRUPT;
    /* A command that succeeds the second time has lacked memory too. */
    if (!reply.errored || (said.len > 4 && memcmp(said.data, "-OOM", 4) == 0)) rc = RC_NOMEM;
    if (rc == RC_CORRUPT)
        buf_addf(why, "%s at %llu is refused: %.*s", x->spec->name, (unsigned long long)u->lsn,
                 (int)said.len, (const char *)said.data);
    buf_free(&text);
    return rc;
}

static void count(struct shard *s, const struct cmd_spec *spec)
{
    uint64_t now = clock_ticks();
    stat_bump(&s->stats.commands, 1);
    if (spec != &engine__effect_spec) /* OP_EFFECT has no entry in the command statistics. */
        shard_count_call(&s->cmd_stats[spec->id], now - s->ticks,
                         clock_ticks_to_ns(now - s->ticks));
    s->ticks = now;
}

static size_t log_bytes(const struct journal_record *u)
{
    size_t bytes = EXEC_RESERVE_SLACK;
    for (uint32_t i = 0; i < u->argc; i++)
        bytes += u->args[i].len + 16;
    return bytes;
}

static enum rc apply_command(struct shard *s, struct run *r, struct journal_record *u,
                             struct buf *why)
{
    struct exec *x = &r->x;
    struct bytes *argv = arena_alloc(&s->scratch, (u->argc + 1) * sizeof *argv);
    size_t bytes = log_bytes(u);
    const char *bad = set_record(r, u, argv);
    if (bad != NULL) {
        buf_addf(why, "%s: opcode %u", bad, u->opcode);
        return RC_UNSUPPORTED;
    }
    if (u->slot == JOURNAL_SLOT_ALL && !means(x, false)) return RC_OK;
    enum rc rc = may_run(s, x, bytes);
    if (rc != RC_OK) return rc;
    run_exempt(x);
    if (unlikely(x->reply->errored)) return explain(x, u, why);
    if (unlikely(x->events != NULL)) exec__publish_events(x);
    if (unlikely(s->waits)) shard__note_commit_wait(s, x->spec);
    count(s, x->spec);
    return RC_OK;
}

/* A snapshot ends with history, which stays in memory. The values that make way for it may be on other shards. */
static void make_room_for_engine(struct shard *s, const struct journal_record *u)
{
    static _Thread_local size_t unseen_bytes;
    if (likely(db_tier(s->ks) == NULL)) return;
    db_keep_up(s->ks, 0);
    if ((unseen_bytes += log_bytes(u)) < DB_KEEP_UP_BYTES) return;
    db_make_room(s->ks, NULL, 2 * unseen_bytes);
    unseen_bytes = 0;
}

/* Applies an engine's record. The engine logs nothing when it replays, so this function logs the
 * record. */
static enum rc apply_engine(struct shard *s, const struct journal_record *u, struct buf *why)
{
    const char *bad =
        "an engine's WAL record for all slots, written with a different number of shards";
    struct journal_head head = {
        .opcode = u->opcode, .slot = u->slot, .db = u->db, .engine = u->engine};
    enum rc rc = shard_may_run(s, CMD_WRITE, log_bytes(u));
    if (rc != RC_OK && !s->tx.admitted) return rc;
    bool known = u->slot != JOURNAL_SLOT_ALL || u->logs == s->count;
    if (known && u->slot == JOURNAL_SLOT_ALL && u->log != s->index) return RC_OK;
    make_room_for_engine(s, u);
    veto_begin_exemption();
    known = known && engine_apply(s, u, &bad);
    veto_end_exemption();
    if (!known) {
        buf_addf(why, "%s: engine %u, kind %u", bad, u->engine, u->opcode);
        return RC_UNSUPPORTED;
    }
    if (shard_has_effects(s)) shard__log(s, head, u->args, u->argc);
    return RC_OK;
}

enum rc shard_apply(struct shard *s, const struct journal_record *record, struct buf *why)
{
    s->commit_lsn = 0;
    if (record->slot != JOURNAL_SLOT_ALL && slot_shard(record->slot, s->count) != s->index)
        return RC_INVALID;
    if (unlikely(record->engine != 0)) return apply_engine(s, record, why);
    if (unlikely(record->opcode == OP_TX)) return RC_OK; /* A transaction marker has no effect. */
    struct journal_record u = *record;
    struct buf none;
    struct reply reply = {.out = &none, .proto = 2, .muted = true};
    struct run r;
    buf_init(&none, MEM_EXEC);
    begin(s, &r, &reply, REPLAY_RECORD);
    struct arena_mark mark = arena_mark(&s->scratch);
    enum rc rc = apply_command(s, &r, &u, why);
    arena_rewind(&s->scratch, mark);
    db_keep_up(s->ks, 0);
    return rc;
}

bool shard_prefetch_for(struct shard *s, const struct journal_record_raw *u, bool is_next)
{
    struct bytes args = u->args, name;
    if (u->engine != 0 || u->slot == JOURNAL_SLOT_ALL || u->db >= s->databases ||
        !journal_record_arg(&args, &name))
        return true;
    const struct cmd_spec *spec = u->opcode < s->opcodes ? s->by_opcode[u->opcode] : NULL;
    struct db_key key = db_key(u->db, name);
    if (slot_shard(key.slot, s->count) != s->index) return true;
    bool reads = spec == NULL || !(spec->flags & CMD_NO_VALUE) || engines_need_value(s, &key);
    return !reads || (is_next ? db_prefetch_value : db_read_ahead)(s->ks, &key);
}

#define FREEING_PART 64u
#define FREEING_WAIT_MS 3000u /* A cursor can keep a dropped index for much longer. */

#define HOLES_PART 4u /* A cache that compacts all the time has fewer holes than this. */

/* The primary may have closed the holes of a large deletion before it took the next writes. */
static bool has_holes_to_close(void)
{
    uint64_t limit = memory_budget.process_bytes, holes = headroom_waste_lately();
    return unlikely(holes > limit / HOLES_PART) && limit != 0 && compaction_settings.enabled &&
           holes + headroom_reserve() >= headroom_left();
}

static uint64_t longest_wait_ms(const struct shard *s)
{
    int64_t freeing = s->shared->freeing;
    bool waits = unlikely(freeing > (int64_t)(memory_budget.process_bytes / FREEING_PART)) &&
                 (uint64_t)freeing + headroom_reserve() >= headroom_left();
    return waits || has_holes_to_close() ? FREEING_WAIT_MS : 0;
}

#define COMPLAINT_MS 10000u

/* The kernel would end the process, and with it a copy that is only behind. */
static bool has_no_memory_left(const struct shard *s)
{
    static _Atomic uint64_t complained_ms;
    if (likely(!headroom_is_gone())) return false;
    uint64_t now_ms = clock_mono_ns(s->reactor.clock) / 1000000, then_ms = complained_ms;
    if ((then_ms == 0 || now_ms >= then_ms + COMPLAINT_MS) &&
        atomic_compare_exchange_strong(&complained_ms, &then_ms, now_ms))
        log_warning("memory", "this replica has no memory left, so it applies no writes and falls "
                              "behind until some is free. Give it more memory, or restart it");
    return true;
}

bool shard_awaits_freeing(const struct shard *s, uint64_t *since_ms)
{
    headroom_watch(s->reactor.mono_ns);
    if (has_no_memory_left(s)) return true;
    uint64_t wait_ms = longest_wait_ms(s);
    if (likely(wait_ms == 0)) {
        *since_ms = 0;
        return false;
    }
    uint64_t now_ms = clock_mono_ns(s->reactor.clock) / 1000000;
    if (*since_ms == 0) *since_ms = now_ms;
    return now_ms < *since_ms + wait_ms;
}

bool shard_apply_admitted(struct shard *s, struct journal_record u)
{
    enum rc rc = s->journal != NULL ? journal_reserve(s->journal, log_bytes(&u)) : RC_OK;
    /* If the disk refuses, the record waits in memory like everything already appended. */
    (void)rc;
    return run_record(s, u, REPLAY_RECORD | REPLAY_COMMIT);
}

static bool load_string(struct exec *x, struct journal_record_raw *u)
{
    struct bytes args[2];
    struct change c;
    if (u->flags != 0 || u->opcode != OP_SET || u->slot == JOURNAL_SLOT_ALL) return false;
    if (x->shards > 1 && slot_shard(u->slot, x->shards) != x->shard_index) return true;
    if (!journal_record_arg(&u->args, &args[0]) || !journal_record_arg(&u->args, &args[1]) ||
        u->args.len > 0)
        return false;
    x->key = (struct db_key){.name = args[0], .hash = hash_bytes(args[0]), .slot = u->slot};
    exec_open_at(x, x->key, &c);
    if (c.e.record != NULL || (c.e.record = str_try_new(args[0], args[1], -1)) == NULL) {
        exec_put_back(x, &c);
        return false;
    }
    if (!exec_commit(x, &c, NOTIFY_STRING, NULL)) return false;
    exec_log(x, &c, OP_SET, args, 2);
    return true;
}

size_t shard_load_strings(struct shard *s, struct bytes records, uint32_t max)
{
    struct buf none = {.tag = MEM_EXEC};
    struct reply reply = {.out = &none, .proto = 2, .muted = true};
    struct journal_record_raw u;
    struct run r;
    size_t at = 0;
    begin(s, &r, &reply, REPLAY_RECORD);
    r.x.spec = s->by_opcode[OP_SET];
    struct arena_mark mark = arena_mark(&s->scratch);
    while (max-- > 0 && journal_record_decode(records.data + at, records.len - at, &u) == RC_OK &&
           load_string(&r.x, &u))
        at += u.bytes;
    if (unlikely(r.x.events != NULL)) exec__publish_events(&r.x);
    arena_rewind(&s->scratch, mark);
    db_keep_up(s->ks, 0);
    return at;
}

static enum rc reserve_for(struct shard *s, const struct db_key *key, const struct record *r)
{
    size_t bytes = exec_value_log_bytes(r) + 2 * key->name.len + EXEC_RESERVE_SLACK;
    return s->journal == NULL ? RC_OK : journal_reserve(s->journal, bytes);
}

static bool put(struct shard *s, const struct db_key *key, struct record *r)
{
    struct reply reply = {.proto = 2, .muted = true};
    struct exec x;
    shard__exec_init(s, &x, &reply);
    x.replay = REPLAY_RECORD | REPLAY_UNSTAMPED;
    x.now_ms = 0;
    struct arena_mark mark = arena_mark(&s->scratch);
    veto_begin_exemption();
    bool ok = exec_put_value(&x, *key, r, NOTIFY_GENERIC, NULL);
    veto_end_exemption();
    arena_rewind(&s->scratch, mark);
    return ok;
}

enum rc shard_put(struct shard *s, const struct db_key *key, struct record *r)
{
    enum rc rc = reserve_for(s, key, r);
    if (rc != RC_OK) return rc;
    size_t built_bytes = value_bytes(r);
    bool ok = put(s, key, r);
    db_keep_up(s->ks, built_bytes);
    return ok ? RC_OK : RC_NOMEM;
}

bool shard_put_admitted(struct shard *s, const struct db_key *key, struct record *r)
{
    /* If the disk refuses, the records wait in memory like everything already appended. */
    (void)reserve_for(s, key, r);
    return put(s, key, r);
}

/* ---- listeners for WAL progress */

void shard_on_log(struct shard *s, struct log_listener *l)
{
    l->next = s->listeners;
    s->listeners = l;
}

void shard_off_log(struct shard *s, struct log_listener *l)
{
    struct log_listener **link = &s->listeners;
    while (*link != l)
        link = &(*link)->next;
    *link = l->next;
}

void shard_notify_listeners(const struct shard *s)
{
    for (const struct log_listener *l = s->listeners; l != NULL; l = l->next)
        l->moved(l->ctx);
}

/* ---- Recovery at startup */

struct shard_replay {
    struct shard *shard;
    struct journal_replay *log;
    struct run run;
    struct buf sink;
    struct reply reply;
    const char *bad; /* Why a WAL record was rejected. */
    uint32_t bad_opcode;
    bool lacks_memory;
    struct bytes *argv;
    uint32_t argv_cap;
    uint64_t records;
    bool (*takes)(void *ctx, const struct journal_record *u);
    replay_gathered *gathered;
    void *takes_ctx;
    struct tag_rules rules; /* The tag rules at the place that the replay has reached. */
};

static bool replay_record(void *ctx, const struct journal_record *record)
{
    struct shard_replay *p = ctx;
    struct shard *s = p->shard;
    if (unlikely(p->takes != NULL) && p->takes(p->takes_ctx, record)) return true;
    p->bad_opcode = record->opcode;
    if (s->on_replay != NULL) s->on_replay(s, record);
    if (unlikely(record->engine != 0)) {
        make_room_for_engine(s, record);
        return engine_apply(s, record, &p->bad);
    }
    if (unlikely(record->opcode == OP_TX)) return true;
    if (unlikely(record->opcode == OP_RENAME || record->opcode == OP_RENAMED) &&
        rename__replay(s, record, &p->bad))
        return p->bad == NULL;
    struct journal_record u = *record;
    if (u.argc + 1 > p->argv_cap) {
        size_t old = p->argv_cap;
        p->argv_cap = (u.argc + 1) * 2;
        p->argv =
            mem_resize(MEM_EXEC, p->argv, old * sizeof *p->argv, p->argv_cap * sizeof *p->argv);
    }
    p->bad = set_record(&p->run, &u, p->argv);
    p->bad_opcode = u.opcode;
    if (p->bad != NULL) return false;
    struct arena_mark mark = arena_mark(&s->scratch);
    p->reply.errored = false;
    run_with_room(&p->run.x);
    if (unlikely(p->reply.errored)) p->lacks_memory = explain(&p->run.x, &u, &p->sink) == RC_NOMEM;
    arena_rewind(&s->scratch, mark);
    db_keep_up(s->ks, 0);
    p->records++;
    if (p->reply.errored) p->bad = "a WAL record whose command fails";
    return p->bad == NULL;
}

static void on_gathered(void *ctx, const struct journal_record *u, size_t bytes)
{
    const struct shard_replay *p = ctx;
    if (p->gathered != NULL) p->gathered(p->takes_ctx, u, bytes);
}

enum rc shard_replay_begin(struct shard *s, struct journal_set *set, struct shard_replay **out)
{
    struct shard_replay *p = mem_zalloc(MEM_EXEC, sizeof *p);
    struct journal_replay_opts opts = {.shard = s->index,
                                       .shards = s->count,
                                       .apply = replay_record,
                                       .gathered = on_gathered,
                                       .ctx = p};
    enum rc rc = journal_replay_open(set, s->io, &opts, &p->log);
    if (rc != RC_OK) {
        mem_free(MEM_EXEC, p, sizeof *p);
        return rc;
    }
    p->shard = s;
    p->rules = *slot_base_rules();
    p->reply = (struct reply){.out = &p->sink, .proto = 2, .muted = true};
    buf_init(&p->sink, MEM_EXEC);
    begin(s, &p->run, &p->reply, REPLAY_AT_START);
    *out = p;
    return RC_OK;
}

void shard_replay_divert(struct shard_replay *p,
                         bool (*takes)(void *ctx, const struct journal_record *u), void *ctx)
{
    p->takes = takes;
    p->takes_ctx = ctx;
}

void shard_replay_on_gathered(struct shard_replay *p, replay_gathered *gathered)
{
    p->gathered = gathered;
}

enum rc shard_replay_step(struct shard_replay *p, uint32_t budget_us, bool *more_out,
                          struct buf *why)
{
    slot_use_own_rules(&p->rules);
    veto_begin_exemption();
    enum rc rc = journal_replay_step(p->log, budget_us, more_out, why);
    veto_end_exemption();
    if (p->lacks_memory) {
        buf_addf(why, ". The WAL is sound: give this node more memory");
        return RC_NOMEM;
    }
    if (rc == RC_CORRUPT && p->bad != NULL)
        buf_addf(why, " (%s: opcode %u)", p->bad, p->bad_opcode);
    return rc;
}

uint64_t shard_replay_bytes(const struct shard_replay *p)
{
    return journal_replay_done_bytes(p->log);
}

uint64_t shard_replay_records(const struct shard_replay *p)
{
    return p->records;
}

void shard_replay_end(struct shard_replay *p)
{
    stat_set(&p->shard->stats.dirty, 0);
    journal_replay_close(p->log);
    slot_use_own_rules(NULL);
    slot_set_rules(&p->rules);
    mem_free(MEM_EXEC, p->argv, p->argv_cap * sizeof *p->argv);
    buf_free(&p->sink);
    mem_free(MEM_EXEC, p, sizeof *p);
}
