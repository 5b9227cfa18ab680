/* XREAD and XREADGROUP read the entries after an ID from several streams. With BLOCK they wait if
 * there are none.
 *
 * A blocked client gets the entries of the key that woke it. Its IDs are saved (exec_keep), so "$"
 * means the end of the stream when the command arrived. */
#include <stdio.h>

#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/cmd/cmd.h"
#include "shard/cmd/store.h"
#include "shard/cmd/stream_args.h"
#include "shard/cmd/stream_deliver.h"
#include "shard/db/cold.h"
#include "shard/exec/block.h"
#include "shard/exec/log_stream.h"
#include "shard/exec/long_names.h"
#include "shard/exec/meter.h"
#include "shard/exec/reply_room.h"

#define ENTRY_REPLY_BYTES_MIN 29u
#define PENDING_BYTES                                                                              \
    112u /* A pending entry, with its places in the trees of its group and consumer. */

struct reading {
    /* The index in argv of the first key, and the number of keys. One ID for each key follows the
     * keys. */
    uint32_t first, keys;
    bool of_group, noack, waits;
    uint64_t max; /* The most entries from each stream, or 0 for all. */
    /* CLAIM takes entries that have been pending this long; -1 without it. */
    int64_t idle;
    struct stream_budget *budget; /* What remains of MAXCOUNT and MAXSIZE, or NULL without them. */
    struct bytes group, consumer;
    /* The range of keys that this attempt reads. It may be narrower than all keys when a blocked
     * command runs again. */
    uint32_t from, until;
};

/* One of the streams that are read. */
struct source {
    const struct stream *stream; /* NULL if the key is missing. */
    struct stream_id after;
    bool serves;
    /* The fields of XREADGROUP. With `history`, the consumer gets its pending entries. */
    bool history;
    struct stream_group *group;
    struct stream_consumer *consumer; /* NULL until the consumer is created. */
};

/* ---- arguments */

static const char *read_streams(const struct exec *x, uint32_t i, struct reading *a)
{
    uint32_t n = x->argc - i - 1;
    a->first = i + 1;
    a->keys = n / 2;
    if (n % 2 == 0) return NULL;
    return a->of_group ? "ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID "
                         "or '>' must be specified."
                       : "ERR Unbalanced 'xread' list of streams: for each stream key an ID, "
                         "'+', or '$' must be specified.";
}

static const char *read_idle(struct bytes text, struct reading *a)
{
    if (!num_parse_i64(text, &a->idle))
        return "ERR min-idle-time is not an integer or out of range";
    return a->idle < 0 ? "ERR min-idle-time must be a positive integer" : NULL;
}

static const char *read_budget(const struct exec *x, bool of_size, struct bytes text,
                               struct reading *a)
{
    int64_t number;
    if (!num_parse_i64(text, &number)) return ERR_NOT_INT;
    if (number <= 0)
        return of_size ? "ERR MAXSIZE must be a positive integer"
                       : "ERR MAXCOUNT must be a positive integer";
    if (a->budget == NULL) {
        a->budget = arena_alloc(x->scratch, sizeof *a->budget);
        *a->budget = (struct stream_budget){.entries = UINT64_MAX, .until = SIZE_MAX};
    }
    if (!of_size)
        a->budget->entries = (uint64_t)number;
    else if (!x->reply->muted)
        a->budget->until = x->reply->out->len + (size_t)number;
    return NULL;
}

#define ONLY_GROUPS(option)                                                                        \
    "ERR The " option " option is only supported by XREADGROUP. You called XREAD instead."

