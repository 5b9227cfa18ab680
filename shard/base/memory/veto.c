/* A command is judged once for each WORK_STEP_BYTES that it asks for, so a small one only adds up
 * sizes. Replies have a limit of their own (budget_takes_reply()). */
#include "shard/base/memory/veto.h"

#include "shard/base/assert.h"
#include "shard/base/mem_priv.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"

#define VALUE_TAGS (1u << MEM_DATA | 1u << MEM_TABLE | 1u << MEM_ENGINE)
#define FREE_BYTES (1u << 20) /* A command gets this much however full the node is. */
#define VALUE_LIMITS 2        /* A value may take more while it is built than when it is done. */
#define ERR_VALUE                                                                                  \
    "ERR workspace quota exceeded by this command alone. Ask for less at once, or have it raised " \
    "with WS QUOTA id BYTES n"

_Thread_local uint32_t veto__tags;

static _Thread_local struct veto {
    uint64_t tenant;
    size_t granted; /* What the command may still ask for before it is judged again. */
    int64_t data_before;
    const char *error;
    bool owns_blocks;
} veto;
static _Thread_local uint32_t undos;
static _Thread_local int64_t value_as_work;

/* A value that is built aside is no data until its command ends, so it evicts and refuses nobody. */
static void count_value_as_work(int64_t bytes)
{
    budget_count_as_work(bytes - value_as_work);
    value_as_work = bytes;
}

void veto_begin(uint64_t tenant)
{
    veto = (struct veto){.tenant = tenant, .granted = FREE_BYTES};
    veto__tags = undos == 0 ? 1u << MEM_EXEC : 0;
}

static int64_t thread_value_bytes(void)
{
    return mem_thread_data_bytes() + mem_thread_engine_bytes();
}

void veto_cover_value(void)
{
    if (veto__tags == 0 || (veto__tags & VALUE_TAGS)) return;
    veto__tags |= VALUE_TAGS;
    veto.data_before = thread_value_bytes();
    veto.owns_blocks = true;
}

/* It is not inlined, because a graph query calls it, and may resume on another thread. */
__attribute__((noinline)) void veto_end(void)
{
    veto__tags = 0;
    veto.error = NULL;
    if (unlikely(value_as_work != 0)) count_value_as_work(0);
}

const char *veto_error(void)
{
    return veto.error;
}

static const char *judge_value(size_t more)
{
    double bytes = (double)(thread_value_bytes() - veto.data_before) + (double)more;
    uint64_t limit = account_limit(veto.tenant);
    if (limit != 0 && bytes > VALUE_LIMITS * (double)limit) return ERR_VALUE;
    if (!headroom_has(more + headroom_reserve() / 4)) return ERR_BUDGET;
    count_value_as_work(bytes > 0 ? (int64_t)bytes : 0);
    return NULL;
}

static const char *judge_work(size_t more)
{
    return account_takes_work(veto.tenant, more) ? NULL : ERR_BUDGET;
}

/* A refusal is final, because a table that cannot grow would ask again for each element. */
static bool refuses(enum mem_tag tag, size_t more)
{
    if (veto.error != NULL) return true;
    if (likely(more <= veto.granted)) {
        veto.granted -= more;
        return false;
    }
    if (more > PTRDIFF_MAX / 2) more = PTRDIFF_MAX / 2;
    veto.granted = WORK_STEP_BYTES;
    veto.error = tag == MEM_EXEC ? judge_work(more) : judge_value(more);
    memory_budget.refusals += veto.error != NULL;
    return veto.error != NULL;
}

bool veto__judge(enum mem_tag tag, size_t more)
{
    veto.owns_blocks = true;
    return refuses(tag, more);
}

bool veto_refuses_scratch(size_t more)
{
    return veto__tags != 0 && !veto.owns_blocks && refuses(MEM_EXEC, more);
}

/* ---- The process's limit */

#define CREDIT_BYTES (128u << 10)
/* Small blocks of other kinds are bounded by their owners, and a node needs them to delete keys and to
 * stay in its cluster. A table grows only with its items, and many of its users cannot bear a failure. */
