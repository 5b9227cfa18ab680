/* Logs that are read while they are written: from memory, from files, over segments, policies, restarts and
 * power loss. Whatever a reader gets is compared with what was appended, unit by unit. */
#include "shard/journal/cursor.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

#include "tests/lib/draws.h"
#include "tests/unit/shard/journal/jlib.h"

struct follower { /* of one log */
    struct log_cursor *c;
    struct log_decoder *d;
    struct log_pos at;
    uint32_t loads;
    uint64_t limit;
};
struct test {
    struct jworld w;
    struct jmodel m;
    struct jreading r;
    struct rng rng;
    struct follower f[JLIB_LOGS_MAX];
};

static void on_loaded(void *ctx)
{
    ((struct follower *)ctx)->loads++;
}

static uint64_t limit_of(void *ctx)
{
    return ((struct follower *)ctx)->limit;
}

static enum rc take_up(struct test *t, uint32_t shard, struct follower *f)
{
    const struct log_reader reader = {.ctx = f, .limit = limit_of, .loaded = on_loaded};
    enum rc rc = journal_cursor_open(t->w.log[shard].j, &f->at, &reader, &f->c);
    if (rc == RC_OK) assert_int_equal(log_decoder_open(&f->at, log_cursor_end(f->c), &f->d), RC_OK);
    return rc;
}

static uint64_t loads_of_all;

static void let_go(struct follower *f)
{
    loads_of_all += f->loads;
    f->loads = 0;
    f->at = log_decoder_pos(f->d);
    log_cursor_close(f->c);
    log_decoder_close(f->d);
    f->c = NULL;
}

static void follow_all(struct test *t)
{
    for (uint32_t l = 0; l < t->w.logs; l++) {
        t->f[l] = (struct follower){.limit = UINT64_MAX};
        assert_int_equal(journal_begin_after(t->w.log[l].j, 0, l, &t->f[l].at), RC_OK);
        assert_int_equal(take_up(t, l, &t->f[l]), RC_OK);
    }
}

/* One read and its units. */
static enum rc read_some(struct test *t, struct follower *f)
{
    struct bytes frames;
    struct journal_unit u;
    enum rc rc = log_cursor_read(f->c, &frames, &t->w.why);
    if (rc != RC_OK) return rc;
    log_decoder_give(f->d, frames);
    while ((rc = log_decoder_next(f->d, &u, &t->w.why)) == RC_OK)
        (void)jfound_unit(&t->r, &u);
    if (rc != RC_AGAIN)
        fail_msg("decoder: %s %.*s", rc_text(rc), (int)t->w.why.len, (const char *)t->w.why.data);
    return RC_OK;
}

/* Until there is no more, files included. */
static enum rc read_all(struct test *t, struct follower *f)
{
    while (true) {
        enum rc rc = read_some(t, f);
        if (rc == RC_OK) continue;
        uint32_t loads = f->loads;
        if (rc == RC_AGAIN)
            for (uint32_t i = 0; i < 100 && f->loads == loads; i++)
                (void)io_turn(t->w.io, 1000);
        if (rc != RC_AGAIN || f->loads == loads) return rc;
    }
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
    jworld_init(&t->w,
                io_sim_new(seed, &(struct io_sim_opts){.check_direct = true, .short_io = true}));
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

/* Never ahead of what the policy keeps, however far behind. */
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
            /* A change to `always` asks for more of the same log: what was shown stays shown. */
            uint64_t shown = log_cursor_pos(t.f[log].c).lsn;
            if (rng_below(&t.rng, 2) == 0) (void)read_some(&t, &t.f[log]);
            if (rng_below(&t.rng, 5) == 0) (void)read_all(&t, &t.f[log]);
            uint64_t lsn = log_cursor_pos(t.f[log].c).lsn;
            assert_true(lsn == shown || lsn <= journal_safe_lsn(t.w.log[log].j));
            if (rng_below(&t.rng, 15) == 0) {
                let_go(&t.f[log]); /* and comes back to where he was */
                assert_int_equal(take_up(&t, log, &t.f[log]), RC_OK);
            }
            if (rng_below(&t.rng, 10) == 0)
                journal_set_fsync(t.w.log[log].j, (enum journal_fsync)rng_below(&t.rng, 3));
        }
        for (uint32_t l = 0; l < t.w.logs; l++)
            journal_set_fsync(t.w.log[l].j, JOURNAL_ALWAYS);
        assert_true(jworld_settle(&t.w, 10000000));
        for (uint32_t l = 0; l < t.w.logs; l++) {
            assert_int_equal(read_all(&t, &t.f[l]), RC_AGAIN);
            let_go(&t.f[l]);
        }
        check_all_found(&t);
        jworld_close(&t.w, true);
        fini(&t);
    }
    assert_true(loads_of_all > draws_usual_or_full(20, 100)); /* files were read, too */
}