/* Parses the option at argv[*i] and advances *i. */
static const char *read_option(const struct exec *x, uint32_t *i, struct reading *a)
{
    /* The next argument exists, because keys and IDs follow the options. */
    struct bytes word = x->argv[*i], next = x->argv[*i + 1];
    int64_t number;
    *i += 2;
    if (bytes_is(word, "BLOCK")) {
        a->waits = true;
        return exec_refuses_wait_ms(x, next);
    }
    if (bytes_is(word, "COUNT")) {
        if (!num_parse_i64(next, &number)) return ERR_NOT_INT;
        a->max = number < 0 ? 0 : (uint64_t)number;
        return NULL;
    }
    if (bytes_is(word, "MAXCOUNT") || bytes_is(word, "MAXSIZE"))
        return read_budget(x, bytes_is(word, "MAXSIZE"), next, a);
    if (bytes_is(word, "GROUP") && *i < x->argc) {
        if (!a->of_group) return ONLY_GROUPS("GROUP");
        a->group = next;
        a->consumer = x->argv[(*i)++];
        return NULL;
    }
    if (bytes_is(word, "CLAIM")) return a->of_group ? read_idle(next, a) : ONLY_GROUPS("CLAIM");
    --*i;
    if (!bytes_is(word, "NOACK")) return ERR_SYNTAX;
    a->noack = true;
    return a->of_group ? NULL : ONLY_GROUPS("NOACK");
}

/* Returns false after an error reply. */
static bool parse(struct exec *x, struct reading *a)
{
    const char *error = NULL;
    uint32_t i = 1;
    while (error == NULL && i + 1 < x->argc && !bytes_is(x->argv[i], "STREAMS"))
        error = read_option(x, &i, a);
    if (error == NULL) error = i + 1 < x->argc ? read_streams(x, i, a) : ERR_SYNTAX;
    if (error == NULL && a->of_group && a->group.data == NULL)
        error = "ERR Missing GROUP option for XREADGROUP";
    if (error == NULL && a->budget != NULL && a->budget->entries < a->max)
        error = "ERR MAXCOUNT must be greater than or equal to COUNT";
    if (error != NULL) {
        reply_error(x->reply, error);
        return false;
    }
    uint32_t from = a->first, count = a->keys;
    exec_wait_keys(x, &from, &count);
    a->from = from - a->first;
    a->until = a->from + count;
    return true;
}

/* ---- XREAD */

static bool read_after(struct exec *x, uint32_t at, struct source *s)
{
    struct bytes text = x->argv[at];
    bool one = text.len == 1;
    if (one && text.data[0] == '$') {
        if (s->stream != NULL) s->after = s->stream->last;
    } else if (one && text.data[0] == '+') {
        if (s->stream != NULL) s->after = s->stream->last;
        if (s->stream != NULL && s->stream->count > 0)
            s->after = stream_id_before(stream_last_entry(s->stream));
    } else if (one && text.data[0] == '>') {
        reply_error(x->reply, "ERR The > ID can be specified only when calling XREADGROUP using "
                              "the GROUP <group> <consumer> option.");
        return false;
    } else {
        return stream_arg_id(x, at, 0, &s->after);
    }
    return true;
}

/* Finds the streams, and where to read in each. Returns false after an error reply. */
static bool find_sources(struct exec *x, const struct reading *a, struct source *s,
                         uint32_t *serving_out)
{
    const struct stream_id *kept = (const void *)exec_kept(x).data;
    *serving_out = 0;
    for (uint32_t i = a->from; i < a->until; i++) {
        const struct stream *stream;
        if (!stream_read(x, a->first + i, &stream)) return false;
        s[i] = (struct source){.stream = stream};
        if (kept != NULL)
            s[i].after = kept[i];
        else if (!read_after(x, a->first + a->keys + i, &s[i]))
            return false;
        s[i].serves = s[i].stream != NULL && stream_has_after(s[i].stream, s[i].after);
        *serving_out += s[i].serves;
    }
    return true;
}

/* Blocks the client, or replies with a null, because no stream has entries. */
static void wait_for_entries(struct exec *x, const struct reading *a, const struct source *s)
{
    if (a->waits) {
        struct stream_id *after = arena_alloc(x->scratch, a->keys * sizeof *after);
        for (uint32_t i = a->from; i < a->until; i++)
            after[i] = s[i].after;
        if (!exec_keep(x, bytes_view(after, a->keys * sizeof *after)) ||
            exec_wait(x, VALUE_STREAM, a->first + a->from, a->until - a->from))
            return;
    }
    reply_null_array(x->reply);
}

