#include "cli/backup/clocks.h"

#include <stdlib.h>

#include "cli/backup/store.h"
#include "shard/base/clock.h"

/* A clock that disagrees is read this many times, to find the shortest round trip. */
#define PROBES 8u
/* Vote weights of the clocks. One member outvotes this machine's clock, unless that agrees with the
 * previously agreed time. */
enum { WEIGHT_MEMBER = 4, WEIGHT_OWN = 3, WEIGHT_KNOWN = 2 };

struct reading {
    const struct member *member; /* NULL for a clock that belongs to no member */
    int64_t epoch_us, error_us;
    uint32_t weight;
};

static int64_t mono_us(void)
{
    return (int64_t)(clock_mono_ns(&clock_real) / 1000);
}

static bool agrees(const struct reading *r, int64_t epoch_us)
{
    return llabs(r->epoch_us - epoch_us) < CLOCKS_AGREE_US + r->error_us;
}

static void read_member(struct clocks *c, struct member *m, int64_t own_epoch_us)
{
    struct reading best = {.member = m, .error_us = INT64_MAX, .weight = WEIGHT_MEMBER};
    for (uint32_t i = 0; i < PROBES; i++) {
        struct peer *p = member_peer(m);
        int64_t before_us = mono_us(),
                us =
                    (int64_t)fields_number(PEER_TRY(p, "INFO", "server")->text, "server_time_usec");
        int64_t error_us = (mono_us() - before_us) / 2;
        if (us <= 0) return;
        if (error_us < best.error_us) {
            best.epoch_us = us - before_us - error_us;
            best.error_us = error_us;
        }
        if (agrees(&best, own_epoch_us)) break;
    }
    buf_add(&c->readings, &best, sizeof best);
}

void clocks_survey(struct clocks *c, struct members *members, int64_t known_epoch_us)
{
    const struct reading own = {.epoch_us = clock_wall_us(&clock_real) - mono_us(),
                                .weight = WEIGHT_OWN};
    uint32_t most = 0;
    *c = (struct clocks){.readings.tag = MEM_CONN};
    buf_add(&c->readings, &own, sizeof own);
    if (known_epoch_us != 0)
        buf_add(&c->readings, &(struct reading){.epoch_us = known_epoch_us, .weight = WEIGHT_KNOWN},
                sizeof own);
    EACH_MEMBER (m, members) {
        if (!m->failed) read_member(c, m, own.epoch_us);
    }
    EACH_IN (const struct reading, candidate, &c->readings) {
        uint32_t votes = 0;
        EACH_IN (const struct reading, r, &c->readings) {
            votes += agrees(r, candidate->epoch_us) ? r->weight : 0;
        }
        if (votes > most) c->epoch_us = candidate->epoch_us;
        if (votes > most) most = votes;
    }
}

void clocks_free(struct clocks *c)
{
    buf_free(&c->readings);
}

int64_t clocks_now_us(const struct clocks *c)
{
    return mono_us() + c->epoch_us;
}

int64_t clocks_known_skew_us(const struct clocks *c, const struct member *m)
{
    EACH_IN (const struct reading, r, &c->readings) {
        if (r->member == m && !agrees(r, c->epoch_us)) return r->epoch_us - c->epoch_us;
    }
    return 0;
}

int64_t clocks_skew_us(const struct clocks *c, const struct member *m, int64_t asked_us,
                       int64_t read_us)
{
    const int64_t skews_us[] = {clocks_known_skew_us(c, m), 0}, now_us = clocks_now_us(c);
    for (size_t i = 0; i < COUNT_OF(skews_us); i++)
        if (read_us - skews_us[i] > asked_us - CLOCKS_AGREE_US &&
            read_us - skews_us[i] < now_us + CLOCKS_AGREE_US)
            return skews_us[i];
    return read_us - asked_us;
}