/* ---- over starts */

struct reached { /* by somebody who reads all logs */
    struct log_pos at[JLIB_LOGS_MAX];
    uint32_t logs;
};

static bool next_generation(struct test *t, struct reached *r)
{
    uint64_t after = r->at[0].generation;
    if (journal_begin_after(t->w.log[0].j, after, 0, &r->at[0]) != RC_OK) return false;
    r->logs = r->at[0].logs;
    for (uint32_t l = 1; l < r->logs; l++)
        assert_int_equal(journal_begin_after(t->w.log[0].j, after, l, &r->at[l]), RC_OK);
    return true;
}

/* All logs of a generation, then those of the next. Ended ones are read by any shard. */
static void catch_up(struct test *t, struct reached *r)
{
    do {
        bool ended = r->at[0].generation != journal_generation(t->w.log[0].j);
        for (uint32_t l = 0; l < r->logs; l++) {
            struct follower *f = &t->f[l];
            *f = (struct follower){.at = r->at[l], .limit = UINT64_MAX};
            enum rc rc = take_up(t, ended ? 0 : l, f);
            if (rc == RC_OK) {
                rc = read_all(t, f);
                let_go(f);
            }
            assert_int_equal(rc, ended ? RC_CLOSED : RC_AGAIN);
            r->at[l] = f->at;
        }
    } while (next_generation(t, r));
}

static void test_goes_on_after_restarts(void **state)
{
    (void)state;
    for (uint64_t seed = 0; seed < draws_usual_or_full(2, 12); seed++) {
        struct test t;
        struct reached r = {0};
        init(&t, seed);
        jreading_init(&t.r, &t.m, 8);
        for (uint32_t life = 0; life < 8; life++) {
            uint32_t logs = 1 + (uint32_t)rng_below(&t.rng, JLIB_LOGS_MAX);
            if (life > 0 && rng_below(&t.rng, 2) == 0) logs = t.m.run[life - 1].logs;
            start(&t, logs, (enum journal_fsync)rng_below(&t.rng, 3));
            if (life == 0) assert_true(next_generation(&t, &r));
            append_some(&t, (uint32_t)rng_below(&t.rng, 3) * 100); /* also none */
            journal_set_fsync(t.w.log[0].j, JOURNAL_ALWAYS);
            for (uint32_t l = 0; l < logs; l++)
                journal_set_fsync(t.w.log[l].j, JOURNAL_ALWAYS);
            assert_true(jworld_settle(&t.w, 10000000));
            if (life == 7 || rng_below(&t.rng, 2) == 0) {
                catch_up(&t, &r);
                check_all_found(&t);
            }
            if (life < 7) append_some(&t, (uint32_t)rng_below(&t.rng, 2) * 50);
            jworld_close(&t.w, rng_below(&t.rng, 2) == 0);
        }
        fini(&t);
    }
}

