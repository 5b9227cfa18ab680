/* The commands that add, read, delete and trim the entries of a stream. */
#include "shard/cmd/cmd.h"
#include "shard/cmd/stream_args.h"
#include "shard/exec/long_names.h"
#include "shard/exec/shard.h"
#include "shard/exec/tap.h"

/* ---- trimming */

struct trimmed {
    uint64_t count;
    struct record *rest; /* The trimmed part, which is freed in the background. */
    struct buf ids;      /* What stream_trim.ids_out receives, for taps. */
    bool delref, by_groups;
};

static struct trimmed trim(const struct exec *x, const struct change *c, struct stream_trim how)
{
    struct trimmed t = {.ids.tag = MEM_EXEC, .delref = how.refs == STREAM_DELREF};
    t.by_groups = how.refs != STREAM_KEEPREF && stream_of(c->e.record)->groups.count > 0;
    if (x->shard->taps.first != NULL) how.ids_out = &t.ids;
    t.count = stream_trim(stream_of(c->e.record), &how, &t.rest);
    return t;
}

/* Notifies the taps and frees the trimmed part. The effect must have been logged. */
static void finish_trim(struct exec *x, struct change *c, struct trimmed *t)
{
    for (const struct shard_tap *tap = x->shard->taps.first; tap != NULL; tap = tap->next)
        if (t->by_groups && tap->trimmed != NULL)
            tap->trimmed(&c->key, c->e.record, buf_bytes(&t->ids), t->delref);
    buf_free(&t->ids);
    if (t->rest != NULL) exec_free_replaced(x, c, t->rest);
}

/* ---- XADD */

struct add {
    struct stream_trim_args trim;
    struct stream_id id;
    uint32_t place;           /* The index of the ID in argv. Fields and values follow it. */
    bool any_ms, any_seq;     /* The ID was given as "*" or as "ms-*". */
    bool only_existing;       /* NOMKSTREAM */
    bool idempotent, by_hash; /* IDMP, IDMPAUTO */
    struct bytes producer, iid;
};

static const char *read_idmp(const struct exec *x, uint32_t *i, struct add *a)
{
    a->by_hash = bytes_is(x->argv[*i], "IDMPAUTO");
    if (a->idempotent) return "ERR syntax error, IDMP/IDMPAUTO specified multiple times";
    a->idempotent = true;
    a->producer = x->argv[*i + 1];
    if (a->producer.len == 0)
        return a->by_hash ? "ERR syntax error, IDMPAUTO requires a non-empty producer ID"
                          : "ERR syntax error, IDMP requires a non-empty producer ID";
    *i += 2;
    if (a->by_hash) return NULL;
    a->iid = x->argv[(*i)++];
    return a->iid.len == 0 ? "ERR syntax error, IDMP requires a non-empty idempotent ID" : NULL;
}

static bool read_id(struct exec *x, uint32_t i, struct add *a)
{
    struct bytes text = x->argv[i];
    a->any_seq = text.len > 2 && memcmp(text.data + text.len - 2, "-*", 2) == 0;
    if (!a->any_seq) return stream_arg_id(x, i, 0, &a->id);
    text.len -= 2;
    if (memchr(text.data, '-', text.len) == NULL && stream_parse_id(text, 0, &a->id)) return true;
    return stream_arg_id(x, i, 0, &a->id); /* Called only to send its error reply. */
}

/* Parses the arguments up to the ID. Returns false after an error reply. */
static bool read_options(struct exec *x, struct add *a)
{
    const char *error = NULL;
    uint32_t i = 2;
    while (i < x->argc && error == NULL) {
        uint32_t at = i, more = x->argc - 1 - i;
        a->any_ms = x->argv[i].len == 1 && x->argv[i].data[0] == '*';
        if (a->any_ms) break;
        if (bytes_is(x->argv[i], "NOMKSTREAM")) {
            a->only_existing = true;
            i++;
        } else if ((more >= 2 && bytes_is(x->argv[i], "IDMP")) ||
                   (more >= 1 && bytes_is(x->argv[i], "IDMPAUTO"))) {
            error = read_idmp(x, &i, a);
        } else {
            error = stream_trim_option(x, &i, &a->trim);
            if (error != NULL || i > at) continue;
            if (!read_id(x, i, a)) return false;
            break;
        }
    }
    a->place = i;
    if (error == NULL) error = stream_trim_close(x, &a->trim);
    if (error == NULL && a->idempotent && !a->any_ms && i < x->argc && !stream_ran_before(x))
        error = "ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs";
    if (error != NULL) reply_error(x->reply, error);
    return error == NULL;
}

