#include "shard/cmd/stream_args.h"

#include "shard/exec/foreign.h"
#include "shard/exec/meter.h"
#include "shard/types/value.h"

#define GROUP_STEPS 6u /* The steps for looking an ID up in one group. */

#define ERR_ID "ERR Invalid stream ID specified as stream command argument"

/* ---- IDs */

size_t stream_id_text(char out[STREAM_ID_TEXT_MAX], struct stream_id id)
{
    size_t n = num_format_u64(out, id.ms);
    out[n++] = '-';
    return n + num_format_u64(out + n, id.seq);
}

void stream_reply_id(struct reply *r, struct stream_id id)
{
    char text[STREAM_ID_TEXT_MAX];
    reply_bulk(r, bytes_view(text, stream_id_text(text, id)));
}

/* Leading zeros are fine here, as in Redis. */
static bool parse_part(struct bytes text, uint64_t *out)
{
    while (text.len > 1 && text.data[0] == '0') {
        text.data++;
        text.len--;
    }
    return num_parse_u64(text, out);
}

bool stream_parse_id(struct bytes text, uint64_t seq, struct stream_id *out)
{
    const uint8_t *dash = text.len == 0 ? NULL : memchr(text.data, '-', text.len);
    size_t ms_len = dash == NULL ? text.len : (size_t)(dash - text.data);
    out->seq = seq;
    if (!parse_part(bytes_view(text.data, ms_len), &out->ms)) return false;
    return dash == NULL || parse_part(bytes_view(dash + 1, text.len - ms_len - 1), &out->seq);
}

bool stream_arg_id(struct exec *x, uint32_t i, uint64_t seq, struct stream_id *out)
{
    if (stream_parse_id(x->argv[i], seq, out)) return true;
    reply_error(x->reply, ERR_ID);
    return false;
}

/* Parses one end of a range. Returns false after an error reply. */
static bool range_end(struct exec *x, uint32_t i, uint64_t seq, bool *excluded_out,
                      struct stream_id *out)
{
    struct bytes text = x->argv[i];
    *excluded_out = text.len > 1 && text.data[0] == '(';
    if (*excluded_out) {
        text.data++;
        text.len--;
    } else if (text.len == 1 && (text.data[0] == '-' || text.data[0] == '+')) {
        *out = text.data[0] == '-' ? STREAM_ID_MIN : STREAM_ID_MAX;
        return true;
    }
    if (stream_parse_id(text, seq, out)) return true;
    reply_error(x->reply, ERR_ID);
    return false;
}

bool stream_arg_start(struct exec *x, uint32_t i, struct stream_id *out)
{
    bool excluded;
    if (!range_end(x, i, 0, &excluded, out)) return false;
    if (!excluded) return true;
    if (stream_id_compare(*out, STREAM_ID_MAX) == 0) {
        reply_error(x->reply, "ERR invalid start ID for the interval");
        return false;
    }
    out->ms += ++out->seq == 0;
    return true;
}

bool stream_arg_end(struct exec *x, uint32_t i, struct stream_id *out)
{
    bool excluded;
    if (!range_end(x, i, UINT64_MAX, &excluded, out)) return false;
    if (!excluded) return true;
    if (stream_id_is_zero(*out)) {
        reply_error(x->reply, "ERR invalid end ID for the interval");
        return false;
    }
    out->ms -= out->seq-- == 0;
    return true;
}

bool stream_refs_of(struct bytes word, enum stream_refs *out)
{
    static const char *const words[] = {"KEEPREF", "DELREF", "ACKED"};
    for (uint32_t i = 0; i < COUNT_OF(words); i++) {
        if (!bytes_is(word, words[i])) continue;
        *out = (enum stream_refs)i;
        return true;
    }
    return false;
}

