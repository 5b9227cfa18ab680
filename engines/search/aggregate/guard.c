#include "engines/search/aggregate/guard.h"

#include "engines/paced/paced.h"
#include "engines/search/question.h"
#include "shard/base/arena_steps.h"

#define MUCH_BYTES (4u << 20)
#define COPY_STEP 2048u
#define STEPS_AT_ONCE 1024u /* guard_step() reads the clock once in this many calls. */

void guard_fail(struct guard *g, const char *why)
{
    if (g->why == NULL) g->why = why;
    if (g->exit != NULL) _longjmp(*g->exit, 1);
}

static void grows(struct arena_meter *m, size_t more)
{
    struct guard *g = container_of(m, struct guard, meter);
    if (!work_memory_resize(&g->memory, m->bytes + g->scratch.cap + more))
        guard_fail(g, ERR_BUDGET);
}

void guard_init(struct guard *g, struct bytes index)
{
    *g = (struct guard){
        .meter.grows = grows, .memory = work_memory_for(index), .scratch.tag = MEM_EXEC};
}

void guard_free(struct guard *g)
{
    buf_free(&g->scratch);
    work_memory_release(&g->memory);
}

void guard_set_timeout(struct guard *g, uint32_t ms)
{
    g->end_ns = ms == 0 ? 0 : clock_mono_ns(&clock_real) + ms * UINT64_C(1000000);
}

bool guard_run(struct guard *g, void (*work)(void *arg), void *arg)
{
    jmp_buf exit;
    assert(g->exit == NULL);
    if (g->why != NULL) return false;
    if (_setjmp(exit) == 0) {
        g->exit = &exit;
        work(arg);
    }
    g->exit = NULL;
    return g->why == NULL;
}

jmp_buf *guard_suspend(struct guard *g)
{
    jmp_buf *exit = g->exit;
    g->exit = NULL;
    return exit;
}

void guard_resume(struct guard *g, jmp_buf *exit)
{
    g->exit = exit;
    if (g->why != NULL) guard_fail(g, g->why);
}

struct guard *guard_of(const struct arena *arena)
{
    return arena->meter != NULL ? container_of(arena->meter, struct guard, meter) : NULL;
}

void guard_step(const struct arena *arena)
{
    struct guard *g = guard_of(arena);
    pace();
    if (g == NULL || ++g->steps % STEPS_AT_ONCE != 0) return;
    if (pace_is_cancelled()) guard_fail(g, ERR_CANCELLED);
    if (g->end_ns != 0 && clock_mono_ns(&clock_real) >= g->end_ns) guard_fail(g, ERR_LATE);
}

void guard_expect(const struct arena *arena, size_t bytes)
{
    if (arena->meter != NULL && bytes >= WORK_STEP_BYTES) grows(arena->meter, bytes);
}

bool guard_holds_much(const struct guard *g)
{
    return g->meter.bytes > MUCH_BYTES;
}

void guard_empty(struct arena *arena)
{
    size_t bytes;
    for (void *block; (block = arena_last_block(arena, &bytes)) != NULL; pace()) {
        paced_discard(block, bytes);
        arena_free_step(arena);
    }
}

void *guard_copy(struct arena *arena, const void *from, size_t bytes, size_t room)
{
    uint8_t *to = arena_alloc(arena, room);
    for (size_t at = 0; at < bytes; at += COPY_STEP, pace()) {
        size_t len = bytes - at < COPY_STEP ? bytes - at : COPY_STEP;
        from != NULL ? memcpy(to + at, (const uint8_t *)from + at, len) : memset(to + at, 0, len);
    }
    return to;
}
