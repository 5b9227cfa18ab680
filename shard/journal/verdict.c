/* shard/journal/verdict.c: decides, during recovery, whether the unreadable frame at w->lsn is
 * disk damage or the torn tail of a crash. It is damage only if one of these proves that the
 * frame was once complete:
 *
 *   1. a later valid frame whose `synced` field is above the bad frame;
 *   2. a later clean-shutdown frame;
 *   3. stamps that show every block of the bad frame was fully written;
 *   4. a gap between the files, which are prepared in order.
 *
 * The checksum chain breaks at the bad frame. A later frame is therefore recognized by its
 * header, which holds its own LSN, log and generation, and is trusted if its checksum follows
 * from its predecessor's. The predecessor's checksum comes from the header of the frame that
 * ends where this one begins. For the bad frame itself, both the stored and the recomputed
 * checksum are tried, since the stored one may be what is damaged. */
#include "shard/base/assert.h"
#include "shard/journal/journal_priv.h"

/* How many recent frame headers are remembered as possible predecessors. Several are needed
 * because data inside a frame may look like a header. */
#define PREDECESSORS_MAX 16u

#define SECTOR_BYTES 512u /* The unit that a disk writes atomically. */

struct predecessor {
    uint64_t end;
    uint32_t crc;
};
struct search {
    struct journal__walk *w;
    /* A second reader, which also reads past damaged file headers and gaps. */
    struct journal__reader r;
    struct predecessor seen[PREDECESSORS_MAX];
    uint32_t seen_count;
    uint32_t bad_crc; /* The checksum stored in the bad frame. */
    bool has_bad_crc;
    bool believed_any;
    uint64_t synced; /* The highest `synced` field of any trusted frame. */
    bool closed;
    uint64_t written_end; /* Position after the last nonzero byte. */
};

static void remember(struct search *s, uint64_t end, uint32_t crc)
{
    s->seen[s->seen_count++ % PREDECESSORS_MAX] = (struct predecessor){.end = end, .crc = crc};
}

static bool follows(const struct search *s, const uint8_t *frame,
                    const struct journal_frame_head *h)
{
    uint32_t count = s->seen_count < PREDECESSORS_MAX ? s->seen_count : PREDECESSORS_MAX;
    for (uint32_t i = 0; i < count; i++)
        if (s->seen[i].end == h->lsn &&
            journal_frame_crc(s->seen[i].crc, frame, h->length) == h->crc)
            return true;
    bool next = s->has_bad_crc && !s->believed_any;
    return next && journal_frame_crc(s->bad_crc, frame, h->length) == h->crc;
}

static bool is_ours(const struct search *s, const struct journal_frame_head *h, uint64_t lsn)
{
    return h->lsn == lsn && h->generation == s->w->generation && h->log == s->w->log;
}

/* Takes the stored and the recomputed checksum from the bad frame, if it is readable. */
static void look_at_bad(struct search *s)
{
    const uint8_t *p = NULL;
    uint64_t lsn = s->w->lsn;
    struct journal_frame_head h;
    if (journal__reader_view(&s->r, lsn, FRAME_HEAD_BYTES, &p) < FRAME_HEAD_BYTES) return;
    memcpy(&s->bad_crc, p + FRAME_HEAD_BYTES - sizeof s->bad_crc, sizeof s->bad_crc);
    s->has_bad_crc = true;
    if (!journal_frame_decode(p, &h)) return;
    size_t bytes = FRAME_HEAD_BYTES + (size_t)h.length;
    if (journal__reader_view(&s->r, lsn, bytes, &p) == bytes)
        remember(s, lsn + bytes, journal_frame_crc(s->w->crc, p, h.length));
}

/* Examines a possible frame header at `lsn`. Returns the LSN at which the search continues. */
static uint64_t look_at_head(struct search *s, uint64_t lsn)
{
    const uint8_t *p = NULL;
    struct journal_frame_head h;
    size_t n = journal__reader_view(&s->r, lsn, FRAME_HEAD_BYTES, &p);
    if (n < FRAME_HEAD_BYTES || !journal_frame_decode(p, &h) || !is_ours(s, &h, lsn))
        return lsn + 1;
    size_t bytes = FRAME_HEAD_BYTES + (size_t)h.length;
    n = journal__reader_view(&s->r, lsn, bytes, &p);
    bool believed = n == bytes && lsn > s->w->lsn && follows(s, p, &h);
    remember(s, lsn + bytes, h.crc);
    if (!believed) return lsn + 1;
    s->believed_any = true;
    if (h.synced > s->synced) s->synced = h.synced;
    if ((h.flags & FRAME_CLOSED) != 0) s->closed = true;
    return lsn + bytes;
}

static bool is_empty_sector(const uint8_t *p)
{
    static const uint8_t zeros[SECTOR_BYTES];
    return memcmp(p, zeros, sizeof zeros) == 0;
}

/* Returns the length of the leading all-zero sectors. Prepared segments hold many MB of zeros,
 * over which memmem() is slow, and no frame begins with a zero. */
static size_t empty_prefix(const uint8_t *p, size_t n)
{
    size_t empty = 0;
    while (n - empty >= SECTOR_BYTES && is_empty_sector(p + empty))
        empty += SECTOR_BYTES;
    return empty;
}

