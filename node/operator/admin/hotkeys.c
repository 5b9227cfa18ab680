/* node/operator/admin/hotkeys.c: HOTKEYS. Each worker keeps candidates for the hottest keys of its shard
 * in a set-associative table. A key that is not in its set subtracts its weight from the
 * lightest candidate there, and replaces it once it outweighs it, much as in the Misra-Gries
 * algorithm. So memory is bounded, a key with a large share of the work is found, and a reported
 * weight never exceeds the true one.
 *
 * A session starts and stops on all workers, and each keeps a copy of its options. */
#include "node/operator/admin/hotkeys.h"

#include <stdlib.h>
#include <sys/resource.h>

#include "node/core/commands.h"
#include "node/operator/admin/slowlog.h"
#include "node/operator/config/config.h"
#include "shard/base/memory/account.h"

#define KEYS_MAX 64
#define KEYS_DEFAULT 10
#define SECONDS_MAX 1000000
#define SETS 1024u
#define WAYS 4u
#define NAME_BYTES_MAX 1024u /* A longer key is known by its beginning and its hash. */

enum metric { METRIC_CPU, METRIC_NET, METRICS };
static const char *const metric_names[METRICS] = {"CPU", "NET"};

struct session_opts {
    bool of[METRICS];
    int64_t count, sample, seconds; /* `seconds` is 0 for a session that runs until HOTKEYS STOP. */
    bool by_slot;                   /* Only the keys in `slots` are tracked. */
    uint64_t slots[SLOT_COUNT / 64];
    int64_t begin_ms; /* Wall-clock time. */
};
struct candidate {
    uint64_t hash, weight;
    uint8_t *name; /* NULL if this entry is free. */
    size_t len;
};
struct totals { /* CPU time in nanoseconds, and traffic in bytes. */
    uint64_t all[METRICS], selected[METRICS], sampled[METRICS];
};
struct hotkeys { /* The state of one worker. */
    struct session_opts opts;
    bool runs;
    struct totals sum;
    /* SETS * WAYS candidates, or NULL if that metric was not requested. */
    struct candidate *found[METRICS];
};

static atomic_bool running;       /* True while a HOTKEYS session is collecting. */
static atomic_bool kept;          /* The results of the last session are available. */
static _Atomic int64_t until_ms;  /* When the session's duration runs out. */
static _Atomic int64_t ended_ms;  /* When the session ended; 0 while it runs. */
static struct rusage usage_begin; /* Written only while no session runs. */

static int64_t wall_ms(void)
{
    return clock_wall_us(&clock_real) / 1000;
}

bool hotkeys_on(void)
{
    return atomic_load_explicit(&running, memory_order_relaxed);
}

static struct hotkeys *hotkeys_of(const struct worker *w)
{
    return module_state(w, hotkeys);
}

/* ---- Recording the cost of commands by key */

static void replace(struct candidate *c, struct bytes name, uint64_t hash, uint64_t weight)
{
    if (c->name != NULL) mem_free(MEM_EXEC, c->name, c->len + 1);
    *c = (struct candidate){.hash = hash, .weight = weight, .len = name.len};
    c->name = mem_alloc(MEM_EXEC, name.len + 1);
    account_disown(c->name, name.len + 1);
    if (name.len > 0) memcpy(c->name, name.data, name.len);
}

static void weigh(struct candidate *found, struct bytes name, uint64_t hash, uint64_t weight)
{
    struct candidate *set = &found[hash % SETS * WAYS], *weakest = set;
    if (name.len > NAME_BYTES_MAX) name.len = NAME_BYTES_MAX;
    for (uint32_t i = 0; i < WAYS; i++) {
        if (set[i].name != NULL && set[i].hash == hash &&
            bytes_equal(bytes_view(set[i].name, set[i].len), name)) {
            set[i].weight += weight;
            return;
        }
        if (set[i].name == NULL || set[i].weight < weakest->weight) weakest = &set[i];
        if (weakest->name == NULL) break;
    }
    if (weakest->name == NULL || weakest->weight < weight)
        replace(weakest, name, hash, weight);
    else
        weakest->weight -= weight;
}

