/* Suggestions for autocompletion: FT.SUGADD and related commands. Suggestions are members of a
 * sorted set. All have score 0, so they sort by their bytes. A member consists of the case-folded
 * text, a zero byte, the original text, a zero byte, the weight and the payload. The WAL, replicas,
 * snapshots and migrations see only that sorted set. */
#include <math.h>
#include <stdlib.h>

#include "engines/search/args.h"
#include "engines/search/search.h"
#include "engines/search/text/words.h"
#include "shard/rdb/form.h"
#include "shard/types/zset.h"

#define MISSES_PER_SEEK 8u /* A seek costs about as much as reading this many members. */

struct suggestion {
    struct bytes folded, text, payload;
    double weight;
};

/* ---- Suggestions as sorted set members */

/* Returns false if the member is not a suggestion. */
static bool read_member(struct bytes member, struct suggestion *out)
{
    const uint8_t *end = member.data + member.len;
    const uint8_t *first = memchr(member.data, 0, member.len);
    const uint8_t *second = first == NULL ? NULL : memchr(first + 1, 0, (size_t)(end - first - 1));
    if (second == NULL || (size_t)(end - second - 1) < sizeof out->weight) return false;
    out->folded = bytes_view(member.data, (size_t)(first - member.data));
    out->text = bytes_view(first + 1, (size_t)(second - first - 1));
    memcpy(&out->weight, second + 1, sizeof out->weight);
    second += 1 + sizeof out->weight;
    out->payload = bytes_view(second, (size_t)(end - second));
    return !isnan(out->weight);
}

/* Fills `out` with the folded text. Releases up to 0.2.0 stored it with the dot of İ. */
static void fold(struct bytes text, bool keeps_dots, struct buf *out)
{
    out->len = 0;
    text_fold(text, out);
    if (!keeps_dots) out->len = text_drop_dots(out->data, out->len);
}

static void write_key(struct bytes text, bool keeps_dots, struct buf *out)
{
    fold(text, keeps_dots, out);
    buf_add_byte(out, 0);
    buf_add_bytes(out, text);
    buf_add_byte(out, 0);
}

/* Starts at the first member that is not below `start`. */
static void iterate(const struct record *r, struct bytes start, struct zset_iter *it)
{
    struct zset_lex from = {.min = start, .max_unbounded = true};
    uint64_t first = 0;
    (void)zset_count_lex(r, &from, &first);
    zset_iter_start(r, first, 1, it);
}

/* Returns the member that holds the text, or nothing. `key` is scratch space. */
static struct bytes find(const struct record *r, struct bytes text, struct buf *key)
{
    struct zset_iter it;
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes member;
    double score;
    size_t tried = 0;
    for (int keeps_dots = 0; r != NULL && keeps_dots < 2; keeps_dots++) {
        write_key(text, keeps_dots, key);
        if (key->len == tried) break;
        tried = key->len;
        iterate(r, buf_bytes(key), &it);
        if (zset_iter_next(&it, tmp, &member, &score) && bytes_has_prefix(member, buf_bytes(key)))
            return member;
    }
    return BYTES_LIT("");
}

/* True if the sorted set holds suggestions. Checks only the first member, because all have the same
 * form. */
static bool has_suggestions(struct exec *x, const struct record *r)
{
    struct zset_iter it;
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes member;
    struct suggestion s;
    double score;
    zset_iter_start(r, 0, 1, &it);
    if (zset_iter_next(&it, tmp, &member, &score) && score == 0 && read_member(member, &s))
        return true;
    reply_error(x->reply, ERR_WRONGTYPE);
    return false;
}

/* Returns false after an error reply. */
static bool read_key(struct exec *x, struct record **out)
{
    return exec_read_as(x, x->argv[1], VALUE_ZSET, out) &&
           (*out == NULL || has_suggestions(x, *out));
}

/* ---- Changing suggestions. */

struct adding {
    double weight;
    bool adds_up, has_payload;
    struct bytes payload;
};

static bool read_adding(struct exec *x, struct adding *a)
{
    struct args args = {.v = x->argv, .count = x->argc, .at = 3};
    const char *why = NULL;
    if (!args_double(&args, &a->weight)) why = "invalid score";
    if (memchr(x->argv[2].data, 0, x->argv[2].len) != NULL)
        why = "a suggestion cannot contain a zero byte";
    while (why == NULL && args_left(&args)) {
        if (args_word(&args, "INCR")) {
            a->adds_up = true;
        } else if (args_word(&args, "PAYLOAD")) {
            a->has_payload = true;
            if (!args_take(&args, &a->payload))
                why = "Invalid payload: Expected an argument, but none provided";
        } else {
            reply_errorf(x->reply, "Unknown argument `%.*s`", (int)args.v[args.at].len,
                         (const char *)args.v[args.at].data);
            return false;
        }
    }
    if (why != NULL) reply_error(x->reply, why);
    return why == NULL;
}

