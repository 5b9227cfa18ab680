#include "shard/cmd/stream_reach.h"

#include "shard/exec/meter.h"

static void set_consumer(struct stream_reach *r, struct bytes group, struct bytes consumer)
{
    r->group = group;
    r->consumer = consumer;
    r->has_group = r->has_consumer = true;
}

static bool set_ids(struct stream_reach *r, uint32_t at, uint32_t step)
{
    r->ids_at = at;
    r->ids_step = step;
    return true;
}

/* Parses an exclusive start. */
static bool start_after(struct stream_reach *r, struct bytes text)
{
    if (!stream_parse_id(text, 0, &r->from) || stream_id_compare(r->from, STREAM_ID_MAX) == 0)
        return false;
    r->from = stream_id_next(r->from);
    return true;
}

static void set_producer(struct stream_reach *r, struct bytes producer)
{
    r->has_producer = true;
    r->producer = producer;
}

/* XADD and XTRIM. Their trimming options follow the key. */
static bool reach_of_trimming(const struct exec *x, struct stream_reach *r)
{
    struct stream_trim_args trim = {.given = false};
    uint32_t i = 2;
    for (uint32_t at = 0; i > at && i < x->argc;) {
        at = i;
        bool by_hash = bytes_is(x->argv[i], "IDMPAUTO");
        if ((by_hash || bytes_is(x->argv[i], "IDMP")) && i + 3 < x->argc) {
            set_producer(r, x->argv[i + 1]);
            i += by_hash ? 2 : 3;
        } else if (bytes_is(x->argv[i], "NOMKSTREAM")) {
            i++;
        } else if (stream_trim_option(x, &i, &trim) != NULL) {
            return false;
        }
    }
    if (stream_trim_close(x, &trim) != NULL) return false;
    r->adds = x->spec->opcode == OP_XADD;
    r->walk = trim.given ? WALK_TRIMMED : WALK_NOTHING;
    r->trim = trim.how;
    return true;
}

static bool reach_of_setting_id(const struct exec *x, struct stream_reach *r)
{
    r->sets_last = true;
    for (uint32_t i = 3; i + 1 < x->argc; i += 2)
        if (bytes_is(x->argv[i], "ENTRIESADDED") && !num_parse_u64(x->argv[i + 1], &r->added))
            return false;
    return true;
}

/* XIDMPRECORD and its effect. They have "producer iid id" from argv[at] on. */
static bool reach_of_recording(const struct exec *x, uint32_t at, struct stream_reach *r)
{
    set_producer(r, x->argv[at]);
    return x->argc == at + 3 && set_ids(r, at + 2, 1);
}

/* XCFGSET. Its effect can also record a message, or add a block of entries. */
static bool reach_of_configuring(const struct exec *x, struct stream_reach *r)
{
    if (x->argc > 3 && bytes_is(x->argv[2], "RECORD")) return reach_of_recording(x, 3, r);
    r->sets_idmp = true;
    return x->argc < 3 || !bytes_is(x->argv[2], "NODE");
}

/* XDELEX and XACKDEL. Their options start at argv[at]. */
static bool reach_of_deletion(const struct exec *x, uint32_t at, struct stream_reach *r)
{
    enum stream_refs refs;
    for (uint32_t i = at; i < x->argc; i++)
        r->has_all_groups |= stream_refs_of(x->argv[i], &refs) && refs != STREAM_KEEPREF;
    r->deletes = true;
    return set_ids(r, at, 1);
}

/* The effect of XREADGROUP: "key group consumer time count [NOACK | CLAIM | HISTORY after]". */
static bool reach_of_delivery(const struct exec *x, struct stream_reach *r)
{
    if (x->argc < 6 || !num_parse_u64(x->argv[5], &r->count)) return false;
    set_consumer(r, x->argv[2], x->argv[3]);
    r->walk = x->argc == 8 ? WALK_OWNED : WALK_NEW;
    return x->argc == 8 ? start_after(r, x->argv[7])
                        : x->argc == 6 || bytes_is(x->argv[6], "NOACK");
}

/* Parses the options of XREADGROUP. Returns the position of the first key, or 0. */
static uint32_t read_reading(const struct exec *x, struct stream_reach *r)
{
    uint64_t count = 0, most = UINT64_MAX;
    uint32_t i = 1;
    for (; i + 2 < x->argc && !bytes_is(x->argv[i], "STREAMS"); i += 2) {
        struct bytes word = x->argv[i];
        if (bytes_is(word, "GROUP")) {
            set_consumer(r, x->argv[i + 1], x->argv[i + 2]);
            i++;
        } else if (bytes_is(word, "NOACK")) {
            i--;
        } else if (bytes_is(word, "COUNT") || bytes_is(word, "MAXCOUNT")) {
            if (!num_parse_u64(x->argv[i + 1], bytes_is(word, "COUNT") ? &count : &most)) return 0;
        } else if (bytes_is(word, "CLAIM")) {
            if (!num_parse_i64(x->argv[i + 1], &r->idle_ms)) return 0;
        } else if (!bytes_is(word, "BLOCK") && !bytes_is(word, "MAXSIZE")) {
            return 0;
        }
    }
    r->count = count != 0 ? count : most;
    return i + 2 < x->argc && r->has_group ? i + 1 : 0;
}

/* Describes the walk for the next place after r->key_at where XREADGROUP names the key. */
static bool find_reading(const struct exec *x, struct bytes key, struct stream_reach *r)
{
    while (++r->key_at < r->ids_from && !bytes_equal(x->argv[r->key_at], key))
        continue;
    if (r->key_at >= r->ids_from) return false;
    /* Besides ">", the highest ID reads new entries. An invalid ID makes the command fail. */
    bool is_history = start_after(r, x->argv[r->key_at + x->argc - r->ids_from]);
    r->walk = is_history ? WALK_OWNED : WALK_NEW;
    return true;
}