static const char *read_ids_head(const struct exec *x, uint32_t *i, struct stream_ids_args *a)
{
    int64_t n;
    if (!num_parse_i64(x->argv[*i + 1], &n) || n <= 0)
        return "ERR Number of IDs must be a positive integer";
    if (n > (int64_t)(x->argc - *i - 2))
        return "ERR The `numids` parameter must match the number of arguments";
    a->first = *i + 2;
    a->count = (uint32_t)n;
    *i = a->first + a->count;
    return NULL;
}

bool stream_ids_parse(struct exec *x, uint32_t i, struct stream_ids_args *a)
{
    const char *error = NULL;
    bool refs = false;
    *a = (struct stream_ids_args){.refs = STREAM_KEEPREF};
    while (i < x->argc && error == NULL) {
        if (!refs && stream_refs_of(x->argv[i], &a->refs)) {
            refs = true;
            i++;
        } else if (a->count == 0 && i + 1 < x->argc && bytes_is(x->argv[i], "IDS")) {
            error = read_ids_head(x, &i, a);
        } else {
            error = ERR_SYNTAX;
        }
    }
    if (error == NULL && a->count == 0) error = ERR_SYNTAX;
    if (error != NULL) reply_error(x->reply, error);
    return error == NULL;
}

uint64_t stream_refs_steps(const struct stream *s, uint64_t ids)
{
    return s->groups.count > FREE_REPEATS ? (s->groups.count - FREE_REPEATS) * ids * GROUP_STEPS
                                          : 0;
}

bool stream_ids_read(struct exec *x, const struct stream *s, struct stream_ids_args *a)
{
    if (a->refs != STREAM_KEEPREF && !exec_spend(x, stream_refs_steps(s, a->count))) {
        reply_error(x->reply, ERR_STEPS);
        return false;
    }
    a->ids = arena_alloc(x->scratch, a->count * sizeof *a->ids);
    for (uint32_t i = 0; i < a->count; i++)
        if (!stream_arg_id(x, a->first + i, 0, &a->ids[i])) return false;
    return true;
}

void stream_reply_all_absent(struct reply *r, uint32_t count)
{
    reply_array(r, count);
    for (uint32_t i = 0; i < count; i++)
        reply_i64(r, STREAM_ABSENT);
}

/* ---- entries */

void stream_reply_entry(struct reply *r, struct stream_iter *it)
{
    reply_array(r, 2);
    stream_reply_entry_body(r, it);
}

void stream_reply_entry_body(struct reply *r, struct stream_iter *it)
{
    char tmp_f[NUM_I64_TEXT_MAX], tmp_v[NUM_I64_TEXT_MAX];
    struct bytes field, value;
    stream_reply_id(r, it->id);
    reply_array(r, 2 * (int64_t)it->pairs);
    for (uint32_t i = 0; i < it->pairs; i++) {
        stream_iter_pair(it, tmp_f, tmp_v, &field, &value);
        reply_bulk(r, field);
        reply_bulk(r, value);
    }
}

void stream_reply_entry_of(struct reply *r, const struct stream *s, struct stream_id id)
{
    struct stream_iter it;
    stream_iter_start(s, id, id, false, &it);
    if (stream_iter_next(&it)) {
        stream_reply_entry(r, &it);
        return;
    }
    reply_array(r, 2);
    stream_reply_id(r, id);
    reply_null_array(r);
}

void stream_reply_range(struct exec *x, const struct stream *s, struct stream_id from,
                        struct stream_id to, bool back, uint64_t count)
{
    struct stream_iter it;
    int64_t n = 0;
    struct reply_later later = reply_later(x->reply, '*');
    stream_iter_start(s, from, to, back, &it);
    while ((count == 0 || (uint64_t)n < count) && stream_iter_next(&it)) {
        stream_reply_entry(x->reply, &it);
        n++;
    }
    reply_later_done(x->reply, later, n);
}

bool stream_read(struct exec *x, uint32_t i, const struct stream **out)
{
    struct record *r;
    if (!exec_read_as(x, x->argv[i], VALUE_STREAM, &r)) return false;
    *out = r == NULL ? NULL : stream_of(r);
    return true;
}