/* Appends the weight and payload to `member`, which already has the text. `was` is the member that
 * it replaces, or empty. */
static void write_rest(const struct adding *a, struct bytes was, struct buf *member)
{
    struct suggestion old = {.weight = 0};
    double weight = a->weight;
    struct bytes payload = a->payload;
    if (was.len > 0 && read_member(was, &old)) {
        if (a->adds_up) weight += old.weight;
        if (isnan(weight)) weight = 0; /* The sum of two opposite infinities is NaN. */
        if (!a->has_payload) payload = old.payload;
    }
    buf_add(member, &weight, sizeof weight);
    buf_add_bytes(member, payload);
}

static void log_member(struct exec *x, const struct change *c, enum opcode op, struct bytes member)
{
    struct bytes args[3] = {c->key.name, BYTES_LIT("0"), member};
    if (op == OP_ZREM) args[1] = member;
    exec_log(x, c, op, args, op == OP_ZREM ? 2 : 3);
}

/* Replaces the old member by the new one. Returns false after an error reply if memory runs out. */
static bool put(struct exec *x, struct change *c, struct bytes was, struct bytes member,
                int64_t *len_out)
{
    bool replaces = was.len > 0 && !bytes_equal(was, member);
    if (c->e.record == NULL) c->e.record = zset_try_new(c->key.name, -1);
    if (c->e.record == NULL || !zset_try_expect(&c->e.record, 1, member.len) ||
        zset_put(&c->e.record, member, 0) < 0) {
        exec_abandon(x, c);
        return false;
    }
    if (replaces) (void)zset_remove(&c->e.record, was);
    *len_out = (int64_t)zset_len(c->e.record);
    if (!exec_commit(x, c, NOTIFY_ZSET, NULL)) return false;
    exec_log_group_begin(x);
    /* Log ZADD before ZREM. Otherwise replay could empty the key, and so lose its TTL. */
    log_member(x, c, OP_ZADD, member);
    if (replaces) log_member(x, c, OP_ZREM, was);
    exec_log_group_end(x);
    return true;
}

void search__run_sug_add(struct exec *x)
{
    struct adding a = {.weight = 0};
    struct change c;
    struct record *r;
    if (!read_adding(x, &a) || !read_key(x, &r)) return;
    struct buf member, was;
    buf_init(&member, MEM_EXEC);
    buf_init(&was, MEM_EXEC);
    buf_add_bytes(&was, find(r, x->argv[2], &member));
    write_key(x->argv[2], false, &member);
    write_rest(&a, buf_bytes(&was), &member);
    if (exec_reserve(x, was.len + member.len + 2 * x->argv[1].len + 64)) {
        int64_t len;
        exec_open(x, x->argv[1], &c);
        if (put(x, &c, buf_bytes(&was), buf_bytes(&member), &len)) reply_i64(x->reply, len);
    }
    buf_free(&member);
    buf_free(&was);
}

void search__run_sug_del(struct exec *x)
{
    struct record *r;
    struct buf key;
    if (!read_key(x, &r)) return;
    buf_init(&key, MEM_EXEC);
    struct bytes old = find(r, x->argv[2], &key);
    key.len = 0;
    buf_add_bytes(&key, old); /* Copy the member, because the record is about to change. */
    if (old.len == 0) {
        reply_i64(x->reply, 0);
    } else if (exec_reserve(x, key.len + x->argv[1].len + 64)) {
        struct change c;
        exec_open(x, x->argv[1], &c);
        log_member(x, &c, OP_ZREM, buf_bytes(&key));
        (void)zset_remove(&c.e.record, buf_bytes(&key));
        (void)exec_commit(x, &c, NOTIFY_ZSET, NULL); /* The key exists, so this cannot fail. */
        reply_i64(x->reply, 1);
    }
    buf_free(&key);
}

void search__run_sug_len(struct exec *x)
{
    struct record *r;
    if (read_key(x, &r)) reply_i64(x->reply, r == NULL ? 0 : (int64_t)zset_len(r));
}

/* ---- Redis's RDB encoding: a count, then each suggestion's text, weight and payload. Strings end
 * with a zero byte. */

static bool load_member(struct rdb_in *in, struct buf *member)
{
    struct bytes text;
    double weight;
    if (!rdb_module_take_text(in, RDB_PASSING, &text) || text.len == 0 ||
        memchr(text.data, 0, --text.len) != NULL)
        return false;
    write_key(text, false, member);
    if (!rdb_module_take_double(in, &weight) || isnan(weight) ||
        !rdb_module_take_text(in, RDB_PASSING, &text))
        return false;
    buf_add(member, &weight, sizeof weight);
    buf_add(member, text.data, text.len - (text.len > 0));
    /* Encoding version 2 adds a document count, which is meaningless for suggestions. Skip it. */
    return rdb_module_peek(in) != RDB_FIELD_UNSIGNED || rdb_module_skip_part(in);
}

