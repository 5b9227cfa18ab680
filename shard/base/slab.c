/* shard/base/slab.c: blocks of 8 .. SLAB_BYTES_MAX bytes in steps of 8, without a header per block.
 *
 *   chunk, 2 MiB, aligned        run, 64 KiB, aligned: blocks of one size
 *   +--------+-----+-----+--     +-------+-------+-------+-------------------+
 *   | head   |run 1|run 2|       | block | freed | block | never touched yet |
 *   | run 0  |     |     |       +-------+-------+-------+-------------------+
 *   +--------+-----+-----+--             ^ run->free      ^ run->fresh       ^ run->end
 *
 * The descriptors of a chunk's runs are in the chunk's head, one cache line each, and are found
 * from a block's address with two masks. They are not at the start of each run, because descriptors
 * 64 KiB apart would all fall into the same few cache sets, and blocks of 1,024 bytes would waste
 * one in 64.
 *
 * Pages are touched in order and only when blocks on them are handed out, so a class with one block
 * costs one page, however large its run. A chunk never begins as a huge page: that would make 2 MiB
 * resident at the first block, and a page fault that first compacts memory would stall the shard.
 * It becomes one when it is full (memory/huge.h).
 *
 * Each size class keeps a list of its runs that may have free blocks, and allocates from the head.
 * A full head is dropped from the list at the next allocation. The first free into a full run puts
 * it back, after the head. An empty run returns to its chunk at once. Its pages stay resident for
 * reuse until the set has too many such runs (dirty_runs_max). Above that, each retired run costs a
 * madvise() or two, so a mass deletion never stalls in one big purge. Empty chunks are unmapped,
 * except for one.
 *
 * Compaction (compact.h) counts for each class how full its runs are, and picks the emptiest ones
 * whose blocks fit into the others. A picked run is `leaving`: it is in no list, so it gets no new
 * blocks, and its blocks move out when their owners call slab_move().
 *
 * A set belongs to one thread at a time (slab_use). Under sanitizers blocks are plain
 * allocations. */
#include <pthread.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>
#ifdef MOON_SANITIZE
#include <sanitizer/asan_interface.h> /* Without ASan, this header's macros are empty. */
#endif

#include "shard/base/assert.h"
#include "shard/base/compact.h"
#include "shard/base/mem.h"
#include "shard/base/mem_priv.h"
#include "shard/base/memory/huge.h"
#include "shard/base/memory/veto.h"
#include "shard/base/minmax.h"

#define STEP_BYTES 8u
#define CLASS_COUNT (SLAB_BYTES_MAX / STEP_BYTES + 1) /* Class 0 is not used. */
#define RUN_BYTES ((size_t)64 << 10)
#define CHUNK_BYTES ((size_t)2 << 20)
#define CHUNK_RUNS (CHUNK_BYTES / RUN_BYTES)
#define CHUNK_HEAD_BYTES 4096u
#define YOUNG_BYTES_MAX 4096u

static uint32_t class_of(size_t bytes)
{
    return (uint32_t)((bytes + (bytes == 0) + STEP_BYTES - 1) / STEP_BYTES);
}

static _Thread_local struct slab *self __attribute__((tls_model("initial-exec")));
/* A thread without a set creates this one on first use. */
static _Thread_local struct slab *self_private;
static pthread_key_t private_key;
static pthread_once_t private_key_once = PTHREAD_ONCE_INIT;

static bool slab_is_empty(const struct slab *s);

/* Frees a thread's private slab set when the thread ends. The set stays if some of its blocks are
 * still allocated. */
static void private_end(void *set)
{
    struct slab *s = set;
    if (self == s) self = NULL;
    self_private = NULL;
    if (slab_is_empty(s)) slab_delete(s);
}

static void private_key_make(void)
{
    int err = pthread_key_create(&private_key, private_end);
    assert(err == 0);
}

static COLD struct slab *self_make(void)
{
    if (self_private == NULL) {
        pthread_once(&private_key_once, private_key_make);
        self_private = slab_new();
        int err = pthread_setspecific(private_key, self_private);
        assert(err == 0);
    }
    self = self_private;
    return self;
}

struct slab *slab_use(struct slab *s)
{
    struct slab *former = self;
    self = s;
    return former;
}

#ifdef MOON_SANITIZE

