/* node/data/cdc/feed.c: merges the WALs of the node's shards into one sequence of transactions, on the
 * reader thread.
 *
 * Each WAL is read in its own order. Among the record groups at the heads of the WALs, the oldest
 * goes first; a cross-shard transaction waits until its records are at the head of each of its
 * WALs. Two transactions on different keys may appear in opposite orders in two WALs. They are then
 * returned as one, together with everything between their records. */
#include "node/data/cdc/feed.h"

#include "node/data/cdc/fold.h"
#include "node/data/persistence/lives.h"
#include "shard/base/log.h"
#include "shard/base/memory/budget.h"
#include "shard/base/minmax.h"
#include "shard/journal/follow.h"
#include "shard/journal/record.h"

#define KEEP_BYTES (4u << 20)
#define RESTING_PARTS 32u
#define RESTING_BYTES_MAX (64u << 20)
#define BIT(log) (UINT64_C(1) << (log))
#define EACH_LOG(l, bits)                                                                          \
    for (uint64_t rest_ = (bits), l; rest_ != 0 && (l = (uint64_t)__builtin_ctzll(rest_), true);   \
         rest_ &= rest_ - 1)

struct source { /* The read state of one shard's WAL. */
    struct log_follower *follower;
    struct log_decoder *decoder;
    uint64_t end;
    struct cdc_place place;
    struct cdc_changes changes;      /* The changes of the frame at `place`. */
    struct journal_frame_head frame; /* Header of the frame decoded last. */
    bool loaded;
    /* The range in `changes` of the record group at the head. It is empty if there is none. */
    size_t at, group_end;
    uint64_t txid, parts;
};
/* A cross-shard transaction whose records were taken from only some of its WALs so far. */
struct begun {
    uint64_t txid, missing;
};
struct cdc_feed {
    const struct cdc_log *log;
    struct cdc_cursor cursor;
    struct buf taken, begun;
    size_t resting_bytes; /* Its part of all_resting_bytes. */
    bool is_drained;      /* It has returned all that there was. */
    uint32_t count;       /* It is 0 while the feed rests without buffers. */
    struct source sources[SHARDS_MAX];
};

static size_t all_resting_bytes;

/* ---- Positioning a feed at a cursor, and moving between WAL generations. */

void cdc_origin(const struct cdc_log *log, bool with_snapshot, struct cdc_cursor *out)
{
    struct log_generation checkpoint, first;
    journal_origin(log->set, &checkpoint, &first);
    *out = (struct cdc_cursor){.identity = journal_identity(log->set),
                               .generation = first.number,
                               .logs = first.logs,
                               .checkpoint = with_snapshot ? checkpoint.number : 0,
                               .snapshot_logs = checkpoint.logs};
    for (uint32_t l = 0; l < first.logs; l++)
        out->log[l] = (struct cdc_place){.lsn = first.log[l].start, .chain = first.log[l].chain};
    for (uint32_t l = 0; l < checkpoint.logs; l++)
        out->snapshot_end[l] = checkpoint.log[l].end;
}

static uint64_t end_of(const struct cdc_log *log, const struct log_generation *g, uint32_t l)
{
    return g->log[l].end != UINT64_MAX ? g->log[l].end : log->visible(l);
}

static void enter(struct cdc_cursor *c, const struct log_generation *g)
{
    c->generation = g->number;
    c->logs = g->logs;
    memset(c->log, 0, sizeof c->log);
}

static bool is_at_start(const struct cdc_cursor *c)
{
    for (uint32_t l = 0; l < c->logs; l++)
        if (c->log[l].lsn != 0 || c->log[l].skip != 0) return false;
    return true;
}

/* No frame proves a cursor at the start of a generation, and a rolled-back node can reach the same
 * number. So such a cursor names the era of the WAL's ancestry in which it was made. Returns false
 * if this WAL lacks that era, and otherwise names the present one. */
static bool renew_era(struct cdc_cursor *c)
{
    uint64_t era = lives_mark(0).era, *half = &c->log[0].seen_lsn;
    if (era == 0 || c->checkpoint != 0 || !is_at_start(c)) return true;
    if (*half != 0 &&
        lives_contained((struct ancestry_mark){.era = *half << 1 | 1}) != ANCESTRY_YES)
        return false;
    *half = era >> 1;
    return true;
}

/* Returns true if the cursor's generation was empty, so that the cursor may move on to `next`. A
 * restart drops a generation in which nothing was logged since its start or since the
 * checkpoint. */