static bool load_suggestions(struct rdb_in *in, struct bytes key, int64_t expire_ms,
                             struct record **out)
{
    struct buf member = {.tag = MEM_ENGINE};
    uint64_t count;
    bool ok = rdb_module_take_unsigned(in, &count);
    *out = zset_try_new(key, expire_ms);
    for (; ok && count > 0; count--)
        ok = load_member(in, &member) &&
             ((*out != NULL && zset_put(out, buf_bytes(&member), 0) >= 0) ||
              rdb_fail(in, RC_NOMEM, "no memory for a value"));
    buf_free(&member);
    return ok;
}

void search__init(void)
{
    static const struct rdb_form form = {"trietype0", .oldest = 1, .newest = 2,
                                         .load_record = load_suggestions};
    rdb_form_register(&form);
}

/* ---- Reading. */

struct getting {
    bool fuzzy, with_scores, with_payloads;
    uint32_t max;
};

static bool read_getting(struct exec *x, struct getting *g)
{
    struct args args = {.v = x->argv, .count = x->argc, .at = 3};
    *g = (struct getting){.max = 5};
    while (args_left(&args)) {
        if (args_word(&args, "FUZZY")) {
            g->fuzzy = true;
        } else if (args_word(&args, "WITHSCORES")) {
            g->with_scores = true;
        } else if (args_word(&args, "WITHPAYLOADS")) {
            g->with_payloads = true;
        } else if (!args_word(&args, "MAX")) {
            reply_errorf(x->reply, "Unrecognized argument: %.*s", (int)args.v[args.at].len,
                         (const char *)args.v[args.at].data);
            return false;
        } else if (!args_u32(&args, UINT32_MAX, &g->max)) {
            reply_error(x->reply, "MAX: Could not convert argument to expected type");
            return false;
        } else if (g->max == 0) {
            reply_error(x->reply, "MAX: Value is outside acceptable bounds");
            return false;
        }
    }
    return true;
}

static uint32_t chars_of(struct bytes text)
{
    uint32_t count = 0;
    for (size_t i = 0; i < text.len; i++)
        count += (text.data[i] & 0xc0) != 0x80;
    return count;
}

struct proposed {
    struct suggestion s;
    float score;
    uint32_t place;
};

/* Scores a suggestion. Longer texts score less, and fuzzy matches much less. An exact match ranks
 * first. */
static float score(const struct suggestion *s, struct bytes typed, uint32_t typed_chars, bool same)
{
    if (same && bytes_equal(s->text, typed)) return (float)INT32_MAX;
    double more = fabs((double)chars_of(s->text) - typed_chars) + 1;
    double score = s->weight / sqrt(more);
    return (float)(same ? score : score * exp(-2));
}

static int compare(const void *a, const void *b)
{
    const struct proposed *x = a, *y = b;
    if (x->score != y->score) return x->score < y->score ? 1 : -1;
    return (x->place > y->place) - (x->place < y->place);
}

static size_t common_prefix(struct bytes a, struct bytes b)
{
    size_t same = 0;
    while (same < a.len && same < b.len && a.data[same] == b.data[same])
        same++;
    return same;
}

static struct bytes after(struct bytes text, size_t len)
{
    return bytes_view(text.data + len, text.len - len);
}

static size_t first_char_bytes(struct bytes text)
{
    size_t len = text.len > 0;
    while (len < text.len && (text.data[len] & 0xc0) == 0x80)
        len++;
    return len;
}

/* Returns 0 if the text begins with what was typed, except for one added, missing or changed
 * character. Otherwise returns how many of its first bytes rule that out, counting its end as one. */
static size_t bytes_against(struct bytes text, struct bytes typed)
{
    size_t same = common_prefix(text, typed), against = 0;
    while (same > 0 && same < typed.len && (typed.data[same] & 0xc0) == 0x80)
        same--; /* Go back to the start of the character. */
    size_t next_t = same + first_char_bytes(after(text, same)),
           next_p = same + first_char_bytes(after(typed, same));
    const size_t resumes[][2] = {{same, next_p}, {next_t, same}, {next_t, next_p}};
    for (size_t i = 0; i < COUNT_OF(resumes); i++) {
        size_t more = common_prefix(after(text, resumes[i][0]), after(typed, resumes[i][1]));
        if (resumes[i][1] + more == typed.len) return 0;
        if (resumes[i][0] + more >= against) against = resumes[i][0] + more + 1;
    }
    return against;
}

/* The best proposals so far. Up to twice as many as wanted are kept between two sorts. */
struct best {
    struct buf kept;
    uint32_t max, seen;
    bool is_full; /* `max` proposals score `least` or more. */
    bool lacks_memory;
    float least;
    struct bytes
        offered; /* Unless its data is NULL, the matches of this text were offered already. */
};

