/* engines/paced/paced.c: runs a command's long work in slices. The command sends all shards of its
 * node a request that holds the address of its job. The first shard that receives it does the work,
 * and the others return nothing. Another node never sends this engine a request. */
#include "engines/paced/paced.h"

#include <stdatomic.h>
#include <sys/mman.h>

#include "engines/engines.h"
#include "engines/paced/fiber.h"
#include "engines/paced/shared_job.h"
#include "shard/base/assert.h"
#include "shard/base/clock.h"

#define STEPS_AT_ONCE 64u        /* pace() reads the clock once in this many calls. */
#define DISCARD_STEP (64u << 10) /* A multiple of every supported page size. */
#define DISCARDED_MIN (4u << 20)
#define COPY_STEP 2048u
#define COPIED_AT_ONCE (STEPS_AT_ONCE * COPY_STEP)

static _Thread_local struct paced *running;

void pace(void)
{
    struct paced *p = running;
    if (p != NULL && ++p->steps % STEPS_AT_ONCE == 0 && clock_mono_ns(&clock_real) >= p->until)
        fiber_suspend(p->fiber);
}

void paced_discard(void *block, size_t bytes)
{
    if (running == NULL || bytes < DISCARDED_MIN) return;
    size_t at = (0 - (uintptr_t)block) % DISCARD_STEP;
    for (; at + DISCARD_STEP <= bytes; at += DISCARD_STEP, pace())
        (void)madvise((uint8_t *)block + at, DISCARD_STEP, MADV_DONTNEED);
}

void *paced_grow(enum mem_tag tag, void *block, size_t old_bytes, size_t new_bytes)
{
    if (running == NULL || old_bytes < COPIED_AT_ONCE)
        return mem_resize(tag, block, old_bytes, new_bytes);
    uint8_t *grown = mem_alloc(tag, new_bytes);
    for (size_t at = 0; at < old_bytes; at += COPY_STEP, pace())
        memcpy(grown + at, (uint8_t *)block + at,
               old_bytes - at < COPY_STEP ? old_bytes - at : COPY_STEP);
    paced_discard(block, old_bytes);
    mem_free(tag, block, old_bytes);
    return grown;
}

void paced_room(struct buf *b, size_t more)
{
    if (b->cap - b->len >= more || b->len < COPIED_AT_ONCE) return;
    size_t cap = mem_good_size(2 * b->cap + more);
    b->data = paced_grow(b->tag, b->data, b->cap, cap);
    b->cap = cap;
}

bool pace_is_cancelled(void)
{
    return running != NULL && running->cancelled;
}

static void fiber_main(void *arg)
{
    struct paced *p = arg;
    p->work(p->arg);
    p->done = true;
    fiber_suspend(p->fiber);
}

bool paced_run(struct paced *p, paced_work *work, void *arg, uint64_t until)
{
    assert(running == NULL);
    if (p->fiber == NULL)
        *p = (struct paced){
            .fiber = fiber_new(fiber_main, p, FIBER_THREAD_BYTES), .work = work, .arg = arg};
    if (p->fiber == NULL) { /* There is no address space for a stack. */
        work(arg);
        return false;
    }
    p->until = until;
    running = p;
    fiber_resume(p->fiber);
    running = NULL;
    if (!p->done) return true;
    fiber_free(p->fiber);
    *p = (struct paced){0};
    return false;
}

/* ---- Running paced work for a command. */

struct job {
    struct paced paced;
    paced_work *work;
    paced_then *then;
    void *arg;
    _Atomic bool taken;
};

static bool answer(struct engine_state *e, struct engine_answer *a, uint32_t budget_us)
{
    struct job *j;
    (void)e;
    assert(a->question.len == sizeof j);
    memcpy(&j, a->question.data, sizeof j);
    if (a->job == NULL && atomic_exchange(&j->taken, true)) return false;
    a->job = j;
    j->paced.cancelled = a->cancelled;
    return paced_run(&j->paced, j->work, j->arg,
                     clock_mono_ns(&clock_real) + budget_us * UINT64_C(1000));
}

const struct engine paced_engine = {.name = "paced",
                                    .id = ENGINE_ID(paced),
                                    .init = shared_jobs__init,
                                    .open = shared_jobs__open,
                                    .close = shared_jobs__close,
                                    .work = shared_jobs__work,
                                    .answer = answer};

static void join(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct job *j = arg;
    (void)parts;
    (void)count;
    j->then(c, j->arg);
    mem_free(MEM_EXEC, j, sizeof *j);
}

void paced_call(struct call *c, bool is_long, paced_work *work, paced_then *then, void *arg)
{
    if (!is_long) {
        work(arg);
        then(c, arg);
        return;
    }
    struct job *j = mem_alloc(MEM_EXEC, sizeof *j);
    *j = (struct job){.work = work, .then = then, .arg = arg};
    engine_ask(c, &paced_engine, bytes_view(&j, sizeof j), join, j);
}