static void begin_reply(struct exec *x, uint32_t streams)
{
    if (x->reply->proto == 3)
        reply_map(x->reply, streams);
    else
        reply_array(x->reply, streams);
}

/* Writes a stream's key into the reply. The stream's entries follow. */
static void name_stream(struct exec *x, struct bytes key)
{
    if (x->reply->proto != 3) reply_array(x->reply, 2);
    reply_bulk(x->reply, exec_shown(x, key));
}

static void reply_within_budget(struct exec *x, const struct reading *a, const struct source *s)
{
    struct reply_later streams = reply_later(x->reply, x->reply->proto == 3 ? '%' : '*');
    int64_t served = 0;
    for (uint32_t i = a->from; i < a->until && stream_budget_allows(a->budget, x->reply); i++) {
        if (!s[i].serves) continue;
        name_stream(x, x->argv[a->first + i]);
        struct reply_later entries = reply_later(x->reply, '*');
        struct stream_iter it;
        uint64_t count = 0;
        stream_iter_start(s[i].stream, stream_id_next(s[i].after), STREAM_ID_MAX, false, &it);
        while (stream_iter_next(&it)) {
            stream_reply_entry(x->reply, &it);
            stream_budget_spend(a->budget);
            if (++count == a->max || !stream_budget_allows(a->budget, x->reply)) break;
        }
        reply_later_done(x->reply, entries, (int64_t)count);
        served++;
    }
    reply_later_done(x->reply, streams, served);
}

static void run_xread(struct exec *x)
{
    struct reading a = {.idle = -1};
    uint32_t serving;
    if (!parse(x, &a) || !exec_afford_keys(x, a.first, a.keys)) return;
    struct source *s = arena_alloc(x->scratch, a.keys * sizeof *s);
    if (!find_sources(x, &a, s, &serving)) return;
    if (serving == 0) {
        wait_for_entries(x, &a, s);
        return;
    }
    if (a.budget != NULL) {
        reply_within_budget(x, &a, s);
        return;
    }
    begin_reply(x, serving);
    for (uint32_t i = a.from; i < a.until; i++) {
        if (!s[i].serves) continue;
        name_stream(x, x->argv[a.first + i]);
        stream_reply_range(x, s[i].stream, stream_id_next(s[i].after), STREAM_ID_MAX, false, a.max);
    }
}

/* ---- XREADGROUP */

#define MEANINGLESS(id)                                                                            \
    "ERR The " id " ID is meaningless in the context of XREADGROUP: you want to read the history " \
    "of this consumer by specifying a proper ID, or use the > ID to get new messages. The " id     \
    " ID would just return an empty result set."

static bool read_group_id(struct exec *x, uint32_t at, struct source *s)
{
    struct bytes text = x->argv[at];
    char word = text.len == 1 ? (char)text.data[0] : 0;
    if (word == '>') return true;
    if (word == '$' || word == '+') {
        reply_error(x->reply, word == '$' ? MEANINGLESS("$") : MEANINGLESS("+"));
        return false;
    }
    if (!stream_arg_id(x, at, 0, &s->after)) return false;
    /* Redis treats the highest ID as ">". */
    s->history = stream_id_compare(s->after, STREAM_ID_MAX) < 0;
    return true;
}

static bool has_for_group(const struct exec *x, const struct reading *a, const struct source *s)
{
    if (s->history) return true;
    return stream_has_after(s->stream, s->group->last) ||
           (a->idle >= 0 && stream_has_pending(s->stream, s->group, x->now_ms - a->idle));
}

