/* node/cluster/proxy/replies.c: merges the replies of several nodes into one, on the client's worker. */
#include <stdlib.h>

#include "node/access/workspace/workspace.h"
#include "node/cluster/proxy/proxy_priv.h"
#include "shard/resp/value.h"

static struct bytes unmerged(const struct fragment *f)
{
    return bytes_view(f->reply.data + f->merged, f->reply.len - f->merged);
}

/* ---- Parsing. Another node may run another version, so an unexpected reply sets the job's
 * `malformed` instead of asserting. */

static void note_malformed(struct fragment *f)
{
    f->job->malformed = true;
    f->merged = f->reply.len;
}

/* Reads the number in the header of the next value, whose type must be one of `types`. Returns 0
 * otherwise. */
static int64_t next_head(struct fragment *f, const char *types)
{
    struct bytes rest = unmerged(f);
    const uint8_t *end = rest.len > 0 ? memchr(rest.data, '\n', rest.len) : NULL;
    size_t len = end != NULL ? (size_t)(end - rest.data) + 1 : 0;
    int64_t number;
    if (len < 4 || rest.data[0] == 0 || strchr(types, rest.data[0]) == NULL ||
        !num_parse_i64(bytes_view(rest.data + 1, len - 3), &number) ||
        (rest.data[0] != ':' && (uint64_t)number > rest.len - len)) {
        note_malformed(f);
        return 0;
    }
    f->merged += len;
    return number;
}

int64_t fragment__next_number(struct fragment *f)
{
    return next_head(f, ":");
}

int64_t fragment__next_count(struct fragment *f)
{
    return next_head(f, "*~%");
}

static struct bytes next_bytes(struct fragment *f, size_t len, size_t ending)
{
    struct bytes rest = unmerged(f);
    if (f->job->malformed || len + ending > rest.len) {
        note_malformed(f);
        return BYTES_LIT("");
    }
    f->merged += len + ending;
    return bytes_view(rest.data, len);
}

struct bytes fragment__next_string(struct fragment *f)
{
    return next_bytes(f, (size_t)next_head(f, "$="), 2);
}

struct bytes fragment__next_value(struct fragment *f)
{
    int64_t len = resp_value_skip(unmerged(f).data, unmerged(f).len);
    if (len <= 0) note_malformed(f);
    return next_bytes(f, len > 0 ? (size_t)len : 0, 0);
}

/* ---- Merging the fragments' replies. */

/* The merged reply takes as much as the fragments, and is then copied into the output. Returns false if a
 * read has no room for that. */
static bool make_room(const struct proxy_job *j, struct reply *r)
{
    size_t bytes = 0;
    EACH_FRAGMENT (f, j)
        bytes += f->reply.len;
    if (likely(bytes <= SMALL_OUTPUT_BYTES) || !(j->flags & JOB_MAY_FAIL)) return true;
    uint64_t before = account_enter(j->client->conn->unread.tenant);
    bool fits = account_takes_work(account_payer(), 2 * bytes);
    if (fits) (void)buf_room(r->out, bytes);
    (void)account_enter(before);
    return fits;
}

void job__merge(struct proxy_job *j, struct reply *r)
{
    size_t start = r->out->len;
    struct bytes error = job__error(j);
    if (error.len == 0 && !make_room(j, r)) error = BYTES_LIT("-" ERR_BUDGET "\r\n");
    if (error.len == 0) j->merge(j, r);
    if (j->malformed) error = BYTES_LIT(MALFORMED_ERROR "\r\n");
    if (error.len == 0) return;
    r->out->len = start;
    reply_raw(r, error);
}

void replies__first(struct proxy_job *j, struct reply *r)
{
    const struct fragment *first = j->fragments;
    EACH_ANSWER(f, j) if (first->reply.data[0] == '-') first = f;
    reply_raw(r, unmerged(first));
}

