/* node/operator/admin/latency_events.c: the latency monitor, which records events that take at least
 * latency-monitor-threshold, with one sample per second. Each worker keeps its newest samples,
 * and LATENCY merges them. The event `event-loop` is the CPU time of one event-loop iteration
 * apart from its slow commands: background work, or many short commands. */
#include <stdio.h>
#include <stdlib.h>

#include "node/core/commands.h"
#include "node/core/text.h"
#include "node/core/worker.h"
#include "node/operator/admin/latency.h"
#include "node/operator/admin/latency_timeline.h"

enum event { EVENT_COMMAND, EVENT_FAST_COMMAND, EVENT_LOOP, EVENTS };
static const char *const names[EVENTS] = {"command", "fast-command", "event-loop"};

#define SAMPLES 160u
struct sample {
    int64_t at_s;
    uint64_t ms; /* The longest duration in that second. */
};
struct series {
    struct sample at[SAMPLES]; /* A ring buffer. */
    uint64_t next;             /* The number of samples ever added. */
    uint64_t ms_max;           /* The all-time maximum. */
};
struct latency_events { /* The state of one worker. */
    struct series of[EVENTS];
};

static struct series *series_of(const struct worker *w, enum event e)
{
    struct latency_events *events = module_state(w, latency);
    return &events->of[e];
}

/* The time that slow commands took in the current event-loop iteration. It is per thread,
 * because a command on a borrowed or paused shard uses the time of the thread that runs it. */
static _Thread_local struct {
    uint64_t turn, ms;
} slow_commands;

static bool is_slow(uint64_t ms)
{
    return latency_opts.threshold_ms != 0 && ms >= latency_opts.threshold_ms;
}

static void add_sample(struct series *s, uint64_t ms)
{
    int64_t now_s = clock_wall_us(&clock_real) / 1000000;
    struct sample *last = &s->at[(s->next + SAMPLES - 1) % SAMPLES];
    if (ms > s->ms_max) s->ms_max = ms;
    if (s->next > 0 && last->at_s == now_s) {
        if (ms > last->ms) last->ms = ms;
        return;
    }
    s->at[s->next++ % SAMPLES] = (struct sample){.at_s = now_s, .ms = ms};
}

void latency_judge(struct worker *w, const struct cmd_spec *spec, uint64_t ms)
{
    if (!is_slow(ms)) return;
    add_sample(series_of(w, spec->flags & CMD_FAST ? EVENT_FAST_COMMAND : EVENT_COMMAND), ms);
    uint64_t turn = worker_self()->shard.reactor.turns;
    if (slow_commands.turn != turn) slow_commands.ms = 0;
    slow_commands.turn = turn;
    slow_commands.ms += ms;
}

static void on_long_turn(struct reactor *r, uint64_t cpu_ns)
{
    struct worker *w = container_of(r, struct worker, shard.reactor);
    uint64_t ms = cpu_ns / 1000000,
             known_ms = slow_commands.turn == r->turns ? slow_commands.ms : 0;
    if (ms > known_ms && is_slow(ms - known_ms))
        add_sample(series_of(w, EVENT_LOOP), ms - known_ms);
}

static bool open_module(struct worker *w)
{
    w->shard.reactor.on_long_turn = on_long_turn;
    return true;
}

const struct worker_module latency_module = {.state_bytes = sizeof(struct latency_events),
                                             .open = open_module,
                                             .cron = latency_timeline_tick};

/* ---- merging. Each worker answers with a copy of its series of all events. */

struct joined {
    struct sample at[SAMPLES]; /* Oldest first. */
    uint32_t count;
    uint64_t ms_max;
};

static void copy_on_worker(struct worker *w, void *arg, struct buf *out)
{
    (void)arg;
    buf_add(out, module_state(w, latency), sizeof(struct latency_events));
}

static int by_time(const void *a, const void *b)
{
    const struct sample *x = a;
    const struct sample *y = b;
    return (x->at_s > y->at_s) - (x->at_s < y->at_s);
}

/* Merges sorted samples of the same second, which come from different workers, keeping the
 * longest. */
static uint32_t merge_seconds(struct sample *all, uint32_t count)
{
    uint32_t n = 0;
    for (uint32_t i = 0; i < count; i++) {
        if (n > 0 && all[n - 1].at_s == all[i].at_s) {
            if (all[i].ms > all[n - 1].ms) all[n - 1].ms = all[i].ms;
        } else {
            all[n++] = all[i];
        }
    }
    return n;
}

