/* XNACK returns a consumer's pending entries to their group, where any consumer can claim them. The
 * WAL records it as a claim by a nameless consumer (stream_nobody()). */
#include "shard/cmd/cmd.h"
#include "shard/cmd/stream_args.h"
#include "shard/exec/log_stream.h"
#include "shard/exec/long_names.h"

enum mode { SILENT, FAIL, FATAL }; /* How the release changes an entry's delivery count. */

struct release {
    enum mode mode;
    uint32_t first, count; /* The position of the IDs in argv. */
    struct stream_id *ids;
    int64_t deliveries; /* The delivery count to record, or -1 to follow the mode. */
    bool by_force;      /* FORCE also releases entries that are not pending. */
};

/* ---- Parsing. These return false after an error reply. */

static bool read_mode(struct exec *x, enum mode *out)
{
    static const char *const modes[] = {"SILENT", "FAIL", "FATAL"};
    for (uint32_t i = 0; i < COUNT_OF(modes); i++) {
        if (!bytes_is(x->argv[3], modes[i])) continue;
        *out = (enum mode)i;
        return true;
    }
    reply_error(x->reply, "ERR mode must be SILENT, FAIL, or FATAL");
    return false;
}

static bool read_count(struct exec *x, uint32_t *i, struct release *r)
{
    int64_t n;
    uint32_t left = x->argc - *i - 2;
    if (!num_parse_i64(x->argv[*i + 1], &n) || n <= 0) {
        reply_error(x->reply, "ERR numids must be a positive integer");
        return false;
    }
    if (n > (int64_t)left) {
        reply_error(x->reply, "ERR number of IDs doesn't match numids");
        return false;
    }
    r->first = *i + 2;
    r->count = (uint32_t)n;
    *i = r->first + r->count;
    return true;
}

/* Parses the option at argv[*i] and advances *i. */
static bool read_option(struct exec *x, uint32_t *i, struct release *r)
{
    struct bytes word = x->argv[*i];
    bool more = *i + 1 < x->argc;
    if (more && bytes_is(word, "IDS")) return read_count(x, i, r);
    if (more && bytes_is(word, "RETRYCOUNT")) {
        if (!exec_arg_i64(x, *i + 1, &r->deliveries)) return false;
        if (r->deliveries < 0) reply_error(x->reply, "ERR Invalid RETRYCOUNT value, must be >= 0");
        *i += 2;
        return r->deliveries >= 0;
    }
    r->by_force |= bytes_is(word, "FORCE");
    if (!bytes_is(word, "FORCE"))
        reply_errorf(x->reply, "ERR Unrecognized XNACK option '%.*s'", (int)word.len,
                     (const char *)word.data);
    ++*i;
    return bytes_is(word, "FORCE");
}

static bool read_release(struct exec *x, struct release *r)
{
    *r = (struct release){.deliveries = -1};
    if (!read_mode(x, &r->mode)) return false;
    for (uint32_t i = 4; i < x->argc;)
        if (!read_option(x, &i, r)) return false;
    if (r->count == 0) {
        reply_error(x->reply, "ERR syntax error, expected IDS keyword");
        return false;
    }
    r->ids = arena_alloc(x->scratch, r->count * sizeof *r->ids);
    for (uint32_t i = 0; i < r->count; i++)
        if (!stream_arg_id(x, r->first + i, 0, &r->ids[i])) return false;
    return true;
}

/* ---- Releasing. */

static uint64_t deliveries_after(const struct release *r, uint64_t before)
{
    if (r->deliveries >= 0) return (uint64_t)r->deliveries;
    if (r->mode == FATAL) return INT64_MAX;
    return before - (r->mode == SILENT && before > 0);
}

/* Returns the group's nameless consumer, or NULL if memory runs out. */
static struct stream_consumer *make_nobody(struct exec *x, struct change *c, struct stream_group *g)
{
    struct stream_consumer *k = stream_consumer_find(g, BYTES_LIT(""));
    if (k != NULL) return k;
    k = stream_consumer_try_new(stream_of(c->e.record), g, BYTES_LIT(""), -1);
    struct bytes args[] = {c->key.name, BYTES_LIT("CREATECONSUMER"), stream_group_name(g),
                           BYTES_LIT(""), BYTES_LIT("-1")};
    if (k != NULL) exec_log(x, c, OP_XGROUP, args, COUNT_OF(args));
    return k;
}

/* Returns the number of released entries, which is smaller if memory runs out. */
static int64_t release_all(struct exec *x, struct change *c, struct stream_group *g,
                           const struct release *r)
{
    struct log_claims log;
    int64_t done = 0;
    struct stream_consumer *nobody = make_nobody(x, c, g);
    log_claims_begin(&log, x, c, g, -1);
    struct stream *s = stream_of(c->e.record);
    for (uint32_t i = 0; i < r->count && nobody != NULL; i++) {
        const struct stream_nack *was = idtree_find(&g->pending, r->ids[i]);
        if (was == NULL && !(r->by_force && stream_has(s, r->ids[i]))) continue;
        uint64_t deliveries = deliveries_after(r, was == NULL ? 0 : was->deliveries);
        struct stream_nack *n = stream_try_pend(s, g, nobody, r->ids[i], 0);
        if (n == NULL) break;
        n->deliveries = deliveries;
        log_claims_add(&log, n);
        done++;
    }
    log_claims_end(&log);
    return done;
}

static void run_xnack(struct exec *x)
{
    struct release r;
    const struct stream *s;
    struct stream_group *g = NULL;
    struct change c;
    size_t names = x->argv[1].len + x->argv[2].len;
    if (!stream_read(x, 1, &s)) return;
    if (s != NULL) g = stream_group_find(s, x->argv[2]);
    if (g == NULL) {
        stream_reply_no_group(x, x->argv[1], x->argv[2], "");
        return;
    }
    if (!read_release(x, &r)) return;
    struct stream_growth more = {.group = g, .records = log_scattered_claims(r.count)};
    if (!exec_afford_stream(x, x->argv[1], s, more) ||
        !exec_reserve(x, 2 * names + 256 + log_pending_bytes(r.count, names)) ||
        !exec_open_as(x, x->argv[1], VALUE_STREAM, &c))
        return;
    exec_log_group_begin(x);
    int64_t done = release_all(x, &c, g, &r);
    exec_log_group_end(x);
    exec_commit_aside(x, &c);
    /* A client that is blocked in XREADGROUP … CLAIM may take the released entries. */
    exec_wake(x, &c);
    reply_i64(x->reply, done);
}

// clang-format off
static const struct cmd_spec rows[] = {
    {.name = "XNACK", .run = run_xnack, .copy = COPIES_IF_OPTIONS, .arity = -7, .flags = CMD_WRITE | CMD_FAST, .acl = ACL_STREAM, .keys = {1, 1, 1}, .spread = SPREAD_KEY, .preset = PRESET_DATA, .temporal = HISTORY_GROWS,
     .key_flags = KEY_RW | KEY_UPDATE, .group = "stream", .since = "8.8.0", .complexity = "O(log N) for each ID, N the number of pending entries",
     .summary = "Gives entries that are pending for a consumer back to the group. Returns how many were.",
     .syntax = "key group <SILENT | FAIL | FATAL> IDS numids id [id ...] [RETRYCOUNT count] [FORCE]"},
};
// clang-format on

const struct cmd_table stream_release_cmds = {.rows = rows, .count = COUNT_OF(rows)};