struct slab {
    uint64_t blocks;
};

struct slab *slab_new(void)
{
    return mem_zalloc(MEM_BASE, sizeof(struct slab));
}

static bool slab_is_empty(const struct slab *s)
{
    return s->blocks == 0;
}

void slab_delete(struct slab *s)
{
    if (self == s) self = NULL;
    mem_free(MEM_BASE, s, sizeof *s);
}

void slab__purge(void) {}

bool slab_plan_step(void)
{
    return false;
}

bool slab_finish_step(void)
{
    return false;
}

bool slab_sweep_step(void (*each)(void *ctx, void *block, size_t bytes), void *ctx)
{
    (void)each;
    (void)ctx;
    return false;
}

bool slab_release_step(void)
{
    return false;
}

struct slab_run slab_run_of(const void *block)
{
    (void)block;
    return (struct slab_run){.count = 0};
}

bool slab_next_run(struct slab_run *out)
{
    (void)out;
    return false;
}

void slab_vacate(const void *block)
{
    (void)block;
}

static bool may_be_leaving(const void *p)
{
    (void)p;
    return true;
}

static bool is_leaving(const void *p)
{
    (void)p;
    return true;
}

/* In sanitizer builds this poisoned header precedes each block. It holds what a normal build
 * derives from the block's address. */
struct block_head {
    struct slab *owner;
    size_t bytes;
};
static_assert(sizeof(struct block_head) == 16, "blocks keep the alignment of the heap");

/* The sanitizer version: the block is counted as a slab block, but allocated with exactly the
 * requested size, so that overruns are detected. */
static void *block_take(struct slab *s, size_t bytes, bool may_refuse)
{
    if (may_refuse && veto__refuses(MEM_DATA, bytes)) return NULL;
    struct block_head *head = mem__alloc(MEM_DATA, sizeof *head + bytes);
    if (head == NULL) return NULL;
    *head = (struct block_head){.owner = s, .bytes = bytes};
    ASAN_POISON_MEMORY_REGION(head, sizeof *head);
    mem__count(MEM_DATA, -(int64_t)mem_good_size(sizeof *head + bytes));
    mem__count(MEM__SLAB, (int64_t)class_of(bytes) * STEP_BYTES);
    s->blocks++;
    return head + 1;
}

static void block_give(struct slab *s, void *p, size_t bytes)
{
    struct block_head *head = (struct block_head *)p - 1;
    ASAN_UNPOISON_MEMORY_REGION(head, sizeof *head);
    assert(head->owner == s); /* The normal build makes the same check. */
    assert(class_of(head->bytes) == class_of(bytes));
    assert(s->blocks > 0);
    s->blocks--;
    bytes = head->bytes;
    mem__count(MEM_DATA, (int64_t)mem_good_size(sizeof *head + bytes));
    mem__count(MEM__SLAB, -(int64_t)class_of(bytes) * STEP_BYTES);
    mem_free(MEM_DATA, head, sizeof *head + bytes);
}

#else

struct run {
    void *free;     /* The freed blocks, linked through their first word. */
    uint8_t *fresh; /* The blocks from here to `end` were never allocated. */
    uint8_t *end;
    struct slab *owner;
    struct run *prev, *next; /* Links in the size class's list of runs, while the run is in it. */
    uint32_t used;           /* The number of allocated blocks. */
    uint16_t class;
    /* A run that compaction is emptying (`leaving`) counts as `listed`, so that freeing a block
     * does not put it back in the list. */
    bool listed, leaving, swept;
    bool dirty_tail; /* Pages from `fresh` on may be resident from an earlier use. */
};
static_assert(sizeof(struct run) <= 64, "a descriptor is one cache line");

struct chunk {
    struct run runs[CHUNK_RUNS];
    struct chunk *prev, *next;           /* Links in the list of all chunks of the set. */
    struct chunk *open_prev, *open_next; /* Links in the list of chunks that have idle runs. */
    /* A bit for each run that has no blocks and belongs to no class. */
    uint32_t idle;
    uint32_t dirty; /* A bit for each idle run whose pages may be resident. */
};
static_assert(sizeof(struct chunk) <= CHUNK_HEAD_BYTES, "the head is one page");
static_assert(CHUNK_RUNS == 32, "one bit per run in a u32");
#define ALL_IDLE UINT32_MAX