static bool parse_add(struct exec *x, struct add *a)
{
    if (likely(x->argv[2].len == 1 && x->argv[2].data[0] == '*')) {
        a->any_ms = true;
        a->place = 2;
    } else if (!read_options(x, a)) {
        return false;
    }
    if (a->place + 2 >= x->argc || (x->argc - a->place) % 2 == 0) {
        exec_reply_arity(x);
        return false;
    }
    if (likely(a->any_ms || a->any_seq || !stream_id_is_zero(a->id))) return true;
    reply_error(x->reply, "ERR The ID specified in XADD must be greater than 0-0");
    return false;
}

/* Chooses the new entry's ID. Returns NULL, or an error. */
static const char *choose_id(const struct exec *x, const struct stream *s, struct add *a)
{
    static const char small[] = "ERR The ID specified in XADD is equal or smaller than the target "
                                "stream top item";
    struct stream_id last = s->last;
    if (stream_id_compare(last, STREAM_ID_MAX) == 0)
        return "ERR The stream has exhausted the last possible ID, unable to add more items";
    if (a->any_ms) {
        a->id = (struct stream_id){.ms = (uint64_t)x->now_ms};
        if (a->id.ms > last.ms) return NULL;
        a->id = last;
        a->id.ms += ++a->id.seq == 0;
        return NULL;
    }
    if (a->any_seq && a->id.ms == last.ms) {
        if (last.seq == UINT64_MAX) return small;
        a->id.seq = last.seq + 1;
    }
    return stream_id_compare(a->id, last) > 0 ? NULL : small;
}

/* Hashes the fields and values to 128 bits. The result is the same in any order of the pairs, on
 * every node and after every restart. */
static struct bytes hash_pairs(struct exec *x, const struct bytes *pairs, uint32_t count)
{
    uint64_t *sum = arena_alloc(x->scratch, 2 * sizeof *sum);
    sum[0] = sum[1] = 0;
    for (uint32_t i = 0; i < 2 * count; i += 2) {
        uint64_t h[2] = {UINT64_C(0x243f6a8885a308d3), UINT64_C(0x13198a2e03707344)};
        for (uint32_t part = i; part < i + 2; part++) {
            /* The last iteration takes the bytes that remain after the whole 8-byte words. */
            for (size_t at = 0; at <= pairs[part].len; at += 8) {
                uint64_t word = pairs[part].len;
                size_t left = pairs[part].len - at;
                if (left > 0) memcpy(&word, pairs[part].data + at, left < 8 ? left : 8);
                h[0] = (h[0] ^ word) * UINT64_C(0x9e3779b97f4a7c15);
                h[0] ^= h[0] >> 32;
                h[1] = (h[1] ^ word ^ left) * UINT64_C(0xd6e8feb86659fd93);
                h[1] ^= h[1] >> 29 ^ h[0];
            }
        }
        sum[0] += h[0] * UINT64_C(0xff51afd7ed558ccd);
        sum[1] += h[1] * UINT64_C(0xc4ceb9fe1a85ec53);
    }
    return bytes_view(sum, 2 * sizeof *sum);
}

/* Logs one WAL record, with the chosen ID and the length that trimming left. */
static void log_add(struct exec *x, const struct change *c, const struct add *a, struct bytes id,
                    bool trimmed)
{
    uint32_t n = 0, rest = x->argc - a->place - 1;
    struct bytes *args = arena_alloc(x->scratch, (9 + (size_t)rest) * sizeof *args);
    args[n++] = c->key.name;
    if (trimmed) n += stream_trim_effect(x, &a->trim, stream_of(c->e.record)->count, args + n);
    if (a->idempotent) {
        args[n++] = BYTES_LIT("IDMP");
        args[n++] = a->producer;
        args[n++] = a->iid;
    }
    args[n++] = id;
    memcpy(args + n, x->argv + a->place + 1, rest * sizeof *args);
    exec_log(x, c, OP_XADD, args, n + rest);
}