static bool find_group_sources(struct exec *x, const struct reading *a, struct source *s,
                               uint32_t *serving_out)
{
    *serving_out = 0;
    for (uint32_t i = a->from; i < a->until; i++) {
        const struct stream *stream;
        if (!stream_read(x, a->first + i, &stream)) return false;
        struct stream_group *g = stream == NULL ? NULL : stream_group_find(stream, a->group);
        if (g == NULL) {
            stream_reply_no_group(x, x->argv[a->first + i], a->group,
                                  " in XREADGROUP with GROUP option");
            return false;
        }
        s[i] = (struct source){.stream = stream, .group = g};
        if (!read_group_id(x, a->first + a->keys + i, &s[i])) return false;
        s[i].consumer = stream_consumer_find(g, a->consumer);
        s[i].serves = has_for_group(x, a, &s[i]);
        *serving_out += s[i].serves;
    }
    return true;
}

/* Returns an upper bound on the idle entries that CLAIM takes from stream i. With CLAIM 0, a stream
 * that is named twice can claim again the entries that it has just delivered. */
static uint64_t count_idle(const struct exec *x, const struct reading *a, const struct source *s,
                           uint32_t i)
{
    const struct stream_group *g = s[i].group;
    uint64_t count = 0;
    for (uint32_t k = a->from; a->idle == 0 && k < i; k++)
        if (s[k].group == g)
            return a->max != 0 && a->max < s[i].stream->count ? a->max : s[i].stream->count;
    struct idtree_cursor at = idtree_from(&g->times, STREAM_ID_MIN);
    for (; at.leaf != NULL && (a->max == 0 || count < a->max); idtree_step(&at, false), count++) {
        const struct stream_nack *n = idtree_at(at)->item;
        if (n->delivered_ms > x->now_ms - a->idle) break;
    }
    return count;
}

/* Counts the new entries that become pending when a stream is read. */
static uint64_t count_new(const struct reading *a, const struct source *s)
{
    if (a->noack || s->history || !s->serves) return 0;
    struct stream_iter it;
    uint64_t count = 0;
    stream_iter_start(s->stream, stream_id_next(s->group->last), STREAM_ID_MAX, false, &it);
    while ((a->max == 0 || count < a->max) && stream_iter_next(&it))
        count++;
    return count;
}

/* Returns false after an error reply if the log would repeat a long name too often. */
static bool afford_names(struct exec *x, const struct reading *a, const struct source *s)
{
    bool are_usual = a->group.len <= USUAL_NAME_BYTES && a->consumer.len <= USUAL_NAME_BYTES;
    for (uint32_t i = a->from; i < a->until; i++) {
        struct bytes key = x->argv[a->first + i];
        if (likely(are_usual && key.len <= USUAL_NAME_BYTES)) continue;
        uint64_t fresh = count_new(a, &s[i]), idle = a->idle >= 0 ? count_idle(x, a, s, i) : 0;
        if (fresh + idle == 0 && s[i].consumer != NULL) continue;
        struct stream_growth more = {.group = s[i].group,
                                     .consumer = a->consumer,
                                     .pending = fresh + idle,
                                     .records = log_adjacent_claims(fresh) +
                                                (idle > 0 ? log_scattered_claims(idle) : 0)};
        if (!exec_afford_stream(x, key, s[i].stream, more)) return false;
    }
    return true;
}

/* A pending entry can take ten times the memory of the entry itself, and each stream keeps the name
 * of a new consumer. Returns false after an error reply if these alone would exceed the workspace's quota, or the process's memory. */