void replies__sum(struct proxy_job *j, struct reply *r)
{
    int64_t sum = 0;
    EACH_ANSWER(f, j) j->malformed |= __builtin_add_overflow(sum, fragment__next_number(f), &sum);
    reply_i64(r, sum);
}

/* Merges integer replies into their minimum. Arrays of two integers are merged element by
 * element. */
void replies__least(struct proxy_job *j, struct reply *r)
{
    int64_t count = j->fragments[0].reply.data[0] == RESP_ARRAY ? 2 : 1;
    for (uint32_t i = 0; count > 1 && i < j->count; i++)
        j->malformed |= fragment__next_count(&j->fragments[i]) != count;
    if (count > 1) reply_array(r, count);
    while (count-- > 0) {
        int64_t least = INT64_MAX;
        EACH_FRAGMENT (f, j) {
            int64_t number = fragment__next_number(f);
            if (number < least) least = number;
        }
        reply_i64(r, least);
    }
}

/* Merges maps, or arrays of pairs. The last `most` pairs have the same names on all nodes, and their
 * numbers are added up. The others are taken from the first node. */
static void add_up_pairs(struct proxy_job *j, struct reply *r, int64_t most)
{
    size_t start = r->out->len;
    EACH_ANSWER(f, j)
    {
        int64_t pairs = fragment__next_count(f) / (f->reply.data[0] == RESP_MAP ? 1 : 2);
        if (most == INT64_MAX) most = pairs;
        j->malformed |= pairs < most;
        for (int64_t i = 0; i < 2 * (pairs - most); i++)
            (void)fragment__next_value(f);
        if (r->out->len == start) reply_raw(r, bytes_view(f->reply.data, f->merged));
    }
    while (most-- > 0 && !j->malformed) {
        struct bytes name = {0};
        EACH_ANSWER(f, j) name = fragment__next_string(f);
        reply_bulk(r, name);
        replies__sum(j, r);
    }
}

void replies__counts(struct proxy_job *j, struct reply *r)
{
    add_up_pairs(j, r, INT64_MAX);
}

void replies__workspace(struct proxy_job *j, struct reply *r)
{
    add_up_pairs(j, r, WORKSPACE_INFO_SUMS);
}

void replies__by_key(struct proxy_job *j, struct reply *r)
{
    reply_array(r, j->keys);
    for (uint32_t i = 0; i < j->keys; i++) {
        struct fragment *f = &j->fragments[j->fragment_of[i]];
        if (f->merged == 0) (void)fragment__next_count(f);
        reply_raw(r, fragment__next_value(f));
    }
}

void replies__any(struct proxy_job *j, struct reply *r)
{
    uint64_t first = rng_below(&j->client->worker->shard.rng, j->count);
    for (uint32_t i = 0; i < j->count; i++) {
        struct bytes reply = unmerged(&j->fragments[(first + i) % j->count]);
        if (reply.data[0] == RESP_NULL || bytes_begins(reply, "$-1")) continue;
        reply_raw(r, reply);
        return;
    }
    reply_null(r);
}

/* Merges the slot ranges of SFLUSH, and joins those that adjoin. */
void replies__ranges(struct proxy_job *j, struct reply *r)
{
    bool *has = mem_zalloc(MEM_REPLY, SLOT_COUNT + 1);
    int64_t ranges = 0;
    EACH_ANSWER(f, j)
    for (int64_t left = fragment__next_count(f); left > 0 && fragment__next_count(f) == 2; left--)
        for (int64_t slot = fragment__next_number(f), last = fragment__next_number(f);
             slot >= 0 && slot <= last && slot < SLOT_COUNT; slot++)
            has[slot] = true;
    struct reply_later later = reply_later(r, '*');
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++) {
        if (!has[slot]) continue;
        reply_array(r, 2);
        reply_i64(r, slot);
        while (has[slot + 1])
            slot++;
        reply_i64(r, slot);
        ranges++;
    }
    reply_later_done(r, later, ranges);
    mem_free(MEM_REPLY, has, SLOT_COUNT + 1);
}

