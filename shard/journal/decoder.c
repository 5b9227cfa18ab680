/* shard/journal/decoder.c: decodes frames into WAL records on the caller's thread. The caller
 * pulls records one by one, so it can wait between them. A chain of frames is buffered until it
 * is complete, including the records that precede the group in its first frame. Every resume
 * position is therefore the start of a frame. */
#include "shard/journal/decoder.h"

#include <inttypes.h>

#include "shard/base/assert.h"
#include "shard/journal/journal_priv.h"
#include "shard/rt/cipher.h"

struct log_decoder {
    struct log_pos at; /* Position of the next frame. */
    /* All records before this position have been returned or are buffered in `records`. */
    struct log_pos whole;
    uint64_t end;
    struct bytes frames; /* Frames supplied but not yet decoded. */
    struct buf chain;    /* Bodies of a chain of frames whose last frame has not arrived. */
    bool chained;
    struct bytes records; /* Records of complete groups, not yet returned. */
    /* LSN of records.data[0], valid while that byte is in the first frame of its chain. */
    uint64_t records_lsn;
    uint64_t frame_lsn; /* LSN of the chain's first frame. */
    int64_t hlc_us;
    struct journal__args args;
    uint64_t first_lsn; /* LSN of the first record in the chain's first frame. */
    struct cipher *cipher;
    struct buf plain;
    const char *what; /* Set to the reason once the decoder has failed permanently. */
};

enum rc log_decoder_open(const struct log_pos *from, uint64_t end, struct log_decoder **out)
{
    struct log_decoder *d = mem_try_zalloc(MEM_JOURNAL, sizeof *d);
    if (d == NULL) return RC_NOMEM;
    d->at = *from;
    d->whole = *from;
    d->end = end;
    buf_init(&d->chain, MEM_JOURNAL);
    buf_init(&d->plain, MEM_JOURNAL);
    *out = d;
    return RC_OK;
}

void log_decoder_close(struct log_decoder *d)
{
    buf_free(&d->chain);
    buf_free(&d->plain);
    cipher_free(d->cipher);
    journal__args_free(&d->args);
    mem_free(MEM_JOURNAL, d, sizeof *d);
}

size_t log_decoder_bytes(const struct log_decoder *d)
{
    return d->chain.cap + d->plain.cap + d->args.cap * sizeof(struct bytes);
}

void log_decoder_give(struct log_decoder *d, struct bytes frames)
{
    assert(d->frames.len == 0);
    d->frames = frames;
}

struct log_pos log_decoder_pos(const struct log_decoder *d)
{
    struct log_pos at = d->whole;
    if (at.lsn > d->end) at.lsn = d->end; /* `end` may be inside the last frame. */
    return at;
}

static enum rc nonsense(struct log_decoder *d, const char *what)
{
    d->what = what;
    return RC_CORRUPT;
}

static enum rc check_frame(struct log_decoder *d, struct journal_frame_head *h)
{
    const struct bytes f = d->frames;
    if (f.len < FRAME_HEAD_BYTES || !journal_frame_decode(f.data, h))
        return nonsense(d, "no frame");
    if (h->lsn != d->at.lsn || h->generation != d->at.generation || h->log != d->at.log)
        return nonsense(d, "a frame from another position");
    if (h->length > f.len - FRAME_HEAD_BYTES) return nonsense(d, "a truncated frame");
    if (d->at.chain != 0 && journal_frame_crc(d->at.chain, f.data, h->length) != h->crc)
        return nonsense(d, "a frame with a wrong checksum");
    if (((h->flags & FRAME_FIRST) != 0) == d->chained)
        return nonsense(d, "a frame whose first/last flags do not match the previous frame");
    return RC_OK;
}

/* Consumes one frame. The records of a chain become available with its last frame, or with the
 * frame that reaches `end`. */
