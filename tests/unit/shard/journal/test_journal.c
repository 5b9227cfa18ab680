/* End-to-end tests of WALs on a simulated machine. What is appended must be replayed in whole
 * groups, across restarts, fsync policies, shard counts and file boundaries. */
#include "shard/journal/journal.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>

#include "shard/base/memory/budget.h"
#include "shard/base/slot.h"
#include "shard/rt/cipher.h"
#include "tests/lib/draws.h"
#include "tests/unit/shard/journal/jlib.h"

static void open_world(struct jworld *w, uint64_t seed, uint32_t logs, enum journal_fsync fsync)
{
    jworld_init(w, io_sim_new(seed, &(struct io_sim_opts){.check_direct = true, .short_io = true}));
    w->fsync = fsync;
    assert_int_equal(jworld_recover(w, logs), RC_OK);
    assert_int_equal(jworld_start(w), RC_OK);
}

static void reopen(struct jworld *w, uint32_t logs)
{
    enum rc rc = jworld_recover(w, logs);
    if (rc != RC_OK) fail_msg("%s: %.*s", rc_text(rc), (int)w->why.len, (const char *)w->why.data);
}

static void check_counts(struct jworld *w, const struct jmodel *m)
{
    struct jfound f = jfound_read(w, m);
    for (uint32_t r = 0; r < m->count; r++)
        for (uint32_t l = 0; l < m->run[r].logs; l++)
            assert_int_equal(jfound_at(&f, r, l), m->run[r].log[l].count);
    jfound_free(&f);
}

static void append_some(struct jmodel *m, struct jworld *w, struct rng *rng, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        uint32_t log = (uint32_t)rng_below(rng, w->logs);
        assert_int_equal(journal_reserve(w->log[log].j, 9000), RC_OK);
        jmodel_append(m, w, log, (uint32_t)rng_below(rng, rng_below(rng, 20) == 0 ? 9000 : 100), 0,
                      0, false);
        if (rng_below(rng, 3) == 0) jworld_turn(w, 0);
    }
}

static void test_restarts(void **state)
{
    (void)state;
    for (uint64_t seed = 0; seed < draws_of(25); seed++) {
        struct jworld w;
        struct jmodel m = {0};
        struct rng rng;
        rng_seed(&rng, seed);
        jworld_init(
            &w, io_sim_new(seed, &(struct io_sim_opts){.check_direct = true, .short_io = true}));
        for (uint32_t start = 0; start < 5; start++) {
            w.fsync = (enum journal_fsync)rng_below(&rng, 3);
            uint32_t logs = 1 + (uint32_t)rng_below(&rng, JLIB_LOGS_MAX);
            reopen(&w, logs);
            check_counts(&w, &m);
            assert_int_equal(jworld_start(&w), RC_OK);
            jmodel_add_run(&m, logs);
            append_some(&m, &w, &rng, 300);
            jworld_turn(&w, 0);
            jworld_close(&w, rng_below(&rng, 2) == 0);
        }
        reopen(&w, 2);
        check_counts(&w, &m);
        jworld_free(&w);
        jmodel_free(&m);
    }
}

static void test_clean_stop_continues_the_generation(void **state)
{
    (void)state;
    struct jworld w;
    struct jmodel m = {0};
    open_world(&w, 1, 2, JOURNAL_ALWAYS);
    jmodel_add_run(&m, 2);
    jmodel_append(&m, &w, 0, 10, 0, 0, false);
    jmodel_append(&m, &w, 1, 10, 0, 0, false);
    uint64_t generation = journal_generation(w.log[0].j);
    uint64_t lsn = journal_lsn(w.log[0].j);
    jworld_close(&w, true);
    reopen(&w, 2);
    assert_int_equal(jworld_start(&w), RC_OK);
    assert_int_equal(journal_generation(w.log[0].j), generation);
    assert_int_equal(journal_lsn(w.log[0].j), lsn + FRAME_HEAD_BYTES);
    assert_int_equal(journal_durable_lsn(w.log[0].j), lsn + FRAME_HEAD_BYTES);
    jworld_close(&w, true);
    reopen(&w, 3); /* Another number of logs starts a new generation. */
    assert_int_equal(jworld_start(&w), RC_OK);
    assert_int_equal(journal_generation(w.log[0].j), generation + 1);
    jworld_close(&w, false);
    reopen(&w, 3); /* This follows an unclean stop. */
    check_counts(&w, &m);
    assert_int_equal(jworld_start(&w), RC_OK);
    assert_int_equal(journal_generation(w.log[0].j), generation + 2);
    jworld_close(&w, true);
    jworld_free(&w);
    jmodel_free(&m);
}