static void join(const struct bytes *answers, uint32_t count, enum event e, struct joined *out)
{
    struct sample *all = mem_alloc(MEM_EXEC, count * SAMPLES * sizeof *all);
    struct latency_events *events = mem_alloc(MEM_EXEC, sizeof *events);
    uint32_t n = 0;
    *out = (struct joined){.count = 0};
    for (uint32_t i = 0; i < count; i++) {
        memcpy(events, answers[i].data, sizeof *events);
        const struct series *s = &events->of[e];
        uint32_t here = s->next < SAMPLES ? (uint32_t)s->next : SAMPLES;
        memcpy(all + n, s->at, here * sizeof *all);
        n += here;
        if (s->ms_max > out->ms_max) out->ms_max = s->ms_max;
    }
    if (n > 0) qsort(all, n, sizeof *all, by_time);
    n = merge_seconds(all, n);
    out->count = n < SAMPLES ? n : SAMPLES;
    memcpy(out->at, all + n - out->count, out->count * sizeof *all);
    mem_free(MEM_EXEC, events, sizeof *events);
    mem_free(MEM_EXEC, all, count * SAMPLES * sizeof *all);
}

/* ---- LATEST, HISTORY */

static void latest_join(struct call *c, void *arg, const struct bytes *answers, uint32_t count)
{
    struct joined j;
    (void)arg;
    struct reply_later list = reply_later(c->reply, '*');
    int64_t shown = 0;
    for (enum event e = 0; e < EVENTS; e++) {
        join(answers, count, e, &j);
        if (j.count == 0) continue;
        reply_array(c->reply, 4);
        reply_bulk_text(c->reply, names[e]);
        reply_i64(c->reply, j.at[j.count - 1].at_s);
        reply_i64(c->reply, (int64_t)j.at[j.count - 1].ms);
        reply_i64(c->reply, (int64_t)j.ms_max);
        shown++;
    }
    reply_later_done(c->reply, list, shown);
}

void latency_run_latest(struct call *c)
{
    worker_everywhere(c, copy_on_worker, latest_join, NULL);
}

/* Returns the event with this name, or EVENTS if there is none. */
static enum event find_event(struct bytes name)
{
    enum event e = 0;
    while (e < EVENTS && !bytes_is(name, names[e]))
        e++;
    return e;
}

/* A pointer into this array tells the merge function which event was asked for. */
static const enum event ids[EVENTS] = {EVENT_COMMAND, EVENT_FAST_COMMAND, EVENT_LOOP};

static void history_join(struct call *c, void *arg, const struct bytes *answers, uint32_t count)
{
    struct joined j;
    join(answers, count, *(const enum event *)arg, &j);
    reply_array(c->reply, j.count);
    for (uint32_t i = 0; i < j.count; i++) {
        reply_array(c->reply, 2);
        reply_i64(c->reply, j.at[i].at_s);
        reply_i64(c->reply, (int64_t)j.at[i].ms);
    }
}

void latency_run_history(struct call *c)
{
    enum event e = find_event(c->argv[2]);
    if (e == EVENTS)
        reply_array(c->reply, 0);
    else
        worker_everywhere(c, copy_on_worker, history_join, (void *)(uintptr_t)&ids[e]);
}

/* ---- GRAPH draws a column for each sample, with its age below it */

#define GRAPH_ROWS 4u
#define GRAPH_STEPS (GRAPH_ROWS * 3) /* Each row can show three heights. */

#define AGE_BYTES 24

static void age_text(int64_t s, char to[static AGE_BYTES])
{
    const char *unit = s < 60 ? "s" : s < 3600 ? "m" : s < 86400 ? "h" : "d";
    int64_t n = s < 60 ? s : s < 3600 ? s / 60 : s < 86400 ? s / 3600 : s / 86400;
    (void)snprintf(to, AGE_BYTES, "%lld%s", (long long)n, unit);
}

static void draw_bars(struct buf *out, const struct joined *j, uint64_t low, uint64_t high)
{
    for (uint32_t row = GRAPH_ROWS; row-- > 0;) {
        for (uint32_t i = 0; i < j->count; i++) {
            uint64_t step =
                high == low ? 0 : (j->at[i].ms - low) * (GRAPH_STEPS - 1) / (high - low);
            uint64_t top = step / 3;
            buf_add_byte(out, (uint8_t)(row > top ? ' ' : row < top ? '|' : "_o#"[step % 3]));
        }
        buf_add_byte(out, '\n');
    }
}

static void draw_ages(struct buf *out, const struct joined *j)
{
    int64_t now_s = clock_wall_us(&clock_real) / 1000000;
    char text[AGE_BYTES];
    bool more = true;
    for (size_t row = 0; more; row++) {
        more = false;
        for (uint32_t i = 0; i < j->count; i++) {
            age_text(now_s - j->at[i].at_s, text);
            buf_add_byte(out, (uint8_t)(row < strlen(text) ? text[row] : ' '));
            more |= row + 1 < strlen(text);
        }
        buf_add_byte(out, '\n');
    }
}