#define PICKED_BITS 16384u
#define FILL_LEVELS 16u
struct class_plan {
    /* The number of runs at each fill level. Once counting is over, it is the number of runs still
     * to be picked for emptying. */
    uint32_t runs[FILL_LEVELS];
    int64_t free_blocks; /* Without those that the blocks of leaving runs will take. */
};

struct slab {
    /* The first run of each size class. It is never NULL: a class without runs points to
     * `nothing`. */
    struct run *heads[CLASS_COUNT];
    struct chunk *chunks;
    struct chunk *open;
    uint32_t used_runs;   /* The number of runs that belong to a class. */
    uint32_t dirty_runs;  /* The number of idle runs whose pages may be resident. */
    uint32_t idle_chunks; /* The number of chunks whose runs are all idle. */
    enum { PLAN_NONE, PLAN_COUNTS, PLAN_PICKS, PLAN_MADE, PLAN_SHOWS, PLAN_ENDS } phase;
    struct chunk *plan_at;           /* The next chunk that the current compaction phase visits. */
    uint32_t sweep_run, sweep_block; /* The sweep's position in the chunk `plan_at`. */
    /* A bit for each run that compaction has picked, indexed by its address. Several runs may share
     * a bit. */
    uint64_t picked[PICKED_BITS / 64];
    /* The run that slab_vacate() is emptying. It is marked `leaving` but is not part of the
     * plan. */
    struct run *vacated;
    struct class_plan *plan; /* The plan for each class, while it is being made. */
};

/* A placeholder for "no run". It has no blocks, so every allocation from it takes the slow path. */
static struct run nothing;

static struct chunk *chunk_of(const void *p)
{
    return (struct chunk *)((uintptr_t)p & ~(uintptr_t)(CHUNK_BYTES - 1));
}

static uint32_t run_index(const void *p)
{
    return (uint32_t)(((uintptr_t)p & (CHUNK_BYTES - 1)) / RUN_BYTES);
}

static uint8_t *run_start(const struct chunk *c, uint32_t index)
{
    return (uint8_t *)(uintptr_t)c + (index == 0 ? CHUNK_HEAD_BYTES : index * RUN_BYTES);
}

/* ---- chunks */

static void *map_aligned(void)
{
    int prot = PROT_READ | PROT_WRITE, flags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE;
    uint8_t *p = mmap(NULL, CHUNK_BYTES, prot, flags, -1, 0);
    if (p == MAP_FAILED) return NULL;
    if (((uintptr_t)p & (CHUNK_BYTES - 1)) != 0) {
        munmap(p, CHUNK_BYTES);
        p = mmap(NULL, CHUNK_BYTES * 2, prot, flags, -1, 0);
        if (p == MAP_FAILED) return NULL;
        size_t before = (0 - (uintptr_t)p) & (CHUNK_BYTES - 1);
        if (before != 0) munmap(p, before);
        munmap(p + before + CHUNK_BYTES, CHUNK_BYTES - before);
        p += before;
    }
    /* A kernel without huge pages refuses this call, which is harmless. */
    if (!huge_pages_come_on_request) (void)madvise(p, CHUNK_BYTES, MADV_NOHUGEPAGE);
    return p;
}

static void open_link(struct slab *s, struct chunk *c)
{
    c->open_prev = NULL;
    c->open_next = s->open;
    if (s->open != NULL) s->open->open_prev = c;
    s->open = c;
}

static void open_unlink(struct slab *s, struct chunk *c)
{
    if (c->open_prev != NULL)
        c->open_prev->open_next = c->open_next;
    else
        s->open = c->open_next;
    if (c->open_next != NULL) c->open_next->open_prev = c->open_prev;
}

static struct chunk *chunk_new(struct slab *s)
{
    struct chunk *c = map_aligned();
    if (c == NULL) return NULL;
    mem__count(MEM__SLAB_MAPPED, CHUNK_BYTES);
    c->idle = ALL_IDLE;
    c->next = s->chunks;
    if (s->chunks != NULL) s->chunks->prev = c;
    s->chunks = c;
    open_link(s, c);
    s->idle_chunks++;
    return c;
}

