/* shard/journal/part_record.h: the record that a primary stores for its part of a transaction across
 * nodes, as readers of the WAL see it. node/cluster/across writes it as a reserved key
 * (shard/db/reserved.h), and docs/internals/formats/README.md has its bytes. Any thread may call
 * these functions. */
#ifndef MOON_JOURNAL_PART_RECORD_H
#define MOON_JOURNAL_PART_RECORD_H

#include "shard/base/bytes.h"

#define PART_RECORD_VERSION 1u
#define PART_ID_BYTES 16u

enum part_stage {
    PART_NAMED,    /* No record has this stage. Another part's record names the part as a writer. */
    PART_PREPARED, /* The record holds the part's writes, which are not applied yet. */
    /* A record of these stages is logged in one atomic group with the part's writes. */
    PART_DECIDED, /* The part is the home, whose record commits the transaction. */
    PART_APPLIED,
};
struct part_record {
    uint8_t id[PART_ID_BYTES]; /* The id of the transaction. */
    enum part_stage stage;
    /* Slots, as uint16_t, one for each part that writes. The home's is first, but the home's own
     * record leaves it out. */
    struct bytes peers;
    struct bytes effects;
};

/* Reads a reserved key and its value. Returns false if they are not the record of a part. */
static inline bool part_record_of(struct bytes name, struct bytes value, struct part_record *out)
{
    const size_t head = 2 + sizeof(uint32_t);
    uint32_t len;
    if (name.len < PART_ID_BYTES || value.len < head || value.data[0] != PART_RECORD_VERSION ||
        value.data[1] < PART_PREPARED || value.data[1] > PART_APPLIED)
        return false;
    memcpy(&len, value.data + 2, sizeof len);
    if (len < sizeof(uint16_t) || len > value.len - head) return false;
    memcpy(out->id, name.data + name.len - PART_ID_BYTES, PART_ID_BYTES);
    out->stage = (enum part_stage)value.data[1];
    out->peers = bytes_view(value.data + head, len);
    out->effects = bytes_view(value.data + head + len, value.len - head - len);
    return true;
}

/* Returns the number of parts that write. */
static inline uint32_t part_record_writers(const struct part_record *r)
{
    return (uint32_t)(r->peers.len / sizeof(uint16_t)) + (r->stage == PART_DECIDED);
}

/* An entry of the file PART_STEPS_FILE, in which `moon --list-commits-since` tells `moonctl restore`
 * when each part reached each stage. */
#define PART_STEPS_FILE "commits"
struct part_step {
    uint8_t id[PART_ID_BYTES];
    int64_t stamp_us; /* The WAL's timestamp of the record, or 0 if the checkpoint has it. */
    uint16_t slot;    /* The slot that names the part. */
    uint16_t stage;   /* An enum part_stage. */
    uint32_t unused;
};

#endif
