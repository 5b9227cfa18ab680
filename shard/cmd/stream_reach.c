#include "shard/cmd/stream_reach.h"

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

/* XADD and XTRIM. Their trimming options follow the key. */
static bool reach_of_trimming(const struct exec *x, struct stream_reach *r)
{
    struct stream_trim_args trim = {.given = false};
    uint32_t i = 2;
    for (uint32_t at = 0; i > at && i < x->argc;) {
        at = i;
        if (bytes_is(x->argv[i], "IDMP") || bytes_is(x->argv[i], "IDMPAUTO")) return false;
        if (bytes_is(x->argv[i], "NOMKSTREAM"))
            i++;
        else if (stream_trim_option(x, &i, &trim) != NULL)
            return false;
    }
    if (stream_trim_close(x, &trim) != NULL) return false;
    r->adds = x->spec->opcode == OP_XADD;
    r->walk = trim.given ? WALK_TRIMMED : WALK_NOTHING;
    r->trim = trim.how;
    return trim.how.refs == STREAM_KEEPREF;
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
        } else if (!bytes_is(word, "BLOCK") && !bytes_is(word, "MAXSIZE")) {
            return 0;
        }
    }
    r->count = count != 0 ? count : most;
    return i + 2 < x->argc && r->has_group ? i + 1 : 0;
}

static bool reach_of_reading(const struct exec *x, struct bytes key, struct stream_reach *r)
{
    uint32_t first = read_reading(x, r), keys = (x->argc - first) / 2, id_at = 0;
    for (uint32_t i = first; first > 0 && i < first + keys; i++) {
        if (!bytes_equal(x->argv[i], key)) continue;
        if (id_at > 0) return false;
        id_at = i + keys;
    }
    if (id_at == 0) return false;
    r->walk = bytes_is(x->argv[id_at], ">") ? WALK_NEW : WALK_OWNED;
    return r->walk == WALK_NEW || start_after(r, x->argv[id_at]);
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
    if (strcmp(spec->name, "XNACK") != 0) /* lint: allow command-names, its own syntax */
        return false;
    set_consumer(r, x->argv[2], BYTES_LIT(""));
    return set_ids(r, 6, 1);
}

bool stream_reach_of(const struct exec *x, struct bytes key, struct stream_reach *out)
{
    *out = (struct stream_reach){.walk = WALK_NOTHING};
    switch (x->spec->opcode) {
    case OP_XADD:
    case OP_XTRIM:
        return reach_of_trimming(x, out);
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