static uint32_t sort_best(struct best *b)
{
    struct proposed *v = (void *)b->kept.data;
    size_t count = b->kept.len / sizeof *v;
    if (count > 1) qsort(v, count, sizeof *v, compare);
    if (count < b->max) return (uint32_t)count;
    b->kept.len = b->max * sizeof *v;
    b->is_full = true;
    b->least = v[b->max - 1].score;
    return b->max;
}

static void offer(struct best *b, const struct proposed *p)
{
    if (b->is_full && p->score <= b->least) return;
    b->lacks_memory = !buf_try_room(&b->kept, sizeof *p);
    if (b->lacks_memory) return;
    buf_add(&b->kept, p, sizeof *p);
    if (b->kept.len / sizeof *p >= 2 * (size_t)b->max + 16) (void)sort_best(b);
}

/* Moves behind the members that begin with `prefix`. Returns false if none can follow. */
static bool skip_prefix(const struct record *r, struct bytes prefix, struct zset_iter *it)
{
    struct buf next = {.tag = MEM_EXEC};
    while (prefix.len > 0 && prefix.data[prefix.len - 1] == UINT8_MAX)
        prefix.len--;
    if (prefix.len == 0) return false;
    buf_add_bytes(&next, prefix);
    next.data[next.len - 1]++;
    iterate(r, buf_bytes(&next), it);
    buf_free(&next);
    return true;
}

static bool has_one_score(const struct record *r)
{
    struct zset_iter it;
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes last;
    double score;
    zset_iter_start(r, zset_len(r) - 1, 1, &it);
    return zset_iter_next(&it, tmp, &last, &score) && score == 0;
}

/* Offers the matches in the order of their texts. */
static void propose(const struct record *r, struct bytes typed, bool fuzzy, struct best *b)
{
    struct zset_iter it;
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes member;
    double zero;
    uint32_t typed_chars = chars_of(typed), misses = 0;
    /* Members with other scores, as ZADD can add, are out of order, so a seek might go back. */
    bool may_seek = fuzzy && has_one_score(r);
    iterate(r, fuzzy ? BYTES_LIT("") : typed, &it);
    while (!b->lacks_memory && zset_iter_next(&it, tmp, &member, &zero)) {
        struct proposed p = {.place = b->seen++};
        /* Skip members that are not suggestions, such as one added by ZADD. */
        if (!read_member(member, &p.s)) continue;
        bool same = bytes_has_prefix(p.s.folded, typed);
        if (!same && !fuzzy) break;
        size_t against = same ? 0 : bytes_against(p.s.folded, typed);
        if (against == 0 && b->offered.data != NULL &&
            (fuzzy ? bytes_against(p.s.folded, b->offered) == 0
                   : bytes_has_prefix(p.s.folded, b->offered)))
            continue;
        if (against == 0) {
            p.score = score(&p.s, typed, typed_chars, same);
            offer(b, &p);
        } else if (may_seek && ++misses % MISSES_PER_SEEK == 0 &&
                   !skip_prefix(r, bytes_view(member.data, against), &it)) {
            break;
        }
    }
}

static void reply_proposed(struct exec *x, const struct getting *g, const struct proposed *v,
                           uint32_t count)
{
    reply_array(x->reply, (int64_t)count * (1 + g->with_scores + g->with_payloads));
    for (uint32_t i = 0; i < count; i++) {
        reply_bulk(x->reply, v[i].s.text);
        if (g->with_scores) reply_double(x->reply, (double)v[i].score);
        if (!g->with_payloads) continue;
        if (v[i].s.payload.len > 0)
            reply_bulk(x->reply, v[i].s.payload);
        else
            reply_null(x->reply);
    }
}

void search__run_sug_get(struct exec *x)
{
    struct getting g;
    struct record *r;
    if (!read_getting(x, &g) || !read_key(x, &r)) return;
    if (r == NULL) {
        reply_array(x->reply, 0);
        return;
    }
    struct buf typed = {.tag = MEM_EXEC}, dotted = {.tag = MEM_EXEC};
    struct best best = {.kept.tag = MEM_EXEC, .max = g.max};
    fold(x->argv[2], false, &typed);
    fold(x->argv[2], true, &dotted);
    propose(r, buf_bytes(&typed), g.fuzzy, &best);
    best.offered = buf_bytes(&typed);
    if (dotted.len != typed.len) propose(r, buf_bytes(&dotted), g.fuzzy, &best);
    if (best.lacks_memory)
        exec_reply_nomem(x);
    else
        reply_proposed(x, &g, (const void *)best.kept.data, sort_best(&best));
    buf_free(&typed);
    buf_free(&dotted);
    buf_free(&best.kept);
}