static bool try_insert(struct exec *x, struct stream *s, const struct add *a)
{
    if (a->idempotent && !stream_idmp_try_add(s, a->producer, a->iid, a->id)) return false;
    if (stream_try_add(s, a->id, x->argv + a->place + 1, (x->argc - a->place - 1) / 2)) return true;
    if (a->idempotent) stream_idmp_forget(s, a->producer);
    return false;
}

/* Trims, commits, logs and replies, after the entry was added. */
static void finish_add(struct exec *x, struct change *c, const struct add *a)
{
    char text[STREAM_ID_TEXT_MAX];
    struct bytes id = bytes_view(text, stream_id_text(text, a->id));
    struct trimmed gone = {.count = 0};
    if (a->trim.given) gone = trim(x, c, a->trim.how);
    bool trimmed = gone.count > 0;
    if (!exec_commit(x, c, NOTIFY_STREAM, "xadd")) return;
    if (unlikely(trimmed)) exec_notify(x, &c->key, NOTIFY_STREAM, "xtrim");
    log_add(x, c, a, id, trimmed);
    if (unlikely(trimmed)) finish_trim(x, c, &gone);
    reply_bulk(x->reply, id);
}

static size_t pairs_bytes(const struct exec *x, uint32_t place)
{
    size_t bytes = 0;
    for (uint32_t i = place + 1; i < x->argc; i++)
        bytes += x->argv[i].len;
    return bytes;
}

/* If an idempotent producer has sent this entry before, replies with the ID that it got then, and
 * returns true. */
static bool is_known(struct exec *x, struct change *c, struct add *a)
{
    if (c->e.record == NULL || stream_ran_before(x)) return false;
    struct stream *s = stream_of(c->e.record);
    if (!stream_idmp_find(s, a->producer, a->iid, x->now_ms, &a->id)) return false;
    s->idmp->duplicates++;
    exec_put_back(x, c);
    stream_reply_id(x->reply, a->id);
    return true;
}

static void run_xadd(struct exec *x)
{
    struct add a = {.place = 0};
    struct change c;
    if (!parse_add(x, &a) || !exec_open_as(x, x->argv[1], VALUE_STREAM, &c)) return;
    if (unlikely(c.e.record == NULL && a.only_existing)) {
        reply_null(x->reply);
        return;
    }
    if (a.by_hash) a.iid = hash_pairs(x, x->argv + a.place + 1, (x->argc - a.place - 1) / 2);
    if (unlikely(a.idempotent) && is_known(x, &c, &a)) return;
    struct stream_growth more = {.producer = a.producer, .records = 1u + a.idempotent};
    if (c.e.record != NULL && !exec_afford_stream(x, c.key.name, stream_of(c.e.record), more))
        return;
    if (c.e.record == NULL) c.e.record = stream_try_new(c.key.name, -1);
    if (unlikely(c.e.record == NULL)) {
        exec_abandon(x, &c);
        return;
    }
    const char *error = choose_id(x, stream_of(c.e.record), &a);
    if (unlikely(pairs_bytes(x, a.place) > STREAM_ENTRY_BYTES_MAX))
        error = "ERR Elements are too large to be stored";
    if (unlikely(error != NULL)) {
        exec_put_back(x, &c);
        reply_error(x->reply, error);
    } else if (unlikely(!try_insert(x, stream_of(c.e.record), &a))) {
        exec_abandon(x, &c);
    } else {
        finish_add(x, &c, &a);
    }
}

/* ---- XTRIM */

static void run_xtrim(struct exec *x)
{
    struct stream_trim_args t = {.wanted = true};
    const char *error = NULL;
    for (uint32_t i = 2; i < x->argc && error == NULL;) {
        uint32_t at = i;
        error = stream_trim_option(x, &i, &t);
        if (error == NULL && i == at) error = ERR_SYNTAX;
    }
    if (error == NULL) error = stream_trim_close(x, &t);
    if (error != NULL) {
        reply_error(x->reply, error);
        return;
    }
    struct change c;
    if (!exec_open_as(x, x->argv[1], VALUE_STREAM, &c)) return;
    struct trimmed gone = {.count = 0};
    if (c.e.record != NULL) gone = trim(x, &c, t.how);
    if (gone.count > 0) {
        struct bytes args[5] = {c.key.name};
        uint32_t n = 1 + stream_trim_effect(x, &t, stream_of(c.e.record)->count, args + 1);
        exec_commit(x, &c, NOTIFY_STREAM, "xtrim"); /* The key exists, so this cannot fail. */
        exec_log(x, &c, OP_XTRIM, args, n);
        finish_trim(x, &c, &gone);
    }
    reply_i64(x->reply, (int64_t)gone.count);
}