void stream_reply_no_group(struct exec *x, struct bytes key, struct bytes group, const char *where)
{
    key = exec_shown(x, key);
    reply_errorf(x->reply, "NOGROUP No such key '%.*s' or consumer group '%.*s'%s", (int)key.len,
                 (const char *)key.data, (int)group.len, (const char *)group.data, where);
}

/* ---- trimming */

static const char *read_threshold(const struct exec *x, uint32_t *i, bool by_id,
                                  struct stream_trim_args *t)
{
    int64_t len;
    uint32_t more = x->argc - 1 - *i;
    if (t->given)
        return "ERR syntax error, MAXLEN and MINID options at the same time are not compatible";
    struct bytes next = x->argv[*i + 1];
    bool about = next.len == 1 && next.data[0] == '~';
    if (more >= 2 && (about || (next.len == 1 && next.data[0] == '='))) ++*i;
    t->how.blocks = about && more >= 2;
    t->given = true;
    next = x->argv[*i + 1];
    *i += 2;
    if (by_id) {
        t->how.max_len = UINT64_MAX;
        return stream_parse_id(next, 0, &t->how.min_id) ? NULL : ERR_ID;
    }
    if (!num_parse_i64(next, &len)) return ERR_NOT_INT;
    if (len < 0) return "ERR The MAXLEN argument must be >= 0.";
    t->how.max_len = (uint64_t)len;
    return NULL;
}

const char *stream_trim_option(const struct exec *x, uint32_t *i, struct stream_trim_args *t)
{
    bool more = *i + 1 < x->argc, by_id = bytes_is(x->argv[*i], "MINID");
    if (!t->refs_given && stream_refs_of(x->argv[*i], &t->how.refs)) {
        t->refs_given = true;
        ++*i;
    } else if (more && (by_id || bytes_is(x->argv[*i], "MAXLEN"))) {
        return read_threshold(x, i, by_id, t);
    } else if (more && bytes_is(x->argv[*i], "LIMIT")) {
        int64_t limit;
        if (!num_parse_i64(x->argv[*i + 1], &limit)) return ERR_NOT_INT;
        if (limit < 0) return "ERR The LIMIT argument must be >= 0.";
        t->how.limit = (uint64_t)limit;
        t->limit_given = true;
        *i += 2;
    }
    return NULL;
}

const char *stream_trim_close(const struct exec *x, struct stream_trim_args *t)
{
    if (t->how.limit > 0 && !t->given)
        return "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy";
    if (t->wanted && !t->given)
        return "ERR syntax error, XTRIM must be called with a trimming strategy";
    /* In its AOF and replication stream, Redis rewrites ~ to an exact trim but keeps LIMIT. Ignore
     * that LIMIT. */
    if (!t->how.blocks && (stream_ran_before(x) || exec_is_foreign(x)))
        t->how.limit = 0;
    else if (t->limit_given && !t->how.blocks)
        return "ERR syntax error, LIMIT cannot be used without the special ~ option";
    /* The default limit is about a hundred blocks. */
    if (t->how.blocks && !t->limit_given && !x->replay) {
        uint64_t limit = UINT64_C(100) * type_limits.stream_node_entries;
        t->how.limit = limit == 0 ? 10000 : limit > 1000000 ? 1000000 : limit;
    }
    return NULL;
}

uint32_t stream_trim_effect(struct exec *x, const struct stream_trim_args *t, uint64_t left,
                            struct bytes out[4])
{
    uint32_t n = 0;
    char *text = arena_alloc(x->scratch, NUM_I64_TEXT_MAX);
    if (t->how.refs == STREAM_DELREF) out[n++] = BYTES_LIT("DELREF");
    if (t->how.refs == STREAM_ACKED) out[n++] = BYTES_LIT("ACKED");
    out[n++] = BYTES_LIT("MAXLEN");
    out[n++] = bytes_view(text, num_format_u64(text, left));
    return n;
}