/* Under `always`, full-size segments are prefilled with zeros. The first write must wait for only a
 * small part of that work. */
static void test_opens_soon(void **state)
{
    (void)state;
    struct jworld w;
    struct jmodel m = {0};
    jworld_init(&w, io_sim_new(1, &(struct io_sim_opts){.check_direct = true}));
    w.segment_bytes = SEGMENT_BYTES;
    w.fsync = JOURNAL_ALWAYS;
    reopen(&w, 1);
    uint64_t start_ns = clock_mono_ns(io_sim_clock(w.sim));
    assert_int_equal(jworld_start(&w), RC_OK);
    jmodel_add_run(&m, 1);
    jmodel_append(&m, &w, 0, 100, 0, 0, false);
    while (w.log[0].durable < journal_lsn(w.log[0].j))
        jworld_turn(&w, 1000);
    /* Prefilling a whole segment would take 64 writes, or 64 ms. */
    assert_true(clock_mono_ns(io_sim_clock(w.sim)) - start_ns < 20 * 1000000);
    for (uint32_t i = 0; i < 300; i++) { /* This writes past the end of the short segment. */
        jmodel_append(&m, &w, 0, 9000, 0, 0, false);
        jworld_turn(&w, 100);
    }
    assert_true(jworld_settle(&w, 5000000));
    jworld_close(&w, true);
    reopen(&w, 1);
    check_counts(&w, &m);
    jworld_free(&w);
    jmodel_free(&m);
}

/* After a clean stop the same generation continues, so its highest txid must be known. Reusing a
 * txid would merge two transactions into one. */
static void test_txids_of_before_are_known(void **state)
{
    (void)state;
    struct jworld w;
    struct jmodel m = {0};
    open_world(&w, 1, 2, JOURNAL_ALWAYS);
    assert_int_equal(journal_set_txid(w.set), 0);
    jmodel_add_run(&m, 2);
    jmodel_append(&m, &w, 0, 10, 9, 3, false);
    jmodel_append(&m, &w, 1, 10, 9, 3, false);
    jmodel_append(&m, &w, 1, 10, 77, 2, false);
    jmodel_append(&m, &w, 0, 10, 8, 1, false);
    for (uint32_t start = 0; start < 3; start++) {
        jworld_close(&w, start != 1);
        reopen(&w, 2 + start);
        assert_int_equal(journal_set_txid(w.set), 77);
        assert_int_equal(jworld_start(&w), RC_OK);
    }
    jworld_free(&w);
    jmodel_free(&m);
}

static void large_records_and_groups(uint32_t policies)
{
    static const uint32_t sizes[] = {1u << 20,
                                     FRAME_BODY_MAX,
                                     FRAME_BODY_MAX - 24,
                                     FRAME_BODY_MAX - 25,
                                     5u << 20,
                                     (1u << 20) - 150,
                                     0,
                                     FRAME_BODY_MAX + 1,
                                     (2u << 20) + 11,
                                     FRAME_BODY_MAX - 110};
    for (uint32_t policy = 0; policy < policies; policy++) {
        struct jworld w;
        struct jmodel m = {0};
        open_world(&w, policy, 1, (enum journal_fsync)policy);
        jmodel_add_run(&m, 1);
        for (uint32_t i = 0; i < COUNT_OF(sizes); i++) {
            jmodel_append(&m, &w, 0, 40, 0, 0, false);
            assert_int_equal(journal_reserve(w.log[0].j, sizes[i] + 64), RC_OK);
            jmodel_append(&m, &w, 0, sizes[i], 0, 0, false);
            jmodel_append(&m, &w, 0, 40, 0, 0, false);
            if (i % 3 == 0) jworld_turn(&w, 1000);
        }
        for (uint32_t group = 0; group < 6; group++) {
            jmodel_append(&m, &w, 0, 100 * group, 0, 0, false);
            journal_group_begin(w.log[0].j);
            for (uint32_t i = 0; i < 1 + group * 2; i++)
                jmodel_append(&m, &w, 0, 200000 + i + (i == 3 ? sizes[group % COUNT_OF(sizes)] : 0),
                              0, 0, i > 0);
            journal_group_end(w.log[0].j);
            if (group % 2 == 0) jworld_turn(&w, 1000);
        }
        jworld_turn(&w, 0);
        assert_true(jworld_settle(&w, 60000000) || w.fsync == JOURNAL_NO);
        jworld_close(&w, policy != 1);
        reopen(&w, 1);
        check_counts(&w, &m);
        jworld_free(&w);
        jmodel_free(&m);
    }
}