static bool afford_pending(struct exec *x, const struct reading *a, const struct source *s)
{
    uint64_t count = 0;
    static _Thread_local int64_t data_at_check; /* The headroom is too costly to read each time. */
    int64_t data = mem_thread_data_bytes();
    bool is_checked =
        data < data_at_check + WORK_STEP_BYTES && data > data_at_check - WORK_STEP_BYTES;
    bool is_small = a->max != 0 && a->max < WORK_STEP_BYTES / PENDING_BYTES / a->keys;
    if (likely(!(x->access & ACCESS_SCOPED) && is_checked && is_small)) return true;
    uint64_t most = UINT64_MAX;
    if (a->budget != NULL) {
        size_t by_size = 1 + (a->budget->until - x->reply->start) / ENTRY_REPLY_BYTES_MIN;
        most = a->budget->entries < by_size ? a->budget->entries : by_size;
    }
    for (uint32_t i = a->from; i < a->until && count < most; i++) {
        struct reading rest = *a;
        if (rest.max == 0 || rest.max > most - count) rest.max = most - count;
        count += count_new(&rest, &s[i]);
    }
    uint64_t bytes = count * PENDING_BYTES;
    for (uint32_t i = a->from; i < a->until; i++)
        if (s[i].consumer == NULL) bytes += a->consumer.len;
    if (!store_fits_quota(x, bytes, x->argv[a->first], NULL)) return false;
    if (bytes == 0 || (is_checked && bytes < WORK_STEP_BYTES)) return true;
    if (!headroom_has(bytes + headroom_reserve() / 4)) return exec_refuse(x, ERR_BUDGET);
    data_at_check = data;
    return true;
}

/* The size of a reply that is yet to be written. */
struct tally {
    size_t bytes;
    uint64_t stream_entries_left; /* What remains of COUNT. */
    uint64_t entries_left;        /* What remains of MAXCOUNT. */
    size_t size_left;             /* At least what remains of MAXSIZE. */
};

static bool takes_more(const struct tally *t)
{
    return t->stream_entries_left > 0 && t->entries_left > 0 && t->size_left > 0;
}

static void add_entry(struct tally *t, size_t pairs_bytes)
{
    size_t least = pairs_bytes / 4 * 3 + 1; /* An empty string takes 6 bytes, and counts as 8. */
    t->bytes += ENTRY_HEAD_BYTES + pairs_bytes;
    t->stream_entries_left--;
    t->entries_left--;
    t->size_left -= least < t->size_left ? least : t->size_left;
}

/* Adds the pending entries from `at` on, until one was delivered after until_ms. */
static void add_pending(struct tally *t, const struct stream *s, struct idtree_cursor at,
                        int64_t until_ms)
{
    for (; at.leaf != NULL && takes_more(t); idtree_step(&at, false)) {
        const struct stream_nack *n = idtree_at(at)->item;
        if (n->delivered_ms > until_ms) break;
        add_entry(t, stream_pairs_reply_bytes_of(s, n->id));
    }
}

/* Moves the group past the entries, because a stream that is named twice goes on from there. */
static void add_new(struct tally *t, const struct source *s)
{
    struct stream_iter it;
    if (!stream_has_after(s->stream, s->group->last)) return;
    stream_iter_start(s->stream, stream_id_next(s->group->last), STREAM_ID_MAX, false, &it);
    while (takes_more(t) && stream_iter_next(&it)) {
        add_entry(t, stream_pairs_reply_bytes(&it));
        s->group->last = it.id;
    }
}

static void add_source(struct tally *t, const struct exec *x, const struct reading *a,
                       const struct source *s)
{
    t->stream_entries_left = a->max != 0 ? a->max : UINT64_MAX;
    if (!s->history) {
        if (a->idle >= 0)
            add_pending(t, s->stream, idtree_from(&s->group->times, STREAM_ID_MIN),
                        x->now_ms - a->idle);
        add_new(t, s);
    } else if (s->consumer != NULL) {
        add_pending(t, s->stream, idtree_from(&s->consumer->pending, stream_id_next(s->after)),
                    INT64_MAX);
    }
}

