/* shard/journal/append.c: the WAL's hot path, on the shard's thread. It packs records into
 * frames, and frames into chunks of memory.
 *
 *   oldest chunk          …           newest chunk
 *   │frame│frame│frame│ → │…│ →  │frame│frame│ open frame ⋯ next      limit│
 *         ^written               ^seal_at (later frames wait for journal_end_iteration())
 *
 * A full frame is closed and the next one begins in a new chunk. The two are chained only if
 * this happens inside a record group or inside a record larger than a frame. Checksums,
 * timestamps and positions are filled in once per frame, at the end of the event-loop iteration.
 * When everything is written, the newest chunk is reused from its start, so a busy log stays in
 * the CPU cache. */
#include "shard/base/assert.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/journal/writer_priv.h"

#define SPARE_KEPT 2u
/* A shard's WAL and checkpoint keep up to six chunks. Those are smaller if the process has less than
 * AMPLE_BYTES for each shard. */
#define AMPLE_BYTES (256u << 20)
#define SMALL_CHUNK_BYTES ((256u << 10) - (uint32_t)sizeof(struct journal__chunk))
static_assert(2 * JOURNAL_RESERVE_FAST_MAX < SMALL_CHUNK_BYTES, "one spare chunk covers a grant");
/* A record group begins only where this much space is left, so that the header of its first
 * record is never split between frames. */
#define GROUP_ROOM_MIN (FRAME_HEAD_BYTES + CIPHER_HEAD_BYTES + RECORD_HEAD_BYTES_MAX)

uint64_t journal__lsn(const struct journal *j)
{
    return j->chunk->lsn + (uint64_t)(j->next - j->chunk->data);
}

uint64_t journal_lsn(const struct journal *j)
{
    return journal__lsn(j);
}

/* ---- Managing the chunks of memory that hold frames. */

static size_t block_bytes(const struct journal *j)
{
    return sizeof(struct journal__chunk) + j->chunk_bytes;
}

static void chunk_use(struct journal *j, struct journal__chunk *c, uint64_t lsn)
{
    c->next = NULL;
    c->lsn = lsn;
    c->used = 0;
    j->chunk = c;
    j->next = c->data;
    j->limit = c->data + j->chunk_bytes - (j->cipher != NULL ? CIPHER_TAG_BYTES : 0);
}

void journal__chunks_init(struct journal *j, uint64_t lsn, uint32_t crc)
{
    uint64_t process = memory_budget.process_bytes;
    j->chunk_bytes =
        process != 0 && process / j->logs < AMPLE_BYTES ? SMALL_CHUNK_BYTES : FRAME_BYTES_MAX;
    struct journal__chunk *c = mem_alloc(MEM_JOURNAL, block_bytes(j));
    chunk_use(j, c, lsn);
    j->oldest = c;
    j->seal_chunk = c;
    j->seal_at = c->data;
    j->sealed = lsn;
    j->written = lsn;
    j->written_frames = lsn;
    j->synced = lsn;
    j->synced_bytes = lsn;
    j->sync_goal = lsn;
    j->frame_lsn = lsn;
    j->frame_end = lsn;
    j->frame_chain_lsn = lsn;
    j->frame_is_last = true;
    j->crc = crc;
    j->tx_first = UINT64_MAX;
}

static void list_free(const struct journal *j, struct journal__chunk *c)
{
    while (c != NULL) {
        struct journal__chunk *next = c->next;
        mem_free(MEM_JOURNAL, c, block_bytes(j));
        c = next;
    }
}

void journal__chunks_free(struct journal *j)
{
    list_free(j, j->oldest);
    list_free(j, j->spare);
}

void journal__chunks_trim(struct journal *j)
{
    /* A process near its limit keeps only the chunk that a reservation counts on. */
    uint32_t least = j->background ? 0 : 1;
    while (j->spare_count > SPARE_KEPT ||
           (j->spare_count > least && headroom_is_short(headroom_lately()))) {
        struct journal__chunk *c = j->spare;
        j->spare = c->next;
        j->spare_count--;
        mem_free(MEM_JOURNAL, c, block_bytes(j));
    }
}

static void chunk_give(struct journal *j, struct journal__chunk *c)
{
    c->next = j->spare;
    j->spare = c;
    j->spare_count++;
}

