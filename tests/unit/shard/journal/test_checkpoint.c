/* Runs checkpoints concurrently with appends, and cuts the power at any operation of either.
 * Recovery must find each effect exactly once, in the checkpoint or in the WAL after it, and must
 * find everything that was durable. */
#include "shard/journal/checkpoint.h"

#include <errno.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

#include "shard/base/log.h"
#include "shard/base/planted.h"
#include "shard/base/slot.h"
#include "shard/journal/follow.h"
#include "tests/lib/draws.h"
#include "tests/unit/shard/journal/jlib.h"

enum { COUNTERS = 24, PAIRS = 4000, ADD = 1, SAVED = 2 };

/* Each counter has its own slot. Its changes are numbered, so that a lost or repeated change
 * shows. */
struct counters {
    uint32_t at[COUNTERS];
};
struct pair { /* A pair is a change on two shards. Both halves must survive, or neither. */
    uint32_t counter[2], number[2];
};
struct campaign {
    struct jworld w;
    struct rng rng;
    struct counters now, durable, cut;
    struct pair pair[PAIRS];
    uint32_t pairs;
    uint64_t txid, seed;
    struct journal_checkpoint *cp;
    struct journal *k[JLIB_LOGS_MAX];
    uint32_t saved; /* the number of counters already in the checkpoint */
    /* These count committed checkpoints, starts after a crash, and crashes during a commit. */
    uint32_t done, lost, off;
};

static uint32_t below(struct campaign *c, uint32_t bound)
{
    return (uint32_t)rng_below(&c->rng, bound);
}

static uint32_t log_of(const struct campaign *c, uint32_t counter)
{
    return counter % c->w.logs;
}

static void put(struct campaign *c, struct journal *j, uint32_t opcode, uint32_t counter,
                uint32_t number, uint64_t txid, uint64_t mask)
{
    static const uint8_t more[70000];
    struct bytes args[2] = {bytes_view(&number, sizeof number),
                            bytes_view(more, below(c, 50) == 0 ? sizeof more : below(c, 300))};
    struct journal_head head = {.opcode = opcode,
                                .slot = (uint16_t)(counter * SLOT_BLOCK),
                                .txid = txid,
                                .shards_mask = mask};
    journal_append(j, &head, args, 2);
}

static void add(struct campaign *c, uint32_t counter, uint64_t txid, uint64_t mask)
{
    put(c, c->w.log[log_of(c, counter)].j, ADD, counter, ++c->now.at[counter], txid, mask);
}

static void add_pair(struct campaign *c)
{
    uint32_t a = below(c, COUNTERS), b = below(c, COUNTERS);
    if (log_of(c, a) == log_of(c, b) || c->pairs == PAIRS) return;
    uint64_t mask = UINT64_C(1) << log_of(c, a) | UINT64_C(1) << log_of(c, b);
    ++c->txid;
    add(c, a, c->txid, mask);
    if (below(c, 2) == 0) jworld_turn(&c->w, below(c, 100));
    add(c, b, c->txid, mask);
    c->pair[c->pairs++] = (struct pair){.counter = {a, b}, .number = {c->now.at[a], c->now.at[b]}};
}

/* ---- reading back */

static bool take(void *ctx, const struct journal_record *u)
{
    struct counters *got = ctx;
    uint32_t number, counter = u->slot / SLOT_BLOCK;
    assert_int_equal(u->argc, 2);
    memcpy(&number, u->args[0].data, sizeof number);
    assert_int_equal(u->opcode == SAVED ? 0 : number - 1, got->at[counter]);
    got->at[counter] = number;
    return true;
}