/* Tests a WAL record larger than a frame, one that spans many segments, one that exactly fills a
 * frame, and groups that overflow their frame. */
static void test_large_records_and_groups(void **state)
{
    (void)state;
    large_records_and_groups(3);
}

static void test_the_chunks_of_a_small_process(void **state)
{
    (void)state;
    memory_budget.process_bytes = 200u << 20;
    large_records_and_groups(draws_usual_or_full(2, 3));
    memory_budget.process_bytes = 0;
}

/* The frames of a large record group reach the disk one by one. None of the group counts as durable
 * before its last frame. */
static void test_group_is_durable_as_one(void **state)
{
    (void)state;
    for (uint32_t policy = 0; policy < 2; policy++) {
        struct jworld w;
        struct jmodel m = {0};
        open_world(&w, 8, 1, (enum journal_fsync)policy);
        jmodel_add_run(&m, 1);
        jmodel_append(&m, &w, 0, 500, 0, 0, false);
        uint64_t begin = journal_lsn(w.log[0].j);
        journal_group_begin(w.log[0].j);
        for (uint32_t i = 0; i < 6; i++)
            jmodel_append(&m, &w, 0, 700000, 0, 0, i > 0);
        journal_group_end(w.log[0].j);
        uint64_t end = journal_lsn(w.log[0].j);
        jmodel_append(&m, &w, 0, 500, 0, 0, false);
        uint64_t between = 0;
        for (uint32_t i = 0; i < 20000 && w.log[0].durable < journal_lsn(w.log[0].j); i++) {
            jworld_turn(&w, 500);
            assert_true(w.log[0].durable <= begin || w.log[0].durable >= end);
            between += w.log[0].j->synced_bytes > begin && w.log[0].j->synced_bytes < end;
        }
        assert_int_equal(w.log[0].durable, journal_lsn(w.log[0].j));
        /* The test must have seen moments at which the group could have been split. */
        assert_true(between > 0);
        jworld_close(&w, true);
        reopen(&w, 1);
        check_counts(&w, &m);
        jworld_free(&w);
        jmodel_free(&m);
    }
}

static void count_name(void *ctx, const char *name)
{
    (void)name;
    ++*(uint32_t *)ctx;
}

static void note_name(void *ctx, const char *name)
{
    uint32_t *generations = ctx;
    struct journal__name n;
    if (journal__name_parse(name, &n))
        *generations |= 1u << n.generation;
    else
        assert_true(strcmp(name, "LOCK") == 0 || strcmp(name, "MANIFEST") == 0 ||
                    strcmp(name, "RESERVE") == 0 || strcmp(name, "ENDS") == 0);
}

static uint32_t generations_on_disk(struct jworld *w)
{
    uint32_t generations = 0;
    assert_int_equal(w->io->ops->file_list(w->io, JLIB_DIR "/log", note_name, &generations), 0);
    return generations;
}

static void test_leftovers_go(void **state)
{
    (void)state;
    struct jworld w;
    struct jmodel m = {0};
    open_world(&w, 3, 2, JOURNAL_EVERYSEC);
    io_sim_crash(w.sim); /* The generation is empty, so the next start forgets it. */
    jworld_abandon(&w);
    reopen(&w, 2);
    assert_int_equal(generations_on_disk(&w), 1u << 1);
    assert_int_equal(jworld_start(&w), RC_OK);
    assert_int_equal(generations_on_disk(&w), 1u << 2);
    jmodel_add_run(&m, 2);
    jmodel_append(&m, &w, 1, 10, 0, 0, false);
    assert_true(jworld_settle(&w, 2000000));
    io_sim_crash(w.sim);
    jworld_abandon(&w);
    reopen(&w, 1);
    check_counts(&w, &m);
    assert_int_equal(jworld_start(&w), RC_OK);
    assert_int_equal(generations_on_disk(&w), 1u << 2 | 1u << 3);
    uint32_t files = 0;
    assert_int_equal(w.io->ops->file_list(w.io, JLIB_DIR "/log", count_name, &files), 0);
    /* The files are LOCK, MANIFEST, RESERVE, one of generation 2, and one to three of generation
     * 3. */
    assert_in_range(files, 5, 7);
    jworld_close(&w, true);
    jworld_free(&w);
    jmodel_free(&m);
}