#define SUMMED_TAGS (1u << MEM_DATA | 1u << MEM_ENGINE | 1u << MEM_EXEC)
static_assert(CREDIT_BYTES < VETO__LARGE_BYTES, "every large block is judged");

_Thread_local size_t veto__credit;
static _Thread_local uint32_t exemptions;
static _Thread_local bool takes_turns;
static _Thread_local size_t turn_bytes, claim, kept_room;
static _Atomic size_t all_claims;

/* These are not inlined, for the same reason as veto_end(). */
__attribute__((noinline)) void veto_begin_exemption(void)
{
    exemptions++;
}

__attribute__((noinline)) void veto_end_exemption(void)
{
    assert(exemptions > 0);
    exemptions--;
}

__attribute__((noinline)) bool veto_is_exempt(void)
{
    return exemptions > 0;
}

void veto__drop_claim(void)
{
    all_claims -= claim;
    claim = 0;
}

/* A block that cannot fit makes no claim, which could refuse a block of another thread. */
static bool claim_block(size_t bytes)
{
    if (bytes > PTRDIFF_MAX / 2 || !headroom_fits_pages(bytes)) return false;
    claim = bytes;
    if (headroom_fits_pages(bytes + atomic_fetch_add(&all_claims, bytes) - kept_room)) return true;
    veto__drop_claim();
    return false;
}

bool veto_keep_room(size_t bytes)
{
    if (likely(bytes < WORK_STEP_BYTES)) return true;
    if (!claim_block(bytes)) {
        memory_budget.refusals++;
        return false;
    }
    kept_room += bytes;
    claim = 0;
    return true;
}

void veto_drop_room(size_t bytes)
{
    if (likely(bytes < WORK_STEP_BYTES)) return;
    assert(kept_room >= bytes);
    kept_room -= bytes;
    all_claims -= bytes;
}

void veto_begin_turn(void)
{
    takes_turns = true;
    turn_bytes = 0;
}

/* Only work that keeps asking is refused, so deletions and small requests never are. */
static bool fits_small_block(enum mem_tag tag, size_t bytes)
{
    turn_bytes += CREDIT_BYTES + bytes;
    return !takes_turns || turn_bytes <= FREE_BYTES || !(SUMMED_TAGS >> tag & 1) ||
           headroom_fits_pages(bytes);
}

_Thread_local void (*veto_make_room)(size_t bytes);
static _Thread_local bool judges_large_blocks;

void veto_judge_large_blocks(bool on)
{
    judges_large_blocks = on;
}

bool veto__judge_process(enum mem_tag tag, size_t more)
{
    bool is_large_replay =
        exemptions == 1 && (tag == MEM_DATA || tag == MEM_ENGINE) && more >= VETO__LARGE_BYTES;
    if (is_large_replay && veto_make_room != NULL) {
        exemptions++;
        veto_make_room(more);
        exemptions--;
    }
    /* It cannot be refused, so freed pages must go back to the kernel before it is touched. */
    if (is_large_replay && more > headroom_left()) headroom_refresh();
    bool is_exempt = exemptions > 0 && !(is_large_replay && judges_large_blocks);
    veto__credit = CREDIT_BYTES;
    headroom_note_growth(CREDIT_BYTES + more);
    /* The WAL reserves several times what it will touch, and a write asks for room before that. */
    if (is_exempt || undos > 0 || tag == MEM_JOURNAL) return false;
    bool fits = more >= VETO__LARGE_BYTES ? claim_block(more) : fits_small_block(tag, more);
    if (!fits) memory_budget.refusals++;
    return !fits;
}

bool veto_would_grant(enum mem_tag tag, size_t bytes)
{
    if (veto__refuses(tag, bytes)) return false;
    veto__settle(bytes);
    return true;
}

/* ---- Taking changes back */

void veto_begin_undo(void)
{
    veto_end();
    undos++;
}

void veto_end_undo(void)
{
    assert(undos > 0);
    undos--;
}

bool veto__is_undoing(void)
{
    return undos > 0;
}