static void chunk_unmap(struct slab *s, struct chunk *c)
{
    open_unlink(s, c);
    if (s->plan_at == c) {
        s->plan_at = c->next;
        s->sweep_run = s->sweep_block = 0;
    }
    if (c->prev != NULL)
        c->prev->next = c->next;
    else
        s->chunks = c->next;
    if (c->next != NULL) c->next->prev = c->prev;
    s->dirty_runs -= (uint32_t)__builtin_popcount(c->dirty);
    s->idle_chunks--;
    munmap(c, CHUNK_BYTES);
    mem__count(MEM__SLAB_MAPPED, -(int64_t)CHUNK_BYTES);
}

static void run_clean(struct slab *s, struct chunk *c, uint32_t index)
{
    uint8_t *from = run_start(c, index);
    uint8_t *to = (uint8_t *)c + (index + 1) * RUN_BYTES;
    (void)madvise(from, (size_t)(to - from), MADV_DONTNEED);
    c->dirty &= ~(1u << index);
    s->dirty_runs--;
}

/* ---- runs */

/* Takes an idle run, preferably one whose pages are still resident (dirty). run_retire puts the
 * chunks with such runs first in the list. */
static struct run *run_acquire(struct slab *s, uint32_t class)
{
    struct chunk *c = s->open;
    if (c == NULL) c = chunk_new(s);
    if (c == NULL) return NULL;
    assert(c->idle != 0);
    uint32_t index = (uint32_t)__builtin_ctz(c->dirty != 0 ? c->dirty : c->idle);
    if (c->idle == ALL_IDLE) s->idle_chunks--;
    c->idle &= ~(1u << index);
    bool was_dirty = (c->dirty & (1u << index)) != 0;
    if (was_dirty) {
        c->dirty &= ~(1u << index);
        s->dirty_runs--;
    }
    if (c->idle == 0) open_unlink(s, c);

    size_t block_bytes = class * STEP_BYTES;
    uint8_t *start = run_start(c, index);
    size_t room = (size_t)((uint8_t *)c + (index + 1) * RUN_BYTES - start);
    struct run *r = &c->runs[index];
    *r = (struct run){.fresh = start,
                      .end = start + room / block_bytes * block_bytes,
                      .owner = s,
                      .dirty_tail = was_dirty,
                      .class = (uint16_t)class};
    s->used_runs++;
    mem__count(MEM__SLAB_RUNS, RUN_BYTES);
    return r;
}

static void list_unlink(struct slab *s, struct run *r)
{
    assert(r->listed);
    if (r->prev != NULL)
        r->prev->next = r->next;
    else
        s->heads[r->class] = r->next != NULL ? r->next : &nothing;
    if (r->next != NULL) r->next->prev = r->prev;
    r->listed = false;
}

/* Inserts the run after the head of its class's list. The head stays first because its cache lines
 * are warm, and because a run that is emptying should get the chance to empty. */
static void list_link(struct slab *s, struct run *r)
{
    struct run *head = s->heads[r->class];
    assert(!r->listed);
    r->listed = true;
    if (head == &nothing) {
        r->prev = r->next = NULL;
        s->heads[r->class] = r;
        return;
    }
    r->prev = head;
    r->next = head->next;
    if (head->next != NULL) head->next->prev = r;
    head->next = r;
}

/* Returns how many empty runs may keep their pages: 2 MiB, or 3 % of a large set. A workload that
 * frees and allocates should reuse them, because a page fault costs more than a SET. */
static uint32_t dirty_runs_max(const struct slab *s)
{
    return 32 + s->used_runs / 32;
}

static COLD void run_retire(struct slab *s, struct run *r)
{
    struct chunk *c = chunk_of(r);
    uint32_t index = (uint32_t)(r - c->runs);
    if (!r->leaving) list_unlink(s, r);
    if (r == s->vacated) s->vacated = NULL;
    s->used_runs--;
    mem__count(MEM__SLAB_RUNS, -(int64_t)RUN_BYTES);
    if (c->idle != 0) open_unlink(s, c);
    open_link(s, c);
    c->idle |= 1u << index;
    c->dirty |= 1u << index;
    s->dirty_runs++;
    if (c->idle == ALL_IDLE) {
        s->idle_chunks++;
        if (s->idle_chunks > 1) {
            chunk_unmap(s, c);
            return;
        }
    }
    /* Release up to two runs for each one retired, because the limit itself falls as runs are
     * retired. */
    for (int i = 0; i < 2 && c->dirty != 0 && s->dirty_runs > dirty_runs_max(s); i++) {
        run_clean(s, c, (uint32_t)__builtin_ctz(c->dirty));
    }
}

