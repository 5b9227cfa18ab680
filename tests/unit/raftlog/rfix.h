/* tests/unit/raftlog/rfix.h: a Raft member's files on a simulated disk. It has the script that
 * wrote the fixtures in tests/fixtures/raftlog-v1, and it prints as text what a start reads from
 * such files. */
#ifndef MOON_TESTS_RFIX_H
#define MOON_TESTS_RFIX_H

#include "raftlog/store_priv.h"
#include "tests/sim/io_sim.h"

#define RFIX_DIR "/raft"
#define RFIX_FILES_MAX 16u

struct rfile {
    char name[64];
    struct buf bytes;
};
struct rfiles {
    struct rfile at[RFIX_FILES_MAX];
    uint32_t count;
};
struct rworld {
    struct io_sim *sim;
    struct io *io;
    struct store_ids ids;
};

void rworld_open(struct rworld *w, uint64_t seed);
void rworld_free(struct rworld *w);
/* Runs the script: two segments, a truncation, two snapshots, a clean end. */
void rfix_script(struct rworld *w);
/* Reads the files from the simulated disk. */
void rfix_read(struct rworld *w, struct rfiles *out);
/* Loads the files from the source tree. */
void rfix_load(const char *folder, struct rfiles *out);
/* Saves the files into the source tree. */
void rfix_save(const char *folder, const struct rfiles *f);
/* Writes the files to the simulated disk. */
void rfix_place(struct rworld *w, const struct rfiles *f);
void rfiles_free(struct rfiles *f);
/* Starts a member on the files of the simulated disk. On RC_OK, `out` gets their contents as text;
 * otherwise it gets the reason for the failure. */
enum rc rfix_start(struct rworld *w, struct buf *out);

/* A state machine for tests. It keeps an order-dependent checksum of all entries that it has
 * applied. */
struct rmachine {
    uint64_t sum, count, last_index;
};
uint32_t rmachine_apply(void *ctx, uint64_t index, struct bytes payload);
void rmachine_save(void *ctx, struct buf *out);
enum rc rmachine_restore(void *ctx, uint64_t index, struct bytes saved);

/* Each of these functions runs one store operation to completion. */
void rfix_append(struct rworld *w, struct store *s, uint64_t index, uint64_t term, uint32_t count,
                 size_t bytes);
void rfix_run(struct rworld *w, struct store *s, struct store_op *op);

#endif
