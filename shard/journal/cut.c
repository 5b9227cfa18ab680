/* shard/journal/cut.c: computes the greatest cut (see cut.h), on the caller's thread. A part is
 * one log's share of a cross-shard transaction. The code drops each transaction that lacks a
 * part, along with everything after it in the logs that do have a part, until nothing changes.
 *
 * Dropping a part makes its transaction incomplete in turn, so the work is a queue. Each
 * transaction is queued at most once, and each part is visited at most once as its log's end
 * moves down. The sort makes it O(n log n). */
#include "shard/journal/cut.h"

#include <stdlib.h>
#include <string.h>

#include "shard/base/assert.h"
#include "shard/base/mem.h"

struct member { /* Links a transaction to one of its parts (its records in one log). */
    uint64_t txid;
    uint32_t part;
};
struct tx {
    uint32_t first, count; /* The transaction's range in `members`. */
    bool dropped;
};
struct work {
    const struct journal_share *parts;
    uint64_t *ends;
    struct member *members; /* Sorted by txid. */
    struct tx *txs;
    uint32_t *tx_of; /* For each part, the index of its transaction. */
    /* Dropped transactions. Each of their logs must be truncated before their records. */
    uint32_t *queue;
    uint32_t tx_count, queued;
    /* The parts of each log that are still inside the cut: [low, high). */
    uint32_t low[SHARDS_MAX], high[SHARDS_MAX];
};

static int by_txid(const void *a, const void *b)
{
    const struct member *x = a;
    const struct member *y = b;
    if (x->txid != y->txid) return x->txid < y->txid ? -1 : 1;
    return x->part < y->part ? -1 : 1;
}

static void drop(struct work *w, uint32_t tx)
{
    if (w->txs[tx].dropped) return;
    w->txs[tx].dropped = true;
    w->queue[w->queued++] = tx;
}

static void lower(struct work *w, uint16_t log, uint64_t lsn)
{
    if (lsn >= w->ends[log]) return;
    w->ends[log] = lsn;
    while (w->high[log] > w->low[log] && w->parts[w->high[log] - 1].lsn >= lsn)
        drop(w, w->tx_of[--w->high[log]]);
}

static void find_ranges(struct work *w, uint32_t logs, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        const struct journal_share *p = &w->parts[i];
        assert(p->log < logs);
        assert(p->lsn < w->ends[p->log]);
        bool same = i > 0 && w->parts[i - 1].log == p->log;
        if (same) assert(w->parts[i - 1].lsn <= p->lsn);
        if (!same) {
            /* The input must list the parts of each log contiguously. */
            assert(w->high[p->log] == 0);
            w->low[p->log] = i;
        }
        w->high[p->log] = i + 1;
    }
}

static void find_txs(struct work *w, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        w->members[i] = (struct member){.txid = w->parts[i].txid, .part = i};
    qsort(w->members, count, sizeof *w->members, by_txid);
    for (uint32_t i = 0; i < count; i++) {
        if (i == 0 || w->members[i].txid != w->members[i - 1].txid)
            w->txs[w->tx_count++] = (struct tx){.first = i};
        w->txs[w->tx_count - 1].count++;
        w->tx_of[w->members[i].part] = w->tx_count - 1;
    }
}

static void drop_incomplete(struct work *w)
{
    for (uint32_t t = 0; t < w->tx_count; t++) {
        uint64_t needed = 0;
        uint64_t present = 0;
        for (uint32_t m = 0; m < w->txs[t].count; m++) {
            const struct journal_share *p = &w->parts[w->members[w->txs[t].first + m].part];
            needed |= p->shards_mask;
            present |= 1ull << p->log;
        }
        if ((needed & ~present) != 0) drop(w, t);
    }
}

static void spread(struct work *w)
{
    for (uint32_t next = 0; next < w->queued; next++) {
        const struct tx *t = &w->txs[w->queue[next]];
        for (uint32_t m = 0; m < t->count; m++) {
            const struct journal_share *p = &w->parts[w->members[t->first + m].part];
            lower(w, p->log, p->lsn);
        }
    }
}

enum rc journal_cut_greatest(uint64_t *ends, uint32_t logs, const struct journal_share *parts,
                             size_t count)
{
    assert(logs <= SHARDS_MAX);
    assert(count < UINT32_MAX);
    if (count == 0) return RC_OK;
    struct work w = {.parts = parts, .ends = ends};
    size_t bytes = count * (sizeof *w.members + sizeof *w.txs + 2 * sizeof(uint32_t));
    uint8_t *room = mem_try_alloc(MEM_JOURNAL, bytes);
    if (room == NULL) return RC_NOMEM;
    w.members = (void *)room;
    w.txs = (void *)(room + count * sizeof *w.members);
    w.tx_of = (void *)(room + count * (sizeof *w.members + sizeof *w.txs));
    w.queue = w.tx_of + count;
    find_ranges(&w, logs, (uint32_t)count);
    find_txs(&w, (uint32_t)count);
    drop_incomplete(&w);
    spread(&w);
    mem_free(MEM_JOURNAL, room, bytes);
    return RC_OK;
}