/* Returns the cut position recorded in the newest frame of a WAL. */
static uint64_t newest_cut(struct jworld *w, uint32_t log)
{
    const struct journal *j = w->log[log].j;
    uint64_t cut = 0;
    const uint8_t *end = j->next;
    for (const uint8_t *p = j->chunk->data; p < end;) {
        struct journal_frame_head h;
        assert_true(journal_frame_decode(p, &h));
        assert_true(h.cut <= h.synced);
        cut = h.cut;
        p += FRAME_HEAD_BYTES + h.length;
    }
    return cut;
}

/* A frame records the synced position, but never beyond a transaction that is not yet known to be
 * complete. */
static void test_frames_name_the_cut(void **state)
{
    (void)state;
    struct jworld w;
    struct jmodel m = {0};
    struct journal *j = NULL;
    jworld_init(&w, io_sim_new(1, &(struct io_sim_opts){.delay_us_min = 100, .delay_us_max = 100}));
    w.fsync = JOURNAL_ALWAYS;
    reopen(&w, 2);
    assert_int_equal(jworld_start(&w), RC_OK);
    j = w.log[0].j;
    jmodel_add_run(&m, 2);
    jmodel_append(&m, &w, 0, 10, 0, 0, false);
    assert_true(jworld_settle(&w, 100000));
    uint64_t before = journal_lsn(j);
    jmodel_append(&m, &w, 0, 10, 0, 0, false);
    jworld_turn(&w, 0); /* The frame is sealed, and stays in memory while its write is in flight. */
    assert_int_equal(newest_cut(&w, 0), before);
    assert_true(jworld_settle(&w, 100000));
    uint64_t first = journal_lsn(j);
    jmodel_append(&m, &w, 0, 10, 77, 3, false);
    assert_true(jworld_settle(&w, 100000));
    uint64_t second = journal_lsn(j);
    jmodel_append(&m, &w, 0, 10, 78, 3, false);
    assert_true(jworld_settle(&w, 100000));
    jmodel_append(&m, &w, 0, 10, 0, 0, false);
    jworld_turn(&w, 0);
    assert_int_equal(newest_cut(&w, 0), first);
    assert_true(jworld_settle(&w, 100000));
    journal_cut_known(j, second); /* The first transaction is complete. */
    jmodel_append(&m, &w, 0, 10, 0, 0, false);
    jworld_turn(&w, 0);
    assert_int_equal(newest_cut(&w, 0), second);
    assert_true(jworld_settle(&w, 100000));
    journal_cut_known(j, journal_lsn(j));
    before = journal_lsn(j);
    jmodel_append(&m, &w, 0, 10, 0, 0, false);
    jworld_turn(&w, 0);
    assert_int_equal(newest_cut(&w, 0), before);
    jworld_free(&w);
    jmodel_free(&m);
}

/* The known cut may fall between two parts of one frame. */
static void test_frames_name_no_cut_in_their_middle(void **state)
{
    (void)state;
    struct jworld w;
    struct jmodel m = {0};
    jworld_init(&w, io_sim_new(1, &(struct io_sim_opts){.delay_us_min = 100, .delay_us_max = 100}));
    w.fsync = JOURNAL_ALWAYS;
    reopen(&w, 2);
    assert_int_equal(jworld_start(&w), RC_OK);
    struct journal *j = w.log[0].j;
    jmodel_add_run(&m, 2);
    jmodel_append(&m, &w, 0, 10, 77, 3, false);
    uint64_t second = journal_lsn(j);
    jmodel_append(&m, &w, 0, 10, 78, 3, false);
    assert_true(jworld_settle(&w, 100000));
    journal_cut_known(j, second);
    jmodel_append(&m, &w, 0, 10, 0, 0, false);
    jworld_turn(&w, 0);
    assert_int_equal(newest_cut(&w, 0), second);
    jworld_free(&w);
    jmodel_free(&m);
}

