/* Tests copying a running node, on a simulated machine. Two shards run random commands, and a
 * reader of each WAL passes the records to the three shards of another node. Both nodes must end
 * equal. The copy must also be equal after it restarts from its own WAL with yet another number of
 * shards. */
#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

#include "shard/base/slot.h"
#include "shard/cmd/cmd.h"
#include "shard/exec/replay.h"
#include "shard/exec/shard.h"
#include "shard/journal/follow.h"
#include "tests/lib/draws.h"
#include "tests/sim/io_sim.h"

#define SHARDS 4u
#define DATABASES 3
#define KEYS 60u

struct node {
    const char *dir;
    uint32_t count;
    struct shard shard[SHARDS];
    struct shard_shared shared;
    struct journal_set *set;
    struct journal_track *track;
    struct io_sim *sim;
    struct io *io; /* the io of the WAL set */
    struct buf why;
    uint64_t txid;
    enum journal_fsync fsync;
};

/* ---- commands */

#define ROWS_MAX 256u
#define OPCODES_MAX 256u
static struct cmd_spec rows[ROWS_MAX];
static uint32_t rows_count;
static const struct cmd_spec *by_opcode[OPCODES_MAX];

static const struct cmd_spec *find_row(const char *name)
{
    for (uint32_t i = 0; i < rows_count; i++)
        if (strcmp(rows[i].name, name) == 0) return &rows[i];
    return NULL;
}

static int join_tables(void **state)
{
    static const struct cmd_table *const tables[] = {&string_cmds, &keys_cmds,      &scan_cmds,
                                                     &list_cmds,   &set_cmds,       &hash_cmds,
                                                     &zset_cmds,   &zset_range_cmds};
    (void)state;
    for (uint32_t t = 0; t < COUNT_OF(tables); t++)
        for (uint32_t i = 0; i < tables[t]->count; i++) {
            rows[rows_count] = tables[t]->rows[i];
            rows[rows_count].id = (uint16_t)rows_count;
            rows_count++;
        }
#define X(number, name) by_opcode[number] = find_row(#name);
#include "shard/exec/opcode.def"
#undef X
    return 0;
}

/* ---- a node */

static void no_pass(void *ctx)
{
    (void)ctx;
}

static void on_written(void *ctx)
{
    uint64_t wake = shard_log_moved(ctx);
    /* No wake-up is needed, because the other shards check in every iteration anyway. */
    (void)wake;
}

static void on_durable(void *ctx, uint64_t lsn)
{
    (void)lsn;
    uint64_t wake = shard_log_moved(ctx);
    (void)wake;
}

static void open_shard(struct node *n, uint32_t index)
{
    struct shard_opts opts = {.index = index,
                              .count = n->count,
                              .databases = DATABASES,
                              .shared = &n->shared,
                              .by_opcode = by_opcode,
                              .opcodes = OPCODES_MAX,
                              .cmd_count = rows_count};
    shard_init(&n->shard[index], &opts, io_sim_open(n->sim), io_sim_clock(n->sim),
               (struct reactor_handler){.pass = no_pass});
    rng_seed(&n->shard[index].rng, index + 1);
}

static void replay(struct node *n, struct shard *s)
{
    struct shard_replay *p;
    bool more = true;
    (void)slab_use(s->slab);
    assert_int_equal(shard_replay_begin(s, n->set, &p), RC_OK);
    while (more) {
        enum rc rc = shard_replay_step(p, 1000, &more, &n->why);
        if (rc != RC_OK) fail_msg("%.*s", (int)n->why.len, (const char *)n->why.data);
    }
    shard_replay_end(p);
}

static void open_log(struct node *n, struct shard *s)
{
    struct journal *j;
    const struct journal_events events = {
        .ctx = s, .on_written = on_written, .on_durable = on_durable};
    assert_int_equal(journal_open(n->set, s->index, s->io, s->reactor.timers, &events, &j), RC_OK);
    shard_set_journal(s, j, false);
    shard_set_track(s, n->track);
}

