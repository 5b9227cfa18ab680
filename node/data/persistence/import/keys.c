/* node/data/persistence/import/keys.c: loads the keys of an RDB file. Each worker reads the whole
 * file and builds the keys of its own slots. It skips the others, which only takes reading their
 * lengths. */
#include "engines/temporal/temporal.h"
#include "node/core/commands.h"
#include "node/data/persistence/dump_record.h"
#include "node/data/persistence/import/import_priv.h"
#include "node/data/persistence/load.h"
#include "shard/base/dead_name.h"
#include "shard/exec/arrival.h"
#include "shard/exec/replay.h"

#define SLICE_KEYS 64u
#define SLICE_NS UINT64_C(1000000)

struct build {
    struct worker *worker;
    struct import_file file;
    struct rdb_file rdb;
    struct tag_rules rules; /* Those of the file's writer. */
    struct arrival arrival;
    int64_t now_ms;
    uint64_t turned_ns;
    bool has_bad_key;
    /* Keys built so far, and keys for which key-load-delay has already been waited. */
    uint64_t built, delayed;
};

/* Runs one event-loop iteration, so that the WAL is written and can take more records. */
static enum rc turn(struct build *b)
{
    struct shard *s = &b->worker->shard;
    reactor_turn(&s->reactor, false);
    load_pause(b->worker, b->built - b->delayed);
    b->delayed = b->built;
    b->turned_ns = clock_mono_ns(&clock_real);
    atomic_store_explicit(&b->worker->replayed_bytes, rdb_offset(&b->file.in),
                          memory_order_relaxed);
    return atomic_load(&node.stopping) ? RC_CLOSED : RC_OK;
}

static enum rc wait_for_log(struct build *b)
{
    const struct journal *j = b->worker->shard.journal;
    enum rc rc = RC_OK;
    while (rc == RC_OK && j != NULL && journal_behind(j))
        rc = turn(b);
    return rc;
}

/* Takes ownership of r. */
static enum rc store(struct build *b, const struct db_key *key, struct record *r)
{
    struct shard *s = &b->worker->shard;
    enum rc rc = wait_for_log(b);
    if (rc != RC_OK || !arrival_begin(&b->arrival, s, key, r)) {
        if (rc == RC_OK) rc = shard_put(s, key, r);
        if (rc != RC_OK && rc != RC_NOMEM) record_free(r);
        return rc;
    }
    while ((rc = arrival_step(&b->arrival)) == RC_AGAIN) {
        if (wait_for_log(b) == RC_OK) continue;
        arrival_cancel(&b->arrival);
        return RC_CLOSED;
    }
    return rc;
}

static enum rc put(struct build *b, const struct db_key *key, struct record *r)
{
    struct shard *s = &b->worker->shard;
    const struct rdb_file *f = &b->rdb;
    int64_t now_ms = reactor_now_ms(&s->reactor);
    db_touch(r, now_ms, &s->rng);
    if (f->is_blessed) r->flags |= RECORD_BLESSED;
    if (f->idle_s >= 0) db_set_idle(r, (uint64_t)f->idle_s * 1000, now_ms);
    if (f->frequency >= 0) db_set_frequency(r, (uint8_t)f->frequency, now_ms);
    enum rc rc = store(b, key, r);
    b->built++;
    if (rc == RC_OK) return RC_OK;
    if (rc != RC_CLOSED)
        (void)rdb_fail_at(&b->file.in, f->key_offset, rc, "a key cannot be stored: %s",
                          rc_text(rc));
    return rc;
}

static enum rc refuse_key(struct build *b, uint64_t value_offset)
{
    struct rdb_in *in = &b->file.in;
    b->has_bad_key = !import_may_skip(in->rc);
    if (b->has_bad_key) return in->rc;
    import_note_skipped("the key", b->rdb.key, b->rdb.db, in->bad);
    in->rc = RC_OK;
    import__go_to(&b->file, value_offset, in->size);
    return import_skip_value(in, b->rdb.type) ? RC_OK : in->rc;
}

static enum rc take_key(struct build *b)
{
    struct rdb_file *f = &b->rdb;
    struct rdb_in *in = &b->file.in;
    struct db_key key = db_key((uint8_t)f->db, f->key);
    struct record *r;
    bool mine = slot_shard(key.slot, b->worker->shard.count) == b->worker->index;
    bool gone = f->expire_ms != -1 && f->expire_ms <= b->now_ms && !import__plan.as_of_log &&
                !temporal_records(&b->worker->shard, &key);
    if (!mine || gone) return import_skip_value(in, f->type) ? RC_OK : in->rc;
    uint64_t value_offset = rdb_offset(in);
    if (!rdb_load_value(in, f->type, f->key, f->expire_ms, &r)) return refuse_key(b, value_offset);
    return r == NULL ? RC_OK : put(b, &key, r);
}

/* Gives the stream the name under which its queue looks for it here. A name in braces stays, because
 * it may belong to a queue with that hash tag. */