/* ---- Commands that address entries by ID. */

static void run_xlen(struct exec *x)
{
    const struct stream *s;
    if (stream_read(x, 1, &s)) reply_i64(x->reply, s == NULL ? 0 : (int64_t)s->count);
}

static void range_generic(struct exec *x, bool back)
{
    struct stream_id from, to;
    int64_t count = -1;
    const struct stream *s;
    if (!stream_arg_start(x, back ? 3 : 2, &from) || !stream_arg_end(x, back ? 2 : 3, &to)) return;
    for (uint32_t i = 4; i < x->argc; i += 2) {
        if (i + 1 == x->argc || !bytes_is(x->argv[i], "COUNT")) {
            reply_error(x->reply, ERR_SYNTAX);
            return;
        }
        if (!exec_arg_i64(x, i + 1, &count)) return;
        if (count < 0) count = 0;
    }
    if (!stream_read(x, 1, &s)) return;
    if (s == NULL)
        reply_array(x->reply, 0);
    else if (count == 0)
        reply_null_array(x->reply);
    else
        stream_reply_range(x, s, from, to, back, count < 0 ? 0 : (uint64_t)count);
}

static void run_xrange(struct exec *x)
{
    range_generic(x, false);
}

static void run_xrevrange(struct exec *x)
{
    range_generic(x, true);
}

static void run_xdel(struct exec *x)
{
    struct change c;
    int64_t gone = 0;
    if (!exec_open_as(x, x->argv[1], VALUE_STREAM, &c)) return;
    struct stream_id *ids = arena_alloc(x->scratch, x->argc * sizeof *ids);
    for (uint32_t i = 2; i < x->argc && c.e.record != NULL; i++)
        if (!stream_arg_id(x, i, 0, &ids[i])) return;
    for (uint32_t i = 2; i < x->argc && c.e.record != NULL; i++)
        gone += stream_remove(stream_of(c.e.record), ids[i]);
    if (gone > 0) {
        exec_commit(x, &c, NOTIFY_STREAM, "xdel"); /* The key exists, so this cannot fail. */
        exec_log_same(x, &c);
    }
    reply_i64(x->reply, gone);
}

/* ---- XSETID */

struct set_id {
    struct stream_id last, max_deleted;
    int64_t added; /* ENTRIESADDED, or -1 if it was not given. */
};

static bool parse_set_id(struct exec *x, struct set_id *a)
{
    if (!stream_arg_id(x, 2, 0, &a->last)) return false;
    for (uint32_t i = 3; i < x->argc; i += 2) {
        const char *error = NULL;
        if (i + 1 < x->argc && bytes_is(x->argv[i], "ENTRIESADDED")) {
            if (!exec_arg_i64(x, i + 1, &a->added)) return false;
            if (a->added < 0) error = "ERR entries_added must be positive";
        } else if (i + 1 < x->argc && bytes_is(x->argv[i], "MAXDELETEDID")) {
            if (!stream_arg_id(x, i + 1, 0, &a->max_deleted)) return false;
            if (stream_id_compare(a->last, a->max_deleted) < 0)
                error = "ERR The ID specified in XSETID is smaller than the provided "
                        "max_deleted_entry_id";
        } else {
            error = ERR_SYNTAX;
        }
        if (error == NULL) continue;
        reply_error(x->reply, error);
        return false;
    }
    return true;
}

static const char *refuses_id(const struct stream *s, const struct set_id *a)
{
    if (stream_id_compare(a->last, s->max_deleted) < 0)
        return "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id";
    if (s->count == 0) return NULL;
    struct stream_iter it;
    stream_iter_start(s, STREAM_ID_MIN, STREAM_ID_MAX, true, &it);
    bool any = stream_iter_next(&it);
    assert(any);
    if (stream_id_compare(a->last, it.id) < 0)
        return "ERR The ID specified in XSETID is smaller than the target stream top item";
    if (a->added >= 0 && s->count > (uint64_t)a->added)
        return "ERR The entries_added specified in XSETID is smaller than the target stream length";
    return NULL;
}

