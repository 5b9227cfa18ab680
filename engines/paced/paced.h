/* engines/paced/paced.h: a long computation that yields to the event loop. It runs on a fiber and
 * calls pace() in its loops, which suspends it when the slice is over. It may only touch memory
 * that no other code changes meanwhile, and it always runs to its end. */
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
/* Returns a large block's pages to the system in steps, because freeing it would do that in one
 * long call. The block's content is lost. */
void paced_discard(void *block, size_t bytes);
/* As mem_resize() to a larger size, but it copies a large block in steps. */
void *paced_grow(enum mem_tag tag, void *block, size_t old_bytes, size_t new_bytes);
/* Makes space for `more` bytes in a large buffer, using paced_grow(). Does nothing for a small
 * buffer, which grows normally on append. */
void paced_room(struct buf *b, size_t more);
/* Returns true if the result is not needed any more. The work may then end early. */
bool pace_is_cancelled(void);

/* For commands that may use engine_ask(). Runs `work`, and then the callback `then`. Long work runs
 * in slices on one shard of this node. As in an engine_join, the client may have disconnected
 * before `then` is called. */
typedef void paced_then(struct call *c, void *arg);
void paced_call(struct call *c, bool is_long, paced_work *work, paced_then *then, void *arg);

#endif