/* Divides a command's cost equally among its keys. */
static void note_keys(struct worker *w, struct hotkeys *h, const struct request *rq,
                      const uint64_t took[METRICS])
{
    struct arena *arena = &w->shard.scratch;
    struct arena_mark mark = arena_mark(arena);
    uint32_t *at = arena_alloc(arena, rq->argc * sizeof *at);
    uint32_t count = spec_key_positions(rq->spec, rq->argv, rq->argc, at);
    bool sampled = h->opts.sample <= 1 || rng_below(&w->shard.rng, (uint64_t)h->opts.sample) == 0;
    for (uint32_t i = 0; i < count; i++) {
        struct bytes key = rq->argv[at[i]];
        uint16_t slot = slot_of_key(key);
        if (h->opts.by_slot && !(h->opts.slots[slot / 64] >> slot % 64 & 1)) continue;
        for (enum metric m = 0; m < METRICS; m++) {
            h->sum.selected[m] += took[m] / count;
            if (!sampled) continue;
            h->sum.sampled[m] += took[m] / count;
            if (h->found[m] != NULL) weigh(h->found[m], key, hash_bytes(key), took[m] / count);
        }
    }
    arena_rewind(arena, mark);
}

void hotkeys_note(struct worker *w, const struct request *rq, uint64_t ns, uint64_t reply_bytes)
{
    struct hotkeys *h = hotkeys_of(w);
    const uint64_t took[METRICS] = {ns, rq->wire_bytes + reply_bytes};
    if (!h->runs || wall_ms() >= atomic_load_explicit(&until_ms, memory_order_relaxed)) return;
    for (enum metric m = 0; m < METRICS; m++)
        h->sum.all[m] += took[m];
    note_keys(w, h, rq, took);
}

static void forget(struct worker *w)
{
    struct hotkeys *h = hotkeys_of(w);
    for (enum metric m = 0; m < METRICS; m++) {
        for (uint32_t i = 0; h->found[m] != NULL && i < SETS * WAYS; i++)
            if (h->found[m][i].name != NULL)
                mem_free(MEM_EXEC, h->found[m][i].name, h->found[m][i].len + 1);
        mem_free(MEM_NODE, h->found[m], SETS * WAYS * sizeof **h->found);
        h->found[m] = NULL;
    }
    h->sum = (struct totals){.all = {0}};
    h->runs = false;
}

const struct worker_module hotkeys_module = {.state_bytes = sizeof(struct hotkeys),
                                             .close = forget};

/* ---- START */

static void begin_on_worker(struct worker *w, void *arg, struct buf *out)
{
    struct hotkeys *h = hotkeys_of(w);
    (void)out;
    forget(w);
    h->opts = *(const struct session_opts *)arg;
    for (enum metric m = 0; m < METRICS; m++)
        if (h->opts.of[m]) h->found[m] = mem_zalloc(MEM_NODE, SETS * WAYS * sizeof **h->found);
    h->runs = true;
}

static void begin_join(struct call *c, void *arg, const struct bytes *answers, uint32_t count)
{
    (void)answers;
    (void)count;
    slowlog_apply();
    reply_ok(c->reply);
    mem_free(MEM_EXEC, arg, sizeof(struct session_opts));
}

/* This and the following parsers return NULL or the error, and advance *i past what they have
 * read. */
static const char *read_metrics(const struct call *c, uint32_t *i, struct session_opts *o)
{
    int64_t count, given = 0;
    if (*i + 1 >= c->argc || !num_parse_i64(c->argv[*i + 1], &count) || count < 1 ||
        count > METRICS)
        return "ERR METRICS count must be > 0 and <= 2";
    for (*i += 2; *i < c->argc; (*i)++) {
        enum metric m = 0;
        while (m < METRICS && !bytes_is(c->argv[*i], metric_names[m]))
            m++;
        if (m == METRICS) break;
        if (o->of[m]) return ERR_SYNTAX;
        o->of[m] = true;
        given++;
    }
    if (given == 0) return "ERR METRICS no valid metrics passed. Supported: CPU|NET";
    return given == count ? NULL
                          : "ERR METRICS count does not match number of metric types provided";
}

static const char *read_slots(const struct call *c, uint32_t *i, struct session_opts *o)
{
    int64_t count, slot;
    if (!config.cluster_enabled) return "ERR SLOTS parameter cannot be used in non-cluster mode";
    if (*i + 1 >= c->argc || !num_parse_i64(c->argv[*i + 1], &count) || count < 1 ||
        count > SLOT_COUNT || count > (int64_t)(c->argc - *i - 2))
        return ERR_SYNTAX;
    o->by_slot = true;
    for (*i += 2; count > 0; count--, (*i)++) {
        if (!num_parse_i64(c->argv[*i], &slot) || slot < 0 || slot >= SLOT_COUNT)
            return "ERR Invalid or out of range slot";
        uint64_t *word = &o->slots[slot / 64], bit = UINT64_C(1) << slot % 64;
        if (*word & bit) return "ERR duplicate slot number";
        *word |= bit;
    }
    return NULL;
}

