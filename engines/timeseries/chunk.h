/* engines/timeseries/chunk.h: a run of samples in the order of their times. They are compressed as in the Gorilla paper (Pelkonen et
 * al., 2015): a time by the change of its distance from the last, a value by its XOR with the last. The bits are those of Redis, so
 * one codec serves memory and dumps. A raw chunk holds the samples as they are. */
#ifndef MOON_TIMESERIES_CHUNK_H
#define MOON_TIMESERIES_CHUNK_H

#include "shard/base/attr.h"
#include "shard/base/bytes.h"

#define CHUNK_SAMPLES_MAX                                                                          \
    480u /* A change in the middle encodes the whole chunk again, on the stack. */
#define SAMPLE_BYTES_MAX 19u /* The size of a sample in its worst encoding. */
#define CHUNK_SLACK_BYTES 8u /* The writer stores whole words. */

struct sample {
    int64_t time; /* It is never negative. */
    double value;
};

/* What the next sample is encoded against. The first sample of a compressed chunk takes no bits. */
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
    uint16_t room;  /* The size of `data`. */
    uint16_t forks; /* So many series have it besides the first. It does not change meanwhile. */
    uint32_t epoch; /* It differs from its series' epoch while the frozen version is not saved. */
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
/* `data` has room for SAMPLE_BYTES_MAX and CHUNK_SLACK_BYTES behind coder_bytes(). The sample is later than the last. */
void coder_add(struct coder *c, uint8_t *data, struct sample s);

/* Reads samples from bytes that may be damaged. */
struct decoder {
    struct coder coder;
    struct bytes data;
};
struct decoder decoder_new(struct sample first, bool raw, struct bytes data);
/* Returns false if the bytes end too early, or the times do not rise. */
MUST_CHECK bool decoder_take(struct decoder *d, struct sample *out, uint32_t count);
/* Returns the number of samples. It may stop after the first one that is later than `until`. */
uint32_t chunk_decode(const struct chunk *c, int64_t until,
                      struct sample out[static CHUNK_SAMPLES_MAX]);

#endif