struct routed {
    uint32_t shard, shards;
    uint32_t records, all;
};

static bool on_routed(void *ctx, const struct journal_record *u)
{
    struct routed *r = ctx;
    if (u->slot == JOURNAL_SLOT_ALL) {
        r->all++;
        return true;
    }
    assert_int_equal(slot_shard(u->slot, r->shards), r->shard);
    r->records++;
    return true;
}

static void test_replay_routes_by_slot(void **state)
{
    (void)state;
    struct jworld w;
    struct rng rng;
    rng_seed(&rng, 7);
    open_world(&w, 3, 3, JOURNAL_EVERYSEC);
    for (uint32_t i = 0; i < 3000; i++) {
        uint32_t log = i % 3;
        struct journal_head head = {
            .opcode = 9, .slot = i % 100 == 0 ? JOURNAL_SLOT_ALL : jlib_slot(&rng, log, 3)};
        struct bytes arg = BYTES_LIT("value");
        journal_append(w.log[log].j, &head, &arg, 1);
    }
    jworld_close(&w, true);
    for (uint32_t shards = 1; shards <= 5; shards++) {
        uint32_t records = 0;
        reopen(&w, 3);
        for (uint32_t s = 0; s < shards; s++) {
            struct routed r = {.shard = s, .shards = shards};
            assert_int_equal(
                journal_set_replay(w.set, w.io,
                                   &(struct journal_replay_opts){
                                       .shard = s, .shards = shards, .apply = on_routed, .ctx = &r},
                                   &w.why),
                RC_OK);
            records += r.records;
            assert_int_equal(r.all, shards == 3 ? 10 : 30);
        }
        assert_int_equal(records, 2970);
        jworld_abandon(&w);
    }
    jworld_free(&w);
}

static bool stop_at_once(void *ctx, const struct journal_record *u)
{
    (void)ctx;
    (void)u;
    return false;
}

static void test_apply_may_refuse(void **state)
{
    (void)state;
    struct jworld w;
    struct jmodel m = {0};
    open_world(&w, 3, 1, JOURNAL_NO);
    jmodel_add_run(&m, 1);
    jmodel_append(&m, &w, 0, 10, 0, 0, false);
    jworld_close(&w, true);
    reopen(&w, 1);
    assert_int_equal(
        journal_set_replay(w.set, w.io,
                           &(struct journal_replay_opts){
                               .shard = 0, .shards = 1, .apply = stop_at_once, .ctx = NULL},
                           &w.why),
        RC_CORRUPT);
    assert_true(w.why.len > 0);
    jworld_free(&w);
    jmodel_free(&m);
}

static void test_lock_and_ids(void **state)
{
    (void)state;
    struct jworld w;
    open_world(&w, 3, 1, JOURNAL_NO);
    struct journal_opts opts = jworld_opts(&w, 1);
    struct journal_set *set = NULL;
    assert_int_equal(journal_set_open(&opts, w.io, &set, &w.why), RC_LOCKED);
    jworld_close(&w, true);
    opts.node_id[0] ^= 1;
    assert_int_equal(journal_set_open(&opts, w.io, &set, &w.why), RC_INVALID);
    memset(opts.node_id, 0, sizeof opts.node_id);
    assert_int_equal(journal_set_open(&opts, w.io, &set, &w.why), RC_OK);
    journal_set_close(set);
    opts.segment_bytes = 5000;
    assert_int_equal(journal_set_open(&opts, w.io, &set, &w.why), RC_INVALID);
    jworld_free(&w);
}