static enum rc take_dead_letters(struct build *b)
{
    struct shard *s = &b->worker->shard;
    struct rdb_file *f = &b->rdb;
    struct bytes name = f->key;
    struct arena arena;
    enum rc rc = RC_UNSUPPORTED;
    arena_init(&arena);
    if (!slot_has_tag(name) && dead_name_is_lost(&b->rules, slot_rules(), name))
        f->key = dead_name_of(dead_name_queue(name), &arena);
    struct db_key key = db_key((uint8_t)f->db, f->key);
    if (slot_shard(key.slot, s->count) == s->index && db_peek(s->ks, &key) != NULL)
        (void)rdb_fail_at(&b->file.in, f->key_offset, rc,
                          "without their tag rules, two queues have one key for dead letters");
    else
        rc = take_key(b);
    f->key = name;
    arena_free(&arena);
    return rc;
}

/* Loads a function library. Libraries are node-wide, so only shard 0 loads and logs them. */
static enum rc take_library(struct build *b)
{
    struct shard *s = &b->worker->shard;
    const struct bytes argv[] = {BYTES_LIT("FUNCTION"), BYTES_LIT("LOAD"), BYTES_LIT("REPLACE"),
                                 b->rdb.value};
    struct request rq = {.spec = commands_find_full(BYTES_LIT("function|load")),
                         .argv = argv,
                         .argc = COUNT_OF(argv),
                         .wire_bytes = (uint32_t)b->rdb.value.len + 64};
    struct buf said;
    struct reply reply = {.out = &said, .proto = 2};
    if (b->worker->index != 0) return RC_OK;
    enum rc rc = wait_for_log(b);
    if (rc != RC_OK) return rc;
    buf_init(&said, MEM_NODE);
    shard_run(s, &rq, &reply);
    if (reply.errored)
        (void)rdb_fail_at(&b->file.in, b->rdb.key_offset, RC_CORRUPT,
                          "a library of functions is refused: %.*s", (int)said.len - 2,
                          (const char *)said.data);
    buf_free(&said);
    return b->file.in.rc;
}

/* Applies an engine record (../dump_record.h) to this shard and its WAL, if it concerns this
 * shard. */
static enum rc take_record(struct build *b)
{
    struct shard *s = &b->worker->shard;
    struct journal_record u;
    struct bytes *args;
    struct buf why;
    if (!bytes_is(b->rdb.key, DUMP_RECORD)) return RC_OK;
    if (!dump_record_read(b->rdb.value, &u, &args)) {
        (void)rdb_fail(&b->file.in, RC_CORRUPT, "a damaged field " DUMP_RECORD);
        return RC_CORRUPT;
    }
    u.log = (uint16_t)s->index;
    u.logs = (uint16_t)s->count;
    buf_init(&why, MEM_NODE);
    bool mine = u.slot == JOURNAL_SLOT_ALL || slot_shard(u.slot, s->count) == s->index;
    enum rc rc = wait_for_log(b);
    if (rc == RC_OK && mine) rc = shard_apply(s, &u, &why);
    if (rc != RC_OK && rc != RC_CLOSED)
        (void)rdb_fail(&b->file.in, rc, "%.*s", (int)why.len, (const char *)why.data);
    buf_free(&why);
    mem_free(MEM_NODE, args, u.argc * sizeof *args + 1);
    return rc;
}

static enum rc take(struct build *b, enum rdb_what what)
{
    if (what == RDB_BAD) return b->file.in.rc;
    if (what == RDB_ABOUT && bytes_is(b->rdb.key, RDB_TAG_RULES))
        (void)tag_rules_parse(b->rdb.value, &b->rules);
    if (what == RDB_ABOUT) return take_record(b);
    if (what == RDB_COMMANDS && b->worker->index == 0) {
        import__plan.definitions.tag = MEM_NODE;
        buf_add_bytes(&import__plan.definitions, b->rdb.value);
    }
    if (what == RDB_FUNCTIONS) return take_library(b);
    if (what != RDB_KEY) return RC_OK;
    return b->rules.len > 0 && dead_name_queue(b->rdb.key).len > 0 ? take_dead_letters(b)
                                                                   : take_key(b);
}

static enum rc take_keys(struct build *b)
{
    enum rc rc = rdb_open(&b->rdb, &b->file.in) ? RC_OK : b->file.in.rc;
    for (uint32_t n = 1; rc == RC_OK; n++) {
        enum rdb_what what = rdb_next(&b->rdb);
        if (what == RDB_END) return RC_OK;
        rc = take(b, what);
        if (n % SLICE_KEYS == 0 && rc == RC_OK &&
            clock_mono_ns(&clock_real) - b->turned_ns > SLICE_NS)
            rc = turn(b);
    }
    return rc;
}

enum rc import__keys(struct worker *w, struct buf *why)
{
    if (import__plan.keys.to == 0) return RC_OK;
    struct build b = {.worker = w, .now_ms = clock_wall_us(&clock_real) / 1000};
    enum rc rc = import__open(&b.file, w->shard.io, import__plan.keys.path, why);
    if (rc != RC_OK) return rc;
    b.file.in.may_seek = true;
    rc = take_keys(&b);
    if (rc != RC_OK && rc != RC_CLOSED) rc = import__explain(&b.file, why);
    if (b.has_bad_key) import__name_key(&b.rdb, why);
    if (b.has_bad_key || rc == RC_NOMEM)
        buf_addf(why, "; %s", rc == RC_NOMEM ? "give this node more memory" : IMPORT_NEXT_STEP);
    import__close(&b.file);
    return rc;
}