/* Power goes. Under `always` nobody has more than the log; else who has is told so, and who has not goes on. */
static void test_power_loss(void **state)
{
    (void)state;
    uint32_t ahead = 0, behind = 0;
    for (uint64_t seed = 0; seed < draws_usual_or_full(30, 60); seed++) {
        struct test t;
        init(&t, seed);
        start(&t, 1, seed % 2 == 0 ? JOURNAL_ALWAYS : JOURNAL_EVERYSEC);
        jreading_init(&t.r, &t.m, 3);
        follow_all(&t);
        append_some(&t, 200);
        if (seed % 4 < 2) jworld_turn(&t.w, 0);
        (void)read_all(&t, &t.f[0]);
        uint32_t got = jfound_at(&t.r.f, 0, 0);
        let_go(&t.f[0]);
        io_sim_crash(t.w.sim);
        jworld_abandon(&t.w);
        assert_int_equal(jworld_recover(&t.w, 1), RC_OK);
        struct jfound f = jfound_read(&t.w, &t.m);
        uint32_t kept = jfound_at(&f, 0, 0);
        jfound_free(&f);
        assert_int_equal(jworld_start(&t.w), RC_OK);
        if (t.w.fsync == JOURNAL_ALWAYS) assert_true(got <= kept);
        t.m.run[0].log[0].count = kept;
        enum rc rc = take_up(&t, 0, &t.f[0]);
        if (got > kept) {
            ahead++;
            assert_int_equal(rc, RC_NOTFOUND);
        } else if (rc == RC_OK) {
            behind++;
            assert_int_equal(read_all(&t, &t.f[0]), RC_CLOSED);
            assert_int_equal(jfound_at(&t.r.f, 0, 0), kept);
            let_go(&t.f[0]);
        }
        jworld_close(&t.w, true);
        fini(&t);
    }
    assert_true(ahead > draws_usual_or_full(1, 3));
    assert_true(behind > draws_usual_or_full(10, 20));
}

/* ---- one thing at a time */

/* A log that is long enough to be in files only, with a reader at its begin. */
static void begin_long_log(struct test *t, enum journal_fsync fsync)
{
    init(t, 1);
    if (fsync == JOURNAL_ALWAYS) t->w.segment_bytes = 3u << 20; /* the first one is shorter */
    start(t, 1, fsync);
    jreading_init(&t->r, &t->m, 2);
    follow_all(t);
    for (uint32_t i = 0; i < 800; i++) {
        append(t, 0, 10000, false);
        jworld_turn(&t->w, 0);
    }
    assert_true(jworld_settle(&t->w, 10000000));
}

static void test_damage_is_told_by_name_and_offset(void **state)
{
    (void)state;
    struct test t;
    begin_long_log(&t, JOURNAL_ALWAYS);
    const char *path = JLIB_DIR "/log/log-00000001-00-00000000000000000000";
    uint64_t bit = journal_file_offset(20000) * 8;
    assert_true(io_sim_flip_bit(t.w.sim, path, bit));
    assert_int_equal(read_all(&t, &t.f[0]), RC_CORRUPT);
    assert_int_equal(jfound_at(&t.r.f, 0, 0), 1); /* all before it */
    char want[200];
    (void)snprintf(want, sizeof want, "%s at offset %llu: a frame with a wrong checksum", path,
                   (unsigned long long)journal_file_offset(log_cursor_pos(t.f[0].c).lsn));
    assert_int_equal(t.w.why.len, strlen(want));
    assert_memory_equal(t.w.why.data, want, strlen(want));
    assert_true(io_sim_flip_bit(t.w.sim, path, bit));
    assert_int_equal(read_all(&t, &t.f[0]), RC_AGAIN);
    check_all_found(&t);
    let_go(&t.f[0]);
    jworld_close(&t.w, true);
    fini(&t);
}