static void test_policies(void **state)
{
    (void)state;
    struct jworld w;
    struct jmodel m = {0};
    open_world(&w, 5, 1, JOURNAL_EVERYSEC);
    struct journal *j = w.log[0].j;
    jmodel_add_run(&m, 1);
    jmodel_append(&m, &w, 0, 100, 0, 0, false);
    assert_true(jworld_settle(&w, 1100000)); /* The tick comes within a second. */
    journal_set_fsync(j, JOURNAL_NO);
    jmodel_append(&m, &w, 0, 100, 0, 0, false);
    assert_false(jworld_settle(&w, 3000000));
    struct journal_stats stats;
    journal_stats_read(j, &stats);
    assert_int_equal(stats.gathered_bytes, 0);
    assert_true(stats.durable_lsn < stats.lsn);
    assert_false(stats.direct);
    journal_set_fsync(j, JOURNAL_ALWAYS);
    assert_true(jworld_settle(&w, 10000));
    jmodel_append(&m, &w, 0, 100, 0, 0, false);
    assert_true(jworld_settle(&w, 10000)); /* A buffered segment needs a write and a sync. */
    for (uint32_t i = 0; i < 400;
         i++) { /* This uses up the segments that were prepared for buffered writes. */
        jmodel_append(&m, &w, 0, 1000, 0, 0, false);
        assert_true(jworld_settle(&w, 100000));
    }
    journal_stats_read(j, &stats);
    assert_true(stats.direct);
    /* A segment that was opened for direct writes stays that way. */
    journal_set_fsync(j, JOURNAL_EVERYSEC);
    jmodel_append(&m, &w, 0, 1000, 0, 0, false);
    journal_end_iteration(j, 0);
    journal_stats_read(j, &stats);
    assert_int_equal(stats.gathered_bytes,
                     0); /* The kernel has the data at the end of the iteration, as usual. */
    jmodel_append(&m, &w, 0, 7000, 0, 0, false);
    assert_true(jworld_settle(&w, 1100000));
    assert_int_equal(m.run[0].log[0].count, stats.records + 1);
    jworld_close(&w, false);
    reopen(&w, 1);
    check_counts(&w, &m);
    jworld_free(&w);
    jmodel_free(&m);
}

/* The kernel does not yet have a write that began under `always`, nor what queues after it. Replies
 * that depend on them must keep waiting. */
static void test_a_write_is_under_way_when_always_ends(void **state)
{
    (void)state;
    struct jworld w;
    struct jmodel m = {0};
    open_world(&w, 6, 1, JOURNAL_ALWAYS);
    struct journal *j = w.log[0].j;
    jmodel_add_run(&m, 1);
    jmodel_append(&m, &w, 0, 100, 0, 0, false);
    assert_true(jworld_settle(&w, 100000));
    assert_true(journal_makes_wait(j));
    uint64_t before = journal_safe_lsn(j);
    jmodel_append(&m, &w, 0, 100, 0, 0, false);
    journal_end_iteration(j, 0);
    uint64_t first = journal_lsn(j);
    journal_set_fsync(j, JOURNAL_NO);
    assert_true(journal_makes_wait(j));
    assert_int_equal(journal_safe_lsn(j), before);
    jmodel_append(&m, &w, 0, 100, 0, 0, false);
    journal_end_iteration(j, 0);
    uint64_t second = journal_lsn(j);
    assert_int_equal(journal_safe_lsn(j), before);
    while (journal_safe_lsn(j) < second) {
        assert_true(journal_makes_wait(j));
        jworld_turn(&w, 1000);
    }
    assert_true(first < second);
    while (j->ready == NULL)
        jworld_turn(&w, 1000);
    jmodel_append(&m, &w, 0, 100, 0, 0, false);
    journal_end_iteration(j, 0);
    /* Under the new policy, the kernel got the data at once. */
    assert_false(journal_makes_wait(j));
    jworld_close(&w, false);
    reopen(&w, 1);
    check_counts(&w, &m);
    jworld_free(&w);
    jmodel_free(&m);
}

/* The replies of the iteration in which `always` begins leave at its end, like earlier ones. The
 * kernel has their writes, although a sync is in flight for which the writes of `always` wait. */