static bool was_empty(const struct cdc_log *log, const struct cdc_cursor *c,
                      const struct log_generation *next)
{
    struct log_generation checkpoint, first;
    if (!is_at_start(c)) return false;
    journal_origin(log->set, &checkpoint, &first);
    return !next->follows_gap || (c->generation == 1 && checkpoint.number == 0);
}

static bool locate(const struct cdc_log *log, struct cdc_cursor *c, struct log_generation *g)
{
    journal_generation_from(log->set, c->generation, g);
    if (c->identity != journal_identity(log->set) || g->number == 0 || !renew_era(c)) return false;
    if (g->number != c->generation && was_empty(log, c, g)) {
        enter(c, g);
        (void)renew_era(c);
    }
    if (g->number != c->generation || g->logs != c->logs) return false;
    for (uint32_t l = 0; l < c->logs; l++)
        if (c->log[l].lsn + (c->log[l].skip > 0) > end_of(log, g, l)) return false;
    return true;
}

bool cdc_lag(const struct cdc_log *log, const struct cdc_cursor *c, uint64_t *bytes_out)
{
    struct cdc_cursor at = *c;
    struct log_generation g;
    *bytes_out = 0;
    if (!locate(log, &at, &g)) return false;
    while (g.number != 0) {
        for (uint32_t l = 0; l < g.logs; l++)
            *bytes_out += end_of(log, &g, l) - at.log[l].lsn;
        journal_generation_from(log->set, g.number + 1, &g);
        enter(&at, &g);
    }
    return true;
}

static void close_sources(struct cdc_feed *f)
{
    for (struct source *s = f->sources; s < f->sources + f->count; s++) {
        log_follower_close(s->follower);
        log_decoder_close(s->decoder);
        buf_free(&s->changes.all);
        buf_free(&s->changes.image);
    }
    f->count = 0;
}

/* Verifies the frame that the consumer read last. Returns RC_NOTFOUND if it was lost and
 * something else was logged in its place. */
static enum rc check_seen(const struct cdc_log *log, struct log_pos at, const struct cdc_place *p)
{
    struct journal_frame_head head;
    if (p->seen_crc == 0) return RC_OK;
    at.lsn = p->seen_lsn;
    struct log_follower *follower = log_follower_open(log->set, log->io, &at);
    enum rc rc = log_follower_peek(follower, at.lsn + FRAME_HEAD_BYTES, &head);
    log_follower_close(follower);
    if (rc == RC_NOTFOUND)
        /* A checkpoint deleted the file. The next frame's checksum chain still detects a
         * mismatch. */
        return RC_OK;
    return rc == RC_CORRUPT || (rc == RC_OK && head.crc != p->seen_crc) ? RC_NOTFOUND : rc;
}

static enum rc open_sources(struct cdc_feed *f)
{
    struct cdc_cursor *c = &f->cursor;
    struct log_generation g;
    assert(f->count == 0 && c->logs <= SHARDS_MAX && c->snapshot_logs <= SHARDS_MAX);
    if (!locate(f->log, c, &g)) return RC_NOTFOUND;
    bool snapshot = c->checkpoint != 0;
    uint16_t logs = (uint16_t)(snapshot ? c->snapshot_logs : c->logs);
    for (uint16_t l = 0; l < logs; l++, f->count++) {
        struct source *s = &f->sources[l];
        *s = (struct source){.end = snapshot ? c->snapshot_end[l] : g.log[l].end,
                             .place = snapshot ? c->snapshot[l] : c->log[l],
                             .changes = {.all.tag = MEM_JOURNAL, .image.tag = MEM_JOURNAL}};
        s->changes.lsn = s->place.lsn;
        struct log_pos from = {snapshot ? c->checkpoint : c->generation, s->place.lsn,
                               s->place.chain, l, logs};
        enum rc rc = check_seen(f->log, from, &s->place);
        if (rc != RC_OK) return rc;
        if (log_decoder_open(&from, s->end, &s->decoder) != RC_OK) return RC_NOMEM;
        s->follower = log_follower_open(f->log->set, f->log->io, &from);
    }
    return RC_OK;
}

static enum rc next_generation(struct cdc_feed *f)
{
    assert(f->begun.len == 0); /* The rest of a begun transaction would be skipped. */
    close_sources(f);
    if (f->cursor.checkpoint == 0) {
        struct log_generation g;
        journal_generation_from(f->log->set, f->cursor.generation + 1, &g);
        if (g.follows_gap && g.number != f->cursor.generation + 1) return RC_NOTFOUND;
        enter(&f->cursor, &g);
    }
    f->cursor.checkpoint = 0;
    return open_sources(f);
}

