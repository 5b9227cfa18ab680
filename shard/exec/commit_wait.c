/* Commit waits (holding a reply back until the data it shows is durable), and the transactions that
 * cause them. This runs on the thread that holds the shard. A reply waits in two cases:
 *
 * 1. The shard has `awaits_commit` set, as under `appendfsync always`. The reply waits until the
 * last write to the slots that it accessed is durable. After a change to another policy,
 * `awaits_commit` stays set until the writes then in flight have reached the kernel.
 *
 * 2. The shard has logged records of a multi-shard transaction that is not yet complete in all
 * WALs. The reply waits until the cut has passed the shard's latest WAL position, because it may
 * show that transaction's effects or something derived from them.
 *
 * While any WAL refuses writes (`wal_failed`), a transaction may never become complete. Then no
 * reply waits for the cut, the node turns waiting replies into errors, and no write is admitted. So
 * nothing is acknowledged that recovery might drop.
 *
 * A WAL is stuck if the disk has no space for records that it has accepted. Read-only commands then
 * stop waiting for it, except under `appendfsync always`. Under that policy a full disk does not
 * lift the cut either: a reply that shows a write beyond the cut waits, as if this WAL were stuck.
 * And a WAL that has failed permanently is stuck for as long as that policy is set. */
#include "shard/exec/exec_priv.h"
#include "shard/exec/replay.h"
#include "shard/exec/shard.h"
#include "shard/exec/undone.h"

/* ---- Beginning and ending this shard's part of a transaction */

#define TX_MARK_BYTES 64u

/* Returns a position that advances with every WAL record, even on a shard that has taps
 * (subscribers to its effects) but no WAL. */
static uint64_t position(const struct shard *s)
{
    return s->journal != NULL ? journal_lsn(s->journal) : s->taps.records;
}

/* Reserves space for a transaction marker. Even a WAL that refuses writes gets the marker, which
 * then waits in memory like everything already appended. */
static void reserve_mark(struct shard *s)
{
    enum rc rc = s->journal != NULL ? journal_reserve(s->journal, TX_MARK_BYTES) : RC_OK;
    (void)rc;
}

void shard_tx_begin(struct shard *s, uint64_t txid, uint64_t shards_mask)
{
    assert(!s->tx.open);
    assert((txid == 0) == (shards_mask == 0));
    s->tx.admitted = true;
    if (!shard_has_effects(s)) return;
    reserve_mark(s);
    /* Open the atomic group first, because that may advance the WAL position. */
    shard__group_begin(s);
    s->tx = (struct shard_tx){.txid = txid,
                              .shards_mask = shards_mask,
                              .begin_lsn = position(s),
                              .since_lsn = position(s),
                              .open = true,
                              .admitted = true};
}

/* Logs a marker for a transaction that changed nothing here. The other shards' records name this
 * shard, so without the marker recovery would drop them. */
static void mark_part(struct shard *s)
{
    struct journal_head head = {.opcode = OP_TX,
                                .slot = JOURNAL_SLOT_ALL,
                                .txid = s->tx.txid,
                                .shards_mask = s->tx.shards_mask};
    if (s->taps.first != NULL) shard__notify_taps(s, &head, NULL, 0);
    if (s->journal != NULL) journal_append(s->journal, &head, NULL, 0);
}

static bool lacks_part(const struct shard *s)
{
    return s->tx.txid != 0 && position(s) == s->tx.since_lsn;
}

/* Logs a transaction marker, reserving WAL space for it in addition to what shard_tx_begin()
 * reserved. */
static void mark_more(struct shard *s)
{
    reserve_mark(s);
    mark_part(s);
}

void shard_tx_widen(struct shard *s, uint64_t txid, uint64_t shards_mask)
{
    if (!s->tx.open) return;
    s->tx.txid = txid;
    s->tx.shards_mask = shards_mask;
    s->tx.since_lsn = position(s);
}

void shard_tx_end(struct shard *s)
{
    s->tx.admitted = s->tx.shared = false;
    if (!s->tx.open) return;
    if (lacks_part(s)) mark_more(s);
    shard__group_end(s);
    if (s->tx.txid != 0 && s->journal != NULL)
        journal_tail_part(&s->tail, s->tx.txid, s->tx.shards_mask, s->tx.begin_lsn, position(s));
    s->waits = s->awaits_commit || s->tail.unfinished;
    s->commit_lsn = shard_commit_lsn(s);
    s->tx = (struct shard_tx){.open = false};
}

bool shard_tx_has_logged(const struct shard *s)
{
    return s->tx.open && position(s) != s->tx.begin_lsn;
}

