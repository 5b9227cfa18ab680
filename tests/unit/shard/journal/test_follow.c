/* Tests reading WALs while they are written, across segments, fsync policies and restarts. Every
 * record that a reader gets is compared with what was appended. */
#include "shard/journal/follow.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

#include "tests/lib/draws.h"
#include "tests/unit/shard/journal/jlib.h"

struct follower { /* A follower reads one log. */
    struct log_follower *files;
    struct log_decoder *d;
    struct log_pos at;
};
struct test {
    struct jworld w;
    struct jmodel m;
    struct jreading r;
    struct rng rng;
    struct follower f[JLIB_LOGS_MAX];
};

static void take_up(struct test *t, struct follower *f, uint64_t end)
{
    f->files = log_follower_open(t->w.set, t->w.io, &f->at);
    assert_int_equal(log_decoder_open(&f->at, end, &f->d), RC_OK);
}

static void let_go(struct follower *f)
{
    f->at = log_decoder_pos(f->d);
    log_follower_close(f->files);
    log_decoder_close(f->d);
}

static void follow(struct test *t, const struct log_generation *g, uint16_t l)
{
    t->f[l].at = (struct log_pos){g->number, g->log[l].start, g->log[l].chain, l, g->logs};
    take_up(t, &t->f[l], g->log[l].end);
}

static void follow_all(struct test *t)
{
    struct log_generation g;
    journal_generation_from(t->w.set, 0, &g);
    for (uint16_t l = 0; l < g.logs; l++)
        follow(t, &g, l);
}

/* Reads the frames that end at or below `until`. Returns RC_AGAIN when there are no more. */
static enum rc read_until(struct test *t, struct follower *f, uint64_t until)
{
    struct bytes frame;
    struct journal_record u;
    enum rc rc;
    while ((rc = log_follower_next(f->files, until, &frame)) == RC_OK) {
        log_decoder_give(f->d, frame);
        while ((rc = log_decoder_next(f->d, &u, &t->w.why)) == RC_OK)
            (void)jfound_record(&t->r, &u);
        if (rc != RC_AGAIN) break;
    }
    return rc;
}

static enum rc read_all(struct test *t, uint32_t log)
{
    return read_until(t, &t->f[log], journal_safe_lsn(t->w.log[log].j));
}

static void start(struct test *t, uint32_t logs, enum journal_fsync fsync)
{
    t->w.fsync = fsync;
    enum rc rc = jworld_recover(&t->w, logs);
    if (rc != RC_OK) fail_msg("%.*s", (int)t->w.why.len, (const char *)t->w.why.data);
    assert_int_equal(jworld_start(&t->w), RC_OK);
    jmodel_add_run(&t->m, logs);
}

static void init(struct test *t, uint64_t seed)
{
    *t = (struct test){0};
    jworld_init(&t->w, io_sim_new(seed, &(struct io_sim_opts){.check_direct = true}));
    rng_seed(&t->rng, seed);
}

static void fini(struct test *t)
{
    jworld_free(&t->w);
    jmodel_free(&t->m);
    buf_free(&t->r.text);
    jfound_free(&t->r.f);
}

static void append(struct test *t, uint32_t log, uint32_t bytes, bool joined)
{
    assert_int_equal(journal_reserve(t->w.log[log].j, bytes + 100), RC_OK);
    jmodel_append(&t->m, &t->w, log, bytes, 0, 0, joined);
}

static void append_some(struct test *t, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        uint32_t log = (uint32_t)rng_below(&t->rng, t->w.logs);
        uint64_t dice = rng_below(&t->rng, 400);
        uint32_t bytes = (uint32_t)rng_below(&t->rng, dice == 0 ? 1500000 : dice < 20 ? 9000 : 200);
        bool group = rng_below(&t->rng, 5) == 0;
        if (group) journal_group_begin(t->w.log[log].j);
        append(t, log, bytes, false);
        if (group) {
            append(t, log, bytes / 2, true);
            journal_group_end(t->w.log[log].j);
        }
        if (rng_below(&t->rng, 3) == 0) jworld_turn(&t->w, (int64_t)rng_below(&t->rng, 2000));
    }
}

static void check_all_found(struct test *t)
{
    for (uint32_t r = 0; r < t->m.count; r++)
        for (uint32_t l = 0; l < t->m.run[r].logs; l++)
            assert_int_equal(jfound_at(&t->r.f, r, l), t->m.run[r].log[l].count);
}

static void settle(struct test *t)
{
    for (uint32_t l = 0; l < t->w.logs; l++)
        journal_set_fsync(t->w.log[l].j, JOURNAL_ALWAYS);
    assert_true(jworld_settle(&t->w, 10000000));
}

static void finish(struct test *t)
{
    for (uint32_t l = 0; l < t->w.logs; l++)
        let_go(&t->f[l]);
    jworld_close(&t->w, true);
    fini(t);
}

