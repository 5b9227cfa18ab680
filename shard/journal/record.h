/* shard/journal/record.h: the on-disk format of the WAL: file headers, frames, records
 * and block stamps. The functions are pure, so any thread may call them.
 * shard/journal/FORMAT.md draws the format, and tests/fixtures/journal-v1 freezes it.
 * All integers are little-endian. */
#ifndef MOON_JOURNAL_RECORD_H
#define MOON_JOURNAL_RECORD_H

#include "shard/base/attr.h"
#include "shard/base/bytes.h"
#include "shard/base/codec.h"
#include "shard/base/limits.h"
#include "shard/base/rc.h"
#include "shard/journal/journal.h"

#define JOURNAL_FORMAT 1u
#define JOURNAL_FORMAT_CHECKPOINT 2u /* Format of a manifest that lists a checkpoint. */
#define JOURNAL_FORMAT_ENCRYPTED 3u  /* Format of a manifest with encrypted generations. */
#define JOURNAL_FORMAT_TAGS 4u       /* Format of a manifest with tag rules. */
/* The engine whose transactions divide a replay: what any log has before one is applied before what
 * any log has after it. A key may go from one log to another there. */
#define JOURNAL_DIVIDING_ENGINE 15u
#define FRAME_BODY_MAX (FRAME_BYTES_MAX - FRAME_HEAD_BYTES)
/* The number of leading frame header bytes, up to and including the epoch, that encryption
 * authenticates along with the body. */
#define FRAME_ABOUT_BYTES 32u
/* Each block of a file holds this many log bytes, followed by a 4-byte stamp. */
#define BLOCK_LOG_BYTES (BLOCK_BYTES - 4u)
/* Largest size of a record header: length 10, flags 1, opcode 5, slot 2, db 1, engine 1, txid 8,
 * shards 10. */
#define RECORD_HEAD_BYTES_MAX 38u

/* ---- A segment file is one header block followed by blocks of log data. */
struct journal_file_head {
    uint8_t cluster_id[16];
    uint8_t node_id[20];
    uint16_t log, logs;
    uint32_t generation;
    uint64_t epoch;
    uint64_t lsn;        /* LSN of the first log byte in this file. */
    uint64_t file_bytes; /* Planned size, including the header block. A multiple of BLOCK_BYTES. */
    int64_t created_us;
    bool prewritten; /* The blocks were zeroed in advance and are written with O_DIRECT. */
};
void journal_file_head_encode(uint8_t out[static BLOCK_BYTES], const struct journal_file_head *h);
/* Returns RC_CORRUPT if the block is not an intact header, or RC_UNSUPPORTED for a newer format. */
MUST_CHECK enum rc journal_file_head_decode(const uint8_t in[static BLOCK_BYTES],
                                            struct journal_file_head *out);

/* These two functions return how many log bytes fit in a file of file_bytes, and the file offset of
 * the i-th log byte. */
static inline uint64_t journal_file_capacity(uint64_t file_bytes)
{
    uint64_t body = file_bytes < BLOCK_BYTES ? 0 : file_bytes - BLOCK_BYTES;
    uint64_t rest = body % BLOCK_BYTES;
    return body / BLOCK_BYTES * BLOCK_LOG_BYTES + (rest < BLOCK_LOG_BYTES ? rest : BLOCK_LOG_BYTES);
}
static inline uint64_t journal_file_offset(uint64_t i)
{
    return BLOCK_BYTES + i / BLOCK_LOG_BYTES * BLOCK_BYTES + i % BLOCK_LOG_BYTES;
}

/* ---- The checksum chain: each frame's checksum is seeded with that of the preceding frame, and
 * the first frame's with journal_seed(). A block's stamp is the LSN of the frame that filled it,
 * XORed with the same seed so that zeros do not look like a stamp. */
uint32_t journal_seed(const uint8_t cluster_id[static 16], const uint8_t node_id[static 20],
                      uint32_t generation, uint16_t log);