enum rc cdc_feed_open(const struct cdc_log *log, const struct cdc_cursor *from,
                      struct cdc_feed **out)
{
    struct cdc_feed *f = mem_zalloc(MEM_JOURNAL, sizeof *f);
    f->log = log;
    f->cursor = *from;
    f->taken.tag = f->begun.tag = MEM_JOURNAL;
    enum rc rc = open_sources(f);
    if (rc == RC_OK)
        *out = f;
    else
        cdc_feed_close(f);
    return rc;
}

/* The cursor lies before a transaction that has only begun, so nothing is lost. */
static void free_buffers(struct cdc_feed *f)
{
    close_sources(f);
    buf_free(&f->taken);
    buf_free(&f->begun);
    all_resting_bytes -= f->resting_bytes;
    f->resting_bytes = 0;
}

/* One feed in the middle of a large frame keeps it, or it would decode that again for each batch. */
void cdc_feed_rest(struct cdc_feed *f)
{
    size_t others = all_resting_bytes - f->resting_bytes,
           most = min_u64(memory_budget.process_bytes / RESTING_PARTS, RESTING_BYTES_MAX);
    f->resting_bytes = f->taken.cap;
    for (const struct source *s = f->sources; s < f->sources + f->count; s++)
        f->resting_bytes += log_follower_bytes(s->follower) + log_decoder_bytes(s->decoder) +
                            s->changes.all.cap + s->changes.image.cap;
    all_resting_bytes = others + f->resting_bytes;
    if ((f->is_drained ? all_resting_bytes : others) > most) free_buffers(f);
}

void cdc_feed_close(struct cdc_feed *f)
{
    free_buffers(f);
    mem_free(MEM_JOURNAL, f, sizeof *f);
}

const struct cdc_cursor *cdc_feed_cursor(const struct cdc_feed *f)
{
    return &f->cursor;
}

/* ---- Reading the next record group of one WAL. */

static enum rc decode_frame(struct source *s, uint64_t until)
{
    struct bytes frame;
    struct journal_record record;
    struct buf why = {.tag = MEM_JOURNAL};
    enum rc rc = log_follower_next(s->follower, until, &frame);
    if (rc != RC_OK) return rc;
    if (!journal_frame_decode(frame.data, &s->frame)) return RC_CORRUPT;
    log_decoder_give(s->decoder, frame);
    while (rc == RC_OK && (rc = log_decoder_next(s->decoder, &record, &why)) == RC_OK)
        rc = cdc_changes_add(&s->changes, &record);
    if (why.len > 0) log_warning("cdc", "%.*s", (int)why.len, (const char *)why.data);
    buf_free(&why);
    return rc == RC_AGAIN ? RC_OK : rc;
}

/* Loads one frame. It loads more if a record group continues in the next frame, or if a
 * before-image's effect is there. */
static enum rc load(struct source *s, uint64_t until)
{
    uint64_t lsn;
    do {
        enum rc rc = decode_frame(s, until);
        if (rc != RC_OK) return rc;
        lsn = log_decoder_pos(s->decoder).lsn;
    } while (lsn < s->end && (lsn == s->place.lsn || s->changes.image.len > 0));
    if (s->place.skip > s->changes.count) return RC_NOTFOUND;
    uint32_t skipped = 0;
    while (skipped < s->place.skip) {
        const struct cdc_change *c = cdc_change_at(&s->changes.all, s->at);
        skipped += cdc_change_count(c);
        s->at += c->size;
    }
    if (skipped != s->place.skip) return RC_NOTFOUND;
    s->group_end = s->at;
    s->loaded = true;
    return RC_OK;
}

static void leave_frame_if_read(struct source *s)
{
    struct cdc_changes *c = &s->changes;
    if (s->at == 0 && c->all.len > 0) return;
    s->place.seen_lsn = s->frame.lsn;
    s->place.seen_crc = s->frame.crc;
    if (s->at < c->all.len) return;
    struct log_pos next = log_decoder_pos(s->decoder);
    s->place.lsn = next.lsn;
    s->place.chain = next.chain;
    s->place.skip = 0;
    s->at = s->group_end = c->all.len = 0;
    s->loaded = false;
    buf_shrink(&c->all, KEEP_BYTES);
    *c = (struct cdc_changes){.all = c->all, .image = c->image, .lsn = next.lsn};
}

