/* engines/paced/paced.h: a long computation that lets the event loop in. It runs on a fiber and calls pace() in its loops, which
 * suspends it when the slice is over. It may only touch memory that nobody else changes meanwhile, and always runs to its end. */
#ifndef MOON_PACED_PACED_H
#define MOON_PACED_PACED_H

#include "shard/engine.h"

typedef void paced_work(void *arg);

struct paced { /* It starts zeroed, and is zeroed again when the work is done. */
    struct fiber *fiber;
    paced_work *work;
    void *arg;
    uint64_t until;
    uint32_t steps;
    bool done, cancelled;
};

/* Runs `work` until that time of the monotonic clock. Returns true if it must be called again, with
 * the same arguments. */
bool paced_run(struct paced *p, paced_work *work, void *arg, uint64_t until);
static inline bool paced_is_running(const struct paced *p)
{
    return p->fiber != NULL;
}
/* Reports one small step of work. Outside paced_run() it does nothing. */
void pace(void);
/* Gives the pages of a large block back in steps, which freeing it would do in one. What it holds is lost. */
void paced_discard(void *block, size_t bytes);
/* As mem_resize() to a larger size, but it copies a large block in steps. */
void *paced_grow(enum mem_tag tag, void *block, size_t old_bytes, size_t new_bytes);
/* Grows a large buffer that way if it lacks so much room. A small one is left to grow by itself. */
void paced_room(struct buf *b, size_t more);
/* True if nobody wants the result any more. The work may then end early. */
bool pace_is_cancelled(void);

/* For a command that may use engine_ask(): runs `work`, in slices on one shard of this node if it is long, then `then`. By then
 * the client may have gone, as in an engine_join. */
typedef void paced_then(struct call *c, void *arg);
void paced_call(struct call *c, bool is_long, paced_work *work, paced_then *then, void *arg);

#endif