/* Called when a run's last block is freed. The run is retired, unless it heads its class's list and
 * has touched only one page. Otherwise allocating and freeing one block repeatedly would cost a run
 * each time, and one page per class is cheap. */
static COLD void run_emptied(struct slab *s, struct run *r)
{
    const struct chunk *c = chunk_of(r);
    size_t touched_bytes = (size_t)(r->fresh - run_start(c, (uint32_t)(r - c->runs)));
    if (r == s->heads[r->class] && touched_bytes <= YOUNG_BYTES_MAX) return;
    run_retire(s, r);
}

/* ---- The set of slabs. */

struct slab *slab_new(void)
{
    struct slab *s = mem_zalloc(MEM_BASE, sizeof *s);
    for (uint32_t i = 0; i < CLASS_COUNT; i++)
        s->heads[i] = &nothing;
    return s;
}

static uint64_t chunk_live_bytes(const struct chunk *c)
{
    uint64_t sum = 0;
    for (uint32_t busy = ~c->idle; busy != 0; busy &= busy - 1) {
        const struct run *r = &c->runs[__builtin_ctz(busy)];
        sum += (uint64_t)r->used * r->class * STEP_BYTES;
    }
    return sum;
}

static bool slab_is_empty(const struct slab *s)
{
    for (const struct chunk *c = s->chunks; c != NULL; c = c->next) {
        if (chunk_live_bytes(c) != 0) return false;
    }
    return true;
}

void slab_delete(struct slab *s)
{
    if (self == s) self = NULL;
    struct chunk *next;
    for (struct chunk *c = s->chunks; c != NULL; c = next) {
        next = c->next;
        mem__count(MEM__SLAB, -(int64_t)chunk_live_bytes(c));
        munmap(c, CHUNK_BYTES);
        mem__count(MEM__SLAB_MAPPED, -(int64_t)CHUNK_BYTES);
    }
    mem__count(MEM__SLAB_RUNS, -(int64_t)(s->used_runs * RUN_BYTES));
    mem_free(MEM_EXEC, s->plan, CLASS_COUNT * sizeof *s->plan);
    mem_free(MEM_BASE, s, sizeof *s);
}

void slab__purge(void)
{
    struct slab *s = self;
    if (s == NULL) return;
    for (uint32_t i = 0; i < CLASS_COUNT; i++) {
        if (s->heads[i] != &nothing && s->heads[i]->used == 0) run_retire(s, s->heads[i]);
    }
    struct chunk *next;
    for (struct chunk *c = s->open; c != NULL; c = next) {
        next = c->open_next;
        if (c->idle == ALL_IDLE) {
            chunk_unmap(s, c);
            continue;
        }
        while (c->dirty != 0)
            run_clean(s, c, (uint32_t)__builtin_ctz(c->dirty));
    }
}

/* ---- compaction */

static struct slab *self_get(void);

static uint32_t blocks_of(const struct chunk *c, uint32_t index)
{
    return (uint32_t)(c->runs[index].end - run_start(c, index)) /
           (c->runs[index].class * STEP_BYTES);
}

static uint32_t fill_level(const struct chunk *c, uint32_t index)
{
    return c->runs[index].used * FILL_LEVELS / (blocks_of(c, index) + 1);
}

static void count_run(struct slab *s, struct chunk *c, uint32_t index)
{
    struct class_plan *plan = &s->plan[c->runs[index].class];
    if (c->runs[index].leaving) {
        plan->free_blocks -= c->runs[index].used;
        return;
    }
    plan->runs[fill_level(c, index)]++;
    plan->free_blocks += blocks_of(c, index) - c->runs[index].used;
}

/* Decides how many runs of each size class to empty, emptiest first: as many as the class's free
 * blocks add up to. Nearly full runs are skipped, because they need too many moves. */
