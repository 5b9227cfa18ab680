/* shard/sample/sample.h: generates sample data as ordinary commands, for `moonctl demo` and the console. The work is split into
 * short steps that keep no state, so the caller can show progress, or run one step for each HTTP request. It runs on the caller's
 * thread and waits for replies, so a shard must not call it. */
#ifndef MOON_SAMPLE_SAMPLE_H
#define MOON_SAMPLE_SAMPLE_H

#include "shard/base/buf.h"
#include "shard/resp/value.h"

#define SAMPLE_KEYS_MAX 1000000u
#define SAMPLE_VECTORS_MAX 50000u
#define SAMPLE_NODES_MAX 10000u

struct sample_sizes {
    uint32_t keys, vectors, nodes;
};
#define SAMPLE_DEFAULT_SIZES ((struct sample_sizes){.keys = 2000, .vectors = 5000, .nodes = 1000})

struct sample {
    struct sample_sizes sizes;
    bool removes; /* Delete the sample. The sizes are then read from the database. */
    /* Queues a command for the node that owns `key`. */
    void (*send)(struct sample *s, struct bytes key, const struct bytes *argv, uint32_t argc);
    /* Waits for the reply to the oldest unanswered command. Returns false if the connection has failed. */
    bool (*receive)(struct sample *s, struct resp_value *out);

    /* sample_run() sets the following. */
    uint32_t steps;    /* The number of steps in all. */
    const char *doing; /* What the step did, for a progress line. */
    char why[400];     /* The reason for SAMPLE_CONFLICT or SAMPLE_ERROR. */
    uint32_t unanswered;
};

enum sample_result {
    SAMPLE_OK,
    SAMPLE_CONFLICT, /* A name is taken, or there is no sample to remove. Nothing was changed. */
    SAMPLE_ERROR,    /* The server answered a command with an error. */
    SAMPLE_BROKEN,   /* receive() has failed. */
};
/* Runs one step. Call it with 0, then with each further number below s->steps. The first steps only check that no key of the
 * sample exists. A step past the end does nothing. */
enum sample_result sample_run(struct sample *s, uint32_t step);

#endif