static const char *read_number(const struct call *c, uint32_t *i, int64_t min, int64_t max,
                               const char *error, int64_t *out)
{
    if (*i + 1 >= c->argc) return ERR_SYNTAX;
    if (!num_parse_i64(c->argv[*i + 1], out) || *out < min || *out > max) return error;
    *i += 2;
    return NULL;
}

static const char *read_option(const struct call *c, uint32_t *i, struct session_opts *o)
{
    struct bytes word = c->argv[*i];
    if (bytes_is(word, "metrics")) return read_metrics(c, i, o);
    if (bytes_is(word, "slots")) return read_slots(c, i, o);
    if (bytes_is(word, "count"))
        return read_number(c, i, 1, KEYS_MAX, "ERR COUNT must be between 1 and 64", &o->count);
    if (bytes_is(word, "sample"))
        return read_number(c, i, 1, INT32_MAX, "ERR SAMPLE ratio must be positive", &o->sample);
    if (bytes_is(word, "duration"))
        return read_number(c, i, 0, SECONDS_MAX, "ERR DURATION must be between 1 and 1000000",
                           &o->seconds);
    return ERR_SYNTAX;
}

static bool is_over(void)
{
    return !atomic_load(&running) || wall_ms() >= atomic_load(&until_ms);
}

static void run_start(struct call *c)
{
    struct session_opts *o = mem_zalloc(MEM_EXEC, sizeof *o);
    const char *error = is_over() ? NULL : "ERR hotkey tracking session already in progress";
    o->count = KEYS_DEFAULT;
    o->sample = 1;
    for (uint32_t i = 2; error == NULL && i < c->argc;)
        error = read_option(c, &i, o);
    if (error == NULL && !o->of[METRIC_CPU] && !o->of[METRIC_NET])
        error = "ERR METRICS parameter is required";
    if (error != NULL) {
        reply_error(c->reply, error);
        mem_free(MEM_EXEC, o, sizeof *o);
        return;
    }
    o->begin_ms = wall_ms();
    (void)getrusage(RUSAGE_SELF, &usage_begin);
    atomic_store(&until_ms, o->seconds == 0 ? INT64_MAX : o->begin_ms + o->seconds * 1000);
    atomic_store(&ended_ms, 0);
    atomic_store(&kept, true);
    atomic_store(&running, true);
    worker_everywhere(c, begin_on_worker, begin_join, o);
}

/* ---- STOP, RESET */

static void end_session(void)
{
    int64_t until = atomic_load(&until_ms), now = wall_ms();
    if (!atomic_exchange(&running, false)) return;
    atomic_store(&ended_ms, now < until ? now : until);
    slowlog_apply();
}

static void run_stop(struct call *c)
{
    if (is_over()) {
        end_session();
        reply_null(c->reply);
        return;
    }
    end_session();
    reply_ok(c->reply);
}

static void reset_on_worker(struct worker *w, void *arg, struct buf *out)
{
    (void)arg;
    (void)out;
    forget(w);
}

static void run_reset(struct call *c)
{
    if (!is_over()) {
        reply_error(c->reply, "ERR hotkey tracking session in progress, stop tracking first");
        return;
    }
    end_session();
    atomic_store(&kept, false);
    worker_everywhere(c, reset_on_worker, everywhere_reply_ok, NULL);
}

/* ---- GET. Each worker answers with its totals and then, for each metric, its heaviest keys as
 * {weight, len, name}. */

struct head {
    uint64_t weight;
    size_t len;
};
struct hot {
    uint64_t weight;
    struct bytes name;
};

static int heaviest_first(const void *a, const void *b)
{
    const struct hot *x = a;
    const struct hot *y = b;
    return (x->weight < y->weight) - (x->weight > y->weight);
}

static void add_heaviest(struct buf *out, const struct candidate *found, uint64_t count)
{
    struct hot *all = mem_alloc(MEM_EXEC, SETS * WAYS * sizeof *all);
    uint64_t n = 0;
    for (uint32_t i = 0; found != NULL && i < SETS * WAYS; i++)
        if (found[i].name != NULL)
            all[n++] = (struct hot){found[i].weight, bytes_view(found[i].name, found[i].len)};
    qsort(all, n, sizeof *all, heaviest_first);
    if (n > count) n = count;
    buf_add(out, &n, sizeof n);
    for (uint64_t i = 0; i < n; i++) {
        struct head head = {.weight = all[i].weight, .len = all[i].name.len};
        buf_add(out, &head, sizeof head);
        buf_add_bytes(out, all[i].name);
    }
    mem_free(MEM_EXEC, all, SETS * WAYS * sizeof *all);
}