static void choose_levels(struct slab *s)
{
    for (uint32_t class = 1; class < CLASS_COUNT; class++) {
        struct class_plan *plan = &s->plan[class];
        uint64_t spare =
            (uint64_t)max_i64(plan->free_blocks, 0) / (RUN_BYTES / (class * STEP_BYTES));
        for (uint32_t level = 0; level < FILL_LEVELS; level++) {
            if (level == (mem__is_thrifty ? FILL_LEVELS - 2 : FILL_LEVELS - 1)) spare = 0;
            if (plan->runs[level] > spare) plan->runs[level] = (uint32_t)spare;
            spare -= plan->runs[level];
        }
    }
}

static uint32_t picked_bit(const void *p)
{
    return (uint32_t)((uintptr_t)p / RUN_BYTES % PICKED_BITS);
}

/* Marks the run for emptying if the plan wants it. A run that was once full and is now nearly empty
 * is picked even if it is the last of its class, because a new run touches fewer pages. */
static void pick_run(struct slab *s, struct chunk *c, uint32_t index)
{
    struct run *r = &c->runs[index];
    uint32_t *wanted = &s->plan[r->class].runs[fill_level(c, index)];
    size_t touched = (size_t)(r->fresh - run_start(c, index)),
           live = (size_t)r->used * r->class * STEP_BYTES;
    if (!r->listed || r->leaving || r->used == 0 ||
        (*wanted == 0 && touched < 2 * live + 2 * YOUNG_BYTES_MAX))
        return;
    if (*wanted > 0) --*wanted;
    list_unlink(s, r);
    r->listed = r->leaving = true;
    s->picked[picked_bit(r->end - 1) / 64] |= UINT64_C(1) << picked_bit(r->end - 1) % 64;
}

static bool may_be_leaving(const void *p)
{
    return self_get()->picked[picked_bit(p) / 64] >> picked_bit(p) % 64 & 1;
}

static void keep_run(struct slab *s, struct chunk *c, uint32_t index)
{
    struct run *r = &c->runs[index];
    if (!r->leaving || r == s->vacated) return;
    r->listed = r->leaving = r->swept = false;
    list_link(s, r);
}

struct slab_run slab_run_of(const void *block)
{
    const struct run *r = &chunk_of(block)->runs[run_index(block)];
    uint8_t *first = run_start(chunk_of(block), run_index(block));
    uint32_t bytes = r->class * STEP_BYTES;
    return (struct slab_run){first, (uint32_t)(r->fresh - first) / bytes, r->used, bytes};
}

void slab_vacate(const void *block)
{
    struct slab *s = self_get();
    struct run *r = s->vacated;
    s->vacated = NULL;
    if (r != NULL) keep_run(s, chunk_of(r), (uint32_t)(r - chunk_of(r)->runs));
    if (block == NULL) return;
    r = s->vacated = &chunk_of(block)->runs[run_index(block)];
    if (r->listed && !r->leaving) list_unlink(s, r);
    r->listed = r->leaving = r->swept = true;
}

/* Returns false if there is no further chunk. */
static bool visit_chunk(struct slab *s,
                        void (*visit)(struct slab *s, struct chunk *c, uint32_t index))
{
    struct chunk *c = s->plan_at;
    if (c == NULL) return false;
    s->plan_at = c->next;
    for (uint32_t busy = ~c->idle; busy != 0; busy &= busy - 1)
        visit(s, c, (uint32_t)__builtin_ctz(busy));
    return true;
}

static void drop_plan(struct slab *s)
{
    mem_free(MEM_EXEC, s->plan, CLASS_COUNT * sizeof *s->plan);
    s->plan = NULL;
}

bool slab_plan_step(void)
{
    struct slab *s = self_get();
    if (s->phase == PLAN_MADE || s->phase == PLAN_SHOWS) s->phase = PLAN_NONE;
    assert(s->phase <= PLAN_PICKS);
    if (s->phase != PLAN_NONE && visit_chunk(s, s->phase == PLAN_COUNTS ? count_run : pick_run))
        return true;
    if (s->phase == PLAN_NONE) s->plan = mem_zalloc(MEM_EXEC, CLASS_COUNT * sizeof *s->plan);
    if (s->phase == PLAN_COUNTS) choose_levels(s);
    if (s->phase == PLAN_PICKS) drop_plan(s);
    s->plan_at = s->chunks;
    s->sweep_run = s->sweep_block = 0;
    return ++s->phase != PLAN_MADE;
}