static void test_always_begins_within_a_iteration(void **state)
{
    (void)state;
    struct jworld w;
    struct jmodel m = {0};
    open_world(&w, 8, 1, JOURNAL_EVERYSEC);
    struct journal *j = w.log[0].j;
    jmodel_add_run(&m, 1);
    jmodel_append(&m, &w, 0, 100, 0, 0, false);
    journal_end_iteration(j, 0);
    journal_set_fsync(j, JOURNAL_EVERYSEC); /* This starts a sync. */
    jmodel_append(&m, &w, 0, 100, 0, 0, false);
    uint64_t told = journal_lsn(j);
    journal_set_fsync(j, JOURNAL_ALWAYS);
    journal_end_iteration(j, 0);
    struct journal_stats stats;
    journal_stats_read(j, &stats);
    assert_true(stats.lsn - stats.gathered_bytes >= told);
    assert_true(jworld_settle(&w, 100000));
    jworld_close(&w, false);
    reopen(&w, 1);
    check_counts(&w, &m);
    jworld_free(&w);
    jmodel_free(&m);
}

/* Without a spare segment, an iteration may find no space. Replies that depend on the WAL then wait
 * until a segment is ready. */
static void test_who_tells_waits_while_no_segment_is_ready(void **state)
{
    (void)state;
    struct jworld w;
    struct jmodel m = {0};
    open_world(&w, 9, 1, JOURNAL_NO);
    struct journal *j = w.log[0].j;
    jmodel_add_run(&m, 1);
    jmodel_append(&m, &w, 0, 100, 0, 0, false);
    journal_end_iteration(j, 0); /* This takes the only spare segment. */
    assert_true(journal_makes_wait(j));
    assert_int_equal(journal_safe_lsn(j), journal_lsn(j));
    while (journal_makes_wait(j))
        jworld_turn(&w, 1000);
    for (uint32_t i = 0; i < 200; i++) { /* This is more than fits, so some of it is buffered. */
        jmodel_append(&m, &w, 0, 1000, 0, 0, false);
        journal_end_iteration(j, 0);
        assert_true(journal_makes_wait(j) || journal_safe_lsn(j) == journal_lsn(j));
    }
    assert_true(journal_makes_wait(j));
    while (journal_makes_wait(j))
        jworld_turn(&w, 1000);
    assert_int_equal(journal_safe_lsn(j), journal_lsn(j));
    jworld_close(&w, false);
    reopen(&w, 1);
    check_counts(&w, &m);
    jworld_free(&w);
    jmodel_free(&m);
}

/* When the unwritten backlog exceeds its limit, writers must wait until it shrinks. */
static void test_backlog_is_bounded(void **state)
{
    (void)state;
    struct jworld w;
    jworld_init(
        &w, io_sim_new(2, &(struct io_sim_opts){.delay_us_min = 3000000, .delay_us_max = 3000000}));
    assert_int_equal(jworld_recover(&w, 1), RC_OK);
    assert_int_equal(jworld_start(&w), RC_OK);
    struct jmodel m = {0};
    jmodel_add_run(&m, 1);
    uint32_t count = 0;
    while (count < 1000 && !journal_behind(w.log[0].j)) {
        assert_int_equal(journal_reserve(w.log[0].j, 100000), RC_OK);
        jmodel_append(&m, &w, 0, 99000, 0, 0, false);
        if (++count % 10 == 0) jworld_turn(&w, 0);
    }
    assert_in_range((uint64_t)count * 99000, JOURNAL_BEHIND_BYTES - (1u << 20),
                    JOURNAL_BEHIND_BYTES + (4u << 20));
    for (uint32_t i = 0; i < 200; i++) { /* A transaction that has begun keeps appending. */
        assert_int_equal(journal_reserve(w.log[0].j, 100000), RC_OK);
        jmodel_append(&m, &w, 0, 99000, 0, 0, false);
    }
    jworld_turn(&w, 0);
    assert_false(w.log[0].refusing); /* Waiting is not a refusal. */
    assert_true(jworld_settle(&w, UINT64_MAX / 4000));
    assert_false(journal_behind(w.log[0].j));
    jworld_close(&w, true);
    reopen(&w, 1);
    check_counts(&w, &m);
    jworld_free(&w);
    jmodel_free(&m);
}

/* A WAL record ends about `left` bytes before the end of its chunk, and a group follows in the same
 * iteration. */
