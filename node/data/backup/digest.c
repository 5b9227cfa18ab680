/* node/data/backup/digest.c: BACKUP.DIGEST, a checksum of all keys as of one stamp of the WAL, with
 * which a trial restore is compared. It is a snapshot (persistence/saving.h) that adds the keys up
 * instead of writing them, in a task on each shard.
 *
 * Each key has a weight, which is a hash of its database, name and expiry. The sum has the weight,
 * plus the weight multiplied by the value's checksum. */
#include "node/data/backup/backup.h"
#include "node/data/persistence/saving.h"
#include "shard/base/steady.h"
#include "shard/base/xxh3.h"
#include "shard/db/reserved.h"
#include "shard/snapshot/walk.h"
#include "shard/types/value.h"

/* The checksum of a larger value would hold up the shard, so its key is listed instead. */
#define VALUE_BYTES_MAX (1u << 20)

static struct shard_digest {
    _Alignas(64) struct snap_walk walk;
    struct task task;
    uint64_t keys, sum;
    struct buf large; /* The database, name and weight of each large value, in RESP. */
    uint32_t large_count;
} shards[SHARDS_MAX];
/* Worker 0 writes these while no shard walks. */
static int64_t stamp_us;
static bool is_whole;
static _Atomic uint32_t shards_left;

static void add_key(void *digest, uint8_t db, uint16_t slot, const struct record *r)
{
    struct shard_digest *d = digest;
    const uint64_t words[] = {xxh3(record_key(r)), db, (uint64_t)record_expire_ms(r)};
    uint64_t weight = xxh3(bytes_view(words, sizeof words)) | 1;
    (void)slot;
    if (key_is_reserved(db, record_key(r))) return;
    d->keys++;
    d->sum += weight;
    if (is_whole || value_bytes(r) <= VALUE_BYTES_MAX) {
        /* The factor is the reply of SITE DIGEST, with which moonctl takes large values out. */
        d->sum += weight * ((value_digest(r) + (uint64_t)record_expire_ms(r)) << 1 | 1);
        return;
    }
    struct reply list = {.out = &d->large, .proto = 2};
    reply_i64(&list, db);
    reply_bulk(&list, record_key(r));
    reply_i64(&list, (int64_t)weight);
    d->large_count++;
}

static bool run_task(struct task *t, uint32_t budget_us)
{
    struct shard_digest *d = container_of(t, struct shard_digest, task);
    if (atomic_load(&node.stopping)) snap_walk_give_up(&d->walk);
    if (snap_walk_step(&d->walk, budget_us)) return true;
    if (atomic_fetch_sub(&shards_left, 1) == 1) saving_over();
    return false;
}

/* Returns a stamp that the WALs' frames so far do not exceed and that all later frames do, or 0 if
 * a step of the clock leaves none. */
static int64_t cut_logs(void)
{
    int64_t newest_us = 0, cut_us;
    EACH_SHARD (i, shards_all()) {
        struct shard *s = &node.workers[i]->shard;
        shard_end_iteration(s);
        if (s->journal != NULL && journal_newest_us(s->journal) > newest_us)
            newest_us = journal_newest_us(s->journal);
    }
    cut_us = steady_stamp_now();
    while (steady_stamp_now() == cut_us)
        continue;
    EACH_SHARD (i, shards_all())
        worker_read_clocks(node.workers[i]);
    return newest_us <= cut_us ? cut_us : 0;
}

static bool wants_whole;
static struct everywhere *starter; /* The BACKUP.DIGEST START that waits for the pause. */
static int64_t *started_out;

static enum rc begin(struct worker *w)
{
    stamp_us = cut_logs();
    if (stamp_us == 0) return RC_AGAIN;
    is_whole = wants_whole;
    shards_left = node.shards;
    EACH_SHARD (i, shards_all()) {
        struct shard_digest *d = &shards[i];
        buf_free(&d->large);
        *d = (struct shard_digest){.walk.shard = &node.workers[i]->shard,
                                   .task = {.run = run_task, .name = "digest"},
                                   .large.tag = MEM_NODE};
        (void)snap_walk_begin(&d->walk, add_key, d);
        task_wake(&d->walk.shard->reactor.tasks, &d->task);
    }
    *started_out = stamp_us;
    worker_answer(w, starter);
    return RC_OK;
}

static void cannot_begin(enum rc rc)
{
    (void)rc;
    saving_over();
    worker_answer(node.workers[0], starter);
}

static const struct saving digest = {.begin = begin, .failed = cannot_begin};

bool backup_digest_runs(const struct worker *w)
{
    (void)w;
    return saving_now() == &digest;
}

/* ---- The command. Worker 0 serves both forms. */

struct question {
    bool starts, is_whole;
    int64_t stamp_us;
    const char *error;
    struct buf result; /* The reply to GET, in RESP. */
};

static void format_result(struct buf *out)
{
    struct reply r = {.out = out, .proto = 2};
    uint64_t keys = 0, sum = 0;
    uint32_t large = 0;
    EACH_SHARD (i, shards_all()) {
        keys += shards[i].keys;
        sum += shards[i].sum;
        large += shards[i].large_count;
    }
    reply_array(&r, 2 + 3 * large);
    reply_i64(&r, (int64_t)keys);
    reply_i64(&r, (int64_t)sum);
    EACH_SHARD (i, shards_all())
        reply_raw(&r, buf_bytes(&shards[i].large));
}

static void serve(struct worker *w, struct everywhere *ask, void *question)
{
    struct question *q = question;
    if (q->starts && saving_begin(w, &digest)) {
        wants_whole = q->is_whole;
        starter = ask;
        started_out = &q->stamp_us;
        return;
    }
    if (!q->starts && (q->stamp_us != stamp_us || atomic_load(&node.stopping)))
        q->error = "ERR there is no digest with that stamp: begin one with BACKUP.DIGEST START";
    else if (!q->starts && shards_left > 0)
        q->error = "TRYAGAIN the digest is not complete yet";
    else if (!q->starts)
        format_result(&q->result);
    worker_answer(w, ask);
}

static void finish(struct call *c, void *question, const struct bytes *parts, uint32_t count)
{
    struct question *q = question;
    (void)parts, (void)count;
    if (q->error != NULL)
        reply_error(c->reply, q->error);
    else if (!q->starts)
        reply_raw(c->reply, buf_bytes(&q->result));
    else if (q->stamp_us == 0)
        reply_error(c->reply, "TRYAGAIN another snapshot is in progress");
    else
        reply_i64(c->reply, q->stamp_us);
    buf_free(&q->result);
    mem_free(MEM_NODE, q, sizeof *q);
}

void backup_run_digest(struct call *c)
{
    struct question q = {.starts = bytes_is(c->argv[1], "START"),
                         .is_whole = c->argc == 3 && bytes_is(c->argv[2], "WHOLE"),
                         .result.tag = MEM_NODE};
    bool is_valid = q.starts ? c->argc == 2 || q.is_whole
                             : c->argc == 3 && bytes_is(c->argv[1], "GET") &&
                                   num_parse_i64(c->argv[2], &q.stamp_us) && q.stamp_us > 0;
    if (is_valid)
        worker_ask(c, 0, serve, finish, memcpy(mem_alloc(MEM_NODE, sizeof q), &q, sizeof q));
    else
        reply_error(c->reply, ERR_SYNTAX);
}