static void test_follows_while_it_is_written(void **state)
{
    (void)state;
    for (uint64_t seed = 0; seed < draws_usual_or_full(3, 16); seed++) {
        struct test t;
        init(&t, seed);
        start(&t, 1 + (uint32_t)(seed % 3), (enum journal_fsync)rng_below(&t.rng, 3));
        jreading_init(&t.r, &t.m, 2);
        follow_all(&t);
        for (uint32_t i = 0; i < 60; i++) {
            append_some(&t, 1 + (uint32_t)rng_below(&t.rng, 80));
            uint32_t log = (uint32_t)rng_below(&t.rng, t.w.logs);
            if (rng_below(&t.rng, 2) == 0) assert_int_equal(read_all(&t, log), RC_AGAIN);
            if (rng_below(&t.rng, 15) == 0) {
                let_go(&t.f[log]);
                take_up(&t, &t.f[log], UINT64_MAX);
            }
            if (rng_below(&t.rng, 10) == 0)
                journal_set_fsync(t.w.log[log].j, (enum journal_fsync)rng_below(&t.rng, 3));
        }
        settle(&t);
        for (uint32_t l = 0; l < t.w.logs; l++)
            assert_int_equal(read_all(&t, l), RC_AGAIN);
        check_all_found(&t);
        finish(&t);
    }
}

static void test_reads_the_generations_of_earlier_starts(void **state)
{
    (void)state;
    for (uint64_t seed = 0; seed < draws_usual_or_full(2, 12); seed++) {
        struct test t;
        struct log_generation g;
        init(&t, seed);
        jreading_init(&t.r, &t.m, 8);
        for (uint32_t run = 0; run < 8; run++) {
            if (run > 0) jworld_close(&t.w, rng_below(&t.rng, 2) == 0);
            start(&t, 1 + (uint32_t)rng_below(&t.rng, JLIB_LOGS_MAX),
                  (enum journal_fsync)rng_below(&t.rng, 3));
            append_some(&t, (uint32_t)rng_below(&t.rng, 3) * 100);
            settle(&t);
        }
        for (journal_generation_from(t.w.set, 0, &g); g.number != 0;
             journal_generation_from(t.w.set, g.number + 1, &g))
            for (uint16_t l = 0; l < g.logs; l++) {
                follow(&t, &g, l);
                bool ended = g.log[l].end != UINT64_MAX;
                assert_int_equal(ended ? read_until(&t, &t.f[l], g.log[l].end) : read_all(&t, l),
                                 RC_AGAIN);
                let_go(&t.f[l]);
            }
        check_all_found(&t);
        jworld_close(&t.w, true);
        fini(&t);
    }
}

static void begin_long_log(struct test *t, enum journal_fsync fsync)
{
    init(t, 1);
    /* The first segment is shorter than the others. */
    if (fsync == JOURNAL_ALWAYS) t->w.segment_bytes = 3u << 20;
    start(t, 1, fsync);
    jreading_init(&t->r, &t->m, 2);
    follow_all(t);
    for (uint32_t i = 0; i < 800; i++) {
        append(t, 0, 10000, false);
        jworld_turn(&t->w, 0);
    }
    assert_true(jworld_settle(&t->w, 10000000));
}

static void test_damage_ends_the_reading(void **state)
{
    (void)state;
    struct test t;
    begin_long_log(&t, JOURNAL_ALWAYS);
    const char *path = JLIB_DIR "/log/log-00000001-00-00000000000000000000";
    assert_true(io_sim_flip_bit(t.w.sim, path, journal_file_offset(20000) * 8));
    assert_int_equal(read_all(&t, 0), RC_CORRUPT);
    assert_int_equal(jfound_at(&t.r.f, 0, 0), 1); /* Everything before the damage was read. */
    const char *want = "a frame with a wrong checksum";
    assert_non_null(memmem(t.w.why.data, t.w.why.len, want, strlen(want)));
    finish(&t);
}

static void test_a_read_that_fails_is_tried_again(void **state)
{
    (void)state;
    struct test t;
    begin_long_log(&t, JOURNAL_EVERYSEC);
    uint32_t failures = 0;
    for (uint32_t nth = 3; nth < 8; nth++) {
        io_sim_fault(t.w.sim, IO_SIM_READ | IO_SIM_OPEN, nth, -EIO, false);
        failures += read_all(&t, 0) == RC_IO;
        (void)io_sim_heal(t.w.sim);
    }
    assert_true(failures > 0);
    assert_int_equal(read_all(&t, 0), RC_AGAIN);
    check_all_found(&t);
    finish(&t);
}

static void test_shows_nothing_beyond_the_limit(void **state)
{
    (void)state;
    struct test t;
    init(&t, 1);
    start(&t, 1, JOURNAL_NO);
    jreading_init(&t.r, &t.m, 2);
    follow_all(&t);
    uint64_t end[3];
    for (uint32_t i = 0; i < 3; i++) {
        append(&t, 0, 100, false);
        jworld_turn(&t.w, 0);
        end[i] = journal_lsn(t.w.log[0].j);
    }
    /* A cut may fall inside a frame. */
    assert_int_equal(read_until(&t, &t.f[0], end[1] - 1), RC_AGAIN);
    assert_int_equal(log_decoder_pos(t.f[0].d).lsn, end[0]);
    assert_int_equal(read_until(&t, &t.f[0], end[1]), RC_AGAIN);
    let_go(&t.f[0]);
    assert_int_equal(t.f[0].at.lsn, end[1]);
    t.f[0].at.chain ^= 1; /* With a wrong checksum chain, the position belongs to another WAL. */
    take_up(&t, &t.f[0], UINT64_MAX);
    assert_int_equal(read_all(&t, 0), RC_CORRUPT);
    finish(&t);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_follows_while_it_is_written),
        cmocka_unit_test(test_reads_the_generations_of_earlier_starts),
        cmocka_unit_test(test_damage_ends_the_reading),
        cmocka_unit_test(test_a_read_that_fails_is_tried_again),
        cmocka_unit_test(test_shows_nothing_beyond_the_limit),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
