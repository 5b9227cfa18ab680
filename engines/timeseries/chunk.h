/* engines/timeseries/chunk.h: a chunk is a run of samples in time order, compressed as in the
 * Gorilla paper (Pelkonen et al., 2015): timestamps as delta-of-delta, and values as the XOR with
 * the previous value. The bit format is Redis's, so one codec serves both memory and RDB files. A
 * raw chunk holds the samples uncompressed. */
#ifndef MOON_TIMESERIES_CHUNK_H
#define MOON_TIMESERIES_CHUNK_H

#include "shard/base/attr.h"
#include "shard/base/bytes.h"

/* Limited because a change in the middle re-encodes the whole chunk on the stack. */
#define CHUNK_SAMPLES_MAX 480u
#define SAMPLE_BYTES_MAX 19u /* The size of a sample in its worst encoding. */
/* Spare bytes after the data, because the encoder writes whole words. */
#define CHUNK_SLACK_BYTES 8u

struct sample {
    int64_t time; /* Never negative. */
    double value;
};

/* The encoder state, against which the next sample is encoded. The first sample of a compressed
 * chunk takes no bits. */
struct coder {
    struct sample last;
    int64_t distance;
    uint32_t count, bits;
    uint8_t leading, trailing;
    bool raw;
};

struct chunk {
    struct sample first;
    struct coder coder;
    uint16_t room; /* The size of `data`. */
    /* The number of additional series that share this chunk. A shared chunk is never modified. */
    uint16_t forks;
    /* Differs from the series' epoch while the running snapshot has not saved this chunk yet. */
    uint32_t epoch;
    uint8_t data[];
};

static inline struct coder coder_new(bool raw)
{
    return (struct coder){.leading = 32, .trailing = 32, .raw = raw};
}
static inline uint32_t coder_bytes(const struct coder *c)
{
    return (c->bits + 7) / 8;
}
/* Encodes one more sample, which must be later than the previous one. `data` must have
 * SAMPLE_BYTES_MAX + CHUNK_SLACK_BYTES free after coder_bytes(). */
void coder_add(struct coder *c, uint8_t *data, struct sample s);

/* Reads samples from bytes that may be damaged. */
struct decoder {
    struct coder coder;
    struct bytes data;
};
struct decoder decoder_new(struct sample first, bool raw, struct bytes data);
/* Returns false if the bytes end too early, or the times do not rise. */
MUST_CHECK bool decoder_take(struct decoder *d, struct sample *out, uint32_t count);
/* Decodes a chunk into `out` and returns the number of samples. It may stop after the first sample
 * that is later than `until`. */
uint32_t chunk_decode(const struct chunk *c, int64_t until,
                      struct sample out[static CHUNK_SAMPLES_MAX]);

#endif
