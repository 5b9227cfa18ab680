/* shard/base/steady.c: records the steps of the wall clock. An era is the time between two steps. A
 * reader takes the current era without a lock, because an era never changes, and its array entry is
 * reused only after ERAS_MAX further steps. */
#include "shard/base/steady.h"

#include <stdatomic.h>
#include <stdlib.h>

#include "shard/base/clock.h"
#include "shard/base/log.h"

#define ERAS_MAX 256u
#define STEP_US INT64_C(1000000)
#define BELIEVED_AFTER_US (INT64_C(600) * 1000000)
#define READING_US 1000 /* Both clocks must be read within this time. */

struct era {
    int64_t began_us; /* When the era began, on the monotonic clock. */
    /* The offsets from the monotonic clock to the wall clock and to WAL timestamps. */
    int64_t wall_us, stamp_us;
};
static struct {
    pthread_mutex_t lock;
    struct era eras[ERAS_MAX];
    _Atomic uint64_t count;
    /* The wall clock's offset (wall_us) in the latest era that has lasted long enough to be
     * trusted. */
    _Atomic int64_t believed_us;
    struct steady_memory at_start, memory;
    int64_t first_stamp_us; /* The timestamps' offset (stamp_us) in the first era. */
    bool went_back;
    void (*remember)(struct steady_memory);
} steady = {.lock = PTHREAD_MUTEX_INITIALIZER};

static int64_t mono_us(void)
{
    return (int64_t)(clock_mono_ns(&clock_real) / 1000);
}

static bool is_near(int64_t a_us, int64_t b_us)
{
    return llabs(a_us - b_us) < STEP_US;
}

static const struct era *era_at(uint64_t number)
{
    return &steady.eras[number % ERAS_MAX];
}

static const struct era *current(void)
{
    return era_at(steady.count - 1);
}

static uint64_t oldest(void)
{
    return steady.count > ERAS_MAX ? steady.count - ERAS_MAX : 0;
}

/* Reads both clocks and returns an era that begins now. Its stamp_us is not set. */
static struct era read_clocks(void)
{
    for (uint32_t tries = 0;; tries++) {
        int64_t before_us = mono_us(), wall_us = clock_wall_us(&clock_real), after_us = mono_us();
        if (after_us - before_us < READING_US || tries == 100)
            return (struct era){.began_us = after_us, .wall_us = wall_us - after_us};
    }
}

/* ---- Functions that run under the lock */

static void add_era(struct era e)
{
    steady.eras[steady.count % ERAS_MAX] = e;
    steady.count++;
}

static void take_step(struct era e)
{
    const struct era *last = current();
    log_warning("clock", "the clock was set by %.3f{seconds} s",
                (double)(e.wall_us - last->wall_us) / 1e6);
    /* If the clock returns to its earlier setting, timestamps may still lead it by a few
     * microseconds. Treat that as no lead. */
    if (is_near(e.wall_us, last->stamp_us) && e.wall_us < last->stamp_us)
        e.wall_us = last->stamp_us;
    e.stamp_us = e.wall_us > last->stamp_us ? e.wall_us : last->stamp_us;
    steady.went_back |= e.wall_us < last->wall_us;
    add_era(e);
    steady.memory.lead_us = e.stamp_us - e.wall_us;
    bool is_as_before = is_near(steady.memory.lead_us, steady.at_start.lead_us) &&
                        (!steady.went_back || is_near(e.stamp_us, steady.first_stamp_us));
    steady.memory.since_us = is_as_before ? steady.at_start.since_us : e.began_us + e.stamp_us;
    steady.remember(steady.memory);
}

static void believe(const struct era *e, int64_t now_us)
{
    int64_t until_us = now_us + (steady.believed_us > e->wall_us ? steady.believed_us : e->wall_us);
    bool is_step = !is_near(e->wall_us, steady.believed_us);
    steady.believed_us = e->wall_us;
    if (!is_step) return;
    steady.memory.doubt_from_us = e->began_us + e->wall_us;
    steady.memory.doubt_until_us = until_us;
    steady.remember(steady.memory);
}

static const struct era *look(void)
{
    struct era now = read_clocks();
    if (!is_near(now.wall_us, current()->wall_us)) take_step(now);
    const struct era *e = current();
    if (now.began_us - e->began_us >= BELIEVED_AFTER_US || is_near(e->wall_us, steady.believed_us))
        believe(e, now.began_us);
    return e;
}

/* ---- The interface. */

static const struct era *lock_and_look(void)
{
    (void)pthread_mutex_lock(&steady.lock);
    return look();
}

static void unlock(void)
{
    (void)pthread_mutex_unlock(&steady.lock);
}

void steady_start(struct steady_memory remembered, void (*remember)(struct steady_memory))
{
    struct era e = read_clocks();
    steady.first_stamp_us = e.stamp_us = e.wall_us + remembered.lead_us;
    steady.at_start = steady.memory = remembered;
    steady.remember = remember;
    steady.believed_us = e.wall_us;
    add_era(e);
}