static void recover(struct campaign *c)
{
    struct counters got = {0};
    enum rc rc = jworld_recover(&c->w, 1 + below(c, JLIB_LOGS_MAX));
    if (rc != RC_OK)
        fail_msg("seed %llu: %s: %.*s", (unsigned long long)c->seed, rc_text(rc), (int)c->w.why.len,
                 (const char *)c->w.why.data);
    const struct journal_replay_opts opts = {.shards = 1, .apply = take, .ctx = &got};
    assert_int_equal(journal_set_replay(c->w.set, c->w.io, &opts, &c->w.why), RC_OK);
    for (uint32_t i = 0; i < COUNTERS; i++) {
        assert_true(got.at[i] >= c->durable.at[i]);
        assert_true(got.at[i] <= c->now.at[i]);
    }
    for (uint32_t i = 0; i < c->pairs; i++) {
        const struct pair *p = &c->pair[i];
        assert_int_equal(got.at[p->counter[0]] >= p->number[0],
                         got.at[p->counter[1]] >= p->number[1]);
    }
    c->pairs = 0;
    c->now = c->durable = got;
    c->txid = journal_set_txid(c->w.set);
}

/* ---- A checkpoint that runs concurrently with the appends */

static void begin_checkpoint(struct campaign *c)
{
    for (uint32_t l = 0; l < c->w.logs; l++)
        journal_end_iteration(c->w.log[l].j, clock_wall_us(io_sim_clock(c->w.sim)));
    assert_int_equal(journal_checkpoint_begin(c->w.set, &c->cp), RC_OK);
    for (uint32_t l = 0; l < c->w.logs; l++)
        c->k[l] = journal_checkpoint_log(c->cp, c->w.log[l].j, c->w.io, c->w.timers);
    c->cut = c->now;
    c->saved = 0;
}

static void commit(struct campaign *c)
{
    struct journal_checkpoint_stats stats;
    if (below(c, 8) == 0) io_sim_crash_at(c->w.sim, 1 + below(c, 40));
    enum rc rc = journal_checkpoint_commit(c->cp, c->w.io, &stats, &c->w.why);
    c->cp = NULL;
    c->off += io_sim_is_off(c->w.sim);
    if (io_sim_is_off(c->w.sim)) return;
    assert_int_equal(rc, RC_OK);
    c->done++;
}

/* Returns false if some log is still open. */
static bool close_logs(struct campaign *c, bool give_up)
{
    bool open = false;
    for (uint32_t l = 0; l < c->w.logs; l++) {
        if (c->k[l] == NULL) continue;
        enum rc rc = journal_checkpoint_close(c->cp, c->k[l], give_up);
        open = open || rc == RC_AGAIN;
        if (rc == RC_AGAIN) continue;
        assert_true((rc == RC_OK) == !give_up);
        c->k[l] = NULL;
    }
    return !open;
}

static void go_on(struct campaign *c)
{
    if (c->cp == NULL) {
        begin_checkpoint(c);
        return;
    }
    for (uint32_t n = below(c, 6); n > 0 && c->saved < COUNTERS; n--, c->saved++)
        if (c->cut.at[c->saved] > 0)
            put(c, c->k[log_of(c, c->saved)], SAVED, c->saved, c->cut.at[c->saved], 0, 0);
    for (uint32_t l = 0; l < c->w.logs && c->saved < COUNTERS; l++)
        (void)journal_checkpoint_write(c->k[l], clock_wall_us(io_sim_clock(c->w.sim)));
    if (c->saved == COUNTERS && close_logs(c, false)) commit(c);
}

static void give_up(struct campaign *c)
{
    while (!close_logs(c, true)) {
        /* No operation completes after the power has failed. */
        if (io_sim_is_off(c->w.sim)) return;
        jworld_turn(&c->w, 1000);
    }
    journal_checkpoint_drop(c->cp, c->w.io);
    c->cp = NULL;
}

/* Drops the checkpoint in progress without any I/O, as if the process had died. */
static void forget(struct campaign *c)
{
    for (uint32_t l = 0; l < JLIB_LOGS_MAX; l++) {
        if (c->k[l] != NULL) journal__abandon(c->k[l]);
        c->k[l] = NULL;
    }
    if (c->cp != NULL) journal_checkpoint_drop(c->cp, c->w.io);
    c->cp = NULL;
}

/* ---- One run of a node */

static void step(struct campaign *c)
{
    uint32_t dice = below(c, 100);
    if (dice < 50)
        add(c, below(c, COUNTERS), 0, 0);
    else if (dice < 60)
        add_pair(c);
    else if (dice < 80)
        jworld_turn(&c->w, below(c, 3000));
    else if (dice < 98)
        go_on(c);
    else if (dice == 98 && c->cp != NULL)
        give_up(c);
    /* The WAL ticks once a second. */
    else if (c->w.fsync != JOURNAL_NO && jworld_settle(&c->w, 3000000))
        c->durable = c->now;
}

