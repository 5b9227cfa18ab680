/* node/backup/digest.c: BACKUP.DIGEST returns the checksums of a sample of keys, against which a
 * trial restore is verified. Each worker spends at most a millisecond or two on it. */
#include "node/backup/backup.h"
#include "shard/base/steady.h"
#include "shard/db/cold.h"
#include "shard/types/cold.h"
#include "shard/types/value.h"

#define SAMPLE_NS 1000000u
#define SAMPLE_KEYS 4096u
/* Larger values are not sampled, because their checksum would stall the shard. */
#define VALUE_BYTES_MAX (256u << 10)

struct sample {
    struct buf *out;
    uint32_t keys;
    uint8_t db;
};
struct sampled {
    int64_t digest;
    uint32_t db, key_bytes;
};

static void add_key(void *sample, struct record *r)
{
    struct sample *s = sample;
    if (record_is_cold(r) || value_bytes(r) > VALUE_BYTES_MAX) return;
    /* The same checksum as in SITE DIGEST. */
    const struct sampled head = {
        .digest = (int64_t)((value_digest(r) + (uint64_t)record_expire_ms(r)) << 1 | 1),
        .db = s->db,
        .key_bytes = (uint32_t)record_key(r).len};
    buf_add(s->out, &head, sizeof head);
    buf_add_bytes(s->out, record_key(r));
    s->keys++;
}

/* Samples keys, dividing the time equally among the databases. Each scan starts at a random slot
 * and wraps around. */
static void take_sample(struct worker *w, void *arg, struct buf *out)
{
    const struct keyspace *ks = w->shard.ks;
    struct sample s = {.out = out};
    uint32_t databases = 0;
    uint16_t slot;
    (void)arg;
    rng_secret(&slot, sizeof slot);
    slot %= SLOT_COUNT;
    for (uint32_t db = 0; db < DATABASES_MAX; db++)
        databases += db_count(ks, (uint8_t)db) > 0;
    for (uint32_t db = 0; db < DATABASES_MAX; db++) {
        if (db_count(ks, (uint8_t)db) == 0) continue;
        uint64_t cursor = db_scan_from_slot(slot),
                 end_ns = clock_thread_cpu_ns() + SAMPLE_NS / databases;
        s.db = (uint8_t)db;
        s.keys = 0;
        for (uint32_t rounds = 0;
             rounds < 2 && s.keys < SAMPLE_KEYS / databases && clock_thread_cpu_ns() < end_ns;) {
            cursor = db_scan(ks, s.db, cursor, add_key, &s);
            rounds += cursor == 0 || (rounds == 1 && db_scan_slot(cursor) >= slot);
        }
    }
}

static uint32_t reply_keys(struct reply *r, struct bytes part)
{
    uint32_t count = 0;
    struct sampled head;
    for (size_t at = 0; at < part.len; at += sizeof head + head.key_bytes, count++) {
        memcpy(&head, part.data + at, sizeof head);
        if (r == NULL) continue;
        reply_i64(r, head.db);
        reply_bulk(r, bytes_view(part.data + at + sizeof head, head.key_bytes));
        reply_i64(r, head.digest);
    }
    return count;
}

static void join_samples(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    uint32_t keys = 0;
    (void)arg;
    for (uint32_t i = 0; i < count; i++)
        keys += reply_keys(NULL, parts[i]);
    reply_array(c->reply, 1 + 3 * keys);
    reply_i64(c->reply, steady_stamp_now());
    for (uint32_t i = 0; i < count; i++)
        (void)reply_keys(c->reply, parts[i]);
}

void backup_run_digest(struct call *c)
{
    worker_everywhere(c, take_sample, join_samples, NULL);
}