static void node_start(struct node *n, uint32_t count)
{
    const struct journal_opts opts = {.dir = n->dir,
                                      .logs = count,
                                      .fsync = n->fsync,
                                      .segment_bytes = 32u << 10,
                                      .clock = io_sim_clock(n->sim)};
    n->count = count;
    n->shared.string_bytes_max = 512u << 20;
    n->shared.notable = NOTABLE_NOTHING;
    n->io = io_sim_open(n->sim);
    assert_int_equal(journal_set_open(&opts, n->io, &n->set, &n->why), RC_OK);
    for (uint32_t i = 0; i < count; i++) {
        open_shard(n, i);
        replay(n, &n->shard[i]);
    }
    assert_int_equal(journal_set_start(n->set, &n->why), RC_OK);
    n->track = journal_track_new(count);
    for (uint32_t i = 0; i < count; i++)
        open_log(n, &n->shard[i]);
}

static void node_stop(struct node *n)
{
    for (uint32_t i = 0; i < n->count; i++)
        journal_close(n->shard[i].journal, false);
    for (uint32_t i = 0; i < n->count; i++) {
        struct io *own = n->shard[i].io;
        (void)slab_use(n->shard[i].slab);
        shard_fini(&n->shard[i]);
        io_free(own);
    }
    journal_track_free(n->track);
    journal_set_close(n->set);
    io_free(n->io);
}

static struct shard *enter(struct node *n, uint32_t index)
{
    struct shard *s = &n->shard[index];
    (void)slab_use(s->slab);
    (void)shard_look_at_cut(s);
    shard_begin_iteration(s);
    return s;
}

static void turn(struct node *n)
{
    for (uint32_t i = 0; i < n->count; i++) {
        struct shard *s = enter(n, i);
        shard_end_iteration(s);
        reactor_turn(&s->reactor, false);
    }
}

/* ---- A node's contents */

struct digest {
    uint64_t sum, keys;
    uint8_t db;
};

static void digest_record(void *ctx, struct record *r)
{
    struct digest *d = ctx;
    uint64_t parts[4] = {hash_bytes(record_key(r)), value_digest(r), (uint64_t)record_expire_ms(r),
                         (uint64_t)d->db << 8 | (uint64_t)record_type(r)};
    d->sum += hash_bytes(bytes_view(parts, sizeof parts));
    d->keys++;
}

static struct digest digest_of(const struct node *n)
{
    struct digest d = {0};
    for (uint32_t i = 0; i < n->count; i++) {
        assert_true(keyspace_check(n->shard[i].ks));
        for (d.db = 0; d.db < DATABASES; d.db++)
            for (uint32_t slot = 0; slot < SLOT_COUNT && db_count(n->shard[i].ks, d.db) > 0; slot++)
                db_slot_each(n->shard[i].ks, d.db, (uint16_t)slot, digest_record, &d);
    }
    return d;
}

/* ---- the load */

static void run(struct shard *s, uint8_t db, const char *text)
{
    char copy[200];
    struct bytes argv[16];
    uint32_t argc = 0;
    struct buf out;
    struct reply reply = {.out = &out, .proto = 2};
    buf_init(&out, MEM_TEST);
    (void)snprintf(copy, sizeof copy, "%s", text);
    char *rest = copy;
    for (char *word; (word = strsep(&rest, " ")) != NULL;)
        argv[argc++] = bytes_of(word);
    const struct cmd_spec *spec = find_row(copy);
    assert_non_null(spec);
    struct request rq = {
        .spec = spec, .argv = argv, .argc = argc, .wire_bytes = 200, .key = {.db = db}};
    if (spec->keys.first > 0) rq.key = db_key(db, argv[1]);
    shard_run(s, &rq, &reply);
    buf_free(&out);
}

/* Command templates. # is replaced by a random key number, and ? by any other random number. */
static const char *const forms[] = {
    "SET k# value?",
    "SET k# v PX ?",
    "APPEND k# more?",
    "INCRBY n# ?",
    "INCRBYFLOAT f# ?.5",
    "SETRANGE k# 70 x?",
    "GETEX k# PX ?",
    "LPUSH l# a b ?",
    "RPUSH l# ? c d",
    "LPOP l# 2",
    "RPOP l#",
    "LTRIM l# 0 ?",
    "SADD s# a b c ?",
    "SPOP s#",
    "SREM s# a",
    "HSET h# f? v g w",
    "HINCRBYFLOAT h# f ?",
    "HDEL h# f? g",
    "ZADD z# ? a 2 b",
    "ZINCRBY z# 1.25 m?",
    "ZPOPMIN z#",
    "EXPIRE l# ?",
    "PERSIST k#",
    "DEL h#",
    "DEL z#",
    "MOVE k# 1",
    "MOVE l# 2",
    "COPY {k#}x {k#}y",
    "RENAME {k#}x {k#}y",
    "SET {k#}x some?",
    "RPUSH {q#}a e? f",
    "RPOPLPUSH {q#}a {q#}b",
};