static void test_a_read_that_fails_is_tried_again(void **state)
{
    (void)state;
    struct test t;
    begin_long_log(&t, JOURNAL_EVERYSEC);
    for (uint32_t nth = 1; nth < 30; nth++) {
        io_sim_fault(t.w.sim, IO_SIM_READ | IO_SIM_OPEN, nth, -EIO, false);
        enum rc rc = read_all(&t, &t.f[0]);
        bool fired = io_sim_heal(t.w.sim);
        assert_int_equal(rc, fired ? RC_IO : RC_AGAIN);
        if (!fired) break;
    }
    assert_int_equal(read_all(&t, &t.f[0]), RC_AGAIN);
    check_all_found(&t);
    let_go(&t.f[0]);
    jworld_close(&t.w, true);
    fini(&t);
}

/* What was lent stays as it is while the log goes on, and files are pinned from the reader's place on. */
static void test_lends_and_pins(void **state)
{
    (void)state;
    struct test t;
    struct bytes frames;
    begin_long_log(&t, JOURNAL_ALWAYS);
    const struct journal *j = t.w.log[0].j;
    assert_int_equal(journal_pinned(j, 1, 0), 0);
    assert_int_equal(read_all(&t, &t.f[0]), RC_AGAIN);
    uint64_t lsn = log_cursor_pos(t.f[0].c).lsn;
    assert_int_equal(journal_pinned(j, 1, 0), lsn);
    assert_true(journal_pinned(j, 1, 1) == UINT64_MAX);
    append(&t, 0, 5000, false);
    assert_true(jworld_settle(&t.w, 1000000));
    assert_int_equal(log_cursor_read(t.f[0].c, &frames, &t.w.why), RC_OK);
    uint8_t copy[5100];
    assert_true(frames.len < sizeof copy);
    memcpy(copy, frames.data, frames.len);
    for (uint32_t i = 0; i < 800; i++) {
        append(&t, 0, 10000, false);
        jworld_turn(&t.w, 0);
    }
    assert_memory_equal(frames.data, copy, frames.len);
    log_cursor_close(t.f[0].c);
    log_decoder_close(t.f[0].d);
    assert_true(journal_pinned(j, 1, 0) == UINT64_MAX);
    jworld_close(&t.w, true);
    fini(&t);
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
    t.f[0].limit = end[1] - 1; /* a cut may lie inside of a frame */
    assert_int_equal(read_some(&t, &t.f[0]), RC_OK);
    assert_int_equal(log_cursor_pos(t.f[0].c).lsn, end[0]);
    assert_int_equal(read_some(&t, &t.f[0]), RC_AGAIN);
    t.f[0].limit = end[1];
    assert_int_equal(read_all(&t, &t.f[0]), RC_AGAIN);
    assert_int_equal(log_cursor_pos(t.f[0].c).lsn, end[1]);
    struct log_pos wrong = t.f[0].at;
    wrong.lsn = end[2] + 1;
    struct log_cursor *c;
    const struct log_reader reader = {.ctx = &t};
    assert_int_equal(journal_cursor_open(t.w.log[0].j, &wrong, &reader, &c), RC_NOTFOUND);
    wrong = log_cursor_pos(t.f[0].c);
    wrong.chain ^= 1; /* somebody else's log */
    assert_int_equal(journal_cursor_open(t.w.log[0].j, &wrong, &reader, &c), RC_OK);
    struct bytes frames;
    assert_int_equal(log_cursor_read(c, &frames, &t.w.why), RC_CORRUPT);
    log_cursor_close(c);
    let_go(&t.f[0]);
    jworld_close(&t.w, true);
    fini(&t);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_follows_while_it_is_written),
        cmocka_unit_test(test_goes_on_after_restarts),
        cmocka_unit_test(test_power_loss),
        cmocka_unit_test(test_damage_is_told_by_name_and_offset),
        cmocka_unit_test(test_a_read_that_fails_is_tried_again),
        cmocka_unit_test(test_lends_and_pins),
        cmocka_unit_test(test_shows_nothing_beyond_the_limit),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