static enum rc take_frame(struct log_decoder *d)
{
    struct journal_frame_head h;
    enum rc rc = check_frame(d, &h);
    if (rc != RC_OK) return rc;
    struct bytes body = bytes_view(d->frames.data + FRAME_HEAD_BYTES, h.length);
    rc = journal__frame_open(d->frames.data, &h, &d->cipher, &d->plain, &body, &d->what);
    if (rc != RC_OK) return rc == RC_INVALID ? RC_CORRUPT : rc;
    bool first = (h.flags & FRAME_FIRST) != 0;
    bool last = (h.flags & FRAME_LAST) != 0 || h.lsn + FRAME_HEAD_BYTES + h.length >= d->end;
    if (!(first && last)) {
        if (!buf_try_room(&d->chain, body.len)) return RC_NOMEM;
        buf_add_bytes(&d->chain, body);
        body = buf_bytes(&d->chain);
    }
    if (first) {
        d->frame_lsn = h.lsn;
        d->first_lsn =
            h.lsn + FRAME_HEAD_BYTES + ((h.flags & FRAME_ENCRYPTED) != 0 ? CIPHER_HEAD_BYTES : 0);
        d->records_lsn = d->first_lsn;
        d->hlc_us = h.hlc_us;
    }
    d->chained = !last;
    d->at.lsn += FRAME_HEAD_BYTES + h.length;
    d->at.chain = h.crc;
    d->frames = bytes_view(d->frames.data + FRAME_HEAD_BYTES + h.length,
                           d->frames.len - FRAME_HEAD_BYTES - h.length);
    if (last) d->records = body;
    return RC_OK;
}

/* Returns true if the next record, and so every later one, is past the end. A group that is
 * first in its frame has the frame's LSN. */
static bool is_beyond(const struct log_decoder *d)
{
    return (d->records_lsn == d->first_lsn ? d->frame_lsn : d->records_lsn) >= d->end;
}

static enum rc take_record(struct log_decoder *d, struct journal_record *out)
{
    struct journal_record_raw raw;
    uint32_t argc = 0;
    if (journal_record_decode(d->records.data, d->records.len, &raw) != RC_OK)
        return nonsense(d, "a malformed record");
    enum rc rc = journal__args_decode(&d->args, raw.args, &argc);
    if (rc == RC_CORRUPT) return nonsense(d, "a record with a malformed argument");
    if (rc != RC_OK) return rc;
    *out = (struct journal_record){.lsn = d->frame_lsn,
                                   .txid = raw.txid,
                                   .shards_mask = raw.shards_mask,
                                   .args = d->args.at,
                                   .argc = argc,
                                   .opcode = raw.opcode,
                                   .slot = raw.slot,
                                   .db = raw.db,
                                   .engine = raw.engine,
                                   .joined = (raw.flags & RECORD_JOINED) != 0,
                                   .log = d->at.log,
                                   .logs = d->at.logs,
                                   .wall_ms = d->hlc_us / 1000};
    d->records = bytes_view(d->records.data + raw.bytes, d->records.len - raw.bytes);
    d->records_lsn += raw.bytes;
    return RC_OK;
}

enum rc log_decoder_next(struct log_decoder *d, struct journal_record *out, struct buf *why)
{
    enum rc rc = d->what == NULL ? RC_OK : RC_CORRUPT;
    while (rc == RC_OK && d->records.len == 0) {
        if (!d->chained) {
            d->whole = d->at;
            d->chain.len = 0;
            buf_shrink(&d->chain, FRAME_BYTES_MAX);
        }
        if (d->frames.len == 0) return RC_AGAIN;
        rc = take_frame(d);
        if (rc == RC_OK && d->records.len > 0 && is_beyond(d)) d->records.len = 0;
    }
    if (rc == RC_OK) rc = take_record(d, out);
    if (rc == RC_OK && d->records.len > 0 && is_beyond(d)) d->records.len = 0;
    if (rc == RC_CORRUPT)
        buf_addf(why, "generation %" PRIu64 " log %u at %" PRIu64 ": %s", d->at.generation,
                 d->at.log, d->at.lsn, d->what);
    return rc;
}