static inline uint32_t journal_stamp(uint64_t frame_lsn, uint32_t seed)
{
    return (uint32_t)frame_lsn ^ seed;
}
/* Returns true if `stamp` shows that its block, which ends at LSN block_end, was filled by a
 * frame that begins at or after `from`. */
bool journal_stamp_says_written(uint32_t stamp, uint32_t seed, uint64_t from, uint64_t block_end);

/* ---- Frames. A record group too large for one frame is stored in a chain of frames. */
enum journal_frame_flag {
    /* The frame begins a chain of frames. A single frame is both first and last. */
    FRAME_FIRST = 1,
    FRAME_LAST = 2,      /* The frame ends a chain of frames. */
    FRAME_CLOSED = 4,    /* Marks a clean shutdown: all earlier data is on disk. It has no body. */
    FRAME_ENCRYPTED = 8, /* The body is cipher header, ciphertext and tag (shard/rt/cipher.h). */
};
struct journal_frame_head {
    uint8_t flags;
    uint16_t log;
    uint32_t generation;
    uint32_t count;  /* Number of records that begin in the body. */
    uint32_t length; /* Size of the body in bytes. */
    uint32_t crc;
    uint64_t lsn, epoch;
    int64_t hlc_us;  /* Timestamp, never earlier than that of the preceding frame. */
    uint64_t synced; /* Everything below this LSN was on disk when the frame was built. */
    uint64_t cut;    /* This log's component of the durable cut known at that time; ≤ synced. */
};
void journal_frame_encode(uint8_t out[static FRAME_HEAD_BYTES], const struct journal_frame_head *h);
/* Returns false if no frame header of this format begins here. Does not verify the checksum. */
MUST_CHECK bool journal_frame_decode(const uint8_t in[static FRAME_HEAD_BYTES],
                                     struct journal_frame_head *out);
/* Computes the checksum of a frame's header and body, except the header's last 4 bytes, which
 * store it. */
uint32_t journal_frame_crc(uint32_t previous, const uint8_t *frame, uint32_t length);
extern const uint8_t journal_frame_magic[4];
/* Fills in the header fields that are known only at the end of the event-loop iteration, and the
 * checksum. Returns the checksum. */
uint32_t journal_frame_seal(uint8_t *frame, int64_t hlc_us, uint64_t synced, uint64_t cut,
                            uint32_t previous);
static inline uint8_t journal_frame_flags(const uint8_t *frame)
{
    return frame[5];
}
static inline uint32_t journal_frame_length(const uint8_t *frame)
{
    uint32_t v;
    memcpy(&v, frame + 56, sizeof v);
    return v;
}

/* ---- Records. */
enum journal_record_flag {
    RECORD_DB = 1,     /* A database number other than 0 follows. */
    RECORD_ENGINE = 2, /* An engine other than the keyspace follows; the opcode is that engine's. */
    RECORD_TX = 4,     /* A txid and a shard mask follow. */
    RECORD_JOINED = 8, /* The record is in the same group as the preceding one. */
};
struct journal_record_raw {
    uint64_t txid, shards_mask;
    uint32_t opcode;
    uint16_t slot;
    uint8_t flags, db, engine;
    struct bytes args; /* The arguments, still encoded. Borrowed from the input. */
    size_t bytes;      /* Size of the whole record, including its length field. */
};
/* Returns RC_AGAIN if the record does not end within `n` bytes, or RC_CORRUPT if it is
 * malformed. */
MUST_CHECK enum rc journal_record_decode(const uint8_t *p, size_t n,
                                         struct journal_record_raw *out);
/* Takes the next argument off *args. Returns false at the end, or on malformed input, in which
 * case *args is not empty. */
MUST_CHECK bool journal_record_arg(struct bytes *args, struct bytes *out);

/* Returns the size of a record without its length field. This is the first step of encoding. */
size_t journal_record_size(const struct journal_head *h, const struct bytes *args, uint32_t argc);
/* Writes the record header into `out`, which has RECORD_HEAD_BYTES_MAX bytes. Returns the bytes
 * used. */
size_t journal_record_encode_head(uint8_t *out, const struct journal_head *h, bool joined,
                                  size_t size);

#endif