/* Finds the record group at the head of WAL `l`. Returns RC_OK if there is one, RC_AGAIN if not
 * yet, and RC_CLOSED if that WAL has ended. */
static enum rc peek(struct cdc_feed *f, uint32_t l)
{
    struct source *s = &f->sources[l];
    if (s->at < s->group_end) return RC_OK;
    while (!s->loaded) {
        if (s->place.lsn >= s->end) return RC_CLOSED;
        enum rc rc = load(s, s->end == UINT64_MAX ? f->log->visible(l) : UINT64_MAX);
        if (rc != RC_OK) return rc;
        leave_frame_if_read(s);
    }
    s->txid = 0;
    s->parts = BIT(l);
    do {
        const struct cdc_change *c = cdc_change_at(&s->changes.all, s->group_end);
        /* If the record group has several transaction ids, the last one counts. */
        if (c->txid != 0) {
            s->txid = c->txid;
            s->parts = c->parts;
        }
        s->group_end += c->size;
    } while (s->group_end < s->changes.all.len &&
             cdc_change_at(&s->changes.all, s->group_end)->joined);
    return RC_OK;
}

static struct cdc_change *head(const struct source *s)
{
    return cdc_change_at(&s->changes.all, s->at);
}

static void step(struct source *s)
{
    assert(s->loaded && s->at < s->group_end);
    s->place.skip += cdc_change_count(head(s));
    s->at += head(s)->size;
}

/* ---- Taking a transaction's records from each of its WALs. */

/* Takes the changes of the record group at the head of a WAL. Returns true if it stopped at a
 * CHANGE_DATABASES. */
static bool take_keys(struct cdc_feed *f, struct source *s)
{
    for (; s->at < s->group_end && head(s)->scope != CHANGE_DATABASES; step(s)) {
        head(s)->txid = s->txid;
        if (head(s)->scope != CHANGE_NOTHING) buf_add(&f->taken, head(s), head(s)->size);
    }
    return s->at < s->group_end;
}

/* A change such as FLUSHALL is in several WALs, and each copy covers its own hash slots. This
 * merges the copies into one change. */
static void take_databases(struct cdc_feed *f, uint64_t logs)
{
    struct cdc_change *all = head(&f->sources[__builtin_ctzll(logs)]);
    EACH_LOG (l, logs) {
        const struct cdc_change *part = head(&f->sources[l]);
        if (part->opcode != all->opcode || part->db != all->db) continue;
        for (size_t i = sizeof(uint32_t); i < sizeof(uint32_t) + sizeof(struct cdc_blocks); i++)
            all->words[i] |= part->words[i];
        step(&f->sources[l]);
    }
    buf_add(&f->taken, all, all->size);
}

/* Each WAL has left room for a copy of its own record group, but not of those of the others. */
static void fold_unless_room(struct cdc_feed *f, uint64_t logs)
{
    size_t bytes = 0;
    EACH_LOG (l, logs) {
        bytes += f->sources[l].group_end - f->sources[l].at;
    }
    if (cdc_try_room(&f->taken, bytes, 0)) return;
    EACH_LOG (l, logs) {
        struct source *s = &f->sources[l];
        uint8_t *group = s->changes.all.data + s->at;
        size_t len = cdc_fold(group, s->group_end - s->at, FOLD_NO_MEMORY);
        s->at = s->group_end - len;
        memmove(head(s), group, len);
    }
}

static void take_groups(struct cdc_feed *f, uint64_t logs)
{
    fold_unless_room(f, logs);
    for (uint64_t stopped = logs; stopped != 0;) {
        EACH_LOG (l, stopped) {
            if (!take_keys(f, &f->sources[l])) stopped &= ~BIT(l);
        }
        if (stopped != 0) take_databases(f, stopped);
    }
    EACH_LOG (l, logs) {
        assert(f->sources[l].at ==
               f->sources[l].group_end); /* A cursor never splits a record group. */
        leave_frame_if_read(&f->sources[l]);
    }
}

static struct begun *find_begun(const struct cdc_feed *f, uint64_t txid)
{
    struct begun *all = (void *)f->begun.data;
    for (size_t i = 0; i < f->begun.len / sizeof *all; i++)
        if (all[i].txid == txid) return &all[i];
    return NULL;
}