/* Returns the sweep's next block, or NULL when the run is done. The position is looked up on each
 * call, because a move may retire the run and unmap its chunk. */
static void *next_to_sweep(struct slab *s, size_t *bytes_out)
{
    struct chunk *c = s->plan_at;
    struct run *r = &c->runs[s->sweep_run];
    if (!(c->idle >> s->sweep_run & 1) && r->leaving && !r->swept) {
        *bytes_out = r->class * STEP_BYTES;
        uint8_t *block = run_start(c, s->sweep_run) + s->sweep_block++ * *bytes_out;
        if (block < r->fresh) return block;
        r->swept = true;
    }
    s->sweep_block = 0;
    s->sweep_run = (s->sweep_run + 1) % CHUNK_RUNS;
    if (s->sweep_run == 0) s->plan_at = c->next;
    return NULL;
}

bool slab_sweep_step(void (*each)(void *ctx, void *block, size_t bytes), void *ctx)
{
    struct slab *s = self_get();
    size_t bytes;
    assert(s->phase == PLAN_MADE);
    for (uint32_t i = 0; i < 32 && s->plan_at != NULL; i++) {
        void *block = next_to_sweep(s, &bytes);
        if (block != NULL) each(ctx, block, bytes);
    }
    return s->plan_at != NULL;
}

bool slab_next_run(struct slab_run *out)
{
    struct slab *s = self_get();
    if (s->phase == PLAN_MADE) {
        s->phase = PLAN_SHOWS;
        s->plan_at = s->chunks;
        s->sweep_run = 0;
    }
    assert(s->phase == PLAN_SHOWS);
    for (struct chunk *c; (c = s->plan_at) != NULL; s->plan_at = c->next, s->sweep_run = 0)
        while (s->sweep_run < CHUNK_RUNS) {
            uint32_t index = s->sweep_run++;
            if (c->idle >> index & 1) continue;
            *out = slab_run_of(run_start(c, index));
            return true;
        }
    return false;
}

bool slab_finish_step(void)
{
    struct slab *s = self_get();
    if (s->phase != PLAN_ENDS) {
        drop_plan(s);
        s->phase = PLAN_ENDS;
        s->plan_at = s->chunks;
    }
    if (visit_chunk(s, keep_run)) return true;
    s->phase = PLAN_NONE;
    memset(s->picked, 0, sizeof s->picked);
    return false;
}

static bool release_tail(struct run *r)
{
    const uintptr_t page = (uintptr_t)getpagesize();
    if (!r->dirty_tail) return false;
    r->dirty_tail = false;
    uintptr_t from = ((uintptr_t)r->fresh + page - 1) & ~(page - 1),
              to = ((uintptr_t)r->end + page - 1) & ~(page - 1);
    if (from < to) (void)madvise((void *)from, to - from, MADV_DONTNEED);
    return true;
}

bool slab_release_step(void)
{
    struct slab *s = self_get();
    struct chunk *c = s->dirty_runs > 0 ? s->open : NULL;
    while (c != NULL && c->dirty == 0)
        c = c->open_next;
    if (c != NULL) {
        /* Move the chunk to the front of the list, so that the next step finds it at once. */
        open_unlink(s, c);
        open_link(s, c);
        for (uint32_t i = 0; i < 4 && c->dirty != 0; i++)
            run_clean(s, c, (uint32_t)__builtin_ctz(c->dirty));
        return true;
    }
    for (uint32_t class = 1; class < CLASS_COUNT; class++)
        if (release_tail(s->heads[class])) return true;
    return false;
}

/* Returns true if the block should move: its run was picked for emptying, or has lost two thirds of
 * its blocks and is not the run that serves new allocations. */
static bool is_leaving(const void *p)
{
    const struct run *r = &chunk_of(p)->runs[run_index(p)];
    size_t touched = (size_t)(r->fresh - run_start(chunk_of(p), run_index(p)));
    return r->leaving || (r != r->owner->heads[r->class] &&
                          (size_t)r->used * r->class * STEP_BYTES * 3 < touched);
}

/* The slow path, for when the class's first run is full: drops full runs from the list, then finds
 * or creates a run with a free block. */
static struct run *run_insist(struct slab *s, uint32_t class)
{
    mem__release();
    struct run *r = run_acquire(s, class);
    if (r == NULL) mem_die(RUN_BYTES);
    return r;
}