static void get_on_worker(struct worker *w, void *arg, struct buf *out)
{
    const struct hotkeys *h = hotkeys_of(w);
    (void)arg;
    buf_add(out, &h->sum, sizeof h->sum);
    for (enum metric m = 0; m < METRICS; m++)
        add_heaviest(out, h->found[m], (uint64_t)h->opts.count);
}

static void take(struct bytes *from, void *to, size_t len)
{
    memcpy(to, from->data, len);
    *from = bytes_view(from->data + len, from->len - len);
}

static uint32_t take_hot(struct bytes *from, struct hot *to)
{
    uint64_t n;
    take(from, &n, sizeof n);
    for (uint64_t i = 0; i < n; i++) {
        struct head head;
        take(from, &head, sizeof head);
        to[i] = (struct hot){head.weight, bytes_view(from->data, head.len)};
        *from = bytes_view(from->data + head.len, from->len - head.len);
    }
    return (uint32_t)n;
}

static void reply_number(struct call *c, const char *name, uint64_t v)
{
    reply_bulk_text(c->reply, name);
    reply_i64(c->reply, (int64_t)v);
}

static void reply_slots(struct call *c, const struct session_opts *o)
{
    reply_bulk_text(c->reply, "selected-slots");
    struct reply_later list = reply_later(c->reply, '*');
    int64_t ranges = 0;
    for (uint32_t slot = 0; slot < SLOT_COUNT; ranges++) {
        uint32_t first = slot;
        while (slot < SLOT_COUNT && (!o->by_slot || o->slots[slot / 64] >> slot % 64 & 1))
            slot++;
        if (slot == first) {
            slot++;
            ranges--;
            continue;
        }
        reply_array(c->reply, slot - first == 1 ? 1 : 2);
        reply_i64(c->reply, first);
        if (slot - first > 1) reply_i64(c->reply, slot - 1);
    }
    reply_later_done(c->reply, list, ranges);
}

static uint64_t ms_between(const struct timeval *a, const struct timeval *b)
{
    return (uint64_t)((b->tv_sec - a->tv_sec) * 1000 + (b->tv_usec - a->tv_usec) / 1000);
}

static int64_t reply_totals(struct call *c, const struct session_opts *o, const struct totals *t)
{
    struct rusage now;
    int64_t ended = atomic_load(&ended_ms), until = atomic_load(&until_ms), fields = 7;
    int64_t end = ended != 0 ? ended : wall_ms() < until ? wall_ms() : until;
    bool sampled = o->by_slot && o->sample > 1;
    reply_number(c, "tracking-active", !is_over());
    reply_number(c, "sample-ratio", (uint64_t)o->sample);
    reply_slots(c, o);
    if (sampled)
        reply_number(c, "sampled-commands-selected-slots-us", t->sampled[METRIC_CPU] / 1000);
    if (o->by_slot)
        reply_number(c, "all-commands-selected-slots-us", t->selected[METRIC_CPU] / 1000);
    reply_number(c, "all-commands-all-slots-us", t->all[METRIC_CPU] / 1000);
    if (sampled)
        reply_number(c, "net-bytes-sampled-commands-selected-slots", t->sampled[METRIC_NET]);
    if (o->by_slot)
        reply_number(c, "net-bytes-all-commands-selected-slots", t->selected[METRIC_NET]);
    reply_number(c, "net-bytes-all-commands-all-slots", t->all[METRIC_NET]);
    reply_number(c, "collection-start-time-unix-ms", (uint64_t)o->begin_ms);
    reply_number(c, "collection-duration-ms", (uint64_t)(end - o->begin_ms));
    fields += 2 * sampled + 2 * o->by_slot;
    if (o->of[METRIC_CPU]) {
        (void)getrusage(RUSAGE_SELF, &now);
        reply_number(c, "total-cpu-time-user-ms", ms_between(&usage_begin.ru_utime, &now.ru_utime));
        reply_number(c, "total-cpu-time-sys-ms", ms_between(&usage_begin.ru_stime, &now.ru_stime));
        fields += 2;
    }
    if (o->of[METRIC_NET]) reply_number(c, "total-net-bytes", t->sampled[METRIC_NET]);
    return fields + o->of[METRIC_NET];
}