static void live(struct campaign *c)
{
    recover(c);
    if (jworld_start(&c->w) != RC_OK) return; /* The power failed during the start. */
    uint32_t steps = 100 + below(c, 600);
    if (below(c, 4) > 0) io_sim_crash_at(c->w.sim, 1 + below(c, 1500));
    while (steps-- > 0 && !io_sim_is_off(c->w.sim))
        step(c);
    if (!io_sim_is_off(c->w.sim) && below(c, 2) == 0) {
        io_sim_crash_at(c->w.sim, 0);
        if (c->cp != NULL) give_up(c);
        c->durable = c->now;
        jworld_close(&c->w, below(c, 4) > 0);
        return;
    }
    c->lost++;
    io_sim_crash(c->w.sim);
    forget(c);
    jworld_abandon(&c->w);
}

static void test_power_loss(void **state)
{
    (void)state;
    uint32_t done = 0, off = 0, lost = 0, seeds = draws_usual_or_full(10, 200);
    for (uint64_t seed = 1; seed <= seeds; seed++) {
        struct campaign *c = mem_zalloc(MEM_TEST, sizeof *c);
        const struct io_sim_opts opts = {.check_direct = true, .short_io = seed % 2 == 0};
        c->seed = seed;
        rng_seed(&c->rng, seed);
        jworld_init(&c->w, io_sim_new(seed, &opts));
        c->w.segment_bytes = BLOCK_BYTES * (2 + below(c, 40));
        for (uint32_t i = 0; i < 8; i++) {
            c->w.fsync = (enum journal_fsync)below(c, 3);
            live(c);
        }
        done += c->done;
        off += c->off;
        lost += c->lost;
        jworld_free(&c->w);
        mem_free(MEM_TEST, c, sizeof *c);
    }
    print_message("%u checkpoints, %u power losses, %u of them while one became valid\n", done,
                  lost, off);
    assert_true(done > seeds * 2);
    assert_true(off > seeds / 5);
}

/* The power-loss test must detect each planted bug. It runs in a child process, which the first
 * failed assertion aborts. */
static void test_power_loss_finds_a_missing_safeguard(void **state)
{
    static const enum plant mistakes[] = {PLANT_CHECKPOINT_UNSYNCED, PLANT_CUT_FORGOTTEN};
    for (size_t i = 0; i < COUNT_OF(mistakes); i++) {
        pid_t child = fork();
        if (child == 0) {
            setenv("CMOCKA_TEST_ABORT", "1", 1);
            plant(mistakes[i]);
            test_power_loss(state);
            _exit(0);
        }
        int status;
        assert_int_equal(waitpid(child, &status, 0), child);
        if (!WIFSIGNALED(status) || WTERMSIG(status) != SIGABRT)
            fail_msg("not found: %s", plant_text(mistakes[i]));
    }
}

/* ---- Disk errors */

/* Writes a checkpoint, and commits it if its log says that it is whole. */
static void try_checkpoint(struct campaign *c)
{
    struct journal_checkpoint_stats stats;
    enum rc rc;
    begin_checkpoint(c);
    for (uint32_t i = 0; i < COUNTERS; i++)
        put(c, c->k[0], SAVED, i, c->cut.at[i], 0, 0);
    while ((rc = journal_checkpoint_close(c->cp, c->k[0], false)) == RC_AGAIN)
        jworld_turn(&c->w, 1000);
    if (rc != RC_OK)
        journal_checkpoint_drop(c->cp, c->w.io);
    else if (journal_checkpoint_commit(c->cp, c->w.io, &stats, &c->w.why) != RC_OK)
        assert_int_equal(stats.files_removed, 0);
}

