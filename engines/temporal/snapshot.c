/* TEMPORAL.SNAPSHOT_AT returns a time that separates the writes before the command from those after
 * it. It queries all shards twice: first for their current time, then to wait until the latest of
 * those times has passed. Waiting, instead of advancing the clock, keeps the recorded times
 * accurate however often the command is called. */
#include "engines/temporal/history_priv.h"
#include "shard/base/steady.h"

/* The longest wait. A shard whose clock lags by more advances its history time instead. */
#define WAIT_MS_MAX 2

static int64_t time_in(struct bytes text)
{
    int64_t ms;
    return num_parse_i64(text, &ms) && ms < NEVER ? ms : 0;
}

/* Runs on each shard. The request holds the time to wait for, or 0 in the first round, which asks
 * for the shard's time. */
bool history_answer(struct engine_state *e, struct engine_answer *a, uint32_t budget_us)
{
    struct history *h = history_from(e);
    int64_t ms = time_in(a->question), clock_ms = history_clock_ms(h);
    (void)budget_us;
    if (ms == 0) {
        (void)history_note_doubt(h);
        ms = history_now_ms(h);
    } else {
        if (steady_believed(engine_now_ms(h->host) * 1000) / 1000 <= ms &&
            ms - clock_ms < WAIT_MS_MAX)
            return true;
        if (h->newest_ms <= ms) h->newest_ms = ms + 1;
    }
    buf_addf(a->out, "%lld", (long long)ms);
    return false;
}

/* Returns false after an error reply if a node has not answered. */
static bool latest_of(struct call *c, const struct bytes *parts, uint32_t count, struct bytes *out)
{
    *out = parts[0];
    if (out->data[0] == '-') {
        reply_errorf(c->reply, "%.*s", (int)out->len - 1, (const char *)out->data + 1);
        return false;
    }
    for (uint32_t i = 1; i < count; i++)
        if (time_in(parts[i]) > time_in(*out)) *out = parts[i];
    return true;
}

static void on_passed(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct bytes ms;
    (void)arg;
    if (latest_of(c, parts, count, &ms)) reply_i64(c->reply, time_in(ms));
}

static void on_times(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct bytes ms;
    if (c->conn != NULL && latest_of(c, parts, count, &ms))
        engine_ask(c, &temporal_engine, ms, on_passed, arg);
}

void history_run_snapshot(struct call *c)
{
    if (c->argc > 1) {
        reply_error(c->reply, "ERR wrong number of arguments for 'temporal.snapshot_at' command: "
                              "snapshots have no labels. Store the time that it returns; "
                              "TEMPORAL.RETAIN sets how long that can be read");
        return;
    }
    engine_ask(c, &temporal_engine, BYTES_LIT("0"), on_times, NULL);
}