/* Only a new run makes the process grow, so the veto is asked about nothing smaller. */
static COLD void *block_take_slow(struct slab *s, uint32_t class, bool may_refuse)
{
    struct run *r = s->heads[class];
    while (r != &nothing && r->free == NULL && r->fresh == r->end) {
        list_unlink(s, r);
        r = s->heads[class];
    }
    if (r == &nothing) {
        if (may_refuse && veto__refuses(MEM_DATA, RUN_BYTES)) return NULL;
        r = run_acquire(s, class);
        if (r == NULL && veto__is_undoing()) r = run_insist(s, class);
        if (r == NULL) return NULL;
        list_link(s, r);
    }
    r->used++;
    void *p = r->free;
    if (p != NULL) {
        r->free = *(void **)p;
    } else {
        p = r->fresh;
        r->fresh += class * STEP_BYTES;
    }
    mem__count(MEM__SLAB, (int64_t)class * STEP_BYTES);
    return p;
}

HOT_INLINE void *block_take(struct slab *s, size_t bytes, bool may_refuse)
{
    uint32_t class = class_of(bytes);
    struct run *r = s->heads[class];
    void *p = r->free;
    if (likely(p != NULL)) {
        r->free = *(void **)p;
    } else if (likely(r->fresh != r->end)) {
        p = r->fresh;
        r->fresh += class * STEP_BYTES;
    } else {
        return block_take_slow(s, class, may_refuse);
    }
    r->used++;
    mem__count(MEM__SLAB, (int64_t)class * STEP_BYTES);
    return p;
}

HOT_INLINE void block_give(struct slab *s, void *p, size_t bytes)
{
    uint32_t class = class_of(bytes);
    struct run *r = &chunk_of(p)->runs[run_index(p)];
    /* Only a block's owner may free it, because free lists have no lock. Other threads send it back
     * in a message. */
    assert(r->owner == s);
    assert(r->class == class);
    assert(r->used > 0);
    *(void **)p = r->free;
    r->free = p;
    mem__count(MEM__SLAB, -(int64_t)class * STEP_BYTES);
    if (unlikely(!r->listed)) list_link(s, r);
    if (unlikely(--r->used == 0)) run_emptied(s, r);
}

#endif

/* ---- Functions for builds with and without sanitizers. */

static struct slab *self_get(void)
{
    return likely(self != NULL) ? self : self_make();
}

void *slab_try_alloc(size_t bytes)
{
    if (unlikely(bytes > SLAB_BYTES_MAX)) return mem_try_alloc(MEM_DATA, bytes);
    if (unlikely(mem__fault())) return NULL;
    return block_take(self_get(), bytes, true);
}

void *slab_alloc(size_t bytes)
{
    if (unlikely(bytes > SLAB_BYTES_MAX)) return mem_alloc(MEM_DATA, bytes);
    void *p = block_take(self_get(), bytes, false);
    if (unlikely(p == NULL)) mem_die(bytes);
    return p;
}

void slab_free(void *p, size_t bytes)
{
    if (p == NULL) return;
    if (unlikely(bytes > SLAB_BYTES_MAX))
        mem_free(MEM_DATA, p, bytes);
    else
        block_give(self_get(), p, bytes);
}

void *slab_begin_move(void *p, size_t bytes)
{
    if (bytes > SLAB_BYTES_MAX) return mem__begin_move(p, bytes);
    void *to = is_leaving(p) ? block_take(self_get(), bytes, false) : NULL;
    mem_moved.left_alone += to == NULL;
    if (to == NULL) return NULL;
    mem_moved.blocks++;
    mem_moved.bytes += bytes;
    return memcpy(to, p, bytes);
}

void slab_end_move(void *p, size_t bytes)
{
    if (bytes > SLAB_BYTES_MAX)
        mem__end_move(p, bytes);
    else
        block_give(self_get(), p, bytes);
}

void *slab_move(void *p, size_t bytes)
{
    void *to = slab_begin_move(p, bytes);
    if (to == NULL) return p;
    slab_end_move(p, bytes);
    return to;
}

bool slab_may_move(const void *p, size_t bytes)
{
    return bytes > SLAB_BYTES_MAX ? mem__may_move(p, bytes) : may_be_leaving(p);
}