static void fill_in(const char *form, uint64_t key, uint64_t number, struct buf *out)
{
    for (; *form != 0; form++) {
        if (*form == '#')
            buf_addf(out, "%" PRIu64, key);
        else if (*form == '?')
            buf_addf(out, "%" PRIu64, number);
        else
            buf_add_byte(out, (uint8_t)*form);
    }
    buf_add_byte(out, 0);
}

static void run_some(struct node *n, struct rng *rng)
{
    struct buf text;
    buf_init(&text, MEM_TEST);
    fill_in(forms[rng_below(rng, COUNT_OF(forms))], rng_below(rng, KEYS), 1 + rng_below(rng, 500),
            &text);
    const char *name = strchr((const char *)text.data, ' ') + 1;
    uint16_t slot = slot_of_key(bytes_view(name, strcspn(name, " ")));
    struct shard *s = enter(n, slot_shard(slot, n->count));
    run(s, (uint8_t)(rng_below(rng, 4) == 0), (const char *)text.data);
    if (rng_below(rng, 3) == 0) shard_end_iteration(s);
    buf_free(&text);
}

/* Runs the command on every shard as one transaction. One shard's WAL may be written before the
 * next shard begins. */
static void run_everywhere(struct node *n, struct rng *rng, const char *text)
{
    uint64_t mask = (1u << n->count) - 1, txid = ++n->txid;
    for (uint32_t i = 0; i < n->count; i++) {
        struct shard *s = enter(n, i);
        shard_tx_begin(s, txid, mask);
        run(s, 0, text);
        shard_tx_end(s);
        if (rng_below(rng, 2) == 0) shard_end_iteration(s);
    }
}

static void load(struct node *n, struct rng *rng)
{
    static const char *const all[] = {"FLUSHDB", "SWAPDB 0 1", "SWAPDB 2 1", "FLUSHALL"};
    for (uint32_t i = 0; i < 40; i++)
        run_some(n, rng);
    if (rng_below(rng, 6) == 0) run_everywhere(n, rng, all[rng_below(rng, COUNT_OF(all))]);
    turn(n);
    io_sim_advance(n->sim, 2000);
}

/* ---- the copy */

struct link { /* A link leads from one WAL to all shards of the copy. */
    struct log_listener listener;
    struct log_follower *files;
    struct shard *shard;
    struct log_decoder *decoder;
    bool told;
};

static void on_moved(void *ctx)
{
    ((struct link *)ctx)->told = true;
}

static void link_open(struct link *l, struct node *from, uint32_t log)
{
    struct log_generation g;
    struct shard *s = &from->shard[log];
    journal_generation_from(from->set, 0, &g);
    const struct log_pos begin = {g.number, g.log[log].start, g.log[log].chain, (uint16_t)log,
                                  g.logs};
    *l = (struct link){.listener = {.moved = on_moved, .ctx = l}, .shard = s, .told = true};
    l->files = log_follower_open(from->set, from->io, &begin);
    assert_int_equal(log_decoder_open(&begin, UINT64_MAX, &l->decoder), RC_OK);
    shard_on_log(s, &l->listener);
}

static void link_close(struct link *l, struct node *from, uint32_t log)
{
    shard_off_log(&from->shard[log], &l->listener);
    log_follower_close(l->files);
    log_decoder_close(l->decoder);
}

static void close_groups(struct node *to)
{
    for (uint32_t i = 0; i < to->count; i++)
        if (to->shard[i].tx.open) shard_tx_end(&to->shard[i]);
}