struct steady_memory steady_recall(void)
{
    (void)pthread_mutex_lock(&steady.lock);
    struct steady_memory memory = steady.memory;
    unlock();
    return memory;
}

/* A timestamp in the WAL can be ahead of ours if the clock was set back while the node was down, or
 * if the WAL comes from a node whose timestamps were ahead. */
void steady_reach(int64_t stamp_us)
{
    if (steady.count == 0) return;
    struct era e = *lock_and_look();
    e.began_us = mono_us();
    if (stamp_us > e.began_us + e.stamp_us + STEP_US) {
        steady.first_stamp_us = e.stamp_us = stamp_us - e.began_us;
        steady.memory.lead_us = e.stamp_us - e.wall_us;
        steady.memory.since_us = stamp_us;
        steady.at_start = steady.memory;
        add_era(e);
        steady.remember(steady.memory);
    }
    unlock();
}

/* Converts a wall clock reading to a timestamp or to trusted time. A reading from before a clock
 * step is replaced by the current time. */
static int64_t convert(int64_t wall_us, bool to_stamp)
{
    if (steady.count == 0) return wall_us;
    const struct era *e = current();
    int64_t now_us = mono_us();
    int64_t shown_us = now_us + e->wall_us;
    bool is_off = !is_near(wall_us, shown_us) || (shown_us - wall_us > READING_US &&
                                                  !is_near(clock_wall_us(&clock_real), shown_us));
    if (unlikely(is_off || (!to_stamp && e->wall_us != steady.believed_us))) {
        e = lock_and_look();
        unlock();
        if (steady.count > 1 && !is_near(wall_us, now_us + e->wall_us))
            wall_us = now_us + e->wall_us;
    }
    if (e != era_at(0) && wall_us < e->began_us + e->wall_us) wall_us = e->began_us + e->wall_us;
    return wall_us - e->wall_us + (to_stamp ? e->stamp_us : steady.believed_us);
}

int64_t steady_stamp(int64_t wall_us)
{
    return convert(wall_us, true);
}

int64_t steady_stamp_now(void)
{
    return steady_stamp(clock_wall_us(&clock_real));
}

int64_t steady_believed(int64_t wall_us)
{
    return convert(wall_us, false);
}

int64_t steady_time_of(int64_t stamp_us)
{
    if (likely(steady.count == 0 || current()->stamp_us == current()->wall_us)) return stamp_us;
    (void)pthread_mutex_lock(&steady.lock);
    uint64_t i = steady.count - 1;
    while (i > oldest() && stamp_us < era_at(i)->began_us + era_at(i)->stamp_us)
        i--;
    if (stamp_us >= steady.at_start.since_us) stamp_us -= era_at(i)->stamp_us - current()->wall_us;
    unlock();
    return stamp_us;
}

bool steady_is_pending(int64_t *from_out, int64_t *until_out)
{
    if (steady.count == 0) return false;
    const struct era *e = lock_and_look();
    bool is_pending = e->wall_us != steady.believed_us;
    *from_out = e->began_us + e->wall_us - STEP_US;
    *until_out = mono_us() + e->wall_us + STEP_US;
    unlock();
    return is_pending;
}

int64_t steady_cautious(int64_t now_us, int64_t span_us)
{
    if (likely(steady.count <= 1)) return now_us;
    (void)pthread_mutex_lock(&steady.lock);
    int64_t present_us = mono_us();
    for (uint64_t i = steady.count - 1; i > oldest() && present_us - era_at(i)->began_us < span_us;
         i--)
        if (present_us + era_at(i - 1)->wall_us < now_us)
            now_us = present_us + era_at(i - 1)->wall_us;
    unlock();
    return now_us;
}

struct steady_report steady_describe(int64_t since_us, struct buf *out)
{
    const struct era *now = lock_and_look();
    struct steady_report report = {.from_us = steady.at_start.since_us};
    bool has_setting = false;
    if (oldest() > 0) report.from_us = era_at(oldest())->began_us + era_at(oldest())->stamp_us;
    for (uint64_t i = oldest(); i < steady.count; i++) {
        const struct era *e = era_at(i), *next = era_at(i + 1);
        if (!has_setting && i > oldest() && is_near(e->wall_us, now->wall_us)) {
            report.step_us = e->began_us + now->wall_us;
            report.step_by_us = now->wall_us - era_at(i - 1)->wall_us;
        }
        has_setting |= is_near(e->wall_us, now->wall_us);
        if (e == now || next->began_us + next->stamp_us > since_us)
            buf_addf(out, "%lld %lld\n", (long long)e->began_us + e->stamp_us,
                     (long long)e->stamp_us - now->wall_us);
    }
    unlock();
    return report;
}