_Thread_local bool undone_may_follow;

void undone_mark(struct shard *s)
{
    const struct bytes args[] = {BYTES_LIT(UNDONE_TAG), BYTES_LIT("")};
    if (!shard_tx_has_logged(s)) return;
    reserve_mark(s);
    shard__log(s, (struct journal_head){.opcode = OP_TX, .slot = JOURNAL_SLOT_ALL}, args, 2);
}

void shard_tx_cancel(struct shard *s)
{
    s->tx.admitted = s->tx.shared = false;
    if (!s->tx.open) return;
    assert(!shard_tx_has_logged(s));
    shard__group_end(s);
    s->tx = (struct shard_tx){.open = false};
}

/* ---- Computing commit waits */

void shard_set_awaits_commit(struct shard *s, bool awaits_commit)
{
    if (awaits_commit && s->slot_lsn == NULL)
        s->slot_lsn = mem_alloc(MEM_EXEC, SLOT_COUNT * sizeof *s->slot_lsn);
    /* The slots' last writes are unknown when commit waits begin, so assume the latest position
     * for all. */
    if (awaits_commit && !s->awaits_commit)
        for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
            s->slot_lsn[slot] = shard_newest_lsn(s);
    s->awaits_commit = awaits_commit && s->journal != NULL;
    s->waits = s->awaits_commit || s->tail.unfinished;
}

void shard_set_track(struct shard *s, struct journal_track *track)
{
    if (s->journal == NULL || track == NULL) return;
    journal_tail_open(&s->tail, track, s->index, journal_lsn(s->journal));
}

static bool waits_for_cut(const struct shard *s)
{
    return s->tail.unfinished && !s->wal_failed;
}

/* True if a disk fault may keep a transaction incomplete, and no reply may show it meanwhile. A node
 * that stops has closed its WAL, and shows it under no policy. */
static bool cut_is_stuck(const struct shard *s)
{
    return unlikely(s->tail.unfinished) && s->wal_failed &&
           (s->journal == NULL || journal_policy(s->journal) == JOURNAL_ALWAYS);
}

uint64_t shard_commit_lsn(const struct shard *s)
{
    return s->awaits_commit || waits_for_cut(s) ? shard_newest_lsn(s) : 0;
}

bool shard_wal_is_stuck(const struct shard *s)
{
    return s->journal != NULL && (journal_is_stuck(s->journal) || cut_is_stuck(s));
}

bool shard_reads_past_wal(const struct shard *s)
{
    return shard_wal_is_stuck(s) && journal_policy(s->journal) != JOURNAL_ALWAYS;
}

/* A command without keys, such as KEYS or RANDOMKEY, may show any write of this shard, so it
 * waits for all of them. */
__attribute__((noinline)) void shard__note_commit_wait(struct shard *s, const struct cmd_spec *spec)
{
    if (waits_for_cut(s) || spec->keys.first == 0) s->commit_lsn = shard_commit_lsn(s);
    if (s->commit_lsn != 0 && (spec->flags & CMD_READONLY) && shard_reads_past_wal(s))
        s->commit_lsn = 0;
}

uint64_t shard_released(const struct shard *s)
{
    uint64_t safe =
        s->awaits_commit && s->journal != NULL ? journal_safe_lsn(s->journal) : UINT64_MAX;
    if (!waits_for_cut(s) && !cut_is_stuck(s)) return safe;
    uint64_t cut = journal_track_cut(s->tail.shared, s->tail.log);
    return cut < safe ? cut : safe;
}

bool shard_look_at_cut(struct shard *s)
{
    if (!s->tail.unfinished) return false;
    bool rose = journal_tail_look(&s->tail);
    s->waits = s->awaits_commit || s->tail.unfinished;
    if (unlikely(s->listeners != NULL) && rose) shard_notify_listeners(s);
    return rose;
}

uint64_t shard_log_moved(struct shard *s)
{
    struct journal *j = s->journal;
    if (unlikely(s->listeners != NULL)) shard_notify_listeners(s);
    if (s->tail.track == NULL || j == NULL) return 0;
    /* Publish the WAL statistics first. Once the new position is announced, another shard may
     * answer a client, whose INFO must then count the write as durable. */
    if (s->awaits_commit) shard_show_log(s);
    uint64_t wake = journal_tail_moved(&s->tail, journal_safe_lsn(j), journal_durable_lsn(j));
    journal_cut_known(j, s->tail.known);
    s->waits = s->awaits_commit || s->tail.unfinished;
    return wake;
}