static void note_written(struct search *s, uint64_t lsn, const uint8_t *p, size_t n)
{
    while (n >= SECTOR_BYTES && is_empty_sector(p + n - SECTOR_BYTES))
        n -= SECTOR_BYTES;
    while (n > 0 && p[n - 1] == 0)
        n--;
    if (n > 0 && lsn + n > s->written_end) s->written_end = lsn + n;
}

/* Searches for frames from `lsn` to the end of the log or to a gap. Returns where it stopped. */
static uint64_t search_run(struct search *s, uint64_t lsn)
{
    const size_t magic = sizeof journal_frame_magic;
    while (s->r.rc == RC_OK) {
        const uint8_t *p = NULL;
        size_t n = journal__reader_view(&s->r, lsn, FRAME_BYTES_MAX, &p);
        if (n == 0) break;
        size_t empty = empty_prefix(p, n);
        lsn += empty;
        if (empty > 0) continue;
        const uint8_t *hit = memmem(p, n, journal_frame_magic, magic);
        size_t passed = hit != NULL ? (size_t)(hit - p) : n >= magic ? n - magic + 1 : n;
        note_written(s, lsn, p, passed);
        lsn += passed;
        if (hit == NULL) continue;
        if (lsn + magic > s->written_end) s->written_end = lsn + magic;
        uint64_t next = look_at_head(s, lsn);
        if (next > lsn + 1) s->written_end = next > s->written_end ? next : s->written_end;
        lsn = next;
    }
    return lsn;
}

static void search_all(struct search *s)
{
    uint64_t lsn = search_run(s, s->w->lsn);
    for (uint32_t k = 0; k < s->r.log->files_count; k++)
        if (s->r.log->files[k].lsn > lsn) lsn = search_run(s, s->r.log->files[k].lsn);
}

/* Returns true if the block was provably written in full from byte `at` on. The stamp shows only
 * that the last sector was written: a disk may write sectors in any order, and a crash may leave
 * some with their old contents, which are zeros after the end of the previous write. A sector that
 * ends in a zero therefore proves nothing. */
static bool written_whole(const uint8_t block[static BLOCK_BYTES], size_t at)
{
    for (size_t sector = at / SECTOR_BYTES; sector < BLOCK_BYTES / SECTOR_BYTES - 1; sector++)
        if (block[(sector + 1) * SECTOR_BYTES - 1] == 0) return false;
    return true;
}

/* Returns the end of the bad frame, or of its header if that is unreadable. */
static uint64_t end_of_bad(struct search *s)
{
    const uint8_t *p = NULL;
    struct journal_frame_head h;
    uint64_t from = s->w->lsn;
    uint64_t end = from + FRAME_HEAD_BYTES;
    size_t n = journal__reader_view(&s->r, from, FRAME_HEAD_BYTES, &p);
    if (n == FRAME_HEAD_BYTES && journal_frame_decode(p, &h) && is_ours(s, &h, from))
        end += h.length;
    return end;
}

/* Returns true if no file holds some of these bytes, although a later file exists. A clean stop
 * leaves such a gap for a moment, but a later run would have begun a file where that stop ended. */
static bool meets_gap(const struct journal__log *log, uint64_t from, uint64_t end)
{
    if (log->closed && !journal__has_file_at(log, from)) return false;
    for (uint32_t k = 0; k < log->files_count && from < end; k++) {
        if (log->files[k].lsn > from) return true;
        if (journal__file_end(log, k) > from) from = journal__file_end(log, k);
    }
    return false;
}

/* Returns true if every block of the bad frame was written in full. */
static bool stamped_through(struct search *s)
{
    uint64_t from = s->w->lsn, end = end_of_bad(s);
    for (uint64_t lsn = from; lsn < end;) {
        uint8_t block[BLOCK_BYTES];
        uint32_t stamp = 0;
        uint64_t start = 0;
        if (!journal__reader_block(&s->r, lsn, block, &start)) return false;
        memcpy(&stamp, block + BLOCK_LOG_BYTES, sizeof stamp);
        if (!journal_stamp_says_written(stamp, s->w->seed, from, start + BLOCK_LOG_BYTES))
            return false;
        if (!written_whole(block, (size_t)(lsn - start))) return false;
        lsn = start + BLOCK_LOG_BYTES;
    }
    return true;
}

enum rc journal__verdict(struct journal__walk *w, struct journal__verdict *out)
{
    struct search s = {.w = w, .written_end = w->lsn};
    s.r = w->r; /* Copy the reader for the same log, then give it its own buffers. */
    s.r.fd = -1;
    s.r.base = 0;
    s.r.len = 0;
    s.r.past_bad_heads = true;
    enum rc rc = journal__reader_buffers(&s.r);
    if (rc != RC_OK) return rc;
    look_at_bad(&s);
    search_all(&s);
    struct journal__verdict v = {.torn_bytes = s.written_end - w->lsn};
    if (s.synced > w->lsn)
        v.proof = "a later frame shows that it was synced";
    else if (s.closed)
        v.proof = "a clean stop follows it";
    else if (stamped_through(&s))
        v.proof = "its blocks were written whole";
    else if (meets_gap(s.r.log, w->lsn, end_of_bad(&s)))
        v.proof = "a file is missing or cut short";
    v.damage = v.proof != NULL;
    rc = s.r.rc;
    journal__reader_close(&s.r);
    if (rc == RC_OK) *out = v;
    return rc;
}
