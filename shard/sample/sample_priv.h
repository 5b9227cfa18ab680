/* shard/sample/sample_priv.h: the data sets that sample.c checks, writes and removes, and the helpers that they share. */
#ifndef MOON_SAMPLE_SAMPLE_PRIV_H
#define MOON_SAMPLE_SAMPLE_PRIV_H

#include "shard/base/rng.h"
#include "shard/sample/sample.h"

#define SAMPLE_INDEX "demo:articles"
#define SAMPLE_VECTOR_SET "demo:similar"
#define SAMPLE_GRAPH "demo:people"
#define SAMPLE_QUEUE "demo:orders"
#define SAMPLE_NAME_BYTES 64

/* Sends a command that is given as one line, with '|' between its arguments. argv[key_at] decides the node. If `blob` is not
 * empty, it replaces the argument "?". */
void sample__send(struct sample *s, uint32_t key_at, struct bytes blob, const char *fmt, ...)
    PRINTF_LIKE(4, 5);
#define SAMPLE_SEND(s, ...) sample__send(s, 1, BYTES_LIT(""), __VA_ARGS__)

/* Returns a generator that depends only on its arguments. */
struct rng sample__rng(uint32_t kind, uint32_t n);
#define SAMPLE_PICK(rng, list) ((list)[rng_below(rng, COUNT_OF(list))])

/* The *_name functions give the key of item n. The *_write functions send the items from `first` up to, not including, `end`. */
void sample__key_name(uint32_t n, char out[static SAMPLE_NAME_BYTES]);
void sample__keys_write(struct sample *s, uint32_t first, uint32_t end);
void sample__queue_write(struct sample *s, uint32_t first, uint32_t end);
void sample__article_name(uint32_t n, char out[static SAMPLE_NAME_BYTES]);
void sample__index_write(struct sample *s, uint32_t first, uint32_t end);
void sample__articles_write(struct sample *s, uint32_t first, uint32_t end);
void sample__people_write(struct sample *s, uint32_t first, uint32_t end);

/* Picks a random first and last name. */
void sample__person(struct rng *rng, char out[static SAMPLE_NAME_BYTES]);
#define SAMPLE_CITIES 12u
extern const struct sample_city {
    const char *name;
    double longitude, latitude;
} sample__cities[SAMPLE_CITIES];

#endif
