/* engines/paced/fiber.c: setcontext() enters a new stack once. Later switches are _longjmp(), which unlike
 * swapcontext() makes no system call. */
#include "engines/paced/fiber.h"

#include <setjmp.h>
#include <sys/mman.h>
#include <ucontext.h>
#include <unistd.h>

#include "shard/base/assert.h"
#include "shard/base/mem.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"

#if defined(__SANITIZE_ADDRESS__) || defined(MOON_FUZZ)
#include <sanitizer/common_interface_defs.h>
#define LEAVING(...) __sanitizer_start_switch_fiber(__VA_ARGS__)
#define ARRIVED(...) __sanitizer_finish_switch_fiber(__VA_ARGS__)
#else
#define LEAVING(...) ((void)0)
#define ARRIVED(...) ((void)0)
#endif

/* ThreadSanitizer must keep a call stack for each fiber, because a fiber may be resumed on another
 * thread. */
#ifdef __SANITIZE_THREAD__
#include <sanitizer/tsan_interface.h>
#define TSAN(statement) statement
#else
#define TSAN(statement) ((void)0)
#endif

/* With _FORTIFY_SOURCE, <setjmp.h> turns _longjmp() into a function that refuses to jump between stacks. */
extern _Noreturn void jump_to_stack(jmp_buf place, int value) __asm__("_longjmp");

/* The stack is only reserved address space; a typical query touches a few pages. It is several
 * times what the worst case needs: PLAN_OPERATORS_MAX nested operators plus an expression of
 * CYPHER_HEIGHT_MAX. */
#define LARGE_STACK_BYTES ((size_t)32 << 20)
/* A script that nests 200 calls of string.gsub, and then JSON or a pattern to its limit, takes
 * 650 KiB, or 1,100 KiB under AddressSanitizer. */
#if defined(MOON_SANITIZE) || !defined(__OPTIMIZE__)
#define SMALL_STACK_BYTES ((size_t)2 << 20)
#else
#define SMALL_STACK_BYTES ((size_t)1 << 20)
#endif
#define IDLE_HEADROOM_STACKS 8u /* Idle stacks leave this many times their size free. */
#define PROBED_PAGES 16u        /* No frame leaves so many pages untouched. */
#define SPARE_PARTS 4u          /* Stacks are spare while this many times their size is free. */
#define SHALLOW_STACK_BYTES ((size_t)2 << 20)
#define GUARD_BYTES ((size_t)64 << 10)

/* The address space that stacks take. Each kind leaves room by its own total, so that a few deep
 * stacks do not keep out the shallow ones. */
static _Atomic size_t of_deep, of_shallow, of_scripts;

struct fiber {
    jmp_buf inside, outside;
    void (*main)(void *arg);
    void *arg, *stack;
    size_t bytes;
    _Atomic size_t *total; /* The total that counts this stack. */
    size_t touched_bytes;  /* How far down from its top the stack is known to be resident. */
    bool started;
    /* For AddressSanitizer. */
    void *inside_frames, *outside_frames;
    const void *outside_stack;
    size_t outside_bytes;
    void *inside_context, *outside_context; /* For ThreadSanitizer. */
};

static _Thread_local struct fiber *starting; /* makecontext() cannot pass pointers. */

static struct fiber *new_of(_Atomic size_t *total, size_t bytes, void (*main)(void *arg), void *arg)
{
    /* Under a limit on address space, the stacks leave as much free as they take. */
    if (!headroom_may_map(*total + bytes)) return NULL;
    void *stack = mmap(NULL, bytes, PROT_READ | PROT_WRITE,
                       MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE | MAP_STACK, -1, 0);
    if (stack == MAP_FAILED) return NULL;
    if (mprotect(stack, GUARD_BYTES, PROT_NONE) != 0) {
        munmap(stack, bytes);
        return NULL;
    }
    *total += bytes;
    madvise(stack, bytes, MADV_NOHUGEPAGE);
    struct fiber *f = mem_alloc(MEM_EXEC, sizeof *f);
    *f = (struct fiber){.main = main, .arg = arg, .stack = stack, .bytes = bytes, .total = total};
    TSAN(f->inside_context = __tsan_create_fiber(0));
    return f;
}