/* Makes room for a workspace's reply. Returns false after an error reply. */
static bool afford_entries(struct exec *x, const struct reading *a, const struct source *s)
{
    if (!(x->access & ACCESS_SCOPED)) return true;
    struct stream_id *last = arena_alloc(x->scratch, a->keys * sizeof *last);
    struct tally t = {.entries_left = a->budget != NULL ? a->budget->entries : UINT64_MAX,
                      .size_left =
                          a->budget != NULL ? a->budget->until - x->reply->start : SIZE_MAX};
    for (uint32_t i = a->from; i < a->until; i++) {
        last[i] = s[i].group->last;
        if (!s[i].serves) continue;
        t.bytes += ENTRY_HEAD_BYTES + x->argv[a->first + i].len;
        add_source(&t, x, a, &s[i]);
    }
    for (uint32_t i = a->until; i-- > a->from;)
        s[i].group->last = last[i];
    return exec_afford_reply(x, t.bytes);
}

/* Reserves WAL space for every stream's records. The request's own reservation covers only one. */
static bool reserve(struct exec *x, const struct reading *a, const struct source *s)
{
    size_t bytes = 0;
    for (uint32_t i = a->from; i < a->until; i++) {
        size_t names = x->argv[a->first + i].len + a->group.len + a->consumer.len;
        bytes += 3 * (names + 128);
        if (a->idle >= 0) bytes += log_pending_bytes(count_idle(x, a, s, i), names);
    }
    return exec_reserve(x, bytes);
}

static void serve_group(struct exec *x, const struct reading *a, const struct source *s,
                        struct bytes key)
{
    struct stream_delivery d = {.x = x,
                                .group = s->group,
                                .consumer = s->consumer,
                                .when_ms = x->now_ms,
                                .max = a->max,
                                .budget = a->budget,
                                .noack = a->noack};
    bool is_stream = exec_open_as(x, key, VALUE_STREAM, &d.c);
    assert(is_stream);
    /* Each stream in the reply delivers at least one entry, even if MAXCOUNT or MAXSIZE is used
     * up. */
    if (a->budget != NULL) a->budget->begun = false;
    name_stream(x, key);
    if (s->history)
        stream_deliver_again(&d, s->after);
    else
        stream_deliver_new(&d, a->idle);
}

/* Reports to offloading that the stream is about to change. This is needed because a consumer's
 * last-seen time is updated without opening the key, since it is not logged. */
static void report_offload(struct exec *x, struct bytes name)
{
    struct db_key key = exec_key(x, name);
    (void)exec_peek(x, &key); /* The lookup switches x->ks to the key's own shard. */
    db_will_change(x->ks, &key);
}

/* Creates the consumers, even if there are no entries for them. Returns false after an error reply
 * if memory runs out. */
static bool make_consumers(struct exec *x, const struct reading *a, struct source *s)
{
    for (uint32_t i = a->from; i < a->until; i++) {
        /* If a stream is named twice, the consumer exists by now. */
        if (s[i].consumer == NULL) s[i].consumer = stream_consumer_find(s[i].group, a->consumer);
        if (s[i].consumer == NULL)
            s[i].consumer = stream_make_consumer(x, x->argv[a->first + i], s[i].group, a->consumer);
        if (s[i].consumer == NULL) return false;
        if (unlikely(db_tier(x->ks) != NULL)) report_offload(x, x->argv[a->first + i]);
        s[i].consumer->seen_ms = x->now_ms;
    }
    return true;
}

/* A stream may be named twice, so each one's entries are looked up only when its turn comes. */
static void serve_several(struct exec *x, const struct reading *a, const struct source *s)
{
    struct reply_later list = reply_later(x->reply, x->reply->proto == 3 ? '%' : '*');
    int64_t served = 0;
    for (uint32_t i = a->from; i < a->until && stream_budget_allows(a->budget, x->reply); i++) {
        if (!has_for_group(x, a, &s[i])) continue;
        serve_group(x, a, &s[i], x->argv[a->first + i]);
        served++;
    }
    reply_later_done(x->reply, list, served);
}