/* Sets the stream's count of added entries, and lowers each group's count of read entries to at
 * most that. */
static void set_added(struct stream *s, int64_t added)
{
    s->added = (uint64_t)added;
    for (uint64_t i = 0; i < s->groups.count; i++) {
        struct stream_group *g = stream_names_at(&s->groups, i);
        if (g->read > added) g->read = added;
    }
}

static void run_xsetid(struct exec *x)
{
    struct set_id a = {.added = -1};
    struct change c;
    if (!parse_set_id(x, &a) || !exec_open_as(x, x->argv[1], VALUE_STREAM, &c)) return;
    if (c.e.record == NULL && x->replay) c.e.record = stream_try_new(c.key.name, -1);
    if (c.e.record == NULL) {
        if (x->replay)
            exec_abandon(x, &c);
        else
            reply_error(x->reply, ERR_NO_KEY);
        return;
    }
    struct stream *s = stream_of(c.e.record);
    const char *error = refuses_id(s, &a);
    if (error != NULL) {
        reply_error(x->reply, error);
        return;
    }
    s->last = a.last;
    if (a.added >= 0) set_added(s, a.added);
    if (!stream_id_is_zero(a.max_deleted)) s->max_deleted = a.max_deleted;
    if (!exec_commit(x, &c, NOTIFY_STREAM, "xsetid")) return;
    exec_log_same(x, &c);
    reply_ok(x->reply);
}

/* ---- XDELEX */

static void run_xdelex(struct exec *x)
{
    struct stream_ids_args a;
    struct change c;
    if (!stream_ids_parse(x, 2, &a) || !exec_open_as(x, x->argv[1], VALUE_STREAM, &c)) return;
    if (c.e.record == NULL) {
        stream_reply_all_absent(x->reply, a.count);
        return;
    }
    if (!stream_ids_read(x, stream_of(c.e.record), &a)) return;
    struct stream *s = stream_of(c.e.record);
    uint64_t bytes = s->bytes, count = s->count;
    reply_array(x->reply, a.count);
    for (uint32_t i = 0; i < a.count; i++)
        reply_i64(x->reply, stream_delete_by(s, a.ids[i], a.refs));
    if (s->count != count)
        exec_commit(x, &c, NOTIFY_STREAM, "xdel"); /* The key exists, so this cannot fail. */
    else if (s->bytes != bytes)
        /* No entry was deleted, but consumer groups have dropped references to entries. */
        exec_commit_aside(x, &c);
    else
        return;
    exec_log_same(x, &c);
}

/* ---- Command specs. */

#define OF_STREAM .acl = ACL_STREAM, .keys = {1, 1, 1}, .spread = SPREAD_KEY, .group = "stream"
#define READS .key_flags = KEY_RO | KEY_ACCESS

static const struct cmd_key_spec add_keys[] = {
    {.flags = KEY_RW | KEY_UPDATE,
     .begin_index = 1,
     .step = 1,
     .notes = "UPDATE instead of INSERT because of the optional trimming feature"},
};