static void group_near_the_end_of_a_chunk(uint32_t left)
{
    struct jworld w;
    struct jmodel m = {0};
    jworld_init(&w, io_sim_new(9, &(struct io_sim_opts){.check_direct = true}));
    w.fsync = JOURNAL_ALWAYS;
    assert_int_equal(jworld_recover(&w, 1), RC_OK);
    assert_int_equal(jworld_start(&w), RC_OK);
    jmodel_add_run(&m, 1);
    struct journal *j = w.log[0].j;
    journal_group_begin(j);
    jmodel_append(&m, &w, 0, FRAME_BYTES_MAX, 0, 0, false);
    jmodel_append(&m, &w, 0, (uint32_t)(j->limit - j->next) - left, 0, 0, true);
    journal_group_end(j);
    journal_group_begin(j);
    uint64_t begin = journal_lsn(j);
    jmodel_append(&m, &w, 0, 900000, 0, 0, false);
    journal_group_end(j);
    assert_true(jworld_settle(&w, 60000000));
    assert_true(begin < w.log[0].durable);
    jworld_close(&w, true);
    reopen(&w, 1);
    check_counts(&w, &m);
    jworld_free(&w);
    jmodel_free(&m);
}

/* The first record of a group does not fit after the previous record. Even so, no chain of frames
 * may end inside the group. */
static void group_behind_an_open_frame(uint32_t left)
{
    struct jworld w;
    struct jmodel m = {0};
    open_world(&w, 8, 1, JOURNAL_ALWAYS);
    jmodel_add_run(&m, 1);
    struct journal *j = w.log[0].j;
    jmodel_append(&m, &w, 0, 500, 0, 0, false);
    jmodel_append(&m, &w, 0, (uint32_t)(j->limit - j->next) - left, 0, 0, false);
    journal_group_begin(j);
    uint64_t begin = journal_lsn(j);
    jmodel_append(&m, &w, 0, 900000, 0, 0, false);
    journal_group_end(j);
    uint64_t end = journal_lsn(j);
    for (uint32_t i = 0; i < 20000 && w.log[0].durable < end; i++) {
        jworld_turn(&w, 500);
        assert_true(w.log[0].durable <= begin || w.log[0].durable >= end);
    }
    assert_true(w.log[0].durable >= end);
    jworld_close(&w, true);
    jworld_free(&w);
    jmodel_free(&m);
}

/* Repeats the tests with encrypted frames, whose bodies are 32 bytes smaller. */
static void test_encrypted(void **state)
{
    struct buf why;
    buf_init(&why, MEM_JOURNAL);
    char path[] = "/tmp/journal-keys-XXXXXX";
    int fd = mkstemp(path);
    assert_int_equal(
        write(fd, "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef", 64), 64);
    assert_int_equal(cipher_load(path, true, &why), RC_OK);
    large_records_and_groups(draws_usual_or_full(2, 3));
    test_group_is_durable_as_one(state);
    for (uint32_t left = 16; left <= 40; left += 12)
        group_near_the_end_of_a_chunk(left);
    group_behind_an_open_frame(130);
    group_behind_an_open_frame(500000);
    test_leftovers_go(state);
    test_replay_routes_by_slot(state);
    test_policies(state);
    /* The bound does not depend on encryption. */
    if (draws_are_full()) test_backlog_is_bounded(state);
    assert_int_equal(cipher_load(path, false, &why), RC_OK);
    assert_int_equal(close(fd), 0);
    assert_int_equal(unlink(path), 0);
    buf_free(&why);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_restarts),
        cmocka_unit_test(test_clean_stop_continues_the_generation),
        cmocka_unit_test(test_opens_soon),
        cmocka_unit_test(test_txids_of_before_are_known),
        cmocka_unit_test(test_large_records_and_groups),
        cmocka_unit_test(test_the_chunks_of_a_small_process),
        cmocka_unit_test(test_group_is_durable_as_one),
        cmocka_unit_test(test_leftovers_go),
        cmocka_unit_test(test_frames_name_the_cut),
        cmocka_unit_test(test_frames_name_no_cut_in_their_middle),
        cmocka_unit_test(test_replay_routes_by_slot),
        cmocka_unit_test(test_apply_may_refuse),
        cmocka_unit_test(test_lock_and_ids),
        cmocka_unit_test(test_policies),
        cmocka_unit_test(test_a_write_is_under_way_when_always_ends),
        cmocka_unit_test(test_always_begins_within_a_iteration),
        cmocka_unit_test(test_who_tells_waits_while_no_segment_is_ready),
        cmocka_unit_test(test_backlog_is_bounded),
        cmocka_unit_test(test_encrypted),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