/* Returns whether the fault fired. Without the last sync, either MANIFEST may survive. */
static bool fail_once(uint32_t ops, uint64_t nth, uint64_t seed)
{
    struct campaign *c = mem_zalloc(MEM_TEST, sizeof *c);
    jworld_init(&c->w, io_sim_new(seed, NULL));
    c->w.segment_bytes = 2 * BLOCK_BYTES;
    c->w.fsync = JOURNAL_EVERYSEC;
    rng_seed(&c->rng, 1);
    assert_int_equal(jworld_recover(&c->w, 1), RC_OK);
    assert_int_equal(jworld_start(&c->w), RC_OK);
    for (uint32_t i = 0; i < 3 * COUNTERS; i++)
        add(c, i % COUNTERS, 0, 0);
    assert_true(jworld_settle(&c->w, 3000000));
    c->durable = c->now;
    io_sim_fault(c->w.sim, ops, nth, -EIO, false);
    try_checkpoint(c);
    bool fired = io_sim_heal(c->w.sim);
    io_sim_crash(c->w.sim);
    jworld_abandon(&c->w);
    recover(c);
    jworld_free(&c->w);
    mem_free(MEM_TEST, c, sizeof *c);
    return fired;
}

static void test_every_operation_fails_once_before_the_power_does(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 8; seed++) {
        uint64_t nth = 1;
        while (fail_once(seed == 1 ? IO_SIM_ALL : IO_SIM_SYNC, nth, seed))
            nth++;
        assert_true(nth > 3);
    }
}

/* ---- Concurrent readers of the WAL */

static void count_log(void *ctx, const char *name)
{
    struct journal__name n;
    *(uint32_t *)ctx += journal__name_parse(name, &n);
}

static uint32_t count_files(struct jworld *w)
{
    uint32_t files = 0;
    assert_int_equal(w->io->ops->file_list(w->io, JLIB_DIR "/log", count_log, &files), 0);
    return files;
}

static void checkpoint_of_nothing(struct jworld *w)
{
    struct journal_checkpoint *cp;
    struct journal_checkpoint_stats stats;
    journal_end_iteration(w->log[0].j, 1);
    assert_int_equal(journal_checkpoint_begin(w->set, &cp), RC_OK);
    struct journal *k = journal_checkpoint_log(cp, w->log[0].j, w->io, w->timers);
    while (journal_checkpoint_close(cp, k, false) == RC_AGAIN)
        jworld_turn(w, 1000);
    assert_int_equal(journal_checkpoint_commit(cp, w->io, &stats, &w->why), RC_OK);
}

static void append_some(struct jworld *w, uint32_t records)
{
    static const uint8_t value[3000];
    const struct bytes arg = bytes_view(value, sizeof value);
    for (; records > 0; records--) {
        journal_append(w->log[0].j, &(struct journal_head){.opcode = 1}, &arg, 1);
        jworld_turn(w, 1000);
    }
    while (journal_safe_lsn(w->log[0].j) < journal_lsn(w->log[0].j))
        jworld_turn(w, 1000);
}

/* Returns how many bytes of a WAL can still be read from its files, counted from its start. */
static uint64_t readable(struct jworld *w, const struct log_generation *g, uint64_t until)
{
    struct bytes frame;
    uint64_t bytes = 0;
    struct log_follower *f = log_follower_open(
        w->set, w->io, &(struct log_pos){.generation = g->number, .lsn = g->log[0].start});
    while (log_follower_next(f, until, &frame) == RC_OK)
        bytes += frame.len;
    log_follower_close(f);
    return bytes;
}

static void test_readers_keep_their_files(void **state)
{
    (void)state;
    struct jworld w;
    struct log_generation old, now;
    jworld_init(&w, io_sim_new(5, NULL));
    w.segment_bytes = 4 * BLOCK_BYTES;
    w.fsync = JOURNAL_EVERYSEC;
    assert_int_equal(jworld_recover(&w, 1), RC_OK);
    assert_int_equal(jworld_start(&w), RC_OK);
    append_some(&w, 40);
    jworld_close(&w, false); /* An unclean close ends the generation. */
    assert_int_equal(jworld_recover(&w, 1), RC_OK);
    assert_int_equal(jworld_start(&w), RC_OK);
    append_some(&w, 40);
    journal_generation_from(w.set, 0, &old);
    journal_generation_from(w.set, old.number + 1, &now);
    journal_hold(w.set, &(struct log_hold){.generation = old.number}, 1);
    uint32_t before = count_files(&w);
    checkpoint_of_nothing(&w);
    assert_true(count_files(&w) >= before);
    assert_true(readable(&w, &old, old.log[0].end) >= 40 * 3000);
    assert_true(readable(&w, &now, journal_safe_lsn(w.log[0].j)) >= 40 * 3000);
    journal_hold(w.set, NULL, 0);
    checkpoint_of_nothing(&w);
    assert_int_equal(readable(&w, &old, old.log[0].end), 0);
    /* Only the segment in use and the preallocated ones remain. */
    assert_true(count_files(&w) <= 4);
    jworld_close(&w, true);
    jworld_free(&w);
}