// clang-format off
static const struct cmd_spec rows[] = {
    {.name = "XADD", .run = run_xadd, .arity = -5, .flags = CMD_WRITE | CMD_DENYOOM | CMD_FAST, OF_STREAM,
     .opcode = OP_XADD, .key_specs = add_keys, .key_specs_count = COUNT_OF(add_keys), .since = "5.0.0",
     .complexity = "O(1) for the entry, O(N) for trimming, N the number of entries removed",
     .summary = "Appends an entry to a stream, creating the stream if there is none.",
     .syntax = "key [NOMKSTREAM] [KEEPREF | DELREF | ACKED] [IDMPAUTO producer-id | IDMP producer-id idempotent-id] [<MAXLEN | MINID> [= | ~] threshold [LIMIT count]] <* | id> field value [field value ...]",
     .tips = "nondeterministic_output", .preset = PRESET_DATA, .copy = COPIES_IF_OPTIONS,
     .history = "6.2.0:Added the `NOMKSTREAM` option, `MINID` trimming strategy and the `LIMIT` option.\n7.0.0:Added support for the `<ms>-*` explicit ID form."},
    {.name = "XDEL", .run = run_xdel, .traits = TRAIT_RUNS_WHEN_FULL, .copy = COPIES_IF_OPTIONS, .arity = -3, .flags = CMD_WRITE | CMD_FAST, OF_STREAM, .preset = PRESET_DATA, .temporal = HISTORY_RECORDED,
     .opcode = OP_XDEL, .key_flags = KEY_RW | KEY_DELETE, .since = "5.0.0", .complexity = "O(1) for each entry",
     .summary = "Removes entries of a stream; returns how many were there.", .syntax = "key id [id ...]"},
    {.name = "XDELEX", .run = run_xdelex, .traits = TRAIT_RUNS_WHEN_FULL, .copy = COPIES_IF_OPTIONS, .arity = -5, .flags = CMD_WRITE | CMD_FAST, OF_STREAM, .preset = PRESET_DATA, .temporal = HISTORY_RECORDED,
     .opcode = OP_XDELEX, .key_flags = KEY_RW | KEY_DELETE, .since = "8.2.0", .complexity = "O(1) for each entry and group",
     .summary = "Removes entries of a stream, with a choice of how to treat references from consumer groups.",
     .syntax = "key [KEEPREF | DELREF | ACKED] IDS numids id [id ...]"},
    {.name = "XLEN", .run = run_xlen, .arity = 2, .flags = CMD_READONLY | CMD_FAST, OF_STREAM,
     .key_flags = KEY_RO, .since = "5.0.0", .complexity = "O(1)", .preset = PRESET_DATA, .copy = COPIES_LENGTH,
     .summary = "Returns the number of entries of a stream.", .syntax = "key"},
    {.name = "XRANGE", .run = run_xrange, .copy = COPIES_IF_OPTIONS, .arity = -4, .flags = CMD_READONLY, OF_STREAM, READS, .since = "5.0.0",
     .complexity = "O(N), N the number of entries returned", .preset = PRESET_DATA,
     .summary = "Returns the entries of a stream between two IDs.", .syntax = "key start end [COUNT count]",
     .history = "6.2.0:Added exclusive ranges."},
    {.name = "XREVRANGE", .run = run_xrevrange, .copy = COPIES_IF_OPTIONS, .arity = -4, .flags = CMD_READONLY, OF_STREAM, READS, .since = "5.0.0",
     .complexity = "O(N), N the number of entries returned", .preset = PRESET_DATA,
     .summary = "Returns the entries of a stream between two IDs, the last one first.", .syntax = "key end start [COUNT count]",
     .history = "6.2.0:Added exclusive ranges."},
    {.name = "XSETID", .run = run_xsetid, .copy = COPIES_IF_OPTIONS, .arity = -3, .flags = CMD_WRITE | CMD_DENYOOM | CMD_FAST, OF_STREAM,
     .opcode = OP_XSETID, .key_flags = KEY_RW | KEY_UPDATE, .since = "5.0.0", .complexity = "O(1)", .preset = PRESET_DATA,
     .summary = "Sets the last ID of a stream. For replication.", .syntax = "key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]",
     .history = "7.0.0:Added the `entries_added` and `max_deleted_entry_id` arguments."},
    {.name = "XTRIM", .run = run_xtrim, .traits = TRAIT_RUNS_WHEN_FULL, .copy = COPIES_IF_OPTIONS, .arity = -4, .flags = CMD_WRITE, OF_STREAM, .preset = PRESET_DATA, .temporal = HISTORY_RECORDED,
     .opcode = OP_XTRIM, .key_flags = KEY_RW | KEY_DELETE, .since = "5.0.0", .complexity = "O(N), N the number of entries removed",
     .summary = "Removes the oldest entries of a stream, down to a length or up to an ID.",
     .syntax = "key [KEEPREF | DELREF | ACKED] <MAXLEN | MINID> [= | ~] threshold [LIMIT count]", .tips = "nondeterministic_output",
     .history = "6.2.0:Added the `MINID` trimming strategy and the `LIMIT` option."},
};
// clang-format on

const struct cmd_table stream_cmds = {.rows = rows, .count = COUNT_OF(rows)};
