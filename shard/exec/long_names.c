/* Counts how often the records of a value repeat a long name (log_value.c, log_stream.c). It runs on
 * the thread that holds the shard. A value is walked only if a quick upper bound is over the limit. */
#include "shard/exec/long_names.h"

#include "shard/base/scope.h"
#include "shard/exec/log_stream.h"
#include "shard/types/timed.h"
#include "shard/types/value.h"

#define ALWAYS_REPEATS 32u /* A name of any length may be repeated this often. */
/* A workspace's limit ignores the value's size, or a tenant could pad a value while it grows. */
#define WORKSPACE_EXCESS_BYTES (256u << 10)
/* The limit elsewhere is half of that in exec_afford_key_of(), which leaves room for RESTORE. */
#define EXCESS_BYTES (32u << 20)
#define EXCESS_PER_VALUE_BYTE 16u

/* Returns the limit for the sum of name_excess() over the repeats of one name. */
static uint64_t limit_of(struct bytes key, uint64_t value_bytes)
{
    return scope_of(key).len > 0 ? WORKSPACE_EXCESS_BYTES
                                 : EXCESS_BYTES + EXCESS_PER_VALUE_BYTE * value_bytes;
}

static bool fits(size_t name_len, uint64_t repeats, uint64_t limit)
{
    return name_len <= USUAL_NAME_BYTES || repeats <= ALWAYS_REPEATS ||
           repeats <= limit / name_excess(name_len);
}

static bool has_run_before(const struct exec *x)
{
    return x->replay != 0 || (x->access & ACCESS_FOREIGN) != 0;
}

static bool refuse(struct exec *x)
{
    reply_error(x->reply, ERR_LONG_NAMES);
    return false;
}

/* ---- Streams */

static uint64_t records_of_group(const struct stream_group *g, bool is_exact)
{
    uint64_t claims = is_exact ? log_claims_count(g) : g->pending.count;
    return (g->read > 0 ? 2u : 1u) + g->consumers.count +
           (claims < g->pending.count ? claims : g->pending.count);
}

static uint64_t records_of_stream(const struct stream *s, bool is_exact)
{
    uint64_t records = s->blocks.count + (s->idmp != NULL ? s->idmp->tracked : 0);
    for (uint64_t i = 0; i < s->groups.count; i++)
        records += records_of_group(stream_names_at(&s->groups, i), is_exact);
    return records;
}

static bool key_fits(struct bytes key, const struct stream *s, uint64_t more, uint64_t limit)
{
    return key.len <= USUAL_NAME_BYTES ||
           fits(key.len, records_of_stream(s, false) + more, limit) ||
           fits(key.len, records_of_stream(s, true) + more, limit);
}

static bool group_fits(const struct stream_group *g, uint64_t more, uint64_t limit)
{
    return fits(g->name_len, records_of_group(g, false) + more, limit) ||
           fits(g->name_len, records_of_group(g, true) + more, limit);
}

bool exec__afford_stream(struct exec *x, struct bytes key, const struct stream *s,
                         const struct stream_growth *more)
{
    if (has_run_before(x)) return true;
    uint64_t limit = limit_of(key, s->bytes);
    const struct stream_group *g = more->group;
    const struct stream_consumer *c =
        g != NULL && more->consumer.len > 0 ? stream_consumer_find(g, more->consumer) : NULL;
    const struct stream_producer *p =
        more->producer.len > 0 ? stream_producer_find(s, more->producer) : NULL;
    /* Each pending entry of a consumer counts, since other consumers can claim those in between. */
    uint64_t pending = more->pending + (c != NULL ? c->pending.count : 0);
    return (key_fits(key, s, more->records, limit) &&
            (g == NULL || group_fits(g, more->records, limit)) &&
            fits(more->consumer.len, pending, limit) &&
            (p == NULL || fits(p->name_len, p->iids.count + 1, limit))) ||
           refuse(x);
}

static bool stream_fits(struct bytes key, const struct stream *s, uint64_t limit)
{
    bool ok = key_fits(key, s, 0, limit);
    for (uint64_t i = 0; ok && i < s->groups.count; i++) {
        const struct stream_group *g = stream_names_at(&s->groups, i);
        ok = group_fits(g, 0, limit);
        for (uint64_t k = 0; ok && k < g->consumers.count; k++) {
            const struct stream_consumer *c = stream_names_at(&g->consumers, k);
            ok = fits(c->name_len, c->pending.count, limit);
        }
    }
    for (uint64_t i = 0; ok && s->idmp != NULL && i < s->idmp->producers.count; i++) {
        const struct stream_producer *p = stream_names_at(&s->idmp->producers, i);
        ok = fits(p->name_len, p->iids.count, limit);
    }
    return ok;
}

/* ---- The TTLs of fields and members */

static bool hash_fits(struct bytes key, const struct record *hash, uint64_t more, uint64_t limit)
{
    if (fits(key.len, timed_count(hash) + more, limit)) return true;
    struct hash_times_iter it;
    struct bytes field;
    uint64_t records = more; /* Fields with the same expiry time share a record. */
    timed_start(hash, &it);
    for (int64_t time_ms, last_ms = -1; hash_times_next(&it, &field, &time_ms); last_ms = time_ms)
        if (time_ms != last_ms && !fits(key.len, ++records, limit)) return false;
    return true;
}

bool exec_afford_field_time(struct exec *x, struct bytes key, const struct record *hash)
{
    return likely(key.len <= USUAL_NAME_BYTES) || hash == NULL || has_run_before(x) ||
           hash_fits(key, hash, 1, limit_of(key, value_bytes(hash))) || refuse(x);
}

bool exec_afford_tenants_value(struct exec *x, struct bytes key, const struct record *r)
{
    if (!(x->access & ACCESS_SCOPED) || has_run_before(x)) return true;
    return (record_type(r) != VALUE_STREAM
                ? hash_fits(key, r, 0, WORKSPACE_EXCESS_BYTES)
                : stream_fits(key, stream_of(r), WORKSPACE_EXCESS_BYTES)) ||
           refuse(x);
}
