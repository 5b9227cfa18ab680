/* engines/paced/errand.h: background work of one command, which another shard's thread may do. That lets the reads of one key use
 * several cores. The shard that owns the key is the errand's home. All these functions run on the thread that holds the home. */
#ifndef MOON_PACED_ERRAND_H
#define MOON_PACED_ERRAND_H

#include "shard/engine.h"

struct shard;

struct errand { /* Zero at first, but for these two functions. */
    bool (*step)(struct errand *e, uint32_t budget_us); /* One slice. True: call again. */
    void (*done)(struct errand *e);                     /* At home, after the last slice. */
    struct engine_link link;
    struct engine_state *home, *runner; /* `home` is NULL unless it is under way. */
    uint32_t slices;
    bool is_shared, is_in_step, is_done;
};

/* With `is_shared`, any thread may call `step`, which then must not touch the shard, nor anything that changes meanwhile. */
void errand_begin(struct shard *home, struct errand *e, bool is_shared);
static inline bool errand_is_under_way(const struct errand *e)
{
    return e->home != NULL;
}
/* Neither function is called afterwards. If another thread is in a slice of it, this waits for the end of that slice. */
void errand_cancel(struct errand *e);

/* True if costly reads queue up on this shard and other cores could take some. Each such read that runs inside its command calls
 * errands_note_costly() at its end. */
bool errands_are_wanted(const struct shard *s);
void errands_note_costly(const struct shard *s);

/* ---- hooks of the engine in paced.c */

extern const struct engine paced_engine;

void errands__init(void);
struct engine_state *errands__open(struct engine_host *host);
void errands__close(struct engine_state *e);
bool errands__work(struct engine_state *e, uint32_t budget_us);

#endif