static void reply_hot(struct call *c, const char *name, struct hot *all, uint32_t n, uint64_t unit,
                      int64_t count)
{
    if (n > 0) qsort(all, n, sizeof *all, heaviest_first);
    if (n > (uint64_t)count) n = (uint32_t)count;
    reply_bulk_text(c->reply, name);
    reply_array(c->reply, 2 * (int64_t)n);
    for (uint32_t i = 0; i < n; i++) {
        reply_bulk(c->reply, all[i].name);
        reply_i64(c->reply, (int64_t)(all[i].weight / unit));
    }
}

static void get_join(struct call *c, void *arg, const struct bytes *answers, uint32_t count)
{
    struct session_opts *o = arg;
    struct totals sum = {.all = {0}}, one;
    static_assert(sizeof one % sizeof(uint64_t) == 0, "numbers only");
    struct hot *hot[METRICS];
    uint32_t n[METRICS] = {0};
    for (enum metric m = 0; m < METRICS; m++)
        hot[m] = mem_alloc(MEM_EXEC, count * KEYS_MAX * sizeof **hot);
    for (uint32_t i = 0; i < count; i++) {
        struct bytes part = answers[i];
        take(&part, &one, sizeof one);
        for (enum metric m = 0; m < METRICS; m++) {
            sum.all[m] += one.all[m];
            sum.selected[m] += one.selected[m];
            sum.sampled[m] += one.sampled[m];
            n[m] += take_hot(&part, hot[m] + n[m]);
        }
    }
    reply_array(c->reply, 1);
    struct reply_later map = reply_later(c->reply, '%');
    int64_t fields = reply_totals(c, o, &sum);
    if (o->of[METRIC_CPU])
        reply_hot(c, "by-cpu-time-us", hot[METRIC_CPU], n[METRIC_CPU], 1000, o->count);
    if (o->of[METRIC_NET])
        reply_hot(c, "by-net-bytes", hot[METRIC_NET], n[METRIC_NET], 1, o->count);
    reply_later_done(c->reply, map, fields + o->of[METRIC_CPU] + o->of[METRIC_NET]);
    for (enum metric m = 0; m < METRICS; m++)
        mem_free(MEM_EXEC, hot[m], count * KEYS_MAX * sizeof **hot);
    mem_free(MEM_EXEC, o, sizeof *o);
}

static void run_get(struct call *c)
{
    if (!atomic_load(&kept)) {
        reply_null(c->reply);
        return;
    }
    struct session_opts *o = mem_alloc(MEM_EXEC, sizeof *o);
    *o = hotkeys_of(worker_self())->opts;
    worker_everywhere(c, get_on_worker, get_join, o);
}

#define SUB .flags = CMD_ADMIN | CMD_NOSCRIPT, .group = "server", .since = "8.6.0"

// clang-format off
static const struct cmd_spec subs[] = {
    {.name = "GET", .run_conn = run_get, .arity = 2, SUB, .preset = PRESET_ADMIN, .proxy = VIA_ONE_GROUP, .complexity = "O(K), K the number of keys returned", .summary = "Returns the keys that took the most.", .syntax = "", .tips = "nondeterministic_output request_policy:special response_policy:special"},
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, .group = "server", .preset = PRESET_ADMIN, .script = IN_SCRIPT_RUNS, .since = "8.6.1", .complexity = "O(1)", .summary = "Returns helpful text about the subcommands.", .syntax = ""},
    {.name = "RESET", .run_conn = run_reset, .arity = 2, SUB, .preset = PRESET_ADMIN, .proxy = VIA_ONE_GROUP, .complexity = "O(1)", .summary = "Discards the collected statistics.", .syntax = "", .tips = "request_policy:special"},
    {.name = "START", .run_conn = run_start, .arity = -2, SUB, .preset = PRESET_ADMIN, .proxy = VIA_ONE_GROUP, .complexity = "O(1)", .summary = "Begins to look for the keys that take the most.",
     .syntax = "METRICS count [CPU] [NET] [COUNT k] [DURATION seconds] [SAMPLE ratio] [SLOTS count slot [slot ...]]", .tips = "request_policy:special"},
    {.name = "STOP", .run_conn = run_stop, .arity = 2, SUB, .preset = PRESET_ADMIN, .proxy = VIA_ONE_GROUP, .complexity = "O(1)", .summary = "Stops looking.", .syntax = "", .tips = "request_policy:special"},
};
static const struct cmd_spec rows[] = {
    {.name = "HOTKEYS", .arity = -2, .group = "server", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN, .since = "8.6.0", .complexity = "Depends on subcommand.", .summary = "A container for commands about hot keys.", .syntax = "", .subs = subs, .subs_count = COUNT_OF(subs)},
};
// clang-format on

const struct cmd_table hotkeys_cmds = {.rows = rows, .count = COUNT_OF(rows)};