bool journal__overflows(const struct journal *j)
{
    return j->chunk != j->oldest && j->chunk->lsn + j->chunk_bytes > journal__prepared_end(j);
}

/* Switches to a new chunk because the newest one is full. No frame may be open. */
static void chunk_next(struct journal *j)
{
    assert(j->frame == NULL);
    uint64_t lsn = journal__lsn(j);
    struct journal__chunk *full = j->chunk;
    struct journal__chunk *c = j->spare;
    if (c != NULL) {
        j->spare = c->next;
        j->spare_count--;
    } else {
        /* No spare chunk is left, because the caller reserved too little. */
        c = mem_alloc(MEM_JOURNAL, block_bytes(j));
    }
    full->used = (uint32_t)(j->next - full->data);
    full->next = c;
    chunk_use(j, c, lsn);
    j->grant = 0; /* Make the next reservation check the spare chunks again. */
    if (journal__overflows(j) && j->events.on_overflow != NULL)
        j->events.on_overflow(j->events.ctx);
}

void journal__chunks_written(struct journal *j)
{
    assert(j->written <= j->sealed && j->sealed <= journal__lsn(j));
    while (j->oldest != j->chunk && j->oldest->lsn + j->oldest->used <= j->written) {
        struct journal__chunk *c = j->oldest;
        if (j->seal_chunk == c) {
            j->seal_chunk = c->next;
            j->seal_at = c->next->data;
        }
        j->oldest = c->next;
        chunk_give(j, c);
    }
    if (j->written != journal__lsn(j) || j->frame != NULL) return;
    chunk_use(j, j->chunk, j->written);
    j->seal_chunk = j->chunk;
    j->seal_at = j->chunk->data;
}

/* ---- Opening, closing and sealing frames. */

static ptrdiff_t head_bytes(const struct journal *j)
{
    return j->cipher != NULL ? FRAME_HEAD_BYTES + CIPHER_HEAD_BYTES : FRAME_HEAD_BYTES;
}

static uint64_t frame_lsn(const struct journal *j)
{
    return j->chunk->lsn + (uint64_t)(j->frame - j->chunk->data);
}

static void frame_open(struct journal *j)
{
    assert(j->limit - j->next >= head_bytes(j));
    assert_slow(j->frame == NULL);
    j->frame = j->next;
    j->next += head_bytes(j);
    j->frame_records = 0;
}

static void frame_close(struct journal *j, uint8_t flags)
{
    if (!j->chained) {
        flags |= FRAME_FIRST;
        j->chain_lsn = frame_lsn(j);
    }
    if (unlikely(j->cipher != NULL) && (flags & FRAME_CLOSED) != 0) {
        j->next = j->frame + FRAME_HEAD_BYTES;
    } else if (unlikely(j->cipher != NULL)) {
        flags |= FRAME_ENCRYPTED;
        /* `limit` was set to leave space for the authentication tag. */
        j->next += CIPHER_TAG_BYTES;
        if (j->next > j->limit) j->limit = j->next;
    }
    assert(j->frame >= j->chunk->data && j->next <= j->chunk->data + j->chunk_bytes);
    struct journal_frame_head h = {
        .flags = flags,
        .log = j->log,
        .generation = j->generation,
        .count = j->frame_records,
        .length = (uint32_t)(j->next - j->frame - FRAME_HEAD_BYTES),
        .lsn = frame_lsn(j),
        .epoch = j->epoch,
    };
    journal_frame_encode(j->frame, &h);
    j->frame = NULL;
    j->chained = (flags & FRAME_LAST) == 0;
    j->frames++;
    j->records += h.count;
    j->bytes += FRAME_HEAD_BYTES + h.length;
}

/* Returns this log's component of the durable cut, as far as it is known. Without an unfinished
 * cross-shard transaction, that is the synced position. */
static uint64_t known_cut(const struct journal *j)
{
    if (j->tx_first == UINT64_MAX) return j->synced;
    uint64_t cut = j->cut_known < j->tx_first ? j->tx_first : j->cut_known;
    return cut < j->synced ? cut : j->synced;
}