static void find_range(const struct joined *j, uint64_t *low, uint64_t *high)
{
    *low = UINT64_MAX;
    *high = 0;
    for (uint32_t i = 0; i < j->count; i++) {
        if (j->at[i].ms < *low) *low = j->at[i].ms;
        if (j->at[i].ms > *high) *high = j->at[i].ms;
    }
}

static void reply_no_samples(struct call *c, struct bytes name)
{
    reply_errorf(c->reply, "ERR No samples available for event '%.*s'",
                 (int)(name.len < 128 ? name.len : 128), (const char *)name.data);
}

static void graph_join(struct call *c, void *arg, const struct bytes *answers, uint32_t count)
{
    struct joined j;
    struct buf out;
    uint64_t low, high;
    enum event e = *(const enum event *)arg;
    join(answers, count, e, &j);
    if (j.count == 0) {
        reply_no_samples(c, bytes_of(names[e]));
        return;
    }
    find_range(&j, &low, &high);
    buf_init(&out, MEM_REPLY);
    buf_addf(&out, "%s - high %llu ms, low %llu ms (all time high %llu ms)\n", names[e],
             (unsigned long long)high, (unsigned long long)low, (unsigned long long)j.ms_max);
    for (int i = 0; i < 80; i++)
        buf_add_byte(&out, '-');
    buf_add_byte(&out, '\n');
    draw_bars(&out, &j, low, high);
    buf_add_byte(&out, '\n');
    draw_ages(&out, &j);
    reply_verbatim(c->reply, "txt", buf_bytes(&out));
    buf_free(&out);
}

void latency_run_graph(struct call *c)
{
    enum event e = find_event(c->argv[2]);
    if (e == EVENTS)
        reply_no_samples(c, c->argv[2]);
    else
        worker_everywhere(c, copy_on_worker, graph_join, (void *)(uintptr_t)&ids[e]);
}

/* ---- DOCTOR */

static void describe(struct buf *out, enum event e, const struct joined *j)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < j->count; i++)
        sum += j->at[i].ms;
    buf_addf(out,
             "%s: %u seconds in which one took %llu ms or more, on average %llu ms; the worst %llu "
             "ms.\n",
             names[e], j->count, (unsigned long long)latency_opts.threshold_ms,
             (unsigned long long)(sum / j->count), (unsigned long long)j->ms_max);
}

static void doctor_join(struct call *c, void *arg, const struct bytes *answers, uint32_t count)
{
    struct joined j;
    struct buf out;
    (void)arg;
    buf_init(&out, MEM_REPLY);
    for (enum event e = 0; e < EVENTS; e++) {
        join(answers, count, e, &j);
        if (j.count > 0) describe(&out, e, &j);
    }
    if (latency_opts.threshold_ms == 0)
        buf_addf(&out, "The latency monitor is off: CONFIG SET latency-monitor-threshold "
                       "<milliseconds> switches it on.\n");
    else if (out.len == 0)
        buf_addf(&out, "No command took as long as latency-monitor-threshold says.\n");
    buf_addf(&out, "SLOWLOG GET names slow commands, LATENCY HISTOGRAM shows how rare they are.\n");
    reply_verbatim(c->reply, "txt", buf_bytes(&out));
    buf_free(&out);
}

void latency_run_doctor(struct call *c)
{
    worker_everywhere(c, copy_on_worker, doctor_join, NULL);
}

/* ---- RESET. Each worker answers which of the events had samples. */

struct reset {
    bool of[EVENTS];
};

static void reset_on_worker(struct worker *w, void *arg, struct buf *out)
{
    const struct reset *r = arg;
    for (enum event e = 0; e < EVENTS; e++) {
        struct series *s = series_of(w, e);
        buf_add_byte(out, r->of[e] && s->next > 0);
        if (r->of[e]) *s = (struct series){.next = 0};
    }
}

static void reset_join(struct call *c, void *arg, const struct bytes *answers, uint32_t count)
{
    int64_t had = 0;
    for (enum event e = 0; e < EVENTS; e++) {
        bool any = false;
        for (uint32_t i = 0; i < count; i++)
            any |= answers[i].data[e] != 0;
        had += any;
    }
    reply_i64(c->reply, had);
    mem_free(MEM_EXEC, arg, sizeof(struct reset));
}

void latency_run_reset(struct call *c)
{
    struct reset *r = mem_zalloc(MEM_EXEC, sizeof *r);
    for (enum event e = 0; e < EVENTS; e++)
        r->of[e] = c->argc == 2;
    for (uint32_t i = 2; i < c->argc; i++) {
        enum event e = find_event(c->argv[i]);
        if (e < EVENTS) r->of[e] = true;
    }
    worker_everywhere(c, reset_on_worker, reset_join, r);
}