/* Halves every other segment of a checkpoint, as a disk does that is nearly full. */
static uint32_t fit_unevenly(uint32_t bytes, bool of_checkpoint)
{
    static uint32_t calls;
    return of_checkpoint && calls++ % 2 == 0 ? bytes / 2 : bytes;
}

static void test_segments_of_a_checkpoint_may_differ_in_size(void **state)
{
    (void)state;
    static const uint8_t value[3000];
    const struct bytes arg = bytes_view(value, sizeof value);
    struct jworld w;
    struct journal_checkpoint *cp;
    struct journal_checkpoint_stats stats;
    uint64_t records = 0;
    jworld_init(&w, io_sim_new(6, NULL));
    assert_int_equal(jworld_recover(&w, 1), RC_OK);
    assert_int_equal(jworld_start(&w), RC_OK);
    w.set->opts.fit_segment = fit_unevenly;
    assert_int_equal(journal_checkpoint_begin(w.set, &cp), RC_OK);
    struct journal *k = journal_checkpoint_log(cp, w.log[0].j, w.io, w.timers);
    for (uint32_t i = 0; i < 100; i++)
        journal_append(k, &(struct journal_head){.opcode = 1}, &arg, 1);
    while (journal_checkpoint_close(cp, k, false) == RC_AGAIN)
        jworld_turn(&w, 1000);
    assert_int_equal(journal_checkpoint_commit(cp, w.io, &stats, &w.why), RC_OK);
    jworld_close(&w, true);
    assert_int_equal(jworld_recover(&w, 1), RC_OK);
    const struct journal_replay_opts opts = {.shards = 1, .apply = jlib_count, .ctx = &records};
    assert_int_equal(journal_set_replay(w.set, w.io, &opts, &w.why), RC_OK);
    assert_int_equal(records, 100);
    jworld_free(&w);
}

/* Returns how far the prepared segments reach beyond the end of the WAL, after `mib` more MiB. */
static uint64_t spare_bytes_after(struct jworld *w, uint32_t mib)
{
    static const uint8_t value[1u << 19];
    const struct bytes arg = bytes_view(value, sizeof value);
    struct journal *j = w->log[0].j;
    for (uint32_t i = 0; i < 2 * mib; i++) {
        journal_append(j, &(struct journal_head){.opcode = 1}, &arg, 1);
        do
            jworld_turn(w, 1000);
        while (journal__is_busy(j));
    }
    return journal__prepared_end(j) - journal_lsn(j);
}

static void test_a_short_wal_has_small_segments(void **state)
{
    (void)state;
    struct jworld w;
    jworld_init(&w, io_sim_new(7, NULL));
    w.segment_bytes = 16u << 20;
    assert_int_equal(jworld_recover(&w, 1), RC_OK);
    assert_int_equal(jworld_start(&w), RC_OK);
    assert_in_range(spare_bytes_after(&w, 18), 8u << 20, 12u << 20);
    jworld_close(&w, true);
    jworld_free(&w);
}

int main(void)
{
    log_set_level(LOG_NOTHING);
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_readers_keep_their_files),
        cmocka_unit_test(test_a_short_wal_has_small_segments),
        cmocka_unit_test(test_segments_of_a_checkpoint_may_differ_in_size),
        cmocka_unit_test(test_power_loss),
        cmocka_unit_test(test_every_operation_fails_once_before_the_power_does),
        cmocka_unit_test(test_power_loss_finds_a_missing_safeguard)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