static bool reach_of_reading(const struct exec *x, struct bytes key, struct stream_reach *r)
{
    uint32_t first = read_reading(x, r), times = 0;
    if (first == 0 || (x->argc - first) % 2 != 0) return false;
    r->key_at = first - 1;
    r->ids_from = first + (x->argc - first) / 2;
    for (uint32_t i = first; i < r->ids_from; i++)
        times += bytes_equal(x->argv[i], key);
    /* Each reading of the key continues where the previous one has ended. */
    if (__builtin_mul_overflow(r->count, times, &r->count)) r->count = UINT64_MAX;
    /* The meter refuses a large stream that is named more often. */
    return times <= FREE_REPEATS && find_reading(x, key, r);
}

static bool reach_of_autoclaim(const struct exec *x, struct stream_reach *r)
{
    struct bytes start = x->argv[5];
    uint64_t count = 100;
    for (uint32_t i = 6; i + 1 < x->argc; i++)
        if (bytes_is(x->argv[i], "COUNT") && !num_parse_u64(x->argv[i + 1], &count)) return false;
    set_consumer(r, x->argv[2], x->argv[3]);
    r->walk = WALK_PENDING;
    if (__builtin_mul_overflow(count, STREAM_LOOKS_PER_CLAIM, &r->count)) r->count = UINT64_MAX;
    if (start.len > 0 && start.data[0] == '(')
        return start_after(r, bytes_view(start.data + 1, start.len - 1));
    return bytes_is(start, "-") || stream_parse_id(start, 0, &r->from);
}

/* XGROUP. The effect has the key before the subcommand, and the client's command has it after. */
static bool reach_of_group(const struct exec *x, struct stream_reach *r)
{
    if (x->argc < 4) return false;
    struct bytes word = x->argv[x->spec->opcode == OP_XGROUP ? 2 : 1];
    bool removes_consumer = bytes_is(word, "DELCONSUMER");
    r->group = x->argv[3];
    r->has_group = r->skips_entries = true;
    if (x->argc > 4 && (removes_consumer || bytes_is(word, "CREATECONSUMER")))
        set_consumer(r, x->argv[3], x->argv[4]);
    r->walk = removes_consumer ? WALK_OWNED : bytes_is(word, "DESTROY") ? WALK_GROUP : WALK_NOTHING;
    r->count = UINT64_MAX;
    return true;
}

/* The commands whose effects have another command's opcode. Their functions cannot tell them apart,
 * because a workspace's rows have other functions. */
static bool reach_by_name(const struct exec *x, struct stream_reach *r)
{
    const struct cmd_spec *spec = x->spec;
    if (!(spec->acl & ACL_STREAM)) return false;
    if (spec->keys.first == 2) return reach_of_group(x, r);
    if (strcmp(spec->name, "XAUTOCLAIM") == 0) /* lint: allow command-names, its own syntax */
        return reach_of_autoclaim(x, r);
    if (strcmp(spec->name, "XIDMPRECORD") == 0) /* lint: allow command-names, its own syntax */
        return reach_of_recording(x, 2, r);
    if (strcmp(spec->name, "XNACK") != 0) /* lint: allow command-names, its own syntax */
        return false;
    set_consumer(r, x->argv[2], BYTES_LIT(""));
    return set_ids(r, 6, 1);
}

bool stream_reach_of(const struct exec *x, struct bytes key, struct stream_reach *out)
{
    *out = (struct stream_reach){.walk = WALK_NOTHING, .idle_ms = -1, .added = UINT64_MAX};
    switch (x->spec->opcode) {
    case OP_XADD:
    case OP_XTRIM:
        return reach_of_trimming(x, out);
    case OP_XSETID:
        return reach_of_setting_id(x, out);
    case OP_XCFGSET:
        return reach_of_configuring(x, out);
    case OP_XDEL:
        out->deletes = true;
        return set_ids(out, 2, 1);
    case OP_XDELEX:
        return reach_of_deletion(x, 2, out);
    case OP_XACK:
    case OP_XACKDEL:
        out->group = x->argv[2];
        out->has_group = true;
        out->skips_entries = x->spec->opcode == OP_XACK;
        return out->skips_entries ? set_ids(out, 3, 1) : reach_of_deletion(x, 3, out);
    case OP_XCLAIM:
        set_consumer(out, x->argv[2], x->argv[3]);
        return set_ids(out, 5, x->replay ? 3 : 1);
    case OP_XREADGROUP:
        return x->replay ? reach_of_delivery(x, out) : reach_of_reading(x, key, out);
    case OP_XGROUP:
        return reach_of_group(x, out);
    default:
        return reach_by_name(x, out);
    }
}

bool stream_reach_next_walk(struct stream_reach *r, const struct exec *x)
{
    return r->key_at > 0 && find_reading(x, x->argv[r->key_at], r);
}

bool stream_reach_next_id(const struct stream_reach *r, const struct exec *x, uint32_t *at,
                          struct stream_id *out)
{
    if (r->ids_step == 0) return false;
    for (*at = *at == 0 ? r->ids_at : *at + r->ids_step; *at < x->argc; *at += r->ids_step)
        if (stream_parse_id(x->argv[*at], 0, out)) return true;
    return false;
}

uint64_t stream_reach_trimmed(const struct stream_reach *r, const struct stream *s)
{
    uint64_t length = s->count + r->adds,
             kept = r->trim.max_len != UINT64_MAX ? r->trim.max_len : 0;
    uint64_t count = length > kept ? length - kept : 0;
    return r->trim.limit != 0 && r->trim.limit < count ? r->trim.limit : count;
}