static void serve_groups(struct exec *x, const struct reading *a, struct source *s,
                         uint32_t serving)
{
    if (!make_consumers(x, a, s)) return;
    if (serving > 1) {
        serve_several(x, a, s);
    } else if (serving == 1) {
        uint32_t i = a->from;
        while (!s[i].serves)
            i++;
        begin_reply(x, 1);
        serve_group(x, a, &s[i], x->argv[a->first + i]);
    } else if (!a->waits ||
               !exec_wait_any(x, VALUE_STREAM, a->first + a->from, a->until - a->from)) {
        reply_null_array(x->reply);
    } else {
        /* With CLAIM the blocked client must poll, because an entry becomes idle without any change
         * of its key. */
        x->wait->polls = a->idle >= 0;
    }
}

static void run_xreadgroup(struct exec *x)
{
    struct reading a = {.of_group = true, .idle = -1};
    uint32_t serving;
    if (x->replay) {
        stream_redeliver(x);
        return;
    }
    if (!parse(x, &a) || !exec_afford_keys(x, a.first, a.keys)) return;
    struct source *s = arena_alloc(x->scratch, a.keys * sizeof *s);
    if (!find_group_sources(x, &a, s, &serving) || !afford_names(x, &a, s) ||
        !afford_pending(x, &a, s) || !afford_entries(x, &a, s))
        return;
    bool several = a.until - a.from > 1 || a.idle >= 0 || s[a.from].consumer == NULL;
    if (several && !reserve(x, &a, s)) return;
    if (serving > 0 && !exec_take_reply(x)) return;
    if (several) exec_log_group_begin(x);
    serve_groups(x, &a, s, serving);
    if (several) exec_log_group_end(x);
}

/* ---- Command specs. */

static const struct cmd_key_spec read_keys[] = {
    {.flags = KEY_RO | KEY_ACCESS,
     .begin_keyword = "STREAMS",
     .begin_index = 1,
     .last_key = -1,
     .step = 1,
     .limit = 2},
};
static const struct cmd_key_spec group_keys[] = {
    {.flags = KEY_RO | KEY_ACCESS,
     .begin_keyword = "STREAMS",
     .begin_index = 4,
     .names_keyword = "GROUP",
     .last_key = -1,
     .step = 1,
     .limit = 2},
};

// clang-format off
static const struct cmd_spec rows[] = {
    {.name = "XREAD", .run = run_xread, .copy = COPIES_IF_OPTIONS, .arity = -4, .flags = CMD_READONLY | CMD_BLOCKING | CMD_MOVABLE_KEYS,
     .acl = ACL_STREAM | ACL_BLOCKING, .spread = SPREAD_WAIT_READ, .group = "stream",
     .key_specs = read_keys, .key_specs_count = COUNT_OF(read_keys), .since = "5.0.0",
     .complexity = "O(M) for each stream, M the number of entries returned", .preset = PRESET_DATA,
     .summary = "Returns entries after given IDs of several streams; waits until there are some, if asked to.",
     .syntax = "[COUNT count] [MAXCOUNT maxcount] [MAXSIZE maxsize] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]"},
    {.name = "XREADGROUP", .run = run_xreadgroup, .copy = COPIES_IF_OPTIONS, .arity = -7, .flags = CMD_WRITE | CMD_BLOCKING | CMD_MOVABLE_KEYS,
     .acl = ACL_STREAM | ACL_BLOCKING, .spread = SPREAD_WAIT_READ, .opcode = OP_XREADGROUP, .group = "stream",
     .key_specs = group_keys, .key_specs_count = COUNT_OF(group_keys), .since = "5.0.0",
     .complexity = "O(M) for each stream, M the number of entries returned", .preset = PRESET_DATA, .temporal = HISTORY_RECORDED,
     .summary = "Returns entries not yet delivered to the group, or this consumer's pending entries.",
     .syntax = "GROUP group consumer [COUNT count] [MAXCOUNT maxcount] [MAXSIZE maxsize] [BLOCK milliseconds] [CLAIM min-idle-time] [NOACK] STREAMS key [key ...] id [id ...]"},
};
// clang-format on

const struct cmd_table stream_read_cmds = {.rows = rows, .count = COUNT_OF(rows)};