static COLD void encrypt_frame(struct journal *j, uint8_t *frame)
{
    uint8_t *body = frame + FRAME_HEAD_BYTES;
    uint32_t len = journal_frame_length(frame);
    uint64_t lsn = j->seal_chunk->lsn + (uint64_t)(frame - j->seal_chunk->data);
    if ((journal_frame_flags(frame) & FRAME_ENCRYPTED) == 0) return;
    memcpy(body, j->cipher_head, CIPHER_HEAD_BYTES);
    cipher_encrypt(j->cipher, lsn, bytes_view(frame, FRAME_ABOUT_BYTES), body + CIPHER_HEAD_BYTES,
                   len - CIPHER_BYTES, body + len - CIPHER_TAG_BYTES);
}

void journal__seal(struct journal *j, int64_t wall_us)
{
    assert(j->sealed <= journal__lsn(j));
    if (j->frame != NULL) frame_close(j, FRAME_LAST);
    assert(!j->chained);
    if (wall_us > j->hlc_us) j->hlc_us = wall_us;
    uint64_t cut = known_cut(j);
    while (true) {
        uint8_t *end = j->seal_chunk->data + journal__chunk_used(j, j->seal_chunk);
        while (j->seal_at < end) {
            if (unlikely(j->cipher != NULL)) encrypt_frame(j, j->seal_at);
            j->crc = journal_frame_seal(j->seal_at, j->hlc_us, j->synced, cut, j->crc);
            j->seal_at += FRAME_HEAD_BYTES + journal_frame_length(j->seal_at);
        }
        assert(j->seal_at == end);
        if (j->seal_chunk == j->chunk) break;
        j->seal_chunk = j->seal_chunk->next;
        j->seal_at = j->seal_chunk->data;
    }
    j->sealed = journal__lsn(j);
}

void journal__append_closed(struct journal *j)
{
    assert(j->frame == NULL);
    if (j->limit - j->next < head_bytes(j)) chunk_next(j);
    frame_open(j);
    frame_close(j, FRAME_LAST | FRAME_CLOSED);
}

/* ---- Appending records. */

/* Notes that a record with a txid begins at `lsn`, in the open frame. The transaction covers the
 * record's whole group, which may have begun in an earlier frame. */
static void note_tx(struct journal *j, uint64_t lsn)
{
    assert(j->frame != NULL && lsn >= j->tx_last);
    if (j->tx_first == UINT64_MAX) j->tx_first = j->chained ? j->chain_lsn : frame_lsn(j);
    j->tx_last = lsn;
}

/* Copies bytes into the open frame, continuing in chained frames when it is full. */
static void put(struct journal *j, const uint8_t *data, size_t len)
{
    while (len > 0) {
        size_t room = (size_t)(j->limit - j->next);
        if (room == 0) {
            frame_close(j, 0);
            chunk_next(j);
            frame_open(j);
            continue;
        }
        size_t n = len < room ? len : room;
        memcpy(j->next, data, n);
        j->next += n;
        data += n;
        len -= n;
    }
}

static void put_record(struct journal *j, const struct journal_head *head, const struct bytes *args,
                       uint32_t argc, size_t size)
{
    uint8_t small[RECORD_HEAD_BYTES_MAX];
    j->frame_records++;
    if (head->txid != 0) note_tx(j, journal__lsn(j));
    put(j, small, journal_record_encode_head(small, head, j->group_has_records, size));
    for (uint32_t i = 0; i < argc; i++) {
        uint8_t *end = varint_put(small, args[i].len);
        put(j, small, (size_t)(end - small));
        put(j, args[i].data, args[i].len);
    }
}

/* Appends a record that may not fit in the rest of the newest chunk. */
static COLD void append_slow(struct journal *j, const struct journal_head *head,
                             const struct bytes *args, uint32_t argc, size_t size)
{
    size_t whole = size + varint_len(size);
    size_t room = (size_t)(j->limit - j->next);
    if (!j->group_has_records) {
        /* The record is not in a group with the previous one, so move it to a new frame if it fits
         * in one. */
        bool fits_alone = whole + FRAME_HEAD_BYTES + CIPHER_BYTES <= j->chunk_bytes;
        /* An encrypted frame must not be closed inside a group; journal_group_begin() explains
         * why. */
        bool pinned = j->in_group && j->cipher != NULL;
        if (room <= GROUP_ROOM_MIN || (fits_alone && !pinned)) {
            if (j->frame != NULL) frame_close(j, FRAME_LAST);
            chunk_next(j);
        }
    }
    if (j->frame == NULL) {
        if (j->limit - j->next <= head_bytes(j)) chunk_next(j);
        frame_open(j);
    }
    put_record(j, head, args, argc, size);
    /* A chain of frames ends with its record or group; nothing else may follow in it. */
    if (!j->in_group && j->chained) frame_close(j, FRAME_LAST);
}