static size_t size_for(size_t bytes)
{
    return (min_u64(bytes, LARGE_STACK_BYTES) + GUARD_BYTES - 1) / GUARD_BYTES * GUARD_BYTES;
}

static _Atomic size_t *total_for(size_t bytes)
{
    return bytes <= SHALLOW_STACK_BYTES ? &of_shallow : &of_deep;
}

struct fiber *fiber_new(void (*main)(void *arg), void *arg, size_t bytes)
{
    bool has_plenty = headroom_may_map(IDLE_HEADROOM_STACKS * (of_deep + LARGE_STACK_BYTES));
    bytes = has_plenty ? LARGE_STACK_BYTES : size_for(bytes);
    /* The reserve is left to shallow stacks and to the heap. */
    if (bytes > SHALLOW_STACK_BYTES && !headroom_may_map(bytes + headroom_reserve())) return NULL;
    return new_of(total_for(bytes), bytes, main, arg);
}

struct fiber *fiber_new_small(void (*main)(void *arg), void *arg)
{
    return new_of(&of_scripts, SMALL_STACK_BYTES, main, arg);
}

bool fiber_has_room_for_small(size_t more)
{
    return headroom_may_map(of_scripts + 2 * more * SMALL_STACK_BYTES);
}

bool fiber_has_spare(size_t bytes)
{
    return headroom_may_map(SPARE_PARTS * (*total_for(bytes) + size_for(bytes)));
}

bool fiber_suffices(const struct fiber *f, size_t bytes)
{
    return f->bytes >= size_for(bytes);
}

bool fiber_may_idle(void)
{
    return headroom_may_map(IDLE_HEADROOM_STACKS * (of_deep + of_shallow + of_scripts));
}

size_t fiber_touched_bytes(struct fiber *f)
{
    size_t page = (size_t)getpagesize(), span = PROBED_PAGES * page;
    uint8_t *top = (uint8_t *)f->stack + f->bytes, resident[PROBED_PAGES];
    while (f->touched_bytes + span <= f->bytes &&
           mincore(top - f->touched_bytes - span, span, resident) == 0) {
        size_t lowest = 0;
        while (lowest < PROBED_PAGES && !(resident[lowest] & 1))
            lowest++;
        if (lowest == PROBED_PAGES) break;
        f->touched_bytes += span - lowest * page;
    }
    return f->touched_bytes;
}

void fiber_free(struct fiber *f)
{
    if (f == NULL) return;
    TSAN(__tsan_destroy_fiber(f->inside_context));
    munmap(f->stack, f->bytes);
    *f->total -= f->bytes;
    mem_free(MEM_EXEC, f, sizeof *f);
}

static void enter(void)
{
    struct fiber *f = starting;
    ARRIVED(NULL, &f->outside_stack, &f->outside_bytes);
    f->main(f->arg);
    assert(false);
}

static COLD __attribute__((no_sanitize_address)) void start(struct fiber *f)
{
    ucontext_t context;
    getcontext(&context);
    context.uc_stack = (stack_t){.ss_sp = f->stack, .ss_size = f->bytes};
    context.uc_link = NULL;
    makecontext(&context, enter, 0);
    f->started = true;
    starting = f;
    setcontext(&context);
}

void fiber_resume(struct fiber *f)
{
    if (_setjmp(f->outside) == 0) {
        LEAVING(&f->outside_frames, f->stack, f->bytes);
        TSAN(f->outside_context = __tsan_get_current_fiber());
        TSAN(__tsan_switch_to_fiber(f->inside_context, 0));
        if (!f->started) start(f);
        jump_to_stack(f->inside, 1);
    }
    ARRIVED(f->outside_frames, NULL, NULL);
}

void fiber_suspend(struct fiber *f)
{
    if (_setjmp(f->inside) == 0) {
        LEAVING(&f->inside_frames, f->outside_stack, f->outside_bytes);
        TSAN(__tsan_switch_to_fiber(f->outside_context, 0));
        jump_to_stack(f->outside, 1);
    }
    ARRIVED(f->inside_frames, &f->outside_stack, &f->outside_bytes);
}