static void apply(struct node *to, const struct journal_record *u)
{
    if (!u->joined) close_groups(to);
    for (uint32_t i = 0; i < to->count; i++) {
        if (u->slot != JOURNAL_SLOT_ALL && slot_shard(u->slot, to->count) != i) continue;
        struct shard *s = &to->shard[i];
        (void)slab_use(s->slab);
        if (!s->tx.open) shard_tx_begin(s, 0, 0);
        enum rc rc = shard_apply(s, u, &to->why);
        if (rc != RC_OK)
            fail_msg("%s: %.*s", rc_text(rc), (int)to->why.len, (const char *)to->why.data);
    }
}

/* Copies the next WAL frames. Returns true if there were any. */
static bool copy_some(struct link *l, struct node *to)
{
    struct bytes frames;
    struct journal_record u;
    if (!l->told) return false;
    l->told = false;
    enum rc rc = log_follower_next(l->files, journal_safe_lsn(l->shard->journal), &frames);
    if (rc == RC_AGAIN) return false;
    assert_int_equal(rc, RC_OK);
    l->told = true;
    for (uint32_t i = 0; i < to->count; i++)
        (void)enter(to, i);
    log_decoder_give(l->decoder, frames);
    while ((rc = log_decoder_next(l->decoder, &u, &to->why)) == RC_OK)
        apply(to, &u);
    assert_int_equal(rc, RC_AGAIN);
    close_groups(to);
    return true;
}

static void copy_all(struct link *l, struct node *from, struct node *to)
{
    for (uint32_t idle = 0; idle < 50; idle++) {
        for (uint32_t i = 0; i < from->count; i++)
            while (copy_some(&l[i], to))
                idle = 0;
        turn(from);
        turn(to);
        io_sim_advance(from->sim, 1000);
    }
}

static void check_same(const struct node *a, const struct node *b)
{
    struct digest x = digest_of(a), y = digest_of(b);
    assert_int_equal(x.keys, y.keys);
    assert_int_equal(x.sum, y.sum);
}

static void copy_with_seed(uint64_t seed, uint64_t *keys)
{
    struct io_sim *sim = io_sim_new(seed, &(struct io_sim_opts){.check_direct = true});
    struct rng rng;
    struct link l[SHARDS];
    struct node *a = mem_zalloc(MEM_TEST, sizeof *a), *b = mem_zalloc(MEM_TEST, sizeof *b);
    rng_seed(&rng, seed);
    *a = (struct node){.dir = "/a", .sim = sim, .fsync = (enum journal_fsync)(seed % 3)};
    *b = (struct node){.dir = "/b", .sim = sim, .fsync = JOURNAL_NO};
    buf_init(&a->why, MEM_TEST);
    buf_init(&b->why, MEM_TEST);
    node_start(a, 1 + (uint32_t)rng_below(&rng, SHARDS));
    node_start(b, 1 + (uint32_t)rng_below(&rng, SHARDS));
    for (uint32_t i = 0; i < a->count; i++)
        link_open(&l[i], a, i);
    for (uint32_t i = 0; i < draws_usual_or_full(50, 120); i++) {
        load(a, &rng);
        uint32_t log = (uint32_t)rng_below(&rng, a->count);
        if (rng_below(&rng, 3) == 0) (void)copy_some(&l[log], b);
        turn(b);
    }
    copy_all(l, a, b);
    check_same(a, b);
    for (uint32_t i = 0; i < a->count; i++)
        link_close(&l[i], a, i);
    node_stop(b);
    node_start(b, 1 + (uint32_t)rng_below(&rng, SHARDS));
    check_same(a, b);
    *keys += digest_of(a).keys;
    node_stop(a);
    node_stop(b);
    buf_free(&a->why);
    buf_free(&b->why);
    mem_free(MEM_TEST, a, sizeof *a);
    mem_free(MEM_TEST, b, sizeof *b);
    io_sim_free(sim);
}

static void test_copy_of_a_working_node_is_equal(void **state)
{
    (void)state;
    uint64_t keys = 0;
    for (uint64_t seed = 0; seed < draws_usual_or_full(3, 16); seed++)
        copy_with_seed(seed, &keys);
    assert_true(keys > draws_usual_or_full(94, 500));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_copy_of_a_working_node_is_equal)};
    return cmocka_run_group_tests(tests, join_tables, NULL);
}