static void note_missing(struct cdc_feed *f, uint64_t txid, uint64_t missing)
{
    struct begun *b = find_begun(f, txid);
    if (b != NULL) {
        f->begun.len -= sizeof *b;
        memmove(b, f->begun.data + f->begun.len, sizeof *b);
    }
    if (missing != 0) buf_add(&f->begun, &(struct begun){txid, missing}, sizeof *b);
}

/* ---- choosing the next transaction */

static bool changes_databases(const struct source *s)
{
    for (size_t at = s->at; at < s->group_end; at += cdc_change_at(&s->changes.all, at)->size)
        if (cdc_change_at(&s->changes.all, at)->scope == CHANGE_DATABASES) return true;
    return false;
}

/* Takes the transaction at the head of WAL `l`, or the one that it waits for. `heads` is a bit mask
 * of the WALs that have a record group at their head. Returns false if some of the transaction's
 * records have not arrived yet. */
static bool take_from(struct cdc_feed *f, uint32_t l, uint64_t heads)
{
    for (uint32_t hops = 0; heads & BIT(l); hops++) {
        const struct source *s = &f->sources[l];
        const struct begun *begun = find_begun(f, s->txid);
        uint64_t parts = begun != NULL ? begun->missing : s->parts, here = BIT(l);
        EACH_LOG (other, parts & heads) {
            if (f->sources[other].txid == s->txid) here |= BIT(other);
        }
        uint64_t missing = parts & ~here;
        /* After as many hops as there are WALs, the transactions wait for each other in a cycle.
         * Break the cycle, preferably where no FLUSHALL is split. */
        if (missing == 0 || (hops >= f->count && !changes_databases(s)) || hops >= 2 * f->count) {
            note_missing(f, s->txid, missing);
            take_groups(f, here);
            return true;
        }
        l = (uint32_t)__builtin_ctzll(missing);
    }
    return false;
}

static bool take_next(struct cdc_feed *f, uint64_t heads)
{
    const struct begun *begun = (const void *)f->begun.data;
    if (f->begun.len > 0) return take_from(f, (uint32_t)__builtin_ctzll(begun->missing), heads);
    for (uint64_t untried = heads; untried != 0;) {
        uint32_t oldest = (uint32_t)__builtin_ctzll(untried);
        EACH_LOG (l, untried) {
            if (head(&f->sources[l])->ms < head(&f->sources[oldest])->ms) oldest = (uint32_t)l;
        }
        if (take_from(f, oldest, heads)) return true;
        untried &= ~BIT(oldest);
    }
    return false;
}

static enum rc advance(struct cdc_feed *f)
{
    uint64_t heads = 0;
    for (uint32_t l = 0; l < f->count; l++) {
        enum rc rc = peek(f, l);
        if (rc != RC_OK && rc != RC_AGAIN && rc != RC_CLOSED) return rc;
        if (rc == RC_OK) heads |= BIT(l);
    }
    if (take_next(f, heads)) return RC_OK;
    if (f->sources[0].end == UINT64_MAX) return RC_AGAIN;
    /* Recovery ends a generation at a cut, so leftover records of an incomplete transaction mean
     * corruption. */
    return heads == 0 && f->begun.len == 0 ? next_generation(f) : RC_CORRUPT;
}

/* A waiting feed is polled each millisecond, and must not open its files for that. */
static bool has_news(const struct cdc_feed *f)
{
    const struct cdc_cursor *c = &f->cursor;
    struct log_generation g;
    journal_generation_from(f->log->set, c->generation, &g);
    if (c->checkpoint != 0 || g.number != c->generation) return true;
    for (uint32_t l = 0; l < c->logs; l++)
        if (g.log[l].end != UINT64_MAX || f->log->visible(l) > c->log[l].lsn) return true;
    return false;
}

enum rc cdc_feed_next(struct cdc_feed *f, struct buf **changes_out)
{
    enum rc rc = f->count > 0 ? RC_OK : has_news(f) ? open_sources(f) : RC_AGAIN;
    *changes_out = &f->taken;
    if (rc != RC_OK) return rc;
    if (f->begun.len == 0) {
        f->taken.len = 0;
        if (f->taken.cap > KEEP_BYTES) buf_shrink(&f->taken, 0);
    }
    do
        rc = advance(f);
    while (rc == RC_OK && f->begun.len > 0);
    struct cdc_place *places = f->cursor.checkpoint != 0 ? f->cursor.snapshot : f->cursor.log;
    for (uint32_t l = 0; f->begun.len == 0 && l < f->count; l++)
        places[l] = f->sources[l].place;
    f->is_drained = rc == RC_AGAIN;
    return rc;
}