void journal_append(struct journal *j, const struct journal_head *head, const struct bytes *args,
                    uint32_t argc)
{
    assert_slow(!j->closing && (j->in_group || !j->group_has_records));
    size_t size = journal_record_size(head, args, argc);
    size_t most = size + 10 + FRAME_HEAD_BYTES + CIPHER_HEAD_BYTES;
    if (unlikely((size_t)(j->limit - j->next) < most)) {
        append_slow(j, head, args, argc, size);
        j->group_has_records = j->in_group;
        return;
    }
    if (j->frame == NULL) frame_open(j);
    uint8_t *p = j->next;
    p += journal_record_encode_head(p, head, j->group_has_records, size);
    for (uint32_t i = 0; i < argc; i++) {
        p = varint_put(p, args[i].len);
        if (likely(args[i].len > 0)) memcpy(p, args[i].data, args[i].len);
        p += args[i].len;
    }
    j->next = p;
    assert_slow(j->next <= j->limit);
    j->frame_records++;
    j->group_has_records = j->in_group;
    if (unlikely(head->txid != 0)) note_tx(j, journal__lsn(j) - varint_len(size) - size);
}

/* Begins an atomic group. No chain of frames may end between the LSN that the caller reads now and
 * the group's last record, or the group would count as written too early. Closing an encrypted
 * frame advances the LSN by the size of its authentication tag, so a nearly full frame is closed
 * here rather than inside the group. */
void journal_group_begin(struct journal *j)
{
    assert(!j->in_group);
    if (unlikely(j->cipher != NULL) && j->frame != NULL && j->limit - j->next <= GROUP_ROOM_MIN)
        frame_close(j, FRAME_LAST);
    j->in_group = true;
}

void journal_group_end(struct journal *j)
{
    assert(j->in_group);
    j->in_group = false;
    j->group_has_records = false;
    if (unlikely(j->chained)) frame_close(j, FRAME_LAST);
}

/* ---- Reserving memory before an append. */

static COLD enum rc reserve_slow(struct journal *j, size_t body_bytes)
{
    assert(j->written <= journal__lsn(j));
    if (j->refusing) return j->refuse_rc;
    /* A record that does not fit in the current chunk begins a new one, so up to half of each
     * chunk may be wasted. */
    size_t chunks = body_bytes / ((j->chunk_bytes - FRAME_HEAD_BYTES) / 2) + 1;
    while (j->spare_count < chunks) {
        struct journal__chunk *c = mem_try_alloc(MEM_JOURNAL, block_bytes(j));
        if (c == NULL) return RC_NOMEM;
        chunk_give(j, c);
    }
    j->grant = JOURNAL_RESERVE_FAST_MAX;
    return RC_OK;
}

/* In a small process a log is behind sooner: the unwritten data of all logs together get an eighth of the memory.
 * A process that is short of memory has room for one frame each. */
static COLD bool is_too_much(const struct journal *j, uint64_t unwritten)
{
    uint64_t process = memory_budget.process_bytes;
    return !j->refusing &&
           (unwritten > JOURNAL_BEHIND_BYTES || headroom_is_short(headroom_lately()) ||
            (process != 0 && unwritten * j->logs > process / 8));
}

static bool is_behind(const struct journal *j)
{
    uint64_t unwritten = journal__lsn(j) - j->written;
    return unlikely(unwritten > FRAME_BYTES_MAX) && is_too_much(j, unwritten);
}

bool journal_behind(const struct journal *j)
{
    return is_behind(j) || (unlikely(j->beside != NULL) && is_behind(j->beside));
}

enum rc journal_reserve(struct journal *j, size_t body_bytes)
{
    return likely(body_bytes <= j->grant) ? RC_OK : reserve_slow(j, body_bytes);
}

void journal_cut_known(struct journal *j, uint64_t lsn)
{
    if (lsn <= j->cut_known) return;
    j->cut_known = lsn;
    if (j->tx_first == UINT64_MAX || lsn <= j->tx_first) return;
    j->tx_first = lsn > j->tx_last ? UINT64_MAX : lsn;
}