void transaction__explain(struct buf *reply)
{
    static const char *const codes[] = {"-OOM ", "-NOREPLICAS ", "-MISCONF ", "-READONLY "};
    struct buf whole = {.tag = reply->tag};
    for (size_t i = 0; i < COUNT_OF(codes) && whole.len == 0; i++)
        if (reply_is(reply, codes[i]))
            buf_addf(&whole, DISCARDED_BECAUSE "%.*s", (int)reply->len - 1,
                     (const char *)reply->data + 1);
    if (whole.len == 0) return;
    buf_free(reply);
    *reply = whole;
}

/* ---- Merging replies that are lists of keys. */

/* Returns true if a key of `slot` that node `id` reported should be listed. During an atomic
 * migration two nodes have the key, and only the owner's copy is listed. With MIGRATE each key is
 * on one node, so it is listed from either. */
static bool counts_on(const struct slotmap *m, struct topo_id id, uint16_t slot)
{
    return topo_id_equal(route__primary_of(m, slot), id) || slotmap_marks(m, slot) != NULL;
}

static uint16_t slot_of_shown(const struct proxy_client *p, struct bytes key)
{
    struct arena_mark mark = arena_mark(&p->worker->args);
    uint16_t slot = slot_of_key(scope_add(workspace_scope(p->conn), key, &p->worker->args));
    arena_rewind(&p->worker->args, mark);
    return slot;
}

void replies__keys(struct proxy_job *j, struct reply *r)
{
    int64_t kept = 0;
    struct reply_later later = reply_later(r, '*');
    EACH_FRAGMENT (f, j)
        for (int64_t left = fragment__next_count(f); left > 0; left--) {
            struct bytes key = fragment__next_string(f);
            uint16_t slot = slot_of_shown(j->client, key);
            if (!counts_on(j->map, f->node, slot)) continue;
            reply_bulk(r, key);
            kept++;
        }
    reply_later_done(r, later, kept);
}

int64_t replies__list_names(struct proxy_job *j, struct reply *r)
{
    struct buf all = {.tag = MEM_REPLY};
    int64_t distinct = 0;
    EACH_ANSWER(f, j)
    for (int64_t left = fragment__next_count(f); left > 0; left--) {
        struct bytes name = fragment__next_string(f);
        buf_add(&all, &name, sizeof name);
    }
    struct bytes *names = (void *)all.data;
    size_t count = all.len / sizeof *names;
    if (count > 1) qsort(names, count, sizeof *names, bytes_order);
    for (size_t i = 0; i < count; i++) {
        if (i > 0 && bytes_equal(names[i], names[i - 1])) continue;
        reply_bulk(r, names[i]);
        distinct++;
    }
    buf_free(&all);
    return distinct;
}

void replies__names(struct proxy_job *j, struct reply *r)
{
    struct reply_later later = reply_later(r, '*');
    reply_later_done(r, later, replies__list_names(j, r));
}

void replies__sorted_keys(struct proxy_job *j, struct reply *r)
{
    struct fragment all = {.job = j, .reply.tag = MEM_REPLY};
    replies__keys(j, &(struct reply){.out = &all.reply, .proto = 2});
    replies__names(&(struct proxy_job){.fragments = &all, .count = 1}, r);
    buf_free(&all.reply);
}

void replies__scan(struct proxy_job *j, struct reply *r)
{
    uint64_t cursor;
    if (fragment__next_count(j->fragments) != 2 ||
        !num_parse_u64(fragment__next_string(j->fragments), &cursor)) {
        j->malformed = true;
        return;
    }
    reply_array(r, 2);
    reply_bulk_i64(
        r,
        (int64_t)cluster_scan__next(
            j->map, (struct scan_step){.cursor = j->cursor, .slot = j->fragments->slot}, cursor));
    replies__keys(j, r);
}
